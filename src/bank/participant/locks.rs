//! The lock table: the locks of undecided YES votes (T5), by transaction.
//!
//! Equal contents have equal representations in memory, so derived comparisons and hashes work.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::Fingerprint;
use crate::bank::apply::part::{Part, StateTable};
use crate::bank::named::LedgerLock;
use crate::bank::tables::digest::{GENERAL_LOCK, LOCK, Shares, fold, halves, share, share_of, stem};
use crate::bank::tables::seq_map::SeqMap;
use crate::base::codec;
use crate::base::config::limits::LOCK_BYTES;
use crate::base::types::{AccountId, Session, ShardId, Transfer, TxnId};

/// An account of either kind, as a lock refers to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AccountRef {
    Numbered(AccountId),
    /// The position of a named account in its shard.
    Named(u32),
}

impl From<AccountId> for AccountRef {
    fn from(account: AccountId) -> AccountRef {
        AccountRef::Numbered(account)
    }
}

/// The net effect of a transaction on one numbered account of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leg {
    /// The position of the account in the shard.
    pub index: usize,
    /// Positive for a credit, negative for a debit. It is never `i64::MIN`.
    pub change: i64,
}

impl Leg {
    #[inline]
    pub(crate) fn is_debit(self) -> bool {
        self.change < 0
    }

    #[inline]
    pub(crate) fn amount(self) -> u64 {
        self.change.unsigned_abs()
    }
}

/// An undecided YES: the legs that its outcome applies, and what recovery needs to know.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Lock(Form);

/// Images and digests have a short record for plain transfers, a general one for all other
/// transactions of numbered accounts, and one for those of named accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Form {
    Plain(PlainRecord, Leg),
    General(Arc<GeneralRecord>, Arc<[Leg]>),
    Ledger(Arc<LedgerLock>),
}

/// The stored form of a lock for a plain transfer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PlainRecord {
    pub transfer: Transfer,
    pub participants: [ShardId; 2],
    /// Whether a client chose the id. The transfer is then part of the transaction's identity.
    pub has_client_id: bool,
}

/// The stored form of a lock for any other transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct GeneralRecord {
    /// Those transfers that concern an account of this shard.
    pub transfers: Vec<Transfer>,
    pub participants: Vec<ShardId>,
    /// The name of the whole transaction, if a client chose the id.
    pub name: Option<Fingerprint>,
    /// The hash of its key, if this shard remembers that.
    pub key: Option<u128>,
}

impl PlainRecord {
    /// The encoded size of such a record.
    fn image_bytes() -> u64 {
        let transfer = Transfer { from: AccountId(0), to: AccountId(0), amount: 0 };
        let record = PlainRecord { transfer, participants: [ShardId(0); 2], has_client_id: false };
        Part::Lock(TxnId { session: Session(0), seq: 0 }, record).bytes()
    }

    pub(crate) fn share(&self, id: TxnId) -> u64 {
        self.share_with(stem(LOCK, id.session.0), id.seq)
    }

    #[inline]
    fn share_with(&self, stem: u64, seq: u64) -> u64 {
        let Transfer { from, to, amount } = self.transfer;
        let [a, b] = self.participants.map(|shard| u64::from(shard.0));
        let how = u64::from(self.has_client_id) << 32 | a << 16 | b;
        // A plain sum of these fields would be the same for different locks.
        let what = fold(fold(from.0, to.0), fold(amount.unsigned_abs(), how));
        share_of(share_of(stem, seq), what)
    }
}

impl GeneralRecord {
    pub(crate) fn share(&self, id: TxnId) -> u64 {
        let GeneralRecord { transfers, participants, name, key } = self;
        let numbers = transfers.iter().map(|t| Fingerprint::from(*t)).chain(*name).flat_map(|three| three.0);
        let sizes = [transfers.len() as u64, participants.len() as u64];
        let key = key.iter().flat_map(|key| halves(*key));
        let shards = participants.iter().map(|shard| u64::from(shard.0));
        let fields = sizes.into_iter().chain(key).chain(shards).chain(numbers);
        fields.fold(share(GENERAL_LOCK, id.session.0, id.seq), share_of)
    }
}

impl Lock {
    #[inline]
    pub(crate) fn plain(record: PlainRecord, leg: Leg) -> Lock {
        Lock(Form::Plain(record, leg))
    }

    pub(crate) fn general(record: Arc<GeneralRecord>, legs: &[Leg]) -> Lock {
        Lock(Form::General(record, legs.into()))
    }

    pub(crate) fn of_ledger(record: Arc<LedgerLock>) -> Lock {
        Lock(Form::Ledger(record))
    }

