//! Finds out whether a numbered account exists, if the bank was not created with it and this
//! coordinator does not know it yet.
//!
//! Accounts may be added at any time, and only an account's own shard knows whether it exists (B5).
//! The coordinator asks that shard before it does anything else. Otherwise, the answer to a
//! mistyped number would depend on whether the other participants have a majority.
//!
//! The first request is a local read, which does not wait for transactions that have locked the
//! account (T6). It may be stale, but accounts never disappear, so only a negative answer needs a
//! linearizable read to confirm it (P5).

use crate::base::config::{AccountMap, Limits};
use crate::base::types::{AccountId, Reason, ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::calls::outcome::{Outcome, WriteOutcome};
use crate::coordinator::admission::queue::{AdmissionQueue, Unsent, ValidOp, Wait};
use crate::coordinator::admission::readiness::NotAdmitted;
use crate::coordinator::io::Output;
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::clock::ClockAges;
use crate::coordinator::links::link::TaskKind;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::reads::PendingReads;
use crate::coordinator::refusals::Sequel;
use crate::coordinator::transaction::Transaction;

/// The check whether one account of an operation exists.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AccountCheck {
    account: AccountId,
    shard: ShardId,
    /// The number of [lost connections](crate::coordinator::links::ShardLinks::lost_connections) to
    /// all shards when the operation was submitted.
    lost_connections: u64,
    /// Whether the check is complete: the account exists, or it does not and the shards have to
    /// refuse the operation.
    is_answered: bool,
}

impl AccountCheck {
    /// Makes an operation wait for the check of `account`.
    pub(crate) fn attach(unsent: Unsent, account: AccountId, shard: ShardId, links: &ShardLinks) -> Unsent {
        let lost_connections =
            unsent.check.map_or(links.lost_connections(), |earlier| earlier.lost_connections);
        let check = Some(AccountCheck { account, shard, lost_connections, is_answered: false });
        Unsent { check, ..unsent }
    }

    pub(crate) fn account(&self) -> AccountId {
        self.account
    }

    /// Asks whether the account exists. Operations on the same account share the first read.
    pub(crate) fn ask(self, unsent: Unsent, admission: &mut AdmissionQueue, links: &mut ShardLinks) {
        let tag = unsent.tag;
        if admission.park(Wait::LocalRead(self.account), unsent) {
            ask_existence(tag, self, true, links);
        }
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.is_answered
    }

    /// Stops a transaction with an idempotency key if the check may have taken too long.
    pub(crate) fn ensure_fresh(
        &self,
        now: Time,
        unsent: &Unsent,
        links: &ShardLinks,
        limits: &Limits,
    ) -> Result<(), NotAdmitted> {
        // This machine may have been suspended until the bank forgot the key (B4).
        let is_old = links.lost_connections() != self.lost_connections
            || now.since(unsent.since) >= ClockAges::new(limits).usable;
        let has_key = unsent.work.txn().is_some_and(|txn| txn.identity().key_home().is_some());
        if has_key && is_old {
            Err(NotAdmitted::Answer(Outcome::Write(WriteOutcome::Unknown)))
        } else {
            Ok(())
        }
    }
}

/// The numbered accounts that were added after the bank was created, as far as this coordinator
/// knows them.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KnownAccounts {
    /// The highest known account of each shard with added accounts. The shards add their accounts
    /// at different times.
    last: VecMap<ShardId, AccountId>,
    /// Whether no accounts are added while this coordinator runs.
    is_fixed: bool,
}

impl KnownAccounts {
    pub(crate) fn fixed() -> KnownAccounts {
        KnownAccounts { is_fixed: true, ..KnownAccounts::default() }
    }

    /// Returns the highest account of an operation that is not known to exist, and its shard.
    pub(crate) fn last_unknown(&self, map: &AccountMap, work: &ValidOp) -> Option<(AccountId, ShardId)> {
        let unknown = |account| self.unknown(map, account);
        match work {
            ValidOp::Txn(txn) => txn.as_numbered()?.accounts().filter_map(unknown).max(),
            ValidOp::Read(read) => unknown(read.account),
        }
    }

