//! Commands as bytes: the fixed little-endian layout of the log's values, decoded in place.
//!
//! A slot's value is a sequence of *blocks*. A leader's batch concatenates the blocks of its
//! clients, so each is copied once. A block names a session and a range of sequence numbers. One
//! block can therefore carry thousands of transactions, and a bit set answers it. An empty value is
//! the no-op.
//!
//! [`check`] validates bytes from outside before a leader proposes them, so `apply` can rely on
//! their shape.

mod encode;
pub(crate) mod fingerprint;
mod guards;
mod intent;
pub(crate) mod named;
mod records;
#[cfg(test)]
mod tests;

use zerocopy::little_endian::{I64, U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use smallvec::SmallVec;

use crate::base::codec;
use crate::base::config::limits::{SESSION_WINDOW, VALUE_BYTES};
use crate::base::config::rules::{Feature, HIGHEST_LEVEL, Locks, Rules};
use crate::base::types::records::Records;
use crate::base::types::{
    AccountId, Ballot, Incarnation, MAX_KEY_BYTES, NodeId, Rejoined, Session, ShardId, Transfer, TxnId, Value,
};
use crate::ledger::Stamp;

pub(crate) use crate::bank::command::named::block::ledger_bytes;
pub use crate::bank::command::named::block::{
    LedgerBlock, StampRecord, put_ledger, set_findings, set_range_code, set_wall_time,
};
pub use crate::bank::command::named::entry::{EntryTransfer, LedgerEntry, put_entry};
pub(crate) use crate::bank::command::named::entry::{
    MAX_SINGLE_ENTRY_BYTES, entry_bytes, hash_of_payment, put_joined_entry, set_dry_run,
};
pub use crate::bank::command::named::split::{MAX_COPY_BYTES, Parent, SplitStep, put_copy, put_split};
pub use encode::*;
pub use fingerprint::Fingerprint;
pub(crate) use guards::require_outcomes;
pub use guards::{Guard, GuardBlock};
pub use intent::{Deadline, Intent, Ttl};
pub(crate) use intent::{ONLY_KNOWN, ShardTime, hash_contents};
pub use named::block::{Finding, put_forget, put_raise, put_stamped_outcome, put_wall_time};
pub use records::TransferRecords;
use records::Widths;

/// The header of every block. `bytes` includes the header, so a reader can step from block to
/// block.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Header {
    bytes: U32,
    kind: u8,
    /// 1 if clients chose the ids of the transactions, so the block also has their transfers, or if
    /// it opens a session for such transactions. Otherwise 0.
    has_client_ids: u8,
    /// The participants of the transactions, or 0 for kinds without participants.
    participants: [U16; 2],
    /// The [`Widths`] of transfers and prepares, and 0 in all other blocks.
    widths: U16,
    count: U32,
    session: U64,
    first: U64,
}

pub(crate) const HEADER: usize = size_of::<Header>();

/// The maximum number of transactions in a block of any kind: a slot full of transfers. A fence has
/// no body that would limit it, and every transaction costs every server a register.
pub(crate) const MAX_COUNT: usize = VALUE_BYTES / size_of::<TransferRecord>();

/// The maximum number of transactions in one slot, unless a single block has more: one window of
/// outcomes and one of prepares. This limits the time to apply a slot.
pub(crate) const MAX_SEQUENCES: u64 = 2 * SESSION_WINDOW;

/// The highest first sequence number of a block, and the highest mark. No session ever gets near
/// it, and it is far from an overflow.
const MAX_SEQUENCE: u64 = 1 << 60;

/// The latest time that a block may state, in nanoseconds since 1970.
const MAX_NANOS: u64 = Stamp::MAX_NANOS;

/// The encoding of one transfer.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct TransferRecord {
    from: U64,
    to: U64,
    amount: I64,
}

impl From<Transfer> for TransferRecord {
    fn from(t: Transfer) -> TransferRecord {
        TransferRecord { from: U64::new(t.from.0), to: U64::new(t.to.0), amount: I64::new(t.amount) }
    }
}

impl From<Fingerprint> for TransferRecord {
    fn from(name: Fingerprint) -> TransferRecord {
        zerocopy::transmute!(name.0.map(U64::new))
    }
}

