//! Reads what the bank has lately booked or cancelled on the accounts of a file.

use std::collections::{BTreeMap, HashMap};

use smol_str::SmolStr;

use crate::client::{Bank, Error};
use crate::ledger::{Account, Date, Entry, EntryKind, NamedTransfer, Selection, Stamp};
use crate::operate::import::keys::stable_letters;
use crate::operate::import::plan::ImportPlan;

/// The number of entries that are compared with a file. Reversals and reversed payments do not
/// count, so that reversing the matches uncovers older ones.
const MAX_ENTRIES: usize = 100_000;
/// For a file with more accounts, the bank's journal is read instead of their statements.
const MAX_STATEMENTS: usize = 100;
const PAGE: usize = 1000;

/// The parts of a payment that depend on the flags, except for its key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Reading {
    pub date: Option<Date>,
    /// The [`stable_letters`] of the memo.
    pub memo: Vec<u8>,
    pub transfer: NamedTransfer,
}

/// The end of a chain of entries in which each reverses the one before.
#[derive(Clone, Copy)]
pub(super) struct Effect {
    /// The only entry of the chain that can still be reversed.
    pub latest: Stamp,
    /// Whether the chain's first entry is undone.
    pub is_reversed: bool,
}

pub(super) enum KeyUse {
    /// A single transfer.
    Paid(Reading, Effect),
    Cancelled,
}

/// The uses of keys, by their owners and their texts.
#[derive(Default)]
pub(super) struct Booked(pub BTreeMap<(Account, SmolStr), KeyUse>);

impl Booked {
    /// Reads the latest entries of the plan's accounts. A missing right is returned only after all
    /// other accounts are read.
    pub(super) fn read(&mut self, bank: &Bank, plan: &ImportPlan) -> Result<(), Error> {
        let accounts = plan.needed_accounts();
        if accounts.len() > MAX_STATEMENTS {
            return self.read_latest(|selection| bank.journal(selection), MAX_ENTRIES);
        }

        let mut denial = Ok(());
        for (_, account) in &accounts {
            match self
                .read_latest(|selection| bank.statement(account, selection), MAX_ENTRIES / accounts.len())
            {
                // An account that is not open yet has no entries.
                Ok(()) | Err(Error::Declined { .. }) => {}
                Err(error @ Error::Denied(_)) => denial = Err(error),
                Err(error) => return Err(error),
            }
        }
        denial
    }

    fn read_latest(
        &mut self,
        read: impl Fn(Selection) -> Result<Vec<Entry>, Error>,
        mut wanted: usize,
    ) -> Result<(), Error> {
        // The newest entries come first, so a reversal is known before its original.
        let mut effects = HashMap::new();
        let mut selection = Selection::ALL.reversed().count(PAGE);
        while wanted > 0 {
            let entries = read(selection)?;
            let Some(oldest) = entries.last() else { break };
            selection = selection.to(oldest.stamp.previous());

            for entry in entries {
                let effect = effects
                    .remove(&entry.stamp)
                    .unwrap_or(Effect { latest: entry.stamp, is_reversed: false });
                if let Some(original) = entry.reverses() {
                    effects.insert(original, Effect { is_reversed: !effect.is_reversed, ..effect });
                } else {
                    wanted = wanted.saturating_sub(usize::from(!effect.is_reversed));
                    self.add(entry, effect);
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, Entry { kind, account, key, date, memo, transfers, .. }: Entry, effect: Effect) {
        let key_use = match (kind, &transfers[..]) {
            (EntryKind::Transfer, [transfer]) => {
                let reading =
                    Reading { date, memo: stable_letters(&memo).collect(), transfer: transfer.clone() };
                KeyUse::Paid(reading, effect)
            }
            (EntryKind::Cancel, _) => KeyUse::Cancelled,
            _ => return,
        };
        self.0.extend(account.map(|owner| ((owner, key.into()), key_use)));
    }
}
