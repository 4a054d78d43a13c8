//! The import of a bank's journal into a bank that was restored from its backup, which continues
//! that backup up to a point in time.

use std::time::UNIX_EPOCH;

use super::plan::ImportPlan;
use super::{ImportArgs, UNREADABLE};
use crate::bank::RESTART_ALLOWANCE;
use crate::client::{Bank, Error};
use crate::ledger::{Entry, Request, Selection, Stamp};
use crate::terminal::exit::{CommandError, ResultExt};

const ALLOW_GAP: &str = "and if none are missing, add --allow-gap; this run has sent nothing";
const NOTHING_IS_REMOVED: &str = "an import removes nothing; restore a backup from before that time, and import the \
                                  file there, or use `bank restore --until`";

/// Fails if the file ends before `--until`, or if the bank already has an entry from after it.
/// `known` are the lines that it has with their original stamps.
pub(super) fn check_end(
    bank: &Bank,
    plan: &ImportPlan,
    known: &[usize],
    args: &ImportArgs,
) -> Result<(), CommandError> {
    if let Some((end, _)) = plan.stamps.last().filter(|(end, _)| Some(*end) < args.until && !args.allows_gap)
    {
        return Err(CommandError::usage(format!(
            "the last entry is from {}, which is before --until; if the export stopped then, append the later \
             entries, {ALLOW_GAP}",
            end.to_rfc3339()
        )));
    }

    for step in &plan.left_out {
        if known.binary_search(&step.line).is_ok() || has_booked(bank, &step.request).or_usage(UNREADABLE)? {
            return Err(CommandError::usage(format!(
                "line {}: the bank already has this entry of {}, which is after --until, and {NOTHING_IS_REMOVED}",
                step.line,
                plan.stamp_of(step).to_rfc3339()
            )));
        }
    }

    // The stamps of another bank, and those that an earlier run has got, say nothing about the
    // file.
    let Some(until) = args.until.filter(|_| !known.is_empty()) else { return Ok(()) };
    let next = entry_after(bank, until).or_usage(UNREADABLE)?;
    match next.filter(|entry| entry.backup.is_none() && !entry.annex.is_replayed) {
        Some(Entry { stamp, .. }) => Err(CommandError::usage(format!(
            "the bank already has the entry {stamp} of {}, which is after --until, and {NOTHING_IS_REMOVED}",
            stamp.to_rfc3339()
        ))),
        None => Ok(()),
    }
}

fn has_booked(bank: &Bank, request: &Request) -> Result<bool, Error> {
    let key = request.key.as_deref().unwrap_or_default();
    match bank.lookup_key(&request.account, key) {
        Ok(entries) => {
            Ok(entries.iter().any(|entry| entry.key == key && entry.kind.name() == request.kind.name()))
        }
        Err(Error::Declined { .. } | Error::Denied(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// If a restore has lost the end of the plan's journal, prolongs the reservations that the plan
/// leaves open, as a recovery does (R5). Otherwise they would have expired during the outage, and
/// their captures could not be retried.
pub(super) fn continue_backup(
    bank: &Bank,
    plan: &mut ImportPlan,
    args: &ImportArgs,
) -> Result<(), CommandError> {
    let imported = &plan.stamps[..plan.stamps.partition_point(|(stamp, _)| *stamp <= args.last_stamp())];
    let Some((&(first, _), &(last, _))) = imported.first().zip(imported.last()) else { return Ok(()) };
    let Some(backup) = backup_before(bank, last).or_usage(UNREADABLE)? else { return Ok(()) };

    // A file that overlaps an earlier one leaves no gap.
    let opening = plan.steps().and_then(|mut steps| steps.read()).map_err(CommandError::failure)?;
    let overlaps = || opening.map_or(Ok(true), |step| has_booked(bank, &step.request)).or_usage(UNREADABLE);
    if first > backup && !args.allows_gap && !overlaps()? {
        return Err(CommandError::usage(format!(
            "the backup of this bank ends at {}, and the file begins only at {}; if entries in between are missing, \
             import an export that begins earlier, {ALLOW_GAP}",
            backup.to_rfc3339(),
            first.to_rfc3339()
        )));
    }

    let outage = bank.wall_time().duration_since(UNIX_EPOCH + last.unix_time()).unwrap_or_default();
    for deadline in plan.expiries.values_mut() {
        *deadline += outage + RESTART_ALLOWANCE;
    }
    Ok(())
}

/// Returns the end of the backup from which the bank was restored, if that has lost the entry with
/// the stamp `lost`. The stream then continues this stamp with the entry of the restore (J5).
fn backup_before(bank: &Bank, lost: Stamp) -> Result<Option<Stamp>, Error> {
    Ok(entry_after(bank, lost)?.and_then(|entry| entry.backup).filter(|backup| *backup < lost))
}

/// Returns the entry with which the stream continues `stamp`, if there is one that this user may
/// read.
fn entry_after(bank: &Bank, stamp: Stamp) -> Result<Option<Entry>, Error> {
    match bank.journal(Selection::ALL.after(stamp).count(1)) {
        Ok(entries) => Ok(entries.into_iter().next()),
        Err(Error::Unread(why)) if !why.is_temporary() => Ok(None),
        Err(Error::Denied(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
