//! Measures the round trip to each peer, for operators. Nothing in the protocol depends on it.

use std::collections::VecDeque;
use std::time::Duration;

use super::Node;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::transport::connections::PeerPing;
use crate::wal::SharedDisk;

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The round trip is the shortest of this many samples, because a sample also includes the syncs
/// that happen to be in progress at both ends.
const SAMPLES: usize = 3;
/// A peer that has answered no ping for this long has no round trip.
const LIFETIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct RoundTrips {
    /// The latest samples of each peer, and their times.
    peers: VecMap<NodeId, VecDeque<(Time, Duration)>>,
    ping_due: Time,
}

impl RoundTrips {
    fn record(&mut self, now: Time, peer: NodeId, sent: Time) {
        let samples = self.peers.entry(peer).or_default();
        // The answer may be for an earlier process of this server, whose clock was further on.
        if sent <= now {
            samples.truncate(SAMPLES - 1);
            samples.push_front((now, now.since(sent)));
        }
    }

    pub(super) fn current(&self, now: Time) -> Vec<(NodeId, Duration)> {
        let shortest = |samples: &VecDeque<(Time, Duration)>| {
            samples.iter().filter(|(at, _)| now.since(*at) < LIFETIME).map(|(_, took)| *took).min()
        };
        self.peers.iter().filter_map(|(peer, samples)| Some((*peer, shortest(samples)?))).collect()
    }
}

impl<D: SharedDisk> Node<D> {
    pub(super) fn ping_peers_when_due(&mut self) {
        // The turn may have synced since it read the clock.
        let now = self.clock.now();
        if now < self.reports.round_trips.ping_due {
            return;
        }

        self.reports.round_trips.ping_due = now + PING_INTERVAL;
        for peer in self.peers.iter().filter(|peer| !self.operator.lost_peers.contains(peer)) {
            self.conns.send_peer_ping(*peer, PeerPing::Request(now.0));
        }
    }

    pub(super) fn handle_peer_ping(&mut self, now: Time, from: NodeId, ping: PeerPing) {
        match ping {
            PeerPing::Request(sent) => self.conns.send_peer_ping(from, PeerPing::Reply(sent)),
            PeerPing::Reply(sent) => self.reports.round_trips.record(now, from, Time(sent)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_ignores_a_sync_and_follows_a_slower_link() {
        let peer = NodeId(2);
        let mut round_trips = RoundTrips::default();

        let mut now = Time::default();
        let shown = [1, 90, 1, 400, 400, 400].map(|ms| {
            let sent = now + PING_INTERVAL;
            now = sent + Duration::from_millis(ms);
            round_trips.record(now, peer, sent);
            round_trips.current(now)[0].1.as_millis()
        });
        assert_eq!(shown, [1, 1, 1, 1, 1, 400]);
        assert_eq!(round_trips.current(now + LIFETIME), []);
    }
}
