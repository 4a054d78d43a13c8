//! Measures a followed backup: `cargo bench --bench measure -- follow [TRANSFERS]`.
//!
//! Three clusters in this process commit ten million transfers at their top rate, in pairs of runs
//! with and without `bank backup --follow`. The backup is then restored, and its images are renewed
//! under load. Its age is sampled all the time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet};
use shardpaxosbank::ledger::{Account, Amount, Request};

use crate::backup::configuration;
use crate::load::{self, timed};

const CLUSTERS: u16 = 3;
const ACCOUNTS: usize = 100_000;
const PAIRS: usize = 9;
const SAMPLE_EVERY: Duration = Duration::from_millis(20);
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The unit of the times in `/proc/PID/stat`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

fn bank_in(dir: &Path, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bank"));
    command.args(words.split(' ')).current_dir(dir).stdout(Stdio::null());
    command
}

fn run_in(dir: &Path, words: &str) {
    assert!(bank_in(dir, words).status().expect("bank starts").success(), "`bank {words}` has failed");
}

/// A running `bank backup --follow`.
struct Follower {
    process: Child,
    progress: PathBuf,
}

impl Follower {
    /// Starts the command, and waits until it has caught up.
    fn start(dir: &Path, renew_after: &str) -> Follower {
        let words = format!("backup --config cluster.toml --to copy --follow --renew-after {renew_after}");
        let begun = Instant::now();
        let process = bank_in(dir, &words).spawn().expect("bank starts");
        let follower = Follower { process, progress: dir.join("copy/followed/progress.json") };

        while follower.age().is_none_or(|age| age > begun.elapsed().min(Duration::from_secs(1))) {
            thread::sleep(SAMPLE_EVERY);
        }
        follower
    }

    /// Returns the age of the stamp up to which the backup is complete.
    fn age(&self) -> Option<Duration> {
        let progress: serde_json::Value = serde_json::from_slice(&fs::read(&self.progress).ok()?).ok()?;
        let shards = progress["content"]["shards"].as_array()?;
        let settled = shards.iter().filter_map(|shard| shard["settled"].as_u64()).min()?;
        Some((UNIX_EPOCH + Duration::from_nanos(settled)).elapsed().unwrap_or_default())
    }

    /// Returns the highest age of the backup during `work`.
    fn highest_age(&self, work: impl FnOnce()) -> Duration {
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let sampler = scope.spawn(|| {
                let ticks = crossbeam::channel::tick(SAMPLE_EVERY).into_iter();
                ticks.take_while(|_| !is_over.load(Ordering::Relaxed)).filter_map(|_| self.age()).max()
            });
            work();
            is_over.store(true, Ordering::Relaxed);
            sampler.join().expect("no panic").unwrap_or_default()
        })
    }

    fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id())).expect("Linux");
        let fields = stat.rsplit_once(") ").expect("a name").1.split(' ');
        CLOCK_TICK * fields.skip(11).take(2).map(|ticks| ticks.parse::<u32>().expect("a number")).sum::<u32>()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("a child");
    }
}

struct Load {
    bank: Bank,
    accounts: Vec<Account>,
    sent: usize,
}

impl Load {
    fn send(&mut self, transfers: usize) -> Duration {
        let numbers = self.sent..self.sent + transfers;
        self.sent = numbers.end;
        timed(|| {
            load::send_batches(&self.bank, numbers, |_, random| {
                load::transfer(load::pick(&self.accounts, random), &self.accounts, random)
            })
        })
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Compares the rates with and without a follower.
fn compare_rates(dir: &Path, load: &mut Load, transfers: usize) {
    let cores = thread::available_parallelism().expect("a number").get() as u32;
    let [mut rates, mut shares, mut net_shares] = [(); 3].map(|()| Vec::new());
    let mut highest_age = Duration::ZERO;

    for _ in 0..PAIRS {
        let alone = load.send(transfers);
        let follower = Follower::start(dir, "1day");
        let cpu_before = follower.cpu_time();
        let mut followed = Duration::ZERO;
        highest_age = highest_age.max(follower.highest_age(|| followed = load.send(transfers)));

        // The servers lose the processors that the follower uses, which another machine would have.
        let lost = (follower.cpu_time() - cpu_before) / cores;
        rates.push(transfers as f64 / alone.as_secs_f64());
        shares.push(alone.div_duration_f64(followed));
        net_shares.push(alone.div_duration_f64(followed - lost));
    }

    let [rate, share, net_share] = [rates, shares, net_shares].map(median);
    println!(
        "{rate:.0} transfers/s; followed, {share:.2} of that, or {net_share:.2} without the follower's CPU"
    );
    println!("the highest age at that rate: {highest_age:.2?}");
}

/// Restores the backup into single servers, and starts them.
fn restore(dir: &Path, what: &str, flags: &str) {
    let written = timed(|| run_in(dir, &format!("restore copy --to again --servers 1{flags}")));
    let ready = timed(|| {
        run_in(dir, "up again");
        while !bank_in(dir, "status again").status().expect("bank starts").success() {
            thread::sleep(10 * SAMPLE_EVERY);
        }
    });
    run_in(dir, "down again");
    fs::remove_dir_all(dir.join("again")).expect("a directory");
    println!("a restore of {what} takes {written:.1?}, and its servers are ready after {ready:.1?} more");
}

pub fn run(transfers: usize) {
    let data = DataDir::temporary().expect("a directory");
    let dir = data.path();
    let servers = load::start(CLUSTERS);
    fs::write(dir.join("cluster.toml"), configuration(servers.context())).expect("a file");
    let bank = load::connect(&servers);
    let mut load = Load { accounts: load::open(&bank, "user", ACCOUNTS), bank, sent: 0 };

    let follower = Follower::start(dir, "1day");
    println!("the highest age in an idle bank: {:.2?}", follower.highest_age(|| thread::sleep(IDLE_TIME)));
    drop(follower);

    let run = transfers / (2 * PAIRS);
    compare_rates(dir, &mut load, run);
    let last = load::execute(&load.bank, [Request::deposit("last", &load.accounts[0], Amount(1))])[0];
    drop(Follower::start(dir, "1day"));

    // The restores get the backup with its old images, so that they replay everything.
    let copied = Command::new("cp").args(["-a", "copy", "unrenewed"]).current_dir(dir).status();
    assert!(copied.expect("cp runs").success());
    let follower = Follower::start(dir, "0s");
    let begun = SystemTime::now();
    let is_renewed = || {
        fs::metadata(dir.join("copy/backup.json")).and_then(|file| file.modified()).is_ok_and(|at| at > begun)
    };
    let highest_age = follower.highest_age(|| {
        while !is_renewed() {
            load.send(run / 4);
        }
    });
    println!("the highest age at the top rate during a renewal: {highest_age:.2?}");

    drop((follower, load, servers));
    fs::remove_dir_all(dir.join("copy"))
        .and_then(|()| fs::rename(dir.join("unrenewed"), dir.join("copy")))
        .expect("a directory");
    restore(dir, "everything", "");
    restore(dir, "the last moment", &format!(" --until ({last}"));
}
