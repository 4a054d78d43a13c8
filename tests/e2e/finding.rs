//! Lists, sums, references and reversals on three shards.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::ledger::{Account, AccountCursor, Amount, HoldCursor, Limit, Request, Selection, Stamp};

use crate::reading::{ask, assert_refused, reply, stamps};
use crate::support::old_bank::OldBank;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, eventually, put, run};
use crate::typed_requests::script;

const HOUR: Duration = Duration::from_secs(3600);

fn connect(all: &Processes) -> Bank {
    Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT)
}

fn execute(bank: &Bank, requests: impl IntoIterator<Item = Request>) -> Vec<Stamp> {
    bank.execute_all(requests).into_iter().map(|result| result.expect("it takes effect")).collect()
}

fn field<'a>(entry: &'a Value, name: &str) -> Option<&'a str> {
    entry[1].as_array()?.chunks(2).find(|pair| pair[0] == name)?[1].as_str()
}

/// Opens a buyer, a seller and an account for fees in three shards. The buyer gets 100, and pays
/// 30, of which 3 are the fee. Returns their names, and the stamps of the `HOLD` and the `POST`.
fn order(all: &Processes) -> ([String; 3], [Stamp; 2]) {
    let names = [1, 2, 3].map(|shard| name_in(all, shard));
    let mut guest = Guest::of(all, 1);
    let [buyer, seller, fees] = &names;
    for name in &names {
        guest.stamp(&format!("OPEN {name}"));
    }
    guest.stamp(&format!("DEPOSIT {buyer} 100 KEY in"));
    let held = guest.stamp(&format!("HOLD {buyer} {seller} 40 KEY card TTL 3600 REF order-1 MEMO shoes"));
    let paid = guest
        .stamp(&format!("TRANSACT {buyer} KEY card POST {buyer} {seller} 30 TRANSFER {seller} {fees} 3"));
    (names, [held, paid])
}

/// Repeats a request while its error passes with time.
fn insist(guest: &mut Guest, request: &str) -> Value {
    eventually(request, || Some(ask(guest, request)).filter(|reply| !passes(reply)))
}

fn passes(reply: &Value) -> bool {
    let word = reply.as_str().and_then(|text| text.split(' ').next());
    matches!(word, Some("-UNAVAILABLE" | "-UNKNOWN" | "-NOQUORUM" | "-LOCKED" | "-BUSY"))
}

#[test]
fn redis_clients_find_an_order_and_reverse_it_in_a_pipeline() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let ([buyer, seller, fees], [held, paid]) = order(&all);
    let mut guest = Guest::of(&all, 2);
    let mut said = |request: &str| ask(&mut guest, request);
    let found = said("FIND order-1");
    assert_eq!(stamps(&found), [held, paid]);
    assert_eq!([field(&found[1], "ref"), field(&found[1], "memo")], [Some("order-1"), Some("shoes")]);
    assert_eq!(said(&format!("FIND order-1 FROM ({held}")), said(&format!("XRANGE journal {paid} {paid}")));
    assert_eq!(field(&said(&format!("LOOKUP {buyer} KEY card"))[1], "ref"), Some("order-1"));
    let rows = json!([[buyer, "70", "0", "open"], [seller, "27", "0", "open"], [fees, "3", "0", "open"]]);
    assert_eq!(said("ACCOUNTS COUNT 3"), json!([null, rows]));
    assert_eq!(
        said(&format!("ACCOUNTS PREFIX {buyer} COUNT 1 AT {held}")),
        json!([null, [[buyer, "100", "0", "open"]]])
    );
    assert_eq!([said("ACCOUNTS CURRENCY USD"), said("HOLDS")], [json!([null, []]), json!([null, []])]);
    said("OPEN user/USD");
    assert_eq!(said("SUM PREFIX ")[1], json!(["EUR", "100", "USD", "0"]));
    assert_eq!(said(&format!("SUM PREFIX {buyer} AT {held}")), json!([held.to_string(), ["EUR", "100"]]));
    assert_eq!(said(&format!("BOOKS AT {paid}"))[1], json!([["EUR", "100", "100"]]));
    assert_eq!(said("BOOKS CURRENCY USD")[1], json!([["USD", "0", "0"]]));

    said(&format!("WITHDRAW {seller} 20 KEY payout"));
    for (request, beginning) in [
        (format!("REVERSE {paid}"), "-INSUFFICIENT"),
        (format!("REVERSE {held}"), "-INVALID an entry of the type hold"),
        ("REVERSE 1598236286123-145600000002".into(), "-NOENTRY"),
        ("REVERSE 17998236286123-145600000002".into(), "-NOENTRY"),
        ("HOLDS ACCOUNT nobody/EUR".into(), "-UNKNOWNACCOUNT"),
        ("ACCOUNTS AT 2200-01-01".into(), "-ERR that time is still in the future"),
    ] {
        assert_refused(&said(&request), beginning);
    }
    // Each write needs the money of the one before it, and each read misses the next one.
    let pipeline = [
        format!("DEPOSIT {seller} 20 KEY back"),
        format!("REVERSE {paid} MEMO refund"),
        format!("HOLD {buyer} {seller} 100 KEY all TTL 3600"),
        format!("HOLDS ACCOUNT {buyer}"),
        format!("VOID {buyer} KEY all"),
        format!("FIND order-1 FROM ({paid}"),
        format!("WITHDRAW {buyer} 1 KEY late REF order-1"),
        format!("REVERSE {paid}"),
        format!("REVERSE {paid} FORCE"),
    ];
    guest.send(&pipeline.join("\r\n"));
    let [_, reversed, hold, holds, _, found, _, again, forced] = pipeline.map(|_| reply(&mut guest));
    assert_eq!(
        [&holds[1][0][0], &found[0][0], &found[1], &again],
        [&hold, &reversed, &Value::Null, &reversed]
    );
    assert_eq!(
        [field(&found[0], "reverses"), field(&found[0], "memo")],
        [Some(&*paid.to_string()), Some("refund")]
    );
    assert_refused(&forced, "-IDREUSED this entry is reversed already");
}

