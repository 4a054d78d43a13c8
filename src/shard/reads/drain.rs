//! Lets a leader answer reads of a numbered account that always has a transaction in progress (T6).
//!
//! The client of a transaction in progress may already know that it committed, so a read has to
//! wait for its outcome. On a busy account, new transactions arrive before the earlier ones end.
//! While reads wait, the leader therefore withholds its votes on new transactions; this period is a
//! *drain*. The leader executes these transactions as usual, but none can commit without its vote,
//! so the balance need not include them. The votes are sent when the drain ends.
//!
//! * If the account is already locked, its drain begins before any input of the read's turn is
//!   handled. The read then need not wait for transactions whose prepares are decided in that turn.
//! * Accounts are added only when a drain begins, and each vote is withheld by only one drain.
//!   Reads therefore cannot stop payments.
//! * A new leader drains nothing until the slots that its election found are decided. One of them
//!   may hold a vote that an earlier leader has sent.
//! * A drain has a short time limit, even if the reads still wait, because the leaders of two
//!   shards may each withhold the vote that the other one waits for. After the timeout both back
//!   off for a random time. An account whose drain timed out is not drained again until the
//!   transactions that outlived the drain have ended. Otherwise a participant without a majority
//!   would slow down all payments of the shards that it has transactions with.
//! * A transaction that was sent ahead, before the outcome of its predecessor was known, may commit
//!   because of a withheld vote on that predecessor (O2). The balance must then include the
//!   predecessor too, so the drain starts over, and the leader defers such transactions until the
//!   drain ends.
//! * After a drain has timed out, the next drain of that account may last twice as long.
//!   Transactions may have become slower, and the leader cannot measure that while its drains delay
//!   all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::bank::{Bank, SlotEffects, TxnStatus};
use crate::base::types::{AccountId, ClientId, Time, TxnId, Value};
use crate::coordinator::message::ShardResponse;
use crate::shard::jitter::Jitter;
use crate::shard::leadership::peer_timeouts::SharedTimeouts;
use crate::shard::proposing::requests::ResponseTarget;
use crate::shard::reads::lock_barrier::LaterLocks;
use crate::shard::{Event, Output};

/// The lower bound for the time limit of a drain, before doubling. It matters for shards that have
/// not seen a transaction end yet.
const MIN_DRAIN_LIMIT: Duration = Duration::from_millis(2);

/// The accounts that the reads of one turn request.
#[derive(Default)]
pub(crate) struct ReadAccounts {
    /// The accounts for which reads are still waiting.
    pub waiting: BTreeSet<AccountId>,
    /// The accounts whose balances were just sent.
    pub served: BTreeSet<AccountId>,
}

/// The facts about a leader that decide whether it may drain, and for how long.
pub(crate) struct DrainConditions {
    pub is_established: bool,
    pub is_stepping_down: bool,
    /// The longest time for which a recent transaction was in doubt.
    pub longest_in_doubt: Duration,
    pub shared_timeouts: SharedTimeouts,
}

impl DrainConditions {
    /// Returns the time limit of a drain: long enough for the transactions in progress, but too
    /// short for other servers to suspect that a transaction or this leader has failed. `too_short`
    /// is the limit of an earlier drain that timed out.
    fn drain_time_limit(&self, too_short: Option<Duration>) -> Duration {
        let most = (self.shared_timeouts.in_doubt / 2).min(self.shared_timeouts.unreachable / 4);
        (self.longest_in_doubt.max(too_short.unwrap_or(MIN_DRAIN_LIMIT)) * 2).min(most)
    }
}

/// A leader's current drain, if there is one, and the results of earlier drains.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Drain {
    /// The accounts that are being drained. Their reads need the outcomes of the transactions that
    /// locked the account when its drain began. Empty between two drains.
    awaited: BTreeSet<AccountId>,
    /// Tracks the locks of the drained accounts, and of accounts that are still locked by a
    /// transaction that outlived their drain.
    later: LaterLocks,
    /// The withheld responses, which have votes on later transactions.
    withheld: Vec<(ResponseTarget, ShardResponse)>,
    /// Responses that were withheld and may be sent, because the drain has started over.
    released: Vec<(ResponseTarget, ShardResponse)>,
    has_started_over: bool,
    /// The maximum duration of the drain.
    limit: Duration,
    /// The time at which the drain times out.
    ends: Time,
    /// No drain begins before this time.
    backoff_until: Time,
    /// The last time at which a drain was active.
    last_active: Time,
    /// The accounts whose last drain timed out, with the limit of that drain.
    timed_out: BTreeMap<AccountId, Duration>,
}

