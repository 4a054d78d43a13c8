//! Derives the health of a bank's clusters from the status of their servers: one verdict for `bank
//! status`, the prompt and the console.
//!
//! A bank is healthy if all servers of the clusters that have joined it are ready, as their page
//! `/readyz` defines it, no server reports a fault, and every account name belongs to exactly one
//! shard.
//!
//! A *finding* is a server's report of a problem. In a split, a *cut* gives half of the *buckets*
//! (groups of account names) of a *parent* shard to an added *child*.

pub(crate) mod leadership;
pub(crate) mod poll;
pub(crate) mod text;

use std::collections::BTreeSet;

use crate::bank::named::SplitStatus;
use crate::base::config::{Cut, Topology};
use crate::base::config::{Lineup, Roster, Stage};
use crate::base::types::{NodeId, ShardId};
use crate::base::vec_map::VecMap;
use crate::node::health::leadership::{leader_among, leads};
use crate::node::http::{Unready, readiness};
use crate::transport::admin::findings::{Finding, FindingKind, Severity};
use crate::transport::admin::growth::joined_clusters;
use crate::transport::admin::status::{LedgerStatus, Status};

/// The maximum number of lines that a verdict has for one kind of finding.
const MAX_LINES_PER_KIND: usize = 3;

/// The remedy for a child that has lost its directories before its cut.
const FOUND_AGAIN: &str =
    "start all of its servers on empty ones with `bank node --format`, and repeat `bank split`";

/// The status of each server that answered. All other servers are down.
pub(crate) type StatusByServer<'a> = VecMap<NodeId, &'a Status>;

/// The health of one cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClusterHealth {
    pub shard: ShardId,
    /// The server that leads, whether or not it is ready.
    pub leader: Option<NodeId>,
    /// The number of decided slots that the slowest connected server has not applied.
    pub lag: u64,
    /// The highest number of transactions in doubt on any connected server.
    pub in_doubt: u64,
    /// The number of numbered accounts that this cluster got after the bank was created.
    pub later_accounts: u64,
    /// The ledger figures of the server that has applied the most slots, among those that report
    /// any.
    pub ledger: Option<LedgerStatus>,
    /// The buckets of that same server, and its progress in copying a parent shard.
    pub split: Option<SplitStatus>,
    /// Whether the cluster has joined the bank, so that the bank depends on it. An added cluster
    /// joins shortly before its cut (G2).
    pub has_joined: bool,
    /// Whether any server has the cut that gives this cluster its buckets.
    has_been_given_buckets: bool,
    /// Servers that do not answer or have stopped.
    down: Vec<NodeId>,
    /// Servers that were disconnected by an operator, or by the server list of a set in a set file.
    pub disconnected: Vec<NodeId>,
    /// The connected servers that are not ready, each with the reason.
    unready: Vec<(NodeId, Unready)>,
    /// The findings of the connected servers, except those about absent servers, and the findings
    /// from a comparison of their states.
    pub findings: Vec<(NodeId, Finding)>,
    has_majority: bool,
    /// The state of the change of its servers, if one is in progress.
    change: Option<String>,
    /// The highest level of the rules by which a connected server applies its log.
    pub level: u32,
}

