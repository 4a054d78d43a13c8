//! `bank init`, `bank up` and `bank down`: a whole bank as processes of this machine, from one
//! configuration.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::client::config_file;
use crate::commands::access::create_certificates;
use crate::commands::cluster::{format_log, server_dir};
use crate::commands::configuration;
use crate::commands::exit::CommandError;
use crate::commands::side_by_side::side_by_side;
use crate::config::{Locks, Topology};
use crate::security::Tls;
use crate::storage::{FileDisk, Identity};
use crate::types::{NodeId, Origin};

mod cut_off;
mod directions;
mod processes;

pub(crate) use processes::pids;
pub use processes::{down, up};

/// Arguments of `bank init`.
pub struct InitArgs {
    pub dir: PathBuf,
    pub topology: Topology,
    /// One host for each server, or fewer hosts that the servers of each cluster use in turns.
    pub hosts: Vec<String>,
    pub base_port: u16,
    pub locks: Locks,
    /// Encrypt connections, and create the certificates for that.
    pub tls: bool,
    /// Write only the configuration, because the directories belong on other machines.
    pub config_only: bool,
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
    let text = example(args, cluster_id)?;
    let path = args.dir.join(configuration::DEFAULT);
    let shown = path.display();
    // Checked before anything is created.
    config_file::check(&path, &text).map_err(CommandError::usage)?;
    let not_created = |path: &Path, e: io::Error| {
        CommandError::usage(format!("{}: cannot be created: {e}", path.display()))
    };
    fs::create_dir_all(&args.dir).map_err(|e| not_created(&args.dir, e))?;
    let there = |server: &NodeId| server_dir(&args.dir, *server).exists();
    if let Some(server) = args.topology.roster().servers().find(there) {
        return Err(CommandError::usage("is there already").about(server_dir(&args.dir, server).display()));
    }
    let mut file = File::create_new(&path).map_err(|e| not_created(&path, e))?;
    io::Write::write_all(&mut file, text.as_bytes()).map_err(|e| CommandError::usage(e).about(&shown))?;
    if args.tls {
        create_certificates(&path)?;
    }
    let servers = args.topology.roster().servers();
    if args.config_only {
        return Ok(format!(
            "Created {shown} for {} servers; format each directory where its server runs: `bank node --format`",
            servers.count()
        ));
    }
    side_by_side("formatting", args.topology.roster().servers(), |server| {
        let dir = server_dir(&args.dir, server);
        let disk = FileDisk::open(&dir).map_err(CommandError::usage)?;
        let incarnation = rand::random();
        let identity =
            Identity { cluster_id, topology: args.topology, server, incarnation, origin: Origin::Founder };
        format_log(disk, identity).map_err(|e| CommandError::usage(e).about(dir.display()))
    })?;
    let is_reachable =
        args.hosts.iter().any(|host| !matches!(host.as_str(), "127.0.0.1" | "localhost" | "::1"));
    let advice = match is_reachable && !args.tls {
        true => "\nAnybody who reaches these hosts can move all the money; `bank init --tls` protects a bank",
        false => "",
    };
    Ok(format!(
        "Created {shown} and directories for {} servers; start them with `bank up {}`{advice}",
        servers.count(),
        configuration::argument(&path)
    ))
}

/// The distance between the ports for peers, clients and HTTP pages. It leaves room for all
/// servers, and is a multiple of 100, so that the last digits identify the server.
pub(crate) fn port_stride(topology: &Topology) -> u32 {
    (topology.roster().server_count() as u32 + 1).next_multiple_of(100)
}

/// The text of the configuration file.
fn example(args: &InitArgs, cluster_id: u128) -> Result<String, CommandError> {
    let Topology { clusters, servers_per_cluster, accounts, initial_balance } = args.topology;
    let stride = port_stride(&args.topology);
    let last = u32::from(args.base_port) + 3 * stride;
    if last > u32::from(u16::MAX) {
        let message = format!("--base-port {}: the servers need the ports up to {last}", args.base_port);
        return Err(CommandError::usage(message));
    }
    let template = include_str!("../../../data/cluster.toml");
    let (head, _) = template
        .split_once("[servers]\n")
        .ok_or_else(|| CommandError::usage("the example has no servers"))?;
    let mut lines = Vec::new();
    for line in head.lines() {
        let value = match line.split_once(" = ").map(|(key, _)| key) {
            Some("cluster_id") => format!("\"{cluster_id:032x}\""),
            Some("clusters") => clusters.to_string(),
            Some("servers_per_cluster") => servers_per_cluster.to_string(),
            Some("accounts") => accounts.to_string(),
            Some("initial_balance") => initial_balance.to_string(),
            Some("locks") => format!("\"{}\"", args.locks),
            Some("tls") => format!("\"{}\"", if args.tls { Tls::Required } else { Tls::Off }),
            _ => {
                lines.push(line.to_string());
                continue;
            }
        };
        let (key, rest) = line.split_once(" = ").unwrap_or((line, ""));
        let comment = rest.find('#').map_or("", |at| &rest[at..]);
        lines.push(format!("{key} = {value}  {comment}").trim_end().to_string());
    }
    lines.push("[servers]".into());
    let mut on_host: BTreeMap<&str, u32> = BTreeMap::new();
    for server in args.topology.roster().servers() {
        let one_each = args.hosts.len() == args.topology.roster().server_count();
        let turn = if one_each { server.index() } else { server.index() % usize::from(servers_per_cluster) };
        let place = turn % args.hosts.len().max(1);
        let host = args.hosts.get(place).map_or("127.0.0.1", String::as_str);
        // Servers with a host of their own all use the same ports.
        let number = on_host.entry(host).and_modify(|n| *n += 1).or_insert(1);
        let port = |kind: u32| u32::from(args.base_port) + kind * stride + *number;
        let [peer, client, admin] = [0, 1, 2].map(|kind| format!("\"{host}:{}\"", port(kind)));
        lines.push(format!("{server} = {{ peer = {peer}, client = {client}, admin = {admin} }}"));
    }
    Ok(lines.join("\n") + "\n")
}
