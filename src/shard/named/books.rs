//! Questions about the past of named accounts, as far as the core deals with them.
//!
//! A leader waits until the accounts of a question are *settled* up to the time in question: the
//! shard's time has reached it, and no lock on them has a vote at or before it. It then takes that
//! time and the end of the journal from one state, and leaves the reading to another thread (J4).

use std::sync::Arc;
use std::time::Duration;

use crate::bank::command;
use crate::bank::named::{Ledger, OpenHolds, Rows};
use crate::base::config::BucketMap;
use crate::base::types::{ClientId, Time};
use crate::ledger::{Account, Query, Stamp, Subject, Unread};
use crate::shard::Piece;
use crate::shard::named::journal::JournalState;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::reads::ReadView;
use crate::two_phase::message::{Ask, Told};

/// How often a shard with full disks raises its time.
const RAISES_PER_READ_TIMEOUT: u32 = 5;

/// A question whose answer is final, and is in the journal.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub client: ClientId,
    pub request: u64,
    pub query: Arc<Query>,
    /// The accounts of the question are settled up to this stamp.
    pub at: Stamp,
    /// See [`Ask::Resume`].
    pub checks_cursor: bool,
    /// The position of each of them, unless it is in another shard.
    pub positions: Vec<Option<u32>>,
    /// All accounts, if the question goes through them or their reservations.
    pub rows: Rows,
    pub holds: OpenHolds,
    /// The cuts in the journal.
    pub map: BucketMap,
    /// The end of the journal, and its newest events.
    pub head: u64,
    pub tail: Vec<Piece>,
}

/// A question that waits at a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BooksQuery {
    ask: Ask,
    arrived: Time,
    /// The time up to which its accounts have to be settled, and whether another wait follows.
    goal: Option<(u64, bool)>,
    /// They are looked up when the shard's time has reached the goal.
    positions: Option<Vec<Option<u32>>>,
}

/// The next thing to do for a question.
pub(crate) enum Step {
    Wait,
    /// Wait, but no longer than this.
    WaitUntil(Time),
    /// Wait, and propose to raise the shard's time to this one.
    RaiseTime(u64),
    Tell(Result<Told, Unread>),
    /// The reader of the journal answers.
    Reading,
}

impl BooksQuery {
    pub(crate) fn new(now: Time, ask: Ask) -> BooksQuery {
        BooksQuery { ask, arrived: now, goal: None, positions: None }
    }

    /// Takes a question as far as the state allows. Its heartbeat round is confirmed (P5).
    pub(crate) fn advance(
        &mut self,
        now: Time,
        (client, request): (ClientId, u64),
        view: &ReadView<'_>,
        journal: &mut JournalState,
    ) -> Step {
        let ledger = view.bank.ledger();
        let time = ledger.time();
        let wall = view.wall_time.unwrap_or_default();
        let (query, first_goal) = match &self.ask {
            Ask::Watch { from, wait_ms } => {
                // A client takes a longer silence for a sign of trouble.
                let until =
                    self.arrived + Duration::from_millis(*wait_ms).min(view.settings.pace.unreachable / 2);
                let is_over = Stamp::last_of(time) >= *from || until <= now;
                return if is_over {
                    Step::Tell(Ok(Told::Time { time, wall }))
                } else {
                    Step::WaitUntil(until)
                };
            }
            // Every acknowledged transaction of these accounts has voted by now. Once its outcome
            // is applied, the shard's time has reached its stamp.
            Ask::Time(query) => (query, (time.min(query.end().nanos()), false)),
            Ask::Read { query, at: Some(at) } | Ask::Resume { query, at } => (query, (at.nanos(), false)),
            Ask::Read { query, .. } if query.end().nanos() <= time.max(wall) => {
                (query, (query.end().nanos(), false))
            }
            // The first wait raises the time in the same way, and the second one settles that time.
            Ask::Read { query, .. } => (query, (time, true)),
        };
        let query = query.clone();
        let (goal, waits_again) = *self.goal.get_or_insert(first_goal);
        // No clock reaches such a time, and the stamps behind it would soon run out.
        if goal > time.max(Stamp::MAX_WALL_NANOS) {
            return Step::Tell(Err(Unread::Future));
        }
        if time < goal {
            return Step::RaiseTime(goal);
        }
        let positions = match self.positions.take().map_or_else(|| positions_of(&query, ledger), Ok) {
            Ok(positions) => self.positions.insert(positions),
            Err(unknown) => return Step::Tell(Err(unknown)),
        };
        if settled(ledger, query.accounts().and(Some(positions))) < goal {
            return Step::Wait;
        }
        let (at, checks_cursor) = match self.ask {
            Ask::Read { .. } if waits_again => {
                self.goal = Some((time, false));
                return self.advance(now, (client, request), view, journal);
            }
            Ask::Read { at, .. } => (at.unwrap_or(Stamp::last_of(goal)), false),
            Ask::Resume { at, .. } => (at, true),
            _ => return Step::Tell(Ok(Told::Time { time, wall })),
        };
        let positions = std::mem::take(positions);
        let (rows, holds) = match *query {
            Query::Search(Subject::Holds { .. }, _) => (ledger.rows().clone(), ledger.open_holds()),
            Query::Books
            | Query::Accounts { .. }
            | Query::Search(Subject::Accounts { .. } | Subject::Books(_) | Subject::Sum(_), _) => {
                (ledger.rows().clone(), OpenHolds::default())
            }
            _ => Default::default(),
        };
        let map = ledger.map().clone();
        let head = ledger.head().position;
        let tail = journal.unwritten_events().cloned().collect();
        journal.read(Task {
            client,
            request,
            query,
            at,
            checks_cursor,
            positions,
            rows,
            holds,
            map,
            head,
            tail,
        });
        Step::Reading
    }
}

/// The time up to which these accounts are settled, or all if there is no list.
fn settled(ledger: &Ledger, positions: Option<&[Option<u32>]>) -> u64 {
    let Some(positions) = positions else { return ledger.all_settled() };
    positions.iter().flatten().map(|position| ledger.settled(*position)).min().unwrap_or(ledger.time())
}

/// A shard has no part of `world` before its first account of that currency.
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
    /// The last time that was proposed.
    proposed: u64,
    /// When that proposal may be repeated.
    retry_at: Time,
}

impl TimeRaises {
    /// Proposes a time that the wall clock or another shard has reached. The proposal may be lost,
    /// for lack of space or with a leadership.
    pub(crate) fn propose(&mut self, now: Time, time: u64, view: &ReadView<'_>, queue: &mut ProposalQueue) {
        // One block serves all readers who wait.
        self.wanted = self.wanted.max(time);
        let time = self.wanted;
        let is_full = view.replica.lacks_space_for_work(now);
        if (time > self.proposed && !is_full || self.retry_at <= now) && !view.is_stepping_down {
            let pause = if is_full {
                view.settings.timeouts.read() / RAISES_PER_READ_TIMEOUT
            } else {
                view.settings.timeouts.election()
            };
            self.proposed = time;
            self.retry_at = now + pause;
            let mut block = Vec::new();
            command::put_raise(&mut block, time);
            queue.push_upkeep(block);
        }
    }
}
