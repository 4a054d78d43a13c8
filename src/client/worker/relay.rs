//! The thread of a program in a secured bank. It hands whole operations to the gateway of a server,
//! which checks the rights of the user.
//!
//! A coordinator of its own would have to write to the logs of shards. A program that does so could
//! prepare only the receiving half of a transfer, report it as committed, and so create money.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender, TryRecvError};
use mio::{Events, Poll};

use super::{Command, Reply, WAKER};
use crate::codec::{Opener, kind};
use crate::connections::call::{Call, CallAnswer, CallResult};
use crate::connections::clock::{Clock, until};
use crate::connections::{Conns, Item, Received};
use crate::protocol::txn::{Op, Outcome, Reach};
use crate::types::{NodeId, Reason, Time};

/// Pause after a server had too much to do.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// How long a connected server may leave everything unanswered. It needs time itself if shards have
/// no leader.
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);

/// An operation without an answer.
struct Asked {
    number: usize,
    op: Op,
    to: Sender<Reply>,
    is_sent: bool,
    /// Servers that could not take it.
    failures: usize,
}

pub(super) struct Relay {
    conns: Conns,
    clock: Clock,
    orders: Receiver<Command>,
    /// Any of them serves. The first one is in use.
    servers: Vec<NodeId>,
    /// The connection to it. Whatever comes from earlier ones is out of date.
    connection: Option<usize>,
    /// It has rejected this program, and reads nothing more.
    is_rejected: bool,
    next_tag: u64,
    asked: BTreeMap<u64, Asked>,
    /// When operations may be sent again.
    resume_at: Time,
    /// When this thread began to wait for the present server: for a connection, or for any answer.
    waits_since: Option<Time>,
    /// Why the last server rejected this program, until another one serves it.
    refusal: Option<Arc<str>>,
}

impl Relay {
    pub(crate) fn new(conns: Conns, clock: Clock, orders: Receiver<Command>) -> Relay {
        let mut servers: Vec<NodeId> = conns.context.roster().servers().collect();
        // Programs spread over the servers.
        let first = rand::random_range(0..servers.len());
        servers.rotate_left(first);
        Relay {
            conns,
            clock,
            orders,
            servers,
            connection: None,
            is_rejected: false,
            next_tag: 1,
            asked: BTreeMap::new(),
            resume_at: Time::default(),
            waits_since: None,
            refusal: None,
        }
    }

    pub(crate) fn run(mut self, mut poll: Poll) {
        let mut events = Events::with_capacity(64);
        let mut received = Vec::new();
        while self.step(&mut poll, &mut events, &mut received) {}
    }

    /// Waits, then runs one turn of the loop. Returns `false` to stop.
    fn step(&mut self, poll: &mut Poll, events: &mut Events, received: &mut Vec<Item>) -> bool {
        // Connections that broke at the end of the last turn cause no event.
        let timeout = if received.is_empty() { self.timeout() } else { Duration::ZERO };
        if let Err(e) = poll.poll(events, Some(timeout))
            && e.kind() != io::ErrorKind::Interrupted
        {
            log::error!("the thread of the bank's client cannot poll: {e}");
            return false;
        }
        let now = self.clock.now();
        events.iter().filter(|e| e.token() != WAKER).for_each(|event| self.conns.wake(event));
        self.conns.dial_resolved(now);
        self.connection = self.conns.dialled(self.servers[0]).or(self.connection);
        self.conns.receive(now, received);
        self.conns.close_silent_peers(now, &self.servers[..1], received);
        for item in std::mem::take(received) {
            self.take(item);
        }
        if !self.obey() {
            return false;
        }
        if !self.give_up_silent(now, received) {
            self.send(now);
        }
        self.conns.flush(received);
        true
    }

    fn timeout(&self) -> Duration {
        if self.conns.has_more() {
            return Duration::ZERO;
        }
        let longest = Duration::from_secs(1);
        if self.asked.values().all(|asked| asked.is_sent) {
            return longest;
        }
        let now = self.clock.now();
        let redial = self.conns.redial_due(&self.servers[..1]).unwrap_or(now + BUSY_PAUSE);
        until(now, redial.max(self.resume_at)).min(longest)
    }

    fn take(&mut self, item: Item) {
        if self.connection != Some(item.token) {
            return;
        }
        match item.received {
            Received::CallAnswer(CallAnswer { tag, result }) => {
                self.refusal = None;
                if !matches!(result, CallResult::Busy) {
                    self.waits_since = None;
                }
                self.answered(tag, result);
            }
            Received::Reject(why) => {
                (self.refusal, self.is_rejected) = (Some(why.into()), true);
                // A server says this before it reads any operation.
                self.asked.values_mut().for_each(|asked| asked.is_sent = false);
            }
            Received::Closed => self.lost(),
            _ => {}
        }
    }

