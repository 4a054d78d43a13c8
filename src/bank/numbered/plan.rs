//! Plans *general* transactions, which have several transfers or an idempotency key. Also computes
//! the legs (the net change of each account) for all transactions of numbered accounts.
//!
//! The checks of a transfer are those of
//! [`validate`](crate::bank::numbered::transaction::validate), in the same order. If several
//! reasons speak against a transaction, the first in order of precedence is reported.

use std::ops::{self, RangeInclusive};
use std::sync::Arc;

use smallvec::SmallVec;

use super::NumberedAccounts;
use super::commit_list::BlockCommits;
use super::lock::{GeneralRecord, NumberedLeg, NumberedLock, PlainRecord};
use crate::bank::command::{Deadline, Fingerprint, Intent, NumberedTransaction, TxnRange};
use crate::bank::numbered::key_rules::{AttemptContext, KeyChange};
use crate::bank::numbered::reservations::NumberedReservation;
use crate::bank::numbered::transaction::check_form;
use crate::bank::participant::session::Register;
use crate::bank::participant::{Block, KeyAnswer, LockRef, LocksOfKind, NoVote, ParticipantVote, YesVote};

use crate::bank::levels::Feature;
use crate::base::types::{AccountId, Reason, ShardId, Transfer, TxnId};

/// The other participant of a block of plain cross-shard transfers.
pub(in crate::bank) struct Partner {
    pub participants: [ShardId; 2],
    /// The accounts with which the other participant began. The range is empty if this shard is not
    /// one of the `participants`, or if the other one is an added shard.
    first_accounts: RangeInclusive<u64>,
}

/// A block with one general transaction, together with the accounts that it is applied to.
pub(in crate::bank) struct GeneralBlock<'a> {
    pub accounts: &'a mut NumberedAccounts,
    pub commits: &'a mut BlockCommits,
    /// A reusable buffer for the legs of the plan.
    pub legs: &'a mut Vec<NumberedLeg>,
    pub id: TxnId,
    pub transaction: &'a NumberedTransaction<'a>,
    pub fingerprint: Option<Fingerprint>,
    /// The hash of the transaction's idempotency key, if the key belongs to this shard.
    pub key: Option<u128>,
}

/// Whether a transaction with this change of its key pays a receiver. Only such transactions appear
/// in the history of commits.
fn pays(change: &Option<KeyChange>) -> bool {
    !matches!(change, Some(KeyChange::Reserve(..) | KeyChange::Void(_) | KeyChange::Cancel(_)))
}

fn is_post(change: &Option<KeyChange>) -> bool {
    matches!(change, Some(KeyChange::Post(..)))
}

impl GeneralBlock<'_> {
    /// Returns the stored form of the transaction's lock.
    fn record(&self, change: &Option<KeyChange>) -> GeneralRecord {
        GeneralRecord {
            transfers: self.transaction.transfers().collect(),
            participants: self.transaction.participants().collect(),
            fingerprint: if is_post(change) { None } else { self.fingerprint },
            key: change.map(KeyChange::key),
        }
    }
}

