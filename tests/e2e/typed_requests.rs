//! Named accounts, `transact` and `cancel` from `bank client` and at the prompts.

use std::ffi::OsStr;
use std::fs::{File, read_to_string};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use shardpaxosbank::ledger::Stamp;
use shardpaxosbank::types::MAX_RESERVATION_SECONDS;

use crate::support::processes::{Guest, Processes};
use crate::support::{Ran, Running, bank, eventually, put, run, temp};

/// Runs `bank client BANK` with these words, in which `_` stands for a space.
fn client(dir: &Path, line: &str) -> Ran {
    let mut command = bank(&["client"]);
    command.arg(dir).args(line.split(' ').map(|word| word.replace('_', " ")));
    Running::start(command).finish()
}

/// Runs `bank` with these lines on standard input.
pub fn script(arguments: &[&str], lines: &str) -> Ran {
    let mut command = bank(arguments);
    let dir = temp();
    command.stdin(File::open(put(dir.path(), "lines", lines)).expect("a file")).env("TMPDIR", dir.path());
    Running::start(command).finish()
}

fn stamp(ran: Ran) -> Stamp {
    let ran = ran.with_code(0);
    ran.out.trim_end().parse().unwrap_or_else(|e| panic!("{e}: {ran:?}"))
}

fn made_up_key(text: &str) -> &str {
    text.lines().find_map(|line| line.strip_prefix("made up the key ")).expect(text)
}

/// Finds the parts one behind the other, wherever lines are broken.
fn assert_in_order(text: &str, parts: &[&str]) {
    let flat = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let behind = |rest, part: &&str| {
        str::split_once(rest, *part).unwrap_or_else(|| panic!("no {part:?} in\n{text}")).1
    };
    parts.iter().fold(flat.as_str(), behind);
}

#[cfg_attr(feature = "full", test)]
fn the_command_line_has_every_request() {
    let all = Processes::builder().clusters(2).start();
    let ask = |line: &str| client(all.dir.path(), line);
    let refused = |line: &str, parts: &[&str]| assert_in_order(&ask(line).with_code(1).err, parts);
    for line in ["open alice/EUR", "OPEN bob/EUR --limit=100", "open Zoë_M/EUR limit NONE"] {
        assert_eq!(ask(line).with_code(0).err, "", "OPEN takes no key");
    }
    let deposit = ask("deposit alice/EUR 5000");
    let repeated = ask(&format!("deposit --key {} alice/EUR 5000", made_up_key(&deposit.err)));
    assert_eq!((repeated.err.clone(), stamp(repeated)), (String::new(), stamp(deposit)));

    let paid = stamp(ask("transfer alice/EUR bob/EUR 5 key order-1 memo rent_for_May"));
    assert_eq!(stamp(ask("transfer alice/EUR bob/EUR 5 --key order-1 --keep-key")), paid);
    let dated = ask("transfer alice/EUR bob/EUR 5 --key order-1 --date 2026-11-30").with_code(1);
    assert!(dated.err.contains("another date"), "{dated:?}");
    assert_eq!(Guest::of(&all, 1).ask("TRANSFER alice/EUR bob/EUR 5 KEY order-1"), paid.to_string());
    refused(
        "transfer alice/EUR bob/EUR 6 key order-1",
        &["aborted: id-reused", "alice/EUR has another request under this key"],
    );
    refused("transfer alice/EUR carol/EUR 6", &["aborted: unknown-account", "carol/EUR was never opened"]);
    refused("balance carol/EUR", &["aborted: unknown-account", "carol/EUR was never opened"]);
    refused("withdraw bob/EUR 106", &["aborted: insufficient-balance", "bob/EUR has too little"]);
    for line in [
        "withdraw bob/EUR 106 --force",
        "hold alice/EUR bob/EUR 500 --key card --ttl 3600",
        "transact alice/EUR key card post alice/EUR bob/EUR 101 transfer alice/EUR Zoë_M/EUR 4",
        "hold alice/EUR Zoë_M/EUR 90 key table ttl 3600",
        "post alice/EUR Zoë_M/EUR 40 --key table",
        "hold alice/EUR bob/EUR 70 key room ttl 3600",
        "hold alice/EUR bob/EUR 30 key seat ttl 3600",
        "void alice/EUR --key room",
        "cancel alice/EUR key order-2",
        "limit alice/EUR 250",
        "freeze alice/EUR --in",
        "close bob/EUR",
    ] {
        stamp(ask(line));
    }
    refused("withdraw alice/EUR 1 key order-2", &["aborted: cancelled"]);
    refused("deposit alice/EUR 1", &["aborted: frozen", "alice/EUR is frozen"]);
    refused("deposit bob/EUR 1", &["aborted: closed", "bob/EUR is closed"]);
    let fields = ["balance 4850 reserved 30 available 4820 limit 250 state frozen-in opened 1"];
    assert_in_order(&ask("account alice/EUR").with_code(0).out, &fields);
    stamp(ask("unfreeze alice/EUR"));
    stamp(ask("deposit alice/EUR 1"));
    let balances = ["alice/EUR", "Zoë_M/EUR", "world/EUR"].map(|name| ask(&format!("balance {name}")).out);
    assert_eq!(balances, ["4851\n", "44\n", "-4895\n"]);
}

