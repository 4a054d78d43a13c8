//! Spreads the payments of a busy program over the gateways, so that more shards carry more.
//!
//! A *lane* is a further relay, to a follower of one shard. It takes the first attempts of the
//! payments that belong to this shard's accounts. Everything else goes through the main relay,
//! which may use any server: reads, ordered calls, retries, and the payments of a lane that is not
//! ready.
//!
//! The gateways tell their lanes of splits. A child that the program's file lacks shares the lane
//! of its parent.
//!
//! A request may overtake the outcome of an earlier one that took another gateway (T3), and meet
//! its lock. The library then repeats it. With exclusive locks that would be the usual case, so
//! such a bank gets no lanes.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crossbeam::channel::unbounded;
use parking_lot::Mutex;

use super::ClusterConfig;
use super::config_reload::ReloadedConfig;
use super::relay::{Relay, ReplyTo, shuffled_servers};
use crate::base::config::BucketMap;
use crate::base::config::rules::Locks;
use crate::base::types::ShardId;
use crate::net::connections::Context;
use crate::two_phase::Op;
use crate::two_phase::named::owner_home;

/// The number of payments in progress from which a program is busy.
const BUSY_PAYMENTS: usize = 128;
/// A call of so many payments is divided. A smaller one takes the lane of its first payment.
const DIVIDED_PAYMENTS: usize = 1024;
/// How often a lane that is not ready is asked to connect.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Lane {
    /// `None` if its thread could not be started.
    relay: OnceLock<Option<Relay>>,
    asked: Mutex<Option<Instant>>,
}

pub(super) struct Lanes {
    context: Context,
    map: Mutex<BucketMap>,
    file: Option<Arc<ReloadedConfig>>,
    /// By shard.
    all: Vec<Lane>,
    in_progress: AtomicUsize,
    /// When a call that used lanes last sent payments or ended.
    used: Mutex<Option<Instant>>,
}

/// A call that has only payments. They count as in progress until this is dropped.
pub(super) struct Payments<'a> {
    lanes: &'a Lanes,
    count: usize,
    uses_lanes: Cell<bool>,
}

impl Lanes {
    pub(super) fn new(config: &ClusterConfig, file: Option<Arc<ReloadedConfig>>) -> Lanes {
        let context = config.context.clone();
        let shards = context.roster().shards().filter(|_| config.settings.locks != Locks::Exclusive);
        let all = shards.map(|_| Lane::default()).collect();
        Lanes {
            map: Mutex::new(context.topology.placement().founding_map()),
            context,
            file,
            all,
            in_progress: AtomicUsize::new(0),
            used: Mutex::new(None),
        }
    }

    /// Begins a call, if lanes may take its operations.
    pub(super) fn begin<'o>(&self, mut ops: impl ExactSizeIterator<Item = &'o Op>) -> Option<Payments<'_>> {
        let count = ops.len();
        let pays = |op: &Op| matches!(op, Op::Ledger { request, .. } if request.kind().pays());
        (!self.all.is_empty() && ops.all(pays)).then(|| {
            self.in_progress.fetch_add(count, Ordering::Relaxed);
            Payments { lanes: self, count, uses_lanes: Cell::new(false) }
        })
    }

    pub(super) fn note_use(&self) {
        *self.used.lock() = Some(Instant::now());
    }

    /// Whether a call that began then may have met the lock of an earlier call of this program. A
    /// recoverer ends such a lock if its gateway does not (T4).
    pub(super) fn may_have_overtaken(&self, began: Instant) -> bool {
        let lock_time = self.context.timeouts.in_doubt() + self.context.timeouts.unreachable();
        self.used.lock().is_some_and(|used| used.min(began).elapsed() < lock_time)
    }

    /// The relay of a lane, if it is ready. Otherwise the lane gets ready for later calls.
    fn ready(&self, shard: ShardId) -> Option<&Relay> {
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
        let mut asked = lane.asked.lock();
        if asked.is_none_or(|at| at.elapsed() >= CONNECT_INTERVAL) {
            *asked = Some(Instant::now());
            relay.submit(vec![(0, Op::Settle)], &unbounded().0);
        }
        None
    }
}

impl Payments<'_> {
    /// Passes payments to their lanes, and leaves those that the main relay has to send.
    pub(super) fn divert(&self, ops: &mut Vec<(usize, Op)>, to: &ReplyTo) {
        let lanes = self.lanes;
        if ops.is_empty() || lanes.in_progress.load(Ordering::Relaxed) < BUSY_PAYMENTS {
            return;
        }
        let map = lanes.map.lock().clone();
        let mut parts = vec![Vec::new(); lanes.all.len()];
        if self.count < DIVIDED_PAYMENTS || parts.len() == 1 {
            std::mem::swap(&mut parts[shard_of(&map, &ops[0].1).index()], ops);
        } else {
            for op in ops.drain(..) {
                parts[shard_of(&map, &op.1).index()].push(op);
            }
        }
        for (shard, part) in lanes.context.roster().shards().zip(parts).filter(|(_, part)| !part.is_empty()) {
            match lanes.ready(shard) {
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

impl Drop for Payments<'_> {
    fn drop(&mut self) {
        self.lanes.in_progress.fetch_sub(self.count, Ordering::Relaxed);
        if self.uses_lanes.get() {
            self.lanes.note_use();
        }
    }
}

fn shard_of(map: &BucketMap, op: &Op) -> ShardId {
    let Op::Ledger { request, .. } = op else { unreachable!("lanes take only payments") };
    owner_home(map, request)
}
