//! The library's interface to its environment: a connection to a gateway, clocks, and random
//! numbers. Programs use a [`Relay`], and the simulator has its own transport.

use std::time::{Duration, Instant, SystemTime};

use crossbeam::channel::Receiver;

use crate::base::clock::Clock;
use crate::base::config::Timeouts;
use crate::base::types::Time;
use crate::calls::Op;
use crate::client::relay::{Relay, RelayReply, ReplySender};

pub(crate) trait Transport: Send + Sync {
    /// Submits operations, each with a number that the caller chooses. Each operation gets one
    /// reply on `to`, which carries that number. If `idle_until` is set, the caller has nothing
    /// else to do, and the call may block until that time or the next reply.
    fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplySender, idle_until: Option<Instant>);

    /// Waits for the next replies. Returns `None` at `until`, or if no more replies can arrive.
    fn receive(&self, replies: &Receiver<Vec<RelayReply>>, until: Instant) -> Option<Vec<RelayReply>>;

    /// Returns the timeouts of the current gateway. After a switch to another gateway, the first
    /// caller waits up to `timeout` for the new gateway's values.
    fn gateway_timeouts(&self, timeout: Duration) -> Timeouts;

    /// Whether the transport has failed permanently.
    fn has_ended(&self) -> bool;

    /// The monotonic time for deadlines. It does not advance while the machine is suspended.
    fn now(&self) -> Instant;

    /// A monotonic time that also advances while the machine is suspended, as the idle timers of
    /// the bank's sessions do.
    fn uptime(&self) -> Time;

    fn wall_time(&self) -> SystemTime;

    fn random(&self) -> u128;
}

/// The transport of a real program: a relay, and the system's clocks and random numbers.
pub(super) struct RelayTransport {
    pub relay: Relay,
    pub clock: Clock,
}

impl Transport for RelayTransport {
    fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplySender, idle_until: Option<Instant>) {
        match idle_until {
            Some(until) => self.relay.submit_and_run_loop(ops, to, until),
            None => self.relay.submit(ops, to),
        }
    }

    fn receive(&self, replies: &Receiver<Vec<RelayReply>>, until: Instant) -> Option<Vec<RelayReply>> {
        replies.recv_deadline(until).ok()
    }

    fn gateway_timeouts(&self, timeout: Duration) -> Timeouts {
        self.relay.gateway_timeouts(timeout)
    }

    fn has_ended(&self) -> bool {
        self.relay.has_ended()
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn uptime(&self) -> Time {
        self.clock.now()
    }

    fn wall_time(&self) -> SystemTime {
        SystemTime::now()
    }

    fn random(&self) -> u128 {
        rand::random()
    }
}
