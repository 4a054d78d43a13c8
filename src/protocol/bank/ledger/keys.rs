//! The keys of named accounts, which are remembered for ever (L5).
//!
//! A key belongs to one account, and only that account's shard remembers it. The request that uses
//! it first leaves one entry. If that made a reservation, the end of the reservation leaves a
//! second one, so that both requests can be repeated.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ledger::{Kind, Stamp};
use crate::protocol::bank::digest::{LASTING_KEY, halves, share_of, stem};
use crate::protocol::bank::keys::truncate_hash;
use crate::protocol::bank::part::Part;
use crate::protocol::bank::table::{Entry, Stored};
use crate::types::ShardId;

/// The hash of a key, for the account whose name has the hash `account`.
pub(super) fn hash_key(account: u128, key: &[u8]) -> u128 {
    truncate_hash(Sha256::new_with_prefix(account.to_le_bytes()).chain_update(key))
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
    pub(super) fn of(kind: Kind) -> Purpose {
        match kind {
            Kind::Hold { .. } => Purpose::Reserved,
            Kind::Void => Purpose::Released,
            Kind::Cancel => Purpose::Cancelled,
            _ => Purpose::Other,
        }
    }
}

/// A shard's record of one use of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyUse {
    pub(super) key: u128,
    /// The hash of the request.
    pub(super) contents: u128,
    /// The stamp, in two fields that need no padding.
    nanos: u64,
    shard: ShardId,
    /// The position of the account to which the key belongs.
    owner: u32,
    pub(super) purpose: Purpose,
}

impl KeyUse {
    pub(super) fn new(key: u128, owner: u32, contents: u128, purpose: Purpose, stamp: Stamp) -> KeyUse {
        KeyUse { key, contents, nanos: stamp.nanos(), shard: stamp.shard(), owner, purpose }
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp::new(self.nanos, self.shard)
    }
}

impl Entry for KeyUse {
    fn key(&self) -> u128 {
        self.key
    }

    fn share(&self) -> u64 {
        let ([key, rest], [a, b]) = (halves(self.key), halves(self.contents));
        let small = u64::from(self.owner) << 32 | u64::from(self.shard.0) << 8 | self.purpose as u64;
        [rest, a, b, self.nanos, small].into_iter().fold(stem(LASTING_KEY, key), share_of)
    }
}

impl Stored for KeyUse {
    fn sample() -> KeyUse {
        KeyUse::new(0, 0, 0, Purpose::Other, Stamp::ZERO)
    }

    fn part(entries: Vec<KeyUse>) -> Part {
        Part::LastingKeys(entries)
    }
}
