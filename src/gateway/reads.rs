//! Runs *ledger reads*: the RESP and HTTP requests that read named accounts or their history
//! through one or more queries ([`Op::Query`]), such as one for each page.
//!
//! A read begins once all earlier replies of its connection have been sent. So it sees the writes
//! before it in the pipeline, and a connection has at most one query and one long reply at a time.
//! The read reserves its position in the pipeline, so that it does not see the writes after it
//! (O1). A blocking `XREAD` is a series of short waits, between which the gateway checks whether
//! its client is still there.
//!
//! A read may end with a [write](FollowUp), as `REVERSE` does. It then keeps its position until
//! that write is answered.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::types::Time;
use crate::calls::failure::{Code, Failure};
use crate::calls::results::{self, ReadResult};
use crate::coordinator::{Coordinator, Op, Outcome, PipelinePosition};
use crate::gateway::client::ClientState;
use crate::gateway::{Budget, Gateway, OutcomeRecipient, ReplyShape, RequestId, Sockets, own_failures};
use crate::ledger::cost::QueryCost;
use crate::ledger::follow_up::FollowUp;
use crate::ledger::read::Read;
use crate::ledger::{Query, Reading, Request, Unread};
use crate::net::refusals;
use crate::protocols::api::exchange::ExchangeStep;
use crate::protocols::resp::Reply;
use crate::protocols::resp::reading::{self, EncodedEntries};
use crate::transport::connections::login::{Login, LoginError};

/// The maximum number of accounts in all queued reads of one connection.
const MAX_QUEUED_ACCOUNTS: usize = 16 * Query::MAX_ACCOUNTS;
/// The memory that a queued read takes here and in the coordinator, and for each of its accounts.
const QUEUED_READ_BYTES: usize = 2 * size_of::<QueuedRead>();
const QUEUED_ACCOUNT_BYTES: usize = 256;

/// The numbers of queries in progress, over all connections and programs.
///
/// There are four quotas. Queries that block for a new journal entry have their own, so that
/// consumers of the journal cannot starve statements. Queries about specific accounts also have
/// their own, because they may wait for a lock (Q3), and so have the lookups that payments need
/// (Q10). All other queries share the fourth.
pub(super) struct QueryQuotas {
    max_nonblocking: usize,
    nonblocking: usize,
    blocking: usize,
    of_accounts: usize,
    lookups: usize,
}

impl QueryQuotas {
    const MAX_BLOCKING: usize = 1024;
    const MAX_OF_ACCOUNTS: usize = 4096;
    const MAX_LOOKUPS: usize = 4096;

    pub(super) fn within(budget: Budget) -> QueryQuotas {
        QueryQuotas {
            max_nonblocking: budget.nonblocking_queries,
            nonblocking: 0,
            blocking: 0,
            of_accounts: 0,
            lookups: 0,
        }
    }

    /// Returns the counter for the kind of `op`, or `None` if it is not a query.
    pub(super) fn counter_for(&mut self, op: &Op) -> Option<&mut usize> {
        match op {
            Op::Query(query) if query.cost() == QueryCost::Lookup => Some(&mut self.lookups),
            Op::Query(query) if query.accounts().is_some() => Some(&mut self.of_accounts),
            Op::Query(_) => Some(if is_blocking(op) { &mut self.blocking } else { &mut self.nonblocking }),
            _ => None,
        }
    }

    pub(super) fn have_room_for(&self, op: &Op) -> bool {
        match op {
            Op::Query(query) if query.cost() == QueryCost::Lookup => self.lookups < QueryQuotas::MAX_LOOKUPS,
            Op::Query(query) if query.accounts().is_some() => self.of_accounts < QueryQuotas::MAX_OF_ACCOUNTS,
            Op::Query(_) if is_blocking(op) => self.blocking < QueryQuotas::MAX_BLOCKING,
            Op::Query(_) => self.nonblocking < self.max_nonblocking,
            _ => true,
        }
    }
}

/// Whether an operation blocks until the journal has new entries.
pub(super) fn is_blocking(op: &Op) -> bool {
    matches!(op, Op::Query(query) if matches!(**query, Query::Stream { wait_ms: 1.., .. }))
}

