//! Keys that a bank has stored at level 9, and the rules that it follows while it holds that level.

use std::time::Duration;

use shardpaxosbank::client::{AccountId, Bank, Transfer};
use shardpaxosbank::config::rules::HIGHEST_LEVEL;

use super::clients::{Answer, Clients};
use crate::import::{export, import_text, sorted_accounts};
use crate::stored::reach_level;
use crate::support::processes::{Guest, Processes};
use crate::support::run;

/// Requests that succeed only below level 10, and those that they need.
const HISTORY: [&str; 11] = [
    "OPEN ann/EUR LIMIT 100 META kyc passed",
    "OPEN shop/EUR",
    "HOLD ann/EUR shop/EUR 10 KEY card TTL 3600",
    "POST ann/EUR shop/EUR 10 HOLD card KEY shared",
    "TRANSFER ann/EUR shop/EUR 10 KEY shared MEMO November",
    "HOLD ann/EUR shop/EUR 5 KEY second TTL 3600",
    "POST ann/EUR shop/EUR 5 HOLD second KEY shared",
    "HOLD ann/EUR misspelt/EUR 7 KEY lost TTL 3600",
    "DEPOSIT ann/EUR 500 KEY salary",
    "TRANSFER ann/EUR shop/EUR 200 KEY rent",
    "CLOSE gone/EUR KEY end",
];

#[test]
fn a_held_level_keeps_the_old_rules_and_its_keys_stay_retries_in_the_bank_and_in_a_copy() {
    let mut all = Processes::builder().clusters(2).servers(1).prepare();
    for server in [1, 2] {
        all.launch_with_level(server, 9);
        all.listens(server);
    }
    all.found();
    all.begins();
    let mut clients = Clients::to(&all.path, 1);
    for line in ["OPEN gone/EUR", HISTORY[0], HISTORY[1]] {
        clients.command(line);
    }
    assert_eq!(clients.command(HISTORY[9]), Answer::Refused { code: "INSUFFICIENT".into(), is_final: false });
    let stamps = HISTORY.map(|line| clients.command(line));
    assert!(stamps.iter().all(|answer| matches!(answer, Answer::Done(_))), "{stamps:?}");
    let december = "TRANSFER ann/EUR shop/EUR 10 KEY shared MEMO December";
    assert_eq!(clients.command(december), stamps[4]);

    run(&["raise-level", "--config", &all.path, "--yes"]).with_code(0);
    reach_level(&all, HIGHEST_LEVEL);
    let mut guest = Guest::of(&all, 1);
    guest.send("DEPOSIT ann/EUR 1 KEY ahead\r\nHOLD ann/EUR typo/EUR 1 KEY behind TTL 3600");
    let [_, held] = [guest.reply(), guest.reply()];
    assert!(held.starts_with("-UNKNOWNACCOUNT"), "L17: {held}");
    assert_eq!(HISTORY.map(|line| clients.command(line)), stamps, "L16: an old request stays a retry");
    for (line, field, original) in [
        (december, "memo", 4),
        ("OPEN ann/EUR LIMIT 100 META kyc failed", "metadata", 0),
        ("HOLD ann/EUR misspelt/EUR 7 KEY lost TTL 7200", "ttl", 7),
    ] {
        let Answer::Done(original) = stamps[original] else { unreachable!("all have succeeded") };
        assert_eq!(clients.command(line), Answer::Differs { field: field.into(), original }, "L16: {line}");
    }
    assert_eq!(clients.command("OPEN gone/EUR"), Answer::Refused { code: "CLOSED".into(), is_final: false });
    assert_eq!(clients.command("VOID ann/EUR HOLD lost KEY shared"), Answer::finally("IDREUSED"), "L16");

    let copy = Processes::builder().servers(1).start();
    for _ in 0..2 {
        import_text(&copy, &export(&all, &["--json"]), &[]).with_code(0);
        assert_eq!(sorted_accounts(&copy), sorted_accounts(&all));
    }
    let mut clients = Clients::to(&copy.path, 1);
    for line in HISTORY {
        let answer = clients.command(line);
        assert!(matches!(answer, Answer::Done(_)), "L9: {line} gets {answer:?} at the copy");
    }
    assert_eq!(sorted_accounts(&copy), sorted_accounts(&all));
}

#[test]
fn a_hold_needs_its_receiver_and_finds_it_once_it_is_opened() {
    let all = Processes::builder().clusters(2).servers(1).start();
    let [mut first, mut second] = [1, 2].map(|server| Clients::to(&all.path, server));
    first.command("OPEN ann/EUR LIMIT 100");
    for shop in ["a/EUR", "b/EUR", "c/EUR", "d/EUR"] {
        let hold = |key| format!("HOLD ann/EUR {shop} 1 KEY {key}-{shop} TTL 3600");
        assert_eq!(first.command(&hold("early")), Answer::finally("UNKNOWNACCOUNT"), "L17");
        second.command(&format!("OPEN {shop}"));
        assert!(matches!(first.command(&hold("later")), Answer::Done(_)), "L17: {shop} is open");
    }
}

#[test]
fn a_refusal_that_has_waited_in_a_pipeline_is_final_too() {
    let all = Processes::builder().servers(1).start();
    let mut guest = Guest::of(&all, 1);
    guest.send("TRANSFER 1 2 1 KEY ahead\r\nTRANSFER 1 11 5 KEY behind");
    let [_, refused] = [guest.reply(), guest.reply()];
    assert_eq!(Answer::of_resp(&refused), Answer::finally("UNKNOWNACCOUNT"));

    run(&["grow", "--config", &all.path, "--accounts", "11"]).with_code(0);
    assert_eq!(guest.ask("TRANSFER 1 11 5 KEY other"), "+OK");
    assert_eq!(
        Answer::of_resp(&guest.ask("TRANSFER 1 11 5 KEY behind")),
        Answer::finally("UNKNOWNACCOUNT"),
        "L15"
    );
}

#[test]
fn a_numbered_hold_that_was_posted_is_not_called_a_final_refusal() {
    let all = Processes::builder().servers(1).start();
    let bank = Bank::connect(&all.path).expect("a bank");
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 5 };
    let hold = || bank.hold("card", transfer, Duration::from_secs(3600));
    hold().expect("it has the money");
    bank.post("card", transfer).expect("a reservation");
    assert!(!hold().expect_err("the reservation has ended").is_final());
}

#[test]
fn an_import_accepts_the_opening_of_a_closed_account_only_as_it_was() {
    let all = Processes::builder().servers(1).start();
    let import = |limit| import_text(&all, &format!("account,limit\nann/EUR,{limit}\n"), &["--accounts"]);
    import(5).with_code(0);
    Guest::of(&all, 1).stamp("CLOSE ann/EUR KEY end");
    import(5).with_code(0);
    assert!(import(7).with_code(1).err.contains("closed"));
}
