//! The block with transactions of named accounts.
//!
//! ```text
//! block      header, wall time u64, searched position u64, participants u16 each, then one
//!            finding and, behind all findings, one entry for each sequence number
//! entry      head, then the owner's name, the key, the user and the memo, then the transfers
//! transfer   head, then the names of sender and receiver
//! ```
//!
//! An entry has those transfers of its transaction that concern the shard, with whole names. The
//! coordinator leaves zeros for the wall time (L4) and for the search for old keys (J3), and the
//! leader fills them in.

use sha2::{Digest, Sha256};
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{HEADER, Header, LEDGER, Range, WALL_TIME, encode};
use crate::ledger::{
    Account, Amount, Date, Direction, Kind, Limit, NamedTransfer, Request, Stamp, currency_of, is_world,
};
use crate::protocol::bank::Finding;
use crate::protocol::bank::keys::truncate_hash;
use crate::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, ShardId, Transfer};

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct EntryHead {
    /// The size of the whole entry.
    bytes: U32,
    kind: u8,
    is_forced: u8,
    account_bytes: u8,
    key_bytes: u8,
    user_bytes: u8,
    memo_bytes: U16,
    /// 0 if there is none.
    date: U32,
    /// The limit, the TTL or the direction, for the kinds that have one.
    argument: U64,
    contents: U128,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct TransferHead {
    place: U16,
    from_bytes: u8,
    to_bytes: u8,
    amount: U64,
}

/// The stamp of a commit in a block of outcomes.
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

/// The longest name of a user that an entry records.
const MAX_USER_BYTES: usize = 64;

/// The size of the largest entry with a single transfer.
pub(crate) const MAX_SINGLE_ENTRY_BYTES: usize = size_of::<EntryHead>()
    + size_of::<TransferHead>()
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

/// Consecutive transactions of named accounts that have the same participants.
#[derive(Clone, Copy)]
pub struct LedgerBlock<'a> {
    pub range: Range,
    /// Nanoseconds since 1970.
    pub wall: u64,
    /// The position in the journal up to which the leader has searched for the keys.
    pub searched: u64,
    /// In ascending order.
    participants: &'a [U16],
    pub(crate) findings: &'a [Finding],
    entries: &'a [u8],
}

impl<'a> LedgerBlock<'a> {
    /// Decodes the body of a block, but not its entries.
    pub(super) fn decode(range: Range, shards: usize, body: &'a [u8]) -> Option<LedgerBlock<'a>> {
        let (wall, rest) = take_wall_time(body)?;
        let (searched, rest) = U64::read_from_prefix(rest).ok()?;
        let (participants, rest) = <[U16]>::ref_from_prefix_with_elems(rest, shards).ok()?;
        let (findings, entries) = <[Finding]>::ref_from_prefix_with_elems(rest, range.count as usize).ok()?;
        let ascends = participants.first()?.get() > 0 && participants.is_sorted_by(|one, next| one < next);
        ascends.then_some(LedgerBlock {
            range,
            wall,
            searched: searched.get(),
            participants,
            findings,
            entries,
        })
    }

    /// Whether somebody has written the results of a search into the block.
    pub(crate) fn has_findings(&self) -> bool {
        self.searched > 0 || self.findings.as_bytes().iter().any(|byte| *byte != 0)
    }

    /// Whether the block has exactly one valid entry for each sequence number.
    pub(super) fn is_valid(&self) -> bool {
        let (mut count, mut bytes) = (0, 0);
        for entry in self.entries() {
            if !entry.is_valid() || !self.is_local() && !entry.kind.pays() {
                return false;
            }
            (count, bytes) = (count + 1, bytes + entry.bytes.len());
        }
        (count, bytes) == (self.range.count, self.entries.len())
    }

    pub fn participants(&self) -> impl Iterator<Item = ShardId> + 'a {
        self.participants.iter().map(|shard| ShardId(shard.get()))
    }

