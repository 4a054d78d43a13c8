//! Sends the first query of a [ledger read](super::reads) before the read's turn, so that the reads
//! of a pipeline share their rounds.
//!
//! A read of specific accounts may start once the earlier writes and barriers of its connection are
//! answered. Its pipeline position keeps the later writes waiting (O1). The read of a reversal
//! starts at once, because an entry never changes. An early query that fails is repeated in its
//! turn.

use std::sync::Arc;

use crate::base::types::Time;
use crate::coordinator::{Op, Outcome, ReadOutcome};
use crate::gateway::reads::QueuedRead;
use crate::gateway::{Gateway, OutcomeRecipient, ReplyShape, RequestId, has_room_for_names};

/// Only this many of a connection's oldest reads may start early.
const MAX_EARLY_READS: usize = 64;
/// No further read starts early while the stored answers of a connection have this size.
const MAX_STORED_BYTES: usize = 1024 * 1024;

#[derive(Default)]
pub(super) enum EarlyQuery {
    #[default]
    Unsent,
    Sent,
    /// The answer waits for the read's turn, and has this size.
    Answered(Box<(Op, Outcome)>, usize),
    /// All further queries of the read run in its turn.
    Over,
}

impl EarlyQuery {
    pub(super) fn bytes(&self) -> usize {
        if let EarlyQuery::Answered(_, bytes) = self { *bytes } else { 0 }
    }
}

impl QueuedRead {
    /// Whether the first query may be sent, now that the connection has had `replies` replies.
    fn may_start_early(&self, replies: u64) -> bool {
        let is_ordered = self.awaited_replies <= replies && !self.read.query().reads_everything();
        matches!(self.early, EarlyQuery::Unsent) && (is_ordered || self.read.follow_up().is_some())
    }
}

impl Gateway {
    /// Sends the queries of a connection that need not wait for their turn.
    pub(super) fn send_early_queries(&mut self, now: Time, token: usize) {
        for index in 0..MAX_EARLY_READS {
            let Some(client) = self.clients.get_mut(&token) else { return };
            if client.http.is_some() || client.reads.early_bytes >= MAX_STORED_BYTES {
                return;
            }
            let replies = client.replies_sent();
            let Some(job) = client.reads.jobs.get_mut(index) else { return };
            if !job.may_start_early(replies) {
                continue;
            }

            let mut op = Op::Query(Arc::new(job.read.query().clone()));
            if !self.queries.have_spare_room_for(&op) || !has_room_for_names(self.names_bytes, &op) {
                return;
            }
            job.login.attach_user(&mut op);
            job.early = EarlyQuery::Sent;
            job.is_executing = true;
            let from = OutcomeRecipient::Reader(RequestId { token, number: job.number });
            self.begin(now, from, op, ReplyShape::Single);
        }
    }

    /// Stores the answer to an early query, or prepares the write that follows it.
    pub(super) fn handle_early_outcome(&mut self, now: Time, from: RequestId, op: &Op, outcome: Outcome) {
        self.due_reads.push(from.token);
        let Some(client) = self.clients.get_mut(&from.token) else { return };
        let reading = match &outcome {
            Outcome::Read(ReadOutcome::Query(result)) => (**result).as_ref().ok(),
            _ => None,
        };
        let bytes = reading.map(|reading| reading.bytes()).filter(|bytes| client.check_room(*bytes).is_ok());
        let Some(job) = client.reads.find(from.number) else { return };
        job.early = EarlyQuery::Over;
        let Some(bytes) = bytes else { return };

        if job.read.follow_up().is_some() {
            // The read's turn reports a failure, if that recurs.
            let _ = self.follow_up(now, from, op, outcome);
        } else {
            job.early = EarlyQuery::Answered(Box::new((op.clone(), outcome)), bytes);
            client.reads.early_bytes += bytes;
            client.update_charge();
        }
    }
}
