//! The requests that a leader turns into slots: queued first, then proposed, until their slot is
//! applied.

use std::collections::{BTreeMap, VecDeque};

use crate::bank::Bank;
use crate::bank::command::{self, Finding, ShardTime};
use crate::base::config::Limits;
use crate::base::types::{ClientId, Slot, Time, Value};
use crate::paxos::Replica;
use crate::shard::numbered::key_clock::have_reservations_ended;
use crate::shard::numbered::key_limit::{admit_keys, keys_in_use};
use crate::two_phase::message::{Refusal, Response};

/// Who receives the response to a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Requester {
    Client(ClientId),
    /// The recoverer of this server, which asks its own shard.
    Recoverer,
    /// The leader's clock, which has proposed a later time.
    Clock,
    /// One of the leader's [hooks](crate::shard::hooks), which needs no answer.
    Upkeep,
    /// Nobody: the leader itself made the request, or its client is gone.
    Nobody,
}

/// A request that waits for its place in a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Queued {
    pub requester: Requester,
    pub request: u64,
    pub blocks: Value,
    pub size: command::Size,
    /// It waits until all reservations have ended whose time is over by this one.
    pub overdue: Option<ShardTime>,
    /// It also waits until the index has been searched for its keys, if there is an index.
    pub search: Option<KeySearch>,
}

/// The search for the keys of one request among those that the state has forgotten (J3). It may
/// take several turns.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KeySearch {
    /// The number of entries that are done.
    pub done: usize,
    /// The position up to which the index reached for all of them.
    pub reach: Option<u64>,
    /// By the number of the entry.
    pub findings: Vec<(usize, Finding)>,
}

impl Queued {
    /// A block of the leader's own.
    fn own(requester: Requester, block: Vec<u8>) -> Queued {
        let size = command::check(&block).expect("it was just encoded");
        Queued { requester, request: 0, blocks: Value(block.into()), size, overdue: None, search: None }
    }

    /// Whether a request may be in the next slot. The leader forgets unused sessions only if
    /// every
    /// slot before is decided (T7): another leader may replace an undecided one by the first use of
    /// such a session.
    fn is_ready(&self, bank: &Bank, replica: &Replica, wall_time: Option<u64>) -> bool {
        // The slots of an election may take keys, which nobody has counted.
        let is_uncounted = self.size.new_keys > 0 && !replica.phase1_decided();
        let lacks_time = self.size.needs_wall_time && wall_time.is_none();
        if is_uncounted
            || lacks_time
            || self.awaits_search()
            || self.overdue.is_some_and(|end| !have_reservations_ended(bank, end))
        {
            return false;
        }
        self.requester != Requester::Nobody || replica.entry(bank.applied().next()).is_none()
    }

    fn awaits_search(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.done < self.size.entries)
    }
}

/// A request in a slot that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Proposed {
    pub requester: Requester,
    pub request: u64,
    /// The number of its blocks, and so of its results.
    pub blocks: usize,
}

/// A slot that this leader proposed and that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Batch {
    pub proposed: Time,
    /// In the order of their blocks.
    pub requests: Vec<Proposed>,
    /// The number of sessions that it opens for clients.
    opens: usize,
    /// The most keys that it adds to those of the shard.
    new_keys: usize,
}

/// All requests that this leader has accepted and not answered. Empty while the server does not
/// lead.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ProposalQueue {
    queue: VecDeque<Queued>,
    /// The size of all blocks in `queue`.
    bytes: usize,
    batches: BTreeMap<Slot, Batch>,
}

impl ProposalQueue {
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The size of all blocks that wait for a slot.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The blocks that wait for a slot, by request.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Value> {
        self.queue.iter().map(|queued| &queued.blocks)
    }

    /// Whether a slot of this leader is proposed and not applied.
    pub(crate) fn has_open_slots(&self) -> bool {
        !self.batches.is_empty()
    }

    /// The number of sessions for clients that open slots will create.
    pub(crate) fn opens(&self) -> usize {
        self.batches.values().map(|batch| batch.opens).sum()
    }

    /// The most keys that open slots will add to those of the shard.
    fn new_keys(&self) -> usize {
        self.batches.values().map(|batch| batch.new_keys).sum()
    }

    pub(crate) fn key_searches(&mut self) -> impl Iterator<Item = (&Value, &mut KeySearch)> {
        let waiting = self.queue.iter_mut().filter(|queued| queued.awaits_search());
        waiting.filter_map(|queued| Some((&queued.blocks, queued.search.as_mut()?)))
    }

    pub(crate) fn push(&mut self, queued: Queued) {
        self.bytes += queued.blocks.len();
        self.queue.push_back(queued);
    }

    /// Queues a block of the leader's own. Returns `false` if the same one waits already: leaders
    /// repeat these blocks until they take effect, and all of them wait while a slot is open.
    pub(crate) fn push_own(&mut self, block: Vec<u8>) -> bool {
        let own = Queued::own(Requester::Nobody, block);
        if self.blocks().any(|waiting| *waiting == own.blocks) {
            return false;
        }
        self.push(own);
        true
    }

