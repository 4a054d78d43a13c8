//! Inspects a server and its connections for problems, and reports them as findings; see
//! [`crate::transport::admin::findings`].

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::base::codec::Opener;
use crate::base::config::Cut;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::net::security::SecurityStatus;
use crate::node::event_loop::clocks::stamps_ahead;
use crate::node::event_loop::completeness::JournalFacts;
use crate::node::event_loop::rejoining::RejoinFacts;
use crate::node::event_loop::state::NodeState;
use crate::node::event_loop::{Node, levels};
use crate::node::health::list;
use crate::paxos::Standing;
use crate::shard::{DetectedRollback, DiskSpeed, Shard};
use crate::terminal::print::layout;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::admin::growth::GrowthStatus;
use crate::transport::admin::status::Pace;
use crate::transport::connections::reach::DialFailure;
use crate::transport::connections::{Conns, Context, Received, ReceivedItem};
use crate::wal::{MissingFiles, SharedDisk};

/// The minimum interval between two periodic inspections. A request for the status, an installed
/// snapshot and a reconnection each cause an additional one.
const INSPECT_INTERVAL: Duration = Duration::from_millis(100);
/// A certificate is reported for this many days before it expires.
const WARNING_DAYS: i64 = 30;
const DAY_SECONDS: i64 = 86_400;

/// Idle connections that check the client addresses of a server's own cluster. The gateway needs
/// these addresses, but dials them only when it has requests.
pub(super) struct Probes {
    pub conns: Conns,
    servers: Vec<NodeId>,
}

impl Probes {
    /// Creates the probes. Returns `None` if no server of the cluster has a separate client
    /// address.
    pub(crate) fn of(
        me: NodeId,
        context: &Context,
        conns: impl FnOnce() -> io::Result<Conns>,
    ) -> io::Result<Option<Probes>> {
        let has_two = |server: &NodeId| context.addresses.get(server).is_some_and(|at| at.peer != at.client);
        let cluster = context.roster().cluster_of(me);
        let servers: Vec<NodeId> = cluster.filter(has_two).collect();
        Ok(if servers.is_empty() { None } else { Some(Probes { conns: conns()?, servers }) })
    }

    /// Dials, reads and writes. Returns the rejections that have arrived.
    fn turn(&mut self, now: Time) -> Vec<ReceivedItem> {
        let mut received = Vec::new();
        self.conns.receive(now, &mut received);
        for server in &self.servers {
            self.conns.dial(now, *server, Opener::Client);
        }
        self.conns.flush(&mut received);
        received.retain(|item| matches!(item.received, Received::Reject(_)));
        received
    }
}

impl<D: SharedDisk> Node<D> {
    /// Runs the probes, redials unreachable servers and updates the findings, as far as that is
    /// due. Called in every turn.
    pub(super) fn inspect_when_due(&mut self, state: &mut NodeState<D>, now: Time) {
        // Inspect at once after a snapshot, so that no status shows the server as ready with the
        // gap that the snapshot left in its journal. The same holds for a server that finds itself
        // behind.
        let is_behind = state.shard.is_behind();
        let has_changed = std::mem::replace(&mut self.inspection.was_behind, is_behind) != is_behind;
        let is_due =
            self.inspection.due <= now || has_changed || self.publisher.turn().has_installed_snapshot;
        // The probes need a turn after an event on their sockets, and periodically to redial.
        if let Some(probes) = &mut self.inspection.probes
            && !self.operator.is_disconnected
            && (is_due || probes.conns.has_more())
        {
            for refusal in probes.turn(now) {
                self.handle_item(state, now, refusal, &mut Vec::new());
            }
        }
        if is_due {
            self.inspection.due = now + INSPECT_INTERVAL;
            self.redial(now);
            self.ping_peers_when_due();
            self.inspect(state, now);
            self.hand_over_if_unreachable(state, now);
            self.offer_to_lead(&state.shard, now);
            self.hand_over_to_preferred(&mut state.shard, now);
        }
    }

    /// Tells the peers whose client addresses this server cannot reach. A leader hands over if
    /// their reports show that none of them can use it (Q9).
    fn hand_over_if_unreachable(&mut self, state: &mut NodeState<D>, now: Time) {
        let Some(probes) = self.inspection.probes.as_ref().filter(|_| !self.operator.is_disconnected) else {
            return;
        };
        let unreachable: Vec<NodeId> = probes.conns.dial_failures(now).map(|(server, _)| server).collect();
        if self.reports.unreachable.record(now, self.me, &unreachable) {
            for peer in &self.peers {
                self.conns.report_unreachable(*peer, &unreachable);
            }
        }
        let is_following = |peer: &NodeId| state.shard.replica().hears(now, *peer);
        let followers: Vec<NodeId> = self.peers.iter().copied().filter(is_following).collect();
        let election = state.shard.timeouts().election();
        let is_fit = |peer| state.shard.is_fit_successor(now, peer);
        if let Some(successor) =
            self.reports.unreachable.choose_successor(now, self.me, &followers, is_fit, election)
        {
            log::warn!(
                "{}: no follower reaches its client address, so it hands over to {successor}",
                self.me
            );
            state.shard.begin_handover(now, successor);
        }
    }