impl Block for GeneralBlock<'_> {
    type Plan = Option<KeyChange>;
    type Lock = NumberedLock;

    fn range(&self) -> TxnRange {
        TxnRange::one(self.id)
    }

    fn fingerprint(&self, _: usize) -> Option<Fingerprint> {
        self.fingerprint
    }

    fn plan(
        &mut self,
        _: usize,
        locks: &impl LocksOfKind<NumberedLock>,
    ) -> Result<Option<KeyChange>, NoVote> {
        let attempt =
            self.transaction.key.zip(self.key).map(|(keyed, key)| self.accounts.attempt(keyed, key));
        self.legs.clear();
        let change = self.accounts.plan(self.transaction, attempt, self.legs)?;
        self.accounts.check(self.legs, locks)?;
        Ok(change)
    }

    fn needs_lock(&self, change: &Option<KeyChange>) -> bool {
        !self.transaction.is_local() && pays(change)
    }

    fn execute(&mut self, _: usize, change: Option<KeyChange>) -> ParticipantVote {
        for leg in self.legs.iter() {
            self.accounts.balances.change(leg.index, leg.change);
        }
        if let Some(change) = change {
            self.accounts.commit_key(change);
        }
        if pays(&change) {
            ParticipantVote::COMMITTED
        } else {
            ParticipantVote { register: Register::Keyed(KeyAnswer::Done), note: None }
        }
    }

    fn lock(&mut self, _: usize, change: Option<KeyChange>) -> YesVote<NumberedLock> {
        let lock = NumberedLock::General(Arc::new(self.record(&change)), self.legs[..].into());
        if let Some(change) = change {
            self.accounts.lock_key(change);
        }
        self.accounts.lock(lock.legs());
        YesVote { lock: Some(lock), note: None }
    }

    /// A lock that only spends a reservation is exempt, because the limit on reservations already
    /// bounds the number of such locks.
    fn lock_bytes(&self, _: usize, change: &Option<KeyChange>) -> Option<u64> {
        let is_charged = !is_post(change) || self.transaction.transfers().len() > 1;
        let transaction = self.transaction;
        let has_fingerprint = self.fingerprint.is_some() && !is_post(change);
        is_charged.then(|| {
            GeneralRecord::image_bytes(
                transaction.transfers().len(),
                transaction.participants().count(),
                has_fingerprint,
                change.is_some(),
            )
        })
    }

    fn charged_participants(&self) -> SmallVec<ShardId, 4> {
        self.transaction.participants().collect()
    }

    fn owns_lock(&self, _: usize, lock: Option<LockRef<'_, NumberedLock>>) -> bool {
        let Some(NumberedLock::General(record, _)) = lock.map(|lock| lock.record) else { return false };
        record.transfers.iter().copied().eq(self.transaction.transfers())
    }

    fn committed(&mut self, indices: ops::Range<usize>) {
        self.commits.add_locals(indices);
    }
}

impl NumberedAccounts {
    /// Whether the shard's rules have the feature that `transaction` needs.
    pub(in crate::bank) fn supports(&self, transaction: &NumberedTransaction<'_>) -> bool {
        self.rules.has(transaction.feature())
    }

    /// Rebuilds the lock of a plain transfer from its record in an image. An image stores no legs,
    /// so they are computed again. Returns `None` if the record is invalid.
    pub(in crate::bank) fn plain_lock(&self, record: PlainRecord) -> Option<NumberedLock> {
        Some(NumberedLock::Plain(record, self.cross_shard_leg(&record.transfer).ok()?))
    }

    /// Like [`NumberedAccounts::plain_lock`], for a general transaction.
    pub(in crate::bank) fn general_lock(&self, record: Arc<GeneralRecord>) -> Option<NumberedLock> {
        let mut legs = Vec::new();
        match (record.key.and_then(|key| self.reservations.get(key)), &record.transfers[..]) {
            (Some(reservation), all @ [first, ..]) if reservation.covers(first) => {
                self.post_legs(reservation, all.iter().copied(), |_| true, &mut legs).ok()?;
            }
            (Some(_), _) => return None,
            (None, transfers) => self.net_legs(transfers.iter().copied(), |_| true, &mut legs).ok()?,
        }
        Some(NumberedLock::General(record, legs.into()))
    }

    /// Marks the accounts of a lock from an image as locked. The balances in the image already
    /// reflect the lock. Returns `false` if the rules allow no such lock.
    pub(in crate::bank) fn restore_lock(&mut self, lock: &NumberedLock) -> bool {
        for leg in lock.legs() {
            if !self.rules.has(Feature::DebitsAtVote) && self.balances.get(leg.index).is_locked() {
                return false;
            }
            self.mark_locked(*leg);
        }
        true
    }

