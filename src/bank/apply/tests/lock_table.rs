//! Compares the lock table with a map.

use proptest::prelude::*;

use std::collections::BTreeMap;

use crate::bank::numbered::lock::{GeneralRecord, NumberedLeg, NumberedLock, PlainRecord};
use crate::bank::{Lock, LockTable};
use crate::base::types::{AccountId, Session, ShardId, Transfer, TxnId};

/// Every third amount gives a general lock.
fn lock(amount: i64) -> Lock {
    let transfer = Transfer { from: AccountId(1), to: AccountId(9), amount };
    let participants = [1, 2].map(ShardId);
    let leg = NumberedLeg { index: 0, change: -amount };
    if amount % 3 != 0 {
        return NumberedLock::Plain(
            PlainRecord { transfer, participants, has_client_id: amount % 2 == 0 },
            leg,
        )
        .into();
    }
    let record = GeneralRecord {
        transfers: vec![transfer],
        participants: participants.into(),
        fingerprint: None,
        key: None,
    };
    NumberedLock::General(record.into(), [leg].into()).into()
}

/// Clients never reach this sequence number, but a snapshot from another server may claim it.
#[test]
fn the_last_sequence_has_none_after_it() {
    let id = TxnId { session: Session::new(ShardId(1), 1), seq: u64::MAX };
    let mut locks = LockTable::default();
    locks.insert(id, lock(1));
    assert!(locks.iter().map(|(id, lock)| (id, lock.record)).eq([(id, &lock(1))]));
}

proptest! {
    /// The locks behave like a map. Equal contents are equal in memory whatever the order of
    /// changes, and no empty chunk is left behind.
    #[test]
    fn locks_are_a_map(
        steps in prop::collection::vec((1u64..4, 0u64..40, prop::option::weighted(0.6, 1i64..9)), 0..200)
    ) {
        let mut locks = LockTable::default();
        let mut model = BTreeMap::new();
        for (number, seq, amount) in steps {
            let id = TxnId { session: Session::new(ShardId(1), number), seq };
            prop_assert_eq!(locks.remove(id), model.remove(&id));
            if let Some(lock) = amount.map(lock) {
                locks.insert(id, lock.clone());
                model.insert(id, lock);
            }
            prop_assert_eq!((locks.len(), locks.iter().count()), (model.len(), model.len()));
            prop_assert_eq!(locks.get(&id).map(|lock| lock.record), model.get(&id));
            prop_assert_eq!(locks.has(id.session), model.keys().any(|other| other.session == id.session));
        }
        locks.flush();
        let mut all: Vec<_> = model.iter().map(|(id, lock)| (*id, lock)).collect();
        all.sort_by_key(|(_, lock)| matches!(lock, Lock::Numbered(NumberedLock::General(..))));
        prop_assert!(locks.iter().map(|(id, lock)| (id, lock.record)).eq(all));
        let mut anew = LockTable::default();
        for (id, lock) in model.into_iter().rev() {
            anew.insert(id, lock);
        }
        anew.flush();
        prop_assert_eq!(anew, locks);
    }
}
