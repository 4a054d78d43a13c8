//! Whole files, from their bytes to the requests that are sent.

mod journals;
mod layouts;
mod statements;

use proptest::prelude::*;

use super::dry_run::{TRANSFERS_HEADER, rows_of};
use super::plan::FileKind;
use super::*;
use crate::client::{Error, Executed};
use crate::ledger::{Account, Amount, Cause, Request, Stamp};

const SAMPLE: &str = include_str!("../../../../data/import/transfers.csv");

fn planned(file: impl AsRef<[u8]>, layout: &CsvLayout) -> Result<ImportPlan, Mistakes> {
    plan_of(&InputFile::copy(file.as_ref())?, layout, None)
}

fn valid(file: impl AsRef<[u8]>, layout: &CsvLayout) -> ImportPlan {
    planned(file, layout).unwrap_or_else(|e| panic!("{e}"))
}

fn error(file: impl AsRef<[u8]>, layout: &CsvLayout) -> String {
    planned(file, layout).map(|plan| requests_of(&plan)).expect_err("a mistake").to_string()
}

fn requests_of(plan: &ImportPlan) -> Vec<Request> {
    let mut steps = plan.steps().expect("a copy");
    std::iter::from_fn(|| steps.read().expect("a copy")).map(|step| step.request).collect()
}

fn layout_of(contents: FileKind) -> CsvLayout {
    CsvLayout { lists_accounts: contents == FileKind::Accounts, ..CsvLayout::default() }
}

fn requests(file: impl AsRef<[u8]>, contents: FileKind) -> Vec<Request> {
    requests_of(&valid(file, &layout_of(contents)))
}

fn assert_refused(file: impl AsRef<[u8]>, contents: FileKind, start: &str) {
    assert_starts(&error(file, &layout_of(contents)), start);
}

#[track_caller]
fn assert_starts(message: &str, start: &str) {
    assert!(message.starts_with(start), "{message}");
}

fn args(keeps_going: bool) -> ImportArgs {
    ImportArgs { config: "mybank/cluster.toml".into(), keeps_going, ..ImportArgs::default() }
}

fn account(name: &str) -> Account {
    name.parse().expect("a name")
}

#[test]
fn huge_rows_and_lines_get_short_messages() {
    let wide = format!("{}x\n", ",".repeat(2000));
    let long = "x".repeat(100_000);
    for (file, start) in [
        (wide.clone() + SAMPLE.lines().last().expect("a row"), "line 1: the row has more than 1024 cells"),
        (format!("from,to,amount,key\n{wide}"), "line 2: the row has more than 1024 cells"),
        (format!("{}\n", "x".repeat(2 << 20)), "line 1: the row does not end within"),
        (format!("{{\"memo\":\"{}\"}}\n{{}}", "x".repeat(3 << 20)), "line 1: the line does not end within"),
        (format!("{{\"forced\":\"{long}\"}}"), "line 1: this is not a complete entry"),
        (format!("{long},{long}\n1,2\n"), ""),
    ] {
        let message = error(file, &CsvLayout::default());
        assert!(message.starts_with(start) && message.len() < 5000, "{message:.300}");
    }
}

#[test]
fn adjacent_rows_of_one_account_and_key_are_one_transaction() {
    let [bob, shop, fees] = ["bob/EUR", "shop/EUR", "fees/EUR"].map(account);
    let order =
        Request::transfer("order-17", &bob, &shop, Amount(12990)).and_transfer(&bob, &fees, Amount(35));
    let all = requests(SAMPLE, FileKind::Transfers);
    assert_eq!(
        (all.len(), &all[2]),
        (5, &order.memo("Café table").date("2026-11-14".parse().expect("a date")))
    );

    let file = "account,key,from,to,amount,memo\nb/E,k,a/E,b/E,1,\nb/E,k,b/E,c/E,2,m\na/E,k,a/E,b/E,3,\n";
    let rows: Vec<String> =
        requests(file, FileKind::Transfers).iter().map(|request| rows_of(request, 0)).collect();
    assert_eq!(rows, ["k,a/E,b/E,1,b/E,,m\nk,b/E,c/E,2,b/E,,m\n", "k,a/E,b/E,3,a/E,,\n"]);
}

#[test]
fn a_row_that_was_pasted_twice_is_a_repetition() {
    let file = b"key,from,to,amount\nk,a/E,b/E,1\nk,a/E,b/E,1\nk,b/E,a/E,2\n";
    assert!(requests(file, FileKind::Transfers).iter().all(|request| request.transfers().len() == 1));
    let plan = valid(file, &CsvLayout::default());
    assert_eq!((plan.total(), requests_of(&plan).len()), (2, 2));
    assert_starts(&plan.notes[0], "line 3 repeats line 2");
}

