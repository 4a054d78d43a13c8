//! A leader's search of the index for the idempotency keys of the requests that it is about to
//! propose (J3), and for the originals of their retries (L16). It reads no file (Q6).
//!
//! The Bloom filters in memory exclude nearly every new key. The reader [looks up](super::lookup)
//! the others. All later requests wait behind a search, so it waits only while the reader is as
//! fast as with cached files. A key that is still unknown then is *uncertain*, and its result is
//! ready when the coordinator retries the request.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::Sender;
use foldhash::HashMap;

use super::lookup::{EncodedEntry, KeyLookup, LookupResult, LookupTerms, Probes};
use super::run::FilterProbe;
use super::view::JournalView;
use crate::bank::command::{self, Command, KeyFinding, LedgerEntry};
use crate::bank::named::{index_hashes, usage_of_index_hash};
use crate::base::config::{Buckets, Placement};
use crate::base::types::{Time, Value};
use crate::ledger::{Kind, bucket_of};
use crate::shard::{EventChunk, KeySearch, SearchedState, Shard};
use crate::wal::DiskFile;

/// The number of keys that are prefetched together, so that their cache misses overlap.
const BATCH: usize = 16;
/// A search waits for the reader for this time, and [`WAIT_PER_LOOKUP`] longer for each lookup that
/// the reader finishes meanwhile. The wait ends in the next turn, at the latest with a heartbeat.
const WAIT: Duration = Duration::from_millis(20);
const WAIT_PER_LOOKUP: Duration = Duration::from_micros(100);
/// The most bytes of entries that wait for the reader, and of those whose results are kept.
const MAX_BYTES: usize = 8 * 1024 * 1024;

/// The inputs that the searches of one turn share.
struct SearchContext<'a, F> {
    view: &'a Arc<JournalView<F>>,
    state: SearchedState<'a>,
    /// The buckets whose keys are searched, unless all are.
    buckets: Option<Buckets>,
    /// The unwritten events, once a lookup has needed them.
    tail: OnceCell<Arc<[EventChunk]>>,
}

impl<'a, F> SearchContext<'a, F> {
    fn new(view: &'a Arc<JournalView<F>>, state: SearchedState<'a>) -> SearchContext<'a, F> {
        // G1: a child shard without buckets searches all keys, because it may get its buckets
        // between the search and the slot.
        let buckets = Some(state.bank.ledger().map().buckets(state.shard))
            .filter(|own| (1..Placement::BUCKETS).contains(&own.len()));
        SearchContext { view, state, buckets, tail: OnceCell::new() }
    }
}

/// The event loop's record of the lookups that the reader is doing, or has done.
pub(super) struct KeySearcher<F> {
    reader: Sender<KeyLookup<F>>,
    /// The result for each entry. It is `None` while the reader has yet to answer.
    lookups: HashMap<EncodedEntry, Option<LookupResult>>,
    unanswered_bytes: usize,
    /// The entries of the results that have arrived, oldest first, and their total size.
    answered: VecDeque<EncodedEntry>,
    answered_bytes: usize,
    /// The number of results that have ever arrived.
    finished: u64,
}

impl<F: DiskFile> KeySearcher<F> {
    pub(super) fn new(reader: Sender<KeyLookup<F>>) -> KeySearcher<F> {
        KeySearcher {
            reader,
            lookups: HashMap::default(),
            unanswered_bytes: 0,
            answered: VecDeque::new(),
            answered_bytes: 0,
            finished: 0,
        }
    }

    /// Stores a result of the reader, and drops the oldest ones.
    pub(super) fn receive(&mut self, entry: EncodedEntry, result: LookupResult) {
        self.finished += 1;
        self.unanswered_bytes -= entry.len();
        self.answered_bytes += entry.len();
        self.answered.push_back(entry.clone());
        self.lookups.insert(entry, Some(result));
        while self.answered_bytes > MAX_BYTES
            && let Some(oldest) = self.answered.pop_front()
        {
            self.answered_bytes -= oldest.len();
            if self.lookups.get(&oldest).is_some_and(Option::is_some) {
                self.lookups.remove(&oldest);
            }
        }
    }

    /// Begins or continues the searches of all waiting requests.
    pub(super) fn search(&mut self, now: Time, view: &Arc<JournalView<F>>, shard: &mut Shard) {
        let (searches, state) = shard.key_searches();
        let mut context = None;
        for (blocks, search) in searches {
            if search.indexed_to.is_none() {
                search.indexed_to = Some(view.progress.indexed);
                search.began = (now, self.finished);
                self.probe(context.get_or_insert_with(|| SearchContext::new(view, state)), blocks, search);
            } else {
                self.collect(now, search);
            }
        }
    }

