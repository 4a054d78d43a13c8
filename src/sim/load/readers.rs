//! Clients that query the past of named accounts, and a consumer that follows the journal's stream
//! through changing coordinators. At the end of a run, all of them must get answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::base::types::{NodeId, Reason, ShardId};
use crate::coordinator::{Op, Outcome, ReadOutcome, WriteOutcome};
use crate::ledger::AccountCursor;
use crate::ledger::{
    Account, Filter, ListCursor, Query, Reading, Request, Selection, Stamp, Subject, Unread,
};
use crate::sim::chaos::Simulation;
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::faults::wall_clocks::YEAR_NANOS;
use crate::sim::load::metadata;
use crate::sim::world::World;

/// The number of old requests that are retried at the end of a run.
const FINAL_RETRIES: usize = 4;

/// Identifies a submitted query by its coordinator and its tag.
pub(crate) type Ticket = (u32, u64);

/// The readers that send a further query after each answer.
#[derive(Default)]
pub(crate) struct Readers {
    /// The consumer's latest query.
    consumer: Option<Ticket>,
    /// The last stamp that the consumer has seen.
    cursor: Option<Stamp>,
    /// The latest query of a reader that pages through a statement or through all accounts.
    pager: Option<Ticket>,
}

/// Returns the query for the page after `reading`, if there may be one.
fn next_page(query: &Query, reading: &Reading) -> Option<Query> {
    match (query, reading) {
        (Query::Statement { account, selection }, Reading::Page(page)) => {
            if page.entries.len() != selection.count {
                return None;
            }
            let last = page.entries.last()?.stamp;
            let rest =
                if selection.is_reversed { selection.to(last.previous()) } else { selection.after(last) };
            Some(Query::Statement { account: account.clone(), selection: rest })
        }
        (_, Reading::Accounts { at, next, .. }) => Some(Query::Accounts { first: (*next)?, at: Some(*at) }),
        _ => None,
    }
}

impl World {
    /// Checks the answer to a query, and counts it for the coverage.
    pub(crate) fn check_reading(&mut self, query: &Query, outcome: &Outcome) {
        let answer = match outcome {
            Outcome::Read(ReadOutcome::Query(answer)) if matches!(**answer, Ok(Reading::List(_))) => return,
            Outcome::Read(ReadOutcome::Query(answer)) => answer.as_ref(),
            other => panic!("J4: {other:?} is no answer to {query:?}"),
        };
        if let Ok(reading) = answer {
            self.checker.check_settled(query, reading);
        }
        let is_before_cut =
            query.at().zip(self.checker.map().cuts().last()).is_some_and(|(at, cut)| at.nanos() < cut.nanos);
        self.coverage.see_if(is_before_cut && answer.is_ok(), Seen::ReadMomentBeforeCut);
        self.coverage.see(match (query, answer) {
            (_, Ok(Reading::Page(page))) if page.entries.is_empty() => return,
            (Query::Statement { .. }, Ok(_)) => Seen::StatementRead,
            (Query::Lookup { .. }, Ok(_)) => Seen::KeyLookedUp,
            (Query::Stream { .. }, Ok(_)) => Seen::StreamRead,
            (Query::Search(..), Ok(_)) => Seen::SearchQueryAnswered,
            (Query::Balances { .. }, Ok(_)) => Seen::BalancesRead,
            (Query::Books, Ok(_)) => Seen::BooksRead,
            (Query::Accounts { .. }, Ok(_)) => Seen::AccountsListed,
            (_, Err(Unread::Future)) => Seen::QueryRefusedFuture,
            (_, Err(Unread::NoMajority(_))) => Seen::QueryRefusedNoMajority,
            (_, Err(Unread::Unsettled(_))) => Seen::QueryRefusedUnsettled,
            (_, Err(Unread::Incomplete(_))) => Seen::QueryRefusedIncomplete,
            (_, Err(_)) => return,
        });
    }

    /// Sometimes lets a client query an account as soon as its payment is acknowledged. The shards
    /// may not have the outcome yet.
    pub(crate) fn read_back(&mut self, client: u32, request: &Request) {
        let Some(last) = request.transfers.last() else { return };
        if !self.reads_back || !self.rng.one_in(3) {
            return;
        }
        let account = if self.rng.one_in(2) { last.from.clone() } else { last.to.clone() };
        let query = match account.is_world() || self.rng.one_in(2) {
            true => Query::Balances { accounts: vec![account], at: None },
            false => Query::Statement { account, selection: Selection::ALL.reversed().count(3) },
        };
        self.submit_query(client, query);
    }

    pub(crate) fn submit_query(&mut self, client: u32, query: Query) -> Ticket {
        (client, self.submit(client, Op::Query(Arc::new(query))))
    }

    /// Whether a query is unanswered, and its coordinator is neither dead nor suspended.
    pub(crate) fn awaits_answer(&self, (client, tag): Ticket) -> bool {
        self.clients
            .get(&client)
            .is_some_and(|client| !client.paused && !client.submissions[&tag].is_answered())
    }

