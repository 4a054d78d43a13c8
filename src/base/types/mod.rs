//! Basic types that all modules share. Each idea has its own type, so a slot cannot stand in for a
//! ballot round.
//!
//! The types are plain data: ordered, hashable, and independent of any configuration.

#[doc(hidden)]
pub mod records;
pub(crate) mod text;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Add;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// Defines an enum whose variants have names, with `ALL`, `name`, `from_name` and `Display`. A
/// variant without `=> "name"` is named like its identifier.
macro_rules! named_enum {
    ($(#[$meta:meta])* $vis:vis enum $type:ident {
        $($(#[$doc:meta])* $variant:ident $(= $code:literal)? $(=> $name:literal)?,)*
    }) => {
        $(#[$meta])*
        $vis enum $type { $($(#[$doc])* $variant $(= $code)?,)* }

        #[allow(dead_code, reason = "few enums need all of these")]
        impl $type {
            /// All variants, in the order of their definition.
            $vis const ALL: [$type; [$($type::$variant),*].len()] = [$($type::$variant),*];

            /// The spelling in files, tables and JSON.
            $vis fn name(self) -> &'static str {
                match self { $($type::$variant => [$($name,)? stringify!($variant)][0],)* }
            }

            /// Finds a variant by its name, in any letter case and with spaces around it.
            pub(crate) fn from_name(text: &str) -> Option<$type> {
                $type::ALL.into_iter().find(|variant| variant.name().eq_ignore_ascii_case(text.trim()))
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}
pub(crate) use named_enum;

/// A server. Numbers run from 1 through the whole bank: S1, S2, … The default, 0, is no server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct NodeId(pub u16);

/// Identifies a formatted data directory. The number is random and changes with each formatting
/// (W3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Incarnation(pub u128);

/// How a server's directory was formatted. This decides whether the server votes before the log
/// permits it (W3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Origin {
    /// One command formatted the directories of all servers together. The server votes.
    Founder,
    /// `bank node --format` formatted the directory because it was empty. The bank may have existed
    /// before.
    Provisional,
    /// The directory replaces one that was lost.
    Replacement,
}

/// A disk that a log entry admits to its cluster: a replacement, or one that founds the bank (W3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Rejoined {
    pub incarnation: Incarnation,
    /// Ballot of the leader that proposed the readmission. The server promises no lower ballot.
    pub ballot: Ballot,
}

/// A shard of the accounts, and the cluster of servers that replicates it. Numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

/// A numbered account, from 1 to the number of accounts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccountId(pub u64);

/// A position in the replicated log of one shard. The first slot is 1; 0 means "before the log".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Slot(pub u64);

/// A Paxos ballot, ordered by round and then by server. The default is below every real ballot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Ballot {
    /// Rounds start at 1; 0 means "no ballot yet". The upper half is the [epoch](Ballot::epoch).
    pub round: u64,
    /// The only server that may propose in this ballot.
    pub server: u16,
}

/// A coordinator's session. The upper 16 bits name the shard whose log opened it, and the rest is a
/// number that is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session(pub u64);

/// Identifies a transaction for exactly-once execution: a session, and a sequence number in it,
/// from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    pub session: Session,
    pub seq: u64,
}

/// Microseconds of a monotonic clock. The driver chooses the origin, so times of two servers are
/// never compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Time(pub u64);

/// The value of a slot: an encoded batch of commands, which log, disk and sockets share without
/// copying.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Value(pub Arc<[u8]>);

/// A client's connection to one server. The server's driver numbers connections and never reuses a
/// number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(pub u64);

impl ShardId {
    /// Position in a table of all shards.
    pub fn index(self) -> usize {
        usize::from(self.0) - 1
    }
}

impl NodeId {
    /// Position in a table of all servers.
    pub fn index(self) -> usize {
        usize::from(self.0) - 1
    }
}

impl Slot {
    pub const ZERO: Slot = Slot(0);

    pub fn next(self) -> Slot {
        Slot(self.0 + 1)
    }
}

impl Ballot {
    pub const ZERO: Ballot = Ballot { round: 0, server: 0 };

    pub fn new(round: u64, server: NodeId) -> Ballot {
        Ballot { round, server: server.0 }
    }

    /// The server that leads in this ballot, if it is a real one.
    pub fn leader(self) -> Option<NodeId> {
        (self.round_in_epoch() > 0).then_some(NodeId(self.server))
    }

    /// The ballot above all of earlier epochs, and below all real ones of `epoch`.
    pub fn start_of(epoch: u32) -> Ballot {
        Ballot { round: u64::from(epoch) << 32, server: 0 }
    }

    /// How often the members of the cluster had changed when this ballot began (M3).
    pub fn epoch(self) -> u32 {
        (self.round >> 32) as u32
    }

    pub fn round_in_epoch(self) -> u32 {
        self.round as u32
    }
}

/// Ballot `2:1.S4` is round 1 of S4 in epoch 2. The first epoch goes without saying.
fn epoch_prefix(epoch: u32) -> String {
    if epoch == 0 { String::new() } else { format!("{epoch}:") }
}

impl Session {
    /// The highest number that a session can have.
    pub(crate) const MAX_NUMBER: u64 = (1 << 48) - 1;

    /// Returns the `number`-th session, from 1, that `shard` issued.
    pub fn new(shard: ShardId, number: u64) -> Session {
        assert!(number <= Session::MAX_NUMBER, "a shard has issued 2^48 sessions");
        Session(u64::from(shard.0) << 48 | number)
    }

    /// The shard whose log opened this session.
    pub fn shard(self) -> ShardId {
        ShardId((self.0 >> 48) as u16)
    }

    /// The session's number among those of its shard.
    pub fn number(self) -> u64 {
        self.0 & Session::MAX_NUMBER
    }
}

/// Parses a number that consists of digits only, with leading zeros allowed. (`str::parse` also
/// accepts a plus sign.)
pub(crate) fn digits<T: FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Parses `D1-2`, or the session as one plain number. The error is empty because callers know what
/// they parse.
impl FromStr for Session {
    type Err = ();

    fn from_str(text: &str) -> Result<Session, ()> {
        let session = match text.strip_prefix('D') {
            None => digits(text).map(Session),
            Some(name) => name.split_once('-').and_then(|(shard, number)| {
                let number = digits(number).filter(|number: &u64| *number < 1 << 48)?;
                Some(Session::new(ShardId(digits(shard)?), number))
            }),
        };
        // Shards and their sessions count from 1.
        session.filter(|session| session.shard().0 > 0 && session.number() > 0).ok_or(())
    }
}

/// Parses `SESSION:SEQUENCE`, where sequences start at 1.
impl FromStr for TxnId {
    type Err = ();

    fn from_str(text: &str) -> Result<TxnId, ()> {
        let (session, seq) = text.split_once(':').ok_or(())?;
        let seq = digits(seq).filter(|seq| *seq > 0).ok_or(())?;
        Ok(TxnId { session: session.parse()?, seq })
    }
}

impl Time {
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, d: Duration) -> Time {
        Time(self.0.saturating_add(d.as_micros().min(u128::from(u64::MAX)) as u64))
    }
}

impl Value {
    /// Joins values, and copies each byte at most once.
    pub(crate) fn concat(parts: &[Value]) -> Value {
        if let [only] = parts {
            return only.clone();
        }
        let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, parts.iter().map(Value::len).sum()).collect();
        let mut rest = Arc::get_mut(&mut bytes).expect("it is new");
        for part in parts {
            rest.split_off_mut(..part.len()).expect("the lengths add up").copy_from_slice(&part.0);
        }
        Value(bytes)
    }

    /// The no-op that a new leader proposes for a slot without a vote in its quorum.
    pub fn noop() -> Value {
        Value(Arc::from([]))
    }

    pub fn from_slice(bytes: &[u8]) -> Value {
        Value(Arc::from(bytes))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

// Serializes the value as one byte string. The derived form would handle one byte at a time.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Value::from_slice)
    }
}

/// A record that the protocol needs on disk. Records are written in the order in which the core
/// emits them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Record {
    /// This server will not take part in any lower ballot (P1).
    Promise(Ballot),
    /// The server voted for `value` in `slot` and `ballot`, which implies a promise of that ballot.
    Accept { slot: Slot, ballot: Ballot, value: Value },
    /// A peer reported this value as decided, and holds it under `ballot`.
    Learn { slot: Slot, ballot: Ballot, value: Value },
    /// Every slot up to this one is decided, and its value is stored earlier in the log.
    Decided(Slot),
    /// Lists which transactions of the decided slots `from` to `to` committed. A long list is split
    /// over several records, and `more` is the number of those that follow.
    History { from: Slot, to: Slot, more: u16, bytes: Value },
    /// Earlier votes for slots above this one no longer matter, so losing them to damage is
    /// harmless (W2).
    Vouch(Slot),
}

/// What a server knows about its latest vote for a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Vote {
    /// It accepted this value in this ballot.
    Cast(Ballot, Value),
    /// Damage destroyed the value of the vote in this ballot. `None` means that even the ballot is
    /// lost, or whether there was a vote at all (W2).
    Lost(Option<Ballot>),
}

