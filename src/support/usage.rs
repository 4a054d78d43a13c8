//! The CPU time that this process uses.

use std::mem::MaybeUninit;
use std::time::Duration;

/// Returns the user and the system CPU time of all threads.
pub(crate) fn cpu_time() -> (Duration, Duration) {
    let mut usage: MaybeUninit<libc::rusage> = MaybeUninit::zeroed();
    // SAFETY: the system fills the structure, and all zeros are a valid value too.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        usage.assume_init()
    };
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    (time(usage.ru_utime), time(usage.ru_stime))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn work_is_counted() {
        let total = |(user, system): (Duration, Duration)| user + system;
        let before = total(cpu_time());
        let begun = Instant::now();
        while total(cpu_time()) < before + Duration::from_millis(5) {
            assert!(begun.elapsed() < Duration::from_secs(60), "the CPU time stands still");
        }
    }
}
