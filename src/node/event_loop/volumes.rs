//! Reports on a server's storage volumes: when each will be full, and any problem with the cold
//! directory, which holds old files of the journal.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::clocks::roughly;
use crate::base::os;
use crate::base::types::{NodeId, Time};
use crate::journal::cold::{ColdOptions, Volume, VolumeProblem};
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::status::{ColdStatus, VolumeStatus};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// A forecast needs samples from at least a quarter of an hour, and uses those of the last hour.
const MIN_SAMPLES: usize = 90;
const MAX_SAMPLES: usize = 360;
/// A disk is reported if it will be full within this time. The monitoring alert uses the same
/// limit.
const WARNING_TIME: Duration = Duration::from_secs(48 * 3600);

/// A file system is reported if less than a tenth of its inodes is free, and fewer than these.
const WARNING_INODES: u64 = 100_000;

/// The directories of a server that runs as a process.
#[derive(Clone, Default, Debug)]
pub struct Directories {
    pub data: Option<PathBuf>,
    pub cold: Option<ColdOptions>,
}

/// Forecasts when a file system will be full, from recent samples of its free bytes.
#[derive(Default)]
struct Forecast {
    samples: VecDeque<(Time, u64)>,
    bytes_per_second: u64,
}

impl Forecast {
    /// Adds a sample. `space` is the free and the total bytes, or `None` if they are unknown.
    fn add(&mut self, now: Time, space: Option<(u64, u64)>) {
        match space {
            Some((free, _)) => self.samples.push_back((now, free)),
            None => self.samples.clear(),
        }
        if self.samples.len() > MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.bytes_per_second = self.rate().unwrap_or(0);
    }

    /// Returns the rate at which free space shrinks, in bytes per second, or `None` if there are
    /// too few samples.
    ///
    /// Snapshots and merges use space temporarily, so each third of the samples is represented by
    /// its maximum of free space. The rate is based on the smaller of the two decreases between the
    /// thirds, so that one large file does not look like a trend.
    fn rate(&self) -> Option<u64> {
        if self.samples.len() < MIN_SAMPLES {
            return None;
        }
        let third = self.samples.len() / 3;
        let most_free =
            |n: usize| self.samples.iter().rev().skip(n * third).take(third).map(|(_, free)| *free).max();
        let late = most_free(0)?;
        let middle = most_free(1)?;
        let early = most_free(2)?;
        let lost = early.saturating_sub(middle).min(middle.saturating_sub(late));
        let two_thirds = self.samples[2 * third].0.since(self.samples[0].0);
        (2 * lost).checked_div(two_thirds.as_secs())
    }

    fn finding(&self, directory: &str, remedy: &str) -> Option<Finding> {
        let left = Duration::from_secs(self.samples.back()?.1.checked_div(self.bytes_per_second)?);
        (left < WARNING_TIME).then(|| {
            let text = format!(
                "at the current rate, the disk of its {directory} directory will be full in {}; {remedy}",
                roughly(left)
            );
            Finding::new(FindingKind::DiskFilling, text)
        })
    }
}

pub(super) struct Volumes {
    me: NodeId,
    data: Option<PathBuf>,
    cold: Option<Arc<Volume>>,
    data_forecast: Forecast,
    cold_forecast: Forecast,
    /// The available and the total inodes for the data directory, at the last sample.
    data_inodes: Option<(u64, u64)>,
    sample_due: Time,
    /// Whether the last log message about the cold directory reported a fault.
    has_logged_fault: bool,
}

impl Volumes {
    pub(super) fn new(me: NodeId, data: Option<PathBuf>, cold: Option<Arc<Volume>>) -> Volumes {
        Volumes {
            me,
            data,
            cold,
            data_forecast: Forecast::default(),
            cold_forecast: Forecast::default(),
            data_inodes: None,
            sample_due: Time::default(),
            has_logged_fault: false,
        }
    }

    /// Takes samples if they are due, and returns the current findings.
    pub(super) fn inspect(&mut self, now: Time) -> impl Iterator<Item = Finding> + use<> {
        if self.sample_due <= now {
            self.sample_due = now + SAMPLE_INTERVAL;
            self.data_forecast.add(now, self.data.as_deref().and_then(os::disk_space));
            self.data_inodes = self.data.as_deref().and_then(os::inodes);
            self.cold_forecast.add(now, self.cold.as_deref().and_then(Volume::space));
        }
        let cold_problem = self.cold.as_deref().and_then(cold_finding);
        let fault = cold_problem.as_ref().filter(|finding| finding.is(FindingKind::ColdUnavailable));
        match (std::mem::replace(&mut self.has_logged_fault, fault.is_some()), fault) {
            (false, Some(fault)) => log::warn!("{}: {}", self.me, fault.text),
            (true, None) => log::info!("{}: its cold directory works again", self.me),
            _ => {}
        }
        let remedy = match self.cold {
            Some(_) => "enlarge it, or lower --cold-after-hours",
            None => "enlarge it, or move old history to another volume with --cold-dir",
        };
        [
            cold_problem,
            self.data_forecast.finding("data", remedy),
            self.cold_forecast.finding("cold", "enlarge it"),
            inode_finding("data", self.data_inodes),
            inode_finding("cold", self.cold.as_deref().and_then(Volume::inodes)),
        ]
        .into_iter()
        .flatten()
    }

