//! Keeps users out of a server that has just started, until it knows which users were removed while
//! it was down (U2). Its disk and its file may both be stale, so it waits for the leaders of the
//! shards. After the first leader, it waits only briefly for the others.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::types::{ShardId, Time};

/// The time for which the server waits for further leaders after the first one. A cluster that is
/// down must not keep the others from serving.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The time for which the requests of users wait for the first leader before they are refused. A
/// server that started under older rules serves them instead.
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
    /// When [`LEADER_WAIT`] began: at the first leader's users, or when the server caught up with a
    /// cluster whose rules do not store users.
    leader_wait_start: Option<Time>,
    /// Whether the server started with a state whose rules do not store users. Its file then
    /// applies, unless its cluster turns out to have adopted newer rules.
    had_older_rules: bool,
}

impl Gate {
    pub(super) fn new(now: Time, awaited: BTreeSet<ShardId>, had_older_rules: bool) -> Gate {
        Gate { started: now, awaited, leader_wait_start: None, had_older_rules }
    }

    /// Records that the server has all user records that the leader of `shard` has.
    pub(super) fn record_leader(&mut self, now: Time, shard: ShardId) {
        if self.awaited.remove(&shard) {
            self.leader_wait_start.get_or_insert(now);
        }
    }

    /// Records that the server has caught up with its cluster, whose rules do not store users. A
    /// new bank is about to adopt newer rules, so a server with a new disk still waits for
    /// [`LEADER_WAIT`].
    pub(super) fn caught_up_with_older_rules(&mut self, now: Time) {
        self.leader_wait_start.get_or_insert(now);
        if self.had_older_rules {
            self.awaited.clear();
        }
    }

    pub(super) fn admission(&self, now: Time) -> UserAdmission {
        match self.leader_wait_start {
            Some(start) if self.awaited.is_empty() || now.since(start) >= LEADER_WAIT => {
                UserAdmission::Served
            }
            Some(_) => UserAdmission::Deferred,
            None if now.since(self.started) < DEFER_TIMEOUT => UserAdmission::Deferred,
            None if self.had_older_rules => UserAdmission::Served,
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

    fn gate(had_older_rules: bool) -> Gate {
        Gate::new(at(0), [ShardId(1), ShardId(2)].into(), had_older_rules)
    }

    #[test]
    fn users_need_one_leader_and_wait_briefly_for_the_others() {
        let mut gate = gate(false);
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
    fn under_older_rules_the_file_is_enough() {
        let mut upgraded = gate(true);
        let mut empty = gate(false);
        assert_eq!(
            [4, 5].map(|now| upgraded.admission(at(now))),
            [UserAdmission::Deferred, UserAdmission::Served]
        );
        upgraded.caught_up_with_older_rules(at(1));
        empty.caught_up_with_older_rules(at(1));
        assert_eq!(upgraded.admission(at(1)), UserAdmission::Served);
        assert_eq!(
            [1, 3].map(|now| empty.admission(at(now))),
            [UserAdmission::Deferred, UserAdmission::Served]
        );
    }

    #[test]
    fn the_leader_of_a_cluster_that_does_not_count_lets_no_user_in() {
        let mut gate = gate(false);
        gate.record_leader(at(1), ShardId(3));
        assert_eq!(gate.admission(at(900)), UserAdmission::Refused, "U2");
    }
}
