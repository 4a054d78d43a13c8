//! Reads a journal in the order of stamps.
//!
//! The journal is in the order of application, where the outcome of a transaction across shards
//! comes after events with higher stamps. Two times in each event make up for that:
//!
//! * The *shard's time* never falls, and no stamp up to that event is above it. So it tells where
//!   the events of a range begin.
//! * No later event has a stamp up to the *settled time*. So it tells how far to look ahead.
//!
//! A lock that waits for a dead shard keeps the settled time back for hours. A reader therefore
//! looks only a short time ahead, and then at the events that the index lists as late.

use std::collections::{BTreeMap, BTreeSet};

use super::index::LATE_NANOS;
use super::run::{self, PageCache, Probe, Record, Topic};
use super::view::{Doubt, Source, View};
use crate::bank::named::{Event, Line, index_hash};
use crate::ledger::{Entry, EntryKind, Page, Scope, Selection, Stamp, reversal};
use crate::wal::Disk;

/// The events that a reader follows.
#[derive(Clone, Copy)]
pub(super) enum Track<'a> {
    All,
    /// Those of the account with this position and name.
    Account(u32, &'a [u8]),
    /// Those with a reference, as far as a user may see them.
    Reference {
        hash: u64,
        text: &'a [u8],
        scope: &'a Scope,
    },
}

impl Track<'_> {
    /// The topic under which the index lists the events, unless the track has all.
    fn topic(self) -> Option<Topic> {
        match self {
            Track::All => None,
            Track::Account(account, _) => Some(Topic::Account(account)),
            Track::Reference { hash, .. } => Some(Topic::Reference(hash)),
        }
    }

    fn has(self, event: &Event<'_>, line: Option<Line>) -> bool {
        match self {
            // G9: a cut is no entry.
            Track::All => event.cut().is_none(),
            Track::Account(..) => line.is_some(),
            Track::Reference { hash, text, .. } => {
                event.entry.is_some_and(|entry| entry.reference == text)
                    || event.details.held_reference == Some(hash)
            }
        }
    }

    fn line(self, event: &Event<'_>) -> Option<Line> {
        let Track::Account(account, _) = self else { return None };
        event.lines().find(|line| line.position == account)
    }
}

/// A journal up to the end that one state has, with an index of all of it.
pub(super) struct Ordered<'a, D: Disk> {
    pub source: Source<'a, D>,
    view: &'a View<D::File>,
    /// The sorted records of the events behind the runs.
    recent: &'a [Record],
    pub head: u64,
    cache: PageCache,
}

impl<'a, D: Disk> Ordered<'a, D> {
    pub(super) fn new(
        source: Source<'a, D>,
        view: &'a View<D::File>,
        recent: &'a [Record],
        head: u64,
    ) -> Self {
        Ordered { source, view, recent, head, cache: PageCache::default() }
    }

    /// The first event with this topic at or behind a position.
    pub(super) fn next(&mut self, topic: Topic, from: u64) -> Result<Option<u64>, Doubt> {
        let record = Record::new(topic, from);
        let mut found = None;
        let under = |[_, next]: [Option<Record>; 2]| next.and_then(|next| next.position_under(topic));
        for run in self.view.runs.iter().filter(|run| run.summary.end.position > from) {
            found = under(run.around(record, &mut self.cache)?);
            if found.is_some() {
                break;
            }
        }
        Ok(found.or_else(|| under(run::around(self.recent, record))).filter(|position| *position < self.head))
    }

    /// The last event with this topic before a position.
    pub(super) fn previous(&mut self, topic: Topic, end: u64) -> Result<Option<u64>, Doubt> {
        self.last_between(Record::new(topic, 0), Record::new(topic, end), end)
    }

    /// The position of the last record from `low` on and below `high`. It lies before `end`.
    fn last_between(&mut self, low: Record, high: Record, end: u64) -> Result<Option<u64>, Doubt> {
        let within = |[last, _]: [Option<Record>; 2]| last.filter(|last| *last >= low).map(Record::position);
        let mut found = within(run::around(self.recent, high));
        let key = low.key().map(Probe::new);
        for run in self.view.runs.iter().rev().filter(|run| run.summary.start.position < end) {
            if found.is_none() && key.as_ref().is_none_or(|key| run.may_have(key)) {
                found = within(run.around(high, &mut self.cache)?);
            }
        }
        Ok(found)
    }

    /// The position of the first event at which the shard's time had reached this one. All earlier
    /// events have lower stamps.
    pub(super) fn start_of(&mut self, time: u64) -> Result<u64, Doubt> {
        let [low, high] = [0, time].map(|time| Record::new(Topic::Time(time), 0));
        let mut position = self.last_between(low, high, self.head)?.unwrap_or(0).min(self.head);
        while position < self.head {
            let event = self.source.event(position)?;
            if event.shard_time >= time {
                break;
            }
            position += event.bytes.len() as u64;
        }
        Ok(position)
    }

