//! A *sorted run*: one file of the index, with the sorted records of a range of the journal.
//!
//! ```text
//! run    pages, the first record of each page, the filter, the summary, CRC-32C of the last three
//! page   up to 256 records of 16 bytes, CRC-32C
//! ```
//!
//! Everything but the pages stays in memory. The filter is a Bloom filter of the idempotency keys,
//! in which each key sets eight bits of one cache line. It takes two bytes per key, and has about
//! one false positive in a thousand searches.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;

use serde::{Deserialize, Serialize};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

use super::files;
use super::page_summary::{PART_RECORDS, PageSummaries, PageSummary};
use super::tally::count_read;
use crate::bank::named::{Anchor, IndexRecord};
use crate::bank::prefetch;
use crate::base::codec;
use crate::base::hash::crc32c;
use crate::wal::{Disk, DiskFile};

pub(super) const PREFIX: &str = "index-";
const PAGE_RECORDS: usize = 256;
const CHECKSUM_BYTES: usize = size_of::<u32>();
const PAGE_BYTES: usize = PAGE_RECORDS * size_of::<IndexRecord>() + CHECKSUM_BYTES;
const KEYS_PER_LINE: u64 = 32;
/// Pages are written in portions of this size.
const WRITE_BYTES: usize = 256 * 1024;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C, align(64))]
struct FilterLine([u64; 8]);

/// The bits that a key sets in a Bloom filter, computed once for the filters of all runs.
#[derive(Clone, Copy)]
pub(super) struct FilterProbe {
    pub hash: u64,
    /// The key's bit in each word of its cache line.
    bits: [u64; 8],
}

impl FilterProbe {
    pub(super) fn new(hash: u64) -> FilterProbe {
        let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        FilterProbe {
            hash,
            bits: std::array::from_fn(|word| (1_u64 << (mixed >> (16 + 6 * word) & 63)).to_le()),
        }
    }

    fn line(&self, filter: &[FilterLine]) -> usize {
        ((u128::from(self.hash) * filter.len() as u128) >> u64::BITS) as usize
    }
}

/// Describes the contents of a run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct RunSummary {
    /// The run covers the journal from `start` to `end`.
    pub start: Anchor,
    pub end: Anchor,
    /// The number of merges that the run's records have been through.
    pub tier: u32,
    pub records: u64,
    /// The number of records whose topic is a key.
    pub keys: u64,
}

impl RunSummary {
    pub(super) fn file_name(&self) -> String {
        format!("{PREFIX}{:016x}-{:016x}", self.start.position, self.end.position)
    }

    fn pages(&self) -> u64 {
        self.records.div_ceil(PAGE_RECORDS as u64)
    }

    fn pages_bytes(&self) -> u64 {
        self.records * size_of::<IndexRecord>() as u64 + self.pages() * CHECKSUM_BYTES as u64
    }

    fn new_filter(&self) -> Vec<FilterLine> {
        vec![FilterLine::new_zeroed(); (self.keys / KEYS_PER_LINE + 1) as usize]
    }

    /// Computes the checksum of a page. It covers the run's range and the page number, so a page
    /// from another run or another offset fails the check.
    fn checksum(&self, page: usize, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let location = [self.start.position, self.end.position, page as u64].map(u64::to_le);
        crc32c::crc32c_append(crc32c::crc32c(location.as_bytes()), bytes).to_le_bytes()
    }
}

fn decode(bytes: &[u8]) -> Vec<IndexRecord> {
    bytes.as_chunks().0.iter().map(|record| IndexRecord(u128::from_le_bytes(*record))).collect()
}

/// A finished sorted run.
pub(super) struct SortedRun<F> {
    pub summary: RunSummary,
    file: F,
    /// The first record of each page.
    firsts: Vec<IndexRecord>,
    filter: Vec<FilterLine>,
    page_summaries: PageSummaries,
}

/// Identifies a run, by its range of the journal, that has a page which cannot be read or fails its
/// checksum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DamagedRun {
    pub start: u64,
    pub end: u64,
}

/// The records on either side of a searched record.
pub(super) struct Neighbours {
    pub below: Option<IndexRecord>,
    pub at_or_above: Option<IndexRecord>,
}

/// The start of a run, the number of a page, and that of a part unless it is the whole page.
type PagePlace = (u64, usize, Option<usize>);

