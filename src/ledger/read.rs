//! The state of one read request, which may take several queries to the bank.
//!
//! The answer to one query is at most a page, and may end a wait early. The gateway, the library,
//! `bank client` and the prompts therefore run the same loop: they send [`Read::next_query`], and
//! pass a page to [`Read::advance`], or a list to [`Read::collect`], until the reply is complete.

use std::mem::take;
use std::time::Duration;

use crate::ledger::follow_up::{FollowUp, Posting};
use crate::ledger::reversal::Reversal;
use crate::ledger::{
    Entry, Invalid, List, Listed, ListedAccount, Page, Query, Request, Selection, Stamp, Subject,
};

/// The name of the stream that has the entries of the whole bank.
pub(crate) const JOURNAL: &str = "journal";

/// The most entries in one reply.
const MAX_ENTRIES: usize = 10_000;
/// The maximum size of the entries in one reply. Only large transactions reach it.
const MAX_BYTES: usize = 32_000_000;
/// A page of a list ends at this size, which only items with much metadata reach.
const FULL_LIST_BYTES: usize = 2_000_000;
/// The longest time for which one query waits for new entries. Between two queries, the caller
/// checks that its client is still connected.
pub(crate) const MAX_WAIT_MS: u64 = 1000;

/// A read request, and how much of its reply has been collected.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Read {
    /// The next query, or the one in flight.
    query: Query,
    /// The time for which `XREAD` waits for an entry. It is `None` for other requests.
    block: Option<Duration>,
    /// The `COUNT` of `XREAD` with `$`. It is set only during the first query, which finds the
    /// current end of the journal.
    count_from_now: Option<usize>,
    /// The number of entries so far. `bytes` is their size.
    entries: usize,
    bytes: usize,
    /// Whether the limits of a reply apply.
    is_limited: bool,
    /// The items of a list so far.
    list: List,
    follow_up: Option<FollowUp>,
    /// Whether a Redis client has asked for the metadata of listed accounts.
    pub(crate) is_with_metadata: bool,
}

/// The error for a reply that would exceed the limits. Such a reply is refused instead of
/// truncated, because the client would take it for complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a reply has at most {MAX_ENTRIES} entries and {} MB, and this one would have more; ask with COUNT {fitting} or \
     less and continue after the last stamp, or use `bank export`",
    MAX_BYTES / 1_000_000
)]
pub(crate) struct TooLong {
    fitting: usize,
}

impl Read {
    pub(super) fn new(mut query: Query) -> Read {
        if let Some(selection) = query.selection_mut() {
            // Fetching one entry more than the limit shows that the reply has to be refused.
            selection.count = selection.count.min(MAX_ENTRIES + 1);
        }
        Read { is_limited: true, ..Read::unlimited(query, None) }
    }

    /// Creates a read without limits on its reply, for the library, whose caller chooses how many
    /// entries it can hold.
    pub(crate) fn unlimited(query: Query, block: Option<Duration>) -> Read {
        Read {
            query,
            block,
            count_from_now: None,
            entries: 0,
            bytes: 0,
            is_limited: false,
            list: List::empty(Stamp::ZERO),
            follow_up: None,
            is_with_metadata: false,
        }
    }

    /// Validates a search, and limits the size of its reply.
    pub(crate) fn search(mut subject: Subject) -> Result<Read, Invalid> {
        subject.check()?;
        if let Subject::Accounts { count, .. } | Subject::Holds { count, .. } = &mut subject {
            if *count == 0 {
                return Err(Invalid::Syntax("the count of a list is at least 1".into()));
            }
            *count = List::MAX_ITEMS.min(*count);
        }
        Ok(Read::new(subject.into()))
    }

    /// Creates the read of `REVERSE`, which fetches the entry to reverse.
    pub(crate) fn reversing(reversal: Reversal) -> Result<Read, Invalid> {
        Request::check_texts(&reversal.memo, &reversal.reference)?;
        reversal.metadata.pairs().check()?;
        if let Some(key) = &reversal.request_key {
            Request::check_chosen_key(key)?;
        }
        let read = Read::new(Subject::Original(reversal.stamp).into());
        Ok(Read { follow_up: Some(FollowUp::Reversal(reversal)), ..read })
    }

