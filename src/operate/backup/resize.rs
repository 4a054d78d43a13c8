//! Rewrites a configuration for a different number of servers per cluster.

use serde::Deserialize;
use toml::Spanned;

use super::config_tables::without_table;
use crate::base::config::Topology;
use crate::base::types::NodeId;
use crate::operate::addresses::PortPlan;
use crate::transport::connections::Context;

#[derive(Deserialize)]
struct ClusterSize {
    servers_per_cluster: Spanned<u16>,
}

/// Returns `text`, the text of the `old` configuration, with the cluster size of `topology`. The
/// servers of each cluster are assigned round-robin to the hosts of its old servers.
pub(super) fn resize(text: &str, old: &Context, topology: Topology) -> Result<String, toml::de::Error> {
    let ClusterSize { servers_per_cluster } = toml::from_str(text)?;
    let mut text = text.to_string();
    text.replace_range(servers_per_cluster.span(), &topology.servers_per_cluster.to_string());
    let mut lines = without_table(&text, "servers");
    lines += "[servers]\n";
    let roster = topology.roster().with_clusters(old.roster().clusters());
    let mut plan = PortPlan::starting_at(&old.addresses[&NodeId(1)]);
    for shard in roster.shards() {
        let earlier: Vec<NodeId> = old.roster().servers_of(shard).collect();
        for (server, earlier) in roster.servers_of(shard).zip(earlier.iter().cycle()) {
            let hosts: Vec<&str> = old.addresses[earlier].all().map(|address| address.host()).collect();
            lines += &plan.line(server, &hosts);
            lines += "\n";
        }
    }
    Ok(lines)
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
}
