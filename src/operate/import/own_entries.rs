//! Finds the lines of a journal that the importing bank has under their original stamps.

use super::UNREADABLE;
use super::plan::{ImportPlan, stamp_in};
use crate::client::{Bank, Error};
use crate::ledger::{Entry, Selection};
use crate::terminal::exit::{CommandError, ResultExt};

/// The number of entries that one read requests.
const PAGE: usize = 1000;

/// Returns the lines of an export that originate in the importing bank itself, or in the bank from
/// whose backup it was restored. They must be skipped: their account changes may have no keys, and
/// would take effect again.
pub(super) fn lines_from_this_bank(bank: &Bank, plan: &ImportPlan) -> Result<Vec<usize>, CommandError> {
    let mut stamps = &plan.stamps[..];
    if stamps.is_empty() {
        return Ok(Vec::new());
    }
    let mut may_read_journal = true;
    let mut lines = Vec::new();
    while let Some(((first, _), (last, _))) = stamps.first().zip(stamps.last()) {
        let entries = match bank.journal(Selection::ALL.from(*first).to(*last).count(PAGE)) {
            Err(Error::Denied(_)) => {
                may_read_journal = false;
                break;
            }
            entries => entries.or_usage(UNREADABLE)?,
        };
        let index_of = |entry: &Entry| stamps.binary_search_by_key(&entry.stamp, |(stamp, _)| *stamp).ok();
        let indexes: Vec<usize> = entries.iter().filter_map(index_of).collect();
        let Some(reached) = indexes.last() else { break };
        lines.extend(indexes.iter().map(|index| stamps[*index].1));
        stamps = &stamps[reached + 1..];
    }
    lines.extend(lines_with_own_stamps(bank, plan, may_read_journal)?);
    lines.sort_unstable();
    lines.dedup();
    Ok(lines)
}

/// Returns the lines whose keys were derived from stamps of this bank, either by this import or by
/// an earlier import into the exported bank. If `may_read_journal`, the former are left out,
/// because the journal finds them faster.
fn lines_with_own_stamps(
    bank: &Bank,
    plan: &ImportPlan,
    may_read_journal: bool,
) -> Result<Vec<usize>, CommandError> {
    let mut lines = Vec::new();
    let mut steps = plan.steps().map_err(CommandError::failure)?;
    while let Some(step) = steps.read().map_err(CommandError::failure)? {
        if let Some(stamp) = step.request.key.as_deref().and_then(stamp_in)
            && !(may_read_journal && stamp == plan.stamp_of(&step))
        {
            match bank.statement(&step.request.account, Selection::ALL.from(stamp).to(stamp)) {
                Err(Error::Declined { .. } | Error::Denied(_)) => {}
                found => {
                    if !found.or_usage(UNREADABLE)?.is_empty() {
                        lines.push(step.line);
                    }
                }
            }
        }
    }
    Ok(lines)
}
