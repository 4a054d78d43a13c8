//! An import knows what it has booked, and `--undo` reverses exactly that (L14).

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Entry, Limit, Metadata, Request, Selection};

use super::imports::{PLAIN, correct, import_statement};
use super::{balance, paste};
use crate::import::{export, import_text};
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Ran, Running, bank, eventually, put, run};

const SALES: &str =
    "Date,Description,Amount,Fee\n2026-11-02,Sale 1,40.25,1.00\n2026-11-05,Sale 2,60.50,2.00\n";

const WHOSE: [&str; 5] = ["--undo", "--statement-of", "shop", "--currency", "EUR"];
/// The flags that read [`SALES`] without its fees, and with them.
const GROSS: &str =
    "--counter-account world --column memo=Description --derive-keys --column direction= --column fee=";
const NET: &str =
    "--counter-account world --column memo=Description --derive-keys --column direction= --column fee=Fee";

fn undo(all: &Processes, file: &str, flags: &[&str]) -> Ran {
    import_text(all, file, &[&WHOSE[..], flags].concat())
}

fn start() -> Processes {
    Processes::builder().clusters(2).servers(1).patient().start()
}

#[test]
fn an_undo_reverses_under_the_value_dates_and_only_the_named_statement() {
    let all = start();
    for account in ["shop/EUR", "other/EUR"] {
        import_statement(&all, SALES, account, GROSS).with_code(0);
    }
    for flags in [
        &WHOSE[..1],
        &WHOSE[..3],
        &["--undo", "--currency", "EUR"],
        &["--undo", "--statement-of", "shop/USD"],
    ] {
        assert!(
            import_text(&all, SALES, flags).with_code(2).err.contains("give --statement-of and --currency")
        );
    }

    let shown = undo(&all, SALES, &["--dry-run"]).with_code(0).out;
    assert!(
        shown.lines().count() == 3 && shown.contains(",shop/EUR,world/EUR,6050,shop/EUR,2026-11-05,"),
        "{shown}"
    );
    assert_eq!(balance(&all, "shop/EUR"), 10_075);

    correct(&all, SALES, "shop/EUR", NET);
    let november = export(&all, &["--accounts", "--date-to", "2026-11-30"]);
    assert!(november.contains("shop/EUR,9775,") && november.contains("other/EUR,10075,"), "{november}");
}

#[test]
fn an_undo_names_the_rows_whose_money_is_spent() {
    let all = start();
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN shop/EUR");
    import_statement(&all, SALES, "shop/EUR", GROSS).with_code(0);
    guest.stamp("WITHDRAW shop/EUR 5000 KEY spent");

    for _ in 0..2 {
        let said = undo(&all, SALES, &[]).with_code(1).err;
        assert!(
            said.contains("refused: line 3:") && said.contains("has spent") && !said.contains("line 2"),
            "{said}"
        );
        assert_eq!(balance(&all, "shop/EUR"), 1050);
    }
    undo(&all, SALES, &["--force"]).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), -5000);
}

#[test]
fn a_refund_stays_although_its_row_is_imported_again() {
    let all = start();
    import_statement(&all, SALES, "shop/EUR", GROSS).with_code(0);
    let stamp = export(&all, &[]).lines().nth(1).and_then(|row| row.split(',').next()).map(String::from);
    Guest::of(&all, 1).stamp(&format!("REVERSE {}", stamp.expect("a payment")));

    correct(&all, SALES, "shop/EUR", NET);
    assert_eq!(balance(&all, "shop/EUR"), 5850, "L14");
    correct(&all, SALES, "shop/EUR", GROSS);

    let said = import_statement(&all, SALES, "shop/EUR", GROSS).with_code(0).err;
    assert_eq!(balance(&all, "shop/EUR"), 6050, "L14");

    paste(said.split_once("stays so; `").and_then(|(_, rest)| rest.split('`').next()).expect(&said))
        .with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 10_075);
    undo(&all, SALES, &[]).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 0, "L14");
}

