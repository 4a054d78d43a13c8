//! The coordinator thread: an event loop around the pure coordinator. It schedules the rows of a
//! set, drives two-phase commits, and records latencies.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, never, unbounded};
use mio::{Events, Poll, Token, Waker};

use crate::config::Timeouts;
use crate::connections::clock::{Clock, until};
use crate::connections::coordinator_io::CoordinatorIo;
use crate::connections::failures::Reporter;
use crate::connections::{Conns, Context, Item, Received, Role};
use crate::metrics::Latencies;
use crate::protocol::txn::{Coordinator, Input, Op, Outcome, Output};
use crate::testset::Scheduler;
use crate::trace::{Packet, Place, Recorder, What, coordinator_sends};
use crate::types::{AccountId, NodeId, Reason, Time};

mod relay;

use relay::Relay;

/// How long a client that ends waits for its transactions to release their locks.
const SETTLING: Duration = Duration::from_secs(2);

const WAKER: Token = Token(0);
const FIRST_CONN: usize = 1;

/// First tags for [`Command::Op`] and [`Command::Ask`], far above the tags of rows.
const FIRST_OP: u64 = 1 << 63;
const FIRST_ASKED: u64 = 3 << 62;

/// A transfer or a read. The thread never sees the same tag twice.
pub struct Row {
    pub tag: u64,
    pub accounts: Vec<AccountId>,
    pub op: Op,
}

/// Commands to the coordinator thread.
pub enum Command {
    /// Run these rows. [`News::RowsDone`] follows when all have an outcome.
    Rows {
        rows: Vec<Row>,
        in_flight: usize,
        race: bool,
    },
    /// End the thread between the phases of the row with this tag: when its votes are known, and
    /// before any shard hears the outcome. The row is answered first (T3).
    DieAfter(u64),
    /// Execute a `Confirm` or `Settle`, answered with [`News::Op`].
    Op(Op),
    /// Execute operations for a caller. Each is answered on the channel `to`, under the number
    /// given with it. If an outcome is unknown, its later resolution is not reported.
    Ask {
        ops: Vec<(usize, Op)>,
        to: Sender<Reply>,
    },
    /// The servers to ask first.
    Hints(Vec<NodeId>),
    Stop,
}

/// Reports of the coordinator thread.
pub enum News {
    Row {
        tag: u64,
        outcome: Outcome,
        latency: Option<Duration>,
    },
    RowsDone(Box<Segment>),
    Op(Outcome),
    /// A server rejected this client, which belongs to another bank or has another configuration.
    TurnedAway(String),
    /// The outcome of a transfer that was unknown at first.
    Resolved {
        tag: u64,
        outcome: Outcome,
    },
}

/// The answer to one operation of [`Command::Ask`].
pub struct Reply {
    pub number: usize,
    pub outcome: Outcome,
    /// Why a server rejected this client. Only set if the outcome says that a shard could not be
    /// reached.
    pub refusal: Option<Arc<str>>,
    /// Why a shard cannot answer, if the outcome is unknown and the reason is known.
    pub trouble: Option<Reason>,
    /// Why the user may not do that. Nothing was done, and `outcome` means nothing.
    pub denied: Option<String>,
}

/// Whether the outcome says that a shard could not be reached.
fn is_unreached(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Unknown | Outcome::Aborted(Reason::NoQuorum) | Outcome::NoAnswer | Outcome::Confirmed(_)
    )
}

/// Measurements of one run of rows.
#[derive(Clone, Default)]
pub struct Segment {
    pub latency: Latencies,
    /// How long rows waited for earlier rows.
    pub held_back: Latencies,
    pub peak_in_flight: usize,
    /// From the first request to the last reply.
    pub span: Duration,
    /// Whether the thread has ended with these rows; see [`Command::DieAfter`].
    pub has_died: bool,
}

/// A handle for a running coordinator thread. Dropping it stops the thread.
pub struct Client {
    commands: Sender<Command>,
    pub news: Receiver<News>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    /// Connects as a user. In a bank that requires encryption, a server coordinates the transfers,
    /// because it checks what the user may do. The thread then takes [`Command::Ask`] only.
    pub fn connect(context: Context, timeouts: Timeouts) -> io::Result<Client> {
        if !context.security().is_some_and(|security| security.is_required()) {
            return Client::start(context, timeouts);
        }
        Client::spawn("relay", context, never(), |poll, conns, orders| {
            Relay::new(conns, Clock::start(), orders).run(poll);
        })
    }

