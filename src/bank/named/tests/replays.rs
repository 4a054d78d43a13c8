//! Requests that an import replays (L9), and reservations after a recovery (R5).

use std::assert_matches;

use super::*;
use crate::bank::command::KeyFinding;
use crate::bank::levels::Feature;
use crate::bank::named::JournalEvent;
use crate::operate::reconcile::{Reconciled, Reconciliation, RecoveryItem, Survivor};

const OPEN: [&str; 2] = ["OPEN a/E LIMIT 9", "OPEN b/E"];

impl TestShard {
    /// Sends a request with the finding of a leader that has searched the whole journal.
    fn search_and_send(&mut self, request: &Request) -> TestAnswer {
        let mut bytes = Vec::new();
        command::put_entry(&mut bytes, request, "ann", |_| true);
        let entry = command::LedgerEntry::decode(&bytes).expect("an entry");
        let found = JournalEvent::all(&self.journal)
            .filter_map(|event| Some(KeyFinding::of(&entry, &event)?.compared(&entry, &event)))
            .last();
        let is_across =
            request.kind().pays() && request.transfers().iter().any(|one| one.to.as_str().contains('C'));
        let participants: &[ShardId] = if is_across { &[D1, D2] } else { &[D1] };
        self.range.first += 1;
        let range = self.range;
        let searched = self.bank.ledger().head().position;
        answer(&self.apply(|out| {
            command::put_ledger(out, range, participants, |out| out.extend(&bytes));
            command::set_findings(out, searched, found.map(|found| (0, found)).as_slice());
        }))
    }

    fn replay(&mut self, line: &str) -> TestAnswer {
        self.search_and_send(&request(line).replayed())
    }

    /// Checks the answers while the keys are in the state, and when only the journal has them.
    fn assert_answers(&mut self, expected: &[(Request, TestAnswer)]) {
        for _ in 0..2 {
            for (request, answer) in expected {
                assert_eq!(self.search_and_send(request), *answer, "{request}");
            }
            self.apply(|out| command::put_forget(out, u64::MAX));
        }
    }
}

fn stamp_of(answer: TestAnswer) -> Stamp {
    let (Done(stamp) | Yes(stamp)) = answer else { panic!("{answer:?}") };
    stamp
}

#[test]
fn a_replay_passes_limits_and_freezes_and_stays_the_same_request() {
    let mut d1 = TestShard::after(&[OPEN[0], OPEN[1], "FREEZE a/E", "OPEN z/E", "CLOSE z/E"]);
    for line in [
        "TRANSFER a/E b/E 20 KEY 1",
        "HOLD a/E b/E 20 KEY 2 TTL 9",
        "TRANSACT a/E KEY 3 TRANSFER a/E b/E 20 TRANSFER b/E a/E 1",
    ] {
        assert_eq!(d1.search_and_send(&request(line)), No(Cause::Frozen));
        let first = Repeated(stamp_of(d1.replay(line)));
        d1.assert_answers(&[(request(line), first), (request(line).replayed(), first)]);
    }
    assert_eq!(d1.money("a/E"), (-39, 20));
    assert_eq!(d1.replay("TRANSFER a/E z/E 1 KEY 4"), No(Cause::Closed));
}

#[test]
fn a_replayed_post_pays_once_after_its_reservation_has_ended() {
    let mut d1 = TestShard::after(&OPEN);
    let hold = "HOLD a/E b/E 9 KEY k TTL 1";
    let post = "POST a/E b/E 7 KEY k";
    let held = d1.done(hold);
    d1.wall += 2 * SECOND;
    assert_eq!(d1.send(post), No(Cause::NotReserved));
    let paid = Repeated(stamp_of(d1.replay(post)));
    d1.assert_answers(&[
        (request(hold), Repeated(held)),
        (request("HOLD a/E b/E 8 KEY k TTL 1"), No(Cause::KeyReused)),
        (request(post), paid),
        (request(post).replayed(), paid),
        (request("POST a/E b/E 6 KEY k").replayed(), No(Cause::KeyReused)),
        (request("VOID a/E KEY k"), No(Cause::KeyReused)),
    ]);
    assert_eq!(d1.money("a/E"), (-7, 0));
}

#[test]
fn a_replayed_post_leaves_another_reservation_with_its_key_alone() {
    let mut d1 = TestShard::after(&[OPEN[0], OPEN[1], "OPEN z/E", "HOLD a/E b/E 5 KEY k TTL 9"]);
    for post in ["POST a/E z/E 3 KEY k", "POST a/E b/E 300 KEY k"] {
        assert_eq!(d1.replay(post), No(Cause::KeyReused), "{post}");
    }
    d1.done("POST a/E b/E 5 KEY k");
}

