//! Logs that were read at different times, built by hand. `tests/e2e/backup.rs` copies whole
//! running banks.

mod disks;
mod ledger;
mod members;
mod splits;
mod traffic;

use super::*;
use crate::bank::SlotEffects;
use crate::bank::command::{self, TxnRange};
use crate::base::config::{Locks, Rules};
use crate::base::types::{AccountId, Transfer, Value};

const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 8, initial_balance: 10 };
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];

fn session(number: u64) -> Session {
    Session::new(ShardId(1), number)
}

fn one(number: u64, seq: u64) -> TxnRange {
    TxnRange { session: session(number), first: seq, count: 1 }
}

fn value(put: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut bytes = Vec::new();
    put(&mut bytes);
    Value::from_slice(&bytes)
}

fn open() -> Value {
    value(command::put_open)
}

/// Moves 3 units from account 1 in the first shard to account 5 in the second.
fn prepare(seq: u64) -> Value {
    let transfer = Transfer { from: AccountId(1), to: AccountId(5), amount: 3 };
    value(|out| command::put_prepare(out, one(1, seq), BOTH, &[transfer]))
}

fn outcome(seq: u64, commit: bool) -> Value {
    value(|out| command::put_outcome(out, one(1, seq), &[u8::from(commit)]))
}

fn mark(number: u64, mark: u64) -> Value {
    value(|out| command::put_mark(out, session(number), mark))
}

fn log(shard: u16, values: &[Value]) -> AssembledLog {
    log_of(TOPOLOGY, shard, values)
}

fn log_of(topology: Topology, shard: u16, values: &[Value]) -> AssembledLog {
    let shard = ShardId(shard);
    let mut log = AssembledLog::of(shard, Bank::new(topology, shard), Slot::ZERO);
    log.values.push(values.to_vec().into());
    log
}

/// Replaces a log by a snapshot of its last state.
fn compacted(log: &AssembledLog) -> AssembledLog {
    AssembledLog::of(log.shard, log.at(log.last()).expect("known rules").0, log.last())
}

fn consistent(topology: &Topology, logs: &[AssembledLog]) -> Result<Vec<Bank>, CommandError> {
    super::consistent(topology, logs).map(|states| states.banks)
}

fn read<D: Disk, F: Fn() -> D>(sources: &[DiskSource<F>]) -> Result<BackupStates, CommandError> {
    super::read(sources, ReadOptions::default())
}

/// The number of slots of each log that remain in the copy.
fn lengths(one: &[Value], two: &[Value]) -> (u64, u64) {
    let banks = consistent(&TOPOLOGY, &[log(1, one), log(2, two)]).expect("logs from their beginning");
    (banks[0].applied().0, banks[1].applied().0)
}

#[test]
fn no_half_of_a_transfer_is_without_the_other() {
    let both = [open(), prepare(1)];
    let done = [prepare(1), outcome(1, true)];
    // The second log was read after the outcome was known, and the first one before.
    assert_eq!(lengths(&both, &done), (2, 2));
    assert_eq!(lengths(&[open()], &done), (1, 1), "its debit is not there");
    // A shard that never received the transfer votes NO, and the other one still asks.
    assert_eq!(lengths(&[open()], &done[..1]), (1, 1));
    // Later slots are truncated as well, and so is everything that depends on them.
    let then = [prepare(1), outcome(1, true), prepare(2)];
    assert_eq!(lengths(&[open(), prepare(2), outcome(2, true)], &then), (2, 1));
}

/// The first shard holds a transfer in doubt that the second has finished with. It would read that
/// as a NO, and the money of one half would be lost.
#[test]
fn no_mark_passes_what_is_in_doubt_elsewhere() {
    let two = [prepare(1), outcome(1, true), mark(1, 2)];
    assert_eq!(lengths(&[open(), prepare(1)], &two), (2, 2));
    assert_eq!(lengths(&[open(), prepare(1), outcome(1, true)], &two), (3, 3));
    let aborted = [prepare(1), outcome(1, false), mark(1, 2), prepare(2)];
    assert_eq!(lengths(&[open(), prepare(1), prepare(2)], &aborted), (3, 2));
}

/// Shards accept session numbers that the issuer never handed out. Without this rule, a client with
/// a made-up session excludes everything after its use from all copies.
#[test]
fn a_session_that_was_never_issued_shortens_no_log() {
    let two = [mark(2, 3), prepare(1), outcome(1, true)];
    assert_eq!(lengths(&[open(), prepare(1), outcome(1, true)], &two), (3, 3));
    // A snapshot that contains such a session can still be copied.
    let base = compacted(&log(2, &two[..1]));
    consistent(&TOPOLOGY, &[log(1, &[]), base]).expect("a restored bank drops the session");
    // The first shard opened this session, and voted, after its log was read.
    assert_eq!(lengths(&[], &[prepare(1), outcome(1, true), prepare(2)]), (0, 1));
}

