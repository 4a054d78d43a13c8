//! Threads that are pinned to one core each.
//!
//! A server's turn for a single transfer takes about ten microseconds. If more servers than cores
//! share a machine, the default scheduler hurts such short turns in two ways. It lets the first
//! follower interrupt the leader before the leader has written to the second one. And it leaves
//! threads queued on one core while another is idle, because moving a thread has a cost.
//!
//! Pinned threads are therefore spread over the cores, and use `SCHED_BATCH`, under which a thread
//! that wakes up does not interrupt the running one. This suits machines that only run the bank:
//! next to another busy thread on its core, a pinned server waits for that thread's time slice.

use std::io;
use std::thread::{Builder, JoinHandle};

use crossbeam::channel::bounded;

use crate::base::os;

/// Starts a thread. With `core_index`, the thread is pinned to one of the cores that this process
/// may use; successive indexes take the cores round-robin. The thread's result is always `Some` if
/// this function has succeeded.
///
/// # Errors
///
/// The system cannot create another thread, or does not allow pinning it.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    core_index: Option<usize>,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<Option<T>>> {
    let (report_pinning, pinning) = bounded(1);
    let thread = Builder::new().name(name.into()).spawn(move || {
        let pinned = core_index.map_or(Ok(()), os::pin_thread);
        // If pinning has failed, the closure is dropped before the caller receives the error, so
        // that its resources are free by then.
        let run = pinned.is_ok().then_some(run);
        // The caller waits for this message.
        let _ = report_pinning.send(pinned);
        run.map(|run| run())
    })?;
    let explain = |e| io::Error::other(format!("the thread cannot be pinned to a core: {e}"));
    pinning.recv().map_err(io::Error::other)?.map_err(explain)?;
    Ok(thread)
}

#[cfg(test)]
#[cfg(linux_calls)]
mod tests {

    use rustix::thread::{CpuSet, sched_getaffinity};

    use super::*;

    fn where_it_runs() -> (Vec<usize>, i32) {
        let allowed = sched_getaffinity(None).expect("the cores of a thread");
        let mut policy = 0;
        let mut parameters = libc::sched_param { sched_priority: 0 };
        // SAFETY: the variables live until the call returns, and the call concerns only the calling
        // thread.
        let error = unsafe {
            libc::pthread_getschedparam(libc::pthread_self(), &raw mut policy, &raw mut parameters)
        };
        assert_eq!(error, 0);
        ((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect(), policy)
    }

    #[test]
    fn threads_keep_to_the_cores_of_this_process_in_turns() {
        let (all, policy) = where_it_runs();
        for turn in 0..all.len() + 1 {
            let thread = spawn("one", Some(turn), where_it_runs).expect("a thread");
            let found = thread.join().expect("no panic");
            assert_eq!(found, Some((vec![all[turn % all.len()]], libc::SCHED_BATCH)));
        }
        let free = spawn("free", None, where_it_runs).expect("a thread").join().expect("no panic");
        assert_eq!(free, Some((all, policy)), "nobody else is touched");
    }
}
