//! Cuts the bytes of a connection into requests. A size beyond the limits is refused as soon as it
//! is announced.

use crate::api::PREFIX;
use crate::api::head::{self, Head, MAX_HEADERS};
use crate::api::problem::Problem;
use crate::api::response::Status;

/// It has room for the largest transaction.
pub(super) const MAX_BODY_BYTES: usize = 512 * 1024;
/// The size of a line that announces a chunk, at most.
const MAX_CHUNK_LINE_BYTES: usize = 128;
const MAX_METHOD_BYTES: usize = 16;

/// Whether a connection that begins with these bytes is for the API. `None` if more are needed.
pub(crate) fn is_api(first: &[u8]) -> Option<bool> {
    let method = first.iter().take(MAX_METHOD_BYTES).take_while(|byte| byte.is_ascii_alphabetic()).count();
    let mut rest = first[method..].iter();
    for expected in b" ".iter().chain(PREFIX.as_bytes()) {
        if rest.next()? != expected {
            return Some(false);
        }
    }
    Some(b"/? ".contains(rest.next()?))
}

/// A complete request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Message {
    pub head: Head,
    pub(super) body: Vec<u8>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Decoded {
    Incomplete,
    /// The client waits for `100 Continue` before it sends the body.
    AwaitsContinue,
    Complete(Box<Message>),
}

/// The next part of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// So many bytes of the body, or of one chunk.
    Data(usize),
    ChunkSize,
    ChunkEnd,
    Trailers,
    Nothing,
}

#[derive(Default)]
pub(crate) struct Decoder {
    /// The request whose body is arriving.
    begun: Option<(Box<Message>, Expected)>,
}

impl Decoder {
    /// Takes the bytes of at most one request from `rest`. The caller keeps what is left, which is
    /// less than [`head::MAX_HEAD_BYTES`] if the request is incomplete.
    ///
    /// # Errors
    ///
    /// The end of the request is unknown, so the connection cannot continue.
    pub(crate) fn decode(&mut self, rest: &mut &[u8]) -> Result<Decoded, Problem> {
        let is_new = self.begun.is_none();
        let begun = if is_new { take_head(rest)? } else { self.begun.take() };
        let Some((mut message, mut expected)) = begun else { return Ok(Decoded::Incomplete) };
        while let Some(next) = message.take_part(expected, rest)? {
            expected = next;
        }
        if expected == Expected::Nothing {
            return Ok(Decoded::Complete(message));
        }
        let awaits_continue = is_new && message.head.expects_continue;
        self.begun = Some((message, expected));
        Ok(if awaits_continue { Decoded::AwaitsContinue } else { Decoded::Incomplete })
    }

    pub(crate) fn awaits_body(&self) -> bool {
        self.begun.is_some()
    }
}

fn take_head(rest: &mut &[u8]) -> Result<Option<(Box<Message>, Expected)>, Problem> {
    // Some clients send an empty line after a body.
    while let [b'\r' | b'\n', behind @ ..] = rest {
        *rest = behind;
    }
    if rest.is_empty() {
        return Ok(None);
    }
    let Some((head, size)) = Head::parse(rest)? else { return Ok(None) };
    *rest = &rest[size..];
    let message = Box::new(Message { head, body: Vec::new() });
    let expected =
        message.head.length.map_or(Ok(Expected::ChunkSize), |length| message.expect_data(length))?;
    Ok(Some((message, expected)))
}

impl Message {
    /// Takes one part of the body. Returns what follows it, or `None` if there is nothing to take.
    fn take_part(&mut self, expected: Expected, rest: &mut &[u8]) -> Result<Option<Expected>, Problem> {
        let (size, next) = match (expected, *rest) {
            (Expected::Data(0), _) if self.head.length.is_some() => (0, Expected::Nothing),
            (Expected::Data(0), _) => (0, Expected::ChunkEnd),
            (Expected::Nothing, _) | (_, []) | (Expected::ChunkEnd, [b'\r']) => return Ok(None),
            (Expected::Data(missing), bytes) => {
                let size = missing.min(bytes.len());
                self.body.extend_from_slice(&bytes[..size]);
                (size, Expected::Data(missing - size))
            }
            (Expected::ChunkEnd, [b'\r', b'\n', ..]) => (2, Expected::ChunkSize),
            (Expected::ChunkEnd, _) => return Err(malformed_chunk()),
            (Expected::ChunkSize, bytes) => match chunk_size(bytes)? {
                None => return Ok(None),
                Some((line, 0)) => (line, Expected::Trailers),
                Some((line, length)) => (line, self.expect_data(length)?),
            },
            (Expected::Trailers, bytes) => {
                let headers = &mut [httparse::EMPTY_HEADER; MAX_HEADERS];
                let trailers = head::within_limits(bytes, |bytes| httparse::parse_headers(bytes, headers))?;
                let Some((size, _)) = trailers else { return Ok(None) };
                (size, Expected::Nothing)
            }
        };
        *rest = &rest[size..];
        Ok(Some(next))
    }

    fn expect_data(&self, length: u64) -> Result<Expected, Problem> {
        if length > (MAX_BODY_BYTES - self.body.len()) as u64 {
            let detail = format!("a body has at most {MAX_BODY_BYTES} bytes; split the transaction");
            return Err(Problem::new(Status::BodyTooLarge, detail));
        }
        Ok(Expected::Data(length as usize))
    }
}

/// The size of the line before a chunk, and that of the chunk. `httparse` alone would accept a line
/// without digits, and a line feed inside one (A1).
fn chunk_size(arrived: &[u8]) -> Result<Option<(usize, u64)>, Problem> {
    let Some(end) = arrived.iter().take(MAX_CHUNK_LINE_BYTES).position(|byte| *byte == b'\n') else {
        return if arrived.len() < MAX_CHUNK_LINE_BYTES { Ok(None) } else { Err(malformed_chunk()) };
    };
    match httparse::parse_chunk_size(&arrived[..=end]) {
        Ok(httparse::Status::Complete(sizes)) if arrived[0].is_ascii_hexdigit() => Ok(Some(sizes)),
        _ => Err(malformed_chunk()),
    }
}

fn malformed_chunk() -> Problem {
    Problem::malformed(
        "a chunk of the body is malformed; send its size in hexadecimal, CRLF, its bytes, and CRLF",
    )
}
