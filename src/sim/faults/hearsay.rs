//! Tells servers and coordinators what an operator believes about the bank, which may be outdated
//! or wrong. No safety rule depends on such a report.

use crate::base::types::NodeId;
use crate::sim::chaos::Simulation;
use crate::sim::coverage::Seen;
use crate::{coordinator, shard};

impl Simulation {
    pub(super) fn spread_hearsay(&mut self) {
        if self.plan.swarm.hearsay == 0 || !self.chance(self.plan.swarm.hearsay) {
            return;
        }
        let Some(client) = self.any_client() else { return };

        match self.below(4) {
            0 => self.tell_absence(),
            1 => {
                let absent = self.draw_absent();
                self.world.note(|| format!("K{client} is told that {absent:?} are down"));
                self.world.pass_to_client(client, coordinator::Input::Absent(absent));
            }
            2 => {
                let leader = self.any_leader();
                self.world.note(|| format!("K{client} assumes that {leader} leads"));
                self.world.coverage.see(Seen::LeaderAssumed);
                self.world.pass_to_client(client, coordinator::Input::AssumeLeader(leader));
            }
            _ => self.world.pass_to_client(client, coordinator::Input::EndAssumptions),
        }
    }

    /// Returns the servers that are down. Half of the lists also name one that may be up.
    fn draw_absent(&mut self) -> Vec<NodeId> {
        let slandered = self.chance(500).then(|| self.any_server());
        let servers = self.world.servers.values();
        servers
            .filter(|server| !server.is_up() || Some(server.id) == slandered)
            .map(|server| server.id)
            .collect()
    }

    /// Sends the report to most of the servers that are up.
    fn tell_absence(&mut self) {
        let absent = self.draw_absent();
        self.world.note(|| format!("servers are told that {absent:?} are down"));
        let is_false = absent.iter().any(|id| self.world.servers[id].is_up());
        self.world.coverage.see_if(is_false, Seen::FalselyAbsent);

        for id in self.world.roster().servers() {
            if self.world.servers[&id].is_up() && self.chance(800) {
                self.world.push(id, shard::Input::Absent(absent.clone()));
            }
        }
    }

    /// Withdraws what the coordinators were told. Servers correct themselves.
    pub(crate) fn end_hearsay(&mut self) {
        if self.plan.swarm.hearsay == 0 {
            return;
        }
        for client in Vec::from_iter(self.world.clients.keys().copied()) {
            self.world.pass_to_client(client, coordinator::Input::Absent(Vec::new()));
            self.world.pass_to_client(client, coordinator::Input::EndAssumptions);
        }
    }
}
