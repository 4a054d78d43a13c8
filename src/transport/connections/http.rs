//! Reads the requests of a client of the HTTP API, one at a time.

use std::time::Duration;

use crate::base::types::Time;
use crate::calls::failure::Code;
use crate::protocols::api;
use crate::protocols::api::decoder::{Decoded, Decoder};
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::{CONTINUE, Status};
use crate::transport::connections::login::LoginError;
use crate::transport::connections::read::DecodeStop;
use crate::transport::connections::{Conn, ReadQuota, Received, ReceivedItem};

/// The timeout for the rest of a request, once the server has read a part of it.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP request that is being received on a connection.
#[derive(Default)]
pub(super) struct IncomingHttpRequest {
    decoder: Decoder,
    deadline: Option<Time>,
    /// Whether the gateway still has the previous request in memory, as it does while it checks a
    /// password.
    pub is_previous_kept: bool,
}

impl IncomingHttpRequest {
    pub(super) fn is_overdue(&self, now: Time) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// The memory that the request takes outside of the connection's buffer, or soon will.
    pub(super) fn announced_bytes(&self) -> usize {
        self.decoder.announced_bytes()
    }

    /// The memory that the whole request takes, if its head has announced the length of its body.
    pub(super) fn total_bytes(&self) -> Option<usize> {
        self.decoder.knows_length().then(|| self.announced_bytes())
    }

    /// Whether the head has arrived.
    pub(super) fn awaits_body(&self) -> bool {
        self.decoder.awaits_body()
    }
}

impl From<LoginError> for Problem {
    fn from(error: LoginError) -> Problem {
        match error {
            LoginError::Full => {
                Problem::coded(Code::Busy, "the server has reached its limit of connections; try again")
            }
            error => Problem::forbidden(error),
        }
    }
}

/// Passes the head of the incoming request to the gateway, which checks its password. The body is
/// not read until the gateway has replied, and that reply is empty if the password is right.
pub(super) fn ask_for_login(conn: &mut Conn, token: usize, received: &mut Vec<ReceivedItem>) {
    let Some(login) = conn.http.decoder.login() else { return };
    conn.http.deadline = None;
    conn.unanswered += 1;
    conn.resumes_below = Some(1);
    received.push(ReceivedItem { token, role: conn.role, received: Received::Http(Ok(login)) });
}

/// Decodes the next request, if the previous one has been answered.
pub(super) fn take_request(
    conn: &mut Conn,
    token: usize,
    quota: &mut ReadQuota,
    received: &mut Vec<ReceivedItem>,
) -> DecodeStop {
    let pending = conn.connection.pending();
    if conn.unanswered == 0 {
        let mut rest = pending;
        let decoded = conn.http.decoder.decode(&mut rest);
        conn.connection.consume(pending.len() - rest.len());
        match decoded {
            Ok(Decoded::Incomplete) => return DecodeStop::NeedsBytes,
            Ok(Decoded::AwaitsContinue) => {
                // There is space, because a connection with a full send buffer is not read.
                let _ = conn.connection.queue_encoded(CONTINUE);
                return DecodeStop::NeedsBytes;
            }
            Ok(Decoded::Complete(message)) => {
                quota.spend(1, message.bytes());
                pass_on(conn, token, Ok(message), received);
            }
            Err(problem) => pass_on(conn, token, Err(problem), received),
        }
    }
    if conn.connection.pending().is_empty() && !conn.ended {
        return DecodeStop::NeedsBytes;
    }
    conn.resumes_below = Some(1);
    DecodeStop::PipelineFull
}

/// Sets the deadline for an incomplete request, or refuses the request if its deadline has passed.
/// The caller has read all that has arrived, so a pause of the server does not make a client time
/// out.
pub(super) fn check_deadline(conn: &mut Conn, now: Time, token: usize, received: &mut Vec<ReceivedItem>) {
    let has_begun = conn.http.decoder.awaits_body() || !conn.connection.pending().is_empty();
    if conn.http.is_overdue(now) {
        pass_on(conn, token, Err(overdue()), received);
    } else if has_begun && conn.unanswered == 0 {
        conn.http.deadline.get_or_insert(now + REQUEST_TIMEOUT);
    }
}

pub(super) fn overdue() -> Problem {
    let detail = format!("the request was not complete after {REQUEST_TIMEOUT:?}; check its Content-Length");
    Problem::new(Status::RequestTimeout, detail)
}

/// Adds a complete request, or the error in its place, to `received`.
pub(super) fn pass_on(
    conn: &mut Conn,
    token: usize,
    request: api::HttpRequest,
    received: &mut Vec<ReceivedItem>,
) {
    conn.http = IncomingHttpRequest { is_previous_kept: request.is_ok(), ..IncomingHttpRequest::default() };
    conn.unanswered += 1;
    // A1: after an error, the start of the next request is unknown.
    conn.ended = request.is_err();
    received.push(ReceivedItem { token, role: conn.role, received: Received::Http(request) });
}
