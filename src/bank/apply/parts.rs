//! The state of a shard, as a sequence of [`ImagePart`]s.
//!
//! The digest is the sum of one contribution for each part (P4). An image, the serialized state in
//! a snapshot, stores the parts one after the other. Both are derived from the lists in this file.
//! A new table needs a variant of `ImagePart`, an entry in [`Bank::tables`] and a line in
//! [`Bank::restore`].

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::kinds::Accounts;
use super::users::records_share;
use super::{Bank, Lock, NewerRules, UserRecords};
use crate::bank::ImageError;
use crate::bank::named::{Anchor, Growth, KeyUse, LedgerLock, NamedReservation, Row, rows_share};
use crate::bank::numbered::balances::Balances;
use crate::bank::numbered::keys::{Clock, KeyEntry};
use crate::bank::numbered::lock::{GeneralRecord, NumberedLock, PlainRecord};
use crate::bank::numbered::reservations::Reservation;
use crate::bank::participant::Participant;
use crate::bank::participant::expired_sessions::span_share;
use crate::bank::participant::notes::{SessionNotes, notes_share};
use crate::bank::participant::session::SessionState;
use crate::bank::participant::session_table::session_share;
use crate::bank::tables::digest::{
    FLOOR, ISSUED, MORE_SESSIONS, NAMED_HEAD, RULES, Shares, TOTAL, TRAIL, bytes_share, digest_balances,
    member_share, share, share_of,
};
use crate::bank::tables::hash_table::Entry;
use crate::bank::tables::{Impossible, PART_LENGTH_BYTES, StateTable};
use crate::base::codec;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Rules, Topology};
use crate::base::types::records::Records;
use crate::base::types::{NodeId, Rejoined, Session, ShardId, Slot, SnapshotInfo, TxnId};

/// One element of a shard's state, as an image stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Part {
    /// The number of the next session that the shard issues.
    NextSession(u64),
    /// The hash chain over all earlier states. See [`Bank::digest`].
    Trail(u64),
    /// An issuer, and the number below which its unknown sessions have expired (T7).
    Floor(ShardId, u64),
    Session(Session, Arc<SessionState>),
    /// The lock of a plain transfer. It is stored after its session.
    Lock(TxnId, PlainRecord),
    Member(NodeId, Rejoined),
    /// Stored before all locks. A bank with the rules of level 0 has no such part.
    Rules(Rules),
    /// The first and the last session of a span of expired sessions (T7).
    Expired(Session, Session),
    /// The shard uses the extended capacity for its sessions.
    MoreSessions,
    /// The lock of any other transaction of numbered accounts. It is stored after its session.
    GeneralLock(TxnId, Arc<GeneralRecord>),
    Clock(Clock),
    /// The idempotency keys in one bucket of their hash table, or as many as fit into a part.
    Keys(Vec<KeyEntry>),
    /// The reservations in one bucket of their hash table, or as many as fit into a part. They are
    /// stored before all locks, because a lock may spend a reservation.
    Reservations(Vec<Reservation>),
    /// The number of numbered accounts in the bank, if it has grown.
    TotalAccounts(u64),
    /// The digest key of an account, and the balances of consecutive accounts from that one on.
    /// They are stored before everything that refers to accounts. An image uses this form only for
    /// accounts that `bank grow` has added.
    Balances(u64, Vec<u64>),
    /// The time of the shard, the end of its journal, and the journal position before which it has
    /// forgotten keys. This part is absent while the time is 0.
    LedgerHead {
        time: u64,
        head: Anchor,
        forgotten: u64,
    },
    /// The position of a named account, and consecutive rows from that position on. They are stored
    /// before everything that refers to them.
    NamedAccounts(u32, Arc<Vec<Row>>),
    /// Consecutive uses of idempotency keys of named accounts, oldest first.
    LastingKeys(Vec<KeyUse>),
    /// The reservations of named accounts in one bucket of their hash table, or as many as fit into
    /// a part.
    NamedReservations(Vec<NamedReservation>),
    /// The lock of a transaction of named accounts. It is stored after its session and its
    /// reservation.
    LedgerLock(TxnId, Arc<LedgerLock>),
    Notes(Session, Arc<SessionNotes>),
    Users(Arc<Records>),
    /// A bank that has never begun to split has no such part.
    Growth(Box<Growth>),
}

