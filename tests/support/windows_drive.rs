//! A library for `LD_PRELOAD` that stands in for the Windows drives of WSL2, where an open file
//! does not survive its rename. It aborts a process that renames a file that it has open, or a
//! directory with such a file, so that no handling of errors can hide the mistake.
//!
//! ```text
//! rustc --edition 2024 --crate-type cdylib tests/support/windows_drive.rs -o target/drive.so
//! LD_LIBRARY_PATH="$PWD/target" LD_PRELOAD=drive.so make run
//! ```

use std::ffi::{CStr, OsStr, c_char, c_int};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Makes `renameat` resolve a path like `rename`.
const AT_FDCWD: c_int = -100;

unsafe extern "C" {
    fn renameat(from_dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char) -> c_int;
}

/// Returns a file at or below `path` that this process has open.
fn open_file_in(path: &OsStr) -> Option<PathBuf> {
    let path = fs::canonicalize(path).ok()?;
    let descriptors = fs::read_dir("/proc/self/fd").ok()?.flatten();
    descriptors.flat_map(|descriptor| fs::read_link(descriptor.path())).find(|open| open.starts_with(&path))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the caller passes two C strings.
    let path = OsStr::from_bytes(unsafe { CStr::from_ptr(from) }.to_bytes());
    if let Some(open) = open_file_in(path) {
        eprintln!("W8: {} is renamed while {} is open", path.display(), open.display());
        std::process::abort();
    }
    // SAFETY: as above.
    unsafe { renameat(AT_FDCWD, from, AT_FDCWD, to) }
}