impl TransferRecord {
    pub fn get(&self) -> Transfer {
        Transfer { from: AccountId(self.from.get()), to: AccountId(self.to.get()), amount: self.amount.get() }
    }
}

/// Consecutive transactions of one session: the sequence numbers from `first` to `first + count -
/// 1`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Range {
    pub session: Session,
    pub first: u64,
    pub count: u32,
}

impl Range {
    /// A single transaction.
    pub(crate) fn one(id: TxnId) -> Range {
        Range { session: id.session, first: id.seq, count: 1 }
    }

    pub(crate) fn seqs(self) -> std::ops::Range<u64> {
        self.first..self.first + u64::from(self.count)
    }

    /// The transaction with this sequence number.
    pub fn id(self, seq: u64) -> TxnId {
        TxnId { session: self.session, seq }
    }

    /// Extends the last range by a transaction that follows it, or adds a new range.
    #[inline]
    pub fn extend(ranges: &mut Vec<Range>, id: TxnId) {
        Range::one(id).add_to(ranges);
    }

    /// Like [`Range::extend`], for all transactions of this range.
    #[inline]
    pub(crate) fn add_to(self, ranges: &mut Vec<Range>) {
        match ranges.last_mut() {
            Some(last) if last.session == self.session && last.seqs().end == self.first => {
                last.count += self.count
            }
            _ => ranges.push(self),
        }
    }
}

/// The transfers of one transaction that concern one shard, and all shards that take part.
#[derive(Clone, Copy)]
pub struct Transaction<'a> {
    /// In ascending order.
    participants: &'a [U16],
    records: &'a [TransferRecord],
    /// Only for the shard that remembers the key.
    pub key: Option<Keyed<'a>>,
}

/// The key of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keyed<'a> {
    /// The account to which the key belongs.
    pub account: AccountId,
    pub text: &'a [u8],
    /// The hash of all transfers.
    pub contents: u128,
    /// The shard's time after which the answer is NO.
    pub until: ShardTime,
    pub intent: Intent<Deadline>,
}

impl Keyed<'_> {
    /// Whether this attempt may add a key to those that its shard remembers.
    pub(crate) fn may_take_key(&self) -> bool {
        self.intent.takes_key() && self.until != ONLY_KNOWN
    }
}

/// The fixed part of a key, which its text follows.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct KeyRecord {
    account: U64,
    until: U64,
    contents: U128,
    intent: [U64; 2],
}

impl<'a> Transaction<'a> {
    pub(crate) fn participants(&self) -> impl Iterator<Item = ShardId> + 'a {
        self.participants.iter().map(|shard| ShardId(shard.get()))
    }

    pub(crate) fn includes(&self, shard: ShardId) -> bool {
        self.participants.binary_search_by_key(&shard.0, |participant| participant.get()).is_ok()
    }

    /// Whether only one shard takes part, so that it executes the transaction at once.
    pub fn is_local(&self) -> bool {
        self.participants.len() == 1
    }

    /// The feature that a shard needs for this transaction.
    pub(crate) fn feature(&self) -> Feature {
        self.key.map_or(Feature::Transactions, |key| key.intent.feature(self.records.len()))
    }

    pub fn transfers(&self) -> impl ExactSizeIterator<Item = Transfer> + 'a {
        self.records.iter().map(TransferRecord::get)
    }
}

