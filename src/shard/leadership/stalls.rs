//! Tells slow servers from dead ones (P6).
//!
//! A server is silent while it waits for its disk. With fixed timeouts, a slow disk therefore looks
//! like a crash, and an election that needs several syncs times out again and again. So each server
//! estimates its *stall*: the time for which one of its next turns may keep it silent. It reports
//! the stall to its witnesses. The stall of a cluster is that of its quickest live majority, and
//! whoever waits for a cluster [stretches](Timeouts::stretched) its timeouts for that stall.
//!
//! A server's stall is the larger of two estimates:
//!
//! * The time of the last sync, times the syncs of a long turn. This follows the disk at once, in
//!   both directions. A server measures its disk when it starts, and again whenever a slow result
//!   has become old.
//! * The second longest of the recent turns. This covers erratic disks and busy processors. The
//!   longest turn is left out, because one pause does not make a server slow.
//!
//! Safety depends on none of this.

use std::time::Duration;

use smallvec::SmallVec;

use crate::base::config::{ClusterTimeouts, Timeouts};
use crate::base::types::{NodeId, ShardId, Time};
use crate::paxos::ElectionPace;
use crate::shard::io::CoreSettings;

/// The syncs of a long turn: two for a promise, and two for a new file.
const SYNCS_PER_TURN: u32 = 4;
/// A turn or a sync counts as recent for one to two of these periods.
const PERIOD: Duration = Duration::from_secs(10);
/// The age at which a slow sync is measured again.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// A report lasts for this many heartbeat intervals, plus [`REPORT_STALLS`] times its own stall.
const REPORT_HEARTBEATS: u32 = 40;
/// A report must outlast the longest election timer that it causes.
const REPORT_STALLS: u32 = 6;
/// A search for a leader allows for a stall of its own duration divided by this number. Each
/// attempt then lasts at most twice as long as all earlier ones together.
const SEARCH_STALLS: u32 = 9;

/// The two longest of the recent durations.
#[derive(Clone, Default, Debug)]
struct RecentLongest {
    /// Those of the current period and of the previous one, the longest first.
    periods: [[Duration; 2]; 2],
    period_start: Time,
}

impl RecentLongest {
    fn record(&mut self, now: Time, took: Duration) {
        if now.since(self.period_start) >= PERIOD {
            self.period_start = now;
            self.periods = [Default::default(), self.periods[0]];
        }

        let [longest, second] = self.periods[0];
        self.periods[0] = [longest.max(took), second.max(took.min(longest))];
    }

    fn longest(&self) -> Duration {
        let [current, previous] = self.periods;
        current[0].max(previous[0])
    }

    fn second_longest(&self) -> Duration {
        let [current, previous] = self.periods;
        current[0].min(previous[0]).max(current[1]).max(previous[1])
    }
}

/// How a server's disk compares with those of other servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskSpeed {
    /// It is quick, or no server is much quicker.
    Usual,
    /// It is *sick*: its last two syncs each took an election timeout, and some server is much
    /// quicker. `is_needed` means that no majority of its own cluster is.
    Sick { is_needed: bool },
}

/// The numbers of servers that are much quicker than this one.
#[derive(Default)]
struct QuickerServers {
    peers: usize,
    in_bank: usize,
}

/// The stalls of this server and of its witnesses.
#[derive(Clone, Default, Debug)]
pub(crate) struct Stalls {
    /// The durations of the last two syncs, the last one first.
    last_syncs: [Duration; 2],
    /// The end of the last turn that had a sync.
    synced_at: Option<Time>,
    last_turn: Duration,
    turns: RecentLongest,
    syncs: RecentLongest,
    reports: Vec<StallReport>,
    /// Whether any known stall may stretch a timeout. Otherwise a turn has nothing to compute.
    pub has_slow_server: bool,
}