/// The variant index of [`ImagePart::Rules`]. In the encoding, the level comes directly after it.
const RULES_PART: u32 = 6;

impl Part {
    /// Appends the length of the encoded part to an image, and then the part.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len() + PART_LENGTH_BYTES;
        out.resize(start, 0);
        codec::encode(self, out);
        let length = (out.len() - start) as u32;
        out[start - PART_LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
    }

    /// The number of bytes that [`ImagePart::encode`] appends.
    pub(crate) fn bytes(&self) -> u64 {
        (PART_LENGTH_BYTES + codec::encoded_len(self)) as u64
    }

    /// Decodes a part. `bytes` does not include the length prefix.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid part, or if only a later release can read them.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Part, ImageError> {
        // The level is checked first, because later releases may add fields to this part, or store
        // unknown parts after it.
        if let Some((kind, [a, b, c, d, ..])) = bytes.split_first_chunk()
            && *kind == RULES_PART.to_le_bytes()
            && let level = u32::from_le_bytes([*a, *b, *c, *d])
            && level > HIGHEST_LEVEL
        {
            return Err(ImageError::NewerRules(NewerRules { level, release: None }));
        }
        codec::decode(bytes).map_err(|error| ImageError::Undecodable(error.to_string()))
    }

    /// The part's contribution to the digest.
    pub(crate) fn share(&self) -> u64 {
        match self {
            Part::NextSession(number) => share(ISSUED, 0, *number),
            Part::Trail(trail) => share(TRAIL, 0, *trail),
            Part::Floor(issuer, floor) => share(FLOOR, u64::from(issuer.0), *floor),
            Part::Session(session, state) => session_share(*session, state),
            Part::Lock(id, record) => record.share(*id),
            Part::Member(server, member) => member_share(*server, member),
            Part::Rules(rules) => share(RULES, u64::from(rules.level), rules.locks as u64),
            Part::Expired(first, last) => span_share(*first, *last),
            Part::MoreSessions => share(MORE_SESSIONS, 0, 0),
            Part::GeneralLock(id, record) => record.share(*id),
            Part::Clock(clock) => clock.share(),
            Part::Keys(entries) => entries.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::Reservations(all) => all.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::TotalAccounts(total) => share(TOTAL, 0, *total),
            Part::Balances(first, balances) => digest_balances(*first, balances.iter().copied()),
            Part::LedgerHead { time, head, forgotten } => {
                bytes_share(share_of(share(NAMED_HEAD, *time, head.position), *forgotten), &head.hash)
            }
            Part::NamedAccounts(first, rows) => rows_share(*first, rows),
            Part::LastingKeys(keys) => keys.iter().map(KeyUse::share).collect::<Shares>().sum(),
            Part::NamedReservations(all) => all.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::LedgerLock(id, record) => record.share(*id),
            Part::Notes(session, notes) => notes_share(*session, notes),
            Part::Users(records) => records_share(records),
            Part::Growth(growth) => growth.share(),
        }
    }
}

impl From<(Session, Session)> for Part {
    fn from((first, last): (Session, Session)) -> Part {
        Part::Expired(first, last)
    }
}

impl From<(Session, Arc<SessionState>)> for Part {
    fn from((session, state): (Session, Arc<SessionState>)) -> Part {
        Part::Session(session, state)
    }
}

impl From<(Session, Arc<SessionNotes>)> for Part {
    fn from((session, notes): (Session, Arc<SessionNotes>)) -> Part {
        Part::Notes(session, notes)
    }
}

impl From<(TxnId, Lock)> for Part {
    fn from((id, lock): (TxnId, Lock)) -> Part {
        match lock {
            Lock::Numbered(NumberedLock::Plain(record, _)) => Part::Lock(id, record),
            Lock::Numbered(NumberedLock::General(record, _)) => Part::GeneralLock(id, record),
            Lock::Named(record) => Part::LedgerLock(id, record),
        }
    }
}

impl From<Vec<KeyEntry>> for Part {
    fn from(keys: Vec<KeyEntry>) -> Part {
        Part::Keys(keys)
    }
}

impl From<Vec<Reservation>> for Part {
    fn from(all: Vec<Reservation>) -> Part {
        Part::Reservations(all)
    }
}

impl From<(u32, Arc<Vec<Row>>)> for Part {
    fn from((first, rows): (u32, Arc<Vec<Row>>)) -> Part {
        Part::NamedAccounts(first, rows)
    }
}

