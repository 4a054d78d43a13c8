//! The *entry*: one shard's part of a transaction of named accounts, as the log and the journal
//! store it. Its *owner* is the account to which the request and its idempotency key belong.
//!
//! ```text
//! entry      head, [extras], [hash], then the owner's name, the key, the user and the memo, then
//!            [length u8 and reference], [reversed stamp or key of a post],
//!            [length u8 and request key], [length u16 and section], and the transfers
//! transfer   [index u16], the lengths of both names u8, the amount as a varint, then
//!            the names of sender and receiver
//! ```
//!
//! Every byte is sent, checked and stored several times, so an entry leaves out whatever can be
//! derived from the rest. Most entries have no extras, and omit the name of their owner. Only a
//! *list*, a request of several transfers, stores the index of each transfer and the hash of the
//! whole request. It needs them because below level 6 a shard gets only the transfers that concern
//! it.
//!
//! The [section](crate::ledger::section) has all optional fields that are newer than the request
//! key. It exists from level 9 on.

use std::mem::offset_of;

use smallvec::SmallVec;
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::base::hash::sha256;
use crate::base::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, ShardId, Transfer};
use crate::base::varint::{self, VarintWriter};
use crate::ledger::fingerprint::{Fingerprint, RowHash};
use crate::ledger::reversal::{is_reversal_key, original_hash_in};
use crate::ledger::section::{Section, Tag};
use crate::ledger::{
    Account, Amount, Cause, Date, Decline, Direction, Entry, EntryKind, Handling, Kind, Labels, Limit, Link,
    NamedTransfer, Pairs, Refusal, Request, Stamp, is_world,
};

/// The fixed-size beginning of an entry. The `*_bytes` fields are the lengths of the texts.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct EntryHeader {
    /// The size of the whole entry in bytes.
    bytes: U32,
    /// The kind of request in the lowest bits, and [`FLAGS`] in the others.
    code: u8,
    /// The length of the owner's name, or 0 if the name is omitted. The owner is then the sender of
    /// the only transfer, or its receiver if the sender is `world`.
    account_bytes: u8,
    key_bytes: u8,
    user_bytes: u8,
}

const IS_FORCED: u8 = 0x10;
const HAS_EXTRAS: u8 = 0x20;
const IS_LIST: u8 = 0x40;
const IS_DRY_RUN: u8 = 0x80;
/// The meaning of the same bit on the way from a client to the coordinator, which replaces it.
const KEEPS_KEY: u8 = IS_DRY_RUN;
const FLAGS: u8 = IS_FORCED | HAS_EXTRAS | IS_LIST | IS_DRY_RUN;

/// The fields that are usually 0, and are then left out.
#[derive(Clone, Copy, PartialEq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Extras {
    /// The length of the memo in the lowest bits. From level 6 on, the highest bits hold
    /// [`MEMO_FLAGS`].
    memo_bytes: U16,
    date: U32,
    /// The limit, the TTL or the direction, for the kinds that have one.
    argument: U64,
}

const HAS_REFERENCE: u16 = 0x8000;
const HAS_LINK: u16 = 0x4000;
/// Used from level 7 on.
const IS_REPLAYED: u16 = 0x2000;
/// Used from level 8 on.
const HAS_REQUEST_KEY: u16 = 0x1000;
/// Used from level 9 on.
const HAS_SECTION: u16 = 0x0800;
const LABEL_FLAGS: u16 = HAS_REFERENCE | HAS_LINK | HAS_REQUEST_KEY | HAS_SECTION;
const MEMO_FLAGS: u16 = LABEL_FLAGS | IS_REPLAYED;
const MAX_LABEL_BYTES: usize =
    1 + Request::MAX_REFERENCE_BYTES + size_of::<StampRecord>() + 1 + MAX_KEY_BYTES;

/// The maximum size of an entry before its texts.
const MAX_HEAD_BYTES: usize = size_of::<EntryHeader>() + size_of::<Extras>() + size_of::<U128>();
/// The maximum size of a transfer before its account names.
const MAX_TRANSFER_HEAD_BYTES: usize = size_of::<U16>() + 2 + varint::MAX_BYTES;

/// The maximum length of a user's name in an entry.
const MAX_USER_BYTES: usize = 64;

/// An upper bound for the size of an entry with a single transfer and without a section. It
/// determines how a snapshot is divided into parts, so it must never change. It leaves enough space
/// for the other labels, because such an entry needs neither a hash nor its owner's name.
pub(crate) const MAX_SINGLE_ENTRY_BYTES: usize = MAX_HEAD_BYTES
    + MAX_TRANSFER_HEAD_BYTES
    + 3 * Account::MAX_BYTES
    + MAX_KEY_BYTES
    + MAX_USER_BYTES
    + Request::MAX_MEMO_BYTES;

