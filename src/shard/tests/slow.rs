//! Tests a leader that misses its deadlines.

use std::assert_matches;

use super::rollback_detection::testimony;
use super::*;
use crate::paxos::message::{ForgottenVotes, Heartbeat, PreVote, PreVoteReply, Prepare};
use crate::shard::witness::Testimony;

pub(super) fn transfer(request: u64) -> Input {
    let range = TxnRange { session: Session::new(ShardId(1), 1), first: request, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    let mut blocks = Vec::new();
    command::put_transfers(&mut blocks, range, &[transfer]);
    let request = ShardRequest::Submit { request, blocks: Value::from_slice(&blocks) };
    Input::Request { client: ClientId(1), request }
}

/// A heartbeat reply in which S2 reports `space` bytes of free space.
pub(super) fn heartbeat_reply(space: Option<u64>) -> Input {
    let ballot = Ballot::new(1, S1);
    let round = 1;
    let position = Slot::ZERO;
    let reply = HeartbeatReply {
        ballot,
        round,
        position,
        space,
        forgotten_votes: ForgottenVotes::None,
        incarnation: DISK,
    };
    from_s2(Message::HeartbeatReply(reply))
}

pub(super) fn accepted() -> Input {
    from_s2(Message::Accepted(Accepted { ballot: Ballot::new(1, S1), position: Slot(1), incarnation: DISK }))
}

/// A leader with one undecided slot that has just turned out to be too slow.
fn slow_leader() -> (Shard, Time) {
    let (mut shard, mut now) = leader_of_three();
    turn(&mut shard, now, transfer(1));
    let mut slow = 0;
    for _ in 0..3 {
        turn(&mut shard, now, heartbeat_reply(None));
        now = now + Duration::from_millis(190);
        let out = turn(&mut shard, now, Input::Timer { random: 1 });
        slow += out.events.iter().filter(|event| matches!(event, Event::TooSlow)).count();
    }
    assert_eq!(slow, 1);
    assert!(shard.replica().is_leader(), "a slot is open");
    (shard, now)
}

pub(super) fn is_refused_as_not_leader(out: &Output) -> bool {
    matches!(&out.replies[..], [(_, ShardResponse::Refused { why: ServerRefusal::NotLeader(None), .. })])
}

#[test]
fn a_slow_leader_takes_nothing_new_finishes_what_it_proposed_and_goes() {
    let (mut shard, now) = slow_leader();
    assert!(is_refused_as_not_leader(&turn(&mut shard, now, transfer(2))));
    let mut out = Output::default();
    shard.step(now, accepted(), &mut out);
    assert_matches!(&out.replies[..], [(_, ShardResponse::Done { request: 1, .. })], "{:?}", out.replies);
    shard.step(now, Input::TurnEnd, &mut out);
    assert!(!shard.replica().is_leader());
    let left = Message::Resign { ballot: Ballot::new(1, S1) };
    assert!(out.paxos.now.contains(&(S2, left)), "{:?}", out.paxos.now);
}

/// Once the slot is decided, no other server can take over any more, so the slow leader remains.
#[test]
fn a_slow_leader_without_a_successor_stays() {
    let (mut shard, now) = slow_leader();
    turn(&mut shard, now, heartbeat_reply(Some(0)));
    turn(&mut shard, now, accepted());
    assert!(shard.replica().is_leader());
    assert!(is_refused_as_not_leader(&turn(&mut shard, now, transfer(2))), "somebody may be able to soon");
    let later = now + Timeouts::default().election() * 2;
    turn(&mut shard, later, heartbeat_reply(None));
    assert!(turn(&mut shard, later, transfer(3)).replies.is_empty(), "it is proposed");
    assert!(shard.replica().is_leader());
}

pub(super) fn stall_of(server: NodeId, ms: u64) -> Input {
    let stall = Duration::from_millis(ms);
    Input::Testimony(Box::new(Testimony { stall, ..testimony(server, 0) }))
}

#[test]
fn a_slow_leader_hands_over_only_to_a_quicker_server() {
    for (stall_ms, hands_over) in [(400, true), (4000, false)] {
        let (mut shard, mut now) = leader_of_three();
        turn(&mut shard, now, transfer(1));
        let mut events = Vec::new();
        for _ in 0..4 {
            now = now + Duration::from_secs(1);
            turn(&mut shard, now, heartbeat_reply(None));
            turn(&mut shard, now, stall_of(S2, stall_ms));
            events.extend(turn(&mut shard, now, Input::Timer { random: 1 }).events);
        }
        assert_eq!(events.contains(&Event::TooSlow), hands_over);
        turn(&mut shard, now, accepted());
        assert_eq!(shard.replica().is_leader(), !hands_over);
    }
}

#[test]
fn a_quick_leader_waits_for_its_only_follower_while_that_is_slow() {
    for (stall_ms, stays) in [(4000, true), (1, false)] {
        let (mut shard, now) = leader_of_three();
        turn(&mut shard, now, stall_of(S2, 4000));
        turn(&mut shard, now, stall_of(S2, stall_ms));
        turn(&mut shard, now + Duration::from_secs(4), Input::Timer { random: 1 });
        assert_eq!(shard.replica().is_leader(), stays);
    }
}

#[test]
fn another_cluster_stretches_only_its_own_timeouts_and_only_while_its_majority_is_slow() {
    let (mut shard, now) = leader_of_three();
    let usual = Timeouts::default();
    for (server, ms) in [(4, 1), (5, 1), (6, 4000)] {
        turn(&mut shard, now, stall_of(NodeId(server), ms));
    }
    assert_eq!(*shard.cluster_timeouts().longest(), usual);

    turn(&mut shard, now, stall_of(NodeId(5), 4000));
    let in_doubt_s = [1, 2, 3].map(|of| shard.cluster_timeouts().of(ShardId(of)).in_doubt().as_secs());
    assert_eq!((in_doubt_s, *shard.timeouts()), ([1, 16, 1], usual));

    shard.record_turn(now + Duration::from_secs(30), Duration::ZERO, None);
    assert_eq!(*shard.cluster_timeouts().longest(), usual, "the reports have expired");
}

/// One slow sync must not keep accounts locked for a minute after the disk is quick again.
#[test]
fn the_timer_of_a_transaction_in_doubt_shrinks_with_the_timeouts() {
    for (next_sync_ms, recovers) in [(1, true), (2000, false)] {
        let (mut shard, now) = alone();
        shard.record_turn(now, Duration::ZERO, Some(Timeouts::MAX_SYNC));

        let id = TxnId { session: Session::new(ShardId(2), 1), seq: 1 };
        let transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };
        let mut blocks = Vec::new();
        command::put_prepare(&mut blocks, TxnRange::one(id), [ShardId(1), ShardId(2)], &[transfer]);
        let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
        turn(&mut shard, now, Input::Request { client: ClientId(1), request });
        shard.record_turn(now, Duration::ZERO, Some(Duration::from_millis(next_sync_ms)));

        let out = turn(&mut shard, now + Timeouts::default().in_doubt() * 2, Input::Timer { random: 1 });
        assert_eq!(out.events.contains(&Event::Recovering { id }), recovers);
    }
}

