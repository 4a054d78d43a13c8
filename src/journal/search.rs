//! A leader's search of the index for the idempotency keys of the requests that it is about to
//! propose (J3).
//!
//! The Bloom filters in memory exclude nearly every new key. The other keys need a disk read, and
//! each turn of the event loop reads only a few of them, so a flood of old keys cannot stall it.

use super::cold::events::EventCache;
use super::run::{FilterProbe, PageCache};
use super::view::{EventSource, JournalView, ReadFailure};
use crate::bank::command::{self, Command, KeyFinding, LedgerEntry};
use crate::bank::named::{IndexRecord, JournalEvent, Topic, index_hash, index_hashes, mark_index_hash};
use crate::base::config::{Buckets, Placement};
use crate::base::types::Value;
use crate::ledger::bucket_of;
use crate::shard::{KeySearch, Shard};
use crate::wal::Disk;

/// The maximum number of keys for which one turn reads the disk.
const READS_PER_TURN: usize = 64;
/// The number of keys that are prefetched together, so that their cache misses overlap.
const BATCH: usize = 16;

struct Searcher<'a, D: Disk> {
    view: &'a JournalView<D::File>,
    source: EventSource<'a, D>,
    disk: &'a D,
    cold_events: Option<&'a mut EventCache>,
    /// The buckets whose keys are searched. `None` searches all keys.
    buckets: Option<Buckets>,
    reads_left: usize,
    read_failures: &'a mut Vec<ReadFailure>,
}

/// The hashes that are searched for one request.
struct Probes {
    key: FilterProbe,
    /// For a `CANCEL`: the mark of the requests that have its key as their request key (L10).
    mark: Option<FilterProbe>,
    request_key: Option<FilterProbe>,
}

impl Probes {
    fn of(entry: &LedgerEntry<'_>, key: FilterProbe) -> Probes {
        let mark = || FilterProbe::new(mark_index_hash(entry.account, entry.key));
        let request_key = || FilterProbe::new(index_hash(entry.account, entry.request_key));
        Probes {
            key,
            mark: entry.cancels_key().then(mark),
            request_key: (!entry.request_key.is_empty()).then(request_key),
        }
    }

    fn all(&self) -> impl Iterator<Item = &FilterProbe> {
        [&self.key].into_iter().chain(&self.mark).chain(&self.request_key)
    }
}

/// Returns the finding that an event gives for a request, or `None` if it is irrelevant.
type Judge = fn(&LedgerEntry<'_>, &JournalEvent<'_>) -> Option<KeyFinding>;

/// Continues the searches of the waiting requests. Returns whether all of them are finished.
pub(super) fn search_keys<D: Disk>(
    disk: &D,
    view: &JournalView<D::File>,
    cold_events: Option<&mut EventCache>,
    shard: &mut Shard,
    read_failures: &mut Vec<ReadFailure>,
) -> bool {
    let own = shard.bank().ledger().map().buckets(shard.shard());
    let mut searcher = Searcher {
        view,
        source: EventSource::new(disk, view, &[]),
        disk,
        cold_events,
        // G1: a child shard without buckets searches all keys, because it may get its buckets
        // between the search and the slot.
        buckets: Some(own).filter(|own| (1..Placement::BUCKETS).contains(&own.len())),
        reads_left: READS_PER_TURN,
        read_failures,
    };
    shard.key_searches().all(|(blocks, search)| searcher.search(blocks, search))
}

