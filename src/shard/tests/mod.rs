//! Tests of a server's core: schedules that once broke a server, and input that no coordinator of
//! this project sends.

mod drain;
mod handover;
mod journal;
mod keys;
mod learners;
mod pace;
mod queue;
mod rollback_detection;
mod rules;
mod sessions;
mod slow;
mod snapshots;
mod space;
mod wall_clock;
mod work;

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::bank::command::{self, TxnRange};
use crate::coordinator::Detail;
use crate::paxos::message::{Accepted, Heartbeat, HeartbeatReply, PreVoteReply, Promise};
use crate::paxos::{DurableState, Message};

use crate::base::types::{AccountId, ClientId, Incarnation, Reason, Session, ShardId, Transfer, TxnId};
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::two_phase::InDoubtTxn;

const DISK: Incarnation = Incarnation(0);
const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const THREES: Topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 4, initial_balance: 10 };

/// A shard of one server, which leads as soon as its first deadline has passed.
fn alone() -> (Shard, Time) {
    let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 4, initial_balance: 10 };
    let timeouts = Timeouts::default();
    let restored = DurableState::default();
    let replica = Replica::new(NodeId(1), vec![NodeId(1)], timeouts, Time(0), 1, restored);
    let bank = Bank::new(topology, ShardId(1));
    let mut shard = Shard::new(NodeId(1), topology, timeouts, Time(0), replica, bank);
    let now = shard.next_deadline();
    turn(&mut shard, now, Input::Timer { random: 1 });
    assert!(shard.replica().is_leader());
    (shard, now)
}

fn turn(shard: &mut Shard, now: Time, input: Input) -> Output {
    turn_of_many(shard, now, vec![input])
}

fn turn_of_many(shard: &mut Shard, now: Time, inputs: Vec<Input>) -> Output {
    let mut out = Output::default();
    let mut all = Output::default();
    shard.step_all(now, inputs, &mut out);
    loop {
        shard.step(now, Input::TurnEnd, &mut out);
        let done = std::mem::take(&mut out);
        all.replies.extend(done.replies);
        all.events.extend(done.events);
        all.connect.extend(done.connect);
        all.paxos.now.extend(done.paxos.now);
        // Messages to other servers are not delivered. S1 receives its own.
        let own: Vec<_> = done.paxos.after.into_iter().filter(|(to, _)| *to == S1).collect();
        if own.is_empty() {
            return all;
        }
        for (from, message) in own {
            shard.step(now, Input::Peer { from, message: message.into() }, &mut out);
        }
    }
}

/// One slot may hold a prepare and its outcome. The leader must not start to watch the transaction
/// after the outcome has settled it, or it would panic later.
#[test]
fn a_prepare_and_its_outcome_in_one_slot_leave_nothing_in_doubt() {
    let (mut shard, now) = alone();
    let mut blocks = Vec::new();
    let range = TxnRange { session: Session::new(ShardId(2), 1), first: 1, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };
    command::put_prepare(&mut blocks, range, [ShardId(1), ShardId(2)], &[transfer]);
    command::put_outcome(&mut blocks, range, &[0]);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    let out = turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    assert_matches!(&out.replies[..], [(_, ShardResponse::Done { results, .. })] if results.len() == 2);
    let later = now + Duration::from_secs(10);
    let out = turn(&mut shard, later, Input::Timer { random: 1 });
    assert!(!out.events.iter().any(|e| matches!(e, Event::Recovering { .. })));
}

#[test]
fn a_server_whose_configuration_omits_a_joined_cluster_stops() {
    for listed in [2, 3] {
        let (shard, now) = leader_of_three();
        let mut shard = shard.with_roster(THREES.roster().with_clusters(listed), now);
        let mut block = Vec::new();
        command::put_split(&mut block, command::SplitStep::Count(3));
        let slot = propose(&mut shard, now, block);
        decide(&mut shard, now, slot);
        let mut out = Output::default();
        shard.step(now, Input::TurnEnd, &mut out);
        assert_eq!(out.unlisted, (listed == 2).then_some(UnlistedCluster(3)));
    }
}

/// Returns S1 of a cluster of three, which leads in ballot 1.S1 with the promise of S2. The bank
/// has one more such cluster, and the rules of this release.
fn leader_of_three() -> (Shard, Time) {
    leader_with(Vec::new())
}

