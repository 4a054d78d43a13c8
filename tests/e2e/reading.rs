//! The requests that read the past of named accounts, on three shards: from Redis clients and their
//! libraries, from `bank client` and at a prompt.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::resp::Reply;
use shardpaxosbank::internal::resp::reply_reader::read_reply;
use shardpaxosbank::ledger::{Account, Amount, Request, Stamp};

use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, Running, eventually, run};
use crate::typed_requests::script;

pub fn reply(guest: &mut Guest) -> Value {
    to_json(read_reply(&mut guest.0).expect("a reply"))
}

/// Arrays and maps become arrays, and all other replies but null become strings.
pub fn to_json(reply: Reply) -> Value {
    match reply {
        Reply::Array(items) => items.into_iter().map(to_json).collect(),
        Reply::Map(pairs) => pairs.into_iter().flat_map(|(key, value)| [key, value]).map(to_json).collect(),
        Reply::Null => Value::Null,
        value => value.to_string().into(),
    }
}

/// Sends a request as an array, as libraries do, and returns the reply.
pub fn ask(guest: &mut Guest, request: &str) -> Value {
    let bulks: Vec<String> =
        request.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    guest.0.get_mut().write_all(format!("*{}\r\n{}", bulks.len(), bulks.concat()).as_bytes()).expect("room");
    reply(guest)
}

pub fn stamps(entries: &Value) -> Vec<Stamp> {
    let entries = entries.as_array().unwrap_or_else(|| panic!("no entries: {entries}"));
    entries.iter().map(|entry| entry[0].as_str().and_then(|id| id.parse().ok()).expect("a stamp")).collect()
}

#[track_caller]
pub fn assert_refused(reply: &Value, beginning: &str) {
    assert!(reply.as_str().is_some_and(|text| text.starts_with(beginning)), "{reply}");
}

/// A bank in which `a` has got 100 units, and has paid 30 to `b` in another shard.
struct Paid {
    all: Processes,
    /// A client of the third shard's server.
    guest: Guest,
    a: String,
    b: String,
    /// The stamps of the two openings, the deposit and the payment.
    stamps: [Stamp; 4],
}

fn paid() -> Paid {
    let all = Processes::builder().clusters(3).servers(1).start();
    let a = name_in(&all, 1);
    let b = name_in(&all, 2);
    let mut guest = Guest::of(&all, 3);
    let requests = [
        format!("OPEN {a}"),
        format!("OPEN {b}"),
        format!("DEPOSIT {a} 100 KEY in"),
        format!("TRANSFER {a} {b} 30 KEY rent MEMO März DATE 2026-11-30"),
    ];
    let stamps = requests.map(|request| guest.stamp(&request));
    Paid { all, guest, a, b, stamps }
}

