//! The metadata of accounts and of entries (L13).

use super::*;
use crate::bank::levels::Feature;
use crate::bank::named::pair_hash;
use crate::base::types::Reason;
use crate::ledger::Metadata;

impl TestShard {
    fn metadata(&self, name: &str) -> String {
        let info = self.bank.ledger().account(&account_of(&placed(name))).expect("an open account");
        info.metadata().to_string()
    }

    /// The metadata of each event of the last slot.
    fn recorded(&self) -> Vec<String> {
        let entries = self.effects.events.iter().filter_map(|event| event.entry);
        entries.map(|entry| Metadata::from(entry.metadata()).to_string()).collect()
    }

    fn has_holder(&self, name: &str, value: &str) -> bool {
        self.bank.ledger().metadata().next_holder(pair_hash((name.as_bytes(), value.as_bytes())), 0).is_some()
    }
}

/// The words for `count` pairs whose names begin with `prefix`.
fn pairs(prefix: &str, count: usize, value: &str) -> String {
    (0..count).map(|n| format!(" META {prefix}{n} {value}")).collect()
}

#[test]
fn an_edit_changes_the_names_that_it_lists_and_their_index() {
    let mut d1 = TestShard::after(&["OPEN a/EUR META tier free META trial yes META land de", "OPEN b/EUR"]);
    d1.done("METADATA a/EUR META tier gold UNSET trial UNSET never");
    assert_eq!(d1.recorded(), [r#"{"never":null,"tier":"gold","trial":null}"#]);
    d1.done("METADATA a/EUR META plan year");

    assert_eq!(d1.metadata("a/EUR"), r#"{"land":"de","plan":"year","tier":"gold"}"#, "L13");
    assert_eq!(d1.metadata("b/EUR"), "{}");
    let indexed = [("tier", "gold"), ("land", "de"), ("tier", "free"), ("trial", "yes")];
    assert_eq!(indexed.map(|(name, value)| d1.has_holder(name, value)), [true, true, false, false], "J12");
}

#[test]
fn only_an_opening_and_an_edit_give_metadata_to_an_account() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9 META tier free", "OPEN b/EUR"]);
    for line in [
        "DEPOSIT a/EUR 5 KEY 1",
        "TRANSFER a/EUR b/EUR 1 KEY 2",
        "HOLD a/EUR b/EUR 1 KEY 3 TTL 60",
        "POST a/EUR b/EUR 1 KEY 3",
        "CANCEL a/EUR KEY 4",
        "LIMIT a/EUR 5",
        "FREEZE a/EUR",
        "UNFREEZE a/EUR",
    ] {
        d1.done(&format!("{line} META tier gold"));
        assert_eq!(d1.recorded(), [r#"{"tier":"gold"}"#], "L13: {line}");
    }

    let vote = d1.yes("TRANSFER a/EUR C/EUR 1 KEY 5 META tier gold");
    d1.commit(vote);
    assert_eq!(d1.recorded(), [r#"{"tier":"gold"}"#], "L13");
    assert_eq!(d1.metadata("a/EUR"), r#"{"tier":"free"}"#);
}

#[test]
fn a_request_with_other_metadata_is_no_retry() {
    let mut d1 = TestShard::after(&[]);
    let opened = d1.done("OPEN a/EUR META tier free");
    let paid = d1.done("DEPOSIT a/EUR 5 KEY in META invoice 903");
    let edited = d1.done("METADATA a/EUR META tier gold KEY up");
    d1.done("METADATA a/EUR META tier silver");

    assert_eq!(d1.send("OPEN a/EUR META tier free"), Repeated(opened));
    assert_eq!(d1.send("OPEN a/EUR META tier silver"), No(Cause::KeyReused), "L16");
    assert_eq!(d1.send("DEPOSIT a/EUR 5 KEY in META invoice 903"), Repeated(paid));
    assert_eq!(d1.send("DEPOSIT a/EUR 5 KEY in META invoice 904"), No(Cause::KeyReused), "L16");
    assert_eq!(d1.send("METADATA a/EUR META tier gold KEY up"), Repeated(edited));
    assert_eq!(d1.send("METADATA a/EUR META tier other KEY up"), No(Cause::KeyReused), "L5");
    assert_eq!(d1.metadata("a/EUR"), r#"{"tier":"silver"}"#);
}

#[test]
fn the_end_of_a_reservation_inherits_no_metadata() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR"]);
    for key in ["posted", "voided", "expires"] {
        d1.done(&format!("HOLD a/EUR b/EUR 1 KEY {key} TTL 60 META order 7"));
    }

    for line in ["POST a/EUR b/EUR 1 KEY posted", "VOID a/EUR KEY voided"] {
        d1.done(line);
        assert_eq!(d1.recorded(), ["{}"], "{line}");
    }
    d1.wall += 61 * SECOND;
    d1.apply(command::put_wall_time);
    assert_eq!(d1.recorded(), ["{}"]);
}

#[test]
fn edits_cannot_take_an_account_beyond_the_limits() {
    let long = "v".repeat(Metadata::MAX_VALUE_CHARS);
    for (full, more) in [(pairs("n", Metadata::MAX_PAIRS, "v"), "v"), (pairs("n", 8, &long), &long[..])] {
        let mut d1 = TestShard::after(&[&format!("OPEN a/EUR{full}")]);
        let before = d1.metadata("a/EUR");
        assert_eq!(d1.send(&format!("METADATA a/EUR META new {more} KEY k")), No(Cause::MetadataFull), "L13");
        assert_eq!(d1.metadata("a/EUR"), before);

        d1.done(&format!("METADATA a/EUR META new {more} UNSET n0 KEY k"));
    }
}

#[test]
fn a_frozen_account_takes_an_edit_and_a_closed_one_keeps_its_metadata() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "FREEZE a/EUR", "METADATA a/EUR META case 12"]);
    d1.done("CLOSE a/EUR");
    assert_eq!(d1.send("METADATA a/EUR UNSET case"), No(Cause::Closed));
    assert_eq!(d1.send("METADATA x/EUR META case 12"), No(Cause::UnknownAccount));
    assert_eq!(d1.metadata("a/EUR"), r#"{"case":"12"}"#);
}

#[test]
fn a_shard_refuses_a_tag_that_its_level_does_not_know() {
    let mut d1 = TestShard { bank: Bank::new(TOPOLOGY, D1), ..TestShard::after(&[]) };
    d1.apply(|out| {
        command::put_level(out, Rules { level: Feature::Metadata.level() - 1, locks: Locks::Shared }, "")
    });
    d1.done("OPEN a/EUR REF known");

    for line in ["OPEN b/EUR", "DEPOSIT a/EUR 5 KEY in", "TRANSFER a/EUR C/EUR 1 KEY out", "METADATA a/EUR"] {
        let refusal = Other(TxnStatus::Aborted(Reason::InvalidAmount));
        assert_eq!(d1.send(&format!("{line} META tier gold")), refusal, "L13: {line}");
        assert_eq!(d1.effects.events.iter().count(), 0);
    }
}
