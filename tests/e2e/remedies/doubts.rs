//! A doubt about money ends an import before it sends anything, and its flags settle it (L14).

use std::ops::{Range, RangeInclusive};

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Amount, Request, Stamp};

use super::imports::{PLAIN, import_statement};
use super::{balance, paste};
use crate::import::{export, import_text, sorted_accounts};
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Ran, put};

fn start() -> Processes {
    Processes::builder().clusters(2).servers(1).patient().start()
}

/// Expects a refusal that changes nothing, and names each of `flags`.
#[track_caller]
fn assert_doubted(all: &Processes, flags: &[&str], import: impl Fn() -> Ran) -> Ran {
    let before = export(all, &["--json"]);
    let refusal = import().with_code(2);
    for flag in flags {
        assert!(refusal.err.contains(flag), "{flag} is not named: {refusal:?}");
    }
    assert_eq!(export(all, &["--json"]), before, "L14");
    refusal
}

#[test]
fn each_doubt_about_a_file_is_settled_either_way() {
    const SIGNED: &str = "--column direction=";
    const BY_POSITION: &str = "--column date=#1 --column debit=#3 --column credit=#4";
    let all = start();
    let cases = [
        ("Amount\n14.20\n-60.00\n", "", [(SIGNED, -4580), ("--column debit=Amount", 4580)]),
        (
            "Amount,\n80,\n+50,CR\n",
            "--column debit=Amount",
            [(SIGNED, -13_000), ("--column direction='#2'", -3000)],
        ),
        ("Amount,Type\n80,Sale\n5,Credit\n-9,Sale\n", "--column debit=Amount", [(SIGNED, -7600); 2]),
        ("Amount,Fee\n40.25,1.00\n", SIGNED, [("--column fee=Fee", 3925), ("--column fee=", 4025)]),
        ("Amount,Tax\n40.25,1.00\n", SIGNED, [("--column fee=Tax", 3925), ("--ignore-column Tax", 4025)]),
        (
            "Amount,Fee,Balance\n9,1,108\n2,0,110\n",
            SIGNED,
            [("--column fee=Fee", 1000), ("--column fee=", 1100)],
        ),
        (
            "Amount,Note\n9,\n-2,Declined\n",
            SIGNED,
            [("--skip-rows Note=Declined", 900), ("--book-rows Note=Declined", 700)],
        ),
        (
            "Amount,Status\n9,Returned\n",
            SIGNED,
            [("--skip-rows Status=Returned", 0), ("--book-rows Status=Returned", 900)],
        ),
        (
            "Amount,Status\n9,Posted\n2,\n",
            SIGNED,
            [("--skip-rows Status=''", 900), ("--book-rows Status=''", 1100)],
        ),
        (
            "Amount,Status,Balance\n-9,Failed,50\n5,Done,55\n1,Done,56\n",
            "",
            [("--skip-rows Status=Failed", 600), ("--book-rows Status=Failed", -300)],
        ),
        (
            "Amount,Balance\n9,9\n5,14\n-2,\n",
            "",
            [("--skip-rows Balance=''", 1400), ("--book-rows Balance=''", 1200)],
        ),
        (
            "Text,Amount\nTea,9\nTotal,9\n",
            SIGNED,
            [("--skip-rows Text=Total", 900), ("--book-rows Text=Total", 1800)],
        ),
        (
            "Text,Amount\nTea,9\nSum:,-2\n",
            SIGNED,
            [("--skip-rows Text=Sum:", 900), ("--book-rows Text=Sum:", 700)],
        ),
        (
            "Text,Amount,Balance\nOpening balance,50,50\nTea,-2,48\n",
            SIGNED,
            [("--skip-rows Text='Opening balance'", -200), ("--book-rows Text='Opening balance'", 4800)],
        ),
        (
            "Amount,pending\n9,false\n2,true\n",
            SIGNED,
            [("--skip-rows pending=true", 900), ("--book-rows pending=true", 1100)],
        ),
        (
            "Amount,Ccy\n9,EUR\n2,USD\n",
            "--column direction= --currency EUR",
            [("--skip-rows Ccy=USD", 900), ("--book-rows Ccy=USD", 1100)],
        ),
        ("Amount,Direction,Cleared\n40,debit,C\n", "", [("--ignore-column Cleared", -4000); 2]),
        (
            "Amount,Fee,Commission\n40,1,2\n",
            "--column direction= --column fee=Fee",
            [("--ignore-column Commission", 3900); 2],
        ),
        ("Amount,Text\n1,\"Tea\n2,Nails of 5\"\n", SIGNED, [("--allow-line-breaks", 100); 2]),
        (
            "2026-11-02,Fare,,40\n2026-11-03,Fuel,12,\n",
            BY_POSITION,
            [("--no-header", 2800), ("--header", -1200)],
        ),
    ];

    for (number, (file, flags, remedies)) in cases.into_iter().enumerate() {
        for (way, (remedy, expected)) in remedies.into_iter().enumerate() {
            let account = format!("me{number}-{way}/EUR");
            let flags = format!("--counter-account world --derive-keys {flags}");
            Guest::of(&all, 1).stamp(&format!("OPEN {account} LIMIT NONE"));
            assert_doubted(&all, &[remedy], || import_statement(&all, file, &account, &flags));
            import_statement(&all, file, &account, &format!("{flags} --dry-run")).with_code(2);

            let import = format!("bank import --config {} {}", all.path, put(all.dir.path(), "file", file));
            let settled = paste(&format!("{import} --decimals 2 --statement-of {account} {flags} {remedy}"));
            assert!(!settled.with_code(0).err.contains("warning"));
            assert_eq!(balance(&all, &account), expected, "{file}{remedy}");
        }
    }
}

