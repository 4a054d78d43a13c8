//! Checks a run of named accounts: are the events of all shards and the answers to all clients
//! consistent with one serial execution?
//!
//! Each transaction has a stamp (a time and a number). The stamps give the serial order, so no
//! search is needed:
//!
//! 1. The events with one stamp must be one transaction that a client submitted, once in each of
//!    its participants.
//! 2. [`model`] executes the transactions in the order of their stamps, and must allow each one.
//! 3. [`states`] adds their effects up in the order in which each shard applied them. The results
//!    must match the lines of the events, and in the end the accounts of the shards.
//! 4. [`answers`] compares refusals with those states, and reads with the states in stamp order.
//! 5. [`readings`] compares statements, past balances and the stream with the model's changes.
//! 6. [`real_time`] compares the order of the stamps with that of the clients' requests and
//!    answers.
//!
//! Every submission that may take effect has a unique memo, which distinguishes it from other
//! submissions with its idempotency key. The *record* of a final refusal (L15) has no memo, and
//! [`refusals`] looks for the submission that explains it.

/// Returns a [`Broken`] rule unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $rule:literal, $($text:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::sim::serializability::ledger::Broken { rule: $rule, text: format!($($text)*) });
        }
    };
}

mod answers;
mod model;
mod readings;
mod real_time;
mod refusals;
mod states;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::ledger::reversal::Reversal;
use crate::ledger::{
    Account, AccountInfo, Decline, Difference, Kind, NamedTransfer, Query, Reading, Request, Stamp, Unread,
};
use crate::ledger::{Entry, EntryKind, Page};
use readings::Past;
use states::States;

pub use model::{ModelAnswer, NamedAccountsModel};
pub use readings::expected_kind;

/// An account with the shard that has it at the end of the run, or the part of `world` that belongs
/// to the accounts of that shard. Because the final shard is used, the model moves nothing when a
/// shard splits.
pub type AccountPart = (ShardId, Account);

/// Returns the shard that had the accounts of `home` at the stamp `at`: `home` itself, or one of
/// its ancestors (G9).
fn owner_at(map: &BucketMap, home: ShardId, at: Stamp) -> ShardId {
    match map.cut_for(home) {
        Some(cut) if at.nanos() <= cut.nanos => owner_at(map, cut.parent, at),
        _ => home,
    }
}

/// Returns the shard that had `account` at the stamp `at`, or `None` for `world`.
pub(crate) fn home_at(map: &BucketMap, account: &Account, at: Stamp) -> Option<ShardId> {
    account.home_in(map).map(|home| owner_at(map, home, at))
}

/// Returns the transaction with which a bank reverses `payment`, whose stamp is `stamp`, and the
/// key of that transaction.
pub fn reversal_of(stamp: Stamp, payment: &Request) -> Option<(Request, String)> {
    let entry = Entry {
        account: Some(payment.account.clone()),
        key: payment.key.as_deref()?.into(),
        transfers: payment.transfers.to_vec(),
        ..Entry::new(stamp, EntryKind::Transfer)
    };
    let page = Page { entries: vec![entry], settled: stamp, is_truncated: false };
    let reversal = Reversal::of(stamp).request(&Reading::Page(page)).ok()?;
    let key = reversal.key.as_deref()?.into();
    Some((reversal, key))
}

/// A violated rule.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{rule}: {text}")]
pub struct Broken {
    pub rule: &'static str,
    pub text: String,
}

/// A shard's YES to a transaction. If no other shard takes part, the vote's stamp is the
/// transaction's stamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardVote {
    pub stamp: Stamp,
    /// The wall time in the vote's slot.
    pub wall: u64,
    /// Whether the shard had level 10 before that slot.
    pub has_one_outcome: bool,
}

/// A transaction or an expiry that has taken effect in one shard.
#[derive(Clone, Debug)]
pub struct AppliedEvent {
    pub shard: ShardId,
    /// The first logical time of the clients at which the event was decided.
    pub decided_at: u64,
    pub stamp: Stamp,
    pub vote: ShardVote,
    /// The request with at least the transfers that concern the shard. For an expiry it is the
    /// `HOLD`.
    pub request: Request,
    pub is_expiry: bool,
    /// The deadline of the reservation that the event creates.
    pub until: Option<u64>,
    /// The change of each account, and its balance afterwards.
    pub lines: BTreeMap<Account, (i128, i128)>,
}

