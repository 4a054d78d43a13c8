//! The health of a bank as text for terminals: a verdict, and a table of the clusters.

use crate::base::config::{AccountMap, Roster, Topology};
use crate::base::types::NodeId;
use crate::node::health::{
    ClusterHealth, StatusByServer, finding_lines, growth_lines, healthy_line, servers_are,
};
use crate::terminal::print::layout::{self, Grid, GridCell, NONE, Tone, joined};
use crate::transport::admin::findings::{Finding, Severity};
use crate::transport::admin::growth::{outdated_file, percent, share};
use crate::transport::admin::status::LedgerStatus;

/// The health of a bank, derived from the statuses of its servers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BankHealth {
    topology: Topology,
    clusters: Vec<ClusterHealth>,
    /// A complaint that the configuration lacks some clusters, whose health is therefore unknown.
    outdated_file: Option<String>,
}

/// Returns the complaint about a cluster, if any, in the colour of a warning or an outage.
fn complaint(cluster: &ClusterHealth) -> Option<String> {
    let tone = if cluster.works() { Tone::Unsure } else { Tone::Bad };
    cluster.complaint().map(|what| tone.paint(what))
}

impl BankHealth {
    pub(crate) fn new(topology: Topology, roster: Roster, answers: &StatusByServer<'_>) -> BankHealth {
        let clusters =
            roster.shards().map(|shard| ClusterHealth::new(shard, &topology, &roster, answers)).collect();
        BankHealth { topology, clusters, outdated_file: outdated_file(&roster, answers.values().copied()) }
    }

    /// See [`ClusterHealth::blame_partition`].
    pub(crate) fn blame_partition(&mut self, cut_off: &[NodeId]) {
        for cluster in &mut self.clusters {
            cluster.blame_partition(cut_off);
        }
    }

    /// Whether every server of the joined clusters is ready, no server reports a fault, no cluster
    /// is waiting for its buckets, and the configuration lacks no cluster.
    pub(crate) fn is_well(&self) -> bool {
        self.outdated_file.is_none() && self.clusters.iter().all(ClusterHealth::is_healthy)
    }

    /// Whether the bank is not well although no server of a joined cluster is absent. That is usual
    /// just after a start, but a lasting fault gives `true` too.
    pub(crate) fn is_settling(&self) -> bool {
        !self.is_well()
            && self.clusters.iter().all(|cluster| !cluster.has_joined || cluster.absent().is_empty())
    }

    /// Returns one line for each cluster with a problem, or one line that says that the bank is
    /// healthy. Lines about splits, advice and the findings follow in either case.
    pub(crate) fn verdict(&self) -> String {
        let mut lines: Vec<String> = self.clusters.iter().filter_map(complaint).collect();
        if self.is_well() {
            lines.push(Tone::Good.paint(healthy_line(&self.clusters)));
        }
        lines.extend(self.outdated_file.iter().map(|what| Tone::Bad.paint(what)));
        lines.extend(growth_lines(&self.clusters));
        let disconnected = self.disconnected();
        if !disconnected.is_empty() {
            lines.push(reconnect(&disconnected));
        }
        lines.extend(finding_lines(&self.clusters).into_iter().map(|(severity, line)| match severity {
            Severity::Fault => Tone::Bad.paint(line),
            Severity::Warning => Tone::Unsure.paint(line),
            Severity::Note => line,
        }));
        lines.join("\n")
    }

