//! `bank recover`: makes a bank anew from what is left of it, when a cluster has lost a majority of
//! its disks or has come back from the past.
//!
//! The result is a new bank, like a restored one, so no disk, server or vote of the old bank counts
//! in it (R1). A shard with a majority of its directories loses nothing. Any other shard continues
//! from the last state that a disk has, and `named` and `numbered` settle the transactions that it
//! shares with other shards. The old directories are only read.

mod named;
mod numbered;
mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::{self, BufRead};
use std::path::PathBuf;

use crate::client::config_file;
use crate::commands::backup::copy::Source;
use crate::commands::backup::copy::remains::{self, Remains};
use crate::commands::backup::journal::Verified;
use crate::commands::backup::restore::{NewBank, seconds_now};
use crate::commands::backup::settings::OldSettings;
use crate::commands::backup::{currencies, find_journal, sources, target};
use crate::commands::client::listens;
use crate::commands::exit::{CommandError, Exit, ResultExt, deliver};
use crate::commands::inspect::servers;
use crate::commands::report::layout::joined;
use crate::print;
use crate::protocol::bank::{self, Bank, Event, Status, StoppedShards};
use crate::protocol::shard::Piece;
use crate::storage::{Disk, FileDisk, Identity};
use crate::types::{AccountId, ShardId};
use report::Item;

/// The arguments of `bank recover`.
pub struct RecoverArgs {
    pub config: PathBuf,
    /// The servers' directories that are left, or directories that contain them.
    pub dirs: Vec<PathBuf>,
    pub to: PathBuf,
    /// The numbered accounts that take a difference in the sum of all balances, in turn.
    pub difference_to: Vec<u64>,
    pub is_confirmed: bool,
}

/// A recovered bank that exists only in memory.
struct Recovered {
    banks: Vec<Bank>,
    journals: Vec<Verified>,
    events: Vec<Vec<u8>>,
    /// One line for each shard.
    summary: Vec<String>,
    items: Vec<Item>,
}

/// Says what a recovery loses, asks for confirmation, and writes the directories of all servers.
///
/// # Errors
///
/// A server still runs, the directories do not suffice, or the operator does not confirm.
pub fn recover(args: &RecoverArgs) -> Result<Exit, CommandError> {
    // The surviving host has no certificate of an operator.
    let config = config_file::load(&args.config).map_err(CommandError::usage)?;
    let dirs = args.dirs.iter().map(|dir| servers(dir)).collect::<Result<Vec<_>, _>>()?.concat();
    target::check(&args.to).map_err(CommandError::usage)?;
    let running: Vec<_> =
        config.context.roster().servers().filter(|server| listens(&config.context, *server)).collect();
    if !running.is_empty() {
        return Err(CommandError::usage(format!(
            "still running: {}; stop all servers of the bank, because the recovered bank would lack whatever they do now",
            joined(running)
        )));
    }
    // A disk that has failed may be mounted read-only, and then has no lock.
    let lock = |dir: &PathBuf| match FileDisk::open(dir) {
        Err(e) if e.kind() == io::ErrorKind::ResourceBusy => Err(CommandError::usage(e)),
        locked => Ok(locked.ok()),
    };
    let _locks: Vec<_> = dirs.iter().map(lock).collect::<Result<_, _>>()?;
    let sources = sources(&dirs);
    let (identity, mut remains, faults) = remains::read(&sources)?;
    if (identity.cluster_id, identity.topology) != (config.context.cluster_id, config.context.topology) {
        return Err(CommandError::usage("it is the configuration of another bank than these directories")
            .about(args.config.display()));
    }
    faults.iter().for_each(|fault| print::note(format_args!("warning: {fault}")));
    let journal = |shard, bank: &Bank, events| {
        let journal = find_journal(&dirs, shard, bank, events);
        journal
            .map_err(|lost| format!("in every directory, {lost}; mend the journal from a backup"))
            .or_failure(shard)
    };
    let difference_to: Vec<_> = args.difference_to.iter().copied().map(AccountId).collect();
    let Recovered { banks, journals, events, summary, items } =
        plan(&identity, &sources, &mut remains, &journal, &difference_to)?;
    let lines = summary.into_iter().chain(items.iter().map(Item::to_string));
    if deliver(print::escape_hidden(&lines.collect::<Vec<_>>().join("\n")), Exit::Success) != Exit::Success {
        return Ok(Exit::Failure);
    }
    if !args.is_confirmed {
        confirm()?;
    }
    let (cluster_id, topology, settings) =
        (rand::random(), identity.topology, OldSettings::read(&args.config)?);
    print::remark(
        NewBank { cluster_id, topology, settings, banks: &banks, journals, events }.write(&args.to)?,
    );
    Ok(Exit::Success)
}

fn confirm() -> Result<(), CommandError> {
    print::note("Type yes to make a new bank with these losses and changes:");
    let answer = io::stdin().lock().lines().next().and_then(Result::ok).unwrap_or_default();
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(CommandError::usage("nothing was written; answer yes, or add --yes")),
    }
}