    fn answered(&mut self, tag: u64, result: CallResult) {
        match result {
            CallResult::Done(outcome, trouble) => self.reply(tag, outcome, trouble, None),
            CallResult::Denied(why) => self.reply(tag, Outcome::Unknown, None, Some(why)),
            CallResult::Busy => {
                self.resume_at = self.clock.now() + BUSY_PAUSE;
                self.asked.entry(tag).and_modify(|asked| asked.is_sent = false);
            }
        }
    }

    /// Turns to the next server. Operations that moved no money are sent there again.
    fn lost(&mut self) {
        (self.connection, self.is_rejected, self.waits_since) = (None, false, None);
        self.servers.rotate_left(1);
        let (most, shards) = (self.servers.len(), self.conns.context.topology.clusters);
        let mut ended = Vec::new();
        for (tag, asked) in &mut self.asked {
            let moves_money = !asked.op.transfers().is_empty();
            asked.failures += 1;
            match std::mem::take(&mut asked.is_sent) {
                true if moves_money => ended.push((*tag, Outcome::Unknown)),
                _ if asked.failures >= most => ended.push((*tag, unreached(&asked.op, shards))),
                _ => {}
            }
        }
        for (tag, outcome) in ended {
            self.reply(tag, outcome, None, None);
        }
    }

    fn reply(&mut self, tag: u64, outcome: Outcome, trouble: Option<Reason>, denied: Option<String>) {
        let Some(Asked { number, to, .. }) = self.asked.remove(&tag) else { return };
        let refusal = self.refusal.clone().filter(|_| super::is_unreached(&outcome));
        // The caller may have stopped waiting.
        let _ = to.send(Reply { number, outcome, refusal, trouble, denied });
    }

    fn obey(&mut self) -> bool {
        loop {
            match self.orders.try_recv() {
                Ok(Command::Ask { ops, to }) => {
                    for (number, op) in ops {
                        let asked = Asked { number, op, to: to.clone(), is_sent: false, failures: 0 };
                        self.asked.insert(self.next_tag, asked);
                        self.next_tag += 1;
                    }
                }
                // Rows of a set file, and hints for them, need a coordinator.
                Ok(Command::Rows { .. } | Command::DieAfter(_) | Command::Op(_) | Command::Hints(_)) => {}
                Err(TryRecvError::Empty) => return true,
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// The connection, if the server at its end takes operations.
    fn open_connection(&self) -> Option<usize> {
        self.connection.filter(|token| !self.is_rejected && self.conns.is_usable(*token))
    }

    /// Turns to another server if the present one cannot be reached, or leaves everything
    /// unanswered. Returns whether it does.
    fn give_up_silent(&mut self, now: Time, received: &mut Vec<Item>) -> bool {
        if self.asked.is_empty() {
            self.waits_since = None;
            return false;
        }
        let patience = match self.open_connection() {
            Some(_) => ANSWER_PATIENCE,
            None => self.conns.context.timeouts.unreachable(),
        };
        if now.since(*self.waits_since.get_or_insert(now)) < patience {
            return false;
        }
        match self.conns.dialled(self.servers[0]) {
            Some(token) => self.conns.close(token, "it does not answer", received),
            // Its name has no address, for example.
            None => self.lost(),
        }
        self.waits_since = None;
        true
    }

    /// Sends what waits, or dials if there is no connection.
    fn send(&mut self, now: Time) {
        if now < self.resume_at || self.asked.values().all(|asked| asked.is_sent) {
            return;
        }
        self.connection = self.conns.dial(now, self.servers[0], Opener::Client);
        let Some(token) = self.open_connection() else { return };
        for (tag, asked) in self.asked.iter_mut().filter(|(_, asked)| !asked.is_sent) {
            asked.is_sent = self.conns.send(token, kind::CALL, &Call { tag: *tag, op: asked.op.clone() });
            if !asked.is_sent {
                // The buffer is full. An answer or the end of the pause brings the next attempt.
                self.resume_at = now + BUSY_PAUSE;
                break;
            }
        }
    }
}

/// The outcome of an operation that no server has received.
fn unreached(op: &Op, shards: u16) -> Outcome {
    match op {
        // An earlier copy may be under way.
        Op::Named { .. } | Op::Keyed { .. } | Op::Bundle { id: Some(_), .. } => Outcome::Unknown,
        Op::Lookup(_) => Outcome::NoAnswer,
        Op::Confirm { .. } => Outcome::Confirmed(vec![Reach::NoQuorum; shards.into()]),
        Op::Settle => Outcome::Settled,
        _ => Outcome::Aborted(Reason::NoQuorum),
    }
}
