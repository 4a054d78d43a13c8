//! Serves clients that speak RESP or HTTP, and *programs*, which send calls through the Rust
//! library. The gateway accepts requests for any shard, and executes them with its own coordinator,
//! in its own session. A *token* identifies a connection.
//!
//! Each connection is a pipeline: its requests take effect in order (O1), and it receives the
//! replies in that order. If a server dies, the outcomes of its clients' open requests are unknown
//! to them, as after the reply `UNKNOWN`. A retry of a transfer with neither an id nor an
//! idempotency key is a new transfer. With either, it is the same transfer, at any server.

use std::collections::BTreeMap;
use std::sync::Arc;

use mio::Waker;

use crate::base::clock::uptime;
use crate::base::config::{Settings, Timeouts};
use crate::base::hash::DenseMap;
use crate::base::tagged::{PREFETCH_DISTANCE, Tagged};
use crate::base::types::{AccountId, Reason, Time};
use crate::calls::NumberedRequest;
use crate::calls::failure::{Code, ErrorCounts, Failure};
use crate::calls::op::reads_everything;
use crate::calls::results;
use crate::coordinator::{
    Coordinator, Detail, Input, Op, OpAnswer, Outcome, Output, PipelineId, PipelineMode, WriteOutcome,
};
use crate::gateway::passwords::Passwords;
use crate::ledger::grammar;
use crate::ledger::grammar::numbered::Numbered;
use crate::net::security::Security;
use crate::protocols::resp::transaction::MultiStep;
use crate::protocols::resp::{self, Command, Reply};
use crate::shard::{DiskSpeed, Shard};
use crate::support::metrics::Served;
use crate::transport::admin::failures::Failures;
use crate::transport::connections::Context;
use crate::transport::connections::coordinator_io::{self, CoordinatorLinks};
use crate::transport::connections::login::Visitor;

mod access;
mod batches;
mod budget;
mod calls;
mod client;
mod deadlines;
mod early_reads;
mod follow_ups;
mod http;
mod info;
mod own_failures;
pub(crate) mod passwords;
mod program_quotas;
mod reads;
mod replies;
mod sequences;
mod sockets;
mod timing;

pub(crate) use budget::Budget;
use calls::StampBatch;
use client::{ClientState, NoRoom};
use deadlines::GatewayProgress;
use follow_ups::HeldRequest;
use info::GatewayCounters;
use program_quotas::Programs;
use reads::QueryQuotas;
use sequences::Sequences;
pub(crate) use sockets::Sockets;
use timing::Timing;

/// The number of requests that each connection may have in progress, regardless of the load from
/// other connections.
const GUARANTEED_REQUESTS: usize = 16;
/// The maximum number of statement requests (`HISTORY`) in progress, over all connections. A server
/// reads statements one at a time.
const MAX_STATEMENTS: usize = 1024;
/// The total size of the account names in all operations in progress, above which large operations
/// are refused with `BUSY`. Small ones are bounded by the limit on the number of requests.
const MAX_NAMES_BYTES: usize = 64 * 1024 * 1024;
/// An operation whose account names take at most this many bytes is small.
const SMALL_NAMES_BYTES: usize = 1024;

/// Returns the size in bytes of the account names or account numbers in an operation, and of its
/// metadata.
fn names_bytes(op: &Op) -> usize {
    match op {
        Op::Ledger { request, .. } => request.text_bytes(),
        Op::Query(query) => {
            let names = query.accounts().unwrap_or_default().iter().map(|account| account.as_bytes().len());
            names.sum::<usize>() + query.pairs().0.len()
        }
        op => size_of_val(op.transfers()),
    }
}

/// Whether `op` may join operations whose names take `used` bytes.
fn has_room_for_names(used: usize, op: &Op) -> bool {
    used < MAX_NAMES_BYTES || names_bytes(op) <= SMALL_NAMES_BYTES
}

/// Identifies a request by its connection and its sequence number on that connection.
#[derive(Clone, Copy)]
struct RequestId {
    token: usize,
    number: u64,
}

