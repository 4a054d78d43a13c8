//! `bank import` against running banks.

use std::fs::read_to_string;
use std::time::Duration;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Direction, Entry, EntryKind, Limit, Request, Selection};

use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Ran, data, eventually, put, run, temp};

fn sample(name: &str) -> String {
    data("import").join(name).display().to_string()
}

#[test]
fn an_import_stops_at_a_refusal_and_goes_on_when_it_is_repeated() {
    let all = Processes::builder().clusters(2).start();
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

pub(crate) fn import_text(all: &Processes, text: &str, flags: &[&str]) -> Ran {
    run(&[&["import", "--config", &all.path, &put(all.dir.path(), "file", text)], flags].concat())
}

pub(crate) fn export(all: &Processes, flags: &[&str]) -> String {
    run(&[&["export", "--config", &all.path], flags].concat()).with_code(0).out
}

pub(crate) fn sorted_accounts(all: &Processes) -> Vec<String> {
    sorted_rows(&export(all, &["--accounts"]))
}

/// The rows of an export of accounts. Those without metadata end with their state.
pub(crate) fn sorted_rows(csv: &str) -> Vec<String> {
    let mut rows: Vec<String> = csv.lines().skip(1).map(|row| row.trim_end_matches(',').into()).collect();
    rows.sort();
    rows
}

#[test]
fn missing_accounts_refused_rows_and_reused_keys_are_named() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    import_text(&all, "account,limit\nann/E,1\n", &["--accounts"]).with_code(0);
    let file = "key,from,to,amount,date,memo\n1,world/E,ann/E,9,2019-05-01,May\n2,ann/E,ben/E,11,,\n\
                3,ann/E,ben/E,10,2019-05-02,\n4,ben/E,cy/E,4,,\n5,ben/E,cy/E,7,,\n";
    let ran = import_text(&all, file, &[]).with_code(2);
    assert!(ran.err.contains("line 3: ben/E was never opened\nline 5: cy/E was never opened"), "{ran:?}");
    assert_eq!(sorted_accounts(&all), ["ann/E,0,1,open"]);

    let ran = import_text(&all, file, &["--open-missing", "0", "--keep-going"]).with_code(1);
    for part in [
        "opened 2 accounts",
        "refused: line 3: ann/E",
        "refused: line 6: ben/E",
        "3 new, 0 already there, 2 refused",
        "first delete those that must stay refused",
    ] {
        assert!(ran.err.contains(part), "{ran:?}");
    }
    assert_eq!(sorted_accounts(&all), ["ann/E,-1,1,open", "ben/E,6,0,open", "cy/E,4,0,open"]);

    let june = "key,from,to,amount,date,memo\n4,ben/E,cy/E,4,,\n1,world/E,ann/E,9,2019-06-01,June\n";
    let ran = import_text(&all, june, &[]).with_code(2);
    assert!(ran.err.contains("line 3: its key was used with another date"), "{ran:?}");

    let keys = |flags| {
        export(&all, flags).lines().skip(1).filter_map(|row| row.split(',').nth(4)).collect::<String>()
    };
    assert_eq!(keys(&["--date-to", "2019-05-01"]), "1");
    assert_eq!(keys(&["--date-from", "2019-05-02", "--date-to", "2019-12-31"]), "3");
    assert_eq!(keys(&["--date-from", "2020-01-01"]), "4");

    assert!(Guest::of(&all, 1).ask("WITHDRAW cy/E 50 KEY payout").starts_with("-INSUFFICIENT"));
    let ran = import_text(&all, "key,from,to,amount\ngift,world/E,cy/E,90\npayout,cy/E,world/E,50\n", &[])
        .with_code(1);
    assert!(ran.err.contains("line 3: cy/E has refused") && ran.err.contains("a new key"), "L15: {ran:?}");
}

