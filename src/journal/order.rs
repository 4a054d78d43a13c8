//! Reads a journal in the order of stamps (the times and numbers of transactions).
//!
//! The journal is in the order of application, in which the outcome of a cross-shard transaction
//! comes after events with higher stamps. Each event has two times that make up for that:
//!
//! * The *shard's time* never decreases, and no stamp up to that event is above it. It therefore
//!   shows where the events of a range begin.
//! * All later events have stamps above the *settled time*. It therefore shows how far to look
//!   ahead.
//!
//! A lock that waits for a dead shard stalls the settled time for hours. A reader therefore
//! looks only a short time ahead, and after that only at the events that the index lists as late.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::recent_index::RecentIndex;
use super::run::{self, FilterProbe, Neighbours, PageCache, SortedRun};
use super::view::{EventSource, JournalView, ReadFailure};
use crate::bank::named::{
    EventLine, IndexRecord, JournalEvent, LATE_NANOS, Topic, index_hash, pair_hash, reference_hash,
};
use crate::ledger::fingerprint::{self, RowHash};
use crate::ledger::{Entry, EntryKind, Page, Pairs, Scope, Selection, Stamp, reversal};
use crate::wal::Disk;

/// The number of events that [`OrderedReader::precedes_import`] searches for a payment.
const MAX_EVENTS_BEFORE_PAYMENT: usize = 10_000;

/// One search of the index takes about as long as reading this many bytes.
pub(super) const BYTES_PER_STEP: u64 = 16;

/// The charge for an event that lacks one of a search's topics, or that its user may not see. It is
/// far above the real cost, so that a search which finds little soon makes way for others (Q3).
const BYTES_PER_MISS: u64 = 32 * BYTES_PER_STEP;

/// Is told of a query's work, in bytes read. It may do other work meanwhile, or end the query.
pub(super) type Meter<'a> = &'a mut dyn FnMut(u64) -> Result<(), ReadFailure>;

/// Selects the events that a reader visits.
#[derive(Clone, Copy)]
pub(super) enum EventFilter<'a> {
    /// All events except the cuts of splits.
    All,
    /// The events of the account with this position (its index in the shard) and this name.
    Account(u32, &'a [u8]),
    Search(&'a EntrySearch<'a>),
}

/// Selects the events that have a reference and some pairs of metadata, as far as `scope` lets a
/// user see them.
pub(super) struct EntrySearch<'a> {
    /// The reference and its hash, if the search names one.
    reference: Option<(&'a [u8], u64)>,
    pairs: Pairs<'a>,
    scope: &'a Scope,
    /// The index lists each of the events under all of these.
    topics: Vec<Topic>,
    /// The number of entries that the scope has hidden since the last step.
    hidden: Cell<u64>,
}

impl<'a> EntrySearch<'a> {
    pub(super) fn new(reference: &'a str, pairs: Pairs<'a>, scope: &'a Scope) -> EntrySearch<'a> {
        let hash = reference_hash(reference.as_bytes());
        let of_pairs = pairs.values().map(pair_hash).map(Topic::Pair);
        let topics = hash.map(Topic::Reference).into_iter().chain(of_pairs).collect();
        let reference = hash.map(|hash| (reference.as_bytes(), hash));
        EntrySearch { reference, pairs, scope, topics, hidden: Cell::new(0) }
    }

    fn matches(&self, event: &JournalEvent<'_>) -> bool {
        let Some(entry) = &event.entry else { return false };
        let has_reference =
            |(text, hash)| entry.reference == text || event.details.held_reference == Some(hash);
        self.reference.is_none_or(has_reference) && entry.metadata().includes(self.pairs)
    }

    /// Returns the part of a matching entry that the user may see, if any. Nobody finds an entry by
    /// metadata that is hidden from them (U3).
    fn view(&self, entry: Entry) -> Option<Entry> {
        let visible =
            self.scope.view(entry).filter(|entry| self.pairs.is_empty() || self.scope.covers_owner(entry));
        self.hidden.update(|hidden| hidden + u64::from(visible.is_none()));
        visible
    }
}

impl EventFilter<'_> {
    fn matches(self, event: &JournalEvent<'_>, line: Option<EventLine>) -> bool {
        match self {
            // G9: the cut of a split is an event, but not an entry.
            EventFilter::All => event.cut().is_none(),
            EventFilter::Account(..) => line.is_some(),
            EventFilter::Search(search) => search.matches(event),
        }
    }

