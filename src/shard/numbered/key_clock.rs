//! Advances the time of a shard, so that the shard can forget old idempotency keys and release
//! expired reservations.
//!
//! The clocks of two leaders cannot be compared. A leader therefore continues from the time in the
//! log, and adds the time that it has measured since. It never adds much at once, because a server
//! that was suspended, or whose clock jumped, does not know how long it led. The shard's time may
//! therefore pass too slowly or stand still, which only makes keys live longer (B4). A shard
//! without keys needs no clock.
//!
//! A *tick* is a log entry that advances the time. The time that a leader has measured since the
//! last tick is lost when that leader fails, which prolongs every reservation. A leader therefore
//! proposes a tick
//!
//! * twice a second while money is reserved, and otherwise once a minute;
//! * before it gives a coordinator a time that is more than half a second ahead of the log, because
//!   a reservation's lifetime may start at that time;
//! * before it hands over its leadership;
//! * before a request that would spend an expired reservation;
//! * as long as an expired reservation is left, because one tick ends only a limited number of
//!   them.

use std::time::Duration;

use crate::bank::command::{Intent, ShardTime};
use crate::bank::numbered::keys::hash_key;
use crate::bank::{Bank, command};
use crate::base::config::Limits;
use crate::base::types::{Time, Value};
use crate::coordinator::message::ShardResponse;
use crate::shard::io::CoreSettings;
use crate::shard::leadership::LeaderStatus;
use crate::shard::numbered::key_limit::keys_in_use;
use crate::shard::proposing::requests::ProposalQueue;

/// The longest time between two ticks is the time limit of an attempt divided by this number.
const TICKS_PER_ATTEMPT: u64 = 10;
/// While reservations depend on the time, ticks are more frequent by this factor.
const SHORT_INTERVALS_PER_LONG: u32 = 120;

/// A leader's measurement of the time of its shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KeyClock {
    /// The local time that corresponds to the shard's time in the log. `None` while the shard's
    /// time stands still.
    logged_at: Option<Time>,
    /// The local time that corresponds to the tick in flight, if there is one.
    proposed_at: Option<Time>,
    /// The local time at which the last tick was applied or refused.
    last_tick: Time,
    /// Whether the last tick was refused because the disks are full.
    is_stalled: bool,
    /// A shard time that this leader has measured, and that a request or a handover needs in the
    /// log.
    wanted: ShardTime,
}

impl KeyClock {
    /// Handles the response to the tick in flight.
    pub(crate) fn on_tick_response(&mut self, now: Time, response: &ShardResponse) {
        let proposed_at = self.proposed_at.take();
        self.last_tick = now;
        self.is_stalled = !matches!(response, ShardResponse::Done { .. });
        if !self.is_stalled {
            // The next tick also includes the time for which this one was in flight.
            self.logged_at = proposed_at;
        }
    }

    /// Returns the time that this leader has measured since the time in the log, up to a limit.
    fn unlogged(&self, now: Time, limits: &Limits) -> Duration {
        self.logged_at.map_or(Duration::ZERO, |at| now.since(at).min(2 * long_interval(limits)))
    }

    /// Returns the time in the log plus the time that this leader has measured since.
    pub(crate) fn shard_time(&self, now: Time, bank: &Bank, limits: &Limits) -> ShardTime {
        logged_time(bank) + self.unlogged(now, limits).as_millis() as ShardTime
    }

    /// Requests an immediate tick with the current time.
    pub(crate) fn request_tick_now(&mut self, now: Time, bank: &Bank, limits: &Limits) {
        self.wanted = self.wanted.max(self.shard_time(now, bank, limits));
    }

    /// Prepares the answer to a query for the shard's time. Returns the time that the log must
    /// reach before the query is answered, and requests a tick for it.
    pub(crate) fn request_recent_tick(&mut self, now: Time, bank: &Bank, limits: &Limits) -> ShardTime {
        let recent = self
            .shard_time(now, bank, limits)
            .saturating_sub(short_interval(limits).as_millis() as ShardTime);
        self.wanted = self.wanted.max(recent);
        recent
    }