/// The unanswered reads of one connection, oldest first.
#[derive(Default)]
pub(super) struct ReadQueue {
    jobs: VecDeque<QueuedRead>,
    /// The number of the latest request that may block for a new entry.
    last_blocking: Option<u64>,
    /// The number of accounts that the queued reads name.
    accounts: usize,
    /// The entries that the oldest read has collected so far.
    listing: EncodedEntries,
}

/// One unanswered read.
struct QueuedRead {
    number: u64,
    read: Read,
    /// The login under which the read was accepted.
    login: Login,
    /// The time at which the read sent its first query.
    began: Option<Time>,
    /// Whether the coordinator is executing a query of this read, or its final write.
    is_executing: bool,
    /// The reserved position in the connection's pipeline. It is `None` if this read or an earlier
    /// one may block, because the blocking read might wait for a later write of the same
    /// connection. A read that ends with a write always has a position.
    position: Option<PipelinePosition>,
}

impl QueuedRead {
    fn accounts(&self) -> usize {
        self.read.query().accounts().map_or(0, <[_]>::len)
    }
}

impl ReadQueue {
    #[inline]
    pub(super) fn queued_bytes(&self) -> usize {
        self.jobs.len() * QUEUED_READ_BYTES + self.accounts * QUEUED_ACCOUNT_BYTES
    }

    #[inline]
    pub(super) fn collected_bytes(&self) -> usize {
        self.listing.bytes()
    }

    /// Whether request `number` is the oldest read, and is ready for its next query.
    pub(super) fn is_due(&self, number: u64) -> bool {
        self.jobs.front().is_some_and(|job| job.number == number && !job.is_executing)
    }

    /// Releases the pipeline positions of a connection that has closed. A write that would have
    /// followed a read is dropped, so the requests after it must not run either.
    pub(super) fn abandon(self, coordinator: &mut Coordinator) {
        if let Some(position) = self.jobs.iter().find_map(|job| job.read.follow_up().and(job.position)) {
            coordinator.stop_pipeline(position);
        }
        for position in self.jobs.into_iter().filter_map(|job| job.position) {
            coordinator.release(position);
        }
    }

    /// Adds a read unless that would exceed [`MAX_QUEUED_ACCOUNTS`]. Returns whether it was added.
    fn push(&mut self, job: QueuedRead) -> bool {
        let has_room = self.accounts + job.accounts() <= MAX_QUEUED_ACCOUNTS;
        if has_room {
            self.accounts += job.accounts();
            self.jobs.push_back(job);
        }
        has_room
    }

    /// Removes the oldest read, and returns it with its entries.
    fn pop(&mut self) -> Option<(QueuedRead, EncodedEntries)> {
        let job = self.jobs.pop_front()?;
        self.accounts -= job.accounts();
        if self.jobs.is_empty() {
            self.jobs.shrink_to_fit();
        }
        Some((job, std::mem::take(&mut self.listing)))
    }
}

impl Gateway {
    /// Checks the client's permissions, and queues a read. Returns `Some` failure if it is refused.
    pub(super) fn queue_read(&mut self, from: RequestId, read: Read) -> Option<Failure> {
        // Only a post can be checked here. The transfers of a reversal are not known yet, so its
        // permissions are checked later.
        if let Some(FollowUp::Post(posting)) = read.follow_up()
            && let Some(refusal) = self.permission_refusal(from.token, &Op::ledger(posting.request.clone()))
        {
            return Some(refusal);
        }
        let op = Op::Query(Arc::new(read.query().clone()));
        if let Some(refusal) = self.permission_refusal(from.token, &op) {
            return Some(refusal);
        }
        let login = self.clients.entry(from.token).or_default().login.clone();
        self.queue_read_as(from, read, login)
    }

