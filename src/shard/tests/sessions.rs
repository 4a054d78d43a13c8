//! Tests the sessions that clients open, and the capacity that is left for others (T7). The other
//! shard of this bank has no leader.

use super::*;
use crate::bank::{BlockResult, TxnStatus};

fn request(number: u64, put: impl FnOnce(&mut Vec<u8>)) -> Input {
    let mut blocks = Vec::new();
    put(&mut blocks);
    let request = ShardRequest::Submit { request: number, blocks: Value(blocks.into()) };
    Input::Request { client: ClientId(1), request }
}

/// Returns the sessions that were opened, and the number of refused requests.
fn opened(out: &Output) -> (Vec<Session>, usize) {
    let refused = |r: &&(ClientId, ShardResponse)| {
        matches!(r.1, ShardResponse::Refused { why: ServerRefusal::Busy, .. })
    };
    let session = |(_, response): &(ClientId, ShardResponse)| match response {
        ShardResponse::Done { results, .. } => match results[..] {
            [BlockResult::Opened(session)] => Some(session),
            _ => None,
        },
        _ => None,
    };
    (out.replies.iter().filter_map(session).collect(), out.replies.iter().filter(refused).count())
}

fn idle_timeout_divided_by(divisor: u32) -> Duration {
    Timeouts::default().session_idle().expect("they expire") / divisor
}

/// Runs idle turns from `start` until shortly before `end`. A single long step would look like a
/// suspended machine.
fn pass(shard: &mut Shard, start: Time, end: Time) {
    let mut now = start + idle_timeout_divided_by(8);
    while now < end {
        turn(shard, now, Input::Supports { server: NodeId(1), level: 0 });
        now = now + idle_timeout_divided_by(8);
    }
}

/// A client opens all 1,024 sessions of a shard at once and uses none. Others are still served:
/// some sessions are reserved for coordinators, and unused ones expire early.
#[test]
fn a_burst_of_sessions_leaves_room_for_coordinators_and_soon_for_others() {
    let (mut shard, start) = alone();
    shard.bank = shard.bank.with_limits(&Limits { more_sessions: limits::SESSIONS, ..Limits::default() });
    let mut out = Output::default();
    for number in 0..limits::SESSIONS as u64 {
        shard.step(start, request(number, command::with_client_id::put_open), &mut out);
    }
    let (burst, refused) =
        opened(&turn(&mut shard, start, request(2_000, command::with_client_id::put_open)));
    assert_eq!((burst.len(), refused), (960, 65));
    for number in 0..64 {
        let out = turn(&mut shard, start, request(3_000 + number, command::put_open));
        assert_eq!(opened(&out).0.len(), 1, "coordinator {number}");
    }
    assert_eq!(
        opened(&turn(&mut shard, start, request(4_000, command::put_open))),
        (vec![], 0),
        "all are taken"
    );

    // One of the sessions is used just when it is due to expire.
    let now = start + idle_timeout_divided_by(64);
    let out = turn(&mut shard, now, request(5_000, |out| command::put_touch(out, burst[0])));
    let done = BlockResult::pack(TxnStatus::Done, &[TxnStatus::Done]);
    assert!(
        out.replies
            .iter()
            .any(|(_, r)| *r == ShardResponse::Done { request: 5_000, results: vec![done.clone()] })
    );
    let issued =
        |shard: &Shard| shard.bank().sessions().issued().map(|(session, _)| session).collect::<Vec<_>>();
    let left = issued(&shard);
    assert!(left.contains(&burst[0]) && !left.contains(&burst[1]), "the others go, the oldest first");
    assert_eq!(left.len(), limits::SESSIONS - 127);
    for number in 0..63 {
        let out = turn(&mut shard, now, request(6_000 + number, command::with_client_id::put_open));
        assert_eq!(opened(&out), (vec![Session::new(ShardId(1), 1_025 + number)], 0));
    }
    // Without the other shard, a used session does not expire, however long it is idle.
    let late = now + idle_timeout_divided_by(1) * 2;
    pass(&mut shard, now, late);
    turn(&mut shard, late, Input::Timer { random: 1 });
    turn(&mut shard, late + idle_timeout_divided_by(8), Input::Timer { random: 1 });
    let left = issued(&shard);
    assert_eq!((left.len(), left[0]), (65, burst[0]));
}

