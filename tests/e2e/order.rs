//! Pipelines and ordered calls give the results of requests that are sent one after the other (O1).
//!
//! Each random pipeline has a twin on other accounts of the same shards, whose client awaits every
//! reply.

use std::io::Write;

use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Cause, Limit, Request, Stamp};

use crate::support::eventually;
use crate::support::processes::{Guest, Processes, name_in};

const HOLDERS: u64 = 8;

/// Draws requests of all kinds. `twin` is 0 or 1.
fn requests(seed: u64, twin: u64, count: usize) -> Vec<String> {
    let mut rng = SplitMix64::new(seed);
    let currency = ["AAA", "BBB"][twin as usize];
    let name = |holder: u64| format!("s{seed}h{holder}/{currency}");
    let mut all: Vec<String> =
        (1..HOLDERS).map(|holder| format!("OPEN {} LIMIT {holder}", name(holder))).collect();
    let mut holds = [
        (name(1), name(2), String::from("none")),
        (format!("{}", 1 + 5 * twin), format!("{}", 2 + 5 * twin), "none".into()),
    ];
    while all.len() < count {
        let is_numbered = rng.one_in(3);
        let account = |number: u64| {
            if is_numbered { (number % 3 * 10 + number / 3 + 1 + 5 * twin).to_string() } else { name(number) }
        };
        let [a, b, c] = [(); 3].map(|()| account(rng.below(HOLDERS)));
        let amount = 1 + rng.below(if is_numbered { 120 } else { 20 });
        let key = format!("k{seed}.{}", all.len());
        let hold = &mut holds[usize::from(is_numbered)];
        // The record of a refusal has no fixed place among the lines of a statement (O1).
        let key = if is_numbered { key } else { format!("{key} KEEPKEY") };
        all.push(match (rng.below(40), is_numbered) {
            (0..4, _) => format!("BALANCE {a}"),
            (4, _) => all[rng.below(all.len() as u64) as usize].clone(),
            (5, _) => {
                *hold = (a.clone(), b.clone(), key.clone());
                format!("HOLD {a} {b} 2 KEY {key} TTL 3600")
            }
            (6, _) => format!("POST {} {} 1 KEY {}", hold.0, hold.1, hold.2),
            (7, _) => format!("VOID {} KEY {}", hold.0, hold.2),
            (8, _) => format!("CANCEL {a} KEY k{seed}.{}", all.len() + 1),
            (9..11, _) => format!("TRANSACT {a} KEY {key} TRANSFER {a} {b} {amount} TRANSFER {b} {c} 3"),
            (11, true) => format!("BALANCE {a} FULL"),
            (12..30, true) => format!("TRANSFER {a} {b} {amount}"),
            (11, _) => format!("FREEZE {a}"),
            (12..16, _) => format!("UNFREEZE {a}"),
            (16, _) => format!("LIMIT {a} {amount}"),
            (17, _) => format!("{} {}", ["OPEN", "CLOSE"][rng.below(2) as usize], name(0)),
            (18, _) => format!("ACCOUNT {a}"),
            (19, _) => format!("BALANCES {a} {b}"),
            (20, _) => format!("STATEMENT {a} REV COUNT 2"),
            (21, _) => format!("BALANCE world/{currency}"),
            (22..25, _) => format!("DEPOSIT {a} {amount} KEY {key}"),
            (25..27, _) => format!("WITHDRAW {a} {amount} KEY {key}"),
            _ => format!("TRANSFER {a} {b} {amount} KEY {key}"),
        });
    }
    all
}

/// The next reply, without what differs between twins: stamps, times, currencies and the texts of
/// errors.
fn essence(guest: &mut Guest) -> String {
    let line = guest.reply();
    match line.split_at_checked(1) {
        Some(("*", count)) => format!(
            "{:?}",
            (0..count.parse().expect("a count")).map(|_: i64| essence(guest)).collect::<Vec<_>>()
        ),
        Some(("-", error)) => error.split(' ').next().unwrap_or_default().into(),
        _ if line.len() > 12 && line.starts_with(|first: char| first.is_ascii_digit()) => "a time".into(),
        _ => line.replace("BBB", "AAA"),
    }
}

fn send_all(guest: &mut Guest, requests: &[String]) {
    guest.0.get_mut().write_all((requests.join("\r\n") + "\r\n").as_bytes()).expect("room");
}

fn one_by_one(guest: &mut Guest, requests: &[String]) -> Vec<String> {
    let ask = |request: &String| {
        guest.send(request);
        essence(guest)
    };
    requests.iter().map(ask).collect()
}

