//! Changes of a cluster's servers in the simulated world: the operator's request, the machines that
//! join, and the way in which the news spreads.
//!
//! A real server sends its lineups to whoever has dialled it, on each new connection and after each
//! change. Here a message to a server stands for a connection, because links between servers have
//! none. Configuration files may be of any earlier version.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::{AddressBook, Amendment, Lineup, Lineups, Roster, Stage};
use crate::base::types::{NodeId, Origin, ShardId, Time};
use crate::coordinator;
use crate::shard::Input;
use crate::sim::checks::checker::lineups::DecidedStep;
use crate::sim::coverage::Seen;
use crate::sim::faults::power::StopCause;
use crate::sim::stage::Topic;
use crate::sim::world::World;
use crate::sim::world::clock::SimClock;
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::world::schedule::WorldEvent;
use crate::sim::world::server::SimServer;

/// The time after which an operator repeats a request that has not taken effect.
const REPEAT_AFTER: Duration = Duration::from_millis(100);

/// An operator's step that is not decided yet.
#[derive(Clone)]
struct Request {
    shard: ShardId,
    version: u64,
    amendment: Amendment,
}

pub(crate) struct Changes {
    /// The versions of the configuration file: the first one, and one for each decided step.
    files: Vec<Roster>,
    /// Lists every machine under its cluster, even before its announcement and after its release.
    machines: Roster,
    request: Option<Request>,
}

impl Changes {
    pub(crate) fn new(roster: Roster) -> Changes {
        Changes { files: vec![roster.clone()], machines: roster, request: None }
    }

    pub(crate) fn latest_file(&self) -> usize {
        self.files.len() - 1
    }
}

/// Returns the announcement that the `leaving` servers go, and that `count` new ones join. These
/// get the numbers after those in `machines`.
pub(crate) fn announcement(machines: &Roster, count: usize, leaving: BTreeSet<NodeId>) -> Amendment {
    let joining = (machines.last_server().0 + 1..).map(NodeId).take(count).collect();
    Amendment::Announce { joining, leaving, addresses: AddressBook::new() }
}

/// Returns a roster that also lists the `added` servers under `shard`.
pub(crate) fn with_machines(machines: &Roster, shard: ShardId, added: &BTreeSet<NodeId>) -> Roster {
    let own = Lineup::founding(machines.servers_of(shard).chain(added.iter().copied()));
    let others = machines.lineups().iter().map(|(shard, lineup)| (shard, lineup.clone()));
    machines.with_lineups(Lineups::from_iter(others.chain([(shard, own)])))
}

impl World {
    /// The servers of the bank after all decided slots.
    pub fn roster(&self) -> Roster {
        self.checker.roster().clone()
    }

    /// Like [`World::roster`], with the servers that are retired or not announced yet.
    pub(crate) fn machines(&self) -> &Roster {
        &self.changes.machines
    }

    /// Whether any cluster has ever announced a change.
    pub(crate) fn has_changed(&self) -> bool {
        !self.checker.steps().is_empty()
    }

    /// The cluster whose change is requested or in progress. There is only one at a time.
    pub(crate) fn changing_cluster(&self) -> Option<ShardId> {
        let mut lineups = self.checker.roster().lineups().iter();
        let unsettled = lineups.find(|(_, lineup)| lineup.stage() != Stage::Settled).map(|(shard, _)| shard);
        unsettled.or(self.changes.request.as_ref().map(|request| request.shard))
    }

    /// Whether an operator's step has yet to take effect.
    pub(crate) fn has_request(&self) -> bool {
        self.changes.request.is_some()
    }

    /// Returns the sets of servers of which `shard` may still need a majority: its members, those
    /// after the planned switch, and those before the last one until the new ones have taken over.
    pub(crate) fn electorates(&self, shard: ShardId) -> Vec<BTreeSet<NodeId>> {
        let lineup = self.checker.roster().lineup(shard);
        let request = self.changes.request.as_ref().filter(|request| request.shard == shard);
        let requested = request.and_then(|request| lineup.amended(&request.amendment));

        let mut all = vec![lineup.members.clone(), lineup.future_members()];
        all.extend(requested.map(|lineup| lineup.future_members()));
        if let [.., before, last] = self.checker.epochs(shard)
            && (lineup.stage() == Stage::Switched || last.start == self.checker.decided(shard))
        {
            all.push(before.members.clone());
        }
        all.dedup();
        all
    }

    // ---- the operator --------------------------------------------------------------------------

