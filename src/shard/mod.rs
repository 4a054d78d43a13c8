//! The pure core of one server: its replica, the bank that applies the log, the waiting clients,
//! and the recovery of transactions in doubt (T4).
//!
//! All input enters through [`Shard::step_all`] and [`Shard::step`], and all output leaves as
//! [`Output`]. The order in which a driver acts on it is in [`crate::shard::drive`]. A step
//! cannot fail: stale or senseless input becomes an event and nothing else, and a broken invariant
//! panics.
//!
//! Deliberately absent: sockets, files, clocks, threads and random numbers.

mod admission;
mod books;
mod commit_list;
pub mod committed_log;
mod digests;
mod drain;
pub mod drive;
mod growth;
mod in_doubt;
mod io;
mod journal;
mod key_clock;
mod key_limit;
mod later_locks;
mod leadership;
mod learners;
mod pace;
mod reads;
mod recovery;
mod requests;
mod rollback_detection;
mod rules;
mod session_expiry;
mod slow_leader;
mod snapshot_schedule;
mod snapshot_transfer;
mod space;
pub(crate) mod statement;
#[cfg(test)]
mod tests;
mod users;
mod wall_clock;
pub mod witness;

use std::collections::BTreeMap;

use crate::bank::{Bank, Effects, command};
use crate::config::rules::LEDGER;
use crate::config::{Limits, Timeouts, Topology, limits};
use crate::paxos::{Message, Replica, Standing};
use crate::two_phase::message::{Refusal, Request, Response};
use crate::two_phase::{self, Coordinator};
use crate::types::{Ballot, ClientId, Incidental, NodeId, Reason, ShardId, Slot, SnapshotInfo, Time, Value};

pub(crate) use books::Task;
pub(crate) use commit_list::{History, Run};
pub use digests::Divergence;
pub use io::{Event, Input, Output};
pub(crate) use journal::Tail;
pub use journal::{Notice, Piece, Progress};
pub(crate) use requests::KeySearch;
pub(crate) use rollback_detection::Past;
pub(crate) use snapshot_schedule::SnapshotSchedule;
pub(crate) use snapshot_transfer::ReadPiece;

use books::Waiting;
use digests::Comparison;
use drain::Drain;
use in_doubt::InDoubt;
use journal::JournalState;
use key_clock::ShardClock;
use pace::Pace;
use reads::{Pending, Question};
use requests::{Batch, ProposalQueue, Queued, Requester};
use rollback_detection::Guard;
use rules::Levels;
use session_expiry::IdleSessions;
use slow_leader::SlowLeaderDetector;
use snapshot_transfer::SnapshotTransfer;
use wall_clock::WallClocks;

/// The core of one server. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Shard {
    me: NodeId,
    shard: ShardId,
    topology: Topology,
    timeouts: Timeouts,
    pace: Pace,
    limits: Limits,
    random: u64,

    replica: Replica,
    bank: Bank,
    /// Buffers that each slot fills anew, kept to save allocations.
    scratch: Incidental<Effects>,
    comparison: Comparison,
    history: History,
    journal: Incidental<JournalState>,
    snapshot_schedule: SnapshotSchedule,
    snapshots: SnapshotTransfer,
    recoverer: Coordinator,
    levels: Levels,
    wall: WallClocks,
    guard: Option<Guard>,
    /// Whether this server is about to stop.
    leaving: bool,
    /// See [`Shard::pause_recovery`].
    is_recovery_paused: bool,

    /// The ballot in which this server leads. The fields below are the state of that leader, and
    /// end with the ballot.
    leading: Option<Ballot>,
    requests: ProposalQueue,
    reads: Vec<Pending>,
    drain: Drain,
    in_doubt: InDoubt,
    clock: ShardClock,
    idle_sessions: IdleSessions,
    /// When this leader last proposed to readmit each server (W3).
    readmissions: BTreeMap<NodeId, Time>,
    slow_leader: SlowLeaderDetector,
}

/// The parts of a server that a restart computes from the log, beside the bank.
pub(crate) struct Replayed {
    pub snapshot_schedule: SnapshotSchedule,
    pub history: History,
    pub tail: Tail,
}