/// Starts three clusters whose timeouts let no request fail during an election.
fn patient_bank() -> (Processes, Guest) {
    let all = Processes::builder().clusters(3).patient().settings("in_doubt_timeout_ms = 60000").start();
    let mut guest = Guest::of(&all, 1);
    eventually("named accounts", || guest.ask("OPEN first/EUR").parse::<Stamp>().ok());
    (all, guest)
}

#[cfg_attr(feature = "full", test)]
fn a_random_pipeline_equals_its_requests_one_by_one() {
    let (_all, mut guest) = patient_bank();
    let expected = one_by_one(&mut guest, &requests(1, 0, 400));
    assert!(expected.iter().filter(|reply| *reply == "ERR").count() < 40, "{expected:?}");
    let pipeline = requests(1, 1, 400);
    send_all(&mut guest, &pipeline);
    for (request, expected) in pipeline.iter().zip(expected) {
        assert_eq!(essence(&mut guest), expected, "{request}");
    }
}

/// An election may take so long that a request fails. The comparison of that pipeline ends there,
/// and a new bank runs the next one.
#[cfg_attr(feature = "full", test)]
fn long_pipelines_keep_their_order_while_leaders_are_killed() {
    let mut seed = 1;
    let mut kills = 0;
    eventually("six kills in pipelines without a failure", || {
        seed += 1;
        let (mut all, mut guest) = patient_bank();
        let expected = one_by_one(&mut guest, &requests(seed, 0, 2100));
        let pipeline = requests(seed, 1, 2100);
        send_all(&mut guest, &pipeline);
        for (number, (request, expected)) in pipeline.iter().zip(expected).enumerate() {
            if number % 300 == 50 {
                let leader = all.leader(if number % 600 == 50 { 4..=6 } else { 7..=9 });
                all.kill(leader);
                all.launch(leader);
            }
            let reply = essence(&mut guest);
            if ["UNKNOWN", "NOQUORUM", "LOCKED"]
                .iter()
                .any(|failure| reply == *failure || expected == *failure)
            {
                break;
            }
            assert_eq!(reply, expected, "seed {seed}, request {number}: {request}");
            kills += usize::from(number % 300 == 299);
        }
        (kills >= 6).then_some(())
    });
}

#[test]
fn no_write_waits_for_a_read_that_waits_for_it() {
    let (_all, mut guest) = patient_bank();
    let last = guest.stamp("DEPOSIT first/EUR 1 KEY one");
    guest.send(&format!(
        "XREAD BLOCK 0 STREAMS journal {last}\r\nSTATEMENT first/EUR\r\nDEPOSIT first/EUR 1 KEY two"
    ));
    assert!(essence(&mut guest).contains("two"));
}

#[test]
fn ordered_calls_keep_their_order_and_tell_repetitions() {
    let (all, _) = patient_bank();
    let bank = Bank::connect(&all.path).expect("a client");
    let accounts = [1, 2, 3].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    let pass_on =
        |n: usize| Request::transfer(&n.to_string(), &accounts[n % 3], &accounts[(n + 1) % 3], Amount(10));
    let mut requests: Vec<Request> =
        accounts.iter().map(|account| Request::open(account, Limit::ZERO)).collect();
    requests.push(Request::deposit("first", &accounts[0], Amount(10)));
    requests.extend((0..30).map(pass_on));
    requests.extend([
        Request::withdraw("much", &accounts[0], Amount(99)),
        Request::deposit("last", &accounts[0], Amount(1)),
    ]);
    let is_refused =
        |result: &Result<_, _>| matches!(result, Err(Error::Declined { cause: Cause::Insufficient, .. }));

    let first = bank.execute_until_refused(requests.clone());
    assert!(first.len() == 35 && is_refused(&first[34]), "{first:?}");
    assert!(first.iter().flatten().all(|executed| !executed.is_repeated));
    assert_eq!(bank.account(&accounts[0]).expect("an account").balance, 10);

    requests.push(Request::deposit("", &accounts[0], Amount(1)));
    let second = bank.execute_in_order(requests);
    let repeated: Vec<bool> = second.iter().flatten().map(|executed| executed.is_repeated).collect();
    assert_eq!(repeated, [vec![true; 34], vec![false]].concat());
    assert!(is_refused(&second[34]) && matches!(second[36], Err(Error::Invalid(_))), "{second:?}");
}
