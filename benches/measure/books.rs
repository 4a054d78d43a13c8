//! Measures what a long history costs: `cargo bench --bench measure -- books [TRANSFERS [EARLY]]`.
//!
//! One cluster of three servers in this process commits 20 million transfers with random keys
//! between random pairs of 10,000 named accounts. The bank at the end is compared with the same
//! bank after `EARLY` transfers, which is a tenth by default. The files are read through the page
//! cache.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use shardpaxosbank::client::Bank;
use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::cluster_config::ClusterConfig;
use shardpaxosbank::internal::metrics::{median, quantile};
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::runner::report::ServerChange;
use shardpaxosbank::lab::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Selection, Stamp};
use shardpaxosbank::types::NodeId;

const SERVERS: u16 = 3;
const BUSY_ACCOUNTS: usize = 10_000;
/// There are so many quiet accounts, and as many dormant ones.
const RARE_ACCOUNTS: usize = 100;
/// The lines of a page. The history has as many stages, and each adds a line to every quiet
/// account.
const PAGE: usize = 100;
pub const BATCH: usize = 4096;
pub const SENDERS: usize = 3;
/// The number of questions behind each percentile, if the history has a million transfers or more.
const QUESTIONS: usize = 1000;
/// The time of a restart depends on the distance from the last snapshot. So the server restarts
/// after each of the last stages, and the median counts.
const RESTARTS: usize = 5;
/// The pause between two transfers of a light load.
const LIGHT_PAUSE: Duration = Duration::from_millis(10);

pub fn start(clusters: u16) -> (ThreadFleet, PathBuf) {
    let topology = Topology { clusters, servers_per_cluster: SERVERS, accounts: 10, initial_balance: 0 };
    let data = DataDir::temporary().expect("a directory for the logs");
    let dir = data.path().to_path_buf();
    (ThreadFleet::start(topology, Settings::default(), data).expect("the servers start"), dir)
}

pub fn connect(servers: &ThreadFleet) -> Bank {
    let context = servers.context().clone();
    let settings = Settings::default();
    let bank = Bank::connect_to(&ClusterConfig { context, settings, allow_admin: false }.into());
    bank.expect("a connection").with_timeout(Duration::from_secs(600))
}

pub fn execute(bank: &Bank, requests: impl IntoIterator<Item = Request>) -> Vec<Stamp> {
    bank.execute_all(requests).into_iter().map(|result| result.expect("it takes effect")).collect()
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

/// The resident bytes of this process that belong to no file.
fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("the resident memory");
    line.trim_end_matches("kB").trim().parse::<f64>().expect("a number") * 1024.0
}

/// The size of the files whose names begin with `prefix`.
fn file_bytes(dir: &Path, prefix: &str) -> f64 {
    let files = std::fs::read_dir(dir).expect("a server's directory").flatten();
    let chosen = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    chosen.filter_map(|file| file.metadata().ok()).map(|file| file.len() as f64).sum()
}

/// A bank whose history grows.
struct History {
    servers: ThreadFleet,
    bank: Bank,
    busy: Vec<Account>,
    /// The lines of these accounts are spread over the whole history.
    quiet: Vec<Account>,
    /// All lines of these accounts are at its beginning.
    dormant: Vec<Account>,
    /// One transfer of each batch, with its stamp.
    samples: Vec<(Request, Stamp)>,
    random: SplitMix64,
}

impl History {
    fn new(servers: ThreadFleet) -> History {
        let bank = connect(&servers);
        let mut random = SplitMix64::new(1);
        let [busy, quiet, dormant] =
            [("user", BUSY_ACCOUNTS), ("calm", RARE_ACCOUNTS), ("idle", RARE_ACCOUNTS)]
                .map(|(kind, count)| open(&bank, kind, count));
        let payers = dormant.iter().cycle().take(PAGE * RARE_ACCOUNTS);
        execute(&bank, payers.map(|from| transfer(from, &busy, &mut random)));
        History { servers, bank, busy, quiet, dormant, samples: Vec::new(), random }
    }

    /// Adds so many transfers between busy accounts, and one for each quiet account.
    fn add_stage(&mut self, transfers: usize) {
        let History { bank, busy, quiet, samples, random, .. } = self;
        let bank = &*bank;
        let busy = &*busy;
        execute(bank, quiet.iter().map(|from| transfer(from, busy, random)));
        let send = |count: usize, mut random: SplitMix64| {
            let batch = |first: usize| {
                let draw = |_| transfer(pick(busy, &mut random), busy, &mut random);
                let requests: Vec<Request> = (first..count.min(first + BATCH)).map(draw).collect();
                (requests[0].clone(), execute(bank, requests)[0])
            };
            (0..count).step_by(BATCH).map(batch).collect::<Vec<_>>()
        };
        std::thread::scope(|scope| {
            let senders: [_; SENDERS] = std::array::from_fn(|n| {
                let count = (transfers + n) / SENDERS;
                let random = SplitMix64::new(random.next_u64());
                scope.spawn(move || send(count, random))
            });
            samples.extend(senders.into_iter().flat_map(|sender| sender.join().expect("a sender ends")));
        });
    }