/// The recently read pages. Consecutive accounts need the same few pages of each run.
#[derive(Default)]
pub(super) struct PageCache(BTreeMap<PagePlace, Vec<IndexRecord>>);

impl PageCache {
    const MAX_PAGES: usize = 256;

    fn get(
        &mut self,
        place: PagePlace,
        read: impl FnOnce() -> Result<Vec<IndexRecord>, DamagedRun>,
    ) -> Result<&[IndexRecord], DamagedRun> {
        if self.0.len() == PageCache::MAX_PAGES {
            self.0.clear();
        }
        Ok(match self.0.entry(place) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(read()?),
        })
    }
}

impl<F: DiskFile> SortedRun<F> {
    /// Reads everything but the pages. Returns `None` if the read or the checksum fails.
    pub(super) fn load(file: F) -> Option<SortedRun<F>> {
        let length = file.len().ok()?;
        let summary_bytes = codec::encoded_len(&RunSummary::default());
        let mut end = vec![0; summary_bytes + CHECKSUM_BYTES];
        let end_at = length.checked_sub(end.len() as u64)?;
        file.read_at(&mut end, end_at).ok()?;
        let summary: RunSummary = codec::decode(&end[..summary_bytes]).ok()?;
        if summary.records > length / size_of::<IndexRecord>() as u64 || summary.keys > summary.records {
            return None;
        }
        let mut firsts = vec![0; summary.pages() as usize * size_of::<IndexRecord>()];
        let mut filter = summary.new_filter();
        file.read_at(&mut firsts, summary.pages_bytes()).ok()?;
        file.read_at(filter.as_mut_bytes(), summary.pages_bytes() + firsts.len() as u64).ok()?;
        let checksum =
            [&firsts, filter.as_bytes(), &end[..summary_bytes]].into_iter().fold(0, crc32c::crc32c_append);
        end.ends_with(&checksum.to_le_bytes()).then(|| SortedRun {
            summary,
            file,
            firsts: decode(&firsts),
            filter,
            page_summaries: PageSummaries::default(),
        })
    }

    /// Whether the open file still ends with the summary.
    pub(super) fn has_summary(&self) -> bool {
        let mut expected = Vec::new();
        codec::encode(&self.summary, &mut expected);
        let mut found = vec![0; expected.len() + CHECKSUM_BYTES];
        let offset = self.file.len().unwrap_or(0).saturating_sub(found.len() as u64);
        self.file.read_at(&mut found, offset).is_ok() && found.starts_with(&expected)
    }

    /// Whether the run may contain `key`. `false` means that it certainly does not.
    pub(super) fn may_have(&self, key: &FilterProbe) -> bool {
        let words = self.filter[key.line(&self.filter)].0.iter();
        words.zip(key.bits).fold(0, |missing, (word, bit)| missing | bit & !word) == 0
    }

    /// Prefetches the cache line that [`SortedRun::may_have`] will need.
    pub(super) fn prefetch(&self, key: &FilterProbe) {
        prefetch(&self.filter[key.line(&self.filter)]);
    }

    /// Reads the records of a page. A page after the last one is empty.
    pub(super) fn page(&self, page: usize) -> Result<Vec<IndexRecord>, DamagedRun> {
        let offset = (page * PAGE_BYTES) as u64;
        let page_bytes = PAGE_BYTES.min(self.summary.pages_bytes().saturating_sub(offset) as usize);
        let Some(length) = page_bytes.checked_sub(CHECKSUM_BYTES) else { return Ok(Vec::new()) };
        count_read(page_bytes);

        // The checksum takes the room of one further record.
        let mut words = vec![0_u128; length / size_of::<u128>() + 1];
        let bytes = &mut words.as_mut_bytes()[..page_bytes];
        if self.file.read_at(bytes, offset).is_err()
            || !bytes.ends_with(&self.summary.checksum(page, &bytes[..length]))
        {
            return Err(self.damaged());
        }
        words.pop();
        Ok(from_stored(words))
    }

    /// Returns the last record below `record`, and the first record at or above it.
    pub(super) fn around(
        &self,
        record: IndexRecord,
        cache: &mut PageCache,
    ) -> Result<Neighbours, DamagedRun> {
        let later = self.firsts.partition_point(|first| *first < record);
        let Some(page) = later.checked_sub(1) else {
            return Ok(Neighbours { below: None, at_or_above: self.firsts.first().copied() });
        };
        let records = cache.get((self.summary.start.position, page, None), || self.page(page))?;
        let Neighbours { below, at_or_above } = around(records, record);
        Ok(Neighbours { below, at_or_above: at_or_above.or(self.firsts.get(later).copied()) })
    }