    /// The record, if the transaction is one of named accounts. It then has no legs or transfers of
    /// the other kind.
    #[inline]
    pub fn ledger(&self) -> Option<&LedgerLock> {
        if let Form::Ledger(record) = &self.0 { Some(record) } else { None }
    }

    /// Whether the transaction came in a block of its own, not in a batch of plain transfers.
    #[inline]
    pub(crate) fn is_general(&self) -> bool {
        matches!(self.0, Form::General(..))
    }

    #[inline]
    pub(crate) fn legs(&self) -> &[Leg] {
        match &self.0 {
            Form::Plain(_, leg) => slice::from_ref(leg),
            Form::General(_, legs) => legs,
            Form::Ledger(_) => &[],
        }
    }

    /// The transfers that concern this shard.
    #[inline]
    pub fn transfers(&self) -> &[Transfer] {
        match &self.0 {
            Form::Plain(record, _) => slice::from_ref(&record.transfer),
            Form::General(record, _) => &record.transfers,
            Form::Ledger(_) => &[],
        }
    }

    /// All accounts of these transfers, those of other shards included.
    pub fn accounts(&self) -> impl Iterator<Item = AccountId> + '_ {
        self.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to])
    }

    /// Those accounts, and the named accounts that it locks in this shard.
    pub(crate) fn account_refs(&self) -> impl Iterator<Item = AccountRef> + '_ {
        let named = self.ledger().into_iter().flat_map(|lock| &lock.legs);
        self.accounts().map(AccountRef::Numbered).chain(named.map(|leg| AccountRef::Named(leg.position)))
    }

    pub(crate) fn participants(&self) -> &[ShardId] {
        match &self.0 {
            Form::Plain(record, _) => &record.participants,
            Form::General(record, _) => &record.participants,
            Form::Ledger(record) => &record.participants,
        }
    }

    /// The name of the transaction, if a client chose its id.
    pub fn name(&self) -> Option<Fingerprint> {
        match &self.0 {
            Form::Plain(record, _) => record.has_client_id.then_some(record.transfer.into()),
            Form::General(record, _) => record.name,
            Form::Ledger(_) => None,
        }
    }

    /// The hash of the transaction's key, if this shard remembers that.
    #[inline]
    pub fn key(&self) -> Option<u128> {
        match &self.0 {
            Form::Plain(..) | Form::Ledger(_) => None,
            Form::General(record, _) => record.key,
        }
    }

    /// Names the quota against which the lock counts: each set of participants has one.
    fn quota(&self) -> u64 {
        self.participants().iter().fold(0, |all, shard| share_of(all, shard.0.into()))
    }

    /// The size of its part. Building one for each transfer would cost two atomic operations.
    #[inline]
    fn image_bytes(&self, id: TxnId) -> u64 {
        let Some(record) = self.ledger() else { return self.part(id).bytes() };
        let variant = 0_u32;
        let bytes = (Part::LENGTH_BYTES + codec::encoded_len(&(variant, id, record))) as u64;
        debug_assert_eq!(bytes, self.part(id).bytes());
        bytes
    }

    pub(crate) fn part(&self, id: TxnId) -> Part {
        match &self.0 {
            Form::Plain(record, _) => Part::Lock(id, *record),
            Form::General(record, _) => Part::GeneralLock(id, record.clone()),
            Form::Ledger(record) => Part::LedgerLock(id, record.clone()),
        }
    }
}

/// Every undecided YES of a shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct LockTable {
    /// The locks of plain transfers, for sessions with at least one. Snapshots share those of each
    /// session with the living state until they change.
    sessions: BTreeMap<Session, Arc<SeqMap<Lock>>>,
    /// The session that changed last. It stays out of `sessions` until [`LockTable::flush`].
    active: Option<Active>,
    plain_len: usize,
    /// All other locks, their number, and the bytes that they take in an image.
    general: BTreeMap<Session, SeqMap<General>>,
    general_len: usize,
    general_bytes: u64,
    /// These bytes by [`Lock::quota`].
    quota_bytes: BTreeMap<u64, u64>,
    shares: Shares,
}

/// Such a lock, with its share of the digest and its size in an image.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct General {
    lock: Lock,
    share: u64,
    bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Active {
    session: Session,
    locks: SeqMap<Lock>,
    stem: u64,
    /// The chunk of the last lock that was added or removed, and of the last one that was peeked
    /// at.
    cursor: usize,
    peek_cursor: usize,
}

impl LockTable {
    pub fn len(&self) -> usize {
        self.plain_len + self.general_len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, id: &TxnId) -> Option<&Lock> {
        self.plain_of(id.session)
            .and_then(|locks| locks.get(id.seq, &mut 0))
            .or_else(|| Some(&self.general.get(&id.session)?.get(id.seq, &mut 0)?.lock))
    }

