//! Decides which operations of a call may run concurrently. The transfers of one numbered account
//! run one after the other, and operations without such transfers wait for no other.
//!
//! The library may retry a transfer at any gateway, so no gateway's pipeline can keep the order.
//! Instead, each *row* (one operation of the call) waits for the previous row of each of its
//! accounts. The lowest unfinished row never waits, so there is no deadlock and no starvation.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use smallvec::SmallVec;

use crate::base::types::AccountId;

/// Releases the rows of a call in order, as soon as they may run. Rows are numbered from 0.
#[derive(Clone, Default, Debug)]
pub(crate) struct Scheduler {
    max_in_flight: usize,
    rows: Vec<ScheduledRow>,
    /// The last row of each account. Only looked up by key, so the map's own order has no effect.
    last: HashMap<AccountId, usize>,
    /// Rows whose predecessors have finished, and that wait only for `max_in_flight`. The lowest
    /// row of `ready` and `independent` runs first.
    ready: BinaryHeap<Reverse<usize>>,
    /// Rows that never had to wait for a predecessor. They are added in order, so they need no
    /// heap.
    independent: VecDeque<usize>,
    in_flight: usize,
}

#[derive(Clone, Debug)]
struct ScheduledRow {
    state: ScheduledRowState,
    /// The rows that wait for this row. A row appears once for each shared account.
    successors: SmallVec<usize, 2>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ScheduledRowState {
    /// The row has not started. The number counts its accounts that have an unfinished earlier row.
    Waiting(u32),
    InFlight,
    Finished,
}

impl Scheduler {
    /// Creates a scheduler with at most `max_in_flight` running rows (at least 1).
    pub(crate) fn new(max_in_flight: usize) -> Scheduler {
        assert!(max_in_flight > 0, "with no row in flight nothing would ever run");
        Scheduler { max_in_flight, ..Scheduler::default() }
    }

    /// Adds the next row, which uses `accounts`.
    pub(crate) fn push(&mut self, accounts: &[AccountId]) {
        let index = self.rows.len();
        let mut awaited = 0;
        for account in accounts {
            // If the row lists an account twice, `last` yields the row itself. It is not in `rows`
            // yet, so it does not wait for itself.
            let previous = self.last.insert(*account, index).and_then(|row| self.rows.get_mut(row));
            if let Some(previous) = previous.filter(|row| row.state != ScheduledRowState::Finished) {
                previous.successors.push(index);
                awaited += 1;
            }
        }
        if awaited == 0 {
            self.independent.push_back(index);
        }
        self.rows
            .push(ScheduledRow { state: ScheduledRowState::Waiting(awaited), successors: SmallVec::new() });
    }

    /// Returns the next row that may run now. The row is in flight until [`Self::finish`] is called
    /// for it.
    pub(crate) fn next(&mut self) -> Option<usize> {
        if self.in_flight == self.max_in_flight {
            return None;
        }
        let is_lowest = |row: &mut usize| self.ready.peek().is_none_or(|Reverse(other)| *row < *other);
        let index = self.independent.pop_front_if(is_lowest).or_else(|| Some(self.ready.pop()?.0))?;
        self.in_flight += 1;
        self.rows[index].state = ScheduledRowState::InFlight;
        Some(index)
    }

    /// Records that a row has its result, even if that is an unknown outcome. Its successors may
    /// then run.
    pub(crate) fn finish(&mut self, index: usize) {
        assert!(self.is_in_flight(index), "row {index} finished but not in flight");
        self.in_flight -= 1;
        self.rows[index].state = ScheduledRowState::Finished;
        for next in std::mem::take(&mut self.rows[index].successors) {
            let ScheduledRowState::Waiting(awaited) = &mut self.rows[next].state else {
                unreachable!("row {next} ran ahead of row {index}")
            };
            *awaited -= 1;
            if *awaited == 0 {
                self.ready.push(Reverse(next));
            }
        }
    }

