//! The CPU time and memory of threads and processes, as reported by the kernel.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::base::exit::{CommandError, ResultExt};
use crate::base::os;

/// Returns the CPU time of this process's living threads in nanoseconds, by thread name. Threads
/// with the same name are added up, and those without scheduler statistics are left out.
///
/// # Errors
///
/// `/proc` cannot be read.
pub(crate) fn threads() -> Result<BTreeMap<String, u64>, CommandError> {
    let mut cpu_times = BTreeMap::new();
    for task in tasks("self/task")? {
        // The thread may have ended in the meantime.
        if let (Ok(name), Some(nanos)) = (fs::read_to_string(task.join("comm")), cpu_ns(&task)) {
            *cpu_times.entry(name.trim_end().to_string()).or_default() += nanos;
        }
    }
    Ok(cpu_times)
}

/// Returns the CPU time of the calling thread in nanoseconds.
pub(crate) fn this_thread() -> Option<u64> {
    cpu_ns(&os::proc_path("thread-self"))
}

/// Returns the CPU time of the living threads of a process in nanoseconds.
///
/// # Errors
///
/// Like [`threads`], or the process does not exist.
pub(crate) fn process(pid: u32) -> Result<u64, CommandError> {
    Ok(tasks(&format!("{pid}/task"))?.iter().filter_map(|task| cpu_ns(task)).sum())
}

/// Returns the resident bytes of a process, now and at their peak.
///
/// # Errors
///
/// The process does not exist.
pub(crate) fn memory(pid: u32) -> Result<(u64, u64), CommandError> {
    let path = os::proc_path(&format!("{pid}/status"));
    let text = fs::read_to_string(&path).or_failure(path.display())?;
    let field = |key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key));
        let kilobytes = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kilobytes.map(|kilobytes| kilobytes * 1024).ok_or(format!("has no {key}")).or_failure(path.display())
    };
    Ok((field("VmRSS:")?, field("VmHWM:")?))
}

fn tasks(path: &str) -> Result<Vec<PathBuf>, CommandError> {
    let path = os::proc_path(path);
    Ok(fs::read_dir(&path).or_failure(path.display())?.flatten().map(|entry| entry.path()).collect())
}

fn cpu_ns(task: &Path) -> Option<u64> {
    let text = fs::read_to_string(task.join("schedstat")).ok()?;
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_tells_of_this_process() {
        // Measures only one thread, because other tests start and end threads of this process.
        let name = "usage-measured";
        let busy = || {
            let cpu_times = || threads().expect("threads").get(name).copied().unwrap_or(0);
            let before = cpu_times();
            // The kernel updates the statistics at clock ticks.
            while cpu_times() <= before {
                std::hint::black_box((0..300_000_u64).fold(1_u64, |a, b| a.wrapping_mul(31).wrapping_add(b)));
            }
            let one = cpu_times();
            let all = process(std::process::id()).expect("this process");
            assert!(all >= one, "{all} ns of all threads, {one} of one of them");
        };
        let thread = std::thread::Builder::new().name(name.to_string()).spawn(busy).expect("a thread");
        thread.join().expect("its time rises");
        let (now, most) = memory(std::process::id()).expect("this process");
        assert!(now > 1 << 20 && most >= now);
    }
}
