//! The prepare phase: asks every participant to vote, and collects the votes (T1).

use super::{CommitMachine, Delivery, Group, GroupId, OpenRequest, Report, Request};
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Reason, ShardId};

impl<P> CommitMachine<P> {
    /// Asks each participant of a group for its votes.
    pub(crate) fn begin(&mut self, group: Group<P>) -> GroupId {
        let id = self.next_id();
        self.marks.hold(id, &group);
        for shard in &group.participants {
            self.requests.send(*shard, Request::Prepare(id));
        }
        self.add(group)
    }

    /// Removes and returns a group that was never sent. Its ids stay unused.
    pub(crate) fn withdraw(&mut self, id: GroupId) -> Box<Group<P>> {
        assert!(self[id].first_sent.is_none(), "T8: a group that was sent may take effect");
        self.cancel_requests(id);
        self.remove(id)
    }

    /// Handles the reply of `shard` to a request for votes, or to a fence.
    pub(super) fn on_votes(&mut self, shard: ShardId, id: GroupId, result: &BlockResult) {
        let Some(mut votes) = self[id].votes_in(result) else { return self.ask_again(shard, id, result) };
        let request = self.requests.answered(shard, id);
        let is_usual =
            |vote: &TxnStatus| matches!(vote, TxnStatus::Yes | TxnStatus::Committed | TxnStatus::Aborted(_));
        if !votes.iter().all(is_usual) && !self[id].is_recovery() {
            self.interpret(shard, id, request, &mut votes);
        }
        let group = &mut self[id];
        let position = group.position_of(shard);
        group.votes[position] = Some(votes);
        if group.keeps_notes {
            if group.notes.is_empty() {
                group.notes = group.participants.iter().map(|_| Vec::new()).collect();
            }
            // The notes come in nested ranges, over which `for_each` is faster than `collect`.
            let mut notes = Vec::with_capacity(group.len());
            result.notes().for_each(|note| notes.push(note));
            group.notes[position] = notes;
        }
        if group.is_recovery() {
            self.advance_recovery(id);
        } else if group.all_voted() {
            self.decide(id);
        } else {
            self.decide_early(id);
            self.reports.push_back(Report::Waiting(id));
        }
    }

    /// Handles a reply without all votes: the shard has no capacity yet, or the reply is invalid.
    /// Another copy is safe, because the shard answers a duplicate from its registers.
    fn ask_again(&mut self, shard: ShardId, id: GroupId, result: &BlockResult) {
        let had_no_effect = result.unpack().is_some_and(|all| all.iter().all(|one| *one == TxnStatus::Busy));
        let request = self.requests.send_later(shard, id);
        self.on_failed(shard, request, if had_no_effect { Delivery::Refused } else { Delivery::Uncertain });
    }

    /// Interprets votes that show that the session has ended in `shard`, or that another client has
    /// used the same ids, as a restored bank or a faulty client may cause. Their meaning depends on
    /// whether the shard may have had an earlier copy.
    fn interpret(&mut self, shard: ShardId, id: GroupId, open: OpenRequest, votes: &mut [TxnStatus]) {
        let is_only_copy = open.request.is_prepare() && open.copies == 1 && !self[id].has_client_id();
        let expired = votes.contains(&TxnStatus::Expired);
        if expired || votes.contains(&TxnStatus::Closed) {
            self.reports.push_back(Report::SessionEnded { session: self[id].range.session, expired });
        }
        if expired && is_only_copy {
            // T8: the only copy arrived too late, so nothing was executed.
            votes.fill(TxnStatus::Closed);
        } else if expired {
            self.fence_others(shard, id);
        } else if is_only_copy && self[id].last_voter != Some(shard) {
            // An outcome from before the only copy arrived belongs to another transaction. At a
            // last voter, it may come from a duplicate that the network has made.
            for vote in votes {
                if matches!(vote, TxnStatus::YesCommitted | TxnStatus::YesAborted) {
                    *vote = TxnStatus::Aborted(Reason::IdReused);
                }
            }
        }
    }
}

impl<P> Group<P> {
    /// Returns the statuses in `result`, if there is one for each transaction, and each reports the
    /// value of a register or that the register is closed or forgotten.
    pub(super) fn votes_in(&self, result: &BlockResult) -> Option<Vec<TxnStatus>> {
        let is_vote =
            |status: &TxnStatus| !matches!(status, TxnStatus::Busy | TxnStatus::Done | TxnStatus::Invalid);
        result.unpack().filter(|statuses| statuses.len() == self.len() && statuses.iter().all(is_vote))
    }
}
