//! `bank init`: writes the configuration of a new bank, and formats its directories.

use std::io::Write;
use std::path::{Path, PathBuf};

use crate::base::config::Roster;
use crate::base::config::{Locks, Topology};
use crate::base::os::durable;
use crate::base::types::{NodeId, Origin};
use crate::base::vec_map::VecMap;
use crate::client::config_file;
use crate::net::address::{are_several_machines, is_loopback};
use crate::net::security::Tls;
use crate::node::bank_dir::{format_log, server_dir};
use crate::operate::access::create_certificates;
use crate::operate::configuration;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::parallel::in_parallel;
use crate::terminal::print::layout::count;
use crate::wal::{DirectoryIdentity, FileDisk};

/// Arguments of `bank init`.
pub struct InitArgs {
    pub dir: PathBuf,
    pub topology: Topology,
    /// Either one host for each server, or fewer hosts, to which the servers of each cluster are
    /// assigned round-robin.
    pub hosts: Vec<String>,
    pub base_port: u16,
    pub locks: Locks,
    pub access: Access,
    /// Whether to write only the configuration, because the data directories belong on other
    /// machines.
    pub config_only: bool,
}

/// Who may use a new bank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Everybody on this machine if all hosts are loopback addresses, and otherwise only its users.
    ByHosts,
    /// Only its users, over encrypted connections.
    Secured,
    /// Everybody who reaches its hosts.
    OpenToNetwork,
}

impl InitArgs {
    /// Whether the bank encrypts its connections, and so needs certificates (U4).
    fn is_secured(&self) -> bool {
        match self.access {
            Access::ByHosts => !self.hosts.iter().all(|host| is_loopback(host)),
            Access::Secured => true,
            Access::OpenToNetwork => false,
        }
    }
}

/// Writes `cluster.toml` and formats a directory for each server. Returns a message for the user.
///
/// # Errors
///
/// A file or directory exists already or cannot be written, or the topology, a host or the ports
/// are invalid.
pub fn init(args: &InitArgs) -> Result<String, CommandError> {
    args.topology.validate().map_err(CommandError::usage)?;
    let cluster_id = rand::random();
    let text = config_text(args, cluster_id)?;
    let path = args.dir.join(configuration::DEFAULT);
    let shown = path.display();
    // Validate the configuration before anything is created.
    config_file::check(&path, &text).map_err(CommandError::usage)?;
    durable::create_dirs(&args.dir).or_usage(cannot_be("created", &args.dir))?;
    let has_directory = |server: &NodeId| server_dir(&args.dir, *server).exists();
    if let Some(server) = args.topology.roster().servers().find(has_directory) {
        return Err(CommandError::usage("is there already").about(server_dir(&args.dir, server).display()));
    }
    durable::create(&path, 0o666, |mut file| file.write_all(text.as_bytes()))
        .or_usage(cannot_be("created", &path))?;
    if !args.config_only {
        format_founders(
            &args.dir,
            cluster_id,
            args.topology,
            &args.topology.roster(),
            args.topology.roster().servers(),
        )
        .inspect_err(|_| remove_unfinished(args, &path))?;
    }
    let mut secrets = String::new();
    if args.is_secured() {
        create_certificates(&path)?;
        secrets = format!(
            "\nThe bank needs TLS and a login. Its certificates are in {}; docs/operating/security.md says \
             who needs which",
            config_file::load_with_certificates(&path).map_err(CommandError::usage)?.1.display()
        );
    }

    let servers = count(args.topology.roster().server_count() as u64, "server");
    if args.config_only {
        let advice = format!(
            "start each server with `bank node --format`, and then run `bank found {}` once",
            configuration::argument(&path)
        );
        return Ok(format!("Created {shown} for {servers}; {advice}{secrets}"));
    }
    let up = format!("bank up {}", configuration::argument(&path));
    Ok(format!("Created {shown} and directories for {servers}; start the bank with `{up}`{secrets}"))
}

/// Removes the configuration and the directories that a failed `bank init` has just created. They
/// would make the next attempt fail.
fn remove_unfinished(args: &InitArgs, config: &Path) {
    for server in args.topology.roster().servers() {
        // The failure may have come before this directory.
        let _ = std::fs::remove_dir_all(server_dir(&args.dir, server));
    }
    let _ = std::fs::remove_file(config);
}

