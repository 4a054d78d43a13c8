//! The clients of the world. Each is a coordinator, with the operations that were submitted to it,
//! the requests that it sends, and the answers that it gave.

use std::ops::Range;

use crate::bank::Fingerprint;
use crate::bank::command::Intent;
use crate::base::config::Roster;
use crate::base::types::{AccountId, KeyText, NodeId, Reason, Slot, Time, Transfer, TxnId};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{
    self, ControlOutcome, Coordinator, Detail, Found, LinkEvent, Op, Outcome, PipelineId, PipelineMode,
    ReadOutcome, Unserved, WriteOutcome,
};
use crate::ledger::{Cause, Field};
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::stage::Topic;
use crate::sim::world::clock::SimClock;
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::world::{Options, World, text};
use crate::trace;

/// The size of a request without its blocks, roughly.
const REQUEST_BYTES: usize = 30;

/// A client's operation and its outcomes so far.
#[derive(Debug)]
pub struct SubmittedOp {
    pub op: Op,
    pub pipeline: Option<PipelineId>,
    /// The decided slot of the account's shard when a read was submitted.
    since: Slot,
    /// For a lookup: whether a transfer with its id had committed when the lookup was submitted.
    /// For a payment with a key: whether that payment had committed before this retry was
    /// submitted.
    committed: bool,
    /// Whether the bank had all accounts of this operation when it was submitted, and also at all
    /// earlier submissions with its id.
    had_accounts: bool,
    pub outcomes: Vec<Outcome>,
    /// The logical time of the submission. One logical clock serves the whole world.
    pub invoked: u64,
    /// The logical time of the final answer.
    pub answered: Option<u64>,
}

/// An operation on numbered accounts that has an idempotency key.
#[derive(Clone, Copy)]
pub(crate) struct WithKey<'a> {
    /// The account to which the key belongs.
    pub account: AccountId,
    pub key: &'a KeyText,
    pub transfers: &'a [Transfer],
    pub intent: Intent,
}

impl WithKey<'_> {
    pub(crate) fn of(op: &Op) -> Option<WithKey<'_>> {
        let Op::Keyed { owner, key, request, .. } = op else { return None };
        let account = owner.unwrap_or_else(|| request.default_owner());
        Some(WithKey { account, key, transfers: request.transfers(), intent: request.intent() })
    }
}

/// Returns the fingerprint of the transfers of `op`, if it is a transaction of numbered accounts.
pub(crate) fn fingerprint_of(op: &Op) -> Option<Fingerprint> {
    match op {
        Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => Some((*transfer).into()),
        Op::Transaction { .. } | Op::Keyed { .. } => Some(Fingerprint::of(op.transfers())),
        Op::Ledger { .. }
        | Op::Account(_)
        | Op::NamedBalance(_)
        | Op::Query(_)
        | Op::Read(_, _)
        | Op::History(..)
        | Op::Open
        | Op::Lookup(_)
        | Op::Confirm { .. }
        | Op::Sequence { .. }
        | Op::AwaitIdle => None,
    }
}

/// Returns the numbered accounts that `op` refers to.
pub(crate) fn accounts_of(op: &Op) -> Vec<AccountId> {
    match op {
        Op::Read(account, _) | Op::History(account, _) => vec![*account],
        op => op.numbered_accounts().collect(),
    }
}

impl SubmittedOp {
    /// Creates the record of an operation as the client of a gateway saw it. `interval` has the
    /// logical times of its submission and its answer.
    pub(crate) fn at_gateway(
        op: Op,
        pipeline: Option<PipelineId>,
        outcomes: Vec<Outcome>,
        interval: Range<u64>,
    ) -> SubmittedOp {
        let is_answered = outcomes.last().is_some_and(|outcome| !outcome.is_unknown());
        SubmittedOp {
            op,
            pipeline,
            since: Slot::default(),
            committed: false,
            had_accounts: true,
            outcomes,
            invoked: interval.start,
            answered: is_answered.then_some(interval.end),
        }
    }

