//! Finds the requests of an ordered call that were overtaken by later requests (O5). Here, a
//! request's *turn* is its place in the order of the call, and not an iteration of an event loop.
//!
//! If a request's answer is lost before the bank has recorded its refusal, a retry could succeed
//! with money that only a later request of the call has brought in.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use crate::calls::{Op, results};
use crate::client::Bank;
use crate::ledger::{Account, Entry, Page, Query, Reading, Request, Stamp};

/// Whether a request has taken effect, as far as the client knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestEffect {
    /// The request took effect with this stamp.
    At(Stamp),
    /// The request has not taken effect so far.
    Absent,
    /// The request has no idempotency key, or the lookup of its key failed. Or the key records a
    /// refusal, so that a retry is harmless and brings the answer (L15).
    Unknown,
}

/// Returns the accounts that a request changes, except `world`, which imposes no order (O1).
pub(crate) fn changed_accounts(request: &Request) -> impl Iterator<Item = &Account> {
    let paid = if request.kind().pays() { request.transfers() } else { &[] };
    let owner = paid.is_empty().then(|| request.account());
    let sides = paid.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
    sides.chain(owner).filter(|account| !account.is_world())
}

/// Returns for each request whether a later request that shares an account has taken effect first.
/// The result is false for a request whose effect is unknown. `requests` must be in call order.
pub(super) fn overtaken(requests: &[(&Request, RequestEffect)]) -> Vec<bool> {
    let mut earliest_successors: HashMap<&Account, Stamp> = HashMap::new();
    let mut overtaken = vec![false; requests.len()];
    for (index, (request, effect)) in requests.iter().enumerate().rev() {
        let successor =
            changed_accounts(request).filter_map(|account| earliest_successors.get(account)).min();
        overtaken[index] = match (*effect, successor) {
            (RequestEffect::At(own), Some(successor)) => *successor < own,
            (RequestEffect::Absent, Some(_)) => true,
            (RequestEffect::Unknown, _) | (_, None) => false,
        };
        if let RequestEffect::At(stamp) = *effect {
            for account in changed_accounts(request) {
                let earliest = earliest_successors.entry(account).or_insert(stamp);
                *earliest = stamp.min(*earliest);
            }
        }
    }
    overtaken
}

impl Bank {
    /// Looks up the idempotency keys of `requests` concurrently. Returns one result for each
    /// request.
    pub(super) fn effects_of(&self, requests: &[Request], deadline: Instant) -> Vec<RequestEffect> {
        let lookups: Vec<Op> = requests.iter().filter_map(lookup_for).collect();
        let read = |op: &Op, outcome, _| results::of_read(op, outcome)?.into_reading();
        let mut answers = self.call(&lookups, deadline.into(), read).into_iter();
        let mut effects = Vec::new();
        for request in requests {
            let answer = if request.key.is_some() { answers.next() } else { None };
            let Some(Ok(Reading::Page(Page { entries, is_truncated: false, .. }))) = answer else {
                effects.push(RequestEffect::Unknown);
                continue;
            };
            if entries.iter().any(|entry| entry.refused().is_some()) {
                effects.push(RequestEffect::Unknown);
                continue;
            }

            let is_own = |entry: &&Entry| {
                entry.kind.name() == request.kind().name() && request.key.as_deref() == Some(&entry.key)
            };
            let own = entries.iter().find(is_own);
            effects.push(own.map_or(RequestEffect::Absent, |entry| RequestEffect::At(entry.stamp)));
        }
        effects
    }
}

fn lookup_for(request: &Request) -> Option<Op> {
    let key = request.key.as_deref()?;
    Some(Op::Query(Arc::new(Query::Lookup { account: request.account().clone(), key: key.into() })))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RequestEffect::{Absent, Unknown};
    use super::*;
    use crate::ledger::Amount;

    fn at(millis: u64) -> RequestEffect {
        RequestEffect::At(format!("{}-100000000001", 1_700_000_000_000 + millis).parse().expect("a stamp"))
    }

    #[test]
    fn a_request_is_overtaken_by_a_later_one_of_its_accounts() {
        let [ann, ben, cy] = ["ann/E", "ben/E", "cy/E"].map(|name| name.parse::<Account>().expect("a name"));
        let rent = Request::transfer("rent", &ann, &ben, Amount(5));
        let salary = Request::deposit("salary", &ann, Amount(9));
        for (own, successor, expected) in [
            (Absent, at(1), true),
            (at(2), at(1), true),
            (at(1), at(2), false),
            (Absent, Absent, false),
            (Absent, Unknown, false),
            (Unknown, at(1), false),
        ] {
            let found = overtaken(&[(&rent, own), (&salary, successor)]);
            assert_eq!(found, [expected, false], "O5: {own:?}, {successor:?}");
        }

        let withdrawal = Request::withdraw("cash", &ann, Amount(5));
        let through_world = Request::deposit("gift", &cy, Amount(1));
        let reserved_for_ann = Request::hold("card", &cy, &ann, Amount(1), Duration::from_secs(1));
        let strangers = [(&withdrawal, Absent), (&through_world, at(1)), (&reserved_for_ann, at(2))];
        assert_eq!(overtaken(&strangers), [false; 3]);
    }
}
