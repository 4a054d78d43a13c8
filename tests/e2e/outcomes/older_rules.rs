//! Keys that a bank has stored at level 9, and the rules that it follows while it holds that level.

use shardpaxosbank::config::rules::HIGHEST_LEVEL;

use super::clients::{Answer, Clients};
use crate::import::{export, import_text, sorted_accounts};
use crate::stored::reach_level;
use crate::support::processes::Processes;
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