/// Like [`leader_of_three`], but S2's promise reports `votes`, from slot 1 on.
fn leader_with(votes: Vec<(Ballot, Value)>) -> (Shard, Time) {
    elected(Bank::new(THREES, ShardId(1)).with_shipped_rules(), votes)
}

/// Like [`leader_of_three`], but before the cluster has changed its rules.
fn leader_at_level_0() -> (Shard, Time) {
    elected(Bank::new(THREES, ShardId(1)), Vec::new())
}

fn elected(bank: Bank, votes: Vec<(Ballot, Value)>) -> (Shard, Time) {
    let timeouts = Timeouts::default();
    let restored = DurableState::default();
    let replica = Replica::new(S1, vec![S1, S2, NodeId(3)], timeouts, Time(0), 1, restored);
    let mut shard = Shard::new(S1, THREES, timeouts, Time(0), replica, bank);
    let now = shard.next_deadline();
    turn(&mut shard, now, Input::Timer { random: 1 });
    let granted = PreVoteReply { attempt: 1, granted: true, promised: Ballot::ZERO, voter: true };
    turn(&mut shard, now, from_s2(Message::PreVoteReply(granted)));
    let promise = Promise {
        ballot: Ballot::new(1, S1),
        decided: Slot::ZERO,
        votes,
        loss: None,
        incarnation: DISK,
        voter: true,
    };
    turn(&mut shard, now, from_s2(Message::Promise(promise)));
    assert!(shard.replica().is_leader());
    (shard, now)
}

/// Makes the leader propose a block without a request, and accept it. Returns the block's slot.
fn propose(shard: &mut Shard, now: Time, block: Vec<u8>) -> u64 {
    let mut out = Output::default();
    let slot = shard.replica.propose(Value(block.into()), &mut out.paxos);
    let own = out.paxos.after.drain(..).map(|(from, message)| Input::Peer { from, message: message.into() });
    turn_of_many(shard, now, own.collect());
    slot.0
}

/// Makes S2 accept every slot up to `slot`.
fn decide(shard: &mut Shard, now: Time, slot: u64) -> Output {
    turn(shard, now, accepted_by_s2(slot))
}

fn accepted_by_s2(slot: u64) -> Input {
    let accepted = Accepted { ballot: Ballot::new(1, S1), position: Slot(slot), incarnation: DISK };
    from_s2(Message::Accepted(accepted))
}

/// Makes S2 confirm the heartbeat round of a read.
fn confirm(shard: &mut Shard, now: Time, round: u64, position: u64) -> Output {
    let reply = HeartbeatReply {
        ballot: Ballot::new(1, S1),
        round,
        position: Slot(position),
        space: None,
        forgotten_votes: crate::paxos::message::ForgottenVotes::None,
        incarnation: DISK,
    };
    turn(shard, now, from_s2(Message::HeartbeatReply(reply)))
}

fn from_s2(message: impl Into<PeerMessage>) -> Input {
    Input::Peer { from: S2, message: message.into() }
}

fn read(request: u64) -> Input {
    let request = ShardRequest::Read { request, account: AccountId(1), detail: Detail::Balance };
    Input::Request { client: ClientId(1), request }
}

/// The number of waiting reads is limited. Otherwise a client that sends them faster than a
/// majority confirms the leader would fill its memory.
#[test]
fn reads_beyond_the_limit_are_answered_busy() {
    let (mut shard, now) = alone();
    let most = limits::WAITING_READS as u64;
    let mut out = Output::default();
    for number in 0..most {
        shard.step(now, read(number), &mut out);
    }
    assert_eq!(out.replies, []);
    shard.step(now, read(most), &mut out);
    // Probes have the same capacity again, and no more.
    for request in most + 1..most * 2 + 2 {
        let request = ShardRequest::Probe { request, campaign: false };
        shard.step(now, Input::Request { client: ClientId(1), request }, &mut out);
    }
    let busy = |request| (ClientId(1), ShardResponse::Refused { request, why: ServerRefusal::Busy });
    assert_eq!(out.replies, [busy(most), busy(most * 2 + 1)]);
    let answers = turn(&mut shard, now, read(0)).replies;
    assert_eq!(answers[0], busy(0));
    let balance =
        |request| (ClientId(1), ShardResponse::Balance { request, balance: Ok(10), reserved: None });
    assert!(answers[1..].iter().take(most as usize).cloned().eq((0..most).map(balance)));
    assert_eq!(answers.len() as u64, 1 + most * 2);
    // The capacity is free again.
    assert_eq!(turn(&mut shard, now, read(0)).replies, [balance(0)]);
}

