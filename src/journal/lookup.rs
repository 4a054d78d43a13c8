//! Looks up the idempotency keys of one request in the index and the journal (J3). It reads the
//! disk, so it runs on the reader's thread.

use std::sync::Arc;

use super::run::{FilterProbe, PageCache};
use super::view::{EventSource, JournalView, ReadFailure};
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::named::{IndexRecord, JournalEvent, Topic, index_hash, usage_index_hash};
use crate::wal::Disk;

/// An encoded [`LedgerEntry`]. Each attempt of a request has the same bytes.
pub(super) type EncodedEntry = Arc<[u8]>;

/// An entry whose keys the reader is to look up, with the view in which it does so.
pub(super) type KeyLookup<F> = (EncodedEntry, Arc<JournalView<F>>);

/// The result of a lookup in an index that covered the journal up to the position `indexed`.
#[derive(Clone, Copy)]
pub(super) struct LookupResult {
    pub finding: KeyFinding,
    pub indexed: u64,
}

/// The hashes that are searched for one request.
pub(super) struct Probes {
    key: FilterProbe,
    /// For a `CANCEL`: the usage of the requests that have its key as their request key (L10).
    usage: Option<FilterProbe>,
    request_key: Option<FilterProbe>,
}

impl Probes {
    pub(super) fn of(entry: &LedgerEntry<'_>, key: FilterProbe) -> Probes {
        let usage = || FilterProbe::new(usage_index_hash(entry.account, entry.key));
        let request_key = || FilterProbe::new(index_hash(entry.account, entry.request_key));
        Probes {
            key,
            usage: entry.cancels_key().then(usage),
            request_key: (!entry.request_key.is_empty()).then(request_key),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &FilterProbe> {
        [&self.key].into_iter().chain(&self.usage).chain(&self.request_key)
    }
}

/// Returns the finding that an event gives for a request, or `None` if it is irrelevant.
type Judge = fn(&LedgerEntry<'_>, &JournalEvent<'_>) -> Option<KeyFinding>;

/// Returns the earlier uses of the keys of `entry` that the index of `view` covers.
pub(super) fn look_up<D: Disk>(
    disk: &D,
    view: &JournalView<D::File>,
    entry: &[u8],
) -> Result<KeyFinding, ReadFailure> {
    let request = &LedgerEntry::decode(entry).expect("J3: the leader has checked the entry");
    let probes = Probes::of(request, FilterProbe::new(index_hash(request.account, request.key)));
    let source = &mut EventSource::new(disk, view, &[]);
    let mut first = find(view, source, request, &probes.key, KeyFinding::of)?;
    if first.is_none()
        && let Some(usage) = &probes.usage
    {
        first = find(view, source, request, usage, KeyFinding::of_usage)?;
    }
    let own = match &probes.request_key {
        Some(probe) => find(view, source, request, probe, KeyFinding::of_request_key)?,
        None => None,
    };
    Ok(own.into_iter().fold(first.unwrap_or_else(KeyFinding::nothing), KeyFinding::join))
}

/// Examines the events with the hash of `key`, latest first. An event matches only if it has the
/// key itself, not just its hash.
fn find<D: Disk>(
    view: &JournalView<D::File>,
    source: &mut EventSource<'_, D>,
    request: &LedgerEntry<'_>,
    key: &FilterProbe,
    judge: Judge,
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
            if let Some(finding) = judge(request, &source.event(position)?) {
                return Ok(Some(finding));
            }
            end = position;
        }
    }
    Ok(None)
}
