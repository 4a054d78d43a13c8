//! Accounts that may have been added after the coordinator began (B5).

use super::*;

/// The first added account, which belongs to S1.
const NEW: AccountId = AccountId(5);

fn answer(out: &Output, is_local: bool, balance: Result<u64, Reason>) -> Input {
    let request = out.send.iter().find_map(|sent| match sent {
        (S1, ShardRequest::LocalRead { request, account: NEW }) if is_local => Some(*request),
        (S1, ShardRequest::Read { request, account: NEW, .. }) if !is_local => Some(*request),
        _ => None,
    });
    let request = request.expect("a question about the account");
    LinkEvent::Response { from: S1, response: ShardResponse::Balance { request, balance, reserved: None } }
        .into()
}

/// S1 knows no such account. Its local state may be stale, so it has to confirm that (P5).
fn deny(world: &mut World, out: &Output) -> Output {
    let out = world.turn([answer(out, true, Err(Reason::UnknownAccount))]);
    assert_eq!(out.answers, []);
    world.turn([answer(&out, false, Err(Reason::UnknownAccount))])
}

fn outcomes(out: &Output) -> Vec<(u64, Outcome)> {
    out.answers.iter().map(|answer| (answer.tag, answer.outcome.clone())).collect()
}

#[test]
fn only_its_shard_tells_whether_an_account_exists() {
    let mut world = World::client();
    let out = world.turn([submit(7, 3, 5)]);
    let out = deny(&mut world, &out);
    assert_eq!(
        (outcomes(&out), &out.send[..]),
        (vec![(7, Outcome::Write(WriteOutcome::Aborted(Reason::UnknownAccount)))], &[][..])
    );
    // The bank grows.
    let out = world.turn([submit(8, 3, 5)]);
    let out = world.turn([answer(&out, true, Ok(0))]);
    let votes = [S1, S2].map(|server| kinds(&out.send, server).contains(&"prepare"));
    assert_eq!((outcomes(&out), votes), (vec![], [true; 2]));
    // Now the account is known.
    let out = world.turn([Input::Submit { tag: 9, op: Op::Read(NEW, Detail::Balance) }]);
    let out = world.turn([answer(&out, false, Ok(3))]);
    assert_eq!(outcomes(&out), [(9, Outcome::Read(ReadOutcome::Balance(3)))]);
}

/// Another copy of the transfer may arrive when the bank has grown. Only the shards can refuse it
/// permanently.
#[test]
fn a_transfer_with_a_client_id_is_refused_by_the_shards() {
    let mut world = World::client();
    let op = Op::WithClientId { id: txn(1), transfer: Transfer { from: AccountId(3), to: NEW, amount: 1 } };
    let out = world.turn([Input::Submit { tag: 7, op }]);
    let out = deny(&mut world, &out);
    // The session's issuer is first told that the session is in use.
    assert_eq!((outcomes(&out), kinds(&out.send, S2).contains(&"touch")), (vec![], true));
}

/// A search takes 600 ms at least, and each of these requests needs the leader.
#[test]
fn many_questions_do_not_delay_the_answer_that_there_is_no_majority() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    world.leading.clear();
    let mut told = Vec::new();
    for tag in 0..40 {
        let out = world
            .later(Duration::from_millis(100), [Input::Submit { tag, op: Op::Read(NEW, Detail::Balance) }]);
        told.extend(outcomes(&out));
    }
    assert_eq!(told.first(), Some(&(0, Outcome::Unserved(Unserved::Refused(Reason::NoQuorum)))));
}

/// An operation that is invalid regardless of which accounts exist is refused without a server.
#[test]
fn impossible_operations_are_refused_at_once() {
    let mut world = World::client();
    let transfer = |from, to, amount| Transfer { from: AccountId(from), to: AccountId(to), amount };
    for (transfer, reason) in [
        (transfer(5, 5, 1), Reason::SameAccount),
        (transfer(1, 5, 0), Reason::InvalidAmount),
        (transfer(0, 5, 1), Reason::UnknownAccount),
        (transfer(1, Topology::MAX_ACCOUNTS + 1, 1), Reason::UnknownAccount),
    ] {
        let out = world.turn([Input::Submit { tag: 7, op: Op::Transfer(transfer) }]);
        assert_eq!(
            (outcomes(&out), &out.send[..]),
            (vec![(7, Outcome::Write(WriteOutcome::Aborted(reason)))], &[][..]),
            "{transfer}"
        );
    }
}

/// Without the shard of the account, a transfer is refused, unless others may have sent it.
#[test]
fn without_an_answer_nothing_is_sent() {
    for (alone, transfer, with_client_id) in [
        (
            false,
            Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)),
            Outcome::Write(WriteOutcome::Unknown),
        ),
        (
            true,
            Outcome::Write(WriteOutcome::Aborted(Reason::UnknownAccount)),
            Outcome::Write(WriteOutcome::Aborted(Reason::UnknownAccount)),
        ),
    ] {
        let mut world = World::client();
        if alone {
            world.coordinator = world.coordinator.with_fixed_accounts();
        }
        world.leading.clear();
        world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Disconnected(S2).into()]);
        world.later(Timeouts::default().election() * 2, []);
        let op =
            Op::WithClientId { id: txn(1), transfer: Transfer { from: AccountId(1), to: NEW, amount: 1 } };
        let out = world.turn([submit(7, 1, 5), Input::Submit { tag: 8, op }]);
        assert_eq!((outcomes(&out), &out.send[..]), (vec![(7, transfer), (8, with_client_id)], &[][..]));
    }
}

/// A balance may wait for seconds if a transaction in doubt has locked its account (T6).
#[test]
fn payments_to_a_new_account_share_one_read_that_waits_for_no_hold() {
    let mut world = World::client();
    let out = world.turn((7..10).map(|tag| submit(tag, 3, 5)));
    assert_eq!(
        out.send
            .iter()
            .filter(|(_, request)| matches!(
                request,
                ShardRequest::Read { .. } | ShardRequest::LocalRead { .. }
            ))
            .count(),
        1
    );
    world.turn([answer(&out, true, Ok(0))]);
    let begun: Vec<u64> =
        world.coordinator.driver.machine.groups().flat_map(|(_, group)| group.payload.tags.clone()).collect();
    assert_eq!(begun, [7, 8, 9]);
}
