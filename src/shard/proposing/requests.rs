//! The requests that a leader turns into slots. A request is first queued, and then tracked as
//! proposed until its slot is applied.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::bank::Bank;
use crate::bank::command::{self, KeyFinding, ShardTime};
use crate::base::config::Limits;
use crate::base::config::limits::TURN_WORK;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::{ClientId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::paxos::Replica;
use crate::shard::numbered::key_clock::have_reservations_ended;
use crate::shard::numbered::key_limit::{admit_keys, keys_in_use};

/// The recipient of the response to a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ResponseTarget {
    Client(ClientId),
    /// The recoverer of this server, when it sends a request to its own shard.
    Recoverer,
    /// The leader's key clock, which has proposed to advance the shard's time.
    Clock,
    /// The leader's upkeep of named accounts, which needs no response.
    Upkeep,
    /// The leader's change of the rules, which needs no response.
    Rules,
    /// No recipient: the leader itself made the request, or its client has disconnected.
    Nobody,
}

/// A request that waits to be proposed in a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct QueuedRequest {
    pub requester: ResponseTarget,
    pub request: u64,
    pub blocks: Value,
    pub size: command::ValueStats,
    /// If set, the request waits until all reservations that expire by this time have ended.
    pub overdue: Option<ShardTime>,
    /// If the journal has an index, the request waits until this search for its idempotency keys is
    /// complete.
    pub search: Option<KeySearch>,
}

/// The search of the journal's index for the idempotency keys of one request, which the bank's
/// state may have forgotten (J3). The search may take several turns.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KeySearch {
    /// The journal position up to which the index is searched. `None` until the search has begun.
    pub indexed_to: Option<u64>,
    /// The time at which the search began, and the number of lookups that were finished by then.
    pub began: (Time, u64),
    /// The encoded entries whose keys the journal's reader is looking up, each with its index in
    /// the request.
    pub awaited: Vec<(usize, Arc<[u8]>)>,
    /// The findings, each with the index of its entry in the request.
    pub findings: Vec<(usize, KeyFinding)>,
}

impl QueuedRequest {
    /// Wraps a block that the leader itself has created.
    fn own(requester: ResponseTarget, block: Vec<u8>) -> QueuedRequest {
        let size = command::check(&block).expect("it was just encoded");
        QueuedRequest {
            requester,
            request: 0,
            blocks: Value(block.into()),
            size,
            overdue: None,
            search: None,
        }
    }

    /// Whether this request may be proposed in the next slot. A request without a recipient waits
    /// until every earlier slot is decided. The leader forgets unused sessions with such requests,
    /// and another leader may replace an undecided slot with the first use of one of these sessions
    /// (T7).
    fn is_ready(&self, bank: &Bank, replica: &Replica, wall_time: Option<u64>) -> bool {
        // P8: another leader may replace an undecided raise, so nothing follows it into the log.
        if !bank.rules().can_serve() {
            return self.requester == ResponseTarget::Rules;
        }
        // The slots that the election found may add keys, which are not counted until these slots
        // are applied.
        let is_uncounted = self.size.new_keys > 0 && !replica.phase1_decided();
        let lacks_time = self.size.needs_wall_time && wall_time.is_none();
        if is_uncounted
            || lacks_time
            || self.awaits_search()
            || self.overdue.is_some_and(|end| !have_reservations_ended(bank, end))
        {
            return false;
        }
        self.requester != ResponseTarget::Nobody || replica.entry(bank.applied().next()).is_none()
    }

    fn awaits_search(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.indexed_to.is_none() || !search.awaited.is_empty())
    }
}

/// A request in a slot that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ProposedRequest {
    pub requester: ResponseTarget,
    pub request: u64,
    /// The number of the request's blocks, which is also the number of its results.
    pub blocks: usize,
}