/// Formats a directory in `data` for each of `servers`, as the first members of their clusters,
/// which may vote from the start. Their clusters may be founding or added ones.
pub(super) fn format_founders(
    data: &Path,
    cluster_id: u128,
    topology: Topology,
    roster: &Roster,
    servers: impl Iterator<Item = NodeId>,
) -> Result<(), CommandError> {
    format_servers(data, cluster_id, topology, roster, Origin::Founder, servers)
}

/// Formats a directory in `data` for each of `servers`. `origin` says whether they may vote.
pub(super) fn format_servers(
    data: &Path,
    cluster_id: u128,
    topology: Topology,
    roster: &Roster,
    origin: Origin,
    servers: impl Iterator<Item = NodeId>,
) -> Result<(), CommandError> {
    let format = |server| {
        let dir = server_dir(data, server);
        let disk = FileDisk::open(&dir).map_err(CommandError::usage)?;
        let identity = DirectoryIdentity {
            cluster_id,
            topology,
            server,
            shard: roster.shard_of(server),
            incarnation: rand::random(),
            origin,
        };
        format_log(disk, identity).map(drop).or_usage(dir.display())
    };
    in_parallel("formatting", servers, format).map(drop)
}

/// Returns the distance between the port ranges for peers, clients and HTTP pages. It is large
/// enough for all servers, and is a multiple of 100, so that the last digits of a port identify the
/// server.
pub(crate) fn port_stride(topology: &Topology) -> u32 {
    (topology.roster().server_count() as u32 + 1).next_multiple_of(100)
}

/// Returns the text of a new configuration file.
pub(crate) fn config_text(args: &InitArgs, cluster_id: u128) -> Result<String, CommandError> {
    let Topology { clusters, servers_per_cluster, accounts, initial_balance } = args.topology;
    let stride = port_stride(&args.topology);
    let last = u32::from(args.base_port) + 3 * stride;
    if last > u32::from(u16::MAX) {
        let message = format!(
            "--base-port {}: the servers need the ports up to {last}, but the highest is 65535; choose a \
             lower one",
            args.base_port
        );
        return Err(CommandError::usage(message));
    }
    let template = include_str!("../../data/cluster.toml");
    let enabled = [
        ("# open_to_network", args.access == Access::OpenToNetwork),
        ("# max_clock_offset_ms", are_several_machines(args.hosts.iter().map(String::as_str))),
    ];
    let mut lines = Vec::new();
    for line in template.lines().take_while(|line| *line != "[servers]") {
        let (key, rest) = line.split_once(" = ").unwrap_or_default();
        let value = match key {
            "cluster_id" => format!("\"{cluster_id:032x}\""),
            "clusters" => clusters.to_string(),
            "servers_per_cluster" => servers_per_cluster.to_string(),
            "accounts" => accounts.to_string(),
            "initial_balance" => initial_balance.to_string(),
            "locks" => format!("\"{}\"", args.locks),
            "tls" => format!("\"{}\"", if args.is_secured() { Tls::Required } else { Tls::Off }),
            _ if enabled.contains(&(key, true)) => {
                lines.push(line.trim_start_matches("# ").to_string());
                continue;
            }
            _ => {
                lines.push(line.to_string());
                continue;
            }
        };
        let comment = rest.find('#').map_or("", |at| &rest[at..]);
        lines.push(format!("{key} = {value}  {comment}").trim_end().to_string());
    }
    lines.push("[servers]".into());
    let mut on_host: VecMap<&str, u32> = VecMap::new();
    for server in args.topology.roster().servers() {
        let one_each = args.hosts.len() == args.topology.roster().server_count();
        let server_index =
            if one_each { server.index() } else { server.index() % usize::from(servers_per_cluster) };
        let host_index = server_index % args.hosts.len().max(1);
        let host = args.hosts.get(host_index).map_or("127.0.0.1", String::as_str);
        // Ports are numbered per host, so servers that each have their own host all use the same
        // ports.
        let number = on_host.entry(host).and_modify(|n| *n += 1).or_insert(1);
        let port = |kind: u32| u32::from(args.base_port) + kind * stride + *number;
        let [peer, client, admin] = [0, 1, 2].map(|kind| format!("\"{host}:{}\"", port(kind)));
        lines.push(format!("{server} = {{ peer = {peer}, client = {client}, admin = {admin} }}"));
    }
    Ok(lines.join("\n") + "\n")
}