    /// Pushes the legs of a transaction onto `legs`, and returns the change of its key, if it has
    /// one.
    fn plan(
        &self,
        transaction: &NumberedTransaction<'_>,
        attempt: Option<AttemptContext<'_>>,
        legs: &mut Vec<NumberedLeg>,
    ) -> Result<Option<KeyChange>, NoVote> {
        let takes_part = |account| self.takes_part(account, |shard| transaction.includes(shard));
        let Some(attempt) = attempt else {
            self.net_legs(transaction.transfers(), takes_part, legs)?;
            return Ok(None);
        };
        attempt.check_decided()?;
        attempt.check_unrefused()?;
        let first = || transaction.transfers().next().expect("a hold or a post has a transfer");
        let change = match attempt.intent() {
            Intent::Pay => {
                let entry = attempt.check_unused()?;
                self.net_legs(transaction.transfers(), takes_part, legs)?;
                KeyChange::Pay(entry)
            }
            Intent::Hold(Deadline(until)) => {
                let transfer = first();
                let reservation = attempt.check_hold(transfer, until)?;
                check_form(&transfer)?;
                legs.push(self.leg(transfer.from, -transfer.amount).ok_or(Reason::UnknownAccount)?);
                KeyChange::Reserve(reservation, attempt.contents_with_ttl(transfer))
            }
            Intent::Post => {
                let transfer = first();
                let reservation = attempt.check_post(&transfer)?;
                self.post_legs(&reservation, transaction.transfers(), takes_part, legs)?;
                KeyChange::Post(reservation, transfer, attempt.hash_if_several(transfer))
            }
            // A `VOID` has no leg. Like an expiry, it releases the money whatever locks the account
            // has.
            Intent::Void => KeyChange::Void(attempt.check_void()?),
            Intent::Cancel => {
                let entry = attempt.check_unused()?;
                // L15: a refusal outlasts the adding of its account.
                if attempt.refusal().is_none() {
                    self.balances.index(transaction.first_account()).ok_or(Reason::UnknownAccount)?;
                }
                KeyChange::Cancel(entry)
            }
        };
        Ok(Some(change))
    }

    /// Returns the leg of a plain cross-shard transfer. The transfer's other account has to belong
    /// to `partner`.
    #[inline(always)]
    pub(in crate::bank) fn plan_prepare(
        &self,
        transfer: &Transfer,
        partner: &Partner,
    ) -> Result<NumberedLeg, Reason> {
        let leg = self.cross_shard_leg(transfer)?;
        let other = if leg.is_debit() { transfer.to } else { transfer.from };
        let is_known = match self.balances.map().moved().get(other) {
            Some(arrival) => self.is_partner(arrival.shard, partner.participants),
            None => {
                partner.first_accounts.contains(&other.0)
                    || self.is_later_account_of(other, partner.participants)
            }
        };
        if is_known { Ok(leg) } else { Err(Reason::UnknownAccount) }
    }

    /// Adds the transfers' changes to `legs`, so that it has one net change for each account of
    /// this shard, sorted by account index. Fails if a transfer is invalid, or if `takes_part` is
    /// false for one of its accounts.
    pub(in crate::bank) fn net_legs(
        &self,
        transfers: impl Iterator<Item = Transfer>,
        takes_part: impl Fn(AccountId) -> bool,
        legs: &mut Vec<NumberedLeg>,
    ) -> Result<(), Reason> {
        let mut add = |transfer: Transfer| {
            check_form(&transfer)?;
            let Transfer { from, to, amount } = transfer;
            let before = legs.len();
            legs.extend(self.leg(from, -amount));
            legs.extend(self.leg(to, amount));
            let is_known = legs.len() > before && takes_part(from) && takes_part(to);
            if is_known { Ok(()) } else { Err(Reason::UnknownAccount) }
        };
        let mut refusal: Option<Reason> = None;
        for transfer in transfers {
            if let Err(reason) = add(transfer) {
                refusal = Some(refusal.map_or(reason, |first| first.min(reason)));
            }
        }
        if let Some(reason) = refusal {
            return Err(reason);
        }
        add_up(legs)
    }

