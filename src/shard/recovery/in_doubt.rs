//! Tracks the transactions in doubt at a leader, and the times at which the leader should start to
//! recover them (T4). Transactions that were prepared together are tracked as one group until they
//! are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::Range;
use crate::base::types::{Time, TxnId};

/// Each group that ends reduces the longest time in doubt by that time divided by this number.
const FADING: u32 = 64;

/// The transactions for which this leader holds an undecided YES vote, in groups with consecutive
/// ids. No transaction is in two groups.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct InDoubt {
    /// The groups, by their first transaction.
    runs: BTreeMap<TxnId, Run>,
    /// The same groups ordered by deadline, because every turn needs the earliest one.
    deadlines: BTreeSet<(Time, TxnId)>,
    /// The longest time for which a recent transaction was in doubt. It decays as other
    /// transactions end.
    longest: Duration,
}

/// Transactions with consecutive ids that were prepared together.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Run {
    count: u32,
    /// The number of the group's transactions that are still undecided.
    left: u32,
    since: Time,
    /// The time at which to start recovering the transactions.
    at: Time,
}

impl InDoubt {
    pub(crate) fn clear(&mut self) {
        self.runs.clear();
        self.deadlines.clear();
    }

    /// Adds transactions that are in doubt from `now` on, and whose recovery starts at `deadline`.
    pub(crate) fn add(&mut self, now: Time, range: Range, at: Time) {
        let run = Run { count: range.count, left: range.count, since: now, at };
        self.runs.insert(range.id(range.first), run);
        self.deadlines.insert((at, range.id(range.first)));
    }

    /// Removes decided transactions. Only those that were prepared since `undisturbed` are used to
    /// measure how long a transaction usually takes, because a drain may have delayed the others.
    pub(crate) fn settle(&mut self, now: Time, range: Range, undisturbed: Time) {
        let end = range.seqs().end;
        let first = range.first;
        let last = end - 1;
        let before = self.runs.range(..=range.id(first)).next_back().map(|(first, _)| *first);
        let from = before.filter(|before| before.session == range.session).unwrap_or(range.id(first));
        let mut over = Vec::new();
        for (begin, run) in self.runs.range_mut(from..=range.id(last)) {
            let run_end = begin.seq + u64::from(run.count);
            run.left -= run_end.min(end).saturating_sub(begin.seq.max(first)) as u32;
            if run.left == 0 {
                over.push(*begin);
                self.deadlines.remove(&(run.at, *begin));
                if run.since >= undisturbed {
                    self.longest = (self.longest - self.longest / FADING).max(now.since(run.since));
                }
            }
        }
        for begin in &over {
            self.runs.remove(begin);
        }
    }

    /// The longest time for which a transaction was in doubt recently.
    pub(crate) fn longest_recent(&self) -> Duration {
        self.longest
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes and returns the groups that are due, in order of ids. Some of their transactions may
    /// already be decided.
    pub(crate) fn due(&mut self, now: Time) -> Vec<Range> {
        let mut due = Vec::new();
        while let Some((_, id)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.pop_first();
            let run = self.runs.remove(&id).expect("T4: each deadline has its run");
            due.push(Range { session: id.session, first: id.seq, count: run.count });
        }
        due.sort_unstable_by_key(|range| range.id(range.first));
        due
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::base::types::{Session, ShardId};

    proptest! {
        /// Every undecided transaction falls due at its deadline and not before. A group that is
        /// completely decided never does.
        #[test]
        fn what_is_not_settled_falls_due(
            sizes in prop::collection::vec((1u32..6, 1u64..9), 1..12),
            settled in prop::collection::vec((1u64..40, 1u32..12), 0..12),
        ) {
            let session = Session::new(ShardId(1), 1);
            let (mut in_doubt, mut model, mut first) = (InDoubt::default(), BTreeMap::new(), 1);
            for (count, at) in sizes {
                let range = Range { session, first, count };
                in_doubt.add(Time(0), range, Time(at));
                for seq in range.seqs() {
                    model.insert(seq, (at, range.first));
                }
                // Some groups have a gap between them.
                first += u64::from(count) + at % 2;
            }
            for (first, count) in settled {
                // Each transaction is settled once.
                for seq in first..first + u64::from(count) {
                    if model.remove(&seq).is_some() {
                        in_doubt.settle(Time(0), Range { session, first: seq, count: 1 }, Time(0));
                    }
                }
            }
            for now in 0..10 {
                prop_assert_eq!(in_doubt.next_deadline(), model.values().map(|(at, _)| Time(*at)).min());
                let due: Vec<u64> = in_doubt.due(Time(now)).into_iter().flat_map(Range::seqs).collect();
                let expected: Vec<u64> =
                    model.iter().filter(|(_, (at, _))| *at <= now).map(|(seq, _)| *seq).collect();
                prop_assert!(expected.iter().all(|seq| due.contains(seq)), "{:?} of {:?}", due, expected);
                model.retain(|_, (at, _)| *at > now);
            }
            prop_assert_eq!(in_doubt, InDoubt::default());
        }
    }

    #[test]
    fn a_block_of_outcomes_settles_several_runs_and_parts_of_them() {
        let session = Session::new(ShardId(1), 1);
        let range = |first, count| Range { session, first, count };
        let mut in_doubt = InDoubt::default();
        for run in [range(1, 4), range(6, 2), range(8, 3)] {
            in_doubt.add(Time(0), run, Time(5));
        }
        // This settles only the first transaction of the last group.
        in_doubt.settle(Time(0), range(3, 2), Time(0));
        in_doubt.settle(Time(0), range(6, 3), Time(0));
        assert_eq!(in_doubt.clone().due(Time(5)), [range(1, 4), range(8, 3)]);
        in_doubt.settle(Time(0), range(9, 2), Time(0));
        in_doubt.settle(Time(0), range(1, 2), Time(0));
        assert_eq!(in_doubt, InDoubt::default());
        // Outcomes of another session change nothing.
        in_doubt.add(Time(0), range(1, 4), Time(5));
        in_doubt.settle(Time(0), Range { session: Session::new(ShardId(1), 2), first: 1, count: 4 }, Time(0));
        assert_eq!(in_doubt.next_deadline(), Some(Time(5)));
    }

    /// If transactions that a drain delayed were measured, each drain that times out would make the
    /// next one longer.
    #[test]
    fn what_a_drain_prolonged_says_nothing_about_the_usual_time() {
        let session = Session::new(ShardId(1), 1);
        let range = |first| Range { session, first, count: 1 };
        let mut in_doubt = InDoubt::default();
        in_doubt.add(Time(0), range(1), Time(900));
        in_doubt.settle(Time(500), range(1), Time(400));
        assert_eq!(in_doubt.longest_recent(), Duration::ZERO);
        in_doubt.add(Time(500), range(2), Time(900));
        in_doubt.settle(Time(520), range(2), Time(400));
        assert_eq!(in_doubt.longest_recent(), Duration::from_micros(20));
    }
}