    /// Creates the read of a post that does not name its accounts, which fetches the lines under
    /// its key.
    pub(crate) fn posting(posting: Posting) -> Read {
        let Request { account, key, .. } = &posting.request;
        let query =
            Query::Lookup { account: account.clone(), key: key.as_deref().unwrap_or_default().into() };
        Read { follow_up: Some(FollowUp::Post(posting)), ..Read::unlimited(query, None) }
    }

    /// The write that follows the read, if any.
    pub(crate) fn follow_up(&self) -> Option<&FollowUp> {
        self.follow_up.as_ref()
    }

    /// Creates the read of `XREAD`, from a stamp on, or from the current end of the journal if
    /// `from` is `None`.
    pub(super) fn following(from: Option<Stamp>, count: usize, block: Duration) -> Read {
        let selection = from.map_or(Selection::ALL.count(0), |from| Selection::ALL.from(from).count(count));
        let read = Read::new(Query::Stream { selection, wait_ms: 0 });
        Read { block: Some(block), count_from_now: from.is_none().then_some(count), ..read }
    }

    /// The current query, whose wait may be out of date. [`Read::next_query`] returns the one to
    /// send. All queries of a request need the same rights.
    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    /// Whether this is `XREAD`.
    pub(crate) fn is_xread(&self) -> bool {
        self.block.is_some()
    }

    /// Whether the request has no entry yet, and may wait for one.
    pub(crate) fn may_block(&self) -> bool {
        self.entries == 0 && self.block.is_some_and(|block| !block.is_zero())
    }

    /// Returns the next query, given the time that the request has `waited` so far. With
    /// [`Duration::MAX`], the query does not wait.
    pub(crate) fn next_query(&mut self, waited: Duration) -> Query {
        let block = self.block.filter(|_| self.entries == 0 && self.count_from_now.is_none());
        if let Query::Stream { wait_ms, .. } = &mut self.query {
            let left = block.unwrap_or_default().saturating_sub(waited).as_micros().div_ceil(1000);
            *wait_ms = left.min(MAX_WAIT_MS.into()) as u64;
        }
        self.query.clone()
    }

    /// Adds one shard's part of a list. Returns the page once it is full and the next item is
    /// known. So only the last page has no cursor, and no other one is short unless it is heavy.
    pub(crate) fn collect(&mut self, List { at, accounts, holds, next }: List) -> Option<Listed> {
        self.bytes +=
            accounts.iter().map(ListedAccount::bytes).chain(holds.iter().map(Entry::bytes)).sum::<usize>();
        let is_heavy = self.bytes >= FULL_LIST_BYTES;
        let is_complete =
            |left: usize| next.is_none_or(|next| (left == 0 || is_heavy) && next.item.is_some());

        match &mut self.query {
            Query::Search(Subject::Accounts { cursor, count }, _) => {
                *count = count.saturating_sub(accounts.len());
                cursor.next = next.unwrap_or_default();
                // J8: the first answer fixes the stamp at which all pages are read.
                cursor.filter.at = Some(at);
                self.list.accounts.extend(accounts);
                is_complete(*count)
                    .then(|| Listed::Accounts(take(&mut self.list.accounts), next.map(|_| cursor.clone())))
            }
            Query::Search(Subject::Holds { cursor, count }, _) => {
                *count = count.saturating_sub(holds.len());
                cursor.next = next.unwrap_or_default();
                self.list.holds.extend(holds);
                is_complete(*count)
                    .then(|| Listed::Holds(take(&mut self.list.holds), next.map(|_| cursor.clone())))
            }
            other => unreachable!("a list is no answer to {other:?}"),
        }
    }

