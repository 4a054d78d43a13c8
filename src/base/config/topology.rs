//! The shape of a bank, which is fixed when the bank is created.

use serde::{Deserialize, Serialize};

use super::{Placement, Roster};

/// Numbers of clusters, servers and accounts. Two servers work together only if their topologies
/// are equal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Topology {
    /// Number of clusters and thus of shards, 1 to 1,000.
    pub clusters: u16,
    /// Number of servers with which each cluster begins, odd, 1 to 9.
    pub servers_per_cluster: u16,
    /// Number of accounts with which the bank begins. They are numbered from 1, and each shard
    /// holds one range with at least one of them. Later accounts have higher numbers
    /// ([`Placement`]).
    pub accounts: u64,
    /// Balance of each of these accounts when the bank begins. Later accounts begin with 0.
    pub initial_balance: u64,
}

impl Default for Topology {
    fn default() -> Self {
        Topology { clusters: 3, servers_per_cluster: 3, accounts: 3000, initial_balance: 10 }
    }
}

impl Topology {
    /// Maximum number of accounts. Their balances are dense arrays in memory.
    pub const MAX_ACCOUNTS: u64 = 1 << 32;

    /// Maximum number of clusters, added ones included.
    pub const MAX_CLUSTERS: u16 = 1000;

    /// Checks the topology. The error names the command-line flag and the accepted values.
    pub fn validate(&self) -> Result<(), String> {
        if !(1..=Self::MAX_CLUSTERS).contains(&self.clusters) {
            return Err(format!("--clusters {}: must be 1 to 1000", self.clusters));
        }
        if !(1..=9).contains(&self.servers_per_cluster) || self.servers_per_cluster.is_multiple_of(2) {
            return Err(format!(
                "--servers {}: must be odd, 1 to 9 (servers per cluster)",
                self.servers_per_cluster
            ));
        }
        if self.accounts < u64::from(self.clusters) || self.accounts > Self::MAX_ACCOUNTS {
            return Err(format!(
                "--accounts {}: must be {} (one per cluster) to {}",
                self.accounts,
                self.clusters,
                Self::MAX_ACCOUNTS
            ));
        }
        match self.accounts.checked_mul(self.initial_balance) {
            Some(total) if total <= i64::MAX as u64 => Ok(()),
            _ => Err(format!(
                "--balance {}: the total of all {} accounts must stay below 2^63; lower --balance or \
                 --accounts",
                self.initial_balance, self.accounts
            )),
        }
    }

    /// The servers with which the bank was created, without later clusters or changes.
    #[inline]
    pub fn roster(&self) -> Roster {
        Roster::new(self.clusters, self.servers_per_cluster)
    }

    #[inline]
    pub fn placement(&self) -> Placement {
        Placement::new(self.clusters, self.accounts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_topologies_name_the_flag() {
        let even = Topology { servers_per_cluster: 2, ..Topology::default() };
        assert!(even.validate().unwrap_err().starts_with("--servers 2"));
        let rich = Topology { initial_balance: u64::MAX, ..Topology::default() };
        assert!(rich.validate().unwrap_err().starts_with("--balance"));
        let few = Topology { accounts: 2, ..Topology::default() };
        assert!(few.validate().unwrap_err().starts_with("--accounts 2"));
    }
}