#[test]
fn equal_rows_in_overlapping_files_are_each_booked_once() {
    let all = start();
    let file = |times: &[u32]| {
        let rows = times.iter().map(|hour| format!("2026-11-02,{hour}:00,Coffee,-3.00\n"));
        format!("Date,Time,Description,Amount\n{}", String::from_iter(rows))
    };

    for (times, coffees) in
        [(&[10][..], 1), (&[9, 10], 2), (&[10, 9, 11], 3), (&[11], 3), (&[9, 9, 10, 11], 4)]
    {
        import_statement(&all, &file(times), "me/EUR", PLAIN).with_code(0);
        assert_eq!(balance(&all, "me/EUR"), -300 * coffees, "L14: {times:?}");
    }
}

#[test]
fn a_file_that_is_edited_after_its_undo_is_booked_again() {
    let all = start();
    let file = |note: &str| format!("key,from,to,amount,note\nk,world/EUR,a/EUR,5,{note}\n");
    for note in ["first", "second", "third"] {
        for _ in 0..2 {
            import_text(&all, &file(note), &["--open-missing", "0"]).with_code(0);
            import_text(&all, &file("another download"), &[]).with_code(0);
            assert_eq!(balance(&all, "a/EUR"), 5, "L14: {note}");
        }

        import_text(&all, &file(note), &["--undo"]).with_code(0);
        assert_eq!(balance(&all, "a/EUR"), 0);
    }
}

#[test]
fn keys_that_spell_the_same_number_can_be_different_payments() {
    let all = start();
    for (key, total) in [("2026.1", 5), ("2026.10", 10), ("2026.1", 10)] {
        let file = format!("key,from,to,amount\n{key},world/EUR,a/EUR,5\n");
        import_text(&all, &file, &["--open-missing", "0", "--allow-similar-rows"]).with_code(0);
        assert_eq!(balance(&all, "a/EUR"), total, "{key}");
    }

    let file = |keys: &[&str]| {
        format!(
            "key,from,to,amount\n{}",
            keys.iter().map(|key| format!("{key},world/EUR,a/EUR,5\n")).collect::<String>()
        )
    };
    for (keys, code, total) in [(&["2026.10"][..], 0, 5), (&["2026.1000"], 2, 5), (&["2026.1"], 0, 0)] {
        import_text(&all, &file(keys), &["--undo"]).with_code(code);
        assert_eq!(balance(&all, "a/EUR"), total, "L14: {keys:?}");
    }
}

#[test]
fn a_transaction_of_several_rows_is_undone_whole() {
    let all = start();
    let file = "key,account,from,to,amount\nk,a/EUR,a/EUR,b/EUR,5\nk,a/EUR,a/EUR,c/EUR,1\n";
    let import = |flags: &[&str]| import_text(&all, file, &[&["--open-missing", "none"], flags].concat());
    import(&[]).with_code(0);

    paste(&import(&["--decimals", "2"]).with_code(2).out).with_code(0);
    import(&["--decimals", "2"]).with_code(0);
    assert_eq!(["a/EUR", "b/EUR", "c/EUR"].map(|account| balance(&all, account)), [-600, 500, 100]);
    for _ in 0..2 {
        import(&["--undo"]).with_code(0);
        assert_eq!(balance(&all, "a/EUR"), 0);
    }
}

#[test]
fn a_copy_of_the_bank_knows_the_rows_of_the_original() {
    let original = start();
    import_statement(&original, SALES, "shop/EUR", GROSS).with_code(0);
    correct(&original, SALES, "shop/EUR", NET);

    for flags in [&["--json"][..], &[]] {
        let copy = start();
        import_text(&copy, &export(&original, flags), &["--open-missing", "none"]).with_code(0);
        import_statement(&copy, SALES, "shop/EUR", NET).with_code(0);
        assert_eq!(balance(&copy, "shop/EUR"), 9775, "{flags:?}");

        correct(&copy, SALES, "shop/EUR", GROSS);
        assert_eq!(balance(&copy, "shop/EUR"), 10_075, "L14: {flags:?}");
    }
}

