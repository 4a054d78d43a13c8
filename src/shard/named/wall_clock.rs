//! The wall time that a leader writes into its log (L4).
//!
//! Stamps (the times of transactions) never decrease, so a single clock that shows the year 2090
//! would misdate all later transactions of the bank. The servers of a cluster therefore send each
//! other their clock readings, and a leader uses the latest time that a majority of the clocks has
//! reached. Nothing protects a cluster in which most clocks are wrong.
//!
//! That time lags, because readings take a while to arrive, and a stamp must not lag behind its
//! request (L12). A leader therefore prefers its own clock while the majority has recently
//! *vouched* for it, by being only a little behind.
//!
//! A reading that has waited in a socket, for example while the leader was stalled, looks like a
//! clock that was set back. A reading that lags behind the peer's previous reading, or behind this
//! server's clock if there is no previous one, is therefore used only after a later reading
//! confirms it.
//!
//! A leader without recent readings from a majority delays the requests that need the time. It
//! could decide nothing without that majority anyway.

use std::time::Duration;

use smallvec::SmallVec;

use crate::bank::Bank;
use crate::bank::command::{self, Command, KeyFinding};
use crate::base::config::rules::Feature;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::ledger::{Kind, Stamp};
use crate::shard::NamedMessage;
use crate::shard::io::CoreSettings;
use crate::shard::leadership::LeaderStatus;
use crate::shard::proposing::requests::{KeySearch, ProposalQueue, QueuedRequest};

/// The number of the receiver's election timeouts for which a reading stays valid. Servers send a
/// reading once per shortest election timeout.
const READING_LIFETIME_IN_ELECTIONS: u32 = 5;
/// The number of configured election timeouts for which a majority vouches for a clock. A clock
/// hardly drifts in that time, and the readings of a congested network have time to recover.
const VOUCH_LIFETIME_IN_ELECTIONS: u32 = 100;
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
}

impl ClockReading {
    fn new(wall: u64, now: Time, settings: &CoreSettings) -> ClockReading {
        let lifetime = settings.timeouts.election() * READING_LIFETIME_IN_ELECTIONS;
        ClockReading { wall, at: now, expires: now + lifetime }
    }

    /// Estimates the time that the clock shows at `now`.
    fn estimate_at(self, now: Time) -> u64 {
        let passed = u64::try_from(now.since(self.at).as_nanos()).unwrap_or(u64::MAX);
        self.wall.saturating_add(passed).min(Stamp::MAX_WALL_NANOS)
    }
}

/// The readings that a server has of the wall clocks of its cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct WallClocks {
    /// The last reading of each clock, including this server's own.
    readings: VecMap<NodeId, ClockReading>,
    /// Readings that may be stale, and wait for a confirmation.
    unconfirmed: VecMap<NodeId, ClockReading>,
    /// The last reading of this server's clock for which a majority has vouched.
    vouched: Option<ClockReading>,
    /// The time at which this server next sends its reading to its peers.
    report_due: Time,
    /// The earliest time at which this leader may next propose to end expired reservations.
    tick_due: Time,
    /// The time for the slots of this turn, if this server leads and knows it.
    agreed: Option<u64>,
    /// Whether `agreed` would leap forward if the missing readings arrived.
    may_leap: bool,
}

