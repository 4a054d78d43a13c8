//! Tracks the position up to which a majority of a cluster has synced its journal (J2).
//!
//! A server that continues from a snapshot never computes the events before it. A snapshot
//! therefore waits until these events would survive the loss of any minority of the disks.

use std::collections::BTreeSet;
use std::time::Duration;

use smallvec::SmallVec;

use super::fetch::KeeperMessage;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;

pub(super) struct SyncProgress {
    /// The position up to which this server has synced its files.
    pub locally_synced: u64,
    /// The position that a waiting snapshot needs.
    pub wanted: u64,
    /// The highest synced position that each other member has reported.
    peers: VecMap<NodeId, u64>,
    /// How many of them make a majority with this server, which need not be a member.
    needed: usize,
    interval: Duration,
    due: Time,
}

impl SyncProgress {
    pub(super) fn new(peers: impl Iterator<Item = NodeId>, interval: Duration) -> SyncProgress {
        let peers: VecMap<NodeId, u64> = peers.map(|peer| (peer, 0)).collect();
        SyncProgress {
            locally_synced: 0,
            wanted: 0,
            needed: peers.len().div_ceil(2),
            peers,
            interval,
            due: Time::default(),
        }
    }

    /// Counts the syncs of these members from now on (M1).
    pub(super) fn set_members(&mut self, me: NodeId, members: &BTreeSet<NodeId>) {
        let others = members.iter().filter(|member| **member != me);
        self.peers = others.map(|peer| (*peer, self.peers.get(peer).copied().unwrap_or(0))).collect();
        self.needed = members.len() / 2 + usize::from(!members.contains(&me));
    }

    /// The position that a majority has synced, this server included.
    pub(super) fn position(&self) -> u64 {
        let mut reports: SmallVec<u64, 8> = self.peers.values().copied().collect();
        reports.sort_unstable();
        reports
            .get(reports.len() - self.needed)
            .map_or(self.locally_synced, |report| self.locally_synced.min(*report))
    }

    /// Records that `peer` has synced its journal up to the position `synced`.
    pub(super) fn record_report(&mut self, peer: NodeId, synced: u64) {
        self.peers.entry(peer).and_modify(|known| *known = synced.max(*known));
    }

    /// The time of the next sync request to the peers, if one is needed.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        (self.position() < self.wanted).then_some(self.due)
    }

    /// Sends a sync request to each peer that lags, if the requests are due.
    pub(super) fn request_syncs(&mut self, now: Time, outbox: &mut Vec<(NodeId, KeeperMessage)>) {
        if self.next_deadline().is_some_and(|due| due <= now) {
            self.due = now + self.interval;
            let lagging = self.peers.iter().filter(|(_, synced)| **synced < self.wanted);
            outbox.extend(lagging.map(|(peer, _)| (*peer, KeeperMessage::Sync(self.wanted))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_durable_once_a_majority_with_this_server_has_synced_them() {
        for (locally_synced, reports, expected) in [
            (7, &[][..], 7),
            (7, &[0, 0], 0),
            (7, &[0, 5], 5),
            (7, &[9, 9], 7),
            (7, &[9, 0, 0, 0], 0),
            (7, &[9, 0, 6, 0], 6),
        ] {
            let peers = (2..).map(NodeId).take(reports.len());
            let mut durable = SyncProgress {
                locally_synced,
                wanted: locally_synced,
                ..SyncProgress::new(peers.clone(), Duration::ZERO)
            };
            for (peer, synced) in peers.zip(reports) {
                durable.record_report(peer, *synced);
            }
            let mut asked = Vec::new();
            durable.request_syncs(Time::default(), &mut asked);
            assert_eq!(
                (durable.position(), asked.is_empty()),
                (expected, expected == locally_synced),
                "{reports:?}"
            );
        }
    }
}
