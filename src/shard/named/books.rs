//! The core's part in answering queries about the history of named accounts.
//!
//! A leader waits until the accounts of a query are *settled* up to the requested time: the shard's
//! time has reached that time, and no lock on the accounts has a vote at or before it. The leader
//! then takes that time and the end of the journal from the same state, and leaves the reading of
//! the journal to another thread (J4).

use std::sync::Arc;
use std::time::Duration;

use crate::bank::command;
use crate::bank::named::{AccountRows, Ledger, MetadataTable, OpenHolds};
use crate::base::config::BucketMap;
use crate::base::types::{ClientId, Time};
use crate::coordinator::message::{QueryRound, QueryRoundAnswer};
use crate::ledger::{Account, List, Query, Stamp, Subject, Unread};
use crate::shard::EventChunk;
use crate::shard::named::journal::JournalState;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::reads::ReadView;

/// The maximum number of times per read timeout that a shard with full disks raises its time.
const RAISES_PER_READ_TIMEOUT: u32 = 5;

/// A query for the journal's reader thread. The journal already has every event that the answer
/// depends on.
#[derive(Clone, Debug)]
pub(crate) struct JournalReadTask {
    pub client: ClientId,
    pub request: u64,
    pub query: Arc<Query>,
    /// The accounts of the query are settled up to this stamp.
    pub at: Stamp,
    /// See [`QueryRound::Resume`].
    pub checks_cursor: bool,
    /// See [`QueryRound::CheckedRead`].
    pub checked_stamp: Option<Stamp>,
    /// The index of each account of the query in the ledger's table of accounts, or `None` if this
    /// shard does not have the account. These are not positions in the journal.
    pub positions: Vec<Option<u32>>,
    /// All accounts, if the query searches them or scans their reservations. Otherwise empty.
    pub rows: AccountRows,
    /// The open reservations, if the query searches them. Otherwise empty.
    pub holds: OpenHolds,
    pub metadata: MetadataTable,
    /// The cuts in the journal, at each of which a split moved buckets to another shard.
    pub map: BucketMap,
    /// The position of the end of the journal.
    pub head: u64,
    /// The newest events, which may not be in a file yet.
    pub tail: Vec<EventChunk>,
}

/// A query about the history of named accounts that waits at a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HistoryQuery {
    ask: QueryRound,
    arrived: Time,
    /// The time up to which the query's accounts have to be settled, and whether a second wait
    /// follows that one.
    goal: Option<(u64, bool)>,
    /// The indexes of the query's accounts in the ledger's table. They are looked up when the
    /// shard's time has reached the goal.
    positions: Option<Vec<Option<u32>>>,
}

/// The next thing to do for a query.
pub(crate) enum HistoryQueryStep {
    Wait,
    /// Wait, but at most until this time.
    WaitUntil(Time),
    /// Wait, and propose to raise the shard's time to this value.
    RaiseTime(u64),
    /// Send this response.
    Respond(Result<QueryRoundAnswer, Unread>),
    /// The query was passed to the journal's reader thread, which sends the response.
    Reading,
}

impl HistoryQuery {
    pub(crate) fn new(now: Time, ask: QueryRound) -> HistoryQuery {
        HistoryQuery { ask, arrived: now, goal: None, positions: None }
    }

    /// The query, if this round has to find out what the present is without the help of all shards.
    /// The highest time of all shards already covers every stamp that a client has seen (L12).
    pub(crate) fn of_present(&self) -> Option<&Query> {
        match &self.ask {
            QueryRound::Time(query) if query.accounts().is_some() => Some(query),
            QueryRound::Read { query, at: None } | QueryRound::CheckedRead { query, at: None } => Some(query),
            _ => None,
        }
    }

