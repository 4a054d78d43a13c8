//! `bank add`: adds a cluster to the configuration, and creates the certificates and data
//! directories of its servers.
//!
//! The command needs no server, but asks those that run which numbers they have used. It replaces
//! the configuration file last, so after a failure the bank does not list the cluster, although new
//! certificates and directories may remain.

use std::path::{Path, PathBuf};

use crate::base::config::Lineup;
use crate::base::config::Topology;
use crate::base::os::durable;
use crate::base::types::ShardId;
use crate::net::address::is_local;
use crate::node::bank_dir::server_dir;
use crate::node::health::list;
use crate::operate::access::certify_added;
use crate::operate::configuration::{self, argument, quoted};
use crate::operate::init::format_founders;
use crate::operate::server_list::{EditedFile, new_servers};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print::layout::cluster;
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
    let context = configuration::load_current(path)?.context;
    check_cluster_number(args, &context)?;
    let new = new_servers(&context, context.roster().cluster_size(), &args.hosts, args.base_port)?;
    let servers = Vec::from_iter(new.keys().copied());
    let mut grown = context.clone();
    grown.addresses.extend(new);
    if !context.roster().servers_of(args.cluster).eq(servers.iter().copied()) {
        let known = context.lineups.iter().map(|(shard, lineup)| (shard, lineup.clone()));
        grown.lineups = known.chain([(args.cluster, Lineup::founding(servers.iter().copied()))]).collect();
    }
    let file = EditedFile::new(path, &grown)?;
    let config = file.config.clone();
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
    file.write(path)?;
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
        let roster = context.roster();
        let stop = if roster.shards().any(|shard| roster.size_of(shard) == 1) { "down" } else { "restart" };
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
    use std::fs;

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
