//! Sends decided entries to servers that lack them, from memory or from disk.
//!
//! A candidate gets one message for each request. A learner asks again after each message, so its
//! leader takes these requests as confirmations, and keeps further messages under way (Q7).

use crate::base::types::{Ballot, NodeId, Record, Slot, Time, Value};
use crate::paxos::in_flight::InFlight;
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output, ReadLog, ReadPurpose};
use crate::paxos::replica::{Replica, Role};

/// The decided entries that a leader has sent to a learner.
#[derive(Clone, Default, Debug)]
pub(crate) struct LearnerFeed {
    /// The first slot of the learner's last request.
    asked: Slot,
    /// The first slot that has not been sent.
    next: Slot,
    in_flight: InFlight,
}

impl Replica {
    /// Handles the entries that a [`ReadLog`] asked for.
    pub(crate) fn log_read(
        &mut self,
        now: Time,
        purpose: ReadPurpose,
        first: Slot,
        entries: Vec<(Ballot, Value)>,
        out: &mut Output,
    ) {
        match purpose {
            ReadPurpose::Salvage => self.salvage(now, first, entries, out),
            ReadPurpose::Fetch(to) if entries.is_empty() => out.gone.push(to),
            ReadPurpose::Fetch(to) => self.send_decided(now, to, Entries { first, entries }, out),
            ReadPurpose::CatchUp(to) => {
                let Role::Leader(leader) = &mut self.role else { return };
                let Some(progress) = leader.progress.get_mut(&to) else { return };
                progress.reading = false;
                if progress.sent.next() != first {
                    return;
                }
                if entries.is_empty() {
                    progress.needs_snapshot = true;
                    return out.gone.push(to);
                }
                self.send_values(now, to, entries, out);
                self.send_entries(now, to, out);
            }
        }
    }

    /// W2: a [`ReadLog`] found a decided value damaged on disk. The server that needed it gets a
    /// snapshot instead, and this server asks the others for the value.
    pub(crate) fn log_unreadable(&mut self, now: Time, purpose: ReadPurpose, slot: Slot, out: &mut Output) {
        let interval = self.timeouts.heartbeat();
        match purpose {
            // If the disk still cannot return it, the value comes from other servers, like any lost
            // one.
            ReadPurpose::Salvage => return self.salvage_again(now + interval),
            ReadPurpose::Fetch(to) => out.gone.push(to),
            ReadPurpose::CatchUp(to) => {
                let Role::Leader(leader) = &mut self.role else { return };
                let Some(progress) = leader.progress.get_mut(&to) else { return };
                progress.reading = false;
                progress.needs_snapshot = true;
                out.gone.push(to);
            }
        }
        // The others may be unable to read it, too, and would ask this server in turn.
        let patience = &mut self.unreadable_patience.0;
        if self.unreadable.is_some_and(|(_, asked)| now.since(asked) < patience.timeout()) {
            return;
        }
        patience.ask(now, interval);
        self.unreadable = Some((slot, now));
        out.now.extend(self.peers().into_iter().map(|peer| (peer, Message::Fetch(Fetch { from: slot }))));
    }

    /// Writes a value again that the disk could no longer return, once another server has sent it.
    pub(super) fn restore_entry(&mut self, now: Time, m: &Entries, out: &mut Output) {
        if self.unreadable.is_none_or(|(slot, _)| slot != m.first) || m.first > self.decided {
            return;
        }
        let Some((ballot, value)) = m.entries.first() else { return };
        if self.fits(value, out) {
            let slot = m.first;
            let ballot = (*ballot).min(self.promised);
            out.records.push(Record::Learn { slot, ballot, value: value.clone() });
            out.events.push(Event::Rewritten { slot });
            self.unreadable = None;
            self.unreadable_patience.0.record_answer(now);
        }
    }

    /// Notes that `server` is a learner, if this server leads.
    pub(super) fn open_feed(&mut self, server: NodeId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.progress_of(server).feed.0.get_or_insert_default();
        }
    }

    fn feed_of(&mut self, server: NodeId) -> Option<&mut LearnerFeed> {
        let Role::Leader(leader) = &mut self.role else { return None };
        // The server may have retired while its entries were read from disk.
        leader.progress.get_mut(&server)?.feed.0.as_mut()
    }

    pub(super) fn on_fetch(&mut self, now: Time, from: NodeId, m: Fetch, out: &mut Output) {
        if m.from > self.known_decided() {
            return out.events.push(Event::Ignored { from, what: "a fetch of undecided slots" });
        }
        match self.feed_of(from) {
            Some(feed) if feed.asked < m.from && m.from <= feed.next => {
                feed.asked = m.from;
                feed.in_flight.confirm(now, Slot(m.from.0 - 1));
                return self.continue_feed(now, from, out);
            }
            // A repeated request means that a message was lost.
            Some(feed) => *feed = LearnerFeed { asked: m.from, next: m.from, in_flight: InFlight::default() },
            None => {}
        }
        self.serve_from(now, from, m.from, out);
    }

    /// Sends the decided entries from `first` on, or begins to read them.
    fn serve_from(&mut self, now: Time, to: NodeId, first: Slot, out: &mut Output) {
        if first <= self.log.floor() || first > self.decided {
            out.reads.push(self.read_log(ReadPurpose::Fetch(to), first));
        } else {
            let entries = self.log.slice(first, self.decided, self.limits.catch_up_bytes);
            self.send_decided(now, to, Entries { first, entries }, out);
        }
    }

    fn send_decided(&mut self, now: Time, to: NodeId, m: Entries, out: &mut Output) {
        let Some(feed) = self.feed_of(to).filter(|feed| feed.next == m.first) else {
            return out.now.push((to, Message::Entries(m)));
        };
        let last = Slot(m.first.0 + m.entries.len() as u64 - 1);
        feed.next = last.next();
        feed.in_flight.record_sent(now, last, &m.entries);
        out.now.push((to, Message::Entries(m)));
        self.continue_feed(now, to, out);
    }

    fn continue_feed(&mut self, now: Time, to: NodeId, out: &mut Output) {
        let next = self.feed_of(to).filter(|feed| feed.in_flight.has_room()).map(|feed| feed.next);
        if let Some(next) = next.filter(|next| *next <= self.decided) {
            self.serve_from(now, to, next, out);
        }
    }

    pub(super) fn read_log(&self, purpose: ReadPurpose, from: Slot) -> ReadLog {
        ReadLog { purpose, from, to: self.known_decided(), max_bytes: self.limits.catch_up_bytes }
    }
}
