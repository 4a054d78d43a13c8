//! The coordinator's view of a transaction: its participants, its identity and its encoding.
//!
//! A [`Transaction`] exists only if it is valid. Transactions with the same participants form a
//! [`TxnBlock`], which encodes them for each shard and builds the answers for their clients. Each
//! kind of account implements both traits in its own folder, and `kinds.rs` unifies the kinds.

use std::ops::Deref;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::bank::command::{Fingerprint, TxnRange};
use crate::bank::{KeyAnswer, TxnStatus, VoteNote};
use crate::base::config::AccountMap;
use crate::base::types::{Reason, ShardId, TxnId};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::ShardLink;

/// A transaction that has no id yet, or that waits for another attempt.
pub(crate) trait Transaction {
    fn participants(&self) -> &Participants;

    fn identity(&self) -> RetryIdentity;

    /// An upper bound for the size of a block that has only this transaction. A transaction
    /// that takes more work than its size suggests counts as that much larger (Q6).
    fn block_bytes(&self) -> usize;

    /// The id, if the client chose it.
    fn client_id(&self) -> Option<TxnId> {
        if let RetryIdentity::ClientId(id) = self.identity() { Some(id) } else { None }
    }

    /// The outcome to report if this coordinator gives up before any shard has proposed its copy of
    /// the transaction (T8).
    fn outcome_if_unsent(&self, why: Reason) -> WriteOutcome {
        self.identity().outcome_if_unsent(why)
    }
}

/// The transactions of a group, in the order of their sequence numbers. Methods identify a
/// transaction by its position `i`.
pub(crate) trait TxnBlock {
    /// Fixes the form of the block before it is first sent. All copies must be the same (T2).
    fn seal(&mut self, _participants: &[ShardId], _links: &ShardLinks) {}

    /// Appends the blocks that ask one participant to vote. Returns the number of blocks.
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize;

    /// An upper bound for the number of bytes that [`Self::put`] appends.
    fn bytes(&self) -> usize;

    fn identity(&self, i: usize) -> RetryIdentity;

    /// The fingerprint of the transfers, if a client chose the id (T1). The block then has one
    /// transaction.
    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    /// Whether the votes come with [notes](VoteNote).
    fn has_notes(&self) -> bool {
        false
    }

    /// The outcome of a transaction that has taken effect. The note carries its stamp, if it has
    /// one.
    fn success(&self, _note: Option<VoteNote>) -> WriteOutcome {
        WriteOutcome::Committed
    }

    /// The outcome of a refused transaction, if this kind of account can be more specific than the
    /// cause.
    fn refusal(&self, _i: usize, _cause: AbortCause, _votes: Votes<'_>) -> Option<WriteOutcome> {
        None
    }

    /// Returns a reason to retry transaction `i` after votes that would otherwise be final.
    fn retry(&self, _i: usize, _votes: Votes<'_>) -> Option<RetryReason> {
        None
    }
}

/// The ids and participants of a block, and the link to the participant that receives it.
pub(crate) struct BlockAddress<'a> {
    pub range: TxnRange,
    pub participants: &'a [ShardId],
    pub link: &'a ShardLink,
    pub account_map: &'a AccountMap,
}

/// The means by which the bank recognises a duplicate of a transaction that a client submits again.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum RetryIdentity {
    /// Every submission is a new transaction.
    Anonymous,
    /// The client chose the id (`sessions/clients.rs`).
    ClientId(TxnId),
    /// The client chose an idempotency key, which the given shard stores. Each attempt gets its own
    /// id.
    Key(ShardId),
}

impl RetryIdentity {
    /// The shard that remembers the key, if there is one.
    pub(crate) fn key_home(self) -> Option<ShardId> {
        if let RetryIdentity::Key(home) = self { Some(home) } else { None }
    }

    /// Returns the outcome to report for a transaction that was not sent. An abort is definite only
    /// if no other copy can exist (T8). A client with an id or a key may have submitted the
    /// transaction before, to this or another coordinator.
    pub(crate) fn outcome_if_unsent(self, why: Reason) -> WriteOutcome {
        if self == RetryIdentity::Anonymous { WriteOutcome::Aborted(why) } else { WriteOutcome::Unknown }
    }
}

