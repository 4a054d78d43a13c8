//! The answers that clients get, and their timing, for all kinds of server responses.

use super::*;
use crate::bank::command::transfers_bytes;
use crate::base::config::limits::{SESSION_WINDOW, VALUE_BYTES};

const D1: ShardId = ShardId(1);

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

pub(super) fn outcomes(out: &Output) -> Vec<(u64, Outcome)> {
    out.answers.iter().map(|a| (a.tag, a.outcome.clone())).collect()
}

fn ask(tag: u64, op: Op) -> Input {
    Input::Submit { tag, op }
}

pub(super) fn refused(sent: &[(NodeId, ShardRequest)], from: NodeId, why: ServerRefusal) -> Input {
    LinkEvent::Response { from, response: ShardResponse::Refused { request: frame(sent, from).0, why } }
        .into()
}

fn unsure(sent: &[(NodeId, ShardRequest)], from: NodeId) -> Input {
    LinkEvent::Response { from, response: ShardResponse::Unsure { request: frame(sent, from).0 } }.into()
}

/// A server answers the last block of its only request with this status. All other blocks take
/// effect.
pub(super) fn answered<I: From<LinkEvent>>(
    sent: &[(NodeId, ShardRequest)],
    from: NodeId,
    status: TxnStatus,
) -> I {
    let mut results = vec![one(TxnStatus::Done); kinds(sent, from).len()];
    *results.last_mut().expect("a block") = one(status);
    done(sent, from, results)
}

/// The number of the only read for `to`.
fn read_number(sent: &[(NodeId, ShardRequest)], to: NodeId) -> u64 {
    let reads: Vec<u64> = sent
        .iter()
        .filter(|(server, r)| *server == to && matches!(r, ShardRequest::Read { .. }))
        .map(|(_, r)| r.number())
        .collect();
    assert_eq!(reads.len(), 1, "one read for {to} in {sent:?}");
    reads[0]
}

// ---- answers without a message ----

#[test]
fn what_no_server_could_execute_is_answered_at_once() {
    let mut world = World::client();
    let bad = Transfer { from: AccountId(1), to: AccountId(2), amount: 0 };
    let out = world.turn([
        ask(1, Op::Transfer(bad)),
        ask(2, Op::Read(AccountId(0), Detail::Balance)),
        ask(3, Op::Confirm { anew: false }),
        ask(4, Op::AwaitIdle),
    ]);
    // The third operation asks servers first, but sends nothing else.
    let [
        (1, a),
        (2, b),
        (4, Outcome::Control(ControlOutcome::Idle)),
        (3, Outcome::Control(ControlOutcome::Confirmed(reaches))),
    ] = &outcomes(&out)[..]
    else {
        panic!("{:?}", out.answers)
    };
    assert_eq!(*a, Outcome::Write(WriteOutcome::Aborted(Reason::InvalidAmount)));
    assert_eq!(*b, Outcome::Unserved(Unserved::Refused(Reason::UnknownAccount)));
    assert!(reaches.iter().all(|r| matches!(r, ShardReach::Leader { .. })), "{reaches:?}");
    assert_eq!(out.send, []);
    assert_eq!(world.coordinator.session(), Some(Session::new(D1, 1)));
}

/// T8: a transfer that was never sent is certain never to happen.
#[test]
fn a_shard_without_a_majority_is_not_waited_for() {
    let mut world = World::client();
    world.lose_s2();
    let out = world.turn([
        submit(1, 1, 3),
        submit(2, 3, 4),
        submit(3, 1, 2),
        ask(4, Op::Read(AccountId(3), Detail::Balance)),
        ask(5, Op::Confirm { anew: false }),
        ask(6, Op::AwaitIdle),
    ]);
    let mut answers = outcomes(&out);
    answers.sort_by_key(|(tag, _)| *tag);
    let no_quorum = Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum));
    assert_eq!(answers[0..2], [(1, no_quorum.clone()), (2, no_quorum)]);
    assert_eq!(answers[2], (4, Unserved::Refused(Reason::NoQuorum).into()));
    assert!(
        matches!(&answers[3], (5, Outcome::Control(ControlOutcome::Confirmed(r))) if r[1] == ShardReach::NoQuorum)
    );
    assert_eq!(answers.len(), 4, "transfer 3 is not settled: {answers:?}");
    let out = world.turn([answered(&out.send, S1, TxnStatus::Committed)]);
    assert_eq!(
        outcomes(&out),
        [(3, Outcome::Write(WriteOutcome::Committed)), (6, Outcome::Control(ControlOutcome::Idle))]
    );
    // If `anew` is set, the coordinator searches again.
    world.leading.push(S2);
    let mut out = Output::default();
    world.coordinator.step(world.now, ask(7, Op::Confirm { anew: true }), &mut out);
    world.coordinator.step(world.now, Input::TurnEnd, &mut out);
    assert_eq!(out.answers, [], "S2 was not heard yet");
    assert_eq!(out.connect, [S2]);
}

