//! Runs the client library in virtual time.
//!
//! The library's calls block, so each program has its own thread. That thread and the simulator
//! take turns and never run at the same time, so a seed still determines everything. The program's
//! [`Transport`] reads the virtual clocks, and passes operations to the simulator. The simulator
//! sends them as the library's relay does: if the connection breaks, the outcome of a transaction
//! is *unknown*, and any other operation is retried.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crossbeam::channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;

use super::GatewayClient;
use super::wires::{ToClient, ToGateway, Wires};
use crate::base::config::Timeouts;
use crate::base::types::{Reason, Time};
use crate::base::vec_map::VecMap;
use crate::calls::failure::Failure;
use crate::calls::outcome::ReadOutcome;
use crate::client::Bank;
use crate::client::relay::{RelayReply, ReplySender};
use crate::client::transport::Transport;
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::net::call::{Call, CallAnswer, CallId, CallResult};
use crate::sim::faults::wall_clocks::EPOCH_US;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::terminal::print;

/// The backoff after a gateway was busy, or no gateway could be reached.
const BACKOFF_US: u64 = 50_000;

/// A request of a program's thread to the simulator.
enum ThreadRequest {
    Submit(Vec<(usize, Op)>, ReplySender),
    /// Resume the thread after the next reply, or at the given time if that is earlier.
    Wait(Time),
}

struct VirtualTransport {
    requests: Sender<ThreadRequest>,
    resumed: Receiver<()>,
    now: Arc<Mutex<Time>>,
    /// The instant that stands for virtual time 0. Only differences from it affect the run.
    origin: Instant,
    /// The time by which the program's wall clock is ahead of the true time.
    ahead_us: u64,
    timeouts: Timeouts,
    rng: Mutex<SplitMix64>,
}

impl Transport for VirtualTransport {
    fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplySender, _: Option<Instant>) {
        // Sending fails only after the run has failed, and then the next wait ends the thread.
        let _ = self.requests.send(ThreadRequest::Submit(ops, to.clone()));
    }

    fn receive(&self, replies: &Receiver<Vec<RelayReply>>, until: Instant) -> Option<Vec<RelayReply>> {
        while replies.is_empty() && self.now() < until {
            let until = Time((until - self.origin).as_nanos().div_ceil(1000) as u64);
            if self.requests.send(ThreadRequest::Wait(until)).is_err() || self.resumed.recv().is_err() {
                std::panic::resume_unwind(Box::new("the run has ended"));
            }
        }
        replies.try_recv().ok()
    }

    fn gateway_timeouts(&self, _: Duration) -> Timeouts {
        self.timeouts
    }

    fn has_ended(&self) -> bool {
        false
    }

    fn now(&self) -> Instant {
        self.origin + Duration::from_micros(self.uptime().0)
    }

    fn uptime(&self) -> Time {
        *self.now.lock()
    }

    fn wall_time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(EPOCH_US + self.ahead_us + self.uptime().0)
    }

    fn random(&self) -> u128 {
        self.rng.lock().next_u64().into()
    }
}

/// An operation without an answer.
struct PendingOperation {
    number: usize,
    op: Op,
    to: ReplySender,
}

/// A function that uses the library, and will return a `T`.
pub(super) struct Program<T> {
    thread: Option<JoinHandle<T>>,
    result: Option<T>,
    requests: Receiver<ThreadRequest>,
    resume: Sender<()>,
    now: Arc<Mutex<Time>>,
    /// The time at which the thread resumes.
    wakes_at: Time,
    connection: Option<usize>,
    unsent: VecDeque<PendingOperation>,
    sends_at: Time,
    sent: VecMap<u64, PendingOperation>,
    last_tag: u64,
}

impl<T: Send + 'static> Program<T> {
    /// Runs the function `run` until it first waits. Its wall clock is `ahead_us` ahead of the true
    /// time.
    pub(super) fn start(
        world: &World,
        seed: u64,
        ahead_us: u64,
        run: impl FnOnce(&Bank) -> T + Send + 'static,
    ) -> Self {
        let (ask, requests) = unbounded();
        let (resume, resumed) = unbounded();
        let now = Arc::new(Mutex::new(world.now));
        let transport = VirtualTransport {
            requests: ask,
            resumed,
            now: now.clone(),
            origin: Instant::now(),
            ahead_us,
            timeouts: world.options.timeouts,
            rng: SplitMix64::new(seed).into(),
        };
        let key_lifetime = Duration::from_millis(world.options.limits.key_ms);
        let bank = Bank::with_transport(Box::new(transport), world.options.topology.accounts, key_lifetime);
        let thread = std::thread::spawn(move || {
            print::mute_thread();
            run(&bank)
        });
        let mut program = Program {
            thread: Some(thread),
            result: None,
            requests,
            resume,
            now,
            wakes_at: world.now,
            connection: None,
            unsent: VecDeque::new(),
            sends_at: world.now,
            sent: VecMap::new(),
            last_tag: 0,
        };
        program.await_thread();
        program
    }
}

