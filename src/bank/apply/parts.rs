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

use super::kinds::ShardAccounts;
use super::users::records_contribution;
use super::{Bank, Lock, NewerRules, TxnLock, UserRecords};
use crate::bank::ImageError;
use crate::bank::named::{
    AccountRow, Anchor, KeyUseRecord, MetadataRecord, NamedReservation, SplitState, StoredLock,
    rows_contribution,
};
use crate::bank::numbered::balances::NumberedBalances;
use crate::bank::numbered::keys::{ExpiryClock, KeyEntry};
use crate::bank::numbered::lock::{GeneralRecord, NumberedLock, PlainRecord};
use crate::bank::numbered::reservations::NumberedReservation;
use crate::bank::participant::Participant;
use crate::bank::participant::expired_sessions::span_contribution;
use crate::bank::participant::notes::{SessionNotes, notes_contribution};
use crate::bank::participant::session::SessionState;
use crate::bank::participant::session_table::session_contribution;
use crate::bank::tables::digest::{
    DigestSum, FLOOR, HISTORY_HASH, ISSUED, LINEUP, MORE_SESSIONS, NAMED_HEAD, RULES, TOTAL,
    bytes_contribution, contribution, contribution_of, digest_balances, member_contribution,
};
use crate::bank::tables::hash_table::TableEntry;
use crate::bank::tables::{ImpossibleState, PART_LENGTH_BYTES, StateTable};
use crate::base::codec;
use crate::base::config::Lineup;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{MovedAccounts, Rules, Topology};
use crate::base::types::records::Records;
use crate::base::types::{AccountId, NodeId, Rejoined, Session, ShardId, Slot, SnapshotInfo, TxnId};
use crate::base::vec_map::VecMap;

/// One element of a shard's state, as an image stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ImagePart {
    /// The number of the next session that the shard issues.
    NextSession(u64),
    /// The hash chain over all earlier states. See [`Bank::digest`].
    HistoryHash(u64),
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
    Clock(ExpiryClock),
    /// The idempotency keys in one bucket of their hash table, or as many as fit into a part.
    Keys(Vec<KeyEntry>),
    /// The reservations in one bucket of their hash table, or as many as fit into a part. They are
    /// stored before all locks, because a lock may spend a reservation.
    Reservations(Vec<NumberedReservation>),
    /// The number of numbered accounts in the bank, if it has grown.
    TotalAccounts(u64),
    /// The digest key of an account, and the balances of consecutive accounts from that one on.
    /// They are stored before everything that refers to accounts. An image uses this form only for
    /// accounts that a reshard or `bank grow` has added.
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
    NamedAccounts(u32, Vec<AccountRow>),
    /// Consecutive uses of idempotency keys of named accounts, oldest first.
    NamedKeys(Vec<KeyUseRecord>),
    /// The reservations of named accounts in one bucket of their hash table, or as many as fit into
    /// a part.
    NamedReservations(Vec<NamedReservation>),
    /// The lock of a transaction of named accounts. It is stored after its session and its
    /// reservation.
    LedgerLock(TxnId, Box<StoredLock>),
    Notes(Session, SessionNotes),
    Users(Arc<Records>),
    /// A bank that has never begun to split has no such part.
    SplitState(Box<SplitState>),
    /// The accounts outside their ranges (B6). They are stored after all balances, and before
    /// everything that refers to accounts.
    Moved(BTreeMap<AccountId, ShardId>),
    /// The metadata of some named accounts, in the order of their rows.
    NamedMetadata(Vec<MetadataRecord>),
    /// A shard whose servers have never changed has no such part.
    Lineup(Arc<Lineup>),
}

/// The variant index of [`ImagePart::Rules`]. In the encoding, the level comes directly after it.
const RULES_PART: u32 = 6;

