//! Computes the effect of a transaction on the named accounts of this shard, and checks whether it
//! is allowed. Nothing here changes the state.
//!
//! The idempotency key is checked first, so a retry gets the original stamp even if an account was
//! frozen or closed since. If several causes speak against a transaction, the first in the order of
//! [`Cause`] is reported.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Ledger;
use super::accounts::{AccountRow, OpeningLimit};
use super::keys::{
    EarlierUse, KeyPurpose, LOST_HOLD, contents_from, ends_reservation, hash_key, reservation_end_hash,
};
use super::look_ahead::{Place, ResolvedEntry};
use super::request_keys::{Claimant, RequestKeyState};
use crate::bank::command::{EntryTransfer, KeyFinding, LedgerBlock, LedgerEntry};
use crate::bank::levels::Feature;
use crate::base::config::rules::Rules;
use crate::ledger::{
    Cause, Decline, Difference, Direction, Kind, Limit, Mention, Stamp, State, bucket_of, is_world,
};

/// The reason why the shard votes NO on a transaction, which then changes nothing.
pub(crate) enum PlanRefusal {
    /// The request is a retry of one that has taken effect with this stamp.
    Duplicate(Stamp),
    /// A transaction in doubt has the same key, or the shard cannot determine yet whether the key
    /// is used.
    Pending,
    /// The locks of transactions in doubt prevent it.
    Contended,
    Declined(Decline),
    /// The request is the retry of one that was finally refused (L15).
    Refused(Decline),
    /// The request would be a retry, but has other fields (L16).
    Differs(Difference),
}

impl<T: Into<Decline>> From<T> for PlanRefusal {
    fn from(decline: T) -> PlanRefusal {
        PlanRefusal::Declined(decline.into())
    }
}

/// The net effect of a transaction on one account of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct NamedLeg {
    /// Positive for a credit, negative for a debit.
    pub(super) change: i128,
    /// The size of the reservation that the transaction spends on this account.
    pub(super) reserved: u64,
    /// The position of the account's row in this shard.
    pub position: u32,
    /// The first mention of the account in the request.
    pub(super) mention: Mention,
}

impl NamedLeg {
    pub(crate) fn change(&self) -> i128 {
        self.change
    }

    /// Returns a leg that moves no money, on the account at `position`.
    pub(super) fn on(position: u32) -> NamedLeg {
        NamedLeg { change: 0, reserved: 0, position, mention: Mention::OWNER }
    }

    /// The part of a debit that no reservation covers.
    pub(super) fn unreserved_debit(&self) -> i128 {
        (-self.change - i128::from(self.reserved)).max(0)
    }
}

/// An idempotency key whose account is in this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct OwnKey {
    pub hash: u128,
    /// The [contents](super::keys::contents_of) of the request, or [`LOST_HOLD`] for a `POST` that
    /// stands in for its `HOLD`, too.
    pub contents: u128,
    /// The row position of the account that owns the key.
    pub owner: u32,
}

/// The effect of a transaction that is allowed.
#[derive(Default)]
pub(crate) struct LedgerPlan {
    pub(super) key: Option<OwnKey>,
    /// The opening of a new account has no legs. A `HOLD` has the leg of its payer, then that of
    /// the key's owner, both without a change.
    pub(super) legs: SmallVec<NamedLeg, 2>,
}

/// The effect that a request is allowed to have on its key.
enum KeyEffect {
    /// The request uses the key, and ends no open reservation.
    Takes,
    /// The request ends the open reservation under the key. The leg is that of the payer.
    Ends(NamedLeg),
    /// The request is a replayed `POST`, and the shard has never seen its `HOLD`.
    LacksHold,
}

/// The inputs for planning one entry.
struct Planning<'a> {
    ledger: &'a Ledger,
    block: &'a LedgerBlock<'a>,
    entry: &'a LedgerEntry<'a>,
    resolved: &'a ResolvedEntry<'a>,
    finding: &'a KeyFinding,
    rules: Rules,
}