    /// Like [`Gateway::queue_read`], but runs the read under `login` and does not check
    /// permissions.
    pub(super) fn queue_read_as(&mut self, from: RequestId, read: Read, login: Login) -> Option<Failure> {
        let op = Op::Query(Arc::new(read.query().clone()));
        let client = self.clients.entry(from.token).or_default();
        let job =
            QueuedRead { number: from.number, read, login, began: None, is_executing: false, position: None };
        if !client.reads.push(job) {
            self.served.refused += 1;
            return Some(Failure::Overloaded(None));
        }
        let ReadQueue { jobs, last_blocking, .. } = &mut client.reads;
        if jobs.back().is_some_and(|job| job.read.may_block()) {
            *last_blocking = Some(from.number);
        }
        // `None` is less than any `Some`, so this also holds if no read has ever blocked.
        let none_may_block = *last_blocking < jobs.front().map(|job| job.number);
        if let Some(job) = jobs.back_mut()
            && (none_may_block || job.read.follow_up().is_some())
        {
            job.position = Some(self.coordinator.reserve(from.pipeline(), &op));
        }
        self.due_reads.push(from.token);
        None
    }

    /// Passes the next query of each ready read to the coordinator. A read that has not begun fails
    /// with `BUSY` if its quota is used up.
    pub(super) fn send_queries(&mut self, now: Time, conns: &dyn Sockets) {
        for token in std::mem::take(&mut self.due_reads) {
            let Some(client) = self.clients.get_mut(&token).filter(|client| client.has_due_read()) else {
                continue;
            };
            let Some(job) = client.reads.jobs.front_mut() else { continue };
            let is_first = job.began.is_none();
            let waited = now.since(*job.began.get_or_insert(now));
            // A read does not block for a client that is closing its connection or has hung up.
            let is_leaving = client.is_closing || conns.has_hung_up(token);
            let mut op =
                Op::Query(Arc::new(job.read.next_query(if is_leaving { Duration::MAX } else { waited })));
            job.login.attach_user(&mut op);
            job.is_executing = true;
            let from = OutcomeRecipient::Reader(RequestId { token, number: job.number });
            // A later query reuses the quota of the previous one, so new reads cannot make a
            // running read fail. Event streams have their own limit.
            let has_place = !is_first || client.wants_events();
            if has_place || self.queries.have_room_for(&op) && self.has_room_for_names(&op) {
                self.begin(now, from, op, ReplyShape::Single);
            } else {
                self.served.refused += 1;
                self.end_read(token, Err(Failure::Overloaded(None)));
            }
        }
    }