    /// See [`fingerprint_of`].
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        fingerprint_of(&self.op)
    }

    /// The fingerprint, if the transaction has neither a client-chosen id nor a key, so that no
    /// client retries it.
    fn unique_fingerprint(&self) -> Option<Fingerprint> {
        if self.op.id().is_some() || self.is_keyed() { None } else { self.fingerprint() }
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.op.intent().is_some()
    }

    /// Whether a transaction with a key was refused. Other requests with the same key may still
    /// take effect.
    pub(crate) fn was_refused(&self) -> bool {
        let refused = |o: &Outcome| {
            matches!(
                o,
                Outcome::Write(
                    WriteOutcome::Aborted(_)
                        | WriteOutcome::Refused(_)
                        | WriteOutcome::KeysFull
                        | WriteOutcome::TimeInDoubt
                        | WriteOutcome::NotReserved
                )
            )
        };
        self.is_keyed() && self.outcomes.last().is_some_and(refused)
    }

    /// Whether the operation has a final answer, which is any outcome but *unknown*.
    pub(crate) fn is_answered(&self) -> bool {
        self.outcomes.last().is_some_and(|o| !o.is_unknown())
    }
}

pub struct SimClient {
    coordinator: Coordinator,
    pub(crate) inbox: Vec<coordinator::Input>,
    /// The coordinator is suspended; its input waits.
    pub paused: bool,
    pub submissions: VecMap<u64, SubmittedOp>,
    pub clock: SimClock,
    /// The servers that the coordinator has been told of.
    pub(crate) roster: Roster,
    /// Whether this coordinator replaces one that died.
    successor: bool,
    spinning: u32,
}

impl World {
    /// Adds a coordinator, which has no session yet.
    pub fn add_client(&mut self) -> u32 {
        let id = self.next_client;
        self.next_client += 1;
        let Options { topology, timeouts, limits, odd_clocks, .. } = self.options;
        let timeouts = self.options.rollout.timeouts(None, self.now, timeouts);
        let shown = if odd_clocks { self.rng.below(1 << 40) } else { 0 };
        let clock = SimClock::new(Time(shown));
        let roster = self.client_file();
        let coordinator =
            Coordinator::new(topology, self.checker.account_map.clone(), timeouts, clock.local(self.now))
                .with_roster(roster.clone(), clock.local(self.now))
                .with_limits(limits);
        let client = SimClient {
            coordinator: if self.options.has_final_refusals {
                coordinator.with_final_refusals()
            } else {
                coordinator
            },
            inbox: Vec::new(),
            paused: false,
            submissions: VecMap::new(),
            clock,
            roster,
            successor: !self.departed.is_empty(),
            spinning: 0,
        };
        self.clients.insert(id, client);
        self.wake(Endpoint::Client(id), self.now);
        id
    }

    /// Removes a coordinator permanently.
    pub fn kill_client(&mut self, id: u32) {
        self.note(|| format!("K{id} dies"));
        self.hash.add(&("dies", self.now, id));
        if let Some(recorder) = &self.recorder {
            recorder.add_one(self.now, trace::Actor::Coordinator(id), trace::TraceEventKind::Down);
        }
        if let Some(client) = self.clients.remove(&id) {
            self.coverage.see_if(client.coordinator.session().is_none(), Seen::DiedWithoutSession);
            for submission in client.submissions.values().filter(|a| !a.is_answered()) {
                let Some(transfer) = submission.unique_fingerprint() else { continue };
                let step = self.checker.death_situation(id, transfer);
                if let Some(step) = step {
                    self.coverage.see(step);
                }
            }
            self.departed.extend(client.submissions.into_values().map(|submission| (id, submission)));
        }
        self.events.cancel_turn(Endpoint::Client(id));
        self.drop_connections(Endpoint::Client(id));
    }

    /// Suspends or resumes a coordinator. One with an unread request that has a key of a numbered
    /// account is not suspended.
    pub fn pause_client(&mut self, id: u32, paused: bool) {
        if let Some(client) = self.clients.get_mut(&id) {
            let is_keyed = |input: &coordinator::Input| match input {
                coordinator::Input::Submit { op, .. } | coordinator::Input::Enqueue { op, .. } => {
                    op.intent().is_some()
                }
                _ => false,
            };
            if paused && client.inbox.iter().any(is_keyed) {
                // A coordinator does not know how long a request has waited in its inbox, so a
                // server's event loop drops such requests (B4).
                return;
            }
            client.paused = paused;
            let open = client.submissions.values().filter(|a| !a.is_answered());
            let mut transfers = open.filter_map(SubmittedOp::unique_fingerprint);
            let overtaken = transfers.any(|t| self.checker.is_over(id, t));
            self.coverage.see_if(!paused && overtaken, Seen::ResumedTooLate);
            self.note(|| format!("K{id} {}", if paused { "is suspended" } else { "resumes" }));
            self.wake(Endpoint::Client(id), self.now);
        }
    }