    /// Returns the account's line in `event`, if the filter selects an account.
    fn line(self, event: &JournalEvent<'_>) -> Option<EventLine> {
        let EventFilter::Account(account, _) = self else { return None };
        event.lines().find(|line| line.position == account)
    }
}

/// Records that the shard's time was below `time` at all events before `position`.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeMark {
    time: u64,
    position: u64,
}

/// Reads a journal up to the end that one state has, with an index that covers all of it.
pub(super) struct OrderedReader<'a, D: Disk> {
    pub source: EventSource<'a, D>,
    view: &'a JournalView<D::File>,
    recent: &'a RecentIndex,
    /// The position at which the journal ends in that state.
    pub head: u64,
    /// The last result of [`OrderedReader::start_of`].
    pub time_mark: TimeMark,
    cache: PageCache,
    pub meter: Option<Meter<'a>>,
}

impl<'a, D: Disk> OrderedReader<'a, D> {
    pub(super) fn new(
        source: EventSource<'a, D>,
        view: &'a JournalView<D::File>,
        recent: &'a RecentIndex,
        head: u64,
        time_mark: TimeMark,
    ) -> Self {
        OrderedReader { source, view, recent, head, time_mark, cache: PageCache::default(), meter: None }
    }

    /// Reports work that takes as long as reading `bytes`. Every search of the index does so (Q3).
    pub(super) fn spend(&mut self, bytes: u64) -> Result<(), ReadFailure> {
        self.meter.as_mut().map_or(Ok(()), |meter| meter(bytes))
    }

    /// Returns the position of the first event with `topic` at or after `from`.
    pub(super) fn next(&mut self, topic: Topic, from: u64) -> Result<Option<u64>, ReadFailure> {
        self.spend(BYTES_PER_STEP)?;
        let record = IndexRecord::new(topic, from);
        let mut found = None;
        let under = |neighbours: Neighbours| neighbours.at_or_above?.position_under(topic);
        for run in self.view.runs.iter().filter(|run| run.summary.end.position > from) {
            found = under(run.around_in_topic(record, &mut self.cache)?);
            if found.is_some() {
                break;
            }
        }
        let in_memory = || self.recent.lists().into_iter().find_map(|list| under(run::around(list, record)));
        Ok(found.or_else(in_memory).filter(|position| *position < self.head))
    }

    /// Returns the position of the last event with `topic` before `end`.
    pub(super) fn previous(&mut self, topic: Topic, end: u64) -> Result<Option<u64>, ReadFailure> {
        self.last_between(IndexRecord::new(topic, 0), IndexRecord::new(topic, end), end)
    }

