//! One thread that runs all clients in one mio loop. Each client has its own coordinator, session
//! and connections.
//!
//! In a *closed loop*, a client has a fixed number of batches in flight and submits the next one
//! when one is answered. In an *open loop*, batches become due at a fixed rate, regardless of
//! answers, and wait while the client is at its limit of batches in flight. Latency is measured
//! from the time at which a batch became due, so a stall shows in every batch that it delays.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::{Events, Poll, Token, Waker};

use crate::base::clock::{Clock, until};
use crate::base::os::Timer;
use crate::base::types::{Reason, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::bench::draw::{OpGenerator, OpKind, Submitted};
use crate::bench::floor::wait;
use crate::coordinator::{
    self, ControlOutcome, Coordinator, Op, OpAnswer, Outcome, Output, ReadOutcome, ShardReach, WriteOutcome,
};
use crate::support::metrics::Latencies;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::transport::connections::coordinator_io::CoordinatorIo;
use crate::transport::connections::{Conns, Context, ReceivedItem};

const WAKER: Token = Token(0);
const TIMER: Token = Token(1);
/// The number of mio tokens that are reserved for each client. No client opens that many
/// connections.
const STRIDE: usize = 1 << 24;
/// The number of low bits of a tag that hold an operation's index in its batch.
const INDEX_BITS: u32 = 20;
/// The tag of control operations, which belong to no batch.
const CONTROL_TAG: u64 = u64::MAX;
/// The longest sleep, and so the longest delay until an interrupt is noticed.
pub(crate) const MAX_SLEEP: Duration = Duration::from_millis(100);
/// The time for finding all leaders at the beginning, and for the last answers at the end.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The length of the intervals in which commits are counted, for the throughput over time.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

/// The largest batch.
pub const MAX_BATCH: usize = (1 << INDEX_BITS) - 8;

/// The condition that ends the measurement.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum EndCondition {
    After(Duration),
    /// The measurement ends once this number of operations has been answered after the warm-up.
    Operations(u64),
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Load {
    pub clients: usize,
    /// The maximum number of batches that one client has in flight.
    pub in_flight: usize,
    /// Operations in a batch.
    pub batch: usize,
    /// Operations per second that become due, for all clients together. `None` selects the closed
    /// loop.
    pub rate: Option<f64>,
    /// Time before the measurement begins.
    pub warm_up: Duration,
    pub end: EndCondition,
}

/// The numbers of transfers within a shard, of transfers across shards, and of reads.
pub(crate) struct OpCounts {
    pub within: u64,
    pub across: u64,
    pub reads: u64,
}

/// The results of the measurement. Latencies are in microseconds.
#[derive(Clone, Default)]
pub(crate) struct Measured {
    pub span: Duration,
    pub committed: u64,
    pub reads: u64,
    pub aborted: VecMap<Reason, u64>,
    pub unknown: u64,
    /// Reads that were refused.
    pub refused_reads: u64,
    /// Latencies of operations, from the time at which their batch was due: transfers within a
    /// shard, transfers across shards, and reads.
    pub within: Latencies,
    pub across: Latencies,
    pub read: Latencies,
    /// Latencies of batches, up to the last answer.
    pub batch: Latencies,
    /// The number of commits in each [`INTERVAL`] of the measurement.
    pub commits_per_interval: Vec<u64>,
    /// All answered transfers, including those of the warm-up and those in flight at the end.
    pub transfers_in_all: u64,
    /// The committed ones among `transfers_in_all`.
    pub committed_in_all: u64,
}

impl Measured {
    /// The operations that were answered during the measurement.
    pub(crate) fn answered(&self) -> u64 {
        self.committed + self.reads + self.unknown + self.refused_reads + self.aborted.values().sum::<u64>()
    }

    /// Records operations that share an outcome and a latency. `at` is the time since the start of
    /// the measurement.
    pub(crate) fn record(&mut self, outcome: &Outcome, at: Duration, latency: Duration, counts: OpCounts) {
        let OpCounts { within, across, reads } = counts;
        let count = within + across + reads;
        match outcome {
            Outcome::Write(WriteOutcome::Unknown) => self.unknown += count,
            Outcome::Write(WriteOutcome::Committed) => self.committed += count,
            Outcome::Read(ReadOutcome::Balance(_)) => self.reads += count,
            Outcome::Unserved(_) => self.refused_reads += count,
            Outcome::Write(WriteOutcome::Aborted(reason)) => {
                *self.aborted.entry(*reason).or_default() += count
            }
            _ => {}
        }
        self.add_commits(at, if outcome.is_committed() { count } else { 0 });
        let all =
            [(&mut self.within, within), (&mut self.across, across), (&mut self.read, reads)].into_iter();
        for (latencies, count) in all.filter(|(_, count)| *count > 0) {
            latencies.record_many(latency, count);
        }
    }

    /// Adds commits to the interval that contains `at`, a time since the start of the measurement.
    pub(crate) fn add_commits(&mut self, at: Duration, committed: u64) {
        let interval = (at.as_micros() / INTERVAL.as_micros()) as usize;
        if self.commits_per_interval.len() <= interval {
            self.commits_per_interval.resize(interval + 1, 0);
        }
        self.commits_per_interval[interval] += committed;
    }

    /// Returns the commits per second during the first `count` commits and during the last `count`,
    /// or `None` if these overlap.
    pub(crate) fn first_and_last_rate(&self, count: u64) -> Option<[f64; 2]> {
        let before_last = self.committed.checked_sub(count).filter(|before| *before >= count)?;
        let last = self.seconds_until(self.committed) - self.seconds_until(before_last);
        Some([self.seconds_until(count), last].map(|seconds| count as f64 / seconds))
    }

    /// Returns the seconds that the first `count` commits took, assuming an even spread within each
    /// interval.
    fn seconds_until(&self, mut count: u64) -> f64 {
        for (start, &commits) in (0..).map(|n| INTERVAL * n).zip(&self.commits_per_interval) {
            if count <= commits {
                let length = INTERVAL.min(self.span.saturating_sub(start));
                return start.as_secs_f64() + length.as_secs_f64() * count as f64 / commits as f64;
            }
            count -= commits;
        }
        self.span.as_secs_f64()
    }

    /// The latencies that were observed, with the names of their kinds.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = (&'static str, &Latencies)> {
        let kinds = [
            ("within a shard", &self.within),
            ("across shards", &self.across),
            ("read", &self.read),
            ("batch", &self.batch),
        ];
        kinds.into_iter().filter(|(_, latencies)| latencies.summary().count > 0)
    }
}