    /// Whether a client still waits for an answer. It does not if it has received *unknown* and no
    /// final answer can follow.
    pub(crate) fn is_waiting(&self, id: u32, submission: &SubmittedOp) -> bool {
        let forgotten =
            submission.unique_fingerprint().is_some_and(|transfer| self.checker.is_forgotten(id, transfer));
        let unknown = submission.outcomes.last() == Some(&Outcome::Write(WriteOutcome::Unknown));
        // With a client-chosen id or a key, a coordinator cannot exclude that another coordinator
        // has sent the transaction, so *unknown* is final and the client retries. The same holds
        // for named accounts, where even a freeze that took effect may stay unknown.
        let is_retried = submission.op.id().is_some()
            || submission.is_keyed()
            || matches!(submission.op, Op::Ledger { .. });
        let stays_unknown = unknown && (is_retried || forgotten);
        !submission.is_answered() && !stays_unknown
    }

    /// Submits `op` to client `id`, and returns the tag of the operation. While `has_pipelines` is
    /// set, most operations of a client with an even number join its pipeline.
    pub fn submit(&mut self, id: u32, op: Op) -> u64 {
        let is_ordered = self.has_pipelines
            && id.is_multiple_of(2)
            && !matches!(op, Op::Query(_) | Op::AwaitIdle | Op::Confirm { .. });
        self.submit_in(
            id,
            is_ordered.then_some(PipelineId { number: 0, mode: PipelineMode::Overlapping }),
            op,
        )
    }

    pub(crate) fn submit_in(&mut self, id: u32, pipeline: Option<PipelineId>, op: Op) -> u64 {
        let since = match op {
            Op::Read(account, _) => {
                self.checker.account_map.home_of(account).map(|s| self.checker.decided(s))
            }
            _ => None,
        };
        let committed = match (&op, WithKey::of(&op)) {
            (Op::Lookup(id), _) => self.checker.has_committed(*id),
            (_, Some(keyed @ WithKey { intent: Intent::Pay, .. })) => self.checker.has_paid(keyed),
            _ => false,
        };
        if let Op::Transaction { id: txn, transfers } = &op {
            self.checker.submitted(id, transfers, txn.is_some());
        }
        if let Some(keyed) = WithKey::of(&op) {
            self.checker.submitted_with_key(id, keyed);
        }
        let has_accounts = accounts_of(&op).into_iter().all(|account| self.checker.exists(account));
        let had_accounts = self.checker.had_accounts(op.id(), has_accounts);
        let tag = self.next_tag;
        self.next_tag += 1;
        let client = self.clients.get_mut(&id).expect("only living clients are asked");
        let since = since.unwrap_or_default();
        let invoked = self.checker.next_logical_time();
        client.submissions.insert(
            tag,
            SubmittedOp {
                op: op.clone(),
                pipeline,
                since,
                committed,
                had_accounts,
                outcomes: Vec::new(),
                invoked,
                answered: None,
            },
        );
        client.inbox.push(match pipeline {
            Some(pipeline) => coordinator::Input::Enqueue { pipeline, tag, op },
            None => coordinator::Input::Submit { tag, op },
        });
        self.wake(Endpoint::Client(id), self.now);
        tag
    }

    /// Suggests to coordinator `id` that `server` leads its cluster.
    pub fn hint(&mut self, id: u32, server: NodeId) {
        self.pass_to_client(id, coordinator::Input::Hint(server));
    }