impl<T> Program<T> {
    /// Takes the result of the function, once it has returned.
    pub(super) fn take_result(&mut self) -> Option<T> {
        self.result.take()
    }

    /// Lets the thread run until it waits or ends.
    fn await_thread(&mut self) {
        for ask in &self.requests {
            match ask {
                ThreadRequest::Submit(ops, to) => {
                    self.unsent.extend(ops.into_iter().map(|(number, op)| PendingOperation {
                        number,
                        op,
                        to: to.clone(),
                    }))
                }
                ThreadRequest::Wait(until) => {
                    self.wakes_at = until;
                    return;
                }
            }
        }
        let ended = self.thread.take().map(JoinHandle::join);
        self.result = ended.map(|result| result.unwrap_or_else(|_| panic!("the library has panicked")));
        self.unsent.clear();
    }

    fn reply(
        &mut self,
        now: Time,
        PendingOperation { number, to, .. }: PendingOperation,
        outcome: Outcome,
        obstacle: Option<Reason>,
    ) {
        // The caller may have stopped waiting.
        let _ = to.send(vec![RelayReply { number, outcome, refusal: None, obstacle, denied: None }]);
        self.wakes_at = now;
    }

    fn handle_message(&mut self, now: Time, message: ToClient) {
        match message {
            ToClient::Answer(CallAnswer { call: CallId::Op(tag), result }) => {
                match (self.sent.remove(&tag), result) {
                    (Some(pending), CallResult::Done(outcome, trouble)) => {
                        let outcome = outcome.into_outcome_of(&pending.op);
                        self.reply(now, pending, outcome, trouble)
                    }
                    (Some(pending), CallResult::Denied(why))
                        if let Failure::QueryRefused(why) = CallResult::failure_of_denial(why.clone()) =>
                    {
                        self.reply(now, pending, Outcome::Read(ReadOutcome::Query(Box::new(Err(why)))), None)
                    }
                    (Some(pending), CallResult::Busy) => {
                        self.unsent.push_back(pending);
                        self.sends_at = Time(now.0 + BACKOFF_US);
                    }
                    (_, result) => panic!("T3: {result:?} is no answer to the call {tag}"),
                }
            }
            ToClient::Answer(answer) => panic!("nobody has asked for {answer:?}"),
            ToClient::Closed => {
                self.connection = None;
                for pending in std::mem::take(&mut self.sent).into_values() {
                    if pending.op.is_transaction() {
                        self.reply(now, pending, Outcome::Write(WriteOutcome::Unknown), None);
                    } else {
                        self.unsent.push_back(pending);
                    }
                }
            }
            ToClient::Bytes(_) => panic!("a gateway answers a program in another protocol"),
        }
    }

    fn send(&mut self, now: Time, wires: &mut Wires) {
        self.connection = self.connection.or_else(|| wires.connect());
        let Some(token) = self.connection else {
            self.sends_at = Time(now.0 + BACKOFF_US);
            return;
        };
        let mut calls = Vec::new();
        for pending in self.unsent.drain(..) {
            self.last_tag += 1;
            calls.push(Call::Op { tag: self.last_tag, op: pending.op.clone() });
            self.sent.insert(self.last_tag, pending);
        }
        wires.send(token, ToGateway::Calls(calls));
    }
}

impl<T> GatewayClient for Program<T> {
    fn poll(&mut self, world: &mut World, wires: &mut Wires) {
        let now = world.now;
        while let Some(message) = self.connection.and_then(|token| wires.take_reply(token)) {
            self.handle_message(now, message);
        }
        if self.thread.is_some() && self.wakes_at <= now {
            *self.now.lock() = now;
            self.resume.send(()).expect("the thread waits");
            self.await_thread();
        }
        if !self.unsent.is_empty() && self.sends_at <= now {
            self.send(now, wires);
        }
        if self.thread.is_none()
            && let Some(token) = self.connection.take()
        {
            wires.hang_up(token);
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        let next = if self.unsent.is_empty() { self.wakes_at } else { self.wakes_at.min(self.sends_at) };
        self.thread.is_some().then_some(next)
    }
}
