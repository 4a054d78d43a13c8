//! Opens the log of a server as a restart would, and answers the requests of a backup about it.
//!
//! This runs on the machine that has the files. A backup therefore gets the damage and the votes of
//! every disk, but fetches each decided value from only one, and compares the others by a hash.

use std::io;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::config::limits::CATCH_UP_BYTES;
use crate::base::types::{Origin, Slot, SnapshotInfo, Value};
use crate::paxos::message::Promise;
use crate::wal::{DirectoryIdentity, Disk, ExpectedIdentity, RecoveredLog, Wal};

/// The maximum number of batches of [`CATCH_UP_BYTES`] that one request hashes.
const MAX_HASHED_BATCHES: usize = 64;

/// Asks the server that has the log, and returns its answer to the first request. The others are
/// likely to follow, and may be sent ahead.
pub(crate) type LogRequester = Rc<dyn Fn(&[LogRequest]) -> io::Result<LogAnswer>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LogRequest {
    Summary,
    /// Requests the piece with this index of the snapshot at this slot.
    Piece(Slot, u64),
    /// Requests the first few values of the slots `first..=last`, up to a gap.
    Values {
        first: Slot,
        last: Slot,
    },
    /// Extends `hash` with the first values of the slots `first..=last`, up to a gap.
    Hash {
        first: Slot,
        last: Slot,
        hash: LogHash,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogAnswer {
    Summary(Box<LogSummary>),
    Piece(Option<Value>),
    /// The error says why the first value cannot be read.
    Values(Result<Vec<Value>, String>),
    /// The hash covers the slots before `next`.
    Hash {
        next: Slot,
        hash: LogHash,
    },
}

/// Everything in a log but its snapshot and its decided values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogSummary {
    /// The snapshot from which the log continues.
    pub snapshot: Option<SnapshotInfo>,
    /// The Paxos promise that the server would make. Its `voter` is set only if the server is a
    /// founder of its cluster.
    pub promise: Promise,
    /// The encoded memory of the server as a witness: how far other servers have got (W4).
    pub memory: Vec<u8>,
    pub damaged: Vec<String>,
}

/// A chain of SHA-256 hashes over the values of consecutive slots.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogHash(pub [u8; 32]);

impl LogHash {
    pub(crate) fn after(self, value: &Value) -> LogHash {
        LogHash(Sha256::new_with_prefix(self.0).chain_update(&value.0).finalize().into())
    }
}

pub(crate) struct OpenLog<D: Disk> {
    wal: Wal<D>,
    summary: LogSummary,
}

impl<D: Disk> OpenLog<D> {
    /// Opens the log on `disk`, which must discard its writes. An error message begins with the
    /// name of a file.
    pub(crate) fn open(
        disk: D,
        DirectoryIdentity { cluster_id, topology, server, .. }: DirectoryIdentity,
    ) -> io::Result<OpenLog<D>> {
        let expected = ExpectedIdentity { cluster_id: Some(cluster_id), topology, server };
        let (wal, recovered) = Wal::open(disk, expected).map_err(|e| io::Error::other(e.what()))?;
        let RecoveredLog { incarnation, origin, promised, decided, snapshot, votes, loss, damaged, .. } =
            recovered;
        for ((slot, ..), expected_slot) in votes.iter().zip(decided.0 + 1..) {
            if slot.0 != expected_slot {
                let what = format!("wal: damaged: the next vote after slot {decided} is for slot {slot}");
                return Err(io::Error::other(what));
            }
        }
        let votes = votes.into_iter().map(|(_, ballot, value)| (ballot, value)).collect();
        let voter = origin == Origin::Founder;
        let promise = Promise { ballot: promised, decided, votes, loss, incarnation, voter };
        Ok(OpenLog {
            summary: LogSummary { snapshot, promise, memory: wal.witness_memory().1.to_vec(), damaged },
            wal,
        })
    }

    pub(crate) fn answer(&mut self, request: LogRequest) -> io::Result<LogAnswer> {
        Ok(match request {
            LogRequest::Summary => LogAnswer::Summary(self.summary.clone().into()),
            LogRequest::Piece(slot, n) => {
                LogAnswer::Piece(self.wal.read_piece(slot, n)?.map(|piece| Value(piece.into())))
            }
            LogRequest::Values { first, last } => {
                LogAnswer::Values(self.values(first, last).map_err(|e| e.to_string()))
            }
            LogRequest::Hash { first: mut next, last, mut hash } => {
                for _ in 0..MAX_HASHED_BATCHES {
                    // An error is ignored here. The backup sees the damage when it fetches the
                    // values that the hash does not cover.
                    let values = self.values(next, last).unwrap_or_default();
                    hash = values.iter().fold(hash, LogHash::after);
                    next.0 += values.len() as u64;
                    if values.is_empty() || next > last {
                        break;
                    }
                }
                LogAnswer::Hash { next, hash }
            }
        })
    }

    fn values(&self, first: Slot, last: Slot) -> io::Result<Vec<Value>> {
        let entries = self.wal.read(first, CATCH_UP_BYTES)?.into_iter();
        Ok(entries.filter(|(slot, ..)| *slot <= last).map(|(.., value)| value).collect())
    }
}