impl ClusterHealth {
    pub(crate) fn new(
        shard: ShardId,
        topology: &Topology,
        roster: &Roster,
        answers: &StatusByServer<'_>,
    ) -> ClusterHealth {
        let mut down = Vec::new();
        let mut disconnected = Vec::new();
        let mut connected = Vec::new();
        // M4: nothing depends on a server that has yet to join, or is leaving.
        for server in roster.members_of(shard) {
            match answers.get(&server).filter(|status| status.stopped.is_none()) {
                None => down.push(server),
                Some(status) if status.failed => disconnected.push(server),
                Some(status) => connected.push(*status),
            }
        }
        let leader = leader_among(connected.iter().copied());
        let mut unready = Vec::new();
        let mut findings = Vec::new();
        let is_up = |server| answers.get(&server).is_some_and(|s| s.stopped.is_none() && !s.failed);
        for status in &connected {
            if let Err(why) = readiness(status, status.uptime) {
                unready.push((status.server, why));
            }
            let reported = status.findings.iter().filter(|finding| finding.about.is_none_or(is_up));
            let all = reported.cloned().chain(digest_mismatch(status, &connected));
            findings.extend(all.map(|finding| (status.server, finding)));
        }
        let cuts = known_cuts(roster, answers);
        // Check this only if there is a leader. Without one, all servers may still have to apply
        // the cut.
        if let Some(cut) = cuts.iter().find(|cut| leader.is_some() && misses_cut(shard, cut, &connected)) {
            findings.extend(connected.iter().map(|status| (status.server, missing_cut_finding(shard, cut))));
        }
        let highest = |of: fn(&Status) -> u64| connected.iter().copied().map(of).max().unwrap_or(0);
        let newest =
            connected.iter().filter(|status| status.ledger.is_some()).max_by_key(|status| status.applied);
        let has_joined =
            shard.0 <= topology.clusters || shard.0 <= joined_clusters(answers.values().copied());
        // G12: what is left of a child without buckets only keeps it from being founded again.
        let has_remains = connected.iter().any(|status| status.applied.0 > 0);
        if has_remains && is_before_its_cut(shard, topology, roster, answers) {
            for (_, finding) in
                findings.iter_mut().filter(|(_, finding)| finding.is(FindingKind::ShardFromThePast))
            {
                let text =
                    format!("C{} has lost most of its directories, but no accounts; {FOUND_AGAIN}", shard.0);
                *finding = Finding::new(FindingKind::CopyFailed, text);
            }
        }
        let stops_a_copy = [FindingKind::CopyFailed, FindingKind::DiskFull, FindingKind::ColdUnavailable];
        findings.retain(|(_, finding)| has_joined || stops_a_copy.iter().any(|kind| finding.is(*kind)));
        let changing = roster.lineups().get(shard).filter(|lineup| lineup.stage() != Stage::Settled);
        let change = changing.map(|lineup| {
            format!("{}; {}", describe_change(shard, lineup), describe_copies(lineup, answers))
        });
        ClusterHealth {
            ledger: newest.and_then(|status| status.ledger),
            split: newest.and_then(|status| Some(status.growth.as_ref()?.split.clone())),
            has_joined,
            has_been_given_buckets: cuts.iter().any(|cut| cut.child == shard),
            shard,
            leader,
            lag: connected.iter().map(|status| lag_of(status, &connected)).max().unwrap_or(0),
            in_doubt: highest(|status| status.in_doubt),
            later_accounts: topology.placement().later_accounts(shard, highest(|status| status.accounts)),
            down,
            disconnected,
            unready,
            findings,
            has_majority: connected.len() >= roster.majority_of(shard),
            change,
            level: connected.iter().map(|status| status.level).max().unwrap_or(0),
        }
    }

    /// Names the partition as the reason why the `cut_off` servers are not ready, instead of its
    /// symptoms, which change as their timers expire.
    pub(crate) fn blame_partition(&mut self, cut_off: &[NodeId]) {
        for (server, why) in self.unready.iter_mut().filter(|(server, _)| cut_off.contains(server)) {
            let is_cut =
                |(of, finding): &&(NodeId, Finding)| of == server && finding.is(FindingKind::Isolated);
            if let Some((_, Finding { kind, text, .. })) = self.findings.iter().find(is_cut) {
                *why = Unready { kind: kind.clone(), text: text.clone() };
            }
        }
    }

    /// Whether the cluster has a leader and a majority.
    pub(crate) fn works(&self) -> bool {
        self.has_majority && self.leader.is_some()
    }

    /// Whether the cluster has joined the bank and does not work.
    pub(crate) fn has_outage(&self) -> bool {
        self.has_joined && !self.works()
    }

