//! Plans, locks and settles *plain transfers*: single transfers between numbered accounts without
//! an idempotency key.
//!
//! A transfer inside the shard changes both balances at once. Of a transfer across shards, this
//! shard has one *leg*: the debit or the credit. A YES vote takes a debit out of the available
//! balance, so that nothing else can spend the money, whereas a credit waits for the commit.

use std::ops;

use super::NumberedAccounts;
use super::accounts::PackedAccount;
use super::commit_list::BlockCommits;
use super::lock::{LockSums, NumberedLeg, NumberedLock, PlainRecord};
use super::plan::Partner;
use super::prefetch::TransfersAhead;
use super::transaction::check_form;
use crate::bank::command::{Fingerprint, TransferRecords, TxnRange};
use crate::bank::levels::Feature;
use crate::bank::participant::session::Register;
use crate::bank::participant::{
    Block, Decision, LockRef, LocksOfKind, NoVote, ParticipantVote, Settle, VoteNote, YesVote,
};
use crate::base::types::{Reason, ShardId};

/// A block of transfers between accounts of this shard.
pub(in crate::bank) struct LocalTransfers<'a> {
    accounts: &'a mut NumberedAccounts,
    commits: &'a mut BlockCommits,
    range: TxnRange,
    transfers: TransfersAhead<'a>,
    has_client_ids: bool,
}

impl<'a> LocalTransfers<'a> {
    #[inline(always)]
    pub(in crate::bank) fn new(
        accounts: &'a mut NumberedAccounts,
        commits: &'a mut BlockCommits,
        range: TxnRange,
        records: TransferRecords<'a>,
        has_client_ids: bool,
    ) -> LocalTransfers<'a> {
        LocalTransfers { accounts, commits, range, transfers: TransfersAhead::new(records), has_client_ids }
    }
}

impl Block for LocalTransfers<'_> {
    /// The index and the new balance of the payer, and of the payee.
    type Plan = [(usize, u64); 2];
    type Lock = NumberedLock;

    fn range(&self) -> TxnRange {
        self.range
    }

    fn fingerprint(&self, index: usize) -> Option<Fingerprint> {
        self.has_client_ids.then(|| self.transfers.get(index).into())
    }

    #[inline(always)]
    fn prefetch_ahead_of(&mut self, index: usize) {
        self.transfers.prefetch_ahead_of(self.accounts, index);
    }

    /// Leaders refuse transfers that were sent to the wrong shard, so an account that is not in
    /// this shard does not exist.
    #[inline(always)]
    fn plan(&mut self, index: usize, locks: &impl LocksOfKind<NumberedLock>) -> Result<Self::Plan, NoVote> {
        let accounts = &*self.accounts;
        let transfer = self.transfers.get(index);
        check_form(&transfer)?;
        let from = accounts.balances.index(transfer.from).ok_or(Reason::UnknownAccount)?;
        let to = accounts.balances.index(transfer.to).ok_or(Reason::UnknownAccount)?;
        let payer = accounts.balances.get(from);
        let payee = accounts.balances.get(to);
        if accounts.excludes_others(payer) || accounts.excludes_others(payee) {
            return Err(Reason::LockContention.into());
        }
        let amount = transfer.amount.unsigned_abs();
        let debited =
            payer.available().checked_sub(amount).ok_or_else(|| accounts.shortage(from, amount, locks))?;
        // All money together fits into 63 bits (B2), so this sum does not overflow.
        let credited = payee.available() + amount;
        Ok([(from, debited), (to, credited)])
    }

    #[inline(always)]
    fn needs_lock(&self, _: &Self::Plan) -> bool {
        false
    }

    #[inline(always)]
    fn execute(&mut self, _: usize, plan: Self::Plan) -> ParticipantVote {
        self.accounts.balances.set_both(plan);
        ParticipantVote::COMMITTED
    }

    fn lock(&mut self, _: usize, _: Self::Plan) -> YesVote<NumberedLock> {
        unreachable!("a transfer inside a shard takes no lock")
    }

    /// Always true. The coordinator of a transfer inside a shard never expects a YES, so it
    /// recognises by itself that a YES belongs to another transaction.
    fn owns_lock(&self, _: usize, _: Option<LockRef<'_, NumberedLock>>) -> bool {
        true
    }

    #[inline(always)]
    fn committed(&mut self, indices: ops::Range<usize>) {
        self.commits.add_locals(indices);
    }

    fn batch_register(&self) -> Option<Register> {
        (!self.has_client_ids).then_some(Register::Committed)
    }
}

/// A block of transfers between an account of this shard and an account of one other shard.
pub(in crate::bank) struct Prepares<'a> {
    accounts: &'a mut NumberedAccounts,
    partner: Partner,
    range: TxnRange,
    transfers: TransfersAhead<'a>,
    has_client_ids: bool,
}

impl<'a> Prepares<'a> {
    #[inline(always)]
    pub(in crate::bank) fn new(
        accounts: &'a mut NumberedAccounts,
        participants: [ShardId; 2],
        range: TxnRange,
        records: TransferRecords<'a>,
        has_client_ids: bool,
    ) -> Prepares<'a> {
        let partner = accounts.partner(participants);
        Prepares { accounts, partner, range, transfers: TransfersAhead::new(records), has_client_ids }
    }
}

