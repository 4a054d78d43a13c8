//! Runs all servers of a bank as threads of this process, and defines the interface through which a
//! runner controls servers.
//!
//! The threads share nothing. Each server has its own listener, connections, directory and log, and
//! the servers find each other by address. This module only keeps a control channel and the
//! published status of each.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use mio::Waker;
use mio::net::TcpListener;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::commands::capacity::{affordable, check_descriptors, check_memory, witness_reach};
use crate::commands::cores;
use crate::commands::exit::CommandError;
use crate::commands::report::ServerState;
use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Limits, Settings, Timeouts, Topology, limits};
use crate::connections::clock::Clock;
use crate::connections::order::{Order, Report};
use crate::connections::status::Status;
use crate::connections::{Audience, Context, Endpoints};
use crate::net::{Address, listen};
use crate::protocol::drive::{self, ServerConfig};
use crate::server::http::{self, Http, Pages};
use crate::server::node::{self, Control, Setup, poll_and_waker};
use crate::storage::{Expected, FileDisk, Identity, Retention, SharedDisk, StorageError, Wal, is_formatted};
use crate::trace::{Place, Recorder, What};
use crate::types::{NodeId, Origin};

mod directories;
mod processes;

use directories::{Found, open_logs, set_aside};
pub(crate) use processes::Processes;

/// Longer than any catch-up takes. A server that takes longer is reported as an error.
const PATIENCE: Duration = Duration::from_secs(60);

/// The servers of a bank as a runner sees them: threads of this process, or processes elsewhere.
pub trait Fleet {
    fn context(&self) -> &Context;
    fn timeouts(&self) -> Timeouts;
    fn state(&self, server: NodeId) -> ServerState;
    /// Gives one order and waits for its report.
    fn ask(&mut self, server: NodeId, order: Order) -> Result<Report, CommandError>;
    /// Ends the server's thread and drops its memory. Only its disk stays.
    fn crash(&mut self, server: NodeId) -> Result<(), CommandError>;
    /// Starts a crashed server from its directory alone.
    fn restart(&mut self, server: NodeId) -> Result<(), CommandError>;
    /// Starts a crashed server on an empty directory. It votes once the others have readmitted it
    /// (S3). Returns the new path of the old directory if it held a log.
    fn rejoin(&mut self, server: NodeId) -> Result<Option<PathBuf>, CommandError> {
        Err(CommandError::failure(format!(
            "{server} is a process of its own; start it where it runs, with bank node --rejoin"
        )))
    }
    /// Whether the servers are threads of this process, and end with it.
    fn are_threads(&self) -> bool {
        false
    }
    /// Whether the server was left out because it cannot start from its directory.
    fn is_excluded(&self, _server: NodeId) -> bool {
        false
    }

    fn fail(&mut self, server: NodeId) -> Result<(), CommandError>;
    fn recover(&mut self, server: NodeId) -> Result<(), CommandError>;

    /// Pauses or resumes the recovery of transactions in doubt (T4). Servers in other processes
    /// never pause.
    fn pause_recovery(&mut self, _is_paused: bool) {}

    /// Returns the address of the console, a page that shows the bank live.
    fn console(&mut self) -> Result<String, CommandError> {
        Err(CommandError::failure("these servers have no console"))
    }

    /// The recorder of the servers, if they run in this process.
    fn recorder(&self) -> Option<&Recorder> {
        None
    }
}

/// The parent of the servers' directories.
pub enum DataDir {
    /// Removed when the servers are dropped.
    Temporary(TempDir),
    Kept(PathBuf),
}

impl DataDir {
    pub fn temporary() -> Result<DataDir, CommandError> {
        tempfile::Builder::new().prefix("bank-").tempdir().map(DataDir::Temporary).map_err(|e| {
            let place = std::env::temp_dir();
            CommandError::usage(format!("cannot create a temporary directory in {}: {e}", place.display()))
        })
    }