impl<D: Disk> Searcher<'_, D> {
    /// Continues the search for the keys in `blocks`. Returns whether it is finished.
    fn search(&mut self, blocks: &Value, search: &mut KeySearch) -> bool {
        let reach = self.view.progress.indexed;
        search.indexed_to = Some(search.indexed_to.map_or(reach, |earlier| earlier.min(reach)));
        let ledger = |block| if let Ok(Command::Ledger(block)) = block { Some(block) } else { None };
        let mut entries = command::blocks(&blocks.0)
            .filter_map(ledger)
            .flat_map(|block| block.entries())
            .enumerate()
            .skip(search.done);
        let mut batch = Vec::with_capacity(BATCH);
        let mut probes = Vec::with_capacity(BATCH);
        loop {
            batch.clear();
            probes.clear();
            let mut seen = search.done;
            let next = entries.by_ref().inspect(|_| seen += 1);
            batch.extend(next.filter(|(_, entry)| self.must_search(entry)).take(BATCH));
            let runs = &self.view.runs;
            index_hashes(batch.iter().map(|(_, entry)| entry), |hash| {
                let key = probes.push_mut(FilterProbe::new(hash));
                for run in runs {
                    run.prefetch(key);
                }
            });
            for ((number, entry), key) in batch.iter().zip(&probes) {
                search.done = *number;
                let is_plain = entry.request_key.is_empty() && !entry.cancels_key();
                if is_plain && !self.may_have(key) {
                    continue;
                }
                let probes = Probes::of(entry, *key);
                if probes.all().any(|probe| self.may_have(probe)) {
                    let Some(left) = self.reads_left.checked_sub(1) else { return false };
                    self.reads_left = left;
                    let found = self.find_all(entry, &probes).unwrap_or_else(|failure| {
                        self.read_failures.push(failure);
                        KeyFinding::uncertain()
                    });
                    if found != KeyFinding::nothing() {
                        search.findings.push((search.done, found));
                    }
                }
            }
            search.done = seen;
            if batch.len() < BATCH {
                return true;
            }
        }
    }

    /// Whether this shard has to search the key of `entry`. Only the shard of the account that owns
    /// a key remembers it (L5), but without `buckets` every key is searched.
    fn must_search(&self, entry: &LedgerEntry<'_>) -> bool {
        !(entry.key.is_empty() && entry.request_key.is_empty())
            && self.buckets.is_none_or(|own| own.contains(bucket_of(entry.account)))
    }

    #[inline]
    fn may_have(&self, key: &FilterProbe) -> bool {
        self.view.runs.iter().any(|run| run.may_have(key))
    }

    fn find_all(&mut self, request: &LedgerEntry<'_>, probes: &Probes) -> Result<KeyFinding, ReadFailure> {
        let mut first = self.find(request, &probes.key, KeyFinding::of)?;
        if let (None, Some(mark)) = (first, &probes.mark) {
            first = self.find(request, mark, KeyFinding::of_mark)?;
        }
        let own = match &probes.request_key {
            Some(probe) => self.find(request, probe, KeyFinding::of_request_key)?,
            None => None,
        };
        Ok(own.into_iter().fold(first.unwrap_or_else(KeyFinding::nothing), KeyFinding::join))
    }

    /// Examines the events with the hash of `key`, latest first. An event matches only if it has
    /// the key itself, not just its hash.
    fn find(
        &mut self,
        request: &LedgerEntry<'_>,
        key: &FilterProbe,
        judge: Judge,
    ) -> Result<Option<KeyFinding>, ReadFailure> {
        let topic = Topic::Key(key.hash);
        let mut cache = PageCache::default();
        for run in self.view.runs.iter().rev().filter(|run| run.may_have(key)) {
            let mut end = IndexRecord::MAX_POSITION;
            while let Some(position) = run
                .around(IndexRecord::new(topic, end), &mut cache)?
                .below
                .and_then(|last| last.position_under(topic))
            {
                if let Some(finding) = self.examine(request, position, judge)? {
                    return Ok(Some(finding));
                }
                end = position;
            }
        }
        Ok(None)
    }

    fn examine(
        &mut self,
        request: &LedgerEntry<'_>,
        position: u64,
        judge: Judge,
    ) -> Result<Option<KeyFinding>, ReadFailure> {
        let failure = match self.source.event(position) {
            Ok(event) => return Ok(judge(request, &event)),
            Err(failure) => failure,
        };
        let cache = self.cold_events.as_mut().ok_or(failure)?;
        let file = self.view.cold_file(self.disk, position).ok_or(failure)?;
        // J9: the event loop does not wait for the cold directory.
        Ok(cache.get(file, position).map_or(Some(KeyFinding::uncertain()), |event| judge(request, &event)))
    }
}
