//! Idempotency keys, retries and reservations (L5).

use super::*;

#[test]
fn a_repetition_gets_the_first_stamp_whatever_has_happened_since() {
    let mut d1 = TestShard::after(&[]);
    let opened = d1.done("OPEN a/EUR LIMIT 5");
    let first = d1.done("WITHDRAW a/EUR 5 KEY k MEMO one DATE 2026-01-01");
    d1.done("DEPOSIT a/EUR 5 KEY l");
    d1.done("LIMIT a/EUR 0");
    assert_eq!(d1.send("OPEN a/EUR LIMIT 5"), Repeated(opened));
    assert_eq!(d1.send("OPEN a/EUR"), No(Cause::Exists));
    d1.done("CLOSE a/EUR");
    assert_eq!(d1.send("TRANSFER a/EUR world/EUR 5 KEY k MEMO one"), Repeated(first));
    assert_eq!(d1.send("WITHDRAW a/EUR 5 KEY k"), Repeated(first));
    assert_eq!(d1.send("OPEN a/EUR LIMIT 5"), No(Cause::Closed), "L16");
    assert_eq!(d1.send("WITHDRAW a/EUR 4 KEY k"), No(Cause::KeyReused));
    assert_eq!(d1.effects.events.iter().count(), 0);
}

#[test]
fn a_transfer_that_differs_in_anything_is_no_repetition() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR", "OPEN c/EUR"]);
    let paid = d1.done("TRANSFER a/EUR b/EUR 1 KEY k");
    for line in ["c/EUR 1", "b/EUR 2", "b/EUR 1 FORCE", "B/EUR 1", "nobody/EUR 1", "world/EUR 1"] {
        assert_eq!(d1.send(&format!("TRANSFER a/EUR {line} KEY k")), No(Cause::KeyReused), "{line}");
    }
    assert_eq!(d1.send("HOLD a/EUR b/EUR 1 KEY k TTL 9"), No(Cause::KeyReused));
    assert_eq!(d1.send("TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 1"), Repeated(paid));
    d1.done("DEPOSIT a/EUR 1 KEY l");
    assert_eq!(d1.send("WITHDRAW a/EUR 1 KEY l"), No(Cause::KeyReused));
}

#[test]
fn a_reservation_is_recognised_after_its_receiver_was_opened() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let hold = "HOLD a/EUR b/EUR 1 KEY k TTL 9";
    let held = d1.done(hold);
    d1.done("OPEN b/EUR");
    assert_eq!(d1.send(hold), Repeated(held));
}

/// Accounts and keys are looked up ahead, before the earlier entries of the block take effect.
#[test]
fn an_entry_sees_the_accounts_and_keys_of_its_own_block() {
    let mut d1 = TestShard::after(&[]);
    let pay = "TRANSFER a/EUR b/EUR 1 KEY k";
    let lines = ["OPEN a/EUR LIMIT 9", "OPEN b/EUR", pay, pay];
    let range = TxnRange { first: 1, count: 4, ..d1.range };
    let entries = |out: &mut Vec<u8>| {
        for line in &lines {
            command::put_entry(out, &request(line), "", |_| true);
        }
    };
    let result = d1.apply(|out| command::put_ledger(out, range, &[D1], entries));
    let expected =
        [TxnStatus::Committed, TxnStatus::Committed, TxnStatus::Committed, TxnStatus::Keyed(KeyAnswer::Done)];
    assert_eq!(result.unpack(), Some(expected.into()));
    d1.range.first = 4;
    assert_eq!(
        (
            Repeated(result.notes().flatten().last().and_then(VoteNote::stamp).expect("a stamp")),
            d1.money("b/EUR").0
        ),
        (d1.send(pay), 1)
    );
}

#[test]
fn a_key_belongs_to_the_account_that_the_request_names() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR LIMIT 9"]);
    d1.done("TRANSACT b/EUR KEY refund TRANSFER b/EUR world/EUR 5 TRANSFER a/EUR b/EUR 1");
    assert_eq!(d1.send("TRANSACT b/EUR KEY refund TRANSFER b/EUR world/EUR 5"), No(Cause::KeyReused));
    d1.done("WITHDRAW a/EUR 1 KEY refund");
}

#[test]
fn a_repetition_is_compared_with_the_transfers_of_other_shards_too() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let line = |amount| format!("TRANSACT a/EUR KEY k TRANSFER a/EUR B/EUR 1 TRANSFER B/EUR C/EUR {amount}");
    let vote = d1.yes(&line(1));
    d1.commit(vote);
    assert_eq!([d1.send(&line(1)), d1.send(&line(2))], [Repeated(vote.1), No(Cause::KeyReused)]);
}

