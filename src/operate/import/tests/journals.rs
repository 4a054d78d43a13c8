//! Exported journals, including those that only races and recoveries produce.

use serde_json::{Value, json};

use super::*;
use crate::ledger::Kind;

/// Entries of the account `a/E`, one millisecond apart.
fn journal(entries: &[Value]) -> String {
    let line = |(entry, millis): (&Value, u64)| {
        let mut entry = entry.clone();
        entry["stamp"] = format!("{millis}-100000000001").into();
        entry["account"] = "a/E".into();
        entry.to_string() + "\n"
    };
    entries.iter().zip(1_700_000_000_000..).map(line).collect()
}

fn open() -> Value {
    json!({"type": "open", "limit": "10"})
}

fn debit(kind: &str, key: &str, amount: u64) -> Value {
    let transfers = json!([{"from": "a/E", "to": "b/E", "amount": amount.to_string()}]);
    json!({"type": kind, "key": key, "transfers": transfers, "until": "2023-11-15T00:00:00.000Z"})
}

#[test]
fn only_an_overtaken_transaction_is_forced() {
    let limit = |limit| json!({"type": "limit", "limit": limit});
    let freeze = |state| json!({"type": "freeze", "state": state});
    let mut chargeback = debit("transfer", "back", 5);
    chargeback["forced"] = true.into();
    for (between, kind, is_forced) in [
        (vec![freeze("frozen-out")], "transfer", true),
        (vec![limit("7")], "transfer", true),
        (vec![chargeback], "transfer", true),
        (vec![debit("hold", "h", 2), limit("9")], "transfer", true),
        (vec![debit("hold", "h", 2), debit("expire", "h", 2), limit("8")], "transfer", false),
        (vec![debit("hold", "k", 8), limit("0")], "post", false),
        (vec![freeze("frozen-in")], "transfer", false),
        (vec![freeze("frozen"), json!({"type": "unfreeze"})], "transfer", false),
        (vec![debit("transfer", "its deposit was filtered out", 5)], "transfer", false),
        (vec![debit("transfer", "its deposit was filtered out", 5), limit("9")], "transfer", false),
    ] {
        let file = journal(&[vec![open()], between, vec![debit(kind, "k", 8)]].concat());
        assert_eq!(
            requests(&file, Contents::Journal).pop().expect("a request").is_forced,
            is_forced,
            "{file}"
        );
    }
}

#[test]
fn restores_expired_reservations_and_lost_holds_are_no_obstacle() {
    let file = journal(&[open(), debit("hold", "h", 1), json!({"type": "restore"}), debit("post", "k", 2)]);
    let kinds: Vec<Kind> = requests(file, Contents::Journal).iter().map(Request::kind).collect();
    assert_eq!(kinds, [Kind::Open(Limit::of(Amount(10))), Kind::Hold { seconds: 1 }, Kind::Transfer]);
}

#[test]
fn joined_exports_may_overlap_but_not_be_damaged() {
    let file = journal(&[open(), debit("transfer", "k", 1)]);
    let joined = format!("\u{feff}{file}\n{file}").replace('\n', "\r\n");
    assert_eq!(requests(joined, Contents::Journal), requests(&file, Contents::Journal));
    for (damaged, start) in [
        (file.split_inclusive('\n').rev().collect(), "line 2: the stamp does not follow that of line 1"),
        (file[..file.len() - 9].to_string(), "line 2: this is no whole entry"),
        (file.replace("open", "merge"), "line 1: the type \"merge\" is unknown"),
        (file.replace("until", "balance"), "line 2: this line is from a statement"),
    ] {
        assert_refused(damaged, Contents::Journal, start);
    }
    assert_refused(file, Contents::Accounts, "is JSON; leave out --accounts");
}
