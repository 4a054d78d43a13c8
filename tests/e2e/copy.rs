//! A bank that `bank import` has copied answers as the original does.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::ledger::{
    Account, Amount, Direction, Entry, EntryKind, Kind, Limit, Request, Selection, Stamp, Unread,
};

use crate::import::{export, import_text, old_lines, sorted_accounts, sorted_rows};
use crate::recover::recover_from;
use crate::support::old_bank::OldBank;
use crate::support::processes::{Processes, name_in};
use crate::support::{LIMIT, eventually, run};

const HOUR: Duration = Duration::from_secs(3600);

fn connect(config: &str) -> Bank {
    Bank::connect(config).expect("a bank").with_timeout(LIMIT)
}

fn account(name: &str) -> Account {
    name.parse().expect("a name")
}

fn journal(bank: &Bank) -> Vec<Entry> {
    bank.journal(Selection::ALL).expect("a journal")
}

/// Lines in which `c:p/E` reserves 6 for `world`, is frozen, pays 2 all the same, and posts the 6.
fn overtaken_and_late() -> Vec<String> {
    let money = |amount| format!(r#""transfers":[{{"from":"c:p/E","to":"world/E","amount":"{amount}"}}]"#);
    old_lines(&[
        r#""type":"open","limit":"99""#,
        &format!(r#""type":"hold","key":"card",{},"until":"2023-11-15T00:00:00.000Z""#, money(6)),
        r#""type":"freeze","state":"frozen""#,
        &format!(r#""type":"transfer","key":"rent",{}"#, money(2)),
        r#""type":"unfreeze""#,
        &format!(r#""type":"post","key":"card",{}"#, money(6)),
    ])
}

fn await_expiry(all: &Processes) {
    eventually("the expiry", || export(all, &["--json"]).contains("expire").then_some(()));
}

#[test]
fn an_overtaken_transfer_and_a_late_post_can_be_repeated() {
    let all = Processes::builder().start();
    let bank = connect(&all.path);
    let payer = account("c:p/E");
    let lines = overtaken_and_late();
    import_text(&all, &lines[..3].concat(), &[]).with_code(0);
    await_expiry(&all);
    import_text(&all, &lines[3..].concat(), &[]).with_code(0);
    let requests = [
        Request::withdraw("rent", &payer, Amount(2)),
        Request::post("card", &payer, &payer.world(), Amount(6)),
    ];
    for (request, entry) in requests.into_iter().zip(payments(&bank)) {
        assert_eq!(bank.execute(request).expect("a repetition"), entry.stamp);
    }
    assert_eq!(sorted_accounts(&all), ["c:p/E,-8,99,open"]);
    run(&["audit", "--config", &all.path]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn a_copy_from_continuing_exports_links_its_refunds_and_refuses_the_old_stamps() {
    let [first, second] = [1, 2].map(|clusters| Processes::builder().clusters(clusters).start());
    let [original, copy] = [&first, &second].map(|all| connect(&all.path));
    let accounts: Vec<Account> = (0..6).map(|number| account(&format!("a{number}/E"))).collect();
    let mut paid = Vec::new();
    for payer in &accounts {
        original.execute(Request::open(payer, Limit::NONE)).expect("it opens");
        let request = match *payer == accounts[0] {
            true => Request::deposit("k", payer, Amount(5)),
            false => Request::transfer("k", payer, &accounts[0], Amount(5)),
        };
        paid.push(original.execute(request).expect("it pays"));
    }
    let tester = account("tester/E");
    copy.execute(Request::open(&tester, Limit::ZERO)).expect("it opens");
    copy.execute(Request::deposit("test", &tester, Amount(1))).expect("it pays");
    let start = export(&first, &["--json"]);
    import_text(&second, &start, &[]).with_code(0);
    // These stamps are later than the beginning of the copy.
    let refunds: Vec<Stamp> = paid.iter().map(|stamp| original.reverse(*stamp).expect("a refund")).collect();
    import_text(&second, &export(&first, &["--json"])[start.len()..], &[]).with_code(0);

    let stamp_at_copy = |payer| copy.lookup_key(payer, "k").expect("the payment")[0].stamp;
    let linked: BTreeSet<Stamp> = journal(&copy).iter().filter_map(Entry::reverses).collect();
    assert_eq!(linked, accounts.iter().map(stamp_at_copy).collect());

    let errors_for = |stamp| {
        [
            copy.entry(stamp).err(),
            copy.journal(Selection::ALL.after(stamp)).err(),
            copy.follow(Selection::ALL.from(stamp).count(1), LIMIT).err(),
            copy.statement(&accounts[1], Selection::ALL.after(stamp)).err(),
            copy.statement(&accounts[2], Selection::ALL.to(stamp).reversed()).err(),
            copy.balances(&accounts, Some(stamp)).err(),
        ]
    };
    for stamp in paid.into_iter().chain(refunds) {
        for error in errors_for(stamp).into_iter().chain([copy.reverse(stamp).err()]) {
            assert_matches!(error, Some(Error::Unread(Unread::Copied)), "L9: {error:?}");
        }
    }
    for entry in journal(&copy) {
        assert!(errors_for(entry.stamp).iter().all(Option::is_none), "L9: {entry:?}");
    }
    assert_eq!(copy.journal(Selection::ALL.after(Stamp::ZERO)).expect("the start"), journal(&copy));
}

#[test]
fn the_copy_of_a_partial_transaction_has_no_reversal() {
    let all = Processes::builder().start();
    let bank = connect(&all.path);
    bank.execute(Request::open(&account("other/E"), Limit::ZERO)).expect("it opens");
    let lines = old_lines(&[
        r#""type":"open","limit":"99""#,
        r#""type":"transfer","key":"a","transfers":[{"from":"c:p/E","to":"other/E","amount":"1"}]"#,
        r#""type":"transfer","key":"b","transfers":[{"from":"world/E","to":"other/E","amount":"2"}]"#,
        r#""type":"cancel","key":"a","forced":true"#,
        r#""type":"cancel","key":"b","forced":true"#,
    ]);
    for _ in 0..2 {
        import_text(&all, &lines.concat(), &[]).with_code(0);
    }
    let refusals = payments(&bank).into_iter().filter_map(|entry| bank.reverse(entry.stamp).err());
    assert_eq!(refusals.filter(|error| error.to_string().contains("has lost a part")).count(), 2);
    assert_eq!(sorted_accounts(&all), ["c:p/E,-1,99,open", "other/E,3,0,open"]);
}

#[test]
fn what_an_older_import_has_forced_is_not_paid_again() {
    let all = Processes::builder().start();
    let bank = connect(&all.path);
    let payer = account("c:p/E");
    let lines = overtaken_and_late();
    import_text(&all, &lines[..3].concat(), &[]).with_code(0);
    await_expiry(&all);
    for (key, amount) in [("rent", 2), ("import:1700000000005-100000000001", 6)] {
        bank.execute(Request::withdraw(key, &payer, Amount(amount)).force()).expect("release 0.4.0 did so");
    }
    for flags in [&[][..], &["--keep-going"]] {
        let ran = import_text(&all, &lines.concat(), flags).with_code(0);
        assert!(ran.err.contains("are not booked again"), "{ran:?}");
        assert_eq!(sorted_accounts(&all), ["c:p/E,-8,99,open"]);
    }
}

#[test]
fn a_payee_sees_the_texts_of_a_captured_hold() {
    let all = Processes::builder().clusters(2).start();
    let bank = connect(&all.path);
    let payer = account(&name_in(&all, 1));
    let near = account(&format!("{{{}}}shop/EUR", payer.as_str().trim_end_matches("/EUR")));
    let far = account(&name_in(&all, 2));
    bank.execute(Request::open(&payer, Limit::NONE)).expect("it opens");
    for payee in [&near, &far] {
        let key = payee.as_str();
        let plain = &format!("plain {payee}");
        let requests = [
            Request::open(payee, Limit::ZERO),
            Request::hold(key, &payer, payee, Amount(9), HOUR).reference("order-7").memo("shoes"),
            Request::post(key, &payer, payee, Amount(7)),
            Request::hold(plain, &payer, payee, Amount(9), HOUR).memo("private"),
            Request::post(plain, &payer, payee, Amount(7)),
        ];
        assert!(bank.execute_in_order(requests).iter().all(Result::is_ok));
        let lines = bank.statement(payee, Selection::ALL).expect("a statement");
        let texts: Vec<_> = lines[1..].iter().map(|line| (line.reference(), line.memo.as_str())).collect();
        assert_eq!(texts, [("order-7", "shoes"), ("", "")], "{payee}");
    }
}

/// Writes old logs with transactions of which a recovery keeps only a part, and returns these.
fn lose_parts(all: &Processes) -> Vec<Request> {
    let [near, far] = &[1, 2].map(|shard| account(&name_in(all, shard)));
    let world = &far.world();
    let mut old = OldBank::new(all);
    let mut requests = vec![
        Request::open(near, Limit::NONE),
        Request::open(far, Limit::NONE),
        Request::hold("card", far, world, Amount(9), HOUR),
        Request::hold("fee", far, world, Amount(9), HOUR),
    ];
    let kept = requests.len();
    requests.extend([
        Request::withdraw("exchange", far, Amount(100)).and_transfer(world, near, Amount(110)),
        Request::withdraw("split", far, Amount(5)).and_transfer(far, near, Amount(6)),
        Request::post("card", far, world, Amount(7)).and_transfer(world, near, Amount(1)),
        Request::post("fee", far, world, Amount(7)).and_transfer(far, near, Amount(2)),
        Request::hold("lost", far, near, Amount(9), HOUR),
        Request::post("lost", far, near, Amount(3)),
    ]);
    for (number, request) in requests.iter().enumerate() {
        if number == kept {
            old.stop(all, [6]);
        }
        old.execute(request);
    }
    old.stop(all, 1..=3);
    requests
}

/// Executes random requests and reversals, and returns all requests.
fn live(bank: &Bank, rng: &mut SmallRng) -> Vec<Request> {
    let accounts: Vec<Account> = (0..5).map(|n| account(&format!("holder-{n}/EUR"))).collect();
    let mut requests: Vec<Request> =
        accounts.iter().map(|one| Request::open(one, Limit::of(Amount(60)))).collect();
    assert!(bank.execute_all(requests.clone()).iter().all(Result::is_ok));
    let mut holds: Vec<(String, &Account, &Account)> = Vec::new();
    let mut payments = Vec::new();
    for number in 0..200 {
        let key = format!("k{number}");
        let place = rng.random_range(0..accounts.len());
        let from = &accounts[place];
        let to = &accounts[(place + rng.random_range(1..accounts.len())) % accounts.len()];
        let amount = Amount(rng.random_range(1..20));
        let request = match rng.random_range(0..20) {
            0..4 if !holds.is_empty() => {
                let (key, from, to) = holds.swap_remove(rng.random_range(0..holds.len()));
                if amount.0 < 4 { Request::void(&key, from) } else { Request::post(&key, from, to, amount) }
            }
            4..7 => {
                holds.push((key.clone(), from, to));
                Request::hold(&key, from, to, Amount(20), HOUR).reference(&key)
            }
            7 if !payments.is_empty() => {
                bank.reversal(payments[rng.random_range(0..payments.len())]).expect("it has moved money")
            }
            8..10 => Request::freeze(from, [Direction::In, Direction::Out][number % 2]).key(&key),
            10..13 => Request::unfreeze(from).key(&key),
            13 => Request::limit(from, Limit::of(Amount(9 * amount.0))).key(&key),
            14 => Request::cancel(&key, from),
            15 => Request::withdraw(&key, from, amount).force(),
            16 => Request::deposit(&key, from, Amount(50)).and_transfer(from, to, amount),
            _ => Request::transfer(&key, from, to, amount),
        };
        if let Ok(stamp) = bank.execute(request.clone())
            && matches!(request.kind(), Kind::Transfer | Kind::Post)
        {
            payments.push(stamp);
        }
        requests.push(request);
    }
    let last = &accounts[0];
    for request in
        [Request::freeze(last, Direction::In).key("in"), Request::freeze(last, Direction::Out).key("out")]
    {
        bank.execute(request.clone()).expect("it freezes");
        requests.push(request);
    }
    requests
}

/// Changes an export as if restrictions had overtaken the transfers before them, and as if every
/// piece were imported after the time of the reservations that a later line ends.
fn make_hard(export: &str) -> Vec<Value> {
    let mut lines: Vec<Value> =
        export.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let stamps: Vec<Value> = lines.iter().map(|line| line["stamp"].clone()).collect();
    for place in 1..lines.len() {
        let restricts = lines[place]["type"] == "freeze" || lines[place]["type"] == "limit";
        if restricts && lines[place - 1]["type"] == "transfer" {
            lines.swap(place - 1, place);
        }
    }
    let ended = ended_keys(&lines);
    for (line, stamp) in lines.iter_mut().zip(stamps) {
        line["stamp"] = stamp;
        if line["type"] == "hold" && line["key"].as_str().is_some_and(|key| ended.contains(key)) {
            line["until"] = json!("2023-11-15T00:00:00.000Z");
        }
    }
    lines
}

fn ended_keys(lines: &[Value]) -> BTreeSet<String> {
    let ends = lines.iter().filter(|line| line["type"] == "post" || line["type"] == "void");
    ends.filter_map(|line| line["key"].as_str()).map(String::from).collect()
}

fn text_of(lines: &[Value]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// An answer without its stamp, which differs in a copy.
fn describe(bank: &Bank, answer: Result<Stamp, Error>) -> String {
    match answer.map(|stamp| bank.entry(stamp).expect("a read").expect("an entry")) {
        Ok(entry) if entry.kind == EntryKind::Expire => format!("void {} {:?}", entry.key, entry.transfers),
        Ok(entry) => format!("{} {} {:?}", entry.kind, entry.key, entry.transfers),
        Err(Error::Invalid(why)) => why.to_string().replace(|c: char| c.is_ascii_digit(), ""),
        Err(error) => error.to_string(),
    }
}

/// The payments of a bank, in an order that is the same in its copy.
fn payments(bank: &Bank) -> Vec<Entry> {
    let mut all = journal(bank);
    all.retain(|entry| entry.kind.moves_money());
    all.sort_by_cached_key(|entry| format!("{:?} {}", entry.transfers, entry.key));
    all
}

#[cfg_attr(feature = "full", test)]
fn a_random_history_that_is_copied_in_pieces_answers_as_the_original() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().expect("a number"));
    println!("SEED={seed}");
    let rng = &mut SmallRng::seed_from_u64(seed);
    let mut first = Processes::builder().clusters(2).prepare();
    let mut requests = lose_parts(&first);
    let (report, stops) = recover_from(&mut first, &["S1", "S2", "S3", "S6"]);
    assert_eq!(report.matches("in part: ").count(), 4, "{report}");
    let original = connect(&stops.0);
    requests.extend(live(&original, rng));

    let second = Processes::builder().clusters(3).start();
    let copy = connect(&second.path);
    let exported =
        |flags: &[&str]| run(&[&["export", "--config", &stops.0], flags].concat()).with_code(0).out;
    let lines = make_hard(&exported(&["--json"]));
    let ended = ended_keys(&lines);
    let mut start = 0;
    while start < lines.len() {
        let end = lines.len().min(start + rng.random_range(1..45));
        let overlap = rng.random_range(0..=start.min(3));
        let flags = if rng.random() { &["--keep-going"][..] } else { &[] };
        import_text(&second, &text_of(&lines[start - overlap..end]), flags).with_code(0);
        start = end;
        eventually("the reservations to end", || {
            let mut open = BTreeSet::new();
            for entry in journal(&copy).into_iter().filter(|entry| ended.contains(&entry.key)) {
                if entry.kind == EntryKind::Hold {
                    open.insert(entry.key)
                } else {
                    open.remove(&entry.key)
                };
            }
            open.is_empty().then_some(())
        });
    }
    let again = import_text(&second, &text_of(&lines), &[]).with_code(0);
    assert!(again.out.contains(" 0 new, ") && !again.err.contains("warning"), "{again:?}");

    let assert_same_accounts = || {
        assert_eq!(sorted_accounts(&second), sorted_rows(&exported(&["--accounts"])));
    };
    assert_same_accounts();
    for (one, other) in payments(&original).iter().zip(payments(&copy)) {
        let expected = describe(&original, original.reverse(one.stamp));
        assert_eq!(describe(&copy, copy.reverse(other.stamp)), expected, "the reversal of {one:?}");
    }
    for request in requests {
        let expected = describe(&original, original.execute(request.clone()));
        assert_eq!(describe(&copy, copy.execute(request.clone())), expected, "{request}");
    }
    assert_same_accounts();
    run(&["audit", "--config", &second.path]).with_code(0);
}
