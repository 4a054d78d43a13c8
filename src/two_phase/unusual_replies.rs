//! Replies to a request for votes that are neither YES nor NO: the shard is busy, the session has
//! ended, or another client has used the same ids.

use super::{CommitMachine, Delivery, GroupId, OpenRequest, Report};
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Reason, ShardId};

impl<P> CommitMachine<P> {
    /// Handles a reply without all votes: the shard has no capacity yet, or the reply is invalid.
    /// Another copy is safe, because the shard answers a duplicate from its registers.
    pub(super) fn ask_again(&mut self, shard: ShardId, id: GroupId, result: &BlockResult) {
        let had_no_effect = result.unpack().is_some_and(|all| all.iter().all(|one| *one == TxnStatus::Busy));
        let request = self.requests.send_later(shard, id);
        self.on_failed(shard, request, if had_no_effect { Delivery::Refused } else { Delivery::Uncertain });
    }

    /// Interprets votes that show that the session has ended in `shard`, or that another client has
    /// used the same ids, as a restored bank or a faulty client may cause. Their meaning depends on
    /// whether the shard may have had an earlier copy.
    pub(super) fn interpret(
        &mut self,
        shard: ShardId,
        id: GroupId,
        open: OpenRequest,
        votes: &mut [TxnStatus],
    ) {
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
