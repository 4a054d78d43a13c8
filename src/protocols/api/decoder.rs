//! Splits the bytes of a connection into HTTP requests. A request that exceeds the size limits is
//! refused as soon as its size is announced.

use crate::ledger::grammar::word::is_word;
use crate::protocols::api::PREFIX;
use crate::protocols::api::head::{self, HeadLimits, MAX_HEADERS, RequestHead};
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::Status;
use crate::protocols::resp::codec::{MAX_INLINE_BYTES, is_http_target};

/// The maximum size of a body. The largest transaction fits, even if each byte of its names is
/// escaped like `\u0041`.
pub(crate) const MAX_BODY_BYTES: usize = 1536 * 1024;
/// The maximum size of the line that announces the size of a chunk.
const MAX_CHUNK_LINE_BYTES: usize = 128;
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/// Returns whether a connection that begins with the bytes `first` speaks HTTP, or `None` if more
/// bytes are needed to decide.
///
/// An inline command of RESP may contain a word that looks like a URL. While the first line is
/// incomplete and could still be such a command, only a path of the API is therefore taken as proof
/// of HTTP.
pub(crate) fn is_http(first: &[u8]) -> Option<bool> {
    let start = &first[..first.len().min(MAX_INLINE_BYTES)];
    let text = start.trim_ascii_start();
    let end = text.iter().position(|byte| *byte == b'\n');
    let line = &text[..end.unwrap_or(text.len())];
    let words: Vec<&[u8]> = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
    let is_for_api = |target: &[u8]| match target.strip_prefix(PREFIX.as_bytes()) {
        Some([]) => words.len() > 2 || line.ends_with(b" "),
        Some([next, ..]) => b"/?".contains(next),
        None => false,
    };
    let is_version = |word: &[u8]| word.get(..5).is_some_and(|start| is_word(start, "HTTP/"));
    match words[..] {
        [method, ..] if !method.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'-') => Some(false),
        [_, target, ..] if is_for_api(target) => Some(true),
        _ if end.is_none() && start.len() < MAX_INLINE_BYTES => None,
        [_, target, ..] if end.is_none() => Some(is_http_target(target)),
        [method, _, version] if is_version(version) && METHODS.iter().any(|known| is_word(method, known)) => {
            Some(true)
        }
        [_, target, .., version] => Some(is_version(version) && is_http_target(target)),
        _ => Some(false),
    }
}

/// A complete request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HttpMessage {
    pub head: RequestHead,
    pub(super) body: Vec<u8>,
    /// Whether this is only the head of a request whose large body waits for its login (Q5).
    pub is_login: bool,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Decoded {
    Incomplete,
    /// The client waits for `100 Continue` before it sends the body.
    AwaitsContinue,
    Complete(Box<HttpMessage>),
}

/// The part of a body that the decoder expects next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyPart {
    /// The number of bytes that are still missing from the body, or from the current chunk.
    Data(usize),
    ChunkSize,
    ChunkEnd,
    Trailers,
    Nothing,
}

#[derive(Default)]
pub(crate) struct Decoder {
    /// The request whose body is arriving, and the part that comes next.
    partial: Option<(Box<HttpMessage>, BodyPart)>,
}

impl Decoder {
    /// Consumes the bytes of at most one request from the front of `rest`. The caller keeps the
    /// remaining bytes, which are fewer than [`head::MAX_HEAD_BYTES`] if the request is incomplete.
    ///
    /// # Errors
    ///
    /// Fails if the request is malformed or too large. Its end is then unknown, so the connection
    /// cannot continue.
    pub(crate) fn decode(&mut self, rest: &mut &[u8]) -> Result<Decoded, Problem> {
        let is_new = self.partial.is_none();
        let partial = if is_new { take_head(rest)? } else { self.partial.take() };
        let Some((mut message, mut expected)) = partial else { return Ok(Decoded::Incomplete) };
        while let Some(next) = message.take_part(expected, rest)? {
            expected = next;
        }
        if expected == BodyPart::Nothing {
            return Ok(Decoded::Complete(message));
        }
        let awaits_continue = is_new && message.head.expects_continue;
        self.partial = Some((message, expected));
        Ok(if awaits_continue { Decoded::AwaitsContinue } else { Decoded::Incomplete })
    }

    pub(crate) fn awaits_body(&self) -> bool {
        self.partial.is_some()
    }

    /// The head of the request whose body is arriving.
    fn head(&self) -> Option<&RequestHead> {
        self.partial.as_ref().map(|(message, _)| &message.head)
    }

