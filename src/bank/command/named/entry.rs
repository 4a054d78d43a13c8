//! One shard's part of a transaction of named accounts, as the log and the journal store it.
//!
//! ```text
//! entry      head, [extras], [hash], then the owner's name, the key, the user and the memo, then
//!            [length u8 and reference], [reversed stamp or key of a post], and the transfers
//! transfer   [place u16], the lengths of both names u8, the amount in seven bits to a byte, then
//!            the names of sender and receiver
//! ```
//!
//! Every byte is sent, checked and stored several times, so an entry leaves out what follows from
//! the rest. Most have no extras, and no name of their owner. Only a *list* of several transfers
//! has places and the hash of the whole request, because below level 6 a shard gets only the
//! transfers that concern it.

use std::mem::offset_of;

use smallvec::SmallVec;
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::bank::command::encode::set_length;
use crate::bank::command::named::block::StampRecord;
use crate::bank::tables::varint::{self, Writer};
use crate::base::hash::sha256;
use crate::base::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::ledger::{
    Account, Amount, Date, Direction, Entry, EntryKind, Kind, Labels, Limit, Link, NamedTransfer, Request,
    currency_of, is_world,
};

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Head {
    /// The size of the whole entry.
    bytes: U32,
    /// The kind in the lowest bits, and the flags below.
    code: u8,
    /// 0 if the owner is the first account of the only transfer, other than `world`.
    account_bytes: u8,
    key_bytes: u8,
    user_bytes: u8,
}

const IS_FORCED: u8 = 0x10;
const HAS_EXTRAS: u8 = 0x20;
const IS_LIST: u8 = 0x40;
const IS_DRY_RUN: u8 = 0x80;
const FLAGS: u8 = IS_FORCED | HAS_EXTRAS | IS_LIST | IS_DRY_RUN;

/// The fields that are usually 0.
#[derive(Clone, Copy, PartialEq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Extras {
    /// The size of the memo in the lowest bits, and from level 6 on the flags below.
    memo_bytes: U16,
    date: U32,
    /// The limit, the TTL or the direction, for the kinds that have one.
    argument: U64,
}

const HAS_REFERENCE: u16 = 0x8000;
const HAS_LINK: u16 = 0x4000;
const LABEL_FLAGS: u16 = HAS_REFERENCE | HAS_LINK;
/// From level 7 on.
const IS_REPLAYED: u16 = 0x2000;
const MEMO_FLAGS: u16 = LABEL_FLAGS | IS_REPLAYED;
const MAX_LABEL_BYTES: usize = 1 + Request::MAX_REFERENCE_BYTES + size_of::<StampRecord>();

/// The most bytes of an entry before its texts, and of a transfer before its names.
const MAX_HEAD_BYTES: usize = size_of::<Head>() + size_of::<Extras>() + size_of::<U128>();
const MAX_TRANSFER_HEAD_BYTES: usize = size_of::<U16>() + 2 + varint::MAX_BYTES;

/// The longest name of a user that an entry records.
const MAX_USER_BYTES: usize = 64;

/// An upper bound for the size of an entry with a single transfer. Snapshots are divided by it, so
/// it never changes. Labels fit, because such an entry needs neither a hash nor its owner's name.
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
        _ => return None,
    })
}

/// One shard's part of a transaction of named accounts, decoded in place. All texts are UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LedgerEntry<'a> {
    pub kind: Kind,
    pub is_forced: bool,
    /// Whether the request has taken effect in another bank (L9).
    pub(crate) is_replayed: bool,
    /// The account to which the request and its key belong. It may be in another shard.
    pub account: &'a [u8],
    /// This and the next three texts are empty if the request has none.
    pub key: &'a [u8],
    pub user: &'a [u8],
    pub memo: &'a [u8],
    pub reference: &'a [u8],
    link: Option<&'a StampRecord>,
    pub date: Option<Date>,
    /// The hash of the whole request, if that is a list.
    list: Option<&'a U128>,
    transfers: &'a [u8],
    /// The whole encoded entry.
    pub bytes: &'a [u8],
}

/// A transfer of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryTransfer<'a> {
    /// Its place among all transfers of the transaction, from 0.
    pub place: u16,
    pub from: &'a [u8],
    pub to: &'a [u8],
    pub amount: u64,
}

