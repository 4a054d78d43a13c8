//! Operations that wait until all shards are in some state: [`Op::Confirm`](super::Op::Confirm) and
//! [`Op::AwaitIdle`](super::Op::AwaitIdle).

use crate::base::types::Time;
use crate::calls::ShardReach;
use crate::calls::outcome::ControlOutcome;
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::ShardLink;

/// The tags of the unanswered operations.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Waiters {
    confirms: Vec<u64>,
    awaiting_idle: Vec<u64>,
}

impl Waiters {
    /// Adds an `Op::Confirm`, and starts a new search for the leader of each shard. Shards that are
    /// known to have no majority are searched only if `anew` is set.
    pub(crate) fn confirm(&mut self, now: Time, tag: u64, anew: bool, links: &mut ShardLinks) {
        for shard in links.shards() {
            if anew || !links.lacks_quorum(shard) {
                links.search(now, shard.index());
            }
        }
        self.confirms.push(tag);
    }

    /// Adds an `Op::AwaitIdle`, which waits until no shard with a majority has a task left.
    pub(crate) fn await_idle(&mut self, tag: u64) {
        self.awaiting_idle.push(tag);
    }

    pub(crate) fn need_leaders(&self) -> bool {
        !self.confirms.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.confirms.is_empty() && self.awaiting_idle.is_empty()
    }

    /// Answers the operations whose wait is over. `all_sent` means that no operation waits for
    /// admission, and all pipelines are empty.
    pub(crate) fn answer(&mut self, links: &ShardLinks, all_sent: bool, out: &mut Output) {
        if !self.confirms.is_empty() && !links.is_searching() {
            let reaches: Vec<ShardReach> = links.iter().map(|l| l.servers.reach).collect();
            for tag in self.confirms.drain(..) {
                out.answer(tag, ControlOutcome::Confirmed(reaches.clone()));
            }
        }
        let is_idle = |l: &ShardLink| l.tasks().is_empty() || l.servers.reach == ShardReach::NoQuorum;
        if !self.awaiting_idle.is_empty() && all_sent && links.iter().all(is_idle) {
            for tag in self.awaiting_idle.drain(..) {
                out.answer(tag, ControlOutcome::Idle);
            }
        }
    }
}
