//! `bank export`.

use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};

use crate::common::{LIMIT, bank, put, run};
use crate::process::Processes;
use crate::requests::three_running_shards;

const NAMES: [&str; 3] = ["=1+1/EUR", "@a,\"b\";-c/EUR", " 'Zoë\u{202e}/EUR"];
/// Each is a key and a memo.
const TEXTS: [&str; 6] = ["=HYPERLINK(\"x\")", "\t+1;@2", "a\r\n-3\n", "007", "'\x1b[31m ", "1.2E+15"];

fn connect(all: &Processes) -> Bank {
    Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT)
}

fn command(all: &Processes, flags: &[&str]) -> Command {
    bank(&[&["export", "--config", &all.path], flags].concat())
}

/// The exact output of an export.
fn export(all: &Processes, flags: &[&str]) -> String {
    let ran = command(all, flags).output().expect("bank starts");
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).expect("text")
}

fn entries(all: &Processes, flags: &[&str]) -> Vec<Value> {
    let lines = export(all, &[&["--json"], flags].concat());
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn names_keys_and_memos_survive_an_export_and_an_import() {
    let (first, second) = (three_running_shards(), three_running_shards());
    let (bank, accounts) = (connect(&first), NAMES.map(|name| name.parse::<Account>().expect("a name")));
    let [a, b, c] = &accounts;
    let execute = |request| bank.execute(request).expect("it takes effect");
    let opened = accounts.each_ref().map(|account| execute(Request::open(account, Limit::NONE)))[2];
    let large = Amount((1 << 53) + 1);
    let stamps = TEXTS
        .map(|text| execute(Request::transfer(text, a, b, large).and_transfer(b, c, Amount(1)).memo(text)));
    execute(Request::hold("card", c, a, Amount(9), Duration::from_secs(3600)));

    let files = |all| [export(all, &["--accounts"]), export(all, &[])];
    let [listed, transfers] = files(&first);
    assert!(listed.contains(&format!("\n'=1+1/EUR,-{},none,open\n", 6 * large.0)), "{listed}");
    for cell in transfers.split([',', ';', '\t', '\r', '\n']) {
        assert!(!cell.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']), "{cell:?}");
    }
    let import = |flags: &[&str], text| {
        let file = put(second.dir.path(), "import.csv", text);
        run(&[&["import", "--config", &second.path, &file], flags].concat()).with_code(0);
    };
    import(&["--accounts"], &listed);
    import(&[], &transfers);
    let unstamped = |all, csv: String| {
        let times = |entry: &Value| ["stamp", "time"].map(|name| entry[name].as_str().expect(name)).join(",");
        entries(all, &[]).iter().fold(csv, |csv, entry| csv.replace(&times(entry), ""))
    };
    let [listed_again, transfers_again] = files(&second);
    assert_eq!(listed_again, listed);
    assert_eq!(unstamped(&second, transfers_again), unstamped(&first, transfers));
    let moved = json!([
        {"from": a, "to": b, "amount": "9007199254740993"},
        {"from": b, "to": c, "amount": "1"},
    ]);
    let facts = |entry: &Value| json!([entry["key"], entry["memo"], entry["transfers"]]);
    let copied: Vec<Value> = entries(&second, &[])[3..].iter().map(facts).collect();
    assert_eq!(copied, TEXTS.map(|text| json!([text, text, moved])));

    let part = entries(&first, &["--from", &format!("({}", stamps[1]), "--to", &stamps[3].to_string()]);
    assert_eq!(part.iter().map(|entry| entry["key"].clone()).collect::<Vec<_>>(), TEXTS[2..4]);
    let at_first = entries(&first, &["--accounts", "--at", &stamps[0].max(opened).to_string()]);
    assert!(at_first.contains(&json!({"account": c, "balance": "1", "limit": "none", "state": "open"})));
    assert_eq!(entries(&first, &[]).last().expect("an entry")["type"], "hold");

    let ended = |flags, out: Stdio| command(&first, flags).stdout(out).output().expect("bank starts");
    let full = ended(&[], File::create("/dev/full").expect("a full device").into());
    let said = String::from_utf8_lossy(&full.stderr);
    assert!(full.status.code() == Some(1) && said.contains("cannot be written"), "{full:?}");
    // The second export has nothing to write.
    for flags in [&["--follow"][..], &["--follow", "--json", "--from", "2200-01-01"]] {
        let (_, unread) = std::io::pipe().expect("a pipe");
        let closed = ended(flags, unread.into());
        assert!(closed.status.success() && closed.stderr.is_empty(), "{closed:?}");
    }
}
