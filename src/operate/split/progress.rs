//! Shows the progress of a split, and notices when there is none.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::bank::command::SplitStep;
use crate::bank::named::split_plan::NextStep;
use crate::base::types::ShardId;
use crate::terminal::print;
use crate::terminal::print::layout::{bytes, cluster};
use crate::terminal::print::progress::bar;

/// The time between two progress lines about the copy, if no progress bar can be shown.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// A wait for contact is shown once it has lasted this long.
const CONTACT_DELAY: Duration = Duration::from_secs(2);

/// The stage that a split has reached. Later stages compare greater. In `Copying`, `lag` is the
/// number of bytes that the child has yet to copy, so a smaller lag compares greater too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SplitStage {
    Following,
    AwaitingContact,
    Copying { lag: Reverse<u64> },
    Counting(ShardId),
    Cutting,
    Finishing,
}

impl SplitStage {
    fn of(next: NextStep) -> SplitStage {
        match next {
            NextStep::Propose(_, SplitStep::Follow(_) | SplitStep::FollowRestored { .. }) => {
                SplitStage::Following
            }
            NextStep::AwaitingContact => SplitStage::AwaitingContact,
            NextStep::Copying { copied, total } => {
                SplitStage::Copying { lag: Reverse(total.saturating_sub(copied)) }
            }
            NextStep::Propose(shard, SplitStep::Count(_)) => SplitStage::Counting(shard),
            NextStep::Propose(_, SplitStep::Cut { .. }) => SplitStage::Cutting,
            NextStep::Finishing | NextStep::Done => SplitStage::Finishing,
        }
    }
}

pub(super) struct SplitProgress {
    parent: String,
    child: String,
    furthest: SplitStage,
    last_gain: Instant,
    next_line: Instant,
    bar: Option<ProgressBar>,
    /// Whether the last step was to begin the copy.
    has_just_begun: bool,
}

impl SplitProgress {
    pub(super) fn new(parent: ShardId, child: ShardId, now: Instant) -> SplitProgress {
        let [parent, child] = [parent, child].map(cluster);
        SplitProgress {
            parent,
            child,
            furthest: SplitStage::Following,
            last_gain: now,
            next_line: now,
            bar: None,
            has_just_begun: false,
        }
    }

    /// The time at which the split last advanced beyond its furthest stage.
    pub(super) fn last_gain(&self) -> Instant {
        self.last_gain
    }

    pub(super) fn observe(&mut self, next: NextStep, now: Instant) {
        match next {
            NextStep::Copying { copied, total } => self.show_copy(copied, total, now),
            NextStep::AwaitingContact if self.last_gain + CONTACT_DELAY <= now && self.next_line <= now => {
                self.bar = None;
                self.next_line = now + LINE_INTERVAL;
                print::note(format_args!("waiting, because {}", self.obstacle(next)));
            }
            _ => self.bar = None,
        }
        let stage = SplitStage::of(next);
        // A count that an earlier command began is finished first, however far the child lags.
        // Returning from it to copying is therefore progress.
        let resumes = matches!(
            (self.furthest, stage),
            (SplitStage::Counting(ShardId(2..)), SplitStage::Copying { .. })
        );
        if stage > self.furthest || resumes {
            self.furthest = stage;
            self.last_gain = now;
            if stage == SplitStage::Cutting {
                print::note(format_args!(
                    "{} has caught up, and {} starts the cutover",
                    self.child, self.parent
                ));
            }
        }
    }

    /// Shows a copy that has begun and caught up between two polls. `next` is the step after it.
    pub(super) fn show_short_copy(&mut self, next: NextStep, copied: u64, total: u64, now: Instant) {
        let stage = SplitStage::of(next);
        let had_begun = std::mem::replace(&mut self.has_just_begun, stage == SplitStage::Following);
        if had_begun && !matches!(stage, SplitStage::Following | SplitStage::Copying { .. }) {
            self.show_copy(copied.min(total), total, now);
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
    pub(super) fn obstacle(&self, next: NextStep) -> String {
        let SplitProgress { parent, child, .. } = self;
        let stores_nothing = |name: &str| {
            format!(
                "{name} has not committed the next step of the split; it needs a majority, and space on \
                 its disks"
            )
        };
        match SplitStage::of(next) {
            SplitStage::Following => stores_nothing(child),
            SplitStage::AwaitingContact => format!(
                "{child} gets no answer from {parent}; check the network between them, and their client addresses"
            ),
            SplitStage::Counting(shard) => stores_nothing(&cluster(shard)),
            SplitStage::Copying { lag } => format!(
                "{child} is {} behind {parent}, and is not catching up; check its disks, its network and any cold \
                 directories, or lower the load on {parent}",
                bytes(lag.0)
            ),
            SplitStage::Cutting => format!(
                "{parent} cannot start the cutover while transactions in doubt lock its named accounts, or \
                 while its disks are full; the clusters of these transactions must work"
            ),
            SplitStage::Finishing => format!(
                "{parent} has done the cutover, and the accounts of {child} are unavailable until it has \
                 copied the rest; check its disks and its network"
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
        let mut progress = SplitProgress::new(ShardId(1), ShardId(2), begun);
        let cut = NextStep::Propose(ShardId(1), SplitStep::Cut { child: ShardId(2), token: 1 });
        let steps = [
            (NextStep::Propose(ShardId(2), SplitStep::Count(2)), true, "has not committed the next step"),
            (NextStep::Copying { copied: 0, total: 100 }, true, "not catching up"),
            (NextStep::Copying { copied: 50, total: 160 }, false, "not catching up"),
            (NextStep::Copying { copied: 90, total: 170 }, true, "not catching up"),
            (cut, true, "in doubt"),
            (NextStep::Copying { copied: 170, total: 180 }, false, "not catching up"),
            (cut, false, "in doubt"),
            (NextStep::Finishing, true, "C1 has done the cutover"),
        ];
        for (second, (next, gains, cause)) in (1..).zip(steps) {
            let now = begun + Duration::from_secs(second);
            progress.observe(next, now);
            assert_eq!(progress.last_gain() == now, gains, "step {second}");
            assert!(progress.obstacle(next).contains(cause), "step {second}");
        }
    }
}
