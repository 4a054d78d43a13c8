//! Runs the same disk-bound work for many servers in parallel.

use std::thread;

use parking_lot::Mutex;

use crate::terminal::exit::CommandError;
use crate::terminal::print::progress::server_bar;

/// The number of servers that are handled at the same time. A disk gains from some parallelism, but
/// not without limit.
const AT_ONCE: usize = 16;

/// Calls `work` for each item on several threads, and returns the results in the order of the
/// items. The progress bar shows `what`.
///
/// # Errors
///
/// The error of the first item that failed. Items that were not started by then are skipped.
pub(crate) fn in_parallel<I: Send, T: Send>(
    what: &str,
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T, CommandError> + Sync,
) -> Result<Vec<T>, CommandError> {
    let items: Vec<I> = items.into_iter().collect();
    let bar = server_bar(items.len(), what);
    let threads = AT_ONCE.min(items.len());
    let results = Mutex::new(items.iter().map(|_| None).collect::<Vec<_>>());
    let queue = Mutex::new(items.into_iter().enumerate());

    let work_through = || {
        loop {
            let Some((number, item)) = queue.lock().next() else { return };
            let result = work(item);
            if result.is_err() {
                // Empties the queue, so that the other workers stop.
                queue.lock().by_ref().for_each(drop);
            }
            results.lock()[number] = Some(result);
            bar.inc(1);
        }
    };
    run_on_threads(threads, &work_through);
    bar.finish_and_clear();
    results.into_inner().into_iter().flatten().collect()
}

/// Runs `work` on up to `threads` threads, of which this one is the first, and waits for all.
fn run_on_threads(threads: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread cannot be started, the others do its work.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn results_keep_their_order_and_an_error_ends_the_work() {
        assert_eq!(in_parallel("", 0..100, |n| Ok(2 * n)), Ok((0..100).map(|n| 2 * n).collect()));
        assert_eq!(in_parallel("", Vec::<u8>::new(), Ok), Ok(vec![]));
        let begun = AtomicUsize::new(0);
        let failed = in_parallel("", 0..10_000, |n| {
            begun.fetch_add(1, Ordering::Relaxed);
            if n == 3 { Err(CommandError::failure(n)) } else { Ok(()) }
        });
        assert_eq!(failed, Err(CommandError::failure(3)));
        assert!(begun.into_inner() < 10_000);
    }
}
