//! The effects of a slot beside the new state.

use crate::bank::named::Events;
use crate::bank::numbered::commit_list;
use crate::bank::numbered::lock::Leg;
use crate::bank::participant::Tally;
use crate::bank::{BlockResult, Committed};
use crate::base::types::{Session, Slot, Value};

/// A slot or an image needs rules that this server does not support.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("this shard has rules of level {level}, which this server does not support: {}", self.remedy())]
pub struct NewerRules {
    pub level: u32,
    /// The release that proposed the rules. An image does not name it.
    pub release: Option<String>,
}

impl NewerRules {
    fn remedy(&self) -> String {
        match &self.release {
            Some(release) => format!("run release {release} or a later one"),
            None => "run the release of the other servers of its cluster".into(),
        }
    }
}

/// The effects of one slot. Callers reuse the value for the next slot, so its vectors keep their
/// memory.
#[derive(Clone, Default, Debug)]
pub struct Effects {
    /// One result for each block of the value, in order.
    pub results: Vec<BlockResult>,
    /// The number of transactions that committed here.
    pub commits: u64,
    /// How many of them are single transfers across shards.
    pub singles_across: u64,
    /// The committed transactions, encoded for the log: see [`crate::bank::numbered::commit_list`].
    pub history: Vec<u8>,
    pub tally: Tally,
    /// Everything that has happened to named accounts. Their transactions count in `commits` and
    /// `tally` if they move money, but are no part of `history`.
    pub events: Events,
    /// Sessions of this shard that were opened or used.
    pub used: Vec<Session>,
    /// There was no room for a session that a client wanted to open.
    pub crowded: bool,
    /// Why this slot could not be applied. The server has to stop.
    pub newer_rules: Option<NewerRules>,
    /// Scratch space for the current block.
    pub(super) legs: Vec<Leg>,
    pub(super) block_commits: commit_list::BlockCommits,
}

impl Effects {
    /// The transactions that committed. `slot` and `value` are those that these effects belong to.
    pub fn committed(&self, slot: Slot, value: &Value) -> Vec<Committed> {
        let committed = commit_list::decode(slot, std::slice::from_ref(value), &self.history);
        committed.expect("a history fits the value that it was written for")
    }

    /// Like [`Effects::committed`], with the names in the outcomes.
    pub(crate) fn committed_with_names(&self, slot: Slot, value: &Value) -> Vec<commit_list::WithName> {
        let committed = commit_list::decode_with_names(slot, std::slice::from_ref(value), &self.history);
        committed.expect("a history fits the value that it was written for")
    }

    pub(super) fn clear(&mut self) {
        self.results.clear();
        self.commits = 0;
        self.singles_across = 0;
        self.history.clear();
        self.tally.clear();
        self.events.clear();
        self.used.clear();
        self.crowded = false;
        self.newer_rules = None;
    }
}
