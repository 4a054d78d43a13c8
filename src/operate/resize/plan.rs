//! Decides whether a change of servers may begin, and which servers leave in it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Goal;
use crate::base::config::rules::LINEUP_LEVEL;
use crate::base::config::{Lineup, Stage};
use crate::base::types::{NodeId, ShardId, Slot};
use crate::net::context::Context;
use crate::node::health::{ClusterHealth, StatusByServer, describe_change, list, servers_are};
use crate::operate::addresses::machine;
use crate::terminal::print::layout::cluster;

impl Goal {
    /// Whether the change that `lineup` has begun, or has completed, is the one that is wanted.
    pub(super) fn is_served_by(self, lineup: &Lineup) -> bool {
        match self {
            Goal::Size(size) => lineup.future_members().len() == size,
            Goal::Without(server) => !lineup.future_members().contains(&server),
        }
    }

    /// Returns how many servers have to join `lineup`, and those that have to leave it.
    pub(super) fn moves(
        self,
        lineup: &Lineup,
        context: &Context,
        answers: &StatusByServer<'_>,
    ) -> (usize, BTreeSet<NodeId>) {
        let size = match self {
            Goal::Without(server) => return (1, BTreeSet::from([server])),
            Goal::Size(size) => size,
        };

        // Servers that are down leave first, then those that share a host, and then the newest.
        let mut staying = lineup.members.clone();
        while staying.len() > size {
            let crowds = servers_by_host(&staying, context);
            let rank = |server: &NodeId| {
                let crowd = crowds.values().find(|crowd| crowd.contains(server)).map_or(0, Vec::len);
                (!answers.contains_key(server), crowd, *server)
            };
            let next = staying.iter().copied().max_by_key(rank).expect("a cluster has members");
            staying.remove(&next);
        }
        (size - staying.len(), &lineup.members - &staying)
    }
}

fn servers_by_host(servers: &BTreeSet<NodeId>, context: &Context) -> BTreeMap<String, Vec<NodeId>> {
    let mut hosts: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for server in servers {
        hosts.entry(machine(context.addresses[server].peer.host())).or_default().push(*server);
    }
    hosts
}

/// Returns the servers of the host that has a majority of `members`, if there is one.
fn crowded_host(members: &BTreeSet<NodeId>, context: &Context) -> Option<Vec<NodeId>> {
    let largest = servers_by_host(members, context).into_values().min_by_key(|crowd| Reverse(crowd.len()));
    largest.filter(|crowd| crowd.len() > members.len() / 2)
}

/// Says what an operator has to confirm about the announced lineup `next`, if anything. `context`
/// has the addresses of its servers.
pub(super) fn risk(shard: ShardId, next: &Lineup, context: &Context) -> Option<String> {
    let name = cluster(shard);
    let future = next.future_members();
    if future.len() == 1 {
        return (next.members.len() > 1).then(|| {
            let server = list(&Vec::from_iter(future));
            format!("{server} will be the only server of {name}. If its disk is lost, so are the accounts of {name}.")
        });
    }

    // A bank on one machine has nothing to lose.
    let crowd = crowded_host(&future, context)?;
    let is_on_one_host = servers_by_host(&next.listed(), context).len() == 1;
    let host = context.addresses[&crowd[0]].peer.host();
    (!is_on_one_host).then(|| {
        format!(
            "{} will be a majority of {name}, and all run on {host}. If that host fails, {name} stops.",
            list(&crowd)
        )
    })
}

