//! All that the participant knows about accounts: how to *plan* a transaction, how to *lock* what
//! it needs, and how to *settle* that lock.
//!
//! The unit is the block, a run of transactions that arrived together. An implementation borrows
//! its accounts for the length of one block, and a method names a transaction by its `index` there.

use std::fmt::Debug;
use std::ops;

use super::session::Register;
use super::{KeyAnswer, LockTable, Note};
use crate::bank::command::{Fingerprint, Range};
use crate::base::types::{Reason, ShardId, TxnId};

/// A block that asks for votes, together with the accounts that it concerns.
pub(crate) trait Block {
    /// The changes that a transaction would make.
    type Plan;
    type Lock: 'static;

    /// Whether the answers come with [notes](Note).
    const HAS_NOTES: bool = false;

    /// The ids of the transactions.
    fn range(&self) -> Range;

    /// The transfers for which the id stands, if a client chose it.
    fn fingerprint(&self, _index: usize) -> Option<Fingerprint> {
        None
    }

    /// Announces each transaction in turn, so that later ones can be decoded and fetched ahead.
    fn advance(&mut self, _index: usize) {}

    /// Checks a new transaction against the accounts and their locks. It changes no balance.
    fn plan(&mut self, index: usize, locks: &impl Locks<Self::Lock>) -> Result<Self::Plan, No>;

    /// The lock that the plan needs, or `None` if no other shard has a say.
    fn lock_for(&self, index: usize, plan: &Self::Plan) -> Option<Self::Lock>;

    /// Carries out a plan that needs no lock.
    fn execute(&mut self, index: usize, plan: Self::Plan) -> Vote;

    /// Claims the money of a plan, so that it can commit whatever happens meanwhile. Returns the
    /// note of the YES.
    fn lock(&mut self, plan: Self::Plan, lock: &Self::Lock) -> Option<Note>;

    /// Whether the lock may be refused when the table is full.
    fn needs_room(&self, _plan: &Self::Plan) -> bool {
        true
    }

    /// Whether a lock under the id of this transaction is its own. Two clients may have a session
    /// with the same number (T2). `None` stands for a lock of other accounts.
    fn owns(&self, index: usize, lock: Option<&Self::Lock>) -> bool;

    /// Hears which transactions have committed without a lock.
    fn committed(&mut self, _indices: ops::Range<usize>) {}

    /// The register of every success, if the block can take the shortcut in `batch.rs`: it has no
    /// client ids and no notes, and its locks need no room.
    fn batch_register(&self) -> Option<Register> {
        None
    }
}

/// Accounts while a block of outcomes ends their locks of the type `L`.
pub(crate) trait Settle<L> {
    /// Announces each outcome in turn, so that later locks can be fetched ahead.
    fn advance(&mut self, _index: usize, _locks: &mut LockTable<L>) {}

    /// Whether this shard's vote allows a commit with this note.
    fn accepts(&self, _lock: &L, _note: Note) -> bool {
        true
    }

    /// Ends a lock, and moves its money if the transaction commits. Returns the note to remember.
    fn settle(&mut self, index: usize, lock: &L, decision: Decision) -> Option<Note>;
}

/// The outcome of a transaction across shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// All votes were YES. This is the highest of their notes, or [`Note::EARLIEST`].
    Commit(Note),
    Abort,
}

/// The record of an undecided YES.
pub trait Lock: Clone + Debug + Send + Sync + 'static {
    /// The shards whose votes decide the transaction. A recovery asks them (T4).
    fn participants(&self) -> &[ShardId];

    /// The transfers for which the id stands, if a client chose it.
    fn fingerprint(&self) -> Option<Fingerprint>;

    /// The hash of the contents of a *plain* lock, or `None` for any other. Plain locks all have
    /// one size, and the table keeps them in a faster form.
    fn plain_hash(&self) -> Option<u64>;

    /// Its share of the digest (P4).
    fn share(&self, id: TxnId) -> u64;

    /// Its size in a snapshot.
    fn image_bytes(&self) -> u64;
}

/// A lock of any accounts, which may be one of the kind `K`.
pub(crate) trait Holds<K>: From<K> {
    fn as_kind(&self) -> Option<&K>;
}

/// The present locks of the kind `K`.
pub(crate) trait Locks<K: 'static> {
    fn all(&self) -> impl Iterator<Item = &K>;
}

/// The value of a register, and the note beside it.
pub(crate) struct Vote {
    pub register: Register,
    pub note: Option<Note>,
}

impl Vote {
    pub(crate) const COMMITTED: Vote = Vote { register: Register::Committed, note: None };
}

/// The vote on a transaction that changes nothing.
pub(crate) struct No {
    pub vote: Vote,
    /// The reason under which the server counts it as an abort, if it does.
    pub counts_as: Option<Reason>,
}

impl From<Reason> for No {
    #[inline]
    fn from(reason: Reason) -> No {
        No { vote: Vote { register: Register::No(reason), note: None }, counts_as: Some(reason) }
    }
}

impl From<KeyAnswer> for No {
    fn from(answer: KeyAnswer) -> No {
        No { vote: Vote { register: Register::Keyed(answer), note: None }, counts_as: None }
    }
}
