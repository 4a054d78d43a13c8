//! The readers of the whole journal: `bank export`, and the example `warehouse.py`.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, NamedTransfer, Request, Selection, Stamp};

use crate::import::import_text;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, Ran, Running, bank, put, run};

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
    let first = Processes::builder().clusters(3).servers(1).start();
    let second = Processes::builder().clusters(3).servers(1).start();
    let bank = connect(&first);
    let accounts = NAMES.map(|name| name.parse::<Account>().expect("a name"));
    let [a, b, c] = &accounts;
    let execute = |request| bank.execute(request).expect("it takes effect");
    let opened = accounts.each_ref().map(|account| execute(Request::open(account, Limit::NONE)))[2];
    let large = Amount((1 << 53) + 1);
    let stamps = TEXTS
        .map(|text| execute(Request::transfer(text, a, b, large).and_transfer(b, c, Amount(1)).memo(text)));
    execute(Request::hold("card", c, a, Amount(9), Duration::from_secs(3600)));

    let files = |all| [export(all, &["--accounts"]), export(all, &[])];
    let [listed, transfers] = files(&first);
    assert!(listed.contains(&format!("\n'=1+1/EUR,-{},none,open,\n", 6 * large.0)), "{listed}");
    for cell in transfers.split([',', ';', '\t', '\r', '\n']) {
        assert!(!cell.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']), "{cell:?}");
    }
    let import = |flags: &[&str], text| {
        let file = put(second.dir.path(), "import.csv", text);
        run(&[&["import", "--config", &second.path, &file], flags].concat()).with_code(0);
    };
    import(&["--accounts"], &listed);
    assert!(transfers.ends_with(",2,,,,\n"), "legs are numbered: {transfers}");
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
    if cfg!(linux_calls) {
        let full = ended(&[], File::create("/dev/full").expect("a full device").into());
        let said = String::from_utf8_lossy(&full.stderr);
        assert!(full.status.code() == Some(1) && said.contains("cannot be written"), "{full:?}");
    }
    // The second export has nothing to write.
    for flags in [&["--follow"][..], &["--follow", "--json", "--from", "2200-01-01"]] {
        let (_, unread) = std::io::pipe().expect("a pipe");
        let closed = ended(flags, unread.into());
        assert!(closed.status.success() && closed.stderr.is_empty(), "{closed:?}");
    }
}

#[test]
fn request_keys_of_captures_and_refunds_survive_a_csv_export_and_an_import() {
    let first = Processes::builder().clusters(3).servers(1).start();
    let bank = connect(&first);
    let execute = |request| bank.execute(request).expect("it takes effect");
    let [buyer, shop] = [1, 2].map(|shard| name_in(&first, shard).parse::<Account>().expect("a name"));
    for account in [&buyer, &shop] {
        execute(Request::open(account, Limit::NONE));
    }
    execute(Request::hold("card", &buyer, &shop, Amount(9), Duration::from_secs(3600)));
    let capture =
        Request::post("card", &buyer, &shop, Amount(7)).and_transfer(&shop, &shop.world(), Amount(1));
    let paid = execute(capture.request_key("=parcel,1"));
    execute(bank.reversal(paid).expect("it has moved money").request_key("007"));

    let csv = export(&first, &[]);
    let ends = [",request_key\n", ",\"'=parcel,1\"\n", ",'007\n"];
    let without_metadata = csv.replace(",metadata,fingerprint\n", "\n").replace(",,\n", "\n");
    for text in [&without_metadata, &import_text(&first, &csv, &["--dry-run"]).with_code(0).out] {
        assert_eq!(ends.map(|end| text.matches(end).count()), [1, 2, 2], "{text}");
    }
    let older = ends.iter().fold(without_metadata, |text, end| text.replace(end, "\n"));
    for (file, keeps_keys) in [(&csv, true), (&older, false)] {
        let second = Processes::builder().clusters(3).servers(1).start();
        import_text(&second, file, &["--open-missing=none"]).with_code(0);
        for again in [&csv, &older] {
            assert!(import_text(&second, again, &[]).with_code(0).out.contains("0 new, 2 already there"));
        }
        let copy = connect(&second);
        for (account, key) in [(&buyer, "=parcel,1"), (&shop, "007")] {
            assert_eq!(copy.lookup_key(account, key).expect("lines").len(), usize::from(keeps_keys));
            assert_eq!(copy.execute(Request::cancel(key, account)).is_err(), keeps_keys);
        }
    }
}