/// Finds the journal of a shard up to a state, given its last events.
type FindJournal<'a> = &'a dyn Fn(ShardId, &Bank, Vec<Piece>) -> Result<Verified, CommandError>;

/// Recovers the bank in memory.
fn plan<D: Disk, F: Fn() -> D>(
    identity: &Identity,
    sources: &[Source<F>],
    remains: &mut [Remains],
    journal: FindJournal<'_>,
    difference_to: &[AccountId],
) -> Result<Recovered, CommandError> {
    let (topology, mut banks, mut journals) = (identity.topology, Vec::new(), Vec::new());
    for shard in remains.iter() {
        let (bank, events) = shard.state(identity)?;
        journals.push(journal(shard.shard(), &bank, events)?);
        banks.push(bank);
    }
    let before = banks.clone();
    let mut named = named::Evidence::new(topology.placement(), &banks);
    let mut numbered = numbered::Evidence::new(topology.placement());
    for (shard, journal) in remains.iter().zip(&mut journals).filter(|_| topology.clusters > 1) {
        shard.list(sources, |committed| numbered.add(&banks, shard.shard(), committed));
        journal.read("comparing a journal", |_, events| {
            Event::all(events).for_each(|event| named.add(shard.shard(), &event));
            Ok(())
        })?;
    }
    let opened = i128::from(topology.accounts) * i128::from(topology.initial_balance);
    let mut items = Vec::new();
    let changes = numbered.judge(&banks, &mut items);
    let mend = |shards: &mut StoppedShards<'_>| {
        shards.align();
        let lost = named.commit_locks(shards, &mut items);
        changes.end_locks(shards);
        // Old copies pass for whole ones if no witness remembers more.
        for shard in lost.shards().chain(items.iter().filter_map(Item::lacking_shard)) {
            remains[shard.index()].is_whole = false;
        }
        items.extend(doubts(remains, shards.banks()));
        shards.finish_doubts();
        lost.adopt(shards, &mut items);
        changes.make(shards, &mut items);
        let mut surplus = shards.banks().iter().map(|bank| bank.total() as i128).sum::<i128>() - opened;
        for account in difference_to {
            let change = shards.change_balance(*account, -surplus);
            items.extend((change != 0).then_some(Item::Absorbs(*account, change)));
            surplus += change;
        }
        surplus
    };
    let (events, surplus) =
        bank::begin_mended(&mut banks, seconds_now(), mend).map_err(CommandError::failure)?;
    if let Err(imbalance) = currencies::check(&topology, &banks) {
        // The last votes of a lone disk may be for values that were never decided.
        if remains.iter_mut().filter_map(|shard| shard.drop_votes().then_some(())).count() > 0 {
            return plan(identity, sources, remains, journal, difference_to);
        }
        return Err(CommandError::failure(format!(
            "{imbalance}: these directories contradict each other; restore a backup"
        )));
    }
    if surplus != 0 {
        return Err(unbalanced(surplus, &items));
    }
    let summary = remains.iter().zip(&before).map(|(shard, bank)| report::describe(shard, bank)).collect();
    Ok(Recovered { banks, journals, events, summary, items })
}

/// The transactions in doubt that abort only because shards that are not whole have no vote.
fn doubts(remains: &[Remains], banks: &[Bank]) -> Vec<Item> {
    let (mut items, mut seen) = (Vec::new(), BTreeSet::new());
    for (id, lock) in banks.iter().flat_map(|bank| bank.locks().iter()).filter(|(id, _)| seen.insert(*id)) {
        let status = |shard: &ShardId| banks[shard.index()].sessions().status(id);
        let silent: Vec<_> = lock
            .participants()
            .iter()
            .filter(|shard| !matches!(status(shard), Some(Status::Yes | Status::YesCommitted)))
            .collect();
        let may_have_lost = |shard: &&ShardId| {
            !remains[shard.index()].is_whole && matches!(status(shard), None | Some(Status::Expired))
        };
        if let Some(first) = silent.first().filter(|_| silent.iter().all(may_have_lost)) {
            let text = lock.ledger().map_or_else(
                || format!("{id} {}", joined(lock.transfers())),
                |lock| lock.entry().to_request().to_string(),
            );
            items.push(Item::Aborted(**first, text));
        }
    }
    items
}

/// The refusal of a bank whose numbered accounts have `surplus` units too many (B2).
fn unbalanced(surplus: i128, items: &[Item]) -> CommandError {
    let debts = items.iter().filter(|item| matches!(item, Item::Owes(..) | Item::Absorbs(..)));
    let debts: String = debts.map(|item| format!("\n{item}")).collect();
    let (amount, sign, verb) =
        if surplus > 0 { (surplus, "many", "pays") } else { (-surplus, "few", "gets") };
    CommandError::usage(format!(
        "the numbered accounts would have {amount} units too {sign}, because no log has the transactions that explain them, \
         or because they are spent{debts}\nnothing was written; name an account that {verb} the difference with --difference-to"
    ))
}
