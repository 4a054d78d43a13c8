//! Helpers that start a bank of named accounts, put it under load, and summarise latencies.

use std::ops::Range;
use std::time::{Duration, Instant};

use shardpaxosbank::client::Bank;
use shardpaxosbank::client::config_file::ClusterConfig;
use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::metrics::quantile;
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Stamp};

const SERVERS: u16 = 3;
pub const BATCH: usize = 4096;
pub const SENDERS: usize = 3;

pub fn start(clusters: u16) -> ThreadFleet {
    let topology = Topology { clusters, servers_per_cluster: SERVERS, accounts: 10, initial_balance: 0 };
    let data = DataDir::temporary().expect("a directory for the logs");
    ThreadFleet::start(topology, Settings::default(), data).expect("the servers start")
}

pub fn connect(servers: &ThreadFleet) -> Bank {
    let context = servers.context().clone();
    let settings = Settings::default();
    let bank = Bank::connect_to(&ClusterConfig { context, settings, allow_admin: false });
    bank.expect("a connection").with_timeout(Duration::from_secs(600))
}

pub fn execute(bank: &Bank, requests: impl IntoIterator<Item = Request>) -> Vec<Stamp> {
    bank.execute_all(requests).into_iter().map(|result| result.expect("it takes effect")).collect()
}

/// Executes a request for each number, in batches from several threads.
pub fn send_batches(
    bank: &Bank,
    numbers: Range<usize>,
    request: impl Fn(usize, &mut SplitMix64) -> Request + Sync,
) {
    let send = |first: usize| {
        let mut random = SplitMix64::new(first as u64);
        execute(bank, (first..numbers.end.min(first + BATCH)).map(|number| request(number, &mut random)));
    };
    std::thread::scope(|scope| {
        for sender in 0..SENDERS {
            let firsts = numbers.clone().step_by(BATCH).skip(sender).step_by(SENDERS);
            scope.spawn(move || firsts.for_each(send));
        }
    });
}

pub fn open(bank: &Bank, kind: &str, count: usize) -> Vec<Account> {
    let name = |number| format!("{kind}:{number:08}/EUR").parse().expect("a name");
    let accounts: Vec<Account> = (0..count).map(name).collect();
    execute(bank, accounts.iter().map(|account| Request::open(account, Limit::NONE)));
    accounts
}

pub fn pick<'a, T>(all: &'a [T], random: &mut SplitMix64) -> &'a T {
    &all[random.next_u64() as usize % all.len()]
}

/// A transfer from this account to any other one of `others`.
pub fn transfer(from: &Account, others: &[Account], random: &mut SplitMix64) -> Request {
    let to = std::iter::repeat_with(|| pick(others, random)).find(|to| *to != from).expect("another one");
    Request::transfer(&format!("{:016x}", random.next_u64()), from, to, Amount(1))
}

fn milliseconds(time: Option<&Duration>) -> f64 {
    time.expect("a sample").as_secs_f64() * 1e3
}

pub fn print_latencies(what: &str, all: Vec<Duration>) {
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| milliseconds(quantile(&all, share)));
    println!("{what:<46} p50 {p50:6.2} ms, p99 {p99:6.2} ms, max {max:6.2} ms");
}

pub fn timed(work: impl FnOnce()) -> Duration {
    let begun = Instant::now();
    work();
    begun.elapsed()
}
