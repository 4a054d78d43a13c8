//! The table of the sessions that a shard knows, in chunks that a snapshot shares with the live
//! state until they change.
//!
//! A shard may know some hundred thousand sessions. A snapshot increments one reference count for
//! each chunk. With one reference count for each session, each would be a cache miss, and clients
//! would notice the delay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::session::{Register, SessionState};
use crate::bank::command::Fingerprint;
use crate::bank::participant::session::{fingerprint_contribution, register_stem};
use crate::bank::tables::digest::{
    CLIENT_IDS, CLOSED, DigestSum, MARK, contribution, contribution_of, range_contribution,
};
use crate::bank::tables::{StateTable, part_bytes};
use crate::base::types::{Session, ShardId, TxnId};
use crate::base::vec_map::VecMap;

/// Sessions whose numbers differ only in the lowest `CHUNK_BITS` bits share a chunk.
const CHUNK_BITS: u32 = 4;

/// At least one session, in order.
type SessionChunk = Vec<(Session, Arc<SessionState>)>;

/// The number and the size of all known sessions that one shard issued.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SessionTotals {
    pub sessions: usize,
    /// The bytes that an image needs for their registers.
    pub bytes: usize,
}

/// All known sessions, in order. Equal contents have equal representations in memory.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SessionTable {
    chunks: BTreeMap<u64, Arc<SessionChunk>>,
    /// The totals of each issuer that has a known session.
    totals: VecMap<ShardId, SessionTotals>,
    digest_sum: DigestSum,
}

fn chunk_of(session: Session) -> u64 {
    session.0 >> CHUNK_BITS
}

fn position(chunk: &SessionChunk, session: Session) -> Result<usize, usize> {
    chunk.binary_search_by_key(&session, |(session, _)| *session)
}

impl SessionTable {
    pub(crate) fn len(&self) -> usize {
        self.totals.values().map(|totals| totals.sessions).sum()
    }