    /// Whether the cluster has yet to copy its parent's journal up to the cut, so that no shard
    /// serves its account names.
    fn awaits_buckets(&self) -> bool {
        self.has_been_given_buckets
            && self.split.as_ref().is_some_and(|own| own.map.buckets(self.shard).is_empty())
    }

    /// Whether the cluster is the child of a split that has begun, and is not complete.
    pub(crate) fn is_splitting(&self) -> bool {
        self.split.as_ref().is_some_and(|own| {
            own.map.buckets(self.shard).is_empty() && (own.copy.is_some() || self.has_joined)
        })
    }

    /// Whether the cluster serves its account names, no server reports a fault, and, if the cluster
    /// has joined the bank, all of its servers are ready.
    pub(crate) fn is_healthy(&self) -> bool {
        let has_fault = self.findings.iter().any(|(_, finding)| finding.severity == Severity::Fault);
        !has_fault
            && !self.awaits_buckets()
            && (!self.has_joined || self.works() && self.absent().is_empty() && self.unready.is_empty())
    }

    /// The servers that are down or disconnected.
    pub(crate) fn absent(&self) -> Vec<NodeId> {
        let mut absent = [&self.down[..], &self.disconnected].concat();
        absent.sort_unstable();
        absent
    }

    /// Describes in one line which servers are absent or not ready. Returns `None` if there are
    /// none, or if the cluster has not joined the bank yet.
    pub(crate) fn complaint(&self) -> Option<String> {
        if self.has_joined { self.unreadiness() } else { None }
    }

    /// Like [`ClusterHealth::complaint`], but also for a cluster that has not joined the bank yet.
    pub(crate) fn unreadiness(&self) -> Option<String> {
        let name = format!("C{}", self.shard.0);
        let absent = self.absent();
        if !self.has_majority {
            return Some(format!("{name} has no majority: {}", servers_are(&absent, "down")));
        }
        let unready = self.unready.iter().map(|(server, why)| format!("{server}: {why}"));
        let absent = (!absent.is_empty()).then(|| servers_are(&absent, "down"));
        let all: Vec<String> = absent.into_iter().chain(unready).collect();
        if self.leader.is_none() {
            let why = if all.is_empty() { String::new() } else { format!(" ({})", all.join("; ")) };
            return Some(format!("{name} has no leader{why}"));
        }
        (!all.is_empty()).then(|| format!("{name} works, but {}", all.join("; ")))
    }
}

/// Returns the number of decided slots that a server of `cluster` has not applied. The statuses
/// are from different moments, and a slow follower that answers last seems to be ahead of all
/// others. So only the leader's status counts as a measure, if there is one.
pub(crate) fn lag_of(status: &Status, cluster: &[&Status]) -> u64 {
    let leader = leader_among(cluster.iter().copied());
    let measures = cluster.iter().filter(|other| leader.is_none_or(|leader| other.server == leader));
    measures.map(|other| other.decided.0.saturating_sub(status.applied.0)).fold(status.lag, u64::max)
}

/// Returns the cuts in the states of all servers that own account names and do not report
/// themselves as stale.
fn known_cuts(roster: &Roster, answers: &StatusByServer<'_>) -> BTreeSet<Cut> {
    let mut cuts = BTreeSet::new();
    for (server, status) in answers {
        let Some(growth) = &status.growth else { continue };
        let owns_names = !growth.split.map.buckets(roster.shard_of(*server)).is_empty();
        if owns_names && !status.findings.iter().any(Finding::is_about_stale_data) {
            cuts.extend(growth.split.map.cuts());
        }
    }
    cuts
}

/// Whether `shard` is an added one, to which no shard has given buckets. That is certain only if
/// every earlier cluster has a leader.
pub(crate) fn is_before_its_cut(
    shard: ShardId,
    topology: &Topology,
    roster: &Roster,
    answers: &StatusByServer<'_>,
) -> bool {
    let is_leading = |server| answers.get(&server).is_some_and(|status| leads(status, status.uptime));
    let has_leader = |earlier| roster.members_of(earlier).any(is_leading);
    let mut growths = answers.values().flat_map(|status| &status.growth);
    shard.0 > topology.clusters
        && (1..shard.0).map(ShardId).all(has_leader)
        && growths.all(|growth| growth.split.map.cut_for(shard).is_none())
}