#[test]
fn accounts_get_their_states_or_are_refused() {
    let file = "account,balance,limit,state\nann/EUR,0,0,frozen-out\nben/EUR,0,0,Closed\ncy/EUR,0,0,open\n";
    for (remedy, states) in [("state=state", ["frozen-out", "closed"]), ("state=", ["open"; 2])] {
        let all = start();
        assert_doubted(&all, &[remedy], || import_text(&all, file, &["--accounts"]));
        let balances = "account,Opening balance\nann/EUR,500\n";
        assert_doubted(&all, &["--ignore-column"], || import_text(&all, balances, &["--accounts"]));

        for _ in 0..2 {
            import_text(&all, file, &["--accounts", "--column", remedy]).with_code(0);
            let [ann, ben] = states;
            assert_eq!(
                sorted_accounts(&all),
                [&format!("ann/EUR,0,0,{ann}"), &format!("ben/EUR,0,0,{ben}"), "cy/EUR,0,0,open"]
            );
        }
    }
}

#[test]
fn a_key_with_other_fields_is_refused_before_any_row_is_sent() {
    let all = start();
    let header = "key,account,from,to,amount,date,memo,ref\n";
    let changes = [
        ("10-01", "11-01"),
        ("2026-10-01", ""),
        ("Май", "Июнь"),
        ("Май", ""),
        ("r1", "r2"),
        (",50,", ",51,"),
    ];
    for (number, (from, to)) in changes.into_iter().enumerate() {
        for (way, (remedy, paid)) in
            [("--skip-similar-rows", 0), ("--column key= --derive-keys=key", 50)].into_iter().enumerate()
        {
            let account = format!("me{number}-{way}/EUR");
            let row = format!("1,,world/EUR,{account},50,2026-10-01,Май,r1\n");
            import_text(&all, &format!("{header}{row}"), &["--open-missing", "0"]).with_code(0);

            let later = format!("{header}0,,world/EUR,{account},7,2026-09-01,,\n{}", row.replace(from, to));
            let refusal =
                assert_doubted(&all, &["line 3: its key was used"], || import_text(&all, &later, &[]));
            if from == ",50," && way == 0 {
                import_text(&all, &later, &[remedy]).with_code(2);
                continue;
            }

            assert!(refusal.err.contains(remedy), "{refusal:?}");
            let mut flags = Vec::from_iter(remedy.split(' '));
            if import_text(&all, &later, &flags).code != Some(0) {
                flags.push("--allow-similar-rows");
            }
            import_text(&all, &later, &flags).with_code(0);
            assert_eq!(balance(&all, &account), 57 + paid + i64::from(to == ",51,"), "{from}: {remedy}");
        }
    }

    let order = format!("{header}k,a/EUR,a/EUR,b/EUR,5,,,\n");
    import_text(&all, &order, &["--open-missing", "none"]).with_code(0);
    assert_doubted(&all, &[], || import_text(&all, &format!("{order}k,a/EUR,a/EUR,b/EUR,1,,,\n"), &[]));
}

