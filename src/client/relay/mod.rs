//! The relay, a thread that passes the operations of a program to a server's *gateway*, which
//! coordinates the transactions.
//!
//! A program has no coordinator of its own. A coordinator writes to the logs of the shards, so a
//! program with one could prepare only the receiving half of a transfer, report it as committed,
//! and create money.
//!
//! The relay uses one gateway at a time, because a gateway sends the outcome of a transaction ahead
//! of the next request that needs the same accounts (T3). All calls of one *turn* (iteration) of
//! the loop are sent in one write, without waiting for earlier answers. A [lane](super::lanes)
//! leaves a gateway that leads its cluster. Apart from that, a relay switches to another server in
//! five cases:
//!
//! * The connection breaks.
//! * The server does not answer a ping. A new connection carries no call before its first ping is
//!   answered, so a server that hangs or rejects the program leaves no outcome unknown.
//! * The server is stopping.
//! * The server reports a sick disk (P6), unless the relay has left it before and has found no
//!   better one.
//! * The server cannot reach a shard, and the next server can. The relay finds that out by sending
//!   a *probe*, a copy of the failed call, to the next server. It does not switch without this
//!   evidence, because the current gateway may be the only one that knows that the program's
//!   session exists.
//!
//! A transaction that the previous gateway left unanswered has an *unknown* outcome (T8). The relay
//! does not retry it; its caller does.

mod handle;
mod links;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, Sender, TryRecvError};
use parking_lot::Mutex;
use rand::seq::SliceRandom;

use crate::base::codec::kind;
use crate::base::config::{Cut, Timeouts};
use crate::base::tagged::{PREFETCH_DISTANCE, Tagged};
use crate::base::types::{NodeId, Reason, Time};
use crate::base::vec_map::VecMap;
use crate::calls::failure::Failure;
use crate::calls::{Op, Outcome, Unserved, WriteOutcome};
use crate::client::config_reload::ReloadedConfig;
use crate::client::relay::links::{Links, Received, ReceivedItem};
use crate::net::call::named::{self, Stamped};
use crate::net::call::outcome::FrozenOutcome;
use crate::net::call::{Call, CallAnswer, CallId, CallResult};
use crate::net::client_loop::Poller;
use crate::net::context::Context;

pub use handle::Relay;

/// The number of calls in progress that a gateway accepts from its only client.
pub(super) const MAX_IN_FLIGHT: usize = 8192;

/// After a server answers `Busy`, the number of calls in flight does not grow for this long.
const BUSY_BACKOFF: Duration = Duration::from_millis(50);

/// The interval at which a lane that has calls checks whether its gateway is a leader.
const ROLE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a relay asks a slow gateway whether it is still slow.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a relay stays at a sick gateway after it has found no better one.
const LAST_RESORT_TIME: Duration = Duration::from_secs(300);

/// How often each server is tried before the waiting operations fail. The second attempt may be
/// unencrypted.
const ATTEMPTS_PER_SERVER: usize = 2;

/// How long an operation may wait to be sent, as a multiple of the timeout for unreachable servers.
pub(super) const MAX_WAIT_IN_TIMEOUTS: u32 = 4;

/// The interval at which the relay checks its timeouts while it has work.
const TICK: Duration = Duration::from_millis(10);
/// The interval at which the relay wakes up while it is idle.
const IDLE_TICK: Duration = Duration::from_secs(60);

/// The tag of a probe. The tags of other operations are higher.
const PROBE: u64 = 1;

/// The answer to one operation.
pub struct RelayReply {
    /// The caller's number for the operation.
    pub number: usize,
    pub outcome: Outcome,
    /// Why some server, not necessarily the current gateway, has rejected this program's
    /// connection. Only set if `outcome` suggests that a shard could not be reached.
    pub refusal: Option<String>,
    /// Why a shard cannot answer, if the outcome is unknown and the gateway knows the reason.
    pub obstacle: Option<Reason>,
    /// Why the user has no permission for the operation. If set, nothing was done, and `outcome` is
    /// meaningless.
    pub denied: Option<String>,
}

