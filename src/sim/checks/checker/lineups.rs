//! Follows the steps by which the servers of a cluster change, and checks who counts in which slot
//! (M1 to M3). Only the decided values say so. No server is asked.

use std::collections::BTreeSet;

use crate::bank::command;
use crate::base::config::rules::LINEUP_LEVEL;
use crate::base::config::{Lineup, Lineups, Roster};
use crate::base::types::{NodeId, ShardId, Slot, Value};
use crate::shard::Shard;
use crate::sim::checks::acceptances::Epoch;
use crate::sim::checks::checker::Checker;

/// A lineup that has taken effect.
#[derive(Clone)]
pub(crate) struct DecidedStep {
    pub shard: ShardId,
    pub slot: Slot,
    pub before: Lineup,
    pub after: Lineup,
}

impl Checker {
    /// The servers of the bank after all decided slots.
    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The steps of all clusters, in the order of their decision.
    pub(crate) fn steps(&self) -> &[DecidedStep] {
        &self.steps
    }

    pub(crate) fn epochs(&self, shard: ShardId) -> &[Epoch] {
        self.acceptances.epochs(shard)
    }

    /// The servers that decide the next slot.
    pub(crate) fn members(&self, shard: ShardId) -> &BTreeSet<NodeId> {
        &self.epochs(shard).last().expect("a cluster has a first epoch").members
    }

    /// Whether the rules of a shard let its servers change.
    pub(crate) fn allows_changes(&self, shard: ShardId) -> bool {
        self.logs[shard.index()].bank.rules().level >= LINEUP_LEVEL
    }

    /// Applies the lineups in a decided value.
    pub(super) fn follow_lineups(&mut self, shard: ShardId, slot: Slot, value: &Value) {
        for after in command::lineups(value) {
            let before = self.roster.lineup(shard);
            if after.version != before.version + 1 {
                continue;
            }

            let is_switch = after.members != before.members;
            let announced = &(&before.members | &before.joining) - &before.leaving;
            assert!(
                after.epoch == before.epoch + u32::from(is_switch)
                    && (!is_switch || after.members == announced),
                "M3: {shard} goes from the lineup {before} to {after}"
            );
            for server in after.members.difference(&before.members) {
                assert!(self.acceptances.was_admitted(*server), "M4: {server} is a member without a disk");
            }

            let others = self.roster.lineups().iter().map(|(shard, lineup)| (shard, lineup.clone()));
            self.roster =
                self.roster.with_lineups(Lineups::from_iter(others.chain([(shard, after.clone())])));
            self.acceptances.follow_step(&self.roster, shard, slot);
            self.steps.push(DecidedStep { shard, slot, before, after });
        }
    }

    /// Checks the epoch of a server whose records are durable. `was_damaged` says that its log may
    /// have lost a switch.
    pub(crate) fn check_epoch(&self, server: &Shard, was_damaged: bool) {
        let me = server.id();
        let replica = server.replica();
        let decided = replica.decided();
        let epochs = self.epochs(server.shard());
        let reached = epochs.iter().rposition(|epoch| epoch.start <= decided).expect("one starts at zero");
        let promised = replica.promised();

        assert!(
            replica.lineup().members == epochs[reached].members,
            "M1: {me} counts the members of {} after slot {decided}",
            replica.lineup()
        );
        assert!(
            !replica.is_leader() || promised.epoch() as usize == reached,
            "M2: {me} leads in {promised} after slot {decided}, where epoch {reached} has begun"
        );
        assert!(
            promised.epoch() as usize <= reached || was_damaged,
            "M3: {me} has promised {promised}, and knows only epoch {reached}"
        );
    }
}
