//! Runs all servers of a bank as threads of this process, and defines the interface through which a
//! runner controls servers.
//!
//! The servers share only the clock and the trace recorder. Each has its own listener, connections,
//! directory and log, and the servers find each other by address. For each server, this module
//! keeps a control channel and the published status, and reserves the port. It reads balances and
//! logs directly, under the lock of the server's state.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use mio::Waker;
use mio::net::TcpListener;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::base::clock::Clock;
use crate::base::config::{Limits, Settings, Timeouts, Topology};
use crate::base::types::ShardId;
use crate::base::types::{NodeId, Origin, Slot};
use crate::base::vec_map::VecMap;
use crate::journal::{self, Inventory};
use crate::net::address::Address;
use crate::net::security::keep_private;
use crate::node::bank_dir::{Exchange, format_log, server_dir};
use crate::node::event_loop::{self, Control, NodeState, Setup, StateReadError, StateReader, poll_and_waker};
use crate::node::http::{self, Http, ServerPages};
use crate::paxos::Direction;
use crate::runner::capacity::{
    affordable_connections, check_descriptors, check_memory, check_threads, limit_huge_pages, witness_reach,
};
use crate::runner::cores;
use crate::runner::report::{ServerChange, ServerState};
use crate::shard::Shard;
use crate::shard::drive::{self, ServerConfig};
use crate::support::metrics::ServerMetrics;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print::waiting;
use crate::trace::{Actor, Recorder, TraceEventKind};
use crate::transport::admin::command::{AdminCommand, AdminReport, wal_report};
use crate::transport::admin::status::Status;
use crate::transport::connections::{Audience, Context, Endpoints};
use crate::transport::listen;
use crate::wal::{
    DirectoryIdentity, ExpectedIdentity, FileDisk, RecoveredLog, Retention, SharedDisk, StorageError, Wal,
    is_formatted,
};
use directories::{BankLogs, OpenedWal, open_logs, set_aside};

mod directories;
mod port;
mod processes;

pub use port::Port;
pub(crate) use processes::Processes;

/// How long to wait for a server's answer to any admin command. The slowest ones wait for the
/// server to catch up, which takes less.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of changing a server's state. It holds the new path of the server's old directory, if
/// [`ServerChange::Rejoin`] has moved one aside.
pub type ChangeResult = Result<Option<PathBuf>, CommandError>;

/// Reads the stopped bank in one directory, and writes a new bank to the other.
pub type BankWriter<'a> = dyn Fn(&Path, &Path) -> Result<(), CommandError> + 'a;

/// The servers of a bank as a runner sees them: threads of this process, or processes elsewhere.
pub trait Fleet {
    fn context(&self) -> &Context;
    fn state(&self, server: NodeId) -> ServerState;
    /// Sends one command and waits for its report.
    fn ask(&mut self, server: NodeId, command: AdminCommand) -> Result<AdminReport, CommandError>;
    /// Like [`Fleet::ask`], but returns `None` if the server turns out to be down.
    fn ask_unless_down(
        &mut self,
        server: NodeId,
        command: AdminCommand,
    ) -> Result<Option<AdminReport>, CommandError> {
        match self.ask(server, command) {
            Err(e) if self.state(server) == ServerState::Crashed => {
                log::warn!("{e}; it is treated as down");
                Ok(None)
            }
            report => report.map(Some),
        }
    }
    /// The status of a server, unless it has stopped. It may be that of the server's last turn.
    fn latest_status(&mut self, server: NodeId) -> Option<Status>;
    /// Changes the state of a server.
    fn change(&mut self, server: NodeId, change: ServerChange) -> ChangeResult;
    /// Whether the server was left out because it cannot start from its directory.
    fn is_excluded(&self, _server: NodeId) -> bool {
        false
    }