/// The requests of a slot that this leader has proposed and that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ProposedBatch {
    pub proposed_at: Time,
    /// The wall time in the slot, if one of its blocks needs it. Only such a slot issues stamps.
    pub wall_time: Option<u64>,
    /// The requests, in the order of their blocks.
    pub requests: Vec<ProposedRequest>,
    /// The number of sessions that the slot opens for clients.
    opens: usize,
    /// The maximum number of idempotency keys that the slot adds to the shard.
    new_keys: usize,
    /// The size of the slot, and its work beyond that for its bytes (Q6).
    work: usize,
    changes_rules: bool,
}

/// The writes that this leader has accepted and not answered: those that wait for a slot, and those
/// in open slots. Empty while the server does not lead.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ProposalQueue {
    queue: VecDeque<QueuedRequest>,
    /// The total size of the blocks in `queue`, in bytes.
    bytes: usize,
    batches: VecMap<Slot, ProposedBatch>,
}

impl ProposalQueue {
    /// The number of requests that wait for a slot. Proposed requests do not count.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether no request waits for a slot. There may still be open slots.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The total size of the blocks that wait for a slot, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The blocks that wait for a slot, by request.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Value> {
        self.queue.iter().map(|queued| &queued.blocks)
    }

    /// Whether this leader has an *open slot*: one that is proposed and not applied yet.
    pub(crate) fn has_open_slots(&self) -> bool {
        !self.batches.is_empty()
    }

    /// The open slots that may issue stamps, in order, with their wall times.
    pub(crate) fn stamping_slots(&self) -> impl DoubleEndedIterator<Item = (Slot, u64)> {
        self.batches.iter().filter_map(|(slot, batch)| Some((*slot, batch.wall_time?)))
    }

    /// The number of sessions for clients that open slots will create.
    pub(crate) fn opens(&self) -> usize {
        self.batches.values().map(|batch| batch.opens).sum()
    }

    /// Whether the open slots have as much work as one turn may apply (Q6).
    pub(crate) fn has_full_turn_open(&self) -> bool {
        self.batches.values().map(|batch| batch.work).sum::<usize>() >= TURN_WORK
    }

    /// The maximum number of idempotency keys that open slots will add to the shard.
    fn new_keys(&self) -> usize {
        self.batches.values().map(|batch| batch.new_keys).sum()
    }

    pub(crate) fn key_searches(&mut self) -> impl Iterator<Item = (&Value, &mut KeySearch)> {
        let waiting = self.queue.iter_mut().filter(|queued| queued.awaits_search());
        waiting.filter_map(|queued| Some((&queued.blocks, queued.search.as_mut()?)))
    }

    /// Replaces the search of each queued request with the one that `search_for` returns.
    pub(crate) fn restart_searches(&mut self, search_for: impl Fn(&QueuedRequest) -> Option<KeySearch>) {
        for queued in &mut self.queue {
            queued.search = search_for(queued);
        }
    }

    pub(crate) fn push(&mut self, queued: QueuedRequest) {
        self.bytes += queued.blocks.len();
        self.queue.push_back(queued);
    }

    /// Queues a block that the leader itself has created, unless an identical block is already
    /// waiting. That is common: leaders queue these blocks repeatedly until they take effect, and
    /// all of them wait while a slot is open.
    pub(crate) fn push_own(&mut self, block: Vec<u8>) {
        let own = QueuedRequest::own(ResponseTarget::Nobody, block);
        if self.blocks().all(|waiting| *waiting != own.blocks) {
            self.push(own);
        }
    }

    /// Queues a change of the rules ahead of all requests, because they may be waiting for it.
    pub(crate) fn push_rule_change(&mut self, blocks: Vec<u8>) {
        self.bytes += blocks.len();
        self.queue.push_front(QueuedRequest::own(ResponseTarget::Rules, blocks));
    }

    /// Whether a change of the rules is queued, or is in an open slot.
    pub(crate) fn has_rule_change(&self) -> bool {
        self.has_open_rule_change()
            || self.queue.iter().any(|queued| queued.requester == ResponseTarget::Rules)
    }

    fn has_open_rule_change(&self) -> bool {
        self.batches.values().any(|batch| batch.changes_rules)
    }

    /// Queues a block of the leader's own upkeep, such as one that raises the shard's time or
    /// forgets keys. Unlike the blocks of [`ProposalQueue::push_own`], it may be proposed while a
    /// slot is open, so it delays no other request.
    pub(crate) fn push_upkeep(&mut self, block: Vec<u8>) {
        let own = QueuedRequest::own(ResponseTarget::Upkeep, block);
        if self.blocks().all(|waiting| *waiting != own.blocks) {
            self.push(own);
        }
    }

    /// Queues a block that advances the shard's time. It goes ahead of all requests, because they
    /// may be waiting for it.
    pub(crate) fn push_tick(&mut self, block: Vec<u8>) {
        self.bytes += block.len();
        self.queue.push_front(QueuedRequest::own(ResponseTarget::Clock, block));
    }

    pub(crate) fn pop(&mut self) -> Option<QueuedRequest> {
        let queued = self.queue.pop_front()?;
        self.bytes -= queued.blocks.len();
        Some(queued)
    }

    /// Removes each queued request for which `refusal_for` returns a refusal, and returns the
    /// responses to these requests.
    pub(crate) fn refuse(
        &mut self,
        mut refusal_for: impl FnMut(&QueuedRequest) -> Option<ServerRefusal>,
    ) -> Vec<(ResponseTarget, ShardResponse)> {
        let mut refused = Vec::new();
        let mut bytes = 0;
        self.queue.retain(|queued| {
            let Some(why) = refusal_for(queued) else { return true };
            bytes += queued.blocks.len();
            refused.push((queued.requester, ShardResponse::Refused { request: queued.request, why }));
            false
        });
        self.bytes -= bytes;
        refused
    }

    /// Removes the batch of a slot that has been applied.
    pub(crate) fn take_batch(&mut self, slot: Slot) -> Option<ProposedBatch> {
        self.batches.remove(&slot)
    }

    /// Forgets a client that has disconnected. Its queued requests are dropped, and its proposed
    /// ones get no response.
    pub(crate) fn forget(&mut self, client: ClientId) {
        let gone = ResponseTarget::Client(client);
        for batch in self.batches.values_mut() {
            // The client's blocks remain in the slot, so their results still need an entry here.
            let requests = batch.requests.iter_mut().filter(|request| request.requester == gone);
            for request in requests {
                request.requester = ResponseTarget::Nobody;
            }
        }
        let before = self.len();
        self.queue.retain(|queued| queued.requester != gone);
        if self.len() != before {
            self.bytes = self.blocks().map(Value::len).sum();
        }
    }

    /// The first request, if it may be in the next slot.
    pub(crate) fn next_ready(
        &self,
        bank: &Bank,
        replica: &Replica,
        wall_time: Option<u64>,
    ) -> Option<&QueuedRequest> {
        // J3: the level decides what a search looks for, and an open slot may raise it.
        let may_be_raised = || {
            bank.rules().level < HIGHEST_LEVEL && (self.has_open_rule_change() || !replica.phase1_decided())
        };
        let is_searchable = |queued: &QueuedRequest| queued.size.entries == 0 || !may_be_raised();
        self.queue.front().filter(|queued| queued.is_ready(bank, replica, wall_time) && is_searchable(queued))
    }

    /// Remembers the requests of a proposed slot until it is applied.
    pub(crate) fn proposed(&mut self, slot: Slot, batch: ProposedBatch) {
        self.batches.insert(slot, batch);
    }

    /// Gives up all requests. Returns the requests that were still queued, and the requests that
    /// were proposed.
    pub(crate) fn abandon(
        self,
    ) -> (impl Iterator<Item = QueuedRequest>, impl Iterator<Item = ProposedRequest>) {
        (self.queue.into_iter(), self.batches.into_values().flat_map(|batch| batch.requests))
    }
}