#[test]
fn balances_go_by_value_date() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let bank = connect(&all);
    let execute = |request| bank.execute(request).expect("it takes effect");
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    let day = |text: &str| text.parse().expect("a day");
    for account in [&a, &b] {
        execute(Request::open(account, Limit::NONE));
    }
    execute(Request::transfer("next month", &a, &b, Amount(1)).date(day("2019-12-01")));
    let before_correction = execute(Request::deposit("last day", &a, Amount(20)).date(day("2019-11-30")));
    execute(Request::hold("card", &a, &b, Amount(900), Duration::from_secs(3600)).date(day("2019-12-01")));
    execute(
        Request::post("card", &a, &b, Amount(300))
            .and_transfer(&b, &b.world(), Amount(5))
            .date(day("2019-11-02")),
    );
    execute(Request::deposit("today", &b, Amount(4000)));
    // These fill several pages.
    for key in ["one", "two", "three", "four", "five", "six"] {
        let transfers = vec![NamedTransfer::new(&b, &a, Amount(100)); 1000];
        execute(Request::transact(key, &b, transfers).date(day("2199-01-01")));
    }

    let balances = |flags: &[&str]| {
        let listed = entries(&all, &[&["--accounts", "--date-to"], flags].concat());
        listed
            .iter()
            .map(|account| account["balance"].as_str().expect("a text"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(balances(&["2019-11-01"]), "0 0");
    assert_eq!(balances(&["2019-11-30"]), "-280 295");
    assert_eq!(balances(&["2019-12-01"]), "-281 296");
    assert_eq!(balances(&["2198-12-31"]), "-281 4296");
    assert_eq!(balances(&["2019-11-30", "--at", &before_correction.to_string()]), "20 0");
    assert_eq!(export(&all, &["--accounts", "--date-to", "2199-01-01"]), export(&all, &["--accounts"]));
}

/// Runs the example until it has caught up, and returns the words of its tables.
fn warehouse(all: &Processes, servers: &[String]) -> (Ran, String) {
    let file = all.dir.path().join("books.db");
    let python = |mut command: Command| {
        command.arg(&file).env("BANK_URLS", servers.join(","));
        Running::start(command).finish().with_code(0)
    };
    let [mut example, mut query] = ["python3"; 2].map(Command::new);
    example.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/warehouse.py"));
    let select = "SELECT stamp, type, ifnull(sum(amount), 0) FROM entries LEFT JOIN transfers USING (stamp) \
                  GROUP BY stamp UNION ALL SELECT 'all', 'transfers', sum(amount) FROM transfers";
    let script = format!("for row in sqlite3.connect(sys.argv[1]).execute({select:?}): print(*row)");
    query.args(["-c", &format!("import sqlite3, sys\n{script}")]);
    (python(example), python(query).out)
}

/// The address of a server that closes every connection.
fn broken_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("redis://{}", listener.local_addr().expect("a socket"));
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

/// The expected result of [`warehouse`].
fn expected_tables(bank: &Bank) -> String {
    let mut text = String::new();
    let mut total = 0;
    for entry in bank.journal(Selection::ALL).expect("the journal") {
        let moved = entry.transfers.iter().filter(|_| entry.kind.moves_money());
        let sum: i128 = moved.map(|transfer| i128::from(transfer.amount.0)).sum();
        text = text + &format!("{} {} {sum}\n", entry.stamp, entry.kind);
        total += sum;
    }
    text + &format!("all transfers {total}\n")
}

/// Replaces the bank by a copy that has its id and its addresses.
pub(crate) fn restore(all: &mut Processes, copy: &str) {
    let servers = Vec::from_iter(1..=all.topology().roster().server_count());
    for &server in &servers {
        all.kill(server);
    }
    let again = all.dir.path().join("again");
    let id = "000102030405060708090a0b0c0d0e0f";
    run(&["restore", copy, "--to", &again.display().to_string(), "--cluster-id", id]).with_code(0);
    for &server in &servers {
        fs::remove_dir_all(all.place(server)).expect("the old directory");
        fs::rename(again.join(format!("S{server}")), all.place(server)).expect("the new one");
    }
    all.launch_all(&servers);
}

#[cfg_attr(feature = "full", test)]
fn interop_consumers_outlive_servers_and_notice_a_restore() {
    let mut all = Processes::builder().clusters(3).servers(1).start();
    let bank = connect(&all);
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard).parse().expect("a name"));
    let pay = |key, amount| bank.execute(Request::transfer(key, &a, &b, Amount(amount))).expect("it pays");
    for account in [&a, &b] {
        bank.execute(Request::open(account, Limit::NONE)).expect("it opens");
    }
    pay("kept", 1);
    bank.execute(Request::hold("card", &a, &b, Amount(8), Duration::from_secs(3600))).expect("it reserves");
    let copy = all.dir.path().join("copy").display().to_string();
    run(&["backup", &all.dir.path().display().to_string(), "--to", &copy]).with_code(0);

    let mut follower = Running::start(command(&all, &["--follow"]));
    let shows = |follower: &mut Running, stamp: Stamp| {
        let mut rows = std::iter::from_fn(|| follower.line());
        assert!(rows.any(|row| row.starts_with(&stamp.to_string())), "it ends before {stamp}");
    };
    let lost = pay("lost", 2);
    shows(&mut follower, lost);
    let servers = [1, 2].map(|server| format!("redis://{}", all.client_address(server)));
    assert_eq!(warehouse(&all, &servers).1, expected_tables(&bank));

    restore(&mut all, &copy);
    let later = pay("later", 4);
    let stopped = follower.finish().with_code(1);
    assert!(stopped.out.is_empty() && stopped.err.contains("restored from a backup"), "{stopped:?}");
    let continued = Running::start(command(&all, &["--from", &format!("({lost}")])).finish().with_code(1);
    let advice = continued.err.rsplit('\'').nth(1).expect("a flag in quotes");
    let mut follower = Running::start(command(&all, &["--follow", "--from", advice]));
    shows(&mut follower, later);
    follower.interrupt();
    assert!(follower.finish().with_code(130).err.contains(&format!("--from '({later}'")));

    let (ran, tables) = warehouse(&all, &[broken_server(), servers[1].clone()]);
    assert!(ran.err.contains("asking the next server") && ran.err.contains("was restored"), "{ran:?}");
    assert!(tables.contains(" restore 0\n") && tables.ends_with("all transfers 5\n"), "{tables}");
    assert_eq!(tables, expected_tables(&bank));
}

