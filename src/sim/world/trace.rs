//! The readable log of a run, and a hash that shows whether two runs were identical.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The number of lines that are kept for the report of a violation.
const RECENT: usize = 400;

/// The destination of the log.
#[derive(Clone, Debug)]
pub enum TraceSink {
    Off,
    /// Kept in [`crate::sim::World::log`].
    Keep,
    /// Passed to a function line by line, so that nothing is lost if the run panics.
    Callback(fn(&str)),
    /// The last lines, stored outside of the world, so that they survive a panic.
    Recent(Rc<RefCell<VecDeque<String>>>),
}

impl TraceSink {
    pub(crate) fn is_off(&self) -> bool {
        matches!(self, TraceSink::Off)
    }
}

pub(crate) fn keep_recent(lines: &RefCell<VecDeque<String>>, line: String) {
    let mut lines = lines.borrow_mut();
    if lines.len() == RECENT {
        lines.pop_front();
    }
    lines.push_back(line);
}

/// A running hash over the packets that arrive, the crashes, unplugged cables and partitions, and
/// the answers to the clients of gateways. Identical runs of one build have the same hash.
#[derive(Clone, Debug, Default)]
pub struct TraceHash(DefaultHasher);

impl TraceHash {
    pub fn add(&mut self, what: &impl Hash) {
        what.hash(&mut self.0);
    }

    pub fn value(&self) -> u64 {
        self.0.finish()
    }
}
