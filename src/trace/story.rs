//! Turns recorded events into steps, and finds the steps that belong to each row.
//!
//! A *step* is a message, or work inside a server. Messages have no ids on the wire, so a send is
//! matched to its receipt by content. Messages carry batches: a request, or a slot of a log, refers
//! to many transactions. Such a *carrier* collects its steps once, and each row takes the steps of
//! its carriers.

use std::collections::{BTreeSet, HashMap};

use super::background::{Background, ServerSpan};
use super::callers::callers;
use super::recorder::{Actor, TraceEvent, TraceEventKind, TracePacket, TraceRecording};
use super::replay::{self, Purpose, ReplayedTxn, TxnEffect};
use super::step::{Role, RowStep, TraceStep, ballot_of, reported_by};
use crate::bank::TxnStatus;
use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, Ballot, NodeId, Reason, ShardId, Slot, Time, TxnId, Value};
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{Op, Outcome};
use crate::paxos::message::Accept;
use crate::paxos::{self, Message};
use crate::shard;

/// The subject of a row of the page, which selects the steps that the row shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowSubject {
    /// The operation that the coordinator knows by this tag.
    Operation { tag: u64 },
    /// The events between two times, such as the failure of a server.
    Between(Time, Time),
    /// Like `Between`, for a time that gets a row only if a server is elected, goes down or comes
    /// back in it.
    Interlude(Time, Time),
}

/// One action of one shard for a transaction, such as a prepare or a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Act {
    pub shard: ShardId,
    /// `None` if no slot is known, for example because the request was refused.
    pub slot: Option<Slot>,
    pub id: Option<TxnId>,
    pub purpose: Purpose,
    pub effect: Option<TxnEffect>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct RowStory {
    pub submitted: Option<Time>,
    pub answered: Option<Time>,
    pub acts: Vec<Act>,
    /// The steps of the row in chronological order.
    pub parts: Vec<RowStep>,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Story {
    pub steps: Vec<TraceStep>,
    /// One story per subject.
    pub rows: Vec<RowStory>,
    pub outages: Vec<ServerSpan>,
}

/// Assigns the steps of a recording to the rows in `subjects`. `down` lists the servers that were
/// down when the recording began.
pub(crate) fn build(
    topology: &Topology,
    map: &AccountMap,
    record: &TraceRecording,
    subjects: &[RowSubject],
    down: &[NodeId],
) -> Story {
    let mut builder = StoryBuilder {
        topology: *topology,
        map: map.clone(),
        carriers: Vec::new(),
        slots: HashMap::new(),
        outvoted: HashMap::new(),
        ballots: HashMap::new(),
        adoptions: HashMap::new(),
        steps: Vec::new(),
        in_transit: HashMap::new(),
        requests: HashMap::new(),
        readers: HashMap::new(),
        unconfirmed: HashMap::new(),
        rounds: HashMap::new(),
        proposed: HashMap::new(),
        decider: HashMap::new(),
        reads: HashMap::new(),
        operations: HashMap::new(),
        background: Background::new(topology.roster(), down),
    };
    for (shard, slot, ballot, value) in replay::outvoted(topology, &record.events) {
        let at = builder.carrier(shard, Some(slot), replay::entries(&value.0));
        builder.outvoted.insert((ballot, slot), at);
    }
    for ((shard, slot), entries) in replay::replay(topology, &record.events) {
        let at = builder.carrier(shard, Some(slot), entries);
        builder.slots.insert((shard, slot), at);
    }
    for event in &record.events {
        if let TraceEventKind::Paxos(paxos::Event::Leading { ballot, decided, phase1_end }) = event.what {
            builder
                .adoptions
                .extend((phase1_end > decided).then_some((ballot, (decided.next(), phase1_end))));
        }
    }
    for (event, caller) in record.events.iter().zip(callers(&record.events)) {
        builder.take(event, caller);
    }
    builder.finish(subjects)
}

/// An item that a carrier refers to: a transaction by its id, or a read by its tag.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum CarriedItem {
    Txn(TxnId),
    Tag(u64),
}

