//! The reports of servers about added clusters and splits.

use serde::{Deserialize, Serialize};

use crate::bank::named::{CopyFault, SplitStatus};
use crate::base::config::{Placement, Roster};
use crate::base::types::ShardId;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::status::Status;
use crate::wal::DiskSpace;

/// A server's view of its shard's buckets, and of the clusters of the bank.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GrowthStatus {
    pub split: SplitStatus,
    /// The number of clusters in the configuration with which the server started.
    pub listed_clusters: u16,
}

/// The answer to [`AdminCommand::Split`](super::command::AdminCommand::Split).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SplitReport {
    /// The state before the requested step. `None` unless the server leads and is up to date.
    pub status: Option<SplitStatus>,
    /// The space in the server's data directory, if its shard has no buckets yet.
    pub space: Option<DiskSpace>,
    /// Whether the server leads a child, and has just had an answer from the parent. It is sent
    /// beside the report.
    #[serde(skip)]
    pub hears_parent: bool,
}

impl GrowthStatus {
    /// Returns a finding if the shard's copy of its parent has failed permanently.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let copy = self.split.copy?;
        let parent = copy.parent.shard.0;
        let fault = copy.fault?;
        let text = format!("its copy of C{parent} has stopped: {fault}; {}", remedy(fault));
        Some(Finding::new(FindingKind::CopyFailed, text))
    }
}

/// Returns the fraction of all buckets that `shard` owns, from 0 to 1.
pub(crate) fn share(status: &SplitStatus, shard: ShardId) -> f64 {
    f64::from(status.map.buckets(shard).len()) / f64::from(Placement::BUCKETS)
}

/// Formats a fraction as a percentage, such as `12.5 %`.
pub(crate) fn percent(share: f64) -> String {
    format!("{} %", (share * 1000.0).round() / 10.0)
}

/// The remedy for a failed copy.
pub(crate) fn remedy(fault: CopyFault) -> &'static str {
    match fault {
        CopyFault::Differs => "run `bank audit`, and see docs/operating/growing.md",
        CopyFault::FoundedAgain => "start it on its earlier disks, or use `bank recover`",
    }
}

/// Returns the highest number of joined clusters that any of `statuses` reports (G2), or 0 if none
/// reports one.
pub(crate) fn joined_clusters<'a>(statuses: impl IntoIterator<Item = &'a Status>) -> u16 {
    let counts = statuses.into_iter().filter_map(|status| Some(status.growth.as_ref()?.split.clusters));
    counts.max().unwrap_or(0)
}

/// Returns an error message if a cluster that has joined is missing from `roster`, the clusters in
/// a configuration file.
pub(crate) fn outdated_file<'a>(
    roster: &Roster,
    statuses: impl IntoIterator<Item = &'a Status>,
) -> Option<String> {
    let joined = joined_clusters(statuses);
    let listed = roster.clusters();
    (joined > listed).then(|| {
        format!(
            "C{} is missing from this configuration; use the file that the last `bank add` wrote",
            listed + 1
        )
    })
}
