//! The commit phase: derives the decision from the votes, and tells the clients and the
//! participants.
//!
//! A transaction commits if and only if every vote is YES (T2). The votes are durable, so the
//! client is answered before the participants hear the outcome (T3). The group ends when all of
//! them have confirmed it (T7).

use crate::base::types::{NodeId, Reason, Time, TxnId};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::{Group, Verdict};
use crate::two_phase::io::{Event, Output};
use crate::two_phase::links::Links;
use crate::two_phase::links::link::TaskKind;
use crate::two_phase::transaction::Block;

impl Coordinator {
    /// Takes every step that the present votes of a group allow.
    pub(super) fn evaluate(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let group = &self.groups[&group_id];
        if group.home.is_some() {
            self.recoveries.evaluate(now, group_id, &mut self.groups, &mut self.links, out);
        } else if group.all_voted() {
            self.decide(now, group_id, out);
        } else if let Some(why) = group.obstacle(now, &self.links) {
            self.evaluate_stalled(now, group_id, why, out);
        }
    }

    /// All votes are known: answers the client, then sends the outcome to the participants (T3).
    fn decide(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let verdicts = self.groups[&group_id].verdicts();
        let commits = verdicts.iter().all(|verdict| *verdict == Verdict::Commit);
        if !commits {
            self.retry_failed(now, group_id, &verdicts, out);
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if commits && !group.contents.has_notes() {
            group.tell_committed(out);
        } else {
            self.reads.answer_group(now, group, &verdicts, &mut self.links, out);
        }
        let group = &self.groups[&group_id];
        let session = group.range.session;
        let forgotten = !commits && verdicts.contains(&Verdict::Forgotten);
        if forgotten {
            let id = TxnId { session, seq: group.range.first };
            out.events.push(Event::Forgotten { id, count: group.range.count });
        }
        if !commits && !group.has_client_id() && verdicts.contains(&Verdict::Abort(Reason::IdReused)) {
            // Another client has a session with the same number.
            self.session.leave(session, false, out);
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if group.participants.len() == 1 || forgotten {
            self.finish(group_id);
        } else if group.commits.is_none() {
            let commits = verdicts.iter().map(|verdict| *verdict == Verdict::Commit).collect();
            send_outcome(group_id, group, commits, &mut self.links);
            if group.is_confirmed() {
                self.finish(group_id);
            }
        }
    }

    /// A participant has applied the outcome of a group.
    pub(super) fn on_confirmed(&mut self, index: usize, group_id: u64) {
        let Some(group) = self.groups.get_mut(&group_id) else { return };
        let part = group.index(self.links[index].shard);
        group.confirmed[part] = true;
        if group.is_confirmed() {
            self.finish(group_id);
        }
    }

    /// A participant has another decision than the one that all votes gave (T2). Nobody can confirm
    /// this group any more, so no mark may pass it (T7), and its session is of no further use.
    pub(super) fn on_contradicted(&mut self, from: NodeId, group_id: u64, out: &mut Output) {
        let Some(group) = self.groups.get(&group_id) else { return };
        let what = format!("it contradicts the outcome of {:?}", group.range);
        out.events.push(Event::Protocol { from, what });
        match group.home {
            Some(_) => self.recoveries.abandon(group_id, &mut self.groups, &mut self.links, out),
            None => self.session.leave(group.range.session, false, out),
        }
    }

    /// Forgets a group. Every participant has confirmed its outcome, so the marks may pass its
    /// sequence numbers (T7).
    pub(super) fn finish(&mut self, group_id: u64) {
        if self.groups[&group_id].home.is_some() {
            return self.recoveries.finish(group_id, &mut self.groups);
        }
        let group = self.groups.remove(group_id);
        for shard in &group.participants {
            self.links[shard.index()].remove_unfinished(group_id, &group);
        }
    }
}

/// Sends the outcome to the participants, except to those where another client's transaction
/// has one of the ids. An abort would end that transaction (T2). Such a shard finishes the
/// other transactions of the group itself (T4), and this group never ends, so that no mark
/// passes them (T7). The caller finishes the group if no confirmation is missing.
pub(super) fn send_outcome(group_id: u64, group: &mut Group, commits: Vec<bool>, links: &mut Links) {
    let may_harm = !group.has_client_id() && commits.contains(&false);
    let latest = group.latest_time(&commits);
    group.commits = Some(commits);
    let mut receivers = Vec::new();
    for (part, votes) in group.votes.iter().enumerate() {
        let Some(votes) = votes else {
            // A shard whose vote a recovery did not await finishes the transaction itself (T4).
            group.confirmed[part] = true;
            continue;
        };
        match votes.iter().filter(|vote| may_harm && Group::is_foreign(**vote)).count() {
            0 => receivers.push(group.participants[part]),
            foreign => group.confirmed[part] = foreign == group.range.count as usize,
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