/// Joins requests into the value of one slot.
pub(crate) struct BatchBuilder {
    batch: ProposedBatch,
    bytes: Vec<u8>,
    /// The blocks of the request that was added last.
    last: Option<Value>,
    sequences: u64,
}

impl BatchBuilder {
    /// Begins a batch with memory for as much of `queue` as a slot can hold.
    pub(crate) fn new(now: Time, queue: &ProposalQueue, limits: &Limits) -> BatchBuilder {
        let bytes = Vec::with_capacity(queue.bytes().min(limits.batch_bytes));
        let batch = ProposedBatch {
            proposed_at: now,
            wall_time: None,
            requests: Vec::new(),
            opens: 0,
            new_keys: 0,
            work: 0,
            changes_rules: false,
        };
        BatchBuilder { batch, bytes, last: None, sequences: 0 }
    }

    /// Counts `next` towards the slot's limits, and returns whether it fits. The first request
    /// always fits, and no entry of a named account fits behind a change of the rules (J3).
    pub(crate) fn reserve(&mut self, next: &QueuedRequest, limits: &Limits) -> bool {
        if self.batch.changes_rules && next.size.entries > 0 {
            return false;
        }
        self.sequences += next.size.sequences;
        let work = self.batch.work + next.blocks.len() + next.size.extra_work;
        let is_full = self.sequences > command::MAX_SEQUENCES || work > limits.batch_bytes;
        if is_full && !self.batch.requests.is_empty() {
            return false;
        }
        self.batch.work = work;
        true
    }

