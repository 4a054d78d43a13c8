//! Reads between the writes of a pipeline (O6, O7).

use super::order::{named, pay, payout};
use super::shards::{SHIPPED, Shards};
use super::*;
use crate::bank::named::JournalEvent;

fn read(account: u64) -> Op {
    Op::Read(AccountId(account), Detail::Balance)
}

fn balances(outcomes: &[Outcome]) -> Vec<i128> {
    let balance = |outcome: &Outcome| match outcome {
        Outcome::Read(ReadOutcome::Balance(balance)) => Some(i128::from(*balance)),
        Outcome::Read(ReadOutcome::NamedBalance(balance)) => Some(i128::from(*balance)),
        Outcome::Read(ReadOutcome::Account(info)) => Some(info.balance),
        _ => None,
    };
    outcomes.iter().filter_map(balance).collect()
}

impl Shards {
    /// Sends a pipeline of which D1 gets nothing yet.
    fn hold_back(&mut self, ops: impl IntoIterator<Item = Op>) -> Vec<u64> {
        let tags = ops.into_iter().map(|op| self.enqueue(PipelineMode::Overlapping, op)).collect();
        self.silent = Some(S1);
        self.round();
        self.silent = None;
        tags
    }

    /// Applies a copy of each request that is on its way, and loses the response.
    fn apply_copies(&mut self) {
        for (server, request) in self.under_way.clone() {
            self.respond(server, &request);
        }
    }
}

#[test]
fn reads_between_payments_to_all_shards_take_no_further_round() {
    let mut shards = Shards::new(SHIPPED);
    // Each payee also fails to pay far more than it has.
    let steps = |other| [pay(1, other, 1), read(1), pay(other, 1, 9000), read(1)];
    let outcomes = shards.run((2..=9).cycle().take(100).flat_map(steps));
    assert_eq!(balances(&outcomes), Vec::from_iter((900..1000).rev().flat_map(|balance| [balance; 2])));
    assert_eq!((shards.rounds, shards.put_off), (2, 0));
}

#[test]
fn named_balances_travel_too_and_both_shards_commit_with_one_stamp() {
    let mut shards = Shards::new(SHIPPED);
    let outcomes = shards.run((1..=30).flat_map(|n| [payout(n), Op::NamedBalance(named(1))]));
    assert_eq!(balances(&outcomes), Vec::from_iter((-30..0).rev()));
    assert_eq!((shards.rounds, shards.put_off), (2, 0));
    assert!(outcomes.iter().filter_map(|outcome| outcome.of_write().stamp()).is_sorted());
    for _ in 0..5 {
        shards.round();
    }
    assert_eq!(shards.coordinator.driver.machine.groups().count(), 0);
    let entries = JournalEvent::all(&shards.journals[0]).filter_map(|event| event.to_entry(None));
    let booked: Vec<_> = entries.map(|entry| entry.stamp).collect();
    let reported: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.of_write().stamp()).collect();
    assert_eq!(booked[booked.len() - 30..], reported);
}

#[test]
fn a_read_restarts_with_the_write_before_it() {
    let mut shards = Shards::new(SHIPPED);
    let range = TxnRange { session: Session::new(ShardId(3), 9), first: 1, count: 1 };
    shards.apply(S1, |out| {
        command::put_prepare(out, range, [ShardId(1), ShardId(2)], pay(4, 2, 100).transfers())
    });
    // The payer needs money that is still in doubt. The account of the read has no lock.
    let tags = shards.hold_back([pay(2, 1, 1050), read(1)]);
    shards.round();
    shards.apply(S1, |out| command::put_outcome(out, range, &[1]));
    assert_eq!(balances(&shards.await_all(&tags)), [2050]);
}

#[test]
fn a_retry_gets_the_balance_of_the_first_copy() {
    let mut shards = Shards::new(SHIPPED);
    let tags = shards.hold_back([pay(1, 2, 1), read(1), pay(1, 2, 10)]);
    shards.apply_copies();
    assert_eq!(balances(&shards.await_all(&tags)), [999]);
}

#[test]
fn a_duplicate_at_the_last_voter_is_not_taken_for_another_transaction() {
    let mut shards = Shards::new(SHIPPED);
    let tags = [pay(1, 4, 1), read(1), pay(1, 7, 10)].map(|op| shards.enqueue(PipelineMode::Overlapping, op));
    shards.round();
    shards.hold_back([]);
    shards.apply_copies();
    assert!(shards.await_all(&tags)[2].is_committed());
    assert_eq!(balances(&shards.run([read(1), read(7)])), [989, 1010]);
}

#[test]
fn a_read_that_meets_a_lock_waits_for_it_and_so_do_later_writes() {
    let mut shards = Shards::new(SHIPPED);
    let range = TxnRange { session: Session::new(ShardId(3), 9), first: 1, count: 1 };
    shards.apply(S1, |out| {
        command::put_prepare(out, range, [ShardId(1), ShardId(2)], pay(4, 1, 100).transfers())
    });
    let tags = shards.hold_back([pay(1, 2, 1), read(1), pay(1, 2, 10)]);
    for _ in 0..5 {
        shards.round();
    }
    shards.apply(S1, |out| command::put_outcome(out, range, &[1]));
    assert_eq!(balances(&shards.await_all(&tags)), [1099]);
    assert_eq!(shards.put_off, 2);
}

#[test]
fn a_read_whose_answer_is_lost_for_good_does_not_show_later_writes() {
    let mut shards = Shards::new(SHIPPED);
    let tags = shards.hold_back([pay(1, 2, 1), read(1), pay(1, 2, 10)]);
    shards.apply_copies();
    let session = shards.coordinator.front.session().expect("a session");
    shards.apply(S1, |out| command::put_mark(out, session, 100));
    assert_eq!(shards.await_all(&tags)[1].reason(), Some(Reason::NoQuorum));
}

#[test]
fn a_full_disk_and_an_unknown_account_get_the_answers_of_ordinary_reads() {
    let mut shards = Shards::new(SHIPPED);
    let nobody: crate::ledger::Account = "nobody/EUR".parse().expect("a name");
    let outcomes = shards.run([Op::ledger(crate::ledger::Request::close(&nobody)), Op::NamedBalance(nobody)]);
    assert_eq!(outcomes[1].reason(), Some(Reason::UnknownAccount));
    shards.refusing = Some((S1, ServerRefusal::StorageFull));
    assert_eq!(balances(&shards.run([pay(1, 2, 1), read(1), pay(1, 2, 10)])), [1000]);
}

#[test]
fn short_sets_keep_reads_out_of_the_log() {
    let mut shards = Shards::new(SHIPPED);
    let outcomes = shards.run_as(PipelineMode::LocalOverlap, [pay(1, 2, 1), read(1), pay(1, 2, 10)]);
    assert_eq!((balances(&outcomes), shards.rounds), (vec![999], 3));
}