    /// Returns the position of the first event at or after `from` that has all topics of `search`.
    /// Each topic skips to its next event in turn, so the rarest one sets the pace.
    fn next_with_all(&mut self, search: &EntrySearch<'_>, mut from: u64) -> Result<Option<u64>, ReadFailure> {
        self.spend_on_hidden(search)?;
        let mut agreed = 0;
        for topic in search.topics.iter().cycle() {
            let Some(position) = self.next(*topic, from)? else { break };
            agreed = self.count_agreement(agreed, position == from)?;
            from = position;
            if agreed == search.topics.len() {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Like [`Self::next_with_all`], for the last event before `end`.
    fn previous_with_all(
        &mut self,
        search: &EntrySearch<'_>,
        mut end: u64,
    ) -> Result<Option<u64>, ReadFailure> {
        self.spend_on_hidden(search)?;
        let mut agreed = 0;
        for topic in search.topics.iter().cycle() {
            let Some(position) = self.previous(*topic, end)? else { break };
            agreed = self.count_agreement(agreed, position + 1 == end)?;
            end = position + 1;
            if agreed == search.topics.len() {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    fn spend_on_hidden(&mut self, search: &EntrySearch<'_>) -> Result<(), ReadFailure> {
        self.spend(search.hidden.take() * BYTES_PER_MISS)
    }

    /// Returns how many topics in a row have led to the same event, after one more has `agreed`
    /// with the `earlier` ones or has skipped their event.
    fn count_agreement(&mut self, earlier: usize, agreed: bool) -> Result<usize, ReadFailure> {
        if agreed || earlier == 0 {
            return Ok(earlier + 1);
        }
        self.spend(BYTES_PER_MISS)?;
        Ok(1)
    }

    /// Returns the event position in the last record of `low..high`. The caller guarantees that it
    /// is before `end`, so later runs are skipped.
    fn last_between(
        &mut self,
        low: IndexRecord,
        high: IndexRecord,
        end: u64,
    ) -> Result<Option<u64>, ReadFailure> {
        self.spend(BYTES_PER_STEP)?;
        let within =
            |neighbours: Neighbours| neighbours.below.filter(|last| *last >= low).map(IndexRecord::position);
        let mut found =
            self.recent.lists().into_iter().rev().find_map(|list| within(run::around(list, high)));
        let key = low.key().map(FilterProbe::new);
        let is_one_topic = low.last_of_topic() == high.last_of_topic();
        let search = if is_one_topic { SortedRun::around_in_topic } else { SortedRun::around };
        for run in self.view.runs.iter().rev().filter(|run| run.summary.start.position < end) {
            if found.is_none() && key.as_ref().is_none_or(|key| run.may_have(key)) {
                found = within(search(run, high, &mut self.cache)?);
            }
        }
        Ok(found)
    }

    /// Returns the position of the first event at which the shard's time had reached `time`. All
    /// earlier events have lower stamps.
    pub(super) fn start_of(&mut self, time: u64) -> Result<u64, ReadFailure> {
        let mark = self.time_mark;
        let mut position = if mark.time <= time { mark.position } else { 0 };
        if mark.time != time {
            let low = IndexRecord::new(Topic::Time(0), 0);
            let high = IndexRecord::new(Topic::Time(time), 0);
            position = position.max(self.last_between(low, high, self.head)?.unwrap_or(0));
        }

        position = position.min(self.head);
        while position < self.head {
            let event = self.source.event(position)?;
            if event.shard_time >= time {
                break;
            }
            position += event.bytes.len() as u64;
        }
        self.time_mark = TimeMark { time, position };
        Ok(position)
    }

    /// Visits the events that match `filter`, starting at the position `from`, until no later one
    /// can have a stamp up to `limit`. `visit` returns the new limit, or `None` if the event is
    /// malformed.
    fn look_ahead(
        &mut self,
        filter: EventFilter<'_>,
        mut from: u64,
        mut limit: Stamp,
        mut visit: impl FnMut(&JournalEvent<'_>, Option<EventLine>) -> Option<Stamp>,
    ) -> Result<(), ReadFailure> {
        let mut is_late = false;
        loop {
            let next = match filter {
                _ if is_late => self.next(Topic::Late, from)?,
                EventFilter::Account(account, _) => self.next(Topic::Account(account), from)?,
                EventFilter::Search(search) => self.next_with_all(search, from)?,
                EventFilter::All => (from < self.head).then_some(from),
            };
            let Some(position) = next else { return Ok(()) };
            let event = self.source.event(position)?;
            let line = filter.line(&event);
            if filter.matches(&event, line) {
                limit = visit(&event, line).ok_or(ReadFailure::Event(position))?;
            }
            if line.map_or(event.shard_settled, |line| line.settled) >= limit.nanos() {
                return Ok(());
            }
            is_late |= event.shard_time > limit.nanos().saturating_add(LATE_NANOS);
            from = position + event.bytes.len() as u64;
        }
    }

    /// Returns the balance of `account` after all stamps up to `at`. `start` is the result of
    /// [`Self::start_of`] for the time of `at`.
    pub(super) fn balance(&mut self, account: u32, at: Stamp, start: u64) -> Result<i128, ReadFailure> {
        self.balance_since(0, account, at, start)
    }

    /// Like [`Self::balance`], for an account whose balance was 0 at the shard's time `since`,
    /// whatever the earlier events say.
    pub(super) fn balance_since(
        &mut self,
        since: u64,
        account: u32,
        at: Stamp,
        start: u64,
    ) -> Result<i128, ReadFailure> {
        if at.nanos() <= since {
            return Ok(0);
        }
        let filter = EventFilter::Account(account, &[]);
        let mut balance = 0;
        if let Some(position) = self.previous(Topic::Account(account), start)? {
            let event = self.source.event(position)?;
            if event.shard_time >= since {
                balance = filter.line(&event).ok_or(ReadFailure::Event(position))?.balance;
            }
        }
        self.look_ahead(filter, start, at, |event, line| {
            balance += if event.stamp <= at { line?.change } else { 0 };
            Some(at)
        })?;
        Ok(balance)
    }

    /// Returns the entry of the `HOLD` with the idempotency key `key`, if `account` is in this
    /// shard.
    pub(super) fn find_hold(&mut self, account: &[u8], key: &[u8]) -> Result<Option<Entry>, ReadFailure> {
        let topic = Topic::Key(index_hash(account, key));
        let mut end = self.head;
        while let Some(position) = self.previous(topic, end)? {
            let event = self.source.event(position)?;
            if event.kind() == EntryKind::Hold
                && event.entry.is_some_and(|hold| (hold.account, hold.key) == (account, key))
            {
                return event.to_entry(None).map(Some).ok_or(ReadFailure::Event(position));
            }
            end = position;
        }
        Ok(None)
    }

    /// Completes `end`, an entry that ends a reservation, from its `HOLD`. It gets the texts of the
    /// `HOLD` if `inherits` is set, and a `VOID` gets the transfer that it has released.
    fn complete_from_hold(&mut self, end: &mut Entry, inherits: bool) -> Result<(), ReadFailure> {
        if !inherits && end.kind != EntryKind::Void {
            return Ok(());
        }
        let Some(owner) = &end.account else { return Ok(()) };
        let Some(hold) = self.find_hold(owner.as_bytes(), end.key.as_bytes())? else { return Ok(()) };
        if inherits {
            end.inherit(&hold);
        }
        if end.kind == EntryKind::Void {
            end.transfers = hold.transfers;
            end.annex.places = hold.annex.places;
        }
        Ok(())
    }

    /// Whether the transaction with `key` undoes the entry with the stamp `original` (L8). Each
    /// participant of a reversal has the original in its journal, if only as a copy.
    fn is_reversal(&mut self, key: &str, original: Stamp) -> Result<bool, ReadFailure> {
        self.inspect(original, |event| {
            Some(reversal::is_key_of(key, &event.to_entry(None)?, event.entry?.has_all_transfers()))
        })
    }

    /// Returns the hash of the request with `stamp` if the shard has only some of its transfers,
    /// and otherwise `None`. A copy of a partial transaction has lost that hash, and yields
    /// `Some(0)` (L9).
    pub(super) fn hash_if_partial(&mut self, stamp: Stamp) -> Result<Option<u128>, ReadFailure> {
        let replayed = self.inspect(stamp, |event| {
            let request = event.entry?;
            Some(request.is_replayed.then(|| (request.account.to_vec(), request.key.to_vec())))
        })?;
        if let Some((account, key)) = replayed
            && (reversal::is_partial_key(&key) || self.is_blocked(&account, &key)?)
        {
            return Ok(Some(0));
        }
        self.inspect(stamp, |event| {
            let request = event.entry?;
            Some((!request.has_all_transfers()).then(|| request.request_hash()))
        })
    }

    /// Whether the first payment after `stamp` is a replay, and this shard has no entry with the
    /// time of `stamp` (L9). A stamp before the whole journal also counts if any early payment
    /// is a replay, or if the journal begins without payments.
    pub(super) fn precedes_import(&mut self, stamp: Stamp) -> Result<bool, ReadFailure> {
        let start = self.start_of(stamp.nanos())?;
        let mut position = start;
        let mut is_imported = start == 0;
        for _ in 0..MAX_EVENTS_BEFORE_PAYMENT {
            if position >= self.head {
                return Ok(false);
            }
            let event = self.source.event(position)?;
            // J5: a cursor from before a restore leads to the entry of that restore.
            if event.details.backup.is_some() {
                return Ok(false);
            }
            if let Some(request) = event.entry.filter(|request| request.kind.max_transfers() > 0)
                && event.stamp.nanos() >= stamp.nanos()
            {
                is_imported = request.is_replayed;
                // Somebody may have tried the new bank before the import.
                if is_imported || start > 0 {
                    break;
                }
            }
            position += event.bytes.len() as u64;
        }
        let same_time = Selection::at_time(stamp.nanos());
        Ok(is_imported && self.page(EventFilter::All, same_time, same_time.to)?.entries.is_empty())
    }

    /// Whether this shard has blocked a key (R4).
    fn is_blocked(&mut self, account: &[u8], key: &[u8]) -> Result<bool, ReadFailure> {
        let topic = Topic::Key(index_hash(account, key));
        let mut end = self.head;
        while let Some(position) = self.previous(topic, end)? {
            let event = self.source.event(position)?;
            if let Some(used) = event.entry.filter(|used| (used.account, used.key) == (account, key)) {
                return Ok(used.blocks_key());
            }
            end = position;
        }
        Ok(false)
    }

    /// Returns the result of `look` for the event of the request with `stamp`, or the default if
    /// there is no such event. `look` returns `None` if the event is malformed.
    pub(super) fn inspect<T: Default>(
        &mut self,
        stamp: Stamp,
        look: impl Fn(&JournalEvent<'_>) -> Option<T>,
    ) -> Result<T, ReadFailure> {
        let start = self.start_of(stamp.nanos())?;
        let mut found = T::default();
        self.look_ahead(EventFilter::All, start, stamp, |event, _| {
            if event.stamp != stamp || event.entry.is_none() {
                return Some(stamp);
            }
            found = look(event)?;
            Some(Stamp::ZERO)
        })?;
        Ok(found)
    }

    /// Returns the entries with which `selection` begins, which are the newest ones if it is
    /// reversed. The accounts of `filter` must be settled up to `settled`, and later entries are
    /// left out.
    pub(super) fn page(
        &mut self,
        filter: EventFilter<'_>,
        selection: Selection,
        settled: Stamp,
    ) -> Result<Page, ReadFailure> {
        let selection = selection.to(selection.to.min(settled));
        let Selection { from, to, is_reversed, .. } = selection;
        let mut builder = PageBuilder::new(selection, filter);
        let origin = if is_reversed { to } else { from.previous() };
        let start = self.start_of(origin.nanos())?;
        self.look_ahead(filter, start, to, |event, line| {
            builder.offer(event, line)?;
            Some(builder.selection.to)
        })?;

        // The balance needs the event that the search backwards begins with.
        let mut balance = 0;
        if let EventFilter::Account(account, _) = filter
            && (is_reversed || !builder.entries.is_empty())
        {
            balance = self.balance(account, origin, start)?;
        }

        let mut end = if is_reversed { start } else { 0 };
        while end > 0 {
            let previous = match filter {
                EventFilter::Account(account, _) => self.previous(Topic::Account(account), end)?,
                EventFilter::Search(search) => self.previous_with_all(search, end)?,
                EventFilter::All => Some(self.source.before(end)?),
            };
            let Some(position) = previous else { break };
            let event = self.source.event(position)?;
            builder.offer(&event, filter.line(&event)).ok_or(ReadFailure::Event(position))?;
            end = if event.shard_time < builder.selection.from.nanos() { 0 } else { position };
        }

        let mut page = self.finish(builder, settled)?;
        if let EventFilter::Account(..) = filter {
            // The balances in the events follow the order of application, so they are recomputed in
            // the order of stamps.
            for entry in &mut page.entries {
                let change = entry.change.unwrap_or_default();
                entry.balance = Some(if is_reversed { balance } else { balance + change });
                balance += if is_reversed { -change } else { change };
            }
        }
        Ok(page)
    }

    /// Like [`Self::page`], for the entries whose fingerprints or keys have one of these hashes.
    pub(super) fn page_of_rows(
        &mut self,
        rows: &[RowHash],
        scope: &Scope,
        selection: Selection,
        settled: Stamp,
    ) -> Result<Page, ReadFailure> {
        let visible = EntrySearch::new("", Pairs::default(), scope);
        let selection = selection.to(selection.to.min(settled));
        let mut builder = PageBuilder::new(selection, EventFilter::Search(&visible));

        // Events are read in the order of the journal, in which those of one file lie together.
        let mut found = BTreeMap::new();
        for row in rows {
            let mut end = self.head;
            while let Some(position) = self.previous(Topic::Key(fingerprint::index_hash(row)), end)? {
                found.entry(position).or_insert_with(Vec::new).push(row);
                end = position;
            }
        }

        for (position, rows) in found {
            let event = self.source.event(position)?;
            let key = event.details.key.map(fingerprint::for_key);
            if event
                .entry
                .is_some_and(|entry| entry.import_hashes().chain(key).any(|hash| rows.contains(&&hash)))
            {
                builder.offer(&event, None).ok_or(ReadFailure::Event(position))?;
            }
        }
        self.finish(builder, settled)
    }

    /// Completes the entries that `builder` has kept, and puts them into the order of their page.
    fn finish(&mut self, builder: PageBuilder<'_>, settled: Stamp) -> Result<Page, ReadFailure> {
        let is_truncated = builder.is_truncated && builder.entries.len() < builder.selection.count;
        let mut entries = Vec::from(builder.entries);
        for entry in &mut entries {
            self.complete_from_hold(entry, builder.inheriting.contains(&entry.stamp))?;
            if let Some(original) = entry.reverses()
                && (original >= entry.stamp || !self.is_reversal(&entry.key, original)?)
            {
                entry.annex.labels.set_reverses(None);
            }
        }

        if builder.selection.is_reversed {
            entries.reverse();
        }
        Ok(Page { entries, settled, is_truncated })
    }
}

/// Keeps the first entries of a selection among the events that it has been offered.
struct PageBuilder<'a> {
    /// The selection, whose range shrinks once the page is full.
    selection: Selection,
    filter: EventFilter<'a>,
    /// In the order of their stamps, which is nearly that in which they are offered.
    entries: VecDeque<Entry>,
    /// The stamps of the entries that inherit texts from their `HOLD`.
    inheriting: BTreeSet<Stamp>,
    bytes: usize,
    /// Whether entries were dropped because the page would be too large.
    is_truncated: bool,
}

impl<'a> PageBuilder<'a> {
    fn new(selection: Selection, filter: EventFilter<'a>) -> PageBuilder<'a> {
        PageBuilder {
            selection,
            filter,
            entries: VecDeque::new(),
            inheriting: BTreeSet::new(),
            bytes: 0,
            is_truncated: false,
        }
    }

    /// Adds the entry of `event` if it belongs on the page. Returns `None` if the event is
    /// malformed.
    fn offer(&mut self, event: &JournalEvent<'_>, line: Option<EventLine>) -> Option<()> {
        let Selection { from, to, count, is_reversed } = self.selection;
        if !(from..=to).contains(&event.stamp) || !self.filter.matches(event, line) {
            return Some(());
        }
        let only = if let EventFilter::Account(_, name) = self.filter { Some(name) } else { None };
        let entry = Entry { change: line.map(|line| line.change), ..event.to_entry(only)? };
        let visible =
            if let EventFilter::Search(search) = self.filter { search.view(entry) } else { Some(entry) };
        let Some(entry) = visible else { return Some(()) };
        // If the `HOLD` is in another shard, the coordinator adds its texts.
        if event.details.has_held_memo || event.details.held_reference.is_some() {
            self.inheriting.insert(event.stamp);
        }
        self.bytes += entry.bytes();
        self.insert(entry);
        while self.entries.len() > count || self.entries.len() > 1 && self.bytes > Page::MAX_BYTES {
            self.is_truncated |= self.entries.len() <= count;
            let dropped = if is_reversed { self.entries.pop_front() } else { self.entries.pop_back() };
            self.bytes -= dropped?.bytes();
        }
        if self.is_truncated || self.entries.len() == count {
            self.selection = match is_reversed {
                true => self.selection.from(self.entries.front()?.stamp),
                false => self.selection.to(self.entries.back()?.stamp),
            };
        }
        Some(())
    }

    fn insert(&mut self, entry: Entry) {
        if self.entries.back().is_none_or(|last| last.stamp < entry.stamp) {
            return self.entries.push_back(entry);
        }
        match self.entries.binary_search_by_key(&entry.stamp, |other| other.stamp) {
            Ok(same) => self.entries[same] = entry,
            Err(place) => self.entries.insert(place, entry),
        }
    }
}
