//! The coordinator thread of `bank run` and its prompt: an event loop around the pure coordinator.
//! It submits the rows of a set as a pipeline, drives two-phase commits, and records latencies.

mod reporter;

use std::io;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender, TryRecvError, unbounded};

use self::reporter::Reporter;
use crate::base::clock::until;
use crate::base::metrics::Latencies;
use crate::base::types::{NodeId, Time};
use crate::net::connections::client_loop::{ClientThread, Poller};
use crate::net::connections::coordinator_io::CoordinatorIo;
use crate::net::connections::{Context, Received, Role};
use crate::runner::trace::{Packet, Place, Recorder, What, coordinator_sends};
use crate::two_phase::{Answer, Coordinator, Input, Op, Outcome, Output, PipelineId, PipelineMode, Retries};

/// The first tag for [`Command::Op`], far above the tags of rows.
const FIRST_OP: u64 = 1 << 63;

/// People read the logs and traces of up to so many rows, which should show no needless attempts.
const FEW_ROWS: usize = 1000;

/// The longest time between two turns.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// A transfer or a read. The thread never sees the same tag twice.
pub struct Row {
    pub tag: u64,
    pub op: Op,
}

/// Commands to the coordinator thread.
pub enum Command {
    /// Run these rows. [`News::RowsDone`] follows when all have an outcome.
    Rows { rows: Vec<Row>, in_flight: usize, race: bool },
    /// End the thread between the phases of the row with this tag: when its votes are known, and
    /// before any shard hears the outcome. The row is answered first (T3).
    DieAfter(u64),
    /// Execute an operation that is no row. It is answered with [`News::Op`].
    Op(Op),
    /// The servers to ask first.
    Hints(Vec<NodeId>),
    /// These servers are down, and all others are up.
    Absent(Vec<NodeId>),
}

