//! Measures metadata: `cargo bench --bench measure -- metadata [ENTRIES]`.
//!
//! The servers run in this process. A transfer with metadata has three pairs: an invoice that three
//! transfers share, one of 10,000 customers, and a channel that half of all transfers have.

use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Metadata, Request, Selection};

use crate::load::{SENDERS, connect, open, send_batches, start, timed, transfer};

const ACCOUNTS: usize = 10_000;
const ROUNDS: usize = 9;
const TRANSFERS: usize = 300_000;
const QUESTIONS: usize = 2000;

fn invoice(number: usize, entries: usize) -> String {
    format!("{:08}", number % (entries / 3))
}

fn with_pairs(request: Request, number: usize, entries: usize) -> Request {
    request
        .metadata("channel", ["web", "app"][number % 2])
        .metadata("customer", &format!("c{:05}", number % ACCOUNTS))
        .metadata("invoice", &invoice(number, entries))
}

/// Sends `count` transfers, each as `label` makes it from its number.
fn pay(bank: &Bank, accounts: &[Account], count: usize, label: impl Fn(Request, usize) -> Request + Sync) {
    send_batches(bank, 0..count, |number, random| {
        label(transfer(&accounts[number * 7919 % accounts.len()], accounts, random), number)
    });
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs both measurements in turn, and prints the medians of their rates and of their ratio.
fn compare(names: [&str; 2], mut rate: impl FnMut(bool) -> f64) {
    let pairs = Vec::from_iter((0..ROUNDS).map(|_| [false, true].map(&mut rate)));
    let [first, second] = [0, 1].map(|side| median(pairs.iter().map(|pair| pair[side]).collect()));
    let ratio = median(pairs.iter().map(|[first, second]| second / first).collect());
    println!("{}: {first:.0}/s, {}: {second:.0}/s, ratio {ratio:.2}", names[0], names[1]);
}

fn measure_writes() {
    compare(["plain transfers", "with three pairs"], |has_pairs| {
        let servers = start(1);
        let bank = connect(&servers);
        let accounts = open(&bank, "user", ACCOUNTS);
        let label =
            |request, number| if has_pairs { with_pairs(request, number, TRANSFERS) } else { request };
        TRANSFERS as f64 / timed(|| pay(&bank, &accounts, TRANSFERS, label)).as_secs_f64()
    });
}

/// Returns the rate of questions that several threads ask, each about a random number.
fn rate_of(ask: impl Fn(usize) + Sync, seed: &mut SplitMix64) -> f64 {
    let run = |mut random: SplitMix64| (0..QUESTIONS).for_each(|_| ask(random.next_u64() as usize));
    let time = timed(|| {
        std::thread::scope(|scope| {
            for _ in 0..SENDERS {
                let random = SplitMix64::new(seed.next_u64());
                scope.spawn(|| run(random));
            }
        });
    });
    (SENDERS * QUESTIONS) as f64 / time.as_secs_f64()
}

fn measure_searches(entries: usize) {
    let servers = start(1);
    let bank = connect(&servers);
    let accounts = open(&bank, "user", ACCOUNTS);
    pay(&bank, &accounts, entries, |request, number| {
        with_pairs(request, number, entries).reference(&invoice(number, entries))
    });

    let find = |number| {
        assert!(bank.find(&invoice(number, entries), Selection::ALL).expect("entries").len() >= 3);
    };
    let search =
        |pairs: Metadata, count| bank.search(&pairs, Selection::ALL.count(count)).expect("entries").len();
    let by_invoice = |number| Metadata::default().with("invoice", &invoice(number, entries));
    let searches: [(&str, &(dyn Fn(usize) + Sync)); 3] = [
        ("SEARCH by invoice", &|number| assert!(search(by_invoice(number), 100) >= 3)),
        ("by invoice and channel", &|number| {
            assert!(search(by_invoice(number).with("channel", "web"), 100) <= 4)
        }),
        ("the first three by channel", &|_| {
            assert_eq!(search(Metadata::default().with("channel", "web"), 3), 3)
        }),
    ];

    let mut seed = SplitMix64::new(1);
    for (name, search) in searches {
        compare(["FIND", name], |is_search| {
            if is_search { rate_of(search, &mut seed) } else { rate_of(find, &mut seed) }
        });
    }
}

pub fn run(entries: usize) {
    measure_writes();
    measure_searches(entries.max(ACCOUNTS));
}
