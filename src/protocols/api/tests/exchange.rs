//! The responses for the results of the bank.

use serde_json::Value;

use super::begin;
use crate::base::types::{Reason, ShardId};
use crate::calls::failure::{Advice, Failure};
use crate::ledger::read::Read;
use crate::ledger::{Cause, Entry, EntryKind, Page, Reading, Stamp};
use crate::protocols::api::exchange::ExchangeStep;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::Status;

/// Adjacent entries in this journal have consecutive stamps.
fn stamps() -> impl DoubleEndedIterator<Item = Stamp> {
    (1..=8).map(|shard| Stamp::new(7, ShardId(shard)))
}

/// Answers a query in pages of three entries.
fn answer(read: &Read, memo_bytes: usize) -> Reading {
    let selection = read.query().selection().expect("a range");
    let mut wanted: Vec<Stamp> =
        stamps().filter(|stamp| (selection.from..=selection.to).contains(stamp)).collect();
    if selection.is_reversed {
        wanted.reverse();
    }
    wanted.truncate(selection.count);
    let entry = |stamp: &Stamp| Entry { memo: "m".repeat(memo_bytes), ..Entry::new(*stamp, EntryKind::Open) };
    Reading::Page(Page {
        entries: wanted.iter().take(3).map(entry).collect(),
        settled: Stamp::last_of(7),
        is_truncated: wanted.len() > 3,
    })
}

/// Follows the cursors of a list. Returns the stamps of each page.
fn pages(order: &str, limit: usize, memo_bytes: usize) -> Vec<Vec<Stamp>> {
    let mut pages = Vec::new();
    let mut next = Some(format!("order={order}"));
    while let Some(parameter) = next {
        let (mut exchange, ExchangeStep::Read(mut read)) =
            begin(&format!("GET /journal?limit={limit}&{parameter}"), "")
        else {
            panic!("{parameter}")
        };
        let response = loop {
            let reading = answer(&read, memo_bytes);
            if let Some(ExchangeStep::Respond(response)) = exchange.handle_reading(&mut read, reading) {
                break String::from_utf8(response).expect("text");
            }
        };
        let page: Value = serde_json::from_str(response.lines().last().expect("a body")).expect("JSON");
        let entries = page["data"].as_array().into_iter().flatten();
        pages.push(entries.filter_map(|entry| entry["stamp"].as_str()?.parse().ok()).collect());
        next = page["next"].as_str().map(|cursor| format!("cursor={cursor}"));
    }
    pages
}

#[test]
fn pages_are_full_and_have_each_entry_once() {
    for (order, all) in [("asc", Vec::from_iter(stamps())), ("desc", stamps().rev().collect())] {
        for limit in 1..=9 {
            assert_eq!(pages(order, limit, 0), Vec::from_iter(all.chunks(limit)));
        }
        assert_eq!(pages(order, 100, 220_000), Vec::from_iter(all.chunks(5)));
    }
}

#[test]
fn an_event_stream_goes_on_directly_behind_its_last_event() {
    let all: Vec<String> = stamps().map(Stamp::to_text).collect();
    let headers = format!("Accept: text/event-stream\r\nLast-Event-ID: {}\r\n", all[0]);
    let (mut exchange, ExchangeStep::Read(mut read)) = begin("GET /journal?after=0", &headers) else {
        panic!("no read")
    };
    let mut text = String::new();
    for _ in 0..4 {
        let reading = answer(&read, 0);
        let Some(ExchangeStep::Stream(piece, next)) = exchange.handle_reading(&mut read, reading) else {
            panic!("{text}")
        };
        text += str::from_utf8(&piece).expect("text");
        read = next;
    }
    assert_eq!(Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("id: "))), all[1..]);
    assert!(text.ends_with("3\r\n:\n\n\r\n"), "an idle stream gets a comment: {text}");
    assert!(
        exchange.encode_refusal(Failure::Overloaded(None).into()).ends_with(b"}\n\n\r\n0\r\n\r\n")
            && exchange.is_last()
    );
}

#[test]
fn only_a_definite_refusal_says_that_nothing_was_done() {
    let outcome_of = |failure: Failure| {
        Problem::from(failure).to_json().parse::<serde_json::Value>().expect("JSON")["outcome"].take()
    };
    let account = || "a/EUR".parse().expect("a name");
    let declines = Cause::ALL.map(|cause| Failure::declined(cause, account()));
    for failure in declines.into_iter().chain(Reason::ALL.map(Failure::Aborted)) {
        assert_eq!(outcome_of(failure), "not-done");
    }
    let unknown = Failure::Unknown { advice: Advice::SameKey, obstacle: None, detail: None };
    for failure in [unknown, Failure::LookupUnanswered, Failure::SessionForgotten] {
        assert_eq!(Problem::from(failure.clone()).status(), Status::OutcomeUnknown);
        assert_eq!(outcome_of(failure), "unknown");
    }
}
