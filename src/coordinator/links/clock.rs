//! The coordinator's estimate of a shard's time, on which the time limit of an attempt with an
//! idempotency key is based (B4).

use std::time::Duration;

use crate::bank::command::ShardTime;
use crate::base::config::Limits;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;

/// Limits on the age of the coordinator's reading of a shard's time. They are fractions of the time
/// for which an attempt is valid, which is ten minutes by default.
pub(crate) struct ClockAges {
    /// The maximum age of a reading on which an attempt's time limit is based, and of a request
    /// that gets such a limit. A quarter leaves the attempt most of its time, and keeps the limit
    /// well within the extra time for which shards remember keys (B4).
    pub usable: Duration,
    /// At this age the coordinator requests a new reading, so that steady work never waits for the
    /// time.
    pub refreshed: Duration,
    /// The maximum age of a reading on which a reservation's deadline is based. It is one second by
    /// default, which is the unit in which clients give the duration of a reservation.
    pub exact: Duration,
}

impl ClockAges {
    pub(crate) fn new(limits: &Limits) -> ClockAges {
        let attempt = Duration::from_millis(limits.attempt_ms);
        ClockAges { usable: attempt / 4, refreshed: attempt / 100, exact: attempt / 600 }
    }
}

/// One reading of a shard's time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KnownClock {
    pub now: ShardTime,
    /// Whether the shard has reached its limit of idempotency keys.
    pub is_full: bool,
    /// When the coordinator sent the request, by its own clock.
    pub at: Time,
    /// The leader that answered.
    pub from: NodeId,
}

impl KnownClock {
    /// Estimates the shard's time at the coordinator's time `now`.
    pub(crate) fn estimate(&self, now: Time) -> ShardTime {
        self.now + now.since(self.at).as_millis() as ShardTime
    }
}

/// The latest reading of one shard's time, and the unanswered requests for it.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardClock {
    known: Option<KnownClock>,
    /// When each unanswered request was sent, by request number.
    pending_requests: VecMap<u64, Time>,
    next_request_at: Time,
}

impl ShardClock {
    pub(crate) fn known(&self) -> Option<KnownClock> {
        self.known
    }

    /// The earliest time at which the leader may be asked again.
    pub(crate) fn next_request_at(&self) -> Time {
        self.next_request_at
    }

    /// When the oldest unanswered request was sent.
    pub(crate) fn waiting_since(&self) -> Option<Time> {
        self.pending_requests.values().next().copied()
    }

    pub(crate) fn note_request(&mut self, now: Time, request: u64, interval: Duration) {
        self.pending_requests.insert(request, now);
        self.next_request_at = now + interval;
    }

    /// Records an answer. A leader that was suspended answers late and with a stale time. An answer
    /// is therefore as old as its request, and never replaces the answer to a later request.
    pub(crate) fn answered(&mut self, request: u64, from: NodeId, now: ShardTime, is_full: bool) {
        if let Some(at) = self.pending_requests.remove(&request) {
            self.pending_requests.retain(|other, _| *other > request);
            self.known = Some(KnownClock { now, is_full, at, from });
        }
    }

    /// Forgets the unanswered requests that `is_lost` selects by their number and the time at which
    /// they were sent.
    pub(crate) fn forget(&mut self, is_lost: impl Fn(u64, Time) -> bool) {
        self.pending_requests.retain(|request, at| !is_lost(*request, *at));
    }
}
