//! The requests that `bank backup` sends to a running server. Between the requests of a connection,
//! the server remembers only the files of its last `Freeze`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bank::named::Anchor;
use crate::base::codec::Retired;
use crate::base::config::Cut;
use crate::base::types::{Time, Value};
use crate::journal::StoredFile;
use crate::shard::Shard;
use crate::transport::admin::backup_log::{LogAnswer, LogRequest};
use crate::wal::FrozenFile;

/// A request of `bank backup`. The events of the journal are read with the requests of an audit
/// instead.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Captures the files of the log as they are now, and lists them.
    Freeze,
    Read(Retired),
    /// Lists the next files of the journal that begin at or after the position `from`. An empty
    /// answer means that none are left.
    Journal {
        from: u64,
    },
    /// Requests the text of `users.toml`.
    Users,
    /// Reports that a backup is complete, and that it began `age` ago.
    Done {
        age: Duration,
    },
    /// A request about the log of the last `Freeze`.
    Log(LogRequest),
    /// Requests the end of the journal, and reports that a followed backup is complete up to the
    /// time `followed`, in nanoseconds since 1970.
    Head {
        followed: u64,
    },
    /// Reads bytes of the journal, whether they are in a file yet or not. The answer is shorter if
    /// the server lacks some.
    Events {
        position: u64,
        length: u32,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupAnswer {
    Frozen(Vec<FrozenFile>),
    Bytes(Value),
    Same(Retired),
    Journal(Vec<StoredFile>),
    Users(Option<String>),
    /// The answer to `Done`: the time at which the last backup began, in seconds since 1970 on the
    /// server's clock.
    Noted(u64),
    Log(LogAnswer),
    Head(JournalHead),
}

/// The end of the journal in one state of a server, and what else a followed backup needs to know
/// about that state. Times are in nanoseconds since 1970.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct JournalHead {
    pub end: Anchor,
    /// The journal up to `end` has every event of the shard up to this time.
    pub settled: u64,
    /// The session number with which the shard began after the bank's last restore, or 0.
    pub restoration: u64,
    pub level: u32,
    /// The cuts in which this shard has given buckets away.
    pub cuts: Vec<Cut>,
    /// The time to which the shard can advance, unless it lacks clocks or disk space for that.
    pub wall: Option<u64>,
    pub is_leader: bool,
}

impl JournalHead {
    pub(crate) fn of(shard: &Shard, now: Time) -> JournalHead {
        let bank = shard.bank();
        let ledger = bank.ledger();
        JournalHead {
            end: ledger.head(),
            settled: if ledger.has_buckets() { ledger.all_settled() } else { 0 },
            restoration: bank.sessions().floor(shard.shard()),
            level: bank.rules().level,
            cuts: ledger.map().cuts().iter().filter(|cut| cut.parent == shard.shard()).copied().collect(),
            wall: shard.agreed_wall_time(now).filter(|_| shard.replica().has_space()),
            is_leader: shard.replica().is_leader(),
        }
    }
}
