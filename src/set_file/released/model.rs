//! The sequential model, for the types of earlier releases.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Command, Set, SetFile, Writes};
use crate::base::config::Topology;
use crate::base::types::{AccountId, NodeId, ShardId};
use crate::set_file::model as inner;

pub use self::Model as SetFileModel;
pub use inner::{ExpectedOutcome, ExpectedOutcome as Outcome, SetOutcome};

/// The whole bank as a single machine.
#[derive(Clone, Debug)]
pub struct Model(inner::SetFileModel);

/// Runs a whole file on a new bank, or each set on a bank of its own.
pub fn run(topology: &Topology, file: &SetFile, reset_each_set: bool) -> Vec<SetOutcome> {
    inner::run(topology, &file.to_inner(), reset_each_set)
}

/// Returns the outcomes in the form of the `.expected.json` files.
pub fn to_json(file: &SetFile, outcomes: &[SetOutcome]) -> Value {
    inner::to_json(&file.to_inner(), outcomes)
}

impl Model {
    /// Creates a bank with all servers up.
    pub fn new(topology: Topology) -> Model {
        Model(inner::SetFileModel::new(topology))
    }

    /// Runs the rows of `set` as their commands show them.
    pub fn run_set(&mut self, set: &Set) -> SetOutcome {
        self.0.run_set(&set.to_inner(&Writes::default()))
    }

    /// Runs `set`. `file` supplies what its commands do not show, such as keys.
    pub fn run_set_of(&mut self, file: &SetFile, set: &Set) -> SetOutcome {
        self.0.run_set(&set.to_inner(&file.writes))
    }

    pub fn run_command(&mut self, command: &Command) -> Outcome {
        self.0.run_command(&command.to_inner(), &mut std::iter::empty())
    }

    /// Returns the balance of an account, with or without a quorum.
    pub fn balance(&self, account: AccountId) -> u64 {
        self.0.balance(account)
    }

    /// Returns the servers that are up.
    pub fn up(&self) -> &BTreeSet<NodeId> {
        self.0.up()
    }

    pub fn has_quorum(&self, shard: ShardId) -> bool {
        self.0.has_quorum(shard)
    }
}
