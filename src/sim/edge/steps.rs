//! Generates the requests of a customer. No other client uses the customer's accounts, so the
//! sequential model can predict the answers until one of them is lost.

use std::time::Duration;

use super::customer::{MAX_CUSTOMERS, NUMBERED_ACCOUNTS};
use crate::base::types::{AccountId, Transfer};
use crate::calls::NumberedRequest;
use crate::coordinator::{Detail, Op};
use crate::ledger::{Account, Amount, Direction, Kind, Limit, NamedTransfer, Request, Stamp};
use crate::sim::checks::predictor::Predictor;
use crate::sim::serializability::ledger::reversal_of;
use crate::sim::workload::SplitMix64;

const ACCOUNTS: u64 = 3;
/// The lifetime of a reservation, which is long enough that none expires during a run.
const TTL: Duration = Duration::from_secs(3600);

/// One request of a customer.
#[derive(Clone, Debug)]
pub(super) enum CustomerStep {
    /// A transaction of named accounts. A reversal has the stamp of its original among its labels.
    Write(Request),
    /// A read of a numbered account, or a transaction of numbered accounts with an idempotency key.
    Numbered(Op),
    Read(ReadStep),
}

/// A read of named accounts. Its answer is reduced to a list of numbers.
#[derive(Clone, Debug)]
pub(super) enum ReadStep {
    Balance(Account),
    /// The balances of several accounts at one point in time.
    Balances(Vec<Account>),
    /// The balance in the last line of a statement.
    Statement(Account),
    /// The number of open reservations.
    Holds(Account),
    /// The sum of the accounts with a prefix.
    Sum(String),
    /// The balances of the accounts with a prefix, sorted by amount.
    Accounts(String),
}

impl ReadStep {
    /// Returns the model's answer, unless it depends on an unpredictable account. `own` are all
    /// accounts of the customer.
    pub(super) fn expected(&self, predictor: &Predictor, own: &[Account]) -> Option<Vec<i128>> {
        let accounts = match self {
            ReadStep::Balance(account) | ReadStep::Statement(account) | ReadStep::Holds(account) => {
                std::slice::from_ref(account)
            }
            ReadStep::Balances(accounts) => accounts,
            ReadStep::Sum(_) | ReadStep::Accounts(_) => own,
        };
        if !accounts.iter().all(|account| predictor.can_predict(account)) {
            return None;
        }
        let model = predictor.model();
        let mut balances: Vec<i128> =
            accounts.iter().filter_map(|one| model.account(one)).map(|info| info.balance).collect();
        Some(match self {
            ReadStep::Holds(account) => vec![model.reservations(account) as i128],
            ReadStep::Sum(_) => vec![balances.iter().sum()],
            ReadStep::Accounts(_) => {
                balances.sort_unstable();
                balances
            }
            _ => balances,
        })
    }
}

/// Returns the request that cancels the key of `request`, if its client has chosen one.
pub(super) fn cancellation(request: &Request) -> Option<Request> {
    Some(Request::cancel(request.own_key()?, &request.account)).filter(|cancel| cancel.check().is_ok())
}

/// Draws the steps of one customer.
pub(super) struct StepGenerator {
    rng: SplitMix64,
    prefix: String,
    pub accounts: Vec<Account>,
    pub numbered: Vec<AccountId>,
    /// The writes so far.
    earlier: Vec<CustomerStep>,
    /// The payments whose stamps the customer knows.
    paid: Vec<(Stamp, Request)>,
}

impl StepGenerator {
    pub(super) fn new(customer: u64, seed: u64) -> StepGenerator {
        let prefix = format!("c{customer}.");
        let name = |number: u64| format!("{prefix}{}/EDGE", number * 37).parse().expect("a valid name");
        StepGenerator {
            rng: SplitMix64::new(seed),
            accounts: (0..ACCOUNTS).map(name).collect(),
            numbered: (0..NUMBERED_ACCOUNTS)
                .map(|number| AccountId(1 + customer + number * MAX_CUSTOMERS))
                .collect(),
            prefix,
            earlier: Vec::new(),
            paid: Vec::new(),
        }
    }

