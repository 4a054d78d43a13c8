//! The state that one shard keeps for the transactions of one session, so that each takes effect at
//! most once (B3).
//!
//! A session has one byte per sequence number, in a ring buffer that starts at the session's
//! low-water *mark*, below which all transactions are finished. For a transaction across shards,
//! this byte *is* the write-once vote register of T1. For a transfer inside the shard, it is the
//! recorded outcome.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize, Serializer};

use crate::bank::command::Fingerprint;
use crate::bank::participant::client_ids::FingerprintMap;
use crate::bank::participant::{KeyAnswer, TxnStatus};
use crate::bank::tables::digest::{FINGERPRINT, REGISTER, contribution, stem};
use crate::base::config::limits::SESSION_WINDOW;
use crate::base::types::{Reason, Session, TxnId, Value};
use crate::calls::client_id_window;

/// A recorded outcome or vote. `Empty` means that no decided block has set the register yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Register {
    Empty,
    Committed,
    /// The transfer aborted inside the shard, or the vote is NO.
    No(Reason),
    Yes,
    YesCommitted,
    YesAborted,
    /// The transaction pays nobody, because of its idempotency key. See [`KeyAnswer`].
    Keyed(KeyAnswer),
    /// The vote is NO for the cause in the transaction's note.
    Declined,
}

impl Register {
    #[inline]
    pub(crate) fn code(self) -> u8 {
        self.status().map_or(0, TxnStatus::code)
    }

    #[inline]
    fn try_from_code(code: u8) -> Option<Register> {
        Some(match code {
            0 => Register::Empty,
            0x40 => Register::Committed,
            0x41 => Register::Yes,
            0x42 => Register::YesCommitted,
            0x43 => Register::YesAborted,
            0x4b => Register::Declined,
            _ => match KeyAnswer::from_code(code) {
                Some(answer) => Register::Keyed(answer),
                None => Register::No(Reason::from_code(code)?),
            },
        })
    }

    #[inline]
    fn from_code(code: u8) -> Register {
        Register::try_from_code(code).expect("B3: the ring holds what `code` wrote")
    }

    /// Returns the response to a retry, or `None` if the register is empty.
    #[inline]
    pub(crate) fn status(self) -> Option<TxnStatus> {
        Some(match self {
            Register::Empty => return None,
            Register::Committed => TxnStatus::Committed,
            Register::No(reason) => TxnStatus::Aborted(reason),
            Register::Yes => TxnStatus::Yes,
            Register::YesCommitted => TxnStatus::YesCommitted,
            Register::YesAborted => TxnStatus::YesAborted,
            Register::Keyed(answer) => TxnStatus::Keyed(answer),
            Register::Declined => TxnStatus::Declined,
        })
    }
}

/// The state of one session in one shard.
#[derive(PartialEq, Eq, Hash, Debug, Deserialize)]
#[serde(try_from = "SessionImage")]
pub(crate) struct SessionState {
    mark: u64,
    /// The number of sequence numbers, counted from the mark, that transfers and prepares may use.
    window: u64,
    /// Registers of the sequence numbers from `mark` on. Registers beyond the end of the ring are
    /// empty.
    ring: VecDeque<u8>,
    /// The fingerprints of the transactions with client-chosen ids. The register of such a
    /// transaction belongs to its id together with its fingerprint.
    fingerprints: FingerprintMap,
    /// The registers beyond the window, at most `window` of them. Only fences and outcomes may set
    /// them.
    overflow: BTreeMap<u64, u8>,
    /// Whether the session is closed, so that every empty register is permanently treated as a NO
    /// (T7).
    closed: bool,
    /// Whether clients choose the ids of all transactions in this session. It is set only in the
    /// shard that issued the session.
    has_client_ids: bool,
}

/// A snapshot shares a session until a slot changes it, and that slot has to wait for the copy.
/// This `clone` copies the ring in bulk, whereas a derived one would copy the registers of a
/// `VecDeque` one by one.
impl Clone for SessionState {
    fn clone(&self) -> SessionState {
        let (front, back) = self.ring.as_slices();
        // The spare capacity keeps the next register from causing another copy.
        let mut ring = VecDeque::with_capacity(self.ring.len() + 32);
        ring.extend(front);
        ring.extend(back);
        SessionState {
            ring,
            fingerprints: self.fingerprints.clone(),
            overflow: self.overflow.clone(),
            ..*self
        }
    }
}

impl SessionState {
    pub(crate) fn new(window: u64) -> SessionState {
        let ring = VecDeque::new();
        let fingerprints = FingerprintMap::default();
        let overflow = BTreeMap::new();
        SessionState { mark: 1, window, ring, fingerprints, overflow, closed: false, has_client_ids: false }
    }

