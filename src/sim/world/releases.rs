//! The release that each server runs, and the settings in its configuration. Together they
//! determine which level (version of the rules) a leader proposes.

use std::collections::BTreeSet;

use crate::bank::command::{self, Command, Intent, LedgerEntry};
use crate::base::config::rules::{Feature, HIGHEST_LEVEL, LEVEL_OF_0_2, LEVEL_OF_0_3, LEVEL_OF_0_4};
use crate::base::config::{Limits, Locks, Timeouts};
use crate::base::types::{NodeId, Time, Value};
use crate::coordinator::message::{QueryRound, ShardRequest};
use crate::paxos::Message;
use crate::shard::PeerMessage;
use crate::sim::coverage::Seen;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::network::Packet;

/// A rolling upgrade, and configurations that differ between servers. By default, every server runs
/// the newest release with the same configuration, and none is a witness.
#[derive(Clone, Default, Debug)]
pub struct Releases {
    /// The servers that begin with an older release.
    old: BTreeSet<NodeId>,
    /// The highest level that the older release supports.
    old_level: u32,
    /// From this time on, servers start with the newest release.
    upgrade_at: Time,
    /// A server that is down at first, so that its peers do not know its release.
    late: Option<NodeId>,
    /// Whether all servers are configured to stay at level 0.
    keeps_first_rules: bool,
    /// The kind of locks in the configuration.
    locks: Locks,
    /// The servers whose configuration has the other kind of locks.
    differing: BTreeSet<NodeId>,
    /// Whether servers of the newest release are witnesses, which detect stale copies of other
    /// servers' disks (W4). Servers of release 0.2.0 are not.
    witnesses: bool,
    /// A second set of timeouts, and the servers that always use it. Servers and clients that start
    /// after `upgrade_at` use it, too.
    retimed: Option<(Timeouts, BTreeSet<NodeId>)>,
}

impl Releases {
    /// Lets every server run the newest release, with `locks`.
    pub fn newest(locks: Locks) -> Releases {
        Releases { locks, ..Releases::default() }
    }

    pub fn draw(rng: &mut SplitMix64, servers: &BTreeSet<NodeId>) -> Releases {
        let locks =
            [None, Some(Locks::Exclusive), Some(Locks::Shared), Some(Locks::Shared)][rng.below(4) as usize];
        let upgrades = rng.one_in(3);
        let differs = rng.one_in(6);
        let upgrade_at = Time(rng.below(4_000_000));
        let mut random_half = || servers.iter().copied().filter(|_| rng.one_in(2)).collect();
        let old = if upgrades { random_half() } else { BTreeSet::new() };
        let differing = if differs { random_half() } else { BTreeSet::new() };
        let late = servers.iter().copied().nth(rng.below(2 * servers.len() as u64) as usize);
        let keeps_first_rules = locks.is_none();
        let locks = locks.unwrap_or_default();
        Releases {
            old,
            old_level: 0,
            upgrade_at,
            late,
            keeps_first_rules,
            locks,
            differing,
            witnesses: false,
            retimed: None,
        }
    }

    /// Lets the newest release have witnesses.
    pub(crate) fn with_witnesses(self) -> Releases {
        Releases { witnesses: true, ..self }
    }

    /// Sets the highest level of the older release.
    pub(crate) fn with_old_level(self, old_level: u32) -> Releases {
        Releases { old_level, ..self }
    }

