//! Clients of named accounts. They use few accounts in two currencies, so their requests conflict.
//! They retry requests, and reuse and cancel idempotency keys, through any coordinator.

use std::time::Duration;

use crate::coordinator::Op;
use crate::ledger::{Account, Amount, Direction, Kind, Limit, NamedTransfer, Request, State};
use crate::sim::chaos::Simulation;
use crate::sim::load::metadata;
use crate::sim::serializability::ledger::reversal_of;

/// The number of latest requests from which clients often pick one to revisit.
const RECENT: u64 = 6;

/// The state of the clients of named accounts.
#[derive(Default)]
pub(crate) struct LedgerLoad {
    /// The number in the name of each account holder. A holder whose account is closed gets a new
    /// number after a while.
    holders: Vec<u64>,
    /// The last number that was used in a holder's name.
    names: u64,
    /// The last number that was used in a key.
    keys: u64,
    /// The number of submissions so far. Each submission has its number as its memo.
    pub submissions: u64,
    /// The requests that may be retried, the latest last.
    requests: Vec<Request>,
    /// The reservations among `requests`.
    holds: Vec<Request>,
}

impl LedgerLoad {
    /// Returns one of two reference texts, so that many transactions share each.
    pub(crate) fn reference(&self) -> &'static str {
        if self.submissions.is_multiple_of(2) { "even" } else { "odd" }
    }
}

fn account(holder: u64, currency: &str) -> Account {
    format!("h{holder}/{currency}").parse().expect("a valid name")
}

impl Simulation {
    pub(crate) fn submit_to_ledger(&mut self, client: u32) {
        let currency = if self.world.rng.one_in(5) { "USD" } else { "EUR" };
        let account = self.any_named(currency);
        if self.chance(self.plan.swarm.queries) {
            return self.submit_random_query(client, account);
        }
        let exists = self.world.checker.named_account(&account).is_some();
        let request = match self.below(100) {
            0..75 if !exists => Request::open(&account, self.any_limit()),
            roll @ 0..25 => {
                let read = match roll {
                    0..3 => Op::Account(account.world()),
                    3..14 => Op::Account(account),
                    _ => Op::NamedBalance(account),
                };
                self.world.submit(client, read);
                return;
            }
            25..29 => return self.retry_without_memo(client),
            29..42 => match self.revisit_request() {
                Some(request) => return self.submit_request(client, request),
                None => return,
            },
            50..52 | 96.. => metadata::edit(&account, self.ledger.submissions).key(&self.new_key()),
            42..52 => self.draw_account_change(&account),
            52..60 => match self.end_reservation() {
                Some(request) => request,
                None => return,
            },
            _ => self.payment(&account),
        };
        let request = self.add_request_key(request);
        self.ledger.requests.push(request.clone());
        // Sometimes the key is cancelled before its first use.
        let odds = if request.labels.request_key().is_empty() { 25 } else { 6 };
        let request = match request.own_key() {
            Some(key) if self.world.rng.one_in(odds) => Request::cancel(key, &request.account),
            _ => request,
        };
        self.submit_request(client, request);
    }

    /// Mostly gives a request that can have a request key one: a new key, or the one that it has
    /// already (L10).
    fn add_request_key(&mut self, request: Request) -> Request {
        let turn = self.ledger.submissions;
        let takes_one = request.kind.refers_to_key()
            || matches!(request.kind, Kind::Open(_))
            || request.labels.reverses().is_some();
        match &request.key {
            _ if !takes_one || turn.is_multiple_of(4) => request,
            Some(key) if turn.is_multiple_of(5) && request.kind.refers_to_key() => {
                request.clone().request_key(key)
            }
            _ => request.request_key(&self.new_key()),
        }
    }

    fn submit_request(&mut self, client: u32, mut request: Request) {
        if (self.ledger.submissions + 1).is_multiple_of(3) {
            request = request.reference(self.ledger.reference());
        }
        metadata::add(&mut request, self.ledger.submissions);
        if self.is_replay_due(&request) {
            request = request.replayed();
        }
        if self.ledger.submissions.is_multiple_of(7) {
            request = request.keep_key();
        }
        if request.check().is_ok() {
            let op = self.next_submission(request);
            self.world.submit(client, op);
        }
    }

    /// Retries a request that has taken effect, and sometimes changes one of its fields (L16). Such
    /// a submission needs no memo, because it cannot take effect itself.
    fn retry_without_memo(&mut self, client: u32) {
        let Some(request) = self.applied_request() else { return };
        let mut request = request.memo("");
        match (self.below(6), &mut request.kind) {
            (0, Kind::Hold { seconds }) => *seconds += 1,
            (1, _) => request = request.reference(self.ledger.reference()),
            (2, _) => metadata::add(&mut request, self.ledger.submissions),
            _ => {}
        }
        if request.check().is_ok() {
            self.world.submit(client, Op::ledger(request));
        }
    }

