//! Follows the rows whose outcome is unknown, until the run can report their fates (P7).
//!
//! The coordinator sends a second answer for a row without a key. For a row with a key, it cannot
//! rule out that another attempt has paid (T8). The runner can, if it has seen every use of every
//! key since the bank began. Otherwise, only a later row with the same request shows the outcome.

use std::collections::BTreeMap;

use super::Runner;
use crate::base::types::{NodeId, Reason};
use crate::calls::Intent;
use crate::coordinator::{Outcome, WriteOutcome};
use crate::runner::report::{Resolved, RowOutcome, RowReport};
use crate::set_file::SetCommand;
use crate::terminal::print::layout::{count, joined};

/// A transfer that was reported as unknown, and whose outcome may still arrive.
pub(super) struct UnknownTransfer {
    set: Option<u64>,
    n: usize,
    pub command: SetCommand,
}

/// The rows with keys that have committed on the present bank, by their keys.
#[derive(Default)]
pub(super) struct CommittedKeys(BTreeMap<String, Vec<SetCommand>>);

impl CommittedKeys {
    fn contains(&self, row: &SetCommand) -> bool {
        let with_key = row.key().and_then(|key| self.0.get(key));
        with_key.is_some_and(|rows| rows.iter().any(|earlier| is_retry(earlier, row)))
    }

    fn insert(&mut self, row: &SetCommand) {
        if let Some(key) = row.key().filter(|_| !self.contains(row)) {
            self.0.entry(key.into()).or_default().push(row.clone());
        }
    }
}

/// Whether the bank takes `later` for a retry of `earlier`. It does not compare TTLs, and remembers
/// a post like any other payment.
fn is_retry(earlier: &SetCommand, later: &SetCommand) -> bool {
    let SetCommand::Keyed(earlier) = earlier else { return false };
    let SetCommand::Keyed(later) = later else { return false };

    let first = &earlier.request;
    let second = &later.request;
    let is_same_request = match (first.intent(), second.intent()) {
        (Intent::Hold(_), Intent::Hold(_)) | (Intent::Pay | Intent::Post, Intent::Pay | Intent::Post) => {
            first.transfers() == second.transfers()
        }
        _ => first == second,
    };
    earlier.key == later.key && is_same_request
}

/// Whether a retry of a committed `row` is certain to succeed. That of a `HOLD` fails once the
/// reservation has ended.
fn stays_committed(row: &SetCommand) -> bool {
    !matches!(row, SetCommand::Keyed(keyed) if matches!(keyed.request.intent(), Intent::Hold(_)))
}

impl Runner {
    /// Records the first answer to a `row` of `set`. `unsent` is the reason why the coordinator has
    /// not sent the row, if it has not.
    pub(super) fn note_answer(
        &mut self,
        tag: u64,
        set: Option<u64>,
        row: &mut RowReport,
        unsent: Option<Reason>,
    ) {
        if row.outcome != RowOutcome::Unknown {
            return self.resolve_earlier_attempts(&row.command, row.outcome);
        }
        if !row.command.is_write() {
            return;
        }

        let has_committed = self.committed_keys.contains(&row.command);
        let has_open_attempt = self.unknown_attempts(&row.command).next().is_some();
        if let Some(reason) = unsent.filter(|_| self.knows_all_keys() && !has_committed && !has_open_attempt)
        {
            row.outcome = RowOutcome::Aborted(reason);
            return;
        }

        self.unknown_transfers.insert(tag, UnknownTransfer { set, n: row.n, command: row.command.clone() });
        if has_committed && stays_committed(&row.command) {
            self.resolve_row(tag, RowOutcome::Committed);
        }
    }

    /// Whether only the rows of this run have used keys on the present bank.
    fn knows_all_keys(&self) -> bool {
        self.options.is_private_bank && !self.unknown_requests.has_used_numbered_key
    }

    /// Returns the tags of the unknown rows of which `row` is a retry.
    fn unknown_attempts(&self, row: &SetCommand) -> impl Iterator<Item = u64> {
        let attempts = self.unknown_transfers.iter().filter(|(_, unknown)| is_retry(&unknown.command, row));
        attempts.map(|(tag, _)| *tag)
    }

    /// Gives the `outcome` of a row with a key to the unknown rows that it retries.
    fn resolve_earlier_attempts(&mut self, row: &SetCommand, outcome: RowOutcome) {
        if row.key().is_none() {
            return;
        }

        let attempts = Vec::from_iter(self.unknown_attempts(row));
        if outcome == RowOutcome::Committed {
            self.committed_keys.insert(row);
            for tag in attempts {
                self.resolve_row(tag, outcome);
            }
        } else {
            self.failed_retries.extend(attempts.into_iter().map(|tag| (tag, outcome)));
        }
    }

