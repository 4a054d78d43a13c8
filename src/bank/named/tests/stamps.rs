//! Stamps, and reservations that end by the wall clock (L3, L4).

use super::*;
use crate::bank::begin_restored;

/// A stamp of D2, whose clock is far ahead.
fn in_2090() -> Stamp {
    Stamp::new(120 * 365 * 24 * 3600 * SECOND, D2)
}

#[test]
fn stamps_follow_the_wall_time_and_never_fall() {
    let mut d1 = TestShard::after(&[]);
    let start = d1.wall;
    let mut stamps = Vec::new();
    for (name, wall) in [("a", start), ("b", start), ("c", start - SECOND), ("d", start + SECOND)] {
        d1.wall = wall;
        stamps.push(d1.done(&format!("OPEN {name}/EUR LIMIT 1")));
    }
    stamps.extend([d1.yes("TRANSFER a/EUR B/EUR 1 KEY k").1, d1.done("CLOSE b/EUR")]);
    assert_eq!(stamps, [0, 1, 2, SECOND, SECOND + 1, SECOND + 2].map(|later| Stamp::new(start + later, D1)));
}

#[test]
fn money_is_not_spent_before_it_came() {
    let mut d1 = TestShard::after(&["OPEN a/EUR"]);
    let (credit, _) = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    d1.commit((credit, in_2090()));
    assert!(d1.done("WITHDRAW a/EUR 5 KEY k") > in_2090());
}

#[test]
fn a_commit_needs_a_stamp_that_is_not_below_the_vote() {
    let mut d1 = TestShard::after(&["OPEN a/EUR"]);
    let (range, vote) = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    assert!(d1.apply(|out| command::put_outcome(out, range, &[1])).has(TxnStatus::Invalid));
    assert_eq!(d1.outcome(range, Some(Stamp::new(vote.nanos() - 1, D2))), Other(TxnStatus::Invalid));
    assert_eq!((d1.money("a/EUR"), d1.bank.locks().len()), ((0, 0), 1));
    d1.commit((range, in_2090()));
    d1.commit((range, in_2090()));
    assert_eq!(d1.outcome(range, Some(vote)), Other(TxnStatus::Invalid));
}

#[test]
fn a_fence_finds_the_stamp_until_the_register_is_forgotten() {
    let mut d1 = TestShard::after(&["OPEN a/EUR"]);
    let (range, vote) = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    let fence = |d1: &mut TestShard| answer(&d1.apply(|out| command::put_fence(out, range)));
    d1.apply(|out| command::put_mark(out, range.session, range.first + 1));
    assert_eq!(fence(&mut d1), Yes(vote));
    d1.commit((range, in_2090()));
    assert_eq!(fence(&mut d1), Done(in_2090()));
    d1.apply(|out| command::put_mark(out, range.session, range.first + 1));
    assert_eq!(d1.apply(|out| command::put_fence(out, range)).notes().count(), 0);

    // The notes of a session that is never marked go when it expires.
    let size = d1.bank.image_bytes();
    d1.send("CLOSE a/EUR");
    d1.apply(|out| command::put_close(out, range.session, 0));
    d1.apply(|out| command::put_expire(out, range.session, &[]));
    assert!(d1.bank.image_bytes() < size);
}

#[test]
fn a_reservation_ends_by_the_wall_time_and_not_by_the_time_of_the_shard() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "HOLD a/EUR B/EUR 1 KEY before TTL 5"]);
    let (credit, _) = d1.yes("TRANSFER B/EUR a/EUR 5 KEY k");
    d1.commit((credit, in_2090()));
    d1.done("HOLD a/EUR B/EUR 2 KEY after TTL 5");
    assert!(d1.effects.events.iter().map(|event| event.details.until).eq([Some(d1.wall + 5 * SECOND)]));
    d1.wall += 5 * SECOND - 1;
    d1.apply(command::put_wall_time);
    assert_eq!(d1.money("a/EUR"), (5, 3));
    d1.wall += 1;
    d1.apply(command::put_wall_time);
    assert_eq!(d1.money("a/EUR"), (5, 0));
    // Each expiry gets its own stamp, after all stamps that a reader may have seen.
    let ends: Vec<_> =
        d1.effects.events.iter().map(|event| (event.details.is_expiry, event.stamp.nanos())).collect();
    assert_eq!(ends, [2, 3].map(|later| (true, in_2090().nanos() + later)));
    assert_eq!(d1.send("POST a/EUR B/EUR 1 KEY before"), No(Cause::NotReserved));
}

#[test]
fn the_outcome_decides_about_a_reservation_that_is_being_spent() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let [one, other] = ["one", "other"].map(|key| {
        d1.done(&format!("HOLD a/EUR B/EUR 4 KEY {key} TTL 5"));
        d1.yes(&format!("POST a/EUR B/EUR 3 KEY {key}"))
    });
    d1.wall += 60 * SECOND;
    assert_eq!((d1.send("VOID a/EUR KEY one"), d1.money("a/EUR")), (PENDING, (0, 8)));
    d1.commit(one);
    d1.abort(other);
    assert_eq!(d1.send("POST a/EUR B/EUR 3 KEY other"), No(Cause::NotReserved));
    assert_eq!(d1.money("a/EUR"), (-3, 0));
}

/// One block ends only a limited number of reservations.
#[test]
fn a_post_looks_at_the_deadline_itself() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT NONE", "HOLD a/EUR world/EUR 1 KEY last TTL 6"]);
    let hold = request("HOLD a/EUR B/EUR 1 KEY k TTL 5");
    let many = TxnRange { first: 100, count: 4096, ..d1.range };
    let entries = |out: &mut Vec<u8>| {
        for n in many.seqs() {
            command::put_entry(out, &hold.clone().key(&n.to_string()), "", |_| true);
        }
    };
    d1.apply(|out| command::put_ledger(out, many, &[D1], entries));
    assert_eq!(d1.money("a/EUR"), (0, 4097));
    d1.wall += 6 * SECOND;
    assert_eq!(d1.send("POST a/EUR world/EUR 1 KEY last"), No(Cause::NotReserved));
}

#[test]
fn a_restored_bank_finishes_with_the_highest_vote_and_begins_beyond_all_times() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9"]);
    let mut d2 = Bank::new(TOPOLOGY, D2).with_shipped_rules();
    let pay = "TRANSFER a/EUR B/EUR 5 KEY k";
    let (range, _) = d1.yes(pay);
    for (range, line, shards) in
        [(TxnRange { first: 9, ..range }, "OPEN B/EUR", &[D2][..]), (range, pay, &[D1, D2])]
    {
        let mut bytes = Vec::new();
        command::put_open(&mut bytes);
        command::put_ledger(&mut bytes, range, shards, |out| {
            command::put_entry(out, &request(line), "", |_| true)
        });
        command::set_wall_time(&mut bytes, in_2090().nanos() - 1);
        d2.apply(d2.applied().next(), &Value(bytes.into()), &mut SlotEffects::default());
    }
    let mut banks = [d1.bank, d2];
    begin_restored(&mut banks, 2000).expect("numbers are left");
    assert_eq!(banks.each_ref().map(|bank| bank.ledger().time()), [in_2090().nanos() + 1; 2]);
    let [bank, d2] = banks;
    let mut d1 = TestShard {
        bank,
        range: TxnRange { session: Session::new(D2, 1 << 40), ..range },
        ..TestShard::after(&[])
    };
    assert_eq!((d1.send(pay), d1.money("a/EUR").0, d2.ledger().sums()["EUR"]), (Repeated(in_2090()), -5, 5));
}
