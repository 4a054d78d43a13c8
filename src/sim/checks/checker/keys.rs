//! Checks the idempotency keys of numbered accounts: under one key, money moves at most once (B4).

use std::collections::BTreeSet;

use crate::bank::command::{AttemptKey, Intent, ShardTime, hash_contents};
use crate::bank::numbered::keys::hash_key;
use crate::bank::numbered::transaction;
use crate::bank::{Bank, KeyAnswer, TxnStatus};
use crate::base::config::AccountMap;
use crate::base::types::{AccountId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::calls::numbered::lowest_payer;
use crate::coordinator::{Outcome, WriteOutcome};
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;
use crate::sim::world::clients::WithKey;

type AccountKey = (AccountId, Vec<u8>);

fn key_of(key: &AttemptKey<'_>) -> AccountKey {
    (key.account, key.text.to_vec())
}

struct KeyedAttempt {
    shard: ShardId,
    key: AccountKey,
    /// The hash of the transfers.
    contents: u128,
    pays: bool,
}

/// The requests that clients made with keys, and their results.
#[derive(Default)]
pub(super) struct KeyHistory {
    /// The number of requests of each client with each key.
    request_counts: VecMap<(u32, AccountKey), u32>,
    /// The attempts that each client sent.
    sent: VecMap<(u32, AccountKey), BTreeSet<TxnId>>,
    /// Each attempt that was decided in the shard of its key.
    attempts: VecMap<TxnId, KeyedAttempt>,
    /// The attempt that took effect under each key, with its shard and that shard's time.
    effects: VecMap<AccountKey, (TxnId, ShardId, ShardTime)>,
    /// The keys under which money was reserved.
    reserved: BTreeSet<AccountKey>,
    /// The keys that were cancelled.
    cancelled: BTreeSet<AccountKey>,
    /// The attempts in the current slot that were refused because their key belongs to another
    /// transaction.
    refused: Vec<TxnId>,
}

impl KeyHistory {
    /// The key of each attempt that was decided.
    pub(super) fn all(&self) -> impl Iterator<Item = &AccountKey> {
        self.attempts.values().map(|attempt| &attempt.key)
    }

    /// Moves each effect to the new shard of its key, and to that shard's clock.
    pub(super) fn follow_reshard(&mut self, map: &AccountMap, old: &[Bank], new: &[Bank]) {
        for ((account, _), (_, shard, time)) in &mut self.effects {
            let age = old[shard.index()].keys().clock().now - *time;
            *shard = map.home_of(*account).expect("it has paid");
            *time = new[shard.index()].keys().clock().now.saturating_sub(age);
        }
    }

    pub(crate) fn sent(&mut self, client: u32, id: TxnId, key: &AttemptKey<'_>) {
        self.sent.entry((client, key_of(key))).or_default().insert(id);
    }

    /// Records that the attempt `id` took effect, and checks that its key was neither used nor
    /// cancelled. Does nothing unless `shard` stores the key.
    pub(crate) fn took_effect(&mut self, shard: ShardId, id: TxnId, time: ShardTime) {
        let Some(attempt) = self.attempts.get(&id).filter(|attempt| attempt.shard == shard) else { return };
        let before = self.effects.insert(attempt.key.clone(), (id, shard, time));
        assert_eq!(before, None, "B4: {id} took effect with a key that another transaction had used");
        assert!(!self.cancelled.contains(&attempt.key), "B4: {id} took effect with a key that was cancelled");
    }

    /// Checks that each attempt that the slot refused has a key that is really in use.
    pub(crate) fn end_slot(&mut self) {
        for id in self.refused.drain(..) {
            let key = &self.attempts[&id].key;
            let is_used =
                self.effects.contains_key(key) || self.reserved.contains(key) || self.cancelled.contains(key);
            assert!(is_used, "B4: {id} was refused permanently, although nothing took effect under its key");
        }
    }
}

impl Checker {
    /// The time of the shard that stores the keys of `account`.
    pub(crate) fn shard_time(&self, account: AccountId) -> ShardTime {
        let shard = self.account_map.home_of(account).expect("a possible account");
        self.logs[shard.index()].bank.keys().clock().now
    }

    pub(crate) fn submitted_with_key(&mut self, client: u32, op: WithKey<'_>) {
        *self.keys.request_counts.entry((client, (op.account, op.key.to_vec()))).or_default() += 1;
    }

    /// Whether `transfers` were paid under `key`, and the bank has not forgotten the key yet.
    pub(crate) fn has_paid(&self, WithKey { account, key, transfers, .. }: WithKey<'_>) -> bool {
        let key = (account, key.to_vec());
        let Some((id, shard, time)) = self.keys.effects.get(&key) else { return false };
        let attempt = &self.keys.attempts[id];
        let forgotten = self.logs[shard.index()].bank.keys().clock().forgotten;
        attempt.pays && attempt.contents == hash_contents(transfers) && *time >= forgotten
    }

    /// Whether `transfers` were paid or posted under `key`, however long ago.
    pub(crate) fn has_ever_paid(&self, WithKey { account, key, transfers, intent }: WithKey<'_>) -> bool {
        self.keys.effects.get(&(account, key.to_vec())).is_some_and(|(id, ..)| {
            let attempt = &self.keys.attempts[id];
            attempt.pays == (intent == Intent::Pay)
                && !intent.is_local()
                && attempt.contents == hash_contents(transfers)
        })
    }

    /// Records an attempt that was decided in the shard of its key.
    pub(super) fn attempted(
        &mut self,
        shard: ShardId,
        id: TxnId,
        key: &AttemptKey<'_>,
        statuses: &[TxnStatus],
    ) {
        let pays = key.intent == Intent::Pay;
        let attempt = KeyedAttempt { shard, key: key_of(key), contents: key.contents, pays };
        let is_first = self.keys.attempts.insert(id, attempt).is_none();
        match (statuses, key.intent) {
            ([TxnStatus::Keyed(KeyAnswer::Taken)], _) if is_first => self.keys.refused.push(id),
            ([TxnStatus::Keyed(KeyAnswer::Done)], Intent::Hold(_)) => {
                self.keys.reserved.insert(key_of(key));
            }
            ([TxnStatus::Keyed(KeyAnswer::Done)], Intent::Cancel) => {
                let is_unused = !self.keys.effects.contains_key(&key_of(key));
                assert!(is_unused, "B4: {id} cancels a key under which money has moved");
                self.keys.cancelled.insert(key_of(key));
            }
            _ => {}
        }
        let is_both = self.keys.cancelled.contains(&key_of(key)) && self.keys.reserved.contains(&key_of(key));
        assert!(!is_both, "B4: the key of {id} is cancelled, and money was reserved under it");
        for status in statuses {
            let reservation =
                self.logs[shard.index()].bank.reservations().get(hash_key(key.account, key.text));
            let has_rest = reservation.is_some_and(|r| hash_contents(&[r.transfer]) != key.contents);
            self.coverage.see_if(*status == TxnStatus::Yes && has_rest, Seen::PostedInPart);
            let TxnStatus::Keyed(answer) = status else { continue };
            let is_new = matches!(key.intent, Intent::Hold(_)) && reservation.is_some();
            self.coverage.see_if(is_new && *answer == KeyAnswer::Done, Seen::Reserved);
            self.coverage.see(match answer {
                KeyAnswer::Done => Seen::KeyAlreadyDone,
                KeyAnswer::Taken | KeyAnswer::OtherTtl => Seen::KeyTaken,
                KeyAnswer::Pending | KeyAnswer::Moved => Seen::KeyPending,
                KeyAnswer::Late => Seen::KeyLate,
                KeyAnswer::Gone => Seen::NotReserved,
            });
        }
    }

    pub(super) fn see_forgotten_keys(&mut self, shard: ShardId, forgotten: ShardTime) {
        let mut effects = self.keys.effects.values();
        let forgets = effects.any(|(_, other, time)| *other == shard && *time < forgotten);
        self.coverage.see_if(forgets, Seen::KeyForgotten);
    }

    /// Checks the outcome that `client` received for a transaction with a key.
    pub(crate) fn check_keyed_outcome(&mut self, client: u32, op: WithKey<'_>, outcome: &Outcome) {
        let WithKey { account, key, transfers, intent } = op;
        let key = (account, key.to_vec());
        match outcome {
            Outcome::Write(WriteOutcome::Committed) if intent == Intent::Cancel => {
                assert!(
                    self.keys.cancelled.contains(&key),
                    "B4: K{client} was told that {key:?} is cancelled"
                );
                self.coverage.see(Seen::KeyCancelled);
            }
            // A reservation has moved no money yet, and a void never moves any.
            Outcome::Write(WriteOutcome::Committed) if intent.is_local() => {}
            Outcome::Write(WriteOutcome::Committed) => {
                let contents = hash_contents(transfers);
                let attempts = self
                    .keys
                    .attempts
                    .iter()
                    .filter(|(_, attempt)| attempt.key == key && attempt.contents == contents);
                let parts = transaction::participants(&self.account_map, transfers).expect("it committed");
                let mut txns = attempts.filter_map(|(id, _)| self.txns.get(&(*id, None)));
                let committed = txns.any(|txn| {
                    let parts = if txn.precedes_reshard { &txn.participants } else { &parts };
                    parts.iter().all(|part| txn.votes.get(part) == Some(&true))
                });
                assert!(committed, "B4: K{client} was told that {key:?} {transfers:?} committed");
                self.coverage.see_if(account != lowest_payer(transfers), Seen::KeyOfOtherPayer);
                self.coverage.see_if(intent == Intent::Post && transfers.len() > 1, Seen::PostedWithFurther);
            }
            // If the client used the key only once, no attempt that its coordinator sent may take
            // effect.
            Outcome::Write(WriteOutcome::Aborted(_) | WriteOutcome::Refused(_))
                if self.keys.request_counts.get(&(client, key.clone())) == Some(&1) =>
            {
                for id in self.keys.sent.remove(&(client, key)).unwrap_or_default() {
                    let txn = self.txns.entry((id, None)).or_default();
                    assert!(
                        txn.committed.is_empty(),
                        "T8: {id} reported aborted, committed in a log: {txn:?}"
                    );
                    txn.reported_commit = Some(false);
                }
            }
            _ => {}
        }
    }
}
