//! One server's event loop: poll, read, run one turn of the core (the
//! [`Shard`](crate::shard::Shard), which does no I/O), write.
//!
//! Each turn reads every ready socket up to a budget, passes the messages to the core, and runs
//! [`drive::turn`]. The loop waits in `poll`, for the disk (above all in the sync of a turn), and
//! while another thread reads its [`NodeState`], which it locks once for each turn. A connection
//! that fails is closed and logged, and does not affect the others. A *token* identifies a
//! connection.
//!
//! [`admin`] executes the commands of operators, [`outputs`] sends the messages of the core,
//! [`findings`] and [`clocks`] detect problems, [`settings`] applies changes of addresses and
//! compares timeouts, [`users`] applies changes of users, and [`graceful_shutdown`] stops the
//! server.
//!
//! # The share of each job in a turn (Q6)
//!
//! | job | bound |
//! |---|---|
//! | new connections | 64 at each listener, and 32 handshakes |
//! | input of clients | 20 ms of decoding and handling, 4 MiB and 4096 requests |
//! | output | the [memory for replies](crate::net::memory), as far as sockets take it |
//! | applying slots | the leader's window, or one read |
//! | probing for old keys, in memory | the queue of requests |
//! | reads for repairs and lagging servers | 512 KiB or 1024 slots of the log, or a piece |
//! | a listing of the log | one segment |
//! | upkeep of the log | one new segment, one piece of a snapshot, or four removals |
//! | the census of the log (W5) | the header of one file, and its replacement |
//! | `audit_days` | the age of each expired segment, so 256 for the default `audit_mib` |
//! | timeouts, and making room at a limit | the connections and their requests |
//!
//! Only an operator's `total` and the start of an audit take time in proportion to the state.
//! Other threads read the journal, its index, directories, certificates and users.

mod admin;
mod audits;
mod backups;
mod clocks;
mod completeness;
mod findings;
mod founding;
mod gateway_links;
mod graceful_shutdown;
mod journal;
mod levels;
mod listing;
mod other_clusters;
mod outputs;
pub(crate) mod placement;
mod preferred_leaders;
mod reachability;
mod rejoining;
mod round_trips;
mod servers;
mod settings;
mod state;
mod statements;
pub(crate) mod stepped;
mod suspension;
#[cfg(test)]
mod tests;
mod users;
mod volumes;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender};
use mio::net::TcpListener;
use mio::{Events, Poll, Token, Waker};
use parking_lot::Mutex;

use crate::base::clock::{Clock, until, uptime};
use crate::base::codec::{Hello, Mismatch, Opener, kind};
use crate::base::config::{Lineups, Settings};
use crate::base::types::{ClientId, NodeId, Slot, Time};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::gateway::Gateway;
use crate::journal::Journal;
use crate::journal::cold::Volume;
use crate::net::refusals;
use crate::node::event_loop::gateway_links::{GatewayLinks, OWN_GATEWAY};
use crate::node::handshake::{Handshake, Rejection};
use crate::node::listeners::Listeners;
use crate::node::rejections::RecentRejections;
use crate::node::turn_log::{LoopState, ReportedDamage, StatusPublisher};
use crate::paxos::{Direction, Message};
use crate::shard::witness::Testimony;
use crate::shard::{Input, Shard, UnlistedCluster, drive};
use crate::trace::{Recorder, ServerTap, TraceEventKind};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::config_changes::ConfigState;
use crate::transport::admin::status::Status;
use crate::transport::admin::users::{UsersAnswer, UsersNote, UsersRequest};
use crate::transport::connections::coordinator_io::Refusals;
use crate::transport::connections::{Audience, ConnectionRole, Conns, Context, Received, ReceivedItem};
use crate::wal::SharedDisk;

use admin::PendingCommands;
use audits::Audits;
use backups::BackupWatch;
pub(crate) use backups::{last_backup, was_secured};
use clocks::Clocks;
use completeness::Completeness;
use findings::Probes;
use graceful_shutdown::ShutdownState;
use journal::{JournalThreads, JournalWorkers};
use other_clusters::OtherClusters;
use outputs::NodePorts;
use preferred_leaders::LeaderPreference;
use reachability::UnreachableReports;
use rejoining::Rejoining;
use round_trips::RoundTrips;
pub(crate) use servers::RETIRED_LINGER;
use settings::{OtherOffsets, OtherTimeouts};
pub use state::NodeState;
pub(crate) use state::{StateReadError, StateReader};
use statements::{StatementRequests, Statements};
use users::UserKeeper;
pub use volumes::Directories;
use volumes::Volumes;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
/// The token of the listener for clients, if peers have a separate listener.
const SECOND_LISTENER: Token = Token(2);
const FIRST_CONN: usize = 3;
/// The first token of the connections that the gateway dials. It is far above the number of
/// connections that any server accepts in its lifetime.
const GATEWAY_FIRST_CONN: usize = 1 << 48;
/// The first token of the connections of [`Probes`].
const FIRST_PROBE: usize = 1 << 49;

