//! Draws random requests for accounts of all shards.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::{AccountId, Transfer};

use super::record::Request;

/// Draws any account of the shard that holds this one.
pub fn of_same_shard(topology: &Topology, rng: &mut SplitMix64, account: u64) -> u64 {
    let shard = topology.unmoved().first_home_of(AccountId(account)).expect("an account of this bank");
    let accounts = topology.placement().first_accounts(shard);
    accounts.start() + rng.below(accounts.end() + 1 - accounts.start())
}

/// Draws a transfer. Most stay within their shard, and one in twenty is between six hot accounts.
/// The last account never pays, so every payer has a successor.
pub fn transfer(topology: &Topology, rng: &mut SplitMix64) -> Transfer {
    let accounts = topology.accounts;
    let (from, to) = if rng.one_in(20) {
        let mut hot = || 1 + rng.below(3) * (accounts / 3) + rng.below(2);
        (hot(), hot())
    } else {
        let from = 1 + rng.below(accounts - 1);
        (from, if rng.one_in(4) { 1 + rng.below(accounts) } else { of_same_shard(topology, rng, from) })
    };
    let to = if to == from { from + 1 } else { to };
    Transfer { from: AccountId(from), to: AccountId(to), amount: amount(rng) }
}

/// Draws an amount. A few are so large that most accounts lack the money.
fn amount(rng: &mut SplitMix64) -> i64 {
    1 + if rng.one_in(100) { rng.below(500) } else { rng.below(9) } as i64
}

/// Draws a read, a transfer, or several transfers from one account.
pub fn request(topology: &Topology, rng: &mut SplitMix64) -> Request {
    let first = transfer(topology, rng);
    if rng.one_in(10) {
        return Request::Read(first.from);
    }
    let more = if rng.one_in(8) { 1 + rng.below(3) } else { 0 };
    let others = (0..more).map(|_| {
        let to = 1 + (first.from.0 + rng.below(topology.accounts - 1)) % topology.accounts;
        Transfer { to: AccountId(to), amount: amount(rng), ..first }
    });
    Request::Pay([first].into_iter().chain(others).collect())
}

/// Draws a read or a single transfer. Some of these transfers are invalid.
pub fn plain_request(topology: &Topology, rng: &mut SplitMix64) -> Request {
    let mut transfer = transfer(topology, rng);
    match rng.below(60) {
        0..6 => return Request::Read(transfer.from),
        6 => transfer.amount = 0,
        7 => transfer.amount = -transfer.amount,
        8 => transfer.to = transfer.from,
        9 => transfer.to = AccountId(0),
        10 => transfer.to = AccountId(topology.accounts + 1),
        11 => transfer.from = AccountId(topology.accounts + 1),
        _ => {}
    }
    Request::Pay([transfer].into())
}

/// Draws a request that ends the reservation for a transfer: it posts all of the money or a part,
/// or voids it.
pub fn ending(reserved: Transfer, rng: &mut SplitMix64) -> Request {
    match rng.below(3) {
        0 => Request::Post(reserved),
        1 => Request::Post(Transfer { amount: 1 + rng.below(reserved.amount as u64) as i64, ..reserved }),
        _ => Request::Void(reserved.from),
    }
}
