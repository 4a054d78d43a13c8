//! A group: transactions with consecutive ids and the same participants. Each participant votes on
//! all of them in one request, and each transaction has its own decision. They share
//! retransmissions and fences, because if the outcome of one is unknown, the others usually are,
//! too.
//!
//! A *register* stores a shard's vote on one transaction. A *fence* returns that vote, and writes
//! NO if there is none yet. A *note* is data that comes with a vote, such as a stamp or the cause
//! of a NO. Methods identify a transaction by its position `i` in the group.

use crate::bank::command::{self, TxnRange};
use crate::bank::{Fingerprint, KeyAnswer, TxnStatus, VoteNote};
use crate::base::config::Topology;
use crate::base::types::{Reason, ShardId, Time};
use crate::two_phase::io::{OpAnswer, Output, Retries};
use crate::two_phase::kinds::{AnyTxn, GroupContents};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::{BlockCount, ShardLink};
use crate::two_phase::op::Outcome;
use crate::two_phase::order::Guards;
use crate::two_phase::transaction::{BlockAddress, TxnBlock, Votes};

/// The decision on one transaction of a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum TxnDecision {
    Commit,
    Abort(Reason),
    /// No shard remembers the transaction, so its outcome is lost permanently (T7).
    Forgotten,
    /// An abort because of the state of the transaction's idempotency key, or because an account
    /// has moved to another shard. If the key shows that an earlier request has taken effect, the
    /// client is told of that success.
    Keyed(KeyAnswer),
    /// An abort whose cause is in the [notes](VoteNote) that came with the votes.
    Declined,
}

/// The kind of answer that the client of a transaction has received so far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum AnswerState {
    Nothing,
    Unknown,
    Final,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct TxnGroup {
    /// The ids of the transactions.
    pub range: TxnRange,
    /// In ascending order. Only a transaction of several transfers may have more than two.
    pub participants: Vec<ShardId>,
    /// The transactions. Empty in a recovery, because fences and outcomes need only the ids.
    pub contents: GroupContents,
    /// The cached value of [`TxnBlock::bytes`] for `contents`.
    pub contents_bytes: usize,
    /// The fingerprint of the transfers, if the client chose the id. The group then has one
    /// transaction.
    pub fingerprint: Option<Fingerprint>,
    /// The caller's tag for each transaction. Empty in a recovery.
    pub tags: Vec<u64>,
    /// For each transaction, the kind of answer that its client has received. A transaction that is
    /// retried in another group is `Final` here.
    pub answer_state: Vec<AnswerState>,
    /// The votes, by participant and then by transaction. `None` until the participant has voted.
    pub votes: Vec<Option<Vec<TxnStatus>>>,
    /// The notes that came with the votes, indexed like `votes`. Empty if the group keeps no notes.
    pub notes: Vec<Vec<Option<VoteNote>>>,
    /// For each transaction, whether it commits. Set once the votes determine that.
    pub commits: Option<Vec<bool>>,
    /// For each participant, whether it has applied the outcome or needs none from this
    /// coordinator.
    pub confirmed: Vec<bool>,
    pub first_sent: Option<Time>,
    /// Whether the coordinator has stopped executing the group. Fences replace the remaining
    /// requests.
    pub fencing: bool,
    /// Whether the group is fenced because a participant is out of disk space, and not because it
    /// has no majority.
    pub is_storage_full: bool,
    /// In a recovery, the shard that has the transaction in doubt. `None` for all other groups.
    pub recovery_home: Option<ShardId>,
    /// The conditions under which the transactions may take effect, if they have any (O2).
    pub guards: Option<Box<Guards>>,
    /// Whether any of the transactions has to keep its order in a pipeline (O1).
    pub is_ordered: bool,
}

impl TxnGroup {
    pub(crate) fn new(
        range: TxnRange,
        participants: Vec<ShardId>,
        contents: GroupContents,
        tags: Vec<u64>,
    ) -> TxnGroup {
        let participant_count = participants.len();
        TxnGroup {
            range,
            answer_state: vec![AnswerState::Nothing; tags.len()],
            contents_bytes: contents.bytes(),
            fingerprint: contents.fingerprint(),
            contents,
            tags,
            votes: vec![None; participant_count],
            notes: Vec::new(),
            commits: None,
            confirmed: vec![false; participant_count],
            participants,
            first_sent: None,
            fencing: false,
            is_storage_full: false,
            recovery_home: None,
            guards: None,
            is_ordered: false,
        }
    }

