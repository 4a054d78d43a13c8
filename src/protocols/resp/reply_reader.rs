//! Reads replies of RESP2 and RESP3, for the simulator, the benchmarks and the tests.
//!
//! Memory grows with the bytes that arrive, never with an announced length. A caller limits it with
//! [`io::Read::take`].

use std::fmt;
use std::io::{self, BufRead, ErrorKind};
use std::str::FromStr;

use crate::protocols::resp::Reply;

/// The maximum nesting of arrays and maps, which bounds the recursion.
const MAX_DEPTH: usize = 32;

/// A single value, or the header of an array or map whose elements follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Token<'a> {
    Simple(&'a str),
    Error(&'a str),
    Integer(i64),
    Bulk(&'a [u8]),
    Null,
    /// The number of elements.
    Array(usize),
    /// The number of pairs.
    Map(usize),
}

/// Reads the next token. It borrows from `buffer`, which callers can reuse to avoid allocations.
pub fn read_token<'a>(input: &mut impl BufRead, buffer: &'a mut Vec<u8>) -> io::Result<Token<'a>> {
    read_line(input, 0, buffer)?;
    if let [b'$', b'0'..=b'9', ..] = buffer[..] {
        let length = number(&buffer[1..])?;
        read_line(input, length, buffer)?;
        return if buffer.len() == length { Ok(Token::Bulk(buffer)) } else { Err(malformed()) };
    }
    Ok(match &buffer[..] {
        b"$-1" | b"*-1" | b"_" => Token::Null,
        [b'+', rest @ ..] => Token::Simple(text(rest)?),
        [b'-', rest @ ..] => Token::Error(text(rest)?),
        [b':', rest @ ..] => Token::Integer(number(rest)?),
        [b'*', rest @ ..] => Token::Array(number(rest)?),
        [b'%', rest @ ..] => Token::Map(number(rest)?),
        _ => return Err(malformed()),
    })
}

/// Reads a complete reply, including all nested elements.
pub fn read_reply(input: &mut impl BufRead) -> io::Result<Reply> {
    read_nested(input, &mut Vec::new(), 0)
}

fn read_nested(input: &mut impl BufRead, buffer: &mut Vec<u8>, depth: usize) -> io::Result<Reply> {
    Ok(match read_token(input, buffer)? {
        Token::Simple(text) => Reply::Simple(text.to_string().into()),
        Token::Error(text) => Reply::Error(text.into()),
        Token::Integer(number) => Reply::Integer(number),
        Token::Bulk(bytes) => Reply::Bulk(bytes.into()),
        Token::Null => Reply::Null,
        Token::Array(_) | Token::Map(_) if depth == MAX_DEPTH => return Err(malformed()),
        Token::Array(count) => Reply::Array(
            (0..count).map(|_| read_nested(input, buffer, depth + 1)).collect::<io::Result<_>>()?,
        ),
        Token::Map(count) => {
            let mut next = || read_nested(input, buffer, depth + 1);
            Reply::Map((0..count).map(|_| Ok((next()?, next()?))).collect::<io::Result<_>>()?)
        }
    })
}

/// Reads up to the first line end after `min_length` bytes, and drops that line end. Earlier line
/// ends are data, as in an idempotency key or a memo.
fn read_line(input: &mut impl BufRead, min_length: usize, line: &mut Vec<u8>) -> io::Result<()> {
    line.clear();
    while !line.ends_with(b"\r\n") || line.len() - 2 < min_length {
        if input.read_until(b'\n', line)? == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"));
        }
    }
    line.truncate(line.len() - 2);
    Ok(())
}

fn text(bytes: &[u8]) -> io::Result<&str> {
    str::from_utf8(bytes).map_err(|_| malformed())
}

fn number<T: FromStr>(digits: &[u8]) -> io::Result<T> {
    text(digits)?.parse().map_err(|_| malformed())
}

/// Returns the error for a reply that violates the protocol or does not match its request.
pub(crate) fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its reply is malformed, or does not match the request")
}

/// Shows the content of a bulk string, and any other token as its line in RESP3, such as `+OK`.
impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Simple(text) => write!(f, "+{text}"),
            Token::Error(text) => write!(f, "-{text}"),
            Token::Integer(number) => write!(f, ":{number}"),
            Token::Bulk(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Token::Null => f.write_str("_"),
            Token::Array(count) => write!(f, "*{count}"),
            Token::Map(count) => write!(f, "%{count}"),
        }
    }
}

/// Shows the values like tokens, with spaces between the elements of arrays and maps.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Simple(text) => Token::Simple(text).fmt(f),
            Reply::Error(text) => Token::Error(text).fmt(f),
            Reply::Integer(number) => Token::Integer(*number).fmt(f),
            Reply::Bulk(bytes) => Token::Bulk(bytes).fmt(f),
            Reply::Null => Token::Null.fmt(f),
            Reply::Array(items) => Vec::from_iter(items.iter().map(Reply::to_string)).join(" ").fmt(f),
            Reply::Map(pairs) => {
                Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key} {value}"))).join(" ").fmt(f)
            }
            Reply::Shared(reply) => reply.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::resp::Protocol;

    fn read(mut bytes: &[u8]) -> Result<Reply, ErrorKind> {
        read_reply(&mut bytes).map_err(|e| e.kind())
    }

    #[test]
    fn a_reply_is_read_as_it_was_encoded_and_never_in_part() {
        let map = Reply::Map(vec![(Reply::Bulk(b"a\r\nb\r".into()), Reply::Bulk(Vec::new()))]);
        let reply = Reply::Array(vec![
            Reply::OK,
            Reply::Error("ERR no".into()),
            Reply::Integer(-5),
            Reply::Null,
            map,
        ]);
        let mut bytes = Vec::new();
        reply.encode(Protocol::Resp3, &mut bytes);
        assert_eq!(read(&bytes), Ok(reply));
        for length in 0..bytes.len() {
            assert_eq!(read(&bytes[..length]), Err(ErrorKind::UnexpectedEof));
        }
    }

    #[test]
    fn a_malformed_reply_is_an_error() {
        for text in ["\r\n", "OK\r\n", ":x\r\n", "$-2\r\n", "$1\r\nab\r\n", &"*1\r\n".repeat(MAX_DEPTH + 1)] {
            assert_eq!(read(text.as_bytes()), Err(ErrorKind::InvalidData), "{text}");
        }
    }
}
