//! Serves clients that speak RESP or HTTP. The gateway accepts requests for any shard and executes
//! them as a client of the bank, in a session of its own.
//!
//! Each connection is a pipeline (O1), and receives its replies in the order of its requests. If a
//! server dies, the clients of its gateway do not learn the outcomes of their open requests, as
//! after the reply *unknown*. Without an id, a repeated transfer is a new transfer. With an id it
//! is the same one, at any server.

use std::collections::BTreeMap;
use std::sync::Arc;

use mio::Waker;
use mio::event::Event;

use crate::bank::command::Intent;
use crate::base::clock::uptime;
use crate::base::config::{Settings, Topology};
use crate::base::hash::DenseMap;
use crate::base::metrics::Served;
use crate::base::types::{AccountId, NodeId, Time};
use crate::gateway::passwords::Passwords;
use crate::gateway::resp::transaction::Step;
use crate::gateway::resp::{self, Command, ErrorCounts, Reply};
use crate::ledger::grammar;
use crate::ledger::grammar::numbered::Numbered;
use crate::net::admin::failures::Failures;
use crate::net::connections::coordinator_io::{CoordinatorIo, Refusals};
use crate::net::connections::login::Visitor;
use crate::net::connections::tagged::Tagged;
use crate::net::connections::{Conns, Endpoints, Item, Role};
use crate::net::security::Security;
use crate::shard::Shard;
use crate::two_phase::{Coordinator, Detail, Input, Op, Outcome, Output, PipelineId, PipelineMode};

mod access;
mod calls;
mod client;
mod deadlines;
mod http;
mod info;
mod program_quotas;
mod reads;
mod replies;
mod sequences;
mod timing;

use calls::Stamps;
use client::Client;
use deadlines::Progress;
use info::Load;
use program_quotas::Programs;
use reads::Questions;
use sequences::Sequences;
use timing::Timing;

/// The maximum number of transfers and reads in progress, over all connections. Above it, a
/// connection is not read until some of its own requests are answered.
const IN_FLIGHT: usize = 16 * 1024;
/// Requests that each connection may have in progress, whatever the others do.
const GRANTED: usize = 16;
/// The number of requests in progress above which further ones are refused with `BUSY`. It is
/// higher than [`IN_FLIGHT`], because many connections may use their share in the same turn.
const MAX_PENDING: usize = 2 * IN_FLIGHT;
/// Requests for statements in progress, over all connections. Servers read one after the other.
const STATEMENTS: usize = 1024;
/// Lines of statements that all connections may have asked for and not received, beyond one
/// statement each.
const STATEMENT_LINES: u64 = 512 * 1024;
/// The bytes of names in all transactions in progress, above which large ones are refused with
/// `BUSY`. The number of requests limits the small ones.
const NAMES_BYTES: usize = 64 * 1024 * 1024;
const SMALL_NAMES_BYTES: usize = 1024;

/// The bytes of the names or numbers of the accounts in an operation.
fn names_bytes(op: &Op) -> usize {
    match op {
        Op::Ledger { request, .. } => request.names_bytes(),
        Op::Query(query) => {
            query.accounts().unwrap_or_default().iter().map(|account| account.as_bytes().len()).sum()
        }
        op => size_of_val(op.transfers()),
    }
}

/// How many requests each connection may have in progress while all connections together have
/// `all`: as many as are still free, so that busy clients leave room for each other.
fn allowance(all: usize) -> usize {
    IN_FLIGHT.saturating_sub(all).max(GRANTED)
}

/// One request of one connection.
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

/// Who waits for an outcome.
#[derive(Clone, Copy)]
enum Requester {
    Resp(RequestId),
    Http(RequestId),
    /// A read of the past, which may have further questions.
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
    /// The request is overdue, and its client has had an answer.
    Nobody,
}

/// A request that the coordinator is executing.
struct Pending {
    from: Requester,
    op: Op,
    form: Form,
    since: Time,
    /// These follow from the operation, which has left the cache by the time of its answer.
    timing: Option<Timing>,
    names_bytes: usize,
}

/// The form of the reply to a committed transaction, or to a read of a named account.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    One,
    /// A list with one reply for each transfer, or with all fields of the account.
    Each,
}

