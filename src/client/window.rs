//! Chooses how many requests to send together, if they have only one answer.

use std::time::Duration;

/// A batch should take this long, or up to [`MAX_TIME`] if even the fastest one was slow.
const USUAL_TIME: Duration = Duration::from_millis(400);
const MAX_TIME: Duration = Duration::from_secs(8);
const MAX_GROWTH: f64 = 4.0;

pub(crate) struct Window {
    size: usize,
    max_size: usize,
    /// A distant bank may take this long for a batch of any size.
    fastest: Duration,
}

impl Window {
    pub(crate) fn new(size: usize, max_size: usize) -> Window {
        Window { size, max_size, fastest: MAX_TIME }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Notes how many requests of a batch have their results. Little is sent in vain while batches
    /// stop early.
    pub(crate) fn adapt(&mut self, finished: usize, took: Duration) {
        if finished <= 1 || took < self.fastest {
            self.fastest = took;
        }
        let growth = (3 * self.fastest).clamp(USUAL_TIME, MAX_TIME).div_duration_f64(took).min(MAX_GROWTH);
        let size = finished as f64 * growth;
        // A small window would never change if this rounded towards its present size.
        self.size = (if growth > 1.0 { size.ceil() } else { size } as usize).clamp(1, self.max_size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_shrinks_only_if_that_shortens_the_wait() {
        let settled = |millis: fn(u64) -> u64| {
            let mut window = Window::new(256, 8000);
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