/// The result of a run.
pub(crate) struct Finished {
    pub measured: Measured,
    /// The change in balance that committed transfers have made to each account. Account 1 has
    /// index 0.
    pub changes: Vec<i64>,
    /// Transfers whose outcome remained unknown.
    pub unresolved: u64,
    /// The last decided slot of each shard at the end.
    pub decided: Vec<Slot>,
}

struct InFlightBatch {
    due: Time,
    ops: Vec<Submitted>,
    left: usize,
    /// The number of operations that were answered during the measurement.
    counted: u64,
    /// The indices of operations whose outcome is unknown and not resolved yet.
    unknown: BTreeSet<usize>,
}

struct LoadClient {
    io: CoordinatorIo,
    out: Output,
    received: Vec<ReceivedItem>,
    /// Batches in the order of submission. Finished ones at the front are removed.
    batches: VecDeque<InFlightBatch>,
    /// The number of the first batch in `batches`.
    first: u64,
    in_flight: usize,
    /// Due times of batches that are not submitted yet.
    waiting: VecDeque<Time>,
    deadline: Option<Time>,
}

struct LoadDriver<'a> {
    load: Load,
    clock: Clock,
    source: OpGenerator,
    clients: Vec<LoadClient>,
    /// The indices of the clients that are due for a turn.
    touched: Vec<usize>,
    /// Empty buffers of finished batches, for reuse.
    spare: Vec<Vec<Submitted>>,
    changes: Vec<i64>,
    measured: Measured,
    unresolved: u64,
    /// Operations of finished batches that were answered during the measurement.
    answered: u64,
    /// The start of the warm-up.
    begun: Time,
    /// The end of the warm-up.
    measured_from: Time,
    /// The end of the measurement, once it has ended.
    over: Option<Time>,
    stop: &'a AtomicBool,
    progress: &'a dyn Fn(f64),
}

