//! The lock of an in-doubt transaction of numbered accounts, and the counts and sums of the locks
//! on each account.
//!
//! [`LockTable`](crate::bank::LockTable) finds a lock by its transaction, not by its account.
//! Nearly all locked accounts have only one lock, and the account itself has a bit that says that
//! it is locked. Among millions of accounts, each access to a table would be another cache miss, so
//! only accounts with several locks have a count.
//!
//! The sums are needed only when a locked account is read, or when a debit exceeds the available
//! balance. They are computed then, and kept up to date only for a while, so that other work does
//! not pay for them.
//!
//! The counts and sums are derived from the locks, so they are part of neither the digest nor an
//! image.

use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::slice;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use crate::bank::command::{Fingerprint, TxnRange};
use crate::bank::participant::Lock;
use crate::bank::participant::locks::plain_contribution;
use crate::bank::tables::digest::{GENERAL_LOCK, LOCK, contribution, contribution_of, fold, halves, stem};
use crate::bank::tables::part_bytes;
use crate::base::hash::DenseMap;
use crate::base::types::{Session, ShardId, Transfer, TxnId};

/// The net effect of a transaction on one numbered account of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct NumberedLeg {
    /// The index of the account in the shard's array.
    pub index: usize,
    /// Positive for a credit, negative for a debit. It is never `i64::MIN`.
    pub change: i64,
}

impl NumberedLeg {
    #[inline]
    pub(crate) fn is_debit(self) -> bool {
        self.change < 0
    }

    #[inline]
    pub(crate) fn amount(self) -> u64 {
        self.change.unsigned_abs()
    }
}

/// The lock of an in-doubt YES vote: the legs that the outcome applies, and a record with the data
/// that a recoverer needs. Images and digests use a short record for plain transfers (a single
/// transfer without an idempotency key), and a general record for all other transactions.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NumberedLock {
    Plain(PlainRecord, NumberedLeg),
    General(Arc<GeneralRecord>, Arc<[NumberedLeg]>),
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
    /// The transfers that concern an account of this shard.
    pub transfers: Vec<Transfer>,
    pub participants: Vec<ShardId>,
    /// The fingerprint of the whole transaction, if a client chose the id.
    pub fingerprint: Option<Fingerprint>,
    /// The hash of the transaction's idempotency key, if the key belongs to this shard.
    pub key: Option<u128>,
}

impl PlainRecord {
    pub(crate) fn contribution(&self, id: TxnId) -> u64 {
        plain_contribution(stem(LOCK, id.session.0), id.seq, self.hash())
    }

    #[inline]
    fn hash(&self) -> u64 {
        let Transfer { from, to, amount } = self.transfer;
        let [a, b] = self.participants.map(|shard| u64::from(shard.0));
        let how = u64::from(self.has_client_id) << 32 | a << 16 | b;
        // A simple sum of these fields could be the same for different locks.
        fold(fold(from.0, to.0), fold(amount.unsigned_abs(), how))
    }
}

impl GeneralRecord {
    /// Returns the size of a record in an image. The lock quota makes votes depend on it (Q3).
    pub(super) fn image_bytes(
        transfers: usize,
        participants: usize,
        has_fingerprint: bool,
        has_key: bool,
    ) -> u64 {
        /// The header of the part, the id, two lengths, and two flags.
        const FIXED_BYTES: usize = 8 + 16 + 2 * 8 + 2;
        let lists = transfers * size_of::<Transfer>() + participants * size_of::<ShardId>();
        let options = usize::from(has_fingerprint) * size_of::<Fingerprint>()
            + usize::from(has_key) * size_of::<u128>();
        (FIXED_BYTES + lists + options) as u64
    }

    pub(crate) fn contribution(&self, id: TxnId) -> u64 {
        let GeneralRecord { transfers, participants, fingerprint, key } = self;
        let numbers =
            transfers.iter().map(|t| Fingerprint::from(*t)).chain(*fingerprint).flat_map(|three| three.0);
        let sizes = [transfers.len() as u64, participants.len() as u64];
        let key = key.iter().flat_map(|key| halves(*key));
        let shards = participants.iter().map(|shard| u64::from(shard.0));
        let fields = sizes.into_iter().chain(key).chain(shards).chain(numbers);
        fields.fold(contribution(GENERAL_LOCK, id.session.0, id.seq), contribution_of)
    }
}