#[test]
fn numbered_accounts_have_transact_and_cancel() {
    let all = Processes::builder().start();
    let ask = |line: &str| client(all.dir.path(), line);
    for (line, said) in [
        ("transact 2 key fee transfer 2 3 5 transfer 1 2 1", "committed"),
        ("transact 2 --key fee transfer 2 3 5 transfer 1 2 1", "committed"),
        ("hold 2 3 10 KEY key ttl 3600", "reserved"),
        ("transact 2 key key post 2 3 7 transfer 2 4 1", "committed"),
        ("cancel 2 --key late", "cancelled"),
        ("BALANCE 2", "88"),
    ] {
        assert_eq!(ask(line).with_code(0).out.trim_end(), said, "{line}");
    }
    for (line, said) in [
        ("transfer --key late 2 3 1", "aborted: cancelled\nthis key is cancelled"),
        ("cancel 2 key fee", "aborted: id-reused: a request with this key has taken effect"),
        ("transact 2 key none post 2 3 1", "aborted: no money is reserved"),
        ("transact 2 key much transfer 2 3 89", "aborted: insufficient-balance\naccount 2 has 88"),
    ] {
        let err = ask(line).with_code(1).err;
        assert!(err.starts_with(said), "{line}: {err}");
    }
    let lines =
        "cancel 5 key k\ntransact 5 key k transfer 5 6 1\nopen a/EUR\ndeposit a/EUR 9\nbalance a/EUR\n";
    let said = script(&["client", &all.path], lines).with_code(0).out;
    assert_in_order(&said, &["cancelled aborted: cancelled", "with the stamp", "made up", "with the stamp"]);
    assert!(said.ends_with("\n9\n"), "{said}");
}

#[test]
fn an_unknown_outcome_names_the_key_under_which_it_is_safe_to_repeat() {
    let mut all = Processes::builder().start();
    let dir = all.dir.path().to_path_buf();
    stamp(client(&dir, "open alice/EUR"));
    for server in 1..=3 {
        all.kill(server);
    }
    let err = client(&dir, "deposit alice/EUR 7").with_code(3).err;
    let key = made_up_key(&err);
    assert_in_order(&err, &["unknown: ", &format!("send it again with the key {key}"), "bank up"]);
    assert_in_order(&client(&dir, "open bob/EUR").with_code(3).err, &["unknown: ", "safe to send it again"]);
    assert_in_order(&client(&dir, "account alice/EUR").with_code(1).err, &["aborted: no-quorum"]);

    all.launch_all(&[1, 2, 3]);
    let repeat = || client(&dir, &format!("deposit alice/EUR 7 key {key}"));
    let first = eventually("the deposit", || Some(repeat()).filter(|ran| ran.code == Some(0)));
    assert_eq!(stamp(repeat()), stamp(first));
    assert_eq!(client(&dir, "balance alice/EUR").with_code(0).out, "7\n");
}

