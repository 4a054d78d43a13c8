//! Follows the old logs from which a run starts, and checks that a shard does nothing else until it
//! is raised to a level at which it serves (P8).

use crate::bank::command::{self, Command};
use crate::base::types::{Session, ShardId, Slot, TxnId, Value};
use crate::coordinator::message::ShardResponse;
use crate::shard::Shard;
use crate::sim::checks::checker::Checker;

impl Checker {
    /// Appends a value to the log of `shard` that was chosen before the run, or by a tool.
    pub(crate) fn inherit(&mut self, shard: ShardId, value: &Value) {
        let slot = self.decided(shard).next();
        self.allow_old_slots(shard, slot);
        self.decide(shard, slot, value);
    }

    /// Records that the slots of `shard` up to `last` were proposed before the run.
    pub(crate) fn allow_old_slots(&mut self, shard: ShardId, last: Slot) {
        self.logs[shard.index()].last_old_slot = last;
    }

    pub(crate) fn last_session_of(&self, shard: ShardId) -> Session {
        self.logs[shard.index()].bank.sessions().known().last().expect("the shard has opened one")
    }

    pub(crate) fn is_in_doubt(&self, shard: ShardId, id: TxnId) -> bool {
        self.logs[shard.index()].bank.locks().get(&id).is_some()
    }

    /// Checks a value that is about to be applied. Only the founding entry may precede the raise.
    pub(super) fn check_raised(&self, shard: ShardId, slot: Slot, value: &Value) {
        let log = &self.logs[shard.index()];
        if log.bank.rules().can_serve() || slot <= log.last_old_slot {
            return;
        }
        let is_allowed = |block| match block {
            Command::Level { rules, .. } => rules.can_serve(),
            other => matches!(other, Command::MoreSessions | Command::Rejoin { .. }),
        };
        let level = log.bank.rules().level;
        assert!(
            command::blocks(&value.0).flatten().all(is_allowed),
            "P8: {shard} applies new work in slot {slot} at level {level}"
        );
    }
}

/// Checks that a server has answered as a leader only after the raise.
pub(super) fn check_served(server: &Shard, response: &ShardResponse) {
    let is_refusal = matches!(response, ShardResponse::Refused { .. } | ShardResponse::Unsure { .. });
    let rules = server.bank().rules();
    assert!(
        is_refusal || rules.can_serve(),
        "P8: {} answers {response:?} at level {}",
        server.id(),
        rules.level
    );
}
