//! The answers to clients when servers have no disk space (T8).

use std::assert_matches;

use super::answers::{answered, outcomes, refused};
use super::named::{account_in, execute};
use super::*;
use crate::ledger::{self, Direction};

const FULL: Outcome = Outcome::Write(WriteOutcome::Aborted(Reason::StorageFull));

/// No shard proposed the transfer, so it aborts. For a while, no other new work is sent there.
#[test]
fn what_finds_no_space_is_aborted_and_reads_go_on() {
    let mut world = World::client();
    let out = world.turn([submit(1, 1, 2)]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_eq!(outcomes(&out), [(1, FULL)]);
    let read = Input::Submit { tag: 3, op: Op::Read(AccountId(1), Detail::Balance) };
    let out = world.turn([submit(2, 1, 3), read, submit(4, 3, 4)]);
    assert_eq!(outcomes(&out), [(2, FULL)]);
    assert_matches!(
        &out.send[..],
        [(S1, ShardRequest::Read { .. }), (S2, ShardRequest::Submit { .. })],
        "{out:?}"
    );
    let out = world.later(Duration::from_millis(250), [submit(5, 1, 2)]);
    assert_eq!(kinds(&out.send, S1).last(), Some(&"transfers"));
    assert_eq!(
        outcomes(&world.turn([answered(&out.send, S1, TxnStatus::Committed)])),
        [(5, Outcome::Write(WriteOutcome::Committed))]
    );
}

/// S1 has already locked an account for the transfer. A fence aborts it at S2, and only the answer
/// to that fence is definite.
#[test]
fn what_was_taken_elsewhere_is_fenced_where_there_is_no_space() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    let out = world.turn([refused(&sent.send, S2, ServerRefusal::StorageFull)]);
    assert_eq!((outcomes(&out), kinds(&out.send, S2).last()), (vec![], Some(&"fence")));
    let later = world.turn([answered(&sent.send, S1, TxnStatus::Yes)]);
    assert_eq!(outcomes(&later), []);
    let out = world.turn([answered(&out.send, S2, TxnStatus::Aborted(Reason::NoQuorum))]);
    assert_eq!(outcomes(&out), [(1, FULL)], "why it was ruled out is known here");
}

/// One copy was lost on its way, so the refusal of the next one proves nothing. If there is no
/// space even for the fence, the client does not have to wait.
#[test]
fn a_copy_that_may_have_been_proposed_leaves_it_unknown() {
    let mut world = World::client();
    world.turn([submit(1, 1, 2)]);
    world.turn([LinkEvent::Disconnected(S1).into()]);
    let out = world.turn([LinkEvent::Connected(S1).into()]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_eq!((outcomes(&out), kinds(&out.send, S1).last()), (vec![], Some(&"fence")));
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_eq!((outcomes(&out), out.send), (vec![(1, Outcome::Write(WriteOutcome::Unknown))], vec![]));
    let out = world.later(Duration::from_millis(250), []);
    assert_eq!(kinds(&out.send, S1).last(), Some(&"fence"));
    let out = world.turn([answered(&out.send, S1, TxnStatus::Committed)]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Committed))]);
}

/// Outcomes that were refused together with new work are sent again alone, at once.
#[test]
fn an_outcome_does_not_wait_for_space_for_others() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    world.turn([S1, S2].map(|server| answered(&sent.send, server, TxnStatus::Yes)));
    let out = world.turn([submit(2, 1, 2)]);
    assert_eq!(kinds(&out.send, S1), ["outcome", "transfers"]);
    world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    let out = world.later(Duration::from_millis(1), [submit(3, 1, 2)]);
    assert_eq!((outcomes(&out), kinds(&out.send, S1)), (vec![(3, FULL)], vec!["outcome"]));
}

/// A client without a session opens one in a shard with space.
#[test]
fn a_session_is_opened_elsewhere() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let out = world.turn([submit(1, 1, 2), submit(2, 3, 4)]);
    assert_eq!(kinds(&out.send, S1), ["open"]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_eq!((outcomes(&out), kinds(&out.send, S2)), (vec![(1, FULL)], vec!["open"]));
}

#[test]
fn a_client_hears_why_it_gets_no_session() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let out = world.turn([Input::Submit { tag: 1, op: Op::Open }]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    let out = world.turn([refused(&out.send, S2, ServerRefusal::StorageFull)]);
    assert_eq!(outcomes(&out), [(1, Unserved::Refused(Reason::StorageFull).into())]);
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    assert_eq!(world.coordinator.obstacle_for(world.now, &Op::Transfer(transfer)), Some(Reason::StorageFull));
}

/// The issuer of a session lacks the space even to confirm it. The client of a transfer with a
/// client id does not have to wait for that.
#[test]
fn a_transfer_with_a_client_id_does_not_wait_for_space() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let with_client_id = Op::WithClientId {
        id: TxnId { session: Session::new(ShardId(1), 7), seq: 1 },
        transfer: Transfer { from: AccountId(1), to: AccountId(3), amount: 1 },
    };
    let out = world.turn([Input::Submit { tag: 1, op: with_client_id.clone() }]);
    assert_eq!(kinds(&out.send, S1), ["touch"]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_eq!((outcomes(&out), out.send), (vec![(1, Outcome::Write(WriteOutcome::Unknown))], vec![]));
    let out = world.later(Duration::from_millis(250), [Input::Submit { tag: 2, op: with_client_id }]);
    assert_eq!(kinds(&out.send, S1), ["touch"], "it may ask again");
}

/// A restriction may use the log's reserved space, so it waits for a session even from a full
/// shard.
#[test]
fn a_restriction_does_not_spin_while_full_shards_have_no_leader() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    for link in world.coordinator.driver.links.iter_mut() {
        link.full_until = START + Duration::from_millis(250);
    }
    world.turn([S1, S2].map(|server| LinkEvent::Disconnected(server).into()));
    let out = world.turn([execute(ledger::Request::freeze(&account_in(1), Direction::Out))]);
    assert_eq!(outcomes(&out), []);
    assert!(world.coordinator.next_deadline() > Some(world.now));
    assert_eq!(kinds(&world.turn([LinkEvent::Connected(S1).into()]).send, S1), ["open"]);
}

/// The request may be the retry of a payment that has committed.
#[test]
fn a_key_that_cannot_be_read_leaves_the_outcome_unknown() {
    let mut world = World::client();
    let out = world.turn([execute(ledger::Request::deposit("k", &account_in(1), ledger::Amount(1)))]);
    let out = world.turn([refused(&out.send, S1, ServerRefusal::StorageFull)]);
    assert_matches!(out.send[..], [(S1, ShardRequest::Books { .. })], "T8: nobody has looked at the key");

    world.leading.retain(|server| *server != S1);
    world.turn([LinkEvent::Disconnected(S1).into()]);
    let out = world.later(Timeouts::default().election() * 2, []);
    assert_eq!(outcomes(&out), [(7, Outcome::Write(WriteOutcome::Unknown))]);
}
