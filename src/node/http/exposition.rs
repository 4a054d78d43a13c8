//! The metrics of a server and its process, in the text format of Prometheus.
//!
//! The series of the server begin with `shardpaxosbank_` and have the labels `server` and `shard`.
//! The series of the process have the names that Prometheus' own client libraries use, without
//! labels.
//!
//! Counters start with the process. Transactions are counted when the log is applied, which omits
//! those that arrive in a snapshot, those that abort before they reach a log, and duplicates of an
//! id. Each retry under a new id counts. A shard that voted YES counts an abort as `other-shard`.
//!
//! `named_accounts` omits `world`. `named_keys` counts a key twice once its reservation has ended.
//! After a split, both shards count the earlier keys.

use std::fmt;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::prometheus_text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;
use rustix::process::{Resource, getrlimit};

use crate::base::config::Roster;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::os;
use crate::net::security::SecurityStatus;
use crate::node::health::leadership::leads;
use crate::node::http::pages::{VERSION, readiness, role_name};
use crate::support::metrics::Durations;
use crate::support::usage;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::growth::share;
use crate::transport::admin::status::Seat;
use crate::transport::admin::status::{LedgerStatus, ServerRole, Status};

/// The inputs of the metrics that are not part of the status.
#[derive(Clone, Debug)]
pub(super) struct MetricsContext {
    pub roster: Roster,
    /// The start time of the process, in seconds since 1970.
    pub started: f64,
    /// The current wall time, in seconds since 1970.
    pub wall: f64,
    /// The state of the server's certificates and users, in a secured bank.
    pub security: Option<SecurityStatus>,
    /// The number of times that a changed configuration file was refused.
    pub refused_configs: u64,
    /// The available and the total bytes of the file system that holds the log.
    pub space: Option<(u64, u64)>,
}

/// Renders the metrics page. `uptime` is the current uptime of the process.
pub(super) fn page(status: Status, uptime: Duration, mut context: MetricsContext) -> String {
    context.roster.learn(&status.lineup.known);
    let shard = context.roster.shard_of(status.server);
    let started = context.started;
    let labels = [("server", status.server.to_string()), ("shard", shard.to_string())];
    let labels = labels.into_iter().map(|(name, value)| (name.into(), value.into()));
    let mut server = Registry::with_prefix_and_labels("shardpaxosbank", labels);
    server.register_collector(Box::new(ServerCollector { status, uptime, context }));
    let mut process = Registry::with_prefix("process");
    process.register_collector(Box::new(ProcessCollector { started }));
    let mut text = String::new();
    for registry in [server, process] {
        encode(&mut text, &registry).expect("a string takes everything");
    }
    text
}

#[derive(Debug)]
struct ServerCollector {
    status: Status,
    uptime: Duration,
    context: MetricsContext,
}

impl Collector for ServerCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsWriter(encoder);
        page.labelled("build_info", "The version that runs", "version", [(VERSION, ConstGauge::new(1u64))])?;
        page.gauge(
            "rules_level",
            "The level of the rules that its shard follows",
            u64::from(self.status.level),
        )?;
        page.gauge(
            "rules_level_limit",
            "The highest level that its release knows",
            u64::from(HIGHEST_LEVEL),
        )?;
        page.gauge("uptime_seconds", "How long the process has been running", self.uptime.as_secs_f64())?;
        let age = self.uptime.saturating_sub(self.status.uptime).as_secs_f64();
        page.gauge(
            "last_turn_age_seconds",
            "How old the numbers of this server are: time since its event loop turned",
            age,
        )?;
        page.gauge(
            "stopped",
            "1 if the server stopped permanently",
            u64::from(self.status.stopped.is_some()),
        )?;
        page.gauge(
            "cut_off",
            "1 while an operator has disconnected the server",
            u64::from(self.status.failed),
        )?;
        self.health(&mut page)?;
        self.findings(&mut page)?;
        self.security(&mut page)?;
        self.transactions(&mut page)?;
        self.ledger(&mut page)?;
        self.growth(&mut page)?;
        self.served(&mut page)?;
        self.cluster(&mut page)?;
        self.pace(&mut page)?;
        self.disk(&mut page)?;
        self.volumes(&mut page)?;
        self.network(&mut page)
    }
}

