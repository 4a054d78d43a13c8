//! The frozen wire layouts of admin commands, and of the reports that answer them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use super::encode_as;
use crate::bank::Money;
use crate::bank::command::SplitStep;
use crate::base::codec::{OLDEST_VERSION, VERSION, WireFeature};
use crate::base::types::{AccountId, NodeId, Slot, TxnId};
use crate::journal::{AuditAnswer, AuditQuestion, RecentEvents};
use crate::net::admin::activity::{Activity, Tally};
use crate::net::admin::backup::{BackupAnswer, BackupQuestion};
use crate::net::admin::command::{AdminCommand, LogDetail, Report, ServerLog};
use crate::net::admin::findings::Finding;
use crate::net::admin::growth::{GrowthStatus, SplitReport};
use crate::net::admin::held_locks::HeldLocks;
use crate::net::admin::status::{LedgerStatus, Status};
use crate::shard::history::committed_log::{Listing, PhaseEntry, SlotState};
use crate::wal::{Ballots, StoredRecord};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenCommand {
    Fail,
    Recover,
    Balances(Vec<AccountId>),
    AwaitApplied(Slot),
    Log,
    Status,
    Activity { after: Option<Duration> },
    Accounts { at_least: u64 },
    KeyedLog,
    Money { about: Vec<TxnId> },
    Audit(AuditQuestion),
    Backup(BackupQuestion),
    Absent(Vec<NodeId>),
    FullLog { with_phases: bool, journal_end: u64 },
    Slot(Slot),
    Split(Option<SplitStep>),
    HandOver(NodeId),
    Locks,
    Wal,
}

encode_as!(AdminCommand => FrozenCommand);

impl From<&AdminCommand> for FrozenCommand {
    fn from(message: &AdminCommand) -> FrozenCommand {
        match message {
            AdminCommand::Log(detail) => match *detail {
                LogDetail::Transfers => FrozenCommand::Log,
                LogDetail::Keys => FrozenCommand::KeyedLog,
                LogDetail::Full { with_phases, journal_end } => {
                    FrozenCommand::FullLog { with_phases, journal_end }
                }
            },
            AdminCommand::Fail => FrozenCommand::Fail,
            AdminCommand::Recover => FrozenCommand::Recover,
            AdminCommand::Balances(accounts) => FrozenCommand::Balances(accounts.clone()),
            AdminCommand::AwaitApplied(slot) => FrozenCommand::AwaitApplied(*slot),
            AdminCommand::Status => FrozenCommand::Status,
            AdminCommand::Activity { after } => FrozenCommand::Activity { after: *after },
            AdminCommand::Accounts { at_least } => FrozenCommand::Accounts { at_least: *at_least },
            AdminCommand::Money { about } => FrozenCommand::Money { about: about.clone() },
            AdminCommand::Audit(question) => FrozenCommand::Audit(*question),
            AdminCommand::Backup(question) => FrozenCommand::Backup(question.clone()),
            AdminCommand::Absent(peers) => FrozenCommand::Absent(peers.clone()),
            AdminCommand::Slot(slot) => FrozenCommand::Slot(*slot),
            AdminCommand::Split(step) => FrozenCommand::Split(*step),
            AdminCommand::HandOver(peer) => FrozenCommand::HandOver(*peer),
            AdminCommand::Locks => FrozenCommand::Locks,
            AdminCommand::Wal => FrozenCommand::Wal,
        }
    }
}

