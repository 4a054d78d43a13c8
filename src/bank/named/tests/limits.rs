//! Limits, the size of a balance, freezing and closing (L1, L6).

use super::*;
use crate::bank::named::commit::MAX_ENDED;
use crate::base::config::rules::HIGHEST_LEVEL;

const MAX: i64 = i64::MAX;

#[test]
fn a_debit_needs_the_available_balance_and_the_limit() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 50", "OPEN b/EUR", "DEPOSIT a/EUR 30 KEY in"]);
    d1.done("HOLD a/EUR b/EUR 20 KEY h TTL 9");
    assert_eq!(d1.send("TRANSFER a/EUR b/EUR 61 KEY k"), No(Cause::Insufficient));
    assert_eq!(d1.send("HOLD a/EUR b/EUR 61 KEY k TTL 9"), No(Cause::Insufficient));
    d1.done("TRANSFER a/EUR b/EUR 60 KEY k");
    // A lower limit stops further debits, but neither a credit nor the spending of reserved money.
    d1.done("LIMIT a/EUR 0");
    assert_eq!(d1.send("WITHDRAW a/EUR 1 KEY l"), No(Cause::Insufficient));
    d1.done("TRANSFER b/EUR a/EUR 1 KEY l");
    assert_eq!(
        d1.send("TRANSACT a/EUR KEY h POST a/EUR b/EUR 15 TRANSFER a/EUR b/EUR 6"),
        No(Cause::Insufficient)
    );
    d1.done("TRANSACT a/EUR KEY h POST a/EUR b/EUR 15 TRANSFER a/EUR b/EUR 5");
    d1.done("WITHDRAW a/EUR 1 KEY l FORCE");
    assert_eq!(d1.money("a/EUR"), (-50, 0));
}

#[test]
fn only_the_net_change_must_be_covered() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "OPEN b/EUR"]);
    d1.done("TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 5 TRANSFER world/EUR a/EUR 5");
    assert_eq!([d1.money("a/EUR"), d1.money("b/EUR")], [(0, 0), (5, 0)]);
}

#[test]
fn in_doubt_money_is_neither_spent_twice_nor_before_it_came() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "DEPOSIT a/EUR 10 KEY in"]);
    let debit = d1.yes("TRANSFER a/EUR B/EUR 7 KEY out");
    let credit = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    assert_eq!(d1.send("WITHDRAW a/EUR 4 KEY w"), CONTENDED);
    assert_eq!(d1.send("WITHDRAW a/EUR 15 KEY w"), CONTENDED);
    assert_eq!(d1.send("WITHDRAW a/EUR 16 KEY w"), No(Cause::Insufficient));
    d1.done("WITHDRAW a/EUR 3 KEY w");
    // A YES stays valid whatever changes afterwards.
    d1.done("FREEZE a/EUR");
    d1.commit(debit);
    d1.abort(credit);
    assert_eq!(d1.money("a/EUR"), (0, 0));
}

#[test]
fn exclusive_locks_keep_others_from_an_account_but_not_from_world() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "OPEN b/EUR"]);
    d1.apply(|out| command::put_level(out, Rules { level: HIGHEST_LEVEL, locks: Locks::Exclusive }, ""));
    d1.yes("TRANSACT a/EUR KEY k TRANSFER world/EUR a/EUR 5 TRANSFER a/EUR C/EUR 1");
    assert_eq!(
        d1.send("DEPOSIT a/EUR 1 KEY l"),
        Other(TxnStatus::Aborted(crate::base::types::Reason::LockContention))
    );
    d1.done("DEPOSIT b/EUR 1 KEY l");
}

#[test]
fn a_balance_fits_whatever_becomes_of_locks_and_reservations() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "OPEN b/EUR LIMIT NONE", "OPEN c/EUR"]);
    let credit = d1.yes(&format!("TRANSFER B/EUR a/EUR {} KEY k", MAX - 1));
    assert_eq!(d1.send("DEPOSIT a/EUR 2 KEY l"), CONTENDED);
    d1.done("DEPOSIT a/EUR 1 KEY l");
    d1.commit(credit);
    assert_eq!(d1.send("DEPOSIT a/EUR 1 KEY m"), No(Cause::Overflow));

    d1.done(&format!("HOLD b/EUR C/EUR {MAX} KEY h TTL 9"));
    assert_eq!(d1.send("WITHDRAW b/EUR 2 KEY m FORCE"), No(Cause::Overflow));
    d1.done("WITHDRAW b/EUR 1 KEY m");
    let post = d1.yes(&format!("POST b/EUR C/EUR {MAX} KEY h"));
    d1.commit(post);
    assert_eq!([d1.money("a/EUR").0, d1.money("b/EUR").0], [MAX.into(), i64::MIN.into()]);
}