#[derive(Clone, Debug)]
struct StallReport {
    server: NodeId,
    stall: Duration,
    /// `None` if the server is known to have stopped.
    expires: Option<Time>,
}

impl Stalls {
    /// Records a turn that has just ended. `sync` is the duration of a sync in that turn.
    pub(crate) fn record_turn(&mut self, now: Time, took: Duration, sync: Option<Duration>) {
        if let Some(sync) = sync {
            self.last_syncs = [sync, self.last_syncs[0]];
            self.synced_at = Some(now);
        }
        self.last_turn = took;
        self.turns.record(now, took);
        self.syncs.record(now, sync.unwrap_or_default());
    }

    pub(crate) fn record_report(&mut self, now: Time, server: NodeId, stall: Duration, timeouts: &Timeouts) {
        let stall = limited(stall);
        let expires = now + timeouts.heartbeat() * REPORT_HEARTBEATS + stall * REPORT_STALLS;
        self.reports.retain(|report| report.server != server);
        self.reports.push(StallReport { server, stall, expires: Some(expires) });
    }

    /// Stops counting `server` as live until it reports again.
    pub(crate) fn record_stop(&mut self, server: NodeId) {
        if let Some(report) = self.reports.iter_mut().find(|report| report.server == server) {
            report.expires = None;
        }
    }

    /// This server's stall.
    pub(crate) fn own(&self) -> Duration {
        limited(self.turns.second_longest().max(self.last_sync() * SYNCS_PER_TURN))
    }

    /// The highest stall that this server has recently had.
    pub(crate) fn own_peak(&self) -> Duration {
        self.own().max(limited(self.syncs.longest() * SYNCS_PER_TURN))
    }

    pub(crate) fn last_sync(&self) -> Duration {
        self.last_syncs[0]
    }

    /// Whether this server should sync only to find out how long that takes.
    pub(crate) fn is_measurement_due(&self, now: Time, configured: &Timeouts) -> bool {
        self.synced_at.is_none_or(|at| {
            now.since(at) >= MEASURE_INTERVAL && configured.is_stretched_by(self.last_sync() * SYNCS_PER_TURN)
        })
    }

    /// Whether `peer` stalls for less than `delay`. A peer that has never reported counts as quick.
    pub(crate) fn is_quicker(&self, now: Time, peer: NodeId, delay: Duration) -> bool {
        let report = self.reports.iter().find(|report| report.server == peer);
        report.is_none_or(|report| report.stall < delay && Some(now) < report.expires)
    }

    pub(crate) fn disk_speed(&self, now: Time, settings: &CoreSettings) -> DiskSpeed {
        let sync = self.last_syncs[0].min(self.last_syncs[1]);
        if !self.has_slow_server || sync < settings.configured_timeouts.election() {
            return DiskSpeed::Usual;
        }

        match self.count_much_quicker(now, limited(sync * SYNCS_PER_TURN), settings) {
            QuickerServers { in_bank: 0, .. } => DiskSpeed::Usual,
            QuickerServers { peers, .. } => DiskSpeed::Sick { is_needed: peers < settings.majority() },
        }
    }

    /// Whether any live server, of any cluster, is much quicker than this one.
    pub(crate) fn has_much_quicker(&self, now: Time, settings: &CoreSettings) -> bool {
        self.count_much_quicker(now, self.own(), settings).in_bank > 0
    }

    /// A stall of zero shows nothing: it comes before the first measurement.
    fn count_much_quicker(&self, now: Time, stall: Duration, settings: &CoreSettings) -> QuickerServers {
        let mut count = QuickerServers::default();
        for report in self.live_reports(now) {
            if !report.stall.is_zero() && report.stall * Timeouts::MUCH_SLOWER <= stall {
                count.peers += usize::from(settings.members.contains(&report.server));
                count.in_bank += 1;
            }
        }
        count
    }

