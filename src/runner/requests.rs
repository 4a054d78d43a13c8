//! Runs single operations that are not rows of a set, such as requests of named accounts.

use super::Runner;
use crate::base::vec_map::VecMap;

use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::runner::coordinator_thread::{CoordinatorCommand, CoordinatorUpdate, TaggedOp};
use crate::terminal::exit::CommandError;

/// The operations whose first answer was that their outcome is unknown.
#[derive(Default)]
pub(super) struct UnknownRequests {
    /// The operations that still have no outcome, by their tags.
    open: VecMap<u64, Op>,
    /// The operations whose outcome has arrived but has not been reported yet.
    late: Vec<(Op, Outcome)>,
    /// Whether a request has used a key of numbered accounts, which a row may use too.
    pub has_used_numbered_key: bool,
}

impl UnknownRequests {
    pub(super) fn open(&self) -> usize {
        self.open.len()
    }

    /// Records a late outcome, if `tag` belongs to one of the open operations.
    pub(super) fn resolve(&mut self, tag: u64, outcome: &Outcome) {
        if !outcome.is_unknown()
            && let Some(op) = self.open.remove(&tag)
        {
            self.late.push((op, outcome.clone()));
        }
    }
}

impl Runner {
    /// Executes an operation, and waits until all live servers have applied it. Returns its first
    /// answer. If that is [`WriteOutcome::Unknown`], [`Runner::take_late_outcomes`] may provide the
    /// outcome later.
    pub(crate) fn request(&mut self, op: &Op) -> Result<Outcome, CommandError> {
        self.catch_up()?;
        self.is_bank_used = true;
        self.unknown_requests.has_used_numbered_key |= op.numbered_key().is_some();

        // The operation is sent as a row, because only rows have tags, and a tag distinguishes a
        // late outcome from the answer to a later operation.
        let tag = self.next_tag;
        self.next_tag += 1;
        let rows = vec![TaggedOp { tag, op: op.clone() }];
        self.coordinator.send(CoordinatorCommand::Rows { rows, in_flight: 1, race: false });
        let mut first = Outcome::Write(WriteOutcome::Unknown);
        loop {
            match self.next_update()? {
                CoordinatorUpdate::RowAnswered { outcome: Outcome::Write(WriteOutcome::Unknown), .. } => {
                    _ = self.unknown_requests.open.insert(tag, op.clone())
                }
                CoordinatorUpdate::RowAnswered { outcome, .. } => first = outcome,
                CoordinatorUpdate::RowsDone(_) => break,
                CoordinatorUpdate::Resolved { tag, outcome } => self.resolve(tag, outcome),
                CoordinatorUpdate::Op(_) | CoordinatorUpdate::TurnedAway(_) => {}
            }
        }
        if matches!(
            first,
            Outcome::Write(WriteOutcome::Committed | WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))
        ) {
            // Earlier attempts of the same request have this outcome too, so they are no longer
            // unknown.
            self.unknown_requests.open.retain(|_, earlier| earlier != op);
        }
        self.barrier(false)?;
        Ok(first)
    }

    /// The outcomes of [requests](Runner::request) that have become known since the last call.
    pub(crate) fn take_late_outcomes(&mut self) -> Vec<(Op, Outcome)> {
        std::mem::take(&mut self.unknown_requests.late)
    }
}
