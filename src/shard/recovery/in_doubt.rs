//! Tracks the transactions in doubt at a leader, and the times at which the leader should start to
//! recover them (T4). Transactions that were prepared together are tracked as one group until they
//! are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::TxnRange;
use crate::base::types::{Time, TxnId};

/// Each group that ends reduces the longest time in doubt by that time divided by this number.
const DECAY_DIVISOR: u32 = 64;

/// The transactions for which this leader holds an in-doubt YES vote, in groups with consecutive
/// ids. No transaction is in two groups.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct InDoubtTracker {
    /// The groups, by their first transaction.
    groups: BTreeMap<TxnId, PreparedGroup>,
    /// The same groups ordered by deadline, because every turn needs the earliest one.
    deadlines: BTreeSet<(Time, TxnId)>,
    /// The longest time for which a recent transaction was in doubt. It decays as other
    /// transactions end.
    longest: Duration,
}

/// Transactions with consecutive ids that were prepared together.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PreparedGroup {
    count: u32,
    /// The number of the group's transactions that are still in doubt.
    in_doubt_count: u32,
    since: Time,
    /// The time at which to start recovering the transactions.
    deadline: Time,
}

impl InDoubtTracker {
    pub(crate) fn clear(&mut self) {
        self.groups.clear();
        self.deadlines.clear();
    }

    /// Adds transactions that are in doubt from `now` on, and whose recovery starts at `deadline`.
    pub(crate) fn add(&mut self, now: Time, range: TxnRange, deadline: Time) {
        let group = PreparedGroup { count: range.count, in_doubt_count: range.count, since: now, deadline };
        self.groups.insert(range.id(range.first), group);
        self.deadlines.insert((deadline, range.id(range.first)));
    }

    /// Removes decided transactions. Only those that were prepared since `undisturbed` are used to
    /// measure how long a transaction usually takes, because a drain may have delayed the others.
    pub(crate) fn remove_decided(&mut self, now: Time, range: TxnRange, undisturbed: Time) {
        let end = range.seqs().end;
        let first = range.first;
        let last = end - 1;
        let mut from = range.id(first);
        if !self.groups.contains_key(&from)
            && let Some((before, _)) = self.groups.range(..from).next_back()
            && before.session == range.session
        {
            from = *before;
        }
        let finished = self.groups.extract_if(from..=range.id(last), |first_id, group| {
            let group_end = first_id.seq + u64::from(group.count);
            group.in_doubt_count -= group_end.min(end).saturating_sub(first_id.seq.max(first)) as u32;
            group.in_doubt_count == 0
        });
        for (first_id, group) in finished {
            self.deadlines.remove(&(group.deadline, first_id));
            if group.since >= undisturbed {
                self.longest = (self.longest - self.longest / DECAY_DIVISOR).max(now.since(group.since));
            }
        }
    }

    /// Moves all later deadlines to `latest`.
    pub(crate) fn limit_deadlines(&mut self, latest: Time) {
        while let Some((_, id)) = self.deadlines.last().copied().filter(|(deadline, _)| *deadline > latest) {
            self.deadlines.pop_last();
            self.groups.get_mut(&id).expect("T4: each deadline has its run").deadline = latest;
            self.deadlines.insert((latest, id));
        }
    }

