//! The wall time that a leader writes into its log (L4).
//!
//! Stamps never fall, so one clock in the year 2090 would date the whole bank for good. The servers
//! of a cluster therefore tell each other what their clocks show, and a leader uses the latest time
//! that a majority of the clocks has reached. Nothing protects a cluster in which most clocks are
//! wrong.
//!
//! A reading that has waited in a socket, as during a pause of the leader, looks like a clock that
//! was set back. So one that is behind the peer's last reading, or without one behind this server's
//! clock, counts only when a later one confirms it.
//!
//! A leader without recent readings of a majority lets the requests wait that need the time. It
//! could decide nothing without that majority anyway.

use std::collections::BTreeMap;
use std::time::Duration;

use smallvec::SmallVec;

use crate::bank::{Bank, command};
use crate::base::config::rules::Feature;
use crate::base::types::{NodeId, Time};
use crate::ledger::Stamp;
use crate::shard::NamedMessage;
use crate::shard::leadership::Role;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::settings::Settings;

/// Servers send a reading once in the shortest election time-out, and it counts for so many of the
/// receiver's.
const READING_LIFETIME_IN_ELECTIONS: u32 = 5;
/// Readings agree if they differ by at most this, or by two heartbeat intervals.
const MIN_TOLERANCE: Duration = Duration::from_millis(100);

/// The time that a clock showed, in nanoseconds since 1970, and when this server learned that.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Reading {
    wall: u64,
    at: Time,
}

impl Reading {
    fn advanced(self, now: Time) -> u64 {
        let passed = u64::try_from(now.since(self.at).as_nanos()).unwrap_or(u64::MAX);
        self.wall.saturating_add(passed).min(Stamp::MAX_WALL_NANOS)
    }
}

/// A server's knowledge of the wall clocks of its cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct WallClocks {
    /// The last reading of each clock, this server's own included.
    readings: BTreeMap<NodeId, Reading>,
    /// Readings that may be stale, and wait for a confirmation.
    unconfirmed: BTreeMap<NodeId, Reading>,
    /// When this server tells the others next.
    report_due: Time,
    /// When this leader may next propose to end reservations.
    tick_due: Time,
    /// The time for the slots of this turn, if this server leads and knows it.
    agreed: Option<u64>,
}

impl WallClocks {
    /// Lets this turn report the clock, because a candidate that has just started knows none.
    pub(crate) fn report_at_once(&mut self) {
        self.report_due = Time::default();
    }

    /// The wall time for the slots of this turn, if this server leads and knows it.
    pub(crate) fn agreed(&self) -> Option<u64> {
        self.agreed
    }

    /// Notes what this server's clock shows. If it has leapt, the machine may have slept while its
    /// timers stood still, so the other readings are older than they seem.
    pub(crate) fn read_own(&mut self, now: Time, wall: u64, settings: &Settings) {
        let before = self.readings.insert(settings.me, Reading { wall, at: now });
        let leap =
            before.map_or(0, |before| wall.min(Stamp::MAX_WALL_NANOS).saturating_sub(before.advanced(now)));
        if Duration::from_nanos(leap) > settings.timeouts.election() {
            self.readings.retain(|server, _| *server == settings.me);
            self.unconfirmed.clear();
        }
    }

    /// Notes what a peer's clock shows. A reading that may be stale needs a confirmation.
    pub(crate) fn read_peer(&mut self, now: Time, peer: NodeId, wall: u64, settings: &Settings) {
        let tolerance = MIN_TOLERANCE.max(2 * settings.timeouts.heartbeat()).as_nanos() as u64;
        let WallClocks { readings, unconfirmed, .. } = self;
        let expected = readings.get(&peer).or(readings.get(&settings.me)).map(|last| last.advanced(now));
        let reading = Reading { wall, at: now };
        if expected.is_some_and(|expected| wall.saturating_add(tolerance) < expected) {
            let is_recent = |first: &&Reading| {
                now.since(first.at) <= settings.timeouts.election() * READING_LIFETIME_IN_ELECTIONS
            };
            let first = unconfirmed
                .get(&peer)
                .filter(is_recent)
                .filter(|first| first.advanced(now).abs_diff(wall) <= tolerance);
            match first {
                None => {
                    unconfirmed.insert(peer, reading);
                    return;
                }
                // Both may have waited in the socket together.
                Some(first) if now.since(first.at) < settings.pace.election / 2 => return,
                Some(_) => {}
            }
        }
        unconfirmed.remove(&peer);
        readings.insert(peer, reading);
    }

    /// Estimates the present wall time of each server of the cluster from recent readings.
    pub(crate) fn times(&self, now: Time, settings: &Settings) -> impl Iterator<Item = (NodeId, u64)> {
        let lifetime = settings.timeouts.election() * READING_LIFETIME_IN_ELECTIONS;
        let is_recent = move |server: NodeId, at: Time| server == settings.me || now.since(at) <= lifetime;
        let recent = self.readings.iter().filter(move |(server, last)| is_recent(**server, last.at));
        recent.map(move |(server, last)| (*server, last.advanced(now)))
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn majority_time(&self, now: Time, settings: &Settings) -> Option<u64> {
        let mut times: SmallVec<[u64; 8]> = self.times(now, settings).map(|(_, wall)| wall).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(settings.topology.roster().majority() - 1).copied()
    }

    /// When this server tells the others what its clock shows. Servers of earlier releases would
    /// not understand that, and a shard with this level has none.
    pub(crate) fn next_report(&self, bank: &Bank, settings: &Settings) -> Option<Time> {
        let is_needed =
            bank.rules().has(Feature::NamedAccounts) && settings.topology.roster().cluster_size() > 1;
        (is_needed && self.readings.contains_key(&settings.me)).then_some(self.report_due)
    }

    /// The report of this server's clock for its peers, if one is due.
    pub(crate) fn take_report(
        &mut self,
        now: Time,
        bank: &Bank,
        settings: &Settings,
    ) -> Option<NamedMessage> {
        self.next_report(bank, settings).filter(|due| *due <= now)?;
        self.report_due = now + settings.pace.election;
        Some(NamedMessage::WallTime(self.readings[&settings.me].advanced(now)))
    }

    /// Fixes a leader's wall time for this turn, and proposes to end the reservations that have
    /// expired. A leader has a turn for each heartbeat, so this needs no deadline of its own.
    pub(crate) fn end_turn(
        &mut self,
        now: Time,
        role: Role,
        bank: &Bank,
        settings: &Settings,
        queue: &mut ProposalQueue,
    ) {
        self.agreed = if role.leads { self.majority_time(now, settings) } else { None };
        let is_overdue = |(deadline, wall)| deadline <= wall;
        if bank.ledger().next_deadline().zip(self.agreed).is_some_and(is_overdue)
            && self.tick_due <= now
            && !role.is_stepping_down
        {
            self.tick_due = now + settings.timeouts.heartbeat();
            let mut block = Vec::new();
            command::put_wall_time(&mut block);
            queue.push_own(block);
        }
    }
}
