//! The idempotency keys of named accounts, which are remembered forever (L5).
//!
//! A key belongs to one account, its *owner*, and only that account's shard remembers it. The first
//! request that takes effect under the key leaves one [`KeyUseRecord`]. If that request made a
//! reservation, the end of the reservation leaves a second record, so that both requests can be
//! retried.
//!
//! The state has only the recent records. For older ones, a leader searches the index of its
//! journal, and writes its [`KeyFinding`] into the block (J3).

use serde::{Deserialize, Serialize};

use super::JournalEvent;
use super::request_keys::Claimant;
use crate::bank::command::{EntryTransfer, KeyFinding, LedgerEntry};
use crate::bank::tables::digest::{NAMED_KEY, contribution, fold, halves};
use crate::base::hash::sha256;
use crate::base::types::ShardId;
use crate::ledger::{Kind, Stamp};

/// Returns the input of a key's hash. The separator is unambiguous, because no account name
/// contains a zero byte.
#[inline]
fn key_message<'a>(account: &'a [u8], key: &'a [u8]) -> [&'a [u8]; 3] {
    [account, &[0], key]
}

/// Hashes a key together with the name of its account.
pub(super) fn hash_key(account: &[u8], key: &[u8]) -> u128 {
    sha256::truncate(sha256::of(&key_message(account, key)))
}

/// Calls `take` with the index of each entry and the [hash](hash_key) of its key.
#[inline]
pub(super) fn hash_keys<'a>(
    entries: impl Iterator<Item = &'a LedgerEntry<'a>>,
    mut take: impl FnMut(usize, u128),
) {
    let messages = entries.map(|entry| key_message(entry.account, entry.key));
    sha256::of_each(messages, |n, hash| take(n, sha256::truncate(hash)));
}

/// Returns the part of a key's hash that an event records, and by which the journal's index finds
/// the event.
pub(super) fn short_hash(key: u128) -> u64 {
    (key >> u64::BITS) as u64
}

/// Returns the [`EventDetails::key`](super::EventDetails::key) of the events that use `key` of
/// `account`.
pub fn index_hash(account: &[u8], key: &[u8]) -> u64 {
    short_hash(hash_key(account, key))
}

/// Like [`index_hash`], but faster for many keys: calls `take` with the hash for each entry.
pub(crate) fn index_hashes<'a>(
    entries: impl Iterator<Item = &'a LedgerEntry<'a>>,
    mut take: impl FnMut(u64),
) {
    hash_keys(entries, |_, key| take(short_hash(key)));
}

/// Returns the *contents* of a request: the number by which a shard recognises a retry under the
/// same key (L5). `other` is the position of the transfer's account that does not own the key, if
/// that account is in this shard.
///
/// The key implies its owner, so a single transfer inside the shard fits into the number without
/// hashing. Other requests need their hash. These include a reservation, whose receiver may be
/// opened later.
pub(super) fn contents_of(entry: &LedgerEntry<'_>, other: Option<u32>) -> u128 {
    contents_from(entry, entry.transfers().next().as_ref(), other, None)
}

/// Like [`contents_of`], for a caller that has the entry's `first` transfer, and may have its
/// `hash`.
#[inline(always)]
pub(super) fn contents_from(
    entry: &LedgerEntry<'_>,
    first: Option<&EntryTransfer<'_>>,
    other: Option<u32>,
    hash: Option<u128>,
) -> u128 {
    if entry.blocks_key() {
        return 0;
    }
    let is_single_transfer = entry.kind == Kind::Transfer && !entry.is_list();
    let other = if is_single_transfer { other } else { None };
    let Some((other, only)) = other.zip(first) else {
        return hash.unwrap_or_else(|| entry.request_hash()) | 1;
    };
    let flags = u32::from(entry.is_forced) << 2 | u32::from(entry.is_owner(only.from)) << 1;
    u128::from(only.amount) << 64 | u128::from(other) << 32 | u128::from(flags)
}

/// The contents that are recorded for a `HOLD` if a recovery or an import has found only its `POST`
/// (R2, L9). No real request has this value, and every `HOLD` is treated as a retry of it.
pub(super) const LOST_HOLD: u128 = 2;

/// Whether a request of this kind ends the reservation under its key.
pub(super) fn ends_reservation(kind: Kind) -> bool {
    matches!(kind, Kind::Post | Kind::Void)
}

