//! Measures named accounts against numbered ones: `cargo bench --bench named_accounts`.
//!
//! The three servers of one cluster run in this process, and the clients speak RESP. Each ratio is
//! the median of nine alternating pairs. The whole run needs 6 GiB of memory.

#[path = "common/allocator.rs"]
mod allocator;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::commands::cluster::{Cluster, DataDir, Fleet};
use shardpaxosbank::lab::workload::SplitMix64;
use shardpaxosbank::types::NodeId;

const SERVERS: u16 = 3;
const FEW: u64 = 10_000;
const MILLION: u64 = 1_000_000;
const PAIRS: usize = 9;
const CONNECTIONS: u64 = 4;
/// Each connection has two pipelines of this length under way.
const PIPELINE: usize = 512;
/// The transfers of a pipelined run, and of a run with one at a time.
const PIPELINED: u64 = 200_000;
const SINGLE: u64 = 2000;

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn send(&mut self, requests: &[u8]) {
        self.0.get_mut().write_all(requests).expect("the server reads");
    }

    /// Reads so many replies, none of which may be an error.
    fn receive(&mut self, count: usize) {
        let mut line = Vec::new();
        for _ in 0..count {
            line.clear();
            self.0.read_until(b'\n', &mut line).expect("the server replies");
            match line.first() {
                Some(b'$') => _ = self.0.skip_until(b'\n').expect("the server replies"),
                Some(b'+') => {}
                _ => panic!("{}", String::from_utf8_lossy(&line)),
            }
        }
    }

    fn ask(&mut self, request: &[u8]) -> f64 {
        let begun = Instant::now();
        self.send(request);
        self.receive(1);
        begun.elapsed().as_secs_f64()
    }
}

/// Encodes a request as Redis clients do.
fn encode(line: &str) -> Vec<u8> {
    let words: Vec<String> = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat()).into_bytes()
}

fn name(number: u64) -> String {
    format!("user:{number:08}/EUR")
}

/// A transfer between two random accounts among the first so many.
#[derive(Clone, Copy)]
enum Load {
    Plain,
    Named(u64),
}

impl Load {
    fn requests(self, count: u64, random: &mut SplitMix64) -> Vec<Vec<u8>> {
        let accounts = if let Load::Named(accounts) = self { accounts } else { FEW };
        let request = |_| {
            let from = random.next_u64() % accounts;
            let to = (from + 1 + random.next_u64() % (accounts - 1)) % accounts;
            encode(&match self {
                Load::Plain => format!("TRANSFER {} {} 1", from + 1, to + 1),
                Load::Named(_) => {
                    format!("TRANSFER {} {} 1 KEY {:x}", name(from), name(to), random.next_u64())
                }
            })
        };
        (0..count).map(request).collect()
    }
}

fn openings(numbers: Range<u64>) -> Vec<Vec<u8>> {
    numbers.map(|number| encode(&format!("OPEN {} LIMIT 1000000", name(number)))).collect()
}

struct Bank(Cluster);

impl Bank {
    /// A bank with a few named accounts.
    fn start() -> Bank {
        let topology =
            Topology { clusters: 1, servers_per_cluster: SERVERS, accounts: FEW, initial_balance: MILLION };
        let data = DataDir::temporary().expect("a directory for the logs");
        let bank = Bank(Cluster::start(topology, Settings::default(), data).expect("three servers"));
        bank.pipelined(&openings(0..FEW));
        bank
    }

    fn connect(&self, server: u16) -> Connection {
        let address = self.0.context().addresses[&NodeId(server)].client.to_string();
        let stream = TcpStream::connect(address).expect("the server listens");
        stream.set_nodelay(true).expect("an open connection");
        Connection(BufReader::with_capacity(1 << 16, stream))
    }

