//! Encodes HTTP responses: complete ones, and the pieces of an event stream.

use std::time::SystemTime;

use crate::base::types::named_enum;
use crate::protocols::api::head::RequestHead;
use crate::protocols::api::problem::Problem;

/// The interim response that asks a waiting client to send its body.
pub(crate) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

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
}

impl Encoder {
    pub(super) fn new(head: &RequestHead) -> Encoder {
        Encoder { omits_body: head.method == "HEAD", is_http_1_0: head.is_http_1_0, is_last: head.is_last }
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
        self.complete(
            problem.status(),
            "application/problem+json",
            problem.header(),
            &problem.to_json().to_string(),
        )
    }

    /// Encodes a complete response. Appends a line break to the body, for people at a terminal.
    fn complete(
        self,
        status: Status,
        media_type: &str,
        header: Option<HeaderField<'_>>,
        body: &str,
    ) -> Vec<u8> {
        let mut length = itoa::Buffer::new();
        let length = ("Content-Length", length.format(body.len() + 1));
        let mut text = self.head(status, media_type, [Some(length), header]);
        if !self.omits_body {
            text.reserve_exact(body.len() + 1);
            text.extend([body, "\n"]);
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
        text.extend(["HTTP/1.1 ", itoa::Buffer::new().format(status as u16), " ", status.name(), "\r\n"]);
        let connection = if self.is_last { Some("close") } else { self.is_http_1_0.then_some("keep-alive") };
        let date = httpdate::fmt_http_date(SystemTime::now());
        let always = [
            ("Date", date.as_str()),
            ("Content-Type", media_type),
            ("Cache-Control", "no-store"),
            ("X-Content-Type-Options", "nosniff"),
        ];
        let others = headers.into_iter().flatten().chain(connection.map(|value| ("Connection", value)));
        for (name, value) in always.into_iter().chain(others) {
            text.extend([name, ": ", value, "\r\n"]);
        }
        text + "\r\n"
    }
}