    /// Whether the next submission is marked as replayed, as if it came from an import (L9). A
    /// `POST` is replayed only after its `HOLD` has taken effect, as in a journal.
    fn is_replay_due(&self, request: &Request) -> bool {
        let is_its_hold = |other: &Request| {
            matches!(other.kind, Kind::Hold { .. })
                && (&other.account, &other.key) == (&request.account, &request.key)
        };
        let checker = &self.world.checker;
        match request.kind {
            Kind::Transfer | Kind::Hold { .. } => self.ledger.submissions.is_multiple_of(13),
            Kind::Post => {
                self.ledger.submissions.is_multiple_of(2)
                    && checker.events.iter().any(|event| is_its_hold(&event.request))
            }
            _ => false,
        }
    }

    /// Returns the operation that submits `request`, with the next submission's number as its memo.
    pub(crate) fn next_submission(&mut self, request: Request) -> Op {
        self.ledger.submissions += 1;
        Op::ledger(request.memo(&self.ledger.submissions.to_string()))
    }

    /// Draws one of the requests so far, which may have been refused.
    pub(crate) fn earlier_request(&mut self) -> Option<Request> {
        self.earlier(|load| &load.requests)
    }

    /// Draws one of the requests that have taken effect. Returns `None` if it has no key, or is a
    /// `VOID` that a replayed `POST` has replaced (L9).
    pub(crate) fn applied_request(&mut self) -> Option<Request> {
        let index = self.below(self.world.checker.events.len() as u64) as usize;
        let events = &self.world.checker.events;
        let memo = Some(&events.get(index)?.request.memo).filter(|memo| !memo.is_empty())?;
        let request = self.world.request_with_memo(memo)?;
        let is_its_post = |other: &Request| {
            (other.kind, &other.account, &other.key) == (Kind::Post, &request.account, &request.key)
        };
        let is_replaced =
            request.kind == Kind::Void && events.iter().any(|event| is_its_post(&event.request));
        (request.key.is_some() && !is_replaced).then_some(request)
    }

    /// Draws the account in `currency` of one of the holders, who are spread evenly over the
    /// shards.
    pub(crate) fn any_named(&mut self, currency: &str) -> Account {
        while (self.ledger.holders.len() as u64) < self.plan.holders {
            let holder = self.new_holder(self.ledger.holders.len());
            self.ledger.holders.push(holder);
        }
        let index = self.below(self.plan.holders) as usize;
        let info = self.world.checker.named_account(&account(self.ledger.holders[index], currency));
        if info.is_some_and(|info| info.state == State::Closed) && self.world.rng.one_in(4) {
            self.ledger.holders[index] = self.new_holder(index);
        }
        account(self.ledger.holders[index], currency)
    }

    fn new_holder(&mut self, index: usize) -> u64 {
        let map = self.plan.final_map();
        let home = map.owners().nth(index % map.owners().count());
        loop {
            self.ledger.names += 1;
            if account(self.ledger.names, "EUR").home_in(&map) == home {
                return self.ledger.names;
            }
        }
    }

    fn any_amount(&mut self) -> Amount {
        match self.plan.has_huge_amounts && self.world.rng.one_in(4) {
            true => Amount(Amount::MAX.0 / (1 + self.below(3)) - self.below(20)),
            false => Amount(1 + self.below(20)),
        }
    }

    fn any_limit(&mut self) -> Limit {
        match self.below(8) {
            0 => Limit::NONE,
            1..4 => Limit::of(self.any_amount()),
            _ => Limit::ZERO,
        }
    }

    fn new_key(&mut self) -> String {
        self.ledger.keys += 1;
        format!("k{}", self.ledger.keys)
    }

    /// Draws a request from `list`: one of the latest, or sometimes any of them.
    fn earlier(&mut self, list: fn(&LedgerLoad) -> &[Request]) -> Option<Request> {
        let reach = if self.world.rng.one_in(2) { RECENT } else { RECENT + list(&self.ledger).len() as u64 };
        let back = self.below(reach) as usize;
        let list = list(&self.ledger);
        list.get(list.len().saturating_sub(1 + back)).cloned()
    }