    /// Starts a coordinator. In a secured bank, it needs the rights of an operator.
    pub fn start(context: Context, timeouts: Timeouts) -> io::Result<Client> {
        let coordinator = |now| Coordinator::new(context.topology, timeouts, now);
        Client::start_with(context.clone(), coordinator, None, FIRST)
    }

    /// Like [`Client::start`], for servers that run only for this client. The recorder sees what
    /// the coordinator sends and receives, and knows it by `number`.
    pub(crate) fn start_alone(
        context: Context,
        timeouts: Timeouts,
        recorder: Option<Recorder>,
        number: u32,
    ) -> io::Result<Client> {
        let coordinator = |now| Coordinator::new(context.topology, timeouts, now).alone();
        Client::start_with(context.clone(), coordinator, recorder, Place::Coordinator(number))
    }

    fn start_with(
        context: Context,
        coordinator: impl FnOnce(Time) -> Coordinator,
        recorder: Option<Recorder>,
        me: Place,
    ) -> io::Result<Client> {
        let (reports, news) = unbounded();
        let clock = Clock::start();
        let coordinator = coordinator(clock.now()).claiming();
        Client::spawn("coordinator", context, news, move |poll, conns, orders| {
            let worker = Worker::new(CoordinatorIo { conns, coordinator }, clock, orders, reports);
            Worker { recorder, me, ..worker }.run(poll);
        })
    }

