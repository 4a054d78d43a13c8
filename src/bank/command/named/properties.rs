//! The properties of a block that a leader checks before proposing it, as far as they concern named
//! accounts.

use crate::bank::command::{Command, GuardBlock};
use crate::base::config::rules::{Feature, HIGHEST_LEVEL};
use crate::base::types::ShardId;
use crate::ledger::Kind;

impl<'a> Command<'a> {
    /// Whether the results of a key search have been written into the block.
    pub(crate) fn has_findings(&self) -> bool {
        matches!(self, Command::Ledger(block) if block.has_findings())
    }

    /// Returns the name of a feature that the block needs and that rules of `level` do not have. A
    /// server of an older release could not apply such a block. Other features, such as named
    /// accounts themselves, are left to the caller to check.
    pub(crate) fn missing_feature_at(&self, level: u32) -> Option<&'static str> {
        let lacks = |feature: Feature| !feature.is_in(level);
        Some(match self {
            Command::Ledger(block)
                if lacks(Feature::DryRuns) && block.entries().any(|entry| entry.is_dry_run()) =>
            {
                "dry runs"
            }
            Command::Ledger(block)
                if lacks(Feature::Labels) && block.entries().any(|entry| entry.has_labels()) =>
            {
                "references and reversals"
            }
            Command::Ledger(block)
                if lacks(Feature::Replays) && block.entries().any(|entry| entry.is_replayed) =>
            {
                "replays"
            }
            Command::Ledger(block)
                if lacks(Feature::RequestKeys)
                    && block.entries().any(|entry| !entry.request_key.is_empty()) =>
            {
                "request keys"
            }
            Command::Ledger(block)
                if level < HIGHEST_LEVEL
                    && block.entries().any(|entry| !entry.section().is_known_at(level)) =>
            {
                "metadata"
            }
            Command::Ledger(block) if lacks(Feature::Splits) && block.range_code > 0 => "splits",
            Command::Close { added: 1.., .. } if lacks(Feature::Splits) => "splits",
            Command::Guards(_) if lacks(Feature::Guards) => "guards",
            Command::Reads(_)
            | Command::Guards(GuardBlock { accepts_aborted: true, .. })
            | Command::Outcome { is_early: true, .. }
                if lacks(Feature::LoggedReads) =>
            {
                "logged reads"
            }
            Command::Outcome { stamps: [_, ..], .. } if lacks(Feature::NamedAccounts) => "stamps",
            _ => return None,
        })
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
