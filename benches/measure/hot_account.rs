//! Measures payments to one account from other shards, and reads of its balance meanwhile:
//! `cargo bench --bench measure -- hot-account`.
//!
//! Nine servers run in this process. The clients speak RESP, and each waits for one reply before it
//! sends the next transfer. Each figure is the median of five runs.
//!
//! The paying clients are spread over all servers, and the reader asks all of them in turn. For
//! comparison, it also reads an account that nobody uses.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::metrics::{median, quantile};
use shardpaxosbank::internal::net::Address;
use shardpaxosbank::internal::resp::reply_reader::read_reply;
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::types::NodeId;

const TOPOLOGY: Topology =
    Topology { clusters: 3, servers_per_cluster: 3, accounts: 3000, initial_balance: 1_000_000 };
/// An account of the third shard.
const MERCHANT: u64 = 2500;
/// An account of the same shard that nobody uses.
const IDLE: u64 = 2999;
const CLIENTS: u64 = 16;
const SERVERS: u16 = TOPOLOGY.clusters * TOPOLOGY.servers_per_cluster;
const RUNS: usize = 5;
const SPAN: Duration = Duration::from_secs(2);
/// A run with a reader lasts long enough for a hundred reads of each account.
const SPAN_WITH_READS: Duration = Duration::from_secs(10);
const BETWEEN_READS: Duration = Duration::from_millis(100);

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(cluster: &ThreadFleet, server: u16) -> Connection {
        let address: &Address = &cluster.context().addresses[&NodeId(server)].client;
        let stream = TcpStream::connect(address.to_string()).expect("the server listens");
        stream.set_nodelay(true).expect("an open connection");
        Connection(BufReader::new(stream))
    }

    fn send(&mut self, lines: &str) {
        self.0.get_mut().write_all(lines.as_bytes()).expect("the server reads");
    }

    fn reply(&mut self) -> String {
        read_reply(&mut self.0).expect("the server replies").to_string()
    }

    fn ask(&mut self, line: &str) -> (String, Duration) {
        let begun = Instant::now();
        self.send(line);
        (self.reply(), begun.elapsed())
    }
}

/// The latencies of successful transfers and of the reads of each account, and the number of
/// failed transfers.
#[derive(Default)]
struct Run {
    paid: Vec<Duration>,
    read: Vec<Vec<Duration>>,
    failed: usize,
}

/// Reads each of these accounts ten times a second, and returns the latencies by account.
fn read(cluster: &ThreadFleet, accounts: &[u64]) -> Vec<Vec<Duration>> {
    let mut connections: Vec<_> = (1..=SERVERS).map(|server| Connection::open(cluster, server)).collect();
    let mut latencies = vec![Vec::new(); accounts.len()];
    let ticks = crossbeam::channel::tick(BETWEEN_READS / accounts.len() as u32);
    let end = Instant::now() + SPAN_WITH_READS;
    while Instant::now() < end {
        connections.rotate_left(1);
        for (account, latencies) in accounts.iter().zip(&mut latencies) {
            ticks.recv().expect("time goes on");
            let (reply, took) = connections[0].ask(&format!("BALANCE {account}\r\n"));
            assert!(reply.starts_with(':'), "the read of account {account} failed: {reply}");
            latencies.push(took);
        }
    }
    latencies
}

/// Lets all clients pay for a while. Client `n` pays to the account `to(n)`. Another client reads
/// the accounts in `reads` meanwhile.
fn pay(cluster: &ThreadFleet, to: impl Fn(u64) -> u64 + Sync, reads: &[u64]) -> Run {
    let over = AtomicBool::new(false);
    let to = &to;
    let over = &over;
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|n| {
                scope.spawn(move || {
                    let mut connection = Connection::open(cluster, 1 + n as u16 % SERVERS);
                    let mut paid = Vec::new();
                    let mut failed = 0;
                    while !over.load(Ordering::Relaxed) {
                        let (reply, took) = connection.ask(&format!("TRANSFER {} {} 1\r\n", 1 + n, to(n)));
                        if reply.starts_with("+OK") { paid.push(took) } else { failed += 1 }
                    }
                    (paid, failed)
                })
            })
            .collect();
        let mut run = Run::default();
        match reads {
            [] => std::thread::sleep(SPAN),
            accounts => run.read = read(cluster, accounts),
        }
        over.store(true, Ordering::Relaxed);
        for client in clients {
            let (paid, failed) = client.join().expect("a client that ends");
            run.paid.extend(paid);
            run.failed += failed;
        }
        run
    })
}

/// Sends a hundred payments at once, and returns how many committed.
fn burst(cluster: &ThreadFleet) -> usize {
    let mut connection = Connection::open(cluster, 1);
    let payments: Vec<String> = (1..=100).map(|from| format!("TRANSFER {from} {MERCHANT} 1\r\n")).collect();
    connection.send(&payments.concat());
    payments.iter().filter(|_| connection.reply().starts_with("+OK")).count()
}

fn milliseconds(time: Option<&Duration>) -> f64 {
    time.map_or(f64::NAN, |took| took.as_secs_f64() * 1e3)
}

pub fn run() {
    let data = DataDir::temporary().expect("a directory for the logs");
    let cluster = ThreadFleet::start(TOPOLOGY, Settings::default(), data).expect("nine servers");
    // The first requests wait for leaders and for the newest rules.
    pay(&cluster, |n| 1001 + n, &[]);
    let committed: Vec<f64> = (0..RUNS).map(|_| burst(&cluster) as f64).collect();
    println!("payments that commit, of 100 at once      {:>8.0}", median(committed).expect("a run"));
    let mut shares = Vec::new();
    let mut aborted = 0;
    let mut runs = Vec::new();
    for _ in 0..RUNS {
        let one = pay(&cluster, |_| MERCHANT, &[]);
        let many = pay(&cluster, |n| 2001 + n, &[]);
        shares.push(100.0 * one.paid.len() as f64 / many.paid.len() as f64);
        let run = pay(&cluster, |_| MERCHANT, &[MERCHANT, IDLE]);
        aborted += one.failed + run.failed;
        runs.push(run);
    }
    println!("rate to one account, of that to many      {:>8.0} %", median(shares).expect("a run"));
    println!("aborted payments                          {aborted:>8}");
    for (what, of) in [
        ("payment meanwhile, p50", (|run| milliseconds(quantile(&run.paid, 0.5))) as fn(&Run) -> f64),
        ("balance of the account, p50", |run| milliseconds(quantile(&run.read[0], 0.5))),
        ("balance of the account, p99", |run| milliseconds(quantile(&run.read[0], 0.99))),
        ("balance of an idle account, p50", |run| milliseconds(quantile(&run.read[1], 0.5))),
    ] {
        println!(
            "{what:<41} {:>8.2} ms",
            median(runs.iter().map(of).filter(|ms| !ms.is_nan())).unwrap_or(f64::NAN)
        );
    }
}
