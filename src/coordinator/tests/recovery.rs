//! Recoveries while one of three shards does not answer (T4).

use super::*;
use crate::bank::KeyAnswer;
use crate::two_phase::InDoubtTxn;

const S3: NodeId = NodeId(3);
const NO: TxnStatus = TxnStatus::Aborted(Reason::InsufficientBalance);

/// The recoverer of S1.
fn recoverer() -> World<Recoverer> {
    let topology = Topology { clusters: 3, accounts: 6, ..TOPOLOGY };
    let mut world = World::new(Recoverer::new(topology, Timeouts::default(), START));
    world.leading.push(S3);
    world.turn([LinkEvent::Connected(S3).into()]);
    world
}

fn in_doubt(seq: u64, shards: &[u16]) -> RecoveryInput {
    let participants = shards.iter().copied().map(ShardId).collect();
    RecoveryInput::Recover(InDoubtTxn { id: txn(seq), fingerprint: None, participants, home: ShardId(1) })
}

fn receivers(out: &Output) -> Vec<NodeId> {
    out.send.iter().map(|(to, _)| *to).collect()
}

/// S1 answers its fence with YES, and S1 and S2 confirm the outcome, which S3 does not get.
fn finish(world: &mut World<Recoverer>, fenced: &Output, seq: u64, commit: bool) {
    let out = world.turn([done(&fenced.send, S1, vec![one(TxnStatus::Yes)])]);
    assert_eq!(out.events, [CoordinatorEvent::Commit(CommitEvent::Recovered { id: txn(seq), commit })]);
    let out = world.later(Duration::from_millis(1), []);
    assert_eq!((receivers(&out), kinds(&out.send, S1)), (vec![S1, S2], vec!["outcome"]));
    world.turn([S1, S2].map(|server| done(&out.send, server, vec![one(TxnStatus::Done)])));
    assert!(world.coordinator.driver.machine.groups().all(|(_, group)| group.first_id() != txn(seq)));
}

#[test]
fn one_answer_that_shows_the_outcome_is_enough() {
    let refusals = [NO, TxnStatus::Closed, TxnStatus::Keyed(KeyAnswer::Pending)];
    let ends = [TxnStatus::YesAborted, TxnStatus::YesCommitted, TxnStatus::Finished, TxnStatus::Expired];
    for answer in refusals.into_iter().chain(ends) {
        let mut world = recoverer();
        let out = world.turn([in_doubt(1, &[1, 2, 3])]);
        let out = world.turn([done(&out.send, S2, vec![one(answer)])]);
        finish(&mut world, &out, 1, answer == TxnStatus::YesCommitted);
        assert!(world.coordinator.driver.links.iter().all(|link| link.tasks().is_empty()), "{answer:?}");
    }
}

#[test]
fn an_in_doubt_yes_is_not_enough() {
    let mut world = recoverer();
    let asked = world.turn([in_doubt(1, &[1, 2, 3])]);
    assert_eq!(world.turn([done(&asked.send, S2, vec![one(TxnStatus::Yes)])]), Output::default());
    let out = world.turn([done(&asked.send, S3, vec![one(NO)])]);
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Yes)])]);
    assert_eq!(out.events, [CoordinatorEvent::Commit(CommitEvent::Recovered { id: txn(1), commit: false })]);
}

/// The coordinator got the vote of S3 before S3 stopped answering, and its outcome reaches only S2.
#[test]
fn a_recovery_that_waits_asks_the_other_shards_again() {
    let mut world = recoverer();
    let out = world.turn([in_doubt(1, &[1, 2, 3])]);
    world.turn([done(&out.send, S2, vec![one(TxnStatus::Yes)])]);
    let out = world.turn([in_doubt(1, &[1, 2, 3])]);
    assert_eq!(receivers(&out), [S2]);
    let fenced = world.turn([done(&out.send, S2, vec![one(TxnStatus::YesCommitted)])]);
    assert_eq!(world.turn([in_doubt(1, &[1, 2, 3])]).send, [], "T7: the own shard answers last");
    finish(&mut world, &fenced, 1, true);
}

/// T7: the answer of S3 may be more recent than the YES of S1, so it says nothing about the
/// outcome.
#[test]
fn answers_after_the_own_fence_do_not_count() {
    let mut world = recoverer();
    let asked = world.turn([in_doubt(1, &[1, 2, 3])]);
    let fenced = world.turn([done(&asked.send, S2, vec![one(TxnStatus::YesCommitted)])]);
    world.turn([done(&asked.send, S3, vec![one(TxnStatus::Finished)])]);
    finish(&mut world, &fenced, 1, true);
}

/// The recoverer of S1, with as many unanswered fences at S3 as it may have.
fn waiting_for_s3() -> World<Recoverer> {
    let mut world = recoverer();
    let out = world.turn((0..2 * RECOVERIES as u64).map(|n| in_doubt(100 + n, &[1, 3])));
    assert_eq!(kinds(&out.send, S3).len(), RECOVERIES);
    world
}

#[test]
fn a_silent_shard_delays_no_recovery_that_can_end_without_it() {
    for (shards, answer) in [(&[1, 2][..], TxnStatus::Yes), (&[1, 2, 3], NO)] {
        let mut world = waiting_for_s3();
        let out = world.turn([in_doubt(1, shards)]);
        assert_eq!(receivers(&out), [S2]);
        let out = world.turn([done(&out.send, S2, vec![one(answer)])]);
        finish(&mut world, &out, 1, answer == TxnStatus::Yes);
    }
}

#[test]
fn a_recovery_that_lacks_a_vote_and_cannot_ask_for_it_ends() {
    let mut world = waiting_for_s3();
    let out = world.turn([in_doubt(1, &[1, 2, 3])]);
    let out = world.turn([done(&out.send, S2, vec![one(TxnStatus::Yes)])]);
    assert_eq!(
        (out.send, out.events),
        (vec![], vec![CoordinatorEvent::Commit(CommitEvent::RecoveryDropped { id: txn(1) })])
    );
    assert_eq!(world.coordinator.driver.machine.groups().len(), RECOVERIES);
}

/// A gateway's coordinator is dormant from the turn that answers its last waiter.
#[test]
fn a_leader_that_was_lost_during_a_rest_is_looked_for_anew() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    world.turn([Input::Submit { tag: 1, op: Op::Confirm { anew: false } }]);
    world.turn([LinkEvent::Disconnected(S2).into()]);

    let read = Input::Submit { tag: 2, op: Op::Read(AccountId(3), Detail::Balance) };
    let out = world.later(Duration::from_secs(1), [read]);
    assert_eq!((out.events, out.connect), (vec![], vec![S2]), "T8: nobody has asked for S2 yet");
    assert_eq!(receivers(&world.turn([LinkEvent::Connected(S2).into()])), [S2]);
}

/// S2 may always need longer for its answer than the search for the leader of the third shard.
#[test]
fn a_shard_that_loses_its_majority_ends_no_recovery_that_can_end_without_it() {
    let mut world = recoverer();
    let asked = world.turn([in_doubt(1, &[1, 2, 3])]);
    world.leading.retain(|server| *server != S3);
    world.turn([LinkEvent::Disconnected(S3).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(out.events, [CoordinatorEvent::NoQuorum { shard: ShardId(3) }]);
    let out = world.turn([done(&asked.send, S2, vec![one(NO)])]);
    finish(&mut world, &out, 1, false);
}
