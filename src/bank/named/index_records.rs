//! The records under which the journal's index lists an event.
//!
//! They are computed together with the event, so only a reader or a rebuild of the index has to
//! decode the event for them.

use super::events::{EventHeader, JournalEvent, reference_hash};
use super::metadata::pair_hash;
use super::request_keys::usage_index_hash;
use crate::bank::command::LedgerEntry;
use crate::ledger::fingerprint;

/// An event is *late* if it was applied more than this many nanoseconds after its stamp, by the
/// shard's time.
pub(crate) const LATE_NANOS: u64 = 100_000_000;
/// One event in each interval of this many journal bytes is indexed by its time.
const TIME_INDEX_INTERVAL_BYTES: u64 = 8 * 1024;

/// The kinds of values under which the index lists an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topic {
    /// The event has an idempotency key, or the usage of a request key, with this hash.
    Key(u64),
    /// The event has a line of the account with this index in the shard.
    Account(u32),
    /// The event sets the limit, the state or the metadata of the account with this index in the
    /// shard.
    Terms(u32),
    /// The event was applied long after its stamp.
    Late,
    /// The event is a restore from a backup.
    Restore,
    /// The event is a starting point for searches by time. The value is the shard's time at the
    /// event.
    Time(u64),
    /// The event has or inherits a reference with this hash.
    Reference(u64),
    /// The metadata of the event has a pair with this hash.
    Pair(u64),
    /// The event is an edit by which an account has lost a pair with this hash.
    LostPair(u64),
}

/// A topic and the position of an event. Records sort by topic, and then by position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct IndexRecord(pub u128);

impl IndexRecord {
    const POSITION_BITS: u32 = 62;
    const KIND_SHIFT: u32 = IndexRecord::POSITION_BITS + u64::BITS;
    pub(crate) const MAX_POSITION: u64 = (1 << IndexRecord::POSITION_BITS) - 1;
    /// A sentinel that sorts after every real record.
    pub(crate) const END: IndexRecord = IndexRecord(u128::MAX);

    #[inline]
    pub(crate) fn new(topic: Topic, position: u64) -> IndexRecord {
        let (kind, subject): (u128, u64) = match topic {
            Topic::Key(hash) => (0, hash),
            Topic::Account(account) => (1, account.into()),
            Topic::Terms(account) => (1, 1 << u32::BITS | u64::from(account)),
            Topic::Late => (1, u64::MAX),
            Topic::Restore => (1, u64::MAX - 1),
            Topic::Time(time) => (2, time),
            // A reader compares the texts, so these may share their numbers.
            Topic::Reference(hash) | Topic::Pair(hash) => (3, hash),
            Topic::LostPair(hash) => (3, !hash),
        };
        IndexRecord(
            kind << IndexRecord::KIND_SHIFT
                | u128::from(subject) << IndexRecord::POSITION_BITS
                | u128::from(position),
        )
    }

    /// The position of the event in the journal.
    #[inline]
    pub(crate) fn position(self) -> u64 {
        self.0 as u64 & IndexRecord::MAX_POSITION
    }

    /// Returns the position, if the record has `topic`.
    #[inline]
    pub(crate) fn position_under(self, topic: Topic) -> Option<u64> {
        (self == IndexRecord::new(topic, self.position())).then(|| self.position())
    }

    /// The number that distinguishes the topic from the others of its kind.
    #[inline]
    pub(crate) fn subject(self) -> u64 {
        (self.0 >> IndexRecord::POSITION_BITS) as u64
    }

    /// Returns the hash of the key, if the topic is a key.
    #[inline]
    pub(crate) fn key(self) -> Option<u64> {
        (self.0 >> IndexRecord::KIND_SHIFT == 0).then_some(self.subject())
    }

    /// Returns the position of the account's row, if the topic is [`Topic::Account`].
    #[inline]
    pub(crate) fn account(self) -> Option<u32> {
        let subject = (self.0 >> IndexRecord::POSITION_BITS).checked_sub(1 << u64::BITS)?;
        u32::try_from(subject).ok()
    }

    /// Returns a record with the same topic that sorts after those of all events.
    #[inline]
    pub(crate) fn last_of_topic(self) -> IndexRecord {
        IndexRecord(self.0 | u128::from(IndexRecord::MAX_POSITION))
    }
}

/// Appends the records of the event that takes `positions` of the journal. `accounts` are the row
/// positions of its lines. The `entry` is needed only if it has labels.
#[inline(always)]
pub(super) fn list_event(
    positions: std::ops::Range<u64>,
    event: &EventHeader,
    entry: Option<&LedgerEntry<'_>>,
    accounts: impl Iterator<Item = u32>,
    records: &mut Vec<IndexRecord>,
) {
    let mut list = |topic| records.push(IndexRecord::new(topic, positions.start));
    if let Some(key) = event.details.key {
        list(Topic::Key(key));
    }
    if let Some(entry) = entry.filter(|entry| !entry.request_key.is_empty())
        && (event.details.key.is_some() || entry.key.is_empty())
    {
        list(Topic::Key(usage_index_hash(entry.account, entry.request_key)));
    }
    let reference = entry.and_then(|entry| reference_hash(entry.reference));
    if let Some(reference) = reference.or(event.details.held_reference) {
        list(Topic::Reference(reference));
    }
    if let Some(entry) = entry.filter(|entry| entry.has_section()) {
        // Nearly all rows that an import asks for are new, which the filter of keys answers.
        for hash in entry.import_hashes() {
            list(Topic::Key(fingerprint::index_hash(&hash)));
        }
        let metadata = entry.metadata();
        for pair in metadata.values() {
            list(Topic::Pair(pair_hash(pair)));
        }
        for pair in entry.earlier_metadata().lost_by(metadata) {
            list(Topic::LostPair(pair_hash(pair)));
        }
    }
    for account in accounts {
        list(Topic::Account(account));
        if event.details.terms.is_some() {
            list(Topic::Terms(account));
        }
    }
    if event.details.backup.is_some() {
        list(Topic::Restore);
    }
    if event.shard_time - event.stamp.nanos() > LATE_NANOS {
        list(Topic::Late);
    }
    if positions.start / TIME_INDEX_INTERVAL_BYTES < positions.end / TIME_INDEX_INTERVAL_BYTES {
        list(Topic::Time(event.shard_time));
    }
}

impl JournalEvent<'_> {
    /// Appends the index records of this event, which begins at `position`, to `records`.
    pub(crate) fn list(&self, position: u64, records: &mut Vec<IndexRecord>) {
        let JournalEvent { stamp, shard_time, shard_settled, details, .. } = *self;
        let header = EventHeader { stamp, shard_time, shard_settled, details };
        list_event(
            position..position + self.bytes.len() as u64,
            &header,
            self.entry.as_ref(),
            self.positions(),
            records,
        );
    }
}
