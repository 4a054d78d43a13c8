//! Applies the outcome of a transaction and releases its locks: the participant's half of the
//! commit phase.

use super::accounts::{Decision, Lock, Settle};
use super::notes::NoteRange;
use super::registers::{TxnRef, existing_answer, transactions};
use super::session::Register;
use super::session_table::ActiveSession;
use super::{LockRef, Participant, SlotTally, TxnStatus};
use crate::bank::command::{Command, TxnRange};
use crate::base::types::Reason;

impl<L: Lock> Participant<L> {
    /// Applies a block of outcomes. `decision` returns the outcome of the transaction at an index,
    /// if it has one. A commit whose note the accounts do not accept is `Invalid`, and its lock
    /// stays.
    pub(in crate::bank) fn apply_outcomes(
        &mut self,
        range: TxnRange,
        command: &Command<'_>,
        decision: impl Fn(usize) -> Option<Decision>,
        accounts: &mut impl Settle<L>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) {
        let mut general_locks = self.locks.general.cursor();
        for txn in transactions(range, command) {
            accounts.prefetch_ahead_of(txn.index, &mut self.locks.plain);
            let Some(decision) = decision(txn.index) else {
                tally.statuses.push(TxnStatus::Done);
                continue;
            };
            let status = match (existing_answer(session, txn, false), decision) {
                (Some(TxnStatus::Yes), decision) if let Some(lock) = self.locks.plain.remove(txn.id) => {
                    accounts.settle(txn.index, LockRef::only(&lock), decision);
                    record_outcome(session, txn, decision, tally)
                }
                (Some(TxnStatus::Yes), decision) => {
                    let lock = general_locks.get(txn.id).expect("T5: a transaction in doubt has its lock");
                    if let Decision::Commit(note) = decision {
                        if !accounts.accepts(lock, note) {
                            tally.statuses.push(TxnStatus::Invalid);
                            continue;
                        }
                        tally.add_general_commit(txn.id, lock.record.participants());
                    }
                    if let Some(note) = accounts.settle(txn.index, lock, decision) {
                        NoteRange::extend(&mut tally.commit_notes, txn.id.seq, note);
                    }
                    TxnRange::extend(&mut tally.lock_ranges, txn.id);
                    record_outcome(session, txn, decision, tally)
                }
                // The abort has overtaken the request for a vote, which will find this NO.
                (None, Decision::Abort) => {
                    session.record(txn.id, txn.fingerprint, Register::No(Reason::NoQuorum));
                    tally.aborted.push(None);
                    TxnStatus::Done
                }
                // L3: a duplicate commit must have the same note as the first.
                (Some(TxnStatus::YesCommitted), Decision::Commit(note))
                    if self.notes.get(txn.id).is_none_or(|first| first == note) =>
                {
                    TxnStatus::Done
                }
                (Some(TxnStatus::YesAborted | TxnStatus::Declined), Decision::Abort)
                | (Some(TxnStatus::Aborted(_) | TxnStatus::Closed | TxnStatus::Keyed(_)), Decision::Abort) => {
                    TxnStatus::Done
                }
                (Some(status @ (TxnStatus::Finished | TxnStatus::Expired | TxnStatus::Busy)), _) => status,
                // T2: no commit without this shard's YES, and no second, different decision.
                (None, Decision::Commit(_)) | (Some(_), _) => TxnStatus::Invalid,
            };
            tally.statuses.push(status);
        }

        self.locks.general.remove(&tally.lock_ranges);
        tally.lock_ranges.clear();
        self.notes.set_all(range.session, tally.commit_notes.drain(..));
    }
}

/// Replaces the YES in a register with the outcome, and returns the response.
#[inline(always)]
fn record_outcome(
    session: &mut ActiveSession,
    txn: TxnRef,
    decision: Decision,
    tally: &mut SlotTally,
) -> TxnStatus {
    if decision == Decision::Abort {
        tally.aborted.push(None);
    }
    let register = if decision == Decision::Abort { Register::YesAborted } else { Register::YesCommitted };
    session.record(txn.id, txn.fingerprint, register);
    TxnRange::extend(&mut tally.resolved, txn.id);
    TxnStatus::Done
}
