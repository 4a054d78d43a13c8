//! The CPU time of threads and processes, if the system reports it.

use crate::base::os;
use crate::base::vec_map::VecMap;

/// Returns the CPU time of this process's living threads in nanoseconds, by thread name. Threads
/// with the same name are added up.
pub(crate) fn threads() -> VecMap<String, u64> {
    let mut cpu_times = VecMap::new();
    for (name, nanos) in os::threads_of(std::process::id()) {
        *cpu_times.entry(name).or_default() += nanos;
    }
    cpu_times
}

/// Returns the CPU time of the living threads of a process in nanoseconds.
pub(crate) fn process(pid: u32) -> Option<u64> {
    os::threads_of(pid).into_iter().map(|(_, nanos)| nanos).reduce(|sum, nanos| sum + nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg_attr(linux_calls, test)]
    fn the_kernel_tells_of_this_process() {
        // Measures only one thread, because other tests start and end threads of this process.
        let name = "usage-measured";
        let busy = || {
            let cpu_times = || threads().get(name).copied().unwrap_or(0);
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
    }
}