    pub(crate) fn totals(&self, issuer: ShardId) -> SessionTotals {
        self.totals.get(&issuer).copied().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn get(&self, session: Session) -> Option<&SessionState> {
        let chunk = self.chunks.get(&chunk_of(session))?;
        Some(&chunk[position(chunk, session).ok()?].1)
    }

    #[inline]
    pub(crate) fn contains(&self, session: Session) -> bool {
        self.get(session).is_some()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (Session, &Arc<SessionState>)> {
        self.chunks.values().flat_map(|chunk| chunk.iter()).map(|(session, state)| (*session, state))
    }

    /// Returns the known sessions from `first` to `last` inclusive, in order.
    pub(crate) fn range(
        &self,
        first: Session,
        last: Session,
    ) -> impl DoubleEndedIterator<Item = (Session, &Arc<SessionState>)> {
        let chunks = self.chunks.range(chunk_of(first)..=chunk_of(last)).flat_map(|(_, chunk)| chunk.iter());
        chunks.map(|(session, state)| (*session, state)).filter(move |(s, _)| (first..=last).contains(s))
    }

    /// Adds a session. A session that is known already stays unchanged.
    pub(crate) fn insert(&mut self, session: Session, state: Arc<SessionState>) {
        let chunk = Arc::make_mut(self.chunks.entry(chunk_of(session)).or_default());
        let Err(at) = position(chunk, session) else { return };
        let totals = self.totals.entry(session.shard()).or_default();
        totals.sessions += 1;
        totals.bytes += state.image_bytes();
        self.digest_sum.add(session_contribution(session, &state));
        chunk.insert(at, (session, state));
    }

    pub(crate) fn remove(&mut self, session: Session) -> Option<Arc<SessionState>> {
        let state = self.detach(session)?;
        self.digest_sum.remove(session_contribution(session, &state));
        Some(state)
    }

    /// Removes a session, without updating the sum for the digest.
    fn detach(&mut self, session: Session) -> Option<Arc<SessionState>> {
        let chunk = self.chunks.get_mut(&chunk_of(session))?;
        let at = position(chunk, session).ok()?;
        let (_, state) = if chunk.len() == 1 {
            let chunk = self.chunks.remove(&chunk_of(session))?;
            Arc::unwrap_or_clone(chunk).remove(at)
        } else {
            Arc::make_mut(chunk).remove(at)
        };
        let totals = self.totals.get_mut(&session.shard())?;
        totals.sessions -= 1;
        totals.bytes -= state.image_bytes();
        if totals.sessions == 0 {
            self.totals.remove(&session.shard());
        }
        Some(state)
    }

    fn pop_first(&mut self) -> Option<(Session, Arc<SessionState>)> {
        let first = self.chunks.first_key_value()?.1[0].0;
        self.detach(first).map(|state| (first, state))
    }

    /// Changes a known session, and updates the sum for the digest.
    fn edit(&mut self, session: Session, change: impl FnOnce(&mut ActiveSession)) {
        let mut active = self.take(session).expect("B3: the session was admitted");
        change(&mut active);
        self.put_back(active);
    }

    /// Sets the window of all sessions.
    pub(crate) fn set_window(&mut self, window: u64) {
        for session in self.iter().map(|(session, _)| session).collect::<Vec<_>>() {
            self.edit(session, |active| active.state.set_window(window));
        }
    }

    /// Closes a known session that is open.
    pub(crate) fn close(&mut self, session: Session) {
        self.edit(session, |active| active.state.close());
        self.digest_sum.add(contribution(CLOSED, session.0, 0));
    }

    /// Takes the state of a known session out of the table, so that it can be changed without
    /// further lookups. The table holds an empty placeholder until [`SessionTable::put_back`].
    #[inline]
    pub(crate) fn take(&mut self, id: Session) -> Option<ActiveSession> {
        let state = std::mem::replace(self.state(id)?, SessionState::new(0));
        let stems = Stems::new(id);
        let change = DigestSum::default();
        Some(ActiveSession { id, image_bytes: state.image_bytes(), state, stems, change })
    }

    pub(crate) fn put_back(&mut self, ActiveSession { id, state, image_bytes, change, .. }: ActiveSession) {
        if let Some(totals) = self.totals.get_mut(&id.shard()) {
            totals.bytes = totals.bytes - image_bytes + state.image_bytes();
        }
        self.digest_sum.add(change.sum());
        *self.state(id).expect("B3: the session was taken out before") = state;
    }

    fn state(&mut self, session: Session) -> Option<&mut SessionState> {
        let chunk = Arc::make_mut(self.chunks.get_mut(&chunk_of(session))?);
        let at = position(chunk, session).ok()?;
        Some(Arc::make_mut(&mut chunk[at].1))
    }
}

impl StateTable for SessionTable {
    type Part = (Session, Arc<SessionState>);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let registers: usize = self.totals.values().map(|totals| totals.bytes).sum();
        let empty = (Session(0), SessionState::new(0));
        self.len() as u64 * part_bytes(&empty) + registers as u64
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        self.pop_first().map(write)
    }

    fn free_some(&mut self) -> Option<()> {
        self.pop_first().map(drop)
    }
}

/// Returns the contribution to the digest of a session's whole state, except its locks.
pub(crate) fn session_contribution(session: Session, state: &SessionState) -> u64 {
    let stems = Stems::new(session);
    let id = |seq| TxnId { session, seq };
    let mut sum = DigestSum::default();
    if state.is_closed() {
        sum.add(contribution(CLOSED, session.0, 0));
    }
    if state.has_client_ids() {
        sum.add(contribution(CLIENT_IDS, session.0, 0));
    }
    sum.add(contribution(MARK, session.0, state.mark()));
    for (seq, register) in state.registers() {
        sum.add(stems.register_contribution(id(seq), register));
    }
    for (seq, fingerprint) in state.fingerprints() {
        sum.add(fingerprint_contribution(id(seq), fingerprint));
    }
    sum.sum()
}

/// A session that is taken out of the table while its blocks are applied.
pub(crate) struct ActiveSession {
    id: Session,
    state: SessionState,
    /// The size of the session's registers in an image when the session was taken out.
    image_bytes: usize,
    stems: Stems,
    /// The change of the session's contribution to the digest since it was taken out.
    change: DigestSum,
}

impl ActiveSession {
    pub(crate) fn id(&self) -> Session {
        self.id
    }

    #[inline]
    pub(crate) fn state(&self) -> &SessionState {
        &self.state
    }

    /// Moves the low-water mark. See [`SessionState::advance`].
    pub(crate) fn advance(&mut self, mark: u64) {
        let session = self.id;
        let ActiveSession { state, stems, change, .. } = self;
        let before = state.mark();
        state.advance(mark, |seqs, register, fingerprint| {
            if register != Register::Empty {
                if let Some(fingerprint) = fingerprint {
                    change.remove(fingerprint_contribution(TxnId { session, seq: seqs.start }, fingerprint));
                }
                change.remove(range_contribution(stems.of(session, register), seqs));
            }
        });
        change.remove(contribution(MARK, session.0, before));
        change.add(contribution(MARK, session.0, state.mark()));
    }

