//! Decodes requests and encodes replies.
//!
//! A request is an array of bulk strings (`*2\r\n$4\r\nPING\r\n$2\r\nhi\r\n`), or one line of words
//! (`PING hi\r\n`), an *inline command* as typed over telnet. The decoder refuses a length beyond
//! the limits as soon as it is announced, without waiting for the content. Parser crates do not
//! offer that.

use std::borrow::Cow;
use std::fmt::NumBuffer;

use crate::calls::failure::{Code, Failure};
use crate::ledger::grammar::Verb;
use crate::ledger::grammar::word::{is_word, number};

/// The maximum number of arguments of a request, including its name, except where [`MAX_LIST_ARGS`]
/// applies.
pub(crate) const MAX_ARGS: usize = 16;
/// The maximum number of arguments of a request about accounts, which may list transfers, accounts
/// or metadata. It exceeds the longest valid list, so that a slightly too long list gets an error
/// reply and keeps its connection.
pub(crate) const MAX_LIST_ARGS: usize = 8192;
/// The maximum size of a valid argument, except in the requests of `ledger::grammar`, which have
/// their own limits. A longer one gets an error reply.
pub(crate) const MAX_WORD_BYTES: usize = 256;
/// The maximum size of an argument that the decoder accepts. A longer one closes the connection.
pub(crate) const MAX_ARG_BYTES: usize = 4096;
/// The maximum size of an inline command, including its line end.
pub(crate) const MAX_INLINE_BYTES: usize = 2 * MAX_ARG_BYTES;
/// The maximum size of a line that announces a length, including its type byte and line end.
const MAX_LENGTH_LINE_BYTES: usize = 16;
/// The maximum size of a request. Given at least this many bytes, [`decode`] always returns a
/// request or an error.
pub const MAX_REQUEST_BYTES: usize = 384 * 1024;

const CRLF: &[u8] = b"\r\n";

/// The arguments of a request. The first one is its name.
pub type Args<'a> = Vec<&'a [u8]>;

/// The reason why a request is not decoded: its bytes are malformed, or it exceeds a limit. The
/// start of the next request is unknown, so the connection cannot continue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The number of arguments is not a decimal number.
    #[error("invalid multibulk length")]
    InvalidCount,
    #[error("more than {MAX_ARGS} arguments, or {MAX_LIST_ARGS} for a request about accounts")]
    TooManyArguments,
    #[error("a request of more than {MAX_REQUEST_BYTES} bytes")]
    RequestTooLong,
    /// An argument begins with this byte instead of `$`.
    #[error("expected '$', got '{}'", char::from(*.0).escape_default())]
    ExpectedBulk(u8),
    /// The length of an argument is not a decimal number.
    #[error("invalid bulk length")]
    InvalidLength,
    #[error("an argument of more than {MAX_ARG_BYTES} bytes")]
    ArgumentTooLong,
    /// No line end follows an argument of the announced length.
    #[error("an argument is longer than announced")]
    Unterminated,
    #[error("an inline command of more than {MAX_INLINE_BYTES} bytes")]
    InlineTooLong,
    /// An inline command contains a quotation mark. Redis would interpret it, but this decoder does
    /// not.
    #[error("no quotes in inline commands, send an array")]
    Quoted,
    /// A web page made a browser send an HTTP request, whose body could contain transfers.
    #[error("this is not a web server")]
    Http,
    #[error("a large request before the login; send AUTH first")]
    LargeBeforeLogin,
    /// A large request did not arrive completely in time.
    #[error("a large request was not complete in time; it was not executed")]
    Overdue,
    #[error(
        "the server has no capacity for large requests at present; send this one again on a new connection"
    )]
    NoRoom,
}

/// Converts the error into the last reply of its connection.
impl From<ProtocolError> for Failure {
    fn from(error: ProtocolError) -> Failure {
        Failure::new(Code::Err, format_args!("Protocol error: {error}"))
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        Reply::Error(format!("{} {failure}", failure.code()))
    }
}

