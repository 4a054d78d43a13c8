//! The load and the verdict that `make kills`, `make power` and `make torture` share. The three
//! differ only in the harm that they do meanwhile.
//!
//! Eight [`redis`] clients send transfers under ids or keys, singly or several in one transaction,
//! and reserve money. A ninth client is its own [`coordinator`], like `bank run`, and sends plain
//! transfers. All of these read balances. Two further Redis clients use [`named`] accounts, and two
//! [readers](named::readers) their past. Each client keeps a [`record`] of its requests and their
//! answers. The [`verdict`] compares these records with each other and with the final [`state`] of
//! the servers. An operator may [`split`] a shard meanwhile.

mod connection;
mod coordinator;
pub mod draw;
pub mod flood;
pub mod named;
pub mod record;
mod redis;
mod reservations;
pub mod split;
pub mod state;
pub mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::ShardId;

use record::{Answer, Entry, Feature, Record, Request};

/// The number of clients that write, of which all but the first speak RESP.
pub const CLIENTS: u32 = 11;
/// The clients from this number on use named accounts.
const FIRST_NAMED_CLIENT: u32 = 9;
/// The interval at which conditions are checked.
const POLL: Duration = Duration::from_millis(5);

/// Waits for a time on which no result depends.
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Repeats an attempt until it succeeds. Returns its last error once `patience` has run out.
fn retry<T, E>(patience: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let since = Instant::now();
    loop {
        match attempt() {
            Err(_) if since.elapsed() < patience => pause(POLL),
            result => return result,
        }
    }
}

/// Running clients. Dropping the load stops them.
pub struct Load {
    shared: Arc<Shared>,
    patience: Duration,
    clients: Vec<JoinHandle<Record>>,
    readers: Vec<JoinHandle<Record>>,
}

impl Load {
    /// Waits until all servers follow the shipped rules, and starts the clients at full speed.
    /// `patience` limits every wait for a bank to which no harm is being done.
    pub fn start(context: &Context, seed: u64, patience: Duration) -> Result<Load, String> {
        retry(patience, || {
            let mut servers = context.roster().servers();
            servers.try_for_each(|server| verdict::check_level(&state::replica(context, server)?))
        })?;
        let shared = Arc::new(Shared {
            context: context.clone(),
            start: Instant::now(),
            interval_us: AtomicU64::new(0),
            deadline: Mutex::new(None),
            commits: Mutex::default(),
            fills_journals: AtomicBool::new(false),
            is_quiet: AtomicBool::new(false),
        });
        let client = |number: u32| {
            let shared = shared.clone();
            let rng = SplitMix64::new(seed ^ u64::from(number) << 32);
            thread::spawn(move || match number {
                0 => coordinator::run(&shared, rng),
                _ => redis::run(&shared, rng, number),
            })
        };
        let reader = |read: fn(&Shared, SplitMix64) -> Record| {
            let shared = shared.clone();
            thread::spawn(move || read(&shared, SplitMix64::new(!seed)))
        };
        let readers = vec![reader(named::readers::consume), reader(named::readers::look)];
        Ok(Load { clients: (0..CLIENTS).map(client).collect(), readers, shared, patience })
    }

    /// The microseconds since the start, by the clock of the records.
    pub fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Limits the new requests per second of all clients together.
    pub fn pace(&self, rate: u32) {
        let interval = Duration::from_secs(1) * CLIENTS / rate;
        self.shared.interval_us.store(interval.as_micros() as u64, Ordering::Relaxed);
    }

    /// Adds large transactions from now on, so that files of the real size are sealed and indexed.
    pub fn fill_journals(&self) {
        self.shared.fills_journals.store(true, Ordering::Relaxed);
    }

    /// The number of payments between numbered accounts that have been committed.
    pub fn committed(&self) -> u64 {
        self.shared.commits.lock().by_shard.values().sum()
    }

    /// Waits until so many further payments within a shard have been committed.
    pub fn await_commits(&self, shard: ShardId, count: u64) -> Result<(), String> {
        let committed = || self.shared.commits.lock().by_shard.get(&Some(shard)).copied().unwrap_or(0);
        let goal = committed() + count;
        retry(self.patience, || (committed() >= goal).then_some(()).ok_or(())).map_err(|()| {
            format!("{shard} commits too little for {:?}, although no harm is done to it", self.patience)
        })
    }

    /// Waits until every feature has worked at least once. Then sends no new requests, and waits
    /// for the answers to the others.
    pub fn end(mut self) -> Result<Vec<Record>, String> {
        let used = retry(self.patience, || {
            let used = self.shared.commits.lock().by_feature.clone();
            match Feature::ALL.iter().find(|feature| !used.contains_key(feature)) {
                Some(unused) => Err(format!("no request has succeeded with the feature {unused:?}")),
                None => Ok(used),
            }
        })?;
        *self.shared.deadline.lock() = Some(Instant::now() + self.patience);
        let join = |client: JoinHandle<Record>| client.join().expect("no client panics");
        let mut records: Vec<Record> = self.clients.drain(..).map(join).collect();
        *self.shared.deadline.lock() = Some(Instant::now() + self.patience);
        self.shared.is_quiet.store(true, Ordering::Release);
        records.extend(self.readers.drain(..).map(join));
        let in_doubt = records.iter().flat_map(|record| &record.entries).filter(|entry| entry.was_unknown);
        println!(
            "load: {} payments in {} s, {} outcomes unknown for a while; {used:?}",
            self.committed(),
            self.now() / 1_000_000,
            in_doubt.count()
        );
        Ok(records)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        *self.shared.deadline.lock() = Some(Instant::now());
        for client in self.clients.drain(..).chain(self.readers.drain(..)) {
            let _ = client.join();
        }
    }
}

/// The state that the clients share with their [`Load`].
struct Shared {
    context: Context,
    start: Instant,
    /// The microseconds between two new requests of one client; 0 for full speed.
    interval_us: AtomicU64,
    /// The moment at which clients give up. It is set when the load ends.
    deadline: Mutex<Option<Instant>>,
    commits: Mutex<Commits>,
    fills_journals: AtomicBool,
    /// Whether all clients that write have ended.
    is_quiet: AtomicBool,
}

#[derive(Default)]
struct Commits {
    /// The payments within each shard, and under `None` those across shards.
    by_shard: BTreeMap<Option<ShardId>, u64>,
    by_feature: BTreeMap<Feature, u64>,
}

impl Shared {
    fn topology(&self) -> &Topology {
        &self.context.topology
    }

    fn now(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    fn interval(&self) -> Duration {
        Duration::from_micros(self.interval_us.load(Ordering::Relaxed))
    }

    fn is_ending(&self) -> bool {
        self.deadline.lock().is_some()
    }

    fn is_past_deadline(&self) -> bool {
        self.deadline.lock().is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Counts a use of a feature that has worked.
    fn count(&self, feature: Feature) {
        *self.commits.lock().by_feature.entry(feature).or_default() += 1;
    }

    /// Records the final answer to a request, and counts it.
    fn answer(&self, entry: &mut Entry, answer: Answer) {
        entry.answer = Some((self.now(), answer));
        if let Some(feature) = entry.feature(self.topology()) {
            self.count(feature);
        }
        if matches!((&entry.request, answer), (Request::Pay(_), Answer::Done)) {
            *self.commits.lock().by_shard.entry(entry.request.only_shard(self.topology())).or_default() += 1;
        }
    }
}
