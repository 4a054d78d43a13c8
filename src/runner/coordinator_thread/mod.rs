//! The coordinator thread of `bank run` and its prompt: an event loop around the pure coordinator.
//! It submits the rows of a set as a pipeline, drives two-phase commits, and records latencies.

mod crash;
mod reporter;

use std::io;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender, TryRecvError, unbounded};

pub use self::crash::PlannedCrash;
use self::reporter::Reporter;
use crate::base::clock::until;
use crate::base::types::{NodeId, Reason, ShardId, Time, TxnId};
use crate::coordinator::{
    Coordinator, Input, Op, OpAnswer, Outcome, Output, PipelineId, PipelineMode, Retries, WriteOutcome,
};
use crate::net::client_loop::{ClientThread, Poller};
use crate::support::metrics::Latencies;
use crate::trace::{Actor, Recorder, TraceEventKind, TracePacket, coordinator_sends};
use crate::transport::connections::coordinator_io::CoordinatorIo;
use crate::transport::connections::{ConnectionRole, Conns, Context, Received};

/// The first tag for [`CoordinatorCommand::Op`], far above the tags of rows.
const FIRST_OP_TAG: u64 = 1 << 63;

/// People read the logs and traces of batches with up to this many rows, so those batches use a
/// pipeline mode that avoids needless attempts.
const FEW_ROWS: usize = 1000;

/// A batch counts as held up by its order only while at least this many rows wait for earlier ones.
const MANY_WAITING: usize = 32;

/// The longest time between two turns (iterations) of the event loop.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// A row for the coordinator: an operation with a tag that identifies its answer. Tags are never
/// reused.
pub struct TaggedOp {
    pub tag: u64,
    pub op: Op,
}

/// Commands to the coordinator thread.
pub enum CoordinatorCommand {
    /// Run these rows, at most `in_flight` at a time. With `race`, rows that share an account are
    /// not kept in order. [`CoordinatorUpdate::RowsDone`] follows when all have an outcome.
    Rows {
        rows: Vec<TaggedOp>,
        in_flight: usize,
        race: bool,
    },
    /// End the thread during the two-phase commit of a row in the next batch, before any shard
    /// receives the outcome. The row is answered first (T3), as unknown if a vote is missing.
    Crash(PlannedCrash),
    /// Execute an operation that is not a row. It is answered with [`CoordinatorUpdate::Op`].
    Op(Op),
    /// The servers to contact first.
    Hints(Vec<NodeId>),
    /// The servers that are down, and those that run but reach no majority. All others are up.
    Absent {
        down: Vec<NodeId>,
        cut_off: Vec<NodeId>,
    },
    /// See [`CoordinatorThread::has_unfinished`].
    HasUnfinished(Sender<bool>),
    /// These shards have a live majority, and are awaited however slow they are.
    LiveShards(Vec<ShardId>),
    OpenSession,
    /// Take these servers for the leaders of their shards, until [`CoordinatorCommand::GiveUp`].
    Mislead(Vec<NodeId>),
    /// Stop waiting for these servers. A transfer in progress is answered as unknown, and a read
    /// goes on to the real leader.
    GiveUp,
}

/// The updates that the coordinator thread sends to its owner.
pub enum CoordinatorUpdate {
    RowAnswered {
        tag: u64,
        outcome: Outcome,
        /// See [`OpAnswer::unsent`].
        unsent: Option<Reason>,
        latency: Option<Duration>,
        retries: Retries,
    },
    RowsDone(Box<BatchMeasurements>),
    Op(Outcome),
    /// A server rejected this client, which belongs to another bank or has another configuration.
    TurnedAway(String),
    /// The late outcome of a row that was first answered as unknown.
    Resolved {
        tag: u64,
        outcome: Outcome,
    },
}