    pub(crate) fn client_turn(&mut self, id: u32) {
        let now = self.now;
        let Some(client) = self.clients.get_mut(&id).filter(|c| !c.paused) else { return };
        let clock = client.clock;
        let successor = client.successor;
        let local = clock.local(now);
        let mut out = coordinator::Output::default();
        client.spinning = if client.inbox.is_empty() { client.spinning + 1 } else { 0 };
        let place = trace::Actor::Coordinator(id);
        for input in std::mem::take(&mut client.inbox) {
            if let Some(recorder) = &self.recorder {
                recorder.add(trace::coordinator_input(now, place, &input).into_iter().collect());
            }
            client.coordinator.step(local, input, &mut out);
        }
        client.coordinator.step(local, coordinator::Input::TurnEnd, &mut out);
        let stage = self.stage.as_mut();
        let told_crash =
            stage.and_then(|stage| stage.watch_coordinator(now, id, &client.submissions, &mut out));
        if let Some(recorder) = &self.recorder {
            recorder.add(trace::coordinator_sends(now, place, &client.coordinator, &out.send));
        }
        let deadline = client.coordinator.next_deadline().map(|at| clock.true_time_of(at, now));
        if deadline.is_none_or(|at| at > now) {
            client.spinning = 0;
        }
        assert!(
            client.spinning < bounds::SPINNING_TURNS,
            "K{id} spins: its deadline {deadline:?} never moves at {now:?}"
        );
        let me = Endpoint::Client(id);
        for event in out.events {
            let opened = matches!(event, coordinator::CoordinatorEvent::SessionOpened(_));
            self.coverage.see_if(successor && opened, Seen::ReplacementOpenedSession);
            self.coverage
                .see_if(event == coordinator::CoordinatorEvent::SessionRenewed, Seen::SessionRenewed);
            match event {
                coordinator::CoordinatorEvent::SessionLost { expired: false, .. } => {
                    self.coverage.see(Seen::LiveClientToldClosed)
                }
                coordinator::CoordinatorEvent::SessionLost { expired: true, .. } => {
                    self.coverage.see(Seen::LiveClientToldExpired)
                }
                coordinator::CoordinatorEvent::Forgotten { .. } => self.coverage.see(Seen::Forgotten),
                coordinator::CoordinatorEvent::PutOff { .. } => self.coverage.see(Seen::PutOff),
                coordinator::CoordinatorEvent::Repeating { .. } => {
                    self.coverage.see(Seen::RetriedAfterConflict)
                }
                _ => {}
            }
            self.note(|| format!("K{id} {event:?}"));
        }
        self.send_requests(id, out.send);
        for to in out.connect {
            self.connect(me, to);
        }
        for coordinator::OpAnswer { tag, outcome, .. } in out.answers {
            self.record_answer(id, tag, outcome);
        }
        if let Some(text) = told_crash {
            self.stage().tell(now, Topic::Protocol, text);
            self.kill_client(id);
        } else if let Some(at) = deadline {
            self.wake(me, at);
        }
    }

    /// Sends the requests of one turn, as far as they fit into the buffers of the connections.
    pub(crate) fn send_requests(&mut self, id: u32, requests: Vec<(NodeId, ShardRequest)>) {
        let me = Endpoint::Client(id);
        let mut buffered = VecMap::<NodeId, usize>::new();
        for (to, request) in requests {
            let bytes = buffered.entry(to).or_default();
            if *bytes >= self.buffer_bytes {
                self.coverage.see(Seen::BufferFull);
                self.note(|| format!("K{id} has no buffer space for {}", text::request(&request)));

                let unsent = LinkEvent::Unsent { to, request: request.number() };
                self.pass_to_coordinator(me, unsent);
                continue;
            }
            *bytes += REQUEST_BYTES;
            self.note(|| format!("K{id} → {to}  {}", text::request(&request)));
            if let ShardRequest::Submit { blocks, .. } = &request {
                *bytes += blocks.len();
                self.checker.sent(id, blocks);
            }
            if let Some(connection) = self.connections.get_open(me, to) {
                self.remember_probe(connection, &request);
                self.send(self.now, me, Endpoint::Server(to), Packet::Request(connection, request));
            } else {
                self.watch_unsent(me, to, request);
            }
        }
    }

    /// Makes a coordinator abandon all operations so far, as its gateway does when they time out.
    pub(crate) fn give_up(&mut self, id: u32) {
        self.coverage.see(Seen::GaveUp);
        self.note(|| format!("K{id} gives up"));
        self.pass_to_client(id, coordinator::Input::GiveUp((0..self.next_tag).collect()));
    }

