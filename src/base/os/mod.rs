//! The calls that differ between operating systems.
//!
//! `linux` and `portable` have the same items. The build script selects the first with
//! `linux_calls`, unless the system is another one or the feature `portable` is on. No call that
//! only Linux has is needed for correctness, so a refusal must never fail the bank.

pub(crate) mod dirs;
pub(crate) mod durable;
pub(crate) mod flush;
#[cfg(linux_calls)]
mod linux;
#[cfg(not(linux_calls))]
mod portable;
mod process;
pub(crate) mod whole;

use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, Timespec, clock_gettime};

#[cfg(linux_calls)]
use linux as system;
#[cfg(not(linux_calls))]
use portable as system;
pub(crate) use process::Process;
pub(crate) use system::*;

/// The memory of a process, in bytes.
pub(crate) struct Memory {
    pub mapped: u64,
    pub resident: u64,
    /// The most that was ever resident.
    pub peak: u64,
}

fn duration(time: Timespec) -> Duration {
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn monotonic_time() -> Duration {
    duration(clock_gettime(ClockId::Monotonic))
}

/// Turns Nagle's algorithm off. A refusal only delays small writes.
pub(crate) fn send_without_delay(socket: impl AsFd) {
    let _ = sockopt::set_tcp_nodelay(socket, true);
}

/// Raises the limit of file descriptors as far as allowed, and returns the limit in effect.
pub(crate) fn raise_descriptor_limit() -> u64 {
    /// macOS may report no maximum, and still refuse more than this.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // `None` means unlimited.
    let number = |limit: Option<u64>| limit.unwrap_or(u64::MAX);
    let mut higher = [maximum, Some(OPEN_MAX)].into_iter().filter(|limit| number(*limit) > number(current));
    let granted =
        higher.find(|limit| setrlimit(Resource::Nofile, Rlimit { current: *limit, maximum }).is_ok());
    number(granted.unwrap_or(current))
}

/// The name and the release of the kernel.
pub(crate) fn kernel() -> String {
    let names = rustix::system::uname();
    format!("{} {}", names.sysname().to_string_lossy(), names.release().to_string_lossy())
}

/// The average load of the last minute.
pub(crate) fn load_average() -> Option<f64> {
    let mut load = 0.0;
    // SAFETY: the system writes at most one number.
    let written = unsafe { libc::getloadavg(&raw mut load, 1) };
    (written == 1).then_some(load)
}

/// The available and the total inodes of the file system that holds a directory, if it has a limit.
pub(crate) fn inodes(dir: &Path) -> Option<(u64, u64)> {
    rustix::fs::statvfs(dir).ok().map(|fs| (fs.f_favail, fs.f_files)).filter(|(_, total)| *total > 0)
}

/// The available and the total bytes of the file system that holds a directory.
pub(crate) fn disk_space(dir: &Path) -> Option<(u64, u64)> {
    let fs = rustix::fs::statvfs(dir).ok()?;
    Some((fs.f_bavail.saturating_mul(fs.f_frsize), fs.f_blocks.saturating_mul(fs.f_frsize)))
}