/// Two reads wait for their round. In one turn, both its confirmation and another message arrive.
/// The leader checks the waiting reads once in a turn, not once for each message.
#[test]
fn reads_are_answered_once_when_the_turn_ends() {
    let (mut shard, now) = leader_of_three();
    let mut out = Output::default();
    shard.step(now, read(1), &mut out);
    shard.step(now, read(2), &mut out);
    shard.step(now, Input::TurnEnd, &mut out);
    let round = out.paxos.now.iter().rev().find_map(|(_, message)| match message {
        Message::Heartbeat(heartbeat) => Some(heartbeat.round),
        _ => None,
    });
    let round = round.expect("reads begin a round");
    let reply = HeartbeatReply {
        ballot: Ballot::new(1, S1),
        round,
        position: Slot::ZERO,
        space: None,
        forgotten_votes: crate::paxos::message::ForgottenVotes::None,
        incarnation: DISK,
    };
    let mut out = Output::default();
    shard.step(now, from_s2(Message::HeartbeatReply(reply)), &mut out);
    assert_eq!(out.replies, [], "the turn goes on");
    shard.step(now, Input::TurnEnd, &mut out);
    let balance =
        |request| (ClientId(1), ShardResponse::Balance { request, balance: Ok(10), reserved: None });
    assert_eq!(out.replies, [balance(1), balance(2)]);
}

/// Evidence of a leader is valid for one election timeout. A new leader's only evidence is the
/// confirmation of its own ballot.
#[test]
fn a_cluster_is_led_as_long_as_its_leader_is_heard() {
    let (mut shard, now) = leader_of_three();
    let timeout = Timeouts::default().election();
    assert_eq!(shard.replica().led_until(now, timeout), None, "promises confirm no leader");
    let echo = |ballot| {
        let round = 1;
        let position = Slot::ZERO;
        let forgotten_votes = crate::paxos::message::ForgottenVotes::None;
        let reply =
            HeartbeatReply { ballot, round, position, space: None, forgotten_votes, incarnation: DISK };
        from_s2(Message::HeartbeatReply(reply))
    };
    let heard = now + Duration::from_millis(7);
    turn(&mut shard, heard, echo(Ballot::new(1, S1)));
    let later = now + Duration::from_millis(20);
    assert_eq!(shard.replica().led_until(later, timeout), Some(heard + timeout), "S2 and S1 are a majority");
    let decided = Slot::ZERO;
    let phase1_end = Slot::ZERO;
    let ballot = Ballot::new(2, S2);
    turn(&mut shard, later, from_s2(Message::Heartbeat(Heartbeat { ballot, round: 1, decided, phase1_end })));
    let even_later = later + timeout;
    assert_eq!(shard.replica().led_until(even_later, timeout), Some(later + timeout), "it follows S2");
    turn(&mut shard, even_later, Input::Resume);
    assert_eq!(shard.replica().led_until(even_later, timeout), None, "it knows no leader");
}

#[test]
fn one_event_reports_all_applied_slots_without_duplicates() {
    let (mut shard, now) = alone();
    let session = Session::new(ShardId(2), 1);
    let transfer = |seq, from, to, amount| {
        let mut blocks = Vec::new();
        let transfer = Transfer { from: AccountId(from), to: AccountId(to), amount };
        command::put_transfers(&mut blocks, TxnRange { session, first: seq, count: 1 }, &[transfer]);
        let request = ShardRequest::Submit { request: seq, blocks: Value::from_slice(&blocks) };
        Input::Request { client: ClientId(1), request }
    };
    let mut out = Output::default();
    shard.step(now, transfer(1, 1, 2, 3), &mut out);
    assert_eq!(shard.queue(), (1, command::transfers_bytes(1)));
    shard.step(now, transfer(2, 1, 2, 99), &mut out);
    let applied = |out: &Output| -> Vec<Event> {
        out.events.iter().filter(|e| matches!(e, Event::Applied { .. })).cloned().collect()
    };
    let out = turn(&mut shard, now, transfer(3, 2, 1, 1));
    let aborted = vec![Some(Reason::InsufficientBalance)];
    assert_eq!(applied(&out), [Event::Applied { committed: 2, half_commits: 4, aborted }]);
    assert_eq!(shard.queue(), (0, 0));
    // The client retries its request.
    let out = turn(&mut shard, now, transfer(3, 2, 1, 1));
    assert!(matches!(&out.replies[..], [(_, ShardResponse::Done { .. })]) && applied(&out).is_empty());
}