    /// Whether the row `index` is in flight.
    fn is_in_flight(&self, index: usize) -> bool {
        self.rows.get(index).is_some_and(|row| row.state == ScheduledRowState::InFlight)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rows_wait_for_earlier_rows_on_their_accounts() {
        let [a, b, c, d] = [1, 2, 3, 4].map(AccountId);
        let mut s = Scheduler::new(10);
        s.push(&[a, b]);
        s.push(&[b, c]);
        s.push(&[c, d]);
        s.push(&[d]);
        s.push(&[AccountId(9)]);
        assert_eq!(s.next(), Some(0));
        assert_eq!(s.next(), Some(4), "shares nothing");
        assert_eq!(s.next(), None, "1 waits for 0, 2 for 1, 3 for 2");
        assert_eq!(s.in_flight, 2);
        s.finish(0);
        assert_eq!((s.next(), s.next()), (Some(1), None));
        s.finish(1);
        assert_eq!((s.next(), s.next()), (Some(2), None));
        s.finish(2);
        assert_eq!(s.next(), Some(3));
        s.finish(3);
        assert!(s.is_in_flight(4) && !s.is_in_flight(3));
        s.finish(4);
        assert_eq!((s.next(), s.in_flight), (None, 0));
    }

    #[test]
    fn an_account_twice_in_a_row_does_not_wait_for_itself() {
        let mut s = Scheduler::new(1);
        s.push(&[AccountId(1), AccountId(1)]);
        s.push(&[AccountId(1)]);
        assert_eq!((s.next(), s.next()), (Some(0), None));
        s.finish(0);
        assert_eq!(s.next(), Some(1));
    }

    proptest! {
        /// In whatever order rows finish, conflicting rows start and finish in their order, the
        /// limit holds, every unblocked row starts at once, and all rows run.
        #[test]
        fn conflicting_rows_keep_file_order(
            rows in proptest::collection::vec(proptest::collection::vec((0..6u64).prop_map(AccountId), 0..3), 1..60),
            bound in 1..8usize,
            choices in proptest::collection::vec(any::<prop::sample::Index>(), 240),
        ) {
            let mut choices = choices.into_iter();
            let mut scheduler = Scheduler::new(bound);
            let conflict = |a: usize, b: usize| rows[a].iter().any(|x| rows[b].contains(x));
            let mut pushed = 0;
            let mut flying: Vec<usize> = Vec::new();
            let mut started = BTreeSet::new();
            let mut finished = BTreeSet::new();
            while finished.len() < rows.len() {
                // Adds rows in bursts, so that some arrive while others run.
                let burst = choices.next().map_or(rows.len(), |c| c.index(4));
                for _ in 0..burst.min(rows.len() - pushed) {
                    scheduler.push(&rows[pushed]);
                    pushed += 1;
                }
                while let Some(row) = scheduler.next() {
                    prop_assert!(row < pushed && started.insert(row), "row {} once", row);
                    for earlier in (0..row).filter(|e| conflict(*e, row)) {
                        prop_assert!(finished.contains(&earlier), "row {} overtook {}", row, earlier);
                    }
                    flying.push(row);
                    prop_assert!(flying.len() <= bound);
                }
                prop_assert_eq!(scheduler.in_flight, flying.len());
                if flying.len() < bound {
                    for row in (0..pushed).filter(|r| !started.contains(r)) {
                        let deferred = (0..row).any(|e| !finished.contains(&e) && conflict(e, row));
                        prop_assert!(deferred, "row {} is free but was not handed out", row);
                    }
                }
                if !flying.is_empty() {
                    let at = choices.next().map_or(0, |c| c.index(flying.len()));
                    let row = flying.swap_remove(at);
                    scheduler.finish(row);
                    finished.insert(row);
                }
            }
            prop_assert_eq!((scheduler.next(), scheduler.in_flight), (None, 0));
        }
    }
}
