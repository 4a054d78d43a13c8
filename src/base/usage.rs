//! The memory and CPU time that this process uses.

use std::mem::MaybeUninit;
use std::time::Duration;

use crate::base::os;

/// The virtual and the resident memory in bytes, if the system reports them.
pub(crate) fn memory_bytes() -> Option<(u64, u64)> {
    let pages = os::read_proc("self/statm").ok()?;
    // SAFETY: the call takes no pointers.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
    let mut sizes = pages.split_whitespace().map(|pages| Some(pages.parse::<u64>().ok()? * page_bytes));
    sizes.next()?.zip(sizes.next()?)
}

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
    use std::hint::black_box;

    use super::*;

    #[test]
    fn work_and_memory_are_counted() {
        let before = cpu_time();
        let total = |(user, system)| user + system;
        let mut filled = Vec::new();
        while total(cpu_time()) < total(before) + Duration::from_millis(5) {
            filled = black_box(vec![1_u8; 16 << 20]);
        }
        let (mapped, resident) = memory_bytes().expect("Linux reports them");
        assert!(mapped >= resident && resident > filled.len() as u64);
    }
}
