//! The ways in which a program sends batches of transfers between named accounts: through the
//! library, as a pipeline of Redis' protocol, or over HTTP.

use std::fmt::NumBuffer;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;

use serde::Deserialize;

use crate::base::types::Reason;
use crate::client::{Bank, Error, TIMEOUT};
use crate::coordinator::WriteOutcome;
use crate::ledger::grammar::word::number;
use crate::ledger::{Account, Amount, Cause, Request};
use crate::protocols::api::MAX_BATCH_REQUESTS;
use crate::protocols::resp::reply_reader::{Token, read_token};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::transport::connections::Endpoints;

/// The most requests that a connection sends before it reads their replies. A server reads no
/// further requests while this many are unanswered.
const PIPELINE: usize = 4096;

/// The way in which transfers reach the bank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interface {
    Library,
    Resp,
    Http,
}

/// One transfer of a batch.
pub(super) struct KeyedTransfer {
    /// The idempotency key, as a number. It is sent as 16 hexadecimal digits, the lowest first.
    pub key: u64,
    pub from: Account,
    pub to: Account,
    pub amount: u32,
}

impl KeyedTransfer {
    fn key(&self) -> [u8; 16] {
        std::array::from_fn(|n| b"0123456789abcdef"[(self.key >> (4 * n)) as usize % 16])
    }

    pub(super) fn request(&self) -> Request {
        let key = self.key();
        Request::transfer(
            str::from_utf8(&key).expect("digits"),
            &self.from,
            &self.to,
            Amount(self.amount.into()),
        )
    }

