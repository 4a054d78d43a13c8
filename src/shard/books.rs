//! Questions about the past of named accounts, as far as the core deals with them.
//!
//! A leader waits until the accounts of a question are *settled* up to the time in question: the
//! shard's time has reached it, and no lock on them has a vote at or before it. It then takes that
//! time and the end of the journal from one state, and leaves the reading to another thread (J4).

use std::sync::Arc;
use std::time::Duration;

use crate::bank::{Ledger, Rows, command};
use crate::ledger::{Account, Query, Stamp, Unread};
use crate::shard::{Piece, Shard};
use crate::two_phase::message::{Ask, Told};
use crate::types::{ClientId, Time};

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
    /// All accounts, if the question is about their balances.
    pub rows: Rows,
    /// The end of the journal, and its newest events.
    pub head: u64,
    pub tail: Vec<Piece>,
}

/// A question that waits at a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Waiting {
    ask: Ask,
    arrived: Time,
    /// The time up to which its accounts have to be settled, and whether another wait follows.
    goal: Option<(u64, bool)>,
    /// They are looked up when the shard's time has reached the goal.
    positions: Option<Vec<Option<u32>>>,
}

/// The next thing to do for a question.
pub(super) enum Step {
    Wait,
    /// Wait, but no longer than this.
    WaitUntil(Time),
    Tell(Result<Told, Unread>),
    /// The reader of the journal answers.
    Reading,
}

impl Waiting {
    pub(super) fn new(now: Time, ask: Ask) -> Waiting {
        Waiting { ask, arrived: now, goal: None, positions: None }
    }
}

/// The time up to which these accounts are settled, or all if there is no list.
fn settled(ledger: &Ledger, positions: Option<&[Option<u32>]>) -> u64 {
    let Some(positions) = positions else { return ledger.all_settled() };
    positions.iter().flatten().map(|position| ledger.settled(*position)).min().unwrap_or(ledger.time())
}

impl Shard {
    /// Takes a question as far as the state allows. Its heartbeat round is confirmed (P5).
    pub(super) fn settle_question(
        &mut self,
        now: Time,
        asker: (ClientId, u64),
        waiting: &mut Waiting,
    ) -> Step {
        let (time, wall) = (self.bank.ledger().time(), self.wall.agreed.unwrap_or_default());
        let (query, first_goal) = match &waiting.ask {
            Ask::Watch { from, wait_ms } => {
                // A client takes a longer silence for a sign of trouble.
                let until = waiting.arrived + Duration::from_millis(*wait_ms).min(self.pace.unreachable / 2);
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
        let (query, (goal, waits_again)) = (query.clone(), *waiting.goal.get_or_insert(first_goal));
        // No clock reaches such a time, and the stamps behind it would soon run out.
        if goal > time.max(Stamp::MAX_WALL_NANOS) {
            return Step::Tell(Err(Unread::Future));
        }
        if time < goal {
            self.raise_time(now, goal);
            return Step::Wait;
        }
        let positions = match waiting.positions.take().map_or_else(|| self.positions_of(&query), Ok) {
            Ok(positions) => waiting.positions.insert(positions),
            Err(unknown) => return Step::Tell(Err(unknown)),
        };
        if settled(self.bank.ledger(), query.accounts().and(Some(positions))) < goal {
            return Step::Wait;
        }
        match waiting.ask {
            Ask::Read { .. } if waits_again => {
                waiting.goal = Some((time, false));
                self.settle_question(now, asker, waiting)
            }
            Ask::Read { at, .. } => {
                let at = at.unwrap_or(Stamp::last_of(goal));
                self.begin_reading(asker, query, at, false, std::mem::take(positions));
                Step::Reading
            }
            Ask::Resume { at, .. } => {
                self.begin_reading(asker, query, at, true, std::mem::take(positions));
                Step::Reading
            }
            _ => Step::Tell(Ok(Told::Time { time, wall })),
        }
    }

    /// A shard has no part of `world` before its first account of that currency.
    fn positions_of(&self, query: &Query) -> Result<Vec<Option<u32>>, Unread> {
        let position = |account: &Account| match account.home(&self.topology.placement()) {
            Some(home) if home != self.shard => Ok(None),
            Some(_) => self
                .bank
                .ledger()
                .position(account)
                .map(Some)
                .ok_or_else(|| Unread::UnknownAccount(account.clone())),
            None => Ok(self.bank.ledger().position(account)),
        };
        query.accounts().unwrap_or_default().iter().map(position).collect()
    }

    /// Proposes a time that the wall clock or another shard has reached. The proposal may be lost,
    /// for lack of space or with a leadership.
    fn raise_time(&mut self, now: Time, time: u64) {
        let (proposed, due) = self.wall.raising;
        // One block serves all readers who wait.
        self.wall.wanted = self.wall.wanted.max(time);
        let time = self.wall.wanted;
        let is_full = self.replica.lacks_space_for_work(now);
        if (time > proposed && !is_full || due <= now) && self.leaves(now).is_none() {
            let pause = if is_full {
                self.timeouts.read() / RAISES_PER_READ_TIMEOUT
            } else {
                self.timeouts.election()
            };
            self.wall.raising = (time, now + pause);
            let mut block = Vec::new();
            command::put_raise(&mut block, time);
            self.requests.push_for_journal(block);
        }
    }

    fn begin_reading(
        &mut self,
        (client, request): (ClientId, u64),
        query: Arc<Query>,
        at: Stamp,
        checks_cursor: bool,
        positions: Vec<Option<u32>>,
    ) {
        let ledger = self.bank.ledger();
        let needs_rows = matches!(*query, Query::Books | Query::Accounts { .. });
        let rows = if needs_rows { ledger.rows().clone() } else { Rows::default() };
        let (head, tail) = (ledger.head().position, self.unwritten_events().cloned().collect());
        self.journal.0.orders.tasks.push(Task {
            client,
            request,
            query,
            at,
            checks_cursor,
            positions,
            rows,
            head,
            tail,
        });
    }
}
