//! The requests that the prompt accepts, and its completions.

use std::assert_matches;
use std::path::PathBuf;

use proptest::prelude::*;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::cli::output::tables::RowLimit;
use shardpaxosbank::internal::cli::prompt::language::{Language, PromptCommand};
use shardpaxosbank::internal::cli::request::{MANUAL, ManualPage, TypedRequest};
use shardpaxosbank::internal::runner::report::ServerChange;
use shardpaxosbank::internal::set_file::SetCommand;
use shardpaxosbank::types::{AccountId, NodeId};

use super::{assert_fits, plain, transfer};

/// The prompt of `bank run`.
fn language() -> Language {
    let topology = Topology::default();
    Language { topology, roster: topology.roster(), has_sets: true, has_threads: true }
}

fn parse(line: &str) -> Result<Option<PromptCommand>, String> {
    language().parse(line).map_err(|e| e.to_string())
}

fn accounts(numbers: &[u64]) -> Vec<AccountId> {
    numbers.iter().copied().map(AccountId).collect()
}

fn servers(numbers: &[u16]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn change(change: ServerChange, numbers: &[u16]) -> PromptCommand {
    PromptCommand::Change(change, servers(numbers))
}

fn assert_understood(cases: Vec<(PromptCommand, &[&str])>) {
    for (expected, lines) in cases {
        for line in lines {
            assert_eq!(parse(line), Ok(Some(expected.clone())), "{line}");
        }
    }
}

/// The answer to `help NAME`.
fn explanation(name: &str) -> String {
    let Ok(Some(PromptCommand::Help(text))) = parse(&format!("help {name}")) else {
        panic!("no help on {name}")
    };
    plain(&text)
}

#[test]
fn every_spelling_of_a_command_is_understood() {
    use PromptCommand::{
        Balance, Db, FailLeader, Help, History, Log, Next, Performance, Quit, Row, Save, Skip, Status, Views,
    };
    use ServerChange::*;
    let moved = || Row(SetCommand::Transfer(transfer(100, 501, 8)));
    let cases: Vec<(PromptCommand, &[&str])> = vec![
        (Next, &["next", "  NEXT  ", "next()"]),
        (Skip, &["skip"]),
        (
            Balance(accounts(&[100])),
            &[
                "balance 100",
                "balance(100)",
                "PrintBalance(100)",
                "printbalance ( 100 )",
                "(100)",
                "(100,)",
                "( 100, ryw )",
                "-100",
                "balance -100",
            ],
        ),
        (
            Log(servers(&[1]), RowLimit::Abridged),
            &["log S1", "log 1", "PrintLog(n1)", "PrintLog S1", "PRINTLOG s1"],
        ),
        (History(accounts(&[100])), &["history 100", "History(100)"]),
        (Db, &["db", "PrintDB", "PrintDB()"]),
        (Status, &["status", "STATUS()"]),
        (
            Performance { has_details: false, wants_whole_run: false },
            &["performance", "Performance", "PrintPerformance"],
        ),
        (Performance { has_details: true, wants_whole_run: true }, &["performance --whole-run --all"]),
        (Views { wants_whole_run: false }, &["views", "PrintView", "printviews"]),
        (Views { wants_whole_run: true }, &["views --whole-run", "PrintView(whole-run)"]),
        (PromptCommand::SkipTo(7), &["skip 7", "skip(7)", "SKIP to set 7"]),
        (
            change(Fail, &[9]),
            &["fail S9", "fail n9", "F(n9)", "f 9", "F(n_9)", "fail N-9", "fail s 9", "F( S 9 )", "F('S9')"],
        ),
        (FailLeader, &["LF", "lf", "LF()"]),
        (change(Recover, &[9]), &["recover S9", "R(N9)"]),
        (change(Crash, &[3]), &["crash S3"]),
        (change(Restart, &[3]), &["restart(3)"]),
        (change(Rejoin, &[3]), &["restart S3 --rejoin", "restart(3) --rejoin"]),
        (
            moved(),
            &[
                "transfer 100 501 8",
                "transfer(100, 501, 8)",
                "transfer (100,501,8)",
                "Transfer 100, 501, 8",
                "(100, 501, 8)",
                "(100,501,8,)",
                "(100 501 8)",
                "transfer 100 501 8 eventual",
            ],
        ),
        (Row(SetCommand::Transfer(transfer(0, 9999, -3))), &["transfer 0 9999 -3"]),
        (Save(PathBuf::from("a b.txt")), &["save a b.txt", "save \"a b.txt\"", "save  'a b.txt' "]),
        (Help(language().help()), &["help", "?"]),
        (Quit, &["quit", "exit", "q"]),
    ];
    assert_understood(cases);
    assert_eq!(parse(" \t "), Ok(None));
}

#[test]
fn lists_are_understood_as_people_type_them() {
    use PromptCommand::{Balance, Clear, Log, Performance, Total};
    let all: Vec<u16> = (1..=9).collect();
    assert_understood(vec![
        (
            Balance(accounts(&[1, 2, 3])),
            &[
                "balance 1 2 3",
                "balance 1,2,3",
                "balance 1, 2 and 3",
                "Balance [1, 2, 3]",
                "balance[1;2;3]",
                "balance {1 2 3 2}",
                "PrintBalance(1, 2, 3)",
                "PrintBalance(1) PrintBalance(2), printbalance(3)",
                "(1) (2), (3)",
                "balance 1-3",
                "balance 1..3",
                "balance 1 TO 3",
                "balance 1 – 2, 3",
                "balance A b C",
            ],
        ),
        (
            change(ServerChange::Fail, &[4, 5, 6]),
            &[
                "fail S4 S5 S6",
                "fail s4,s5,s6",
                "FAIL [S4, S5, S6]",
                "fail['S4', 'S5', 'S6']",
                "F(n4) F(n5); f(N_6)",
                "fail 4 5 6",
                "fail S 4, S 5 and S 6",
                "fail S4-S6",
                "fail n-4..n-6",
                "fail 4-6",
                "fail C2",
                "fail c 2",
                "fail D2 S5",
            ],
        ),
        (
            change(ServerChange::Recover, &all),
            &["recover all", "Recover ALL", "R(all)", "recover C1-C3", "recover *"],
        ),
        (change(ServerChange::Rejoin, &[3, 1]), &["restart S3 S1 --rejoin", "restart --REJOIN S3, S1"]),
        (Log(servers(&all), RowLimit::Abridged), &["log", "PrintLog", "log all"]),
        (
            Log(servers(&all), RowLimit::All),
            &["log --all", "PrintLog() --ALL", "PrintDatastore", "printdatastore()"],
        ),
        (Log(servers(&[1]), RowLimit::All), &["PrintDatastore(S1)"]),
        (
            PromptCommand::Slot(shardpaxosbank::types::Slot(4)),
            &["slot 4", "PrintStatus(4)", "printstatus ( 4 )"],
        ),
        (Log(servers(&[1, 4]), RowLimit::All), &["log S1 S4 --all", "log --all [1, 4]"]),
        (
            Performance { has_details: true, wants_whole_run: false },
            &["performance --all", "Performance ALL", "PrintPerformance(all)"],
        ),
        (Total, &["total", "Total()"]),
        (Clear, &["clear"]),
    ]);
}

fn request(words: &[&str]) -> PromptCommand {
    let words: Vec<String> = words.iter().map(|word| word.to_string()).collect();
    PromptCommand::Request(TypedRequest::parse(&words).expect("a request").expect("a valid one"))
}

#[test]
fn a_named_account_makes_a_line_a_request() {
    assert_understood(vec![
        (
            request(&["transfer", "a/EUR", "b c/EUR", "5", "key", "k", "memo", "it's May"]),
            &[
                r#"transfer a/EUR "b c/EUR" 5 KEY k MEMO "it's May""#,
                r#"TransFer --key=k a/EUR 'b c/EUR' 5 --memo='it's May'"#,
                "transfer\ta/EUR “b c/EUR”\u{a0}5 memo „it's May“ --key k ",
            ],
        ),
        (request(&["balance", "a/EUR"]), &["balance a/EUR", "PrintBalance a/EUR"]),
        (request(&["balance", "{a}(1,2)/EUR"]), &["balance {a}(1,2)/EUR"]),
        (request(&["freeze", "a/EUR", "in"]), &["FREEZE a/EUR In", "freeze --in a/EUR"]),
        (
            request(&["statement", "a/EUR", "from", "(0", "rev", "--json"]),
            &["statement a/EUR REV FROM (0 --json", "statement --json --from=(0 --rev a/EUR"],
        ),
        (request(&["books"]), &["Books"]),
        (request(&["cancel", "7", "key", "k"]), &["cancel 7 --key k"]),
        (PromptCommand::Row(SetCommand::Transfer(transfer(1, 2, 5))), &["transfer a b 5"]),
    ]);
    assert_matches!(parse("transfer 1 2 5 KEY a/EUR"), Ok(Some(PromptCommand::Row(SetCommand::Keyed(_)))));
}

#[test]
fn errors_say_what_is_accepted() {
    let cases = [
        ("blance 3", "unknown command `blance`; did you mean `balance`?"),
        ("Transfr 1 2 3", "did you mean `transfer`?"),
        ("printbalnace(3)", "did you mean `PrintBalance`?"),
        ("bal 3", "did you mean `balance` or `balances`?"),
        ("PERF", "did you mean `performance`?"),
        ("res", "did you mean `restart` or `reshard`?"),
        ("audit", "unknown command `audit`; `help` lists all commands"),
        ("z", "unknown command `z`; `help` lists all commands"),
        ("größe", "unknown command `größe`; `help` lists all commands"),
        ("balance", "balance A…: A is an account, a whole number from 1, or a range such as 1-10, got ``"),
        ("balance 0", "a whole number from 1"),
        ("balance +5", "a whole number from 1"),
        ("balance 1 x2 3", "got `x2`"),
        ("balance 1,001", "got `001`"),
        ("balance 5-1", "got `5-1`"),
        ("balance 1 -5", "got `-5`"),
        ("balance 1-20000", "10000 accounts at most, got 20000"),
        ("log S1 S0", "log [S…] [--all]: S is a server, S1 to S9, a cluster, C1 to C3, or `all`, got `S0`"),
        ("fail S1 S10", "got `S10`"),
        ("fail C4", "got `C4`"),
        ("fail", "S1 to S9"),
        ("fail S", "S1 to S9"),
        ("restart --rejoin", "restart S… [--rejoin]: S is a server, S1 to S9"),
        ("restart S3 --format", "got `--format`"),
        ("fail S3 --rejoin", "got `--rejoin`"),
        ("performance S1", "only --all or --whole-run may follow it, got `S1`"),
        ("help totl", "did you mean `total`?"),
        ("crash 65537", "S1 to S9"),
        ("transfer 1 2", "transfer A B X: three numbers are needed"),
        ("transfer 1 2 x", "malformed amount \"x\"; accepted: an integer"),
        ("transfer 1 2 9223372036854775808", "to 9223372036854775807"),
        ("transfer 1 -2 3", "transfer A B X: malformed account \"-2\""),
        ("(1, 2)", "three numbers are needed, as in `transfer 100 501 8`, got `(1, 2)`"),
        ("-100501800", "malformed"),
        ("depost a/EUR 5", "did you mean `deposit`?"),
        ("deposit a/EUR 10.50", "deposit: '10.50' is no amount; write whole minor units"),
        ("deposit 7 5", "DEPOSIT takes a named account such as alice/EUR"),
        ("balance alice/eur", "write a capital letter"),
        ("transfer alice bob 5", "'alice' has no currency"),
        ("hold 1 a/EUR 5 KEY k TTL 9", "1 is a numbered account and a/EUR a named one"),
        ("open \"\"", "'' has no currency"),
        ("open \"a/EUR", "the quote \" is not closed"),
        ("void a/EUR", "the KEY is missing"),
        ("history a/EUR", "STATEMENT lists their lines"),
        ("balances 1 2", "numbered accounts have BALANCE"),
        ("statement a/EUR --from 2026-11", "statement: '2026-11' is no time"),
        ("deposit a/EUR 5 --json", "syntax error at '--json'"),
        ("(a/EUR, b/EUR, 5)", "leave out parentheses and commas, as in `transfer alice/EUR bob/EUR"),
        ("transfer(a/EUR,b/EUR,5)", "leave out parentheses"),
        ("transfer (a/EUR b/EUR 5)", "leave out parentheses"),
        ("(a/EUR)", "as in `balance alice/EUR`"),
        ("next 3", "next: nothing may follow it, got `3`"),
        ("save", "save FILE: the name of the file to write is missing"),
        ("\u{1b}[31m", "`\\u{1b}`"),
    ];
    for (line, expected) in cases {
        let error = parse(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
        assert!(!error.contains('\n') && !error.contains('\u{1b}'), "{error}");
    }
}

#[test]
fn help_fits_a_screen_and_names_every_command() {
    let help = plain(&language().help());
    assert_fits(&help, 22);
    for name in language().completions("").1 {
        let heads = |line: &str| line.split("  ").any(|cell| cell.trim().split(' ').next() == Some(&name));
        let (_, named) = help.split_once("Named accounts").expect("a heading");
        let is_listed = ManualPage::of(&name).is_some() && named.split_whitespace().any(|word| word == name);
        assert!(is_listed || help.lines().any(heads), "{name} is missing:\n{help}");
    }
}

#[test]
fn each_command_is_explained_with_examples_that_work() {
    for name in language().completions("").1 {
        let text = explanation(&name);
        assert_fits(&text, 22);
        assert!(text.starts_with(&name), "{text}");
        assert_eq!(parse(&format!("{name} --help")), parse(&format!("? {}", name.to_uppercase())));
        for example in text.lines().filter_map(|line| line.strip_prefix("  ")) {
            assert_matches!(parse(example), Ok(Some(_)), "{example}: {:?}", parse(example));
        }
    }
    assert_eq!(explanation("PrintDatastore"), explanation("log"));
    for page in MANUAL.iter() {
        let list = explanation(if page.reads_past { "past" } else { "named" });
        assert_fits(&list, 22);
        assert!(list.lines().any(|line| line.split(' ').next() == Some(page.name)), "{list}");
        assert!(explanation(page.name).contains(page.example), "{}", page.name);
    }
}

/// The table of commands has one row for each, with its usage and its other names.
#[test]
fn the_reference_has_the_words_of_the_prompt() {
    let page = include_str!("../../../docs/start/prompt.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Commands\n")).expect("a section");
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells =
        |row: &str| row.replace('`', "").split('|').take(2).map(|cell| cell.trim().to_string()).collect();
    let mut documented: Vec<Vec<String>> = rows.map(cells).collect();
    let words = |name: String| {
        let text = explanation(&name);
        let others = text.lines().find_map(|line| line.strip_prefix("Other names: "));
        vec![text.lines().next().expect("a usage").to_string(), others.unwrap_or("").to_string()]
    };
    let mut offered: Vec<Vec<String>> = language().completions("").1.into_iter().map(words).collect();
    // The requests of the grammar have a list of their own.
    for usage in MANUAL.iter().map(ManualPage::usage) {
        assert!(
            include_str!("../../../docs/reference/requests.md").contains(&format!("\n{usage}\n")),
            "{usage}"
        );
        offered.retain(|row| !usage.starts_with(&row[0]));
    }
    documented.sort();
    offered.sort();
    assert_eq!(documented, offered);
}

/// `bank client` has neither sets nor servers that it can crash.
#[test]
fn only_commands_that_work_are_offered() {
    let elsewhere = Language { has_sets: false, has_threads: false, ..language() };
    for name in ["next", "skip", "crash", "restart"] {
        assert!(!elsewhere.help().contains(&format!(" {name} ")), "{}", elsewhere.help());
        assert!(elsewhere.parse(&format!("help {name}")).is_err());
        assert_eq!(elsewhere.completions(name).1, Vec::<String>::new());
        assert_eq!(elsewhere.hint(name), None);
        assert!(elsewhere.parse(name).expect_err(name).to_string().starts_with(&format!("{name}: the")));
    }
    assert_eq!(elsewhere.parse("fail S1"), Ok(Some(change(ServerChange::Fail, &[1]))));
}

#[test]
fn hints_show_what_is_still_to_be_typed() {
    let hint = |typed| language().hint(typed);
    let shown = |text: &str, taken| Some((text.to_string(), taken));
    assert_eq!(hint("tra"), shown("nsfer A B X", 5));
    assert_eq!(hint("transfer"), shown(" A B X", 0));
    assert_eq!(hint("transfer "), shown("A B X", 0));
    assert_eq!(hint("transfer 100 5"), shown(" X", 0));
    assert_eq!(hint("transfer(100, "), shown("B X", 0));
    assert_eq!(hint("PrintBalance"), shown(" A…", 0));
    assert_eq!(hint("restart S3"), shown(" [--rejoin]", 0));
    assert_eq!(hint("dep"), shown("osit account amount", 4));
    assert_eq!(hint("deposit a/EUR "), shown("amount", 0));
    assert_eq!(hint("tot"), shown("al", 2));
    assert_eq!(hint("log"), shown(" [S…] [--all]", 0));
    assert_eq!(hint("help "), shown("[COMMAND]", 0));
    for complete in ["log --all", "fail S1 S2", "", " ", "transfer 1 2 3", "next", "zzz", "(1, 2", "next 3"] {
        assert_eq!(hint(complete), None, "{complete:?}");
    }
}

#[test]
fn completion_offers_commands_and_servers() {
    let complete = |typed| language().completions(typed);
    assert_eq!(
        complete("re"),
        (0, vec!["recover".into(), "restart".into(), "reshard".into(), "reverse".into()])
    );
    assert_eq!(complete("printd"), (0, vec!["PrintDatastore".into(), "PrintDB".into()]));
    assert_eq!(complete("f"), (0, vec!["fail".into(), "freeze".into(), "find".into()]));
    assert_eq!(complete("").1.len(), 57);
    assert_eq!(complete("statement a/EUR ").1, ["FROM", "TO", "COUNT", "REV", "--json"]);
    assert_eq!(complete("freeze a/EUR ").1, ["IN", "OUT", "KEY", "MEMO", "DATE", "REF", "META", "KEEPKEY"]);
    assert_eq!(complete("transfer a/EUR b/EUR 5 m").1, ["MEMO", "META"]);
    assert_eq!(complete("transfer a/EUR m").1, Vec::<String>::new());
    assert_eq!(complete("help na").1, ["named"]);
    assert_eq!(complete("log s").0, 4);
    assert_eq!(complete("log s").1.len(), 9);
    assert_eq!(complete("PrintLog(S3"), (9, vec!["S3".into()]));
    assert_eq!(complete("restart S3 --").1, ["--rejoin"]);
    assert_eq!(complete("fail [S1,s2"), (9, vec!["S2".into()]));
    assert_eq!(complete("recover a").1, ["all"]);
    assert_eq!(complete("log S1 c").1, ["C1", "C2", "C3"]);
    assert_eq!(complete("performance ").1, ["--all", "--whole-run"]);
    assert_eq!(complete("help to"), (5, vec!["total".into()]));
    assert_eq!(complete("balance 1").1, Vec::<String>::new());
    assert_eq!(complete("größe ").1, Vec::<String>::new());
}

proptest! {
    #[test]
    fn no_line_breaks_the_prompt(
        name in "(PrintBalance|log|transfer|save|F|next|help|restart|open |deposit a/E |\\PC{0,8})",
        rest in "([ (,)]|[0-9]{1,30}|[-+sSnNcC.\"']|--all|--rejoin| --key=|/EUR|[“”]|\\PC){0,12}",
    ) {
        let line = name + &rest;
        if let Err(error) = parse(&line) {
            prop_assert!(!error.contains('\n'));
        }
        for (at, _) in line.char_indices() {
            let (start, _) = language().completions(&line[..at]);
            if let Some((hint, taken)) = language().hint(&line[..at]) {
                prop_assert!(hint.is_char_boundary(taken));
            }
            prop_assert!(line.is_char_boundary(start) && start <= at);
        }
    }

    #[test]
    fn transfers_survive_their_own_spelling(from: u64, to: u64, amount: i64) {
        let transfer = transfer(from, to, amount);
        prop_assert_eq!(parse(&format!("transfer{transfer}")), Ok(Some(PromptCommand::Row(SetCommand::Transfer(transfer)))));
    }
}