fn encode_kind(kind: Kind) -> (u8, u64) {
    match kind {
        Kind::Open(limit) => (1, limit.code()),
        Kind::Transfer => (2, 0),
        Kind::Hold { seconds } => (3, seconds),
        Kind::Post => (4, 0),
        Kind::Void => (5, 0),
        Kind::Cancel => (6, 0),
        Kind::Limit(limit) => (7, limit.code()),
        Kind::Freeze(direction) => (8, direction as u64),
        Kind::Unfreeze => (9, 0),
        Kind::Close => (10, 0),
        Kind::Metadata => (11, 0),
    }
}

#[inline]
fn decode_kind(code: u8, argument: u64) -> Option<Kind> {
    Some(match (code, argument) {
        (1, limit) => Kind::Open(Limit::from_code(limit)?),
        (2, 0) => Kind::Transfer,
        (3, seconds @ 1..=MAX_RESERVATION_SECONDS) => Kind::Hold { seconds },
        (4, 0) => Kind::Post,
        (5, 0) => Kind::Void,
        (6, 0) => Kind::Cancel,
        (7, limit) => Kind::Limit(Limit::from_code(limit)?),
        (8, direction) => Kind::Freeze(*Direction::ALL.get(usize::try_from(direction).ok()?)?),
        (9, 0) => Kind::Unfreeze,
        (10, 0) => Kind::Close,
        (11, 0) => Kind::Metadata,
        _ => return None,
    })
}

/// One shard's part of a transaction of named accounts, decoded in place. All texts are UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LedgerEntry<'a> {
    pub kind: Kind,
    pub is_forced: bool,
    /// Whether an import is replaying the request, which has taken effect in another bank (L9).
    pub(crate) is_replayed: bool,
    /// The owner: the account to which the request and its idempotency key belong. It may be in
    /// another shard.
    pub account: &'a [u8],
    /// The idempotency key. Like `user`, `memo` and `reference`, it is empty if the request has
    /// none.
    pub key: &'a [u8],
    pub user: &'a [u8],
    pub memo: &'a [u8],
    pub reference: &'a [u8],
    link: Option<&'a StampRecord>,
    /// The key that the client has chosen, if `key` is not its choice (L10). It is empty if there
    /// is none.
    pub request_key: &'a [u8],
    /// The size of the section, which directly precedes the transfers.
    section_bytes: u16,
    pub date: Option<Date>,
    /// The hash of the whole request, if the request is a list of several transfers.
    list_hash: Option<&'a U128>,
    transfers: &'a [u8],
    /// The whole encoded entry.
    pub bytes: &'a [u8],
}

/// One transfer of an entry, with the names of its accounts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryTransfer<'a> {
    /// The index of this transfer among all transfers of the transaction, from 0.
    pub index: u16,
    pub from: &'a [u8],
    pub to: &'a [u8],
    pub amount: u64,
}

/// The facts about an entry's transfers that are needed to validate its owner.
#[derive(Clone, Copy)]
struct CheckedTransfers {
    is_empty: bool,
    /// Whether the entry's owner is the [owner](EntryTransfer::owner) of a transfer. Its name has
    /// then been checked.
    has_owner: bool,
}

