//! Decides what a transaction would do to the named accounts of this shard, and whether it may.
//! Nothing here changes the state.
//!
//! The key comes first, so a repetition gets its first stamp even if an account was frozen or
//! closed since. Of several causes against a transaction, the first in the order of [`Cause`]
//! counts.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Ledger;
use super::accounts::Opening;
use super::keys::{Earlier, LOST_HOLD, Purpose, contents_of, end_of, ends_reservation, hash_key};
use super::look_ahead::Known;
use crate::bank::command::{EntryTransfer, Finding, LedgerBlock, LedgerEntry};
use crate::ledger::{Cause, Decline, Direction, Kind, Limit, Mention, Stamp, State, bucket_of, is_world};

/// Why a transaction changes nothing.
pub(crate) enum Refusal {
    /// The same request took effect before, with this stamp.
    Repeated(Stamp),
    /// An undecided transaction has the same key, or nobody can tell yet whether the key is used.
    Pending,
    /// Undecided transactions are in the way.
    Contended,
    Declined(Decline),
}

impl<T: Into<Decline>> From<T> for Refusal {
    fn from(decline: T) -> Refusal {
        Refusal::Declined(decline.into())
    }
}

/// The net effect of a transaction on one account of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Leg {
    /// Positive for a credit, negative for a debit.
    pub(super) change: i128,
    /// The size of the reservation that the transaction spends on this account.
    pub(super) reserved: u64,
    pub position: u32,
    /// The first place at which the request names the account.
    pub(super) mention: Mention,
}

impl Leg {
    pub(crate) fn change(&self) -> i128 {
        self.change
    }

    /// A leg that moves no money.
    pub(super) fn on(position: u32) -> Leg {
        Leg { change: 0, reserved: 0, position, mention: Mention::OWNER }
    }

    /// The part of a debit that no reservation covers.
    pub(super) fn unreserved_debit(&self) -> i128 {
        (-self.change - i128::from(self.reserved)).max(0)
    }
}

/// A key that this shard remembers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct OwnKey {
    pub hash: u128,
    /// The [contents](contents_of) of the request, or [`LOST_HOLD`] for a `POST` that stands in for
    /// its `HOLD`, too.
    pub contents: u128,
    /// The position of its account.
    pub owner: u32,
}

/// The effect of a transaction that may take place.
pub(crate) struct Plan {
    pub(super) key: Option<OwnKey>,
    /// A new account has none. A reservation has that of its payer, then that of
    /// its owner.
    pub(super) legs: SmallVec<[Leg; 2]>,
}

/// The way in which a request may use its key.
enum KeyUsage {
    /// It ends no open reservation.
    Takes,
    /// It ends the reservation with this leg.
    Ends(Leg),
    /// It is a replayed `POST`, and the shard has never seen its `HOLD`.
    LacksHold,
}

/// An entry that is being planned.
struct Planning<'a> {
    ledger: &'a Ledger,
    block: &'a LedgerBlock<'a>,
    entry: &'a LedgerEntry<'a>,
    known: &'a Known<'a>,
    finding: &'a Finding,
    /// Whether an undecided transaction keeps all others away from its accounts.
    excludes: bool,
}

