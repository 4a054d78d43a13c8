//! How a cluster changes the rules by which it applies its log.
//!
//! A leader proposes the highest level that all servers of its cluster support, once each of them
//! has said so, and if it is at least 4. A server that does not know the rules in its log has to
//! stop, because it would compute another state than the others.
//!
//! A new bank need not wait for a silent server if one command formatted all directories. No server
//! of such a bank is meant to run an older release than that command.

use std::collections::BTreeMap;

use crate::bank::command;
use crate::config::rules::{EXTENDED, Rules};
use crate::shard::{Event, Output, Shard};
use crate::two_phase::{self, Op};
use crate::types::{NodeId, Time};

/// What a server knows about the levels of its cluster, and what it has proposed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Levels {
    /// The highest level that each other server has reported.
    supported: BTreeMap<NodeId, u32>,
    /// The level that is assumed for a server until it reports one: that of the release which
    /// formatted all directories, or else 0.
    founding: u32,
    /// When this server last proposed rules.
    proposed: Option<Time>,
    /// When this server last asked the leaders of other shards for their levels, and when it last
    /// proposed that its shard may issue more sessions.
    asked: Option<Time>,
    more_sessions: Option<Time>,
}

impl Levels {
    pub(crate) fn reported(&mut self, server: NodeId, level: u32) {
        self.supported.insert(server, level);
    }

    fn supported_by(&self, server: NodeId) -> u32 {
        self.supported.get(&server).copied().unwrap_or(self.founding)
    }
}

impl Shard {
    /// Sets the highest level of the release that formatted the directories of all servers.
    pub fn with_founding_level(mut self, level: u32) -> Shard {
        self.levels.founding = level;
        self
    }

    /// The rules that this server would propose as a leader. `None` if they are in force already.
    fn wanted_rules(&self) -> Option<Rules> {
        let present = self.bank.rules();
        let others = self.topology.roster().peers_of(self.me).map(|peer| self.levels.supported_by(peer));
        // The kind of locks may change although a server is away or outdated.
        let level = others.fold(self.limits.highest_level, u32::min).max(present.level);
        let wanted = Rules { level, locks: self.limits.locks };
        (level >= EXTENDED && wanted != present).then_some(wanted)
    }

    /// Queues a proposal for other rules if there is reason to.
    pub(super) fn propose_rules(&mut self, now: Time, out: &mut Output) {
        if !self.replica.phase1_decided() {
            return;
        }
        let Some(rules) = self.wanted_rules() else { return };
        // The last proposal may be lost, for lack of disk space or with a leadership.
        let early = |at: Time| now.since(at) < self.timeouts.election();
        if self.levels.proposed.is_some_and(early) {
            return;
        }
        self.levels.proposed = Some(now);
        let mut bytes = Vec::new();
        command::put_level(&mut bytes, rules, env!("CARGO_PKG_VERSION"));
        if self.requests.push_own(bytes) {
            out.events.push(Event::RulesProposed(rules));
        }
    }

    /// Lets this shard issue more sessions once all shards have the rules for it (T7). Until then,
    /// a leader asks the others from time to time. Its log remembers the answer for good, because
    /// levels never sink.
    pub(super) fn propose_more_sessions(&mut self, now: Time, out: &mut Output) {
        let (rules, done) = (self.bank.rules(), self.bank.sessions().issues_more());
        if rules.level < EXTENDED || done || !self.replica.phase1_decided() {
            return;
        }
        let is_ready = self.recoverer.others_have_level(self.shard, EXTENDED);
        let (last, pause) = match is_ready {
            true => (&mut self.levels.more_sessions, self.timeouts.election()),
            false => (&mut self.levels.asked, self.timeouts.unreachable() * 8),
        };
        if last.is_some_and(|at| now.since(at) < pause) {
            return;
        }
        *last = Some(now);
        if is_ready {
            let mut bytes = Vec::new();
            command::put_more_sessions(&mut bytes);
            self.requests.push_own(bytes);
        } else {
            let ask = two_phase::Input::Submit { tag: 0, op: Op::Confirm { anew: true } };
            self.recovery_step(now, ask, out);
        }
    }
}
