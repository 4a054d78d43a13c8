//! Stops a process that is not a child of this one, and waits for its end.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::system::ProcessHandle;

/// The interval between checks of a process that has no handle.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A process, identified by a handle if the system grants one, and otherwise by its id.
pub(crate) struct Process {
    pid: Pid,
    handle: Option<ProcessHandle>,
}

impl Process {
    pub(crate) fn open(pid: u32) -> Option<Process> {
        let pid = Pid::from_raw(pid.try_into().ok()?)?;
        Some(Process { pid, handle: ProcessHandle::open(pid) })
    }

    pub(crate) fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Asks the process to stop.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        match &self.handle {
            Some(handle) => handle.terminate(),
            None => Ok(kill_process(self.pid, Signal::TERM)?),
        }
    }

    pub(crate) fn ends_within(&self, timeout: Duration) -> bool {
        if let Some(handle) = &self.handle {
            return handle.ends_within(timeout);
        }
        let begun = Instant::now();
        while !self.has_ended() {
            if begun.elapsed() >= timeout {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    fn has_ended(&self) -> bool {
        // A process keeps its id until its parent collects it. `l` means that threads still run.
        let is_zombie = |state: String| state.contains('Z') && !state.contains('l');
        test_kill_process(self.pid) == Err(rustix::io::Errno::SRCH)
            || ps(&["-o", "stat=", "-p", &self.id().to_string()]).is_ok_and(is_zombie)
    }
}

/// Returns the output of `ps`.
pub(super) fn ps(arguments: &[&str]) -> io::Result<String> {
    // In some locales, `ps` masks the letters of a path that are not ASCII.
    let locale = if cfg!(target_os = "macos") { "en_US.UTF-8" } else { "C.UTF-8" };
    let output = Command::new("/bin/ps").args(arguments).env("LC_ALL", locale).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