impl Block for Prepares<'_> {
    type Plan = NumberedLeg;
    type Lock = NumberedLock;

    fn range(&self) -> TxnRange {
        self.range
    }

    fn fingerprint(&self, index: usize) -> Option<Fingerprint> {
        self.has_client_ids.then(|| self.transfers.get(index).into())
    }

    #[inline(always)]
    fn prefetch_ahead_of(&mut self, index: usize) {
        self.transfers.prefetch_ahead_of(self.accounts, index);
    }

    #[inline(always)]
    fn plan(&mut self, index: usize, locks: &impl LocksOfKind<NumberedLock>) -> Result<NumberedLeg, NoVote> {
        let leg = self.accounts.plan_prepare(&self.transfers.get(index), &self.partner)?;
        self.accounts.check(&[leg], locks)?;
        Ok(leg)
    }

    #[inline(always)]
    fn needs_lock(&self, _: &NumberedLeg) -> bool {
        true
    }

    fn execute(&mut self, _: usize, _: NumberedLeg) -> ParticipantVote {
        unreachable!("T2: a transfer across shards waits for its outcome")
    }

    #[inline(always)]
    fn lock(&mut self, index: usize, leg: NumberedLeg) -> YesVote<NumberedLock> {
        self.accounts.lock(&[leg]);
        let record = PlainRecord {
            transfer: self.transfers.get(index),
            participants: self.partner.participants,
            has_client_id: self.has_client_ids,
        };
        YesVote { lock: Some(NumberedLock::Plain(record, leg)), note: None }
    }

    fn owns_lock(&self, index: usize, lock: Option<LockRef<'_, NumberedLock>>) -> bool {
        let lock = lock.map(|lock| lock.record);
        matches!(lock, Some(NumberedLock::Plain(record, _)) if record.transfer == self.transfers.get(index))
    }

    fn batch_register(&self) -> Option<Register> {
        (!self.has_client_ids).then_some(Register::Yes)
    }
}

/// Settles the locks of numbered accounts during a block of outcomes.
pub(in crate::bank) struct NumberedSettler<'a> {
    pub accounts: &'a mut NumberedAccounts,
    pub commits: &'a mut BlockCommits,
}

impl Settle<NumberedLock> for NumberedSettler<'_> {
    /// A commit applies the legs that were not applied at the vote. An abort undoes the legs that
    /// were.
    #[inline(always)]
    fn settle(
        &mut self,
        index: usize,
        lock: LockRef<'_, NumberedLock>,
        decision: Decision,
    ) -> Option<VoteNote> {
        let lock = lock.record;
        let accounts = &mut *self.accounts;
        let commit = decision != Decision::Abort;
        for &leg in lock.legs() {
            assert!(accounts.balances.get(leg.index).is_locked(), "T5: an in-doubt YES locks its accounts");
            if accounts.locked.remove(leg) {
                accounts.balances.set_locked(leg.index, false);
            }
            match (commit, accounts.is_applied_at_vote(leg)) {
                (true, false) => accounts.balances.change(leg.index, leg.change),
                (false, true) => accounts.balances.change(leg.index, -leg.change),
                (true, true) | (false, false) => {}
            }
        }
        if let Some(key) = lock.key() {
            accounts.settle_key(key, lock.transfers()[0], commit);
        }
        match lock {
            _ if !commit => {}
            NumberedLock::Plain(record, _) => self.commits.add_cross_shard(index, record.transfer),
            NumberedLock::General(record, _) => self.commits.add_transaction(index, &record.transfers),
        }
        None
    }
}

impl NumberedAccounts {
    /// Checks that the accounts currently allow these legs (B1, T5).
    #[inline(always)]
    pub(super) fn check(
        &self,
        legs: &[NumberedLeg],
        locks: &impl LocksOfKind<NumberedLock>,
    ) -> Result<(), Reason> {
        if legs.iter().any(|leg| self.excludes_others(self.balances.get(leg.index))) {
            return Err(Reason::LockContention);
        }
        let exceeds_available =
            |leg: &&NumberedLeg| leg.is_debit() && self.balances.get(leg.index).available() < leg.amount();
        let reasons =
            legs.iter().filter(exceeds_available).map(|leg| self.shortage(leg.index, leg.amount(), locks));
        match reasons.min() {
            Some(reason) => Err(reason),
            None => Ok(()),
        }
    }

    /// Whether `account` has an exclusive lock, which keeps all other transactions away (T5).
    #[inline]
    fn excludes_others(&self, account: PackedAccount) -> bool {
        account.is_locked() && self.rules.excludes()
    }

    /// Returns the reason for refusing a debit of `amount` that exceeds the available balance:
    /// `LockContention` if the outcomes of transactions in doubt may still provide enough money,
    /// and `InsufficientBalance` otherwise.
    #[cold]
    fn shortage(&self, index: usize, amount: u64, locks: &impl LocksOfKind<NumberedLock>) -> Reason {
        let LockSums { debits, credits, .. } = self.lock_sums(index, locks);
        let most = u128::from(self.balances.get(index).available()) + u128::from(debits) + credits;
        if u128::from(amount) <= most { Reason::LockContention } else { Reason::InsufficientBalance }
    }

    /// Locks the accounts of these legs until the outcome is applied (T5).
    #[inline(always)]
    pub(super) fn lock(&mut self, legs: &[NumberedLeg]) {
        for &leg in legs {
            self.mark_locked(leg);
            if self.is_applied_at_vote(leg) {
                self.balances.change(leg.index, leg.change);
            }
        }
    }

    #[inline(always)]
    pub(super) fn mark_locked(&mut self, leg: NumberedLeg) {
        self.locked.add(leg, self.balances.get(leg.index).is_locked());
        self.balances.set_locked(leg.index, true);
    }

    /// Whether a leg changes the available balance at the vote, and not at the commit. A debit
    /// does, unless the shard has the rules of level 0, which rely on the lock alone.
    #[inline]
    pub(super) fn is_applied_at_vote(&self, leg: NumberedLeg) -> bool {
        leg.is_debit() && self.rules.has(Feature::DebitsAtVote)
    }
}