impl RequestId {
    fn pipeline(self) -> PipelineId {
        PipelineId { number: self.token as u64, mode: PipelineMode::Overlapping }
    }
}

/// The party that waits for the outcome of an operation.
#[derive(Clone, Copy)]
enum OutcomeRecipient {
    Resp(RequestId),
    Http(RequestId),
    /// One write of an HTTP [batch](batches).
    Batch(RequestId),
    /// A ledger read, which waits for one of its queries; see [`reads`].
    Reader(RequestId),
    /// A program that sent a [call](crate::net::call::Call) with this tag.
    Program {
        token: usize,
        tag: u64,
    },
    /// A program that sent this transaction as part of a sequence.
    Sequence {
        pipeline: PipelineId,
        index: u32,
    },
    /// Nobody waits: the request timed out, and its client has been answered.
    Nobody,
}

/// A request that the coordinator is executing.
struct PendingRequest {
    from: OutcomeRecipient,
    op: Op,
    form: ReplyShape,
    since: Time,
}

/// The shape of the reply to a committed transaction, or to a read of a named account.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplyShape {
    /// A single value: `OK`, a stamp, or the balance of the account.
    Single,
    /// An array with one reply for each transfer, or with all fields of the account.
    Array,
}

/// The coordinator inside a server, and the clients that use it.
pub(crate) struct Gateway {
    coordinator: Coordinator,
    settings: Settings,
    budget: Budget,
    /// The RESP and HTTP connections that have sent a request, by token. Programs are not among
    /// them.
    clients: DenseMap<usize, ClientState>,
    /// The requests that the coordinator is executing, by tag.
    pending: Tagged<PendingRequest>,
    /// The number of operations that [wait for a reversal](follow_ups) before they become pending.
    held_ops: usize,
    /// The connections that gather the writes of reversals, each with the time at which it stops.
    gathering: BTreeMap<usize, Time>,
    /// The number of pending and held statement requests.
    statements: usize,
    /// The total size of the account names in the pending and held requests.
    names_bytes: usize,
    /// The numbers of pending queries, by kind.
    queries: QueryQuotas,
    /// Connections whose ledger read may be ready for its next query.
    due_reads: Vec<usize>,
    programs: Programs,
    sequences: Sequences,
    stamps: StampBatch,
    progress: GatewayProgress,
    out: Output,
    /// Connections with replies to send, or to close.
    ready: Vec<usize>,
    /// Connections with replies that cannot be sent until the client has read earlier ones.
    backlogged: Vec<usize>,
    /// Connections whose last reply is queued.
    finished: Vec<usize>,
    /// Whether the coordinator has had an input since its last turn.
    has_input: bool,

    security: Option<Arc<Security>>,
    passwords: Passwords,
    /// Set once the server is stopping, so that no more requests are accepted: the time at which
    /// all requests are overdue.
    answers_due: Option<Time>,
    /// Whether this server led its shard in the last turn.
    leads: bool,
    /// Whether the server's disk is sick, so that programs do better at another gateway (P6).
    is_disk_sick: bool,
    timeouts_for_programs: Timeouts,
    served: Served,
    errors: ErrorCounts,
    /// Counts the failures of this gateway's clients, and those that programs report to this
    /// server.
    pub failures: Failures,
    /// The number of RESP and HTTP connections that have ever sent a request.
    total_connections: u64,
    /// The number of RESP and HTTP requests so far.
    requests: u64,
}

impl Gateway {
    /// Creates the gateway of a server. `waker` wakes the server's event loop when a password check
    /// has finished.
    pub(crate) fn of_server(context: &Context, settings: Settings, waker: Arc<Waker>, now: Time) -> Gateway {
        let topology = context.topology;
        let coordinator = Coordinator::hosted(topology, context.account_map(), settings.timeouts, now)
            .with_roster(context.roster(), now);
        let open = Gateway::new(coordinator, settings);
        Gateway { security: context.security().cloned(), passwords: Passwords::new(waker), ..open }
    }