    /// Like [`SortedRun::around`], but may leave out a neighbour that has another topic.
    pub(super) fn around_in_topic(
        &self,
        record: IndexRecord,
        cache: &mut PageCache,
    ) -> Result<Neighbours, DamagedRun> {
        let later = self.firsts.partition_point(|first| *first < record);
        let next_page = self.firsts.get(later).copied();
        let Some(page) = later.checked_sub(1) else {
            return Ok(Neighbours { below: None, at_or_above: next_page });
        };

        let start = self.summary.start.position;
        let (records, next_part) = match self.page_summaries.get(page) {
            Some(summary) if summary.rules_out(record) => (&[][..], None),
            Some(summary) if !cache.0.contains_key(&(start, page, None)) => {
                let (part, next) = summary.part_before(record);
                (cache.get((start, page, Some(part)), || self.part(page, part, summary))?, next)
            }
            _ => (cache.get((start, page, None), || self.page(page))?, None),
        };
        // Keys have a filter already, and few of them are searched twice.
        if record.key().is_none() && self.page_summaries.get(page).is_none() {
            self.page_summaries.learn(page, self.firsts.len(), records);
        }

        let Neighbours { below, at_or_above } = around(records, record);
        Ok(Neighbours { below, at_or_above: at_or_above.or(next_part).or(next_page) })
    }

    /// Reads the records of one part of a page.
    fn part(&self, page: usize, part: usize, summary: &PageSummary) -> Result<Vec<IndexRecord>, DamagedRun> {
        let skipped = part * PART_RECORDS;
        let count = PART_RECORDS.min(self.summary.records as usize - page * PAGE_RECORDS - skipped);
        let mut words = vec![0_u128; count];
        count_read(size_of_val(&words[..]));

        let offset = page * PAGE_BYTES + skipped * size_of::<IndexRecord>();
        self.file.read_at(words.as_mut_bytes(), offset as u64).map_err(|_| self.damaged())?;
        let records = from_stored(words);
        if summary.verifies(part, &records) { Ok(records) } else { Err(self.damaged()) }
    }

    fn damaged(&self) -> DamagedRun {
        DamagedRun { start: self.summary.start.position, end: self.summary.end.position }
    }
}

fn from_stored(words: Vec<u128>) -> Vec<IndexRecord> {
    words.into_iter().map(|word| IndexRecord(u128::from_le(word))).collect()
}

/// Like [`SortedRun::around`], for sorted records in memory.
pub(super) fn around(records: &[IndexRecord], record: IndexRecord) -> Neighbours {
    let (below, rest) = records.split_at(records.partition_point(|other| *other < record));
    Neighbours { below: below.last().copied(), at_or_above: rest.first().copied() }
}

/// Writes a run. The file gets its final name when it is finished and synced.
pub(super) struct RunWriter<F> {
    run: SortedRun<F>,
    /// The bytes that are not written yet. They follow the `written` bytes in the file.
    buffer: Vec<u8>,
    written: u64,
    /// The number of records that have been appended.
    count: usize,
}

impl<F: DiskFile> RunWriter<F> {
    pub(super) fn create(disk: &impl Disk<File = F>, summary: RunSummary) -> io::Result<RunWriter<F>> {
        let file = files::create(disk, &files::unfinished(&summary.file_name()))?;
        let firsts = Vec::with_capacity(summary.pages() as usize);
        let run = SortedRun {
            summary,
            file,
            firsts,
            filter: summary.new_filter(),
            page_summaries: PageSummaries::default(),
        };
        Ok(RunWriter { run, buffer: Vec::new(), written: 0, count: 0 })
    }

