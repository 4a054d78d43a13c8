//! The interface between the protocol's driver and the log.

use std::io;

use super::disk::Disk;
use super::snapshot::Pieces;
use super::writer::{CommitStats, Wal};
use crate::base::types::{Ballot, Record, Slot, SnapshotInfo, Value};

/// The part of the log that a turn and a restart use. Papers on Paxos call it stable storage.
///
/// Servers implement it with the [`Wal`]. The model checker has an implementation that it can copy
/// and compare.
pub trait StableLog {
    /// See [`Wal::append`].
    fn append(&mut self, record: &Record);
    /// See [`Wal::set_decided`].
    fn set_decided(&mut self, slot: Slot);
    /// Returns `None` if the disk is not full, and otherwise the bytes that are certain to fit,
    /// which may exceed `bytes`. See [`Wal::reserve`].
    ///
    /// # Errors
    ///
    /// Fails like [`StableLog::commit`]. A full disk is not an error.
    fn reserve(&mut self, bytes: u64, retry: bool) -> io::Result<Option<u64>>;
    /// See [`Wal::commit`]. The caller must have reserved space for the records.
    ///
    /// # Errors
    ///
    /// After an error the content of the disk is unknown, and the server must stop.
    fn commit(&mut self) -> io::Result<CommitStats>;
    /// See [`Wal::read`].
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or the data is damaged.
    fn read(&self, from: Slot, max_bytes: usize) -> io::Result<Vec<(Slot, Ballot, Value)>>;
    /// Whether a snapshot is being written. A full disk cancels it.
    fn writes_snapshot(&self) -> bool;
    /// See [`Wal::begin_snapshot`].
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The server must then stop.
    fn begin_snapshot(&mut self, source: Box<dyn Pieces>, is_received: bool) -> io::Result<()>;
    /// See [`Wal::snapshot`].
    fn snapshot(&self) -> Option<SnapshotInfo>;
    /// See [`Wal::read_piece`].
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or the data is damaged.
    fn read_piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>>;
    /// See [`Wal::distrust_snapshot`].
    fn distrust_snapshot(&mut self, slot: Slot);
}

impl<D: Disk> StableLog for Wal<D> {
    fn append(&mut self, record: &Record) {
        Wal::append(self, record);
    }

    fn set_decided(&mut self, slot: Slot) {
        Wal::set_decided(self, slot);
    }

    fn reserve(&mut self, bytes: u64, retry: bool) -> io::Result<Option<u64>> {
        Wal::reserve(self, bytes, retry)
    }

    fn commit(&mut self) -> io::Result<CommitStats> {
        Wal::commit(self)
    }

    fn read(&self, from: Slot, max_bytes: usize) -> io::Result<Vec<(Slot, Ballot, Value)>> {
        Wal::read(self, from, max_bytes)
    }

    fn writes_snapshot(&self) -> bool {
        self.writing.is_some()
    }

    fn begin_snapshot(&mut self, source: Box<dyn Pieces>, is_received: bool) -> io::Result<()> {
        Wal::begin_snapshot(self, source, is_received)
    }

    fn snapshot(&self) -> Option<SnapshotInfo> {
        Wal::snapshot(self)
    }

    fn read_piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>> {
        Wal::read_piece(self, slot, n)
    }

    fn distrust_snapshot(&mut self, slot: Slot) {
        Wal::distrust_snapshot(self, slot);
    }
}