#[test]
fn the_advice_for_a_refused_row_books_no_equal_row_twice() {
    let all = Processes::builder().start();
    let file = "from,to,amount\nann/E,shop/E,5\nworld/E,ann/E,100\nann/E,shop/E,5\n";
    let import = |flags: &[&str]| {
        import_text(&all, file, &[&["--derive-keys", "--open-missing", "0"], flags].concat()).with_code(1).err
    };
    let [stopped, continued] = [import(&[]), import(&["--keep-going"])].map(|advice| {
        assert!(advice.contains("first cancel it"), "{advice}");
        assert!(!advice.contains("first delete") && !advice.contains("lower amount"), "{advice}");
        advice.split('`').find_map(|part| part.strip_prefix("bank client ")).expect("a command").to_owned()
    });
    assert_eq!(stopped, continued);

    let cancel: Vec<&str> = ["client"].into_iter().chain(stopped.split(' ')).collect();
    run(&cancel).with_code(0);
    let report = import(&["--keep-going"]);
    assert!(report.contains("0 new, 2 already there, 1 refused"), "{report}");
    assert_eq!(sorted_accounts(&all), ["ann/E,95,0,open", "shop/E,5,0,open"]);
}

#[test]
fn overlapping_statements_book_each_row_once() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let columns = ["debit=Paid Out", "credit=Paid In", "date=Booking Date", "memo=Description"];
    let mut flags = columns.map(|column| ["--column", column]).concat();
    flags.extend("--counter-account world --statement-of alice --derive-keys --currency eur --decimals 2 --open-missing none".split(' '));
    let whole = read_to_string(sample("statement.csv")).expect("the sample");
    let start: String = whole.split_inclusive('\n').take(4).collect();
    import_text(&all, &start, &flags).with_code(0);
    let ran = import_text(&all, &whole, &flags).with_code(0);
    assert!(ran.out.contains("1 new, 3 already there") && !ran.err.contains("warning"), "{ran:?}");
    assert!(ran.err.contains("booked on alice/EUR: in 0.00, out 3.20, net -3.20\n"), "{ran:?}");
    assert!(ran.err.ends_with("duplicates on alice/EUR: in 2500.00, out 1203.70, net 1296.30\n"), "{ran:?}");
    assert_eq!(sorted_accounts(&all), ["alice/EUR,129310,none,open"]);
}

#[test]
fn totals_leave_out_refused_and_unsent_rows() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file = "key,amount\na,10\nb,-50\nc,-3\n";
    let mut flags =
        vec!["--counter-account=world", "--statement-of=me/E", "--open-missing=0", "--column=direction="];
    let ran = import_text(&all, file, &flags).with_code(1);
    assert!(ran.err.contains("booked on me/E: in 10, out 0,") && !ran.err.contains("skipped"), "{ran:?}");

    flags.push("--keep-going");
    let ran = import_text(&all, file, &flags).with_code(1);
    assert!(ran.err.contains("booked on me/E: in 0, out 3,"), "{ran:?}");
    assert!(ran.err.contains("skipped as duplicates on me/E: in 10, out 0,"), "{ran:?}");
}

