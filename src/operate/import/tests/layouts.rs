//! CSV files of other programs, and the flags for them.

use super::*;

pub(super) fn parsed<T: std::str::FromStr<Err = String>>(values: &[&str]) -> Vec<T> {
    values.iter().map(|value| value.parse().expect("a value of a flag")).collect()
}

pub(super) fn statement() -> CsvLayout {
    CsvLayout {
        decimals: parsed(&["2"]),
        counter_account: Some("world".into()),
        statement_of: Some("me/EUR".into()),
        key_columns: Some(Vec::new()),
        ..CsvLayout::default()
    }
}

fn transfers(file: &str, layout: &CsvLayout) -> Vec<String> {
    let transfers = requests_of(&valid(file, layout)).into_iter().flat_map(|request| request.transfers);
    transfers.map(|transfer| format!("{} {} {}", transfer.from, transfer.to, transfer.amount)).collect()
}

fn keys(file: &str, layout: &CsvLayout) -> Vec<String> {
    requests_of(&valid(file, layout))
        .into_iter()
        .filter_map(|request| request.key)
        .map(String::from)
        .collect()
}

#[test]
fn each_currency_has_its_decimals() {
    let file = "key,from,to,amount,currency\nk,world,a,7.5,eur\nl,a/JPY,b,700,JPY\n";
    let layout = |decimals| CsvLayout { decimals: parsed(decimals), ..CsvLayout::default() };
    assert_eq!(transfers(file, &layout(&["2", "JPY=0"])), ["world/EUR a/EUR 750", "a/JPY b/JPY 700"]);
    assert_starts(&error(file, &layout(&["EUR=2"])), "line 3: --decimals does not cover JPY");
    assert_starts(
        &error(file.replace("a/JPY", "a/USD"), &layout(&["2"])),
        "line 3: in the column from, a/USD is not",
    );
    assert_starts(
        &error(file, &CsvLayout { currency: Some("EUR".into()), ..layout(&["2"]) }),
        "line 3: the currency \"JPY\" contradicts",
    );
    assert!(layout(&["2", "3"]).check().is_err());
}

#[test]
fn columns_go_by_other_names() {
    let file = "Ref,Account,Account,Sum,Date\nk,a,b,5,soon\nl,a,a,5,\nm,a,b,0,\n";
    let layout = |from| CsvLayout {
        renamed: parsed(&["key=REF", from, "to=Account#2", "amount=Sum", "date="]),
        currency: Some("E".into()),
        skips_no_ops: true,
        ..CsvLayout::default()
    };
    assert_eq!(transfers(file, &layout("from=Account#1")), ["a/E b/E 5"]);
    assert_starts(&error(file, &layout("from=Account")), "line 1: two columns are called Account");
    assert_starts(&error(file, &layout("from=Payer")), "line 1: the header lacks Payer");
    assert_starts(
        &error(format!("j,a,b,1,\n{file}"), &layout("from=Account#1")),
        "line 1: this row is above",
    );
    assert!(layout("debit=Sum").check().is_err());
}

#[test]
fn one_sided_rows_have_one_direction_or_are_refused() {
    for file in [
        "amount\n12\n-3.50\n",
        "Balance:;8,50\n\nDate;Amount\n30.11.2026;12,00 €\n1.12.2026;3,50-\n",
        "debit,credit\n,12\n3.50,0.00\n",
        "debit,credit\n-,12\n-3.50,\n",
        "debit\n-12\n3.50\n",
        "amount,direction\n12,CR\n3.50,Debit\n",
        "debit,direction\n12,CR\n3.50,DR\n",
    ] {
        assert_eq!(
            transfers(file, &statement()),
            ["world/EUR me/EUR 1200", "me/EUR world/EUR 350"],
            "{file}"
        );
    }
    for (file, start) in [
        ("debit,credit\n1,2\n", "line 2: the row has both"),
        ("debit,credit\n1,\n-1,\n", "line 3: the minus sign"),
        ("amount,direction\n-1,credit\n", "line 2: the minus sign"),
        ("amount,direction\n1,fee\n", "line 2: the direction \"fee\" is unknown"),
        ("date,amount\n2026-11-30,1\n,1\n", "line 3: the column date is empty"),
        ("amount,memo,other\n2, \" \n3, \" \n", "line 2: a quote that stands alone"),
        ("amount,memo\n1,500.00,\n", "line 2: the amount \"1\" may be the start of 1,500.00"),
        ("amount,memo\n1,Rent\n2,\"\n3,\"\n", "line 3: a quote that stands alone"),
        ("memo,amount\nRent,1\n\",2\n\",3\n", "line 3: a quote that stands alone"),
        ("account,amount\nyou/EUR,1\n", "line 1: the file names the account"),
        ("key,amount\nk,1\n", "line 1: the file has keys"),
    ] {
        assert_starts(&error(file, &statement()), start);
    }
}

#[test]
fn a_row_has_the_same_derived_key_in_every_file_and_release() {
    let first =
        "date,amount,memo\n2026-11-01,-3.20,Café 7\n2026-11-02,-3.20,Café 7\n2026-11-02,-3.20,Café 7\n";
    let expected = ["r8lNEgctT-kKLhDDiZ2EL:1", "r8lNEgctT-kKLhDDiZ2EL:2"];
    assert_eq!(keys(first, &statement())[1..], expected);
    let second = "Row;Memo;Amount;Date\n1;Tea;-3,2;2 Nov 2026\n2;Cafe\u{301}\u{a0}7;-3,2;2 Nov 2026\n3;CAFÉ  7;-3,2;2 Nov 2026\n";
    assert_eq!(keys(second, &statement())[1..], expected);
    assert_starts(
        &error(first.repeat(2), &statement()),
        "line 6: this row equals line 2, and the header in line 5",
    );

    let by_step = CsvLayout { key_columns: Some(vec!["step".into()]), ..statement() };
    assert_ne!(keys("step,amount\n1,5\n", &by_step), keys("step,amount\n2,5\n", &by_step));
}

#[test]
fn legs_that_are_passed_over_leave_no_gap() {
    let rows = [0, 5, 0, 7].iter().zip(1..).map(|(amount, leg)| format!("k,a/E,a/E,b/E,{amount},{leg}\n"));
    let file = format!("key,account,from,to,amount,leg\n{}", rows.collect::<String>());
    assert_eq!(
        transfers(&file, &CsvLayout { skips_no_ops: true, ..CsvLayout::default() }),
        ["a/E b/E 5", "a/E b/E 7"]
    );
}