    /// Whether all accounts of a transaction are known to exist.
    pub(crate) fn has_all(&self, map: &AccountMap, txn: &AnyTxn) -> bool {
        txn.as_numbered().is_none_or(|txn| txn.accounts().all(|account| self.has(map, account)))
    }

    /// Whether a numbered account is known to exist.
    pub(crate) fn has(&self, map: &AccountMap, account: AccountId) -> bool {
        self.unknown(map, account).is_none()
    }

    fn unknown(&self, map: &AccountMap, account: AccountId) -> Option<(AccountId, ShardId)> {
        // An account that has moved exists.
        let (shard, _) = map.ranges().later_place(account).filter(|_| !map.moved().contains(account))?;
        self.last.get(&shard).is_none_or(|last| account > *last).then_some((account, shard))
    }

    fn note_exists(&mut self, account: AccountId, shard: ShardId) {
        let last = self.last.entry(shard).or_insert(account);
        *last = account.max(*last);
    }

    /// The outcome of an operation if the shard of its unknown account cannot be reached.
    fn outcome_if_unreachable(&self, work: &ValidOp) -> Outcome {
        if self.is_fixed {
            work.refusal(Reason::UnknownAccount)
        } else {
            work.outcome_if_unsent(Reason::NoQuorum)
        }
    }

    /// Ends an operation if the shard of `check` cannot be asked whether the account exists.
    pub(crate) fn ensure_reachable(
        &self,
        unsent: &Unsent,
        check: AccountCheck,
        links: &ShardLinks,
    ) -> Result<(), NotAdmitted> {
        if links.lacks_quorum(check.shard) {
            return Err(NotAdmitted::Answer(self.outcome_if_unreachable(&unsent.work)));
        }
        Ok(())
    }

    /// Handles a shard's answer to whether an account exists. `exists` is `None` if the shard
    /// cannot answer.
    pub(crate) fn on_answer(
        &mut self,
        wait: Wait,
        exists: Option<bool>,
        admission: &mut AdmissionQueue,
        reads: &mut PendingReads,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let local = matches!(wait, Wait::LocalRead(_));
        for unsent in admission.release(wait) {
            let check = unsent.check.expect("only operations with an unknown account wait for reads");
            if local && exists == Some(false) {
                ask_existence(unsent.tag, check, false, links);
                admission.park(Wait::ConfirmedRead(unsent.tag), unsent);
            } else {
                self.conclude_check(unsent, check, exists, admission, reads, out);
            }
        }
    }

    /// Continues or ends an operation after the final answer about its account.
    fn conclude_check(
        &mut self,
        mut unsent: Unsent,
        check: AccountCheck,
        exists: Option<bool>,
        admission: &mut AdmissionQueue,
        reads: &mut PendingReads,
        out: &mut Output,
    ) {
        let tag = unsent.tag;
        // Nothing of the operation itself was sent.
        reads.forget(tag);
        match exists {
            Some(true) => self.note_exists(check.account, check.shard),
            // T8: the account may exist by the time that another copy arrives. The shards therefore
            // decide, and remember that they refused this id.
            Some(false) if unsent.work.txn().is_some_and(|txn| txn.client_id().is_some()) => {}
            // L15: a refusal under a key is recorded first. A record that has waited in a pipeline
            // is checked a second time.
            Some(false) if matches!(&unsent.work, ValidOp::Txn(AnyTxn::Numbered(txn)) if txn.is_record()) => {
            }
            Some(false)
                if let ValidOp::Txn(AnyTxn::Numbered(txn)) = &mut unsent.work
                    && let Sequel::Send(stage) =
                        txn.sequel(WriteOutcome::Aborted(Reason::UnknownAccount)) =>
            {
                txn.set_stage(stage, WriteOutcome::Aborted(Reason::UnknownAccount))
            }
            Some(false) => return out.answer(tag, unsent.work.refusal(Reason::UnknownAccount)),
            None => return out.answer(tag, self.outcome_if_unreachable(&unsent.work)),
        }
        admission.push(Unsent { check: Some(AccountCheck { is_answered: true, ..check }), ..unsent });
    }
}

fn ask_existence(tag: u64, check: AccountCheck, local: bool, links: &mut ShardLinks) {
    let read_kind = ReadKind::Exists { account: check.account, local };
    links.add_task(check.shard, TaskKind::Read { tag, question: read_kind });
}
