//! Reads the pages of an export from the bank, and sends them to the writing thread.

use std::collections::HashMap;
use std::time::Duration;

use crossbeam::channel::Sender;

use super::stretches::{Stretches, end_of};
use super::{ExportStart, ExportSubject, JournalRange, value_date};
use crate::client::{Bank, Error};
use crate::ledger::{Account, Date, Entry, ListedAccount, Page, Query, Reading, Selection, Stamp};

/// The time, in milliseconds, that one query waits for a new entry if the export follows the
/// journal.
const WAIT_MS: u64 = 1000;
/// The timeout after which an export that follows the journal reports that the bank does not
/// answer. Its retries then use the normal timeout.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum ExportItems {
    Entries(Vec<Entry>),
    Accounts(Vec<ListedAccount>),
}

/// Some complete entries or accounts.
pub(super) struct ExportPiece {
    pub items: ExportItems,
    /// The number of entries or accounts, including those that have no row.
    pub count: usize,
    /// For the journal: the stamp of the last entry.
    pub last: Option<Stamp>,
    /// The fraction of the export that is done after this piece, if that is known.
    pub share: Option<f64>,
}

/// A message from the reading thread to the writing thread.
pub(super) enum ExportEvent {
    /// The bank has answered, so the output can begin.
    Begun,
    Piece(ExportPiece),
    /// The progress of the scan for balances by value date: the number of entries read, and the
    /// fraction of the scan that is done.
    Scanned(usize, f64),
    /// An export of the journal has reached the time at which it was started, or the end of its
    /// range if that is earlier. One that follows the journal goes on.
    CaughtUp,
    Note(String),
    End(Result<(), ExportStop>),
}

/// The reason why an export is incomplete.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportStop {
    #[error(transparent)]
    Bank(#[from] Error),
    #[error(
        "the bank was restored from a backup at {}, so entries that were exported before may be gone, \
         and others may be missing\n\
         keep a copy of JSON output, from which `bank import` can bring them back\n\
         to follow this bank, delete all rows after the stamp {backup} from earlier output, then continue with --from '({backup}'",
        .at.to_rfc3339()
    )]
    Restored { at: Stamp, backup: Stamp },
    #[error("the thread that writes the export has stopped")]
    Unwanted,
}

pub(super) struct ExportReader {
    bank: Bank,
    events: Sender<ExportEvent>,
}

impl ExportReader {
    pub(super) fn new(bank: Bank, events: Sender<ExportEvent>) -> ExportReader {
        ExportReader { bank, events }
    }

    pub(super) fn run(self, subject: ExportSubject) {
        let end = match subject {
            ExportSubject::Journal(range) => self.journal(range),
            ExportSubject::Accounts { at, date_to } => self.accounts(at, date_to),
        };
        // Ignore a failure: the writing thread may have ended already.
        let _ = self.send(ExportEvent::End(end));
    }

    fn send(&self, event: ExportEvent) -> Result<(), ExportStop> {
        self.events.send(event).map_err(|_| ExportStop::Unwanted)
    }

    fn accounts(&self, mut at: Option<Stamp>, date_to: Option<Date>) -> Result<(), ExportStop> {
        if date_to.is_some() && at.is_none() {
            at = Some(self.bank.present()?);
        }
        let mut accounts = self.bank.named_accounts(at).peekable();
        if let Some(Err(error)) = accounts.next_if(Result::is_err) {
            return Err(error.into());
        }
        let later = match date_to.zip(at) {
            Some((day, at)) => self.changes_after(day, at)?,
            None => HashMap::new(),
        };
        self.send(ExportEvent::Begun)?;
        while accounts.peek().is_some() {
            let mut page = accounts.by_ref().take(Query::MAX_ACCOUNTS).collect::<Result<Vec<_>, _>>()?;
            for listed in &mut page {
                listed.balance -= later.get(&listed.account).unwrap_or(&0);
            }
            let count = page.len();
            let items = ExportItems::Accounts(page);
            self.send(ExportEvent::Piece(ExportPiece { items, count, last: None, share: None }))?;
        }
        Ok(())
    }

    /// Returns the net change of each account from the entries up to `at` whose value date is after
    /// `day`. Any entry may have any value date, so this reads them all.
    fn changes_after(&self, day: Date, at: Stamp) -> Result<HashMap<Account, i128>, ExportStop> {
        let mut changes = HashMap::new();
        let mut count = 0;
        let mut first = None;
        let mut next = Some(Query::Stream { selection: Selection::ALL.to(at), wait_ms: 0 });
        while let Some(query) = next {
            let page = page(&self.bank, &query)?;
            next = query.rest(&page);
            count += page.entries.len();
            if let Some(last) = page.entries.last() {
                let first = *first.get_or_insert(page.entries[0].stamp);
                self.send(ExportEvent::Scanned(count, fraction_done(first, last.stamp, at)))?;
            }
            let is_later = |entry: &Entry| entry.kind.moves_money() && value_date(entry) > Some(day);
            for transfer in page.entries.into_iter().filter(is_later).flat_map(|entry| entry.transfers) {
                *changes.entry(transfer.from).or_default() -= i128::from(transfer.amount.0);
                *changes.entry(transfer.to).or_default() += i128::from(transfer.amount.0);
            }
        }
        Ok(changes)
    }