impl<'a> LedgerEntry<'a> {
    /// Decodes the entry with which these bytes begin.
    #[inline(always)]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<LedgerEntry<'a>> {
        let (head, _) = Head::ref_from_prefix(bytes).ok()?;
        let bytes = bytes.get(..head.bytes.get() as usize)?;
        let rest = &mut bytes.get(size_of::<Head>()..)?;
        let extras = if head.code & HAS_EXTRAS == 0 { Extras::new_zeroed() } else { *take(rest)? };
        let list = if head.code & IS_LIST == 0 { None } else { Some(take(rest)?) };
        let mut text = |length: u16| rest.split_off(..usize::from(length));
        let mut account = text(head.account_bytes.into())?;
        let key = text(head.key_bytes.into())?;
        let user = text(head.user_bytes.into())?;
        let memo = text(extras.memo_bytes.get() & !MEMO_FLAGS)?;
        let (reference, link) = match extras.memo_bytes.get() & LABEL_FLAGS {
            0 => Default::default(),
            flags => take_labels(rest, flags)?,
        };
        let transfers = *rest;
        if account.is_empty() && list.is_none() {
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
            date,
            list,
            transfers,
            bytes,
        })
    }

    #[inline]
    pub fn transfers(&self) -> impl Iterator<Item = EntryTransfer<'a>> + Clone + use<'a> {
        let mut rest = self.transfers;
        let is_list = self.is_list();
        std::iter::from_fn(move || take_transfer(&mut rest, is_list))
    }

    /// The entry that the request claims to undo (L8), or the key of a post (A5).
    #[inline]
    fn link(&self) -> Option<Link> {
        self.link.map(|stored| Link::from_stored(stored.get()))
    }

    /// Whether the entry has a reference or a link, which need
    /// [`Feature::Labels`](crate::base::config::rules::Feature::Labels).
    #[inline]
    pub(crate) fn has_labels(&self) -> bool {
        !self.reference.is_empty() || self.link.is_some()
    }

    /// The labels, unless the reference is no text.
    #[inline]
    pub(crate) fn labels(&self) -> Option<Labels> {
        if !self.has_labels() {
            return Some(Labels::default());
        }
        Some(Labels::new(str::from_utf8(self.reference).ok()?, self.link()))
    }

    /// Whether the request has several transfers, if perhaps not in this shard.
    pub(crate) fn is_list(&self) -> bool {
        self.list.is_some()
    }

    /// The hash of the whole request, by which a repetition is recognised.
    pub(crate) fn contents(&self) -> u128 {
        self.list.map_or_else(|| hash_request(self.kind, self.is_forced, self.transfers), |hash| hash.get())
    }

    /// Whether the request is one transfer that is not forced.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.kind == Kind::Transfer && !self.is_forced && !self.is_list()
    }

    /// Passes the [contents](LedgerEntry::contents) of [plain](LedgerEntry::is_plain) entries to
    /// `take`, with their numbers. This is faster than hashing one after the other.
    #[inline]
    pub(crate) fn hash_plain(entries: impl Iterator<Item = &'a Self>, mut take: impl FnMut(usize, u128)) {
        let head = hashed_head(Kind::Transfer, false);
        let messages = entries.map(|entry| [&head[..], entry.transfers]);
        sha256::of_each(messages, |n, hash| take(n, sha256::truncate(hash)));
    }

    /// Whether the entry has all transfers of its request.
    pub(crate) fn is_whole(&self) -> bool {
        self.list.is_none_or(|hash| hash.get() == hash_list(self.kind, self.is_forced, self.transfers()))
    }

    /// Identifies a request across its attempts and participants. Locks and events share no id.
    pub(crate) fn identity(&self) -> u128 {
        sha256::truncate(sha256::of(&[&self.contents().to_le_bytes(), self.account, &[0], self.key]))
    }

    /// Whether the shard only checks the request, and votes NO in any case (L7).
    #[inline]
    pub(crate) fn is_dry_run(&self) -> bool {
        self.bytes[offset_of!(Head, code)] & IS_DRY_RUN != 0
    }

    /// Whether no limit and no freeze stops the request.
    #[inline]
    pub(crate) fn passes_restrictions(&self) -> bool {
        self.is_forced || self.is_replayed
    }

    /// Whether it is a `POST` that needs no open reservation (L9).
    #[inline]
    pub(crate) fn is_replayed_post(&self) -> bool {
        self.is_replayed && self.kind == Kind::Post
    }

    /// Whether this entry blocks the key of a partial transaction (R4). Only a recovery and its
    /// replay can force a `CANCEL`.
    pub(crate) fn blocks_key(&self) -> bool {
        self.kind == Kind::Cancel && self.is_forced
    }

    /// Whether a valid request can lead to this entry.
    pub(crate) fn is_valid(&self) -> bool {
        let is_text = |text: &[u8], most: usize| {
            text.len() <= most && (text.is_ascii() || str::from_utf8(text).is_ok())
        };
        let mut rest = self.transfers;
        let mut places = 0;
        let mut is_owner_checked = false;
        while !rest.is_empty() {
            match take_transfer(&mut rest, self.is_list()) {
                Some(transfer) if transfer.place >= places && transfer.is_valid() => {
                    is_owner_checked |= transfer.owner() == self.account;
                    places = transfer.place + 1
                }
                _ => return false,
            }
        }
        let most = self.kind.max_transfers();
        (most.min(1)..=most).contains(&usize::from(places))
            && !(self.kind.needs_key() && self.key.is_empty())
            && is_text(self.key, MAX_KEY_BYTES)
            && is_text(self.user, MAX_USER_BYTES)
            && is_text(self.memo, Request::MAX_MEMO_BYTES)
            && (!self.has_labels()
                || is_text(self.reference, Request::MAX_REFERENCE_BYTES)
                    && (most > 1 || self.bytes.len() <= MAX_SINGLE_ENTRY_BYTES))
            && (is_owner_checked || (places == 0 || self.is_list()) && Account::is_name(self.account))
            && !is_world(self.account)
    }

    /// The request as far as this shard knows it, for people and for checks.
    pub fn to_request(&self) -> Request {
        self.read_request().expect("P4: the leader has checked the entry")
    }

    /// The request, unless a name or a text is impossible. It has yet to pass [`Request::check`].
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
        let mut transfers = SmallVec::<[NamedTransfer; 1]>::new();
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
        })
    }
}

