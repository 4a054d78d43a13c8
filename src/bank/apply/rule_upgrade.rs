//! Changes the rules by which a shard applies its log.

use super::{Bank, Effects};
use crate::bank::Status;
use crate::bank::apply::effects::NewerRules;
use crate::bank::participant::locks::Leg;
use crate::base::config::Rules;
use crate::base::config::rules::Feature;

impl Bank {
    /// The rules for the next slot.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Checks that this server supports the rules of a bank that it has loaded or received.
    ///
    /// # Errors
    ///
    /// A later release is needed.
    pub(crate) fn check_rules(&self) -> Result<(), NewerRules> {
        let level = self.rules.level;
        if level > self.highest_level { Err(NewerRules { level, release: None }) } else { Ok(()) }
    }

    /// Changes the rules for everything that follows. The level never sinks, because a leader of an
    /// earlier ballot may have proposed this.
    pub(super) fn set_rules(&mut self, rules: Rules, release: &str, effects: &mut Effects) -> Status {
        if rules.level > self.highest_level {
            effects.newer_rules = Some(NewerRules { level: rules.level, release: Some(release.into()) });
            return Status::Invalid;
        }
        if rules.level < self.rules.level {
            return Status::Invalid;
        }
        if rules.has(Feature::DebitsAtVote) && !self.rules.has(Feature::DebitsAtVote) {
            self.make_debits();
        }
        self.rules = rules;
        Status::Done
    }

    /// Takes the money of all prepared debits out of the available balances.
    fn make_debits(&mut self) {
        let debits: Vec<Leg> = self.locks.legs().filter(|leg| leg.is_debit()).collect();
        debits.into_iter().for_each(|leg| self.balances.change(leg.index, leg.change));
    }
}

#[cfg(test)]
mod fixtures {
    use super::*;
    use crate::bank::command;
    use crate::base::config::Locks;
    use crate::base::config::rules::HIGHEST_LEVEL;
    use crate::base::types::{Slot, Value};

    impl Bank {
        /// Gives a new bank the rules that its first leader would propose, without using a slot.
        pub(crate) fn with_shipped_rules(mut self) -> Bank {
            let mut blocks = Vec::new();
            command::put_level(&mut blocks, Rules { level: HIGHEST_LEVEL, locks: Locks::default() }, "");
            command::put_more_sessions(&mut blocks);
            self.apply(Slot(1), &Value(blocks.into()), &mut Effects::default());
            Bank { applied: Slot::ZERO, ..self }
        }
    }
}