impl<'a> LedgerEntry<'a> {
    /// Decodes the entry at the start of `bytes`.
    #[inline(always)]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<LedgerEntry<'a>> {
        let (head, _) = EntryHeader::ref_from_prefix(bytes).ok()?;
        let bytes = bytes.get(..head.bytes.get() as usize)?;
        let rest = &mut bytes.get(size_of::<EntryHeader>()..)?;
        let extras = if head.code & HAS_EXTRAS == 0 { Extras::new_zeroed() } else { *take(rest)? };
        let list_hash = if head.code & IS_LIST == 0 { None } else { Some(take(rest)?) };
        let mut text = |length: u16| rest.split_off(..usize::from(length));
        let mut account = text(head.account_bytes.into())?;
        let key = text(head.key_bytes.into())?;
        let user = text(head.user_bytes.into())?;
        let memo = text(extras.memo_bytes.get() & !MEMO_FLAGS)?;
        let StoredLabels { reference, link, request_key, section_bytes } =
            match extras.memo_bytes.get() & LABEL_FLAGS {
                0 => Default::default(),
                flags => take_labels(rest, flags)?,
            };
        let transfers = *rest;
        if account.is_empty() && list_hash.is_none() {
            account = take_transfer(rest, false)?.owner();
        }
        let date = match extras.date.get() {
            0 => None,
            code => Some(Date::try_from(code).ok()?),
        };
        let kind = decode_kind(head.code & !FLAGS, extras.argument.get())?;
        let is_forced = head.code & IS_FORCED != 0;
        Some(LedgerEntry {
            kind,
            is_forced,
            is_replayed: extras.memo_bytes.get() & IS_REPLAYED != 0,
            account,
            key,
            user,
            memo,
            reference,
            link,
            request_key,
            section_bytes,
            date,
            list_hash,
            transfers,
            bytes,
        })
    }

    /// Decodes the entry `bytes` if it has labels. This is fast for most entries without any.
    #[inline]
    pub(crate) fn decode_if_labelled(bytes: &'a [u8]) -> Option<LedgerEntry<'a>> {
        let code = bytes.get(offset_of!(EntryHeader, code))?;
        if code & HAS_EXTRAS == 0 { None } else { LedgerEntry::decode(bytes).filter(LedgerEntry::has_labels) }
    }

    #[inline]
    pub fn transfers(&self) -> impl Iterator<Item = EntryTransfer<'a>> + Clone + use<'a> {
        let mut rest = self.transfers;
        let is_list = self.is_list();
        std::iter::from_fn(
            #[inline(always)]
            move || take_transfer(&mut rest, is_list),
        )
    }

    /// Returns the stamp of the entry that the request claims to reverse (L8), or the hash of the
    /// `Idempotency-Key` of an HTTP request that posts a reservation (A5).
    #[inline]
    fn link(&self) -> Option<Link> {
        self.link.map(|stored| Link::from_stored(stored.get()))
    }

    /// Whether the entry has a reference, a link, a request key or a section.
    #[inline]
    pub(crate) fn has_labels(&self) -> bool {
        !self.reference.is_empty()
            || self.link.is_some()
            || !self.request_key.is_empty()
            || self.has_section()
    }

    #[inline]
    pub(crate) fn has_section(&self) -> bool {
        self.section_bytes > 0
    }

    #[inline]
    pub(crate) fn section(&self) -> Section<'a> {
        let end = self.bytes.len() - self.transfers.len();
        Section(&self.bytes[end - usize::from(self.section_bytes)..end])
    }

    /// The size of the section with its length.
    #[inline]
    fn framed_section_bytes(&self) -> usize {
        flag_if(self.has_section(), size_of::<U16>() + usize::from(self.section_bytes))
    }

    /// Returns a copy of the encoded entry with another section, which may be empty.
    pub(crate) fn with_section(&self, section: &[u8]) -> Vec<u8> {
        let mut out =
            self.bytes[..self.bytes.len() - self.transfers.len() - self.framed_section_bytes()].to_vec();
        put_section(&mut out, section);
        out.extend_from_slice(self.transfers);
        set_length(&mut out);

        assert!(self.has_section(), "only an entry with a section has the flags for another one");
        let (extras, _) =
            Extras::mut_from_prefix(&mut out[size_of::<EntryHeader>()..]).expect("it has a section");
        extras
            .memo_bytes
            .set(extras.memo_bytes.get() & !HAS_SECTION | flag_if(!section.is_empty(), HAS_SECTION));
        out
    }

    #[inline]
    pub(crate) fn metadata(&self) -> Pairs<'a> {
        Pairs(self.section().get(Tag::Metadata))
    }

    /// The hashes by which an import finds the entry: that of its row, and for an undo also that of
    /// the key which it has undone (L14).
    pub(crate) fn import_hashes(&self) -> impl Iterator<Item = RowHash> + use<> {
        let print = Fingerprint::decode(self.section().get(Tag::Fingerprint));
        let undone = print.filter(|print| print.is_undo()).and_then(|_| original_hash_in(self.key));
        print.map(|print| print.row).into_iter().chain(undone)
    }

    /// For a cancellation: the refusal that it records (L15).
    #[inline]
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        if self.has_section() { Refusal::decode(self.section().get(Tag::Refusal)) } else { None }
    }

    /// Returns the record of refusing this request with `decline`.
    pub(crate) fn refusal_for(&self, decline: Decline) -> Refusal {
        // A post that names no accounts gets them from its reservation, which may be made later.
        let is_unreserved = decline.cause == Cause::NotReserved
            || self.kind == Kind::Post && decline == Cause::UnknownAccount.into();
        let contents = if is_unreserved { hash_request(self.kind, false, &[]) } else { self.request_hash() };
        Refusal::new(decline, sha256::truncate(sha256::of(&[&contents.to_le_bytes(), self.key])))
    }

    /// Whether the request has a request key that differs from its first key (L10). Only a record
    /// under that key is then its refusal (L15).
    pub(crate) fn has_own_key(&self) -> bool {
        !self.request_key.is_empty() && self.request_key != self.key
    }

    /// Whether this is the request that has got `refusal`.
    pub(crate) fn has_got(&self, refusal: Refusal) -> bool {
        self.refusal_for(refusal.decline()) == refusal
    }

    /// For an edit in the journal: the metadata that its account had before.
    pub(crate) fn earlier_metadata(&self) -> Pairs<'a> {
        Pairs(self.section().get(Tag::EarlierMetadata))
    }

    /// Returns the labels of the request, or `None` if they are malformed.
    #[inline]
    pub(crate) fn labels(&self) -> Option<Labels> {
        if !self.has_labels() {
            return Some(Labels::default());
        }

        let section = Some(self.section()).filter(|section| section.is_well_formed())?;
        let later = section.after(Tag::LAST_WITH_OWN_FORM);
        let reference = str::from_utf8(self.reference).ok()?;
        let mut labels = Labels::join(reference, self.link(), str::from_utf8(self.request_key).ok()?, later);
        if self.kind == Kind::Metadata {
            labels.set(Tag::EarlierMetadata, &[]);
        }
        Some(labels)
    }

    /// Whether `name` is that of the owner. It usually is the very same bytes.
    #[inline]
    pub(crate) fn is_owner(&self, name: &[u8]) -> bool {
        std::ptr::eq(name, self.account) || name == self.account
    }

    /// Whether the request has several transfers, even if this entry has only one of them.
    pub(crate) fn is_list(&self) -> bool {
        self.list_hash.is_some()
    }

    /// Returns the hash by which a retry is recognised. It covers the transfers of all shards, but
    /// not the key or the texts. An edit of metadata consists of its pairs.
    pub(crate) fn request_hash(&self) -> u128 {
        let contents = if self.kind == Kind::Metadata { self.metadata().0 } else { self.transfers };
        self.list_hash.map_or_else(|| hash_request(self.kind, self.is_forced, contents), |hash| hash.get())
    }

    /// Whether the request is a single transfer that is not forced.
    #[inline]
    pub(crate) fn is_simple_transfer(&self) -> bool {
        self.kind == Kind::Transfer && !self.is_forced && !self.is_list()
    }

    /// Computes the [hash](LedgerEntry::request_hash) of each of `entries`, which must be [simple
    /// transfers](LedgerEntry::is_simple_transfer). Calls `take` with the index of each entry and
    /// its hash. This is faster than hashing them one by one.
    #[inline]
    pub(crate) fn hash_simple_transfers(
        entries: impl Iterator<Item = &'a Self>,
        mut take: impl FnMut(usize, u128),
    ) {
        let head = hashed_head(Kind::Transfer, false);
        let messages = entries.map(|entry| [&head[..], entry.transfers]);
        sha256::of_each(messages, |n, hash| take(n, sha256::truncate(hash)));
    }

    /// Whether the entry has all transfers of its request.
    pub(crate) fn has_all_transfers(&self) -> bool {
        self.list_hash.is_none_or(|hash| hash.get() == hash_list(self.kind, self.is_forced, self.transfers()))
    }

    /// Returns a hash that identifies the request across its attempts and participants. It is
    /// needed because locks and events have no id in common.
    pub(crate) fn identity(&self) -> u128 {
        sha256::truncate(sha256::of(&[&self.request_hash().to_le_bytes(), self.account, &[0], self.key]))
    }

    /// Whether the shard only checks the request, and votes NO in any case (L7).
    #[inline]
    pub(crate) fn is_dry_run(&self) -> bool {
        self.bytes[offset_of!(EntryHeader, code)] & IS_DRY_RUN != 0
    }

    /// For the entry of a client: see [`Request::keep_key`].
    pub(crate) fn keeps_key(&self) -> bool {
        self.bytes[offset_of!(EntryHeader, code)] & KEEPS_KEY != 0
    }

    /// Whether the request is exempt from limits and freezes.
    #[inline]
    pub(crate) fn ignores_restrictions(&self) -> bool {
        self.is_forced || self.is_replayed
    }

    /// Whether this is a replayed `POST`, which needs no open reservation (L9).
    #[inline]
    pub(crate) fn is_replayed_post(&self) -> bool {
        self.is_replayed && self.kind == Kind::Post
    }

    /// Whether this entry blocks the key of a partial transaction, so that every retry is refused
    /// (R4). Such an entry is a forced `CANCEL`, which only a recovery or the replay of a recovery
    /// can write.
    pub(crate) fn blocks_key(&self) -> bool {
        self.kind == Kind::Cancel && self.is_forced
    }

    /// Whether a valid request can lead to this entry.
    pub(crate) fn is_valid(&self) -> bool {
        self.check_transfers().is_some_and(|transfers| {
            self.has_valid_texts() && self.has_valid_labels() && self.has_valid_owner(transfers)
        })
    }

    /// Like [`LedgerEntry::is_valid`], for the entry of an event, to which its shard may have added
    /// a field.
    pub(crate) fn is_valid_in_event(&self) -> bool {
        if self.kind != Kind::Metadata || !self.has_section() {
            return self.is_valid();
        }

        let request = self.with_section(&self.section().with(Tag::EarlierMetadata, &[]));
        self.earlier_metadata().is_valid()
            && LedgerEntry::decode(&request).is_some_and(|entry| entry.is_valid())
    }

    /// Returns `None` unless the transfers are valid, in order, and as many as the kind allows.
    #[inline]
    fn check_transfers(&self) -> Option<CheckedTransfers> {
        let mut rest = self.transfers;
        let mut next_index = 0;
        let mut has_owner = false;
        while !rest.is_empty() {
            let transfer = take_transfer(&mut rest, self.is_list())?;
            if transfer.index < next_index || !transfer.is_valid() {
                return None;
            }
            has_owner |= self.is_owner(transfer.owner());
            next_index = transfer.index + 1;
        }

        let max = self.kind.max_transfers();
        let has_valid_count = (max.min(1)..=max).contains(&usize::from(next_index));
        has_valid_count.then_some(CheckedTransfers { is_empty: next_index == 0, has_owner })
    }

    #[inline]
    fn has_valid_texts(&self) -> bool {
        !(self.kind.needs_key() && self.key.is_empty())
            && is_text(self.key, MAX_KEY_BYTES)
            && is_text(self.user, MAX_USER_BYTES)
            && is_text(self.memo, Request::MAX_MEMO_BYTES)
    }

    #[inline]
    fn has_valid_labels(&self) -> bool {
        if !self.has_labels() {
            return self.kind != Kind::Metadata;
        }

        is_text(self.reference, Request::MAX_REFERENCE_BYTES)
            && is_text(self.request_key, MAX_KEY_BYTES)
            && (self.request_key.is_empty() || self.kind.allows_request_key(self.request_key == self.key))
            && (self.kind.max_transfers() > 1
                || self.bytes.len() - self.framed_section_bytes() <= MAX_SINGLE_ENTRY_BYTES)
            && self.has_valid_section()
    }

    /// Whether a request can have each field of the section.
    pub(crate) fn has_valid_section(&self) -> bool {
        let is_edit = self.kind == Kind::Metadata;
        let is_valid = |(number, bytes)| match Tag::of(number) {
            Some(Tag::Metadata) => Pairs(bytes).is_valid() && (is_edit || !Pairs(bytes).has_removals()),
            Some(Tag::Fingerprint) => {
                matches!(self.kind, Kind::Transfer | Kind::Cancel) && Fingerprint::decode(bytes).is_some()
            }
            Some(Tag::Refusal) => {
                self.kind == Kind::Cancel && !self.is_forced && Refusal::decode(bytes).is_some()
            }
            Some(Tag::Reference | Tag::Link | Tag::RequestKey | Tag::EarlierMetadata) | None => false,
        };

        let section = self.section();
        section.is_well_formed() && section.fields().all(is_valid) && !(is_edit && self.metadata().is_empty())
    }

    /// A single transfer determines its owner (L5). Any other request may name any account but
    /// `world`.
    #[inline]
    fn has_valid_owner(&self, transfers: CheckedTransfers) -> bool {
        let may_name_any = transfers.is_empty || self.is_list();
        (transfers.has_owner || may_name_any && Account::is_name(self.account)) && !is_world(self.account)
    }

    /// Whether the entry has a single transfer, whose amount is not padded.
    #[inline]
    pub(crate) fn has_shortest_amount(&self) -> bool {
        self.transfers().next().is_some_and(|only| {
            self.transfers.len() == 2 + varint::encoded_bytes(only.amount) + only.from.len() + only.to.len()
        })
    }

    /// Returns the only transfer, if the request would pass [`Request::check`], and [`put_entry`]
    /// would write exactly these bytes for it without a user. `None` also for lists and for entries
    /// with a link or a request key, which this function does not examine.
    #[inline]
    pub(crate) fn checked_single_transfer(&self) -> Option<EntryTransfer<'a>> {
        let transfer = self.transfers().next()?;
        let has_extras = !self.memo.is_empty()
            || self.has_labels()
            || self.is_replayed
            || self.date.is_some()
            || matches!(self.kind, Kind::Hold { .. });
        // Every other encoding is longer: a list, a user, a link, a request key, an explicit
        // owner.
        let shortest = size_of::<EntryHeader>()
            + flag_if(has_extras, size_of::<Extras>())
            + self.key.len()
            + self.memo.len()
            + flag_if(!self.reference.is_empty(), 1 + self.reference.len())
            + self.framed_section_bytes()
            + self.transfers.len();
        let is_checked = self.bytes.len() == shortest
            && self.has_shortest_amount()
            && (!self.is_forced || self.kind.pays())
            && !is_reversal_key(self.key)
            && self.is_valid();
        is_checked.then_some(transfer)
    }

    /// Converts the entry into a request, for display and for checks. The request has only the
    /// transfers that this shard got.
    pub fn to_request(&self) -> Request {
        self.read_request().expect("P4: the leader has checked the entry")
    }

    /// Converts the entry into a request, or returns `None` if an account name or a text is
    /// invalid. The request has yet to pass [`Request::check`].
    #[inline(always)]
    pub(crate) fn read_request(&self) -> Option<Request> {
        let account = |name| Account::from_bytes(name).ok();
        let text = |bytes: &[u8]| {
            if bytes.is_empty() {
                Some(Default::default())
            } else {
                str::from_utf8(bytes).ok().map(Into::into)
            }
        };
        let mut transfers = SmallVec::<NamedTransfer, 1>::new();
        let mut rest = self.transfers;
        while !rest.is_empty() {
            let EntryTransfer { from, to, amount, .. } = take_transfer(&mut rest, self.is_list())?;
            transfers.push(NamedTransfer { from: account(from)?, to: account(to)?, amount: Amount(amount) });
        }
        let payer = transfers.first().map(|first| &first.from).filter(|from| from.as_bytes() == self.account);
        Some(Request {
            kind: self.kind,
            account: payer.cloned().or_else(|| account(self.account))?,
            transfers,
            key: if self.key.is_empty() { None } else { Some(text(self.key)?) },
            memo: text(self.memo)?,
            date: self.date,
            is_forced: self.is_forced,
            is_replayed: self.is_replayed,
            labels: self.labels()?,
            handling: Handling { keeps_key: self.keeps_key(), ..Handling::default() },
        })
    }
}

