//! `cluster.toml`, the configuration of a bank whose servers run as processes.
//!
//! All servers and clients read the same file. Each error is one line that names the file and,
//! where possible, the line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use crate::base::config::{
    AccountMap, Keep, Lineup, Lineups, Locks, Move, Roster, Settings, Timeouts, Topology, limits,
};
use crate::base::os::whole;
use crate::base::types::{AccountId, NodeId, ShardId};
use crate::net::address::{Address, are_several_machines};
use crate::net::context::{Context, Endpoints};
use crate::net::security::certificate::CertificateSubject;
use crate::net::security::proxies::Proxies;
use crate::net::security::users::check_name;
use crate::net::security::{OPERATOR, Security, Tls};

/// The environment variable that names the user whose certificate a program presents.
pub const USER: &str = "BANK_USER";
/// The environment variable that names the directory of certificates and keys.
pub const CERTIFICATES: &str = "BANK_CERTIFICATES";
/// The directory of certificates and keys if neither [`CERTIFICATES`] nor the configuration names
/// one.
const DEFAULT_CERTIFICATES: &str = "certificates";
/// The default of `max_clock_offset_ms` for several hosts. It suits NTP within a data centre.
const CLOCK_OFFSET_MS: u32 = 5;

/// The contents of `cluster.toml`, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// 32 hexadecimal digits, different for each bank.
    cluster_id: String,
    /// The number of clusters with which the bank was created. `servers` may list added ones.
    clusters: u16,
    servers_per_cluster: u16,
    /// The number of numbered accounts with which the bank was created.
    accounts: u64,
    initial_balance: u64,
    #[serde(default)]
    allow_admin: bool,
    locks: Option<String>,
    tls: Option<String>,
    #[serde(default)]
    open_to_network: bool,
    /// The directory of certificates and keys.
    certificates: Option<PathBuf>,
    preferred_leaders: Option<toml::Value>,
    max_clock_offset_ms: Option<toml::Value>,
    #[serde(default)]
    timeouts: Timeouts,
    #[serde(default)]
    keep: Keep,
    #[serde(default)]
    limits: LimitsTable,
    #[serde(default)]
    clients: ClientsTable,
    servers: BTreeMap<String, toml::Value>,
    /// The accounts that a reshard has moved, by the name of their new cluster.
    #[serde(default)]
    moved: BTreeMap<String, Vec<u64>>,
    /// The clusters whose servers do not follow from their numbers, by their names.
    #[serde(default)]
    lineups: BTreeMap<String, LineupTable>,
}

/// A copy of a [`Lineup`] that its cluster has decided, or with which it was added.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineupTable {
    version: u64,
    epoch: u32,
    members: Vec<String>,
    #[serde(default)]
    joining: Vec<String>,
    #[serde(default)]
    leaving: Vec<String>,
    #[serde(default)]
    retired: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitsTable {
    connections: Option<u32>,
    #[serde(default)]
    readers: u64,
}

/// The `[clients]` table, with the rules for Redis and HTTP clients. It may differ between servers.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientsTable {
    /// Whether Redis clients must give each transfer of numbered accounts an id or an idempotency
    /// key. It does not affect HTTP clients.
    require_id: Option<bool>,
    #[serde(default)]
    host_names: Vec<String>,
    #[serde(default)]
    proxies: Vec<String>,
}

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    pub context: Context,
    pub settings: Settings,
    /// Whether operators may send admin commands, such as fail and recover, over the wire.
    pub allow_admin: bool,
}

/// Parses the name of a server, spelled `S4` or `n4`. Accepts only the servers with which the bank
/// was created.
pub fn parse_server(name: &str, topology: &Topology) -> Result<NodeId, String> {
    server_in(&topology.roster(), name).map_err(|e| e.to_string())
}

