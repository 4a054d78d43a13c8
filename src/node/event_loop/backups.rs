//! Answers the requests of `bank backup`, on the thread for audits.
//!
//! The time of the last backup is stored in the name of an empty file, so that its metric survives
//! a restart.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::base::os::whole;
use crate::base::types::Value;
use crate::journal::Inventory;
use crate::transport::admin::backup::{BLOCK_BYTES, BackupAnswer, BackupRequest, fingerprint};
use crate::transport::admin::backup_log::OpenLog;
use crate::wal::{Disk, FrozenDisk, FrozenFile, Overlay, SharedDisk, freeze, read_frozen, read_identity};

/// The prefix of the name of the file that records the time of the last backup.
const LAST_BACKUP_PREFIX: &str = "backup-";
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
        BackupRequest::Read { name, offset, length, unless } => {
            let bytes = read_frozen(disk, &name, offset, length.min(BLOCK_BYTES) as usize)?;
            match unless.is_some_and(|known| known == fingerprint(&bytes)) {
                true => BackupAnswer::Same,
                false => BackupAnswer::Bytes(Value(bytes.into())),
            }
        }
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
    })
}

/// Returns the start time of the last backup in seconds since 1970, or 0 if the server has no
/// record of one.
pub(crate) fn last_backup(disk: &impl Disk) -> u64 {
    disk.list().unwrap_or_default().iter().filter_map(|name| time_in(name)).max().unwrap_or(0)
}

fn time_in(name: &str) -> Option<u64> {
    name.strip_prefix(LAST_BACKUP_PREFIX)?.parse().ok()
}

/// Records a complete backup that began `age` ago. Returns its start time in seconds since 1970.
fn record_backup(disk: &impl Disk, age: Duration) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = now.saturating_sub(age).as_secs();
    let name = format!("{LAST_BACKUP_PREFIX}{seconds}");
    let stored = disk.list().and_then(|names| match names.iter().find(|name| time_in(name).is_some()) {
        Some(earlier) => disk.rename(earlier, &name),
        None => disk.create(&name).map(drop),
    });
    if let Err(e) = stored {
        log::warn!("the time of the last backup is lost at the next restart: {e}");
    }
    seconds
}
