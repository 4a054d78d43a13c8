//! The steps of a post with an idempotency key.

use std::sync::Arc;

use super::begin;
use crate::gateway::api::exchange::{Exchange, ExchangeStep};
use crate::gateway::failure::Failure;
use crate::ledger::{Entry, EntryKind, Page, Reading, Request, Stamp};

fn stamp() -> Stamp {
    super::STAMP.parse().expect("a stamp")
}

fn post(key: &str) -> (Exchange, Arc<Request>) {
    let request = r#"POST /accounts/a/EUR/holds/h/post {"from":"a/EUR","to":"b/EUR","amount":5,"ref":"r"}"#;
    match begin(request, &format!("Content-Type: application/json\r\nIdempotency-Key: {key}\r\n")) {
        (exchange, ExchangeStep::Write(request)) => (exchange, request),
        (_, step) => panic!("{step:?}"),
    }
}

fn status(response: &[u8]) -> &str {
    str::from_utf8(&response[9..12]).expect("digits")
}

/// Returns the response to a post that its shard treats as a retry of the first one.
fn second_post(first_key: &str, second_key: &str) -> Vec<u8> {
    let mut line = Entry::new(stamp(), EntryKind::Post);
    line.annex.labels = post(first_key).1.labels.clone();
    let (mut exchange, _) = post(second_key);
    let mut step = exchange.handle_stamp(stamp(), true);
    if let ExchangeStep::ReadAsServer(mut read) = step {
        let page = Page { entries: vec![line], settled: stamp(), is_truncated: false };
        step = exchange.handle_reading(&mut read, Reading::Page(page)).expect("a step");
    }
    match step {
        ExchangeStep::Respond(response) => response,
        ExchangeStep::Refuse(problem) => exchange.encode_refusal(problem),
        step => panic!("{step:?}"),
    }
}

#[test]
fn a_second_post_conflicts_only_if_both_have_keys_that_differ() {
    assert_eq!(status(&second_post("one", "two")), "409", "A5");
    for (first, second) in [("one", "one"), ("one", "\"one\""), ("one", ""), ("", "two"), ("", "")] {
        assert_eq!(status(&second_post(first, second)), "200", "{first}, {second}");
    }
}

#[test]
fn the_outcome_is_unknown_if_the_first_post_cannot_be_read() {
    let (mut exchange, _) = post("one");
    assert!(matches!(exchange.handle_stamp(stamp(), true), ExchangeStep::ReadAsServer(_)));
    assert_eq!(status(&exchange.encode_refusal(Failure::ReadUnanswered.into())), "504", "A3");
}

#[test]
fn older_rules_get_the_post_once_more_without_its_key() {
    let (mut exchange, _) = post("one");
    let Some(ExchangeStep::Write(request)) = exchange.write_for_older_rules() else { panic!("no write") };
    assert_eq!(request, post("").1);
    assert!(exchange.write_for_older_rules().is_none());
}
