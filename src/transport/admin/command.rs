//! Commands that an operator can send to one server, over its control channel or over the wire.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bank::Money;
use crate::bank::command::SplitStep;
use crate::base::config::Amendment;
use crate::base::types::{AccountId, NodeId, Slot, TxnId};
use crate::journal::{AuditAnswer, AuditRequest, RecentEvents};
use crate::shard::Shard;
use crate::shard::history::committed_log::{Listing, PhaseEntry, SlotState};
use crate::transport::admin::activity::Activity;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::growth::SplitReport;
use crate::transport::admin::held_locks::HeldLocks;
use crate::transport::admin::status::Status;
use crate::wal::{Ballots, Disk, StoredRecord, newest_records};

/// Each command is answered with one [`AdminReport`]. Reports come in the order of the commands,
/// except for [`AdminCommand::AwaitApplied`], [`AdminCommand::Log`], [`AdminCommand::Audit`],
/// [`AdminCommand::Backup`] and [`AdminCommand::HandOver`], which take time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminCommand {
    /// Disconnect the server: both directions drop, and timers stop. Memory and disk stay.
    Fail,
    /// Reconnect the server.
    Recover,
    /// Requests the balances in the server's own state, which may be stale.
    Balances(Vec<AccountId>),
    /// Answered once this server has applied the slot, or when its disk is full, since it may never
    /// apply the slot then.
    AwaitApplied(Slot),
    /// Requests the transactions committed at this server, in log order, read from disk. The answer
    /// names the ranges of slots whose transactions the server no longer knows.
    ///
    /// It also has the journal's last events before the position `journal_end`, and the log entries
    /// of two-phase commits if `with_phases` is set.
    Log {
        with_phases: bool,
        journal_end: u64,
    },
    Status,
    /// Requests the samples that the server took after the uptime `after`, and the transactions
    /// that are in doubt at this server.
    Activity {
        after: Option<Duration>,
    },
    /// Requests the number of accounts in the bank, as far as this server knows. A leader also
    /// grows the bank to `at_least` accounts.
    Accounts {
        at_least: u64,
    },
    /// Requests the total money of the server's shard, and which of the transactions in `about` it
    /// has committed.
    Money {
        about: Vec<TxnId>,
    },
    /// A request of `bank audit`.
    Audit(AuditRequest),
    /// A request of `bank backup`.
    Backup(BackupRequest),
    /// Reports that these peers of the server are down, and all others are up. The server does at
    /// once what it would do after its timeouts.
    Absent(Vec<NodeId>),
    /// Requests the server's own entry for one slot of the log.
    Slot(Slot),
    /// Requests the state of a split. A leader also proposes the step, if one is given.
    Split(Option<SplitStep>),
    /// If the server leads, it transfers its leadership to this peer. It answers when it follows a
    /// leader or has given up.
    HandOver(NodeId),
    /// Requests the locks of the transactions in doubt.
    Locks,
    /// Requests the newest records of the write-ahead log.
    Wal,
    /// Ends the server's hold on the level, so that its cluster can rise to that of its release.
    ReleaseLevel,
    /// Allows the server to found its shard, until its process ends (W3). Servers of wire version
    /// 19 cannot decode it.
    Found,
    /// A leader proposes this step after the lineup with `version`. The status shows whether it
    /// has taken effect.
    Amend {
        version: u64,
        amendment: Amendment,
    },
}

impl AdminCommand {
    /// Whether every user may send the command. Such a command changes nothing, and is answered at
    /// once.
    pub(crate) fn is_open_to_all_users(&self) -> bool {
        use AdminCommand::{Accounts, Activity, Balances, Status};
        matches!(self, Status | Balances(_) | Activity { .. } | Accounts { at_least: 0 })
    }

    /// Whether the command only reads balances, locks or the log, and so needs no event loop.
    pub(crate) fn reads_state(&self) -> bool {
        use AdminCommand::{Balances, Locks, Log, Money, Slot, Wal};
        matches!(self, Balances(_) | Money { .. } | Slot(_) | Locks | Wal | Log { .. })
    }
}

/// A server's answer to an [`AdminCommand`].
#[derive(Clone, Debug)]
pub enum AdminReport {
    Done,
    /// The command failed, for this reason.
    Failed(String),
    /// The awaited slot is not applied, because the disk is full.
    Behind {
        applied: Slot,
    },
    /// `None` for accounts that this server does not hold.
    Balances(Vec<Option<u64>>),
    Log(Box<CommittedLogReport>),
    Status(Box<Status>),
    Activity(Activity),
    Accounts(u64),
    Money(Money),
    Audit(AuditAnswer),
    Backup(BackupAnswer),
    Slot(SlotState),
    Split(SplitReport),
    Locks(HeldLocks),
    Wal(Vec<StoredRecord>),
}

/// The answer to [`AdminCommand::Log`].
#[derive(Clone, Debug)]
pub struct CommittedLogReport {
    pub listing: Listing,
    /// The idempotency keys by transaction.
    pub keys: BTreeMap<TxnId, Vec<u8>>,
    /// The last events of the journal.
    pub events: RecentEvents,
    pub phases: Vec<PhaseEntry>,
    pub ballots: Ballots,
}

/// Returns the answer to [`AdminCommand::Wal`]. It needs only the server's directory.
pub(crate) fn wal_report(server: NodeId, disk: &impl Disk) -> AdminReport {
    match newest_records(disk) {
        Ok(records) => AdminReport::Wal(records),
        Err(e) => AdminReport::Failed(format!("{server} cannot read its log: {}", e.what())),
    }
}

/// Returns the refusal for requests for balances or transactions while this server's state is
/// disputed, and `None` otherwise. A state that may be wrong is not shown to anybody (P4).
pub(crate) fn refusal_if_disputed(shard: &Shard) -> Option<AdminReport> {
    shard.is_silent().then(|| {
        let why = "this server's state differs from that of other servers, and it is not known yet which \
                   is right; ask again later";
        AdminReport::Failed(format!("{}: {why}", shard.id()))
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::bank::Bank;

    use crate::base::config::{Timeouts, Topology, limits};
    use crate::base::types::{NodeId, ShardId, Time};

    use crate::paxos::{DurableState, Replica};
    use crate::shard::{Digests, Input, Output, PeerMessage};

    /// Returns S1, whose state differs from that of S2, and which gets no messages from S3.
    pub(crate) fn disputed() -> Shard {
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let now = Time(1_000_000);
        let [s1, s2, s3] = [1, 2, 3].map(NodeId);
        let restored = DurableState::default();
        let replica = Replica::new(s1, vec![s1, s2, s3], timeouts, now, 1, restored);
        let mut shard = Shard::new(s1, topology, timeouts, now, replica, Bank::new(topology, ShardId(1)));
        assert!(!shard.is_silent() && refusal_if_disputed(&shard).is_none());
        let slot = Slot(limits::DIGEST_SLOTS);
        shard.remember_digest(slot, 11);
        let message =
            PeerMessage::Digests(Digests { slot, reports: BTreeMap::from([(s2, 22)]), asks: false });
        for input in [Input::Peer { from: s2, message }, Input::TurnEnd] {
            shard.step(now, input, &mut Output::default());
        }
        assert!(shard.is_silent());
        shard
    }

    #[test]
    fn operators_are_told_nothing_of_a_disputed_state() {
        let Some(AdminReport::Failed(why)) = refusal_if_disputed(&disputed()) else { panic!("it tells") };
        assert!(why.starts_with("S1: this server's state differs from that of other servers"), "{why}");
    }
}
