//! The power fails while real servers run, with threads, sockets and clocks, and with disks that
//! lose unsynced data. It affects several servers or all of them, at any point of their threads'
//! work, under the shared [`load`](crate::support::load).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use crossbeam::channel::{Sender, unbounded};
use mio::Waker;
use parking_lot::Mutex;
use shardpaxosbank::config::{Limits, Settings, Timeouts, Topology};
use shardpaxosbank::internal::admin::status::Status;
use shardpaxosbank::internal::clock::Clock;
use shardpaxosbank::internal::journal;
use shardpaxosbank::internal::net::connections::{Audience, Context, Endpoints};
use shardpaxosbank::internal::net::{Address, listen};
use shardpaxosbank::internal::node::event_loop::{self, Control, Setup, poll_and_waker};
use shardpaxosbank::internal::sim::MemoryBuilder;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::internal::wal::{Kept, MemDisk, Retention};
use shardpaxosbank::types::NodeId;

use crate::support::LIMIT;
use crate::support::load::state::State;
use crate::support::load::{Load, verdict};
use crate::support::ports::free_ports;

const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 3, accounts: 2000, initial_balance: 100 };
const CLUSTER: u128 = 7;
/// A new bank begins after this many power failures. Keys and ids make the state grow, and a server
/// with a larger state takes fewer snapshots.
const CUTS_PER_BANK: u64 = 12;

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
    /// The number of starts with a sealed file of the journal.
    with_sealed_files: u64,
}

/// Causes the first snapshot after a few hundred transfers. Its pieces are tiny, so that the power
/// sometimes fails while one is being written. A few dozen events fill a file of the journal, so
/// files are sealed, indexed and merged all the time, and most keys are only in the index.
fn builder() -> MemoryBuilder {
    let snapshot_bytes = 8 << 10;
    let journal_file_bytes = 4 << 10;
    let limits =
        Limits { snapshot_bytes, journal_file_bytes, piece_bytes: 64, digest_slots: 8, ..Limits::default() };
    MemoryBuilder::new(TOPOLOGY).cluster_id(CLUSTER).segment_bytes(1 << 18).limits(limits)
}

impl Bank {
    fn start(ports: &[u16]) -> Bank {
        let mut addresses = BTreeMap::new();
        let mut listeners = BTreeMap::new();
        let mut servers = BTreeMap::new();
        for (server, port) in TOPOLOGY.roster().servers().zip(ports) {
            let (listener, address) = listen(SocketAddr::from(([127, 0, 0, 1], *port))).expect("a free port");
            addresses.insert(server, Endpoints::from(Address::from(address)));
            listeners.insert(server, listener);
            let disk = MemDisk::new();
            drop(builder().format(disk.clone(), server, u128::from(server.0)));
            servers.insert(server, Server { disk, running: None });
        }
        let context = Context::new(CLUSTER, TOPOLOGY, Timeouts::default(), addresses);
        let mut bank =
            Bank { context, clock: Clock::start(), servers, from_snapshot: 0, with_sealed_files: 0 };
        for (server, listener) in listeners {
            bank.launch(server, listener);
        }
        bank
    }

    fn launch(&mut self, id: NodeId, listener: mio::net::TcpListener) {
        let server = self.servers.get_mut(&id).expect("a server");
        let opened = builder().open(server.disk.clone(), id);
        let (wal, recovered) = opened.unwrap_or_else(|e| panic!("W1: {id}: {e}"));
        assert!(recovered.damaged.is_empty(), "W1: {id}: {:?}", recovered.damaged);
        self.from_snapshot += u64::from(recovered.snapshot.is_some());
        let (control, commands) = unbounded();
        let (poll, waker) = poll_and_waker().expect("an event loop");
        let context = self.context.clone();
        let clock = self.clock;
        let journal_stored = journal::contiguous_end(&server.disk).expect("a disk that works");
        self.with_sealed_files += u64::from(journal_stored > 0);
        let restored = builder().restore(id, (wal, recovered), clock.now(), u64::from(id.0));
        let (shard, wal) = restored.unwrap_or_else(|e| panic!("W1: {id}: {e}"));
        // Servers delete the log that no restart needs, so that they depend on their snapshots.
        let retention = Retention { audit_bytes: 0, audit_age: None };
        let wal = wal.with_retention(retention).expect("a disk that works");
        let status = Arc::new(Mutex::new(Status::new(id)));
        let listeners = vec![(listener, Audience::Anybody)];
        let setup = Setup {
            context,
            state: event_loop::NodeState::new_shared(shard, wal),
            clock,
            poll,
            waker: waker.clone(),
            listeners,
            settings: Settings::default(),
            control: commands,
            status,
            admin: true,
            directories: event_loop::Directories::default(),
        };
        let thread = std::thread::spawn(move || event_loop::run(setup));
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
        // The thread ends at its next write. If it only reads, it needs a command.
        let _ = control.send(Control::Stop);
        let _ = waker.wake();
        let ended = thread.join().expect("a lost disk is no reason to panic");
        if let Err(e) = ended {
            assert!(e.to_string().contains("before the crash"), "{id}: {e}");
        }
    }

    fn restart(&mut self, id: NodeId) {
        let (listener, _) = self.context.addresses[&id].client.try_each(listen).expect("its port");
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

/// Chooses the servers that lose their power: one, some, or all.
fn victims(round: u64, rng: &mut SplitMix64) -> Vec<NodeId> {
    let all: Vec<NodeId> = TOPOLOGY.roster().servers().collect();
    match round % 3 {
        0 => vec![all[rng.below(6) as usize]],
        1 => all.into_iter().filter(|_| rng.one_in(2)).collect(),
        _ => all,
    }
}

#[cfg_attr(feature = "full", test)]
fn what_was_answered_survives_the_loss_of_power() -> Result<(), String> {
    let cuts: u64 = std::env::var("POWER_CUTS").ok().and_then(|n| n.parse().ok()).unwrap_or(CUTS_PER_BANK);
    let ports = free_ports(TOPOLOGY.roster().server_count());
    let mut rng = SplitMix64::new(cuts);
    let mut from_snapshot = 0;
    let mut with_sealed_files = 0;
    for first in (0..cuts).step_by(CUTS_PER_BANK as usize) {
        let mut bank = Bank::start(&ports);
        let load = Load::start(&bank.context, rng.next_u64(), LIMIT)?;
        for round in first..cuts.min(first + CUTS_PER_BANK) {
            for shard in TOPOLOGY.roster().shards() {
                load.await_commits(shard, 20 + rng.below(100))?;
            }
            let down = victims(round, &mut rng);
            for server in &down {
                bank.cut(*server, &mut rng);
            }
            for server in &down {
                bank.restart(*server);
            }
        }
        let records = load.end()?;
        let faults = verdict::judge(&TOPOLOGY, &records, &State::read(&bank.context, &records, LIMIT)?);
        assert!(faults.is_empty(), "{}", faults.join("\n"));
        from_snapshot += bank.from_snapshot;
        with_sealed_files += bank.with_sealed_files;
    }
    println!("{cuts} cuts, {from_snapshot} starts from a snapshot, {with_sealed_files} with sealed files");
    assert!(from_snapshot > 0, "no server started from a snapshot");
    assert!(with_sealed_files > 0, "no server started with a sealed file of its journal");
    Ok(())
}
