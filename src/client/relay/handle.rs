//! The callers' side of a relay, and the thread that runs its loop.
//!
//! Passing a single call to another thread and back costs more than sending it. The relay's thread
//! therefore *lends* its loop out when it is idle. A caller that finds the loop free runs it until
//! its own reply has arrived. This makes single requests about a quarter faster.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError, unbounded};
use parking_lot::Mutex;

use super::{GatewayInfo, RelayLoop, RelayReply, ReplySender, Submission, shuffled_servers};
use crate::base::config::{BucketMap, Timeouts};
use crate::base::types::NodeId;
use crate::calls::Op;
use crate::client::config_reload::ReloadedConfig;
use crate::client::relay::links::Links;
use crate::net::client_loop::{ClientThread, Poller};
use crate::net::context::Context;

/// The relay's thread takes a lent loop back after this time, so that it notices a broken
/// connection.
const LOAN_DURATION: Duration = Duration::from_millis(500);

/// A handle for a relay. Dropping it stops the thread, and the gateway finishes the transactions in
/// progress.
pub struct Relay {
    thread: ClientThread<Submission>,
    /// The loop, while it is lent out. A caller holds the mutex while it runs the loop.
    lent: Arc<Mutex<Option<RelayDriver>>>,
    gateway_info: Arc<Mutex<GatewayInfo>>,
}

/// The relay's loop, with everything that a thread needs to run it.
struct RelayDriver {
    relay: RelayLoop,
    poller: Poller<Links>,
    batches: Receiver<Submission>,
}

impl RelayDriver {
    fn turn(&mut self, max_wait: Duration) -> Option<()> {
        self.relay.turn(&mut self.poller, &self.batches, max_wait)
    }

    fn has_work(&self) -> bool {
        !self.relay.is_idle()
            || self.relay.probe.as_ref().is_some_and(|(until, _)| self.poller.now() < *until)
    }

    /// Runs the loop whenever no caller does, until the handle is dropped.
    fn run(mut self, lent: &Mutex<Option<RelayDriver>>) -> Option<()> {
        loop {
            // Discard an earlier wake-up, which would end the next loan at once. The following turn
            // does the work that it announced.
            std::thread::park_timeout(Duration::ZERO);
            self.turn(Duration::MAX)?;
            if !self.has_work() {
                self.relay.is_lent = true;
                *lent.lock() = Some(self);
                std::thread::park_timeout(LOAN_DURATION);
                self = lent.lock().take()?;
                self.relay.is_lent = false;
            }
        }
    }
}

impl Relay {
    /// Starts a relay that tries the servers in random order, so that programs spread over them.
    pub fn start(context: &Context) -> io::Result<Relay> {
        Relay::start_at(context, shuffled_servers(context))
    }

    /// Starts a relay that tries `servers` in the given order.
    pub fn start_at(context: &Context, servers: Vec<NodeId>) -> io::Result<Relay> {
        Relay::spawn(context, servers, None, false)
    }

    /// Like [`Relay::start_at`]. Whenever a server fails, the relay reloads the addresses from
    /// `file`. `is_lane` makes the relay a [lane](crate::client::lanes).
    pub(in crate::client) fn spawn(
        context: &Context,
        servers: Vec<NodeId>,
        file: Option<Arc<ReloadedConfig>>,
        is_lane: bool,
    ) -> io::Result<Relay> {
        let gateway_info = GatewayInfo::shared(context);
        let lent = Arc::new(Mutex::new(None));
        let shared = (gateway_info.clone(), lent.clone());
        let run = move |poller, conns, batches| {
            let (gateway_info, lent) = shared;
            let relay = RelayLoop { file, gateway_info, is_lane, ..RelayLoop::new(conns, servers) };
            RelayDriver { relay, poller, batches }.run(&lent);
        };
        ClientThread::spawn("relay", context.clone(), run).map(|thread| Relay { thread, lent, gateway_info })
    }

    /// Returns the timeouts of the current gateway. After a switch to another gateway, the first
    /// caller waits up to `max_wait` for the new gateway's values.
    pub(in crate::client) fn gateway_timeouts(&self, max_wait: Duration) -> Timeouts {
        if std::mem::take(&mut self.gateway_info.lock().is_outdated) {
            // Any call will do: the relay pings a new gateway first, and the answer carries the
            // timeouts.
            let _ = self.ask(Op::AwaitIdle, max_wait);
        }
        self.gateway_info.lock().timeouts
    }

    /// Whether this lane has a gateway that should get payments.
    pub(in crate::client) fn is_suitable(&self) -> bool {
        self.gateway_info.lock().suitable_until.is_some_and(|until| Instant::now() < until)
            && !self.has_ended()
    }

    /// Adds the cuts that this lane's gateway has reported to `map`.
    pub(in crate::client) fn add_cuts_to(&self, map: &mut BucketMap) {
        map.learn(&self.gateway_info.lock().cuts);
    }

    /// Submits operations, each with a number that the caller chooses. Each operation gets one
    /// reply on `to`, which carries that number.
    pub(crate) fn submit(&self, ops: Vec<(usize, Op)>, to: &ReplySender) {
        self.thread.send((ops, to.clone()));
    }

    /// Like [`Relay::submit`], but runs the loop on the caller's thread if it is lent out. The call
    /// may then block until the next reply, or until the time `until`.
    pub(in crate::client) fn submit_and_run_loop(
        &self,
        ops: Vec<(usize, Op)>,
        to: &ReplySender,
        until: Instant,
    ) {
        let mut lent = self.lent.try_lock();
        let Some(driver) = lent.as_deref_mut().and_then(Option::as_mut).filter(|driver| driver.relay.is_lent)
        else {
            return self.submit(ops, to);
        };
        self.thread.queue((ops, to.clone()));
        // The first turn detects a broken connection before it sends anything.
        let mut max_wait = Duration::ZERO;
        while driver.turn(max_wait).is_some() && to.is_empty() && driver.relay.gateway.is_ready {
            let Some(remaining) = until.checked_duration_since(Instant::now()) else { break };
            max_wait = remaining;
        }
        if driver.has_work() {
            // End the loan. Otherwise the next caller would take the loop again, and consume this
            // wake-up.
            driver.relay.is_lent = false;
            self.thread.wake();
        }
    }

    /// Submits one operation and waits for the reply.
    ///
    /// # Errors
    ///
    /// No reply arrived within `max_wait`, or the thread has ended.
    pub fn ask(&self, op: Op, max_wait: Duration) -> Result<RelayReply, RecvTimeoutError> {
        let (to, replies) = unbounded();
        self.thread.send((vec![(0, op)], to));
        replies.recv_timeout(max_wait).map(|mut replies| replies.remove(0))
    }

    /// Whether the thread has ended, which happens only after a failure.
    pub(in crate::client) fn has_ended(&self) -> bool {
        self.thread.has_ended()
    }
}

#[cfg(test)]
impl Relay {
    pub(super) fn is_lent(&self) -> bool {
        self.lent.lock().is_some()
    }
}