    /// Resolves the unknown rows whose retries have failed. A failed retry shows only that no
    /// attempt had committed by then, so the coordinator must have none left that still could.
    pub(super) fn resolve_failed_retries(&mut self) {
        if self.failed_retries.is_empty() || self.coordinator.has_unfinished() {
            return;
        }
        for (tag, outcome) in std::mem::take(&mut self.failed_retries) {
            self.resolve_row(tag, outcome);
        }
    }

    /// Records the late outcome of the row or request with this tag.
    pub(super) fn resolve(&mut self, tag: u64, outcome: Outcome) {
        match (self.unknown_transfers.get(&tag), outcome) {
            (None, outcome) => self.unknown_requests.resolve(tag, &outcome),
            (Some(unknown), Outcome::Write(WriteOutcome::Committed)) => {
                let row = unknown.command.clone();
                self.resolve_row(tag, RowOutcome::Committed);
                self.resolve_earlier_attempts(&row, RowOutcome::Committed);
            }
            (Some(_), Outcome::Write(WriteOutcome::Aborted(reason))) => {
                self.resolve_row(tag, RowOutcome::Aborted(reason))
            }
            (Some(_), Outcome::Write(WriteOutcome::Unknown)) => {}
            (Some(unknown), other) => {
                log::error!("{:?} ended as {other:?}, which is not an outcome", unknown.command);
                self.unknown_transfers.remove(&tag);
            }
        }
    }

    /// Records the outcome of a row, if that was reported as unknown.
    pub(super) fn resolve_row(&mut self, tag: u64, outcome: RowOutcome) {
        let Some(unknown) = self.unknown_transfers.remove(&tag) else { return };
        if let Some(tracing) = &mut self.tracing {
            tracing.resolve(tag, outcome);
        }

        let scope = self.scope_of(&unknown.command);
        let late = Resolved {
            set: unknown.set,
            n: unknown.n,
            command: unknown.command,
            scope,
            outcome,
            is_of_earlier_bank: false,
        };
        self.resolved.insert(tag, late);
    }

    /// Returns the outcomes that have become known since the last call, and counts them.
    pub(crate) fn take_resolved(&mut self) -> Vec<Resolved> {
        let mut all = std::mem::take(&mut self.earlier.resolved);
        for late in std::mem::take(&mut self.resolved).into_values() {
            self.figures.resolve(&late, &self.shards_of(&late.command).unwrap_or_default());
            all.push(late);
        }
        all
    }

    /// If an outcome is still unknown, returns a line that names the first such row, and says what
    /// would resolve it.
    pub(crate) fn describe_unknown(&self) -> Option<String> {
        let all = self.earlier.unknown.len() + self.unknown_transfers.len() + self.unknown_requests.open();
        let others = match all.checked_sub(1)? {
            0 => String::new(),
            more => format!(", like {}", count(more as u64, "other")),
        };

        let (name, remedy) = match (self.earlier.unknown.first(), self.unknown_transfers.values().next()) {
            (Some(row), _) => {
                (self.name_of(row), "a retry before its bank is replaced would resolve it".into())
            }
            (None, Some(row)) => (self.name_of(row), self.remedy_for(&row.command)),
            (None, None) => ("a typed request".into(), "a retry with its key would resolve it".into()),
        };
        Some(format!("{name} is still unknown{others}; {remedy}"))
    }

    fn name_of(&self, UnknownTransfer { set, n, command }: &UnknownTransfer) -> String {
        let row = command.written(self.letters);
        match set {
            Some(set) => format!("row {n} of set {set}, {row},"),
            None => format!("the typed row {row}"),
        }
    }

    /// Names the further rows that would show the outcome of `row`.
    fn remedy_for(&self, row: &SetCommand) -> String {
        let roster = self.servers.roster();
        let shards = self.shards_of(row).unwrap_or_default();
        let servers = Vec::from_iter(shards.into_iter().flat_map(|shard| roster.servers_of(shard)));
        let down: Vec<NodeId> =
            servers.iter().copied().filter(|server| !self.servers.state(*server).is_up()).collect();

        if !self.servers.are_threads() {
            let servers = if down.is_empty() { "its servers".into() } else { joined(down) };
            let check = if row.key().is_some() { "a retry with its key" } else { "`history` at the prompt" };
            return format!("{check} shows the outcome once the bank has {servers} again");
        }

        let is_split =
            servers.iter().any(|server| !self.servers.partition().lost_peers(*server, &roster).is_empty());
        let mut rows = Vec::from_iter(is_split.then(|| "`heal`".to_string()));
        rows.extend(down.iter().map(|server| format!("`R({server})`")));
        rows.extend(row.key().map(|_| "a retry with its key".to_string()));
        match rows.is_empty() {
            true => "`history` at the prompt shows whether it has committed".into(),
            false => format!("{} would resolve it", rows.join(", then ")),
        }
    }
}
