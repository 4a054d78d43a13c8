//! The questions that `bank backup` asks a running server. Between them, the server keeps only the
//! log that their connection has frozen last.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::types::Value;
use crate::journal::StoredFile;
use crate::net::admin::backup_log::{LogAnswer, LogQuestion};
use crate::wal::FrozenFile;

/// The most bytes that one question reads. An event loop sends them in about a millisecond.
pub(crate) const BLOCK_BYTES: u32 = 1024 * 1024;

/// The events of the journal are read as in an audit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupQuestion {
    /// The files of the log as they are now.
    Freeze,
    /// A part of one of them, unless it has the [`fingerprint`] of bytes that the asker has.
    Read { name: String, offset: u64, length: u32, unless: Option<[u8; 32]> },
    /// The next files of the journal that begin at this position or later. None are left if the
    /// answer is empty.
    Journal { from: u64 },
    /// The text of `users.toml`.
    Users,
    /// A backup is complete, and began so long ago.
    Done { age: Duration },
    /// A question about the log of the last `Freeze`. Release 0.3.0 does not know it.
    Log(LogQuestion),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupAnswer {
    Frozen(Vec<FrozenFile>),
    Bytes(Value),
    /// The bytes have the fingerprint.
    Same,
    Journal(Vec<StoredFile>),
    Users(Option<String>),
    /// When the last backup began, in seconds since 1970 on the server's clock.
    Noted(u64),
    Log(LogAnswer),
}

pub(crate) fn fingerprint(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}