/// Whether `shard` took part in `cut`, although none of its `servers` has that cut or is going to
/// copy it (G12).
fn misses_cut(shard: ShardId, cut: &Cut, servers: &[&Status]) -> bool {
    let mut states = servers.iter().filter_map(|status| Some(&status.growth.as_ref()?.split)).peekable();
    let has_cut =
        |own: &SplitStatus| own.map.cuts().contains(cut) || shard == cut.child && own.copy.is_some();
    [cut.parent, cut.child].contains(&shard) && states.peek().is_some() && !states.any(has_cut)
}

fn missing_cut_finding(shard: ShardId, cut: &Cut) -> Finding {
    let owners = if shard == cut.child { "no owner" } else { "two owners" };
    let text = format!(
        "C{} gave half of its names to C{}, but C{} lacks that split, so these names have {owners}; its \
         directories are empty or stale: start its servers on their latest ones, or else stop all servers \
         and use `bank recover`",
        cut.parent.0, cut.child.0, shard.0
    );
    Finding::new(FindingKind::ShardFromThePast, text)
}

/// Returns a finding if another server of the cluster has a different digest than `status` after
/// the same slot (P4).
fn digest_mismatch(status: &Status, cluster: &[&Status]) -> Option<Finding> {
    let differs = |other: &&Status| other.applied == status.applied && other.digest != status.digest;
    cluster.iter().any(differs).then(|| {
        let remedy = "replace the disk of the server that disagrees with the majority (`bank node --rejoin`)";
        Finding::new(
            FindingKind::StatesDiffer,
            format!("the digests after slot {} differ; {remedy}", status.applied),
        )
    })
}

/// Returns the findings of `clusters` as lines of a verdict, faults first. Servers with the same
/// finding share a line. Findings that [`ClusterHealth::complaint`] already shows are omitted.
pub(crate) fn finding_lines(clusters: &[ClusterHealth]) -> Vec<(Severity, String)> {
    let mut kinds: VecMap<(Severity, &str), VecMap<&str, Vec<NodeId>>> = VecMap::new();
    for cluster in clusters {
        for (server, finding) in &cluster.findings {
            if !cluster.unready.iter().any(|(at, why)| at == server && why.text == finding.text) {
                let texts = kinds.entry((finding.severity, &finding.kind)).or_default();
                texts.entry(&finding.text).or_default().push(*server);
            }
        }
    }
    let mut lines = Vec::new();
    for ((severity, kind), texts) in kinds {
        let label = match severity {
            Severity::Fault => "Fault",
            Severity::Warning => "Warning",
            Severity::Note => "Note",
        };
        let shown = texts.iter().take(MAX_LINES_PER_KIND);
        lines
            .extend(shown.map(|(text, servers)| (severity, format!("{label} at {}: {text}", list(servers)))));
        if let more @ 1.. = texts.len().saturating_sub(MAX_LINES_PER_KIND) {
            lines.push((severity, format!("`bank status --json` lists {more} more of the kind \"{kind}\"")));
        }
    }
    lines
}

/// Says which servers join and leave in the change that `lineup` has begun.
pub(crate) fn describe_change(shard: ShardId, lineup: &Lineup) -> String {
    let [joining, leaving] =
        [&lineup.joining, &lineup.leaving].map(|servers| Vec::from_iter(servers.iter().copied()));
    let name = format!("C{}", shard.0);
    if leaving.is_empty() {
        format!("{} {name}", servers_are(&joining, "joining"))
    } else if joining.is_empty() {
        format!("{} {name}", servers_are(&leaving, "leaving"))
    } else {
        format!("{} {} in {name}", servers_are(&joining, "replacing"), list(&leaving))
    }
}

