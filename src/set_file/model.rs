//! The sequential model: runs a set file row by row on a map of balances.
//!
//! Tests compare the real servers with this model, so it must be obviously correct. It has no log
//! and no concurrency, and uses shards only for the arithmetic of the topology. Unlike any server,
//! it knows which servers are up: a cluster can decide exactly if more than half of its servers
//! are.
//!
//! The only locks in the model are the shared ones of a dead coordinator. It therefore does not
//! cover runs with conflicting rows (`--race`), with partitions, or with servers that fail under
//! load. For a row that fails a leader, it uses the expected leader, which gives the same outcomes
//! unless later rows name servers, too.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::keys::KeyTable;
use super::locks::InDoubt;
use super::{Set, SetCommand, SetFile, accounts_of, leaders};
use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, NodeId, Reason, ShardId, Transfer};

/// Expected outcome of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExpectedOutcome {
    /// A committed transfer.
    Committed,
    /// An aborted transfer or read.
    Aborted(Reason),
    /// A read with its balance.
    Balance(u64),
    /// A `POST` or `VOID` that finds no reserved money.
    NotReserved,
    /// A row with a key whose shards have no majority, so that an earlier attempt might still take
    /// effect, or a row whose coordinator dies before it answers.
    Unknown,
    /// A change of servers or links. It always succeeds.
    Done,
}

/// Expected outcome of a set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetOutcome {
    pub number: u64,
    /// One outcome per row, in file order.
    pub rows: Vec<ExpectedOutcome>,
    /// Final balances of all accounts of the bank that occur in the set's transfers, whatever their
    /// outcomes.
    pub balances: BTreeMap<AccountId, u64>,
}

/// The whole bank as a single machine.
#[derive(Clone, Debug)]
pub struct SetFileModel {
    topology: Topology,
    account_map: AccountMap,
    up: BTreeSet<NodeId>,
    /// The balances of the accounts that have been changed. All others have the initial balance.
    changed: BTreeMap<AccountId, u64>,
    pub(super) keys: KeyTable,
    pub(super) in_doubt: Vec<InDoubt>,
}

/// Runs a whole file on a new bank, or each set on a bank of its own.
pub fn run(topology: &Topology, file: &SetFile, reset_each_set: bool) -> Vec<SetOutcome> {
    let new_bank =
        || SetFileModel { account_map: file.account_map(topology), ..SetFileModel::new(*topology) };
    let mut model = new_bank();
    let run_set = |set| {
        if reset_each_set {
            model = new_bank();
        }
        model.run_set(set)
    };
    file.sets.iter().map(run_set).collect()
}

impl SetFileModel {
    /// Creates a bank with all servers up.
    pub fn new(topology: Topology) -> SetFileModel {
        let up = topology.roster().servers().collect();
        SetFileModel {
            topology,
            account_map: topology.unmoved(),
            up,
            changed: BTreeMap::new(),
            keys: KeyTable::default(),
            in_doubt: Vec::new(),
        }
    }

    pub fn run_set(&mut self, set: &Set) -> SetOutcome {
        self.up = set.live.iter().copied().collect();
        self.resume_recovery();

        let mut leaders = leaders::expected_leaders(set, &self.topology, &self.account_map).into_iter();
        let mut rows = Vec::with_capacity(set.rows.len());
        for row in &set.rows {
            if !row.command.runs_in_doubt() {
                self.recover_in_doubt();
            }
            rows.push(self.run_command(&row.command, &mut leaders));
        }
        self.recover_in_doubt();

        let accounts = set.transfer_accounts(&self.topology);
        let balances = accounts.into_iter().map(|a| (a, self.balance(a))).collect();
        SetOutcome { number: set.number, rows, balances }
    }

    /// Runs one row. If it is `LF`, it fails the next of the expected `leaders`.
    fn run_command(
        &mut self,
        command: &SetCommand,
        leaders: &mut dyn Iterator<Item = NodeId>,
    ) -> ExpectedOutcome {
        match *command {
            SetCommand::Transfer(_) | SetCommand::Transaction(_) => self.run_transfers(command.transfers()),
            SetCommand::Keyed(ref keyed) => self.run_keyed(keyed),
            SetCommand::FailCoordinator(point, ref transfers) => self.run_until_crash(transfers, point),
            SetCommand::Balance(account) => match self.home_of(account) {
                None => ExpectedOutcome::Aborted(Reason::UnknownAccount),
                Some(shard) if !self.has_quorum(shard) => ExpectedOutcome::Aborted(Reason::NoQuorum),
                Some(_) if self.is_locked(account) => ExpectedOutcome::Aborted(Reason::LockContention),
                Some(_) => ExpectedOutcome::Balance(self.balance(account)),
            },
            SetCommand::Fail(server) => {
                self.up.remove(&server);
                ExpectedOutcome::Done
            }
            SetCommand::FailLeader => {
                self.up.remove(&leaders.next().expect("each LF row has a leader"));
                ExpectedOutcome::Done
            }
            SetCommand::Recover(server) => {
                self.up.insert(server);
                self.resume_recovery();
                ExpectedOutcome::Done
            }
            SetCommand::Partition(_) | SetCommand::Heal => ExpectedOutcome::Done,
        }
    }