/// A request or a slot, with the items that it carries and its steps.
struct Carrier {
    shard: ShardId,
    slot: Option<Slot>,
    items: Vec<(CarriedItem, Purpose, Option<TxnEffect>)>,
    parts: Vec<(usize, Role)>,
}

/// The state for matching events to steps and carriers. A `usize` is an index into `carriers` or
/// `steps`.
struct StoryBuilder<'a> {
    topology: Topology,
    map: AccountMap,
    carriers: Vec<Carrier>,
    slots: HashMap<(ShardId, Slot), usize>,
    /// The carriers of the proposals whose slot got another value.
    outvoted: HashMap<(Ballot, Slot), usize>,
    /// The ballot of the last proposal that each server has sent or received.
    ballots: HashMap<Actor, Ballot>,
    /// The slots that each ballot has found in phase 1 and not yet proposed, as its first and last.
    adoptions: HashMap<Ballot, (Slot, Slot)>,
    steps: Vec<TraceStep>,
    /// The messages that have not arrived, each with its step, by destination and in the order of
    /// sending.
    in_transit: HashMap<Actor, Vec<(usize, &'a TracePacket)>>,
    /// The carriers of requests, by sender, server and request number.
    requests: HashMap<(Actor, Actor, u64), usize>,
    /// The tags of reads, by sender, server and request number.
    readers: HashMap<(Actor, Actor, u64), u64>,
    /// The carriers of the reads that wait for the next heartbeat round of each server (P5).
    unconfirmed: HashMap<Actor, Vec<usize>>,
    /// The carriers of the reads that each heartbeat round confirms, by leader, ballot and round.
    rounds: HashMap<(Actor, Ballot, u64), Vec<usize>>,
    /// The slots that a follower was asked to accept in a ballot and has not accepted yet.
    proposed: HashMap<(Actor, Ballot), BTreeSet<Slot>>,
    /// For each server, the step of the last message that carried a decided slot number, and that
    /// slot.
    decider: HashMap<Actor, (usize, Slot)>,
    /// The carriers of the reads that each server has received, by account.
    reads: HashMap<(Actor, AccountId), Vec<usize>>,
    /// The operations by their tags.
    operations: HashMap<u64, TracedOperation>,
    background: Background,
}

#[derive(Clone, Default)]
struct TracedOperation {
    /// The time at which the operation was submitted, and its coordinator.
    submitted: Option<(Time, Actor)>,
    answered: Option<Time>,
    shards: BTreeSet<ShardId>,
    ids: Vec<TxnId>,
    /// The steps of the search for a leader, if the operation aborted because it found no quorum.
    failed_search: Vec<RowStep>,
}

impl<'a> StoryBuilder<'a> {
    fn carrier(&mut self, shard: ShardId, slot: Option<Slot>, entries: Vec<ReplayedTxn>) -> usize {
        let items = entries.into_iter().map(|e| (CarriedItem::Txn(e.id), e.purpose, e.effect)).collect();
        self.carriers.push(Carrier { shard, slot, items, parts: Vec::new() });
        self.carriers.len() - 1
    }

    fn step(&mut self, step: TraceStep) -> usize {
        self.steps.push(step);
        self.steps.len() - 1
    }

    /// Adds a step that happens at one actor and takes no time.
    fn instant_step(&mut self, at: Time, actor: Actor) -> usize {
        self.step(TraceStep::new(at, Some(at), actor, actor))
    }

    /// Adds a background step in which a server adopts or overwrites a value.
    fn value_step(&mut self, at: Time, actor: Actor, role: Role, ballot: Ballot, slot: Slot, value: &Value) {
        let step = self.instant_step(at, actor);
        self.steps[step].ballot = Some(ballot);
        self.steps[step].value = Some((slot, replay::first_transfer(value)));
        self.background.add(step, role);
    }

