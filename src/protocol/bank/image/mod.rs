//! The whole state of a shard at one slot as a string of bytes: the content of a snapshot, and what
//! a lagging server receives.
//!
//! ```text
//! balances   the available balances, 8 bytes each, little-endian, in order of accounts
//! the rest   for each session, each undecided transaction, each span of expired sessions, the
//!            rules, the number of the next session and the trail: length u32, then serde with
//!            bincode
//! ```
//!
//! `balances` has the accounts with which the bank began. The rest has later ones, some at a time.
//!
//! Equal states give equal bytes, so a piece of an image is the same from every server. The
//! receiver computes the digest from scratch (P4), and refuses an image that was altered or whose
//! state never existed.
//!
//! An image may take gigabytes, so no step handles all of it at once. Taking an image shares the
//! state with the bank, each piece is encoded when it is asked for, and a piece that arrives is
//! decoded into accounts and sessions immediately.

use std::collections::VecDeque;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

use crate::config::{Limits, Topology, limits};
use crate::protocol::bank::accounts::{Account, AccountsBuilder};
use crate::protocol::bank::apply::{Bank, NewerRules, Tables, max_expired_spans};
use crate::protocol::bank::digest::digest_balances;
use crate::protocol::bank::expired::Expired;
use crate::protocol::bank::locks::{MAX_BUNDLE_LOCK_BYTES, PlainRecord};
use crate::protocol::bank::part::Part;
use crate::protocol::bank::reservations::Reservation;
use crate::protocol::bank::session_table::SessionTable;
use crate::protocol::bank::table::Table;
use crate::types::{ShardId, SnapshotInfo, Transfer};

/// The state of a shard at one slot, to be read once, piece by piece. It shares that state with the
/// bank that it was taken from, and releases each part when the part is encoded.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Image {
    cut: SnapshotInfo,
    /// The number of pieces that were read.
    given: u64,
    max_part_bytes: usize,
    balances: VecDeque<Arc<[Account]>>,
    /// The encoded parts before the later accounts.
    first: Vec<u8>,
    later: VecDeque<Arc<[Account]>>,
    /// The number by which the digest knows the next one of the later accounts.
    next_later: u64,
    tables: Tables,
    /// The encoded parts after the tables.
    last: Vec<u8>,
    /// Bytes that are already encoded. The next piece begins at `ready_from`.
    ready: Vec<u8>,
    ready_from: usize,
}

/// How much one call of [`Image::free_some`] frees. It takes some tens of microseconds, and more if
/// the sessions are full.
const FREED_CHUNKS: usize = 1024;
const FREED_PARTS: usize = 32;

/// The size of the largest part, without its length. Readers refuse larger ones, which protects
/// their memory.
const MAX_PART_BYTES: usize = limits::PEER_FRAME_BYTES;

impl Image {
    pub fn info(&self) -> SnapshotInfo {
        self.cut
    }

    /// The next piece, or an empty one after the last.
    pub fn next_piece(&mut self) -> Vec<u8> {
        let (_, size) = self.cut.piece(self.given);
        self.given += 1;
        while self.ready.len() - self.ready_from < size {
            self.ready.drain(..std::mem::take(&mut self.ready_from));
            self.encode_more();
        }
        self.ready_from += size;
        self.ready[self.ready_from - size..self.ready_from].to_vec()
    }

    /// Frees a small part of an image that nobody needs any more. Freeing all of it at once would
    /// delay clients for too long. Returns `false` once nothing is left.
    pub fn free_some(&mut self) -> bool {
        for chunks in [&mut self.balances, &mut self.later] {
            chunks.drain(..chunks.len().min(FREED_CHUNKS));
        }
        let is_left =
            self.tables.each_mut().map(|table| (0..FREED_PARTS).all(|_| table.free_some().is_some()));
        is_left.contains(&true) || !self.balances.is_empty() || !self.later.is_empty()
    }