impl From<Vec<KeyUse>> for Part {
    fn from(uses: Vec<KeyUse>) -> Part {
        Part::LastingKeys(uses)
    }
}

impl From<Vec<NamedReservation>> for Part {
    fn from(all: Vec<NamedReservation>) -> Part {
        Part::NamedReservations(all)
    }
}

impl From<Arc<Records>> for Part {
    fn from(records: Arc<Records>) -> Part {
        Part::Users(records)
    }
}

/// A type-erased [`StateTable`] of a bank, with the same methods.
pub(crate) trait AnyTable: Debug + Send + Sync {
    fn share(&self) -> u64;
    fn image_bytes(&self, max_part_bytes: usize) -> u64;
    /// Returns a clone, which an image then drains.
    fn snapshot(&self) -> Box<dyn AnyTable>;
    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Part)) -> Option<()>;
    fn free_some(&mut self) -> Option<()>;
}

impl<T: StateTable<Part: Into<Part>>> AnyTable for T {
    fn share(&self) -> u64 {
        StateTable::share(self)
    }

    fn image_bytes(&self, max_part_bytes: usize) -> u64 {
        StateTable::image_bytes(self, max_part_bytes)
    }

    fn snapshot(&self) -> Box<dyn AnyTable> {
        Box::new(self.clone())
    }

    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Part)) -> Option<()> {
        StateTable::pop_parts(self, max_part_bytes, &mut |part| write(part.into()))
    }

    fn free_some(&mut self) -> Option<()> {
        StateTable::free_some(self)
    }
}

impl Clone for Box<dyn AnyTable> {
    fn clone(&self) -> Box<dyn AnyTable> {
        (**self).snapshot()
    }
}

impl From<Impossible> for ImageError {
    fn from(Impossible(what): Impossible) -> ImageError {
        ImageError::Impossible(what)
    }
}

impl Bank {
    /// Returns a digest of the whole state and of all earlier states. It is equal on all servers of
    /// a shard that have applied the same slots. Once two servers have differed in any state or
    /// outcome, their digests differ forever, even if their balances become equal again. So servers
    /// that agree at a slot agree at all slots before it.
    pub fn digest(&self) -> u64 {
        let mut shares: Shares = self.tables().into_iter().map(AnyTable::share).collect();
        for part in self.first_parts().chain(self.last_parts()) {
            shares.add(part.share());
        }
        shares.sum().wrapping_add(self.balances().share())
    }

    pub(crate) fn balances(&self) -> &Balances {
        &self.accounts.numbered.balances
    }

    /// Returns the tables in the order in which an image stores them.
    pub(in crate::bank) fn tables(&self) -> [&dyn AnyTable; 10] {
        let Participant { sessions, locks, notes, .. } = &self.participant;
        let (expired, known) = sessions.tables();
        let (rows, lasting_keys, holds) = self.ledger().tables();
        let reservations = self.reservations().table();
        [
            expired,
            reservations,
            known,
            rows,
            lasting_keys,
            holds,
            locks,
            &self.keys().table,
            notes,
            &self.users,
        ]
    }

