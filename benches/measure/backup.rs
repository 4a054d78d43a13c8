//! Measures backups over the network: `cargo bench --bench measure -- backup [ACCOUNTS
//! [TRANSFERS]]`.
//!
//! One cluster of three servers in this process opens ten million named accounts, and commits 20
//! million transfers. `bank backup` copies it, and again after 1 % more transfers. Meanwhile, each
//! event loop is asked for an answer every millisecond. The longest wait bounds its longest pause.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use shardpaxosbank::client::{Bank, config_file};
use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};

const TOPOLOGY: Topology = Topology { clusters: 1, servers_per_cluster: 3, accounts: 10, initial_balance: 0 };
const BATCH: u64 = 8192;
const PROBE_EVERY: Duration = Duration::from_millis(1);
/// The servers finish their snapshots and indexes in this time, and show their pauses without a
/// backup in as much again.
const REST: Duration = Duration::from_secs(5);

/// Returns the text of `cluster.toml` for servers in this process.
pub fn configuration(context: &Context) -> String {
    let addresses = context.addresses.iter().map(|(server, at)| format!("{server} = \"{}\"\n", at.client));
    format!(
        "cluster_id = \"{:032x}\"\nallow_admin = true\nclusters = {}\nservers_per_cluster = 3\naccounts = 10\ninitial_balance = 0\n[servers]\n{}",
        context.cluster_id,
        context.topology.clusters,
        addresses.collect::<String>()
    )
}

fn account(number: u64) -> Account {
    format!("user:{number:08}/EUR").parse().expect("a name")
}

fn execute(bank: &Bank, count: u64, mut request: impl FnMut(u64) -> Request) {
    for first in (0..count).step_by(BATCH as usize) {
        let results = bank.execute_all((first..count.min(first + BATCH)).map(&mut request));
        for result in results {
            result.expect("it takes effect");
        }
    }
}

/// Asks the servers until `goes_on` fails, and returns the longest wait for an answer.
fn longest_pause(servers: &mut ThreadFleet, mut goes_on: impl FnMut() -> bool) -> Duration {
    let mut longest = Duration::ZERO;
    for _ in crossbeam::channel::tick(PROBE_EVERY).iter().take_while(|_| goes_on()) {
        for server in TOPOLOGY.roster().servers() {
            let begun = Instant::now();
            servers.ask(server, AdminCommand::Accounts { at_least: 0 }).expect("it answers");
            longest = longest.max(begun.elapsed());
        }
    }
    longest
}

fn peak_kb(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.trim_end_matches("kB").trim().parse().ok()
}

fn measure(servers: &mut ThreadFleet, dir: &Path) {
    let [_, idle] = [(); 2].map(|()| {
        let begun = Instant::now();
        longest_pause(servers, || begun.elapsed() < REST)
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_bank"));
    command.args(["backup", "--config", "cluster.toml", "--to", "copy"]).current_dir(dir);
    let begun = Instant::now();
    let mut child = command.spawn().expect("bank starts");
    let mut peak = 0;
    let pause = longest_pause(servers, || {
        peak = peak_kb(child.id()).unwrap_or(peak);
        child.try_wait().expect("a child").is_none()
    });
    assert!(child.wait().expect("a child").success(), "the backup has failed");
    let state = fs::metadata(dir.join("copy/shard-1.image")).expect("an image").len();
    println!(
        "took {:.1?} and {} MB of memory, or {:.2} times the state; the longest pause was {pause:.1?}, and {idle:.1?} before\n",
        begun.elapsed(),
        peak * 1024 / 1_000_000,
        (peak * 1024) as f64 / state as f64
    );
}

pub fn run(accounts: u64, transfers: u64) {
    let data = DataDir::temporary().expect("a directory");
    let dir = data.path().to_path_buf();
    let mut servers = ThreadFleet::start(TOPOLOGY, Settings::default(), data).expect("the servers start");
    fs::write(dir.join("cluster.toml"), configuration(servers.context())).expect("a file");
    let config = config_file::load(&dir.join("cluster.toml")).expect("a sound configuration");
    let bank = Bank::connect_to(&config).expect("a connection").with_timeout(Duration::from_secs(600));
    execute(&bank, accounts, |number| Request::open(&account(number), Limit::NONE));
    let mut random = SplitMix64::new(1);
    for count in [transfers, transfers / 100] {
        execute(&bank, count, |_| {
            let from = random.next_u64() % accounts;
            let distance = 1 + random.next_u64() % (accounts - 1);
            let key = format!("{:016x}", random.next_u64());
            Request::transfer(&key, &account(from), &account((from + distance) % accounts), Amount(1))
        });
        println!("after {count} more transfers:");
        measure(&mut servers, &dir);
    }
}
