//! References, reversals, lists and sums, across many files and runs.

use std::assert_matches;
use std::time::Duration;

use super::reading::page;
use super::*;
use crate::base::codec;
use crate::ledger::read::Read;
use crate::ledger::reversal::Reversal;
use crate::ledger::{AccountCursor, Entry, Filter, HoldCursor, Kind, Listed, Scope, Selection, Subject};

fn hold(key: &str) -> ledger::Request {
    ledger::Request::hold(key, &own(0), &own(1), Amount(5), Duration::from_secs(60))
}

impl Server {
    pub(super) fn entries(&mut self, subject: Subject) -> Vec<Entry> {
        page(self.read(subject.into(), None)).entries
    }

    fn reversal(&mut self, stamp: Stamp) -> ledger::Request {
        let original = Reading::Page(page(self.read(Subject::Original(stamp).into(), None)));
        Reversal::of(stamp).request(&original).expect("it has moved money")
    }

    pub(super) fn list(&mut self, subject: Subject) -> Listed {
        let mut read = Read::search(subject).expect("a valid search");
        let answer = self.read(read.query().clone(), read.query().at());
        let Some(Ok(Reading::List(list))) = answer else { panic!("{answer:?}") };
        read.collect(list).expect("one shard gives a whole page")
    }
}

#[test]
fn a_reference_finds_reservations_and_their_ends_also_through_a_new_index() {
    let mut server = Server::new(2, limits());
    let held = ["posted", "voided", "renamed", "expires"]
        .map(|key| server.done(&hold(key).reference("order").memo("card")));
    server.fill(40);
    server.done(&ledger::Request::post("posted", &own(0), &own(1), Amount(3)));
    server.done(&ledger::Request::void("voided", &own(0)).memo("own"));
    server.done(&ledger::Request::void("renamed", &own(0)).reference("other"));
    server.wall += 61_000_000_000;
    server.fill(10);
    let runs = server.files("index-");
    let restarted = server.restart(|disk| {
        for run in &runs {
            disk.remove(run).expect("a file");
        }
    });
    for mut server in [server, restarted] {
        let mut find = |text: &str, selection| -> Vec<String> {
            let found = server.entries(Subject::reference(text, selection));
            assert!(found.iter().all(|entry| entry.reference() == text), "{found:?}");
            found.iter().map(|entry| format!("{} {}", entry.kind, entry.memo)).collect()
        };
        assert_eq!(find("order", Selection::ALL.count(4)), ["hold card"; 4]);
        assert_eq!(find("order", Selection::ALL.after(held[3])), ["post card", "void own", "expire card"]);
        assert_eq!(find("order", Selection::ALL.reversed().count(2)), ["expire card", "void own"]);
        assert_eq!(find("other", Selection::ALL), ["void card"]);
        assert!(find("orde", Selection::ALL).is_empty() && find("order", Selection::ALL.count(0)).is_empty());
    }
}

#[test]
fn only_the_true_reversal_has_its_key_and_names_its_original() {
    let mut server = Server::new(2, limits());
    let [first, second, third] = ["1", "2", "3"].map(|key| server.done(&pay(key, &own(0), &own(1))));
    let reversal = server.reversal(first);
    assert_eq!(reversal.check(), Ok(()));
    let key = reversal.key.as_deref().expect("a key");
    assert_eq!(key, "~reversal:1TD7HQFpwp5oXna4Z66hzMuuNqSEQnUu", "banks have stored these keys");
    for other in [
        ledger::Request::cancel(key, &own(1)),
        ledger::Request::transfer(key, &own(1), &own(0), Amount(2)),
        ledger::Request { kind: Kind::Hold { seconds: 1 }, ..reversal.clone() },
        reversal.clone().key("mine"),
    ] {
        assert!(other.check().is_err(), "L8: {other}");
    }
    let mut forged = server.reversal(second);
    forged.labels.set_reverses(Some(third));
    let stamps = [&reversal, &forged].map(|request| server.done(request));
    server.fill(30);
    assert_eq!(
        stamps.map(|stamp| server.entries(Subject::Entry(stamp))[0].reverses()),
        [Some(first), None],
        "L8"
    );
    assert_eq!(server.execute(&reversal).1, Some(VoteNote::from(stamps[0])), "L8");
}

