//! Carries transactions out: commits them inside this shard, or locks their accounts and votes YES,
//! and settles each lock when its outcome arrives.

use std::sync::Arc;

use super::numbered::keys::KeyChange;
use super::numbered::plan::{Partner, Refusal};
use super::{Bank, Effects, TxnRef, check_form};
use crate::bank::command::{Range, Transaction};
use crate::bank::numbered::keys::KeyAnswer;
use crate::bank::participant::locks::{GeneralRecord, Leg, Lock, PlainRecord};
use crate::bank::participant::session::Register;
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::{Note, Status};
use crate::base::config::rules::Feature;
use crate::base::types::{Reason, Transfer, TxnId};
use crate::ledger::Stamp;

impl Bank {
    /// Executes a plain transfer between two accounts of this shard.
    #[inline]
    pub(super) fn transfer(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        if let Some(status) = existing_answer(session, txn, true) {
            return self.refusal(status);
        }
        match self.execute(&transfer) {
            Ok(()) => committed(session, txn, effects),
            Err(reason) => self.abort(session, txn, reason, effects),
        }
    }

    /// Plans, checks and applies the two legs of a plain transfer in one step, which is what makes
    /// batches fast. This shard knows its own accounts only, and leaders refuse transfers that were
    /// sent to the wrong shard.
    #[inline(always)]
    pub(super) fn execute(&mut self, transfer: &Transfer) -> Result<(), Reason> {
        check_form(transfer)?;
        let from = self.balances.index(transfer.from).ok_or(Reason::UnknownAccount)?;
        let to = self.balances.index(transfer.to).ok_or(Reason::UnknownAccount)?;
        let (payer, payee) = (self.balances.get(from), self.balances.get(to));
        if self.excludes_others(payer) || self.excludes_others(payee) {
            return Err(Reason::LockContention);
        }
        let amount = transfer.amount.unsigned_abs();
        let debited = payer.available().checked_sub(amount).ok_or_else(|| self.shortage(from, amount))?;
        // All money together fits into 63 bits (B2), so this sum does not overflow.
        let credited = payee.available() + amount;
        self.balances.set(from, debited);
        self.balances.set(to, credited);
        Ok(())
    }

    /// Votes on a plain transfer across shards (T1).
    #[inline]
    pub(super) fn prepare(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        partner: &Partner,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        if let Some(status) = existing_answer(session, txn, true) {
            return self
                .repeat_vote(txn, status, |lock| !lock.is_general() && lock.transfers() == [transfer]);
        }
        match self.plan_lock(transfer, partner, txn.name.is_some()) {
            Ok(lock) => self.vote_yes(session, txn, lock, effects),
            Err(reason) => self.abort(session, txn, reason, effects),
        }
    }

    /// The lock of a plain transfer across shards, if its account allows it.
    #[inline(always)]
    pub(super) fn plan_lock(
        &self,
        transfer: Transfer,
        partner: &Partner,
        has_client_id: bool,
    ) -> Result<Lock, Reason> {
        let leg = self.plan_prepare(&transfer, partner)?;
        self.check(&[leg])?;
        Ok(Lock::plain(PlainRecord { transfer, participants: partner.participants, has_client_id }, leg))
    }

    /// Executes any other transaction, or votes on it if other shards take part, too. `key` is the
    /// hash of its key.
    pub(super) fn transact(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        transaction: &Transaction<'_>,
        key: Option<u128>,
        effects: &mut Effects,
    ) -> Status {
        let feature = match transaction.feature() {
            Feature::Transactions => Feature::AppliesTransactions,
            later => later,
        };
        if !self.rules.has(feature) {
            return Status::Invalid;
        }
        if let Some(status) = existing_answer(session, txn, true) {
            let is_same = |lock: &Lock| {
                lock.is_general() && lock.transfers().iter().copied().eq(transaction.transfers())
            };
            return self.repeat_vote(txn, status, is_same);
        }
        let attempt = transaction.key.zip(key).map(|(keyed, key)| self.attempt(keyed, key));
        let mut legs = std::mem::take(&mut effects.legs);
        legs.clear();
        let planned = self.plan(transaction, attempt, &mut legs);
        let status = match planned.and_then(|change| Ok(self.check(&legs).map(|()| change)?)) {
            Ok(change) => self.commit_or_lock(session, txn, transaction, &legs, change, effects),
            Err(Refusal::Key(answer)) => answer_by_key(session, txn, answer),
            Err(Refusal::Reason(reason)) => self.abort(session, txn, reason, effects),
        };
        effects.legs = legs;
        status
    }