#[test]
fn the_command_line_and_the_prompt_find_and_reverse() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let ([buyer, seller, _], [held, paid]) = order(&all);
    let client =
        |line: &str| run(&[&["client", &all.path], &line.split(' ').collect::<Vec<_>>()[..]].concat());
    let object = |line: &str| serde_json::from_str::<Value>(&client(line).with_code(0).out).expect("JSON");
    let first = object("accounts --count 1 --json");
    let rest = object(&format!("accounts --json --cursor {}", first["next"].as_str().expect("a cursor")));
    assert_eq!([&first["data"][0]["balance"], &rest["data"][0]["balance"]], ["70", "27"]);
    assert_eq!(object("sum --prefix user --json")["sums"], json!({"EUR": "100"}));
    client(&format!("hold {buyer} {seller} 1 --ttl 3600 --ref key")).with_code(0);
    assert_eq!(object("holds --json"), json!({"data": [object("find key --json")], "next": null}));
    assert!(client(&format!("reverse {held}")).with_code(1).err.contains("has moved no money"));
    let reversed = client(&format!("reverse {paid}")).with_code(0).out;

    let lines = format!("reverse {paid}\nfind order-1\naccounts count 1\nholds\nsum prefix user\n");
    let said = script(&["client", &all.path], &lines).with_code(0).out;
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        &format!("committed with the stamp {}", reversed.trim()),
        &format!("ref order-1 reverses {paid}"),
        &format!("{buyer} 100 0 open more with CURSOR "),
        "ref key until",
        "sum EUR 100 at",
    ] {
        assert!(said.contains(part), "no {part:?} in {said}");
    }
}

#[cfg_attr(feature = "full", test)]
fn references_and_reversals_survive_an_export_and_an_import() {
    let first = Processes::builder().clusters(3).servers(1).patient().start();
    let (_, [_, paid]) = order(&first);
    connect(&first).reverse(paid).expect("it is covered");
    for is_json in [true, false] {
        let second = Processes::builder().clusters(3).servers(1).patient().start();
        let export =
            [&["export", "--config", &first.path][..], is_json.then_some("--json").as_slice()].concat();
        let file = put(second.dir.path(), "export", &run(&export).with_code(0).out);
        for _ in 0..2 {
            run(&["import", &file, "--config", &second.path, "--open-missing=0"]).with_code(0);
        }
        let bank = connect(&second);
        let found = bank.find("order-1", Selection::ALL).expect("entries");
        let [.., payment, refund] = &found[..] else { panic!("{found:?}") };
        assert_eq!(
            (found.len(), refund.reverses()),
            if is_json { (3, Some(payment.stamp)) } else { (2, None) }
        );
        assert_eq!(bank.reverse(payment.stamp), Ok(refund.stamp), "L8");
    }
}

