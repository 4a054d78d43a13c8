//! Sends decided entries to servers that lack them, from memory or from disk.

use crate::base::types::{Ballot, NodeId, Record, Slot, Time, Value};
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output, Purpose, ReadLog};
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Handles the entries that a [`ReadLog`] asked for.
    pub(crate) fn log_read(
        &mut self,
        now: Time,
        purpose: Purpose,
        first: Slot,
        entries: Vec<(Ballot, Value)>,
        out: &mut Output,
    ) {
        match purpose {
            Purpose::Salvage => self.salvage(now, first, entries, out),
            Purpose::Fetch(to) if entries.is_empty() => out.gone.push(to),
            Purpose::Fetch(to) => out.now.push((to, Message::Entries(Entries { first, entries }))),
            Purpose::CatchUp(to) => {
                let Role::Leader(leader) = &mut self.role else { return };
                let Some(progress) = leader.progress.get_mut(&to) else { return };
                progress.reading = false;
                if progress.sent.next() != first {
                    return;
                }
                if entries.is_empty() {
                    progress.gone = true;
                    return out.gone.push(to);
                }
                self.send_values(to, entries, out);
                self.send_entries(to, out);
            }
        }
    }

    /// W2: a [`ReadLog`] found a decided value damaged on disk. The server that needed it gets a
    /// snapshot instead, and this server asks the others for the value.
    pub(crate) fn log_unreadable(&mut self, now: Time, purpose: Purpose, slot: Slot, out: &mut Output) {
        let pause = self.timeouts.heartbeat();
        match purpose {
            // If the disk still cannot return it, the value comes from other servers, like any lost
            // one.
            Purpose::Salvage => return self.salvage_again(now + pause),
            Purpose::Fetch(to) => out.gone.push(to),
            Purpose::CatchUp(to) => {
                let Role::Leader(leader) = &mut self.role else { return };
                let Some(progress) = leader.progress.get_mut(&to) else { return };
                progress.reading = false;
                progress.gone = true;
                out.gone.push(to);
            }
        }
        // The others may be unable to read it, too, and would ask this server in turn.
        if self.unreadable.is_some_and(|(_, asked)| now.since(asked) < pause) {
            return;
        }
        self.unreadable = Some((slot, now));
        out.now.extend(self.peers().into_iter().map(|peer| (peer, Message::Fetch(Fetch { from: slot }))));
    }

    /// Writes a value again that the disk could no longer return, once another server has sent it.
    pub(super) fn restore_entry(&mut self, m: &Entries, out: &mut Output) {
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
        }
    }

    pub(super) fn on_fetch(&mut self, from: NodeId, m: Fetch, out: &mut Output) {
        if m.from > self.known() {
            out.events.push(Event::Ignored { from, what: "a fetch of undecided slots" });
        } else if m.from <= self.log.floor() || m.from > self.decided {
            out.reads.push(self.read_log(Purpose::Fetch(from), m.from));
        } else {
            let entries = self.log.slice(m.from, self.decided, self.limits.catch_up_bytes);
            out.now.push((from, Message::Entries(Entries { first: m.from, entries })));
        }
    }

    pub(super) fn read_log(&self, purpose: Purpose, from: Slot) -> ReadLog {
        ReadLog { purpose, from, to: self.known(), max_bytes: self.limits.catch_up_bytes }
    }
}
