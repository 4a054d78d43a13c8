//! Explains reservations and later accounts to [`crate::sim::serializability`], which knows only
//! transfers between the accounts of a bank.
//!
//! Each key that reserves money gets an account of its own behind those of the bank. A reservation
//! pays into it. Spending it pays out, to the receiver and back to the payer, and so does giving it
//! up. The bank may give the money back by itself at any time, which is a transfer without a reply.
//!
//! For the search, all accounts exist from the beginning and have the same money. An account that
//! has none yet therefore pays it away before anything else happens.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::command::Intent;
use crate::base::config::Topology;
use crate::base::types::{AccountId, KeyText, Transfer};
use crate::sim::serializability::{Call, Operation, Reply};
use crate::sim::world::clients::{Asked, accounts_of};
use crate::two_phase::Op;

/// The account of one reservation, and when a client first asked for it.
struct Reserved {
    account: AccountId,
    transfer: Transfer,
    invoked: u64,
}

pub(crate) struct Reservations {
    topology: Topology,
    /// Accounts that the bank got later.
    later: BTreeSet<AccountId>,
    /// The account behind those of the bank, which takes the first money of those without any.
    sink: AccountId,
    all: BTreeMap<(AccountId, KeyText), Reserved>,
}

impl Reservations {
    /// Looks for the reservations in everything that clients asked for.
    pub(crate) fn of<'a>(topology: Topology, asked: impl Iterator<Item = &'a Asked> + Clone) -> Reservations {
        let named = asked.clone().flat_map(|asked| accounts_of(&asked.op));
        let later: BTreeSet<AccountId> = named.filter(|account| account.0 > topology.accounts).collect();
        let sink = AccountId(later.last().map_or(topology.accounts, |last| last.0) + 1);
        let mut all: BTreeMap<(AccountId, KeyText), Reserved> = BTreeMap::new();
        for asked in asked {
            let Op::Keyed { owner: None, key, transfers, intent: Intent::Hold(_) } = &asked.op else {
                continue;
            };
            let account = AccountId(sink.0 + 1 + all.len() as u64);
            let new = Reserved { account, transfer: transfers[0], invoked: asked.invoked };
            let known = all.entry((transfers[0].from, key.clone())).or_insert(new);
            known.invoked = known.invoked.min(asked.invoked);
        }
        Reservations { topology, later, sink, all }
    }

    /// The bank with the additional accounts.
    pub(crate) fn topology(&self) -> Topology {
        let is_plain = self.all.is_empty() && self.later.is_empty();
        let last = if is_plain { self.topology.accounts } else { self.sink.0 + self.all.len() as u64 };
        Topology { accounts: last, ..self.topology }
    }

    /// What a request with a key does, in transfers. `None` if it does nothing.
    pub(crate) fn call(&self, key: &KeyText, transfers: &[Transfer], intent: Intent) -> Option<Call> {
        let transfer = transfers[0];
        let reserved = || self.all.get(&(transfer.from, key.clone()));
        Some(match intent {
            Intent::Pay => Call::Transaction(transfers.into()),
            Intent::Hold(_) => Call::Transfer(Transfer { to: reserved()?.account, ..transfer }),
            Intent::Cancel => return None,
            Intent::Void => Call::Transfer(reserved()?.back()),
            Intent::Post => {
                let Reserved { account, transfer: held, .. } = *reserved()?;
                let spent = Transfer { from: account, ..transfer };
                let rest = Transfer { from: account, to: held.from, amount: held.amount - transfer.amount };
                let further = transfers[1..].iter().copied().chain((rest.amount > 0).then_some(rest));
                let all: Vec<Transfer> = [spent].into_iter().chain(further).collect();
                if all.len() > 1 { Call::Transaction(all[..].into()) } else { Call::Transfer(spent) }
            }
        })
    }

    /// The moment since which the money may be back that this operation gives back. The bank may
    /// have done so by itself before the client asked, and then gives the same answer.
    pub(crate) fn released_since(&self, op: &Op) -> Option<u64> {
        let Op::Keyed { owner: None, key, transfers, intent: Intent::Void } = op else { return None };
        self.all.get(&(transfers[0].from, key.clone())).map(|reserved| reserved.invoked)
    }

    /// The transfers that the bank makes by itself.
    pub(crate) fn operations(&self) -> impl Iterator<Item = Operation> + '_ {
        let emptied = |from| {
            let amount = self.topology.initial_balance as i64;
            let call = Call::Transfer(Transfer { from, to: self.sink, amount });
            Operation { client: 0, call, invoked: 0, replied: Some((0, Reply::Committed)) }
        };
        let returned = |reserved: &Reserved| {
            let call = Call::Transfer(reserved.back());
            Operation { client: 0, call, invoked: reserved.invoked, replied: None }
        };
        let empty = self.later.iter().copied().chain(self.all.values().map(|reserved| reserved.account));
        empty.map(emptied).chain(self.all.values().map(returned))
    }
}

impl Reserved {
    fn back(&self) -> Transfer {
        Transfer { from: self.account, to: self.transfer.from, amount: self.transfer.amount }
    }
}