impl ImagePart {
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
    pub(crate) fn decode(bytes: &[u8]) -> Result<ImagePart, ImageError> {
        // The level is checked first, because later releases may add fields to this part, or store
        // unknown parts after it.
        if let Some((kind, [a, b, c, d, ..])) = bytes.split_first_chunk()
            && *kind == RULES_PART.to_le_bytes()
            && let level = u32::from_le_bytes([*a, *b, *c, *d])
            && level > HIGHEST_LEVEL
        {
            return Err(ImageError::NewerRules(NewerRules { level, release: None }));
        }
        match codec::decode(bytes) {
            Ok(ImagePart::Moved(homes)) if homes.len() > MovedAccounts::MAX => {
                Err(ImageError::Impossible("it has too many moved accounts"))
            }
            decoded => decoded.map_err(|error| ImageError::Undecodable(error.to_string())),
        }
    }

    /// The part's contribution to the digest.
    pub(crate) fn contribution(&self) -> u64 {
        match self {
            ImagePart::NextSession(number) => contribution(ISSUED, 0, *number),
            ImagePart::HistoryHash(history_hash) => contribution(HISTORY_HASH, 0, *history_hash),
            ImagePart::Floor(issuer, floor) => contribution(FLOOR, u64::from(issuer.0), *floor),
            ImagePart::Session(session, state) => session_contribution(*session, state),
            ImagePart::Lock(id, record) => record.contribution(*id),
            ImagePart::Member(server, member) => member_contribution(*server, member),
            ImagePart::Lineup(lineup) => {
                let mut bytes = Vec::new();
                codec::encode(lineup, &mut bytes);
                bytes_contribution(contribution(LINEUP, 0, 0), &bytes)
            }
            ImagePart::Rules(rules) => contribution(RULES, u64::from(rules.level), rules.locks as u64),
            ImagePart::Expired(first, last) => span_contribution(*first, *last),
            ImagePart::MoreSessions => contribution(MORE_SESSIONS, 0, 0),
            ImagePart::GeneralLock(id, record) => record.contribution(*id),
            ImagePart::Clock(clock) => clock.contribution(),
            ImagePart::Keys(entries) => {
                entries.iter().map(TableEntry::contribution).collect::<DigestSum>().sum()
            }
            ImagePart::Reservations(all) => {
                all.iter().map(TableEntry::contribution).collect::<DigestSum>().sum()
            }
            ImagePart::TotalAccounts(total) => contribution(TOTAL, 0, *total),
            ImagePart::Balances(first, balances) => digest_balances(*first, balances.iter().copied()),
            ImagePart::LedgerHead { time, head, forgotten } => bytes_contribution(
                contribution_of(contribution(NAMED_HEAD, *time, head.position), *forgotten),
                &head.hash,
            ),
            ImagePart::NamedAccounts(first, rows) => rows_contribution(*first, rows),
            ImagePart::NamedKeys(keys) => {
                keys.iter().map(KeyUseRecord::contribution).collect::<DigestSum>().sum()
            }
            ImagePart::NamedReservations(all) => {
                all.iter().map(TableEntry::contribution).collect::<DigestSum>().sum()
            }
            ImagePart::LedgerLock(id, stored) => stored.lock().contribution(*id),
            ImagePart::Notes(session, notes) => notes_contribution(*session, notes),
            ImagePart::Users(records) => records_contribution(records),
            ImagePart::SplitState(split_state) => split_state.contribution(),
            ImagePart::Moved(homes) => StateTable::contribution(&MovedAccounts::new(homes.clone())),
            ImagePart::NamedMetadata(all) => {
                all.iter().map(MetadataRecord::contribution).collect::<DigestSum>().sum()
            }
        }
    }
}

impl From<(Session, Session)> for ImagePart {
    fn from((first, last): (Session, Session)) -> ImagePart {
        ImagePart::Expired(first, last)
    }
}

impl From<(Session, Arc<SessionState>)> for ImagePart {
    fn from((session, state): (Session, Arc<SessionState>)) -> ImagePart {
        ImagePart::Session(session, state)
    }
}