/// The measurements of one batch of rows.
#[derive(Clone, Default)]
pub struct BatchMeasurements {
    pub latency: Latencies,
    /// The times for which rows waited for earlier rows.
    pub deferred: Latencies,
    pub peak_in_flight: usize,
    /// The time from the first request to the last reply, without `paused`.
    pub span: Duration,
    /// The time in which all rows in progress were backing off between two attempts.
    pub paused: Duration,
    /// The time in which most unanswered rows, and many, waited for earlier rows.
    pub held_up: Duration,
    /// The transaction with which the thread has ended; see [`CoordinatorCommand::Crash`].
    pub died_with: Option<TxnId>,
}

/// A handle for a running coordinator thread. Dropping it stops the thread.
pub struct CoordinatorThread {
    thread: ClientThread<CoordinatorCommand>,
    pub updates: Receiver<CoordinatorUpdate>,
}

impl CoordinatorThread {
    /// Starts a coordinator. In a secured bank, it needs the rights of an operator.
    pub fn start(context: Context) -> io::Result<CoordinatorThread> {
        CoordinatorThread::spawn(context, |coordinator| coordinator, None)
    }

    /// Like [`CoordinatorThread::start`], for servers that run only for this coordinator, so that
    /// the bank cannot grow meanwhile. `recorder` records the messages that the coordinator sends
    /// and receives, under the coordinator's `number`.
    pub(crate) fn start_alone(
        context: Context,
        recorder: Option<Recorder>,
        number: u32,
    ) -> io::Result<CoordinatorThread> {
        let tap = recorder.map(|recorder| (recorder, Actor::Coordinator(number)));
        let adapt = |coordinator: Coordinator| coordinator.with_fixed_accounts().with_servers_in_process();
        CoordinatorThread::spawn(context, adapt, tap)
    }

    fn spawn(
        context: Context,
        adapt: fn(Coordinator) -> Coordinator,
        tap: Option<Tap>,
    ) -> io::Result<CoordinatorThread> {
        let (reports, updates) = unbounded();
        let topology = context.topology;
        let timeouts = context.timeouts;
        let thread = ClientThread::spawn("coordinator", context, move |poller, conns: Conns, commands| {
            let now = poller.now();
            let coordinator = adapt(
                Coordinator::new(topology, conns.context.account_map(), timeouts, now)
                    .with_roster(conns.context.roster(), now),
            );
            CoordinatorLoop::new(CoordinatorIo { conns, coordinator }, commands, reports, tap).run(poller);
        })?;
        Ok(CoordinatorThread { thread, updates })
    }

    pub fn send(&self, command: CoordinatorCommand) {
        self.thread.send(command);
    }

    /// Whether a transaction still waits for a shard, even if its row has an answer.
    pub(super) fn has_unfinished(&self) -> bool {
        let (reply, answer) = unbounded();
        self.send(CoordinatorCommand::HasUnfinished(reply));
        answer.recv().unwrap_or(false)
    }

    /// Ends the thread, and closes its connections.
    pub(super) fn stop(&mut self) {
        self.thread.stop();
    }
}

/// A trace recorder, and the identity under which it records this coordinator.
type Tap = (Recorder, Actor);

/// The batch of rows in progress.
struct RowBatch {
    rows: Vec<TaggedOp>,
    /// The state of each row that was submitted.
    states: Vec<RowState>,
    /// The pipeline that keeps the rows in order, or `None` if they race.
    pipeline: Option<PipelineId>,
    max_in_flight: usize,
    /// The time at which the thread received the batch.
    received_at: Time,
    /// The number of rows without an answer, whether or not they have been submitted.
    left: usize,
    first_sent: Option<Time>,
    last_done: Time,
    /// The time of the last turn, if all rows in progress were backing off at its end.
    paused_at: Option<Time>,
    /// The time of the last turn, if the rows were held up at its end.
    held_up_at: Option<Time>,
    measurements: BatchMeasurements,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowState {
    Started,
    /// The row had to wait for unanswered predecessors when it was submitted.
    Queued,
    Answered,
}

impl RowBatch {
    /// The number of rows that were submitted and have no answer.
    fn submitted_unanswered(&self) -> usize {
        self.states.len() + self.left - self.rows.len()
    }
}

struct CoordinatorLoop {
    io: CoordinatorIo,
    commands: Receiver<CoordinatorCommand>,
    reports: Sender<CoordinatorUpdate>,
    batch: Option<RowBatch>,
    next_op: u64,
    tap: Option<Tap>,
    reporter: Reporter,
    crash: Option<PlannedCrash>,
}

impl CoordinatorLoop {
    fn new(
        io: CoordinatorIo,
        commands: Receiver<CoordinatorCommand>,
        reports: Sender<CoordinatorUpdate>,
        tap: Option<Tap>,
    ) -> Self {
        let reporter = Reporter::default();
        CoordinatorLoop {
            io,
            commands,
            reports,
            batch: None,
            next_op: FIRST_OP_TAG,
            tap,
            reporter,
            crash: None,
        }
    }