/// The final answer to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteReply {
    /// The request has taken effect, in this submission or in an earlier one.
    Stamped(Stamp),
    /// This submission has taken effect: the answer is not marked as that of a retry.
    Executed(Stamp),
    /// Like `Stamped`, but the request is no retry, because it has another field (L16).
    Differs(Difference),
    Declined(Decline),
    /// Like `Declined`, and no submission of the request will ever take effect (L15).
    Refused(Decline),
    /// The request had no effect, for a reason that has nothing to do with its accounts.
    Aborted,
    /// The request had no effect, and no shard need have checked its key: its pipeline skipped it,
    /// or a gateway could not carry it out.
    Unsent,
}

impl WriteReply {
    /// The stamp that the client has learnt.
    fn stamp(self) -> Option<Stamp> {
        match self {
            WriteReply::Stamped(stamp) | WriteReply::Executed(stamp) => Some(stamp),
            WriteReply::Differs(difference) => Some(difference.original),
            _ => None,
        }
    }
}

/// One submission of a request, with the logical times of its invocation and its final answer.
#[derive(Clone, Debug)]
pub struct Write {
    pub request: Request,
    pub invoked: u64,
    pub replied: Option<(u64, WriteReply)>,
}

/// A read that was answered.
#[derive(Clone, Debug)]
pub struct AnsweredRead {
    pub account: Account,
    pub invoked: u64,
    pub answered: u64,
    pub info: ReadAnswer,
}

/// The result of reading an account.
#[derive(Clone, Debug)]
pub enum ReadAnswer {
    NoAccount,
    Balance(i128),
    Account(AccountInfo),
}

impl ReadAnswer {
    /// Whether an account in this state gives this answer.
    pub fn fits(&self, state: Option<&AccountInfo>) -> bool {
        match self {
            ReadAnswer::NoAccount => state.is_none(),
            ReadAnswer::Balance(balance) => state.is_some_and(|state| state.balance == *balance),
            ReadAnswer::Account(info) => state == Some(info),
        }
    }
}

/// A query about the past that was answered.
#[derive(Clone, Debug)]
pub struct AnsweredQuery {
    pub query: Query,
    pub invoked: u64,
    pub answered: u64,
    pub answer: Result<Reading, Unread>,
}

/// The record of a run at whose end no transaction is in doubt.
#[derive(Clone, Debug)]
pub struct Transcript {
    /// The owners of the buckets at the end, with all cuts.
    pub map: BucketMap,
    pub writes: Vec<Write>,
    pub reads: Vec<AnsweredRead>,
    pub queries: Vec<AnsweredQuery>,
    /// The events of each shard are in the order of their application. Events that a child copied
    /// from its parent are left out.
    pub events: Vec<AppliedEvent>,
    /// The accounts of all shards at the end.
    pub accounts: BTreeMap<AccountPart, AccountInfo>,
    /// Whether the clocks have met the condition under which stamps follow real time (L12).
    pub has_good_clocks: bool,
}

/// A submission that took effect, or the expiry of its reservation.
struct AppliedTransaction<'a> {
    stamp: Stamp,
    request: &'a Request,
    is_expiry: bool,
    events: VecMap<ShardId, &'a AppliedEvent>,
}

impl AppliedTransaction<'_> {
    /// Returns the transaction's event for the accounts that are in the shard `home` at the end of
    /// the run.
    fn event(&self, map: &BucketMap, home: ShardId) -> &AppliedEvent {
        self.events[&owner_at(map, home, self.stamp)]
    }

    /// Returns the stamp of the vote for the accounts of `home`. Without events, returns the
    /// transaction's stamp.
    fn vote(&self, map: &BucketMap, home: ShardId) -> Stamp {
        if self.events.is_empty() { self.stamp } else { self.event(map, home).vote.stamp }
    }

    /// Whether the shard of the key had level 10 when it voted. Without events, it had.
    fn has_one_outcome(&self, map: &BucketMap) -> bool {
        let home = self.request.account.home_in(map).filter(|_| !self.events.is_empty());
        home.is_none_or(|home| self.event(map, home).vote.has_one_outcome)
    }
}

/// Returns the refusal that `request` records, if it is such a record.
pub(crate) fn recorded_refusal(request: &Request) -> Option<Decline> {
    request.labels.refusal().map(|refusal| refusal.decline())
}

type Transactions<'a> = BTreeMap<Stamp, AppliedTransaction<'a>>;