/// The bank does not exist, so the error shows that the request was refused before anything else.
#[test]
fn a_mistake_gets_its_cause_and_a_remedy_before_anything_is_sent() {
    let nowhere = temp().path().join("bank");
    for (line, part) in [
        ("deposit alice/EUR 10.50", "'10.50' is no amount; write whole minor units"),
        ("deposit alice/EUR 10,50", "'10,50' is no amount"),
        ("deposit alice/EUR -5", "'-5' is no amount"),
        ("open alice/eur", "write a capital letter"),
        ("balance alice", "'alice' has no currency; write an account as in alice/EUR"),
        ("transfer 7 alice/EUR 5", "7 is a numbered account and alice/EUR a named one"),
        ("transfer alice/EUR  5", "'' has no currency"),
        ("transfer alice/EUR bob/EUR 5 --key ", "a key has 1 to 128 bytes, not 0"),
        ("withdraw alice/EUR 5 --key --force", "the value of KEY is missing"),
        ("transfer alice/EUR bob/EUR 5 memo rent for May", "a MEMO with spaces needs quotes"),
        ("transfer alice/EUR bob/EUR 5 --id D1-1:1", "the form is TRANSFER from to amount KEY key"),
        ("transfer (alice/EUR,_bob/EUR,_5)", "leave out parentheses and commas, as in `transfer alice/EUR"),
        ("transaction alice/EUR,bob/EUR,5", "\"alice/EUR\" is a named account"),
        ("post alice/EUR bob/EUR 5", "the KEY is missing; add that of the earlier request"),
        ("void alice/EUR", "the KEY is missing"),
        ("cancel alice/EUR", "the KEY is missing"),
        ("transact 1 transfer 1 2 3", "this request needs a KEY"),
        ("history alice/EUR", "STATEMENT lists"),
        ("freeze", "an account is missing; the form is FREEZE account"),
        ("open a\u{1b}[31m/EUR", "is no name of an account"),
    ] {
        let Ran { out, err, .. } = client(&nowhere, line).with_code(2);
        assert!(out.is_empty() && err.lines().count() == 1 && err.contains(part), "{line}: {err}");
        assert!(!err.contains('\u{1b}'), "{err}");
    }
    let mut command = bank(&["client", "open"]);
    command.arg(OsStr::from_bytes(b"Zo\xeb/EUR"));
    assert_in_order(&Running::start(command).finish().with_code(2).err, &["is not text in UTF-8"]);
    assert_in_order(&run(&["client", "depost", "a/EUR", "5"]).with_code(2).err, &["similar", "'deposit'"]);
}

#[test]
fn help_completions_and_man_pages_know_the_requests() {
    let dir = temp();
    let says = |arguments: &[&str]| run(arguments).with_code(0).out;
    says(&["man", &dir.path().display().to_string()]);
    let help = says(&["help", "client"]);
    let completions = says(&["completions", "bash"]);
    for name in
        "open deposit withdraw transact cancel limit freeze unfreeze close account transfer void".split(' ')
    {
        assert!(help.contains(&format!("\n  {name} ")), "{name}: {help}");
        assert!(completions.contains(&format!(",{name})")), "{name}");
        let page = read_to_string(dir.path().join(format!("bank-client-{name}.1"))).expect(name);
        assert!(page.contains("/EUR"), "{page}");
    }
    let freeze = says(&["client", "freeze", "alice/EUR", "--help"]);
    assert_in_order(&freeze, &["--in", "--key", "--memo", "freeze account [IN|OUT] [KEY key]"]);
    assert_eq!(says(&["help", "client", "freeze"]), freeze);
    assert_in_order(&says(&["client", "transfer", "-h"]), &["--id", "transfer alice/EUR bob/EUR"]);
}

#[test]
fn the_prompt_takes_both_kinds_of_accounts_while_it_is_traced() {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", "1,\"(1, 2000, 3)\"\n");
    let trace = dir.path().join("trace");
    let flags =
        ["--interactive", "--servers", "1", "--clusters", "2", "--trace", &trace.display().to_string()];
    let lines = "open alice/EUR\nopen 'Zoë M/EUR'\ndeposit alice/EUR 50 key 'pay day'\nnext\n\
        Transfer alice/EUR \"Zoë M/EUR\" 20 --memo=\"rent for May\"\ndeposit alice/EUR 50 KEY “pay day”\n\
        transfer alice/EUR 2 5\n(alice/EUR, bob/EUR, 5)\nfreeze alice/EUR out\nwithdraw alice/EUR 1\n\
        transfer a b 4\nPrintBalance alice/EUR\nlog\ntotal\nperformance\n";
    let ran = script(&[&["run", &file], &flags[..]].concat(), lines).with_code(0);
    let stamps: Vec<&str> =
        ran.out.lines().filter_map(|line| line.strip_prefix("committed with the stamp ")).collect();
    assert!(stamps.len() == 6 && stamps[2] == stamps[4], "{ran:?}");
    let answers =
        ["set 1: 1 committed", "aborted: frozen alice/EUR is frozen", "(A, B, 4)", " 30 ", "Total: 30000"];
    assert_in_order(&ran.out, &answers);
    assert_in_order(&ran.err, &["2 is a numbered account", "leave out parentheses"]);
    let page = read_to_string(trace.join("index.html")).expect("the page");
    assert_in_order(&page, &["[1,10,7,0]", "[1,7,3,0]"]);
}

