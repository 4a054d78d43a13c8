//! Tells slow servers from dead ones (P6).
//!
//! A server is silent while it waits for its disk. With fixed timeouts, a slow disk therefore looks
//! like a crash, and an election that needs several syncs times out again and again. So each server
//! estimates its *stall*: the time for which one of its next turns may keep it silent. It reports
//! the stall to its witnesses, and all of them [stretch](Timeouts::stretched) their timeouts.
//!
//! The stall is the larger of two estimates:
//!
//! * The time of the last sync, times the syncs of a long turn. This follows the disk at once, in
//!   both directions. A server measures its disk when it starts, and again whenever a slow result
//!   has become old.
//! * The second longest of the recent turns. This covers erratic disks and busy processors. The
//!   longest turn is left out, because one pause does not make a server slow.
//!
//! Safety depends on none of this.

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::{NodeId, ShardId, Time};
use crate::shard::io::CoreSettings;

/// The syncs of a long turn: two for a promise, and two for a new file.
const SYNCS_PER_TURN: u32 = 4;
/// A turn counts as recent for one to two of these periods.
const PERIOD: Duration = Duration::from_secs(10);
/// The age at which a slow sync is measured again.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// A report lasts for this many heartbeat intervals, plus [`REPORT_STALLS`] times its own stall.
const REPORT_HEARTBEATS: u32 = 40;
/// A report must outlast the longest election timer that it causes.
const REPORT_STALLS: u32 = 6;

/// The stalls of this server and of its witnesses.
#[derive(Clone, Default, Debug)]
pub(crate) struct Stalls {
    /// The duration of the last sync, and the end of its turn.
    last_sync: Option<(Duration, Time)>,
    /// The two longest turns of the current period and of the previous one, the longest first.
    longest_turns: [[Duration; 2]; 2],
    period_start: Time,
    reports: Vec<StallReport>,
}

#[derive(Clone, Debug)]
struct StallReport {
    server: NodeId,
    stall: Duration,
    expires: Time,
}

impl Stalls {
    /// Records a turn that has just ended. `sync` is the duration of a sync in that turn.
    pub(crate) fn record_turn(&mut self, now: Time, took: Duration, sync: Option<Duration>) {
        if let Some(sync) = sync {
            self.last_sync = Some((sync, now));
        }
        if now.since(self.period_start) >= PERIOD {
            self.period_start = now;
            self.longest_turns = [Default::default(), self.longest_turns[0]];
        }
        let [longest, second] = self.longest_turns[0];
        self.longest_turns[0] = [longest.max(took), second.max(took.min(longest))];
    }

    pub(crate) fn record_report(&mut self, now: Time, server: NodeId, stall: Duration, timeouts: &Timeouts) {
        let stall = limited(stall);
        let expires = now + timeouts.heartbeat() * REPORT_HEARTBEATS + stall * REPORT_STALLS;
        self.reports.retain(|report| report.server != server);
        self.reports.push(StallReport { server, stall, expires });
    }

    /// This server's stall.
    pub(crate) fn own(&self) -> Duration {
        let [current, previous] = self.longest_turns;
        let second_longest = current[0].min(previous[0]).max(current[1]).max(previous[1]);
        let sync = self.last_sync.map_or(Duration::ZERO, |(sync, _)| sync);
        limited(second_longest.max(sync * SYNCS_PER_TURN))
    }

    /// Whether this server should sync only to find out how long that takes.
    pub(crate) fn is_measurement_due(&self, now: Time, configured: &Timeouts) -> bool {
        self.last_sync.is_none_or(|(sync, at)| {
            now.since(at) >= MEASURE_INTERVAL && configured.is_stretched_by(sync * SYNCS_PER_TURN)
        })
    }

    /// Whether `peer` stalls for less than `delay`. Earlier releases report no stall, and count as
    /// quick.
    pub(crate) fn is_quicker(&self, now: Time, peer: NodeId, delay: Duration) -> bool {
        let report = self.reports.iter().find(|report| report.server == peer);
        report.is_none_or(|report| report.stall < delay && now < report.expires)
    }

    /// Returns the timeouts that suit the known stalls.
    ///
    /// A transaction waits for the quickest majority of each of its clusters, so one slow follower
    /// stretches none of its timeouts. Elections allow for one more server, which the majority
    /// needs after the next failure. Followers that form a majority do not allow for their
    /// `leader`: a disk that slows down often dies, and they can do without it.
    pub(crate) fn timeouts(&self, now: Time, leader: Option<NodeId>, settings: &CoreSettings) -> Timeouts {
        let majority = settings.roster.majority();
        let mut in_bank = self.own();
        for report in &self.reports {
            let stalls = self.of_cluster(now, settings.roster.shard_of(report.server), None, settings);
            in_bank = stalls.into_iter().take(majority).fold(in_bank, Duration::max);
        }
        let mut stalls = self.of_cluster(now, settings.shard, leader, settings);
        if stalls.len() < majority {
            stalls = self.of_cluster(now, settings.shard, None, settings);
        }
        let in_cluster = stalls.into_iter().take(majority + 1).fold(self.own(), Duration::max);
        Timeouts {
            election_timeout_ms: settings.configured_timeouts.stretched(in_cluster).election_timeout_ms,
            ..settings.configured_timeouts.stretched(in_bank)
        }
    }

    /// The stalls of a cluster's live servers, `except` one other server, in ascending order.
    fn of_cluster(
        &self,
        now: Time,
        shard: ShardId,
        except: Option<NodeId>,
        settings: &CoreSettings,
    ) -> Vec<Duration> {
        let mut stalls = Vec::new();
        if shard == settings.shard {
            stalls.push(self.own());
        }
        for report in self.reports.iter().filter(|report| Some(report.server) != except) {
            if now < report.expires && settings.roster.shard_of(report.server) == shard {
                stalls.push(report.stall);
            }
        }
        stalls.sort_unstable();
        stalls
    }
}

fn limited(stall: Duration) -> Duration {
    stall.min(Timeouts::MAX_SYNC * SYNCS_PER_TURN)
}