/// Parses the name of a server of `roster`, spelled `S4` or `n4`.
pub(crate) fn server_in(roster: &Roster, name: &str) -> Result<NodeId, Fault> {
    let last = roster.last_server().0;
    match server_number(name) {
        Some(server) if roster.has_server(server) => Ok(server),
        Some(server) if roster.is_retired(server) => {
            Err(Fault::new(format!("{server} has left the bank, and its number is not used again")))
        }
        _ => Err(Fault::new(format!("{name:?} is no server; accepted: S1 to S{last} (or n1 to n{last})"))),
    }
}

pub(crate) fn server_number(name: &str) -> Option<NodeId> {
    name.strip_prefix(['S', 's', 'N', 'n'])?.parse().ok().map(NodeId)
}

fn cluster_number(name: &str) -> Result<ShardId, Fault> {
    let number = name.strip_prefix(['C', 'c']).and_then(|number| number.parse().ok());
    number.map(ShardId).ok_or_else(|| Fault::new(format!("{name:?} is no cluster; write one such as C2")))
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    #[error("{0}: cannot be read: {1}")]
    Unreadable(PathBuf, std::io::Error),
    #[error("{0}{line}: {1}", line = .1.line.map_or(String::new(), |line| format!(":{line}")))]
    Invalid(PathBuf, Fault),
    #[error("{USER}: {0}")]
    User(Fault),
}

/// An error in a configuration, with its line if that is known.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    line: Option<usize>,
    message: String,
}

impl Fault {
    fn new(message: impl Display) -> Fault {
        Fault { line: None, message: message.to_string() }
    }

    /// Creates an error whose message begins with `location`, the name of a table or setting.
    fn within(location: impl Display, message: impl Display) -> Fault {
        Fault::new(format_args!("{location} {message}"))
    }
}

/// Reads and checks a configuration file.
pub fn load(path: &Path) -> Result<ClusterConfig, String> {
    load_with_certificates(path).map(|(config, _)| config)
}

/// Like [`load`], but also returns the directory for certificates, which need not exist.
pub fn load_with_certificates(path: &Path) -> Result<(ClusterConfig, PathBuf), String> {
    let text =
        whole::read_text(path, whole::CONFIGURATION).map_err(|e| ConfigError::Unreadable(path.into(), e));
    text.and_then(|text| check_with_certificates(path, &text)).map_err(|e| e.to_string())
}

/// Parses and checks `text`, the contents of a configuration file. The file at `path` is not read:
/// the path appears in errors, and the directory of certificates is resolved relative to it.
pub fn check(path: &Path, text: &str) -> Result<ClusterConfig, String> {
    check_with_certificates(path, text).map(|(config, _)| config).map_err(|e| e.to_string())
}

fn check_with_certificates(path: &Path, text: &str) -> Result<(ClusterConfig, PathBuf), ConfigError> {
    let (mut config, TlsSettings { tls, dir, proxies }) =
        parse(text).map_err(|e| ConfigError::Invalid(path.into(), e))?;
    let configured_dir = dir.unwrap_or_else(|| DEFAULT_CERTIFICATES.into());
    let resolved_dir =
        path.parent().map_or_else(|| configured_dir.clone(), |parent| parent.join(&configured_dir));
    let dir = std::env::var_os(CERTIFICATES).map_or(resolved_dir, PathBuf::from);
    if tls != Tls::Off {
        let user = std::env::var(USER).unwrap_or_else(|_| OPERATOR.into());
        check_name(&user).map_err(|e| ConfigError::User(Fault::new(e)))?;
        let me = CertificateSubject::User(user);
        let security = Security::new(dir.clone(), tls == Tls::Required, me).with_proxies(proxies);
        config.context.security = Some(Arc::new(security));
    }
    Ok((config, dir))
}

/// The settings that protect connections.
struct TlsSettings {
    tls: Tls,
    /// The directory of certificates and keys, relative to the directory of the configuration file.
    dir: Option<PathBuf>,
    proxies: Proxies,
}

