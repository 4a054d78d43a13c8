//! The commit phase: derives the decision from the votes, answers the clients, and sends the
//! outcome to the participants.
//!
//! A transaction commits if and only if every vote is YES (T2). The votes are durable, so the
//! client is answered before the participants receive the outcome (T3). A *group*, a batch of
//! transactions with the same participants, ends when all participants have confirmed the outcome
//! (T7). Only then may the session's low-water *mark* pass it.

use crate::base::types::{NodeId, Reason, Time, TxnId};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::{TxnDecision, TxnGroup};
use crate::two_phase::io::{CoordinatorEvent, Output};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::TaskKind;
use crate::two_phase::transaction::TxnBlock;

impl Coordinator {
    /// Advances a group as far as its current votes allow.
    pub(super) fn evaluate(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let group = &self.groups[&group_id];
        if group.recovery_home.is_some() {
            self.recoveries.evaluate(now, group_id, &mut self.groups, &mut self.links, out);
        } else if group.all_voted() {
            self.decide(now, group_id, out);
        } else if let Some(why) = group.obstacle(now, &self.links) {
            self.evaluate_stalled(now, group_id, why, out);
        }
    }

    /// Decides a group whose votes are all known: queues the transactions that deserve a retry, and
    /// answers the other clients. Then sends the outcome to the participants, if there are several
    /// (T3).
    fn decide(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let decisions = self.groups[&group_id].decisions();
        let commits = decisions.iter().all(|decision| *decision == TxnDecision::Commit);
        if !commits {
            self.retry_failed(now, group_id, &decisions, out);
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if commits && !group.contents.has_notes() {
            group.answer_all_committed(out);
        } else {
            self.reads.answer_group(now, group, &decisions, &mut self.links, out);
        }
        let group = &self.groups[&group_id];
        let session = group.range.session;
        let forgotten = !commits && decisions.contains(&TxnDecision::Forgotten);
        if forgotten {
            let id = TxnId { session, seq: group.range.first };
            out.events.push(CoordinatorEvent::Forgotten { id, count: group.range.count });
        }
        if !commits && !group.has_client_id() && decisions.contains(&TxnDecision::Abort(Reason::IdReused)) {
            // Another client has a session with the same number.
            self.session.leave(session, false, out);
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if group.participants.len() == 1 || forgotten {
            self.finish(group_id);
        } else if group.commits.is_none() {
            let commits = decisions.iter().map(|decision| *decision == TxnDecision::Commit).collect();
            send_outcome(group_id, group, commits, &mut self.links);
            if group.is_confirmed() {
                self.finish(group_id);
            }
        }
    }

    /// Records that the shard of link `index` has applied the outcome of a group.
    pub(super) fn on_confirmed(&mut self, index: usize, group_id: u64) {
        let Some(group) = self.groups.get_mut(&group_id) else { return };
        let participant_index = group.position_of(self.links[index].shard);
        group.confirmed[participant_index] = true;
        if group.is_confirmed() {
            self.finish(group_id);
        }
    }

    /// Handles a participant whose decision differs from the one that the votes gave (T2). The
    /// group can never be confirmed, so no mark may pass it (T7), and its session becomes unusable.
    pub(super) fn on_contradicted(&mut self, from: NodeId, group_id: u64, out: &mut Output) {
        let Some(group) = self.groups.get(&group_id) else { return };
        let what = format!("it contradicts the outcome of {:?}", group.range);
        out.events.push(CoordinatorEvent::Protocol { from, what });
        match group.recovery_home {
            Some(_) => self.recoveries.abandon(group_id, &mut self.groups, &mut self.links, out),
            None => self.session.leave(group.range.session, false, out),
        }
    }

    /// Removes a group that needs no further confirmation of its outcome, so that the marks may
    /// pass its sequence numbers (T7).
    pub(super) fn finish(&mut self, group_id: u64) {
        if self.groups[&group_id].recovery_home.is_some() {
            return self.recoveries.finish(group_id, &mut self.groups);
        }
        let group = self.groups.remove(group_id);
        for shard in &group.participants {
            self.links[shard.index()].remove_unfinished(group_id, &group);
        }
    }
}

/// Sends the outcome to the participants. `commits` says for each transaction whether it commits.
/// The caller finishes the group if no confirmation is missing afterwards.
///
/// A shard in which another client's transaction has one of the ids gets no outcome, because an
/// abort would end that transaction (T2). If the group has other transactions, that shard recovers
/// them itself (T4), and the group never ends, so that no mark passes them (T7).
pub(super) fn send_outcome(group_id: u64, group: &mut TxnGroup, commits: Vec<bool>, links: &mut ShardLinks) {
    let may_harm = !group.has_client_id() && commits.contains(&false);
    let latest = group.latest_time(&commits);
    group.commits = Some(commits);
    let mut receivers = Vec::new();
    for (participant_index, votes) in group.votes.iter().enumerate() {
        let Some(votes) = votes else {
            // A shard whose vote a recovery did not await finishes the transaction itself (T4).
            group.confirmed[participant_index] = true;
            continue;
        };
        match votes.iter().filter(|vote| may_harm && TxnGroup::is_foreign(**vote)).count() {
            0 => receivers.push(group.participants[participant_index]),
            foreign => group.confirmed[participant_index] = foreign == group.range.count as usize,
        }
    }
    if group.is_confirmed() {
        return;
    }
    for shard in receivers {
        links[shard.index()].raise_stamp(latest);
        links.add_task(shard, TaskKind::Outcome { group: group_id });
    }
}