    fn run(mut self, mut poller: Poller<Conns>) {
        while self.step(&mut poller) {}
        self.reporter.hurry();
        self.reporter.report(poller.now(), &mut self.io.conns);
        self.io.conns.flush_quietly();
    }

    /// Waits, then runs one turn of the loop. Returns `false` to stop.
    fn step(&mut self, poller: &mut Poller<Conns>) -> bool {
        let deadline = self.io.coordinator.next_deadline();
        let timeout = deadline.map_or(IDLE_TICK, |deadline| until(poller.now(), deadline)).min(IDLE_TICK);
        let Some((now, received)) = poller.receive(&mut self.io.conns, timeout) else { return false };
        if let Some(batch) = &mut self.batch {
            batch.measurements.paused += now.since(batch.paused_at.take().unwrap_or(now));
            batch.measurements.held_up += now.since(batch.held_up_at.take().unwrap_or(now));
        }
        let mut out = Output::default();
        let mut has_only_vote = false;
        for item in received {
            if let (ConnectionRole::Dialled(server), Received::Response(response)) =
                (item.role, &item.received)
            {
                self.reporter.last_responder = Some(server);
                has_only_vote |=
                    self.crash.as_ref().is_some_and(|crash| crash.is_only_vote(server, response));
                let packet = || TracePacket::Response(response.clone());
                record(&self.tap, || TraceEventKind::Received {
                    from: Actor::Server(server),
                    packet: packet(),
                });
            }
            if let Some(why) = self.io.take(now, item, &mut out) {
                self.emit(CoordinatorUpdate::TurnedAway(why));
            }
        }
        // Requests are sent only at the end of a turn, so no outcome has been sent yet.
        if let Some(crash) = self.crash.take_if(|crash| has_only_vote || crash.is_decided(&out.answers)) {
            self.die(now, &crash, out);
            return false;
        }
        if !self.execute_commands(now, &mut out) {
            return false;
        }
        self.submit_and_send(now, out);
        if let Some(batch) = &mut self.batch {
            let waiting = self.io.coordinator.waiting_in_pipelines();
            let in_flight = batch.submitted_unanswered() - waiting;
            batch.held_up_at = (waiting >= MANY_WAITING.max(in_flight)).then_some(now);
            batch.measurements.peak_in_flight = batch.measurements.peak_in_flight.max(in_flight);
            batch.paused_at = self.io.coordinator.has_backing_off(now, in_flight).then_some(now);
        }
        self.reporter.report(now, &mut self.io.conns);
        poller.flush(&mut self.io.conns);
        true
    }

    /// Delivers the last answers, and drops the requests that would have followed them.
    fn die(&mut self, now: Time, crash: &PlannedCrash, out: Output) {
        for answer in out.answers {
            self.answer(now, answer);
        }
        record(&self.tap, || TraceEventKind::Down);
        let Some(batch) = &mut self.batch else { return };
        batch.measurements.died_with = crash.id;
        if std::mem::take(&mut batch.left) > 0 {
            let outcome = Outcome::Write(WriteOutcome::Unknown);
            let retries = Retries::default();
            self.emit(CoordinatorUpdate::RowAnswered {
                tag: crash.tag,
                outcome,
                unsent: None,
                latency: None,
                retries,
            });
        }
        self.finish_batch();
    }