    /// Applies legs that have passed the check, or locks them if other shards take part.
    fn commit_or_lock(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        transaction: &Transaction<'_>,
        legs: &[Leg],
        change: Option<KeyChange>,
        effects: &mut Effects,
    ) -> Status {
        // A request that pays nobody is no transaction of the history.
        let pays = !matches!(change, Some(KeyChange::Reserve(_) | KeyChange::Void(_) | KeyChange::Cancel(_)));
        if transaction.is_local() || !pays {
            legs.iter().for_each(|leg| self.balances.change(leg.index, leg.change));
            change.into_iter().for_each(|change| self.commit_key(change));
            return if pays {
                committed(session, txn, effects)
            } else {
                answer_by_key(session, txn, KeyAnswer::Done)
            };
        }
        // The limit on reservations also limits the locks that only spend them. These have no name.
        let is_post = matches!(change, Some(KeyChange::Post(..)));
        let record = GeneralRecord {
            transfers: transaction.transfers().collect(),
            participants: transaction.participants().collect(),
            name: txn.name.filter(|_| !is_post),
            key: change.map(KeyChange::key),
        };
        let lock = Lock::general(Arc::new(record), legs);
        if (!is_post || lock.transfers().len() > 1)
            && let Some(refusal) = self.refuse_without_room(session, txn, &lock, effects)
        {
            return refusal;
        }
        change.into_iter().for_each(|change| self.lock_key(change));
        self.vote_yes(session, txn, lock, effects)
    }

    /// The answer to a transaction whose lock does not fit into the table. *Busy* makes its
    /// coordinator send it again and again, which holds other transactions up, so level 6 votes NO
    /// (Q3).
    pub(super) fn refuse_without_room(
        &self,
        session: &mut ActiveSession,
        txn: TxnRef,
        lock: &Lock,
        effects: &mut Effects,
    ) -> Option<Status> {
        if !self.rules.has(Feature::LockQuota) {
            return (!self.locks.has_room(txn.id, lock)).then_some(Status::Busy);
        }
        (!self.locks.is_within_quota(txn.id, lock, self.lock_bytes))
            .then(|| self.abort(session, txn, Reason::LockContention, effects))
    }

    /// Locks the accounts of a transaction until its outcome is applied (T1, T5).
    #[inline(always)]
    pub(super) fn vote_yes(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        lock: Lock,
        effects: &mut Effects,
    ) -> Status {
        self.take_lock(txn.id, lock);
        session.record(txn.id, txn.name, Register::Yes);
        Range::extend(&mut effects.prepared, txn.id);
        Status::Yes
    }

    #[inline(always)]
    pub(super) fn take_lock(&mut self, id: TxnId, lock: Lock) {
        for &leg in lock.legs() {
            self.mark_locked(leg);
            if self.is_made_at_vote(leg) {
                self.balances.change(leg.index, leg.change);
            }
        }
        self.locks.insert(id, lock);
    }

    #[inline(always)]
    pub(super) fn mark_locked(&mut self, leg: Leg) {
        self.locked.add(leg, self.balances.get(leg.index).is_locked());
        self.balances.set_locked(leg.index, true);
    }

    /// Whether a leg changes the available balance with the vote, not with the commit. A debit
    /// does, so that nothing else can spend the money. The first rules rely on the lock alone.
    #[inline]
    pub(super) fn is_made_at_vote(&self, leg: Leg) -> bool {
        leg.is_debit() && self.rules.has(Feature::DebitsAtVote)
    }

    /// Applies the decision on a prepared transaction. `stamp` is [`Stamp::ZERO`] if the block has
    /// none.
    #[inline]
    pub(super) fn outcome(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        commit: bool,
        stamp: Stamp,
        effects: &mut Effects,
    ) -> Status {
        match (existing_answer(session, txn, false), commit) {
            (None, false) => {
                session.record(txn.id, txn.name, Register::No(Reason::NoQuorum));
                effects.aborted.push(None);
                Status::Done
            }
            (Some(Status::Yes), _) => {
                let lock = self.locks.remove(txn.id).expect("T5: an undecided YES has its lock");
                if lock.ledger().is_some() {
                    return self.settle_entry(session, txn, lock, commit.then_some(stamp), effects);
                }
                self.settle(session, txn, &lock, commit, effects);
                if !commit {
                    effects.aborted.push(None);
                }
                Status::Done
            }
            // L3: a second commit has the stamp of the first.
            (Some(Status::YesCommitted), true)
                if self.notes.get(txn.id).is_none_or(|first| first == Note::Stamp(stamp)) =>
            {
                Status::Done
            }
            (Some(Status::YesAborted | Status::Declined), false)
            | (Some(Status::Aborted(_) | Status::Closed | Status::Keyed(_)), false) => Status::Done,
            (Some(status @ (Status::Finished | Status::Expired | Status::Busy)), _) => status,
            // T2: no commit without this shard's YES, and no second, different decision.
            (None, true) | (Some(_), _) => Status::Invalid,
        }
    }

