//! The participant's interface to accounts. It can *plan* a transaction, *lock* the money that the
//! plan needs, and *settle* that lock with the outcome.
//!
//! The unit of work is the block, a batch of transactions that arrived together. An implementation
//! borrows its accounts for the duration of one block, and its methods identify a transaction by
//! its `index` in the block.

use std::fmt::Debug;
use std::hash::Hash;
use std::ops;

use smallvec::SmallVec;

use super::session::Register;
use super::{KeyAnswer, LockRef, PlainLocks, VoteNote};
use crate::bank::command::{Fingerprint, TxnRange};
use crate::base::types::{Reason, ShardId};

/// A block that requests votes, together with the accounts that it concerns.
pub(crate) trait Block {
    /// The changes that a transaction would make.
    type Plan;
    type Lock: 'static;

    /// Whether the votes come with [notes](VoteNote).
    const HAS_NOTES: bool = false;

    /// The ids of the transactions.
    fn range(&self) -> TxnRange;

    /// The fingerprint of the transaction, if a client chose its id.
    fn fingerprint(&self, _index: usize) -> Option<Fingerprint> {
        None
    }

    /// Is called for each transaction in order before it is processed, so that later transactions
    /// can be decoded and prefetched.
    fn prefetch_ahead_of(&mut self, _index: usize) {}

    /// Checks a new transaction against the accounts and their locks, and returns its plan or a NO
    /// vote. This does not execute it, but may end an overdue reservation under its key.
    fn plan(&mut self, index: usize, locks: &impl LocksOfKind<Self::Lock>) -> Result<Self::Plan, NoVote>;

    /// Whether the plan has to wait for the votes of other shards.
    fn needs_lock(&self, plan: &Self::Plan) -> bool;

    /// Executes a plan that needs no lock.
    fn execute(&mut self, index: usize, plan: Self::Plan) -> ParticipantVote;

    /// Claims the money of a plan, so that it can commit whatever happens meanwhile.
    fn lock(&mut self, index: usize, plan: Self::Plan) -> YesVote<Self::Lock>;

    /// Returns the record with the locks that [`Block::lock`] has not returned, in their order. It
    /// is called after the last transaction.
    fn take_record(&mut self) -> Option<Self::Lock> {
        None
    }

    /// Returns the size of the plan's lock in an image, or `None` if the lock is exempt from the
    /// capacity of the lock table. A plain lock is, because the window of its session already
    /// limits the number of such locks.
    fn lock_bytes(&self, _index: usize, _plan: &Self::Plan) -> Option<u64> {
        None
    }

    /// The participants whose quota the [locks are charged to](Block::lock_bytes) (Q3).
    fn charged_participants(&self) -> SmallVec<ShardId, 4> {
        SmallVec::new()
    }

    /// Whether `lock`, which is stored under this transaction's id, belongs to this transaction. It
    /// may not, because two clients may have a session with the same number (T2). `lock` is `None`
    /// if it is a lock of another kind of accounts.
    fn owns_lock(&self, index: usize, lock: Option<LockRef<'_, Self::Lock>>) -> bool;

    /// Is called with the indices of the transactions that have committed without a lock.
    fn committed(&mut self, _indices: ops::Range<usize>) {}

    /// Returns the register value of every successful transaction, if the block can take the fast
    /// path in `batch.rs`. That requires that it has no client-chosen ids and no notes, and that
    /// its locks are exempt from the table's capacity.
    fn batch_register(&self) -> Option<Register> {
        None
    }
}

/// The accounts during a block of outcomes, which releases their locks of the type `L`.
pub(crate) trait Settle<L> {
    /// Is called for each outcome in order before it is applied, so that later plain locks can be
    /// prefetched.
    fn prefetch_ahead_of(&mut self, _index: usize, _locks: &mut PlainLocks<L>) {}

    /// Whether the vote of a general lock allows a commit with `note`.
    fn accepts(&self, _lock: LockRef<'_, L>, _note: VoteNote) -> bool {
        true
    }

    /// Releases a lock, and moves its money if the transaction commits. Returns the note to store
    /// with the register.
    fn settle(&mut self, index: usize, lock: LockRef<'_, L>, decision: Decision) -> Option<VoteNote>;
}

/// The outcome of a transaction across shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// All votes were YES. The note is the highest of their notes, or [`VoteNote::EARLIEST`].
    Commit(VoteNote),
    Abort,
}

/// A lock record, as the lock table sees it. It has the locks of one or more transactions in doubt
/// from the same block, and an `index` selects one of them.
pub trait Lock: Clone + Eq + Hash + Debug + Send + Sync + 'static {
    /// The shards whose votes decide the transaction. A recoverer queries them (T4).
    fn participants(&self) -> &[ShardId];

    /// The fingerprint of the transaction, if a client chose its id.
    fn fingerprint(&self) -> Option<Fingerprint>;

    /// Returns the hash of the lock's contents if it is a *plain* lock, which belongs to a single
    /// transfer without a key. Returns `None` for any other lock. Plain locks all have the same
    /// size, and the table keeps them in a faster form.
    fn plain_hash(&self) -> Option<u64>;

    /// The contribution to the digest of the locks of `ids`, which begin at `first_index` (P4).
    fn contribution(&self, first_index: usize, ids: TxnRange) -> u64;

    /// The size in a snapshot image of the locks at `indices`, of which there is at least one.
    fn image_bytes(&self, indices: ops::Range<usize>) -> u64;

    /// Returns a record that has only the locks at `indices`, of which there is at least one.
    fn part(&self, indices: ops::Range<usize>) -> Self;
}

/// A lock for any kind of accounts, which may wrap a lock of the kind `K`.
pub(crate) trait WrapsLock<K>: From<K> {
    fn as_kind(&self) -> Option<&K>;
}

/// Read access to all current locks of the kind `K`.
pub(crate) trait LocksOfKind<K: 'static> {
    fn all(&self) -> impl Iterator<Item = &K>;
}

/// A shard's vote on one transaction: the value of its register, and the note that is stored with
/// it.
pub(crate) struct ParticipantVote {
    pub register: Register,
    pub note: Option<VoteNote>,
}

impl ParticipantVote {
    pub(crate) const COMMITTED: ParticipantVote =
        ParticipantVote { register: Register::Committed, note: None };
}

/// A YES vote. The transaction is in doubt until its outcome arrives.
pub(crate) struct YesVote<K> {
    /// The lock, unless it is part of the [block's record](Block::take_record).
    pub lock: Option<K>,
    pub note: Option<VoteNote>,
}

/// A NO vote. The transaction changes nothing.
pub(crate) struct NoVote {
    pub vote: ParticipantVote,
    /// The reason under which the server counts the transaction as an abort, or `None` if it is not
    /// counted.
    pub abort_reason: Option<Reason>,
}

impl From<Reason> for NoVote {
    #[inline]
    fn from(reason: Reason) -> NoVote {
        NoVote {
            vote: ParticipantVote { register: Register::No(reason), note: None },
            abort_reason: Some(reason),
        }
    }
}

impl From<KeyAnswer> for NoVote {
    fn from(answer: KeyAnswer) -> NoVote {
        NoVote { vote: ParticipantVote { register: Register::Keyed(answer), note: None }, abort_reason: None }
    }
}
