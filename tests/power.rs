//! The power fails while real servers run, with threads, sockets and clocks, and with disks that
//! lose unsynced data. It affects several servers or all of them, at any point of their threads'
//! work.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Sender, unbounded};
use mio::Waker;
use parking_lot::Mutex;
use shardpaxosbank::client::worker::{Client, Command, News, Row};
use shardpaxosbank::config::{Limits, Settings, Timeouts, Topology};
use shardpaxosbank::connections::clock::Clock;
use shardpaxosbank::connections::status::Status;
use shardpaxosbank::connections::{Audience, Context, Endpoints};
use shardpaxosbank::lab::workload::SplitMix64;
use shardpaxosbank::net::{Address, listen};
use shardpaxosbank::protocol::drive::{self, ServerConfig};
use shardpaxosbank::protocol::txn::{Op, Outcome};
use shardpaxosbank::server::node::{self, Control, Setup, poll_and_waker};
use shardpaxosbank::storage::{Expected, Identity, Kept, MemDisk, Retention, Wal};
use shardpaxosbank::types::{AccountId, NodeId, Origin, Transfer};

const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 3, accounts: 40, initial_balance: 100_000 };
const CLUSTER: u128 = 7;
/// The limit for anything that must happen, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

type Running = (Sender<Control>, Arc<Waker>, JoinHandle<std::io::Result<()>>);

struct Server {
    disk: MemDisk,
    running: Option<Running>,
}

struct Bank {
    context: Context,
    clock: Clock,
    servers: BTreeMap<NodeId, Server>,
    /// The number of starts from a snapshot.
    from_snapshot: u64,
}

/// Causes a snapshot every few hundred transfers, with a piece for every two accounts, so that the
/// power sometimes fails while one is being written.
fn limits() -> Limits {
    Limits { snapshot_bytes: 8 << 10, piece_bytes: 16, digest_slots: 8, ..Limits::default() }
}

impl Bank {
    fn start() -> Bank {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut addresses = BTreeMap::new();
        let mut listeners = BTreeMap::new();
        let mut servers = BTreeMap::new();
        for server in TOPOLOGY.servers() {
            let (listener, address) = listen(any).expect("a port");
            addresses.insert(server, Endpoints::from(Address::from(address)));
            listeners.insert(server, listener);
            let disk = MemDisk::new();
            let incarnation = u128::from(server.0);
            let identity = Identity {
                cluster_id: CLUSTER,
                topology: TOPOLOGY,
                server,
                incarnation,
                origin: Origin::Founder,
            };
            drop(Wal::format(disk.clone(), identity, 1 << 18).expect("a new disk"));
            servers.insert(server, Server { disk, running: None });
        }
        let context =
            Context { cluster_id: CLUSTER, topology: TOPOLOGY, timeouts: Timeouts::default(), addresses };
        let mut bank = Bank { context, clock: Clock::start(), servers, from_snapshot: 0 };
        listeners.into_iter().for_each(|(server, listener)| bank.launch(server, listener));
        bank
    }

    fn launch(&mut self, id: NodeId, listener: mio::net::TcpListener) {
        let server = self.servers.get_mut(&id).expect("a server");
        let expected = Expected { cluster_id: Some(CLUSTER), topology: TOPOLOGY, server: id };
        let opened = Wal::open(server.disk.clone(), expected).unwrap_or_else(|e| panic!("S1: {id}: {e}"));
        let (mut wal, recovered) = opened;
        assert!(recovered.damaged.is_empty(), "S1: {id}: {:?}", recovered.damaged);
        self.from_snapshot += u64::from(recovered.snapshot.is_some());
        let (control, orders) = unbounded();
        let (poll, waker) = poll_and_waker().expect("an event loop");
        let (context, clock) = (self.context.clone(), self.clock);
        let config = ServerConfig { limits: limits(), ..ServerConfig::new(id, TOPOLOGY) };
        let random = u64::from(id.0);
        let shard = drive::restore(config, clock.now(), random, &mut wal, recovered);
        let shard = shard.unwrap_or_else(|e| panic!("S1: {id}: {e}"));
        // Servers delete the log that no restart needs, so that they depend on their snapshots.
        let retention = Retention { audit_bytes: 0, audit_age: None };
        let wal = wal.with_retention(retention).expect("a disk that works");
        let status = Arc::new(Mutex::new(Status::new(id)));
        let listeners = vec![(listener, Audience::Anybody)];
        let setup = Setup {
            context,
            shard,
            wal,
            clock,
            poll,
            waker: waker.clone(),
            listeners,
            settings: Settings::default(),
            control: orders,
            status,
            admin: false,
        };
        let thread = std::thread::spawn(move || node::run(setup));
        server.running = Some((control, waker, thread));
    }

    /// Cuts the power of a server at any point of its thread's work. `rng` decides which unsynced
    /// data is kept.
    fn cut(&mut self, id: NodeId, rng: &mut SplitMix64) {
        let server = self.servers.get_mut(&id).expect("a server");
        server.disk.crash(|_| match rng.below(3) {
            0 => Kept::Lost,
            1 => Kept::Whole,
            _ => Kept::Sectors(rng.next_u64()),
        });
        let (control, waker, thread) = server.running.take().expect("it runs");
        // The thread ends at its next write. If it only reads, it needs an order.
        let _ = control.send(Control::Stop);
        let _ = waker.wake();
        let ended = thread.join().expect("a lost disk is no reason to panic");
        if let Err(e) = ended {
            assert!(e.to_string().contains("before the crash"), "{id}: {e}");
        }
    }

