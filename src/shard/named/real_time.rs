//! Makes the order of stamps agree with real time (L12).
//!
//! Every stamp is a time that some clock has shown by the moment at which its slot is proposed. The
//! configured offset later, all clocks have passed it. A leader decides the slot only then, so
//! whatever a client sends after it has seen the stamp gets a higher one. This is the *commit wait*
//! of J. Corbett et al., "Spanner: Google's Globally-Distributed Database" (OSDI 2012). Here the
//! wait is a fixed duration on the monotonic clock, so no wrong wall clock can prolong it.
//!
//! A slot that is still open may have lower stamps than a transaction that another shard has
//! answered. A read therefore waits for the open slots that may change its accounts. It cannot wait
//! for a slot that only the previous leader has accepted, although a later leader may decide it.
//! While such slots are possible, a read raises the shard's time, so that their stamps follow it.

use std::slice;
use std::time::Duration;

use crate::bank::command::{self, Command, LedgerEntry};
use crate::base::types::{Slot, Time, Value};
use crate::ledger::Account;
use crate::shard::Shard;
use crate::shard::leadership::rule_upgrade::is_established;
use crate::shard::reads::{LeaderQuery, ReadView};

/// The bytes of open slots that a read searches for its accounts, over all of these. Beyond that,
/// it assumes that they occur.
const MAX_SEARCHED_BYTES: usize = 16 * 1024;
const SHORTEST_TTL_NANOS: u64 = 1_000_000_000;

/// The state that a leader must have reached before it answers a query.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Freshness {
    /// The slot that must be applied.
    pub slot: Slot,
    pub time: TimeNeeded,
}

/// The time that the shard must have reached.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum TimeNeeded {
    Any,
    /// The wall time, as soon as the leader knows it.
    Present,
    AtLeast(u64),
}

impl TimeNeeded {
    /// Moves on as far as the state allows. Returns the time to which the shard has to be raised.
    pub(crate) fn advance(&mut self, view: &ReadView<'_>) -> Option<u64> {
        // The slots that the election has found may give the shard its first accounts.
        if *self == TimeNeeded::Any || !is_established(view.replica, view.bank) {
            return None;
        }
        let ledger = view.bank.ledger();
        if !ledger.has_buckets() || !view.replica.may_have_unseen_votes() {
            *self = TimeNeeded::Any;
            return None;
        }

        let time = if let TimeNeeded::AtLeast(time) = *self { time } else { view.wall_time? };
        let is_reached = time <= ledger.time();
        *self = if is_reached { TimeNeeded::Any } else { TimeNeeded::AtLeast(time) };
        (!is_reached).then_some(time)
    }
}

impl Shard {
    /// Whether the order of stamps depends on clocks. In a bank of one shard, it is that of the
    /// log.
    pub(crate) fn is_ordered_by_clocks(&self) -> bool {
        self.settings.roster.clusters() > 1
    }

    /// Changes the most by which two clocks are assumed to differ. It applies to later slots.
    pub(crate) fn set_clock_offset(&mut self, offset: Duration) {
        self.settings.limits.clock_offset = offset;
    }

    /// Delays this leader's decision of `slot` until all clocks have passed the stamps that exist
    /// by `now`.
    pub(in crate::shard) fn begin_commit_wait(&mut self, now: Time, slot: Slot) {
        let offset = self.settings.limits.clock_offset;
        if !offset.is_zero() && self.is_ordered_by_clocks() {
            self.replica.delay_decision(slot, now + offset);
        }
    }

    /// Returns what a query that arrives now has to wait for.
    pub(in crate::shard) fn freshness_for(&self, query: &LeaderQuery) -> Freshness {
        let decided = Freshness { slot: self.replica.decided(), time: TimeNeeded::Any };
        let accounts = match query {
            _ if !self.is_ordered_by_clocks() => return decided,
            LeaderQuery::Account { account, settled: None, .. } => Some(slice::from_ref(account)),
            LeaderQuery::Books { query, .. } if let Some(query) = query.of_present() => query.accounts(),
            _ => return decided,
        };

        let needs_time = self.replica.may_have_unseen_votes();
        Freshness {
            slot: self.last_slot_that_may_change(accounts).unwrap_or(decided.slot),
            time: if needs_time { TimeNeeded::Present } else { TimeNeeded::Any },
        }
    }

    /// Returns the last open slot that may give a stamp to a change of one of `accounts`. `None`
    /// stands for all accounts.
    fn last_slot_that_may_change(&self, accounts: Option<&[Account]>) -> Option<Slot> {
        let ledger = self.bank.ledger();
        let (last, _) = self.requests.stamping_slots().next_back()?;
        // A slot need not name `world` to release its reservations. The reservations of a locked
        // account have no deadlines until the lock ends.
        let is_locked =
            |account| ledger.position(account).is_some_and(|row| ledger.settled(row) < ledger.time());
        let Some(accounts) = accounts.filter(|all| !all.iter().any(|one| one.is_world() || is_locked(one)))
        else {
            return Some(last);
        };

        // An open slot may also begin a reservation that a later one ends.
        let earliest = self.requests.stamping_slots().map(|(_, wall)| wall + SHORTEST_TTL_NANOS);
        let first_deadline = earliest.chain(ledger.next_deadline()).min()?;
        let mut searched = 0;
        for (slot, wall) in self.requests.stamping_slots().rev() {
            let (_, value) = self.replica.entry(slot).expect("P2: an open slot has its value in the log");
            searched += value.len() * accounts.len();
            if searched > MAX_SEARCHED_BYTES || first_deadline <= wall || mentions_any(value, accounts) {
                return Some(slot);
            }
        }
        None
    }
}

fn mentions_any(value: &Value, accounts: &[Account]) -> bool {
    let is_read = |name: &[u8]| accounts.iter().any(|account| account.as_bytes() == name);
    let mentions = |entry: LedgerEntry<'_>| {
        is_read(entry.account)
            || entry.transfers().any(|transfer| is_read(transfer.from) || is_read(transfer.to))
    };
    command::blocks(&value.0)
        .any(|block| matches!(block, Ok(Command::Ledger(block)) if block.entries().any(mentions)))
}
