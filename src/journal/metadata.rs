//! Reads the metadata that accounts had at a stamp, and finds the accounts that had some pairs
//! (J12).
//!
//! The state has the present metadata with an index. An account that had a pair at an earlier stamp
//! either has it still, or has lost it since by an edit, which the journal's index lists.

use std::collections::BTreeSet;

use super::order::OrderedReader;
use super::view::ReadFailure;
use crate::bank::named::{MetadataTable, Topic, pair_hash};
use crate::ledger::{Kind, Metadata, Pairs, Stamp};
use crate::wal::Disk;

/// Returns the metadata of `account` after all stamps up to `at`. `start` is the result of
/// [`OrderedReader::start_of`] for the time of `at`.
pub(super) fn metadata_at<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    table: &MetadataTable,
    account: u32,
    at: Stamp,
    start: u64,
) -> Result<Metadata, ReadFailure> {
    let Some(record) = table.get(account) else { return Ok(Metadata::default()) };

    // The first edit after the stamp has kept what it has replaced.
    let mut from = start;
    while record.since >= at.nanos()
        && let Some(position) = journal.next(Topic::Terms(account), from)?
    {
        let event = journal.source.event(position)?;
        if let Some(edit) = event.entry.filter(|entry| entry.kind == Kind::Metadata && event.stamp > at) {
            return Ok(edit.earlier_metadata().into());
        }
        from = position + 1;
    }
    Ok(record.pairs().into())
}

/// The accounts that may have had all of some pairs at a stamp.
pub(super) struct Holders<'a> {
    table: &'a MetadataTable,
    hashes: Vec<u64>,
    /// The positions of the accounts that have lost one of the pairs since.
    former: BTreeSet<u32>,
}

impl<'a> Holders<'a> {
    /// `start` is the result of [`OrderedReader::start_of`] for the time of the stamp.
    pub(super) fn find<D: Disk>(
        journal: &mut OrderedReader<'_, D>,
        table: &'a MetadataTable,
        pairs: Pairs<'_>,
        start: u64,
    ) -> Result<Holders<'a>, ReadFailure> {
        let hashes: Vec<u64> = pairs.values().map(pair_hash).collect();
        let mut former = BTreeSet::new();
        for hash in &hashes {
            let mut from = start;
            while let Some(position) = journal.next(Topic::LostPair(*hash), from)? {
                let event = journal.source.event(position)?;
                former.extend(event.positions());
                from = position + 1;
                let bytes = event.bytes.len() as u64;
                journal.spend(bytes)?;
            }
        }
        Ok(Holders { table, hashes, former })
    }

    /// Returns the positions of the accounts from `first` on, in ascending order.
    pub(super) fn iter_from(&self, first: u32) -> impl Iterator<Item = u32> {
        let mut from = first;
        let mut present = self.next_present(first);
        std::iter::from_fn(move || {
            if present.is_some_and(|position| position < from) {
                present = self.next_present(from);
            }
            let next = present.into_iter().chain(self.former.range(from..).next().copied()).min()?;
            from = next + 1;
            Some(next)
        })
    }

    /// Returns the first account from `position` on that has all pairs now. Each pair skips to its
    /// next holder in turn, so the rarest one sets the pace.
    fn next_present(&self, mut position: u32) -> Option<u32> {
        let mut agreed = 0;
        for hash in self.hashes.iter().cycle() {
            let next = self.table.next_holder(*hash, position)?;
            agreed = if next == position { agreed + 1 } else { 1 };
            position = next;
            if agreed == self.hashes.len() {
                return Some(position);
            }
        }
        None
    }
}
