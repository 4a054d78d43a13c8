//! The data that a coordinator attaches to each [group](Group) of the commit machine: the
//! transactions themselves, and the clients that wait for them. Methods identify a transaction by
//! its position `i` in the group.

use crate::bank::command::{self, TxnRange};
use crate::base::calls::outcome::WriteOutcome;
use crate::base::config::Scope;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::coordinator::io::{OpAnswer, Output};
use crate::coordinator::kinds::{AnyTxn, GroupContents};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::order::Guards;
use crate::coordinator::transaction::{Transaction, TxnBlock, Votes};
use crate::two_phase::{CommitMachine, Group};

pub(crate) type Machine = CommitMachine<Payload>;
pub(crate) type TxnGroup = Group<Payload>;

/// A recovery has the default payload, which is empty, because fences and outcomes need only ids.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Payload {
    pub contents: GroupContents,
    /// The cached value of [`TxnBlock::bytes`] for `contents`.
    contents_bytes: usize,
    /// The caller's tag for each transaction.
    pub tags: Vec<u64>,
    answers: Vec<AnswerState>,
    /// Whether the group was given up because a participant is out of disk space, and not because
    /// it has no majority.
    pub is_storage_full: bool,
    /// The conditions under which the transactions may take effect, if they have any (O2).
    pub guards: Option<Box<Guards>>,
    /// Whether any of the transactions has to keep its order in a pipeline (O1).
    pub is_ordered: bool,
}

/// The answer that the client of a transaction has received so far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum AnswerState {
    Nothing,
    Unknown,
    /// The client has its final answer, or gets it from elsewhere.
    Ended,
}

impl AnswerState {
    fn after(outcome: WriteOutcome) -> AnswerState {
        if matches!(outcome, WriteOutcome::Unknown) { AnswerState::Unknown } else { AnswerState::Ended }
    }
}

impl TxnGroup {
    pub(super) fn of(
        range: TxnRange,
        participants: &[ShardId],
        contents: GroupContents,
        tags: Vec<u64>,
    ) -> TxnGroup {
        let answers = vec![AnswerState::Nothing; tags.len()];
        let payload =
            Payload { contents_bytes: contents.bytes(), contents, tags, answers, ..Payload::default() };
        let mut group = Group::new(range, participants.to_vec(), payload);
        group.fingerprint = group.payload.contents.fingerprint();
        // Any other group gets notes only if another client has used the same ids.
        group.keeps_notes = group.payload.contents.has_notes();
        group
    }

    /// Creates the group of one transaction whose id the client chose.
    pub(super) fn with_client_id(tag: u64, id: TxnId, txn: AnyTxn) -> TxnGroup {
        let participants = txn.participants().clone();
        TxnGroup::of(TxnRange::one(id), &participants, GroupContents::of(vec![txn]), vec![tag])
    }

    pub(super) fn txn(&self, i: usize) -> AnyTxn {
        self.payload.contents.txn(i, &self.participants)
    }

    /// The votes on transaction `i` that have arrived.
    #[inline]
    pub(super) fn votes_on(&self, i: usize) -> Votes<'_> {
        Votes { statuses: self.votes(), notes: self.notes(), i }
    }

    /// Answers the client of transaction `i`, unless it needs no answer from this group, or would
    /// get *unknown* a second time.
    #[inline]
    pub(super) fn answer(&mut self, i: usize, outcome: WriteOutcome, out: &mut Output) {
        let state = &mut self.payload.answers[i];
        let next = AnswerState::after(outcome);
        if *state != AnswerState::Ended && *state != next {
            *state = next;
            out.answers.push(self.answer_with(self.payload.tags[i], outcome));
        }
    }

    #[inline(always)]
    fn answer_with(&self, tag: u64, outcome: WriteOutcome) -> OpAnswer {
        let scope = if self.participants.len() > 1 { Scope::CrossShard } else { Scope::IntraShard };
        OpAnswer { scope: Some(scope), ..OpAnswer::new(tag, outcome.into(), self.first_sent()) }
    }

    /// Like [`TxnGroup::answer`] for all transactions, and usually much faster.
    pub(super) fn answer_all(&mut self, outcome: WriteOutcome, out: &mut Output) {
        if self.payload.answers.iter().all(|state| *state == AnswerState::Nothing) {
            self.payload.answers.fill(AnswerState::after(outcome));

            out.answers.extend(self.payload.tags.iter().map(|tag| self.answer_with(*tag, outcome)));
        } else {
            for i in 0..self.len() {
                self.answer(i, outcome, out);
            }
        }
    }

    /// Leaves the answer to transaction `i` to the caller. Returns whether the client still needs
    /// one.
    pub(super) fn hand_over(&mut self, i: usize) -> bool {
        std::mem::replace(&mut self.payload.answers[i], AnswerState::Ended) != AnswerState::Ended
    }

    /// Whether the client of transaction `i` has been told nothing, and waits for this group.
    pub(super) fn is_unanswered(&self, i: usize) -> bool {
        self.payload.answers[i] == AnswerState::Nothing
    }

    /// Whether transaction `i` may be submitted again under another id after it has failed.
    pub(super) fn may_retry(&self, i: usize) -> bool {
        !self.has_client_id() && !self.is_fenced() && self.is_unanswered(i)
    }

    /// An upper bound for the size of the blocks of any request of this group.
    pub(super) fn block_bytes(&self) -> usize {
        let outcome = command::transfers_bytes(self.len()) + self.len().div_ceil(8);
        let early_outcome = if self.last_voter.is_some() { outcome } else { 0 };
        outcome.max(self.payload.contents_bytes) + self.guard_bytes() + early_outcome
    }

    /// Returns the reason why the group cannot be executed at present, if there is one. For a group
    /// that was fenced for lack of disk space, there always is.
    pub(super) fn obstacle(&self, now: Time, links: &ShardLinks) -> Option<Reason> {
        let obstacle = links.obstacle(now, &self.participants).filter(|why| {
            *why != Reason::StorageFull
                || !self.payload.contents.uses_reserve()
                || self.first_sent().is_some()
        });
        obstacle.or(self.payload.is_storage_full.then_some(Reason::StorageFull))
    }

    /// Whether any participant is known to have no majority.
    pub(super) fn lacks_quorum(&self, links: &ShardLinks) -> bool {
        self.participants.iter().any(|p| links.lacks_quorum(*p))
    }
}
