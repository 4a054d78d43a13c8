//! Commands that an operator can send to one server, over its control channel or over the wire.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bank::Money;
use crate::bank::command::SplitStep;
use crate::base::types::{AccountId, NodeId, Slot, TxnId};
use crate::journal::{AuditAnswer, AuditQuestion, RecentEvents};
use crate::net::admin::activity::Activity;
use crate::net::admin::backup::{BackupAnswer, BackupQuestion};
use crate::net::admin::growth::SplitReport;
use crate::net::admin::held_locks::HeldLocks;
use crate::net::admin::status::Status;
use crate::shard::Shard;
use crate::shard::history::committed_log::{Listing, PhaseEntry, SlotState};
use crate::wal::{Ballots, Disk, StoredRecord, newest_records};

/// Each command is answered with one [`Report`]. Reports come in the order of the commands, except
/// for [`AdminCommand::AwaitApplied`], [`AdminCommand::Log`], [`AdminCommand::Audit`],
/// [`AdminCommand::Backup`] and [`AdminCommand::HandOver`], which take time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminCommand {
    /// Disconnect the server: both directions drop, and timers stop. Memory and disk stay.
    Fail,
    /// Reconnect the server.
    Recover,
    /// The server's own balances, which may be stale.
    Balances(Vec<AccountId>),
    /// Answered once this server has applied the slot, or when its disk is full, since it may never
    /// apply the slot then.
    AwaitApplied(Slot),
    /// All transactions committed at this server, in log order, read from disk.
    Log(LogDetail),
    Status,
    /// The samples that the server took after `after`, an uptime, and what is in doubt at it.
    Activity {
        after: Option<Duration>,
    },
    /// The number of accounts in the bank, as far as this server has heard. If it leads, it lets
    /// the bank grow to `at_least` so many. Only servers whose shard has
    /// [`Feature::Growth`](crate::base::config::rules::Feature::Growth) are sure to know this
    /// command.
    Accounts {
        at_least: u64,
    },
    /// The money of the server's shard, and which of these transactions it has committed. Servers
    /// of an [older release](Status::is_of_older_release) do not know this command.
    Money {
        about: Vec<TxnId>,
    },
    /// A question of `bank audit`. Only servers whose shard has named accounts
    /// are sure to know this command.
    Audit(AuditQuestion),
    /// A question of `bank backup`. Servers of an [older release](Status::is_of_older_release) do
    /// not know this command.
    Backup(BackupQuestion),
    /// These peers of the server are down, and all others are up. The server does at once what it
    /// would do after its time-outs. Servers of an [older release](Status::is_of_older_release) do
    /// not know this command.
    Absent(Vec<NodeId>),
    /// The server's own entry for one slot of the log. Servers know this command if they know
    /// [`LogDetail::Full`].
    Slot(Slot),
    /// The state of a split. A leader also proposes the step. Servers know this command
    /// if their shard can split.
    Split(Option<SplitStep>),
    /// If the server leads, it transfers its leadership to this peer. It answers when it follows a
    /// leader or has given up. This command and the next two each need their
    /// [`WireFeature`](crate::base::codec::WireFeature).
    HandOver(NodeId),
    /// The locks of undecided transactions.
    Locks,
    /// The newest records of the write-ahead log.
    Wal,
}

/// How much a server adds to the list of its committed transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogDetail {
    Transfers,
    /// The keys of the transactions, in a shard whose rules have keys.
    Keys,
    /// Also the journal's last events before a position, and the entries of two-phase commits if
    /// wanted. This needs [`WireFeature::FullLog`](crate::base::codec::WireFeature::FullLog).
    Full {
        with_phases: bool,
        journal_end: u64,
    },
}

impl AdminCommand {
    /// Whether every user may send the command. It changes nothing, and is answered at once.
    pub(crate) fn is_question(&self) -> bool {
        use AdminCommand::{Accounts, Activity, Balances, Status};
        matches!(self, Status | Balances(_) | Activity { .. } | Accounts { at_least: 0 })
    }

    /// Whether the command only reads balances, locks or the log, and so needs no event loop.
    pub(crate) fn reads_state(&self) -> bool {
        use AdminCommand::{Balances, Locks, Log, Money, Slot, Wal};
        matches!(self, Balances(_) | Money { .. } | Slot(_) | Locks | Wal | Log(_))
    }
}

#[derive(Clone, Debug)]
pub enum Report {
    Done,
    /// The command failed, for this reason.
    Failed(String),
    /// The slot is not applied, because the disk is full.
    Behind {
        applied: Slot,
    },
    /// `None` for accounts that this server does not hold.
    Balances(Vec<Option<u64>>),
    Log(Box<ServerLog>),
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
#[derive(Clone, Default, Debug)]
pub struct ServerLog {
    pub listing: Listing,
    /// `None` for [`LogDetail::Transfers`].
    pub keys: Option<BTreeMap<TxnId, Vec<u8>>>,
    /// `None` unless the detail is [`LogDetail::Full`], like the other fields below.
    pub events: Option<RecentEvents>,
    pub phases: Vec<PhaseEntry>,
    pub ballots: Ballots,
}

/// The answer to [`AdminCommand::Wal`]. It needs only the server's directory.
pub(crate) fn wal_report(server: NodeId, disk: &impl Disk) -> Report {
    match newest_records(disk) {
        Ok(records) => Report::Wal(records),
        Err(e) => Report::Failed(format!("{server} cannot read its log: {}", e.what())),
    }
}

/// The answer to operators who ask for balances or transactions while this server's state is
/// disputed: a state that may be wrong is not shown to anybody (P4).
pub(crate) fn withheld(shard: &Shard) -> Option<Report> {
    shard.is_silent().then(|| {
        let why = "other servers have another state, and it is not known yet who is right; ask again later";
        Report::Failed(format!("{}: {why}", shard.id()))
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

    /// S1, whose state differs from that of S2, and which does not hear S3.
    pub(crate) fn disputed() -> Shard {
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let now = Time(1_000_000);
        let [s1, s2, s3] = [1, 2, 3].map(NodeId);
        let restored = DurableState::default();
        let replica = Replica::new(s1, vec![s1, s2, s3], timeouts, now, 1, restored);
        let mut shard = Shard::new(s1, topology, timeouts, now, replica, Bank::new(topology, ShardId(1)));
        assert!(!shard.is_silent() && withheld(&shard).is_none());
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
        let Some(Report::Failed(why)) = withheld(&disputed()) else { panic!("it tells") };
        assert!(why.starts_with("S1: other servers have another state"), "{why}");
    }
}
