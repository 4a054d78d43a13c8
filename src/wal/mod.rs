//! A server's disk: a write-ahead log of everything that the protocol must not forget.
//!
//! The records of one turn (an iteration of the server's event loop) form a *group*, which is
//! written and synced once. The *sync point* identifies the last group that is known to be on disk.
//! It is stored in the file `mark`. Two rules decide what a restart may do with the log:
//!
//! * **W1 Torn tail.** Group g+1 is written only after the sync of group g has returned. Between
//!   the two, and before any answer is sent, the sync point advances to g; it is synced later. A
//!   restart may discard a group only if it is above the sync point and no record of a later group
//!   follows it: a crash interrupted its write, and it was never acknowledged. Its remains are
//!   overwritten with zeros and synced before the server answers anything.
//! * **W2 Damage.** Any other mismatch is damage: votes that other servers rely on may be lost. The
//!   server reports the damage, continues the chain of records after it, and *vouches* only for the
//!   slots in which it knows for certain how it voted (see `scan.rs` and `paxos/repair.rs`). A
//!   server that cannot prove its identity or its promise does not start (W3). Nothing is dropped
//!   silently.
//!
//! After a failed write or sync, the log refuses all further work. The kernel may have marked the
//! page clean, so a later successful sync proves nothing. For the same reason, recovery rewrites
//! everything above the sync point.
//!
//! The identity and the sync point are stored in two files each, see `metadata_copies.rs`.
//! `census.rs` replaces the files that a running server loses (W5).
//!
//! *Snapshots* limit what a restart reads and what the disk holds, see `snapshot.rs`. Recovery does
//! not need the segments before the older of two snapshots. They are kept as an audit log, up to a
//! limit.
//!
//! A full disk is not a failure: [`Wal::reserve`] detects it before anything is written, and
//! returns how many bytes still fit.
//!
//! Deliberately absent: threads and clocks. The simulator runs this code, and callers do their own
//! timing.

use std::io;

use crate::base::config::Topology;
use crate::base::types::ShardId;
use crate::base::types::{Ballot, Incarnation, Loss, NodeId, Origin, Slot, SnapshotInfo, Value};

mod ballots;
pub(crate) mod bulk;
mod census;
mod contents;
mod decided_reader;
mod direct;
mod disk;
mod format;
mod founding_level;
mod frozen_disk;
mod held_level;
mod memdisk;
mod metadata_copies;
mod newest;
mod overlay;
mod point_in_time_view;
mod preallocation;
mod recover;
mod retention;
mod scan;
mod snapshot;
mod stable_log;
mod survey;
mod sync_point;
mod witness_files;
mod writer;

pub use ballots::Ballots;
pub(crate) use census::{CensusStep, InMemory, MissingFiles};
pub(crate) use decided_reader::LogReader;
pub use decided_reader::{AuditEntry, DecidedReader};
use format::{OLDEST_VERSION, VERSION};

pub(crate) use disk::SharedDisk;
pub use disk::{Disk, DiskFile, DiskSpace, FileDisk, RealFile};
pub(crate) use frozen_disk::FrozenDisk;
pub(crate) use held_level::{check_hold, read_held_level};
pub(crate) use memdisk::MemFile;
pub use memdisk::{Kept, MemDisk, Unsynced};
pub(crate) use metadata_copies::SPARE;
pub use newest::StoredRecord;
pub(crate) use newest::newest_records;
pub use overlay::Overlay;
pub(crate) use point_in_time_view::freeze;
pub use point_in_time_view::{FrozenContent, FrozenFile};
pub(crate) use recover::expect_identity;
pub use recover::read_identity;
pub use retention::Retention;
pub use snapshot::Pieces;
pub(crate) use snapshot::newest_snapshot;
pub use stable_log::StableLog;
pub(crate) use survey::{DirectorySurvey, snapshot_pieces};
pub use survey::{FileFault, SurveyedRecord, survey};
pub use witness_files::WITNESS;
pub use writer::{CommitStats, Wal, holds_log, is_formatted};
pub(crate) use writer::{fatal_error, is_full};