/// Decodes the first request of `received`. Returns its arguments and its size, or `None` if the
/// request is incomplete.
///
/// An empty line or array gives a request without arguments, which the caller drops without a
/// reply.
pub fn decode(received: &[u8]) -> Result<Option<(Args<'_>, usize)>, ProtocolError> {
    let start = &received[..received.len().min(MAX_REQUEST_BYTES)];
    let mut rest = start;
    let args = match received.first() {
        None => Err(EarlyStop::Incomplete),
        Some(b'*') => take_array(&mut rest),
        Some(_) => take_inline(&mut rest),
    };
    match args {
        Ok(args) => Ok(Some((args, start.len() - rest.len()))),
        Err(EarlyStop::Incomplete) if start.len() == MAX_REQUEST_BYTES => Err(ProtocolError::RequestTooLong),
        Err(EarlyStop::Incomplete) => Ok(None),
        Err(EarlyStop::Refused(error)) => Err(error),
    }
}

/// The reason why the decoder stops before the end of a request.
enum EarlyStop {
    Incomplete,
    Refused(ProtocolError),
}

impl From<ProtocolError> for EarlyStop {
    fn from(error: ProtocolError) -> EarlyStop {
        EarlyStop::Refused(error)
    }
}

fn take_array<'a>(rest: &mut &'a [u8]) -> Result<Args<'a>, EarlyStop> {
    let count = take_length(rest, ProtocolError::InvalidCount)?;
    if count > MAX_LIST_ARGS {
        return Err(ProtocolError::TooManyArguments.into());
    }
    let mut args = Vec::with_capacity(count.min(MAX_ARGS));
    for _ in 0..count {
        args.push(take_bulk(rest)?);
        if count > MAX_ARGS && args.len() == 1 && !takes_list(args[0]) {
            return Err(ProtocolError::TooManyArguments.into());
        }
    }
    Ok(args)
}

fn takes_list(name: &[u8]) -> bool {
    Verb::of(name).is_some()
}

fn take_bulk<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], EarlyStop> {
    match rest.first() {
        None => return Err(EarlyStop::Incomplete),
        Some(b'$') => {}
        Some(&other) => return Err(ProtocolError::ExpectedBulk(other).into()),
    }
    let length = take_length(rest, ProtocolError::InvalidLength)?;
    if length > MAX_ARG_BYTES {
        return Err(ProtocolError::ArgumentTooLong.into());
    }
    let arg = rest.get(..length).ok_or(EarlyStop::Incomplete)?;
    match &rest[length..] {
        [b'\r', b'\n', after @ ..] => *rest = after,
        [] | [b'\r'] => return Err(EarlyStop::Incomplete),
        _ => return Err(ProtocolError::Unterminated.into()),
    }
    Ok(arg)
}

/// Reads the number on a line such as `*3` or `$12`. The first byte is the type.
#[inline]
fn take_length(rest: &mut &[u8], invalid: ProtocolError) -> Result<usize, EarlyStop> {
    // Nearly every length has one or two digits.
    let (length, after) = match *rest {
        [_, ones @ b'0'..=b'9', b'\r', b'\n', after @ ..] => (ones - b'0', after),
        [_, tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', after @ ..] => {
            ((tens - b'0') * 10 + (ones - b'0'), after)
        }
        _ => return take_any_length(rest, invalid),
    };
    *rest = after;
    Ok(length.into())
}

/// Like [`take_length`], for a line that may be long, incomplete or malformed.
#[cold]
#[inline(never)]
fn take_any_length(rest: &mut &[u8], invalid: ProtocolError) -> Result<usize, EarlyStop> {
    let start = &rest[..rest.len().min(MAX_LENGTH_LINE_BYTES)];
    let Some(newline) = start.iter().position(|byte| *byte == b'\n') else {
        return Err(if start.len() < MAX_LENGTH_LINE_BYTES { EarlyStop::Incomplete } else { invalid.into() });
    };
    let digits = start[1..newline].strip_suffix(b"\r").unwrap_or_default();
    let length = number(digits).and_then(|length| usize::try_from(length).ok()).ok_or(invalid)?;
    *rest = &rest[newline + 1..];
    Ok(length)
}

