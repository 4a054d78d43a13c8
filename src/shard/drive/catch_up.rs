//! The disk work of a turn that serves lagging servers: reading old log entries, and reading and
//! writing snapshots.

use std::io::ErrorKind;

use crate::bank::{ImageVerifier, StateImage};
use crate::base::config::Topology;
use crate::base::types::{ShardId, SnapshotInfo, Time, Value};
use crate::paxos::ReadLog;
use crate::shard::disk_reads::DiskRead;
use crate::shard::{Event, Input, Output, ReadPiece, Shard};
use crate::wal::{Pieces, StableLog};

/// Does the next waiting read, and passes its result to the core. Returns whether there was one.
pub(super) fn read_next(now: Time, shard: &mut Shard, wal: &mut impl StableLog, out: &mut Output) -> bool {
    let input = match shard.disk_reads.pop() {
        None => return false,
        Some(DiskRead::Log(read)) => read_log(wal, read, out),
        Some(DiskRead::Piece(read)) => read_piece(now, shard, wal, read, out),
    };
    shard.step(now, input, out);
    true
}

fn read_piece(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    read: ReadPiece,
    out: &mut Output,
) -> Input {
    let bytes = wal.read_piece(read.slot, read.n).unwrap_or_else(|e| {
        // W2: other servers have the same snapshot, or the receiver does not need it.
        let slot = read.slot;
        let why = e.to_string();
        out.events.push(Event::SnapshotDamaged { slot, why });
        // Other errors may be temporary, such as running out of file descriptors.
        if matches!(e.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) {
            wal.distrust_snapshot(slot);
            shard.step(now, Input::Snapshot(wal.snapshot()), out);
        }
        None
    });
    Input::PieceRead { read, bytes: bytes.map(|bytes| Value(bytes.into())) }
}

/// Reads the entries for one request. If the disk cannot return an entry, this server keeps
/// running, and the core requests the entry from other servers (W2).
fn read_log(wal: &impl StableLog, read: ReadLog, out: &mut Output) -> Input {
    let ReadLog { purpose, from, to, max_bytes } = read;
    match wal.read(from, max_bytes) {
        Ok(entries) => {
            let upto = (to.0 + 1).saturating_sub(from.0) as usize;
            let entries = entries.into_iter().take(upto).map(|(_, ballot, value)| (ballot, value)).collect();
            Input::LogRead { purpose, first: from, entries }
        }
        Err(e) => {
            out.events.push(Event::LogDamaged { slot: from, why: e.to_string() });
            Input::LogUnreadable { purpose, slot: from }
        }
    }
}

/// An image of the bank whose digest is verified while it is written as a snapshot. The check is
/// needed because the log before a snapshot is deleted once the snapshot is durable.
#[derive(Debug)]
pub(crate) struct VerifiedImage {
    image: StateImage,
    verifier: ImageVerifier,
}

impl VerifiedImage {
    pub(crate) fn new(image: StateImage, topology: &Topology, shard: ShardId) -> VerifiedImage {
        VerifiedImage { verifier: ImageVerifier::new(image.info(), topology, shard), image }
    }
}

impl Pieces for VerifiedImage {
    fn info(&self) -> SnapshotInfo {
        self.image.info()
    }

    fn piece(&mut self, _: u64) -> std::io::Result<Vec<u8>> {
        let piece = self.image.next_piece();
        self.verifier.push(&piece).map_err(std::io::Error::other)?;
        Ok(piece)
    }
}

/// Notifies the core if the newest durable snapshot has changed, or if a received snapshot could
/// not be installed.
pub(super) fn report_snapshot(now: Time, shard: &mut Shard, wal: &mut impl StableLog, out: &mut Output) {
    if wal.snapshot() != shard.snapshot_saved() {
        shard.step(now, Input::Snapshot(wal.snapshot()), out);
    } else if shard.is_installing() && !wal.writes_snapshot() {
        shard.step(now, Input::SnapshotLost, out);
    }
}