    /// Records that a request has taken effect. If it is a payment, the customer may reverse it
    /// later.
    pub(super) fn stamped(&mut self, stamp: Stamp, request: &Request) {
        if request.kind.pays() {
            self.paid.push((stamp, request.clone()));
        }
    }

    /// Whether the customer has heard that this payment has taken effect.
    pub(super) fn has_paid(&self, request: &Request) -> bool {
        self.paid.iter().any(|(_, paid)| {
            (paid.kind, &paid.key, &paid.transfers) == (request.kind, &request.key, &request.transfers)
                && paid.own_key() == request.own_key()
        })
    }

    pub(super) fn openings(&mut self) -> Vec<CustomerStep> {
        let limit = Limit::of(Amount(self.rng.below(2) * 5));
        let open = |account| CustomerStep::Write(Request::open(account, limit).request_key("opening"));
        self.accounts.iter().map(open).collect()
    }

    /// Draws a write of named accounts or, if `may_read`, sometimes a read.
    pub(super) fn named(&mut self, may_read: bool) -> CustomerStep {
        if may_read && self.rng.one_in(4) {
            return CustomerStep::Read(self.read_step());
        }
        let request = self.request();
        self.earlier.push(CustomerStep::Write(request.clone()));
        CustomerStep::Write(request)
    }

    /// Draws a read of a numbered account, or a new or retried transaction of numbered accounts.
    pub(super) fn numbered(&mut self) -> CustomerStep {
        let earlier = self.any_earlier(|step| matches!(step, CustomerStep::Numbered(_)));
        let step = match (self.rng.below(6), earlier) {
            (0..2, _) => {
                return CustomerStep::Numbered(Op::Read(self.numbered_transfer().from, Detail::Balance));
            }
            (2, Some(earlier)) => earlier,
            _ => {
                let transfers: Vec<Transfer> =
                    (0..=self.rng.below(2)).map(|_| self.numbered_transfer()).collect();
                let owner = (transfers.len() > 1).then_some(transfers[0].from);
                let key = self.new_key().as_bytes().into();
                CustomerStep::Numbered(Op::Keyed {
                    owner,
                    key,
                    request: NumberedRequest::pay(transfers.into()),
                    keeps_key: false,
                })
            }
        };
        self.earlier.push(step.clone());
        step
    }

    fn numbered_transfer(&mut self) -> Transfer {
        let from = self.rng.below(NUMBERED_ACCOUNTS);
        let to = (from + 1 + self.rng.below(NUMBERED_ACCOUNTS - 1)) % NUMBERED_ACCOUNTS;
        let amount = 1 + self.rng.below(25) as i64;
        Transfer { from: self.numbered[from as usize], to: self.numbered[to as usize], amount }
    }

    fn new_key(&self) -> String {
        format!("k{}", self.earlier.len())
    }

    /// Draws one of the customer's accounts. At least half of the draws return the first account,
    /// so that requests depend on each other.
    fn account(&mut self) -> Account {
        let number = self.rng.below(2) * self.rng.below(ACCOUNTS);
        self.accounts[number as usize].clone()
    }

    fn any_earlier(&mut self, fits: impl Fn(&CustomerStep) -> bool) -> Option<CustomerStep> {
        let all: Vec<&CustomerStep> = self.earlier.iter().filter(|step| fits(step)).collect();
        all.get(self.rng.below(all.len().max(1) as u64) as usize).map(|step| (*step).clone())
    }

    fn earlier_request(&mut self, fits: impl Fn(&Request) -> bool) -> Option<Request> {
        match self.any_earlier(|step| matches!(step, CustomerStep::Write(request) if fits(request)))? {
            CustomerStep::Write(request) => Some(request),
            _ => None,
        }
    }