    /// Stops all servers, and starts all of them on the bank that `write` makes, or on the old one
    /// if that fails. Returns the directory that keeps the old bank.
    fn replace_bank(&mut self, _write: &BankWriter<'_>) -> Result<PathBuf, CommandError> {
        Err(CommandError::failure(super::reshard::NEEDS_THREADS))
    }

    /// Pauses or resumes the recovery of transactions in doubt (T4). Servers in other processes
    /// never pause.
    fn pause_recovery(&mut self, _is_paused: bool) {}

    /// Makes `server` lose its messages to `peers`, and to no others. That outlasts its restarts.
    fn cut_links(&mut self, _server: NodeId, _peers: Vec<NodeId>) -> Result<(), CommandError> {
        Err(CommandError::failure(super::partition::NEEDS_THREADS))
    }

    /// Directs the elections of a running server until it stops (P7). Servers in other processes
    /// always elect freely.
    fn direct(&mut self, _server: NodeId, _direction: Option<Direction>) -> Result<(), CommandError> {
        Ok(())
    }

    /// Passes the core of a server to `look`, between two of its turns.
    fn inspect(&mut self, _server: NodeId, _look: &mut dyn FnMut(&Shard)) -> Result<(), CommandError> {
        Err(CommandError::failure(super::partition::NEEDS_THREADS))
    }

    /// The work of a server before it last stopped, if that is known.
    fn earlier_work(&self, _server: NodeId) -> Option<&ServerMetrics> {
        None
    }

    /// Returns the address of the console, a page that shows the bank live. If this has to start
    /// it, it listens on `port`, or on any port if that is 0.
    fn console(&mut self, _port: u16) -> Result<String, CommandError> {
        Err(CommandError::failure("these servers have no console"))
    }

    /// The port of the console, if this process serves it.
    fn console_port(&self) -> Option<u16> {
        None
    }

    /// The trace recorder of the servers, if they run in this process.
    fn recorder(&self) -> Option<&Recorder> {
        None
    }
}

/// Returns the error for a report that does not match the command that was sent.
pub(crate) fn unexpected(server: NodeId, report: AdminReport) -> CommandError {
    match report {
        AdminReport::Failed(why) => CommandError::failure(why),
        _ => CommandError::failure(format!("{server} sent an unexpected answer")),
    }
}

/// The advice for a run that has stopped because of a slow disk.
pub(super) fn slow_disk_remedy() -> String {
    format!(
        "the bank allows {} s for a sync, so stop other work on that drive, or put the data on another one",
        Timeouts::MAX_SYNC.as_secs()
    )
}

/// The parent of the servers' directories.
pub enum DataDir {
    /// A directory that is removed when the servers are dropped.
    Temporary(TempDir),
    Kept(PathBuf),
}

impl DataDir {
    pub fn temporary() -> Result<DataDir, CommandError> {
        let dir = tempfile::Builder::new().prefix("bank-").tempdir().map(DataDir::Temporary);
        dir.or_usage(format_args!(
            "cannot create a temporary directory in {}",
            std::env::temp_dir().display()
        ))
    }

    pub fn path(&self) -> &Path {
        match self {
            DataDir::Temporary(dir) => dir.path(),
            DataDir::Kept(path) => path,
        }
    }
}

/// Returns the error for an unusable directory. The message of a [`StorageError`] begins with a
/// file name, so it is joined to `dir` as a path.
fn unusable(dir: &Path, e: StorageError) -> CommandError {
    CommandError::usage(format!("{}/{e}", dir.display()))
}

/// The action to take if a server's directory is not formatted yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IfUnformatted {
    Refuse,
    /// Format the directory for the bank with this id.
    Format(u128, Origin),
}

