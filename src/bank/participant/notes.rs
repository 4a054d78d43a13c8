//! The notes that are stored with the vote registers.
//!
//! A register has one byte, and some transactions need more to answer a retry or a fence: a
//! timestamp, or the cause of a refusal. In particular, a recoverer must find the timestamp with
//! which another shard has committed (L3). A note is forgotten together with its register (T7).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::tables::digest::{DigestSum, NOTE, contribution_of, fold, stem};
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
    /// The cause of a refusal. Its code is never 0.
    Cause { code: u8, detail: u16 },
}

/// The serialized form of a note, which has the same size for all variants.
type NoteFields = (u64, u16, u8);

impl From<VoteNote> for NoteFields {
    fn from(note: VoteNote) -> NoteFields {
        match note {
            VoteNote::Time { nanos, shard } => (nanos, shard.0, 0),
            VoteNote::Cause { code, detail } => (0, detail, code),
        }
    }
}

impl From<NoteFields> for VoteNote {
    fn from((nanos, number, code): NoteFields) -> VoteNote {
        match code {
            0 => VoteNote::Time { nanos, shard: ShardId(number) },
            _ => VoteNote::Cause { code, detail: number },
        }
    }
}

impl VoteNote {
    /// The timestamp before all others.
    pub(crate) const EARLIEST: VoteNote = VoteNote::Time { nanos: 0, shard: ShardId(0) };

    /// Returns the nanoseconds, if this note is a timestamp.
    pub(crate) fn nanos(self) -> Option<u64> {
        if let VoteNote::Time { nanos, .. } = self { Some(nanos) } else { None }
    }
}

/// The notes of one session, in order of sequence numbers.
pub(crate) type SessionNotes = VecDeque<(u64, VoteNote)>;

#[inline]
fn note_contribution(session: Session, seq: u64, note: VoteNote) -> u64 {
    let (nanos, number, code) = note.into();
    contribution_of(stem(NOTE, session.0), fold(fold(seq, nanos), u64::from(number) << 8 | u64::from(code)))
}

pub(crate) fn notes_contribution(session: Session, notes: &SessionNotes) -> u64 {
    notes.iter().map(|&(seq, note)| note_contribution(session, seq, note)).collect::<DigestSum>().sum()
}

/// All notes of a shard. Snapshots share each session's notes until they change.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Notes {
    /// Only sessions with notes have an entry.
    sessions: BTreeMap<Session, Arc<SessionNotes>>,
    len: usize,
    digest_sum: DigestSum,
}

impl Notes {
    pub(crate) fn has(&self, session: Session) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(crate) fn get(&self, id: TxnId) -> Option<VoteNote> {
        let notes = self.sessions.get(&id.session)?;
        notes.binary_search_by_key(&id.seq, |(seq, _)| *seq).ok().map(|at| notes[at].1)
    }

    /// Sets notes of `session` by sequence number, and replaces any earlier notes of these
    /// transactions.
    #[inline]
    pub(crate) fn set_all(&mut self, session: Session, new: impl Iterator<Item = (u64, VoteNote)>) {
        let mut new = new.peekable();
        if new.peek().is_none() {
            return;
        }
        let notes = Arc::make_mut(self.sessions.entry(session).or_default());
        let mut next = 0;
        for (seq, note) in new {
            self.digest_sum.add(note_contribution(session, seq, note));
            // Most sequence numbers are used in ascending order.
            if notes.back().is_none_or(|(last, _)| *last < seq) {
                notes.push_back((seq, note));
                self.len += 1;
                continue;
            }
            let is_next = notes.get(next).is_some_and(|(other, _)| *other == seq);
            let found = if is_next { Ok(next) } else { notes.binary_search_by_key(&seq, |(seq, _)| *seq) };
            match found {
                Ok(at) => {
                    next = at + 1;
                    let (_, old) = std::mem::replace(&mut notes[at], (seq, note));
                    self.digest_sum.remove(note_contribution(session, seq, old));
                }
                Err(at) => {
                    notes.insert(at, (seq, note));
                    self.len += 1;
                }
            }
        }
    }

    /// Forgets the notes of a session below its low-water `mark`. `None` means that the session has
    /// expired, and forgets all of its notes.
    pub(crate) fn forget(&mut self, session: Session, mark: Option<u64>) {
        let Some(notes) = self.sessions.get_mut(&session).map(Arc::make_mut) else { return };
        while let Some((seq, note)) = notes.pop_front_if(|(seq, _)| mark.is_none_or(|mark| *seq < mark)) {
            self.digest_sum.remove(note_contribution(session, seq, note));
            self.len -= 1;
        }
        if notes.is_empty() {
            self.sessions.remove(&session);
        }
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = Session> + '_ {
        self.sessions.keys().copied()
    }

    /// Adds the notes of a session from an image.
    pub(crate) fn restore(&mut self, session: Session, notes: &SessionNotes) -> Result<(), ImpossibleState> {
        if !notes.iter().is_sorted_by(|one, next| one.0 < next.0) {
            return Err(ImpossibleState("its stamps are out of order"));
        }
        self.set_all(session, notes.iter().copied());
        Ok(())
    }
}

impl StateTable for Notes {
    type Part = (Session, Arc<SessionNotes>);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let part = |notes: &[(u64, VoteNote)]| part_bytes(&(Session(0), notes));
        let note = part(&[(0, VoteNote::EARLIEST)]) - part(&[]);
        self.sessions.len() as u64 * part(&[]) + self.len as u64 * note
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        self.sessions.pop_first().map(write)
    }

    fn free_some(&mut self) -> Option<()> {
        self.sessions.pop_first().map(drop)
    }
}