    /// The stall that another server has reported, or zero if it is not live.
    pub(crate) fn of_server(&self, now: Time, server: NodeId) -> Duration {
        self.live_reports(now)
            .find(|report| report.server == server)
            .map_or(Duration::ZERO, |report| report.stall)
    }

    /// The longest stall of any live server, of any cluster.
    pub(crate) fn longest(&self, now: Time) -> Duration {
        self.live_reports(now).map(|report| report.stall).fold(self.own(), Duration::max)
    }

    /// Returns the timeouts for waiting on each cluster. All of them allow for this server's own
    /// stall too, because it reads no answer while it syncs.
    pub(crate) fn timeouts(&self, now: Time, settings: &CoreSettings) -> ClusterTimeouts {
        let configured = &settings.configured_timeouts;
        let slow = self.live_reports(now).filter(|report| configured.is_stretched_by(report.stall));
        let mut shards = Vec::from_iter(slow.map(|report| settings.roster.shard_of(report.server)));
        shards.sort_unstable();
        shards.dedup();

        let stalls = shards.into_iter().map(|shard| (shard, self.of_cluster(now, shard, settings).0));
        ClusterTimeouts::stretched(configured, self.own(), stalls)
    }

    /// Returns the pace of elections, for a server that has `searched` for a leader for so long.
    pub(crate) fn election_pace(
        &self,
        now: Time,
        searched: Duration,
        settings: &CoreSettings,
    ) -> ElectionPace {
        let configured = &settings.configured_timeouts;
        let live = self.live_servers(now, settings.shard, settings);
        let among_quickest = |count: usize| live[count.min(live.len()) - 1].0;
        let majority = settings.majority();
        let own = self.own();

        // A quick server may be unable to vote, so a search that goes on waits for slower ones too.
        let stall = (searched / SEARCH_STALLS).clamp(among_quickest(majority), among_quickest(live.len()));
        // Giving up on a majority serves nobody, so it allows for an unnoticed failure.
        let quorum_stall = among_quickest(majority + 1).max(own);
        let is_outpaced =
            own >= configured.election() && self.count_much_quicker(now, own, settings).peers > 0;

        ElectionPace {
            timeout: configured.stretched(stall).election(),
            quorum_timeout: configured.stretched(quorum_stall).election(),
            last_turn: if self.has_slow_server { self.last_turn } else { Duration::ZERO },
            defers: is_outpaced && searched < configured.stretched(own).election(),
        }
    }

    /// Returns the stall of a cluster, and the server that has it. That is the slowest server of
    /// the quickest live majority, or of all live servers if they are no majority.
    pub(crate) fn of_cluster(
        &self,
        now: Time,
        shard: ShardId,
        settings: &CoreSettings,
    ) -> (Duration, NodeId) {
        let quickest =
            self.live_servers(now, shard, settings).into_iter().take(settings.roster.majority_of(shard));
        quickest.max().unwrap_or((Duration::ZERO, settings.me))
    }

    /// The live servers of a cluster with their stalls, the quickest first.
    fn live_servers(
        &self,
        now: Time,
        shard: ShardId,
        settings: &CoreSettings,
    ) -> SmallVec<(Duration, NodeId), 8> {
        let mut stalls = SmallVec::new();
        if shard == settings.shard {
            stalls.push((self.own(), settings.me));
        }
        for report in self.live_reports(now) {
            if settings.roster.shard_of(report.server) == shard && settings.roster.is_member(report.server) {
                stalls.push((report.stall, report.server));
            }
        }
        stalls.sort_unstable();
        stalls
    }

    /// A report outlasts this server's own stall, during which the next one waits in a socket.
    fn live_reports(&self, now: Time) -> impl Iterator<Item = &StallReport> {
        let own = self.own();
        self.reports.iter().filter(move |report| report.expires.is_some_and(|expires| now < expires + own))
    }
}

fn limited(stall: Duration) -> Duration {
    stall.min(Timeouts::MAX_SYNC * SYNCS_PER_TURN)
}
