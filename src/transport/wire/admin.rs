//! The frozen wire layouts of admin commands, and of the reports that answer them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::bank::Money;
use crate::bank::command::SplitStep;
use crate::base::codec::{Retired, VERSION, encode_as};
use crate::base::config::Amendment;
use crate::base::types::{AccountId, NodeId, Slot, TxnId};
use crate::journal::{AuditAnswer, AuditRequest, RecentEvents};
use crate::shard::history::committed_log::{Listing, PhaseEntry, SlotState};
use crate::transport::admin::activity::{Activity, Tally};
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::command::{AdminCommand, AdminReport, CommittedLogReport};
use crate::transport::admin::findings::Finding;
use crate::transport::admin::growth::{GrowthStatus, SplitReport};
use crate::transport::admin::held_locks::HeldLocks;
use crate::transport::admin::status::{LedgerStatus, LineupStatus, Pace, Status};
use crate::wal::{Ballots, StoredRecord};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenCommand {
    Fail,
    Recover,
    Balances(Vec<AccountId>),
    AwaitApplied(Slot),
    Log(Retired),
    Status,
    Activity { after: Option<Duration> },
    Accounts { at_least: u64 },
    KeyedLog(Retired),
    Money { about: Vec<TxnId> },
    Audit(AuditRequest),
    Backup(BackupRequest),
    Absent(Vec<NodeId>),
    FullLog { with_phases: bool, journal_end: u64 },
    Slot(Slot),
    Split(Option<SplitStep>),
    HandOver(NodeId),
    Locks,
    Wal,
    ReleaseLevel,
    Found,
    Amend { version: u64, amendment: Amendment },
}

encode_as!(AdminCommand => FrozenCommand);

impl From<&AdminCommand> for FrozenCommand {
    fn from(message: &AdminCommand) -> FrozenCommand {
        match message {
            &AdminCommand::Log { with_phases, journal_end } => {
                FrozenCommand::FullLog { with_phases, journal_end }
            }
            AdminCommand::Fail => FrozenCommand::Fail,
            AdminCommand::Recover => FrozenCommand::Recover,
            AdminCommand::Balances(accounts) => FrozenCommand::Balances(accounts.clone()),
            AdminCommand::AwaitApplied(slot) => FrozenCommand::AwaitApplied(*slot),
            AdminCommand::Status => FrozenCommand::Status,
            AdminCommand::Activity { after } => FrozenCommand::Activity { after: *after },
            AdminCommand::Accounts { at_least } => FrozenCommand::Accounts { at_least: *at_least },
            AdminCommand::Money { about } => FrozenCommand::Money { about: about.clone() },
            AdminCommand::Audit(request) => FrozenCommand::Audit(*request),
            AdminCommand::Backup(request) => FrozenCommand::Backup(request.clone()),
            AdminCommand::Absent(peers) => FrozenCommand::Absent(peers.clone()),
            AdminCommand::Slot(slot) => FrozenCommand::Slot(*slot),
            AdminCommand::Split(step) => FrozenCommand::Split(*step),
            AdminCommand::HandOver(peer) => FrozenCommand::HandOver(*peer),
            AdminCommand::Locks => FrozenCommand::Locks,
            AdminCommand::Wal => FrozenCommand::Wal,
            AdminCommand::ReleaseLevel => FrozenCommand::ReleaseLevel,
            AdminCommand::Found => FrozenCommand::Found,
            AdminCommand::Amend { version, amendment } => {
                FrozenCommand::Amend { version: *version, amendment: amendment.clone() }
            }
        }
    }
}

