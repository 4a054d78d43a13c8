//! Metadata at every door, and after everything that copies or moves the books (L13, J12).

use std::fs;

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, AccountCursor, Amount, Entry, Limit, Metadata, Request, Selection};

use crate::http::client::Http;
use crate::import::{export, import_text, sorted_accounts};
use crate::reading::{ask, assert_refused, stamps};
use crate::recover::recover_from;
use crate::support::local::Stops;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, eventually, numbered, run};

/// Texts that a spreadsheet, a terminal, a browser or a parser might interpret.
const ODD: [&str; 8] =
    ["=1+1", "<b>&amp;", "a,b;\"c\"", "two\r\nlines\t\u{1b}[2J", "\0\u{7f}\u{202e}", " 𝄞 ", "null", "[%41+]"];

fn connect(config: &str) -> Bank {
    Bank::connect(config).expect("a bank").with_timeout(LIMIT)
}

fn pair(name: &str, value: &str) -> Metadata {
    Metadata::default().with(name, value)
}

fn with_odd_pairs(request: Request) -> Request {
    ODD.iter().fold(request, |request, text| request.metadata(text, text)).metadata("empty", "")
}

/// Opens eight accounts, of which the even ones end in the tier `gold`, and books one write of
/// each kind.
fn fill(bank: &Bank) {
    let execute = |request: Request| bank.execute(request).expect("it takes effect");
    let accounts = Vec::from_iter((0..8).map(|n| format!("a{n}/EUR").parse::<Account>().expect("a name")));
    for account in &accounts {
        execute(Request::open(account, Limit::NONE).metadata("tier", "gold").metadata("trial", "yes"));
    }

    for (n, [from, to]) in accounts.array_windows().enumerate() {
        execute(with_odd_pairs(Request::transfer("pay", from, to, Amount(5))).metadata("invoice", "903"));
        if n % 2 == 0 {
            execute(Request::edit_metadata(to).metadata("tier", "free").remove_metadata("trial").key("down"));
        }
    }

    let [first, second, ..] = &accounts[..] else { panic!("eight accounts") };
    let hour = std::time::Duration::from_secs(3600);
    execute(with_odd_pairs(Request::edit_metadata(first)));
    execute(Request::hold("card", first, second, Amount(3), hour).metadata("step", "hold"));
    let posted = execute(Request::post("card", first, second, Amount(2)).metadata("step", "post"));
    execute(bank.reversal(posted).expect("a payment").metadata("step", "refund"));
    execute(Request::cancel("never", first).metadata("step", "cancel"));
    execute(Request::limit(second, Limit::of(Amount(99))).metadata("step", "limit"));
}

/// Returns the metadata that a bank shows and finds, without stamps.
fn shown(bank: &Bank) -> Vec<String> {
    let describe = |entry: &Entry| format!("{} {:?} {}", entry.kind, entry.account, entry.metadata());
    let journal = bank.journal(Selection::ALL).expect("a journal");
    let mut lines = Vec::from_iter(journal.iter().filter(|entry| !entry.metadata().is_empty()).map(describe));

    for pairs in [pair("invoice", "903"), pair(ODD[3], ODD[3]), pair("step", "refund")] {
        let found = bank.search(&pairs, Selection::ALL).expect("entries");
        assert!(!found.is_empty(), "J12: {pairs}");
        lines.extend(found.iter().map(|entry| format!("{pairs} finds {}", describe(entry))));
    }

    let (gold, _) =
        bank.list_accounts(&AccountCursor::default().metadata("tier", "gold"), 99).expect("a page");
    assert_eq!(gold.len(), 4, "J12");
    for listed in gold {
        assert_eq!(bank.account(&listed.account).expect("it is open").metadata(), listed.metadata());
        lines.push(format!("{} {}", listed.account, listed.metadata()));
    }

    lines.sort();
    lines
}

fn field<'a>(fields: &'a Value, name: &str) -> Option<&'a str> {
    fields.as_array()?.chunks(2).find(|pair| pair[0] == name)?[1].as_str()
}