/// The interval at which the server removes the parts of its log that are older than the retention
/// period.
const RETIRE_INTERVAL: Duration = Duration::from_secs(3600);

/// Most turns have at most this many inputs for the core.
const USUAL_INPUTS: usize = 16;

/// A message on the control channel of a server's thread.
pub enum Control {
    Admin(AdminCommand, Sender<AdminReport>),
    /// Pause (`true`) or resume the recovery of transactions in doubt (T4). This is not an
    /// [`AdminCommand`], because a program that exited during the pause would leave accounts locked
    /// in servers that outlive it.
    PauseRecovery(bool),
    /// Lose all messages to these peers, and to no others. Like the pause, this must not outlive
    /// its sender.
    CutLinks(Vec<NodeId>),
    /// Follow this direction, or elect leaders freely (P7). This must not outlive its sender.
    Direct(Option<Direction>),
    /// Count no transactions up to this slot, because the sender keeps the figures of the server's
    /// earlier run.
    CountAfter(Slot),
    /// The configuration file has changed.
    Configured(Arc<ConfigState>),
    /// Stop gracefully; see [`graceful_shutdown`].
    Leave,
    /// Stop cleanly after this turn, without handing anything over, because the whole bank is
    /// stopping.
    Finish,
    /// Exit the loop at once, as if the process were killed: nothing is flushed or announced.
    Stop,
}

/// Everything that a server's loop owns when it starts.
pub struct Setup<D: SharedDisk> {
    pub context: Context,
    pub state: Arc<Mutex<NodeState<D>>>,
    pub clock: Clock,
    pub poll: Poll,
    pub waker: Arc<Waker>,
    /// At most two listeners.
    pub listeners: Vec<(TcpListener, Audience)>,
    /// `settings.connections` must not exceed the number of file descriptors that the process has
    /// available.
    pub settings: Settings,
    pub control: Receiver<Control>,
    pub status: Arc<Mutex<Status>>,
    /// Whether operators may send admin commands over the wire.
    pub admin: bool,
    pub directories: Directories,
}

/// Creates the poll of a server, and the waker for its control channel.
pub fn poll_and_waker() -> io::Result<(Poll, Arc<Waker>)> {
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), WAKER)?;
    Ok((poll, Arc::new(waker)))
}

/// The state of one server's event loop. Fields that one job changes are grouped in a struct.
struct Node<D: SharedDisk> {
    me: NodeId,
    peers: Vec<NodeId>,
    opener: Opener,
    clock: Clock,
    /// The last time at which the loop has read its input.
    last_read: Time,

    state: Arc<Mutex<NodeState<D>>>,
    journal: Journal<D>,
    journal_threads: JournalThreads<D>,

    conns: Conns,
    gateway: Gateway,
    gateway_links: GatewayLinks,
    listeners: Listeners,

    admission: Admission,
    reports: ServerReports,
    inspection: Inspection,
    operator: OperatorRequests,
    deferred: DeferredWork<D>,

    publisher: StatusPublisher,
    users: Option<UserKeeper>,
    tap: Option<ServerTap>,
}

/// Changes when a connection is admitted, rejected or closed.
struct Admission {
    handshake: Handshake,
    /// Whether operators may send admin commands over the wire.
    allows_admin: bool,
    /// The rejections that this server has received, and those that it has sent.
    rejections: Refusals,
    sent_rejections: RecentRejections,
    other_timeouts: OtherTimeouts,
    other_offsets: OtherOffsets,
}

/// Other servers report these facts, and each inspection evaluates them.
struct ServerReports {
    unreachable: UnreachableReports,
    preference: LeaderPreference,
    round_trips: RoundTrips,
    clocks: Clocks,
}

/// Each inspection leaves this for the next one; see [`findings`].
struct Inspection {
    due: Time,
    probes: Option<Probes>,
    completeness: Completeness,
    rejoining: Rejoining,
    other_clusters: OtherClusters,
    volumes: Volumes,
    was_behind: bool,
    was_unfounded: bool,
    logged_cuts: usize,
}

/// Operators change this, with admin commands and through the control channel; see [`admin`].
struct OperatorRequests {
    control: Receiver<Control>,
    /// Whether an operator has disconnected the server with [`AdminCommand::Fail`].
    is_disconnected: bool,
    /// See [`Control::CutLinks`].
    lost_peers: Vec<NodeId>,
    /// The last [`Control::Direct`], until the core runs. It does not while it is disconnected.
    new_direction: Option<Input>,
    latest_config: Option<Arc<ConfigState>>,
    shutdown: Option<ShutdownState>,
    /// The time at which this server learned that it has left the bank.
    retired_since: Option<Time>,
    pending: PendingCommands,
    audits: Audits,
    backups: BackupWatch,
}

