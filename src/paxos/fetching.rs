//! The requests of a learner (a server that does not vote, W3) for decided slots.
//!
//! An answer may take longer than many heartbeats. A learner therefore has one request outstanding,
//! and repeats it only after a timeout that adapts to its link (Q7).

use crate::base::types::{NodeId, Slot, Time};
use crate::paxos::message::{Fetch, Message};
use crate::paxos::output::Output;
use crate::paxos::replica::Replica;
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
