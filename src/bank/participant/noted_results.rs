//! The results of a block whose votes have [notes](VoteNote).
//!
//! Every server computes them, but only the leader sends them. They are therefore kept as ranges,
//! usually a single one, and become a list of codes and notes only in a frame.

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

use super::VoteNote;
use super::notes::NoteRange;

/// The status code and the note of one transaction.
type NotedResult = (u8, Option<VoteNote>);

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct NotedResults(SmallVec<ResultRange, 1>);

/// Consecutive transactions with the same status code and [consecutive](VoteNote::advanced) notes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ResultRange {
    code: u8,
    count: u32,
    first_note: Option<VoteNote>,
}

impl ResultRange {
    #[inline]
    fn get(self, offset: u32) -> NotedResult {
        (self.code, self.first_note.map(|note| note.advanced(offset.into())))
    }
}

impl NotedResults {
    #[inline(always)]
    pub(super) fn push(&mut self, code: u8, note: Option<VoteNote>) {
        match self.0.last_mut() {
            Some(last) if last.get(last.count) == (code, note) => last.count += 1,
            _ => self.0.push(ResultRange { code, count: 1, first_note: note }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|range| range.count as usize).sum()
    }

    /// The number of results that answer logged reads.
    pub(super) fn balances(&self) -> usize {
        let reads = self.0.iter().filter(|range| matches!(range.first_note, Some(VoteNote::Balance(_))));
        reads.map(|range| range.count as usize).sum()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = NotedResult> {
        self.0.iter().flat_map(|range| (0..range.count).map(|offset| range.get(offset)))
    }

    /// Returns each status code with the number of consecutive transactions that have it.
    pub(super) fn codes(&self) -> impl Iterator<Item = (u8, usize)> {
        self.0.iter().map(|range| (range.code, range.count as usize))
    }

    /// Returns the notes of a block that begins with the sequence number `seq`.
    pub(super) fn note_ranges(&self, mut seq: u64) -> impl Iterator<Item = NoteRange> {
        self.0.iter().filter_map(move |range| {
            let first = seq;
            seq += u64::from(range.count);
            Some(NoteRange { first, end: seq, first_note: range.first_note? })
        })
    }
}

impl FromIterator<NotedResult> for NotedResults {
    fn from_iter<I: IntoIterator<Item = NotedResult>>(all: I) -> NotedResults {
        let mut results = NotedResults::default();
        for (code, note) in all {
            results.push(code, note);
        }
        results
    }
}

impl fmt::Debug for NotedResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for NotedResults {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        for result in self.iter() {
            list.serialize_element(&result)?;
        }
        list.end()
    }
}

impl<'de> Deserialize<'de> for NotedResults {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NotedResults, D::Error> {
        deserializer.deserialize_seq(NotedResults::default())
    }
}

impl<'de> Visitor<'de> for NotedResults {
    type Value = NotedResults;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of status codes with their notes")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<NotedResults, A::Error> {
        while let Some((code, note)) = list.next_element()? {
            self.push(code, note);
        }
        Ok(self)
    }
}