    /// Adds a step for each value of phase 1 that a leader is about to propose for the first time.
    fn add_adoptions(&mut self, at: Time, leader: Actor, accept: &Accept) {
        for (slot, value) in (accept.first.0..).map(Slot).zip(&accept.values) {
            if let Some((next, last)) = self.adoptions.get_mut(&accept.ballot)
                && (*next..=*last).contains(&slot)
            {
                *next = slot.next();
                self.value_step(at, leader, Role::Adopts, accept.ballot, slot, value);
            }
        }
    }

    /// Adds the message `step` to the background, if it is about a slot that its ballot has found
    /// in phase 1.
    fn add_if_adopted(&mut self, step: usize, role: Role, ballot: Ballot, slot: Slot) {
        if self.adoptions.get(&ballot).is_some_and(|(_, last)| slot <= *last) {
            self.steps[step].value = Some((slot, None));
            self.background.add(step, role);
        }
    }

    fn shard_of(&self, actor: Actor) -> Option<ShardId> {
        match actor {
            Actor::Server(server) => Some(self.topology.roster().shard_of(server)),
            _ => None,
        }
    }

    /// Adds a step to the carrier of a slot in the server's shard.
    fn add_to_slot(&mut self, server: Actor, slot: Slot, step: usize, role: Role) {
        let Some(shard) = self.shard_of(server) else { return };
        let ballot = self.steps[step].ballot.or(self.ballots.get(&server).copied());
        let is_vote = matches!(role, Role::Accept | Role::Disk | Role::Accepted);
        let outvoted = ballot.filter(|_| is_vote).and_then(|ballot| self.outvoted.get(&(ballot, slot)));
        if let Some(carrier) = outvoted.or(self.slots.get(&(shard, slot))) {
            self.carriers[*carrier].parts.push((step, role));
        }
    }

    /// Processes one event. `caller` is the other end of the event's connection, if that is known.
    fn take(&mut self, event: &'a TraceEvent, caller: Option<Actor>) {
        let TraceEvent { at, actor, what } = event;
        let at = *at;
        let actor = *actor;
        match what {
            TraceEventKind::Sent { to, packet } => self.sent(at, actor, caller.unwrap_or(*to), packet),
            TraceEventKind::Received { from, packet } => {
                self.received(at, actor, caller.unwrap_or(*from), packet)
            }
            TraceEventKind::Synced { since, votes } => {
                let step = self.step(TraceStep::new(*since, Some(at), actor, actor));
                for slot in votes {
                    self.add_to_slot(actor, *slot, step, Role::Disk);
                }
            }
            TraceEventKind::Applied { slot, .. } => self.applied(at, actor, *slot),
            TraceEventKind::Overwritten { slot, ballot, value } => {
                self.value_step(at, actor, Role::Overwrites, *ballot, *slot, value);
            }
            TraceEventKind::Paxos(paxos::Event::Leading { ballot, decided, .. }) => {
                let step = self.instant_step(at, actor);
                self.steps[step].ballot = Some(*ballot);
                self.steps[step].value = Some((*decided, None));
                self.background.add(step, Role::Leads);
            }
            TraceEventKind::Shard(shard::Event::Recovering { id }) => {
                let Some(shard) = self.shard_of(actor) else { return };
                let step = self.instant_step(at, actor);
                let items = vec![(CarriedItem::Txn(*id), Purpose::Fence, None)];
                self.carriers.push(Carrier {
                    shard,
                    slot: None,
                    items,
                    parts: vec![(step, Role::Recovering)],
                });
            }
            TraceEventKind::Shard(shard::Event::ReadWaits { account }) => {
                self.read_waits(at, actor, *account)
            }
            TraceEventKind::State(_) | TraceEventKind::Paxos(_) | TraceEventKind::Shard(_) => {}
            TraceEventKind::Down | TraceEventKind::Up => {
                self.changed(at, actor, matches!(what, TraceEventKind::Down))
            }
            TraceEventKind::Submitted { tag, op } => self.submitted(at, actor, *tag, op),
            TraceEventKind::Answered { tag, outcome } => self.answered(at, actor, *tag, outcome),
            TraceEventKind::IdsAssigned { range, tags } => {
                for (seq, tag) in range.seqs().zip(tags) {
                    let ids = &mut self.operations.entry(*tag).or_default().ids;
                    if !ids.contains(&range.id(seq)) {
                        ids.push(range.id(seq));
                    }
                }
            }
            TraceEventKind::Reads { to, request, tag } => {
                self.readers.insert((actor, Actor::Server(*to), *request), *tag);
            }
        }
    }

