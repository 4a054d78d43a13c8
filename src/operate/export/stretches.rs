//! Reads two stretches of the journal at the same time.
//!
//! A page passes through the shard's reader, its leader, a gateway and this program, and the next
//! page begins where it ends. All but one of them would wait. So one thread reads up to a guessed
//! stamp, and another from there on. A bad guess costs time, and changes no result.

use std::thread;
use std::time::Duration;

use crate::base::types::ShardId;
use crate::client::Error;
use crate::ledger::{Page, Stamp};

/// The number of pages that a stretch should have.
pub(super) const STRETCH_PAGES: usize = 8;

/// The last stamp up to which `page` has all entries.
pub(super) fn end_of(page: &Page) -> Stamp {
    page.entries.last().filter(|_| page.is_truncated).map_or(page.settled, |last| last.stamp)
}

/// Reads a range of the journal that has ended.
#[derive(Default)]
pub(super) struct Stretches {
    /// The time that the last full stretch has covered.
    duration: Option<Duration>,
}

impl Stretches {
    /// Returns some consecutive pages, of which the first begins at `from`. Only the last can be an
    /// error. `read` returns the first page of a range.
    pub(super) fn next_pages(
        &mut self,
        from: Stamp,
        to: Stamp,
        read: &(impl Fn(Stamp, Stamp) -> Result<Page, Error> + Sync),
    ) -> Vec<Result<Page, Error>> {
        let middle =
            self.duration.map(|duration| from.nanos().saturating_add(duration.as_nanos() as u64 + 1));
        let Some(middle) = middle.map(|nanos| Stamp::new(nanos, ShardId(0))).filter(|middle| *middle < to)
        else {
            return self.measured(stretch(from, to, STRETCH_PAGES, read));
        };

        let (mut pages, later) = thread::scope(|scope| {
            let later =
                thread::Builder::new().spawn_scoped(scope, || stretch(middle, to, STRETCH_PAGES, read));
            let first = stretch(from, middle.previous(), 2 * STRETCH_PAGES, read);
            (first, later.map(|thread| thread.join().expect("a reader does not panic")))
        });

        let has_met = matches!(pages.last(), Some(Ok(last)) if end_of(last).next() >= middle);
        match later {
            Ok(later) if has_met => {
                pages.extend(self.measured(later));
                pages
            }
            _ => self.measured(pages),
        }
    }

    /// Guesses the duration of the next stretch from the last of these `pages`, and returns them.
    fn measured(&mut self, pages: Vec<Result<Page, Error>>) -> Vec<Result<Page, Error>> {
        let mut entries =
            pages.iter().rev().take(STRETCH_PAGES).rev().flatten().flat_map(|page| &page.entries);
        let ends = entries.next().zip(entries.next_back());
        self.duration =
            ends.map(|(first, last)| last.stamp.unix_time().saturating_sub(first.stamp.unix_time()));
        pages
    }
}

/// Reads at most `count` pages of a range, up to the first error.
fn stretch(
    mut from: Stamp,
    to: Stamp,
    count: usize,
    read: impl Fn(Stamp, Stamp) -> Result<Page, Error>,
) -> Vec<Result<Page, Error>> {
    let mut pages = Vec::new();
    while from <= to && pages.len() < count {
        let Ok(page) = pages.push_mut(read(from, to)) else { break };
        from = from.max(end_of(page).next());
    }
    pages
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ledger::{Entry, EntryKind};

    proptest! {
        /// Entries come in bursts, and several shards may issue stamps in one nanosecond.
        #[test]
        fn each_entry_comes_once_and_in_order_whatever_the_guesses(
            steps in prop::collection::vec(prop_oneof![20 => 0..3_u64, 1 => 0..100_000_u64], 0..400),
            failing in prop::option::of(0..400_usize),
        ) {
            let mut stamps = vec![Stamp::new(1, ShardId(1))];
            for step in steps {
                let last = stamps[stamps.len() - 1];
                stamps.push(if step == 0 { last.next() } else { Stamp::new(last.nanos() + step, ShardId(1)) });
            }
            let unreadable = failing.and_then(|index| stamps.get(index)).copied();
            let read = |from, to| {
                let within = Vec::from_iter(stamps.iter().copied().filter(|stamp| (from..=to).contains(stamp)));
                let entries = Vec::from_iter(within.iter().take(3).map(|stamp| Entry::new(*stamp, EntryKind::Open)));
                if entries.iter().any(|entry| Some(entry.stamp) == unreadable) {
                    return Err(Error::Broken("unreadable".into()));
                }
                Ok(Page { entries, settled: to, is_truncated: within.len() > 3 })
            };

            let to = stamps[stamps.len() - 1];
            let mut stretches = Stretches::default();
            let mut found = Vec::new();
            let mut from = Stamp::ZERO;
            let mut has_failed = false;
            while from <= to && !has_failed {
                for page in stretches.next_pages(from, to, &read) {
                    prop_assert!(!has_failed, "an error comes last");
                    has_failed = page.is_err();
                    if let Ok(page) = page {
                        from = end_of(&page).next();
                        found.extend(page.entries.iter().map(|entry| entry.stamp));
                    }
                }
            }

            prop_assert_eq!(has_failed, unreadable.is_some());
            prop_assert!(stamps.starts_with(&found));
            prop_assert!(has_failed || found.len() == stamps.len());
        }
    }
}