    /// The longest time for which a transaction was in doubt recently.
    pub(crate) fn longest_recent(&self) -> Duration {
        self.longest
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns the groups that are due, in order of ids. Some of their transactions may
    /// already be decided.
    pub(crate) fn take_due(&mut self, now: Time) -> Vec<TxnRange> {
        let mut due = Vec::new();
        while let Some((_, id)) = self.deadlines.first().copied().filter(|(deadline, _)| *deadline <= now) {
            self.deadlines.pop_first();
            let group = self.groups.remove(&id).expect("T4: each deadline has its run");
            due.push(TxnRange { session: id.session, first: id.seq, count: group.count });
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
        /// Every transaction in doubt falls due at its deadline and not before. A group that is
        /// completely decided never does.
        #[test]
        fn in_doubt_transactions_fall_due(
            sizes in prop::collection::vec((1u32..6, 1u64..9), 1..12),
            settled in prop::collection::vec((1u64..40, 1u32..12), 0..12),
        ) {
            let session = Session::new(ShardId(1), 1);
            let mut in_doubt = InDoubtTracker::default();
            let mut model = BTreeMap::new();
            let mut first = 1;
            for (count, deadline) in sizes {
                let range = TxnRange { session, first, count };
                in_doubt.add(Time(0), range, Time(deadline));
                for seq in range.seqs() {
                    model.insert(seq, (deadline, range.first));
                }
                // Some groups have a gap between them.
                first += u64::from(count) + deadline % 2;
            }
            for (first, count) in settled {
                // Each transaction is settled once.
                for seq in first..first + u64::from(count) {
                    if model.remove(&seq).is_some() {
                        in_doubt.remove_decided(Time(0), TxnRange { session, first: seq, count: 1 }, Time(0));
                    }
                }
            }
            for now in 0..10 {
                prop_assert_eq!(in_doubt.next_deadline(), model.values().map(|(deadline, _)| Time(*deadline)).min());
                let due: Vec<u64> = in_doubt.take_due(Time(now)).into_iter().flat_map(TxnRange::seqs).collect();
                let expected: Vec<u64> =
                    model.iter().filter(|(_, (deadline, _))| *deadline <= now).map(|(seq, _)| *seq).collect();
                prop_assert!(expected.iter().all(|seq| due.contains(seq)), "{:?} of {:?}", due, expected);
                model.retain(|_, (deadline, _)| *deadline > now);
            }
            prop_assert_eq!(in_doubt, InDoubtTracker::default());
        }
    }

    #[test]
    fn a_block_of_outcomes_settles_several_groups_and_parts_of_them() {
        let session = Session::new(ShardId(1), 1);
        let range = |first, count| TxnRange { session, first, count };
        let mut in_doubt = InDoubtTracker::default();
        for group in [range(1, 4), range(6, 2), range(8, 3)] {
            in_doubt.add(Time(0), group, Time(5));
        }
        // This settles only the first transaction of the last group.
        in_doubt.remove_decided(Time(0), range(3, 2), Time(0));
        in_doubt.remove_decided(Time(0), range(6, 3), Time(0));
        assert_eq!(in_doubt.clone().take_due(Time(5)), [range(1, 4), range(8, 3)]);
        in_doubt.remove_decided(Time(0), range(9, 2), Time(0));
        in_doubt.remove_decided(Time(0), range(1, 2), Time(0));
        assert_eq!(in_doubt, InDoubtTracker::default());
        // Outcomes of another session change nothing.
        in_doubt.add(Time(0), range(1, 4), Time(5));
        in_doubt.remove_decided(
            Time(0),
            TxnRange { session: Session::new(ShardId(1), 2), first: 1, count: 4 },
            Time(0),
        );
        assert_eq!(in_doubt.next_deadline(), Some(Time(5)));
    }

    /// If transactions that a drain delayed were measured, each drain that times out would make the
    /// next one longer.
    #[test]
    fn transactions_that_a_drain_delayed_are_not_measured() {
        let session = Session::new(ShardId(1), 1);
        let range = |first| TxnRange { session, first, count: 1 };
        let mut in_doubt = InDoubtTracker::default();
        in_doubt.add(Time(0), range(1), Time(900));
        in_doubt.remove_decided(Time(500), range(1), Time(400));
        assert_eq!(in_doubt.longest_recent(), Duration::ZERO);
        in_doubt.add(Time(500), range(2), Time(900));
        in_doubt.remove_decided(Time(520), range(2), Time(400));
        assert_eq!(in_doubt.longest_recent(), Duration::from_micros(20));
    }
}
