//! Rewrites a configuration for a different number of servers per cluster.

use std::collections::BTreeSet;

use serde::Deserialize;
use toml::Spanned;

use super::config_tables::{with_preferred_leaders, without_table};
use crate::base::config::Topology;
use crate::base::types::{NodeId, ShardId};
use crate::operate::addresses::PortPlan;
use crate::transport::connections::Context;

#[derive(Deserialize)]
struct ClusterSize {
    servers_per_cluster: Spanned<u16>,
}

/// Returns `text`, the text of the `old` configuration, with the cluster size of `topology`. The
/// servers of each cluster are assigned round-robin to the hosts of its old servers. The first one
/// that takes the place of a preferred leader is preferred.
pub(super) fn resize(text: &str, old: &Context, topology: Topology) -> Result<String, toml::de::Error> {
    let roster = topology.roster().with_clusters(old.roster().clusters());
    let mut plan = PortPlan::starting_at(old.addresses.values().next().expect("a bank has servers"));
    let mut lines = Vec::new();
    let mut preferred = BTreeSet::new();
    for shard in roster.shards() {
        let kept = kept_servers(old, shard, roster.cluster_size());
        for (index, server) in roster.servers_of(shard).enumerate() {
            let earlier = kept[index % kept.len()];
            let hosts: Vec<&str> = old.addresses[&earlier].all().map(|address| address.host()).collect();
            lines.push(plan.line(server, &hosts));
            if index < kept.len() && old.is_preferred_leader(earlier) {
                preferred.insert(server);
            }
        }
    }

    let mut text = with_preferred_leaders(text, &preferred)?;
    let size = toml::from_str::<ClusterSize>(&text)?.servers_per_cluster;
    text.replace_range(size.span(), &topology.servers_per_cluster.to_string());
    let rest = without_table(&without_table(&text, "servers"), "lineups");
    Ok(format!("{rest}[servers]\n{}\n", lines.join("\n")))
}

/// Returns up to `size` old servers of a cluster, in their order. Preferred leaders are dropped
/// last.
fn kept_servers(old: &Context, shard: ShardId, size: usize) -> Vec<NodeId> {
    let mut kept: Vec<NodeId> = old.roster().servers_of(shard).collect();
    kept.sort_by_key(|server| !old.is_preferred_leader(*server));
    kept.truncate(size);
    kept.sort_unstable();
    kept
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::client::config_file;

    #[test]
    fn each_cluster_stays_on_its_hosts() {
        let text = format!(
            "cluster_id = \"{:032x}\"\nclusters = 1\nservers_per_cluster = 1 # odd\naccounts = 9\ninitial_balance = 1\n\
             [servers]\nS1 = \"a:7001\"\n[servers.S2]\npeer = \"private:7001\"\nclient = \"b:7001\"\n[keep]\naudit_days = 3\n",
            1
        );
        let load = |text: &str| config_file::check(Path::new("cluster.toml"), text).expect("a configuration");
        let old = load(&text);
        let topology = Topology { servers_per_cluster: 3, ..old.context.topology };
        let new = load(&resize(&text, &old.context, topology).expect("TOML"));
        let addresses: Vec<String> = new.context.addresses.values().map(|at| at.client.to_string()).collect();
        assert_eq!(addresses, ["a:7001", "a:7002", "a:7003", "b:7001", "b:7002", "b:7003"]);
        assert_eq!((new.context.topology, new.settings.keep), (topology, old.settings.keep));
    }

    #[test]
    fn the_same_hosts_stay_preferred_at_every_size() {
        let load = |text: &str| config_file::check(Path::new("cluster.toml"), text).expect(text).context;
        let preferred_hosts = |context: &Context| -> Vec<String> {
            let host = |server| context.addresses[server].peer.host().to_string();
            context.preferred_leaders.iter().map(host).collect()
        };

        for size in [1, 3, 5] {
            let servers: String = (1..=2 * size).map(|n| format!("S{n} = \"host{n}:7001\"\n")).collect();
            for first in 1..=size {
                let text = format!(
                    "preferred_leaders = [\n  \"n{first}\", # near\n  \"S{}\",\n]\ncluster_id = \"{:032x}\"\nclusters = 2\n\
                     servers_per_cluster = {size}\naccounts = 9\ninitial_balance = 1\n[servers]\n{servers}",
                    2 * size,
                    1
                );
                let old = load(&text);
                for servers_per_cluster in [1, 3, 5, 7] {
                    let resized = resize(&text, &old, Topology { servers_per_cluster, ..old.topology });
                    let new = load(&resized.expect("TOML"));
                    assert_eq!(preferred_hosts(&new), preferred_hosts(&old), "{text}\n{servers_per_cluster}");
                }
            }
        }
    }
}