/// Says what the next step of the change in `lineup` waits for.
pub(crate) fn describe_copies(lineup: &Lineup, answers: &StatusByServer<'_>) -> String {
    let lacks = |server: NodeId| match answers.get(&server) {
        None => Some(format!("{server} is down")),
        Some(status) if status.lineup.has_whole_copy => None,
        Some(status) => Some(format!("{server} has copied {} %", status.copied_percent())),
    };
    let lacking = Vec::from_iter(lineup.future_members().into_iter().filter_map(lacks));
    if lacking.is_empty() { "the leader is about to take the next step".into() } else { lacking.join(", ") }
}

/// Returns a line about each change of servers, and about each added cluster that has no accounts
/// yet, except those whose fault a finding reports.
pub(crate) fn growth_lines(clusters: &[ClusterHealth]) -> impl Iterator<Item = String> {
    clusters.iter().filter_map(|cluster| cluster.change.clone()).chain(split_lines(clusters))
}

fn split_lines(clusters: &[ClusterHealth]) -> impl Iterator<Item = String> {
    clusters.iter().filter_map(|cluster| {
        let child = cluster.shard.0;
        if !cluster.has_joined
            && let Some(what) = cluster.unreadiness()
        {
            return Some(format!("{what}; the bank does not depend on C{child} yet"));
        }
        let do_earlier_clusters_work = || clusters.iter().take_while(|other| other.shard < cluster.shard).all(ClusterHealth::works);
        let is_added = clusters[0].split.as_ref().is_some_and(|first| child > first.map.founders());
        if is_added && cluster.has_outage() && !cluster.has_been_given_buckets && do_earlier_clusters_work() {
            return Some(format!("C{child} has no accounts yet; if most of its directories are lost, {FOUND_AGAIN}"));
        }
        let own = cluster.split.as_ref().filter(|own| own.map.buckets(cluster.shard).is_empty())?;
        let Some(copy) = own.copy else {
            // A child that has lost its directories gets no line: it reports a fault, and no split
            // would help it.
            let urgency = if cluster.has_joined { ", and sessions may not expire until then" } else { "" };
            let advice = || format!("C{child} has no accounts yet; `bank split` gives it some{urgency}");
            return (!cluster.has_been_given_buckets).then(advice);
        };
        let parent = clusters.iter().find(|other| other.shard == copy.parent.shard);
        let parent = parent.and_then(|parent| parent.split.as_ref());
        let total = parent.map_or(copy.parent.position, |parent| parent.position);
        let percent = (100 * own.position).checked_div(total).map_or(100, |percent| percent.min(100));
        let next = match parent.and_then(|parent| parent.map.cut_for(cluster.shard)) {
            Some(_) => "the cutover is done, and its accounts are unavailable until the copy is complete",
            None if cluster.has_joined && own.clusters < child => {
                "only some clusters know that it has joined, so sessions may not expire until `bank split` continues"
            }
            None => "`bank split` starts the cutover",
        };
        let line =
            format!("C{child} has copied {percent} % of the journal of C{}; {next}", copy.parent.shard.0);
        copy.fault.is_none().then_some(line)
    })
}

/// Returns the line that says that all clusters that have joined the bank are healthy.
pub(crate) fn healthy_line(clusters: &[ClusterHealth]) -> String {
    match clusters.iter().filter(|cluster| cluster.has_joined).count() {
        1 => "The cluster works, and all of its servers are up".to_string(),
        count => format!("All {count} clusters work, and all of their servers are up"),
    }
}

/// Formats a phrase such as `S5 and S6 are down`.
pub(crate) fn servers_are(servers: &[NodeId], what: &str) -> String {
    format!("{} {} {what}", list(servers), if servers.len() > 1 { "are" } else { "is" })
}

/// Formats a list such as `S4, S5 and S6`.
pub(crate) fn list(servers: &[NodeId]) -> String {
    let names: Vec<String> = servers.iter().map(NodeId::to_string).collect();
    match &names[..] {
        [] => "no server".to_string(),
        [one] => one.clone(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}