/// A block, decoded in place.
#[derive(Clone, Copy)]
pub enum Command<'a> {
    /// Issues a new session of this shard. If it is `named`, clients choose the ids of all its
    /// transactions, and no mark passes them.
    Open { has_client_ids: bool },
    /// A client uses a session of this shard for named transactions. The answer tells whether the
    /// session exists.
    Touch { session: Session },
    /// All transactions of the session below `mark` are finished, as far as this shard takes part
    /// (T7).
    Mark { session: Session, mark: u64 },
    /// Executes transfers inside this shard. If transactions are `named`, here and below, a client
    /// chose their ids, and the transfer is part of their identity.
    Transfers { range: Range, records: TransferRecords<'a>, has_client_ids: bool },
    /// Asks for this shard's votes on transfers across two shards (T1).
    Prepare { range: Range, participants: [ShardId; 2], records: TransferRecords<'a>, has_client_ids: bool },
    /// Executes several transfers as one transaction, or asks for this shard's vote on it if others
    /// take part, too (T1). `name` stands for the whole transaction if a client chose its id.
    Transaction { id: TxnId, transaction: Transaction<'a>, name: Option<Fingerprint> },
    /// The decision on prepared transfers. Bit i of `commits` belongs to sequence number `first +
    /// i`. `names` has the fingerprints if the transactions are named, and `stamps` the stamps if
    /// they are of named accounts.
    Outcome { range: Range, commits: &'a [u8], names: &'a [TransferRecord], stamps: &'a [StampRecord] },
    /// Sets every empty vote register of the range to NO (T1, T4).
    Fence { range: Range, names: &'a [TransferRecord] },
    /// From now on every empty register of the session counts as a NO (T7). The answer tells
    /// whether a transaction of the session is still in doubt. The sender closes the session in so
    /// many `added` clusters, too (G2).
    Close { session: Session, added: u16 },
    /// Forgets a session that every shard has closed and that has no transaction in doubt anywhere
    /// (T7). The rest tells other shards about other sessions of the same issuer. `expired` is a
    /// span around the session in which all others have expired before. Without it, `live` has the
    /// numbers of older sessions that have not expired, and all other older ones count as expired
    /// for good.
    Expire { session: Session, live: &'a [U64], expired: Option<Span> },
    /// From now on only this disk of a server of this shard counts (W3). Only leaders propose this.
    Rejoin { server: NodeId, incarnation: Incarnation, ballot: Ballot },
    /// From now on the shard applies its log by these rules. `release` is the program that proposed
    /// them, for servers that do not know them. Only leaders propose this.
    Level { rules: Rules, release: &'a str },
    /// Advances the time of the shard, and forgets the keys of transactions before `forgotten`.
    /// Only leaders propose this.
    Clock { now: ShardTime, forgotten: ShardTime },
    /// From now on the shard issues more sessions than before. All other shards have rules of level
    /// 1 or higher. Only leaders propose this.
    MoreSessions,
    /// From now on the bank has at least `total` accounts (B5). Only leaders propose this.
    Grow { total: u64 },
    /// Executes transactions of named accounts, or asks for this shard's votes on them (T1).
    Ledger(LedgerBlock<'a>),
    /// Ends the reservations of named accounts whose time is over at these nanoseconds since 1970
    /// (L4). Only leaders propose this.
    WallTime(u64),
    /// Raises the time of the shard to these nanoseconds, for a reader (J4). Only leaders propose
    /// this.
    Raise(u64),
    /// Leaves the keys of the events before this position of the journal to the index (J3). Only
    /// leaders propose this.
    Forget(u64),
    /// Stores changes of the bank's users (U1). Only leaders propose this.
    Users(UsersBlock<'a>),
    /// Makes the transactions of the next blocks depend on earlier ones (O2).
    Guards(GuardBlock<'a>),
    /// A step of a split, at this wall time. Only leaders propose this.
    Split { wall: u64, step: SplitStep },
    /// Bytes of the parent's journal from a position on (G1). Only leaders propose this.
    Copy { position: u64, bytes: &'a [u8] },
}

/// Encoded records, which are known to be well formed.
#[derive(Clone, Copy)]
pub struct UsersBlock<'a>(&'a [u8]);

impl UsersBlock<'_> {
    pub fn records(self) -> Records {
        codec::decode(self.0).expect("the block was checked")
    }
}

impl<'a> Command<'a> {
    /// The key of the transaction, if this shard remembers it.
    pub(crate) fn attempt(&self) -> Option<Keyed<'a>> {
        if let Command::Transaction { transaction, .. } = self { transaction.key } else { None }
    }

    /// The transactions that this block refers to.
    pub fn range(&self) -> Option<Range> {
        match self {
            Command::Transfers { range, .. }
            | Command::Prepare { range, .. }
            | Command::Outcome { range, .. }
            | Command::Fence { range, .. } => Some(*range),
            Command::Transaction { id, .. } => Some(Range::one(*id)),
            Command::Ledger(block) => Some(block.range),
            _ => None,
        }
    }

    /// The fingerprint of transaction `i`, if the transaction is named.
    pub fn name(&self, i: usize) -> Option<Fingerprint> {
        let names: &[TransferRecord] = match self {
            Command::Transfers { records, has_client_ids: true, .. }
            | Command::Prepare { records, has_client_ids: true, .. } => {
                return (i < records.len()).then(|| records.get(i).into());
            }
            Command::Outcome { names, .. } | Command::Fence { names, .. } => names,
            Command::Transaction { name, .. } => return *name,
            _ => &[],
        };
        names.get(i).map(|name| name.get().into())
    }

    /// The number of transfers and registers that this block concerns.
    fn work(&self) -> u64 {
        match self {
            Command::Transaction { transaction, .. } => transaction.records.len() as u64,
            other => other.range().map_or(0, |range| u64::from(range.count)),
        }
    }

    /// The session that this block refers to.
    pub fn session(&self) -> Option<Session> {
        match self {
            Command::Close { session, .. } | Command::Expire { session, .. } => Some(*session),
            other => other.used(),
        }
    }

    /// The session that a client uses with this block. Leaders close and expire sessions, which
    /// does not count as a use.
    pub fn used(&self) -> Option<Session> {
        match self {
            Command::Mark { session, .. } | Command::Touch { session } => Some(*session),
            other => other.range().map(|range| range.session),
        }
    }
}

const OPEN: u8 = 1;
const MARK: u8 = 2;
const TRANSFERS: u8 = 3;
const PREPARE: u8 = 4;
const OUTCOME: u8 = 5;
const FENCE: u8 = 6;
const CLOSE: u8 = 7;
const EXPIRE: u8 = 8;
const REJOIN: u8 = 9;
const TOUCH: u8 = 10;
const LEVEL: u8 = 11;
const MORE_SESSIONS: u8 = 12;
const TRANSACTION: u8 = 13;
const CLOCK: u8 = 14;
const GROW: u8 = 15;
const LEDGER: u8 = 16;
const STAMPED_OUTCOME: u8 = 17;
const WALL_TIME: u8 = 18;
const RAISE: u8 = 19;
const FORGET: u8 = 20;
const USERS: u8 = 21;
const GUARDS: u8 = 22;
const SPLIT: u8 = 23;
const COPY: u8 = 24;

/// The servers that a value readmits, in order.
pub(crate) fn rejoined(value: &Value) -> Vec<(NodeId, Rejoined)> {
    let rejoin = |block| match block {
        Ok(Command::Rejoin { server, incarnation, ballot }) => {
            Some((server, Rejoined { incarnation, ballot }))
        }
        _ => None,
    };
    // Every server asks this of every slot, so the other blocks are not decoded.
    let is_rejoin =
        |block: &&[u8]| Header::read_from_prefix(block).is_ok_and(|(header, _)| header.kind == REJOIN);
    encoded_blocks(&value.0).filter(is_rejoin).flat_map(blocks).filter_map(rejoin).collect()
}

/// A slot may have thousands of blocks with one transaction each, so their results must not
/// allocate.
pub(crate) type Bytes = SmallVec<[u8; 16]>;

/// Consecutive numbers of sessions of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Span {
    pub first: u64,
    pub last: u64,
}

/// Bit `i` of a little-endian bit set.
pub(crate) fn bit(bits: &[u8], i: usize) -> bool {
    bits[i / 8] & (1 << (i % 8)) != 0
}

/// Makes a bit set from booleans. The unused bits of the last byte are zero.
pub(crate) fn bits(values: impl IntoIterator<Item = bool>) -> Bytes {
    let mut out = Bytes::new();
    let mut byte = 0;
    let mut count = 0;
    for value in values {
        byte |= u8::from(value) << count;
        count += 1;
        if count == 8 {
            out.push(byte);
            byte = 0;
            count = 0;
        }
    }
    if count > 0 {
        out.push(byte);
    }
    out
}

/// Why some bytes are no block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BlockError {
    #[error("{0} bytes are left, a header has {HEADER}")]
    NoHeader(usize),
    #[error("length {bytes} with {left} bytes left")]
    Length { bytes: usize, left: usize },
    #[error("unknown kind {0}")]
    UnknownKind(u8),
    #[error("its fields do not fit a block of kind {0}")]
    Fields(u8),
    #[error("session {:#x} was never issued", .0.0)]
    Session(Session),
    #[error("{count} transfers from sequence {first} on are out of range; a block has 1 to {max}")]
    Range { first: u64, count: u32, max: usize },
}

/// Why a leader may not propose a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    /// The number of the block, from 1, and its defect.
    #[error("block {0}: {1}")]
    Block(usize, BlockError),
    #[error("{0} sequences in all; a slot has at most {MAX_SEQUENCES}")]
    TooManySequences(u64),
}

/// Decodes the blocks of a value one by one, up to the first error.
pub fn blocks(value: &[u8]) -> Blocks<'_> {
    Blocks(value)
}

/// The blocks that are still to be decoded.
pub struct Blocks<'a>(&'a [u8]);

impl<'a> Iterator for Blocks<'a> {
    type Item = Result<Command<'a>, BlockError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.0.is_empty()).then(|| take(&mut self.0).inspect_err(|_| self.0 = &[]))
    }
}

/// The bytes of each block of a value, up to the first wrong length. This decodes only headers.
pub fn encoded_blocks(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = value;
    std::iter::from_fn(move || {
        let bytes = Header::read_from_prefix(rest).ok()?.0.bytes.get() as usize;
        rest.split_off(..bytes).filter(|_| bytes >= HEADER)
    })
}

/// The bytes that the narrow blocks of a checked value save.
pub(crate) fn saved_bytes(value: &[u8]) -> usize {
    let headers = encoded_blocks(value).filter_map(|block| Some(Header::ref_from_prefix(block).ok()?.0));
    let narrow = headers.filter(|header| header.widths.get() != 0);
    narrow.map(|header| transfers_bytes(header.count.get() as usize) - header.bytes.get() as usize).sum()
}

/// The size of a value.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Size {
    pub blocks: usize,
    /// The number of transactions in all blocks. One of several transfers counts for each of them.
    pub sequences: u64,
    /// The number of blocks that open a session for named transactions.
    pub opens: usize,
    /// The number of attempts that may take a key, and of those that spend a reservation.
    pub new_keys: usize,
    pub posts: usize,
    /// The number of transactions of named accounts.
    pub entries: usize,
    /// Whether the leader has to write the wall time into some block.
    pub needs_wall_time: bool,
}

