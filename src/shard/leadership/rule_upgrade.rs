//! How a cluster changes the rules by which it applies its log.
//!
//! A leader proposes the highest level that all servers of its cluster support, once each of them
//! has said so, and if it is at least 4. A server that does not know the rules in its log has to
//! stop, because it would compute another state than the others.
//!
//! A new bank need not wait for a silent server if one command formatted all directories. No server
//! of such a bank is meant to run an older release than that command.

use std::collections::BTreeMap;

use crate::bank::{Bank, command};
use crate::base::config::rules::{Feature, Rules};
use crate::base::types::{NodeId, Time};
use crate::paxos::Replica;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::settings::Settings;
use crate::shard::{Event, Output};
use crate::two_phase::{self, Coordinator, Op};

/// What a server knows about the levels of its cluster, and what it has proposed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RuleChanges {
    /// The highest level that each other server has reported.
    supported: BTreeMap<NodeId, u32>,
    /// The level that is assumed for a server until it reports one: that of the release which
    /// formatted all directories, or else 0.
    founding: u32,
    /// When this server last proposed rules.
    rules_proposed_at: Option<Time>,
    /// When this server last asked the leaders of other shards for their levels, and when it last
    /// proposed that its shard may issue more sessions.
    levels_asked_at: Option<Time>,
    sessions_proposed_at: Option<Time>,
}

impl RuleChanges {
    pub(crate) fn reported(&mut self, server: NodeId, level: u32) {
        self.supported.insert(server, level);
    }

    fn supported_by(&self, server: NodeId) -> u32 {
        self.supported.get(&server).copied().unwrap_or(self.founding)
    }

    pub(crate) fn set_founding_level(&mut self, level: u32) {
        self.founding = level;
    }

    /// The rules that this server would propose as a leader. `None` if they are in force already.
    fn wanted_rules(&self, present: Rules, settings: &Settings) -> Option<Rules> {
        let others = settings.topology.roster().peers_of(settings.me).map(|peer| self.supported_by(peer));
        // The kind of locks may change although a server is away or outdated.
        let level = others.fold(settings.limits.highest_level, u32::min).max(present.level);
        let wanted = Rules { level, locks: settings.limits.locks };
        (Feature::Transactions.is_in(level) && wanted != present).then_some(wanted)
    }

    /// Queues a proposal for other rules if there is reason to.
    pub(crate) fn propose(
        &mut self,
        now: Time,
        bank: &Bank,
        replica: &Replica,
        settings: &Settings,
        queue: &mut ProposalQueue,
        out: &mut Output,
    ) {
        if !replica.phase1_decided() {
            return;
        }
        let Some(rules) = self.wanted_rules(bank.rules(), settings) else { return };
        // The last proposal may be lost, for lack of disk space or with a leadership.
        let early = |at: Time| now.since(at) < settings.timeouts.election();
        if self.rules_proposed_at.is_some_and(early) {
            return;
        }
        self.rules_proposed_at = Some(now);
        let mut bytes = Vec::new();
        command::put_level(&mut bytes, rules, env!("CARGO_PKG_VERSION"));
        if queue.push_own(bytes) {
            out.events.push(Event::RulesProposed(rules));
        }
    }

    /// Lets this shard issue more sessions once all shards have the rules for it (T7). Until then,
    /// a leader asks the others from time to time. Its log remembers the answer for good, because
    /// levels never fall. Returns the input with which the recoverer asks, if that is due.
    pub(crate) fn propose_more_sessions(
        &mut self,
        now: Time,
        bank: &Bank,
        replica: &Replica,
        recoverer: &Coordinator,
        settings: &Settings,
        queue: &mut ProposalQueue,
    ) -> Option<two_phase::Input> {
        if !bank.rules().has(Feature::Transactions)
            || bank.sessions().issues_more()
            || !replica.phase1_decided()
        {
            return None;
        }
        let is_ready = recoverer.others_have(settings.shard, Feature::Transactions);
        let (last, pause) = match is_ready {
            true => (&mut self.sessions_proposed_at, settings.timeouts.election()),
            false => (&mut self.levels_asked_at, settings.timeouts.unreachable() * 8),
        };
        if last.is_some_and(|at| now.since(at) < pause) {
            return None;
        }
        *last = Some(now);
        if is_ready {
            let mut bytes = Vec::new();
            command::put_more_sessions(&mut bytes);
            queue.push_own(bytes);
            None
        } else {
            Some(two_phase::Input::Submit { tag: 0, op: Op::Confirm { anew: true } })
        }
    }
}
