//! The requests that `bank backup` sends to a running server. Between the requests of a connection,
//! the server remembers only the files of its last `Freeze`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bank::Bank;
use crate::bank::named::Anchor;
use crate::base::codec::Retired;
use crate::base::config::{Cut, Lineups};
use crate::base::types::{Slot, Time, Value};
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
    /// time `followed`, in nanoseconds since 1970. With 0, it cannot be restored.
    Head {
        followed: u64,
    },
    /// Reads bytes of the journal, whether they are in a file yet or not. The answer is shorter if
    /// the server lacks some.
    Events {
        position: u64,
        length: u32,
    },
    /// Like `Head`, and also requests the digests of the same state, and the lineups. Servers of
    /// wire version 19 know neither this request nor the following ones.
    HeadWithDigests {
        followed: u64,
    },
    /// Requests the time since which the numbered accounts are unchanged.
    Numbered,
    /// Requests the receipt of a series of backups, after raising it to `number` if it is lower.
    Receipt {
        series: u64,
        number: u64,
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
    HeadWithDigests(#[serde(with = "with_lineups")] JournalHead, StateDigests),
    Numbered(NumberedWatch),
    Receipt(Receipt),
}

/// What one disk remembers of the successive backups in one directory (J6).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// Identifies the disk. An older copy of it has the same number, and a new disk another one.
    pub disk: u64,
    /// The number of the last backup, or 0. `None` if the server may have dropped the receipt to
    /// make room for others.
    pub number: Option<u64>,
}

/// The digests of the parts of a state that have no journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StateDigests {
    pub slot: Slot,
    pub numbered: u64,
    pub users: u64,
}

impl StateDigests {
    pub(crate) fn of(bank: &Bank) -> StateDigests {
        StateDigests { slot: bank.applied(), numbered: bank.numbered_digest(), users: bank.users().digest() }
    }
}

/// The time since which a server has seen no change of its numbered accounts (J14).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct NumberedWatch {
    pub digest: u64,
    /// In nanoseconds since 1970.
    pub since: u64,
    /// Whether they changed at that time. Otherwise the server started then.
    pub has_changed: bool,
}

impl NumberedWatch {
    /// Begins to watch `bank` at the time `wall`. Its stamps are later if clocks were set back.
    pub(crate) fn of(bank: &Bank, wall: u64, has_changed: bool) -> NumberedWatch {
        let since = wall.max(bank.ledger().time() + 1);
        NumberedWatch { digest: bank.numbered_digest(), since, has_changed }
    }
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
    /// Sent separately, and not by servers of wire version 19.
    #[serde(skip)]
    pub digests: Option<StateDigests>,
    /// The latest lineups that the server knows. Servers of wire version 19 send none.
    #[serde(skip)]
    pub lineups: Lineups,
}

/// Appends the lineups to a [`JournalHead`], whose own layout is that of wire version 19.
mod with_lineups {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::JournalHead;

    pub(super) fn serialize<S: Serializer>(head: &JournalHead, serializer: S) -> Result<S::Ok, S::Error> {
        (head, &head.lineups).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<JournalHead, D::Error> {
        let (head, lineups) = Deserialize::deserialize(deserializer)?;
        Ok(JournalHead { lineups, ..head })
    }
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
            digests: None,
            lineups: shard.roster().lineups().clone(),
        }
    }
}
