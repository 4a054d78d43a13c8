//! Set files as programs for earlier releases see them, under the path `testset`.
//!
//! Their [`Command`] has four variants, and can take no more. Every other kind of row appears as
//! the nearest of these. Nothing else in the crate uses these types.

pub mod model;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::Topology;
use crate::base::types::{AccountId, NodeId, Transfer};
use crate::set_file::{self, SetCommand, SetRow, Warning, leaders};

pub use crate::set_file::{Commas, ParseError, Partition, read, shape};

/// A parsed file: at least one set, in file order. The default value has no sets.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SetFile {
    pub sets: Vec<Set>,
    /// The rows that cut or mend links, by their lines. A `heal` has no groups.
    pub partitions: BTreeMap<usize, Partition>,
    pub warnings: Vec<Warning>,
    #[doc(hidden)]
    pub writes: Writes,
}

/// The rows of which a [`Command::Transfer`] shows only a part, by their lines. The [`model`] needs
/// all their transfers, their keys, and the failures of their coordinators.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Writes(BTreeMap<usize, SetCommand>);

/// Adjacent rows with one set number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Set {
    pub number: u64,
    pub line: usize,
    pub live: Vec<NodeId>,
    pub contacts: Vec<NodeId>,
    pub rows: Vec<Row>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    pub line: usize,
    pub command: Command,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// The first transfer of a row. For a `VOID`, it is a transfer of 0 from the account to itself.
    Transfer(Transfer),
    Balance(AccountId),
    /// For `LF`, this is the expected leader. For a partition or `heal`, it is server 0, which no
    /// bank has.
    Fail(NodeId),
    Recover(NodeId),
}

/// Parses a whole file. Servers must belong to `topology`, but accounts need not.
pub fn parse(file_name: &str, bytes: &[u8], topology: &Topology) -> Result<SetFile, ParseError> {
    let parsed = set_file::parse(file_name, bytes, topology)?;

    let mut file = SetFile { warnings: parsed.warnings, ..SetFile::default() };
    for set in parsed.sets {
        file.add_set(set, topology);
    }
    Ok(file)
}

impl SetFile {
    /// Returns the accounts in the file that the bank does not have, ascending and unique.
    pub fn unknown_accounts(&self, topology: &Topology) -> Vec<AccountId> {
        self.to_inner().unknown_accounts(topology)
    }

    fn add_set(&mut self, set: set_file::Set, topology: &Topology) {
        let mut leaders = leaders::expected(&set, topology, &topology.unmoved()).into_iter();
        let set_file::Set { number, line, live, contacts, rows } = set;

        let mut released = Vec::with_capacity(rows.len());
        for SetRow { line, command } in rows {
            let command = match command {
                SetCommand::Transfer(transfer) => Command::Transfer(transfer),
                SetCommand::Transaction(_) | SetCommand::Keyed(_) | SetCommand::FailCoordinator(..) => {
                    let first = command.listed_transfers()[0];
                    self.writes.0.insert(line, command);
                    Command::Transfer(first)
                }
                SetCommand::Balance(account) => Command::Balance(account),
                SetCommand::Fail(server) => Command::Fail(server),
                SetCommand::FailLeader => Command::Fail(leaders.next().expect("each LF row has a leader")),
                SetCommand::Recover(server) => Command::Recover(server),
                SetCommand::Partition(partition) => self.add_partition(line, partition),
                SetCommand::Heal => self.add_partition(line, Partition::default()),
            };
            released.push(Row { line, command });
        }
        self.sets.push(Set { number, line, live, contacts, rows: released });
    }

    /// Records the partition of a row, and returns the command of that row.
    fn add_partition(&mut self, line: usize, partition: Partition) -> Command {
        self.partitions.insert(line, partition);
        Command::Fail(NodeId(0))
    }

    /// Converts the sets as they are now, because a program may have changed them.
    fn to_inner(&self) -> set_file::SetFile {
        let sets = self.sets.iter().map(|set| set.to_inner(&self.writes)).collect();
        set_file::SetFile { sets, ..set_file::SetFile::default() }
    }
}

impl Set {
    /// Returns the accounts of this topology that occur in transfers, whatever their outcomes. Of a
    /// row with several transfers, it sees only the first.
    pub fn transfer_accounts(&self, topology: &Topology) -> BTreeSet<AccountId> {
        self.to_inner(&Writes::default()).transfer_accounts(topology)
    }

    fn to_inner(&self, writes: &Writes) -> set_file::Set {
        let Set { number, line, live, contacts, rows } = self.clone();
        let rows = rows.into_iter().map(|row| row.to_inner(writes)).collect();
        set_file::Set { number, line, live, contacts, rows }
    }
}

impl Row {
    fn to_inner(self, writes: &Writes) -> SetRow {
        // A row that the program has replaced means what it shows.
        let is_shown = |write: &&SetCommand| self.command == Command::Transfer(write.listed_transfers()[0]);
        let write = writes.0.get(&self.line).filter(is_shown);
        SetRow { line: self.line, command: write.cloned().unwrap_or_else(|| self.command.to_inner()) }
    }
}

impl Command {
    /// Returns the accounts of the command as written: at most two, which may be equal or unknown.
    pub fn accounts(&self) -> impl Iterator<Item = AccountId> + use<> {
        Vec::from_iter(self.to_inner().accounts()).into_iter()
    }

    fn to_inner(self) -> SetCommand {
        match self {
            Command::Transfer(transfer) => SetCommand::Transfer(transfer),
            Command::Balance(account) => SetCommand::Balance(account),
            Command::Fail(server) => SetCommand::Fail(server),
            Command::Recover(server) => SetCommand::Recover(server),
        }
    }
}
