//! Decides which rows may run concurrently.
//!
//! Every outcome must equal that of running the rows one by one in file order. Two rows can
//! influence each other only through an account that both use. Each account therefore has a queue
//! of its unfinished rows in file order, and a row runs once it heads all of its queues. The lowest
//! unfinished row always heads its queues, so there is no deadlock and no starvation.
//!
//! Deliberately absent: clocks and servers. The scheduler knows no failures and recoveries. The
//! caller waits for [`Scheduler::is_idle`] before it changes which servers are up.

use std::collections::{BTreeSet, HashMap, VecDeque};

use crate::types::AccountId;

/// Releases rows in file order, as far as they may run concurrently. Rows are identified by an
/// ascending index.
#[derive(Clone, Debug)]
pub(crate) struct Scheduler {
    max_in_flight: usize,
    race: bool,
    /// Unfinished rows per account, in file order. Only looked up by key, so the map's own order
    /// has no effect.
    queues: HashMap<AccountId, VecDeque<usize>>,
    /// All unfinished rows, waiting or in flight.
    rows: HashMap<usize, Held>,
    /// Rows that head all of their queues and wait only for the limit of rows in flight. The lowest
    /// runs first.
    ready: BTreeSet<usize>,
    in_flight: usize,
    last: Option<usize>,
}

#[derive(Clone, Debug)]
struct Held {
    /// The accounts, without duplicates.
    accounts: Vec<AccountId>,
    /// Number of queues that the row does not head yet.
    behind: usize,
    started: bool,
}

impl Scheduler {
    /// Creates a scheduler with at most `max_in_flight` running rows (at least 1). With `race`,
    /// rows that share an account run concurrently, too.
    pub(crate) fn new(max_in_flight: usize, race: bool) -> Scheduler {
        assert!(max_in_flight > 0, "with no row in flight nothing would ever run");
        Scheduler {
            max_in_flight,
            race,
            queues: HashMap::new(),
            rows: HashMap::new(),
            ready: BTreeSet::new(),
            in_flight: 0,
            last: None,
        }
    }

    /// Adds the next row of the file with its accounts.
    pub(crate) fn push(&mut self, index: usize, accounts: &[AccountId]) {
        assert!(self.last.is_none_or(|last| last < index), "row {index} pushed out of file order");
        self.last = Some(index);
        let mut held = Held { accounts: Vec::new(), behind: 0, started: false };
        if !self.race {
            for account in accounts {
                // A transfer from an account to itself enters the queue once.
                if !held.accounts.contains(account) {
                    held.accounts.push(*account);
                    let queue = self.queues.entry(*account).or_default();
                    held.behind += usize::from(!queue.is_empty());
                    queue.push_back(index);
                }
            }
        }
        if held.behind == 0 {
            self.ready.insert(index);
        }
        self.rows.insert(index, held);
    }

    /// Returns the next row that may run now. It counts as in flight until it is finished.
    pub(crate) fn next(&mut self) -> Option<usize> {
        if self.in_flight == self.max_in_flight {
            return None;
        }
        let index = self.ready.pop_first()?;
        self.in_flight += 1;
        self.rows.get_mut(&index).expect("a ready row is held").started = true;
        Some(index)
    }

    /// Records that the outcome of a row is known, or cannot be known yet. Rows behind it may then
    /// run.
    pub(crate) fn finish(&mut self, index: usize) {
        let row = self.rows.remove(&index);
        let row =
            row.filter(|r| r.started).unwrap_or_else(|| panic!("row {index} finished but not in flight"));
        self.in_flight -= 1;
        for account in row.accounts {
            let queue = self.queues.get_mut(&account).expect("a running row stands in its queues");
            assert_eq!(
                queue.pop_front(),
                Some(index),
                "row {index} ran ahead of its turn on account {account}"
            );
            let Some(head) = queue.front().copied() else {
                self.queues.remove(&account);
                continue;
            };
            let held = self.rows.get_mut(&head).expect("a queued row is held");
            held.behind -= 1;
            if held.behind == 0 {
                self.ready.insert(head);
            }
        }
    }