/// The owner of a data directory. It is fixed when the directory is formatted, and checked at every
/// start.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct DirectoryIdentity {
    /// A random number that identifies the bank, and is equal on all servers.
    pub cluster_id: u128,
    pub topology: Topology,
    pub server: NodeId,
    pub shard: ShardId,
    /// A random number that identifies this formatting of the directory (W3).
    pub incarnation: u128,
    pub origin: Origin,
}

/// The identity that a server expects in its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpectedIdentity {
    /// `None` if any bank is accepted.
    pub cluster_id: Option<u128>,
    pub topology: Topology,
    pub server: NodeId,
}

/// The content of the log after a restart.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredLog {
    /// Identifies the disk (W3).
    pub incarnation: Incarnation,
    pub origin: Origin,
    /// The highest level of rules that is supported by the release that formatted all directories
    /// together, or 0.
    pub founding_level: u32,
    /// The highest promise, either explicit or implied by a vote.
    pub promised: Ballot,
    /// Every slot up to this one is decided. [`Wal::read`] returns the values of those after the
    /// snapshot.
    pub decided: Slot,
    /// The log lists the committed transactions up to this slot.
    pub commits_listed_to: Slot,
    /// The snapshot from which the state is restored. [`Wal::read`] returns the slots after it.
    pub snapshot: Option<SnapshotInfo>,
    /// The latest vote for each slot above `decided`, in order of slots. Empty if there was a loss.
    pub votes: Vec<(Slot, Ballot, Value)>,
    /// The remaining votes if damage destroyed some of them (W2).
    pub loss: Option<Loss>,
    /// A description of a discarded torn tail (W1), for the server's diagnostic log.
    pub torn: Option<String>,
    /// Descriptions of damage (W2), for the server's diagnostic log.
    pub damaged: Vec<String>,
}

/// The reason why a directory cannot be used. Each message is one line with the file, the problem
/// and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("{}; {}", self.what(), remedy(.source))]
    Io { file: String, doing: &'static str, source: io::Error },
    /// The directory was never formatted, or the formatting was interrupted.
    #[error(
        "identity: missing, this directory was never formatted; if the bank is new, format it once, with \
         bank node --format; if it replaces one that was lost, with bank node --rejoin"
    )]
    NotFormatted,
    /// The directory already holds a log or parts of one. Such a directory is never formatted.
    #[error("{file}: already here, and formatting would destroy a log; choose an empty directory")]
    AlreadyFormatted { file: String },
    /// The directory or the parameters cannot be used for another reason, which the text gives.
    #[error("{0}")]
    Unusable(String),
    /// A version of the format that this release does not read.
    #[error(
        "{file}: written in format version {found}, release {} reads versions {OLDEST_VERSION} to {VERSION}; \
         use a release that reads version {found}",
        env!("CARGO_PKG_VERSION")
    )]
    WrongVersion { file: String, found: u32 },
    /// The directory belongs to another server or bank. `field` names the difference.
    #[error(
        "{file}: belongs to {field} {found}, but this server was started for {field} {expected}; use the \
         directory or the configuration that fits"
    )]
    WrongIdentity { file: String, field: &'static str, found: String, expected: String },
    /// W2: the content is not what was written.
    #[error(
        "{}; keep this directory for inspection and do not start from it; bank node --rejoin starts the \
         server from an empty one",
        self.what()
    )]
    Damaged { file: String, offset: Option<u64>, what: String },
}

fn remedy(error: &io::Error) -> &'static str {
    match writer::is_full(error) {
        true => "the disk is full, free some space and start again",
        false => "check the disk and the directory's permissions",
    }
}

impl StorageError {
    /// Describes the problem without its remedy.
    pub(crate) fn what(&self) -> String {
        match self {
            StorageError::Damaged { file, offset: Some(offset), what } => {
                format!("{file} at offset {offset}: damaged: {what}")
            }
            StorageError::Damaged { file, offset: None, what } => format!("{file}: damaged: {what}"),
            StorageError::Io { file, doing, source } => format!("{file}: cannot {doing}: {source}"),
            other => other.to_string(),
        }
    }
}