#[inline]
fn take<'a, T: FromBytes + KnownLayout + Immutable>(rest: &mut &'a [u8]) -> Option<&'a T> {
    T::ref_from_bytes(rest.split_off(..size_of::<T>())?).ok()
}

/// Whether `text` is UTF-8 of at most `max` bytes.
#[inline]
fn is_text(text: &[u8], max: usize) -> bool {
    text.is_empty() || text.len() <= max && (text.is_ascii() || str::from_utf8(text).is_ok())
}

/// The labels of an entry, decoded in place.
#[derive(Default)]
struct StoredLabels<'a> {
    reference: &'a [u8],
    link: Option<&'a StampRecord>,
    request_key: &'a [u8],
    section_bytes: u16,
}

fn take_labels<'a>(rest: &mut &'a [u8], flags: u16) -> Option<StoredLabels<'a>> {
    let take_text = |rest: &mut &'a [u8], flag: u16| {
        let length = if flags & flag == 0 { 0 } else { *take::<u8>(rest).filter(|length| **length > 0)? };
        rest.split_off(..length.into())
    };
    let reference = take_text(rest, HAS_REFERENCE)?;
    let link = if flags & HAS_LINK == 0 { None } else { Some(take(rest)?) };
    let request_key = take_text(rest, HAS_REQUEST_KEY)?;

    let mut section_bytes = 0;
    if flags & HAS_SECTION != 0 {
        section_bytes = take::<U16>(rest).map(|length| length.get()).filter(|length| *length > 0)?;
        rest.split_off(..section_bytes.into())?;
    }
    Some(StoredLabels { reference, link, request_key, section_bytes })
}