    pub(crate) fn has_client_ids(&self) -> bool {
        self.has_client_ids
    }

    pub(crate) fn set_has_client_ids(&mut self) {
        self.has_client_ids = true;
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    pub(crate) fn close(&mut self) {
        self.closed = true;
    }

    /// Returns all registers that are not empty, with their sequence numbers.
    pub(crate) fn registers(&self) -> impl Iterator<Item = (u64, Register)> + '_ {
        let ring = (self.mark..).zip(&self.ring).filter(|(_, code)| **code != 0);
        let overflow = self.overflow.iter().map(|(seq, code)| (*seq, code));
        ring.chain(overflow).map(|(seq, code)| (seq, Register::from_code(*code)))
    }

    #[inline]
    pub(crate) fn mark(&self) -> u64 {
        self.mark
    }

    /// Whether a transfer or prepare with this sequence number may set a register.
    #[inline]
    pub(crate) fn in_window(&self, seq: u64) -> bool {
        seq < self.mark + self.window
    }

    /// Whether a client may choose this sequence number. Transactions with client-chosen ids take
    /// more memory, so their window is smaller.
    pub(crate) fn in_client_id_window(&self, seq: u64) -> bool {
        seq < self.mark + client_id_window(self.window)
    }

    /// The fingerprint of the transaction to which a register belongs, if a client chose its id.
    pub(crate) fn fingerprint(&self, seq: u64) -> Option<Fingerprint> {
        self.fingerprints.get(seq)
    }

    pub(crate) fn fingerprints(&self) -> impl Iterator<Item = (u64, Fingerprint)> + '_ {
        self.fingerprints.iter()
    }

    /// Binds the register of `seq` to the transaction with the given fingerprint.
    pub(crate) fn set_fingerprint(&mut self, seq: u64, fingerprint: Fingerprint) {
        self.fingerprints.insert(seq, fingerprint);
    }

    /// Whether a fence or an outcome may set the register of this sequence number. No request waits
    /// forever for a free register beyond the window: the client's oldest transaction is always
    /// inside the window, and a closed session needs no registers.
    #[inline]
    pub(crate) fn has_space_for(&self, seq: u64) -> bool {
        self.in_window(seq) || (self.overflow.len() as u64) < self.window
    }

    /// Returns the register of `seq`, which must not be below the mark.
    #[inline]
    pub(crate) fn get(&self, seq: u64) -> Register {
        let code = match self.ring.get((seq - self.mark) as usize) {
            Some(code) => *code,
            None => self.overflow.get(&seq).copied().unwrap_or(0),
        };
        Register::from_code(code)
    }

    /// Sets the register of `seq`, which must not be below the mark, and returns the previous
    /// value.
    #[inline(always)]
    pub(crate) fn set(&mut self, seq: u64, register: Register) -> Register {
        let index = (seq - self.mark) as usize;
        if let Some(code) = self.ring.get_mut(index) {
            return Register::from_code(std::mem::replace(code, register.code()));
        }
        // Most sequence numbers are used in ascending order.
        if index == self.ring.len() && self.in_window(seq) {
            self.ring.push_back(register.code());
            return Register::Empty;
        }
        self.set_beyond_ring(seq, register)
    }

    /// Like [`SessionState::set`], for a register after a gap or beyond the window.
    fn set_beyond_ring(&mut self, seq: u64, register: Register) -> Register {
        let before = self.get(seq);
        if self.in_window(seq) {
            self.ring.resize((seq - self.mark) as usize, 0);
            self.ring.push_back(register.code());
        } else {
            self.overflow.insert(seq, register.code());
        }
        before
    }

    /// Whether transfers or prepares may set the registers of all `seqs`, and no register inside
    /// the window is set from `seqs.start` on.
    #[inline]
    pub(crate) fn is_unused(&self, seqs: &Range<u64>) -> bool {
        !self.closed && seqs.start >= self.mark + self.ring.len() as u64 && self.in_window(seqs.end - 1)
    }

    /// Sets the registers of `seqs`, which must be [unused](SessionState::is_unused).
    #[inline]
    pub(crate) fn append(&mut self, seqs: &Range<u64>, register: Register) {
        assert!(self.is_unused(seqs), "T1: a register is written once");
        self.ring.resize((seqs.start - self.mark) as usize, 0);
        self.ring.resize((seqs.end - self.mark) as usize, register.code());
    }

    pub(crate) fn set_window(&mut self, window: u64) {
        self.window = window;
        self.refill();
    }

    /// The number of YES votes without an outcome.
    pub(crate) fn in_doubt_count(&self) -> usize {
        self.registers().filter(|(_, register)| *register == Register::Yes).count()
    }

    /// Returns the size in bytes of this session in an image, minus the size of a session without
    /// registers.
    pub(crate) fn image_bytes(&self) -> usize {
        let fingerprint = size_of::<(u64, Fingerprint)>();
        let overflow = size_of::<u64>() + 1;
        self.ring.len() + fingerprint * self.fingerprints.len() + overflow * self.overflow.len()
    }

    /// Moves the mark up to `mark`, but never past an in-doubt YES (T7). Calls `forget` for the
    /// registers that are dropped, which may be empty, in ranges of equal registers. A register
    /// with a fingerprint is passed as a range of its own.
    pub(crate) fn advance(
        &mut self,
        mark: u64,
        mut forget: impl FnMut(Range<u64>, Register, Option<Fingerprint>),
    ) {
        while self.mark < mark && !self.ring.is_empty() {
            // Iterating over a slice is much faster than over the ring. The next iteration of the
            // outer loop handles the part that wraps around.
            let (codes, _) = self.ring.as_slices();
            let codes = &codes[..(mark - self.mark).min(codes.len() as u64) as usize];
            let mut passed = 0;
            while let Some(&code) = codes.get(passed).filter(|code| **code != Register::Yes.code()) {
                let seq = self.mark + passed as u64;
                let (count, fingerprint) = match self.fingerprints.is_empty() {
                    true => (equal_codes(&codes[passed..]), None),
                    false => (1, self.fingerprints.remove(seq)),
                };
                forget(seq..seq + count as u64, Register::from_code(code), fingerprint);
                passed += count;
            }
            let is_in_doubt = passed < codes.len();
            self.ring.drain(..passed);
            self.mark += passed as u64;
            self.refill();
            if is_in_doubt {
                return;
            }
        }
        while self.mark < mark {
            // The ring is empty, so the mark may jump up to the first in-doubt YES beyond the
            // window.
            let next = self.overflow.first_key_value().map(|(seq, code)| (*seq, Register::from_code(*code)));
            match next {
                Some((seq, Register::Yes)) if seq < mark => {
                    self.mark = seq;
                    break;
                }
                Some((seq, register)) if seq < mark => {
                    self.overflow.pop_first();
                    forget(seq..seq + 1, register, self.fingerprints.remove(seq));
                    self.mark = seq + 1;
                }
                _ => self.mark = mark,
            }
        }
        self.refill();
        // Release the memory that a single burst has allocated.
        if self.ring.capacity() > 256 && self.ring.len() < self.ring.capacity() / 4 {
            self.ring.shrink_to(self.ring.len() * 2);
        }
    }

    /// Moves the registers that have come inside the window from `overflow` into the ring.
    fn refill(&mut self) {
        while let Some((seq, _)) = self.overflow.first_key_value() {
            let seq = *seq;
            if !self.in_window(seq) {
                return;
            }
            let code = self.overflow.remove(&seq).expect("B3: the key was just read");
            let index = (seq - self.mark) as usize;
            if index >= self.ring.len() {
                self.ring.resize(index + 1, 0);
            }
            self.ring[index] = code;
        }
    }
}