impl ServerCollector {
    fn health(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let is_ready = readiness(&self.status, self.uptime).is_ok();
        page.gauge("ready", "1 while the page /readyz succeeds", u64::from(is_ready))?;
        let roster = &self.context.roster;
        let fails =
            |finding: &&Finding| finding.is(FindingKind::Refused) || finding.is(FindingKind::Unreachable);
        let lost = || self.status.findings.iter().filter(fails).filter_map(|finding| finding.about);
        let count = |shard| lost().filter(|server| roster.shard_of(*server) == shard).count();
        page.labelled(
            "unreachable_servers",
            "Servers of each shard of the bank to which this server cannot connect",
            "of_shard",
            roster.shards().map(|shard| (shard.to_string(), ConstGauge::new(count(shard) as u64))),
        )
    }

    fn security(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let secrets = self.context.security.as_ref().map_or(0, |condition| condition.failed_reloads);
        let help = "Changes of the configuration, of users.toml or of certificates that were refused";
        page.counter("failed_reloads", help, self.context.refused_configs + secrets)?;
        let Some(condition) = &self.context.security else { return Ok(()) };
        if let Some(expires) = condition.expires {
            let help = "When the certificate of this server expires, in seconds since 1970";
            page.gauge("certificate_expiry_timestamp_seconds", help, expires)?;
        }
        if let Some(expires) = condition.authority_expires {
            let help = "When the first authority that this server trusts expires, in seconds since 1970";
            page.gauge("authority_expiry_timestamp_seconds", help, expires)?;
        }
        let help = "Logins with a wrong or unchecked password, or with the certificate of no user";
        page.counter("failed_logins", help, condition.failed_logins)
    }

