//! Remembers a little about each page of the index that a search has read, so that later searches
//! read less of it.
//!
//! A reference or an account has records in few runs, but a search has to try each run, and the
//! stored filter of a run knows only keys. A *summary* therefore has a Bloom filter of its page's
//! topics, which lets about one in thirty futile searches pass. It also has the first record and
//! the checksum of each quarter of the page, so that a search reads only one of them.

use std::sync::OnceLock;

use zerocopy::IntoBytes;

use crate::bank::named::IndexRecord;
use crate::base::hash::crc32c;

const WORDS: usize = 32;
const PARTS: usize = 4;
pub(super) const PART_RECORDS: usize = 64;

pub(super) struct PageSummary {
    filter: [u64; WORDS],
    /// [`IndexRecord::END`] for a part that a short page lacks.
    firsts: [IndexRecord; PARTS],
    checksums: [u32; PARTS],
}

/// The summaries of one run, by page. A server that answers no queries has none.
#[derive(Default)]
pub(super) struct PageSummaries(OnceLock<Box<[OnceLock<Box<PageSummary>>]>>);

/// Returns the word of a filter for the topic of `record`, and the bits that it sets there.
fn probe(record: IndexRecord) -> (usize, u64) {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let spread = record.subject().wrapping_mul(ODD);
    let mixed = (spread ^ spread >> 32).wrapping_mul(ODD);
    let bits = (0..4).fold(0, |bits, n| bits | 1 << (mixed >> (32 + 6 * n) & 63));
    ((mixed >> (u64::BITS - WORDS.ilog2())) as usize, bits)
}

fn checksum(records: &[IndexRecord]) -> u32 {
    let mut words = [0_u128; PART_RECORDS];
    for (word, record) in words.iter_mut().zip(records) {
        *word = record.0;
    }
    crc32c::crc32c(words.as_bytes())
}

impl PageSummary {
    fn of(records: &[IndexRecord]) -> PageSummary {
        let mut summary =
            PageSummary { filter: [0; WORDS], firsts: [IndexRecord::END; PARTS], checksums: [0; PARTS] };
        for (word, bits) in records.iter().copied().map(probe) {
            summary.filter[word] |= bits;
        }
        for (part, records) in records.chunks(PART_RECORDS).enumerate() {
            summary.firsts[part] = records[0];
            summary.checksums[part] = checksum(records);
        }
        summary
    }

    /// Whether the page certainly has no record with the topic of `record`.
    pub(super) fn rules_out(&self, record: IndexRecord) -> bool {
        let (word, bits) = probe(record);
        self.filter[word] & bits != bits
    }

    /// Returns the part that has the last record below `record`, and the first record of the next
    /// part. The page must begin below `record`.
    pub(super) fn part_before(&self, record: IndexRecord) -> (usize, Option<IndexRecord>) {
        let later = self.firsts.partition_point(|first| *first < record);
        (later - 1, self.firsts.get(later).copied().filter(|first| *first != IndexRecord::END))
    }

    /// Whether `records` are what `part` had when the whole page was verified.
    pub(super) fn verifies(&self, part: usize, records: &[IndexRecord]) -> bool {
        checksum(records) == self.checksums[part]
    }
}

impl PageSummaries {
    pub(super) fn get(&self, page: usize) -> Option<&PageSummary> {
        self.0.get()?[page].get().map(Box::as_ref)
    }

    /// Stores the summary of `page`, which has these `records`, and is one of `pages`.
    pub(super) fn learn(&self, page: usize, pages: usize, records: &[IndexRecord]) {
        let summaries = self.0.get_or_init(|| (0..pages).map(|_| OnceLock::new()).collect());
        summaries[page].get_or_init(|| PageSummary::of(records).into());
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
            let summary =
                PageSummary::of(&Vec::from_iter((0..256).map(|n| IndexRecord::new(topic(2 * n), n))));
            let is_ruled_out = |number| summary.rules_out(IndexRecord::new(topic(number), 7));

            assert!((0..256).all(|n| !is_ruled_out(2 * n)), "J11");
            let passed = (0..10_000).filter(|n| !is_ruled_out(2 * n + 1)).count();
            assert!(passed < 500, "{passed}");
        }
    }
}
