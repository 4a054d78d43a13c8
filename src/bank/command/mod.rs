//! The commands of the log, in a fixed little-endian layout that is decoded in place.
//!
//! A slot's value is a sequence of *blocks*. A leader builds the value by concatenating the blocks
//! of its clients, so each block is copied once. A block of transactions refers to a session and a
//! range of sequence numbers. One block can therefore carry thousands of transactions, and its
//! response can be a bit set. An empty value is the no-op.
//!
//! Usually the coordinator assigns the id (session and sequence number) of a transaction. If a
//! client chooses the id instead, the block also carries the transaction's [`Fingerprint`].
//!
//! [`check`] validates untrusted bytes before a leader proposes them, so `apply` can rely on their
//! shape.
//!
//! # Layout
//!
//! Every block has a header of 32 bytes:
//!
//! ```text
//! length        u32       of the whole block
//! kind          u8
//! client ids    u8        1 if clients chose the transaction ids
//! participants  2 × u16
//! widths        u16       the bytes that narrow records save, four bits per column
//! count         u32
//! session       u64
//! first         u64       the first sequence number
//! ```
//!
//! The body depends on the kind:
//!
//! * Plain transfers are records of from u64, to u64 and amount i64. From level 5, they may be
//!   narrow (`records.rs`).
//! * Outcomes have one bit per transaction, plus the records if clients chose the ids. Named
//!   accounts add a stamp for each: nanoseconds u64, shard u16.
//! * Other numbered transactions take a block each. It lists the participants as u16, with their
//!   number in the header. A record-sized hash of all transfers follows if a client chose the id.
//!   Then come the key, if this shard stores it, and this shard's records. A block has at least
//!   one record, so a void or a cancellation stores a transfer of 0 from its account to itself.
//! * Named transactions (`named/block.rs`) each have 11 bytes for the result of the key search, and
//!   an entry (`calls/entry.rs`).
//! * Guards (`guards.rs`) and the steps of a split (`named/split.rs`) exist from level 6.
//! * Logged reads (`reads.rs`) exist from level 8. So do early outcomes, which have the layout of
//!   outcomes under kinds of their own.
//! * A step in a change of servers is a bincode [`Lineup`].
//! * Changes of users are bincode [`Records`] of a key, a version (2 × u64) and a value.
//!
//! Some kinds reuse header fields. Named transactions replace the second participant with a *range
//! code*: the end of the shard's buckets as the sender knows them, or 0 for an original range. A
//! block that closes a session has the number of added clusters in `first`.
//!
//! A response has one bit per transaction, and lists the exceptions. A named transaction returns
//! its stamp or the cause of its refusal.

mod decode;
mod encode;
pub(crate) mod fingerprint;
mod guards;
mod key_contents;
pub(crate) mod named;
mod reads;
mod records;
#[cfg(test)]
mod tests;