    /// Whether a query for the time may be answered: the log has reached the time `logged`, or will
    /// not reach it soon.
    pub(crate) fn may_report_time(&self, logged: ShardTime, bank: &Bank) -> bool {
        logged_time(bank) >= logged || self.is_stalled || self.logged_at.is_none()
    }

    /// Requests a tick that ends the expired reservations that `blocks` would spend. Returns the
    /// latest of their expiry times, for which the blocks have to wait, or `None` if the blocks
    /// spend no expired reservation.
    pub(crate) fn request_tick_for_overdue(
        &mut self,
        now: Time,
        blocks: &Value,
        bank: &Bank,
        limits: &Limits,
    ) -> Option<ShardTime> {
        let attempts = command::blocks(&blocks.0).flatten().filter_map(|block| block.attempt());
        let posts = attempts.filter(|attempt| attempt.intent == Intent::Post);
        let spent = posts.filter_map(|post| bank.reservations().get(hash_key(post.account, post.text)));
        let time = self.shard_time(now, bank, limits);
        let last = spent.map(|reservation| reservation.until).filter(|until| *until <= time).max()?;
        self.wanted = self.wanted.max(last);
        Some(last)
    }

    /// The time at which the next regular tick is due.
    pub(crate) fn next_deadline(&self, bank: &Bank, settings: &CoreSettings) -> Option<Time> {
        if self.logged_at.is_none() || self.proposed_at.is_some() {
            return None;
        }
        let limits = &settings.limits;
        let is_short = self.is_stalled || !bank.reservations().table().is_empty();
        let interval = if is_short { short_interval(limits) } else { long_interval(limits) };
        Some(self.last_tick + interval.max(settings.timeouts.heartbeat()))
    }

    /// Whether a tick is needed before the next regular one.
    fn is_tick_urgent(&self, hands_over: bool, bank: &Bank) -> bool {
        let is_overdue = !hands_over && !have_reservations_ended(bank, logged_time(bank));
        !self.is_stalled && (is_overdue || logged_time(bank) < self.wanted)
    }

    /// Proposes a tick if one is due.
    pub(crate) fn propose_tick(
        &mut self,
        now: Time,
        role: LeaderStatus,
        bank: &Bank,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
    ) {
        if self.proposed_at.is_some() {
            return;
        }
        if keys_in_use(bank) == 0 || !role.is_established {
            *self = KeyClock::default();
            return;
        }
        if self.logged_at.is_none() {
            self.logged_at = Some(now);
            self.last_tick = now;
        }
        // A leader can hand over only while no slot is open.
        let hands_over = role.is_stepping_down && queue.is_empty();
        if !self.is_tick_urgent(hands_over, bank)
            && self.next_deadline(bank, settings).is_none_or(|due| due > now)
        {
            return;
        }
        let limits = &settings.limits;
        // The log stores whole milliseconds, and the remainder is carried over to the next tick.
        let remainder_micros = self.unlogged(now, limits).subsec_micros() % 1000;
        self.proposed_at = Some(Time(now.0 - u64::from(remainder_micros)));
        let later = self.shard_time(now, bank, limits).max(self.wanted);
        // A client that starts an attempt just before its key may be forgotten has one attempt's
        // time limit to query the shard's time, and another one to reach the shard.
        let retention_ms = limits.key_ms + 2 * limits.attempt_ms;
        let mut bytes = Vec::new();
        command::put_clock(&mut bytes, later, later.saturating_sub(retention_ms));
        queue.push_tick(bytes);
    }
}

fn long_interval(limits: &Limits) -> Duration {
    Duration::from_millis(limits.attempt_ms / TICKS_PER_ATTEMPT)
}

fn short_interval(limits: &Limits) -> Duration {
    long_interval(limits) / SHORT_INTERVALS_PER_LONG
}

fn logged_time(bank: &Bank) -> ShardTime {
    bank.keys().clock().now
}

/// Whether no new transaction can spend a reservation that expires by `time`. A reservation that a
/// transaction in doubt spends ends if that transaction aborts, once the log has passed its expiry
/// time.
pub(crate) fn have_reservations_ended(bank: &Bank, time: ShardTime) -> bool {
    let reservations = bank.reservations();
    reservations.table().is_empty()
        || (logged_time(bank) >= time && reservations.first_overdue(time).is_none())
}
