//! The counterparts of Linux's calls on any Unix, such as macOS. The Linux version of each item
//! says what it is for.
//!
//! A hint that has no counterpart does nothing, a question has no answer, and any other call is
//! refused. Callers handle all three on Linux too, where a kernel or a file system may lack a call.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::SocketAddr as UnixAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mio::event::Event;
use mio::{Interest, Registry, Token};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketType, socket};
use rustix::process::Pid;

use super::Memory;
use super::process::ps;

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(ErrorKind::Unsupported, "only Linux supports that"))
}

// ---- files ----

pub(crate) fn allocate(_file: &File, _len: u64) -> io::Result<()> {
    unsupported()
}

pub(crate) fn begin_writeback(_file: &File, _offset: u64, _len: u64) {}

pub(crate) fn evict(_file: &File) {}

pub(crate) fn write_back_file_system(_file: &File) {}

pub(crate) fn set_direct_writes(_file: &File, direct: bool) -> io::Result<()> {
    if direct { unsupported() } else { Ok(()) }
}

pub(crate) fn is_tmpfs(_dir: &Path) -> bool {
    false
}

pub(crate) fn may_vanish_without(_dir: &Path, _other: &Path) -> bool {
    false
}

// ---- sockets ----

pub(crate) const CONNECTION_EVENTS: Interest = Interest::READABLE.add(Interest::WRITABLE);

/// No event reports urgent data, so it is always possible.
pub(crate) fn may_have_urgent_data(_event: &Event) -> bool {
    true
}

pub(crate) fn tcp_socket() -> io::Result<OwnedFd> {
    let socket = socket(AddressFamily::INET, SocketType::STREAM, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    Ok(socket)
}

pub(crate) fn set_delivery_timeout(_socket: BorrowedFd<'_>, _timeout: Duration) -> io::Result<()> {
    unsupported()
}

pub(crate) fn unanswered_for(_socket: BorrowedFd<'_>) -> Option<Duration> {
    None
}

/// `TMPDIR` may be too long, because the path of a socket has at most about 100 bytes.
pub(crate) const TEMPORARY_SOCKETS: &str = "/tmp/";

pub(crate) fn socket_of(name: &OsStr) -> io::Result<UnixAddr> {
    UnixAddr::from_pathname(name)
}

// ---- memory and the machine ----

pub(crate) fn advise_huge_pages(_memory: &mut [u8]) {}

pub(crate) fn disable_huge_pages() {}

pub(crate) fn cpu_model() -> Option<String> {
    None
}

pub(crate) fn total_memory() -> Option<u64> {
    None
}

pub(crate) fn available_memory() -> Option<u64> {
    None
}

// ---- processes and threads ----

pub(crate) fn memory_of(_pid: u32) -> Option<Memory> {
    None
}

pub(crate) fn open_descriptors() -> Option<u64> {
    None
}

pub(crate) fn threads_of(_pid: u32) -> Vec<(String, u64)> {
    Vec::new()
}

pub(crate) fn thread_cpu_ns() -> Option<u64> {
    None
}

pub(crate) fn command_lines() -> Vec<(u32, Vec<OsString>)> {
    let describe = |line: &str| {
        let (pid, command) = line.trim_start().split_once(' ')?;
        Some((pid.parse().ok()?, words(command)))
    };
    let listing = ps(&["-A", "-ww", "-o", "pid=", "-o", "args="]);
    let listing = listing.inspect_err(|e| log::warn!("running servers cannot be found without `ps`: {e}"));
    listing.unwrap_or_default().lines().filter_map(describe).collect()
}

/// Splits a command line that `ps` has joined with spaces. The value of a flag extends to the next
/// flag, because a path may contain spaces.
fn words(command: &str) -> Vec<OsString> {
    let mut parts = command.split(" --");
    let mut words: Vec<OsString> = parts.next().unwrap_or_default().split(' ').map(Into::into).collect();
    for part in parts {
        words.extend(format!("--{part}").splitn(2, ' ').map(OsString::from));
    }
    words
}

/// The working directory of another process is unknown.
pub(crate) fn path_in_process(_pid: u32, path: &Path) -> Option<PathBuf> {
    path.is_absolute().then(|| path.into())
}

pub(super) enum ProcessHandle {}

impl ProcessHandle {
    pub(super) fn open(_pid: Pid) -> Option<ProcessHandle> {
        None
    }

    pub(super) fn terminate(&self) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn ends_within(&self, _timeout: Duration) -> bool {
        match *self {}
    }
}

pub(crate) fn rename_thread(_name: &str) -> io::Result<()> {
    unsupported()
}

pub(crate) fn pin_thread(_index: usize) -> io::Result<()> {
    unsupported()
}

// ---- time ----

/// On macOS, the monotonic clock keeps running while the machine sleeps.
pub(crate) fn machine_uptime() -> Duration {
    super::monotonic_time()
}

pub(crate) enum Timer {}

impl Timer {
    pub(crate) fn new(_registry: &Registry, _token: Token) -> io::Result<Timer> {
        unsupported()
    }

    pub(crate) fn set(&self, _after: Duration) -> io::Result<()> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_value_of_a_flag_keeps_its_spaces() {
        let words = super::words("bank node --data-dir /my  bank/S1 --format");
        assert_eq!(words, ["bank", "node", "--data-dir", "/my  bank/S1", "--format"]);
    }
}