    /// Queues a block that raises the shard's time or forgets keys. In contrast to the leader's
    /// other blocks, it is right behind any open slot, so it keeps no request waiting.
    pub(crate) fn push_upkeep(&mut self, block: Vec<u8>) {
        let own = Queued::own(Requester::Upkeep, block);
        if self.blocks().all(|waiting| *waiting != own.blocks) {
            self.push(own);
        }
    }

    /// Queues a later time ahead of all requests, which may wait for it.
    pub(crate) fn push_tick(&mut self, block: Vec<u8>) {
        self.bytes += block.len();
        self.queue.push_front(Queued::own(Requester::Clock, block));
    }

    pub(crate) fn pop(&mut self) -> Option<Queued> {
        let queued = self.queue.pop_front()?;
        self.bytes -= queued.blocks.len();
        Some(queued)
    }

    /// Removes each request for which `refusal_for` returns a refusal.
    pub(crate) fn refuse(
        &mut self,
        mut refusal_for: impl FnMut(&Queued) -> Option<Refusal>,
    ) -> Vec<(Requester, Response)> {
        let mut refused = Vec::new();
        let mut bytes = 0;
        self.queue.retain(|queued| {
            let Some(why) = refusal_for(queued) else { return true };
            bytes += queued.blocks.len();
            refused.push((queued.requester, Response::Refused { request: queued.request, why }));
            false
        });
        self.bytes -= bytes;
        refused
    }

    /// Removes the batch of a slot that has been applied.
    pub(crate) fn take_batch(&mut self, slot: Slot) -> Option<Batch> {
        self.batches.remove(&slot)
    }

    /// Forgets a client that is gone.
    pub(crate) fn forget(&mut self, client: ClientId) {
        let gone = Requester::Client(client);
        for batch in self.batches.values_mut() {
            // Its blocks remain in the slot, so their results need a place.
            let requests = batch.requests.iter_mut().filter(|request| request.requester == gone);
            for request in requests {
                request.requester = Requester::Nobody;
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
    ) -> Option<&Queued> {
        self.queue.front().filter(|queued| queued.is_ready(bank, replica, wall_time))
    }

    /// Remembers the requests of a proposed slot until it is applied.
    pub(crate) fn proposed(&mut self, slot: Slot, batch: Batch) {
        self.batches.insert(slot, batch);
    }

    /// Gives up all requests. Returns those that were still queued, and those that were proposed.
    pub(crate) fn abandon(self) -> (impl Iterator<Item = Queued>, impl Iterator<Item = Proposed>) {
        (self.queue.into_iter(), self.batches.into_values().flat_map(|batch| batch.requests))
    }
}

/// Joins requests into the value of one slot.
pub(crate) struct BatchBuilder {
    batch: Batch,
    bytes: Vec<u8>,
    /// The blocks of the request that was added last.
    last: Option<Value>,
    sequences: u64,
    /// The wall time to write into the blocks, if one of them needs it.
    wall_time: Option<u64>,
}

impl BatchBuilder {
    pub(crate) fn new(now: Time) -> BatchBuilder {
        let batch = Batch { proposed: now, requests: Vec::new(), opens: 0, new_keys: 0 };
        BatchBuilder { batch, bytes: Vec::new(), last: None, sequences: 0, wall_time: None }
    }

    /// Counts a request towards the slot's limits, and returns whether it fits. The first one
    /// always does.
    pub(crate) fn reserve(&mut self, next: &Queued, limits: &Limits) -> bool {
        self.sequences += next.size.sequences;
        let is_full = self.sequences > command::MAX_SEQUENCES
            || self.bytes.len() + next.blocks.len() > limits.batch_bytes;
        !is_full || self.batch.requests.is_empty()
    }

    /// Adds a request that was taken from `queue`, whose open slots count towards the limit on
    /// keys.
    pub(crate) fn add(
        &mut self,
        next: Queued,
        wall_time: Option<u64>,
        queue: &ProposalQueue,
        bank: &Bank,
        limits: &Limits,
    ) {
        let Queued { requester, request, mut blocks, size, search, .. } = next;
        let batch = &mut self.batch;
        batch.opens += size.opens;
        if size.new_keys > 0 {
            let promised = queue.new_keys() + batch.new_keys;
            let room = limits.keys.saturating_sub(keys_in_use(bank) + promised);
            batch.new_keys += admit_keys(&mut blocks, size.new_keys, room);
        }
        self.wall_time = self.wall_time.or(wall_time.filter(|_| size.needs_wall_time));
        batch.requests.push(Proposed { requester, request, blocks: size.blocks });
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&blocks.0);
        if let Some(KeySearch { reach: Some(reach), findings, .. }) = search {
            command::set_findings(&mut self.bytes[start..], reach, &findings);
        }
        self.last = Some(blocks);
    }

    /// The batch and the value to propose, or `None` if no request was added.
    pub(crate) fn finish(mut self, needs_outcomes: bool) -> Option<(Batch, Value)> {
        if needs_outcomes {
            command::require_outcomes(&mut self.bytes);
        }
        if let Some(wall_time) = self.wall_time {
            command::set_wall_time(&mut self.bytes, wall_time);
        }
        let value = match self.last? {
            // A single request needs no copy.
            blocks if self.batch.requests.len() == 1 && self.wall_time.is_none() && !needs_outcomes => blocks,
            _ => Value::from_slice(&self.bytes),
        };
        Some((self.batch, value))
    }
}