    /// Handles the outcome of a query of a read, or of the write that follows the read.
    pub(super) fn handle_read_outcome(
        &mut self,
        now: Time,
        conns: &dyn Sockets,
        from @ RequestId { token, number }: RequestId,
        op: &Op,
        mut outcome: Outcome,
    ) {
        let Some(client) = self.clients.get_mut(&token) else { return };
        let wants_events = client.wants_events();
        let Some(job) = client.reads.jobs.front_mut().filter(|job| job.number == number) else { return };
        job.is_executing = false;
        if op.is_transaction() {
            self.pop_read(token);
            return self.conclude(now, from, op, ReplyShape::Single, outcome);
        }
        let users = self.security.as_ref().and_then(|security| security.users().ok());
        if users.is_some_and(|users| job.login.is_outdated(&users)) {
            client.begin_closing();
            let code = if client.http.is_some() { Code::NoPerm } else { Code::Err };
            return self.end_read(token, Err(Failure::new(code, LoginError::Outdated)));
        }
        job.login.redact(&mut outcome);
        let is_leaving = client.is_closing || conns.has_hung_up(token);
        let is_consumer = job.read.may_block() || wants_events;
        let reading = match results::of_read(op, outcome).and_then(ReadResult::into_reading) {
            Ok(reading) => reading,
            // One new entry wakes all consumers of the journal, which may be more than a shard's
            // reader can queue. They retry.
            Err(Failure::QueryRefused(Unread::Busy(_))) if is_consumer && !is_leaving => {
                return self.due_reads.push(token);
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
            let earlier_bytes = http.exchange.bytes();
            let step = match http.exchange.handle_reading(&mut job.read, reading) {
                Some(ExchangeStep::Stream(piece, _)) if is_leaving => Some(http.exchange.end_stream(piece)),
                step => step,
            };
            match step {
                Some(step) => {
                    self.pop_read(token);
                    self.run_step(now, from, step);
                }
                None if self.keep_page(token, earlier_bytes) => self.due_reads.push(token),
                None => {}
            }
        } else {
            self.continue_reply(token, reading);
        }
    }

    /// Completes a RESP read with `answer`, or schedules its next query.
    fn continue_reply(&mut self, token: usize, answer: Reading) {
        let Some(ClientState { reads, .. }) = self.clients.get_mut(&token) else { return };
        let Some(QueuedRead { read, .. }) = reads.jobs.front_mut() else { return };
        let reply = match answer {
            Reading::Page(page) => {
                let earlier_bytes = reads.listing.bytes();
                reads.listing.add(&page.entries);
                return match read.advance(&page) {
                    Err(why) => self.end_read(token, Err(Failure::new(Code::Err, why))),
                    Ok(_) if !self.keep_page(token, earlier_bytes) => {}
                    Ok(true) => self.due_reads.push(token),
                    Ok(false) => self.send_listing(token),
                };
            }
            Reading::List(list) => match read.collect(list) {
                Some(page) => reading::list(&page),
                None => return self.due_reads.push(token),
            },
            Reading::Balances(all) => reading::balances(read.query().accounts().unwrap_or(&[]), &all),
            Reading::Books(books) if read.query().is_sum() => reading::sums(&books),
            Reading::Books(books) => reading::books(&books),
            Reading::Accounts { .. } | Reading::Hidden | Reading::Partial(..) => {
                unreachable!("no such query was sent")
            }
        };
        self.end_read(token, Ok(reply));
    }

    /// Charges the page that the oldest read of a connection has just added to its `earlier_bytes`.
    /// If there is no room for it, the read ends with `BUSY`, and the result is `false` (Q4).
    fn keep_page(&mut self, token: usize, earlier_bytes: usize) -> bool {
        let client = self.clients.entry(token).or_default();
        let has_room = client.check_room(client.collected_bytes() - earlier_bytes).is_ok();
        if has_room {
            client.update_charge();
        } else {
            self.served.refused += 1;
            self.end_read(token, Err(Failure::Overloaded(None)));
        }
        has_room
    }

    /// Submits the write that follows a read, under the login with which the read was accepted.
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
            http.exchange.record_follow_up(&request);
        }
        if let Some(job) = client.reads.jobs.front_mut() {
            job.is_executing = true;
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
        login.attach_user(&mut op);
        self.begin(now, OutcomeRecipient::Reader(from), op, ReplyShape::Single);
        Ok(())
    }

