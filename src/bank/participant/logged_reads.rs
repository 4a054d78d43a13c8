//! Applies logged reads (O6), and the early outcomes that unlock their accounts (O7).
//!
//! A logged read has a register like a transaction, so its successors can have guards on it. The
//! register's note keeps the balance for a retry, which may arrive after these successors.

use super::guards::{PUT_OFF, put_off_if_guard_fails};
use super::registers::{TxnRef, existing_answer};
use super::session::Register;
use super::session_table::ActiveSession;
use super::{Decision, Lock, LockTable, Participant, SlotTally, VoteNote};
use crate::bank::command::{GuardBlock, ReadBlock, ReadTarget, TxnRange};

impl<L: Lock> Participant<L> {
    /// Answers each read of a block. A read for which `unlocked_balance` returns nothing is put
    /// off.
    pub(in crate::bank) fn read(
        &mut self,
        block: ReadBlock<'_>,
        unlocked_balance: impl Fn(ReadTarget<'_>, &LockTable<L>) -> Option<i64>,
        guards: &mut Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) {
        let range = block.range;
        for (index, (seq, target)) in range.seqs().zip(block.targets()).enumerate() {
            let read = TxnRef { index, id: range.id(seq), fingerprint: None };
            put_off_if_guard_fails(guards, session, read);
            if let Some(status) = existing_answer(session, read, true) {
                tally.noted.push(self.for_client(status).code(), self.notes.get(read.id));
                continue;
            }
            let balance = unlocked_balance(target, &self.locks);
            let register = if balance.is_some() { Register::Committed } else { PUT_OFF };
            session.record(read.id, None, register);
            let status = register.status().expect("the register is written");
            tally.noted.push(self.for_client(status).code(), balance.map(VoteNote::Balance));
        }
        self.notes.set_all(range.session, tally.noted.note_ranges(range.first));
    }

    /// Completes an early outcome with this shard's votes. `foreign` returns what the votes of all
    /// other participants give for the transaction at an index.
    ///
    /// Only the YES votes that were just cast get a decision. An older YES may belong to another
    /// client with the same ids (T2).
    pub(in crate::bank) fn early_decisions(
        &self,
        range: TxnRange,
        foreign: impl Fn(usize) -> Decision,
        tally: &SlotTally,
    ) -> Vec<Option<Decision>> {
        let mut decisions = vec![None; range.count as usize];
        let may_overlap =
            |voted: &&TxnRange| voted.session == range.session && voted.seqs().end > range.first;
        for voted in tally.prepared.iter().rev().take_while(may_overlap) {
            for seq in voted.first.max(range.first)..voted.seqs().end.min(range.seqs().end) {
                let index = (seq - range.first) as usize;
                decisions[index] = Some(match (foreign(index), self.notes.get(range.id(seq))) {
                    // L3: a transaction commits with the highest stamp of its votes.
                    (Decision::Commit(others), Some(own)) => Decision::Commit(others.max(own)),
                    (decision, _) => decision,
                });
            }
        }
        decisions
    }
}