/// Returns the number of codes at the front that equal the first one. It compares eight bytes at a
/// time.
fn equal_codes(codes: &[u8]) -> usize {
    let in_words = 8 * codes.as_chunks().0.iter().take_while(|word| **word == [codes[0]; 8]).count();
    in_words + codes[in_words..].iter().take_while(|code| **code == codes[0]).count()
}

/// The serialized form of a session. It omits the window, which each server configures.
#[derive(Serialize, Deserialize)]
struct SessionImage {
    mark: u64,
    ring: Value,
    fingerprints: Vec<(u64, Fingerprint)>,
    overflow: Vec<(u64, u8)>,
    closed: bool,
    has_client_ids: bool,
}

impl Serialize for SessionState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ring: Vec<u8> = self.ring.iter().copied().collect();
        let overflow = self.overflow.iter().map(|(seq, code)| (*seq, *code)).collect();
        let SessionState { mark, closed, has_client_ids, .. } = *self;
        let fingerprints = self.fingerprints.iter().collect();
        SessionImage { mark, ring: Value(ring.into()), fingerprints, overflow, closed, has_client_ids }
            .serialize(serializer)
    }
}

/// Builds a session with the default window.
///
/// # Errors
///
/// Fails if the image is not that of a valid session.
impl TryFrom<SessionImage> for SessionState {
    type Error = &'static str;

