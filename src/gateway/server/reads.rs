//! Runs the requests in RESP and HTTP that read the past of named accounts.
//!
//! Such a read begins when all earlier replies of its connection have left. So it sees the writes
//! before it in a pipeline, and a connection has one question and one long reply at most. It keeps
//! a place in the pipeline, so that it misses the writes behind it (O1). A blocked `XREAD` is a
//! series of short waits, between which the gateway looks at its client again.
//!
//! A read may end with a [write](FollowUp), as `REVERSE` does. It keeps its place until that is
//! answered.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::types::Time;
use crate::gateway::api::exchange::Step;
use crate::gateway::failure::{Code, Failure};
use crate::gateway::resp::Reply;
use crate::gateway::resp::reading::{self, Listing};
use crate::gateway::results::{self, Fetched};
use crate::gateway::server::Budget;
use crate::gateway::server::Sockets;
use crate::gateway::server::client::Client;
use crate::gateway::server::own_failures;
use crate::gateway::server::{Form, Gateway, RequestId, Requester};
use crate::ledger::follow_up::FollowUp;
use crate::ledger::read::Read;
use crate::ledger::{Query, Reading, Request, Unread};
use crate::net::connections::login::{Login, LoginError};
use crate::net::connections::refusals;
use crate::two_phase::{Coordinator, Op, Outcome, Place};

/// The accounts in the reads that wait on one connection, at most.
const MAX_QUEUED_ACCOUNTS: usize = 16 * Query::MAX_ACCOUNTS;
/// The size of the unsent entries and the buffers of all connections. Above it, replies of several
/// pages are refused with `BUSY`, and so are all reads of clients that do not read (Q4).
const MAX_LISTED_BYTES: usize = 256 * 1024 * 1024;

/// The questions that are in progress, over all connections and programs. Those that wait for an
/// entry have places of their own, so that consumers keep no statement out. So have those about
/// single accounts, which may wait for a lock (Q3).
pub(super) struct Questions {
    max_prompt: usize,
    prompt: usize,
    waiting: usize,
    of_accounts: usize,
}

impl Questions {
    const MAX_WAITING: usize = 1024;
    const MAX_OF_ACCOUNTS: usize = 4096;

    pub(super) fn within(budget: Budget) -> Questions {
        Questions { max_prompt: budget.prompt_questions, prompt: 0, waiting: 0, of_accounts: 0 }
    }

    /// The number of questions of this kind, if the operation is one.
    pub(super) fn count_of(&mut self, op: &Op) -> Option<&mut usize> {
        match op {
            Op::Query(query) if query.accounts().is_some() => Some(&mut self.of_accounts),
            Op::Query(_) => Some(if waits(op) { &mut self.waiting } else { &mut self.prompt }),
            _ => None,
        }
    }

    pub(super) fn have_room_for(&self, op: &Op) -> bool {
        match op {
            Op::Query(query) if query.accounts().is_some() => self.of_accounts < Questions::MAX_OF_ACCOUNTS,
            Op::Query(_) if waits(op) => self.waiting < Questions::MAX_WAITING,
            Op::Query(_) => self.prompt < self.max_prompt,
            _ => true,
        }
    }
}

/// Whether an operation waits for entries of the journal.
pub(super) fn waits(op: &Op) -> bool {
    matches!(op, Op::Query(query) if matches!(**query, Query::Stream { wait_ms: 1.., .. }))
}

/// The unanswered reads of one connection, oldest first.
#[derive(Default)]
pub(super) struct Reads {
    jobs: VecDeque<Job>,
    /// The number of the latest request that may wait for an entry.
    last_blocking: Option<u64>,
    accounts: usize,
    /// The entries of the first one so far.
    listing: Listing,
}

struct Job {
    number: u64,
    read: Read,
    /// The rights under which it was accepted.
    login: Login,
    /// When its first question left.
    began: Option<Time>,
    /// Whether the coordinator has a question of it.
    is_asking: bool,
    /// `None` if it or an earlier read may block. That read might wait for a later request of its
    /// own connection. A read that ends with a write always has one.
    place: Option<Place>,
}

impl Job {
    fn accounts(&self) -> usize {
        self.read.query().accounts().map_or(0, <[_]>::len)
    }
}

impl Reads {
    /// Whether this request is a read that is ready for its next question.
    pub(super) fn is_due(&self, number: u64) -> bool {
        self.jobs.front().is_some_and(|job| job.number == number && !job.is_asking)
    }

