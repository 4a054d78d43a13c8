//! The part of a backup that `bank backup --follow` adds: the events since the backup's images.
//!
//! ```text
//! followed/progress.json      the end of each shard's journal, its settled time, and its digests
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

use std::fs::{self, File};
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
use crate::base::types::{ShardId, Slot};
use crate::base::vec_map::VecMap;
use crate::journal::JournalCopy;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::transport::admin::backup::StateDigests;

pub(super) const DIRECTORY: &str = "followed";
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
         image; a copy of a backup that is being followed is whole only if it was made under `flock DIR`",
        quoted(&directory(backup))
    ))
}

/// Returns the names of the directories with followed events.
fn journal_names(backup: &Path) -> Vec<PathBuf> {
    let mut names = dirs::names(&directory(backup)).unwrap_or_default();
    names.retain(|name| name.extension().is_some_and(|suffix| suffix == "journal"));
    names
}

/// Returns the ends of the followed events of `shards`, if their progress file is lost. The bank
/// must have these events before they are discarded (J6).
pub(super) fn ends_if_lost(backup: &Path, shards: impl Iterator<Item = ShardId>) -> VecMap<ShardId, Anchor> {
    if !matches!(Progress::load(backup), Err(ProgressFault::Lost(_))) {
        return VecMap::new();
    }
    shards.filter_map(|shard| Some((shard, files::last_event_end(backup, shard)?))).collect()
}

/// Removes the followed events if their progress file is lost. Call this only after a renewal,
/// whose journals have those events.
pub(super) fn discard_if_lost(backup: &Path) -> Result<(), CommandError> {
    if !matches!(Progress::load(backup), Err(ProgressFault::Lost(_))) {
        return Ok(());
    }

    let dir = directory(backup);
    let discard = || {
        for name in journal_names(backup) {
            fs::remove_dir_all(dir.join(name))?;
        }
        if dir.join(PROGRESS).exists() { durable::remove(&dir.join(PROGRESS)) } else { Ok(()) }
    };
    discard().or_failure(cannot_be("emptied", &dir))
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
    /// Stored beside the rest, where a command of wire version 19 ignores it.
    #[serde(skip)]
    pub unjournaled: Unjournaled,
}

/// What a follower has seen of the parts of a shard's state that it cannot copy.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Unjournaled {
    /// Those of the last followed state. Servers and followers of wire version 19 leave them
    /// unknown.
    pub digests: Option<StateDigests>,
    /// The slot of an image, and the time up to which its numbered accounts have stayed the same.
    pub as_in_image: Option<(Slot, u64)>,
}

impl FollowedShard {
    /// Whether the followed state is known to have no later numbered accounts than `image`.
    pub(super) fn has_numbered_of(&self, image: StateDigests) -> bool {
        self.unjournaled.digests.is_some_and(|own| own.slot <= image.slot || own.numbered == image.numbered)
    }

    /// Takes the settled time and the digests of a state that a majority has reached. `image` has
    /// the digests of the backup's image.
    pub(super) fn advance(
        &mut self,
        settled: u64,
        digests: Option<StateDigests>,
        image: Option<StateDigests>,
    ) {
        let before = *self;
        self.settled = self.settled.max(settled);
        // A later time with an earlier slot shows a rollback that has lost nothing of this backup.
        let has_earlier_slot =
            digests.zip(before.unjournaled.digests).is_some_and(|(new, old)| new.slot < old.slot);
        if has_earlier_slot && settled <= before.settled {
            return;
        }
        self.unjournaled.digests = digests;

        let Some(image) = image else { return };
        let is_as_in_image =
            |digests: Option<StateDigests>| digests.is_some_and(|own| own.numbered == image.numbered);
        // Accounts that have changed once do not count as unchanged again when they change back.
        let is_unbroken = match before.unjournaled.as_in_image {
            Some((slot, until)) if slot == image.slot => {
                until == before.settled && is_as_in_image(before.unjournaled.digests)
            }
            _ => true,
        };
        if is_unbroken && is_as_in_image(digests) {
            self.unjournaled.as_in_image = Some((image.slot, self.settled));
        }
    }
}

