//! The way out. Every decision of the commit machine passes [`Front::answer_group`], whether all
//! votes have arrived or the group was given up. The part that refuses an operation before that
//! puts out the refusal itself. All answers then leave through [`Front::answered`].
//!
//! An abort is definite. A client gets it only if no attempt can take effect, and *unknown*
//! otherwise. A second answer follows if the fences show the outcome (T8). A refusal may have to be
//! [recorded](crate::coordinator::refusals) first.

use std::collections::BTreeSet;

use crate::base::types::{Reason, Time};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::admission::queue::{Unsent, ValidOp};
use crate::coordinator::admission::readiness::{LogReserve, TxnReadiness};
use crate::coordinator::driver::Driver;
use crate::coordinator::front::Front;
use crate::coordinator::io::{CoordinatorEvent, OpAnswer, Output};
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::link::{ShardLink, TaskKind};
use crate::coordinator::links::{ShardLinks, cuts};
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::reads;
use crate::coordinator::refusals::{RefusalStage, Sequel};
use crate::coordinator::transaction::Transaction;
use crate::two_phase::{Decision, GroupId};

impl Front {
    /// Answers the clients of a group, except those whose transactions get another attempt.
    pub(super) fn answer_group(
        &mut self,
        now: Time,
        id: GroupId,
        decisions: &[Decision],
        driver: &mut Driver,
        out: &mut Output,
    ) {
        if !driver.machine[id].payload.contents.reads().is_empty() {
            return self.pipelines.0.answer_reads(&mut driver.machine[id], decisions, out);
        }
        let all_commit = decisions.iter().all(|decision| *decision == Decision::Commit);
        if !all_commit {
            self.retry_failed(now, id, decisions, driver, out);
        }
        let group = &mut driver.machine[id];
        if all_commit && !group.keeps_notes {
            // Without notes, all commits have the same answer.
            return group.answer_all(group.outcome(0, Decision::Commit), out);
        }
        let mut latest = None;
        for (i, decision) in decisions.iter().enumerate() {
            let outcome = group.outcome(i, *decision);
            latest = latest.max(outcome.stamp().map(|stamp| stamp.nanos()));
            match group.payload.contents.sequel(i, outcome) {
                Sequel::Send(stage) if self.has_final_refusals => {
                    self.send_again(now, group, i, stage, outcome, &driver.links)
                }
                Sequel::Send(_) => group.answer(i, outcome, out),
                Sequel::Answer(outcome) => {
                    if !self.reads.delay_answer(now, group, i, outcome, &mut driver.links, out) {
                        group.answer(i, outcome, out);
                    }
                }
            }
        }
        self.reads.receivers.note_openings(group, decisions);
        if group.participants.len() > 1 {
            // O3: later votes have to exceed every stamp that a client has seen, and a participant
            // may not know it yet.
            for shard in &group.participants {
                driver.links[shard.index()].raise_stamp(latest);
            }
        }
        if !all_commit && group.all_voted() {
            self.check_session(group, decisions, out);
        }
    }

    /// Takes transaction `i` out of its group, and sends it in its next `stage` (L15). A client
    /// that has heard *unknown* gets no further answer, because it has to retry anyway.
    fn send_again(
        &mut self,
        now: Time,
        group: &mut TxnGroup,
        i: usize,
        stage: RefusalStage,
        outcome: WriteOutcome,
        links: &ShardLinks,
    ) {
        let is_awaited = group.is_unanswered(i);
        group.hand_over(i);
        if is_awaited {
            let mut txn = group.txn(i);
            txn.enter(stage, outcome, links.map());
            self.admission.push(Unsent::new(now, group.payload.tags[i], ValidOp::Txn(txn)));
        }
    }

