//! Remembers which topics a page of the index lacks, so that no search reads it in vain twice.
//!
//! A reference or an account has records in few runs, but a search has to try each run. The stored
//! filter of a run knows only keys. A page therefore gets a Bloom filter of its topics, once a
//! search has found nothing in it. That takes one byte for each record, and lets about one in
//! thirty further searches pass.

use std::sync::OnceLock;

use crate::bank::named::IndexRecord;

const WORDS: usize = 32;

type Filter = [u64; WORDS];

/// The filters of one run, by page. A server that answers no queries has none.
#[derive(Default)]
pub(super) struct PageFilters(OnceLock<Box<[OnceLock<Box<Filter>>]>>);

/// Returns the word of a filter for the topic of `record`, and the bits that it sets there.
fn probe(record: IndexRecord) -> (usize, u64) {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let spread = record.subject().wrapping_mul(ODD);
    let mixed = (spread ^ spread >> 32).wrapping_mul(ODD);
    let bits = (0..4).fold(0, |bits, n| bits | 1 << (mixed >> (32 + 6 * n) & 63));
    ((mixed >> (u64::BITS - WORDS.ilog2())) as usize, bits)
}

impl PageFilters {
    /// Whether `page` certainly has no record with the topic of `record`.
    pub(super) fn rules_out(&self, page: usize, record: IndexRecord) -> bool {
        let (word, bits) = probe(record);
        let filter = self.0.get().and_then(|filters| filters[page].get());
        filter.is_some_and(|filter| filter[word] & bits != bits)
    }

    /// Stores the filter of `page`, which has these `records`, and is one of `pages`.
    pub(super) fn learn(&self, page: usize, pages: usize, records: &[IndexRecord]) {
        let filters = self.0.get_or_init(|| (0..pages).map(|_| OnceLock::new()).collect());
        filters[page].get_or_init(|| {
            let mut filter = Box::new([0; WORDS]);
            for (word, bits) in records.iter().copied().map(probe) {
                filter[word] |= bits;
            }
            filter
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::named::Topic;

    #[test]
    fn a_filter_passes_its_own_topics_and_few_others() {
        let of_account = |number: u64| Topic::Account(number as u32);
        let of_reference = |number: u64| Topic::Reference(number.wrapping_mul(0x2545_f491_4f6c_dd1d));
        for topic in [&of_account as &dyn Fn(u64) -> Topic, &of_reference] {
            let filters = PageFilters::default();
            filters.learn(1, 2, &Vec::from_iter((0..256).map(|n| IndexRecord::new(topic(2 * n), n))));
            let is_ruled_out = |page, number| filters.rules_out(page, IndexRecord::new(topic(number), 7));

            assert!((0..256).all(|n| !is_ruled_out(1, 2 * n) && !is_ruled_out(0, 2 * n + 1)), "J11");
            let passed = (0..10_000).filter(|n| !is_ruled_out(1, 2 * n + 1)).count();
            assert!(passed < 500, "{passed}");
        }
    }
}