    /// Tests the keys in `blocks` against the filters, and requests the lookups that they need.
    fn probe(&mut self, context: &SearchContext<'_, F>, blocks: &Value, search: &mut KeySearch) {
        let SearchContext { view, state, buckets, .. } = *context;
        let rules = state.bank.rules();
        let ledger = |block| if let Ok(Command::Ledger(block)) = block { Some(block) } else { None };
        let mut entries = command::blocks(&blocks.0)
            .filter_map(ledger)
            .flat_map(|block| block.entries())
            .enumerate()
            .filter(|(_, entry)| must_search(entry, buckets));
        let mut batch = Vec::with_capacity(BATCH);
        let mut keys = Vec::with_capacity(BATCH);
        loop {
            batch.clear();
            keys.clear();
            batch.extend(entries.by_ref().take(BATCH));
            index_hashes(batch.iter().map(|(_, entry)| entry), |hash| {
                let key = keys.push_mut(FilterProbe::new(hash));
                for run in &view.runs {
                    run.prefetch(key);
                }
            });
            for ((number, entry), key) in batch.iter().zip(&keys) {
                let original = if entry.needs_comparison(rules) {
                    state.bank.ledger().recent_original(entry)
                } else {
                    None
                };
                let is_plain = original.is_none() && entry.request_key.is_empty();
                if is_plain && !view.may_have_either(key, &FilterProbe::new(usage_of_index_hash(key.hash))) {
                    continue;
                }
                let probes = Probes::of(entry, *key, rules);
                if original.is_some() || probes.all().any(|probe| view.may_have(probe, 0)) {
                    self.look_up(context, *number, entry, LookupTerms { rules, original }, &probes, search);
                }
            }
            if batch.len() < BATCH {
                return;
            }
        }
    }

    /// Adds the finding for entry `number` to `search`, or lets it wait for the reader.
    fn look_up(
        &mut self,
        context: &SearchContext<'_, F>,
        number: usize,
        entry: &LedgerEntry<'_>,
        terms: LookupTerms,
        probes: &Probes,
        search: &mut KeySearch,
    ) {
        let view = context.view;
        // J3: an earlier result still holds if no event that was indexed since may have the keys.
        let holds = |result: &LookupResult| {
            result.finding != KeyFinding::uncertain()
                && result.terms == terms
                && probes.all().all(|probe| !view.may_have(probe, result.indexed))
        };
        match self.lookups.get(entry.bytes) {
            Some(Some(result)) if holds(result) => search.findings.push((number, result.finding)),
            // An earlier attempt has waited for this lookup already.
            Some(None) => search.findings.push((number, KeyFinding::uncertain())),
            _ if self.unanswered_bytes > MAX_BYTES => search.findings.push((number, KeyFinding::uncertain())),
            _ => {
                let entry = EncodedEntry::from(entry.bytes);
                self.unanswered_bytes += entry.len();
                self.lookups.insert(entry.clone(), None);
                search.awaited.push((number, entry.clone()));

                let tail =
                    context.tail.get_or_init(|| context.state.unwritten_events().cloned().collect()).clone();
                let head = context.state.bank.ledger().head().position;
                // This fails only if the reader has panicked. The key then stays uncertain.
                let _ = self.reader.send(KeyLookup { entry, terms, view: view.clone(), tail, head });
            }
        }
    }

    /// Moves the results that have arrived into `search`, and ends it if the reader is too slow.
    fn collect(&self, now: Time, search: &mut KeySearch) {
        let (began, finished) = search.began;
        let is_overdue = now.since(began) > WAIT + WAIT_PER_LOOKUP * (self.finished - finished) as u32;
        // The reader takes the newest lookup first.
        while let Some((number, entry)) = search.awaited.last() {
            let finding = match self.lookups.get(entry) {
                Some(Some(result)) => {
                    search.indexed_to = search.indexed_to.min(Some(result.indexed));
                    result.finding
                }
                Some(None) if !is_overdue => return,
                _ => KeyFinding::uncertain(),
            };
            search.findings.push((*number, finding));
            search.awaited.pop();
        }
        search.findings.sort_unstable_by_key(|(number, _)| *number);
    }
}

/// Whether this shard has to search the key of `entry`. Only the shard of the account that owns a
/// key remembers it (L5), but without `buckets` every key is searched.
fn must_search(entry: &LedgerEntry<'_>, buckets: Option<Buckets>) -> bool {
    (!(entry.key.is_empty() && entry.request_key.is_empty()) || matches!(entry.kind, Kind::Open(_)))
        && buckets.is_none_or(|own| own.contains(bucket_of(entry.account)))
}
