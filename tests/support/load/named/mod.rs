//! Chooses the requests of the [`redis`](super::redis) clients that use named accounts.
//!
//! All of these clients open the same accounts, a few at first and more while harm is done. They
//! deposit, pay, reserve, withdraw and reverse, and repeat some requests whose stamps they know
//! already.
//!
//! Some requests keep their key, so their refusal says nothing about an earlier attempt whose reply
//! was lost. The client then sends `CANCEL`, and the request once more, which gets either
//! `CANCELLED` or the stamp of that attempt.

pub mod past;
pub mod readers;
pub mod verdict;

use shardpaxosbank::internal::sim::serializability::ledger::reversal_of;
use std::sync::Arc;
use std::time::Duration;

use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Kind, Limit, NamedTransfer, Request};
use shardpaxosbank::types::MAX_RESERVATION_SECONDS;

use super::record::{Answer, Entry, Identity};

const CURRENCIES: [&str; 2] = ["EUR", "JPY"];
/// The accounts of each currency that a client opens before it pays.
const FIRST_ACCOUNTS: usize = 20;
/// The TTL of reservations that may expire. All others outlast the test.
pub const SHORT_TTL: Duration = Duration::from_secs(1);
/// A request follows another one within so many milliseconds. This exceeds [`SHORT_TTL`], so some
/// requests meet the expiry.
const MAX_DELAY_MS: u64 = 1500;

/// Some customers have names of almost the greatest length. A large transaction has so many
/// transfers between two of them, which makes 25 kB.
const LONG_NAMES: [usize; 5] = [3, 7, 11, 15, 19];
const LARGE_TRANSFERS: usize = 100;

/// These customers have no limit, so the reversal of a payment to them never lacks money.
const UNLIMITED: [usize; 4] = [1, 2, 4, 5];

/// The account that clients open in this place.
fn account(number: usize) -> Account {
    let customer = number / CURRENCIES.len();
    let currency = CURRENCIES[number % CURRENCIES.len()];
    let width = if LONG_NAMES.contains(&customer) { 112 } else { 0 };
    format!("customer:{customer:0width$}/{currency}").parse().expect("a name")
}

/// The accounts that one client knows.
#[derive(Default)]
pub struct Customers {
    /// The number of accounts for which the client has sent `OPEN`.
    requested: usize,
    /// The accounts whose opening was acknowledged, by currency.
    opened: [Vec<Account>; CURRENCIES.len()],
    /// The number of large transactions that it has drawn.
    large: u64,
}

impl Customers {
    /// Draws a new request. Returns `None` while the first accounts are being opened.
    pub fn draw(&mut self, rng: &mut SplitMix64, key: &str) -> Option<Request> {
        let has_enough = self.opened.iter().all(|accounts| accounts.len() >= FIRST_ACCOUNTS);
        if self.requested < FIRST_ACCOUNTS * CURRENCIES.len() || has_enough && rng.one_in(100) {
            return Some(self.open_next());
        }
        let first @ NamedTransfer { from, to, amount } = &has_enough.then(|| self.transfer(rng))?;
        Some(match rng.below(20) {
            0..3 => Request::deposit(key, to, *amount),
            3..6 => Request::withdraw(key, from, *amount),
            6..8 => Request::hold(key, from, to, *amount, SHORT_TTL),
            8..10 => Request::hold(key, from, to, *amount, Duration::from_secs(MAX_RESERVATION_SECONDS)),
            10..13 => {
                let more: Vec<_> = (0..=rng.below(3)).map(|_| self.transfer(rng)).collect();
                Request::transact(key, from, [first.clone()].into_iter().chain(more))
            }
            _ => Request::transfer(key, from, to, *amount),
        })
    }

    /// Sometimes draws a large transaction, which changes no balance. They get rarer with time, so
    /// that the disks last for hours.
    pub fn draw_large(&mut self, rng: &mut SplitMix64, key: &str) -> Option<Request> {
        if !rng.one_in(10 + self.large / 50) {
            return None;
        }
        let currency = rng.below(CURRENCIES.len() as u64) as usize;
        let count = LONG_NAMES.len() as u64;
        let first = rng.below(count);
        let pair = [first, (first + 1 + rng.below(count - 1)) % count];
        let [a, b] = &pair.map(|place| account(LONG_NAMES[place as usize] * CURRENCIES.len() + currency));
        if !self.opened[currency].contains(a) || !self.opened[currency].contains(b) {
            return None;
        }
        self.large += 1;
        let there_and_back = [(a, b), (b, a)].map(|(from, to)| NamedTransfer::new(from, to, Amount(1)));
        Some(Request::transact(key, a, there_and_back.into_iter().cycle().take(LARGE_TRANSFERS)))
    }

    /// Every third customer has an overdraft, and a few have no limit.
    fn open_next(&mut self) -> Request {
        let customer = self.requested / CURRENCIES.len();
        let account = account(self.requested);
        self.requested += 1;
        let overdraft = Amount(if customer.is_multiple_of(3) { 50 } else { 0 });
        Request::open(
            &account,
            if UNLIMITED.contains(&customer) { Limit::NONE } else { Limit::of(overdraft) },
        )
    }

