//! The wall time that a leader writes into its log (L4).
//!
//! Stamps (the times of transactions) never decrease, so a single clock that shows the year 2090
//! would misdate all later transactions of the bank. The servers of a cluster therefore send each
//! other their clock readings, and a leader uses the latest time that a majority of the clocks has
//! reached. Nothing protects a cluster in which most clocks are wrong.
//!
//! That time lags, because readings take a while to arrive, and a stamp must not lag behind its
//! request (L12). A leader therefore prefers its own clock while it *trusts* it. The trust begins
//! when the clock is at most a fixed tolerance ahead of the majority, however slow the disks are.
//! It ends when the clock leaves the server's timer behind, when no delay of the readings can
//! explain its lead, when that lead lasts, or when the cluster gets other members.
//!
//! A reading that has waited in a socket, for example while the leader was stalled, looks like a
//! clock that was set back. A reading that lags behind the peer's previous reading, or behind this
//! server's clock if there is no previous one, is therefore used only after a later reading
//! confirms it.
//!
//! A leader without recent readings from a majority delays the requests that need the time. It
//! could decide nothing without that majority anyway.

use std::collections::BTreeSet;
use std::time::Duration;

use smallvec::SmallVec;

use crate::bank::Bank;
use crate::bank::command;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::ledger::Stamp;
use crate::shard::NamedMessage;
use crate::shard::io::CoreSettings;
use crate::shard::leadership::LeaderStatus;
use crate::shard::proposing::requests::ProposalQueue;

/// The number of the receiver's election timeouts for which a reading stays valid. Servers send a
/// reading once per shortest election timeout.
const READING_LIFETIME_IN_ELECTIONS: u32 = 4;
/// The number of election timeouts after which a server that has not found its clock right again
/// ends its trust. The readings of a congested network have recovered by then.
const TRUST_LIFETIME_IN_ELECTIONS: u32 = 100;
/// The longest delay of a reading on a congested network, in configured election timeouts.
const MAX_DELAY_IN_ELECTIONS: u32 = 4;
/// Two readings agree if they differ by at most this duration or two heartbeat intervals, whichever
/// is longer.
const MIN_JITTER: Duration = Duration::from_millis(100);

/// The time that a clock showed, in nanoseconds since 1970, and the monotonic time at which this
/// server received it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct ClockReading {
    wall: u64,
    at: Time,
    /// The end of the reading's validity. Timeouts that stretch later (P6) do not move it, because
    /// the lifetime bounds the error that a fault of this server's timer can cause.
    expires: Time,
    /// The time for which the reading may have waited in a socket, for this server's previous turn.
    waited: Duration,
}

impl ClockReading {
    /// Estimates the time that the clock shows at `now`.
    fn estimate_at(self, now: Time) -> u64 {
        self.plus(now.since(self.at))
    }

    /// The latest time that a right clock may show at `now`, if the reading was as late as it can
    /// be. Whatever this server's timer does, that is at most five election timeouts after the
    /// reading, plus the offset.
    fn latest_at(self, now: Time, settings: &CoreSettings) -> u64 {
        let election = settings.configured_timeouts.election();
        let longest_age = now.since(self.at) + self.waited + election * MAX_DELAY_IN_ELECTIONS;
        let lifetime = self.expires.since(self.at);
        self.plus(longest_age.min(lifetime + election) + settings.limits.clock_offset)
    }

    fn plus(self, time: Duration) -> u64 {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.wall.saturating_add(nanos).min(Stamp::MAX_WALL_NANOS)
    }
}

/// The readings that a server has of the wall clocks of its cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct WallClocks {
    /// The last reading of each clock, including this server's own.
    readings: VecMap<NodeId, ClockReading>,
    /// Readings that may be stale, and wait for a confirmation.
    unconfirmed: VecMap<NodeId, ClockReading>,
    /// While this server trusts its clock, the last reading of it that was within the tolerance.
    trusted: Option<ClockReading>,
    /// The members with whose clocks this server has last compared its own.
    members: BTreeSet<NodeId>,
    /// The beginning of the previous turn.
    last_turn: Time,
    /// The time at which this server next sends its reading to its peers.
    report_due: Time,
    /// The earliest time at which this leader may next propose to end expired reservations.
    tick_due: Time,
    /// The time for the slots of this turn, if this server leads and knows it.
    agreed: Option<u64>,
    /// How far `agreed` may leap forward when the missing readings arrive.
    doubt: Duration,
}