    fn journal(&self, range: JournalRange) -> Result<(), ExportStop> {
        let present = self.call_with_retries(range, Bank::present)?;
        let known = range.to.min(present);
        let (to, wait_ms) = if range.is_followed { (range.to, WAIT_MS) } else { (known, 0) };
        let mut from = range.from.stamp;
        let mut first = None;
        let mut is_behind = true;
        self.send(ExportEvent::Begun)?;
        // Detect a start stamp from the history that a restore has dropped. Only a query without an
        // upper bound reveals that.
        let next = Query::Stream { selection: Selection::ALL.from(from).count(1), wait_ms: 0 };
        if next.cursor().is_some()
            && let [Entry { stamp: at, backup: Some(backup), .. }] =
                self.call_with_retries(range, |bank| page(bank, &next))?.entries[..]
            && at < from
        {
            return Err(ExportStop::Restored { at, backup });
        }

        let read = |bank: &Bank, from, to| {
            page(bank, &Query::Stream { selection: Selection::ALL.from(from).to(to), wait_ms })
        };
        let mut stretches = Stretches::default();
        let mut pages = Vec::new().into_iter();
        while from <= to {
            let page = match pages.next() {
                Some(page) => page?,
                None if range.is_followed => self.call_with_retries(range, |bank| read(bank, from, to))?,
                None => {
                    pages =
                        stretches.next_pages(from, to, &|from, to| read(&self.bank, from, to)).into_iter();
                    continue;
                }
            };
            let reached = end_of(&page);
            let mut entries = page.entries;
            let stop = self.stop_at_restore(&mut entries, range.from, present)?;
            if let Some(last) = entries.last().map(|entry| entry.stamp) {
                let first: Stamp = *first.get_or_insert(entries[0].stamp);
                let share = Some(fraction_done(first, last, known));
                let count = entries.len();
                entries.retain(|entry| range.includes_date_of(entry));
                let items = ExportItems::Entries(entries);
                self.send(ExportEvent::Piece(ExportPiece { items, count, last: Some(last), share }))?;
            }
            if let Some(stop) = stop {
                return Err(stop);
            }
            from = from.max(reached.next());
            if is_behind && from > known {
                is_behind = false;
                self.send(ExportEvent::CaughtUp)?;
            }
        }
        Ok(())
    }

    /// Truncates `entries` before a restore that invalidates entries which the user already has,
    /// and returns the reason to stop. The restore's own entry is not written, so that no script
    /// continues after it as if nothing had happened. Any other restore only causes a note.
    fn stop_at_restore(
        &self,
        entries: &mut Vec<Entry>,
        from: ExportStart,
        present: Stamp,
    ) -> Result<Option<ExportStop>, ExportStop> {
        for index in 0..entries.len() {
            let Entry { stamp: at, backup: Some(backup), .. } = entries[index] else { continue };
            // Stop if the restore happened during this export, or if the export continues an
            // earlier one that reached beyond the backup. Otherwise, all exported entries after the
            // backup come from the restored bank.
            if at > present || from.is_continued && from.stamp > backup.next() {
                entries.truncate(index);
                return Ok(Some(ExportStop::Restored { at, backup }));
            }
            self.send(ExportEvent::Note(format!(
                "the bank was restored from a backup at {}; this export is not affected, but one from \
                 before that time is valid only up to the stamp {backup}",
                at.to_rfc3339()
            )))?;
        }
        Ok(None)
    }

    /// Runs `request` against the bank. An export that follows the journal retries it as long as
    /// the error is temporary, and reports what it is waiting for.
    fn call_with_retries<T>(
        &self,
        range: JournalRange,
        request: impl Fn(&Bank) -> Result<T, Error>,
    ) -> Result<T, ExportStop> {
        if !range.is_followed {
            return Ok(request(&self.bank)?);
        }
        let mut answer = request(&self.bank.with_timeout(FIRST_ATTEMPT_TIMEOUT));
        let mut reported = None;
        while let Some(obstacle) = answer.as_ref().err().and_then(obstacle) {
            if reported.as_ref() != Some(&obstacle) {
                self.send(ExportEvent::Note(format!("waiting for the bank: {obstacle}")))?;
            }
            answer = request(&self.bank);
            reported = Some(obstacle);
        }
        if reported.is_some() && answer.is_ok() {
            self.send(ExportEvent::Note("the bank answers again, and the export continues".into()))?;
        }
        Ok(answer?)
    }
}

/// Returns the fraction of the time from `first` to `last` that has passed at `reached`.
fn fraction_done(first: Stamp, reached: Stamp, last: Stamp) -> f64 {
    let since = |stamp: Stamp| stamp.nanos().saturating_sub(first.nanos()).max(1) as f64;
    since(reached) / since(last)
}

/// Reads a single page. [`Bank::follow`] is not used, because it would join all pages, whose total
/// size has no limit.
fn page(bank: &Bank, query: &Query) -> Result<Page, Error> {
    match bank.query(query.clone())? {
        Reading::Page(page) => Ok(page),
        other => unreachable!("a gateway answers a question for entries with {other:?}"),
    }
}

/// Returns the cause of a temporary error, without its advice to retry. Returns `None` for any
/// other error.
fn obstacle(error: &Error) -> Option<String> {
    let is_temporary = match error {
        Error::Unread(why) => why.is_temporary(),
        other => matches!(other, Error::Unavailable { .. }),
    };
    is_temporary.then(|| error.to_string().split("; ").next().unwrap_or_default().to_string())
}