    fn submitted(&mut self, at: Time, actor: Actor, tag: u64, op: &Op) {
        let operation = self.operations.entry(tag).or_default();
        operation.submitted.get_or_insert((at, actor));
        if let Op::WithClientId { id, .. } | Op::Transaction { id: Some(id), .. } = op {
            operation.ids.push(*id);
        }
        let read = if let Op::Read(account, _) = op { Some(*account) } else { None };
        let accounts = op.numbered_accounts().chain(read);
        operation.shards.extend(accounts.filter_map(|account| self.map.home_of(account)));
    }

    /// Records an answer. The last answer wins, because an unknown outcome may become known.
    fn answered(&mut self, at: Time, actor: Actor, tag: u64, outcome: &Outcome) {
        let operation = self.operations.entry(tag).or_default();
        operation.answered = Some(at);
        if outcome.reason() == Some(Reason::NoQuorum) {
            let search = |shard: &ShardId| self.background.failed_search(actor, *shard);
            operation.failed_search = operation.shards.iter().flat_map(search).collect();
        }
    }

    fn sent(&mut self, at: Time, actor: Actor, to: Actor, packet: &'a TracePacket) {
        if let Actor::Connection(_) = to {
            // The request was sent before the recording began, or by a client that is not recorded.
            return;
        }
        if let TracePacket::Peer(Message::Accept(accept)) = packet {
            self.add_adoptions(at, actor, accept);
        }
        let step = self.step(TraceStep::new(at, None, actor, to));
        self.in_transit.entry(to).or_default().push((step, packet));
        match packet {
            TracePacket::Peer(message) => self.peer_sent(actor, to, step, message),
            TracePacket::Request(request) => self.request_sent(actor, to, step, request),
            TracePacket::Response(response) => {
                if let Some(carrier) = self.requests.get(&(to, actor, response.number())) {
                    self.carriers[*carrier].parts.push((step, Role::of(response)));
                } else if let Actor::Server(server) = actor {
                    self.background.response_sent(server, to, step, response);
                }
            }
        }
    }

    fn peer_sent(&mut self, actor: Actor, to: Actor, step: usize, message: &Message) {
        self.steps[step].ballot = ballot_of(message);
        self.steps[step].reported = reported_by(message);

        if let (Actor::Server(from), Actor::Server(to)) = (actor, to) {
            self.background.peer_sent(from, to, step, message);
        }
        match message {
            Message::Accept(m) => {
                self.ballots.insert(actor, m.ballot);
                if m.first > m.decided {
                    self.add_if_adopted(step, Role::AcceptAdopted, m.ballot, m.first);
                }
                for slot in (m.first.0..).map(Slot).take(m.values.len()) {
                    let role = if m.decided >= slot { Role::AcceptDecided } else { Role::Accept };
                    self.add_to_slot(actor, slot, step, role);
                    self.proposed.entry((to, m.ballot)).or_default().insert(slot);
                }
            }
            Message::Accepted(m) => {
                let Some(open) = self.proposed.get_mut(&(actor, m.ballot)) else { return };
                let later = open.split_off(&m.position.next());
                let accepted = std::mem::replace(open, later);
                if let Some(first) = accepted.first() {
                    self.add_if_adopted(step, Role::AcceptedAdopted, m.ballot, *first);
                }
                for slot in accepted {
                    self.add_to_slot(actor, slot, step, Role::Accepted);
                }
            }
            Message::Heartbeat(m) => {
                let key = (actor, m.ballot, m.round);
                let waiting = self.unconfirmed.remove(&actor);
                self.rounds.entry(key).or_default().extend(waiting.into_iter().flatten());
                self.add_to_round(key, step, Role::Heartbeat);
            }
            Message::HeartbeatReply(m) => {
                self.add_to_round((to, m.ballot, m.round), step, Role::HeartbeatReply)
            }
            _ => {}
        }
    }

