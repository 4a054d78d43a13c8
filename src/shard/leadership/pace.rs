//! Applies the known [stalls](super::stalls) to a server's timeouts, and reports the result (P6).

use std::time::Duration;

use crate::base::config::{ClusterTimeouts, Timeouts};
use crate::base::types::{NodeId, Time};
use crate::shard::{DiskSpeed, Shard};

impl Shard {
    /// Records how long the turn that has just ended took, and one of its syncs.
    pub(crate) fn record_turn(&mut self, now: Time, took: Duration, sync: Option<Duration>) {
        self.stalls.0.record_turn(now, took, sync);
        let stall = self.stalls.0.own();
        let is_slow = self.settings.configured_timeouts.is_stretched_by(stall);
        if let Some(witness) = self.witness_mut() {
            witness.set_stall(stall, is_slow);
        }
        self.adapt_to_stall(now, stall);
    }

    /// Stops waiting for a peer whose process has ended, however slow it was.
    pub(in crate::shard) fn note_stopped(&mut self, now: Time, peer: NodeId) {
        self.stalls.0.record_stop(peer);
        self.adapt_to_stall(now, Duration::ZERO);
        self.replica.note_stopped(now, peer);
    }

    /// Stretches or shrinks the timeouts after `stall` was measured or reported.
    pub(in crate::shard) fn adapt_to_stall(&mut self, now: Time, stall: Duration) {
        let configured = self.settings.configured_timeouts;
        let stalls = &mut self.stalls.0;
        if !stalls.has_slow_server && !configured.is_stretched_by(stall) {
            return;
        }
        stalls.has_slow_server = configured.is_stretched_by(stalls.longest(now));

        let pace = stalls.election_pace(now, self.replica.searched_for(now), &self.settings);
        self.replica.set_pace(pace);

        let timeouts = stalls.timeouts(now, &self.settings);
        self.recoverer.set_timeouts(&timeouts);
        self.recovery_timers.shrink_to(now, &timeouts);
        self.settings.timeouts = *timeouts.of(self.settings.shard);
        self.settings.cluster_timeouts = timeouts;
    }

    pub(crate) fn configured_timeouts(&self) -> &Timeouts {
        &self.settings.configured_timeouts
    }

    pub(crate) fn cluster_timeouts(&self) -> &ClusterTimeouts {
        &self.settings.cluster_timeouts
    }

    /// See [`Stalls::of_server`](super::stalls::Stalls::of_server).
    pub(crate) fn stall_of(&self, now: Time, server: NodeId) -> Duration {
        self.stalls.0.of_server(now, server)
    }

    /// The timeouts with which programs should wait for this server. They allow for its slowness
    /// only if no other server is much quicker.
    pub(crate) fn timeouts_for_programs(&self, now: Time) -> Timeouts {
        let stalls = &self.stalls.0;
        if stalls.has_slow_server && !stalls.has_much_quicker(now, &self.settings) {
            *self.settings.cluster_timeouts.usual()
        } else {
            self.settings.configured_timeouts
        }
    }

    /// The server that stretches the timeouts for this server's own cluster, if any does.
    pub(crate) fn stretched_by(&self, now: Time) -> Option<NodeId> {
        let own = (self.stalls.0.own(), self.settings.me);
        let (_, slowest) = own.max(self.stalls.0.of_cluster(now, self.settings.shard, &self.settings));
        (self.settings.timeouts != self.settings.configured_timeouts).then_some(slowest)
    }

    /// The duration of this server's last sync.
    pub(crate) fn last_sync(&self) -> Duration {
        self.stalls.0.last_sync()
    }

    pub(crate) fn disk_speed(&self, now: Time) -> DiskSpeed {
        self.stalls.0.disk_speed(now, &self.settings)
    }
}
