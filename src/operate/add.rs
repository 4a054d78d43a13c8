//! `bank add`: adds a cluster to the configuration, and creates the certificates and data
//! directories of its servers.
//!
//! The command contacts no server. It replaces the configuration file last, so after a failure the
//! bank does not list the cluster, although new certificates and directories may remain.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::Spanned;

use crate::base::config::Topology;
use crate::base::os::{durable, whole};
use crate::base::types::{NodeId, ShardId};
use crate::client::config_file;
use crate::net::address::is_local;
use crate::node::bank_dir::server_dir;
use crate::node::health::list;
use crate::operate::access::certify_added;
use crate::operate::addresses::PortPlan;
use crate::operate::configuration::{self, argument, quoted};
use crate::operate::init::format_founders;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print::layout::{cluster, count};
use crate::transport::connections::Context;

/// Arguments of `bank add`.
pub struct AddArgs {
    pub config: PathBuf,
    pub cluster: ShardId,
    /// The hosts to which the new servers are assigned round-robin. May be empty if the bank runs
    /// on this machine.
    pub hosts: Vec<String>,
    /// The base port, as for `bank init`. By default, the search for free ports starts at those of
    /// S1.
    pub base_port: Option<u16>,
    /// The directory in which the servers' directories are created. The default is the directory of
    /// the configuration file.
    pub data_dir: Option<PathBuf>,
    /// Whether to skip formatting the data directories, because they belong on other machines.
    pub config_only: bool,
}

/// Adds a cluster without accounts, and returns the next steps for the user.
///
/// # Errors
///
/// The cluster does not have the next free number, a host or port is invalid, a new server's
/// directory exists already, the private key of the certificate authority is not on this machine,
/// or a file cannot be written.
pub fn add(args: &AddArgs) -> Result<String, CommandError> {
    let path = &args.config;
    let context = configuration::load(path)?.context;
    check_cluster_number(args, &context)?;
    let servers: Vec<NodeId> = context.roster().servers_of(args.cluster).collect();
    let old = whole::read_text(path, whole::CONFIGURATION).or_usage(cannot_be("read", path))?;
    let text = with_server_lines(&old, &server_lines(args, &context)?).ok_or_else(|| {
        CommandError::usage("[servers] needs one line for each server, as `bank init` writes it")
            .about(path.display())
    })?;
    let config = config_file::check(path, &text).map_err(CommandError::usage)?;
    let roster = config.context.roster();
    let data = args.data_dir.as_deref().or(path.parent()).unwrap_or(Path::new(""));
    let mut dirs = servers.iter().map(|server| server_dir(data, *server));
    if let Some(dir) = dirs.find(|dir| dir.exists()) {
        let what = "is there already; use the configuration that lists it, or remove it if its cluster never joined the bank";
        return Err(CommandError::usage(what).about(dir.display()));
    }
    if context.security().is_some() {
        certify_added(path, config, &servers)?;
    }
    let copy = path.with_extension(format!("before-{}.toml", cluster(args.cluster)));
    durable::copy(path, &copy).or_usage(cannot_be("written", &copy))?;
    if !args.config_only {
        format_founders(data, context.cluster_id, context.topology, &roster, servers.iter().copied())?;
    }
    replace(path, &text).or_usage(cannot_be("written", path))?;
    Ok(format!(
        "Added {} with {} to {}.\nThe previous file is kept as {}.\n{}",
        cluster(args.cluster),
        list(&servers),
        path.display(),
        copy.display(),
        next_steps(args, &context)
    ))
}

/// Checks that the new cluster has the next free number, and that the bank can have another
/// cluster.
fn check_cluster_number(args: &AddArgs, context: &Context) -> Result<(), CommandError> {
    let next = context.roster().clusters() + 1;
    let why = match args.cluster.0 {
        _ if next > Topology::MAX_CLUSTERS => {
            format!("a bank has at most {} clusters", Topology::MAX_CLUSTERS)
        }
        wanted if wanted < next => {
            format!("{} lists it already; the next cluster is C{next}", args.config.display())
        }
        wanted if wanted > next => format!("clusters are numbered without gaps; the next one is C{next}"),
        _ => return Ok(()),
    };
    Err(CommandError::usage(why).about(cluster(args.cluster)))
}