    fn add_to_round(&mut self, key: (Actor, Ballot, u64), step: usize, role: Role) {
        for carrier in self.rounds.get(&key).into_iter().flatten() {
            let parts = &mut self.carriers[*carrier].parts;
            // An idle leader repeats the number of its last round, so reads that already have their
            // answer are skipped.
            if !parts.iter().any(|(_, role)| *role == Role::Answer) {
                parts.push((step, role));
            }
        }
    }

    fn request_sent(&mut self, actor: Actor, to: Actor, step: usize, request: &ShardRequest) {
        let Actor::Server(server) = to else { return };
        let shard = self.topology.roster().shard_of(server);
        let key = (actor, to, request.number());
        let carrier = match request {
            ShardRequest::Submit { blocks, .. } => self.carrier(shard, None, replay::entries(&blocks.0)),
            ShardRequest::Read { .. } | ShardRequest::LocalRead { .. } => {
                let Some(tag) = self.readers.get(&key).copied() else { return };
                let items = vec![(CarriedItem::Tag(tag), Purpose::Read, None)];
                self.carriers.push(Carrier { shard, slot: None, items, parts: Vec::new() });
                self.carriers.len() - 1
            }
            ShardRequest::Probe { request, .. } => {
                self.background.probe_sent(actor, server, *request, step);
                return;
            }
            ShardRequest::Status { .. }
            | ShardRequest::Journal { .. }
            | ShardRequest::Clock { .. }
            | ShardRequest::Account { .. }
            | ShardRequest::Books { .. }
            | ShardRequest::Key { .. }
            | ShardRequest::Statement { .. } => return,
        };
        self.carriers[carrier].parts.push((step, Role::Request));
        self.requests.insert(key, carrier);
    }

    fn received(&mut self, at: Time, actor: Actor, from: Actor, packet: &'a TracePacket) {
        let Some(queue) = self.in_transit.get_mut(&actor) else { return };
        // A message is repeated if it was lost, so of several equal ones, the last arrives.
        let found = queue.iter().rposition(|(step, sent)| self.steps[*step].from == from && *sent == packet);
        let Some((step, _)) = found.map(|found| queue.remove(found)) else { return };
        self.steps[step].until = Some(at);
        match packet {
            TracePacket::Peer(message) => {
                if let Message::Accept(m) = message {
                    self.ballots.insert(actor, m.ballot);
                }
                if let Some(decided) = message.decided() {
                    self.decider.insert(actor, (step, decided));
                }
            }
            TracePacket::Request(ShardRequest::Read { request, account, .. }) => {
                if let Some(carrier) = self.requests.get(&(from, actor, *request)) {
                    self.unconfirmed.entry(actor).or_default().push(*carrier);
                    self.reads.entry((actor, *account)).or_default().push(*carrier);
                }
            }
            _ => {}
        }
    }

    fn applied(&mut self, at: Time, actor: Actor, slot: Slot) {
        if let Some((step, decided)) = self.decider.get(&actor).copied()
            && decided >= slot
        {
            let carrier = self.shard_of(actor).and_then(|shard| self.slots.get(&(shard, slot)));
            let is_there = carrier.is_some_and(|c| self.carriers[*c].parts.iter().any(|p| p.0 == step));
            if !is_there {
                self.add_to_slot(actor, slot, step, Role::Decided);
            }
        }
        let step = self.instant_step(at, actor);
        self.add_to_slot(actor, slot, step, Role::Applied);
    }