#[test]
fn the_rest_of_a_partial_post_ends_its_replayed_reservation() {
    let mut d1 = TestShard::after(&[OPEN[0], OPEN[1], "OPEN z/E"]);
    stamp_of(d1.replay("HOLD a/E b/E 5 KEY k TTL 9"));
    stamp_of(d1.replay("POST a/E z/E 3 KEY k"));
    assert_eq!(d1.money("a/E"), (-3, 0));
}

#[test]
fn a_replayed_post_without_a_reservation_locks_its_key() {
    for has_hold in [true, false] {
        let mut d1 = TestShard::after(&OPEN);
        let hold = "HOLD a/E C/E 9 KEY k TTL 1";
        let post = "POST a/E C/E 7 KEY k";
        let held = has_hold.then(|| d1.done(hold));
        d1.wall += 2 * SECOND;
        let vote = stamp_of(d1.replay(post));
        d1.abort((d1.range, vote));
        assert_eq!(d1.send(post), No(Cause::NotReserved));
        let vote = stamp_of(d1.replay(post));
        let range = d1.range;
        assert_eq!([d1.replay(post), d1.send(hold)], [PENDING; 2]);
        d1.commit((range, vote));
        d1.assert_answers(&[
            (request(post), Repeated(vote)),
            (request(hold), Repeated(held.unwrap_or(vote))),
        ]);
        assert_eq!(d1.money("a/E"), (-7, 0));
    }
}

#[test]
fn a_replayed_block_follows_any_use_of_its_key_once() {
    let requests = ["TRANSFER a/E b/E 1 KEY k", "HOLD a/E b/E 1 KEY k TTL 9"];
    for earlier in [&[][..], &requests[..1], &requests[1..]] {
        let mut d1 = TestShard::after(&[&OPEN[..], earlier].concat());
        let block = request("CANCEL a/E KEY k").force().replayed();
        let blocked = stamp_of(d1.search_and_send(&block));
        let mut expected = vec![(block, Repeated(blocked))];
        for line in [requests[0], requests[1], "POST a/E b/E 1 KEY k", "CANCEL a/E KEY k"] {
            expected.push((request(line), No(Cause::KeyReused)));
        }
        d1.assert_answers(&expected);
        assert_eq!(d1.money("a/E").1, 0);
    }
}

#[test]
fn a_copy_with_older_rules_stops_before_a_replay() {
    let mut d1 = TestShard::after(&OPEN);
    let before = d1.bank.ledger().head();
    d1.replay("TRANSFER a/E b/E 1 KEY k");
    d1.done("TRANSFER a/E b/E 1 KEY later");
    let mut copy = crate::bank::named::Ledger::new(TOPOLOGY.placement(), D1);
    assert_eq!(copy.replay(&d1.journal, Feature::Replays.level() - 1, &mut Default::default()), Ok(()));
    assert_eq!(copy.head(), before);
}

/// D2 with the account `C/E`, after it has committed these requests of D1 without D1 knowing.
fn d2_after(requests: &[Request], wall: u64) -> TestShard {
    let mut d2 =
        TestShard { bank: Bank::new(TOPOLOGY, D2).with_shipped_rules(), wall, ..TestShard::after(&[]) };
    d2.range.session = Session::new(D1, 1);
    for (request, participants) in std::iter::once((&request("OPEN C/E"), &[D2][..]))
        .chain(requests.iter().map(|one| (one, &[D1, D2][..])))
    {
        d2.range.first += 1;
        let range = d2.range;
        let entry = |out: &mut Vec<u8>| command::put_entry(out, request, "ann", |_| true);
        if let Yes(vote) = answer(&d2.apply(|out| command::put_ledger(out, range, participants, entry))) {
            d2.commit((range, vote));
        }
    }
    d2
}

/// Recovers the bank at this second, and lets D1 continue then.
fn recover(d1: &mut TestShard, d2: &TestShard, seconds: u64) -> Vec<RecoveryItem> {
    let survivors = [&*d1, d2].map(|shard| Survivor { bank: shard.bank.clone(), is_complete: false });
    let mut reconciliation = Reconciliation::new(TOPOLOGY, survivors.into());
    reconciliation.add_events(D1, &d1.journal);
    reconciliation.add_events(D2, &d2.journal);
    let Reconciled { mut banks, events, items, .. } =
        reconciliation.finish(seconds, &[]).expect("one history");
    d1.bank = banks.remove(0);
    d1.journal.extend(&events[0]);
    d1.wall = seconds * SECOND;
    let BlockResult::Opened(session) = d1.apply(command::put_open) else { panic!("no session") };
    d1.range = TxnRange { session, first: 0, count: 1 };
    items
}