/// The coordinator inside a server, and the clients that use it.
pub(crate) struct Gateway {
    io: CoordinatorIo,
    settings: Settings,
    clients: DenseMap<usize, Client>,
    /// The requests that the coordinator is executing, by tag.
    pending: Tagged<Pending>,
    /// How many of them are requests for statements.
    statements: usize,
    /// The bytes of the names in them.
    names_bytes: usize,
    /// How many of them are questions about the past.
    questions: Questions,
    /// Connections whose read of the past may be ready for its next question.
    reading: Vec<usize>,
    programs: Programs,
    sequences: Sequences,
    stamps: Stamps,
    progress: Progress,
    out: Output,
    /// Connections with replies to send, or to close.
    ready: Vec<usize>,
    /// Such connections whose clients have to read earlier replies first.
    unread: Vec<usize>,
    rejections: Refusals,
    security: Option<Arc<Security>>,
    passwords: Passwords,
    /// No more requests are accepted.
    is_dismissed: bool,
    /// Whether this server led its shard in the last turn.
    leads: bool,
    topology: Topology,
    served: Served,
    errors: ErrorCounts,
    /// The failures of its own clients, and those that programs report to this server.
    pub failures: Failures,
    /// Connections that have ever sent a request, and all requests so far.
    connected: u64,
    requests: u64,
}

impl Gateway {
    /// `conns` carries the connections that the gateway itself dials. `waker` wakes the server's
    /// loop.
    pub(crate) fn new(conns: Conns, waker: Arc<Waker>, settings: Settings, now: Time) -> Gateway {
        let topology = conns.context.topology;
        let coordinator =
            Coordinator::hosted(topology, settings.timeouts, now).with_roster(conns.context.roster(), now);
        Gateway {
            security: conns.context.security().cloned(),
            passwords: Passwords::new(waker),
            is_dismissed: false,
            leads: false,
            programs: Programs::default(),
            sequences: Sequences::default(),
            stamps: Stamps::default(),
            progress: Progress::default(),
            io: CoordinatorIo { conns, coordinator },
            settings,
            clients: DenseMap::default(),
            pending: Tagged::new(),
            statements: 0,
            names_bytes: 0,
            questions: Questions::default(),
            reading: Vec::new(),
            out: Output::default(),
            ready: Vec::new(),
            unread: Vec::new(),
            rejections: Refusals::default(),
            topology,
            served: Served::default(),
            errors: ErrorCounts::default(),
            failures: Failures::default(),
            connected: 0,
            requests: 0,
        }
    }

    /// What the gateway has done so far, and what is in progress.
    pub(crate) fn served(&self) -> Served {
        Served {
            connections: self.clients.len() as u64,
            under_way: self.pending.len() as u64,
            repeated: self.io.coordinator.repetitions(),
            ..self.served
        }
    }

    /// The error replies to requests in RESP and HTTP so far.
    pub(crate) fn error_replies(&self) -> ErrorCounts {
        self.errors
    }

    /// Handles an event for one of the gateway's own connections.
    pub(crate) fn wake(&mut self, event: &Event) {
        self.io.conns.wake(event);
    }

    /// Whether there is work that waits for no event.
    pub(crate) fn has_more(&self, conns: &Conns) -> bool {
        let may_send =
            |token: &usize| self.clients.get(token).is_some_and(|client| client.may_send(conns, *token));
        self.io.conns.has_more()
            || self.unread.iter().any(may_send)
            || !self.ready.is_empty()
            || !self.reading.is_empty()
            || !self.out.answers.is_empty()
    }