/// Opens the directory of one server, after formatting it if `blank` allows that. Errors name the
/// directory.
pub(crate) fn open_log(
    dir: &Path,
    server: NodeId,
    topology: Topology,
    shard: ShardId,
    cluster_id: Option<u128>,
    blank: IfUnformatted,
) -> Result<(Wal<FileDisk>, RecoveredLog), CommandError> {
    let with_dir = |e| unusable(dir, e);
    if blank == IfUnformatted::Refuse && !dir.exists() {
        // A refused start must not create anything.
        return Err(with_dir(StorageError::NotFormatted));
    }
    let disk = FileDisk::open(dir).map_err(CommandError::usage)?;
    if let IfUnformatted::Format(cluster_id, origin) = blank
        && !is_formatted(&disk).or_usage(dir.display())?
    {
        // Journal files may be all that is left of a bank's history, and the server would overwrite
        // them.
        if let Some(file) = Inventory::of(&disk).or_usage(dir.display())?.files.first() {
            return Err(CommandError::usage(format!(
                "{}: already here, and formatting would destroy a journal; choose an empty directory, or move the \
                 files journal-* away",
                dir.join(file.name()).display()
            )));
        }
        let identity =
            DirectoryIdentity { cluster_id, topology, server, shard, incarnation: rand::random(), origin };
        return format_log(disk, identity).and_then(Wal::open_formatted).map_err(with_dir);
    }

    let (wal, recovered) =
        Wal::open(disk, ExpectedIdentity { cluster_id, topology, server }).map_err(with_dir)?;
    let found = wal.identity().shard;
    if found != shard {
        let why = format!(
            "belongs to C{}, but the configuration has {server} in C{}; use the bank's latest configuration",
            found.0, shard.0
        );
        return Err(CommandError::usage(why).about(dir.display()));
    }
    Ok((wal, recovered))
}

struct LocalServer {
    port: Port,
    state: ServerState,
    /// The status that the server publishes. It remains available after a crash.
    status: Arc<Mutex<Status>>,
    running: Option<ServerThread>,
    /// See [`Fleet::cut_links`].
    lost_peers: Vec<NodeId>,
    /// See [`Fleet::direct`].
    direction: Option<Direction>,
    earlier_work: ServerMetrics,
    /// The last slot that `earlier_work` includes.
    counted: Slot,
}

impl LocalServer {
    /// Ends the server's thread, and keeps its figures. Returns whether it was running.
    fn stop(&mut self, how: Control) -> bool {
        self.state = ServerState::Crashed;
        // When it starts again, its direction may be outdated. It then waits for a new one.
        self.direction = self.direction.as_ref().map(|_| Direction::default());
        let Some(running) = self.running.take() else { return false };
        running.stop(how);
        let status = self.status.lock();
        self.earlier_work.add_work(&status.metrics);
        self.counted = self.counted.max(status.applied);
        true
    }
}

/// A server that listens and has its state, but does not run yet.
struct RestoredServer {
    server: NodeId,
    setup: Setup<FileDisk>,
    control: Sender<Control>,
}

struct ServerThread {
    state: StateReader<FileDisk>,
    control: Sender<Control>,
    waker: Arc<Waker>,
    thread: JoinHandle<Option<io::Result<()>>>,
}

impl ServerThread {
    /// Sends a message to the server's event loop. It is dropped if the loop has ended.
    fn send(&self, message: Control) {
        let _ = self.control.send(message);
        let _ = self.waker.wake();
    }

    fn ask(
        &self,
        server: NodeId,
        command: AdminCommand,
        timeout: Duration,
    ) -> Result<AdminReport, StateReadError> {
        if command.reads_state() {
            match self.state.read(command.clone(), timeout) {
                // Falls through: the reply channel below closes once the server has published why
                // it stopped.
                Err(StateReadError::Stopped) => {}
                result => return result,
            }
        }
        let (reply, report) = bounded(1);
        // A loop that has ended drops the command, and so closes the channel for the report.
        self.send(Control::Admin(command, reply));
        let mut answer = report.recv_timeout(waiting::NOTICEABLE);
        if matches!(answer, Err(RecvTimeoutError::Timeout)) {
            waiting::announce(format_args!("{server}, which is busy with its log"));
            answer = report.recv_timeout(timeout.saturating_sub(waiting::NOTICEABLE));
        }
        answer.map_err(|e| match e {
            RecvTimeoutError::Timeout => StateReadError::TimedOut,
            RecvTimeoutError::Disconnected => StateReadError::Stopped,
        })
    }

