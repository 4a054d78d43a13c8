//! A busy program spreads its payments over the gateways.

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};

use crate::support::processes::{Processes, name_in};
use crate::support::{LIMIT, eventually};

/// The payments of a call in each direction.
const PAYMENTS: u64 = 600;

#[cfg_attr(feature = "full", test)]
fn a_follower_of_each_shard_takes_its_payments_and_may_fail() {
    let mut all = Processes::builder().clusters(2).start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    for account in [&a, &b] {
        bank.execute(Request::open(account, Limit::NONE)).expect("an account");
    }
    let mut calls = 0;
    let mut pay = || {
        calls += 1;
        let both = |key: String| {
            [Request::transfer(&key, &a, &b, Amount(3)), Request::transfer(&key, &b, &a, Amount(2))]
        };
        let results = bank.execute_all((0..PAYMENTS).map(|n| format!("{calls}-{n}")).flat_map(both));
        assert_eq!(results.into_iter().find_map(Result::err), None);
    };
    let [first, _] = await_lanes(&all, &mut pay);
    all.process(first).signal(libc::SIGSTOP);
    pay();
    all.kill(first);
    await_lanes(&all, &mut pay);
    assert_eq!(bank.account(&b).expect("an account").balance, i128::from(calls * PAYMENTS));
}

/// Pays until one follower of each shard takes half of a call, and returns the two.
fn await_lanes(all: &Processes, pay: &mut impl FnMut()) -> [usize; 2] {
    let served = |server| all.status(server).map_or(0, |status| status.metrics.served.across.count());
    eventually("a lane to a follower of each shard", || {
        let before: Vec<u64> = (1..=6).map(served).collect();
        pay();
        let [first, second] = [1..=3, 4..=6].map(|mut servers| {
            let leader = all.leader(servers.clone());
            servers.find(|server| *server != leader && served(*server) == before[server - 1] + PAYMENTS)
        });
        Some([first?, second?])
    })
}
