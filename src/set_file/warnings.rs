//! Warnings about input that the parser of set files repaired, skipped or had to interpret.

use std::fmt;

use crate::base::vec_map::VecMap;

/// One warning for all occurrences of a kind of problem. Its text is one line and begins with the
/// line number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    /// The first line with this problem, from 1.
    pub line: usize,
    pub message: String,
    /// Number of further occurrences.
    pub more: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WarningKind {
    Title,
    Spaces,
    SetNumberWithPoint,
    NumberWithPoint,
    NegatedRead,
    GroupedNumber,
    Note,
    ListWithoutNumber,
    ListAfterLeader,
    ListAfterPartition,
    NoLists,
    NoNumbers,
    Semicolons,
    Commas,
    /// A column that is skipped before all others, by its index. Each has its own warning.
    FirstColumn(usize),
    /// Any other skipped column, by its index in the standard order.
    Column(usize),
    OtherSetColumn,
}

#[derive(Default)]
pub(super) struct Warnings {
    found: VecMap<WarningKind, Warning>,
}

impl Warnings {
    pub(crate) fn add(&mut self, kind: WarningKind, line: usize, message: impl FnOnce() -> String) {
        match self.found.get_mut(&kind) {
            Some(first) => first.more += 1,
            None => _ = self.found.insert(kind, Warning { line, message: message(), more: 0 }),
        }
    }

    pub(crate) fn has(&self, kind: WarningKind) -> bool {
        self.found.contains_key(&kind)
    }

    /// Returns the warnings in the order of their lines.
    pub(crate) fn finish(self) -> Vec<Warning> {
        let mut all: Vec<Warning> = self.found.into_values().collect();
        all.sort_by_key(|warning| warning.line);
        all
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.message)?;
        match self.more {
            0 => Ok(()),
            1 => write!(f, " (and one more row)"),
            more => write!(f, " (and {more} more rows)"),
        }
    }
}