    /// Records the answer to the last query. Returns whether the reply needs another query.
    pub(crate) fn advance(&mut self, page: &Page) -> Result<bool, TooLong> {
        if let Some(count) = self.count_from_now {
            *self = Read::following(Some(page.settled.next()), count, self.block.unwrap_or_default());
            return Ok(true);
        }
        for bytes in page.entries.iter().map(Entry::bytes) {
            if self.is_limited && (self.entries == MAX_ENTRIES || self.bytes + bytes > MAX_BYTES) {
                return Err(TooLong { fitting: self.entries });
            }
            self.entries += 1;
            self.bytes += bytes;
        }
        match (self.query.rest(page), &mut self.query) {
            (Some(rest), query) => *query = rest,
            (None, Query::Stream { selection, wait_ms: 1.. })
                if self.entries == 0 && selection.count > 0 && page.settled < selection.to =>
            {
                selection.from = selection.from.max(page.settled.next());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::types::ShardId;
    use crate::ledger::EntryKind;

    fn stamp(nanos: usize) -> Stamp {
        Stamp::new(nanos as u64, ShardId(1))
    }

    fn stream(selection: Selection, wait_ms: u64) -> Query {
        Query::Stream { selection, wait_ms }
    }

    /// Reads a journal of so many entries with such memos, in pages of 70. Returns their number.
    fn read_all(count: usize, journal: usize, memo_bytes: usize) -> Result<usize, TooLong> {
        let entry = |n| Entry { memo: "m".repeat(memo_bytes), ..Entry::new(stamp(n), EntryKind::Open) };
        let mut read = Read::new(stream(Selection::ALL.count(count), 0));
        loop {
            let Query::Stream { selection, .. } = read.next_query(Duration::ZERO) else { panic!("{read:?}") };
            let first = selection.from.nanos() as usize + 1;
            let wanted = (first..=journal).take(selection.count);
            let entries = wanted.clone().take(70).map(entry).collect();
            if !read.advance(&Page { entries, settled: stamp(journal), is_truncated: wanted.count() > 70 })? {
                return Ok(read.entries);
            }
        }
    }

    #[test]
    fn a_long_reply_is_whole_or_refused() {
        assert_eq!(read_all(usize::MAX, 10_000, 0), Ok(10_000));
        assert_eq!(read_all(10_000, 10_500, 0), Ok(10_000));
        for count in [10_001, usize::MAX] {
            assert_eq!(read_all(count, 10_001, 0), Err(TooLong { fitting: 10_000 }));
        }
        // The remedy in the error works.
        let TooLong { fitting } = read_all(1000, 1000, 100_000).expect_err("100 MB");
        assert_eq!((fitting, read_all(fitting, 1000, 100_000)), (319, Ok(319)));
    }

    #[test]
    fn a_blocked_read_asks_from_the_present_on_until_its_time_is_over() {
        let empty = |nanos| Page { entries: Vec::new(), settled: stamp(nanos), is_truncated: false };
        let behind = |nanos, wait_ms| stream(Selection::ALL.after(stamp(nanos)).count(5), wait_ms);
        let mut read = Read::following(None, 5, Duration::from_millis(1500));
        for (waited, next_query, settled, goes_on) in [
            (0, stream(Selection::ALL.count(0), 0), 10, true),
            (1, behind(10, 1000), 20, true),
            (1200, behind(20, 300), 15, true),
            (1500, behind(20, 0), 30, false),
        ] {
            assert_eq!(read.next_query(Duration::from_millis(waited)), next_query);
            assert_eq!(read.advance(&empty(settled)), Ok(goes_on));
        }
    }

    #[test]
    fn an_endless_wait_ends_with_the_first_entries_or_on_demand() {
        let mut read = Read::following(Some(stamp(1)), 5, Duration::MAX);
        assert_eq!(read.next_query(Duration::MAX), stream(Selection::ALL.from(stamp(1)).count(5), 0));
        assert_matches!(read.next_query(Duration::from_secs(1 << 40)), Query::Stream { wait_ms: 1000, .. });
        let page = Page {
            entries: vec![Entry::new(stamp(3), EntryKind::Open)],
            settled: stamp(9),
            is_truncated: true,
        };
        assert_eq!(read.advance(&page), Ok(true));
        assert_eq!(
            read.next_query(Duration::ZERO),
            stream(Selection::ALL.after(stamp(3)).to(stamp(9)).count(4), 0)
        );
        assert_eq!(read.advance(&Page { entries: Vec::new(), is_truncated: false, ..page }), Ok(false));
    }
}