    /// Asks a cluster for a step, again and again until it has taken one. New servers get empty
    /// disks now, and start once they are announced.
    pub(crate) fn request_step(&mut self, shard: ShardId, amendment: Amendment) {
        self.note(|| format!("{shard} gets the order: {amendment:?}"));
        if let Amendment::Announce { joining, .. } = &amendment {
            self.changes.machines = with_machines(&self.changes.machines, shard, joining);
            for id in joining {
                self.add_machine(shard, *id);
            }
        }
        if let Some(stage) = &mut self.stage {
            stage.roster = self.changes.machines.clone();
        }

        let version = self.checker.roster().version_of(shard);
        self.changes.request = Some(Request { shard, version, amendment });
        self.repeat_request();
    }

    pub(super) fn repeat_request(&mut self) {
        let Some(Request { shard, version, amendment }) = self.changes.request.clone() else { return };
        for id in self.checker.roster().servers_of(shard) {
            if self.servers[&id].is_up() && self.servers[&id].leads() {
                self.push(id, Input::Amend { version, amendment: amendment.clone() });
            }
        }
        self.schedule(self.now + REPEAT_AFTER, WorldEvent::RepeatRequest);
    }

    fn add_machine(&mut self, shard: ShardId, id: NodeId) {
        let shown = if self.options.odd_clocks { self.rng.below(1 << 40) } else { 0 };
        let member = self.checker.members(shard).first().expect("a cluster has members");
        let server = SimServer {
            wall_clock: self.servers[member].wall_clock,
            ..SimServer::new(id, SimClock::new(Time(shown)))
        };
        self.servers.insert(id, server);

        let origin = if self.rng.one_in(2) { Origin::Replacement } else { Origin::Provisional };
        self.insert_disk(id, origin);
    }

    /// Starts an announced server for the first time, unless something else has.
    pub(super) fn join(&mut self, id: NodeId) {
        let server = &self.servers[&id];
        if server.running.is_none() && !server.lost && self.checker.roster().has_server(id) {
            self.start(id);
        }
    }

    /// Acts on the steps that the checker has newly found to be decided.
    pub(crate) fn follow_steps(&mut self) {
        while let Some(step) = self.checker.steps().get(self.changes.latest_file()).cloned() {
            let DecidedStep { shard, slot, before, after } = &step;
            self.note(|| format!("{shard} has the lineup {after} after slot {slot}"));
            self.changes.request.take_if(|request| request.shard == *shard);

            let mut file = self.changes.files[self.changes.latest_file()].clone();
            file.learn(&Lineups::of(*shard, after.clone()));
            self.changes.files.push(file);
            for id in after.joining.difference(&before.joining) {
                self.server(*id).file = self.changes.latest_file();
                self.schedule(self.now, WorldEvent::Join(*id));
            }

            self.check_copies(&step);
            self.see_step(&step);
        }
    }

    fn see_step(&mut self, DecidedStep { before, after, .. }: &DecidedStep) {
        let is_dead = |id: &NodeId| !self.servers[id].is_up();
        let situation = match (before.members.len(), after.members.len()) {
            _ if after.stage() == Stage::Announced => return,
            _ if before.stage() == Stage::Switched => Seen::Released,
            _ if before.epoch == after.epoch => Seen::ChangeCancelled,
            (1, 2..) => Seen::GrownFromOne,
            (2.., 1) => Seen::ShrunkToOne,
            (old, new) if old < new => Seen::ClusterGrown,
            (old, new) if old > new => Seen::ClusterShrunk,
            _ if after.leaving.iter().all(is_dead) => Seen::DeadServerSwapped,
            _ => Seen::LiveServerSwapped,
        };
        self.coverage.see(situation);
        self.coverage.see_if(after.epoch > before.epoch.max(2), Seen::ThirdSwitch);
    }

    // ---- configuration files -------------------------------------------------------------------

    /// Returns the roster with which a server starts. Its file is brought up to date before half of
    /// its starts, unless the server has retired.
    pub(crate) fn server_file(&mut self, id: NodeId) -> Roster {
        let latest = self.changes.latest_file();
        if self.servers[&id].file < latest {
            let is_retired = self.checker.roster().is_retired(id);
            if !is_retired && (self.stage.is_some() || self.rng.one_in(2)) {
                self.server(id).file = latest;
            } else {
                self.coverage.see(if is_retired { Seen::RetiredServerStarted } else { Seen::OldFileUsed });
            }
        }
        self.changes.files[self.servers[&id].file].clone()
    }

