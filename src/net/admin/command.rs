//! Commands that an operator can send to one server, over its control channel or over the wire.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bank::HeldLocks;
use crate::bank::command::SplitStep;
use crate::bank::numbered::money::Money;
use crate::base::codec::{OLDEST_VERSION, VERSION};
use crate::base::types::{AccountId, NodeId, Slot, TxnId};
use crate::journal::{AuditAnswer, AuditQuestion, RecentEvents};
use crate::net::admin::activity::{Activity, Tally};
use crate::net::admin::backup::{BackupAnswer, BackupQuestion};
use crate::net::admin::findings::Finding;
use crate::net::admin::growth::{GrowthStatus, SplitReport};
use crate::net::admin::status::{LedgerStatus, Status};
use crate::shard::Shard;
use crate::shard::history::committed_log::{Listing, PhaseEntry, SlotState};
use crate::wal::{Ballots, Disk, StoredRecord, newest_records};

/// Each command is answered with one [`Report`]. Reports come in the order of the commands, except
/// for [`AdminCommand::AwaitApplied`], [`AdminCommand::Log`], [`AdminCommand::Audit`],
/// [`AdminCommand::Backup`] and [`AdminCommand::HandOver`], which take time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
    Log,
    Status,
    /// The samples that the server took after `after`, an uptime, and what is in doubt at it.
    Activity {
        after: Option<Duration>,
    },
    /// The number of accounts in the bank, as far as this server has heard. If it leads, it lets
    /// the bank grow to `at_least` so many. Only servers whose shard has rules of level
    /// [`EXTENDED`](crate::base::config::rules::EXTENDED) are sure to know this command.
    Accounts {
        at_least: u64,
    },
    /// Like [`AdminCommand::Log`], with the keys of transactions. As many servers know this command
    /// as the previous one.
    KeyedLog,
    /// The money of the server's shard, and which of these transactions it has committed. Servers
    /// of an [older release](Status::is_of_older_release) do not know this command.
    Money {
        about: Vec<TxnId>,
    },
    /// A question of `bank audit`. Only servers whose shard has rules of level
    /// [`LEDGER`](crate::base::config::rules::LEDGER) are sure to know this command.
    Audit(AuditQuestion),
    /// A question of `bank backup`. Servers of an [older release](Status::is_of_older_release) do
    /// not know this command.
    Backup(BackupQuestion),
    /// These peers of the server are down, and all others are up. The server does at once what it
    /// would do after its time-outs. Servers of an [older release](Status::is_of_older_release) do
    /// not know this command.
    Absent(Vec<NodeId>),
    /// Like [`AdminCommand::KeyedLog`], with the journal's last events before a position, and the
    /// entries of two-phase commits if wanted. This command and the next need [`SLOTS_VERSION`].
    FullLog {
        with_phases: bool,
        journal_end: u64,
    },
    /// The server's own entry for one slot of the log.
    Slot(Slot),
    /// The state of a split. A leader also proposes the step. This needs [`SLOTS_VERSION`].
    Split(Option<SplitStep>),
    /// If the server leads, it transfers its leadership to this peer. It answers when it follows a
    /// leader or has given up. This command and the next two need [`LOCKS_VERSION`].
    HandOver(NodeId),
    /// The locks of undecided transactions.
    Locks,
    /// The newest records of the write-ahead log.
    Wal,
}

impl AdminCommand {
    /// Whether every user may send the command. It changes nothing, and is answered at once.
    pub(crate) fn is_question(&self) -> bool {
        use AdminCommand::{Accounts, Activity, Balances, Status};
        matches!(self, Status | Balances(_) | Activity { .. } | Accounts { at_least: 0 })
    }

