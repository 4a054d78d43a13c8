//! Backups and restores of banks with named accounts.

use std::time::Duration;

use super::*;
use crate::bank::named::JournalEvent;
use crate::bank::{BlockResult, VoteNote, begin_restored};
use crate::ledger::{Account, Amount, Limit, NamedTransfer, Request, Stamp};

const THREE: Topology = Topology { clusters: 3, accounts: 12, ..TOPOLOGY };
const SECOND: u64 = 1_000_000_000;
/// The wall time at the beginning, in seconds.
const BEGIN: u64 = 1_800_000_000;

/// The logs of three shards. Each has one account, and that of D1 has 100 cents.
struct Logs {
    values: [Vec<Value>; 3],
    seq: u64,
}

/// The account in a shard.
fn account(shard: u16) -> Account {
    let mut all = (0..).map(|n| format!("user{n}/EUR").parse::<Account>().expect("a name"));
    all.find(|account| account.home(&THREE.placement()) == Some(ShardId(shard))).expect("names never end")
}

/// D1 pays 30 cents to each of the others.
fn payroll() -> Request {
    Request::transfer("wages", &account(1), &account(2), Amount(30)).and_transfer(
        &account(1),
        &account(3),
        Amount(30),
    )
}

/// The block with the part of `shard` in a request, at a wall time in seconds.
fn block(range: TxnRange, shard: u16, participants: &[u16], request: &Request, seconds: u64) -> Value {
    let is_here = |account: &Account| account.home(&THREE.placement()) == Some(ShardId(shard));
    let is_own = |transfer: &NamedTransfer| is_here(&transfer.from) || is_here(&transfer.to);
    let participants: Vec<ShardId> = participants.iter().copied().map(ShardId).collect();
    value(|out| {
        command::put_ledger(out, range, &participants, |out| command::put_entry(out, request, "", is_own));
        command::set_wall_time(out, seconds * SECOND);
    })
}

impl Logs {
    fn new() -> Logs {
        let level = value(|out| command::put_level(out, Rules { level: 5, locks: Locks::Shared }, ""));
        let mut logs =
            Logs { values: [vec![level.clone(), open()], vec![level.clone()], vec![level]], seq: 0 };
        for shard in 1..=3 {
            logs.execute(shard, &Request::open(&account(shard), Limit::ZERO));
        }
        logs.execute(1, &Request::deposit("first", &account(1), Amount(100)));
        logs.seq += 1;
        logs
    }

    fn push(&mut self, shard: u16, value: Value) {
        self.values[usize::from(shard) - 1].push(value);
    }

    fn execute(&mut self, shard: u16, request: &Request) {
        self.seq += 1;
        self.push(shard, block(one(1, self.seq), shard, &[shard], request, BEGIN));
    }

    /// These shards vote on the payroll. The clock of shard n is n days ahead.
    fn vote(mut self, shards: &[u16]) -> Logs {
        for shard in shards {
            let seconds = BEGIN + 86_400 * u64::from(*shard);
            self.push(*shard, block(one(1, self.seq), *shard, &[1, 2, 3], &payroll(), seconds));
        }
        self
    }

    fn commit(mut self, shards: &[u16]) -> Logs {
        let outcome = value(|out| command::put_stamped_outcome(out, one(1, self.seq), &[Some(payday())]));
        for shard in shards {
            self.push(*shard, outcome.clone());
        }
        self
    }

    fn logs(&self) -> Vec<AssembledLog> {
        (1..).zip(&self.values).map(|(shard, values)| log_of(THREE, shard, values)).collect()
    }

    fn copy(&self) -> Vec<Bank> {
        consistent(&THREE, &self.logs()).expect("all money is there")
    }

    /// The bank that is restored from the copy, a minute after the beginning.
    fn restored(&self) -> Vec<Bank> {
        let mut banks = self.copy();
        begin_restored(&mut banks, BEGIN + 60).expect("numbers are left");
        assert_eq!(currencies::check(&THREE, &banks), Ok(()));
        assert!(banks.iter().all(|bank| bank.locks().is_empty()));
        banks
    }
}

/// The stamp of the payroll, which is that of the vote of D3.
fn payday() -> Stamp {
    Stamp::new((BEGIN + 3 * 86_400) * SECOND, ShardId(3))
}

fn balances(banks: &[Bank]) -> Vec<i128> {
    let balance = |(shard, bank): (u16, &Bank)| bank.ledger().account(&account(shard)).expect("open").balance;
    (1..).zip(banks).map(balance).collect()
}

/// Gives a request to D1 of a restored bank, in a new session. Returns the stamp in the answer.
fn ask(banks: &mut [Bank], participants: &[u16], request: &Request, seconds: u64) -> Option<Stamp> {
    let mut apply = |value: Value| {
        let mut effects = SlotEffects::default();
        banks[0].apply(banks[0].applied().next(), &value, &mut effects);
        effects.results.remove(0)
    };
    let BlockResult::Opened(session) = apply(open()) else { panic!("no session") };
    let result = apply(block(TxnRange { session, first: 1, count: 1 }, 1, participants, request, seconds));
    [&result].into_iter().flat_map(BlockResult::notes).flatten().find_map(VoteNote::stamp)
}