    /// The findings that the verdict takes into account, each with its server.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &(NodeId, Finding)> {
        self.clusters.iter().flat_map(|cluster| &cluster.findings)
    }

    /// The clusters without a majority or leader, as [`BankHealth::verdict`] describes them.
    pub(crate) fn outages(&self) -> Vec<String> {
        self.clusters.iter().filter(|cluster| cluster.has_outage()).filter_map(complaint).collect()
    }

    /// The servers that are down or disconnected in the clusters with an [outage](Self::outages).
    pub(crate) fn absent_in_outages(&self) -> impl Iterator<Item = NodeId> {
        let clusters = self.clusters.iter().filter(|cluster| cluster.has_outage());
        clusters.flat_map(|cluster| cluster.disconnected.iter().chain(&cluster.down).copied())
    }

    pub(crate) fn disconnected(&self) -> Vec<NodeId> {
        self.clusters.iter().flat_map(|cluster| cluster.disconnected.iter().copied()).collect()
    }

    /// Returns a table with one row for each cluster.
    pub(crate) fn table(&self, map: &AccountMap) -> String {
        let mut table =
            Grid::new(["cluster", "shard", "accounts", "leader", "lag", "in doubt", "down"]).right([4, 5]);
        for cluster in &self.clusters {
            let accounts = map.ranges().first_accounts(cluster.shard);
            let later = match cluster.later_accounts {
                0 => String::new(),
                later => format!(", and {later} later ones"),
            };
            let moved = match map.arrived_and_left(cluster.shard) {
                (0, 0) => String::new(),
                (arrived, left) => format!(" +{arrived} -{left}"),
            };
            let leader = match cluster.leader {
                Some(leader) => GridCell::new(leader, Tone::Leader),
                None => GridCell::new("none", Tone::Bad),
            };
            table.add([
                layout::cluster(cluster.shard).into(),
                cluster.shard.into(),
                match accounts.is_empty() {
                    true => NONE.into(),
                    false => format!("{} to {}{later}{moved}", accounts.start(), accounts.end()).into(),
                },
                leader,
                cluster.lag.into(),
                cluster.in_doubt.into(),
                GridCell::new(joined(cluster.absent()), Tone::Down),
            ]);
        }
        let legend = "\n+ and - count the accounts that have moved in and out.";
        table.to_string() + if map.moved().is_empty() { "" } else { legend }
    }

    /// Returns a table of each cluster's share of the account names and the size of its journal, if
    /// any server reports them.
    pub(crate) fn share_table(&self) -> Option<String> {
        let mut table = Grid::new(["cluster", "share of names", "journal", "split from"]).right(1..3);
        for ClusterHealth { shard, split, .. } in &self.clusters {
            let figures = split.as_ref().map_or([NONE; 3].map(String::from), |split_status| {
                let parent =
                    split_status.map.cut_for(*shard).map_or(NONE.into(), |cut| layout::cluster(cut.parent));
                [percent(share(split_status, *shard)), layout::bytes(split_status.position), parent]
            });
            table.add([layout::cluster(*shard)].into_iter().chain(figures));
        }
        self.clusters.iter().any(|cluster| cluster.split.is_some()).then(|| table.to_string())
    }

    /// Returns a table of each cluster's named accounts and clock skew, if any server reports them.
    pub(crate) fn ledger_table(&self) -> Option<String> {
        let header = ["cluster", "named accounts", "keys", "reservations", "clocks apart", "from others"];
        let mut table = Grid::new(header).right(1..6);
        for cluster in &self.clusters {
            let figures =
                cluster.ledger.map(|LedgerStatus { accounts, keys, reservations, clocks, .. }| {
                    let [within, between] = [clocks.within_cluster, clocks.between_clusters]
                        .map(|by| by.map_or(NONE.into(), layout::duration));
                    [accounts.to_string(), keys.to_string(), reservations.to_string(), within, between]
                });
            let figures = figures.unwrap_or_else(|| [NONE; 5].map(String::from));
            table.add([layout::cluster(cluster.shard)].into_iter().chain(figures));
        }
        self.clusters.iter().any(|cluster| cluster.ledger.is_some()).then(|| table.to_string())
    }
}

