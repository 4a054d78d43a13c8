//! Reads the pages of an export from the bank, and sends them, formatted, to the writing thread.

use std::collections::HashMap;
use std::time::Duration;

use crossbeam::channel::Sender;

use super::{Format, Range, Start, Subject, value_date};
use crate::client::{Bank, Error};
use crate::ledger::{Account, Date, Entry, Page, Query, Reading, Selection, Stamp};

/// The time, in milliseconds, that one query waits for a new entry.
const WAIT_MS: u64 = 1000;
/// The timeout after which an export that follows the journal reports that the bank does not
/// answer. Its retries then use the normal timeout.
const NOTICED: Duration = Duration::from_secs(10);

/// The formatted text of some complete entries or accounts.
pub(super) struct Piece {
    pub text: String,
    /// The number of entries or accounts, including those that have no row.
    pub count: usize,
    /// For the journal: the stamp of the last entry.
    pub last: Option<Stamp>,
    /// The fraction of the export that is done after this piece, if that is known.
    pub share: Option<f64>,
}

/// A message from the reading thread to the writing thread.
pub(super) enum Event {
    /// The bank has answered, so the output can begin.
    Begun,
    Piece(Piece),
    /// The progress of the scan for balances by value date: the number of entries read, and the
    /// fraction of the scan that is done.
    Scanned(usize, f64),
    /// An export that follows the journal has reached the time at which it was started.
    CaughtUp,
    Note(String),
    End(Result<(), Stop>),
}

/// The reason why an export is incomplete.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    #[error(transparent)]
    Bank(#[from] Error),
    #[error(
        "the bank was restored from a backup at {}, so entries that were exported before may be gone, \
         and others may be missing\n\
         remove everything behind the stamp {backup} from earlier output, then continue with --from '({backup}'",
        .at.to_rfc3339()
    )]
    Restored { at: Stamp, backup: Stamp },
    #[error("nobody writes the export any more")]
    Unwanted,
}

pub(super) struct Reader {
    bank: Bank,
    format: Format,
    events: Sender<Event>,
}

impl Reader {
    pub(super) fn new(bank: Bank, format: Format, events: Sender<Event>) -> Reader {
        Reader { bank, format, events }
    }

    pub(super) fn run(self, subject: Subject) {
        let end = match subject {
            Subject::Journal(range) => self.journal(range),
            Subject::Accounts { at, date_to } => self.accounts(at, date_to),
        };
        // Ignore a failure: the writing thread may have ended already.
        let _ = self.send(Event::End(end));
    }

    fn send(&self, event: Event) -> Result<(), Stop> {
        self.events.send(event).map_err(|_| Stop::Unwanted)
    }

    fn accounts(&self, mut at: Option<Stamp>, date_to: Option<Date>) -> Result<(), Stop> {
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
        self.send(Event::Begun)?;
        while accounts.peek().is_some() {
            let mut page = accounts.by_ref().take(Query::MAX_ACCOUNTS).collect::<Result<Vec<_>, _>>()?;
            for listed in &mut page {
                listed.balance -= later.get(&listed.account).unwrap_or(&0);
            }
            let text = page.iter().map(|listed| self.format.account(listed)).collect();
            self.send(Event::Piece(Piece { text, count: page.len(), last: None, share: None }))?;
        }
        Ok(())
    }

