//! A *census* checks every few seconds that all files of a journal exist, with their beginnings and
//! ends (J10).
//!
//! A census does not read events. The keeper's background check does, but needs up to 36 hours for
//! all files, and in that time an operator could lose the same file on all servers.

use std::time::Duration;

use super::files::FileSpan;
use crate::base::types::Time;

/// The number of files that one step checks.
const BATCH_FILES: usize = 256;
/// The time between two steps. The first round does not wait, because the server is not ready until
/// that round ends.
const STEP_INTERVAL: Duration = Duration::from_millis(25);
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of the census in one directory. Each round goes from new files to old ones.
#[derive(Default)]
pub(super) struct Census {
    /// The start position of the file that this round has checked last. `None` between rounds.
    reached: Option<u64>,
    due: Time,
    has_finished_a_round: bool,
}

impl Census {
    /// The time at which the next step is due.
    pub(super) fn due(&self) -> Time {
        self.due
    }

    pub(super) fn is_between_rounds(&self) -> bool {
        self.reached.is_none()
    }

    pub(super) fn has_finished_a_round(&self) -> bool {
        self.has_finished_a_round
    }

    /// Selects the files of the next step from `files`, which are all files in ascending order.
    pub(super) fn next_batch(&self, files: impl DoubleEndedIterator<Item = FileSpan>) -> Vec<FileSpan> {
        let limit = self.reached.unwrap_or(u64::MAX);
        files.rev().skip_while(|file| file.start.position >= limit).take(BATCH_FILES).collect()
    }

    /// Records that the files from [`Census::next_batch`] have been checked.
    pub(super) fn advance(&mut self, now: Time, batch: &[FileSpan]) {
        self.reached = batch.get(BATCH_FILES - 1).map(|last| last.start.position);
        if self.reached.is_none() {
            self.has_finished_a_round = true;
            self.due = now + ROUND_INTERVAL;
        } else if self.has_finished_a_round {
            self.due = now + STEP_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::named::Anchor;

    #[test]
    fn each_round_has_every_file_once() {
        let at = |position| Anchor { position, ..Anchor::default() };
        for count in [0, 1, 255, 256, 257, 1000] {
            let files: Vec<FileSpan> =
                (0..count).map(|n| FileSpan { start: at(n), end: at(n + 1), is_damaged: false }).collect();
            let mut census = Census::default();
            for round in 1..=2 {
                let mut seen = Vec::new();
                let mut pause = Duration::ZERO;
                while pause < ROUND_INTERVAL {
                    assert_eq!(census.has_finished_a_round(), round > 1);
                    let now = census.due();
                    let batch = census.next_batch(files.iter().copied());
                    census.advance(now, &batch);
                    seen.extend(batch);
                    pause = census.due().since(now);
                }
                seen.reverse();
                assert_eq!(seen, files);
            }
        }
    }
}