/// The votes that a server still knows after damage to its disk (W2).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// Every slot up to this one is decided, but some of the values may be lost.
    pub known: Slot,
    /// Known votes for slots above `known`.
    pub votes: BTreeMap<Slot, Vote>,
    /// Damage may hide a vote for any other slot up to this one.
    pub hidden: Slot,
    /// The ranges of slots up to `known` whose values are lost, as first and last slot.
    pub gaps: Vec<(Slot, Slot)>,
}

impl Loss {
    /// Whether the server may have cast votes that it does not remember.
    pub fn has_doubts(&self) -> bool {
        self.hidden > Slot::ZERO || self.votes.values().any(|vote| matches!(vote, Vote::Lost(_)))
    }
}

/// Describes a snapshot without its bytes: the state that it holds, and its division into pieces.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// The last slot that the state includes.
    pub slot: Slot,
    /// The digest of the state (P4).
    pub digest: u64,
    /// Size of the whole state.
    pub bytes: u64,
    /// Size of each piece except the last one, a multiple of 8.
    pub piece_bytes: u32,
}

impl SnapshotInfo {
    /// Number of pieces.
    pub fn pieces(&self) -> u64 {
        self.bytes.div_ceil(u64::from(self.piece_bytes))
    }

    /// Returns the offset and length of the `n`-th piece, counted from 0. The length is 0 after the
    /// last piece.
    pub fn piece(&self, n: u64) -> (u64, usize) {
        let whole = u64::from(self.piece_bytes);
        let start = n.saturating_mul(whole).min(self.bytes);
        (start, (self.bytes - start).min(whole) as usize)
    }
}