    fn read_step(&mut self) -> ReadStep {
        match self.rng.below(6) {
            0 => ReadStep::Balance(self.account()),
            1 => ReadStep::Balances(self.accounts.clone()),
            2 => ReadStep::Statement(self.account()),
            3 => ReadStep::Holds(self.account()),
            4 => ReadStep::Sum(self.prefix.clone()),
            _ => ReadStep::Accounts(self.prefix.clone()),
        }
    }

    fn transfer(&mut self) -> NamedTransfer {
        let from = self.account();
        let to = self.account();
        let amount = Amount(1 + self.rng.below(10));
        match self.rng.below(2) {
            _ if from != to => NamedTransfer::new(&from, &to, amount),
            0 => NamedTransfer::new(&from, &from.world(), amount),
            _ => NamedTransfer::new(&to.world(), &to, amount),
        }
    }

    fn request(&mut self) -> Request {
        let key = self.new_key();
        let account = self.account();
        let first = self.transfer();
        let request = match self.rng.below(40) {
            0 => Some(Request::freeze(&account, Direction::ALL[self.rng.below(3) as usize]).key(&key)),
            1..3 => Some(Request::unfreeze(&account).key(&key)),
            3 => Some(Request::limit(&account, Limit::of(first.amount)).key(&key)),
            4 => Some(Request::close(&self.accounts[ACCOUNTS as usize - 1]).key(&key)),
            // The key is an earlier one, or that of the next request.
            5..7 => Some(Request::cancel(
                &format!("k{}", self.rng.below(self.earlier.len() as u64 + 2)),
                &account,
            )),
            7..10 => self.earlier_request(|_| true),
            10..14 if !first.from.is_world() => {
                Some(Request::hold(&key, &first.from, &first.to, first.amount, TTL))
            }
            14..19 => self.end_reservation().map(|request| self.with_own_key(request, &key)),
            19..23 => self.reversal().map(|request| self.with_own_key(request, &key)),
            23..26 => Some(Request::transact(&key, first.owner(), [first.clone(), self.transfer()])),
            26..29 => Some(Request::deposit(&key, &account, first.amount)),
            29 => self
                .earlier_request(|request| !request.labels.request_key().is_empty())
                .and_then(|earlier| cancellation(&earlier)),
            _ => None,
        };
        let request = request.unwrap_or_else(|| Request::single(Kind::Transfer, first).key(&key));
        if self.earlier.len().is_multiple_of(7) { request.keep_key() } else { request }
    }

    /// Mostly gives `request` the request key `new`. Sometimes it gets none, or one that other
    /// requests have.
    fn with_own_key(&mut self, request: Request, new: &str) -> Request {
        match (self.rng.below(8), request.key.clone()) {
            (0, _) => request,
            (1, _) => request.request_key("shared"),
            (2, Some(held)) if request.kind.refers_to_key() => request.request_key(&held),
            _ => request.request_key(new),
        }
    }

    /// Draws a request that voids a reservation, or posts all of it, a part, or too much.
    fn end_reservation(&mut self) -> Option<Request> {
        let hold = self.earlier_request(|request| matches!(request.kind, Kind::Hold { .. }))?;
        let key = hold.key.as_deref()?;
        let NamedTransfer { from, to, amount: Amount(held) } = &hold.transfers[0];
        Some(match self.rng.below(6) {
            0..2 => Request::void(key, from),
            2 => Request::post(key, from, to, Amount(1 + self.rng.below(held + 1))),
            _ => Request::post(key, from, to, Amount(*held)),
        })
    }

    /// Picks an earlier payment, and returns the transaction that a gateway must build to reverse
    /// it.
    fn reversal(&mut self) -> Option<Request> {
        let (stamp, paid) = self.paid.get(self.rng.below(self.paid.len().max(1) as u64) as usize)?;
        let (reversal, _) = reversal_of(*stamp, paid)?;
        Some(reversal)
    }
}
