//! Clients that give idempotency keys to transactions of numbered accounts, and retry them through
//! any coordinator. Sometimes a client reuses a key for a different transaction. Some transfers
//! reserve their money first, and some keys are cancelled.

use std::collections::BTreeSet;

use crate::bank::command::{ShardTime, Ttl};
use crate::base::types::{AccountId, KeyText, Transfer, Transfers};
use crate::calls::NumberedRequest;
use crate::calls::numbered::lowest_payer;
use crate::coordinator::Op;
use crate::sim::chaos::Simulation;
use crate::sim::world::World;

/// The number of latest transactions from which clients pick one to retry.
const RECENT: u64 = 5;

/// A transaction with a key. `since` is the time of its shard when a client first submitted it.
pub(crate) struct KeyedOp {
    /// The account to which the key belongs.
    account: AccountId,
    key: KeyText,
    transfers: Transfers,
    since: ShardTime,
    /// The clients that have submitted it.
    clients: BTreeSet<u32>,
    /// If set, the money of the first transfer is reserved first, for this many milliseconds.
    ttl_ms: Option<u64>,
}

/// Returns the operation for `request` under a key that belongs to `account`.
fn with_key(account: AccountId, key: KeyText, request: NumberedRequest) -> Op {
    let owner = (account != request.default_owner()).then_some(account);
    Op::Keyed { owner, key, request, keeps_key: false }
}

impl Simulation {
    pub(crate) fn submit_with_key(&mut self, client: u32) {
        if self.world.clients[&client].paused {
            return;
        }
        let known = self.keyed.len() as u64;
        let recent = known.saturating_sub(1 + self.below(RECENT));
        let reuses_key = known > 0 && self.below(100) < 70;
        let again = if reuses_key { self.reuse_key(client, recent as usize) } else { None };
        if let Some(op) = again.or_else(|| self.new_keyed(client)) {
            self.world.submit(client, op);
        }
    }

    /// Calls `change`, which may give accounts other clocks, and keeps the age of each key.
    pub(crate) fn keeping_key_ages(&mut self, change: impl FnOnce(&mut World)) {
        let before = Vec::from_iter(self.keyed.iter().map(|op| self.world.checker.shard_time(op.account)));
        change(&mut self.world);
        for (op, before) in self.keyed.iter_mut().zip(before) {
            op.since += self.world.checker.shard_time(op.account) - before;
        }
    }

    /// Draws a further request with the key of `self.keyed[at]`: a retry, a cancellation, the next
    /// step of a reservation, or different transfers. Returns `None` if the shard may have
    /// forgotten the key, or `client` has already used one of the transfers.
    fn reuse_key(&mut self, client: u32, at: usize) -> Option<Op> {
        let KeyedOp { account, key, transfers, since, clients, ttl_ms } = self.keyed.get_mut(at)?;
        if self.world.checker.shard_time(*account) >= *since + self.world.options.limits.key_ms {
            return None;
        }
        if clients.insert(client) {
            // The checker must be able to distinguish these transfers from the client's other
            // transfers.
            for Transfer { from, to, amount } in transfers.iter() {
                if !self.used_transfers.insert((client, from.0, to.0, *amount)) {
                    clients.remove(&client);
                    return None;
                }
            }
        }
        let account = *account;
        let key = key.clone();
        let mut other = transfers.to_vec();
        if self.world.rng.one_in(15) {
            return Some(with_key(account, key, NumberedRequest::Cancel(account)));
        }
        if let Some(ttl_ms) = *ttl_ms {
            return Some(self.continue_reservation(client, key, &other, ttl_ms));
        }
        if self.world.rng.one_in(10) {
            other[0].amount += self.plan.unit as i64 * 13;
        }
        Some(with_key(account, key, NumberedRequest::pay(other.into())))
    }

    /// Draws the next request for a reservation: it reserves the money again, posts all or a part
    /// of it, or voids it. The transfers after the first one are part of the post.
    fn continue_reservation(&mut self, client: u32, key: KeyText, transfers: &[Transfer], ttl_ms: u64) -> Op {
        let transfer = transfers[0];
        let part = Transfer { amount: 1 + transfer.amount / 2, ..transfer };
        let mut is_new = || self.used_transfers.insert((client, part.from.0, part.to.0, part.amount));
        let posted = match self.world.rng.below(100) {
            0..25 => return Op::keyed(&key, NumberedRequest::Hold { transfer, ttl: Ttl(ttl_ms) }),
            25..40 if part.amount < transfer.amount && is_new() => part,
            25..80 => transfer,
            _ => return Op::keyed(&key, NumberedRequest::Void(transfer.from)),
        };
        let further = if self.world.rng.one_in(8) { &[] } else { &transfers[1..] };
        with_key(posted.from, key, NumberedRequest::Post([posted].iter().chain(further).copied().collect()))
    }

    fn new_keyed(&mut self, client: u32) -> Option<Op> {
        let count = if self.world.rng.one_in(2) { 1 } else { 2 + self.below(3) };
        let transfers: Vec<Transfer> = (0..count).map_while(|_| self.new_transfer(client)).collect();
        if transfers.is_empty() {
            return None;
        }
        let is_reservation = self.world.rng.one_in(if transfers.len() == 1 { 2 } else { 4 });
        let account = match is_reservation || self.world.rng.one_in(2) {
            true => transfers[0].from,
            false => lowest_payer(&transfers),
        };
        let since = self.world.checker.shard_time(account);
        let key: KeyText = format!("order-{}", self.keyed.len()).into_bytes().into();
        let transfers: Transfers = transfers.into();
        let clients = BTreeSet::from([client]);
        let ttl_ms = is_reservation.then(|| 100 + self.below(5_000));
        self.keyed.push(KeyedOp {
            account,
            key: key.clone(),
            transfers: transfers.clone(),
            since,
            clients,
            ttl_ms,
        });
        let request = match ttl_ms {
            _ if self.world.rng.one_in(15) => NumberedRequest::Cancel(account),
            Some(ttl_ms) => NumberedRequest::Hold { transfer: transfers[0], ttl: Ttl(ttl_ms) },
            None => NumberedRequest::pay(transfers),
        };
        Some(with_key(account, key, request))
    }
}
