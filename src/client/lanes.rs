//! Spreads the payments of a busy program over the gateways, so that throughput grows with the
//! number of shards. A *payment* is a request of named accounts that moves money.
//!
//! A *lane* is an additional [`Relay`], connected to a follower of one shard. It sends the first
//! attempts of the payments that belong to this shard's accounts. A call with fewer than
//! [`DIVIDED_PAYMENTS`] is not divided, so a lane also gets payments of other shards. Everything
//! else goes through the main relay, which may use any server: reads, ordered calls, retries, and
//! the payments of a lane that is not ready.
//!
//! The gateways report splits to their lanes. A child shard that is missing from the program's
//! configuration file shares the lane of its parent.
//!
//! A request may overtake the outcome of an earlier request that went through another gateway (T3),
//! and meet its lock. The library then retries the request. With exclusive locks that would be the
//! usual case, so a bank with exclusive locks gets no lanes.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crossbeam::channel::unbounded;
use parking_lot::Mutex;

use super::config_file::ClusterConfig;
use super::config_reload::ReloadedConfig;
use super::relay::{Relay, ReplySender, shuffled_servers};
use crate::base::config::BucketMap;
use crate::base::config::rules::Locks;
use crate::base::types::ShardId;
use crate::calls::Op;
use crate::calls::request::owner_home;
use crate::net::context::Context;

/// Lanes are used once at least this many payments are in progress.
const BUSY_PAYMENTS: usize = 128;
/// A call with at least this many payments is divided among the lanes. A smaller call takes the
/// lane of its first payment.
const DIVIDED_PAYMENTS: usize = 1024;
/// The interval between attempts to connect a lane that is not ready.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Lane {
    /// Started on first use. `None` if the relay's thread could not be started.
    relay: OnceLock<Option<Relay>>,
    /// When the relay was last requested to connect.
    last_connect_request: Mutex<Option<Instant>>,
}

pub(super) struct Lanes {
    context: Context,
    map: Mutex<BucketMap>,
    file: Option<Arc<ReloadedConfig>>,
    /// The lanes, indexed by shard. Empty if the bank has exclusive locks.
    all: Vec<Lane>,
    /// The number of payments in all current [`PaymentCall`]s.
    in_progress: AtomicUsize,
    /// When a call that used lanes last sent payments or ended.
    last_used: Mutex<Option<Instant>>,
}

/// A call that consists only of payments. They are included in `Lanes::in_progress` until this
/// value is dropped.
pub(super) struct PaymentCall<'a> {
    lanes: &'a Lanes,
    count: usize,
    uses_lanes: Cell<bool>,
}

impl Lanes {
    pub(super) fn new(config: &ClusterConfig, file: Option<Arc<ReloadedConfig>>) -> Lanes {
        let context = config.context.clone();
        let all = if config.settings.locks == Locks::Exclusive {
            Vec::new()
        } else {
            context.roster().shards().map(|_| Lane::default()).collect()
        };
        Lanes {
            map: Mutex::new(context.topology.placement().founding_map()),
            context,
            file,
            all,
            in_progress: AtomicUsize::new(0),
            last_used: Mutex::new(None),
        }
    }

    /// Registers a call of `count` payments. Returns `None` if there are no lanes.
    pub(super) fn begin(&self, count: usize) -> Option<PaymentCall<'_>> {
        if self.all.is_empty() {
            return None;
        }
        self.in_progress.fetch_add(count, Ordering::Relaxed);
        Some(PaymentCall { lanes: self, count, uses_lanes: Cell::new(false) })
    }

    pub(super) fn note_use(&self) {
        *self.last_used.lock() = Some(Instant::now());
    }

    /// Whether a call that started at `began` may have met the lock of an earlier call of this
    /// program. If the earlier call's gateway does not release such a lock, a recoverer does (T4).
    pub(super) fn may_have_overtaken(&self, began: Instant) -> bool {
        let lock_time = self.context.timeouts.in_doubt() + self.context.timeouts.unreachable();
        self.last_used.lock().is_some_and(|used| used.min(began).elapsed() < lock_time)
    }

    /// Returns the relay of the lane to `shard` if it is ready. Otherwise makes the lane connect,
    /// for later calls.
    fn ready_relay(&self, shard: ShardId) -> Option<&Relay> {
        let lane = &self.all[shard.index()];
        let start = || {
            let mut servers = shuffled_servers(&self.context);
            servers.retain(|server| self.context.roster().shard_of(*server) == shard);
            Relay::spawn(&self.context, servers, self.file.clone(), true).ok()
        };
        let relay = lane.relay.get_or_init(start).as_ref()?;
        relay.add_cuts_to(&mut self.map.lock());
        if relay.is_suitable() {
            return Some(relay);
        }
        let mut asked = lane.last_connect_request.lock();
        if asked.is_none_or(|at| at.elapsed() >= CONNECT_INTERVAL) {
            *asked = Some(Instant::now());
            relay.submit(vec![(0, Op::AwaitIdle)], &unbounded().0);
        }
        None
    }
}

impl PaymentCall<'_> {
    /// Submits the payments in `ops` to their lanes. Leaves in `ops` the payments that the main
    /// relay has to send.
    pub(super) fn divert(&self, ops: &mut Vec<(usize, Op)>, to: &ReplySender) {
        let lanes = self.lanes;
        if ops.is_empty() || lanes.in_progress.load(Ordering::Relaxed) < BUSY_PAYMENTS {
            return;
        }
        let map = lanes.map.lock().clone();
        let mut parts = vec![Vec::new(); lanes.all.len()];
        if self.count < DIVIDED_PAYMENTS || parts.len() == 1 {
            std::mem::swap(&mut parts[shard_of(&map, &ops[0].1).index()], ops);
        } else {
            for part in &mut parts {
                part.reserve(ops.len() * 5 / 4 / lanes.all.len());
            }
            for op in ops.drain(..) {
                parts[shard_of(&map, &op.1).index()].push(op);
            }
        }
        for (shard, part) in lanes.context.roster().shards().zip(parts).filter(|(_, part)| !part.is_empty()) {
            match lanes.ready_relay(shard) {
                Some(relay) => {
                    self.uses_lanes.set(true);
                    lanes.note_use();
                    relay.submit(part, to);
                }
                None => ops.extend(part),
            }
        }
        ops.sort_by_key(|(number, _)| *number);
    }
}

impl Drop for PaymentCall<'_> {
    fn drop(&mut self) {
        self.lanes.in_progress.fetch_sub(self.count, Ordering::Relaxed);
        if self.uses_lanes.get() {
            self.lanes.note_use();
        }
    }
}

pub(super) fn is_payment(op: &Op) -> bool {
    matches!(op, Op::Ledger { request, .. } if request.pays())
}

fn shard_of(map: &BucketMap, op: &Op) -> ShardId {
    let Op::Ledger { request, .. } = op else { unreachable!("lanes take only payments") };
    owner_home(map, request)
}
