//! Measures searches: `cargo bench --bench measure -- searches [ACCOUNTS [ENTRIES [CLUSTERS]]]`.
//!
//! The servers run in this process. Every tenth entry has a reference, which two others share, and
//! every thousandth is a reservation that stays open. The files are read through the page cache.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::runner::cluster::Fleet;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, AccountCursor, Amount, HoldCursor, Request, Selection};

use crate::load::{connect, open, pick, print_latencies, send_batches, start, timed, transfer};

const PAGE: usize = 100;
const QUESTIONS: usize = 1000;
const SCANS: usize = 10;
const DAY: Duration = Duration::from_secs(86_400);
/// The time between two questions to an event loop.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

pub fn add_entries(bank: &Bank, accounts: &[Account], numbers: std::ops::Range<usize>, orders: usize) {
    send_batches(bank, numbers, |number, random| {
        let from = pick(accounts, random);
        match number {
            _ if number % 1000 == 1 => {
                Request::hold(&number.to_string(), from, &from.world(), Amount(1), DAY)
            }
            _ if number.is_multiple_of(10) => {
                transfer(from, accounts, random).reference(&order(number / 10, orders))
            }
            _ => transfer(from, accounts, random),
        }
    });
}

fn order(number: usize, orders: usize) -> String {
    format!("order-{}", number % orders)
}

fn measure(what: &str, times: usize, mut ask: impl FnMut()) {
    print_latencies(what, (0..times).map(|_| timed(&mut ask)).collect());
}

/// Asks all event loops for their status while `work` runs. An answer takes as long as any pause.
fn print_pauses(context: &Context, work: impl FnOnce() + Send) {
    let is_done = AtomicBool::new(false);
    let ask =
        |server| timed(|| _ = connection::ask(context, server, &AdminCommand::Status).expect("a status"));
    let probe = || {
        let mut times = Vec::new();
        for _ in crossbeam::channel::tick(PROBE_INTERVAL) {
            times.extend(context.roster().servers().map(ask));
            if is_done.load(Ordering::Relaxed) {
                break;
            }
        }
        print_latencies("an event loop's answer during these scans", times);
    };
    std::thread::scope(|scope| {
        scope.spawn(probe);
        let ended = scope.spawn(work).join();
        is_done.store(true, Ordering::Relaxed);
        ended.expect("the scans succeed");
    });
}

pub fn run(accounts: usize, entries: usize, clusters: u16) {
    let servers = start(clusters);
    let bank = connect(&servers);
    let accounts = open(&bank, "user", accounts.max(PAGE));
    open(&bank, "rare", 3);
    let entries = entries.max(PAGE);
    let orders = entries / 30;
    add_entries(&bank, &accounts, 0..entries / 2, orders);
    let middle = bank.present().expect("the present");
    add_entries(&bank, &accounts, entries / 2..entries, orders);
    println!("{} accounts and {entries} entries in {clusters} clusters", accounts.len());

    let mut random = SplitMix64::new(1);
    measure("FIND", QUESTIONS, || {
        let found = bank.find(&order(random.next_u64() as usize, orders), Selection::ALL);
        assert!(found.expect("entries").len() >= 3);
    });
    for (what, first) in [
        ("100 accounts", AccountCursor::default()),
        ("100 accounts, half-way back", AccountCursor::default().at(middle)),
    ] {
        let mut next = None;
        measure(what, QUESTIONS, || {
            next = bank.list_accounts(next.as_ref().unwrap_or(&first), PAGE).expect("a page").1
        });
    }
    let mut next = None;
    measure("100 reservations", QUESTIONS, || {
        next = bank.list_holds(&next.take().unwrap_or_default(), PAGE).expect("a page").1
    });
    measure("the reservations of one account", QUESTIONS, || {
        bank.list_holds(&HoldCursor::of(pick(&accounts, &mut random)), PAGE).expect("a page");
    });
    print_pauses(servers.context(), || {
        measure("SUM of all accounts", SCANS, || _ = bank.sum("user", None).expect("a sum"));
        measure("ACCOUNTS with a rare prefix", SCANS, || {
            bank.list_accounts(&AccountCursor::default().prefix("rare"), PAGE).expect("a page");
        });
        measure("SUM of a rare prefix, half-way back", SCANS, || {
            _ = bank.sum("rare", Some(middle)).expect("a sum")
        });
        // A server keeps the answer to such a long question.
        measure("SUM of all accounts, half-way back", 1, || {
            _ = bank.sum("user", Some(middle)).expect("a sum")
        });
    });
}