    /// Frees the places of a connection that has closed. The writes of its reads are dropped, so
    /// the requests behind them must not run.
    pub(super) fn abandon(self, coordinator: &mut Coordinator) {
        if let Some(place) = self.jobs.iter().find_map(|job| job.read.follow_up().and(job.place)) {
            coordinator.stop_pipeline(place);
        }
        for place in self.jobs.into_iter().filter_map(|job| job.place) {
            coordinator.release(place);
        }
    }

    /// Adds a read, unless too much waits already.
    fn push(&mut self, job: Job) -> bool {
        let has_room = self.accounts + job.accounts() <= MAX_QUEUED_ACCOUNTS;
        if has_room {
            self.accounts += job.accounts();
            self.jobs.push_back(job);
        }
        has_room
    }

    /// Removes the first read, and returns it with its entries.
    fn pop(&mut self) -> Option<(Job, Listing)> {
        let job = self.jobs.pop_front()?;
        self.accounts -= job.accounts();
        if self.jobs.is_empty() {
            self.jobs.shrink_to_fit();
        }
        Some((job, std::mem::take(&mut self.listing)))
    }
}

impl Gateway {
    /// Accepts a read, or returns the failure that refuses it.
    pub(super) fn queue_read(&mut self, from: RequestId, read: Read) -> Option<Failure> {
        // The transfers of a reversal are not known yet, so its rights are checked later.
        if let Some(FollowUp::Post(posting)) = read.follow_up()
            && let Some(refusal) = self.forbid(from.token, &Op::ledger(posting.request.clone()))
        {
            return Some(refusal);
        }
        let op = Op::Query(Arc::new(read.query().clone()));
        if let Some(refusal) = self.forbid(from.token, &op) {
            return Some(refusal);
        }
        let login = self.clients.entry(from.token).or_default().login.clone();
        self.queue_read_as(from, read, login)
    }

    /// Like [`Gateway::queue_read`], for a login that may ask this.
    pub(super) fn queue_read_as(&mut self, from: RequestId, read: Read, login: Login) -> Option<Failure> {
        let op = Op::Query(Arc::new(read.query().clone()));
        let client = self.clients.entry(from.token).or_default();
        let job = Job { number: from.number, read, login, began: None, is_asking: false, place: None };
        if !client.reads.push(job) {
            self.served.refused += 1;
            return Some(Failure::Overloaded(None));
        }
        let Reads { jobs, last_blocking, .. } = &mut client.reads;
        if jobs.back().is_some_and(|job| job.read.may_block()) {
            *last_blocking = Some(from.number);
        }
        let is_prompt = *last_blocking < jobs.front().map(|job| job.number);
        if let Some(job) = jobs.back_mut().filter(|job| is_prompt || job.read.follow_up().is_some()) {
            job.place = Some(self.coordinator.reserve(from.pipeline(), &op));
        }
        self.reading.push(from.token);
        None
    }

    /// Passes the next question of each read that is ready for one to the coordinator.
    pub(super) fn ask_questions(&mut self, now: Time, conns: &dyn Sockets) {
        for token in std::mem::take(&mut self.reading) {
            let Some(client) = self.clients.get_mut(&token).filter(|client| client.has_due_read()) else {
                continue;
            };
            let Some(job) = client.reads.jobs.front_mut() else { continue };
            let is_first = job.began.is_none();
            let waited = now.since(*job.began.get_or_insert(now));
            // A read does not block for a client that is closing its connection or has hung up.
            let is_leaving = client.is_closing || conns.has_hung_up(token);
            let mut op =
                Op::Query(Arc::new(job.read.question(if is_leaving { Duration::MAX } else { waited })));
            job.login.sign(&mut op);
            job.is_asking = true;
            let from = Requester::Reader(RequestId { token, number: job.number });
            // A further question takes the place of the one before it, so newcomers end no read.
            let continues = !is_first || client.is_streaming();
            if continues || self.questions.have_room_for(&op) && self.has_room_for_names(&op) {
                self.begin(now, from, op, Form::One);
            } else {
                self.served.refused += 1;
                self.end_read(token, Err(Failure::Overloaded(None)));
            }
        }
    }

