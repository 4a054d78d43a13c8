//! Tests the time of a shard, the expiry of its reservations, and its limit on idempotency keys.

use super::*;
use crate::bank::command::{AttemptKey, Deadline, Intent, ShardTime, hash_contents};
use crate::bank::{KeyAnswer, TxnStatus};
use crate::shard::Digests;

const SESSION: Session = Session(2 << 48 | 1);
const DONE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Done);
const GONE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Gone);

/// The leader of a shard of one server, whose disk takes `latency` for each turn that writes.
struct Leader {
    shard: Shard,
    now: Time,
    latency: Duration,
    next_seq: u64,
}

impl Leader {
    fn new(keys: usize) -> Leader {
        let topology =
            Topology { clusters: 2, servers_per_cluster: 1, accounts: 4, initial_balance: 100_000 };
        let timeouts = Timeouts::default();
        let replica = Replica::new(S1, vec![S1], timeouts, Time(0), 1, DurableState::default());
        let shard = Shard::new(S1, topology, timeouts, Time(0), replica, Bank::new(topology, ShardId(1)));
        let shard = shard.with_limits(Limits { keys, ..Limits::default() });
        let mut leader = Leader { shard, now: Time(0), latency: Duration::ZERO, next_seq: 1 };
        leader.wait(1_000);
        assert!(leader.shard.replica().is_leader());
        leader
    }

    fn turn(&mut self, mut inputs: Vec<Input>) -> Vec<ShardResponse> {
        let mut replies = Vec::new();
        while !inputs.is_empty() {
            let mut out = Output::default();
            inputs.push(Input::TurnEnd);
            self.shard.step_all(self.now, inputs, &mut out);
            replies.extend(out.replies.into_iter().map(|(_, response)| response));
            inputs = out
                .paxos
                .after
                .into_iter()
                .map(|(from, message)| Input::Peer { from, message: message.into() })
                .collect();
            if !out.paxos.records.is_empty() {
                self.now = self.now + self.latency;
            }
        }
        replies
    }

    /// Lets `ms` milliseconds pass.
    fn wait(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while self.shard.next_deadline() <= end {
            self.now = self.now.max(self.shard.next_deadline());
            self.turn(vec![Input::Timer { random: 1 }]);
        }
        self.now = self.now.max(end);
    }

    /// Returns a request with an attempt for each of the `keys`. Each attempt moves one unit from
    /// account 1 to the account `to`.
    fn request(&mut self, keys: impl IntoIterator<Item = u32>, to: u64, intent: Intent<Deadline>) -> Input {
        let transfers = [Transfer { from: AccountId(1), to: AccountId(to), amount: 1 }];
        let shards = &[ShardId(1), ShardId(2)][..if to <= 2 || intent.is_local() { 1 } else { 2 }];
        let contents = hash_contents(&transfers);
        let mut blocks = Vec::new();
        for text in keys.into_iter().map(u32::to_le_bytes) {
            let key = AttemptKey { account: AccountId(1), text: &text, contents, until: u64::MAX, intent };
            let id = TxnId { session: SESSION, seq: self.next_seq };
            self.next_seq += 1;
            command::put_transaction(&mut blocks, id, shards, &transfers, None, Some(key));
        }
        submit(blocks)
    }

    fn statuses(&mut self, inputs: Vec<Input>) -> Vec<TxnStatus> {
        let results = self.turn(inputs).into_iter().flat_map(|response| match response {
            ShardResponse::Done { results, .. } => results,
            other => panic!("{other:?}"),
        });
        results.flat_map(|result| result.unpack().expect("statuses")).collect()
    }

    fn attempt(&mut self, key: u32, intent: Intent<Deadline>) -> TxnStatus {
        let request = self.request([key], 2, intent);
        self.statuses(vec![request])[0]
    }

    /// Makes 20,000 reservations that expire at `end`.
    fn reserve_many(&mut self, end: ShardTime) {
        for first in (1_000..21_000).step_by(1_000) {
            let request = self.request(first..first + 1_000, 2, Intent::Hold(Deadline(end)));
            assert_eq!(self.statuses(vec![request]), [DONE; 1_000]);
        }
    }

    /// The time from which the next leader would continue.
    fn logged(&self) -> ShardTime {
        self.shard.bank().keys().clock().now
    }

    fn reserved(&self) -> u64 {
        self.shard.bank().reservations().of(AccountId(1))
    }
}

fn submit(blocks: Vec<u8>) -> Input {
    Input::Request {
        client: ClientId(1),
        request: ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) },
    }
}

