//! The answers to `INFO` and `CONFIG GET`. Besides the bank's own fields, they contain the fields
//! of Redis that tools, client libraries and monitoring agents read, as far as they apply to the
//! bank.

use std::time::Duration;

use crate::base::config::Settings;
use crate::base::os;
use crate::shard::Shard;
use crate::support::usage;
use crate::transport::admin::status::JournalStatus;

/// Client libraries choose their commands by this version. The bank answers the commands with which
/// libraries for this version set up connections.
const REDIS_VERSION: &str = "7.2.0";

/// The role that every server reports. Any server accepts any request, and libraries send writes
/// only to a master.
pub(super) const REDIS_ROLE: &str = "master";

/// The gateway's counters that `INFO` shows.
pub(super) struct GatewayCounters {
    pub uptime: Duration,
    /// The number of open RESP and HTTP connections that have sent a request.
    pub clients: usize,
    pub max_clients: u32,
    /// The number of such connections since the start.
    pub total_connections: u64,
    pub requests: u64,
}

type InfoFields = Vec<(&'static str, String)>;

/// Returns the text of `sections`, or of all sections if none is named. Unknown sections are
/// omitted.
pub(super) fn text(sections: &[String], shard: &Shard, load: &GatewayCounters) -> String {
    let all = sections.is_empty()
        || sections.iter().any(|name| matches!(name.as_str(), "all" | "default" | "everything"));
    let known: [(&str, &dyn Fn() -> InfoFields); 8] = [
        ("Server", &|| server(shard, load)),
        ("Clients", &|| clients(load)),
        ("Memory", &memory),
        ("Persistence", &persistence),
        ("Stats", &|| stats(load)),
        ("Replication", &|| replication(shard)),
        ("CPU", &cpu),
        ("Keyspace", &|| keyspace(shard)),
    ];
    let mut texts = Vec::new();
    for (name, fields) in known {
        if all || sections.iter().any(|section| name.eq_ignore_ascii_case(section)) {
            let lines = fields().into_iter().map(|(field, value)| format!("{field}:{value}\r\n"));
            texts.push(format!("# {name}\r\n{}", lines.collect::<String>()));
        }
    }
    texts.join("\r\n")
}

fn server(shard: &Shard, load: &GatewayCounters) -> InfoFields {
    let topology = shard.topology();
    let ledger = shard.bank().ledger();
    let journal = JournalStatus::of(shard);
    vec![
        ("redis_version", REDIS_VERSION.into()),
        ("redis_mode", "standalone".into()),
        ("os", std::env::consts::OS.into()),
        ("process_id", std::process::id().to_string()),
        ("uptime_in_seconds", load.uptime.as_secs().to_string()),
        ("uptime_in_days", (load.uptime.as_secs() / 86_400).to_string()),
        ("shardpaxosbank_version", env!("CARGO_PKG_VERSION").into()),
        ("server", shard.id().to_string()),
        ("cluster", format!("C{}", shard.shard().0)),
        ("clusters", ledger.joined_clusters().to_string()),
        ("servers_per_cluster", topology.servers_per_cluster.to_string()),
        ("accounts", shard.bank().total_accounts().to_string()),
        ("shard_named_accounts", ledger.opened_accounts().to_string()),
        ("shard_named_keys", ledger.remembered_keys().to_string()),
        ("shard_named_reservations", ledger.open_reservations().to_string()),
        ("journal_bytes", journal.length.to_string()),
        ("journal_unwritten_bytes", journal.unwritten.to_string()),
        ("journal_unindexed_bytes", journal.unindexed.to_string()),
        ("journal_lacking_bytes", journal.lacking.to_string()),
    ]
}

fn clients(load: &GatewayCounters) -> InfoFields {
    vec![
        ("connected_clients", load.clients.to_string()),
        ("maxclients", load.max_clients.to_string()),
        ("blocked_clients", "0".into()),
    ]
}

/// Describes the memory of the whole process, which may run several servers.
fn memory() -> InfoFields {
    let resident = os::memory_of(std::process::id()).map_or(0, |memory| memory.resident).to_string();
    vec![
        ("used_memory", resident.clone()),
        ("used_memory_rss", resident),
        ("maxmemory", "0".into()),
        ("maxmemory_policy", "noeviction".into()),
    ]
}

/// Returns constant values: a server accepts requests only after it has read its log, and snapshots
/// do not interrupt it.
fn persistence() -> InfoFields {
    vec![
        ("loading", "0".into()),
        ("rdb_bgsave_in_progress", "0".into()),
        ("aof_enabled", "1".into()),
        ("aof_rewrite_in_progress", "0".into()),
    ]
}

fn stats(load: &GatewayCounters) -> InfoFields {
    vec![
        ("total_connections_received", load.total_connections.to_string()),
        ("total_commands_processed", load.requests.to_string()),
    ]
}

fn replication(shard: &Shard) -> InfoFields {
    let replica = shard.replica();
    let bank = shard.bank();
    vec![
        ("role", REDIS_ROLE.into()),
        ("connected_slaves", "0".into()),
        ("paxos_role", if replica.is_leader() { "leader" } else { "follower" }.into()),
        ("ballot", replica.promised().to_string()),
        ("decided", replica.decided().to_string()),
        ("applied", bank.applied().to_string()),
        ("digest", format!("{:016x}", bank.digest())),
        ("disputed", u8::from(shard.is_silent()).to_string()),
        ("in_doubt", bank.locks().len().to_string()),
    ]
}

fn cpu() -> InfoFields {
    let (user, system) = usage::cpu_time();
    vec![
        ("used_cpu_sys", format!("{:.6}", system.as_secs_f64())),
        ("used_cpu_user", format!("{:.6}", user.as_secs_f64())),
    ]
}

/// Reports the numbered and named accounts of this server's shard as Redis keys.
fn keyspace(shard: &Shard) -> InfoFields {
    let accounts = shard.bank().own_accounts() + shard.bank().ledger().opened_accounts();
    vec![("db0", format!("keys={accounts},expires=0,avg_ttl=0"))]
}

/// Returns the parameters that `CONFIG GET` supports, under their names in Redis.
pub(super) fn parameters(settings: &Settings) -> [(&'static str, String); 9] {
    [
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("databases", "1".into()),
        ("maxclients", settings.connections.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("save", String::new()),
        // The bank keeps no log of slow requests.
        ("slowlog-max-len", "0".into()),
        ("timeout", "0".into()),
    ]
}
