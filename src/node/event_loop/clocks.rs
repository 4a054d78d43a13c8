//! Compares a server's wall clock with those of other servers (L4, L12).
//!
//! The shard tracks the clocks of its own cluster. Readings from other clusters arrive with the
//! messages of witnesses (servers that watch each other for stale disks). They reveal a cluster
//! whose clocks are all wrong, and are used only for warnings. Each server checks its own clock, so
//! the server that reports a finding is the one to fix.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::config::{Roster, limits};
use crate::base::types::{NodeId, ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::node::health::list;
use crate::shard::Shard;
use crate::support::metrics::median;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::status::ClockDifferences;

/// Two clocks agree if they differ by at most this much. NTP keeps them within milliseconds.
const TOLERANCE: Duration = Duration::from_secs(1);
/// A lead of another clock counts against the configured offset only beyond this margin.
const MARGIN: Duration = Duration::from_millis(1);
/// The offsets that a finding proposes, in milliseconds. A few steps keep its text steady.
const PROPOSED_OFFSETS_MS: [u64; 6] = [5, 10, 25, 50, 100, limits::MAX_CLOCK_OFFSET_MS];
/// The time for which a reading from another cluster is valid, in election timeouts.
const READING_LIFETIME: u32 = 10;
/// The time for which a clock has to differ before it is reported, in election timeouts. A reading
/// that has waited in a socket makes a clock seem slow, but the next reading arrives within this
/// time.
const PERSISTENCE: u32 = 5;
/// The maximum number of servers that a finding lists by name.
const MAX_LISTED_SERVERS: usize = 6;
/// Stamps (the times of transactions) may be ahead of the clocks by this much before that is
/// reported.
const MAX_LEAD: Duration = Duration::from_secs(600);

/// The state of a server's comparison of clocks. Wall times are nanoseconds since 1970.
#[derive(Default)]
pub(super) struct Clocks {
    /// The last wall time from each server of another cluster, and the local time at which it
    /// arrived.
    remote: VecMap<NodeId, (u64, Time)>,
    differs: Lasting,
    exceeds_offset: Lasting,
    refuses_holds: Lasting,
}

/// The time since which a check has had a finding without interruption.
#[derive(Default)]
struct Lasting(Option<Time>);

impl Lasting {
    /// Returns `finding` once there has been one for `duration`.
    fn filter(&mut self, now: Time, duration: Duration, finding: Option<Finding>) -> Option<Finding> {
        self.0 = finding.as_ref().map(|_| self.0.unwrap_or(now));
        finding.filter(|_| self.0.is_some_and(|since| now.since(since) >= duration))
    }
}

impl Clocks {
    /// Records the wall time of a server of another cluster.
    pub(super) fn record(&mut self, now: Time, server: NodeId, wall: u64) {
        self.remote.insert(server, (wall, now));
    }

    /// Returns the differences between the clocks, and a finding if this server's own clock has
    /// disagreed with the others for [`PERSISTENCE`] election timeouts.
    pub(super) fn compare(&mut self, now: Time, shard: &Shard) -> (ClockDifferences, Option<Finding>) {
        self.remote.retain(|_, (_, at)| now.since(*at) <= shard.timeouts().election() * READING_LIFETIME);
        let extrapolate = |wall: u64, at: Time| wall.saturating_add(now.since(at).as_nanos() as u64);
        let remote = self.remote.iter().map(|(server, (wall, at))| (*server, extrapolate(*wall, *at)));
        let clocks: BTreeMap<NodeId, u64> = shard.wall_clocks(now).chain(remote).collect();
        let has_two_clocks = shard.wall_clocks(now).nth(1).is_some();
        let differences = ClockDifferences {
            within_cluster: has_two_clocks.then(|| shard.clock_difference(now)),
            between_clusters: between_clusters(shard.roster(), shard.shard(), &clocks),
        };

        let duration = shard.timeouts().election() * PERSISTENCE;
        let differs = self.differs.filter(now, duration, check_own_clock(shard.id(), &clocks));
        let matters = shard.is_ordered_by_clocks() && shard.bank().ledger().time() > 0;
        let excess = check_offset(shard.id(), &clocks, shard.limits().clock_offset).filter(|_| matters);
        (differences, differs.or(self.exceeds_offset.filter(now, duration, excess)))
    }

    /// Returns a finding if this leader has refused short reservations for a while.
    pub(super) fn check_holds(&mut self, now: Time, shard: &Shard) -> Option<Finding> {
        let finding = (!shard.shortest_hold().is_zero()).then(|| {
            let heard = Vec::from_iter(shard.wall_clocks(now).map(|(server, _)| server));
            let text = format!(
                "it refuses new reservations of named accounts below {}, because the clocks of {} disagree, and no \
                 other server of its cluster reports one; synchronise the clocks with NTP, or start the missing server",
                roughly(shard.shortest_hold()),
                list(&heard)
            );
            Finding::new(FindingKind::ClockDiffers, text)
        });
        self.refuses_holds.filter(now, shard.timeouts().election() * PERSISTENCE, finding)
    }
}

/// Returns a finding if the shard's time is far ahead of its clocks. Stamps never decrease, so the
/// finding outlasts the wrong clock that caused it. A slow clock beside a missing one is no proof.
pub(super) fn stamps_ahead(now: Time, shard: &Shard) -> Option<Finding> {
    let lead =
        Duration::from_nanos(shard.bank().ledger().time().saturating_sub(shard.agreed_wall_time(now)?));
    (lead > MAX_LEAD && !shard.is_time_in_doubt(now)).then(|| {
        let text = format!(
            "new stamps are {} ahead of the clocks, so transactions get wrong dates; if the clocks are right and the \
             bank was just restored or recovered, repeat that on a machine with the right time",
            roughly(lead)
        );
        Finding::new(FindingKind::StampsAhead, text)
    })
}

/// Returns the largest difference between the median time of the cluster of shard `home` and that
/// of any other cluster.
fn between_clusters(roster: &Roster, home: ShardId, clocks: &BTreeMap<NodeId, u64>) -> Option<Duration> {
    let time_of = |shard| median(roster.servers_of(shard).filter_map(|server| clocks.get(&server).copied()));
    let own = time_of(home)?;
    let others = clocks.keys().map(|server| roster.shard_of(*server)).filter(|shard| *shard != home);
    others.filter_map(time_of).map(|time| Duration::from_nanos(time.abs_diff(own))).max()
}

/// Returns a finding about the clock of `me` unless a majority of the clocks agrees with it. If the
/// clocks form two groups of equal size, both groups report.
fn check_own_clock(me: NodeId, clocks: &BTreeMap<NodeId, u64>) -> Option<Finding> {
    let own = *clocks.get(&me)?;
    let differs = |wall: u64| Duration::from_nanos(wall.abs_diff(own)) > TOLERANCE;
    let (earlier, later): (BTreeMap<NodeId, u64>, BTreeMap<NodeId, u64>) =
        clocks.iter().filter(|(_, wall)| differs(**wall)).partition(|(_, wall)| **wall < own);
    if 2 * (earlier.len() + later.len()) < clocks.len() {
        return None;
    }
    let (others, side) = if earlier.len() > later.len() { (earlier, "ahead of") } else { (later, "behind") };
    let by = roughly(Duration::from_nanos(median(others.values().copied())?.abs_diff(own)));
    let whom = name_or_count(&Vec::from_iter(others.into_keys()));
    let text = format!(
        "its clock is {by} {side} {whom}; synchronise the clocks with NTP, because they date transactions and end \
         reservations"
    );
    Some(Finding::new(FindingKind::ClockDiffers, text))
}

/// Returns a finding if other clocks are ahead of that of `me` by more than `offset`. A reading
/// only ages on its way, so such a lead is certain, while the delay of a link hides as much of it.
/// Clocks that are grossly wrong report themselves.
fn check_offset(me: NodeId, clocks: &BTreeMap<NodeId, u64>, offset: Duration) -> Option<Finding> {
    let own = *clocks.get(&me)?;
    let leads = clocks.iter().map(|(server, wall)| (*server, Duration::from_nanos(wall.saturating_sub(own))));
    let (ahead, leads): (Vec<NodeId>, Vec<Duration>) =
        leads.filter(|(_, lead)| offset + MARGIN < *lead && *lead <= TOLERANCE).unzip();
    let lead = leads.into_iter().max()?;

    let mut text = format!(
        "its clock is behind {} by more than max_clock_offset_ms ({}), so payments of named accounts can appear \
         out of order; synchronise the clocks",
        name_or_count(&ahead),
        offset.as_millis()
    );
    if let Some(ms) = PROPOSED_OFFSETS_MS.into_iter().find(|ms| lead <= Duration::from_millis(*ms)) {
        text += &format!(", or set max_clock_offset_ms = {ms} for all servers");
    }
    Some(Finding::new(FindingKind::ClockOffset, text))
}

/// Lists the names of a few servers, or counts many.
pub(super) fn name_or_count(servers: &[NodeId]) -> String {
    match servers.len() {
        ..=MAX_LISTED_SERVERS => list(servers),
        many => format!("{many} other servers"),
    }
}

/// Formats a duration coarsely, so that servers with the same wrong time report identical findings.
pub(super) fn roughly(duration: Duration) -> String {
    let (unit, seconds) = match duration.as_secs() {
        ..100 => ("s", 1.0),
        100..6000 => ("min", 60.0),
        6000..200_000 => ("h", 3600.0),
        _ => ("days", 86_400.0),
    };
    format!("{:.0} {unit}", duration.as_secs_f64() / seconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::Bank;
    use crate::base::config::Timeouts;
    use crate::base::config::Topology;
    use crate::paxos::{DurableState, Replica};
    use crate::shard::{Input, NamedMessage, Output};

    const HOUR: i64 = 3_600_000;

    /// S1 of nine servers.
    struct Watcher {
        now: Time,
        shard: Shard,
        clocks: Clocks,
    }

    impl Watcher {
        fn new() -> Watcher {
            let topology = Topology::default();
            let timeouts = Timeouts::default();
            let now = Time(1_000_000);
            let me = NodeId(1);
            let cluster = [1, 2, 3].map(NodeId).to_vec();
            let replica = Replica::new(me, cluster, timeouts, now, 1, DurableState::default());
            let shard = Shard::new(me, topology, timeouts, now, replica, Bank::new(topology, ShardId(1)));
            Watcher { now, shard, clocks: Clocks::default() }
        }

        /// Lets a second pass, after which the first servers report clocks that are off by the
        /// given milliseconds. Returns both differences in milliseconds, and the cause in the
        /// finding.
        fn second(&mut self, errors: &[i64]) -> ([Option<u128>; 2], Option<String>) {
            self.now = self.now + Duration::from_secs(1);
            for (from, error) in (1..).map(NodeId).zip(errors) {
                let wall =
                    (1_800_000_000_000_000_000 + self.now.0 * 1000).saturating_add_signed(error * 1_000_000);
                let input = match from.0 {
                    1 => Input::WallTime(wall),
                    2 | 3 => Input::Peer { from, message: NamedMessage::WallTime(wall).into() },
                    _ => {
                        self.clocks.record(self.now, from, wall);
                        continue;
                    }
                };
                self.shard.step(self.now, input, &mut Output::default());
            }
            let (apart, finding) = self.clocks.compare(self.now, &self.shard);
            let cause = finding.and_then(|finding| Some(finding.text.split_once(';')?.0.to_string()));
            ([apart.within_cluster, apart.between_clusters].map(|by| by.map(|by| by.as_millis())), cause)
        }

        fn lasting(&mut self, errors: &[i64]) -> ([Option<u128>; 2], Option<String>) {
            for _ in 0..5 {
                self.second(errors);
            }
            self.second(errors)
        }
    }

    #[test]
    fn only_the_server_with_the_wrong_clock_reports_it() {
        let own = Watcher::new().lasting(&[-90_000, 0, 0]);
        assert_eq!(own, ([Some(90_000), None], Some("its clock is 90 s behind S2 and S3".into())));
        assert_eq!(Watcher::new().lasting(&[0, 90_000, 0, 5, 5, HOUR]), ([Some(90_000), Some(5)], None));
        assert_eq!(Watcher::new().lasting(&[900, 0, 0]), ([Some(900), None], None));
        assert_eq!(Watcher::new().lasting(&[HOUR]), ([None, None], None), "it has nothing to compare");
    }

    #[test]
    fn a_cluster_whose_clocks_are_all_wrong_is_found_by_the_others() {
        let apart = [Some(0), Some(HOUR as u128)];
        let wrong = Watcher::new().lasting(&[HOUR, HOUR, HOUR, 0, 0, 0, 0, 0, 0]);
        assert_eq!(wrong, (apart, Some("its clock is 60 min ahead of S4, S5, S6, S7, S8 and S9".into())));
        assert_eq!(Watcher::new().lasting(&[0, 0, 0, HOUR, HOUR, HOUR, 0, 0, 0]), (apart, None));
        let (_, tie) = Watcher::new().lasting(&[0, 0, 0, HOUR, HOUR, HOUR]);
        assert_eq!(tie.as_deref(), Some("its clock is 60 min behind S4, S5 and S6"));
    }

    #[test]
    fn a_clock_beyond_the_offset_is_named_by_those_behind_it() {
        let check = |offset_ms, leads_ms: [u64; 3]| {
            let clocks = (1..).map(NodeId).zip(leads_ms.map(|ms| ms * 1_000_000)).collect();
            check_offset(NodeId(1), &clocks, Duration::from_millis(offset_ms)).map(|finding| finding.text)
        };
        let text = check(5, [0, 20, 6]).expect("a finding");
        assert!(text.starts_with("its clock is behind S2 by more than max_clock_offset_ms (5)"), "{text}");
        assert!(text.contains("set max_clock_offset_ms = 25 "), "{text}");
        assert!(check(0, [0, 900, 0]).expect("a finding").ends_with("synchronise the clocks"));

        assert_eq!(check(25, [0, 20, 20]), None);
        assert_eq!(check(0, [20, 0, 0]), None, "the readings may have been slow");
        assert_eq!(check(0, [0, 5000, 0]), None, "S2 reports itself");
    }

    #[test]
    fn late_readings_and_servers_that_are_gone_cause_no_finding() {
        let mut watcher = Watcher::new();
        for _ in 0..3 {
            assert_eq!(watcher.second(&[0, -5000, -5000]).1, None);
            assert_eq!(watcher.second(&[0, 0, 0]).1, None);
        }
        assert!(watcher.lasting(&[0, 0, 0, HOUR, HOUR, HOUR]).1.is_some());
        assert_eq!(watcher.lasting(&[0, 0, 0]), ([Some(0), None], None));
    }
}
