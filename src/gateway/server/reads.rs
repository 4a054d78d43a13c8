//! Runs the requests in RESP and HTTP that read the past of named accounts.
//!
//! Such a read begins when all earlier replies of its connection have left. So it sees the writes
//! before it in a pipeline, and a connection has one question and one long reply at most. It keeps
//! a place in the pipeline, so that it misses the writes behind it (O1). A blocked `XREAD` is a
//! series of short waits, between which the gateway looks at its client again.
//!
//! `REVERSE` is such a read that ends with a write, and keeps its place until that is answered.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::types::Time;
use crate::gateway::api::exchange::Step;
use crate::gateway::resp::reading::{self, Listing};
use crate::gateway::resp::{Reply, outcome};
use crate::gateway::server::client::Client;
use crate::gateway::server::{Form, Gateway, RequestId, Requester, replies};
use crate::ledger::read::Read;
use crate::ledger::{Cause, Query, Reading, Request, Unread};
use crate::net::connections::login::{Login, LoginError};
use crate::net::connections::{Conns, refusals};
use crate::two_phase::{Coordinator, Op, Outcome, Place};

/// The accounts in the reads that wait on one connection, at most.
const MAX_QUEUED_ACCOUNTS: usize = 16 * Query::MAX_ACCOUNTS;
/// The size of the unsent entries and the buffers of all connections. Above it, replies of several
/// pages are refused with `BUSY`, and so are all reads of clients that do not read (Q4).
const MAX_LISTED_BYTES: usize = 256 * 1024 * 1024;

/// The questions that are in progress, over all connections and programs. Those that wait for an
/// entry have places of their own, so that consumers keep no statement out. So have those about
/// single accounts, which may wait for a lock (Q3).
#[derive(Default)]
pub(super) struct Questions {
    prompt: usize,
    waiting: usize,
    of_accounts: usize,
}

impl Questions {
    /// Each may hold a page of every shard.
    const MAX_PROMPT: usize = 256;
    const MAX_WAITING: usize = 1024;
    const MAX_OF_ACCOUNTS: usize = 4096;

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
            Op::Query(_) => self.prompt < Questions::MAX_PROMPT,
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
    /// own connection. A reversal always has one.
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