/// A turn leaves this work for later turns.
struct DeferredWork<D> {
    statement_requests: StatementRequests,
    statements: Statements<D>,
    /// Events of the links to other clusters, such as a request that could not be sent. The core
    /// gets them in the next turn.
    link_events: Vec<LinkEvent>,
    /// The lineups that the core has yet to get.
    lineups: Vec<Lineups>,
    /// When the old parts of the log are removed next.
    retire_at: Time,
}

/// The input of a turn at its three stages. The memory of the first two is reused.
struct TurnBuffers {
    events: Events,
    received: Vec<ReceivedItem>,
    inputs: Vec<Input>,
}

impl TurnBuffers {
    fn new() -> TurnBuffers {
        TurnBuffers { events: Events::with_capacity(256), received: Vec::new(), inputs: Vec::new() }
    }
}

/// Runs a server until it is stopped.
///
/// # Errors
///
/// Fails if the server cannot start, or has stopped permanently: its disk or `poll` failed, its
/// state differs from that of a majority, its cluster has adopted rules that this release does not
/// know, or the bank has a cluster or moved accounts that its configuration does not list.
pub fn run<D: SharedDisk>(setup: Setup<D>) -> io::Result<()> {
    run_recorded(setup, None)
}

/// Like [`run`], but passes every turn to `recorder` while that is switched on.
pub(crate) fn run_recorded<D: SharedDisk>(setup: Setup<D>, recorder: Option<Recorder>) -> io::Result<()> {
    let (mut node, mut poll) = Node::start(setup)?;
    node.tap = recorder.map(|recorder| ServerTap::new(node.me, recorder));
    let result = node.run(&mut poll);
    if let Err(e) = &result {
        let is_misconfigured = e
            .get_ref()
            .is_some_and(|cause| cause.is::<UnlistedCluster>() || cause.is::<placement::OtherPlacement>());
        if is_misconfigured || drive::divergence(e).is_some() || drive::newer_rules(e).is_some() {
            log::error!("{} stops permanently: {e}", node.me);
        } else {
            log::error!("{} stops permanently, its disk failed: {e}", node.me);
        }
        node.publisher.publish_stopped(e);
    }
    result
}

impl<D: SharedDisk> Node<D> {
    /// Creates a server, and starts the threads of its journal.
    fn start(setup: Setup<D>) -> io::Result<(Node<D>, Poll)> {
        let waker = setup.waker.clone();
        let (mut node, poll, workers) = Node::new(setup)?;
        node.journal_threads = journal::spawn(workers, node.me, node.clock, &waker)?;
        Ok((node, poll))
    }

    fn new(setup: Setup<D>) -> io::Result<(Node<D>, Poll, JournalWorkers<D>)> {
        let Setup {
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
            directories,
        } = setup;
        let NodeState { shard, wal, .. } = &*state.lock();
        let now = clock.now();
        let registry = poll.registry();
        let listeners = Listeners::open(registry, [LISTENER, SECOND_LISTENER], listeners, now)?;
        let me = shard.id();
        let incarnation = wal.identity().incarnation;
        let statements = Statements::new(me, waker.clone());
        let gateway_waker = waker.clone();
        let audits = Audits::new(me, waker.clone(), &context);
        let backups = BackupWatch::start(wal.disk(), shard.bank(), clock.wall_time());
        backups::record_security(
            wal.disk(),
            context.security().is_some_and(|security| security.is_required()),
        );
        let data = directories.data.clone().unwrap_or_default();
        let cold = Volume::of(wal.disk(), data, wal.identity(), directories.cold).map(Arc::new);
        let (journal, workers) = journal::open(wal.disk(), shard, cold.as_ref())?;
        if let Some(security) = context.security() {
            security.set_lineups(shard.roster().lineups().clone());
        }
        let mut conns = Conns::new(context, registry.try_clone()?, waker, FIRST_CONN);
        conns.owner = Some(me);
        let gateway_conns = conns.sibling(GATEWAY_FIRST_CONN)?;
        let probes = Probes::of(me, &conns.context, || conns.sibling(FIRST_PROBE))?;
        conns.limit_connections(settings.connections as usize);
        let opener = Opener::Peer { server: me, incarnation, process: rand::random() };
        let users = UserKeeper::start(now, opener, shard, &mut conns);
        let gateway = Gateway::of_server(&conns.context, settings, gateway_waker, now);

        let admission = Admission {
            handshake: Handshake::new(me),
            allows_admin: admin,
            rejections: Refusals::default(),
            sent_rejections: RecentRejections::default(),
            other_timeouts: OtherTimeouts::default(),
            other_offsets: OtherOffsets::default(),
        };
        let is_preferred = conns.context.is_preferred_leader(me);
        let reports = ServerReports {
            unreachable: UnreachableReports::default(),
            preference: LeaderPreference::new(is_preferred, settings.timeouts.election()),
            round_trips: RoundTrips::default(),
            clocks: Clocks::default(),
        };
        let inspection = Inspection {
            due: now,
            probes,
            completeness: Completeness::default(),
            rejoining: Rejoining::default(),
            other_clusters: OtherClusters::default(),
            volumes: Volumes::new(me, directories.data, cold),
            was_behind: false,
            was_unfounded: false,
            logged_cuts: 0,
        };
        let operator = OperatorRequests {
            control,
            is_disconnected: false,
            lost_peers: Vec::new(),
            new_direction: None,
            latest_config: None,
            shutdown: None,
            retired_since: None,
            pending: PendingCommands::default(),
            audits,
            backups,
        };
        let deferred = DeferredWork {
            statement_requests: StatementRequests::default(),
            statements,
            link_events: Vec::new(),
            lineups: Vec::new(),
            retire_at: now + RETIRE_INTERVAL,
        };

        let node = Node {
            me,
            peers: shard.roster().peers_of(me).collect(),
            opener,
            clock,
            last_read: now,
            state: state.clone(),
            journal,
            journal_threads: JournalThreads::none(),
            conns,
            gateway,
            gateway_links: GatewayLinks::new(me, gateway_conns),
            listeners,
            admission,
            reports,
            inspection,
            operator,
            deferred,
            publisher: StatusPublisher::new(status),
            users,
            tap: None,
        };
        Ok((node, poll, workers))
    }