    /// Whether the command only reads balances, locks or the log, and so needs no event loop.
    pub(crate) fn reads_state(&self) -> bool {
        use AdminCommand::{Balances, FullLog, KeyedLog, Locks, Log, Money, Slot, Wal};
        matches!(self, Balances(_) | Money { .. } | Slot(_) | Locks | Wal | Log | KeyedLog | FullLog { .. })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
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
    Log(Listing),
    Status(Box<Status>),
    Activity(Activity),
    Accounts(u64),
    KeyedLog(Listing, BTreeMap<TxnId, Vec<u8>>),
    /// How a [`Report::Status`] travels to programs that speak [`FINDINGS_VERSION`].
    StatusWithFindings(Box<Status>, Vec<Finding>),
    /// How a [`Report::Activity`] travels to programs that speak [`TALLIES_VERSION`], with the
    /// tally of each sample and [`Activity::named_in_doubt`].
    ActivityWithTallies(Activity, Vec<Option<Tally>>, Vec<TxnId>),
    Money(Money),
    /// How a [`Report::Status`] travels to programs that speak [`LEDGER_VERSION`].
    StatusWithLedger(Box<Status>, Vec<Finding>, Option<LedgerStatus>),
    Audit(AuditAnswer),
    Backup(BackupAnswer),
    /// How a [`Report::Status`] travels to programs that speak [`SLOTS_VERSION`], with the newest
    /// wire version of its server.
    StatusWithVersion(Box<Status>, Vec<Finding>, Option<LedgerStatus>, u32, Option<Box<GrowthStatus>>),
    FullLog(Box<FullLog>),
    Slot(SlotState),
    Split(SplitReport),
    /// How a [`Report::FullLog`] travels to programs that speak [`LOCKS_VERSION`].
    FullLogWithBallots(Box<FullLog>, Ballots),
    Locks(HeldLocks),
    Wal(Vec<StoredRecord>),
}

/// The answer to [`AdminCommand::FullLog`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FullLog {
    pub listing: Listing,
    pub keys: BTreeMap<TxnId, Vec<u8>>,
    pub phases: Vec<PhaseEntry>,
    pub events: RecentEvents,
    #[serde(skip)]
    pub ballots: Ballots,
}

/// The first version of the wire format in which a status comes with its findings.
pub(crate) const FINDINGS_VERSION: u32 = 12;
/// The first version in which samples come with their tallies.
pub(crate) const TALLIES_VERSION: u32 = 13;
/// The first version in which a status comes with the figures of named accounts.
pub(crate) const LEDGER_VERSION: u32 = 13;
/// The first version in which servers show single slots, phases and named payments.
pub(crate) const SLOTS_VERSION: u32 = 14;
/// The first version in which servers show locks, records and ballots, and hand over on request.
pub(crate) const LOCKS_VERSION: u32 = 15;

impl Report {
    /// The report as it is sent to a program whose newest wire version is `version`.
    pub(crate) fn packed(self, version: u32) -> Report {
        match self {
            Report::Status(mut status) if version >= LEDGER_VERSION => {
                let (findings, ledger) = (std::mem::take(&mut status.findings), status.ledger);
                let growth = status.growth.take().map(Box::new);
                match version >= SLOTS_VERSION {
                    true => Report::StatusWithVersion(status, findings, ledger, VERSION, growth),
                    false => Report::StatusWithLedger(status, findings, ledger),
                }
            }
            Report::Status(mut status) if version >= FINDINGS_VERSION => {
                let findings = std::mem::take(&mut status.findings);
                Report::StatusWithFindings(status, findings)
            }
            Report::Activity(mut activity) if version >= TALLIES_VERSION => {
                let tallies = activity.samples.iter().map(|sample| sample.tally).collect();
                let named_in_doubt = std::mem::take(&mut activity.named_in_doubt);
                Report::ActivityWithTallies(activity, tallies, named_in_doubt)
            }
            Report::FullLog(mut log) if version >= LOCKS_VERSION => {
                let ballots = std::mem::take(&mut log.ballots);
                Report::FullLogWithBallots(log, ballots)
            }
            report => report,
        }
    }

