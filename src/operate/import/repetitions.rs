//! Compares the duplicates, the transactions that the bank already had, with their entries in its
//! journal.
//!
//! The bank treats a request as a retry if it only lacks the original's date or memo, and at a held
//! level 9 also if it has other ones. In a file, that is more likely a new payment under an old
//! idempotency key, which must not be dropped silently.

use super::mistake::{ImportMistake, Mistakes};
use super::plan::{FileKind, ImportPlan, ImportStep, stamp_in};
use super::{ImportArgs, UNREADABLE};
use crate::client::{Bank, Error, Executed};
use crate::ledger::{Date, Entry, EntryKind, Kind, Metadata, Selection, Stamp};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print::layout::count;

/// The number of entries that one read requests.
const PAGE: usize = 1000;
/// The number of reads that every import may make. Entries that are far apart take one read each,
/// so to keep a large import fast, it gets only one more read for every [`DUPLICATES_PER_READ`]
/// duplicates.
const FREE_READS: usize = 1000;
const DUPLICATES_PER_READ: usize = 200;

pub(super) struct DuplicateChecker {
    bank: Bank,
    access: ReadMethod,
    reads: usize,
    duplicates: usize,
    compared: usize,
    differences: Mistakes,
    /// The number of rows with metadata whose accounts were open already.
    tagged_accounts: u64,
}

/// The fastest way of reading entries that has not failed yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMethod {
    /// Reading ranges of the journal, which needs all shards and the right to read all accounts.
    Journal,
    Keys,
    None,
}

impl DuplicateChecker {
    pub(super) fn new(bank: Bank) -> DuplicateChecker {
        DuplicateChecker {
            bank,
            access: ReadMethod::Journal,
            reads: 0,
            duplicates: 0,
            compared: 0,
            differences: Mistakes::default(),
            tagged_accounts: 0,
        }
    }

    /// Compares the payments among `steps` that the bank reported as duplicates.
    pub(super) fn add(&mut self, steps: &[ImportStep], results: &[Result<Executed, Error>]) {
        for (ImportStep { request, .. }, result) in steps.iter().zip(results) {
            let is_tagged = matches!(request.kind, Kind::Open(_)) && !request.labels.metadata().is_empty();
            self.tagged_accounts +=
                u64::from(is_tagged && result.as_ref().is_ok_and(|done| done.is_repeated));
        }

        let repeated = steps.iter().zip(results).filter_map(|(step, result)| match result {
            Ok(executed) if executed.is_repeated && step.request.kind.pays() => Some((executed.stamp, step)),
            _ => None,
        });
        let mut repeated: Vec<(Stamp, &ImportStep)> = repeated.collect();
        repeated.sort_unstable_by_key(|(stamp, _)| *stamp);
        self.duplicates += repeated.len();
        let mut entries: Vec<Entry> = Vec::new();
        for (index, (stamp, step)) in repeated.iter().enumerate() {
            if self.access != ReadMethod::Journal || entries.last().is_none_or(|last| last.stamp < *stamp) {
                entries = self.read(&repeated[index..]);
            }
            if let Ok(found) = entries.binary_search_by_key(stamp, |entry| entry.stamp) {
                self.compare(step, &entries[found]);
            }
        }
    }

    /// Reads the entry of the first step in `wanted`, and of as many others as the same read
    /// returns. The result is empty if the allowed reads are used up, or if every way of reading
    /// has failed.
    fn read(&mut self, wanted: &[(Stamp, &ImportStep)]) -> Vec<Entry> {
        let (first, ImportStep { request, .. }) = wanted[0];
        let (last, _) = wanted[wanted.len() - 1];
        while self.reads < FREE_READS + self.duplicates / DUPLICATES_PER_READ {
            self.reads += 1;
            let (entries, fallback) = match self.access {
                ReadMethod::Journal => {
                    (self.bank.journal(Selection::ALL.from(first).to(last).count(PAGE)), ReadMethod::Keys)
                }
                ReadMethod::Keys => (
                    self.bank.lookup_key(&request.account, request.key.as_deref().unwrap_or_default()),
                    ReadMethod::None,
                ),
                ReadMethod::None => break,
            };
            match entries {
                Ok(entries) => return entries,
                Err(_) => self.access = fallback,
            }
        }
        Vec::new()
    }

    fn compare(&mut self, ImportStep { line, request }: &ImportStep, entry: &Entry) {
        self.compared += 1;
        let mut differences = Vec::new();
        if entry.date != request.date {
            let shown = |date: Option<Date>| date.map_or("none".into(), |date| date.to_string());
            differences.push(format!("date ({}, here {})", shown(entry.date), shown(request.date)));
        }
        // A `POST` without a memo shows the memo of its `HOLD`.
        if entry.memo != request.memo && !(entry.kind == EntryKind::Post && request.memo.is_empty()) {
            differences.push(format!("memo ({:?}, here {:?})", entry.memo, request.memo));
        }
        let reference = request.labels.reference();
        if !reference.is_empty() && entry.reference() != reference {
            differences.push(format!("reference ({:?}, here {reference:?})", entry.reference()));
        }
        let metadata = Metadata::from(request.labels.metadata());
        if !metadata.is_empty() && entry.metadata() != metadata {
            differences.push(format!("set of metadata ({}, here {metadata})", entry.metadata()));
        }
        if !differences.is_empty() {
            let what = format!(
                "{} already has the key {:?} with another {}",
                request.account,
                entry.key,
                differences.join(" and ")
            );
            self.differences.add(ImportMistake::at(*line, what));
        }
    }

    pub(super) fn report(self, args: &ImportArgs, contents: FileKind) {
        let advice = "nothing was booked for such a row; if it is a new payment, import it from a separate \
                      file, under a new key in a column `key`";
        if let Err(differences) = self.differences.with_advice(Some(advice.into())).into_result() {
            args.warn(&differences.to_string());
        }
        if self.tagged_accounts > 0 && contents == FileKind::Accounts {
            args.warn(&format!(
                "the metadata in this file was not applied to the {} that the bank had already; \
                 `bank client metadata` edits that of an open account",
                count(self.tagged_accounts, "account")
            ));
        }
        if self.compared < self.duplicates {
            let rest = count((self.duplicates - self.compared) as u64, "transaction");
            args.note(&format!(
                "date and memo of {rest} that the bank had already were compared only by the bank, which needs \
                 level 10 for that"
            ));
        }
    }
}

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
