//! Tracks and probes a shard's *level*, the version of the rules by which it applies its log.

use crate::base::config::ClusterTimeouts;
use crate::base::config::rules::Feature;
use crate::base::types::{ShardId, Time};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::message::ShardRequest;

/// The level of one shard's rules, as far as its leaders have reported it.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KnownLevel {
    highest: u32,
    /// The request number of the latest probe that a leader answered with its level.
    last_probe: u64,
    /// When the oldest unanswered probe for the level was sent.
    waiting_since: Option<Time>,
    /// The earliest time at which the leader may be probed again.
    next_probe_at: Time,
    /// Whether, since its last report, the shard has had no majority or has left an operation's
    /// probes unanswered until the timeout.
    was_unreachable: bool,
}

impl KnownLevel {
    /// Whether the shard is known to have a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.highest)
    }

    pub(crate) fn raise(&mut self, level: u32) {
        self.highest = self.highest.max(level);
    }

    /// Records that a leader has answered the probe with the request number `probe`.
    pub(crate) fn reported(&mut self, probe: u64, level: u32) {
        self.raise(level);
        self.last_probe = self.last_probe.max(probe);
        self.was_unreachable = false;
        self.forget_pending_probe();
    }

    pub(crate) fn last_probe(&self) -> u64 {
        self.last_probe
    }

    pub(crate) fn next_probe_at(&self) -> Time {
        self.next_probe_at
    }

    /// Makes the next probe due at once, unless one is under way, or the probe with the number
    /// `needed` or a later one was answered.
    pub(crate) fn hurry(&mut self, now: Time, needed: u64) {
        if self.waiting_since.is_none() && self.last_probe < needed {
            self.next_probe_at = now;
        }
    }

    pub(crate) fn was_unreachable(&self) -> bool {
        self.was_unreachable
    }

    pub(crate) fn mark_unreachable(&mut self) {
        self.was_unreachable = true;
    }

    pub(crate) fn forget_pending_probe(&mut self) {
        self.waiting_since = None;
    }
}

/// Probes the leader of `shard` for its level, if the shard is not known to have `feature` and a
/// probe is due.
pub(crate) fn ask_for_level(
    now: Time,
    shard: ShardId,
    feature: Feature,
    links: &mut ShardLinks,
    timeouts: &ClusterTimeouts,
    out: &mut Output,
) {
    let link = &mut links[shard.index()];
    if link.level.has(feature) || now < link.level.next_probe_at {
        return;
    }
    let Some(leader) = link.leader() else { return };
    let timeouts = timeouts.of(shard);
    // The leader may hang, and another server may lead by now.
    if *link.level.waiting_since.get_or_insert(now) + timeouts.unreachable() <= now {
        return links.search(now, shard.index());
    }
    link.level.next_probe_at = now + timeouts.heartbeat();
    out.send.push((leader, ShardRequest::Probe { request: links.take_request_number(), campaign: false }));
}