    /// Returns the seconds that all requests take together.
    fn pipelined(&self, requests: &[Vec<u8>]) -> f64 {
        let pipelines: Vec<_> = requests.chunks(PIPELINE).map(|all| (all.concat(), all.len())).collect();
        let begun = Instant::now();
        std::thread::scope(|scope| {
            for share in pipelines.chunks(pipelines.len().div_ceil(CONNECTIONS as usize)) {
                scope.spawn(move || {
                    let (mut connection, mut unanswered) = (self.connect(1), 0);
                    for (bytes, count) in share {
                        connection.send(bytes);
                        connection.receive(std::mem::replace(&mut unanswered, *count));
                    }
                    connection.receive(unanswered);
                });
            }
        });
        begun.elapsed().as_secs_f64()
    }

    /// Returns the median seconds of a request that is alone.
    fn one_at_a_time(&self, requests: &[Vec<u8>]) -> f64 {
        let mut connection = self.connect(1);
        median(requests.iter().map(|request| connection.ask(request)).collect())
    }

    /// Also returns the most seconds that a server takes to answer `PING` meanwhile.
    fn pipelined_with_pings(&self, requests: &[Vec<u8>]) -> (f64, f64) {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let pings = scope.spawn(|| {
                let mut connections: Vec<_> = (1..=SERVERS).map(|server| self.connect(server)).collect();
                let ticks = crossbeam::channel::tick(Duration::from_millis(1));
                let ping = |turn: usize| connections[turn % usize::from(SERVERS)].ask(b"PING\r\n");
                let turns = ticks.iter().take_while(|_| !is_over.load(Ordering::Relaxed)).enumerate();
                turns.map(|(turn, _)| turn).map(ping).fold(0.0, f64::max)
            });
            let took = self.pipelined(requests);
            is_over.store(true, Ordering::Relaxed);
            (took, pings.join().expect("a client that ends"))
        })
    }
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

/// Returns the medians of the two figures, and that of the second divided by the first.
fn pairs(mut measure: impl FnMut(usize) -> f64) -> [f64; 3] {
    let pair = |round: usize| {
        let mut figures = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            figures[side] = measure(side);
        }
        [figures[0], figures[1], figures[1] / figures[0]]
    };
    let all: Vec<[f64; 3]> = (0..PAIRS).map(pair).collect();
    [0, 1, 2].map(|column| median(all.iter().map(|pair| pair[column]).collect()))
}

fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the resident memory");
    line.trim_end_matches("kB").trim().parse::<f64>().expect("a number") * 1024.0
}

fn main() {
    let mut random = SplitMix64::new(1);
    let (million, requests) = (Bank::start(), openings(FEW..FEW + MILLION));
    let before = resident_bytes();
    let (took, pause) = million.pipelined_with_pings(&requests);
    let bytes = (resident_bytes() - before) / f64::from(SERVERS) / MILLION as f64 - name(0).len() as f64;
    println!("a million accounts: {took:.1} s, {bytes:.0} bytes each beside the name");
    println!("the slowest PING meanwhile: {:.0} ms", pause * 1e3);

    let (few, loads) = (Bank::start(), [Load::Plain, Load::Named(FEW)]);
    let [plain, named, ratio] = pairs(|i| 1e6 * few.one_at_a_time(&loads[i].requests(SINGLE, &mut random)));
    println!("one at a time, p50: plain {plain:.0} µs, named {named:.0} µs, ratio {ratio:.2}");
    let mut rate =
        |bank: &Bank, load: Load| PIPELINED as f64 / bank.pipelined(&load.requests(PIPELINED, &mut random));
    let [plain, named, ratio] = pairs(|i| rate(&few, loads[i]));
    println!("pipelined: plain {plain:.0}/s, named {named:.0}/s, ratio {ratio:.2}");
    drop(few);

    let ten = Bank::start();
    for first in (0..10).map(|n| FEW + n * MILLION) {
        ten.pipelined(&openings(first..first + MILLION));
    }
    let banks = [(&million, Load::Named(MILLION)), (&ten, Load::Named(10 * MILLION))];
    let [one, ten, ratio] = pairs(|i| 1e6 / rate(banks[i].0, banks[i].1));
    println!("a transfer: {one:.1} µs among a million accounts, {ten:.1} µs among ten, ratio {ratio:.2}");
}
