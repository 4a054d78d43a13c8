//! One account of the memory that a server holds for the output of its clients (Q4).
//!
//! Every buffer that keeps bytes for a connection has a [`Charge`], so no kind of request needs a
//! limit of its own. A charge ends when its buffer is dropped.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

const MIB: usize = 1024 * 1024;
/// Above this total, memory is *tight*: only a connection that holds little gets a large reply, and
/// one with unsent replies is not read.
pub(crate) const TIGHT_BYTES: usize = 192 * MIB;
/// Above this total, the connections that hold most are closed.
pub(crate) const EXCESSIVE_BYTES: usize = 224 * MIB;
/// No large reply is accepted beyond this total.
const MAX_BYTES: usize = 256 * MIB;
/// A reply up to this size is always accepted. The reply to every write is that small, so no write
/// takes effect and is then refused.
pub(crate) const SMALL_REPLY_BYTES: usize = 16 * 1024;
/// The bytes that a connection may hold while memory is tight: a page of entries, and its buffer.
const ALLOWANCE_BYTES: usize = 320 * 1024;

/// The bytes that all connections of an event loop hold.
#[derive(Clone, Default, Debug)]
pub(crate) struct OutputMemory(Arc<AtomicUsize>);

impl OutputMemory {
    pub(crate) fn total(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.total() > TIGHT_BYTES
    }

    /// Opens the account of a new connection, and returns its first charge.
    pub(crate) fn open_account(&self) -> Charge {
        Charge { all: self.clone(), connection: Arc::default(), bytes: 0 }
    }
}

/// The bytes of one buffer. The default belongs to no event loop, and limits nothing.
#[derive(Default, Debug)]
pub(crate) struct Charge {
    all: OutputMemory,
    /// The sum of the charges of this connection.
    connection: Arc<AtomicUsize>,
    bytes: usize,
}

impl Charge {
    /// Returns a charge for another buffer of the same connection.
    pub(crate) fn sibling(&self) -> Charge {
        Charge { all: self.all.clone(), connection: self.connection.clone(), bytes: 0 }
    }

    /// Sets the size of the buffer.
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        // Only the thread of the event loop writes the sums.
        for sum in [&self.all.0, &self.connection] {
            sum.store(sum.load(Relaxed) - self.bytes + bytes, Relaxed);
        }
        self.bytes = bytes;
    }

    /// The bytes of all buffers of the connection.
    pub(crate) fn of_connection(&self) -> usize {
        self.connection.load(Relaxed)
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.all.is_tight()
    }

    /// Whether the connection may hold a further reply of `bytes`.
    #[inline]
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        if bytes <= SMALL_REPLY_BYTES {
            return true;
        }
        let limit = if self.of_connection() + bytes <= ALLOWANCE_BYTES { MAX_BYTES } else { TIGHT_BYTES };
        self.all.total() + bytes <= limit
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_hold_much_leave_room_for_those_that_hold_little() {
        let memory = OutputMemory::default();
        let mut hoarder = memory.open_account();
        let reader = memory.open_account();
        hoarder.set(TIGHT_BYTES);
        let page = 200_000;
        assert!(!hoarder.sibling().has_room_for(page) && hoarder.has_room_for(SMALL_REPLY_BYTES));
        assert!(reader.has_room_for(page) && !reader.has_room_for(2 * page));
        hoarder.set(MAX_BYTES);
        assert!(!reader.has_room_for(page));
        drop(hoarder);
        assert_eq!((memory.total(), reader.has_room_for(100 * page)), (0, true));
    }
}