    fn stop(self, how: Control) {
        self.send(how);
        if self.thread.join().is_err() {
            log::error!("a server's thread has panicked; see its message above");
        }
    }
}

/// All servers of a bank, of every cluster, as threads of this process.
pub struct ThreadFleet {
    context: Context,
    settings: Settings,
    data: DataDir,
    servers: VecMap<NodeId, LocalServer>,
    /// Servers that cannot start from their directories.
    excluded: BTreeSet<NodeId>,
    clock: Clock,
    recorder: Recorder,
    /// The HTTP server of the console, which starts when the console is first requested.
    console: Option<Http>,
    /// See [`Fleet::pause_recovery`]. The pause also holds for servers that start meanwhile.
    is_recovery_paused: bool,
    /// Whether the last command has timed out. The servers share a drive, so the next one is not
    /// given the whole time again.
    is_hung: bool,
}

impl ThreadFleet {
    /// Starts all servers, on ports that the system chooses. If no directory is formatted yet, all
    /// are formatted. Otherwise, all directories must exist and belong to the same bank. A server
    /// whose directory is empty or damaged beyond use is left out and treated as crashed, provided
    /// that its cluster has a majority without it.
    pub fn start(topology: Topology, settings: Settings, data: DataDir) -> Result<ThreadFleet, CommandError> {
        ThreadFleet::launch(topology, settings, data, false)
    }

    /// Like [`ThreadFleet::start`], but no server campaigns until it is [directed](Fleet::direct).
    pub fn start_directed(
        topology: Topology,
        settings: Settings,
        data: DataDir,
    ) -> Result<ThreadFleet, CommandError> {
        ThreadFleet::launch(topology, settings, data, true)
    }

    fn launch(
        topology: Topology,
        settings: Settings,
        data: DataDir,
        is_directed: bool,
    ) -> Result<ThreadFleet, CommandError> {
        topology.validate().map_err(CommandError::usage)?;
        check_descriptors(&topology)?;
        check_threads(&topology)?;
        check_memory(&topology)?;
        limit_huge_pages(&topology);
        let connections =
            affordable_connections(settings.connections, topology.roster().server_count(), &topology);
        let settings = Settings { connections, ..settings };
        let logs = waiting::during("the disk, which is slow to open the servers' logs", || {
            open_logs(topology, data.path())
        })?;
        let mut servers = VecMap::new();
        for server in topology.roster().servers() {
            let port = Port::reserve().or_usage(format_args!("{server}: cannot listen on a local port"))?;
            let status = Arc::new(Mutex::new(Status::new(server)));
            servers.insert(
                server,
                LocalServer {
                    port,
                    state: ServerState::Crashed,
                    status,
                    running: None,
                    lost_peers: Vec::new(),
                    direction: is_directed.then(Direction::default),
                    earlier_work: ServerMetrics::default(),
                    counted: Slot::ZERO,
                },
            );
        }
        let addresses =
            servers.iter().map(|(id, s)| (*id, Endpoints::from(Address::from(s.port.address())))).collect();
        let context = Context::new(logs.cluster_id, topology, settings.timeouts, addresses);

        let clock = Clock::start();
        let recorder = Recorder::default();
        let mut fleet = ThreadFleet {
            context,
            settings,
            data,
            servers,
            excluded: BTreeSet::new(),
            clock,
            recorder,
            console: None,
            is_recovery_paused: false,
            is_hung: false,
        };
        fleet.start_all(logs)?;
        Ok(fleet)
    }

