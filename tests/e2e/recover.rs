//! `bank recover` after disks are lost, and the audits and cursors that meet such a loss.

use std::fs;
use std::path::Path;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, EntryKind, Limit, Request, Selection, Stamp};

use crate::support::local::Stops;
use crate::support::old_bank::OldBank;
use crate::support::ports::base_port;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, Running, bank, eventually, run, temp};

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn a_survivor_that_lags_gets_what_the_other_shard_knows() {
    let mut all = Processes::builder().clusters(2).start();
    let client = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let [shop, payer] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    for account in [&shop, &payer] {
        client.execute(Request::open(account, Limit::ZERO)).expect("it opens");
    }
    client.execute(Request::deposit("first", &payer, Amount(100))).expect("a deposit");
    all.agree();
    all.stop(6);
    let order = Request::transfer("order", &payer, &shop, Amount(30)).memo("invoice 7").reference("order-7");
    let stamp = client.execute(order.clone()).expect("a transfer");
    assert_eq!(client.account(&shop).expect("the outcome has arrived").balance, 30);
    drop(client);
    for server in [4, 5] {
        all.kill(server);
        fs::rename(all.place(server), all.dir.path().join(format!("lost-{server}"))).expect("a directory");
    }

    let again = all.dir.path().join("again");
    let left = [1, 2, 3, 6].map(|server| text(&all.place(server)));
    let config = all.path.clone();
    let to = text(&again);
    let recover =
        [&["recover", "--config", &config, "--to", &to][..], &left.each_ref().map(String::as_str)].concat();
    assert!(run(&recover).with_code(2).err.contains("still running: S1, S2, S3; stop all servers"));
    for server in [1, 2, 3] {
        all.stop(server);
    }
    let without_survivor = run(&recover[..recover.len() - 1]).with_code(1).err;
    assert!(without_survivor.contains("D2: none of these directories has a state"), "{without_survivor}");
    let asked = run(&recover).with_code(2);
    assert!(asked.err.contains("nothing was written; answer yes") && !again.exists(), "{asked:?}");
    for part in ["D1: complete up to slot", "D2: reaches slot", "are lost", &format!("completed: {stamp} ")] {
        assert!(asked.out.contains(part), "{part}: {asked:?}");
    }
    run(&[&recover[..], &["--yes"]].concat()).with_code(0);

    let new_config = text(&again.join("cluster.toml"));
    let lost = text(&all.dir.path().join("lost-4"));
    let old_disk =
        Running::start(bank(&["node", "--config", &new_config, "--server", "S4", "--data-dir", &lost]));
    assert!(old_disk.finish().with_code(2).err.contains("cluster id"), "R1");
    let _stops = Stops(new_config.clone());
    run(&["up", &to]).with_code(0);
    let client = Bank::connect(&new_config).expect("a bank").with_timeout(LIMIT);
    assert_eq!(client.execute(order), Ok(stamp));
    let lines = client.statement(&payer, Selection::ALL).expect("a statement");
    let last = lines.last().expect("a line");
    assert_eq!((last.stamp, last.memo.as_str(), last.balance), (stamp, "invoice 7", Some(70)));
    assert_eq!(last.reference(), "order-7");
    assert_eq!(client.find("order-7", Selection::ALL).map(|found| found.len()), Ok(1));
    let stream = client.journal(Selection::ALL.from(stamp)).expect("the stream");
    assert!(
        stream.iter().map(|entry| entry.kind).eq([EntryKind::Transfer, EntryKind::Restore]),
        "{stream:?}"
    );
    assert!(run(&["audit", &to]).with_code(0).out.contains("the books add up"));
}

#[test]
fn a_surviving_host_needs_no_certificate_of_an_operator() {
    let dir = temp();
    let [old, new] = ["old", "new"].map(|name| text(&dir.path().join(name)));
    run(&["init", &old, "--tls", "--clusters", "1", "--base-port", &base_port(3).to_string()]).with_code(0);
    for name in ["operator.crt", "operator.key", "ca.key"] {
        fs::remove_file(Path::new(&old).join("certificates").join(name)).expect("a file");
    }
    // The command gets as far as the directories, which no server has used.
    let said = run(&["recover", "--config", &old, &old, "--to", &new]).with_code(1).err;
    assert!(said.contains("D1: none of these directories has a state"), "{said}");
}

