//! Finishes the transactions of other coordinators (T4).
//!
//! A server asks its *recoverer*, a coordinator of its own, to finish a transaction that its shard,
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
//! answer other than an in-doubt YES shows the outcome, so the recoverer waits for no further
//! answers. The limit on recoveries applies to each shard separately.

use std::collections::BTreeMap;

use crate::bank::command::TxnRange;
use crate::bank::{Fingerprint, TxnStatus};
use crate::base::types::{ShardId, Time, TxnId};
use crate::two_phase::commit::send_outcome;
use crate::two_phase::group::TxnGroup;
use crate::two_phase::groups::TxnGroups;
use crate::two_phase::io::{CoordinatorEvent, Output};
use crate::two_phase::kinds::GroupContents;
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::TaskKind;

impl TxnGroup {
    /// Whether the transaction commits according to the answers of the other participants, provided
    /// that `home` still has it in doubt afterwards. `None` if that depends on a missing vote.
    fn commits_by_other_votes(&self, home: ShardId) -> Option<bool> {
        let others = self.participants.iter().zip(&self.votes).filter(|(shard, _)| **shard != home);
        let mut answers = others.map(|(_, votes)| votes.as_ref().map(|votes| votes[0]));
        match answers.clone().flatten().find(|answer| *answer != TxnStatus::Yes) {
            // T7: no shard forgets a commit that another shard has in doubt.
            Some(answer) => Some(answer == TxnStatus::YesCommitted),
            None => answers.all(|answer| answer.is_some()).then_some(true),
        }
    }

    /// Whether this group is a recovery that still needs an answer from a shard other than the home
    /// shard.
    pub(super) fn awaits_others(&self) -> bool {
        self.recovery_home.is_some_and(|home| self.commits_by_other_votes(home).is_none())
    }
}

/// A transaction that the participant `home` has in doubt.
pub(super) struct InDoubtTxn {
    pub id: TxnId,
    pub fingerprint: Option<Fingerprint>,
    pub participants: Vec<ShardId>,
    pub home: ShardId,
}

/// The transactions of other coordinators that this coordinator is finishing.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Recoveries {
    /// The id of the group that recovers each transaction.
    by_txn: BTreeMap<TxnId, u64>,
}

impl Recoveries {
    /// Begins to finish a transaction that the shard `home` has in doubt. If its recovery waits for
    /// a vote already, the other shards are asked again, because they may know the outcome by now.
    pub(super) fn begin(
        &mut self,
        now: Time,
        InDoubtTxn { id, fingerprint, participants, home }: InDoubtTxn,
        max_per_shard: usize,
        groups: &mut TxnGroups,
        links: &mut ShardLinks,
    ) {
        // T1: a register is written once, so a recovery in progress has the same fingerprint and
        // participants.
        let begun = self.by_txn.get(&id).copied();
        if begun.is_some_and(|group_id| !groups[&group_id].awaits_others()) {
            return;
        }
        for shard in &participants {
            links.extend_to(*shard, now);
        }
        let has_capacity = |shard: ShardId| links[shard.index()].group_tasks() < max_per_shard;
        let may_fence =
            |shard| has_capacity(shard) && begun.is_none_or(|group_id| !links.has_task_of(shard, group_id));
        // The other shards come first, because the answer of `home` has to be the last (T7).
        let to_fence: Vec<ShardId> =
            participants.iter().copied().filter(|p| *p != home && may_fence(*p)).collect();
        // The server requests the recovery again after its next timeout.
        if to_fence.is_empty() || !has_capacity(home) {
            return;
        }
        let group_id = begun.unwrap_or_else(|| {
            let group =
                TxnGroup::new(TxnRange::one(id), participants, GroupContents::plain(Vec::new()), Vec::new());
            groups.add(TxnGroup { fingerprint, recovery_home: Some(home), fencing: true, ..group })
        });
        self.by_txn.insert(id, group_id);
        for shard in to_fence {
            links.add_task_and_search(now, shard, TaskKind::Fence { group: group_id });
        }
    }

    /// Takes the next step of a recovery, if the votes for that step have arrived.
    pub(super) fn evaluate(
        &mut self,
        now: Time,
        group_id: u64,
        groups: &mut TxnGroups,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let group = &groups[&group_id];
        let home = group.recovery_home.expect("only recoveries come here");
        let Some(commit) = group.commits_by_other_votes(home) else {
            if !group.participants.iter().any(|shard| links.has_task_of(*shard, group_id)) {
                // The shard with the missing vote has no majority, or had reached its limit of
                // recoveries and was not asked.
                self.abandon(group_id, groups, links, out);
            }
            return;
        };
        let id = TxnId { session: group.range.session, seq: group.range.first };
        match group.votes[group.position_of(home)].as_ref().map(|votes| votes[0]) {
            None if links.has_task_of(home, group_id) => {}
            None => {
                // T7: no other shard may answer later than `home`.
                links.cancel_group(group_id);
                links.add_task_and_search(now, home, TaskKind::Fence { group: group_id });
            }
            Some(TxnStatus::Yes) => {
                out.events.push(CoordinatorEvent::Recovered { id, commit });
                let group = groups.get_mut(&group_id).expect("it was just read");
                send_outcome(group_id, group, vec![commit], links);
                if group.is_confirmed() {
                    self.finish(group_id, groups);
                }
            }
            // The transaction is not in doubt any more, because another coordinator was faster.
            Some(_) => self.abandon(group_id, groups, links, out),
        }
    }

    /// Ends all recoveries. The new leader starts its own.
    pub(super) fn abandon_all(&mut self, groups: &mut TxnGroups, links: &mut ShardLinks, out: &mut Output) {
        let recoveries: Vec<u64> =
            groups.iter().filter(|(_, g)| g.recovery_home.is_some()).map(|(group_id, _)| *group_id).collect();
        for group_id in recoveries {
            self.abandon(group_id, groups, links, out);
        }
    }

    /// Ends a recovery early. The server requests it again if the transaction stays in doubt.
    pub(super) fn abandon(
        &mut self,
        group_id: u64,
        groups: &mut TxnGroups,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let range = groups[&group_id].range;
        let id = TxnId { session: range.session, seq: range.first };
        out.events.push(CoordinatorEvent::RecoveryDropped { id });
        links.cancel_group(group_id);
        self.finish(group_id, groups);
    }

    /// Forgets a recovery and its group.
    pub(super) fn finish(&mut self, group_id: u64, groups: &mut TxnGroups) {
        let range = groups.remove(group_id).range;
        self.by_txn.remove(&TxnId { session: range.session, seq: range.first });
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_txn.is_empty()
    }

    #[cfg(test)]
    pub(super) fn contains(&self, id: TxnId) -> bool {
        self.by_txn.contains_key(&id)
    }
}