    fn try_from(image: SessionImage) -> Result<SessionState, &'static str> {
        let SessionImage { mark, ring, fingerprints, overflow, closed, has_client_ids } = image;
        let known = |code: &u8| Register::try_from_code(*code).is_some();
        let beyond = |seq: &u64| *seq >= mark + ring.len() as u64;
        if mark == 0 || mark > 1 << 63 || !ring.0.iter().all(known) {
            return Err("no such register");
        }
        if !overflow.iter().all(|(seq, code)| beyond(seq) && known(code)) {
            return Err("no such register beside the ring");
        }
        let ring = ring.0.iter().copied().collect();
        let overflow = overflow.into_iter().collect();
        let fingerprints = fingerprints.into_iter().collect();
        let state = SessionState {
            mark,
            window: SESSION_WINDOW,
            ring,
            fingerprints,
            overflow,
            closed,
            has_client_ids,
        };
        if state.fingerprints.iter().any(|(seq, _)| seq < mark || state.get(seq) == Register::Empty) {
            return Err("a fingerprint without a register");
        }
        Ok(state)
    }
}

pub(crate) fn register_stem(session: Session, register: Register) -> u64 {
    stem(REGISTER | u64::from(register.code()) << 8, session.0)
}

pub(crate) fn fingerprint_contribution(id: TxnId, Fingerprint([a, b, c]): Fingerprint) -> u64 {
    let whose = contribution(FINGERPRINT, id.session.0, id.seq);
    contribution(whose, contribution(FINGERPRINT, a, b), c)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A simple model of [`SessionState`], without ring and window.
    #[derive(Default)]
    struct Model {
        mark: u64,
        registers: BTreeMap<u64, Register>,
    }

    impl Model {
        fn advance(&mut self, mark: u64) -> Vec<(u64, Register)> {
            let in_doubt =
                self.registers.iter().find(|(_, r)| **r == Register::Yes).map_or(mark, |(seq, _)| *seq);
            self.mark = self.mark.max(mark.min(in_doubt));
            let kept = self.registers.split_off(&self.mark);
            std::mem::replace(&mut self.registers, kept).into_iter().collect()
        }
    }

    /// `docs/reference/configuration.md` states how much memory an idle session takes.
    #[test]
    fn an_idle_session_takes_little_memory() {
        assert!(size_of::<SessionState>() <= 112);
        let mut state = SessionState::new(SESSION_WINDOW);
        for seq in 1..=SESSION_WINDOW {
            state.set(seq, Register::Committed);
        }
        state.advance(SESSION_WINDOW - 9, |_, _, _| ());
        assert!(state.ring.capacity() <= 256, "{}", state.ring.capacity());
        assert_eq!((state.registers().count(), state.get(SESSION_WINDOW)), (10, Register::Committed));
    }

    /// The interesting distances from the mark: close to it, and around the ends of the first
    /// windows.
    fn distance() -> impl Strategy<Value = u64> {
        (0u64..3, 0u64..8)
            .prop_map(|(windows, near)| (windows * SESSION_WINDOW + near).saturating_sub(windows.min(1) * 4))
    }

    fn register() -> impl Strategy<Value = Register> {
        prop_oneof![
            Just(Register::No(Reason::NoQuorum)),
            Just(Register::Committed),
            Just(Register::Yes),
            Just(Register::YesCommitted),
            Just(Register::YesAborted),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        /// B3, T7: a register keeps its value until the mark passes it, wherever it is stored, and
        /// the mark never passes an in-doubt YES.
        #[cfg_attr(feature = "full", test)]
        fn registers_are_kept_up_to_the_mark_and_no_longer(
            steps in prop::collection::vec((distance(), prop::option::weighted(0.7, register())), 1..40)
        ) {
            let mut state = SessionState::new(SESSION_WINDOW);
            let mut model = Model { mark: 1, ..Model::default() };
            for (distance, register) in steps {
                let seq = model.mark + distance;
                match register {
                    Some(register) => {
                        let before = model.registers.insert(seq, register).unwrap_or(Register::Empty);
                        prop_assert_eq!(state.set(seq, register), before);
                    }
                    None => {
                        let mut forgotten = Vec::new();
                        state.advance(seq, |seqs, register, _| {
                            if register != Register::Empty {
                                forgotten.extend(seqs.map(|seq| (seq, register)));
                            }
                        });
                        prop_assert_eq!(forgotten, model.advance(seq));
                    }
                }
                prop_assert_eq!(state.mark(), model.mark);
                for seq in model.registers.keys().copied().chain(model.mark..model.mark + 8) {
                    let register = model.registers.get(&seq).copied().unwrap_or(Register::Empty);
                    prop_assert_eq!(state.get(seq), register, "of {}", seq);
                }
                for distance in [0, SESSION_WINDOW - 1, SESSION_WINDOW, 2 * SESSION_WINDOW] {
                    prop_assert_eq!(state.in_window(model.mark + distance), distance < SESSION_WINDOW);
                }
                // The window bounds the memory, so the ring never outgrows it.
                prop_assert!(state.ring.len() as u64 <= SESSION_WINDOW);
                prop_assert!(state.overflow.keys().all(|seq| !state.in_window(*seq)));
            }
        }
    }
}
