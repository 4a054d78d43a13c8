//! Finds out whether a shard has the rules by which a key has one outcome (L15).
//!
//! A leader reports its level when it answers a probe. Levels only rise, so only a lower one can be
//! stale. A transaction that depends on it waits for a probe that was sent after its arrival.

use crate::base::config::ClusterTimeouts;
use crate::base::config::rules::ONE_OUTCOME_LEVEL;
use crate::base::types::{ShardId, Time};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::admission::readiness::NotAdmitted;
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::message::ShardRequest;

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KnownLevel {
    has_one_outcome: bool,
    /// The time at which the latest answered probe was sent.
    confirmed: Option<Time>,
    /// The number of the first probe that is unanswered, and the time at which it was sent.
    awaited: Option<(u64, Time)>,
    /// The earliest time of the next probe, while one is unanswered.
    retry_at: Time,
}

impl KnownLevel {
    /// Whether the last report had these rules.
    #[inline]
    pub(crate) fn has_one_outcome(&self) -> bool {
        self.has_one_outcome
    }

    /// Records a leader's answer to the probe `request`.
    pub(crate) fn record(&mut self, request: u64, level: u32) {
        self.has_one_outcome = level >= ONE_OUTCOME_LEVEL;
        if let Some((_, sent)) = self.awaited.take_if(|(first, _)| *first <= request) {
            self.confirmed = Some(sent);
        }
    }
}

impl ShardLinks {
    /// Returns whether `shard` has these rules, as of `since` or later. Probes its leader if that
    /// is not known yet.
    pub(crate) fn await_level(
        &mut self,
        now: Time,
        since: Time,
        shard: ShardId,
        timeouts: &ClusterTimeouts,
        out: &mut Output,
    ) -> Result<bool, NotAdmitted> {
        let timeouts = timeouts.of(shard);
        let link = &self[shard.index()];
        let level = &link.level;
        if level.has_one_outcome || level.confirmed.is_some_and(|at| at >= since) {
            return Ok(level.has_one_outcome);
        }
        if now.since(since) >= timeouts.read() && !link.servers.is_reported_live {
            return Err(NotAdmitted::Answer(WriteOutcome::Unknown.into()));
        }

        let is_due = level.awaited.is_none() || level.retry_at <= now;
        let Some(leader) = link.leader().filter(|_| is_due) else { return Err(NotAdmitted::NotYet) };
        if level.awaited.is_some_and(|(_, sent)| now.since(sent) >= timeouts.unreachable()) {
            // The leader may hang, and another server may lead by now.
            self.search(now, shard.index());
        }

        let request = self.take_request_number();
        let level = &mut self[shard.index()].level;
        level.awaited.get_or_insert((request, now));
        level.retry_at = now + timeouts.heartbeat();
        out.send.push((leader, ShardRequest::Probe { request, campaign: false }));
        Err(NotAdmitted::NotYet)
    }

    /// The time at which [`ShardLinks::await_level`] would repeat its probe.
    pub(crate) fn next_level_probe(&self, shard: ShardId) -> Option<Time> {
        let link = &self[shard.index()];
        let level = &link.level;
        (!level.has_one_outcome && level.awaited.is_some() && link.leader().is_some())
            .then_some(level.retry_at)
    }
}
