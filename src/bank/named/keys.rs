//! The keys of named accounts, which are remembered for ever (L5).
//!
//! A key belongs to one account, and only that account's shard remembers it. The request that uses
//! it first leaves one entry. If that made a reservation, the end of the reservation leaves a
//! second one, so that both requests can be repeated.
//!
//! The state has only the recent entries. For older ones, a leader searches the index of its
//! journal, and writes its [`Finding`] into the block (J3).

use serde::{Deserialize, Serialize};

use super::Event;
use crate::bank::command::{Finding, LedgerEntry};
use crate::bank::tables::digest::{LASTING_KEY, fold, halves, share};
use crate::base::hash::sha256;
use crate::base::types::ShardId;
use crate::ledger::{Kind, Stamp};

/// The message whose hash stands for a key. No name of an account has a zero.
#[inline]
fn key_message<'a>(account: &'a [u8], key: &'a [u8]) -> [&'a [u8]; 3] {
    [account, &[0], key]
}

/// The hash of a key, with the name of its account.
pub(super) fn hash_key(account: &[u8], key: &[u8]) -> u128 {
    sha256::truncate(sha256::of(&key_message(account, key)))
}

/// Passes the [hash](hash_key) of each entry's key to `take`, with the entry's number.
#[inline]
pub(super) fn hash_keys<'a>(
    entries: impl Iterator<Item = &'a LedgerEntry<'a>>,
    mut take: impl FnMut(usize, u128),
) {
    let messages = entries.map(|entry| key_message(entry.account, entry.key));
    sha256::of_each(messages, |n, hash| take(n, sha256::truncate(hash)));
}

/// The part of a key's hash that an event records, and by which an index finds the event.
pub(super) fn short_hash(key: u128) -> u64 {
    (key >> u64::BITS) as u64
}

/// The [`Details::key`](super::Details::key) of the events under a key of this account.
pub fn index_hash(account: &[u8], key: &[u8]) -> u64 {
    short_hash(hash_key(account, key))
}

/// Like [`index_hash`], for the key of each entry, and faster.
pub(crate) fn index_hashes<'a>(
    entries: impl Iterator<Item = &'a LedgerEntry<'a>>,
    mut take: impl FnMut(u64),
) {
    hash_keys(entries, |_, key| take(short_hash(key)));
}

/// The number by which a shard recognises the repetition of a request under its key (L5). `other`
/// is the position of the account that does not own the request, if that is in this shard.
///
/// The key implies its owner, so a single transfer inside the shard fits into the number as it is.
/// Other requests need a hash, which the caller may have. That includes a reservation, whose
/// receiver may be opened later.
#[inline]
pub(super) fn contents_of(entry: &LedgerEntry<'_>, other: Option<u32>, hash: Option<u128>) -> u128 {
    if entry.blocks_key() {
        return 0;
    }
    let other = other.filter(|_| entry.kind == Kind::Transfer && !entry.is_list());
    let Some((other, only)) = other.zip(entry.transfers().next()) else {
        return hash.unwrap_or_else(|| entry.contents()) | 1;
    };
    let flags = u32::from(entry.is_forced) << 2 | u32::from(only.from == entry.account) << 1;
    u128::from(only.amount) << 64 | u128::from(other) << 32 | u128::from(flags)
}

/// The contents of a `HOLD` of which a recovery or an import has found only the `POST` (R2, L9).
/// No request has them, and every `HOLD` repeats them.
pub(super) const LOST_HOLD: u128 = 2;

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
    /// A [`Finding`] keeps 0 for an unused key.
    Reserved = 1,
    /// A reservation was voided, or its time was over.
    Released,
    Cancelled,
    Other,
}

impl Purpose {
    const ALL: [Purpose; 4] = [Purpose::Reserved, Purpose::Released, Purpose::Cancelled, Purpose::Other];

    pub(super) fn of(entry: &LedgerEntry<'_>) -> Purpose {
        match entry.kind {
            Kind::Hold { .. } => Purpose::Reserved,
            Kind::Void => Purpose::Released,
            Kind::Cancel if !entry.blocks_key() => Purpose::Cancelled,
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
        if used.blocks_key() {
            let code = Purpose::Other as u8 | (u8::from(request.blocks_key()) * Finding::IS_SAME);
            return Some(Finding { code, stamp: event.stamp.into() });
        }
        if event.details.is_mended && !ends_reservation(request.kind) {
            let is_same = matches!(request.kind, Kind::Hold { .. });
            let code = Purpose::Reserved as u8 | (u8::from(is_same) * Finding::IS_SAME);
            return Some(Finding { code, stamp: event.stamp.into() });
        }
        let is_expiry = event.details.is_expiry;
        let is_end = is_expiry || ends_reservation(used.kind);
        let purpose = if is_expiry { Purpose::Released } else { Purpose::of(&used) };
        let is_same = !is_expiry && used.contents() == request.contents();
        let code =
            purpose as u8 | (u8::from(is_same) * Finding::IS_SAME) | (u8::from(is_end) * Finding::IS_END);
        (!is_end || ends_reservation(request.kind)).then(|| Finding { code, stamp: event.stamp.into() })
    }

    pub(super) fn is_uncertain(&self) -> bool {
        self.code & Finding::IS_UNCERTAIN != 0
    }

    /// The first use of the key, and the end of its reservation.
    pub(super) fn uses(&self) -> (Option<Earlier>, Option<Earlier>) {
        let purpose = Purpose::ALL.into_iter().find(|purpose| *purpose as u8 == self.code % Finding::IS_SAME);
        let is_same = self.code & Finding::IS_SAME != 0;
        let stamp = self.stamp.get();
        let found = purpose.map(|purpose| Earlier { purpose, is_same, stamp });
        match self.code & Finding::IS_END {
            0 => (found, None),
            _ => (found.map(|end| Earlier { purpose: Purpose::Reserved, ..end }), found),
        }
    }
}

/// A shard's record of one use of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct KeyUse {
    pub(super) key: u128,
    /// See [`contents_of`].
    contents: u128,
    /// The position of its event in the journal.
    pub(super) event: u64,
    /// The stamp, in two fields that need no padding.
    nanos: u64,
    shard: ShardId,
    purpose: Purpose,
}

impl KeyUse {
    pub(super) fn new(key: u128, contents: u128, purpose: Purpose, stamp: Stamp, event: u64) -> KeyUse {
        KeyUse { key, contents, event, nanos: stamp.nanos(), shard: stamp.shard(), purpose }
    }

    /// Whether a reservation has ended without a payment.
    pub(super) fn is_release(&self) -> bool {
        self.purpose == Purpose::Released
    }

    /// This use, for a request with these contents.
    pub(super) fn earlier(&self, kind: Kind, contents: u128) -> Earlier {
        let stamp = Stamp::new(self.nanos, self.shard);
        let is_same =
            self.contents == contents || self.contents == LOST_HOLD && matches!(kind, Kind::Hold { .. });
        Earlier { purpose: self.purpose, is_same, stamp }
    }

    #[inline]
    pub(in crate::bank) fn share(&self) -> u64 {
        let [key, rest] = halves(self.key);
        let [a, b] = halves(self.contents);
        let small = u64::from(self.shard.0) << 8 | self.purpose as u64;
        share(LASTING_KEY, fold(fold(key, rest), fold(a, b)), fold(fold(self.event, self.nanos), small))
    }
}
