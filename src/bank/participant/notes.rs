//! The notes that are stored with the vote registers.
//!
//! A register has one byte, and some transactions need more to answer a retry or a fence: a
//! timestamp, a balance, or the cause of a refusal. A recoverer must find the timestamp with
//! which another shard has committed (L3). A note is forgotten together with its register (T7).
//!
//! The transactions of a block usually get consecutive timestamps, so their notes are kept as one
//! range. The digest and an image see each note separately.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::tables::digest::{DigestSum, NOTE, contribution_of, fold, stem};
use crate::bank::tables::range_map::{KeyRange, RangeMap};
use crate::bank::tables::{ImpossibleState, StateTable, part_bytes};
use crate::base::types::{Session, ShardId, TxnId};

/// Additional data for a [`TxnStatus`](super::TxnStatus). The participant only stores it, and the
/// accounts give it its meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "NoteFields", from = "NoteFields")]
pub enum VoteNote {
    /// The timestamp of the vote while the transaction is in doubt, and afterwards the timestamp
    /// of the transaction. A retry under an idempotency key has the timestamp of the first request.
    Time { nanos: u64, shard: ShardId },
    /// The cause of a refusal. Its code is neither 0 nor [`BALANCE_CODE`].
    Cause { code: u8, detail: u16, word: u64 },
    /// The result of a logged read (O6).
    Balance(i64),
}

const BALANCE_CODE: u8 = u8::MAX;

/// The serialized form of a note, which has the same size for all variants.
type NoteFields = (u64, u16, u8);

impl From<VoteNote> for NoteFields {
    fn from(note: VoteNote) -> NoteFields {
        match note {
            VoteNote::Time { nanos, shard } => (nanos, shard.0, 0),
            VoteNote::Cause { code, detail, word } => (word, detail, code),
            VoteNote::Balance(balance) => (balance.cast_unsigned(), 0, BALANCE_CODE),
        }
    }
}

impl From<NoteFields> for VoteNote {
    fn from((nanos, number, code): NoteFields) -> VoteNote {
        match code {
            0 => VoteNote::Time { nanos, shard: ShardId(number) },
            BALANCE_CODE => VoteNote::Balance(nanos.cast_signed()),
            _ => VoteNote::Cause { code, detail: number, word: nanos },
        }
    }
}

impl VoteNote {
    /// The timestamp before all others.
    pub(crate) const EARLIEST: VoteNote = VoteNote::Time { nanos: 0, shard: ShardId(0) };

    /// Returns the note `offset` places later in a range that begins with this one: a timestamp
    /// that many nanoseconds later, or else the same note.
    #[inline]
    pub(super) fn advanced(self, offset: u64) -> VoteNote {
        match self {
            VoteNote::Time { nanos, shard } => VoteNote::Time { nanos: nanos.wrapping_add(offset), shard },
            other => other,
        }
    }

    /// Returns the nanoseconds, if this note is a timestamp.
    pub(crate) fn nanos(self) -> Option<u64> {
        if let VoteNote::Time { nanos, .. } = self { Some(nanos) } else { None }
    }
}

/// The notes of one session as an image stores them, in order of sequence numbers.
pub(crate) type SessionNotes = Vec<(u64, VoteNote)>;

#[inline]
fn note_contribution(session: Session, seq: u64, note: VoteNote) -> u64 {
    let (nanos, number, code) = note.into();
    contribution_of(stem(NOTE, session.0), fold(fold(seq, nanos), u64::from(number) << 8 | u64::from(code)))
}

pub(crate) fn notes_contribution(session: Session, notes: &SessionNotes) -> u64 {
    notes.iter().map(|&(seq, note)| note_contribution(session, seq, note)).collect::<DigestSum>().sum()
}

/// The notes of the sequence numbers from `first` up to, but not including, `end`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct NoteRange {
    pub first: u64,
    pub end: u64,
    pub first_note: VoteNote,
}

impl NoteRange {
    /// Adds a note to the last of `ranges` if it continues that range, and to a new one otherwise.
    #[inline]
    pub(super) fn extend(ranges: &mut Vec<NoteRange>, seq: u64, note: VoteNote) {
        match ranges.last_mut() {
            Some(last) if last.end == seq && last.note_at(seq) == note => last.end += 1,
            _ => ranges.push(NoteRange { first: seq, end: seq + 1, first_note: note }),
        }
    }

    #[inline]
    fn note_at(self, seq: u64) -> VoteNote {
        self.first_note.advanced(seq - self.first)
    }

    fn len(self) -> usize {
        (self.end - self.first) as usize
    }

    fn iter(self) -> impl Iterator<Item = (u64, VoteNote)> {
        (self.first..self.end).map(move |seq| (seq, self.note_at(seq)))
    }

    fn contribution(self, session: Session) -> u64 {
        self.iter().map(|(seq, note)| note_contribution(session, seq, note)).collect::<DigestSum>().sum()
    }
}

/// A range in the table.
#[derive(Clone, Debug)]
struct StoredRange {
    notes: NoteRange,
    /// The range's contribution to the digest, or `None` after a split.
    contribution: Option<u64>,
}

impl StoredRange {
    fn contribution(&self, session: Session) -> u64 {
        self.contribution.unwrap_or_else(|| self.notes.contribution(session))
    }
}

impl KeyRange for StoredRange {
    type Key = u64;

    fn first(&self) -> u64 {
        self.notes.first
    }

    fn last(&self) -> u64 {
        self.notes.end - 1
    }

    fn after(seq: u64) -> u64 {
        seq + 1
    }