    /// All locks: first those of plain transfers, then general ones. Between two slots, each
    /// kind is in order of ids.
    pub fn iter(&self) -> impl Iterator<Item = (TxnId, &Lock)> {
        let sessions = self.sessions.iter().map(|(session, locks)| (*session, &**locks));
        let sessions = sessions.chain(self.active.iter().map(|active| (active.session, &active.locks)));
        let plain = sessions.flat_map(|(session, locks)| locks.iter(session));
        let general = self.general.iter().flat_map(|(session, locks)| locks.iter(*session));
        plain.chain(general.map(|(id, general)| (id, &general.lock)))
    }

    /// The legs of all locks.
    pub(crate) fn legs(&self) -> impl Iterator<Item = Leg> {
        self.iter().flat_map(|(_, lock)| lock.legs()).copied()
    }

    /// Whether a session has anything in doubt here.
    pub(crate) fn has(&self, session: Session) -> bool {
        self.plain_of(session).is_some_and(|locks| !locks.is_empty()) || self.general.contains_key(&session)
    }

    /// Whether this general lock stays within [`LOCK_BYTES`].
    pub(crate) fn has_room(&self, id: TxnId, lock: &Lock) -> bool {
        self.general_bytes + lock.image_bytes(id) <= LOCK_BYTES
    }

    /// Whether the locks with these participants take no more room than stays free (Q3). Those that
    /// wait for one shard thus leave half of the table to the others.
    pub(crate) fn is_within_quota(&self, id: TxnId, lock: &Lock, table_bytes: u64) -> bool {
        let own = self.quota_bytes.get(&lock.quota()).copied().unwrap_or_default();
        self.general_bytes + own + 2 * lock.image_bytes(id) <= table_bytes
    }

    /// Adds the lock of a transaction that has none. Inlining lets a plain lock be built in place.
    #[inline(always)]
    pub(crate) fn insert(&mut self, id: TxnId, lock: Lock) {
        let Lock(Form::Plain(record, leg)) = lock else { return self.insert_general(id, lock) };
        let Active { locks, stem, cursor, .. } = self.activate(id.session);
        let share = record.share_with(*stem, id.seq);
        locks.insert(id.seq, cursor, || Lock::plain(record, leg));
        self.shares.add(share);
        self.plain_len += 1;
    }

    fn insert_general(&mut self, id: TxnId, lock: Lock) {
        let share = lock.ledger().map_or_else(|| lock.part(id).share(), |record| record.share(id));
        let bytes = lock.image_bytes(id);
        self.shares.add(share);
        self.general_bytes += bytes;
        *self.quota_bytes.entry(lock.quota()).or_default() += bytes;
        self.general_len += 1;
        let locks = self.general.entry(id.session).or_default();
        locks.insert(id.seq, &mut locks.last_cursor(), || General { lock, share, bytes });
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, id: TxnId) -> Option<Lock> {
        let Active { locks, stem, cursor, .. } = self.activate(id.session);
        let Some(lock) = locks.remove(id.seq, cursor) else { return self.remove_general(id) };
        let Lock(Form::Plain(record, leg)) = lock else { unreachable!("other locks are kept apart") };
        let share = record.share_with(*stem, id.seq);
        self.shares.remove(share);
        self.plain_len -= 1;
        Some(Lock::plain(record, leg))
    }

    fn remove_general(&mut self, id: TxnId) -> Option<Lock> {
        let locks = self.general.get_mut(&id.session)?;
        let General { lock, share, bytes } = locks.remove(id.seq, &mut 0)?;
        if locks.is_empty() {
            self.general.remove(&id.session);
        }
        self.general_len -= 1;
        self.shares.remove(share);
        self.general_bytes -= bytes;
        if let Entry::Occupied(mut own) = self.quota_bytes.entry(lock.quota()) {
            *own.get_mut() -= bytes;
            if *own.get() == 0 {
                own.remove();
            }
        }
        Some(lock)
    }

    fn pop_general(&mut self) -> Option<(TxnId, Lock)> {
        let (session, locks) = self.general.first_key_value()?;
        let (id, _) = locks.iter(*session).next()?;
        Some((id, self.remove_general(id)?))
    }

    /// The locks of named accounts among these transactions of one session.
    pub(crate) fn of_ledger(&self, ids: Range<TxnId>) -> impl Iterator<Item = &LedgerLock> + Clone {
        let locks = self.general.get(&ids.start.session);
        let mut cursor = 0;
        (ids.start.seq..ids.end.seq).filter_map(move |seq| locks?.get(seq, &mut cursor)?.lock.ledger())
    }

