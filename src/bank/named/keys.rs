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
use super::retries::differing_field;
use crate::bank::command::{EntryTransfer, KeyFinding, LedgerEntry};
use crate::bank::levels::Feature;
use crate::bank::tables::digest::{NAMED_KEY, contribution, fold, halves};
use crate::base::config::Rules;
use crate::base::hash::sha256;
use crate::base::types::ShardId;
use crate::ledger::{Decline, Field, Kind, Refusal, Stamp};

/// Returns the input of a key's hash. The separator is unambiguous, because no account name
/// contains a zero byte.
#[inline]
fn key_message<'a>(account: &'a [u8], key: &'a [u8]) -> [&'a [u8]; 3] {
    [account, &[0], key]
}

/// Hashes a key together with the name of its account.
pub(crate) fn hash_key(account: &[u8], key: &[u8]) -> u128 {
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
pub(crate) fn short_hash(key: u128) -> u64 {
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
/// hashing. Other requests need their hash. These include a reservation, whose receiver could be
/// opened later below level 10.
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
    if entry.kind == Kind::Cancel
        && let Some(refusal) = entry.refusal()
    {
        return refusal.to_bits();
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
    /// A request was finally refused. The contents are its [`Refusal`].
    Refused,
}

impl KeyPurpose {
    const ALL: [KeyPurpose; 5] = [
        KeyPurpose::Reserved,
        KeyPurpose::Released,
        KeyPurpose::Cancelled,
        KeyPurpose::Other,
        KeyPurpose::Refused,
    ];

    pub(super) fn of(entry: &LedgerEntry<'_>) -> KeyPurpose {
        match entry.kind {
            Kind::Hold { .. } => KeyPurpose::Reserved,
            Kind::Void => KeyPurpose::Released,
            Kind::Cancel if entry.refusal().is_some() => KeyPurpose::Refused,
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
    /// The refusal that the key records, if it is that of the current request.
    pub refusal: Option<Decline>,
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
    /// The request is the retry of one that was finally refused. The time of the stamp then holds
    /// the decline.
    const REFUSED_AGAIN: u8 = 6;

    /// The bits of the stamp's shard that hold its number. The others are these flags.
    const SHARD: u16 = 0x07ff;
    /// Another request has used the request key.
    const IS_REQUEST_KEY_TAKEN: u16 = 0x0800;
    /// The leader has compared the fields with the original's. The one that differs, if any, is in
    /// the bits from [`KeyFinding::FIELD_SHIFT`] on.
    const IS_COMPARED: u16 = 0x1000;
    const FIELD_SHIFT: u32 = 13;

    fn flags(&self) -> u16 {
        if self.is_uncertain() { 0 } else { self.stamp.get().shard().0 & !KeyFinding::SHARD }
    }

    fn with_flags(self, flags: u16) -> KeyFinding {
        let stamp = self.stamp.get();
        KeyFinding { stamp: Stamp::new(stamp.nanos(), ShardId(stamp.shard().0 | flags)).into(), ..self }
    }

    fn refused_again(refusal: Refusal) -> KeyFinding {
        let decline = Stamp::new(refusal.decline().to_bits().into(), ShardId(0));
        KeyFinding { code: KeyFinding::REFUSED_AGAIN, stamp: decline.into() }
    }

    /// The final refusal of the request, if the leader has found one.
    #[inline]
    pub(super) fn refusal(&self) -> Option<Decline> {
        let is_refused = self.code & KeyFinding::PURPOSE == KeyFinding::REFUSED_AGAIN;
        is_refused.then(|| Decline::from_bits(self.stamp.get().nanos() as u32)).flatten()
    }

    /// Adds the result of comparing the fields of `request` with those of `original`, the event of
    /// the request that it seems to retry (L16).
    pub(crate) fn compared(self, request: &LedgerEntry<'_>, original: &JournalEvent<'_>) -> KeyFinding {
        // The true original may be applied after this search: the end of an open reservation, or a
        // replayed post that replaces a release (L9).
        let used = original.entry.map(|used| used.kind);
        let is_last_use = match request.kind {
            Kind::Post => used == Some(Kind::Post),
            Kind::Void => original.details.is_expiry || used.is_some_and(ends_reservation),
            _ => true,
        };
        if !is_last_use {
            return self;
        }

        let field = differing_field(request, original).map_or(0, |field| field as u16);
        self.with_flags(KeyFinding::IS_COMPARED | field << KeyFinding::FIELD_SHIFT)
    }

    pub(super) fn is_compared(&self) -> bool {
        self.flags() & KeyFinding::IS_COMPARED != 0
    }

    pub(super) fn differing_field(&self) -> Option<Field> {
        Field::from_code((self.flags() >> KeyFinding::FIELD_SHIFT) as u8)
    }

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
        if let Some(refusal) =
            used.refusal().filter(|refusal| request.has_got(*refusal) && !request.has_own_key())
        {
            return Some(KeyFinding::refused_again(refusal));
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

    /// Like [`KeyFinding::of`], for an event that may have the key of `request` as its request key.
    pub(crate) fn of_usage(request: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> Option<KeyFinding> {
        event.entry.filter(|used| (used.account, used.request_key) == (request.account, request.key))?;
        Some(KeyFinding { code: KeyPurpose::Other as u8, stamp: event.stamp.into() })
    }

    /// Like [`KeyFinding::of`], for an event that may have the request key of `request` as either
    /// of its keys. The result has to be [joined](KeyFinding::join) with the finding for the first
    /// key.
    pub(crate) fn of_request_key(request: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> Option<KeyFinding> {
        let used = event.entry.filter(|used| used.account == request.account)?;
        let taken = KeyFinding::nothing().with_flags(KeyFinding::IS_REQUEST_KEY_TAKEN);
        if used.key != request.request_key {
            return (used.request_key == request.request_key).then_some(taken);
        }
        Some(match used.refusal() {
            Some(refusal) if request.has_got(refusal) => KeyFinding::refused_again(refusal),
            None if used.cancels_key() => {
                KeyFinding { code: KeyFinding::IS_REQUEST_KEY_CANCELLED, ..KeyFinding::nothing() }
            }
            _ => taken,
        })
    }

    /// Adds the finding for the request key to this one, which is for the first key. Servers that
    /// know only level 9 would misread the flags, so only the `rules` that need them get them.
    pub(crate) fn join(self, of_request_key: KeyFinding, rules: Rules) -> KeyFinding {
        if of_request_key.refusal().is_some() {
            return of_request_key;
        }
        let flags = if rules.has(Feature::OneOutcome) { of_request_key.flags() } else { 0 };
        KeyFinding { code: self.code | of_request_key.code, ..self }.with_flags(flags)
    }

    pub(super) fn has_taken_request_key(&self) -> bool {
        self.flags() & KeyFinding::IS_REQUEST_KEY_TAKEN != 0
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
        let refusal = self.refusal();
        let purpose =
            KeyPurpose::ALL.into_iter().find(|purpose| *purpose as u8 == self.code & KeyFinding::PURPOSE);
        let purpose = refusal.map_or(purpose, |_| Some(KeyPurpose::Refused));
        let is_same = self.code & KeyFinding::IS_SAME != 0;
        let stamp = self.stamp.get();
        let stamp = Stamp::new(stamp.nanos(), ShardId(stamp.shard().0 & KeyFinding::SHARD));
        let claimant =
            if self.code & KeyFinding::LACKS_CLAIMANT == 0 { Claimant::Same } else { Claimant::Missing };
        let found = purpose.map(|purpose| EarlierUse { purpose, is_same, claimant, stamp, refusal });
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

    /// The refusal that this use records, if it is that of `request`.
    pub(super) fn refusal_of(&self, request: &LedgerEntry<'_>) -> Option<Decline> {
        let refusal = (self.purpose == KeyPurpose::Refused).then(|| Refusal::from_bits(self.contents))??;
        request.has_got(refusal).then(|| refusal.decline())
    }

    /// Compares this use with `request`, which has the given `contents`.
    pub(super) fn earlier(
        &self,
        request: &LedgerEntry<'_>,
        contents: u128,
        claimant: Claimant,
    ) -> EarlierUse {
        let is_same = self.contents == contents
            || self.contents == LOST_HOLD && matches!(request.kind, Kind::Hold { .. });
        EarlierUse {
            purpose: self.purpose,
            is_same: is_same && claimant != Claimant::Other,
            claimant,
            stamp: Stamp::new(self.nanos, self.shard),
            refusal: self.refusal_of(request).filter(|_| !request.has_own_key()),
        }
    }

    #[inline]
    pub(in crate::bank) fn contribution(&self) -> u64 {
        let [key, rest] = halves(self.key);
        let [a, b] = halves(self.contents);
        let small = u64::from(self.shard.0) << 8 | self.purpose as u64;
        contribution(NAMED_KEY, fold(fold(key, rest), fold(a, b)), fold(fold(self.event, self.nanos), small))
    }
}
