//! Checks a whole file: every request for itself, and that no key stands for two of them.

use std::hash::{BuildHasher, RandomState};

use super::Mistake;
use super::reading::Reading;
use super::table::Contents;
use crate::print::progress::counter;

/// All that is kept of a request: 32 bytes, however long its texts are.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeyUse {
    /// A hash of the account and the key.
    key: [u64; 2],
    line: usize,
    /// A hash of the request. Unlike the bank's, it covers date and memo: the rents of two months
    /// under one key are a mistake, and the bank would drop the second one as a repetition.
    request: u64,
}

/// A file without mistakes.
pub(super) struct Checked {
    pub requests: u64,
    /// The number of requests that equal an earlier one.
    repetitions: usize,
    /// The line of the first of them, and that of its original.
    first_repetition: Option<(usize, usize)>,
}

impl Checked {
    pub(super) fn note(&self) -> Option<String> {
        let ((line, original), count) = (self.first_repetition?, self.repetitions);
        Some(format!(
            "line {line} repeats line {original}, and has no further effect (repetitions in all: {count})"
        ))
    }
}

pub(super) fn check(reading: &Reading) -> Result<Checked, Mistake> {
    let (hasher, bar) = (RandomState::new(), counter("checking line"));
    let (mut entries, mut uses) = (reading.entries()?, Vec::new());
    while let Some(entry) = entries.read()? {
        let request = &entry.request;
        let key = [0u8, 1].map(|half| hasher.hash_one((half, request.account(), &request.key)));
        uses.push(KeyUse { key, line: entry.line, request: hasher.hash_one(request) });
        bar.set_position(entry.line as u64);
    }
    uses.sort_unstable();
    let later_uses = |is_equal: bool| {
        let pairs =
            uses.array_windows().filter(move |[a, b]| a.key == b.key && (a.request == b.request) == is_equal);
        pairs.map(|[earlier, later]| (later.line, earlier.line))
    };
    if let Some((line, earlier)) = later_uses(false).min() {
        let what = match reading.contents() {
            Contents::Accounts => {
                format!("line {earlier} opens this account with another limit; delete one of them")
            }
            Contents::Transfers => format!(
                "line {earlier} uses this key of the same account for another transaction; give each its own key, \
                 or join them as adjacent rows that name the key's account in the column account"
            ),
        };
        return Err(Mistake::Line(line, what));
    }
    Ok(Checked {
        requests: uses.len() as u64,
        repetitions: later_uses(true).count(),
        first_repetition: later_uses(true).min(),
    })
}
