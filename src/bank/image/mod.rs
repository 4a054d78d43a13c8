//! The *image*: the whole state of a shard at one slot, serialized as bytes. It is the content of a
//! snapshot, and a lagging server receives it in *pieces* of a fixed size.
//!
//! ```text
//! balances   the available balances, 8 bytes each, little-endian, in order of accounts
//! the rest   for each part of the state, such as a session, a lock or the rules: length u32,
//!            then the part, encoded with bincode
//! ```
//!
//! `balances` has the numbered accounts with which the bank began. Accounts that were added later,
//! or have moved here, are stored in the rest, a few in each part.
//!
//! Equal states give equal bytes, so every server produces the same pieces. The receiver computes
//! the digest from scratch (P4), and refuses an image that was altered or whose state never
//! existed.
//!
//! An image may take gigabytes, so no step handles all of it at once. A new image shares its memory
//! with the bank, each piece is encoded on demand, and a piece that arrives is decoded into
//! accounts and sessions immediately.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::bank::apply::parts::{AnyTable, ImagePart};
use crate::bank::apply::{Bank, NewerRules};
use crate::bank::numbered::accounts::PackedAccount;
use crate::base::config::{Topology, limits};
use crate::base::types::{ShardId, Slot, SnapshotInfo, TxnId};

/// The state of a shard at one slot, to be read once, piece by piece. It shares memory with the
/// bank that it was taken from, and releases each part once the part is encoded.
#[derive(Clone, Debug)]
pub struct StateImage {
    info: SnapshotInfo,
    /// The number of pieces that have been read.
    pieces_read: u64,
    max_part_bytes: usize,
    /// The accounts with which the bank began.
    balances: VecDeque<Arc<[PackedAccount]>>,
    /// The encoded parts that come before the added accounts.
    first: Vec<u8>,
    /// The accounts that a reshard or `bank grow` has added.
    later: VecDeque<Arc<[PackedAccount]>>,
    /// The digest key of the next added account.
    next_later: u64,
    tables: Vec<Box<dyn AnyTable>>,
    /// The encoded parts that come after the tables.
    last: Vec<u8>,
    /// Bytes that are already encoded. The next piece begins at `ready_from`.
    ready: Vec<u8>,
    ready_from: usize,
}

/// Compares only the snapshot's description and the read position. The digest identifies the whole
/// state, and equal states give equal pieces.
impl PartialEq for StateImage {
    fn eq(&self, other: &StateImage) -> bool {
        (self.info, self.pieces_read) == (other.info, other.pieces_read)
    }
}

impl Eq for StateImage {}

impl Hash for StateImage {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.info, self.pieces_read).hash(state);
    }
}

/// The number of chunks of accounts that one call of [`StateImage::free_some`] frees in each of its
/// two lists. A call takes some tens of microseconds, and more if the sessions are full.
const FREED_CHUNKS: usize = 1024;
/// The number of freeing steps that one such call takes in each table.
const FREED_PARTS: usize = 32;

/// The maximum size of a part, without its length prefix. Readers refuse larger parts, which bounds
/// their memory.
const MAX_PART_BYTES: usize = limits::PEER_FRAME_BYTES;

impl StateImage {
    pub fn info(&self) -> SnapshotInfo {
        self.info
    }

    /// Returns the next piece, or an empty one after the last.
    pub fn next_piece(&mut self) -> Vec<u8> {
        let (_, size) = self.info.piece(self.pieces_read);
        self.pieces_read += 1;
        while self.ready.len() - self.ready_from < size {
            self.ready.drain(..std::mem::take(&mut self.ready_from));
            self.encode_more();
        }
        self.ready_from += size;
        self.ready[self.ready_from - size..self.ready_from].to_vec()
    }

    /// Frees a small portion of an image that is no longer needed. Freeing all of it at once would
    /// delay clients for too long. Returns `false` once nothing is left.
    pub fn free_some(&mut self) -> bool {
        for chunks in [&mut self.balances, &mut self.later] {
            chunks.drain(..chunks.len().min(FREED_CHUNKS));
        }
        self.tables.retain_mut(|table| (0..FREED_PARTS).all(|_| table.free_some().is_some()));
        !(self.tables.is_empty() && self.balances.is_empty() && self.later.is_empty())
    }

    fn encode_more(&mut self) {
        let out = &mut self.ready;
        if let Some(chunk) = self.balances.pop_front() {
            for account in chunk.iter() {
                out.extend_from_slice(&account.available().to_le_bytes());
            }
        } else if !self.first.is_empty() {
            out.append(&mut self.first);
        } else if let Some(chunk) = self.later.pop_front() {
            let balances: Vec<u64> = chunk.iter().map(|account| account.available()).collect();
            let first = self.next_later;
            self.next_later += balances.len() as u64;
            ImagePart::Balances(first, balances).encode(out);
        } else {
            let mut write = |part: ImagePart| part.encode(out);
            for table in &mut self.tables {
                if table.pop_parts(self.max_part_bytes, &mut write).is_some() {
                    return;
                }
            }
            assert!(!self.last.is_empty(), "P4: an image is as long as its SnapshotInfo says");
            out.append(&mut self.last);
        }
    }
}

