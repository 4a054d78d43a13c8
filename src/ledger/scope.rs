//! The named accounts that a search may show to its user (U3).

use serde::{Deserialize, Serialize};

use crate::ledger::{Account, Entry, NamedTransfer};

/// The patterns of the names that a user may see. The default covers the whole bank.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Scope(Option<Vec<String>>);

impl Scope {
    pub(crate) fn of(patterns: Vec<String>) -> Scope {
        Scope(Some(patterns))
    }

    pub(crate) fn covers(&self, account: &Account) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.iter().any(|pattern| account.matches(pattern)))
    }

    fn covers_transfer(&self, transfer: &NamedTransfer) -> bool {
        self.covers(&transfer.from) || self.covers(&transfer.to)
    }

    /// Removes the owner of an entry's key if it is outside the scope and in none of the entry's
    /// remaining transfers.
    pub(crate) fn hide_owner(&self, entry: &mut Entry) {
        let takes_part =
            |owner: &Account| entry.transfers.iter().any(|one| one.from == *owner || one.to == *owner);
        entry.account.take_if(|owner| !self.covers(owner) && !takes_part(owner));
    }

    /// Returns the part of an entry that the scope may see, if any. The receiver of a reservation
    /// sees nothing of it before the money moves.
    pub(crate) fn view(&self, mut entry: Entry) -> Option<Entry> {
        if self.0.is_none() {
            return Some(entry);
        }
        if !entry.kind.moves_money() {
            return self.covers(entry.account.as_ref()?).then_some(entry);
        }
        let all = entry.annex.places.into_iter().zip(entry.transfers);
        (entry.annex.places, entry.transfers) = all.filter(|(_, one)| self.covers_transfer(one)).unzip();
        (!entry.transfers.is_empty()).then_some(entry)
    }
}