    /// Handles the answer to a question of a read.
    pub(super) fn take_reading(
        &mut self,
        now: Time,
        conns: &dyn Sockets,
        from @ RequestId { token, number }: RequestId,
        op: &Op,
        mut outcome: Outcome,
    ) {
        let Some(client) = self.clients.get_mut(&token) else { return };
        let Some(job) = client.reads.jobs.front_mut().filter(|job| job.number == number) else { return };
        job.is_asking = false;
        if op.is_transaction() {
            self.pop_read(token);
            return self.conclude(now, from, op, Form::One, outcome);
        }
        let users = self.security.as_ref().and_then(|security| security.users().ok());
        if users.is_some_and(|users| job.login.is_outdated(&users)) {
            client.close();
            let code = if client.http.is_some() { Code::NoPerm } else { Code::Err };
            return self.end_read(token, Err(Failure::new(code, LoginError::Outdated)));
        }
        job.login.redact(&mut outcome);
        let is_leaving = client.is_closing || conns.has_hung_up(token);
        let is_consumer =
            job.read.may_block() || client.http.as_ref().is_some_and(|http| http.exchange.is_streaming());
        let reading = match results::of_read(op, outcome).and_then(Fetched::into_reading) {
            Ok(reading) => reading,
            // One entry wakes all consumers, and they are more than a shard's reader queues.
            Err(Failure::Unread(Unread::Busy(_))) if is_consumer && !is_leaving => {
                return self.reading.push(token);
            }
            Err(failure) => return self.end_read(token, Err(failure)),
        };
        if let Some(follow_up) = job.read.follow_up() {
            let login = job.login.clone();
            let request = results::next_write(follow_up, &reading);
            if let Err(failure) = request.and_then(|request| self.begin_follow_up(now, from, &login, request))
            {
                self.end_read(token, Err(failure));
            }
        } else if let Some(http) = &mut client.http {
            let is_cut = matches!(&reading, Reading::Page(page) if page.is_cut);
            let step = match http.exchange.take_reading(&mut job.read, reading) {
                Some(Step::Stream(piece, _)) if is_leaving => Some(http.exchange.end_stream(piece)),
                step => step,
            };
            self.continue_exchange(now, conns, from, step, is_cut);
        } else {
            self.continue_reply(conns, token, reading);
        }
    }

    /// Ends a read for RESP with this answer, or else lets the read ask again.
    fn continue_reply(&mut self, conns: &dyn Sockets, token: usize, answer: Reading) {
        let Some(Client { reads, .. }) = self.clients.get_mut(&token) else { return };
        let Some(Job { read, .. }) = reads.jobs.front_mut() else { return };
        let reply = match answer {
            Reading::Page(page) => {
                reads.listing.add(&page.entries);
                return match read.advance(&page) {
                    Err(why) => self.end_read(token, Err(Failure::new(Code::Err, why))),
                    Ok(_) if self.lacks_room(conns, token, page.is_cut) => {
                        self.served.refused += 1;
                        self.end_read(token, Err(Failure::Overloaded(None)));
                    }
                    Ok(true) => self.reading.push(token),
                    Ok(false) => self.send_listing(token),
                };
            }
            Reading::List(list) => match read.collect(list) {
                Some(page) => reading::list(&page),
                None => return self.reading.push(token),
            },
            Reading::Balances(all) => reading::balances(read.query().accounts().unwrap_or(&[]), &all),
            Reading::Books(books) if read.query().is_sum() => reading::sums(&books),
            Reading::Books(books) => reading::books(&books),
            Reading::Accounts { .. } | Reading::Hidden | Reading::Partial(..) => {
                unreachable!("no such question was asked")
            }
        };
        self.end_read(token, Ok(reply));
    }

    /// Takes the step that ends a read for HTTP, or else lets the read ask again.
    fn continue_exchange(
        &mut self,
        now: Time,
        conns: &dyn Sockets,
        from: RequestId,
        step: Option<Step>,
        is_cut: bool,
    ) {
        if self.lacks_room(conns, from.token, is_cut) {
            self.served.refused += 1;
            return self.end_read(from.token, Err(Failure::Overloaded(None)));
        }
        let Some(step) = step else { return self.reading.push(from.token) };
        self.pop_read(from.token);
        self.take_step(now, from, step);
    }

    /// Submits the write that follows a read, under the login with which that was accepted.
    fn begin_follow_up(
        &mut self,
        now: Time,
        from: RequestId,
        login: &Login,
        request: Request,
    ) -> Result<(), Failure> {
        let request = Arc::new(request);
        let client = self.clients.entry(from.token).or_default();
        if let Some(http) = &mut client.http {
            http.exchange.follow_up(&request);
        }
        if let Some(job) = client.reads.jobs.front_mut() {
            job.is_asking = true;
        }
        let mut op = Op::ledger(request);
        if let Err(denied) = login.check(&op) {
            refusals::LOGINS.log(format_args!("refused {}: {denied}", login.name()));
            return Err(Failure::Denied(denied.to_string()));
        }
        if !self.has_room_for_names(&op) {
            self.served.refused += 1;
            return Err(Failure::Overloaded(None));
        }
        login.sign(&mut op);
        self.begin(now, Requester::Reader(from), op, Form::One);
        Ok(())
    }

