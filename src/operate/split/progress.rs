//! Shows the progress of a split, and notices when there is none.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::bank::command::SplitStep;
use crate::bank::named::split_plan::Next;
use crate::base::print;
use crate::base::print::layout::{bytes, cluster};
use crate::base::print::progress::bar;
use crate::base::types::ShardId;

/// The time between two progress lines about the copy, if no progress bar can be shown.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// The stage that a split has reached. Later stages compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Following,
    Copying { lag: Reverse<u64> },
    Counting(ShardId),
    Cutting,
    Finishing,
}

impl Stage {
    fn of(next: Next) -> Stage {
        match next {
            Next::Propose(_, SplitStep::Follow(_)) => Stage::Following,
            Next::Copying { copied, total } => Stage::Copying { lag: Reverse(total.saturating_sub(copied)) },
            Next::Propose(shard, SplitStep::Count(_)) => Stage::Counting(shard),
            Next::Propose(_, SplitStep::Cut { .. }) => Stage::Cutting,
            Next::Finishing | Next::Done => Stage::Finishing,
        }
    }
}

pub(super) struct Progress {
    parent: String,
    child: String,
    furthest: Stage,
    last_gain: Instant,
    next_line: Instant,
    bar: Option<ProgressBar>,
}

impl Progress {
    pub(super) fn new(parent: ShardId, child: ShardId, now: Instant) -> Progress {
        let [parent, child] = [parent, child].map(cluster);
        Progress { parent, child, furthest: Stage::Following, last_gain: now, next_line: now, bar: None }
    }

    /// The time at which the split last advanced beyond its furthest stage.
    pub(super) fn last_gain(&self) -> Instant {
        self.last_gain
    }

    pub(super) fn observe(&mut self, next: Next, now: Instant) {
        match next {
            Next::Copying { copied, total } => self.show_copy(copied, total, now),
            _ => self.bar = None,
        }
        let stage = Stage::of(next);
        // A count that an earlier command began is finished first, however far the child lags.
        // Returning from it to copying is therefore progress.
        let resumes =
            matches!((self.furthest, stage), (Stage::Counting(ShardId(2..)), Stage::Copying { .. }));
        if stage > self.furthest || resumes {
            self.furthest = stage;
            self.last_gain = now;
            if stage == Stage::Cutting {
                print::note(format_args!("{} has caught up, and {} makes the cut", self.child, self.parent));
            }
        }
    }

    fn show_copy(&mut self, copied: u64, total: u64, now: Instant) {
        let template = "copying {wide_bar} {bytes}/{total_bytes}, {eta} left";
        let bar = self.bar.get_or_insert_with(|| bar(true, total, template).with_position(copied));
        bar.set_length(total);
        bar.set_position(copied);
        if bar.is_hidden() && self.next_line <= now {
            self.next_line = now + LINE_INTERVAL;
            print::note(format_args!("{} has copied {} of {}", self.child, bytes(copied), bytes(total)));
        }
    }

    /// Returns the cause and the remedy to report if the split is stuck at the step `next`.
    pub(super) fn obstacle(&self, next: Next) -> String {
        let Progress { parent, child, .. } = self;
        let stores_nothing = |name: &str| {
            format!("{name} does not store the next step; it needs a majority, and space on its disks")
        };
        match Stage::of(next) {
            Stage::Following => stores_nothing(child),
            Stage::Counting(shard) => stores_nothing(&cluster(shard)),
            Stage::Copying { lag } => format!(
                "{child} is {} behind {parent}, and does not gain on it; check its disks, its network and any cold \
                 directories, or lower the load on {parent}",
                bytes(lag.0)
            ),
            Stage::Cutting => format!(
                "{parent} cannot cut while transactions in doubt lock its named accounts, or while its disks are full; \
                 the clusters of these transactions must work"
            ),
            Stage::Finishing => format!(
                "{parent} has cut, and the accounts of {child} wait until it has copied the rest; check its disks and \
                 its network"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_copy_that_falls_behind_nor_a_repeated_cut_is_progress() {
        let begun = Instant::now();
        let mut progress = Progress::new(ShardId(1), ShardId(2), begun);
        let cut = Next::Propose(ShardId(1), SplitStep::Cut { child: ShardId(2), token: 1 });
        let steps = [
            (Next::Propose(ShardId(2), SplitStep::Count(2)), true, "does not store"),
            (Next::Copying { copied: 0, total: 100 }, true, "does not gain"),
            (Next::Copying { copied: 50, total: 160 }, false, "does not gain"),
            (Next::Copying { copied: 90, total: 170 }, true, "does not gain"),
            (cut, true, "in doubt"),
            (Next::Copying { copied: 170, total: 180 }, false, "does not gain"),
            (cut, false, "in doubt"),
            (Next::Finishing, true, "C1 has cut"),
        ];
        for (second, (next, gains, cause)) in (1..).zip(steps) {
            let now = begun + Duration::from_secs(second);
            progress.observe(next, now);
            assert_eq!(progress.last_gain() == now, gains, "step {second}");
            assert!(progress.obstacle(next).contains(cause), "step {second}");
        }
    }
}
