//! The data that a coordinator attaches to each [group](Group) of the commit machine: the
//! transactions themselves, and the clients that wait for them. Methods identify a transaction by
//! its position `i` in the group.
//!
//! This file also translates the machine's decision into the outcome for a client. An abort ends
//! only one attempt. The votes show its cause, and whether an earlier attempt with the same
//! idempotency key has taken effect, or may have (T8).

use crate::bank::command::{self, TxnRange};
use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::Scope;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::io::{OpAnswer, Output};
use crate::coordinator::kinds::{AnyTxn, GroupContents};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::order::guards::Guards;
use crate::coordinator::transaction::{AbortCause, Transaction, TxnBlock, Votes};
use crate::two_phase::{CommitMachine, Decision, Group};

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

impl TxnGroup {
    /// Returns the answer for the client of transaction `i`.
    #[inline]
    pub(super) fn outcome(&self, i: usize, decision: Decision) -> WriteOutcome {
        let contents = &self.payload.contents;
        match decision {
            Decision::Commit => contents.success(self.votes_on(i).commit_time()),
            Decision::Abort => self.outcome_of_abort(i),
            Decision::NeverProposed => contents.identity(i).outcome_if_unsent(self.reason_to_give_up()),
            Decision::Forgotten if self.has_client_id() => WriteOutcome::Forgotten,
            Decision::Forgotten | Decision::InDoubt => WriteOutcome::Unknown,
        }
    }

    fn outcome_of_abort(&self, i: usize) -> WriteOutcome {
        let contents = &self.payload.contents;
        let votes = self.votes_on(i);
        let cause = self.abort_cause(i);
        match cause {
            AbortCause::Keyed(KeyAnswer::Done) => match contents.success(votes.original_time()) {
                WriteOutcome::Stamped(stamp) => WriteOutcome::Repeated(stamp),
                other => other,
            },
            AbortCause::Reason(_) if self.has_client_id() && self.never_executed(i) => WriteOutcome::Closed,
            // An earlier attempt may have taken effect under the idempotency key.
            AbortCause::Reason(_) | AbortCause::Declined if !self.has_checked_key(i, cause) => {
                WriteOutcome::Unknown
            }
            AbortCause::Reason(reason) => WriteOutcome::Aborted(reason),
            _ if let Some(outcome) = contents.refusal(i, cause, votes) => outcome,
            AbortCause::Declined => WriteOutcome::Aborted(Reason::NoQuorum),
            AbortCause::Keyed(KeyAnswer::Gone) => WriteOutcome::NotReserved,
            AbortCause::Keyed(KeyAnswer::Taken) => WriteOutcome::Aborted(Reason::IdReused),
            AbortCause::Keyed(KeyAnswer::OtherTtl) => WriteOutcome::OTHER_TTL,
            AbortCause::Keyed(KeyAnswer::Pending | KeyAnswer::Late) => WriteOutcome::Unknown,
            // The account has moved to another shard, and the retries have timed out (G6).
            AbortCause::Keyed(KeyAnswer::Moved) => contents.identity(i).outcome_if_unsent(Reason::NoQuorum),
        }
    }

    /// Whether transaction `i` has certainly failed, and `reason` is the cause.
    pub(super) fn has_failed_for(&self, i: usize, decision: Decision, reason: Reason) -> bool {
        match decision {
            Decision::Abort => self.abort_cause(i) == AbortCause::Reason(reason),
            Decision::NeverProposed => self.reason_to_give_up() == reason,
            Decision::Commit | Decision::InDoubt | Decision::Forgotten => false,
        }
    }

    /// Returns the cause of highest precedence among the votes that have arrived.
    fn abort_cause(&self, i: usize) -> AbortCause {
        let votes = self.votes_on(i);
        if let Some(answer) = votes.key_answer() {
            return AbortCause::Keyed(answer);
        }
        let reason_of = |vote| match vote {
            // A NO from a failed guard reaches the client only if a stalled shard prevents the
            // retry.
            _ if self.may_be_put_off(vote) => Some(Reason::NoQuorum),
            TxnStatus::Aborted(reason) => Some(reason),
            TxnStatus::Contended => Some(Reason::LockContention),
            _ => self.is_of_other_shape(vote).then_some(Reason::IdReused),
        };
        let reasons = || votes.iter().filter_map(reason_of);
        if reasons().any(|reason| reason == Reason::IdReused) {
            return AbortCause::Reason(Reason::IdReused);
        }
        if votes.iter().any(|vote| vote == TxnStatus::Declined) || self.is_foregone(i) {
            return AbortCause::Declined;
        }
        AbortCause::Reason(match reasons().min() {
            // This is the NO of a fence.
            Some(Reason::NoQuorum) => self.reason_to_give_up(),
            Some(reason) => reason,
            None if votes.iter().any(|vote| vote == TxnStatus::Closed) => self.reason_to_give_up(),
            // Only another coordinator has seen the NO.
            None => Reason::NoQuorum,
        })
    }

    /// Whether transaction `i` was sent only to check its key, and has met nothing but locks.
    fn is_foregone(&self, i: usize) -> bool {
        let is_checked =
            |vote| matches!(vote, TxnStatus::Contended | TxnStatus::Aborted(Reason::LockContention));
        self.payload.contents.has_foregone_decline(i)
            && self.all_voted()
            && self.votes_on(i).iter().all(is_checked)
    }

    fn reason_to_give_up(&self) -> Reason {
        if self.payload.is_storage_full { Reason::StorageFull } else { Reason::NoQuorum }
    }

    /// Whether the shard that owns the idempotency key has checked it for transaction `i`. True if
    /// there is no key. A fence does not check keys.
    fn has_checked_key(&self, i: usize, cause: AbortCause) -> bool {
        let Some(home) = self.payload.contents.identity(i).key_home() else { return true };
        match self.votes()[self.position_of(home)].as_ref().map(|votes| votes[i]) {
            None | Some(TxnStatus::Closed | TxnStatus::Finished | TxnStatus::Expired) => false,
            Some(TxnStatus::Aborted(Reason::NoQuorum)) => false,
            Some(vote) if self.may_be_put_off(vote) => false,
            // A collision with another client's id says nothing about the key either.
            Some(_) => cause != AbortCause::Reason(Reason::IdReused),
        }
    }

    /// Whether transaction `i` is a NO only because its session was closed before any vote on it.
    pub(super) fn never_executed(&self, i: usize) -> bool {
        let votes = self.votes_on(i);
        let is_other_cause = |vote: TxnStatus| {
            vote != TxnStatus::Closed && vote.is_no()
                || matches!(vote, TxnStatus::Finished | TxnStatus::Expired)
        };
        votes.iter().any(|vote| vote == TxnStatus::Closed) && !votes.iter().any(is_other_cause)
    }

    /// Whether transaction `i` failed only because other transactions in progress have locked money
    /// that it needs.
    pub(super) fn is_contended(&self, i: usize) -> bool {
        let votes = self.votes_on(i);
        let has_no_other_cause = |vote| {
            matches!(vote, TxnStatus::Contended | TxnStatus::Closed | TxnStatus::Yes | TxnStatus::Committed)
        };
        votes.iter().any(|vote| vote == TxnStatus::Contended)
            && votes.iter().all(has_no_other_cause)
            && !self.is_foregone(i)
    }
}