impl From<FrozenCommand> for AdminCommand {
    fn from(frozen: FrozenCommand) -> AdminCommand {
        match frozen {
            FrozenCommand::Log => AdminCommand::Log(LogDetail::Transfers),
            FrozenCommand::KeyedLog => AdminCommand::Log(LogDetail::Keys),
            FrozenCommand::FullLog { with_phases, journal_end } => {
                AdminCommand::Log(LogDetail::Full { with_phases, journal_end })
            }
            FrozenCommand::Fail => AdminCommand::Fail,
            FrozenCommand::Recover => AdminCommand::Recover,
            FrozenCommand::Balances(accounts) => AdminCommand::Balances(accounts),
            FrozenCommand::AwaitApplied(slot) => AdminCommand::AwaitApplied(slot),
            FrozenCommand::Status => AdminCommand::Status,
            FrozenCommand::Activity { after } => AdminCommand::Activity { after },
            FrozenCommand::Accounts { at_least } => AdminCommand::Accounts { at_least },
            FrozenCommand::Money { about } => AdminCommand::Money { about },
            FrozenCommand::Audit(question) => AdminCommand::Audit(question),
            FrozenCommand::Backup(question) => AdminCommand::Backup(question),
            FrozenCommand::Absent(peers) => AdminCommand::Absent(peers),
            FrozenCommand::Slot(slot) => AdminCommand::Slot(slot),
            FrozenCommand::Split(step) => AdminCommand::Split(step),
            FrozenCommand::HandOver(peer) => AdminCommand::HandOver(peer),
            FrozenCommand::Locks => AdminCommand::Locks,
            FrozenCommand::Wal => AdminCommand::Wal,
        }
    }
}