    fn split_off(&mut self, seq: u64) -> StoredRange {
        let notes = NoteRange { first: seq, first_note: self.notes.note_at(seq), end: self.notes.end };
        self.notes.end = seq;
        self.contribution = None;
        StoredRange { notes, contribution: None }
    }
}

/// The notes of one session.
#[derive(Clone, Default, Debug)]
struct NoteRanges(RangeMap<u64, StoredRange>);

impl NoteRanges {
    fn iter(&self) -> impl Iterator<Item = (u64, VoteNote)> {
        self.0.iter().flat_map(|range| range.notes.iter())
    }
}

/// Ignores where the ranges are divided, which an image does not store.
impl PartialEq for NoteRanges {
    fn eq(&self, other: &NoteRanges) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for NoteRanges {}

impl Hash for NoteRanges {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.iter().collect::<SessionNotes>().hash(state);
    }
}

/// All notes of a shard. Snapshots share each session's notes until they change.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Notes {
    /// Only sessions with notes have an entry.
    sessions: BTreeMap<Session, Arc<NoteRanges>>,
    len: usize,
    digest_sum: DigestSum,
}

impl Notes {
    pub(crate) fn has(&self, session: Session) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(crate) fn get(&self, id: TxnId) -> Option<VoteNote> {
        Some(self.sessions.get(&id.session)?.0.first_within(id.seq, id.seq)?.notes.note_at(id.seq))
    }

    /// Sets notes of `session`, and replaces any earlier notes of these transactions.
    pub(super) fn set_all(&mut self, session: Session, ranges: impl IntoIterator<Item = NoteRange>) {
        for range in ranges {
            let NoteRanges(notes) = Arc::make_mut(self.sessions.entry(session).or_default());
            let last = range.end - 1;
            // Votes usually come in order, and outcomes in the same ranges as their votes.
            let may_overlap = !notes.ends_before(range.first);
            let stored = if may_overlap { notes.exactly(range.first, last) } else { None };
            if stored.as_ref().is_some_and(|stored| stored.notes == range) {
                continue;
            }
            let contribution = range.contribution(session);
            self.digest_sum.add(contribution);
            let new = StoredRange { notes: range, contribution: Some(contribution) };
            if let Some(stored) = stored {
                self.digest_sum.remove(std::mem::replace(stored, new).contribution(session));
                continue;
            }
            while may_overlap && let Some(removed) = notes.take_first_within(range.first, last) {
                self.digest_sum.remove(removed.contribution(session));
                self.len -= removed.notes.len();
            }
            notes.insert(new);
            self.len += range.len();
        }
    }

    /// Forgets the notes of a session below its low-water `mark`. `None` means that the session has
    /// expired, and forgets all of its notes.
    pub(crate) fn forget(&mut self, session: Session, mark: Option<u64>) {
        let Some(last) = mark.unwrap_or(u64::MAX).checked_sub(1) else { return };
        let Some(notes) = self.sessions.get_mut(&session).map(Arc::make_mut) else { return };
        while let Some(removed) = notes.0.pop_first_through(last) {
            self.digest_sum.remove(removed.contribution(session));
            self.len -= removed.notes.len();
        }
        if notes.0.is_empty() {
            self.sessions.remove(&session);
        }
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = Session> + '_ {
        self.sessions.keys().copied()
    }

    /// Adds the notes of a session from an image.
    pub(crate) fn restore(&mut self, session: Session, notes: &SessionNotes) -> Result<(), ImpossibleState> {
        if !notes.iter().map(|(seq, _)| *seq).chain([u64::MAX]).is_sorted_by(|one, next| one < next) {
            return Err(ImpossibleState("its stamps are out of order"));
        }
        let mut ranges = Vec::new();
        for &(seq, note) in notes {
            NoteRange::extend(&mut ranges, seq, note);
        }
        self.set_all(session, ranges);
        Ok(())
    }
}

impl StateTable for Notes {
    type Part = (Session, SessionNotes);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let part = |notes: &[(u64, VoteNote)]| part_bytes(&(Session(0), notes));
        let note = part(&[(0, VoteNote::EARLIEST)]) - part(&[]);
        self.sessions.len() as u64 * part(&[]) + self.len as u64 * note
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let (session, notes) = self.sessions.pop_first()?;
        write((session, notes.iter().collect()));
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.sessions.pop_first().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_behave_like_a_map(steps in prop::collection::vec((0..30_u64, 0..9_u64, 0..4_u64), 0..30)) {
            let session = Session(1);
            let mut notes = Notes::default();
            let mut model = BTreeMap::new();
            for (first, count, slope) in steps {
                let mut ranges = Vec::new();
                for seq in first..first + count {
                    let note = match slope {
                        3 => VoteNote::Cause { code: 1, detail: seq as u16 / 3, word: 0 },
                        _ => VoteNote::Time { nanos: count + slope * seq, shard: ShardId(1) },
                    };
                    NoteRange::extend(&mut ranges, seq, note);
                    model.insert(seq, note);
                }
                notes.set_all(session, ranges);
                if count == 0 {
                    notes.forget(session, Some(first));
                    model = model.split_off(&first);
                }
                for seq in 0..40 {
                    prop_assert_eq!(notes.get(TxnId { session, seq }), model.get(&seq).copied());
                }
            }
            let stored: SessionNotes = model.into_iter().collect();
            prop_assert_eq!(notes.contribution(), notes_contribution(session, &stored));
            let mut restored = Notes::default();
            prop_assert!(restored.restore(session, &stored).is_ok());
            prop_assert_eq!(restored, notes);
        }
    }
}
