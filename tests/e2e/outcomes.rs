//! A key names one request, and that request has one outcome (L15, L16).

mod cases;
mod clients;
mod older_rules;
mod writes;

use std::collections::BTreeSet;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Entry, EntryKind, Selection, Stamp};

use crate::http::client::encode;
use crate::support::local::{Local, Stops};
use crate::support::processes::Processes;
use crate::support::{put, run, signal};
use cases::{Case, INTERFACES, NUMBERED_ACCOUNTS};
use clients::{Answer, Clients, Interface};
use writes::{FIELDS, Kind, Write};

/// The server in which the first attempts wait.
const STALLED: u16 = 3;

const REFUSALS: [&str; 12] = [
    "ABOVEHOLD",
    "CANCELLED",
    "CLOSED",
    "EXISTS",
    "FROZEN",
    "IDREUSED",
    "INSUFFICIENT",
    "INVALID",
    "NOHOLD",
    "NOTEMPTY",
    "OVERFLOW",
    "UNKNOWNACCOUNT",
];

#[cfg_attr(feature = "full", test)]
fn a_key_has_one_outcome_across_a_split_a_restore_a_recovery_and_a_copy() {
    let original = Processes::builder().clusters(2).accounts(NUMBERED_ACCOUNTS).balance(10).up();
    let place = |name: &str| original.dir.path().join(name).display().to_string();
    let outcomes = settle(&original, cases::all());
    check_coverage(&outcomes);
    check(&original.config, &outcomes, 0);

    original.run("add", &["C3"]).with_code(0);
    original.run("restart", &[]).with_code(0);
    original.run("up", &[]).with_code(0);
    original.run("split", &["C1", "C3", "--yes"]).with_code(0);
    check(&original.config, &outcomes, 1);

    let export =
        put(original.dir.path(), "journal.jsonl", &original.run("export", &["--json"]).with_code(0).out);
    original.run("backup", &["--to", &place("backup")]).with_code(0);
    original.run("down", &[]).with_code(0);
    run(&["restore", &place("backup"), "--to", &place("restored")]).with_code(0);
    original.run("recover", &[&original.place, "--to", &place("recovered"), "--yes"]).with_code(0);
    for (round, name) in [(2, "restored"), (3, "recovered")] {
        let config = place(&format!("{name}/cluster.toml"));
        let _stops = Stops(config.clone());
        run(&["up", &config]).with_code(0);
        check(&config, &outcomes, round);
        run(&["audit", &config]).with_code(0);
    }

    let copy = Processes::builder().servers(1).up();
    for _ in 0..2 {
        copy.run("import", &["--keep-going", &export]).with_code(0);
    }
    check(&copy.config, &at_copy(&copy.config, outcomes), 4);
}

/// Sends each write twice. The first attempt waits in a stalled server, while the second gets its
/// answer and the cause of a refusal is removed. Returns the cases that have a lasting outcome.
fn settle(bank: &Local, mut cases: Vec<Case>) -> Vec<(Case, Answer)> {
    let mut clients = Clients::to(&bank.config, 1);
    for line in cases.iter().flat_map(Case::arrangement) {
        clients.command(&line);
    }
    cases.retain_mut(|case| find_payment(&clients.bank, &mut case.write));

    let mut stalled = Clients::to(&bank.config, STALLED);
    let is_http = |case: &Case| case.interface == Interface::Http && !case.write.is_numbered();
    let process = bank.process_id(&format!("S{STALLED}"));
    signal(process, libc::SIGSTOP);
    for case in &cases {
        if is_http(case) {
            let (request, headers) = case.write.http();
            stalled.http.send(&encode(&request, headers));
        } else {
            stalled.resp.send(&case.write.resp());
        }
    }

    let answers: Vec<Answer> = cases.iter().map(|case| clients.send(case.interface, &case.write)).collect();
    for line in cases.iter().flat_map(Case::removal) {
        clients.command(&line);
    }

    signal(process, libc::SIGCONT);
    let mut outcomes = Vec::new();
    for (case, answer) in cases.into_iter().zip(answers) {
        let delayed = if is_http(&case) {
            Answer::of_http(&stalled.http.response())
        } else {
            Answer::of_resp(&stalled.resp.reply())
        };
        let delayed =
            if delayed.is_temporary() { clients.send(case.interface, &case.write) } else { delayed };
        if let Answer::Refused { code, is_final } = &answer {
            assert_eq!(*is_final, !keeps_key(&case.write, code), "L15: {answer:?} to {case:?}");
            if !is_final {
                outcomes.push((case, delayed));
                continue;
            }
        }

        assert_eq!(delayed, answer, "L15: the delayed attempt of {case:?}");
        if case.has_no_obstacle() || !matches!(answer, Answer::Done(_)) {
            outcomes.push((case, answer));
        }
    }
    outcomes
}

