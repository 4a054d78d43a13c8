//! Loads the files of a journal that queries need into the page cache: the newest ones, and older
//! ones that are read often.
//!
//! Large writes bypass that cache, so the history that applications read most would be the coldest.
//! Only a server that answers queries loads anything, and the system can take the memory back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::files::FileSpan;
use crate::base::types::Time;

/// A reader reports the file of one query in this many.
pub(super) const QUERIES_PER_SAMPLE: u64 = 64;
/// A file is *popular* after this many samples. Its single reads have then taken about as long as
/// loading it, so the loads at most double the work of the disk.
const POPULAR_SAMPLES: u8 = 4;

pub(super) struct Warming {
    /// The limit for the newest files that are loaded, and again for the popular ones.
    bytes: u64,
    /// Whether a query has arrived since all of the newest files were loaded.
    is_wanted: bool,
    /// The positions at which the newest loaded files begin.
    loaded: BTreeSet<u64>,
    /// The samples of each file that is not popular, by the position at which it begins.
    samples: BTreeMap<u64, u8>,
    /// The popular files that wait for their load, and the loaded ones, each oldest first.
    wanted_popular: VecDeque<FileSpan>,
    loaded_popular: VecDeque<FileSpan>,
    /// The time at which the last load began, until the pause after it is known.
    began: Option<Time>,
    due: Time,
}

impl Warming {
    pub(super) fn new(bytes: u64) -> Warming {
        Warming {
            bytes,
            is_wanted: false,
            loaded: BTreeSet::new(),
            samples: BTreeMap::new(),
            wanted_popular: VecDeque::new(),
            loaded_popular: VecDeque::new(),
            began: None,
            due: Time::default(),
        }
    }

    pub(super) fn note_query(&mut self) {
        self.is_wanted = true;
    }

    /// Records that a sampled query has read the journal at `position`.
    pub(super) fn note_sample(&mut self, position: u64, sealed: &[FileSpan]) {
        let Some(&span) = sealed.get(sealed.partition_point(|span| span.end.position <= position)) else {
            return;
        };
        if self.has_loaded(span) || self.wanted_popular.contains(&span) {
            return;
        }

        let samples = self.samples.entry(span.start.position).or_default();
        *samples += 1;
        if *samples == POPULAR_SAMPLES {
            self.samples.remove(&span.start.position);
            self.wanted_popular.push_back(span);
            keep_within(&mut self.wanted_popular, self.bytes);
        }
    }

    pub(super) fn has_loaded(&self, span: FileSpan) -> bool {
        self.loaded.contains(&span.start.position) || self.loaded_popular.contains(&span)
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        (self.is_wanted || !self.wanted_popular.is_empty()).then_some(self.due)
    }

    /// Returns the next of the `sealed` files to load: a popular one, or else the newest. A pause
    /// as long as the load follows each one, which leaves half of the disk's time to the log.
    pub(super) fn next_file(&mut self, now: Time, sealed: &[FileSpan]) -> Option<FileSpan> {
        if let Some(began) = self.began.take() {
            self.due = now + now.since(began);
        }
        if self.due > now {
            return None;
        }

        let next = self.next_popular().or_else(|| self.next_newest(sealed));
        self.began = next.map(|_| now);
        next
    }

    fn next_popular(&mut self) -> Option<FileSpan> {
        let span = self.wanted_popular.pop_front()?;
        self.loaded_popular.push_back(span);
        keep_within(&mut self.loaded_popular, self.bytes);
        Some(span)
    }

    fn next_newest(&mut self, sealed: &[FileSpan]) -> Option<FileSpan> {
        if !self.is_wanted {
            return None;
        }

        let oldest = sealed.last().map_or(0, |newest| newest.end.position.saturating_sub(self.bytes));
        self.loaded = self.loaded.split_off(&oldest);
        let mut recent = sealed.iter().rev().take_while(|span| span.start.position >= oldest);
        let next = recent.find(|span| self.loaded.insert(span.start.position)).copied();
        self.is_wanted = next.is_some();
        next
    }
}

/// Drops the oldest `files` until the others have at most `bytes`.
fn keep_within(files: &mut VecDeque<FileSpan>, bytes: u64) {
    while files.iter().map(|span| span.bytes()).sum::<u64>() > bytes {
        files.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::named::Anchor;

    fn files(count: u64) -> Vec<FileSpan> {
        let anchor = |number| Anchor { position: 10 * number, ..Anchor::default() };
        (0..count).map(|n| FileSpan { start: anchor(n), end: anchor(n + 1), is_damaged: false }).collect()
    }

    fn loads(warming: &mut Warming, sealed: &[FileSpan]) -> Vec<u64> {
        std::iter::from_fn(|| warming.next_file(Time(0), sealed)).map(|span| span.start.position).collect()
    }

    #[test]
    fn queries_load_each_of_the_newest_files_once() {
        let mut warming = Warming::new(35);
        assert!(loads(&mut warming, &files(10)).is_empty(), "nobody has read");

        warming.note_query();
        assert_eq!(loads(&mut warming, &files(10)), [90, 80, 70]);
        assert!(loads(&mut warming, &files(11)).is_empty() && warming.next_deadline().is_none());

        warming.note_query();
        assert_eq!(loads(&mut warming, &files(12)), [110, 100]);
        assert_eq!(files(12).into_iter().filter(|span| warming.has_loaded(*span)).count(), 3);
    }

    #[test]
    fn an_old_file_that_is_read_often_is_loaded_first_and_once() {
        let sealed = files(10);
        let mut warming = Warming::new(25);
        let read = |warming: &mut Warming, position, samples| {
            for _ in 0..samples {
                warming.note_sample(position, &sealed);
            }
        };

        warming.note_query();
        read(&mut warming, 15, 3 * POPULAR_SAMPLES);
        read(&mut warming, 25, POPULAR_SAMPLES - 1);
        assert_eq!(loads(&mut warming, &sealed), [10, 90, 80]);

        for position in [15, 25, 35, 95] {
            read(&mut warming, position, POPULAR_SAMPLES);
        }
        assert!(warming.next_deadline().is_some());
        assert_eq!(loads(&mut warming, &sealed), [20, 30]);
        assert!(!warming.has_loaded(sealed[1]), "only two popular files fit");
    }

    #[test]
    fn a_pause_as_long_as_a_load_follows_it() {
        let mut warming = Warming::new(100);
        warming.note_query();
        let begins = [100, 130, 159, 160].map(|now| warming.next_file(Time(now), &files(5)).is_some());
        assert_eq!(begins, [true, false, false, true]);
    }
}
