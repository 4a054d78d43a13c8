//! The background of a trace: the steps that carry no transaction, but explain the rows during
//! which they happen. These are elections, failures, and the search for a leader.

use std::collections::BTreeSet;

use super::recorder::{Actor, TraceEvent, TraceEventKind};
use super::step::{Role, RowStep, TraceStep};
use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardResponse;
use crate::paxos::{self, Message};

/// A time in which a server was down, or led its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ServerSpan {
    pub server: NodeId,
    pub from: Time,
    pub until: Option<Time>,
}

impl ServerSpan {
    fn since_beginning(server: &NodeId) -> ServerSpan {
        ServerSpan { server: *server, from: Time::default(), until: None }
    }
}

/// Returns the times in which servers thought that they led, in the order of their elections.
/// `leaders` lists those that did when the recording began.
pub(crate) fn terms(events: &[TraceEvent], leaders: &[NodeId]) -> Vec<ServerSpan> {
    let mut terms = Vec::from_iter(leaders.iter().map(ServerSpan::since_beginning));
    for event in events {
        let Actor::Server(server) = event.actor else { continue };
        match event.what {
            TraceEventKind::Paxos(paxos::Event::Leading { .. }) => {
                terms.push(ServerSpan { server, from: event.at, until: None });
            }
            TraceEventKind::Paxos(paxos::Event::LostLeadership { .. }) | TraceEventKind::Down => {
                for term in terms.iter_mut().filter(|term| term.server == server) {
                    term.until.get_or_insert(event.at);
                }
            }
            _ => {}
        }
    }
    terms
}

/// Collects the background steps of a recording, in chronological order.
pub(crate) struct Background {
    roster: Roster,
    /// The steps of elections, failures, recoveries and catching up.
    changes: Vec<RowStep>,
    outages: Vec<ServerSpan>,
    /// The last pre-vote or heartbeat that each server sent to each peer, by sender and receiver.
    calls: VecMap<(NodeId, NodeId), RowStep>,
    /// The searches that have found no leader yet, by the searching coordinator and the probed
    /// server.
    searches: VecMap<(Actor, NodeId), LeaderSearch>,
}

#[derive(Default)]
struct LeaderSearch {
    /// The request number and the step index of the last probe.
    probe: Option<(u64, usize)>,
    /// The steps of the last refused probe: the server's preceding pre-votes or heartbeats, the
    /// probe, and the refusal.
    refusal: Vec<RowStep>,
}

fn part(step: usize, role: Role) -> RowStep {
    RowStep { step, role, act: None }
}

impl Background {
    /// `down` lists the servers that were down when the recording began.
    pub(crate) fn new(roster: Roster, down: &[NodeId]) -> Background {
        let outages = down.iter().map(ServerSpan::since_beginning).collect();
        Background { roster, changes: Vec::new(), outages, calls: VecMap::new(), searches: VecMap::new() }
    }

    pub(crate) fn into_outages(self) -> Vec<ServerSpan> {
        self.outages
    }

    pub(crate) fn add(&mut self, step: usize, role: Role) {
        self.changes.push(part(step, role));
    }

    /// Records that a server is down, or is back. Returns whether this changes its state: the crash
    /// of a disconnected server, for example, changes nothing for the others.
    pub(crate) fn set_down(&mut self, at: Time, server: NodeId, is_down: bool) -> bool {
        let open = self.outages.iter_mut().find(|outage| outage.server == server && outage.until.is_none());
        match (is_down, open) {
            (true, None) => self.outages.push(ServerSpan { server, from: at, until: None }),
            (false, Some(outage)) => outage.until = Some(at),
            _ => return false,
        }
        true
    }

    pub(crate) fn peer_sent(&mut self, from: NodeId, to: NodeId, step: usize, message: &Message) {
        let role = match message {
            Message::PreVote(_) => Role::PreVote,
            Message::PreVoteReply(_) => Role::PreVoteReply,
            Message::Prepare(_) => Role::Prepare,
            Message::Promise(_) => Role::Promise,
            Message::Refuse(_) => Role::Refuse,
            Message::Resign { .. } => Role::Resign,
            Message::Heartbeat(_) => Role::Heartbeat,
            Message::Accept(m) if m.decided >= m.first => Role::CatchUp,
            Message::Entries(_) | Message::Snapshot(_) => Role::CatchUp,
            _ => return,
        };
        if matches!(role, Role::PreVote | Role::Heartbeat) {
            self.calls.insert((from, to), part(step, role));
        }
        if role != Role::Heartbeat {
            self.add(step, role);
        }
    }

    pub(crate) fn probe_sent(&mut self, from: Actor, server: NodeId, request: u64, step: usize) {
        self.searches.entry((from, server)).or_default().probe = Some((request, step));
    }

    /// Records a response if it refuses the last probe. A response from a leader instead ends the
    /// coordinator's searches in that cluster.
    pub(crate) fn response_sent(&mut self, server: NodeId, to: Actor, step: usize, response: &ShardResponse) {
        let peers = self.roster.cluster_of(server);
        if let ShardResponse::Leading { .. } = response {
            for peer in peers {
                self.searches.remove(&(to, peer));
            }
            return;
        }
        let Some(search) = self.searches.get_mut(&(to, server)) else { return };
        let Some((_, probe)) = search.probe.filter(|(request, _)| *request == response.number()) else {
            return;
        };
        let calls = peers.filter_map(|peer| self.calls.get(&(server, peer)).copied());
        search.refusal = calls.chain([part(probe, Role::Probe), part(step, Role::of(response))]).collect();
    }

    /// Returns the steps from which `coordinator` has so far concluded that `shard` has no
    /// majority: for each server, its last refusal, or else the probe that it has not answered.
    pub(crate) fn failed_search(&self, coordinator: Actor, shard: ShardId) -> Vec<RowStep> {
        let searches = self.roster.servers_of(shard).filter_map(|s| self.searches.get(&(coordinator, s)));
        let steps = |search: &LeaderSearch| match search.probe {
            Some((_, probe)) if search.refusal.is_empty() => vec![part(probe, Role::Probe)],
            _ => search.refusal.clone(),
        };
        searches.flat_map(steps).collect()
    }

    /// Returns the background steps from `from` to `until`, inclusive, except for those of searches
    /// for a leader.
    pub(crate) fn between(&self, steps: &[TraceStep], from: Time, until: Time) -> &[RowStep] {
        let first = self.changes.partition_point(|part| steps[part.step].at < from);
        let count = self.changes[first..].partition_point(|part| steps[part.step].at <= until);
        &self.changes[first..first + count]
    }

    /// Whether a background step is relevant to a transaction with the given `coordinator` and
    /// `shards`. Pre-votes are not, because they change nothing. Neither are the messages with
    /// slots, because a transaction has its own.
    pub(crate) fn concerns(
        &self,
        step: &TraceStep,
        role: Role,
        coordinator: Actor,
        shards: &BTreeSet<ShardId>,
    ) -> bool {
        match (step.from, role) {
            (
                _,
                Role::PreVote
                | Role::PreVoteReply
                | Role::CatchUp
                | Role::AcceptAdopted
                | Role::AcceptedAdopted,
            ) => false,
            (Actor::Server(server), _) => shards.contains(&self.roster.shard_of(server)),
            (actor, _) => actor == coordinator && role == Role::Down,
        }
    }
}
