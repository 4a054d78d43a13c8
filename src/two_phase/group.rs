//! A group: consecutive transactions with the same participants. Each participant votes on all of
//! them in one request, and each transaction has its own verdict. They share retries and fences: if
//! one of them is unknown, the others usually are, too.

use crate::bank::command::{self, Range};
use crate::bank::{Fingerprint, KeyAnswer, Note, Status};
use crate::base::config::Topology;
use crate::base::types::{Reason, ShardId, Time};
use crate::two_phase::io::{Answer, Output, Retries};
use crate::two_phase::kinds::{Contents, Txn};
use crate::two_phase::links::Links;
use crate::two_phase::links::link::{BlockCount, ShardLink};
use crate::two_phase::op::Outcome;
use crate::two_phase::order::Guards;
use crate::two_phase::transaction::{Address, Block, Votes};

/// The decision on one transaction of a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Verdict {
    Commit,
    Abort(Reason),
    /// No shard remembers the transaction, so its outcome is lost for good (T7).
    Forgotten,
    /// An abort because of the transaction's key.
    Keyed(KeyAnswer),
    /// An abort for a cause in the notes of the votes.
    Declined,
}

/// The answer that a client has received for one transaction so far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Told {
    Nothing,
    Unknown,
    Final,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Group {
    pub range: Range,
    /// In ascending order. Only a transaction of several transfers may have more than two.
    pub participants: Vec<ShardId>,
    /// Empty if this group recovers a transaction, because fences and outcomes do not need it.
    pub contents: Contents,
    /// See [`Block::bytes`].
    pub contents_bytes: usize,
    /// What the id stands for, if a client chose it. The group then has one transaction.
    pub fingerprint: Option<Fingerprint>,
    pub tags: Vec<u64>,
    pub told: Vec<Told>,
    /// The votes, by participant.
    pub votes: Vec<Option<Vec<Status>>>,
    /// The notes that came with them, in the same order, if there are any.
    pub notes: Vec<Vec<Option<Note>>>,
    /// Which transactions commit. Set once the votes determine that.
    pub commits: Option<Vec<bool>>,
    /// Whether each participant has applied the outcome.
    pub confirmed: Vec<bool>,
    pub first_sent: Option<Time>,
    /// The group is not executed any more. Fences replace the remaining requests.
    pub fencing: bool,
    /// The group is fenced because a participant lacks disk space, not a majority.
    pub full: bool,
    /// For a recovery: the shard that has the transaction in doubt.
    pub home: Option<ShardId>,
    /// The conditions under which the transactions may take effect, if they have any (O2).
    pub guards: Option<Box<Guards>>,
    /// Whether a transaction has to keep its place among others (O1).
    pub is_ordered: bool,
}

