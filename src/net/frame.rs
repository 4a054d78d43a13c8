//! Frames: they divide a stream of bytes into checked messages.
//!
//! ```text
//! length   u32 LE   bytes of kind and payload together, at least 1
//! checksum u32 LE   CRC-32C of length, kind and payload
//! kind     u8       defined by codec
//! payload  length - 1 bytes
//! ```
//!
//! The length comes first and is compared with the limit before anything is allocated. The receive
//! buffer then grows only with the bytes that arrive, so a peer that announces a large frame and
//! sends nothing costs nothing. The checksum covers the length too, so a truncated frame is not
//! mistaken for a shorter one.
//!
//! After an error, the start of the next frame is unknown. The reader stays at the bad frame and
//! repeats the error until the caller closes the connection.

use thiserror::Error;

use super::ShrinkPolicy;
use crate::base::hash::crc32c;

/// Size of the length and the checksum, which precede the kind.
pub const HEADER_BYTES: usize = 8;

/// Initial size of a receive buffer, and the most by which it may exceed the largest frame.
pub const READ_BYTES: usize = 64 * 1024;

/// A complete frame with a valid checksum. It points into the receive buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'a> {
    pub kind: u8,
    pub payload: &'a [u8],
}

/// Why the rest of a stream cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FrameError {
    /// The announced length exceeds the limit. Both are in bytes of kind and payload together.
    #[error("a frame of {len} bytes exceeds the limit of {limit}")]
    TooLarge { len: usize, limit: usize },
    /// The bytes were changed on the way, or the sender uses another protocol.
    #[error("frame with a wrong checksum")]
    Checksum,
    /// A length of zero leaves no space for the kind.
    #[error("frame of length zero")]
    Empty,
}

/// Appends one frame to `out`. `write` appends the payload in place, which avoids a copy.
///
/// # Panics
///
/// If the payload does not fit the length field. Callers keep to much lower limits.
pub fn encode(kind: u8, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    out.push(kind);
    write(out);
    let body = start + HEADER_BYTES;
    let length = u32::try_from(out.len() - body).expect("a frame fits its 32-bit length").to_le_bytes();
    let checksum = checksum(length, &out[body..]).to_le_bytes();
    out[start..start + 4].copy_from_slice(&length);
    out[start + 4..body].copy_from_slice(&checksum);
}

fn checksum(length: [u8; 4], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length), body)
}

/// A receive buffer that returns complete frames.
///
/// Fill it through [`space`](Self::space) and [`filled`](Self::filled), then take frames until
/// there are none.
#[derive(Debug, Default)]
pub struct FrameReader {
    /// Zeroed once when it grows, not for each read. The bytes at `start..end` have arrived and
    /// wait to be taken.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    shrink_policy: ShrinkPolicy,
}

impl FrameReader {
    pub fn new() -> FrameReader {
        FrameReader::default()
    }

    /// Returns the space for the next read. The buffer never exceeds `limit` by more than a header
    /// and [`READ_BYTES`]. The space is empty only if the buffer is full, and then a frame or an
    /// error waits to be taken.
    pub fn space(&mut self, limit: usize) -> &mut [u8] {
        self.space_within(HEADER_BYTES + limit + READ_BYTES)
    }

    /// Like [`space`](Self::space), in a buffer that grows to at most `max_bytes`.
    pub(crate) fn space_within(&mut self, max_bytes: usize) -> &mut [u8] {
        if self.end == self.bytes.len() {
            if self.start > 0 {
                self.move_to_front();
            } else {
                let wanted = (2 * self.bytes.len()).max(READ_BYTES).min(max_bytes);
                if wanted > self.bytes.len() {
                    // Unlike `resize`, this is fast even in builds without optimisation.
                    let mut larger = vec![0; wanted];
                    larger[..self.end].copy_from_slice(&self.bytes);
                    self.bytes = larger;
                }
            }
        }
        &mut self.bytes[self.end..]
    }

    /// Records that `count` bytes were read into the space that [`space`](Self::space) returned
    /// last.
    pub fn filled(&mut self, count: usize) {
        assert!(count <= self.bytes.len() - self.end, "more bytes were read than there was room for");
        self.end += count;
    }

    /// Returns the next complete frame, or `None` until more has arrived. Kind and payload may take
    /// at most `limit` bytes.
    pub fn next_frame(&mut self, limit: usize) -> Result<Option<Frame<'_>>, FrameError> {
        let arrived = &self.bytes[self.start..self.end];
        let Some(len) = complete_frame_len(arrived, limit)? else {
            self.compact();
            return Ok(None);
        };
        let body = self.start + HEADER_BYTES;
        self.start = body + len;
        Ok(Some(Frame { kind: self.bytes[body], payload: &self.bytes[body + 1..self.start] }))
    }

    /// Returns the bytes that wait to be taken, for protocols without frames.
    pub fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Removes the first `count` bytes, or all if there are fewer.
    pub(crate) fn consume(&mut self, count: usize) {
        self.start = self.start.saturating_add(count).min(self.end);
        if self.start == self.end {
            self.compact();
        }
    }

    /// Memory that the buffer occupies.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Frees all memory except that of the pending bytes.
    pub fn release(&mut self) {
        self.move_to_front();
        self.bytes.truncate(self.end);
        self.bytes.shrink_to_fit();
    }

    /// Moves the remaining bytes to the front after all complete frames were taken, and frees
    /// excess memory.
    fn compact(&mut self) {
        let left = self.pending().len();
        if self.shrink_policy.should_shrink(self.end, left, self.bytes.len()) {
            let mut smaller = vec![0; left.max(ShrinkPolicy::KEEP_BYTES)];
            smaller[..left].copy_from_slice(&self.bytes[self.start..self.end]);
            self.bytes = smaller;
            self.start = 0;
            self.end = left;
        } else {
            self.move_to_front();
        }
    }

    fn move_to_front(&mut self) {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
    }
}

/// Returns the length of the first frame's kind and payload, once the frame is complete and its
/// checksum is verified.
fn complete_frame_len(arrived: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let Some((&length, rest)) = arrived.split_first_chunk::<4>() else { return Ok(None) };
    let len = u32::from_le_bytes(length) as usize;
    if len == 0 {
        return Err(FrameError::Empty);
    }
    if len > limit {
        return Err(FrameError::TooLarge { len, limit });
    }
    let Some((&sum, rest)) = rest.split_first_chunk::<4>() else { return Ok(None) };
    let Some(body) = rest.get(..len) else { return Ok(None) };
    if checksum(length, body) != u32::from_le_bytes(sum) {
        return Err(FrameError::Checksum);
    }
    Ok(Some(len))
}