/// The wire layout of [`Report`]. The fields that later releases added to a status or an activity
/// are sent next to it in newer variants, because the layouts of those types skip them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenReport {
    Done,
    Failed(String),
    Behind {
        applied: Slot,
    },
    Balances(Vec<Option<u64>>),
    Log(Listing),
    Status(Box<Status>),
    Activity(Activity),
    Accounts(u64),
    KeyedLog(Listing, BTreeMap<TxnId, Vec<u8>>),
    StatusWithFindings(Box<Status>, Vec<Finding>),
    /// With the tally of each sample, and [`Activity::named_in_doubt`].
    ActivityWithTallies(Activity, Vec<Option<Tally>>, Vec<TxnId>),
    Money(Money),
    StatusWithLedger(Box<Status>, Vec<Finding>, Option<LedgerStatus>),
    Audit(AuditAnswer),
    Backup(BackupAnswer),
    /// The `u32` is the newest wire version of the reporting server.
    StatusWithVersion(Box<Status>, Vec<Finding>, Option<LedgerStatus>, u32, Option<Box<GrowthStatus>>),
    FullLog(Box<FullLog>),
    Slot(SlotState),
    Split(SplitReport),
    FullLogWithBallots(Box<FullLog>, Ballots),
    Locks(HeldLocks),
    Wal(Vec<StoredRecord>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FullLog {
    listing: Listing,
    keys: BTreeMap<TxnId, Vec<u8>>,
    phases: Vec<PhaseEntry>,
    events: RecentEvents,
}

/// Converts `report` to the richest layout that a program whose newest wire version is `version`
/// can decode.
pub(crate) fn report_for(version: u32, report: Report) -> impl Serialize {
    match report {
        Report::Status(status) => status_for(version, status),
        Report::Log(log) => log_for(version, *log),
        Report::Activity(mut activity) if WireFeature::Tallies.is_in(version) => {
            let tallies = activity.samples.iter().map(|sample| sample.tally).collect();
            let named_in_doubt = std::mem::take(&mut activity.named_in_doubt);
            FrozenReport::ActivityWithTallies(activity, tallies, named_in_doubt)
        }
        Report::Activity(activity) => FrozenReport::Activity(activity),
        Report::Done => FrozenReport::Done,
        Report::Behind { applied } => FrozenReport::Behind { applied },
        Report::Failed(why) => FrozenReport::Failed(why),
        Report::Balances(balances) => FrozenReport::Balances(balances),
        Report::Accounts(count) => FrozenReport::Accounts(count),
        Report::Money(money) => FrozenReport::Money(money),
        Report::Audit(answer) => FrozenReport::Audit(answer),
        Report::Backup(answer) => FrozenReport::Backup(answer),
        Report::Slot(state) => FrozenReport::Slot(state),
        Report::Split(split) => FrozenReport::Split(split),
        Report::Locks(locks) => FrozenReport::Locks(locks),
        Report::Wal(records) => FrozenReport::Wal(records),
    }
}

fn status_for(version: u32, mut status: Box<Status>) -> FrozenReport {
    let findings = std::mem::take(&mut status.findings);
    let ledger = status.ledger;
    if WireFeature::VersionInStatus.is_in(version) {
        let growth = status.growth.take().map(Box::new);
        let own_version = status.wire_version.unwrap_or(VERSION);
        FrozenReport::StatusWithVersion(status, findings, ledger, own_version, growth)
    } else if WireFeature::LedgerFigures.is_in(version) {
        FrozenReport::StatusWithLedger(status, findings, ledger)
    } else if WireFeature::Findings.is_in(version) {
        FrozenReport::StatusWithFindings(status, findings)
    } else {
        FrozenReport::Status(status)
    }
}

fn log_for(version: u32, ServerLog { listing, keys, events, phases, ballots }: ServerLog) -> FrozenReport {
    let Some(keys) = keys else { return FrozenReport::Log(listing) };
    let Some(events) = events else { return FrozenReport::KeyedLog(listing, keys) };
    let log = Box::new(FullLog { listing, keys, phases, events });
    match WireFeature::Ballots.is_in(version) {
        true => FrozenReport::FullLogWithBallots(log, ballots),
        false => FrozenReport::FullLog(log),
    }
}

impl<'de> Deserialize<'de> for Report {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Report, D::Error> {
        FrozenReport::deserialize(deserializer).map(Report::from)
    }
}

impl From<FrozenReport> for Report {
    fn from(frozen: FrozenReport) -> Report {
        let whole_status = |status: Box<Status>, findings, ledger, version| {
            Report::Status(Box::new(Status { findings, ledger, wire_version: Some(version), ..*status }))
        };
        let whole_log = |FullLog { listing, keys, phases, events }, ballots| {
            Report::Log(Box::new(ServerLog {
                listing,
                keys: Some(keys),
                events: Some(events),
                phases,
                ballots,
            }))
        };
        match frozen {
            FrozenReport::Status(status) => whole_status(status, Vec::new(), None, OLDEST_VERSION),
            FrozenReport::StatusWithFindings(status, findings) => {
                whole_status(status, findings, None, WireFeature::Findings.version())
            }
            FrozenReport::StatusWithLedger(status, findings, ledger) => {
                whole_status(status, findings, ledger, WireFeature::LedgerFigures.version())
            }
            FrozenReport::StatusWithVersion(mut status, findings, ledger, version, growth) => {
                status.growth = growth.map(|growth| *growth);
                whole_status(status, findings, ledger, version)
            }
            FrozenReport::Log(listing) => {
                Report::Log(Box::new(ServerLog { listing, ..ServerLog::default() }))
            }
            FrozenReport::KeyedLog(listing, keys) => {
                Report::Log(Box::new(ServerLog { listing, keys: Some(keys), ..ServerLog::default() }))
            }
            FrozenReport::FullLog(log) => whole_log(*log, Ballots::default()),
            FrozenReport::FullLogWithBallots(log, ballots) => whole_log(*log, ballots),
            FrozenReport::Activity(activity) => Report::Activity(activity),
            FrozenReport::ActivityWithTallies(mut activity, tallies, named_in_doubt) => {
                for (sample, tally) in activity.samples.iter_mut().zip(tallies) {
                    sample.tally = tally;
                }
                Report::Activity(Activity { named_in_doubt, ..activity })
            }
            FrozenReport::Done => Report::Done,
            FrozenReport::Behind { applied } => Report::Behind { applied },
            FrozenReport::Failed(why) => Report::Failed(why),
            FrozenReport::Balances(balances) => Report::Balances(balances),
            FrozenReport::Accounts(count) => Report::Accounts(count),
            FrozenReport::Money(money) => Report::Money(money),
            FrozenReport::Audit(answer) => Report::Audit(answer),
            FrozenReport::Backup(answer) => Report::Backup(answer),
            FrozenReport::Slot(state) => Report::Slot(state),
            FrozenReport::Split(split) => Report::Split(split),
            FrozenReport::Locks(locks) => Report::Locks(locks),
            FrozenReport::Wal(records) => Report::Wal(records),
        }
    }
}
