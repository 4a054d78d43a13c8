//! Everything that the library needs from the world around it: a way to a gateway, clocks, and
//! random numbers. Programs use a [`Relay`], and the simulator has a transport of its own.

use std::time::{Duration, Instant, SystemTime};

use crossbeam::channel::Receiver;

use crate::base::clock::Clock;
use crate::base::config::Timeouts;
use crate::base::types::Time;
use crate::client::relay::{Relay, Reply, ReplyTo};
use crate::two_phase::Op;

pub(crate) trait Transport: Send + Sync {
    /// Submits operations. Each gets one reply, under the number that comes with it. A caller that
    /// has nothing to do before `idle_until` or the next reply may get control back only then.
    fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplyTo, idle_until: Option<Instant>);

    /// Waits for the next replies. Returns `None` at `until`, or if none can come any more.
    fn receive(&self, replies: &Receiver<Vec<Reply>>, until: Instant) -> Option<Vec<Reply>>;

    /// The timeouts of the gateway. After a change of the gateway, the first caller waits up to
    /// `timeout` for those of the next one.
    fn gateway_timeouts(&self, timeout: Duration) -> Timeouts;

    /// Whether the transport has failed for good.
    fn has_ended(&self) -> bool;

    /// The time for deadlines. It stands still while the machine sleeps.
    fn now(&self) -> Instant;

    /// A time that goes on while the machine sleeps, as that of the bank's sessions does.
    fn uptime(&self) -> Time;

    fn wall_time(&self) -> SystemTime;

    fn random(&self) -> u128;
}

/// The transport of a program.
pub(super) struct Network {
    pub relay: Relay,
    pub clock: Clock,
}

impl Transport for Network {
    fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplyTo, idle_until: Option<Instant>) {
        match idle_until {
            Some(until) => self.relay.submit_and_help(ops, to, until),
            None => self.relay.submit(ops, to),
        }
    }

    fn receive(&self, replies: &Receiver<Vec<Reply>>, until: Instant) -> Option<Vec<Reply>> {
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