#[test]
fn redis_clients_read_statements_balances_and_the_journal() {
    let Paid { all: _all, mut guest, a, b, stamps: known @ [opened, second, deposit, payment] } = paid();
    let transfers = format!(r#"[{{"from":"{a}","to":"{b}","amount":"30"}}]"#);
    let fields = ["type", "transfer", "account", &a, "key", "rent", "transfers", &transfers, "memo", "März"];
    let entry = |more: &[&str]| {
        json!([[payment.to_string(), ([&fields, &["date", "2026-11-30"][..], more].concat())]])
    };
    let mut said = |request: String| ask(&mut guest, &request);
    assert_eq!(said(format!("XRANGE journal ({deposit} +")), entry(&[]));
    assert_eq!(said(format!("XREAD STREAMS journal {deposit}")), json!([["journal", entry(&[])]]));
    assert_eq!(said(format!("LOOKUP {a} KEY rent")), entry(&["change", "-30", "balance", "70"]));
    assert_eq!(said(format!("STATEMENT {b} REV COUNT 1")), entry(&["change", "30", "balance", "30"]));
    for (request, expected) in [
        (format!("STATEMENT {a}"), &[opened, deposit, payment][..]),
        (format!("STATEMENT {a} FROM ({opened} TO ({payment}"), &[deposit]),
        (format!("STATEMENT {a} FROM {} TO 9999-12-31 COUNT 2", opened.to_rfc3339()), &[opened, deposit]),
        (format!("STATEMENT {a} FROM 9999-12-31"), &[]),
        (format!("STATEMENT {a} COUNT 0"), &[]),
        (format!("XREVRANGE {b} + 0"), &[payment, second]),
        (format!("XRANGE {a} {payment} {opened}"), &[]),
        (format!("XRANGE journal {payment} {opened}"), &[]),
        (format!("LOOKUP {b} KEY rent"), &[]),
        ("XRANGE journal - +".into(), &known),
        ("XREVRANGE journal + - COUNT 2".into(), &[payment, deposit]),
    ] {
        assert_eq!(stamps(&said(request.clone())), expected, "{request}");
    }
    let then = json!([deposit.to_string(), [a, "100", b, "0", "world/EUR", "-100"]]);
    assert_eq!(said(format!("BALANCES {a} {b} world/EUR AT {deposit}")), then);
    assert_eq!(said(format!("BALANCES{}", format!(" {b}").repeat(1000)))[1][1999], "30");
    assert_eq!(said("BOOKS".into())[1], json!([["EUR", "100", "100"]]));
    assert_eq!(said(format!("XREAD BLOCK 1 STREAMS journal {payment}")), Value::Null);
    for (request, beginning) in [
        ("STATEMENT nobody/EUR".into(), "-UNKNOWNACCOUNT nobody/EUR was never opened"),
        (format!("BALANCES {a} AT 2200-01-01"), "-ERR that time is still in the future"),
        ("XADD journal * a b".into(), "-ERR the bank has no XADD; only requests such as TRANSFER"),
        (
            "XREADGROUP GROUP g c STREAMS journal >".into(),
            "-ERR the bank has no XREADGROUP; the journal has no",
        ),
    ] {
        assert_refused(&said(request), beginning);
    }

    // A read waits for the writes before it in a pipeline.
    guest.send(&format!(
        "HELLO 3\r\nWITHDRAW {a} 1 KEY out\r\nXREAD STREAMS journal {payment}\r\nBOOKS\r\nPING"
    ));
    let [_, withdrawn, read, books, pong] = [(); 5].map(|()| reply(&mut guest));
    assert_eq!((&read[0], &read[1][0][0]), (&json!("journal"), &withdrawn));
    assert_eq!((&books[1], pong), (&json!([["EUR", "99", "99"]]), json!("+PONG")));
}

#[cfg_attr(feature = "full", test)]
fn a_reply_of_many_pages_is_whole_or_refused() {
    let Paid { all, mut guest, a, stamps: [.., payment], .. } = paid();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let account = a.parse::<Account>();
    let account = account.expect("a name");
    let deposits = (0..10_000).map(|n| Request::deposit(&n.to_string(), &account, Amount(1)));
    let mut made: Vec<Stamp> =
        bank.execute_all(deposits).into_iter().map(|made| made.expect("a stamp")).collect();
    made.sort();
    assert_eq!(stamps(&ask(&mut guest, &format!("XREAD STREAMS journal {payment}"))[0][1]), made);
    let refusal = ask(&mut guest, &format!("STATEMENT {a} FROM {payment} REV"));
    assert_refused(
        &refusal,
        "-ERR a reply has at most 10000 entries and 32 MB, and this one would have more; ask",
    );
    let listed =
        run(&["client", &all.path, "statement", &a, "--count", "2500", "--rev", "--json"]).with_code(0);
    let balance = |line| serde_json::from_str::<Value>(line).expect("JSON")["balance"].clone();
    assert!(listed.out.lines().map(balance).eq((7571..=10_070).rev().map(|n| json!(n.to_string()))));
}

#[test]
fn a_blocked_read_ends_with_an_entry_its_client_a_shard_or_its_server() {
    let Paid { mut all, mut guest, a, .. } = paid();
    let served = |all: &Processes, server| all.status(server).expect("it runs").metrics.served;
    // The question for the present counts as a read, and the waits behind it do not.
    let block = |all: &Processes, server, behind: &str| {
        let before = served(all, server).reads;
        let mut consumer = Guest::of(all, server);
        consumer.send(&format!("XREAD BLOCK 0 STREAMS journal ${behind}"));
        eventually("it waits", || (served(all, server).reads != before).then_some(()));
        consumer
    };
    let mut consumer = block(&all, 2, "");
    let stamp = guest.stamp(&format!("DEPOSIT {a} 1 KEY wake"));
    assert_eq!(stamps(&reply(&mut consumer)[0][1]), [stamp]);

    // The server does not read as far as the end of the second connection.
    drop((consumer, block(&all, 2, ""), block(&all, 2, &"\r\nPING".repeat(5000))));
    eventually("both are gone", || Some(served(&all, 2)).filter(|now| now.connections + now.under_way == 0));

    let mut at_stopping = block(&all, 2, "");
    let mut elsewhere = block(&all, 1, "");
    all.stop(2);
    assert_refused(&reply(&mut at_stopping), "-UNAVAILABLE this server is stopping");
    assert_refused(&reply(&mut elsewhere), "-UNAVAILABLE shard D2 has no majority");
    assert_eq!(stamps(&ask(&mut guest, &format!("STATEMENT {a} REV COUNT 1"))), [stamp]);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_stream_methods_of_redis_libraries_work() {
    let Paid { all, stamps: [.., payment], .. } = paid();
    let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/wallet");
    assert!(place.join("node_modules/redis").exists(), "this test needs: npm ci --prefix examples/wallet");
    let start = |program, arguments: &[&str]| {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(&place)
            .env("BANK_URL", format!("redis://{}", all.client_address(1)));
        Running::start(command)
    };
    let python = start("python3", &["-c", include_str!("reading/streams.py")]);
    let node = start("node", &["--input-type=module", "-e", include_str!("reading/streams.js")]);
    let expected = format!("4 {payment} März 30 70\n");
    assert_eq!(node.finish().with_code(0).out, expected.repeat(4));
    let said = python.finish().with_code(0).out;
    assert!(said == expected || said == expected.repeat(2), "{said}");
}

#[test]
fn the_command_line_and_the_prompt_show_tables_and_json() {
    let Paid { all, a, b, stamps: [_, _, deposit, payment], .. } = paid();
    let client =
        |line: &str| run(&[&["client", &all.path], &line.split(' ').collect::<Vec<_>>()[..]].concat());
    let object = |line: &str| serde_json::from_str::<Value>(&client(line).with_code(0).out).expect("JSON");
    let entry = object(&format!("xread --json --block 0 streams journal {deposit}"));
    assert_eq!(entry["transfers"], json!([{ "from": a, "to": b, "amount": "30" }]));
    assert_eq!(
        [&entry["stamp"], &entry["time"]],
        [&json!(payment.to_string()), &json!(payment.to_rfc3339())]
    );
    assert_eq!(
        object(&format!("balances {a} {b} --at {deposit} --json"))["balances"],
        json!({ &a: "100", &b: "0" })
    );
    assert_eq!(object("books --json")["currencies"], json!({ "EUR": { "issued": "100", "held": "100" } }));
    assert_eq!(object(&format!("account {a} --json"))["available"], "70");
    assert_eq!(client(&format!("lookup {a} key none --json")).with_code(0).out, "");
    let unknown = client("statement nobody/EUR").with_code(1).err;
    assert!(unknown.starts_with("aborted: unknown-account\nnobody/EUR was never opened"), "{unknown}");

    let lines = format!(
        "lookup {a} key rent\nbalances {b}\nbooks\nxread block 1 streams journal $\nstatement x/EUR\n"
    );
    let said = script(&["client", &all.path], &lines).with_code(0).out;
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        &format!(
            "{payment} -30 70 transfer {a} {} key rent 30 from {a} to {b} memo März",
            payment.to_rfc3339()
        ),
        &format!("account balance {b} 30 at "),
        "in accounts EUR 100 100 at ",
        "no entries aborted: unknown-account x/EUR was never opened",
    ] {
        assert!(said.contains(part), "no {part:?} in {said}");
    }
}
