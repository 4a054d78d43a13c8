//! The part of the [verdict](super::super::verdict) that concerns named accounts.
//!
//! * At most one request takes effect under a key, and at most one ends its reservation. Each
//!   repetition gets the first stamp, and each refusal fits what has taken the key (L5).
//! * Stamps are unique, and in their order the simulator's model allows every request (L1, L3).
//! * Every account has exactly the money that follows from the acknowledged requests, so none of
//!   them is lost or done twice. Each currency adds up to zero with `world` (L2).
//! * The stream and all balances that readers have seen [fit these requests](super::past).

use std::collections::{BTreeMap, BTreeSet};

use shardpaxosbank::internal::sim::serializability::ledger::NamedAccountsModel;
use shardpaxosbank::ledger::{Account, Kind, Request, Stamp};
use shardpaxosbank::types::Reason;

use super::super::record::{Answer, Entry, Record};
use super::super::state::{NamedFunds, State};
use super::SHORT_TTL;
use super::past::{self, Effect};
use super::readers::Streamed;

/// Returns the faults that each check finds.
pub fn judge(records: &[Record], state: &State) -> [Vec<String>; 8] {
    let entries = records.iter().flat_map(|record| &record.entries);
    let answered: Vec<Answered> = entries.filter_map(Answered::of).collect();
    let mut effects = Effects::default();
    let stamps = answered.iter().filter_map(|one| effects.take(one).err()).collect();
    let impossible = answered.iter().filter(|one| !effects.allow(one));
    let impossible = impossible.map(|one| format!("{:?} has an impossible answer", one.entry));
    let refusals = impossible.chain(check_records(&state.stream, &answered)).collect();
    let (expected, order) = effects.replay();
    let effects = effects.in_order();
    let found = &state.named;
    let streams = records.iter().filter_map(|record| record.stream.as_ref());
    let consumed = streams.flat_map(|stream| past::check_stream("the consumer", stream, &effects)).collect();
    let reread = past::check_stream("a later reader", &state.stream, &effects);
    let seen = past::check_sights(records.iter().flat_map(|record| &record.sights), &effects);
    [stamps, refusals, order, check_funds(&expected, found), check_sums(found), consumed, reread, seen]
}

/// Checks that each refusal in the stream was told to a client (L15).
fn check_records(stream: &[Streamed], answered: &[Answered]) -> Vec<String> {
    let refused = answered.iter().filter(|one| one.answer == Answer::Refused(Reason::InsufficientBalance));
    let keys: BTreeSet<_> =
        refused.map(|one| (Some(one.request.account()), one.entry.identity.key())).collect();
    let is_untold =
        |entry: &&Streamed| entry.is_refusal && !keys.contains(&(entry.account.as_ref(), Some(&entry.key)));
    stream
        .iter()
        .filter(is_untold)
        .map(|entry| format!("{entry:?} is a refusal that nobody was told"))
        .collect()
}

/// A request of named accounts and its final answer.
struct Answered<'a> {
    entry: &'a Entry,
    request: &'a Request,
    replied: u64,
    answer: Answer,
}

/// The part of a key that one request can take.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    account: &'a Account,
    /// `None` for the opening of the account.
    key: Option<&'a str>,
    /// Whether this is the end of the key's reservation.
    is_end: bool,
}

impl<'a> Answered<'a> {
    fn of(entry: &'a Entry) -> Option<Answered<'a>> {
        let (replied, answer) = entry.answer?;
        Some(Answered { entry, request: entry.request.named()?, replied, answer })
    }

    fn place(&self) -> Place<'a> {
        let is_end = matches!(self.request.kind(), Kind::Post | Kind::Void);
        Place { account: self.request.account(), key: self.entry.identity.key(), is_end }
    }
}

/// The requests that have taken effect, each with the first entry that got its stamp.
#[derive(Default)]
struct Effects<'a>(BTreeMap<Place<'a>, (Stamp, &'a Answered<'a>)>);

impl<'a> Effects<'a> {
    /// Notes an answer if it is a stamp.
    fn take(&mut self, one: &'a Answered<'a>) -> Result<(), String> {
        let Answer::Stamped(stamp) = one.answer else { return Ok(()) };
        let (first_stamp, first) = *self.0.entry(one.place()).or_insert((stamp, one));
        if first.request != one.request {
            Err(format!("both {} and {} have taken effect", first.request, one.request))
        } else if first_stamp != stamp {
            Err(format!("{} has the stamp {first_stamp}, and its repetition gets {stamp}", one.request))
        } else {
            Ok(())
        }
    }