    /// Sets an empty register, or turns an in-doubt YES into its outcome. Nothing else is ever
    /// written (T1).
    #[inline(always)]
    pub(crate) fn record(&mut self, id: TxnId, fingerprint: Option<Fingerprint>, register: Register) {
        let before = self.state.set(id.seq, register);
        match (before, register) {
            (Register::Empty, _) => {
                if let Some(fingerprint) = fingerprint {
                    self.state.set_fingerprint(id.seq, fingerprint);
                    self.change.add(fingerprint_contribution(id, fingerprint));
                }
            }
            (Register::Yes, Register::YesCommitted | Register::YesAborted) => {
                self.change.remove(self.stems.register_contribution(id, before));
            }
            _ => panic!("T1: the register of {id} is {before:?} and would become {register:?}"),
        }
        self.change.add(self.stems.register_contribution(id, register));
    }

    /// Sets the registers of `seqs`, which must be [unused](SessionState::is_unused). The range may
    /// be empty.
    #[inline]
    pub(crate) fn record_all(&mut self, seqs: Range<u64>, register: Register) {
        if !seqs.is_empty() {
            self.state.append(&seqs, register);
            self.change.add(range_contribution(self.stems.of(self.id, register), seqs));
        }
    }
}

/// The register values that nearly all transactions have.
const FREQUENT: [Register; 3] = [Register::Committed, Register::Yes, Register::YesCommitted];

/// The digest stems of the frequent register values in one session, computed once for many
/// transactions.
struct Stems([u64; FREQUENT.len()]);

impl Stems {
    fn new(session: Session) -> Stems {
        Stems(FREQUENT.map(|register| register_stem(session, register)))
    }

    #[inline]
    fn of(&self, session: Session, register: Register) -> u64 {
        match FREQUENT.iter().position(|frequent| *frequent == register) {
            Some(i) => self.0[i],
            None => register_stem(session, register),
        }
    }

    #[inline]
    fn register_contribution(&self, id: TxnId, register: Register) -> u64 {
        contribution_of(self.of(id.session, register), id.seq)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Opening a session, and taking a snapshot, must not look at every session. So the table
        /// keeps the totals, and they have to be right after every change, with a snapshot or
        /// without one.
        #[cfg_attr(feature = "full", test)]
        fn totals_are_those_of_all_sessions(
            steps in prop::collection::vec((0u8..5, 1u16..3, 1u64..40, 1u64..9), 1..100)
        ) {
            let mut table = SessionTable::default();
            let mut model = BTreeMap::new();
            let mut snapshot = (table.clone(), model.clone());
            for (kind, shard, number, seq) in steps {
                let session = Session::new(ShardId(shard), number);
                let mut known = model.contains_key(&session);
                match kind {
                    0 | 1 => {
                        table.insert(session, Arc::new(SessionState::new(4)));
                        model.entry(session).or_insert_with(|| SessionState::new(4));
                        known = true;
                    }
                    2 => {
                        prop_assert_eq!(table.remove(session).map(Arc::unwrap_or_clone), model.remove(&session));
                        known = false;
                    }
                    3 if table.get(session).is_some_and(|state| state.get(seq) == Register::Empty) => {
                        table.edit(session, |active| active.record(TxnId { session, seq }, None, Register::Committed));
                        model.entry(session).and_modify(|state| _ = state.set(seq, Register::Committed));
                    }
                    _ => snapshot = (table.clone(), model.clone()),
                }
                prop_assert_eq!(table.contains(session), known);
                for (table, model) in [(&table, &model), (&snapshot.0, &snapshot.1)] {
                    prop_assert!(table.iter().map(|(s, state)| (s, &**state)).eq(model.iter().map(|(s, state)| (*s, state))));
                    prop_assert_eq!(table.len(), model.len());
                    prop_assert_eq!(table.digest_sum, model.iter().map(|(s, state)| session_contribution(*s, state)).collect());
                    for shard in [ShardId(1), ShardId(2)] {
                        let of = |(s, _): &(&Session, &SessionState)| s.shard() == shard;
                        let all: Vec<_> = model.iter().filter(of).collect();
                        let bytes = all.iter().map(|(_, state)| state.image_bytes()).sum();
                        prop_assert_eq!(table.totals(shard), SessionTotals { sessions: all.len(), bytes });
                        let first = Session::new(shard, 5);
                        let last = Session::new(shard, 20);
                        let range = all.iter().map(|(s, _)| **s).filter(|s| (first..=last).contains(s));
                        prop_assert!(table.range(first, last).map(|(s, _)| s).eq(range));
                    }
                }
            }
            let mut rest = Vec::new();
            while let Some((session, _)) = table.pop_first() {
                rest.push(session);
            }
            prop_assert!(rest.iter().eq(model.keys()) && table.chunks.is_empty() && table.totals.is_empty());
        }
    }
}
