//! Translates between the rows of a report and those of the coordinator thread.

use crate::bank::command::{Intent, Ttl};
use crate::coordinator::{Detail, Op, Outcome, ReadOutcome, WriteOutcome};
use crate::runner::coordinator_thread::{BatchMeasurements, TaggedOp};
use crate::runner::report::{Performance, RowOutcome, RowRefusal, RowReport};
use crate::runner::set_file::{Action, RowKey, SetCommand};

/// Converts a transfer or a read into a row for the coordinator thread.
pub(super) fn for_coordinator(row: &RowReport, tag: u64) -> TaggedOp {
    TaggedOp { tag, op: op_of(row) }
}

/// Returns the operation that a row requests.
fn op_of(row: &RowReport) -> Op {
    if let (Some(RowKey { key, action }), Some(transfers)) = (&row.keyed, row.transfers()) {
        let intent = match action {
            Action::Pay => Intent::Pay,
            Action::Hold { seconds } => Intent::Hold(Ttl(seconds * 1000)),
            Action::Post => Intent::Post,
            Action::Void => return Op::Void { account: transfers[0].from, key: key.as_bytes().into() },
        };
        return Op::Keyed {
            owner: None,
            key: key.as_bytes().into(),
            transfers: transfers[..].into(),
            intent,
        };
    }
    match (&row.transaction, row.command) {
        (Some(transfers), _) => Op::Transaction { id: None, transfers: transfers[..].into() },
        (None, SetCommand::Balance(account)) => Op::Read(account, Detail::Balance),
        (None, SetCommand::Transfer(transfer)) => Op::Transfer(transfer),
        (None, SetCommand::Fail(_) | SetCommand::Recover(_)) => {
            unreachable!("the runner changes servers itself")
        }
    }
}

pub(super) fn outcome_of(outcome: &Outcome) -> RowOutcome {
    match *outcome {
        Outcome::Write(WriteOutcome::Committed) => RowOutcome::Committed,
        _ if let Some(reason) = outcome.reason() => RowOutcome::Aborted(reason),
        Outcome::Read(ReadOutcome::Balance(balance)) => RowOutcome::Balance(balance),
        Outcome::Write(WriteOutcome::NotReserved) => RowOutcome::Refused(RowRefusal::NotReserved),
        Outcome::Write(WriteOutcome::KeysFull) => RowOutcome::Refused(RowRefusal::KeysFull),
        Outcome::Write(WriteOutcome::Unsupported) => RowOutcome::Refused(RowRefusal::OlderRules),
        _ => RowOutcome::Unknown,
    }
}

/// Adds the measurements of some rows to those of their set.
pub(super) fn add_measurements(performance: &mut Performance, measurements: &BatchMeasurements) {
    performance.span += measurements.span;
    performance.paused += measurements.paused;
    performance.held_up += measurements.held_up;
    performance.latency.merge(&measurements.latency);
    performance.deferred.merge(&measurements.deferred);
    performance.peak_in_flight = performance.peak_in_flight.max(measurements.peak_in_flight);
}