    /// Whether this row is in flight.
    pub(crate) fn is_in_flight(&self, index: usize) -> bool {
        self.rows.get(&index).is_some_and(|row| row.started)
    }

    /// Number of rows in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rows_wait_for_earlier_rows_on_their_accounts() {
        let [a, b, c, d] = [1, 2, 3, 4].map(AccountId);
        let mut s = Scheduler::new(10, false);
        s.push(0, &[a, b]);
        s.push(1, &[b, c]);
        s.push(2, &[c, d]);
        s.push(3, &[d]);
        s.push(4, &[AccountId(9)]);
        assert_eq!(s.next(), Some(0));
        assert_eq!(s.next(), Some(4), "shares nothing");
        assert_eq!(s.next(), None, "1 waits for 0, 2 for 1, 3 for 2");
        assert_eq!((s.in_flight(), s.rows.len()), (2, 5));
        s.finish(0);
        assert_eq!((s.next(), s.next()), (Some(1), None));
        s.finish(1);
        assert_eq!((s.next(), s.next()), (Some(2), None));
        s.finish(2);
        assert_eq!(s.next(), Some(3));
        s.finish(3);
        assert!(!s.rows.is_empty());
        s.finish(4);
        assert!(s.rows.is_empty());
    }

    #[test]
    fn an_account_twice_in_a_row_does_not_wait_for_itself() {
        let mut s = Scheduler::new(1, false);
        s.push(0, &[AccountId(1), AccountId(1)]);
        s.push(1, &[AccountId(1)]);
        assert_eq!((s.next(), s.next()), (Some(0), None));
        s.finish(0);
        assert_eq!(s.next(), Some(1));
    }

    #[test]
    fn a_race_is_bounded_but_holds_nothing_back() {
        let mut s = Scheduler::new(2, true);
        for row in 0..3 {
            s.push(row, &[AccountId(1)]);
        }
        assert_eq!((s.next(), s.next(), s.next()), (Some(0), Some(1), None));
        s.finish(1);
        assert_eq!(s.next(), Some(2));
    }

    proptest! {
        /// In whatever order rows finish, conflicting rows start and finish in file order, the
        /// limit holds, every free row starts at once, and all rows run.
        #[test]
        fn conflicting_rows_keep_file_order(
            rows in proptest::collection::vec(proptest::collection::vec((0..6u64).prop_map(AccountId), 0..3), 1..60),
            bound in 1..8usize,
            race in any::<bool>(),
            choices in proptest::collection::vec(any::<prop::sample::Index>(), 240),
        ) {
            let mut choices = choices.into_iter();
            let mut scheduler = Scheduler::new(bound, race);
            let conflict = |a: usize, b: usize| !race && rows[a].iter().any(|x| rows[b].contains(x));
            let mut pushed = 0;
            let mut flying: Vec<usize> = Vec::new();
            let mut started = BTreeSet::new();
            let mut finished = BTreeSet::new();
            while finished.len() < rows.len() {
                // Adds rows in bursts, so that some arrive while others run.
                let burst = choices.next().map_or(rows.len(), |c| c.index(4));
                for _ in 0..burst.min(rows.len() - pushed) {
                    scheduler.push(pushed, &rows[pushed]);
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
                prop_assert_eq!(scheduler.in_flight(), flying.len());
                prop_assert_eq!(scheduler.rows.len() - scheduler.in_flight, pushed - started.len());
                if flying.len() < bound {
                    for row in (0..pushed).filter(|r| !started.contains(r)) {
                        let held = (0..row).any(|e| !finished.contains(&e) && conflict(e, row));
                        prop_assert!(held, "row {} is free but was not handed out", row);
                    }
                }
                if !flying.is_empty() {
                    let at = choices.next().map_or(0, |c| c.index(flying.len()));
                    let row = flying.swap_remove(at);
                    scheduler.finish(row);
                    finished.insert(row);
                }
            }
            prop_assert!(scheduler.rows.is_empty());
        }
    }
}