impl Shard {
    /// Creates a server from the state on its disk: a replica, and the bank up to the decided slot.
    pub fn new(
        me: NodeId,
        topology: Topology,
        timeouts: Timeouts,
        now: Time,
        replica: Replica,
        bank: Bank,
    ) -> Shard {
        assert_eq!(bank.applied(), replica.decided(), "P4: a restart applies everything decided");
        let mut recoverer = Coordinator::recoverer(topology, timeouts, now);
        recoverer.step(now, two_phase::Input::Connected(me), &mut two_phase::Output::default());
        let shard = topology.roster().shard_of(me);
        let servers = topology.roster().servers_of(shard).collect();
        Shard {
            me,
            shard,
            topology,
            timeouts,
            pace: Pace::new(&timeouts, &[]),
            limits: Limits::default(),
            random: u64::from(me.0),
            replica,
            scratch: Incidental::default(),
            comparison: Comparison::new(me, servers, &timeouts, limits::DIGEST_SLOTS),
            history: History::new(bank.applied(), limits::DIGEST_SLOTS),
            journal: Incidental::default(),
            snapshot_schedule: SnapshotSchedule::new(&Limits::default(), &bank),
            snapshots: SnapshotTransfer::default(),
            bank,
            recoverer,
            levels: Levels::default(),
            wall: WallClocks::default(),
            guard: None,
            leaving: false,
            is_recovery_paused: false,
            leading: None,
            requests: ProposalQueue::default(),
            reads: Vec::new(),
            drain: Drain::default(),
            in_doubt: InDoubt::default(),
            clock: ShardClock::default(),
            idle_sessions: IdleSessions::default(),
            readmissions: BTreeMap::new(),
            slow_leader: SlowLeaderDetector::default(),
        }
    }

    /// Sets the newest snapshot on disk, and the state that was computed from the log after it.
    pub(crate) fn with_log(
        mut self,
        saved: Option<SnapshotInfo>,
        Replayed { snapshot_schedule, history, tail }: Replayed,
    ) -> Shard {
        self.journal.0.tail = tail;
        Shard { snapshots: SnapshotTransfer::new(saved), snapshot_schedule, history, ..self }
    }

    /// Replaces the default limits, except for those of the bank.
    pub fn with_limits(self, limits: Limits) -> Shard {
        let replica = self.replica.with_limits(limits);
        let recoverer = self.recoverer.with_limits(limits);
        let comparison = self.comparison.with_every(limits.digest_slots);
        Shard { limits, replica, recoverer, comparison, ..self }
    }

    pub fn id(&self) -> NodeId {
        self.me
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn bank(&self) -> &Bank {
        &self.bank
    }

    /// The last agreed slot at which a majority had the same digest as this server, and the digest
    /// (P4).
    pub fn confirmed_digest(&self) -> Option<(Slot, u64)> {
        self.comparison.confirmed()
    }

    fn confirmed_slot(&self) -> Slot {
        self.comparison.confirmed().map_or(Slot::ZERO, |(slot, _)| slot)
    }

    /// Sets the digest after a slot that was applied before this server started. Callers do so
    /// before the first step.
    pub(crate) fn remember_digest(&mut self, slot: Slot, digest: u64) {
        self.comparison.applied(slot, digest);
    }

    /// The committed transactions that are not in the log yet.
    pub(crate) fn unwritten_history(&self) -> impl Iterator<Item = Run> + '_ {
        self.history.unwritten(self.bank.applied())
    }

    /// When the next [`Input::Timer`] is due. The driver asks before each sleep. Timers are no
    /// outputs, so there is nothing to cancel, and no timer is stale.
    pub fn next_deadline(&self) -> Time {
        let deadlines = [
            self.in_doubt.next_deadline(),
            self.reads.iter().map(|read| read.deadline).min(),
            self.drain.next_deadline(),
            self.recoverer.next_deadline(),
            self.comparison.next_deadline(),
            self.next_idle_check(),
            self.next_clock(),
            self.next_clock_report(),
            self.slow_leader.next_deadline(),
            self.next_testimony(),
        ];
        let replica = if self.stands_aside() { Time(u64::MAX) } else { self.replica.next_deadline() };
        deadlines.into_iter().flatten().fold(replica, Time::min)
    }

    /// Handles the inputs that have arrived for one turn, in their order.
    pub(crate) fn step_all(&mut self, now: Time, inputs: Vec<Input>, out: &mut Output) {
        self.expect_reads(now, &inputs, out);
        inputs.into_iter().for_each(|input| self.step(now, input, out));
    }

