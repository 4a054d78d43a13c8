//! Handles shards without a majority or without disk space, and decides what clients may be told
//! about their transactions (T8).
//!
//! An abort is definite. It is reported for a transaction only if none of its participants ever
//! proposed it, or if one has decided a NO. Otherwise the client gets *unknown*. From then on the
//! transaction is never executed, only *fenced*: a fence returns a shard's vote, and writes NO if
//! there is none. A second answer follows when the fences are answered.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::rules::Feature;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::two_phase::admission::level_gate;
use crate::two_phase::admission::queue::Wait;
use crate::two_phase::admission::readiness::{LogReserve, TxnReadiness};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::{AnswerState, TxnDecision};
use crate::two_phase::io::{CoordinatorEvent, Output};
use crate::two_phase::kinds::AnyTxn;
use crate::two_phase::links::cuts;
use crate::two_phase::links::link::{SentRequest, TaskId, TaskKind};
use crate::two_phase::links::servers::ShardReach;
use crate::two_phase::op::Outcome;
use crate::two_phase::reads;
use crate::two_phase::reads::{ReadKind, RefusalCause, ShardRead};
use crate::two_phase::transaction::Transaction;

/// How long a coordinator sends no new work to a shard without disk space.
const STORAGE_FULL_BACKOFF: Duration = Duration::from_millis(250);

impl Coordinator {
    /// Handles a group that cannot get all its votes, because a participant has no majority or no
    /// disk space, or because its callers have stopped waiting. A group that was never proposed
    /// ends here, and any other is fenced.
    pub(super) fn evaluate_stalled(&mut self, now: Time, group_id: u64, why: Reason, out: &mut Output) {
        let group = &self.groups[&group_id];
        let silent: Vec<(ShardId, TaskId)> = group
            .participants
            .iter()
            .zip(&group.votes)
            .filter(|(_, vote)| vote.is_none())
            .filter_map(|(p, _)| {
                let requests_vote = |w| matches!(w, TaskKind::Execute { .. } | TaskKind::Fence { .. });
                Some((*p, self.links[p.index()].task_of(group_id, requests_vote)?))
            })
            .collect();
        let copies = |(p, id): &(ShardId, TaskId)| self.links[p.index()].tasks[id].copies;
        if !group.fencing
            && silent.len() == group.participants.len()
            && silent.iter().all(|task| copies(task) == 0)
        {
            // No copy was proposed anywhere, and none will be.
            for (shard, id) in silent {
                self.links[shard.index()].remove(id);
            }
            for i in 0..self.groups[&group_id].tags.len() {
                if why == Reason::StorageFull {
                    self.on_storage_full_abort(now, group_id, i, out);
                }
                let outcome = self.groups[&group_id].txn(i).outcome_if_unsent(why);
                self.groups.answer_client(group_id, i, outcome, out);
            }
            self.finish(group_id);
            return;
        }
        // From here on nothing is executed. Copies in flight are awaited, and fences replace all
        // other requests for votes.
        let mut expects_vote = false;
        let mut fenced = false;
        for (shard, id) in silent {
            let link = &mut self.links[shard.index()];
            let task = &link.tasks[&id];
            let is_queued = !task.in_flight;
            let is_fence = matches!(task.kind, TaskKind::Fence { .. });
            // A fence that was refused and is queued again shows that the shard has no space even
            // for fences.
            expects_vote |= link.servers.reach != ShardReach::NoQuorum
                && !(why == Reason::StorageFull && is_queued && is_fence);
            if is_queued && !is_fence {
                link.replace(id, TaskKind::Fence { group: group_id });
                fenced = true;
            }
        }
        let group = self.groups.get_mut(&group_id).expect("it was just read");
        group.is_storage_full |= !group.fencing && why == Reason::StorageFull;
        group.fencing = true;
        if fenced {
            let id = TxnId { session: group.range.session, seq: group.range.first };
            out.events.push(CoordinatorEvent::Fencing { id, count: group.range.count });
        }
        if expects_vote {
            return;
        }
        for i in 0..group.tags.len() {
            let decision = self.groups[&group_id].decision(i);
            if decision == Some(TxnDecision::Abort(Reason::StorageFull)) {
                self.on_storage_full_abort(now, group_id, i, out);
            }
            let outcome =
                decision.map_or(Outcome::Unknown, |decision| self.groups[&group_id].outcome(i, decision));
            // O3: the shards that did not answer do not know this stamp.
            if let Outcome::Stamped(stamp) | Outcome::Repeated(stamp) = outcome {
                for shard in &self.groups[&group_id].participants {
                    self.links[shard.index()].raise_stamp(Some(stamp.nanos()));
                }
            }
            self.groups.answer_client(group_id, i, outcome, out);
        }
    }