/// Returns the hash under which the end of the reservation under `key` is remembered.
pub(super) fn reservation_end_hash(key: u128) -> u128 {
    key ^ 1
}

/// The purpose for which a key was used.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) enum KeyPurpose {
    /// A `HOLD` made a reservation. The values begin at 1, because 0 means an unused key in a
    /// [`KeyFinding`].
    Reserved = 1,
    /// A reservation was voided or has expired.
    Released,
    Cancelled,
    /// Any other use, such as a payment, or a recovery that blocks the key (R4).
    Other,
}

impl KeyPurpose {
    const ALL: [KeyPurpose; 4] =
        [KeyPurpose::Reserved, KeyPurpose::Released, KeyPurpose::Cancelled, KeyPurpose::Other];

    pub(super) fn of(entry: &LedgerEntry<'_>) -> KeyPurpose {
        match entry.kind {
            Kind::Hold { .. } => KeyPurpose::Reserved,
            Kind::Void => KeyPurpose::Released,
            Kind::Cancel if !entry.blocks_key() => KeyPurpose::Cancelled,
            _ => KeyPurpose::Other,
        }
    }
}

/// An earlier use of a key, compared with the current request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EarlierUse {
    pub purpose: KeyPurpose,
    /// Whether the current request is a retry of that use.
    pub is_same: bool,
    pub claimant: Claimant,
    pub stamp: Stamp,
}

impl KeyFinding {
    const PURPOSE: u8 = 0x07;
    /// The use that was found has [no request key](Claimant::Missing).
    const LACKS_CLAIMANT: u8 = 0x08;
    const IS_SAME: u8 = 0x10;
    /// The use that was found is the end of a reservation, which implies that the key's first use
    /// made the reservation.
    const IS_END: u8 = 0x20;
    const IS_UNCERTAIN: u8 = 0x40;
    const IS_REQUEST_KEY_CANCELLED: u8 = 0x80;

    /// Returns the finding of a search that has found nothing relevant.
    pub(crate) fn nothing() -> KeyFinding {
        KeyFinding { code: 0, stamp: Stamp::ZERO.into() }
    }

    /// Returns the finding of a leader that could not read its index or its journal.
    pub fn uncertain() -> KeyFinding {
        KeyFinding { code: KeyFinding::IS_UNCERTAIN, stamp: Stamp::ZERO.into() }
    }

    /// Returns the finding with which a leader refuses a `HOLD` while its time is in doubt (L4). To
    /// the shard's rules, it is just uncertain, because they ignore the stamp of such a finding.
    pub(crate) fn time_in_doubt() -> KeyFinding {
        KeyFinding { stamp: Stamp::MAX.into(), ..KeyFinding::uncertain() }
    }