impl From<FrozenCommand> for AdminCommand {
    fn from(frozen: FrozenCommand) -> AdminCommand {
        match frozen {
            FrozenCommand::FullLog { with_phases, journal_end } => {
                AdminCommand::Log { with_phases, journal_end }
            }
            FrozenCommand::Fail => AdminCommand::Fail,
            FrozenCommand::Recover => AdminCommand::Recover,
            FrozenCommand::Balances(accounts) => AdminCommand::Balances(accounts),
            FrozenCommand::AwaitApplied(slot) => AdminCommand::AwaitApplied(slot),
            FrozenCommand::Status => AdminCommand::Status,
            FrozenCommand::Activity { after } => AdminCommand::Activity { after },
            FrozenCommand::Accounts { at_least } => AdminCommand::Accounts { at_least },
            FrozenCommand::Money { about } => AdminCommand::Money { about },
            FrozenCommand::Audit(request) => AdminCommand::Audit(request),
            FrozenCommand::Backup(request) => AdminCommand::Backup(request),
            FrozenCommand::Absent(peers) => AdminCommand::Absent(peers),
            FrozenCommand::Slot(slot) => AdminCommand::Slot(slot),
            FrozenCommand::Split(step) => AdminCommand::Split(step),
            FrozenCommand::HandOver(peer) => AdminCommand::HandOver(peer),
            FrozenCommand::Locks => AdminCommand::Locks,
            FrozenCommand::Wal => AdminCommand::Wal,
            FrozenCommand::ReleaseLevel => AdminCommand::ReleaseLevel,
            FrozenCommand::Found => AdminCommand::Found,
            FrozenCommand::Amend { version, amendment } => AdminCommand::Amend { version, amendment },
        }
    }
}

/// The wire layout of [`AdminReport`]. The fields that later releases added to a status or an
/// activity are sent next to it in newer variants, because the layouts of those types skip them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenReport {
    Done,
    Failed(String),
    Behind {
        applied: Slot,
    },
    Balances(Vec<Option<u64>>),
    Log(Retired),
    Status(Retired),
    Activity(Retired),
    Accounts(u64),
    KeyedLog(Retired),
    StatusWithFindings(Retired),
    /// With the tally of each sample, and [`Activity::named_in_doubt`].
    ActivityWithTallies(Activity, Vec<Option<Tally>>, Vec<TxnId>),
    Money(Money),
    StatusWithLedger(Retired),
    Audit(AuditAnswer),
    Backup(BackupAnswer),
    /// The `u32` is the newest wire version of the reporting server.
    StatusWithVersion(Box<Status>, Vec<Finding>, Option<LedgerStatus>, u32, Option<Box<GrowthStatus>>),
    FullLog(Retired),
    Slot(SlotState),
    Split(Retired),
    FullLogWithBallots(Box<FullLog>, Ballots),
    Locks(HeldLocks),
    Wal(Vec<StoredRecord>),
    /// With [`SplitReport::hears_parent`].
    SplitWithContact(SplitReport, bool),
    StatusWithPace(Box<Status>, Vec<Finding>, Option<LedgerStatus>, u32, Option<Box<GrowthStatus>>, Pace),
    /// The `u64` is [`Status::followed_backup`].
    StatusWithBackup(
        Box<Status>,
        Vec<Finding>,
        Option<LedgerStatus>,
        u32,
        Option<Box<GrowthStatus>>,
        Pace,
        u64,
    ),
    /// Like `StatusWithBackup`, from a bank whose servers have changed.
    StatusWithLineups(
        Box<Status>,
        Vec<Finding>,
        Option<LedgerStatus>,
        u32,
        Option<Box<GrowthStatus>>,
        Option<Pace>,
        u64,
        Box<LineupStatus>,
    ),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FullLog {
    listing: Listing,
    keys: BTreeMap<TxnId, Vec<u8>>,
    phases: Vec<PhaseEntry>,
    events: RecentEvents,
}

/// Converts `report` to its layout. It takes the report by value, because a log may be large.
pub(crate) fn frozen_report(report: AdminReport) -> impl Serialize {
    match report {
        AdminReport::Status(status) => frozen_status(status),
        AdminReport::Log(log) => {
            let CommittedLogReport { listing, keys, events, phases, ballots } = *log;
            FrozenReport::FullLogWithBallots(Box::new(FullLog { listing, keys, phases, events }), ballots)
        }
        AdminReport::Activity(mut activity) => {
            let tallies = activity.samples.iter().map(|sample| Some(sample.tally)).collect();
            let named_in_doubt = std::mem::take(&mut activity.named_in_doubt);
            FrozenReport::ActivityWithTallies(activity, tallies, named_in_doubt)
        }
        AdminReport::Done => FrozenReport::Done,
        AdminReport::Behind { applied } => FrozenReport::Behind { applied },
        AdminReport::Failed(why) => FrozenReport::Failed(why),
        AdminReport::Balances(balances) => FrozenReport::Balances(balances),
        AdminReport::Accounts(count) => FrozenReport::Accounts(count),
        AdminReport::Money(money) => FrozenReport::Money(money),
        AdminReport::Audit(answer) => FrozenReport::Audit(answer),
        AdminReport::Backup(answer) => FrozenReport::Backup(answer),
        AdminReport::Slot(state) => FrozenReport::Slot(state),
        AdminReport::Split(split @ SplitReport { hears_parent, .. }) => {
            FrozenReport::SplitWithContact(split, hears_parent)
        }
        AdminReport::Locks(locks) => FrozenReport::Locks(locks),
        AdminReport::Wal(records) => FrozenReport::Wal(records),
    }
}

