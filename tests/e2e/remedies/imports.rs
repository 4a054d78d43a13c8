//! The remedies of `bank import` and `bank export`.

use super::{balance, paste};
use crate::import::{export, import_text};
use crate::support::processes::{Guest, Processes};
use crate::support::{Ran, run};

/// Imports a statement in euros. The flags are separated by spaces.
pub(super) fn import_statement(all: &Processes, file: &str, account: &str, flags: &str) -> Ran {
    let flags = format!("--open-missing none --decimals 2 --statement-of {account} {flags}");
    import_text(all, file, &Vec::from_iter(flags.split_whitespace()))
}

/// Returns the flag that a message advises with these words.
#[track_caller]
fn advised<'a>(ran: &'a Ran, words: &str) -> &'a str {
    let (_, rest) = ran.err.split_once(words).unwrap_or_else(|| panic!("{ran:?}"));
    rest.split([' ', ';', ',', '\n']).next().expect("a value")
}

/// Expects a refusal, runs the commands that it prints, and repeats the import.
#[track_caller]
pub(super) fn correct(all: &Processes, file: &str, account: &str, flags: &str) {
    paste(&import_statement(all, file, account, flags).with_code(2).out).with_code(0);
    import_statement(all, file, account, flags).with_code(0);
}

pub(super) const PLAIN: &str =
    "--counter-account world --column memo=Description --derive-keys --column direction=";

#[test]
fn corrected_flags_book_no_row_again() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let fees = "Date,Description,Amount,Fee\n2026-11-02,Sale,40.00,1.00\n2026-11-03,Gift,5.00,0.00\n\
                2026-11-05,Sale,60.00,2.00\n";
    let card = "Date,Description,Amount\n2026-11-03,Bakery,14.20\n2026-11-15,Repayment,-60.00\n";

    for (file, column, before, after) in
        [(fees, "fee=Fee", 10_500, 10_200), (card, "debit=Amount", -4580, 4580)]
    {
        let account = format!("{}/EUR", &column[..3]);
        let first = &format!("{PLAIN} --column fee=");
        import_statement(&all, file, &account, first).with_code(0);
        let flags = format!("{PLAIN} --column {column}");

        let refusal = import_statement(&all, file, &account, &flags).with_code(2);
        assert!(refusal.err.contains("line 2: an earlier import with other flags has booked"), "{refusal:?}");
        import_statement(&all, file, &account, first).with_code(0);
        assert_eq!(balance(&all, &account), before);

        for _ in 0..2 {
            paste(&refusal.out).with_code(0);
            assert_eq!(balance(&all, &account), 0);
            import_statement(&all, file, &account, &flags).with_code(0);
            assert_eq!(balance(&all, &account), after);
        }

        for (flags, expected) in [(first, before), (&flags, after), (first, before)] {
            correct(&all, file, &account, flags);
            assert_eq!(balance(&all, &account), expected, "{flags}");
        }
    }
}

/// With the fee taken off, the first row gets the key that the second one had.
#[test]
fn a_row_may_get_the_key_of_another_one() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    for (number, (fee, expected)) in [(0, 19_400), (3, 19_100)].into_iter().enumerate() {
        let file = format!("Date,Description,Amount,Fee\n2026-11-02,Sale,100,3\n2026-11-02,Sale,97,{fee}\n");
        let account = format!("shop{number}/EUR");
        import_statement(&all, &file, &account, &format!("{PLAIN} --column fee=")).with_code(0);
        correct(&all, &file, &account, &format!("{PLAIN} --column fee=Fee"));
        assert_eq!(balance(&all, &account), expected);
    }
}

