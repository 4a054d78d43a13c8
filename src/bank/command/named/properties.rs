//! The properties of a block that a leader checks before proposing it, as far as they concern named
//! accounts.

use crate::bank::command::Command;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::ShardId;
use crate::ledger::Kind;

impl<'a> Command<'a> {
    /// Whether the results of a key search have been written into the block.
    pub(crate) fn has_findings(&self) -> bool {
        matches!(self, Command::Ledger(block) if block.has_findings())
    }

    /// Whether the block has a field that only rules above `level` know. Of the levels at which a
    /// shard serves, only the highest has every field.
    pub(crate) fn needs_rules_above(&self, level: u32) -> bool {
        let Command::Ledger(block) = self else { return false };
        level < HIGHEST_LEVEL && block.entries().any(|entry| !entry.is_known_at(level))
    }

    /// Returns the participants, if this is a block of transactions of named accounts.
    pub(crate) fn participants_of_entries(&self) -> Option<impl Iterator<Item = ShardId> + 'a> {
        if let Command::Ledger(block) = self { Some(block.participants()) } else { None }
    }

    /// Whether the block only freezes accounts or changes their limits, in either direction.
    pub(crate) fn is_restriction(&self) -> bool {
        let Command::Ledger(block) = self else { return false };
        block.entries().all(|entry| matches!(entry.kind, Kind::Freeze(_) | Kind::Limit(_)))
    }
}