/// Puts a bank under load. `progress` receives the completed share of the run.
///
/// # Errors
///
/// The event loop cannot be created, a shard has no leader, or some operations are not answered
/// within a minute.
pub(crate) fn drive(
    context: &Context,
    load: Load,
    source: OpGenerator,
    stop: &AtomicBool,
    progress: &dyn Fn(f64),
) -> Result<Finished, CommandError> {
    let mut poll = Poll::new().or_failure("cannot create an event loop")?;
    let waker = Arc::new(Waker::new(poll.registry(), WAKER).or_failure("cannot create an event loop")?);
    let mut clients = Vec::new();
    let clock = Clock::start();
    for n in 0..load.clients {
        let registry = poll
            .registry()
            .try_clone()
            .or_failure(format_args!("client {}: cannot create an event loop", n + 1))?;
        let conns = Conns::new(context.clone(), registry, waker.clone(), (n + 1) * STRIDE);
        let coordinator =
            Coordinator::new(context.topology, context.account_map(), context.timeouts, clock.now())
                .with_roster(context.roster(), clock.now());
        clients.push(LoadClient::new(CoordinatorIo { conns, coordinator }));
    }
    let mut driver = LoadDriver {
        load,
        clock,
        source,
        touched: (0..clients.len()).collect(),
        clients,
        spare: Vec::new(),
        changes: vec![0; context.topology.accounts as usize],
        measured: Measured::default(),
        unresolved: 0,
        answered: 0,
        begun: Time::default(),
        measured_from: Time::default(),
        over: None,
        stop,
        progress,
    };
    driver.run(&mut poll)
}

impl LoadClient {
    fn new(io: CoordinatorIo) -> LoadClient {
        LoadClient {
            io,
            out: Output::default(),
            received: Vec::new(),
            batches: VecDeque::new(),
            first: 0,
            in_flight: 0,
            waiting: VecDeque::new(),
            deadline: None,
        }
    }

    #[inline]
    fn submit(&mut self, now: Time, tag: u64, op: Op) {
        self.io.coordinator.step(now, coordinator::Input::Submit { tag, op }, &mut self.out);
    }
}

/// Adds committed transfers to the changes of their accounts. A loop that does nothing else lets
/// their cache misses overlap.
pub(crate) fn add_changes<'a>(changes: &mut [i64], committed: impl Iterator<Item = &'a Submitted>) {
    for Submitted { from, to, amount, .. } in committed {
        changes[from.0 as usize - 1] -= i64::from(*amount);
        changes[to.0 as usize - 1] += i64::from(*amount);
    }
}

/// Whether two answers can be recorded together: both are commits of one batch, as nearly all are.
fn are_alike(one: &OpAnswer, next: &OpAnswer) -> bool {
    one.tag >> INDEX_BITS == next.tag >> INDEX_BITS
        && matches!(
            (&one.outcome, &next.outcome),
            (Outcome::Write(WriteOutcome::Committed), Outcome::Write(WriteOutcome::Committed))
        )
}

/// The progress of a control operation, which every client's coordinator executes before or after
/// the load.
struct ControlProgress {
    left: usize,
    /// The last decided slot of each shard, according to the first answer to a `Confirm`.
    decided: Option<Vec<Slot>>,
}