impl RelayReply {
    /// Converts the reply into the result of the attempt. Unless the operation was denied,
    /// `interpret` derives the result from `outcome` and `obstacle`.
    #[inline]
    pub(crate) fn into_result<T>(
        self,
        interpret: impl FnOnce(Outcome, Option<Reason>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        match self.denied {
            Some(why) => Err(CallResult::failure_of_denial(why)),
            None => interpret(self.outcome, self.obstacle),
        }
    }
}

/// The channel on which a caller receives its replies, in one list for each turn of the relay.
pub(crate) type ReplySender = Sender<Vec<RelayReply>>;

/// The operations that a caller submits, each with the caller's number for it, and the channel for
/// the replies.
type Submission = (Vec<(usize, Op)>, ReplySender);

/// Information about the current gateway, which the relay's loop shares with the callers.
struct GatewayInfo {
    /// The timeouts of the last gateway that answered a ping. Initially, the program's own
    /// timeouts.
    timeouts: Timeouts,
    /// Whether the relay has left the gateway that reported `timeouts`. The next gateway may use
    /// other values.
    is_outdated: bool,
    /// The time until which a [lane](super::lanes) may get payments. It is set when the gateway has
    /// recently answered that it is not a leader, or is the only server of its cluster.
    suitable_until: Option<Instant>,
    /// The cuts (splits of shards) that a lane's gateway has reported, limited to child shards
    /// whose addresses the program knows.
    cuts: Vec<Cut>,
}

impl GatewayInfo {
    fn shared(context: &Context) -> Arc<Mutex<GatewayInfo>> {
        Arc::new(Mutex::new(GatewayInfo {
            timeouts: context.timeouts,
            is_outdated: false,
            suitable_until: None,
            cuts: Vec::new(),
        }))
    }
}

/// The time for which a program with these timeouts lets a quick gateway be silent.
fn usual_patience(timeouts: &Timeouts) -> Duration {
    timeouts.unreachable().max(timeouts.election())
}

/// All servers of the bank in random order.
pub(crate) fn shuffled_servers(context: &Context) -> Vec<NodeId> {
    let mut servers: Vec<NodeId> = context.roster().servers().collect();
    servers.shuffle(&mut rand::rng());
    servers
}

/// Whether the outcome may be due to a shard that could not be reached.
fn suggests_unreachable_shard(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Write(WriteOutcome::Unknown) | Outcome::Unserved(Unserved::NoAnswer))
        || matches!(outcome.reason(), Some(Reason::NoQuorum | Reason::NoSession))
}

/// Whether it is safe to send `op` again after `outcome`. For a transaction, it is safe only if the
/// outcome is unknown and an id or a key identifies the transaction.
fn is_safe_to_retry(op: &Op, outcome: &Outcome) -> bool {
    !op.is_transaction() || op.is_identified() && outcome.is_unknown()
}

/// Returns the operation with which to probe the next server after `outcome`, or `None` if a probe
/// would not help or is unsafe.
fn probe_for(op: &Op, outcome: &Outcome) -> Option<Op> {
    match (op, outcome) {
        (Op::Sequence { calls, .. }, Outcome::Sequence(steps))
            if steps.first() == Some(&WriteOutcome::Unknown) =>
        {
            named::decode_calls(&calls.0)?.swap_remove(0).1.map(Op::from)
        }
        _ => (suggests_unreachable_shard(outcome) && is_safe_to_retry(op, outcome)).then(|| op.clone()),
    }
}

/// An operation that has no answer yet.
struct PendingOp {
    op: Op,
    /// When the relay queued the operation.
    since: Time,
    /// The caller's number for the operation, and its reply channel. `None` for a
    /// [replay](RelayLoop::decided).
    caller: Option<(usize, Arc<ReplySender>)>,
}

/// The relay's view of the server that it currently uses.
#[derive(Default)]
struct GatewayState {
    /// The last time at which the gateway answered, was pinged, or had no call to answer.
    silent_since: Time,
    /// Whether a ping was sent, and the gateway has answered nothing since.
    is_pinged: bool,
    /// Whether the gateway has answered its first ping.
    is_ready: bool,
    /// Set when the relay has decided to switch. The gateway gets no more calls, and has until this
    /// time to answer the transactions in progress.
    leave_by: Option<Time>,
    /// Until this time, the relay stays although the gateway is sick.
    stay_until: Time,
    /// Whether the gateway was slow so long ago that it gets only the usual patience.
    is_slowness_stale: bool,
    /// When a lane next queries the gateway's role.
    role_due: Time,
    /// Whether the gateway of a lane leads a cluster of several servers. The lane leaves such a
    /// gateway as soon as it has no calls.
    leads: bool,
}

