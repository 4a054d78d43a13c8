//! Full windows and buffers, and operations that time out.

use super::*;

/// A client that awaits the vote on one group at a time.
fn narrow_client() -> World {
    let mut world = World::client();
    world.coordinator.driver.limits.unvoted_bytes = 1;
    world
}

fn receivers(out: &Output) -> Vec<NodeId> {
    out.send.iter().map(|(to, _)| *to).collect()
}

/// Answers the last block of the request to a server. Marks may precede it.
fn vote(out: &Output, from: NodeId, status: TxnStatus) -> Input {
    let mut results = vec![one(TxnStatus::Done); kinds(&out.send, from).len() - 1];
    results.push(one(status));
    done(&out.send, from, results)
}

#[test]
fn transactions_wait_in_order_until_all_of_their_shards_have_room() {
    let mut world = narrow_client();
    let first = world.turn([submit(1, 3, 4)]);
    assert_eq!(world.turn([submit(2, 3, 1)]).send, [], "Q1: D2 is busy");
    assert_eq!(world.turn([submit(3, 1, 2)]).send, [], "it may need the money of the one before");
    let second = world.turn([vote(&first, S2, TxnStatus::Committed)]);
    assert_eq!([S1, S2].map(|to| kinds(&second.send, to).pop()), [Some("prepare"); 2]);
    assert_eq!(kinds(&world.turn([vote(&second, S1, TxnStatus::Yes)]).send, S1), ["transfers"]);
}

#[test]
fn a_stalled_shard_holds_up_neither_the_window_nor_the_session_of_another_one() {
    let mut world = narrow_client();
    world.coordinator.driver.limits.session_window = 2;
    world.turn([submit(1, 3, 4)]);
    world.turn([submit(2, 3, 1)]);
    let out = world.later(Timeouts::default().election(), [submit(3, 1, 2)]);
    assert_eq!((receivers(&out), kinds(&out.send, S1).pop()), (vec![S1], Some("transfers")), "Q3");
    let out = world.turn([vote(&out, S1, TxnStatus::Committed), submit(4, 1, 2)]);
    assert!(out.events.contains(&CoordinatorEvent::SessionRenewed), "Q3");
}

#[test]
fn a_request_that_found_no_room_is_sent_again_after_a_pause() {
    let mut world = World::client();
    let first = world.turn([submit(1, 1, 2)]).send;
    assert_eq!(world.turn([LinkEvent::Unsent { to: S1, request: frame(&first, S1).0 }.into()]).send, []);
    assert_eq!(frame(&world.later(Duration::from_millis(5), []).send, S1).1, frame(&first, S1).1);
}

#[test]
fn a_transaction_that_was_given_up_is_never_executed_afterwards() {
    let mut world = narrow_client();
    let sent = world.turn([submit(1, 1, 2)]).send;
    world.turn([submit(2, 1, 2)]);
    let out = world.turn([submit(3, 1, 2), Input::GiveUp([1, 2, 3].into())]);
    let answers: Vec<_> = out.answers.iter().map(|answer| (answer.tag, answer.outcome.clone())).collect();
    assert_eq!(answers, [3, 2].map(|tag| (tag, Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)))));
    world.turn([busy(&sent, S1)]);
    assert_eq!(kinds(&world.later(Duration::from_millis(5), []).send, S1), ["mark", "fence"], "Q2");
}

#[test]
fn the_backlog_of_a_lost_session_moves_to_the_next_one_without_being_sent() {
    let mut world = narrow_client();
    let first = world.turn([submit(1, 1, 2)]);
    world.turn([submit(2, 2, 1)]);
    let out = world.turn([vote(&first, S1, TxnStatus::Expired)]);
    assert_eq!(kinds(&out.send, S1), ["open"], "Q1");
    let out = world.turn([done(&out.send, S1, vec![BlockResult::Opened(Session::new(ShardId(1), 2))])]);
    let out = world.turn([done(
        &out.send,
        S1,
        vec![BlockResult::pack(TxnStatus::Committed, &[TxnStatus::Committed; 2])],
    )]);
    assert_eq!(out.answers.len(), 2);
}
