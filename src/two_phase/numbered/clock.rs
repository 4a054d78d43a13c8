//! A coordinator's knowledge of the time of a shard, which limits attempts with keys (B4).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bank::command::ShardTime;
use crate::base::config::Limits;
use crate::base::types::{NodeId, Time};

/// How old a coordinator's knowledge of a shard's time may be. The ages are shares of the time for
/// which an attempt counts, which is ten minutes by default.
pub(crate) struct ClockAges {
    /// Up to this age, a time serves as the base of an attempt's limit, and a request may get such
    /// a limit. A quarter leaves the attempt most of its time, and keeps the limit well within the
    /// extra time for which shards remember keys (B4).
    pub usable: Duration,
    /// From this age on, the coordinator asks again, so that steady work never waits for the time.
    pub refreshed: Duration,
    /// Up to this age, a reservation is counted from the time. It is one second by default, which
    /// is the unit in which clients give the duration of a reservation.
    pub exact: Duration,
}

impl ClockAges {
    pub(crate) fn new(limits: &Limits) -> ClockAges {
        let attempt = Duration::from_millis(limits.attempt_ms);
        ClockAges { usable: attempt / 4, refreshed: attempt / 100, exact: attempt / 600 }
    }
}

/// The time of a shard, as a coordinator knows it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KnownClock {
    pub now: ShardTime,
    /// Whether the shard remembers as many keys as it may.
    pub is_full: bool,
    /// When the coordinator asked, by its own clock.
    pub at: Time,
    /// The leader that answered.
    pub from: NodeId,
}

impl KnownClock {
    /// The time of the shard at a later moment of the coordinator.
    pub(crate) fn shows(&self, now: Time) -> ShardTime {
        self.now + now.since(self.at).as_millis() as ShardTime
    }
}

/// The last answer about the time of one shard, and the open questions.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardClock {
    known: Option<KnownClock>,
    /// When each open question was asked, by the number of its request.
    questions: BTreeMap<u64, Time>,
    next_question: Time,
}

impl ShardClock {
    pub(crate) fn known(&self) -> Option<KnownClock> {
        self.known
    }

    /// The earliest time at which the leader may be asked again.
    pub(crate) fn next_question(&self) -> Time {
        self.next_question
    }

    /// When the oldest open question was asked.
    pub(crate) fn waiting_since(&self) -> Option<Time> {
        self.questions.values().next().copied()
    }

    pub(crate) fn asked(&mut self, now: Time, request: u64, pause: Duration) {
        self.questions.insert(request, now);
        self.next_question = now + pause;
    }

    /// Notes an answer. A leader that was suspended answers late and with an old time, so the
    /// answer is as old as its question, and does not replace that to a later question.
    pub(crate) fn answered(&mut self, request: u64, from: NodeId, now: ShardTime, is_full: bool) {
        if let Some(at) = self.questions.remove(&request) {
            self.questions.retain(|other, _| *other > request);
            self.known = Some(KnownClock { now, is_full, at, from });
        }
    }

    /// Forgets the open questions that `is_lost` selects by their number and time.
    pub(crate) fn forget(&mut self, is_lost: impl Fn(u64, Time) -> bool) {
        self.questions.retain(|request, at| !is_lost(*request, *at));
    }
}