fn put_section(out: &mut Vec<u8>, section: &[u8]) {
    if !section.is_empty() {
        let length = u16::try_from(section.len()).expect("the request was checked");
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(section);
    }
}

fn put_label(out: &mut Vec<u8>, text: &str) {
    if !text.is_empty() {
        out.push(text.len() as u8);
        out.extend_from_slice(text.as_bytes());
    }
}

#[inline(always)]
fn take_transfer<'a>(rest: &mut &'a [u8], has_index: bool) -> Option<EntryTransfer<'a>> {
    let mut remaining = *rest;
    let index = if has_index { take::<U16>(&mut remaining)?.get() } else { 0 };
    let [from_bytes, to_bytes] = *take::<[u8; 2]>(&mut remaining)?;
    let amount = varint::take(&mut remaining)?;
    let from = remaining.split_off(..from_bytes.into())?;
    let to = remaining.split_off(..to_bytes.into())?;
    *rest = remaining;
    Some(EntryTransfer { index, from, to, amount })
}

impl<'a> EntryTransfer<'a> {
    fn of(index: u16, transfer: &'a NamedTransfer) -> EntryTransfer<'a> {
        EntryTransfer {
            index,
            from: transfer.from.as_bytes(),
            to: transfer.to.as_bytes(),
            amount: transfer.amount.0,
        }
    }

    /// Returns the owner of a request that consists of this transfer alone.
    #[inline]
    fn owner(&self) -> &'a [u8] {
        if is_world(self.from) { self.to } else { self.from }
    }