    pub fn path(&self) -> &Path {
        match self {
            DataDir::Temporary(dir) => dir.path(),
            DataDir::Kept(path) => path,
        }
    }
}

pub(super) fn server_dir(data: &Path, server: NodeId) -> PathBuf {
    data.join(server.to_string())
}

/// Removes the servers' directories in `data`, and nothing else, for `--fresh`.
pub(crate) fn remove_server_dirs(data: &Path) -> Result<(), CommandError> {
    let entries = match std::fs::read_dir(data) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(CommandError::usage(format!("{}: cannot be read: {e}", data.display()))),
    };
    // Takes all locks before removing anything. If one server is running, all files stay.
    let mut disks = Vec::new();
    for entry in entries.flatten() {
        let name = entry.file_name();
        let digits = name.to_str().and_then(|n| n.strip_prefix('S')).unwrap_or("");
        if digits.parse::<u16>().is_ok() && entry.path().is_dir() {
            disks.push(FileDisk::open(entry.path()).map_err(CommandError::usage)?);
        }
    }
    for disk in disks {
        let path = disk.dir();
        std::fs::remove_dir_all(path)
            .map_err(|e| CommandError::usage(format!("{}: cannot be removed: {e}", path.display())))?;
    }
    Ok(())
}

/// What to do with a directory that holds no server yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Blank {
    Refuse,
    /// Format it for the bank with this id.
    Format(u128, Origin),
}

/// Opens the directory of one server, after formatting it if `blank` allows that. Errors name the
/// directory.
pub(crate) fn open_log(
    dir: &Path,
    server: NodeId,
    topology: Topology,
    cluster_id: Option<u128>,
    blank: Blank,
) -> Result<(Wal<FileDisk>, crate::storage::Recovered), CommandError> {
    let named = |e: StorageError| CommandError::usage(format!("{}/{e}", dir.display()));
    if blank == Blank::Refuse && !dir.exists() {
        // A refused start must not create anything.
        return Err(named(StorageError::NotFormatted));
    }
    let disk = FileDisk::open(dir).map_err(CommandError::usage)?;
    if let Blank::Format(cluster_id, origin) = blank
        && !is_formatted(&disk).map_err(|e| CommandError::usage(format!("{}: {e}", dir.display())))?
    {
        let identity = Identity { cluster_id, topology, server, incarnation: rand::random(), origin };
        format_log(disk.clone(), identity).map_err(named)?;
    }
    Wal::open(disk, Expected { cluster_id, topology, server }).map_err(named)
}

/// Formats a directory with an empty log. Founders begin with the rules of this release.
pub(crate) fn format_log(disk: FileDisk, identity: Identity) -> Result<(), StorageError> {
    let wal = Wal::format(disk, identity, limits::SEGMENT_BYTES)?;
    if identity.origin == Origin::Founder { wal.record_founding_level(HIGHEST_LEVEL) } else { Ok(()) }
}

struct Server {
    address: SocketAddr,
    state: ServerState,
    /// The status that the server publishes. It remains available after a crash.
    status: Arc<Mutex<Status>>,
    running: Option<Running>,
}

struct Running {
    control: Sender<Control>,
    waker: Arc<Waker>,
    thread: JoinHandle<Option<io::Result<()>>>,
}

/// The servers of a bank as threads of this process.
pub struct Cluster {
    context: Context,
    settings: Settings,
    data: DataDir,
    servers: BTreeMap<NodeId, Server>,
    /// Servers that cannot start from their directories.
    excluded: BTreeSet<NodeId>,
    clock: Clock,
    recorder: Recorder,
    /// Serves the console from the first request for it on.
    console: Option<Http>,
}

