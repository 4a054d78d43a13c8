//! The points at which the core of a server lets its accounts have a say.
//!
//! Paxos, two-phase commit and numbered accounts need nothing outside the log. Named accounts need
//! more: a wall clock, files with their history, and a copy of those when a shard splits. The
//! folder `named` does that work behind this trait. Only its reads bypass it, in `reads`.

use crate::bank::Effects;
use crate::bank::command::Size;
use crate::base::config::Limits;
use crate::base::types::{NodeId, Slot, Time};
use crate::shard::Output;
use crate::shard::leadership::Role;
use crate::shard::proposing::requests::{KeySearch, Requester};
use crate::two_phase;
use crate::two_phase::message::{Refusal, Request};

pub(super) trait Hooks {
    /// The part of the bank's state that [`Hooks::after_slot`] compares.
    type Before;

    fn before_slot(&self) -> Self::Before;

    /// The bank has applied a slot.
    fn after_slot(&mut self, before: Self::Before, effects: &Effects);

    /// A snapshot has replaced the bank. The state before it was confirmed up to this slot.
    fn after_install(&mut self, confirmed: Slot);

    /// How far a majority has synced the bank's [events](crate::bank::Bank::events_end). A snapshot
    /// waits for those that it covers (J2).
    fn synced_events(&self) -> u64;

    /// Serves a request that needs no leader. Returns `None` for any other.
    fn serve_without_leader(
        &mut self,
        now: Time,
        from: Requester,
        request: &Request,
    ) -> Option<Result<(), Refusal>>;

    /// Takes an input from another cluster, or returns it if the recoverer needs it.
    fn take_remote(&mut self, now: Time, input: two_phase::Input) -> Option<two_phase::Input>;

    /// The most bytes that such an input can make a server write.
    fn remote_demand(input: &two_phase::Input, limits: &Limits) -> u64;

    /// The search for old keys that a request has to wait for, if any (J3).
    fn key_search(&self, size: &Size) -> Option<KeySearch>;

    /// The wall time for the slots of this turn, if this server leads and knows it (L4).
    fn wall_time(&self) -> Option<u64>;

    /// Why another server would be a better leader, if one would.
    fn reason_to_step_down(&self, now: Time) -> Option<&'static str>;

    /// Whether a peer is fit to follow this leader.
    fn prefers_successor(&self, now: Time, peer: NodeId) -> bool;

    /// Reports to the peers and proposes blocks of its own, before a leader closes its batch.
    fn before_proposing(&mut self, now: Time, role: Role, out: &mut Output);

    /// All slots of a turn are applied.
    fn after_turn(&mut self, now: Time);
}
