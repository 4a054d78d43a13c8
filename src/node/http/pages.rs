//! The contents of the pages, derived from the published status and its age.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use prometheus_client::encoding::prometheus_text::CONTENT_TYPE as METRICS;
use serde_json::{Value, json};

use crate::bank::named::SplitStatus;
use crate::base::clock::{Clock, uptime, wall_time};
use crate::base::config::Roster;
use crate::base::os;
use crate::base::types::{NodeId, ShardId};
use crate::net::security::Security;
use crate::node::http::access::HEALTH_CHECK_PATHS;
use crate::node::http::console::{self, Console};
use crate::node::http::exposition;
use crate::node::http::readyz::{FAILED, LEADS, LEARNER, REPAIRING};
use crate::transport::admin::config_changes::SharedConfigState;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::growth::share;
use crate::transport::admin::status::Seat;
use crate::transport::admin::status::{LedgerStatus, Pace, ServerRole, Status, awaited_servers_message};
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A healthy event loop completes a turn at least once a second. A loop that has completed none for
/// this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const HTML: &str = "text/html; charset=utf-8";

/// Produces the HTTP pages of one server.
pub(crate) struct ServerPages {
    server: NodeId,
    roster: Roster,
    status: Arc<Mutex<Status>>,
    clock: Clock,
    /// The start of the process, in seconds since 1970.
    started: f64,
    console: Console,
    security: Option<Arc<Security>>,
    /// The server's data directory, if the metrics show its free space.
    dir: Option<PathBuf>,
    config: SharedConfigState,
}

/// An HTTP response.
#[derive(Debug)]
pub struct PageResponse {
    pub code: u16,
    pub content_type: &'static str,
    pub body: String,
}

/// The reason why a server should not be sent clients.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{kind}: {text}")]
pub(crate) struct Unready {
    /// One word for programs, such as the kind of a finding.
    pub kind: String,
    pub text: String,
}

fn unready(kind: &str, text: impl Into<String>) -> Result<String, Unready> {
    Err(Unready { kind: kind.into(), text: text.into() })
}

impl ServerPages {
    /// Creates the pages. `status` is published by the server's loop, which must use the same
    /// `clock`. Before the first turn, the age of the status is measured from the start of the
    /// clock, so a server that is reading a long log may appear stalled.
    ///
    /// The console finds the other servers through `context`.
    pub(crate) fn new(status: Arc<Mutex<Status>>, context: Context, clock: Clock) -> ServerPages {
        let server = status.lock().server;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started = now.saturating_sub(uptime(clock.now())).as_secs_f64();
        let roster = context.roster();
        let security = context.security().cloned();
        let console = Console::new(server, context);
        ServerPages {
            server,
            roster,
            status,
            clock,
            started,
            console,
            security,
            dir: None,
            config: SharedConfigState::default(),
        }
    }

    /// Makes the metrics show the space on the file system of `dir`.
    pub(crate) fn with_directory(self, dir: &Path) -> ServerPages {
        ServerPages { dir: Some(dir.into()), ..self }
    }

    /// Makes the console and the metrics follow changes of the configuration file.
    pub(crate) fn with_config_updates(self, config: SharedConfigState) -> ServerPages {
        ServerPages { console: self.console.with_config_updates(config.clone()), config, ..self }
    }

    fn metrics_context(&self) -> exposition::MetricsContext {
        let refused_configs = self.config.lock().as_ref().map_or(0, |config| config.failed_reloads);
        exposition::MetricsContext {
            refused_configs,
            roster: self.roster.clone(),
            started: self.started,
            wall: Duration::from_nanos(wall_time()).as_secs_f64(),
            security: self.security.as_ref().map(|security| security.status()),
            space: self.dir.as_deref().and_then(os::disk_space),
        }
    }

    /// The security settings that decide who may see the pages; `None` if everybody may.
    pub(super) fn security(&self) -> Option<&Arc<Security>> {
        self.security.as_ref()
    }

    /// The host names under which the console answers without TLS (A2).
    pub(super) fn host_names(&self) -> impl Iterator<Item = &str> {
        self.console.host_names()
    }

    pub(super) fn server(&self) -> NodeId {
        self.server
    }