impl Cluster {
    /// Starts all servers, on ports that the system chooses. If no directory holds a server, all
    /// are formatted. Otherwise, all servers must exist and belong to the same bank. A server whose
    /// log is damaged beyond use is left out as crashed if its cluster has a majority without it.
    pub fn start(topology: Topology, settings: Settings, data: DataDir) -> Result<Cluster, CommandError> {
        topology.validate().map_err(CommandError::usage)?;
        check_descriptors(&topology)?;
        check_memory(&topology)?;
        let connections = affordable(settings.connections, topology.roster().server_count(), &topology);
        let settings = Settings { connections, ..settings };
        let Found { cluster_id, logs, excluded } = open_logs(topology, data.path())?;
        for (server, why) in &excluded {
            log::error!("{why}");
            log::error!(
                "{server} is left out; `restart {server} --rejoin` at the prompt starts it on an empty directory"
            );
        }
        let mut listeners = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for server in topology.roster().servers() {
            let (listener, address) =
                listen(SocketAddr::from(([127, 0, 0, 1], 0))).map_err(CommandError::usage)?;
            listeners.insert(server, listener);
            addresses.insert(server, address);
        }
        let endpoints = addresses.iter().map(|(id, address)| (*id, Endpoints::from(Address::from(*address))));
        let (timeouts, endpoints) = (settings.timeouts, endpoints.collect());
        let context = Context { cluster_id, topology, timeouts, addresses: endpoints };
        let servers = addresses
            .into_iter()
            .map(|(id, address)| {
                let status = Arc::new(Mutex::new(Status::new(id)));
                (id, Server { address, state: ServerState::Crashed, status, running: None })
            })
            .collect();
        let excluded = excluded.into_keys().collect();
        let (clock, recorder) = (Clock::start(), Recorder::default());
        let console = None;
        let mut cluster = Cluster { context, settings, data, servers, excluded, clock, recorder, console };
        for (server, (wal, recovered)) in logs {
            let listener = listeners.remove(&server).expect("every server has one");
            cluster.spawn(server, listener, wal, recovered)?;
        }
        Ok(cluster)
    }

    fn spawn(
        &mut self,
        server: NodeId,
        listener: TcpListener,
        wal: Wal<FileDisk>,
        recovered: crate::storage::Recovered,
    ) -> Result<(), CommandError> {
        let (control, orders) = unbounded();
        let (poll, waker) =
            poll_and_waker().map_err(|e| CommandError::usage(format!("{server}: no event loop: {e}")))?;
        let status = self.servers[&server].status.clone();
        *status.lock() = Status::new(server);
        let setup = prepare(
            server,
            self.context.clone(),
            self.settings,
            self.clock,
            (wal, recovered),
            EventLoop {
                poll,
                waker: waker.clone(),
                listeners: vec![(listener, Audience::Anybody)],
                control: orders,
                status,
                // The console asks the servers like an operator. They listen on this machine only,
                // whose users could move money as well.
                admin: true,
                reach: witness_reach(&self.context.topology),
            },
        )?;
        // Usually the first server of each cluster leads. This assigns the first servers to
        // different cores.
        let topology = &self.context.topology;
        let within = server.index() % topology.roster().cluster_size();
        let recorder = self.recorder.clone();
        let turn = self.settings.pinned.then(|| topology.roster().shard_of(server).index() + within);
        let thread =
            cores::spawn(&server.to_string(), turn, move || node::run_recorded(setup, Some(recorder)))
                .map_err(|e| CommandError::usage(format!("{server}: no thread: {e}")))?;
        let slot = self.servers.get_mut(&server).expect("the topology names every server");
        slot.state = ServerState::Live;
        slot.running = Some(Running { control, waker, thread });
        self.recorder.add_one(self.recorder.now(), Place::Server(server), What::Up);
        self.excluded.remove(&server);
        Ok(())
    }

    fn start_again(&mut self, server: NodeId, blank: Blank) -> Result<(), CommandError> {
        let named = |e: io::Error| CommandError::usage(e).about(server);
        let dir = server_dir(self.data.path(), server);
        let id = Some(self.context.cluster_id);
        let (wal, recovered) = open_log(&dir, server, self.context.topology, id, blank)?;
        let (listener, _) = listen(self.servers[&server].address).map_err(named)?;
        self.spawn(server, listener, wal, recovered)
    }

