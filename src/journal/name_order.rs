//! An index of a shard's accounts in the order of their names, with which a reader finds those
//! that have a prefix (J11).
//!
//! The first query with a prefix builds it, and later ones extend it, so payments and openings pay
//! nothing for it. A row never changes its name or its position, so the index needs no other
//! updates. It takes four bytes for each account, and a copy of every sixteenth name.

use std::ops::Range;

use crate::bank::named::{AccountRows, Lineage};

/// Fewer new rows than this are scanned instead of sorted.
const MIN_RUN: u32 = 8;
/// The number of rows that are sorted or merged between two breaks.
const ROWS_PER_BREAK: u32 = 16_384;
/// Each run is at least this many times as long as the next one.
const RUN_RATIO: usize = 4;

/// A prefix is *wide* if more than [`ALWAYS_NARROW`] accounts, and more than one in this many,
/// have it. A scan then fills a page sooner than the matches can be sorted.
const WIDE_SHARE: usize = 32;
const ALWAYS_NARROW: usize = 1024;

/// One in this many names of a run is copied.
const SAMPLE_EVERY: usize = 16;

/// The positions of consecutive rows, sorted by name.
struct NameRun {
    positions: Vec<u32>,
    /// Some of the names, one after the other. A search begins there, because each step through the
    /// rows would miss the CPU's cache several times.
    samples: Vec<u8>,
    /// The place of each of these names in `samples`.
    places: Vec<Range<usize>>,
}

impl NameRun {
    fn new(rows: &AccountRows, positions: Vec<u32>, take_break: &mut dyn FnMut()) -> NameRun {
        let mut samples = Vec::new();
        let mut places = Vec::new();
        for position in positions.iter().step_by(SAMPLE_EVERY) {
            let start = samples.len();
            samples.extend_from_slice(name(rows, *position));
            places.push(start..samples.len());
            if places.len().is_multiple_of(ROWS_PER_BREAK as usize) {
                take_break();
            }
        }
        NameRun { positions, samples, places }
    }

    /// Returns the positions from the first name on that does not sort before `prefix`.
    fn rest_from(&self, rows: &AccountRows, prefix: &[u8]) -> &[u32] {
        let lower = self.places.partition_point(|place| &self.samples[place.clone()] < prefix);
        let rest = &self.positions[lower.saturating_sub(1) * SAMPLE_EVERY..];
        let near = &rest[..rest.len().min(SAMPLE_EVERY)];
        &rest[near.partition_point(|position| name(rows, *position) < prefix)..]
    }
}

#[derive(Default)]
pub(super) struct NameOrder {
    /// The rows to which the positions refer. A server that installs a snapshot gets others.
    lineage: Lineage,
    /// The oldest rows come first.
    runs: Vec<NameRun>,
}

impl NameOrder {
    /// Adds the rows that are new since the last call.
    pub(super) fn extend(&mut self, rows: &AccountRows, take_break: &mut dyn FnMut()) {
        if !self.lineage.is_shared_with(rows.lineage()) {
            *self = NameOrder { lineage: rows.lineage().clone(), runs: Vec::new() };
        }

        let mut sorted = self.runs.iter().map(|run| run.positions.len()).sum::<usize>() as u32;
        while rows.len().saturating_sub(sorted) >= MIN_RUN {
            let end = rows.len().min(sorted.saturating_add(ROWS_PER_BREAK));
            let mut run = sort(rows, sorted..end);
            take_break();
            while let Some(older) = self.runs.pop_if(|older| older.positions.len() < RUN_RATIO * run.len()) {
                run = merge(rows, &older.positions, &run, take_break);
            }
            self.runs.push(NameRun::new(rows, run, take_break));
            sorted = end;
        }
    }