    /// Records that a read waits for a lock. The event does not identify the read, so this takes
    /// the oldest unanswered read of the account.
    fn read_waits(&mut self, at: Time, actor: Actor, account: AccountId) {
        let step = self.instant_step(at, actor);
        let Some(reads) = self.reads.get_mut(&(actor, account)) else { return };
        let is_open = |role| matches!(role, Role::Request | Role::Heartbeat | Role::HeartbeatReply);
        reads.retain(|read| self.carriers[*read].parts.iter().all(|(_, role)| is_open(*role)));
        if let Some(read) = reads.first() {
            self.carriers[*read].parts.push((step, Role::ReadWaits));
        }
    }

    fn changed(&mut self, at: Time, actor: Actor, is_down: bool) {
        if let Actor::Server(server) = actor
            && !self.background.set_down(at, server, is_down)
        {
            return;
        }
        let step = self.instant_step(at, actor);
        self.background.add(step, if is_down { Role::Down } else { Role::Up });
    }

    // ---- rows ----

    fn finish(mut self, subjects: &[RowSubject]) -> Story {
        // The occurrences of each transaction and read: the index of the carrier, and the index
        // among its items.
        let mut occurrences: HashMap<CarriedItem, Vec<(usize, usize)>> = HashMap::new();
        for (at, carrier) in self.carriers.iter().enumerate() {
            for (i, (key, ..)) in carrier.items.iter().enumerate() {
                occurrences.entry(*key).or_default().push((at, i));
            }
        }
        let rows = subjects.iter().map(|subject| match subject {
            RowSubject::Operation { tag } => self.row(*tag, &occurrences),
            RowSubject::Between(from, until) => self.row_between(*from, *until),
            RowSubject::Interlude(from, until) => {
                let row = self.row_between(*from, *until);
                let is_change = |part: &RowStep| matches!(part.role, Role::Leads | Role::Down | Role::Up);
                if row.parts.iter().any(is_change) { row } else { RowStory::default() }
            }
        });
        let mut rows: Vec<RowStory> = rows.collect();
        let steps = keep_used(std::mem::take(&mut self.steps), &mut rows);
        Story { steps, rows, outages: self.background.into_outages() }
    }

    fn row_between(&self, from: Time, until: Time) -> RowStory {
        let parts = self.background.between(&self.steps, from, until).to_vec();
        RowStory { submitted: Some(from), answered: Some(until), acts: Vec::new(), parts }
    }

    fn row(&self, tag: u64, occurrences: &HashMap<CarriedItem, Vec<(usize, usize)>>) -> RowStory {
        let Some(operation) = self.operations.get(&tag) else { return RowStory::default() };
        let submitted = operation.submitted.map(|(at, _)| at);
        let mut row = RowStory { submitted, answered: operation.answered, ..RowStory::default() };
        let keys = operation.ids.iter().map(|id| CarriedItem::Txn(*id)).chain([CarriedItem::Tag(tag)]);
        // Slots come first in the list of carriers, so a request finds the act that it led to
        // already in the row.
        for (key, at, i) in keys
            .flat_map(|key| occurrences.get(&key).into_iter().flatten().map(move |(at, i)| (key, *at, *i)))
        {
            let Carrier { shard, slot, items, parts } = &self.carriers[at];
            let (_, purpose, effect) = &items[i];
            let id = if let CarriedItem::Txn(id) = key { Some(id) } else { None };
            let act = Act { shard: *shard, slot: *slot, id, purpose: *purpose, effect: effect.clone() };
            let same =
                |other: &Act| (other.shard, other.id, other.purpose) == (act.shard, act.id, act.purpose);
            let index = match row.acts.iter().position(same) {
                Some(index) if slot.is_none() => index,
                _ => {
                    row.acts.push(act);
                    row.acts.len() - 1
                }
            };
            row.parts.extend(parts.iter().map(|(step, role)| RowStep {
                step: *step,
                role: *role,
                act: Some(index),
            }));
        }
        self.add_background(operation, &mut row);
        row.parts.sort_by_key(|part| (self.steps[part.step].at, part.step, part.act));
        row
    }

