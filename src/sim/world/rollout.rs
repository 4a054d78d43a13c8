//! The settings with which each server starts. They may differ between servers, and change during a
//! run, as in a rolling restart.

use std::collections::BTreeSet;

use crate::base::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
use crate::base::config::{Limits, Locks, Timeouts};
use crate::base::types::{NodeId, Time};
use crate::sim::workload::SplitMix64;

/// By default, every server has the same configuration, holds no level, and is no witness.
#[derive(Clone, Default, Debug)]
pub struct Rollout {
    /// The servers that at first hold the lowest level at which a shard serves.
    holding: BTreeSet<NodeId>,
    /// From this time on, servers start without their hold.
    upgrade_at: Time,
    /// A server that is down at first, so that its peers do not know its level.
    late: Option<NodeId>,
    /// The kind of locks in the configuration.
    locks: Locks,
    /// The servers whose configuration has the other kind of locks.
    differing: BTreeSet<NodeId>,
    /// Whether servers are witnesses, which detect stale copies of other servers' disks (W4).
    witnesses: bool,
    /// A second set of timeouts, and the servers that always use it. Servers and clients that start
    /// after `upgrade_at` use it, too.
    retimed: Option<(Timeouts, BTreeSet<NodeId>)>,
}

impl Rollout {
    pub fn with_locks(locks: Locks) -> Rollout {
        Rollout { locks, ..Rollout::default() }
    }

    pub fn draw(rng: &mut SplitMix64, servers: &BTreeSet<NodeId>, locks: Locks) -> Rollout {
        let upgrades = rng.one_in(3);
        let differs = rng.one_in(6);
        let upgrade_at = Time(rng.below(4_000_000));
        let mut random_half = || servers.iter().copied().filter(|_| rng.one_in(2)).collect();
        let holding = if upgrades { random_half() } else { BTreeSet::new() };
        let differing = if differs { random_half() } else { BTreeSet::new() };
        let late = servers.iter().copied().nth(rng.below(2 * servers.len() as u64) as usize);
        Rollout { holding, upgrade_at, late, locks, differing, witnesses: false, retimed: None }
    }

    pub(crate) fn with_witnesses(self) -> Rollout {
        Rollout { witnesses: true, ..self }
    }

    /// Changes the timeouts by a rolling restart, which `servers` have already been through.
    pub(crate) fn with_new_timeouts(self, timeouts: Timeouts, servers: BTreeSet<NodeId>) -> Rollout {
        Rollout { retimed: Some((timeouts, servers)), ..self }
    }

    pub(crate) fn new_timeouts(&self) -> Option<Timeouts> {
        self.retimed.as_ref().map(|(timeouts, _)| *timeouts)
    }

    /// Returns the timeouts of a server, or of a client if `server` is `None`, that starts at
    /// `now`. `first` are the timeouts before the change.
    pub(crate) fn timeouts(&self, server: Option<NodeId>, now: Time, first: Timeouts) -> Timeouts {
        match &self.retimed {
            Some((new, _)) if now >= self.upgrade_at => *new,
            Some((new, servers)) if server.is_some_and(|server| servers.contains(&server)) => *new,
            _ => first,
        }
    }

    pub(crate) fn has_witnesses(&self) -> bool {
        self.witnesses
    }

    pub(crate) fn starts_late(&self, server: NodeId) -> bool {
        self.late == Some(server)
    }

    /// The founding level of the first disks, which is the lowest one that any server allows.
    pub(crate) fn founding_level(&self) -> u32 {
        if self.holding.is_empty() { HIGHEST_LEVEL } else { SERVING_LEVEL }
    }

    /// The highest level that `server` allows if it starts at `now`.
    pub(crate) fn allowed_level(&self, server: NodeId, now: Time) -> u32 {
        if now < self.upgrade_at && self.holding.contains(&server) { SERVING_LEVEL } else { HIGHEST_LEVEL }
    }

    /// The limits with which a server starts.
    pub fn limits(&self, server: NodeId, limits: Limits) -> Limits {
        let locks = match self.locks {
            Locks::Shared if self.differing.contains(&server) => Locks::Exclusive,
            Locks::Exclusive if self.differing.contains(&server) => Locks::Shared,
            usual => usual,
        };
        Limits { locks, ..limits }
    }
}
