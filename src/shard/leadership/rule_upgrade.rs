//! Upgrades the rules by which a cluster applies its log. A *level* is a version of these rules.
//!
//! A leader proposes the highest level that all servers of its cluster allow. A server that does
//! not support the rules in its log has to stop, because it would compute a different state than
//! the others.
//!
//! The handshake admits no server that lacks [`SERVING_LEVEL`], so a leader assumes that level for
//! a server that has not reported. It assumes the *founding level* instead, if one command
//! formatted all directories at a higher level.
//!
//! The log of a new bank begins below that level, and a stored log may end below it. Its leader
//! first finishes the slots that its election has found, under their own rules. It then proposes
//! nothing but the raise, and answers no request until that is applied (P8).

use crate::bank::{Bank, command};
use crate::base::config::Rules;
use crate::base::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::paxos::Replica;
use crate::shard::io::CoreSettings;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::{Event, Output};

/// Whether a leader is *established*: the slots that its election has found are decided, and its
/// shard has rules under which it serves (P5, P8).
pub(crate) fn is_established(replica: &Replica, bank: &Bank) -> bool {
    replica.phase1_decided() && bank.rules().can_serve()
}

/// The levels that the servers of the cluster allow, and this leader's last proposal of rules.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RuleChanges {
    /// The highest level that each other server has reported, and that an operator allows this one.
    allowed: VecMap<NodeId, u32>,
    /// The level of the release that formatted all directories, or else 0.
    founding_level: u32,
    proposed: Option<(Rules, Time)>,
}

impl RuleChanges {
    pub(crate) fn reported(&mut self, server: NodeId, level: u32) {
        self.allowed.insert(server, level);
    }

    pub(crate) fn set_founding_level(&mut self, level: u32) {
        self.founding_level = level;
    }

    /// Forgets the last proposal, because it has ended with its ballot.
    pub(crate) fn on_leadership_change(&mut self) {
        self.proposed = None;
    }

    /// The servers that hold the cluster below the level at which it serves.
    pub(crate) fn blockers(&self) -> impl Iterator<Item = NodeId> {
        self.allowed.iter().filter(|(_, level)| **level < SERVING_LEVEL).map(|(server, _)| *server)
    }

    /// Returns the newest rules that every server allows, unless a shard cannot serve under them.
    fn wanted_rules(&self, current: Rules, settings: &CoreSettings) -> Option<Rules> {
        let assumed = self.founding_level.max(SERVING_LEVEL);
        let others = settings.peers.iter().map(|peer| self.allowed.get(peer).copied().unwrap_or(assumed));
        let allowed = others.chain(self.allowed.get(&settings.me).copied());

        // The kind of locks may change even if a server is unreachable or lacks the current level.
        let level = allowed.fold(HIGHEST_LEVEL, u32::min).max(current.level);
        Some(Rules { level, locks: settings.limits.locks }).filter(|wanted| wanted.can_serve())
    }

    /// Queues a proposal to change the rules, if a change is possible and was not proposed
    /// recently. The first one also lets the shard issue more sessions (T7).
    pub(crate) fn propose(
        &mut self,
        now: Time,
        bank: &Bank,
        replica: &Replica,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
        out: &mut Output,
    ) {
        if !replica.phase1_decided() {
            return;
        }
        let Some(rules) = self.wanted_rules(bank.rules(), settings) else { return };
        let issues_more = bank.sessions().issues_more();
        if rules == bank.rules() && issues_more {
            return;
        }

        // The last proposal may have been lost to a full disk.
        let is_recent = |(last, at)| last == rules && now.since(at) < settings.timeouts.election();
        if self.proposed.is_some_and(is_recent) || queue.has_rule_change() {
            return;
        }
        self.proposed = Some((rules, now));

        let mut bytes = Vec::new();
        command::put_level(&mut bytes, rules, env!("CARGO_PKG_VERSION"));
        if !issues_more {
            command::put_more_sessions(&mut bytes);
        }
        queue.push_rule_change(bytes);
        out.events.push(Event::RulesProposed(rules));
    }
}