    pub(crate) fn includes(&self, shard: ShardId) -> bool {
        self.participants.binary_search_by_key(&shard.0, |participant| participant.get()).is_ok()
    }

    /// Whether only one shard takes part, so that it executes the transactions at once.
    pub fn is_local(&self) -> bool {
        self.participants.len() == 1
    }

    /// The entries in the order of their sequence numbers.
    pub fn entries(&self) -> impl Iterator<Item = LedgerEntry<'a>> + Clone + use<'a> {
        let mut rest = self.entries;
        std::iter::from_fn(move || {
            let entry = LedgerEntry::decode(rest)?;
            rest = &rest[entry.bytes.len()..];
            Some(entry)
        })
    }
}

pub(super) fn take_wall_time(body: &[u8]) -> Option<(u64, &[u8])> {
    let (wall, rest) = body.split_first_chunk()?;
    Some((u64::from_le_bytes(*wall), rest)).filter(|(wall, _)| *wall <= Stamp::MAX_WALL_NANOS)
}

/// Writes the wall time into all checked blocks that have one.
pub fn set_wall_time(mut blocks: &mut [u8], wall: u64) {
    while let Ok((header, _)) = Header::read_from_prefix(blocks) {
        if matches!(header.kind, LEDGER | WALL_TIME) {
            blocks[HEADER..][..size_of::<u64>()].copy_from_slice(&wall.to_le_bytes());
        }
        blocks = &mut blocks[header.bytes.get() as usize..];
    }
}

/// Writes the results of a search into checked blocks. Each finding has the number of its entry
/// among those of all blocks, and they ascend.
pub fn set_findings(mut blocks: &mut [u8], searched: u64, mut findings: &[(usize, Finding)]) {
    let mut first = 0;
    while let Ok((header, _)) = Header::read_from_prefix(blocks) {
        if header.kind == LEDGER {
            let (position, rest) = blocks[HEADER + size_of::<u64>()..].split_at_mut(size_of::<u64>());
            position.copy_from_slice(&searched.to_le_bytes());
            let places = &mut rest[usize::from(header.participants[0].get()) * size_of::<U16>()..];
            let end = first + header.count.get() as usize;
            let own = findings.split_off(..findings.partition_point(|(n, _)| *n < end)).unwrap_or_default();
            for (n, finding) in own {
                places[(n - first) * size_of::<Finding>()..][..size_of::<Finding>()]
                    .copy_from_slice(finding.as_bytes());
            }
            first = end;
        }
        blocks = &mut blocks[header.bytes.get() as usize..];
    }
}