/// Checks bytes from outside, block by block, and returns their size.
pub fn check(value: &[u8]) -> Result<Size, ValueError> {
    let mut size = Size::default();
    for block in blocks(value) {
        let block = block.map_err(|error| ValueError::Block(size.blocks + 1, error))?;
        size.blocks += 1;
        if matches!(block, Command::Ledger(block) if !block.is_valid()) {
            return Err(ValueError::Block(size.blocks, BlockError::Fields(LEDGER)));
        }
        if matches!(block, Command::Guards(block) if !block.is_valid()) {
            return Err(ValueError::Block(size.blocks, BlockError::Fields(GUARDS)));
        }
        size.entries += if let Command::Ledger(block) = block { block.range.count as usize } else { 0 };
        size.needs_wall_time |=
            matches!(block, Command::Ledger(_) | Command::WallTime(_) | Command::Split { .. });
        size.sequences += block.work();
        size.opens += usize::from(matches!(block, Command::Open { has_client_ids: true }));
        size.new_keys += usize::from(block.attempt().is_some_and(|attempt| attempt.may_take_key()));
        size.posts += usize::from(block.attempt().is_some_and(|attempt| attempt.intent == Intent::Post));
    }
    if size.sequences > MAX_SEQUENCES {
        return Err(ValueError::TooManySequences(size.sequences));
    }
    Ok(size)
}