named_enum! {
    /// Why a transaction aborted. If several reasons apply, the first in this order is reported,
    /// except that [`Reason::IdReused`] comes before [`Reason::NoQuorum`].
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    #[repr(u8)]
    pub enum Reason {
        /// The amount is zero or negative.
        InvalidAmount = 1 => "invalid-amount",
        /// Sender and receiver are the same account.
        SameAccount = 2 => "same-account",
        /// An account is outside 1…N.
        UnknownAccount = 3 => "unknown-account",
        /// A participant lacked a majority. The transaction has no effect anywhere and never will.
        NoQuorum = 4 => "no-quorum",
        /// The servers of a participant have no disk space for their logs. The transaction has no
        /// effect anywhere and never will.
        StorageFull = 5 => "storage-full",
        /// Transactions in progress hold money that this one needs. With exclusive locks, any
        /// transaction in progress on one of its accounts is enough.
        LockContention = 6 => "lock-contention",
        /// The sender's balance is below the amount.
        InsufficientBalance = 7 => "insufficient-balance",
        /// The client gave the transfer an id that belongs to another transfer.
        IdReused = 8 => "id-reused",
        /// The client could not open a session, because the bank has as many as it keeps. Nothing
        /// was sent.
        NoSession = 9 => "no-session",
    }
}

impl Reason {
    /// Describes what is wrong with the bank, as a clause that can follow "while" in a message.
    pub fn obstacle(self) -> &'static str {
        match self {
            Reason::StorageFull => "the disks of a shard are full",
            Reason::NoQuorum => "too few servers of a shard are up",
            _ => "a shard cannot answer",
        }
    }

    pub fn from_code(code: u8) -> Option<Reason> {
        Reason::ALL.into_iter().find(|r| *r as u8 == code)
    }
}

/// A transfer as written in a set file. It is not validated yet: the amount may be negative.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub from: AccountId,
    pub to: AccountId,
    pub amount: i64,
}

/// The idempotency key that a client gives to a transaction. A key up to the length of a UUID needs
/// no allocation.
pub type KeyText = SmallVec<u8, 36>;
/// The transfers of a transaction. A single one needs no allocation.
pub type Transfers = SmallVec<Transfer, 1>;

/// Size of the longest key that a client may give to a transaction.
pub const MAX_KEY_BYTES: usize = 128;
/// The most transfers that a client can list for one account.
pub const MAX_HISTORY: u32 = 1000;
/// The longest time for which a client reserves money: 366 days.
pub const MAX_RESERVATION_SECONDS: u64 = 366 * 24 * 3600;

impl Transfer {
    /// The most transfers that one transaction may have.
    pub const MAX_PER_TRANSACTION: usize = 1000;
}

/// Gives each type the same text for `Display` and `Debug`.
macro_rules! show {
    ($($type:ty, |$it:ident| $($text:expr),+;)*) => {$(
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let $it = self;
                write!(f, $($text),+)
            }
        }
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}

show! {
    NodeId, |server| "S{}", server.0;
    ShardId, |shard| "D{}", shard.0;
    AccountId, |account| "{}", account.0;
    Slot, |slot| "{}", slot.0;
    ClientId, |client| "client {}", client.0;
    Ballot, |ballot| "{}{}.S{}", epoch_prefix(ballot.epoch()), ballot.round_in_epoch(), ballot.server;
    Session, |session| "{}-{}", session.shard(), session.number();
    TxnId, |id| "{}:{}", id.session, id.seq;
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}us", self.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}B", self.0.len())
    }
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {}, {})", self.from, self.to, self.amount)
    }
}

/// Wraps a field that equality and hashing ignore, such as a buffer or a function. The model
/// checker then does not treat it as state.
#[derive(Clone, Default, Debug)]
pub(crate) struct Incidental<T>(pub T);

impl<T> PartialEq for Incidental<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Incidental<T> {}

impl<T> Hash for Incidental<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