    fn record_answer(&mut self, id: u32, tag: u64, outcome: Outcome) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let submission = client.submissions.get_mut(&tag).expect("T3: answers name what was asked");
        assert!(
            !submission.is_answered(),
            "T3: {:?} was answered twice: {:?}, {outcome:?}",
            submission.op,
            submission.outcomes
        );
        let is_write = matches!(outcome, Outcome::Write(_));
        assert_eq!(
            is_write,
            submission.op.is_transaction(),
            "T3: {outcome:?} is no answer to {:?}",
            submission.op
        );
        let was_unknown = submission.outcomes.last() == Some(&Outcome::Write(WriteOutcome::Unknown));
        submission.outcomes.push(outcome.clone());
        if let Some(recorder) = &self.recorder {
            let what = trace::TraceEventKind::Answered { tag, outcome: outcome.clone() };
            recorder.add_one(self.now, trace::Actor::Coordinator(id), what);
        }
        if submission.is_answered() {
            submission.answered = Some(self.checker.next_logical_time());
            self.coverage.see_if(was_unknown, Seen::UnknownResolved);
            let is_read = matches!(&outcome, Outcome::Read(ReadOutcome::Query(answer)) if answer.is_ok());
            self.coverage
                .see_if(is_read && self.checker.has_cut_since(submission.invoked), Seen::ReadAcrossCut);
        }
        let op = submission.op.clone();
        let since = submission.since;
        let committed = submission.committed;
        if outcome.reason() == Some(Reason::UnknownAccount)
            && !matches!(op, Op::Account(_) | Op::NamedBalance(_))
        {
            let is_true = !submission.had_accounts;
            assert!(is_true, "B5: K{id} was told that an account of {op:?} does not exist");
            self.coverage.see(Seen::AccountNotYetAdded);
        }
        if let Some(reason) = outcome.reason() {
            self.see_reason(&op, reason);
        }
        if outcome.is_committed() {
            let is_true = accounts_of(&op).into_iter().all(|account| self.checker.exists(account));
            assert!(is_true, "B5: K{id} was told of a success, but an account of {op:?} does not exist");
        }
        self.note(|| match &op {
            Op::Transfer(t) => format!("K{id} {t} {}", outcome_text(&outcome)),
            Op::Transaction { id: txn, transfers } => {
                format!("K{id} {txn:?} {transfers:?} {}", outcome_text(&outcome))
            }
            Op::Ledger { request, .. } => {
                let request = request.decode();
                format!("K{id} {request} memo {} {}", request.memo, outcome_text(&outcome))
            }
            Op::Account(account) | Op::NamedBalance(account) => {
                format!("K{id} ({account}) {}", outcome_text(&outcome))
            }
            Op::Keyed { key, request, .. } => {
                let key = String::from_utf8_lossy(key);
                let subject = match request.lone_account() {
                    Some(account) => format!("({account})"),
                    None => format!("{:?}", request.transfers()),
                };
                format!("K{id} {:?} {key} {subject} {}", request.intent(), outcome_text(&outcome))
            }
            Op::Query(query) => format!("K{id} {query:?} {}", outcome_text(&outcome)),
            Op::Read(a, Detail::Balance) => format!("K{id} ({a}) {}", outcome_text(&outcome)),
            Op::WithClientId { id: txn, transfer } => {
                format!("K{id} {txn} {transfer} {}", outcome_text(&outcome))
            }
            Op::Lookup(txn) => format!("K{id} {txn}? {}", outcome_text(&outcome)),
            _ => format!("K{id} {}", outcome_text(&outcome)),
        });
        self.check_answer(id, &op, outcome, since, committed);
    }

    /// Compares an answer with the logs. `since` and `committed` are the fields of the operation's
    /// [`SubmittedOp`].
    fn check_answer(&mut self, id: u32, op: &Op, outcome: Outcome, since: Slot, committed: bool) {
        if let Some(keyed) = WithKey::of(op) {
            let denies =
                matches!(outcome, Outcome::Write(WriteOutcome::Aborted(_) | WriteOutcome::NotReserved))
                    && committed;
            let is_final = matches!(outcome, Outcome::Write(WriteOutcome::Refused(_)));
            self.coverage.see_if(is_final, Seen::NumberedFinallyRefused);
            let is_true = !denies || !self.checker.has_paid(keyed);
            assert!(is_true, "B4: K{id} was told that nothing was done for {op:?}, which had committed");
            return self.checker.check_keyed_outcome(id, keyed, &outcome);
        }
        match (op, outcome) {
            (_, Outcome::Write(WriteOutcome::Skipped) | Outcome::Unserved(Unserved::Skipped)) => {
                self.coverage.see(Seen::Skipped)
            }
            (
                Op::Ledger { request, .. },
                Outcome::Write(WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp)),
            ) => {
                let request = &request.decode();
                self.checker.check_acknowledgement(request, stamp);
                self.read_back(id, request);
            }
            (Op::Ledger { .. }, Outcome::Write(WriteOutcome::Declined(decline))) => {
                self.coverage.see(declined(decline.cause))
            }
            (Op::Ledger { .. }, Outcome::Write(WriteOutcome::Refused(decline))) => {
                self.coverage.see(declined(decline.cause));
                self.coverage.see(Seen::FinallyRefused)
            }
            (Op::Ledger { .. }, Outcome::Write(WriteOutcome::Differs(difference))) => {
                self.coverage.see_if(difference.field != Field::Memo, Seen::FieldDiffered)
            }
            (Op::Ledger { .. }, Outcome::Write(WriteOutcome::TimeInDoubt)) => {
                self.coverage.see(Seen::HoldTooShort)
            }
            (Op::Query(query), outcome) => self.check_reading(query, &outcome),
            (Op::Account(account), Outcome::Read(ReadOutcome::Account(_))) => {
                self.coverage.see_if(account.is_world(), Seen::WorldRead)
            }
            (Op::Transfer(_) | Op::WithClientId { .. } | Op::Transaction { .. }, outcome) => {
                let transfer = fingerprint_of(op).expect("all of these move money");
                match op.id() {
                    None => self.checker.check_outcome(id, transfer, &outcome),
                    Some(txn) => self.checker.check_outcome_with_client_id(id, txn, transfer, &outcome),
                }
            }
            (Op::Lookup(txn), Outcome::Read(ReadOutcome::Found(found))) => {
                self.check_lookup(*txn, committed, found)
            }
            (Op::Open, Outcome::Control(ControlOutcome::Opened(session))) => self.opened.push(session),
            (Op::Read(account, Detail::Balance), Outcome::Read(ReadOutcome::Balance(balance)))
            | (
                Op::Read(account, Detail::WithReserved),
                Outcome::Read(ReadOutcome::FullBalance { balance, .. }),
            ) => {
                self.checker.check_read(*account, balance, since);
            }
            _ => {}
        }
    }
}