    fn is_valid(&self) -> bool {
        usize::from(self.index) < Transfer::MAX_PER_TRANSACTION
            && (1..=Amount::MAX.0).contains(&self.amount)
            && self.from != self.to
            && Account::are_names_of_one_currency(self.from, self.to)
    }

    #[inline]
    fn put(self, out: &mut Vec<u8>, has_index: bool) {
        let EntryTransfer { index, from, to, amount } = self;
        VarintWriter::append(out, MAX_TRANSFER_HEAD_BYTES + from.len() + to.len(), |out| {
            if has_index {
                out.bytes(&index.to_le_bytes());
            }
            out.bytes(&[from.len() as u8, to.len() as u8]);
            out.number(amount);
            out.bytes(from);
            out.bytes(to);
        });
    }
}

/// Hashes everything that a retry must repeat. It may leave out the memo, the date and the labels,
/// which are therefore compared separately, like the TTL (L16). The replay flag does not count
/// (L9). `transfers` are encoded without their indices.
fn hash_request(kind: Kind, is_forced: bool, transfers: &[u8]) -> u128 {
    sha256::truncate(sha256::of(&[&hashed_head(kind, is_forced), transfers]))
}

#[inline]
fn hashed_head(kind: Kind, is_forced: bool) -> [u8; 10] {
    let is_hold = matches!(kind, Kind::Hold { .. });
    let (kind, argument) = encode_kind(if is_hold { Kind::Hold { seconds: 0 } } else { kind });
    let mut head = [0; 10];
    head[..2].copy_from_slice(&[kind, u8::from(is_forced)]);
    head[2..].copy_from_slice(&argument.to_le_bytes());
    head
}