/// T8: no part of a transaction is sent until all of its shards are known to have a majority.
#[test]
fn a_transfer_across_shards_waits_for_both_leaders() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    world.turn([LinkEvent::Disconnected(S2).into()]);
    let out = world.turn([submit(1, 1, 3), submit(2, 1, 2)]);
    assert_eq!(kinds(&out.send, S1), ["open"]);
    let opened = BlockResult::Opened(Session::new(D1, 1));
    let out = world.turn([done(&out.send, S1, vec![opened])]);
    assert_eq!(kinds(&out.send, S1), ["transfers"]);
    let out = world.turn([LinkEvent::Connected(S2).into()]);
    assert_eq!(kinds(&out.send, S1).last(), Some(&"prepare"));
    assert_eq!(kinds(&out.send, S2).last(), Some(&"prepare"));
}

// ---- T3 ----

/// The client is answered at once. The outcomes wait a millisecond for other tasks and are then
/// sent alone. The transfer is settled when both shards have confirmed them.
#[test]
fn outcomes_go_a_millisecond_after_the_answer() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    assert_eq!(kinds(&sent.send, S1), ["mark", "prepare"]);
    let votes = [S1, S2].map(|server| answered(&sent.send, server, TxnStatus::Yes));
    let out = world.turn(votes.into_iter().chain([ask(2, Op::AwaitIdle)]));
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Committed))]);
    assert_eq!(out.send, []);
    assert_eq!(world.coordinator.next_deadline(), Some(world.now + millis(1)));
    let out = world.later(Duration::from_micros(999), []);
    assert_eq!(out.send, []);
    let out = world.later(Duration::from_micros(1), []);
    assert_eq!((kinds(&out.send, S1), kinds(&out.send, S2)), (vec!["outcome"], vec!["outcome"]));
    let last = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    assert_eq!(outcomes(&last), []);
    let last = world.turn([done(&out.send, S2, vec![one(TxnStatus::Done)])]);
    assert_eq!(outcomes(&last), [(2, Outcome::Control(ControlOutcome::Idle))]);
    // T7: only now may the marks pass the transfer.
    let out = world.turn([submit(3, 1, 2)]);
    let (_, blocks) = frame(&out.send, S1);
    let first = command::blocks(&blocks.0).next().expect("a block").expect("one of our own");
    assert!(matches!(first, Command::Mark { mark: 3, .. }));
}

#[test]
fn a_read_takes_no_mark_along() {
    let mut world = World::client();
    let out = world.turn([ask(1, Op::Read(AccountId(1), Detail::Balance))]);
    let request = read_number(&out.send, S1);
    assert!(matches!(out.send[..], [(_, ShardRequest::Read { .. })]), "{out:?}");
    let response = ShardResponse::Balance { request, balance: Ok(7), reserved: None };
    let out = world.turn([LinkEvent::Response { from: S1, response }.into()]);
    assert_eq!(outcomes(&out), [(1, Outcome::Read(ReadOutcome::Balance(7)))]);
    assert_eq!(out.answers[0].first_sent, Some(world.now));
}

// ---- T8 ----

