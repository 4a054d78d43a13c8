//! Checks by names and sizes that a followed backup has all the files that a restore needs (J13).
//!
//! Writes to a removed file succeed, so nothing else would notice the loss before the restore.

use std::path::Path;

use crate::base::types::ShardId;
use crate::journal::JournalCopy;
use crate::operate::backup::followed::{self, FollowedShard};
use crate::operate::backup::manifest::Manifest;
use crate::operate::backup::place::LayeredDir;
use crate::operate::backup::{journal, read_settings};
use crate::terminal::exit::CommandError;
use crate::wal::{Disk, DiskFile};

/// Checks the files that `manifest` lists.
pub(super) fn check_images(backup: &Path, manifest: &Manifest) -> Result<(), CommandError> {
    read_settings(backup, manifest)?;

    for stored in &manifest.content.shards {
        let file = LayeredDir::of(backup, "").open(&stored.file);
        if file.and_then(|file| file.len()).map_err(CommandError::failure)? != stored.bytes {
            return Err(
                CommandError::failure("it has the wrong size").about(backup.join(&stored.file).display())
            );
        }

        let shard = ShardId(stored.shard);
        let decided = manifest.decided(shard).unwrap_or_default().1.position;
        let end = manifest.image(shard).map_or(decided, |image| image.journal_bytes);
        check_covers(&journal::in_backup(backup, shard), 0, end)?;
    }
    Ok(())
}

/// Checks the followed events of `shard` that the backup's own journal lacks. With `verifies`, this
/// also reads them.
pub(super) fn check_events(
    backup: &Path,
    manifest: &Manifest,
    shard: ShardId,
    followed: &FollowedShard,
    verifies: bool,
) -> Result<(), CommandError> {
    let decided = manifest.decided(shard).unwrap_or_default().1.position;
    let from = decided.max(followed.fork.map_or(0, |(_, position)| position));
    let dir = followed::events_dir(backup, shard);
    check_covers(&journal::files_in(&dir), from, followed.end.position)?;

    if verifies && !followed::are_intact(backup, shard, from, followed.end) {
        return Err(CommandError::failure(format!("{} has damaged events", dir.display())));
    }
    Ok(())
}

/// Checks that files with intact headers hold the journal from the position `from` to `end`.
fn check_covers(copy: &JournalCopy, from: u64, end: u64) -> Result<(), CommandError> {
    let mut reached = from;
    for file in copy.inventory.files.iter().filter(|file| file.start.is_some()) {
        if file.position <= reached {
            reached = reached.max(file.positions().end);
        }
    }

    match &copy.failure {
        _ if reached >= end => Ok(()),
        Some(error) => Err(CommandError::failure(error)),
        None => Err(CommandError::failure(format!("{} lacks the journal from byte {reached} on", copy.name))),
    }
}