/// Reports of the coordinator thread.
pub enum News {
    Row {
        tag: u64,
        outcome: Outcome,
        latency: Option<Duration>,
        retries: Retries,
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

/// Measurements of one run of rows.
#[derive(Clone, Default)]
pub struct Segment {
    pub latency: Latencies,
    /// How long rows waited for earlier rows.
    pub held_back: Latencies,
    pub peak_in_flight: usize,
    /// From the first request to the last reply, without `paused`.
    pub span: Duration,
    /// The time in which all rows in progress were pausing between two attempts.
    pub paused: Duration,
    /// Whether the thread has ended with these rows; see [`Command::DieAfter`].
    pub has_died: bool,
}

/// A handle for a running coordinator thread. Dropping it stops the thread.
pub struct CoordinatorThread {
    thread: ClientThread<Command>,
    pub news: Receiver<News>,
}

impl CoordinatorThread {
    /// Starts a coordinator. In a secured bank, it needs the rights of an operator.
    pub fn start(context: Context) -> io::Result<CoordinatorThread> {
        CoordinatorThread::spawn(context, |coordinator| coordinator, None)
    }

    /// Like [`CoordinatorThread::start`], for servers that run only for this coordinator. The
    /// recorder sees what it sends and receives, and knows it by `number`.
    pub(crate) fn start_alone(
        context: Context,
        recorder: Option<Recorder>,
        number: u32,
    ) -> io::Result<CoordinatorThread> {
        let tap = recorder.map(|recorder| (recorder, Place::Coordinator(number)));
        CoordinatorThread::spawn(context, Coordinator::alone, tap)
    }

    fn spawn(
        context: Context,
        adapt: fn(Coordinator) -> Coordinator,
        tap: Option<Tap>,
    ) -> io::Result<CoordinatorThread> {
        let (reports, news) = unbounded();
        let topology = context.topology;
        let timeouts = context.timeouts;
        let thread = ClientThread::spawn("coordinator", context, move |poller, conns, commands| {
            let now = poller.now();
            let coordinator =
                adapt(Coordinator::new(topology, timeouts, now).with_roster(conns.context.roster(), now));
            CoordinatorLoop::new(CoordinatorIo { conns, coordinator }, commands, reports, tap).run(poller);
        })?;
        Ok(CoordinatorThread { thread, news })
    }

    pub fn send(&self, command: Command) {
        self.thread.send(command);
    }
}

/// A recorder, and the place under which it knows this coordinator.
type Tap = (Recorder, Place);

/// The rows in progress.
struct Run {
    rows: Vec<Row>,
    /// The state of each row that was submitted.
    states: Vec<RowState>,
    /// `None` for a race.
    pipeline: Option<PipelineId>,
    max_in_flight: usize,
    given: Time,
    left: usize,
    first_sent: Option<Time>,
    last_done: Time,
    /// The time of the last turn, if it left all rows in progress pausing.
    paused_at: Option<Time>,
    segment: Segment,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowState {
    Started,
    /// It had unanswered predecessors when it was submitted.
    Queued,
    Answered,
}

impl Run {
    /// The number of rows that were submitted and have no answer.
    fn unanswered(&self) -> usize {
        self.states.len() + self.left - self.rows.len()
    }
}

struct CoordinatorLoop {
    io: CoordinatorIo,
    commands: Receiver<Command>,
    reports: Sender<News>,
    run: Option<Run>,
    next_op: u64,
    tap: Option<Tap>,
    reporter: Reporter,
    /// See [`Command::DieAfter`].
    dies_after: Option<u64>,
}

impl CoordinatorLoop {
    fn new(io: CoordinatorIo, commands: Receiver<Command>, reports: Sender<News>, tap: Option<Tap>) -> Self {
        let reporter = Reporter::default();
        CoordinatorLoop {
            io,
            commands,
            reports,
            run: None,
            next_op: FIRST_OP,
            tap,
            reporter,
            dies_after: None,
        }
    }

    fn run(mut self, mut poller: Poller) {
        while self.step(&mut poller) {}
        self.reporter.hurry();
        self.reporter.report(poller.now(), &mut self.io.conns);
        self.io.conns.flush_quietly();
    }

    /// Waits, then runs one turn of the loop. Returns `false` to stop.
    fn step(&mut self, poller: &mut Poller) -> bool {
        let deadline = self.io.coordinator.next_deadline();
        let timeout = deadline.map_or(IDLE_TICK, |deadline| until(poller.now(), deadline)).min(IDLE_TICK);
        let Some((now, received)) = poller.receive(&mut self.io.conns, timeout) else { return false };
        if let Some(run) = &mut self.run
            && let Some(start) = run.paused_at.take()
        {
            run.segment.paused += now.since(start);
        }
        let mut out = Output::default();
        for item in received {
            if let (Role::Dialled(server), Received::Response(response)) = (item.role, &item.received) {
                self.reporter.heard = Some(server);
                let packet = || Packet::Response(response.clone());
                record(&self.tap, || What::Received { from: Place::Server(server), packet: packet() });
            }
            if let Some(why) = self.io.take(now, item, &mut out) {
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
        if let Some(run) = &mut self.run {
            let in_flight = run.unanswered() - self.io.coordinator.waiting_in_pipelines();
            run.segment.peak_in_flight = run.segment.peak_in_flight.max(in_flight);
            run.paused_at = self.io.coordinator.has_pausing(now, in_flight).then_some(now);
        }
        self.reporter.report(now, &mut self.io.conns);
        poller.flush(&mut self.io.conns);
        true
    }

    /// Gives the last answers, and drops the requests that would have followed them.
    fn die(&mut self, now: Time, out: Output) {
        for answer in out.answers {
            self.answer(now, answer);
        }
        record(&self.tap, || What::Down);
        if let Some(run) = &mut self.run {
            run.segment.has_died = true;
        }
        self.finish_run();
    }

    fn obey(&mut self, now: Time, out: &mut Output) -> bool {
        loop {
            match self.commands.try_recv() {
                Ok(Command::Rows { rows, in_flight, race }) => {
                    let mode = if rows.len() > FEW_ROWS {
                        PipelineMode::Overlapping
                    } else {
                        PipelineMode::LocalOverlap
                    };
                    let left = rows.len();
                    let segment = Segment::default();
                    let first_sent = None;
                    let last_done = now;
                    self.run = Some(Run {
                        rows,
                        states: Vec::with_capacity(left),
                        pipeline: (!race).then_some(PipelineId { number: 0, mode }),
                        max_in_flight: in_flight,
                        given: now,
                        left,
                        first_sent,
                        last_done,
                        paused_at: None,
                        segment,
                    });
                }
                Ok(Command::DieAfter(tag)) => self.dies_after = Some(tag),
                Ok(Command::Op(op)) => {
                    // Servers may be disconnected after this barrier.
                    self.reporter.hurry();
                    let tag = self.next_op;
                    self.next_op += 1;
                    self.io.coordinator.step(now, Input::Submit { tag, op }, out);
                }
                Ok(Command::Hints(servers)) => {
                    for server in servers {
                        self.io.coordinator.step(now, Input::Hint(server), out);
                    }
                }
                Ok(Command::Absent(absent)) => {
                    let servers = self.io.conns.context.roster().servers();
                    for server in servers.filter(|server| !absent.contains(server)) {
                        self.io.conns.end_redial_pause(now, server);
                    }
                    self.io.coordinator.step(now, Input::Absent(absent), out);
                }
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// Submits all rows that may run, and repeats this while immediate answers make room for more.
    fn turn(&mut self, now: Time, mut out: Output) {
        loop {
            if let Some(run) = &mut self.run {
                while run.unanswered() < run.max_in_flight
                    && let Some(row) = run.rows.get(run.states.len())
                {
                    let tag = row.tag;
                    let op = row.op.clone();
                    record(&self.tap, || What::Submitted { tag, op: op.clone() });
                    let input = match run.pipeline {
                        Some(pipeline) => Input::Enqueue { pipeline, tag, op },
                        None => Input::Submit { tag, op },
                    };
                    self.io.coordinator.step(now, input, &mut out);
                    if self.io.coordinator.is_behind_others(tag) {
                        run.states.push(RowState::Queued);
                    } else {
                        run.states.push(RowState::Started);
                        run.segment.held_back.record(now.since(run.given));
                    }
                }
            }
            let answers = match recording(&self.tap) {
                None => self.io.end_turn(now, &mut out),
                Some((recorder, me)) => self.io.end_turn_seen(now, &mut out, |coordinator, sends| {
                    recorder.add(coordinator_sends(recorder.now(), *me, coordinator, sends));
                }),
            };
            // A failed send may also have produced answers.
            if answers.is_empty() && out.answers.is_empty() {
                return;
            }
            for answer in answers {
                self.answer(now, answer);
            }
            self.finish_run();
        }
    }

    fn answer(&mut self, now: Time, Answer { tag, outcome, first_sent, retries }: Answer) {
        if tag >= FIRST_OP {
            return self.tell(News::Op(outcome));
        }
        // The tags of a run are consecutive, so the tag gives the index.
        let index = self.run.as_ref().and_then(|run| {
            let index = tag.checked_sub(run.rows.first()?.tag)? as usize;
            (*run.states.get(index)? != RowState::Answered).then_some(index)
        });
        let (Some(run), Some(index)) = (&mut self.run, index) else {
            return self.tell(News::Resolved { tag, outcome });
        };
        if std::mem::replace(&mut run.states[index], RowState::Answered) == RowState::Queued {
            run.segment.held_back.record(first_sent.unwrap_or(now).since(run.given));
        }
        run.left -= 1;
        self.reporter.unsent.count(&run.rows[index].op, &outcome);
        record(&self.tap, || What::Answered { tag, outcome: outcome.clone() });
        let latency = first_sent.map(|sent| now.since(sent));
        if let (Some(latency), Some(sent)) = (latency, first_sent) {
            run.first_sent = Some(run.first_sent.map_or(sent, |first| first.min(sent)));
            run.last_done = now;
            run.segment.latency.record(latency);
        }
        self.tell(News::Row { tag, outcome, latency, retries });
    }

    fn finish_run(&mut self) {
        if self.run.as_ref().is_some_and(|run| run.left == 0)
            && let Some(mut run) = self.run.take()
        {
            let span = run.first_sent.map_or(Duration::ZERO, |first| run.last_done.since(first));
            run.segment.span = span.saturating_sub(run.segment.paused);
            self.tell(News::RowsDone(Box::new(run.segment)));
        }
    }

    fn tell(&self, news: News) {
        // Nobody receives news while the client is being dropped.
        let _ = self.reports.send(news);
    }
}

/// The tap, while its recorder is on.
fn recording(tap: &Option<Tap>) -> Option<&Tap> {
    tap.as_ref().filter(|(recorder, _)| recorder.is_on())
}

/// Records an event, if the coordinator is recorded at the moment.
#[inline]
fn record(tap: &Option<Tap>, what: impl FnOnce() -> What) {
    if let Some((recorder, me)) = recording(tap) {
        recorder.add_one(recorder.now(), *me, what());
    }
}

#[cfg(test)]
mod tests;