/// Every copy of transfer 1 was refused before it was proposed, so it will never happen. Transfer 2
/// is on its way.
#[test]
fn what_was_refused_everywhere_is_aborted_and_what_is_on_its_way_is_unknown() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 3, 4)]);
    let again = world.turn([refused(&sent.send, S2, ServerRefusal::NotLeader(None))]);
    assert_eq!(kinds(&again.send, S2).last(), Some(&"transfers"));
    world.leading.retain(|s| *s != S2);
    let out = world.turn([refused(&again.send, S2, ServerRefusal::NoQuorum)]);
    assert_eq!(outcomes(&out), []);
    world.turn([LinkEvent::Disconnected(S2).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)))]);

    let mut world = World::client();
    world.turn([submit(2, 3, 4)]);
    world.leading.retain(|s| *s != S2);
    world.turn([LinkEvent::Disconnected(S2).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(outcomes(&out), [(2, Outcome::Write(WriteOutcome::Unknown))]);
    assert_eq!(outcomes(&world.later(millis(500), [])), [], "once is enough");
    world.leading.push(S2);
    let fence = world.turn([LinkEvent::Connected(S2).into()]);
    assert_eq!(kinds(&fence.send, S2).last(), Some(&"fence"));
    let out = world.turn([answered(&fence.send, S2, TxnStatus::Committed)]);
    assert_eq!(outcomes(&out), [(2, Outcome::Write(WriteOutcome::Committed))], "it had taken effect");
}

/// Only one of two copies was refused. The other may have caused a YES, so only a fence makes the
/// result certain.
#[test]
fn half_a_refusal_is_no_abort() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    world.leading.retain(|s| *s != S2);
    world.turn([refused(&sent.send, S2, ServerRefusal::NotLeader(None)), LinkEvent::Disconnected(S2).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(outcomes(&out), [], "S1 will answer");
    let out = world.turn([answered(&sent.send, S1, TxnStatus::Yes)]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Unknown))]);
    world.leading.push(S2);
    let out = world.turn([LinkEvent::Connected(S2).into()]);
    assert_eq!(kinds(&out.send, S2).last(), Some(&"fence"), "it is not executed any more");
    let out = world.turn([answered(&out.send, S2, TxnStatus::Aborted(Reason::NoQuorum))]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)))]);
    let out = world.later(millis(1), []);
    assert_eq!((kinds(&out.send, S1), kinds(&out.send, S2)), (vec!["outcome"], vec!["outcome"]));
}

/// The shard executes one transfer of a block, has no room for the other, and then loses its
/// majority. The block was proposed, so neither transfer is reported as aborted (T8).
#[test]
fn a_block_that_was_busy_in_part_is_no_abort() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 3, 4), submit(2, 3, 4)]);
    let statuses = BlockResult::pack(TxnStatus::Committed, &[TxnStatus::Committed, TxnStatus::Busy]);
    world.turn([done(&sent.send, S2, vec![one(TxnStatus::Done), statuses])]);

    world.leading.retain(|s| *s != S2);
    world.turn([LinkEvent::Disconnected(S2).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(outcomes(&out), [1, 2].map(|tag| (tag, Outcome::Write(WriteOutcome::Unknown))));
}

// ---- answers that do not fit ----

#[test]
fn an_unsure_or_missing_answer_is_asked_for_again_at_a_confirmed_leader() {
    let timeouts = Timeouts::default();
    for lost in [false, true] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 2)]);
        world.leading.clear();
        let out = if lost {
            let out = world.later(timeouts.unreachable() - millis(1), []);
            assert_eq!(out.events, []);
            world.later(millis(1), [])
        } else {
            world.turn([unsure(&sent.send, S1)])
        };
        assert!(out.events.contains(&CoordinatorEvent::Retrying { shard: D1, tasks: 1 }));
        assert_eq!(out.send, [], "nobody is known to lead");
        world.leading.push(S1);
        // The first probe of this search was not answered, but the next one is.
        let out = world.later(timeouts.heartbeat() * 2, []);
        assert_eq!(kinds(&out.send, S1).last(), Some(&"transfers"));
        // An unsure server has given its answer. A slow one may still answer.
        let out = world.turn([done(&sent.send, S1, vec![one(TxnStatus::Done), one(TxnStatus::Committed)])]);
        assert_eq!(
            outcomes(&out),
            if lost { vec![(1, Outcome::Write(WriteOutcome::Committed))] } else { vec![] }
        );
    }
}

#[test]
fn a_server_that_was_lost_is_sent_nothing_until_it_is_found_again() {
    let mut world = World::client();
    world.turn([submit(1, 1, 2)]);
    let out = world.turn([LinkEvent::Disconnected(S1).into()]);
    assert_eq!((out.send, out.connect), (vec![], vec![S1]));
    let out = world.turn([LinkEvent::Connected(S1).into()]);
    assert_eq!(kinds(&out.send, S1).last(), Some(&"transfers"));
}