    /// The time from the start of a server that has crashed until it answers.
    fn restart(&mut self) -> Duration {
        let server = NodeId(SERVERS);
        self.servers.change(server, ServerChange::Crash).expect("it crashes");
        timed(|| {
            self.servers.change(server, ServerChange::Restart).expect("it starts");
            self.servers.ask(server, AdminCommand::Status).expect("it answers");
        })
    }

    fn print_reads(&mut self, questions: usize) {
        let History { bank, busy, quiet, dormant, samples, random, .. } = self;
        for (kind, accounts) in [("busy", &*busy), ("quiet", quiet), ("dormant", dormant)] {
            let mut measure = |what: &str, ask: &dyn Fn(&Account, Stamp)| {
                let one = |_| {
                    let account = pick(accounts, random);
                    let (_, stamp) = pick(samples, random);
                    timed(|| ask(account, *stamp))
                };
                print_latencies(&format!("{what}, {kind} account"), (0..questions).map(one).collect());
            };
            let page = |account: &Account, selection: Selection| {
                bank.statement(account, selection.count(PAGE)).expect("a statement").len()
            };
            measure("the first 100 lines", &|account, _| assert!(page(account, Selection::ALL) > 0));
            measure("the last 100 lines", &|account, _| {
                assert!(page(account, Selection::ALL.reversed()) > 0)
            });
            measure("100 lines from any time", &|account, at| _ = page(account, Selection::ALL.from(at)));
            measure("a past balance", &|account, at| {
                bank.balances(std::slice::from_ref(account), Some(at)).expect("a balance");
            });
        }
        let repeat = |_| {
            let (request, stamp) = pick(samples, random);
            timed(|| assert_eq!(bank.execute(request.clone()).expect("a repetition"), *stamp))
        };
        print_latencies("a repeated key of any age", (0..questions).map(repeat).collect());
    }
}

fn long_history(transfers: usize, early: usize, questions: usize) {
    let (servers, dir) = start(1);
    let stage = transfers / PAGE;
    let mut history = History::new(servers);
    let early_stages = (early / stage).clamp(RESTARTS, PAGE - RESTARTS);
    let mut restarts = [Vec::new(), Vec::new()];
    let mut memory = Vec::new();
    for done in 1..=PAGE {
        let rate = stage as f64 / timed(|| history.add_stage(stage)).as_secs_f64();
        memory.push(resident_bytes() / f64::from(SERVERS));
        if done % 10 == 0 {
            println!(
                "{:>10} transfers: {rate:.0}/s, {:.0} MB a server",
                done * stage,
                memory[done - 1] / 1e6
            );
        }
        for (times, last) in restarts.iter_mut().zip([early_stages, PAGE]) {
            times.extend((last + 1 - RESTARTS..=last).contains(&done).then(|| history.restart()));
        }
    }
    // Memory rises and falls with each snapshot, so the means of several stages are compared.
    let mean = |last: usize| memory[last - RESTARTS..last].iter().sum::<f64>() / RESTARTS as f64;
    let growth = (mean(PAGE) - mean(early_stages)) / ((PAGE - early_stages) * stage) as f64;
    println!("memory: {growth:.1} bytes a key on each server, from {} keys on", early_stages * stage);
    let [first, last] = restarts.map(|times| milliseconds(median(&times)));
    println!("restart: {first:.0} ms early, {last:.0} ms at the end, ratio {:.2}", last / first);
    let [journal, index, all] =
        ["journal-", "index-", ""].map(|prefix| file_bytes(&dir.join("S1"), prefix) / (stage * PAGE) as f64);
    println!("bytes a transfer on each disk: {journal:.1} journal, {index:.1} index, {all:.1} with the log");
    history.print_reads(questions);
}

/// Measures the time from the acknowledgment of a transfer until a waiting consumer has it.
fn waiting_consumer(count: usize) {
    let (servers, _) = start(3);
    let producer = connect(&servers);
    let consumer = connect(&servers);
    let mut random = SplitMix64::new(2);
    let accounts = open(&producer, "user", RARE_ACCOUNTS);
    let mut last = consumer.present().expect("the present");
    let consume = move || {
        let mut seen = std::collections::BTreeMap::new();
        while seen.len() < count {
            let entries = consumer.follow(Selection::ALL.after(last), Duration::from_secs(30));
            let entries = entries.expect("the stream");
            let now = Instant::now();
            last = entries.last().expect("an entry within 30 seconds").stamp;
            seen.extend(entries.iter().map(|entry| (entry.stamp, now)));
        }
        seen
    };
    let consuming = std::thread::spawn(consume);
    let produce = |_| {
        let request = transfer(pick(&accounts, &mut random), &accounts, &mut random);
        (producer.execute(request).expect("a transfer"), Instant::now())
    };
    let acknowledged: Vec<_> =
        crossbeam::channel::tick(LIGHT_PAUSE).iter().take(count).map(produce).collect();
    let seen = consuming.join().expect("the consumer ends");
    let delays = acknowledged.iter().map(|(stamp, at)| seen[stamp].saturating_duration_since(*at));
    print_latencies("from commit to a consumer, three shards", delays.collect());
}

pub fn run(transfers: usize, early: Option<usize>) {
    let transfers = transfers.max(PAGE * SENDERS);
    let questions = (transfers / 1000).clamp(10, QUESTIONS);
    long_history(transfers, early.unwrap_or(transfers / 10), questions);
    waiting_consumer(questions);
}