    /// Appends the transfer as an HTTP request. The benchmark's account names need no escapes in
    /// JSON.
    pub(super) fn put_http(&self, out: &mut Vec<u8>) {
        let KeyedTransfer { from, to, amount, .. } = self;
        let body = format!(r#"{{"transfers":[{{"from":"{from}","to":"{to}","amount":"{amount}"}}]}}"#);
        out.extend_from_slice(b"POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\n");
        out.extend_from_slice(b"Content-Type: application/json\r\nIdempotency-Key: ");
        out.extend_from_slice(&self.key());
        out.extend_from_slice(b"\r\nContent-Length: ");
        out.extend_from_slice(body.len().format_into(&mut NumBuffer::new()).as_bytes());
        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(body.as_bytes());
    }

    /// Appends the transfer as one of the requests in an HTTP batch.
    fn put_in_batch(&self, out: &mut Vec<u8>) {
        let mut amount = NumBuffer::new();
        out.extend_from_slice(br#"{"path":"/v1/transactions","key":""#);
        out.extend_from_slice(&self.key());
        let [from, to] = [self.from.as_str(), self.to.as_str()];
        for text in [r#"","body":{"transfers":[{"from":""#, from, r#"","to":""#, to, r#"","amount":""#] {
            out.extend_from_slice(text.as_bytes());
        }
        out.extend_from_slice(self.amount.format_into(&mut amount).as_bytes());
        out.extend_from_slice(br#""}]}}"#);
    }

    pub(super) fn put_resp(&self, out: &mut Vec<u8>) {
        let mut amount = NumBuffer::new();
        let mut length = NumBuffer::new();
        out.extend_from_slice(b"*6\r\n$8\r\nTRANSFER");
        for word in [self.from.as_str(), self.to.as_str(), self.amount.format_into(&mut amount)] {
            out.extend_from_slice(b"\r\n$");
            out.extend_from_slice(word.len().format_into(&mut length).as_bytes());
            out.extend_from_slice(b"\r\n");
            out.extend_from_slice(word.as_bytes());
        }
        out.extend_from_slice(b"\r\n$3\r\nKEY\r\n$16\r\n");
        out.extend_from_slice(&self.key());
        out.extend_from_slice(b"\r\n");
    }
}

pub(super) enum BenchClient {
    Library(Bank),
    Redis(BufReader<TcpStream>),
    Http(BufReader<TcpStream>),
}

/// Connects to the client address of a server.
pub(super) fn connect(server: &Endpoints) -> Result<BufReader<TcpStream>, CommandError> {
    let stream = server.client.connect(TIMEOUT);
    let prepare = |stream: TcpStream| {
        stream.set_read_timeout(Some(2 * TIMEOUT))?;
        stream.set_write_timeout(Some(2 * TIMEOUT)).map(|()| stream)
    };
    stream
        .and_then(prepare)
        .map(|stream| BufReader::with_capacity(64 * 1024, stream))
        .or_failure("a client cannot connect")
}

impl BenchClient {
    /// Makes the transfers, and returns their outcomes: committed, aborted or unknown.
    ///
    /// # Errors
    ///
    /// A transfer has ended in a way that load alone cannot cause.
    pub(super) fn pay(&mut self, payments: &[KeyedTransfer]) -> Result<Vec<WriteOutcome>, CommandError> {
        match self {
            BenchClient::Library(bank) => {
                let results = bank.execute_all(payments.iter().map(KeyedTransfer::request));
                let outcome = |result| match result {
                    Ok(_) => Ok(WriteOutcome::Committed),
                    // The outcome is unknown, not the key.
                    Err(Error::UnknownKey { .. }) => Ok(WriteOutcome::Unknown),
                    Err(Error::Aborted { reason, .. }) => Ok(WriteOutcome::Aborted(reason)),
                    Err(Error::Declined { cause: Cause::Insufficient, .. }) => {
                        Ok(WriteOutcome::Aborted(Reason::InsufficientBalance))
                    }
                    Err(e) => Err(e),
                };
                results.into_iter().map(outcome).collect::<Result<_, _>>().or_failure(FAILED)
            }
            BenchClient::Redis(stream) => pipeline(stream, payments).or_failure(FAILED),
            BenchClient::Http(stream) => match payments {
                [payment] => post(stream, payment).map(|outcome| vec![outcome]).or_failure(FAILED),
                _ => post_batches(stream, payments).or_failure(FAILED),
            },
        }
    }
}

const FAILED: &str = "a transfer has failed";
const CLOSED: &str = "the server has closed the connection";

fn pipeline(stream: &mut BufReader<TcpStream>, payments: &[KeyedTransfer]) -> io::Result<Vec<WriteOutcome>> {
    let mut outcomes = Vec::with_capacity(payments.len());
    let mut bytes = Vec::new();
    for part in payments.chunks(PIPELINE) {
        bytes.clear();
        for payment in part {
            payment.put_resp(&mut bytes);
        }
        stream.get_mut().write_all(&bytes)?;
        for _ in part {
            let reply = read_token(stream, &mut bytes).map_err(|e| match e.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::other(CLOSED),
                _ => e,
            })?;
            outcomes.push(outcome_of(reply).ok_or_else(|| io::Error::other(reply.to_string()))?);
        }
    }
    Ok(outcomes)
}

/// Sends one transfer over HTTP, and waits for its response.
fn post(stream: &mut BufReader<TcpStream>, payment: &KeyedTransfer) -> io::Result<WriteOutcome> {
    let mut bytes = Vec::with_capacity(512);
    payment.put_http(&mut bytes);
    stream.get_mut().write_all(&bytes)?;
    read_response(stream, &mut bytes)
}

/// Sends the transfers in HTTP batches, one after the other.
fn post_batches(
    stream: &mut BufReader<TcpStream>,
    payments: &[KeyedTransfer],
) -> io::Result<Vec<WriteOutcome>> {
    #[derive(Deserialize)]
    struct Responses {
        responses: Vec<Response>,
    }
    #[derive(Deserialize)]
    struct Response {
        body: Body,
    }
    #[derive(Deserialize)]
    struct Body {
        code: Option<String>,
    }

    let mut outcomes = Vec::with_capacity(payments.len());
    let mut bytes = Vec::new();
    for part in payments.chunks(payments.len().div_ceil(payments.len().div_ceil(MAX_BATCH_REQUESTS))) {
        let mut body = br#"{"requests":["#.to_vec();
        for payment in part {
            payment.put_in_batch(&mut body);
            body.push(b',');
        }
        body.pop();
        body.extend_from_slice(b"]}");

        bytes.clear();
        bytes.extend_from_slice(
            b"POST /v1/batch HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n",
        );
        write!(bytes, "Content-Length: {}\r\n\r\n", body.len())?;
        bytes.append(&mut body);
        stream.get_mut().write_all(&bytes)?;

        let (status, body) = read_http(stream, &mut bytes)?;
        let outcome = |Body { code }: &Body| match code {
            None => Ok(WriteOutcome::Committed),
            Some(code) => outcome_of_code(code).ok_or_else(|| io::Error::other(code.clone())),
        };
        if status == 200 {
            for response in serde_json::from_slice::<Responses>(&body)?.responses {
                outcomes.push(outcome(&response.body)?);
            }
        } else {
            let refusal = outcome(&serde_json::from_slice(&body)?)?;
            outcomes.extend(part.iter().map(|_| refusal));
        }
    }
    Ok(outcomes)
}

/// Reads the status and the body of an HTTP response, with `bytes` as a buffer.
pub(super) fn read_http(stream: &mut dyn BufRead, bytes: &mut Vec<u8>) -> io::Result<(u16, Vec<u8>)> {
    bytes.clear();
    while !bytes.ends_with(b"\r\n\r\n") {
        if stream.read_until(b'\n', bytes)? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, CLOSED));
        }
    }
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut response = httparse::Response::new(&mut headers);
    response.parse(bytes).map_err(io::Error::other)?;
    let length = response.headers.iter().find(|header| header.name == "Content-Length");
    let mut body = vec![0; length.and_then(|header| number(header.value)).unwrap_or_default() as usize];
    stream.read_exact(&mut body)?;
    Ok((response.code.unwrap_or_default(), body))
}

/// Reads the HTTP response to a transfer, with `bytes` as a buffer.
pub(super) fn read_response(stream: &mut dyn BufRead, bytes: &mut Vec<u8>) -> io::Result<WriteOutcome> {
    let (status, body) = read_http(stream, bytes)?;
    if status == 201 {
        return Ok(WriteOutcome::Committed);
    }
    let problem: serde_json::Value = serde_json::from_slice(&body)?;
    problem["code"].as_str().and_then(outcome_of_code).ok_or_else(|| io::Error::other(problem.to_string()))
}

/// Returns the outcome that a stamp or an error code stands for, or `None` for a reply that load
/// alone cannot cause.
pub(super) fn outcome_of(reply: Token<'_>) -> Option<WriteOutcome> {
    let Token::Error(text) = reply else {
        return matches!(reply, Token::Bulk(_)).then_some(WriteOutcome::Committed);
    };
    outcome_of_code(text.split(' ').next()?)
}

fn outcome_of_code(code: &str) -> Option<WriteOutcome> {
    match code {
        "UNKNOWN" => Some(WriteOutcome::Unknown),
        "INSUFFICIENT" => Some(WriteOutcome::Aborted(Reason::InsufficientBalance)),
        // A refusal because of overload is reported like a shard that cannot be reached in time.
        "NOQUORUM" | "BUSY" => Some(WriteOutcome::Aborted(Reason::NoQuorum)),
        "LOCKED" => Some(WriteOutcome::Aborted(Reason::LockContention)),
        _ => None,
    }
}