impl NumberedLock {
    #[inline]
    pub(in crate::bank) fn legs(&self) -> &[NumberedLeg] {
        match self {
            NumberedLock::Plain(_, leg) => slice::from_ref(leg),
            NumberedLock::General(_, legs) => legs,
        }
    }

    /// The transfers that concern this shard.
    #[inline]
    pub(in crate::bank) fn transfers(&self) -> &[Transfer] {
        match self {
            NumberedLock::Plain(record, _) => slice::from_ref(&record.transfer),
            NumberedLock::General(record, _) => &record.transfers,
        }
    }

    /// The hash of the transaction's idempotency key, if the key belongs to this shard.
    #[inline]
    pub(in crate::bank) fn key(&self) -> Option<u128> {
        if let NumberedLock::General(record, _) = self { record.key } else { None }
    }
}

impl Lock for NumberedLock {
    fn participants(&self) -> &[ShardId] {
        match self {
            NumberedLock::Plain(record, _) => &record.participants,
            NumberedLock::General(record, _) => &record.participants,
        }
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        match self {
            NumberedLock::Plain(record, _) => record.has_client_id.then_some(record.transfer.into()),
            NumberedLock::General(record, _) => record.fingerprint,
        }
    }

    #[inline(always)]
    fn plain_hash(&self) -> Option<u64> {
        if let NumberedLock::Plain(record, _) = self { Some(record.hash()) } else { None }
    }

    fn part(&self, _: Range<usize>) -> NumberedLock {
        self.clone()
    }

    fn contribution(&self, _: usize, ids: TxnRange) -> u64 {
        let id = ids.id(ids.first);
        match self {
            NumberedLock::Plain(record, _) => record.contribution(id),
            NumberedLock::General(record, _) => record.contribution(id),
        }
    }

    fn image_bytes(&self, _: Range<usize>) -> u64 {
        let id = TxnId { session: Session(0), seq: 0 };
        match self {
            NumberedLock::Plain(record, _) => part_bytes(&(id, record)),
            NumberedLock::General(record, _) => GeneralRecord::image_bytes(
                record.transfers.len(),
                record.participants.len(),
                record.fingerprint.is_some(),
                record.key.is_some(),
            ),
        }
    }
}

type ByAccount<T> = DenseMap<usize, T>;

/// The sums over all transactions in doubt on one account.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct LockSums {
    locks: u32,
    /// The money that they take from the account if they commit.
    pub debits: u64,
    /// The money that they add if they commit. The payers' balances may not have been checked yet,
    /// so this sum may exceed all money in the bank.
    pub credits: u128,
}

/// The sums of each account that has any locks.
#[derive(Clone, Debug)]
struct SumTable {
    accounts: ByAccount<LockSums>,
    /// The number of further changes after which this table is dropped.
    changes_left: usize,
}

impl SumTable {
    fn add(&mut self, leg: NumberedLeg) {
        let sums = self.accounts.entry(leg.index).or_default();
        sums.locks += 1;
        if leg.is_debit() {
            sums.debits += leg.amount();
        } else {
            sums.credits += u128::from(leg.amount());
        }
    }

    fn remove(&mut self, leg: NumberedLeg) {
        let Entry::Occupied(mut entry) = self.accounts.entry(leg.index) else {
            unreachable!("T5: a lock ends once");
        };
        let sums = entry.get_mut();
        sums.locks -= 1;
        if sums.locks == 0 {
            entry.remove();
        } else if leg.is_debit() {
            sums.debits -= leg.amount();
        } else {
            sums.credits -= u128::from(leg.amount());
        }
    }
}

/// The sums are kept up to date for this many changes per leg that they were computed from, plus
/// [`MIN_KEPT`] changes. Recomputing them then costs only a fraction of what these changes cost.
const KEPT_PER_LEG: usize = 8;
const MIN_KEPT: usize = 4096;

/// The locked accounts of a shard, by index.
#[derive(Clone, Default, Debug)]
pub(crate) struct LockedAccounts {
    /// For each account with several locks, the number of locks beyond the first one.
    extra_locks: ByAccount<u32>,
    /// Empty unless sums were requested recently.
    sums: OnceLock<SumTable>,
}

/// Always equal, because this table is derived from the locks, which are compared themselves.
impl PartialEq for LockedAccounts {
    fn eq(&self, _: &LockedAccounts) -> bool {
        true
    }
}

impl Eq for LockedAccounts {}