impl Ledger {
    /// Returns the effect of an entry, if it may take place.
    pub(in crate::bank) fn plan(
        &self,
        block: &LedgerBlock<'_>,
        entry: &LedgerEntry<'_>,
        (known, finding): (&Known<'_>, &Finding),
        excludes: bool,
    ) -> Result<Plan, Refusal> {
        let planning = Planning { ledger: self, block, entry, known, finding, excludes };
        if let Kind::Open(limit) = entry.kind {
            return planning.open(limit).map(|leg| Plan { key: None, legs: leg.into_iter().collect() });
        }
        let owner = planning.position(entry.account, entry.account, Mention::OWNER)?;
        let mut key = owner.filter(|_| !entry.key.is_empty()).map(|owner| planning.key(owner));
        let mut spent = None;
        if let Some(key) = &mut key {
            match planning.check_key(*key)? {
                KeyUsage::Takes => {}
                KeyUsage::Ends(leg) => spent = Some(leg),
                KeyUsage::LacksHold => key.contents = LOST_HOLD,
            }
        }
        let legs = match (entry.kind, owner) {
            (Kind::Transfer | Kind::Post, _) => planning.pay(spent)?,
            (_, None) => return Err(Cause::UnknownAccount.into()),
            (Kind::Hold { .. }, Some(owner)) => {
                planning.hold().map(|payer| [Leg::on(payer), Leg::on(owner)].into())?
            }
            (Kind::Void, Some(owner)) => [Leg::on(owner)].into_iter().collect(),
            (_, Some(owner)) => [planning.change(owner)?].into_iter().collect(),
        };
        Ok(Plan { key, legs })
    }
}

impl Planning<'_> {
    /// The position of an account, or `None` if it is in another participant. `world` has its part
    /// beside the `other` account of the transfer.
    #[inline]
    fn position(&self, name: &[u8], other: &[u8], mention: Mention) -> Result<Option<u32>, Decline> {
        // Only `world` is also in shards that are not its home.
        let known = self.known.accounts.iter().position(|(known, _)| std::ptr::eq(*known, name));
        match known.and_then(|n| self.known.accounts[n].1).filter(|_| !is_world(name)) {
            None if known.is_some_and(|n| self.known.is_foreign[n]) => Ok(None),
            None => self.search(name, other, mention),
            position => Ok(position),
        }
    }

    /// Like [`Planning::position`], for an account that was not found ahead.
    fn search(&self, name: &[u8], other: &[u8], mention: Mention) -> Result<Option<u32>, Decline> {
        let unknown = Decline { cause: Cause::UnknownAccount, mention };
        let home = self.ledger.map().home(|| bucket_of(if is_world(name) { other } else { name }));
        if home != self.ledger.shard {
            return if self.ledger.may_include(self.block, home) { Ok(None) } else { Err(unknown) };
        }
        self.ledger.accounts.find(name).map(Some).ok_or(unknown)
    }

    /// The key of the entry, whose owner is at this position.
    #[inline]
    fn key(&self, owner: u32) -> OwnKey {
        let (other, _) = self.known.accounts[1];
        let other = self.position(other, self.entry.account, Mention::OWNER).ok().flatten();
        // G8: the first attempt may have found the other account here, before a cut.
        let other =
            other.or_else(|| self.ledger.has_dead_rows().then(|| self.ledger.other_row(self.entry))?);
        let hash = self.known.key.unwrap_or_else(|| hash_key(self.entry.account, self.entry.key));
        OwnKey { hash, contents: contents_of(self.entry, other, self.known.contents), owner }
    }

    /// Returns the leg of the account if a recovery has opened it again.
    fn open(&self, limit: Limit) -> Result<Option<Leg>, Refusal> {
        let accounts = &self.ledger.accounts;
        match self.position(self.entry.account, self.entry.account, Mention::OWNER) {
            Ok(Some(position)) if accounts.get(position).opening.is_repeated_by(limit) => {
                Err(Refusal::Repeated(self.ledger.info(position).opened))
            }
            Ok(Some(position)) if accounts.get(position).opening == Opening::LOST => {
                self.change(position).map(Some)
            }
            Ok(Some(_)) => Err(Cause::Exists.into()),
            _ if !self.ledger.owns(self.entry.account) => Err(Cause::UnknownAccount.into()),
            _ => Ok(None),
        }
    }

