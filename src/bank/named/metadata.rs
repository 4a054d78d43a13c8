//! The present metadata of the named accounts of a shard, and the index that finds an account by a
//! pair (J12). The journal has the earlier metadata.
//!
//! Both are persistent trees, so a snapshot or a query takes a copy in constant time.

use immutable_chunkmap::map::MapS;
use immutable_chunkmap::set::SetS;
use serde::{Deserialize, Serialize};

use super::events::{EventBuffer, EventDetails};
use super::plan::OwnKey;
use super::{Ledger, NamedLeg};
use crate::bank::command::LedgerEntry;
use crate::bank::tables::digest::{DigestSum, NAMED_METADATA, bytes_contribution, contribution};
use crate::bank::tables::{ImpossibleState, PART_LENGTH_BYTES, StateTable, part_bytes};
use crate::base::hash::sha256;
use crate::base::types::Value;
use crate::ledger::section::Tag;
use crate::ledger::{Kind, Metadata, Pairs, Stamp};

/// The most records in one part of an image.
const PART_RECORDS: usize = 128;

/// Returns the hash under which a pair is indexed. No text begins with the first byte, so a pair
/// and a reference never have the same input.
pub(crate) fn pair_hash((name, value): (&[u8], &[u8])) -> u64 {
    sha256::truncate(sha256::of(&[&[0xff, name.len() as u8], name, value])) as u64
}

/// The metadata of an account that has ever had some.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct MetadataRecord {
    /// The position of the account's row.
    position: u32,
    /// The time of the stamp at which the account got this metadata.
    pub since: u64,
    pairs: Value,
}

impl MetadataRecord {
    /// The encoded size of a record without its pairs.
    const HEAD_BYTES: usize = size_of::<u32>() + 2 * size_of::<u64>();

    pub(crate) fn pairs(&self) -> Pairs<'_> {
        Pairs(&self.pairs.0)
    }

    pub(in crate::bank) fn contribution(&self) -> u64 {
        bytes_contribution(contribution(NAMED_METADATA, self.position.into(), self.since), &self.pairs.0)
    }

    fn bytes(&self) -> u64 {
        (MetadataRecord::HEAD_BYTES + self.pairs.len()) as u64
    }
}

/// The records include those of dead rows, which a list from before the cut needs (G9).
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct MetadataTable {
    records: MapS<u32, MetadataRecord>,
    /// The [hash](pair_hash) of each pair, with the position of its account.
    holders: SetS<(u64, u32)>,
    digest_sum: DigestSum,
    record_bytes: u64,
    /// The position at which an image continues.
    next_in_image: u32,
}

impl MetadataTable {
    #[inline]
    pub(crate) fn get(&self, position: u32) -> Option<&MetadataRecord> {
        self.records.get(&position)
    }

    /// Returns the present metadata of an account.
    pub(crate) fn of(&self, position: u32) -> Pairs<'_> {
        self.get(position).map(MetadataRecord::pairs).unwrap_or_default()
    }

    /// Returns the first account, from the position `first` on, that has a pair with `hash`.
    pub(crate) fn next_holder(&self, hash: u64, first: u32) -> Option<u32> {
        self.holders.range((hash, first)..=(hash, u32::MAX)).next().map(|(_, position)| *position)
    }

    /// Applies the metadata of an opening or an edit.
    pub(super) fn edit(&mut self, position: u32, stamp: Stamp, edit: Pairs<'_>) {
        if !edit.is_empty() {
            let pairs = Value::from_slice(self.of(position).edited(edit).pairs().0);
            self.insert(MetadataRecord { position, since: stamp.nanos(), pairs });
        }
    }

    fn insert(&mut self, record: MetadataRecord) {
        let position = record.position;
        let old = self.records.insert_cow(position, record.clone());
        self.digest_sum.add(record.contribution());
        self.record_bytes += record.bytes();
        if let Some(old) = &old {
            self.digest_sum.remove(old.contribution());
            self.record_bytes -= old.bytes();
        }

        let before = old.as_ref().map(MetadataRecord::pairs).unwrap_or_default();
        for lost in before.missing_from(record.pairs()) {
            self.holders.remove_cow(&(pair_hash(lost), position));
        }
        for gained in record.pairs().missing_from(before) {
            self.holders.insert_cow((pair_hash(gained), position));
        }
    }

    /// Adds records from an image, in a shard that has `accounts` rows.
    pub(super) fn restore(&mut self, all: Vec<MetadataRecord>, accounts: u32) -> Result<(), ImpossibleState> {
        for record in all {
            if record.position >= accounts || !record.pairs().is_valid() || record.pairs().has_removals() {
                return Err(ImpossibleState("some metadata does not fit its account"));
            }
            self.insert(record);
        }
        Ok(())
    }

    fn part_records(max_part_bytes: usize) -> usize {
        let space = PART_LENGTH_BYTES + max_part_bytes - part_bytes(&Vec::<MetadataRecord>::new()) as usize;
        (space / (MetadataRecord::HEAD_BYTES + Metadata::MAX_ENCODED_BYTES)).clamp(1, PART_RECORDS)
    }
}

impl StateTable for MetadataTable {
    type Part = Vec<MetadataRecord>;

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, max_part_bytes: usize) -> u64 {
        let parts = self.records.len().div_ceil(MetadataTable::part_records(max_part_bytes)) as u64;
        parts * part_bytes(&Vec::<MetadataRecord>::new()) + self.record_bytes
    }

    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let rest = self.records.range(self.next_in_image..).map(|(_, record)| record.clone());
        let part = Vec::from_iter(rest.take(MetadataTable::part_records(max_part_bytes)));
        self.next_in_image = part.last()?.position + 1;
        write(part);
        Some(())
    }

    /// A copy owns only the nodes that have changed since it was taken, so it is dropped at once.
    fn free_some(&mut self) -> Option<()> {
        None
    }
}

impl Ledger {
    /// The present metadata of all accounts. A clone shares its memory.
    pub(crate) fn metadata(&self) -> &MetadataTable {
        &self.metadata
    }

    /// Whether the account at `position` stays within the limits of metadata after `edit`.
    pub(super) fn has_room_for_edit(&self, position: u32, edit: Pairs<'_>) -> bool {
        self.metadata.of(position).edited(edit).pairs().check().is_ok()
    }

    /// Applies an edit to the account at `position`. Its event keeps the metadata that it replaces.
    #[cold]
    pub(super) fn commit_edit(
        &mut self,
        stamp: Stamp,
        edit: &LedgerEntry<'_>,
        key: Option<OwnKey>,
        position: u32,
        events: &mut EventBuffer,
    ) {
        let bytes =
            edit.with_section(&edit.section().with(Tag::EarlierMetadata, self.metadata.of(position).0));
        let entry = LedgerEntry::decode(&bytes).expect("it was just encoded");
        self.metadata.edit(position, stamp, edit.metadata());

        let row = self.accounts.get(position);
        let details = EventDetails { terms: Some((row.limit, row.state)), ..EventDetails::default() };
        self.take_effect(stamp, details, &entry, key, &[NamedLeg::on(position)], events);
    }

    /// Repeats what an event of another journal has done to the metadata of its account.
    pub(super) fn replay_metadata(&mut self, position: u32, stamp: Stamp, entry: &LedgerEntry<'_>) {
        if matches!(entry.kind, Kind::Open(_) | Kind::Metadata) {
            self.metadata.edit(position, stamp, entry.metadata());
        }
    }
}
