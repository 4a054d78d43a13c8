//! The part of a backup that `bank backup --follow` adds: the events since the backup's images.
//!
//! ```text
//! followed/progress.json      the end of each shard's journal, with its hash and settled time
//! followed/shard-1.journal/   journal files that lead from the backup's own journal to that end
//! followed/lock               locked while a command follows the bank
//! ```
//!
//! Events are synced before `progress.json` names them, and bytes after the named ends mean nothing
//! (J13). The rest of the backup is complete without this directory. It is replaced independently,
//! by a renewal or by any other backup.
//!
//! The journal of a child begins with that of its parent, so its files begin only at its cut.

mod files;
mod replay;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

pub(super) use self::files::{Appender, are_intact, prune};
pub(super) use self::replay::{Rewound, rewind};
pub(crate) use self::replay::{Standing, catch_up};
use super::journal::{self, VerifiedJournal};
use super::manifest::{Manifest, crc};
use crate::bank::named::Anchor;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::os::{dirs, durable, whole};
use crate::base::shell::quoted;
use crate::base::types::ShardId;
use crate::journal::JournalCopy;
use crate::terminal::exit::CommandError;

const DIRECTORY: &str = "followed";
const PROGRESS: &str = "progress.json";
const DRAFT: &str = "progress.json.new";
const FORMAT: u32 = 1;

/// The directory of the followed part of `backup`.
pub(super) fn directory(backup: &Path) -> PathBuf {
    backup.join(DIRECTORY)
}

/// The directory of the followed events of one shard.
pub(super) fn events_dir(backup: &Path, shard: ShardId) -> PathBuf {
    journal::journal_dir(&directory(backup), shard)
}

/// Returns the error for a followed part that cannot be used. `what` names the file.
fn unusable(backup: &Path, what: impl std::fmt::Display) -> CommandError {
    CommandError::failure(format!(
        "{what}; if the bank still runs, `bank backup` into this directory fetches damaged events again; otherwise \
         use another copy, or stop the follower and move {} aside, which leaves the backup as it was at its last \
         image",
        quoted(&directory(backup))
    ))
}

/// The contents of `progress.json`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Progress {
    format: u32,
    /// Identifies the whole bank, as in the backup's manifest.
    pub cluster_id: String,
    /// The time at which the file was written, in seconds since 1970.
    written_at: u64,
    /// The text of `cluster.toml`, which may list other servers than the backup's own.
    pub configuration: String,
    /// The shards that have buckets, starting at D1.
    pub shards: Vec<FollowedShard>,
}

/// How far one shard has been followed. A majority of its servers has had this journal.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FollowedShard {
    pub end: Anchor,
    /// The journal up to `end` has every event of the shard up to this time, in nanoseconds.
    pub settled: u64,
    /// The level of the shard's rules, which may have risen since the backup's images.
    pub level: u32,
    /// For a child: its parent, and the position up to which their journals are equal.
    pub fork: Option<(ShardId, u64)>,
}

#[derive(Serialize, Deserialize)]
struct StoredProgress {
    /// The CRC-32C of the content as compact JSON.
    crc32c: u32,
    content: Progress,
}

impl Progress {
    pub(super) fn new(cluster_id: String, configuration: String, shards: Vec<FollowedShard>) -> Progress {
        let written_at = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        Progress { format: FORMAT, cluster_id, written_at, configuration, shards }
    }

    /// Reads and verifies the progress of a backup. Returns `None` if it was never followed.
    pub(super) fn read(backup: &Path) -> Result<Option<Progress>, CommandError> {
        let path = directory(backup).join(PROGRESS);
        let fail =
            |what: &dyn std::fmt::Display| unusable(backup, format_args!("{}: {what}", path.display()));

        // The file is written before any events, and the events are looked for before it is read.
        let is_journal = |name: &PathBuf| name.extension().is_some_and(|suffix| suffix == "journal");
        let has_events = dirs::names(&directory(backup)).is_ok_and(|names| names.iter().any(is_journal));
        let bytes = match whole::read(&path, whole::MANIFEST) {
            Err(e) if e.kind() == io::ErrorKind::NotFound && !has_events => return Ok(None),
            read => read.map_err(|e| fail(&e))?,
        };

        let StoredProgress { crc32c, content } =
            serde_json::from_slice(&bytes).map_err(|e| fail(&format_args!("damaged: {e}")))?;
        if crc(&content) != crc32c {
            return Err(fail(&"damaged: bad checksum"));
        }
        if content.format != FORMAT || content.level() > HIGHEST_LEVEL {
            let message = "it needs a later release; use the release that the bank's servers run";
            return Err(CommandError::failure(message).about(path.display()));
        }
        Ok(Some(content))
    }