    pub(super) fn answer(&self, method: &str, target: &str, login: &Login) -> PageResponse {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if !matches!(path, "/" | "/console.json" | "/metrics" | "/livez" | "/readyz" | "/status") {
            return PageResponse::new(
                404,
                "no such page; there are /, /metrics, /livez, /readyz and /status",
            );
        }
        // HAProxy sends its health checks with OPTIONS by default.
        if !(matches!(method, "GET" | "HEAD") || method == "OPTIONS" && HEALTH_CHECK_PATHS.contains(&path)) {
            return PageResponse::new(405, "these pages can only be read: GET or HEAD");
        }
        if matches!(path, "/" | "/console.json")
            && let Err(denied) = login.check_reader()
        {
            return PageResponse::new(403, &format!("{denied}; it may read /metrics and /status"));
        }
        let status = self.status.lock().brief();
        // Read the clock after the status, so that the status is never newer than `now`.
        let now = uptime(self.clock.now());
        let (content_type, body) = match path {
            "/livez" => return PageResponse::verdict(liveness(&status, now)),
            "/readyz" => return PageResponse::verdict(readiness(&status, now)),
            "/" => (HTML, console::PAGE.to_string()),
            "/console.json" => match self.console.answer(query, status.accounts, login) {
                Ok(body) => (JSON, body),
                Err(refusal) => return refusal,
            },
            "/status" => (JSON, format!("{:#}\n", describe(&status, self.roster.shard_of(self.server), now))),
            _ => (METRICS, exposition::page(status, now, self.metrics_context())),
        };
        PageResponse { code: 200, content_type, body }
    }
}

impl PageResponse {
    /// Creates a response with one line of text.
    pub fn new(code: u16, line: &str) -> PageResponse {
        // Error messages of the operating system may have several lines.
        PageResponse { code, content_type: TEXT, body: line.replace(['\r', '\n'], " ") + "\n" }
    }

    fn verdict(verdict: Result<String, Unready>) -> PageResponse {
        match verdict {
            Ok(how) => PageResponse::new(200, &format!("ok: {how}")),
            Err(why) => PageResponse::new(503, &why.to_string()),
        }
    }
}

/// Checks that the server's event loop is running at the uptime `now`. Both variants of the result
/// carry an explanation.
pub(crate) fn liveness(status: &Status, now: Duration) -> Result<String, Unready> {
    let age = now.saturating_sub(status.uptime);
    match &status.stopped {
        Some(why) => unready("stopped", why),
        None if age < STALL_TIMEOUT => Ok(format!("the loop turned {} ms ago", age.as_millis())),
        None => unready(
            "stalled",
            format!("its event loop has been stuck for {} s; check its disk and CPU", age.as_secs()),
        ),
    }
}

/// Checks that the server should be sent clients at the uptime `now`: it is live and not stopping,
/// it votes, it leads or follows a recently confirmed leader, and neither a dispute nor a finding
/// makes it unready. Both variants of the result carry an explanation.
pub(crate) fn readiness(status: &Status, now: Duration) -> Result<String, Unready> {
    liveness(status, now)?;
    let is_leader_confirmed = now < status.led_until;
    let finding = status.findings.iter().find(|finding| finding.is_unready);
    let (kind, text) = match status.role {
        _ if status.leaving => ("leaving", "it is about to stop"),
        _ if status.failed => (FAILED, "an operator has disconnected it"),
        _ if !status.awaited.is_empty() => {
            return unready("founding", awaited_servers_message(&status.awaited));
        }
        _ if status.findings.iter().any(|finding| finding.is(FindingKind::Unfounded)) => {
            (FindingKind::Unfounded.name(), "its disk is empty, and it waits for `bank found`")
        }
        ServerRole::Learner if finding.is_none() => {
            (LEARNER, "its disk is new or stale, and it does not vote until the others readmit it")
        }
        _ if status.repairing && finding.is_none() => (
            REPAIRING,
            "damage to its log has destroyed some of its votes; it needs the other servers of its cluster \
             to repair it",
        ),
        _ if status.disputed => (
            "disputed",
            "other servers report a different state, and no majority has settled which state is right",
        ),
        ServerRole::NoQuorum => ("no-quorum", "no majority of its cluster answers"),
        ServerRole::Searching => ("no-leader", "it knows no leader"),
        ServerRole::Leader if !is_leader_confirmed => {
            ("unconfirmed", "it leads, but no majority has confirmed that lately")
        }
        ServerRole::Follower if !is_leader_confirmed => {
            ("leader-silent", "its leader has been silent for an election timeout")
        }
        _ if let Some(Finding { kind, text, .. }) = finding => return unready(kind, text),
        ServerRole::Leader => return Ok(format!("{LEADS} in ballot {}", status.ballot)),
        _ if let Some(leader) = status.leader => return Ok(format!("follows {leader}")),
        ServerRole::Follower | ServerRole::Learner => return Ok("follows its leader".into()),
    };
    unready(kind, text)
}