    /// Whether the file system of the data directory can take no further file.
    pub(super) fn lacks_inodes(&self) -> bool {
        self.data.as_deref().and_then(os::inodes).is_some_and(|(free, _)| free == 0)
    }

    pub(super) fn status(&self) -> VolumeStatus {
        let cold = self.cold.as_ref().map(|volume| ColdStatus {
            journal_bytes: volume.moved_bytes(),
            space: volume.space(),
            fill_rate: self.cold_forecast.bytes_per_second,
        });
        VolumeStatus { fill_rate: self.data_forecast.bytes_per_second, cold }
    }
}

fn inode_finding(directory: &str, inodes: Option<(u64, u64)>) -> Option<Finding> {
    let (free, _) = inodes.filter(|(free, total)| *free < WARNING_INODES.min(total / 10))?;
    let text = format!(
        "the disk of its {directory} directory has inodes for only {free} more files (see `df -i`); remove \
         unrelated files, or enlarge it"
    );
    Some(Finding::new(FindingKind::InodesLow, text))
}

/// Returns the finding about the cold directory, if there is one. It leaves the server ready,
/// because all servers may share one storage system.
fn cold_finding(volume: &Volume) -> Option<Finding> {
    let (kind, what) = match volume.problem()? {
        VolumeProblem::Unreadable(why) => (
            FindingKind::ColdUnavailable,
            format!(
                "cannot be used ({why}); requests under new keys still work, but old keys and old history need it; \
             mount its volume or correct its path, or see docs/runbooks.md#bankcolddirectory"
            ),
        ),
        VolumeProblem::Unwritable(why) => (
            FindingKind::ColdUnavailable,
            format!(
                "takes no files ({why}), so they stay in the data directory; enlarge or repair its volume"
            ),
        ),
        VolumeProblem::Slow => (
            FindingKind::ColdSlow,
            "is slow, and so are old keys and reads of old history; check its volume".into(),
        ),
    };
    Some(Finding::new(kind, format!("its cold directory {} {what}", volume.path().display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// Returns the warning after the given minutes, for a disk whose free space is a function of
    /// the second.
    fn warning(minutes: u64, free: impl Fn(u64) -> u64) -> Option<String> {
        let mut forecast = Forecast::default();
        for second in (0..=minutes * 60).step_by(10) {
            forecast.add(Time::default() + Duration::from_secs(second), Some((free(second), 0)));
        }
        forecast.finding("data", "").map(|finding| finding.text)
    }

    #[test]
    fn a_disk_that_fills_steadily_is_reported_with_its_time() {
        let steady = |second: u64| 20 * GB - 150_000 * second;
        let snapshots = |second: u64| steady(second) - GB * u64::from(second % 300 > 200);
        for text in [warning(120, steady), warning(120, snapshots)] {
            assert!(text.as_ref().is_some_and(|text| text.contains("will be full in 35 h")), "{text:?}");
        }
        assert_eq!(warning(10, steady), None, "too early to tell");
        assert_eq!(warning(120, |second| steady(second) + 20 * GB), None, "three days are left");
        assert_eq!(warning(120, |second| steady(second) + 5 * GB * (second / 7200)), None, "just enlarged");
    }

    #[test]
    fn the_last_tenth_of_the_inodes_is_reported_unless_it_is_plenty() {
        let inodes = [(0, 1000), (99, 1000), (100, 1000), (200_000, GB)];
        assert_eq!(
            inodes.map(|inodes| inode_finding("data", Some(inodes)).is_some()),
            [true, true, false, false]
        );
    }

    #[test]
    fn one_large_file_and_files_that_come_and_go_are_no_trend() {
        for minutes in (15..120).step_by(7) {
            assert_eq!(warning(minutes, |second| if second < 1000 { 20 * GB } else { GB }), None);
            assert_eq!(warning(minutes, |second| 2 * GB - second % 240 * 5_000_000), None);
        }
    }
}