#[test]
fn a_statement_with_ids_is_corrected_under_the_successors_of_its_keys() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let long = "x".repeat(128);
    let file = format!("Id,Date,Amount,Fee\n{long},2026-11-02,40.00,1.00\na8,2026-11-03,5.00,0.00\n");
    let flags = "--counter-account world --column key=Id --column direction=";
    import_statement(&all, &file, "me/EUR", &format!("{flags} --column fee=")).with_code(0);

    correct(&all, &file, "me/EUR", &format!("{flags} --column fee=Fee"));
    assert_eq!(balance(&all, "me/EUR"), 4400);
    assert!(export(&all, &[]).contains(",a8~2,"));
}

#[test]
fn a_cancelled_row_stays_cancelled_under_other_flags() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file = "Id,Date,Description,Amount,Fee\nt1,2026-11-02,Rent,-40.00,1.00\n";
    let with_ids = "--counter-account world --column key=Id --column direction=";
    let mut guest = Guest::of(&all, 1);

    for (number, (first, is_advised)) in
        [(PLAIN, true), (with_ids, true), (with_ids, false)].into_iter().enumerate()
    {
        let account = format!("me{number}/EUR");
        guest.stamp(&format!("OPEN {account}"));
        let refusal = import_statement(&all, file, &account, &format!("{first} --column fee="));
        let (_, advice) =
            refusal.err.split_once("cancel the row with `").unwrap_or_else(|| panic!("{refusal:?}"));
        if is_advised {
            paste(advice.split('`').next().expect("a command")).with_code(0);
        } else {
            guest.stamp(&format!("CANCEL {account} KEY t1"));
        }
        guest.stamp(&format!("LIMIT {account} NONE"));

        for flags in [
            "--counter-account world --derive-keys=Id --column fee=Fee",
            "--counter-account bank --derive-keys --column debit=Amount --column fee=",
            "--counter-account world --derive-keys --allow-similar-rows --column fee=",
        ] {
            import_statement(&all, file, &account, &format!("{flags} --column direction=")).with_code(1);
            assert_eq!(balance(&all, &account), 0, "L14: {first}, then {flags}");
        }
    }
}

#[test]
fn a_pasted_cancellation_names_the_account_whatever_its_characters() {
    let all = Processes::builder().clusters(1).servers(1).patient().start();
    for account in ["می\u{200c}خواهم/EUR", "--me/EUR"] {
        Guest::of(&all, 1).stamp(&format!("OPEN {account}"));
        let file = format!("from,to,amount,date\n{account},world/EUR,5,2026-11-02\n");
        let refusal = import_text(&all, &file, &["--derive-keys"]);
        let (_, advice) =
            refusal.err.split_once("cancel the row with `").unwrap_or_else(|| panic!("{refusal:?}"));
        paste(advice.split('`').next().expect("a command")).with_code(0);

        Guest::of(&all, 1).stamp(&format!("LIMIT {account} NONE"));
        import_text(&all, &file, &["--derive-keys"]);
        assert_eq!(balance(&all, account), 0, "{account}");
    }
}

#[test]
fn a_swapped_date_is_another_day_if_the_file_shows_its_order() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    for rows in [["04/03/2026", "25/03/2026"], ["03/04/2026", "25/04/2026"]] {
        let file =
            format!("Date,Description,Amount\n{}", rows.map(|day| format!("{day},Gym,-9.00\n")).concat());
        import_statement(&all, &file, "me/EUR", PLAIN).with_code(0);
    }
    assert_eq!(balance(&all, "me/EUR"), -3600);
}