    /// Visits the events of a track from a position on, until no later one can have a stamp up to
    /// `limit`. Each visit may lower that.
    fn look_ahead(
        &mut self,
        track: Track<'_>,
        (mut from, mut limit): (u64, Stamp),
        mut visit: impl FnMut(&Event<'_>, Option<Line>) -> Option<Stamp>,
    ) -> Result<(), Doubt> {
        let mut is_late = false;
        loop {
            let next = match track.topic() {
                _ if is_late => self.next(Topic::Late, from)?,
                Some(topic) => self.next(topic, from)?,
                None => (from < self.head).then_some(from),
            };
            let Some(position) = next else { return Ok(()) };
            let event = self.source.event(position)?;
            let line = track.line(&event);
            if track.has(&event, line) {
                limit = visit(&event, line).ok_or(Doubt::Event(position))?;
            }
            if line.map_or(event.shard_settled, |line| line.settled) >= limit.nanos() {
                return Ok(());
            }
            is_late |= event.shard_time > limit.nanos().saturating_add(LATE_NANOS);
            from = position + event.bytes.len() as u64;
        }
    }

    /// The balance of an account after all stamps up to `at`, whose time has the `start`.
    pub(super) fn balance(&mut self, account: u32, at: Stamp, start: u64) -> Result<i128, Doubt> {
        self.balance_since(0, account, at, start)
    }

    /// The same for an account that began at 0 when the shard had the time `since`, whatever the
    /// earlier events say.
    pub(super) fn balance_since(
        &mut self,
        since: u64,
        account: u32,
        at: Stamp,
        start: u64,
    ) -> Result<i128, Doubt> {
        if at.nanos() <= since {
            return Ok(0);
        }
        let track = Track::Account(account, &[]);
        let mut balance = 0;
        if let Some(position) = self.previous(Topic::Account(account), start)? {
            let event = self.source.event(position)?;
            if event.shard_time >= since {
                balance = track.line(&event).ok_or(Doubt::Event(position))?.balance;
            }
        }
        self.look_ahead(track, (start, at), |event, line| {
            balance += if event.stamp <= at { line?.change } else { 0 };
            Some(at)
        })?;
        Ok(balance)
    }

    /// The entry of the `HOLD` under a key, if its account is in this shard.
    pub(super) fn hold(&mut self, account: &[u8], key: &[u8]) -> Result<Option<Entry>, Doubt> {
        let topic = Topic::Key(index_hash(account, key));
        let mut end = self.head;
        while let Some(position) = self.previous(topic, end)? {
            let event = self.source.event(position)?;
            if event.kind() == EntryKind::Hold
                && event.entry.is_some_and(|hold| (hold.account, hold.key) == (account, key))
            {
                return event.to_entry(None).map(Some).ok_or(Doubt::Event(position));
            }
            end = position;
        }
        Ok(None)
    }

    /// Gives the end of a reservation the texts of its `HOLD` if it `inherits` them, and a `VOID`
    /// the transfer that it has released.
    fn add_reservation(&mut self, end: &mut Entry, inherits: bool) -> Result<(), Doubt> {
        let Some(owner) = end.account.as_ref().filter(|_| inherits || end.kind == EntryKind::Void) else {
            return Ok(());
        };
        let Some(hold) = self.hold(owner.as_bytes(), end.key.as_bytes())? else { return Ok(()) };
        if inherits {
            end.inherit(&hold);
        }
        if end.kind == EntryKind::Void {
            end.transfers = hold.transfers;
            end.annex.places = hold.annex.places;
        }
        Ok(())
    }

    /// Whether the transaction with this key undoes the entry with that stamp (L8). Each
    /// participant of the one has the other in its journal, if only as a copy.
    fn is_reversal(&mut self, key: &str, original: Stamp) -> Result<bool, Doubt> {
        self.inspect(original, |event| {
            Some(reversal::is_key_of(key, &event.to_entry(None)?, event.entry?.is_whole()))
        })
    }

    /// The hash of the request with this stamp, if the shard has only some of its transfers. A copy
    /// of a partial transaction has lost that hash, and gets 0 instead (L9).
    pub(super) fn hash_if_partial(&mut self, stamp: Stamp) -> Result<Option<u128>, Doubt> {
        let replayed = self.inspect(stamp, |event| {
            event
                .entry
                .map(|request| request.is_replayed.then(|| (request.account.to_vec(), request.key.to_vec())))
        })?;
        if let Some((account, key)) = replayed
            && (reversal::is_partial_key(&key) || self.is_blocked(&account, &key)?)
        {
            return Ok(Some(0));
        }
        self.inspect(stamp, |event| {
            event.entry.map(|request| (!request.is_whole()).then(|| request.contents()))
        })
    }

    /// Whether this shard has blocked a key (R4).
    fn is_blocked(&mut self, account: &[u8], key: &[u8]) -> Result<bool, Doubt> {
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

    /// Looks at the event of the request with this stamp. `look` returns `None` if it is malformed.
    fn inspect<T: Default>(
        &mut self,
        stamp: Stamp,
        look: impl Fn(&Event<'_>) -> Option<T>,
    ) -> Result<T, Doubt> {
        let start = self.start_of(stamp.nanos())?;
        let mut found = T::default();
        self.look_ahead(Track::All, (start, stamp), |event, _| {
            if event.stamp != stamp || event.entry.is_none() {
                return Some(stamp);
            }
            found = look(event)?;
            Some(Stamp::ZERO)
        })?;
        Ok(found)
    }

    /// The first entries of a selection. The track is settled up to `settled`.
    pub(super) fn page(
        &mut self,
        track: Track<'_>,
        selection: Selection,
        settled: Stamp,
    ) -> Result<Page, Doubt> {
        let selection = selection.to(selection.to.min(settled));
        let Selection { from, to, is_reversed, .. } = selection;
        let mut best = Best {
            selection,
            track,
            entries: BTreeMap::new(),
            heirs: BTreeSet::new(),
            bytes: 0,
            is_cut: false,
        };
        let origin = if is_reversed { to } else { from.previous() };
        let start = self.start_of(origin.nanos())?;
        self.look_ahead(track, (start, to), |event, line| {
            best.offer(event, line).map(|()| best.selection.to)
        })?;
        let mut end = if is_reversed { start } else { 0 };
        while end > 0 {
            let previous = match track.topic() {
                Some(topic) => self.previous(topic, end)?,
                None => Some(self.source.before(end)?),
            };
            let Some(position) = previous else { break };
            let event = self.source.event(position)?;
            best.offer(&event, track.line(&event)).ok_or(Doubt::Event(position))?;
            end = if event.shard_time < best.selection.from.nanos() { 0 } else { position };
        }
        let is_cut = best.is_cut && best.entries.len() < selection.count;
        let mut entries: Vec<Entry> = best.entries.into_values().collect();
        for entry in &mut entries {
            self.add_reservation(entry, best.heirs.contains(&entry.stamp))?;
            if let Some(original) = entry.reverses()
                && (original >= entry.stamp || !self.is_reversal(&entry.key, original)?)
            {
                entry.annex.labels.set_reverses(None);
            }
        }
        if is_reversed {
            entries.reverse();
        }
        if let (Track::Account(account, _), false) = (track, entries.is_empty()) {
            // The events have the balances in the order of application.
            let mut balance = self.balance(account, origin, start)?;
            for entry in &mut entries {
                let change = entry.change.unwrap_or_default();
                entry.balance = Some(if is_reversed { balance } else { balance + change });
                balance += if is_reversed { -change } else { change };
            }
        }
        Ok(Page { entries, settled, is_cut })
    }
}

/// The first entries of a selection among the events so far.
struct Best<'a> {
    /// Its range shrinks once the page is full.
    selection: Selection,
    track: Track<'a>,
    entries: BTreeMap<Stamp, Entry>,
    /// The entries that show texts of their `HOLD`.
    heirs: BTreeSet<Stamp>,
    bytes: usize,
    is_cut: bool,
}

impl Best<'_> {
    /// Returns `None` if no bank writes such an event.
    fn offer(&mut self, event: &Event<'_>, line: Option<Line>) -> Option<()> {
        let Selection { from, to, count, is_reversed } = self.selection;
        if !(from..=to).contains(&event.stamp) || !self.track.has(event, line) {
            return Some(());
        }
        let only = if let Track::Account(_, name) = self.track { Some(name) } else { None };
        let entry = Entry { change: line.map(|line| line.change), ..event.to_entry(only)? };
        let visible =
            if let Track::Reference { scope, .. } = self.track { scope.view(entry) } else { Some(entry) };
        let Some(entry) = visible else { return Some(()) };
        // If the `HOLD` is in another shard, the coordinator adds its texts.
        if event.details.has_held_memo || event.details.held_reference.is_some() {
            self.heirs.insert(event.stamp);
        }
        self.bytes += entry.bytes();
        self.entries.insert(event.stamp, entry);
        while self.entries.len() > count || self.entries.len() > 1 && self.bytes > Page::MAX_BYTES {
            self.is_cut |= self.entries.len() <= count;
            let dropped = if is_reversed { self.entries.pop_first() } else { self.entries.pop_last() };
            self.bytes -= dropped?.1.bytes();
        }
        if self.is_cut || self.entries.len() == count {
            self.selection = match is_reversed {
                true => self.selection.from(*self.entries.first_key_value()?.0),
                false => self.selection.to(*self.entries.last_key_value()?.0),
            };
        }
        Some(())
    }
}
