//! Runs *ledger reads*: the RESP and HTTP requests that read named accounts or their history
//! through one or more queries ([`Op::Query`]), such as one for each page.
//!
//! A read has its *turn* once all earlier replies of its connection have been sent. So it sees the
//! writes before it in the pipeline, and a connection has at most one long reply at a time. Only
//! its first query [may run earlier](super::early_reads). The read reserves its position in the
//! pipeline, so that it does not see the writes after it (O1). A blocking `XREAD` is a series of
//! short waits, between which the gateway checks whether its client is still there.
//!
//! A read may [end with a write](super::follow_ups), as `REVERSE` does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::config::BucketMap;
use crate::base::types::{ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::calls::failure::{Code, Failure};
use crate::calls::{ReadOutcome, results};
use crate::coordinator::{Coordinator, Op, Outcome, PipelinePosition};
use crate::gateway::client::ClientState;
use crate::gateway::early_reads::{AnswerForecast, EarlyQuery};
use crate::gateway::follow_ups::HeldRequest;
use crate::gateway::{Budget, Gateway, OutcomeRecipient, ReplyShape, RequestId, Sockets, own_failures};
use crate::ledger::cost::QueryCost;
use crate::ledger::follow_up::FollowUp;
use crate::ledger::read::Read;
use crate::ledger::{Query, Reading, Unread};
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
///
/// Each query is also charged for its answer from the moment at which it is sent (Q4).
pub(super) struct QueryQuotas {
    max_nonblocking: usize,
    nonblocking: usize,
    blocking: usize,
    of_accounts: usize,
    lookups: usize,
    /// The size that the answers to the non-blocking queries in progress may reach, by their
    /// [shard](shard_of). The queries that wait for a shard in trouble delay no others (Q3).
    due_bytes: VecMap<Option<ShardId>, usize>,
    /// The shard to which each of these queries was charged, by its tag. A split may come between.
    charged: foldhash::HashMap<u64, Option<ShardId>>,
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
            due_bytes: VecMap::new(),
            charged: Default::default(),
        }
    }

    /// Counts an operation that is passed to the coordinator, if it is a query.
    #[inline]
    pub(super) fn record_start(&mut self, tag: u64, op: &Op, map: &BucketMap) {
        let Some(count) = self.counter_for(op) else { return };
        *count += 1;

        if let Some(query) = charged_query(op) {
            let shard = shard_of(query, map);
            self.charged.insert(tag, shard);
            *self.due_bytes.entry(shard).or_default() += query.max_answer_bytes();
        }
    }

    #[inline]
    pub(super) fn record_end(&mut self, tag: u64, op: &Op) {
        let Some(count) = self.counter_for(op) else { return };
        *count -= 1;

        if let Some((query, shard)) = charged_query(op).zip(self.charged.remove(&tag)) {
            *self.due_bytes.entry(shard).or_default() -= query.max_answer_bytes();
        }
    }

    /// The size that the answers which are due from the same shard as that to `query` may reach.
    pub(super) fn due_bytes(&self, query: &Query, map: &BucketMap) -> usize {
        self.due_bytes.get(&shard_of(query, map)).copied().unwrap_or(0)
    }

    /// Returns the counter for the kind of `op`, or `None` if it is not a query.
    fn counter_for(&mut self, op: &Op) -> Option<&mut usize> {
        match op {
            Op::Query(query) if query.cost() == QueryCost::Lookup => Some(&mut self.lookups),
            Op::Query(query) if query.accounts().is_some() => Some(&mut self.of_accounts),
            Op::Query(_) => Some(if is_blocking(op) { &mut self.blocking } else { &mut self.nonblocking }),
            _ => None,
        }
    }

    pub(super) fn have_room_for(&self, op: &Op) -> bool {
        self.usage(op).is_none_or(|(used, max)| used < max)
    }

    /// Whether a query may start before its turn. Half of each quota is kept for the others.
    pub(super) fn have_spare_room_for(&self, op: &Op) -> bool {
        self.usage(op).is_none_or(|(used, max)| used < max / 2)
    }

    /// Returns the count and the quota for the kind of `op`, or `None` if it is not a query.
    fn usage(&self, op: &Op) -> Option<(usize, usize)> {
        let Op::Query(query) = op else { return None };
        Some(match query.cost() {
            QueryCost::Lookup => (self.lookups, QueryQuotas::MAX_LOOKUPS),
            _ if query.accounts().is_some() => (self.of_accounts, QueryQuotas::MAX_OF_ACCOUNTS),
            _ if is_blocking(op) => (self.blocking, QueryQuotas::MAX_BLOCKING),
            _ => (self.nonblocking, self.max_nonblocking),
        })
    }
}

