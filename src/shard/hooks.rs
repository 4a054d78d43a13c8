//! The points at which the core of a server calls code that is specific to a kind of account.
//!
//! Paxos, two-phase commit and numbered accounts need nothing outside the log. Named accounts need
//! more: a wall clock, the files of their journal, and a copy of these files when a shard splits.
//! The module `named` implements this trait to do that work. Their reads bypass the trait, and so
//! do their inputs, messages and deadlines: `reads` and `Shard` call `named` directly for those.

use crate::bank::SlotEffects;
use crate::bank::command::ValueStats;
use crate::base::config::Limits;
use crate::base::types::{NodeId, Slot, Time};
use crate::shard::Output;
use crate::shard::leadership::LeaderStatus;
use crate::shard::proposing::requests::{KeySearch, ResponseTarget};
use crate::two_phase;
use crate::two_phase::message::{ServerRefusal, ShardRequest};

pub(super) trait Hooks {
    /// The part of the bank's state before a slot that [`Hooks::after_slot`] compares with the
    /// state after the slot.
    type Before;

    fn before_slot(&self) -> Self::Before;

    /// Called after the bank has applied a slot.
    fn after_slot(&mut self, before: Self::Before, effects: &SlotEffects);

    /// Called after a snapshot has replaced the bank. The replaced state was confirmed up to the
    /// slot `confirmed`.
    fn after_install(&mut self, confirmed: Slot);

    /// Returns the journal position up to which a majority has synced the bank's
    /// [events](crate::bank::Bank::events_end). A snapshot waits until the events that it covers
    /// are synced (J2).
    fn synced_events(&self) -> u64;

    /// Serves or refuses a request that needs no leader. Returns `None` for any other request.
    fn serve_without_leader(
        &mut self,
        now: Time,
        from: ResponseTarget,
        request: &ShardRequest,
    ) -> Option<Result<(), ServerRefusal>>;

    /// Consumes an input from another cluster, or returns the input if it is meant for the
    /// recoverer.
    fn take_remote(&mut self, now: Time, input: two_phase::Input) -> Option<two_phase::Input>;

    /// Returns the maximum number of bytes that `input`, from another cluster, can make a server
    /// write.
    fn remote_space_demand(input: &two_phase::Input, limits: &Limits) -> u64;

    /// Returns the search for old idempotency keys that a request has to wait for, if any (J3).
    fn key_search(&self, size: &ValueStats) -> Option<KeySearch>;

    /// The wall time for the slots of this turn, if this server leads and knows it (L4).
    fn wall_time(&self) -> Option<u64>;

    /// Returns the reason why another server would be a better leader, if there is one.
    fn reason_to_step_down(&self, now: Time) -> Option<&'static str>;

    /// Whether `peer` is a suitable successor to this leader.
    fn prefers_successor(&self, now: Time, peer: NodeId) -> bool;

    /// Called on every server at the end of a turn, before a leader closes its batch. Sends reports
    /// to the peers, and queues a leader's own blocks.
    fn before_proposing(&mut self, now: Time, role: LeaderStatus, out: &mut Output);

    /// Called after all slots of a turn have been applied.
    fn after_turn(&mut self, now: Time);
}
