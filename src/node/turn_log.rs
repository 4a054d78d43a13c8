//! Collects the events of each turn (one iteration of a server's event loop), and publishes the
//! server's status.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::bank::{LockTable, command};
use crate::base::clock::uptime;
use crate::base::os;
use crate::base::types::{NodeId, Slot, Time, TxnId};
use crate::calls::failure::ErrorCounts;
use crate::paxos::{self, Standing};
use crate::shard::{self, Notice, Shard, drive};
use crate::support::metrics::{Counts, Latencies, Served, ServerMetrics};
use crate::transport::admin::activity::{Sample, Samples, Tally};
use crate::transport::admin::failures::Failures;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::growth::GrowthStatus;
use crate::transport::admin::status::LineupStatus;
use crate::transport::admin::status::{
    ClockDifferences, JournalStatus, Pace, ServerRole, Status, VolumeStatus, Won, awaited_servers_message,
};
use crate::wal::{Disk, Wal};

/// The maximum number of distinct disk faults that a server reports.
const MAX_REPORTED_FAULTS: usize = 1000;
/// The interval between two checks of the transactions in doubt.
const IN_DOUBT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A fault of the disk, with its description.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReportedDamage {
    /// Damage in a file of the journal, which the server fetches again from a peer.
    Journal(String),
    /// A file of the log that the census has missed, and replaces (W5).
    Lost(String),
    Other(String),
}

impl ReportedDamage {
    fn text(&self) -> &str {
        let (ReportedDamage::Journal(text) | ReportedDamage::Lost(text) | ReportedDamage::Other(text)) = self;
        text
    }
}

/// Returns the first word of each part of a fault's description. One of them names its file, which
/// is the first unless the text explains another failure.
fn subjects(text: &str) -> impl Iterator<Item = &str> {
    text.split(": ").filter_map(|part| part.split(' ').next())
}

/// The counters and events that the event loop reports. The counters run from the start of the
/// server, and each publication empties the lists.
#[derive(Default)]
pub(crate) struct TurnLog {
    pub messages_in: u64,
    pub messages_out: u64,
    /// For each decided slot that this server proposed: the number of its transactions, and the
    /// time from proposing it to applying it.
    pub led_slots: Vec<(u64, Duration)>,
    /// For each commit of the write-ahead log, the duration of a write and its sync.
    pub commits: Vec<Duration>,
    pub damage: Vec<ReportedDamage>,
    /// A description of the data loss that stops the cluster (W2), if there is one.
    pub lost: Option<String>,
    /// Whether a snapshot from another server has replaced the state since the last inspection.
    pub has_installed_snapshot: bool,
    pub wal_bytes: u64,
    /// The elections that this server has won since the last publication.
    pub won: Vec<Won>,
    /// Whether a part of the journal has arrived from a peer.
    has_fetched: bool,
    counts: Counts,
    half_commits: u64,
}

impl TurnLog {
    pub(crate) fn count_paxos(&mut self, event: &paxos::Event) {
        match event {
            paxos::Event::Leading { .. } => self.counts.elections_won += 1,
            paxos::Event::LostLeadership { .. } => self.counts.leadership_losses += 1,
            paxos::Event::Rewritten { .. } => self.counts.values_rewritten += 1,
            _ => {}
        }
    }

    pub(crate) fn count_shard(&mut self, event: &shard::Event) {
        match event {
            shard::Event::Applied { committed, half_commits, aborted } => {
                self.counts.committed += committed;
                self.half_commits += half_commits;
                for why in aborted {
                    self.counts.abort(*why);
                }
            }
            shard::Event::SnapshotInstalled { .. } => {
                self.counts.snapshots_installed += 1;
                self.has_installed_snapshot = true;
            }
            shard::Event::Journal(Notice::Fetched { .. }) => self.has_fetched = true,
            shard::Event::DigestsDiffer { .. } => self.counts.digest_mismatches += 1,
            _ => {}
        }
    }

    fn publish(&mut self, metrics: &mut ServerMetrics, now: Time) {
        metrics.counts = self.counts;
        metrics.messages_in = self.messages_in;
        metrics.messages_out = self.messages_out;
        metrics.wal_bytes = self.wal_bytes;
        for what in self.damage.drain(..) {
            metrics.record_damage(what.text());
        }
        for took in self.commits.drain(..) {
            metrics.record_sync(took);
        }
        for (transactions, latency) in self.led_slots.drain(..) {
            metrics.record_led(transactions, now.since(Time::default()), latency);
        }
    }
}

