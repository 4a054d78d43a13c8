//! Finishes the transactions of other coordinators (T4).
//!
//! A server asks its *recoverer*, which has a machine, to finish a transaction that its shard,
//! the *home* shard, has had in doubt for too long. The recoverer puts a *fence* into the logs of
//! the other participants, then one into the log of the home shard, and sends the outcome to all
//! that have answered. A fence returns the vote, or writes NO if there is none.
//!
//! The home shard has to answer last (T7). Suppose that it says YES first. The old coordinator may
//! then commit everywhere, and the other shard may forget the transaction. That shard's answer
//! *finished* would be mistaken for an abort. A YES that the home shard gives afterwards excludes
//! this, because no shard forgets a commit while another shard still has it in doubt.
//!
//! A shard that does not answer delays only the transactions whose outcome depends on its vote. Any
//! answer other than an in-doubt YES shows the outcome, so the recoverer goes on to the home
//! shard. The limit on recoveries applies to each shard separately.

use super::{CommitEvent, CommitMachine, Group, GroupId, Request};
use crate::bank::command::TxnRange;
use crate::bank::{Fingerprint, TxnStatus};
use crate::base::types::{ShardId, TxnId};

/// A transaction that the participant `home` has in doubt.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct InDoubtTxn {
    pub id: TxnId,
    /// See [`Group::fingerprint`].
    pub fingerprint: Option<Fingerprint>,
    pub participants: Vec<ShardId>,
    pub home: ShardId,
}

impl<P> CommitMachine<P> {
    /// Begins to finish a transaction. If its recovery waits for a vote already, the other shards
    /// are asked again, because they may know the outcome by now. The caller repeats this call as
    /// long as the transaction stays in doubt.
    pub(crate) fn recover(&mut self, txn: InDoubtTxn, max_per_shard: usize)
    where
        P: Default,
    {
        // T1: a register is written once, so a recovery in progress has the same fingerprint and
        // participants.
        let begun = self.recoveries.get(&txn.id).copied();
        if begun.is_some_and(|id| self[id].commits_by_other_votes().is_some()) {
            return;
        }
        let has_capacity = |shard: ShardId| self.requests.count(shard) < max_per_shard;
        let may_fence =
            |shard| has_capacity(shard) && begun.is_none_or(|id| self.requests.get(shard, id).is_none());
        // The other shards come first, because the answer of `home` has to be the last (T7).
        let to_fence: Vec<ShardId> = txn
            .participants
            .iter()
            .copied()
            .filter(|shard| *shard != txn.home && may_fence(*shard))
            .collect();
        if to_fence.is_empty() || !has_capacity(txn.home) {
            return;
        }
        let id = begun.unwrap_or_else(|| {
            self.add(Group {
                fingerprint: txn.fingerprint,
                keeps_notes: true,
                is_fenced: true,
                recovery_home: Some(txn.home),
                ..Group::new(TxnRange::one(txn.id), txn.participants, P::default())
            })
        });
        self.recoveries.insert(txn.id, id);
        for shard in to_fence {
            self.requests.send(shard, Request::Fence(id));
        }
    }

    /// Takes the next step of a recovery, if the votes for that step have arrived.
    pub(super) fn advance_recovery(&mut self, id: GroupId) {
        let group = &self[id];
        let home = group.recovery_home.expect("only recoveries come here");
        let Some(commit) = group.commits_by_other_votes() else {
            if group.participants.iter().all(|shard| self.requests.get(*shard, id).is_none()) {
                // The shard with the missing vote has no majority, or had reached its limit of
                // recoveries and was not asked.
                self.drop_recovery(id);
            }
            return;
        };
        match group.votes[group.position_of(home)].as_ref().map(|votes| votes[0]) {
            None => {
                // T7: no other shard may answer later than `home`.
                self.cancel_requests(id);
                self.requests.send(home, Request::Fence(id));
            }
            Some(TxnStatus::Yes) => {
                self.note(CommitEvent::Recovered { id: group.first_id(), commit });
                self.send_outcome(id, vec![commit]);
            }
            // The transaction is not in doubt any more, because another coordinator was faster.
            Some(_) => self.drop_recovery(id),
        }
    }

    /// Continues a recovery without `shard`, if the answer of another shard may show the outcome.
    pub(super) fn recover_without(&mut self, shard: ShardId, id: GroupId) {
        if self[id].commits_by_other_votes().is_some() {
            return self.drop_recovery(id);
        }
        self.requests.cancel(shard, id);
        self.advance_recovery(id);
    }

    pub(super) fn drop_recovery(&mut self, id: GroupId) {
        self.cancel_requests(id);
        let group = self.remove(id);
        self.note(CommitEvent::RecoveryDropped { id: group.first_id() });
    }

    pub(crate) fn drop_recoveries(&mut self) {
        let mut ids: Vec<GroupId> = self.recoveries.values().copied().collect();
        ids.sort_unstable();
        for id in ids {
            self.drop_recovery(id);
        }
    }
}

impl<P> Group<P> {
    /// Whether the transaction commits according to the answers of the other participants, provided
    /// that the home shard still has it in doubt afterwards. `None` if that depends on a missing
    /// vote.
    fn commits_by_other_votes(&self) -> Option<bool> {
        let all = self.participants.iter().zip(&self.votes);
        let others = all.filter(|(shard, _)| Some(**shard) != self.recovery_home);
        let mut answers = others.map(|(_, votes)| votes.as_ref().map(|votes| votes[0]));
        match answers.clone().flatten().find(|answer| *answer != TxnStatus::Yes) {
            // T7: no shard forgets a commit that another shard has in doubt.
            Some(answer) => Some(answer == TxnStatus::YesCommitted),
            None => answers.all(|answer| answer.is_some()).then_some(true),
        }
    }
}