/// The difference that right clocks may seem to have. Slow disks do not stretch it.
fn tolerance(settings: &CoreSettings) -> Duration {
    settings.configured_timeouts.election() + settings.limits.clock_offset
}

impl WallClocks {
    /// Makes this turn report the clock, for example to a candidate that has just started and has
    /// no readings.
    pub(crate) fn report_at_once(&mut self) {
        self.report_due = Time::default();
    }

    /// The wall time for the slots of this turn, if this server leads and knows it.
    pub(crate) fn agreed(&self) -> Option<u64> {
        self.agreed
    }

    /// How much too early this turn's wall time may be, because the clocks that this leader hears
    /// of disagree, and the others are missing.
    pub(crate) fn doubt(&self) -> Duration {
        self.doubt
    }

    fn new_reading(&self, wall: u64, now: Time, settings: &CoreSettings) -> ClockReading {
        let lifetime = settings.timeouts.election() * READING_LIFETIME_IN_ELECTIONS;
        ClockReading { wall, at: now, expires: now + lifetime, waited: now.since(self.last_turn) }
    }

    /// Records a reading of this server's clock. If the clock has jumped forward, the machine may
    /// have been suspended with its timers stopped. The other readings are then older than they
    /// seem, and are dropped.
    pub(crate) fn record_own_reading(&mut self, now: Time, wall: u64, settings: &CoreSettings) {
        let before = self.readings.insert(settings.me, self.new_reading(wall, now, settings));
        let leap = before
            .map_or(0, |before| wall.min(Stamp::MAX_WALL_NANOS).saturating_sub(before.estimate_at(now)));
        if Duration::from_nanos(leap) > settings.configured_timeouts.election() {
            self.readings.retain(|server, _| *server == settings.me);
            self.unconfirmed.clear();
        }
    }

    /// Records a reading of a peer's clock. A reading that may be stale needs a confirmation.
    pub(crate) fn record_peer_reading(
        &mut self,
        now: Time,
        peer: NodeId,
        wall: u64,
        settings: &CoreSettings,
    ) {
        let jitter = MIN_JITTER.max(2 * settings.timeouts.heartbeat()).as_nanos() as u64;
        let reading = self.new_reading(wall, now, settings);
        let WallClocks { readings, unconfirmed, .. } = self;
        let expected = readings.get(&peer).or(readings.get(&settings.me)).map(|last| last.estimate_at(now));
        if expected.is_some_and(|expected| wall.saturating_add(jitter) < expected) {
            let first = unconfirmed
                .get(&peer)
                .filter(|first| now <= first.expires)
                .filter(|first| first.estimate_at(now).abs_diff(wall) <= jitter);
            match first {
                None => {
                    unconfirmed.insert(peer, reading);
                    return;
                }
                // Both readings may have waited in the socket together.
                Some(first) if now.since(first.at) < settings.shared_timeouts.election / 2 => return,
                Some(_) => {}
            }
        }
        unconfirmed.remove(&peer);
        readings.insert(peer, reading);
    }

    /// Begins or ends the trust in this server's clock. Returns the clock's time while it is
    /// trusted. `majority` is the latest time that a majority of the clocks has reached.
    fn check_own_clock(&mut self, now: Time, majority: u64, settings: &CoreSettings) -> Option<u64> {
        // The only member of a cluster always agrees with its majority, however wrong it is.
        if self.members != settings.members {
            self.members.clone_from(&settings.members);
            self.trusted = None;
        }

        let own = *self.readings.get(&settings.me)?;
        let time = own.estimate_at(now);
        if Duration::from_nanos(time.saturating_sub(majority)) <= tolerance(settings) {
            self.trusted = Some(own);
            return Some(time);
        }

        // The clock is ahead, or the readings are late. The timer shows whether the clock has been
        // set since it was found right, and the readings whether both have jumped.
        let lifetime = settings.timeouts.election() * TRUST_LIFETIME_IN_ELECTIONS;
        self.trusted = self.trusted.filter(|trusted| now.since(trusted.at) <= lifetime);
        let gain = time.saturating_sub(self.trusted?.estimate_at(now));
        let is_steady = Duration::from_nanos(gain) <= settings.configured_timeouts.election();
        let may_be_late = |(_, reading): &(NodeId, ClockReading)| time <= reading.latest_at(now, settings);
        let is_plausible = self.recent(now, settings).filter(may_be_late).count() >= settings.majority();

        self.trusted = self.trusted.filter(|_| is_steady && is_plausible);
        self.trusted.map(|_| time)
    }