/// Returns the times at which S1 campaigns in a minute without any promise. Its own syncs take
/// `sync_ms`. S3 is quick, and S2, which grants all pre-votes, has the stall `stall_ms`.
fn campaign_times(sync_ms: u64, stall_ms: u64) -> Vec<Duration> {
    let (mut shard, begun) = leader_of_three();
    let mut now = begun;
    turn(&mut shard, now, Input::Resume);
    let mut campaigns = Vec::new();
    for _ in 0..600 {
        now = now + Duration::from_millis(100);
        turn(&mut shard, now, stall_of(S2, stall_ms));
        turn(&mut shard, now, stall_of(NodeId(3), 1));
        shard.record_turn(now, Duration::ZERO, Some(Duration::from_millis(sync_ms)));

        let promised = shard.replica().promised();
        for (_, message) in turn(&mut shard, now, Input::Timer { random: now.0 }).paxos.now {
            let Message::PreVote(ask) = message else { continue };
            let grant = PreVoteReply { attempt: ask.attempt, granted: true, promised, voter: true };
            turn(&mut shard, now, from_s2(Message::PreVoteReply(grant)));
        }
        campaigns.extend((shard.replica().promised() > promised).then(|| now.since(begun)));
    }
    campaigns
}

/// The quick S3 may be unable to vote, and then the slow S2 needs time for its promise.
#[test]
fn campaigns_that_fail_become_patient_enough_for_the_slowest_server() {
    let [beside_quick, beside_slow] = [1, 6000].map(|stall_ms| campaign_times(0, stall_ms).len());
    assert!(beside_quick > 80 && (3..16).contains(&beside_slow), "{beside_quick}, {beside_slow}");
}

