//! Runs the writes of an HTTP batch as a pipeline.
//!
//! Each write becomes a request of its connection, with a number of its own, just like a request in
//! a Redis pipeline. Their replies are collected into one response. Once a write has to be retried,
//! those that have not started are skipped, so that none overtakes it (O4).

use crate::base::types::Time;
use crate::calls::failure::{Code, Failure};
use crate::coordinator::{Op, PipelineId, PipelineMode, PipelinePosition};
use crate::gateway::client::ClientState;
use crate::gateway::{Gateway, RequestId};
use crate::protocols::api::exchange::{BatchSteps, Exchange};
use crate::protocols::api::problem::Problem;

/// The batch that a connection is running.
pub(super) struct Batch {
    /// The number of its first write among the requests of the connection.
    first: u64,
    exchanges: Vec<Exchange>,
    /// The replies so far, each followed by a comma.
    replies: Vec<u8>,
    /// Whether a write has to be retried.
    pub is_stopped: bool,
    pub pipeline: PipelineId,
    /// A reserved position. Without it, the coordinator would forget a stopped pipeline whose
    /// writes are all answered, and then start those that the gateway has held back (O4).
    pub anchor: PipelinePosition,
}

impl Batch {
    pub(super) fn exchange(&mut self, number: u64) -> Option<&mut Exchange> {
        self.exchanges.get_mut(number.checked_sub(self.first)? as usize)
    }

    pub(super) fn bytes(&self) -> usize {
        self.replies.len() + self.exchanges.len() * size_of::<Exchange>()
    }
}

/// The refusal of a write that a stopped batch has not started.
pub(super) fn skipped() -> Failure {
    Failure::new(
        Code::Busy,
        "an earlier request of this batch has to be retried, so this one was not started; nothing was done: send \
         them again in their order",
    )
}

impl ClientState {
    pub(super) fn batch(&self) -> Option<&Batch> {
        self.http.as_ref()?.batch.as_ref()
    }

    pub(super) fn batch_mut(&mut self) -> Option<&mut Batch> {
        self.http.as_mut()?.batch.as_mut()
    }

    /// Moves the replies that are ready into the batch, if there is one. After the last of them, it
    /// queues the response, and returns the batch.
    pub(super) fn collect_batch(&mut self, now: Time) -> Option<Batch> {
        let batch = self.batch_mut()?;
        let end = batch.first + batch.exchanges.len() as u64;
        let mut replies = std::mem::take(&mut batch.replies);
        while self.has_reply() {
            let mut part = Vec::new();
            self.take_replies(&mut part);
            replies.append(&mut part);
            self.last_reply = now;
        }

        let is_complete = self.replies_sent() == end;
        let http = self.http_state();
        let ended = http.batch.take_if(|_| is_complete);
        match &mut http.batch {
            Some(batch) => batch.replies = replies,
            None => {
                let response = http.exchange.encode_batch(&replies);
                self.queue();
                self.finish_response(response);
            }
        }
        self.update_charge();
        ended
    }
}

impl Gateway {
    /// Begins the writes of the batch that is the request `from`.
    pub(super) fn begin_batch(&mut self, now: Time, from: RequestId, BatchSteps(items): BatchSteps) {
        // Q2: the last write would be refused, so none of them begins.
        let earlier = items.len() - 1;
        if self.budget.refuses(earlier, self.pending.len() + self.held_ops + earlier) {
            self.served.refused += 1;
            return self.refuse_http(from, Failure::Overloaded(None).into());
        }

        let (exchanges, steps): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let pipeline = self.sequences.new_pipeline(PipelineMode::UntilUnknown);
        // This operation names no account, so no write waits for it.
        let anchor = self.coordinator.reserve(pipeline, &Op::Open);
        let client = self.clients.entry(from.token).or_default();
        client.http_state().batch = Some(Batch {
            first: from.number,
            exchanges,
            replies: Vec::new(),
            is_stopped: false,
            pipeline,
            anchor,
        });
        for _ in 0..earlier {
            client.queue();
        }
        self.requests += earlier as u64;

        for (number, step) in (from.number..).zip(steps) {
            let item = RequestId { number, ..from };
            match self.is_skipping(from.token) {
                true => self.refuse_http(item, Problem::from(skipped())),
                false => self.run_step(now, item, step),
            }
        }
    }

    pub(super) fn is_skipping(&self, token: usize) -> bool {
        self.clients.get(&token).and_then(ClientState::batch).is_some_and(|batch| batch.is_stopped)
    }
}