    /// When the next turn is due if no event arrives.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.io.coordinator.next_deadline()
    }

    /// Bytes received and sent on the gateway's own connections.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        self.io.conns.bytes()
    }

    /// Accepts no more requests. Each connection closes after the replies to its earlier requests.
    pub(crate) fn dismiss(&mut self) {
        self.is_dismissed = true;
        for (token, client) in &mut self.clients {
            client.close();
            self.ready.push(*token);
        }
        self.end_waits();
    }

    /// Whether a client still waits for replies.
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty() || self.programs.wait()
    }

    /// Notes that a connection is closed. Its requests continue.
    pub(crate) fn disconnected(&mut self, token: usize) {
        self.clients
            .remove(&token)
            .into_iter()
            .for_each(|client| client.reads.abandon(&mut self.io.coordinator));
        self.programs.disconnected(token);
    }

    /// Dials these addresses from now on.
    pub(crate) fn move_to(&mut self, now: Time, addresses: &BTreeMap<NodeId, Endpoints>) {
        let mut closed = Vec::new();
        self.io.conns.move_to(addresses, &mut closed);
        for item in closed {
            self.io.take(now, item, &mut self.out);
        }
    }

    /// Drops all clients, because an operator disconnects the server. Their requests stay
    /// unanswered.
    pub(crate) fn cut_off(&mut self, now: Time) {
        std::mem::take(&mut self.clients)
            .into_values()
            .for_each(|client| client.reads.abandon(&mut self.io.coordinator));
        let mut closed = Vec::new();
        self.io.conns.close_all(&mut closed);
        for item in closed {
            self.io.take(now, item, &mut self.out);
        }
    }

    /// Handles a request, or a protocol error.
    pub(crate) fn request(&mut self, now: Time, visitor: Visitor, request: resp::Request, shard: &Shard) {
        let Visitor { token, remote, login } = visitor;
        let client = self.clients.entry(token).or_insert_with(|| {
            self.connected += 1;
            Client::at(remote)
        });
        if client.is_closing {
            return;
        }
        if client.logging_in.is_some() {
            return client.held.push_back(request);
        }
        let login = client.present_login(self.security.as_deref(), login);
        self.requests += 1;
        let from = RequestId { token, number: client.next_number() };
        let reply = match (request, login) {
            (Err(e), _) => {
                client.is_closing = true;
                Some(e.into())
            }
            (_, Err(why)) => {
                client.is_closing = true;
                Some(Reply::Error(format!("ERR {why}")))
            }
            (Ok(request), Ok(login)) => match Gateway::bar(&login, &request) {
                None => {
                    client.login = login;
                    self.follow(now, from, request, shard)
                }
                refusal => refusal,
            },
        };
        if let Some(reply) = &reply {
            self.errors.count(reply);
            self.ready.push(token);
        }
        self.clients.entry(token).or_default().queue(reply);
    }

    /// Returns the reply to a request, or `None` if it follows later.
    #[inline(always)]
    fn follow(
        &mut self,
        now: Time,
        from: RequestId,
        request: Result<Command, Reply>,
        shard: &Shard,
    ) -> Option<Reply> {
        let client = self.clients.entry(from.token).or_default();
        match (client.transaction.step(&request), request) {
            (Step::Answer(reply), _) | (Step::Single, Err(reply)) => Some(reply),
            // The most frequent request is spared the moves of the general path.
            (Step::Single, Ok(Command::Ledger(grammar::Command::Write(request)))) => {
                self.submit(now, from, Op::ledger(request), Form::One)
            }
            (Step::Single, Ok(command)) => self.carry_out(now, from, command, shard),
            (Step::Transaction { id: None, key: None, .. }, _) if self.settings.require_id => {
                Some(resp::outcome::id_required())
            }
            (Step::Transaction { id, key, transfers }, _) => {
                let transfers = transfers.into();
                let op = match key {
                    Some(key) => Op::Keyed { owner: None, key, transfers, intent: Intent::Pay },
                    None => Op::Transaction { id, transfers },
                };
                self.submit(now, from, op, Form::Each)
            }
        }
    }

    /// Returns the reply, or `None` if the coordinator executes the request.
    fn carry_out(&mut self, now: Time, from: RequestId, command: Command, shard: &Shard) -> Option<Reply> {
        match command {
            Command::Numbered(Numbered::Transfer { id: None, key: None, .. }) if self.settings.require_id => {
                Some(resp::outcome::id_required())
            }
            Command::Numbered(Numbered::History { account, count }) => {
                self.submit_history(now, from, account, count)
            }
            Command::Numbered(Numbered::Balance { account, local: true }) => self
                .forbid(from.token, &Op::Read(account, Detail::Balance))
                .or_else(|| Some(replies::local_balance(account, shard))),
            Command::Numbered(request) => self.submit(now, from, request.into(), Form::One),
            Command::Ledger(grammar::Command::Read(read)) => self.queue_read(from, *read),
            Command::Ledger(command) => {
                let form =
                    if matches!(command, grammar::Command::Account(_)) { Form::Each } else { Form::One };
                self.submit(now, from, command.into(), form)
            }
            Command::Session => self.submit(now, from, Op::Open, Form::One),
            Command::Txn(id) => self.submit(now, from, Op::Lookup(id), Form::One),
            Command::Auth(credentials) => self.log_in(from, credentials, None),
            Command::Hello { credentials: Some(credentials), protocol, name } => {
                self.log_in(from, credentials, Some(Command::Hello { credentials: None, protocol, name }))
            }
            Command::Info(sections) => {
                let load = Load {
                    uptime: uptime(now),
                    clients: self.clients.len(),
                    max_clients: self.settings.connections,
                    connected: self.connected,
                    requests: self.requests,
                };
                Some(Reply::Bulk(info::text(&sections, shard, &load).into_bytes()))
            }
            Command::ConfigGet(patterns) => {
                Some(resp::parameters::matching(&patterns, &info::parameters(&self.settings)))
            }
            command => {
                let (token, client) = (from.token, self.clients.entry(from.token).or_default());
                Some(client.answer_locally(token, command))
            }
        }
    }

    /// Passes an operation to the coordinator, or returns the reply that refuses it.
    fn submit(&mut self, now: Time, from: RequestId, mut op: Op, form: Form) -> Option<Reply> {
        if let Some(refusal) = self.forbid(from.token, &op) {
            return Some(refusal);
        }
        let has_room = self.has_room_for_names(&op);
        let client = self.clients.entry(from.token).or_default();
        if client.under_way >= GRANTED && self.pending.len() >= MAX_PENDING || !has_room {
            self.served.refused += 1;
            return Some(resp::outcome::overloaded(op.id()));
        }
        client.under_way += 1;
        client.login.sign(&mut op);
        let from = if client.http.is_some() { Requester::Http(from) } else { Requester::Resp(from) };
        self.begin(now, from, op, form);
        None
    }

    fn submit_history(
        &mut self,
        now: Time,
        from: RequestId,
        account: AccountId,
        count: u32,
    ) -> Option<Reply> {
        let is_full = self.statements >= STATEMENTS || self.has_unread_statements(from.token);
        let client = self.clients.entry(from.token).or_default();
        if is_full || !client.expects(count, self.statements >= STATEMENTS / 2) {
            self.served.refused += 1;
            return Some(resp::outcome::overloaded(None));
        }
        self.submit(now, from, Op::Statement(account, count), Form::One)
    }

    /// Whether a connection has statements to receive, while all together have too many.
    fn has_unread_statements(&self, token: usize) -> bool {
        self.clients.get(&token).is_some_and(|client| client.statement_lines > 0)
            && self.clients.values().map(|client| u64::from(client.statement_lines)).sum::<u64>()
                > STATEMENT_LINES
    }

    fn has_room_for_names(&self, op: &Op) -> bool {
        self.names_bytes < NAMES_BYTES || names_bytes(op) <= SMALL_NAMES_BYTES
    }

    /// Lets the coordinator execute an operation that was accepted.
    #[inline(always)]
    fn begin(&mut self, now: Time, from: Requester, op: Op, form: Form) {
        self.statements += usize::from(matches!(op, Op::Statement(..)));
        let (timing, names_bytes) =
            (Timing::of(&self.topology, self.io.coordinator.map(), &op), names_bytes(&op));
        self.names_bytes += names_bytes;
        self.questions.count_of(&op).into_iter().for_each(|count| *count += 1);
        let (tag, coordinator) = (self.pending.next_tag(), &mut self.io.coordinator);
        let pipeline = match from {
            Requester::Resp(request) => Some(request.pipeline()),
            Requester::Sequence { pipeline, .. } => Some(pipeline),
            // Nothing else of its connection is in progress. As a sequence of one, it learns
            // whether it is a repetition.
            Requester::Http(_) | Requester::Reader(_) if op.is_transaction() => {
                Some(self.sequences.new_pipeline(PipelineMode::UntilUnknown))
            }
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
        self.pending.insert(Pending { from, op, form, since: now, timing, names_bytes });
    }

    fn answer(&mut self, token: usize, number: u64, reply: Reply) {
        let client = self.clients.get_mut(&token);
        if client.as_ref().is_some_and(|client| client.http.is_some()) {
            return self.refuse_http(token, http::problem_of(&reply));
        }
        self.errors.count(&reply);
        if client.is_some_and(|client| client.answer(number, reply)) {
            self.ready.push(token);
        }
    }

    /// Handles the answers of servers, and passes replies to `conns`, which has the connections of
    /// clients. Returns the connections to close once these replies are sent.
    pub(crate) fn turn(&mut self, now: Time, conns: &mut Conns, shard: &Shard) -> Vec<usize> {
        self.leads = shard.replica().is_leader();
        self.io.coordinator.learn(shard.bank().ledger().map().cuts());
        self.finish_logins(now, conns, shard);
        self.ask_questions(now, conns);
        let mut received: Vec<Item> = Vec::new();
        self.io.conns.dial_resolved(now);
        self.io.conns.receive(now, &mut received);
        for item in received.drain(..) {
            let role = item.role;
            if let Some(why) = self.io.take(now, item, &mut self.out)
                && let Role::Dialled(from) = role
                && self.rejections.is_news(from, &why)
            {
                log::error!("gateway: {why}");
            }
        }
        loop {
            let mut answers = self.io.end_turn(now, &mut self.out);
            if answers.is_empty() && self.out.answers.is_empty() {
                self.out.reuse(answers);
                break;
            }
            for answer in answers.drain(..) {
                // A second answer tells how an unknown transfer ended. The client has its reply
                // already.
                let Some(Pending { from, op, form, since, timing, names_bytes }) =
                    self.pending.remove(answer.tag)
                else {
                    continue;
                };
                if let Some(timing) = timing {
                    timing.durations(&mut self.served).record(now.since(since));
                }
                self.statements -= usize::from(matches!(op, Op::Statement(..)));
                self.names_bytes -= names_bytes;
                self.questions.count_of(&op).into_iter().for_each(|count| *count -= 1);
                if !matches!(from, Requester::Nobody) {
                    self.progress.last = now;
                    self.deliver(now, conns, from, (&op, form), answer.outcome);
                }
            }
            self.out.reuse(answers);
        }
        self.answer_overdue(now, conns);
        self.stamps.send(conns);
        self.io.conns.flush(&mut received);
        for item in received {
            self.io.take(now, item, &mut self.out);
        }
        let leaving = self.release(now, conns);
        conns.set_pipeline(allowance(self.pending.len()));
        leaving
    }

    /// Passes an outcome to whoever waits for it.
    #[inline(always)]
    fn deliver(
        &mut self,
        now: Time,
        conns: &mut Conns,
        to: Requester,
        (op, form): (&Op, Form),
        outcome: Outcome,
    ) {
        self.failures.count(op, &outcome);
        match to {
            Requester::Resp(from) | Requester::Http(from) => {
                let RequestId { token, number } = from;
                if let Some(client) = self.clients.get_mut(&token) {
                    client.under_way -= 1;
                    if let Some(step) = client.http.as_mut().and_then(|http| http.conclude(&outcome)) {
                        return self.take_step(now, from, step);
                    }
                }
                let reply = replies::to_outcome(&self.io.coordinator, now, op, form, outcome);
                self.answer(token, number, reply);
            }
            Requester::Reader(from) => self.take_reading(now, conns, from, op, outcome),
            Requester::Program { token, tag } => self.answer_call(now, conns, (token, tag), (op, outcome)),
            Requester::Sequence { pipeline, index } => {
                self.answer_step(conns, (pipeline, index), op, outcome)
            }
            Requester::Nobody => {}
        }
    }

    /// Sends each reply that has no missing reply before it.
    fn release(&mut self, now: Time, conns: &mut Conns) -> Vec<usize> {
        let mut leaving = Vec::new();
        let mut ready = std::mem::take(&mut self.ready);
        ready.append(&mut self.unread);
        ready.sort_unstable();
        ready.dedup();
        for token in ready {
            let Some(client) = self.clients.get_mut(&token) else { continue };
            while client.may_send(conns, token) {
                let mut bytes = Vec::new();
                let count = client.take_replies(&mut bytes);
                conns.reply(token, count, &bytes);
                client.last_reply = now;
            }
            if client.has_reply() {
                self.unread.push(token);
            }
            if client.has_due_read() {
                self.reading.push(token);
            }
            if client.is_finished() {
                self.clients.remove(&token);
                leaving.push(token);
            }
        }
        leaving
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(own: usize, all: usize) -> bool {
        own < allowance(all)
    }

    /// Without a fair share, four busy connections keep all others out.
    #[test]
    fn a_connection_gets_in_whatever_the_others_ask_for() {
        let mut under_way = [0_usize; 200];
        for _ in 0..IN_FLIGHT {
            for i in 0..100 {
                let all = under_way.iter().sum();
                under_way[i] += usize::from(admits(under_way[i], all));
            }
            if under_way[..100].iter().all(|own| !admits(*own, under_way.iter().sum())) {
                break;
            }
        }
        assert!(under_way[..100].iter().all(|own| (GRANTED..=IN_FLIGHT / 50).contains(own)), "{under_way:?}");
        let all: usize = under_way.iter().sum();
        assert!(all <= IN_FLIGHT + 100 * GRANTED, "{all}");
        assert!(admits(GRANTED - 1, IN_FLIGHT) && admits(0, 10 * IN_FLIGHT), "for those who come later");
        assert!(admits(4095, 4095) && !admits(GRANTED, IN_FLIGHT));
    }
}
