//! Set files, which list the transactions that `bank run` executes, and a model that computes their
//! expected outcomes.
//!
//! A file consists of *sets*. Each lists the servers that are up when it starts, and the rows to
//! run. A [`SetCommand`] says what a row does. The submodules use no sockets or clocks:
//!
//! * [`parse`] turns bytes into a [`SetFile`], or into a one-line error with a position. It accepts
//!   the variants that spreadsheets, editors and other implementations produce. Its helper modules
//!   each handle one aspect: `text` (encodings), `rows` (fields), `spaced` (tables with spaces
//!   between their columns), `layout` (headers and comments), `structure` (what a header says about
//!   the rows), `names` (the names of columns), `columns` (their order), `transfer_columns` (a
//!   column each for sender, receiver and amount), `parts` (which is which), `cell_rows` (cells
//!   with several rows), `triples` (transfers without parentheses), `cell` (transactions and
//!   servers), `numbers` (numbers with a point), `live` (lists of live servers on later rows),
//!   `leaders` (rows that fail a leader), `coordinator` (rows whose coordinator dies), `partition`
//!   (rows that cut links), `transaction` (rows with several transfers), `keyed` (keys and
//!   reservations), `letters` (accounts written as letters), and `notes` (requests for reports).
//! * [`shape`] guesses the topology of the bank for which a file was written.
//! * [`model`] runs the file row by row on a map of balances. End-to-end tests compare the real
//!   servers with it, and `conflicts` uses it to find rows that would conflict on a lock.
//!
//! Deliberately absent: validation of transactions. A transfer with a negative amount or between
//! unknown accounts is a valid row; the servers abort it.

pub(crate) mod cell;
mod cell_rows;
mod columns;
pub(crate) mod command;
mod conflicts;
pub(crate) mod coordinator;
pub(crate) mod keyed;
mod keys;
mod layout;
mod leaders;
mod letters;
mod live;
mod locks;
mod mistake;
pub mod model;
mod names;
mod notes;
mod numbers;
pub mod parse;
mod partition;
mod parts;
mod rows;
pub mod shape;
mod spaced;
mod structure;
pub(crate) mod text;
pub(crate) mod transaction;
mod transfer_columns;
mod triples;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::{AccountMap, MovedAccounts, Topology};
use crate::base::types::{AccountId, NodeId, ShardId, Transfer};
use mistake::{invalid, malformed};
use warnings::{WarningKind, Warnings};

pub use cell_rows::Commas;
pub use command::SetCommand;
pub use conflicts::Conflict;
pub use coordinator::CrashPoint;
pub use keyed::Keyed;
pub use leaders::{cluster_of, expected_leaders};
pub use letters::Letters;
pub use mistake::{MistakeAtLine, RowMistake};
pub use notes::ReportNote;
pub use parse::{ParseError, parse, parse_sets, parse_with};
pub use partition::Partition;
pub use text::read;
pub use transaction::transfer;
pub(crate) use warnings::Warning;

/// A parsed file: at least one set, in file order. The default value has no sets.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SetFile {
    pub sets: Vec<Set>,
    /// Warnings for the author of the file about input that the parser repaired, skipped or had to
    /// interpret.
    pub warnings: Vec<Warning>,
    /// The comments above the sets, by the line of each set's first row.
    pub comments: BTreeMap<usize, String>,
    /// The reports that the file asks for after each set, by the line of the set's first row.
    pub notes: BTreeMap<usize, BTreeSet<ReportNote>>,
    pub letters: Letters,
    /// The sets that are not in `sets`, because they name servers that the bank lacks.
    pub left_out: Vec<LeftOutSet>,
    /// The moved accounts of the bank for which the file was parsed.
    pub moved: MovedAccounts,
}

/// A set that was written for a bank with other servers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeftOutSet {
    pub number: u64,
    /// The first unknown server of the set.
    pub fault: MistakeAtLine,
}

/// The reason why a run cannot go to a set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum NoSuchSet {
    #[error("the file has no set {number}; it begins with set {first}, and ends with set {last}")]
    Missing { number: u64, first: u64, last: u64 },
    #[error("set {0} is left out, because it names servers that the bank lacks")]
    LeftOut(u64),
}