impl Group {
    pub(crate) fn new(range: Range, participants: Vec<ShardId>, contents: Contents, tags: Vec<u64>) -> Group {
        let parts = participants.len();
        Group {
            range,
            told: vec![Told::Nothing; tags.len()],
            contents_bytes: contents.bytes(),
            fingerprint: contents.fingerprint(),
            contents,
            tags,
            votes: vec![None; parts],
            notes: Vec::new(),
            commits: None,
            confirmed: vec![false; parts],
            participants,
            first_sent: None,
            fencing: false,
            full: false,
            home: None,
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

    pub(crate) fn txn(&self, i: usize) -> Txn {
        self.contents.txn(i, &self.participants)
    }

    pub(crate) fn index(&self, shard: ShardId) -> usize {
        self.participants.iter().position(|p| *p == shard).expect("T1: only participants answer for a group")
    }

    pub(crate) fn set_votes(&mut self, part: usize, votes: Vec<Status>, notes: Vec<Option<Note>>) {
        self.votes[part] = Some(votes);
        // Other groups get notes only if another client has used its ids.
        if self.home.is_some() || self.contents.has_notes() {
            self.notes.resize(self.votes.len(), Vec::new());
            self.notes[part] = notes;
        }
    }

    /// The vote of every participant on a transaction that commits, unless it is repeated.
    fn yes(&self) -> Status {
        if self.participants.len() > 1 { Status::Yes } else { Status::Committed }
    }

    /// The decisions on all transactions, once all votes are known.
    pub(crate) fn verdicts(&self) -> Vec<Verdict> {
        let yes = self.yes();
        let count = self.range.count as usize;
        // The most frequent case.
        if self
            .votes
            .iter()
            .all(|votes| votes.as_ref().is_some_and(|votes| votes.iter().all(|vote| *vote == yes)))
        {
            return vec![Verdict::Commit; count];
        }
        (0..count).map(|i| self.verdict(i).expect("T2: all votes give a decision")).collect()
    }

    /// The decision that the present votes determine for transaction `i`: an abort as soon as one
    /// vote is NO, a commit when all of them are YES (T2).
    pub(crate) fn verdict(&self, i: usize) -> Option<Verdict> {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        let across = self.participants.len() > 1;
        if self.all_voted() && votes().all(|vote| vote == self.yes()) {
            return Some(Verdict::Commit);
        }
        let no = |vote| match vote {
            // A client hears of such a NO only if a stalled shard prevents the retry.
            _ if self.may_be_put_off(vote) => Some(Reason::NoQuorum),
            Status::Aborted(reason) => Some(reason),
            Status::Contended => Some(Reason::LockContention),
            // The register belongs to another transaction: one of the two is a transfer inside a
            // shard, the other across shards. It will never have a vote on this one (B3).
            Status::Committed if across => Some(Reason::IdReused),
            Status::Yes | Status::YesCommitted | Status::YesAborted if !across => Some(Reason::IdReused),
            _ => None,
        };
        if let Some(answer) = self.votes_on(i).key_answer() {
            return Some(Verdict::Keyed(answer));
        }
        // A missing vote may still bring a reason of higher precedence. The abort itself is
        // certain.
        let reasons = || votes().filter_map(no);
        if reasons().any(|reason| reason == Reason::IdReused) {
            return Some(Verdict::Abort(Reason::IdReused));
        }
        if votes().any(|vote| vote == Status::Declined) {
            return Some(Verdict::Declined);
        }
        // A session that was closed is a reason only if there is no other one.
        let closed = || votes().any(|vote| vote == Status::Closed).then_some(Reason::NoQuorum);
        if let Some(reason) = reasons().min().or_else(closed) {
            let full = self.full && reason == Reason::NoQuorum;
            return Some(Verdict::Abort(if full { Reason::StorageFull } else { reason }));
        }
        if !self.all_voted() {
            return None;
        }
        assert!(
            votes().all(Group::is_vote),
            "T2: {:?} are not votes, and were not let in as such",
            self.votes
        );
        if votes().any(|vote| vote == Status::YesAborted) {
            // Another coordinator has aborted the transaction, so it has seen a NO.
            return Some(Verdict::Abort(Reason::NoQuorum));
        }
        let forgets = |vote| matches!(vote, Status::Finished | Status::Expired);
        if !votes().any(forgets) || votes().any(|vote| vote == Status::YesCommitted) {
            return Some(Verdict::Commit);
        }
        // One shard has forgotten the transaction while another one still has it in doubt. This
        // happens only after a NO (T7).
        let in_doubt = votes().any(|vote| !forgets(vote));
        Some(if in_doubt { Verdict::Abort(Reason::NoQuorum) } else { Verdict::Forgotten })
    }

    /// The answer to the client of transaction `i`.
    pub(crate) fn outcome(&self, i: usize, verdict: Verdict) -> Outcome {
        let votes = self.votes_on(i);
        match verdict {
            Verdict::Commit => self.contents.success(votes.commit_time()),
            Verdict::Keyed(KeyAnswer::Done) => self.contents.success(votes.first_time()),
            Verdict::Abort(_) if self.has_client_id() && self.never_executed(i) => Outcome::Closed,
            // An earlier attempt may have taken effect under the key.
            Verdict::Abort(_) | Verdict::Declined if !self.has_judged_key(i, verdict) => Outcome::Unknown,
            Verdict::Abort(reason) => Outcome::Aborted(reason),
            Verdict::Forgotten if self.has_client_id() => Outcome::Forgotten,
            Verdict::Forgotten => Outcome::Unknown,
            _ if let Some(outcome) = self.contents.refusal(i, verdict, votes) => outcome,
            Verdict::Declined => Outcome::Aborted(Reason::NoQuorum),
            Verdict::Keyed(KeyAnswer::Gone) => Outcome::NotReserved,
            Verdict::Keyed(KeyAnswer::Taken) => Outcome::Aborted(Reason::IdReused),
            Verdict::Keyed(KeyAnswer::Pending | KeyAnswer::Late) => Outcome::Unknown,
            // The account belongs to another shard by now, and the retries have run out (G6).
            Verdict::Keyed(KeyAnswer::Moved) => self.contents.identity(i).unsent(Reason::NoQuorum),
        }
    }

    /// Whether the shard of the key has looked at it for transaction `i`, which has this refusal. A
    /// fence does not look at keys.
    fn has_judged_key(&self, i: usize, refusal: Verdict) -> bool {
        let Some(home) = self.contents.identity(i).key_home() else { return true };
        match self.votes[self.index(home)].as_ref().map(|votes| votes[i]) {
            None | Some(Status::Closed | Status::Finished | Status::Expired) => false,
            Some(Status::Aborted(Reason::NoQuorum)) => false,
            Some(vote) if self.may_be_put_off(vote) => false,
            // An id that another client has used, too, says nothing about the key either.
            Some(_) => refusal != Verdict::Abort(Reason::IdReused),
        }
    }

    /// Answers the client of transaction `i`, unless it has had this answer or a final one.
    pub(crate) fn tell(&mut self, i: usize, outcome: Outcome, out: &mut Output) {
        let Some(tag) = self.tags.get(i).copied() else { return };
        let told = if outcome == Outcome::Unknown { Told::Unknown } else { Told::Final };
        if self.told[i] != Told::Final && self.told[i] != told {
            self.told[i] = told;
            out.answers.push(Answer {
                tag,
                outcome,
                first_sent: self.first_sent,
                retries: Retries::default(),
            });
        }
    }

    /// Like [`Group::tell`], for a group without notes in which everything has committed.
    /// It is much faster.
    pub(crate) fn tell_committed(&mut self, out: &mut Output) {
        let answer = |tag: &u64| Answer {
            tag: *tag,
            outcome: Outcome::Committed,
            first_sent: self.first_sent,
            retries: Retries::default(),
        };
        if self.told.contains(&Told::Final) {
            let waiting = self.tags.iter().zip(&self.told).filter(|(_, told)| **told != Told::Final);
            out.answers.extend(waiting.map(|(tag, _)| answer(tag)));
        } else {
            out.answers.extend(self.tags.iter().map(answer));
        }
        self.told.fill(Told::Final);
    }

    /// Whether a status tells the value of a register, or that the register will stay empty for
    /// good.
    pub(crate) fn is_vote(status: Status) -> bool {
        !matches!(status, Status::Busy | Status::Done | Status::Invalid)
    }

    /// Whether this vote on a transaction across shards shows that its id belongs to another one.
    pub(crate) fn is_foreign(vote: Status) -> bool {
        matches!(vote, Status::Committed | Status::Aborted(Reason::IdReused))
    }

    /// Whether transaction `i` is a NO only because its session was closed before any vote on it.
    pub(crate) fn never_executed(&self, i: usize) -> bool {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        votes().any(|vote| vote == Status::Closed)
            && !votes().any(|vote| {
                matches!(
                    vote,
                    Status::Aborted(_)
                        | Status::Contended
                        | Status::Finished
                        | Status::Expired
                        | Status::Keyed(_)
                        | Status::Declined
                )
            })
    }

    /// Whether transaction `i` failed only because others in progress hold money that it needs.
    pub(crate) fn is_contended(&self, i: usize) -> bool {
        let votes = || self.votes.iter().flatten().map(|statuses| statuses[i]);
        votes().any(|vote| vote == Status::Contended)
            && votes().all(|vote| {
                matches!(vote, Status::Contended | Status::Closed | Status::Yes | Status::Committed)
            })
    }

    /// Whether transaction `i` may be submitted again under another id after it has failed: a
    /// coordinator chose its id, and its client has no answer yet.
    pub(crate) fn may_retry(&self, i: usize) -> bool {
        !self.has_client_id() && !self.fencing && self.told[i] == Told::Nothing
    }

    pub(crate) fn all_voted(&self) -> bool {
        self.votes.iter().all(Option::is_some)
    }

    /// Appends the blocks that ask a participant to execute the transactions, or to vote on them.
    /// Returns their number.
    pub(crate) fn put_execute(&self, topology: &Topology, link: &ShardLink, out: &mut Vec<u8>) -> BlockCount {
        let guards = self.put_guards(link, out);
        let address = Address { range: self.range, participants: &self.participants, link, topology };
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
                commits.then(|| self.votes_on(i).commit_time().unwrap_or(Note::EARLIEST))
            };
            let times: Vec<Option<Note>> = commits.iter().enumerate().map(time).collect();
            return Note::put_outcome(out, self.range, &times);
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

    /// Why the group cannot be executed at present. A group that is fenced for lack of space stays
    /// so.
    pub(super) fn obstacle(&self, now: Time, links: &Links) -> Option<Reason> {
        let obstacle = links.obstacle(now, &self.participants);
        let obstacle = obstacle.filter(|why| {
            *why != Reason::StorageFull || !self.contents.uses_reserve() || self.first_sent.is_some()
        });
        obstacle.or(self.full.then_some(Reason::StorageFull))
    }

    /// Whether a participant is known to lack a majority.
    pub(super) fn lacks_quorum(&self, links: &Links) -> bool {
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

    fn verdict(votes: [Option<Status>; 2]) -> Option<Verdict> {
        let range = Range { session: Session::new(ShardId(1), 1), first: 1, count: 1 };
        let mut group = Group::new(range, vec![ShardId(1), ShardId(2)], Contents::plain(vec![]), vec![]);
        group.votes = votes.map(|vote| vote.map(|status| vec![status])).to_vec();
        assert_eq!(group.all_voted(), votes.iter().all(Option::is_some));
        let one = group.verdict(0);
        let other = {
            group.votes.reverse();
            group.verdict(0)
        };
        assert_eq!(one, other, "who voted first makes no difference");
        one
    }

    /// T2: a transaction commits if and only if every register is YES. One NO is enough for an
    /// abort, however late the other votes are.
    #[test]
    fn the_votes_are_the_decision() {
        let no = |reason| Some(Status::Aborted(reason));
        let abort = |reason| Some(Verdict::Abort(reason));
        for yes in [Status::Yes, Status::YesCommitted] {
            assert_eq!(verdict([Some(yes), Some(Status::Yes)]), Some(Verdict::Commit));
            assert_eq!(verdict([Some(yes), None]), None);
            assert_eq!(verdict([Some(yes), no(Reason::LockContention)]), abort(Reason::LockContention));
        }
        // An abort that is applied already implies a NO. A transfer inside one shard is another
        // transaction.
        assert_eq!(verdict([Some(Status::YesAborted), Some(Status::Yes)]), abort(Reason::NoQuorum));
        for vote in [Some(Status::Yes), None] {
            assert_eq!(verdict([Some(Status::Committed), vote]), abort(Reason::IdReused));
        }
        assert_eq!(verdict([None, None]), None);
        assert_eq!(verdict([None, no(Reason::LockContention)]), abort(Reason::LockContention));
        let both = [no(Reason::InsufficientBalance), no(Reason::LockContention)];
        assert_eq!(verdict(both), abort(Reason::LockContention), "in order of precedence");
        // T7: a transaction that one shard has forgotten while another has it in doubt was a NO.
        for forgotten in [Status::Finished, Status::Expired] {
            assert_eq!(verdict([Some(forgotten), Some(Status::Yes)]), abort(Reason::NoQuorum));
            assert_eq!(verdict([Some(forgotten), no(Reason::UnknownAccount)]), abort(Reason::UnknownAccount));
        }
    }

    #[test]
    fn only_what_a_register_holds_is_a_vote() {
        for status in [Status::Busy, Status::Done, Status::Invalid] {
            assert!(!Group::is_vote(status), "{status:?}");
        }
        for status in [Status::Yes, Status::Committed, Status::Finished, Status::Aborted(Reason::NoQuorum)] {
            assert!(Group::is_vote(status), "{status:?}");
        }
    }
}
