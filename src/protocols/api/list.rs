//! Collects journal entries into one page of a paginated list.

use std::fmt;
use std::str::FromStr;

use serde_json::json;

use crate::ledger::{Entry, Selection, Stamp};

pub(super) const DEFAULT_LIMIT: usize = 100;
pub(super) const MAX_LIMIT: usize = 1000;
/// A page accepts no further entry once it has reached this size.
const FULL_PAGE_BYTES: usize = 1024 * 1024;

/// The position in a paginated list: the range and order of the remaining entries, and a hash that
/// identifies the list. Any server can continue the list from it.
#[derive(Clone, Copy)]
pub(super) struct Cursor(pub Selection, pub u32);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Selection { from, to, is_reversed, .. } = self.0;
        write!(f, "{}.{from}.{to}.{}", if is_reversed { "desc" } else { "asc" }, self.1)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Cursor, &'static str> {
        const WRONG: &str =
            "it is not a cursor of this list; pass the value of next unchanged, or none for the first page";
        let [order @ ("asc" | "desc"), from, to, list] = text.split('.').collect::<Vec<_>>()[..] else {
            return Err(WRONG);
        };
        let stamp = |text: &str| text.parse().ok().filter(|stamp| *stamp <= Stamp::MAX).ok_or(WRONG);
        Ok(Cursor(
            Selection { from: stamp(from)?, to: stamp(to)?, is_reversed: order == "desc", ..Selection::ALL },
            list.parse().map_err(|_| WRONG)?,
        ))
    }
}

/// The entries that have been collected for one page, encoded as JSON.
pub(super) struct EntryPage {
    start: Cursor,
    limit: usize,
    entries: Vec<String>,
    bytes: usize,
    next: Option<Cursor>,
}

impl EntryPage {
    pub(super) fn new(start: Cursor, limit: usize) -> EntryPage {
        EntryPage { start, limit, entries: Vec::new(), bytes: 0, next: None }
    }

    /// Returns the entries to request. One entry more than the limit shows whether another page
    /// follows.
    pub(super) fn selection(&self) -> Selection {
        self.start.0.count(self.limit + 1)
    }

    /// Adds as many entries as fit, and returns whether all of them did. The first entry that does
    /// not fit becomes the start of the next page.
    pub(super) fn add(&mut self, entries: &[Entry]) -> bool {
        for entry in entries {
            if self.entries.len() == self.limit || self.bytes >= FULL_PAGE_BYTES {
                let Cursor(range, list) = self.start;
                self.next = Some(Cursor(
                    if range.is_reversed { range.to(entry.stamp) } else { range.from(entry.stamp) },
                    list,
                ));
                return false;
            }
            let text = entry.to_json().to_string();
            self.bytes += text.len();
            self.entries.push(text);
        }
        true
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn to_json(&self) -> String {
        let next = json!(self.next.map(|cursor| cursor.to_string()));
        format!(r#"{{"data":[{}],"next":{next}}}"#, self.entries.join(","))
    }
}