/// The part of a server's status that only its event loop knows.
pub(crate) struct LoopState {
    /// The uptime at the end of the turn.
    pub uptime: Duration,
    /// Whether an operator has disconnected the server.
    pub is_disconnected: bool,
    /// Whether the server is about to stop.
    pub leaving: bool,
    /// The bytes of all frames received, and of all frames sent.
    pub bytes: (u64, u64),
    /// The number of messages that were discarded instead of sent.
    pub dropped: u64,
    pub served: Served,
    pub error_replies: ErrorCounts,
    pub failures: Failures,
}

/// Measures how long transactions stay in doubt. A busy shard always has some in doubt, so this
/// type takes the set at one point in time, and tracks it until all of its transactions are
/// decided.
#[derive(Default)]
struct InDoubtTimer {
    tracked: Vec<TxnId>,
    since: Time,
    last_check: Time,
}

impl InDoubtTimer {
    /// Returns a lower bound of the time for which the oldest transaction has been in doubt.
    fn age(&mut self, now: Time, locks: &LockTable) -> Duration {
        if now.since(self.last_check) >= IN_DOUBT_CHECK_INTERVAL {
            self.last_check = now;
            self.tracked.retain(|id| locks.get(id).is_some());
            if self.tracked.is_empty() {
                self.tracked = locks.iter().map(|(id, _)| id).collect();
                self.since = now;
            }
        }
        self.last_check.since(self.since)
    }
}

/// Finds the end of a server's start, which is the first transaction in its log. Until then, its
/// syncs and slots serve only elections and bookkeeping.
#[derive(Default)]
struct StartPhase {
    is_over: bool,
    /// The last slot that was applied at the end of the previous turn.
    applied: Option<Slot>,
}

impl StartPhase {
    fn is_over(&mut self, shard: &Shard) -> bool {
        let applied = shard.bank().applied();
        let mut slot = self.applied.replace(applied).unwrap_or(applied).next();
        while !self.is_over
            && let Some((_, value)) = shard.replica().entry(slot)
        {
            self.is_over = command::blocks(&value.0).flatten().any(|block| block.range().is_some());
            slot = slot.next();
        }
        self.is_over
    }
}

/// Publishes a server's status at the end of each turn.
#[derive(Default)]
pub(crate) struct StatusPublisher {
    status: Arc<Mutex<Status>>,
    turn: TurnLog,
    /// The highest slot that a leader has reported as decided.
    known_decided: Slot,
    /// Every disk fault that has been reported since the start. Those of a file are removed once it
    /// is replaced, so that they are reported again if they recur.
    damage: BTreeSet<ReportedDamage>,
    /// The lost files of the log that the status does not show as replaced yet.
    lost_files: Vec<String>,
    /// The same for the damaged files of the journal, since a part of it has been fetched.
    fetched_files: Vec<String>,
    samples: Samples,
    failures: Failures,
    in_doubt: InDoubtTimer,
    start: StartPhase,
    /// The role that the name of the thread shows.
    role_in_name: Option<ServerRole>,
}

impl StatusPublisher {
    pub(crate) fn new(status: Arc<Mutex<Status>>) -> StatusPublisher {
        StatusPublisher { status, ..StatusPublisher::default() }
    }

    /// Returns the log of the current turn.
    pub(crate) fn turn(&mut self) -> &mut TurnLog {
        &mut self.turn
    }

    /// Records that a leader reported all slots up to `decided` as decided.
    pub(crate) fn record_decided(&mut self, decided: Slot) {
        self.known_decided = self.known_decided.max(decided);
    }

    /// A copy of the status that was published last.
    pub(crate) fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// Returns the samples of the status that were taken after the uptime `after`, followed by one
    /// of the current status.
    pub(crate) fn samples(&self, after: Option<Duration>) -> Vec<Sample> {
        let mut samples = self.samples.after(after);
        samples.push(sample(&self.status.lock(), self.turn.half_commits, self.failures));
        samples
    }