    fn start_all(&mut self, BankLogs { cluster_id, logs, excluded }: BankLogs) -> Result<(), CommandError> {
        for (server, why) in &excluded {
            log::error!("{why}");
            log::error!(
                "{server} is left out; `restart {server} --rejoin` at the prompt starts it on an empty directory"
            );
        }
        self.excluded = excluded.into_keys().collect();
        let mut restored = Vec::new();
        for (server, log) in logs {
            restored.push(self.restore(server, log)?);
        }
        // B6: there is no configuration, so the states supply the table. A new disk has none.
        let tables =
            restored.iter().map(|one| one.setup.state.lock().shard.bank().account_map().moved().clone());
        self.context.moved_accounts = tables.max_by_key(|moved| moved.all().len()).unwrap_or_default();
        self.context.cluster_id = cluster_id;
        for mut one in restored {
            one.setup.context = self.context.clone();
            self.spawn(one)?;
        }
        Ok(())
    }

    fn stop_all(&mut self) {
        for server in self.servers.values_mut() {
            server.stop(Control::Finish);
        }
    }

    /// Has `write` make a new bank of the stopped one, and exchanges the two.
    fn exchange(&self, write: &BankWriter<'_>) -> Result<PathBuf, CommandError> {
        let data = self.data.path();
        Exchange::run(data, |to| {
            // The locks keep other processes from starting the old bank while it is read.
            let locks = self.servers.keys().map(|server| FileDisk::open(server_dir(data, *server)));
            let _locks = locks.collect::<Result<Vec<_>, _>>().map_err(CommandError::failure)?;
            write(data, to)
        })
    }

    fn restore(&self, server: NodeId, log: OpenedWal) -> Result<RestoredServer, CommandError> {
        let (listener, _) = listen(self.servers[&server].port.address()).or_usage(server)?;
        let (control, commands) = unbounded();
        for message in [
            Control::PauseRecovery(self.is_recovery_paused),
            Control::CutLinks(self.servers[&server].lost_peers.clone()),
            Control::Direct(self.servers[&server].direction.clone()),
            Control::CountAfter(self.servers[&server].counted),
        ] {
            control.send(message).expect("the receiver is here");
        }
        let (poll, waker) =
            poll_and_waker().or_usage(format_args!("{server}: cannot create an event loop"))?;
        let status = self.servers[&server].status.clone();
        *status.lock() = Status::new(server);
        let listeners = vec![(listener, Audience::Anybody)];
        // The console needs admin commands. That is safe, because the servers listen only on this
        // machine, whose users could move money anyway.
        let admin = true;
        let reach = witness_reach(&self.context.topology);
        let resources = LoopResources { poll, waker, listeners, control: commands, status, admin, reach };
        protect(log.0.disk());
        let setup = prepare(server, self.context.clone(), self.settings, self.clock, log, resources)?;
        Ok(RestoredServer { server, setup, control })
    }

    fn spawn(
        &mut self,
        RestoredServer { server, setup, control }: RestoredServer,
    ) -> Result<(), CommandError> {
        let waker = setup.waker.clone();
        // Usually the first server of each cluster leads. This assigns the first servers to
        // different cores.
        let topology = &self.context.topology;
        let within = server.index() % topology.roster().cluster_size();
        let recorder = self.recorder.clone();
        let core_index = self.settings.pinned.then(|| topology.roster().shard_of(server).index() + within);
        let state = StateReader::new(&setup.state);
        let run = move || event_loop::run_recorded(setup, Some(recorder));
        let thread = cores::spawn(&server.to_string(), core_index, run)
            .or_usage(format_args!("{server}: no thread"))?;
        let entry = self.server_mut(server);
        entry.state = ServerState::Live;
        entry.running = Some(ServerThread { state, control, waker, thread });
        self.recorder.add_one(self.recorder.now(), Actor::Server(server), TraceEventKind::Up);
        self.excluded.remove(&server);
        Ok(())
    }

