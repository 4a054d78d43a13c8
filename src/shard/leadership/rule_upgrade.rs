//! Upgrades the rules by which a cluster applies its log. A *level* is a version of these rules.
//!
//! A leader proposes the highest level that all servers of its cluster support, once each of them
//! has reported its level, and if the result is at least 4. A server that does not support the
//! rules in its log has to stop, because it would compute a different state than the others.
//!
//! A new bank need not wait for the report of an absent server if one command formatted all
//! directories. No server of such a bank is expected to run an older release than that command.

use crate::bank::{Bank, command};
use crate::base::config::rules::{Feature, Rules};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::{Recoverer, RecoveryInput};
use crate::paxos::Replica;
use crate::shard::io::CoreSettings;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::{Event, Output};

/// The levels that the servers of the cluster support, and the times of this server's proposals to
/// change the rules.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RuleChanges {
    /// The highest level that each other server has reported, and that an operator allows this one.
    supported: VecMap<NodeId, u32>,
    /// The level that is assumed for a server until it reports one: the level of the release that
    /// formatted all directories, or else 0.
    founding_level: u32,
    /// The time at which this server last proposed rules.
    rules_proposed_at: Option<Time>,
    /// The time at which this server last queried the leaders of other shards for their levels.
    levels_asked_at: Option<Time>,
    /// The time at which this server last proposed that its shard may issue more sessions.
    sessions_proposed_at: Option<Time>,
}

impl RuleChanges {
    pub(crate) fn reported(&mut self, server: NodeId, level: u32) {
        self.supported.insert(server, level);
    }

    fn supported_by(&self, server: NodeId) -> u32 {
        self.supported.get(&server).copied().unwrap_or(self.founding_level)
    }

    pub(crate) fn set_founding_level(&mut self, level: u32) {
        self.founding_level = level;
    }

    /// Returns the rules that this server would propose as a leader, or `None` if there is no
    /// change to propose.
    fn wanted_rules(&self, current: Rules, settings: &CoreSettings) -> Option<Rules> {
        let others = settings.topology.roster().peers_of(settings.me).map(|peer| self.supported_by(peer));
        // The kind of locks may change even if a server is unreachable or runs an older release.
        let allowed = others.chain(self.supported.get(&settings.me).copied());
        let level = allowed.fold(settings.limits.highest_level, u32::min).max(current.level);
        let wanted = Rules { level, locks: settings.limits.locks };
        (Feature::Transactions.is_in(level) && wanted != current).then_some(wanted)
    }

    /// Queues a proposal to change the rules, if a change is possible and was not proposed
    /// recently.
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
        // The last proposal may have been lost to a full disk or a change of leadership.
        let is_recent = |at: Time| now.since(at) < settings.timeouts.election();
        if self.rules_proposed_at.is_some_and(is_recent) {
            return;
        }
        self.rules_proposed_at = Some(now);
        let mut bytes = Vec::new();
        command::put_level(&mut bytes, rules, env!("CARGO_PKG_VERSION"));
        if queue.push_own(bytes) {
            out.events.push(Event::RulesProposed(rules));
        }
    }

    /// Proposes that this shard may issue more sessions, once all founding shards have the
    /// necessary rules (T7). Until then, a leader periodically queries the other shards for their
    /// levels. The log records the result permanently, because levels never fall. Returns the input
    /// that makes the recoverer send the query, if one is due.
    pub(crate) fn propose_more_sessions(
        &mut self,
        now: Time,
        bank: &Bank,
        replica: &Replica,
        recoverer: &Recoverer,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
    ) -> Option<RecoveryInput> {
        if !bank.rules().has(Feature::Transactions)
            || bank.sessions().issues_more()
            || !replica.phase1_decided()
        {
            return None;
        }
        let is_ready = recoverer.other_founders_have(settings.shard, Feature::Transactions);
        let (last, interval) = match is_ready {
            true => (&mut self.sessions_proposed_at, settings.timeouts.election()),
            false => (&mut self.levels_asked_at, settings.timeouts.unreachable() * 8),
        };
        if last.is_some_and(|at| now.since(at) < interval) {
            return None;
        }
        *last = Some(now);
        if is_ready {
            let mut bytes = Vec::new();
            command::put_more_sessions(&mut bytes);
            queue.push_own(bytes);
            None
        } else {
            Some(RecoveryInput::AskLevels)
        }
    }
}
