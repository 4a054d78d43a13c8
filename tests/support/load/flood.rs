//! Pipelines of the largest requests.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use shardpaxosbank::ledger::Request;
use shardpaxosbank::types::Transfer;

/// Together, so many of the largest requests exceed every buffer on their way.
const REQUESTS: usize = 60;

/// The words of a request as a RESP array, which may be longer than a line.
pub fn array(request: &str) -> String {
    let words: Vec<String> =
        request.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// An account with the longest name that a full list allows.
pub fn long_name(number: usize) -> String {
    let digits = Request::MAX_NAMES_BYTES / Transfer::MAX_PER_TRANSACTION / 2 - "/EUR".len() - 1;
    format!("{number:0digits$}/EUR")
}

/// The largest transaction between two accounts. It changes no balance, and its refusal leaves no
/// entry in the journal (L15).
pub fn largest(one: &str, other: &str, key: usize) -> String {
    let pair = format!(" TRANSFER {one} {other} 1 TRANSFER {other} {one} 1");
    array(&format!(
        "TRANSACT {one} KEY large-{key} KEEPKEY{}",
        pair.repeat(Transfer::MAX_PER_TRANSACTION / 2)
    ))
}

/// Requests that a server has been sent. Nobody has opened their accounts, so they have no effect.
pub struct Flood(BufReader<TcpStream>);

impl Flood {
    pub fn send(mut stream: TcpStream, [one, other]: &[String; 2]) -> io::Result<Flood> {
        for key in 0..REQUESTS {
            stream.write_all(largest(one, other, key).as_bytes())?;
        }
        Ok(Flood(BufReader::new(stream)))
    }

    /// The error code of each reply.
    pub fn replies(self, timeout: Duration) -> io::Result<Vec<String>> {
        self.0.get_ref().set_read_timeout(Some(timeout))?;
        let mut lines = self.0.lines();
        let code = |line: String| line.split(' ').next().unwrap_or_default().to_string();
        (0..REQUESTS)
            .map(|_| lines.next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into())).map(code))
            .collect()
    }
}
