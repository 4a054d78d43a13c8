//! `bank recover`: rebuilds a bank from what is left of it, when a cluster has lost a majority of
//! its disks or was started from stale copies.
//!
//! The result is a new bank, like a restored one, so no disk, server or vote of the old bank is
//! valid in it (R1). A shard with a majority of its directories loses nothing. Any other shard
//! continues from the last state that a disk or a backup has, and `operate::reconcile` completes or
//! undoes the transactions that it shares with other shards. Only the latest members that any
//! source or the configuration knows form a majority (M5). The old directories are only read.

mod report;
mod shorten;
mod survivors;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use crate::bank::Bank;
use crate::base::os::whole;
use crate::base::types::{AccountId, ShardId};
use crate::client::config_file;
use crate::net::context::Context;
use crate::node::health::poll::listens;
use crate::operate::backup::copy::DiskSource;
use crate::operate::backup::copy::remains::{self, Remains};
use crate::operate::backup::followed::Followed;
use crate::operate::backup::journal::{Lost, VerifiedJournal};
use crate::operate::backup::restore::{NewBank, describe_time, seconds_now};
use crate::operate::backup::settings::OldSettings;
use crate::operate::backup::{GivenBackup, assemble_journal, find_manifest, members, sources, target};
use crate::operate::data_dirs::{lowest_hold, servers};
use crate::operate::reconcile::{self, Reconciled, Reconciliation, RecoveryItem};
use crate::shard::EventChunk;
use crate::terminal::exit::{CommandError, Exit, deliver};
use crate::terminal::print;
use crate::terminal::print::layout::joined;
use crate::wal::{DirectoryIdentity, Disk, FileDisk};
use shorten::shorten;
use survivors::Survivors;

/// The arguments of `bank recover`.
pub struct RecoverArgs {
    pub config: PathBuf,
    /// The surviving data directories of servers, directories that contain them, and backups.
    pub dirs: Vec<PathBuf>,
    pub to: PathBuf,
    /// The numbered accounts that absorb a difference in the sum of all balances, one after the
    /// other.
    pub difference_to: Vec<u64>,
    pub is_confirmed: bool,
}

/// A recovered bank that exists only in memory.
struct RecoveredBank {
    banks: Vec<Bank>,
    journals: Vec<VerifiedJournal>,
    events: Vec<Vec<u8>>,
    /// One line for each shard, then the warnings about their slots, and then the lines about
    /// splits and prolonged reservations.
    summary: Vec<String>,
    items: Vec<RecoveryItem>,
}