/// Whether an operation blocks until the journal has new entries.
pub(super) fn is_blocking(op: &Op) -> bool {
    matches!(op, Op::Query(query) if matches!(**query, Query::Stream { wait_ms: 1.., .. }))
}

/// Returns the query of an operation that is charged for its answer. A consumer that waits for
/// entries is not, because it may wait for ever.
fn charged_query(op: &Op) -> Option<&Query> {
    match op {
        Op::Query(query) if !is_blocking(op) => Some(query),
        _ => None,
    }
}

/// Returns the shard that answers `query`, or `None` if it may need several.
fn shard_of(query: &Query, map: &BucketMap) -> Option<ShardId> {
    let (first, others) = query.accounts()?.split_first()?;
    first.home_in(map).filter(|home| others.iter().all(|other| other.home_in(map) == Some(*home)))
}

/// The unanswered reads of one connection, oldest first.
#[derive(Default)]
pub(super) struct ReadQueue {
    pub jobs: VecDeque<QueuedRead>,
    /// The number of replies up to that of the latest write, blocking read or barrier.
    awaited_replies: u64,
    /// The size of the answers to early queries, whether they are stored or still expected.
    pub early_bytes: usize,
    pub forecast: AnswerForecast,
    /// The number of the latest request that may block for a new entry.
    last_blocking: Option<u64>,
    /// The number of accounts that the queued reads name.
    accounts: usize,
    /// The entries that the oldest read has collected so far.
    listing: EncodedEntries,
}

/// One unanswered read.
pub(super) struct QueuedRead {
    pub number: u64,
    pub read: Read,
    /// The login under which the read was accepted.
    pub login: Login,
    /// The number of replies that the connection must have had before the read may start.
    pub awaited_replies: u64,
    pub early: EarlyQuery,
    /// The time at which the read sent its first query.
    began: Option<Time>,
    /// Whether the coordinator is executing a query of this read.
    pub is_executing: bool,
    /// The reserved position in the connection's pipeline. It is `None` if this read or an earlier
    /// one may block, because the blocking read might wait for a later write of the same
    /// connection. A read that ends with a write needs none, because it holds the later requests.
    position: Option<PipelinePosition>,
}

impl QueuedRead {
    fn new(number: u64, read: Read, login: Login, awaited_replies: u64) -> QueuedRead {
        let early = EarlyQuery::Unsent;
        QueuedRead {
            number,
            read,
            login,
            awaited_replies,
            early,
            began: None,
            is_executing: false,
            position: None,
        }
    }

    fn accounts(&self) -> usize {
        self.read.query().accounts().map_or(0, <[_]>::len)
    }
}

impl ReadQueue {
    #[inline]
    pub(super) fn queued_bytes(&self) -> usize {
        self.jobs.len() * QUEUED_READ_BYTES + self.accounts * QUEUED_ACCOUNT_BYTES + self.early_bytes
    }

    #[inline]
    pub(super) fn collected_bytes(&self) -> usize {
        self.listing.bytes()
    }

    /// Whether request `number` is the oldest read, and is ready for its next query.
    pub(super) fn is_due(&self, number: u64) -> bool {
        self.jobs.front().is_some_and(|job| job.number == number && !job.is_executing)
    }

    /// Makes later reads wait for the reply to request `number`.
    #[inline]
    pub(super) fn follow(&mut self, number: u64) {
        self.awaited_replies = number + 1;
    }

    pub(super) fn find(&mut self, number: u64) -> Option<&mut QueuedRead> {
        let index = self.index_of(number)?;
        self.jobs.get_mut(index)
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        self.jobs.binary_search_by_key(&number, |job| job.number).ok()
    }