fn take_inline<'a>(rest: &mut &'a [u8]) -> Result<Args<'a>, EarlyStop> {
    let start = &rest[..rest.len().min(MAX_INLINE_BYTES)];
    let Some(newline) = start.iter().position(|byte| *byte == b'\n') else {
        let is_incomplete = start.len() < MAX_INLINE_BYTES;
        return Err(if is_incomplete { EarlyStop::Incomplete } else { ProtocolError::InlineTooLong.into() });
    };
    let line = &start[..newline];
    *rest = &rest[newline + 1..];
    let words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let args: Vec<&[u8]> = words.collect();
    // Every request that a browser sends to another site without CORS permission has one of the
    // following lines before its body. The bank's own `POST` command differs: it has an account
    // where HTTP has a path, and an amount where the HTTP line has ended.
    let looks_like_http =
        args.get(1).is_none_or(|word| word[0] == b'/') || args.len() == 3 && args[2].starts_with(b"HTTP/");
    let is_http = |name: &&[u8]| is_word(name, "POST") && looks_like_http || is_word(name, "Host:");
    let is_request_line =
        matches!(args[..], [_, _, .., b"HTTP/1.0" | b"HTTP/1.1"]) && is_http_target(args[1]);
    if is_request_line || args.first().is_some_and(is_http) {
        return Err(ProtocolError::Http.into());
    }
    if args.len() > MAX_ARGS && !takes_list(args[0]) {
        return Err(ProtocolError::TooManyArguments.into());
    }
    if args.iter().any(|arg| arg.len() > MAX_ARG_BYTES) {
        return Err(ProtocolError::ArgumentTooLong.into());
    }
    if line.iter().any(|byte| matches!(byte, b'"' | b'\'')) {
        return Err(ProtocolError::Quoted.into());
    }
    Ok(args)
}

/// Whether a word looks like the target of an HTTP request: a path, `*` or a URL.
pub(crate) fn is_http_target(word: &[u8]) -> bool {
    ["/", "*", "http://", "https://"]
        .iter()
        .any(|start| word.get(..start.len()).is_some_and(|prefix| is_word(prefix, start)))
}

/// The version of RESP, which determines the encoding of replies.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    Simple(Cow<'static, str>),
    /// An error message, which begins with a code in capitals.
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
    /// Keys and values in order. RESP2 sends them as an array in which they alternate.
    Map(Vec<(Reply, Reply)>),
    /// A large reply that never changes.
    Shared(&'static Reply),
}

impl Reply {
    /// The reply to a successful request that returns no value.
    pub(crate) const OK: Reply = Reply::Simple(Cow::Borrowed("OK"));

    /// The length of a bulk string or an error, and 0 for any other reply.
    #[inline]
    pub(crate) fn text_bytes(&self) -> usize {
        match self {
            Reply::Bulk(bytes) => bytes.len(),
            Reply::Error(text) => text.len(),
            _ => 0,
        }
    }

    /// Appends the encoded reply to `out`.
    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        match self {
            Reply::Simple(text) => put_line(b'+', text, out),
            Reply::Error(text) => put_line(b'-', text, out),
            Reply::Integer(number) => put_line(b':', &number.to_string(), out),
            Reply::Bulk(bytes) => put_bulk(bytes, out),
            Reply::Null => match protocol {
                Protocol::Resp2 => put_line(b'$', "-1", out),
                Protocol::Resp3 => put_line(b'_', "", out),
            },
            Reply::Array(items) => {
                put_length(b'*', items.len(), out);
                for item in items {
                    item.encode(protocol, out);
                }
            }
            Reply::Shared(reply) => reply.encode(protocol, out),
            Reply::Map(pairs) => {
                match protocol {
                    Protocol::Resp2 => put_length(b'*', 2 * pairs.len(), out),
                    Protocol::Resp3 => put_length(b'%', pairs.len(), out),
                }
                for (key, value) in pairs {
                    key.encode(protocol, out);
                    value.encode(protocol, out);
                }
            }
        }
    }
}

pub(super) fn put_bulk(bytes: &[u8], out: &mut Vec<u8>) {
    put_length(b'$', bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(CRLF);
}

pub(super) fn put_length(kind: u8, length: usize, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(length.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(CRLF);
}

/// Appends a line that begins with the type byte `kind`. Replaces line ends in `text` with spaces,
/// because an error may quote a client's text, in which a line end would begin another reply.
fn put_line(kind: u8, text: &str, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(text.bytes().map(|byte| if CRLF.contains(&byte) { b' ' } else { byte }));
    out.extend_from_slice(CRLF);
}