    fn run(&mut self, poll: &mut Poll) -> io::Result<()> {
        let mut buffers = TurnBuffers::new();
        let state = self.state.clone();
        self.announce_level(&mut state.lock());
        let mut next_wait = Some(Duration::ZERO);
        while let Some(timeout) = next_wait {
            wait(poll, &mut buffers.events, timeout)?;
            next_wait = self.take_turn(&mut state.lock(), &mut buffers)?;
        }
        Ok(())
    }

    /// Returns the longest wait before the next turn, or `None` if the server stops.
    fn take_turn(
        &mut self,
        state: &mut NodeState<D>,
        buffers: &mut TurnBuffers,
    ) -> io::Result<Option<Duration>> {
        let TurnBuffers { events, received, inputs } = buffers;
        state.is_in_turn = true;
        // 1. Read the messages of peers, clients and operators.
        let polled = self.dispatch(events, received);
        let (begun, now) = self.take_input(state, polled, received, inputs);
        self.resume_commands(state, now, inputs);
        if !self.handle_control_messages(state, now, inputs) {
            return Ok(None);
        }
        // 2. Run the gateway and the core, which syncs the log.
        if self.operator.is_disconnected {
            inputs.clear();
        } else {
            self.serve_clients(state, now, received, inputs);
            // The replies of other leaders need not wait while this server applies its slots.
            self.conns.flush_quietly();
            self.turn(state, now, inputs)?;
            self.follow_roster(state, now, inputs);
            self.stop_if_retired(state, now, inputs);
        }
        // 3. Publish the status, and send the remaining replies.
        let sync = self.publisher.turn().commits.last().copied();
        self.send_output(state, now, received);
        // 4. Do the work that nobody waits for.
        if !self.operator.is_disconnected {
            self.maintain_log(state, now)?;
            self.record_speed(state, begun, sync)?;
        }
        if self.advance_shutdown(state, now, received) {
            log::info!("{} stops", self.me);
            drive::save_decided(&state.shard, &mut state.wal)?;
            return Ok(None);
        }
        state.is_in_turn = false;
        Ok(Some(self.timeout(state)))
    }

    /// Passes each event to the owner of its socket, and accepts new connections. Returns the time
    /// at which that began.
    fn dispatch(&mut self, events: &Events, received: &mut Vec<ReceivedItem>) -> Time {
        let now = self.clock.now();
        for event in events {
            match event.token() {
                WAKER => {}
                token @ (LISTENER | SECOND_LISTENER) => self.listeners.wake(token, now),
                Token(token) if token >= FIRST_PROBE => {
                    if let Some(probes) = &mut self.inspection.probes {
                        probes.conns.handle_event(event);
                    }
                }
                Token(token) if token >= GATEWAY_FIRST_CONN => self.gateway_links.conns.handle_event(event),
                _ => self.conns.handle_event(event),
            }
        }
        self.listeners.accept(self.me, now, &mut self.conns, received);
        now
    }

    /// Runs a turn of the gateway, and ends the connections that are finished or silent.
    fn serve_clients(
        &mut self,
        state: &NodeState<D>,
        now: Time,
        received: &mut Vec<ReceivedItem>,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(users) = &mut self.users {
            inputs.extend(users.tick(now, &state.shard, &mut self.conns));
        }
        self.gateway_links.receive(now, &mut self.gateway);
        let finished = self.gateway.turn(now, &mut self.conns, &mut self.gateway_links, &state.shard);
        self.gateway_links.flush(now, &mut self.gateway);
        for token in finished {
            self.conns.drain(token, "the client asked for that", received);
        }
        let election = |peer| state.shard.timeouts().stretched(state.shard.stall_of(now, peer)).election();
        self.conns.close_silent_peers(now, &self.peers, election, received);
    }