impl Hash for LockedAccounts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl LockedAccounts {
    /// Adds a leg of a lock. `was_locked` says whether the leg's account has another lock already.
    #[inline]
    pub(crate) fn add(&mut self, leg: NumberedLeg, was_locked: bool) {
        if was_locked {
            *self.extra_locks.entry(leg.index).or_default() += 1;
        }
        if let Some(sums) = self.sums_to_change() {
            sums.add(leg);
        }
    }

    /// Removes a leg of a lock, and returns whether it was the last one on its account.
    #[inline]
    pub(crate) fn remove(&mut self, leg: NumberedLeg) -> bool {
        if let Some(sums) = self.sums_to_change() {
            sums.remove(leg);
        }
        if self.extra_locks.is_empty() {
            return true;
        }
        let Some(more) = self.extra_locks.get_mut(&leg.index) else { return true };
        *more -= 1;
        if *more == 0 {
            self.extra_locks.remove(&leg.index);
        }
        false
    }

    #[inline]
    fn sums_to_change(&mut self) -> Option<&mut SumTable> {
        if self.sums.get_mut()?.changes_left == 0 {
            self.sums.take();
        }
        let sums = self.sums.get_mut()?;
        sums.changes_left -= 1;
        Some(sums)
    }

    /// Returns the number of locks on the account at `index`, which must be locked.
    pub(crate) fn count(&self, index: usize) -> u32 {
        1 + self.extra_locks.get(&index).copied().unwrap_or_default()
    }

    /// Returns the sums of all locks on the account at `index`. `all` yields the legs of all locks,
    /// and is consumed only if the sums have to be recomputed.
    pub(crate) fn sums(&self, index: usize, all: impl Iterator<Item = NumberedLeg>) -> LockSums {
        let compute = || {
            let mut sums = SumTable { accounts: ByAccount::default(), changes_left: MIN_KEPT };
            for leg in all {
                sums.add(leg);
                sums.changes_left += KEPT_PER_LEG;
            }
            sums
        };
        self.sums.get_or_init(compute).accounts.get(&index).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;

    #[test]
    fn a_general_record_has_the_size_of_its_encoding() {
        let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 3 };
        for n in 0..8 {
            let record = GeneralRecord {
                transfers: vec![transfer; n],
                participants: vec![ShardId(1); n / 3],
                fingerprint: (n % 2 == 0).then_some(transfer.into()),
                key: (n < 4).then_some(7),
            };
            let encoded = part_bytes(&(TxnId { session: Session(1), seq: 1 }, &record));
            assert_eq!(NumberedLock::General(record.into(), [].into()).image_bytes(0..1), encoded);
        }
    }

    fn leg(index: usize, change: i64) -> NumberedLeg {
        NumberedLeg { index, change }
    }

    /// A list of legs that must not be read.
    fn unread() -> impl Iterator<Item = NumberedLeg> {
        std::iter::from_fn(|| panic!("this looks at all locks"))
    }

    #[test]
    fn an_account_is_locked_until_its_last_transaction_ends() {
        let most = leg(7, i64::MAX);
        let legs = [leg(7, -5), most, most, most, leg(8, 1)];
        for asks in [false, true] {
            let mut locked = LockedAccounts::default();
            locked.add(legs[0], false);
            if asks {
                assert_eq!(locked.sums(7, legs[..1].iter().copied()).debits, 5);
            }
            for leg in &legs[1..] {
                locked.add(*leg, leg.index == 7);
            }
            let credits = i64::MAX as u128;
            assert_eq!(
                locked.sums(7, legs.into_iter()),
                LockSums { locks: 4, debits: 5, credits: 3 * credits }
            );
            assert!(legs[..3].iter().all(|leg| !locked.remove(*leg)));
            assert_eq!(locked.sums(7, unread()), LockSums { locks: 1, debits: 0, credits });
            assert!(legs[3..].iter().all(|leg| locked.remove(*leg)));
            let is_empty = locked.sums.get().is_some_and(|sums| sums.accounts.is_empty());
            assert!(is_empty && locked.extra_locks.is_empty(), "no account stays without a lock");
        }
    }

    #[test]
    fn one_query_does_not_slow_down_locks_forever() {
        let mut locked = LockedAccounts::default();
        locked.add(leg(7, -5), false);
        locked.sums(7, [leg(7, -5)].into_iter());
        for _ in 0..MIN_KEPT {
            locked.add(leg(8, -1), false);
            locked.remove(leg(8, -1));
        }
        assert!(locked.sums.get().is_none());
        assert_eq!(locked.sums(7, [leg(7, -5)].into_iter()).debits, 5);
    }
}
