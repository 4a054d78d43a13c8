//! Reads take no slots of the log, and the reversals and statements of a pipeline run together
//! without changing its results (O1).

use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::Stamp;

use crate::support::processes::{Guest, Processes};

/// Returns the number of slots that the only cluster decides during `work`.
fn slots_during(all: &Processes, work: impl FnOnce()) -> u64 {
    slots_of(all, &[all.leader(1..=3)], work)
}

fn slots_of(all: &Processes, leaders: &[usize], work: impl FnOnce()) -> u64 {
    let decided =
        || leaders.iter().map(|leader| all.status(*leader).expect("a status").decided.0).sum::<u64>();
    let before = decided();
    work();
    decided() - before
}

fn payer_and_shop() -> (Processes, Guest) {
    let all = Processes::builder().start();
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN ann/EUR LIMIT NONE");
    guest.stamp("OPEN shop/EUR");
    (all, guest)
}

fn payment(number: usize) -> String {
    format!("TRANSFER ann/EUR shop/EUR 1 KEY pay-{number}")
}

fn stamps_of(guest: &mut Guest, requests: &[String]) -> Vec<Stamp> {
    guest.send(&requests.join("\r\n"));
    let replies = requests.iter().map(|_| guest.reply());
    replies.map(|reply| reply.parse().expect(&reply)).collect()
}

#[test]
fn a_balance_writes_nothing() {
    let (all, mut guest) = payer_and_shop();
    let slots = slots_during(&all, || {
        for number in 1..=50 {
            guest.stamp(&payment(number));
            assert_eq!(guest.ask("BALANCE shop/EUR"), format!(":{number}"));
        }
    });
    assert!(slots < 75, "{slots}");
}

#[test]
fn a_pipeline_batches_its_reversals() {
    let (all, mut guest) = payer_and_shop();
    let paid = stamps_of(&mut guest, &Vec::from_iter((0..200).map(payment)));
    let reversals = Vec::from_iter(paid.iter().map(|stamp| format!("REVERSE {stamp}")));

    let slots = slots_during(&all, || assert!(stamps_of(&mut guest, &reversals).is_sorted(), "O1"));
    assert!(slots < 100, "{slots}");
    assert_eq!(guest.ask("BALANCE shop/EUR"), ":0");
}

#[cfg_attr(feature = "full", test)]
fn the_holds_and_reversals_of_one_shop_take_few_slots_of_two_shards() {
    let all = Processes::builder().clusters(2).servers(1).patient().start();
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN shop/EUR");
    let of_users = |request: &str| Vec::from_iter((0..1000).map(|n| request.replace('#', &n.to_string())));
    stamps_of(&mut guest, &of_users("OPEN user#/EUR LIMIT NONE"));
    let paid = stamps_of(&mut guest, &of_users("TRANSFER user#/EUR shop/EUR 1 KEY pay"));

    let holds = of_users("HOLD user#/EUR shop/EUR 1 KEY card TTL 600");
    let slots = slots_of(&all, &[1, 2], || _ = stamps_of(&mut guest, &holds));
    assert!(slots <= 30, "{slots} for the holds");

    let reversals = Vec::from_iter(paid.iter().map(|stamp| format!("REVERSE {stamp}")));
    let slots = slots_of(&all, &[1, 2], || assert!(stamps_of(&mut guest, &reversals).is_sorted(), "O1"));
    assert!(slots <= 30, "{slots} for the reversals");
    assert_eq!(guest.ask("BALANCE shop/EUR"), ":0");
}

/// Reads one reply, and returns its error code, or its integers and balances.
fn figures(guest: &mut Guest) -> Vec<String> {
    let mut found = Vec::new();
    let mut missing = 1;
    let mut is_balance = false;
    while missing > 0 {
        missing -= 1;
        let token = guest.reply();
        if is_balance || token.starts_with(':') {
            found.push(token.clone());
        } else if let Some(count) = token.strip_prefix('*') {
            missing += count.parse::<usize>().expect("a count");
            found.push(token.clone());
        } else if token.starts_with('-') && token.contains(' ') {
            found.extend(token.split(' ').next().map(String::from));
        }
        is_balance = token == "balance";
    }
    found
}

/// Opens accounts with little money, makes payments, and draws requests whose results depend on
/// their order. They keep their keys, because the record of a refusal has no fixed place (O1).
fn pipeline(guest: &mut Guest, seed: u64, currency: &str) -> Vec<String> {
    const HOLDERS: u64 = 5;
    let mut rng = SplitMix64::new(seed);
    let name = |holder: u64| format!("s{seed}h{}/{currency}", holder % HOLDERS);
    let openings = (0..HOLDERS).map(|holder| format!("OPEN {} LIMIT 6", name(holder)));
    let payments = (0..40).map(|n| format!("TRANSFER {} {} 5 KEY first-{n}", name(n), name(n + 1)));
    // The stamp of an opening cannot be reversed, and no entry has the last one.
    let mut stamps = stamps_of(guest, &Vec::from_iter(openings.chain(payments)));
    stamps.push("1798236286123-145600000001".parse().expect("a stamp"));

    let draw = |number| {
        let first = rng.below(HOLDERS);
        let [a, b] = [first, first + 1 + rng.below(HOLDERS - 1)].map(name);
        match rng.below(12) {
            0..4 => format!("REVERSE {}", stamps[rng.below(stamps.len() as u64) as usize]),
            4..7 => format!("STATEMENT {a} REV COUNT 3"),
            7 => format!("BALANCE {a}"),
            8 => format!("HOLDS ACCOUNT {a}"),
            9 => format!("HOLD {a} {b} 1 KEY k{number} TTL 3600 KEEPKEY"),
            _ => format!("TRANSFER {a} {b} {} KEY k{number} KEEPKEY", 1 + rng.below(6)),
        }
    };
    (0..120).map(draw).collect()
}

#[cfg_attr(feature = "full", test)]
fn reversals_and_statements_in_a_pipeline_give_the_results_of_single_requests() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let mut guest = Guest::of(&all, 1);
    for seed in 0..3 {
        let singles = pipeline(&mut guest, seed, "AAA");
        let together = pipeline(&mut guest, seed, "BBB");
        let mut ask = |request: &String| {
            guest.send(request);
            figures(&mut guest)
        };
        let expected = Vec::from_iter(singles.iter().map(&mut ask));

        guest.send(&together.join("\r\n"));
        for (request, expected) in together.iter().zip(expected) {
            assert_eq!(figures(&mut guest), expected, "O1: {request} of seed {seed}");
        }
    }
}