    fn server_mut(&mut self, server: NodeId) -> &mut LocalServer {
        self.servers.get_mut(&server).expect("the topology names every server")
    }

    fn start_again(&mut self, server: NodeId, blank: IfUnformatted) -> Result<(), CommandError> {
        let dir = server_dir(self.data.path(), server);
        let log = open_log(
            &dir,
            server,
            self.context.topology,
            self.context.roster().shard_of(server),
            Some(self.context.cluster_id),
            blank,
        )?;
        self.spawn(self.restore(server, log)?)
    }

    /// Sends `command` to a running server, and records that the server is in `state` afterwards.
    fn switch(
        &mut self,
        server: NodeId,
        command: AdminCommand,
        state: ServerState,
    ) -> Result<(), CommandError> {
        self.ask(server, command)?;
        self.server_mut(server).state = state;
        Ok(())
    }

    fn crash(&mut self, server: NodeId) {
        if self.server_mut(server).stop(Control::Stop) {
            self.recorder.add_one(self.recorder.now(), Actor::Server(server), TraceEventKind::Down);
            log::info!("{server} has crashed");
        }
    }

    /// Waits until a server has acted on the messages in its control channel, which keeps their
    /// order.
    fn await_control(&mut self, server: NodeId) -> Result<(), CommandError> {
        self.ask(server, AdminCommand::AwaitApplied(Slot::ZERO)).map(drop)
    }

    /// How long to wait for a server.
    fn patience(&self) -> Duration {
        if self.is_hung { waiting::NOTICEABLE } else { ADMIN_TIMEOUT }
    }

    /// Notes whether a server has answered in time, and describes its failure to answer.
    fn explained<T>(&mut self, server: NodeId, answer: Result<T, StateReadError>) -> Result<T, CommandError> {
        self.is_hung = matches!(answer, Err(StateReadError::TimedOut));
        answer.map_err(|why| match why {
            StateReadError::TimedOut => CommandError::failure(format!(
                "{server} does not answer, probably because its disk hangs; {}",
                slow_disk_remedy()
            )),
            StateReadError::Stopped => self.why_stopped(server),
        })
    }

    fn why_stopped(&self, server: NodeId) -> CommandError {
        let why = self.servers[&server].status.lock().stopped.clone();
        let why = why.unwrap_or_else(|| "see the log above".into());
        CommandError::failure(format!("{server} has stopped: {why}"))
    }
}

/// The resources of a server's event loop: its poller, listeners and channels.
pub struct LoopResources {
    pub poll: mio::Poll,
    pub waker: Arc<Waker>,
    /// The listeners, each with the kind of callers that it accepts.
    pub listeners: Vec<(TcpListener, Audience)>,
    pub control: Receiver<Control>,
    pub status: Arc<Mutex<Status>>,
    /// Whether the server accepts admin commands.
    pub admin: bool,
    /// The number of clusters on either side of its own for which the server is a witness (W4).
    pub reach: u16,
}

/// Keeps other users of the machine out of a data directory that existed before its server did.
/// Call it only once the directory is known to be a server's.
pub(crate) fn protect(disk: &FileDisk) {
    if let Err(e) = keep_private(disk.dir()) {
        let dir = disk.dir().display();
        log::warn!("{dir}: every user of this machine can read the log in it, and `chmod 700` fails: {e}");
    }
}

