//! Parses the head of an HTTP request (its first line and its headers), for the API and for a
//! server's monitoring pages.

use std::mem::MaybeUninit;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use httparse::Header;
use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::base::types::named_enum;
use crate::ledger::grammar::word::{is_word, number};
use crate::protocols::api::keys::unquoted;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::{EVENTS, JSON, Status};
use crate::protocols::resp::command::Credentials;

/// The maximum size of a head in the API. A URL with 1000 names of the largest size fits, even if
/// all are percent-encoded.
pub(crate) const MAX_HEAD_BYTES: usize = 416 * 1024;
pub(super) const MAX_HEADERS: usize = 100;
/// The maximum size of credentials in base64, which exceeds that of any valid user name and
/// password. It bounds memory, because a connection keeps its last credentials (Q5).
const MAX_LOGIN_BYTES: usize = 1024;

/// The maximum size of a head, and the maximum number of its headers.
#[derive(Clone, Copy)]
pub(crate) struct HeadLimits {
    pub bytes: usize,
    /// At most [`MAX_HEADERS`].
    pub headers: usize,
}

impl HeadLimits {
    pub(super) const API: HeadLimits = HeadLimits { bytes: MAX_HEAD_BYTES, headers: MAX_HEADERS };
}

/// The parts of a request's head that the server uses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestHead {
    pub method: SmolStr,
    /// The path, followed by the query string if there is one.
    pub target: SmolStr,
    pub(super) is_http_1_0: bool,
    /// The length of the body in bytes, which is 0 if there is none. `None` means that the body is
    /// chunked.
    pub(super) body_length: Option<u64>,
    pub(super) expects_continue: bool,
    /// Whether the body is declared as JSON without compression.
    pub(super) is_json: bool,
    /// Whether `Accept` lists an event stream before any JSON.
    pub(super) accepts_events: bool,
    pub(super) host: Option<SmolStr>,
    pub(super) origin: Option<SmolStr>,
    pub(super) idempotency_key: Option<SmolStr>,
    pub(super) last_event_id: Option<SmolStr>,
    /// Whether the connection ends after this request.
    pub(super) is_last: bool,
    authorization: Authorization,
    /// The last address in `X-Forwarded-For`, which is the one that the nearest proxy has added.
    forwarded_for: Option<IpAddr>,
    /// The size of the head on the wire.
    pub(super) bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Authorization {
    Absent,
    Basic(Credentials),
    Unreadable,
}

impl RequestHead {
    /// Parses the head at the start of `arrived`. Returns it with its size in bytes, or `None` if
    /// it is incomplete.
    pub(crate) fn parse(arrived: &[u8], limits: HeadLimits) -> Result<Option<(RequestHead, usize)>, Problem> {
        let mut slots = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let slots = &mut slots[..limits.headers];
        let mut request = httparse::Request::new(&mut []);
        let size = within_limits(arrived, limits, |bytes| request.parse_with_uninit_headers(bytes, slots))?;
        let Some(size) = size else { return Ok(None) };
        let mut headers = Headers::default();
        for header in request.headers.iter() {
            headers.add(header);
        }
        let is_http_1_0 = request.version == Some(0);
        let is_plain = headers.items(HeaderName::ContentEncoding).all(|coding| is_word(coding, "identity"));
        let (authority, target) = split_target(request.path.unwrap_or_default());
        let head = RequestHead {
            method: request.method.unwrap_or_default().into(),
            target: target.into(),
            is_http_1_0,
            body_length: headers.body_length(is_http_1_0)?,
            expects_continue: !is_http_1_0 && headers.contains_item(HeaderName::Expect, "100-continue"),
            is_json: is_plain
                && headers
                    .single(HeaderName::ContentType)?
                    .is_some_and(|value| is_word(without_parameters(value), JSON)),
            accepts_events: headers
                .items(HeaderName::Accept)
                .find(|item| is_word(item, JSON) || is_word(item, EVENTS))
                .is_some_and(|first| is_word(first, EVENTS)),
            host: authority.or(headers.text(HeaderName::Host)?).map(Into::into),
            origin: headers.text(HeaderName::Origin)?.map(Into::into),
            idempotency_key: headers.text(HeaderName::IdempotencyKey)?.map(unquoted),
            last_event_id: headers.text(HeaderName::LastEventId)?.filter(|id| !id.is_empty()).map(Into::into),
            is_last: headers.contains_item(HeaderName::Connection, "close")
                || is_http_1_0 && !headers.contains_item(HeaderName::Connection, "keep-alive"),
            authorization: match headers.single(HeaderName::Authorization)? {
                Some(value) => basic(value).map_or(Authorization::Unreadable, Authorization::Basic),
                None => Authorization::Absent,
            },
            forwarded_for: headers
                .items(HeaderName::XForwardedFor)
                .last()
                .and_then(|last| str::from_utf8(last).ok()?.parse().ok()),
            bytes: size,
        };

        Ok(Some((head, size)))
    }

