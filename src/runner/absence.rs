//! Tells the servers and the coordinator who is down, so that they need not find that out through
//! time-outs. The news only shortens waits: the servers still elect their leaders by themselves.

use super::{Ask, Runner};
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
                None => absent.extend(self.servers.are_threads().then_some(server)),
            }
        }
        // These campaign as soon as they know, and peers that do not know yet would refuse them.
        listeners.sort_by_key(|server| self.first_choices.contains(server));
        let roster = self.topology().roster();
        for server in listeners {
            let peers: Vec<NodeId> = roster.peers_of(server).filter(|peer| absent.contains(peer)).collect();
            // A server that refuses the news has its time-outs.
            self.servers.ask(server, AdminCommand::Absent(peers))?;
        }
        self.client.send(Ask::Absent(absent));
        Ok(())
    }
}