impl Transcript {
    /// # Errors
    ///
    /// Returns the first rule that the run has violated.
    pub fn check(&self) -> Result<(), Broken> {
        let transactions = self.transactions()?;
        let mut model = NamedAccountsModel::with_shards(self.map.clone());
        let mut changes = BTreeMap::new();
        for transaction in transactions.values() {
            self.check_participants(transaction)?;
            changes.insert(transaction.stamp, model.apply(transaction)?);
        }
        let states = States::of(&self.map, &self.events, &changes)?;
        states.check_end(&self.accounts)?;
        let known = self.known();
        let books = States::by_stamp(&self.map, &transactions, &changes);
        answers::check(self, &transactions, &states, &books, &known)?;
        let past = Past { map: &self.map, transactions: &transactions, changes: &changes, known: &known };
        for query in &self.queries {
            past.check(query)?;
        }
        if self.has_good_clocks {
            real_time::check(self, &books, &past)?;
        }
        Ok(())
    }

    /// Returns, for each transaction, the first logical time at which a client had received its
    /// stamp or a shard had applied it.
    fn known(&self) -> BTreeMap<Stamp, u64> {
        let applied = self.events.iter().map(|event| (event.stamp, event.decided_at));
        let replies = self.writes.iter().filter_map(|write| write.replied);
        let acknowledged = replies.filter_map(|(time, reply)| Some((reply.stamp()?, time)));
        let mut known = BTreeMap::new();
        for (stamp, time) in applied.chain(acknowledged) {
            let first = known.entry(stamp).or_insert(time);
            *first = time.min(*first);
        }
        known
    }

    /// Groups the events by stamp into transactions.
    fn transactions(&self) -> Result<Transactions<'_>, Broken> {
        let by_memo: BTreeMap<&str, &Request> =
            self.writes.iter().map(|write| (write.request.memo.as_str(), &write.request)).collect();
        let mut all = Transactions::new();
        let mut stamps = BTreeMap::new();
        for event in &self.events {
            let AppliedEvent { shard, stamp, is_expiry, request: ref part, .. } = *event;
            let mut request = part;
            if recorded_refusal(part).is_none() {
                ensure!(by_memo.contains_key(part.memo.as_str()), "L5", "nobody asked for {part} at {stamp}");
                request = by_memo[part.memo.as_str()];
                let first = *stamps.entry((&request.memo, is_expiry)).or_insert(stamp);
                ensure!(
                    first == stamp,
                    "L3",
                    "one submission of {request} has the stamps {first} and {stamp}"
                );
            }
            let new = AppliedTransaction { stamp, request, is_expiry, events: VecMap::new() };
            let known = all.entry(stamp).or_insert(new);
            let is_same = (known.request, known.is_expiry) == (request, is_expiry);
            ensure!(is_same, "L3", "{stamp} is the stamp of {} and of {request}", known.request);
            ensure!(known.events.insert(shard, event).is_none(), "B3", "{shard} has {stamp} twice");
        }
        Ok(all)
    }

    /// Checks that exactly the participants have the transaction, each with its own transfers or
    /// with all.
    fn check_participants(&self, transaction: &AppliedTransaction<'_>) -> Result<(), Broken> {
        let AppliedTransaction { stamp, request, ref events, .. } = *transaction;
        let homes = |t: &NamedTransfer| [&t.from, &t.to].map(|account| home_at(&self.map, account, stamp));
        let pays = matches!(request.kind, Kind::Transfer | Kind::Post);
        let others = request.transfers.iter().filter(|_| pays).flat_map(homes);
        let expected: BTreeSet<ShardId> =
            others.chain([home_at(&self.map, &request.account, stamp)]).flatten().collect();
        let found: BTreeSet<ShardId> = events.keys().copied().collect();
        ensure!(found == expected, "T2", "{request} at {stamp} is in {found:?} instead of {expected:?}");
        for (shard, event) in events {
            let own = request.transfers.iter().filter(|transfer| homes(transfer).contains(&Some(*shard)));
            let mut whole = Request { handling: Default::default(), ..request.clone() };
            if transaction.is_expiry {
                // L13: an expiry inherits no metadata.
                whole.labels = request.labels.without_later_fields();
            }

            let part = Request { transfers: own.cloned().collect(), ..whole.clone() };
            ensure!(
                event.request == part || event.request == whole,
                "L2",
                "{shard} has {} for {request} at {stamp}",
                event.request
            );
        }
        let highest = events.values().map(|event| event.vote.stamp).max();
        ensure!(highest == Some(stamp), "L3", "{request} has {stamp}, but its highest vote is {highest:?}");
        Ok(())
    }
}