#[test]
fn derived_keys_do_not_pay_a_row_that_its_id_has_paid() {
    let all = start();
    Guest::of(&all, 1).stamp("OPEN a/EUR");
    Guest::of(&all, 1).stamp("DEPOSIT a/EUR 5 KEY k");
    let file = "key,from,to,amount\nk,world/EUR,a/EUR,5\n";
    let flags = ["--column", "key=", "--derive-keys=key"];
    assert_doubted(&all, &["--skip-similar-rows"], || import_text(&all, file, &flags));
}

#[test]
fn an_export_does_not_pass_for_an_entry_with_other_fields() {
    let [original, copy] = [(); 2].map(|()| start());
    for (all, memo) in [(&original, "May"), (&copy, "June")] {
        Guest::of(all, 1).stamp("OPEN a/EUR");
        Guest::of(all, 1).stamp(&format!("DEPOSIT a/EUR 5 KEY rent MEMO {memo}"));
    }
    for flags in [&["--json"][..], &[]] {
        let file = export(&original, flags);
        assert_doubted(&copy, &["another memo", "--skip-similar-rows"], || import_text(&copy, &file, &[]));
        import_text(&copy, &file, &["--skip-similar-rows"]).with_code(0);
        assert_eq!(balance(&copy, "a/EUR"), 5);
    }
}

#[test]
fn a_day_that_does_not_add_up_shows_its_rows_and_its_entries() {
    let all = start();
    let file = |rows: &[&str]| format!("Date,Description,Amount\n{}\n", rows.join("\n"));
    let first = file(&["2026-11-02,Wage,90", "2026-11-20,CARD 4711,-3"]);
    let second = file(&["2026-11-20,Bakery,-3", "2026-11-21,Bus,-2"]);

    for (remedy, expected) in [("--skip-similar-rows", 8500), ("--allow-similar-rows", 8200)] {
        let account = format!("{}/EUR", &remedy[2..6]);
        import_statement(&all, &first, &account, PLAIN).with_code(0);
        let shown = [remedy, "new: line 2, 300 minor units", "on 2026-11-20 for \"CARD 4711\""];
        let refusal = assert_doubted(&all, &shown, || import_statement(&all, &second, &account, PLAIN));
        assert!(refusal.out.is_empty() && !refusal.err.contains("reverse"), "{refusal:?}");

        for _ in 0..2 {
            import_statement(&all, &second, &account, &format!("{PLAIN} {remedy}")).with_code(0);
            assert_eq!(balance(&all, &account), expected);
        }
    }
}

#[test]
fn a_row_whose_date_has_changed_is_not_paid_again() {
    let all = start();
    let file = |day: &str| {
        format!("Date,Description,Amount\n2026-11-01,Wage,90\n2026-11-{day},Shop,-3\n2026-11-09,Bus,-2\n")
    };

    for (remedy, day, expected) in [("--skip-similar-rows", "06", 8500), ("--allow-similar-rows", "02", 8200)]
    {
        let account = format!("{}/EUR", &remedy[2..6]);
        import_statement(&all, &file("04"), &account, PLAIN).with_code(0);
        let shown = [remedy, "new: line 3, 300 minor units", "on 2026-11-04"];
        assert_doubted(&all, &shown, || import_statement(&all, &file(day), &account, PLAIN));

        for _ in 0..2 {
            import_statement(&all, &file(day), &account, &format!("{PLAIN} {remedy}")).with_code(0);
            assert_eq!(balance(&all, &account), expected);
        }
    }
}

#[test]
fn a_key_that_a_spreadsheet_has_changed_does_not_pay_again() {
    let all = start();
    let spellings =
        [("2026.10", "2026.1"), ("007", "7"), ("7", "007"), (&format!("{:040}", 121), "121"), ("00", "0")];
    for (number, (first, second)) in spellings.into_iter().enumerate() {
        let account = format!("a{number}/EUR");
        let import = |keys: &[&str], flags: &[&str]| {
            let rows: String = keys.iter().map(|key| format!("{key},world/EUR,{account},5\n")).collect();
            import_text(
                &all,
                &format!("key,from,to,amount\n{rows}"),
                &[&["--open-missing", "0"], flags].concat(),
            )
        };
        import(&[first], &[]).with_code(0);
        assert_doubted(&all, &[&format!("{first:?}"), "--skip-similar-rows", "--allow-similar-rows"], || {
            import(&[second], &[])
        });
        import(&[second], &["--skip-similar-rows"]).with_code(0);
        assert_eq!(balance(&all, &account), 5);

        for keys in [&[second, first][..], &[first, second], &[second], &[first]] {
            import(keys, &[]).with_code(0);
            assert_eq!(balance(&all, &account), 10, "{keys:?}");
        }
    }
}

