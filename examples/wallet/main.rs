//! The wallet of `docs/guides/wallet.md` with the Rust library. A second run changes nothing.
//!
//! ```sh
//! bank init mybank
//! bank up mybank
//! cargo run --release --example wallet -- mybank/cluster.toml
//! bank down mybank
//! ```

use std::process::ExitCode;
use std::time::Duration;

use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::ledger::{Account, Amount, Cause, Limit, Request, Stamp};

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

fn main() -> ExitCode {
    let Some(config) = std::env::args().nth(1) else {
        eprintln!("usage: wallet CONFIG");
        return ExitCode::from(2);
    };
    match Bank::connect(config).and_then(|bank| run(&bank)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("{e}");
            ExitCode::FAILURE
        }
    }
}

fn run(bank: &Bank) -> Result<(), Error> {
    let alice: Account = "alice/EUR".parse()?;
    let alice_usd: Account = "alice/USD".parse()?;
    let shop: Account = "shop/EUR".parse()?;
    let fees: Account = "fees/EUR".parse()?;
    let fx: Account = "fx/EUR".parse()?;
    let fx_usd: Account = "fx/USD".parse()?;

    let limited = [&alice, &alice_usd, &shop, &fees].map(|account| Request::open(account, Limit::ZERO));
    let unlimited = [&fx, &fx_usd].map(|account| Request::open(account, Limit::NONE));
    for opened in bank.execute_all(limited.into_iter().chain(unlimited)) {
        println!("open {}", opened?);
    }

    // The payment provider delivers its webhook twice.
    let deposit = Request::deposit("event-1001", &alice, Amount(10000)).memo("top-up");
    for _ in 0..2 {
        println!("deposit {}", send(bank, &deposit)?);
    }

    if pay_by_card(bank, &alice, &shop, &fees)? {
        // `transact` names the account of the key, so the order of the transfers cannot change it.
        let refund = Request::transact("refund-17", &shop, []).and_transfer(&shop, &alice, Amount(1000));
        report("refund", pay(bank, &refund.and_transfer(&fees, &shop, Amount(20)))?);
        report("payout", pay(bank, &Request::withdraw("payout-1", &shop, Amount(2450)))?);
        // Like a deposit, a chargeback has already happened elsewhere, so it keeps its key.
        let chargeback = Request::transfer("dispute-17", &shop, &alice, Amount(2500)).force().keep_key();
        println!("chargeback {}", send(bank, &chargeback)?);
    }

    let sell = Request::transact("quote-5", &alice, []).and_transfer(&alice, &fx, Amount(5000));
    report("exchange", pay(bank, &sell.and_transfer(&fx_usd, &alice_usd, Amount(5400)))?);

    let overdraft = Request::limit(&alice, Limit::of(Amount(20000))).key("credit-1");
    println!("overdraft {}", send(bank, &overdraft)?);
    for order in ["order-18", "order-19"] {
        report(order, pay(bank, &Request::transfer(order, &alice, &shop, Amount(15000)))?);
    }

    for account in [&alice, &alice_usd, &shop, &fees, &fx, &fx_usd, &alice.world()] {
        println!("{account} {}", bank.account(account)?.balance);
    }
    Ok(())
}

/// Reserves money and captures the final price. Returns whether the shop was paid.
fn pay_by_card(bank: &Bank, customer: &Account, shop: &Account, fees: &Account) -> Result<bool, Error> {
    let held = pay(bank, &Request::hold("order-17", customer, shop, Amount(4000), WEEK))?;
    report("authorize", held);
    if held.is_none() {
        return Ok(false);
    }

    // The capture needs a key of its own, which a refusal can use up.
    let post = Request::post("order-17", customer, shop, Amount(3500)).request_key("capture-17");
    let captured = pay(bank, &post.and_transfer(shop, fees, Amount(70)))?;
    if captured.is_none() {
        send(bank, &Request::void("order-17", customer).request_key("release-17"))?;
    }
    report("capture", captured);
    Ok(captured.is_some())
}

fn report(step: &str, stamp: Option<Stamp>) {
    match stamp {
        Some(stamp) => println!("{step} {stamp}"),
        None => println!("{step} declined"),
    }
}

/// Repeats a request that has no definite result. Its key makes that safe.
fn send(bank: &Bank, request: &Request) -> Result<Stamp, Error> {
    for _ in 0..3 {
        match bank.execute(request.clone()) {
            // The library has tried until its timeout, or transactions in doubt were in the way.
            Err(Error::UnknownKey { .. } | Error::Aborted { .. }) => {}
            definite => return definite,
        }
    }
    // If the outcome is still open after this attempt, a later run finds it under the same key.
    bank.execute(request.clone())
}

/// Returns the stamp of a payment, or `None` if it will never take effect.
fn pay(bank: &Bank, payment: &Request) -> Result<Option<Stamp>, Error> {
    use Cause::{Cancelled, Closed, Frozen, Insufficient, NotReserved};

    match send(bank, payment) {
        // `Insufficient` also covers a capture above its hold.
        Err(Error::Declined {
            cause: Insufficient | Frozen | Closed | Cancelled | NotReserved,
            is_final: true,
            ..
        }) => Ok(None),
        other => other.map(Some),
    }
}