/// Prints what a recovery loses, asks for confirmation, and writes the directories of all servers.
///
/// # Errors
///
/// A server still runs, the directories do not suffice, or the operator does not confirm.
pub fn recover(args: &RecoverArgs) -> Result<Exit, CommandError> {
    // Load the file without checking certificates, because the surviving host has no operator's
    // certificate.
    let config = config_file::load(&args.config).map_err(CommandError::usage)?;
    let (dirs, backups) = separate_backups(&args.dirs)?;
    target::check(&args.to).map_err(CommandError::usage)?;
    check_stopped(&config.context)?;
    // A failed disk may be mounted read-only, in which case it cannot be locked.
    let lock = |dir: &PathBuf| match FileDisk::open(dir) {
        Err(e) if e.kind() == io::ErrorKind::ResourceBusy => Err(CommandError::usage(e)),
        locked => Ok(locked.ok()),
    };
    let _locks: Vec<_> = dirs.iter().map(lock).collect::<Result<_, _>>()?;
    let sources = sources(&dirs);
    let newer_backup = report::newer_backup(&dirs, &backups);
    let configured = [config.context.lineups.clone(), members::beside(&dirs)];
    let known = members::newest(backups.iter().map(|backup| backup.lineups.clone()).chain(configured));
    let (identity, mut remains, faults) = remains::read(&sources, &backups, &known).inspect_err(|_| {
        if let Some(note) = &newer_backup {
            print::note(note);
        }
    })?;
    if (identity.cluster_id, identity.topology) != (config.context.cluster_id, config.context.topology) {
        return Err(CommandError::usage("it is the configuration of another bank than these directories")
            .about(args.config.display()));
    }
    for fault in &faults {
        print::note(format_args!("warning: {fault}"));
    }
    let journal = |shard, bank: &Bank, events| {
        assemble_journal(&dirs, &backups, shard, bank.ledger().head(), events)
            .map_err(|lost| NoJournal::of(shard, &lost))
    };
    let difference_to: Vec<_> = args.difference_to.iter().copied().map(AccountId).collect();
    let followed = Vec::from_iter(backups.iter().filter_map(|backup| backup.followed.as_ref()));
    let mut settings = OldSettings::of_directories(&dirs, Some(&args.config))?;
    let RecoveredBank { mut banks, journals, events, summary, items } =
        plan(&identity, &sources, &mut remains, &followed, &journal, &difference_to)?;

    // The sources may know of servers that the configuration lacks.
    let known = members::newest(banks.iter().map(members::in_state).chain([known]));
    let mut latest = config.context;
    if latest.learn(&known) {
        check_stopped(&latest)?;
    }
    let roster = members::settle(&mut settings, identity.topology, &mut banks, known)?;

    let newer_backup = newer_backup.filter(|_| remains.iter().any(|shard| !shard.is_complete));
    let lines = summary.into_iter().chain(items.iter().map(RecoveryItem::to_string)).chain(newer_backup);
    if deliver(print::escape_hidden(&lines.collect::<Vec<_>>().join("\n")), Exit::Success) != Exit::Success {
        return Ok(Exit::Failure);
    }
    if !args.is_confirmed {
        confirm(&banks)?;
    }
    let cluster_id = rand::random();
    let topology = identity.topology;
    let held_level = lowest_hold(&dirs);
    let new = NewBank {
        cluster_id,
        topology,
        roster: &roster,
        settings,
        banks: &banks,
        journals,
        events,
        held_level,
    };
    print::remark(new.write(&args.to)?);
    Ok(Exit::Success)
}

fn check_stopped(context: &Context) -> Result<(), CommandError> {
    let running = Vec::from_iter(context.addresses.keys().filter(|server| listens(context, **server)));
    if running.is_empty() {
        return Ok(());
    }
    Err(CommandError::usage(format!(
        "still running: {}; stop all servers of the bank, because the recovered bank would lack whatever they do now",
        joined(running)
    )))
}

/// Separates the arguments into data directories of servers, and backups.
fn separate_backups(given: &[PathBuf]) -> Result<(Vec<PathBuf>, Vec<GivenBackup>), CommandError> {
    let (backups, dirs): (Vec<_>, Vec<_>) = given.iter().partition(|dir| find_manifest(dir).is_ok());
    if dirs.is_empty() {
        return Err(CommandError::usage(
            "name the directories that are left, too; if there are none, use `bank restore`",
        ));
    }
    let dirs = dirs.into_iter().map(|dir| servers(dir)).collect::<Result<Vec<_>, _>>()?.concat();
    Ok((dirs, backups.into_iter().map(|dir| GivenBackup::read(dir)).collect::<Result<_, _>>()?))
}

fn confirm(banks: &[Bank]) -> Result<(), CommandError> {
    print::note(describe_time(banks) + "Type yes to make a new bank with these losses and changes:");
    let answer = whole::read_answer().unwrap_or_default();
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(CommandError::usage("nothing was written; answer yes, or add --yes")),
    }
}

/// A function that finds and verifies the journal of a shard up to a state, given the journal's
/// last events.
type FindJournal<'a> = &'a dyn Fn(ShardId, &Bank, Vec<EventChunk>) -> Result<VerifiedJournal, NoJournal>;

/// The reason why the journal of a shard cannot be verified.
struct NoJournal {
    error: CommandError,
    /// Whether the missing bytes may be on a cold volume that is not mounted.
    is_unavailable: bool,
}

impl NoJournal {
    fn of(shard: ShardId, lost: &Lost) -> NoJournal {
        let message = format!("in every directory, {lost}; name a backup that has them, too");
        NoJournal { error: CommandError::failure(message).about(shard), is_unavailable: lost.is_unavailable }
    }
}