    pub(crate) fn authorization(&self) -> &Authorization {
        &self.authorization
    }

    /// The user and the password, if there are any.
    pub(crate) fn credentials(&self) -> Option<&Credentials> {
        if let Authorization::Basic(credentials) = &self.authorization { Some(credentials) } else { None }
    }

    pub(crate) fn forwarded_for(&self) -> Option<IpAddr> {
        self.forwarded_for
    }

    pub(crate) fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }
}

/// Splits a request target in absolute form into its host and the rest. That host overrides the
/// header `Host`; see RFC 9112. A target in any other form has no host.
fn split_target(target: &str) -> (Option<&str>, &str) {
    if target.starts_with('/') {
        return (None, target);
    }
    match target.split_once("://") {
        Some((scheme, rest)) if is_word(scheme.as_bytes(), "http") || is_word(scheme.as_bytes(), "https") => {
            let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            (Some(host), if path.is_empty() { "/" } else { path })
        }
        _ => (None, target),
    }
}

/// Runs the header parser `parse` on as much of `arrived` as the limits allow. Returns `None` if
/// the parser needs more bytes.
pub(super) fn within_limits<'a, T>(
    arrived: &'a [u8],
    HeadLimits { bytes, headers }: HeadLimits,
    parse: impl FnOnce(&'a [u8]) -> httparse::Result<T>,
) -> Result<Option<T>, Problem> {
    match parse(&arrived[..arrived.len().min(bytes)]) {
        Ok(httparse::Status::Complete(parsed)) => Ok(Some(parsed)),
        Ok(httparse::Status::Partial) if arrived.len() < bytes => Ok(None),
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => Err(Problem::new(
            Status::HeadTooLarge,
            format!("a request has at most {headers} headers, and {bytes} bytes of URL and headers"),
        )),
        Err(e @ (httparse::Error::Version | httparse::Error::Token)) => Err(Problem::malformed(format!(
            "the first line has an {e}; use HTTP/1.1, and percent-encode the URL"
        ))),
        Err(e) => Err(Problem::malformed(format!("the request has an {e}; write headers as Name: value"))),
    }
}

named_enum! {
    /// The headers that the server uses.
    #[derive(Clone, Copy)]
    enum HeaderName {
        Host => "Host",
        ContentType => "Content-Type",
        ContentLength => "Content-Length",
        IdempotencyKey => "Idempotency-Key",
        Accept => "Accept",
        Authorization => "Authorization",
        Connection => "Connection",
        ContentEncoding => "Content-Encoding",
        Expect => "Expect",
        LastEventId => "Last-Event-ID",
        Origin => "Origin",
        TransferEncoding => "Transfer-Encoding",
        XForwardedFor => "X-Forwarded-For",
    }
}

/// The values of each [`HeaderName`], in the order of the request.
#[derive(Default)]
struct Headers<'a>([SmallVec<&'a [u8], 1>; HeaderName::ALL.len()]);

impl<'a> Headers<'a> {
    /// Records a header, unless the server has no use for it.
    fn add(&mut self, header: &Header<'a>) {
        if let Some(name) = HeaderName::ALL.iter().find(|name| is_word(header.name.as_bytes(), name.name())) {
            self.0[*name as usize].push(header.value);
        }
    }

