//! Operations on accounts that this coordinator does not know.
//!
//! The bank may get more accounts at any time, and only an account's own shard can tell whether it
//! exists (B5). The coordinator asks that shard before it does anything else. Otherwise, other
//! participants without a majority would decide what a client hears about a mistyped number.
//!
//! The first question is a local read, which waits for no transaction that holds the account (T6).
//! Accounts never disappear, so only the answer that there is none needs a confirmed read (P5).

use std::collections::BTreeMap;

use crate::config::Topology;
use crate::two_phase::admission::{Stop, Unsent, Wait, Work};
use crate::two_phase::clock::ClockAges;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::{Outcome, Output};
use crate::two_phase::link::{Question, TaskKind};
use crate::types::{AccountId, Reason, ShardId, Time};

/// The question whether one account of an operation exists.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct AccountCheck {
    account: AccountId,
    pub shard: ShardId,
    /// [`ShardLink::losses`](super::link::ShardLink::losses) of all shards when the operation was
    /// submitted.
    losses: u64,
    /// The account exists, or it does not and the shards have to refuse the operation.
    is_answered: bool,
}

/// A coordinator's knowledge of the accounts that the bank got after its founding.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct KnownAccounts {
    /// The last known account of each shard that has got more. Shards get theirs at different
    /// moments.
    last: BTreeMap<ShardId, AccountId>,
    /// The bank gets no more accounts while this coordinator runs.
    is_fixed: bool,
}

impl KnownAccounts {
    pub(crate) fn fixed() -> KnownAccounts {
        KnownAccounts { is_fixed: true, ..KnownAccounts::default() }
    }

    /// The last account of an operation that is not known to exist, and its shard.
    fn last_unknown(&self, topology: &Topology, work: &Work) -> Option<(AccountId, ShardId)> {
        let unknown = |account: AccountId| {
            let (shard, _) = topology.placement().later_place(account)?;
            self.last.get(&shard).is_none_or(|last| account > *last).then_some((account, shard))
        };
        match work {
            Work::Txn(txn) => txn.accounts().filter_map(unknown).max(),
            Work::Read { account, .. } => unknown(*account),
            Work::Account { .. } | Work::Query { .. } => None,
        }
    }

    fn learn(&mut self, account: AccountId, shard: ShardId) {
        let last = self.last.entry(shard).or_insert(account);
        *last = account.max(*last);
    }

    /// The answer to an operation whose account cannot be asked for.
    fn unreachable(&self, work: &Work) -> Outcome {
        if self.is_fixed { Outcome::Aborted(Reason::UnknownAccount) } else { work.unsent(Reason::NoQuorum) }
    }
}

impl Coordinator {
    /// Accepts an operation, as soon as its accounts are known to exist.
    pub(super) fn check_accounts_exist(&mut self, now: Time, tag: u64, work: Work, out: &mut Output) {
        match self.accounts.last_unknown(&self.topology, &work) {
            Some(unknown) => self.await_account(now, self.begin_wait(now, tag, work), unknown),
            None => self.accept(now, tag, work, out),
        }
    }

    fn await_account(&mut self, now: Time, unsent: Unsent, (account, shard): (AccountId, ShardId)) {
        self.look_for(now, &[shard]);
        let losses = unsent.check.map_or(self.links.losses(), |earlier| earlier.losses);
        let check = Some(AccountCheck { account, shard, losses, is_answered: false });
        self.admission.push(Unsent { first_probe: self.links.next_request(), check, ..unsent });
    }

    /// Finds out whether [`Coordinator::check_account`] may take the next step.
    pub(super) fn prepare_account_check(
        &mut self,
        now: Time,
        unsent: &Unsent,
        check: AccountCheck,
        out: &mut Output,
    ) -> Result<(), Stop> {
        if check.is_answered {
            // This machine may have slept until the bank forgot the key (B4).
            let is_old = self.links.losses() != check.losses
                || now.since(unsent.since) >= ClockAges::new(&self.limits).usable;
            let has_key = unsent.work.txn().is_some_and(|txn| txn.key().is_some());
            return if has_key && is_old { Err(Stop::Answer(Outcome::Unknown)) } else { Ok(()) };
        }
        if self.links.lacks_quorum(check.shard) {
            return Err(Stop::Answer(self.accounts.unreachable(&unsent.work)));
        }
        self.await_level(now, unsent, out)
    }

    /// Asks whether an account exists, or lets the operation go on after the answer.
    pub(super) fn check_account(&mut self, now: Time, unsent: Unsent, check: AccountCheck, out: &mut Output) {
        let tag = unsent.tag;
        if check.is_answered {
            // Another shard may have to tell of another account.
            let next = self.accounts.last_unknown(&self.topology, &unsent.work);
            match next.filter(|(account, _)| *account != check.account) {
                Some(unknown) => self.await_account(now, unsent, unknown),
                None => self.accept(now, tag, unsent.work, out),
            }
        } else if self.links_below_level(&unsent).next().is_some() {
            // No shard with such rules has grown.
            self.conclude_check(unsent, check, Some(false), out);
        } else if self.admission.park(Wait::LocalRead(check.account), unsent) {
            self.ask_existence(tag, check, true);
        }
    }

    fn ask_existence(&mut self, tag: u64, check: AccountCheck, local: bool) {
        let question = Question::Exists { account: check.account, local };
        self.links.add_task(check.shard, TaskKind::Read { tag, question });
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
        let wait = if local { Wait::LocalRead(account) } else { Wait::ConfirmedRead(tag) };
        for unsent in self.admission.release(wait) {
            let check = unsent.check.expect("only operations with an unknown account wait for reads");
            if local && exists == Some(false) {
                self.ask_existence(unsent.tag, check, false);
                self.admission.park(Wait::ConfirmedRead(unsent.tag), unsent);
            } else {
                self.conclude_check(unsent, check, exists, out);
            }
        }
    }

    /// Continues or ends an operation after the final answer about its account.
    fn conclude_check(
        &mut self,
        unsent: Unsent,
        check: AccountCheck,
        exists: Option<bool>,
        out: &mut Output,
    ) {
        let tag = unsent.tag;
        // Nothing of the operation itself was sent.
        self.first_sent.remove(&tag);
        match exists {
            Some(true) => self.accounts.learn(check.account, check.shard),
            // T8: the account may exist by the time that another copy arrives. The shards therefore
            // decide, and remember that they refused this name.
            Some(false) if unsent.work.txn().is_some_and(|txn| txn.id().is_some()) => {}
            Some(false) => return out.answer(tag, Outcome::Aborted(Reason::UnknownAccount)),
            None => return out.answer(tag, self.accounts.unreachable(&unsent.work)),
        }
        self.admission.push(Unsent { check: Some(AccountCheck { is_answered: true, ..check }), ..unsent });
    }
}
