//! Forces written data onto the drive. Every sync of the bank goes through this module.
//!
//! On macOS, `fsync` leaves data in the drive's cache, and only `F_FULLFSYNC` makes it durable. The
//! standard library's `sync_data` and `sync_all` issue that call.
//!
//! `make test` runs dozens of servers at once, and a laptop's drive does one flush at a time. The
//! tests therefore skip the flushes, which only a power failure could reveal. That takes both an
//! unoptimised build and a variable that names the consequence, so an installed bank always
//! flushes.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::LazyLock;

/// Whether this process skips its flushes.
pub(crate) fn is_skipped() -> bool {
    static IS_REQUESTED: LazyLock<bool> = LazyLock::new(|| {
        std::env::var_os("BANK_TEST_FLUSHES").is_some_and(|value| value == "skip-and-risk-losing-data")
    });
    env!("OPT_LEVEL") == "0" && *IS_REQUESTED
}

/// Makes the content of a file durable.
pub(crate) fn data(file: &File) -> io::Result<()> {
    if is_skipped() { Ok(()) } else { file.sync_data() }
}

/// Makes a file or a directory durable, with its metadata.
pub(crate) fn all(file: &File) -> io::Result<()> {
    if is_skipped() { Ok(()) } else { file.sync_all() }
}

/// Like [`all`], but accepts a directory that its file system cannot sync, as in the shared
/// folders of a virtual machine. That is good enough for everything but a server's data.
pub(crate) fn where_supported(file: &File) -> io::Result<()> {
    match all(file) {
        Err(e) if is_unsupported(&e) && file.metadata()?.is_dir() => Ok(()),
        synced => synced,
    }
}

/// Like [`where_supported`], for the file or directory at `path`.
pub(crate) fn path(path: &Path) -> io::Result<()> {
    where_supported(&File::open(path)?)
}

/// Whether a sync has failed because the file system does not offer it, and not because of a fault.
pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    let codes = [libc::EINVAL, libc::ENOSYS, libc::ENOTSUP, libc::EOPNOTSUPP];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Writes out what any program has left in the page cache for the file system of `dir`. A build
/// leaves hundreds of megabytes there, which would slow down the syncs of a measurement. Other file
/// systems are left alone, because one of them may be slow or hang.
pub(crate) fn page_cache(dir: &Path) {
    if !is_skipped()
        && let Ok(dir) = File::open(dir)
    {
        super::write_back_file_system(&dir);
    }
}