    fn encode_more(&mut self) {
        let out = &mut self.ready;
        if let Some(chunk) = self.balances.pop_front() {
            chunk.iter().for_each(|account| out.extend_from_slice(&account.available().to_le_bytes()));
        } else if !self.first.is_empty() {
            out.append(&mut self.first);
        } else if let Some(chunk) = self.later.pop_front() {
            let balances: Vec<u64> = chunk.iter().map(|account| account.available()).collect();
            let first = self.next_later;
            self.next_later += balances.len() as u64;
            Part::LaterAccounts(first, balances).encode(out);
        } else {
            let mut write = |part: Part| part.encode(out);
            let mut tables = self.tables.each_mut().into_iter();
            if tables.all(|table| table.pop_parts(self.max_part_bytes, &mut write).is_none()) {
                assert!(!self.last.is_empty(), "P4: an image is as long as its cut says");
                out.append(&mut self.last);
            }
        }
    }
}

impl Bank {
    /// Takes an image of the present state, in pieces of `piece_bytes`, a multiple of 8. This
    /// increments a reference count for every 128 accounts and for every few sessions, and
    /// copies nothing.
    pub fn image(&self, piece_bytes: u32) -> Image {
        self.image_with(piece_bytes, MAX_PART_BYTES)
    }

    fn image_with(&self, piece_bytes: u32, max_part_bytes: usize) -> Image {
        assert!(piece_bytes > 0 && piece_bytes.is_multiple_of(8), "balances are not cut apart");
        let cut = SnapshotInfo {
            slot: self.applied(),
            digest: self.digest(),
            bytes: self.image_bytes_with(max_part_bytes),
            piece_bytes,
        };
        let [first, last] = self.ends();
        let [balances, later] = self.accounts.clone().into_chunks(self.first_count);
        Image {
            cut,
            given: 0,
            max_part_bytes,
            balances,
            first,
            later,
            next_later: self.digest_key(self.first_count),
            tables: self.clone_tables(),
            last,
            ready: Vec::new(),
            ready_from: 0,
        }
    }

    /// The size in bytes of an image of the present state.
    pub(crate) fn image_bytes(&self) -> u64 {
        self.image_bytes_with(MAX_PART_BYTES)
    }

    fn image_bytes_with(&self, max_part_bytes: usize) -> u64 {
        let balances = self.accounts.len() as u64 * 8;
        let later =
            self.accounts.chunks_from(self.first_count) as u64 * Part::LaterAccounts(0, Vec::new()).bytes();
        let ends: u64 = self.first_parts().chain(self.last_parts()).map(|part| part.bytes()).sum();
        let tables: u64 = self.tables().iter().map(|table| table.image_bytes(max_part_bytes)).sum();
        balances + later + ends + tables
    }

    /// The few parts before and after the tables, encoded.
    fn ends(&self) -> [Vec<u8>; 2] {
        let mut ends = [Vec::new(), Vec::new()];
        self.first_parts().for_each(|part| part.encode(&mut ends[0]));
        self.last_parts().for_each(|part| part.encode(&mut ends[1]));
        ends
    }
}

/// Why an image yields no bank.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ImageError {
    /// The bytes describe no state of this shard, or one with another digest than announced (P4).
    Invalid(String),
    /// A later release is needed to read the image.
    NewerRules(NewerRules),
}

impl fmt::Display for ImageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImageError::Invalid(what) => f.write_str(what),
            ImageError::NewerRules(newer_rules) => newer_rules.fmt(f),
        }
    }
}

impl Error for ImageError {}

impl From<String> for ImageError {
    fn from(what: String) -> ImageError {
        ImageError::Invalid(what)
    }
}

impl From<&str> for ImageError {
    fn from(what: &str) -> ImageError {
        ImageError::Invalid(what.into())
    }
}