    fn findings(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let help = "What the server reports as wrong at present; its page /status has the texts";
        let mut family = page.0.encode_descriptor("findings", help, None, MetricType::Gauge)?;
        for kind in FindingKind::ALL {
            let count = self.status.findings.iter().filter(|finding| finding.is(kind)).count();
            let labels = [("kind", kind.name()), ("severity", kind.severity().name())];
            ConstGauge::new(count as u64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn cluster(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let counts = &self.status.metrics.counts;
        page.labelled(
            "role",
            "1 for the role that this server has in its cluster",
            "role",
            ServerRole::ALL
                .map(|role| (role_name(role), ConstGauge::new(u64::from(role == self.status.role)))),
        )?;
        page.labelled(
            "seat",
            "1 for the place of this server in its cluster; only members count towards majorities",
            "seat",
            Seat::ALL.map(|seat| (seat.name(), ConstGauge::new(u64::from(seat == self.status.seat())))),
        )?;
        let roster = &self.context.roster;
        let members = roster.size_of(roster.shard_of(self.status.server)) as u64;
        page.gauge("cluster_members", "Servers of this cluster that count towards majorities", members)?;
        let copied = if self.status.seat() == Seat::Joining { self.status.copied_percent() } else { 100 };
        page.gauge(
            "copied_ratio",
            "The share of its shard that a joining server has copied, or else 1",
            copied as f64 / 100.0,
        )?;
        page.gauge(
            "leads",
            "1 while this server leads its cluster and can decide transactions, even if it is not ready",
            u64::from(leads(&self.status, self.uptime)),
        )?;
        page.gauge(
            "ballot_round",
            "Round of the highest ballot promised",
            self.status.ballot.round_in_epoch(),
        )?;
        page.gauge("decided_slot", "The last slot that this server knows as decided", self.status.decided.0)?;
        page.gauge("applied_slot", "The last slot that is applied to the accounts", self.status.applied.0)?;
        page.gauge(
            "lag_slots",
            "Slots that leaders have reported as decided and that this server has not applied",
            self.status.lag,
        )?;
        page.counter("elections_won", "Elections that this server won", counts.elections_won)?;
        page.counter("leadership_losses", "Leaderships that this server lost", counts.leadership_losses)?;
        page.counter(
            "digest_mismatches",
            "Slots at which other servers reported a different state; stopping for one counts once more",
            counts.digest_mismatches,
        )
    }

    fn pace(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let Some(pace) = &self.status.pace else { return Ok(()) };
        let help = "The election timeout for this cluster, which slow servers stretch";
        page.gauge("election_timeout_seconds", help, pace.election_timeout.as_secs_f64())?;

        let is_cause = |server| ConstGauge::new(u64::from(pace.stretched_by == Some(server)));
        page.labelled(
            "timeouts_stretched",
            "1 for the slow server of this cluster that makes timeouts longer than configured",
            "by",
            self.context
                .roster
                .cluster_of(self.status.server)
                .map(|server| (server.to_string(), is_cause(server))),
        )?;

        if pace.round_trips.is_empty() {
            return Ok(());
        }
        page.labelled(
            "peer_round_trip_seconds",
            "The round trip to each peer that answers, as the shortest of the last three",
            "peer",
            pace.round_trips
                .iter()
                .map(|(peer, took)| (peer.to_string(), ConstGauge::new(took.as_secs_f64()))),
        )
    }

    fn disk(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let metrics = &self.status.metrics;
        page.counter("syncs", "Syncs of the disk, of any file", metrics.syncs)?;
        page.histogram(
            "sync_duration_seconds",
            "How long one sync took when the log records of a turn were made durable",
            &metrics.sync_durations,
        )?;
        page.counter("wal_appended_bytes", "Bytes appended to the write-ahead log", metrics.wal_bytes)?;
        page.gauge("wal_size_bytes", "Size of the write-ahead log on disk", self.status.log_bytes)?;
        page.gauge("disk_full", "1 while the disk is full", u64::from(self.status.room.is_some()))?;
        if let Some((free, size)) = self.context.space {
            page.gauge("disk_free_bytes", "Bytes available on the file system of the log", free)?;
            page.gauge("disk_size_bytes", "Size of the file system of the log", size)?;
        }
        if let Some(room) = self.status.room {
            page.gauge("disk_room_bytes", "Free bytes for the log, while the disk is full", room)?;
        }
        page.gauge(
            "repairing",
            "1 while votes that damage destroyed are not repaired",
            u64::from(self.status.repairing),
        )?;
        page.gauge(
            "backup_timestamp_seconds",
            "When the last complete backup over the network began, in seconds since 1970; 0 if none is known",
            self.status.last_backup,
        )?;
        page.gauge(
            "followed_backup_timestamp_seconds",
            "Up to when a followed backup is complete, in seconds since 1970; 0 without a follower, 1 if it has nothing",
            self.status.followed_backup,
        )?;
        page.counter("damage_found", "Faults found on the disk", metrics.damage_found)?;
        page.counter(
            "values_rewritten",
            "Decided values that were damaged and stored again",
            metrics.counts.values_rewritten,
        )?;
        page.counter(
            "snapshots_installed",
            "Snapshots of other servers that this one installed",
            metrics.counts.snapshots_installed,
        )
    }

    fn volumes(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let help = "How fast the file system of the log fills up, over the last hour";
        page.gauge("disk_fill_bytes_per_second", help, self.status.volumes.fill_rate)?;
        let Some(cold) = self.status.volumes.cold else { return Ok(()) };
        page.gauge("journal_cold_bytes", "Part of the journal in the cold directory", cold.journal_bytes)?;
        let Some((free, size)) = cold.space else { return Ok(()) };
        page.gauge("cold_free_bytes", "Bytes available on the file system of the cold directory", free)?;
        page.gauge("cold_size_bytes", "Size of the file system of the cold directory", size)?;
        let help = "How fast the file system of the cold directory fills up, over the last hour";
        page.gauge("cold_fill_bytes_per_second", help, cold.fill_rate)
    }

    fn network(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let metrics = &self.status.metrics;
        page.counter("messages_received", "Frames from peers and clients", metrics.messages_in)?;
        page.counter("messages_sent", "Frames to peers and clients", metrics.messages_out)?;
        page.counter(
            "messages_dropped",
            "Messages discarded because of a full buffer or a lost connection",
            metrics.dropped_messages,
        )?;
        page.counter("received_bytes", "Bytes of frames received", metrics.bytes_in)?;
        page.counter("sent_bytes", "Bytes of frames sent", metrics.bytes_out)
    }

    fn transactions(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let Status { metrics, .. } = &self.status;
        page.counter(
            "transactions_committed",
            "Transactions that committed at this shard, counted where they are applied, on each of its servers",
            metrics.counts.committed,
        )?;
        page.labelled(
            "transactions_aborted",
            "Transactions that aborted at this shard, counted where they are applied, on each of its servers",
            "reason",
            metrics.counts.aborted().map(|(reason, count)| (reason, ConstCounter::new(count))),
        )?;
        page.counter(
            "led_transactions",
            "Transactions in decided slots that this server proposed, including retries",
            metrics.led_transactions,
        )?;
        page.histogram(
            "led_slot_duration_seconds",
            "From proposing a slot to applying its decision, on the server that proposed it",
            &metrics.led_durations,
        )?;
        page.gauge("queue_requests", "Requests that wait to be proposed in a slot", self.status.queued)?;
        page.gauge(
            "queue_bytes",
            "Bytes of the requests that wait to be proposed",
            self.status.queued_bytes,
        )?;
        page.gauge("slots_in_flight", "Slots proposed and not decided", self.status.in_flight)?;
        page.gauge(
            "in_doubt_transactions",
            "Transactions with a YES vote of this shard whose outcome is not applied",
            self.status.in_doubt,
        )?;
        page.gauge(
            "in_doubt_age_seconds",
            "For how long the oldest transaction in doubt has waited for its outcome, at least",
            self.status.in_doubt_for.as_secs_f64(),
        )?;
        page.gauge(
            "accounts",
            "Numbered accounts in the whole bank, as far as this server has heard",
            self.status.accounts,
        )?;
        page.gauge(
            "transaction_keys",
            "Keys of transactions and reservations that the shard remembers",
            self.status.keys,
        )?;
        page.gauge(
            "transaction_keys_limit",
            "The most keys that the shard may remember",
            self.status.key_limit,
        )
    }

    fn ledger(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let LedgerStatus { accounts, keys, reservations, clocks, journal } =
            self.status.ledger.unwrap_or_default();
        page.gauge("named_accounts", "Named accounts in this shard, closed ones included", accounts)?;
        page.gauge("named_keys", "Recent keys of named accounts, which this shard keeps in memory", keys)?;
        page.gauge("named_reservations", "Open reservations of named accounts in this shard", reservations)?;
        for (name, help, bytes) in [
            ("journal_bytes", "Length of the journal of this shard", journal.length),
            (
                "journal_unwritten_bytes",
                "Newest events that are not in a file of the journal",
                journal.unwritten,
            ),
            (
                "journal_unindexed_bytes",
                "End of the journal that the index does not cover",
                journal.unindexed,
            ),
            ("journal_lacking_bytes", "Parts of the journal that are missing or damaged", journal.lacking),
        ] {
            page.gauge(name, help, bytes)?;
        }
        let wall = self.context.wall;
        page.gauge("clock_timestamp_seconds", "The wall clock of this server, in seconds since 1970", wall)?;
        let differences = [("servers", clocks.within_cluster), ("clusters", clocks.between_clusters)];
        page.labelled(
            "clock_difference_seconds",
            "The largest difference between the clocks of this cluster's servers, and between it and other clusters",
            "between",
            differences.map(|(between, by)| (between, ConstGauge::new(by.unwrap_or_default().as_secs_f64()))),
        )
    }

    fn growth(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let shard = self.context.roster.shard_of(self.status.server);
        let split = self.status.growth.as_ref().map(|growth| &growth.split);
        let help = "The part of all names of accounts that belongs to this shard";
        page.gauge("named_share_ratio", help, split.map_or(0.0, |split| share(split, shard)))?;
        let help = "Clusters on which the bank depends, as far as this server has heard";
        page.gauge("counted_clusters", help, u64::from(split.map_or(0, |split| split.clusters)))?;
        let is_copying = split.and_then(|split| split.copy).is_some_and(|copy| copy.fault.is_none());
        page.gauge(
            "copying",
            "1 while this shard copies the journal of one that splits into it",
            u64::from(is_copying),
        )
    }

    fn served(&self, page: &mut MetricsWriter<'_>) -> fmt::Result {
        let served = &self.status.metrics.served;
        page.labelled(
            "client_request_duration_seconds",
            "From reading a client's request to knowing the reply, on the server that received it",
            "request",
            [
                ("transfer-within-shard", served.within),
                ("transfer-across-shards", served.across),
                ("balance", served.reads),
            ],
        )?;
        page.counter(
            "client_requests_refused",
            "Requests of clients that were refused with BUSY because too many were in progress",
            served.refused,
        )?;
        page.labelled(
            "client_error_replies",
            "Error replies to clients, by their first word",
            "word",
            self.status.error_replies.iter().map(|(word, count)| (word, ConstCounter::new(count))),
        )?;
        page.counter(
            "client_transfers_repeated",
            "Retries of clients' transfers that had conflicted with others in progress",
            served.repeated,
        )?;
        page.gauge("client_requests_in_flight", "Requests of clients in progress", served.under_way)?;
        page.gauge("client_connections", "Clients that have sent a request", served.connections)
    }
}

/// Writes one metric family after the other.
struct MetricsWriter<'a>(DescriptorEncoder<'a>);

impl MetricsWriter<'_> {
    /// Writes a counter. The encoder appends `_total` to its name.
    fn counter<V>(&mut self, name: &str, help: &str, value: V) -> fmt::Result
    where
        ConstCounter<V>: EncodeMetric,
    {
        ConstCounter::new(value).encode(self.0.encode_descriptor(name, help, None, MetricType::Counter)?)
    }

    fn gauge<V>(&mut self, name: &str, help: &str, value: V) -> fmt::Result
    where
        ConstGauge<V>: EncodeMetric,
    {
        ConstGauge::new(value).encode(self.0.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }

    /// Writes one counter or gauge for each value of a label.
    fn labelled<M: EncodeMetric + TypedMetric>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        metrics: impl IntoIterator<Item = (impl AsRef<str>, M)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, M::TYPE)?;
        for (value, metric) in metrics {
            metric.encode(family.encode_family(&[(label, value.as_ref())])?)?;
        }
        Ok(())
    }