    fn all(&self, name: HeaderName) -> impl Iterator<Item = &'a [u8]> {
        self.0[name as usize].iter().copied()
    }

    /// Returns the value of a header that must not have two different values.
    #[inline]
    fn single(&self, name: HeaderName) -> Result<Option<&'a [u8]>, Problem> {
        let mut values = self.all(name);
        let first = values.next();
        match values.all(|value| Some(value) == first) {
            true => Ok(first),
            false => Err(Problem::malformed(format!("the header {name} has two values; give it once"))),
        }
    }

    #[inline]
    fn text(&self, name: HeaderName) -> Result<Option<&'a str>, Problem> {
        let text = self.single(name)?.map(str::from_utf8).transpose();
        text.map_err(|_| Problem::malformed(format!("the header {name} is not in UTF-8; convert it")))
    }

    /// Returns the items of a comma-separated header, without their parameters.
    fn items(&self, name: HeaderName) -> impl Iterator<Item = &'a [u8]> {
        self.all(name).flat_map(|value| value.split(|byte| *byte == b',')).map(without_parameters)
    }

    fn contains_item(&self, name: HeaderName, word: &str) -> bool {
        self.items(name).any(|item| is_word(item, word))
    }

    /// Returns the length of the body, or `None` if it is chunked. Refuses a length that a proxy
    /// could interpret differently (A1).
    fn body_length(&self, is_http_1_0: bool) -> Result<Option<u64>, Problem> {
        let mut codings = self.all(HeaderName::TransferEncoding);
        match (self.single(HeaderName::ContentLength)?, codings.next(), codings.next()) {
            (None, None, _) => Ok(Some(0)),
            (Some(length), None, _) if let Some(length) = number(length) => Ok(Some(length)),
            (None, Some(coding), None) if is_word(coding, "chunked") && !is_http_1_0 => Ok(None),
            _ => Err(Problem::malformed(
                "the length of the body is unclear; send either a number as Content-Length, or Transfer-Encoding: chunked",
            )),
        }
    }
}

/// Strips parameters such as `; charset=utf-8` from a value.
fn without_parameters(value: &[u8]) -> &[u8] {
    value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}

/// Decodes `Basic` and the base64 of `user:password`; see RFC 7617.
fn basic(value: &[u8]) -> Option<Credentials> {
    let (scheme, encoded) = std::str::from_utf8(value).ok()?.trim().split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > MAX_LOGIN_BYTES {
        return None;
    }
    let decoded = STANDARD_NO_PAD.decode(encoded.trim().trim_end_matches('=')).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let user = String::from_utf8(decoded[..colon].to_vec()).ok()?;
    Some(Credentials { user, password: decoded[colon + 1..].to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_grouped_by_name_in_any_letter_case() {
        for name in HeaderName::ALL {
            let spellings = [name.to_string(), format!("{name}s"), name.name().to_lowercase()];
            let mut headers = Headers::default();
            for (name, value) in spellings.iter().zip([b"1", b"2", b"3"]) {
                headers.add(&Header { name, value });
            }
            assert_eq!(Vec::from_iter(headers.all(name)), [b"1", b"3"], "{name}");
            assert_eq!(headers.0.iter().flatten().count(), 2, "{name}");
        }
    }

    #[test]
    fn a_login_is_read_as_browsers_send_it() {
        let login = |value: &str| basic(value.as_bytes()).map(|c| (c.user, c.password));
        let good = Some(("Aladdin".to_string(), b"open sesame".to_vec()));
        for value in ["Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", "basic  QWxhZGRpbjpvcGVuIHNlc2FtZQ"] {
            assert_eq!(login(value), good, "{value}");
        }
        assert_eq!(login("Basic YTpiOmPDqQ=="), Some(("a".into(), "b:cé".into())));
        let endless = format!("Basic YTpi{}", "YmJi".repeat(1000));
        for value in ["Bearer QWxhZGRpbg==", "Basic", "Basic !", "Basic QWxhZGRpbg==", "", &endless] {
            assert_eq!(login(value), None, "{value}");
        }
    }
}
