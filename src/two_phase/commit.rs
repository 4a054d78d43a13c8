//! The commit phase: reports the decision, and sends the outcome to the participants.
//!
//! The votes are durable, so the decision is reported before the participants receive the outcome
//! (T3). A group finishes when all of them have confirmed it (T7).

use smallvec::SmallVec;

use super::{CommitMachine, Decision, GroupId, Report, Request};
use crate::bank::command::TxnRange;
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Reason, ShardId};

/// A participant's decision on these transactions differs from the one that the votes gave (T2).
#[derive(PartialEq, Debug)]
pub(crate) struct Contradiction(pub TxnRange);

impl<P> CommitMachine<P> {
    /// Decides a group whose votes are all known.
    pub(super) fn decide(&mut self, id: GroupId) {
        let group = &self[id];
        let decisions = group.decisions();
        if group.participants.len() == 1 || decisions.contains(&Decision::Forgotten) {
            // No shard has a lock. A shard forgets all transactions of a group at once.
            self.finished.push(id);
        } else {
            self.send_outcome(id, decisions.iter().map(|decision| *decision == Decision::Commit).collect());
        }
        self.reports.push_back(Report::Decided(id, decisions));
    }

    /// Sends the outcome to the participants. `commits` says for each transaction whether it
    /// commits.
    ///
    /// A shard in which another client's transaction has one of the ids gets no outcome, because an
    /// abort would end that transaction (T2). If the group has other transactions, that shard
    /// recovers them itself (T4), and the group never finishes, so that no mark passes them (T7).
    pub(super) fn send_outcome(&mut self, id: GroupId, commits: Vec<bool>) {
        let group = &mut self[id];
        let may_harm = !group.has_client_id() && commits.contains(&false);
        let is_foreign = |vote| matches!(vote, TxnStatus::Committed | TxnStatus::Aborted(Reason::IdReused));
        group.commits = Some(commits);
        let mut receivers = SmallVec::<ShardId, 4>::new();
        for (position, votes) in group.votes.iter().enumerate() {
            let Some(votes) = votes else {
                // A shard whose vote a recovery did not await finishes the transaction itself (T4).
                group.confirmed[position] = true;
                continue;
            };
            match votes.iter().filter(|vote| may_harm && is_foreign(**vote)).count() {
                0 => receivers.push(group.participants[position]),
                foreign => group.confirmed[position] = foreign == votes.len(),
            }
        }
        for shard in receivers {
            self.requests.send(shard, Request::Outcome(id));
        }
        self.finish_if_confirmed(id);
    }

    /// Handles the reply of `shard` to an outcome.
    pub(super) fn on_confirmation(
        &mut self,
        shard: ShardId,
        id: GroupId,
        result: &BlockResult,
    ) -> Result<(), Contradiction> {
        self.requests.answered(shard, id);
        let group = &mut self[id];
        if result.has(TxnStatus::Invalid) {
            let range = group.range;
            if group.is_recovery() {
                self.drop_recovery(id);
            } else {
                self.reports.push_back(Report::SessionStuck(range.session));
            }
            return Err(Contradiction(range));
        }
        let position = group.position_of(shard);
        group.confirmed[position] = true;
        self.finish_if_confirmed(id);
        Ok(())
    }

    fn finish_if_confirmed(&mut self, id: GroupId) {
        if self[id].confirmed.iter().all(|confirmed| *confirmed) {
            self.finished.push(id);
        }
    }
}