use zerocopy::little_endian::{I64, U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use smallvec::SmallVec;

use crate::bank::levels::Feature;
use crate::base::codec;
use crate::base::config::Lineup;
use crate::base::config::limits::{SESSION_WINDOW, VALUE_BYTES};
use crate::base::config::rules::{HIGHEST_LEVEL, Locks, Rules};
use crate::base::types::records::Records;
use crate::base::types::{
    AccountId, Ballot, Incarnation, MAX_KEY_BYTES, NodeId, Rejoined, Session, ShardId, Transfer, TxnId, Value,
};
use crate::ledger::Stamp;

pub(crate) use crate::bank::command::named::block::ledger_bytes;
pub use crate::bank::command::named::block::{
    LedgerBlock, put_ledger, set_findings, set_range_code, set_wall_time,
};
pub use crate::bank::command::named::split::{MAX_COPY_BYTES, Parent, SplitStep, put_copy, put_split};
pub use crate::calls::entry::{EntryTransfer, LedgerEntry, StampRecord, put_entry};
pub(crate) use crate::calls::entry::{
    MAX_SINGLE_ENTRY_BYTES, hash_of_payment, put_joined_entry, put_with_user, set_dry_run,
};
pub use crate::calls::intent::{Deadline, Intent, Ttl};
pub(crate) use crate::calls::intent::{LOOKUP_ONLY, ShardTime};
pub use crate::calls::request::EncodedRequest;
pub use decode::*;
pub use encode::*;
pub use fingerprint::Fingerprint;
pub(crate) use fingerprint::hash_contents;
pub(crate) use guards::require_outcomes;
pub use guards::{Guard, GuardBlock};
pub(crate) use key_contents::{NumberedRefusal, contents_with_ttl};
use named::block::take_wall_time;
pub use named::block::{KeyFinding, put_forget, put_raise, put_stamped_outcome, put_wall_time};
pub(crate) use reads::put_reads;
pub use reads::{ReadBlock, ReadTarget};
pub use records::TransferRecords;
use records::Widths;

/// The header of every block. `bytes` is the size of the block including the header, so a reader
/// can step from block to block. Blocks without transactions use the other fields for their own
/// arguments.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct CommandHeader {
    bytes: U32,
    kind: u8,
    /// 1 if clients chose the ids of the transactions, in which case the block has their
    /// fingerprints, or if the block opens a session for such transactions. Otherwise 0.
    has_client_ids: u8,
    /// The two participants of a prepare. Some other kinds store two other numbers here, and the
    /// rest store zeros.
    participants: [U16; 2],
    /// The encoded [`Widths`] in blocks of transfers and prepares, and 0 in all other blocks.
    widths: U16,
    count: U32,
    session: U64,
    first: U64,
}

/// The size of a block's header in bytes.
pub(crate) const HEADER: usize = size_of::<CommandHeader>();

/// The maximum number of transactions in a block of any kind: as many transfers as fill a slot. The
/// limit is needed because a fence has no body that would bound it, and every transaction costs
/// every server a register.
pub(crate) const MAX_COUNT: usize = VALUE_BYTES / size_of::<TransferRecord>();

/// The maximum number of transactions in one slot, counted as in [`ValueStats::sequences`]: one
/// window of outcomes and one of prepares. This limits the time to apply a slot.
pub(crate) const MAX_SEQUENCES: u64 = 2 * SESSION_WINDOW;

/// The upper limit for the first sequence number of a block, and for a low-water mark. No session
/// ever gets near it, and it is far from an overflow.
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
    fn from(fingerprint: Fingerprint) -> TransferRecord {
        zerocopy::transmute!(fingerprint.0.map(U64::new))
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
pub struct TxnRange {
    pub session: Session,
    pub first: u64,
    pub count: u32,
}

impl TxnRange {
    /// Returns the range that contains only `id`.
    pub(crate) fn one(id: TxnId) -> TxnRange {
        TxnRange { session: id.session, first: id.seq, count: 1 }
    }

    pub(crate) fn seqs(self) -> std::ops::Range<u64> {
        self.first..self.first + u64::from(self.count)
    }

    /// Returns the id with the sequence number `seq` in this range's session.
    pub fn id(self, seq: u64) -> TxnId {
        TxnId { session: self.session, seq }
    }

    /// Adds `id` to `ranges`: extends the last range if `id` directly follows it, and otherwise
    /// pushes a new range.
    #[inline]
    pub fn extend(ranges: &mut Vec<TxnRange>, id: TxnId) {
        TxnRange::one(id).add_to(ranges);
    }

    /// Like [`TxnRange::extend`], for all transactions of this range.
    #[inline]
    pub(crate) fn add_to(self, ranges: &mut Vec<TxnRange>) {
        match ranges.last_mut() {
            Some(last) if last.session == self.session && last.seqs().end == self.first => {
                last.count += self.count
            }
            _ => ranges.push(self),
        }
    }
}

/// One shard's part of a transaction of numbered accounts: the transfers that concern the shard,
/// and the list of all participants.
#[derive(Clone, Copy)]
pub struct NumberedTransaction<'a> {
    /// In ascending order.
    participants: &'a [U16],
    records: &'a [TransferRecord],
    /// The idempotency key. It is present only in the block for the shard that stores the key.
    pub key: Option<AttemptKey<'a>>,
}