#[inline]
fn take<'a, T: FromBytes + KnownLayout + Immutable>(rest: &mut &'a [u8]) -> Option<&'a T> {
    T::ref_from_bytes(rest.split_off(..size_of::<T>())?).ok()
}

fn take_labels<'a>(rest: &mut &'a [u8], flags: u16) -> Option<(&'a [u8], Option<&'a StampRecord>)> {
    let length =
        if flags & HAS_REFERENCE == 0 { 0 } else { *take::<u8>(rest).filter(|length| **length > 0)? };
    let reference = rest.split_off(..length.into())?;
    Some((reference, if flags & HAS_LINK == 0 { None } else { Some(take(rest)?) }))
}

#[inline(always)]
fn take_transfer<'a>(rest: &mut &'a [u8], has_place: bool) -> Option<EntryTransfer<'a>> {
    let mut behind = *rest;
    let place = if has_place { take::<U16>(&mut behind)?.get() } else { 0 };
    let [from_bytes, to_bytes] = *take::<[u8; 2]>(&mut behind)?;
    let amount = varint::take(&mut behind)?;
    let from = behind.split_off(..from_bytes.into())?;
    let to = behind.split_off(..to_bytes.into())?;
    *rest = behind;
    Some(EntryTransfer { place, from, to, amount })
}