impl Bank {
    /// Takes an image of the current state, in pieces of `piece_bytes`, which must be a multiple
    /// of 8. This increments a reference count for every 128 accounts and for every few sessions,
    /// and copies only small tables, such as the locks other than those of plain transfers.
    pub fn image(&self, piece_bytes: u32) -> StateImage {
        self.image_with(piece_bytes, MAX_PART_BYTES)
    }

    fn image_with(&self, piece_bytes: u32, max_part_bytes: usize) -> StateImage {
        assert!(piece_bytes > 0 && piece_bytes.is_multiple_of(8), "balances are not cut apart");
        let info = SnapshotInfo {
            slot: self.applied(),
            digest: self.digest(),
            bytes: self.image_bytes_with(max_part_bytes),
            piece_bytes,
        };
        let first = encode_all(self.first_parts());
        let last = encode_all(self.last_parts());
        let ([balances, later], next_later) = self.balances().snapshot();
        StateImage {
            info,
            pieces_read: 0,
            max_part_bytes,
            balances,
            first,
            later,
            next_later,
            tables: self.tables().map(AnyTable::snapshot).into(),
            last,
            ready: Vec::new(),
            ready_from: 0,
        }
    }

    /// Returns the size in bytes of an image of the current state.
    pub(crate) fn image_bytes(&self) -> u64 {
        self.image_bytes_with(MAX_PART_BYTES)
    }

    fn image_bytes_with(&self, max_part_bytes: usize) -> u64 {
        let mut ends: u64 = self.last_parts().map(|part| part.bytes()).sum();
        self.visit_first_parts(|part| ends += part.bytes());
        let tables: u64 = self.tables().iter().map(|table| table.image_bytes(max_part_bytes)).sum();
        self.balances().image_bytes() + ends + tables
    }
}

fn encode_all(parts: impl Iterator<Item = ImagePart>) -> Vec<u8> {
    let mut out = Vec::new();
    for part in parts {
        part.encode(&mut out);
    }
    out
}

/// The reason why an image cannot be turned into a bank. Every error except `NewerRules` means that
/// the image is damaged or incomplete.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum ImageError {
    /// A later release is needed to read the image.
    #[error(transparent)]
    NewerRules(#[from] NewerRules),
    #[error("an image of {bytes} bytes in pieces of {piece_bytes}, for {accounts} accounts")]
    Size { bytes: u64, piece_bytes: u32, accounts: usize },
    #[error("{0} bytes of it are missing")]
    Incomplete(u64),
    #[error("a part of {0} bytes")]
    PartSize(usize),
    /// A part cannot be decoded. The text is the decoder's message.
    #[error("{0}")]
    Undecodable(String),
    #[error("the digest after slot {slot} is {found:016x}, not {expected:016x}")]
    Digest { slot: Slot, found: u64, expected: u64 },
    #[error("the lock of {0} does not fit its vote or its accounts")]
    Lock(TxnId),
    /// The image describes a state that no log can produce.
    #[error("{0}")]
    Impossible(&'static str),
}

/// Computes the digest of an image piece by piece, without keeping its state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ImageVerifier {
    info: SnapshotInfo,
    next_account: u64,
    /// The number of bytes still to come of the array of balances at the start of the image.
    balance_bytes: usize,
    /// The number of bytes still to come of the whole image.
    left: u64,
    digest: u64,
    /// The maximum size of a part that the verifier accepts.
    max_part_bytes: usize,
    /// The beginning of a part whose end is still to come.
    partial_part: Vec<u8>,
}

impl ImageVerifier {
    pub fn new(info: SnapshotInfo, topology: &Topology, shard: ShardId) -> ImageVerifier {
        let (next_account, last) = topology.placement().first_accounts(shard).into_inner();
        let balance_bytes = (last + 1 - next_account) as usize * 8;
        let left = info.bytes;
        ImageVerifier {
            info,
            next_account,
            balance_bytes,
            left,
            digest: 0,
            max_part_bytes: MAX_PART_BYTES,
            partial_part: Vec::new(),
        }
    }

    /// Processes the next piece.
    ///
    /// # Errors
    ///
    /// Fails if the piece has an invalid part, or if it is the last piece and the digest does not
    /// match (P4).
    pub fn push(&mut self, piece: &[u8]) -> Result<(), ImageError> {
        self.decode_piece(piece).map(drop)
    }

