//! Queries about the history of named accounts, which may concern several shards (J4).
//!
//! If a query concerns one shard and names no point in time, that shard chooses one itself. While
//! many queries are in progress, such a query first waits for locks in a separate round (Q3).
//!
//! All other queries take at least two rounds. First, each shard reports its time. Then each shard
//! answers as of the highest of these times, and the coordinator joins the answers. A single round
//! is not enough, because an acknowledged transfer may have its stamp from a shard that is not
//! queried. A consumer that waits for the stream has an additional first round, which ends as soon
//! as the time of any shard advances.
//!
//! All rounds of a query use one map of buckets. If a shard has split since, the query starts over
//! with a newer map (G7).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bank::command::hash_of_payment;
use crate::base::config::BucketMap;
use crate::base::types::{ShardId, Time};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::TaskKind;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::{QueryRound, QueryRoundAnswer, ShardRequest};
use crate::coordinator::named::lists;
use crate::coordinator::transaction::Participants;
use crate::ledger::{Balances, Books, ListCursor, Page, Query, Reading, Selection, Stamp, Subject, Unread};

/// A query in progress, with the state of its current round.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingQuery {
    query: Arc<Query>,
    map: BucketMap,
    /// The shards that the query concerns, according to `map`.
    shards: Participants,
    round: QueryRound,
    stamp_check: StampCheck,
    /// The number of shards that were queried in this round.
    queried: usize,
    /// The number of shards that have not answered in this round.
    missing: usize,
    /// The highest shard time and the highest wall-clock time reported so far, in nanoseconds.
    time: u64,
    wall: u64,
    parts: Vec<Reading>,
}

/// The state of the check that [the stamp of a query](Query::named_stamp) belongs to this bank.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum StampCheck {
    Due,
    Searching,
    Passed,
}

impl PendingQuery {
    /// Whether the only shard of the query can choose its stamp. A stream needs one for its cursor.
    fn needs_one_round(&self) -> bool {
        let PendingQuery { query, map, shards, .. } = self;
        matches!(shards[..], [only] if !lists::skips(query, map, only))
            && query.at().is_none()
            && !matches!(**query, Query::Stream { .. })
    }

    /// Returns the round that reads the answer, with the checks that its stamps need.
    fn read_round(&self, at: Option<Stamp>) -> QueryRound {
        let query = self.query.clone();
        let needs_check = self.stamp_check == StampCheck::Due && query.named_stamp().is_some();
        match at {
            _ if needs_check => QueryRound::CheckedRead { query, at },
            Some(at) if query.cursor().is_some() => QueryRound::Resume { query, at },
            _ => QueryRound::Read { query, at },
        }
    }
}

pub(crate) type QueryResult = Result<Reading, Unread>;

/// The queries in progress, by tag. `begin` and `on_answer` return the result if the query has
/// ended.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Queries(BTreeMap<u64, PendingQuery>);

impl Queries {
    pub(crate) fn is_stream(&self, tag: u64) -> bool {
        self.0.get(&tag).is_some_and(|pending| matches!(*pending.query, Query::Stream { .. }))
    }

    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> ShardRequest {
        let PendingQuery { round, map, .. } = &self.0[&tag];
        ShardRequest::Books { request, ask: round.clone(), range_code: map.range_code(shard) }
    }

