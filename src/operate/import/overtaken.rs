//! Finds the transactions of a journal that a bank would refuse in the order of stamps.
//!
//! An account agrees to a transaction between shards before that has its stamp. A freeze, a lower
//! limit or a forced debit can *overtake* it: it gets an earlier stamp, but does not stop the
//! transaction. An import has to force such a transaction. Only the file decides which these are,
//! because a repetition must agree on `FORCE`, and the importing bank's own refusals must stand.

use std::collections::HashMap;
use std::time::Duration;

use smallvec::SmallVec;

use crate::ledger::{Account, Amount, Direction, Kind, Limit, Request, Stamp, State};

/// A change explains a transaction only for this long. Later ones suggest that lines are missing.
const MAX_LEAD: Duration = Duration::from_secs(600);

/// An account, as far as the file shows it.
struct Modelled {
    /// Whether the file has opened it. Otherwise, `available` lacks its earlier money.
    is_opened: bool,
    available: i128,
    limit: Limit,
    state: State,
    /// The latest freeze, change of the limit, or forced debit.
    restricted: Option<Stamp>,
    /// The spending power that this one has taken away, together with those shortly before it.
    lost: i128,
}

impl Modelled {
    const UNKNOWN: Modelled = Modelled {
        is_opened: false,
        available: 0,
        limit: Limit::NONE,
        state: State::Open,
        restricted: None,
        lost: 0,
    };

    fn was_just_restricted(&self, now: Stamp) -> bool {
        self.restricted.is_some_and(|stamp| now.unix_time() <= stamp.unix_time() + MAX_LEAD)
    }

    fn restrict(&mut self, now: Stamp, lost: i128) {
        self.lost = lost + if self.was_just_restricted(now) { self.lost } else { 0 };
        self.restricted = Some(now);
    }

    /// Whether it is beyond its limit, and would not be without the latest restrictions.
    fn is_overdrawn_by_restrictions(&self) -> bool {
        self.is_opened && (-self.lost..0).contains(&(self.available + overdraft(self.limit)))
    }
}

fn overdraft(limit: Limit) -> i128 {
    limit.amount().map_or(u64::MAX, |limit| limit.0).into()
}

/// The accounts of the exported bank, without `world`.
#[derive(Default)]
pub(super) struct Model(HashMap<Account, Modelled>);

impl Model {
    pub(super) fn has_opened(&self, account: &Account) -> bool {
        self.0.get(account).is_some_and(|account| account.is_opened)
    }

    /// Applies a request that ends a reservation of `released`. Returns whether it was overtaken.
    pub(super) fn apply(&mut self, stamp: Stamp, request: &Request, released: Amount) -> bool {
        if request.kind.pays() {
            return self.pay(stamp, request, released) && !request.is_forced;
        }
        let account = self.0.entry(request.account.clone()).or_insert(Modelled::UNKNOWN);
        match request.kind {
            Kind::Open(limit) => *account = Modelled { is_opened: true, limit, ..*account },
            Kind::Limit(limit) => {
                account.restrict(stamp, (overdraft(account.limit) - overdraft(limit)).max(0));
                account.limit = limit;
            }
            Kind::Freeze(direction) => {
                account.restrict(stamp, 0);
                account.state = account.state.frozen(direction);
            }
            Kind::Unfreeze => account.state = State::Open,
            Kind::Hold { .. } if !request.transfers[0].from.is_world() => {
                account.available -= i128::from(request.transfers[0].amount.0);
            }
            _ => account.available += i128::from(released.0),
        }
        false
    }

    fn pay(&mut self, stamp: Stamp, request: &Request, released: Amount) -> bool {
        let mut changes = SmallVec::<[(&Account, Option<Direction>, i128); 3]>::new();
        changes.push((&request.account, None, released.0.into()));
        for transfer in &request.transfers {
            let amount = i128::from(transfer.amount.0);
            changes.push((&transfer.from, Some(Direction::Out), -amount));
            changes.push((&transfer.to, Some(Direction::In), amount));
        }
        changes.sort_unstable_by_key(|(name, ..)| *name);
        let mut is_overtaken = false;
        for changes in changes.chunk_by(|a, b| a.0 == b.0) {
            let Some(account) = self.0.get_mut(changes[0].0) else { continue };
            let net: i128 = changes.iter().map(|(.., change)| change).sum();
            account.available += net;
            let is_frozen = changes
                .iter()
                .filter_map(|(_, direction, _)| *direction)
                .any(|direction| account.state.stops(direction));
            is_overtaken |= (is_frozen || net < 0 && account.is_overdrawn_by_restrictions())
                && account.was_just_restricted(stamp);
            if request.is_forced && net < 0 {
                account.restrict(stamp, -net);
            }
        }
        is_overtaken
    }
}