    fn send_output(&mut self, state: &mut NodeState<D>, now: Time, received: &mut Vec<ReceivedItem>) {
        self.answer_pending_commands(state);
        self.answer_statements(state, now);
        self.inspect_when_due(state, now);
        self.publish(state, now);
        self.conns.flush(received);
    }

    /// Reads and handles the input of a turn. Returns the times after its first and last reads.
    fn take_input(
        &mut self,
        state: &mut NodeState<D>,
        polled: Time,
        received: &mut Vec<ReceivedItem>,
        inputs: &mut Vec<Input>,
    ) -> (Time, Time) {
        let mut intake = self.conns.begin_intake(polled, received);
        // L12: the wall clock comes first, so that a pause between the two readings cannot shorten
        // a commit wait.
        let mut wall = self.clock.wall_time();
        let begun = self.time_of_reading(state.shard.limits(), received);
        let mut now = begun;
        self.handle_items(state, now, received, inputs);
        while self.conns.read_slice(&mut intake, self.clock.now(), received) {
            // L4: read the clock again, because after a pause of the process a request may be newer
            // than the start of the slice.
            wall = self.clock.wall_time();
            now = self.time_of_reading(state.shard.limits(), received);
            self.handle_items(state, now, received, inputs);
        }
        inputs.insert(0, Input::WallTime(wall));
        self.conns.end_intake(intake, received);
        self.conns.maintain(now, received);
        self.handle_items(state, now, received, inputs);
        (begun, now)
    }

    /// Returns the timeout for the next `poll`.
    fn timeout(&self, state: &NodeState<D>) -> Duration {
        let now = self.clock.now();
        let work = state.shard.has_backlog() || state.wal.has_work() || !self.deferred.link_events.is_empty();
        let backlog = !self.operator.is_disconnected
            && (work
                || self.journal.has_work()
                || self.gateway.has_more(&self.conns)
                || self.gateway_links.has_more());
        if backlog || self.operator.pending.has_work() || self.conns.has_more() {
            return Duration::ZERO;
        }
        let mut deadline = self.listeners.next_deadline();
        if !self.operator.is_disconnected {
            let shard = Some(state.shard.next_deadline());
            let redial = self.conns.redial_due(&self.peers);
            let gateway = self.gateway.next_deadline();
            let users = self.users.as_ref().and_then(|users| users.next_deadline(&state.shard));
            let census = Some(state.wal.census_due());
            deadline = [shard, redial, gateway, users, census, deadline].into_iter().flatten().min();
        }
        // Any other work ends the wait through the waker or a socket.
        let idle = Duration::from_millis(if self.operator.shutdown.is_some() { 10 } else { 1_000 });
        deadline.map_or(idle, |deadline| until(now, deadline)).min(idle)
    }

    /// Runs one turn of the core on `inputs`.
    fn turn(&mut self, state: &mut NodeState<D>, now: Time, inputs: &mut Vec<Input>) -> io::Result<()> {
        self.conns.dial_resolved(now);
        for peer in &self.peers {
            self.conns.dial(now, *peer, self.opener);
            // P6: a firewall may refuse connections in one direction only.
            if self.conns.take_refusal(*peer) && !self.admission.handshake.is_connected(*peer) {
                inputs.push(Input::Stopped(*peer));
            }
        }
        for request in self.gateway_links.own_requests.drain(..) {
            self.deferred.statement_requests.track(OWN_GATEWAY, &request);
            inputs.push(Input::Request { client: OWN_GATEWAY, request });
        }
        inputs.extend(self.admission.other_timeouts.take_change());
        inputs.extend(self.operator.new_direction.take());
        let lineups = self.deferred.lineups.drain(..).chain(self.gateway_links.lineups.drain(..));
        inputs.extend(lineups.map(Input::Lineups));
        if state.shard.next_deadline() <= now {
            inputs.push(Input::Timer { random: rand::random() });
        }
        inputs.extend(self.deferred.link_events.drain(..).map(Input::Remote));
        let mut ports = NodePorts {
            now,
            opener: self.opener,
            lost_peers: &self.operator.lost_peers,
            conns: &mut self.conns,
            gateway: &mut self.gateway,
            turn: self.publisher.turn(),
            link_events: &mut self.deferred.link_events,
            statement_requests: &mut self.deferred.statement_requests,
            me: self.me,
            clock: self.clock,
            flushed: now,
        };
        let shard = &mut state.shard;
        let wal = &mut state.wal;
        let was_blank = shard.bank().applied() == Slot::ZERO;
        // The core takes the vector itself, which costs less than moving each input.
        let inputs = std::mem::replace(inputs, Vec::with_capacity(USUAL_INPUTS));
        match self.tap.as_mut().filter(|tap| tap.is_on()) {
            None => drive::turn(now, shard, wal, inputs, &mut ports),
            Some(tap) => {
                let recorder = tap.recorder().clone();
                tap.turn(now, shard, wal, inputs, &mut ports, |_| recorder.now())
            }
        }?;
        if was_blank {
            placement::check_placement(&ports.conns.context, shard).map_err(io::Error::other)?;
        }
        self.journal.poll(now, shard, &mut ports)?;
        self.journal_threads.start_pool_if_needed(self.me);
        Ok(())
    }

