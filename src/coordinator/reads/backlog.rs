//! Finds the queries that a shard cannot answer in time, so that they are refused at once (Q10).
//!
//! The time between a shard's last answers predicts how long its queue takes. Only answers that
//! were slow count, so a burst of cheap queries is never refused.

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::Time;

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