    /// Executes [`CoordinatorCommand::GiveUp`]. The batch has one row.
    fn give_up(&mut self, now: Time, out: &mut Output) {
        let row = self.batch.as_ref().filter(|batch| batch.submitted_unanswered() > 0).map(|b| &b.rows[0]);
        if let Some(&TaggedOp { tag, op: Op::Transfer(_) }) = row {
            // This answer goes first, so whatever the fences show arrives as a late outcome.
            let outcome = WriteOutcome::Unknown.into();
            out.answers.insert(0, OpAnswer::new(tag, outcome, None));
            self.io.coordinator.step(now, Input::GiveUp([tag].into()), out);
        }
        self.io.coordinator.step(now, Input::EndAssumptions, out);
    }

    /// Executes all pending commands. Returns `false` if the handle has been dropped.
    fn execute_commands(&mut self, now: Time, out: &mut Output) -> bool {
        loop {
            match self.commands.try_recv() {
                Ok(CoordinatorCommand::Rows { rows, in_flight, race }) => {
                    let mode = if rows.len() > FEW_ROWS {
                        PipelineMode::Overlapping
                    } else {
                        PipelineMode::LocalOverlap
                    };
                    let left = rows.len();
                    self.batch = Some(RowBatch {
                        rows,
                        states: Vec::with_capacity(left),
                        pipeline: (!race).then_some(PipelineId { number: 0, mode }),
                        max_in_flight: in_flight,
                        received_at: now,
                        left,
                        first_sent: None,
                        last_done: now,
                        paused_at: None,
                        held_up_at: None,
                        measurements: BatchMeasurements::default(),
                    });
                }
                Ok(CoordinatorCommand::Crash(crash)) => self.crash = Some(crash),
                Ok(CoordinatorCommand::Op(op)) => {
                    // The operation may be a barrier after which servers are disconnected, so
                    // failed transactions are reported now.
                    self.reporter.hurry();
                    let tag = self.next_op;
                    self.next_op += 1;
                    self.io.coordinator.step(now, Input::Submit { tag, op }, out);
                }
                Ok(CoordinatorCommand::Hints(servers)) => {
                    for server in servers {
                        self.io.coordinator.step(now, Input::Hint(server), out);
                    }
                }
                Ok(CoordinatorCommand::Absent { down, cut_off }) => {
                    let servers = self.io.conns.context.roster().servers();
                    for server in servers.filter(|server| !down.contains(server)) {
                        self.io.conns.end_redial_backoff(now, server);
                    }
                    self.io.coordinator.step(now, Input::Absent(down), out);
                    self.io.coordinator.step(now, Input::CutOff(cut_off), out);
                }
                Ok(CoordinatorCommand::HasUnfinished(reply)) => {
                    _ = reply.send(self.io.coordinator.has_unfinished())
                }
                Ok(CoordinatorCommand::LiveShards(live)) => {
                    self.io.coordinator.step(now, Input::LiveShards(live), out);
                }
                Ok(CoordinatorCommand::OpenSession) => self.io.coordinator.step(now, Input::OpenSession, out),
                // Without a session, no transfer can be sent to anybody.
                Ok(CoordinatorCommand::Mislead(_)) if self.io.coordinator.session().is_none() => {}
                Ok(CoordinatorCommand::Mislead(leaders)) => {
                    for leader in leaders {
                        self.io.coordinator.step(now, Input::AssumeLeader(leader), out);
                    }
                }
                Ok(CoordinatorCommand::GiveUp) => self.give_up(now, out),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// Submits all rows that may run, sends the coordinator's requests, and passes on its answers.
    /// It repeats this as long as immediate answers let further rows start.
    fn submit_and_send(&mut self, now: Time, mut out: Output) {
        loop {
            if let Some(batch) = &mut self.batch {
                while batch.submitted_unanswered() < batch.max_in_flight
                    && let Some(row) = batch.rows.get(batch.states.len())
                {
                    let tag = row.tag;
                    let op = row.op.clone();
                    record(&self.tap, || TraceEventKind::Submitted { tag, op: op.clone() });
                    let input = match batch.pipeline {
                        Some(pipeline) => Input::Enqueue { pipeline, tag, op },
                        None => Input::Submit { tag, op },
                    };
                    self.io.coordinator.step(now, input, &mut out);
                    if self.io.coordinator.has_unanswered_predecessors(tag) {
                        batch.states.push(RowState::Queued);
                    } else {
                        batch.states.push(RowState::Started);
                        batch.measurements.deferred.record(now.since(batch.received_at));
                    }
                }
            }
            let roster = self.io.conns.context.roster();
            let answers = self.io.end_turn_screened(now, &mut out, |coordinator, sends| {
                if let Some(crash) = &mut self.crash {
                    crash.screen(coordinator, &roster, sends);
                }
                if let Some((recorder, me)) = recording(&self.tap) {
                    recorder.add(coordinator_sends(recorder.now(), *me, coordinator, sends));
                }
            });
            // A failed send may also have produced answers.
            if answers.is_empty() && out.answers.is_empty() {
                return;
            }
            for answer in answers {
                self.answer(now, answer);
            }
            self.finish_batch();
        }
    }

    fn answer(&mut self, now: Time, OpAnswer { tag, outcome, unsent, first_sent, retries, .. }: OpAnswer) {
        if tag >= FIRST_OP_TAG {
            self.emit(CoordinatorUpdate::Op(outcome));
            return;
        }
        // The tags of a batch are consecutive, so the tag gives the index.
        let index = self.batch.as_ref().and_then(|batch| {
            let index = tag.checked_sub(batch.rows.first()?.tag)? as usize;
            (*batch.states.get(index)? != RowState::Answered).then_some(index)
        });
        let (Some(batch), Some(index)) = (&mut self.batch, index) else {
            self.emit(CoordinatorUpdate::Resolved { tag, outcome });
            return;
        };
        if std::mem::replace(&mut batch.states[index], RowState::Answered) == RowState::Queued {
            batch.measurements.deferred.record(first_sent.unwrap_or(now).since(batch.received_at));
        }
        batch.left -= 1;
        self.reporter.unsent.count(&batch.rows[index].op, &outcome);
        record(&self.tap, || TraceEventKind::Answered { tag, outcome: outcome.clone() });
        let latency = first_sent.map(|sent| now.since(sent));
        if let (Some(latency), Some(sent)) = (latency, first_sent) {
            batch.first_sent = Some(batch.first_sent.map_or(sent, |first| first.min(sent)));
            batch.last_done = now;
            batch.measurements.latency.record(latency);
        }
        self.emit(CoordinatorUpdate::RowAnswered { tag, outcome, unsent, latency, retries });
    }

    fn finish_batch(&mut self) {
        if self.batch.as_ref().is_some_and(|batch| batch.left == 0)
            && let Some(mut batch) = self.batch.take()
        {
            self.crash = None;
            let span = batch.first_sent.map_or(Duration::ZERO, |first| batch.last_done.since(first));
            batch.measurements.span = span.saturating_sub(batch.measurements.paused);
            self.emit(CoordinatorUpdate::RowsDone(Box::new(batch.measurements)));
        }
    }

    fn emit(&self, update: CoordinatorUpdate) {
        // The send fails only while the handle is being dropped.
        let _ = self.reports.send(update);
    }
}

/// Returns the tap if its recorder is on.
fn recording(tap: &Option<Tap>) -> Option<&Tap> {
    tap.as_ref().filter(|(recorder, _)| recorder.is_on())
}

/// Records an event, if the coordinator is currently being traced.
#[inline]
fn record(tap: &Option<Tap>, what: impl FnOnce() -> TraceEventKind) {
    if let Some((recorder, me)) = recording(tap) {
        recorder.add_one(recorder.now(), *me, what());
    }
}

#[cfg(test)]
mod tests;