/// Parses the address of a server.
fn address(value: &toml::Value) -> Result<Address, Fault> {
    let text = value.as_str().ok_or_else(|| Fault::new("must be text"))?;
    let address: Address = text.parse().map_err(Fault::new)?;
    if address.port() == 0 {
        let why = "with port 0 the system chooses one, and nobody else knows which";
        return Err(Fault::new(format!("{text:?}: must have a port from 1 to 65535; {why}")));
    }
    Ok(address)
}

/// Parses the entry of one server: either a single address for all purposes, or a table of
/// addresses.
fn endpoints(entry: &toml::Value) -> Result<Endpoints, Fault> {
    let table = match entry {
        toml::Value::Table(table) => table,
        toml::Value::String(_) => return address(entry).map(Endpoints::from),
        _ => return Err(Fault::new("must be an address, or a table of addresses")),
    };
    if let Some(name) = table.keys().find(|name| !["peer", "client", "admin"].contains(&name.as_str())) {
        return Err(Fault::new(format!("unknown field `{name}`; there are `peer`, `client` and `admin`")));
    }
    let given = |name: &str| {
        table.get(name).map(address).transpose().map_err(|e| Fault::within(format!("{name}:"), e))
    };
    let needed = |name: &str| given(name)?.ok_or_else(|| Fault::within(name, "is missing"));
    Ok(Endpoints { peer: needed("peer")?, client: needed("client")?, admin: given("admin")? })
}

/// Parses the lineups, and checks that no server is in two clusters.
fn lineups(tables: &BTreeMap<String, LineupTable>, topology: &Topology) -> Result<Lineups, Fault> {
    const REMEDY: &str = "put back the table that `bank resize`, `bank replace` or `bank add` wrote";
    let servers = |names: &[String]| -> Result<BTreeSet<NodeId>, Fault> {
        let parse =
            |name: &String| server_number(name).ok_or_else(|| Fault::new(format!("{name:?} is no server")));
        names.iter().map(parse).collect()
    };

    let mut lineups = BTreeMap::new();
    for (name, table) in tables {
        let shard = cluster_number(name)?;
        let lineup = Lineup {
            version: table.version,
            epoch: table.epoch,
            members: servers(&table.members)?,
            joining: servers(&table.joining)?,
            leaving: servers(&table.leaving)?,
            retired: servers(&table.retired)?,
            ..Lineup::default()
        };
        let is_possible = (1..=Topology::MAX_CLUSTERS).contains(&shard.0) && lineup.is_possible();
        if !is_possible || lineups.insert(shard, lineup).is_some() {
            return Err(Fault::new(format!("{name} is no possible cluster; {REMEDY}")));
        }
    }

    let lineups = Lineups::from_iter(lineups);
    let roster = topology.roster().with_lineups(lineups.clone());
    for shard in roster.shards() {
        if let Some(server) =
            roster.lineup(shard).all_time().into_iter().find(|s| roster.shard_of(*s) != shard)
        {
            return Err(Fault::new(format!("{server} is in two clusters; {REMEDY}")));
        }
    }
    Ok(lineups)
}

/// Parses the addresses of all servers. Each address may occur only once, except that a server may
/// use the same one for peers and clients. Servers beyond those with which the bank was created
/// form added clusters.
fn addresses(
    servers: &BTreeMap<String, toml::Value>,
    topology: &Topology,
    lineups: &Lineups,
) -> Result<BTreeMap<NodeId, Endpoints>, Fault> {
    let is_numbered =
        |name: &&String| server_number(name).is_none_or(|server| lineups.shard_of(server).is_none());
    let numbered = servers.keys().filter(is_numbered).count().div_ceil(topology.servers_per_cluster.into());
    let listed = (numbered + lineups.iter().count()).min(Topology::MAX_CLUSTERS.into());
    let roster = topology.roster().with_clusters(listed as u16).with_lineups(lineups.clone());
    let mut addresses = BTreeMap::new();
    let mut taken = BTreeMap::new();
    for (name, entry) in servers {
        let server = server_in(&roster, name)?;
        let endpoints = endpoints(entry).map_err(|e| Fault::within(format!("{name}:"), e))?;
        let client = (endpoints.client != endpoints.peer).then_some(&endpoints.client);
        for address in [Some(&endpoints.peer), client, endpoints.admin.as_ref()].into_iter().flatten() {
            if let Some(other) = taken.insert(address.to_string(), server) {
                let who = if other == server { "has twice".into() } else { format!("and {other} have") };
                return Err(Fault::new(format!("{name} {who} the same address {address}")));
            }
        }
        if addresses.insert(server, endpoints).is_some() {
            return Err(Fault::within(server, "is given twice"));
        }
    }
    match roster.servers().find(|server| !addresses.contains_key(server)) {
        Some(missing) if !topology.roster().has_server(missing) && lineups.shard_of(missing).is_none() => {
            Err(Fault::new(format!(
                "has no address for {missing}; an added cluster has {} servers, like the others",
                roster.cluster_size()
            )))
        }
        Some(missing) => Err(Fault::new(format!("has no address for {missing}"))),
        None => Ok(addresses),
    }
}

