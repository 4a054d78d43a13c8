//! Tests the boundaries of requests, and the guards against browsers.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::{WRITE, decoded, refusal};
use crate::protocols::api::decoder::{Decoded, Decoder, HttpMessage, MAX_BODY_BYTES, is_http};
use crate::protocols::api::exchange::Exchange;
use crate::protocols::api::guards::{check_host, check_origin};
use crate::protocols::api::head::{MAX_HEAD_BYTES, MAX_HEADERS};
use crate::protocols::resp::{self, ProtocolError};

const START: &str = "POST /v1/transactions HTTP/1.1\r\nHost: h\r\n";
const CHUNKED: &str = "Transfer-Encoding: chunked\r\n\r\n";

/// Decodes bytes that arrive in pieces. Returns the requests, and the status that ends them.
fn decode_all(bytes: &[u8], piece: usize) -> (Vec<HttpMessage>, Option<u16>) {
    let mut decoder = Decoder::default();
    let mut messages = Vec::new();
    let mut buffer = Vec::new();
    for piece in bytes.chunks(piece) {
        buffer.extend(piece);
        let mut rest = &buffer[..];
        loop {
            match decoder.decode(&mut rest) {
                Ok(Decoded::Complete(message)) => messages.push(*message),
                Ok(_) => break,
                Err(problem) => return (messages, Some(problem.status() as u16)),
            }
        }
        assert!(rest.len() < MAX_HEAD_BYTES, "a request has no end");
        buffer = rest.to_vec();
    }
    (messages, None)
}

fn encode(body: &[u8], chunk: Option<usize>) -> Vec<u8> {
    let Some(size) = chunk else {
        return [format!("{START}{WRITE}content-length: {}\r\n\r\n", body.len()).as_bytes(), body, b"\r\n"]
            .concat();
    };
    let chunks = body
        .chunks(size)
        .flat_map(|data| [format!("{:X};a=b\r\n", data.len()).as_bytes(), data, b"\r\n"].concat());
    format!("{START}{WRITE}{CHUNKED}").bytes().chain(chunks).chain(*b"0\r\nTrailer: x\r\n\r\n").collect()
}