#[test]
fn answers_that_the_protocol_does_not_provide_for_are_reported_and_asked_for_again() {
    let odd = |event: &CoordinatorEvent| matches!(event, CoordinatorEvent::Protocol { from: S1, .. });
    let timeouts = Timeouts::default();
    let two = BlockResult::pack(TxnStatus::Committed, &[TxnStatus::Committed; 2]);
    let mark = one(TxnStatus::Done);
    for (results, reported, pause) in [
        (vec![one(TxnStatus::Committed)], true, millis(5)),
        (vec![mark.clone(), two], false, millis(5)),
        (vec![mark.clone(), one(TxnStatus::Busy)], false, millis(5)),
        (vec![mark.clone(), one(TxnStatus::Invalid)], false, millis(5)),
    ] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 2)]);
        let out = world.turn([done(&sent.send, S1, results)]);
        assert_eq!((outcomes(&out), out.send, out.events.iter().any(odd)), (vec![], vec![], reported));
        let out = world.later(pause - millis(1), []);
        assert_eq!(out.send, [], "a pause first");
        let out = world.later(millis(1), []);
        assert_eq!(kinds(&out.send, S1).last(), Some(&"transfers"));
    }
    // A server that reports malformed bytes gets nothing for a longer time.
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 2)]);
    let out = world.turn([refused(&sent.send, S1, ServerRefusal::Malformed("what".into()))]);
    assert!(out.events.iter().any(odd));
    assert_eq!(world.later(timeouts.unreachable() - millis(1), []).send, []);
    assert_eq!(kinds(&world.later(millis(1), []).send, S1).last(), Some(&"transfers"));
}

/// T2: S2 has applied another decision than the one that all votes gave. Without this, the
/// coordinator counts that as a confirmation, and the shards forget the transaction.
#[test]
fn a_shard_that_contradicts_an_outcome_is_reported_and_confirms_nothing() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    world.turn([S1, S2].map(|server| answered(&sent.send, server, TxnStatus::Yes)));
    let sent = world.later(millis(1), []);
    let out = world.turn([
        done(&sent.send, S1, vec![one(TxnStatus::Done)]),
        done(&sent.send, S2, vec![one(TxnStatus::Invalid)]),
        submit(2, 1, 2),
    ]);
    assert!(out.events.iter().any(|event| matches!(event, CoordinatorEvent::Protocol { from: S2, .. })));
    assert_eq!(kinds(&out.send, S1), ["open"], "the marks of the old session do not move");

    let mut world = World::recoverer();
    let out = world.turn([recover(1)]);
    let out = world.turn([answered(&out.send, S2, TxnStatus::Yes)]);
    world.turn([answered(&out.send, S1, TxnStatus::Yes)]);
    let out = world.later(millis(1), []);
    let out = world.turn([answered(&out.send, S2, TxnStatus::Invalid)]);
    let reported = &out.events[0];
    let dropped = &out.events[1];
    assert!(matches!(reported, CoordinatorEvent::Protocol { from: S2, .. }));
    assert_eq!(
        *dropped,
        CoordinatorEvent::Commit(CommitEvent::RecoveryDropped { id: txn(1) }),
        "S1 asks again"
    );
}

// ---- several servers to a shard ----

/// A coordinator of one shard with three connected servers, led by S1.
fn of_three() -> World {
    let topology = Topology { clusters: 1, servers_per_cluster: 3, ..TOPOLOGY };
    let coordinator = Coordinator::new(topology, topology.unmoved(), Timeouts::default(), START);
    let mut world = World { coordinator, now: START, leading: vec![S1], level: HIGHEST_LEVEL };
    world.turn([S1, S2, NodeId(3)].map(|server| LinkEvent::Connected(server).into()));
    world
}

#[test]
fn the_leader_that_a_follower_names_is_preferred() {
    let mut world = of_three();
    let sent = world.turn([submit(1, 1, 2)]);
    world.leading = vec![];
    world.turn([refused(&sent.send, S1, ServerRefusal::NotLeader(Some(NodeId(3))))]);
    assert_eq!(world.coordinator.driver.links[0].servers.hint, NodeId(3));
    world.turn([Input::Hint(S2)]);
    assert_eq!(world.coordinator.driver.links[0].servers.hint, S2);
}