    /// Ends all waits for entries, because the server stops.
    pub(super) fn end_waits(&mut self) {
        let is_blocked = |job: &Job| job.began.is_some() && job.read.may_block();
        let blocked =
            self.clients.iter().filter(|(_, client)| client.reads.jobs.front().is_some_and(is_blocked));
        for token in blocked.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.end_read(token, Err(own_failures::stopping()));
        }
    }

    /// Whether a reply has to be refused, because it is long or its client does not read (Q4).
    fn lacks_room(&self, conns: &dyn Sockets, token: usize, is_long: bool) -> bool {
        (is_long || conns.unread_bytes(token) > 0) && self.listed_bytes(conns) > MAX_LISTED_BYTES
    }

    fn listed_bytes(&self, conns: &dyn Sockets) -> usize {
        let own = |(token, client): (&usize, &Client)| {
            client.reads.listing.bytes() + client.unsent_bytes() + conns.buffer_bytes(*token)
        };
        self.clients.iter().map(own).sum::<usize>() + conns.draining_bytes()
    }

    /// Removes the first read of a connection, and frees its place.
    fn pop_read(&mut self, token: usize) -> Option<(Job, Listing)> {
        let (job, listing) = self.clients.get_mut(&token)?.reads.pop()?;
        if let Some(place) = job.place {
            self.coordinator.release(place);
        }
        Some((job, listing))
    }

    /// Answers the first read of a connection with its entries.
    fn send_listing(&mut self, token: usize) {
        let Some((job, listing)) = self.pop_read(token) else { return };
        let Some(client) = self.clients.get_mut(&token) else { return };
        client.answer_in_parts(|protocol| listing.finish(job.read.follows(), protocol));
        self.ready.push(token);
    }

    /// Answers the first read of a connection without entries.
    fn end_read(&mut self, token: usize, result: Result<Reply, Failure>) {
        if let Some((job, _)) = self.pop_read(token) {
            self.answer(token, job.number, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::grammar::{self, Command};

    fn read(line: &str) -> Read {
        match grammar::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()) {
            Some(Ok(Command::Read(read))) => *read,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn consumers_and_other_readers_have_places_of_their_own() {
        let op = |line| Op::Query(Arc::new(read(line).question(Duration::ZERO)));
        let blocked = op("XREAD BLOCK 0 STREAMS journal 0");
        let prompt = op("XREAD STREAMS journal 0");
        let mut questions = Questions::within(Budget::default());
        for (op, most) in [
            (&blocked, Questions::MAX_WAITING),
            (&prompt, Budget::default().prompt_questions),
            (&op("STATEMENT a/EUR"), Questions::MAX_OF_ACCOUNTS),
        ] {
            for _ in 0..most {
                assert!(questions.have_room_for(op));
                *questions.count_of(op).expect("a question") += 1;
            }
            assert!(!questions.have_room_for(op));
        }
        assert!(questions.have_room_for(&Op::Open) && questions.count_of(&Op::Open).is_none());
    }

    #[test]
    fn a_connection_queues_a_limited_number_of_names() {
        let long = read(&format!("BALANCES{}", " a/EUR".repeat(1000)));
        let mut reads = Reads::default();
        let job = |number| Job {
            number,
            read: long.clone(),
            login: Login::Open,
            began: None,
            is_asking: false,
            place: None,
        };
        assert_eq!((0..20).filter(|number| reads.push(job(*number))).count(), 16);
        assert!(reads.is_due(0) && !reads.is_due(1));
        assert!(reads.pop().is_some() && reads.is_due(1) && reads.push(job(20)));
    }

    #[test]
    fn no_write_runs_behind_a_dropped_reversal() {
        use crate::base::config::{Timeouts, Topology};
        use crate::two_phase::{Input, Output};

        let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
        let now = Time::default();
        let mut coordinator = Coordinator::hosted(topology, Timeouts::default(), now);
        let pipeline = RequestId { token: 1, number: 0 }.pipeline();
        let read = read("REVERSE 1798236286123-145600000001");
        let place = Some(coordinator.reserve(pipeline, &Op::Query(Arc::new(read.query().clone()))));
        let mut reads = Reads::default();
        reads.push(Job { number: 0, read, login: Login::Open, began: None, is_asking: false, place });
        let op = Op::ledger(Request::close(&"a/EUR".parse().expect("a name")));
        let mut out = Output::default();
        coordinator.step(now, Input::Enqueue { pipeline, tag: 1, op }, &mut out);
        reads.abandon(&mut coordinator);
        coordinator.step(now, Input::TurnEnd, &mut out);
        assert_eq!(out.answers.pop().map(|answer| answer.outcome), Some(Outcome::Skipped), "O1");
    }
}
