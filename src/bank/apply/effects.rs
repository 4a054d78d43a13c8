//! The results of applying a slot, other than the new state.

use crate::bank::named::EventBuffer;
use crate::bank::numbered::commit_list;
use crate::bank::numbered::lock::NumberedLeg;
use crate::bank::participant::SlotTally;
use crate::bank::{BlockResult, Committed};
use crate::base::types::{Session, Slot, Value};

/// The error for a slot or a snapshot image that needs rules that this server does not support.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("this shard has rules of level {level}, which this server does not support: {}", self.remedy())]
pub struct NewerRules {
    pub level: u32,
    /// The release that proposed the rules. `None` for an image, which does not record it.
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

/// The effects of one slot. Callers reuse this struct for the next slot, so its vectors keep their
/// capacity.
#[derive(Clone, Default, Debug)]
pub struct SlotEffects {
    /// One result for each block of the slot, in order.
    pub results: Vec<BlockResult>,
    /// The number of transactions that committed in this shard and moved money.
    pub commits: u64,
    /// The number of those commits that are plain cross-shard transfers.
    pub plain_cross_shard_commits: u64,
    /// The committed transactions of numbered accounts, encoded for the log. See
    /// [`crate::bank::numbered::commit_list`].
    pub history: Vec<u8>,
    pub tally: SlotTally,
    /// The journal events of named accounts. Transactions of named accounts never appear in
    /// `history`.
    pub events: EventBuffer,
    /// The sessions issued by this shard that were opened or used in the slot.
    pub used_sessions: Vec<Session>,
    /// Whether a request to open a session was refused because the session table is full.
    pub is_session_table_full: bool,
    /// Set if the slot could not be applied. The server then has to stop.
    pub newer_rules: Option<NewerRules>,
    /// Scratch space for the current block, like `block_commits`.
    pub(super) legs: Vec<NumberedLeg>,
    pub(super) block_commits: commit_list::BlockCommits,
}

impl SlotEffects {
    /// Returns the transfers of numbered accounts that committed. `slot` and `value` must be the
    /// slot that produced these effects, and its value.
    pub fn committed(&self, slot: Slot, value: &Value) -> Vec<Committed> {
        let committed = commit_list::decode(slot, std::slice::from_ref(value), &self.history);
        committed.expect("a history fits the value that it was written for")
    }

    /// Like [`SlotEffects::committed`], but also returns the fingerprint that each outcome carries.
    pub(crate) fn committed_with_fingerprints(
        &self,
        slot: Slot,
        value: &Value,
    ) -> Vec<commit_list::WithFingerprint> {
        let committed =
            commit_list::decode_with_fingerprints(slot, std::slice::from_ref(value), &self.history);
        committed.expect("a history fits the value that it was written for")
    }

    pub(super) fn clear(&mut self) {
        self.results.clear();
        self.commits = 0;
        self.plain_cross_shard_commits = 0;
        self.history.clear();
        self.tally.clear();
        self.events.clear();
        self.used_sessions.clear();
        self.is_session_table_full = false;
        self.newer_rules = None;
    }
}
