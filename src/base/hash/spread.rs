//! A hash map for numbers that the bank assigns itself, such as the positions of accounts and the
//! tokens of connections.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

pub(crate) type DenseMap<K, V> = HashMap<K, V, BuildHasherDefault<Spread>>;

/// A hasher for dense numbers, for which one multiplication spreads the bits well enough.
#[derive(Default)]
pub(crate) struct Spread(u64);

impl Hasher for Spread {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are integers");
    }

    fn write_u32(&mut self, number: u32) {
        self.write_usize(number as usize);
    }

    fn write_u64(&mut self, number: u64) {
        self.write_usize(number as usize);
    }

    fn write_usize(&mut self, number: usize) {
        self.0 = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }
}