    /// Advances the query as far as the state allows. The heartbeat round of the query must be
    /// confirmed (P5).
    pub(crate) fn advance(
        &mut self,
        now: Time,
        client: ClientId,
        request: u64,
        view: &ReadView<'_>,
        journal: &mut JournalState,
    ) -> HistoryQueryStep {
        let ledger = view.bank.ledger();
        let time = ledger.time();
        let wall = view.wall_time.unwrap_or_default();
        let (query, first_goal) = match &self.ask {
            QueryRound::Watch { from, wait_ms } => {
                // A client treats a longer silence as a failure.
                let until = self.arrived
                    + Duration::from_millis(*wait_ms).min(view.settings.shared_timeouts.unreachable / 2);
                let is_over = Stamp::last_of(time) >= *from || until <= now;
                return if is_over {
                    HistoryQueryStep::Respond(Ok(QueryRoundAnswer::Time { time, wall }))
                } else {
                    HistoryQueryStep::WaitUntil(until)
                };
            }
            // Every acknowledged transaction of these accounts already has this shard's vote. Once
            // its outcome is applied, the shard's time has reached its stamp.
            QueryRound::Time(query) => (query, (time.min(query.end().nanos()), false)),
            QueryRound::Resume { query, at } => (query, (at.nanos(), false)),
            QueryRound::Read { query, at } | QueryRound::CheckedRead { query, at } => match at {
                Some(at) => (query, (at.nanos(), false)),
                None if query.end().nanos() <= time.max(wall) => (query, (query.end().nanos(), false)),
                // The first wait raises the shard's time as for `QueryRound::Time`, and the second
                // wait lasts until that time is settled.
                None => (query, (time, true)),
            },
        };
        let query = query.clone();
        let (goal, waits_again) = *self.goal.get_or_insert(first_goal);
        // No clock reaches such a time, and the stamps after it would soon run out.
        if goal > time.max(Stamp::MAX_WALL_NANOS) {
            return HistoryQueryStep::Respond(Err(Unread::Future));
        }
        if time < goal {
            return HistoryQueryStep::RaiseTime(goal);
        }
        let positions = match &mut self.positions {
            Some(positions) => positions,
            None => match positions_of(&query, ledger) {
                Ok(positions) => self.positions.insert(positions),
                Err(unknown) => return HistoryQueryStep::Respond(Err(unknown)),
            },
        };
        if settled(ledger, query.accounts().and(Some(positions))) < goal {
            return HistoryQueryStep::Wait;
        }
        let (at, checks_cursor, checked_stamp) = match self.ask {
            _ if waits_again => {
                self.goal = Some((time, false));
                return self.advance(now, client, request, view, journal);
            }
            QueryRound::Read { at, .. } => (at, false, None),
            QueryRound::Resume { at, .. } => (Some(at), true, None),
            QueryRound::CheckedRead { at, .. } => (at, query.cursor().is_some(), query.named_stamp()),
            _ => return HistoryQueryStep::Respond(Ok(QueryRoundAnswer::Time { time, wall })),
        };
        let positions = std::mem::take(positions);
        let (rows, holds) = tables_for(&query, &positions, ledger);
        let map = ledger.map().clone();
        let head = ledger.head().position;
        let tail = journal.unwritten_events().cloned().collect();
        journal.read(JournalReadTask {
            client,
            request,
            query,
            at: at.unwrap_or(Stamp::last_of(goal)),
            checks_cursor,
            checked_stamp,
            positions,
            rows,
            holds,
            metadata: ledger.metadata().clone(),
            map,
            head,
            tail,
        });
        HistoryQueryStep::Reading
    }
}

/// Returns the parts of the state from which the reader answers `query`, beside the journal.
fn tables_for(query: &Query, positions: &[Option<u32>], ledger: &Ledger) -> (AccountRows, OpenHolds) {
    match query {
        Query::Search(Subject::Holds { cursor, count }, scope) => match (cursor.indexed_payer(), positions) {
            (None, _) => (ledger.rows().clone(), ledger.open_holds()),
            (Some(payer), [Some(position)]) if scope.covers(payer) => {
                // One more than a page shows where the next page begins.
                let count = List::MAX_ITEMS.min(*count) + 1;
                let first = cursor.next.item.unwrap_or(0);
                (AccountRows::default(), ledger.open_holds_of(*position, first, count))
            }
            _ => Default::default(),
        },
        Query::Books
        | Query::Accounts { .. }
        | Query::Search(Subject::Accounts { .. } | Subject::Books(_) | Subject::Sum(_), _) => {
            (ledger.rows().clone(), OpenHolds::default())
        }
        _ => Default::default(),
    }
}

/// Returns the time up to which the accounts at `positions` are settled, or all accounts if
/// `positions` is `None`.
fn settled(ledger: &Ledger, positions: Option<&[Option<u32>]>) -> u64 {
    let Some(positions) = positions else { return ledger.all_settled() };
    positions.iter().flatten().map(|position| ledger.settled(*position)).min().unwrap_or(ledger.time())
}

/// Looks up the index of each of the query's accounts in the ledger's table. It is `None` for an
/// account of another shard, and for `world` while this shard has no account of that currency.
fn positions_of(query: &Query, ledger: &Ledger) -> Result<Vec<Option<u32>>, Unread> {
    let position = |account: &Account| match account.is_world() {
        false if !ledger.owns(account.as_bytes()) => Ok(None),
        false => ledger.position(account).map(Some).ok_or_else(|| Unread::UnknownAccount(account.clone())),
        true => Ok(ledger.position(account)),
    };
    query.accounts().unwrap_or_default().iter().map(position).collect()
}

/// A server's proposals to raise the shard's time for queries that wait for it.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct TimeRaises {
    /// The highest time that a query has waited for.
    wanted: u64,
    /// The last time value that was proposed.
    proposed: u64,
    /// The earliest time at which that proposal is retried.
    retry_at: Time,
}

impl TimeRaises {
    /// Proposes to raise the shard's time to `time`, which the wall clock or another shard has
    /// reached. The proposal may be lost to a full disk or a change of leadership.
    pub(crate) fn propose(&mut self, now: Time, time: u64, view: &ReadView<'_>, queue: &mut ProposalQueue) {
        // One block serves all waiting queries.
        self.wanted = self.wanted.max(time);
        let time = self.wanted;

        // After an election, every read may need a raise (L12). That ends within one window of
        // slots, so these raises take little space, and a pause would only prolong it.
        let is_throttled = view.replica.lacks_space_for_work(now) && !view.replica.may_have_unseen_votes();
        let is_due = (time > self.proposed && !is_throttled) || self.retry_at <= now;
        if is_due && !view.is_stepping_down {
            let retry_interval = if is_throttled {
                view.settings.timeouts.read() / RAISES_PER_READ_TIMEOUT
            } else {
                view.settings.timeouts.election()
            };
            self.proposed = time;
            self.retry_at = now + retry_interval;
            let mut block = Vec::new();
            command::put_raise(&mut block, time);
            queue.push_upkeep(block);
        }
    }
}
