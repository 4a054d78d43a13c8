//! Sorts index records in two passes, both of which stay within the CPU's cache.
//!
//! Records arrive in the order of their positions, and each goes at once to the *pile* for its
//! range of topics. When a run is written, one pile after the other is sorted.

use std::ops::Range;

use crate::bank::named::IndexRecord;
use crate::base::prefetch::prefetch_beyond;

/// Keys are divided by this many leading bits of their hashes.
const KEY_BITS: u32 = 5;
/// The number of accounts is unknown, so each power of two is divided by this many further bits.
const ACCOUNT_BITS: u32 = 3;
/// The last pile takes all other topics.
const PILES: usize = (1 << KEY_BITS) + ((u32::BITS as usize) << ACCOUNT_BITS) + 1;

/// The piles in the order of their topics. Each has its records in the order of their positions.
#[derive(Default)]
pub(super) struct RecordPiles(Vec<Vec<IndexRecord>>);

#[inline]
fn pile_of(record: IndexRecord) -> usize {
    if let Some(hash) = record.key() {
        return (hash >> (u64::BITS - KEY_BITS)) as usize;
    }
    let Some(account) = record.account() else { return PILES - 1 };
    let dropped_bits = (account | 1 << ACCOUNT_BITS).ilog2() - ACCOUNT_BITS;
    (1 << KEY_BITS) + ((dropped_bits << ACCOUNT_BITS) + (account >> dropped_bits)) as usize
}

fn count_before(pile: &[IndexRecord], position: u64) -> usize {
    pile.partition_point(|record| record.position() < position)
}

impl RecordPiles {
    pub(super) fn push(&mut self, records: &[IndexRecord]) {
        self.0.resize_with(PILES, Vec::new);
        for record in records {
            let pile = &mut self.0[pile_of(*record)];
            pile.push(*record);
            prefetch_beyond(pile);
        }
    }

    /// Returns the part of each pile whose events begin within `positions`, unless it is empty.
    pub(super) fn within(&self, positions: Range<u64>) -> Vec<&[IndexRecord]> {
        let parts = self
            .0
            .iter()
            .map(|pile| &pile[count_before(pile, positions.start)..count_before(pile, positions.end)]);
        parts.filter(|part| !part.is_empty()).collect()
    }

    /// Drops the records of the events before `position`.
    pub(super) fn remove_before(&mut self, position: u64) {
        for pile in &mut self.0 {
            // The load may have moved on to other accounts.
            pile.shrink_to(4 * pile.len());
            pile.drain(..count_before(pile, position));
        }
    }
}

/// Sorts a pile into `sorted`.
///
/// This is a bucket sort by topic. A bucket then has about one key, or the records of about one
/// account, which are in order already.
pub(super) fn sort_pile(pile: &[IndexRecord], sorted: &mut Vec<IndexRecord>) {
    pile.clone_into(sorted);
    if pile.len() < 2 || pile_of(pile[0]) == PILES - 1 {
        return sorted.sort_unstable();
    }
    let differing = pile.iter().fold(0, |all, record| all | record.subject() ^ pile[0].subject());
    let differing_bits = u64::BITS - differing.leading_zeros();
    let bits = differing_bits.min(pile.len().ilog2() + 2);
    let bucket_of =
        |record: IndexRecord| (record.subject() >> (differing_bits - bits)) as usize % (1 << bits);
    let mut ends = vec![0_u32; 1 << bits];
    for record in pile {
        ends[bucket_of(*record)] += 1;
    }
    // Each bucket's count becomes its start, which advances to its end as the bucket is filled.
    let mut total = 0;
    for end in &mut ends {
        total += std::mem::replace(end, total);
    }
    for record in pile {
        let end = &mut ends[bucket_of(*record)];
        sorted[*end as usize] = *record;
        *end += 1;
    }
    for index in 1..sorted.len() {
        if sorted[index] < sorted[index - 1] {
            let bucket = bucket_of(sorted[index]);
            let start = bucket.checked_sub(1).map_or(0, |previous| ends[previous]);
            sorted[start as usize..ends[bucket] as usize].sort_unstable();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bank::named::Topic;

    proptest! {
        #[test]
        fn records_of_all_topics_are_sorted(topics in prop::collection::vec((0..5_usize, any::<u64>(), 0..64_u32), 0..300)) {
            let topic = |(kind, number, shift): (usize, u64, u32)| {
                let account = (number >> shift.max(32)) as u32;
                let number = number >> shift;
                [Topic::Key(number), Topic::Account(account), Topic::Terms(account), Topic::Late, Topic::Time(number)][kind]
            };
            let records: Vec<IndexRecord> = topics.into_iter().zip(0..).map(|(one, at)| IndexRecord::new(topic(one), at)).collect();
            let mut expected = records.clone();
            expected.sort_unstable();
            let mut piles = RecordPiles::default();
            piles.push(&records);
            let mut buffer = Vec::new();
            let mut sorted = Vec::new();
            for pile in piles.within(0..300) {
                sort_pile(pile, &mut buffer);
                sorted.extend_from_slice(&buffer);
            }
            prop_assert_eq!(sorted, expected);
        }
    }
}