/// The idempotency key of a transaction, with the details of one attempt to use it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AttemptKey<'a> {
    /// The account to which the key belongs.
    pub account: AccountId,
    pub text: &'a [u8],
    /// The hash of all transfers of the transaction, including those of other shards. A reservation
    /// may [state its TTL](contents_with_ttl) here, and a cancellation may have a
    /// [refusal](NumberedRefusal) instead.
    pub contents: u128,
    /// The time limit of the attempt. From then on, the shard votes NO.
    pub until: ShardTime,
    pub intent: Intent<Deadline>,
}

impl AttemptKey<'_> {
    /// Whether this attempt may add a new key to its shard's key table.
    pub(crate) fn may_take_key(&self) -> bool {
        self.intent.takes_key() && self.until != LOOKUP_ONLY
    }
}

/// The fixed-size part of an encoded key. The key's text comes after it.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct KeyRecord {
    account: U64,
    until: U64,
    contents: U128,
    intent: [U64; 2],
}

impl<'a> NumberedTransaction<'a> {
    pub(crate) fn participants(&self) -> impl Iterator<Item = ShardId> + 'a {
        self.participants.iter().map(|shard| ShardId(shard.get()))
    }

    pub(crate) fn includes(&self, shard: ShardId) -> bool {
        self.participants.binary_search_by_key(&shard.0, |participant| participant.get()).is_ok()
    }

    /// Whether only one shard takes part, in which case it executes the transaction at once.
    pub fn is_local(&self) -> bool {
        self.participants.len() == 1
    }

    /// Returns the feature that a shard's rules need for this transaction.
    pub(in crate::bank) fn feature(&self) -> Feature {
        self.key.map_or(Feature::Transactions, |key| Feature::of_intent(key.intent, self.records.len()))
    }

    /// The transfers that concern the shard. A void and a cancellation have none.
    pub fn transfers(&self) -> impl ExactSizeIterator<Item = Transfer> + 'a {
        let has_transfers = self.key.is_none_or(|key| key.intent.has_transfers());
        let records = if has_transfers { self.records } else { &[] };
        records.iter().map(TransferRecord::get)
    }

    /// The account of a void or a cancellation, or else the payer of the first transfer.
    pub(crate) fn first_account(&self) -> AccountId {
        self.records[0].get().from
    }

    /// The records as the log stores them, for listings of the log.
    pub(crate) fn stored_records(&self) -> impl Iterator<Item = Transfer> + 'a {
        self.records.iter().map(TransferRecord::get)
    }
}

