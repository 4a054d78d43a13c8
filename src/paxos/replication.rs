//! The replication of a leader's log, and the choice of the followers that get a proposal first.
//!
//! A proposal goes at once to the fastest followers, as many as form a majority with the leader.
//! The others receive several proposals together a little later, along with the decisions made
//! meanwhile. If CPUs or disks are shared, clients would otherwise wait for turns of servers that
//! no majority needs. (I. Moraru, D. Andersen and M. Kaminsky, "There Is More Consensus in
//! Egalitarian Parliaments", SOSP 2013, call a leader *thrifty* that sends to a majority only.)
//!
//! A periodic *race* identifies the fastest followers. Once in a heartbeat interval, the proposals
//! of one turn go to all followers at once, and the leader measures how long each takes to accept
//! them. No follower has to wait unless a majority was quicker than [`NOTIFY_DELAY`]. If a disk or
//! the network is slow, all followers therefore get everything at once, and a follower that stalls
//! does not delay the others. If everything is quick, a stall costs a short delay until the next
//! race.

use std::time::Duration;

use crate::base::config::limits::{READ_SLOTS, RECORD_BYTES};
use crate::base::types::{Ballot, NodeId, Slot, Time, Value};
use crate::paxos::disk_space::record_bytes;
use crate::paxos::leader::Leader;
use crate::paxos::message::{Accept, Heartbeat, Message};
use crate::paxos::output::{Output, ReadPurpose};
use crate::paxos::replica::{Replica, Role};

/// The delay before a follower is sent a decision, or a proposal that other followers have
/// received. Each decision restarts it.
const NOTIFY_DELAY: Duration = Duration::from_millis(2);

/// The most proposals that wait for a follower that no majority needs.
const MAX_DELAYED_SLOTS: u64 = 8;

impl Replica {
    /// Starts a heartbeat round and returns its number. Once [`Replica::confirmed_round`] reaches
    /// it, this server was still the leader when the round started (P5).
    pub(crate) fn begin_round(&mut self, out: &mut Output) -> u64 {
        let leader = self.leading();
        leader.round += 1;
        let round = leader.round;
        for peer in self.peers() {
            self.send_heartbeat(peer, out);
        }
        round
    }

    fn send_heartbeat(&mut self, to: NodeId, out: &mut Output) {
        let ballot = self.promised;
        let decided = self.decided;
        let leader = self.leading();
        let round = leader.round;
        let phase1_end = leader.phase1_end;
        leader.progress_of(to).sent_decided = decided;
        out.now.push((to, Message::Heartbeat(Heartbeat { ballot, round, decided, phase1_end })));
    }

    /// Sends each follower the proposals and decisions that are due.
    pub(super) fn replicate(&mut self, now: Time, out: &mut Output) {
        let me = self.me;
        let decided = self.decided;
        let last = self.log.last();
        let leader = self.leading();
        if leader.race_due && last > decided.max(leader.progress_of(me).sent) {
            leader.race = (last, now);
            leader.race_due = false;
        }
        for peer in self.peers() {
            self.notify(now, peer, out);
        }
    }

    /// Sends the follower `to` the proposals and decisions that cannot wait, and sets the deadline
    /// for the rest.
    fn notify(&mut self, now: Time, to: NodeId, out: &mut Output) {
        let me = self.me;
        let majority = self.majority();
        let decided = self.decided;
        let last = self.log.last();
        let half_window = self.limits.window_slots / 2;
        let leader = self.leading();
        let progress = leader.progress_of(to);
        let due = progress.notify_due.take_if(|due| *due <= now).is_some();
        let is_far_behind = progress.acked.is_some_and(|acked| acked.0 + half_window < last.0)
            || progress.sent.0 + MAX_DELAYED_SLOTS <= last.0;
        if due || is_far_behind || !leader.can_wait(to, me, majority, NOTIFY_DELAY) {
            self.send_entries(now, to, out);
        }
        if due && self.leading().progress_of(to).sent_decided < decided {
            self.send_heartbeat(to, out);
        }
        let progress = self.leading().progress_of(to);
        let lacks = progress.sent_decided < decided || progress.sent < last;
        progress.notify_due = lacks.then(|| progress.notify_due.unwrap_or(now + NOTIFY_DELAY));
    }

    /// Returns the deadlines for sending followers the proposals and decisions that they lack and
    /// can receive.
    pub(super) fn notify_deadlines(&self, leader: &Leader) -> impl Iterator<Item = Time> {
        leader.progress.iter().filter_map(|(id, progress)| {
            let lacks = progress.sent_decided < self.decided || self.next_entries(*id).is_some();
            progress.notify_due.filter(|_| lacks)
        })
    }

    /// The first and last slot that a follower can receive next, if its window and its disk have
    /// space. It may always have as many small slots under way as the leader has open. Anything
    /// more needs room on its link (Q7).
    fn next_entries(&self, to: NodeId) -> Option<(Slot, Slot)> {
        let Role::Leader(leader) = &self.role else { return None };
        let progress = &leader.progress[&to];
        let mut end = Slot(progress.acked?.0 + self.limits.window_slots);
        if progress.in_flight.0.has_room() {
            end = end.max(Slot(progress.sent.0 + READ_SLOTS as u64));
        } else if !progress.in_flight.0.is_small() {
            return None;
        }
        let end = end.min(self.log.last());
        if progress.reading || progress.needs_snapshot || progress.sent >= end {
            return None;
        }
        let first = progress.sent.next();
        // A follower without space receives the entry when it has some. Until then, each round
        // would send it in vain.
        let bytes = self.log.get(first).map_or(RECORD_BYTES, |(_, value)| record_bytes(value));
        (bytes <= progress.space.unwrap_or(u64::MAX)).then_some((first, end))
    }

    /// Sends a follower every entry that it can receive now. If entries have to be read from disk,
    /// [`Replica::log_read`] continues.
    pub(super) fn send_entries(&mut self, now: Time, to: NodeId, out: &mut Output) {
        while let Some((first, end)) = self.next_entries(to) {
            if first <= self.log.floor() {
                self.leading().progress_of(to).reading = true;
                out.reads.push(self.read_log(ReadPurpose::CatchUp(to), first));
                return;
            }
            let space = self.leading().progress_of(to).space.unwrap_or(u64::MAX);
            let bytes = space.min(self.limits.catch_up_bytes as u64) as usize;
            let entries = self.log.slice(first, end, bytes);
            self.send_values(now, to, entries, out);
        }
    }

    /// Sends a follower the next values, together with the decided slot.
    pub(super) fn send_values(
        &mut self,
        now: Time,
        to: NodeId,
        entries: Vec<(Ballot, Value)>,
        out: &mut Output,
    ) {
        let ballot = self.promised;
        let decided = self.decided;
        let leader = self.leading();
        let round = leader.round;
        let progress = leader.progress_of(to);
        let first = progress.sent.next();
        progress.sent = Slot(progress.sent.0 + entries.len() as u64);
        progress.in_flight.0.record_sent(now, progress.sent, &entries);
        progress.sent_in_round = round;
        progress.sent_decided = decided;
        let values = entries.into_iter().map(|(_, value)| value).collect();
        out.now.push((to, Message::Accept(Accept { ballot, decided, first, values })));
    }
}