    /// Returns the finding that `event` gives for `request`, or `None` if the event has another key
    /// or is irrelevant to the request. If several events give a finding, the latest one applies.
    pub fn of(request: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> Option<KeyFinding> {
        let used = event.entry.filter(|used| (used.account, used.key) == (request.account, request.key))?;
        if used.blocks_key() {
            let code = KeyPurpose::Other as u8 | (u8::from(request.blocks_key()) * KeyFinding::IS_SAME);
            return Some(KeyFinding { code, stamp: event.stamp.into() });
        }
        if event.details.is_stand_in && !ends_reservation(request.kind) {
            let is_same = matches!(request.kind, Kind::Hold { .. });
            let code = KeyPurpose::Reserved as u8 | (u8::from(is_same) * KeyFinding::IS_SAME);
            return Some(KeyFinding { code, stamp: event.stamp.into() });
        }
        let is_expiry = event.details.is_expiry;
        let is_end = is_expiry || ends_reservation(used.kind);
        let purpose = if is_expiry { KeyPurpose::Released } else { KeyPurpose::of(&used) };
        let claimant = Claimant::of(request, &used);
        let is_same =
            !is_expiry && used.request_hash() == request.request_hash() && claimant != Claimant::Other;
        let code = purpose as u8
            | (u8::from(claimant == Claimant::Missing) * KeyFinding::LACKS_CLAIMANT)
            | (u8::from(is_same) * KeyFinding::IS_SAME)
            | (u8::from(is_end) * KeyFinding::IS_END);
        (!is_end || ends_reservation(request.kind)).then(|| KeyFinding { code, stamp: event.stamp.into() })
    }

    /// Like [`KeyFinding::of`], for a `CANCEL` and an event that may have its key as a request key.
    pub(crate) fn of_usage(cancel: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> Option<KeyFinding> {
        event.entry.filter(|used| (used.account, used.request_key) == (cancel.account, cancel.key))?;
        Some(KeyFinding { code: KeyPurpose::Other as u8, stamp: event.stamp.into() })
    }

    /// Like [`KeyFinding::of`], for the request key of `request`. The result has to be
    /// [joined](KeyFinding::join) with the finding for the first key.
    pub(crate) fn of_request_key(request: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> Option<KeyFinding> {
        let used =
            event.entry.filter(|used| (used.account, used.key) == (request.account, request.request_key))?;
        let code = u8::from(used.cancels_key()) * KeyFinding::IS_REQUEST_KEY_CANCELLED;
        Some(KeyFinding { code, ..KeyFinding::nothing() })
    }

    /// Adds the finding for the request key to this one, which is for the first key.
    pub(crate) fn join(self, of_request_key: KeyFinding) -> KeyFinding {
        KeyFinding { code: self.code | of_request_key.code, ..self }
    }

    pub(super) fn has_cancelled_request_key(&self) -> bool {
        self.code & KeyFinding::IS_REQUEST_KEY_CANCELLED != 0
    }

    pub(super) fn is_uncertain(&self) -> bool {
        self.code & KeyFinding::IS_UNCERTAIN != 0
    }

    /// Returns the first use of the key and the end of its reservation, as far as they were found.
    #[inline(always)]
    pub(super) fn uses(&self) -> (Option<EarlierUse>, Option<EarlierUse>) {
        if self.code & KeyFinding::PURPOSE == 0 {
            return (None, None);
        }
        let purpose =
            KeyPurpose::ALL.into_iter().find(|purpose| *purpose as u8 == self.code & KeyFinding::PURPOSE);
        let is_same = self.code & KeyFinding::IS_SAME != 0;
        let stamp = self.stamp.get();
        let claimant =
            if self.code & KeyFinding::LACKS_CLAIMANT == 0 { Claimant::Same } else { Claimant::Missing };
        let found = purpose.map(|purpose| EarlierUse { purpose, is_same, claimant, stamp });
        match self.code & KeyFinding::IS_END {
            0 => (found, None),
            _ => (found.map(|end| EarlierUse { purpose: KeyPurpose::Reserved, ..end }), found),
        }
    }
}

/// A shard's record of one use of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct KeyUseRecord {
    /// See [`hash_key`], [`reservation_end_hash`] and [request keys](super::request_keys).
    pub(super) key: u128,
    /// See [`contents_of`].
    contents: u128,
    /// The journal position of the event that used the key.
    pub(super) event: u64,
    /// The stamp is stored as `nanos` and `shard`, which avoids padding.
    nanos: u64,
    shard: ShardId,
    purpose: KeyPurpose,
}

impl KeyUseRecord {
    pub(super) fn new(
        key: u128,
        contents: u128,
        purpose: KeyPurpose,
        stamp: Stamp,
        event: u64,
    ) -> KeyUseRecord {
        KeyUseRecord { key, contents, event, nanos: stamp.nanos(), shard: stamp.shard(), purpose }
    }

    /// Whether this use ended a reservation without a payment.
    pub(super) fn is_release(&self) -> bool {
        self.purpose == KeyPurpose::Released
    }

    pub(super) fn is_cancellation(&self) -> bool {
        self.purpose == KeyPurpose::Cancelled
    }

    pub(super) fn has_contents(&self, contents: u128) -> bool {
        self.contents == contents
    }

    /// Compares this use with a request that has the given `kind` and `contents`.
    pub(super) fn earlier(&self, kind: Kind, contents: u128, claimant: Claimant) -> EarlierUse {
        let stamp = Stamp::new(self.nanos, self.shard);
        let is_same =
            self.contents == contents || self.contents == LOST_HOLD && matches!(kind, Kind::Hold { .. });
        EarlierUse { purpose: self.purpose, is_same: is_same && claimant != Claimant::Other, claimant, stamp }
    }

    #[inline]
    pub(in crate::bank) fn contribution(&self) -> u64 {
        let [key, rest] = halves(self.key);
        let [a, b] = halves(self.contents);
        let small = u64::from(self.shard.0) << 8 | self.purpose as u64;
        contribution(NAMED_KEY, fold(fold(key, rest), fold(a, b)), fold(fold(self.event, self.nanos), small))
    }
}
