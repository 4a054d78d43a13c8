//! Lets a leader answer reads of an account on which there is always a transaction in progress
//! (T6).
//!
//! The client of a transaction in progress may know already that it committed, so a read has to
//! wait for its outcome. On a busy account, new transactions arrive before the earlier ones end.
//! While reads wait, the leader therefore keeps its votes on new transactions to itself. It
//! executes them as usual, but nobody can commit one without this vote, so the balance need not
//! include them. The votes leave when the *drain* ends.
//!
//! * If the account is locked already, its drain begins before any input of the read's turn is
//!   handled. The read then need not wait for transactions whose prepares are decided in that turn.
//! * Accounts join when a drain begins, and each vote is kept back by one drain only. Reads
//!   therefore cannot stop payments.
//! * A new leader drains nothing before the slots of its election are decided. One of them may
//!   hold a vote that an earlier leader has sent.
//! * A drain soon ends, even if the reads still wait: the leaders of two shards may each keep
//!   back the vote that the other one waits for. Then both pause for a random time. An account
//!   whose drain timed out is not drained again before the transactions that outlived the drain
//!   have ended. Otherwise, a participant without a majority would slow down all payments to its
//!   partners.
//! * A transaction that was sent ahead may commit because of a withheld vote (O2). The balance then
//!   needs its predecessor, too, so the drain starts over, and the leader puts such transactions
//!   off until it ends.
//! * After a drain that timed out, the next one of that account may last twice as long.
//!   Transactions may have become slower, and the leader cannot measure that while its drains
//!   disturb all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::bank::{AccountRef, Bank, Effects};
use crate::base::types::{ClientId, Time, TxnId, Value};
use crate::shard::jitter::Jitter;
use crate::shard::leadership::peer_timeouts::Pace;
use crate::shard::proposing::requests::Requester;
use crate::shard::reads::lock_barrier::LaterLocks;
use crate::shard::{Event, Output};
use crate::two_phase::message::Response;

/// The shortest limit of a drain, for shards that have not seen a transaction end yet.
const MIN_DRAIN_LIMIT: Duration = Duration::from_millis(2);

/// The accounts that the reads of one turn ask for.
#[derive(Default)]
pub(crate) struct ReadAccounts {
    /// Reads still wait for these.
    pub waiting: BTreeSet<AccountRef>,
    /// The balances of these were just sent.
    pub served: BTreeSet<AccountRef>,
}

/// The facts about a leader that decide whether it may drain, and for how long.
pub(crate) struct DrainConditions {
    pub is_phase1_decided: bool,
    pub is_stepping_down: bool,
    /// The longest time for which a recent transaction was in doubt.
    pub longest_in_doubt: Duration,
    pub pace: Pace,
}

impl DrainConditions {
    /// The limit of a drain: time enough for what is in progress, but less than it takes others to
    /// suspect that a transaction or this leader is lost. `too_short` is the limit of an earlier
    /// drain that timed out.
    fn longest_drain(&self, too_short: Option<Duration>) -> Duration {
        let most = (self.pace.in_doubt / 2).min(self.pace.unreachable / 4);
        (self.longest_in_doubt.max(too_short.unwrap_or(MIN_DRAIN_LIMIT)) * 2).min(most)
    }
}

/// The drain of a leader, if there is one, and what it remembers of earlier ones.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Drain {
    /// The accounts for which reads wait. They need the outcomes of the transactions that locked
    /// the account when its drain began. Empty between two drains.
    awaited: BTreeSet<AccountRef>,
    /// Watches these accounts, and those whose drains some transactions have outlived.
    later: LaterLocks,
    /// Responses with votes on later transactions.
    kept: Vec<(Requester, Response)>,
    /// Those that may leave, because the drain has started over.
    released: Vec<(Requester, Response)>,
    has_started_over: bool,
    /// How long the drain may last, and when that time is over.
    limit: Duration,
    ends: Time,
    /// No drain begins before this time.
    pauses_until: Time,
    /// When a drain was last active.
    last_active: Time,
    /// The accounts whose last drain timed out, with the limit of that drain.
    timed_out: BTreeMap<AccountRef, Duration>,
}