/// S1 was disconnected and proposed to forget a session in slot 4. Meanwhile S2 led, and decided
/// the first use of the session in slot 2 and its half of a transfer in slot 3. Then S1 led again,
/// with its old vote for slot 4. If that vote were proposed again, this shard would forget what it
/// had committed, and the other shard, asked only by its recoverer, would abort its half.
#[test]
fn a_session_is_forgotten_only_after_decided_slots() {
    let (mut shard, start) = leader_of_three();
    turn(&mut shard, start, request(1, command::with_client_id::put_open));
    let (sessions, _) = opened(&decide(&mut shard, start, 1));
    turn(&mut shard, start, request(2, command::put_open));
    let now = start + idle_timeout_divided_by(1);
    pass(&mut shard, start, now);
    turn(&mut shard, now, request(3, command::put_open));
    let blocks = |shard: &Shard, slot| {
        let value = shard.replica().entry(Slot(slot)).map(|(_, value)| value.clone());
        value.map(|value| command::blocks(&value.0).count())
    };
    assert_eq!([2, 3, 4].map(|slot| blocks(&shard, slot)), [Some(1), Some(1), None]);
    assert!(!shard.has_backlog(), "it waits for S2");
    decide(&mut shard, now, 2);
    assert_eq!(blocks(&shard, 4), None);
    decide(&mut shard, now, 3);
    assert_eq!(blocks(&shard, 4), Some(2), "a close and an expiry");
    decide(&mut shard, now, 4);
    assert!(!shard.bank().sessions().has_client_ids(sessions[0]));
}

/// The first use of the session is already in the log, but is not applied yet.
#[test]
fn a_session_that_is_about_to_be_used_is_not_forgotten() {
    let (mut shard, start) = leader_of_three();
    turn(&mut shard, start, request(1, command::with_client_id::put_open));
    let (sessions, _) = opened(&decide(&mut shard, start, 1));
    let now = start + idle_timeout_divided_by(1);
    // S2 is slow to accept the slot.
    turn(&mut shard, now, request(2, |out| command::put_touch(out, sessions[0])));
    assert_eq!(shard.replica().entry(Slot(3)), None, "nothing follows the touch");
    decide(&mut shard, now, 2);
    assert!(shard.bank().sessions().has_client_ids(sessions[0]));
}

/// S1 has just become the leader. Its election found the slot that opened a session, which other
/// shards may have begun to close for an earlier leader. If S1 forgot the session in its own shard
/// only, the other shards would remember it forever.
#[test]
fn a_session_that_an_election_found_expires_in_every_shard() {
    let mut open = Vec::new();
    command::with_client_id::put_open(&mut open);
    let (mut shard, start) = leader_with(vec![(Ballot::ZERO, Value(open.into()))]);
    decide(&mut shard, start, 1);
    assert_eq!(shard.bank().sessions().issued().count(), 1);
    let later = start + idle_timeout_divided_by(1) + idle_timeout_divided_by(8);
    pass(&mut shard, start, later);
    let out = turn(&mut shard, later, request(1, command::put_open));
    assert!(!out.connect.is_empty(), "the other shard is asked");
    assert_eq!(shard.replica().entry(Slot(3)), None, "nothing is forgotten meanwhile");
}

/// Such a slot may forget a session that no other shard knows. An expiry would tell them of it, and
/// they would remember it forever.
#[test]
fn no_session_expires_before_the_slots_of_an_election_are_decided() {
    let (mut shard, start) = leader_with(vec![(Ballot::ZERO, Value::noop())]);
    assert_eq!(shard.session_expiry.next_deadline(shard.replica()), None);

    decide(&mut shard, start, 1);
    assert!(shard.session_expiry.next_deadline(shard.replica()).is_some());
}

#[test]
fn an_unused_session_is_forgotten_after_a_cluster_joins() {
    let (shard, start) = leader_of_three();
    let mut shard = shard.with_roster(THREES.roster().with_clusters(3), start);
    turn(&mut shard, start, request(1, command::with_client_id::put_open));
    let (sessions, _) = opened(&decide(&mut shard, start, 1));
    let mut count = Vec::new();
    command::put_split(&mut count, command::SplitStep::Count(3));
    propose(&mut shard, start, count);
    let now = start + idle_timeout_divided_by(1);
    pass(&mut shard, start, now);
    turn(&mut shard, now, Input::Supports { server: S1, level: 0 });
    decide(&mut shard, now, 2);
    decide(&mut shard, now, 3);
    assert_eq!(shard.bank().ledger().added_clusters(), 1);
    assert!(shard.bank().sessions().is_expired(sessions[0]));
}