    /// Replaces the file atomically and durably.
    pub(super) fn write(&self, backup: &Path) -> io::Result<()> {
        let stored = serde_json::to_vec(&StoredProgress { crc32c: crc(self), content: self.clone() })?;
        let dir = directory(backup);
        durable::replace(&dir.join(PROGRESS), &dir.join(DRAFT), 0o600, |mut file| file.write_all(&stored))
    }

    /// Checks that this is the progress of the backup with `manifest`.
    pub(super) fn check_origin(&self, backup: &Path, manifest: &Manifest) -> Result<(), CommandError> {
        if self.cluster_id == manifest.content.cluster_id {
            return Ok(());
        }
        Err(unusable(backup, format_args!("{}: it belongs to another bank", directory(backup).display())))
    }

    pub(super) fn shard(&self, shard: ShardId) -> Option<&FollowedShard> {
        self.shards.get(shard.index())
    }

    fn level(&self) -> u32 {
        self.shards.iter().map(|shard| shard.level).max().unwrap_or_default()
    }
}

/// The followed part of a backup, opened for reading.
pub(crate) struct Followed {
    backup: PathBuf,
    pub(super) progress: Progress,
    /// The directory with a shared lock, which keeps its files from being [pruned](prune).
    _reading: Option<File>,
}

impl Followed {
    /// Returns `None` if the backup was never followed. Call this before the backup's manifest is
    /// read, because the files that are pruned by then are in the journals of that manifest.
    pub(super) fn open(backup: &Path) -> Result<Option<Followed>, CommandError> {
        // Without locks, a reader may miss a file, and then refuses the backup.
        let reading = File::open(directory(backup)).ok().filter(|dir| dir.lock_shared().is_ok());
        let progress = Progress::read(backup)?;
        Ok(progress.map(|progress| Followed { backup: backup.into(), progress, _reading: reading }))
    }

    pub(crate) fn backup(&self) -> &Path {
        &self.backup
    }

    /// The number of shards that have been followed.
    pub(crate) fn shards(&self) -> usize {
        self.progress.shards.len()
    }

    /// Returns the configuration, unless a backup that began at `made_at` may have a newer one.
    pub(super) fn configuration_since(&self, made_at: Option<SystemTime>) -> Option<&String> {
        let made_at = made_at.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        (self.progress.written_at >= made_at.as_secs()).then_some(&self.progress.configuration)
    }

    /// Returns the copies that hold the journal of `shard` together with the backup's own files of
    /// that shard: its followed files, and all files of its ancestors.
    pub(super) fn copies(&self, mut shard: ShardId) -> Vec<JournalCopy> {
        let mut copies = vec![journal::files_in(&events_dir(&self.backup, shard))];
        while let Some((parent, fork)) = self.progress.shard(shard).and_then(|followed| followed.fork)
            && parent < shard
        {
            let followed = journal::files_in(&events_dir(&self.backup, parent));
            for mut copy in [journal::in_backup(&self.backup, parent), followed] {
                copy.inventory.files.retain(|file| file.position < fork);
                copies.push(copy);
            }
            shard = parent;
        }
        copies
    }

    /// Verifies the journal of `shard` up to its followed end, if it has one.
    pub(super) fn journal(&self, shard: ShardId) -> Result<Option<VerifiedJournal>, CommandError> {
        let Some(followed) = self.progress.shard(shard) else { return Ok(None) };
        let mut copies = self.copies(shard);
        copies.insert(0, journal::in_backup(&self.backup, shard));

        let journal = VerifiedJournal::new(copies, followed.end);
        journal.map(Some).map_err(|lost| unusable(&self.backup, format_args!("{shard}: {lost}")))
    }
}