    fn expect_stopped(&self, server: NodeId) -> Result<(), CommandError> {
        match self.servers[&server].running {
            Some(_) => Err(CommandError::failure(format!("{server} is running; crash it first"))),
            None => Ok(()),
        }
    }

    /// Sends an order, and returns the channel for its report.
    fn give(&self, server: NodeId, order: Order) -> Result<Receiver<Report>, CommandError> {
        let running = self.servers[&server].running.as_ref();
        let running = running.ok_or_else(|| CommandError::failure(format!("{server} has crashed")))?;
        let (reply, report) = bounded(1);
        running.control.send(Control::Order(order, reply)).map_err(|_| self.why_stopped(server))?;
        running.waker.wake().map_err(|e| CommandError::failure(format!("{server} cannot be woken: {e}")))?;
        Ok(report)
    }

    fn why_stopped(&self, server: NodeId) -> CommandError {
        let why = self.servers[&server].status.lock().stopped.clone();
        let why = why.unwrap_or_else(|| "see the log above".into());
        CommandError::failure(format!("{server} has stopped: {why}"))
    }
}

/// The event loop and channels of a server.
pub struct EventLoop {
    pub poll: mio::Poll,
    pub waker: Arc<Waker>,
    /// The listeners, with the audience of each.
    pub listeners: Vec<(TcpListener, Audience)>,
    pub control: Receiver<Control>,
    pub status: Arc<Mutex<Status>>,
    pub admin: bool,
    /// The server is a witness for so many clusters on either side of its own (S4).
    pub reach: u16,
}

/// Restores a server from its log, and assembles what its event loop needs.
pub fn prepare<D: SharedDisk>(
    server: NodeId,
    context: Context,
    settings: Settings,
    clock: Clock,
    (mut wal, recovered): (Wal<D>, crate::storage::Recovered),
    event_loop: EventLoop,
) -> Result<Setup<D>, CommandError> {
    if let Some(torn) = &recovered.torn {
        log::warn!("{server}: {torn}");
    }
    for damaged in &recovered.damaged {
        log::error!("{server}: {damaged}");
        event_loop.status.lock().metrics.record_damage(damaged);
    }
    match (&recovered.loss, recovered.damaged.is_empty()) {
        (_, true) => {}
        (None, false) => log::warn!("{server}: nothing is lost with it that others rely on"),
        (Some(loss), false) => log::warn!(
            "{server}: of what is decided, it has the values up to slot {} of {}, and it may have voted up to slot {}; the \
             rest comes from its peers",
            recovered.decided,
            loss.known,
            loss.hidden.max(loss.votes.keys().next_back().copied().unwrap_or_default()).max(loss.known)
        ),
    }
    let named = |e: StorageError| CommandError::usage(e).about(server);
    let now = clock.now();
    let Settings { timeouts, keep, locks, highest_level, .. } = settings;
    let snapshot_bytes = keep.snapshot_bytes();
    let (keys, key_ms) = (keep.keys as usize, keep.key_ms());
    let limits = Limits { snapshot_bytes, keys, key_ms, highest_level, locks, ..Limits::default() };
    let config = ServerConfig { server, topology: context.topology, timeouts, limits };
    let shard = drive::restore(config, now, rand::random(), &mut wal, recovered).map_err(named)?;
    let retention = Retention { audit_bytes: keep.audit_bytes(), audit_age: keep.audit_age() };
    let wal = wal.with_retention(retention).map_err(|e| CommandError::usage(e).about(server))?;
    let EventLoop { poll, waker, listeners, control, status, admin, reach } = event_loop;
    let shard = drive::watch(shard, rand::random(), &wal, reach);
    Ok(Setup { context, shard, wal, clock, poll, waker, listeners, settings, control, status, admin })
}

