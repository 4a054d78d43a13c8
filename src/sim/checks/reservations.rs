//! Translates reservations and added accounts for [`crate::sim::serializability`], which knows only
//! transfers between a fixed set of accounts.
//!
//! Each idempotency key that reserves money gets an extra account, numbered after the bank's
//! accounts. The reservation is a transfer into the extra account. Posting it transfers the money
//! to the payee and any remainder back to the payer. Voiding it transfers all back to the payer.
//! The reservation may also expire at any time, which is a transfer without a reply.
//!
//! The search assumes that all accounts exist from the beginning, with the same balance. An account
//! that should start empty therefore transfers that balance to a sink account before anything else
//! happens.

use std::collections::BTreeSet;

use crate::bank::command::Intent;
use crate::base::config::Topology;
use crate::base::types::{AccountId, KeyText, Transfer};
use crate::base::vec_map::VecMap;
use crate::calls::NumberedRequest;
use crate::coordinator::Op;
use crate::sim::serializability::{Call, Operation, Reply};
use crate::sim::world::clients::{SubmittedOp, WithKey, accounts_of};

/// The extra account of one reservation, the reserved transfer, and the logical time at which a
/// client first requested it.
struct Reserved {
    account: AccountId,
    transfer: Transfer,
    invoked: u64,
}

pub(crate) struct ReservationAccounts {
    topology: Topology,
    /// The accounts that were added to the bank during the run.
    later: BTreeSet<AccountId>,
    /// The first account after those of the bank. It receives the initial balance of the accounts
    /// that should start empty.
    sink: AccountId,
    all: VecMap<(AccountId, KeyText), Reserved>,
}

impl ReservationAccounts {
    /// Collects the reservations and the added accounts from all submitted operations.
    pub(crate) fn of<'a>(
        topology: Topology,
        submitted: impl Iterator<Item = &'a SubmittedOp> + Clone,
    ) -> ReservationAccounts {
        let mentioned = submitted.clone().flat_map(|submitted| accounts_of(&submitted.op));
        let later: BTreeSet<AccountId> = mentioned.filter(|account| account.0 > topology.accounts).collect();
        let sink = AccountId(later.last().map_or(topology.accounts, |last| last.0) + 1);
        let mut all: VecMap<(AccountId, KeyText), Reserved> = VecMap::new();
        for submitted in submitted {
            let Op::Keyed { key, request: NumberedRequest::Hold { transfer, .. }, .. } = &submitted.op else {
                continue;
            };
            let account = AccountId(sink.0 + 1 + all.len() as u64);
            let new = Reserved { account, transfer: *transfer, invoked: submitted.invoked };
            let known = all.entry((transfer.from, key.clone())).or_insert(new);
            known.invoked = known.invoked.min(submitted.invoked);
        }
        ReservationAccounts { topology, later, sink, all }
    }

    /// Returns the bank's topology with the extra accounts.
    pub(crate) fn topology(&self) -> Topology {
        let is_plain = self.all.is_empty() && self.later.is_empty();
        let last = if is_plain { self.topology.accounts } else { self.sink.0 + self.all.len() as u64 };
        Topology { accounts: last, ..self.topology }
    }

    /// Translates a request with a key into transfers. Returns `None` for a cancellation, and for a
    /// post or void whose reservation nobody has requested.
    pub(crate) fn call(&self, WithKey { account, key, transfers, intent }: WithKey<'_>) -> Option<Call> {
        let reserved = || self.all.get(&(account, key.clone()));
        Some(match intent {
            Intent::Pay => Call::Transaction(transfers.into()),
            Intent::Hold(_) => Call::Transfer(Transfer { to: reserved()?.account, ..transfers[0] }),
            Intent::Cancel => return None,
            Intent::Void => Call::Transfer(reserved()?.refund()),
            Intent::Post => {
                let transfer = transfers[0];
                let Reserved { account, transfer: held, .. } = *reserved()?;
                let spent = Transfer { from: account, ..transfer };
                let rest = Transfer { from: account, to: held.from, amount: held.amount - transfer.amount };
                let further = transfers[1..].iter().copied().chain((rest.amount > 0).then_some(rest));
                let all: Vec<Transfer> = [spent].into_iter().chain(further).collect();
                if all.len() > 1 { Call::Transaction(all[..].into()) } else { Call::Transfer(spent) }
            }
        })
    }

    /// If `op` voids a reservation, returns the earliest logical time at which the money may have
    /// returned. The reservation may have expired before the client's request, and the bank gives
    /// the same answer in that case.
    pub(crate) fn released_since(&self, op: &Op) -> Option<u64> {
        let Op::Keyed { key, request: NumberedRequest::Void(account), .. } = op else { return None };
        self.all.get(&(*account, key.clone())).map(|reserved| reserved.invoked)
    }

    /// Returns the transfers that no client requests: those into the sink, and the possible expiry
    /// of each reservation.
    pub(crate) fn operations(&self) -> impl Iterator<Item = Operation> + '_ {
        let emptied = |from| {
            let amount = self.topology.initial_balance as i64;
            let call = Call::Transfer(Transfer { from, to: self.sink, amount });
            Operation { client: 0, call, invoked: 0, replied: Some((0, Reply::Committed)) }
        };
        let returned = |reserved: &Reserved| {
            let call = Call::Transfer(reserved.refund());
            Operation { client: 0, call, invoked: reserved.invoked, replied: None }
        };
        let empty = self.later.iter().copied().chain(self.all.values().map(|reserved| reserved.account));
        empty.map(emptied).chain(self.all.values().map(returned))
    }
}

impl Reserved {
    /// Returns the transfer that gives the reserved money back to the payer.
    fn refund(&self) -> Transfer {
        Transfer { from: self.account, to: self.transfer.from, amount: self.transfer.amount }
    }
}
