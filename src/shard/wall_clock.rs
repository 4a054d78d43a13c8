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

use crate::bank::command;
use crate::config::rules::LEDGER;
use crate::ledger::Stamp;
use crate::paxos::Message;
use crate::shard::{Output, Shard};
use crate::types::{NodeId, Time};

/// Servers send a reading once in the shortest election time-out, and it counts for so many of the
/// receiver's.
const READING_LIFETIME: u32 = 5;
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
pub(super) struct WallClocks {
    /// The last reading of each clock, this server's own included.
    readings: BTreeMap<NodeId, Reading>,
    /// Readings that may be stale, and wait for a confirmation.
    suspects: BTreeMap<NodeId, Reading>,
    /// When this server tells the others next.
    report_due: Time,
    /// When this leader may next propose to end reservations.
    tick_due: Time,
    /// The last time that this leader proposed for a reader, and when it may repeat that.
    pub raising: (u64, Time),
    /// The highest time that a reader has waited for.
    pub wanted: u64,
    /// The time for the slots of this turn, if this server leads and knows it.
    pub agreed: Option<u64>,
}

impl WallClocks {
    /// Lets this turn report the clock, because a candidate that has just started knows none.
    pub(super) fn report_at_once(&mut self) {
        self.report_due = Time::default();
    }
}

impl Shard {
    /// Notes what this server's clock shows. If it has leapt, the machine may have slept while its
    /// timers stood still, so the other readings are older than they seem.
    pub(super) fn read_own_clock(&mut self, now: Time, wall: u64) {
        let before = self.wall.readings.insert(self.me, Reading { wall, at: now });
        let leap =
            before.map_or(0, |before| wall.min(Stamp::MAX_WALL_NANOS).saturating_sub(before.advanced(now)));
        if Duration::from_nanos(leap) > self.timeouts.election() {
            self.wall.readings.retain(|server, _| *server == self.me);
            self.wall.suspects.clear();
        }
    }

    pub(super) fn read_peer_clock(&mut self, now: Time, peer: NodeId, wall: u64) {
        let tolerance = MIN_TOLERANCE.max(2 * self.timeouts.heartbeat()).as_nanos() as u64;
        let WallClocks { readings, suspects, .. } = &mut self.wall;
        let expected = readings.get(&peer).or(readings.get(&self.me)).map(|last| last.advanced(now));
        let reading = Reading { wall, at: now };
        if expected.is_some_and(|expected| wall.saturating_add(tolerance) < expected) {
            let is_recent =
                |first: &&Reading| now.since(first.at) <= self.timeouts.election() * READING_LIFETIME;
            let first = suspects
                .get(&peer)
                .filter(is_recent)
                .filter(|first| first.advanced(now).abs_diff(wall) <= tolerance);
            match first {
                None => {
                    suspects.insert(peer, reading);
                    return;
                }
                // Both may have waited in the socket together.
                Some(first) if now.since(first.at) < self.pace.election / 2 => return,
                Some(_) => {}
            }
        }
        suspects.remove(&peer);
        readings.insert(peer, reading);
    }

    /// What the clock of each server of the cluster shows now, as far as recent readings tell.
    pub fn wall_clocks(&self, now: Time) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        let lifetime = self.timeouts.election() * READING_LIFETIME;
        let is_recent = move |server: NodeId, at: Time| server == self.me || now.since(at) <= lifetime;
        let recent = self.wall.readings.iter().filter(move |(server, last)| is_recent(**server, last.at));
        recent.map(move |(server, last)| (*server, last.advanced(now)))
    }

    /// How far the two clocks of the cluster are apart that differ most.
    pub fn clock_difference(&self, now: Time) -> Duration {
        let times = || self.wall_clocks(now).map(|(_, wall)| wall);
        Duration::from_nanos(times().max().unwrap_or_default() - times().min().unwrap_or_default())
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn agreed_wall_time(&self, now: Time) -> Option<u64> {
        let mut times: SmallVec<[u64; 8]> = self.wall_clocks(now).map(|(_, wall)| wall).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(self.topology.roster().majority() - 1).copied()
    }

    /// When this server tells the others what its clock shows. Servers of earlier releases would
    /// not understand that, and a shard with this level has none.
    pub(super) fn next_clock_report(&self) -> Option<Time> {
        let is_needed = self.bank.rules().level >= LEDGER && self.topology.roster().cluster_size() > 1;
        (is_needed && self.wall.readings.contains_key(&self.me)).then_some(self.wall.report_due)
    }

    /// Reports this server's clock if that is due. A leader fixes the wall time of this turn, and
    /// has the reservations ended whose time is over. It has a turn for each heartbeat, so that
    /// needs no deadline of its own.
    pub(super) fn follow_wall_clocks(&mut self, now: Time, out: &mut Output) {
        if self.next_clock_report().is_some_and(|due| due <= now) {
            self.wall.report_due = now + self.pace.election;
            let wall = self.wall.readings[&self.me].advanced(now);
            for report in [Message::WallTime(wall)].into_iter().chain(self.index_report()) {
                let peers = self.topology.roster().peers_of(self.me);
                out.paxos.now.extend(peers.map(|peer| (peer, report.clone())));
            }
        }
        self.wall.agreed = self.leading.and_then(|_| self.agreed_wall_time(now));
        let is_overdue = |(deadline, wall)| deadline <= wall;
        if self.bank.ledger().next_deadline().zip(self.wall.agreed).is_some_and(is_overdue)
            && self.wall.tick_due <= now
            && self.leaves(now).is_none()
        {
            self.wall.tick_due = now + self.timeouts.heartbeat();
            let mut block = Vec::new();
            command::put_wall_time(&mut block);
            self.requests.push_own(block);
        }
    }
}
