//! Writes the files and directories of commands, so that they survive a power failure (W7).
//!
//! That takes two syncs: one for a file's content, and one for its name in the directory. Every
//! function here returns after both, unless the file system cannot sync directories. Servers write
//! through `wal::Disk` instead, which insists on both, and lets many changes share a sync.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use super::{dirs, flush};

/// Creates or overwrites a file that the user has named, which may also be a link, a pipe or a
/// terminal.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content.as_ref())?;
    if !file.metadata()?.is_file() {
        return Ok(());
    }

    flush::all(&file)?;
    sync_name(&fs::canonicalize(path).unwrap_or_else(|_| path.into()))
}

/// Creates a file with `mode`, and has `fill` write it. An existing file is an error.
pub(crate) fn create(path: &Path, mode: u32, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    create_and_close(path, mode, fill)?;
    sync_name(path)
}

/// Like [`create`], but replaces any file at `path` atomically. The new file is called `draft`
/// until it is complete.
pub(crate) fn replace(
    path: &Path,
    draft: &Path,
    mode: u32,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    // The draft of an interrupted attempt may be there.
    let _ = fs::remove_file(draft);

    let replaced = create_and_close(draft, mode, fill).and_then(|()| rename(draft, path));
    if replaced.is_err() {
        let _ = fs::remove_file(draft);
    }
    replaced
}

/// Copies a file with its permissions.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    flush::path(to)?;
    sync_name(to)
}

/// Renames a file or a directory, whose content must be durable already. Nothing in it may be open.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_name(to)?;
    if dirs::parent(from) == dirs::parent(to) { Ok(()) } else { sync_name(from) }
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    sync_name(path)
}

/// Creates `dir` and its parents, as far as they are missing.
pub(crate) fn create_dirs(dir: &Path) -> io::Result<()> {
    create_dirs_with_mode(dir, 0o777)
}

/// Like [`create_dirs`], but only their owner can enter the new directories.
pub(crate) fn create_private_dirs(dir: &Path) -> io::Result<()> {
    create_dirs_with_mode(dir, 0o700)
}

/// Creates a directory that only its owner can enter. An existing one is an error.
pub(crate) fn create_new_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(dir)?;
    sync_name(dir)
}

fn create_dirs_with_mode(dir: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();

    DirBuilder::new().recursive(true).mode(mode).create(dir)?;
    missing.into_iter().try_for_each(sync_name)
}

fn create_and_close(path: &Path, mode: u32, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    fill(&file)?;
    flush::all(&file)
}

/// Syncs the directory that holds `path`.
fn sync_name(path: &Path) -> io::Result<()> {
    match File::open(dirs::parent(path)) {
        // A user may write to a directory without the right to read it, and then cannot sync it.
        Err(e) if e.kind() == ErrorKind::PermissionDenied => Ok(()),
        dir => flush::where_supported(&dir?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_takes_output_although_it_cannot_be_synced() {
        write(Path::new("/dev/null"), "text").expect("it is writable");
    }

    #[test]
    fn a_failed_replacement_leaves_only_the_old_file() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let [path, draft] = ["file", "draft"].map(|name| dir.path().join(name));
        write(&path, "old")?;

        assert!(replace(&path, &draft, 0o600, |_| Err(ErrorKind::StorageFull.into())).is_err());
        assert_eq!((fs::read_to_string(&path)?.as_str(), draft.exists()), ("old", false));
        Ok(())
    }
}