    /// Reverses [`Report::packed`].
    pub(crate) fn unpacked(self) -> Report {
        let whole = |status: Box<Status>, findings, ledger, version| {
            Report::Status(Box::new(Status { findings, ledger, wire_version: Some(version), ..*status }))
        };
        match self {
            Report::StatusWithVersion(mut status, findings, ledger, version, growth) => {
                status.growth = growth.map(|growth| *growth);
                whole(status, findings, ledger, version)
            }
            Report::StatusWithLedger(status, findings, ledger) => {
                whole(status, findings, ledger, LEDGER_VERSION)
            }
            Report::StatusWithFindings(status, findings) => whole(status, findings, None, FINDINGS_VERSION),
            Report::Status(status) => whole(status, Vec::new(), None, OLDEST_VERSION),
            Report::ActivityWithTallies(mut activity, tallies, named_in_doubt) => {
                activity.samples.iter_mut().zip(tallies).for_each(|(sample, tally)| sample.tally = tally);
                Report::Activity(Activity { named_in_doubt, ..activity })
            }
            Report::FullLogWithBallots(log, ballots) => {
                Report::FullLog(Box::new(FullLog { ballots, ..*log }))
            }
            report => report,
        }
    }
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
    use crate::base::codec;
    use crate::base::config::{Timeouts, Topology, limits};
    use crate::base::types::{NodeId, ShardId, Time};
    use crate::net::admin::activity::Sample;
    use crate::paxos::message::Digests;
    use crate::paxos::{DurableState, Message, Replica};
    use crate::shard::{Input, Output};

    /// S1, whose state differs from that of S2, and which does not hear S3.
    pub(crate) fn disputed() -> Shard {
        let (topology, timeouts, now) = (Topology::default(), Timeouts::default(), Time(1_000_000));
        let [s1, s2, s3] = [1, 2, 3].map(NodeId);
        let restored = DurableState::default();
        let replica = Replica::new(s1, vec![s1, s2, s3], timeouts, now, 1, restored);
        let mut shard = Shard::new(s1, topology, timeouts, now, replica, Bank::new(topology, ShardId(1)));
        assert!(!shard.is_silent() && withheld(&shard).is_none());
        let slot = Slot(limits::DIGEST_SLOTS);
        shard.remember_digest(slot, 11);
        let message = Message::Digests(Digests { slot, reports: BTreeMap::from([(s2, 22)]), asks: false });
        for input in [Input::Peer { from: s2, message }, Input::TurnEnd] {
            shard.step(now, input, &mut Output::default());
        }
        assert!(shard.is_silent());
        shard
    }

    fn sent(report: &Report) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(report, &mut bytes);
        bytes
    }

    #[test]
    fn the_figures_of_named_accounts_reach_only_those_who_know_them() {
        let ledger = Some(LedgerStatus { accounts: 7, ..LedgerStatus::default() });
        let report = |ledger| Report::Status(Box::new(Status { ledger, ..Status::new(NodeId(1)) }));
        assert_eq!(sent(&report(ledger).packed(codec::OLDEST_VERSION)), sent(&report(None)));
        for (version, expected) in [
            (codec::OLDEST_VERSION, None),
            (FINDINGS_VERSION, None),
            (LEDGER_VERSION, ledger),
            (codec::VERSION, ledger),
        ] {
            let received = codec::decode(&sent(&report(ledger).packed(version))).map(Report::unpacked);
            let Ok(Report::Status(status)) = received else { panic!("{received:?}") };
            assert_eq!((status.ledger, status.wire_version), (expected, Some(version)));
        }
    }

    /// The console of release 0.2.0 knows neither the new report nor more fields in the old one.
    #[test]
    fn tallies_reach_only_those_who_know_them() {
        let activity = |tally: Option<Tally>| {
            let samples = vec![Sample::of(&Status::new(NodeId(1)), tally)];
            let named_in_doubt = tally.map(|_| "D1-2:7".parse().expect("an id")).into_iter().collect();
            Activity { samples, in_doubt: Vec::new(), named_in_doubt }
        };
        let full = activity(Some(Tally { half_commits: 7, ..Tally::default() }));
        let packed = |version| sent(&Report::Activity(full.clone()).packed(version));
        assert_eq!(packed(codec::OLDEST_VERSION), sent(&Report::Activity(activity(None))));
        let received = codec::decode(&packed(codec::VERSION)).map(Report::unpacked);
        assert!(matches!(received, Ok(Report::Activity(activity)) if activity == full));
    }

    #[test]
    fn operators_are_told_nothing_of_a_disputed_state() {
        let Some(Report::Failed(why)) = withheld(&disputed()) else { panic!("it tells") };
        assert!(why.starts_with("S1: other servers have another state"), "{why}");
    }
}