/// Parses a list of servers. Its order, its duplicates and its retired servers mean nothing.
fn preferred_leaders(names: &toml::Value, roster: &Roster) -> Result<Vec<NodeId>, Fault> {
    let no_list = || Fault::new("must be a list of servers, such as [\"S1\", \"S4\"]");
    let mut listed = BTreeSet::new();
    for name in names.as_array().ok_or_else(no_list)? {
        let name = name.as_str().ok_or_else(no_list)?;
        if !server_number(name).is_some_and(|server| roster.is_retired(server)) {
            listed.insert(server_in(roster, name)?);
        }
    }
    Ok(Vec::from_iter(listed))
}

fn clock_offset(value: &toml::Value, timeouts: &Timeouts) -> Result<Duration, Fault> {
    let most = limits::MAX_CLOCK_OFFSET_MS;
    match value.as_integer().and_then(|ms| u64::try_from(ms).ok()) {
        // A vote and its outcome may each wait twice for the offset.
        Some(ms) if ms <= most && 4 * ms > timeouts.in_doubt_timeout_ms => Err(Fault::new(format!(
            "needs an in_doubt_timeout_ms of at least {}; raise that timeout",
            4 * ms
        ))),
        Some(ms) if ms <= most => Ok(Duration::from_millis(ms)),
        _ => Err(Fault::new(format!("must be a whole number from 0 to {most}, without quotes"))),
    }
}

/// Refuses an optional top-level key that has ended up in a table, as it does at the end of a file.
fn check_placement(text: &str) -> Result<(), Fault> {
    let Ok(file) = toml::from_str::<toml::Table>(text) else { return Ok(()) };
    for (name, table) in &file {
        let mut keys = ["preferred_leaders", "max_clock_offset_ms", "open_to_network"].into_iter();
        if let Some(key) = keys.find(|key| table.get(key).is_some()) {
            return Err(Fault::new(format!("[{name}] has {key}; move that line above the first table")));
        }
    }
    Ok(())
}

fn account_map(moved: &BTreeMap<String, Vec<u64>>, topology: &Topology) -> Result<AccountMap, Fault> {
    let ranges = topology.unmoved();
    let mut moves = Vec::new();
    for (name, accounts) in moved {
        let to = cluster_number(name)?;
        for account in accounts.iter().copied().map(AccountId) {
            moves.push(Move { account, from: ranges.home_of(account).unwrap_or(to), to });
        }
    }
    ranges.after(&moves, Topology::MAX_ACCOUNTS).map_err(Fault::new)
}