    /// Adds the elections and failures that happened while an operation was in progress, and the
    /// failed search for a leader that made it abort.
    fn add_background(&self, operation: &TracedOperation, row: &mut RowStory) {
        let Some((from, coordinator)) = operation.submitted else { return };
        let at = |part: &RowStep| self.steps[part.step].at;
        let asked = row.parts.iter().filter(|part| matches!(part.role, Role::Request | Role::Answer));
        // An operation without an answer ends with the death of its coordinator at the earliest.
        let is_death = |part: &&RowStep| part.role == Role::Down && self.steps[part.step].from == coordinator;
        let death =
            || self.background.between(&self.steps, from, Time(u64::MAX)).iter().find(is_death).map(at);
        let ends = asked.map(at).chain(row.answered.or_else(death)).chain(self.end_of_doubt(row));
        let ended = ends.max().unwrap_or(from);

        // A server that was down receives the slots long after the operation has ended. From the
        // time after that end, the row shows only the steps in which such a server comes back.
        let caught_up = row.parts.iter().map(at).fold(ended, Time::max);
        let acts_after = |up: &TraceStep| {
            row.parts
                .iter()
                .map(|own| &self.steps[own.step])
                .any(|own| own.from == up.from && own.at >= up.at)
        };
        let is_shown = |part: &&RowStep| {
            let step = &self.steps[part.step];
            (step.at <= ended || part.role == Role::Up && acts_after(step))
                && self.background.concerns(step, part.role, coordinator, &operation.shards)
        };
        let shown =
            Vec::from_iter(self.background.between(&self.steps, from, caught_up).iter().filter(is_shown));
        row.parts.extend(shown);

        // Of the pre-votes and heartbeats, only the lost ones explain why a server has no majority.
        row.parts.extend(operation.failed_search.iter().filter(|part| {
            !matches!(part.role, Role::PreVote | Role::Heartbeat) || self.steps[part.step].until.is_none()
        }));
    }

    /// Returns the time at which the last shard that voted YES applied the outcome, or the end of
    /// time if one never did. The locks last that long, even if nobody sends anything.
    fn end_of_doubt(&self, row: &RowStory) -> Option<Time> {
        let is_yes = |act: &&Act| {
            act.purpose == Purpose::Prepare && act.effect.as_ref().is_some_and(|e| e.status == TxnStatus::Yes)
        };
        let end = |vote: &Act| {
            let is_outcome = |act: &Act| {
                matches!(act.purpose, Purpose::Commit | Purpose::Abort)
                    && (act.shard, act.id) == (vote.shard, vote.id)
            };
            let applied = row.parts.iter().filter(|part| part.role == Role::Applied);
            let outcomes = applied.filter(|part| part.act.is_some_and(|act| is_outcome(&row.acts[act])));
            outcomes.map(|part| self.steps[part.step].at).min().unwrap_or(Time(u64::MAX))
        };
        row.acts.iter().filter(is_yes).map(end).max()
    }
}

/// Drops the steps that belong to no row, and renumbers the rest.
fn keep_used(steps: Vec<TraceStep>, rows: &mut [RowStory]) -> Vec<TraceStep> {
    let mut numbers = vec![None; steps.len()];
    for part in rows.iter().flat_map(|row| &row.parts) {
        numbers[part.step] = Some(0);
    }
    let mut kept = Vec::new();
    for (step, number) in steps.into_iter().zip(&mut numbers) {
        if number.is_some() {
            *number = Some(kept.len());
            kept.push(step);
        }
    }
    for part in rows.iter_mut().flat_map(|row| &mut row.parts) {
        part.step = numbers[part.step].expect("it was marked as used");
    }
    kept
}
