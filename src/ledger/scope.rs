//! The named accounts that a search may show to its user (U3).

use serde::{Deserialize, Serialize};

use crate::ledger::{Account, Entry, Metadata, NamedTransfer};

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

    /// Whether the scope covers the owner of an entry's key, and so may see its metadata and user.
    pub(crate) fn covers_owner(&self, entry: &Entry) -> bool {
        self.0.is_none() || entry.account.as_ref().is_some_and(|owner| self.covers(owner))
    }

    fn covers_transfer(&self, transfer: &NamedTransfer) -> bool {
        self.covers(&transfer.from) || self.covers(&transfer.to)
    }

    /// Removes the metadata and the user of an entry whose key's owner is outside the scope. The
    /// owner itself stays only if it is in one of the entry's remaining transfers.
    pub(crate) fn redact(&self, entry: &mut Entry) {
        if self.covers_owner(entry) {
            return;
        }
        entry.user.clear();
        entry.annex.labels.set_metadata(&Metadata::default());
        entry
            .account
            .take_if(|owner| entry.transfers.iter().all(|one| one.from != *owner && one.to != *owner));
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