/// Adjacent rows with one set number. They finish before the next set begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Set {
    /// The number in the file. It need not be unique: a number that returns later is another set.
    pub number: u64,
    /// The line of the first row, from 1.
    pub line: usize,
    /// The servers that are up at the start, ascending and unique. Empty if all are down.
    pub live: Vec<NodeId>,
    /// The servers that the client should contact first, ascending, at most one per cluster. The
    /// runner asks each cluster's leader to hand over to its contact server. One that is not in
    /// `live` stays down.
    pub contacts: Vec<NodeId>,
    /// The rows, at least one. A row's number in the set (`n` in JSON) is its index plus one,
    /// whatever its command.
    pub rows: Vec<SetRow>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetRow {
    /// The line in the file, from 1. It identifies the row, so rows that share a line get
    /// consecutive numbers, as if each had a line of its own.
    pub line: usize,
    pub command: SetCommand,
}

impl Set {
    /// Returns the accounts of the rows that may change balances, whether the bank has them or not.
    pub(crate) fn all_transfer_accounts(&self) -> BTreeSet<AccountId> {
        let writes = self.rows.iter().filter(|row| row.command.is_write());
        writes.flat_map(|row| row.command.accounts()).collect()
    }

    /// Like [`Set::all_transfer_accounts`], but returns only the accounts of this topology.
    fn transfer_accounts(&self, topology: &Topology) -> BTreeSet<AccountId> {
        let mut accounts = self.all_transfer_accounts();
        accounts.retain(|account| (1..=topology.accounts).contains(&account.0));
        accounts
    }
}

/// Returns the sender and the receiver of each transfer.
pub(crate) fn accounts_of(transfers: &[Transfer]) -> impl Iterator<Item = AccountId> {
    transfers.iter().flat_map(|transfer| [transfer.from, transfer.to])
}

impl SetFile {
    /// The shards of the accounts when the file begins to run.
    fn account_map(&self, topology: &Topology) -> AccountMap {
        AccountMap::new(topology, self.moved.clone())
    }

    /// Returns the commands of all rows, in file order.
    pub fn commands(&self) -> impl Iterator<Item = &SetCommand> {
        self.sets.iter().flat_map(|set| &set.rows).map(|row| &row.command)
    }

    /// Returns the accounts that occur anywhere in the file, whether the bank has them or not.
    pub(crate) fn all_accounts(&self) -> BTreeSet<AccountId> {
        self.commands().flat_map(SetCommand::accounts).collect()
    }

    /// Returns the clusters that some rows need, although no set and no row brings any of their
    /// servers up.
    pub fn clusters_never_live(&self, topology: &Topology) -> BTreeSet<ShardId> {
        let map = self.account_map(topology);
        let homes = self.all_accounts().into_iter().filter_map(|account| map.first_home_of(account));
        let mut needed: BTreeSet<ShardId> = homes.collect();
        for set in &self.sets {
            let recovered = set.rows.iter().filter_map(|row| match row.command {
                SetCommand::Recover(server) => Some(server),
                _ => None,
            });
            for server in set.live.iter().copied().chain(recovered) {
                needed.remove(&topology.roster().shard_of(server));
            }
        }
        needed
    }

    /// Returns the index of a set with this number: the first one from the index `from` on, or else
    /// the first one of the file.
    pub(crate) fn find_set(&self, number: u64, from: usize) -> Result<usize, NoSuchSet> {
        let mut indexes = (from..self.sets.len()).chain(0..from);
        indexes.find(|index| self.sets[*index].number == number).ok_or_else(|| {
            if self.left_out.iter().any(|set| set.number == number) {
                return NoSuchSet::LeftOut(number);
            }
            let [first, last] = [self.sets.first(), self.sets.last()].map(|set| set.map_or(0, |s| s.number));
            NoSuchSet::Missing { number, first, last }
        })
    }

    /// Returns the comment above a set, or an empty string.
    pub fn comment(&self, set: &Set) -> &str {
        self.comments.get(&set.line).map_or("", String::as_str)
    }

    /// Returns the reports that the file asks for after a set.
    pub fn requested_reports(&self, set: &Set) -> impl Iterator<Item = ReportNote> {
        self.notes.get(&set.line).into_iter().flatten().copied()
    }

    /// Returns the accounts in the file that the bank did not have at its founding, ascending and
    /// unique. They deserve a warning at the start, because the file was usually written for a
    /// larger bank.
    pub fn unknown_accounts(&self, topology: &Topology) -> Vec<AccountId> {
        self.all_accounts().into_iter().filter(|a| !(1..=topology.accounts).contains(&a.0)).collect()
    }
}