    fn restart(&mut self, id: NodeId) {
        let (listener, _) = self.context.addresses[&id].client.first(listen).expect("its own port");
        self.launch(id, listener);
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        for (control, waker, thread) in self.servers.values_mut().filter_map(|server| server.running.take()) {
            let _ = control.send(Control::Stop);
            let _ = waker.wake();
            let _ = thread.join();
        }
    }
}

/// The outcomes of the submitted rows.
#[derive(Default)]
struct Ledger {
    open: BTreeMap<u64, Transfer>,
    unknown: BTreeMap<u64, Transfer>,
    committed: Vec<Transfer>,
    unknown_once: usize,
    batch_done: bool,
}

impl Ledger {
    /// Random transfers, as rows with the tags that follow `tag`.
    fn draw(&mut self, tag: &mut u64, rng: &mut SplitMix64) -> Vec<Row> {
        let draw_row = |_| {
            let (from, to) = (AccountId(1 + rng.below(40)), AccountId(1 + rng.below(40)));
            let transfer = Transfer { from, to, amount: 1 + rng.below(9) as i64 };
            *tag += 1;
            self.open.insert(*tag, transfer);
            Row { tag: *tag, accounts: vec![from, to], op: Op::Transfer(transfer) }
        };
        (0..400).map(draw_row).collect()
    }

    fn take(&mut self, news: News) {
        match news {
            News::Row { tag, outcome, .. } => {
                let transfer = self.open.remove(&tag).expect("one answer for each row");
                match outcome {
                    Outcome::Committed => self.committed.push(transfer),
                    Outcome::Unknown => {
                        self.unknown.insert(tag, transfer);
                        self.unknown_once += 1;
                    }
                    Outcome::Aborted(_) => {}
                    other => panic!("{other:?} for a transfer"),
                }
            }
            News::Resolved { tag, outcome } => {
                let transfer = self.unknown.remove(&tag).expect("it was unknown");
                if outcome == Outcome::Committed {
                    self.committed.push(transfer);
                }
            }
            News::RowsDone(_) => self.batch_done = true,
            News::TurnedAway(why) => panic!("{why}"),
            News::Op(_) => {}
        }
    }
    /// The balances that result from the committed transfers.
    fn balances(&self) -> BTreeMap<u64, i64> {
        let mut balances: BTreeMap<u64, i64> = (1..=40).map(|account| (account, 100_000)).collect();
        for Transfer { from, to, amount } in &self.committed {
            *balances.get_mut(&from.0).expect("an account") -= amount;
            *balances.get_mut(&to.0).expect("an account") += amount;
        }
        balances
    }
}

/// Chooses the servers that lose their power: one, some, or all.
fn victims(round: u64, rng: &mut SplitMix64) -> Vec<NodeId> {
    let all: Vec<NodeId> = TOPOLOGY.servers().collect();
    match round % 3 {
        0 => vec![all[rng.below(6) as usize]],
        1 => all.into_iter().filter(|_| rng.one_in(2)).collect(),
        _ => all,
    }
}

/// Reads all balances. The rows get the tags that follow `tag`.
fn read_balances(client: &Client, tag: u64) -> BTreeMap<u64, i64> {
    let reads = (1..=40).map(AccountId).map(|account| Row {
        tag: tag + account.0,
        accounts: vec![account],
        op: Op::Read(account),
    });
    client.send(Command::Rows { rows: reads.collect(), in_flight: 40, race: false });
    let mut balances = BTreeMap::new();
    while balances.len() < 40 {
        if let News::Row { tag: read, outcome, .. } = client.news.recv_timeout(LIMIT).expect("balances") {
            let Outcome::Balance(balance) = outcome else { panic!("account {}: {outcome:?}", read - tag) };
            balances.insert(read - tag, balance as i64);
        }
    }
    balances
}

#[test]
fn what_was_answered_survives_the_loss_of_power() {
    let cuts: u64 = std::env::var("POWER_CUTS").ok().and_then(|n| n.parse().ok()).unwrap_or(12);
    let mut bank = Bank::start();
    let client = Client::start(bank.context.clone(), Timeouts::default()).expect("a thread");
    let mut rng = SplitMix64::new(cuts);
    let mut ledger = Ledger::default();
    let mut tag = 0;
    for round in 0..cuts {
        let rows = ledger.draw(&mut tag, &mut rng);
        ledger.batch_done = false;
        client.send(Command::Rows { rows, in_flight: 256, race: true });
        // The power fails somewhere in the middle of the batch.
        let left = 50 + rng.below(350) as usize;
        while ledger.open.len() > left {
            ledger.take(client.news.recv_timeout(LIMIT).expect("outcomes"));
        }
        let down = victims(round, &mut rng);
        down.iter().for_each(|server| bank.cut(*server, &mut rng));
        down.iter().for_each(|server| bank.restart(*server));
        while !ledger.batch_done {
            ledger.take(client.news.recv_timeout(LIMIT).expect("every row has its outcome"));
        }
        assert!(ledger.open.is_empty());
    }
    while !ledger.unknown.is_empty() {
        ledger.take(client.news.recv_timeout(LIMIT).expect("what is unknown is found out"));
    }
    let counts = format!("{} committed, {} unknown for a while", ledger.committed.len(), ledger.unknown_once);
    assert!(ledger.committed.len() as u64 > cuts * 20, "{counts}");
    assert_eq!(read_balances(&client, tag), ledger.balances(), "B2, B3: {counts}");
    println!("{cuts} cuts: {counts}, {} starts from a snapshot", bank.from_snapshot);
    assert!(bank.from_snapshot > 0, "no server started from a snapshot");
}