/// One shard's part of a transaction of named accounts, decoded in place. All texts are UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LedgerEntry<'a> {
    pub kind: Kind,
    pub is_forced: bool,
    /// The account to which the request and its key belong. It may be in another shard.
    pub account: &'a [u8],
    /// This and the next two texts are empty if the request has none.
    pub key: &'a [u8],
    pub user: &'a [u8],
    pub memo: &'a [u8],
    pub date: Option<Date>,
    /// The hash of the whole request, by which a repetition is recognised.
    pub contents: u128,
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
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<LedgerEntry<'a>> {
        let (head, _) = EntryHead::ref_from_prefix(bytes).ok()?;
        let bytes = bytes.get(..head.bytes.get() as usize)?;
        let mut rest = bytes.get(size_of::<EntryHead>()..)?;
        let mut text = |length: u16| rest.split_off(..usize::from(length));
        let (account, key) = (text(head.account_bytes.into())?, text(head.key_bytes.into())?);
        let (user, memo) = (text(head.user_bytes.into())?, text(head.memo_bytes.get())?);
        let date = match head.date.get() {
            0 => None,
            code => Some(Date::try_from(code).ok()?),
        };
        let (kind, is_forced) = (decode_kind(head.kind, head.argument.get())?, head.is_forced != 0);
        let contents = head.contents.get();
        Some(LedgerEntry {
            kind,
            is_forced,
            account,
            key,
            user,
            memo,
            date,
            contents,
            transfers: rest,
            bytes,
        })
    }

    pub fn transfers(&self) -> impl Iterator<Item = EntryTransfer<'a>> + Clone + use<'a> {
        let mut rest = self.transfers;
        std::iter::from_fn(move || take_transfer(&mut rest))
    }

    /// Whether a valid request can lead to this entry.
    pub(crate) fn is_valid(&self) -> bool {
        let is_text = |(text, most): (&[u8], usize)| text.len() <= most && str::from_utf8(text).is_ok();
        let texts =
            [(self.key, MAX_KEY_BYTES), (self.user, MAX_USER_BYTES), (self.memo, Request::MAX_MEMO_BYTES)];
        let (mut rest, mut places) = (self.transfers, 0);
        while !rest.is_empty() {
            match take_transfer(&mut rest) {
                Some(transfer) if transfer.place >= places && transfer.is_valid() => {
                    places = transfer.place + 1
                }
                _ => return false,
            }
        }
        let most = self.kind.max_transfers();
        (most.min(1)..=most).contains(&usize::from(places))
            && !(self.kind.needs_key() && self.key.is_empty())
            && texts.into_iter().all(is_text)
            && Account::check(self.account).is_ok_and(|name| !is_world(name.as_bytes()))
    }

    /// The request as far as this shard knows it, for people and for checks.
    pub fn to_request(&self) -> Request {
        let account = |name| Account::from_bytes(name).expect("P4: the leader has checked the entry");
        let text = |bytes| String::from_utf8_lossy(bytes).into();
        let transfer = |t: EntryTransfer<'a>| NamedTransfer {
            from: account(t.from),
            to: account(t.to),
            amount: Amount(t.amount),
        };
        Request {
            kind: self.kind,
            account: account(self.account),
            transfers: self.transfers().map(transfer).collect(),
            key: (!self.key.is_empty()).then(|| text(self.key)),
            memo: text(self.memo),
            date: self.date,
            is_forced: self.is_forced,
        }
    }
}

fn take_transfer<'a>(rest: &mut &'a [u8]) -> Option<EntryTransfer<'a>> {
    let (head, mut behind) = TransferHead::ref_from_prefix(rest).ok()?;
    let (from, to) = (behind.split_off(..head.from_bytes.into())?, behind.split_off(..head.to_bytes.into())?);
    *rest = behind;
    Some(EntryTransfer { place: head.place.get(), from, to, amount: head.amount.get() })
}

impl EntryTransfer<'_> {
    fn is_valid(&self) -> bool {
        usize::from(self.place) < Transfer::MAX_PER_TRANSACTION
            && (1..=Amount::MAX.0).contains(&self.amount)
            && self.from != self.to
            && currency_of(self.from) == currency_of(self.to)
            && Account::check(self.from).is_ok()
            && Account::check(self.to).is_ok()
    }
}

/// The hash of everything in which a repetition must agree with the first request. It leaves out
/// the memo, the date and the TTL, because a refusal would advise a new key (L5).
fn hash_request(request: &Request) -> u128 {
    let is_hold = matches!(request.kind, Kind::Hold { .. });
    let (kind, argument) = encode_kind(if is_hold { Kind::Hold { seconds: 0 } } else { request.kind });
    let mut hash = Sha256::new_with_prefix([kind, u8::from(request.is_forced)]);
    hash.update(argument.to_le_bytes());
    for NamedTransfer { from, to, amount } in &request.transfers {
        hash.update(amount.0.to_le_bytes());
        for name in [from.as_bytes(), to.as_bytes()] {
            hash.update([name.len() as u8]);
            hash.update(name);
        }
    }
    truncate_hash(hash)
}