    /// Creates a gateway that requires no login.
    pub(crate) fn new(coordinator: Coordinator, settings: Settings) -> Gateway {
        Gateway {
            security: None,
            passwords: Passwords::new(None),
            budget: Budget::default(),
            answers_due: None,
            leads: false,
            is_disk_sick: false,
            timeouts_for_programs: settings.timeouts,
            programs: Programs::default(),
            sequences: Sequences::default(),
            stamps: StampBatch::default(),
            progress: GatewayProgress::default(),
            coordinator: coordinator.with_final_refusals(),
            settings,
            clients: DenseMap::default(),
            pending: Tagged::new(),
            held_ops: 0,
            gathering: BTreeMap::new(),
            statements: 0,
            names_bytes: 0,
            queries: QueryQuotas::within(Budget::default()),
            due_reads: Vec::new(),
            out: Output::default(),
            ready: Vec::new(),
            backlogged: Vec::new(),
            finished: Vec::new(),
            has_input: false,
            served: Served::default(),
            errors: ErrorCounts::default(),
            failures: Failures::default(),
            total_connections: 0,
            requests: 0,
        }
    }

    /// Returns the statistics of the finished requests and of those in progress.
    pub(crate) fn served(&self) -> Served {
        Served {
            connections: self.clients.len() as u64,
            under_way: (self.pending.len() + self.held_ops) as u64,
            repeated: self.coordinator.retry_count(),
            ..self.served
        }
    }

    /// Returns the counts of the error replies in RESP and HTTP so far.
    pub(crate) fn error_replies(&self) -> ErrorCounts {
        self.errors
    }

    /// Replaces the budget, so that the simulator can exhaust it.
    pub(crate) fn with_budget(self, budget: Budget) -> Gateway {
        Gateway { budget, queries: QueryQuotas::within(budget), ..self }
    }

    /// Handles a response from a server, or a change in the connection to a server.
    pub(crate) fn receive(&mut self, now: Time, input: Input) {
        self.has_input = true;
        self.coordinator.step(now, input, &mut self.out);
    }

    /// Whether the next turn has work to do without waiting for an event.
    pub(crate) fn has_more(&self, conns: &dyn Sockets) -> bool {
        let may_send =
            |token: &usize| self.clients.get(token).is_some_and(|client| client.may_send(conns, *token));
        self.backlogged.iter().any(may_send)
            || self.has_input
            || !self.finished.is_empty()
            || !self.ready.is_empty()
            || !self.due_reads.is_empty()
            || !self.out.answers.is_empty()
    }