    /// Returns how far the majority's time would leap beyond `wall` if the missing clocks were
    /// ahead of it. A leap within the tolerance counts as none.
    pub(crate) fn possible_leap(&self, wall: u64, now: Time, settings: &CoreSettings) -> Duration {
        let mut times: SmallVec<u64, 8> = self.times(now, settings).map(|(_, time)| time).collect();
        times.sort_unstable();

        let latest = times.get(settings.majority() - 1).copied().unwrap_or(wall);
        let leap = Duration::from_nanos(latest.saturating_sub(wall));
        if leap > tolerance(settings) { leap } else { Duration::ZERO }
    }

    /// Returns the readings of the members that are still valid (M1).
    fn recent(&self, now: Time, settings: &CoreSettings) -> impl Iterator<Item = (NodeId, ClockReading)> {
        let me = settings.me;
        let all = self.readings.iter().map(|(server, last)| (*server, *last));
        all.filter(move |(server, last)| {
            (*server == me || now <= last.expires) && settings.members.contains(server)
        })
    }

    /// Estimates the current wall time of each server of the cluster from recent readings.
    pub(crate) fn times(&self, now: Time, settings: &CoreSettings) -> impl Iterator<Item = (NodeId, u64)> {
        self.recent(now, settings).map(move |(server, last)| (server, last.estimate_at(now)))
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn majority_time(&self, now: Time, settings: &CoreSettings) -> Option<u64> {
        let mut times: SmallVec<u64, 8> = self.times(now, settings).map(|(_, wall)| wall).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(settings.majority() - 1).copied()
    }

    /// Returns the time at which this server next sends its reading to its peers, if it sends any.
    pub(crate) fn next_report(&self, settings: &CoreSettings) -> Option<Time> {
        let is_needed = !settings.peers.is_empty();
        (is_needed && self.readings.contains_key(&settings.me)).then_some(self.report_due)
    }

    /// Returns the report of this server's clock for its peers, if one is due.
    pub(crate) fn take_report(&mut self, now: Time, settings: &CoreSettings) -> Option<NamedMessage> {
        if self.next_report(settings)? > now {
            return None;
        }
        self.report_due = now + settings.shared_timeouts.election;
        Some(NamedMessage::WallTime(self.readings[&settings.me].estimate_at(now)))
    }

    /// Determines a leader's wall time for this turn, and proposes to end the reservations that
    /// have expired. A leader runs a turn for each heartbeat, so this needs no deadline of its own.
    pub(crate) fn end_turn(
        &mut self,
        now: Time,
        role: LeaderStatus,
        bank: &Bank,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
    ) {
        // A follower checks its clock too, because it may lead next while the readings are late.
        let majority = self.majority_time(now, settings);
        let own = majority.and_then(|majority| self.check_own_clock(now, majority, settings));
        self.last_turn = now;

        self.agreed = majority.max(own).filter(|_| role.leads);
        self.doubt = self.agreed.map_or(Duration::ZERO, |wall| self.possible_leap(wall, now, settings));

        let is_overdue = match (bank.ledger().next_deadline(), self.agreed) {
            (Some(deadline), Some(wall)) => {
                deadline <= wall && queue.stamping_slots().all(|(_, proposed)| proposed < deadline)
            }
            _ => false,
        };
        if is_overdue && self.tick_due <= now && !role.is_stepping_down {
            self.tick_due = now + settings.timeouts.heartbeat();
            let mut block = Vec::new();
            command::put_wall_time(&mut block);
            queue.push_upkeep(block);
        }
    }
}
