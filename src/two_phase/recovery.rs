//! Finishes the transactions of other coordinators (T4).
//!
//! A server asks its recoverer to finish a transaction that has been in doubt for too long. The
//! recoverer puts a *fence* into the logs of the other participants, then one into the log of its
//! own shard, and sends the outcome to all. A fence returns the vote, or writes NO where there is
//! none. The order matters: only a YES that is younger than the other answers proves that the
//! transaction was still in doubt when those were given (T7).
//!
//! A shard that does not answer delays only the transactions whose outcome depends on its vote.
//! Any answer other than an undecided YES shows the outcome, so the recoverer waits for no further
//! ones. The limit on recoveries applies to each shard separately.

use crate::bank::command::Range;
use crate::bank::{Fingerprint, Status};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::Group;
use crate::two_phase::io::{Event, Output};
use crate::two_phase::link::TaskKind;
use crate::two_phase::transaction::Contents;
use crate::types::{ShardId, Time, TxnId};

impl Group {
    /// Whether the transaction commits, provided that `home` still has it in doubt after these
    /// answers of the other participants. `None` if that depends on a missing vote.
    fn commits_at(&self, home: ShardId) -> Option<bool> {
        let others = self.participants.iter().zip(&self.votes).filter(|(shard, _)| **shard != home);
        let mut answers = others.map(|(_, votes)| votes.as_ref().map(|votes| votes[0]));
        match answers.clone().flatten().find(|answer| *answer != Status::Yes) {
            // T7: a shard forgets no commit that another one has in doubt.
            Some(answer) => Some(answer == Status::YesCommitted),
            None => answers.all(|answer| answer.is_some()).then_some(true),
        }
    }

    /// Whether this is a recovery that still needs an answer from another shard than its own.
    pub(super) fn awaits_others(&self) -> bool {
        self.home.is_some_and(|home| self.commits_at(home).is_none())
    }
}

impl Coordinator {
    /// Begins to finish a transaction that the shard `home` has in doubt. If its recovery waits for
    /// a vote already, the other shards are asked again, because they may know the outcome by now.
    pub(super) fn recover(
        &mut self,
        now: Time,
        id: TxnId,
        name: Option<Fingerprint>,
        participants: Vec<ShardId>,
        home: ShardId,
    ) {
        // T1: a register is written once, so a begun recovery has this name and these participants.
        let begun = self.recovering.get(&id).copied();
        if begun.is_some_and(|group_id| !self.groups[&group_id].awaits_others()) {
            return;
        }
        let has_room = |shard: ShardId| self.links[shard.index()].group_tasks() < self.limits.recoveries;
        let is_free = |shard| has_room(shard) && begun.is_none_or(|group_id| !self.is_asked(shard, group_id));
        // The other shards come first, because the answer of `home` has to be younger (T7).
        let asked: Vec<ShardId> =
            participants.iter().copied().filter(|p| *p != home && is_free(*p)).collect();
        // The server asks again after its next time-out.
        if asked.is_empty() || !has_room(home) {
            return;
        }
        let group_id = begun.unwrap_or_else(|| {
            let group = Group::new(Range::one(id), participants, Contents::Plain(Vec::new()), Vec::new());
            self.add_group(Group { name, home: Some(home), fencing: true, ..group })
        });
        self.recovering.insert(id, group_id);
        for shard in asked {
            self.links.ask(now, shard, TaskKind::Fence { group: group_id });
        }
    }

    /// Takes the next step once the votes for it are there.
    pub(super) fn evaluate_recovery(&mut self, now: Time, group_id: u64, out: &mut Output) {
        let group = &self.groups[&group_id];
        let home = group.home.expect("only recoveries come here");
        let Some(commit) = group.commits_at(home) else {
            if !group.participants.iter().any(|shard| self.is_asked(*shard, group_id)) {
                // The shard with the missing vote has no majority, or there was no room to ask it.
                self.drop_recovery(group_id, out);
            }
            return;
        };
        let id = TxnId { session: group.range.session, seq: group.range.first };
        match group.votes[group.index(home)].as_ref().map(|votes| votes[0]) {
            None if self.is_asked(home, group_id) => {}
            None => {
                // T7: further answers could be younger than that of `home`.
                self.cancel_tasks(group_id);
                self.links.ask(now, home, TaskKind::Fence { group: group_id });
            }
            Some(Status::Yes) => {
                out.events.push(Event::Recovered { id, commit });
                self.send_outcome(group_id, vec![commit]);
            }
            // The transaction is not in doubt any more, because another coordinator was faster.
            Some(_) => self.drop_recovery(group_id, out),
        }
    }

    /// Ends all recoveries and retirements. The new leader starts its own.
    pub(super) fn abandon(&mut self, out: &mut Output) {
        let recoveries: Vec<u64> =
            self.groups.iter().filter(|(_, g)| g.home.is_some()).map(|(group_id, _)| *group_id).collect();
        recoveries.into_iter().for_each(|group_id| self.drop_recovery(group_id, out));
        self.retirements.abandon_all(&mut self.links, out);
    }

    pub(super) fn drop_recovery(&mut self, group_id: u64, out: &mut Output) {
        let range = self.groups[&group_id].range;
        let id = TxnId { session: range.session, seq: range.first };
        out.events.push(Event::RecoveryDropped { id });
        self.cancel_tasks(group_id);
        self.finish(group_id);
    }

    fn is_asked(&self, shard: ShardId, group_id: u64) -> bool {
        self.links[shard.index()].task_of(group_id, |_| true).is_some()
    }

    fn cancel_tasks(&mut self, group_id: u64) {
        self.links.iter_mut().for_each(|link| link.remove_group(group_id));
    }
}