/// Each set of flags follows the first one, and the first one follows it.
#[cfg_attr(feature = "full", test)]
fn no_change_of_flags_books_a_row_again() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file = "Id,Day,Cleared,Time,Description,Note,Gross,Fee,Net\n\
                a7,03/04/2026,05/04/2026,10:15,Lunch,card,-1200,100,-1300\n\
                a8,03/04/2026,05/04/2026,11:40,Lunch,card,-1200,100,-1300\n\
                a9,06/04/2026,07/04/2026,09:00,Refund,wire,5000,200,4800\n";
    let first = "--counter-account world --column amount=Gross --column date=Day --day-first \
                 --column memo=Description --derive-keys --column direction= --ignore-column Gross \
                 --ignore-column Fee --ignore-column Net";
    let changes = [
        ("amount=Gross", "amount=Gross --column fee=Fee"),
        ("amount=Gross", "amount=Net"),
        ("amount=Gross", "debit=Gross"),
        ("amount=Gross", "debit=Net --decimal-mark ,"),
        ("date=Day", "date=Cleared"),
        ("date=Day --day-first", "date="),
        ("--day-first", "--month-first"),
        ("memo=Description", "memo=Note"),
        ("memo=Description", "memo="),
        ("world", "bank"),
        ("--derive-keys", "--derive-keys=Time"),
        ("--derive-keys", "--derive-keys=Cleared,Time"),
        ("--derive-keys", "--column key=Id"),
    ];

    for (number, (from, to)) in changes.into_iter().enumerate() {
        let other = first.replace(from, to);
        for (order, [earlier, later]) in [[first, &other], [&other, first]].into_iter().enumerate() {
            let [account, clean] = ["changed", "clean"].map(|name| format!("{name}{number}-{order}/EUR"));
            import_statement(&all, file, &clean, later).with_code(0);
            import_statement(&all, file, &account, earlier).with_code(0);

            let refusal = import_statement(&all, file, &account, later);
            let changes_only_keys = from == "--derive-keys";
            assert_eq!(
                refusal.code,
                Some(if changes_only_keys { 0 } else { 2 }),
                "{earlier}\n{later}\n{refusal:?}"
            );
            if !changes_only_keys {
                paste(&refusal.out).with_code(0);
            }
            import_statement(&all, file, &account, later).with_code(0);
            assert_eq!(balance(&all, &account), balance(&all, &clean), "{earlier}\n{later}");
        }
    }
}

#[test]
fn other_decimals_are_noticed_in_a_list_of_transfers() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let rows = (0..120).map(|n| format!("world/EUR,user{n}/EUR,25,2026-11-02\n"));
    let file = format!("from,to,amount,date\n{}", rows.collect::<String>());
    let flags = ["--derive-keys", "--open-missing", "0", "--keep-going"];
    import_text(&all, &file, &flags).with_code(0);

    for decimals in ["1", "6"] {
        let refusal =
            import_text(&all, &file, &[&flags[..], &["--decimals", decimals]].concat()).with_code(2);
        assert_eq!((refusal.out.lines().count(), balance(&all, "world/EUR")), (1, -3000));
    }
}

#[test]
fn another_column_of_receivers_is_noticed() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file = "from,to,agent,amount,date\nshop/EUR,ann/EUR,bob/EUR,25,2026-11-02\n";
    let flags = ["--derive-keys", "--open-missing", "none"];
    import_text(&all, file, &flags).with_code(0);

    let flags = [&flags[..], &["--column", "to=agent"]].concat();
    paste(&import_text(&all, file, &flags).with_code(2).out).with_code(0);
    import_text(&all, file, &flags).with_code(0);
    assert_eq!([balance(&all, "ann/EUR"), balance(&all, "bob/EUR")], [0, 25]);
}

#[test]
fn further_payments_of_the_same_day_need_their_flag_once() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file = |row: &str| format!("Date,Description,Amount\n2026-11-02,{row}\n");
    import_statement(&all, &file("Coffee,-3.50"), "me/EUR", PLAIN).with_code(0);
    import_statement(&all, &file("Coffee,-3.50"), "you/EUR", PLAIN).with_code(0);

    for row in ["Coffee,-4.00", "Tea,-3.50", "Tea,3.50"] {
        for (flag, code) in [("", 2), ("--allow-similar-rows", 0), ("--allow-similar-rows", 0), ("", 0)] {
            import_statement(&all, &file(row), "me/EUR", &format!("{PLAIN} {flag}")).with_code(code);
        }
    }
    assert_eq!([balance(&all, "me/EUR"), balance(&all, "you/EUR")], [-750, -350]);
}