fn parse(text: &str) -> Result<(ClusterConfig, TlsSettings), Fault> {
    check_placement(text)?;
    let file: File = toml::from_str(text).map_err(|e| {
        let line = e.span().map(|span| text[..span.start.min(text.len())].matches('\n').count() + 1);
        Fault { line, message: e.message().replace('\n', " ") }
    })?;
    let topology = Topology {
        clusters: file.clusters,
        servers_per_cluster: file.servers_per_cluster,
        accounts: file.accounts,
        initial_balance: file.initial_balance,
    };
    topology.validate().map_err(Fault::new)?;
    let timeouts = file.timeouts;
    let keep = file.keep;
    timeouts.validate().map_err(|e| Fault::within("[timeouts]", e))?;
    keep.validate().map_err(|e| Fault::within("[keep]", e))?;
    let connections = file.limits.connections.unwrap_or(limits::CONNECTIONS);
    let least = limits::MIN_CONNECTIONS;
    let most = limits::MAX_CONNECTIONS;
    if !(least..=most).contains(&connections) {
        return Err(Fault::new(format!("[limits] connections {connections}: must be {least} to {most}")));
    }
    let locks = file.locks.as_deref().map_or(Ok(Locks::default()), Locks::from_str);
    let locks = locks.map_err(|e| Fault::within("locks:", e))?;
    let tls = file.tls.as_deref().map_or(Ok(Tls::default()), Tls::from_str);
    let tls = tls.map_err(|e| Fault::within("tls", e))?;
    let cluster_id = match u128::from_str_radix(&file.cluster_id, 16) {
        Ok(id) if file.cluster_id.len() == 32 => id,
        _ => {
            return Err(Fault::new(format!(
                "cluster_id {:?}: must be 32 hexadecimal digits",
                file.cluster_id
            )));
        }
    };
    let lineups = lineups(&file.lineups, &topology).map_err(|e| Fault::within("[lineups]", e))?;
    let addresses =
        addresses(&file.servers, &topology, &lineups).map_err(|e| Fault::within("[servers]", e))?;
    let host_names = &file.clients.host_names;
    if let Some(name) = host_names.iter().find(|name| format!("{name}:80").parse::<Address>().is_err()) {
        return Err(Fault::new(format!(
            "[clients] host_names: {name:?} is no host name; write one such as \"bank.example\", without a scheme, \
             a port or a wildcard"
        )));
    }
    let proxies = Proxies::parse(&file.clients.proxies).map_err(|text| {
        Fault::new(format!(
            "[clients] proxies: {text:?} is no IP address; write one such as \"10.0.0.9\", or a network such as \
             \"10.0.0.0/24\""
        ))
    })?;

    let mut context = Context::new(cluster_id, topology, timeouts, addresses);
    let with_addresses =
        |lineup: &Lineup| Lineup { addresses: context.address_book(lineup.listed()), ..lineup.clone() };
    context.lineups = lineups.iter().map(|(shard, lineup)| (shard, with_addresses(lineup))).collect();
    let readers = file.limits.readers;
    context.readers =
        readers.try_into().ok().filter(|count| *count <= limits::MAX_READERS).ok_or_else(|| {
            Fault::new(format!("[limits] readers {readers}: must be 0 to {}", limits::MAX_READERS))
        })?;
    context.is_open_to_network = file.open_to_network;
    context.aliases = file.clients.host_names;
    let map = account_map(&file.moved, &topology).map_err(|e| Fault::within("[moved]", e))?;
    context.moved_accounts = map.moved().clone();
    if let Some(names) = &file.preferred_leaders {
        context.preferred_leaders = preferred_leaders(names, &context.roster())
            .map_err(|e| Fault::within("preferred_leaders:", e))?;
    }
    let has_several_clocks = are_several_machines(context.addresses.values().map(|at| at.peer.host()));
    let usual_offset = has_several_clocks.then(|| CLOCK_OFFSET_MS.into());
    if let Some(value) = file.max_clock_offset_ms.or(usual_offset) {
        context.clock_offset =
            clock_offset(&value, &timeouts).map_err(|e| Fault::within("max_clock_offset_ms:", e))?;
    }

    let config = ClusterConfig {
        context,
        settings: Settings {
            timeouts,
            keep,
            connections,
            require_id: file.clients.require_id,
            locks,
            ..Settings::default()
        },
        allow_admin: file.allow_admin,
    };
    Ok((config, TlsSettings { tls, dir: file.certificates, proxies }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "cluster_id = \"000102030405060708090a0b0c0d0e0f\"\nclusters = 1\n\
        servers_per_cluster = 3\naccounts = 10\ninitial_balance = 5\n[servers]\n\
        S1 = \"127.0.0.1:7001\"\nS2 = \"127.0.0.1:7002\"\nn3 = \"127.0.0.1:7003\"\n";

    #[test]
    fn a_sound_file_is_taken_as_it_stands() {
        let parse = |text: &str| parse(text).map(|(config, _)| config);
        let config = parse(GOOD).expect("a sound file");
        assert_eq!(config.context.topology.servers_per_cluster, 3);
        assert_eq!(config.context.addresses[&NodeId(3)].client.to_string(), "127.0.0.1:7003");
        assert_eq!(config.settings, Settings::default());
        assert!(!config.allow_admin);
        let strict = GOOD.replacen("[servers]", "[clients]\nrequire_id = true\n[servers]", 1);
        assert_eq!(parse(&strict).expect("a sound file").settings.require_id, Some(true));
        let textbook = format!("locks = \"Exclusive\"\n{GOOD}");
        assert_eq!(parse(&textbook).expect("a sound file").settings.locks, Locks::Exclusive);
    }

    /// Replaces a part of a valid file. Returns the line and the text of the error.
    fn error_with(from: &str, to: &str) -> (Option<usize>, String) {
        let Err(Fault { line, message: what }) = parse(&GOOD.replacen(from, to, 1)) else {
            panic!("it is unsound")
        };
        assert!(!what.contains('\n'), "{what}");
        (line, what)
    }

    #[test]
    fn an_error_says_what_is_wrong() {
        for (from, to, line, part) in [
            ("clusters = 1", "clusters = x", Some(2), ""),
            ("clusters = 1", "clusters = 1\nports = 3", Some(3), "unknown field"),
            ("clusters = 1", "clusters = 1\nlocks = \"all\"", None, "must be \"shared\" or \"exclusive\""),
            ("clusters = 1", "clusters = 1\ntls = \"on\"", None, "tls \"on\": must be \"off\", \"optional\""),
            ("S2 = \"127.0.0.1:7002\"\n", "", None, "no address for S2"),
            ("S2", "S9", None, "is no server"),
            ("S2", "S4 = \"a:1\"\nS2", None, "no address for S5; an added cluster has 3"),
            ("_cluster = 3", "_cluster = 2", None, "--servers 2"),
            ("0001020304", "00010203", None, "32 hexadecimal"),
        ] {
            let (at, what) = error_with(from, to);
            assert!(what.contains(part) && at == line, "{at:?}: {what}");
        }
        for (section, line, part) in [
            ("[clients]\nrequire_id = 1", Some(7), "invalid type"),
            ("[timeouts]\nelection_timeout_ms = 3", None, "[timeouts] election"),
            ("[timeouts]\nsession_idle_timeout_ms = 9", None, "or 0 (sessions never"),
            ("[keep]\nsnapshot_mib = 0", None, "[keep] snapshot_mib 0: must be 1 to"),
            ("[keep]\naudit_days = 40000", None, "[keep] audit_days 40000: must be 0 to"),
            ("[keep]\naudit_mib = -1", Some(7), "invalid value"),
            ("[keep]\nkey_hours = 0", None, "[keep] key_hours 0: must be 1 to"),
            ("[limits]\nconnections = 3", None, "[limits] connections 3: must be 16 to"),
        ] {
            let (at, what) = error_with("[servers]", &format!("{section}\n[servers]"));
            assert!(what.contains(part) && at == line, "{at:?}: {what}");
        }
    }

    #[test]
    fn preferred_leaders_are_servers_in_any_letter_case() {
        let (config, _) =
            parse(&format!("preferred_leaders = [\"s1\", \"N3\"]\n{GOOD}")).expect("a sound file");
        assert_eq!([1, 2, 3].map(|n| config.context.is_preferred_leader(NodeId(n))), [true, false, true]);
        for (value, before, part) in [
            (r#"["S4"]"#, "[servers]", "preferred_leaders: \"S4\" is no server; accepted: S1 to S3"),
            (r#""S1""#, "[servers]", "must be a list of servers"),
            ("[1]", "[servers]", "must be a list of servers"),
            (r#"["S1"]"#, "S2", "above the first table"),
        ] {
            let (_, what) = error_with(before, &format!("preferred_leaders = {value}\n{before}"));
            assert!(what.contains(part), "{what}");
        }
    }

    #[test]
    fn the_clock_offset_is_a_top_level_number_of_milliseconds() {
        let offset = |text: &str| parse(text).expect("a sound file").0.context.clock_offset;
        assert_eq!(offset(GOOD), Duration::ZERO);
        assert_eq!(offset(&GOOD.replacen("127.0.0.1", "localhost", 1)), Duration::ZERO);
        assert_eq!(offset(&GOOD.replace("127.0.0.1", "a.example")), Duration::ZERO);
        for port in ["7001", "7002", "7003"] {
            let moved = GOOD.replace(&format!("127.0.0.1:{port}"), "b.example:7001");
            assert_eq!(offset(&moved), Duration::from_millis(5), "L12");
            assert_eq!(offset(&format!("max_clock_offset_ms = 0\n{moved}")), Duration::ZERO);
        }
        assert_eq!(offset(&format!("max_clock_offset_ms = 250\n{GOOD}")), Duration::from_millis(250));

        for value in ["251", "-1", "2.5", "\"5\"", "\"5ms\""] {
            let (_, what) = error_with("[servers]", &format!("max_clock_offset_ms = {value}\n[servers]"));
            assert!(what.starts_with("max_clock_offset_ms: must be a whole number from 0 to 250"), "{what}");
        }
        let hasty = "max_clock_offset_ms = 25\n[timeouts]\nin_doubt_timeout_ms = 99\n[servers]";
        assert!(error_with("[servers]", hasty).1.contains("in_doubt_timeout_ms of at least 100"));
        for table in ["[timeouts]\n", "[limits]\n", "[clients]\n", "[keep]\n"] {
            let (_, what) = error_with("[servers]", &format!("{table}max_clock_offset_ms = 5\n[servers]"));
            assert!(
                what.ends_with("has max_clock_offset_ms; move that line above the first table"),
                "{what}"
            );
        }
    }

    #[test]
    fn wrong_addresses_are_reported() {
        for (address, part) in [
            (r#""127.0.0.1:7001""#, "same address"),
            (r#""localhost""#, "[servers] S2: \"localhost\": must be an address"),
            (r#""127.0.0.1:0""#, "S2: \"127.0.0.1:0\": must have a port from 1 to"),
            ("7", "[servers] S2: must be an address, or"),
            (r#"{ peer = "a:1" }"#, "[servers] S2: client is missing"),
            (r#"{ peer = "a:1", client = 5 }"#, "S2: client: must be text"),
            (r#"{ peer = "a:1", port = 5 }"#, "unknown field `port`"),
            (r#"{ peer = "a:0", client = "a:1" }"#, "peer: \"a:0\": must have a port"),
            (r#"{ peer = "a:1", client = "a:0" }"#, "client: \"a:0\": must have"),
            (
                r#"{ peer = "a:1", client = "a:2", admin = "[::1]:0" }"#,
                "S2: admin: \"[::1]:0\": must have a port",
            ),
            (
                r#"{ peer = "a:1", client = "a:2", admin = "127.0.0.1:7001" }"#,
                "S2 and S1 have the same address 127.0.0.1:7001",
            ),
            (r#"{ peer = "a:1", client = "a:2", admin = "a:1" }"#, "S2 has twice the same address a:1"),
        ] {
            let (line, what) = error_with("\"127.0.0.1:7002\"", address);
            assert!(what.contains(part) && line.is_none(), "{line:?}: {what}");
        }
    }
}
