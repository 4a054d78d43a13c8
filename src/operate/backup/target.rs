//! The output directory of `bank backup` or `bank restore`. Its contents appear only when they are
//! complete, and only their owner can read them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::manifest::MANIFEST;
use crate::base::os::{dirs, durable, flush};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};

/// The suffix of a directory that is still being filled.
pub(super) const PARTIAL: &str = ".partial";
/// The directory that an empty file system has in its root.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// Calls `fill` on a staging directory, makes the result private and durable, and moves it to `to`,
/// which must be new or empty. After a failure, the staging directory is removed.
///
/// A new directory is filled under another name, and then renamed. An existing directory may be the
/// root of a volume, which a rename cannot replace, so its contents are prepared in a subdirectory
/// and then moved up.
pub(super) fn fill<T>(
    to: &Path,
    fill: impl FnOnce(&Path) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let exists = to.is_dir();
    let partial = check(to)?;
    let parent = dirs::parent(&partial);
    let made = durable::create_dirs(parent).and_then(|()| durable::create_new_private_dir(&partial));
    made.or_failure(cannot_be("made", &partial))?;
    let done = fill(&partial).and_then(|done| {
        seal(&partial).or_failure(cannot_be("synced", &partial))?;
        let moved = if exists { move_up(&partial, to) } else { durable::rename(&partial, to) };
        moved.or_failure(cannot_be("renamed", to))?;
        Ok(done)
    });
    if done.is_err() {
        // The original error matters more than a failure to clean up.
        let _ = fs::remove_dir_all(&partial);
    }
    done
}

/// Checks that [`fill`] may use the directory `to`. Returns the path of the staging directory in
/// which it prepares the contents.
pub(crate) fn check(to: &Path) -> Result<PathBuf, CommandError> {
    let exists = to.is_dir();
    let partial = if exists {
        to.join(PARTIAL)
    } else {
        // Going through the components drops a trailing slash.
        let mut name = to.components().collect::<PathBuf>().into_os_string();
        name.push(PARTIAL);
        name.into()
    };
    if partial.exists() {
        let what = if exists { "remove it and the rest of the incomplete backup" } else { "remove it first" };
        let message = format!("left by an attempt that was interrupted; {what}");
        return Err(CommandError::failure(message).about(partial.display()));
    }
    let is_used = || dirs::names(to).map(|names| names.iter().any(|name| name != Path::new(LOST_AND_FOUND)));
    if to.is_file() || exists && is_used().or_failure(cannot_be("read", to))? {
        return Err(CommandError::failure("already there; name a new or empty directory").about(to.display()));
    }
    Ok(partial)
}

/// Makes a file, or a directory and everything in it, private and durable.
pub(super) fn seal(path: &Path) -> io::Result<()> {
    let is_dir = path.is_dir();
    if is_dir {
        for name in &dirs::names(path)? {
            seal(&path.join(name))?;
        }
    }
    fs::set_permissions(path, Permissions::from_mode(if is_dir { 0o700 } else { 0o600 }))?;
    flush::path(path)
}

/// Moves the contents of `partial` to its parent `to`. The manifest is moved last, because its
/// presence marks a backup as usable.
fn move_up(partial: &Path, to: &Path) -> io::Result<()> {
    let mut names = dirs::names(partial)?;
    names.sort_by_key(|name| name == Path::new(MANIFEST));
    for name in &names {
        durable::rename(&partial.join(name), &to.join(name))?;
    }
    fs::remove_dir(partial)?;
    flush::path(to)
}