    /// Handles one input.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        let turn_ends = input == Input::TurnEnd;
        self.dispatch(now, input, out);
        self.offer_snapshots(out);
        self.follow_leadership(now, out);
        self.apply_decided(now, out);
        if turn_ends {
            self.comparison.turn_end(now, out);
            self.testify(now, out);
            self.begin_snapshot(out);
            self.snapshots.free_replaced();
            // Thousands of reads may wait, so they are checked only once in a turn.
            self.answer_reads(now, out);
            if out.stop.is_some() || out.newer_rules.is_some() {
                out.replies.clear();
                out.remote.clear();
            }
        }
    }

    fn dispatch(&mut self, now: Time, input: Input, out: &mut Output) {
        match input {
            Input::Peer { from, message } => self.peer_message(now, from, message, out),
            Input::Request { client, request } => {
                let response = self.request(now, Requester::Client(client), request, out);
                out.replies.extend(response.map(|response| (client, response)));
            }
            Input::ClientGone(client) => self.forget(client),
            Input::LogRead { purpose, first, entries } => {
                self.replica.log_read(now, purpose, first, entries, &mut out.paxos);
            }
            Input::LogUnreadable { purpose, slot } => {
                self.replica.log_unreadable(now, purpose, slot, &mut out.paxos);
            }
            Input::Remote(input) => self.recovery_step(now, input, out),
            Input::Supports { server, level } => {
                self.levels.reported(server, level);
                self.compare_digests();
            }
            Input::Timeouts(others) => self.keep_pace(now, &others),
            Input::Testimony(testimony) => self.on_testimony(now, &testimony, out),
            Input::WallTime(wall) => self.read_own_clock(now, wall),
            Input::Timer { random } => {
                self.random = random;
                self.check_own_speed(now, out);
                if self.replica.next_deadline() <= now && !self.stands_aside() {
                    self.replica.timer(now, random, &mut out.paxos);
                }
            }
            Input::FreeSpace(bytes) => {
                self.history.secure();
                self.replica.set_free_space(now, self.space_beside_journal(bytes), &mut out.paxos);
            }
            Input::Snapshot(info) => self.on_snapshot(now, info, out),
            Input::Users(records) => self.propose_users(&records),
            Input::SnapshotLost => self.on_snapshot_lost(now),
            Input::PieceRead { read, bytes } => self.send_piece(read, bytes, out),
            Input::Leave => {
                self.leaving = true;
                self.witness_mut().into_iter().for_each(|witness| witness.hurry(now));
                self.log_present_time(now);
            }
            Input::Grow { total } => self.propose_growth(total),
            Input::Resume => {
                self.comparison.resume();
                self.replica.resume(now, &mut out.paxos);
            }
            Input::Absent(peers) => self.replica.note_absent(now, &peers, &mut out.paxos),
            Input::TurnEnd => self.end_turn(now, out),
        }
    }

    fn peer_message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Output) {
        match message {
            Message::WallTime(wall) => return self.read_peer_clock(now, from, wall),
            Message::Indexed(position) => return self.journal.0.reported(now, from, position),
            Message::Journal(bytes) => return self.journal.0.orders.messages.push((from, bytes)),
            Message::Prepare(_) => self.wall.report_at_once(),
            _ => {}
        }
        let Some(message) = self.unless_aside(from, message) else { return };
        if let Message::Digests(digests) = &message {
            self.comparison.hear(from, digests, out);
            if self.comparison.awaits_report(digests.slot, self.bank.applied()) {
                self.compare_digests();
            }
        }
        if let Message::Learner(learner) = &message {
            self.on_learner(now, from, learner);
        }
        if let Some(message) = self.snapshot_message(now, from, message, out) {
            self.replica.message(now, from, message, &mut out.paxos);
        }
    }

    /// Does the work that is done once for all inputs of a turn. A leader turns the waiting
    /// requests into slots here.
    fn end_turn(&mut self, now: Time, out: &mut Output) {
        self.follow_witness(now, out);
        self.recover_in_doubt(now, out);
        self.retire_sessions(now, out);
        self.propose_more_sessions(now, out);
        self.recovery_step(now, two_phase::Input::TurnEnd, out);
        self.propose_clock(now);
        self.follow_wall_clocks(now, out);
        self.follow_index(now);
        self.refuse_for_space(now, out);
        self.propose_rules(now, out);
        self.hold_still(now, out);
        self.propose_queue(now, out);
        self.transfer_leadership(now, out);
        self.begin_reads(out);
        self.replica.turn_end(now, &mut out.paxos);
        self.slow_leader.watch(now, self.requests.has_open_slots(), &self.timeouts);
        if self.is_installing() {
            // A campaign waits until the snapshot is written.
            self.replica.catching_up(now);
        }
        if !out.paxos.records.is_empty() || self.snapshot_schedule.waits() {
            let confirmed = self.confirmed_slot();
            let space = self.replica.space_for_history(&out.paxos);
            self.history.write(confirmed, space, &mut out.paxos.records);
        }
    }

    /// Accepts a request, or returns its response if that is already known.
    fn request(
        &mut self,
        now: Time,
        from: Requester,
        request: Request,
        out: &mut Output,
    ) -> Option<Response> {
        let number = request.number();
        let refuse = |why| Some(Response::Refused { request: number, why });
        // P4: nobody is told anything about a state that others contradict. Probes only ask who
        // leads.
        if self.comparison.is_silent() && !matches!(request, Request::Probe { .. }) {
            return refuse(Refusal::Busy);
        }
        if let Request::Read { account, local: true, .. } = request {
            let balance = self.bank.balance(account).ok_or(Reason::UnknownAccount);
            return Some(Response::Balance { request: number, balance });
        }
        let campaign = !matches!(request, Request::Probe { campaign: false, .. });
        if let Some(why) = self.refusal(now, campaign, out) {
            return refuse(why);
        }
        let question = match request {
            Request::Submit { blocks, .. } => {
                let why = self.enqueue(now, from, number, blocks).err()?;
                if let (Refusal::Malformed(what), Requester::Client(client)) = (&why, from) {
                    out.events.push(Event::Malformed { client, what: what.clone() });
                }
                return refuse(why);
            }
            Request::Read { account, .. } => Question::Balance { account, in_full: false },
            Request::ReadFull { account, .. } | Request::Statement { account, .. } => {
                Question::Balance { account, in_full: true }
            }
            Request::Account { account, settled, .. } => Question::Account { account, settled },
            Request::Books { ask, .. } if self.bank.rules().level < LEDGER || !ask.is_valid() => {
                return refuse(Refusal::Malformed(format!(
                    "{} takes no such question about its journal",
                    self.shard
                )));
            }
            Request::Books { ask, .. } => Question::Books(Waiting::new(now, ask)),
            Request::Key { key, ends_reservation, .. } => Question::Key { key, ends_reservation },
            Request::Status { id, .. } => Question::Status { id, in_full: false },
            Request::Inquire { id, .. } => Question::Status { id, in_full: true },
            Request::Clock { .. } => Question::Time { logged: self.log_recent_time(now) },
            Request::Probe { .. } => Question::Leading,
        };
        self.take_question(now, from, number, question).err().and_then(refuse)
    }

    /// Why this server can accept no request now, if it does not lead or is about to stop leading.
    /// If no leader is known, it may `campaign` first.
    fn refusal(&mut self, now: Time, campaign: bool, out: &mut Output) -> Option<Refusal> {
        if let Some(why) = self.refusal_for_the_past(now) {
            return Some(why);
        }
        let mut standing = self.replica.standing(now);
        if self.leaves(now).is_some() {
            let leader = if let Standing::Following(leader) = standing { Some(leader) } else { None };
            return Some(Refusal::NotLeader(leader));
        }
        if campaign && matches!(standing, Standing::Searching) {
            self.replica.campaign_if_leaderless(now, &mut out.paxos);
            standing = self.replica.standing(now);
        }
        match standing {
            Standing::Leading => None,
            Standing::Following(leader) => Some(Refusal::NotLeader(Some(leader))),
            Standing::Searching => Some(Refusal::NotLeader(None)),
            Standing::NoQuorum => Some(Refusal::NoQuorum),
        }
    }

    fn enqueue(
        &mut self,
        now: Time,
        requester: Requester,
        request: u64,
        blocks: Value,
    ) -> Result<(), Refusal> {
        let size = self.check(&blocks)?;
        // T3: the size of this request does not matter. A small one would otherwise overtake the
        // outcomes in a large one that was refused just before.
        if self.requests.bytes() >= self.limits.queue_bytes {
            return Err(Refusal::Busy);
        }
        let overdue = if size.posts > 0 { self.end_overdue(now, &blocks) } else { None };
        let search = (size.entries > 0 && self.journal.0.progress.indexed > 0).then(KeySearch::default);
        self.requests.push(Queued { requester, request, blocks, size, overdue, search });
        Ok(())
    }

    fn forget(&mut self, client: ClientId) {
        self.reads.retain(|read| read.requester != Requester::Client(client));
        self.requests.forget(client);
        self.drain.forget(client);
    }

    fn reply(&mut self, now: Time, to: Requester, response: Response, out: &mut Output) {
        match to {
            Requester::Client(client) => out.replies.push((client, response)),
            Requester::Recoverer => {
                let input = two_phase::Input::Response { from: self.me, response };
                self.recovery_step(now, input, out);
            }
            Requester::Clock => self.clock.answered(now, &response),
            Requester::Journal | Requester::Nobody => {}
        }
    }

    /// Applies all decided slots to the bank, and answers the requests in them.
    fn apply_decided(&mut self, now: Time, out: &mut Output) {
        if self.bank.applied() == self.replica.decided() {
            return;
        }
        let mut effects = std::mem::take(&mut self.scratch.0);
        let (mut committed, mut half_commits) = (0, 0);
        let mut aborted = Vec::new();
        while self.bank.applied() < self.replica.decided() {
            let slot = self.bank.applied().next();
            let (_, value) = self.replica.entry(slot).expect("P2: a decided slot has its value in the log");
            let (value, head) = (value.clone(), self.bank.ledger().head());
            self.bank.apply(slot, &value, &mut effects);
            if effects.newer_rules.is_some() {
                out.newer_rules = effects.newer_rules.take();
                return;
            }
            self.comparison.applied(slot, self.bank.digest());
            if let Some(guard) = self.guard.as_mut().filter(|_| slot == Slot(1)) {
                guard.witness.founded(self.bank.digest());
            }
            self.snapshot_schedule.applied(&self.bank, &value);
            self.history.applied(slot, &effects.history);
            self.journal.0.tail.applied(slot, head, self.bank.ledger().head(), effects.events.bytes());
            committed += effects.commits;
            half_commits += self.half_commits(&effects);
            aborted.append(&mut effects.aborted);
            // There is none for a slot that this leader found in its election.
            let batch = self.requests.take_batch(slot);
            if self.leading.is_some() {
                self.note_effects(now, batch.is_some(), &effects);
            }
            if let Some(batch) = batch {
                self.answer_batch(now, slot, &value, batch, &mut effects, out);
            }
        }
        self.scratch.0 = effects;
        if committed > 0 || !aborted.is_empty() {
            out.events.push(Event::Applied { committed, half_commits, aborted });
        }
        self.replica.trim();
    }

    /// This shard's part in the commits of a slot, in halves; see [`Event::Applied`].
    fn half_commits(&self, effects: &Effects) -> u64 {
        let shard = self.topology().roster().shard_of(self.id());
        let of_others =
            effects.transactions.iter().filter(|(_, participants)| participants[0] != shard).count();
        2 * (effects.commits - of_others as u64) - effects.singles_across
    }

    /// Updates a leader's view of transactions in doubt and of idle sessions. `is_own` says whether
    /// this leader proposed the slot.
    fn note_effects(&mut self, now: Time, is_own: bool, effects: &Effects) {
        effects.prepared.iter().for_each(|range| self.watch(now, *range));
        // This comes second, because one slot may hold both a prepare and its outcome.
        // What a drain prolongs tells nothing about the time that transactions need.
        let undisturbed = self.drain.undisturbed_since(now);
        effects.settled.iter().for_each(|range| self.in_doubt.settle(now, *range, undisturbed));
        self.drain.applied(&self.bank, effects);
        let after = self.pace.session_idle;
        self.idle_sessions.used(now, after, &effects.used, is_own, &self.bank);
        if effects.crowded {
            self.idle_sessions.crowded(now, after);
        }
    }

    /// Answers the requests in a slot that was just applied. `value` holds their blocks.
    fn answer_batch(
        &mut self,
        now: Time,
        slot: Slot,
        value: &Value,
        batch: Batch,
        effects: &mut Effects,
        out: &mut Output,
    ) {
        let mut blocks = command::blocks(&value.0).flatten();
        let mut results = std::mem::take(&mut effects.results).into_iter();
        let mut transactions = 0;
        for answered in batch.requests {
            let request = answered.request;
            let results: Vec<_> = results.by_ref().take(answered.blocks).collect();
            transactions += results.iter().map(|result| result.transactions()).sum::<u64>();
            // P4, T8: the request is decided, but others contradict its results. The clock must
            // know all the same, or it would count the time of its tick again.
            let response = match self.comparison.is_silent() && answered.requester != Requester::Clock {
                true => Response::Unsure { request },
                false => Response::Done { request, results },
            };
            let blocks = blocks.by_ref().take(answered.blocks);
            let secret = self.drain.is_active() && self.drain.conceals_any(blocks);
            match secret {
                true => self.drain.keep(answered.requester, response),
                false => self.reply(now, answered.requester, response, out),
            }
        }
        out.events.push(Event::Led { slot, transactions, latency: now.since(batch.proposed) });
    }
}