    /// Takes the transactions out of a group whose failure need not be final.
    fn retry_failed(
        &mut self,
        now: Time,
        id: GroupId,
        decisions: &[Decision],
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let Driver { machine, links, timeouts, .. } = driver;
        let group = &mut machine[id];
        if group.all_voted() {
            cuts::probe_after_moved_votes(now, group, links, out);
            self.pipelines.0.review(group, out);
            self.retrier.retry_failed(now, group, &mut self.admission, links, timeouts, out);
        }
        for (i, decision) in decisions.iter().enumerate() {
            if !group.is_unanswered(i) || !group.has_failed_for(i, *decision, Reason::StorageFull) {
                continue;
            }
            let txn = group.txn(i);
            let is_urgent = txn.log_reserve() != LogReserve::Never;
            if is_urgent && group.payload.guards.is_some() {
                // O2: a retry must not lose the guards.
                self.pipelines.0.put_off(group, i);
            } else if is_urgent || txn.identity().key_home().is_some() {
                group.hand_over(i);
                self.refuse(now, group.payload.tags[i], txn, Reason::StorageFull, links, out);
            }
        }
    }

    /// Acts on what the decisions show about the group's session.
    fn check_session(&mut self, group: &TxnGroup, decisions: &[Decision], out: &mut Output) {
        if decisions.contains(&Decision::Forgotten) {
            out.events.push(CoordinatorEvent::Forgotten { id: group.first_id(), count: group.range.count });
        }
        let is_id_taken = |i| group.has_failed_for(i, decisions[i], Reason::IdReused);
        if !group.has_client_id() && (0..group.len()).any(is_id_taken) {
            // Another client has a session with the same number.
            self.session.leave(group.range.session, false, out);
        }
    }

    /// Handles a transaction of which no copy from this coordinator can take effect (T8). It is
    /// answered with an abort, or with *unknown* if it has an id or a key. That does not happen yet
    /// if the cause is a full disk and it can claim the log's reserved space, or its idempotency
    /// key has to be read first.
    pub(super) fn refuse(
        &mut self,
        now: Time,
        tag: u64,
        mut txn: AnyTxn,
        why: Reason,
        links: &ShardLinks,
        out: &mut Output,
    ) {
        txn.reroute(links.map());
        match why {
            Reason::StorageFull if txn.claim_reserve() => self.admission.push_ready(tag, txn),
            Reason::StorageFull if txn.identity().key_home().is_some() => {
                self.reads.queue_key_check(now, tag, txn)
            }
            _ => out.answer_unsent(tag, txn.outcome_if_unsent(why), why),
        }
    }

    /// Ends the transactions whose tags are in `given_up`: refuses those that were never sent, and
    /// fences the others (T8). The other transactions of their groups are treated in the same way.
    /// Unsent queries are dropped (Q10).
    pub(in crate::coordinator) fn give_up_overdue(
        &mut self,
        now: Time,
        given_up: &BTreeSet<u64>,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        self.pipelines.0.give_up(given_up, out);
        let is_given_up =
            |kind: &TaskKind| matches!(kind, TaskKind::Read { tag, .. } if given_up.contains(tag));
        let unwanted = |_: &reads::PendingReads, link: &ShardLink| {
            link.unsent_queries().filter(|(kind, _)| is_given_up(kind)).map(|(_, id)| id).collect()
        };
        self.reads.refuse_queries(now, unwanted, &mut driver.links, out);
        for (tag, txn) in self.admission.take_overdue(given_up) {
            self.refuse(now, tag, txn, Reason::NoQuorum, &driver.links, out);
        }
        let voting = driver.machine.groups().filter(|(_, group)| !group.is_fenced() && !group.all_voted());
        let overdue = voting.filter(|(_, group)| group.payload.tags.iter().any(|tag| given_up.contains(tag)));
        for id in overdue.map(|(id, _)| id).collect::<Vec<_>>() {
            driver.give_up(now, id, Reason::NoQuorum, self, out);
        }
    }

    /// Completes the answers of one step, whichever part gave them, and lets their successors
    /// start.
    #[inline]
    pub(in crate::coordinator) fn answered(&mut self, answers: &mut [OpAnswer]) {
        if !answers.is_empty() {
            self.retrier.answered(answers);
            self.pipelines.0.answered(answers);
        }
    }
}