/// Reads may wait long, so a new leader gets those of the old one. Reads at the new leader stay
/// there. The first answer is accepted, because a leader answers only what a majority has confirmed
/// (P5).
#[test]
fn reads_follow_a_new_leader() {
    let mut world = of_three();
    let at_s1 = world.turn([ask(1, Op::Read(AccountId(1), Detail::Balance))]);
    let old = read_number(&at_s1.send, S1);
    let found = |request| {
        let ballot = Ballot::new(9, S2);
        let decided = Slot(1);
        LinkEvent::Response {
            from: S2,
            response: ShardResponse::Leading {
                request,
                ballot,
                decided,
                level: HIGHEST_LEVEL,
                cuts: Vec::new(),
            },
        }
        .into()
    };
    let out = world.turn([found(u64::MAX)]);
    let new = read_number(&out.send, S2);
    assert!(new > old);
    let response = ShardResponse::Balance { request: new, balance: Ok(4), reserved: None };
    assert_eq!(
        outcomes(&world.turn([LinkEvent::Response { from: S2, response }.into()])),
        [(1, Outcome::Read(ReadOutcome::Balance(4)))]
    );
    let response = ShardResponse::Balance { request: old, balance: Ok(3), reserved: None };
    assert_eq!(outcomes(&world.turn([LinkEvent::Response { from: S1, response }.into()])), [], "answered");
}

/// T3: the old leader of D1 is cut off and silent, and the outcome of a committed transfer is on
/// its way there. The new leader still has the lock of that transfer, so it has to get the outcome
/// before anything else.
#[test]
fn outcomes_follow_a_new_leader_ahead_of_other_requests() {
    let topology = Topology { servers_per_cluster: 3, ..TOPOLOGY };
    let s4 = NodeId(4);
    let coordinator = Coordinator::new(topology, topology.unmoved(), Timeouts::default(), START);
    let mut world = World { coordinator, now: START, leading: vec![S1, s4], level: HIGHEST_LEVEL };
    world.turn([S1, S2, s4].map(|server| LinkEvent::Connected(server).into()));
    let out = world.turn([submit(1, 1, 3)]);
    let opened = BlockResult::Opened(Session::new(D1, 1));
    let sent = world.turn([done(&out.send, S1, vec![opened])]);
    world.turn([answered(&sent.send, S1, TxnStatus::Yes)]);
    let lost = world.turn([submit(2, 1, 2)]);
    assert_eq!(kinds(&lost.send, S1), ["transfers"]);
    let late = millis(500);
    let out = world.later(late, [answered(&sent.send, s4, TxnStatus::Yes)]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Committed))]);
    let out = world.later(millis(1), []);
    assert_eq!(kinds(&out.send, S1), ["outcome"]);
    world.leading = vec![S2, s4];
    let out = world.later(Timeouts::default().unreachable() - late, [submit(3, 1, 2)]);
    assert_eq!(kinds(&out.send, S2), ["outcome", "transfers", "transfers"]);
}

/// A read may take long, so it is not given up early. Its leader may be gone, so the coordinator
/// asks once who leads.
#[test]
fn a_read_that_takes_long_is_resent_only_to_a_new_leader() {
    let election = Timeouts::default().election();
    let mut world = of_three();
    let sent = world.turn([ask(1, Op::Read(AccountId(1), Detail::Balance))]);
    read_number(&sent.send, S1);
    for _ in 0..10 {
        let out = world.later(election, []);
        assert_eq!((out.events, out.send), (vec![], vec![]), "S1 leads, and has the read");
    }

    let mut world = of_three();
    world.turn([ask(1, Op::Read(AccountId(1), Detail::Balance))]);
    world.leading = vec![S2];
    assert_eq!(world.later(election - millis(1), []).send, []);
    let out = world.later(millis(1), []);
    read_number(&out.send, S2);
}

// ---- the window ----

/// The number of transactions in each block for S1, by request.
fn counts(sent: &[(NodeId, ShardRequest)]) -> Vec<u32> {
    let mut counts = Vec::new();
    for (to, request) in sent {
        let ShardRequest::Submit { blocks, .. } = request else { continue };
        assert!(blocks.len() <= VALUE_BYTES, "{} bytes in a frame", blocks.len());
        for block in command::blocks(&blocks.0) {
            if let (S1, Command::Transfers { range, .. }) = (*to, block.expect("blocks of our own")) {
                counts.push(range.count);
            }
        }
    }
    counts
}

fn answer_all(sent: &[(NodeId, ShardRequest)]) -> Vec<Input> {
    let answer = |(from, request): &(NodeId, ShardRequest)| {
        let ShardRequest::Submit { request, blocks } = request else { panic!("{request:?}") };
        let result = |block: Result<Command<'_>, _>| match block.expect("blocks of our own") {
            Command::Transfers { range, .. } => {
                BlockResult::pack(TxnStatus::Committed, &vec![TxnStatus::Committed; range.count as usize])
            }
            Command::Open { has_client_ids: false } => BlockResult::Opened(Session::new(D1, 2)),
            _ => one(TxnStatus::Done),
        };
        let results = command::blocks(&blocks.0).map(result).collect();
        LinkEvent::Response { from: *from, response: ShardResponse::Done { request: *request, results } }
            .into()
    };
    sent.iter().map(answer).collect()
}