/// Stops all servers that still run, and recovers from these sources. Returns the report.
pub(crate) fn recover_from(all: &mut Processes, sources: &[&str]) -> (String, Stops) {
    for server in &mut all.running {
        *server = None;
    }
    let [to, config] = ["again", "again/cluster.toml"].map(|name| text(&all.dir.path().join(name)));
    let mut command = bank(&["recover", "--config", &all.path, "--to", &to, "--yes"]);
    command.current_dir(all.dir.path()).args(sources);
    let report = Running::start(command).finish().with_code(0).out;
    let stops = Stops(config);
    run(&["up", &to]).with_code(0);
    (report, stops)
}

/// Sends a request of named accounts until it has an outcome.
fn outcome(all: &Processes, request: &str) -> String {
    eventually(request, || {
        Some(Guest::of(all, 1).ask(request)).filter(|reply| !reply.starts_with("-UNKNOWN "))
    })
}

/// Sends requests that only S4 and S5 see of D2, among them an exchange without a transfer between
/// the shards. `far` has the key.
fn lose_exchange() -> (Processes, [String; 2], Vec<(String, String)>) {
    let mut all = Processes::builder().clusters(2).start();
    let [near, far] = [1, 2].map(|shard| name_in(&all, shard));
    outcome(&all, &format!("OPEN {near}"));
    all.agree();
    all.stop(6);
    let requests = [
        format!("OPEN {far} LIMIT 500"),
        format!("HOLD {far} {near} 9 KEY card TTL 9000"),
        format!("POST {far} {near} 7 KEY card"),
        format!("TRANSACT {far} KEY exchange TRANSFER {far} world/EUR 100 TRANSFER world/EUR {near} 110"),
    ];
    let done = requests.map(|request| (outcome(&all, &request), request));
    assert_eq!(Guest::of(&all, 1).ask(&format!("BALANCE {near}")), ":117");
    (all, [near, far], done.into())
}

fn balances(all: &Processes, accounts: &[String; 2]) -> [String; 2] {
    accounts.each_ref().map(|account| Guest::of(all, 1).ask(&format!("BALANCE {account}")))
}