    /// Passes the statement requests that the core has answered to the thread that reads
    /// statements, and sends the statements that are ready.
    fn answer_statements(&mut self, state: &NodeState<D>, now: Time) {
        self.deferred.statements.begin(&mut self.deferred.statement_requests, &state.wal);
        for (client, response) in self.deferred.statements.answers() {
            outputs::respond(now, self.me, client, response, &mut self.conns, &mut self.gateway);
        }
    }

    /// Does the maintenance of the log that no reply has to wait for.
    fn maintain_log(&mut self, state: &mut NodeState<D>, now: Time) -> io::Result<()> {
        drive::store_witness_memory(&mut state.shard, &mut state.wal)?;
        if let Some(loss) = drive::check_files(now, &mut state.shard, &mut state.wal)? {
            self.publisher.turn().damage.push(ReportedDamage::Lost(loss));
            self.inspection.due = now;
        }
        if self.deferred.retire_at <= now {
            self.deferred.retire_at = now + RETIRE_INTERVAL;
            state.wal.trim_audit_log()?;
        }
        state.wal.prepare_ahead().map(drop)
    }

    /// Tells the core how long the turn and its `sync` have taken (P6).
    fn record_speed(
        &mut self,
        state: &mut NodeState<D>,
        begun: Time,
        mut sync: Option<Duration>,
    ) -> io::Result<()> {
        let end = self.clock.now();
        if sync.is_none() && drive::measure_disk(end, &state.shard, &mut state.wal)? {
            sync = Some(self.clock.now().since(end));
            self.publisher.turn().commits.extend(sync);
        }
        state.shard.record_turn(end, end.since(begun), sync);
        Ok(())
    }

    /// Records in the trace that an operator has disconnected or reconnected this server.
    fn trace_connectivity(&self, what: TraceEventKind) {
        if let Some(tap) = self.tap.as_ref().filter(|tap| tap.is_on()) {
            tap.record_up_or_down(tap.recorder().now(), what);
        }
    }

    fn publish(&mut self, state: &mut NodeState<D>, now: Time) {
        let (bytes_in, bytes_out) = self.conns.bytes();
        let (gateway_in, gateway_out) = self.gateway_links.conns.bytes();
        self.operator.backups.watch_numbered(state.shard.bank(), &self.clock);
        self.publisher.turn().damage.extend(state.damage.drain(..).map(ReportedDamage::Other));
        let figures = LoopState {
            uptime: uptime(self.clock.now()),
            is_disconnected: self.operator.is_disconnected,
            leaving: self.operator.shutdown.is_some(),
            bytes: (bytes_in + gateway_in, bytes_out + gateway_out),
            dropped: self.conns.dropped,
            served: self.gateway.served(),
            error_replies: self.gateway.error_replies(),
            failures: self.gateway.failures,
        };
        self.publisher.publish(now, &state.shard, &state.wal, figures);
    }

    /// Whether [`Control::CutLinks`] has left this server without a majority.
    fn is_cut_off(&self) -> bool {
        2 * self.operator.lost_peers.len() > self.peers.len()
    }

    // ---- connections ----

    fn handle_items(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        items: &mut Vec<ReceivedItem>,
        inputs: &mut Vec<Input>,
    ) {
        for item in items.drain(..) {
            self.handle_item(state, now, item, inputs);
        }
    }

