//! The system calls that only Linux has.

mod procfs;

use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::SocketAddr as UnixAddr;
use std::path::Path;
use std::time::Duration;

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_getfl, fcntl_setfl, statfs};
use rustix::mm::{Advice, madvise};
use rustix::net::sockopt::set_tcp_user_timeout;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use rustix::thread::{CpuSet, disable_transparent_huge_pages, sched_getaffinity, sched_setaffinity};
use rustix::time::{
    DynamicClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec,
    clock_gettime_dynamic, timerfd_create, timerfd_settime,
};

pub(crate) use procfs::*;

// ---- files ----

/// Reserves disk space for the first `len` bytes of a file.
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
}

/// Starts to write a range to the disk, and does not wait. The next sync reports any failure.
pub(crate) fn begin_writeback(file: &File, offset: u64, len: u64) {
    // SAFETY: the descriptor is open, and the call takes no pointers.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset as i64, len as i64, libc::SYNC_FILE_RANGE_WRITE)
    };
}

/// Drops the clean pages of a file from the page cache. A refusal has no effect.
pub(crate) fn evict(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Writes out the dirty pages of the file system that holds `file`. Guarantees nothing.
pub(crate) fn write_back_file_system(file: &File) {
    let _ = rustix::fs::syncfs(file);
}

/// Turns `O_DIRECT` on or off. An error means that the file system does not support it.
pub(crate) fn set_direct_writes(file: &File, direct: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, direct);
    Ok(fcntl_setfl(file, flags)?)
}

pub(crate) fn is_tmpfs(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|system| system.f_type == libc::TMPFS_MAGIC)
}

/// Whether `dir` can be lost while `other` survives: `dir` is on tmpfs or in a container's writable
/// layer, and `other` is on another file system.
pub(crate) fn may_vanish_without(dir: &Path, other: &Path) -> bool {
    let device = |path: &Path| rustix::fs::stat(path).ok().map(|stat| stat.st_dev);
    let is_layer = statfs(dir).is_ok_and(|system| system.f_type == libc::OVERLAYFS_SUPER_MAGIC);
    (is_layer || is_tmpfs(dir)) && device(dir) != device(other)
}

// ---- sockets ----

/// The events for which a connection is registered.
pub(crate) const CONNECTION_EVENTS: Interest =
    Interest::READABLE.add(Interest::WRITABLE).add(Interest::PRIORITY);

/// Whether urgent data may have arrived. A read stops there, although more bytes follow.
pub(crate) fn may_have_urgent_data(event: &Event) -> bool {
    event.is_priority()
}

/// Creates an IPv4 socket that child processes do not inherit.
pub(crate) fn tcp_socket() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?)
}

/// Makes the kernel close a TCP connection whose peer acknowledges no data for `timeout`.
pub(crate) fn set_delivery_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    Ok(set_tcp_user_timeout(socket, u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX))?)
}

/// Returns the time since the last acknowledgement if TCP is retransmitting, and `None` otherwise.
pub(crate) fn unanswered_for(socket: BorrowedFd<'_>) -> Option<Duration> {
    let mut info: MaybeUninit<libc::tcp_info> = MaybeUninit::zeroed();
    let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the socket is open, and the system writes at most `size` bytes. Zeros are valid
    // for the rest.
    let info = unsafe {
        let buffer = info.as_mut_ptr().cast();
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &mut size);
        info.assume_init()
    };
    (info.tcpi_retransmits > 0).then(|| Duration::from_millis(info.tcpi_last_ack_recv.into()))
}

/// The beginning of the name of a temporary Unix socket. It has no file, so a full disk does not
/// matter.
pub(crate) const TEMPORARY_SOCKETS: &str = "@";

/// Returns the address of a Unix socket. A name that begins with `@` belongs to the abstract
/// namespace, not to a directory.
pub(crate) fn socket_of(name: &OsStr) -> io::Result<UnixAddr> {
    match name.as_bytes() {
        [b'@', rest @ ..] => UnixAddr::from_abstract_name(rest),
        _ => UnixAddr::from_pathname(name),
    }
}

// ---- memory ----

/// Asks for huge pages for a buffer that is aligned to them. A refusal has no effect.
pub(crate) fn advise_huge_pages(memory: &mut [u8]) {
    // SAFETY: the range belongs to a live allocation, and this advice does not change its content.
    let _ = unsafe { madvise(memory.as_mut_ptr().cast(), memory.len(), Advice::LinuxHugepage) };
}

/// Turns huge pages off for this process, if the kernel has any.
pub(crate) fn disable_huge_pages() {
    let _ = disable_transparent_huge_pages(true);
}

// ---- processes and threads ----

/// A pidfd, which keeps referring to its process even if the id is reused.
pub(super) struct ProcessHandle(OwnedFd);

impl ProcessHandle {
    pub(super) fn open(pid: Pid) -> Option<ProcessHandle> {
        pidfd_open(pid, PidfdFlags::empty()).ok().map(ProcessHandle)
    }

    pub(super) fn terminate(&self) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.0, Signal::TERM)?)
    }

    pub(super) fn ends_within(&self, timeout: Duration) -> bool {
        let mut poll = libc::pollfd { fd: self.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: one structure, which lives until the call returns.
        let ended = unsafe { libc::poll(&raw mut poll, 1, timeout.as_millis() as i32) };
        ended == 1
    }
}

/// Changes the name that `top -H`, `perf` and `gdb` show for this thread, to at most 15 bytes.
pub(crate) fn rename_thread(name: &str) -> io::Result<()> {
    Ok(rustix::thread::set_name(&CString::new(name)?)?)
}

/// Pins this thread to the `index`-th allowed core, modulo their number. `SCHED_BATCH` keeps it
/// from preempting other threads there.
pub(crate) fn pin_thread(index: usize) -> io::Result<()> {
    let allowed = sched_getaffinity(None)?;
    let cores: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect();
    let Some(core) = cores.get(index % cores.len().max(1)) else {
        return Err(io::Error::other("this process may not use any core"));
    };
    let mut only = CpuSet::new();
    only.set(*core);
    sched_setaffinity(None, &only)?;
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameters live until the call returns, and the call concerns only the calling
    // thread.
    match unsafe {
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_BATCH, &raw const parameters)
    } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

// ---- time ----

/// The time since the machine started, including the time for which it was suspended.
pub(crate) fn machine_uptime() -> Duration {
    let time = clock_gettime_dynamic(DynamicClockId::Boottime);
    time.map_or_else(|_| super::monotonic_time(), super::duration)
}

/// A timerfd that wakes the event loop with a precision of microseconds. The timeout of a poll has
/// only milliseconds.
pub(crate) struct Timer(OwnedFd);

impl Timer {
    pub(crate) fn new(registry: &Registry, token: Token) -> io::Result<Timer> {
        let fd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        registry.register(&mut SourceFd(&fd.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Timer(fd))
    }

    pub(crate) fn set(&self, after: Duration) -> io::Result<()> {
        // Zero would disarm the timer.
        let it_value = after.max(Duration::from_nanos(1)).try_into().map_err(io::Error::other)?;
        let spec = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &spec)?;
        Ok(())
    }
}