#[test]
fn a_journal_moves_to_a_bank_of_another_shape_however_often_it_is_imported() {
    let first = Processes::builder().clusters(3).servers(1).patient().start();
    let second = Processes::builder().start();
    let [source, target] =
        [&first, &second].map(|all| Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT));
    let accounts = ["ann/E", "ben/E", "cy/E"].map(|name| name.parse::<Account>().expect("a name"));
    let [ann, ben, cy] = &accounts;
    let execute = |requests: Vec<Request>| {
        source.execute_in_order(requests).into_iter().collect::<Result<Vec<_>, _>>().expect("all take effect")
    };
    let hour = Duration::from_secs(3600);
    execute(vec![
        Request::open(ann, Limit::ZERO).memo("first"),
        Request::open(ben, Limit::NONE),
        Request::open(cy, Limit::ZERO),
        Request::limit(ann, Limit::of(Amount(50))),
        Request::transfer("twice", ann, ben, Amount(10)).and_transfer(ann, ben, Amount(10)),
        Request::hold("card", ann, ben, Amount(30), hour),
        Request::limit(ann, Limit::ZERO),
        Request::freeze(ben, Direction::Both),
    ]);
    // These changes lose their keys, as if a Redis client had sent them without any.
    let export_json = || {
        let without_key = |line: &str| {
            if line.contains("freeze\"") { line.replace("\"key\"", "\"other\"") } else { line.into() }
        };
        export(&first, &["--json"]).split_inclusive('\n').map(without_key).collect::<String>()
    };
    let early = export_json();
    import_text(&second, &early, &[]).with_code(0);
    execute(vec![
        Request::unfreeze(ben),
        Request::post("card", ann, ben, Amount(25)),
        Request::freeze(ann, Direction::Out),
        Request::withdraw("chargeback", ann, Amount(99)).force(),
        Request::hold("voided", ben, ann, Amount(3), hour),
        Request::void("voided", ben),
        Request::hold("open", ben, cy, Amount(4), hour),
        Request::close(cy),
        Request::cancel("never", cy),
    ]);
    let whole = export_json();
    for (all, file, tally) in [
        (&second, &whole, "9 new, 8 already there"),
        (&second, &whole, "0 new, 17 already there"),
        (&second, &early, "0 new, 8 already there"),
        (&first, &early, "0 new, 8 already there"),
    ] {
        let ran = import_text(all, file, &[]).with_code(0);
        assert!(ran.out.contains(tally) && ran.err.is_empty(), "{ran:?}");
    }
    assert_eq!(sorted_accounts(&second), sorted_accounts(&first));
    let facts = |entry: Entry| {
        let key = (!matches!(entry.kind, EntryKind::Freeze | EntryKind::Unfreeze)).then_some(entry.key);
        (entry.kind, key, entry.transfers, entry.memo, entry.is_forced, entry.balance)
    };
    for account in [ann, ben, cy] {
        let lines = |bank: &Bank| {
            bank.statement(account, Selection::ALL).expect("lines").into_iter().map(facts).collect::<Vec<_>>()
        };
        assert_eq!(lines(&target), lines(&source));
    }
    let [end, copied_end] = [&source, &target]
        .map(|bank| bank.lookup_key(ben, "open").expect("a line")[0].until.expect("an end"));
    assert!(Duration::from_nanos(end.abs_diff(copied_end)) < LIMIT);
}

/// Exported entries of the account `c:p/E` from the year 2023.
pub(crate) fn old_lines(fields: &[&str]) -> Vec<String> {
    let line = |(fields, millis)| {
        format!("{{\"stamp\":\"{millis}-100000000001\",\"account\":\"c:p/E\",{fields}}}\n")
    };
    fields.iter().zip(1_700_000_000_000_u64..).map(line).collect()
}

#[test]
fn a_reservation_that_spans_two_exports_pays_once() {
    let all = Processes::builder().start();
    let money =
        r#""transfers":[{"from":"c:p/E","to":"world/E","amount":"6"}],"until":"2023-11-15T00:00:00.000Z""#;
    let reservation = |kind, key| format!(r#""type":"{kind}","key":"{key}",{money}"#);
    let lines = old_lines(&[
        r#""type":"open","limit":"99""#,
        &reservation("hold", "paid"),
        &reservation("hold", "unused"),
        r#""type":"freeze","state":"frozen""#,
        r#""type":"unfreeze""#,
        r#""type":"limit","limit":"0""#,
        &reservation("post", "paid"),
        &reservation("expire", "unused"),
    ]);
    import_text(&all, &lines[..4].concat(), &[]).with_code(0);
    eventually("two expiries", || (export(&all, &["--json"]).matches("expire").count() == 2).then_some(()));
    for part in [&lines[..], &lines[4..], &lines[..]] {
        import_text(&all, &part.concat(), &[]).with_code(0);
        assert_eq!(sorted_accounts(&all), ["c:p/E,-6,0,open"]);
    }
    // An import at level 6 has booked this bank's last entry as a forced transfer in another bank,
    // and its export comes back.
    let exported = export(&all, &[]);
    let stamp = exported.lines().last().and_then(|row| row.split(',').next()).expect("the payment");
    let returned =
        old_lines(&[&format!(r#""type":"transfer","forced":true,"key":"import:{stamp}",{money}"#)]);
    assert!(import_text(&all, &returned[0], &[]).with_code(0).out.contains("0 new, 1 already there"));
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
    assert!(ran.err.contains("these columns are ignored: \"note\""), "{ran:?}");
}