struct RelayLoop {
    conns: Links,
    /// The servers in the order in which they are tried. The first is the gateway, and the second
    /// gets the probes.
    servers: Vec<NodeId>,
    gateway: GatewayState,
    gateway_info: Arc<Mutex<GatewayInfo>>,
    /// The time for which a gateway may be silent. A slow one asks for more than the program's own
    /// timeouts allow (P6).
    patience: Duration,
    last_ping: Time,
    /// The sick gateways that the relay has left since it last settled at one.
    left_as_sick: Vec<NodeId>,
    file: Option<Arc<ReloadedConfig>>,
    /// Whether the relay is a [lane](super::lanes), and therefore checks whether its gateway is a
    /// leader.
    is_lane: bool,
    /// Whether the loop is lent to callers; see `handle.rs`. A caller leaves new connections to the
    /// relay's thread, because connecting reads files, which may hang.
    is_lent: bool,
    /// Whether the addresses must be reloaded from `file` before the gateway is dialled.
    are_addresses_stale: bool,
    /// Whether the connection for `probe` has yet to be opened.
    is_probe_undialled: bool,
    /// The operations that wait to be sent. Replays come first.
    unsent: VecDeque<PendingOp>,
    sent: Tagged<PendingOp>,
    /// The number of replays in `sent`.
    sent_replays: usize,
    /// A lower bound on `since` for all operations in `unsent` and `sent`.
    oldest: Time,
    /// The limit that applies after the gateway has answered `Busy`: when it ends, and the number
    /// of calls that may be in flight until then, which is the number that the gateway had
    /// accepted.
    busy_limit: (Time, usize),
    /// The latest answered transactions with client-chosen ids, each with the time of its answer. A
    /// gateway that fails may not have sent their outcomes to the shards. The relay then *replays*
    /// them: it sends them again to the next gateway, which moves no money but releases their
    /// locks. Other calls wait for the replays, because those locks could abort them.
    decided: VecDeque<(Time, Op)>,
    /// The deadline and the operation of the latest probe.
    probe: Option<(Time, Op)>,
    /// The number of servers in a row that have failed while operations were waiting.
    failures: usize,
    /// The servers that have rejected this program and have not served it since, each with its
    /// reason.
    rejections: VecMap<NodeId, String>,
    /// The replies of this turn, grouped by reply channel.
    replies: Vec<(Arc<ReplySender>, Vec<RelayReply>)>,
}

impl RelayLoop {
    fn new(conns: Links, servers: Vec<NodeId>) -> RelayLoop {
        RelayLoop {
            gateway_info: GatewayInfo::shared(&conns.context),
            patience: usual_patience(&conns.context.timeouts),
            last_ping: Time::default(),
            left_as_sick: Vec::new(),
            file: None,
            is_lane: false,
            is_lent: false,
            are_addresses_stale: false,
            is_probe_undialled: false,
            conns,
            servers,
            gateway: GatewayState::default(),
            unsent: VecDeque::new(),
            oldest: Time::default(),
            sent: Tagged::new(),
            sent_replays: 0,
            busy_limit: (Time::default(), 0),
            decided: VecDeque::new(),
            probe: None,
            failures: 0,
            rejections: VecMap::new(),
            replies: Vec::new(),
        }
    }

    fn is_idle(&self) -> bool {
        self.unsent.is_empty() && self.sent.is_empty()
    }