    /// Publishes the current findings, the differences between clocks, the pace, and the state of
    /// splits and volumes. Logs new cuts.
    pub(super) fn inspect(&mut self, state: &NodeState<D>, now: Time) {
        let (clocks, wrong_clock) = self.reports.clocks.compare(now, &state.shard);
        let mut findings = self.findings(state, now);
        if std::mem::take(&mut self.publisher.turn().has_installed_snapshot) {
            self.inspection.completeness.record_snapshot();
        }
        findings.extend(self.inspection.completeness.check(now, JournalFacts::of(&state.shard)));
        findings.extend(self.inspection.rejoining.check(now, self.me, RejoinFacts::of(&state.shard, now)));
        findings.extend(self.check_founding(&state.shard, now));
        findings.extend(wrong_clock);
        findings.extend(self.reports.clocks.check_holds(now, &state.shard));
        findings.extend(stamps_ahead(now, &state.shard));
        findings.extend(self.gateway.finding());
        findings.extend(self.conns.finding(now));
        let listed_clusters = self.conns.context.roster().clusters();
        let growth = GrowthStatus { split: state.shard.bank().split_status(), listed_clusters };
        findings.extend(growth.finding());
        self.log_cuts(growth.split.map.cuts());
        self.publisher.publish_growth(growth);
        self.publish_backups(state);
        findings.extend(self.inspection.volumes.inspect(now));
        self.publisher.publish_volumes(self.inspection.volumes.status());
        self.publisher.publish_pace(Pace {
            last_sync: state.shard.last_sync(),
            election_timeout: state.shard.timeouts().election(),
            stretched_by: state.shard.stretched_by(now),
            round_trips: self.reports.round_trips.current(now),
            stalls: self.peers.iter().map(|peer| (*peer, state.shard.stall_of(now, *peer))).collect(),
        });
        self.excuse_other_clusters(&state.shard, now, &mut findings);
        self.publisher.publish_inspection(findings, clocks);
    }

    /// Keeps the trouble of other clusters from making this server unready (Q14).
    fn excuse_other_clusters(&mut self, shard: &Shard, now: Time, findings: &mut Vec<Finding>) {
        let timeouts = &self.conns.context.timeouts;
        let has_old_locks = self.publisher.in_doubt_for() >= timeouts.lateness();
        let trouble = self.gateway.trouble_elsewhere(now, shard.shard(), has_old_locks);

        self.inspection.other_clusters.record(now, trouble);
        self.inspection.other_clusters.excuse(now, findings, timeouts);
    }

    /// Logs each cut (the handover of named accounts in a split) that involves this server's shard,
    /// once in the lifetime of the process.
    fn log_cuts(&mut self, cuts: &[Cut]) {
        let me = self.me;
        let shard = self.conns.context.roster().shard_of(self.me);
        let own = cuts.iter().filter(|cut| cut.parent == shard || cut.child == shard);
        for cut in own.skip(self.inspection.logged_cuts) {
            let parent = cut.parent.0;
            let child = cut.child.0;
            let time = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(cut.nanos);
            log::info!(
                "{me}: C{parent} gave half of its named accounts to C{child} in the cutover at {time:.3}"
            );
            self.inspection.logged_cuts += 1;
        }
    }

    /// Redials the unreachable servers of other clusters, to notice when they are reachable again.
    fn redial(&mut self, now: Time) {
        let is_remote = |server: &NodeId| *server != self.me && !self.peers.contains(server);
        for server in self.dial_failures(now).into_keys().filter(is_remote).collect::<Vec<_>>() {
            self.conns.dial(now, server, Opener::Client);
        }
    }