#[test]
fn world_has_more_than_64_bits() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "OPEN b/EUR"]);
    for name in &["a", "b"] {
        d1.done(&format!("DEPOSIT {name}/EUR {MAX} KEY k"));
    }
    assert_eq!(d1.money("world/EUR").0, -2 * i128::from(MAX));
}

#[test]
fn a_frozen_account_is_no_corridor() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN f/EUR", "OPEN b/EUR", "FREEZE f/EUR OUT"]);
    let through = "TRANSACT a/EUR KEY k TRANSFER a/EUR f/EUR 5 TRANSFER f/EUR b/EUR 5";
    assert_eq!(d1.send(through), No(Cause::Frozen));
    d1.done("TRANSFER a/EUR f/EUR 1 KEY l");
    d1.done("FREEZE f/EUR IN");
    assert_eq!(d1.send("TRANSFER a/EUR f/EUR 1 KEY m"), No(Cause::Frozen));
    assert_eq!(d1.send("WITHDRAW f/EUR 1 KEY m"), No(Cause::Frozen));
    d1.done("WITHDRAW f/EUR 1 KEY m FORCE");
    d1.done("UNFREEZE f/EUR");
    d1.done(through);
}

#[test]
fn a_reservation_of_a_frozen_account_can_end_but_not_be_posted() {
    let mut d1 =
        TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR", "HOLD a/EUR nobody/EUR 1 KEY v TTL 9"]);
    d1.done("HOLD a/EUR b/EUR 5 KEY h TTL 9");
    d1.done("FREEZE a/EUR");
    assert_eq!(d1.send("POST a/EUR b/EUR 5 KEY h"), No(Cause::Frozen));
    assert_eq!(d1.send("HOLD a/EUR b/EUR 1 KEY i TTL 9"), No(Cause::Frozen));
    d1.done("VOID a/EUR KEY v");
    assert_eq!(d1.money("a/EUR"), (0, 5));
}

#[test]
fn only_an_empty_account_is_closed_and_it_stays_so() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "HOLD a/EUR B/EUR 1 KEY h TTL 9"]);
    assert_eq!(d1.send("CLOSE a/EUR"), No(Cause::NotEmpty));
    d1.done("VOID a/EUR KEY h");
    let credit = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    assert_eq!(d1.send("CLOSE a/EUR"), CONTENDED);
    d1.commit(credit);
    assert_eq!(d1.send("CLOSE a/EUR"), No(Cause::NotEmpty));
    d1.done("WITHDRAW a/EUR 5 KEY w");
    d1.done("CLOSE a/EUR");
    for line in ["TRANSFER world/EUR a/EUR 1 KEY l FORCE", "UNFREEZE a/EUR", "LIMIT a/EUR 1", "CLOSE a/EUR"] {
        assert_eq!(d1.send(line), No(Cause::Closed), "{line}");
    }
}

#[test]
fn the_blocks_of_a_slot_share_one_limit_on_expiries() {
    const HOLDS: usize = MAX_ENDED + 10;
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT NONE", "OPEN b/EUR"]);
    let range = TxnRange { first: d1.range.first + 1, count: HOLDS as u32, ..d1.range };
    let put_holds = |out: &mut Vec<u8>| {
        for key in 0..HOLDS {
            command::put_entry(out, &request(&format!("HOLD a/EUR b/EUR 1 KEY {key} TTL 1")), "", |_| true);
        }
    };
    d1.apply(|out| command::put_ledger(out, range, &[D1], put_holds));

    d1.wall += 2 * SECOND;
    for expected in [MAX_ENDED, HOLDS - MAX_ENDED] {
        d1.apply(|out| {
            command::put_wall_time(out);
            command::put_wall_time(out);
        });
        assert_eq!(d1.effects.events.iter().count(), expected, "Q6");
    }
}
