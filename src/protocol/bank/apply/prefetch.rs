//! Brings accounts into the processor's cache before the rules need them.
//!
//! Among millions of accounts nearly every access is a cache miss. Memory serves several misses at
//! once, but a processor limits how many are outstanding, so accounts are requested in batches of
//! [`BATCH`] transactions, [`DISTANCE`] transactions ahead.

use super::Bank;
use super::sessions::ActiveSession;
use crate::protocol::bank::command::{Range, TransferRecord};

const DISTANCE: usize = 32;
const BATCH: usize = 16;

/// The transactions whose accounts are prefetched before transaction `index` of `count` is carried
/// out.
#[inline]
fn batch(index: usize, count: usize) -> std::ops::Range<usize> {
    if !index.is_multiple_of(BATCH) {
        return 0..0;
    }
    let first = if index == 0 { 0 } else { index + DISTANCE };
    first.min(count)..(index + DISTANCE + BATCH).min(count)
}

impl Bank {
    /// Prefetches accounts of later transfers of a block, before transfer `index` is carried out.
    #[inline]
    pub(super) fn prefetch_transfers(&self, records: &[TransferRecord], index: usize) {
        let later = batch(index, records.len());
        if !later.is_empty() {
            self.prefetch_records(&records[later]);
        }
    }

    /// A function of its own, so that the check above is small enough to be inlined.
    #[inline(never)]
    fn prefetch_records(&self, records: &[TransferRecord]) {
        let accounts = records.iter().flat_map(TransferRecord::accounts);
        accounts.filter_map(|account| self.index(account)).for_each(|index| self.accounts.prefetch(index));
    }

    /// Prefetches the locked accounts of later transactions of a block of outcomes.
    #[inline]
    pub(super) fn prefetch_holds(&self, session: &mut ActiveSession, range: Range, index: usize) {
        for later in batch(index, range.count as usize) {
            let hold = session.held.get(range.first + later as u64, &mut session.prefetch_cursor);
            if let Some((_, index)) = hold.and_then(|hold| self.own_account(&hold.transfer)) {
                self.accounts.prefetch(index);
            }
        }
    }
}