impl Fleet for Cluster {
    fn context(&self) -> &Context {
        &self.context
    }

    fn recorder(&self) -> Option<&Recorder> {
        Some(&self.recorder)
    }

    fn timeouts(&self) -> Timeouts {
        self.settings.timeouts
    }

    fn state(&self, server: NodeId) -> ServerState {
        self.servers[&server].state
    }

    fn ask(&mut self, server: NodeId, order: Order) -> Result<Report, CommandError> {
        match self.give(server, order)?.recv_timeout(PATIENCE) {
            Ok(report) => Ok(report),
            Err(RecvTimeoutError::Timeout) => Err(CommandError::failure(format!("{server} does not answer"))),
            Err(RecvTimeoutError::Disconnected) => Err(self.why_stopped(server)),
        }
    }

    fn crash(&mut self, server: NodeId) -> Result<(), CommandError> {
        let slot = self.servers.get_mut(&server).expect("the topology names every server");
        if let Some(running) = slot.running.take() {
            stop(running);
            self.recorder.add_one(self.recorder.now(), Place::Server(server), What::Down);
            log::info!("{server} has crashed");
        }
        slot.state = ServerState::Crashed;
        Ok(())
    }

    fn restart(&mut self, server: NodeId) -> Result<(), CommandError> {
        self.expect_stopped(server)?;
        self.start_again(server, Blank::Refuse)
    }

    fn rejoin(&mut self, server: NodeId) -> Result<Option<PathBuf>, CommandError> {
        self.expect_stopped(server)?;
        let aside = set_aside(self.data.path(), server)?;
        self.start_again(server, Blank::Format(self.context.cluster_id, Origin::Replacement))?;
        Ok(aside)
    }

    fn are_threads(&self) -> bool {
        true
    }

    fn pause_recovery(&mut self, is_paused: bool) {
        for running in self.servers.values().filter_map(|server| server.running.as_ref()) {
            // This fails only if the server has stopped, which the next order reports.
            let _ = running.control.send(Control::PauseRecovery(is_paused));
            let _ = running.waker.wake();
        }
    }

    fn console(&mut self) -> Result<String, CommandError> {
        if self.console.is_none() {
            let (_, first) = self.servers.first_key_value().expect("a bank has servers");
            let pages = Pages::new(first.status.clone(), self.context.clone(), self.clock);
            let http = http::serve(SocketAddr::from(([127, 0, 0, 1], 0)), pages);
            self.console = Some(http.map_err(CommandError::failure)?);
        }
        let address = self.console.as_ref().map(Http::address).expect("it was just opened");
        Ok(format!("http://{address}/"))
    }

    fn is_excluded(&self, server: NodeId) -> bool {
        self.excluded.contains(&server)
    }

    fn fail(&mut self, server: NodeId) -> Result<(), CommandError> {
        if self.state(server) == ServerState::Live {
            self.ask(server, Order::Fail)?;
            self.servers.get_mut(&server).expect("its state was just read").state = ServerState::Failed;
        }
        Ok(())
    }

    fn recover(&mut self, server: NodeId) -> Result<(), CommandError> {
        match self.state(server) {
            ServerState::Live => Ok(()),
            ServerState::Crashed => self.restart(server),
            ServerState::Failed => {
                self.ask(server, Order::Recover)?;
                self.servers.get_mut(&server).expect("its state was just read").state = ServerState::Live;
                Ok(())
            }
        }
    }
}

fn stop(running: Running) {
    // This fails only if the loop has ended by itself.
    let _ = running.control.send(Control::Stop);
    let _ = running.waker.wake();
    if running.thread.join().is_err() {
        log::error!("a server's thread has panicked; see its message above");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for server in self.servers.values_mut() {
            if let Some(running) = server.running.take() {
                stop(running);
            }
        }
    }
}

#[cfg(test)]
mod tests;
