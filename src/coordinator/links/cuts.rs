//! Discovers that a shard has split (G6). A *cut* is the event that gives half of a parent shard's
//! buckets to its child.
//!
//! There is no central map. A leader reports the cuts that it knows whenever it answers a probe, so
//! a coordinator probes again when its map may be stale:
//!
//! * A shard votes *moved*, or has no space to vote at all.
//! * The owner of some buckets cannot be reached. A child may have taken some of them by now, so
//!   the added clusters are probed. At all other times, added clusters without buckets are not
//!   contacted, and may be stopped.

use std::time::Duration;

use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::ClusterTimeouts;
use crate::base::types::{ShardId, Time};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::ShardLink;
use crate::coordinator::message::ShardRequest;
use crate::two_phase::Group;

/// The interval between two probes of a shard that refuses transactions.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Probes the participants of `group` that have voted *moved*. If a probe is lost, the next attempt
/// causes another probe.
pub(crate) fn probe_after_moved_votes<P>(
    now: Time,
    group: &Group<P>,
    links: &mut ShardLinks,
    out: &mut Output,
) {
    for (shard, votes) in group.participants.iter().zip(group.votes()) {
        if votes.as_ref().is_some_and(|votes| votes.contains(&TxnStatus::Keyed(KeyAnswer::Moved))) {
            probe_leader(now, *shard, PROBE_INTERVAL, links, out);
        }
    }
}

/// Probes a shard without disk space, if there is a cluster into which it may have split.
pub(crate) fn probe_full_shard(now: Time, shard: ShardId, links: &mut ShardLinks, out: &mut Output) {
    if may_lack_cuts(links) {
        probe_leader(now, shard, PROBE_INTERVAL, links, out);
    }
}

/// Whether a shard that owns buckets and is in use has no leader, and may have a child that is not
/// known yet.
pub(crate) fn may_have_unknown_child(now: Time, links: &ShardLinks, timeouts: &ClusterTimeouts) -> bool {
    let is_unreachable_owner = |link: &ShardLink| {
        link.is_owner
            && !link.was_idle
            && link.leader().is_none()
            && now.since(link.servers.search_since) >= timeouts.usual().heartbeat()
    };
    may_lack_cuts(links) && links.iter().any(is_unreachable_owner)
}

/// Probes the known leaders of the added clusters that are not known to own buckets.
pub(crate) fn probe_added_clusters(
    now: Time,
    links: &mut ShardLinks,
    timeouts: &ClusterTimeouts,
    out: &mut Output,
) {
    for shard in links.shards() {
        let link = &links[shard.index()];
        if link.is_owner || link.leader().is_none() {
            continue;
        }
        // The leader may hang, and another server may lead by now.
        if now.since(link.servers.search_since) >= timeouts.of(shard).unreachable() {
            links.search(now, shard.index());
        }
        probe_leader(now, shard, timeouts.usual().heartbeat(), links, out);
    }
}

/// Whether there is an added cluster for which no cut is known.
fn may_lack_cuts(links: &ShardLinks) -> bool {
    links.len() > links.founders().len() + links.map().cuts().len()
}

/// Probes the leader of `shard` if it is known, at most once per `interval`. The search for an
/// unknown leader sends probes anyway.
fn probe_leader(now: Time, shard: ShardId, interval: Duration, links: &mut ShardLinks, out: &mut Output) {
    let link = &mut links[shard.index()];
    if let Some(leader) = link.leader()
        && link.next_cut_probe <= now
    {
        link.next_cut_probe = now + interval;
        out.send
            .push((leader, ShardRequest::Probe { request: links.take_request_number(), campaign: false }));
    }
}
