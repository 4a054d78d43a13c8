//! A planned crash of the coordinator during the two-phase commit of one row.

use crate::bank::command::{self, Command};
use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId, TxnId};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::{Coordinator, OpAnswer};

/// Follows the requests of one row, to find the moment at which its coordinator dies.
pub struct PlannedCrash {
    /// The tag of the row.
    pub(super) tag: u64,
    /// The only shard that is asked to vote. If this is `None`, all participants are.
    only_shard: Option<ShardId>,
    /// The id of the row's last attempt, once a shard has been asked to vote on it.
    pub(super) id: Option<TxnId>,
    /// The requests that have asked `only_shard`, by server and number.
    requests: Vec<(NodeId, u64)>,
}

impl PlannedCrash {
    /// Plans a crash after the vote of `only_shard`, or else after the votes of all participants.
    pub(crate) fn new(tag: u64, only_shard: Option<ShardId>) -> PlannedCrash {
        PlannedCrash { tag, only_shard, id: None, requests: Vec::new() }
    }

    /// Notes the requests for votes among `sends`, and removes those that the coordinator will not
    /// live to send.
    pub(super) fn screen(
        &mut self,
        coordinator: &Coordinator,
        roster: &Roster,
        sends: &mut Vec<(NodeId, ShardRequest)>,
    ) {
        sends.retain(|(to, request)| {
            let Some(id) = self.id_to_vote_on(coordinator, request) else { return true };
            self.id = Some(id);
            let Some(only_shard) = self.only_shard else { return true };
            self.requests.push((*to, request.number()));
            roster.shard_of(*to) == only_shard
        });
    }

    /// Returns the id of the row, if `request` asks for a vote on it.
    fn id_to_vote_on(&self, coordinator: &Coordinator, request: &ShardRequest) -> Option<TxnId> {
        let ShardRequest::Submit { blocks, .. } = request else { return None };
        let prepares = command::blocks(&blocks.0)
            .flatten()
            .filter(|block| matches!(block, Command::Prepare { .. } | Command::Transaction { .. }));
        // The row runs alone, so its group has no other transaction.
        let mut ranges = prepares.filter_map(|block| block.range());
        ranges
            .find(|range| coordinator.tags_of(*range) == Some(&[self.tag]))
            .map(|range| range.id(range.first))
    }

    /// Whether `response` is the vote of the only shard that is asked.
    pub(super) fn is_only_vote(&self, from: NodeId, response: &ShardResponse) -> bool {
        matches!(response, ShardResponse::Done { request, .. } if self.requests.contains(&(from, *request)))
    }

    /// Whether the votes have decided the row. A row that was refused without a vote leaves its
    /// coordinator alive.
    pub(super) fn is_decided(&self, answers: &[OpAnswer]) -> bool {
        self.id.is_some() && answers.iter().any(|answer| answer.tag == self.tag)
    }
}