#[cfg_attr(feature = "full", test)]
fn interop_the_warehouse_joins_captures_and_refunds_by_their_own_keys() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut guest = Guest::of(&all, 1);
    for request in ["OPEN a/EUR LIMIT 9", "OPEN b/EUR", "HOLD a/EUR b/EUR 5 KEY card TTL 3600 REF order-1"] {
        guest.stamp(request);
    }
    let captured = guest.stamp("POST a/EUR b/EUR 5 HOLD card KEY capture META invoice =903");
    let refunded = guest.stamp(&format!("REVERSE {captured} KEY refund"));
    let sql = |statement: &str| {
        let script = "import sqlite3, sys\nwith sqlite3.connect(sys.argv[1]) as db:\n    \
                      for row in db.execute(sys.argv[2]): print(*row)";
        let mut python = Command::new("python3");
        python.args(["-c", script]).arg(all.dir.path().join("books.db")).arg(statement);
        Running::start(python).finish().with_code(0).out
    };

    // The second run finds a copy that an earlier version of the example has made.
    for _ in 0..2 {
        warehouse(&all, &[format!("redis://{}", all.client_address(1))]);
        let paid = sql(
            "SELECT stamp, account, coalesce(request_key, key), ref FROM entries WHERE type IN ('transfer', 'post')",
        );
        assert_eq!(paid, format!("{captured} a/EUR capture order-1\n{refunded} b/EUR refund order-1\n"));
        let found = sql("SELECT stamp FROM entries WHERE json_extract(metadata, '$.invoice') = '=903'");
        assert_eq!(found, format!("{captured}\n"));
        for column in ["ref", "request_key", "reverses", "metadata"] {
            sql(&format!("ALTER TABLE entries DROP COLUMN {column}"));
        }
    }
}
