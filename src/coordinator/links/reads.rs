//! The reads that wait for one shard: their kinds, and the limits on them (Q3).
//!
//! Each class of reads that needs the leader's disk has a *window*: the number that may be in
//! flight. A narrow window keeps slow reads and long answers from piling up at the leader. It
//! widens while the answers are short and quick, so that many reads share one heartbeat round.
//!
//! Any answer may fill a page, so those of a wide window may overflow the leader's send buffer. The
//! leader then refuses those queries.
//!
//! A query that the shard cannot answer in time is refused at once (Q10). The time between a
//! shard's last answers predicts how long its queue takes. Only answers that were slow count, so a
//! burst of cheap queries is never refused.

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::config::limits::CLIENT_BUFFER_BYTES;
use crate::base::types::{AccountId, ShardId, Time, TxnId};
use crate::coordinator::Detail;
use crate::coordinator::links::link::{ShardLink, TaskKind};
use crate::ledger::cost::QueryCost;

/// The widest window.
const MAX_WINDOW: usize = 64;
/// The size of the longest answer that widens a window. A window of these fits into half of a
/// connection's buffer.
const SHORT_ANSWER_BYTES: usize = CLIENT_BUFFER_BYTES / 2 / MAX_WINDOW;

/// The window for queries with this cost whose answers may all be full pages.
fn narrowest_window(cost: QueryCost) -> usize {
    match cost {
        QueryCost::Lookup => 16,
        QueryCost::Page | QueryCost::Search => 12,
        QueryCost::List | QueryCost::Reservations => 3,
        QueryCost::Sum => 6,
    }
}

/// The queries of one [cost](crate::ledger::cost::QueryCost) that await one shard.
#[derive(Clone, Default, Debug)]
pub(crate) struct QueryBacklog {
    len: usize,
    last_answer: Time,
    /// The times that the latest answers have taken, without their wait for earlier ones.
    intervals: [Duration; 8],
    /// The number of short and quick answers in a row. Each widens the window by one.
    light_answers: usize,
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
            *self = QueryBacklog { light_answers: self.light_answers, ..QueryBacklog::default() };
        }
    }

    /// The number of queries with this cost that may be in flight.
    pub(crate) fn window(&self, cost: QueryCost) -> usize {
        match cost {
            // Each takes a snapshot on the event loop, however short its answer is.
            QueryCost::Reservations => narrowest_window(cost),
            _ => MAX_WINDOW.min(narrowest_window(cost) + self.light_answers),
        }
    }

    /// Records an answer of this size to a query that was sent at `sent`.
    pub(crate) fn record_answer(&mut self, now: Time, sent: Time, bytes: usize, timeouts: &Timeouts) {
        let is_slow = now.since(sent) > timeouts.unreachable();
        let is_quick = now.since(sent) <= timeouts.unreachable() / 4;
        let is_light = is_quick && bytes <= SHORT_ANSWER_BYTES;
        self.light_answers = if is_light { MAX_WINDOW.min(self.light_answers + 1) } else { 0 };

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
        /// Whether no earlier round has waited for the locks that this one may meet.
        may_wait: bool,
    },
}

impl ReadKind {
    /// The window for the histories of numbered accounts.
    pub(crate) const MAX_HISTORIES: usize = 4;

    /// The number of [backlogs](QueryBacklog) for one shard, one for each cost of a query.
    pub(crate) const BACKLOGS: usize = QueryCost::ALL.len();

    /// The index of the read's backlog, if it needs the shard's journal reader.
    pub(crate) fn backlog(self) -> Option<usize> {
        if let ReadKind::Books { cost: Some(cost), .. } = self { Some(cost as usize) } else { None }
    }

    /// The index of the read's window, unless the shard's core answers it from memory.
    fn class(self) -> Option<usize> {
        if let ReadKind::History(..) = self { Some(ReadKind::BACKLOGS) } else { self.backlog() }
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

/// Counts the reads for one leader against their windows (Q3). Each class has its own, so that no
/// statement waits for sums, and no payment for statements (Q10). The counts are `None` until a
/// read needs them, and then start with the reads in flight.
#[derive(Default)]
pub(crate) struct Quota(Option<[usize; ReadKind::BACKLOGS + 1]>);

impl Quota {
    /// Counts a task, and returns whether it may be sent.
    pub(crate) fn admits(&mut self, kind: TaskKind, link: &ShardLink) -> bool {
        let TaskKind::Read { question: read_kind, .. } = kind else { return true };
        let Some(class) = read_kind.class() else { return true };
        let counts = self.0.get_or_insert_with(|| {
            let mut counts = [0; ReadKind::BACKLOGS + 1];
            let mut waiting = counts;
            for (read, class) in link.reads_in_flight().filter_map(|read| Some((read, read.class()?))) {
                // Reads that wait for locks take only half of a window that has narrowed meanwhile.
                let may_wait = matches!(read, ReadKind::Books { may_wait: true, .. });
                waiting[class] += usize::from(may_wait);
                counts[class] += usize::from(!may_wait || waiting[class] <= link.window(read) / 2);
            }
            counts
        });

        counts[class] += 1;
        counts[class] <= link.window(read_kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the excess of 100 queries, after answers at these times to a burst at time 0.
    fn excess(answers_ms: impl Iterator<Item = u64>) -> usize {
        let mut backlog = QueryBacklog { len: 100, ..QueryBacklog::default() };
        for ms in answers_ms {
            backlog.record_answer(Time(1000 * ms), Time(0), 0, &Timeouts::default());
        }
        backlog.excess(&Timeouts::default())
    }

    #[test]
    fn a_window_widens_until_an_answer_is_long_or_slow() {
        for (ms, bytes) in [(1, SHORT_ANSWER_BYTES + 1), (500, 0)] {
            let mut backlog = QueryBacklog::default();
            let mut answer = |ms: u64, bytes| {
                backlog.add();
                backlog.record_answer(Time(1000 * ms), Time(0), bytes, &Timeouts::default());
                backlog.remove();
                [QueryCost::Page, QueryCost::Reservations].map(|cost| backlog.window(cost))
            };
            assert_eq!((0..100).map(|_| answer(1, 100)).collect::<Vec<_>>()[99], [MAX_WINDOW, 3]);
            assert_eq!(answer(ms, bytes), [12, 3], "Q3");
        }
    }

    #[test]
    fn only_a_queue_that_moves_slowly_is_cut() {
        assert_eq!(excess((1..=12).map(|n| 500 * n)), 70, "Q10: 30 queries take 15 s");
        assert_eq!(excess((1..=12).map(|n| 100 * n)), 0);
        assert_eq!(excess(4000..4004), 0, "they have waited for a lock together");
    }
}
