//! Exported journals, including those that only races and recoveries produce.

use serde_json::{Value, json};

use super::*;
use crate::ledger::reversal::is_partial_key;
use crate::ledger::{Direction, Kind};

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
fn an_overtaken_transaction_is_replayed_as_it_was() {
    let freeze = json!({"type": "freeze", "state": "frozen-out"});
    let file = journal(&[open(), freeze, debit("transfer", "k", 8)]);
    let [a, b] = ["a/E", "b/E"].map(|name| name.parse().expect("a name"));
    assert_eq!(requests(file, FileKind::Journal)[2], Request::transfer("k", &a, &b, Amount(8)).replayed());
}

#[test]
fn a_post_keeps_the_hash_of_its_idempotency_key() {
    let key = crate::ledger::PostKey::of("parcel-1");
    let mut post = debit("post", "k", 1);
    post["post_key"] = key.to_text().into();
    assert_eq!(requests(journal(&[post]), FileKind::Journal)[0].labels.post_key(), Some(key));
}

#[test]
fn a_freeze_keeps_its_direction() {
    let second = json!({"type": "freeze", "state": "frozen", "direction": "in"});
    let file = journal(&[second, json!({"type": "freeze", "state": "frozen"})]);
    let kinds: Vec<Kind> = requests(file, FileKind::Journal).iter().map(Request::kind).collect();
    assert_eq!(kinds, [Direction::In, Direction::Both].map(Kind::Freeze));
}

#[test]
fn the_rest_of_a_partial_transaction_keeps_its_key_while_its_owner_pays() {
    let transfers = json!([{"from": "world/E", "to": "b/E", "amount": "1"}]);
    let rest = json!({"type": "post", "key": "lost", "transfers": transfers});
    let block = json!({"type": "cancel", "key": "lost", "forced": true});
    let all = requests(journal(&[debit("transfer", "kept", 1), rest, block]), FileKind::Journal);
    let keys: Vec<&str> = all.iter().filter_map(|request| request.key.as_deref()).collect();
    assert_eq!(keys, ["kept", "~partial:1700000000001-100000000001", "lost"]);
    assert!(all[2].blocks_key());
    assert!(is_partial_key(keys[1].as_bytes()) && !is_partial_key(b"~partial:x"));
}

#[test]
fn restores_expired_reservations_and_lost_holds_are_no_obstacle() {
    let file = journal(&[open(), debit("hold", "h", 1), json!({"type": "restore"}), debit("post", "k", 2)]);
    let kinds: Vec<Kind> = requests(file, FileKind::Journal).iter().map(Request::kind).collect();
    assert_eq!(kinds, [Kind::Open(Limit::of(Amount(10))), Kind::Hold { seconds: 1 }, Kind::Post]);
}

#[test]
fn joined_exports_may_overlap_but_not_be_damaged() {
    let file = journal(&[open(), debit("transfer", "k", 1)]);
    let joined = format!("\u{feff}{file}\n{file}").replace('\n', "\r\n");
    assert_eq!(requests(joined, FileKind::Journal), requests(&file, FileKind::Journal));
    for (damaged, start) in [
        (file.split_inclusive('\n').rev().collect(), "line 2: the stamp does not follow that of line 1"),
        (file[..file.len() - 9].to_string(), "line 2: this is not a complete entry"),
        (file.replace("open", "merge"), "line 1: the type \"merge\" is unknown"),
        (file.replace("until", "balance"), "line 2: this line is from a statement"),
    ] {
        assert_refused(damaged, FileKind::Journal, start);
    }
    assert_refused(file, FileKind::Accounts, "is JSON; leave out --accounts");
}