    /// Waits up to `max_wait` for events, then runs one turn. Returns `None` if the loop has to
    /// stop.
    fn turn(
        &mut self,
        poller: &mut Poller<Links>,
        batches: &Receiver<Submission>,
        max_wait: Duration,
    ) -> Option<()> {
        let timeout = if self.is_idle() { IDLE_TICK } else { TICK };
        let (now, received) = poller.receive(&mut self.conns, timeout.min(max_wait))?;
        for event in received {
            self.on_received(now, event);
        }
        if self.is_idle() {
            self.gateway.silent_since = now;
            self.failures = 0;
            self.forget_old_slowness(now);
        }
        if self.must_leave(now) || self.gateway.leads && self.is_idle() {
            self.change_gateway(now);
        }
        self.give_up_unsent(now);
        self.deliver();
        loop {
            match batches.try_recv() {
                Ok((ops, to)) => {
                    let to = Arc::new(to);
                    let pending =
                        |(number, op)| PendingOp { op, since: now, caller: Some((number, to.clone())) };
                    self.unsent.extend(ops.into_iter().map(pending));
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return None,
            }
        }
        self.send(now);
        self.deliver();
        poller.flush(&mut self.conns);
        Some(())
    }

    /// Adds the new servers of this relay's clusters, and forgets the retired ones. The gateway
    /// stays until it fails, because it still answers what it has received.
    fn follow_roster(&mut self) {
        let roster = self.conns.context.roster();
        let gateway = self.servers[0];
        let probed = self.servers.get(1).copied();
        let shards = BTreeSet::from_iter(self.servers.iter().map(|server| roster.shard_of(*server)));

        self.servers.retain(|server| *server == gateway || !roster.is_retired(*server));
        for server in shuffled_servers(&self.conns.context) {
            let is_new =
                roster.lineups().get(roster.shard_of(server)).is_some() && !self.servers.contains(&server);
            if is_new && shards.contains(&roster.shard_of(server)) {
                self.servers.push(server);
            }
        }
        if self.servers.get(1).copied() != probed {
            self.probe = None;
        }
    }

    /// Whether the last gateway has asked for more patience than usual.
    fn is_gateway_slow(&self) -> bool {
        self.patience > usual_patience(&self.conns.context.timeouts)
    }

    /// Treats a gateway that was slow long ago like a new one. Its disk may have recovered since,
    /// and if it has not, no call is lost with it. The next gateway gets the old patience, because
    /// all disks may still be slow.
    fn forget_old_slowness(&mut self, now: Time) {
        if self.is_gateway_slow() && now.since(self.last_ping) >= self.patience {
            self.gateway.is_slowness_stale = true;
            self.gateway.is_ready = false;
            self.gateway.is_pinged = false;
        }
    }

    fn deliver(&mut self) {
        for (to, replies) in self.replies.drain(..) {
            // The caller may have stopped waiting.
            let _ = to.send(replies);
        }
    }

    fn on_received(&mut self, now: Time, item: ReceivedItem) {
        let server = item.server;
        match item.received {
            Received::Lineups(lineups) => {
                if self.conns.context.learn(&lineups) {
                    self.follow_roster();
                }
            }
            received if self.servers.get(1) == Some(&server) => {
                self.on_probe_event(now, item.token, received)
            }
            _ if server != self.servers[0] => {}
            Received::CallAnswer(answer) => self.on_answer(now, answer),
            Received::Stamps(stamps) => {
                for (index, (tag, stamp)) in stamps.iter().map(Stamped::get).enumerate() {
                    if let Some((later, _)) = stamps.get(index + PREFETCH_DISTANCE).map(Stamped::get) {
                        self.sent.prefetch(later);
                    }
                    self.on_answer(
                        now,
                        CallAnswer {
                            call: CallId::Op(tag),
                            result: CallResult::Done(FrozenOutcome::Stamped(stamp), None),
                        },
                    );
                }
            }
            Received::Reject(why) => _ = self.rejections.insert(server, why),
            Received::Closed => self.change_gateway(now),
            _ => {}
        }
    }

    #[inline(always)]
    fn on_answer(&mut self, now: Time, CallAnswer { call, result }: CallAnswer) {
        // Any answer shows that the gateway is alive. The ping itself may not have fitted into the
        // send buffer after many calls.
        self.gateway.silent_since = now;
        self.gateway.is_pinged = false;
        if call == CallId::Ping {
            self.on_ping_answer(now, &result);
        } else if let CallResult::Leads(leads, ref cuts) = result {
            let roster = self.conns.context.roster();
            self.gateway_info.lock().cuts =
                cuts.iter().copied().filter(|cut| roster.has_shard(cut.child)).collect();
            self.gateway.leads = leads && self.servers.len() > 1;
            self.gateway_info.lock().suitable_until =
                (!self.gateway.leads).then(|| Instant::now() + 3 * ROLE_INTERVAL);
        }
        let CallId::Op(tag) = call else { return };
        let Some(pending) = self.sent.remove(tag) else { return };
        self.sent_replays -= usize::from(pending.caller.is_none());
        match result {
            CallResult::Done(outcome, obstacle) => {
                let outcome = outcome.into_outcome_of(&pending.op);
                if let Some(probe) = probe_for(&pending.op, &outcome) {
                    self.begin_probe(now, &probe);
                }
                self.remember_for_replay(now, &pending, &outcome);
                self.reply(pending, outcome, obstacle, None);
            }
            CallResult::Denied(why) => self.fail(pending, Unserved::NoAnswer, Some(why)),
            CallResult::Version(..) | CallResult::Sick(..) | CallResult::Leads(..) => {
                self.fail(pending, Unserved::NoAnswer, None)
            }
            CallResult::Busy => {
                self.busy_limit = (now + BUSY_BACKOFF, self.sent.len());
                self.unsent.push_front(pending);
                // A server accepts a few calls from every client, unless it is stopping.
                if self.sent.is_empty() {
                    self.gateway.leave_by = Some(now);
                }
            }
        }
    }

    fn on_ping_answer(&mut self, now: Time, answer: &CallResult) {
        let own = self.conns.context.timeouts;
        self.gateway.is_ready = true;
        self.rejections.remove(&self.servers[0]);

        if matches!(answer, CallResult::Sick(..)) && now >= self.gateway.stay_until {
            if self.servers.len() > 1 && !self.left_as_sick.contains(&self.servers[0]) {
                self.left_as_sick.push(self.servers[0]);
                self.gateway.leave_by.get_or_insert(now + own.unreachable());
            }
            if self.gateway.leave_by.is_some() {
                return;
            }
            self.gateway.stay_until = now + LAST_RESORT_TIME;
        }

        let timeouts = match answer {
            CallResult::Version(_, timeouts) | CallResult::Sick(_, timeouts) => *timeouts,
            // The gateway denies this user everything, and each call will say so.
            _ => own,
        };
        self.failures = 0;
        self.left_as_sick.clear();
        self.gateway.is_slowness_stale = false;
        self.patience = own.unreachable().max(timeouts.election());
        let mut gateway_info = self.gateway_info.lock();
        gateway_info.timeouts = timeouts;
        gateway_info.is_outdated = false;
    }

    /// Adds a transaction to `decided` if its locks may still be held. Only outcomes for which the
    /// shards have recorded their votes qualify, so that a replay cannot change anything.
    fn remember_for_replay(&mut self, now: Time, pending: &PendingOp, outcome: &Outcome) {
        let has_votes = matches!(
            outcome,
            Outcome::Write(WriteOutcome::Committed | WriteOutcome::Aborted(Reason::InsufficientBalance))
        );
        if has_votes && pending.op.id().is_some() && pending.caller.is_some() {
            if self.decided.len() == MAX_IN_FLIGHT {
                self.decided.pop_front();
            }
            self.decided.push_back((now, pending.op.clone()));
        }
    }

    #[inline(always)]
    fn reply(
        &mut self,
        pending: PendingOp,
        outcome: Outcome,
        obstacle: Option<Reason>,
        denied: Option<String>,
    ) {
        let Some((number, to)) = pending.caller else { return };
        let refusal = if suggests_unreachable_shard(&outcome) {
            self.rejections.values().next().cloned()
        } else {
            None
        };
        let reply = RelayReply { number, outcome, refusal, obstacle, denied };
        match self.replies.last_mut() {
            Some((last, replies)) if Arc::ptr_eq(last, &to) => replies.push(reply),
            _ => self.replies.push((to, vec![reply])),
        }
    }

    fn fail(&mut self, pending: PendingOp, cause: Unserved, denied: Option<String>) {
        let outcome = pending.op.failed(cause);
        self.reply(pending, outcome, None, denied);
    }

    /// Prepares a probe of the next server with `op`, which has failed at the gateway.
    fn begin_probe(&mut self, now: Time, op: &Op) {
        let is_probing = self.probe.as_ref().is_some_and(|(until, _)| now < *until);
        if is_probing || self.gateway.leave_by.is_some() || self.servers.len() == 1 {
            return;
        }
        self.hang_up(self.servers[1]);
        if self.probe.is_some() {
            self.servers[1..].rotate_left(1);
        }
        self.probe = Some((now + self.conns.context.timeouts.unreachable(), op.clone()));
        self.is_probe_undialled = true;
    }

    fn on_probe_event(&mut self, now: Time, token: usize, received: Received) {
        let Some((until, op)) = self.probe.as_mut().filter(|(until, _)| now < *until) else { return };
        match received {
            Received::Established => _ = self.conns.send(token, kind::CALL, &<Call>::Ping),
            // Send the copy only after the ping is answered. A suspended server would execute it
            // when it resumes, however late that is.
            Received::CallAnswer(CallAnswer { call: CallId::Ping, .. }) => {
                self.conns.send(token, kind::CALL, &Call::Op { tag: PROBE, op: op.clone() });
            }
            Received::CallAnswer(CallAnswer { result: CallResult::Done(outcome, _), .. })
                if !suggests_unreachable_shard(&outcome.clone().into_outcome_of(op)) =>
            {
                self.gateway.leave_by = Some(now + self.conns.context.timeouts.unreachable());
            }
            Received::Stamps(_) => {
                self.gateway.leave_by = Some(now + self.conns.context.timeouts.unreachable())
            }
            Received::Closed => *until = now,
            _ => {}
        }
    }

    fn hang_up(&mut self, server: NodeId) {
        self.conns.close(server);
    }

    fn must_leave(&self, now: Time) -> bool {
        let GatewayState { silent_since, is_pinged, is_ready, leave_by, .. } = self.gateway;
        let patience = match self.gateway.is_slowness_stale {
            true => usual_patience(&self.conns.context.timeouts),
            false => self.patience,
        };
        let is_silent = now.since(silent_since) >= patience;
        let has_transactions = || self.sent.iter().any(|pending| pending.op.is_transaction());
        is_silent && (is_pinged || !is_ready) || leave_by.is_some_and(|by| now >= by || !has_transactions())
    }

    /// Switches to the next server. Unanswered transactions get an unknown outcome, and other
    /// unanswered operations are sent to that server again. Recently answered transactions are
    /// queued as replays.
    fn change_gateway(&mut self, now: Time) {
        self.hang_up(self.servers[0]);
        self.servers.rotate_left(1);
        if !self.conns.context.lineups.is_empty() {
            self.follow_roster();
        }
        self.gateway_info.lock().is_outdated |= self.gateway.is_ready;
        self.gateway_info.lock().suitable_until = None;
        self.are_addresses_stale = true;
        self.gateway = GatewayState { silent_since: now, ..GatewayState::default() };
        self.probe = None;
        self.sent_replays = 0;
        for pending in self.sent.take_all() {
            match pending.caller {
                None => self.unsent.push_front(pending),
                Some(_) if pending.op.is_transaction() => self.fail(pending, Unserved::NoAnswer, None),
                Some(_) => self.unsent.push_back(pending),
            }
        }
        // Replay only recent transactions. The recoverers have had time to release the locks of
        // older ones (T4).
        let recovery =
            self.gateway_info.lock().timeouts.in_doubt() + self.conns.context.timeouts.unreachable() * 2;
        for (_, op) in self.decided.drain(..).filter(|(at, _)| now.since(*at) < recovery) {
            self.unsent.push_front(PendingOp { op, since: now, caller: None });
        }
        self.failures += 1;
    }

    /// Fails all unsent operations if no server can be reached, and otherwise those that have
    /// waited too long. This machine may have been suspended meanwhile, and the bank may have
    /// forgotten their idempotency keys (B4).
    fn give_up_unsent(&mut self, now: Time) {
        let all_servers_failed = self.failures > ATTEMPTS_PER_SERVER * self.servers.len();
        if all_servers_failed {
            self.failures = 0;
        }
        let max_wait = self.conns.context.timeouts.unreachable() * MAX_WAIT_IN_TIMEOUTS;
        // Avoid the scan: thousands of operations may wait, and a busy relay runs thousands of
        // turns a second.
        if !all_servers_failed && now.since(self.oldest) < max_wait {
            return;
        }
        for pending in std::mem::take(&mut self.unsent) {
            if all_servers_failed || now.since(pending.since) >= max_wait {
                let outcome = pending.op.outcome_if_unsent();
                self.reply(pending, outcome, None, None);
            } else {
                self.unsent.push_back(pending);
            }
        }
        // Include the sent operations, because they may return to `unsent`.
        let all = self.unsent.iter().chain(self.sent.iter());
        self.oldest = all.map(|pending| pending.since).min().unwrap_or(now);
    }

    /// Dials the gateway and the server to probe, pings the gateway, and sends the waiting calls.
    /// Each step is taken only if it is due.
    fn send(&mut self, now: Time) {
        if !self.is_lent && std::mem::take(&mut self.is_probe_undialled) && self.probe.is_some() {
            self.conns.dial(now, self.servers[1]);
        }
        if self.is_lane && (!self.gateway.is_ready || self.gateway.leave_by.is_some()) {
            self.return_payments();
        }
        if self.is_idle() || self.is_lent && !self.gateway.is_ready {
            return;
        }
        if let Some(file) = &self.file
            && std::mem::take(&mut self.are_addresses_stale)
        {
            let mut context = self.conns.context.clone();
            file.update(&mut context);
            self.conns.update_servers(context);
            self.follow_roster();
        }
        let Some(token) = self.conns.dial(now, self.servers[0]) else { return };
        let is_ping_due = self.is_gateway_slow() && now.since(self.last_ping) >= PING_INTERVAL;
        let gateway = &mut self.gateway;
        let is_quiet = now.since(gateway.silent_since) >= self.conns.context.timeouts.election();
        if !gateway.is_pinged && (is_quiet || is_ping_due || !gateway.is_ready) {
            self.conns.send(token, kind::CALL, &<Call>::Ping);
            self.last_ping = now;
            gateway.is_pinged = true;
            gateway.silent_since = now;
        }
        if !gateway.is_ready || gateway.leave_by.is_some() {
            return;
        }
        if self.is_lane && gateway.role_due <= now && self.conns.send(token, kind::CALL, &<Call>::Role) {
            gateway.role_due = now + ROLE_INTERVAL;
        }
        while self.sent.len() < self.window(now)
            && let Some(next) = self.unsent.front()
            && (next.caller.is_none() || self.sent_replays == 0)
        {
            let is_sent = match next.op {
                Op::Ledger { .. } => self.send_named(now, token),
                _ => self.send_next(token),
            };
            if !is_sent {
                break;
            }
        }
    }

    /// Answers the payments that wait in a lane with `Skipped`. Their callers resubmit them through
    /// the main relay.
    fn return_payments(&mut self) {
        self.gateway_info.lock().suitable_until = None;
        let (payments, others): (VecDeque<_>, _) =
            self.unsent.drain(..).partition(|next| next.op.is_transaction());
        self.unsent = others;
        for pending in payments {
            self.fail(pending, Unserved::Skipped, None);
        }
    }

    /// The number of calls that may be in progress.
    fn window(&self, now: Time) -> usize {
        let (until, accepted) = self.busy_limit;
        if now < until { accepted } else { MAX_IN_FLIGHT }
    }

    /// Sends the first unsent operation. Returns `false` if the connection's send buffer is full.
    fn send_next(&mut self, token: usize) -> bool {
        let tag = self.sent.next_tag();
        let is_sent =
            |next: &mut PendingOp| self.conns.send(token, kind::CALL, &Call::Op { tag, op: &next.op });
        let Some(next) = self.unsent.pop_front_if(is_sent) else { return false };
        self.sent_replays += usize::from(next.caller.is_none());
        self.sent.insert(next);
        true
    }

    /// Like `send_next`, but fills one frame with transactions of named accounts. These are never
    /// replays.
    fn send_named(&mut self, now: Time, token: usize) -> bool {
        let window = self.window(now);
        self.conns.send_with(token, kind::NAMED_CALLS, |out| {
            let start = out.len();
            while self.sent.len() < window
                && let Some(PendingOp { op: Op::Ledger { request, .. }, .. }) = self.unsent.front()
                && named::put_call(out, start, self.sent.next_tag(), request)
                && let Some(next) = self.unsent.pop_front()
            {
                self.sent.insert(next);
            }
        })
    }
}

#[cfg(test)]
mod tests;