    /// Draws a transfer. Half of them are between the first accounts, where transactions meet.
    fn transfer(&self, rng: &mut SplitMix64) -> NamedTransfer {
        let accounts = &self.opened[rng.below(CURRENCIES.len() as u64) as usize];
        let count = if rng.one_in(2) { FIRST_ACCOUNTS } else { accounts.len() } as u64;
        let from = rng.below(count);
        let to = (from + 1 + rng.below(count - 1)) % count;
        NamedTransfer::new(&accounts[from as usize], &accounts[to as usize], Amount(1 + rng.below(20)))
    }

    /// Takes the final answer to an entry, and returns the next request under its key, with the
    /// time until then. `first` is the request that was the first under this key.
    pub fn follow_up(
        &mut self,
        rng: &mut SplitMix64,
        first: &Arc<Request>,
        entry: &Entry,
    ) -> Option<(Duration, Arc<Request>)> {
        let request = entry.request.named()?;
        let (_, answer) = entry.answer?;
        let account = first.account();
        let later = Duration::from_millis(rng.below(MAX_DELAY_MS));
        let Some(key) = entry.identity.key() else {
            let accounts = &mut self.opened[CURRENCIES.iter().position(|one| *one == account.currency())?];
            match answer {
                Answer::Stamped(_) if accounts.contains(account) => {}
                Answer::Stamped(_) => accounts.push(account.clone()),
                _ => return Some((later, first.clone())),
            }
            return None;
        };
        Some(match (request.kind(), answer) {
            (Kind::Cancel, _) => (Duration::ZERO, first.clone()),
            // The reservation has ended, and `VOID` tells with which stamp.
            (Kind::Post, Answer::NotReserved) => (Duration::ZERO, Request::void(key, account).into()),
            (Kind::Post | Kind::Void, _) => {
                (later, [request, first].get(rng.below(6) as usize).copied()?.clone())
            }
            (Kind::Hold { seconds }, Answer::Stamped(_)) => {
                let stays = seconds > SHORT_TTL.as_secs() && rng.one_in(50);
                (later, (!stays).then(|| ending(rng, key, &first.transfers()[0]))?.into())
            }
            (_, Answer::Stamped(_)) if rng.one_in(10) => (later, first.clone()),
            (_, Answer::Stamped(_)) if rng.one_in(50) => (later, Request::cancel(key, account).into()),
            (_, Answer::Refused(_)) if keeps_key(key) => {
                (Duration::ZERO, Request::cancel(key, account).into())
            }
            _ => return None,
        })
    }
}

/// Sometimes draws the reversal of a payment that has just taken effect. No balance can stand in
/// its way: its key cannot be cancelled, so a refusal after a lost reply would leave the outcome
/// open.
pub fn reversal(rng: &mut SplitMix64, entry: &Entry) -> Option<(Request, Identity)> {
    let payment =
        entry.request.named().filter(|request| matches!(request.kind(), Kind::Transfer | Kind::Post))?;
    let (_, Answer::Stamped(stamp)) = entry.answer? else { return None };
    let unlimited: Vec<Account> = (0..CURRENCIES.len())
        .flat_map(|currency| UNLIMITED.map(|customer| account(customer * CURRENCIES.len() + currency)))
        .collect();
    let can_repay = payment.transfers().iter().all(|one| one.to.is_world() || unlimited.contains(&one.to));
    let (reversal, key) = reversal_of(stamp, payment).filter(|_| can_repay && rng.one_in(8))?;
    Some((reversal, Identity::Reversal(stamp, key)))
}

/// Draws a request that ends the reservation for a transfer. The payee of a `POST` may pay a fee
/// out of what it gets, so that no balance can stand in the way.
fn ending(rng: &mut SplitMix64, key: &str, NamedTransfer { from, to, amount }: &NamedTransfer) -> Request {
    let post = Request::post(key, from, to, Amount(1 + rng.below(amount.0)));
    match rng.below(3) {
        0 => post,
        1 => post.and_transfer(to, &to.world(), Amount(1)),
        _ => Request::void(key, from),
    }
}

/// Whether the requests under this key ask to keep it.
fn keeps_key(key: &str) -> bool {
    key.ends_with(['0', '3', '7'])
}

/// The text of a request. `key` has the word `KEY` and the key, or is empty.
pub fn text(request: &Request, key: &str) -> String {
    let words = |t: &NamedTransfer| format!("{} {} {}", t.from, t.to, t.amount);
    let account = request.account();
    let key = if keeps_key(key) { format!("{key} KEEPKEY") } else { key.into() };
    match (request.kind(), request.transfers()) {
        (Kind::Open(limit), _) => format!("OPEN {account} LIMIT {limit}"),
        (Kind::Void, _) => format!("VOID {account} {key}"),
        (Kind::Cancel, _) => format!("CANCEL {account} {key}"),
        (Kind::Hold { seconds }, [one]) => format!("HOLD {} {key} TTL {seconds}", words(one)),
        (Kind::Post, [one]) => format!("POST {} {key}", words(one)),
        (Kind::Transfer, [one]) if one.from.is_world() => format!("DEPOSIT {account} {} {key}", one.amount),
        (Kind::Transfer, [one]) if one.to.is_world() => format!("WITHDRAW {account} {} {key}", one.amount),
        (Kind::Transfer, [one]) => format!("TRANSFER {} {key}", words(one)),
        (kind @ (Kind::Transfer | Kind::Post), [first, rest @ ..]) => {
            let rest: String = rest.iter().map(|one| format!(" TRANSFER {}", words(one))).collect();
            format!("TRANSACT {account} {key} {} {}{rest}", kind.name().to_uppercase(), words(first))
        }
        _ => unreachable!("the load does not draw {request}"),
    }
}