    /// Ends the lock of an undecided YES. A commit makes the legs that the vote has not made, and
    /// an abort undoes the others.
    #[inline(always)]
    fn settle(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        lock: &Lock,
        commit: bool,
        effects: &mut Effects,
    ) {
        for &leg in lock.legs() {
            assert!(self.balances.get(leg.index).is_locked(), "T5: an undecided YES locks its accounts");
            if self.locked.remove(leg) {
                self.balances.set_locked(leg.index, false);
            }
            match (commit, self.is_made_at_vote(leg)) {
                (true, false) => self.balances.change(leg.index, leg.change),
                (false, true) => self.balances.change(leg.index, -leg.change),
                (true, true) | (false, false) => {}
            }
        }
        if let Some(key) = lock.key() {
            self.settle_key(key, lock.transfers()[0], commit);
        }
        if commit && lock.is_general() {
            effects.block_commits.add_transaction(txn.index, lock.transfers());
            effects.transactions.push((txn.id, lock.participants().into()));
        } else if commit {
            effects.block_commits.add_cross_shard(txn.index, lock.transfers()[0]);
        }
        session.record(txn.id, txn.name, if commit { Register::YesCommitted } else { Register::YesAborted });
        Range::extend(&mut effects.settled, txn.id);
    }

    /// Returns the vote on a transaction, and votes NO if there is none yet (T4).
    pub(super) fn fence(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        effects: &mut Effects,
    ) -> Status {
        existing_answer(session, txn, false)
            .unwrap_or_else(|| self.abort(session, txn, Reason::NoQuorum, effects))
    }

    /// Answers a repeated request for a vote. An undecided YES counts only for the transaction that
    /// got it, because two clients may have a session with the same number (T2).
    pub(super) fn repeat_vote(&self, txn: TxnRef, status: Status, is_same: impl Fn(&Lock) -> bool) -> Status {
        let is_taken = status == Status::Yes && !self.locks.get(&txn.id).is_some_and(is_same);
        if is_taken { Status::Aborted(Reason::IdReused) } else { self.refusal(status) }
    }

    /// Tells a client whether its transfer may succeed under another id.
    pub(super) fn refusal(&self, status: Status) -> Status {
        let may_succeed = status == Status::Aborted(Reason::LockContention) && !self.rules.excludes();
        if may_succeed { Status::Contended } else { status }
    }

    pub(super) fn abort(
        &self,
        session: &mut ActiveSession,
        txn: TxnRef,
        reason: Reason,
        effects: &mut Effects,
    ) -> Status {
        session.record(txn.id, txn.name, Register::No(reason));
        effects.aborted.push(Some(reason));
        self.refusal(Status::Aborted(reason))
    }
}

/// Returns the answer to a transaction that a register, the mark or the state of its session
/// already determines. `None` means that this request may set the register.
///
/// `within_window` is set for transfers and prepares. Outcomes and fences may also set registers
/// beyond the window.
#[inline(always)]
pub(super) fn existing_answer(session: &ActiveSession, txn: TxnRef, within_window: bool) -> Option<Status> {
    let (id, state) = (txn.id, session.state());
    if id.seq < state.mark() {
        return Some(Status::Finished);
    }
    let register = state.get(id.seq).status();
    if register.is_some() && state.name(id.seq) != txn.name {
        return Some(Status::Aborted(Reason::IdReused));
    }
    if state.is_closed() {
        return register.or(Some(Status::Closed));
    }
    let fits = state.in_window(id.seq) && (txn.name.is_none() || state.in_client_id_window(id.seq));
    if within_window && !fits {
        return Some(Status::Busy);
    }
    register.or_else(|| (!state.has_room(id.seq)).then_some(Status::Busy))
}

/// Records that a transaction inside this shard has taken effect.
#[inline]
fn committed(session: &mut ActiveSession, txn: TxnRef, effects: &mut Effects) -> Status {
    session.record(txn.id, txn.name, Register::Committed);
    effects.block_commits.add_local(txn.index);
    Status::Committed
}

/// Votes NO on a transaction, and remembers what its key says.
pub(super) fn answer_by_key(session: &mut ActiveSession, txn: TxnRef, answer: KeyAnswer) -> Status {
    session.record(txn.id, txn.name, Register::Keyed(answer));
    Status::Keyed(answer)
}
