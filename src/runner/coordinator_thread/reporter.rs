//! Reports the failed transactions of this coordinator to a server, so that the console can show
//! them.

use std::time::Duration;

use crate::base::codec::kind;
use crate::base::types::{NodeId, Time};
use crate::shard::witness::Testimony;
use crate::transport::admin::failures::Failures;
use crate::transport::connections::Conns;

/// The minimum interval between two reports, unless [`Reporter::hurry`] is called.
const REPORT_EVERY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Reporter {
    /// The failures since the last report.
    pub unsent: Failures,
    /// The server that answered last, and so is most likely up.
    pub last_responder: Option<NodeId>,
    due: Time,
}

impl Reporter {
    /// Makes the next report due immediately.
    pub(super) fn hurry(&mut self) {
        self.due = Time::default();
    }

    /// Queues a report if one is due. Without a connection, the failures wait for a later call.
    pub(super) fn report(&mut self, now: Time, conns: &mut Conns) {
        if now < self.due || self.unsent == Failures::default() {
            return;
        }
        self.due = now + REPORT_EVERY;
        let servers = self.last_responder.into_iter().chain(conns.context.roster().servers());
        let token = servers.filter_map(|server| conns.dialled(server)).find(|token| conns.is_usable(*token));
        // The failures are an optional message, after the capabilities and an empty testimony.
        let report = (conns.capabilities, None::<Testimony>, self.unsent);
        if token.is_some_and(|token| conns.send(token, kind::CAPABILITIES, &report)) {
            self.unsent = Failures::default();
        }
    }
}