#[test]
fn equal_rows_of_one_transaction_need_a_flag() {
    let file = "key,account,from,to,amount\nk,a/E,a/E,b/E,7\nk,a/E,a/E,c/E,1\nk,a/E,a/E,b/E,7\n";
    assert_refused(file, FileKind::Transfers, "line 4: this row equals line 2");
    let plan = valid(file, &CsvLayout { allows_equal_rows: true, ..CsvLayout::default() });
    assert_eq!(requests_of(&plan)[0].transfers().len(), 3);
}

#[test]
fn overlapping_exports_never_pay_twice() {
    let old = "stamp,time,type,account,key,from,to,amount,date,memo,user";
    let rows = |legs: [&str; 3]| {
        [5, 5, 6]
            .iter()
            .zip(legs)
            .map(|(amount, leg)| format!("s,t,transfer,a/E,k,a/E,b/E,{amount},,,{leg}\n"))
            .collect::<Vec<_>>()
            .concat()
    };
    let numbered = rows([",1", ",2", ",3"]);
    let old_export = format!("{old}\n{}", rows([""; 3]));
    let export = format!("{old},leg\n{numbered}");
    for file in [
        export.repeat(2),
        format!("{old_export}{numbered}"),
        format!("{old_export}{export}"),
        old_export.clone(),
    ] {
        let legs: Vec<usize> =
            requests(&file, FileKind::Transfers).iter().map(|request| request.transfers().len()).collect();
        assert_eq!(legs, [3], "{file}");
    }
    assert_refused(old_export.repeat(2), FileKind::Transfers, "line 3: this row equals line 2");
    assert_refused(
        export.replace(",3\n", ",4\n"),
        FileKind::Transfers,
        "line 4: the leg \"4\" appears where leg 3",
    );
    assert_refused(
        export.replace(",3\n", ",2\n"),
        FileKind::Transfers,
        "line 4: the leg \"2\" is already used by a different transfer",
    );
}

#[test]
fn exports_with_and_without_request_keys_can_be_joined() {
    let row = |key: &str, end: &str| format!("s,t,post,a/E,{key},a/E,b/E,5,,,,1,order{end}\n");
    let request_keys = |file: &str, layout: &CsvLayout| -> Vec<String> {
        requests_of(&valid(file, layout)).iter().map(|request| request.labels.request_key().into()).collect()
    };
    let plain = CsvLayout::default();
    let ignoring = CsvLayout { renamed: layouts::parsed(&["request_key="]), ..CsvLayout::default() };
    for added in ["", ",leg,ref", ",leg,ref,request_key"] {
        let header = format!("stamp,time,type,account,key,from,to,amount,date,memo,user{added}\n");
        let old = header + &row("j", "") + &row("k", "");
        assert_eq!(request_keys(&old, &plain), ["", ""]);
        let joined = old + &row("k", ",x") + &row("j", ",y") + &row("l", ",z");
        assert_eq!(request_keys(&joined, &plain), ["", "x", "z"]);
        assert_eq!(request_keys(&joined, &ignoring), ["", "", ""]);
        for (last, start) in [
            (row("l", ",other"), "line 7: the request_key \"other\" differs"),
            (row("j", ",other"), "line 7: line 2 uses this key"),
            (row("m", ",1.2E+15"), "line 7: the request_key \"1.2E+15\" looks as if"),
        ] {
            assert_starts(&error(format!("{joined}{last}"), &plain), start);
        }
    }
    assert_eq!(request_keys("key,from,to,amount,request_key\nk,a/E,b/E,1,x\n", &plain), [""]);
}

#[test]
fn all_mistakes_are_named_in_the_order_of_their_lines() {
    let file = format!(
        "key,from,to,amount\nk,a/E,b/E,1\nk,a/E,b/E,2\nl,a/E,b/E,1,x\n{}",
        "m,a/E,a/E,1\n".repeat(11)
    );
    let message = error(file, &CsvLayout::default());
    let places: Vec<&str> = message.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(places[..10], (3..13).map(|line| format!("line {line}")).collect::<Vec<_>>());
    assert_eq!(places[10..], ["and 3 more lines"]);
}

#[test]
fn round_amounts_are_pointed_out() {
    let plan = valid("key,from,to,amount\nk,a/E,b/E,40.0\n", &CsvLayout::default());
    assert_starts(&plan.notes[0], "line 2: numbers such as 40.0 are read as minor units");
}

