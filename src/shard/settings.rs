//! The identity and configuration of a server, which the parts of its core only read.

use crate::base::config::{Limits, Roster, Timeouts, Topology};
use crate::base::types::{NodeId, ShardId};
use crate::shard::leadership::peer_timeouts::SharedTimeouts;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CoreSettings {
    pub me: NodeId,
    pub shard: ShardId,
    pub topology: Topology,
    /// All clusters of the configuration, the added ones included.
    pub roster: Roster,
    pub limits: Limits,
    pub configured_timeouts: Timeouts,
    /// The timeouts with which this server waits: the configured ones, stretched while servers are
    /// slow (P6).
    pub timeouts: Timeouts,
    /// The configured timeouts, adjusted so that they also suit the connected servers.
    pub shared_timeouts: SharedTimeouts,
}