impl Drain {
    pub(crate) fn is_active(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns the time since which no drain has delayed any transaction.
    pub(crate) fn undisturbed_since(&self, now: Time) -> Time {
        if self.is_active() { now } else { self.last_active }
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.is_active().then_some(self.ends)
    }

    /// Whether the drain withholds this shard's vote on the transaction `id`, which then locks a
    /// drained account.
    pub(crate) fn withholds_vote(&self, id: TxnId) -> bool {
        self.later.accounts_of(id).any(|account| self.awaited.contains(&account))
    }

    /// Whether the results of `blocks` contain a vote that the drain withholds.
    pub(crate) fn withholds_any_vote<'a>(&self, blocks: impl Iterator<Item = Command<'a>>) -> bool {
        let withholds_vote = |block: Command<'a>| match block {
            Command::Transfers { .. } | Command::Outcome { .. } | Command::Ledger(_) => false,
            _ => {
                block.range().is_some_and(|range| range.seqs().any(|seq| self.withholds_vote(range.id(seq))))
            }
        };
        // The caller continues with the same iterator after these blocks, so all of them must be
        // consumed.
        blocks.fold(false, |found, block| found | withholds_vote(block))
    }

    /// Withholds a response until the drain ends.
    pub(crate) fn withhold(&mut self, requester: ResponseTarget, response: ShardResponse) {
        self.withheld.push((requester, response));
    }

    /// Removes and returns all withheld responses.
    pub(crate) fn take_withheld(&mut self) -> Vec<(ResponseTarget, ShardResponse)> {
        self.released.drain(..).chain(self.withheld.drain(..)).collect()
    }

    /// Forgets a client that has disconnected.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.withheld.retain(|(requester, _)| *requester != ResponseTarget::Client(client));
        self.released.retain(|(requester, _)| *requester != ResponseTarget::Client(client));
    }

    /// Whether `account` is being drained, and its balance includes every transaction that a client
    /// may know to be committed.
    pub(crate) fn is_drained(&self, account: AccountId, bank: &Bank) -> bool {
        self.awaited.contains(&account) && !self.later.has_earlier(account, bank)
    }

    /// Updates the drain for the slot that the bank has just applied.
    pub(crate) fn applied(&mut self, bank: &Bank, value: &Value, effects: &SlotEffects) {
        self.later.applied(bank, effects);
        if !self.is_active() {
            self.later.unwatch_ended(bank);
        } else if self.is_overtaken(bank, value) {
            for account in &self.awaited {
                self.later.watch(*account, bank);
            }
            self.released.append(&mut self.withheld);
            self.has_started_over = true;
        }
    }

    /// Whether a transaction in `value` may take effect before a predecessor whose vote is
    /// withheld. This includes a refused transaction, because it lets its own successors pass.
    fn is_overtaken(&self, bank: &Bank, value: &Value) -> bool {
        let drained = |id| self.later.accounts_of(id).filter(|account| self.awaited.contains(account));
        let lets_pass = |vote: TxnStatus| vote.is_firm(false) || vote == TxnStatus::YesAborted;
        let overtakes = |(successor, predecessor)| {
            drained(predecessor).any(|account| drained(successor).all(|other| other != account))
                && bank.sessions().lookup(successor).is_some_and(lets_pass)
        };
        command::blocks(&value.0)
            .any(|block| matches!(block, Ok(Command::Guards(guards)) if guards.edges().any(overtakes)))
    }

    /// Whether a transaction in a new slot must wait for the outcome of its predecessor, instead of
    /// relying on an in-doubt YES (O2). That holds from the time at which the drain starts over
    /// until it ends.
    pub(crate) fn needs_outcomes(&self) -> bool {
        self.has_started_over
    }

    #[cfg(test)]
    pub(crate) fn watches_nothing(&self) -> bool {
        self.later == LaterLocks::default()
    }

    #[cfg(test)]
    pub(crate) fn timed_out_accounts(&self) -> Vec<AccountId> {
        self.timed_out.keys().copied().collect()
    }

    /// Ends the drain although reads are still waiting for its accounts.
    fn give_up(&mut self, waiting: &BTreeSet<AccountId>, bank: &Bank) {
        let ended =
            |account: &AccountId| !waiting.contains(account) && !self.later.has_earlier(*account, bank);
        for account in self.timed_out.keys().copied().filter(ended).collect::<Vec<_>>() {
            self.timed_out.remove(&account);
            self.later.unwatch(account);
        }
        let limit = self.limit;
        self.timed_out.extend(std::mem::take(&mut self.awaited).into_iter().map(|account| (account, limit)));
    }

    /// Continues or ends the drain, or begins one. Returns the responses that may be sent now.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        accounts: &ReadAccounts,
        bank: &Bank,
        conditions: &DrainConditions,
        jitter: &mut Jitter,
        out: &mut Output,
    ) -> Vec<(ResponseTarget, ShardResponse)> {
        let ReadAccounts { waiting, served } = accounts;
        if self.is_active() {
            let is_over = |account: &AccountId| !waiting.contains(account) || served.contains(account);
            for account in self.awaited.extract_if(.., is_over) {
                self.later.unwatch(account);
            }
            self.last_active = now;
            if self.is_active() && (self.ends <= now || conditions.is_stepping_down) {
                self.give_up(waiting, bank);
                // Two leaders that each withhold the vote that the other one waits for must not
                // begin again at the same time.
                self.backoff_until = now + self.limit.mul_f64(jitter.fraction());
            }
        }
        let mut withheld = std::mem::take(&mut self.released);
        if !self.is_active() {
            // The next drain waits for the transactions whose votes are sent now.
            withheld.append(&mut self.withheld);
            self.has_started_over = false;
            if self.backoff_until <= now && conditions.is_established && !conditions.is_stepping_down {
                self.begin(now, waiting, bank, conditions, out);
            }
        }
        withheld
    }

    /// Begins a drain of the accounts for which reads wait.
    fn begin(
        &mut self,
        now: Time,
        waiting: &BTreeSet<AccountId>,
        bank: &Bank,
        conditions: &DrainConditions,
        out: &mut Output,
    ) {
        for account in waiting.iter().filter(|account| bank.is_locked(**account)) {
            // A transaction that has outlived the last drain would outlive this one, too.
            if !self.later.has_earlier(*account, bank) {
                self.awaited.insert(*account);
                self.later.watch(*account, bank);
            }
        }
        if !self.is_active() {
            return;
        }
        let failed = self.awaited.iter().filter_map(|account| self.timed_out.remove(account));
        self.limit = conditions.drain_time_limit(failed.max());
        self.ends = now + self.limit;
        out.events.push(Event::Draining { accounts: self.awaited.len() });
    }
}
