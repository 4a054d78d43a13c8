//! A group: transactions with consecutive ids and the same participants. Each participant votes on
//! all of them in one request, and each transaction has its own decision. They share
//! retransmissions and fences, because if the outcome of one is unknown, the others usually are,
//! too. Methods identify a transaction by its position `i` in the group.

use smallvec::SmallVec;

use crate::bank::command::TxnRange;
use crate::bank::{Fingerprint, TxnStatus, VoteNote};
use crate::base::types::{ShardId, Time, TxnId};

/// The ids of a machine's groups ascend and are never reused, so a late reply cannot reach another
/// group.
pub(crate) type GroupId = u64;

/// The caller sets the public fields before the group begins. Afterwards it changes only `payload`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Group<P> {
    /// The ids of the transactions.
    pub range: TxnRange,
    /// In ascending order.
    pub participants: Vec<ShardId>,
    /// The caller's data, from which it encodes the requests for votes.
    pub payload: P,
    /// Set if a client chose the id, so that other coordinators may send the transaction, too. It
    /// tells this transaction from others with the same id. The group then has one transaction.
    pub fingerprint: Option<Fingerprint>,
    /// Whether to keep the *notes* that come with the votes. Only the caller interprets them.
    pub keeps_notes: bool,
    /// For each participant, the sequence number of the earliest register that its vote reads,
    /// because the payload makes it conditional on earlier votes.
    /// Empty if the votes depend on no earlier ones.
    pub reads_from: SmallVec<u64, 2>,
    /// The participant that is asked last, and applies the outcome as it votes, if there is one
    /// (O7).
    pub last_voter: Option<ShardId>,

    pub(super) votes: Vec<Option<Vec<TxnStatus>>>,
    pub(super) notes: Vec<Vec<Option<VoteNote>>>,
    pub(super) early_commits: Vec<bool>,
    pub(super) commits: Option<Vec<bool>>,
    /// For each participant, whether it has applied the outcome or needs none from this machine.
    pub(super) confirmed: SmallVec<bool, 8>,
    pub(super) first_sent: Option<Time>,
    pub(super) is_fenced: bool,
    /// In a recovery, the shard that has the transaction in doubt.
    pub(super) recovery_home: Option<ShardId>,
}

impl<P> Group<P> {
    pub(crate) fn new(range: TxnRange, participants: Vec<ShardId>, payload: P) -> Group<P> {
        Group {
            range,
            payload,
            fingerprint: None,
            keeps_notes: false,
            last_voter: None,
            reads_from: SmallVec::new(),
            votes: participants.iter().map(|_| None).collect(),
            notes: Vec::new(),
            early_commits: Vec::new(),
            commits: None,
            confirmed: SmallVec::from_elem(false, participants.len()),
            first_sent: None,
            is_fenced: false,
            recovery_home: None,
            participants,
        }
    }

    /// The number of transactions.
    pub(crate) fn len(&self) -> usize {
        self.range.count as usize
    }

    pub(crate) fn first_id(&self) -> TxnId {
        self.range.id(self.range.first)
    }

    pub(crate) fn has_client_id(&self) -> bool {
        self.fingerprint.is_some()
    }

    /// Returns the position of `shard` in `participants`.
    pub(crate) fn position_of(&self, shard: ShardId) -> usize {
        self.participants.iter().position(|p| *p == shard).expect("T1: only participants answer for a group")
    }

    /// The votes, by participant and then by transaction. `None` until the participant has voted.
    pub(crate) fn votes(&self) -> &[Option<Vec<TxnStatus>>] {
        &self.votes
    }

    /// The notes, indexed like the votes. Empty if the group keeps none.
    pub(crate) fn notes(&self) -> &[Vec<Option<VoteNote>>] {
        &self.notes
    }

    pub(crate) fn all_voted(&self) -> bool {
        self.votes.iter().all(Option::is_some)
    }

    /// The outcome for the participants, once it is known: whether each transaction commits.
    pub(crate) fn commits(&self) -> Option<&[bool]> {
        self.commits.as_deref()
    }

    pub(crate) fn first_sent(&self) -> Option<Time> {
        self.first_sent
    }

    /// Whether fences have replaced the requests for votes.
    pub(crate) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    pub(crate) fn is_recovery(&self) -> bool {
        self.recovery_home.is_some()
    }
}
