//! Refuses to start servers that could not reach the level at which this release serves (P8).

use std::path::Path;

use crate::base::config::Roster;
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::types::Slot;
use crate::node::health::poll;
use crate::operate::{configuration, data_dirs};
use crate::terminal::exit::CommandError;
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use crate::wal;

/// Refuses a directory whose server would not start because of its hold. The other servers would
/// raise the level without it. A server reports any other fault itself.
pub(super) fn check_hold(dir: &Path, hold_level: Option<u32>) -> Result<(), CommandError> {
    let held_level = hold_level.or_else(|| data_dirs::lowest_hold(&[dir.into()]));
    if held_level.is_some_and(|level| level < SERVING_LEVEL)
        && let Ok(shard) = data_dirs::read_shard(dir)
    {
        return wal::check_hold(held_level, shard.bank().rules()).map_err(CommandError::usage);
    }
    Ok(())
}

/// Refuses a bank that servers of wire version 19 are serving at a lower level. No server of this
/// release would become ready in it.
pub(super) fn check_running(context: &Context, path: &Path) -> Result<(), CommandError> {
    let statuses = Vec::from_iter(poll::ask_all(context).values().flatten().cloned());
    check_statuses(&statuses, &context.roster(), path)
}

fn check_statuses(statuses: &[Status], roster: &Roster, path: &Path) -> Result<(), CommandError> {
    for shard in roster.shards() {
        let members = || statuses.iter().filter(|status| roster.shard_of(status.server) == shard);
        let level = members().filter(|status| status.applied > Slot::ZERO).map(|status| status.level).max();
        if let Some(level @ ..SERVING_LEVEL) = level
            && members().any(Status::runs_the_last_release)
        {
            let bank = configuration::argument(path);
            return Err(CommandError::failure(format!(
                "C{} is at level {level}, and this release serves only from level {SERVING_LEVEL} on; first start all \
                 servers with 0.9.0 and run its `bank raise-level`, or run `bank down {bank}` and then \
                 `bank up {bank} --hold-level {SERVING_LEVEL}`",
                shard.0
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::{OLDEST_VERSION, VERSION};
    use crate::base::config::Topology;
    use crate::base::types::NodeId;

    fn check(version: u32, levels: [(u32, u64); 3]) -> Result<(), String> {
        let status = |(server, (level, slot))| Status {
            level,
            applied: Slot(slot),
            wire_version: Some(version),
            ..Status::new(NodeId(server))
        };
        let statuses = Vec::from_iter((1..).zip(levels).map(status));
        check_statuses(&statuses, &Topology::default().roster(), Path::new("mybank"))
            .map_err(|e| e.to_string())
    }

    #[test]
    fn no_server_joins_a_cluster_that_the_last_release_serves_below_the_serving_level() {
        let refusal = check(OLDEST_VERSION, [(8, 5); 3]).expect_err("P8");
        assert!(refusal.contains("C1 is at level 8") && refusal.contains("--hold-level 9"), "{refusal}");

        assert_eq!(check(OLDEST_VERSION, [(9, 6), (8, 5), (0, 0)]), Ok(()), "two members lag");
        assert_eq!(check(OLDEST_VERSION, [(0, 0); 3]), Ok(()), "the cluster is new");
        assert_eq!(check(VERSION, [(8, 5); 3]), Ok(()), "the cluster is about to rise");
    }
}
