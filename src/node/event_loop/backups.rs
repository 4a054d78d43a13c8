//! Answers the requests of `bank backup`, on the thread for audits, and keeps what a server knows
//! about its backups.
//!
//! What must survive a restart is stored in the names of empty files: the times of the last backup
//! and of a followed one, the receipts of backups (J6), and whether the bank is secured (J15).

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::bank::Bank;
use crate::base::clock::Clock;
use crate::base::os::whole;
use crate::base::types::{Slot, Time};
use crate::journal::Inventory;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, NumberedWatch, Receipt};
use crate::transport::admin::backup_log::OpenLog;
use crate::transport::admin::status::Status;
use crate::wal::{Disk, FrozenDisk, FrozenFile, Overlay, SharedDisk, freeze, read_identity};

/// The prefix of the name of the file that records the time of the last backup.
const LAST_BACKUP_PREFIX: &str = "backup-";
/// The prefix of the name of the file that records up to when a followed backup is complete.
const FOLLOWED_PREFIX: &str = "followed-";
/// The maximum number of journal files that one answer lists.
const PAGE_FILES: usize = 8192;
/// The prefix of the names of receipts, which go on with a series and a number.
const RECEIPT_PREFIX: &str = "receipt-";
/// The number of series whose receipts a server keeps.
const MAX_RECEIPTS: usize = 256;
/// The name of the file that marks the directory of a server that requires TLS and logins.
const SECURED: &str = "secured";
/// The seconds by which the time of a followed backup changes before it is stored again.
const FOLLOWED_STEP: u64 = 10;
/// The time for which the report of one follower outranks the earlier times that others report.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// The seconds by which the time of a backup may be ahead of this server's clock.
const MAX_LEAD: u64 = 5;

/// What the event loop knows for backups and about them.
pub(super) struct BackupWatch {
    /// See [`Status::last_backup`].
    pub last: u64,
    /// See [`Status::followed_backup`].
    pub followed: u64,
    /// The last time at which a follower has reported `followed`.
    reported_at: Option<Time>,
    stored_followed: u64,
    pub numbered: NumberedWatch,
    /// The slot at which `numbered` was last compared with the state.
    watched: Slot,
}

impl BackupWatch {
    pub(super) fn start(disk: &impl Disk, bank: &Bank, wall: u64) -> BackupWatch {
        let followed = stored_time(disk, FOLLOWED_PREFIX);
        BackupWatch {
            last: last_backup(disk),
            followed,
            reported_at: None,
            stored_followed: followed,
            numbered: NumberedWatch::of(bank, wall, false),
            watched: bank.applied(),
        }
    }

    /// Notes the time at which the numbered accounts change, because they have no stamps (J14).
    pub(super) fn watch_numbered(&mut self, bank: &Bank, clock: &Clock) {
        let has_applied = std::mem::replace(&mut self.watched, bank.applied()) != bank.applied();
        if has_applied && bank.numbered_digest() != self.numbered.digest {
            self.numbered = NumberedWatch::of(bank, clock.wall_time(), true);
        }
    }

    /// Takes the report of a follower, in nanoseconds. Of several followers, the best one counts,
    /// but only while it keeps reporting. A follower can thus withdraw its own report.
    pub(super) fn note_followed(&mut self, now: Time, nanos: u64) {
        let seconds = Duration::from_nanos(nanos).as_secs().max(Status::NOTHING_FOLLOWED);
        if seconds >= self.followed || self.reported_at.is_none_or(|at| now.since(at) > REPORT_LIFETIME) {
            self.followed = seconds;
            self.reported_at = Some(now);
        }
    }

    /// Forgets the times that a clock has dated too late. They would pass for recent until this
    /// server's clock has reached them.
    pub(super) fn forget_future_times(&mut self, wall: u64) {
        let latest = Duration::from_nanos(wall).as_secs() + MAX_LEAD;
        if self.last > latest {
            self.last = 0;
        }
        if self.followed > latest {
            self.followed = Status::NOTHING_FOLLOWED;
        }
    }

    /// Returns the time of the followed backup, if it has changed enough to be stored again.
    pub(super) fn followed_to_store(&mut self) -> Option<u64> {
        let is_first = self.stored_followed == 0 && self.followed > 0;
        if !is_first && self.followed.abs_diff(self.stored_followed) < FOLLOWED_STEP {
            return None;
        }
        self.stored_followed = self.followed;
        Some(self.followed)
    }
}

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
        BackupRequest::Receipt { series, number } => BackupAnswer::Receipt(receipt(disk, series, number)?),
        BackupRequest::Head { .. }
        | BackupRequest::HeadWithDigests { .. }
        | BackupRequest::Events { .. }
        | BackupRequest::Numbered => {
            unreachable!("the event loop takes these answers from its state")
        }
    })
}

/// Returns the start time of the last backup in seconds since 1970, or 0 if the server has no
/// record of one.
pub(crate) fn last_backup(disk: &impl Disk) -> u64 {
    stored_time(disk, LAST_BACKUP_PREFIX)
}

/// Returns the receipt of `series`, after raising it durably to `number`.
fn receipt(disk: &impl Disk, series: u64, number: u64) -> io::Result<Receipt> {
    let (identity, _) = read_identity(disk).map_err(|e| io::Error::other(e.what()))?;
    let prefix = format!("{RECEIPT_PREFIX}{series:016x}-");
    let receipts = disk.list()?.into_iter().filter(|name| name.starts_with(RECEIPT_PREFIX));
    let (own, mut others): (Vec<_>, Vec<_>) = receipts.partition(|name| name.starts_with(&prefix));

    let stored = own.iter().filter_map(|name| name[prefix.len()..].parse().ok()).max();
    let disk_id = identity.incarnation as u64;
    if number <= stored.unwrap_or(0) {
        let has_dropped_none = others.len() < MAX_RECEIPTS;
        return Ok(Receipt { disk: disk_id, number: stored.or(has_dropped_none.then_some(0)) });
    }

    disk.create(&format!("{prefix}{number}"))?;
    disk.sync_dir()?;
    others.sort_by_cached_key(|name| disk.age(name).unwrap_or_default());
    for name in own.iter().chain(others.iter().skip(MAX_RECEIPTS - 1)) {
        disk.remove(name)?;
    }
    Ok(Receipt { disk: disk_id, number: Some(number) })
}

/// Whether the server of this directory required TLS and logins when it last started.
pub(crate) fn was_secured(disk: &impl Disk) -> bool {
    disk.list().is_ok_and(|names| names.iter().any(|name| name == SECURED))
}

/// Tells backups of this directory whether the bank is secured, as they may lack its configuration.
pub(super) fn record_security(disk: &impl Disk, is_secured: bool) {
    let changed = match (was_secured(disk), is_secured) {
        (false, true) => disk.create(SECURED).map(drop),
        (true, false) => disk.remove(SECURED),
        _ => return,
    };
    if let Err(e) = changed.and_then(|()| disk.sync_dir()) {
        log::warn!("only cluster.toml can tell a backup of this directory whether the bank is secured: {e}");
    }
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
