//! Pipelines: operations that share an account take effect in their order, and all others run
//! concurrently (O1). A RESP connection, the rows of a set file and an ordered call are each a
//! pipeline.
//!
//! The *predecessors* of an operation are the earlier operations that it must not overtake. The
//! simple way to keep the order is to wait for their answers (`pipeline.rs`). That costs a round
//! trip for each operation, so a transaction is usually sent *ahead* of these answers
//! (`send_ahead.rs`). It then has *guards* (`guards.rs`): a shard *puts it off*, by voting NO
//! without executing it, unless its predecessors have votes that cause no retry (O2). A transaction
//! that was put off returns to its position in the pipeline.
//!
//! A read of a balance is sent ahead in the same way (`logged_reads.rs`).

pub(super) mod guards;
mod logged_reads;
mod pipeline;
mod send_ahead;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::bank::TxnStatus;
use crate::base::hash::DenseMap;
use crate::base::types::Reason;
use crate::calls::op::Op;
use crate::calls::outcome::{Unserved, WriteOutcome};
use crate::coordinator::io::{CoordinatorEvent, OpAnswer, Output, PipelineId};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::payload::{Machine, TxnGroup};
use crate::coordinator::transaction::Transaction;
use crate::two_phase::GroupId;
use guards::Gates;
use pipeline::{OpState, Pipeline};

pub(super) use pipeline::DeferredOp;
pub(super) use send_ahead::SendContext;

/// The position of an operation in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PipelinePosition {
    pipeline: u64,
    number: u64,
}

/// The operations to check when the turn ends. Their state may have changed since they were listed.
#[derive(Clone, Default, Debug)]
struct Agenda {
    /// Operations that do not have to wait for any predecessor.
    unblocked: VecDeque<PipelinePosition>,
    /// Operations that may be ready to be sent ahead.
    candidates: VecDeque<PipelinePosition>,
}

/// All pipelines that have unfinished operations.
#[derive(Clone, Default, Debug)]
pub(super) struct Pipelines {
    all: BTreeMap<u64, Box<Pipeline>>,
    /// The positions of the unanswered operations, by tag.
    positions: DenseMap<u64, PipelinePosition>,
    agenda: Agenda,
    gates: Gates,
    /// The number of reserved positions, whose operations the caller runs itself.
    reserved: usize,
    /// Whether a vote has shown that locks are exclusive, so that a transaction would only meet the
    /// lock of its predecessor.
    are_locks_exclusive: bool,
    /// A hash of the times of all turns, which no client can guess. It salts the tables of accounts
    /// in new pipelines.
    salt: u64,
}

impl Pipelines {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether [`Pipelines::next_unblocked`] may have something to do.
    pub(super) fn has_unblocked(&self) -> bool {
        !self.agenda.unblocked.is_empty()
    }

    /// The number of operations that wait for their predecessors.
    pub(super) fn waiting(&self) -> usize {
        self.all.values().map(|pipeline| pipeline.waiting()).sum()
    }

    /// Whether any operation waits for its predecessors, or any position is reserved.
    pub(super) fn has_waiting(&self) -> bool {
        self.reserved > 0 || self.waiting() > 0
    }

    /// Whether the operation `tag` has unanswered predecessors.
    pub(super) fn has_unanswered_predecessors(&self, tag: u64) -> bool {
        self.positions
            .get(&tag)
            .is_some_and(|position| self.all[&position.pipeline][position.number].awaited > 0)
    }

    /// Adds an operation. Returns `true` if it may start. Otherwise the caller must either pass it
    /// to [`Pipelines::defer`] before it is sent, or answer it.
    pub(super) fn push(&mut self, id: PipelineId, tag: u64, op: &Op) -> bool {
        let pipeline = self.all.entry(id.number).or_insert_with(|| Box::new(Pipeline::new(id, self.salt)));
        let position = pipeline.push(tag, op);
        self.positions.insert(tag, position);
        pipeline[position.number].state == OpState::Started
    }

    /// Whether the operation `tag` has yet to be passed to [`Pipelines::defer`].
    pub(super) fn is_arriving(&self, tag: u64) -> bool {
        self.positions
            .get(&tag)
            .is_some_and(|position| self.all[&position.pipeline][position.number].state == OpState::Arriving)
    }

    /// Stores an operation until it may start or be sent ahead.
    pub(super) fn defer(&mut self, tag: u64, deferred: DeferredOp) {
        let position = self.positions[&tag];
        pipeline_at(&mut self.all, position).defer(position.number, deferred, &mut self.agenda);
    }

    /// Reserves a position for an operation that the caller runs itself.
    pub(super) fn reserve(&mut self, id: PipelineId, op: &Op) -> PipelinePosition {
        self.reserved += 1;
        self.all.entry(id.number).or_insert_with(|| Box::new(Pipeline::new(id, self.salt))).push(0, op)
    }

    /// Ends a reserved operation.
    pub(super) fn release(&mut self, position: PipelinePosition) {
        self.reserved -= 1;
        self.mark_answered(position);
    }

