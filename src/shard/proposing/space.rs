//! Refuses requests that the cluster has no disk space for, before they are proposed.

use crate::bank::command::{self, Command};
use crate::base::config::Limits;
use crate::base::config::limits::RECORD_BYTES;
use crate::base::types::{Time, Value};
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::paxos::Replica;
use crate::paxos::disk_space::record_bytes;
use crate::shard::proposing::requests::{ProposalQueue, ResponseTarget};
use crate::shard::{Input, Output, PeerMessage, Shard};

impl Input {
    /// Returns the maximum number of bytes that this input can make a server write.
    pub(crate) fn space_demand(&self, limits: &Limits) -> u64 {
        let all = |values: &mut dyn Iterator<Item = &Value>| values.map(record_bytes).sum();
        match self {
            Input::Peer { message: PeerMessage::Paxos(message), .. } => all(&mut message.values()),
            Input::Request { request: ShardRequest::Submit { blocks, .. }, .. } => record_bytes(blocks),
            Input::Remote(input) => Shard::remote_space_demand(input, limits),
            Input::Users(records) => space_for_own_blocks(size_of::<u64>() + records.bytes(), 1),
            _ => 0,
        }
    }
}

/// Returns the maximum log space that the leader needs for blocks of its own. `blocks` is their
/// number, and `bytes` is the total size of their bodies.
pub(in crate::shard) fn space_for_own_blocks(bytes: usize, blocks: usize) -> u64 {
    (bytes + blocks * command::HEADER) as u64 + blocks as u64 * RECORD_BYTES
}

/// The urgency with which a request needs space, in increasing order. The reserve of a full log
/// runs out for one urgency after the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The request starts transactions, or only advances the time.
    NewWork,
    /// The request raises the shard's time, so that the history of named accounts can be read.
    Reading,
    /// The request freezes an account or changes its limit.
    Restriction,
    /// The request frees locks or space, or is small and keeps the cluster usable: it maintains
    /// sessions, readmits a server, or changes the rules or the users.
    Release,
}

/// Returns the urgency of a request, which is that of its least urgent block.
fn urgency(blocks: &Value) -> Urgency {
    let of_block = |block: Command<'_>| match block {
        _ if block.is_restriction() => Urgency::Restriction,
        Command::Raise(_) => Urgency::Reading,
        Command::Outcome { .. }
        | Command::Fence { .. }
        | Command::Guards(_)
        | Command::Open { .. }
        | Command::Touch { .. }
        | Command::Mark { .. }
        | Command::Close { .. }
        | Command::Expire { .. }
        | Command::MoreSessions
        | Command::Rejoin { .. }
        | Command::Level { .. }
        | Command::Users(_) => Urgency::Release,
        _ => Urgency::NewWork,
    };
    command::blocks(&blocks.0).flatten().map(of_block).min().unwrap_or(Urgency::Release)
}

/// Removes the requests for which there is no space, and returns their refusals. Such a request is
/// never proposed, so its refusal is definite: it has no effect (T8).
pub(crate) fn refuse_for_space(
    now: Time,
    queue: &mut ProposalQueue,
    replica: &Replica,
    reserve: u64,
    out: &Output,
) -> Vec<(ResponseTarget, ShardResponse)> {
    let Some(space) = replica.space_to_propose(now, &out.paxos) else { return Vec::new() };
    let mut spent = 0;
    queue.refuse(|queued| {
        let cost = record_bytes(&queued.blocks);
        // The last request that finds space may use part of the reserve.
        let is_allowed = spent < space.new_work
            || match urgency(&queued.blocks) {
                Urgency::NewWork => false,
                Urgency::Reading => spent + cost + reserve / 4 <= space.shared,
                Urgency::Restriction => spent + cost + reserve / 6 <= space.shared,
                Urgency::Release => true,
            };
        if is_allowed && spent + cost <= space.total {
            spent += cost;
            return None;
        }
        // A server with space will lead soon.
        let busy = space.transfers_leadership && spent >= space.new_work;
        Some(if busy { ServerRefusal::Busy } else { ServerRefusal::StorageFull })
    })
}
