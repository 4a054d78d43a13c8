//! The path of a write through a leader: admission, the queue, and the proposal of a slot.

pub(crate) mod admission;
pub(crate) mod requests;
pub(crate) mod users;

use crate::base::types::{Time, Value};
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::shard::proposing::admission::{Admission, free_client_sessions};
use crate::shard::proposing::requests::{BatchBuilder, ProposedBatch, QueuedRequest, ResponseTarget};
use crate::shard::{Output, Shard};

impl Shard {
    /// Queues blocks for a slot, unless they are malformed or the queue is full.
    pub(super) fn enqueue(
        &mut self,
        now: Time,
        requester: ResponseTarget,
        request: u64,
        blocks: Value,
    ) -> Result<(), ServerRefusal> {
        let admission = Admission::new(&self.settings, self.bank.account_map(), self.bank.rules().level);
        let mut size = admission.check(&blocks)?;
        // T3: the size of this request does not matter. A small one would otherwise overtake the
        // outcomes in a large one that was refused just before.
        if self.requests.bytes() >= self.settings.limits.queue_bytes {
            return Err(ServerRefusal::Busy);
        }
        size.extra_work += self.bank.outcome_work(&blocks);
        let overdue = if size.posts > 0 {
            self.key_clock.request_tick_for_overdue(now, &blocks, &self.bank, &self.settings.limits)
        } else {
            None
        };
        let search = self.key_search(&blocks, &size);
        self.requests.push(QueuedRequest { requester, request, blocks, size, overdue, search });
        Ok(())
    }

    /// The first queued request, if it may be in the next slot.
    pub(super) fn next_request(&self) -> Option<&QueuedRequest> {
        self.requests.next_ready(&self.bank, &self.replica, self.wall_time())
    }

    /// Proposes the waiting requests in as few slots as possible, and in no more than the window
    /// allows.
    pub(super) fn propose_queue(&mut self, now: Time, out: &mut Output) {
        // Computed when the first request opens a session for a client.
        let mut free_sessions = None;
        while self.may_propose() {
            let Some((batch, value)) = self.next_batch(now, &mut free_sessions, out) else { continue };
            let slot = self.replica.propose(value, &mut out.paxos);
            if batch.wall_time.is_some() {
                self.begin_commit_wait(now, slot);
            }
            self.requests.proposed(slot, batch);
        }
    }

    /// Takes as many queued requests as fit into one slot. Returns `None` if all of them had to be
    /// refused.
    fn next_batch(
        &mut self,
        now: Time,
        free_sessions: &mut Option<usize>,
        out: &mut Output,
    ) -> Option<(ProposedBatch, Value)> {
        let mut batch = BatchBuilder::new(now, &self.requests, &self.settings.limits);
        while self.next_request().is_some_and(|next| batch.reserve(next, &self.settings.limits)) {
            let mut next = self.requests.pop().expect("the front was just read");
            let opens = next.size.opens;
            if opens > 0 {
                let free =
                    free_sessions.get_or_insert_with(|| free_client_sessions(&self.bank, &self.requests));
                // Only a request that does nothing but open sessions is refused here. If it has
                // other blocks too, `apply` decides whether the sessions open.
                if opens == next.size.blocks && opens > *free {
                    self.session_expiry.on_capacity_shortage(now, self.settings.shared_timeouts.session_idle);
                    let refused = ShardResponse::Refused { request: next.request, why: ServerRefusal::Busy };
                    self.reply(now, next.requester, refused, out);
                    continue;
                }
                *free = free.saturating_sub(opens);
            }
            self.before_batching(&mut next);
            batch.add(next, self.wall_time(), &self.requests, &self.bank, &self.settings.limits);
        }
        batch.finish(self.reads.drain().needs_outcomes(), self.expiry_work())
    }
}
