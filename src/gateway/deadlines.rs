//! Answers every admitted request within a time limit, even if the coordinator is stuck, and
//! reports a gateway that makes no progress (Q2).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::types::{Reason, ShardId, Time};
use crate::coordinator::{ClusterTrouble, Input, Op, Outcome, Unserved, WriteOutcome};
use crate::gateway::{Gateway, OutcomeRecipient, RequestId, Sockets, reads};
use crate::transport::admin::findings::{Finding, FindingKind};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Tracks whether the gateway still completes requests.
#[derive(Default)]
pub(super) struct GatewayProgress {
    /// The time at which the coordinator last answered a request that had not timed out.
    pub last: Time,
    next_check: Time,
    is_stalled: bool,
}

/// Returns the outcome that is reported for an operation that has timed out.
fn timeout_outcome(op: &Op) -> Outcome {
    match op {
        Op::Lookup(_) => Outcome::Unserved(Unserved::NoAnswer),
        _ if op.is_transaction() => Outcome::Write(WriteOutcome::Unknown),
        _ => Outcome::Unserved(Unserved::Refused(Reason::NoQuorum)),
    }
}

impl Gateway {
    pub(super) fn is_stopping(&self) -> bool {
        self.answers_due.is_some()
    }

    /// Returns the time for which a request may wait. A server that is about to stop has none left.
    fn answer_limit(&self, now: Time) -> Duration {
        match self.answers_due {
            Some(due) if now >= due => Duration::ZERO,
            _ => self.settings.timeouts.answer(),
        }
    }

    /// Answers the requests that have timed out, and updates whether the gateway is stalled. They
    /// stay pending, and count against the limits, until the coordinator has finished them.
    pub(super) fn answer_overdue(&mut self, now: Time, conns: &mut dyn Sockets) {
        if now < self.progress.next_check {
            return;
        }
        self.progress.next_check = now + CHECK_INTERVAL;
        let limit = self.answer_limit(now);
        for (from, op, form) in self.take_overdue_held(now, limit) {
            self.deliver(now, conns, from, &op, form, timeout_outcome(&op));
        }
        if limit.is_zero() {
            self.end_all_reads(now);
        }

        let is_stopping = self.is_stopping();
        let mut overdue = Vec::new();
        let mut tags = BTreeSet::new();
        let mut oldest = now;
        for (tag, pending) in self.pending.iter_mut() {
            // Ignore a request that waits for earlier ones in its pipeline: a client that does not
            // read its statement delays its own requests.
            if pending.since < oldest && !self.coordinator.has_unanswered_predecessors(tag) {
                oldest = pending.since;
            }
            // Q10: a client that has just closed its side of the connection may still read.
            let is_unwanted = || match pending.from {
                OutcomeRecipient::Reader(RequestId { token, .. })
                | OutcomeRecipient::Program { token, .. } => {
                    conns.has_hung_up(token)
                        && now.since(pending.since) >= self.settings.timeouts.unreachable()
                }
                from => matches!(from, OutcomeRecipient::Nobody),
            };
            if matches!(pending.op, Op::Query(_) | Op::History(..)) && is_unwanted() {
                tags.insert(tag);
            }
            // A server that stops gives up the writes of a batch that wait for earlier ones, so
            // that the others get their response in time.
            let is_batched = matches!(pending.from, OutcomeRecipient::Batch(_));
            if is_stopping && is_batched && self.coordinator.has_unanswered_predecessors(tag) {
                tags.insert(tag);
            }
            // A long pipeline may need a round trip for each request (O1), so the time limit
            // restarts with each reply.
            let is_stuck = || match pending.from {
                OutcomeRecipient::Resp(request) | OutcomeRecipient::Batch(request) => self
                    .clients
                    .get(&request.token)
                    .is_none_or(|client| now.since(client.last_reply) >= limit),
                from => !matches!(from, OutcomeRecipient::Nobody),
            };
            if now.since(pending.since) >= limit && is_stuck() {
                tags.insert(tag);
                overdue.push((
                    std::mem::replace(&mut pending.from, OutcomeRecipient::Nobody),
                    pending.op.clone(),
                    pending.form,
                ));
            }
        }
        self.progress.is_stalled =
            now.since(oldest.max(self.progress.last)) >= self.settings.timeouts.gateway_stall();
        if tags.is_empty() {
            return;
        }
        if !overdue.is_empty() {
            match limit.is_zero() {
                true => log::warn!("gateway: gives up {} requests, because the server stops", overdue.len()),
                false => log::warn!(
                    "gateway: gives up {} requests that have had no answer for {limit:?}",
                    overdue.len()
                ),
            }
        }
        self.coordinator.step(now, Input::GiveUp(tags), &mut self.out);
        for (from, op, form) in overdue {
            self.deliver(now, conns, from, &op, form, timeout_outcome(&op));
        }
    }

    /// See [`Coordinator::trouble_elsewhere`](crate::coordinator::Coordinator::trouble_elsewhere).
    pub(crate) fn trouble_elsewhere(
        &self,
        now: Time,
        home: ShardId,
        has_old_locks: bool,
    ) -> Option<ClusterTrouble> {
        let is_blocking = |tag| self.pending.get(tag).is_some_and(|pending| reads::is_blocking(&pending.op));
        self.coordinator.trouble_elsewhere(now, home, has_old_locks, &is_blocking)
    }

    /// Begins an operation for a client that is gone.
    #[cfg(test)]
    pub(crate) fn begin_unread(&mut self, now: Time, op: Op) {
        let from = OutcomeRecipient::Http(RequestId { token: usize::MAX, number: 0 });
        self.begin(now, from, op, super::ReplyShape::Single);
    }

    /// Returns a finding if the gateway is stalled, whatever the cause.
    pub(crate) fn finding(&self) -> Option<Finding> {
        self.progress.is_stalled.then(|| {
            let text = "client requests are waiting, and its gateway has completed none for a long time; \
                        check the leaders and the connections to them, and restart this server if the \
                        others work";
            Finding::new(FindingKind::GatewayStalled, text).unready()
        })
    }
}
