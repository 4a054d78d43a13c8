//! Pseudo-random delays that keep the leaders of different shards from acting at the same time.

/// A linear congruential generator. The driver supplies a new seed with each timer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Jitter(u64);

impl Jitter {
    pub(super) fn new(seed: u64) -> Jitter {
        Jitter(seed)
    }

    /// Makes the following numbers depend on `value`.
    pub(super) fn mix(&mut self, value: u64) {
        self.0 = self.0.wrapping_add(value);
    }

    /// Returns the next number between 0 and 1.
    pub(super) fn fraction(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        (self.0 >> 40) as f64 / (1u64 << 24) as f64
    }
}