    /// Returns the net change of each account from the entries up to `at` whose value date is after
    /// `day`. Any entry may have any value date, so this reads them all.
    fn changes_after(&self, day: Date, at: Stamp) -> Result<HashMap<Account, i128>, Stop> {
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
                self.send(Event::Scanned(count, share_of(first, last.stamp, at)))?;
            }
            let is_later = |entry: &Entry| entry.kind.moves_money() && value_date(entry) > Some(day);
            for transfer in page.entries.into_iter().filter(is_later).flat_map(|entry| entry.transfers) {
                *changes.entry(transfer.from).or_default() -= i128::from(transfer.amount.0);
                *changes.entry(transfer.to).or_default() += i128::from(transfer.amount.0);
            }
        }
        Ok(changes)
    }

    fn journal(&self, range: Range) -> Result<(), Stop> {
        let present = self.ask(range, Bank::present)?;
        let known = range.to.min(present);
        let (to, wait_ms) = if range.is_followed { (range.to, WAIT_MS) } else { (known, 0) };
        let mut from = range.from.stamp;
        let mut first = None;
        let mut is_behind = true;
        self.send(Event::Begun)?;
        // Detect a start stamp from the history that a restore has dropped. Only a query without an
        // upper bound reveals that.
        let next = Query::Stream { selection: Selection::ALL.from(from).count(1), wait_ms: 0 };
        if next.cursor().is_some()
            && let [Entry { stamp: at, backup: Some(backup), .. }] =
                self.ask(range, |bank| page(bank, &next))?.entries[..]
            && at < from
        {
            return Err(Stop::Restored { at, backup });
        }
        while from <= to {
            let query = Query::Stream { selection: Selection::ALL.from(from).to(to), wait_ms };
            let Page { mut entries, settled, is_cut } = self.ask(range, |bank| page(bank, &query))?;
            let reached = match entries.last() {
                Some(last) if is_cut => last.stamp,
                _ => settled,
            };
            let stop = self.stop_at_restore(&mut entries, range.from, present)?;
            if let Some(last) = entries.last().map(|entry| entry.stamp) {
                let first: Stamp = *first.get_or_insert(entries[0].stamp);
                let selected = entries.iter().filter(|entry| range.includes_date_of(entry));
                let text = selected.map(|entry| self.format.entry(entry)).collect();
                let share = Some(share_of(first, last, known));
                self.send(Event::Piece(Piece { text, count: entries.len(), last: Some(last), share }))?;
            }
            if let Some(stop) = stop {
                return Err(stop);
            }
            from = from.max(reached.next());
            if is_behind && from > known {
                is_behind = false;
                self.send(Event::CaughtUp)?;
            }
        }
        Ok(())
    }

    /// Truncates `entries` before a restore that invalidates entries which the user already has,
    /// and returns the reason to stop. The restore's own entry is not written, so that no script
    /// continues after it as if nothing had happened.
    fn stop_at_restore(
        &self,
        entries: &mut Vec<Entry>,
        from: Start,
        present: Stamp,
    ) -> Result<Option<Stop>, Stop> {
        for index in 0..entries.len() {
            let Entry { stamp: at, backup: Some(backup), .. } = entries[index] else { continue };
            // In any other case, all exported entries after the backup come from the restored bank.
            if at > present || from.is_continued && from.stamp > backup.next() {
                entries.truncate(index);
                return Ok(Some(Stop::Restored { at, backup }));
            }
            self.send(Event::Note(format!(
                "the bank was restored from a backup at {}; this export is not affected, but one from \
                 before that time is valid only up to the stamp {backup}",
                at.to_rfc3339()
            )))?;
        }
        Ok(None)
    }

    /// Runs `request` against the bank. An export that follows the journal retries it as long as
    /// the error is temporary, and reports what it is waiting for.
    fn ask<T>(&self, range: Range, question: impl Fn(&Bank) -> Result<T, Error>) -> Result<T, Stop> {
        if !range.is_followed {
            return Ok(question(&self.bank)?);
        }
        let mut answer = question(&self.bank.with_timeout(NOTICED));
        let mut said = None;
        while let Some(obstacle) = answer.as_ref().err().and_then(obstacle) {
            if said.as_ref() != Some(&obstacle) {
                self.send(Event::Note(format!("waiting for the bank: {obstacle}")))?;
            }
            answer = question(&self.bank);
            said = Some(obstacle);
        }
        if said.is_some() && answer.is_ok() {
            self.send(Event::Note("the bank answers again, and the export continues".into()))?;
        }
        Ok(answer?)
    }
}

/// Returns the fraction of the time from `first` to `last` that has passed at `reached`.
fn share_of(first: Stamp, reached: Stamp, last: Stamp) -> f64 {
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
    let passes = match error {
        Error::Unread(why) => why.is_temporary(),
        other => matches!(other, Error::Unavailable { .. }),
    };
    passes.then(|| error.to_string().split("; ").next().unwrap_or_default().to_string())
}