    pub(crate) fn reading(&self, (client, tag): Ticket) -> Option<(&Query, &Reading)> {
        let submission = &self.clients.get(&client)?.submissions[&tag];
        let (Op::Query(query), Outcome::Read(ReadOutcome::Query(answer))) =
            (&submission.op, submission.outcomes.last()?)
        else {
            return None;
        };
        Some((query, answer.as_ref().as_ref().ok()?))
    }
}

impl Simulation {
    /// Submits a query of a random kind, about `account` if the query needs one.
    pub(crate) fn submit_random_query(&mut self, client: u32, account: Account) {
        let query = match self.below(20) {
            4 => {
                let reference =
                    if self.world.rng.one_in(4) { self.ledger.reference().into() } else { String::new() };
                let pairs = metadata::pairs(self.below(72));
                Subject::Entries { reference, pairs, selection: self.any_selection() }.into()
            }
            5 | 14 => {
                let mut cursor =
                    AccountCursor { pairs: metadata::pairs(self.below(72)), ..AccountCursor::default() };
                cursor.filter.at = self.perhaps_stamp();
                cursor.next.shard =
                    ShardId(1 + self.below(self.world.options.topology.clusters.into()) as u16);
                Subject::Accounts { cursor, count: Query::MAX_ACCOUNTS }.into()
            }
            0..6 => Query::Statement { account, selection: self.any_selection() },
            6 => Subject::reference(self.ledger.reference(), self.any_selection()).into(),
            7..10 => Query::Stream { selection: self.any_selection(), wait_ms: 0 },
            10 => Subject::Books(Filter { at: self.perhaps_stamp(), ..Filter::default() }).into(),
            11..15 => {
                let others = (0..self.below(3)).map(|_| self.any_named(account.currency()));
                let mut accounts: Vec<Account> = others.collect();
                accounts.push(if self.world.rng.one_in(5) { account.world() } else { account });
                Query::Balances { accounts, at: self.perhaps_stamp() }
            }
            15..18 => {
                let Some(request) = self.earlier_request() else { return };
                let Some(key) = request.own_key() else { return };
                Query::Lookup { account: request.account.clone(), key: key.into() }
            }
            18 => Query::Books,
            _ => Query::Accounts { first: ListCursor::FIRST, at: self.perhaps_stamp() },
        };
        let has_pages = matches!(query, Query::Statement { .. } | Query::Accounts { .. });
        let ticket = self.world.submit_query(client, query);
        if has_pages && self.readers.pager.is_none() {
            self.readers.pager = Some(ticket);
        }
    }

    /// In half of the calls, returns a random stamp: at or near the stamp of an event or a cut, or
    /// near the time on a server's clock.
    fn perhaps_stamp(&mut self) -> Option<Stamp> {
        let count = self.world.checker.events.len() as u64;
        if count == 0 || self.world.rng.one_in(2) {
            return None;
        }
        if let Some(cut) = self.world.checker.map().cuts().last().copied()
            && self.world.rng.one_in(4)
        {
            return Some(Stamp::new(cut.nanos - 1 + self.below(3), ShardId(self.below(6) as u16)));
        }
        let back = if self.world.rng.one_in(2) { self.below(count.min(4)) } else { self.below(count) };
        let stamp = self.world.checker.events[(count - 1 - back) as usize].stamp;
        let server = self.any_server();
        Some(match self.below(12) {
            0 => stamp.previous(),
            1 => stamp.next(),
            2 => Stamp::new(stamp.nanos(), ShardId(0)),
            3 => Stamp::last_of(stamp.nanos() + self.below(50_000_000)),
            4 | 5 => Stamp::last_of(self.world.wall_time(server)? - self.below(50_000_000)),
            6 => Stamp::last_of(stamp.nanos() + YEAR_NANOS),
            _ => stamp,
        })
    }

    fn any_selection(&mut self) -> Selection {
        let one = self.perhaps_stamp();
        let other = self.perhaps_stamp();
        let (from, to) = if one.zip(other).is_some_and(|(a, b)| a > b) { (other, one) } else { (one, other) };
        let count = if self.world.rng.one_in(4) { usize::MAX } else { self.below(8) as usize };
        let all = Selection::ALL.from(from.unwrap_or(Stamp::ZERO)).to(to.unwrap_or(Stamp::MAX)).count(count);
        if self.world.rng.one_in(2) { all.reversed() } else { all }
    }