    /// Returns the balance of an account, with or without a quorum.
    pub fn balance(&self, account: AccountId) -> u64 {
        self.changed.get(&account).copied().unwrap_or(self.topology.initial_balance)
    }

    pub fn has_quorum(&self, shard: ShardId) -> bool {
        let up = self.topology.roster().servers_of(shard).filter(|s| self.up.contains(s)).count();
        up >= self.topology.roster().majority()
    }

    pub(super) fn run_transfers(&mut self, transfers: &[Transfer]) -> ExpectedOutcome {
        self.transfer(transfers).map_or_else(ExpectedOutcome::Aborted, |()| ExpectedOutcome::Committed)
    }

    /// Returns the accounts of `transfers`, or the reason why a transfer is invalid regardless of
    /// balances. The checks follow the order of [`Reason`].
    pub(super) fn check(&self, transfers: &[Transfer]) -> Result<Vec<AccountId>, Reason> {
        if transfers.iter().any(|transfer| transfer.amount <= 0) {
            return Err(Reason::InvalidAmount);
        }
        if transfers.iter().any(|transfer| transfer.from == transfer.to) {
            return Err(Reason::SameAccount);
        }
        let accounts: Vec<AccountId> = accounts_of(transfers).collect();
        let is_known = accounts.iter().all(|account| self.home_of(*account).is_some());
        if is_known { Ok(accounts) } else { Err(Reason::UnknownAccount) }
    }

    /// The shard of an account, or `None` if the bank has no such account.
    pub(super) fn home_of(&self, account: AccountId) -> Option<ShardId> {
        self.account_map.first_home_of(account)
    }

    /// Whether all shards of `accounts` have a majority.
    pub(super) fn have_majorities(&self, accounts: &[AccountId]) -> bool {
        accounts.iter().filter_map(|account| self.home_of(*account)).all(|shard| self.has_quorum(shard))
    }

    pub(super) fn add(&mut self, account: AccountId, amount: impl Into<i128>) {
        let balance = i128::from(self.balance(account)) + amount.into();
        self.changed.insert(account, balance.try_into().expect("the money is there"));
    }

    /// Applies `transfers` atomically.
    pub(super) fn transfer(&mut self, transfers: &[Transfer]) -> Result<(), Reason> {
        if !self.have_majorities(&self.check(transfers)?) {
            return Err(Reason::NoQuorum);
        }
        let changes = net_changes(transfers);
        let shortages = changes.iter().filter_map(|(account, change)| self.shortage(*account, *change));
        // A lack of money is final, whereas a lock conflict might pass.
        if let Some(reason) = shortages.max_by_key(|reason| *reason == Reason::InsufficientBalance) {
            return Err(reason);
        }
        for (account, change) in changes {
            self.add(account, change);
        }
        Ok(())
    }
}

/// Returns the net amount by which `transfers` change each of their accounts.
pub(super) fn net_changes(transfers: &[Transfer]) -> BTreeMap<AccountId, i128> {
    let mut changes = BTreeMap::new();
    for Transfer { from, to, amount } in transfers {
        *changes.entry(*from).or_default() -= i128::from(*amount);
        *changes.entry(*to).or_default() += i128::from(*amount);
    }
    changes
}

/// Returns the outcomes in the form of the `.expected.json` files: for each set its number, the
/// result of each row, and the balances.
pub fn to_json(file: &SetFile, outcomes: &[SetOutcome]) -> Value {
    assert_eq!(file.sets.len(), outcomes.len(), "outcomes of another file");
    let sets = file.sets.iter().zip(outcomes).map(|(set, outcome)| {
        let rows = set.rows.iter().zip(&outcome.rows).enumerate();
        let results: Vec<Value> =
            rows.map(|(i, (row, outcome))| row_json(i + 1, row.command.kind(), outcome)).collect();
        let balances: BTreeMap<String, u64> =
            outcome.balances.iter().map(|(account, balance)| (account.to_string(), *balance)).collect();
        json!({"set": outcome.number, "results": results, "balances": balances})
    });
    Value::Array(sets.collect())
}

fn row_json(n: usize, kind: &str, outcome: &ExpectedOutcome) -> Value {
    let aborted = |reason: &str| json!({"n": n, "kind": kind, "outcome": "aborted", "reason": reason});
    match outcome {
        ExpectedOutcome::Committed => json!({"n": n, "kind": kind, "outcome": "committed"}),
        ExpectedOutcome::Aborted(reason) => aborted(reason.name()),
        ExpectedOutcome::Balance(balance) => {
            json!({"n": n, "kind": kind, "outcome": "ok", "balance": balance})
        }
        ExpectedOutcome::NotReserved => aborted("not-reserved"),
        ExpectedOutcome::Unknown => json!({"n": n, "kind": kind, "outcome": "unknown"}),
        ExpectedOutcome::Done => json!({"n": n, "kind": kind}),
    }
}
