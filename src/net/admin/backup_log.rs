//! Opens the log of a server as a restart would, and answers the questions of a backup about it.
//!
//! This runs wherever the files are. So a backup learns the damage and the votes of every disk, but
//! fetches each decided value from only one, and compares the others by a hash.

use std::io;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::config::limits::CATCH_UP_BYTES;
use crate::base::types::{Origin, Slot, SnapshotInfo, Value};
use crate::paxos::message::Promise;
use crate::wal::{Disk, Expected, Identity, Recovered, Wal};

/// The most runs of [`CATCH_UP_BYTES`] that one question hashes.
const MAX_HASHED_RUNS: usize = 64;

/// Passes a question to the server that has the log.
pub(crate) type AskLog = Rc<dyn Fn(LogQuestion) -> io::Result<LogAnswer>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LogQuestion {
    Summary,
    /// A piece of the snapshot of a slot.
    Piece(Slot, u64),
    /// The first few values of these slots, up to a gap.
    Values {
        first: Slot,
        last: Slot,
    },
    /// Continues a hash with some values of these slots, up to a gap.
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
    /// The promise that the server would make. Only a founder counts as a voter in it.
    pub promise: Promise,
    /// The encoded memory of the server as a witness (W4).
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
    /// Opens a disk that discards its writes. An error begins with the name of a file.
    pub(crate) fn open(
        disk: D,
        Identity { cluster_id, topology, server, .. }: Identity,
    ) -> io::Result<OpenLog<D>> {
        let expected = Expected { cluster_id: Some(cluster_id), topology, server };
        let (wal, recovered) = Wal::open(disk, expected).map_err(|e| io::Error::other(e.what()))?;
        let Recovered { incarnation, origin, promised, decided, snapshot, votes, loss, damaged, .. } =
            recovered;
        if let Some(((slot, ..), _)) = votes.iter().zip(decided.0 + 1..).find(|(vote, n)| vote.0.0 != *n) {
            let what = format!("wal: damaged: the next vote after slot {decided} is for slot {slot}");
            return Err(io::Error::other(what));
        }
        let votes = votes.into_iter().map(|(_, ballot, value)| (ballot, value)).collect();
        let voter = origin == Origin::Founder;
        let promise = Promise { ballot: promised, decided, votes, loss, incarnation, voter };
        Ok(OpenLog {
            summary: LogSummary { snapshot, promise, memory: wal.memory().1.to_vec(), damaged },
            wal,
        })
    }

    pub(crate) fn answer(&mut self, question: LogQuestion) -> io::Result<LogAnswer> {
        Ok(match question {
            LogQuestion::Summary => LogAnswer::Summary(self.summary.clone().into()),
            LogQuestion::Piece(slot, n) => {
                LogAnswer::Piece(self.wal.read_piece(slot, n)?.map(|piece| Value(piece.into())))
            }
            LogQuestion::Values { first, last } => {
                LogAnswer::Values(self.values(first, last).map_err(|e| e.to_string()))
            }
            LogQuestion::Hash { first: mut next, last, mut hash } => {
                for _ in 0..MAX_HASHED_RUNS {
                    // The asker learns of damage when it fetches what the hash does not cover.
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