    /// Returns the findings that can be computed without updating any state. [`Node::inspect`] adds
    /// the others.
    fn findings(&self, state: &NodeState<D>, now: Time) -> Vec<Finding> {
        let mut findings = self.connection_findings(now);
        // G2: a cluster that has not joined the bank yet may be stopped or deleted, so its servers
        // are not reported.
        let roster = state.shard.roster();
        let counted = state.shard.topology().clusters.max(state.shard.bank().ledger().joined_clusters());
        // M4: nor does anything depend on a server that has yet to join, or is leaving.
        let matters = |server| {
            (roster.shard_of(server).0 <= counted || roster.same_cluster(server, self.me))
                && (roster.is_member(server) || server == self.me)
        };
        findings.retain(|finding| finding.about.is_none_or(matters));
        findings.extend(self.partition(state).or_else(|| self.isolation(state, now, &findings)));
        if state.shard.is_silent() {
            let text = "other servers of its cluster have a different state after the same slot; it \
                        answers no client until a majority has settled which state is right";
            findings.push(Finding::new(FindingKind::StatesDiffer, text));
        }
        findings.extend(state.shard.detected_rollback(now).map(|rollback| match rollback {
            DetectedRollback::Disk(_) | DetectedRollback::Founding(_) => {
                Finding::new(FindingKind::DiskFromThePast, rollback.to_string())
            }
            DetectedRollback::Shard { .. } => {
                Finding::new(FindingKind::ShardFromThePast, rollback.to_string())
            }
        }));
        findings.extend(sick_disk(&state.shard, now));
        if state.shard.is_behind() {
            let text = "it is too far behind its leader to stand in for another server, and is catching up; if this \
                        lasts, check its disk and the bandwidth of its link";
            findings.push(Finding::new(FindingKind::Behind, text).unready());
        }
        findings.extend(self.storage_findings(state));
        findings.extend(self.admission.sent_rejections.findings(now));
        findings.extend(levels::finding(state));
        findings.extend(self.pending_handovers(&state.shard, now));
        let counted = state.shard.bank().ledger().joined_clusters();
        findings.extend(self.operator.latest_config.iter().flat_map(|config| config.findings(counted)));
        findings.extend(self.admission.other_timeouts.finding(&self.conns.context.timeouts));
        findings.extend(self.admission.other_offsets.finding(self.conns.context.clock_offset));
        findings.extend(self.users.iter().flat_map(|users| users.findings(now)));
        if let Some(security) = self.conns.context.security() {
            let date = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            findings.extend(security_findings(security.status(), date as i64));
        }
        findings
    }

    fn storage_findings(&self, state: &NodeState<D>) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(missing) = state.wal.missing_files() {
            let remedy = match missing {
                MissingFiles::UntilSnapshot => {
                    "keep it running until it has written a snapshot, which needs disk space and a majority"
                        .into()
                }
                MissingFiles::Unwritable(why) => format!(
                    "it cannot replace them ({why}), so correct that, or replace its disk while its peers keep running"
                ),
            };
            let text = format!("files that its next start needs are lost; {remedy}");
            findings.push(Finding::new(FindingKind::FilesLost, text).unready());
        }
        if state.shard.replica().free_space().is_some() {
            let text = match self.inspection.volumes.lacks_inodes() {
                true => {
                    "the disk has no free inodes, and a cluster without space refuses transfers; remove unrelated files"
                }
                false => "the disk is full, and a cluster without space refuses transfers; free some space",
            };
            findings.push(Finding::new(FindingKind::DiskFull, text));
        }
        // A limit of 0 turns idempotency keys off, and only the limit of the leader applies.
        let limit = state.shard.key_limit();
        if state.shard.replica().is_leader() && (1..=state.shard.keys_in_use()).contains(&limit) {
            let text = format!(
                "{} remembers its limit of {limit} keys, and refuses new ones; raise `keys` or lower `key_hours` in the configuration",
                state.shard.shard()
            );
            findings.push(Finding::new(FindingKind::KeysFull, text));
        }
        if let Some(slot) = state.wal.received_snapshot() {
            let text = format!(
                "its log continues from a snapshot, so `bank log` and HISTORY lack transactions up to slot {slot} there"
            );
            findings.push(Finding::new(FindingKind::ShortHistory, text));
        }
        findings
    }

    /// Returns the servers to which this server cannot connect, each with the cause and the way in
    /// which it is dialled. A disconnected server dials nobody.
    fn dial_failures(&self, now: Time) -> VecMap<NodeId, (DialFailure<'_>, Opener)> {
        let mut failures = VecMap::new();
        if self.operator.is_disconnected {
            return failures;
        }
        for (server, failure) in
            self.inspection.probes.iter().flat_map(|probes| probes.conns.dial_failures(now))
        {
            failures.insert(server, (failure, Opener::Client));
        }
        for (server, failure) in self.conns.dial_failures(now) {
            let opener = if self.peers.contains(&server) { self.opener } else { Opener::Client };
            failures.insert(server, (failure, opener));
        }
        failures
    }

    /// Returns one finding for each server to which this server cannot connect.
    fn connection_findings(&self, now: Time) -> Vec<Finding> {
        let finding = |(server, (failure, opener))| {
            let (kind, why, remedy) = match failure {
                DialFailure::Refused(why) => {
                    (FindingKind::Refused, why, "compare the configurations and certificates of both servers")
                }
                DialFailure::Unreachable(why) => (
                    FindingKind::Unreachable,
                    why,
                    "check that it runs, its address in the configuration, and the network",
                ),
            };
            let address = self.conns.context.address(server, &opener)?;
            let text = format!("no connection to {server} at {address} ({why}); {remedy}");
            Some(Finding::new(kind, text).about(server))
        };
        self.dial_failures(now).into_iter().filter_map(finding).collect()
    }

    /// Returns a finding if `partition` has cut this server off from a majority.
    fn partition(&self, state: &NodeState<D>) -> Option<Finding> {
        self.is_cut_off().then(|| {
            let claim =
                if state.shard.replica().is_leader() { ", but still thinks that it leads" } else { "" };
            let text = format!("it is cut off from {} until `heal`{claim}", list(&self.operator.lost_peers));
            Finding::new(FindingKind::Isolated, text).unready()
        })
    }

    /// Returns a finding if the failing `connections` keep the server from its leader or from a
    /// majority of its cluster, or keep a leader from its own client address. Other clusters do not
    /// matter, nor does a minority that is down.
    fn isolation(&self, state: &NodeState<D>, now: Time, connections: &[Finding]) -> Option<Finding> {
        let is_connected = |peer| self.conns.dialled(peer).is_some_and(|token| self.conns.is_usable(token));
        let is_lost = |server: &NodeId| {
            connections.iter().any(|finding| finding.about == Some(*server))
                || *server != self.me && !is_connected(*server)
        };
        let roster = state.shard.roster();
        let own = state.shard.shard();
        let lost: Vec<NodeId> = roster.members_of(own).filter(is_lost).collect();
        let reached = roster.size_of(own) - lost.len();
        let (whom, first) = match state.shard.replica().standing(now) {
            _ if reached < roster.majority_of(own) => {
                (list(&lost), lost.iter().copied().find(|server| *server != self.me).unwrap_or(self.me))
            }
            Standing::Following(leader) if lost.contains(&leader) => (format!("its leader {leader}"), leader),
            Standing::Leading if lost.contains(&self.me) => ("its own client address".into(), self.me),
            _ => return None,
        };
        Some(
            Finding::new(FindingKind::Isolated, format!("it cannot connect to {whom}"))
                .about(first)
                .unready(),
        )
    }
}