/// Returns the new servers' lines for `[servers]`. Each server gets the lowest ports that the
/// configuration does not use on its host.
fn server_lines(args: &AddArgs, context: &Context) -> Result<String, CommandError> {
    let first = &context.addresses[&NodeId(1)];
    let size = context.roster().founding_size();
    if args.hosts.is_empty() && !is_local(first.peer.host()) {
        return Err(CommandError::usage(
            "the bank runs on named hosts; name those of the new servers with --host",
        ));
    }
    if args.hosts.len() > size {
        return Err(CommandError::usage(format!(
            "--host: too many hosts, because a cluster has only {}",
            count(size as u64, "server")
        )));
    }
    let mut plan = args.base_port.map_or_else(|| PortPlan::starting_at(first), PortPlan::from_base_port);
    for server in context.addresses.values() {
        plan.avoid(server);
    }
    let mut hosts = args.hosts.iter().map(String::as_str).cycle();
    let mut lines = String::new();
    for server in context.roster().servers_of(args.cluster) {
        let host = hosts.next().unwrap_or(first.peer.host());
        lines += &format!("\n{}", plan.line(server, &[host; 3]));
    }
    Ok(lines)
}

/// Inserts `lines` after the last server of the configuration `text`, and keeps everything else.
/// Returns `None` if the lines would end up outside `[servers]`.
fn with_server_lines(text: &str, lines: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Listed {
        servers: BTreeMap<String, Spanned<toml::Value>>,
    }
    let servers = |text: &str| toml::from_str::<Listed>(text).ok().map(|file| file.servers);
    let before = servers(text)?;
    let last = before.values().map(|entry| entry.span().end).max()?;
    let (head, tail) = text.split_at(text[last..].find(['\r', '\n']).map_or(text.len(), |rest| last + rest));
    let longer = [head, lines, tail].concat();
    (servers(&longer)?.len() > before.len()).then_some(longer)
}

/// Replaces a file atomically, because running servers read it.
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

/// Returns the cluster that should be split to fill `child`. The clusters split round-robin, so
/// that their shares of the buckets stay as equal as possible. `founders` is the number of founding
/// clusters.
fn suggested_parent(founders: u16, child: ShardId) -> ShardId {
    ShardId(child.0 - (founders << ((child.0 - 1) / founders).ilog2()))
}

/// Returns the instructions for starting the new servers and for the split.
fn next_steps(args: &AddArgs, context: &Context) -> String {
    let bank = argument(&args.config);
    let split = format!(
        "Then give it half of the named accounts of a cluster, for example:\n  bank split {bank} {} {}",
        cluster(suggested_parent(context.topology.clusters, args.cluster)),
        cluster(args.cluster)
    );
    if !args.config_only && args.hosts.iter().all(|host| is_local(host)) {
        let data = args.data_dir.as_ref().map_or(String::new(), |dir| format!(" --data-dir {}", quoted(dir)));
        // A cluster of one server cannot restart without an outage.
        let stop = if context.roster().founding_size() == 1 { "down" } else { "restart" };
        return format!(
            "Restart the running servers, and start the new ones:\n  bank {stop} {bank}{data} && bank up {bank}{data}\n{split}"
        );
    }
    let secrets = context.security().map_or(String::new(), |security| {
        format!(
            "Each new server needs its own certificate and key, ca.crt and users.toml from {}.\n",
            security.dir().display()
        )
    });
    let start = if args.config_only { "with `bank node --format`" } else { "each with its directory" };
    format!(
        "Copy the configuration to all hosts, and restart the running servers one by one.\n{secrets}Start the new servers, {start}.\n{split}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "cluster_id = \"000102030405060708090a0b0c0d0e0f\"\nclusters = 1\n\
        servers_per_cluster = 3\naccounts = 10\ninitial_balance = 5\n[servers]\n\
        S1 = { peer = \"a:1\", client = \"a:2\" }\nS2 = \"b:1\"\nS3 = \"c:1\" # old\n[keep]\nkeys = 5\n";

    #[test]
    fn new_servers_get_unused_ports_and_the_rest_of_the_file_stays() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = dir.path().join("cluster.toml");
        fs::write(&config, FILE).expect("a file");
        let mut args = AddArgs {
            config,
            cluster: ShardId(2),
            hosts: Vec::new(),
            base_port: None,
            data_dir: None,
            config_only: true,
        };
        assert!(add(&args).is_err_and(|e| e.message.contains("--host")));
        args.hosts = vec!["a".into(), "d".into()];
        add(&args).expect("a new cluster");
        let added = "# old\nS4 = { peer = \"a:3\", client = \"a:4\" }\nS5 = { peer = \"d:1\", client = \"d:2\" }\n\
                     S6 = { peer = \"a:5\", client = \"a:6\" }";
        let read = |name| fs::read_to_string(dir.path().join(name)).expect("a file");
        assert_eq!(read("cluster.toml"), FILE.replace("# old", added));
        assert_eq!(read("cluster.before-C2.toml"), FILE);
        for (added, hint) in [(3, "C1 C3"), (4, "C2 C4")] {
            args.cluster = ShardId(added);
            let said = add(&args).expect("a new cluster");
            assert!(said.contains(&format!("before-C{added}.toml")) && said.contains(hint), "{said}");
        }
    }
}