    pub(crate) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        query: Arc<Query>,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        self.begin_with(now, tag, query, StampCheck::Due, links)
    }

    fn begin_with(
        &mut self,
        now: Time,
        tag: u64,
        query: Arc<Query>,
        stamp_check: StampCheck,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let shards = shards_of_query(&query, links);
        let mut pending = PendingQuery {
            round: QueryRound::Time(query.clone()),
            query,
            map: links.map().clone(),
            shards: shards.clone(),
            stamp_check,
            queried: 0,
            missing: 0,
            time: 0,
            wall: 0,
            parts: Vec::new(),
        };
        if pending.needs_one_round()
            && links[shards[0].index()]
                .has_spare_room(ReadKind::Books { cost: Some(pending.query.cost()), may_wait: true })
        {
            pending.round = pending.read_round(None);
        } else if let Query::Stream { selection, wait_ms: wait_ms @ 1.. } = *pending.query {
            pending.round = QueryRound::Watch { from: selection.from, wait_ms };
        }
        self.begin_round(now, tag, pending, &shards, links)
    }

    /// Asks all shards for an entry with the time of `stamp`, after one of them has taken it for a
    /// stamp of another bank (L9).
    fn search_stamp(
        &mut self,
        now: Time,
        tag: u64,
        mut pending: PendingQuery,
        stamp: Stamp,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let selection = Selection::at_time(stamp.nanos());
        let query = Arc::new(Query::Stream { selection, wait_ms: 0 });
        pending.round = QueryRound::Read { query, at: Some(selection.to) };
        pending.stamp_check = StampCheck::Searching;
        pending.parts.clear();
        let shards = Participants::among(pending.map.owners());
        self.begin_round(now, tag, pending, &shards, links)
    }

    fn begin_round(
        &mut self,
        now: Time,
        tag: u64,
        mut pending: PendingQuery,
        shards: &[ShardId],
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        if shards.is_empty() {
            return Some(join(pending));
        }
        let may_wait = pending.queried == 0;
        pending.queried = shards.len();
        pending.missing = shards.len();
        let reads = !matches!(pending.round, QueryRound::Watch { .. } | QueryRound::Time(_));
        let read_kind = ReadKind::Books { cost: reads.then(|| pending.query.cost()), may_wait };
        self.0.insert(tag, pending);
        for shard in shards {
            if !links.add_read(now, tag, *shard, read_kind) {
                return self.on_answer(now, tag, Err(Unread::NoMajority(*shard)), links);
            }
        }
        None
    }

    /// Handles the answer of one shard, or the reason why there is none.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        tag: u64,
        answer: Result<QueryRoundAnswer, Unread>,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let mut pending = self.0.remove(&tag)?;
        pending.missing -= 1;
        if pending.missing > 0 && (answer.is_err() || matches!(pending.round, QueryRound::Watch { .. })) {
            links.cancel(|kind| matches!(kind, TaskKind::Read { tag: other, question: ReadKind::Books { .. } } if other == tag));
            pending.missing = 0;
        }
        match answer {
            // G7: the accounts may have left that shard. A consumer does not wait a second time.
            Err(why) if why.is_temporary() && pending.map != *links.map() => {
                if let Query::Stream { selection, .. } = *pending.query {
                    pending.query = Arc::new(Query::Stream { selection, wait_ms: 0 });
                }
                return self.begin(now, tag, pending.query, links);
            }
            Err(Unread::Copied) if let Some(stamp) = pending.query.named_stamp() => {
                return self.search_stamp(now, tag, pending, stamp, links);
            }
            Err(why) => return Some(Err(why)),
            Ok(QueryRoundAnswer::Time { time, wall }) => {
                pending.time = pending.time.max(time);
                pending.wall = pending.wall.max(wall);
            }
            Ok(QueryRoundAnswer::Reading(part)) => pending.parts.push(part),
        }
        match pending.round {
            _ if pending.missing > 0 => {
                self.0.insert(tag, pending);
                None
            }
            QueryRound::Watch { .. } => {
                let round = QueryRound::Time(pending.query.clone());
                let shards = pending.shards.clone();
                self.begin_round(now, tag, PendingQuery { round, ..pending }, &shards, links)
            }
            QueryRound::Time(_) if pending.needs_one_round() => {
                let round = pending.read_round(None);
                let shards = pending.shards.clone();
                self.begin_round(now, tag, PendingQuery { round, ..pending }, &shards, links)
            }
            QueryRound::Time(_) => self.choose_stamp(now, tag, pending, links),
            _ if pending.stamp_check == StampCheck::Searching => {
                let has_entry =
                    |part: &Reading| matches!(part, Reading::Page(page) if !page.entries.is_empty());
                match pending.parts.iter().any(has_entry) {
                    true => self.begin_with(now, tag, pending.query, StampCheck::Passed, links),
                    false => Some(Err(Unread::Copied)),
                }
            }
            QueryRound::Read { .. } | QueryRound::Resume { .. } | QueryRound::CheckedRead { .. } => {
                Some(join(pending))
            }
        }
    }

    /// Chooses the stamp at which the query is evaluated, and begins the last round. If the query
    /// names a stamp that no queried shard has reached, the other shards are asked for their times,
    /// or the query fails. A shard's time is never raised beyond a time that another shard or a
    /// clock has reached. Otherwise a mistyped year would move the time of the whole bank
    /// permanently.
    fn choose_stamp(
        &mut self,
        now: Time,
        tag: u64,
        mut pending: PendingQuery,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let end = pending.query.end();
        let is_reached = end.nanos() <= pending.time.max(pending.wall);
        if !is_reached && pending.query.at().is_some() {
            // The stamp may come from a shard whose clock is ahead.
            let owners = Vec::from_iter(pending.map.owners());
            if owners.len() > pending.queried {
                return self.begin_round(now, tag, pending, &owners, links);
            }
            return Some(Err(Unread::Future));
        }
        let at = if is_reached { end } else { Stamp::last_of(pending.time) };
        let mut shards = pending.shards.to_vec();
        shards.retain(|shard| !lists::skips(&pending.query, &pending.map, *shard));
        pending.round = pending.read_round(Some(at));
        self.begin_round(now, tag, pending, &shards, links)
    }
}