#[test]
fn a_changed_key_is_noticed_after_an_undo_and_a_refund_and_by_an_undo() {
    let all = start();
    for (number, (first, second)) in [("3.10", "3.1"), ("0031", "31"), ("31", "0031")].into_iter().enumerate()
    {
        let account = format!("a{number}/EUR");
        let import = |key: &str, flags: &[&str]| {
            let rows = format!("{key},world/EUR,{account},5\n100,world/EUR,{account},1\n");
            import_text(&all, &format!("key,from,to,amount\n{rows}"), flags)
        };
        for flags in [&["--open-missing", "0"][..], &["--undo"], &[], &["--undo"], &[]] {
            import(first, flags).with_code(0);
        }
        let booked = format!("{first}~3");
        assert_doubted(&all, &[&booked, "--skip-similar-rows"], || import(second, &[]));
        assert_doubted(&all, &["may be booked as"], || import(second, &["--undo"]));

        let bank = Bank::connect(&all.path).expect("a bank");
        let paid = bank.lookup_key(&account.parse().expect("a name"), &booked).expect("its entries");
        assert!(Guest::of(&all, 1).ask(&format!("REVERSE {}", paid[0].stamp)).parse::<Stamp>().is_ok());
        assert_doubted(&all, &[&booked], || import(second, &[]));
        import(second, &["--skip-similar-rows"]).with_code(0);
        assert_eq!(balance(&all, &account), 1, "L14: the refund of {first} stays");
    }
}

#[test]
fn a_long_file_whose_ids_have_lost_their_zeros_pays_only_its_new_rows() {
    let all = start();
    for (number, booked) in [1..=1, 1200..=1200, 600..=602, 1..=1000].into_iter().enumerate() {
        let account = format!("a{number}/EUR");
        let import = |ids: RangeInclusive<usize>, width: usize, flags: &[&str]| {
            let rows: String = ids.map(|id| format!("{id:0width$},world/EUR,{account},1\n")).collect();
            import_text(
                &all,
                &format!("key,from,to,amount\n{rows}"),
                &[&["--open-missing", "0"], flags].concat(),
            )
        };
        import(booked.clone(), 6, &[]).with_code(0);
        let refusal = import(1..=1200, 1, &[]).with_code(2);
        assert!(refusal.err.contains(&format!("\"{:06}\"", booked.start())), "L14: {refusal:?}");

        import(1..=1200, 1, &["--skip-similar-rows"]).with_code(0);
        assert_eq!(balance(&all, &account), 1200, "L14: {booked:?}");
    }
}

#[test]
fn rows_without_dates_are_compared_by_their_amounts() {
    let all = start();
    let import = |row: &str| {
        import_text(&all, &format!("from,to,amount,memo\n{row}\n"), &["--derive-keys", "--open-missing=none"])
    };
    import("a/EUR,b/EUR,20,May").with_code(0);
    import("a/EUR,b/EUR,2000,May").with_code(0);
    assert_doubted(&all, &["--allow-similar-rows"], || import("a/EUR,b/EUR,20,Rent for May"));
}

/// The months meet within a day, on which each has the same coffee.
#[test]
fn monthly_statements_with_ids_or_balances_need_no_further_flag() {
    let all = start();
    let rows = [
        ("10-02", 9000),
        ("10-31", -300),
        ("10-31", -300),
        ("11-04", -700),
        ("11-30", 50),
        ("11-30", -20),
        ("12-01", -5),
    ];
    let file = |column: &str, range: Range<usize>, is_newest_first: bool| {
        let line = |index: usize| {
            let balance: i64 = rows[..=index].iter().map(|row| row.1).sum();
            let cell = if column == "Balance" { balance.to_string() } else { format!("t{index}") };
            format!("2026-{},Shop,{},{cell}\n", rows[index].0, rows[index].1)
        };
        let mut lines = Vec::from_iter(range.map(line));
        if is_newest_first {
            lines.reverse();
        }
        format!("Date,Description,Amount,{column}\n{}", lines.concat())
    };

    for (number, (column, keys)) in
        [("Balance", "--derive-keys"), ("Id", "--column key=Id --column direction=")].into_iter().enumerate()
    {
        for (way, months) in [[0..2, 2..5, 5..7], [0..3, 1..6, 4..7]].into_iter().enumerate() {
            for is_newest_first in [false, true] {
                let account = format!("me{number}-{way}-{is_newest_first}/EUR");
                for month in months.clone() {
                    let flags = format!("--counter-account world --column memo=Description {keys}");
                    import_statement(&all, &file(column, month, is_newest_first), &account, &flags)
                        .with_code(0);
                }
                assert_eq!(balance(&all, &account), 772_500, "{account}");
            }
        }
    }

    // Without a proof, the second coffee is not taken for the first.
    import_statement(&all, &file("Order", 0..2, false), "you/EUR", PLAIN).with_code(0);
    assert_doubted(&all, &["--allow-similar-rows"], || {
        import_statement(&all, &file("Order", 2..4, false), "you/EUR", PLAIN)
    });
}