#[test]
fn labels_travel_in_the_layouts_of_release_0_3() {
    fn recode<T: serde::de::DeserializeOwned>(value: &impl serde::Serialize) -> Option<T> {
        let mut bytes = Vec::new();
        codec::encode(value, &mut bytes);
        codec::decode(&bytes).ok()
    }
    type OldRequest = (Kind, Account, Vec<NamedTransfer>, Option<String>, String, Option<u32>, bool);
    type OldEntry = (
        Stamp,
        u32,
        Option<Account>,
        [String; 3],
        Option<u32>,
        bool,
        Vec<NamedTransfer>,
        Vec<u16>,
        [Option<()>; 6],
    );
    let mut server = Server::new(2, limits());
    let plain = pay("k", &own(0), &own(1));
    let original = server.done(&plain);
    let labelled = server.reversal(original).reference(&format!(" \n\u{ffff}𝄞{}", "x".repeat(119)));
    assert!(recode::<OldRequest>(&plain).is_some() && recode::<OldRequest>(&labelled).is_none());
    assert_eq!(recode(&labelled), Some(labelled.clone()));
    let stamp = server.done(&labelled);
    let entry = server.entries(Subject::Entry(stamp)).remove(0);
    assert!(entry.annex.labels == labelled.labels && codec::encoded_len(&entry) <= entry.bytes());
    assert_eq!(recode::<OldEntry>(&entry).map(|old| old.7[0]), Some(0));
    assert_eq!(recode(&entry), Some(entry));
}

#[test]
fn all_pages_of_accounts_and_a_sum_show_one_moment() {
    let mut server = Server::new(2, limits());
    server.fill(3);
    let Listed::Accounts(first, Some(cursor)) =
        server.list(Subject::Accounts { cursor: AccountCursor::default(), count: 1 })
    else {
        panic!("no cursor")
    };
    server.done(&ledger::Request::open(&own(2), Limit::ZERO));
    // A sum undoes the later events if they are few, and looks up past balances if they are many.
    for later in [1, 150] {
        server.fill(later);
        let resumed = cursor.to_string().parse().expect("a cursor");
        let Listed::Accounts(rest, None) = server.list(Subject::Accounts { cursor: resumed, count: 1 })
        else {
            panic!("J8: a later account is listed")
        };
        assert_eq!([first[0].balance, rest[0].balance], [-3, 3], "J8");
        let sum = Subject::Sum(Filter { prefix: own(1).to_string(), ..cursor.filter.clone() });
        let Some(Ok(Reading::Books(sums))) = server.read(sum.into(), cursor.filter.at) else {
            panic!("no sum")
        };
        assert_eq!(sums.currencies["EUR"].held, 3);
    }
}

#[test]
fn a_prefix_selects_the_accounts_of_a_scan_also_after_a_restart() {
    let mut server = Server::new(30, limits());
    server.fill(3);
    let list = |server: &mut Server, prefix: &str| {
        let mut listed = Vec::new();
        let mut next = Some(AccountCursor::default().prefix(prefix));
        while let Some(cursor) = next.take().filter(|cursor| cursor.next.shard == BOTH[0]) {
            let Listed::Accounts(page, rest) = server.list(Subject::Accounts { cursor, count: 4 }) else {
                panic!("holds")
            };
            listed.extend(page);
            next = rest;
        }
        listed
    };

    for round in 0..3 {
        let all = list(&mut server, "");
        for prefix in ["a", "a1", "a2", "a33", "b", own(1).as_str()] {
            let scanned =
                Vec::from_iter(all.iter().filter(|one| one.account.as_str().starts_with(prefix)).cloned());
            assert_eq!(list(&mut server, prefix), scanned, "J11");

            let sum = Subject::Sum(Filter { prefix: prefix.into(), ..Filter::default() });
            let Some(Ok(Reading::Books(books))) = server.read(sum.into(), None) else { panic!("no sum") };
            let held = books.currencies.get("EUR").map_or(0, |totals| totals.held);
            assert_eq!(held, scanned.iter().map(|one| one.balance).sum::<i128>(), "J11");
        }

        if round == 1 {
            server = server.restart(|_| {});
        }
        for number in 0..11 {
            server.done(&ledger::Request::open(&own(30 + 11 * round + number), Limit::NONE));
        }
    }
}

#[test]
fn a_statement_overtakes_lists_and_sums_however_short_they_are() {
    let limits = Limits { journal_file_bytes: 1 << 20, ..limits() };
    let mut server = Server::new(2, limits);
    server.fill(3);
    server.runs_reader = false;
    let list = Query::from(Subject::Accounts { cursor: AccountCursor::default(), count: 1 });
    let statement = Query::Statement { account: own(0), selection: Selection::ALL.count(1) };
    for query in [Query::Books, list, Query::Books, statement] {
        assert_eq!(server.read(query, None), None);
    }
    server.runs_reader = true;
    server.turn(Input::WallTime(server.wall));
    let readings: Vec<_> = server.outbox.responses.drain(..).map(reading_in).collect();
    assert_matches!(
        readings[..],
        [Ok(Reading::Page(_)), Ok(Reading::List(_)), Ok(Reading::Books(_)), Ok(Reading::Books(_))],
        "Q3: {readings:?}"
    );
}

