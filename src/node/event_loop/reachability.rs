//! Makes a leader hand over if no other server can reach its client address (Q9).
//!
//! Paxos uses the peer addresses, so such a leader would stay, while no gateway but its own could
//! use the shard. The servers of a cluster therefore tell each other whose client addresses they
//! cannot reach.

use std::time::Duration;

use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;

/// A server repeats its report at every inspection, so an older one no longer holds.
pub(super) const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// The time between two attempts to hand over, in election timeouts. A leader refuses requests
/// during an attempt.
const ATTEMPT_ELECTIONS: u32 = 10;

#[derive(Default)]
pub(super) struct UnreachableReports {
    /// For each reporter, the time of its last report, and the servers that it cannot reach.
    reports: VecMap<NodeId, (Time, Vec<NodeId>)>,
    next_attempt: Time,
}

impl UnreachableReports {
    /// Records a report. Returns whether the reporter has any news for its peers: it cannot reach a
    /// server, or could not at its last report.
    pub(super) fn record(&mut self, now: Time, from: NodeId, unreachable: &[NodeId]) -> bool {
        let earlier = self.reports.insert(from, (now, unreachable.to_vec()));
        !unreachable.is_empty() || earlier.is_some_and(|(_, earlier)| !earlier.is_empty())
    }

    fn is_reported(&self, now: Time, by: NodeId, server: NodeId) -> bool {
        let report = self.reports.get(&by).filter(|(at, _)| now.since(*at) < REPORT_LIFETIME);
        report.is_some_and(|(_, unreachable)| unreachable.contains(&server))
    }

    /// Whether no server reports that it cannot reach `server`.
    pub(super) fn is_reached_by_all(&self, now: Time, server: NodeId) -> bool {
        !self.reports.keys().any(|by| self.is_reported(now, *by, server))
    }

    /// Returns the server to which `leader` should now hand over. There is one if none of its
    /// `followers` reaches it, and one of them is reached by itself and by another server.
    pub(super) fn choose_successor(
        &mut self,
        now: Time,
        leader: NodeId,
        followers: &[NodeId],
        is_fit: impl Fn(NodeId) -> bool,
        election: Duration,
    ) -> Option<NodeId> {
        if now < self.next_attempt || !followers.iter().all(|by| self.is_reported(now, *by, leader)) {
            return None;
        }
        let is_usable = |server: &NodeId| {
            let mut others = followers.iter().chain([&leader]).filter(|by| *by != server);
            !self.is_reported(now, *server, *server) && others.any(|by| !self.is_reported(now, *by, *server))
        };
        let successor = followers.iter().copied().filter(is_usable).find(|server| is_fit(*server))?;
        self.next_attempt = now + election * ATTEMPT_ELECTIONS;
        Some(successor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the successor of S1, if S1 to S3 cannot reach these servers.
    fn successor(unreachable: [&[u16]; 3], age: Duration) -> Option<u16> {
        let mut reports = UnreachableReports::default();
        for (from, servers) in (1..).map(NodeId).zip(unreachable) {
            reports.record(Time(0), from, &servers.iter().copied().map(NodeId).collect::<Vec<_>>());
        }
        let followers = [NodeId(2), NodeId(3)];
        assert_eq!(reports.choose_successor(Time(0), NodeId(1), &followers, |_| false, age), None);
        let mut choose =
            || reports.choose_successor(Time(0) + age, NodeId(1), &followers, |_| true, REPORT_LIFETIME);
        let first = choose();
        assert_eq!(choose(), None, "the next attempt waits");
        first.map(|server| server.0)
    }

    #[test]
    fn a_leader_hands_over_only_to_a_server_that_does_better() {
        assert_eq!(successor([&[], &[1], &[1]], Duration::ZERO), Some(2));
        assert_eq!(successor([&[2], &[1], &[1, 2]], Duration::ZERO), Some(3));
        assert_eq!(successor([&[2, 3], &[1, 3], &[1, 2]], Duration::ZERO), None, "Q9");
        assert_eq!(successor([&[], &[], &[1]], Duration::ZERO), None);
        assert_eq!(successor([&[], &[1], &[1]], REPORT_LIFETIME), None);
    }
}
