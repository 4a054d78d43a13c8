//! Transactions of several transfers (see [`bundle`](crate::protocol::bank::bundle)): executes them
//! inside this shard, or votes on them and holds their accounts until the outcome.

use super::sessions::{ActiveSession, existing_answer};
use super::{Bank, Effects, TxnRef, check};
use crate::config::rules::BUNDLES;
use crate::protocol::bank::Status;
use crate::protocol::bank::command::{Bundle, Range};
use crate::protocol::bank::held::{Change, Holder};
use crate::protocol::bank::holds::BundleHold;
use crate::protocol::bank::keys::{KeyAnswer, KeyEntry};
use crate::protocol::bank::pending::Intent;
use crate::protocol::bank::session::Register;
use crate::types::{Reason, Transfer};

/// The most bytes of undecided bundles that a shard holds ([`BundleHold::bytes`]). Without a limit,
/// one client could fill the memory of every server, because a session may have thousands of
/// transactions in doubt.
pub(in crate::protocol::bank) const MOST_HELD_BYTES: usize = 64 * 1024 * 1024;

impl Bank {
    /// Executes a transaction of several transfers, or votes on it if other shards take part, too.
    pub(super) fn bundle(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        bundle: &Bundle<'_>,
        effects: &mut Effects,
    ) -> Status {
        if self.rules.level < BUNDLES {
            return Status::Invalid;
        }
        let transfers: Vec<Transfer> = bundle.transfers().collect();
        if let Some(status) = existing_answer(session, txn, true) {
            let is_other = |hold: &BundleHold| hold.transfers != transfers;
            // T2: two clients have a session with the same number.
            let taken = status == Status::Yes && self.holds.bundle(&txn.id).is_none_or(is_other);
            return if taken { Status::Aborted(Reason::IdReused) } else { self.refusal(status) };
        }
        if bundle.key.is_some_and(|attempt| self.awaits_key(&attempt)) {
            return self.answer_by_key(session, txn, KeyAnswer::Pending);
        }
        if let Some(attempt) = bundle.key.filter(|key| key.intent != Intent::Pay) {
            return self.pending(session, txn, bundle, &attempt, transfers[0], effects);
        }
        let key = match bundle.key.map(|key| self.judge_key(&key)).transpose() {
            Ok(key) => key,
            Err(answer) => return self.answer_by_key(session, txn, answer),
        };
        let changes = match self.feasible_changes(session, bundle, &transfers) {
            Ok(changes) => changes,
            Err(reason) => return self.abort(session, txn, reason, effects),
        };
        if bundle.is_local() {
            for (index, Change { is_debit, amount }) in changes {
                let available = self.accounts.get(index).available();
                self.set_balance(index, if is_debit { available - amount } else { available + amount });
            }
            key.into_iter().for_each(|entry| self.set_key(KeyEntry { is_done: true, ..entry }));
            self.record(session, txn, Register::Committed);
            effects.block_commits.add_local(txn.index);
            return Status::Committed;
        }
        let participants = bundle.participants().collect();
        let hold = BundleHold { transfers, participants, name: txn.name, key: key.map(|entry| entry.key) };
        if self.holds.bundle_bytes() + hold.bytes() > MOST_HELD_BYTES {
            return Status::Busy;
        }
        for (index, change) in changes {
            self.hold_change(index, change, Holder::Bundle);
        }
        key.into_iter().for_each(|entry| self.set_key(entry));
        self.record(session, txn, Register::Yes);
        self.add_bundle_hold(txn.id, hold);
        Range::extend(&mut effects.prepared, txn.id);
        Status::Yes
    }

    /// What these transfers together do to the accounts of this shard, in order of accounts.
    pub(super) fn changes(&self, transfers: &[Transfer]) -> Vec<(usize, Change)> {
        let sides = transfers.iter().flat_map(|transfer| {
            let amount = i128::from(transfer.amount);
            [(transfer.from, -amount), (transfer.to, amount)]
        });
        let mut sides: Vec<(usize, i128)> =
            sides.filter_map(|(account, amount)| Some((self.index(account)?, amount))).collect();
        sides.sort_unstable_by_key(|(index, _)| *index);
        let accounts = sides.chunk_by(|(one, _), (next, _)| one == next);
        accounts
            .map(|sides| (sides[0].0, Change::new(sides.iter().map(|(_, amount)| amount).sum())))
            .collect()
    }

    /// What a hold does to the accounts of this shard if its transaction commits. The money of a
    /// pending transfer has left the account before, and what is not spent comes back.
    pub(super) fn hold_changes(&self, hold: &BundleHold) -> Vec<(usize, Change)> {
        let Some(reservation) = hold.key.and_then(|key| self.reservations.get(key)) else {
            return self.changes(&hold.transfers);
        };
        let Transfer { from, to, amount } = hold.transfers[0];
        let rest = reservation.transfer.amount - amount;
        let credits = [(from, rest), (to, amount)].into_iter().filter_map(|(account, amount)| {
            Some((self.index(account)?, Change { is_debit: false, amount: amount.unsigned_abs() }))
        });
        credits.collect()
    }

    /// The changes, if this shard may make them now. Of several reasons against it, the first one
    /// in order of precedence counts.
    fn feasible_changes(
        &self,
        session: &ActiveSession,
        bundle: &Bundle<'_>,
        transfers: &[Transfer],
    ) -> Result<Vec<(usize, Change)>, Reason> {
        let takes_part = |account| self.takes_part(account, |shard| bundle.includes(shard));
        let judge = |transfer: &Transfer| {
            check(transfer)?;
            let known = [transfer.from, transfer.to].into_iter().all(takes_part);
            if known && self.own_account(transfer).is_some() { Ok(()) } else { Err(Reason::UnknownAccount) }
        };
        if let Some(reason) = transfers.iter().filter_map(|transfer| judge(transfer).err()).min() {
            return Err(reason);
        }
        let changes = self.changes(transfers);
        // Another shard will refuse a credit of more than all money. Here it would not fit.
        let is_impossible = |(_, change): &(usize, Change)| change.amount > i64::MAX as u64;
        if changes.iter().any(is_impossible) {
            return Err(Reason::InsufficientBalance);
        }
        if changes.iter().any(|(index, _)| self.is_locked(self.accounts.get(*index))) {
            return Err(Reason::LockContention);
        }
        let lacks = |(index, change): &&(usize, Change)| {
            change.is_debit && self.accounts.get(*index).available() < change.amount
        };
        let short = changes.iter().filter(lacks);
        let reasons = short.map(|(index, change)| self.shortage(session, *index, change.amount));
        reasons.min().map_or(Ok(changes), Err)
    }

    /// Applies the decision on a transaction of several transfers.
    pub(super) fn settle_bundle(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        commit: bool,
        effects: &mut Effects,
    ) {
        let hold = self.remove_bundle_hold(txn.id).expect("T5: an undecided YES has its hold");
        for (index, change) in self.hold_changes(&hold) {
            self.release_change(index, change, Holder::Bundle, commit);
        }
        match hold.key {
            Some(key) if self.reservations.get(key).is_some() => self.settle_post(key, &hold, commit),
            Some(key) => self.settle_key(key, commit),
            None => {}
        }
        if commit {
            effects.block_commits.add_bundle(txn.index, &hold.transfers);
            effects.bundles.push((txn.id, hold.participants.clone()));
        }
        self.record(session, txn, if commit { Register::YesCommitted } else { Register::YesAborted });
        Range::extend(&mut effects.settled, txn.id);
    }
}