#[test]
fn a_long_sum_lets_other_questions_pass_and_is_computed_once() {
    let mut server = Server::new(2, limits());
    let at = server.done(&pay("first", &own(0), &own(1)));
    server.fill(40);
    let sum = Subject::Sum(Filter { prefix: own(1).to_string(), at: Some(at), ..Filter::default() });
    server.runs_reader = false;
    let list = Subject::Accounts { cursor: AccountCursor::default(), count: 1 };
    for subject in [sum.clone(), sum, list] {
        assert_eq!(server.read(subject.into(), Some(at)), None);
    }
    server.readers.books.work();
    // The copy needs no file, not even one that the reader has kept open.
    for name in server.files("journal-") {
        server.disk.overwrite(&name, Vec::new());
    }
    server.readers.books.work();
    server.turn(Input::WallTime(server.wall));
    let answers: Vec<_> = server.outbox.responses.drain(..).map(reading_in).collect();
    let [Ok(Reading::List(_)), Ok(Reading::Books(first)), Ok(Reading::Books(copy))] = &answers[..] else {
        panic!("Q3: {answers:?}")
    };
    assert_eq!((first.currencies["EUR"].held, first), (1, copy));
}

#[test]
fn reservations_that_end_between_pages_hide_no_others() {
    let mut server = Server::new(2, limits());
    let made: Vec<Stamp> = (0..30).map(|key| server.done(&hold(&key.to_string()))).collect();
    let mut listed = Vec::new();
    let mut next = Some(HoldCursor::of(&own(0)));
    while let Some(cursor) = next {
        let Listed::Holds(holds, rest) = server.list(Subject::Holds { cursor, count: 4 }) else {
            panic!("accounts")
        };
        server.done(&ledger::Request::void(&holds[0].key, &own(0)));
        listed.extend(holds.iter().map(|hold| hold.stamp));
        next = rest;
    }
    listed.sort();
    assert_eq!(listed, made, "J8");
    assert_eq!(
        server.list(Subject::Holds { cursor: HoldCursor::of(&own(1)), count: 4 }),
        Listed::Holds(Vec::new(), None)
    );
}

#[test]
fn a_scope_hides_other_accounts_and_their_transfers() {
    let mut server = Server::new(3, limits());
    server.done(&hold("card").reference("order"));
    server.done(&pay("pay", &own(0), &own(2)).and_transfer(&own(0), &own(1), Amount(7)).reference("order"));
    for subject in [
        Subject::reference("order", Selection::ALL),
        Subject::Accounts { cursor: AccountCursor::default(), count: 9 },
        Subject::Holds { cursor: HoldCursor::default(), count: 9 },
        Subject::Sum(Filter::default()),
    ] {
        let amounts: Vec<i128> =
            match server.read(Query::Search(subject.clone(), Scope::of(vec![own(1).to_string()])), None) {
                Some(Ok(Reading::Page(page))) => page
                    .entries
                    .iter()
                    .flat_map(|entry| &entry.transfers)
                    .map(|one| one.amount.0.into())
                    .collect(),
                Some(Ok(Reading::List(list))) if list.holds.is_empty() => {
                    list.accounts.iter().map(|one| one.balance).collect()
                }
                Some(Ok(Reading::Books(books))) => vec![books.currencies["EUR"].held],
                other => panic!("U3: {other:?}"),
            };
        assert_eq!(
            amounts,
            if matches!(subject, Subject::Holds { .. }) { vec![] } else { vec![7] },
            "U3: {subject:?}"
        );
    }
}

#[test]
fn a_scope_hides_the_owner_of_a_key_who_is_only_in_other_transfers() {
    let mut server = Server::new(3, limits());
    let stamp = server.done(&pay("pay", &own(0), &own(1)).and_transfer(&own(1), &own(2), Amount(1)));
    let entry = server.entries(Subject::Original(stamp)).remove(0);
    for (user, expected) in [(0, Some(own(0))), (1, Some(own(0))), (2, None)] {
        let scope = Scope::of(vec![own(user).to_string()]);
        let mut seen = scope.view(entry.clone()).expect("a transfer of the user");
        scope.redact(&mut seen);
        assert_eq!(seen.account, expected, "U3: user {user}");
    }
}

#[test]
fn a_hold_without_a_reference_keeps_its_memo_to_itself() {
    let mut server = Server::new(2, limits());
    server.done(&hold("plain").memo("card"));
    let voided = server.done(&ledger::Request::void("plain", &own(0)));
    assert_eq!(server.entries(Subject::Entry(voided))[0].memo, "");
}

#[test]
fn a_query_is_executed_once_and_only_for_a_client_that_waits() {
    for (is_gone, answers) in [(false, 1), (true, 0)] {
        let mut server = Server::new(2, limits());
        server.fill(3);
        server.runs_reader = false;
        for _ in 0..2 {
            server.queries = 0;
            assert_eq!(server.read(Query::Books, None), None);
        }
        if is_gone {
            server.turn(Input::ClientGone(ClientId(1)));
        }
        server.runs_reader = true;
        server.turn(Input::WallTime(server.wall));
        assert_eq!(server.outbox.responses.len(), answers, "Q10");
    }
}
