//! Measures a split under load: `cargo bench --bench measure -- split [ACCOUNTS [ENTRIES]]`.
//!
//! The servers are processes, and get the commands of the manual. The bank is filled at its top
//! rate, and then splits under a quarter of that. Any request that fails ends the measurement.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam::channel::tick;
use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::Account;

use crate::load::{SENDERS, execute, open, pick, print_latencies, timed, transfer};
use crate::searches::add_entries;

/// The transfers of one call during the split.
const CALL: usize = 1000;
/// How long the load goes on after the split.
const AFTERWARDS: Duration = Duration::from_secs(5);

/// The directory of a bank, whose servers stop when this is dropped.
struct Directory(tempfile::TempDir);

impl Directory {
    fn try_run(&self, line: &str) -> bool {
        let mut bank = Command::new(env!("CARGO_BIN_EXE_bank"));
        bank.args(line.split(' ')).current_dir(self.0.path()).status().is_ok_and(|status| status.success())
    }

    fn run(&self, line: &str) {
        assert!(self.try_run(line), "`bank {line}` has failed");
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.try_run("down b");
    }
}

/// Sends so many transfers a second while `work` runs, and returns the time of each call.
fn under_load(bank: &Bank, accounts: &[Account], rate: f64, work: impl FnOnce() + Send) -> Vec<Duration> {
    let is_done = AtomicBool::new(false);
    let ticks = tick(Duration::from_secs_f64(CALL as f64 / rate));
    let send = || {
        let mut random = SplitMix64::new(rand::random());
        let mut call =
            || execute(bank, (0..CALL).map(|_| transfer(pick(accounts, &mut random), accounts, &mut random)));
        ticks
            .iter()
            .take_while(|_| !is_done.load(Ordering::Relaxed))
            .map(|_| timed(|| _ = call()))
            .collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let senders: Vec<_> = (0..2 * SENDERS).map(|_| scope.spawn(send)).collect();
        let ended = scope.spawn(work).join();
        is_done.store(true, Ordering::Relaxed);
        ended.expect("the split succeeds");
        senders.into_iter().flat_map(|sender| sender.join().expect("all requests succeed")).collect()
    })
}

pub fn run(accounts: usize, entries: usize) {
    let directory = Directory(tempfile::tempdir().expect("a directory"));
    for line in ["init b --clusters 1", "add b C2", "up b"] {
        directory.run(line);
    }
    let bank = Bank::connect(directory.0.path().join("b/cluster.toml")).expect("a running bank");
    let bank = bank.with_timeout(Duration::from_secs(600));
    let accounts = open(&bank, "user", accounts.max(2));
    let top = entries as f64 / timed(|| add_entries(&bank, &accounts, 0..entries, entries)).as_secs_f64();
    println!("{} accounts and {entries} entries, at {top:.0} a second", accounts.len());
    let mut split = Duration::ZERO;
    let calls = under_load(&bank, &accounts, top / 4.0, || {
        split = timed(|| directory.run("split b C1 C2 --yes"));
        std::thread::sleep(AFTERWARDS);
    });
    let rate = (calls.len() * CALL) as f64 / (split + AFTERWARDS).as_secs_f64();
    println!("the split takes {split:.1?} under {rate:.0} transfers a second");
    print_latencies("a call meanwhile", calls);
    directory.run("status b");
}
