//! Queries about the history of named accounts, which may concern several shards (J4).
//!
//! A statement or a look-up needs one shard, which chooses the moment itself. While many questions
//! are under way, it first waits for locks in a round of its own (Q3). All others take two rounds.
//! First, each shard tells its time. Then each one answers for the highest of these times, and the
//! coordinator joins the answers. A single round would not do, because an acknowledged transfer may
//! have its stamp from a shard that is not asked. A consumer that waits for the stream has a round
//! before these, which ends as soon as the time of any shard moves.
//!
//! All rounds of a question use one map of buckets. If a shard has split since, the question begins
//! again with a newer map (G7).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bank::command::hash_of_payment;
use crate::base::config::BucketMap;
use crate::base::config::rules::Feature;
use crate::base::types::{ShardId, Time};
use crate::ledger::{Balances, Books, ListCursor, Page, Query, Reading, Stamp, Subject, Unread};
use crate::two_phase::links::Links;
use crate::two_phase::links::link::TaskKind;
use crate::two_phase::message::{Ask, Request, Told};
use crate::two_phase::named::lists;
use crate::two_phase::reads::Question;
use crate::two_phase::transaction::Participants;

/// A question of which one round is under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct OpenQuery {
    query: Arc<Query>,
    map: BucketMap,
    /// The shards that the question concerns by that map.
    shards: Participants,
    ask: Ask,
    /// The number of shards that this round has asked, and of those that have not answered.
    asked: usize,
    missing: usize,
    /// The highest time of a shard so far, and the highest wall time.
    time: u64,
    wall: u64,
    parts: Vec<Reading>,
}

pub(crate) type QueryResult = Result<Reading, Unread>;

/// The queries in progress, by tag. Each step returns the result if it has ended the query.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Queries(BTreeMap<u64, OpenQuery>);

impl Queries {
    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> Request {
        let OpenQuery { ask, map, .. } = &self.0[&tag];
        Request::Books { request, ask: ask.clone(), range_code: map.range_code(shard) }
    }

