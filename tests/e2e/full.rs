//! Full disks under real servers with threads, sockets and files. A layer between the log and its
//! directory refuses space on demand, because a small tmpfs would need root.

mod keys;

use std::assert_matches;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Instant, UNIX_EPOCH};

use crossbeam::channel::{Sender, bounded, unbounded};
use mio::Waker;
use parking_lot::Mutex;
use shardpaxosbank::config::{Timeouts, Topology};
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::status::{ServerRole, Status};
use shardpaxosbank::internal::clock::Clock;
use shardpaxosbank::internal::coordinator::{
    Detail, NumberedRequest, Op, Outcome, ReadOutcome, WriteOutcome,
};
use shardpaxosbank::internal::net::connections::{Audience, Context};
use shardpaxosbank::internal::net::{Address, listen};
use shardpaxosbank::internal::node::event_loop::{self, Control, poll_and_waker};
use shardpaxosbank::internal::runner::cluster::{LoopResources, prepare};
use shardpaxosbank::internal::runner::coordinator_thread::{
    CoordinatorCommand, CoordinatorThread, CoordinatorUpdate, TaggedOp,
};
use shardpaxosbank::internal::sim::MemoryBuilder;
use shardpaxosbank::internal::wal::{Disk, DiskFile, FileDisk, RealFile, WITNESS};
use shardpaxosbank::ledger::{Account, Amount, Direction, Limit, Query, Reading, Request, Stamp};
use shardpaxosbank::types::{AccountId, NodeId, Reason, ShardId, Transfer};
use tempfile::TempDir;

use crate::support::{LIMIT, eventually, temp};

/// Twice the reserve. The servers refuse new work when the first half is used.
const SEGMENT: u64 = 2 << 20;
/// More rows than are needed for that.
const ROWS: u64 = 300_000;
const ACCOUNTS: u64 = 1000;

/// Counts how often a file grew after a record with a value, which means that somebody may have
/// been waiting for an answer. While a test holds the lock, no file can grow there.
#[derive(Default)]
struct Growths {
    number: Mutex<usize>,
    behind_value: AtomicBool,
}

/// A directory on a disk that can be full.
#[derive(Clone)]
struct Bounded {
    inner: FileDisk,
    full: Arc<AtomicBool>,
    growths: Arc<Growths>,
}

struct BoundedFile {
    inner: RealFile,
    full: Arc<AtomicBool>,
    growths: Arc<Growths>,
}

impl Bounded {
    fn file(&self, name: &str, inner: RealFile) -> BoundedFile {
        // The files of a witness grow at a pace of their own, and are no space for the log.
        let growths = if WITNESS.contains(&name) { Arc::default() } else { self.growths.clone() };
        BoundedFile { inner, full: self.full.clone(), growths }
    }
}

impl Disk for Bounded {
    type File = BoundedFile;

