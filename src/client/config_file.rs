//! `cluster.toml`, the configuration of a bank whose servers run as processes.
//!
//! All servers and clients read the same file. Each error is one line that names the file and,
//! where possible, the line.

// This is the released API. It only converts: `cluster_config` parses the file, and the rest of
// the crate uses the types of that module.

use std::path::{Path, PathBuf};

use crate::base::config::{Settings, Topology};
use crate::base::types::NodeId;
use crate::client::cluster_config;
use crate::net::released::Context;

pub use crate::client::cluster_config::{CERTIFICATES, ConfigError, Fault, USER};

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    pub context: Context,
    pub settings: Settings,
    /// Whether operators may send admin commands, such as fail and recover, over the wire.
    pub allow_admin: bool,
}

impl ClusterConfig {
    pub(super) fn to_inner(&self) -> cluster_config::ClusterConfig {
        let ClusterConfig { ref context, settings, allow_admin } = *self;
        cluster_config::ClusterConfig { context: context.to_inner(), settings, allow_admin }
    }
}

#[doc(hidden)]
impl From<cluster_config::ClusterConfig> for ClusterConfig {
    fn from(inner: cluster_config::ClusterConfig) -> ClusterConfig {
        let cluster_config::ClusterConfig { context, settings, allow_admin } = inner;
        ClusterConfig { context: Context::from_inner(context), settings, allow_admin }
    }
}

/// Parses the name of a server, spelled `S4` or `n4`. Accepts only the servers with which the bank
/// was created.
pub fn parse_server(name: &str, topology: &Topology) -> Result<NodeId, String> {
    cluster_config::server_in(topology.roster(), name).map_err(|e| e.to_string())
}

/// Reads and checks a configuration file.
pub fn load(path: &Path) -> Result<ClusterConfig, String> {
    cluster_config::load(path).map(ClusterConfig::from)
}

/// Like [`load`], but also returns the directory for certificates, which need not exist.
pub fn load_with_certificates(path: &Path) -> Result<(ClusterConfig, PathBuf), String> {
    cluster_config::load_with_certificates(path).map(|(config, dir)| (config.into(), dir))
}

/// Parses and checks `text`, the contents of a configuration file. The file at `path` is not read:
/// the path appears in errors, and the directory of certificates is resolved relative to it.
pub fn check(path: &Path, text: &str) -> Result<ClusterConfig, String> {
    cluster_config::check(path, text).map(ClusterConfig::from)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::net::released::{Address, Endpoints};

    const FILE: &str = r#"
        cluster_id = "000102030405060708090a0b0c0d0e0f"
        clusters = 2
        servers_per_cluster = 1
        accounts = 10
        initial_balance = 5
        tls = "required"
        preferred_leaders = ["S2"]
        max_clock_offset_ms = 5
        clients.host_names = ["bank.example"]
        moved.C2 = [1]
        servers.S1 = { peer = "127.0.0.1:7001", client = "127.0.0.1:7002", admin = "127.0.0.1:7003" }
        servers.S2 = "127.0.0.1:7004"
    "#;

    #[test]
    fn a_context_that_a_program_rebuilds_keeps_all_settings() {
        let loaded = cluster_config::check(Path::new("cluster.toml"), FILE).expect("a sound file");
        let Context { cluster_id, topology, timeouts, addresses } =
            ClusterConfig::from(loaded.clone()).context;
        let mut rebuilt = BTreeMap::new();
        for (server, Endpoints { peer, client, admin }) in addresses {
            rebuilt.insert(server, Endpoints { peer, client, admin });
        }

        let rebuilt = Context { cluster_id, topology, timeouts, addresses: rebuilt }.to_inner();
        assert_eq!(format!("{rebuilt:?}"), format!("{:?}", loaded.context));
        assert_eq!(rebuilt.account_map(), loaded.context.account_map());
    }

    #[test]
    fn the_changes_of_a_program_take_effect_and_keep_tls() {
        let mut context = check(Path::new("cluster.toml"), FILE).expect("a sound file").context;
        let address: Address = "127.0.0.1:8001".parse().expect("an address");
        context.addresses.insert(NodeId(1), address.into());
        context.cluster_id = 7;

        let inner = context.to_inner();
        assert_eq!((inner.cluster_id, inner.addresses[&NodeId(1)].client.port()), (7, 8001));
        assert!(inner.security.is_some_and(|security| security.is_required()));
    }
}