#[test]
fn a_transfer_across_shards_counts_half_in_each() {
    let (mut shard, now) = alone();
    let range = |first, count| TxnRange { session: Session::new(ShardId(2), 1), first, count };
    let transfer = |from, to| Transfer { from: AccountId(from), to: AccountId(to), amount: 1 };
    let mut blocks = Vec::new();
    command::put_transfers(&mut blocks, range(1, 1), &[transfer(1, 2)]);
    command::put_prepare(
        &mut blocks,
        range(2, 2),
        [ShardId(1), ShardId(2)],
        &[transfer(1, 3), transfer(4, 2)],
    );
    command::put_outcome(&mut blocks, range(2, 2), &[0b10]);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    let out = turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    assert!(out.events.contains(&Event::Applied { committed: 2, half_commits: 3, aborted: vec![None] }));
}

/// S1 holds a transaction in doubt and has started to recover it when S2 takes over. From then on,
/// S2 is responsible.
#[test]
fn a_deposed_leader_abandons_its_recoveries() {
    let (mut shard, now) = leader_of_three();
    let mut blocks = Vec::new();
    let id = TxnId { session: Session::new(ShardId(2), 1), seq: 1 };
    let range = TxnRange { session: id.session, first: id.seq, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };
    command::put_prepare(&mut blocks, range, [ShardId(1), ShardId(2)], &[transfer]);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    let accepted = Accepted { ballot: Ballot::new(1, S1), position: Slot(1), incarnation: DISK };
    turn(&mut shard, now, from_s2(Message::Accepted(accepted.clone())));
    assert!(shard.bank().is_locked(AccountId(1)) && shard.bank().locks().get(&id).is_some());
    // The transaction is due after twice the timeout at the latest. S1 keeps receiving messages
    // from S2.
    let prepared = now;
    let mut now = now;
    let mut out = Output::default();
    while !out.events.contains(&Event::Recovering { id }) {
        assert!(now.since(prepared) <= Timeouts::default().in_doubt() * 2, "it stays in doubt");
        now = now + Timeouts::default().heartbeat();
        shard.step(now, Input::Timer { random: 1 }, &mut Output::default());
        out = turn(&mut shard, now, from_s2(Message::Accepted(accepted.clone())));
    }
    assert!(out.connect.contains(&NodeId(4)), "it looks for the other shard: {:?}", out.connect);
    let heartbeat =
        Heartbeat { ballot: Ballot::new(2, S2), round: 1, decided: Slot(1), phase1_end: Slot::ZERO };
    let out = turn(&mut shard, now, from_s2(Message::Heartbeat(heartbeat)));
    assert!(!shard.replica().is_leader());
    assert!(
        out.events.contains(&Event::Recovery(coordinator::CoordinatorEvent::Commit(
            coordinator::CommitEvent::RecoveryDropped { id }
        ))),
        "{:?}",
        out.events
    );
    let out = turn(&mut shard, now + Timeouts::default().heartbeat(), Input::Timer { random: 1 });
    assert_eq!(out.connect, [], "nobody is looked for any more");
}

/// The recoverer of S1 sends a request to its own shard, and so looks for that shard's leader. It
/// must not connect to S2 as a client, because S2 would close the connection when peer messages
/// arrive on it.
#[test]
fn a_recoverer_connects_to_no_peer() {
    let (mut shard, now) = leader_of_three();
    let id = TxnId { session: Session::new(ShardId(2), 1), seq: 1 };
    let one = ShardId(1);
    let two = ShardId(2);
    for (home, connects) in [(two, vec![]), (one, vec![NodeId(4), NodeId(5), NodeId(6)])] {
        let txn = InDoubtTxn { id, fingerprint: None, participants: vec![one, two], home };
        let mut out = Output::default();
        for input in [RecoveryInput::Recover(txn), RecoveryInput::TurnEnd, RecoveryInput::Abandon] {
            shard.recovery_step(now, input, &mut out);
        }
        out.connect.sort_unstable();
        assert_eq!(out.connect, connects);
    }
}