/// Computes the digest of an image piece by piece, without keeping its state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Verifier {
    cut: SnapshotInfo,
    next_account: u64,
    /// How many bytes of balances, and of the whole image, are still to come.
    dense: usize,
    left: u64,
    digest: u64,
    /// The size of the largest part that it accepts.
    part_bytes: usize,
    /// The beginning of a part whose end is still to come.
    open: Vec<u8>,
}

impl Verifier {
    pub fn new(cut: SnapshotInfo, topology: &Topology, shard: ShardId) -> Verifier {
        let next_account = *topology.placement().first_accounts(shard).start();
        let (dense, left) = (accounts(topology, shard) * 8, cut.bytes);
        Verifier { cut, next_account, dense, left, digest: 0, part_bytes: MAX_PART_BYTES, open: Vec::new() }
    }

    /// Processes the next piece.
    ///
    /// # Errors
    ///
    /// The piece has a part that no state has, or it was the last one and the digest does not match
    /// (P4).
    pub fn push(&mut self, piece: &[u8]) -> Result<(), ImageError> {
        self.decode_piece(piece).map(drop)
    }

    /// Processes the next piece. Returns the balances in it, and the parts that end in it.
    fn decode_piece<'a>(&mut self, piece: &'a [u8]) -> Result<(&'a [u8], Vec<Part>), ImageError> {
        let (dense, rest) = piece.split_at(piece.len().min(self.dense));
        self.digest = self.digest.wrapping_add(digest_balances(self.next_account, numbers(dense)));
        self.next_account += dense.len() as u64 / 8;
        self.dense -= dense.len();
        self.left -= piece.len() as u64;
        self.open.extend_from_slice(rest);
        let (mut parts, mut at) = (Vec::new(), 0);
        while let Some((bytes, behind)) = self.open[at..].split_first_chunk::<4>() {
            let bytes = u32::from_le_bytes(*bytes) as usize;
            if bytes > self.part_bytes {
                return Err(format!("a part of {bytes} bytes").into());
            }
            let Some(part) = behind.get(..bytes) else { break };
            parts.push(Part::decode(part)?);
            at += 4 + bytes;
        }
        self.open.drain(..at);
        self.digest = parts.iter().map(Part::share).fold(self.digest, u64::wrapping_add);
        if self.left == 0 {
            if !self.open.is_empty() {
                return Err("it ends in the middle of a part".into());
            }
            self.cut.check(self.digest)?;
        }
        Ok((dense, parts))
    }
}

/// An image that arrives piece by piece. Each piece is decoded into a bank immediately.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Incoming {
    verifier: Verifier,
    balances: AccountsBuilder,
    /// This bank has no accounts until all balances have arrived.
    bank: Bank,
    /// The number of undecided YES votes so far. Each of them needs a lock.
    undecided: usize,
    /// Why this image is invalid, if that is known already.
    wrong: Option<ImageError>,
}

/// An upper bound for the bytes of an image beside its balances, whatever clients do. It protects
/// the memory of the receiver.
fn max_session_bytes(topology: &Topology, limits: &Limits) -> u64 {
    let sessions = u64::from(topology.clusters) * limits.sessions.max(limits.more_sessions) as u64;
    // There may be as many registers beyond the window as in it, and each may have a name. Those in
    // the window may be undecided.
    let names = 2 * size_of::<(u64, Transfer)>() as u64;
    let registers = limits.session_window * (1 + 8 + 1 + names + PlainRecord::image_bytes());
    let servers = topology.roster().server_count() as u64;
    let expired = max_expired_spans(topology, limits.more_sessions) as u64 * Expired::span_bytes();
    sessions * (SessionTable::session_bytes() + registers)
        + expired
        + (servers + 4) * PlainRecord::image_bytes()
}

/// An upper bound for the bytes of the accounts that the bank got later: 8 for each, and a few for
/// each part of the image.
fn max_later_bytes(topology: &Topology) -> u64 {
    9 * (Topology::MAX_ACCOUNTS / u64::from(topology.clusters) + 1024)
}

