//! Request keys (L10), in the state and after they have moved to the index.

use super::*;
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::levels::Feature;
use crate::bank::named::JournalEvent;
use crate::ledger::Decline;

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
        let first = find(KeyFinding::of).or(find(KeyFinding::of_usage).filter(|_| entry.cancels_key()));
        let own = find(KeyFinding::of_request_key).filter(|_| !entry.request_key.is_empty());
        let finding = own.into_iter().fold(first.unwrap_or_else(KeyFinding::nothing), KeyFinding::join);
        let searched = self.journal.len() as u64;
        self.range.first += 1;
        let range = self.range;
        let result = self.apply(|out| {
            command::put_ledger(out, range, &[D1], |out| out.extend(&bytes));
            command::set_findings(out, searched, &[(0, finding)]);
        });
        result.notes().next().flatten().expect("a note")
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
            ("POST a/EUR b/EUR 10 HOLD open KEY one", Decline::ABOVE_HOLD.into()),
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
fn a_key_cannot_be_cancelled_while_any_of_its_payments_is_in_doubt() {
    let mut d1 = TestShard::after(&HELD);
    d1.done("HOLD a/EUR B/EUR 5 KEY second TTL 9");
    let posts = ["POST a/EUR B/EUR 5 HOLD far KEY k", "POST a/EUR B/EUR 5 HOLD second KEY k"];
    for vote in posts.map(|line| d1.yes(line)) {
        assert_eq!(d1.send("CANCEL a/EUR KEY k"), PENDING, "L10");
        d1.abort(vote);
    }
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