impl From<NoJournal> for CommandError {
    fn from(missing: NoJournal) -> CommandError {
        missing.error
    }
}

/// Recovers the bank in memory. If the shards cannot be made consistent, this truncates a log and
/// tries again.
fn plan<D: Disk, F: Fn() -> D>(
    identity: &DirectoryIdentity,
    sources: &[DiskSource<F>],
    remains: &mut Vec<Remains>,
    followed: &[&Followed],
    journal: FindJournal<'_>,
    difference_to: &[AccountId],
) -> Result<RecoveredBank, CommandError> {
    let mut survivors = Survivors::read(identity, remains, followed, journal)?;
    let extensions = match reconcile::extend(&mut survivors.states, &mut survivors.journals[..]) {
        Ok(extensions) => extensions,
        Err(why) => {
            drop(survivors.states);
            shorten(remains, survivors.journals, &[], &why)?;
            return plan(identity, sources, remains, followed, journal, difference_to);
        }
    };
    let (survivors, mut journals) = survivors.extended(&extensions, remains, journal)?;
    let times: Vec<u64> = survivors.iter().map(|survivor| survivor.bank.ledger().time()).collect();
    let mut short_logs = Vec::new();
    let mut reconciliation = Reconciliation::new(identity.topology, survivors);
    // Only the founding shards have numbered accounts, and a single one has nothing to reconcile.
    let founders = usize::from(identity.topology.clusters);
    if founders > 1 {
        for shard in &remains[..founders] {
            let id = shard.shard();
            let first = shard
                .list_commits(sources, |values, committed| reconciliation.add_slots(id, values, committed));
            if first.0 > 1 {
                short_logs.push((id, first));
            }
        }
    }
    if journals.len() > 1 {
        VerifiedJournal::read_together(&mut journals, |shard, events| {
            reconciliation.add_events(shard, events)
        })?;
    }
    if !reconciliation.uses_numbered_accounts() {
        short_logs.clear();
    }
    let Reconciled { banks, events, are_complete, mut items, surplus } =
        match reconciliation.finish(seconds_now(), difference_to) {
            Ok(reconciled) => reconciled,
            Err(why) => {
                shorten(remains, journals, &extensions, &why)?;
                return plan(identity, sources, remains, followed, journal, difference_to);
            }
        };
    if surplus != 0 {
        return Err(unbalanced(surplus, &items));
    }
    remains.truncate(banks.len());
    for (shard, is_complete) in remains.iter_mut().zip(are_complete) {
        shard.is_complete = is_complete;
    }
    short_logs
        .retain(|(id, _)| remains[..founders].iter().any(|other| other.shard() != *id && !other.is_complete));
    items.extend(short_logs.into_iter().map(|(id, first)| RecoveryItem::Unchecked(id, first)));
    let summary = remains.iter().zip(times).map(|(shard, time)| report::describe(shard, time));
    let summary = summary
        .chain(remains.iter().flat_map(report::warnings))
        .chain(report::splits(&extensions, &banks))
        .chain(report::prolongations(&banks, &events))
        .collect();
    Ok(RecoveredBank { banks, journals, events, summary, items })
}

/// Returns the error for a bank whose numbered accounts have `surplus` units too many, or too few
/// if it is negative (B2).
fn unbalanced(surplus: i128, items: &[RecoveryItem]) -> CommandError {
    let debts =
        items.iter().filter(|item| matches!(item, RecoveryItem::Owes(..) | RecoveryItem::Absorbs(..)));
    let debts: String = debts.map(|item| format!("\n{item}")).collect();
    let (amount, sign, verb) =
        if surplus > 0 { (surplus, "many", "pays") } else { (-surplus, "few", "gets") };
    CommandError::usage(format!(
        "the numbered accounts would have {amount} units too {sign}, because no log has the transactions that explain them, \
         or because they are spent{debts}\nnothing was written; name an account that {verb} the difference with --difference-to"
    ))
}