impl From<(Session, SessionNotes)> for ImagePart {
    fn from((session, notes): (Session, SessionNotes)) -> ImagePart {
        ImagePart::Notes(session, notes)
    }
}

impl From<(TxnId, Lock)> for ImagePart {
    fn from((id, lock): (TxnId, Lock)) -> ImagePart {
        match lock {
            Lock::Numbered(NumberedLock::Plain(record, _)) => ImagePart::Lock(id, record),
            Lock::Numbered(NumberedLock::General(record, _)) => ImagePart::GeneralLock(id, record),
            Lock::Named(record) => ImagePart::LedgerLock(id, Box::new(record.lock(0).to_stored())),
        }
    }
}

impl From<Vec<KeyEntry>> for ImagePart {
    fn from(keys: Vec<KeyEntry>) -> ImagePart {
        ImagePart::Keys(keys)
    }
}

impl From<Vec<NumberedReservation>> for ImagePart {
    fn from(all: Vec<NumberedReservation>) -> ImagePart {
        ImagePart::Reservations(all)
    }
}

impl From<(u32, Vec<AccountRow>)> for ImagePart {
    fn from((first, rows): (u32, Vec<AccountRow>)) -> ImagePart {
        ImagePart::NamedAccounts(first, rows)
    }
}

impl From<Vec<KeyUseRecord>> for ImagePart {
    fn from(uses: Vec<KeyUseRecord>) -> ImagePart {
        ImagePart::NamedKeys(uses)
    }
}

impl From<Vec<NamedReservation>> for ImagePart {
    fn from(all: Vec<NamedReservation>) -> ImagePart {
        ImagePart::NamedReservations(all)
    }
}

impl From<Vec<MetadataRecord>> for ImagePart {
    fn from(all: Vec<MetadataRecord>) -> ImagePart {
        ImagePart::NamedMetadata(all)
    }
}

impl From<Arc<Records>> for ImagePart {
    fn from(records: Arc<Records>) -> ImagePart {
        ImagePart::Users(records)
    }
}

impl From<BTreeMap<AccountId, ShardId>> for ImagePart {
    fn from(homes: BTreeMap<AccountId, ShardId>) -> ImagePart {
        ImagePart::Moved(homes)
    }
}

/// A type-erased [`StateTable`] of a bank, with the same methods.
pub(crate) trait AnyTable: Debug + Send + Sync {
    fn contribution(&self) -> u64;
    fn image_bytes(&self, max_part_bytes: usize) -> u64;
    /// Returns a clone, which an image then drains.
    fn snapshot(&self) -> Box<dyn AnyTable>;
    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(ImagePart)) -> Option<()>;
    fn free_some(&mut self) -> Option<()>;
}

impl<T: StateTable<Part: Into<ImagePart>>> AnyTable for T {
    fn contribution(&self) -> u64 {
        StateTable::contribution(self)
    }

    fn image_bytes(&self, max_part_bytes: usize) -> u64 {
        StateTable::image_bytes(self, max_part_bytes)
    }

