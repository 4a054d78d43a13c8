//! Chooses the bank on which a set file runs. A configuration, a data directory and flags each win
//! over a guess from the file.

use std::path::Path;

use crate::base::config::{MovedAccounts, Topology};
use crate::base::types::Slot;
use crate::cli::run::RunArgs;
use crate::operate::data_dirs;
use crate::set_file::{Commas, shape};
use crate::terminal::exit::CommandError;
use crate::terminal::print::{self, layout};
use crate::wal::{DirectoryIdentity, FileDisk, read_identity};

/// The flags that describe a bank. `None` leaves a number to the data directory or the set file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct BankFlags {
    pub clusters: Option<u16>,
    pub servers: Option<u16>,
    pub accounts: Option<u64>,
    pub balance: Option<u64>,
    /// Take nothing from the set file.
    pub no_guess: bool,
}

impl BankFlags {
    /// Returns `topology` with the numbers that the flags give.
    pub(super) fn over(self, topology: Topology) -> Topology {
        Topology {
            clusters: self.clusters.unwrap_or(topology.clusters),
            servers_per_cluster: self.servers.unwrap_or(topology.servers_per_cluster),
            accounts: self.accounts.unwrap_or(topology.accounts),
            initial_balance: self.balance.unwrap_or(topology.initial_balance),
        }
    }
}

/// The bank of a run.
pub(super) struct BankChoice {
    pub topology: Topology,
    pub resets_each_set: bool,
    /// The reason for a choice that the flags alone do not explain, with the way to undo it.
    reason: Option<String>,
}

impl BankChoice {
    /// Chooses the bank for the set file with these `bytes`. `configured` is the bank of
    /// `--config`.
    pub(super) fn new(
        args: &RunArgs,
        bytes: &[u8],
        configured: Option<Topology>,
    ) -> Result<BankChoice, CommandError> {
        let topology = configured.unwrap_or(args.bank.over(Topology::default()));
        let given = BankChoice { topology, resets_each_set: args.options.reset_each_set, reason: None };
        let stored = args.data_dir.as_deref().filter(|_| !args.fresh).and_then(stored_topology);
        let found = match stored {
            _ if configured.is_some() => None,
            // The directory refuses a flag that contradicts it, and names both banks.
            Some(stored) if args.bank.over(stored) != stored => {
                Some(BankChoice { topology: args.bank.over(stored), reason: None, ..given })
            }
            Some(stored) => Some(BankChoice {
                topology: stored,
                resets_each_set: given.resets_each_set,
                reason: Some("the data directory holds it".into()),
            }),
            None => BankChoice::guessed(args, bytes, &given),
        };
        let differs = |found: &BankChoice| {
            found.topology != given.topology || found.resets_each_set != given.resets_each_set
        };
        let choice = found.filter(differs).unwrap_or(given);
        choice.topology.validate().map_err(CommandError::usage)?;
        Ok(choice)
    }

    /// Returns the bank that the file suggests. The parts of a guess belong together, so a flag
    /// that contradicts one of them voids all.
    fn guessed(args: &RunArgs, bytes: &[u8], given: &BankChoice) -> Option<BankChoice> {
        if args.bank.no_guess {
            return None;
        }
        let usual = Topology { initial_balance: given.topology.initial_balance, ..Topology::default() };
        let guess = shape::guess(bytes, &usual, args.commas)?;
        let is_void = args.bank.over(guess.topology) != guess.topology;
        if (guess.mixes_names || is_void && guess.resets_each_set) && !given.resets_each_set {
            let why = if guess.mixes_names {
                "it also names a server like S1"
            } else {
                "the flags choose a different bank than the file suggests"
            };
            print::note(format_args!(
                "the file names servers like n1, but its sets keep their balances, because {why}; --reset-each-set \
                 begins each afresh"
            ));
        }
        if is_void {
            return None;
        }
        let is_kept = guess.resets_each_set && args.data_dir.is_some();
        let but = if is_kept { ", but --data-dir keeps the balances between its sets" } else { "" };
        Some(BankChoice {
            topology: guess.topology,
            resets_each_set: given.resets_each_set || guess.resets_each_set && !is_kept,
            reason: Some(format!("{}{but}; --no-guess undoes this", guess.evidence)),
        })
    }

    /// Prints one line about a choice that the flags alone do not explain.
    pub(super) fn announce(&self, name: &str) {
        let Some(reason) = &self.reason else { return };
        let bank = layout::shape(&self.topology);
        let accounts = self.topology.accounts;
        let afresh = if self.resets_each_set { ", and begins each set afresh" } else { "" };
        print::note(format_args!("{name} runs on {bank} with {accounts} accounts{afresh}, because {reason}"));
    }
}

/// Returns the advice for a file that names servers which `topology` lacks. It is empty if no bank
/// has them.
pub(super) fn advise_larger_bank(bytes: &[u8], commas: Commas, topology: &Topology) -> String {
    let mut banks = shape::banks_with_all_servers(bytes, commas);
    banks.retain(|bank| bank.roster().server_count() > topology.roster().server_count());
    let flags =
        |bank: &Topology| format!("--clusters {} --servers {}", bank.clusters, bank.servers_per_cluster);
    match Vec::from_iter(banks.iter().map(flags)).join(" or ") {
        choices if choices.is_empty() => choices,
        choices => format!("; for a bank with all servers of the file, pass {choices}"),
    }
}

/// The identities of the servers in a data directory.
pub(super) fn stored_identities(data: &Path) -> impl Iterator<Item = DirectoryIdentity> {
    let dirs = data_dirs::servers(data).into_iter().flatten();
    dirs.filter_map(|dir| Some(read_identity(&FileDisk::open_read_only(&dir)).ok()?.0))
}

/// The moved accounts of the bank in a data directory. Every server has them, unless its disk is
/// new (B6).
pub(super) fn stored_moves(data: &Path) -> MovedAccounts {
    let dirs = data_dirs::servers(data).into_iter().flatten();
    let mut shards = dirs.filter_map(|dir| data_dirs::read_shard(&dir).ok());
    let begun = shards.find(|shard| shard.bank().applied() > Slot::ZERO);
    begun.map(|shard| shard.bank().account_map().moved().clone()).unwrap_or_default()
}

/// The topology of the bank in a data directory, if it holds one.
fn stored_topology(data: &Path) -> Option<Topology> {
    stored_identities(data).next().map(|identity| identity.topology)
}