    /// Publishes the findings and clock differences, which are too expensive to compute in every
    /// turn.
    pub(crate) fn publish_inspection(&mut self, findings: Vec<Finding>, clocks: ClockDifferences) {
        let repair =
            |all: &[Finding]| all.iter().find(|finding| FindingKind::is_repair(&finding.kind)).cloned();
        let slow_disk =
            |all: &[Finding]| all.iter().find(|finding| finding.is(FindingKind::DiskSlow)).cloned();
        let current = repair(&findings);
        let is_slow = slow_disk(&findings);
        let mut status = self.status.lock();
        let server = status.server;
        let earlier = repair(&status.findings);
        let was_slow = slow_disk(&status.findings);
        status.findings = findings;
        status.ledger.get_or_insert_default().clocks = clocks;
        drop(status);
        match (earlier, current) {
            (None, Some(finding)) => log::warn!("{server} is not ready: {}", finding.text),
            (Some(_), None) => log::info!("{server}: its journal and its index are complete again"),
            _ => {}
        }
        match (was_slow, is_slow) {
            (None, Some(finding)) => log::warn!("{server}: {}", finding.text),
            (Some(_), None) => log::info!("{server}: its disk is no longer far slower than others"),
            _ => {}
        }
    }

    /// A lower bound of the time for which the oldest transaction has been in doubt.
    pub(crate) fn in_doubt_for(&self) -> Duration {
        self.status.lock().in_doubt_for
    }

    pub(crate) fn publish_growth(&self, growth: GrowthStatus) {
        self.status.lock().growth = Some(growth);
    }

    pub(crate) fn publish_pace(&self, pace: Pace) {
        self.status.lock().pace = Some(pace);
    }

    pub(crate) fn publish_volumes(&self, volumes: VolumeStatus) {
        self.status.lock().volumes = volumes;
    }

    /// Publishes the start time of the last backup, and the time up to which a followed backup is
    /// complete, in seconds since 1970.
    pub(crate) fn publish_backups(&self, last: u64, followed: u64) {
        let mut status = self.status.lock();
        status.last_backup = last;
        status.followed_backup = followed;
    }

    /// Publishes the reason why the server has stopped permanently.
    pub(crate) fn publish_stopped(&self, error: &io::Error) {
        let mut status = self.status.lock();
        status.metrics.counts.digest_mismatches += u64::from(drive::divergence(error).is_some());
        status.stopped = Some(error.to_string());
    }

    /// Logs the disk faults of this turn that are new. Every election campaign and every read of
    /// the log finds the same faults again. Forgets the faults of the journal once a part of it has
    /// been fetched.
    fn report_damage(&mut self, server: NodeId) {
        let damage = &mut self.turn.damage;
        damage.extend(self.turn.lost.take().map(ReportedDamage::Other));
        damage.retain(|what| self.damage.len() < MAX_REPORTED_FAULTS && self.damage.insert(what.clone()));
        for what in damage.iter() {
            log::error!("{server}: {}", what.text());
            if let ReportedDamage::Lost(text) = what {
                self.lost_files.extend(subjects(text).next().map(String::from));
            }
        }

        if std::mem::take(&mut self.turn.has_fetched) {
            for what in self.damage.extract_if(.., |what| matches!(what, ReportedDamage::Journal(_))) {
                self.fetched_files.extend(subjects(what.text()).next().map(String::from));
            }
        }
    }

    /// Replaces all that the status says about a file with one line, once the file is whole again.
    fn report_repairs<D: Disk>(&mut self, shard: &Shard, wal: &Wal<D>) {
        let mut replaced = Vec::new();
        if wal.missing_files().is_none() {
            replaced.append(&mut self.lost_files);
        }
        if shard.journal_progress().missing_bytes == 0 {
            replaced.append(&mut self.fetched_files);
        }

        for file in replaced {
            let is_about_file = |text: &str| subjects(text).any(|subject| subject == file);
            self.damage.retain(|what| !is_about_file(what.text()));

            let listed = &mut self.status.lock().metrics.damage;
            if listed.extract_if(.., |text| is_about_file(text)).count() > 0 {
                listed.push(format!("{file}: was lost or damaged, and has been replaced"));
            }
        }
    }

    /// Names the thread `S1 leader`, `S1 follower`, or else `S1`, so that each sample of a profiler
    /// carries the role that the server had at that moment.
    fn show_role_in_thread_name(&mut self, server: NodeId, role: ServerRole, is_disconnected: bool) {
        let shown =
            (!is_disconnected && matches!(role, ServerRole::Leader | ServerRole::Follower)).then_some(role);
        if shown == self.role_in_name {
            return;
        }
        self.role_in_name = shown;
        let name = match shown {
            Some(role) => format!("{server} {role}"),
            None => server.to_string(),
        };
        if let Err(e) = os::rename_thread(&name) {
            log::debug!("the thread cannot be named {name}: {e}");
        }
    }