    /// Like [`NumberedAccounts::net_legs`], for transfers that spend a reservation. The reserved
    /// money has already left the payer's available balance, so it is credited back first.
    pub(in crate::bank) fn post_legs(
        &self,
        reservation: &NumberedReservation,
        transfers: impl Iterator<Item = Transfer>,
        takes_part: impl Fn(AccountId) -> bool,
        legs: &mut Vec<NumberedLeg>,
    ) -> Result<(), Reason> {
        legs.extend(self.leg(reservation.transfer.from, reservation.transfer.amount));
        self.net_legs(transfers, takes_part, legs)
    }

    /// Returns the leg of a transfer that has one account in this shard.
    #[inline(always)]
    pub(in crate::bank) fn cross_shard_leg(&self, transfer: &Transfer) -> Result<NumberedLeg, Reason> {
        check_form(transfer)?;
        let Transfer { from, to, amount } = *transfer;
        self.leg(from, -amount).or_else(|| self.leg(to, amount)).ok_or(Reason::UnknownAccount)
    }

    /// Returns the leg for an account, if the account is in this shard.
    #[inline(always)]
    fn leg(&self, account: AccountId, change: i64) -> Option<NumberedLeg> {
        Some(NumberedLeg { index: self.balances.index(account)?, change })
    }

    /// Whether this shard is one of the two `participants`, and `account` is a later account (B5)
    /// of the other one. Only that shard knows whether the account exists.
    #[cold]
    fn is_later_account_of(&self, account: AccountId, participants: [ShardId; 2]) -> bool {
        if !self.rules.has(Feature::Growth) {
            return false;
        }
        let home = self.topology.placement().later_place(account);
        home.is_some_and(|(home, _)| self.is_partner(home, participants))
    }

    /// Whether the `participants` are this shard and `other`.
    fn is_partner(&self, other: ShardId, participants: [ShardId; 2]) -> bool {
        other != self.shard && participants.contains(&self.shard) && participants.contains(&other)
    }

    /// Whether `account` is in a shard for which `includes` is true, as far as this shard can
    /// determine. Each shard checks the existence of its own accounts only.
    fn takes_part(&self, account: AccountId, includes: impl Fn(ShardId) -> bool) -> bool {
        let map = self.balances.map();
        let home =
            if self.rules.has(Feature::Growth) { map.home_of(account) } else { map.first_home_of(account) };
        home.is_some_and(|home| {
            includes(home) && (home != self.shard || self.balances.index(account).is_some())
        })
    }

    pub(in crate::bank) fn partner(&self, participants: [ShardId; 2]) -> Partner {
        let first_accounts = match participants {
            [a, b] if a == self.shard && b.0 <= self.topology.clusters => {
                self.topology.placement().first_accounts(b)
            }
            [a, b] if b == self.shard => self.topology.placement().first_accounts(a),
            _ => RangeInclusive::new(1, 0),
        };
        Partner { participants, first_accounts }
    }
}

/// Replaces all legs of each account by their sum, in place.
fn add_up(legs: &mut Vec<NumberedLeg>) -> Result<(), Reason> {
    legs.sort_unstable_by_key(|leg| leg.index);
    let mut read = 0;
    let mut written = 0;
    while let Some(same) = legs[read..].chunk_by(|one, next| one.index == next.index).next() {
        let sum: i128 = same.iter().map(|leg| i128::from(leg.change)).sum();
        // The sum does not fit into a leg. It exceeds all money in the bank, so the payers' shards
        // will refuse it in any case.
        if sum.abs() > i64::MAX.into() {
            return Err(Reason::InsufficientBalance);
        }
        read += same.len();
        legs[written] = NumberedLeg { index: same[0].index, change: sum as i64 };
        written += 1;
    }
    legs.truncate(written);
    Ok(())
}