    /// Handles a request of which the shard proposed nothing because it has no disk space for new
    /// work. The coordinator sends no new work there for a while. Tasks that release locks are sent
    /// again at once, without the new work that caused the refusal. If the request had no new work,
    /// these tasks wait, too.
    pub(super) fn on_storage_full(&mut self, now: Time, index: usize, sent: SentRequest, out: &mut Output) {
        let link = &mut self.links[index];
        let has_new_work =
            |id: &TaskId| matches!(link.tasks.get(id).map(|task| task.kind), Some(TaskKind::Execute { .. }));
        let has_new_work = sent.tasks.iter().any(has_new_work);
        link.full_until = now + STORAGE_FULL_BACKOFF;
        if !has_new_work {
            link.backoff_until = link.full_until;
        }
        let shard = link.shard;
        let for_client = |id: &TaskId| match link.tasks.get(id)?.kind {
            kind @ TaskKind::OpenFor { .. } => Some((*id, kind)),
            // The other tasks of the request may have caused the refusal.
            kind @ TaskKind::Touch { .. } if !has_new_work => Some((*id, kind)),
            _ => None,
        };
        let clients: Vec<(TaskId, TaskKind)> = sent.tasks.iter().filter_map(for_client).collect();
        for (id, _) in &clients {
            link.remove(*id);
        }
        // The shard may have reached the level at which keys can be read.
        level_gate::ask_for_level(now, shard, Feature::KeyReads, &mut self.links, &self.timeouts, out);
        cuts::probe_full_shard(now, shard, &mut self.links, out);
        self.requeue(now, index, sent, true, out);
        for (_, kind) in clients {
            self.client_sessions.on_unavailable(now, shard, kind, &mut self.admission, &mut self.links, out)
        }
        let link = &self.links[index];
        let unsent = |(kind, _): &(TaskKind, TaskId)| match kind {
            TaskKind::Execute { group } => Some(*group),
            _ => None,
        };
        let waiting: Vec<u64> = link.ready.iter().filter_map(unsent).collect();
        for group_id in waiting {
            if self.groups.get(&group_id).is_some_and(|g| g.recovery_home.is_none() && g.commits.is_none()) {
                self.evaluate(now, group_id, out);
            }
        }
    }

