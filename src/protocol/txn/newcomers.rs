//! Operations on accounts that this coordinator does not know.
//!
//! The bank may get more accounts at any time, and only an account's own shard can tell whether it
//! exists (B5). The coordinator asks that shard before it does anything else. Otherwise, other
//! participants without a majority would decide what a client hears about a mistyped number.
//!
//! The first question is a local read, which waits for no transaction that holds the account (T6).
//! Accounts never disappear, so only the answer that there is none needs a confirmed read (P5).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::rules::GROWTH;
use crate::protocol::bank::pending::Intent;
use crate::protocol::bank::validate;
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::io::{Op, Outcome, Output};
use crate::protocol::txn::link::{Question, TaskKind};
use crate::protocol::txn::servers::Reach;
use crate::types::{AccountId, Reason, ShardId, Time};

/// An operation that waits until its account is known.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Waiting {
    tag: u64,
    op: Op,
    account: AccountId,
    /// The number of the next request when the operation was submitted. A leader that answers a
    /// probe from then on tells the level that its shard has now.
    first_probe: u64,
    /// [`ShardLink::losses`](super::link::ShardLink::losses) of all shards when the operation was
    /// submitted.
    losses: u64,
    since: Time,
}

/// What a coordinator knows about the number of accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct KnownAccounts {
    /// The last known account of each shard that has got more. Shards get theirs at different
    /// moments.
    last: BTreeMap<ShardId, AccountId>,
    /// Whether the bank may get more while this coordinator runs.
    pub may_grow: bool,
    /// Operations whose shard was not asked yet.
    waiting: Vec<Waiting>,
    /// Operations whose shard was asked, by tag.
    asked: BTreeMap<u64, Waiting>,
    /// The tags of the operations that share the local read of each account.
    local_reads: BTreeMap<AccountId, Vec<u64>>,
    /// Operations whose account exists, or that need a final answer.
    ready: Vec<Waiting>,
}

impl KnownAccounts {
    pub fn new() -> KnownAccounts {
        let (waiting, asked, ready) = (Vec::new(), BTreeMap::new(), Vec::new());
        KnownAccounts {
            last: BTreeMap::new(),
            may_grow: true,
            waiting,
            asked,
            local_reads: BTreeMap::new(),
            ready,
        }
    }

    /// Whether an operation waits that no task stands for.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.ready.is_empty()
    }

    /// The answer to an operation whose account cannot be asked for. Others may have copies of the
    /// operation if it has a name or a key (T8).
    fn unreachable(&self, op: &Op) -> Outcome {
        match op {
            _ if !self.may_grow => Outcome::Aborted(Reason::UnknownAccount),
            Op::Keyed { .. } => Outcome::Unknown,
            op if has_name(op) => Outcome::Unknown,
            _ => Outcome::Aborted(Reason::NoQuorum),
        }
    }
}

/// Whether a client chose the id of the operation.
fn has_name(op: &Op) -> bool {
    matches!(op, Op::Named { .. } | Op::Bundle { id: Some(_), .. })
}

impl Coordinator {
    /// The last account of an operation, if this coordinator does not know it and nothing else is
    /// wrong with the operation.
    #[inline]
    pub(super) fn newcomer(&self, op: &Op) -> Option<AccountId> {
        match op {
            // The usual case: the bank began with both accounts.
            Op::Transfer(transfer) if transfer.from.max(transfer.to).0 <= self.topology.accounts => None,
            op => self.last_new_account(op),
        }
    }

    fn last_new_account(&self, op: &Op) -> Option<AccountId> {
        let transfers = op.transfers();
        let only = match op {
            Op::Keyed { intent: Intent::Void, .. } => Some(transfers[0].from),
            Op::Read(account) | Op::ReadFull(account) | Op::Statement(account, _) => Some(*account),
            _ => None,
        };
        if only.is_some() {
            return only.filter(|account| self.is_new(*account));
        }
        let accounts = transfers.iter().flat_map(|transfer| [transfer.from, transfer.to]);
        let last = accounts.filter(|account| self.is_new(*account)).max()?;
        transfers.iter().all(|t| validate(&self.topology, t).is_ok()).then_some(last)
    }

    fn is_new(&self, account: AccountId) -> bool {
        let place = self.topology.later_place(account);
        place.is_some_and(|(shard, _)| self.accounts.last.get(&shard).is_none_or(|last| account > *last))
    }

    fn shard_of_new(&self, account: AccountId) -> ShardId {
        self.topology.home_of(account).expect("it is new, not impossible")
    }