    /// Returns the few parts that an image stores before the tables. A part that still has its
    /// initial value is left out, so that the states of old logs keep their digests.
    pub(in crate::bank) fn first_parts(&self) -> impl Iterator<Item = Part> + '_ {
        let clock = self.keys().clock();
        let ledger = self.ledger();
        let head =
            Part::LedgerHead { time: ledger.time(), head: ledger.head(), forgotten: ledger.forgotten() };
        let numbers = [
            Some(Part::NextSession(self.sessions().next_number())),
            Some(Part::Trail(self.trail)),
            (self.rules() != Rules::FIRST).then_some(Part::Rules(self.rules())),
            self.sessions().issues_more().then_some(Part::MoreSessions),
            (clock != Clock::default()).then_some(Part::Clock(clock)),
            (ledger.time() > 0).then_some(head),
            ledger.growth_part().map(|growth| Part::Growth(Box::new(growth))),
        ];
        let floors = self.sessions().floors().map(|(issuer, floor)| Part::Floor(issuer, floor));
        numbers
            .into_iter()
            .flatten()
            .chain(floors)
            .chain(self.balances().grown_total().map(Part::TotalAccounts))
    }

    /// Returns the few parts that an image stores after the tables.
    pub(in crate::bank) fn last_parts(&self) -> impl Iterator<Item = Part> + '_ {
        self.members.iter().map(|(server, member)| Part::Member(*server, *member))
    }

    /// Creates a bank without any part. [`Bank::restore`] and [`Bank::complete`] fill it from an
    /// image.
    pub(in crate::bank) fn blank(topology: Topology, shard: ShardId) -> Bank {
        Bank {
            topology,
            shard,
            highest_level: HIGHEST_LEVEL,
            participant: Participant::new(shard, topology.clusters),
            accounts: Accounts::new(topology, shard),
            users: UserRecords::default(),
            members: BTreeMap::new(),
            trail: 0,
            applied: Slot::ZERO,
        }
    }

    /// Adds the next part of an image to the state. A duplicate part leads to a digest that
    /// [`Bank::complete`] refuses.
    ///
    /// # Errors
    ///
    /// Fails if no valid state has this part together with the earlier ones.
    pub(in crate::bank) fn restore(&mut self, part: Part) -> Result<(), ImageError> {
        let Participant { rules, sessions, notes, .. } = &mut self.participant;
        let Accounts { numbered, named } = &mut self.accounts;
        match part {
            Part::Trail(trail) => self.trail = trail,
            Part::Member(server, member) => _ = self.members.insert(server, member),
            Part::Users(records) => _ = self.users.merge(&records),
            Part::Rules(stored) => {
                *rules = stored;
                numbered.rules = stored;
            }
            Part::NextSession(number) => sessions.restore_next_number(number)?,
            Part::MoreSessions => sessions.restore_more_sessions(),
            Part::Floor(issuer, floor) => sessions.restore_floor(issuer, floor),
            Part::Expired(first, last) => sessions.restore_expired(first, last),
            Part::Session(session, state) => sessions.restore_session(session, state),
            Part::Notes(session, all) => notes.restore(session, &all)?,
            Part::TotalAccounts(total) => numbered.balances.restore_total(total),
            Part::Balances(_, all) => numbered.balances.restore(&all)?,
            Part::Clock(clock) => numbered.keys.restore_clock(clock),
            Part::Keys(entries) => {
                for entry in entries {
                    numbered.keys.table.insert(entry);
                }
            }
            Part::Reservations(all) => numbered.reservations.restore(&all, &numbered.balances)?,
            Part::LedgerHead { time, head, forgotten } => named.restore_head(time, head, forgotten),
            Part::Growth(growth) => named.restore_growth(*growth),
            Part::NamedAccounts(first, rows) => named.restore_accounts(first, &rows)?,
            Part::LastingKeys(uses) => named.restore_keys(&uses)?,
            Part::NamedReservations(all) => named.restore_reservations(all)?,
            Part::Lock(id, record) => {
                let lock = numbered.plain_lock(record).ok_or(ImageError::Lock(id))?;
                if !numbered.restore_lock(&lock) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Numbered(lock))?;
            }
            Part::GeneralLock(id, record) => {
                let lock = numbered.general_lock(record).ok_or(ImageError::Lock(id))?;
                if !numbered.restore_lock(&lock) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Numbered(lock))?;
            }
            Part::LedgerLock(id, record) => {
                if !named.restore_lock(&record) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Named(record))?;
            }
        }
        Ok(())
    }

    /// Adds a lock from an image to the table, after its accounts have accepted it. Fails if `id`
    /// has a lock already, or if its register is not an undecided YES.
    fn restore_lock(&mut self, id: TxnId, lock: Lock) -> Result<(), ImageError> {
        let is_first = self.locks().get(&id).is_none();
        if !is_first || !self.sessions().is_undecided(id, lock.name()) {
            return Err(ImageError::Lock(id));
        }
        self.participant.locks.insert(id, lock);
        Ok(())
    }

    /// Finishes the restoration from an image, and checks that the state has the digest of the
    /// snapshot (P4).
    pub(in crate::bank) fn complete(&mut self, cut: SnapshotInfo) -> Result<(), ImageError> {
        self.participant.locks.flush();
        self.applied = cut.slot;
        if !self.balances().is_complete() {
            return Err(ImageError::Impossible("it has the wrong number of accounts"));
        }
        if self.digest() != cut.digest {
            return Err(ImageError::Impossible("a part of it is missing, out of place, or comes twice"));
        }
        Ok(())
    }
}
