//! A library for `LD_PRELOAD` that makes syncs slow, and skips the real ones.
//!
//! ```text
//! rustc --edition 2024 --crate-type cdylib tests/support/slow_syncs.rs -o target/slow_syncs.so
//! LD_PRELOAD=$PWD/target/slow_syncs.so SYNC_MS=30 SYNC_LOCK=target/drive make run
//! ```
//!
//! | variable | meaning |
//! |---|---|
//! | `SYNC_MS` | The duration of each sync. |
//! | `SYNC_LOCK` | A file. All processes that name it share a drive that does one sync at a time. |
//! | `SYNC_SWITCH` | A file. Syncs are slow only while it exists. |

use std::env::{var, var_os};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

#[unsafe(no_mangle)]
extern "C" fn fsync(_descriptor: i32) -> i32 {
    if var_os("SYNC_SWITCH").is_some_and(|switch| !Path::new(&switch).exists()) {
        return 0;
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