    pub(crate) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        query: Arc<Query>,
        links: &mut Links,
    ) -> Option<QueryResult> {
        let map = links.map().clone();
        let shards = shards_of_query(&query, links);
        let ask = match *query {
            _ if has_one_account(&query) && links[shards[0].index()].has_spare_weight() => {
                Ask::Read { query: query.clone(), at: None }
            }
            Query::Stream { selection, wait_ms: wait_ms @ 1.. } => {
                Ask::Watch { from: selection.from, wait_ms }
            }
            _ => Ask::Time(query.clone()),
        };
        let open = OpenQuery {
            query,
            map,
            shards: shards.clone(),
            ask,
            asked: 0,
            missing: 0,
            time: 0,
            wall: 0,
            parts: Vec::new(),
        };
        self.begin_round(now, tag, open, &shards, links)
    }

    fn begin_round(
        &mut self,
        now: Time,
        tag: u64,
        mut open: OpenQuery,
        shards: &[ShardId],
        links: &mut Links,
    ) -> Option<QueryResult> {
        if shards.is_empty() {
            return Some(join(open));
        }
        open.asked = shards.len();
        open.missing = shards.len();
        let reads = matches!(open.ask, Ask::Read { .. } | Ask::Resume { .. });
        let question = Question::Books { cost: reads.then(|| open.query.cost()) };
        self.0.insert(tag, open);
        let shard = shards.iter().find(|shard| !links.add_read(now, tag, **shard, question))?;
        self.on_answer(now, tag, Err(Unread::NoMajority(*shard)), links)
    }

    /// Handles the answer of one shard, or the reason why there is none.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        tag: u64,
        told: Result<Told, Unread>,
        links: &mut Links,
    ) -> Option<QueryResult> {
        let mut open = self.0.remove(&tag)?;
        open.missing -= 1;
        if open.missing > 0 && (told.is_err() || matches!(open.ask, Ask::Watch { .. })) {
            links.cancel(|kind| matches!(kind, TaskKind::Read { tag: other, question: Question::Books { .. } } if other == tag));
            open.missing = 0;
        }
        match told {
            // G7: the accounts may have left that shard. A consumer does not wait a second time.
            Err(why) if why.is_temporary() && open.map != *links.map() => {
                if let Query::Stream { selection, .. } = *open.query {
                    open.query = Arc::new(Query::Stream { selection, wait_ms: 0 });
                }
                return self.begin(now, tag, open.query, links);
            }
            Err(why) => return Some(Err(why)),
            Ok(Told::Time { time, wall }) => {
                open.time = open.time.max(time);
                open.wall = open.wall.max(wall);
            }
            Ok(Told::Reading(part)) => open.parts.push(part),
        }
        match open.ask {
            _ if open.missing > 0 => {
                self.0.insert(tag, open);
                None
            }
            Ask::Watch { .. } => {
                let ask = Ask::Time(open.query.clone());
                let shards = open.shards.clone();
                self.begin_round(now, tag, OpenQuery { ask, ..open }, &shards, links)
            }
            Ask::Time(_) if has_one_account(&open.query) => {
                let ask = Ask::Read { query: open.query.clone(), at: None };
                let shards = open.shards.clone();
                self.begin_round(now, tag, OpenQuery { ask, ..open }, &shards, links)
            }
            Ask::Time(_) => self.choose_moment(now, tag, open, links),
            Ask::Read { .. } | Ask::Resume { .. } => Some(join(open)),
        }
    }

    /// Begins the last round. No shard is raised beyond a time that another one or a clock has
    /// reached, or a mistyped year would date the whole bank for good.
    fn choose_moment(
        &mut self,
        now: Time,
        tag: u64,
        mut open: OpenQuery,
        links: &mut Links,
    ) -> Option<QueryResult> {
        let end = open.query.end();
        let is_reached = end.nanos() <= open.time.max(open.wall);
        if !is_reached && open.query.at().is_some() {
            // The stamp may come from a shard whose clock is ahead.
            let (known, silent): (Vec<ShardId>, _) =
                open.map.owners().partition(|shard| links[shard.index()].level.has(Feature::NamedAccounts));
            return match silent.first() {
                _ if known.len() > open.asked => self.begin_round(now, tag, open, &known, links),
                // It has not told its level, so it has had no majority.
                Some(shard) => Some(Err(Unread::NoMajority(*shard))),
                None => Some(Err(Unread::Future)),
            };
        }
        let at = if is_reached { end } else { Stamp::last_of(open.time) };
        let mut shards = open.shards.to_vec();
        shards.retain(|shard| !lists::skips(&open.query, &open.map, *shard));
        let query = open.query.clone();
        open.ask = match query.cursor().is_some()
            && shards.iter().all(|shard| links[shard.index()].level.has(Feature::ResumedStreams))
        {
            true => Ask::Resume { query, at },
            false => Ask::Read { query, at: Some(at) },
        };
        self.begin_round(now, tag, open, &shards, links)
    }
}

/// The shards that get the first round of a question. With added clusters, a page of accounts asks
/// all of them, because any one may have a child at which the list continues (G9).
pub(crate) fn shards_of_query(query: &Query, links: &Links) -> Participants {
    let map = links.map();
    let has_grown = links.len() > usize::from(map.founders());
    let asks_few = lists::is_of_holds(query) || query.at().is_some() && !has_grown;
    let has_account = |shard: &ShardId| {
        query.accounts().is_none_or(|accounts| {
            accounts.iter().any(|account| account.home_in(map).is_none_or(|home| home == *shard))
        })
    };
    let is_needed = |shard: &ShardId| !(asks_few && lists::skips(query, map, *shard));
    Participants::among(map.owners().filter(has_account).filter(is_needed))
}

/// Applies the scope of a search for one entry (U3).
fn restrict(query: &Query, mut page: Page) -> Reading {
    match query {
        Query::Search(Subject::Entry(_), scope) => {
            page.entries = page.entries.into_iter().filter_map(|entry| scope.view(entry)).collect();
        }
        // L8: the visible transfers alone would be reversed under another key.
        Query::Search(Subject::Original(_), scope)
            if page.entries.iter().any(|entry| scope.view(entry.clone()).as_ref() != Some(entry)) =>
        {
            return Reading::Hidden;
        }
        _ => {}
    }
    Reading::Page(page)
}

fn has_one_account(query: &Query) -> bool {
    matches!(query, Query::Statement { .. } | Query::Lookup { .. })
}

/// Joins the parts that the shards have given.
fn join(OpenQuery { query, map, parts, .. }: OpenQuery) -> QueryResult {
    let whole_hash =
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
            match (restrict(&query, page), whole_hash) {
                // L8: a recovery has lost some transfers, and the rest would get another key.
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
        // The listing is at a shard that the bank does not have.
        (None, _) => Reading::Accounts { at: query.end(), accounts: Vec::new(), next: None },
    })
}