impl<'a> EntryTransfer<'a> {
    fn of((place, transfer): (u16, &'a NamedTransfer)) -> EntryTransfer<'a> {
        EntryTransfer {
            place,
            from: transfer.from.as_bytes(),
            to: transfer.to.as_bytes(),
            amount: transfer.amount.0,
        }
    }

    /// The account that owns a request of this transfer alone.
    #[inline]
    fn owner(&self) -> &'a [u8] {
        if is_world(self.from) { self.to } else { self.from }
    }

    fn is_valid(&self) -> bool {
        usize::from(self.place) < Transfer::MAX_PER_TRANSACTION
            && (1..=Amount::MAX.0).contains(&self.amount)
            && self.from != self.to
            && currency_of(self.from) == currency_of(self.to)
            && Account::is_name(self.from)
            && Account::is_name(self.to)
    }

    #[inline]
    fn put(self, out: &mut Vec<u8>, has_place: bool) {
        let EntryTransfer { place, from, to, amount } = self;
        Writer::append(out, MAX_TRANSFER_HEAD_BYTES + from.len() + to.len(), |out| {
            if has_place {
                out.bytes(&place.to_le_bytes());
            }
            out.bytes(&[from.len() as u8, to.len() as u8]);
            out.number(amount);
            out.bytes(from);
            out.bytes(to);
        });
    }
}

/// The hash of everything in which a repetition must agree with the first request. It leaves out
/// the memo, the date, the labels, the TTL and the mark of a replay, because a refusal would advise
/// a new key (L5, L9). `transfers` are encoded without places.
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

/// The [hash](LedgerEntry::contents) that a list has if the entry of its payment is whole.
pub(crate) fn hash_of_payment(entry: &Entry) -> u128 {
    let kind = if entry.kind == EntryKind::Post { Kind::Post } else { Kind::Transfer };
    hash_list(kind, entry.is_forced, (0..).zip(&entry.transfers).map(EntryTransfer::of))
}

/// Turns the entry with which these bytes begin into a [dry run](LedgerEntry::is_dry_run).
pub(crate) fn set_dry_run(entry: &mut [u8]) {
    entry[offset_of!(Head, code)] |= IS_DRY_RUN;
}

/// An upper bound for the size of a request's entry.
pub(crate) fn entry_bytes(request: &Request, user: &str) -> usize {
    let texts = request.account.as_bytes().len() + request.key.as_ref().map_or(0, |key| key.len());
    let transfers = request.transfers.len() * MAX_TRANSFER_HEAD_BYTES + request.names_bytes();
    let labels = if request.labels.is_empty() { 0 } else { MAX_LABEL_BYTES };
    MAX_HEAD_BYTES + texts + user.len() + request.memo.len() + labels + transfers
}

/// Appends the entry of a valid request. Of a list, it has the transfers that `is_own` selects.
pub fn put_entry(out: &mut Vec<u8>, request: &Request, user: &str, is_own: impl Fn(&NamedTransfer) -> bool) {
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
    let label_flags =
        (u16::from(!reference.is_empty()) * HAS_REFERENCE) | (u16::from(link.is_some()) * HAS_LINK);
    let replay_flag = u16::from(request.is_replayed) * IS_REPLAYED;
    let extras = Extras {
        memo_bytes: U16::new(memo_bytes as u16 | label_flags | replay_flag),
        date: U32::new(request.date.map_or(0, Date::code)),
        argument: U64::new(argument),
    };
    let has_extras = extras != Extras::new_zeroed();
    let flags = [(request.is_forced, IS_FORCED), (has_extras, HAS_EXTRAS), (is_list, IS_LIST)];
    let head = Head {
        bytes: U32::ZERO,
        code: flags.into_iter().fold(kind, |code, (is_set, flag)| code | (u8::from(is_set) * flag)),
        account_bytes: account_bytes as u8,
        key_bytes: key_bytes as u8,
        user_bytes: user_bytes as u8,
    };
    out.extend_from_slice(head.as_bytes());
    if has_extras {
        out.extend_from_slice(extras.as_bytes());
    }
    if is_list {
        let hash = hash_list(request.kind, request.is_forced, transfers.clone().map(EntryTransfer::of));
        out.extend_from_slice(&hash.to_le_bytes());
    }
    for text in texts.iter().filter(|text| !text.is_empty()) {
        out.extend_from_slice(text.as_bytes());
    }
    if !reference.is_empty() {
        out.push(reference.len() as u8);
        out.extend_from_slice(reference.as_bytes());
    }
    if let Some(stamp) = link {
        out.extend_from_slice(StampRecord::from(stamp).as_bytes());
    }
    for transfer in transfers.filter(|(_, transfer)| !is_list || is_own(transfer)) {
        EntryTransfer::of(transfer).put(out, is_list);
    }
    set_length(&mut out[start..]);
}

/// Appends the entry of a further participant, made from the `sides` that others have of the same
/// transaction. It has all of their transfers.
pub(crate) fn put_joined_entry(out: &mut Vec<u8>, sides: &[LedgerEntry<'_>]) {
    let start = out.len();
    let first = sides[0];
    out.extend_from_slice(&first.bytes[..first.bytes.len() - first.transfers.len()]);
    let mut transfers: Vec<_> = sides.iter().flat_map(LedgerEntry::transfers).collect();
    transfers.sort_by_key(|transfer| transfer.place);
    transfers.dedup_by_key(|transfer| transfer.place);
    for transfer in transfers {
        transfer.put(out, first.is_list());
    }
    set_length(&mut out[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shard recognises the repetition of a single transfer by the account that is not its owner.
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