    /// Returns the message with which the request whose body is arriving logs in.
    pub(crate) fn login(&self) -> Option<Box<HttpMessage>> {
        Some(Box::new(HttpMessage { head: self.head()?.clone(), body: Vec::new(), is_login: true }))
    }

    /// Whether the request whose body is arriving has announced the total size of that body.
    pub(crate) fn knows_length(&self) -> bool {
        self.head().is_some_and(|head| head.body_length.is_some())
    }

    /// Returns the size of the request whose body is arriving, including data that is announced but
    /// still missing. Returns 0 if there is no such request.
    pub(crate) fn announced_bytes(&self) -> usize {
        match &self.partial {
            Some((message, BodyPart::Data(missing))) => message.bytes() + missing,
            Some((message, _)) => message.bytes(),
            None => 0,
        }
    }
}

fn take_head(rest: &mut &[u8]) -> Result<Option<(Box<HttpMessage>, BodyPart)>, Problem> {
    // Some clients send an empty line after a body.
    while let [b'\r' | b'\n', after @ ..] = rest {
        *rest = after;
    }
    if rest.is_empty() {
        return Ok(None);
    }
    let Some((head, size)) = RequestHead::parse(rest, HeadLimits::API)? else { return Ok(None) };
    if head.host.is_none() && !head.is_http_1_0 {
        return Err(Problem::malformed("the header Host is missing; give it the address of the server"));
    }
    *rest = &rest[size..];
    let message = Box::new(HttpMessage { head, body: Vec::new(), is_login: false });
    let expected = match message.head.body_length {
        Some(length) => message.expect_data(length)?,
        None => BodyPart::ChunkSize,
    };
    Ok(Some((message, expected)))
}

impl HttpMessage {
    /// An upper bound for the number of bytes that the message holds.
    pub(crate) fn bytes(&self) -> usize {
        self.head.bytes + self.body.len()
    }

    /// Consumes the `expected` part of the body from `rest`. Returns the part that follows, or
    /// `None` if the body is complete or more bytes are needed.
    fn take_part(&mut self, expected: BodyPart, rest: &mut &[u8]) -> Result<Option<BodyPart>, Problem> {
        let (size, next) = match (expected, *rest) {
            (BodyPart::Data(0), _) if self.head.body_length.is_some() => (0, BodyPart::Nothing),
            (BodyPart::Data(0), _) => (0, BodyPart::ChunkEnd),
            (BodyPart::Nothing, _) | (_, []) | (BodyPart::ChunkEnd, [b'\r']) => return Ok(None),
            (BodyPart::Data(missing), bytes) => {
                let size = missing.min(bytes.len());
                if self.body.capacity() - self.body.len() < size {
                    // `Vec`'s usual doubling of its capacity could go far beyond the limit (Q5).
                    let max_growth = if self.head.body_length.is_some() {
                        missing
                    } else {
                        MAX_BODY_BYTES - self.body.len()
                    };
                    self.body.reserve_exact(size.max(self.body.len()).min(max_growth));
                }
                self.body.extend_from_slice(&bytes[..size]);
                (size, BodyPart::Data(missing - size))
            }
            (BodyPart::ChunkEnd, [b'\r', b'\n', ..]) => (2, BodyPart::ChunkSize),
            (BodyPart::ChunkEnd, _) => return Err(malformed_chunk()),
            (BodyPart::ChunkSize, bytes) => match chunk_size(bytes)? {
                None => return Ok(None),
                Some((line, 0)) => (line, BodyPart::Trailers),
                Some((line, length)) => (line, self.expect_data(length)?),
            },
            (BodyPart::Trailers, bytes) => {
                let headers = &mut [httparse::EMPTY_HEADER; MAX_HEADERS];
                let trailers = head::within_limits(bytes, HeadLimits::API, |bytes| {
                    httparse::parse_headers(bytes, headers)
                })?;
                let Some((size, _)) = trailers else { return Ok(None) };
                (size, BodyPart::Nothing)
            }
        };
        *rest = &rest[size..];
        Ok(Some(next))
    }

    /// Returns the part that stands for `length` further bytes of data. Fails if they would make
    /// the body too large.
    fn expect_data(&self, length: u64) -> Result<BodyPart, Problem> {
        if length > (MAX_BODY_BYTES - self.body.len()) as u64 {
            let detail = format!("a body has at most {MAX_BODY_BYTES} bytes; split the transaction");
            return Err(Problem::new(Status::BodyTooLarge, detail));
        }
        Ok(BodyPart::Data(length as usize))
    }
}

/// Parses the line that announces a chunk. Returns the size of that line and the size of the chunk,
/// or `None` if the line is incomplete.
///
/// `httparse` alone would accept a line without digits, and a line feed inside the line (A1).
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
