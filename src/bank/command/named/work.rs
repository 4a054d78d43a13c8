//! The work of applying an entry, which can be a hundred times what its size suggests (Q6).
//!
//! The unit is the work for one byte of a plain transfer, so the limits on the bytes of a request,
//! of a slot and of all open slots also bound the time that they take.

use crate::bank::command::LedgerEntry;
use crate::ledger::{Kind, Metadata};

/// An edit rewrites all pairs of its account, and its event keeps the earlier ones.
const EDIT: usize = Metadata::MAX_BYTES;
/// A pair is hashed for the journal's index, and an account's pair also enters a tree.
const PAIR: usize = 32;
const PAIR_OF_ACCOUNT: usize = 512;
/// The accounts of a list are looked up one by one, and their legs are sorted.
const LISTED_TRANSFER: usize = 32;
/// The end of an overdue reservation, whose event repeats the `HOLD`.
pub(crate) const EXPIRY_WORK: usize = 256;

impl LedgerEntry<'_> {
    /// The most work that the entry can cause beyond that for its bytes.
    #[inline]
    pub(crate) fn extra_work(&self) -> usize {
        let listed = if self.is_list() { LISTED_TRANSFER * self.transfers().count() } else { 0 };
        if !self.has_section() {
            return listed;
        }

        let pairs = self.metadata().iter().count();
        match self.kind {
            Kind::Metadata => EDIT + pairs * PAIR_OF_ACCOUNT,
            Kind::Open(_) => pairs * PAIR_OF_ACCOUNT,
            _ => listed + pairs * PAIR,
        }
    }
}
