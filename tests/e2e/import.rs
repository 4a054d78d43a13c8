//! `bank import` with the samples of the manual.

use std::fs::read_to_string;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Direction, Request};

use crate::support::processes::Processes;
use crate::support::{data, put, run, temp};

fn sample(name: &str) -> String {
    data("import").join(name).display().to_string()
}

#[test]
fn an_import_stops_at_a_refusal_and_goes_on_when_it_is_repeated() {
    let all = Processes::start_clusters(2, |text| text);
    let import = |arguments: &[&str]| run(&[&["import", "--config", &all.path], arguments].concat());
    let bank = Bank::connect(&all.path).expect("a bank");
    let accounts = ["alice/EUR", "Zoë Müller/EUR", "bob/EUR", "shop/EUR", "fees/EUR"];
    let accounts = accounts.map(|name| name.parse().expect("a name"));
    let balances = || accounts.each_ref().map(|account| bank.account(account).expect("it is open").balance);
    for _ in 0..2 {
        let opened = import(&["--accounts", &sample("accounts.csv")]).with_code(0);
        assert!(opened.out.starts_with("the bank has the 5 accounts of "), "{opened:?}");
    }

    let transfers = sample("transfers.csv");
    let mistaken = read_to_string(&transfers).expect("the sample") + "salary-11,,world/EUR,alice/EUR,1,,\n";
    let ran = import(&[&put(all.dir.path(), "mistaken.csv", &mistaken)]).with_code(2);
    assert!(ran.err.contains("mistaken.csv: line 8: line 2 uses this key"), "{ran:?}");
    assert_eq!(balances(), [0; 5]);

    bank.execute(Request::freeze(&accounts[4], Direction::In)).expect("it freezes");
    let ran = import(&[&transfers]).with_code(1);
    assert!(
        ran.err.contains("line 4: fees/EUR is frozen") && ran.err.contains("2 of 5 transactions"),
        "{ran:?}"
    );
    assert_eq!(balances(), [159_950, 90_050, 0, 0, 0]);

    bank.execute(Request::unfreeze(&accounts[4])).expect("it thaws");
    for _ in 0..2 {
        assert!(import(&[&transfers]).with_code(0).out.starts_with("the bank has the 5 transactions of "));
        assert_eq!(balances(), [139_950, 90_050, 6975, 990, 35]);
    }
}

#[test]
fn a_dry_run_needs_no_bank_and_shows_what_was_understood() {
    let dir = temp();
    let file = put(
        dir.path(),
        "a.csv",
        "Key;From;To;Amount;Date;Memo;Note\nk;a/E;b/E;1 500;03.04.2026;=\x1b[31m;x\n",
    );
    assert!(
        run(&["import", "--dry-run", &file]).with_code(2).err.contains("add --day-first or --month-first")
    );
    let ran = run(&["import", "--dry-run", "--day-first", &file]).with_code(0);
    assert_eq!(
        ran.out,
        "key,from,to,amount,account,date,memo\nk,a/E,b/E,1500,a/E,2026-04-03,'=\\u001b[31m\n"
    );
    assert!(ran.err.contains("these columns are passed over: \"note\""), "{ran:?}");
}