/// A reason for a retry that is specific to one kind of account.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetryReason {
    /// The attempt was a dry run, and no shard objected.
    DryRunPassed,
    /// The shard may have capacity for the idempotency key once other transactions are decided.
    NoCapacityForKey,
}

/// A view of the votes that have arrived for transaction `i` of a group.
#[derive(Clone, Copy)]
pub(crate) struct Votes<'a> {
    /// The votes of the group, by participant and then by transaction. `notes` is indexed in the
    /// same way.
    pub statuses: &'a [Option<Vec<TxnStatus>>],
    pub notes: &'a [Vec<Option<VoteNote>>],
    pub i: usize,
}

impl<'a> Votes<'a> {
    pub(crate) fn iter(self) -> impl Iterator<Item = TxnStatus> + 'a {
        self.statuses.iter().flatten().map(move |statuses| statuses[self.i])
    }

    /// The notes of those votes that `is_wanted` selects.
    pub(crate) fn notes(self, is_wanted: impl Fn(TxnStatus) -> bool) -> impl Iterator<Item = VoteNote> {
        self.notes.iter().zip(self.statuses).filter_map(move |(notes, statuses)| {
            let status = statuses.as_ref()?[self.i];
            if is_wanted(status) { *notes.get(self.i)? } else { None }
        })
    }

    /// The stamp with which the transaction commits: the highest stamp of its votes (L3). A shard
    /// that has already committed reports exactly that stamp.
    #[inline]
    pub(crate) fn commit_time(self) -> Option<VoteNote> {
        let is_yes = |vote| matches!(vote, TxnStatus::Committed | TxnStatus::Yes | TxnStatus::YesCommitted);
        self.notes(is_yes).filter(|note| note.nanos().is_some()).max()
    }

    /// The stamp of the earlier request with the same key, if this transaction is a duplicate.
    pub(crate) fn original_time(self) -> Option<VoteNote> {
        self.notes(|vote| matches!(vote, TxnStatus::Keyed(_))).find(|note| note.nanos().is_some())
    }

    /// The state of the idempotency key, if that is the reason for a NO. Any participant may answer
    /// `Moved`, which takes precedence over every answer except that an earlier attempt took effect
    /// (G6).
    pub(crate) fn key_answer(self) -> Option<KeyAnswer> {
        let answers = self
            .iter()
            .filter_map(|vote| if let TxnStatus::Keyed(answer) = vote { Some(answer) } else { None });
        answers.max_by_key(|answer| (*answer == KeyAnswer::Done, *answer == KeyAnswer::Moved))
    }
}

/// The shards that take part in a transaction, in ascending order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Participants {
    /// Two shards, or the same one twice. This form needs no allocation.
    Pair([ShardId; 2]),
    More(Arc<[ShardId]>),
}

impl Participants {
    pub(crate) fn pair(from: ShardId, to: ShardId) -> Participants {
        Participants::Pair([from.min(to), from.max(to)])
    }

    pub(crate) fn of(shards: &[ShardId]) -> Participants {
        match *shards {
            [shard] => Participants::Pair([shard; 2]),
            [first, second] => Participants::Pair([first, second]),
            _ => Participants::More(shards.into()),
        }
    }

    /// Collects `shards`, which may be in any order and contain duplicates.
    #[inline]
    pub(crate) fn among(shards: impl Iterator<Item = ShardId>) -> Participants {
        let mut all = SmallVec::<ShardId, 4>::new();
        for shard in shards {
            all.push(shard);
        }
        if let [one, other] = all[..] {
            return Participants::pair(one, other);
        }
        all.sort_unstable();
        all.dedup();
        Participants::of(&all)
    }
}

impl Deref for Participants {
    type Target = [ShardId];

    fn deref(&self) -> &[ShardId] {
        match self {
            Participants::Pair(pair) if pair[0] == pair[1] => &pair[..1],
            Participants::Pair(pair) => pair,
            Participants::More(shards) => shards,
        }
    }
}

/// The cause of an abort.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AbortCause {
    Reason(Reason),
    /// The state of the transaction's idempotency key, or an account that has moved to another
    /// shard.
    Keyed(KeyAnswer),
    /// The cause is in the notes that came with the votes.
    Declined,
}