/// The reason why the progress file cannot be used.
enum ProgressFault {
    /// It is damaged or missing, so no hash verifies the followed events.
    Lost(String),
    Unreadable(io::Error),
    LaterRelease,
}

#[derive(Serialize, Deserialize)]
struct StoredProgress {
    /// The CRC-32C of the content as compact JSON.
    crc32c: u32,
    content: Progress,
    /// The checksum of `unjournaled`, which has an item for each shard. A follower of wire version
    /// 19 writes neither field.
    unjournaled_crc32c: Option<u32>,
    unjournaled: Option<Vec<Unjournaled>>,
}

impl Progress {
    pub(super) fn new(cluster_id: String, configuration: String, shards: Vec<FollowedShard>) -> Progress {
        let written_at = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        Progress { format: FORMAT, cluster_id, written_at, configuration, shards }
    }

    /// Reads and verifies the progress of a backup. Returns `None` if it was never followed.
    pub(super) fn read(backup: &Path) -> Result<Option<Progress>, CommandError> {
        let path = directory(backup).join(PROGRESS);
        Progress::load(backup).map_err(|fault| match fault {
            ProgressFault::Lost(what) => unusable(backup, format_args!("{}: {what}", path.display())),
            ProgressFault::Unreadable(error) => CommandError::failure(format!(
                "{}: {error}; make it readable, or stop the follower and move {} aside, which leaves the backup as it \
                 was at its last image",
                cannot_be("read", &path),
                quoted(&directory(backup))
            )),
            ProgressFault::LaterRelease => {
                let message = "it needs a later release; use the release that the bank's servers run";
                CommandError::failure(message).about(path.display())
            }
        })
    }

    fn load(backup: &Path) -> Result<Option<Progress>, ProgressFault> {
        // The file is written before any events, and the events are looked for before it is read.
        let has_events = !journal_names(backup).is_empty();
        let bytes = match whole::read(&directory(backup).join(PROGRESS), whole::MANIFEST) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound && !has_events => return Ok(None),
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::FileTooLarge) => {
                return Err(ProgressFault::Lost(e.to_string()));
            }
            Err(e) => return Err(ProgressFault::Unreadable(e)),
        };

        let StoredProgress { crc32c, mut content, unjournaled_crc32c, unjournaled } =
            serde_json::from_slice(&bytes).map_err(|e| ProgressFault::Lost(format!("damaged: {e}")))?;
        if crc(&content) != crc32c || unjournaled.as_ref().map(crc) != unjournaled_crc32c {
            return Err(ProgressFault::Lost("damaged: bad checksum".into()));
        }
        if content.format != FORMAT || content.level() > HIGHEST_LEVEL {
            return Err(ProgressFault::LaterRelease);
        }

        for (shard, unjournaled) in content.shards.iter_mut().zip(unjournaled.unwrap_or_default()) {
            shard.unjournaled = unjournaled;
        }
        Ok(Some(content))
    }

    /// Replaces the file atomically and durably.
    pub(super) fn write(&self, backup: &Path) -> io::Result<()> {
        let unjournaled = Vec::from_iter(self.shards.iter().map(|shard| shard.unjournaled));
        let stored = serde_json::to_vec(&StoredProgress {
            crc32c: crc(self),
            content: self.clone(),
            unjournaled_crc32c: Some(crc(&unjournaled)),
            unjournaled: Some(unjournaled),
        })?;
        let dir = directory(backup);
        durable::replace(&dir.join(PROGRESS), &dir.join(DRAFT), 0o600, |mut file| file.write_all(&stored))
    }

    /// Checks that this is the progress of the backup with `manifest`.
    pub(super) fn check_origin(&self, backup: &Path, manifest: &Manifest) -> Result<(), CommandError> {
        if self.cluster_id == manifest.content.cluster_id {
            return Ok(());
        }
        let what =
            "it belongs to another bank than the rest of the backup; stop the follower, and move it aside";
        Err(CommandError::failure(what).about(directory(backup).display()))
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
