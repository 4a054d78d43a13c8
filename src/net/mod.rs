//! Bytes on the wire: frames with a length, a checksum and a limit, over non-blocking TCP.
//!
//! These parts know nothing of the messages:
//!
//! * [`frame`] divides a stream of bytes into frames. It has no socket and no clock, so tests can
//!   feed it any bytes.
//! * [`connection`] is a socket with two bounded buffers, driven by an edge-triggered `mio::Poll`.
//! * [`memory`] adds up what the buffers of all connections hold.
//! * [`address`] has the addresses of servers, and resolves host names outside of the event loop.
//! * [`redial`] decides when and how a server is dialled again.
//!
//! [`call`] has the messages of the library, and [`context`] has the settings of one end.
//! The connections and messages of servers are in `transport`.
//!
//! Two rules hold everywhere. No input makes a server allocate more than a limit that was set
//! before the input arrived. And no peer can affect other connections with garbage, silence, a
//! flood or a reset: every failure is an error value that belongs to one [`Connection`], whose
//! owner closes it.
//!
//! Encryption belongs to [`crate::net::security`]. A [`Connection`] applies it between its buffers
//! and the socket, so the other parts see only plaintext.
//!
//! Deliberately absent from the parts in the list: messages and their encoding (`codec`), and
//! authorization of the peer (the first frame, checked in `transport`). No part
//! guarantees delivery: a queued frame may be lost with its connection. Paxos and the exactly-once
//! ids tolerate that.

pub(crate) mod address;
pub mod call;
pub(crate) mod client_loop;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod frame;
pub(crate) mod memory;
pub(crate) mod redial;
pub(crate) mod refusals;
pub(crate) mod security;

pub(crate) use address::Resolver;
pub(crate) use connection::{BufferLimits, Connection, ReadStatus};
pub(crate) use frame::{Frame, FrameReader, encode};

/// Decides when a buffer frees memory: at once if it is far too large, otherwise after a period in
/// which it stayed nearly empty. Freeing after every large frame would make a busy connection
/// allocate and zero memory for each frame.
#[derive(Debug, Default)]
struct ShrinkPolicy {
    /// The number of consecutive uses that filled less than a quarter of the buffer.
    quiet: u8,
}

impl ShrinkPolicy {
    /// Size below which a buffer never shrinks.
    const KEEP_BYTES: usize = 64 * 1024;
    /// Size above which a buffer shrinks as soon as it is less than a quarter full.
    const LARGE_BYTES: usize = 1024 * 1024;
    /// Number of consecutive uses with little content after which a buffer shrinks.
    const QUIET_USES: u8 = 16;

    /// Returns whether the buffer should shrink to `KEEP_BYTES`, or to `left` if that is more. The
    /// owner calls this each time it has emptied the buffer as far as possible. The buffer has held
    /// at most `used` bytes since the last call, and holds `left` bytes now.
    fn should_shrink(&mut self, used: usize, left: usize, capacity: usize) -> bool {
        self.quiet = if used < capacity / 4 { self.quiet.saturating_add(1) } else { 0 };
        let excessive = capacity > Self::KEEP_BYTES
            && left < capacity / 4
            && (capacity > Self::LARGE_BYTES || self.quiet >= Self::QUIET_USES);
        if excessive {
            self.quiet = 0;
        }
        excessive
    }
}