    /// Releases the pipeline positions of a connection that has closed.
    pub(super) fn abandon(self, coordinator: &mut Coordinator) {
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
        let job = self.remove(self.jobs.front()?.number)?;
        Some((job, std::mem::take(&mut self.listing)))
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<QueuedRead> {
        let job = self.jobs.remove(self.index_of(number)?)?;
        self.accounts -= job.accounts();
        self.early_bytes -= job.early.bytes();
        if self.jobs.is_empty() {
            self.jobs.shrink_to_fit();
        }
        Some(job)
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
        let ClientState { reads, held, .. } = self.clients.entry(from.token).or_default();
        let may_block = read.may_block();
        let writes = read.follow_up().is_some();
        let is_barrier = read.query().reads_everything();
        if !reads.push(QueuedRead::new(from.number, read, login, reads.awaited_replies)) {
            self.served.refused += 1;
            return Some(Failure::Overloaded(None));
        }
        if may_block {
            reads.last_blocking = Some(from.number);
        }
        if may_block || writes || is_barrier {
            reads.follow(from.number);
        }

        // `None` is less than any `Some`, so this also holds if no read has ever blocked.
        let none_may_block = reads.last_blocking < reads.jobs.front().map(|job| job.number);
        if writes {
            self.hold(from, HeldRequest::UnknownWrite);
        } else if none_may_block && held.is_empty() {
            self.reserve_position(from);
        } else if none_may_block {
            self.hold(from, HeldRequest::Read);
        }
        self.due_reads.push(from.token);
        None
    }

    /// Gives a queued read the next position in its connection's pipeline.
    pub(super) fn reserve_position(&mut self, from: RequestId) {
        let Some(client) = self.clients.get_mut(&from.token) else { return };
        let Some(job) = client.reads.find(from.number) else { return };
        let op = Op::Query(Arc::new(job.read.query().clone()));
        job.position = Some(self.coordinator.reserve(from.pipeline(), &op));
    }

    /// Passes the queries that are ready to the coordinator.
    pub(super) fn send_queries(&mut self, now: Time, conns: &dyn Sockets) {
        let mut tokens = std::mem::take(&mut self.due_reads);
        tokens.dedup();
        for token in tokens {
            self.take_turn(now, conns, token);
            self.send_early_queries(now, token);
        }
        self.release_gathered(now);
    }

    /// Continues the oldest read of a connection if it is ready. A read that has not begun fails
    /// with `BUSY` if its quota is used up.
    fn take_turn(&mut self, now: Time, conns: &dyn Sockets, token: usize) {
        let Some(client) = self.clients.get_mut(&token).filter(|client| client.has_due_read()) else {
            return;
        };
        let Some(job) = client.reads.jobs.front_mut() else { return };
        let from = RequestId { token, number: job.number };
        let is_first = job.began.is_none();
        let waited = now.since(*job.began.get_or_insert(now));

        if let EarlyQuery::Answered(answer, bytes) = std::mem::replace(&mut job.early, EarlyQuery::Over) {
            client.reads.early_bytes -= bytes;
            client.update_charge();
            let (op, outcome) = *answer;
            return self.handle_read_outcome(now, conns, from, &op, outcome);
        }

        // A read does not block for a client that is closing its connection or has hung up.
        let is_leaving = client.is_closing || conns.has_hung_up(token);
        let mut op =
            Op::Query(Arc::new(job.read.next_query(if is_leaving { Duration::MAX } else { waited })));
        job.login.attach_user(&mut op);
        job.is_executing = true;
        // A later query reuses the quota of the previous one, so new reads cannot make a running
        // read fail. Event streams have their own limit.
        let has_place = !is_first || client.wants_events();
        if has_place || self.queries.have_room_for(&op) && self.has_room_for_names(&op) {
            self.begin(now, OutcomeRecipient::Reader(from), op, ReplyShape::Single);
        } else {
            self.served.refused += 1;
            self.end_read(token, Err(Failure::Overloaded(None)));
            self.release_held(now, token);
        }
    }

    /// Handles the outcome of a query of a read.
    pub(super) fn handle_read_outcome(
        &mut self,
        now: Time,
        conns: &dyn Sockets,
        from @ RequestId { token, number }: RequestId,
        op: &Op,
        outcome: Outcome,
    ) {
        let Some(client) = self.clients.get_mut(&token) else { return };
        client.reads.forecast.record(&outcome);
        let Some(job) = client.reads.find(number) else { return };
        job.is_executing = false;
        if matches!(job.early, EarlyQuery::Sent(_)) {
            return self.handle_early_outcome(now, from, op, outcome);
        }

        let users = self.security.as_ref().and_then(|security| security.users().ok());
        let result = if users.is_some_and(|users| job.login.is_outdated(&users)) {
            client.begin_closing();
            let code = if client.http.is_some() { Code::NoPerm } else { Code::Err };
            Err(Failure::new(code, LoginError::Outdated))
        } else if job.read.follow_up().is_some() {
            self.due_reads.push(token);
            self.follow_up(now, from, op, outcome)
        } else {
            self.continue_read(now, conns, from, op, outcome)
        };
        if let Err(failure) = result {
            self.end_read(token, Err(failure));
            self.release_held(now, token);
        }
    }

    /// Adds the outcome of a query to the reply of the oldest read of a connection.
    fn continue_read(
        &mut self,
        now: Time,
        conns: &dyn Sockets,
        from @ RequestId { token, .. }: RequestId,
        op: &Op,
        mut outcome: Outcome,
    ) -> Result<(), Failure> {
        let client = self.clients.entry(token).or_default();
        let wants_events = client.wants_events();
        let Some(job) = client.reads.jobs.front_mut() else { return Ok(()) };
        job.login.redact(&mut outcome);
        let is_leaving = client.is_closing || conns.has_hung_up(token);
        let is_consumer = job.read.may_block() || wants_events;
        let reading = match results::of_read(op, outcome).and_then(ReadOutcome::into_reading) {
            // One new entry wakes all consumers of the journal, which may be more than a shard's
            // reader can queue. They retry.
            Err(Failure::QueryRefused(Unread::Busy(_))) if is_consumer && !is_leaving => {
                self.due_reads.push(token);
                return Ok(());
            }
            result => result?,
        };

        let Some(http) = &mut client.http else {
            self.continue_reply(token, reading);
            return Ok(());
        };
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
        Ok(())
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
                Some(page) => reading::list(&page, read.is_with_metadata),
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

    /// Fails all blocking reads that have begun, because the server is stopping.
    pub(super) fn end_blocking_reads(&mut self) {
        let is_blocked = |job: &QueuedRead| job.began.is_some() && job.read.may_block();
        let blocked =
            self.clients.iter().filter(|(_, client)| client.reads.jobs.front().is_some_and(is_blocked));
        for token in blocked.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.end_read(token, Err(own_failures::stopping()));
        }
    }

    /// Fails all queued reads, because the server stops before they could have their turns (Q2).
    pub(super) fn end_all_reads(&mut self, now: Time) {
        let queues = self.clients.iter().map(|(token, client)| (*token, client.reads.jobs.len()));
        for (token, reads) in Vec::from_iter(queues) {
            for _ in 0..reads {
                self.end_read(token, Err(own_failures::stopping()));
            }
            self.release_held(now, token);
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
    use crate::ledger::grammar::{self, Command};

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
        let map = crate::base::config::Topology::default().placement().founding_map();
        let mut questions = QueryQuotas::within(Budget::default());
        for (op, most) in [
            (&blocked, QueryQuotas::MAX_BLOCKING),
            (&prompt, Budget::default().nonblocking_queries),
            (&op("STATEMENT a/EUR"), QueryQuotas::MAX_OF_ACCOUNTS),
            (&op("LOOKUP a/EUR KEY card"), QueryQuotas::MAX_LOOKUPS),
        ] {
            for tag in 0..most as u64 {
                assert!(questions.have_room_for(op));
                questions.record_start(tag, op, &map);
            }
            assert!(!questions.have_room_for(op));
        }
        assert!(questions.have_room_for(&Op::Open) && questions.counter_for(&Op::Open).is_none());
    }

    #[test]
    fn a_connection_queues_a_limited_number_of_names() {
        let long = read(&format!("BALANCES{}", " a/EUR".repeat(1000)));
        let mut reads = ReadQueue::default();
        let job = |number| QueuedRead::new(number, long.clone(), Login::Open, 0);
        assert_eq!((0..20).filter(|number| reads.push(job(*number))).count(), 16);
        assert!(reads.is_due(0) && !reads.is_due(1));
        assert!(reads.pop().is_some() && reads.is_due(1) && reads.push(job(20)));
    }
}
