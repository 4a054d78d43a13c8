//! Turns a server's log into rows: its commits, their phases of two-phase commit, and its payments
//! between named accounts.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::types::{Ballot, Slot, TxnId};
use crate::ledger::NamedTransfer;
use crate::runner::report::{CommittedLog, Scope};
use crate::set_file::Letters;
use crate::shard::history::committed_log::{Phase, PhaseEntry};
use crate::terminal::print::escape_hidden;

/// The location of a transaction on a server: a slot of the log, or a position in the journal,
/// which does not record slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LogLocation {
    Slot(Slot),
    Journal(u64),
}

/// One transfer of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LogRow {
    pub location: LogLocation,
    /// `None` for a transaction from the journal.
    pub id: Option<TxnId>,
    pub scope: Scope,
    pub transfer: String,
    /// The ballot in which the server stored the slot, if the server reported it.
    pub ballot: Option<Ballot>,
    /// The phase of two-phase commit, or an empty string.
    pub phase: &'static str,
    /// Whether the row comes from the server's list of committed transactions. The other rows only
    /// show a phase of two-phase commit, which may also be a commit.
    pub is_committed: bool,
}

impl LogRow {
    /// Whether this row is a further transfer of the same transaction and phase as `before`.
    pub(super) fn continues(&self, before: &LogRow) -> bool {
        (self.location, self.id, self.phase) == (before.location, before.id, before.phase)
    }
}

const PREPARE: &str = "prepare";
const COMMIT: &str = "commit";
pub(super) const ABORT: &str = "abort";

/// Returns the rows of a log, ordered by location. Within a slot, prepares come last, unless they
/// commit in that slot (O7).
pub(super) fn rows_of(log: &CommittedLog, letters: Letters) -> Vec<LogRow> {
    let mut rows = phases(log, letters);
    let prepared: BTreeSet<TxnId> = rows.iter().filter_map(|row| row.id).collect();
    rows.extend(log.lines.iter().map(|line| LogRow {
        location: LogLocation::Slot(line.slot),
        id: Some(line.id),
        scope: line.scope,
        transfer: letters.transfer(&line.transfer),
        ballot: log.ballots.of(line.slot),
        phase: if prepared.contains(&line.id) { COMMIT } else { "" },
        is_committed: true,
    }));
    let commits = rows.iter().enumerate().filter(|(_, row)| row.is_committed);
    let places: BTreeMap<_, usize> = commits.map(|(place, row)| ((row.location, row.id), place)).collect();
    rows.sort_by_cached_key(|row| {
        let place = places.get(&(row.location, row.id)).copied();
        (row.location, row.phase == PREPARE && place.is_none(), place)
    });
    for payment in &log.payments {
        let location = LogLocation::Journal(payment.position);
        let row = |transfer| LogRow {
            location,
            id: None,
            scope: payment.scope,
            transfer,
            ballot: None,
            phase: "",
            is_committed: true,
        };
        rows.extend(payment.transfers.iter().map(named_transfer_text).map(row));
    }
    rows
}

/// Returns rows for the first prepare of each transaction, and for its first outcome unless the log
/// already lists the transaction as committed.
fn phases(log: &CommittedLog, letters: Letters) -> Vec<LogRow> {
    let mut ended: BTreeSet<TxnId> = log.lines.iter().map(|line| line.id).collect();
    let mut prepared: BTreeMap<TxnId, Vec<String>> = BTreeMap::new();
    let mut rows = Vec::new();
    for PhaseEntry { slot, id, phase } in &log.phases {
        let phase = match (phase, prepared.contains_key(id)) {
            (Phase::Prepare(transfers), false) => {
                prepared.insert(*id, transfers.iter().map(|one| letters.transfer(one)).collect());
                PREPARE
            }
            (Phase::PrepareNamed(transfers), false) => {
                prepared.insert(*id, transfers.iter().map(named_transfer_text).collect());
                PREPARE
            }
            (Phase::Commit, true) if ended.insert(*id) => COMMIT,
            (Phase::Abort, true) if ended.insert(*id) => ABORT,
            _ => continue,
        };
        rows.extend(prepared[id].iter().cloned().map(|transfer| LogRow {
            location: LogLocation::Slot(*slot),
            id: Some(*id),
            scope: Scope::CrossShard,
            transfer,
            ballot: log.ballots.of(*slot),
            phase,
            is_committed: false,
        }));
    }
    rows
}

pub(super) fn named_transfer_text(NamedTransfer { from, to, amount }: &NamedTransfer) -> String {
    escape_hidden(&format!("({from}, {to}, {amount})"))
}