impl Drain {
    pub(crate) fn is_active(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Since when no drain has prolonged any transaction.
    pub(crate) fn undisturbed_since(&self, now: Time) -> Time {
        if self.is_active() { now } else { self.last_active }
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.is_active().then_some(self.ends)
    }

    /// Whether nobody knows the vote of this shard on a transaction that locks a drained account.
    pub(crate) fn conceals(&self, id: TxnId) -> bool {
        self.later.accounts_of(id).any(|account| self.awaited.contains(&account))
    }

    /// Whether the results of these blocks contain such a vote.
    pub(crate) fn conceals_any<'a>(&self, blocks: impl Iterator<Item = Command<'a>>) -> bool {
        let conceals = |block: Command<'a>| match block {
            Command::Transfers { .. } | Command::Outcome { .. } => false,
            _ => block.range().is_some_and(|range| range.seqs().any(|seq| self.conceals(range.id(seq)))),
        };
        // The caller continues behind these blocks, so all of them are read.
        blocks.fold(false, |found, block| found | conceals(block))
    }

    /// Keeps a response back until the drain ends.
    pub(crate) fn keep(&mut self, requester: Requester, response: Response) {
        self.kept.push((requester, response));
    }

    /// Returns all responses that were kept back.
    pub(crate) fn take_kept(&mut self) -> Vec<(Requester, Response)> {
        self.released.drain(..).chain(self.kept.drain(..)).collect()
    }

    /// Forgets a client that is gone.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.kept.retain(|(requester, _)| *requester != Requester::Client(client));
        self.released.retain(|(requester, _)| *requester != Requester::Client(client));
    }

    /// Whether the balance of a drained account includes every transaction that somebody may know
    /// to be committed.
    pub(crate) fn is_drained(&self, account: AccountRef, bank: &Bank) -> bool {
        self.awaited.contains(&account) && !self.later.has_earlier(account, bank)
    }

    /// Follows the slot that the bank has just applied.
    pub(crate) fn applied(&mut self, bank: &Bank, value: &Value, effects: &Effects) {
        self.later.applied(bank, effects);
        if !self.is_active() {
            self.later.unwatch_ended(bank);
        } else if self.is_overtaken(bank, value) {
            for account in &self.awaited {
                self.later.watch(*account, bank);
            }
            self.released.append(&mut self.kept);
            self.has_started_over = true;
        }
    }

    /// Whether a transaction of this slot may take effect before a predecessor whose vote is
    /// withheld. A refused one counts too, because it lets its own successors pass.
    fn is_overtaken(&self, bank: &Bank, value: &Value) -> bool {
        let drained = |id| self.later.accounts_of(id).filter(|account| self.awaited.contains(account));
        let overtakes = |(successor, predecessor)| {
            drained(predecessor).any(|account| drained(successor).all(|other| other != account))
                && bank.sessions().lookup(successor).is_some_and(|vote| vote.is_firm(false))
        };
        command::blocks(&value.0)
            .any(|block| matches!(block, Ok(Command::Guards(guards)) if guards.edges().any(overtakes)))
    }

    /// Whether the guards in new slots must not accept an undecided YES.
    pub(crate) fn needs_outcomes(&self) -> bool {
        self.has_started_over
    }

    #[cfg(test)]
    pub(crate) fn watches_nothing(&self) -> bool {
        self.later == LaterLocks::default()
    }

    #[cfg(test)]
    pub(crate) fn timed_out_accounts(&self) -> Vec<AccountRef> {
        self.timed_out.keys().copied().collect()
    }

    /// Ends the drain although reads still wait for its accounts.
    fn give_up(&mut self, waiting: &BTreeSet<AccountRef>, bank: &Bank) {
        let ended =
            |account: &AccountRef| !waiting.contains(account) && !self.later.has_earlier(*account, bank);
        for account in self.timed_out.keys().copied().filter(ended).collect::<Vec<_>>() {
            self.timed_out.remove(&account);
            self.later.unwatch(account);
        }
        let limit = self.limit;
        self.timed_out.extend(std::mem::take(&mut self.awaited).into_iter().map(|account| (account, limit)));
    }

    /// Continues or ends the drain, or begins one. Returns the responses that may leave now.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        ReadAccounts { waiting, served }: &ReadAccounts,
        bank: &Bank,
        conditions: &DrainConditions,
        jitter: &mut Jitter,
        out: &mut Output,
    ) -> Vec<(Requester, Response)> {
        if self.is_active() {
            let is_over = |account: &AccountRef| !waiting.contains(account) || served.contains(account);
            for account in self.awaited.extract_if(.., is_over) {
                self.later.unwatch(account);
            }
            self.last_active = now;
            if self.is_active() && (self.ends <= now || conditions.is_stepping_down) {
                self.give_up(waiting, bank);
                // Two leaders that each keep back what the other one waits for must not begin again
                // at the same time.
                self.pauses_until = now + self.limit.mul_f64(jitter.fraction());
            }
        }
        let mut kept = std::mem::take(&mut self.released);
        if !self.is_active() {
            // The next drain awaits the transactions whose votes leave now.
            kept.append(&mut self.kept);
            self.has_started_over = false;
            if self.pauses_until <= now && conditions.is_phase1_decided && !conditions.is_stepping_down {
                self.begin(now, waiting, bank, conditions, out);
            }
        }
        kept
    }

    /// Begins a drain of the accounts for which reads wait.
    fn begin(
        &mut self,
        now: Time,
        waiting: &BTreeSet<AccountRef>,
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
        self.limit = conditions.longest_drain(failed.max());
        self.ends = now + self.limit;
        out.events.push(Event::Draining { accounts: self.awaited.len() });
    }
}