    /// Publishes the status of the server at the end of this turn.
    pub(crate) fn publish<D: Disk>(&mut self, now: Time, shard: &Shard, wal: &Wal<D>, state: LoopState) {
        self.report_damage(shard.id());
        let replica = shard.replica();
        let bank = shard.bank();
        let standing = replica.standing(now);
        let role = role(standing, replica.is_voter());
        self.show_role_in_thread_name(shard.id(), role, state.is_disconnected);
        let leader = match standing {
            Standing::Leading => Some(shard.id()),
            Standing::Following(leader) => Some(leader),
            Standing::Searching | Standing::NoQuorum => None,
        };
        let awaited = shard.awaited_founders(now);
        let led_until = replica.led_until(now, shard.timeouts().election()).map_or(Duration::ZERO, uptime);
        let in_flight = if replica.is_leader() { replica.position().0 - replica.decided().0 } else { 0 };
        let known_decided = self.known_decided.max(replica.known_decided());
        let (queued, queued_bytes) = shard.queue();
        let log_bytes = wal.segments_bytes();
        let syncs = wal.disk().syncs();
        let in_doubt_for = self.in_doubt.age(now, bank.locks());
        let is_starting = !self.start.is_over(shard);

        let mut status = self.status.lock();
        status.uptime = state.uptime;
        status.role = role;
        status.leader = leader;
        status.led_until = led_until;
        if status.awaited != awaited && !awaited.is_empty() {
            log::warn!("{}: {}", shard.id(), awaited_servers_message(&awaited));
        }
        status.awaited = awaited;
        status.failed = state.is_disconnected;
        status.leaving = state.leaving;
        status.repairing = replica.lacks_votes();
        status.disputed = shard.is_silent();
        status.ballot = replica.promised();
        status.decided = replica.decided();
        // Only a slot changes the state. A new status has no digest yet.
        if status.applied != bank.applied() || status.digest == 0 {
            status.digest = bank.digest();
        }
        status.applied = bank.applied();
        status.lag = known_decided.0.saturating_sub(bank.applied().0);
        status.level = bank.rules().level;
        status.room = replica.free_space();
        status.log_bytes = log_bytes;
        status.in_doubt = bank.locks().len() as u64;
        status.in_doubt_for = in_doubt_for;
        status.keys = shard.keys_in_use() as u64;
        status.key_limit = shard.key_limit() as u64;
        status.error_replies = state.error_replies;
        status.accounts = bank.total_accounts();
        status.own_accounts = bank.own_accounts();
        status.lineup = LineupStatus::of(shard);
        let figures = status.ledger.get_or_insert_default();
        figures.accounts = bank.ledger().opened_accounts();
        figures.keys = bank.ledger().remembered_keys() as u64;
        figures.reservations = bank.ledger().open_reservations() as u64;
        figures.journal = JournalStatus::of(shard);
        status.queued = queued as u64;
        status.queued_bytes = queued_bytes as u64;
        status.in_flight = in_flight;
        status.elections.append(&mut self.turn.won);
        let metrics = &mut status.metrics;
        (metrics.bytes_in, metrics.bytes_out) = state.bytes;
        metrics.dropped_messages = state.dropped;
        metrics.served = state.served;
        metrics.syncs = syncs;
        self.failures = state.failures;
        self.turn.publish(metrics, now);
        if is_starting {
            metrics.sync_latency = Latencies::default();
            metrics.led_latency = Latencies::default();
        }
        self.samples.observe(state.uptime, || sample(&status, self.turn.half_commits, self.failures));
        drop(status);

        self.report_repairs(shard, wal);
    }
}

fn sample(status: &Status, half_commits: u64, failures: Failures) -> Sample {
    Sample::of(status, Tally { half_commits, failures, syncs: status.metrics.sync_durations })
}

fn role(standing: Standing, votes: bool) -> ServerRole {
    match standing {
        _ if !votes => ServerRole::Learner,
        Standing::Leading => ServerRole::Leader,
        Standing::Following(_) => ServerRole::Follower,
        Standing::Searching => ServerRole::Searching,
        Standing::NoQuorum => ServerRole::NoQuorum,
    }
}
