//! Moves numbered accounts between the shards of a stopped bank, with their balances, reservations
//! and idempotency keys (B7).
//!
//! A shard stores only the hash of an account and a key, so it cannot tell whose a key is. Every
//! shard that receives an account therefore gets *all* keys of the shard that gives it. No request
//! reaches the surplus copies, and they expire like the originals.
//!
//! The clocks of two shards cannot be compared. All shards continue from the latest one, and each
//! key and reservation keeps the time that it had left.

use std::collections::{BTreeMap, BTreeSet};

use super::NumberedAccounts;
use super::keys::{ExpiryClock, KeyEntry, NumberedKeys};
use super::reservations::NumberedReservation;
use crate::bank::command::ShardTime;
use crate::bank::tables::digest::{MOVED, contribution};
use crate::bank::tables::{StateTable, part_bytes};
use crate::base::codec;
use crate::base::config::{AccountMap, Move, MovedAccounts};
use crate::base::types::{AccountId, ShardId};

/// Makes `moves`, which lead to `map`. `shards` are the founding shards in order, and have no
/// transaction in doubt.
pub(in crate::bank) fn move_accounts(shards: &mut [&mut NumberedAccounts], moves: &[Move], map: &AccountMap) {
    let old: Vec<NumberedAccounts> = shards.iter().map(|shard| (**shard).clone()).collect();
    let now = old.iter().map(|shard| shard.keys.clock().now).max().unwrap_or_default();
    let available = |account| {
        let home = old[0].balances.map().home_of(account).expect("B6: only existing accounts move");
        let balances = &old[home.index()].balances;
        balances.get(balances.index(account).expect("B6: its shard has the account")).available()
    };
    let keys = current_keys(&old, now);
    for shard in shards.iter_mut() {
        shard.balances = shard.balances.rearranged(map.moved().clone(), available);
        shard.reservations = Default::default();
        let clock = ExpiryClock { now, forgotten: 0, ..shard.keys.clock() };
        shard.keys = NumberedKeys::default();
        shard.keys.restore_clock(clock);
        let mut sources = BTreeSet::from([shard.shard]);
        sources.extend(moves.iter().filter(|one| one.to == shard.shard).map(|one| one.from));
        for known in sources.iter().flat_map(|source| old[source.index()].keys.remembered()) {
            if let Some(current) = keys.get(&known.key) {
                shard.keys.table.insert(*current);
            }
        }
    }
    for source in &old {
        for reservation in source.reservations.table().iter() {
            let until = reservation.until.saturating_add(now - source.keys.clock().now);
            let home = map.home_of(reservation.transfer.from).expect("B6: a payer exists");
            shards[home.index()].reservations.insert(NumberedReservation { until, ..*reservation });
        }
    }
}

/// Returns the latest use of each key, with its time on a clock that shows `now`.
///
/// A copy from an earlier reshard may have outlived its original, whose key has been used again
/// since. All clocks were equal at that reshard, so the new use has the later time, or it is an
/// open reservation.
fn current_keys(shards: &[NumberedAccounts], now: ShardTime) -> BTreeMap<u128, KeyEntry> {
    let mut uses = Vec::new();
    for shard in shards {
        let lag = now - shard.keys.clock().now;
        uses.extend(shard.keys.remembered().map(|entry| (entry, lag)));
    }
    uses.sort_unstable_by_key(|(entry, lag)| (entry.since, *lag));
    let mut latest = BTreeMap::new();
    for (entry, lag) in uses {
        latest.insert(entry.key, KeyEntry { since: entry.since + lag, ..*entry });
    }
    for reservation in shards.iter().flat_map(|shard| shard.reservations.table().iter()) {
        latest.remove(&reservation.key);
    }
    latest
}

/// The whole table is one part. A bank without moved accounts has no such part.
impl StateTable for MovedAccounts {
    type Part = BTreeMap<AccountId, ShardId>;

    fn contribution(&self) -> u64 {
        if self.is_empty() { 0 } else { contribution(MOVED, 0, self.checksum()) }
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let Some(entry) = self.all().first() else { return 0 };
        part_bytes(&Self::Part::new()) + (self.all().len() * codec::encoded_len(entry)) as u64
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        self.all().first()?;
        write(std::mem::take(self).all().iter().copied().collect());
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::Transfer;

    const TOPOLOGY: Topology =
        Topology { clusters: 2, servers_per_cluster: 1, accounts: 8, initial_balance: 10 };

    fn send_to_d2(shards: &mut [NumberedAccounts; 2], account: u64) {
        let moves = [Move { account: AccountId(account), from: ShardId(1), to: ShardId(2) }];
        let map = shards[0].balances.map().after(&moves, 8).expect("a valid move");
        move_accounts(&mut shards.each_mut(), &moves, &map);
    }

    /// D2 gets copies of two keys of account 1, and its clock stands still. D1 forgets both, and
    /// they are used again.
    #[test]
    fn a_stale_copy_never_replaces_a_later_use_of_its_key() {
        let mut shards = [1, 2].map(|shard| NumberedAccounts::new(TOPOLOGY, ShardId(shard)));
        for shard in &mut shards {
            shard.balances.grow(8, 10);
        }
        for key in [1, 2] {
            shards[0].keys.table.insert(KeyEntry { key, contents: 7, is_done: true, since: 0 });
        }
        send_to_d2(&mut shards, 4);
        assert_eq!(shards[1].keys.table.len(), 2);

        shards[0].keys.tick(100, 50);
        let later = KeyEntry { key: 1, contents: 8, is_done: true, since: 90 };
        shards[0].keys.table.insert(later);
        let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
        shards[0].reservations.insert(NumberedReservation {
            key: 2,
            transfer,
            until: 200,
            is_posting: false,
        });
        send_to_d2(&mut shards, 1);
        assert_eq!([1, 2].map(|key| shards[1].keys.get(key)), [Some(&later), None], "B7");
    }
}