/// Reads that wait for a lock must not use up the capacity for probes. Otherwise neither the
/// coordinator that owns the lock nor the leader's own recoverer would find the leader, and the
/// lock would remain as long as clients keep reading.
#[test]
fn a_leader_full_of_reads_can_still_be_found() {
    let (shard, now) = alone();
    let limits = Limits { waiting_reads: 3, ..Limits::default() };
    let mut shard = shard.with_limits(limits);
    let mut blocks = Vec::new();
    let range = TxnRange { session: Session::new(ShardId(2), 1), first: 1, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };
    command::put_prepare(&mut blocks, range, [ShardId(1), ShardId(2)], &[transfer]);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    let busy = |out: Output| {
        let refused =
            |r: &ShardResponse| matches!(r, ShardResponse::Refused { why: ServerRefusal::Busy, .. });
        out.replies.iter().any(|(_, response)| refused(response))
    };
    for number in 2..5 {
        assert!(!busy(turn(&mut shard, now, read(number))));
    }
    assert!(busy(turn(&mut shard, now, read(5))));
    let probe = ShardRequest::Probe { request: 6, campaign: false };
    let out = turn(&mut shard, now, Input::Request { client: ClientId(1), request: probe });
    assert_matches!(&out.replies[..], [(_, ShardResponse::Leading { request: 6, .. })], "{:?}", out.replies);
}

/// The number of sequence numbers in a request is limited. A request of 256 KiB could otherwise
/// cover 90 million of them with fences alone, and applying it would take seconds.
#[test]
fn a_request_names_no_more_sequences_than_a_window_and_its_outcomes_have() {
    let (mut shard, now) = alone();
    let fences = |blocks: u64| {
        let mut bytes = Vec::new();
        for n in 0..blocks {
            let first = 1 + n * command::MAX_SEQUENCES / 16;
            let count = (command::MAX_SEQUENCES / 16) as u32;
            command::put_fence(&mut bytes, TxnRange { session: Session::new(ShardId(2), 1), first, count });
        }
        let blocks = Value::from_slice(&bytes);
        Input::Request { client: ClientId(1), request: ShardRequest::Submit { request: 1, blocks } }
    };
    let out = turn(&mut shard, now, fences(17));
    assert_matches!(&out.replies[..], [(_, ShardResponse::Refused { why: ServerRefusal::Malformed(_), .. })]);
    // Two requests that are allowed by themselves go into separate slots.
    let before = shard.bank().applied();
    let mut out = Output::default();
    shard.step(now, fences(16), &mut out);
    let out = turn(&mut shard, now, fences(1));
    assert_eq!(out.replies.len(), 2);
    assert_eq!(shard.bank().applied(), Slot(before.0 + 2));
}

/// Only a leader decides which disk of a server may vote. A client that could do so would make
/// votes vanish.
#[test]
fn clients_cannot_readmit_a_server() {
    let (mut shard, now) = alone();
    let mut blocks = Vec::new();
    command::put_rejoin(&mut blocks, S1, Incarnation(7), Ballot::new(1, S1));
    let request = ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) };
    let out = turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    assert_matches!(&out.replies[..], [(_, ShardResponse::Refused { why: ServerRefusal::Malformed(_), .. })]);
}

/// Q11: its link is narrow, so it always has what the leader had four seconds ago.
#[test]
fn a_server_that_trails_by_a_few_slow_slots_never_keeps_up() {
    let (shard, _) = alone();
    let mut lag = shard.lag.0;
    for second in 0..20 {
        lag.record(Time(second * 1_000_000), Slot(second), Slot(second + 4), &shard.settings);
        assert_eq!(lag.keeps_up(), second < 2, "after {second} s");
    }
    lag.record(Time(20_000_000), Slot(23), Slot(23), &shard.settings);
    assert!(lag.keeps_up());
}