#[test]
fn the_way_of_saving_changes_nothing() {
    let utf16 =
        |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let separated = |by| SAMPLE.replace(", ", "\0").replace(',', by).replace('\0', ", ");
    let (header, rows) = SAMPLE.split_once('\n').expect("a header");
    let texts = [
        format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n")),
        SAMPLE.trim_end().replace('\n', "\r"),
        format!("sep=;\n\"Books\" of alice/EUR\n;;\n{};;;\n", separated(" ; ")),
        separated("|"),
        format!("```csv\n{}\n \n{rows}```", header.to_uppercase()),
        SAMPLE.replace("loan-1", &format!("\u{feff}{header}\nloan-1")),
        SAMPLE.replace('\n', ",\n").replacen(",\n", ",Balance\n", 1),
        SAMPLE
            .replace("2026-11-20,", "20/11/2026")
            .replace("2026-11-02", "02/11/2026")
            .replace("250000", "250 000"),
    ];
    let encoded = [
        utf16(&format!("\u{feff}{}", separated("\t")), u16::to_le_bytes),
        utf16(&format!("\u{feff}{SAMPLE}"), u16::to_be_bytes),
        SAMPLE.chars().map(|c| c as u8).collect(),
    ];
    let expected = requests(SAMPLE, FileKind::Transfers);
    for file in texts.map(String::into_bytes).into_iter().chain(encoded) {
        assert_eq!(requests(&file, FileKind::Transfers), expected, "{}", String::from_utf8_lossy(&file));
    }
}

#[test]
fn characters_survive_the_ends_of_buffers() {
    let copy_of = |bytes: Vec<u8>| {
        let source = InputFile::copy(&bytes[..]).expect("a copy");
        std::io::read_to_string(source.bytes().expect("a copy")).expect("UTF-8")
    };
    let text = "a€𝄞𝄞".repeat(source::BUFFER_BYTES / 4);
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(copy_of(text.clone().into_bytes()) == text && copy_of(utf16) == text);

    let ascii = "a".repeat(2 * source::BUFFER_BYTES);
    assert!(copy_of([ascii.as_bytes(), b"\xe9"].concat()) == ascii + "é");
}

#[cfg_attr(feature = "full", test)]
fn a_wrong_separator_does_not_spoil_the_search_for_the_header() {
    let rows = ["l", "m"].map(|key| format!("{key},a/E,b/E,1,,{}\n", "x".repeat(600_000))).concat();
    let file = format!("key,from,to,amount,memo,other\nk,a/E,b/E,1,\"a;\",\n{rows}");
    assert_eq!(requests(file, FileKind::Transfers).len(), 3);
}

#[test]
fn a_mistake_in_a_row_names_its_line() {
    for (rows, said) in [
        (",a/E,b/E,1,,,\n", "line 3: the column key is empty"),
        ("Total,,,1,,,\n", "line 3: the column from is empty"),
        ("k,a/E,,1,,,\n", "line 3: the column to is empty"),
        ("k,17,b/E,1,,,\n", "line 3: in the column from, \"17\" has no currency"),
        ("k,a/E,b/F,1,,,\n", "line 3: a/E and b/F have different currencies"),
        ("k,a/E,b/E,0,,,\n", "line 3: the amount must be at least 1"),
        ("k,a/E,b/E,1.500,,,\n", "line 3: the amount \"1.500\" may have decimals"),
        ("k,a/E,b/E,1,500,,,\n", "line 3: the amount \"1\" may be the start of 1,500"),
        ("k,a/E,b/E,1,a,b,,c\n", "line 3: the header has 7 cells, and this row 8; put"),
        ("k,a/E,b/E,12", "line 3: the header has 7 cells, and this row 4; the file may be cut"),
        ("k,a/E,b/E,1,,03/04/2026,\n", "line 3: the date \"03/04/2026\" may begin with"),
        ("1.2E+15,a/E,b/E,1,,,\n", "line 3: the key \"1.2E+15\" looks as if"),
        ("17.0,a/E,b/E,1,,,\n", "line 3: the key \"17.0\" looks as if"),
        ("1234567890123450,a/E,b/E,1,,,\n", "line 3: the key \"1234567890123450\" looks as if"),
        ("k,a/E,b/E,1,,,b/E\n", "line 3: the key belongs to b/E"),
        ("k,a/E,b/E,1,x,,a/E\nk,a/E,c/E,1,y,,a/E\n", "line 4: the memo \"y\" differs"),
        (
            "k,a/E,b/E,1,,2026-01-01,a/E\nk,a/E,c/E,1,,2026-01-02,a/E\n",
            "line 4: the date \"2026-01-02\" differs",
        ),
        (&"k,a/E,b/E,1,,,a/E\n".repeat(1001), "line 3: the transaction has more than 1000 rows"),
        ("k,a/E,b/E,1,,,\nfirst,world/E,a/E,1,,,\n", "line 4: line 2 uses this key"),
        ("first,a/E,b/E,1,,2026-12-01,\n", "line 3: line 2 uses this key"),
    ] {
        let file = format!("key,from,to,amount,memo,date,account\r\nfirst,a/E,b/E,1,,,\r\n{rows}");
        assert_refused(file, FileKind::Transfers, said);
    }
    let long_keys = "key,from,to,amount\n1234567890123450,a/E,b/E,1\n1234567890123451,a/E,b/E,1\n";
    assert_eq!(requests(long_keys, FileKind::Transfers).len(), 2);
}

