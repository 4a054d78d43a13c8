//! Tests the HTTP codec without a bank.

mod decoder;
mod description;
mod exchange;
mod posting;
mod remedies;
mod routes;

use crate::base::config::rules::{HIGHEST_LEVEL, Rules};
use crate::protocols::api::decoder::{Decoded, Decoder, HttpMessage};
use crate::protocols::api::exchange::{Exchange, ExchangeStep};

const WRITE: &str = "Content-Type: application/json\r\nIdempotency-Key: k\r\n";
const RULES: Rules = Rules { level: HIGHEST_LEVEL, ..Rules::FIRST };
const STAMP: &str = "1798236286123-145600000002";

fn decoded(text: &str) -> HttpMessage {
    match Decoder::default().decode(&mut text.as_bytes()) {
        Ok(Decoded::Complete(message)) => *message,
        other => panic!("{text}: {other:?}"),
    }
}

/// Routes a request, which is written as its method, its path after the prefix, and its body.
fn begin(request: &str, headers: &str) -> (Exchange, ExchangeStep) {
    let mut parts = request.splitn(3, ' ');
    let [method, path, body] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    let length = body.len();
    let message = decoded(&format!(
        "{method} /v1{path} HTTP/1.1\r\nHost: h\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    ));
    let mut exchange = Exchange::new(&message);
    let step = exchange.begin(&message, RULES);
    (exchange, step)
}

/// The status, the code and the detail with which a request is refused.
fn refusal(request: &str, headers: &str) -> String {
    match begin(request, headers).1 {
        ExchangeStep::Refuse(problem) => format!("{} {} {problem}", problem.status() as u16, problem.code()),
        step => panic!("{request}: {step:?}"),
    }
}
