//! The keys of named accounts, which are remembered for ever (L5).
//!
//! A key belongs to one account, and only that account's shard remembers it. The request that uses
//! it first leaves one entry. If that made a reservation, the end of the reservation leaves a
//! second one, so that both requests can be repeated.
//!
//! The state has only the recent entries. For older ones, a leader searches the index of its
//! journal, and writes its [`Finding`] into the block (J3).

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Event;
use crate::ledger::{Kind, Stamp};
use crate::protocol::bank::command::{LedgerEntry, StampRecord};
use crate::protocol::bank::digest::{LASTING_KEY, halves, share_of, stem};
use crate::protocol::bank::keys::truncate_hash;
use crate::protocol::bank::part::Part;
use crate::protocol::bank::table::{Entry, Stored};
use crate::types::ShardId;

/// The hash of a key, with the name of its account.
pub(super) fn hash_key(account: &[u8], key: &[u8]) -> u128 {
    truncate_hash(Sha256::new_with_prefix([account.len() as u8]).chain_update(account).chain_update(key))
}

/// The part of a key's hash that an event records, and by which an index finds the event.
pub(super) fn short_hash(key: u128) -> u64 {
    (key >> u64::BITS) as u64
}

/// The [`Details::key`](super::Details::key) of the events under a key of this account.
pub fn index_hash(account: &[u8], key: &[u8]) -> u64 {
    short_hash(hash_key(account, key))
}

/// Whether such a request ends the reservation under its key.
pub(super) fn ends_reservation(kind: Kind) -> bool {
    matches!(kind, Kind::Post | Kind::Void)
}

/// The hash under which the end of a key's reservation is remembered.
pub(super) fn end_of(key: u128) -> u128 {
    key ^ 1
}

/// The purpose for which a key was used.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// A transaction in doubt has taken the key, and an abort frees it.
    Undecided,
    Reserved,
    /// A reservation was voided, or its time was over.
    Released,
    Cancelled,
    Other,
}

impl Purpose {
    const FINAL: [Purpose; 4] = [Purpose::Reserved, Purpose::Released, Purpose::Cancelled, Purpose::Other];

    pub(super) fn of(kind: Kind) -> Purpose {
        match kind {
            Kind::Hold { .. } => Purpose::Reserved,
            Kind::Void => Purpose::Released,
            Kind::Cancel => Purpose::Cancelled,
            _ => Purpose::Other,
        }
    }
}

/// An earlier use of a key, as it concerns one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Earlier {
    pub purpose: Purpose,
    /// Whether the request repeats it.
    pub is_same: bool,
    pub stamp: Stamp,
}

/// The result of a leader's search for the key of one request. Zeros say that it found nothing.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct Finding {
    /// A [`Purpose`] in the lowest bits, and the flags below.
    code: u8,
    stamp: StampRecord,
}

impl Finding {
    const IS_SAME: u8 = 0x10;
    /// The use is the end of a reservation, so the first one has made that.
    const IS_END: u8 = 0x20;
    const IS_UNCERTAIN: u8 = 0x40;

    /// The finding of a leader that could not read its index or its journal.
    pub fn uncertain() -> Finding {
        Finding { code: Finding::IS_UNCERTAIN, stamp: Stamp::ZERO.into() }
    }

    /// The finding that an event gives for a request. `None` if it has another key, or is of no
    /// concern. Of several findings, the one of the latest event counts.
    pub fn of(request: &LedgerEntry<'_>, event: &Event<'_>) -> Option<Finding> {
        let used = event.entry.filter(|used| (used.account, used.key) == (request.account, request.key))?;
        let is_expiry = event.details.is_expiry;
        let is_end = is_expiry || ends_reservation(used.kind);
        let purpose = if is_expiry { Purpose::Released } else { Purpose::of(used.kind) };
        let is_same = !is_expiry && used.contents == request.contents;
        let code =
            purpose as u8 | (u8::from(is_same) * Finding::IS_SAME) | (u8::from(is_end) * Finding::IS_END);
        (!is_end || ends_reservation(request.kind)).then(|| Finding { code, stamp: event.stamp.into() })
    }

    pub(super) fn is_uncertain(&self) -> bool {
        self.code & Finding::IS_UNCERTAIN != 0
    }

    /// The first use of the key, and the end of its reservation.
    pub(super) fn uses(&self) -> (Option<Earlier>, Option<Earlier>) {
        let purpose =
            Purpose::FINAL.into_iter().find(|purpose| *purpose as u8 == self.code % Finding::IS_SAME);
        let (is_same, stamp) = (self.code & Finding::IS_SAME != 0, self.stamp.get());
        let found = purpose.map(|purpose| Earlier { purpose, is_same, stamp });
        match self.code & Finding::IS_END {
            0 => (found, None),
            _ => (found.map(|end| Earlier { purpose: Purpose::Reserved, ..end }), found),
        }
    }
}

/// A shard's record of one use of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyUse {
    pub(super) key: u128,
    /// The hash of the request.
    pub(super) contents: u128,
    /// The position of its event in the journal. An undecided one is behind all others.
    pub(super) event: u64,
    /// The stamp, in two fields that need no padding.
    nanos: u64,
    shard: ShardId,
    /// The position of the account to which the key belongs.
    owner: u32,
    pub(super) purpose: Purpose,
}

impl KeyUse {
    pub(super) fn new(
        key: u128,
        owner: u32,
        contents: u128,
        purpose: Purpose,
        stamp: Stamp,
        event: u64,
    ) -> KeyUse {
        KeyUse { key, contents, event, nanos: stamp.nanos(), shard: stamp.shard(), owner, purpose }
    }

    /// This use, for a request with that hash.
    pub(super) fn earlier(&self, contents: u128) -> Earlier {
        let stamp = Stamp::new(self.nanos, self.shard);
        Earlier { purpose: self.purpose, is_same: self.contents == contents, stamp }
    }
}

impl Entry for KeyUse {
    /// The state has about a hundred thousand keys. With few buckets, a search stays in the cache.
    const BUCKETS: usize = 1 << 10;

    fn key(&self) -> u128 {
        self.key
    }

    fn share(&self) -> u64 {
        let ([key, rest], [a, b]) = (halves(self.key), halves(self.contents));
        let small = u64::from(self.owner) << 32 | u64::from(self.shard.0) << 8 | self.purpose as u64;
        [rest, a, b, self.event, self.nanos, small].into_iter().fold(stem(LASTING_KEY, key), share_of)
    }
}

impl Stored for KeyUse {
    fn sample() -> KeyUse {
        KeyUse::new(0, 0, 0, Purpose::Other, Stamp::ZERO, 0)
    }

    fn part(entries: Vec<KeyUse>) -> Part {
        Part::LastingKeys(entries)
    }
}