/// Returns the advice for reconnecting servers that `fail` or a set of a set file has disconnected.
pub(crate) fn reconnect(disconnected: &[NodeId]) -> String {
    let still = servers_are(disconnected, "still disconnected");
    match disconnected {
        [one] => format!("{still}; `recover {one}` at the prompt reconnects {one}"),
        _ => format!("{still}; `recover all` at the prompt reconnects them"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use anstream::adapter::strip_str;

    use super::*;
    use crate::bank::command::Parent;
    use crate::bank::named::{CopyFault, CopyStatus, SplitStatus};
    use crate::base::types::{ShardId, Slot};
    use crate::transport::admin::findings::FindingKind;
    use crate::transport::admin::growth::GrowthStatus;
    use crate::transport::admin::status::{ServerRole, Status};

    /// Nine servers in order, after a change to some of them.
    fn health(change: impl Fn(&mut Status), servers: &[u16]) -> BankHealth {
        grown_health(3, change, servers)
    }

    fn grown_health(founders: u16, change: impl Fn(&mut Status), servers: &[u16]) -> BankHealth {
        let topology = Topology::default();
        let status = |server: NodeId| {
            let leads = server.0 % 3 == 1;
            let leader = Some(NodeId(server.0 - (server.0 - 1) % 3));
            let role = if leads { ServerRole::Leader } else { ServerRole::Follower };
            let uptime = Duration::from_secs(1);
            let led_until = Duration::from_secs(2);
            let mut status = Status { role, leader, uptime, led_until, level: 1, ..Status::new(server) };
            if servers.contains(&server.0) {
                change(&mut status);
            }
            status
        };
        let all: Vec<Status> = topology.roster().servers().map(status).collect();
        let answers = all.iter().filter(|status| status.uptime > Duration::ZERO);
        BankHealth::new(
            Topology { clusters: founders, ..topology },
            topology.roster(),
            &answers.map(|status| (status.server, status)).collect(),
        )
    }

    fn verdict(health: &BankHealth) -> String {
        strip_str(&health.verdict()).to_string()
    }

    #[test]
    fn a_bank_in_order_needs_one_line() {
        let health = health(|_| {}, &[]);
        assert!(health.is_well() && health.outages().is_empty());
        assert_eq!(verdict(&health), "All 3 clusters work, and all of their servers are up");
        assert!(
            health.table(&Topology::default().unmoved()).contains("1001 to 2000"),
            "{}",
            health.table(&Topology::default().unmoved())
        );
    }

    #[test]
    fn what_is_wrong_is_named() {
        let gone = health(|status| status.uptime = Duration::ZERO, &[5, 6]);
        assert_eq!(verdict(&gone), "C2 has no majority: S5 and S6 are down");
        assert_eq!((gone.is_well(), gone.outages().len()), (false, 1));
        let cut = health(|status| status.failed = true, &[2]);
        let advice = "S2 is still disconnected; `recover S2` at the prompt reconnects S2";
        assert_eq!(verdict(&cut), format!("C1 works, but S2 is down\n{advice}"));
        assert_eq!((cut.is_well(), cut.outages().len()), (false, 0));
        let stopped = health(|status| status.stopped = Some("no disk".into()), &[7, 8, 9]);
        assert_eq!(verdict(&stopped), "C3 has no majority: S7, S8 and S9 are down");
        let leaderless = health(|status| status.role = ServerRole::Searching, &[4]);
        assert!(
            verdict(&leaderless).starts_with("C2 has no leader (S4: no-leader: "),
            "{}",
            verdict(&leaderless)
        );
    }

    #[test]
    fn only_a_fault_makes_a_bank_unwell_even_of_an_unknown_kind() {
        let reporting = |severity| {
            let finding =
                Finding { kind: "new".into(), severity, ..Finding::new(FindingKind::Refused, "why") };
            let health = health(|status| status.findings = vec![finding.clone()], &[1, 5]);
            (health.is_well(), verdict(&health))
        };
        let well = "All 3 clusters work, and all of their servers are up";
        assert_eq!(reporting(Severity::Fault), (false, "Fault at S1 and S5: why".into()));
        assert_eq!(reporting(Severity::Warning), (true, format!("{well}\nWarning at S1 and S5: why")));
        assert_eq!(reporting(Severity::Note), (true, format!("{well}\nNote at S1 and S5: why")));
    }

    #[test]
    fn a_server_that_is_down_is_named_once() {
        let miss_s6 = |status: &mut Status| {
            status.findings = vec![Finding::new(FindingKind::Unreachable, "no S6").about(NodeId(6))];
            status.uptime *= u32::from(status.server != NodeId(6));
        };
        assert_eq!(verdict(&health(miss_s6, &[4, 5, 6])), "C2 works, but S6 is down");
        assert_eq!(verdict(&health(miss_s6, &[4])), "Fault at S4: no S6");
    }

    #[test]
    fn many_findings_of_a_kind_take_few_lines() {
        let report_refusal =
            |s: &mut Status| s.findings = vec![Finding::new(FindingKind::Refused, s.server.to_string())];
        let lines = "Fault at S1: S1\nFault at S2: S2\nFault at S3: S3\n\
                     `bank status --json` lists 2 more of the kind \"refused\"";
        assert_eq!(verdict(&health(report_refusal, &[1, 2, 3, 4, 5])), lines);
    }

    #[test]
    fn different_digests_after_one_slot_are_a_fault() {
        let odd = health(|status| status.digest = 7, &[5]);
        assert!(!odd.is_well());
        assert!(verdict(&odd).starts_with("Fault at S4, S5 and S6: the digests after slot 0 differ"));
        assert!(health(|status| (status.applied, status.digest) = (Slot(1), 7), &[5]).is_well());
    }

    #[test]
    fn named_accounts_are_shown_as_far_as_servers_tell_them() {
        assert_eq!(health(|_| {}, &[]).ledger_table(), None);
        let tell = |status: &mut Status| {
            let mut ledger =
                LedgerStatus { accounts: status.server.0.into(), keys: 8, ..LedgerStatus::default() };
            ledger.clocks.within_cluster = Some(Duration::from_millis(250));
            status.applied = Slot(10 - ledger.accounts);
            status.ledger = Some(ledger);
        };
        let table = health(tell, &[2, 3]).ledger_table().expect("two servers tell them");
        let table = strip_str(&table).to_string().replace([' ', '│'], "");
        assert!(table.contains("C1┆2┆8┆0┆250ms┆—\n") && table.contains("C2┆—┆—┆—┆—┆—"), "{table}");
    }

    #[test]
    fn a_follower_that_answers_late_puts_nobody_behind() {
        let late = |status: &mut Status| {
            status.decided = Slot(60);
            status.applied = Slot(60);
            status.lag = 7;
        };
        assert_eq!(health(late, &[3]).clusters[0].lag, 7);
    }

    #[test]
    fn the_slowest_server_and_open_transfers_show() {
        let behind = health(
            |status| {
                status.decided = Slot(9);
                status.applied = Slot(4);
                status.in_doubt = 7;
            },
            &[1],
        );
        let line = behind
            .table(&Topology::default().unmoved())
            .lines()
            .find(|line| line.contains("C1"))
            .expect("a row")
            .to_string();
        assert!(line.contains("9 ┆") && line.contains("7 ┆"), "{line}");
    }

    /// Two founding clusters, which report the given number of clusters as joined, and C3 with a
    /// quarter of C1's journal.
    fn copying(clusters: u16, fault: Option<CopyFault>, is_down: bool) -> BankHealth {
        let change = |status: &mut Status| {
            let is_child = status.server.0 > 6;
            let parent = Parent {
                shard: ShardId(1),
                first_bucket: 0,
                token: 1,
                position: 0,
                checksum: 0,
                restoration: 0,
            };
            let copy = is_child.then_some(CopyStatus { parent, copied: 100, next: 100, fault });
            let map = Topology { clusters: 2, ..Topology::default() }.placement().founding_map();
            let (position, clusters) = if is_child { (100, 2) } else { (400, clusters) };
            let growth = GrowthStatus {
                split: SplitStatus { clusters, map, position, checksum: 0, restoration: 0, copy },
                listed_clusters: 3,
            };
            status.findings.extend(growth.finding());
            status.growth = Some(growth);
            status.ledger = Some(LedgerStatus::default());
            if is_child && is_down {
                status.uptime = Duration::ZERO;
            }
        };
        grown_health(2, change, &Vec::from_iter(1..=9))
    }

    /// Two founding clusters and C3. Only the servers of these shards have the cut from C1 to C3.
    fn split(with_cut: &[u16], is_copying: bool) -> BankHealth {
        let change = |status: &mut Status| {
            let shard = status.server.0.div_ceil(3);
            let mut map = Topology { clusters: 2, ..Topology::default() }.placement().founding_map();
            if with_cut.contains(&shard) {
                let buckets = map.buckets(ShardId(1)).upper_half();
                map.learn(&[crate::base::config::Cut {
                    nanos: 1,
                    parent: ShardId(1),
                    child: ShardId(3),
                    buckets,
                }]);
            }
            let copier = copying(3, None, false).clusters.pop().and_then(|child| child.split?.copy);
            let copy = copier.filter(|_| is_copying && shard == 3);
            let split = SplitStatus { clusters: 3, map, position: 400, checksum: 0, restoration: 0, copy };
            status.growth = Some(GrowthStatus { split, listed_clusters: 3 });
            status.ledger = Some(LedgerStatus::default());
        };
        grown_health(2, change, &Vec::from_iter(1..=9))
    }

    #[test]
    fn every_name_needs_one_owner() {
        for (health, is_well, part) in [
            (split(&[1, 3], false), true, "All 3 clusters work"),
            (split(&[1], false), false, "but C3 lacks that split, so these names have no owner"),
            (split(&[3], false), false, "but C1 lacks that split, so these names have two owners"),
            (
                split(&[1], true),
                false,
                "the cutover is done, and its accounts are unavailable until the copy is complete",
            ),
        ] {
            assert!(verdict(&health).contains(part), "{}", verdict(&health));
            assert_eq!(health.is_well(), is_well, "G12: {part}");
        }
    }

    #[test]
    fn an_added_cluster_matters_once_it_counts_or_its_copy_fails() {
        for (health, is_well, outages, part) in [
            (copying(2, None, false), true, 0, "C3 has copied 25 % of the journal of C1"),
            (copying(2, None, true), true, 0, "the bank does not depend on C3 yet"),
            (copying(3, None, false), true, 0, "only some clusters know that it has joined"),
            (copying(3, None, true), false, 1, "C3 has no majority"),
            (copying(3, None, true), false, 1, "start all of its servers on empty ones"),
            (copying(2, Some(CopyFault::Differs), false), false, 0, "S9: its copy of C1 has stopped"),
            (copying(4, None, false), false, 0, "C4 is missing from this configuration"),
        ] {
            assert!(verdict(&health).contains(part), "{}", verdict(&health));
            assert_eq!((health.is_well(), health.outages().len()), (is_well, outages), "{part}");
        }
    }
}
