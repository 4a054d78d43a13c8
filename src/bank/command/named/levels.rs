//! The levels from which a shard knows the fields of an entry.

use crate::bank::levels::Feature;
use crate::calls::entry::LedgerEntry;
use crate::ledger::section::{Section, Tag};

impl Feature {
    fn of_tag(tag: Tag) -> Feature {
        match tag {
            Tag::Reference | Tag::Link => Feature::Labels,
            Tag::RequestKey => Feature::RequestKeys,
            Tag::Metadata | Tag::EarlierMetadata | Tag::Fingerprint => Feature::Metadata,
            Tag::Refusal => Feature::OneOutcome,
        }
    }
}

impl Section<'_> {
    /// Whether the rules of `level` know every field.
    fn is_known_at(self, level: u32) -> bool {
        self.fields().all(|(number, _)| Tag::of(number).is_some_and(|tag| Feature::of_tag(tag).is_in(level)))
    }
}

impl LedgerEntry<'_> {
    /// Whether the rules of `level` know everything in the entry (L13).
    pub(in crate::bank) fn is_known_at(&self, level: u32) -> bool {
        let newest = if self.has_section() {
            Feature::Metadata
        } else if !self.request_key.is_empty() {
            Feature::RequestKeys
        } else if self.is_replayed {
            Feature::Replays
        } else if self.has_labels() {
            Feature::Labels
        } else {
            Feature::NamedAccounts
        };
        newest.is_in(level) && self.section().is_known_at(level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::rules::HIGHEST_LEVEL;

    #[test]
    fn a_level_knows_neither_newer_nor_unassigned_tags() {
        let is_known = |bytes| [8, 9, HIGHEST_LEVEL].map(|level| Section(bytes).is_known_at(level));
        assert_eq!(is_known(b"\x01\x01a"), [true, true, true]);
        assert_eq!(is_known(b"\x01\x01a\x04\x01b"), [false, true, true]);
        assert_eq!(is_known(b"\x01\x01a\x07\x01b"), [false, false, true]);
        assert_eq!(is_known(b"\x01\x01a\x7f\x01b"), [false, false, false]);
    }
}