    /// Records that the shard of link `index` has no majority, and answers the clients that wait
    /// for it.
    pub(super) fn enter_no_quorum(&mut self, now: Time, index: usize, out: &mut Output) {
        let link = &mut self.links[index];
        link.servers.give_up();
        link.level.mark_unreachable();
        out.events.push(CoordinatorEvent::NoQuorum { shard: link.shard });
        self.session.shard_lost(link.shard);
        let tasks: Vec<(TaskId, TaskKind)> = link.tasks.iter().map(|(id, task)| (*id, task.kind)).collect();
        for (id, kind) in tasks {
            match kind {
                TaskKind::Open => {
                    self.links[index].remove(id);
                }
                TaskKind::OpenFor { .. } | TaskKind::Touch { .. } => {
                    let shard = self.links[index].shard;
                    self.links[index].remove(id);
                    self.client_sessions.on_unavailable(
                        now,
                        shard,
                        kind,
                        &mut self.admission,
                        &mut self.links,
                        out,
                    );
                }
                TaskKind::Close { session } | TaskKind::Expire { session } => {
                    self.retirements.abandon(session, &mut self.links, out)
                }
                TaskKind::Read { tag, question: ReadKind::Exists { account, local } } => {
                    self.links[index].remove(id);
                    self.accounts.on_answer(
                        Wait::for_existence(tag, account, local),
                        None,
                        &mut self.admission,
                        &mut self.reads,
                        &mut self.links,
                        out,
                    );
                }
                TaskKind::Read { tag, question: read_kind } => {
                    let shard = self.links[index].shard;
                    self.links[index].remove(id);
                    self.reads.on_no_quorum(now, ShardRead { shard, tag, read_kind }, &mut self.links, out);
                }
                TaskKind::Outcome { group } | TaskKind::Fence { group } | TaskKind::Execute { group } => {
                    match self.groups.get(&group) {
                        // T4: the answer of another shard may still show the outcome.
                        Some(g) if g.awaits_others() => {
                            self.links[index].remove(id);
                            self.recoveries.evaluate(now, group, &mut self.groups, &mut self.links, out);
                        }
                        Some(g) if g.recovery_home.is_some() => {
                            self.recoveries.abandon(group, &mut self.groups, &mut self.links, out)
                        }
                        Some(_) if !matches!(kind, TaskKind::Outcome { .. }) => {
                            self.evaluate(now, group, out)
                        }
                        _ => {}
                    }
                }
            }
        }
    }

    /// Ends the transactions whose tags are in `given_up`: refuses those that were never sent, and
    /// fences the others (T8). The other transactions of their groups are treated in the same way.
    pub(super) fn give_up_overdue(&mut self, now: Time, given_up: &BTreeSet<u64>, out: &mut Output) {
        self.pipelines.0.give_up(given_up, out);
        for (tag, txn) in self.admission.take_overdue(given_up) {
            out.answer(tag, txn.outcome_if_unsent(Reason::NoQuorum));
        }
        let voting = self.groups.iter().filter(|(_, group)| !group.fencing && !group.all_voted());
        let overdue = voting.filter(|(_, group)| group.tags.iter().any(|tag| given_up.contains(tag)));
        for id in overdue.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.evaluate_stalled(now, id, Reason::NoQuorum, out);
        }
    }

    /// Handles a transaction of which no copy from this coordinator can take effect (T8). It is
    /// answered with an abort, or with *unknown* if it has an id or a key. That does not happen yet
    /// if the cause is a full disk and it can claim the log's reserved space, or its idempotency
    /// key has to be read first.
    pub(super) fn refuse(&mut self, now: Time, tag: u64, mut txn: AnyTxn, why: Reason, out: &mut Output) {
        txn.reroute(self.links.map());
        match why {
            Reason::StorageFull if txn.claim_reserve() => self.admission.push_ready(tag, txn),
            Reason::StorageFull if reads::can_read_key(&txn, &self.links) => {
                self.reads.queue_key_check(now, tag, txn, RefusalCause::StorageFull)
            }
            _ => out.answer(tag, txn.outcome_if_unsent(why)),
        }
    }

    /// Passes transaction `i` of a group, which a full disk has stopped permanently, to
    /// [`Self::refuse`] if it is urgent or its idempotency key can be read. A guarded urgent
    /// transaction returns to its pipeline instead. Otherwise the caller answers the client.
    pub(super) fn on_storage_full_abort(&mut self, now: Time, group_id: u64, i: usize, out: &mut Output) {
        let group = self.groups.get_mut(&group_id).expect("T3: a group is told before it finishes");
        let tag = group.tags[i];
        let txn = group.txn(i);
        let is_urgent = txn.log_reserve() != LogReserve::Never;
        // O2: a retry must not lose the guards.
        if group.guards.is_some() && is_urgent {
            return self.pipelines.0.put_off(group, i);
        }
        if group.answer_state[i] == AnswerState::Nothing
            && (is_urgent || reads::can_read_key(&txn, &self.links))
        {
            group.answer_state[i] = AnswerState::Final;
            self.refuse(now, tag, txn, Reason::StorageFull, out);
        }
    }
}