/// Tells a reversal the stamp of its payment. Returns false if there is none.
fn find_payment(bank: &Bank, write: &mut Write) -> bool {
    if write.kind == Kind::Reverse {
        let found = bank.lookup_key(&write.payee.parse().expect("a name"), "paid").unwrap_or_default();
        write.paid = found.first().map_or(Stamp::ZERO, |entry| entry.stamp);
    }
    write.kind != Kind::Reverse || write.paid != Stamp::ZERO
}

/// Whether the manual says that a refusal with `code` leaves the key unused.
fn keeps_key(write: &Write, code: &str) -> bool {
    let shares_key_with_hold = write.is_numbered() && code == "ABOVEHOLD";
    let is_exempt = matches!(write.kind, Kind::Open | Kind::Deposit | Kind::Cancel) || shares_key_with_hold;
    (write.keeps_key || is_exempt) && !["IDREUSED", "CANCELLED"].contains(&code)
}

/// Checks that the generator has met every refusal and every kind of write, through each interface.
fn check_coverage(outcomes: &[(Case, Answer)]) {
    for interface in INTERFACES {
        let mut codes = BTreeSet::new();
        let mut kinds = BTreeSet::new();
        for (case, answer) in outcomes.iter().filter(|(case, _)| case.interface == interface) {
            match answer {
                Answer::Refused { code, .. } => codes.insert(code.as_str()),
                _ => kinds.insert(case.write.kind),
            };
        }
        assert_eq!(codes, BTreeSet::from(REFUSALS), "{interface:?}");
        assert_eq!(kinds, BTreeSet::from(Kind::NAMED), "{interface:?}");
    }

    let kept = outcomes.iter().filter(|(case, _)| case.write.keeps_key && case.write.kind == Kind::Transfer);
    assert!(
        kept.map(|(_, answer)| matches!(answer, Answer::Done(_))).eq([true; 6]),
        "L15: a kept key pays later"
    );
}

/// Sends further requests under the key of each case, and checks that they change nothing. The
/// interfaces and the changed fields take turns with `round`.
fn check(config: &str, outcomes: &[(Case, Answer)], round: usize) {
    let mut clients = Clients::to(config, 1);
    let journal = clients.bank.journal(Selection::ALL).expect("a journal");
    for (number, (case, outcome)) in outcomes.iter().enumerate() {
        let interface = INTERFACES[(number + round) % INTERFACES.len()];
        let mut expect = |write: &Write, expected: &Answer| {
            assert_eq!(
                clients.send(interface, write),
                *expected,
                "{write:?} by {interface:?}, after {outcome:?} to {case:?}"
            );
        };
        let write = &case.write;
        expect(write, outcome);
        if matches!(outcome, Answer::Refused { is_final: false, .. }) {
            continue;
        }

        let bare = Write { fields: ["", "", "", "", write.fields[4]], ..write.clone() };
        if let Answer::Differs { original, .. } = outcome {
            expect(&bare, &Answer::Done(*original));
            continue;
        }

        expect(&bare, outcome);
        for (changed, field) in
            changed_fields(write, if case.has_no_obstacle() { None } else { Some(number + round) })
        {
            match outcome {
                // The library reports no field for numbered accounts.
                Answer::Done(None) if interface == Interface::Rust && !write.keeps_key => {
                    expect(&changed, &Answer::finally("IDREUSED"))
                }
                // A copy has stored only the time that was left.
                Answer::Done(_) if field == "ttl" && round == 4 => expect(&changed, outcome),
                Answer::Done(original) => {
                    expect(&changed, &Answer::Differs { field: field.into(), original: *original })
                }
                // The record of a numbered account's refusal covers the TTL.
                Answer::Refused { code, .. } if write.is_numbered() && code != "CANCELLED" => {
                    expect(&changed, &Answer::finally("IDREUSED"))
                }
                _ => expect(&changed, outcome),
            }
        }
        if write.kind != Kind::Open {
            check_other_kinds(&mut clients, interface, case, outcome);
        }
    }

    let later = clients.bank.journal(Selection::ALL).expect("a journal");
    assert_eq!(later[journal.len()..], [], "L16: a used key has changed the books");
    check_records(&journal, outcomes);
}

