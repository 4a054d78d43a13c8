//! The reads that wait for one shard: their kinds, and the limits on them (Q3).
//!
//! A query that the shard cannot answer in time is refused at once (Q10). The time between a
//! shard's last answers predicts how long its queue takes. Only answers that were slow count, so a
//! burst of cheap queries is never refused.

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::{AccountId, ShardId, Time, TxnId};
use crate::coordinator::Detail;
use crate::coordinator::links::link::{ShardLink, TaskKind};
use crate::ledger::cost::QueryCost;

/// The queries of one [cost](crate::ledger::cost::QueryCost) that await one shard.
#[derive(Clone, Default, Debug)]
pub(crate) struct QueryBacklog {
    len: usize,
    last_answer: Time,
    /// The times that the latest answers have taken, without their wait for earlier ones.
    intervals: [Duration; 8],
}

impl QueryBacklog {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn add(&mut self) {
        self.len += 1;
    }

    pub(crate) fn remove(&mut self) {
        self.len -= 1;
        if self.len == 0 {
            *self = QueryBacklog::default();
        }
    }

    /// Records the answer to a query that was sent at `sent`.
    pub(crate) fn record_answer(&mut self, now: Time, sent: Time, timeouts: &Timeouts) {
        let is_slow = now.since(sent) > timeouts.unreachable();
        self.intervals.rotate_right(1);
        self.intervals[0] = if is_slow { now.since(sent.max(self.last_answer)) } else { Duration::ZERO };
        self.last_answer = now;
    }

    /// The number of queries that would wait for more than half of a request's time limit.
    pub(crate) fn excess(&self, timeouts: &Timeouts) -> usize {
        // One long interval may be a wait for a lock or for a leader.
        let longest = self.intervals.iter().max().copied().unwrap_or_default();
        let usual = (self.intervals.iter().sum::<Duration>() - longest) / (self.intervals.len() as u32 - 1);
        let capacity = (timeouts.answer() / 2).as_micros().checked_div(usual.as_micros());
        capacity.map_or(0, |capacity| self.len.saturating_sub(capacity as usize))
    }
}

/// The kind of a read that is sent to one shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum ReadKind {
    Balance(AccountId, Detail),
    /// Whether `account` exists. A `local` read waits for nothing, but may be stale.
    Exists {
        account: AccountId,
        local: bool,
    },
    Status(TxnId),
    /// The latest transfers of an account, up to the given count.
    History(AccountId, u32),
    /// Waits for the locks on an account, as the first round of a `History` with the same
    /// arguments.
    Unlocked(AccountId, u32),
    /// Whether the idempotency key of a numbered account is used: see `reads/key_checks.rs`.
    Key,
    /// The state of a named account: see `named/accounts.rs`.
    Account,
    /// One round of a query about the history of named accounts: see `named/queries.rs`.
    Books {
        /// The work for the shard's journal reader, if there is any. The answer may then fill a
        /// frame.
        cost: Option<QueryCost>,
    },
}

impl ReadKind {
    /// The maximum total [weight](Self::weight) of the reads that a coordinator has in flight to
    /// one leader. The leader produces one answer after the other, and all of them have to fit into
    /// the connection's buffer.
    pub(crate) const MAX_WEIGHT: usize = 12;

    /// The maximum numbers of lists and of sums among those reads. The remaining weight is kept for
    /// statements, which would otherwise wait for every earlier sum (Q3).
    pub(crate) const MAX_LISTS: usize = 3;
    pub(crate) const MAX_SUMS: usize = 6;

    /// The maximum number of lookups in flight to one leader. Payments wait for them, so they
    /// take no weight (Q10). An answer is short unless it holds a large batch.
    pub(crate) const MAX_LOOKUPS: usize = 16;

    /// The number of [backlogs](QueryBacklog) for one shard, one for each cost of a query.
    pub(crate) const BACKLOGS: usize = QueryCost::ALL.len();

    /// The index of the read's backlog, if it needs the shard's journal reader.
    pub(crate) fn backlog(self) -> Option<usize> {
        if let ReadKind::Books { cost: Some(cost) } = self { Some(cost as usize) } else { None }
    }

    /// The load that the read puts on the leader. It is 0 for a read that the shard's core answers
    /// from memory.
    pub(crate) fn weight(self) -> usize {
        match self {
            ReadKind::History(..) => 3,
            ReadKind::Books { cost } => (cost > Some(QueryCost::Lookup)).into(),
            _ => 0,
        }
    }
}

/// One shard's part of a read.
#[derive(Clone, Copy)]
pub(crate) struct ShardRead {
    pub shard: ShardId,
    /// The caller's tag for the operation.
    pub tag: u64,
    pub read_kind: ReadKind,
}

/// Counts the reads for one leader against the limits in [`ReadKind`] (Q3). Each count is `None`
/// until a read needs it, and then starts with the reads in flight.
#[derive(Default)]
pub(crate) struct Quota {
    weight: Option<usize>,
    lookups: Option<usize>,
    lists: Option<usize>,
    sums: Option<usize>,
}

impl Quota {
    /// Counts a task, and returns whether it may be sent.
    pub(crate) fn admits(&mut self, kind: TaskKind, link: &ShardLink) -> bool {
        let TaskKind::Read { question: read_kind, .. } = kind else { return true };
        let limited = match read_kind {
            ReadKind::Books { cost: Some(QueryCost::Lookup) } => {
                Some((&mut self.lookups, ReadKind::MAX_LOOKUPS))
            }
            ReadKind::Books { cost: Some(QueryCost::List) } => Some((&mut self.lists, ReadKind::MAX_LISTS)),
            ReadKind::Books { cost: Some(QueryCost::Sum) } => Some((&mut self.sums, ReadKind::MAX_SUMS)),
            _ => None,
        };
        if let Some((count, limit)) = limited {
            let count =
                count.get_or_insert_with(|| link.reads_in_flight().filter(|sent| *sent == read_kind).count());
            *count += 1;
            if *count > limit {
                return false;
            }
        }
        if read_kind.weight() == 0 {
            return true;
        }
        let weight = self.weight.get_or_insert_with(|| link.reads_in_flight().map(ReadKind::weight).sum());
        *weight += read_kind.weight();
        *weight <= ReadKind::MAX_WEIGHT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the excess of 100 queries, after answers at these times to a burst at time 0.
    fn excess(answers_ms: impl Iterator<Item = u64>) -> usize {
        let mut backlog = QueryBacklog { len: 100, ..QueryBacklog::default() };
        for ms in answers_ms {
            backlog.record_answer(Time(1000 * ms), Time(0), &Timeouts::default());
        }
        backlog.excess(&Timeouts::default())
    }

    #[test]
    fn only_a_queue_that_moves_slowly_is_cut() {
        assert_eq!(excess((1..=12).map(|n| 500 * n)), 70, "Q10: 30 queries take 15 s");
        assert_eq!(excess((1..=12).map(|n| 100 * n)), 0);
        assert_eq!(excess(4000..4004), 0, "they have waited for a lock together");
    }
}