/// Restores a server from its log, and assembles the setup for its event loop.
pub fn prepare<D: SharedDisk>(
    server: NodeId,
    context: Context,
    settings: Settings,
    clock: Clock,
    opened_log: (Wal<D>, RecoveredLog),
    resources: LoopResources,
) -> Result<Setup<D>, CommandError> {
    let (mut wal, recovered) = opened_log;
    if let Some(torn) = &recovered.torn {
        log::warn!("{server}: {torn}");
    }
    for damaged in &recovered.damaged {
        log::error!("{server}: {damaged}");
        resources.status.lock().metrics.record_damage(damaged);
    }
    match (&recovered.loss, recovered.damaged.is_empty()) {
        (_, true) => {}
        (None, false) => log::warn!("{server}: the damage has lost nothing that other servers rely on"),
        (Some(loss), false) => log::warn!(
            "{server}: it has the decided values up to slot {} of {}, and it may have voted up to slot {}; the \
             rest comes from its peers",
            recovered.decided,
            loss.known,
            loss.hidden.max(loss.votes.keys().next_back().copied().unwrap_or_default()).max(loss.known)
        ),
    }
    let Settings { timeouts, keep, locks, .. } = settings;
    let snapshot_bytes = keep.snapshot_bytes();
    let keys = keep.keys as usize;
    let key_ms = keep.key_ms();
    let clock_offset = context.clock_offset;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let sized = Limits::for_machine(cores, crate::base::os::total_memory(), context.readers);
    let limits = Limits { snapshot_bytes, keys, key_ms, locks, clock_offset, ..sized };
    let journal_stored = journal::contiguous_end(wal.disk()).or_usage(server)?;
    let config = ServerConfig {
        server,
        topology: context.topology,
        roster: context.roster(),
        timeouts,
        limits,
        journal_stored,
    };
    let shard = drive::restore(config, clock.now(), rand::random(), &mut wal, recovered).or_usage(server)?;
    crate::wal::check_hold(wal.held_level(), shard.bank().rules()).or_usage(server)?;
    let retention = Retention { audit_bytes: keep.audit_bytes(), audit_age: keep.audit_age() };
    let wal = wal.with_retention(retention).or_usage(server)?;
    let LoopResources { poll, waker, listeners, control, status, admin, reach } = resources;
    let shard = drive::make_witness(shard, rand::random(), &wal, reach);
    let state = NodeState::new_shared(shard, wal);
    Ok(Setup {
        context,
        state,
        clock,
        poll,
        waker,
        listeners,
        settings,
        control,
        status,
        admin,
        directories: event_loop::Directories::default(),
    })
}

impl Fleet for ThreadFleet {
    fn context(&self) -> &Context {
        &self.context
    }

    fn recorder(&self) -> Option<&Recorder> {
        Some(&self.recorder)
    }

    fn state(&self, server: NodeId) -> ServerState {
        self.servers[&server].state
    }

    fn ask(&mut self, server: NodeId, command: AdminCommand) -> Result<AdminReport, CommandError> {
        let running = self.servers[&server].running.as_ref();
        if running.is_none() && command == AdminCommand::Wal {
            // The log is all that is left of a server that has crashed.
            return Ok(wal_report(server, &FileDisk::open_read_only(server_dir(self.data.path(), server))));
        }
        let running = running.ok_or_else(|| CommandError::failure(format!("{server} has crashed")))?;
        let answer = running.ask(server, command, self.patience());
        self.explained(server, answer)
    }

    fn inspect(&mut self, server: NodeId, look: &mut dyn FnMut(&Shard)) -> Result<(), CommandError> {
        let seen = match &self.servers[&server].running {
            Some(running) => running.state.inspect(self.patience(), look),
            None => Err(StateReadError::Stopped),
        };
        self.explained(server, seen)
    }

    fn direct(&mut self, server: NodeId, direction: Option<Direction>) -> Result<(), CommandError> {
        let local = self.server_mut(server);
        let Some(running) = local.running.as_ref().filter(|_| local.direction != direction) else {
            return Ok(());
        };
        running.send(Control::Direct(direction.clone()));
        local.direction = direction;
        self.await_control(server)
    }

    fn latest_status(&mut self, server: NodeId) -> Option<Status> {
        let LocalServer { state, status, running, .. } = &self.servers[&server];
        let is_running = running.as_ref().is_some_and(|running| !running.thread.is_finished());
        // A server answers `fail` and `recover` before it publishes their effect.
        is_running.then(|| Status { failed: *state == ServerState::Failed, ..status.lock().clone() })
    }