#[test]
fn a_transaction_comes_back_whole_and_all_requests_can_be_repeated() {
    let (mut all, accounts, done) = lose_exchange();
    let (report, stops) = recover_from(&mut all, &["S1", "S2", "S3", "S6"]);
    assert!(report.contains(&format!("no reference: {} post ", done[2].0)), "{report}");
    let repeated: Vec<String> = done.iter().map(|(_, request)| outcome(&all, request)).collect();
    assert!(repeated.iter().all(|reply| reply.starts_with('1')) && repeated[3] == done[3].0, "{repeated:?}");
    assert_eq!(balances(&all, &accounts), [":117", ":-107"], "R2");
    let client = Bank::connect(&stops.0).expect("a bank").with_timeout(LIMIT);
    let far = client.account(&accounts[1].parse().expect("a name")).expect("an account");
    assert_eq!((far.limit, far.reserved), (Limit::of(Amount(500)), 0));
    run(&["audit", "--config", &stops.0]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn a_transaction_of_older_rules_is_named_and_blocked_until_it_is_settled() {
    let mut all = Processes::builder().clusters(2).prepare();
    let accounts = [1, 2].map(|shard| name_in(&all, shard));
    let [near, far] = &accounts.each_ref().map(|name| name.parse::<Account>().expect("a name"));
    let mut old = OldBank::new(&all);
    old.execute(&Request::open(near, Limit::ZERO));
    old.stop(&all, [6]);
    old.execute(&Request::open(far, Limit::of(Amount(500))));
    old.execute(&Request::transfer("card", far, near, Amount(7)));
    let stamp = old.execute(&Request::withdraw("exchange", far, Amount(100)).and_transfer(
        &far.world(),
        near,
        Amount(110),
    ));
    old.stop(&all, 1..=3);

    let (report, stops) = recover_from(&mut all, &["S1", "S2", "S3", "S6"]);
    let exchange =
        &format!("TRANSACT {far} KEY exchange TRANSFER {far} world/EUR 100 TRANSFER world/EUR {near} 110");
    assert!(report.contains(&format!("in part: {stamp} ")), "{report}");
    assert!(outcome(&all, exchange).starts_with("-IDREUSED"), "R4");
    let audit = || run(&["audit", "--config", &stops.0]);
    assert!(audit().with_code(1).out.contains(&format!("KEY settles:{stamp} and FORCE")));
    let settling =
        outcome(&all, &format!("TRANSACT {far} KEY settles:{stamp} FORCE TRANSFER {far} world/EUR 100"));
    assert_eq!(balances(&all, &accounts), [":117", ":-107"]);
    let second = outcome(&all, &format!("WITHDRAW {} 110 KEY settles:{stamp} FORCE", accounts[0]));
    let listed = audit().with_code(0).out;
    assert!([settling, second].iter().all(|by| listed.contains(&format!("{by} settles it"))), "{listed}");
}

#[cfg_attr(feature = "full", test)]
fn a_backup_stands_in_for_an_older_survivor_and_for_a_whole_cluster() {
    let (mut all, accounts, _) = lose_exchange();
    let [near, far] = &accounts;
    outcome(&all, &format!("DEPOSIT {far} 1000 KEY only-in-the-backup"));
    outcome(&all, "TRANSFER 11 12 1 KEY numbered");
    run(&["backup", "--config", &all.path, "--to", &text(&all.dir.path().join("copy"))]).with_code(0);
    outcome(&all, &format!("TRANSFER {far} {near} 3 KEY later"));
    assert_eq!(balances(&all, &accounts), [":120", ":890"]);
    for (more, said, balance) in [
        (&["S6"][..], "not given: the backup made at", ":-110"),
        (&["S6", "copy"], "from the backup copy", ":890"),
        (&["copy"], "from the backup copy", ":890"),
        (&["S4", "copy"], "from S4", ":890"),
    ] {
        let (report, stops) = recover_from(&mut all, &[&["S1", "S2", "S3"], more].concat());
        assert!(report.contains(said) && report.contains("not given") != more.contains(&"copy"), "{report}");
        assert_eq!(balances(&all, &accounts), [":120", balance]);
        run(&["audit", "--config", &stops.0]).with_code(0);
        drop(stops);
        fs::remove_dir_all(all.dir.path().join("again")).expect("a directory");
    }
    let (report, _stops) = recover_from(&mut all, &["S1", "copy"]);
    assert!(report.contains("unchecked: the log of D2 begins at"), "{report}");
}

#[cfg_attr(feature = "full", test)]
fn the_audit_fails_on_a_shard_from_the_past() {
    let (mut all, ..) = lose_exchange();
    for server in &mut all.running {
        *server = None;
    }
    let mut command = bank(&["audit", "--dirs"]);
    command.args([1, 2, 3, 6].map(|server| all.place(server)));
    let stopped = Running::start(command).finish();
    all.launch_all(&[1, 2, 3, 6]);
    for audit in [stopped, run(&["audit", "--config", &all.path])] {
        assert!(
            audit.with_code(1).out.contains("D2 lacks its side of this transaction, and holds no lock"),
            "J7"
        );
    }
}

#[test]
fn a_cursor_from_the_history_that_a_restore_dropped_meets_the_restore() {
    let mut all = Processes::builder().clusters(2).start();
    let account = name_in(&all, 1);
    let [copy, to] = ["copy", "again"].map(|name| text(&all.dir.path().join(name)));
    outcome(&all, &format!("OPEN {account}"));
    run(&["backup", "--config", &all.path, "--to", &copy]).with_code(0);
    run(&["restore", &copy, "--to", &to]).with_code(0);
    let mut keys = 0..;
    let mut deposit = |all: &Processes| -> Stamp {
        outcome(all, &format!("DEPOSIT {account} 1 KEY {}", keys.next().expect("a key")))
            .parse()
            .expect("a stamp")
    };
    // The restore is dated at most a second ahead.
    let restored = deposit(&all).unix_time().as_secs() + 1;
    let dropped = eventually("a later stamp", || {
        Some(deposit(&all)).filter(|stamp| stamp.unix_time().as_secs() > restored)
    });
    for server in &mut all.running {
        *server = None;
    }
    let stops = Stops(format!("{to}/cluster.toml"));
    run(&["up", &to]).with_code(0);
    let client = Bank::connect(&stops.0).expect("a bank").with_timeout(LIMIT);
    let kinds_after = |cursor| -> Vec<EntryKind> {
        client
            .journal(Selection::ALL.after(cursor))
            .expect("the stream")
            .iter()
            .map(|entry| entry.kind)
            .collect()
    };
    assert_eq!(kinds_after(dropped), [EntryKind::Restore], "J5");
    let [kept, _] = [deposit(&all), deposit(&all)];
    assert_eq!([dropped, kept].map(kinds_after), [[EntryKind::Restore], [EntryKind::Transfer]]);
    let export = run(&["export", "--config", &stops.0, "--from", &format!("({dropped}")]);
    assert!(export.code != Some(0) && export.err.contains("restored"), "{export:?}");
}