/// The difference, in nanoseconds, that right clocks may seem to have. A cluster whose messages
/// take longer than an election timeout cannot elect a leader.
fn tolerance(settings: &CoreSettings) -> u64 {
    (settings.timeouts.election() + settings.limits.clock_offset).as_nanos() as u64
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

    /// Whether this turn's wall time may be far too early, because the clocks that this leader
    /// hears of disagree, and the others are missing. A reservation that began now could end at
    /// once.
    pub(crate) fn may_leap(&self) -> bool {
        self.may_leap
    }

    /// Records a reading of this server's clock. If the clock has jumped forward, the machine may
    /// have been suspended with its timers stopped. The other readings are then older than they
    /// seem, and are dropped.
    pub(crate) fn record_own_reading(&mut self, now: Time, wall: u64, settings: &CoreSettings) {
        let before = self.readings.insert(settings.me, ClockReading::new(wall, now, settings));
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
        let WallClocks { readings, unconfirmed, .. } = self;
        let expected = readings.get(&peer).or(readings.get(&settings.me)).map(|last| last.estimate_at(now));
        let reading = ClockReading::new(wall, now, settings);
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
        self.vouch_for_own_clock(now, settings);
    }

    fn vouch_for_own_clock(&mut self, now: Time, settings: &CoreSettings) {
        let Some(wall) = self.own_time(now, settings) else { return };
        if self.majority_time(now, settings).is_some_and(|majority| wall <= majority + tolerance(settings)) {
            let lifetime = settings.configured_timeouts.election() * VOUCH_LIFETIME_IN_ELECTIONS;
            self.vouched = Some(ClockReading { wall, at: now, expires: now + lifetime });
        }
    }

    fn own_time(&self, now: Time, settings: &CoreSettings) -> Option<u64> {
        self.readings.get(&settings.me).map(|own| own.estimate_at(now))
    }

    /// The time on this server's clock, if a majority has vouched for it, and it has not been set
    /// forward since.
    fn vouched_time(&self, now: Time, settings: &CoreSettings) -> Option<u64> {
        let vouched = self.vouched.filter(|vouched| now <= vouched.expires)?;
        let latest = vouched.estimate_at(now) + settings.configured_timeouts.election().as_nanos() as u64;
        self.own_time(now, settings).filter(|own| *own <= latest)
    }

    /// Whether a majority of the clocks may be far ahead of `wall`, counting the missing ones.
    pub(crate) fn may_be_outvoted(&self, wall: u64, now: Time, settings: &CoreSettings) -> bool {
        let near = self.times(now, settings).filter(|(_, time)| *time <= wall + tolerance(settings)).count();
        near < settings.topology.roster().majority()
    }

    /// Estimates the current wall time of each server of the cluster from recent readings.
    pub(crate) fn times(&self, now: Time, settings: &CoreSettings) -> impl Iterator<Item = (NodeId, u64)> {
        let me = settings.me;
        let recent = self.readings.iter().filter(move |(server, last)| **server == me || now <= last.expires);
        recent.map(move |(server, last)| (*server, last.estimate_at(now)))
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn majority_time(&self, now: Time, settings: &CoreSettings) -> Option<u64> {
        let mut times: SmallVec<[u64; 8]> = self.times(now, settings).map(|(_, wall)| wall).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(settings.topology.roster().majority() - 1).copied()
    }

    /// Returns the time at which this server next sends its reading to its peers, if it sends any.
    /// It does so only at a level with named accounts: servers of earlier releases would not
    /// understand the message, and a shard at that level has no such servers.
    pub(crate) fn next_report(&self, bank: &Bank, settings: &CoreSettings) -> Option<Time> {
        let is_needed =
            bank.rules().has(Feature::NamedAccounts) && settings.topology.roster().cluster_size() > 1;
        (is_needed && self.readings.contains_key(&settings.me)).then_some(self.report_due)
    }

    /// Returns the report of this server's clock for its peers, if one is due.
    pub(crate) fn take_report(
        &mut self,
        now: Time,
        bank: &Bank,
        settings: &CoreSettings,
    ) -> Option<NamedMessage> {
        if self.next_report(bank, settings)? > now {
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
        let majority = if role.leads { self.majority_time(now, settings) } else { None };
        self.agreed = majority.map(|majority| majority.max(self.vouched_time(now, settings).unwrap_or(0)));
        self.may_leap = self.agreed.is_some_and(|wall| self.may_be_outvoted(wall, now, settings));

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

/// Makes the shard vote on each new `HOLD` in `queued` as if the search for its key had failed. Its
/// coordinator then retries it for a while, and the other entries go ahead.
pub(super) fn put_off_holds(queued: &mut QueuedRequest) {
    let blocks = command::blocks(&queued.blocks.0).filter_map(|block| match block {
        Ok(Command::Ledger(block)) => Some(block),
        _ => None,
    });
    for (index, entry) in blocks.flat_map(|block| block.entries()).enumerate() {
        if !matches!(entry.kind, Kind::Hold { .. }) {
            continue;
        }
        let KeySearch { indexed_to, findings, .. } = queued.search.get_or_insert_default();
        indexed_to.get_or_insert(0);
        match findings.binary_search_by_key(&index, |(other, _)| *other) {
            Ok(place) if findings[place].1 != KeyFinding::nothing() => {}
            Ok(place) => findings[place].1 = KeyFinding::uncertain(),
            Err(place) => findings.insert(place, (index, KeyFinding::uncertain())),
        }
    }
}
