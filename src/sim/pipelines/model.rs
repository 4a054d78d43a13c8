//! A bank that executes the requests of a private pipeline one after the other. It calls none of
//! the product's rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::{Account, Kind, Limit, NamedTransfer, Request};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    New,
    Repeated,
    Declined,
}

struct Holder {
    balance: i128,
    limit: Limit,
    is_frozen: bool,
}

#[derive(Default)]
pub(super) struct Sequential {
    holders: BTreeMap<Account, Holder>,
    /// The requests that have taken effect. No key stands for two different ones.
    done: BTreeSet<(Account, Option<String>)>,
}

impl Sequential {
    pub(super) fn balance(&self, account: &Account) -> Option<i128> {
        self.holders.get(account).map(|holder| holder.balance)
    }

    pub(super) fn execute(&mut self, request: &Request) -> Expected {
        let key = (request.account.clone(), request.key.as_deref().map(String::from));
        if self.done.contains(&key) {
            return Expected::Repeated;
        }
        if self.change(request).is_none() {
            return Expected::Declined;
        }
        self.done.insert(key);
        Expected::New
    }

    fn change(&mut self, request: &Request) -> Option<()> {
        let account = &request.account;
        match request.kind {
            Kind::Open(limit) => {
                _ = self.holders.insert(account.clone(), Holder { balance: 0, limit, is_frozen: false })
            }
            Kind::Limit(limit) => self.holders.get_mut(account)?.limit = limit,
            Kind::Freeze(_) => self.holders.get_mut(account)?.is_frozen = true,
            Kind::Unfreeze => self.holders.get_mut(account)?.is_frozen = false,
            _ => self.pay(&request.transfers[0])?,
        }
        Some(())
    }

    fn pay(&mut self, NamedTransfer { from, to, amount }: &NamedTransfer) -> Option<()> {
        let amount = i128::from(amount.0);
        if !to.is_world() && !self.holders.contains_key(to) {
            return None;
        }
        if !from.is_world() {
            let payer = self.holders.get_mut(from)?;
            if payer.is_frozen
                || payer.limit.amount().is_some_and(|limit| payer.balance + i128::from(limit.0) < amount)
            {
                return None;
            }
            payer.balance -= amount;
        }
        self.holders.entry(to.clone()).and_modify(|payee| payee.balance += amount);
        Some(())
    }
}