/// A block, decoded in place.
#[derive(Clone, Copy)]
pub enum Command<'a> {
    /// Issues a new session of this shard. With `has_client_ids`, clients choose the ids of all its
    /// transactions, and no low-water mark passes them.
    Open { has_client_ids: bool },
    /// Records that a client uses a session of this shard for transactions with client-chosen ids.
    /// The result says whether such a session exists.
    Touch { session: Session },
    /// Advances the low-water mark: all transactions of the session below `mark` are finished, as
    /// far as this shard takes part (T7).
    Mark { session: Session, mark: u64 },
    /// Executes transfers inside this shard. With `has_client_ids`, here and in a prepare, a client
    /// chose the ids, and each transfer is part of its transaction's identity.
    Transfers { range: TxnRange, records: TransferRecords<'a>, has_client_ids: bool },
    /// Requests this shard's votes on transfers across two shards (T1).
    Prepare {
        range: TxnRange,
        participants: [ShardId; 2],
        records: TransferRecords<'a>,
        has_client_ids: bool,
    },
    /// Executes several transfers as one transaction, or requests this shard's vote on it if other
    /// shards take part, too (T1). `fingerprint` identifies the whole transaction if a client chose
    /// its id.
    Transaction { id: TxnId, transaction: NumberedTransaction<'a>, fingerprint: Option<Fingerprint> },
    /// Commits or aborts prepared transactions. Bit i of `commits` belongs to sequence number
    /// `first + i`. `fingerprints` is empty unless clients chose the ids, and `stamps` is empty
    /// unless the transactions are of named accounts.
    Outcome {
        range: TxnRange,
        commits: &'a [u8],
        fingerprints: &'a [TransferRecord],
        stamps: &'a [StampRecord],
        /// Whether the block has only what the other participants' votes give. The shard then adds
        /// the votes that it has just cast (O7).
        is_early: bool,
    },
    /// Reads balances, and keeps them with the registers of the reads (O6).
    Reads(ReadBlock<'a>),
    /// Returns the vote on each transaction of the range, and writes NO where there is none yet
    /// (T1, T4). `fingerprints` is empty unless clients chose the ids.
    Fence { range: TxnRange, fingerprints: &'a [TransferRecord] },
    /// Closes a session: from then on, every empty register of the session is treated as a NO (T7).
    /// The result says whether a transaction of the session is still in doubt. `added` is the
    /// number of added clusters in which the sender closes the session, too. A shard that knows of
    /// more refuses with `Busy` (G2).
    Close { session: Session, added: u16 },
    /// Forgets a session that every shard has closed and that has no transaction in doubt anywhere
    /// (T7).
    ///
    /// `live` and `expired` inform other shards about other sessions of the same issuer. `expired`
    /// is a span around `session` in which all other sessions have already expired. Without a span,
    /// `live` has the numbers of the older sessions that have not expired, and all other older
    /// sessions are permanently treated as expired.
    Expire { session: Session, live: &'a [U64], expired: Option<SessionSpan> },
    /// Readmits a server of this shard with a new disk. From then on, only the disk `incarnation`
    /// is valid for that server (W3). Only leaders propose this.
    Rejoin { server: NodeId, incarnation: Incarnation, ballot: Ballot },
    /// Takes a step in a change of the servers of this shard (M1). Only leaders propose this.
    Lineup(LineupBlock<'a>),
    /// Changes the rules by which the shard applies its log. `release` is the version of the
    /// program that proposed them, for the error message of servers that do not support them. Only
    /// leaders propose this.
    Level { rules: Rules, release: &'a str },
    /// Advances the clock for the keys and reservations of numbered accounts, releases overdue
    /// reservations, and forgets the keys of transactions before the time `forgotten`. Only leaders
    /// propose this.
    Clock { now: ShardTime, forgotten: ShardTime },
    /// Switches the shard to the extended capacity for its sessions. All other shards already have
    /// rules of level 1 or higher. Only leaders propose this.
    MoreSessions,
    /// Raises the number of numbered accounts in the bank to at least `total` (B5). Only leaders
    /// propose this.
    Grow { total: u64 },
    /// Executes transactions of named accounts, or requests this shard's votes on them (T1).
    Ledger(LedgerBlock<'a>),
    /// Ends a limited number of the reservations of named accounts that are overdue at this wall
    /// time, in nanoseconds since 1970 (L4). Only leaders propose this.
    WallTime(u64),
    /// Raises the time of the shard to the given nanoseconds since 1970, on behalf of a reader
    /// (J4). Only leaders propose this.
    Raise(u64),
    /// Removes from the state the keys of the events before this journal position. From then on,
    /// only the journal's index has them (J3). Only leaders propose this.
    Forget(u64),
    /// Stores changes of the bank's users (U1). Only leaders propose this.
    Users(UsersBlock<'a>),
    /// Makes the transactions of the next blocks depend on earlier ones (O2).
    Guards(GuardBlock<'a>),
    /// Takes a step of a split at the wall time `wall`. Only leaders propose this.
    Split { wall: u64, step: SplitStep },
    /// Delivers bytes of the parent's journal, from `position` on, to the child of a split (G1).
    /// Only leaders propose this.
    Copy { position: u64, bytes: &'a [u8] },
}

/// Encoded user records that have been checked to be well formed.
#[derive(Clone, Copy)]
pub struct UsersBlock<'a>(&'a [u8]);

impl UsersBlock<'_> {
    pub fn records(self) -> Records {
        codec::decode(self.0).expect("the block was checked")
    }
}

/// An encoded lineup that has been checked to be possible.
#[derive(Clone, Copy)]
pub struct LineupBlock<'a>(&'a [u8]);

impl LineupBlock<'_> {
    pub fn lineup(self) -> Lineup {
        codec::decode(self.0).expect("the block was checked")
    }
}

impl<'a> Command<'a> {
    /// Returns the idempotency key, if the block is a transaction of numbered accounts that has
    /// one.
    pub(crate) fn attempt(&self) -> Option<AttemptKey<'a>> {
        if let Command::Transaction { transaction, .. } = self { transaction.key } else { None }
    }

    /// Returns the transactions that this block executes, votes on, fences or decides. Returns
    /// `None` for all other blocks, including guards.
    pub fn range(&self) -> Option<TxnRange> {
        match self {
            Command::Transfers { range, .. }
            | Command::Prepare { range, .. }
            | Command::Outcome { range, .. }
            | Command::Fence { range, .. } => Some(*range),
            Command::Transaction { id, .. } => Some(TxnRange::one(*id)),
            Command::Ledger(block) => Some(block.range),
            Command::Reads(block) => Some(block.range),
            _ => None,
        }
    }

    /// Returns the fingerprint of the block's transaction at index `i`, if a client chose its id.
    pub fn fingerprint(&self, i: usize) -> Option<Fingerprint> {
        let fingerprints: &[TransferRecord] = match self {
            Command::Transfers { records, has_client_ids: true, .. }
            | Command::Prepare { records, has_client_ids: true, .. } => {
                return (i < records.len()).then(|| records.get(i).into());
            }
            Command::Outcome { fingerprints, .. } | Command::Fence { fingerprints, .. } => fingerprints,
            Command::Transaction { fingerprint, .. } => return *fingerprint,
            _ => &[],
        };
        fingerprints.get(i).map(|fingerprint| fingerprint.get().into())
    }

    /// Returns the number of transfers or registers that this block concerns, as a measure of the
    /// work to apply it.
    fn work(&self) -> u64 {
        match self {
            Command::Transaction { transaction, .. } => transaction.records.len() as u64,
            other => other.range().map_or(0, |range| u64::from(range.count)),
        }
    }

    /// Returns the session that this block uses, closes or expires, if any.
    pub fn session(&self) -> Option<Session> {
        match self {
            Command::Close { session, .. } | Command::Expire { session, .. } => Some(*session),
            other => other.used_session(),
        }
    }

    /// Returns the session that a client uses with this block. Closing or expiring a session is not
    /// a use, because leaders do that.
    pub fn used_session(&self) -> Option<Session> {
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
const READS: u8 = 25;
const EARLY_OUTCOME: u8 = 26;
const EARLY_STAMPED_OUTCOME: u8 = 27;
const LINEUP: u8 = 28;

/// Returns the servers that a value readmits, in order.
pub(crate) fn rejoined(value: &Value) -> Vec<(NodeId, Rejoined)> {
    let rejoin = |block| match block {
        Ok(Command::Rejoin { server, incarnation, ballot }) => {
            Some((server, Rejoined { incarnation, ballot }))
        }
        _ => None,
    };
    blocks_of_kind(value, REJOIN).filter_map(rejoin).collect()
}

/// Returns the lineups in a value, in order. Some of them may be void.
pub(crate) fn lineups(value: &Value) -> Vec<Lineup> {
    let lineup = |block| if let Ok(Command::Lineup(block)) = block { Some(block.lineup()) } else { None };
    blocks_of_kind(value, LINEUP).filter_map(lineup).collect()
}

/// Every server calls this for every slot, so the other blocks are not decoded.
fn blocks_of_kind(value: &Value, kind: u8) -> impl Iterator<Item = Result<Command<'_>, MalformedBlock>> {
    let has_kind = move |block: &&[u8]| {
        CommandHeader::read_from_prefix(block).is_ok_and(|(header, _)| header.kind == kind)
    };
    encoded_blocks(&value.0).filter(has_kind).flat_map(blocks)
}

/// A short byte string that is stored inline. A slot may have thousands of blocks with one
/// transaction each, so their results must not allocate.
pub(crate) type Bytes = SmallVec<u8, 16>;

/// Consecutive session numbers of one shard, from `first` to `last` inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionSpan {
    pub first: u64,
    pub last: u64,
}

/// Returns bit `i` of a little-endian bit set.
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
