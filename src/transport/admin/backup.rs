//! The requests that `bank backup` sends to a running server. Between the requests of a connection,
//! the server remembers only the files of its last `Freeze`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::types::Value;
use crate::journal::StoredFile;
use crate::transport::admin::backup_log::{LogAnswer, LogRequest};
use crate::wal::FrozenFile;

/// The maximum number of bytes that one request reads. An event loop sends them in about a
/// millisecond.
pub(crate) const BLOCK_BYTES: u32 = 1024 * 1024;

/// A request of `bank backup`. The events of the journal are read with the requests of an audit
/// instead.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Captures the files of the log as they are now, and lists them.
    Freeze,
    /// Reads a part of a frozen file. `unless` is the [`fingerprint`] of the bytes that the sender
    /// already has, if any. If the part matches it, the answer is [`BackupAnswer::Same`].
    Read { name: String, offset: u64, length: u32, unless: Option<[u8; 32]> },
    /// Lists the next files of the journal that begin at or after the position `from`. An empty
    /// answer means that none are left.
    Journal { from: u64 },
    /// Requests the text of `users.toml`.
    Users,
    /// Reports that a backup is complete, and that it began `age` ago.
    Done { age: Duration },
    /// A request about the log of the last `Freeze`. Release 0.3.0 does not support it.
    Log(LogRequest),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupAnswer {
    Frozen(Vec<FrozenFile>),
    Bytes(Value),
    /// The requested bytes have the fingerprint `unless`, and are not sent.
    Same,
    Journal(Vec<StoredFile>),
    Users(Option<String>),
    /// The answer to `Done`: the time at which the last backup began, in seconds since 1970 on the
    /// server's clock.
    Noted(u64),
    Log(LogAnswer),
}

pub(crate) fn fingerprint(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}
