//! The switch of the planted bugs. It exists only in the copy of the sources that `make mutants`
//! builds.
//!
//! `PLANTED_BUG` names the bugs that are on, with commas between them. If `PLANTED_REACHED` names a
//! file, the bugs whose functions run are appended to it, which shows the checks that can catch
//! one.

use std::io::Write;

/// Each planted function calls this once, and keeps the result.
pub(crate) fn is_on(bug: &str) -> bool {
    if let Some(path) = std::env::var_os("PLANTED_REACHED")
        && let Ok(mut file) = std::fs::File::options().create(true).append(true).open(path)
    {
        let _ = file.write_all(format!("{bug}\n").as_bytes());
    }
    std::env::var("PLANTED_BUG").is_ok_and(|bugs| bugs.split(',').any(|name| name == bug))
}