    /// Lets the consumer and the paging reader send their next queries to a random coordinator.
    pub(crate) fn continue_reading(&mut self) {
        if self.plan.swarm.queries == 0 || !self.chance(self.plan.swarm.queries) {
            return;
        }
        let Some(client) = self.any_client().filter(|id| !self.world.clients[id].paused) else { return };
        if let Some(ticket) = self.readers.pager.take_if(|ticket| !self.world.awaits_answer(*ticket)) {
            let next = self.world.reading(ticket).and_then(|(query, reading)| next_page(query, reading));
            self.readers.pager = next.map(|query| self.world.submit_query(client, query));
        }
        if self.readers.consumer.is_some_and(|ticket| self.world.awaits_answer(ticket)) {
            return;
        }
        if let Some(ticket) = self.readers.consumer
            && let Some((_, Reading::Page(page))) = self.world.reading(ticket)
            && let Some(last) = page.entries.last()
        {
            self.readers.cursor = Some(last.stamp);
            self.world.coverage.see_if(ticket.0 != client, Seen::ConsumerChangedCoordinator);
        }
        let selection = self.unconsumed().count(1 + self.below(20) as usize);
        let query = Query::Stream { selection, wait_ms: self.below(1_000) };
        self.readers.consumer = Some(self.world.submit_query(client, query));
    }

    fn unconsumed(&self) -> Selection {
        self.readers.cursor.map_or(Selection::ALL, |last| Selection::ALL.after(last))
    }

    /// Checks that every server gets its complete journal and a sufficient index (J2), and that the
    /// bank then finds old keys and answers queries. Excuses a cluster in which faults have
    /// destroyed a part of the journal.
    pub(crate) fn finish_journals(&mut self) {
        let roster = self.world.roster();
        if self.world.checker.events.is_empty() {
            return;
        }
        let complete: Vec<ShardId> =
            roster.shards().filter(|shard| self.world.has_every_part(*shard)).collect();
        let servers = complete.iter().flat_map(|shard| roster.servers_of(*shard));
        let servers: Vec<NodeId> = servers.filter(|id| self.world.servers[id].is_up()).collect();
        // The files are so small that every round of their verification is as quick as the first.
        let files = servers.iter().map(|id| self.world.journal_file_count(*id)).max().unwrap_or_default();
        let end = self.world.now + bounds::HEALING + bounds::VERIFICATION_PER_FILE * files as u32;
        while let Some(work) = servers.iter().find_map(|id| self.world.unfinished_journal(*id)) {
            assert!(self.world.now < end, "long after healing: {work}");
            self.pass_time(250_000);
        }
        for id in &servers {
            self.world.check_seals(*id);
        }
        // A shard that has lost a part of its journal cannot answer every query.
        if complete.len() == roster.shards().count() {
            self.read_everything();
        }
    }

    /// Retries some old requests, reads every statement, the books and the rest of the stream, and
    /// then checks that an idle consumer causes no writes.
    fn read_everything(&mut self) {
        let Some(client) = self.any_client() else { return };
        for _ in 0..FINAL_RETRIES {
            let Some(request) = self.applied_request() else { continue };
            self.retry_until_success("J3", client, |_| Op::ledger(request.clone().memo("")));
        }
        let accounts = self.world.checker.named_accounts().into_keys().map(|(_, account)| account);
        let accounts: BTreeSet<Account> = accounts.filter(|account| !account.is_world()).collect();
        let statements =
            accounts.into_iter().map(|account| Query::Statement { account, selection: Selection::ALL });
        let stream = Query::Stream { selection: self.unconsumed(), wait_ms: 0 };
        for query in statements.chain([Query::Books, stream]).map(Arc::new) {
            self.retry_until_success("J4", client, |_| Op::Query(query.clone()));
        }
        self.check_idle(client);
    }

    /// Checks that a consumer that has read everything causes no write in any shard (J4).
    fn check_idle(&mut self, client: u32) {
        let counts = |run: &Simulation| (run.world.checker.events.len(), run.world.checker.raises);
        let last = self.world.checker.events.iter().map(|event| event.stamp).max().unwrap_or(Stamp::ZERO);
        let query = Arc::new(Query::Stream { selection: Selection::ALL.after(last), wait_ms: 100 });
        let (events, _) = counts(self);
        // The first query raises all shards to the same time.
        self.retry_until_success("J4", client, |_| Op::Query(query.clone()));
        let (_, raises) = counts(self);
        self.retry_until_success("J4", client, |_| Op::Query(query.clone()));
        let is_idle = counts(self).0 == events;
        assert!(!is_idle || counts(self).1 == raises, "J4: a consumer raises the time of an idle bank");
    }

    /// Retries an operation until it succeeds or finds no free session, because its first attempts
    /// may come across damage. Panics with the number `rule` after a timeout.
    fn retry_until_success(&mut self, rule: &str, client: u32, mut op: impl FnMut(&mut Simulation) -> Op) {
        let end = self.world.now + bounds::HEALING;
        loop {
            let op = op(self);
            match self.submit_and_wait(client, op.clone()).last() {
                Some(Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))) => return,
                Some(Outcome::Read(ReadOutcome::Query(answer))) if answer.is_ok() => return,
                // The bank may have no session left for this client.
                Some(Outcome::Write(WriteOutcome::Aborted(Reason::NoSession))) => return,
                last => assert!(self.world.now < end, "{rule}: {op:?} gets {last:?} in a healthy world"),
            }
            self.pass_time(200_000);
        }
    }
}
