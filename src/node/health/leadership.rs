//! Decides whether a cluster has a leader (Q13), for `bank status`, the runner, the console and the
//! metric `shardpaxosbank_leads`.
//!
//! That is a different question from whether a server is ready. Readiness says whether clients
//! should connect to a server. A leader with a slow disk or without free connections is not ready,
//! but it still decides the transactions that reach it through the other servers.

use std::time::Duration;

use crate::base::types::NodeId;
use crate::node::http::liveness;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::status::{ServerRole, Status};

/// Returns the server that leads, given the statuses of one cluster.
pub(crate) fn leader_among<'a>(statuses: impl IntoIterator<Item = &'a Status>) -> Option<NodeId> {
    // A deposed leader may not have heard of its successor yet.
    let leaders = statuses.into_iter().filter(|status| leads(status, status.uptime));
    leaders.max_by_key(|status| status.ballot).map(|status| status.server)
}

/// Whether a server decides the transactions of its shard, at the uptime `now`.
pub(crate) fn leads(status: &Status, now: Duration) -> bool {
    // The age of a majority's confirmation does not matter here. A leader steps down by itself when
    // its majority is silent, and it knows how long a slow one may take (P6).
    let is_elected = status.role == ServerRole::Leader && !status.led_until.is_zero();

    // A server that hangs or is disconnected keeps showing its last role.
    let is_running = liveness(status, now).is_ok() && !status.failed;

    let is_hindered =
        status.disputed || status.findings.iter().any(|finding| hinders_leader(finding, status.server));
    is_elected && is_running && !is_hindered
}

/// Whether a `finding` of the `leader` means that its shard is not served.
fn hinders_leader(finding: &Finding, leader: NodeId) -> bool {
    // The kinds of a later release say nothing against the role that the server reports.
    let Some(kind) = FindingKind::from_name(&finding.kind) else { return false };

    match kind {
        // A leader that only cannot reach its own client address hands over if that also holds for
        // its followers (Q9).
        FindingKind::Isolated => finding.about != Some(leader),

        FindingKind::StatesDiffer
        | FindingKind::DiskFromThePast
        | FindingKind::ShardFromThePast
        | FindingKind::LevelTooLow
        | FindingKind::Unfounded => true,

        FindingKind::Refused
        | FindingKind::Unreachable
        | FindingKind::DiskFull
        | FindingKind::DiskFilling
        | FindingKind::ColdUnavailable
        | FindingKind::ColdSlow
        | FindingKind::JournalIncomplete
        | FindingKind::JournalUnchecked
        | FindingKind::IndexBehind
        | FindingKind::KeysFull
        | FindingKind::FileRefused
        | FindingKind::RestartNeeded
        | FindingKind::TimeoutsDiffer
        | FindingKind::UsersFileBehind
        | FindingKind::UsersFileIgnored
        | FindingKind::UsersUnconfirmed
        | FindingKind::CertificateExpires
        | FindingKind::ShortHistory
        | FindingKind::ClockDiffers
        | FindingKind::ClockOffset
        | FindingKind::OffsetsDiffer
        | FindingKind::StampsAhead
        | FindingKind::GatewayStalled
        | FindingKind::ConnectionsFull
        | FindingKind::CopyFailed
        | FindingKind::FilesLost
        | FindingKind::InodesLow
        | FindingKind::SecondServer
        | FindingKind::LevelHeld
        | FindingKind::Behind
        | FindingKind::DiskSlow
        | FindingKind::HandoverPending
        | FindingKind::Rejoining => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::{Ballot, ShardId};
    use crate::node::health::ClusterHealth;

    const NOW: Duration = Duration::from_secs(100);

    fn status(server: u16, role: ServerRole) -> Status {
        let server = NodeId(server);
        let led_until = NOW + Duration::from_millis(300);
        Status { role, uptime: NOW, led_until, ballot: Ballot::new(1, NodeId(1)), ..Status::new(server) }
    }

    /// Returns the leader that the verdict names for a cluster of `leader` and two sound followers.
    fn leader_in_verdict(leader: &Status) -> Option<NodeId> {
        let followers = [2, 3].map(|server| status(server, ServerRole::Follower));
        let answers = followers.iter().chain([leader]).map(|status| (status.server, status)).collect();
        ClusterHealth::new(ShardId(1), &Topology::default(), &Topology::default().roster(), &answers).leader
    }

    #[test]
    fn every_kind_of_finding_is_known_to_end_a_leadership_or_not() {
        let ending = "isolated states-differ disk-from-the-past shard-from-the-past level-too-low unfounded";
        let harmless = "refused unreachable disk-full disk-filling cold-unavailable cold-slow \
            journal-incomplete journal-unchecked index-behind keys-full file-refused restart-needed \
            timeouts-differ users-file-behind users-file-ignored users-unconfirmed certificate-expires \
            short-history clock-differs clock-offset stamps-ahead gateway-stalled connections-full \
            copy-failed files-lost inodes-low second-server level-held behind disk-slow handover-pending \
            rejoining offsets-differ";

        for kind in FindingKind::ALL {
            let [ends, is_harmless] =
                [ending, harmless].map(|names| names.split(' ').any(|name| name == kind.name()));
            assert_ne!(ends, is_harmless, "decide whether a leader with {kind:?} still leads");

            for finding in [Finding::new(kind, "why"), Finding::new(kind, "why").unready()] {
                let leader = Status { findings: vec![finding], ..status(1, ServerRole::Leader) };
                assert_eq!(leads(&leader, NOW), is_harmless, "{kind:?}");
                assert_eq!(leader_in_verdict(&leader).is_some(), is_harmless, "{kind:?}");
            }
        }
    }

    #[test]
    fn a_leader_that_is_not_ready_for_its_own_clients_still_leads() {
        let leader = status(1, ServerRole::Leader);
        let own_address = Finding::new(FindingKind::Isolated, "why").about(NodeId(1)).unready();
        let of_later_release = Finding { kind: "later".into(), ..own_address.clone() };

        for status in [
            Status { leaving: true, ..leader.clone() },
            Status { repairing: true, ..leader.clone() },
            Status { led_until: NOW / 2, ..leader.clone() },
            Status { findings: vec![own_address], ..leader.clone() },
            Status { findings: vec![of_later_release], ..leader },
        ] {
            assert_eq!(leader_in_verdict(&status), Some(NodeId(1)), "{status:?}");
        }
    }

    #[test]
    fn a_leader_that_cannot_decide_leads_nothing() {
        let leader = status(1, ServerRole::Leader);
        assert!(!leads(&leader, NOW + Duration::from_secs(5)), "its event loop hangs");

        for status in [
            Status { failed: true, ..leader.clone() },
            Status { disputed: true, ..leader.clone() },
            Status { stopped: Some("no disk".into()), ..leader.clone() },
            Status { led_until: Duration::ZERO, ..leader },
        ] {
            assert!(!leads(&status, NOW), "{status:?}");
        }
    }

    #[test]
    fn the_leader_with_the_highest_ballot_counts() {
        let new = Status { ballot: Ballot::new(2, NodeId(2)), ..status(2, ServerRole::Leader) };
        let old = status(3, ServerRole::Leader);
        assert_eq!(leader_among([&new, &old]), Some(NodeId(2)));
        assert_eq!(leader_among([&old, &new]), Some(NodeId(2)));
    }
}