#[test]
fn a_commit_without_all_of_its_votes_is_dropped() {
    assert_eq!(balances(&Logs::new().vote(&[1, 2, 3]).commit(&[2]).copy()), [100, 30, 0]);
    // The transfer that D2 knows does not name D3.
    let early = Logs::new().vote(&[1, 2]).commit(&[2]);
    assert_eq!(balances(&early.copy()), [100, 0, 0]);
    assert_eq!(balances(&early.restored()), [100, 0, 0]);
}

#[test]
fn no_mark_takes_the_stamp_of_a_transaction_in_doubt() {
    let mut logs = Logs::new().vote(&[1, 2, 3]).commit(&[2, 3]);
    let passing = mark(1, logs.seq + 1);
    for shard in [2, 3] {
        logs.push(shard, passing.clone());
    }
    let mut banks = logs.restored();
    assert_eq!(balances(&banks), [40, 30, 30]);
    assert_eq!(ask(&mut banks, &[1, 2, 3], &payroll(), BEGIN + 61), Some(payday()));
}

#[test]
fn a_snapshot_with_money_from_nowhere_is_refused() {
    let mut logs = Logs::new().vote(&[2]).commit(&[2]).logs();
    logs[1] = compacted(&logs[1]);
    let refused = consistent(&THREE, &logs).expect_err("30 cents from nowhere");
    assert!(refused.message.starts_with("the accounts in EUR add up to 30 instead of 0"), "{refused}");
}

#[test]
fn a_transaction_in_doubt_keeps_its_stamp_and_later_ones_are_above_it() {
    for committed in [&[][..], &[1], &[2], &[3], &[2, 3]] {
        let mut banks = Logs::new().vote(&[1, 2, 3]).commit(committed).restored();
        assert_eq!(balances(&banks), [40, 30, 30], "{committed:?}");
        assert_eq!(ask(&mut banks, &[1, 2, 3], &payroll(), BEGIN + 61), Some(payday()), "{committed:?}");
        let next = Request::deposit("next", &account(1), Amount(1));
        assert!(ask(&mut banks, &[1], &next, BEGIN + 61) > Some(payday()), "{committed:?}");
    }
}

#[test]
fn an_aborted_transaction_frees_its_key_but_not_the_stamps_of_its_votes() {
    let mut banks = Logs::new().vote(&[1, 3]).restored();
    assert_eq!(balances(&banks), [100, 0, 0]);
    let other = Request::withdraw("wages", &account(1), Amount(100));
    assert!(ask(&mut banks, &[1], &other, BEGIN + 61) > Some(payday()));
    assert_eq!(balances(&banks), [0, 0, 0]);
}

/// The time of the restored shards is days ahead of the clock, which must not end the reservation.
#[test]
fn a_restored_reservation_ends_by_the_wall_clock() {
    let mut logs = Logs::new();
    logs.execute(1, &Request::hold("card", &account(1), &account(2), Amount(25), Duration::from_secs(9000)));
    logs.seq += 1;
    let mut banks = logs.vote(&[3]).restored();
    for (seconds, reserved) in [(8999, 25), (9000, 0)] {
        ask(&mut banks, &[1], &Request::open(&account(1), Limit::ZERO), BEGIN + seconds);
        assert_eq!(banks[0].ledger().account(&account(1)).map(|info| info.reserved), Some(reserved));
    }
}

/// The log of D2 is truncated before the commit, and so is its journal.
#[test]
fn a_copy_has_the_events_up_to_its_state() {
    let logs = Logs::new().vote(&[1, 2]).commit(&[2]);
    let Consistent { banks, traces, .. } = state_of(&THREE, &logs.logs()).expect("all money is there");
    for (bank, trace) in banks.iter().zip(traces) {
        assert_eq!(trace.events.tail.last().map(|piece| piece.end), Some(bank.ledger().head()));
    }
}

/// A consumer that has read the payroll in the copied bank must read it again, and not skip it.
#[test]
fn a_restore_journals_what_it_finishes_and_up_to_when_the_copy_was_settled() {
    let mut banks = Logs::new().vote(&[1, 2, 3]).commit(&[2]).copy();
    let heads: Vec<_> = banks.iter().map(|bank| bank.ledger().head()).collect();
    let added = begin_restored(&mut banks, BEGIN + 60).expect("numbers are left");
    for ((bank, head), (added, count)) in banks.iter().zip(heads).zip(added.iter().zip([2, 1, 2])) {
        assert_eq!(
            (head.follow(added, u64::MAX), JournalEvent::all(added).count()),
            (bank.ledger().head(), count)
        );
        let restore = JournalEvent::all(added).last().expect("an event");
        assert_eq!(restore.details.backup, Some((BEGIN + 86_400) * SECOND - 1), "the vote of D1 is in doubt");
        assert!(restore.stamp > payday());
    }
}
