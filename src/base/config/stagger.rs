//! Keeps the servers of a cluster from beginning the same heavy I/O together.
//!
//! Snapshots and index runs become due at the same position on every server. A majority hides one
//! slow disk, but not all of them at once. Each server therefore waits for a share of the interval
//! between two such jobs, according to its rank in the cluster. A timeout ends the wait if the
//! position advances slowly.

use std::time::Duration;

use super::Roster;
use crate::base::types::{NodeId, ShardId, Time};

/// An upper estimate of the time that indexing one file of the journal takes.
pub(crate) const INDEXING_TIME: Duration = Duration::from_millis(100);

/// One server's delay for one kind of job. The default is no delay.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Stagger {
    rank: u32,
    servers: u32,
    /// The end of the wait for the job that is due, if there is one.
    deadline: Option<Time>,
}

impl Stagger {
    pub(crate) fn of(roster: &Roster, server: NodeId) -> Stagger {
        let rank = roster.cluster_of(server).take_while(|other| *other != server).count();
        Stagger { rank: rank as u32, servers: roster.cluster_of(server).count() as u32, deadline: None }
    }

    /// Returns the delay for a step that should follow the jobs of all other servers.
    pub(crate) fn after_all(roster: &Roster, shard: ShardId) -> Stagger {
        let servers = roster.servers_of(shard).count() as u32;
        Stagger { rank: if servers > 1 { servers } else { 0 }, servers, deadline: None }
    }

    /// Whether a job may begin that became due `overdue_bytes` ago, recurs every `interval_bytes`,
    /// and takes about `duration`. All ranks begin within the first half of that interval. The
    /// first call since a [reset](Stagger::reset) starts the timeout.
    pub(crate) fn may_begin(
        &mut self,
        now: Time,
        overdue_bytes: u64,
        interval_bytes: u64,
        duration: Duration,
    ) -> bool {
        let deadline = *self.deadline.get_or_insert(now + self.timeout(duration));
        deadline <= now
            || overdue_bytes >= interval_bytes / u64::from(2 * self.servers) * u64::from(self.rank)
    }

    /// Returns the time that all lower ranks need for a job that takes `duration`.
    pub(crate) fn timeout(&self, duration: Duration) -> Duration {
        duration * self.rank
    }

    /// The time at which the waiting job may begin at the latest.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Ends the wait, because its job is done or no longer due.
    pub(crate) fn reset(&mut self) {
        self.deadline = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_servers_begin_at_the_same_position_or_time() {
        let roster = Roster::new(2, 3);
        let servers = roster.cluster_of(NodeId(5)).map(|server| Stagger::of(&roster, server));
        let mut beginnings = Vec::new();
        for mut stagger in servers.chain([Stagger::after_all(&roster, ShardId(2))]) {
            let position = (0..600).find(|overdue| stagger.may_begin(Time(0), *overdue, 600, INDEXING_TIME));
            stagger.reset();
            let time = (1000..2000)
                .find(|ms| stagger.may_begin(Time(0) + Duration::from_millis(*ms), 0, 600, INDEXING_TIME));
            beginnings.extend(position.zip(time));
        }
        assert_eq!(beginnings, [(0, 1000), (100, 1100), (200, 1200), (300, 1300)]);
    }
}
