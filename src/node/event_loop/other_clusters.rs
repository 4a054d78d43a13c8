//! Keeps a server ready while another cluster is slow, dead or frozen (Q14).
//!
//! Such a cluster holds up the clients of all servers alike. If that made them unready, a load
//! balancer would cut off the healthy shards, too. Every finding passes this module before it is
//! published. The other causes of unreadiness are states of the server's own Paxos replica.

use crate::base::config::Timeouts;
use crate::base::types::Time;
use crate::coordinator::ClusterTrouble;
use crate::transport::admin::findings::{Finding, FindingKind};

/// The recent trouble that other clusters have caused for this server's gateway.
#[derive(Default)]
pub(super) struct OtherClusters {
    last_late: Option<Time>,
    last_trouble: Option<Time>,
    /// The time since which the server has reported that its connections are full.
    full_since: Option<Time>,
}

impl OtherClusters {
    pub(super) fn record(&mut self, now: Time, trouble: Option<ClusterTrouble>) {
        if trouble.is_some() {
            self.last_trouble = Some(now);
        }
        if trouble == Some(ClusterTrouble::Late) {
            self.last_late = Some(now);
        }
    }

    /// Removes or softens the findings that the trouble of another cluster explains.
    pub(super) fn excuse(&mut self, now: Time, findings: &mut Vec<Finding>, timeouts: &Timeouts) {
        let is_recent = |at: Option<Time>| at.is_some_and(|at| now.since(at) < timeouts.gateway_stall());
        let is_full = findings.iter().any(|finding| finding.is(FindingKind::ConnectionsFull));
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));

        findings.retain_mut(|finding| {
            let Some(kind) = FindingKind::from_name(&finding.kind) else { return true };
            match remote_cause(kind) {
                RemoteCause::None => true,
                RemoteCause::Waiting => !is_recent(self.last_late),
                RemoteCause::WaitingOrRetrying => {
                    // Connections can fill up before a frozen cluster counts as late.
                    let is_new = now.since(self.full_since.unwrap_or(now)) < timeouts.election() * 2;
                    finding.is_unready &= !is_new && !is_recent(self.last_trouble);
                    true
                }
            }
        });
    }
}

/// How the clients of another cluster can cause a finding that makes a server unready.
enum RemoteCause {
    None,
    /// They wait for that cluster. Nothing is wrong with this server then.
    Waiting,
    /// They keep their connections busy. An operator still has to know that others are refused.
    WaitingOrRetrying,
}

fn remote_cause(kind: FindingKind) -> RemoteCause {
    use FindingKind::*;

    match kind {
        GatewayStalled => RemoteCause::Waiting,
        ConnectionsFull => RemoteCause::WaitingOrRetrying,

        // These concern the server's own files, or compare it with its own cluster.
        Isolated | JournalIncomplete | JournalUnchecked | IndexBehind | UsersUnconfirmed | FilesLost
        | Behind | DiskSlow | LevelTooLow | Unfounded => RemoteCause::None,

        // These leave a server ready.
        Refused | Unreachable | StatesDiffer | DiskFull | DiskFilling | ColdUnavailable | ColdSlow
        | KeysFull | FileRefused | RestartNeeded | TimeoutsDiffer | UsersFileBehind | UsersFileIgnored
        | CertificateExpires | ShortHistory | DiskFromThePast | ShardFromThePast | ClockDiffers
        | ClockOffset | StampsAhead | CopyFailed | InodesLow | SecondServer | LevelHeld | HandoverPending
        | Rejoining | OffsetsDiffer => RemoteCause::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a lasting finding makes the server unready at each of `seconds`, or `None`
    /// if it is dropped. The `trouble` ends with the first of them.
    fn verdicts(kind: FindingKind, trouble: Option<ClusterTrouble>, seconds: [u64; 3]) -> [Option<bool>; 3] {
        let mut others = OtherClusters::default();
        others.record(Time(seconds[0] * 1_000_000), trouble);

        seconds.map(|second| {
            let mut findings = vec![Finding::new(kind, "why").unready()];
            others.excuse(Time(second * 1_000_000), &mut findings, &Timeouts::default());
            findings.pop().map(|finding| finding.is_unready)
        })
    }

    #[test]
    fn a_stall_is_excused_only_while_another_cluster_was_late() {
        let stall = |trouble| verdicts(FindingKind::GatewayStalled, trouble, [1, 15, 16]);
        assert_eq!(stall(Some(ClusterTrouble::Late)), [None, None, Some(true)], "Q14");
        assert_eq!(stall(Some(ClusterTrouble::Down)), [Some(true); 3], "Q2");
        assert_eq!(stall(None), [Some(true); 3], "Q2");
    }

    #[test]
    fn full_connections_beside_a_troubled_cluster_are_reported_by_a_ready_server() {
        let full = |trouble| verdicts(FindingKind::ConnectionsFull, trouble, [1, 2, 16]);
        for trouble in [ClusterTrouble::Late, ClusterTrouble::Down] {
            assert_eq!(full(Some(trouble)), [false, false, true].map(Some), "Q14");
        }
        assert_eq!(full(None), [false, true, true].map(Some));
    }

    #[test]
    fn a_fault_of_the_server_itself_is_never_excused() {
        assert_eq!(verdicts(FindingKind::Behind, Some(ClusterTrouble::Late), [1, 2, 16]), [Some(true); 3]);
    }
}
