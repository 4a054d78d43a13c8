//! Adds servers to a configuration, and writes its tables `[servers]` and `[lineups]`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, value};

use crate::base::config::Lineup;
use crate::base::os::{durable, whole};
use crate::base::types::NodeId;
use crate::client::config_file::{self, ClusterConfig, server_number};
use crate::net::address::{Address, is_local};
use crate::net::context::{Context, Endpoints};
use crate::operate::addresses::PortPlan;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print::layout::{cluster, count};

/// Chooses the next free numbers and ports for `wanted` new servers. They are assigned to `hosts`
/// round-robin, which may be empty if the bank runs on this machine.
pub(super) fn new_servers(
    context: &Context,
    wanted: usize,
    hosts: &[String],
    base_port: Option<u16>,
) -> Result<BTreeMap<NodeId, Endpoints>, CommandError> {
    let first = context.addresses.values().next().expect("a bank has servers");
    if hosts.is_empty() && wanted > 0 && !is_local(first.peer.host()) {
        let why = "the bank runs on named hosts; name those of the new servers with --host";
        return Err(CommandError::usage(why));
    }
    if hosts.len() > wanted {
        let why = format!("--host: too many hosts for {}", count(wanted as u64, "new server"));
        return Err(CommandError::usage(why));
    }
    let last = context.roster().last_server().0;
    if last.checked_add(wanted as u16).is_none() {
        return Err(CommandError::usage(
            "the bank has used up its server numbers; back it up, and restore it",
        ));
    }

    let mut plan = base_port.map_or_else(|| PortPlan::starting_at(first), PortPlan::from_base_port);
    for server in context.addresses.values() {
        plan.avoid(server);
    }
    let is_free = |at: &Address| !hosts.is_empty() || !is_in_use(at);

    let mut servers = BTreeMap::new();
    for index in 0..wanted {
        let server = NodeId(last + 1 + index as u16);
        let host = hosts.iter().cycle().nth(index).map_or(first.peer.host(), String::as_str);
        let endpoints = loop {
            let endpoints = plan.endpoints(host).map_err(|why| CommandError::usage(why).about(server))?;
            if endpoints.all().all(is_free) {
                break endpoints;
            }
        };
        servers.insert(server, endpoints);
    }
    Ok(servers)
}

/// Whether a program of this machine listens at `address`.
fn is_in_use(address: &Address) -> bool {
    TcpListener::bind(address.to_string()).is_err_and(|e| e.kind() == io::ErrorKind::AddrInUse)
}

/// A configuration file with other servers, which is valid and has yet to be written.
pub(super) struct EditedFile {
    text: String,
    pub config: ClusterConfig,
}

impl EditedFile {
    /// Gives the file at `path` the servers and the lineups of `context`.
    pub(super) fn new(path: &Path, context: &Context) -> Result<EditedFile, CommandError> {
        let old = whole::read_text(path, whole::CONFIGURATION).or_usage(cannot_be("read", path))?;
        let text = with_servers(&old, context).or_usage(path.display())?;
        let config = config_file::check(path, &text).map_err(CommandError::usage)?;
        Ok(EditedFile { text, config })
    }

    /// Replaces the file atomically, because running servers read it.
    pub(super) fn write(&self, path: &Path) -> Result<(), CommandError> {
        replace(path, &self.text).or_usage(cannot_be("written", path))
    }
}

/// Gives the text of a configuration the servers and the lineups of `context`. Everything else
/// stays, including comments and the lines of the servers that it has already.
pub(super) fn with_servers(text: &str, context: &Context) -> Result<String, String> {
    let mut file: DocumentMut = text.parse().map_err(|e| format!("{e}"))?;

    let servers =
        file.get_mut("servers").and_then(Item::as_table_like_mut).ok_or("has no table [servers]")?;
    let mut missing = context.addresses.clone();
    for name in Vec::from_iter(servers.iter().map(|(name, _)| name.to_string())) {
        if server_number(&name).and_then(|server| missing.remove(&server)).is_none() {
            servers.remove(&name);
        }
    }
    for (server, endpoints) in missing {
        let fields = ["peer", "client", "admin"].into_iter().zip(endpoints.texts());
        servers.insert(&server.to_string(), value(InlineTable::from_iter(fields)));
    }

    if context.lineups.is_empty() {
        file.remove("lineups");
    } else {
        let tables = context.lineups.iter().map(|(shard, lineup)| (cluster(shard), lineup_table(lineup)));
        let mut lineups = Table::from_iter(tables);
        lineups.set_implicit(true);
        file["lineups"] = Item::Table(lineups);
    }

    Ok(file.to_string())
}

fn lineup_table(lineup: &Lineup) -> Item {
    let names = |servers: &BTreeSet<NodeId>| value(Array::from_iter(servers.iter().map(NodeId::to_string)));
    let mut table = Table::new();
    table.decor_mut().set_prefix("\n# A copy of what the cluster has decided. Do not edit it.\n");
    table["version"] = value(lineup.version as i64);
    table["epoch"] = value(i64::from(lineup.epoch));

    let Lineup { members, joining, leaving, retired, .. } = lineup;
    for (key, servers) in
        [("members", members), ("joining", joining), ("leaving", leaving), ("retired", retired)]
    {
        if !servers.is_empty() {
            table[key] = names(servers);
        }
    }
    Item::Table(table)
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let old = fs::metadata(&path)?;
    let draft = path.with_extension(format!("{:08x}.new", rand::random::<u32>()));

    durable::replace(&path, &draft, 0o600, |mut file| {
        file.write_all(text.as_bytes())?;
        // Only root may change the owner of a file, and only root needs to, so a failure is
        // ignored.
        let _ = fchown(file, Some(old.uid()), Some(old.gid()));
        file.set_permissions(old.permissions())
    })
}
