//! The moment of commit: how slots become decided at a leader and at all other servers.

use crate::base::types::{Slot, Time};
use crate::paxos::output::Output;
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Decides every slot that a majority has accepted in this leader's ballot: **the moment of
    /// commit**. A founding entry of this ballot needs every server instead.
    ///
    /// The majority is counted again for each slot, because a decided `Rejoin` replaces a server's
    /// disk, and the new disk has not accepted what the old one had (W3).
    pub(super) fn decide_accepted(&mut self, now: Time, out: &mut Output) {
        let majority = self.majority();
        while let Role::Leader(leader) = &self.role
            && leader.majority_position(majority) > self.decided
            && self.missing_founders().is_empty()
        {
            self.leading().restart_notify_delays();
            self.decide_next(now, out);
        }
        self.repair_log(out);
    }

    /// Follows the leader's decided slot, as far as this server has accepted the slots in the same
    /// ballot. Beyond that, this server's votes may be for other values than the decided ones (P2).
    pub(super) fn learn_decided(&mut self, now: Time, decided: Slot, out: &mut Output) {
        self.set_decided(now, decided.min(self.position), out);
    }

    /// Advances this server's decided slot to `slot`, if it is lower. Every slot up to `slot` must
    /// be decided and have its value in the log.
    pub(super) fn set_decided(&mut self, now: Time, slot: Slot, out: &mut Output) {
        while self.decided < slot {
            self.decide_next(now, out);
        }
        self.repair_log(out);
    }

    /// Decides the next slot. If its value readmits servers, their new disks vote from here on
    /// (W3).
    fn decide_next(&mut self, now: Time, out: &mut Output) {
        let next = self.decided.next();
        let (_, value) = self.log.get(next).expect("P2: a decided slot has its value in the log");
        let rejoined = self.membership.rejoins_in(value);
        self.decided = next;
        for (server, rejoined) in rejoined {
            self.readmit(now, server, rejoined, out);
        }
    }
}