/// Describes the server as JSON. `now` is the current uptime of its process.
pub(crate) fn describe(status: &Status, shard: ShardId, now: Duration) -> Value {
    json!({
        "server": status.server.to_string(),
        "shard": shard.to_string(),
        "version": status.release(),
        "uptime_s": now.as_millis() as f64 / 1e3,
        "turned_ms_ago": now.saturating_sub(status.uptime).as_millis() as u64,
        "stopped": status.stopped,
        "failed": status.failed,
        "role": role_name(status.role),
        "seat": status.seat().name(),
        "copied_percent": (status.seat() == Seat::Joining).then(|| status.copied_percent()),
        "ballot": status.ballot.to_string(),
        "leader": status.leader.map(|leader| leader.to_string()),
        "decided": status.decided.0,
        "applied": status.applied.0,
        "lag": status.lag,
        "digest": format!("{:016x}", status.digest),
        "level": status.level,
        "accounts": status.accounts,
        "named": status.ledger.as_ref().map(describe_named),
        "split": status.growth.as_ref().map(|growth| describe_split(&growth.split, shard)),
        "listed_clusters": status.growth.as_ref().map(|growth| growth.listed_clusters),
        "journal": status.ledger.as_ref().map(describe_journal),
        "clock_difference_s": status.ledger.as_ref().map(describe_clocks),
        "pace": status.pace.as_ref().map(describe_pace),
        "followed_backup_age_s": status.followed_backup_age().map(|age| age.as_secs()),
        "disputed": status.disputed,
        "in_doubt": status.in_doubt,
        "queued": status.queued,
        "in_flight": status.in_flight,
        "disk": { "log_bytes": status.log_bytes, "room_bytes": status.room },
        "awaited": status.awaited.iter().map(NodeId::to_string).collect::<Vec<_>>(),
        "repairing": status.repairing,
        "damage_found": status.metrics.damage_found,
        "damage": status.metrics.damage,
        "ready": readiness(status, now).is_ok(),
        "findings": status.findings.iter().map(describe_finding).collect::<Vec<_>>(),
    })
}

pub(super) fn describe_named(ledger: &LedgerStatus) -> Value {
    json!({"accounts": ledger.accounts, "keys": ledger.keys, "reservations": ledger.reservations})
}

pub(super) fn describe_split(status: &SplitStatus, shard: ShardId) -> Value {
    let buckets = status.map.buckets(shard);
    let copy = status.copy.map(|copy| {
        json!({"of": copy.parent.shard.to_string(), "fault": copy.fault.map(|fault| fault.to_string())})
    });
    json!({
        "share": share(status, shard),
        "buckets": (!buckets.is_empty()).then(|| [buckets.first, buckets.end - 1]),
        "from": status.map.cut_for(shard).map(|cut| cut.parent.to_string()),
        "copy": copy,
        "counted_clusters": status.clusters,
    })
}

fn describe_pace(pace: &Pace) -> Value {
    let round_trips =
        pace.round_trips.iter().map(|(peer, took)| (peer.to_string(), json!(took.as_secs_f64())));
    json!({
        "last_sync_s": pace.last_sync.as_secs_f64(),
        "election_timeout_s": pace.election_timeout.as_secs_f64(),
        "stretched_by": pace.stretched_by.map(|server| server.to_string()),
        "round_trips_s": Value::Object(round_trips.collect()),
    })
}

fn describe_journal(LedgerStatus { journal, .. }: &LedgerStatus) -> Value {
    json!({
        "bytes": journal.length,
        "unwritten_bytes": journal.unwritten,
        "unindexed_bytes": journal.unindexed,
        "lacking_bytes": journal.lacking,
    })
}

pub(super) fn describe_clocks(LedgerStatus { clocks, .. }: &LedgerStatus) -> Value {
    let seconds = |by: Option<Duration>| by.map(|by| by.as_micros() as f64 / 1e6);
    json!({"servers": seconds(clocks.within_cluster), "clusters": seconds(clocks.between_clusters)})
}

pub(crate) fn describe_finding(finding: &Finding) -> Value {
    json!({
        "kind": finding.kind,
        "severity": finding.severity.name(),
        "about": finding.about.map(|server| server.to_string()),
        "text": finding.text,
    })
}

/// Returns the name of a role as one word.
pub(super) fn role_name(role: ServerRole) -> String {
    role.name().replace(' ', "-")
}