/// Returns `write` with another value in each of its fields, or only in one that `turn` picks.
fn changed_fields(write: &Write, turn: Option<usize>) -> Vec<(Write, &'static str)> {
    let is_given =
        |index: &usize| !write.fields[*index].is_empty() && (*index < 4 || write.kind == Kind::Hold);
    let given: Vec<usize> = (0..FIELDS.len()).filter(is_given).collect();
    let change = |(place, index): (usize, &usize)| {
        let (name, _, other) = FIELDS[*index];
        let mut changed = write.clone();
        changed.fields[*index] = other;
        // A second cancellation only finds its work done.
        (write.kind != Kind::Cancel && turn.is_none_or(|turn| turn % given.len() == place))
            .then_some((changed, name))
    };
    given.iter().enumerate().filter_map(change).collect()
}

/// Checks that other kinds of request cannot use the key, and that only an unused one is cancelled.
fn check_other_kinds(clients: &mut Clients, interface: Interface, case: &Case, outcome: &Answer) {
    let write = &case.write;
    let is_cancelled = case.arrangement().iter().any(|line| line.starts_with("CANCEL"))
        || write.kind == Kind::Cancel && matches!(outcome, Answer::Done(_));
    let others = if write.is_numbered() {
        &[Kind::Transact][..]
    } else {
        &[Kind::Withdraw, Kind::Unfreeze, Kind::Void]
    };
    // The request that has taken the key may be of one of these kinds.
    for kind in others.iter().filter(|kind| **kind != write.kind && *outcome != Answer::finally("IDREUSED")) {
        let answer = clients.send(interface, &Write { kind: *kind, ..write.clone() });
        let is_right = match &answer {
            Answer::Refused { code, is_final: true } => {
                code == if is_cancelled { "CANCELLED" } else { "IDREUSED" } || code == "NOHOLD"
            }
            _ => false,
        };
        assert!(is_right, "L16: {kind:?} gets {answer:?} by {interface:?}, after {outcome:?} to {write:?}");
    }

    let is_used =
        matches!(outcome, Answer::Done(_)) && !is_cancelled || *outcome == Answer::finally("IDREUSED");
    let answer = clients.send(interface, &Write { kind: Kind::Cancel, ..write.clone() });
    assert_eq!(
        matches!(answer, Answer::Done(_)),
        !is_used,
        "L15: a cancellation gets {answer:?} after {outcome:?} to {write:?}"
    );
}

/// Checks that the journal shows each final refusal of named accounts.
fn check_records(journal: &[Entry], outcomes: &[(Case, Answer)]) {
    for (Case { write, .. }, outcome) in outcomes.iter().filter(|(case, _)| !case.write.is_numbered()) {
        let Answer::Refused { code, is_final: true } = outcome else { continue };
        if !["IDREUSED", "CANCELLED"].contains(&code.as_str()) {
            let record = entries_of(journal, write).next().map(|entry| (entry.kind, entry.refused()));
            assert_eq!(
                record,
                Some((EntryKind::Cancel, Some(code.as_str()))),
                "L15: the record of {write:?}"
            );
        }
    }
}

/// The entries that have the key of `write`. For an opening, these are the account's openings.
fn entries_of<'a>(journal: &'a [Entry], write: &'a Write) -> impl Iterator<Item = &'a Entry> {
    let has_key = |entry: &&Entry| match write.kind {
        Kind::Open => entry.kind == EntryKind::Open,
        _ => entry.key == "k" || entry.request_key() == "k",
    };
    journal
        .iter()
        .filter(|entry| entry.account.as_ref().is_some_and(|own| own.as_str() == write.payer))
        .filter(has_key)
}

/// Returns the outcomes of named accounts, with the stamps that they have in a copy.
fn at_copy(config: &str, mut outcomes: Vec<(Case, Answer)>) -> Vec<(Case, Answer)> {
    let bank = Clients::to(config, 1).bank;
    let journal = bank.journal(Selection::ALL).expect("a journal");
    outcomes.retain(|(case, _)| !case.write.is_numbered());
    for (Case { write, .. }, outcome) in &mut outcomes {
        assert!(find_payment(&bank, write), "L9: the copy lacks the payment of {write:?}");
        if let Answer::Done(stamp) | Answer::Differs { original: stamp, .. } = outcome {
            *stamp = entries_of(&journal, write).next().map(|entry| entry.stamp);
        }
    }
    outcomes
}