fn ask_time() -> Input {
    Input::Request { client: ClientId(1), request: ShardRequest::Clock { request: 1 } }
}

#[test]
fn any_number_of_reservations_end_on_time() {
    let mut leader = Leader::new(usize::MAX);
    leader.reserve_many(2_000);
    leader.wait(1_999);
    assert_eq!(leader.reserved(), 20_000);
    leader.wait(501);
    assert_eq!(leader.reserved(), 0);
}

#[test]
fn a_reservation_can_be_posted_until_its_end_and_no_longer() {
    let mut leader = Leader::new(usize::MAX);
    // These end first, so one tick does not reach the others.
    leader.reserve_many(2_100);
    assert_eq!([1, 2].map(|key| leader.attempt(key, Intent::Hold(Deadline(2_200)))), [DONE; 2]);
    leader.wait(2_199);
    assert_eq!(leader.attempt(1, Intent::Post), TxnStatus::Committed);
    leader.wait(1);
    assert_eq!(leader.attempt(2, Intent::Post), GONE);
}

/// The abort makes the reservation free again just before the second attempt is applied.
#[test]
fn an_aborted_post_does_not_prolong_its_reservation() {
    let mut leader = Leader::new(usize::MAX);
    let requests = [Intent::Hold(Deadline(200)), Intent::Post].map(|intent| leader.request([1], 3, intent));
    assert_eq!(leader.statuses(requests.into()), [DONE, TxnStatus::Yes]);
    leader.wait(200);
    let mut abort = Vec::new();
    command::put_outcome(&mut abort, TxnRange { session: SESSION, first: 2, count: 1 }, &[0]);
    let again = leader.request([1], 3, Intent::Post);
    assert_eq!(leader.statuses(vec![submit(abort), again]), [TxnStatus::Done, GONE]);
}

#[test]
fn a_leader_that_fails_loses_little_of_the_shard_time() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Hold(Deadline(60_000)));
    for tenths in 1..100 {
        leader.wait(100);
        assert!((tenths * 100 - leader.logged()) <= 500, "{} after {tenths}", leader.logged());
    }
}

#[test]
fn a_leader_that_stops_cleanly_loses_none_of_the_shard_time() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Hold(Deadline(6_000)));
    leader.wait(2_345);
    leader.turn(vec![Input::Leave]);
    assert_eq!((leader.logged(), leader.shard.may_stop(leader.now)), (2_345, true));
}

/// If a reservation's lifetime starts at a time that is ahead of the log, a new leader prolongs it
/// by the difference.
#[test]
fn a_leader_tells_no_time_that_is_far_ahead_of_its_log() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Pay);
    leader.wait(45_000);
    assert_eq!(leader.logged(), 0, "keys alone need few ticks");
    let mut out = Output::default();
    leader.shard.step_all(leader.now, vec![ask_time(), Input::TurnEnd], &mut out);
    assert_eq!(out.replies, [], "the tick is not decided yet");
    let own =
        out.paxos.after.into_iter().map(|(from, message)| Input::Peer { from, message: message.into() });
    assert_eq!(
        leader.turn(own.collect()),
        [ShardResponse::Clock { request: 1, now: 45_000, is_full: false }]
    );
    assert_eq!(leader.logged(), 45_000);
}

/// The disk never finishes the tick. If the question stayed, its past deadline would make the event
/// loop spin.
#[test]
fn a_question_for_the_time_is_refused_at_its_deadline() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Pay);
    leader.wait(45_000);
    let mut out = Output::default();
    leader.shard.step_all(leader.now, vec![ask_time(), Input::TurnEnd], &mut out);

    let deadline = leader.now + Timeouts::default().read();
    leader.shard.step_all(deadline, vec![Input::Timer { random: 1 }, Input::TurnEnd], &mut out);
    assert_eq!(out.replies, [(ClientId(1), ShardResponse::Refused { request: 1, why: ServerRefusal::Busy })]);
    assert!(leader.shard.next_deadline() > deadline);
}

/// Coordinators need the time to query the results of earlier attempts.
#[test]
fn a_leader_without_disk_space_tells_the_time_all_the_same() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Pay);
    leader.wait(45_000);
    let replies = leader.turn(vec![Input::FreeSpace(Some(0)), ask_time()]);
    assert_eq!(replies, [ShardResponse::Clock { request: 1, now: 45_000, is_full: false }]);
    leader.turn(vec![Input::FreeSpace(None)]);
    leader.wait(500);
    assert_eq!(leader.logged(), 45_500);
}