/// An upper bound for the size of a block that has only this request.
pub(crate) fn ledger_bytes(participants: usize, request: &Request) -> usize {
    let texts = request.account.as_bytes().len() + request.key.as_ref().map_or(0, |key| key.len());
    let transfers = request.transfers.len() * size_of::<TransferHead>() + request.names_bytes();
    let block = HEADER + 2 * size_of::<u64>() + participants * size_of::<U16>() + size_of::<Finding>();
    block + size_of::<EntryHead>() + texts + MAX_USER_BYTES + request.memo.len() + transfers
}

/// Appends a block. `put_entries` appends one entry for each sequence number with [`put_entry`].
pub fn put_ledger(
    out: &mut Vec<u8>,
    range: Range,
    participants: &[ShardId],
    put_entries: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    encode::put(
        out,
        LEDGER,
        [ShardId(participants.len() as u16), ShardId(0)],
        range,
        &[0; 2 * size_of::<u64>()],
    );
    participants.iter().for_each(|shard| out.extend_from_slice(&shard.0.to_le_bytes()));
    out.resize(out.len() + range.count as usize * size_of::<Finding>(), 0);
    put_entries(out);
    set_length(&mut out[start..]);
}

/// Appends the entry of a valid request, with those of its transfers that `is_own` selects.
pub fn put_entry(out: &mut Vec<u8>, request: &Request, user: &str, is_own: impl Fn(&NamedTransfer) -> bool) {
    let (start, (kind, argument)) = (out.len(), encode_kind(request.kind));
    let texts = [request.account.as_str(), request.key.as_deref().unwrap_or_default(), user, &request.memo];
    let [account_bytes, key_bytes, user_bytes, memo_bytes] = texts.map(str::len);
    let head = EntryHead {
        bytes: U32::ZERO,
        kind,
        is_forced: request.is_forced.into(),
        account_bytes: account_bytes as u8,
        key_bytes: key_bytes as u8,
        user_bytes: user_bytes as u8,
        memo_bytes: U16::new(memo_bytes as u16),
        date: U32::new(request.date.map_or(0, Date::code)),
        argument: U64::new(argument),
        contents: U128::new(if request.key.is_some() { hash_request(request) } else { 0 }),
    };
    out.extend_from_slice(head.as_bytes());
    texts.iter().for_each(|text| out.extend_from_slice(text.as_bytes()));
    for (place, transfer) in (0..).zip(&request.transfers).filter(|(_, transfer)| is_own(transfer)) {
        let (from, to) = (transfer.from.as_bytes(), transfer.to.as_bytes());
        put_transfer(out, EntryTransfer { place, from, to, amount: transfer.amount.0 });
    }
    set_length(&mut out[start..]);
}

/// Appends the entry of a further participant, made from the `sides` that others have of the same
/// transaction. It has those of their transfers that `is_own` selects.
pub(crate) fn put_joined_entry(
    out: &mut Vec<u8>,
    sides: &[LedgerEntry<'_>],
    is_own: impl Fn(&EntryTransfer<'_>) -> bool,
) {
    let (start, first) = (out.len(), sides[0]);
    out.extend_from_slice(&first.bytes[..first.bytes.len() - first.transfers.len()]);
    let mut transfers: Vec<_> = sides.iter().flat_map(LedgerEntry::transfers).filter(is_own).collect();
    transfers.sort_by_key(|transfer| transfer.place);
    transfers.dedup_by_key(|transfer| transfer.place);
    transfers.into_iter().for_each(|transfer| put_transfer(out, transfer));
    set_length(&mut out[start..]);
}

fn put_transfer(out: &mut Vec<u8>, EntryTransfer { place, from, to, amount }: EntryTransfer<'_>) {
    let (place, amount) = (U16::new(place), U64::new(amount));
    let head = TransferHead { place, from_bytes: from.len() as u8, to_bytes: to.len() as u8, amount };
    [head.as_bytes(), from, to].into_iter().for_each(|bytes| out.extend_from_slice(bytes));
}

/// Completes a block or an entry, each of which begins with its length.
fn set_length(bytes: &mut [u8]) {
    let length = (bytes.len() as u32).to_le_bytes();
    bytes[..length.len()].copy_from_slice(&length);
}
