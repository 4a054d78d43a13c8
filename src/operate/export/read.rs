//! Reads the pages of an export from the bank.

use std::time::Duration;

use crossbeam::channel::Sender;

use super::{Format, Range, Start, Subject};
use crate::client::{Bank, Error};
use crate::ledger::{Entry, Page, Query, Reading, Selection, Stamp};

/// How long one question waits for a new entry.
const WAIT_MS: u64 = 1000;
/// A follower says after this time that the bank does not answer. It then asks more patiently.
const NOTICED: Duration = Duration::from_secs(10);

/// Some whole entries or accounts.
pub(super) struct Piece {
    pub text: String,
    /// The number of entries or accounts, including those that have no row.
    pub count: usize,
    /// For the journal: the stamp of the last entry.
    pub last: Option<Stamp>,
    /// The share of the work that is done afterwards, if that is known.
    pub share: Option<f64>,
}

pub(super) enum Event {
    /// The bank has answered, so the output can begin.
    Begun,
    Piece(Piece),
    /// A follower has reached the present of its start.
    CaughtUp,
    Note(String),
    End(Result<(), Stop>),
}

/// Why an export is incomplete.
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
            Subject::Accounts { at } => self.accounts(at),
        };
        // The command may have ended already.
        let _ = self.send(Event::End(end));
    }

    fn send(&self, event: Event) -> Result<(), Stop> {
        self.events.send(event).map_err(|_| Stop::Unwanted)
    }

    fn accounts(&self, at: Option<Stamp>) -> Result<(), Stop> {
        let mut accounts = self.bank.named_accounts(at).peekable();
        accounts.next_if(Result::is_err).transpose()?;
        self.send(Event::Begun)?;
        while accounts.peek().is_some() {
            let page = accounts.by_ref().take(Query::MAX_ACCOUNTS).collect::<Result<Vec<_>, _>>()?;
            let text = page.iter().map(|listed| self.format.account(listed)).collect();
            self.send(Event::Piece(Piece { text, count: page.len(), last: None, share: None }))?;
        }
        Ok(())
    }

    fn journal(&self, range: Range) -> Result<(), Stop> {
        let present = self.ask(range, Bank::present)?;
        let known = range.to.min(present);
        let (to, wait_ms) = if range.is_followed { (range.to, WAIT_MS) } else { (known, 0) };
        let (mut from, mut first, mut is_behind) = (range.from.stamp, None, true);
        self.send(Event::Begun)?;
        // Only a question without an end shows a cursor from the history that a restore has
        // dropped.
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
            let reached = entries.last().filter(|_| is_cut).map_or(settled, |entry| entry.stamp);
            let stop = self.stop_at_restore(&mut entries, range.from, present)?;
            if let Some(last) = entries.last().map(|entry| entry.stamp) {
                let first: Stamp = *first.get_or_insert(entries[0].stamp);
                let since = |stamp: Stamp| stamp.nanos().saturating_sub(first.nanos()).max(1) as f64;
                let selected = entries.iter().filter(|entry| range.includes_date_of(entry));
                let text = selected.map(|entry| self.format.entry(entry)).collect();
                let share = Some(since(last) / since(known));
                self.send(Event::Piece(Piece { text, count: entries.len(), last: Some(last), share }))?;
            }
            stop.map_or(Ok(()), Err)?;
            from = from.max(reached.next());
            if from > known && std::mem::take(&mut is_behind) {
                self.send(Event::CaughtUp)?;
            }
        }
        Ok(())
    }

    /// Cuts a page off before a restore that outdates what the user has. That entry is not written,
    /// so that no script continues behind it as if nothing had happened.
    fn stop_at_restore(
        &self,
        entries: &mut Vec<Entry>,
        from: Start,
        present: Stamp,
    ) -> Result<Option<Stop>, Stop> {
        for index in 0..entries.len() {
            let Entry { stamp: at, backup: Some(backup), .. } = entries[index] else { continue };
            // Otherwise, everything behind the backup comes from the restored bank.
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

    /// Asks the bank. A follower asks until the obstacle has passed, and says what it waits for.
    fn ask<T>(&self, range: Range, question: impl Fn(&Bank) -> Result<T, Error>) -> Result<T, Stop> {
        if !range.is_followed {
            return Ok(question(&self.bank)?);
        }
        let (mut answer, mut said) = (question(&self.bank.with_timeout(NOTICED)), None);
        while let Some(obstacle) = answer.as_ref().err().and_then(obstacle) {
            if said.as_ref() != Some(&obstacle) {
                self.send(Event::Note(format!("waiting for the bank: {obstacle}")))?;
            }
            (answer, said) = (question(&self.bank), Some(obstacle));
        }
        if said.is_some() && answer.is_ok() {
            self.send(Event::Note("the bank answers again, and the export continues".into()))?;
        }
        Ok(answer?)
    }
}

/// One page. [`Bank::follow`] would join all pages, whose size has no limit.
fn page(bank: &Bank, query: &Query) -> Result<Page, Error> {
    match bank.query(query.clone())? {
        Reading::Page(page) => Ok(page),
        other => unreachable!("a gateway answers a question for entries with {other:?}"),
    }
}

/// The cause of an error that passes with time, without its advice to ask again.
fn obstacle(error: &Error) -> Option<String> {
    let passes = match error {
        Error::Unread(why) => why.is_temporary(),
        other => matches!(other, Error::Unavailable { .. }),
    };
    passes.then(|| error.to_string().split("; ").next().unwrap_or_default().to_string())
}