#[test]
fn redis_clients_write_edit_and_search_metadata() {
    let all = Processes::builder().clusters(2).servers(1).patient().start();
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard));
    let mut guest = Guest::of(&all, 1);
    guest.stamp(&format!("OPEN {a} LIMIT 9 META tier free META trial yes"));
    let opened = guest.stamp(&format!("OPEN {b} META tier free"));
    let paid = guest.stamp(&format!("TRANSFER {a} {b} 5 KEY k REF META meta invoice 903 META channel web"));
    guest.stamp(&format!("METADATA {a} META tier gold UNSET trial"));
    let mut said = |request: &str| ask(&mut guest, request);

    let found = said("SEARCH META channel web META invoice 903");
    assert_eq!(stamps(&found), [paid]);
    assert_eq!(field(&found[0][1], "metadata"), Some(r#"{"channel":"web","invoice":"903"}"#));
    assert_eq!([said("FIND META"), said(&format!("XRANGE journal {paid} {paid}"))], [found.clone(), found]);
    assert_eq!(said("SEARCH META invoice 903 META channel shop"), json!([]));
    assert_refused(&said("FIND META invoice 903"), "-ERR FIND takes a reference");

    assert_eq!(field(&said(&format!("ACCOUNT {a}")), "metadata"), Some(r#"{"tier":"gold"}"#));
    assert_eq!(said("ACCOUNTS META tier free"), json!([null, [[b, "5", "0", "open"]]]));
    assert_eq!(
        said(&format!("ACCOUNTS META trial yes AT {opened} WITHMETA")),
        json!([null, [[a, "0", "9", "open", r#"{"tier":"free","trial":"yes"}"#]]])
    );

    let pairs = |count: usize| String::from_iter((0..count).map(|n| format!(" META n{n} v")));
    assert!(!said(&format!("DEPOSIT {a} 1 KEY most{}", pairs(50))).to_string().contains("ERR"));
    assert_refused(&said(&format!("DEPOSIT {a} 1 KEY more{}", pairs(51))), "-ERR metadata has at most 50");
    assert_refused(&said(&format!("METADATA {a}{}", pairs(50))), "-INVALID");
    assert_refused(&said("TRANSFER 1 2 1 META a b"), "-ERR");
    assert_eq!(said(&format!("BALANCE {a}")), ":-4");

    let typed = |words: &[&str]| run(&[&["client", "--config", &all.path], words].concat()).with_code(0).out;
    typed(&["metadata", &b, "META", "note", "two words\u{1b}[2J", "UNSET", "tier"]);
    assert!(typed(&["search", "META", "invoice", "903"]).contains("meta channel = web"));
    for words in [&["account", &b][..], &["accounts"], &["statement", &b]] {
        let text = typed(words);
        assert!(text.contains("two words") && !text.contains('\u{1b}'), "{text}");
    }
}

#[test]
fn http_clients_write_edit_and_search_metadata() {
    let all = Processes::builder().clusters(2).servers(1).patient().start();
    let config = shardpaxosbank::client::config_file::load(all.path.as_ref()).expect("a configuration");
    let mut http = Http::to(&config, 1);
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard));
    http.ask(&format!(r#"PUT /accounts/{a} {{"limit":99,"metadata":{{"tier":"free","old":"x"}}}}"#)).stamp();
    let opened = http.ask(&format!("PUT /accounts/{b}")).stamp();

    let odd = Value::from_iter(ODD.map(|text| (text, text)));
    let payment = |metadata: &Value| {
        format!(
            "POST /transactions {}",
            json!({"transfers": [{"from": a, "to": b, "amount": 1}], "metadata": metadata})
        )
    };
    let paid = Vec::from_iter((0..5).map(|key| http.keyed(&key.to_string(), &payment(&odd)).stamp()));
    assert_eq!(http.keyed("0", &payment(&json!({"other": "x"}))).stamp(), paid[0]);
    assert_eq!(http.get(&format!("/transactions/{}", paid[0]))["metadata"], odd);
    assert_eq!(http.get(&format!("/transactions/{opened}")).get("metadata"), None);

    for text in ODD {
        let text = String::from_iter(text.bytes().map(|byte| format!("%{byte:02X}")));
        assert_eq!(http.list(&format!("/transactions?metadata[{text}]={text}"), "stamp"), paid, "{text}");
    }
    for wrong in [json!({"n": 903}), json!({"n": "v".repeat(501)}), json!(["n"])] {
        http.keyed("wrong", &payment(&wrong)).assert_refused(400, "ERR");
    }

    http.keyed("up", &format!(r#"POST /accounts/{a}/metadata {{"metadata":{{"tier":"gold","old":null}}}}"#))
        .stamp();
    assert_eq!(http.get(&format!("/accounts/{a}"))["metadata"], json!({"tier": "gold"}));
    assert_eq!(http.get("/accounts?metadata[tier]=gold")["data"][0]["metadata"], json!({"tier": "gold"}));
    assert_eq!(http.list("/accounts?metadata[old]=x", "account"), [""; 0]);
    assert_eq!(http.list(&format!("/accounts?metadata%5Bold%5D=x&at={opened}"), "account"), [a]);
}

#[test]
fn concurrent_edits_of_different_names_all_survive() {
    let all = Processes::builder().patient().start();
    let account: Account = "a/EUR".parse().expect("a name");
    connect(&all.path).execute(Request::open(&account, Limit::ZERO)).expect("it opens");

    std::thread::scope(|scope| {
        for name in ["a", "b", "c", "d"] {
            let edit = |n: u32| Request::edit_metadata(&account).metadata(&format!("{name}{n}"), "v");
            let edits = Vec::from_iter((0..10).map(edit));
            scope.spawn(|| assert!(connect(&all.path).execute_all(edits).iter().all(Result::is_ok)));
        }
    });
    assert_eq!(
        connect(&all.path).account(&account).expect("it is open").metadata().iter().count(),
        40,
        "L13"
    );
}

#[test]
fn metadata_survives_an_export_and_an_import() {
    let start = |clusters| Processes::builder().clusters(clusters).servers(1).patient().start();
    let original = start(2);
    fill(&connect(&original.path));
    let expected = shown(&connect(&original.path));

    let import = |copy: &Processes, flags: &[&str], import_flags: &[&str]| {
        let text = export(&original, flags);
        assert!(!text.contains(['\0', '\u{1b}']) && !text.contains(",="), "{text:?}");
        for _ in 0..2 {
            import_text(copy, &text, import_flags).with_code(0);
        }
        run(&["audit", "--config", &copy.path]).with_code(0);
    };

    let copy = start(3);
    import(&copy, &["--json"], &[]);
    assert_eq!(shown(&connect(&copy.path)), expected, "L13");

    // The CSV files have the present metadata of the accounts, and that of the payments.
    let copy = start(1);
    import(&copy, &["--accounts"], &["--accounts"]);
    import(&copy, &[], &[]);
    assert_eq!(sorted_accounts(&copy), sorted_accounts(&original));
    let of_payments = |all: &Processes| {
        let journal = connect(&all.path).journal(Selection::ALL).expect("a journal");
        Vec::from_iter(journal.iter().filter(|entry| entry.kind.moves_money()).map(Entry::metadata))
    };
    assert_eq!(of_payments(&copy), of_payments(&original), "L13");
}

#[test]
fn an_import_says_which_metadata_it_does_not_store() {
    let all = Processes::builder().servers(1).patient().start();
    let file = |names: &[&str]| {
        let rows = names.iter().map(|name| format!("{name}/EUR,0,\"{{\"\"tier\"\":\"\"gold\"\"}}\"\n"));
        format!("account,limit,Metadata\n{}", String::from_iter(rows))
    };

    let unread = import_text(&all, &file(&["old"]), &["--accounts"]).with_code(0).err;
    assert!(unread.contains("add --column metadata=metadata"), "{unread}");

    let flags = ["--accounts", "--column", "metadata=Metadata"];
    let flags = [&flags[..], &["--keep-going"]].concat();
    let unapplied = import_text(&all, &file(&["old", "new"]), &flags).with_code(1).err;
    assert!(unapplied.contains("line 2: old/EUR was opened with another metadata field"), "{unapplied}");
    assert_eq!(sorted_accounts(&all), [r#"new/EUR,0,0,open,"{""tier"":""gold""}""#, "old/EUR,0,0,open"]);
}

#[test]
fn metadata_survives_a_split_a_backup_and_a_restore() {
    let mut all = Processes::builder().servers(1).added_clusters(1).patient().start();
    fill(&connect(&all.path));
    let expected = shown(&connect(&all.path));

    run(&["split", "--config", &all.path, "C1", "C2", "--yes"]).with_code(0);
    assert_eq!(shown(&connect(&all.path)), expected);
    run(&["audit", "--config", &all.path]).with_code(0);

    let [copy, again] = ["copy", "again"].map(|name| all.dir.path().join(name).display().to_string());
    run(&["backup", "--config", &all.path, "--to", &copy]).with_code(0);
    for server in [1, 2] {
        all.stop(server);
    }
    run(&["restore", &copy, "--to", &again]).with_code(0);
    let config = Stops(format!("{again}/cluster.toml"));
    run(&["up", &again]).with_code(0);
    assert_eq!(shown(&connect(&config.0)), expected);
    run(&["audit", &again]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn metadata_survives_in_a_snapshot_that_a_server_installs() {
    let mut all = Processes::builder().settings("[keep]\nsnapshot_mib = 1\naudit_mib = 0").start();
    all.agree();
    all.kill(3);
    let last = numbered(&all.place(3), "wal-", ".seg").pop().expect("a log");
    let bank = connect(&all.path);
    fill(&bank);

    let account: Account = "a1/EUR".parse().expect("a name");
    let filler = (0..8)
        .fold(Request::edit_metadata(&account), |edit, n| edit.metadata(&n.to_string(), &"v".repeat(490)));
    eventually("the log is gone", || {
        assert!(bank.execute_all(vec![filler.clone(); 50]).iter().all(Result::is_ok));
        [1, 2].iter().all(|other| numbered(&all.place(*other), "wal-", ".seg")[0] > last + 1).then_some(())
    });
    let expected = shown(&bank);
    drop(bank);

    let mut command = all.command(3, "--format");
    command.env("RUST_LOG", "info");
    all.launch_as(3, command);
    all.running[2].as_mut().expect("it runs").complains_of("S3 continues from the snapshot of slot");
    all.agree();

    // A recovery from this server alone shows what it has installed.
    eventually("its journal", || (run(&["audit", "--config", &all.path]).code == Some(0)).then_some(()));
    all.stop(3);
    let (_, config) = recover_from(&mut all, &["S3"]);
    assert_eq!(shown(&connect(&config.0)), expected);
}

#[test]
fn a_recovery_gives_a_lost_side_its_metadata() {
    let mut all = Processes::builder().clusters(2).start();
    let bank = connect(&all.path);
    let [shop, payer] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    bank.execute(Request::open(&shop, Limit::NONE)).expect("it opens");
    all.agree();
    all.stop(6);

    let opening = Request::open(&payer, Limit::NONE).metadata("tier", "gold");
    bank.execute(opening.clone()).expect("it opens");
    let order =
        with_odd_pairs(Request::transfer("order", &payer, &shop, Amount(30))).metadata("invoice", "7");
    let stamp = bank.execute(order).expect("a transfer");
    let booked = bank.statement(&shop, Selection::ALL.from(stamp)).expect("a statement")[0].metadata();
    drop(bank);
    for server in [4, 5] {
        all.kill(server);
        fs::remove_dir_all(all.place(server)).expect("a directory");
    }

    let (_, config) = recover_from(&mut all, &["S1", "S2", "S3", "S6"]);
    let bank = connect(&config.0);
    assert_eq!(
        bank.statement(&payer, Selection::ALL.from(stamp)).expect("a statement")[0].metadata(),
        booked
    );
    assert_eq!(bank.search(&pair("invoice", "7"), Selection::ALL).map(|found| found.len()), Ok(1));

    // The opening was lost with its shard, so the application repeats it.
    bank.execute(opening).expect("a retry");
    assert_eq!(bank.account(&payer).expect("it is open").metadata(), pair("tier", "gold"));
    run(&["audit", "--config", &config.0]).with_code(0);
}