    fn all_losses(&self) -> u64 {
        self.links.iter().map(|link| link.losses).sum()
    }

    pub(super) fn ask_about(&mut self, now: Time, tag: u64, op: Op, account: AccountId) {
        let losses = self.all_losses();
        self.await_account(now, Waiting { tag, op, account, first_probe: 0, losses, since: now });
    }

    fn await_account(&mut self, now: Time, waiting: Waiting) {
        self.look_for(now, &[self.shard_of_new(waiting.account)]);
        self.accounts.waiting.push(Waiting { first_probe: self.next_request, ..waiting });
    }

    /// Submits the operations whose accounts turned out to exist, and asks about others.
    pub(super) fn welcome_newcomers(&mut self, now: Time, out: &mut Output) {
        let attempt = Duration::from_millis(self.limits.attempt_ms);
        for waiting in std::mem::take(&mut self.accounts.ready) {
            // Another shard may have to tell of another account.
            let next = self.newcomer(&waiting.op).filter(|account| *account != waiting.account);
            // This machine may have slept until the bank forgot the key (B4).
            if matches!(waiting.op, Op::Keyed { .. })
                && (self.all_losses() != waiting.losses || now.since(waiting.since) >= attempt / 4)
            {
                self.answer(waiting.tag, Outcome::Unknown, None, out);
            } else if let Some(account) = next {
                self.await_account(now, Waiting { account, ..waiting });
            } else {
                self.accept(now, waiting.tag, waiting.op, out);
            }
        }
        for waiting in std::mem::take(&mut self.accounts.waiting) {
            let Waiting { tag, op, account, first_probe, .. } = &waiting;
            let shard = self.shard_of_new(*account);
            let link = &self.links[shard.index()];
            if link.servers.reach == Reach::NoQuorum {
                let outcome = self.accounts.unreachable(op);
                self.answer(*tag, outcome, None, out);
            } else if link.level >= GROWTH {
                if !self.accounts.local_reads.contains_key(account) {
                    self.ask_existence(*tag, *account, true);
                }
                self.accounts.local_reads.entry(*account).or_default().push(*tag);
                self.accounts.asked.insert(waiting.tag, waiting);
            } else if link.last_probe >= *first_probe {
                // No shard with such rules has grown. If it grows later, a name has to stay
                // refused, and only the shards remember that.
                if has_name(op) {
                    self.accept(now, waiting.tag, waiting.op, out);
                } else {
                    self.answer(*tag, Outcome::Aborted(Reason::UnknownAccount), None, out);
                }
            } else {
                self.ask_for_levels(now, &[shard], GROWTH, out);
                self.accounts.waiting.push(waiting);
            }
        }
    }

    fn ask_existence(&mut self, tag: u64, account: AccountId, local: bool) {
        let question = Question::Exists { account, local };
        self.add_task(self.shard_of_new(account), TaskKind::Read { tag, question });
    }

    /// An account's shard has answered whether the account exists. `None`: it cannot answer.
    pub(super) fn on_existence(
        &mut self,
        tag: u64,
        account: AccountId,
        local: bool,
        exists: Option<bool>,
        out: &mut Output,
    ) {
        if !local {
            return self.introduced(tag, account, exists, out);
        }
        for tag in self.accounts.local_reads.remove(&account).unwrap_or_default() {
            match exists {
                Some(false) => self.ask_existence(tag, account, false),
                _ => self.introduced(tag, account, exists, out),
            }
        }
    }

    /// Continues or ends an operation after the final answer about its account.
    fn introduced(&mut self, tag: u64, account: AccountId, exists: Option<bool>, out: &mut Output) {
        // Nothing of the operation itself was sent.
        self.first_sent.remove(&tag);
        let Some(waiting) = self.accounts.asked.remove(&tag) else { return };
        match exists {
            Some(true) => {
                let last = self.accounts.last.entry(self.shard_of_new(account)).or_insert(account);
                *last = account.max(*last);
                self.accounts.ready.push(waiting);
            }
            // T8: the account may exist by the time that another copy arrives. The shards therefore
            // decide, and remember that they refused this name.
            Some(false) if has_name(&waiting.op) => self.accounts.ready.push(waiting),
            Some(false) => self.answer(tag, Outcome::Aborted(Reason::UnknownAccount), None, out),
            None => self.answer(tag, self.accounts.unreachable(&waiting.op), None, out),
        }
    }

    /// When to ask for the level of a shard again.
    pub(super) fn next_newcomer(&self) -> Option<Time> {
        self.next_level_request(
            self.accounts.waiting.iter().map(|waiting| self.shard_of_new(waiting.account)),
        )
    }
}
