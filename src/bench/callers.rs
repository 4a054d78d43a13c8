//! The two ways in which a program sends batches of transfers between named accounts: through the
//! library, or as a pipeline of Redis' protocol.

use std::io::{self, BufReader, Write};
use std::net::TcpStream;

use crate::client::{Bank, Error, TIMEOUT};
use crate::exit::{CommandError, ResultExt};
use crate::ledger::{Account, Amount, Cause, Request};
use crate::net::connections::Endpoints;
use crate::resp::reply_reader::{Token, read_token};
use crate::two_phase::Outcome;
use crate::types::Reason;

/// The most requests that a connection sends before it reads their replies. A server reads no more
/// from it anyway.
const PIPELINE: usize = 4096;

/// One transfer of a batch.
pub(super) struct Payment {
    /// The key has the hexadecimal digits of this number.
    pub key: u64,
    pub from: Account,
    pub to: Account,
    pub amount: u32,
}

impl Payment {
    fn key(&self) -> [u8; 16] {
        std::array::from_fn(|n| b"0123456789abcdef"[(self.key >> (4 * n)) as usize % 16])
    }

    fn request(&self) -> Request {
        let key = self.key();
        Request::transfer(
            str::from_utf8(&key).expect("digits"),
            &self.from,
            &self.to,
            Amount(self.amount.into()),
        )
    }

    fn put(&self, out: &mut Vec<u8>) {
        let (mut amount, mut length) = (itoa::Buffer::new(), itoa::Buffer::new());
        out.extend_from_slice(b"*6\r\n$8\r\nTRANSFER");
        for word in [self.from.as_str(), self.to.as_str(), amount.format(self.amount)] {
            out.extend_from_slice(b"\r\n$");
            out.extend_from_slice(length.format(word.len()).as_bytes());
            out.extend_from_slice(b"\r\n");
            out.extend_from_slice(word.as_bytes());
        }
        out.extend_from_slice(b"\r\n$3\r\nKEY\r\n$16\r\n");
        out.extend_from_slice(&self.key());
        out.extend_from_slice(b"\r\n");
    }
}

pub(super) enum Caller {
    Library(Bank),
    Redis(BufReader<TcpStream>),
}

impl Caller {
    /// Connects to a server as a Redis client.
    pub(super) fn redis(server: &Endpoints) -> Result<Caller, CommandError> {
        let stream = TcpStream::connect((server.client.host(), server.client.port()));
        let prepare = |stream: TcpStream| {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(2 * TIMEOUT))?;
            stream.set_write_timeout(Some(2 * TIMEOUT)).map(|()| stream)
        };
        stream
            .and_then(prepare)
            .map(|stream| Caller::Redis(BufReader::with_capacity(64 * 1024, stream)))
            .or_failure("a client cannot connect")
    }

    /// Makes the transfers, and returns their outcomes: committed, aborted or unknown.
    ///
    /// # Errors
    ///
    /// One has ended in a way that no load explains.
    pub(super) fn pay(&mut self, payments: &[Payment]) -> Result<Vec<Outcome>, CommandError> {
        match self {
            Caller::Library(bank) => {
                let results = bank.execute_all(payments.iter().map(Payment::request));
                let outcome = |result| match result {
                    Ok(_) => Ok(Outcome::Committed),
                    Err(Error::UnknownKey { .. }) => Ok(Outcome::Unknown),
                    Err(Error::Aborted { reason, .. }) => Ok(Outcome::Aborted(reason)),
                    Err(Error::Declined { cause: Cause::Insufficient, .. }) => {
                        Ok(Outcome::Aborted(Reason::InsufficientBalance))
                    }
                    Err(e) => Err(e),
                };
                results.into_iter().map(outcome).collect::<Result<_, _>>().or_failure(FAILED)
            }
            Caller::Redis(stream) => pipeline(stream, payments).or_failure(FAILED),
        }
    }
}

const FAILED: &str = "a transfer has failed";

fn pipeline(stream: &mut BufReader<TcpStream>, payments: &[Payment]) -> io::Result<Vec<Outcome>> {
    let (mut outcomes, mut bytes) = (Vec::with_capacity(payments.len()), Vec::new());
    for part in payments.chunks(PIPELINE) {
        bytes.clear();
        part.iter().for_each(|payment| payment.put(&mut bytes));
        stream.get_mut().write_all(&bytes)?;
        for _ in part {
            let reply = read_token(stream, &mut bytes).map_err(|e| match e.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::other("the server has closed the connection"),
                _ => e,
            })?;
            outcomes.push(outcome_of(reply).ok_or_else(|| io::Error::other(reply.to_string()))?);
        }
    }
    Ok(outcomes)
}

/// The outcome that a stamp or an error code stands for. `None` if no load explains the reply.
fn outcome_of(reply: Token<'_>) -> Option<Outcome> {
    let Token::Error(text) = reply else {
        return matches!(reply, Token::Bulk(_)).then_some(Outcome::Committed);
    };
    match text.split(' ').next()? {
        "UNKNOWN" => Some(Outcome::Unknown),
        "INSUFFICIENT" => Some(Outcome::Aborted(Reason::InsufficientBalance)),
        // A server that refuses work counts as one that cannot reach its shard in time.
        "NOQUORUM" | "BUSY" => Some(Outcome::Aborted(Reason::NoQuorum)),
        "LOCKED" => Some(Outcome::Aborted(Reason::LockContention)),
        _ => None,
    }
}