    /// Processes the next piece. Returns the balances in it as one part, followed by the parts that
    /// end in it.
    fn decode_piece(&mut self, piece: &[u8]) -> Result<Vec<ImagePart>, ImageError> {
        let (balance_bytes, rest) = piece.split_at(piece.len().min(self.balance_bytes));
        let balances = balance_bytes.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
        let mut parts = Vec::new();
        if self.balance_bytes > 0 {
            parts.push(ImagePart::Balances(self.next_account, balances.collect()));
        }
        self.next_account += balance_bytes.len() as u64 / 8;
        self.balance_bytes -= balance_bytes.len();
        self.left -= piece.len() as u64;
        self.partial_part.extend_from_slice(rest);
        let mut at = 0;
        while let Some((bytes, remaining)) = self.partial_part[at..].split_first_chunk::<4>() {
            let bytes = u32::from_le_bytes(*bytes) as usize;
            if bytes > self.max_part_bytes {
                return Err(ImageError::PartSize(bytes));
            }
            let Some(part) = remaining.get(..bytes) else { break };
            parts.push(ImagePart::decode(part)?);
            at += 4 + bytes;
        }
        self.partial_part.drain(..at);
        self.digest = parts.iter().map(ImagePart::contribution).fold(self.digest, u64::wrapping_add);
        let SnapshotInfo { slot, digest: expected, .. } = self.info;
        let found = self.digest;
        match self.left {
            0 if !self.partial_part.is_empty() => {
                Err(ImageError::Impossible("it ends in the middle of a part"))
            }
            0 if found != expected => Err(ImageError::Digest { slot, found, expected }),
            _ => Ok(parts),
        }
    }
}

/// An image that arrives piece by piece. Each piece is decoded into a bank immediately.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct IncomingImage {
    verifier: ImageVerifier,
    bank: Bank,
    /// The number of in-doubt YES votes so far. Each of them needs a lock.
    in_doubt: usize,
    /// The first error that was found in the image, if any.
    first_error: Option<ImageError>,
}

impl IncomingImage {
    /// # Errors
    ///
    /// Fails if the size of the image or of its pieces is impossible for this shard.
    pub fn new(info: SnapshotInfo, topology: &Topology, shard: ShardId) -> Result<IncomingImage, ImageError> {
        let verifier = ImageVerifier::new(info, topology, shard);
        let SnapshotInfo { bytes, piece_bytes, .. } = info;
        if bytes <= verifier.balance_bytes as u64 || piece_bytes == 0 || !piece_bytes.is_multiple_of(8) {
            return Err(ImageError::Size { bytes, piece_bytes, accounts: verifier.balance_bytes / 8 });
        }
        Ok(IncomingImage { verifier, bank: Bank::blank(*topology, shard), in_doubt: 0, first_error: None })
    }

    pub fn info(&self) -> SnapshotInfo {
        self.verifier.info
    }

    /// Returns the index of the next piece, or `None` once the image is complete.
    pub(crate) fn wanted(&self) -> Option<u64> {
        let ImageVerifier { info, left, .. } = self.verifier;
        (left > 0).then(|| (info.bytes - left) / u64::from(info.piece_bytes))
    }

    /// Processes the next piece. Returns `false` if its length is wrong. [`IncomingImage::finish`]
    /// reports any other error.
    pub fn push(&mut self, piece: &[u8]) -> bool {
        let fits = self.wanted().is_some_and(|n| self.info().piece(n).1 == piece.len());
        if fits && self.first_error.is_none() {
            self.first_error = self.take(piece).err();
        } else if fits {
            self.verifier.left -= piece.len() as u64;
        }
        fits
    }

    fn take(&mut self, piece: &[u8]) -> Result<(), ImageError> {
        for part in self.verifier.decode_piece(piece)? {
            if let ImagePart::Session(_, state) = &part {
                self.in_doubt += state.in_doubt_count();
            }
            self.bank.restore(part)?;
        }
        Ok(())
    }

    /// Returns the bank that a complete image describes.
    ///
    /// # Errors
    ///
    /// Fails if the bytes do not describe a state of this shard, or if the state's digest differs
    /// from the announced one (P4).
    pub fn finish(self) -> Result<Bank, ImageError> {
        let IncomingImage { verifier: ImageVerifier { info, left, .. }, mut bank, in_doubt, first_error } =
            self;
        if left > 0 {
            return Err(ImageError::Incomplete(left));
        }
        if let Some(error) = first_error {
            return Err(error);
        }
        if in_doubt != bank.locks().len() {
            return Err(ImageError::Impossible("its YES votes do not match its locks"));
        }
        bank.complete(info).map(|()| bank)
    }
}

#[cfg(test)]
mod tests;