/// The directories are copies from different times, with snapshots between them.
#[test]
fn money_that_is_not_there_is_missed() {
    let paid = compacted(&log(2, &[prepare(1), outcome(1, true)]));
    let refused = consistent(&TOPOLOGY, &[log(1, &[open()]), paid]).expect_err("3 units from nowhere");
    assert!(refused.message.starts_with("83 units instead of 80"), "{refused}");
    // One shard has applied its half and the other holds the money, in both directions.
    assert_eq!(lengths(&[open(), prepare(1), outcome(1, true)], &[prepare(1)]), (3, 1));
    assert_eq!(lengths(&[open(), prepare(1)], &[prepare(1), outcome(1, true)]), (2, 2));
}

/// A client gave the same id to two transfers. One is in doubt in the first shard, and the other
/// has committed in the other shards. It must not be taken for the second half of the first.
#[test]
fn another_transfer_with_the_same_id_is_no_half_of_this_one() {
    let topology = Topology { clusters: 3, accounts: 12, ..TOPOLOGY };
    let transfer = |from, to| Transfer { from: AccountId(from), to: AccountId(to), amount: 3 };
    let held = transfer(1, 5);
    let done = transfer(6, 9);
    let prepare = |shards: [u16; 2], transfer| {
        value(|out| command::with_client_id::put_prepare(out, one(1, 1), shards.map(ShardId), &[transfer]))
    };
    let commit = || value(|out| command::with_client_id::put_outcome(out, one(1, 1), &[1], &[done.into()]));
    let open = value(command::with_client_id::put_open);
    let one = [open, prepare([1, 2], held)];
    let others = [prepare([2, 3], done), commit()];
    let logs = [log_of(topology, 1, &one), log_of(topology, 2, &others), log_of(topology, 3, &others)];
    let banks = consistent(&topology, &logs).expect("all money is there");
    assert_eq!(banks.iter().map(Bank::total).collect::<Vec<_>>(), [40, 37, 43]);
}

/// D1 pays one account in D2 and one in D3. D2 has paid already, and does not know D3 by the
/// transfer that it made. Without the vote of D3, the copy would pay half of the staff.
#[test]
fn no_copy_has_half_a_payroll() {
    let topology = Topology { clusters: 3, accounts: 12, ..TOPOLOGY };
    let transfer = |to| Transfer { from: AccountId(1), to: AccountId(to), amount: 3 };
    let id = one(1, 1).id(1);
    let level = value(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
    let prepare = |transfers: &[Transfer]| {
        value(|out| command::put_transaction(out, id, &[1, 2, 3].map(ShardId), transfers, None, None))
    };
    let both = prepare(&[transfer(5), transfer(9)]);
    let payer = [level.clone(), open(), both];
    let paid = [level.clone(), prepare(&[transfer(5)]), outcome(1, true)];
    let late = [level.clone(), prepare(&[transfer(9)])];
    let copied = |last: &[Value]| {
        let logs = [log_of(topology, 1, &payer), log_of(topology, 2, &paid), log_of(topology, 3, last)];
        let banks = consistent(&topology, &logs).expect("all money is there");
        banks.iter().map(|bank| bank.applied().0).collect::<Vec<_>>()
    };
    assert_eq!(copied(&late), [3, 3, 2]);
    assert_eq!(copied(&late[..1]), [3, 2, 1], "D3 has not voted, so D2 has not paid");
}

/// One shard has paid, and the other still holds 200,000 transfers, each of which is counted.
#[cfg_attr(feature = "full", test)]
fn large_in_doubt_transactions_are_counted_in_one_pass() {
    let topology = Topology { accounts: 4000, initial_balance: 1000, ..TOPOLOGY };
    let transfer = |n| Transfer { from: AccountId(n), to: AccountId(2000 + n), amount: 1 };
    let transfers: Vec<Transfer> = (1..=1000).map(transfer).collect();
    let level = value(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
    let prepare =
        |seq| value(|out| command::put_transaction(out, one(1, seq).id(seq), &BOTH, &transfers, None, None));
    let payer: Vec<Value> = [level.clone(), open()].into_iter().chain((1..=200).map(prepare)).collect();
    let paid = (1..=200).flat_map(|seq| [prepare(seq), outcome(seq, true)]);
    let payee: Vec<Value> = [level].into_iter().chain(paid).collect();
    let banks = consistent(&topology, &[log_of(topology, 1, &payer), log_of(topology, 2, &payee)]);
    let totals: Vec<u128> = banks.expect("all money is there").iter().map(Bank::total).collect();
    assert_eq!(totals, [2_000_000, 2_200_000]);
}