#[test]
fn a_pending_row_that_was_booked_can_be_taken_back() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let file =
        "Date,Description,Amount,Status\n2026-11-02,Rent,-9.00,Completed\n2026-11-03,Hotel,-5.00,Pending\n";
    import_statement(&all, file, "me/EUR", &format!("{PLAIN} --book-rows Status=Pending")).with_code(0);

    let flags = format!("{PLAIN} --skip-rows Status=Pending");
    import_statement(&all, file, "me/EUR", &format!("{flags} --skip-similar-rows")).with_code(0);
    assert_eq!(balance(&all, "me/EUR"), -1400);
    correct(&all, file, "me/EUR", &flags);
    assert_eq!(balance(&all, "me/EUR"), -900);
}

#[test]
fn a_statement_with_long_ids_gets_flags_that_work() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let [one, two, three] = ["a", "b", "c"].map(|end| format!("{}{end}", "X7".repeat(117)));
    let file = |name: &str, ids: [&String; 2]| {
        let rows = ids.map(|id| format!("{id},2026-11-02,Coffee,-3.50\n"));
        format!("{name},Date,Description,Amount\n{}", rows.concat())
    };

    for name in ["TransactionId", "key"] {
        let account = format!("{name}/EUR");
        let asked = import_statement(&all, &file(name, [&one, &two]), &account, "--counter-account world");
        let asked = asked.with_code(2);
        let flags = match asked.err.split_once("and add them:") {
            Some((_, proposal)) => proposal.replace("''", ""),
            None => {
                format!("--column key= --derive-keys={}", advised(&asked, "--column key= --derive-keys="))
            }
        };
        for (ids, more) in [([&one, &two], ""), ([&two, &three], "--allow-similar-rows")] {
            import_statement(
                &all,
                &file(name, ids),
                &account,
                &format!("--counter-account world --column direction= {flags} {more}"),
            )
            .with_code(0);
        }
        assert_eq!(balance(&all, &account), -1050, "{flags}");
    }
}

#[test]
fn the_bank_may_be_named_after_a_request() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let client = |words: &str| run(&Vec::from_iter(format!("client {words}").split(' ')));
    let config = &all.path;

    client(&format!("open a/EUR --config {config}")).with_code(0);
    client(&format!("deposit a/EUR --config={config} 5 KEY one MEMO text")).with_code(0);
    client(&format!("transfer 1 2 3 key two --config {config}")).with_code(0);
    client(&format!("{config} deposit a/EUR 5 KEY --config MEMO text")).with_code(0);
    client(&format!("{config} deposit a/EUR 5 KEY three --config {config}")).with_code(2);
    assert_eq!([balance(&all, "a/EUR"), balance(&all, "1")], [10, 97]);
}

/// Does to a cell what a spreadsheet does, for the keys of the test.
fn resaved(cell: &str) -> String {
    match cell {
        "true" => "TRUE".into(),
        "MARCH1" | "3-1" => "01-Mar".into(),
        _ => cell.parse::<f64>().map_or(cell.into(), |number| number.to_string()),
    }
}

#[test]
fn an_export_pays_nothing_after_a_spreadsheet_has_saved_it() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let keys = ["2026.10", "1.50", "401237e2", "007", "17", "true", "MARCH1", "3-1", "order-1"];
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN a/EUR");
    for key in keys {
        guest.stamp(&format!("DEPOSIT a/EUR 1 KEY {key}"));
    }

    let exported = export(&all, &[]);
    let rows = exported.lines().map(|row| Vec::from_iter(row.split(',').map(resaved)).join(",") + "\n");
    let ran = import_text(&all, &rows.collect::<String>(), &[]).with_code(0);
    assert!(ran.out.contains("0 new") && balance(&all, "a/EUR") == keys.len() as i64, "{ran:?}");
}
