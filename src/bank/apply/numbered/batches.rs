//! Carries out blocks of plain transfers whose sequence numbers are all unused, as nearly all are.
//!
//! No register can answer such a transfer, so the loop only moves money. Each run of transfers that
//! succeed then gets its registers and answers at once.

use super::prefetch::TransfersAhead;
use crate::bank::Status;
use crate::bank::apply::guards::{PUT_OFF, guards_hold};
use crate::bank::apply::{Bank, Effects, TxnRef};
use crate::bank::command::{GuardBlock, Range, TransferRecords};
use crate::bank::participant::session::Register;
use crate::bank::participant::session_table::ActiveSession;
use crate::base::types::{Reason, Transfer, TxnId};

/// Such a block, and the places of its results.
pub(in crate::bank::apply) struct Batch<'a> {
    pub range: Range,
    pub records: TransferRecords<'a>,
    pub guards: Option<GuardBlock<'a>>,
    pub session: &'a mut ActiveSession,
    pub statuses: &'a mut Vec<Status>,
    pub effects: &'a mut Effects,
}

impl Bank {
    /// Calls `step` for each transfer. One that succeeds gets the register `success`, which is
    /// either a commit or a YES.
    #[inline(always)]
    pub(in crate::bank::apply) fn run_batch(
        &mut self,
        Batch { range, records, mut guards, session, statuses, effects }: Batch<'_>,
        success: Register,
        step: impl Fn(&mut Bank, TxnId, Transfer) -> Result<(), Reason>,
    ) {
        let seq = |index: usize| range.first + index as u64;
        let succeed =
            |statuses: &mut Vec<Status>, session: &mut ActiveSession, effects: &mut Effects, end: usize| {
                let start = statuses.len();
                session.record_all(seq(start)..seq(end), success);
                statuses.resize(end, success.status().expect("a success is recorded"));
                if success == Register::Committed {
                    effects.block_commits.add_locals(start..end);
                } else if start < end {
                    Range { first: seq(start), count: (end - start) as u32, ..range }
                        .add_to(&mut effects.prepared);
                }
            };
        let mut ahead = TransfersAhead::new(records);
        for index in 0..records.len() {
            let (id, transfer) = (range.id(seq(index)), ahead.take(self, index));
            if !guards_hold(&mut guards, session, id, (index - statuses.len(), success)) {
                succeed(statuses, session, effects, index);
                session.record(id, None, PUT_OFF);
                statuses.push(self.refusal(Status::Aborted(Reason::LockContention)));
            } else if let Err(reason) = step(self, id, transfer) {
                succeed(statuses, session, effects, index);
                statuses.push(self.abort(session, TxnRef { index, id, name: None }, reason, effects));
            }
        }
        succeed(statuses, session, effects, records.len());
    }
}
