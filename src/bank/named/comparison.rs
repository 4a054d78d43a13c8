//! Compares the ledger of a split's child with that of its parent in full (G1). Only the simulator
//! does this. Servers compare a checksum that leaves the keys out.

use super::{Ledger, NamedReservation};

impl Ledger {
    /// Whether both ledgers have the same accounts and reservations, apart from the effects of
    /// locks.
    pub(crate) fn has_accounts_of(&self, other: &Ledger) -> bool {
        let is_kept = |theirs: &NamedReservation| {
            self.reservations.get(theirs.key)
                == Some(&NamedReservation { is_posting: false, ..theirs.clone() })
        };
        self.rows().iter_from(0).eq(other.rows().iter_from(0))
            && self.open_reservations() == other.open_reservations()
            && other.reservations.table().iter().all(is_kept)
    }

    /// Whether both ledgers have the same uses of keys before the journal position `end`. Uses that
    /// either ledger has forgotten are ignored.
    pub(crate) fn has_keys_of(&self, other: &Ledger, end: u64) -> bool {
        let shared = &(self.forgotten.max(other.forgotten)..end);
        let [own, theirs] = [self, other]
            .map(|ledger| ledger.keys.table().iter().filter(move |used| shared.contains(&used.event)));
        own.eq(theirs)
    }
}