    fn create(&self, name: &str) -> io::Result<BoundedFile> {
        Ok(self.file(name, self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<BoundedFile> {
        Ok(self.file(name, self.inner.open(name)?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.inner.sync_dir()
    }
}

impl DiskFile for BoundedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_at(buf, offset)
    }

    fn write_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        if offset + buf.len() as u64 > self.inner.len()? {
            if self.growths.behind_value.load(Ordering::Relaxed) {
                *self.growths.number.lock() += 1;
            }
            if self.full.load(Ordering::Relaxed) {
                // The error ENOSPC, as the operating system reports it.
                return Err(io::Error::from_raw_os_error(libc::ENOSPC));
            }
        }
        self.inner.write_at(buf, offset)
    }

    /// Writes into a segment, whose space is already allocated.
    fn append_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        // The second field of a record is the length of its value.
        self.growths.behind_value.store(buf[4..8] != [0; 4], Ordering::Relaxed);
        self.inner.append_at(buf, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.inner.sync_data()
    }
}

struct Server {
    full: Arc<AtomicBool>,
    growths: Arc<Growths>,
    control: Sender<Control>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

/// A cluster of three servers with a client, all of which stop when it is dropped.
struct Bank {
    servers: BTreeMap<NodeId, Server>,
    client: CoordinatorThread,
    next_tag: u64,
    _dir: TempDir,
}

impl Bank {
    fn start() -> Bank {
        Bank::with_timeouts(Timeouts::default())
    }

    fn with_timeouts(timeouts: Timeouts) -> Bank {
        let topology =
            Topology { clusters: 1, servers_per_cluster: 3, accounts: ACCOUNTS, initial_balance: 1_000_000 };
        let builder = MemoryBuilder::new(topology).segment_bytes(SEGMENT);
        let dir = temp();
        let clock = Clock::start();
        let listeners: BTreeMap<NodeId, _> = topology
            .roster()
            .servers()
            .map(|id| (id, listen(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port")))
            .collect();
        let addresses = listeners.iter().map(|(id, (_, address))| (*id, Address::from(*address).into()));
        let context = Context::new(1, topology, timeouts, addresses.collect());
        let mut servers = BTreeMap::new();
        for (id, (listener, _)) in listeners {
            let full = Arc::new(AtomicBool::new(false));
            let inner = FileDisk::open(dir.path().join(id.to_string())).expect("a directory");
            let growths = Arc::new(Growths::default());
            let disk = Bounded { inner, full: full.clone(), growths: growths.clone() };
            drop(builder.format(disk.clone(), id, u128::from(id.0)));
            let log = builder.open(disk, id).expect("open");
            let (poll, waker) = poll_and_waker().expect("a poll");
            let (control, commands) = unbounded();
            let status = Arc::new(Mutex::new(Status::new(id)));
            let listeners = vec![(listener, Audience::Anybody)];
            let waking = waker.clone();
            let event_loop = LoopResources {
                poll,
                waker: waking,
                listeners,
                control: commands,
                status,
                admin: false,
                reach: 0,
            };
            let setup =
                prepare(id, context.clone(), timeouts.into(), clock, log, event_loop).expect("restore");
            let thread = Some(std::thread::spawn(move || event_loop::run(setup)));
            servers.insert(id, Server { full, growths, control, waker, thread });
        }
        let client = CoordinatorThread::start(context).expect("a coordinator");
        Bank { servers, client, next_tag: 1, _dir: dir }
    }

    fn fill(&self, full: bool, which: impl Fn(NodeId) -> bool) {
        for (_, server) in self.servers.iter().filter(|(id, _)| which(**id)) {
            server.full.store(full, Ordering::Relaxed);
        }
    }

    /// Executes operations and returns their outcomes in order.
    fn run(&mut self, ops: Vec<Op>) -> Vec<Outcome> {
        let first = self.next_tag;
        let count = ops.len();
        self.next_tag += count as u64;
        let rows = (first..).zip(ops).map(|(tag, op)| TaggedOp { tag, op });
        self.client.send(CoordinatorCommand::Rows { rows: rows.collect(), in_flight: 8192, race: false });
        let mut outcomes = vec![Outcome::Write(WriteOutcome::Unknown); count];
        loop {
            match self.client.updates.recv_timeout(LIMIT).expect("news") {
                CoordinatorUpdate::RowAnswered { tag, outcome, .. } => {
                    outcomes[(tag - first) as usize] = outcome
                }
                CoordinatorUpdate::RowsDone(_) => return outcomes,
                _ => {}
            }
        }
    }

    fn transfers(&mut self, count: u64) -> Vec<Outcome> {
        let transfer = |i: u64| {
            let from = i * 7 % ACCOUNTS + 1;
            let to = (i * 7 + 1) % ACCOUNTS + 1;
            Op::Transfer(Transfer { from: AccountId(from), to: AccountId(to), amount: 1 })
        };
        self.run((0..count).map(transfer).collect())
    }

    fn ask(&self, server: NodeId, command: AdminCommand) -> AdminReport {
        let (reply, report) = bounded(1);
        let server = &self.servers[&server];
        server.control.send(Control::Admin(command, reply)).expect("it runs");
        server.waker.wake().expect("it can be woken");
        report.recv_timeout(LIMIT).expect("it answers")
    }

    fn status(&self, server: u16) -> Status {
        let AdminReport::Status(status) = self.ask(NodeId(server), AdminCommand::Status) else {
            panic!("no status")
        };
        assert_eq!(status.stopped, None);
        *status
    }

    fn leads(&self, server: u16) -> bool {
        self.status(server).role == ServerRole::Leader
    }

    /// The current leader. Valid only just after the bank has answered.
    fn leader(&self) -> u16 {
        (1..=3).find(|id| self.leads(*id)).expect("somebody leads")
    }

    /// Waits until a transfer commits after space has become available.
    fn recovers(&mut self) {
        let begun = Instant::now();
        while self.transfers(1) != [Outcome::Write(WriteOutcome::Committed)] {
            assert!(begun.elapsed() < LIMIT, "it does not recover");
        }
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        for server in self.servers.values_mut() {
            let _ = server.control.send(Control::Stop);
            let _ = server.waker.wake();
            let ended = server.thread.take().map(JoinHandle::join);
            if !std::thread::panicking() {
                assert_matches!(ended, Some(Ok(Ok(()))), "a server stopped by itself: {ended:?}");
            }
        }
    }
}

const FULL: Outcome = Outcome::Write(WriteOutcome::Aborted(Reason::StorageFull));

#[cfg_attr(feature = "full", test)]
fn full_disks_refuse_new_work_and_nothing_else() {
    let mut bank = Bank::start();
    bank.recovers();
    bank.fill(true, |_| true);
    let outcomes = bank.transfers(ROWS);
    let refused = outcomes.iter().filter(|o| **o == FULL).count();
    let committed = outcomes.iter().filter(|o| o.is_committed()).count();
    assert!(refused > 0 && committed > 0, "{refused} refused, {committed} committed");
    assert_eq!(refused + committed, outcomes.len(), "nothing else");
    assert!((1..=3).any(|id| bank.status(id).room.is_some()));
    // Refused transfers had no effect, committed ones did, and reads still work.
    let reads = bank.run((1..=ACCOUNTS).map(|a| Op::Read(AccountId(a), Detail::Balance)).collect());
    let mut balances = vec![1_000_000; ACCOUNTS as usize];
    for (i, outcome) in (0..).zip(&outcomes).chain([(0, &Outcome::Write(WriteOutcome::Committed))]) {
        if outcome.is_committed() {
            balances[(i * 7 % ACCOUNTS) as usize] -= 1;
            balances[((i * 7 + 1) % ACCOUNTS) as usize] += 1;
        }
    }
    assert_eq!(
        reads,
        balances.into_iter().map(|balance| Outcome::Read(ReadOutcome::Balance(balance))).collect::<Vec<_>>()
    );
    assert_eq!(bank.transfers(3), [FULL, FULL, FULL]);
    bank.fill(false, |_| true);
    bank.recovers();
}

/// If the leader's disk is full, another server takes over the leadership, and the full one catches
/// up later.
#[cfg_attr(feature = "full", test)]
fn one_full_disk_stops_nothing() {
    let mut bank = Bank::start();
    bank.recovers();
    let leader = bank.leader();
    bank.fill(true, |id| id.0 == leader);
    let outcomes = bank.transfers(2 * ROWS);
    assert!(outcomes.iter().all(|outcome| outcome.is_committed()));
    assert!(!bank.leads(leader) && bank.status(leader).room.is_some());
    let decided = (1..=3).map(|id| bank.status(id).decided).max().expect("three");
    let report = bank.ask(NodeId(leader), AdminCommand::AwaitApplied(decided));
    assert_matches!(report, AdminReport::Behind { .. });
    bank.fill(false, |_| true);
    let begun = Instant::now();
    while !matches!(bank.ask(NodeId(leader), AdminCommand::AwaitApplied(decided)), AdminReport::Done) {
        assert!(begun.elapsed() < LIMIT, "it does not catch up");
    }
    assert_eq!(bank.status(leader).room, None);
}

/// Answers must not wait for space that only later records may need.
#[test]
fn no_answer_waits_for_space_that_is_not_needed_yet() {
    // With one server down, a slow sync of another would otherwise end a transfer as unknown.
    let mut bank = Bank::with_timeouts(Timeouts { unreachable_timeout_ms: 30_000, ..Timeouts::default() });
    bank.recovers();
    let leader = bank.leader();
    let mut followers = bank.servers.keys().copied().filter(|id| id.0 != leader);
    let needed = followers.next().expect("two");
    let other = followers.next().expect("two");
    drop(followers);
    bank.ask(other, AdminCommand::Fail);
    let growths = bank.servers[&needed].growths.clone();
    let before = *growths.number.lock();
    while *growths.number.lock() == before {
        let held = growths.number.lock();
        assert_eq!(bank.transfers(1), [Outcome::Write(WriteOutcome::Committed)]);
        drop(held);
        // The server answers when it has finished its turn and all writes that it began.
        bank.status(needed.0);
    }
}

#[cfg_attr(feature = "full", test)]
fn full_disks_give_keys_a_definite_answer_and_allow_books_and_freezing() {
    let mut bank = Bank::start();
    let account: Account = "ann/EUR".parse().expect("a name");
    let named = |request: Request| Op::Ledger { request: request.into(), user: Default::default() };
    let payments = |key: &str| {
        let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
        vec![
            named(Request::deposit(key, &account, Amount(5))),
            Op::keyed(key.as_bytes(), NumberedRequest::Transfer(transfer)),
        ]
    };
    bank.recovers();
    bank.run(vec![named(Request::open(&account, Limit::ZERO))]);
    assert_matches!(
        bank.run(payments("used"))[..],
        [Outcome::Write(WriteOutcome::Stamped(_)), Outcome::Write(WriteOutcome::Committed)]
    );
    bank.fill(true, |_| true);
    assert!(bank.transfers(ROWS).contains(&FULL));
    assert_eq!(bank.run(payments("new")), [FULL, FULL]);
    assert_eq!(
        bank.run(payments("used")),
        [Outcome::Write(WriteOutcome::Unknown), Outcome::Write(WriteOutcome::Unknown)],
        "B4"
    );
    // The shard has to raise its time for this moment, as it has for the books of a busy bank.
    let at = Some(Stamp::new(UNIX_EPOCH.elapsed().expect("a date").as_nanos() as u64, ShardId(0)));
    let query = Op::Query(Query::Balances { accounts: vec![account.clone()], at }.into());
    eventually("the balances", || {
        matches!(&bank.run(vec![query.clone()])[0], Outcome::Read(ReadOutcome::Query(read)) if read.is_ok())
            .then_some(())
    });
    let present =
        bank.run(vec![Op::Query(Query::Balances { accounts: vec![account.clone()], at: None }.into())]);
    let [Outcome::Read(ReadOutcome::Query(read))] = &present[..] else { panic!("{present:?}") };
    let Ok(Reading::Balances(present)) = &**read else { panic!("{read:?}") };
    assert_eq!(
        Some(present.at.nanos()),
        at.map(Stamp::nanos),
        "two full shards would raise each other for ever"
    );
    let both = bank.run(vec![payments("beside").remove(0), named(Request::freeze(&account, Direction::Out))]);
    assert_matches!(
        both[..],
        [
            Outcome::Write(WriteOutcome::Aborted(Reason::StorageFull)),
            Outcome::Write(WriteOutcome::Stamped(_))
        ],
        "{both:?}"
    );
}