    /// Handles one message, or the end of a connection.
    fn handle_item(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        item: ReceivedItem,
        inputs: &mut Vec<Input>,
    ) {
        let ReceivedItem { token, role, received } = item;
        if received.is_of_program() && self.conns.admit(token).is_err() {
            return;
        }
        match received {
            Received::Hello(hello) => return self.handle_hello(&state.shard, now, token, &hello),
            Received::Server(server) => {
                self.exempt_server(token, server);
                self.conns.return_capabilities(token);
                return;
            }
            Received::Lineups(lineups) => return self.deferred.lineups.push(lineups),
            Received::Capabilities(theirs) => {
                self.conns.send_lineups(token);
                let ConnectionRole::Peer(server) = role else { return };
                self.record_timeouts(server, token);
                return inputs.push(Input::Supports { server, level: theirs.highest_level });
            }
            Received::TooOld(version) => {
                self.reject(token, &Mismatch::Version(version).to_string());
                return self.handle_closed(token, role, inputs);
            }
            // Witnesses would tell an old leader that its cluster has gone on.
            Received::Testimony(..) if self.is_cut_off() => return,
            Received::Testimony(testimony, clock) => {
                if self.admit_witness(now, token, role, testimony.from, clock.wall) {
                    self.admission.other_offsets.record(testimony.from, token, clock.offset);
                    self.handle_testimony(state, now, testimony, inputs);
                }
                return;
            }
            Received::Failures(failures) if role == ConnectionRole::Client => {
                return self.gateway.failures.add(&failures);
            }
            Received::Unreachable(servers) => {
                let ConnectionRole::Peer(from) = role else { return };
                self.reports.unreachable.record(now, from, &servers);
            }
            Received::LeaderNote(note) => {
                let ConnectionRole::Peer(from) = role else { return };
                return self.reports.preference.record(now, from, note);
            }
            Received::PeerPing(ping) => {
                let ConnectionRole::Peer(from) = role else { return };
                return self.handle_peer_ping(now, from, ping);
            }
            Received::UsersNote(note) => return self.handle_users_note(state, now, token, note),
            Received::Users(request) => return self.answer_about_users(state, now, token, request),
            Received::Admin(command) => {
                // An operator who finds no place is served as a newcomer.
                let _ = self.conns.admit(token);
                return self.command_over_the_wire(state, now, command, token, inputs);
            }
            Received::Closed => return self.handle_closed(token, role, inputs),
            Received::Established(server) if self.peers.contains(&server) => return,
            Received::Established(server) => {
                inputs.push(Input::Remote(LinkEvent::Connected(server)));
            }
            Received::Reject(why) => {
                let ConnectionRole::Dialled(from) = role else { return };
                if self.admission.rejections.record_if_new(from, &why) {
                    log::error!("{}: {why}", self.me);
                }
                return;
            }
            Received::Peer(message) => {
                let ConnectionRole::Peer(from) = role else { return };
                if state.shard.roster().is_retired(from) {
                    return;
                }
                self.admission.handshake.record_message(from, now);
                if let Some(decided) = message.as_paxos().and_then(Message::decided) {
                    self.publisher.record_decided(decided);
                }
                inputs.push(Input::Peer { from, message });
            }
            Received::Request(_) if role == ConnectionRole::Caller => {
                let why = "this program sends requests directly to shards, which needs the role operator";
                return self.reject(token, why);
            }
            Received::Request(request) => self.handle_request(token, request, inputs),
            Received::Response(response) => {
                let ConnectionRole::Dialled(from) = role else { return };
                inputs.push(Input::Remote(LinkEvent::Response { from, response }));
            }
            Received::Resp(_) | Received::Http(_) if self.operator.is_disconnected => {
                return self.conns.close(token, "the server is disconnected", &mut Vec::new());
            }
            Received::Resp(request) => {
                self.gateway.resp_request(now, &mut self.conns, token, request, &state.shard);
            }
            Received::Http(request) => {
                self.gateway.http_request(now, &mut self.conns, token, request, &state.shard);
            }
            Received::Call(_) | Received::NamedCalls(_) if self.operator.is_disconnected => return,
            Received::Call(call) => self.gateway.call(now, &mut self.conns, token, call),
            Received::NamedCalls(calls) => self.gateway.call_named(now, &mut self.conns, token, calls),
            Received::Failures(_) => return,
        }
        self.publisher.turn().messages_in += 1;
    }

    fn handle_request(&mut self, token: usize, request: ShardRequest, inputs: &mut Vec<Input>) {
        // U2: a probe is exempt, because it only asks who leads, and may start the election that
        // this server is waiting for.
        if self.conns.is_user_unconfirmed(token) && !matches!(request, ShardRequest::Probe { .. }) {
            let refusal = ShardResponse::Refused { request: request.number(), why: ServerRefusal::NoQuorum };
            self.conns.send(token, kind::RESPONSE, &refusal);
            return;
        }
        let client = ClientId(token as u64);
        self.deferred.statement_requests.track(client, &request);
        inputs.push(Input::Request { client, request });
    }

    fn handle_users_note(&mut self, state: &NodeState<D>, now: Time, token: usize, note: UsersNote) {
        if let Some(users) = &mut self.users {
            users.handle_note(now, token, note, &state.shard, &mut self.conns);
        }
    }

    fn answer_about_users(&mut self, state: &NodeState<D>, now: Time, token: usize, request: UsersRequest) {
        let answer =
            self.users.as_mut().map(|users| users.answer(now, token, request, &state.shard, &mut self.conns));
        self.conns.send(token, kind::USERS_ANSWER, &answer.unwrap_or(UsersAnswer::OnlyFile));
    }

