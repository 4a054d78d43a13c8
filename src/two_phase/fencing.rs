//! Ends the prepare phase of a group that cannot get all its votes (T8).
//!
//! A transaction has certainly failed only if every copy of it was refused, or if one has logged
//! a NO. Otherwise it is in doubt, and its client may act on that. From then on it is never sent
//! again, only *fenced*: a fence returns a shard's vote, and writes NO if there is none.

use super::{CommitEvent, CommitMachine, Decision, GroupId, OpenRequest, Report, Request};
use crate::bank::TxnStatus;
use crate::base::types::ShardId;

impl<P> CommitMachine<P> {
    /// Gives up a group that lacks votes. A group that was never proposed ends here, and any other
    /// is fenced. The votes so far are reported, unless `may_reply` expects a further one soon.
    pub(crate) fn give_up(&mut self, id: GroupId, may_reply: impl Fn(ShardId, OpenRequest) -> bool) {
        let group = &self[id];
        assert!(!group.all_voted(), "T3: the outcome of a decided group must be delivered");
        let silent: Vec<(ShardId, OpenRequest)> = group
            .participants
            .iter()
            .filter_map(|shard| Some((*shard, self.requests.get(*shard, id)?)))
            .collect();
        let has_no_copy = silent.iter().all(|(_, open)| open.copies == 0);
        if !group.is_fenced && silent.len() == group.participants.len() && has_no_copy {
            let decisions = vec![Decision::NeverProposed; group.len()];
            self.cancel_requests(id);
            self.finished.push(id);
            return self.reports.push_back(Report::Decided(id, decisions));
        }
        self[id].is_fenced = true;
        let mut has_new_fence = false;
        for (shard, open) in &silent {
            // A copy in flight is awaited. It becomes a fence if it fails.
            if open.request.is_prepare() && !open.in_flight {
                self.requests.turn_into_fence(*shard, id);
                has_new_fence = true;
            }
        }
        if has_new_fence {
            self.note(CommitEvent::Fencing { id: self[id].first_id(), count: self[id].range.count });
        }
        if !silent.into_iter().any(|(shard, open)| may_reply(shard, open)) {
            self.reports.push_back(Report::Decided(id, self[id].decisions()));
        }
    }

    /// Asks the other participants again after the session has expired in `shard`, except those
    /// that have no transaction of the group in doubt. Only a YES that is given after the reply
    /// *expired* shows how a transaction ended (T7).
    pub(super) fn fence_others(&mut self, shard: ShardId, id: GroupId) {
        self[id].is_fenced = true;
        for (position, other) in self[id].participants.clone().into_iter().enumerate() {
            let votes = &mut self[id].votes[position];
            if other != shard && votes.as_ref().is_none_or(|votes| votes.contains(&TxnStatus::Yes)) {
                *votes = None;
                self.requests.cancel(other, id);
                self.requests.send(other, Request::Fence(id));
            }
        }
    }
}