/// B3: a session limits the number of unfinished transactions. The others wait, and none is lost.
#[test]
fn no_more_is_sent_than_the_window_holds() {
    let mut world = World::client();
    let window = SESSION_WINDOW as u32;
    let out = world.turn((1..=SESSION_WINDOW + 100).map(|tag| submit(tag, 1, 2)));
    let sent = counts(&out.send);
    assert_eq!(sent.iter().sum::<u32>(), window);
    assert!(sent.iter().all(|n| transfers_bytes(*n as usize) <= VALUE_BYTES));
    assert_eq!(sent.len(), 9, "full slots: {sent:?}");
    assert!(!out.events.contains(&CoordinatorEvent::SessionRenewed), "it will move");
    let out = world.turn(answer_all(&out.send));
    assert_eq!(out.answers.len(), window as usize);
    assert_eq!(counts(&out.send), [100]);
    assert!(!out.events.contains(&CoordinatorEvent::SessionRenewed));
    let out = world.turn(answer_all(&out.send));
    assert_eq!(out.answers.len(), 100);
}

/// Transfer 1 stays unknown while S2 is away, and keeps the mark from moving. Without a new
/// session, the healthy shard has to wait for the other one once the window is used up.
#[test]
fn a_window_that_cannot_move_is_left_for_a_new_session() {
    let mut world = World::client();
    let stuck = world.turn([submit(0, 1, 3)]);
    world.lose_s2();
    world.turn([answered(&stuck.send, S1, TxnStatus::Yes)]);
    let mut out = world.turn((1..=SESSION_WINDOW + 100).map(|tag| submit(tag, 1, 2)));
    assert_eq!(counts(&out.send).iter().sum::<u32>(), SESSION_WINDOW as u32 - 1);
    assert!(out.events.contains(&CoordinatorEvent::SessionRenewed));
    let mut committed = 0;
    for _ in 0..3 {
        out = world.turn(answer_all(&out.send));
        committed += out.answers.iter().filter(|a| a.outcome.is_committed()).count();
    }
    assert_eq!(committed, SESSION_WINDOW as usize + 100);
    assert_eq!(world.coordinator.session(), Some(Session::new(D1, 2)));
}

/// The request with the last mark of the old session is refused. Without that mark, the session's
/// last transfers stay beyond the window of their shard forever (B3).
#[test]
fn a_session_that_was_left_still_sends_its_mark() {
    let mut world = World::client();
    world.coordinator.driver.limits.session_window = 4;
    let stuck = world.turn([submit(0, 1, 3)]);
    world.lose_s2();
    world.turn([busy(&stuck.send, S1)]);

    let out = world.later(millis(5), (1..=5).map(|tag| submit(tag, 1, 2)));
    assert!(out.events.contains(&CoordinatorEvent::SessionRenewed));
    world.turn([busy(&out.send, S1)]);

    let again = world.later(millis(5), []);
    let first = command::blocks(&frame(&again.send, S1).1.0).next();
    let old = Session::new(D1, 1);
    assert!(matches!(first, Some(Ok(Command::Mark { session, mark: 2 })) if session == old));
}

/// Answers that arrive after the timeout are still accepted. Without this, a slow server executes
/// every copy, and no answer is ever used.
#[test]
fn an_answer_that_comes_too_late_counts() {
    let mut world = World::client();
    let patience = Timeouts::default().unreachable();
    let sent = world.turn([submit(1, 1, 2), submit(2, 1, 3)]);
    world.later(patience, []);
    let results = vec![one(TxnStatus::Done), one(TxnStatus::Committed), one(TxnStatus::Yes)];
    let first = world.later(Duration::from_millis(100), [done(&sent.send, S1, results)]);
    assert_eq!(outcomes(&first), [(1, Outcome::Write(WriteOutcome::Committed))]);
    let second = world.later(
        Duration::from_millis(100),
        [done(&sent.send, S2, vec![one(TxnStatus::Done), one(TxnStatus::Yes)])],
    );
    assert_eq!(outcomes(&second), [(2, Outcome::Write(WriteOutcome::Committed))]);
}