    /// The lock of a plain transfer. This is fast for consecutive ids.
    #[inline]
    pub(crate) fn peek(&mut self, id: TxnId) -> Option<&Lock> {
        let Active { locks, peek_cursor, .. } = self.activate(id.session);
        locks.get(id.seq, peek_cursor)
    }

    /// Ends a series of changes. Until then, equal tables may compare as different.
    pub(crate) fn flush(&mut self) {
        if let Some(Active { session, locks, .. }) = self.active.take()
            && !locks.is_empty()
        {
            self.sessions.insert(session, Arc::new(locks));
        }
    }

    fn plain_of(&self, session: Session) -> Option<&SeqMap<Lock>> {
        match &self.active {
            Some(active) if active.session == session => Some(&active.locks),
            _ => self.sessions.get(&session).map(|locks| &**locks),
        }
    }

    #[inline]
    fn activate(&mut self, session: Session) -> &mut Active {
        if self.active.as_ref().is_none_or(|active| active.session != session) {
            self.switch_to(session);
        }
        self.active.as_mut().expect("a session was just made active")
    }

    #[cold]
    fn switch_to(&mut self, session: Session) {
        self.flush();
        let locks = self.sessions.remove(&session).map(Arc::unwrap_or_clone).unwrap_or_default();
        self.active = Some(Active { session, locks, stem: stem(LOCK, session.0), cursor: 0, peek_cursor: 0 });
    }
}

impl StateTable for LockTable {
    fn share(&self) -> u64 {
        self.shares.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        self.plain_len as u64 * PlainRecord::image_bytes() + self.general_bytes
    }

    fn snapshot(&self) -> Box<dyn StateTable> {
        Box::new(self.clone())
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Part)) -> Option<()> {
        let Some((session, locks)) = self.sessions.pop_first() else {
            return self.pop_general().map(|(id, lock)| write(lock.part(id)));
        };
        locks.iter(session).for_each(|(id, lock)| write(lock.part(id)));
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.sessions.pop_first().map(drop).or_else(|| self.pop_general().map(drop))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Every third amount gives a general lock.
    fn lock(amount: i64) -> Lock {
        let (transfer, participants) =
            (Transfer { from: AccountId(1), to: AccountId(9), amount }, [1, 2].map(ShardId));
        let leg = Leg { index: 0, change: -amount };
        if amount % 3 != 0 {
            return Lock::plain(PlainRecord { transfer, participants, has_client_id: amount % 2 == 0 }, leg);
        }
        let record = GeneralRecord {
            transfers: vec![transfer],
            participants: participants.into(),
            name: None,
            key: None,
        };
        Lock::general(record.into(), &[leg])
    }

    /// Clients never reach this sequence number, but a snapshot from another server may claim it.
    #[test]
    fn the_last_sequence_has_none_behind_it() {
        let (id, mut locks) =
            (TxnId { session: Session::new(ShardId(1), 1), seq: u64::MAX }, LockTable::default());
        locks.insert(id, lock(1));
        assert!(locks.iter().eq([(id, &lock(1))]));
    }

    proptest! {
        /// The locks behave like a map. Equal contents are equal in memory whatever the order of
        /// changes, and no empty chunk is left behind.
        #[test]
        fn locks_are_a_map(
            steps in prop::collection::vec((1u64..4, 0u64..40, prop::option::weighted(0.6, 1i64..9)), 0..200)
        ) {
            let (mut locks, mut model) = (LockTable::default(), BTreeMap::new());
            for (number, seq, amount) in steps {
                let id = TxnId { session: Session::new(ShardId(1), number), seq };
                prop_assert_eq!(locks.remove(id), model.remove(&id));
                if let Some(lock) = amount.map(lock) {
                    locks.insert(id, lock.clone());
                    model.insert(id, lock);
                }
                prop_assert_eq!((locks.len(), locks.iter().count()), (model.len(), model.len()));
                prop_assert_eq!(locks.get(&id), model.get(&id));
                prop_assert_eq!(locks.has(id.session), model.keys().any(|other| other.session == id.session));
            }
            locks.flush();
            let mut all: Vec<_> = model.iter().map(|(id, lock)| (*id, lock)).collect();
            all.sort_by_key(|(_, lock)| lock.is_general());
            prop_assert!(locks.iter().eq(all));
            let mut anew = LockTable::default();
            model.into_iter().rev().for_each(|(id, lock)| anew.insert(id, lock));
            anew.flush();
            prop_assert_eq!(anew, locks);
        }
    }
}