#[test]
fn a_recovery_gives_reservations_the_outage_back() {
    let mut d1 = TestShard::after(&[
        OPEN[0],
        OPEN[1],
        "HOLD a/E b/E 4 KEY lost TTL 60",
        "HOLD a/E b/E 5 KEY unused TTL 60",
    ]);
    let d2 = d2_after(&[], d1.wall);
    recover(&mut d1, &d2, 90_000);
    d1.wall += (3600 + 59) * SECOND;
    d1.done("POST a/E b/E 4 KEY lost");
    d1.wall += 3 * SECOND;
    assert_eq!(d1.send("POST a/E b/E 5 KEY unused"), No(Cause::NotReserved));
}

#[test]
fn a_restore_prolongs_reservations_only_if_one_would_end_within_its_allowance() {
    for (ttl, is_prolonged) in [(60, true), (10_000 + 3500, true), (10_000 + 3700, false)] {
        let d1 = TestShard::after(&[OPEN[0], &format!("HOLD a/E b/E 4 KEY k TTL {ttl}")]);
        let mut banks = [d1.bank.clone(), d2_after(&[], d1.wall).bank];
        let deadline = d1.bank.ledger().next_deadline().expect("a reservation");

        crate::bank::begin_restored(&mut banks, d1.wall / SECOND + 10_000).expect("a whole bank");
        let added = banks[0].ledger().next_deadline().expect("a reservation") - deadline;
        assert!(
            if is_prolonged { added >= (10_000 + 3600) * SECOND } else { added == 0 },
            "R5: {ttl}, {added}"
        );
    }
}

#[test]
fn prolonged_reservations_follow_from_the_journal() {
    let mut d1 = TestShard::after(&[OPEN[0], "HOLD a/E b/E 4 KEY k TTL 60"]);
    let d2 = d2_after(&[], d1.wall);
    recover(&mut d1, &d2, 90_000);
    let mut copy = crate::bank::named::Ledger::new(TOPOLOGY.placement(), D1);
    assert_eq!(copy.replay(&d1.journal, Feature::Replays.level(), &mut Default::default()), Ok(()));
    assert_eq!(copy.checksum_at_cut(), d1.bank.ledger().checksum_at_cut(), "G1");
}

#[test]
fn a_recovery_completes_a_replayed_post_behind_the_end_of_its_reservation() {
    let hold = "HOLD a/E C/E 9 KEY k TTL 1";
    let post = request("POST a/E C/E 7 KEY k");
    let mut d1 = TestShard::after(&OPEN);
    let held = d1.done(hold);
    d1.done("VOID a/E KEY k");
    let d2 = d2_after(&[post.clone().replayed()], d1.wall + SECOND);
    let items = recover(&mut d1, &d2, 2000);
    assert_matches!(items[..], [RecoveryItem::Completed(D1, _)], "{items:?}");
    assert_matches!(d1.search_and_send(&post), Repeated(_));
    assert_eq!((d1.send(hold), d1.money("a/E")), (Repeated(held), (-7, 0)));
}

#[test]
fn a_comparison_with_a_release_says_nothing_about_the_post_that_replaces_it() {
    let mut d1 = TestShard::after(&[OPEN[0], OPEN[1], "DEPOSIT a/E 9 KEY in", "HOLD a/E b/E 9 KEY k TTL 9"]);
    d1.done("VOID a/E KEY k");
    let mut bytes = Vec::new();
    command::put_entry(&mut bytes, &request("POST a/E b/E 7 KEY k MEMO second"), "", |_| true);
    let entry = LedgerEntry::decode(&bytes).expect("an entry");
    let finding = KeyFinding::nothing().compared(&entry, &d1.recent_original(&entry).expect("the release"));

    stamp_of(d1.replay("POST a/E b/E 7 KEY k MEMO first"));
    d1.range.first += 1;
    let range = d1.range;
    let result = d1.apply(|out| {
        command::put_ledger(out, range, &[D1], |out| out.extend(&bytes));
        command::set_findings(out, 0, &[(0, finding)]);
    });
    assert_eq!(answer(&result), PENDING, "L16");
}