    /// Records that an operation is answered or released. Its successors continue once its own
    /// predecessors have ended, too.
    fn mark_answered(&mut self, position: PipelinePosition) {
        let pipeline = pipeline_at(&mut self.all, position);
        pipeline.mark_answered(position.number, &mut self.agenda);
        if pipeline.is_empty() {
            self.all.remove(&position.pipeline);
            self.are_locks_exclusive &= !self.all.is_empty();
        }
    }

    /// Records `answers` in their pipelines. The first answer to an operation counts, even if it is
    /// *unknown*. In a mode that can stop, this may stop the pipeline; see
    /// [`Pipeline::check_outcome`].
    pub(super) fn answered(&mut self, answers: &[OpAnswer]) {
        if self.positions.is_empty() {
            return;
        }
        for OpAnswer { tag, outcome, .. } in answers {
            let Some(position) = self.positions.remove(tag) else { continue };
            pipeline_at(&mut self.all, position).check_outcome(outcome, &mut self.agenda);
            self.mark_answered(position);
        }
    }

    /// Removes and returns the next operation whose predecessors are all answered, with its tag.
    /// Operations of stopped pipelines are answered with `Skipped` instead.
    pub(super) fn next_unblocked(&mut self, out: &mut Output) -> Option<(u64, DeferredOp)> {
        loop {
            let position = self.agenda.unblocked.pop_front()?;
            let Some(pipeline) = self.all.get_mut(&position.pipeline) else { continue };
            let Some((tag, deferred)) = pipeline.start(position.number) else { continue };
            if !pipeline.is_stopped() {
                return Some((tag, deferred));
            }
            match deferred {
                DeferredOp::Txn(_) => out.answer(tag, WriteOutcome::Skipped),
                DeferredOp::Op(op) => out.answer(tag, op.failed(Unserved::Skipped)),
            }
        }
    }

    /// Records the ids of the pipelined transactions in the groups from `first` on.
    pub(super) fn note_groups(&mut self, machine: &mut Machine, first: GroupId) {
        if self.positions.is_empty() {
            return;
        }
        for id in first..machine.next_id() {
            let Some(group) = machine.get_mut(id).filter(|group| !group.has_client_id()) else { continue };
            for (i, (seq, tag)) in group.range.seqs().zip(&group.payload.tags).enumerate() {
                // O4: a guard would take the record of a refusal for a success.
                let is_attempt = |_: &_| group.payload.contents.is_attempt(i);
                let Some(position) = self.positions.get(tag).filter(is_attempt) else { continue };
                group.payload.is_ordered = true;
                let pipeline = pipeline_at(&mut self.all, *position);
                pipeline.set_id(position.number, id, seq);
                pipeline.wake_successors(position.number, &mut self.agenda);
            }
        }
    }

    /// Processes a decided group in which some transactions have not committed. Guarded
    /// transactions with a transient NO return to their pipelines, and are marked as answered in
    /// this group.
    pub(super) fn review(&mut self, group: &mut TxnGroup, out: &mut Output) {
        let mut transfers = 0;
        for i in 0..group.len() {
            let votes = || group.votes_on(i).iter();
            if self.positions.contains_key(&group.payload.tags[i])
                && group.payload.guards.is_some()
                && group.may_retry(i)
                && votes().any(TxnStatus::is_transient)
            {
                self.are_locks_exclusive |=
                    votes().any(|vote| vote == TxnStatus::Aborted(Reason::LockContention));
                self.put_off(group, i);
                transfers += 1;
            }
        }
        if transfers > 0 {
            out.events.push(CoordinatorEvent::PutOff { transfers });
        }
    }

    /// Puts the guarded transaction `i`, whose attempt has definitely failed, back into its
    /// pipeline, unless its client already has an answer.
    pub(super) fn put_off(&mut self, group: &mut TxnGroup, i: usize) {
        if group.is_unanswered(i) {
            group.hand_over(i);
            let position = self.positions[&group.payload.tags[i]];
            let op = match group.payload.contents.reads().get(i) {
                Some(read) => DeferredOp::Op(read.clone()),
                None => DeferredOp::Txn(group.txn(i)),
            };
            pipeline_at(&mut self.all, position).take_back(position.number, op, &mut self.agenda);
        }
    }

    /// Refuses the waiting operations whose tags are in `given_up` (Q2).
    pub(super) fn give_up(&mut self, given_up: &BTreeSet<u64>, out: &mut Output) {
        for (tag, deferred) in self.all.values_mut().flat_map(|pipeline| pipeline.take_overdue(given_up)) {
            let outcome = match deferred {
                DeferredOp::Txn(txn) => txn.outcome_if_unsent(Reason::NoQuorum).into(),
                DeferredOp::Op(op) => op.outcome_if_unsent(),
            };
            out.answer(tag, outcome);
        }
    }

    /// Opens the gates whose votes have arrived (O3).
    pub(super) fn open_gates(&mut self, machine: &mut Machine, links: &mut ShardLinks) {
        self.gates.open(machine, links);
    }
}

fn pipeline_at(all: &mut BTreeMap<u64, Box<Pipeline>>, position: PipelinePosition) -> &mut Pipeline {
    all.get_mut(&position.pipeline).expect("O1: a pipeline lasts until its operations have ended")
}