impl Ledger {
    /// Overwrites `plan` with the effect of an entry, or returns the reason for refusing it. A plan
    /// is too large to be passed around for every transfer.
    #[inline(always)]
    pub(in crate::bank) fn plan(
        &self,
        block: &LedgerBlock<'_>,
        entry: &LedgerEntry<'_>,
        resolved: &ResolvedEntry<'_>,
        finding: &KeyFinding,
        rules: Rules,
        plan: &mut LedgerPlan,
    ) -> Result<(), PlanRefusal> {
        let LedgerPlan { key, legs } = plan;
        legs.clear();
        let planning = Planning { ledger: self, block, entry, resolved, finding, rules };
        if !entry.request_key.is_empty() && self.owns(entry.account) {
            planning.check_request_key()?;
        }
        if let Kind::Open(limit) = entry.kind {
            *key = None;
            legs.extend(planning.check_opening(limit)?);
            return Ok(());
        }
        let owner = match planning.owner_position() {
            Ok(owner) => owner,
            Err(unknown) => {
                *key = Some(planning.check_key_of_unknown_account(unknown)?);
                return Ok(());
            }
        };
        *key = if entry.key.is_empty() { None } else { owner.map(|owner| planning.key(owner)) };
        let mut spent = None;
        if let Some(key) = key {
            match planning.check_key(*key)? {
                KeyEffect::Takes => {}
                KeyEffect::Ends(leg) => spent = Some(leg),
                KeyEffect::LacksHold => key.contents = LOST_HOLD,
            }
        }
        match (entry.kind, owner) {
            (Kind::Transfer | Kind::Post, _) => planning.payment_legs(spent, legs)?,
            (_, None) => return Err(Cause::UnknownAccount.into()),
            (Kind::Hold { .. }, Some(owner)) => {
                let payer = planning.check_hold()?;
                legs.extend([NamedLeg::on(payer), NamedLeg::on(owner)]);
            }
            (Kind::Void, Some(owner)) => legs.push(NamedLeg::on(owner)),
            (_, Some(owner)) => legs.push(planning.check_account_change(owner)?),
        }
        Ok(())
    }
}