    /// Appends records. The caller appends exactly the number of records in the summary, in order.
    pub(super) fn append(&mut self, mut records: &[IndexRecord]) -> io::Result<()> {
        for key in records.iter().map_while(|record| record.key()).map(FilterProbe::new) {
            let line = key.line(&self.run.filter);
            for (word, bit) in self.run.filter[line].0.iter_mut().zip(key.bits) {
                *word |= bit;
            }
        }
        while let Some(first) = records.first() {
            if self.count.is_multiple_of(PAGE_RECORDS) {
                self.run.firsts.push(*first);
            }
            let (in_page, rest) =
                records.split_at(records.len().min(PAGE_RECORDS - self.count % PAGE_RECORDS));
            let start = self.buffer.len();
            self.buffer.resize(start + size_of_val(in_page), 0);
            for (bytes, record) in self.buffer[start..].as_chunks_mut().0.iter_mut().zip(in_page) {
                *bytes = record.0.to_le_bytes();
            }
            self.count += in_page.len();
            if self.count.is_multiple_of(PAGE_RECORDS) || self.count as u64 == self.run.summary.records {
                self.end_page()?;
            }
            records = rest;
        }
        Ok(())
    }

    fn end_page(&mut self) -> io::Result<()> {
        let page = self.run.firsts.len() - 1;
        let start = self.buffer.len() - (self.count - page * PAGE_RECORDS) * size_of::<IndexRecord>();
        let checksum = self.run.summary.checksum(page, &self.buffer[start..]);
        self.buffer.extend_from_slice(&checksum);
        if self.buffer.len() >= WRITE_BYTES {
            // The pages go through the page cache, because searches and the next merge read them.
            self.run.file.write_at(&self.buffer, self.written)?;
            // One large sync at the end would delay the syncs of the log.
            self.run.file.begin_writeback(self.written, self.buffer.len() as u64);
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Writes everything that follows the pages, syncs the file, and gives it its final name.
    pub(super) fn finish(self, disk: &impl Disk<File = F>) -> io::Result<SortedRun<F>> {
        let RunWriter { mut run, buffer, mut written, count } = self;
        assert_eq!(count as u64, run.summary.records, "J3: a run has every record of its range");
        let firsts: Vec<u8> = run.firsts.iter().flat_map(|first| first.0.to_le_bytes()).collect();
        let mut summary = Vec::new();
        codec::encode(&run.summary, &mut summary);
        let checksum = [&firsts, run.filter.as_bytes(), &summary].into_iter().fold(0, crc32c::crc32c_append);
        for bytes in [
            &[buffer, firsts].concat(),
            run.filter.as_bytes(),
            &[summary, checksum.to_le_bytes().into()].concat(),
        ] {
            run.file.write_bulk(bytes, written)?;
            written += bytes.len() as u64;
        }

        let name = run.summary.file_name();
        files::publish(disk, run.file, &name)?;
        run.file = disk.open(&name)?;
        Ok(run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::named::Topic;
    use crate::journal::ReadTally;
    use crate::wal::MemDisk;

    /// Every second account has seven records, so many of them cross the end of a part or a page.
    #[test]
    fn a_summarised_page_gives_the_same_neighbours_with_a_quarter_of_the_bytes() {
        let record = |account, position| IndexRecord::new(Topic::Account(account), position);
        let records = Vec::from_iter((0..700).map(|n| record(2 + n / 7 * 2, 1 + u64::from(n % 7) * 2)));
        let disk = MemDisk::new();
        let summary = RunSummary { records: records.len() as u64, ..RunSummary::default() };
        let mut writer = RunWriter::create(&disk, summary).expect("space");
        writer.append(&records).expect("space");
        let run = writer.finish(&disk).expect("space");

        let search = |sought| run.around_in_topic(sought, &mut PageCache::default());
        for is_summarised in [false, true] {
            for sought in (0..204).flat_map(|account| (0..15).map(move |position| record(account, position)))
            {
                let in_topic = |Neighbours { below, at_or_above }| {
                    [below, at_or_above]
                        .map(|one| one.filter(|one| one.last_of_topic() == sought.last_of_topic()))
                };
                let mut tally = ReadTally::default();
                let found = tally.add_reads_of(|| search(sought)).expect("an intact run");
                assert_eq!(in_topic(found), in_topic(around(&records, sought)), "J11: {sought:?}");
                assert!(!is_summarised || tally.bytes <= 1024, "{tally:?}");
            }
        }

        let mut bytes = disk.contents(&summary.file_name()).expect("a file");
        bytes[100] ^= 1;
        disk.overwrite(&summary.file_name(), bytes);
        assert!(search(records[5]).is_err(), "J3: a damaged part is used");
    }
}
