//! The rules for code that writes files.

use super::source::Source;
use super::{assert_sources_pass, bans, complaints};

/// `sync(2)` waits for every drive of the machine, even for one that the bank does not use.
fn check_syncs(source: &Source) -> Vec<String> {
    bans(source, &["rustix::fs::sync", "libc::sync"])
}

#[test]
fn nothing_waits_for_other_drives() {
    assert_sources_pass(check_syncs);
    assert_eq!(complaints(check_syncs, "src/base/os/flush.rs", "fn f() { rustix::fs::sync() }"), 1);
}