#[test]
fn balances_do_not_prove_rows_that_add_up_to_nothing() {
    let all = start();
    // The balances of only two such rows would fit in either order, and so would prove nothing.
    let file = |word: &str| {
        format!(
            "Date,Description,Amount,Balance\n2026-11-02,{word},-12,-12\n2026-11-02,Funding {word},5,-7\n\
             2026-11-02,Rest of {word},7,0\n"
        )
    };
    import_statement(&all, &file("pending purchase"), "me/EUR", PLAIN).with_code(0);
    assert_doubted(&all, &["--skip-similar-rows"], || {
        import_statement(&all, &file("books"), "me/EUR", PLAIN)
    });
}

#[test]
fn rows_that_differ_in_an_ignored_column_are_not_taken_for_each_other() {
    let all = start();
    let file = |card| {
        format!("Date,Description,Amount,Card\n2026-11-02,Metro,-2,{card}\n2026-11-03,Metro,-2,{card}\n")
    };
    import_statement(&all, &file("ann"), "me/EUR", PLAIN).with_code(0);
    assert_doubted(&all, &["--allow-similar-rows"], || import_statement(&all, &file("ben"), "me/EUR", PLAIN));
    import_statement(&all, &file("ben"), "me/EUR", &format!("{PLAIN} --allow-similar-rows")).with_code(0);
    assert_eq!(balance(&all, "me/EUR"), -800, "L14");
}

#[test]
fn a_booked_row_that_a_later_download_cancels_does_not_stay_unnoticed() {
    let all = start();
    let file =
        |state| format!("Id,Date,Amount,Status\nb,2026-11-20,-20,{state}\nc,2026-11-21,-5,Completed\n");
    for (number, keys) in ["--column key=Id", "--derive-keys"].into_iter().enumerate() {
        let account = format!("me{number}/EUR");
        let flags =
            format!("--counter-account world --column direction= --skip-rows Status=Cancelled {keys}");
        let first = file("Completed").replace("c,2026-11-21,-5,Completed\n", "");
        import_statement(&all, &first, &account, &flags).with_code(0);

        let import = || import_statement(&all, &file("Cancelled"), &account, &flags);
        let refusal = assert_doubted(&all, &["line 2: this row is left out", "--skip-similar-rows"], import);
        paste(refusal.err.split('`').nth(1).expect("a command")).with_code(0);
        import().with_code(0);
        assert_eq!(balance(&all, &account), -500, "{keys}");

        // The refunded row is no step, and must not pass for the new one.
        let later = format!("{first}d,2026-11-22,-1,Done\n");
        import_statement(&all, &later, &account, &format!("{flags} --skip-rows Id=b")).with_code(0);
        assert_eq!(balance(&all, &account), -600, "{keys}");
    }
}

#[test]
fn the_payments_of_customers_are_no_earlier_import() {
    let all = start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    for account in ["shop/EUR", "ann/EUR"] {
        Guest::of(&all, 1).stamp(&format!("OPEN {account} LIMIT NONE"));
    }
    let [shop, ann] = ["shop/EUR", "ann/EUR"].map(|name| name.parse().expect("a name"));
    let sale =
        Request::transfer("sale", &ann, &shop, Amount(4000)).date("2026-11-02".parse().expect("a date"));
    bank.execute(sale).expect("it pays");

    import_statement(&all, "Date,Description,Amount\n2026-11-02,Sale,40\n", "shop/EUR", PLAIN).with_code(0);
    assert_eq!(balance(&all, "shop/EUR"), 8000);
}