    /// Changes the timeouts by a rolling restart, which `servers` have already been through.
    pub(crate) fn with_new_timeouts(self, timeouts: Timeouts, servers: BTreeSet<NodeId>) -> Releases {
        Releases { retimed: Some((timeouts, servers)), ..self }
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

    pub(crate) fn keeps_first_rules(&self) -> bool {
        self.keeps_first_rules
    }

    pub(crate) fn is_witness(&self, server: NodeId, now: Time) -> bool {
        self.witnesses && !self.is_old(server, now)
    }

    pub(crate) fn starts_late(&self, server: NodeId) -> bool {
        self.late == Some(server)
    }

    /// The highest level of the release that formats the first disks, which is the oldest one that
    /// any server runs.
    pub(crate) fn founding_level(&self) -> u32 {
        if self.old.is_empty() { HIGHEST_LEVEL } else { self.old_level }
    }

    fn is_old(&self, server: NodeId, now: Time) -> bool {
        now < self.upgrade_at && self.old.contains(&server)
    }

    /// The highest level that `server` supports if it starts at `now`.
    pub(crate) fn highest_level(&self, server: NodeId, now: Time) -> u32 {
        match (self.keeps_first_rules, self.is_old(server, now)) {
            (true, _) => 0,
            (false, true) => self.old_level,
            (false, false) => HIGHEST_LEVEL,
        }
    }

    /// The limits with which a server starts.
    pub fn limits(&self, server: NodeId, now: Time, limits: Limits) -> Limits {
        let highest_level = self.highest_level(server, now);
        let locks = match self.locks {
            Locks::Shared if self.differing.contains(&server) => Locks::Exclusive,
            Locks::Exclusive if self.differing.contains(&server) => Locks::Shared,
            usual => usual,
        };
        Limits { highest_level, locks, ..limits }
    }
}

impl World {
    /// Checks that a server of an older release gets nothing that it cannot decode.
    pub(crate) fn check_understood(&mut self, id: NodeId, packet: &Packet) {
        let level = self.servers[&id].highest_level;
        if let Packet::Request(_, ShardRequest::Submit { blocks, .. }) = packet
            && !Feature::AddedIssuers.is_in(level)
        {
            for session in command::blocks(&blocks.0).flatten().filter_map(|block| block.session()) {
                let is_of_founder = session.shard().0 <= self.options.topology.clusters;
                assert!(is_of_founder, "G11: {id} knows only level {level}, and hears of {session}");
            }
        }
        assert!(!needs_newer_fields(packet, level), "P4: {id} knows only level {level}, and gets {packet:?}");
        assert!(
            Feature::Replays.is_in(level) || !needs_more_than_level_6(packet),
            "P4: {id} knows only level {level}, and gets {packet:?}"
        );
        if level >= LEVEL_OF_0_4 {
            return;
        }
        assert!(!needs_level_6(packet), "P4: {id} knows only level {level}, and gets {packet:?}");
        if level == LEVEL_OF_0_3 {
            return self.coverage.see(Seen::MessageToLevel5);
        }
        let is_new = |value: &Value| {
            command::blocks(&value.0).flatten().any(|block| match block {
                Command::Ledger(_) | Command::Outcome { stamps: [_, ..], .. } => true,
                Command::WallTime(_) | Command::Raise(_) | Command::Forget(_) | Command::Users(_) => true,
                Command::Transaction { transaction, .. } => {
                    transaction.key.is_some_and(|key| key.intent == Intent::Cancel)
                }
                _ => false,
            })
        };
        let is_too_new = match packet {
            Packet::Peer(PeerMessage::Named(_)) => true,
            Packet::Request(_, ShardRequest::Account { .. } | ShardRequest::Books { .. }) => true,
            Packet::Peer(PeerMessage::Paxos(Message::Accept(accept))) => accept.values.iter().any(is_new),
            Packet::Peer(PeerMessage::Paxos(Message::Entries(fetched))) => {
                fetched.entries.iter().any(|(_, value)| is_new(value))
            }
            Packet::Request(_, ShardRequest::Submit { blocks, .. }) => is_new(blocks),
            _ => false,
        };
        assert!(!is_too_new, "P4: {id} knows only level {level}, and gets {packet:?}");
        self.coverage.see_if(level == LEVEL_OF_0_2, Seen::MessageToLevel4);
    }
}

/// Whether a packet has request keys or metadata that a server with `level` cannot decode.
fn needs_newer_fields(packet: &Packet, level: u32) -> bool {
    let is_new = |entry: LedgerEntry<'_>| {
        !entry.request_key.is_empty() && !Feature::RequestKeys.is_in(level)
            || entry.has_section() && !Feature::Metadata.is_in(level)
    };
    match packet {
        Packet::Request(_, ShardRequest::Submit { blocks, .. }) => command::blocks(&blocks.0)
            .flatten()
            .any(|block| matches!(block, Command::Ledger(block) if block.entries().any(is_new))),
        Packet::Request(
            _,
            ShardRequest::Books { ask: QueryRound::Time(query) | QueryRound::Read { query, .. }, .. },
        ) => query.feature() == Feature::Metadata && !Feature::Metadata.is_in(level),
        _ => false,
    }
}

fn needs_more_than_level_6(packet: &Packet) -> bool {
    let is_replay =
        |block| matches!(block, Command::Ledger(block) if block.entries().any(|entry| entry.is_replayed));
    match packet {
        Packet::Request(_, ShardRequest::Books { ask: QueryRound::CheckedRead { .. }, .. }) => true,
        Packet::Request(_, ShardRequest::Books { ask: QueryRound::Read { query, .. }, .. }) => {
            query.feature().level() > LEVEL_OF_0_4
        }
        Packet::Request(_, ShardRequest::Submit { blocks, .. }) => {
            command::blocks(&blocks.0).flatten().any(is_replay)
        }
        _ => false,
    }
}

fn needs_level_6(packet: &Packet) -> bool {
    let is_new = |block| match block {
        Command::Ledger(block) => block.entries().any(|entry| entry.is_dry_run() || entry.has_labels()),
        other => matches!(other, Command::Guards(_)),
    };
    match packet {
        Packet::Request(
            _,
            ShardRequest::Account { range_code: 1.., .. } | ShardRequest::Books { range_code: 1.., .. },
        ) => true,
        Packet::Request(
            _,
            ShardRequest::Key { .. } | ShardRequest::Books { ask: QueryRound::Resume { .. }, .. },
        ) => true,
        Packet::Request(
            _,
            ShardRequest::Books { ask: QueryRound::Time(query) | QueryRound::Read { query, .. }, .. },
        ) => query.feature().level() > LEVEL_OF_0_3,
        Packet::Request(_, ShardRequest::Submit { blocks, .. }) => {
            command::blocks(&blocks.0).flatten().any(is_new)
        }
        _ => false,
    }
}