    fn histogram(&mut self, name: &str, help: &str, durations: &Durations) -> fmt::Result {
        durations.encode(self.0.encode_descriptor(name, help, None, Durations::TYPE)?)
    }
}

impl TypedMetric for Durations {
    const TYPE: MetricType = MetricType::Histogram;
}

/// Writes a histogram, in seconds.
impl EncodeMetric for Durations {
    fn encode(&self, mut metric: MetricEncoder) -> fmt::Result {
        let ranges: Vec<_> = self.ranges().map(|(bound, count)| (bound.as_secs_f64(), count)).collect();
        metric.encode_histogram::<NoLabelSet>(self.sum().as_secs_f64(), self.count(), &ranges, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Collects the figures that the operating system reports about this process. Unavailable figures
/// are omitted.
#[derive(Debug)]
struct ProcessCollector {
    started: f64,
}

impl Collector for ProcessCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsWriter(encoder);
        page.gauge("start_time_seconds", "When the process started, since 1970", self.started)?;
        let (user, system) = usage::cpu_time();
        page.counter(
            "cpu_seconds",
            "CPU time that the process has used, in its own code and in the system",
            (user + system).as_secs_f64(),
        )?;
        if let Some(os::Memory { mapped, resident, .. }) = os::memory_of(std::process::id()) {
            page.gauge("resident_memory_bytes", "Resident memory", resident)?;
            page.gauge("virtual_memory_bytes", "Virtual memory", mapped)?;
        }
        if let Some(open) = os::open_descriptors() {
            page.gauge("open_fds", "Open file descriptors", open)?;
        }
        if let Some(most) = getrlimit(Resource::Nofile).current {
            page.gauge("max_fds", "File descriptors that the process may open", most)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::types::NodeId;

    /// The names of metrics in a file for Prometheus or Grafana.
    fn names(text: &str) -> BTreeSet<&str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_metric = |word: &&str| word.starts_with("shardpaxosbank_") || word.starts_with("process_");
        words.filter(is_metric).collect()
    }

    #[cfg_attr(linux_calls, test)]
    fn the_dashboard_and_the_alerts_name_metrics_that_exist() {
        let security = Some(SecurityStatus {
            expires: Some(1),
            authority_expires: Some(1),
            ..SecurityStatus::default()
        });
        let context =
            MetricsContext { security, space: Some((1, 2)), ..crate::node::http::tests::around(0.0) };
        let mut status = Status::new(NodeId(1));
        status.volumes.cold.get_or_insert_default().space = Some((1, 2));
        let page = page(status, Duration::ZERO, context);
        let shown: BTreeSet<&str> = page.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
        let files = [
            include_str!("../../../data/deploy/alerts.yaml"),
            include_str!("../../../data/deploy/grafana.json"),
        ];
        for named in files.map(names) {
            assert!(named.len() >= 10, "{named:?}");
            assert_eq!(named.difference(&shown).collect::<Vec<_>>(), Vec::<&&str>::new());
        }
    }
}
