//! Checks numbered accounts after a recovery: each transaction has taken effect completely or not
//! at all (R3).

use std::collections::BTreeSet;

use super::ReplayedShard;
use crate::bank::Committed;
use crate::bank::command::{self, Command};
use crate::bank::numbered::keys::hash_key;
use crate::base::types::{AccountId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::operate::reconcile::{Reconciled, RecoveryItem};
use crate::sim::world::World;

pub(super) fn check(world: &World, shards: &[ReplayedShard], recovered: &Reconciled) {
    let topology = world.options.topology;
    let applied: Vec<BTreeSet<TxnId>> =
        shards.iter().map(|shard| shard.committed.iter().map(|(done, _)| done.id).collect()).collect();
    let is_undone = |id: TxnId, participants: &[ShardId]| {
        let start = format!("{id} ");
        recovered.items.iter().any(|item| match item {
            RecoveryItem::Undone { shard, what, .. } => {
                participants.contains(shard) && what.starts_with(&start)
            }
            _ => false,
        })
    };
    for (shard, bank) in topology.roster().shards().zip(&recovered.banks) {
        let mut changes = VecMap::<AccountId, i128>::new();
        for &Committed { id, transfer, .. } in world.checker.committed_in(shard) {
            let participants = world.checker.participants_of(id, shard);
            let has_survived = participants.iter().any(|shard| applied[shard.index()].contains(&id))
                || participants.iter().all(|shard| shards[shard.index()].bank.locks().get(&id).is_some());
            let amount =
                if has_survived && !is_undone(id, &participants) { transfer.amount.into() } else { 0 };
            *changes.entry(transfer.from).or_default() -= amount;
            *changes.entry(transfer.to).or_default() += amount;
        }
        for item in &recovered.items {
            let RecoveryItem::Owes(account, debt) = item else { continue };
            *changes.entry(*account).or_default() += debt;
        }
        for (account, change) in changes {
            let Some(balance) = bank.balance(account) else { continue };
            let initial = if account.0 <= topology.accounts { topology.initial_balance } else { 0 };
            let found = i128::from(balance + bank.reservations().of(account));
            assert_eq!(
                found,
                i128::from(initial) + change,
                "R3: the money of account {account} after a recovery"
            );
        }
        for block in shards[shard.index()].values.iter().flat_map(|value| command::blocks(&value.0)).flatten()
        {
            if let Command::Transaction { id, transaction, .. } = block
                && let Some(key) = transaction.key
                && is_undone(id, &transaction.participants().collect::<Vec<_>>())
            {
                assert!(
                    bank.keys().get(hash_key(key.account, key.text)).is_none(),
                    "R3: {id} is undone, and keeps its key"
                );
            }
        }
    }
}
