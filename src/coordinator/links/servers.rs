//! The coordinator's view of the servers of one shard, and its search for their leader.
//!
//! While no leader is known, or the leader is silent, the coordinator probes all servers. A leader
//! answers after a majority has confirmed it. The search ends as *no quorum* when it has shown that
//! no server can lead, or has lasted too long (T8). The next search then ends as soon as every
//! server has shown that nothing has changed. A search never fails while the shard is reported to
//! have a live majority.

use std::collections::BTreeSet;

use crate::base::config::Timeouts;
use crate::base::types::{Ballot, NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::calls::ShardReach;
use crate::coordinator::message::ServerRefusal;

/// A search ends as *no quorum* after this multiple of the timeout for unreachable servers, even if
/// the answers are inconclusive.
const SEARCH_LIMIT: u32 = 6;

/// The state of one server in the current search for a leader.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct ProbedServer {
    connected: bool,
    probed: Option<Time>,
    answered: Option<Time>,
    no_quorum: bool,
    /// Whether a connection has ended, or could not be made.
    has_failed: bool,
    /// Whether the server has given no sign during a search that ended as *no quorum*, or since.
    is_mute: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardServers {
    pub reach: ShardReach,
    /// The server to contact first. If there is no leader, this server campaigns.
    pub hint: NodeId,
    servers: VecMap<NodeId, ProbedServer>,
    /// The servers that an operator has reported as down.
    absent: BTreeSet<NodeId>,
    /// The servers that an operator has reported as running, but cut off from a majority.
    cut_off: BTreeSet<NodeId>,
    /// Whether an operator has reported a live majority, so that silence only means slowness.
    pub is_reported_live: bool,
    pub search_since: Time,
    /// The time of the known leader's last response.
    pub leader_heard: Time,
    probe_due: Time,
    /// The number of the first request of the current search. Answers to older requests do not show
    /// which server leads now.
    first_current_probe: u64,
    /// Whether a search has ended as *no quorum*, and no leader has answered since.
    was_down: bool,
    /// Whether the leader is only assumed, so that no search or report replaces it.
    is_assumed: bool,
}

impl ShardServers {
    pub(crate) fn new(servers: impl Iterator<Item = NodeId>, now: Time) -> ShardServers {
        let servers: VecMap<NodeId, ProbedServer> = servers.map(|s| (s, ProbedServer::default())).collect();
        ShardServers {
            reach: ShardReach::Searching,
            hint: *servers.keys().next().expect("a cluster has servers"),
            servers,
            absent: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            is_reported_live: false,
            search_since: now,
            leader_heard: now,
            probe_due: now,
            first_current_probe: 0,
            was_down: false,
            is_assumed: false,
        }
    }

    /// Replaces the servers. Returns whether they have changed, and none of them is known to lead.
    pub(crate) fn replace(&mut self, servers: impl Iterator<Item = NodeId>) -> bool {
        let known = |server| (server, self.servers.get(&server).cloned().unwrap_or_default());
        let servers: VecMap<NodeId, ProbedServer> = servers.map(known).collect();
        let has_changed = !servers.keys().eq(self.servers.keys());
        self.servers = servers;

        if !self.contains(self.hint) {
            self.hint = *self.servers.keys().next().expect("a cluster has servers");
        }
        has_changed && self.leader().is_none_or(|leader| !self.contains(leader))
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.reach {
            ShardReach::Leader { server, .. } => Some(server),
            _ => None,
        }
    }

    /// Takes `server` for the leader without asking anybody.
    pub(crate) fn assume_leader(&mut self, server: NodeId) {
        self.reach = ShardReach::Leader { server, ballot: Ballot::default(), decided: Slot::ZERO };
        self.is_assumed = true;
    }

    pub(crate) fn is_assumed(&self) -> bool {
        self.is_assumed
    }

    /// Lets searches find the leader again. Returns the assumed one, if there is one.
    pub(crate) fn end_assumption(&mut self) -> Option<NodeId> {
        self.leader().filter(|_| std::mem::take(&mut self.is_assumed))
    }

    /// Starts a search, which probes all servers. Answers to requests with a number below
    /// `next_request` are ignored from then on.
    pub(crate) fn search(&mut self, now: Time, next_request: u64) {
        if self.is_assumed {
            return;
        }
        self.first_current_probe = next_request;
        self.reach = ShardReach::Searching;
        self.search_since = now;
        self.probe_due = now;
        for server in self.servers.values_mut() {
            let ProbedServer { connected, is_mute, .. } = *server;
            *server = ProbedServer { connected, is_mute, ..ProbedServer::default() };
        }
    }

    /// Ends the search as *no quorum*.
    pub(crate) fn give_up(&mut self) {
        self.reach = ShardReach::NoQuorum;
        self.was_down = true;
        for server in self.servers.values_mut() {
            server.is_mute = server.answered.is_none() && !server.has_failed;
        }
    }

    fn contains(&self, server: NodeId) -> bool {
        self.servers.contains_key(&server)
    }

    pub(crate) fn is_connected(&self, server: NodeId) -> bool {
        self.servers.get(&server).is_some_and(|server| server.connected)
    }

    pub(crate) fn set_connected(&mut self, server: NodeId, connected: bool) {
        if let Some(s) = self.servers.get_mut(&server) {
            *s = ProbedServer { connected, has_failed: !connected, ..ProbedServer::default() };
            if connected {
                self.probe_due = Time::default();
            }
        }
    }

    /// Records which servers are reported as down. `all` covers the whole bank.
    pub(crate) fn note_absent(&mut self, all: &[NodeId]) {
        self.absent = all.iter().copied().filter(|server| self.contains(*server)).collect();
    }

    /// Like [`ShardServers::note_absent`], for the servers that are reported as cut off.
    pub(crate) fn note_cut_off(&mut self, all: &[NodeId]) {
        self.cut_off = all.iter().copied().filter(|server| self.contains(*server)).collect();
    }

    /// Whether `server` is reported as down or cut off.
    fn is_out(&self, server: &NodeId) -> bool {
        self.absent.contains(server) || self.cut_off.contains(server)
    }

    /// Handles the report of `server` that a majority confirmed it as leader after `request`
    /// arrived. Returns whether the known leader or its ballot has changed.
    pub(crate) fn record_leader(
        &mut self,
        request: u64,
        server: NodeId,
        ballot: Ballot,
        decided: Slot,
    ) -> bool {
        // A server that changes sides may complete the confirmation of a probe from long ago.
        if self.cut_off.contains(&server) {
            return false;
        }
        self.was_down = false;
        let newer = match self.reach {
            ShardReach::Leader { ballot: known, .. } => ballot > known && !self.is_assumed,
            _ => true,
        };
        if request < self.first_current_probe || !self.contains(server) || !newer {
            return false;
        }
        self.reach = ShardReach::Leader { server, ballot, decided };
        true
    }

    /// Records that a server has answered a probe, and does not lead.
    pub(crate) fn probe_refused(&mut self, now: Time, server: NodeId, why: &ServerRefusal) {
        if let Some(s) = self.servers.get_mut(&server) {
            s.answered = Some(now);
            s.is_mute = false;
            s.no_quorum = *why == ServerRefusal::NoQuorum;
        }
    }

    /// Returns the servers to probe now, and whether each is connected, and records the connected
    /// ones as probed. The list is empty until the next probe is due.
    pub(crate) fn take_due_probes(&mut self, now: Time, timeouts: &Timeouts) -> Vec<(NodeId, bool)> {
        if self.probe_due > now {
            return Vec::new();
        }
        let interval = match self.reach {
            ShardReach::NoQuorum => timeouts.heartbeat() * 2,
            ShardReach::Leader { .. } => timeouts.heartbeat(),
            ShardReach::Searching => timeouts.heartbeat() / 4,
        };
        self.probe_due = now + interval;
        // A leader answers a probe only after a majority has confirmed it. Probing it again in the
        // meantime is useless.
        let timeout = timeouts.heartbeat() * 2;
        let mut due = Vec::new();
        for (id, server) in &mut self.servers {
            let waiting = server.probed.is_some_and(|probed| {
                server.answered.is_none_or(|a| a < probed) && now.since(probed) < timeout
            });
            if server.connected && !waiting {
                server.probed = Some(now);
                due.push((*id, true));
            } else if !server.connected {
                due.push((*id, false));
            }
        }
        due
    }

    /// Whether a server without a leader should campaign when this probe reaches it. The preferred
    /// server campaigns at once, the others only if that did not help. In a live shard they are
    /// left to their own timers, which know how long an election takes (P6).
    pub(crate) fn may_campaign(&self, now: Time, server: NodeId, timeouts: &Timeouts) -> bool {
        Some(server) == self.preferred()
            || !self.is_reported_live && now.since(self.search_since) >= timeouts.election()
    }

    /// The server that should campaign first: `hint`, unless that is reported as down. Otherwise it
    /// is the last of the other servers, whose ballot would win if they all campaigned together.
    fn preferred(&self) -> Option<NodeId> {
        let mut choices = std::iter::once(&self.hint).chain(self.servers.keys().rev());
        choices.find(|server| !self.is_out(server)).copied()
    }

    /// Whether a majority is reported as down or cut off, and the search confirms that: no server
    /// that is down is connected, and all that are not cut off have answered that they do not lead.
    fn is_majority_absent(&self) -> bool {
        let agrees = |(id, s): (&NodeId, &ProbedServer)| match self.absent.contains(id) {
            true => !s.connected,
            // A leader that is cut off never answers.
            false => s.answered.is_some() || s.connected && self.cut_off.contains(id),
        };
        let present = self.servers.keys().filter(|server| !self.is_out(server)).count();
        present <= self.servers.len() / 2 && self.servers.iter().all(agrees)
    }

    /// Whether the current search has to end as *no quorum* (T8). This is false once it has ended.
    pub(crate) fn has_search_failed(&self, now: Time, timeouts: &Timeouts) -> bool {
        if self.is_reported_live {
            return false;
        }
        if self.reach == ShardReach::Searching && self.is_majority_absent() {
            return true;
        }
        let waited = now.since(self.search_since);
        let is_unchanged =
            |s: &ProbedServer| s.has_failed || s.no_quorum || s.is_mute && waited >= timeouts.heartbeat();
        if self.reach == ShardReach::Searching && self.was_down && self.servers.values().all(is_unchanged) {
            return true;
        }
        // Followers need this long to notice that their leader is gone and to contact each other.
        if self.reach != ShardReach::Searching || waited < timeouts.election() * 2 {
            return false;
        }
        let negative = |s: &ProbedServer| {
            let silent = now.since(s.answered.unwrap_or(self.search_since)) >= timeouts.unreachable();
            !s.connected || s.no_quorum || silent
        };
        self.servers.values().all(negative) || waited >= timeouts.unreachable() * SEARCH_LIMIT
    }

    /// Whether the current search has to end because most connections have failed, and the other
    /// servers say that they have no majority. No answer of a slow disk is awaited then, so this
    /// takes the `usual` timeouts, and not those that the cluster has stretched (P6).
    pub(crate) fn has_found_dead_majority(&self, now: Time, usual: &Timeouts) -> bool {
        let is_due = self.reach == ShardReach::Searching
            && !self.is_reported_live
            && now.since(self.search_since) >= usual.election() * 2;

        is_due
            && self.servers.values().all(|s| s.has_failed || s.no_quorum)
            && self.servers.values().filter(|s| s.has_failed).count() > self.servers.len() / 2
    }

    /// Whether a search has ended as *no quorum*, and no leader has answered since.
    pub(crate) fn was_down(&self) -> bool {
        self.was_down
    }

    /// When the next probe is due. A known leader needs none before `doubted_from`.
    pub(crate) fn next_probe(&self, doubted_from: Option<Time>) -> Option<Time> {
        match self.leader() {
            Some(_) => doubted_from.map(|from| from.max(self.probe_due)),
            None => Some(self.probe_due),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Returns the milliseconds after which a search fails, if the servers react to it like this.
    fn search(servers: &mut ShardServers, react: impl Fn(&mut ShardServers, Time)) -> u64 {
        let begun = Time(servers.search_since.0 + 60_000_000);
        servers.search(begun, 0);
        let at = |ms: u64| Time(begun.0 + 1000 * ms);
        let has_failed = |ms: &u64| {
            react(servers, at(*ms));
            servers.has_search_failed(at(*ms), &Timeouts::default())
        };
        let ms = (0..).find(has_failed).expect("every search ends");
        servers.give_up();
        ms
    }

    #[test]
    fn a_search_waits_for_slow_servers_only_while_they_may_answer() {
        let is_over = |failed: &[NodeId], without_majority: &[NodeId], ms: u64| {
            let mut servers = ShardServers::new(SERVERS.into_iter(), Time::default());
            for server in SERVERS {
                servers.set_connected(server, !failed.contains(&server));
            }
            for server in without_majority {
                servers.probe_refused(Time::default(), *server, &ServerRefusal::NoQuorum);
            }
            servers.has_found_dead_majority(Time(1000 * ms), &Timeouts::default())
        };

        assert_eq!([599, 600].map(|ms| is_over(&SERVERS, &[], ms)), [false, true]);
        assert!(is_over(&SERVERS[1..], &SERVERS[..1], 600));
        assert!(!is_over(&SERVERS[1..], &[], 600), "P6: the silent server may lead");
        assert!(!is_over(&SERVERS[2..], &SERVERS[..2], 600), "P6: two slow servers may find each other");
    }

    #[test]
    fn a_shard_that_is_still_down_is_refused_as_soon_as_its_servers_show_that() {
        let mut servers = ShardServers::new(SERVERS.into_iter(), Time::default());
        servers.set_connected(SERVERS[0], true);
        let alone = |servers: &mut ShardServers, now| {
            servers.probe_refused(now, SERVERS[0], &ServerRefusal::NoQuorum);
            servers.set_connected(SERVERS[1], false);
            servers.set_connected(SERVERS[2], false);
        };
        assert_eq!([(); 2].map(|()| search(&mut servers, alone)), [600, 0]);
        // Hung servers get the time of a heartbeat.
        assert_eq!([(); 2].map(|()| search(&mut servers, |_, _| {})), [1500, 50]);

        let electing = |servers: &mut ShardServers, now| {
            servers.probe_refused(now, SERVERS[0], &ServerRefusal::NotLeader(None));
            servers.set_connected(SERVERS[2], false);
        };
        assert_eq!(search(&mut servers, electing), 9000, "T8: a server that is back gets a whole search");
        servers.record_leader(0, SERVERS[0], Ballot::default(), Slot::ZERO);
        assert_eq!(search(&mut servers, alone), 600, "T8: the next outage may be a mere election");
    }
}