/// Returns a finding if the server's disk is sick (P6). The server stays ready while its cluster
/// needs it, because stopping it would then stop the shard.
fn sick_disk(shard: &Shard, now: Time) -> Option<Finding> {
    let DiskSpeed::Sick { is_needed } = shard.disk_speed(now) else { return None };
    let sync = layout::duration(shard.last_sync());
    let effect = match is_needed {
        true => "its cluster needs it for a majority of fast servers; bring up the other servers first, then",
        false => "other servers are far quicker; send clients to those, and",
    };

    let text = format!("its disk takes {sync} for a sync, and {effect} repair or replace the disk");
    let finding = Finding::new(FindingKind::DiskSlow, text);
    Some(if is_needed { finding } else { finding.unready() })
}

/// Returns the findings about a server's certificates and security files at `date`, in seconds
/// since 1970.
fn security_findings(condition: SecurityStatus, date: i64) -> impl Iterator<Item = Finding> {
    let ends = [
        (condition.expires, "its certificate", "`bank cert renew` makes a new one"),
        (
            condition.authority_expires,
            "the bank's authority",
            "replace it as docs/operating/security.md describes",
        ),
    ];
    let expiry_finding = move |expires: Option<i64>, what: &str, remedy: &str| {
        let when = match (expires? - date).div_euclid(DAY_SECONDS) {
            ..0 => "has expired".to_string(),
            0 => "expires within a day".to_string(),
            days @ ..WARNING_DAYS => format!("expires within {} days", days + 1),
            _ => return None,
        };
        Some(Finding::new(FindingKind::CertificateExpires, format!("{what} {when}; {remedy}")))
    };
    let expiring =
        ends.into_iter().filter_map(move |(expires, what, remedy)| expiry_finding(expires, what, remedy));
    condition.refused.into_iter().map(Finding::file_refused).chain(expiring)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_reported_in_their_last_thirty_days() {
        let expires = Some(100 * DAY_SECONDS);
        let authority_expires = Some(110 * DAY_SECONDS);
        let said = |date: i64| -> Vec<String> {
            let condition = SecurityStatus { expires, authority_expires, ..SecurityStatus::default() };
            let cause = |finding: Finding| finding.text.split(';').next().unwrap_or_default().to_string();
            security_findings(condition, date).map(cause).collect()
        };
        assert_eq!(said(70 * DAY_SECONDS), [""; 0]);
        assert_eq!(said(70 * DAY_SECONDS + 1), ["its certificate expires within 30 days"]);
        assert_eq!(
            said(100 * DAY_SECONDS + 1),
            ["its certificate has expired", "the bank's authority expires within 10 days"]
        );
    }
}