/// Returns the reason why no change may begin at present, if there is one. `bank` names the bank in
/// a command.
pub(super) fn obstacle(context: &Context, answers: &StatusByServer<'_>, bank: &str) -> Option<String> {
    let roster = context.roster();
    if let Some((shard, lineup)) =
        roster.lineups().iter().find(|(_, lineup)| lineup.stage() != Stage::Settled)
    {
        let command = command_for(shard, lineup, bank);
        let cancel = if lineup.stage() == Stage::Announced { ", and --cancel ends it" } else { "" };
        return Some(format!(
            "{}; `{command}` completes that change{cancel}",
            describe_change(shard, lineup)
        ));
    }

    let older =
        Vec::from_iter(answers.values().filter(|status| status.runs_the_last_release()).map(|s| s.server));
    if !older.is_empty() {
        return Some(format!(
            "{} of an older release; complete the upgrade first",
            servers_are(&older, "still")
        ));
    }

    for shard in roster.shards() {
        let name = cluster(shard);
        let health = ClusterHealth::new(shard, &context.topology, &roster, answers);
        if health.is_splitting() {
            return Some(format!("a split into {name} is in progress; complete it with `bank split` first"));
        }
        // A cluster without a leader may be in a change of which nobody else has heard.
        if health.has_outage() {
            return Some(format!("{}; a change needs a leader in every cluster", health.complaint()?));
        }
        let has_log =
            roster.members_of(shard).any(|s| answers.get(&s).is_some_and(|s| s.applied > Slot::ZERO));
        if health.works() && has_log && health.level < LINEUP_LEVEL {
            return Some(format!(
                "{name} is at level {}, and a change needs level {LINEUP_LEVEL}; complete the upgrade: start \
                 all of its servers with this release, and run `bank raise-level {bank}` if the level is held",
                health.level
            ));
        }
    }
    None
}

/// Returns the command that continues the change in `lineup`.
pub(super) fn command_for(shard: ShardId, lineup: &Lineup, bank: &str) -> String {
    match lineup.leaving.first() {
        Some(server) if lineup.leaving.len() == 1 => format!("bank replace {bank} {server}"),
        _ => format!("bank resize {bank} {} --servers {}", cluster(shard), lineup.future_members().len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Amendment, Timeouts, Topology};
    use crate::net::address::Address;
    use crate::transport::admin::status::Status;

    const C1: ShardId = ShardId(1);

    /// Servers from S1 on, one on each of `hosts`, of which the first `size` are the members.
    fn bank(size: u16, hosts: &str) -> (Context, Lineup) {
        let address = |(n, host): (u16, char)| {
            (NodeId(n), format!("{host}:{n}").parse::<Address>().expect("valid").into())
        };
        let topology = Topology { clusters: 1, servers_per_cluster: size, ..Topology::default() };
        let context =
            Context::new(1, topology, Timeouts::default(), (1..).zip(hosts.chars()).map(address).collect());
        (context, topology.roster().lineup(C1))
    }

    fn leaving(hosts: &str, down: &[u16], size: usize) -> Vec<u16> {
        let (context, lineup) = bank(5, hosts);
        let statuses = Vec::from_iter((1..=5).filter(|n| !down.contains(n)).map(|n| Status::new(NodeId(n))));
        let answers = statuses.iter().map(|status| (status.server, status)).collect();
        Goal::Size(size).moves(&lineup, &context, &answers).1.into_iter().map(|server| server.0).collect()
    }

    #[test]
    fn dead_servers_leave_first_and_the_rest_stay_spread_over_their_hosts() {
        assert_eq!(leaving("abcde", &[], 3), [4, 5]);
        assert_eq!(leaving("abcde", &[1], 3), [1, 5]);
        assert_eq!(leaving("aabbc", &[], 3), [2, 4]);
        assert_eq!(leaving("abcde", &[1, 2], 1), [1, 2, 4, 5]);
    }

    #[test]
    fn one_server_or_a_majority_on_one_host_needs_a_confirmation() {
        let risk = |size, hosts, joining: &[u16], leaving: &[u16]| {
            let (context, lineup) = bank(size, hosts);
            let [joining, leaving] = [joining, leaving].map(|all| all.iter().copied().map(NodeId).collect());
            let next = lineup.amended(&Amendment::Announce { joining, leaving, addresses: [].into() });
            risk(C1, &next.expect("a possible change"), &context).unwrap_or_default()
        };

        assert!(risk(3, "aaa", &[], &[2, 3]).starts_with("S1 will be the only server of C1."));
        assert!(
            risk(3, "abca", &[4], &[3]).starts_with("S1 and S4 will be a majority of C1, and all run on a.")
        );
        assert!(risk(1, "abb", &[2, 3], &[]).starts_with("S2 and S3 will be a majority"));
        assert_eq!(risk(3, "abcab", &[4, 5], &[]), "");
        assert_eq!(risk(3, "aaaaa", &[4, 5], &[]), "");
        assert_eq!(risk(1, "ab", &[2], &[1]), "");
    }
}