    /// Returns the roster with which a coordinator starts.
    pub(super) fn client_file(&mut self) -> Roster {
        let latest = self.changes.latest_file() as u64;
        let version = if latest == 0 || self.stage.is_some() { latest } else { self.rng.below(latest + 1) };
        self.changes.files[version as usize].clone()
    }

    /// Gives the latest file to everybody who knows no running server of some cluster. All others
    /// have to learn the news by themselves.
    pub(crate) fn help_stranded(&mut self) {
        if !self.has_changed() {
            return;
        }

        let roster = self.roster();
        let clients = self.clients.keys().map(|id| Endpoint::Client(*id));
        for endpoint in Vec::from_iter(roster.servers().map(Endpoint::Server).chain(clients)) {
            let Some(known) = self.roster_of(endpoint) else { continue };
            let is_reached = |id: NodeId| {
                Endpoint::Server(id) != endpoint && roster.has_server(id) && self.servers[&id].is_up()
            };
            let is_lost = |shard| {
                known.version_of(shard) < roster.version_of(shard) && !known.servers_of(shard).any(is_reached)
            };
            if roster.shards().any(is_lost) {
                self.note(|| format!("{endpoint} gets the latest file"));
                self.receive_lineups(endpoint, roster.lineups().clone());
            }
        }
    }

    // ---- the news ------------------------------------------------------------------------------

    /// The servers that a running server or a coordinator knows.
    fn roster_of(&self, endpoint: Endpoint) -> Option<&Roster> {
        match endpoint {
            Endpoint::Server(id) => Some(self.servers[&id].running_if_up()?.shard.roster()),
            Endpoint::Client(id) => Some(&self.clients.get(&id)?.roster),
        }
    }

    pub(super) fn receive_lineups(&mut self, to: Endpoint, lineups: Lineups) {
        match to {
            Endpoint::Server(id) => self.push(id, Input::Lineups(lineups)),
            Endpoint::Client(id) => {
                self.clients.entry(id).and_modify(|client| _ = client.roster.learn(&lineups));
                self.pass_to_client(id, coordinator::Input::Lineups(lineups));
            }
        }
    }

    /// Sends the lineups of a server to somebody who has dialled it, if they are news there.
    fn send_lineups(&mut self, id: NodeId, to: Endpoint) {
        let from = Endpoint::Server(id);
        let Some(own) = self.roster_of(from) else { return };
        let Some(other) = self.roster_of(to) else { return };

        if other.clone().learn(own.lineups()) {
            let packet = Packet::Lineups(own.lineups().clone());
            self.send(self.now, from, to, packet);
        }
    }

    /// Lets a server answer somebody who dials it. Returns false for a server that it has never
    /// heard of. A retired one gets no news, but its old connections may still deliver.
    pub(super) fn greet(&mut self, id: NodeId, from: Endpoint) -> bool {
        if let Endpoint::Server(other) = from
            && let Some(roster) = self.roster_of(Endpoint::Server(id))
            && !roster.has_server(other)
        {
            return roster.is_retired(other);
        }
        self.send_lineups(id, from);
        true
    }

    /// Passes on what a server has learned in its turn, and stops the server if it has retired.
    pub(super) fn spread_lineups(&mut self, id: NodeId) {
        let server = &self.servers[&id];
        let Some(roster) = server.running.as_ref().map(|running| running.shard.roster()) else { return };
        if *roster.lineups() == server.announced {
            return;
        }

        let has_dialled = |other: &NodeId| {
            let known = self.roster_of(Endpoint::Server(*other)).filter(|known| known.has_server(id));
            known.is_some_and(|known| self.options.rollout.has_witnesses() || known.same_cluster(*other, id))
        };
        let servers = self.servers.keys().copied().filter(has_dialled).map(Endpoint::Server);
        let listeners = BTreeSet::from_iter(servers.chain(server.clients.values().copied()));
        let is_retired = roster.is_retired(id);
        self.server(id).announced = roster.lineups().clone();
        for listener in listeners {
            self.send_lineups(id, listener);
        }

        if is_retired {
            self.coverage.see(Seen::RetiredServerStopped);
            if let Some(stage) = &mut self.stage {
                stage.tell(self.now, Topic::Protocol, format!("{id} learns that it has retired, and stops"));
            }
            self.stop(id, StopCause::ProcessDies);
        }
    }
}
