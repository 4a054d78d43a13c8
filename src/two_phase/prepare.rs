//! The prepare phase: asks every participant to vote, and collects the votes (T1). When all have
//! arrived, `commit.rs` continues.

use super::{CommitMachine, Group, GroupId, Report, Request};
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::ShardId;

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
            group.store_notes(position, result);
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

    /// Removes and returns a group that was never sent. Its ids stay unused.
    pub(crate) fn withdraw(&mut self, id: GroupId) -> Box<Group<P>> {
        assert!(self[id].first_sent.is_none(), "T8: a group that was sent may take effect");
        self.cancel_requests(id);
        self.remove(id)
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

    /// Stores the notes that the participant at `position` has sent with its votes.
    fn store_notes(&mut self, position: usize, result: &BlockResult) {
        if self.notes.is_empty() {
            self.notes = self.participants.iter().map(|_| Vec::new()).collect();
        }
        // The notes come in nested ranges, over which `for_each` is faster than `collect`.
        let mut notes = Vec::with_capacity(self.len());
        result.notes().for_each(|note| notes.push(note));
        self.notes[position] = notes;
    }
}
