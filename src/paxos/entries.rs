//! Sends decided entries to servers that lack them, from memory or from disk.

use crate::base::types::{Ballot, NodeId, Record, Slot, Time, Value};
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output, ReadLog, ReadPurpose};
use crate::paxos::replica::{Replica, Role};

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
            ReadPurpose::Fetch(to) => out.now.push((to, Message::Entries(Entries { first, entries }))),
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
                self.send_values(to, entries, out);
                self.send_entries(to, out);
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

    pub(super) fn on_fetch(&mut self, from: NodeId, m: Fetch, out: &mut Output) {
        if m.from > self.known_decided() {
            out.events.push(Event::Ignored { from, what: "a fetch of undecided slots" });
        } else if m.from <= self.log.floor() || m.from > self.decided {
            out.reads.push(self.read_log(ReadPurpose::Fetch(from), m.from));
        } else {
            let entries = self.log.slice(m.from, self.decided, self.limits.catch_up_bytes);
            out.now.push((from, Message::Entries(Entries { first: m.from, entries })));
        }
    }

    pub(super) fn read_log(&self, purpose: ReadPurpose, from: Slot) -> ReadLog {
        ReadLog { purpose, from, to: self.known_decided(), max_bytes: self.limits.catch_up_bytes }
    }
}