    fn snapshot(&self) -> Box<dyn AnyTable> {
        Box::new(self.clone())
    }

    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(ImagePart)) -> Option<()> {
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

impl From<ImpossibleState> for ImageError {
    fn from(ImpossibleState(what): ImpossibleState) -> ImageError {
        ImageError::Impossible(what)
    }
}

impl Bank {
    /// Returns a digest of the whole state and of all earlier states. It is equal on all servers of
    /// a shard that have applied the same slots. Once two servers have differed in any state or
    /// outcome, their digests differ forever, even if their balances become equal again. So servers
    /// that agree at a slot agree at all slots before it.
    pub fn digest(&self) -> u64 {
        let mut digest_sum: DigestSum = self.tables().into_iter().map(AnyTable::contribution).collect();
        self.visit_first_parts(|part| digest_sum.add(part.contribution()));
        for part in self.last_parts() {
            digest_sum.add(part.contribution());
        }
        digest_sum.sum().wrapping_add(self.balances().contribution())
    }

    /// The available balances of the numbered accounts.
    pub(crate) fn balances(&self) -> &NumberedBalances {
        &self.accounts.numbered.balances
    }

    /// Returns the tables in the order in which an image stores them.
    pub(in crate::bank) fn tables(&self) -> [&dyn AnyTable; 12] {
        let Participant { sessions, locks, notes, .. } = &self.participant;
        let (expired, known) = sessions.tables();
        let (rows, named_keys, holds) = self.ledger().tables();
        let reservations = self.reservations().table();
        let moved = self.account_map().moved();
        let keys = &self.keys().table;
        let metadata = self.ledger().metadata();
        [
            moved,
            expired,
            reservations,
            known,
            rows,
            named_keys,
            holds,
            locks,
            keys,
            notes,
            &self.users,
            metadata,
        ]
    }

    /// Returns the few parts that an image stores before the tables. Apart from the first two, a
    /// part that still has its initial value is left out, so that the states of old logs keep their
    /// digests.
    pub(in crate::bank) fn first_parts(&self) -> impl Iterator<Item = ImagePart> + '_ {
        let mut parts = Vec::new();
        self.visit_first_parts(|part| parts.push(part.clone()));
        parts.into_iter()
    }

    /// Calls `visit` with each of the [first parts](Bank::first_parts). Every slot needs their
    /// digest, and an iterator would spend more time on moving them.
    pub(in crate::bank) fn visit_first_parts(&self, mut visit: impl FnMut(&ImagePart)) {
        visit(&ImagePart::NextSession(self.sessions().next_number()));
        visit(&ImagePart::HistoryHash(self.history_hash));
        if self.rules() != Rules::FIRST {
            visit(&ImagePart::Rules(self.rules()));
        }
        if self.sessions().issues_more() {
            visit(&ImagePart::MoreSessions);
        }
        let clock = self.keys().clock();
        if clock != ExpiryClock::default() {
            visit(&ImagePart::Clock(clock));
        }
        let ledger = self.ledger();
        let time = ledger.time();
        if time > 0 {
            visit(&ImagePart::LedgerHead { time, head: ledger.head(), forgotten: ledger.forgotten() });
        }
        if let Some(split_state) = ledger.split_state_part() {
            visit(&ImagePart::SplitState(Box::new(split_state)));
        }
        for (issuer, floor) in self.sessions().floors() {
            visit(&ImagePart::Floor(issuer, floor));
        }
        if let Some(total) = self.balances().grown_total() {
            visit(&ImagePart::TotalAccounts(total));
        }
    }

    /// Returns the few parts that an image stores after the tables.
    pub(in crate::bank) fn last_parts(&self) -> impl Iterator<Item = ImagePart> + '_ {
        let disks = self.disks.iter().map(|(server, disk)| ImagePart::Member(*server, *disk));
        disks.chain(self.lineup.clone().map(ImagePart::Lineup))
    }

    /// Creates a bank without any part. [`Bank::restore`] and [`Bank::complete`] fill it from an
    /// image.
    pub(in crate::bank) fn blank(topology: Topology, shard: ShardId) -> Bank {
        Bank {
            topology,
            shard,
            participant: Participant::new(shard, topology.clusters),
            accounts: ShardAccounts::new(topology, shard),
            users: UserRecords::default(),
            disks: VecMap::new(),
            lineup: None,
            history_hash: 0,
            applied: Slot::ZERO,
        }
    }

    /// Adds the next part of an image to the state. A duplicate part leads to a digest that
    /// [`Bank::complete`] refuses.
    ///
    /// # Errors
    ///
    /// Fails if no valid state has this part together with the earlier ones.
    pub(in crate::bank) fn restore(&mut self, part: ImagePart) -> Result<(), ImageError> {
        let Participant { rules, sessions, notes, .. } = &mut self.participant;
        let ShardAccounts { numbered, named } = &mut self.accounts;
        match part {
            ImagePart::HistoryHash(history_hash) => self.history_hash = history_hash,
            ImagePart::Member(server, member) => _ = self.disks.insert(server, member),
            ImagePart::Lineup(lineup) if lineup.is_possible() => self.lineup = Some(lineup),
            ImagePart::Lineup(_) => return Err(ImageError::Impossible("its servers form no cluster")),
            ImagePart::Users(records) => _ = self.users.merge(&records),
            ImagePart::Rules(stored) => {
                *rules = stored;
                numbered.rules = stored;
            }
            ImagePart::NextSession(number) => sessions.restore_next_number(number)?,
            ImagePart::MoreSessions => sessions.restore_more_sessions(),
            ImagePart::Floor(issuer, floor) => sessions.restore_floor(issuer, floor),
            ImagePart::Expired(first, last) => sessions.restore_expired(first, last),
            ImagePart::Session(session, state) => sessions.restore_session(session, state),
            ImagePart::Notes(session, all) => notes.restore(session, &all)?,
            ImagePart::TotalAccounts(total) => numbered.balances.restore_total(total),
            ImagePart::Balances(_, all) => numbered.balances.restore(&all)?,
            ImagePart::Moved(homes) => {
                numbered.balances.restore_moved(MovedAccounts::new(homes));
                if !numbered.balances.is_complete() {
                    return Err(ImageError::Impossible("it lacks the balances of moved accounts"));
                }
            }
            ImagePart::Clock(clock) => numbered.keys.restore_clock(clock),
            ImagePart::Keys(entries) => {
                for entry in entries {
                    numbered.keys.table.insert(entry);
                }
            }
            ImagePart::Reservations(all) => numbered.reservations.restore(&all, &numbered.balances)?,
            ImagePart::LedgerHead { time, head, forgotten } => named.restore_head(time, head, forgotten),
            ImagePart::SplitState(split_state) => named.restore_split_state(*split_state),
            ImagePart::NamedAccounts(first, rows) => named.restore_accounts(first, &rows)?,
            ImagePart::NamedKeys(uses) => named.restore_keys(&uses)?,
            ImagePart::NamedReservations(all) => named.restore_reservations(all)?,
            ImagePart::NamedMetadata(all) => named.restore_metadata(all)?,
            ImagePart::Lock(id, record) => {
                let lock = numbered.plain_lock(record).ok_or(ImageError::Lock(id))?;
                if !numbered.restore_lock(&lock) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Numbered(lock))?;
            }
            ImagePart::GeneralLock(id, record) => {
                let lock = numbered.general_lock(record).ok_or(ImageError::Lock(id))?;
                if !numbered.restore_lock(&lock) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Numbered(lock))?;
            }
            ImagePart::LedgerLock(id, stored) => {
                if !named.restore_lock(stored.lock()) {
                    return Err(ImageError::Lock(id));
                }
                self.restore_lock(id, Lock::Named(stored.lock().to_record()))?;
            }
        }
        Ok(())
    }

    /// Adds a lock from an image to the table, after its accounts have accepted it. Fails if `id`
    /// has a lock already, or if its register is not an in-doubt YES.
    fn restore_lock(&mut self, id: TxnId, lock: Lock) -> Result<(), ImageError> {
        let is_first = self.locks().get(&id).is_none();
        if !is_first || !self.sessions().is_in_doubt(id, TxnLock::only(&lock).fingerprint()) {
            return Err(ImageError::Lock(id));
        }
        self.participant.locks.insert(id, lock);
        Ok(())
    }

    /// Finishes the restoration from an image, and checks that the state has the digest of the
    /// snapshot (P4).
    pub(in crate::bank) fn complete(&mut self, info: SnapshotInfo) -> Result<(), ImageError> {
        self.participant.locks.flush();
        self.applied = info.slot;
        if !self.balances().is_complete() {
            return Err(ImageError::Impossible("it has the wrong number of accounts"));
        }
        if self.digest() != info.digest {
            return Err(ImageError::Impossible("a part of it is missing, out of place, or comes twice"));
        }
        Ok(())
    }
}