fn hash_list<'a>(kind: Kind, is_forced: bool, transfers: impl Iterator<Item = EntryTransfer<'a>>) -> u128 {
    let mut all = Vec::new();
    for transfer in transfers {
        transfer.put(&mut all, false);
    }
    hash_request(kind, is_forced, &all)
}

/// Returns the [hash](LedgerEntry::request_hash) of a list that consists of exactly the transfers
/// of `entry`. It equals the stored hash if `entry` is complete.
pub(crate) fn hash_of_payment(entry: &Entry) -> u128 {
    let kind = if entry.kind == EntryKind::Post { Kind::Post } else { Kind::Transfer };
    let transfers = (0..).zip(&entry.transfers).map(|(index, transfer)| EntryTransfer::of(index, transfer));
    hash_list(kind, entry.is_forced, transfers)
}

/// Sets whether the encoded entry at the start of `entry` is a [dry run](LedgerEntry::is_dry_run).
#[inline]
pub(crate) fn set_dry_run(entry: &mut [u8], is_dry_run: bool) {
    let code = &mut entry[offset_of!(EntryHeader, code)];
    *code = *code & !KEEPS_KEY | flag_if(is_dry_run, IS_DRY_RUN);
}

/// Returns an upper bound for the size in bytes of a request's entry.
pub(crate) fn entry_bytes(request: &Request, user: &str) -> usize {
    let texts = request.account.as_bytes().len() + request.key.as_ref().map_or(0, |key| key.len());
    let transfers = request.transfers.len() * MAX_TRANSFER_HEAD_BYTES + request.names_bytes();
    let labels =
        if request.labels.is_empty() { 0 } else { MAX_LABEL_BYTES + request.labels.section().0.len() };
    MAX_HEAD_BYTES + texts + user.len() + request.memo.len() + labels + transfers
}

/// Returns `flag` if `is_set`, and 0 otherwise.
#[inline]
fn flag_if<T: Default>(is_set: bool, flag: T) -> T {
    if is_set { flag } else { T::default() }
}

