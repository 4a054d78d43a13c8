//! Loads the newest files of a journal into the page cache.
//!
//! Large writes bypass that cache, so the history that applications read most would be the coldest.
//! Only a server that answers queries loads anything, and the system can take the memory back.

use std::collections::BTreeSet;

use super::files::FileSpan;
use crate::base::types::Time;

pub(super) struct Warming {
    /// Only files that end within this many bytes of the newest one are loaded.
    bytes: u64,
    /// Whether a query has arrived since all of these files were loaded.
    is_wanted: bool,
    /// The positions at which the loaded files begin.
    loaded: BTreeSet<u64>,
    /// The time at which the last load began, until the pause after it is known.
    began: Option<Time>,
    due: Time,
}

impl Warming {
    pub(super) fn new(bytes: u64) -> Warming {
        Warming { bytes, is_wanted: false, loaded: BTreeSet::new(), began: None, due: Time::default() }
    }

    pub(super) fn note_query(&mut self) {
        self.is_wanted = true;
    }

    pub(super) fn has_loaded(&self, span: FileSpan) -> bool {
        self.loaded.contains(&span.start.position)
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.is_wanted.then_some(self.due)
    }

    /// Returns the next of the `sealed` files to load, newest first. A pause as long as the load
    /// follows each one, which leaves half of the disk's time to the log.
    pub(super) fn next_file(&mut self, now: Time, sealed: &[FileSpan]) -> Option<FileSpan> {
        if let Some(began) = self.began.take() {
            self.due = now + now.since(began);
        }
        if !self.is_wanted || self.due > now {
            return None;
        }

        let oldest = sealed.last().map_or(0, |newest| newest.end.position.saturating_sub(self.bytes));
        self.loaded = self.loaded.split_off(&oldest);
        let mut recent = sealed.iter().rev().take_while(|span| span.start.position >= oldest);
        let next = recent.find(|span| self.loaded.insert(span.start.position)).copied();

        self.is_wanted = next.is_some();
        self.began = next.map(|_| now);
        next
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
    fn a_pause_as_long_as_a_load_follows_it() {
        let mut warming = Warming::new(100);
        warming.note_query();
        let begins = [100, 130, 159, 160].map(|now| warming.next_file(Time(now), &files(5)).is_some());
        assert_eq!(begins, [true, false, false, true]);
    }
}
