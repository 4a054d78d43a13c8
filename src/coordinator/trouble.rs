//! Tells whether other clusters hold up the coordinator of a server (Q14).
//!
//! The accounts of an operation do not show that. It may also wait for a session or a
//! lock that depends on a third cluster. So this module looks at the links, which all waits pass.

use crate::base::config::ClusterTimeouts;
use crate::base::types::{ShardId, Time};
use crate::calls::ShardReach;
use crate::coordinator::Coordinator;
use crate::coordinator::links::link::ShardLink;

/// The way in which a cluster fails the operations that need it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ClusterTrouble {
    /// It has no majority, so they are refused.
    Down,
    /// They wait for its answers, or for its leader.
    Late,
}

impl Coordinator {
    /// Returns the trouble of the clusters other than `home`, preferring `Late`. `has_old_locks`
    /// says whether `home` has long been waiting for the outcome of a transaction. `is_blocking`
    /// selects the tags of reads that wait on purpose.
    pub(crate) fn trouble_elsewhere(
        &self,
        now: Time,
        home: ShardId,
        has_old_locks: bool,
        is_blocking: &dyn Fn(u64) -> bool,
    ) -> Option<ClusterTrouble> {
        let links = &self.driver.links;

        // Reads and retries wait for such locks, whichever coordinator has taken them.
        let is_reading = |link: &ShardLink| link.shard == home && link.reads_in_flight().next().is_some();
        if has_old_locks && (links.iter().any(is_reading) || self.has_backing_off(now, 1)) {
            return Some(ClusterTrouble::Late);
        }

        let others = links.iter().filter(|link| link.shard != home);
        others.filter_map(|link| trouble_of(link, now, &self.driver.timeouts, is_blocking)).max()
    }
}

fn trouble_of(
    link: &ShardLink,
    now: Time,
    timeouts: &ClusterTimeouts,
    is_blocking: &dyn Fn(u64) -> bool,
) -> Option<ClusterTrouble> {
    let usual = timeouts.usual();
    let is_slow = timeouts.of(link.shard) != usual;
    let is_late = |since: Time| is_slow || now.since(since) >= usual.lateness();

    let servers = &link.servers;
    let is_searching = servers.reach == ShardReach::Searching && !link.was_idle;
    let is_busy = now < link.backoff_until;
    if is_busy
        || is_searching && is_late(servers.search_since)
        || link.awaited_since(is_blocking).is_some_and(is_late)
    {
        return Some(ClusterTrouble::Late);
    }

    // An idle link does not notice when its cluster is back.
    let is_needed = !link.was_idle || now.since(servers.search_since) < usual.unreachable();
    (servers.was_down() && is_needed).then_some(ClusterTrouble::Down)
}