proptest! {
    #[test]
    fn bodies_come_out_unchanged_whatever_the_pieces(
        requests in vec((vec(any::<u8>(), 0..80), prop::option::of(1..40usize)), 1..4),
        piece in 1..300usize,
    ) {
        let bytes: Vec<u8> = requests.iter().flat_map(|(body, chunk)| encode(body, *chunk)).collect();
        let (messages, status) = decode_all(&bytes, piece);
        prop_assert_eq!(status, None);
        prop_assert!(messages.iter().map(|message| &message.body).eq(requests.iter().map(|(body, _)| body)));
    }

    /// `PROPTEST_CASES` makes this a long run of a fuzzer.
    #[test]
    fn damaged_requests_have_one_reading_and_cause_no_panic(
        chunk in prop::option::of(1..90usize),
        edits in vec((any::<Index>(), 0..3usize, prop_oneof![any::<u8>(), select(&b"\r\n 09f:;%/\"[{\\"[..])]), 1..4),
        piece in 1..50usize,
    ) {
        let mut bytes = encode(br#"{"transfers":[{"from":"a/EUR","to":"\u00e9/EUR","amount":5}],"date":"2026-11-30"}"#, chunk);
        bytes.extend(b"GET /v1/accounts/%C3%A9/EUR/statement?to=2026-11-30T14:05:00+01:00&limit=5 HTTP/1.0\r\n\r\n");
        for (at, removed, byte) in edits {
            let at = at.index(bytes.len() - removed);
            bytes.splice(at..at + removed, [byte]);
        }
        let whole = decode_all(&bytes, usize::MAX);
        prop_assert_eq!(&decode_all(&bytes, piece), &whole);
        for message in whole.0 {
            Exchange::new(&message).begin(&message, super::RULES);
        }
    }
}

#[test]
fn unclear_and_excessive_lengths_are_refused_before_the_body() {
    for (rest, status) in [
        (format!("Content-Length: 5\r\n{CHUNKED}"), Some(400)),
        ("Content-Length: 5\r\nContent-Length: 6\r\n\r\n".into(), Some(400)),
        ("Content-Length: +5\r\n\r\n".into(), Some(400)),
        ("Content-Length : 5\r\n\r\n".into(), Some(400)),
        (format!("Transfer-Encoding: gzip\r\n{CHUNKED}"), Some(400)),
        ("Idempotency-Key: a\r\nidempotency-key: b\r\n\r\n".into(), Some(400)),
        (format!("{CHUNKED}\r\n"), Some(400)),
        (format!("{CHUNKED}1;\nx\r\n"), Some(400)),
        (format!("{CHUNKED}1\r\nab"), Some(400)),
        (format!("{CHUNKED}1;{}", "x".repeat(200)), Some(400)),
        (format!("Content-Length: {MAX_BODY_BYTES}\r\n\r\n"), None),
        (format!("Content-Length: {}\r\n\r\n", MAX_BODY_BYTES + 1), Some(413)),
        (format!("{CHUNKED}1\r\na\r\n{MAX_BODY_BYTES:x}\r\n"), Some(413)),
        (format!("{CHUNKED}ffffffffffffffff\r\n"), Some(413)),
        ("X: y\r\n".repeat(MAX_HEADERS), Some(431)),
        ("X".repeat(MAX_HEAD_BYTES), Some(431)),
        (format!("{CHUNKED}0\r\n{}", "X".repeat(MAX_HEAD_BYTES)), Some(431)),
    ] {
        assert_eq!(decode_all(format!("{START}{rest}").as_bytes(), 4096), (Vec::new(), status), "{rest:.80}");
    }
}

#[test]
fn no_request_of_http_is_read_as_resp() {
    for length in 0.."POST /v1/".len() {
        assert_eq!(is_http(&START.as_bytes()[..length]), None);
    }
    assert_eq!(is_http(b"POST /v1/"), Some(true));
    for other in
        ["*1", "PING\n", "POST a/EUR\n", "ECHO /v1\r\n", "BALANCE http://a/EUR\n", "ECHO a HTTP/1.1\n"]
    {
        assert_eq!(is_http(other.as_bytes()), Some(false), "{other}");
    }
    for line in ["PUT /x HTTP/1.0\r\n", "GET HTTP://h/v1/books HTTP/1.1\r\n", "OPTIONS * HTTP/1.1\r\n"] {
        assert_eq!(resp::decode(line.as_bytes()), Err(ProtocolError::Http), "{line}");
        assert_eq!(is_http(line.as_bytes()), Some(true), "{line}");
    }
    let endless = format!("GET /{}", "x".repeat(MAX_HEAD_BYTES));
    for line in ["\r\nGET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n", "POST v1/holds http/1.1\r\n", &endless] {
        assert_eq!(is_http(line.as_bytes()), Some(true), "{line:.40}");
    }
}

#[test]
fn the_host_of_an_absolute_target_replaces_the_header() {
    let head = decoded("GET http://other.example:1/v1/books?a=b HTTP/1.1\r\nHost: localhost\r\n\r\n").head;
    assert_eq!((head.host(), head.target.as_str()), (Some("other.example:1"), "/v1/books?a=b"), "A2");
}

#[test]
fn web_pages_are_kept_out() {
    let head = |headers: &str| decoded(&format!("GET /v1/books HTTP/1.1\r\n{headers}\r\n\r\n")).head;
    let is_known = |host: &str| check_host(Some(host), ["bank-1.example"].into_iter()).is_ok();
    for host in ["127.0.0.1:7101", "[::1]", "[::1]:80", "LocalHost:1", "Bank-1.example.:7101"] {
        assert!(is_known(host), "{host}");
    }
    for host in ["other.example", "localhost.other.example:7101", "127.0.0.1.other.example", ""] {
        assert!(!is_known(host), "{host}");
    }
    let origins = ["http://localhost:1", "http://localhost:12", "http://other.example", "null"];
    let passes =
        origins.map(|origin| check_origin(&head(&format!("Host: localhost:1\r\nOrigin: {origin}"))).is_ok());
    assert_eq!(passes, [true, false, false, false]);
}

#[test]
fn a_write_has_to_be_declared_as_json() {
    for headers in [
        "",
        "Content-Type: text/plain; application/json\r\n",
        "Content-Type: application/json, text/plain\r\n",
    ] {
        assert!(refusal("POST /accounts/a/EUR/close", headers).starts_with("415"), "{headers}");
    }
}