#[test]
fn a_much_slower_server_leaves_the_campaign_to_others_for_a_while() {
    let [as_quick, much_slower] = [0, 1500].map(|sync_ms| campaign_times(sync_ms, 1)[0].as_secs());
    assert_eq!((as_quick, much_slower), (0, 18), "P6");
}

#[test]
fn a_sick_disk_is_still_reported_at_the_end_of_a_long_turn() {
    let (mut shard, mut now) = leader_of_three();
    let sync = Duration::from_millis(1500);
    let is_sick = [(); 3].map(|()| {
        turn_of_many(&mut shard, now, vec![stall_of(S2, 1), stall_of(NodeId(3), 1)]);
        now = now + 3 * sync;
        shard.record_turn(now, 3 * sync, Some(sync));
        shard.disk_speed(now) == DiskSpeed::Sick { is_needed: false }
    });
    assert_eq!(is_sick, [false, true, true], "P6");
}

#[test]
fn a_slow_disk_is_not_sick_beside_servers_that_report_no_stall() {
    let (mut shard, now) = leader_of_three();
    turn_of_many(&mut shard, now, vec![stall_of(S2, 0), stall_of(NodeId(3), 0)]);
    for sync in [Duration::from_secs(1); 2] {
        shard.record_turn(now, sync, Some(sync));
    }
    assert_eq!(shard.disk_speed(now), DiskSpeed::Usual);
}

/// S2 has just begun to hang, and S3 is in a long sync.
#[test]
fn a_majority_is_not_given_up_while_a_slow_peer_may_still_answer() {
    for (stall_ms, standing) in [(6000, Standing::Searching), (1, Standing::NoQuorum)] {
        let (mut shard, now) = leader_of_three();
        turn_of_many(&mut shard, now, vec![Input::Resume, stall_of(S2, 1), stall_of(NodeId(3), stall_ms)]);
        turn(&mut shard, now + Duration::from_millis(700), Input::Timer { random: 1 });
        assert_eq!(shard.replica().standing(now + Duration::from_millis(1500)), standing, "P6");
    }
}

/// The leader's next heartbeats wait in another socket.
#[test]
fn a_follower_grants_no_pre_vote_because_of_its_own_long_turn() {
    let (mut shard, now) = leader_of_three();
    let heartbeat =
        Heartbeat { ballot: Ballot::new(2, S2), round: 1, decided: Slot::ZERO, phase1_end: Slot::ZERO };
    turn_of_many(
        &mut shard,
        now,
        vec![from_s2(Message::Heartbeat(heartbeat)), stall_of(S2, 1), stall_of(NodeId(3), 1)],
    );
    let sync = Duration::from_millis(1500);
    shard.record_turn(now + sync, sync, Some(sync));

    let message = Message::PreVote(PreVote { attempt: 1, has_space: true, voter: true }).into();
    let sent = turn(&mut shard, now + sync, Input::Peer { from: NodeId(3), message }).paxos.now;
    assert_matches!(&sent[..], [(_, Message::PreVoteReply(reply))] if !reply.granted, "P6: {sent:?}");
}

