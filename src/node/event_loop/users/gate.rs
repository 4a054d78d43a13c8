//! Keeps users out of a server that has just started, until it knows which users were removed while
//! it was down (U2). Its disk and its file may both be stale, so it waits for the leaders of the
//! shards. After the first leader, it waits only briefly for the others.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::types::{ShardId, Time};

/// The time for which the server waits for further leaders after the first one. A cluster that is
/// down must not keep the others from serving.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The time for which the requests of users wait for the first leader before they are refused.
const DEFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The treatment that the requests of users currently get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UserAdmission {
    Served,
    Deferred,
    Refused,
}

pub(super) struct Gate {
    started: Time,
    /// The shards from whose leaders the server has not received the users yet.
    awaited: BTreeSet<ShardId>,
    /// When [`LEADER_WAIT`] began, which is at the first leader's users.
    leader_wait_start: Option<Time>,
}

impl Gate {
    pub(super) fn new(now: Time, awaited: BTreeSet<ShardId>) -> Gate {
        Gate { started: now, awaited, leader_wait_start: None }
    }

    /// Records that the server has all user records that the leader of `shard` has.
    pub(super) fn record_leader(&mut self, now: Time, shard: ShardId) {
        if self.awaited.remove(&shard) {
            self.leader_wait_start.get_or_insert(now);
        }
    }

    pub(super) fn admission(&self, now: Time) -> UserAdmission {
        match self.leader_wait_start {
            Some(start) if self.awaited.is_empty() || now.since(start) >= LEADER_WAIT => {
                UserAdmission::Served
            }
            Some(_) => UserAdmission::Deferred,
            None if now.since(self.started) < DEFER_TIMEOUT => UserAdmission::Deferred,
            None => UserAdmission::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000)
    }

    fn gate() -> Gate {
        Gate::new(at(0), [ShardId(1), ShardId(2)].into())
    }

    #[test]
    fn users_need_one_leader_and_wait_briefly_for_the_others() {
        let mut gate = gate();
        assert_eq!(
            [4, 5, 900].map(|now| gate.admission(at(now))),
            [UserAdmission::Deferred, UserAdmission::Refused, UserAdmission::Refused]
        );
        gate.record_leader(at(900), ShardId(2));
        assert_eq!(
            [901, 902].map(|now| gate.admission(at(now))),
            [UserAdmission::Deferred, UserAdmission::Served],
            "U2"
        );
        gate.record_leader(at(901), ShardId(1));
        assert_eq!(gate.admission(at(901)), UserAdmission::Served);
    }

    #[test]
    fn the_leader_of_a_cluster_that_does_not_count_lets_no_user_in() {
        let mut gate = gate();
        gate.record_leader(at(1), ShardId(3));
        assert_eq!(gate.admission(at(900)), UserAdmission::Refused, "U2");
    }
}
