//! Notifies the servers and the coordinator of which servers are down, so that they need not
//! discover it through timeouts. The notification only shortens waits: the servers still elect
//! their leaders by themselves.

use super::{CoordinatorCommand, Runner};
use crate::base::exit::CommandError;
use crate::base::types::NodeId;
use crate::net::admin::command::AdminCommand;

impl Runner {
    pub(super) fn announce_absent(&mut self) -> Result<(), CommandError> {
        let mut absent = Vec::new();
        let mut listeners = Vec::new();
        for (server, status) in self.servers.statuses() {
            match status {
                Some(status) if status.failed => absent.push(server),
                Some(status) if status.is_of_older_release() => {}
                Some(_) => listeners.push(server),
                // A process that does not answer the runner may still answer its peers.
                None if !self.servers.are_threads() => {}
                None => absent.push(server),
            }
        }
        // The servers that the coordinator contacts first are notified last: they campaign at once,
        // and peers that have not been notified yet would refuse them.
        listeners.sort_by_key(|server| self.first_choices.contains(server));
        let roster = self.topology().roster();
        for server in listeners {
            let peers: Vec<NodeId> = roster.peers_of(server).filter(|peer| absent.contains(peer)).collect();
            // A server that refuses the notification falls back on its timeouts.
            self.servers.ask(server, AdminCommand::Absent(peers))?;
        }
        self.coordinator.send(CoordinatorCommand::Absent(absent));
        Ok(())
    }
}
