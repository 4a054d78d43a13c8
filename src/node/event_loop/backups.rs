//! Answers the requests of `bank backup`, on the thread for audits.
//!
//! The times of the last backup and of a followed backup are stored in the names of empty files, so
//! that their metrics survive a restart.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::base::os::whole;
use crate::journal::Inventory;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::backup_log::OpenLog;
use crate::wal::{Disk, FrozenDisk, FrozenFile, Overlay, SharedDisk, freeze, read_identity};

/// The prefix of the name of the file that records the time of the last backup.
const LAST_BACKUP_PREFIX: &str = "backup-";
/// The prefix of the name of the file that records up to when a followed backup is complete.
const FOLLOWED_PREFIX: &str = "followed-";
/// The maximum number of journal files that one answer lists.
const PAGE_FILES: usize = 8192;

/// The log that one connection froze most recently: its files as they were at that time. It is
/// opened by the first request that reads it.
#[derive(Default)]
pub(super) struct FrozenLog {
    files: Option<Vec<FrozenFile>>,
    opened: Option<OpenLog<Overlay<FrozenDisk>>>,
}

impl FrozenLog {
    fn open(&mut self, disk: &impl SharedDisk) -> io::Result<&mut OpenLog<Overlay<FrozenDisk>>> {
        if let Some(files) = self.files.take() {
            let disk = Overlay::new(FrozenDisk::on(disk.clone(), files));
            let (identity, _) = read_identity(&disk).map_err(|e| io::Error::other(e.what()))?;
            self.opened = Some(OpenLog::open(disk, identity)?);
        }
        self.opened.as_mut().ok_or_else(|| {
            io::Error::other("no backup is in progress on this connection; run the command again")
        })
    }
}

/// Answers one request of a backup. `users` is the path of `users.toml`, in a secured bank.
pub(super) fn answer(
    disk: &impl SharedDisk,
    users: Option<&Path>,
    request: BackupRequest,
    log: &mut FrozenLog,
) -> io::Result<BackupAnswer> {
    Ok(match request {
        BackupRequest::Freeze => {
            // Drop the earlier log first, so that it cannot be mistaken for the current one if
            // freezing fails.
            *log = FrozenLog::default();
            let files = freeze(disk).map_err(|e| io::Error::other(e.what()))?;
            BackupAnswer::Frozen(log.files.insert(files).clone())
        }
        BackupRequest::Log(request) => BackupAnswer::Log(log.open(disk)?.answer(request)?),
        BackupRequest::Journal { from } => {
            let later = Inventory::of(disk)?.files.into_iter().filter(|file| file.position >= from);
            BackupAnswer::Journal(later.take(PAGE_FILES).collect())
        }
        BackupRequest::Users => {
            BackupAnswer::Users(match users.map(|path| whole::read_text(path, whole::USERS)) {
                Some(Err(e)) if e.kind() == io::ErrorKind::NotFound => None,
                text => text.transpose()?,
            })
        }
        BackupRequest::Done { age } => BackupAnswer::Noted(record_backup(disk, age)),
        BackupRequest::Head { .. } | BackupRequest::Events { .. } => {
            unreachable!("the event loop takes these answers from its state")
        }
    })
}

/// Returns the start time of the last backup in seconds since 1970, or 0 if the server has no
/// record of one.
pub(crate) fn last_backup(disk: &impl Disk) -> u64 {
    stored_time(disk, LAST_BACKUP_PREFIX)
}

/// Like [`last_backup`], for the time up to which a followed backup is complete.
pub(super) fn followed_backup(disk: &impl Disk) -> u64 {
    stored_time(disk, FOLLOWED_PREFIX)
}

pub(super) fn record_followed_backup(disk: &impl Disk, seconds: u64) {
    store_time(disk, FOLLOWED_PREFIX, seconds);
}

/// Records a complete backup that began `age` ago. Returns its start time in seconds since 1970.
fn record_backup(disk: &impl Disk, age: Duration) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = now.saturating_sub(age).as_secs();
    store_time(disk, LAST_BACKUP_PREFIX, seconds);
    seconds
}

fn time_in(name: &str, prefix: &str) -> Option<u64> {
    name.strip_prefix(prefix)?.parse().ok()
}

fn stored_time(disk: &impl Disk, prefix: &str) -> u64 {
    disk.list().unwrap_or_default().iter().filter_map(|name| time_in(name, prefix)).max().unwrap_or(0)
}

fn store_time(disk: &impl Disk, prefix: &str, seconds: u64) {
    let name = format!("{prefix}{seconds}");
    let stored =
        disk.list().and_then(|names| match names.iter().find(|name| time_in(name, prefix).is_some()) {
            Some(earlier) => disk.rename(earlier, &name),
            None => disk.create(&name).map(drop),
        });
    if let Err(e) = stored {
        log::warn!("the time of the last backup is lost at the next restart: {e}");
    }
}