    /// Checks that the request may use its key (L5).
    fn check_key(&self, OwnKey { hash: key, contents, .. }: OwnKey) -> Result<KeyUsage, Refusal> {
        let Planning { ledger, block, entry, finding, .. } = self;
        // The client of an undecided transaction may know its outcome already (T3).
        if ledger.claims.keys.contains(&key) {
            return Err(Refusal::Pending);
        }
        // The state has the latest uses. It may lack one that has moved to the index after the
        // leader's search (J3).
        let is_certain = block.searched >= ledger.forgotten && !finding.is_uncertain();
        let earlier = |key, found: Option<Earlier>| match ledger.keys.get(key) {
            Some(recent) => Ok(Some(recent.earlier(entry.kind, contents))),
            None if is_certain => Ok(found),
            None => Err(Refusal::Pending),
        };
        let (first, end) = finding.uses();
        let ends_reservation = ends_reservation(entry.kind);
        let Some(first) = earlier(key, first)? else {
            // The state proves this finding wrong. A second reservation would replace the first.
            if matches!(entry.kind, Kind::Hold { .. }) && ledger.reservations.get(key).is_some() {
                return Err(Refusal::Pending);
            }
            if entry.is_replayed_post() {
                return Ok(KeyUsage::LacksHold);
            }
            return if ends_reservation { Err(Cause::NotReserved.into()) } else { Ok(KeyUsage::Takes) };
        };
        // L9: a block follows whatever the recovery has kept under the key.
        if entry.blocks_key() && !first.is_same {
            let is_posting = ledger.reservations.get(key).is_some_and(|held| held.is_posting);
            return if is_posting { Err(Refusal::Pending) } else { Ok(KeyUsage::Takes) };
        }
        if !ends_reservation || first.purpose != Purpose::Reserved {
            return Err(self.compare(first));
        }
        let Some(reservation) = ledger.reservations.get(key) else {
            let end = earlier(end_of(key), end)?.ok_or(Refusal::Pending)?;
            // L9: the other bank has paid before its reservation ended.
            let is_late = entry.is_replayed_post() && end.purpose == Purpose::Released;
            return if is_late { Ok(KeyUsage::Takes) } else { Err(self.compare(end)) };
        };
        if reservation.is_posting {
            return Err(Refusal::Pending);
        }
        let held = reservation.transfer();
        let is_covered = |posted: EntryTransfer<'_>| {
            (posted.place, posted.from, posted.to) == (0, held.from, held.to) && posted.amount <= held.amount
        };
        // L9: a recovery may have lost the first transfer of a `POST`.
        let are_replayed = entry.is_replayed && reservation.entry().is_replayed;
        let is_its_rest = |posted: EntryTransfer<'_>| are_replayed && posted.from == held.from;
        if !entry.transfers().take(1).all(|posted| is_covered(posted) || is_its_rest(posted)) {
            return Err(Cause::KeyReused.into());
        }
        Ok(KeyUsage::Ends(Leg {
            reserved: held.amount,
            mention: Mention::sender(0),
            ..Leg::on(reservation.payer)
        }))
    }

    /// The answer to a request that finds an earlier use of its key.
    fn compare(&self, earlier: Earlier) -> Refusal {
        match (earlier.purpose, self.entry.kind) {
            (Purpose::Released, Kind::Void) => Refusal::Repeated(earlier.stamp),
            (Purpose::Released, _) => Cause::NotReserved.into(),
            _ if earlier.is_same => Refusal::Repeated(earlier.stamp),
            (Purpose::Cancelled, _) => Cause::Cancelled.into(),
            _ => Cause::KeyReused.into(),
        }
    }

    /// The legs of all transfers. `spent` is the leg of the reservation that the first one spends.
    fn pay(&self, spent: Option<Leg>) -> Result<SmallVec<[Leg; 2]>, Refusal> {
        let mut legs = SmallVec::<[Leg; 2]>::new();
        let mut first = None::<Decline>;
        if let Some(leg) = spent {
            legs.push(leg);
        }
        for transfer in self.entry.transfers() {
            // Each transfer counts for itself, or a frozen account could serve as a corridor (L6).
            for direction in [Direction::Out, Direction::In] {
                match self.leg(&transfer, direction) {
                    Ok(leg) => {
                        if let Some(leg) = leg {
                            legs.push(leg);
                        }
                    }
                    Err(decline) => first = Some(first.map_or(decline, |first| first.min(decline))),
                }
            }
        }
        first.map_or(Ok(()), Err)?;
        if spent.is_some() || self.entry.is_list() {
            net(&mut legs);
        }
        self.check(&legs).map(|()| legs)
    }

    /// One side of a transfer, if that is in this shard.
    #[inline(always)]
    fn leg(&self, transfer: &EntryTransfer<'_>, direction: Direction) -> Result<Option<Leg>, Decline> {
        let EntryTransfer { place, from, to, amount } = *transfer;
        let sender = (from, Mention::sender(place));
        let receiver = (to, Mention::receiver(place));
        let (((name, mention), other), change) = match direction {
            Direction::Out => ((sender, receiver), -i128::from(amount)),
            _ => ((receiver, sender), i128::from(amount)),
        };
        // A part of `world` is missing only if the other account is.
        let blamed = if is_world(name) { other.1 } else { mention };
        let Some(position) = self.position(name, other.0, blamed)? else { return Ok(None) };
        match self.ledger.accounts.get(position).state {
            State::Closed => Err(Decline { cause: Cause::Closed, mention }),
            state if state.stops(direction) && !self.entry.passes_restrictions() => {
                Err(Decline { cause: Cause::Frozen, mention })
            }
            _ => Ok(Some(Leg { change, reserved: 0, position, mention })),
        }
    }

    /// The position of the account that pays. A reservation is checked like a debit, and does not
    /// look at the receiver.
    fn hold(&self) -> Result<u32, Refusal> {
        let transfer = self.entry.transfers().next().expect("P4: the leader has checked the entry");
        let debit = self.leg(&transfer, Direction::Out)?.ok_or(Cause::UnknownAccount)?;
        self.check(&[debit]).map(|()| debit.position)
    }

    /// Checks a request that changes the account itself, or only takes its key.
    fn change(&self, position: u32) -> Result<Leg, Refusal> {
        let row = self.ledger.accounts.get(position);
        let claim = self.ledger.claims.of(position);
        match self.entry.kind {
            Kind::Cancel => Ok(Leg::on(position)),
            _ if row.state == State::Closed => Err(Cause::Closed.into()),
            Kind::Close if claim.locks > 0 => Err(Refusal::Contended),
            Kind::Close if row.balance != 0 || claim.reserved > 0 => Err(Cause::NotEmpty.into()),
            _ => Ok(Leg::on(position)),
        }
    }

    /// Checks that the accounts allow these legs, whatever becomes of their locks and reservations
    /// (L1). An outcome cannot be refused.
    fn check(&self, legs: &[Leg]) -> Result<(), Refusal> {
        let mut first = None::<Decline>;
        let mut is_contended = false;
        for leg in legs {
            let row = self.ledger.accounts.get(leg.position);
            let claim = self.ledger.claims.of(leg.position);
            if row.name.is_world() {
                continue;
            }
            let limit = if self.entry.passes_restrictions() { Limit::NONE } else { row.limit };
            let available = row.balance - claim.reserved;
            let at_worst = obstacle(leg, limit, available - claim.debits, row.balance + claim.credits);
            is_contended |= at_worst.is_some() || self.excludes && claim.locks > 0;
            let best_available = available + claim.credits + claim.releases;
            let least_balance = row.balance - claim.debits - if claim.locks > 0 { claim.reserved } else { 0 };
            if let Some(cause) = at_worst.and(obstacle(leg, limit, best_available, least_balance)) {
                let decline = Decline { cause, mention: leg.mention };
                first = Some(first.map_or(decline, |first| first.min(decline)));
            }
        }
        first.map_or(Ok(()), Err)?;
        if is_contended { Err(Refusal::Contended) } else { Ok(()) }
    }
}

/// Leaves one leg for each account, in the order of their first mentions.
fn net(legs: &mut SmallVec<[Leg; 2]>) {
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

/// Why an account with this much available cannot give a debit, or one with this balance cannot
/// take a credit. Reserved money is spent whatever the limit is.
fn obstacle(leg: &Leg, limit: Limit, available: i128, balance: i128) -> Option<Cause> {
    let debit = leg.unreserved_debit();
    let left = available - debit;
    if debit > 0 && limit.amount().is_some_and(|limit| left < -i128::from(limit.0)) {
        Some(Cause::Insufficient)
    } else if debit > 0 && left < i64::MIN.into() || leg.change > 0 && balance + leg.change > i64::MAX.into()
    {
        Some(Cause::Overflow)
    } else {
        None
    }
}
