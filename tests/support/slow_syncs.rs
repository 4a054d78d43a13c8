//! A library for `LD_PRELOAD` that makes syncs slow, and skips the real ones.
//!
//! ```text
//! rustc --edition 2024 --crate-type cdylib tests/support/slow_syncs.rs -o target/slow_syncs.so
//! export LD_LIBRARY_PATH="$PWD/target"
//! LD_PRELOAD=slow_syncs.so SYNC_MS=30 SYNC_LOCK=target/drive make run
//! ```
//!
//! | variable | meaning |
//! |---|---|
//! | `SYNC_MS` | The duration of each sync. |
//! | `SYNC_LOCK` | A file. All processes that name it share a drive that does one sync at a time. |
//! | `SYNC_SWITCH` | A file. Syncs are slow only while it exists. |
//! | `SYNC_DIR` | A name, such as `S1`. Only syncs inside a directory with that name are slow. |
//! | `SYNC_LOG` | A file. It gets a line for each file and name that a sync makes durable. |
//! | `SYNC_SHARED` | A directory. It and those below it refuse syncs with `EINVAL`. |

use std::env::{var, var_os};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

/// Logs a file as `INODE LENGTH`, and each entry of a directory as `INODE/NAME INODE`.
fn log_sync(descriptor: i32, log: &Path) -> io::Result<()> {
    let path = format!("/proc/self/fd/{descriptor}");
    let synced = fs::metadata(&path)?;
    let mut lines = format!("{} {}\n", synced.ino(), synced.len());
    if synced.is_dir() {
        for entry in fs::read_dir(&path)?.flatten() {
            lines += &format!("{}/{} {}\n", synced.ino(), entry.file_name().display(), entry.ino());
        }
    }
    File::options().append(true).create(true).open(log)?.write_all(lines.as_bytes())
}

const EINVAL: i32 = 22;

unsafe extern "C" {
    fn __errno_location() -> *mut i32;
}

fn is_shared_folder(descriptor: i32) -> bool {
    let Some(shared) = var_os("SYNC_SHARED").and_then(|dir| fs::canonicalize(dir).ok()) else { return false };
    fs::read_link(format!("/proc/self/fd/{descriptor}")).is_ok_and(|path| path.starts_with(shared) && path.is_dir())
}

#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: i32) -> i32 {
    if is_shared_folder(descriptor) {
        // SAFETY: this is the address of the thread's `errno`.
        unsafe { *__errno_location() = EINVAL };
        return -1;
    }
    if let Some(log) = var_os("SYNC_LOG") {
        log_sync(descriptor, log.as_ref()).expect("a writable log");
    }
    if var_os("SYNC_SWITCH").is_some_and(|switch| !Path::new(&switch).exists()) {
        return 0;
    }
    if let Some(name) = var_os("SYNC_DIR") {
        let path = fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap_or_default();
        if !path.iter().any(|part| part == name) {
            return 0;
        }
    }
    // The process may be out of descriptors, which must not fail its sync.
    let drive = var_os("SYNC_LOCK").and_then(|path| File::create(path).ok());
    let _ = drive.as_ref().map(File::lock);
    let ms = var("SYNC_MS").ok().and_then(|ms| ms.parse().ok()).unwrap_or(0);
    std::thread::sleep(Duration::from_millis(ms));
    let _ = drive.as_ref().map(File::unlock);
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(descriptor: i32) -> i32 {
    fsync(descriptor)
}
