//! Derives the decision from the votes: a transaction commits if and only if every participant's
//! register is YES (T2).

use super::Group;
use crate::bank::TxnStatus;

/// The outcome of one transaction, as far as the machine knows it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Decision {
    Commit,
    /// A register is NO. The votes may show the cause.
    Abort,
    /// No copy from this machine has had any effect, and none ever will (T8).
    NeverProposed,
    /// The decision depends on a missing vote.
    InDoubt,
    /// No shard remembers the transaction, so its outcome is lost permanently (T7).
    Forgotten,
}

impl<P> Group<P> {
    /// Returns what the votes so far determine for each transaction.
    pub(super) fn decisions(&self) -> Vec<Decision> {
        let yes = if self.participants.len() > 1 { TxnStatus::Yes } else { TxnStatus::Committed };
        if self.all_voted() && self.votes.iter().flatten().all(|votes| votes.iter().all(|vote| *vote == yes))
        {
            return vec![Decision::Commit; self.len()];
        }
        (0..self.len()).map(|i| self.decision(i)).collect()
    }

    fn decision(&self, i: usize) -> Decision {
        let votes = || self.votes.iter().flatten().map(|votes| votes[i]);
        if votes().any(|vote| vote.is_no() || self.is_of_other_shape(vote)) {
            return Decision::Abort;
        }
        if !self.all_voted() {
            return Decision::InDoubt;
        }
        if votes().any(|vote| vote == TxnStatus::YesAborted) {
            // Another coordinator has aborted the transaction, so it has seen a NO.
            return Decision::Abort;
        }
        let has_forgotten = |vote| matches!(vote, TxnStatus::Finished | TxnStatus::Expired);
        if !votes().any(has_forgotten) || votes().any(|vote| vote == TxnStatus::YesCommitted) {
            return Decision::Commit;
        }
        // T7: only after a NO can one shard forget a transaction that another has in doubt.
        // `fence_others` makes sure that the YES is the newer reply.
        if votes().all(has_forgotten) { Decision::Forgotten } else { Decision::Abort }
    }

    /// Whether `vote` shows that another transaction has the id, because one of the two is inside a
    /// shard and the other across shards. The register will never hold a vote on this one (B3).
    pub(crate) fn is_of_other_shape(&self, vote: TxnStatus) -> bool {
        match vote {
            TxnStatus::Committed => self.participants.len() > 1,
            TxnStatus::Yes | TxnStatus::YesCommitted | TxnStatus::YesAborted => self.participants.len() == 1,
            _ => false,
        }
    }
}