#[test]
fn a_mistake_of_the_whole_file_is_named() {
    for (file, said) in [
        (&b""[..], "has no rows"),
        (b"PK\x03\x04", "an Excel workbook"),
        (b"\xff\xfe\0\0k\0\0\0", "UTF-32"),
        (b"\0\0\xfe\xff\0\0\0k", "UTF-32"),
        (b"k\0e\0y\0", "UTF-32, UTF-16 without a byte-order mark"),
        (b"\0k\0e\0y", "UTF-32, UTF-16 without a byte-order mark"),
        (b"\xfe\xff\0k\xd8\0\0e", "is damaged or incomplete UTF-16"),
        (b"\xef\xbb\xbfkey,from,to,amount\nk,\xe9/E,b/E,1\n", "line 2: the text is not UTF-8, but"),
        (b"key,from,to,amount\nk,\x8d/E,b/E,1\n", "line 2: the text is neither"),
        (b"\xff\xfek\0e", "is damaged or incomplete UTF-16"),
        (b"account,limit\na/E,0\n", "line 1: no row names the columns"),
        (b"Title\nkey;from;to;sum\n", "line 2: the header lacks amount"),
        (b"key,from,to,amount,Amount\n", "line 1: two columns are called amount"),
        (b"a,a/E,b/E,1\nkey,from,to,amount\n", "line 1: this row is above the header of line 2"),
        (b"key,from,to,amount,memo\r\nk,a/E,b/E,1,\xcf\xeb\xe0\xf2\xe0\r\n", "line 2: the text is neither"),
        (b"key,from,to,amount\nk,\xc3\xa9/E,b/E,1\nl,\xe9/E,b/E,1\n", "line 3: the text is not UTF-8, but"),
        (b"key,from,to,amount\n\xe9,a/E,b/E,1\n", "line 2: the key \"é\" is in an unknown encoding"),
    ] {
        assert_refused(file, FileKind::Transfers, said);
    }
}

#[test]
fn accounts_are_opened_with_their_limits() {
    let file =
        "account;balance;limit;state\na/E;-5;1 000;open\nworld/E;5;none;open\nb/E;0;NONE;open\nc/E;0;;open\n";
    let expected = [("a/E", Limit::of(Amount(1000))), ("b/E", Limit::NONE), ("c/E", Limit::ZERO)];
    assert_eq!(
        requests(file, FileKind::Accounts),
        expected.map(|(name, limit)| Request::open(&account(name), limit))
    );
    assert_eq!(
        requests("Account\na;b/E", FileKind::Accounts),
        [Request::open(&account("a;b/E"), Limit::ZERO)]
    );
    assert_refused("account,limit\na/E,0\na/E,1\n", FileKind::Accounts, "line 3: line 2 opens this account");
    assert_refused(SAMPLE, FileKind::Accounts, "line 1: this is the header of transfers");
}

/// Sends the sample, and answers its third transaction with `third`. Returns the sent lines, too.
fn send_sample(keeps_going: bool, third: &Error) -> (CommandError, Vec<usize>) {
    let mut lines = Vec::new();
    let mut answer = |step: &ImportStep| {
        lines.push(step.line);
        if step.line == 4 { Err(third.clone()) } else { Ok(Executed::new(Stamp::ZERO, step.line == 2)) }
    };
    let plan = valid(SAMPLE, &CsvLayout::default());
    let sent = send::send(
        std::time::SystemTime::now,
        &plan,
        &args(keeps_going),
        &crossbeam::channel::never(),
        |steps| steps.iter().map(&mut answer).collect(),
    );
    (sent.expect_err("it fails"), lines)
}