    /// Returns the time at which the next turn is due if no event arrives.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.gathering.values().copied().chain(self.coordinator.next_deadline()).min()
    }

    /// Stops accepting requests, and fails the blocking reads that have begun. Each RESP or HTTP
    /// connection closes after the replies to its earlier requests. Those that are still open at
    /// `answers_due` time out.
    pub(crate) fn stop_accepting(&mut self, answers_due: Time) {
        self.answers_due = Some(answers_due);
        for (token, client) in &mut self.clients {
            client.begin_closing();
            self.ready.push(*token);
        }
        self.end_blocking_reads();
    }

    /// Whether a RESP or HTTP client is still connected, or a program waits for an operation other
    /// than a blocking read.
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty() || self.programs.any_waiting()
    }

    /// Forgets a connection that has closed. Its requests continue to execute.
    pub(crate) fn disconnected(&mut self, token: usize) {
        if let Some(client) = self.clients.remove(&token) {
            self.abandon(client);
        }
        self.programs.disconnected(token);
    }

    /// Drops all RESP and HTTP clients, because an operator has disconnected the server. Their
    /// requests stay unanswered.
    pub(crate) fn drop_clients(&mut self) {
        for client in std::mem::take(&mut self.clients).into_values() {
            self.abandon(client);
        }
    }

    /// Handles a RESP request, or a protocol error.
    pub(crate) fn resp_request(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        request: resp::RespRequest,
        shard: &Shard,
    ) {
        let Visitor { remote, login } = conns.visitor(token);
        let client = self.clients.entry(token).or_insert_with(|| {
            self.total_connections += 1;
            ClientState::new(remote, conns.charge(token))
        });
        if client.is_closing {
            return;
        }
        let is_login = matches!(&request, Ok(Ok(command)) if command.is_login());
        let login = client.current_login(self.security.as_deref(), login);
        self.requests += 1;
        let from = RequestId { token, number: client.next_number() };
        let result = match (request, login) {
            (Err(e), _) => {
                client.is_closing = true;
                Some(Err(e.into()))
            }
            (_, Err(why)) => {
                client.is_closing = true;
                Some(Err(Failure::new(Code::Err, why)))
            }
            (Ok(request), Ok(login)) => match Gateway::login_refusal(&login, &request) {
                None => {
                    client.login = login;
                    self.dispatch(now, from, request, shard)
                }
                Some(refusal) => Some(Err(refusal)),
            },
        };
        self.clients.entry(token).or_default().queue();
        if let Some(result) = result {
            self.answer(token, from.number, result);
            if is_login {
                conns.release_request(token);
            }
        }
    }

    /// Passes a request through the connection's `MULTI` state, and executes it. Returns the reply,
    /// or `None` if the reply comes later.
    #[inline(always)]
    fn dispatch(
        &mut self,
        now: Time,
        from: RequestId,
        request: Result<Command, Failure>,
        shard: &Shard,
    ) -> Option<Result<Reply, Failure>> {
        let client = self.clients.entry(from.token).or_default();
        match (client.multi.step(&request), request) {
            (MultiStep::Answer(result), _) => Some(result),
            (MultiStep::Single, Err(failure)) => Some(Err(failure)),
            // A fast path for the most frequent request, which avoids moving the command through
            // `execute`.
            (MultiStep::Single, Ok(Command::Ledger(grammar::Command::Write(request)))) => {
                self.submit(now, from, Op::ledger(request), ReplyShape::Single).map(Err)
            }
            (MultiStep::Single, Ok(command)) => self.execute(now, from, command, shard),
            (MultiStep::Transaction { id: None, key: None, .. }, _) if self.requires_id(shard) => {
                Some(Err(own_failures::id_required()))
            }
            (MultiStep::Transaction { id, key, keeps_key, transfers }, _) => {
                let transfers = transfers.into();
                let op = match key {
                    Some(key) => {
                        Op::Keyed { owner: None, key, request: NumberedRequest::pay(transfers), keeps_key }
                    }
                    None => Op::Transaction { id, transfers },
                };
                self.submit(now, from, op, ReplyShape::Array).map(Err)
            }
        }
    }

    /// Whether a transfer of numbered accounts needs an idempotency key or an id (B4). A held level
    /// leaves older programs time to add them.
    fn requires_id(&self, shard: &Shard) -> bool {
        self.settings.require_id.unwrap_or_else(|| shard.bank().rules().has_one_outcome_per_key())
    }

    /// Executes a single command. Returns the reply, or `None` if the reply comes later.
    fn execute(
        &mut self,
        now: Time,
        from: RequestId,
        command: Command,
        shard: &Shard,
    ) -> Option<Result<Reply, Failure>> {
        match command {
            Command::Numbered(Numbered::Transfer { id: None, key: None, .. }) if self.requires_id(shard) => {
                Some(Err(own_failures::id_required()))
            }
            Command::Numbered(Numbered::History { account, count }) => {
                self.submit_history(now, from, account, count).map(Err)
            }
            Command::Numbered(Numbered::Balance { account, local: true }) => {
                match self.permission_refusal(from.token, &Op::Read(account, Detail::Balance)) {
                    Some(refusal) => Some(Err(refusal)),
                    None => Some(replies::local_balance(account, shard, self.coordinator.account_map())),
                }
            }
            Command::Numbered(request) => self.submit(now, from, request.into(), ReplyShape::Single).map(Err),
            Command::Ledger(grammar::Command::Read(read)) => self.queue_read(from, *read).map(Err),
            Command::Ledger(command) => {
                let form = if matches!(command, grammar::Command::Account(_)) {
                    ReplyShape::Array
                } else {
                    ReplyShape::Single
                };
                self.submit(now, from, command.into(), form).map(Err)
            }
            Command::Session => self.submit(now, from, Op::Open, ReplyShape::Single).map(Err),
            Command::Txn(id) => self.submit(now, from, Op::Lookup(id), ReplyShape::Single).map(Err),
            Command::Auth(credentials) => self.begin_login(from, credentials, None).map(Err),
            Command::Hello { credentials: Some(credentials), protocol, name } => self
                .begin_login(from, credentials, Some(Command::Hello { credentials: None, protocol, name }))
                .map(Err),
            Command::Info(sections) => {
                let load = GatewayCounters {
                    uptime: uptime(now),
                    clients: self.clients.len(),
                    max_clients: self.settings.connections,
                    total_connections: self.total_connections,
                    requests: self.requests,
                };
                Some(Ok(Reply::Bulk(info::text(&sections, shard, &load).into_bytes())))
            }
            Command::ConfigGet(patterns) => {
                Some(Ok(resp::parameters::matching(&patterns, &info::parameters(&self.settings))))
            }
            command => {
                let token = from.token;
                let client = self.clients.entry(from.token).or_default();
                Some(Ok(client.answer_locally(token, command)))
            }
        }
    }

    /// Passes an operation to the coordinator. Returns `Some` failure if it is refused instead.
    fn submit(&mut self, now: Time, from: RequestId, mut op: Op, form: ReplyShape) -> Option<Failure> {
        if let Some(refusal) = self.permission_refusal(from.token, &op) {
            return Some(refusal);
        }
        let has_room = self.has_room_for_names(&op);
        let client = self.clients.entry(from.token).or_default();
        if self.budget.refuses(client.in_progress, self.pending.len() + self.held_ops) || !has_room {
            self.served.refused += 1;
            return Some(Failure::Overloaded(op.id()));
        }
        client.in_progress += 1;
        client.login.attach_user(&mut op);
        if op.is_transaction() || reads_everything(&op) {
            client.reads.follow(from.number);
        }

        if client.held.is_empty() {
            let recipient = client.recipient(from);
            self.begin(now, recipient, op, form);
        } else {
            self.hold(from, HeldRequest::Op(op, form, now));
        }
        None
    }

    /// Like [`Gateway::submit`], for `HISTORY`, which has additional limits.
    fn submit_history(
        &mut self,
        now: Time,
        from: RequestId,
        account: AccountId,
        count: u32,
    ) -> Option<Failure> {
        let is_full = self.statements >= MAX_STATEMENTS;
        let client = self.clients.entry(from.token).or_default();
        if is_full || !client.admit_statement(count, self.statements >= MAX_STATEMENTS / 2) {
            self.served.refused += 1;
            return Some(Failure::Overloaded(None));
        }
        self.submit(now, from, Op::History(account, count), ReplyShape::Single)
    }

    fn has_room_for_names(&self, op: &Op) -> bool {
        has_room_for_names(self.names_bytes, op)
    }

    /// Counts an operation against the limits on statements and names.
    #[inline(always)]
    fn count_begun(&mut self, op: &Op) {
        self.statements += usize::from(matches!(op, Op::History(..)));
        self.names_bytes += names_bytes(op);
    }

    #[inline(always)]
    fn count_ended(&mut self, op: &Op) {
        self.statements -= usize::from(matches!(op, Op::History(..)));
        self.names_bytes -= names_bytes(op);
    }

    /// Passes an accepted operation to the coordinator, and records it as pending.
    #[inline(always)]
    fn begin(&mut self, now: Time, from: OutcomeRecipient, op: Op, form: ReplyShape) {
        self.count_begun(&op);
        let tag = self.pending.next_tag();
        self.queries.record_start(tag, &op, self.coordinator.map());
        let coordinator = &mut self.coordinator;
        let pipeline = match from {
            OutcomeRecipient::Resp(request) => Some(request.pipeline()),
            OutcomeRecipient::Batch(request) => {
                self.clients.get(&request.token).and_then(ClientState::batch).map(|batch| batch.pipeline)
            }
            OutcomeRecipient::Sequence { pipeline, .. } => Some(pipeline),
            _ => None,
        };
        match &op {
            op if let Some(pipeline) = pipeline => {
                coordinator.step(now, Input::Enqueue { pipeline, tag, op: op.clone() }, &mut self.out)
            }
            Op::Ledger { request, user } => {
                coordinator.submit_request(now, tag, request.clone(), user.clone(), &mut self.out)
            }
            op => coordinator.step(now, Input::Submit { tag, op: op.clone() }, &mut self.out),
        }
        self.pending.insert(PendingRequest { from, op, form, since: now });
    }

    /// Stores the reply to request `number` of a RESP client, or `BUSY` if there is no room for it.
    /// For an HTTP client, `result` must be a failure.
    fn answer(&mut self, token: usize, number: u64, result: Result<Reply, Failure>) {
        let client = self.clients.get_mut(&token);
        let reply = match result {
            Ok(reply) => reply,
            Err(failure) if client.as_ref().is_some_and(|client| client.http.is_some()) => {
                return self.refuse_http(RequestId { token, number }, failure.into());
            }
            Err(failure) => {
                self.errors.count(failure.code());
                failure.into()
            }
        };
        match client.map(|client| client.answer(number, reply)) {
            None => {}
            Some(Ok(())) if self.ready.last() == Some(&token) => {}
            Some(Ok(())) => self.ready.push(token),
            Some(Err(NoRoom)) => {
                self.served.refused += 1;
                self.answer(token, number, Err(Failure::Overloaded(None)));
            }
        }
    }

    /// Answers a RESP request with the outcome of its operation, or passes the outcome to the
    /// exchange of an HTTP request.
    #[inline(always)]
    fn conclude(&mut self, now: Time, from: RequestId, op: &Op, form: ReplyShape, outcome: Outcome) {
        let obstacle = self.obstacle(now, op, &outcome);
        let result = match outcome {
            Outcome::Write(WriteOutcome::Skipped) => Err(batches::skipped()),
            outcome => results::of_any(op, outcome, obstacle),
        };
        match self.clients.get_mut(&from.token).and_then(|client| client.http.as_mut()) {
            Some(http) => {
                let step = http.conclude(from.number, result);
                self.run_step(now, from, step);
            }
            None => {
                let reply = result.and_then(|success| replies::of_success(op, form, success));
                self.answer(from.token, from.number, reply);
            }
        }
    }

    /// Returns the reason why a shard cannot answer, if the outcome is unknown and the coordinator
    /// knows a reason.
    #[inline]
    fn obstacle(&self, now: Time, op: &Op, outcome: &Outcome) -> Option<Reason> {
        if matches!(outcome, Outcome::Write(WriteOutcome::Unknown)) {
            self.coordinator.obstacle_for(now, op)
        } else {
            None
        }
    }

    /// Runs one turn: sends requests to servers through `links`, and replies to clients through
    /// `conns`. Returns the connections to close once these replies are sent.
    pub(crate) fn turn(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        links: &mut dyn CoordinatorLinks,
        shard: &Shard,
    ) -> Vec<usize> {
        self.leads = shard.replica().is_leader();
        self.is_disk_sick = shard.disk_speed(now) != DiskSpeed::Usual;
        self.timeouts_for_programs = shard.timeouts_for_programs(now);
        self.coordinator.set_timeouts(shard.cluster_timeouts());
        self.coordinator.add_cuts(shard.bank().ledger().map().cuts());
        self.finish_logins(now, conns, shard.bank().rules());
        self.send_queries(now, conns);

        loop {
            let answers =
                coordinator_io::end_turn(now, &mut self.coordinator, links, &mut self.out, |_, _| {});
            if answers.is_empty() && self.out.answers.is_empty() {
                self.out.reuse(answers);
                break;
            }
            self.deliver_all(now, conns, answers);
        }
        self.answer_overdue(now, conns);
        self.stamps.send(conns);

        self.send_replies(now, conns);
        conns.set_pipeline(self.budget.allowance(self.pending.len() + self.held_ops));
        self.has_input = false;
        // A client that finished in `reply_early` has stayed until now, because its connection was
        // read once more. Its further requests would have seemed to come from a new client.
        self.finished.retain(|token| self.clients.remove(token).is_some());
        std::mem::take(&mut self.finished)
    }

    /// Queues the replies for which responses have arrived since the last turn.
    pub(crate) fn reply_early(&mut self, now: Time, conns: &mut dyn Sockets) {
        if !self.out.answers.is_empty() {
            let answers = std::mem::take(&mut self.out.answers);
            self.deliver_all(now, conns, answers);
            self.stamps.send(conns);
            self.send_replies(now, conns);
        }
    }

    fn deliver_all(&mut self, now: Time, conns: &mut dyn Sockets, mut answers: Vec<OpAnswer>) {
        let mut rest = answers.drain(..);
        while let Some(answer) = rest.next() {
            if let Some(later) = rest.as_slice().get(PREFETCH_DISTANCE) {
                self.pending.prefetch(later.tag);
            }
            // The coordinator sends a second answer when an unknown outcome becomes known. It
            // is dropped, because the client already has its reply.
            let Some(PendingRequest { from, op, form, since }) = self.pending.remove(answer.tag) else {
                continue;
            };
            let timing =
                Timing::of(self.coordinator.account_map(), self.coordinator.map(), &op, answer.scope);
            if let Some(timing) = timing {
                timing.durations(&mut self.served).record(now.since(since));
            }
            self.count_ended(&op);
            self.queries.record_end(answer.tag, &op);
            if !matches!(from, OutcomeRecipient::Nobody) {
                self.progress.last = now;
                self.deliver(now, conns, from, &op, form, answer.outcome);
            }
        }
        drop(rest);
        self.out.reuse(answers);
    }

    /// Passes an outcome to the requester that waits for it.
    #[inline(always)]
    fn deliver(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        to: OutcomeRecipient,
        op: &Op,
        form: ReplyShape,
        outcome: Outcome,
    ) {
        self.failures.count(op, &outcome);
        match to {
            OutcomeRecipient::Resp(from) | OutcomeRecipient::Http(from) | OutcomeRecipient::Batch(from) => {
                if let Some(client) = self.clients.get_mut(&from.token) {
                    client.in_progress -= 1;
                }
                self.conclude(now, from, op, form, outcome);
            }
            OutcomeRecipient::Reader(from) => self.handle_read_outcome(now, conns, from, op, outcome),
            OutcomeRecipient::Program { token, tag } => self.answer_call(now, conns, token, tag, op, outcome),
            OutcomeRecipient::Sequence { pipeline, index } => {
                self.record_sequence_outcome(conns, pipeline, index, op, outcome)
            }
            OutcomeRecipient::Nobody => {}
        }
    }

    /// Sends the replies that are ready, in the order of each connection's requests.
    fn send_replies(&mut self, now: Time, conns: &mut dyn Sockets) {
        let mut bytes = Vec::new();
        let mut ready = std::mem::take(&mut self.ready);
        ready.append(&mut self.backlogged);
        ready.sort_unstable();
        ready.dedup();
        for token in ready {
            let Some(client) = self.clients.get_mut(&token) else { continue };
            if let Some(batch) = client.collect_batch(now) {
                self.coordinator.release(batch.anchor);
            }
            while client.may_send(conns, token) {
                bytes.clear();
                let count = client.take_replies(&mut bytes);
                conns.reply(token, count, &bytes);
                client.last_reply = now;
            }
            if client.has_reply() {
                self.backlogged.push(token);
            }
            if client.has_due_read() {
                self.due_reads.push(token);
            }
            if client.is_finished() {
                self.finished.push(token);
            }
        }
    }
}