    fn change(&mut self, server: NodeId, change: ServerChange) -> ChangeResult {
        use ServerState::{Crashed, CutOff, Failed, Live};
        match (change, self.state(server)) {
            (ServerChange::Fail, Failed | Crashed) | (ServerChange::Recover, Live | CutOff) => {}
            (ServerChange::Fail, Live | CutOff) => self.switch(server, AdminCommand::Fail, Failed)?,
            (ServerChange::Recover, Failed) => self.switch(server, AdminCommand::Recover, Live)?,
            (ServerChange::Crash, _) => self.crash(server),
            (ServerChange::Recover | ServerChange::Restart, Crashed) => {
                self.start_again(server, IfUnformatted::Refuse)?
            }
            (ServerChange::Rejoin, Crashed) => {
                let aside = set_aside(self.data.path(), server)?;
                self.start_again(
                    server,
                    IfUnformatted::Format(self.context.cluster_id, Origin::Replacement),
                )?;
                return Ok(aside);
            }
            (ServerChange::Restart | ServerChange::Rejoin, Live | CutOff | Failed) => {
                return Err(CommandError::failure(format!("{server} is running; crash it first")));
            }
        }
        Ok(None)
    }

    fn replace_bank(&mut self, write: &BankWriter<'_>) -> Result<PathBuf, CommandError> {
        let console_port = self.console_port();
        self.console = None;
        self.stop_all();
        // The recording of the new bank must have no event of the old one.
        self.recorder.resume();
        let earlier = self.exchange(write).map_err(|e| e.about("no account has moved"));
        if earlier.is_ok() {
            // The logs of the new bank begin anew.
            for server in self.servers.values_mut() {
                server.counted = Slot::ZERO;
            }
        }
        let fate = if earlier.is_ok() { "the accounts have moved" } else { "no account has moved" };
        let logs = open_logs(self.context.topology, self.data.path());
        logs.and_then(|logs| self.start_all(logs)).map_err(|e| e.about(fate))?;
        if let Some(Err(e)) = console_port.map(|port| self.console(port)) {
            log::warn!("the console has ended with its bank: {e}");
        }
        earlier
    }

    fn cut_links(&mut self, server: NodeId, peers: Vec<NodeId>) -> Result<(), CommandError> {
        let local = self.server_mut(server);
        local.lost_peers.clone_from(&peers);
        let Some(running) = &local.running else { return Ok(()) };
        running.send(Control::CutLinks(peers));
        self.await_control(server)
    }

    fn earlier_work(&self, server: NodeId) -> Option<&ServerMetrics> {
        Some(&self.servers[&server].earlier_work)
    }

    fn pause_recovery(&mut self, is_paused: bool) {
        self.is_recovery_paused = is_paused;
        for running in self.servers.values().filter_map(|server| server.running.as_ref()) {
            // If the server has stopped, the next command reports that.
            running.send(Control::PauseRecovery(is_paused));
        }
    }

    fn console_port(&self) -> Option<u16> {
        self.console.as_ref().map(|console| console.address().port())
    }

    fn console(&mut self, port: u16) -> Result<String, CommandError> {
        if self.console.is_none() {
            let (_, first) = self.servers.first_key_value().expect("a bank has servers");
            let pages = ServerPages::new(first.status.clone(), self.context.clone(), self.clock);
            self.console =
                Some(http::serve((Ipv4Addr::LOCALHOST, port).into(), pages).map_err(CommandError::failure)?);
        }
        let address = self.console.as_ref().map(Http::address).expect("it was just opened");
        Ok(format!("http://{address}/"))
    }

    fn is_excluded(&self, server: NodeId) -> bool {
        self.excluded.contains(&server)
    }
}

impl Drop for ThreadFleet {
    fn drop(&mut self) {
        self.stop_all();
    }
}

#[cfg(test)]
mod tests;
