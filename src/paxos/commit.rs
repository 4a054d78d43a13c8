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
            && leader.delayed.front().is_none_or(|(slot, _)| self.decided.next() < *slot)
            && self.missing_founders().is_empty()
        {
            self.leading().restart_notify_delays();
            self.decide_next(now, out);
        }
        self.repair_log(out);
    }

    /// Keeps this leader from deciding `slot`, and so all later ones, before `until`. Replication
    /// goes on meanwhile. To the other servers, this looks like slow acknowledgements.
    pub(crate) fn delay_decision(&mut self, slot: Slot, until: Time) {
        self.leading().delayed.push_back((slot, until));
    }

    /// Decides the accepted slots whose delays are over.
    pub(super) fn end_delays(&mut self, now: Time, out: &mut Output) {
        let Role::Leader(leader) = &mut self.role else { return };
        let over = leader.delayed.iter().take_while(|(_, until)| *until <= now).count();
        if over > 0 {
            leader.delayed.drain(..over);
            self.decide_accepted(now, out);
        }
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
    /// (W3). If it changes the members, this server's ballot ends (M2).
    fn decide_next(&mut self, now: Time, out: &mut Output) {
        let next = self.decided.next();
        let (_, value) = self.log.get(next).expect("P2: a decided slot has its value in the log");
        let rejoined = self.membership.rejoins_in(value);
        let lineups = self.membership.lineups_in(value);
        self.decided = next;
        for (server, rejoined) in rejoined {
            self.readmit(now, server, rejoined, out);
        }
        for lineup in lineups {
            if lineup.follows(self.lineup().version) {
                self.adopt(now, lineup, out);
            }
        }
    }
}