impl World {
    fn see_reason(&mut self, op: &Op, reason: Reason) {
        self.coverage.see(match (op, reason) {
            (_, Reason::NoQuorum) => Seen::NoQuorum,
            (_, Reason::StorageFull) => Seen::StorageFull,
            (_, Reason::NoSession) => Seen::NoSession,
            (Op::Read(_, Detail::Balance), Reason::LockContention) => Seen::ReadGaveUp,
            (_, Reason::LockContention) => Seen::LockContention,
            (_, Reason::InsufficientBalance) => Seen::InsufficientBalance,
            _ => return,
        });
    }

    /// Checks the answer to a lookup. `committed` says whether a transfer with this id had
    /// committed when the lookup was submitted.
    fn check_lookup(&mut self, id: TxnId, committed: bool, found: Found) {
        self.coverage.see_if(matches!(found, Found::Committed | Found::Aborted(_)), Seen::LookedUp);
        self.coverage.see_if(found == Found::InDoubt, Seen::LookedUpInDoubt);
        let agrees = self.checker.is_lookup_consistent(id, committed, found);
        assert!(agrees, "T2: {id} was found {found}; it had committed before: {committed}");
    }
}

fn declined(cause: Cause) -> Seen {
    match cause {
        Cause::Cancelled => Seen::DeclinedCancelled,
        Cause::KeyReused => Seen::DeclinedKeyReused,
        Cause::NotReserved => Seen::DeclinedNotReserved,
        Cause::UnknownAccount => Seen::DeclinedUnknownAccount,
        Cause::Exists => Seen::DeclinedExists,
        Cause::Closed => Seen::DeclinedClosed,
        Cause::Frozen => Seen::DeclinedFrozen,
        Cause::NotEmpty => Seen::DeclinedNotEmpty,
        Cause::Insufficient => Seen::DeclinedInsufficient,
        Cause::Overflow => Seen::DeclinedOverflow,
        Cause::MetadataFull => Seen::DeclinedMetadataFull,
    }
}

pub(crate) fn outcome_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Write(WriteOutcome::Committed) => "committed".into(),
        _ if let Some(reason) = outcome.reason() => format!("aborted: {reason}"),
        Outcome::Write(WriteOutcome::Unknown) => "unknown".into(),
        Outcome::Read(ReadOutcome::Balance(balance)) => format!("balance {balance}"),
        Outcome::Control(ControlOutcome::Confirmed(_)) => "leaders confirmed".into(),
        Outcome::Control(ControlOutcome::Idle) => "settled".into(),
        Outcome::Control(ControlOutcome::Opened(session)) => format!("opened {session}"),
        Outcome::Read(ReadOutcome::Found(found)) => found.to_string(),
        Outcome::Write(other) => format!("{other:?}"),
        Outcome::Read(other) => format!("{other:?}"),
        Outcome::Unserved(other) => format!("{other:?}"),
        Outcome::Sequence(other) => format!("{other:?}"),
    }
}
