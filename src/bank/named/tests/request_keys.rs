//! Request keys (L10), refused keys (L15) and exclusive keys (L16), in the state and after they
//! have moved to the index.

use super::*;
use crate::bank::command::EncodedRequest;
use crate::ledger::{Decline, Difference, Field};

const HELD: [&str; 4] = [
    "OPEN a/EUR LIMIT 99",
    "OPEN b/EUR",
    "HOLD a/EUR b/EUR 40 KEY h TTL 9",
    "HOLD a/EUR B/EUR 40 KEY far TTL 9",
];

impl TestShard {
    /// Sends a request with the findings of a search in the whole journal, and returns its note.
    fn note_after_search(&mut self, line: &str) -> VoteNote {
        let mut bytes = Vec::new();
        command::put_entry(&mut bytes, &request(line), "", |_| true);
        let entry = LedgerEntry::decode(&bytes).expect("an entry");
        let events: Vec<JournalEvent<'_>> = JournalEvent::all(&self.journal).collect();
        let find = |judge: fn(&LedgerEntry<'_>, &JournalEvent<'_>) -> Option<KeyFinding>| {
            events.iter().rev().find_map(|event| judge(&entry, event))
        };
        let rules = self.bank.rules();
        let first = find(|request, event| Some(KeyFinding::of(request, event)?.compared(request, event)));
        let first = first.or(find(KeyFinding::of_usage).filter(|_| entry.needs_unused_key(rules)));
        let own = find(KeyFinding::of_request_key).filter(|_| !entry.request_key.is_empty());
        let first = first.unwrap_or_else(KeyFinding::nothing);
        let finding = own.map_or(first, |own| first.join(own, rules));
        let searched = self.journal.len() as u64;
        self.range.first += 1;
        let range = self.range;
        let result = self.apply(|out| {
            command::put_ledger(out, range, &[D1], |out| out.extend(&bytes));
            command::set_findings(out, searched, &[(0, finding)]);
        });
        result.notes().next().flatten().expect("a note")
    }

    /// Records that the request `line` is refused for `cause`.
    fn refuse(&mut self, line: &str, cause: Cause) {
        let refused = request(line);
        let mut record = Request::cancel(refused.own_key().expect("a key"), refused.account());
        record.labels.set_refusal(EncodedRequest::from(refused).entry().refusal_for(cause.into()));
        self.range.first += 1;
        assert!(matches!(answer(&self.send_as(self.range, &record)), Done(_)), "L15: {line}");
    }

    fn forget(&mut self) {
        self.apply(|out| command::put_forget(out, u64::MAX));
    }
}

#[test]
fn the_state_and_the_index_give_the_same_answers() {
    let mut d1 = TestShard::after(&HELD);
    let posted = d1.done("POST a/EUR b/EUR 20 HOLD h KEY one");
    let voided = d1.done("VOID a/EUR HOLD far KEY two");
    d1.done("HOLD a/EUR b/EUR 9 KEY plain TTL 9");
    let plain = d1.done("POST a/EUR b/EUR 9 KEY plain");
    d1.done("HOLD a/EUR b/EUR 9 KEY open TTL 9");
    d1.done("CANCEL a/EUR KEY never");
    let refused = |cause: Cause| VoteNote::from(Decline::from(cause));
    for is_forgotten in [false, true] {
        for (line, expected) in [
            ("POST a/EUR b/EUR 20 HOLD h KEY one", posted.into()),
            ("POST a/EUR b/EUR 20 KEY h", posted.into()),
            ("POST a/EUR b/EUR 20 HOLD h KEY other", refused(Cause::KeyReused)),
            ("POST a/EUR b/EUR 21 HOLD h KEY one", refused(Cause::KeyReused)),
            ("POST a/EUR b/EUR 9 KEY plain", plain.into()),
            ("POST a/EUR b/EUR 9 HOLD plain KEY one", Decline::POSTED_WITHOUT_KEY.into()),
            ("POST a/EUR b/EUR 9 HOLD plain KEY never", Decline::POSTED_WITHOUT_KEY.into()),
            ("POST a/EUR b/EUR 10 HOLD open KEY fresh", Decline::ABOVE_HOLD.into()),
            ("POST a/EUR b/EUR 9 HOLD open KEY one", refused(Cause::KeyReused)),
            ("POST a/EUR b/EUR 9 HOLD open KEY plain", refused(Cause::KeyReused)),
            ("TRANSFER a/EUR b/EUR 20 KEY one", refused(Cause::KeyReused)),
            ("POST a/EUR b/EUR 9 HOLD open KEY never", refused(Cause::Cancelled)),
            ("VOID a/EUR HOLD open KEY never", refused(Cause::Cancelled)),
            ("VOID a/EUR HOLD far KEY other", voided.into()),
            ("CANCEL a/EUR KEY one", refused(Cause::KeyReused)),
            ("CANCEL a/EUR KEY two", refused(Cause::KeyReused)),
        ] {
            assert_eq!(d1.note_after_search(line), expected, "L10: {line}, forgotten: {is_forgotten}");
        }
        d1.forget();
    }
    assert_eq!(d1.send("POST a/EUR b/EUR 9 HOLD open KEY never"), PENDING, "J3: nobody has searched");
}