    /// Starts the thread of a client, with its poll, its connections and the commands for it.
    fn spawn(
        name: &str,
        context: Context,
        news: Receiver<News>,
        run: impl FnOnce(Poll, Conns, Receiver<Command>) + Send + 'static,
    ) -> io::Result<Client> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (commands, orders) = unbounded();
        let conns = Conns::new(context, poll.registry().try_clone()?, waker.clone(), FIRST_CONN);
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || run(poll, conns, orders))?;
        Ok(Client { commands, news, waker, thread: Some(thread) })
    }

    pub fn send(&self, command: Command) {
        // This fails only if the thread has ended. The closed news channel tells the caller.
        let _ = self.commands.send(command);
        let _ = self.waker.wake();
    }

    /// Executes one operation and waits for the reply.
    ///
    /// # Errors
    ///
    /// There was no answer within `patience`, or the thread has ended.
    pub fn ask(&self, op: Op, patience: Duration) -> Result<Reply, RecvTimeoutError> {
        let (to, replies) = unbounded();
        self.send(Command::Ask { ops: vec![(0, op)], to });
        replies.recv_timeout(patience)
    }

    /// Waits briefly until every shard knows the outcomes, so that this client leaves no locks
    /// behind (T5).
    pub fn settle(&self) {
        // If this takes too long, the recoverers release the locks (T4).
        let _ = self.ask(Op::Settle, SETTLING);
    }

    /// Whether the thread has ended. It ends by itself only after a failure.
    pub fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.send(Command::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The rows in progress.
struct Run {
    rows: Vec<Row>,
    scheduler: Scheduler,
    given: Time,
    left: usize,
    first_sent: Option<Time>,
    last_done: Time,
    segment: Segment,
}

struct Worker {
    io: CoordinatorIo,
    clock: Clock,
    orders: Receiver<Command>,
    reports: Sender<News>,
    run: Option<Run>,
    next_op: u64,
    next_asked: u64,
    /// Each unanswered operation, by tag, with its caller and the caller's number for it.
    asked: HashMap<u64, (usize, Op, Sender<Reply>)>,
    /// The reason of each server that rejected this client, until the server answers a request.
    refusals: BTreeMap<NodeId, Arc<str>>,
    recorder: Option<Recorder>,
    reporter: Reporter,
    /// This coordinator, for the recorder.
    me: Place,
    /// See [`Command::DieAfter`].
    dies_after: Option<u64>,
}

/// The first coordinator of a program, for the recorder.
const FIRST: Place = Place::Coordinator(1);

impl Worker {
    fn new(io: CoordinatorIo, clock: Clock, orders: Receiver<Command>, reports: Sender<News>) -> Worker {
        Worker {
            io,
            clock,
            orders,
            reports,
            run: None,
            next_op: FIRST_OP,
            next_asked: FIRST_ASKED,
            asked: HashMap::new(),
            refusals: BTreeMap::new(),
            recorder: None,
            me: FIRST,
            dies_after: None,
            reporter: Reporter::default(),
        }
    }

    /// Records an event, if this coordinator is recorded at the moment.
    #[inline]
    fn record(&self, what: impl FnOnce() -> What) {
        if let Some(recorder) = recording(&self.recorder) {
            recorder.add_one(recorder.now(), self.me, what());
        }
    }

    fn run(mut self, mut poll: Poll) {
        let mut events = Events::with_capacity(256);
        let mut received = Vec::new();
        while self.step(&mut poll, &mut events, &mut received) {}
        self.reporter.hurry();
        self.reporter.report(self.clock.now(), &mut self.io.conns);
        self.io.conns.flush_quietly();
    }

    /// Waits, then runs one turn of the loop. Returns `false` to stop.
    fn step(&mut self, poll: &mut Poll, events: &mut Events, received: &mut Vec<Item>) -> bool {
        // Connections that broke at the end of the last turn cause no event.
        let timeout = if received.is_empty() { self.timeout() } else { Duration::ZERO };
        if let Err(e) = poll.poll(events, Some(timeout))
            && e.kind() != io::ErrorKind::Interrupted
        {
            log::error!("the coordinator cannot poll: {e}");
            return false;
        }
        let now = self.clock.now();
        for event in events.iter().filter(|e| e.token() != WAKER) {
            self.io.conns.wake(event);
        }
        let mut out = Output::default();
        self.io.conns.dial_resolved(now);
        self.io.conns.receive(now, received);
        for item in std::mem::take(received) {
            if let (Role::Dialled(server), Received::Response(response)) = (item.role, &item.received) {
                self.refusals.remove(&server);
                self.reporter.heard = Some(server);
                let packet = || Packet::Response(response.clone());
                self.record(|| What::Received { from: Place::Server(server), packet: packet() });
            }
            let role = item.role;
            if let Some(why) = self.io.take(now, item, &mut out) {
                if let Role::Dialled(server) = role {
                    self.refusals.insert(server, why.as_str().into());
                }
                self.tell(News::TurnedAway(why));
            }
        }
        // Only the end of a turn sends requests, so no outcome has left yet.
        if self.dies_after.is_some_and(|tag| out.answers.iter().any(|answer| answer.tag == tag)) {
            self.die(now, out);
            return false;
        }
        if !self.obey(now, &mut out) {
            return false;
        }
        self.turn(now, out);
        self.reporter.report(now, &mut self.io.conns);
        self.io.conns.flush(received);
        true
    }

    /// Gives the last answers, and drops the requests that would have followed them.
    fn die(&mut self, now: Time, out: Output) {
        for answer in out.answers {
            self.answer(now, answer.tag, answer.outcome, answer.first_sent);
        }
        self.record(|| What::Down);
        self.run.iter_mut().for_each(|run| run.segment.has_died = true);
        self.finish_run();
    }

    fn timeout(&self) -> Duration {
        if self.io.conns.has_more() {
            return Duration::ZERO;
        }
        let now = self.clock.now();
        let deadline = self.io.coordinator.next_deadline();
        deadline.map_or(Duration::from_secs(1), |d| until(now, d)).min(Duration::from_secs(1))
    }

    fn obey(&mut self, now: Time, out: &mut Output) -> bool {
        loop {
            match self.orders.try_recv() {
                Ok(Command::Rows { rows, in_flight, race }) => {
                    let mut scheduler = Scheduler::new(in_flight, race);
                    for (index, row) in rows.iter().enumerate() {
                        scheduler.push(index, &row.accounts);
                    }
                    let left = rows.len();
                    let segment = Segment::default();
                    let (first_sent, last_done) = (None, now);
                    self.run =
                        Some(Run { rows, scheduler, given: now, left, first_sent, last_done, segment });
                }
                Ok(Command::DieAfter(tag)) => self.dies_after = Some(tag),
                Ok(Command::Op(op)) => {
                    // Servers may be disconnected after this barrier.
                    self.reporter.hurry();
                    let tag = self.next_op;
                    self.next_op += 1;
                    self.io.coordinator.step(now, Input::Submit { tag, op }, out);
                }
                Ok(Command::Ask { ops, to }) => {
                    for (number, op) in ops {
                        let tag = self.next_asked;
                        self.next_asked += 1;
                        self.asked.insert(tag, (number, op.clone(), to.clone()));
                        self.io.coordinator.step(now, Input::Submit { tag, op }, out);
                    }
                }
                Ok(Command::Hints(servers)) => {
                    for server in servers {
                        self.io.coordinator.step(now, Input::Hint(server), out);
                    }
                }
                Err(TryRecvError::Empty) => return true,
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// Submits all rows that may run, and repeats this while immediate answers make room for more.
    fn turn(&mut self, now: Time, mut out: Output) {
        loop {
            if let Some(run) = &mut self.run {
                while let Some(index) = run.scheduler.next() {
                    let (tag, op) = (run.rows[index].tag, run.rows[index].op.clone());
                    if let Some(recorder) = recording(&self.recorder) {
                        recorder.add_one(recorder.now(), self.me, What::Submitted { tag, op: op.clone() });
                    }
                    run.segment.held_back.record(now.since(run.given));
                    self.io.coordinator.step(now, Input::Submit { tag, op }, &mut out);
                }
                run.segment.peak_in_flight = run.segment.peak_in_flight.max(run.scheduler.in_flight());
            }
            let recorder = recording(&self.recorder);
            let answers = match recorder {
                None => self.io.end_turn(now, &mut out),
                Some(recorder) => self.io.end_turn_seen(now, &mut out, |coordinator, sends| {
                    recorder.add(coordinator_sends(recorder.now(), self.me, coordinator, sends));
                }),
            };
            // A failed send may also have produced answers.
            if answers.is_empty() && out.answers.is_empty() {
                return;
            }
            for answer in answers {
                self.answer(now, answer.tag, answer.outcome, answer.first_sent);
            }
            self.finish_run();
        }
    }

    fn answer(&mut self, now: Time, tag: u64, outcome: Outcome, first_sent: Option<Time>) {
        if tag >= FIRST_ASKED {
            return self.reply(now, tag, outcome);
        }
        if tag >= FIRST_OP {
            return self.tell(News::Op(outcome));
        }
        // The tags of a run are consecutive, so the tag gives the index.
        let index = self.run.as_ref().and_then(|run| {
            let index = tag.checked_sub(run.rows.first()?.tag)? as usize;
            (index < run.rows.len() && run.scheduler.is_in_flight(index)).then_some(index)
        });
        let (Some(run), Some(index)) = (&mut self.run, index) else {
            return self.tell(News::Resolved { tag, outcome });
        };
        run.scheduler.finish(index);
        run.left -= 1;
        self.reporter.unsent.count(&run.rows[index].op, &outcome);
        if let Some(recorder) = recording(&self.recorder) {
            recorder.add_one(recorder.now(), self.me, What::Answered { tag, outcome: outcome.clone() });
        }
        let latency = first_sent.map(|sent| now.since(sent));
        if let (Some(latency), Some(sent)) = (latency, first_sent) {
            run.first_sent = Some(run.first_sent.map_or(sent, |first| first.min(sent)));
            run.last_done = now;
            run.segment.latency.record(latency);
        }
        self.tell(News::Row { tag, outcome, latency });
    }

    fn reply(&mut self, now: Time, tag: u64, outcome: Outcome) {
        let Some((number, op, to)) = self.asked.remove(&tag) else { return };
        self.reporter.unsent.count(&op, &outcome);
        let refusal = self.refusals.values().next().filter(|_| is_unreached(&outcome)).cloned();
        let trouble = match outcome {
            Outcome::Unknown => self.io.coordinator.trouble(now, &op),
            _ => None,
        };
        // The caller may have stopped waiting.
        let _ = to.send(Reply { number, outcome, refusal, trouble, denied: None });
    }

    fn finish_run(&mut self) {
        if self.run.as_ref().is_some_and(|run| run.left == 0)
            && let Some(mut run) = self.run.take()
        {
            run.segment.span = run.first_sent.map_or(Duration::ZERO, |first| run.last_done.since(first));
            self.tell(News::RowsDone(Box::new(run.segment)));
        }
    }

    fn tell(&self, news: News) {
        // Nobody receives news while the client is being dropped.
        let _ = self.reports.send(news);
    }
}

/// The recorder, while it is on.
fn recording(recorder: &Option<Recorder>) -> Option<&Recorder> {
    recorder.as_ref().filter(|recorder| recorder.is_on())
}

#[cfg(test)]
mod tests;