    /// The `HOLD` that has taken the key of this place.
    fn hold(&self, place: Place<'a>) -> Option<&'a Request> {
        let (_, first) = self.0.get(&Place { is_end: false, ..place })?;
        Some(first.request).filter(|request| matches!(request.kind(), Kind::Hold { .. }))
    }

    /// Whether a correct bank may give this answer, given everything that has taken effect.
    fn allow(&self, one: &Answered<'a>) -> bool {
        let place = one.place();
        let taker = self.0.get(&place).map(|(_, taker)| *taker);
        let rival = taker.filter(|taker| taker.request != one.request);
        let rival_is = |kind| rival.is_some_and(|rival| rival.request.kind() == kind);
        match one.answer {
            Answer::Stamped(_) => !place.is_end || self.hold(place).is_some(),
            Answer::Cancelled => rival_is(Kind::Cancel),
            Answer::NotReserved => {
                let short = Kind::Hold { seconds: SHORT_TTL.as_secs() };
                let expires = self.hold(place).is_some_and(|hold| hold.kind() == short);
                rival_is(Kind::Void)
                    && (expires || rival.is_some_and(|void| void.entry.invoked <= one.replied))
            }
            Answer::Refused(Reason::IdReused) => {
                rival.is_some() && !rival_is(Kind::Cancel) && !rival_is(Kind::Void)
            }
            // A key that is known to be taken answers before any balance does.
            Answer::Refused(Reason::InsufficientBalance) => {
                !place.is_end && taker.is_none_or(|taker| taker.replied >= one.entry.invoked)
            }
            Answer::Refused(Reason::LockContention | Reason::NoQuorum | Reason::StorageFull) => true,
            Answer::Refused(_) | Answer::Done | Answer::Balance(_) => false,
        }
    }

    fn in_order(&self) -> Vec<Effect<'a>> {
        let effect = |&(stamp, one): &(Stamp, &'a Answered<'a>)| Effect {
            stamp,
            request: one.request,
            key: one.entry.identity.key(),
            replied: one.replied,
        };
        let mut effects: Vec<Effect> = self.0.values().map(effect).collect();
        effects.sort_by_key(|effect| effect.stamp);
        effects
    }

    /// Applies the effects in the order of their stamps. Returns the resulting accounts, and the
    /// faults of this order.
    fn replay(&self) -> (BTreeMap<Account, NamedFunds>, Vec<String>) {
        let mut order: Vec<(Stamp, &Answered)> = self.0.values().copied().collect();
        order.sort_by_key(|(stamp, _)| *stamp);
        let twins = order.array_windows().filter(|[(a, _), (b, _)]| a == b);
        let mut faults: Vec<String> = twins
            .map(|[(stamp, a), (_, b)]| format!("{} and {} share the stamp {stamp}", a.request, b.request))
            .collect();
        let mut model = NamedAccountsModel::default();
        for (stamp, one) in order {
            if let Err(broken) = model.book(stamp, one.request) {
                faults.push(format!("in the order of stamps, {broken}"));
            }
        }
        (funds_of(&model), faults)
    }
}

/// The accounts of the model, and `world` of their currencies.
fn funds_of(model: &NamedAccountsModel) -> BTreeMap<Account, NamedFunds> {
    let mut funds = BTreeMap::new();
    for account in model.accounts().flat_map(|account| [account.clone(), account.world()]) {
        let info = model.account(&account).expect("the model has listed it");
        funds.insert(
            account,
            NamedFunds { balance: info.balance as i64, reserved: info.reserved as i64, opened: info.opened },
        );
    }
    funds
}

fn check_funds(
    expected: &BTreeMap<Account, NamedFunds>,
    found: &BTreeMap<Account, NamedFunds>,
) -> Vec<String> {
    let wrong = expected.iter().filter(|(account, funds)| found.get(account) != Some(funds));
    let fault = |(account, funds)| {
        format!("{account} has {:?}, and the answers add up to {funds:?}", found.get(account))
    };
    wrong.map(fault).collect()
}

fn check_sums(found: &BTreeMap<Account, NamedFunds>) -> Vec<String> {
    let mut sums: BTreeMap<&str, i64> = BTreeMap::new();
    for (account, funds) in found {
        *sums.entry(account.currency()).or_default() += funds.balance;
    }
    let wrong = sums.into_iter().filter(|(_, sum)| *sum != 0);
    wrong
        .map(|(currency, sum)| format!("the balances in {currency} add up to {sum}, world included"))
        .collect()
}