#[cfg_attr(feature = "full", test)]
fn pages_have_no_gap_and_no_copy_while_leaders_are_killed() {
    let mut all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    let name = |n: usize| format!("c{n}/EUR").parse::<Account>().expect("a name");
    execute(&bank, (0..60).map(|n| Request::open(&name(n), Limit::NONE)));
    let hold = |key: &str, n| Request::hold(key, &name(n), &name((n + 1) % 60), Amount(1), HOUR);
    let mut lasting = execute(&bank, (0..60).map(|n| hold("lasting", n)));
    let mut lists = ["ACCOUNTS", "HOLDS"].map(|verb| (verb, Some(String::new()), Vec::new()));
    for round in 0.. {
        let mut guest = Guest::of(&all, 1 + round * 4 % 9);
        for (verb, cursor, items) in &mut lists {
            let Some(words) = cursor else { continue };
            let page = insist(&mut guest, &format!("{verb} COUNT 13{words}"));
            items.extend(page[1].as_array().unwrap_or_else(|| panic!("{page}")).clone());
            *cursor = page[0].as_str().map(|next| format!(" CURSOR {next}"));
            assert!(cursor.is_none() || items.len() % 13 == 0, "only the last page is short");
        }
        if lists.iter().all(|(_, cursor, _)| cursor.is_none()) {
            break;
        }
        execute(&bank, (0..60).map(|n| Request::deposit(&round.to_string(), &name(n), Amount(1))));
        execute(&bank, [Request::open(&name(100 + round), Limit::ZERO), hold("brief", round)]);
        execute(&bank, round.checked_sub(1).map(|last| Request::void("brief", &name(last))));
        let first = 1 + 3 * (round / 2 % 3);
        let leader = all.leader(first..=first + 2);
        all.kill(leader);
        all.launch_all(&[leader]);
    }
    let [accounts, mut holds] = lists.map(|(.., items)| items);
    let expected: BTreeSet<_> = (0..60).map(|n| json!([name(n), "0", "none", "open"]).to_string()).collect();
    assert_eq!((accounts.len(), accounts.iter().map(Value::to_string).collect()), (60, expected), "J8");
    holds.retain(|hold| field(hold, "key") == Some("lasting"));
    let mut listed = stamps(&holds.into());
    listed.sort();
    lasting.sort();
    assert_eq!(listed, lasting, "J8");
}

#[cfg_attr(feature = "full", test)]
fn a_reversal_at_nine_servers_at_once_happens_once() {
    let mut all = Processes::builder().clusters(3).start();
    let ([buyer, ..], [_, paid]) = order(&all);
    let request = format!("REVERSE {paid} FORCE");
    let leader = all.leader(4..=6);
    let mut guests: Vec<Guest> = (1..=9).map(|server| Guest::of(&all, server)).collect();
    for guest in &mut guests {
        guest.send(&request);
    }
    let mut replies = vec![reply(&mut guests.remove(leader - 1))];
    all.kill(leader);
    for guest in &mut guests {
        replies.extend([reply(guest), insist(guest, &request)]);
    }
    let found = insist(&mut guests[0], &format!("FIND order-1 FROM ({paid}"));
    assert_eq!(stamps(&found).len(), 1, "L8");
    assert!(replies.iter().all(|reply| *reply == found[0][0] || passes(reply)), "{replies:?}");
    assert_eq!(insist(&mut guests[0], &format!("BALANCE {buyer}")), ":100");
}

#[cfg_attr(feature = "full", test)]
fn large_lists_take_several_messages_and_one_currency_is_found_among_thousands() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let bank = connect(&all);
    let name = |n| format!("{}/C{n}", "n".repeat(122)).parse::<Account>().expect("a name");
    execute(&bank, (0..4001).map(|n| Request::open(&name(n), Limit::NONE)));
    assert_matches!(bank.books(), Err(Error::Unread(_)));
    assert_eq!(bank.books_at(None, Some("C7")).map(|books| books.currencies.len()), Ok(1));
    let (accounts, next) = bank.list_accounts(&AccountCursor::default(), usize::MAX).expect("a page");
    assert!(accounts.len() == 1000 && next.is_some());

    let text = "r".repeat(128);
    let memo = "m".repeat(256);
    let hold =
        |n| Request::hold(&text, &name(n).world(), &name(n), Amount(1), HOUR).reference(&text).memo(&memo);
    execute(&bank, (0..600).map(hold));
    let count = |cursor| bank.list_holds(&cursor, 600).map(|(holds, next)| (holds.len(), next));
    assert_eq!(
        [count(HoldCursor::default()), count(HoldCursor::of(&name(7).world()))],
        [Ok((600, None)), Ok((1, None))]
    );
    execute(&bank, (0..600).map(|n| Request::void(&text, &name(n))));
    let found = bank.find(&text, Selection::ALL).expect("entries");
    assert!(found.len() == 1200 && found.iter().all(|entry| entry.memo == memo));
}

#[cfg_attr(feature = "full", test)]
fn a_payment_of_which_each_shard_has_only_its_own_transfer_can_be_reversed() {
    let mut all = Processes::builder().clusters(2).servers(1).prepare();
    let [a, b] = &[1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    let mut old = OldBank::new(&all);
    for account in [a, b] {
        old.execute(&Request::open(account, Limit::ZERO));
    }
    let paid = old.execute(&Request::deposit("k", a, Amount(5)).and_transfer(&b.world(), b, Amount(7)));
    old.stop(&all, 1..=2);

    all.launch_all(&[1, 2]);
    let bank = connect(&all);
    let reversed = bank.reverse(paid).expect("a reversal");
    let entry = bank.entry(reversed).expect("an answer").expect("an entry");
    assert_eq!((entry.reverses(), entry.transfers.len()), (Some(paid), 2));
}
