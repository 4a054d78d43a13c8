//! The states through which each account goes. A shard applies transactions in another order than
//! that of their stamps while one is in doubt. Its refusals follow the order of application, and
//! its reads that of the stamps (L11).

use std::collections::BTreeMap;

use super::model::{AccountChange, AccountChanges, ModelMetadata};
use super::{AccountPart, AppliedEvent, Broken, ReadAnswer, Transactions, owner_at};
use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::ledger::{Account, AccountInfo, Kind, Stamp};

/// The state of an account after an event.
struct StateAfter {
    decided_at: u64,
    stamp: Stamp,
    info: AccountInfo,
}

pub(super) struct States {
    parts: BTreeMap<AccountPart, Vec<StateAfter>>,
    /// The balance of `world` in each shard. In a split, the parent keeps its whole balance of
    /// `world` (G5).
    worlds: BTreeMap<AccountPart, i128>,
}

/// Returns the key under which [`States::by_stamp`] has an account. There, `world` is one account
/// that belongs to no shard.
pub(super) fn whole(account: &Account, map: &BucketMap) -> AccountPart {
    (account.home_in(map).unwrap_or(ShardId(0)), account.clone())
}

/// Returns the state of an account before its first event. Only `world` exists then.
fn at_first(account: &Account) -> Option<AccountInfo> {
    account.is_world().then_some(AccountInfo::world())
}

/// Appends the state of an account after `event`, and returns its balance.
fn push_state(states: &mut Vec<StateAfter>, event: &AppliedEvent, change: &AccountChange) -> i128 {
    let mut info = states.last().map_or(AccountInfo::world(), |last| last.info.clone());
    info.balance += change.balance;
    info.reserved += change.reserved;
    if let Some(terms) = change.terms {
        info.limit = terms.limit;
        info.state = terms.state();
    }
    if matches!(event.request.kind, Kind::Open(_)) {
        info.opened = event.stamp;
    }
    if matches!(event.request.kind, Kind::Open(_) | Kind::Metadata) {
        let mut metadata = ModelMetadata::of(&info.metadata());
        metadata.apply(&event.request);
        info.labels = metadata.labels();
    }
    states.push_mut(StateAfter { decided_at: event.decided_at, stamp: event.stamp, info }).info.balance
}

/// Adds a payment to the states of `world` as a whole. All parts that it changes make one state.
fn push_world_state(states: &mut Vec<StateAfter>, event: &AppliedEvent, change: i128) {
    let balance = states.last().map_or(0, |last| last.info.balance) + change;
    let other_part = states.pop_if(|last| last.stamp == event.stamp);
    let decided_at = other_part.map_or(event.decided_at, |part| part.decided_at.min(event.decided_at));
    let info = AccountInfo { balance, ..AccountInfo::world() };
    states.push(StateAfter { decided_at, stamp: event.stamp, info });
}

impl States {
    /// Adds up the changes that the model has made in the order of their stamps, as the books do.
    pub(super) fn by_stamp(
        map: &BucketMap,
        transactions: &Transactions<'_>,
        changes: &BTreeMap<Stamp, AccountChanges>,
    ) -> States {
        let mut parts: BTreeMap<AccountPart, Vec<StateAfter>> = BTreeMap::new();
        for (stamp, changes) in changes {
            for ((home, account), change) in changes {
                let event = transactions[stamp].event(map, *home);
                let states = parts.entry(whole(account, map)).or_default();
                if !account.is_world() {
                    push_state(states, event, change);
                } else if event.request.kind.pays() {
                    push_world_state(states, event, change.balance);
                }
            }
        }
        States { parts, worlds: BTreeMap::new() }
    }

    /// Adds up the changes in the order of application, and compares them with the lines of the
    /// events.
    pub(super) fn of(
        map: &BucketMap,
        events: &[AppliedEvent],
        changes: &BTreeMap<Stamp, AccountChanges>,
    ) -> Result<States, Broken> {
        let mut all: BTreeMap<AccountPart, Vec<StateAfter>> = BTreeMap::new();
        let mut worlds = BTreeMap::new();
        for event @ &AppliedEvent { shard, stamp, ref request, ref lines, .. } in events {
            let mut expected = BTreeMap::new();
            for (part, change) in
                changes[&stamp].iter().filter(|((home, _), _)| owner_at(map, *home, stamp) == shard)
            {
                let balance = push_state(all.entry(part.clone()).or_default(), event, change);
                if !part.1.is_world() {
                    expected.insert(part.1.clone(), (change.balance, balance));
                } else if request.kind.pays() {
                    // A reservation has no line on `world`.
                    let balance: &mut i128 = worlds.entry((shard, part.1.clone())).or_default();
                    *balance += change.balance;
                    let line = expected.entry(part.1.clone()).or_insert((0, 0));
                    *line = (line.0 + change.balance, *balance);
                }
            }
            ensure!(
                *lines == expected,
                "L2",
                "{request} at {stamp} has the lines {lines:?}, not {expected:?}"
            );
        }
        Ok(States { parts: all, worlds })
    }

    /// Checks the accounts that the shards have at the end.
    pub(super) fn check_end(&self, accounts: &BTreeMap<AccountPart, AccountInfo>) -> Result<(), Broken> {
        for part in accounts.keys().chain(self.parts.keys()) {
            let last = self.parts.get(part).and_then(|states| states.last());
            let found = accounts.get(part);
            let mut expected = last.map(|last| last.info.clone()).or(at_first(&part.1));
            if part.1.is_world()
                && let Some(world) = &mut expected
            {
                world.balance = self.worlds.get(part).copied().unwrap_or_default();
            }
            ensure!(found == expected.as_ref(), "L2", "{part:?} ends as {found:?} instead of {expected:?}");
        }
        let mut sums: BTreeMap<&str, i128> = BTreeMap::new();
        for ((_, account), info) in accounts {
            *sums.entry(account.currency()).or_default() += info.balance;
        }
        ensure!(sums.values().all(|sum| *sum == 0), "L2", "the currencies add up to {sums:?}");
        Ok(())
    }

    /// Returns the states that an account has had until the logical time `end`. The first of them
    /// is the earliest state that includes every event that `is_needed` selects by its time and
    /// stamp. `None` stands for an account that is not opened yet.
    pub(super) fn window(
        &self,
        part: &AccountPart,
        is_needed: impl Fn(u64, Stamp) -> bool,
        end: u64,
    ) -> Vec<Option<AccountInfo>> {
        let states = self.parts.get(part).map_or(&[][..], Vec::as_slice);
        let first = states.iter().rposition(|after| is_needed(after.decided_at, after.stamp));
        let reached = states[first.unwrap_or(0)..].iter().take_while(|after| after.decided_at <= end);
        let before = first.is_none().then(|| at_first(&part.1));
        before.into_iter().chain(reached.map(|after| Some(after.info.clone()))).collect()
    }

    /// Returns the stamp after which an account first gives `answer`, unless it does so before its
    /// first event.
    pub(super) fn first_fit(&self, part: &AccountPart, answer: &ReadAnswer) -> Option<Stamp> {
        if answer.fits(at_first(&part.1).as_ref()) {
            return None;
        }
        self.parts.get(part)?.iter().find(|after| answer.fits(Some(&after.info))).map(|after| after.stamp)
    }
}