    /// Frees the places of a connection that has closed. Its reversals are dropped, so the requests
    /// behind them must not run.
    pub(super) fn abandon(self, coordinator: &mut Coordinator) {
        if let Some(place) = self.jobs.iter().find_map(|job| job.read.reversal().and(job.place)) {
            coordinator.stop_pipeline(place);
        }
        self.jobs.into_iter().filter_map(|job| job.place).for_each(|place| coordinator.release(place));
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
    /// Accepts a read, or returns the reply that refuses it.
    pub(super) fn queue_read(&mut self, from: RequestId, read: Read) -> Option<Reply> {
        let op = Op::Query(Arc::new(read.query().clone()));
        if let Some(refusal) = self.forbid(from.token, &op) {
            return Some(refusal);
        }
        let login = self.clients.entry(from.token).or_default().login.clone();
        self.queue_read_as(from, read, login)
    }

    /// Like [`Gateway::queue_read`], for a login that may ask this.
    pub(super) fn queue_read_as(&mut self, from: RequestId, read: Read, login: Login) -> Option<Reply> {
        let op = Op::Query(Arc::new(read.query().clone()));
        let client = self.clients.entry(from.token).or_default();
        let job = Job { number: from.number, read, login, began: None, is_asking: false, place: None };
        if !client.reads.push(job) {
            self.served.refused += 1;
            return Some(outcome::overloaded(None));
        }
        let Reads { jobs, last_blocking, .. } = &mut client.reads;
        if jobs.back().is_some_and(|job| job.read.may_block()) {
            *last_blocking = Some(from.number);
        }
        let is_prompt = *last_blocking < jobs.front().map(|job| job.number);
        if let Some(job) = jobs.back_mut().filter(|job| is_prompt || job.read.reversal().is_some()) {
            job.place = Some(self.io.coordinator.reserve(from.pipeline(), &op));
        }
        self.reading.push(from.token);
        None
    }

    /// Passes the next question of each read that is ready for one to the coordinator.
    pub(super) fn ask_questions(&mut self, now: Time, conns: &Conns) {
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
                self.end_read(token, outcome::overloaded(None));
            }
        }
    }

    /// Handles the answer to a question of a read.
    pub(super) fn take_reading(
        &mut self,
        now: Time,
        conns: &Conns,
        from @ RequestId { token, number }: RequestId,
        op: &Op,
        mut outcome: Outcome,
    ) {
        let Some(client) = self.clients.get_mut(&token) else { return };
        let Some(job) = client.reads.jobs.front_mut().filter(|job| job.number == number) else { return };
        job.is_asking = false;
        if let Some(step) = client.http.as_mut().and_then(|http| http.conclude(&outcome)) {
            self.pop_read(token);
            return self.take_step(now, from, step);
        }
        if op.is_transaction() {
            return self.end_reversal(now, token, op, outcome);
        }
        let users = self.security.as_ref().and_then(|security| security.users().ok());
        if users.is_some_and(|users| job.login.is_outdated(&users)) {
            client.close();
            let code = if client.http.is_some() { "NOPERM" } else { "ERR" };
            return self.end_read(token, Reply::Error(format!("{code} {}", LoginError::Outdated)));
        }
        job.login.redact(&mut outcome);
        let is_consumer =
            job.read.may_block() || client.http.as_ref().is_some_and(|http| http.exchange.is_streaming());
        let page = match outcome {
            Outcome::Read(result) => match *result {
                Ok(original) if let Some(reversal) = job.read.reversal() => match reversal.request(&original)
                {
                    Ok(request) => {
                        job.is_asking = true;
                        let login = job.login.clone();
                        return self.begin_reversal(now, from, &login, request);
                    }
                    Err(why) => Err(outcome::irreversible(why)),
                },
                Ok(reading) if let Some(http) = &mut client.http => {
                    let is_cut = matches!(&reading, Reading::Page(page) if page.is_cut);
                    let step = match http.exchange.take_reading(&mut job.read, reading) {
                        Some(Step::Stream(piece, _)) if client.is_closing || conns.has_hung_up(token) => {
                            Some(http.exchange.end_stream(piece))
                        }
                        step => step,
                    };
                    return self.continue_exchange(now, conns, from, step, is_cut);
                }
                Ok(Reading::List(list)) => match job.read.collect(list) {
                    Some(page) => Err(reading::list(&page)),
                    None => return self.reading.push(token),
                },
                Ok(Reading::Page(page)) => Ok(page),
                Ok(Reading::Balances(all)) => {
                    Err(reading::balances(job.read.query().accounts().unwrap_or(&[]), &all))
                }
                Ok(Reading::Books(books)) if job.read.query().is_sum() => Err(reading::sums(&books)),
                Ok(Reading::Books(books)) => Err(reading::books(&books)),
                Ok(Reading::Accounts { .. } | Reading::Hidden | Reading::Partial(..)) => {
                    unreachable!("no such question was asked")
                }
                // One entry wakes all consumers, and they are more than a shard's reader queues.
                Err(Unread::Busy(_)) if is_consumer && !client.is_closing && !conns.has_hung_up(token) => {
                    return self.reading.push(token);
                }
                Err(why) => Err(reading::unread(&why)),
            },
            Outcome::Unsupported => Err(outcome::unsupported()),
            _ => Err(reading::unreached()),
        };
        let page = match page {
            Ok(page) => page,
            Err(reply) => return self.end_read(token, reply),
        };
        client.reads.listing.add(&page.entries);
        match job.read.advance(&page) {
            Err(why) => self.end_read(token, Reply::Error(format!("ERR {why}"))),
            Ok(_) if self.lacks_room(conns, token, page.is_cut) => {
                self.served.refused += 1;
                self.end_read(token, outcome::overloaded(None));
            }
            Ok(true) => self.reading.push(token),
            Ok(false) => self.send_listing(token),
        }
    }

    /// Takes the step that ends a read for HTTP, or else lets the read ask again.
    fn continue_exchange(
        &mut self,
        now: Time,
        conns: &Conns,
        from: RequestId,
        step: Option<Step>,
        is_cut: bool,
    ) {
        if self.lacks_room(conns, from.token, is_cut) {
            self.served.refused += 1;
            return self.end_read(from.token, outcome::overloaded(None));
        }
        let Some(step) = step else { return self.reading.push(from.token) };
        self.pop_read(from.token);
        self.take_step(now, from, step);
    }

    /// Submits the transaction of a `REVERSE`, under the login with which that was accepted.
    fn begin_reversal(&mut self, now: Time, from: RequestId, login: &Login, request: Request) {
        let mut op = Op::ledger(request);
        if let Err(denied) = login.check(&op) {
            refusals::LOGINS.log(format_args!("refused {}: {denied}", login.name()));
            return self.end_read(from.token, outcome::no_permission(&denied.to_string()));
        }
        if !self.has_room_for_names(&op) {
            self.served.refused += 1;
            return self.end_read(from.token, outcome::overloaded(None));
        }
        login.sign(&mut op);
        self.begin(now, Requester::Reader(from), op, Form::One);
    }

    fn end_reversal(&mut self, now: Time, token: usize, op: &Op, outcome: Outcome) {
        let reply = match outcome {
            Outcome::Unknown => outcome::unknown_reversal(self.io.coordinator.trouble(now, op)),
            Outcome::Declined(decline) if decline.cause == Cause::KeyReused => outcome::reversed_otherwise(),
            outcome => replies::to_outcome(&self.io.coordinator, now, op, Form::One, outcome),
        };
        self.end_read(token, reply);
    }

    /// Ends all waits for entries, because the server stops.
    pub(super) fn end_waits(&mut self) {
        let is_blocked = |job: &Job| job.began.is_some() && job.read.may_block();
        let blocked =
            self.clients.iter().filter(|(_, client)| client.reads.jobs.front().is_some_and(is_blocked));
        for token in blocked.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.end_read(token, reading::stopping());
        }
    }

    /// Whether a reply has to be refused, because it is long or its client does not read (Q4).
    fn lacks_room(&self, conns: &Conns, token: usize, is_long: bool) -> bool {
        (is_long || conns.unread_bytes(token) > 0) && self.listed_bytes(conns) > MAX_LISTED_BYTES
    }

    fn listed_bytes(&self, conns: &Conns) -> usize {
        let own = |(token, client): (&usize, &Client)| {
            client.reads.listing.bytes() + client.unsent_bytes() + conns.buffer_bytes(*token)
        };
        self.clients.iter().map(own).sum::<usize>() + conns.draining_bytes()
    }

    /// Removes the first read of a connection, and frees its place.
    fn pop_read(&mut self, token: usize) -> Option<(Job, Listing)> {
        let (job, listing) = self.clients.get_mut(&token)?.reads.pop()?;
        job.place.into_iter().for_each(|place| self.io.coordinator.release(place));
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
    fn end_read(&mut self, token: usize, reply: Reply) {
        if let Some((job, _)) = self.pop_read(token) {
            self.answer(token, job.number, reply);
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
        let (blocked, prompt) = (op("XREAD BLOCK 0 STREAMS journal 0"), op("XREAD STREAMS journal 0"));
        let mut questions = Questions::default();
        for (op, most) in [
            (&blocked, Questions::MAX_WAITING),
            (&prompt, Questions::MAX_PROMPT),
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
        let (long, mut reads) = (read(&format!("BALANCES{}", " a/EUR".repeat(1000))), Reads::default());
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
