//! The acceptor: it promises ballots in phase 1, and accepts values in phase 2.
//!
//! [`Replica::message`] checks the ballot of each message first. It refuses a lower ballot than the
//! promised one, and promises a higher one. Every answer leaves through [`Output::after`], so it
//! waits until its record is on disk (P1).

use crate::base::types::{Ballot, NodeId, Record, Slot, Time, Value};
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Promises a higher ballot, which ends any role in a lower one.
    pub(super) fn promise(&mut self, now: Time, ballot: Ballot, out: &mut Output) {
        self.raise_promise(now, ballot, out);
        self.record_promise(out);
    }

    /// Promises a ballot that a decided entry implies, so a full disk may delay the record.
    pub(super) fn promise_implicitly(&mut self, now: Time, ballot: Ballot, out: &mut Output) {
        self.raise_promise(now, ballot, out);
        if self.can_promise(out) {
            self.record_promise(out);
        } else {
            self.membership.promise_unsaved = true;
        }
    }

    pub(super) fn record_promise(&mut self, out: &mut Output) {
        // M3: the disk learns of a switch before it holds a promise of the new epoch.
        if self.promised.epoch() > 0 && self.saved < self.decided {
            out.records.push(Record::Decided(self.decided));
            self.saved = self.decided;
        }
        out.records.push(Record::Promise(self.promised));
    }

    fn raise_promise(&mut self, now: Time, ballot: Ballot, out: &mut Output) {
        assert!(ballot > self.promised, "P1: a promise is never lowered");
        self.step_down(now, "another server was promised a higher ballot", out);
        self.promised = ballot;
        self.position = self.decided;
        self.election.forget_leader();
        out.events.push(Event::Promised { ballot });
        self.reset_deadline(now);
    }

    pub(super) fn on_prepare(&mut self, now: Time, m: Prepare, out: &mut Output) {
        let voter = self.is_voter();
        let to = m.ballot.leader().expect("the ballot check named the candidate");
        if !voter && to != self.me {
            self.exchange_decided(now, to, &m, out);
        }
        if !voter && !self.may_found() {
            return;
        }
        let loss = self.loss();
        let incarnation = self.membership.mine();
        let votes = match loss {
            None => self.log.slice(self.decided.next(), self.log.last(), usize::MAX),
            Some(_) => Vec::new(),
        };
        let promise = Promise { ballot: m.ballot, decided: self.decided, votes, loss, incarnation, voter };
        out.after.push((to, Message::Promise(promise)));
    }

    pub(super) fn on_accept(&mut self, now: Time, from: NodeId, m: Accept, out: &mut Output) {
        self.follow(now, from);
        if !self.is_voter() && !self.is_invited(&m) {
            return;
        }
        // W2: this server knows some slots as decided but has lost their values. It accepts a
        // proposal for such a slot only if the leader knows the slot as decided, too. Otherwise the
        // decision may come from a later ballot than the leader's.
        let may_accept = |slot| slot > self.known_decided() || slot <= m.decided.max(self.decided);
        let mut values: Vec<(Slot, Value)> = (m.first.0..).map(Slot).zip(m.values).collect();
        if let Some(first) = values.iter().position(|(slot, _)| !may_accept(*slot)) {
            let what = "a proposal for a slot that is decided, unknown to its leader, and lost here";
            out.events.push(Event::Ignored { from, what });
            values.truncate(first);
        }
        for (slot, value) in values {
            // P2: in each ballot, slot n+1 is accepted only after slot n. Slots up to the position
            // are duplicates.
            if slot == self.position.next() {
                if self.is_paused {
                    out.events.push(Event::Paused);
                    break;
                }
                if !self.fits(&value, out) {
                    // Treated as lost: the leader sends it again when there is space.
                    out.events.push(Event::NoSpace { what: "a proposal" });
                    break;
                }
                out.records.push(Record::Accept { slot, ballot: m.ballot, value: value.clone() });
                self.log.put(slot, m.ballot, value);
                self.position = slot;
            }
        }
        self.learn_decided(now, m.decided, out);
        // W3: the value that was just accepted may name another disk of this server.
        if !self.is_voter() {
            return;
        }
        let incarnation = self.membership.mine();
        let accepted = Accepted { ballot: m.ballot, position: self.position, incarnation };
        out.after.push((from, Message::Accepted(accepted)));
    }

    pub(super) fn on_heartbeat(&mut self, now: Time, from: NodeId, m: Heartbeat, out: &mut Output) {
        self.follow(now, from);
        if !self.is_voter() {
            return self.answer_as_learner(now, from, m, out);
        }
        self.learn_decided(now, m.decided, out);
        self.settle_forgotten_votes(m.phase1_end, out);
        let incarnation = self.membership.mine();
        let space = self.full_disk.is_some().then(|| self.space_to_accept(out));
        let Heartbeat { ballot, round, .. } = m;
        let position = self.position;
        let forgotten_votes = self.forgotten_votes();
        let reply = HeartbeatReply { ballot, round, position, space, forgotten_votes, incarnation };
        out.after.push((from, Message::HeartbeatReply(reply)));
    }

    pub(super) fn follow(&mut self, now: Time, leader: NodeId) {
        assert!(leader != self.me, "P2: a leader accepts its own proposals directly");
        self.role = Role::Follower;
        self.election.hear_leader(now, leader);
        self.reset_deadline(now);
    }
}