/// Returns the request that has caused an entry of an imported statement.
fn without_fingerprint(entry: &Entry) -> Request {
    let [first, others @ ..] = &entry.transfers[..] else {
        return Request::open(entry.account.as_ref().expect("an account"), Limit::NONE);
    };
    let mut request = Request::transfer(&entry.key, &first.from, &first.to, first.amount).memo(&entry.memo);
    for other in others {
        request = request.and_transfer(&other.from, &other.to, other.amount);
    }
    request.date(entry.date.expect("a date"))
}

#[test]
fn rows_without_a_fingerprint_are_neither_booked_again_nor_reversed() {
    // Below level 9, an import has stored the same requests without their fingerprints.
    let [scratch, all] = [(); 2].map(|()| Processes::builder().servers(1).patient().start());
    import_statement(&scratch, SALES, "shop/EUR", GROSS).with_code(0);
    let connect = |all: &Processes| Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    for entry in connect(&scratch).journal(Selection::ALL).expect("the journal") {
        connect(&all).execute(without_fingerprint(&entry)).expect("it takes effect");
    }

    let other = GROSS.replace("world", "bank");
    for flags in [&other, NET] {
        let refusal = import_statement(&all, SALES, "shop/EUR", flags).with_code(2);
        assert!(refusal.out.is_empty() && refusal.err.contains("in no row: 4025"), "{refusal:?}");
    }
    let longer = format!("{SALES}2026-11-09,Sale 3,1.00,0\n");
    import_statement(&all, &longer, "shop/EUR", GROSS).with_code(0);

    assert!(undo(&all, SALES, &[]).with_code(2).err.contains("has no payment"));
    assert!(undo(&all, &longer, &[]).with_code(2).err.contains("line 2: this row may be booked"));
    assert_eq!(balance(&all, "shop/EUR"), 10_175, "L14");
    undo(&all, &longer, &["--allow-similar-rows"]).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 10_075, "L14");
}

#[test]
fn an_undo_leaves_other_currencies_unless_its_rows_name_them() {
    let all = start();
    let list = "key,from,to,amount\nk,world,a,5\n";
    let named = "Date,Description,Amount,Currency\n2026-11-02,Sale,1,EUR\n2026-11-02,Sale,2,usd\n";
    for currency in ["EUR", "USD"] {
        import_text(&all, list, &["--currency", currency, "--open-missing=0", "--allow-similar-rows"])
            .with_code(0);
    }
    import_statement(&all, named, "shop", PLAIN).with_code(0);
    let balances = || ["a/EUR", "a/USD", "shop/EUR", "shop/USD"].map(|account| balance(&all, account));

    import_text(&all, list, &["--undo"]).with_code(2);
    undo(&all, named, &[]).with_code(2);
    assert_eq!(balances(), [5, 5, 100, 200], "L14");
    import_text(&all, list, &["--undo", "--currency", "USD"]).with_code(0);
    import_text(&all, named, &WHOSE[..3]).with_code(0);
    assert_eq!(balances(), [5, 0, 0, 0], "L14");
}

#[test]
fn a_spreadsheet_that_rewrites_the_dates_leaves_no_row_booked() {
    let all = start();
    let file = |days: &[&str]| {
        format!(
            "Date;Description;Amount\n{}",
            String::from_iter(days.iter().map(|day| format!("{day};Fare;1\n")))
        )
    };
    for (days, saved, flags) in [
        (["2026-11-02", "2026-11-20"], ["02.11.2026", "20.11.2026"], &[][..]),
        (["2026-11-02", "2026-11-11"], ["02.11.2026", "11.11.2026"], &["--day-first"]),
    ] {
        import_statement(&all, &file(&days), "shop/EUR", PLAIN).with_code(0);
        if let [flag] = flags {
            assert!(undo(&all, &file(&saved), &[]).with_code(2).err.contains(flag));
            assert_eq!(balance(&all, "shop/EUR"), 200);
        }
        undo(&all, &file(&saved), flags).with_code(0);
        assert_eq!(balance(&all, "shop/EUR"), 0, "L14");
    }
}