/// Appends the entry of a valid request. If the request is a list, the entry has only the transfers
/// that `is_included` selects.
pub fn put_entry(
    out: &mut Vec<u8>,
    request: &Request,
    user: &str,
    is_included: impl Fn(&NamedTransfer) -> bool,
) {
    let start = out.len();
    let (kind, argument) = encode_kind(request.kind);
    let transfers = (0..).zip(&request.transfers);
    let is_list = request.transfers.len() > 1;
    let is_implied =
        matches!(&request.transfers[..], [only] if only.owner().as_bytes() == request.account.as_bytes());
    let account = if is_implied { "" } else { request.account.as_str() };
    let texts = [account, request.key.as_deref().unwrap_or_default(), user, &request.memo];
    let [account_bytes, key_bytes, user_bytes, memo_bytes] = texts.map(str::len);
    let reference = request.labels.reference();
    let link = request.labels.link().map(Link::to_stored);
    let request_key = request.labels.request_key();
    let Section(section) = request.labels.later_fields();
    let label_flags = flag_if(!reference.is_empty(), HAS_REFERENCE)
        | flag_if(link.is_some(), HAS_LINK)
        | flag_if(!request_key.is_empty(), HAS_REQUEST_KEY)
        | flag_if(!section.is_empty(), HAS_SECTION);
    let replay_flag = flag_if(request.is_replayed, IS_REPLAYED);
    let extras = Extras {
        memo_bytes: U16::new(memo_bytes as u16 | label_flags | replay_flag),
        date: U32::new(request.date.map_or(0, Date::code)),
        argument: U64::new(argument),
    };
    let has_extras = extras != Extras::new_zeroed();
    let flags = flag_if(request.is_forced, IS_FORCED)
        | flag_if(has_extras, HAS_EXTRAS)
        | flag_if(is_list, IS_LIST)
        | flag_if(request.handling.keeps_key, KEEPS_KEY);
    let head = EntryHeader {
        bytes: U32::ZERO,
        code: kind | flags,
        account_bytes: account_bytes as u8,
        key_bytes: key_bytes as u8,
        user_bytes: user_bytes as u8,
    };
    out.extend_from_slice(head.as_bytes());
    if has_extras {
        out.extend_from_slice(extras.as_bytes());
    }
    if is_list {
        let all = transfers.clone().map(|(index, transfer)| EntryTransfer::of(index, transfer));
        let hash = hash_list(request.kind, request.is_forced, all);
        out.extend_from_slice(&hash.to_le_bytes());
    }
    for text in texts.iter().filter(|text| !text.is_empty()) {
        out.extend_from_slice(text.as_bytes());
    }
    put_label(out, reference);
    if let Some(stamp) = link {
        out.extend_from_slice(StampRecord::from(stamp).as_bytes());
    }
    put_label(out, request_key);
    put_section(out, section);
    for (index, transfer) in transfers {
        if !is_list || is_included(transfer) {
            EntryTransfer::of(index, transfer).put(out, is_list);
        }
    }
    set_length(&mut out[start..]);
}

/// Appends a copy of `entry`, which has no user, with `user`.
#[inline]
pub(crate) fn put_with_user(out: &mut Vec<u8>, entry: &[u8], user: &str) {
    if user.is_empty() {
        return out.extend_from_slice(entry);
    }
    let (head, _) = EntryHeader::ref_from_prefix(entry).expect("the entry was checked");
    let user_offset = size_of::<EntryHeader>()
        + flag_if(head.code & HAS_EXTRAS != 0, size_of::<Extras>())
        + flag_if(head.code & IS_LIST != 0, size_of::<U128>())
        + usize::from(head.account_bytes)
        + usize::from(head.key_bytes);
    let start = out.len();
    for part in [&entry[..user_offset], user.as_bytes(), &entry[user_offset..]] {
        out.extend_from_slice(part);
    }
    out[start + offset_of!(EntryHeader, user_bytes)] = user.len() as u8;
    set_length(&mut out[start..]);
}

/// Appends the entry for one more participant of a transaction. It is built from `sides`, the
/// entries that other participants have for that transaction, and has all of their transfers.
pub(crate) fn put_joined_entry(out: &mut Vec<u8>, sides: &[LedgerEntry<'_>]) {
    let start = out.len();
    let first = sides[0];
    out.extend_from_slice(&first.bytes[..first.bytes.len() - first.transfers.len()]);
    let mut transfers: Vec<_> = sides.iter().flat_map(LedgerEntry::transfers).collect();
    transfers.sort_by_key(|transfer| transfer.index);
    transfers.dedup_by_key(|transfer| transfer.index);
    for transfer in transfers {
        transfer.put(out, first.is_list());
    }
    set_length(&mut out[start..]);
}

/// An encoded stamp: the time and the shard number of a transaction.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct StampRecord {
    nanos: U64,
    shard: U16,
}

impl StampRecord {
    pub fn get(&self) -> Stamp {
        Stamp::new(self.nanos.get(), ShardId(self.shard.get()))
    }
}

impl From<Stamp> for StampRecord {
    fn from(stamp: Stamp) -> StampRecord {
        StampRecord { nanos: U64::new(stamp.nanos()), shard: U16::new(stamp.shard().0) }
    }
}

/// Writes the length of `bytes` into its first four bytes. This completes a block or an entry, both
/// of which begin with their length.
pub(crate) fn set_length(bytes: &mut [u8]) {
    let length = (bytes.len() as u32).to_le_bytes();
    bytes[..length.len()].copy_from_slice(&length);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shard recognises the retry of a single transfer by the account that is not its owner.
    #[test]
    fn a_single_transfer_belongs_to_its_payer() {
        let [a, b, c] = ["a/EUR", "b/EUR", "c/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        for (owner, is_valid) in [(&a, true), (&b, false), (&c, false)] {
            let request = Request { account: owner.clone(), ..Request::transfer("k", &a, &b, Amount(1)) };
            let mut bytes = Vec::new();
            put_entry(&mut bytes, &request, "", |_| true);
            let entry = LedgerEntry::decode(&bytes).expect("an entry");
            assert_eq!((entry.is_valid(), request.check().is_ok()), (is_valid, is_valid), "{owner}");
        }
    }
}
