//! Handles the votes of a shard that has closed or expired the coordinator's session (T7).

use crate::bank::TxnStatus;
use crate::base::types::{Reason, ShardId, Time};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::TxnGroup;
use crate::two_phase::groups::TxnGroups;
use crate::two_phase::io::Output;
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::{ShardTask, TaskKind};
use crate::two_phase::retry;

impl Coordinator {
    /// Withdraws the groups that were never sent, because their session is lost or a shard has
    /// split, and queues their transactions again. Otherwise they would keep the groups of the next
    /// session waiting (Q1) until that session has expired as well.
    pub(crate) fn withdraw_unsent(&mut self, now: Time) {
        let is_unsent = |group: &TxnGroup| {
            group.first_sent.is_none() && group.recovery_home.is_none() && group.may_retry(0)
        };
        let unsent: Vec<u64> =
            self.groups.iter().filter(|(_, group)| is_unsent(group)).map(|(id, _)| *id).collect();
        for id in unsent {
            self.links.cancel_group(id);
            let group = self.groups.get_mut(&id).expect("it was just read");
            for i in 0..group.tags.len() {
                match group.guards {
                    Some(_) => self.pipelines.0.put_off(group, i),
                    None => retry::retry_at_once(now, group, i, &mut self.admission, &self.links),
                }
            }
            self.finish(id);
        }
    }

    /// Interprets the votes of the participant at `participant_index` if the coordinator's session
    /// was closed or has expired there, or if another client has used the same ids. Other votes are
    /// returned unchanged. Also gives up a closed or expired session, and may fence the other
    /// participants again.
    pub(crate) fn interpret_votes(
        &mut self,
        group_id: u64,
        participant_index: usize,
        task: ShardTask,
        votes: Vec<TxnStatus>,
        out: &mut Output,
    ) -> Vec<TxnStatus> {
        let group = &self.groups[&group_id];
        let usual =
            |vote: &TxnStatus| matches!(vote, TxnStatus::Yes | TxnStatus::Committed | TxnStatus::Aborted(_));
        if group.recovery_home.is_some() || votes.iter().all(usual) {
            return votes;
        }
        let session = group.range.session;
        let has_client_id = group.has_client_id();
        let only_copy = matches!(task.kind, TaskKind::Execute { .. }) && task.copies == 1 && !has_client_id;
        let expired = votes.contains(&TxnStatus::Expired);
        if expired || votes.contains(&TxnStatus::Closed) {
            self.session.leave(session, expired, out);
        }
        if !expired {
            // No other coordinator sends this transaction, so a decision from before the only copy
            // arrived belongs to another client's transaction with the same id.
            let foreign = |vote| only_copy && matches!(vote, TxnStatus::YesCommitted | TxnStatus::YesAborted);
            let reinterpret = |vote| if foreign(vote) { TxnStatus::Aborted(Reason::IdReused) } else { vote };
            return votes.into_iter().map(reinterpret).collect();
        }
        if only_copy {
            // T8: the only copy that this shard ever received arrived too late, so nothing was
            // executed.
            return vec![TxnStatus::Closed; votes.len()];
        }
        ask_others_again(group_id, participant_index, &mut self.groups, &mut self.links);
        votes
    }
}

/// Fences the participants other than the one at `participant_index` again, except those whose
/// votes have no in-doubt YES. Only a YES that is given after the answer *expired* shows how the
/// transaction ended (T7).
fn ask_others_again(group_id: u64, participant_index: usize, groups: &mut TxnGroups, links: &mut ShardLinks) {
    let Some(group) = groups.get_mut(&group_id) else { return };
    group.fencing = true;
    let has_ended = |votes: &Option<Vec<TxnStatus>>| {
        votes.as_ref().is_some_and(|votes| votes.iter().all(|vote| *vote != TxnStatus::Yes))
    };
    let others = (0..group.votes.len())
        .filter(|other| *other != participant_index && !has_ended(&group.votes[*other]));
    let others: Vec<usize> = others.collect();
    for other in &others {
        group.votes[*other] = None;
    }
    let shards: Vec<ShardId> = others.iter().map(|other| group.participants[*other]).collect();
    for shard in shards {
        links[shard.index()].remove_group(group_id);
        links.add_task(shard, TaskKind::Fence { group: group_id });
    }
}
