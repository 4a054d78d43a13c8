//! The lock of an in-doubt transaction of numbered accounts.

use std::ops::Range;
use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::command::Fingerprint;
use crate::bank::participant::Lock;
use crate::bank::participant::plain_locks::plain_contribution;
use crate::bank::tables::digest::{GENERAL_LOCK, LOCK, contribution, contribution_of, fold, halves, stem};
use crate::bank::tables::part_bytes;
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

    fn contribution(&self, _: usize, id: TxnId) -> u64 {
        match self {
            NumberedLock::Plain(record, _) => record.contribution(id),
            NumberedLock::General(record, _) => record.contribution(id),
        }
    }

    fn image_bytes(&self, _: usize) -> u64 {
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
            assert_eq!(NumberedLock::General(record.into(), [].into()).image_bytes(0), encoded);
        }
    }
}
