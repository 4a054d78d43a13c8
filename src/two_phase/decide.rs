//! Draws conclusions from the votes: the answer to the client, and the outcome for the
//! participants.

use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::{Group, Verdict};
use crate::two_phase::io::{Event, Outcome, Output};
use crate::two_phase::link::TaskKind;
use crate::types::{Reason, Time, TxnId};

impl Coordinator {
    /// Takes every step that the present votes of a group allow.
    pub(super) fn evaluate(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let group = &self.groups[&group_id];
        if group.home.is_some() {
            self.evaluate_recovery(now, group_id, out);
        } else if group.all_voted() {
            self.decide(now, group_id, out);
        } else if let Some(why) = self.obstacle_of(now, group) {
            self.evaluate_stalled(now, group_id, why, out);
        }
    }

    /// All votes are known: answers the client, then sends the outcome to the participants (T3).
    fn decide(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let verdicts = self.groups[&group_id].verdicts();
        let commits = verdicts.iter().all(|verdict| *verdict == Verdict::Commit);
        if !commits {
            self.repeat_failed(now, group_id, out);
            for i in (0..verdicts.len()).filter(|i| verdicts[*i] == Verdict::Abort(Reason::StorageFull)) {
                self.follow_refusal(now, group_id, i, out);
            }
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if commits && group.contents.request(0).is_none() {
            group.tell_committed(out);
        } else {
            let mut restrictions = Vec::new();
            for (i, verdict) in verdicts.iter().enumerate() {
                match group.outcome(i, *verdict) {
                    Outcome::Stamped(stamp) if group.is_restriction(i) => restrictions.push((i, stamp)),
                    outcome => group.tell(i, outcome, out),
                }
            }
            restrictions.into_iter().for_each(|(i, stamp)| self.await_settled(now, group_id, i, stamp, out));
        }
        let group = &self.groups[&group_id];
        let (session, named) = (group.range.session, group.name.is_some());
        let forgotten = !commits && verdicts.contains(&Verdict::Forgotten);
        if forgotten {
            let id = TxnId { session, seq: group.range.first };
            out.events.push(Event::Forgotten { id, count: group.range.count });
        }
        if !commits && !named && verdicts.contains(&Verdict::Abort(Reason::IdReused)) {
            // Another client has a session with the same number.
            self.sessions.leave(session, false, out);
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        if group.participants.len() == 1 || forgotten {
            self.finish(group_id);
        } else if group.commits.is_none() {
            self.send_outcome(group_id, verdicts.iter().map(|v| *v == Verdict::Commit).collect());
        }
    }

    /// Sends the outcome to the participants, except to those where another client's transaction
    /// has one of the ids. An abort would end that transaction (T2). Such a shard finishes the
    /// other transactions of the group itself (T4), and this group never ends, so that no mark
    /// passes them (T7).
    pub(super) fn send_outcome(&mut self, group_id: u64, commits: Vec<bool>) {
        let group = self.groups.get_mut(&group_id).expect("T2: a group is decided before it finishes");
        let may_harm = group.name.is_none() && commits.contains(&false);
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
        if group.confirmed.iter().all(|confirmed| *confirmed) {
            return self.finish(group_id);
        }
        for shard in receivers {
            self.links.add_task(shard, TaskKind::Outcome { group: group_id });
        }
    }

    /// Forgets a group. Every participant has confirmed its outcome, so the marks may pass its
    /// sequence numbers (T7).
    pub(super) fn finish(&mut self, group_id: u64) {
        let group = self.groups.remove(&group_id).expect("a group finishes once");
        if group.home.is_some() {
            self.recovering.remove(&TxnId { session: group.range.session, seq: group.range.first });
            return;
        }
        for shard in group.participants {
            self.links[shard.index()].unfinished.remove(&(group.range.session, group.range.first));
        }
    }

    pub(super) fn tell(&mut self, group_id: u64, i: usize, outcome: Outcome, out: &mut Output) {
        let group = self.groups.get_mut(&group_id).expect("T3: a group is told before it finishes");
        group.tell(i, outcome, out);
    }
}