    /// Adds a request that was taken from `queue`. The open slots of `queue` count towards the
    /// limit on idempotency keys.
    pub(crate) fn add(
        &mut self,
        next: QueuedRequest,
        wall_time: Option<u64>,
        queue: &ProposalQueue,
        bank: &Bank,
        limits: &Limits,
    ) {
        let QueuedRequest { requester, request, mut blocks, size, search, .. } = next;
        let batch = &mut self.batch;
        batch.opens += size.opens;
        batch.changes_rules |= requester == ResponseTarget::Rules;
        if size.new_keys > 0 {
            let promised = queue.new_keys() + batch.new_keys;
            let capacity = limits.keys.saturating_sub(keys_in_use(bank) + promised);
            batch.new_keys += admit_keys(&mut blocks, size.new_keys, capacity);
        }
        if size.needs_wall_time {
            batch.wall_time = batch.wall_time.or(wall_time);
        }
        batch.requests.push(ProposedRequest { requester, request, blocks: size.blocks });
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&blocks.0);
        if let Some(KeySearch { indexed_to: Some(indexed_to), findings, .. }) = search {
            command::set_findings(&mut self.bytes[start..], indexed_to, &findings);
        }
        self.last = Some(blocks);
    }

    /// Returns the batch and the value to propose, or `None` if no request was added. With
    /// `needs_outcomes`, the guards in the value accept no in-doubt YES (O2). `expiry_work` is the
    /// work for the overdue reservations that a slot with the wall time ends.
    pub(crate) fn finish(
        mut self,
        needs_outcomes: bool,
        expiry_work: usize,
    ) -> Option<(ProposedBatch, Value)> {
        if needs_outcomes {
            command::require_outcomes(&mut self.bytes);
        }
        if let Some(wall_time) = self.batch.wall_time {
            command::set_wall_time(&mut self.bytes, wall_time);
            self.batch.work += expiry_work;
        }
        let value = match self.last? {
            // A single request needs no copy.
            blocks if self.batch.requests.len() == 1 && self.batch.wall_time.is_none() && !needs_outcomes => {
                blocks
            }
            _ => Value::from_slice(&self.bytes),
        };
        Some((self.batch, value))
    }
}
