//! How the clusters of a bank are, and what is wrong: one verdict for `bank status`, the prompt and
//! the console.
//!
//! A server is in order exactly if its page `/readyz` says so.

use std::collections::BTreeMap;

use crate::config::Topology;
use crate::connections::status::{Role, Status};
use crate::server::http::readiness;
use crate::types::{NodeId, ShardId, Slot};

/// The servers that answer, with their status. All others are down.
pub type Answers<'a> = BTreeMap<NodeId, &'a Status>;

/// How one cluster is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    pub shard: ShardId,
    pub leader: Option<NodeId>,
    /// Decided slots that the slowest server has not applied.
    pub lag: u64,
    pub in_doubt: u64,
    /// The accounts that this cluster got after the bank began.
    pub later_accounts: u64,
    /// Servers that do not answer or have stopped.
    down: Vec<NodeId>,
    /// Servers that an operator, or the list of a set, disconnected.
    pub disconnected: Vec<NodeId>,
    /// Why other servers are not ready.
    troubles: Vec<(NodeId, String)>,
    has_majority: bool,
    /// The level of the rules by which the cluster applies its log.
    level: u32,
}

impl Cluster {
    pub fn new(shard: ShardId, topology: &Topology, answers: &Answers<'_>) -> Cluster {
        let mut cluster = Cluster {
            shard,
            leader: None,
            lag: 0,
            in_doubt: 0,
            later_accounts: 0,
            down: Vec::new(),
            disconnected: Vec::new(),
            troubles: Vec::new(),
            has_majority: false,
            level: 0,
        };
        let mut connected: Vec<&Status> = Vec::new();
        for server in topology.servers_of(shard) {
            let Some(status) = answers.get(&server).filter(|status| status.stopped.is_none()) else {
                cluster.down.push(server);
                continue;
            };
            if status.failed {
                cluster.disconnected.push(server);
                continue;
            }
            connected.push(status);
            match readiness(status, status.uptime) {
                Ok(_) if status.role == Role::Leader => cluster.leader = Some(server),
                Ok(_) => {}
                Err(why) => cluster.troubles.push((server, why)),
            }
        }
        let newest = connected.iter().map(|status| status.decided).max().unwrap_or(Slot::ZERO);
        let slowest = connected.iter().map(|status| status.applied).min().unwrap_or(Slot::ZERO);
        cluster.lag = newest.0.saturating_sub(slowest.0);
        cluster.in_doubt = connected.iter().map(|status| status.in_doubt).max().unwrap_or(0);
        let total = connected.iter().map(|status| status.accounts).max().unwrap_or(0);
        cluster.later_accounts = topology.later_accounts(shard, total);
        cluster.level = connected.iter().map(|status| status.level).max().unwrap_or(0);
        cluster.has_majority = connected.len() >= topology.majority();
        cluster
    }

    /// Whether the cluster has a leader and a majority.
    pub fn works(&self) -> bool {
        self.has_majority && self.leader.is_some()
    }

    /// Whether every server is ready.
    pub fn is_well(&self) -> bool {
        self.works() && self.absent().is_empty() && self.troubles.is_empty()
    }

    /// The servers that are down or disconnected.
    pub fn absent(&self) -> Vec<NodeId> {
        let mut absent = [&self.down[..], &self.disconnected].concat();
        absent.sort_unstable();
        absent
    }

    /// What is wrong, in one line, or `None` if nothing is.
    pub fn complaint(&self) -> Option<String> {
        let name = format!("C{}", self.shard.0);
        let absent = self.absent();
        if !self.has_majority {
            return Some(format!("{name} has no majority: {}", are(&absent, "down")));
        }
        let troubles: Vec<String> =
            self.troubles.iter().map(|(server, why)| format!("{server}: {why}")).collect();
        if self.leader.is_none() {
            return Some(format!("{name} has no leader ({})", troubles.join("; ")));
        }
        let absent = (!absent.is_empty()).then(|| are(&absent, "down"));
        let all: Vec<String> = absent.into_iter().chain(troubles).collect();
        (!all.is_empty()).then(|| format!("{name} works, but {}", all.join("; ")))
    }

    /// Names the features that a working cluster lacks until all of its servers have been up.
    pub fn restriction(&self) -> Option<String> {
        (self.works() && self.level == 0 && !self.absent().is_empty()).then(|| {
            let name = format!("C{}", self.shard.0);
            format!("{name} has exclusive locks, no keys and no MULTI until all of its servers have been up")
        })
    }
}

/// Says that nothing is wrong with any of `count` clusters.
pub fn all_work(count: usize) -> String {
    match count {
        1 => "The cluster works, and all of its servers are up".to_string(),
        count => format!("All {count} clusters work, and all of their servers are up"),
    }
}

/// A list such as `S5 and S6 are down`.
pub fn are(servers: &[NodeId], what: &str) -> String {
    let names: Vec<String> = servers.iter().map(NodeId::to_string).collect();
    match &names[..] {
        [] => format!("no server is {what}"),
        [one] => format!("{one} is {what}"),
        [others @ .., last] => format!("{} and {last} are {what}", others.join(", ")),
    }
}
