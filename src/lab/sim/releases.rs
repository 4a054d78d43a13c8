//! Which release each server runs, and what its configuration asks for. Both decide which rules a
//! leader proposes.

use std::collections::BTreeSet;

use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Limits, Locks};
use crate::lab::workload::SplitMix64;
use crate::types::{NodeId, Time};

/// A rolling upgrade, and configurations that differ between servers.
#[derive(Clone, Default, Debug)]
pub struct Releases {
    /// The servers that begin with an older release.
    old: BTreeSet<NodeId>,
    /// The highest level that this release knows.
    old_level: u32,
    /// From this time on, servers start with the newest release.
    upgrade_at: Time,
    /// The kind of locks in the configuration. `None` leaves the rules alone.
    locks: Option<Locks>,
    /// The servers that have the other kind in theirs.
    differing: BTreeSet<NodeId>,
    /// Whether servers of the newest release are witnesses (S4). Those of release 0.2.0 are not.
    witnesses: bool,
}

impl Releases {
    /// Every server has the newest release and this kind of locks.
    pub fn newest(locks: Locks) -> Releases {
        Releases { locks: Some(locks), ..Releases::default() }
    }

    pub fn draw(rng: &mut SplitMix64, servers: &BTreeSet<NodeId>) -> Releases {
        let locks =
            [None, Some(Locks::Exclusive), Some(Locks::Shared), Some(Locks::Shared)][rng.below(4) as usize];
        let (upgrades, differs) = (rng.one_in(3), rng.one_in(6));
        let upgrade_at = Time(rng.below(4_000_000));
        let mut some = |all: bool| servers.iter().copied().filter(|_| all && rng.one_in(2)).collect();
        let (old, differing) = (some(upgrades), some(differs));
        let old_level = rng.below(u64::from(HIGHEST_LEVEL)) as u32;
        Releases { old, old_level, upgrade_at, locks, differing, witnesses: false }
    }

    /// Lets the newest release have witnesses.
    pub fn with_witnesses(self) -> Releases {
        Releases { witnesses: true, ..self }
    }

    pub fn is_witness(&self, server: NodeId, now: Time) -> bool {
        self.witnesses && !self.is_old(server, now)
    }

    fn is_old(&self, server: NodeId, now: Time) -> bool {
        now < self.upgrade_at && self.old.contains(&server)
    }

    /// The limits with which a server starts.
    pub fn limits(&self, server: NodeId, now: Time, limits: Limits) -> Limits {
        let highest_level = if self.is_old(server, now) { self.old_level } else { HIGHEST_LEVEL };
        let locks = match self.locks {
            Some(Locks::Shared) if self.differing.contains(&server) => Some(Locks::Exclusive),
            Some(Locks::Exclusive) if self.differing.contains(&server) => Some(Locks::Shared),
            usual => usual,
        };
        Limits { highest_level, locks, ..limits }
    }
}
