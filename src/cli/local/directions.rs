//! The directions that `bank up` prints: where the servers listen, and which commands to try next.

use std::path::Path;

use crate::operate::configuration::{argument, quoted};
use crate::terminal::print::layout::{NONE, cluster, plain};
use crate::transport::connections::Context;

/// The maximum number of servers listed, so that the directions fit on a screen.
const MAX_SHOWN: usize = 9;

/// Returns the directions for the bank of this configuration. `data_dir` is the value of
/// `--data-dir`, which `bank down` needs as well.
pub(super) fn text(context: &Context, config: &Path, data_dir: Option<&Path>) -> String {
    let rows = context.addresses.iter().take(MAX_SHOWN).map(|(server, endpoints)| {
        let shard = context.roster().shard_of(*server);
        let console = context.console(*server).unwrap_or_else(|| NONE.into());
        vec![server.to_string(), cluster(shard), endpoints.client.to_string(), console]
    });
    let header = ["server", "cluster", "Redis clients", "console"];
    let mut lines = vec![plain(&header, rows.collect(), 0..0)];
    let servers = context.addresses.len();
    if servers > MAX_SHOWN {
        lines.push(format!("The addresses of all {servers} servers are in {}.", config.display()));
    }

    let bank = argument(config);
    let mut commands = vec![format!("bank client --config {bank} balance 1")];
    // In a secured bank, a Redis client needs a user and the authority's certificate first.
    if context.security().is_none()
        && let Some(first) = context.addresses.values().next()
    {
        commands.push(format!("{} BALANCE 1", first.redis_cli()));
    }
    commands.push(format!("bank status {bank}"));
    let data_dir = data_dir.map_or(String::new(), |dir| format!(" --data-dir {}", quoted(dir)));
    commands.push(format!("bank down {bank}{data_dir}"));
    lines.push("\nEvery server answers for every account. Try next:".into());
    lines.extend(commands.iter().map(|command| format!("  {command}")));
    lines.join("\n")
}