/// A time that ran fast would let keys be forgotten early (B4), and a slow one prolongs
/// reservations.
#[test]
fn the_time_keeps_pace_with_the_clock_of_its_leader() {
    let mut leader = Leader::new(usize::MAX);
    leader.attempt(1, Intent::Hold(Deadline(u64::MAX)));
    let start = leader.now;
    leader.latency = Duration::from_micros(20_700);
    leader.wait(600_000);
    let time = leader.shard.key_clock.shard_time(leader.now, leader.shard.bank(), leader.shard.limits());
    assert_eq!(time, leader.now.since(start).as_millis() as ShardTime);
}

#[test]
fn a_leader_admits_no_more_keys_than_its_limit() {
    let mut leader = Leader::new(5);
    let late = TxnStatus::Keyed(KeyAnswer::Late);
    assert_eq!(leader.attempt(1, Intent::Hold(Deadline(60_000))), DONE);
    // The first request is in an open slot when the others arrive.
    let first = leader.request(2..4, 2, Intent::Pay);
    let mut out = Output::default();
    leader.shard.step_all(leader.now, vec![first, Input::TurnEnd], &mut out);
    let others = vec![leader.request([4], 2, Intent::Pay), leader.request(5..8, 2, Intent::Pay)];
    let statuses = leader.statuses(others);
    assert_eq!(statuses, [&[TxnStatus::Committed; 4][..], &[late; 2]].concat());
    assert_eq!(leader.attempt(8, Intent::Hold(Deadline(60_000))), late);
    // Attempts that need no new key still succeed.
    assert_eq!(
        (leader.attempt(2, Intent::Pay), leader.attempt(1, Intent::Post)),
        (DONE, TxnStatus::Committed)
    );
    assert_eq!(leader.shard.keys_in_use(), 5);
    assert_eq!(leader.turn(vec![ask_time()]), [ShardResponse::Clock { request: 1, now: 0, is_full: true }]);
}

#[test]
fn a_new_leader_counts_the_keys_in_the_slots_of_its_election() {
    let mut requests = Leader::new(1);
    let Input::Request { request: ShardRequest::Submit { blocks, .. }, .. } =
        requests.request([1], 2, Intent::Pay)
    else {
        unreachable!("a request with blocks")
    };
    let mut rules = Vec::new();
    command::put_level(&mut rules, requests.shard.bank().rules(), "");
    let votes = [Value(rules.into()), blocks].map(|value| (Ballot::new(0, S2), value));
    let (shard, now) = leader_with(votes.into());
    let mut shard = shard.with_limits(Limits { keys: 1, ..Limits::default() });
    decide(&mut shard, now, 1);
    turn(&mut shard, now, requests.request([2], 2, Intent::Pay));
    decide(&mut shard, now, 2);
    assert_eq!((decide(&mut shard, now, 3).replies.len(), shard.keys_in_use()), (1, 1));
}

#[test]
fn a_dispute_about_digests_does_not_speed_up_the_time() {
    let mut leader = Leader::new(10);
    assert_eq!(leader.attempt(1, Intent::Hold(Deadline(100_000))), DONE);
    let mut disputed = DigestComparison::new(S1, vec![S1, S2, NodeId(3)], &Timeouts::default(), 64);
    disputed.report(Slot(1), 11);
    let digests = Digests { slot: Slot(1), reports: [(S2, 22)].into(), asks: false };
    disputed.on_report(S2, &digests, &mut Output::default());
    leader.shard.digest_comparison = disputed;
    leader.turn(vec![Input::Timer { random: 1 }]);
    assert!(leader.shard.is_silent());
    leader.wait(2_000);
    assert!((1_500..=2_000).contains(&leader.logged()), "{} ms", leader.logged());
}

#[test]
fn a_transaction_with_both_a_fingerprint_and_a_key_is_refused() {
    let transfers = [Transfer { from: AccountId(1), to: AccountId(3), amount: 1 }];
    let contents = hash_contents(&transfers);
    let key = AttemptKey { account: AccountId(1), text: b"a", contents, until: 60_000, intent: Intent::Post };
    let id = TxnId { session: SESSION, seq: 1 };
    let shards = [ShardId(1), ShardId(2)];
    for name in [None, Some(transfers[0].into())] {
        let mut blocks = Vec::new();
        command::put_transaction(&mut blocks, id, &shards, &transfers, name, Some(key));
        let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
        let replies = Leader::new(10).turn(vec![Input::Request { client: ClientId(1), request }]);
        let is_refused =
            matches!(replies[..], [ShardResponse::Refused { why: ServerRefusal::Malformed(_), .. }]);
        assert_eq!(is_refused, name.is_some(), "{replies:?}");
    }
}
