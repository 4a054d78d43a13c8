//! The steps of a post whose idempotency key its shard cannot decide (A5).

use std::assert_matches;
use std::sync::Arc;

use super::begin;
use crate::calls::failure::Failure;
use crate::ledger::{Difference, Entry, EntryKind, Field, Page, Reading, Request, Stamp};
use crate::protocols::api::exchange::{Exchange, ExchangeStep};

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

fn without_key() -> Failure {
    Failure::PostedWithoutKey("a/EUR".parse().expect("a name"))
}

/// Returns the exchange of a post that was sent again in its older form.
fn resent(key: &str) -> Exchange {
    let (mut exchange, _) = post(key);
    let step = exchange.handle_failure(without_key());
    let is_older = |request: &Request| request.labels.request_key().is_empty();
    assert_matches!(&step, ExchangeStep::Write(request) if is_older(request));
    exchange
}

/// Returns the response to a post that its shard treats as a retry of the first one, once it is in
/// its older form. The shard may find that the two differ in a `field`.
fn second_post(first_key: &str, second_key: &str, field: Option<Field>) -> Vec<u8> {
    let mut line = Entry::new(stamp(), EntryKind::Post);
    line.annex.labels = post(first_key).1.labels.clone();
    let mut exchange = resent(second_key);
    let step = match field {
        Some(field) => {
            exchange.handle_failure(Failure::Differs(Difference { field, original: stamp() }, None))
        }
        None => exchange.handle_stamp(stamp(), true),
    };
    let ExchangeStep::ReadAsServer(mut read) = step else { panic!("no read") };
    let page = Page { entries: vec![line], settled: stamp(), is_truncated: false };
    match exchange.handle_reading(&mut read, Reading::Page(page)) {
        Some(ExchangeStep::Respond(response)) => response,
        Some(ExchangeStep::Refuse(problem)) => exchange.encode_refusal(problem),
        step => panic!("{step:?}"),
    }
}

#[test]
fn a_retry_that_the_shard_has_decided_needs_no_read() {
    let step = post("one").0.handle_stamp(stamp(), true);
    assert_matches!(&step, ExchangeStep::Respond(response) if status(response) == "200");
}

#[test]
fn a_post_in_its_older_form_is_compared_with_the_first_one() {
    for (first, second, expected) in
        [("one", "one", "200"), ("one", "\"one\"", "200"), ("one", "two", "409"), ("", "two", "409")]
    {
        assert_eq!(status(&second_post(first, second, None)), expected, "A5: {first}, {second}");
    }
}

#[test]
fn only_a_post_with_the_same_key_is_the_original_of_one_with_other_fields() {
    for (first, is_original) in [("one", true), ("two", false), ("", false)] {
        let response = String::from_utf8(second_post(first, "one", Some(Field::Memo))).expect("text");
        assert_eq!(status(response.as_bytes()), "409", "{response}");
        assert_eq!(response.contains("memo"), is_original, "A5: {response}");
        assert_eq!(response.contains("posted without this Idempotency-Key"), !is_original, "A5: {response}");
    }
}

#[test]
fn the_outcome_is_unknown_if_the_first_post_cannot_be_read() {
    let mut exchange = resent("one");
    assert_matches!(exchange.handle_stamp(stamp(), true), ExchangeStep::ReadAsServer(_));
    assert_eq!(status(&exchange.encode_refusal(Failure::ReadUnanswered.into())), "504", "A3");
}