/// Decodes the first block of `rest` and removes it from there.
fn take<'a>(rest: &mut &'a [u8]) -> Result<Command<'a>, BlockError> {
    let (header, _) = Header::read_from_prefix(rest).map_err(|_| BlockError::NoHeader(rest.len()))?;
    let bytes = header.bytes.get() as usize;
    let body = rest.get(HEADER..bytes).ok_or(BlockError::Length { bytes, left: rest.len() })?;
    *rest = &rest[bytes..];

    let can_be_named = matches!(header.kind, OPEN | TRANSFERS | PREPARE | OUTCOME | FENCE | TRANSACTION);
    let can_be_narrow = matches!(header.kind, TRANSFERS | PREPARE);
    let command = match header.kind {
        _ if header.has_client_ids > u8::from(can_be_named) || header.widths.get() != 0 && !can_be_narrow => {
            None
        }
        TRANSFERS | PREPARE | OUTCOME | FENCE | LEDGER | STAMPED_OUTCOME | GUARDS => {
            header.batch(header.range(MAX_COUNT)?, body)
        }
        TRANSACTION => header.transaction(header.range(Transfer::MAX_PER_TRANSACTION)?, body),
        MARK | CLOSE | TOUCH | EXPIRE => header.session_command(header.session()?, body),
        OPEN | REJOIN | LEVEL | MORE_SESSIONS | CLOCK | GROW | WALL_TIME | RAISE | FORGET | USERS | SPLIT
        | COPY => header.shard_command(body),
        kind => return Err(BlockError::UnknownKind(kind)),
    };
    command.ok_or(BlockError::Fields(header.kind))
}

