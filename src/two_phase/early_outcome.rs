//! Early outcomes: one participant votes last, and applies the outcome in the same slot (O7).
//!
//! Once all other votes are known, the outcome depends only on the *last voter*. The machine then
//! sends their result with the request for its votes. The last voter so takes no lock that outlasts
//! the slot, and a read may follow the transaction through its log at once (O6).
//!
//! The decision is still that of the registers (T2), so fences and recoveries need no further rule.
//! The ordinary outcome follows for all participants, and finds the last voter's work done.

use super::{CommitMachine, Group, GroupId, Request};
use crate::bank::TxnStatus;

impl<P> CommitMachine<P> {
    /// Adds the outcome to the last voter's request, if the other votes determine it, and the
    /// transport has held that request back.
    pub(super) fn decide_early(&mut self, id: GroupId) {
        if let Some(last) = self[id].last_voter
            && let Some(open) = self.requests.get(last, id)
            && open.request == Request::Prepare(id)
            && open.copies == 0
            && let Some(commits) = self[id].commits_if_last_consents()
        {
            self[id].early_commits = commits;
            self.requests.replace(last, id, Request::PrepareAndDecide(id));
        }
    }
}

impl<P> Group<P> {
    /// Whether the transport should hold back the request to the last voter. If it sends the
    /// request all the same, the group commits in the ordinary way.
    pub(crate) fn awaits_other_votes(&self) -> bool {
        self.last_voter.is_some() && self.other_votes().any(Option::is_none)
    }

    /// The outcome in [`Request::PrepareAndDecide`]: whether each transaction commits if the last
    /// voter votes YES.
    pub(crate) fn early_commits(&self) -> &[bool] {
        &self.early_commits
    }

    /// Returns `None` unless every other participant's answer is a vote.
    fn commits_if_last_consents(&self) -> Option<Vec<bool>> {
        let mut commits = vec![true; self.len()];
        for votes in self.other_votes() {
            for (commit, vote) in commits.iter_mut().zip(votes.as_ref()?) {
                if *vote != TxnStatus::Yes && !vote.is_no() {
                    return None;
                }
                *commit &= *vote == TxnStatus::Yes;
            }
        }
        Some(commits)
    }

    fn other_votes(&self) -> impl Iterator<Item = &Option<Vec<TxnStatus>>> {
        let all = self.participants.iter().zip(&self.votes);
        all.filter(|(shard, _)| Some(**shard) != self.last_voter).map(|(_, votes)| votes)
    }
}
