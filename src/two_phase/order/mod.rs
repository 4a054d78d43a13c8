//! Pipelines: operations that share an account take effect in their order, and all others run
//! concurrently (O1). A RESP connection, the rows of a set file and an ordered call are each a
//! pipeline.
//!
//! The *predecessors* of an operation are the earlier operations that it must not overtake
//! (`predecessors.rs`). The simple way to keep the order is to wait for their answers
//! (`pipeline.rs`). That costs a round trip for each operation, so a transaction is usually sent
//! *ahead* of these answers (`send_ahead.rs`). It then has *guards* (`guards.rs`): a shard *puts it
//! off*, by voting NO without executing it, unless its predecessors have votes that cause no retry
//! (O2). A transaction that was put off returns to its position in the pipeline.

mod guards;
mod pipeline;
mod predecessors;
mod send_ahead;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::bank::{KeyAnswer, Status};
use crate::base::hash::DenseMap;
use crate::base::types::Reason;
use crate::two_phase::group::{Group, Told};
use crate::two_phase::groups::Groups;
use crate::two_phase::io::{Answer, Event, Output, PipelineId};
use crate::two_phase::links::Links;
use crate::two_phase::op::{Op, Outcome};
use crate::two_phase::transaction::Transaction;
use guards::Gates;
use pipeline::{Pipeline, State};

pub(super) use guards::Guards;
pub(super) use pipeline::Held;
pub(super) use send_ahead::Sender;

/// The position of an operation in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pipeline: u64,
    number: u64,
}

/// The operations to check when the turn ends. Their state may have changed since they were listed.
#[derive(Clone, Default, Debug)]
struct Agenda {
    /// Operations that do not have to wait for any predecessor.
    free: VecDeque<Place>,
    /// Operations that may be ready to be sent ahead.
    candidates: VecDeque<Place>,
}

/// All pipelines that have unfinished operations.
#[derive(Clone, Default, Debug)]
pub(super) struct Pipelines {
    all: BTreeMap<u64, Pipeline>,
    /// The positions of the unanswered operations, by tag.
    places: DenseMap<u64, Place>,
    agenda: Agenda,
    gates: Gates,
    /// The number of reserved positions, whose operations the caller runs itself.
    reserved: usize,
    /// Whether a vote has shown that locks are exclusive, so that a transaction would only meet the
    /// lock of its predecessor.
    locks_exclude: bool,
    /// A hash of the times of all turns, which no client can guess. It salts the tables of accounts
    /// in new pipelines.
    salt: u64,
}

impl Pipelines {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether [`Pipelines::next_unblocked`] may have something to do.
    pub(super) fn has_free(&self) -> bool {
        !self.agenda.free.is_empty()
    }

    /// The number of operations that wait for their predecessors.
    pub(super) fn waiting(&self) -> usize {
        self.all.values().map(Pipeline::waiting).sum()
    }

    /// Whether any operation waits for its predecessors, or any position is reserved.
    pub(super) fn has_waiting(&self) -> bool {
        self.reserved > 0 || self.waiting() > 0
    }

    /// Whether the operation `tag` has unanswered predecessors.
    pub(super) fn is_behind(&self, tag: u64) -> bool {
        self.places.get(&tag).is_some_and(|place| self.all[&place.pipeline][place.number].awaited > 0)
    }

    /// Adds an operation. Returns `true` if it may start. Otherwise the caller must either pass it
    /// to [`Pipelines::hold`] before it is sent, or answer it. `first_probe` is the number of the
    /// coordinator's next request.
    pub(super) fn push(&mut self, id: PipelineId, tag: u64, op: &Op, first_probe: u64) -> bool {
        let pipeline = self.all.entry(id.number).or_insert_with(|| Pipeline::new(id, self.salt));
        let place = pipeline.push(tag, op, first_probe);
        self.places.insert(tag, place);
        pipeline[place.number].state == State::Started
    }

    /// Whether the operation `tag` has yet to be passed to [`Pipelines::hold`].
    pub(super) fn is_arriving(&self, tag: u64) -> bool {
        self.places
            .get(&tag)
            .is_some_and(|place| self.all[&place.pipeline][place.number].state == State::Arriving)
    }

    /// Stores an operation until it may start or be sent ahead.
    pub(super) fn hold(&mut self, tag: u64, held: Held) {
        let place = self.places[&tag];
        pipeline_at(&mut self.all, place).hold(place.number, held, &mut self.agenda);
    }

    /// Reserves a position for an operation that the caller runs itself.
    pub(super) fn reserve(&mut self, id: PipelineId, op: &Op) -> Place {
        self.reserved += 1;
        self.all.entry(id.number).or_insert_with(|| Pipeline::new(id, self.salt)).push(0, op, 0)
    }

    pub(super) fn stop(&mut self, place: Place) {
        pipeline_at(&mut self.all, place).stop(&mut self.agenda);
    }

    /// Ends a reserved operation.
    pub(super) fn release(&mut self, place: Place) {
        self.reserved -= 1;
        self.end(place);
    }