#[test]
fn only_refusals_are_passed_and_only_on_request() {
    let refusal = Error::Declined {
        cause: Cause::Frozen,
        account: account("bob/EUR"),
        is_final: false,
        difference: None,
    };
    let unknown = Error::UnknownKey { key: "order-17".into(), refusal: None };
    let stopped = "done before line 4: 2 of 5 transactions (1 new, 1 already there)";
    for (keeps_going, third, exit, message) in [
        (false, &refusal, Exit::Failure, stopped),
        (false, &unknown, Exit::Unknown, stopped),
        (true, &refusal, Exit::Failure, "5 transactions: 3 new, 1 already there, 1 refused"),
        (true, &unknown, Exit::Unknown, "up to line 7: 3 new, 1 already there, 1 unknown"),
    ] {
        let (stop, lines) = send_sample(keeps_going, third);
        assert!(stop.exit == exit && stop.message.contains(message), "{stop}");
        assert_eq!(lines.contains(&7), keeps_going);
    }
}

#[test]
fn every_stop_with_derived_keys_advises_to_cancel_and_a_refusal_names_the_owner_of_the_key() {
    let layout = CsvLayout { key_columns: Some(Vec::new()), ..CsvLayout::default() };
    let plan = valid("from,to,amount\nann b/E,shop/E,5\n", &layout);
    let advice = |keeps_going, is_interrupted, error: &Error| {
        let (signal, interrupt) = crossbeam::channel::unbounded();
        if is_interrupted {
            signal.send(()).expect("the import listens");
        }
        let execute = |_: &[ImportStep]| vec![Err(error.clone())];
        let args = ImportArgs { layout: layout.clone(), ..args(keeps_going) };
        let sent = send::send(std::time::SystemTime::now, &plan, &args, &interrupt, execute);
        sent.expect_err("it stops").message
    };
    let refusal =
        |cause| Error::Declined { cause, account: account("shop/E"), is_final: false, difference: None };
    for error in [refusal(Cause::Frozen), Error::UnknownKey { key: "k".into(), refusal: None }] {
        for (keeps_going, is_interrupted) in [(false, false), (false, true), (true, false), (true, true)] {
            let advice = advice(keeps_going, is_interrupted, &error);
            assert!(advice.contains("first cancel it") && !advice.contains("first delete"), "{advice}");
        }
    }
    let key = requests_of(&plan).remove(0).key.expect("a key");
    for cause in [Cause::Insufficient, Cause::Frozen, Cause::Closed, Cause::Overflow] {
        let advice = advice(false, false, &refusal(cause));
        assert!(
            advice.contains(&format!("`bank client cancel 'ann b/E' KEY {key} --config mybank`")),
            "{advice}"
        );
        assert!(!advice.contains("choose"), "{advice}");
    }
}

#[test]
fn a_row_that_was_booked_out_of_its_turn_fails_the_import() {
    let answer =
        |step: &ImportStep| Ok(Executed { is_late: step.line == 3, ..Executed::new(Stamp::ZERO, false) });
    let plan = valid(SAMPLE, &CsvLayout::default());
    let sent =
        send::send(std::time::SystemTime::now, &plan, &args(true), &crossbeam::channel::never(), |steps| {
            steps.iter().map(answer).collect()
        });
    let stop = sent.expect_err("it fails");
    assert!(
        stop.exit == Exit::Failure && stop.message.contains("1 of the booked rows out of order"),
        "{stop}"
    );
}

#[test]
fn an_interrupted_import_says_how_far_it_has_got() {
    let (signal, interrupt) = crossbeam::channel::unbounded();
    let execute = |steps: &[ImportStep]| {
        signal.send(()).expect("the import listens");
        vec![Ok(Executed::new(Stamp::ZERO, false)); steps.len()]
    };
    let stop = send::send(
        std::time::SystemTime::now,
        &valid(SAMPLE, &CsvLayout::default()),
        &args(false),
        &interrupt,
        execute,
    )
    .expect_err("it stops");
    assert!(stop.exit == Exit::Interrupted && stop.message.contains("line 6: 3 of 5 transactions"), "{stop}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn written_requests_come_back_unchanged(
        holder in "[-=+@'\" ,;|aé1]{1,5}",
        key in "[-=+@'\" ,;|\t\r\naé1]{1,5}|1[.,]0|1E\\+15|1,000|[1-9]{15}0|#N/A",
        memo in "[-=+@'\" ,;|\t\r\n\0aé1]{0,5}",
    ) {
        let request = Request::deposit(&key, &account(&format!("{holder}/EUR")), Amount::MAX).memo(&memo);
        let file = format!("{TRANSFERS_HEADER}\n{}", rows_of(&request, 0));
        prop_assert_eq!(requests(file, FileKind::Transfers), [request]);
    }
}