/// The same for undecided transactions of several transfers, and for keys. There may be more keys
/// than configured for a moment.
fn max_bundle_and_key_bytes() -> u64 {
    MAX_BUNDLE_LOCK_BYTES + 2 * u64::from(limits::MAX_KEYS) * Table::<Reservation>::entry_bytes()
}

impl Incoming {
    /// # Errors
    ///
    /// The size of the image is impossible for a shard with so many accounts.
    pub fn new(cut: SnapshotInfo, topology: &Topology, shard: ShardId) -> Result<Incoming, String> {
        let accounts = accounts(topology, shard) as u64;
        let max = accounts * 8
            + max_later_bytes(topology)
            + max_session_bytes(topology, &Limits::default())
            + max_bundle_and_key_bytes();
        if !(accounts * 8..=max).contains(&cut.bytes) {
            return Err(format!("an image of {} bytes for {accounts} accounts", cut.bytes));
        }
        if cut.piece_bytes == 0 || !cut.piece_bytes.is_multiple_of(8) {
            return Err(format!("an image in pieces of {} bytes", cut.piece_bytes));
        }
        Ok(Incoming {
            verifier: Verifier::new(cut, topology, shard),
            balances: AccountsBuilder::default(),
            bank: Bank::blank(*topology, shard),
            undecided: 0,
            wrong: None,
        })
    }

    pub fn info(&self) -> SnapshotInfo {
        self.verifier.cut
    }

    /// The number of the next piece, or `None` once the image is complete.
    pub(crate) fn wanted(&self) -> Option<u64> {
        let Verifier { cut, left, .. } = self.verifier;
        (left > 0).then(|| (cut.bytes - left) / u64::from(cut.piece_bytes))
    }

    /// Processes the next piece. Returns `false` if its length is wrong.
    pub fn push(&mut self, piece: &[u8]) -> bool {
        let fits = self.wanted().is_some_and(|n| self.info().piece(n).1 == piece.len());
        if fits && self.wrong.is_none() {
            self.wrong = self.take(piece).err();
        } else if fits {
            self.verifier.left -= piece.len() as u64;
        }
        fits
    }

    fn take(&mut self, piece: &[u8]) -> Result<(), ImageError> {
        let before = self.verifier.dense;
        let (balances, parts) = self.verifier.decode_piece(piece)?;
        if !self.balances.push(numbers(balances)) {
            return Err("a balance beyond all money".into());
        }
        if before > 0 && self.verifier.dense == 0 {
            self.bank.open_accounts(std::mem::take(&mut self.balances).finish());
        }
        for part in parts {
            if let Part::Session(_, state) = &part {
                self.undecided += state.undecided();
            }
            self.bank.put(part)?;
        }
        Ok(())
    }

    /// Returns the bank that a complete image describes.
    ///
    /// # Errors
    ///
    /// The bytes describe no bank of this shard, or a bank whose digest differs from the announced
    /// one (P4).
    pub fn finish(self) -> Result<Bank, ImageError> {
        let Incoming { verifier: Verifier { cut, left, digest, .. }, mut bank, undecided, wrong, .. } = self;
        if left > 0 {
            return Err(format!("{} bytes of an image of {}", cut.bytes - left, cut.bytes).into());
        }
        if let Some(why) = wrong {
            return Err(why);
        }
        if undecided != bank.locks.len() {
            return Err("votes of YES and their locks do not fit".into());
        }
        bank.complete(cut.slot, digest)?;
        Ok(bank)
    }
}

fn numbers(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    bytes.chunks_exact(8).map(|b| u64::from_le_bytes(b.try_into().expect("chunks of eight bytes")))
}

fn accounts(topology: &Topology, shard: ShardId) -> usize {
    let range = topology.placement().first_accounts(shard);
    (range.end() + 1 - range.start()) as usize
}

#[cfg(test)]
mod tests;
