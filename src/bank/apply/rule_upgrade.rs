//! Changes the rules by which a shard applies its log.

use super::{Bank, SlotEffects};
use crate::bank::TxnStatus;
use crate::bank::apply::effects::NewerRules;
use crate::base::config::Rules;
use crate::base::config::rules::HIGHEST_LEVEL;

impl Bank {
    /// The rules for the next slot.
    pub fn rules(&self) -> Rules {
        self.participant.rules
    }

    /// Changes the rules for all later blocks. A lower level is refused, because a leader of an
    /// earlier ballot may have proposed the block. A level that this server does not support sets
    /// [`SlotEffects::newer_rules`].
    pub(super) fn set_rules(&mut self, rules: Rules, release: &str, effects: &mut SlotEffects) -> TxnStatus {
        if rules.level > HIGHEST_LEVEL {
            effects.newer_rules = Some(NewerRules { level: rules.level, release: Some(release.into()) });
            return TxnStatus::Invalid;
        }
        if rules.level < self.participant.rules.level {
            return TxnStatus::Invalid;
        }
        self.accounts.numbered.set_rules(rules, &self.participant.locks);
        self.participant.rules = rules;
        TxnStatus::Done
    }
}

#[cfg(test)]
mod fixtures {
    use super::*;
    use crate::bank::command;
    use crate::base::config::Locks;
    use crate::base::types::{Slot, Value};

    impl Bank {
        /// Gives a new bank the rules that its first leader would propose, without using a slot.
        pub(crate) fn with_shipped_rules(mut self) -> Bank {
            let mut blocks = Vec::new();
            command::put_level(&mut blocks, Rules { level: HIGHEST_LEVEL, locks: Locks::default() }, "");
            command::put_more_sessions(&mut blocks);
            self.apply(Slot(1), &Value(blocks.into()), &mut SlotEffects::default());
            Bank { applied: Slot::ZERO, ..self }
        }

        /// Gives the bank a level, even one of a later release.
        pub(crate) fn with_level(mut self, level: u32) -> Bank {
            self.participant.rules.level = level;
            self
        }
    }
}
