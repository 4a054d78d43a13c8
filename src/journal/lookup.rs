//! Looks up the idempotency keys of one request in the index and the journal (J3). It reads the
//! disk, so it runs on the reader's thread.

use std::sync::Arc;

use parking_lot::Mutex;

use super::order::{OrderedReader, TimeMark};
use super::recent_index::RecentIndex;
use super::run::{FilterProbe, PageCache};
use super::view::{EventSource, JournalView, OpenFiles, ReadFailure};
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::named::{IndexRecord, JournalEvent, Original, Topic, index_hash, usage_of_index_hash};
use crate::base::config::Rules;
use crate::shard::EventChunk;
use crate::wal::Disk;

/// An encoded [`LedgerEntry`]. Each attempt of a request has the same bytes.
pub(super) type EncodedEntry = Arc<[u8]>;

/// The inputs of a lookup that depend on the state of the shard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LookupTerms {
    pub rules: Rules,
    /// The request with whose fields those of the entry are to be compared, if the state remembers
    /// it (L16). The index finds an older one.
    pub original: Option<Original>,
}

/// An entry whose keys the reader is to look up, with the view in which it does so.
pub(super) struct KeyLookup<F> {
    pub entry: EncodedEntry,
    pub terms: LookupTerms,
    pub view: Arc<JournalView<F>>,
    /// The events that may not be in the files yet, and the position at which they end.
    pub tail: Arc<[EventChunk]>,
    pub head: u64,
}

/// The result of a lookup in an index that covered the journal up to the position `indexed`.
#[derive(Clone, Copy)]
pub(super) struct LookupResult {
    pub finding: KeyFinding,
    pub indexed: u64,
    pub terms: LookupTerms,
}

/// The hashes that are searched for one request.
pub(super) struct Probes {
    key: FilterProbe,
    /// The usage of the requests that have this request's key as their request key (L10).
    usage: Option<FilterProbe>,
    /// The request key, and its usage.
    request_key: [Option<FilterProbe>; 2],
}

impl Probes {
    #[inline]
    pub(super) fn of(entry: &LedgerEntry<'_>, key: FilterProbe, rules: Rules) -> Probes {
        let usage = |key: FilterProbe| FilterProbe::new(usage_of_index_hash(key.hash));
        let request_key = (!entry.request_key.is_empty())
            .then(|| FilterProbe::new(index_hash(entry.account, entry.request_key)));
        Probes {
            key,
            usage: entry.needs_unused_key(rules).then(|| usage(key)),
            request_key: [request_key, request_key.filter(|_| rules.has_one_outcome_per_key()).map(usage)],
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &FilterProbe> {
        [&self.key].into_iter().chain(&self.usage).chain(self.request_key.iter().flatten())
    }
}

/// Returns the earlier uses of the lookup's keys that the index of its view covers, and the result
/// of comparing its fields with those of its original. It leaves the files that it has read open in
/// `files`, which must belong to the same view.
pub(super) fn look_up<D: Disk>(
    disk: &D,
    lookup: &KeyLookup<D::File>,
    recent: &Mutex<RecentIndex>,
    files: &mut OpenFiles<D::File>,
) -> Result<KeyFinding, ReadFailure> {
    let KeyLookup { view, terms: LookupTerms { rules, original }, .. } = lookup;
    let request = &LedgerEntry::decode(&lookup.entry).expect("J3: the leader has checked the entry");
    let probes = Probes::of(request, FilterProbe::new(index_hash(request.account, request.key)), *rules);
    let mut source = EventSource::new(disk, view, &lookup.tail);
    source.files = std::mem::take(files);

    let compares = request.needs_comparison(*rules) && original.is_none();
    let mut first = find(view, &mut source, &probes.key, |event| {
        let finding = KeyFinding::of(request, event)?;
        Some(if compares { finding.compared(request, event) } else { finding })
    })?;
    if first.is_none()
        && let Some(usage) = &probes.usage
    {
        first = find(view, &mut source, usage, |event| KeyFinding::of_usage(request, event))?;
    }

    let mut finding = first.unwrap_or_else(KeyFinding::nothing);
    for probe in probes.request_key.iter().flatten() {
        if let Some(own) = find(view, &mut source, probe, |event| KeyFinding::of_request_key(request, event))?
        {
            finding = finding.join(own, *rules);
            break;
        }
    }

    let finding = match *original {
        None => finding,
        Some(Original::At(position)) => finding.compared(request, &source.event(position)?),
        Some(Original::Opening(stamp)) => {
            let mut recent = recent.lock();
            recent.cover(view.progress.indexed, lookup.head, &mut source)?;
            let mut journal = OrderedReader::new(source, view, &recent, lookup.head, TimeMark::default());
            let compared = journal.inspect(stamp, |event| Some(Some(finding.compared(request, event))))?;
            return Ok(compared.unwrap_or_else(KeyFinding::uncertain));
        }
    };
    *files = source.files;
    Ok(finding)
}

/// Examines the events with the hash of `key`, latest first. An event matches only if it has the
/// key itself, not just its hash. `judge` returns `None` for an event that is irrelevant.
fn find<D: Disk>(
    view: &JournalView<D::File>,
    source: &mut EventSource<'_, D>,
    key: &FilterProbe,
    judge: impl Fn(&JournalEvent<'_>) -> Option<KeyFinding>,
) -> Result<Option<KeyFinding>, ReadFailure> {
    let topic = Topic::Key(key.hash);
    let mut cache = PageCache::default();
    for run in view.runs.iter().rev().filter(|run| run.may_have(key)) {
        let mut end = IndexRecord::MAX_POSITION;
        while let Some(position) = run
            .around(IndexRecord::new(topic, end), &mut cache)?
            .below
            .and_then(|last| last.position_under(topic))
        {
            if let Some(finding) = judge(&source.event(position)?) {
                return Ok(Some(finding));
            }
            end = position;
        }
    }
    Ok(None)
}
