//! Encodes HTTP responses: complete ones, and the pieces of an event stream.

use std::cell::RefCell;
use std::fmt::NumBuffer;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::base::types::named_enum;
use crate::protocols::api::head::RequestHead;
use crate::protocols::api::problem::Problem;

/// The interim response that asks a waiting client to send its body.
pub(crate) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// The header of the response to a retry.
pub(super) const REPLAYED: HeaderField<'_> = ("Idempotent-Replayed", "true");

pub(super) const JSON: &str = "application/json";
pub(super) const EVENTS: &str = "text/event-stream";

named_enum! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum Status {
        Ok = 200 => "OK",
        Created = 201 => "Created",
        BadRequest = 400 => "Bad Request",
        Unauthorized = 401 => "Unauthorized",
        Forbidden = 403 => "Forbidden",
        NotFound = 404 => "Not Found",
        MethodNotAllowed = 405 => "Method Not Allowed",
        RequestTimeout = 408 => "Request Timeout",
        Conflict = 409 => "Conflict",
        BodyTooLarge = 413 => "Content Too Large",
        NotJson = 415 => "Unsupported Media Type",
        Declined = 422 => "Unprocessable Content",
        HeadTooLarge = 431 => "Request Header Fields Too Large",
        Unavailable = 503 => "Service Unavailable",
        OutcomeUnknown = 504 => "Gateway Timeout",
    }
}

type HeaderField<'a> = (&'a str, &'a str);

/// The properties of a request that decide how its response is encoded.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Encoder {
    omits_body: bool,
    is_http_1_0: bool,
    is_last: bool,
    /// Whether the response is one item in that of a batch.
    pub is_in_batch: bool,
}

impl Encoder {
    pub(super) fn new(head: &RequestHead) -> Encoder {
        Encoder {
            omits_body: head.method == "HEAD",
            is_http_1_0: head.is_http_1_0,
            is_last: head.is_last,
            is_in_batch: false,
        }
    }

    pub(super) fn in_batch() -> Encoder {
        Encoder { is_in_batch: true, ..Encoder::default() }
    }

    /// Announces that the connection ends after this response.
    pub(super) fn mark_last(&mut self) {
        self.is_last = true;
    }

    pub(super) fn is_last(self) -> bool {
        self.is_last
    }

    pub(super) fn json(self, status: Status, header: Option<HeaderField<'_>>, body: &str) -> Vec<u8> {
        self.complete(status, JSON, header, body)
    }

    pub(super) fn problem(self, problem: &Problem) -> Vec<u8> {
        self.complete(problem.status(), "application/problem+json", problem.header(), &problem.to_json())
    }

    /// Encodes a complete response. Appends a line break to the body, for people at a terminal.
    fn complete(
        self,
        status: Status,
        media_type: &str,
        header: Option<HeaderField<'_>>,
        body: &str,
    ) -> Vec<u8> {
        if self.is_in_batch {
            let replayed = if header == Some(REPLAYED) { r#","replayed":true"# } else { "" };
            let mut digits = NumBuffer::new();
            let status = (status as u16).format_into(&mut digits);
            return [r#"{"status":"#, status, r#","body":"#, body, replayed, "},"].concat().into();
        }

        let mut length = NumBuffer::new();
        let length = ("Content-Length", (body.len() + 1).format_into(&mut length));
        let mut text = self.head(status, media_type, [Some(length), header]);
        if !self.omits_body {
            text.reserve_exact(body.len() + 1);
            text.push_str(body);
            text.push('\n');
        }
        text.into_bytes()
    }

    /// Encodes the head of an event stream, which asks proxies not to buffer events.
    pub(super) fn begin_stream(mut self) -> String {
        self.mark_last();
        let chunked = (!self.is_http_1_0).then_some(("Transfer-Encoding", "chunked"));
        self.head(
            Status::Ok,
            &format!("{EVENTS}; charset=utf-8"),
            [chunked, Some(("X-Accel-Buffering", "no"))],
        )
    }

    /// Encodes a piece of an event stream. An empty piece ends the stream, except in HTTP/1.0,
    /// where only closing the connection does.
    pub(super) fn chunk(self, text: &str) -> String {
        if self.is_http_1_0 { text.into() } else { format!("{:x}\r\n{text}\r\n", text.len()) }
    }

    fn head(self, status: Status, media_type: &str, headers: [Option<HeaderField<'_>>; 2]) -> String {
        let mut text = String::with_capacity(256);
        text.push_str("HTTP/1.1 ");
        text.push_str((status as u16).format_into(&mut NumBuffer::new()));
        text.push(' ');
        text.push_str(status.name());
        text.push_str("\r\nDate: ");
        put_date(&mut text, SystemTime::now());
        text.push_str("\r\nContent-Type: ");
        text.push_str(media_type);
        text.push_str("\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n");
        for (name, value) in headers.iter().flatten() {
            text.push_str(name);
            text.push_str(": ");
            text.push_str(value);
            text.push_str("\r\n");
        }
        if self.is_last {
            text.push_str("Connection: close\r\n");
        } else if self.is_http_1_0 {
            text.push_str("Connection: keep-alive\r\n");
        }
        text + "\r\n"
    }
}

/// Appends the value of the header `Date`. It is formatted only once per second, because that
/// costs more than the rest of a response.
fn put_date(text: &mut String, now: SystemTime) {
    thread_local! {
        static LATEST: RefCell<(Option<u64>, String)> = const { RefCell::new((None, String::new())) };
    }
    let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    LATEST.with_borrow_mut(|(formatted_second, date)| {
        if formatted_second.replace(second) != Some(second) {
            *date = httpdate::fmt_http_date(now);
        }
        text.push_str(date);
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_date_follows_the_clock_in_both_directions() {
        for millis in [0, 999, 1000, 1_798_236_286_123, 1_798_236_286_999, 1_798_236_285_999] {
            let now = UNIX_EPOCH + Duration::from_millis(millis);
            let mut text = String::new();
            put_date(&mut text, now);
            assert_eq!(text, httpdate::fmt_http_date(now));
        }
    }
}