    /// Fails all blocking reads that have begun, because the server is stopping.
    pub(super) fn end_blocking_reads(&mut self) {
        let is_blocked = |job: &QueuedRead| job.began.is_some() && job.read.may_block();
        let blocked =
            self.clients.iter().filter(|(_, client)| client.reads.jobs.front().is_some_and(is_blocked));
        for token in blocked.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.end_read(token, Err(own_failures::stopping()));
        }
    }

    /// Removes the oldest read of a connection, and releases its pipeline position.
    fn pop_read(&mut self, token: usize) -> Option<(QueuedRead, EncodedEntries)> {
        let client = self.clients.get_mut(&token)?;
        let (job, listing) = client.reads.pop()?;
        client.update_charge();
        if let Some(position) = job.position {
            self.coordinator.release(position);
        }
        Some((job, listing))
    }

    /// Answers the oldest read of a connection with the entries that it has collected.
    fn send_listing(&mut self, token: usize) {
        let Some((job, listing)) = self.pop_read(token) else { return };
        let Some(client) = self.clients.get_mut(&token) else { return };
        client.answer_in_parts(|protocol| listing.finish(job.read.is_xread(), protocol));
        self.ready.push(token);
    }

    /// Answers the oldest read of a connection with `result`, and drops any entries that it has
    /// collected.
    fn end_read(&mut self, token: usize, result: Result<Reply, Failure>) {
        if let Some((job, _)) = self.pop_read(token) {
            self.answer(token, job.number, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Settings, Timeouts, Topology};
    use crate::coordinator::{Input, Output, WriteOutcome};
    use crate::ledger::Amount;
    use crate::ledger::grammar::{self, Command};

    const TOPOLOGY: Topology =
        Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };

    fn read(line: &str) -> Read {
        match grammar::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()) {
            Some(Ok(Command::Read(read))) => *read,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn consumers_and_other_readers_have_places_of_their_own() {
        let op = |line| Op::Query(Arc::new(read(line).next_query(Duration::ZERO)));
        let blocked = op("XREAD BLOCK 0 STREAMS journal 0");
        let prompt = op("XREAD STREAMS journal 0");
        let mut questions = QueryQuotas::within(Budget::default());
        for (op, most) in [
            (&blocked, QueryQuotas::MAX_BLOCKING),
            (&prompt, Budget::default().nonblocking_queries),
            (&op("STATEMENT a/EUR"), QueryQuotas::MAX_OF_ACCOUNTS),
            (&op("LOOKUP a/EUR KEY card"), QueryQuotas::MAX_LOOKUPS),
        ] {
            for _ in 0..most {
                assert!(questions.have_room_for(op));
                *questions.counter_for(op).expect("a question") += 1;
            }
            assert!(!questions.have_room_for(op));
        }
        assert!(questions.have_room_for(&Op::Open) && questions.counter_for(&Op::Open).is_none());
    }

    #[test]
    fn a_connection_queues_a_limited_number_of_names() {
        let long = read(&format!("BALANCES{}", " a/EUR".repeat(1000)));
        let mut reads = ReadQueue::default();
        let job = |number| QueuedRead {
            number,
            read: long.clone(),
            login: Login::Open,
            began: None,
            is_executing: false,
            position: None,
        };
        assert_eq!((0..20).filter(|number| reads.push(job(*number))).count(), 16);
        assert!(reads.is_due(0) && !reads.is_due(1));
        assert!(reads.pop().is_some() && reads.is_due(1) && reads.push(job(20)));
    }

    #[test]
    fn later_requests_wait_for_the_write_of_a_reversal() {
        let now = Time::default();
        let coordinator = Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), now);
        let mut gateway = Gateway::new(coordinator, Settings::default());
        let account = "a/EUR".parse().expect("a name");
        let reversal = RequestId { token: 1, number: 0 };
        let read = read("REVERSE 1798236286123-145600000001");
        assert!(gateway.queue_read_as(reversal, read, Login::Open).is_none());
        let close = gateway.pending.next_tag();
        let next = OutcomeRecipient::Resp(RequestId { number: 1, ..reversal });
        gateway.begin(now, next, Op::ledger(Request::close(&account)), ReplyShape::Single);

        let write = Request::withdraw("undo", &account, Amount(1));
        assert!(gateway.begin_follow_up(now, reversal, &Login::Open, write).is_ok());
        assert!(gateway.coordinator.has_unanswered_predecessors(close), "O1");
        gateway.pop_read(reversal.token);
        assert!(!gateway.coordinator.has_unanswered_predecessors(close));
    }

    #[test]
    fn no_write_runs_behind_a_dropped_reversal() {
        let now = Time::default();
        let mut coordinator = Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), now);
        let pipeline = RequestId { token: 1, number: 0 }.pipeline();
        let read = read("REVERSE 1798236286123-145600000001");
        let position = Some(coordinator.reserve(pipeline, &Op::Query(Arc::new(read.query().clone()))));
        let mut reads = ReadQueue::default();
        reads.push(QueuedRead {
            number: 0,
            read,
            login: Login::Open,
            began: None,
            is_executing: false,
            position,
        });
        let op = Op::ledger(Request::close(&"a/EUR".parse().expect("a name")));
        let mut out = Output::default();
        coordinator.step(now, Input::Enqueue { pipeline, tag: 1, op }, &mut out);
        reads.abandon(&mut coordinator);
        coordinator.step(now, Input::TurnEnd, &mut out);
        assert_eq!(
            out.answers.pop().map(|answer| answer.outcome),
            Some(Outcome::Write(WriteOutcome::Skipped)),
            "O1"
        );
    }
}
