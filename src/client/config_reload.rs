//! Reloads the configuration file while a program runs.
//!
//! Only the lineups, the addresses of other servers, the clock offset and the preferred leaders
//! change without a restart. A file that cannot be read, is invalid or describes another bank
//! changes nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::client::config_file::{self, ClusterConfig};
use crate::net::context::Context;
use crate::net::security::reloaded::Reloaded;

/// A configuration file, and its last valid contents.
pub(crate) struct ReloadedConfig {
    /// Absolute, because a program may change its working directory.
    path: PathBuf,
    pub(crate) contents: Reloaded<ClusterConfig>,
}

impl ReloadedConfig {
    /// Reads the configuration. Also returns a `ReloadedConfig`, unless `path` is not a regular
    /// file, such as a pipe, and so cannot be read again.
    pub(crate) fn open(path: &Path) -> Result<(ClusterConfig, Option<ReloadedConfig>), String> {
        let Some(absolute_path) =
            std::path::absolute(path).ok().filter(|absolute_path| absolute_path.is_file())
        else {
            return Ok((config_file::load(path)?, None));
        };
        let contents = Reloaded::new(vec![absolute_path.clone()]);
        let config = ClusterConfig::clone(&*contents.get(|_| config_file::load(path))?);
        Ok((config, Some(ReloadedConfig { path: absolute_path, contents })))
    }

    /// Returns the last valid contents. Checks the file for changes at most once a second.
    pub(crate) fn current(&self) -> Arc<ClusterConfig> {
        let read = |earlier: Option<&ClusterConfig>| {
            let config = config_file::load(&self.path)?;
            match earlier.and_then(|earlier| differing_identity_key(&earlier.context, &config.context)) {
                Some(key) => {
                    Err(format!("{}: describes another bank, its {key} differs", self.path.display()))
                }
                None => Ok(config),
            }
        };
        self.contents.get(read).expect("the file was valid when it was opened")
    }

    /// Gives `context` the servers and the addresses that the file has now. The clusters are fixed
    /// while a process runs, so one that was deleted from the file keeps its addresses.
    pub(crate) fn update(&self, context: &mut Context) {
        let current = &self.current().context;
        context.learn(&current.lineups);
        context.prefer_addresses(&current.addresses);
    }
}

/// Returns the name of the first setting that shows that two configurations describe different
/// banks.
fn differing_identity_key(one: &Context, other: &Context) -> Option<&'static str> {
    let ours = one.topology;
    let theirs = other.topology;
    let keys = [
        ("cluster_id", one.cluster_id != other.cluster_id),
        ("clusters", ours.clusters != theirs.clusters),
        ("servers_per_cluster", ours.servers_per_cluster != theirs.servers_per_cluster),
        ("accounts", ours.accounts != theirs.accounts),
        ("initial_balance", ours.initial_balance != theirs.initial_balance),
        ("[moved]", one.account_map() != other.account_map()),
    ];
    keys.into_iter().find_map(|(key, differs)| differs.then_some(key))
}