#[test]
fn an_export_is_undone_in_its_copy_with_the_metadata_of_its_rows() {
    let [original, copy] = [(); 2].map(|()| start());
    let mut guest = Guest::of(&original, 1);
    guest.stamp("OPEN a/EUR");
    guest.stamp("DEPOSIT a/EUR 900 KEY true META ride 7");
    let refunded = guest.stamp("DEPOSIT a/EUR 50 KEY refunded");
    guest.stamp(&format!("REVERSE {refunded}"));
    let file = export(&original, &[]);

    import_text(&original, &file, &["--undo"]).with_code(2);
    import_text(&copy, &file, &["--open-missing=0"]).with_code(0);
    for _ in 0..2 {
        import_text(&copy, &file, &["--undo"]).with_code(0);
        assert_eq!([&original, &copy].map(|all| balance(all, "a/EUR")), [900, 0], "L14");
    }
    let bank = Bank::connect(&copy.path).expect("a bank").with_timeout(LIMIT);
    let found = bank.search(&Metadata::default().with("ride", "7"), Selection::ALL).expect("entries");
    assert_eq!(Vec::from_iter(found.iter().map(Entry::reverses)), [None, Some(found[0].stamp)]);

    let refusal = import_text(&copy, &file, &[]).with_code(2).err;
    import_text(&copy, &file, &["--skip-similar-rows"]).with_code(0);
    assert_eq!(balance(&copy, "a/EUR"), 0);
    paste(refusal.split('`').nth(1).expect("a command")).with_code(0);
    for (flags, expected) in [(&[][..], 900), (&["--undo"], 0)] {
        import_text(&copy, &file, flags).with_code(0);
        assert_eq!(balance(&copy, "a/EUR"), expected, "{flags:?}");
    }
}

#[test]
fn an_export_of_imported_statements_is_undone_whole() {
    let [original, copy] = [(); 2].map(|()| start());
    for account in ["shop/EUR", "kiosk/EUR"] {
        import_statement(&original, SALES, account, GROSS).with_code(0);
    }
    let file = export(&original, &[]);
    import_text(&copy, &file, &["--open-missing=0"]).with_code(0);
    undo(&copy, &file, &[]).with_code(0);
    assert_eq!(balance(&copy, "world/EUR"), 0, "L14");
}

#[test]
fn an_undo_that_finds_only_some_rows_with_its_flags_reverses_none() {
    let all = start();
    let file = "Date,Description,Amount\n2026-11-02,Exchange USD/EUR,1\n2026-11-03,Fare,2\n";
    import_statement(&all, file, "shop", &format!("{PLAIN} --currency EUR")).with_code(0);
    import_text(&all, file, &WHOSE[..3]).with_code(2);

    let list = "key,from,to,amount\nk,shop/EUR,b/EUR,5\nl,b/EUR,c/EUR,1\n";
    import_text(&all, list, &["--open-missing=0"]).with_code(0);
    undo(&all, list, &[]).with_code(2);
    assert_eq!(["shop/EUR", "c/EUR"].map(|account| balance(&all, account)), [295, 1], "L14");
}

#[cfg_attr(feature = "full", test)]
fn an_undo_that_is_killed_half_way_is_finished_by_the_next() {
    const ROWS: i64 = 40_000;
    let all = start();
    let rows = (0..ROWS).map(|n| format!("k{n},world/EUR,u{}/EUR,1\n", n % 50));
    let file = put(all.dir.path(), "many.csv", &format!("key,from,to,amount\n{}", String::from_iter(rows)));
    let import = ["import", "--config", &all.path, &file, "--keep-going", "--open-missing", "0"];
    run(&import).with_code(0);

    let undo = ["import", "--config", &all.path, &file, "--undo"];
    let killed = Running::start(bank(&undo));
    eventually("a reversal", || (balance(&all, "world/EUR") > -ROWS).then_some(()));
    drop(killed);

    run(&undo).with_code(0);
    assert_eq!(balance(&all, "world/EUR"), 0);
    run(&import).with_code(0);
    assert_eq!(balance(&all, "world/EUR"), -ROWS);
}
