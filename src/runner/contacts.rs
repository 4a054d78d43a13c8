//! Makes the contact servers of a set, which the set file names, the leaders of their clusters.

use super::Runner;
use crate::base::types::NodeId;
use crate::runner::report::{ServerState, Takeover};
use crate::terminal::exit::CommandError;
use crate::transport::admin::command::AdminCommand;

/// The number of attempts to hand over the leadership. A leader abandons a handover after two
/// election timeouts, and a busy machine may need that long.
const ATTEMPTS: u32 = 3;

impl Runner {
    /// Lets each live contact server take over its cluster, if that has another leader. Returns the
    /// handovers, including those that have failed.
    pub(super) fn hand_over_to_contacts(
        &mut self,
        contacts: &[NodeId],
    ) -> Result<Vec<Takeover>, CommandError> {
        let mut takeovers = Vec::new();
        for &contact in contacts {
            if self.servers.state(contact).is_up() {
                takeovers.extend(self.hand_over_to(contact)?);
            }
        }
        Ok(takeovers)
    }

    fn hand_over_to(&mut self, contact: NodeId) -> Result<Option<Takeover>, CommandError> {
        let shard = self.servers.roster().shard_of(contact);
        let mut takeover = None;
        let mut attempts = 0;
        while let Some(leader) = self.servers.leader(shard)? {
            if leader.server == contact {
                return Ok(takeover);
            }
            let obstacle = if self.servers.state(contact) == ServerState::CutOff {
                "the contact server is cut off until `heal`"
            } else if attempts == ATTEMPTS {
                "the contact server was not able to take over in time"
            } else {
                attempts += 1;
                takeover.get_or_insert(Takeover { shard, from: leader.server, to: contact, obstacle: None });
                self.servers.ask(leader.server, AdminCommand::HandOver(contact))?;
                self.leaders.insert(shard, contact);
                self.barrier(true)?;
                continue;
            };
            return Ok(Some(Takeover { shard, from: leader.server, to: contact, obstacle: Some(obstacle) }));
        }
        Ok(None)
    }
}