impl Planning<'_> {
    /// Returns the row position of the account `name`, or `None` if the account is in another
    /// participant. `world` resolves to its part in the shard of `other`, the other account of the
    /// transfer. `place` is the result of the look-ahead.
    #[inline(always)]
    fn position(&self, place: Place, name: &[u8], other: &[u8]) -> Result<Option<u32>, Cause> {
        match place {
            Place::Row(position) => Ok(Some(position)),
            Place::Foreign => Ok(None),
            Place::Unresolved => self.search(name, other),
        }
    }

    #[inline(always)]
    fn owner_position(&self) -> Result<Option<u32>, Decline> {
        let position = self.position(self.resolved.owner, self.entry.account, self.entry.account);
        position.map_err(|cause| Decline { cause, mention: Mention::OWNER })
    }

    /// Like [`Planning::position`], for an account that the look-ahead has not found.
    fn search(&self, name: &[u8], other: &[u8]) -> Result<Option<u32>, Cause> {
        let unknown = Cause::UnknownAccount;
        let home = self.ledger.map().home(|| bucket_of(if is_world(name) { other } else { name }));
        if home != self.ledger.shard {
            return if self.ledger.may_include(self.block, home) { Ok(None) } else { Err(unknown) };
        }
        self.ledger.accounts.find(name).map(Some).ok_or(unknown)
    }

    /// Returns the key of the entry. `owner` is the row position of the key's account.
    #[inline(always)]
    fn key(&self, owner: u32) -> OwnKey {
        let Planning { entry, resolved, .. } = self;
        let mut other = self.position(resolved.other, resolved.other_name, entry.account).unwrap_or(None);
        // G8: the first attempt may have found the other account in this shard, before a cut moved
        // it.
        if other.is_none() && self.ledger.has_dead_rows() {
            other = self.ledger.other_row(self.entry);
        }
        let hash = resolved.key.unwrap_or_else(|| hash_key(entry.account, entry.key));
        OwnKey {
            hash,
            contents: contents_from(entry, resolved.first.as_ref(), other, resolved.request_hash),
            owner,
        }
    }

    /// Checks an `OPEN`. Returns `None` for a new account, and the account's leg if a recovery has
    /// opened it again.
    fn check_opening(&self, limit: Limit) -> Result<Option<NamedLeg>, PlanRefusal> {
        let accounts = &self.ledger.accounts;
        let is_strict = self.rules.has(Feature::OneOutcome) && !self.entry.is_replayed;
        match self.owner_position() {
            Ok(Some(position)) if is_strict && accounts.get(position).state == State::Closed => {
                Err(Cause::Closed.into())
            }
            Ok(Some(position)) if accounts.get(position).opening.is_retried_by(limit) => {
                Err(PlanRefusal::Duplicate(self.ledger.info(position).opened))
            }
            Ok(Some(position)) if accounts.get(position).opening == OpeningLimit::LOST => {
                self.check_account_change(position).map(Some)
            }
            Ok(Some(_)) => Err(Cause::Exists.into()),
            _ if !self.ledger.owns(self.entry.account) => Err(Cause::UnknownAccount.into()),
            _ => Ok(None),
        }
    }

    /// Whether the state and the finding together have all uses of the request's keys. A use that
    /// has moved to the index after the leader's search is in neither (J3).
    #[inline]
    fn is_certain(&self) -> bool {
        self.block.searched >= self.ledger.forgotten && !self.finding.is_uncertain()
    }

    /// Checks that the request may use its request key (L10, L15, L16).
    #[cold]
    fn check_request_key(&self) -> Result<(), PlanRefusal> {
        let Planning { ledger, entry, finding, rules, .. } = self;
        // A capture may use the key of its own reservation, and a copy the keys that were shared.
        let may_share =
            !rules.has(Feature::OneOutcome) || entry.is_replayed || entry.request_key == entry.key;
        let state = match ledger.request_key_state(entry, finding, self.is_certain()) {
            RequestKeyState::Unused => return Ok(()),
            RequestKeyState::Refused(decline) => return Err(PlanRefusal::Refused(decline)),
            state => state,
        };

        // The first key may show that the request has nothing left to do.
        let first = ledger.accounts.find(entry.account).map(|owner| self.check_key(self.key(owner)));
        let is_done = match first {
            Some(Err(PlanRefusal::Duplicate(_) | PlanRefusal::Declined(Decline::POSTED_WITHOUT_KEY))) => true,
            Some(_) => matches!(entry.kind, Kind::Open(_)),
            None => false,
        };
        match (state, first) {
            (RequestKeyState::Taken | RequestKeyState::InDoubt, _) if may_share || is_done => Ok(()),
            // Below level 8, a gateway may have made the payment under this very key, and dropped
            // it (A5).
            _ if entry.kind.pays() && is_done => Ok(()),
            (RequestKeyState::Cancelled, _) => Err(Cause::Cancelled.into()),
            (RequestKeyState::Taken, Some(Err(PlanRefusal::Pending))) => Err(PlanRefusal::Pending),
            // A dry run may be a post whose gateway has found no reservation. Its coordinator has
            // to learn whether there is one by now.
            (
                RequestKeyState::Taken,
                None | Some(Err(PlanRefusal::Declined(Decline { cause: Cause::NotReserved, .. }))),
            ) if entry.is_dry_run() => Ok(()),
            (RequestKeyState::Taken, _) => Err(Cause::KeyReused.into()),
            _ => Err(PlanRefusal::Pending),
        }
    }

    /// Checks a request whose owner is `unknown`. Only the record of a refusal may use the key of
    /// such an account, and that record outlasts its opening (L15).
    #[cold]
    fn check_key_of_unknown_account(&self, unknown: Decline) -> Result<OwnKey, PlanRefusal> {
        let Planning { ledger, entry, rules, .. } = self;
        if !rules.has(Feature::OneOutcome) || entry.key.is_empty() || !ledger.owns(entry.account) {
            return Err(unknown.into());
        }

        // Only a lock and a reservation use the position of the owner.
        let key = self.key(u32::MAX);
        match self.check_key(key) {
            Ok(_) if entry.refusal().is_some() => Ok(key),
            Ok(_) | Err(PlanRefusal::Declined(Decline { cause: Cause::NotReserved, .. })) => {
                Err(unknown.into())
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Checks that the request may use its key (L5).
    #[inline(always)]
    fn check_key(&self, own: OwnKey) -> Result<KeyEffect, PlanRefusal> {
        let key = own.hash;
        let Planning { ledger, entry, finding, .. } = self;
        // T3: the client of a transaction in doubt may know its outcome already, so no answer is
        // safe yet.
        if ledger.claims.keys.contains(&key) {
            return Err(PlanRefusal::Pending);
        }
        if entry.cancels_key() {
            ledger.check_unused(key)?;
        }
        let (first, end) = finding.uses();
        let ends_reservation = ends_reservation(entry.kind);
        let Some(first) = self.earlier_use(own, key, first)? else {
            if entry.needs_unused_key(self.rules) {
                ledger.check_unused(key)?;
            }
            // An open reservation proves that the key is used, so the finding is wrong. A second
            // reservation would replace the first.
            if matches!(entry.kind, Kind::Hold { .. }) && ledger.reservations.get(key).is_some() {
                return Err(PlanRefusal::Pending);
            }
            if entry.is_replayed_post() {
                return Ok(KeyEffect::LacksHold);
            }
            return if ends_reservation { Err(Cause::NotReserved.into()) } else { Ok(KeyEffect::Takes) };
        };
        // L9: a forced `CANCEL` blocks the key, whatever earlier use of it the recovery has kept.
        if entry.blocks_key() && !first.is_same {
            let is_posting = ledger.reservations.get(key).is_some_and(|held| held.is_posting);
            return if is_posting { Err(PlanRefusal::Pending) } else { Ok(KeyEffect::Takes) };
        }
        if !ends_reservation || first.purpose != KeyPurpose::Reserved {
            return Err(self.answer_for_used_key(first));
        }
        let Some(reservation) = ledger.reservations.get(key) else {
            let end = self.earlier_use(own, reservation_end_hash(key), end)?.ok_or(PlanRefusal::Pending)?;
            // L9: in the original bank, the `POST` paid before the reservation ended.
            let is_late = entry.is_replayed_post() && end.purpose == KeyPurpose::Released;
            return if is_late { Ok(KeyEffect::Takes) } else { Err(self.answer_for_used_key(end)) };
        };
        if reservation.is_posting {
            return Err(PlanRefusal::Pending);
        }
        let held = reservation.transfer();
        // L9: a recovery may have lost the first transfer of a `POST`.
        let are_replayed = entry.is_replayed && reservation.entry().is_replayed;
        let is_its_rest = |posted: &EntryTransfer<'_>| are_replayed && posted.from == held.from;
        if let Some(posted) = entry.transfers().next().filter(|posted| !is_its_rest(posted)) {
            if (posted.index, posted.from, posted.to) != (0, held.from, held.to) {
                return Err(Cause::KeyReused.into());
            }
            if posted.amount > held.amount {
                let has_own_refusal = self.rules.has(Feature::AboveHold);
                return Err(if has_own_refusal {
                    Decline::ABOVE_HOLD.into()
                } else {
                    Cause::KeyReused.into()
                });
            }
        }
        Ok(KeyEffect::Ends(NamedLeg {
            reserved: held.amount,
            mention: Mention::sender(0),
            ..NamedLeg::on(reservation.payer)
        }))
    }

    /// Returns the use that the state has under `hash`, or else the one that the leader has
    /// `found`.
    #[inline(always)]
    fn earlier_use(
        &self,
        own: OwnKey,
        hash: u128,
        found: Option<EarlierUse>,
    ) -> Result<Option<EarlierUse>, PlanRefusal> {
        let Planning { ledger, entry, .. } = self;
        match ledger.keys.get(hash) {
            Some(recent) => {
                Ok(Some(recent.earlier(entry, own.contents, ledger.recent_claimant(entry, own.hash))))
            }
            None if self.is_certain() => Ok(found),
            None => Err(PlanRefusal::Pending),
        }
    }

    /// Returns the response to a request whose key has been used before.
    fn answer_for_used_key(&self, earlier: EarlierUse) -> PlanRefusal {
        match (earlier.purpose, self.entry.kind) {
            _ if let Some(decline) = earlier.refusal => PlanRefusal::Refused(decline),
            (KeyPurpose::Refused, Kind::Cancel) => PlanRefusal::Duplicate(earlier.stamp),
            (KeyPurpose::Refused, Kind::Post | Kind::Void) => Cause::NotReserved.into(),
            (KeyPurpose::Released, Kind::Void) => PlanRefusal::Duplicate(earlier.stamp),
            (KeyPurpose::Released, _) => Cause::NotReserved.into(),
            (_, Kind::Post) if earlier.is_same && earlier.claimant == Claimant::Missing => {
                Decline::POSTED_WITHOUT_KEY.into()
            }
            _ if earlier.is_same => PlanRefusal::Duplicate(earlier.stamp),
            (KeyPurpose::Cancelled, _) => Cause::Cancelled.into(),
            _ => Cause::KeyReused.into(),
        }
    }

    /// Computes and checks the legs of all transfers. `spent` is the leg of the reservation that
    /// the first transfer spends.
    #[inline(always)]
    fn payment_legs(
        &self,
        spent: Option<NamedLeg>,
        legs: &mut SmallVec<NamedLeg, 2>,
    ) -> Result<(), PlanRefusal> {
        if let Some(leg) = spent {
            legs.push(leg);
        }
        let first = match &self.resolved.first {
            Some(only) if !self.entry.is_list() => self.add_legs(only, legs),
            // Each transfer is checked separately. Otherwise, money could pass through a frozen
            // account (L6).
            _ => self.entry.transfers().filter_map(|one| self.add_legs(&one, legs)).min(),
        };
        if let Some(decline) = first {
            return Err(decline.into());
        }
        if spent.is_some() || self.entry.is_list() {
            merge_legs(legs);
        }
        self.check(legs)
    }

    /// Returns what the look-ahead knows about an account of one of the entry's transfers.
    #[inline(always)]
    fn place_of(&self, name: &[u8]) -> Place {
        if std::ptr::eq(name, self.resolved.other_name) {
            self.resolved.other
        } else if self.entry.is_owner(name) {
            self.resolved.owner
        } else {
            Place::Unresolved
        }
    }

    /// Appends the legs that a transfer has in this shard, or returns the first reason against it.
    #[inline(always)]
    fn add_legs(&self, transfer: &EntryTransfer<'_>, legs: &mut SmallVec<NamedLeg, 2>) -> Option<Decline> {
        match (self.leg(transfer, Direction::Out), self.leg(transfer, Direction::In)) {
            (Ok(debit), Ok(credit)) => {
                if let Some(debit) = debit {
                    legs.push(debit);
                }
                if let Some(credit) = credit {
                    legs.push(credit);
                }
                None
            }
            (Err(one), Err(other)) => Some(one.min(other)),
            (Err(decline), _) | (_, Err(decline)) => Some(decline),
        }
    }

    /// Returns the leg for the sender (`Direction::Out`) or the receiver of a transfer, or `None`
    /// if that account is in another participant.
    #[inline(always)]
    fn leg(&self, transfer: &EntryTransfer<'_>, direction: Direction) -> Result<Option<NamedLeg>, Decline> {
        let EntryTransfer { index, from, to, amount } = *transfer;
        let sender = Mention::sender(index);
        let receiver = Mention::receiver(index);
        let (name, mention, other, other_mention, change) = match direction {
            Direction::Out => (from, sender, to, receiver, -i128::from(amount)),
            _ => (to, receiver, from, sender, i128::from(amount)),
        };
        // A part of `world` is missing only if the other account is missing, so report that
        // account.
        let blame = |cause| Decline { cause, mention: if is_world(name) { other_mention } else { mention } };
        let Some(position) = self.position(self.place_of(name), name, other).map_err(blame)? else {
            return Ok(None);
        };
        match self.ledger.accounts.get(position).state {
            State::Closed => Err(Decline { cause: Cause::Closed, mention }),
            state if state.stops(direction) && !self.entry.ignores_restrictions() => {
                Err(Decline { cause: Cause::Frozen, mention })
            }
            _ => Ok(Some(NamedLeg { change, reserved: 0, position, mention })),
        }
    }

    /// Checks a `HOLD`, and returns the row position of the account that pays. A reservation is
    /// checked like a debit. The coordinator checks its receiver (L17).
    fn check_hold(&self) -> Result<u32, PlanRefusal> {
        let transfer = self.resolved.first.expect("P4: the leader has checked the entry");
        let debit = self.leg(&transfer, Direction::Out)?.ok_or(Cause::UnknownAccount)?;
        self.check(&[debit])?;
        Ok(debit.position)
    }

    /// Checks a request that changes the limit, the state or the metadata of an account, or that
    /// only cancels a key.
    fn check_account_change(&self, position: u32) -> Result<NamedLeg, PlanRefusal> {
        let row = self.ledger.accounts.get(position);
        let claim = self.ledger.claims.of(position);
        match self.entry.kind {
            Kind::Cancel => Ok(NamedLeg::on(position)),
            _ if row.state == State::Closed => Err(Cause::Closed.into()),
            Kind::Metadata if !self.ledger.has_room_for_edit(position, self.entry.metadata()) => {
                Err(Cause::MetadataFull.into())
            }
            Kind::Close if claim.locks > 0 => Err(PlanRefusal::Contended),
            Kind::Close if row.balance != 0 || claim.reserved > 0 => Err(Cause::NotEmpty.into()),
            _ => Ok(NamedLeg::on(position)),
        }
    }

    /// Checks that the accounts allow these legs, whatever becomes of their locks and reservations
    /// (L1). The check must hold for every case, because an outcome cannot be refused later. The
    /// refusal is `Contended` if other outcomes of the locks would allow the legs, or if a lock is
    /// exclusive.
    #[inline]
    fn check(&self, legs: &[NamedLeg]) -> Result<(), PlanRefusal> {
        if legs.iter().all(|leg| self.is_allowed_at_worst(leg)) {
            return Ok(());
        }
        let declines = legs.iter().filter_map(|leg| self.decline_at_best(leg));
        Err(declines.min().map_or(PlanRefusal::Contended, PlanRefusal::Declined))
    }

    /// Whether the account allows a leg even after the worst outcomes of its locks.
    #[inline]
    fn is_allowed_at_worst(&self, leg: &NamedLeg) -> bool {
        let row = self.ledger.accounts.get(leg.position);
        let claim = self.ledger.claims.of(leg.position);
        let available = row.balance - claim.reserved;
        let at_worst =
            obstacle(leg, self.limit_of(row), available - claim.debits, row.balance + claim.credits);
        let is_excluded = claim.locks > 0 && self.rules.excludes();
        at_worst.is_none() && !is_excluded || row.name.is_world()
    }

    /// Returns the reason against a leg that remains after the best outcomes of the account's
    /// locks.
    #[cold]
    fn decline_at_best(&self, leg: &NamedLeg) -> Option<Decline> {
        let row = self.ledger.accounts.get(leg.position);
        let claim = self.ledger.claims.of(leg.position);
        let best_available = row.balance - claim.reserved + claim.credits + claim.releases;
        let least_balance = row.balance - claim.debits - if claim.locks > 0 { claim.reserved } else { 0 };
        let cause = obstacle(leg, self.limit_of(row), best_available, least_balance)?;
        (!row.name.is_world()).then_some(Decline { cause, mention: leg.mention })
    }

    #[inline]
    fn limit_of(&self, row: &AccountRow) -> Limit {
        if self.entry.ignores_restrictions() { Limit::NONE } else { row.limit }
    }
}

/// Merges the legs into one for each account, in the order of the accounts' first mentions.
fn merge_legs(legs: &mut SmallVec<NamedLeg, 2>) {
    legs.sort_unstable_by_key(|leg| (leg.position, leg.mention));
    legs.dedup_by(|next, sum| {
        let is_same = next.position == sum.position;
        if is_same {
            sum.change += next.change;
            sum.reserved += next.reserved;
        }
        is_same
    });
    legs.sort_unstable_by_key(|leg| leg.mention);
}

/// Returns the cause that prevents `leg`, if any. A debit is checked against `available`, and a
/// credit against `balance`. Reserved money can be spent whatever the limit is.
#[inline]
fn obstacle(leg: &NamedLeg, limit: Limit, available: i128, balance: i128) -> Option<Cause> {
    if leg.change > 0 {
        return (balance + leg.change > i64::MAX.into()).then_some(Cause::Overflow);
    }
    let debit = leg.unreserved_debit();
    let left = available - debit;
    if debit > 0 && limit.amount().is_some_and(|limit| left < -i128::from(limit.0)) {
        Some(Cause::Insufficient)
    } else if debit > 0 && left < i64::MIN.into() {
        Some(Cause::Overflow)
    } else {
        None
    }
}