    /// Whether the client chose the id of the transaction.
    pub(super) fn has_client_id(&self) -> bool {
        self.fingerprint.is_some()
    }

    /// The votes on transaction `i` that have arrived.
    pub(crate) fn votes_on(&self, i: usize) -> Votes<'_> {
        Votes { statuses: &self.votes, notes: &self.notes, i }
    }

    pub(crate) fn txn(&self, i: usize) -> AnyTxn {
        self.contents.txn(i, &self.participants)
    }

    /// Returns the position of `shard` in `participants`.
    pub(crate) fn position_of(&self, shard: ShardId) -> usize {
        self.participants.iter().position(|p| *p == shard).expect("T1: only participants answer for a group")
    }

    pub(crate) fn set_votes(
        &mut self,
        participant_index: usize,
        votes: Vec<TxnStatus>,
        notes: Vec<Option<VoteNote>>,
    ) {
        self.votes[participant_index] = Some(votes);
        // Any other group gets notes only if another client has used the same ids. Ignore these.
        if self.recovery_home.is_some() || self.contents.has_notes() {
            self.notes.resize(self.votes.len(), Vec::new());
            self.notes[participant_index] = notes;
        }
    }

    /// The vote that every participant gives when a transaction commits, unless the request is a
    /// duplicate.
    fn commit_vote(&self) -> TxnStatus {
        if self.participants.len() > 1 { TxnStatus::Yes } else { TxnStatus::Committed }
    }

    /// The decisions on all transactions, once all votes are known.
    pub(crate) fn decisions(&self) -> Vec<TxnDecision> {
        let commit_vote = self.commit_vote();
        let count = self.range.count as usize;
        // Fast path: everything commits.
        if self
            .votes
            .iter()
            .all(|votes| votes.as_ref().is_some_and(|votes| votes.iter().all(|vote| *vote == commit_vote)))
        {
            return vec![TxnDecision::Commit; count];
        }
        (0..count).map(|i| self.decision(i).expect("T2: all votes give a decision")).collect()
    }

    /// Returns the decision that the current votes determine for transaction `i`: an abort as soon
    /// as one vote is NO, a commit when all are YES (T2), and `None` while that depends on a
    /// missing vote.
    pub(crate) fn decision(&self, i: usize) -> Option<TxnDecision> {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        let is_cross_shard = self.participants.len() > 1;
        if self.all_voted() && votes().all(|vote| vote == self.commit_vote()) {
            return Some(TxnDecision::Commit);
        }
        let abort_reason = |vote| match vote {
            // A NO from a failed guard reaches the client only if a stalled shard prevents the
            // retry.
            _ if self.may_be_put_off(vote) => Some(Reason::NoQuorum),
            TxnStatus::Aborted(reason) => Some(reason),
            TxnStatus::Contended => Some(Reason::LockContention),
            // The register belongs to another transaction with the same id: one of the two is
            // inside a shard, the other across shards. The register will never hold a vote on this
            // transaction (B3).
            TxnStatus::Committed if is_cross_shard => Some(Reason::IdReused),
            TxnStatus::Yes | TxnStatus::YesCommitted | TxnStatus::YesAborted if !is_cross_shard => {
                Some(Reason::IdReused)
            }
            _ => None,
        };
        if let Some(answer) = self.votes_on(i).key_answer() {
            return Some(TxnDecision::Keyed(answer));
        }
        // A missing vote may still bring a reason of higher precedence. The abort itself is
        // certain.
        let reasons = || votes().filter_map(abort_reason);
        if reasons().any(|reason| reason == Reason::IdReused) {
            return Some(TxnDecision::Abort(Reason::IdReused));
        }
        if votes().any(|vote| vote == TxnStatus::Declined) {
            return Some(TxnDecision::Declined);
        }
        // A closed session is the reason only if there is no other reason.
        let closed = || votes().any(|vote| vote == TxnStatus::Closed).then_some(Reason::NoQuorum);
        if let Some(reason) = reasons().min().or_else(closed) {
            let is_storage_full = self.is_storage_full && reason == Reason::NoQuorum;
            return Some(TxnDecision::Abort(if is_storage_full { Reason::StorageFull } else { reason }));
        }
        if !self.all_voted() {
            return None;
        }
        assert!(
            votes().all(TxnGroup::is_vote),
            "T2: {:?} are not votes, and were not let in as such",
            self.votes
        );
        if votes().any(|vote| vote == TxnStatus::YesAborted) {
            // Another coordinator has aborted the transaction, so it has seen a NO.
            return Some(TxnDecision::Abort(Reason::NoQuorum));
        }
        let has_forgotten = |vote| matches!(vote, TxnStatus::Finished | TxnStatus::Expired);
        if !votes().any(has_forgotten) || votes().any(|vote| vote == TxnStatus::YesCommitted) {
            return Some(TxnDecision::Commit);
        }
        // One shard has forgotten the transaction while another one still has it in doubt. This
        // happens only after a NO (T7).
        let in_doubt = votes().any(|vote| !has_forgotten(vote));
        Some(if in_doubt { TxnDecision::Abort(Reason::NoQuorum) } else { TxnDecision::Forgotten })
    }

    /// Returns the answer for the client of transaction `i`.
    pub(crate) fn outcome(&self, i: usize, decision: TxnDecision) -> Outcome {
        let votes = self.votes_on(i);
        match decision {
            TxnDecision::Commit => self.contents.success(votes.commit_time()),
            TxnDecision::Keyed(KeyAnswer::Done) => match self.contents.success(votes.original_time()) {
                Outcome::Stamped(stamp) => Outcome::Repeated(stamp),
                other => other,
            },
            TxnDecision::Abort(_) if self.has_client_id() && self.never_executed(i) => Outcome::Closed,
            // An earlier attempt may have taken effect under the idempotency key.
            TxnDecision::Abort(_) | TxnDecision::Declined if !self.has_checked_key(i, decision) => {
                Outcome::Unknown
            }
            TxnDecision::Abort(reason) => Outcome::Aborted(reason),
            TxnDecision::Forgotten if self.has_client_id() => Outcome::Forgotten,
            TxnDecision::Forgotten => Outcome::Unknown,
            _ if let Some(outcome) = self.contents.refusal(i, decision, votes) => outcome,
            TxnDecision::Declined => Outcome::Aborted(Reason::NoQuorum),
            TxnDecision::Keyed(KeyAnswer::Gone) => Outcome::NotReserved,
            TxnDecision::Keyed(KeyAnswer::Taken) => Outcome::Aborted(Reason::IdReused),
            TxnDecision::Keyed(KeyAnswer::Pending | KeyAnswer::Late) => Outcome::Unknown,
            // The account has moved to another shard, and the retries have timed out (G6).
            TxnDecision::Keyed(KeyAnswer::Moved) => {
                self.contents.identity(i).outcome_if_unsent(Reason::NoQuorum)
            }
        }
    }

    /// Whether the shard that owns the idempotency key has checked it for transaction `i`, whose
    /// decision is `refusal`. True if there is no key. A fence does not check keys.
    fn has_checked_key(&self, i: usize, refusal: TxnDecision) -> bool {
        let Some(home) = self.contents.identity(i).key_home() else { return true };
        match self.votes[self.position_of(home)].as_ref().map(|votes| votes[i]) {
            None | Some(TxnStatus::Closed | TxnStatus::Finished | TxnStatus::Expired) => false,
            Some(TxnStatus::Aborted(Reason::NoQuorum)) => false,
            Some(vote) if self.may_be_put_off(vote) => false,
            // A collision with another client's id says nothing about the key either.
            Some(_) => refusal != TxnDecision::Abort(Reason::IdReused),
        }
    }

    /// Answers the client of transaction `i`, unless the client already has a final answer, or
    /// would get *unknown* a second time.
    pub(crate) fn answer_client(&mut self, i: usize, outcome: Outcome, out: &mut Output) {
        let Some(tag) = self.tags.get(i).copied() else { return };
        let answer_state =
            if outcome == Outcome::Unknown { AnswerState::Unknown } else { AnswerState::Final };
        if self.answer_state[i] != AnswerState::Final && self.answer_state[i] != answer_state {
            self.answer_state[i] = answer_state;
            out.answers.push(OpAnswer {
                tag,
                outcome,
                first_sent: self.first_sent,
                retries: Retries::default(),
            });
        }
    }

    /// Like [`TxnGroup::answer_client`] for all transactions, in a group without notes in which all
    /// have committed. It is much faster.
    pub(crate) fn answer_all_committed(&mut self, out: &mut Output) {
        let answer = |tag: &u64| OpAnswer {
            tag: *tag,
            outcome: Outcome::Committed,
            first_sent: self.first_sent,
            retries: Retries::default(),
        };
        if self.answer_state.contains(&AnswerState::Final) {
            let waiting = self
                .tags
                .iter()
                .zip(&self.answer_state)
                .filter(|(_, answer_state)| **answer_state != AnswerState::Final);
            out.answers.extend(waiting.map(|(tag, _)| answer(tag)));
        } else {
            out.answers.extend(self.tags.iter().map(answer));
        }
        self.answer_state.fill(AnswerState::Final);
    }

    /// Whether `status` reports the value of a register, or that the register will stay empty
    /// permanently.
    pub(crate) fn is_vote(status: TxnStatus) -> bool {
        !matches!(status, TxnStatus::Busy | TxnStatus::Done | TxnStatus::Invalid)
    }

    /// Whether `vote`, on a transaction across shards, shows that the id belongs to another
    /// transaction.
    pub(crate) fn is_foreign(vote: TxnStatus) -> bool {
        matches!(vote, TxnStatus::Committed | TxnStatus::Aborted(Reason::IdReused))
    }

    /// Whether transaction `i` is a NO only because its session was closed before any vote on it.
    pub(crate) fn never_executed(&self, i: usize) -> bool {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        votes().any(|vote| vote == TxnStatus::Closed)
            && !votes().any(|vote| {
                matches!(
                    vote,
                    TxnStatus::Aborted(_)
                        | TxnStatus::Contended
                        | TxnStatus::Finished
                        | TxnStatus::Expired
                        | TxnStatus::Keyed(_)
                        | TxnStatus::Declined
                )
            })
    }

    /// Whether transaction `i` failed only because other transactions in progress have locked money
    /// that it needs.
    pub(crate) fn is_contended(&self, i: usize) -> bool {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        votes().any(|vote| vote == TxnStatus::Contended)
            && votes().all(|vote| {
                matches!(
                    vote,
                    TxnStatus::Contended | TxnStatus::Closed | TxnStatus::Yes | TxnStatus::Committed
                )
            })
    }

    /// Whether transaction `i` may be submitted again under another id after it has failed: a
    /// coordinator chose its id, the group is not fenced, and its client has no answer yet.
    pub(crate) fn may_retry(&self, i: usize) -> bool {
        !self.has_client_id() && !self.fencing && self.answer_state[i] == AnswerState::Nothing
    }

    pub(crate) fn all_voted(&self) -> bool {
        self.votes.iter().all(Option::is_some)
    }

    /// Appends the blocks that ask the participant of `link` to execute the transactions, or to
    /// vote on them. Returns the number of blocks.
    pub(crate) fn put_execute(&self, topology: &Topology, link: &ShardLink, out: &mut Vec<u8>) -> BlockCount {
        let guards = self.put_guards(link, out);
        let address = BlockAddress { range: self.range, participants: &self.participants, link, topology };
        BlockCount { guards, own: self.contents.put(&address, out) }
    }

    pub(crate) fn put_fence(&self, out: &mut Vec<u8>) {
        match self.fingerprint {
            None => command::put_fence(out, self.range),
            Some(fingerprint) => command::with_client_id::put_fence(out, self.range, &[fingerprint]),
        }
    }

    pub(crate) fn put_outcome(&self, out: &mut Vec<u8>) {
        let commits =
            self.commits.as_ref().expect("T2: an outcome is sent after the votes have determined it");
        if self.notes.iter().any(|notes| !notes.is_empty()) {
            let time = |(i, commits): (usize, &bool)| {
                commits.then(|| self.votes_on(i).commit_time().unwrap_or(VoteNote::EARLIEST))
            };
            let times: Vec<Option<VoteNote>> = commits.iter().enumerate().map(time).collect();
            return VoteNote::put_outcome(out, self.range, &times);
        }
        let commits = command::bits(commits.iter().copied());
        match self.fingerprint {
            None => command::put_outcome(out, self.range, &commits),
            Some(fingerprint) => {
                command::with_client_id::put_outcome(out, self.range, &commits, &[fingerprint])
            }
        }
    }

    /// An upper bound for the size of the blocks of any task of this group.
    pub(crate) fn block_bytes(&self) -> usize {
        let count = self.range.count as usize;
        let outcome = command::transfers_bytes(count) + count.div_ceil(8);
        outcome.max(self.contents_bytes) + self.guard_bytes()
    }

    /// Returns the reason why the group cannot be executed at present, if there is one. For a group
    /// that was fenced for lack of disk space, there always is.
    pub(super) fn obstacle(&self, now: Time, links: &ShardLinks) -> Option<Reason> {
        let obstacle = links.obstacle(now, &self.participants);
        let obstacle = obstacle.filter(|why| {
            *why != Reason::StorageFull || !self.contents.uses_reserve() || self.first_sent.is_some()
        });
        obstacle.or(self.is_storage_full.then_some(Reason::StorageFull))
    }

    /// Whether any participant is known to have no majority.
    pub(super) fn lacks_quorum(&self, links: &ShardLinks) -> bool {
        self.participants.iter().any(|p| links.lacks_quorum(*p))
    }

    /// Whether every participant has confirmed the outcome.
    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmed.iter().all(|confirmed| *confirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::Session;

    fn decision(votes: [Option<TxnStatus>; 2]) -> Option<TxnDecision> {
        let range = TxnRange { session: Session::new(ShardId(1), 1), first: 1, count: 1 };
        let mut group =
            TxnGroup::new(range, vec![ShardId(1), ShardId(2)], GroupContents::plain(vec![]), vec![]);
        group.votes = votes.map(|vote| vote.map(|status| vec![status])).to_vec();
        assert_eq!(group.all_voted(), votes.iter().all(Option::is_some));
        let one = group.decision(0);
        let other = {
            group.votes.reverse();
            group.decision(0)
        };
        assert_eq!(one, other, "who voted first makes no difference");
        one
    }

    /// T2: a transaction commits if and only if every register is YES. One NO is enough for an
    /// abort, however late the other votes are.
    #[test]
    fn the_votes_are_the_decision() {
        let abort_reason = |reason| Some(TxnStatus::Aborted(reason));
        let abort = |reason| Some(TxnDecision::Abort(reason));
        for commit_vote in [TxnStatus::Yes, TxnStatus::YesCommitted] {
            assert_eq!(decision([Some(commit_vote), Some(TxnStatus::Yes)]), Some(TxnDecision::Commit));
            assert_eq!(decision([Some(commit_vote), None]), None);
            assert_eq!(
                decision([Some(commit_vote), abort_reason(Reason::LockContention)]),
                abort(Reason::LockContention)
            );
        }
        // An abort that is applied already implies a NO. A transfer inside one shard is another
        // transaction.
        assert_eq!(decision([Some(TxnStatus::YesAborted), Some(TxnStatus::Yes)]), abort(Reason::NoQuorum));
        for vote in [Some(TxnStatus::Yes), None] {
            assert_eq!(decision([Some(TxnStatus::Committed), vote]), abort(Reason::IdReused));
        }
        assert_eq!(decision([None, None]), None);
        assert_eq!(decision([None, abort_reason(Reason::LockContention)]), abort(Reason::LockContention));
        let both = [abort_reason(Reason::InsufficientBalance), abort_reason(Reason::LockContention)];
        assert_eq!(decision(both), abort(Reason::LockContention), "in order of precedence");
        // T7: a transaction that one shard has forgotten while another has it in doubt was a NO.
        for forgotten in [TxnStatus::Finished, TxnStatus::Expired] {
            assert_eq!(decision([Some(forgotten), Some(TxnStatus::Yes)]), abort(Reason::NoQuorum));
            assert_eq!(
                decision([Some(forgotten), abort_reason(Reason::UnknownAccount)]),
                abort(Reason::UnknownAccount)
            );
        }
    }

    #[test]
    fn only_what_a_register_holds_is_a_vote() {
        for status in [TxnStatus::Busy, TxnStatus::Done, TxnStatus::Invalid] {
            assert!(!TxnGroup::is_vote(status), "{status:?}");
        }
        for status in
            [TxnStatus::Yes, TxnStatus::Committed, TxnStatus::Finished, TxnStatus::Aborted(Reason::NoQuorum)]
        {
            assert!(TxnGroup::is_vote(status), "{status:?}");
        }
    }
}