    /// Ends an operation, so that its successors can continue.
    fn end(&mut self, place: Place) {
        let pipeline = pipeline_at(&mut self.all, place);
        pipeline.end(place.number, &mut self.agenda);
        if pipeline.is_empty() {
            self.all.remove(&place.pipeline);
            self.locks_exclude &= !self.all.is_empty();
        }
    }

    /// Ends the operations that `answers` belong to. The first answer ends an operation, even if it
    /// is *unknown*.
    pub(super) fn answered(&mut self, answers: &mut [Answer]) {
        if self.places.is_empty() {
            return;
        }
        for Answer { tag, outcome, .. } in answers {
            let Some(place) = self.places.remove(tag) else { continue };
            pipeline_at(&mut self.all, place).judge(place.number, outcome, &mut self.agenda);
            self.end(place);
        }
    }

    /// Removes and returns the next operation whose predecessors are all answered, with its tag.
    /// Operations of stopped pipelines are answered with `Skipped` instead.
    pub(super) fn next_free(&mut self, out: &mut Output) -> Option<(u64, Held)> {
        loop {
            let place = self.agenda.free.pop_front()?;
            let Some(pipeline) = self.all.get_mut(&place.pipeline) else { continue };
            let Some((tag, held)) = pipeline.start(place.number) else { continue };
            if !pipeline.is_stopped() {
                return Some((tag, held));
            }
            out.answer(tag, Outcome::Skipped);
        }
    }

    /// See [`Pipeline::note_failed_wait`].
    pub(super) fn note_failed_wait(&mut self, tag: u64) {
        if let Some(&place) = self.places.get(&tag) {
            pipeline_at(&mut self.all, place).note_failed_wait(place.number);
        }
    }

    /// See [`Pipeline::first_probe_of_failed_wait`].
    pub(super) fn first_probe_of_failed_wait(&self, tag: u64) -> Option<u64> {
        let place = self.places.get(&tag)?;
        self.all[&place.pipeline].first_probe_of_failed_wait(place.number)
    }

    /// Records the ids of the pipelined transactions in all groups that were added after the group
    /// `after`.
    pub(super) fn note_groups(&mut self, groups: &mut Groups, after: u64) {
        if self.places.is_empty() {
            return;
        }
        for (id, group) in groups.after_mut(after).filter(|(_, group)| !group.has_client_id()) {
            for (seq, tag) in group.range.seqs().zip(&group.tags) {
                let Some(place) = self.places.get(tag) else { continue };
                group.is_ordered = true;
                let pipeline = pipeline_at(&mut self.all, *place);
                pipeline.set_id(place.number, *id, seq);
                pipeline.wake_successors(place.number, &mut self.agenda);
            }
        }
    }

    /// Processes a decided group in which some transactions have not committed. Guarded
    /// transactions with a transient NO return to their pipelines, and are marked as answered in
    /// this group. Duplicates of earlier requests are recorded.
    pub(super) fn review(&mut self, group: &mut Group, out: &mut Output) {
        let mut transfers = 0;
        for i in 0..group.tags.len() {
            let Some(place) = self.places.get(&group.tags[i]).copied() else { continue };
            let votes = || group.votes.iter().flatten().map(|votes| votes[i]);
            if group.guards.is_some() && group.may_retry(i) && votes().any(Status::is_transient) {
                self.locks_exclude |= votes().any(|vote| vote == Status::Aborted(Reason::LockContention));
                self.put_off(group, i);
                transfers += 1;
            } else if group.votes_on(i).key_answer() == Some(KeyAnswer::Done) {
                pipeline_at(&mut self.all, place).note_repeated(place.number);
            }
        }
        if transfers > 0 {
            out.events.push(Event::PutOff { transfers });
        }
    }

    /// Returns the guarded transaction `i`, whose attempt has definitely failed, to its pipeline,
    /// unless its client already has an answer.
    pub(super) fn put_off(&mut self, group: &mut Group, i: usize) {
        if group.told[i] == Told::Nothing {
            group.told[i] = Told::Final;
            let place = self.places[&group.tags[i]];
            pipeline_at(&mut self.all, place).take_back(place.number, group.txn(i), &mut self.agenda);
        }
    }

    /// Refuses the waiting operations whose tags are in `given_up` (Q2).
    pub(super) fn give_up(&mut self, given_up: &BTreeSet<u64>, out: &mut Output) {
        for (tag, held) in self.all.values_mut().flat_map(|pipeline| pipeline.take_overdue(given_up)) {
            let outcome = match held {
                Held::Txn(txn) => txn.unsent(Reason::NoQuorum),
                Held::Op(op) => op.unsent(),
            };
            out.answer(tag, outcome);
        }
    }

    /// Opens the gates whose votes have arrived (O3).
    pub(super) fn open_gates(&mut self, groups: &mut Groups, links: &mut Links) {
        self.gates.open(groups, links);
    }
}

fn pipeline_at(all: &mut BTreeMap<u64, Pipeline>, place: Place) -> &mut Pipeline {
    all.get_mut(&place.pipeline).expect("O1: a pipeline lasts until its operations have ended")
}
