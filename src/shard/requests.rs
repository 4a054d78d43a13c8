//! The requests that a leader turns into slots: queued first, then proposed, until their slot is
//! applied.

use std::collections::{BTreeMap, VecDeque};

use crate::bank::numbered::keys::ShardTime;
use crate::bank::{Finding, command};
use crate::shard::{Output, Shard};
use crate::two_phase::message::{Refusal, Response};
use crate::types::{ClientId, Slot, Time, Value};

/// Who receives the response to a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Requester {
    Client(ClientId),
    /// The recoverer of this server, which asks its own shard.
    Recoverer,
    /// The leader's clock, which has proposed a later time.
    Clock,
    /// The leader's journal, which needs no answer.
    Journal,
    /// Nobody: the leader itself made the request, or its client is gone.
    Nobody,
}

/// A request that waits for its place in a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Queued {
    pub requester: Requester,
    pub request: u64,
    pub blocks: Value,
    pub size: command::Size,
    /// It waits until all reservations have ended whose time is over by this one.
    pub overdue: Option<ShardTime>,
    /// It also waits until the index has been searched for its keys, if there is an index.
    pub search: Option<KeySearch>,
}

/// The search of the journal's index for the keys of one request (J3). It may take several turns.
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

    fn awaits_search(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.done < self.size.entries)
    }
}

/// A request in a slot that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Proposed {
    pub requester: Requester,
    pub request: u64,
    /// The number of its blocks, and so of its results.
    pub blocks: usize,
}

/// A slot that this leader proposed and that is not applied yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Batch {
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
pub(super) struct ProposalQueue {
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

