//! The part of the verdict that concerns what the [`readers`](super::readers) have seen (J4).
//!
//! * A stream has every request that has taken effect, once and in the order of stamps, and nothing
//!   else.
//! * Every balance is the one that those requests give at its stamp. A read of the present includes
//!   every payment that was acknowledged before it.

use std::collections::BTreeMap;

use shardpaxosbank::internal::sim::serializability::ledger::expected_kind;
use shardpaxosbank::ledger::{Account, EntryKind, Kind, NamedTransfer, Request, Stamp};

use super::readers::{Sight, Streamed, fingerprint};

/// A request that has taken effect.
pub struct Effect<'a> {
    pub stamp: Stamp,
    pub request: &'a Request,
    pub key: Option<&'a str>,
    /// A moment at which a client got its stamp.
    pub replied: u64,
}

impl Effect<'_> {
    /// The entry that stands for this request in the stream.
    pub fn streamed(&self) -> Streamed {
        let kind = expected_kind(self.request.kind());
        let account = Some(self.request.account().clone());
        let key = self.key.unwrap_or_default().into();
        Streamed {
            stamp: self.stamp,
            kind,
            account,
            key,
            transfers: fingerprint(self.request.transfers()),
            is_refusal: false,
        }
    }

    fn payments(&self) -> &[NamedTransfer] {
        if matches!(self.request.kind(), Kind::Transfer | Kind::Post) {
            self.request.transfers()
        } else {
            &[]
        }
    }
}

/// Compares the stream that `reader` has got with the effects.
pub fn check_stream(reader: &str, stream: &[Streamed], effects: &[Effect]) -> Vec<String> {
    let disordered = stream.array_windows().filter(|[one, next]| one.stamp >= next.stamp);
    let mut faults: Vec<String> =
        disordered.map(|[one, next]| format!("{reader} gets {} behind {}", next.stamp, one.stamp)).collect();
    let mut unexplained: BTreeMap<Stamp, &Streamed> =
        stream.iter().filter(|entry| !entry.is_refusal).map(|entry| (entry.stamp, entry)).collect();
    for effect in effects {
        let expected = effect.streamed();
        let Effect { stamp, request, .. } = effect;
        // `VOID` also tells the stamp of an expiry.
        let expiry = (expected.kind == EntryKind::Void)
            .then(|| Streamed { kind: EntryKind::Expire, ..expected.clone() });
        match unexplained.remove(stamp) {
            None => faults.push(format!("{reader} misses {stamp}: {request}")),
            Some(entry) if *entry == expected || Some(entry) == expiry.as_ref() => {}
            Some(entry) => faults.push(format!("{reader} gets {entry:?} for {request}")),
        }
    }
    faults
        .extend(unexplained.values().map(|entry| format!("{reader} gets {entry:?}, which nobody was told")));
    faults
}

/// Compares balances with the effects, which are in the order of their stamps.
pub fn check_sights<'a>(sights: impl Iterator<Item = &'a Sight>, effects: &[Effect]) -> Vec<String> {
    let mut balances: BTreeMap<&Account, i128> = BTreeMap::new();
    for NamedTransfer { from, to, amount } in effects.iter().flat_map(Effect::payments) {
        *balances.entry(from).or_default() -= i128::from(amount.0);
        *balances.entry(to).or_default() += i128::from(amount.0);
    }
    // Walks back in time, and undoes the payments. `acknowledged` has the first reply among those
    // of each account that are undone.
    let mut sights = sights.collect::<Vec<_>>();
    let mut effects = effects.iter().rev().peekable();
    let mut acknowledged = BTreeMap::<&Account, (u64, Stamp)>::new();
    let mut faults = Vec::new();
    sights.sort_by_key(|sight| sight.at);
    for Sight { at, balances: seen, invoked } in sights.into_iter().rev() {
        while let Some(effect) = effects.next_if(|effect| effect.stamp > *at) {
            for NamedTransfer { from, to, amount } in effect.payments() {
                for (account, change) in [(from, i128::from(amount.0)), (to, -i128::from(amount.0))] {
                    *balances.entry(account).or_default() += change;
                    let first = acknowledged.entry(account).or_insert((u64::MAX, Stamp::MAX));
                    *first = (effect.replied, effect.stamp).min(*first);
                }
            }
        }
        for (account, balance) in seen {
            let expected = balances.get(account).copied().unwrap_or(0);
            if *balance != expected {
                faults.push(format!("a reader sees {balance} in {account} at {at}, not {expected}"));
            }
            let missed =
                acknowledged.get(account).filter(|(replied, _)| invoked.is_some_and(|at| *replied < at));
            faults.extend(missed.map(|(_, stamp)| {
                format!(
                    "a reader is told that the present is {at}, after {stamp} of {account} was acknowledged"
                )
            }));
        }
    }
    faults
}