fn frozen_status(mut status: Box<Status>) -> FrozenReport {
    let findings = std::mem::take(&mut status.findings);
    let ledger = status.ledger;
    let version = status.wire_version.unwrap_or(VERSION);
    let growth = status.growth.take().map(Box::new);
    let followed = status.followed_backup;

    match status.pace.take() {
        pace if !status.lineup.known.is_empty() => {
            let lineup = Box::new(status.lineup.clone());
            FrozenReport::StatusWithLineups(status, findings, ledger, version, growth, pace, followed, lineup)
        }
        Some(pace) if followed > 0 => {
            FrozenReport::StatusWithBackup(status, findings, ledger, version, growth, pace, followed)
        }
        Some(pace) => FrozenReport::StatusWithPace(status, findings, ledger, version, growth, pace),
        None => FrozenReport::StatusWithVersion(status, findings, ledger, version, growth),
    }
}

impl<'de> Deserialize<'de> for AdminReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<AdminReport, D::Error> {
        FrozenReport::deserialize(deserializer).map(AdminReport::from)
    }
}

impl From<FrozenReport> for AdminReport {
    fn from(frozen: FrozenReport) -> AdminReport {
        match frozen {
            FrozenReport::StatusWithVersion(status, findings, ledger, version, growth) => {
                let wire_version = Some(version);
                let growth = growth.map(|growth| *growth);
                AdminReport::Status(Box::new(Status { findings, ledger, wire_version, growth, ..*status }))
            }
            FrozenReport::StatusWithPace(mut status, findings, ledger, version, growth, pace) => {
                status.pace = Some(pace);
                FrozenReport::StatusWithVersion(status, findings, ledger, version, growth).into()
            }
            FrozenReport::StatusWithBackup(mut status, findings, ledger, version, growth, pace, followed) => {
                status.followed_backup = followed;
                FrozenReport::StatusWithPace(status, findings, ledger, version, growth, pace).into()
            }
            FrozenReport::StatusWithLineups(
                mut status,
                findings,
                ledger,
                version,
                growth,
                pace,
                followed,
                lineup,
            ) => {
                status.pace = pace;
                status.followed_backup = followed;
                status.lineup = *lineup;
                FrozenReport::StatusWithVersion(status, findings, ledger, version, growth).into()
            }
            FrozenReport::FullLogWithBallots(log, ballots) => {
                let FullLog { listing, keys, phases, events } = *log;
                AdminReport::Log(Box::new(CommittedLogReport { listing, keys, events, phases, ballots }))
            }
            FrozenReport::ActivityWithTallies(mut activity, tallies, named_in_doubt) => {
                for (sample, tally) in activity.samples.iter_mut().zip(tallies) {
                    sample.tally = tally.unwrap_or_default();
                }
                AdminReport::Activity(Activity { named_in_doubt, ..activity })
            }
            FrozenReport::Done => AdminReport::Done,
            FrozenReport::Behind { applied } => AdminReport::Behind { applied },
            FrozenReport::Failed(why) => AdminReport::Failed(why),
            FrozenReport::Balances(balances) => AdminReport::Balances(balances),
            FrozenReport::Accounts(count) => AdminReport::Accounts(count),
            FrozenReport::Money(money) => AdminReport::Money(money),
            FrozenReport::Audit(answer) => AdminReport::Audit(answer),
            FrozenReport::Backup(answer) => AdminReport::Backup(answer),
            FrozenReport::Slot(state) => AdminReport::Slot(state),
            FrozenReport::SplitWithContact(split, hears_parent) => {
                AdminReport::Split(SplitReport { hears_parent, ..split })
            }
            FrozenReport::Locks(locks) => AdminReport::Locks(locks),
            FrozenReport::Wal(records) => AdminReport::Wal(records),
        }
    }
}