#[test]
fn a_recorded_refusal_answers_its_request_for_ever() {
    let mut d1 = TestShard::after(&HELD);
    let refusals = [
        ("TRANSFER a/EUR b/EUR 5 KEY poor", Cause::Insufficient),
        ("POST a/EUR b/EUR 5 HOLD h KEY cold", Cause::Frozen),
        ("WITHDRAW late/EUR 5 KEY early", Cause::UnknownAccount),
    ];
    for (line, cause) in refusals {
        d1.refuse(line, cause);
    }
    d1.done("OPEN late/EUR LIMIT 9");

    for _ in 0..2 {
        for (line, cause) in refusals {
            assert_eq!(d1.note_after_search(line).final_decline(), Some(cause.into()), "L15: {line}");
            let other = line.replace(" 5 ", " 4 ");
            assert_eq!(d1.note_after_search(&other), Decline::from(Cause::KeyReused).into(), "L15: {other}");
        }
        assert!(d1.note_after_search("CANCEL a/EUR KEY poor").stamp().is_some(), "L15");
        d1.forget();
    }
}

#[test]
fn the_record_under_a_first_key_does_not_answer_for_a_request_key() {
    for cause in [Cause::NotReserved, Cause::UnknownAccount] {
        for request in ["VOID a/EUR", "POST a/EUR b/EUR 5"] {
            let mut d1 = TestShard::after(&HELD);
            let plain = format!("{request} KEY none");
            let keyed = format!("{request} HOLD none KEY own");
            let recorded = format!("{request} HOLD none KEY recorded");
            d1.refuse(&plain, cause);
            d1.refuse(&recorded, cause);

            for _ in 0..2 {
                for (line, expected) in [(&plain, Some(cause)), (&recorded, Some(cause)), (&keyed, None)] {
                    let decline = d1.note_after_search(line).final_decline();
                    assert_eq!(decline, expected.map(Decline::from), "L15: {line}");
                }
                d1.forget();
            }
        }
    }
}

#[test]
fn a_dry_run_under_a_used_key_tells_whether_its_reservation_exists() {
    let mut d1 = TestShard::after(&HELD);
    d1.done("WITHDRAW a/EUR 1 KEY used");
    for (hold, cause) in [("none", Cause::NotReserved), ("h", Cause::KeyReused)] {
        let mut bytes = Vec::new();
        command::put_entry(
            &mut bytes,
            &request(&format!("POST a/EUR world/EUR 1 HOLD {hold} KEY used")),
            "",
            |_| true,
        );
        command::set_dry_run(&mut bytes, true);
        d1.range.first += 1;
        let range = d1.range;
        let result = d1.apply(|out| command::put_ledger(out, range, &[D1], |out| out.extend(&bytes)));
        assert_eq!(answer(&result), No(cause), "L15");
    }
}

#[test]
fn a_retry_with_fields_waits_until_the_leader_has_compared_them() {
    let mut d1 = TestShard::after(&HELD);
    let original = d1.done("TRANSFER a/EUR b/EUR 5 KEY rent MEMO November");
    let december = "TRANSFER a/EUR b/EUR 5 KEY rent MEMO December";
    let entry = |out: &mut Vec<u8>| command::put_entry(out, &request(december), "", |_| true);
    d1.range.first += 1;
    let range = d1.range;
    assert_eq!(answer(&d1.apply(|out| command::put_ledger(out, range, &[D1], entry))), PENDING, "L16");

    for _ in 0..2 {
        assert_eq!(
            d1.note_after_search(december).difference(),
            Some(Difference { field: Field::Memo, original })
        );
        assert_eq!(d1.note_after_search("TRANSFER a/EUR b/EUR 5 KEY rent"), original.into());
        d1.forget();
    }
}

#[test]
fn no_other_request_gets_a_key_while_its_payment_is_in_doubt() {
    let mut d1 = TestShard::after(&HELD);
    d1.done("HOLD a/EUR B/EUR 5 KEY second TTL 9");
    let vote = d1.yes("POST a/EUR B/EUR 5 HOLD far KEY k");
    for rival in ["CANCEL a/EUR KEY k", "POST a/EUR B/EUR 5 HOLD second KEY k", "WITHDRAW a/EUR 1 KEY k"] {
        assert_eq!(d1.send(rival), PENDING, "L10: {rival}");
    }
    d1.abort(vote);
    d1.done("CANCEL a/EUR KEY k");
    let vote = d1.yes("POST a/EUR B/EUR 5 HOLD far KEY paid");
    d1.commit(vote);
    assert_eq!(d1.send("CANCEL a/EUR KEY paid"), No(Cause::KeyReused), "L10");
}

#[test]
fn the_rules_of_release_0_5_keep_their_refusal_and_copy_no_request_key() {
    let mut old = TestShard { bank: Bank::new(TOPOLOGY, D1), ..TestShard::after(&[]) };
    old.apply(|out| {
        command::put_level(out, Rules { level: Feature::RequestKeys.level() - 1, locks: Locks::Shared }, "")
    });
    for line in HELD {
        old.done(line);
    }
    assert_eq!(old.note_after_search("POST a/EUR b/EUR 41 KEY h"), Decline::from(Cause::KeyReused).into());

    let mut d1 = TestShard::after(&HELD);
    let before = d1.journal.len() as u64;
    d1.done("VOID a/EUR HOLD h KEY k");
    let mut copy = super::super::Ledger::new(TOPOLOGY.placement(), D1);
    assert_eq!(copy.replay(&d1.journal, Feature::RequestKeys.level() - 1, &mut Default::default()), Ok(()));
    assert_eq!(copy.head.position, before, "P4");
}