    pub(crate) fn front(&self) -> Option<&Queued> {
        self.queue.front()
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
    pub(crate) fn push_for_journal(&mut self, block: Vec<u8>) {
        let own = Queued::own(Requester::Journal, block);
        if self.blocks().all(|waiting| *waiting != own.blocks) {
            self.push(own);
        }
    }

    /// Queues a later time ahead of all requests, which may wait for it.
    pub(crate) fn push_tick(&mut self, block: Vec<u8>) {
        self.bytes += block.len();
        self.queue.push_front(Queued::own(Requester::Clock, block));
    }

    fn pop(&mut self) -> Option<Queued> {
        let queued = self.queue.pop_front()?;
        self.bytes -= queued.blocks.len();
        Some(queued)
    }

    /// Removes each request for which `judge` returns a refusal.
    pub(crate) fn refuse(
        &mut self,
        mut judge: impl FnMut(&Queued) -> Option<Refusal>,
    ) -> Vec<(Requester, Response)> {
        let (mut refused, mut bytes) = (Vec::new(), 0);
        self.queue.retain(|queued| {
            let Some(why) = judge(queued) else { return true };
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
            requests.for_each(|request| request.requester = Requester::Nobody);
        }
        let before = self.len();
        self.queue.retain(|queued| queued.requester != gone);
        if self.len() != before {
            self.bytes = self.blocks().map(Value::len).sum();
        }
    }
}

impl Shard {
    /// The number of requests that wait for a slot, and the size of their blocks. Only a leader has
    /// any.
    pub fn queue(&self) -> (usize, usize) {
        (self.requests.len(), self.requests.bytes())
    }

    /// Whether the next turn could propose waiting requests at once.
    pub(crate) fn has_backlog(&self) -> bool {
        self.replica.can_propose() && self.requests.front().is_some_and(|next| self.may_follow(next))
    }

    /// Whether a request may be in the next slot. The leader forgets unused sessions only if every
    /// slot before is decided (T7): another leader may replace an undecided one by the first use of
    /// such a session.
    fn may_follow(&self, next: &Queued) -> bool {
        // The slots of an election may take keys, which nobody has counted.
        let is_uncounted = next.size.new_keys > 0 && !self.replica.phase1_decided();
        let lacks_time = next.size.needs_wall_time && self.wall.agreed.is_none();
        if is_uncounted
            || lacks_time
            || next.awaits_search()
            || next.overdue.is_some_and(|end| !self.have_ended(end))
        {
            return false;
        }
        next.requester != Requester::Nobody || self.replica.entry(self.bank.applied().next()).is_none()
    }

    /// Proposes the waiting requests in as few slots as possible, and in no more than the window
    /// allows.
    pub(super) fn propose_queue(&mut self, now: Time, out: &mut Output) {
        // Computed when the first request opens a session for a client.
        let mut free_sessions = None;
        while self.has_backlog() {
            let Some((batch, value)) = self.next_batch(now, &mut free_sessions, out) else { continue };
            let slot = self.replica.propose(value, &mut out.paxos);
            self.requests.batches.insert(slot, batch);
        }
    }

    /// Takes as many requests as fit into one slot. `None` if all of them had to be refused.
    fn next_batch(
        &mut self,
        now: Time,
        free_sessions: &mut Option<usize>,
        out: &mut Output,
    ) -> Option<(Batch, Value)> {
        let mut batch = Batch { proposed: now, requests: Vec::new(), opens: 0, new_keys: 0 };
        let mut bytes = Vec::new();
        let mut single = None;
        let (mut sequences, mut wall) = (0, None);
        while let Some(next) = self.requests.front().filter(|next| self.may_follow(next)) {
            sequences += next.size.sequences;
            let is_full = sequences > command::MAX_SEQUENCES
                || bytes.len() + next.blocks.len() > self.limits.batch_bytes;
            if is_full && !batch.requests.is_empty() {
                break;
            }
            let next = self.requests.pop().expect("the front was just read");
            let opens = next.size.opens;
            if opens > 0 {
                let free = free_sessions.get_or_insert_with(|| self.free_client_sessions());
                // `apply` decides about opens in one request with other blocks.
                if opens == next.size.blocks && opens > *free {
                    self.idle_sessions.crowded(now, self.pace.session_idle);
                    let refused = Response::Refused { request: next.request, why: Refusal::Busy };
                    self.reply(now, next.requester, refused, out);
                    continue;
                }
                *free = free.saturating_sub(opens);
                batch.opens += opens;
            }
            let Queued { requester, request, mut blocks, size, search, .. } = next;
            if size.new_keys > 0 {
                let promised = self.requests.new_keys() + batch.new_keys;
                batch.new_keys += self.admit_keys(&mut blocks, size.new_keys, promised);
            }
            wall = wall.or(self.wall.agreed.filter(|_| size.needs_wall_time));
            batch.requests.push(Proposed { requester, request, blocks: size.blocks });
            let start = bytes.len();
            bytes.extend_from_slice(&blocks.0);
            if let Some(KeySearch { reach: Some(reach), findings, .. }) = search {
                command::set_findings(&mut bytes[start..], reach, &findings);
            }
            single = Some(blocks);
        }
        wall.into_iter().for_each(|wall| command::set_wall_time(&mut bytes, wall));
        let value = match single? {
            // A single request needs no copy.
            blocks if batch.requests.len() == 1 && wall.is_none() => blocks,
            _ => Value::from_slice(&bytes),
        };
        Some((batch, value))
    }

    /// Answers everybody who waits for this server, because it no longer leads.
    pub(super) fn answer_waiting(&mut self, now: Time, why: &Refusal, out: &mut Output) {
        let ProposalQueue { queue, batches, .. } = std::mem::take(&mut self.requests);
        let refused = queue.into_iter().map(|queued| (queued.requester, queued.request));
        let reads = std::mem::take(&mut self.reads).into_iter().map(|read| (read.requester, read.request));
        for (requester, request) in refused.chain(reads).collect::<Vec<_>>() {
            self.reply(now, requester, Response::Refused { request, why: why.clone() }, out);
        }
        // T8: these were proposed, so the next leader may still decide them.
        for request in batches.into_values().flat_map(|batch| batch.requests) {
            self.reply(now, request.requester, Response::Unsure { request: request.request }, out);
        }
    }
}