/// Decodes a key with a text of this length, and returns the rest.
fn take_key(body: &[u8], bytes: usize) -> Option<(Option<Keyed<'_>>, &[u8])> {
    let (record, rest) = KeyRecord::read_from_prefix(body).ok()?;
    let (text, rest) = rest.split_at_checked(bytes).filter(|(text, _)| text.len() <= MAX_KEY_BYTES)?;
    let account = AccountId(record.account.get());
    let until = record.until.get();
    let intent = Intent::decode(record.intent.map(|number| number.get()))?;
    Some((Some(Keyed { account, text, contents: record.contents.get(), until, intent }), rest))
}

/// Decodes exactly `count` transfers.
fn records(bytes: &[u8], count: u32) -> Option<&[TransferRecord]> {
    <[TransferRecord]>::ref_from_bytes_with_elems(bytes, count as usize).ok()
}

/// The functions that return a command decode some kinds of blocks each, and return `None` for
/// fields that do not fit the kind.
impl Header {
    fn session(&self) -> Result<Session, BlockError> {
        let session = Session(self.session.get());
        let is_possible = session.shard().0 > 0 && session.number() > 0;
        is_possible.then_some(session).ok_or(BlockError::Session(session))
    }

    fn range(&self, max: usize) -> Result<Range, BlockError> {
        let session = self.session()?;
        let first = self.first.get();
        let count = self.count.get();
        let fits = (1..=MAX_SEQUENCE).contains(&first) && (1..=max).contains(&(count as usize));
        fits.then_some(Range { session, first, count }).ok_or(BlockError::Range { first, count, max })
    }