impl LoadDriver<'_> {
    fn run(&mut self, poll: &mut Poll) -> Result<Finished, CommandError> {
        let mut events = Events::with_capacity(1024);
        let timer = Timer::new(poll.registry(), TIMER).ok();
        // Connects to all servers and finds the leaders before the measurement begins.
        self.run_control_op(poll, &mut events, Op::Confirm { anew: true })?;
        self.begun = self.clock.now();
        self.measured_from = self.begun + self.load.warm_up;
        let gap = self.load.rate.map(|rate| Duration::from_secs_f64(self.load.batch as f64 / rate));
        let mut due = self.begun;
        let mut next = 0;
        self.touched = (0..self.clients.len()).collect();
        loop {
            let now = self.clock.now();
            self.end_if_done(now);
            if self.over.is_some() {
                break;
            }
            // Without a timer, the timeout of the poll paces the batches.
            let mut wake_at = None;
            if let Some(gap) = gap {
                while due <= now {
                    let client = next % self.clients.len();
                    self.clients[client].waiting.push_back(due);
                    self.touched.push(client);
                    due = due + gap;
                    next += 1;
                }
                if timer.as_ref().is_none_or(|timer| timer.set(until(now, due)).is_err()) {
                    wake_at = Some(due);
                }
            }
            self.serve(now, None);
            self.wait(poll, &mut events, wake_at)?;
        }
        // Batches that are still waiting were never submitted.
        for client in &mut self.clients {
            client.waiting.clear();
        }
        let since = self.clock.now();
        while self.clients.iter().any(|client| client.in_flight > 0) {
            self.check_timeout(since, "some operations are not answered")?;
            self.wait(poll, &mut events, None)?;
            self.serve(self.clock.now(), None);
        }
        self.run_control_op(poll, &mut events, Op::AwaitIdle)?;
        Ok(Finished {
            decided: self.run_control_op(poll, &mut events, Op::Confirm { anew: true })?,
            measured: std::mem::take(&mut self.measured),
            changes: std::mem::take(&mut self.changes),
            unresolved: self.unresolved,
        })
    }

    fn check_timeout(&self, since: Time, what: &str) -> Result<(), CommandError> {
        let has_timed_out = self.clock.now().since(since) >= ANSWER_TIMEOUT;
        if has_timed_out {
            Err(CommandError::failure(format!("{what} after {ANSWER_TIMEOUT:?}")))
        } else {
            Ok(())
        }
    }

    /// Reports the progress, and ends the measurement when its time or its number of operations is
    /// reached, or when the user interrupts it.
    fn end_if_done(&mut self, now: Time) {
        let done = match self.load.end {
            EndCondition::After(span) => now.since(self.measured_from).as_secs_f64() / span.as_secs_f64(),
            EndCondition::Operations(count) => self.answered as f64 / count as f64,
        };
        (self.progress)(done.clamp(0.0, 1.0));
        if done >= 1.0 || self.stop.load(Ordering::Relaxed) {
            self.over = Some(now);
            self.measured.span = now.since(self.measured_from);
        }
    }

    fn wait(
        &mut self,
        poll: &mut Poll,
        events: &mut Events,
        wake_at: Option<Time>,
    ) -> Result<(), CommandError> {
        let now = self.clock.now();
        let more = |client: &LoadClient| client.io.conns.has_more();
        let busy = !self.touched.is_empty() || self.clients.iter().any(more);
        let deadline = self.clients.iter().filter_map(|client| client.deadline).chain(wake_at).min();
        let timeout = deadline.map_or(MAX_SLEEP, |deadline| until(now, deadline)).min(MAX_SLEEP);
        wait(poll, events, if busy { Duration::ZERO } else { timeout })
            .or_failure("the clients cannot poll")?;
        for event in events.iter() {
            match event.token() {
                WAKER => self.touched.extend(0..self.clients.len()),
                TIMER => {}
                Token(token) => {
                    let n = token / STRIDE - 1;
                    self.clients[n].io.conns.handle_event(event);
                    self.touched.push(n);
                }
            }
        }
        let now = self.clock.now();
        for (n, client) in self.clients.iter().enumerate() {
            if more(client) || client.deadline.is_some_and(|deadline| deadline <= now) {
                self.touched.push(n);
            }
        }
        self.touched.sort_unstable();
        self.touched.dedup();
        Ok(())
    }

    /// Submits an operation to every client's coordinator, and waits for all answers. After a
    /// `Confirm`, it returns the last decided slot of each shard.
    fn run_control_op(
        &mut self,
        poll: &mut Poll,
        events: &mut Events,
        op: Op,
    ) -> Result<Vec<Slot>, CommandError> {
        let since = self.clock.now();
        let mut control = ControlProgress { left: self.clients.len(), decided: None };
        for n in 0..self.clients.len() {
            self.clients[n].submit(since, CONTROL_TAG, op.clone());
            self.touched.push(n);
        }
        loop {
            self.serve(self.clock.now(), Some(&mut control));
            if control.left == 0 {
                return Ok(control.decided.unwrap_or_default());
            }
            self.check_timeout(since, "some shard has no leader")?;
            self.wait(poll, events, None)?;
        }
    }

    /// Runs one turn of each client that has input or a deadline.
    fn serve(&mut self, now: Time, mut control: Option<&mut ControlProgress>) {
        let mut touched = std::mem::take(&mut self.touched);
        for n in touched.drain(..) {
            let client = &mut self.clients[n];
            client.io.conns.dial_resolved(now);
            let mut received = std::mem::take(&mut client.received);
            client.io.conns.receive(now, &mut received);
            for item in received.drain(..) {
                if let Some(why) = client.io.take(now, item, &mut client.out) {
                    log::error!("client {}: {why}", n + 1);
                }
            }
            loop {
                if control.is_none() && self.over.is_none() {
                    self.submit_batches(now, n);
                }
                let client = &mut self.clients[n];
                let answers = client.io.end_turn(now, &mut client.out);
                let is_done = answers.is_empty() && client.out.answers.is_empty();
                for run in answers.chunk_by(are_alike) {
                    if run[0].tag == CONTROL_TAG {
                        self.record_control_answer(n, &run[0].outcome, control.as_deref_mut());
                    } else {
                        self.record_answers(now, n, run);
                    }
                }
                self.clients[n].out.reuse(answers);
                if is_done {
                    break;
                }
            }
            let client = &mut self.clients[n];
            client.io.conns.flush(&mut received);
            client.received = received;
            client.deadline = client.io.coordinator.next_deadline();
            if !client.received.is_empty() {
                // A connection broke during the write.
                client.deadline = Some(now);
            }
        }
        self.touched = touched;
    }

    /// Records an answer to a control operation. All shards need a leader, so a client that does
    /// not know one for each repeats its `Confirm`.
    fn record_control_answer(&mut self, n: usize, outcome: &Outcome, control: Option<&mut ControlProgress>) {
        let Some(control) = control else { return };
        if let Outcome::Control(ControlOutcome::Confirmed(reaches)) = outcome {
            let decided =
                |reach| if let ShardReach::Leader { decided, .. } = reach { Some(decided) } else { None };
            let Some(decided) = reaches.iter().copied().map(decided).collect() else {
                return self.clients[n].submit(self.clock.now(), CONTROL_TAG, Op::Confirm { anew: true });
            };
            control.decided.get_or_insert(decided);
        }
        control.left -= 1;
    }

    fn submit_batches(&mut self, now: Time, n: usize) {
        let is_open_loop = self.load.rate.is_some();
        while self.clients[n].in_flight < self.load.in_flight {
            let due = if is_open_loop { self.clients[n].waiting.pop_front() } else { Some(now) };
            let Some(due) = due else { return };
            let mut ops = self.spare.pop().unwrap_or_default();
            let client = &mut self.clients[n];
            let number = client.first + client.batches.len() as u64;
            self.source.fill(&mut ops, self.load.batch);
            for (tag, ops) in (number << INDEX_BITS..).zip(&ops) {
                match ops.kind {
                    OpKind::Read => client.submit(now, tag, ops.op()),
                    _ => client.io.coordinator.submit_transfer(now, tag, ops.transfer(), &mut client.out),
                }
            }
            client.in_flight += 1;
            let left = ops.len();
            let unknown = BTreeSet::new();
            client.batches.push_back(InFlightBatch { due, left, counted: 0, unknown, ops });
        }
    }

    /// Records answers of client `n` that are [alike](are_alike).
    fn record_answers(&mut self, now: Time, n: usize, run: &[OpAnswer]) {
        let client = &mut self.clients[n];
        let outcome = &run[0].outcome;
        let place = (run[0].tag >> INDEX_BITS).checked_sub(client.first).map(|place| place as usize);
        let Some(batch) = place.and_then(|place| client.batches.get_mut(place)) else { return };
        let is_committed = outcome.is_committed();
        let is_unknown = outcome.is_unknown();
        let mut count = 0;
        let mut across = 0;
        let mut reads = 0;
        let indices = run.iter().map(|answer| (answer.tag & ((1 << INDEX_BITS) - 1)) as usize);
        if is_committed {
            add_changes(&mut self.changes, indices.clone().map(|index| &batch.ops[index]));
        }
        for index in indices {
            let kind = batch.ops[index].kind;
            // A second answer to an operation resolves its unknown outcome, and is not recorded as
            // another result.
            if !batch.unknown.is_empty() && batch.unknown.remove(&index) {
                self.unresolved -= 1;
            } else {
                count += 1;
                across += u64::from(kind == OpKind::Across);
                reads += u64::from(kind == OpKind::Read);
            }
            if is_unknown {
                batch.unknown.insert(index);
                self.unresolved += 1;
            }
        }
        let measured = &mut self.measured;
        let is_measured = self.over.is_none() && now >= self.measured_from;
        measured.transfers_in_all += count - reads;
        measured.committed_in_all += if is_committed { count } else { 0 };
        batch.left -= count as usize;
        let is_finished = count > 0 && batch.left == 0;
        if is_measured && count > 0 {
            let latency = now.since(batch.due);
            measured.record(
                outcome,
                now.since(self.measured_from),
                latency,
                OpCounts { within: count - across - reads, across, reads },
            );
            batch.counted += count;
            if is_finished {
                measured.batch.record(latency);
            }
        }
        if is_finished {
            // Only finished batches bring the run nearer to its end. Reads are answered before
            // transfers, so a short run would otherwise measure only reads.
            self.answered += batch.counted;
            client.in_flight -= 1;
        }
        self.forget_done(n);
    }

    fn forget_done(&mut self, n: usize) {
        let client = &mut self.clients[n];
        while let Some(mut batch) = client.batches.pop_front_if(|b| b.left == 0 && b.unknown.is_empty()) {
            client.first += 1;
            batch.ops.clear();
            self.spare.push(batch.ops);
        }
    }
}
