//! Writes the files of a bank's secrets, and keeps other users of the machine away from files.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use super::certificate::require;
use super::error::{SecurityError, io_error};
use crate::base::os::durable;

/// The mode of a file that other users of the machine cannot read.
pub(crate) const SECRET: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;
/// The bits of a mode that apply to every user of the machine.
pub(super) const OTHERS: u32 = 0o007;

/// An exclusive lock on the files in a directory. Dropping it releases the lock.
#[must_use]
pub(crate) struct SecretsLock {
    _directory: File,
}

/// Locks `dir`, waiting until no other command changes its files. If two commands read `users.toml`
/// at the same time, the later one would otherwise undo the change of the earlier one.
///
/// # Errors
///
/// The directory cannot be opened or locked.
pub(crate) fn lock(dir: &Path) -> Result<SecretsLock, SecurityError> {
    require(dir, super::CREATE)?;
    // The files themselves are replaced, so a lock on one of them would not last.
    let directory = File::open(dir).map_err(io_error(dir, "locked"))?;
    directory.lock().map_err(io_error(dir, "locked"))?;
    Ok(SecretsLock { _directory: directory })
}

/// Restricts a file or directory to its owner, if every user of the machine has access to it. One
/// that is shared only with its group stays as it is.
///
/// # Errors
///
/// `path` does not exist, or belongs to another user.
pub(crate) fn keep_private(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.mode();
    match mode & OTHERS {
        0 => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(mode & !0o077)),
    }
}

/// Replaces a file atomically, or creates it with `mode`. A replaced file keeps its owner and
/// permissions, as far as [`inherit`] allows.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), SecurityError> {
    let written = durable::replace(path, &path.with_extension("new"), mode, |mut file| {
        if let Ok(old) = fs::metadata(path) {
            inherit(file, &old, mode)?;
        }
        file.write_all(text.as_bytes())
    });
    written.map_err(io_error(path, "written"))
}

/// Gives `file` the owner, group and mode of the `old` file that it replaces, because root often
/// changes the files of a server that runs as another user. `default_mode` is the mode that a new
/// file would get.
///
/// A secret to which all users had access becomes private. If the owner cannot be kept, that is an
/// error unless all users have access to the new file.
fn inherit(file: &File, old: &Metadata, default_mode: u32) -> io::Result<()> {
    let is_secret = default_mode == SECRET;
    let mode = if is_secret && old.mode() & OTHERS != 0 { SECRET } else { old.mode() & 0o777 };
    // The group matters only if it has access.
    let group = (mode & 0o070 != 0).then_some(old.gid());
    if let Err(e) = fchown(file, Some(old.uid()), group)
        && mode & OTHERS == 0
    {
        let user = old.uid();
        let group = old.gid();
        let why =
            format!("it must keep its owner {user}:{group} ({e}); run this command as that user or as root");
        return Err(io::Error::new(e.kind(), why));
    }
    file.set_permissions(Permissions::from_mode(mode))
}