/// The deposit goes to a leader whose followers have just died.
#[test]
fn the_prompt_reports_an_outcome_that_was_unknown_once_it_is_known() {
    let mut all = Processes::builder().start();
    let (input, mut keys) = std::io::pipe().expect("a pipe");
    let mut command = bank(&["client", &all.path]);
    command.stdin(input);
    let mut prompt = Running::start(command);
    let mut ask = |line: &str, end: &str| {
        writeln!(keys, "{line}").expect("it reads");
        let mut said = String::new();
        while !said.contains(end) {
            said += &(prompt.line().unwrap_or_else(|| panic!("no {end:?} in\n{said}")) + "\n");
        }
        said
    };
    ask("open alice/EUR", "committed");
    let leader = all.leader(1..=3);
    let followers: Vec<usize> = (1..=3).filter(|server| *server != leader).collect();
    for server in &followers {
        all.kill(*server);
    }
    let said = ask("deposit alice/EUR 7", "no majority");
    let repeat = format!("deposit alice/EUR 7 key {}", made_up_key(&said));
    assert_in_order(&said, &[&format!("send it again with the key {}", made_up_key(&said))]);
    all.launch_all(&followers);
    all.begins();
    let later = ask("recover all\naccount alice/EUR", "opened");
    // A coordinator that has noticed the outage sends nothing, and then has nothing to learn.
    assert!(later.contains("Now known: transfer (world/EUR") || later.contains("balance    0"), "{later}");
    assert_in_order(&ask(&format!("{repeat}\naccount alice/EUR"), "opened"), &["committed", "balance 7 "]);
    drop(keys);
    prompt.finish().with_code(0);
}

#[test]
fn a_set_file_says_where_named_accounts_work() {
    let dir = temp();
    for row in [
        "\"(alice/EUR, bob/EUR, 5)\"",
        "(alice/EUR)",
        "deposit alice/EUR 5 KEY k",
        "\"(1, alice/EUR, 5) KEY k\"",
    ] {
        let file = put(dir.path(), "named.csv", &format!("1,(1)\n,{row}\n"));
        let parts = ["named.csv:2", "\"alice/EUR\" is a named account", "`bank client`, the prompt"];
        assert_in_order(&run(&["run", &file]).with_code(2).err, &parts);
    }
    let no_title = put(dir.path(), "first.csv", "open alice/EUR\n(1)\n");
    assert_in_order(&run(&["run", &no_title]).with_code(2).err, &["first.csv:1", "is a named account"]);
}

#[test]
fn errors_and_help_say_what_really_works() {
    let all = Processes::builder().start();
    let mut guest = Guest::of(&all, 1);
    guest.stamp("OPEN a/EUR LIMIT 9");
    guest.stamp("OPEN b/EUR");
    guest.stamp("HOLD a/EUR b/EUR 5 KEY card TTL 9000");
    for request in ["CANCEL a/EUR", "POST a/EUR c/EUR 5", "WITHDRAW a/EUR 5"] {
        assert!(
            guest.ask(&format!("{request} KEY card")).contains("while a reservation is open, VOID ends it")
        );
    }
    let void = guest.stamp("VOID a/EUR KEY card");
    let lines =
        run(&["client", "--config", &all.path, "statement", "--json", "a/EUR", "from", &void.to_string()])
            .with_code(0)
            .out;
    assert!(lines.contains("b/EUR"), "{lines}");
    guest.ask("MULTI");
    for request in ["DEPOSIT a/EUR 5 KEY k", "BALANCE 1"] {
        assert!(guest.ask(request).contains("pipeline(transaction=False)"));
    }
    assert!(run(&["client", "help", "hold"]).out.contains(&MAX_RESERVATION_SECONDS.to_string()));
}