    /// Draws a request that refers to an earlier one: it retries that request, cancels its key,
    /// reuses the key for something else, repeats it under another request key, or reverses a
    /// payment.
    fn revisit_request(&mut self) -> Option<Request> {
        let earlier = self.earlier_request()?;
        let account = &earlier.account;
        Some(match (self.below(10), earlier.own_key()) {
            (0, Some(key)) => self.add_request_key(Request::cancel(key, account)),
            (5, Some(key)) if !earlier.labels.request_key().is_empty() => Request::cancel(key, account),
            (6, _) => self.add_request_key(earlier),
            (1, Some(key)) => Request::deposit(key, account, self.any_amount()),
            // Keys are scoped to their account, so another account may use the same key.
            (2, Some(key)) => Request::withdraw(key, &self.any_named(account.currency()), self.any_amount()),
            (3 | 4, _) => self.reversal().unwrap_or(earlier),
            _ => earlier,
        })
    }

    /// Draws the reversal of one of the latest payments that have taken effect.
    fn reversal(&mut self) -> Option<Request> {
        let back = self.below(RECENT) as usize;
        let payments = self.world.checker.events.iter().rev().filter(|event| event.request.kind.pays());
        // Skip the accounts of pipelines, whose balances the model predicts.
        let is_own =
            |request: &Request| self.ledger.requests.iter().any(|own| own.account == request.account);
        let event = payments.filter(|event| is_own(&event.request)).take(1 + back).last()?;
        let (reversal, _) = reversal_of(event.stamp, &self.world.request_with_memo(&event.request.memo)?)?;
        let reversal = self.add_request_key(reversal);
        if !reversal.labels.request_key().is_empty() {
            self.ledger.requests.push(reversal.clone());
        }
        Some(reversal)
    }

    /// Draws a request that changes the limit or the freeze of `account`, opens it again, empties
    /// it, or closes it.
    fn draw_account_change(&mut self, account: &Account) -> Request {
        let info = self.world.checker.named_account(account);
        let is_frozen_or_closed = info.as_ref().is_some_and(|info| info.state != State::Open);
        let balance = info.and_then(|info| u64::try_from(info.balance).ok()).unwrap_or_default();
        let request = match self.below(20) {
            0..14 if is_frozen_or_closed => Request::unfreeze(account),
            0..6 => Request::freeze(account, Direction::ALL[self.below(3) as usize]),
            6..15 => Request::limit(account, self.any_limit()),
            15 => return Request::open(account, self.any_limit()),
            16..18 if balance > 0 => return Request::withdraw(&self.new_key(), account, Amount(balance)),
            _ => Request::close(account),
        };
        if self.world.rng.one_in(2) { request.key(&self.new_key()) } else { request }
    }

    /// Draws a transfer between `account` and another account, which may be `world`.
    fn transfer_of(&mut self, account: &Account) -> NamedTransfer {
        let other = self.any_named(account.currency());
        let amount = self.any_amount();
        match self.below(10) {
            0 => NamedTransfer::new(account, &account.world(), amount),
            3.. if other != *account => NamedTransfer::new(account, &other, amount),
            _ => NamedTransfer::new(&account.world(), account, amount),
        }
    }

    /// Sometimes adds transfers to `request`, in which accounts pass money on or exchange it.
    /// Sometimes also marks the request as forced.
    fn extend_request(&mut self, mut request: Request) -> Request {
        while request.transfers.len() < 4 && self.world.rng.one_in(4) {
            let last = request.transfers[request.transfers.len() - 1].to.clone();
            let payer =
                if last.is_world() || self.world.rng.one_in(3) { self.any_named("USD") } else { last };
            request.transfers.push(self.transfer_of(&payer));
        }
        if self.world.rng.one_in(12) { request.force() } else { request }
    }

    /// Draws a request that moves money, or reserves it for a short time.
    fn payment(&mut self, account: &Account) -> Request {
        let NamedTransfer { from, to, amount } = self.transfer_of(account);
        let key = self.new_key();
        if !self.world.rng.one_in(5) {
            return self.extend_request(Request::transfer(&key, &from, &to, amount));
        }
        let ttl = Duration::from_secs([1, 1, 2, 3600][self.below(4) as usize]);
        let hold = Request::hold(&key, &from, &to, amount, ttl);
        self.ledger.holds.push(hold.clone());
        hold
    }

    /// Draws a request that voids a reservation, or posts all of it, a part, or too much.
    fn end_reservation(&mut self) -> Option<Request> {
        let hold = self.earlier(|load| &load.holds)?;
        let key = hold.key.as_ref()?;
        let NamedTransfer { amount: Amount(held), .. } = &hold.transfers[0];
        let amount = match self.below(10) {
            0..3 => return Some(Request::void(key, &hold.account)),
            3..6 => 1 + held / 2,
            6 => held + 1,
            _ => *held,
        };
        let transfer = NamedTransfer { amount: Amount(amount), ..hold.transfers[0].clone() };
        Some(self.extend_request(Request::single(Kind::Post, transfer).key(key)))
    }
}