    /// Returns whether connection `token` may speak for the server `from` as a witness: a server
    /// that remembers how far others have got, to detect stale disks. For a witness in another
    /// cluster, also exempts the connection from the limit on clients, and records the witness's
    /// timeouts and `wall`, its clock in nanoseconds since 1970.
    fn admit_witness(
        &mut self,
        now: Time,
        token: usize,
        role: ConnectionRole,
        from: NodeId,
        wall: u64,
    ) -> bool {
        // A server of another cluster connects as a client.
        if role == ConnectionRole::Client && !self.peers.contains(&from) && self.exempt_server(token, from) {
            self.record_timeouts(from, token);
            self.reports.clocks.record(now, from, wall);
            return true;
        }
        role == ConnectionRole::Peer(from)
    }

    /// Exempts a connection from the limits on clients if it may speak for `server`. Returns
    /// whether it may.
    fn exempt_server(&mut self, token: usize, server: NodeId) -> bool {
        let is_server = self.conns.context.roster().has_server(server)
            && self.conns.login(token).is_ok_and(|login| login.may_speak_for(server));
        if is_server {
            self.conns.exempt(token, server);
        }
        is_server
    }

    /// Passes the message of an admitted witness to the core.
    fn handle_testimony(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        testimony: Box<Testimony>,
        inputs: &mut Vec<Input>,
    ) {
        let mut closed = Vec::new();
        if let Some(process) = testimony.asks {
            self.conns.record_process(now, testimony.from, process, &mut closed);
        }
        self.handle_items(state, now, &mut closed, inputs);
        inputs.push(Input::Testimony(testimony));
    }

    fn handle_closed(&mut self, token: usize, role: ConnectionRole, inputs: &mut Vec<Input>) {
        self.admission.other_timeouts.closed(token);
        self.admission.other_offsets.closed(token);
        match role {
            ConnectionRole::Resp | ConnectionRole::Http | ConnectionRole::Caller => {
                self.gateway.disconnected(token)
            }
            ConnectionRole::Peer(from) => self.admission.handshake.peer_closed(from, token),
            ConnectionRole::Admin => {
                self.operator.pending.forget(token);
                self.operator.audits.forget(token);
            }
            ConnectionRole::Client => {
                self.gateway.disconnected(token);
                self.deferred.statement_requests.forget(ClientId(token as u64));
                inputs.push(Input::ClientGone(ClientId(token as u64)));
            }
            ConnectionRole::Dialled(server) if !self.peers.contains(&server) => {
                inputs.push(Input::Remote(LinkEvent::Disconnected(server)));
            }
            _ => {}
        }
    }

    /// Sends the reason `why` to the other end, and closes the connection.
    fn reject(&mut self, token: usize, why: &str) {
        self.reject_as(token, why, None);
    }

    /// Like [`Node::reject`]. `twin_of` is the running peer whose name the other end uses, if any.
    fn reject_as(&mut self, token: usize, why: &str, twin_of: Option<NodeId>) {
        let now = self.clock.now();
        if self
            .conns
            .host(token)
            .is_none_or(|host| self.admission.sent_rejections.record(now, host, why, twin_of))
        {
            refusals::LOGINS.log(format_args!("{} rejects {}: {why}", self.me, self.conns.name(token)));
        }
        self.conns.send(token, kind::REJECT, &format!("{} turned it away: {why}", self.me));
        self.conns.drain(token, why, &mut Vec::new());
    }

    /// Admits or rejects the other end of a connection, which has sent its hello.
    fn handle_hello(&mut self, shard: &Shard, now: Time, token: usize, hello: &Hello) {
        let audience = self.conns.audience(token);
        let login = self.conns.login(token).cloned().map_err(Rejection::from);
        let admitted = login.and_then(|login| {
            self.admission.handshake.admit(now, &self.conns.context, token, audience, &login, hello)
        });
        match admitted {
            Ok(ConnectionRole::Admin) if !self.takes_command(shard, &AdminCommand::Found) => {
                self.reject(token, &Rejection::NoAdminCommands.to_string())
            }
            Err(why @ Rejection::Twin { server, .. }) => {
                self.reject_as(token, &why.to_string(), Some(server))
            }
            Err(why @ Rejection::Undecided { server, needs_probe }) => {
                if needs_probe {
                    self.conns.close_peer(
                        server,
                        "a second process claims its name, so it must reconnect",
                        &mut Vec::new(),
                    );
                }
                self.conns.close(token, &why.to_string(), &mut Vec::new());
            }
            Err(why) => self.reject(token, &why.to_string()),
            Ok(role) if !self.operator.is_disconnected || role == ConnectionRole::Admin => {
                self.conns.assign_role(token, role)
            }
            Ok(_) => self.conns.close(token, "the server is disconnected", &mut Vec::new()),
        }
    }
}

/// Waits for events. A signal ends the wait early, which is no error.
fn wait(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    match poll.poll(events, Some(timeout)) {
        Err(e) if e.kind() == io::ErrorKind::Interrupted => Ok(()),
        result => result,
    }
}