#[test]
fn one_pause_stretches_no_timeout_and_two_do_for_a_while() {
    let (mut shard, mut now) = leader_of_three();
    let election_ms = [1000, 1, 1, 1, 1000, 1000, 1, 1, 1, 1].map(|turn_ms| {
        now = now + Duration::from_secs(5);
        shard.record_turn(now, Duration::from_millis(turn_ms), Some(Duration::from_millis(1)));
        shard.timeouts().election_timeout_ms
    });
    assert_eq!((&election_ms[..6], election_ms[9]), (&[300, 300, 300, 300, 300, 3000][..], 300));
}

#[test]
fn followers_wait_for_a_slow_leader_only_if_they_need_it() {
    let (mut shard, now) = leader_of_three();
    let prepare = Prepare { ballot: Ballot::new(2, S2), decided: Slot::ZERO };
    turn(&mut shard, now, from_s2(Message::Prepare(prepare)));
    turn(&mut shard, now, stall_of(S2, 4000));
    assert_eq!(shard.timeouts().election().as_secs(), 12);
    turn(&mut shard, now, stall_of(NodeId(3), 1));
    assert_eq!(*shard.timeouts(), Timeouts::default());
}

#[test]
fn a_leader_yields_to_no_peer_with_a_slow_or_full_disk() {
    for (stall_ms, space, yields) in [(10, None, true), (400, None, false), (10, Some(0), false)] {
        let (mut shard, now) = leader_of_three();
        turn(&mut shard, now, heartbeat_reply(space));
        turn(&mut shard, now, stall_of(S2, stall_ms));
        assert_eq!(shard.could_yield_to(now, S2), yields, "{stall_ms} ms, {space:?}");
        assert!(!shard.could_yield_to(now, NodeId(3)), "it has never answered");
    }
}

#[test]
fn a_leader_yields_to_a_peer_whose_rare_slow_syncs_are_like_its_own() {
    let (mut shard, now) = leader_of_three();
    for sync in [40, 1].map(Duration::from_millis) {
        shard.record_turn(now, sync, Some(sync));
    }
    turn(&mut shard, now, heartbeat_reply(None));
    turn(&mut shard, now, stall_of(S2, 160));
    assert!(shard.could_yield_to(now, S2), "Q9");
}

#[test]
fn a_leader_that_stops_chooses_a_quick_peer_and_then_a_preferred_one() {
    let s3 = NodeId(3);
    for (volunteer, sick, chosen) in [(S2, None, S2), (s3, None, s3), (S2, Some(S2), s3), (s3, Some(s3), S2)]
    {
        let (mut shard, now) = leader_of_three();
        let Input::Peer { message, .. } = heartbeat_reply(None) else { unreachable!() };
        for from in [S2, s3] {
            turn(&mut shard, now, Input::Peer { from, message: message.clone() });
            turn(&mut shard, now, stall_of(from, if sick == Some(from) { 6000 } else { 1 }));
        }
        shard.set_volunteers(vec![volunteer]);

        let sent = turn(&mut shard, now, Input::Leave).paxos.now;
        assert!(sent.contains(&(chosen, Message::Resign { ballot: Ballot::new(1, S1) })), "Q9: {sent:?}");
    }
}

#[test]
fn a_server_that_would_step_down_again_does_not_want_to_lead() {
    let (mut shard, now) = slow_leader();
    turn(&mut shard, now, accepted());
    let later = now + Duration::from_secs(60);
    assert_eq!([now, later].map(|now| shard.could_keep_leadership(now)), [false, true]);
    let mut without_cold_files = shard.clone();
    without_cold_files
        .take_journal_work(JournalProgress { lacks_cold_files: true, ..JournalProgress::default() });
    turn(&mut shard, later, Input::Leave);
    assert!(!shard.could_keep_leadership(later) && !without_cold_files.could_keep_leadership(later));
}