#[test]
fn an_in_doubt_key_makes_others_wait_and_an_abort_frees_it() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let pay = "TRANSFER a/EUR B/EUR 1 KEY k";
    let vote = d1.yes(pay);
    assert_eq!([pay, "CANCEL a/EUR KEY k", "VOID a/EUR KEY k"].map(|line| d1.send(line)), [PENDING; 3]);
    d1.abort(vote);
    d1.yes(pay);
}

/// The coordinator retries its prepare after a recoverer has committed the transaction here. If the
/// response said that the key is used, the coordinator would abort the transaction in the other
/// shard.
#[test]
fn the_register_comes_before_the_key() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let pay = "TRANSFER a/EUR B/EUR 1 KEY k";
    let vote = d1.yes(pay);
    d1.commit(vote);
    assert_eq!(answer(&d1.send_as(vote.0, &request(pay))), Done(vote.1));
}

#[test]
fn a_cancelled_key_is_never_used() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "DEPOSIT a/EUR 5 KEY used"]);
    let cancelled = d1.done("CANCEL a/EUR KEY k");
    assert_eq!(d1.effects.events.iter().count(), 1);
    for line in ["DEPOSIT a/EUR 1 KEY k", "HOLD a/EUR B/EUR 1 KEY k TTL 1", "FREEZE a/EUR KEY k"] {
        assert_eq!(d1.send(line), No(Cause::Cancelled), "{line}");
    }
    assert_eq!(d1.send("CANCEL a/EUR KEY k"), Repeated(cancelled));
    assert_eq!(d1.send("CANCEL a/EUR KEY used"), No(Cause::KeyReused));
}

#[test]
fn a_reservation_is_spent_or_given_up_once() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 20", "OPEN b/EUR"]);
    let holds = ["p", "v"].map(|key| format!("HOLD a/EUR b/EUR 10 KEY {key} TTL 9"));
    let held = holds.each_ref().map(|line| Repeated(d1.done(line)));
    for line in ["POST a/EUR b/EUR 11 KEY p", "POST a/EUR world/EUR 1 KEY p", "TRANSFER a/EUR b/EUR 10 KEY p"]
    {
        assert_eq!(d1.send(line), No(Cause::KeyReused), "{line}");
    }
    let ends = ["POST a/EUR b/EUR 7 KEY p", "VOID a/EUR KEY v"];
    let ended = ends.map(|line| Repeated(d1.done(line)));
    assert_eq!((ends.map(|line| d1.send(line)), holds.map(|line| d1.send(&line))), (ended, held));
    assert_eq!(d1.send("VOID a/EUR KEY p"), No(Cause::KeyReused));
    for line in ["POST a/EUR b/EUR 7 KEY v", "VOID a/EUR KEY never"] {
        assert_eq!(d1.send(line), No(Cause::NotReserved), "{line}");
    }
    assert_eq!(d1.money("a/EUR"), (-7, 0));
}

#[test]
fn a_deposit_can_be_reserved_under_the_key_of_its_receiver() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "HOLD world/EUR a/EUR 5 KEY k TTL 9"]);
    assert_eq!([d1.money("world/EUR"), d1.money("a/EUR")], [(0, 5), (0, 0)]);
    d1.done("POST world/EUR a/EUR 4 KEY k");
    assert_eq!([d1.money("world/EUR"), d1.money("a/EUR")], [(-4, 0), (4, 0)]);
}

/// The index knows only a part of a key's hash, which other keys may share.
#[test]
fn an_event_is_a_finding_only_for_its_own_account_and_key() {
    let d1 = TestShard::after(&["OPEN a/EUR", "DEPOSIT a/EUR 5 KEY k"]);
    let event = d1.effects.events.iter().next().expect("an event");
    for (line, is_found) in
        [("DEPOSIT a/EUR 5 KEY k", true), ("DEPOSIT a/EUR 5 KEY j", false), ("DEPOSIT b/EUR 5 KEY k", false)]
    {
        let mut bytes = Vec::new();
        command::put_entry(&mut bytes, &request(line), "", |_| true);
        let entry = command::LedgerEntry::decode(&bytes).expect("an entry");
        assert_eq!(crate::bank::command::KeyFinding::of(&entry, &event).is_some(), is_found, "{line}");
    }
}
