//! The directory of a backup that is updated in place: each backup atomically replaces the previous
//! one (J6).
//!
//! ```text
//! .partial/   the files that differ, while they are written. Readers ignore it.
//! next/       the same directory once it is complete. Its files hide those of the same name.
//! ```
//!
//! A single rename, from `.partial` to `next`, therefore replaces the backup. The files in `next`
//! are then moved to their final paths; if that is interrupted, the following backup finishes it.
//! An empty file in `next` marks a file that is to be removed.
//!
//! Whoever changes a backup holds a shared lock on its directory. An exclusive one, as in
//! `flock DIR tar ...`, therefore pauses all changes while another program copies the files.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::followed;
use super::manifest::MANIFEST;
use super::target::{LOST_AND_FOUND, PARTIAL, seal};
use crate::base::os::{dirs, durable, flush};
use crate::base::shell::quoted;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::wal::{Disk, FileDisk, RealFile};

const NEXT: &str = "next";

/// A backup directory, locked so that only this process writes to it.
pub(super) struct BackupDir {
    pub dir: PathBuf,
    /// The directory for new files. Its subdirectories may have files of an interrupted attempt.
    pub partial: PathBuf,
    _lock: FileDisk,
    _unpaused: Option<File>,
}

/// The reason why a backup was not made.
pub(super) enum UpdateError {
    /// The directory holds something that this bank must not replace, so no retry helps (J6).
    Foreign(CommandError),
    Failed(CommandError),
}

impl From<CommandError> for UpdateError {
    fn from(error: CommandError) -> UpdateError {
        UpdateError::Failed(error)
    }
}

impl From<UpdateError> for CommandError {
    fn from((UpdateError::Foreign(error) | UpdateError::Failed(error)): UpdateError) -> CommandError {
        error
    }
}

/// Checks that `dir` is new or empty, holds a backup, or has been claimed by a follower.
pub(super) fn check_contents(dir: &Path) -> Result<(), UpdateError> {
    if !dir.exists() {
        return Ok(());
    }

    let names = dirs::names(dir).or_usage(cannot_be("read", dir))?;
    let ours = [LOST_AND_FOUND, PARTIAL, FileDisk::LOCK, followed::DIRECTORY].map(Path::new);
    let is_empty = names.iter().all(|name| ours.contains(&name.as_path()));
    let is_followed = followed::directory(dir).join(FileDisk::LOCK).exists();

    match LayeredDir::of(dir, "").open(MANIFEST) {
        Ok(_) => Ok(()),
        Err(e) if is_missing(&e) && (is_empty || is_followed) => Ok(()),
        Err(e) if is_missing(&e) => {
            let what = "holds something else; name a new or empty directory, or that of an earlier backup";
            Err(UpdateError::Foreign(CommandError::usage(what).about(dir.display())))
        }
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
            let remedy = format!(
                "if another user made the last backup, give it to this one with `chown -R USER {}`",
                quoted(dir)
            );
            Err(CommandError::usage(format!("{e}; {remedy}")).into())
        }
        Err(e) => Err(CommandError::usage(e).into()),
    }
}

impl BackupDir {
    /// Creates `dir` if necessary, and locks it. It must have passed [`check_contents`]. This also
    /// finishes an interrupted replacement, and removes leftover files from the top level of
    /// `.partial`.
    pub(super) fn open(dir: &Path) -> Result<BackupDir, CommandError> {
        durable::create_private_dirs(dir).or_usage(cannot_be("made", dir))?;
        // On a volume without such locks, nobody can ask for a pause either.
        let unpaused = File::open(dir).ok().filter(|dir| dir.lock_shared().is_ok());
        let lock = lock(dir).map_err(|e| match e.kind() {
            io::ErrorKind::ResourceBusy => {
                CommandError::usage("another backup is being written there; wait until it has finished")
                    .about(dir.display())
            }
            _ => CommandError::usage(e),
        })?;
        let backup_dir =
            BackupDir { dir: dir.into(), partial: dir.join(PARTIAL), _lock: lock, _unpaused: unpaused };
        let prepare = || {
            seal(&dir.join(FileDisk::LOCK))?;
            backup_dir.move_next()?;
            durable::create_private_dirs(&backup_dir.partial)?;
            let paths =
                dirs::names(&backup_dir.partial)?.into_iter().map(|name| backup_dir.partial.join(name));
            paths.filter(|path| !path.is_dir()).try_for_each(fs::remove_file)
        };
        prepare().or_usage(cannot_be("written", dir))?;
        Ok(backup_dir)
    }

    /// Replaces the backup with the new files.
    pub(super) fn commit(&self) -> Result<(), CommandError> {
        let replace = || {
            seal(&self.partial)?;
            durable::rename(&self.partial, &self.dir.join(NEXT))?;
            self.move_next()
        };
        replace().or_failure(cannot_be("written", &self.dir))
    }

    /// Removes the new files.
    pub(super) fn discard(&self) {
        // Ignore a failure: the error that led here matters more, and the next backup tries again.
        let _ = fs::remove_dir_all(&self.partial);
    }

    /// Moves the files in the directory `next`, if there is one, to their final paths.
    fn move_next(&self) -> io::Result<()> {
        let next = self.dir.join(NEXT);
        if next.exists() { merge(&next, &self.dir) } else { Ok(()) }
    }
}

/// Locks the directory of a backup. If the backup is followed, this waits for the lock, because its
/// renewals and a scheduled job must take turns.
fn lock(dir: &Path) -> io::Result<FileDisk> {
    loop {
        match FileDisk::open_backup(dir) {
            Err(e) if e.kind() == io::ErrorKind::ResourceBusy && followed::directory(dir).is_dir() => {
                File::open(dir.join(FileDisk::LOCK))?.lock_shared()?;
            }
            locked => return locked,
        }
    }
}

/// Moves the contents of `from` into `to`, and removes `from`. An empty file in `from` deletes the
/// file of that name in `to`.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    for name in dirs::names(from)? {
        let from = from.join(&name);
        let to = to.join(&name);
        if from.is_dir() && to.is_dir() {
            merge(&from, &to)?;
        } else if from.is_file() && from.metadata()?.len() == 0 {
            fs::remove_file(to).or_else(|e| if is_missing(&e) { Ok(()) } else { Err(e) })?;
            fs::remove_file(from)?;
        } else {
            fs::rename(from, to)?;
        }
    }
    flush::path(to)?;
    fs::remove_dir(from)
}

fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// A read view of one directory of a backup, in which the files that are still in `next` hide those
/// at their final paths.
pub(crate) struct LayeredDir {
    next: FileDisk,
    base: FileDisk,
}

impl LayeredDir {
    pub(super) fn of(backup: &Path, subdirectory: &str) -> LayeredDir {
        let [next, base] =
            [&backup.join(NEXT), backup].map(|dir| FileDisk::open_read_only(dir.join(subdirectory)));
        LayeredDir { next, base }
    }
}

/// `next` is tried first, so a file that is being moved out of it is still found.
impl Disk for LayeredDir {
    type File = RealFile;

    fn open(&self, name: &str) -> io::Result<RealFile> {
        self.next.open(name).or_else(|e| if is_missing(&e) { self.base.open(name) } else { Err(e) })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = match (self.next.list(), self.base.list()) {
            (Err(e), other) | (other, Err(e)) if is_missing(&e) => other?,
            (next, base) => [next?, base?].concat(),
        };
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        self.base.create(name)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.base.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.base.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.base.sync_dir()
    }
}