    fn shard_command<'a>(&self, body: &'a [u8]) -> Option<Command<'a>> {
        let participants = self.participants.map(|n| n.get());
        Some(match (self.kind, self.session.get(), self.first.get(), self.count.get(), participants, body) {
            (OPEN, 0, 0, 0, _, []) => Command::Open { has_client_ids: self.has_client_ids == 1 },
            (MORE_SESSIONS, 0, 0, 0, [0, 0], []) => Command::MoreSessions,
            (CLOCK, forgotten, now, 0, [0, 0], []) if forgotten <= now => Command::Clock { now, forgotten },
            (GROW, 0, total, 0, [0, 0], []) => Command::Grow { total },
            (RAISE, 0, time @ ..=Stamp::MAX_NANOS, 0, [0, 0], []) => Command::Raise(time),
            (FORGET, 0, position, 0, [0, 0], []) => Command::Forget(position),
            (USERS, 0, 0, 0, [0, 0], records) if codec::decode::<Records>(records).is_ok() => {
                Command::Users(UsersBlock(records))
            }
            (WALL_TIME, 0, 0, 0, [0, 0], wall) if wall.len() == size_of::<u64>() => {
                Command::WallTime(named::block::take_wall_time(wall)?.0)
            }
            (SPLIT, 0, 0, 0, [0, 0], body) => {
                let (wall, step) = named::block::take_wall_time(body)?;
                Command::Split { wall, step: codec::decode(step).ok()? }
            }
            (COPY, 0, position, 0, [0, 0], bytes) => Command::Copy { position, bytes },
            (REJOIN, 0, round, 0, [server @ (1..), leader @ (1..)], incarnation) => Command::Rejoin {
                server: NodeId(server),
                incarnation: Incarnation(u128::from_le_bytes(incarnation.try_into().ok()?)),
                ballot: Ballot { round, server: leader },
            },
            // Nobody applies rules of a higher level here, so their kind of locks does not matter.
            (LEVEL, 0, locks, level @ 1.., [0, 0], release) if locks <= 1 || level > HIGHEST_LEVEL => {
                let locks = if locks == 0 { Locks::Exclusive } else { Locks::Shared };
                Command::Level { rules: Rules { level, locks }, release: str::from_utf8(release).ok()? }
            }
            _ => return None,
        })
    }

    fn session_command<'a>(&self, session: Session, body: &'a [u8]) -> Option<Command<'a>> {
        let number = session.number();
        let numbers = <[U64]>::ref_from_bytes(body).ok()?;
        match (self.kind, self.first.get(), self.count.get() as usize, numbers) {
            (MARK, mark @ ..=MAX_SEQUENCE, 0, []) => Some(Command::Mark { session, mark }),
            (CLOSE, added, 0, []) => Some(Command::Close { session, added: added.try_into().ok()? }),
            (TOUCH, 0, 0, []) => Some(Command::Touch { session }),
            (EXPIRE, 0, count, live) if live.len() == count => {
                let are_older = live.iter().all(|live| (1..number).contains(&live.get()));
                are_older.then_some(Command::Expire { session, live, expired: None })
            }
            (EXPIRE, first @ 1.., 0, [last]) if first <= number => {
                let expired = Some(Span { first, last: last.get() });
                let fits = (number..Session::MAX_NUMBER).contains(&last.get());
                fits.then_some(Command::Expire { session, live: &[], expired })
            }
            _ => None,
        }
    }

    fn transaction<'a>(&self, range: Range, body: &'a [u8]) -> Option<Command<'a>> {
        let [shards, key_bytes] = self.participants.map(|n| usize::from(n.get()));
        let (participants, rest) = <[U16]>::ref_from_prefix_with_elems(body, shards).ok()?;
        let (name, rest) =
            <[TransferRecord]>::ref_from_prefix_with_elems(rest, self.has_client_ids.into()).ok()?;
        let (key, rest) = if key_bytes == 0 { (None, rest) } else { take_key(rest, key_bytes)? };
        let transaction = Transaction { participants, records: records(rest, range.count)?, key };
        let ascends = participants.first()?.get() > 0 && participants.is_sorted_by(|one, next| one < next);
        // Only a request that pays may have several transfers.
        let fits = range.count == 1 || key.is_none_or(|key| !key.intent.is_local());
        let id = range.id(range.first);
        let name = name.first().map(|name| name.get().into());
        (ascends && fits).then_some(Command::Transaction { id, transaction, name })
    }

    fn batch<'a>(&self, range: Range, body: &'a [u8]) -> Option<Command<'a>> {
        let has_client_ids = self.has_client_ids == 1;
        let participants = self.participants.map(|p| ShardId(p.get()));
        let names = |bytes| records(bytes, if has_client_ids { range.count } else { 0 });
        let transfers = || TransferRecords::decode(body, Widths::from_code(self.widths.get())?, range.count);
        Some(match self.kind {
            TRANSFERS => Command::Transfers { range, records: transfers()?, has_client_ids },
            PREPARE if participants[0].0 > 0 && participants[0] < participants[1] => {
                Command::Prepare { range, participants, records: transfers()?, has_client_ids }
            }
            OUTCOME => {
                let (commits, rest) = body.split_at_checked((range.count as usize).div_ceil(8))?;
                Command::Outcome { range, commits, names: names(rest)?, stamps: &[] }
            }
            STAMPED_OUTCOME => {
                let (commits, rest) = body.split_at_checked((range.count as usize).div_ceil(8))?;
                let stamps = <[StampRecord]>::ref_from_bytes_with_elems(rest, range.count as usize).ok()?;
                let are_possible = stamps.iter().all(|stamp| stamp.get().nanos() <= Stamp::MAX_NANOS);
                are_possible.then_some(Command::Outcome { range, commits, names: &[], stamps })?
            }
            LEDGER => Command::Ledger(LedgerBlock::decode(range, participants.map(|field| field.0), body)?),
            GUARDS if participants.iter().all(|flag| flag.0 <= 1) => {
                Command::Guards(GuardBlock::decode(range, participants.map(|flag| flag.0 == 1), body)?)
            }
            FENCE => Command::Fence { range, names: names(body)? },
            _ => return None,
        })
    }
}
