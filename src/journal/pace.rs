//! Limits the rate of background work on a journal, so that it leaves the CPU and the disk to the
//! log.

use std::time::Duration;

use crate::base::types::Time;

/// The shortest time between the checks of two files.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The duration of one round of checks over a large journal. A journal beyond a terabyte takes
/// longer.
const ROUND: Duration = Duration::from_secs(36 * 3600);
/// The rate at which a journal is checked if that finishes a round in less than [`ROUND`].
const CHECKED_BYTES_PER_SECOND: u64 = 256 * 1024;
/// The time between two steps of a merge while the index does not grow.
const MERGE_INTERVAL: Duration = Duration::from_millis(25);

/// Merges are behind if they have more credit than this, which is that of about two files.
const MAX_CREDIT: u64 = 1 << 20;

/// Returns the delay after rechecking a file of `bytes` in a journal of `files` files. The first
/// round after a start is faster, and does not use this.
pub(super) fn delay_after_check(bytes: u64, files: usize) -> Duration {
    let share_of_round = ROUND.div_f64(files.max(1) as f64);
    Duration::from_secs(bytes / CHECKED_BYTES_PER_SECOND).min(share_of_round).max(CHECK_INTERVAL)
}

/// Lets merges advance in proportion to the growth of the index. At full speed, they would delay
/// the syncs of the log.
#[derive(Default)]
pub(super) struct MergePace {
    /// The number of records that may be merged without waiting.
    credit: u64,
    due: Time,
}

impl MergePace {
    /// Adds credit for `records` new records. Each is merged once in each of the `tiers`, so twice
    /// that credit lets the merges catch up.
    pub(super) fn record_indexed(&mut self, records: u64, tiers: u32) {
        self.credit += 2 * records * u64::from(tiers);
    }

    pub(super) fn is_behind(&self) -> bool {
        self.credit > MAX_CREDIT
    }

    pub(super) fn next_step(&self) -> Time {
        if self.credit > 0 { Time::default() } else { self.due }
    }

    /// Takes the credit for a step that has merged `records`, and schedules the step that follows
    /// if no credit is left.
    pub(super) fn record_merged(&mut self, now: Time, records: u64) {
        self.credit = self.credit.saturating_sub(records);
        self.due = now + MERGE_INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_get_faster_as_the_journal_grows() {
        let seconds = |files| delay_after_check(8 << 20, files).as_secs();
        assert_eq!([1, 4000, 12_960, 1_000_000].map(seconds), [32, 32, 10, 1]);
        assert_eq!(delay_after_check(500, 1), CHECK_INTERVAL);
    }

    #[test]
    fn a_merge_outruns_the_index_and_goes_on_without_it() {
        let now = Time::default();
        let mut pace = MergePace::default();
        pace.record_indexed(100, 3);
        let steps =
            (0..100).map_while(|_| (pace.next_step() <= now).then(|| pace.record_merged(now, 100))).count();
        assert_eq!((steps, pace.next_step()), (6, now + MERGE_INTERVAL));
    }
}
