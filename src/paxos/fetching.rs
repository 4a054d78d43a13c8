//! Fetches decided slots, for a candidate that lacks some, for a learner (a server that does not
//! vote, W3), and for a server that has missed a switch (M3).
//!
//! An answer may take longer than many heartbeats. A learner therefore has one request outstanding,
//! and repeats it only after a timeout that adapts to its link (Q7).

use crate::base::types::{NodeId, Record, Slot, Time};
use crate::paxos::message::{Entries, Fetch, Message};
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};
use crate::support::patience::Patience;

#[derive(Clone, Default, Debug)]
pub(super) struct LearnerFetch {
    /// The first slot of the outstanding request, and the time at which it counts as lost.
    outstanding: Option<(Slot, Time)>,
    /// The server that got the outstanding request because it was known to have the slots.
    source: Option<NodeId>,
    patience: Patience,
}

impl Replica {
    /// Stores the decided slots that another server has sent.
    pub(super) fn on_entries(&mut self, now: Time, from: NodeId, m: Entries, out: &mut Output) {
        self.restore_entry(now, &m, out);
        if self.is_leader() || !matches!(self.role, Role::Candidate { .. }) && !self.needs_entries() {
            return;
        }
        if self.is_paused {
            return out.events.push(Event::Paused);
        }

        let before = self.decided;
        let mut slot = m.first;
        for (ballot, value) in m.entries {
            if slot == self.decided.next() {
                if !self.fits(&value, out) {
                    out.events.push(Event::NoSpace { what: "decided slots of other servers" });
                    break;
                }
                // The value is decided, so any vote of a higher ballot for this slot has the same
                // value.
                let ballot = ballot.min(self.promised);
                out.records.push(Record::Learn { slot, ballot, value: value.clone() });
                self.log.put(slot, ballot, value);
                self.set_decided(now, slot, out);
                self.position = self.position.max(slot);
            }
            slot = slot.next();
        }

        // Only an answer with new entries leads to another request. If repeated answers did as
        // well, a network that duplicates messages would double the requests again and again.
        if self.decided == before {
            out.events.push(Event::Ignored { from, what: "entries that add nothing" });
            return;
        }
        out.events.push(Event::CaughtUp { from, decided: self.decided });
        self.end_fetch(now);
        if !self.is_voter() && self.decided < self.membership.known || self.lacks_switch() {
            self.fetch_as_learner(now, Some(from), out);
        }
        self.continue_campaign(now, out);
    }

    /// Asks `source` for the next decided slots, unless they are on their way. Without a source it
    /// asks all servers: one of the slots may readmit this learner, and without its vote there may
    /// be no leader that could send it (W3).
    pub(super) fn fetch_as_learner(&mut self, now: Time, source: Option<NodeId>, out: &mut Output) {
        let from = self.decided.next();
        if self.learner_fetch.0.outstanding.is_some_and(|(slot, _)| slot != from) {
            self.end_fetch(now);
        }
        let fetch = &mut self.learner_fetch.0;
        // The earlier source may have failed, as when a new leader appears.
        let has_new_source = source.is_some() && source != fetch.source;
        if fetch.outstanding.is_some_and(|(_, due)| now < due) && !has_new_source {
            return;
        }
        fetch.source = source.or(fetch.source);
        fetch.outstanding = Some((from, now + fetch.patience.ask(now, self.timeouts.election())));
        let asked = source.map_or_else(|| self.peers(), |source| vec![source]);
        out.now.extend(asked.into_iter().map(|server| (server, Message::Fetch(Fetch { from }))));
    }

    /// Records that the outstanding request has an answer: the slots, or the offer of a snapshot.
    pub(crate) fn end_fetch(&mut self, now: Time) {
        let fetch = &mut self.learner_fetch.0;
        fetch.outstanding = None;
        fetch.source = None;
        fetch.patience.record_answer(now);
    }
}
