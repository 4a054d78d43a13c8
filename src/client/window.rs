//! Adapts the number of requests in a batch, for batches that get a single answer.

use std::time::Duration;

/// The target duration of a batch. If even the fastest batch was slow, the target is three times
/// its duration, up to [`MAX_TIME`].
const TARGET_TIME: Duration = Duration::from_millis(400);
const MAX_TIME: Duration = Duration::from_secs(8);
/// The largest factor by which the size grows after one batch.
const MAX_GROWTH: f64 = 4.0;

/// The size of the next batch, in requests.
pub(crate) struct BatchWindow {
    size: usize,
    max_size: usize,
    /// An estimate of the round-trip time: the duration of the fastest batch. A batch with at most
    /// one result resets it, even if that batch was slower. A distant bank may take this long for a
    /// batch of any size.
    fastest: Duration,
}

impl BatchWindow {
    pub(crate) fn new(size: usize, max_size: usize) -> BatchWindow {
        BatchWindow { size, max_size, fastest: MAX_TIME }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Adjusts the size after a batch that lasted `took`, and in which `finished` requests got
    /// their results. The new size is based on `finished`, so that few requests are sent in vain
    /// while batches stop early.
    pub(crate) fn adapt(&mut self, finished: usize, took: Duration) {
        if finished <= 1 || took < self.fastest {
            self.fastest = took;
        }
        let growth = (3 * self.fastest).clamp(TARGET_TIME, MAX_TIME).div_duration_f64(took).min(MAX_GROWTH);
        let size = finished as f64 * growth;
        // Round away from the current size. Otherwise a small window would never change.
        let rounded = if growth > 1.0 { size.ceil() } else { size.floor() };
        self.size = (rounded as usize).clamp(1, self.max_size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_shrinks_only_if_that_shortens_the_wait() {
        let settled = |millis: fn(u64) -> u64| {
            let mut window = BatchWindow::new(256, 8000);
            window.adapt(256, Duration::from_millis(100));
            for _ in 0..100 {
                window.adapt(window.size(), Duration::from_millis(millis(window.size() as u64)));
            }
            window.size()
        };
        assert_eq!(settled(|_| 520), 8000);
        assert_eq!(settled(|_| 5000), 8000);
        assert!((9..=10).contains(&settled(|size| 40 * size)));
    }
}