/// Returns the shards that get the first round of a query. If the bank has added clusters, a page
/// of accounts goes to all owners of buckets, because any of them may have a child at which the
/// list continues (G9).
fn shards_of_query(query: &Query, links: &ShardLinks) -> Participants {
    let map = links.map();
    let has_grown = links.len() > usize::from(map.founders());
    let skips_unlisted_shards = lists::is_of_holds(query) || query.at().is_some() && !has_grown;
    let has_account = |shard: &ShardId| {
        query.accounts().is_none_or(|accounts| {
            accounts.iter().any(|account| account.home_in(map).is_none_or(|home| home == *shard))
        })
    };
    let is_needed = |shard: &ShardId| !(skips_unlisted_shards && lists::skips(query, map, *shard));
    Participants::among(map.owners().filter(has_account).filter(is_needed))
}

/// Restricts the result of a search for one entry to the user's scope (U3).
fn restrict(query: &Query, mut page: Page) -> Reading {
    match query {
        Query::Search(Subject::Entry(_), scope) => {
            page.entries = page.entries.into_iter().filter_map(|entry| scope.view(entry)).collect();
        }
        // L8: the visible transfers alone would be reversed under a different idempotency key.
        Query::Search(Subject::Original(_), scope)
            if page.entries.iter().any(|entry| scope.view(entry.clone()).as_ref() != Some(entry)) =>
        {
            return Reading::Hidden;
        }
        _ => {}
    }
    Reading::Page(page)
}

/// Joins the parts that the shards have returned.
fn join(PendingQuery { query, map, parts, .. }: PendingQuery) -> QueryResult {
    let request_hash =
        parts.iter().find_map(|part| if let Reading::Partial(_, hash) = part { Some(*hash) } else { None });
    let mut parts = parts
        .into_iter()
        .map(|part| if let Reading::Partial(page, _) = part { Reading::Page(page) } else { part });
    Ok(match (parts.next(), &*query) {
        (Some(Reading::Page(first)), Query::Stream { .. } | Query::Search(..))
            if let Some(selection) = query.selection() =>
        {
            let settled = first.settled;
            let others =
                parts.filter_map(|part| if let Reading::Page(page) = part { Some(page) } else { None });
            let page = Page::merge([first].into_iter().chain(others).collect(), &selection, settled);
            match (restrict(&query, page), request_hash) {
                // L8: a recovery from lost disks has dropped some transfers, and a reversal of the
                // rest would get a different idempotency key.
                (Reading::Page(page), Some(hash))
                    if page.entries.iter().any(|entry| hash_of_payment(entry) != hash) =>
                {
                    Reading::Partial(page, hash)
                }
                (reading, _) => reading,
            }
        }
        // A shard answers 0 for the accounts of others, and its own part for `world`.
        (Some(Reading::Balances(Balances { at, mut balances })), _) => {
            for part in parts {
                let Reading::Balances(part) = part else { continue };
                for (sum, balance) in balances.iter_mut().zip(part.balances) {
                    *sum += balance;
                }
            }
            Reading::Balances(Balances { at, balances })
        }
        (Some(Reading::Books(Books { at, mut currencies })), _) => {
            for part in parts {
                let Reading::Books(part) = part else { continue };
                for (currency, totals) in part.currencies {
                    let sum = currencies.entry(currency).or_default();
                    sum.issued += totals.issued;
                    sum.held += totals.held;
                }
            }
            if currencies.len() > Query::MAX_CURRENCIES {
                return Err(Unread::TooManyCurrencies);
            }
            Reading::Books(Books { at, currencies })
        }
        (Some(Reading::Accounts { at, accounts, next }), _) => Reading::Accounts {
            at,
            accounts,
            next: next.or(lists::next_shard(&query, &map).map(|shard| ListCursor { shard, position: 0 })),
        },
        (first @ (Some(Reading::List(_)) | None), Query::Search(..)) => {
            let list = |part| if let Reading::List(list) = part { Some(list) } else { None };
            Reading::List(lists::join(
                &query,
                &map,
                first.into_iter().chain(parts).filter_map(list).collect(),
            ))
        }
        (Some(only), _) => only,
        // The cursor holds a shard that does not exist.
        (None, _) => Reading::Accounts { at: query.end(), accounts: Vec::new(), next: None },
    })
}