    /// Returns the positions of the rows whose names begin with `prefix`, in ascending order, or
    /// `None` if the prefix is wide. [`NameOrder::extend`] must have seen `rows`.
    pub(super) fn matches(&self, rows: &AccountRows, prefix: &str) -> Option<Vec<u32>> {
        let prefix = prefix.as_bytes();
        let limit = ALWAYS_NARROW.max(rows.len() as usize / WIDE_SHARE);
        let mut found = Vec::new();
        let mut searched = 0;

        for run in &self.runs {
            // A postponed query may have fewer rows than the index.
            if searched + run.positions.len() as u32 > rows.len() {
                break;
            }
            searched += run.positions.len() as u32;

            let rest = run.rest_from(rows, prefix);
            let matching = rest.iter().take_while(|position| name(rows, **position).starts_with(prefix));
            found.extend(matching.take(limit + 1 - found.len()));
            if found.len() > limit {
                return None;
            }
        }

        found.sort_unstable();
        found.extend((searched..rows.len()).filter(|position| name(rows, *position).starts_with(prefix)));
        Some(found)
    }
}

fn name(rows: &AccountRows, position: u32) -> &[u8] {
    rows.get(position).name.as_bytes()
}

fn sort(rows: &AccountRows, positions: Range<u32>) -> Vec<u32> {
    let mut named = Vec::from_iter(positions.map(|position| (name(rows, position), position)));
    named.sort_unstable();
    named.iter().map(|(_, position)| *position).collect()
}

fn merge<'a>(
    rows: &AccountRows,
    mut one: &'a [u32],
    mut other: &'a [u32],
    take_break: &mut dyn FnMut(),
) -> Vec<u32> {
    let mut merged = Vec::with_capacity(one.len() + other.len());
    while !one.is_empty() && !other.is_empty() {
        let lower = if name(rows, one[0]) < name(rows, other[0]) { &mut one } else { &mut other };
        merged.extend(lower.split_off_first());
        if merged.len().is_multiple_of(ROWS_PER_BREAK as usize) {
            take_break();
        }
    }
    merged.extend(one);
    merged.extend(other);
    merged
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn scan(rows: &AccountRows, prefix: &str) -> Vec<u32> {
        (0..rows.len()).filter(|position| name(rows, *position).starts_with(prefix.as_bytes())).collect()
    }

    proptest! {
        /// After each batch of openings, a query may have any earlier version of the rows. A batch
        /// may also begin other rows, as a snapshot does.
        #[test]
        fn the_index_finds_what_a_scan_finds(
            batches in prop::collection::vec(
                (prop::collection::vec("[abé:]{1,4}", 0..40), prop::bool::weighted(0.1), any::<usize>()),
                1..12,
            ),
            prefixes in prop::collection::vec("[abé:/]{1,3}", 4),
        ) {
            let mut order = NameOrder::default();
            let mut rows = AccountRows::default();
            let mut versions = Vec::new();
            for (names, is_snapshot, version) in batches {
                if is_snapshot {
                    rows = AccountRows::default();
                }
                for name in names {
                    rows.push_named(&format!("{name}/EUR"));
                }
                versions.push(rows.clone());

                for rows in [&rows, &versions[version % versions.len()]] {
                    order.extend(rows, &mut || {});
                    for prefix in &prefixes {
                        prop_assert_eq!(order.matches(rows, prefix), Some(scan(rows, prefix)), "J11");
                    }
                }
            }
        }
    }

    #[test]
    fn a_large_table_is_sorted_with_breaks_and_leaves_wide_prefixes_to_the_scan() {
        let mut rows = AccountRows::default();
        for n in 0..3 * ROWS_PER_BREAK {
            rows.push_named(&format!("u{}/EUR", n.reverse_bits()));
        }
        let mut order = NameOrder::default();
        let mut breaks = 0;
        order.extend(&rows, &mut || breaks += 1);

        assert!(breaks > 3, "{breaks}");
        assert_eq!(order.matches(&rows, "u123"), Some(scan(&rows, "u123")));
        assert_eq!(order.matches(&rows, "u1"), None);
    }
}
