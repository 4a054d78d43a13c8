//! One budget for the bytes that clients have sent and the server has not decoded yet (Q5).
//!
//! Every accepted connection has a small buffer, so small requests are always served. For a larger
//! request it needs a *grant* from the budget, which covers the announced size of the request, or
//! else the largest request of its protocol. Every holder of a grant can therefore finish, and only
//! a slow client keeps others waiting. That client then loses its connection.
//!
//! A client gets a grant only after its login, so the password of an HTTP request is checked before
//! a large body is read. The exception is a large head, whose password may be at its end. Such
//! heads share a small part of the budget.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::limits::CLIENT_FRAME_BYTES;
use crate::base::types::Time;
use crate::calls::failure::Code;
use crate::net::frame::READ_BYTES;
use crate::net::refusals;
use crate::protocols::api::decoder::MAX_BODY_BYTES;
use crate::protocols::api::head::MAX_HEAD_BYTES;
use crate::protocols::api::problem::Problem;
use crate::protocols::resp::ProtocolError;
use crate::protocols::resp::codec::MAX_REQUEST_BYTES;
use crate::transport::connections::{Conn, ConnectionRole, Conns, Received, ReceivedItem, http};

/// The largest request that needs no grant.
pub(super) const SMALL_BYTES: usize = 16 * 1024;
/// The total of the grants to clients that have logged in, or need no login.
const ADMITTED_BYTES: usize = 112 * 1024 * 1024;
/// The total of the grants to HTTP requests whose password has not arrived yet.
const UNVERIFIED_BYTES: usize = 16 * 1024 * 1024;
/// While others wait, a connection loses its grant after this time without a complete request.
const STALLED: Duration = Duration::from_secs(1);

/// The size of the receive buffer that a connection may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Allowance {
    /// The connection is between two servers, and there are few of those.
    Unlimited,
    Small,
    /// The connection has a large request, and is not read until it gets a grant.
    Waiting {
        part: BudgetPart,
        since: Time,
    },
    /// The connection has a grant of `bytes`. `since` is the time of the grant, or the start of the
    /// current request if that is later.
    Granted {
        part: BudgetPart,
        bytes: usize,
        since: Time,
    },
}

/// One of the two parts of the budget: for clients with a login, and for HTTP requests whose
/// password has not arrived yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BudgetPart {
    Admitted,
    Unverified,
}

/// Why the rest of a request is not read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum InputRefusal {
    NoRoom,
    Overdue,
    NoLogin,
}

/// The grants of one part.
struct Pool {
    free: usize,
    /// The waiting connections, newest last. The newest is served first, because connections that
    /// have waited long may well belong to the crowd that has used up the budget.
    waiting: Vec<usize>,
    holders: BTreeSet<usize>,
}

pub(super) struct InputBudget([Pool; 2]);

impl Default for InputBudget {
    fn default() -> InputBudget {
        let pool = |free| Pool { free, waiting: Vec::new(), holders: BTreeSet::new() };
        InputBudget([pool(ADMITTED_BYTES), pool(UNVERIFIED_BYTES)])
    }
}

impl InputBudget {
    fn pool(&mut self, part: BudgetPart) -> &mut Pool {
        &mut self.0[part as usize]
    }

    pub(super) fn granted_bytes(&self) -> usize {
        ADMITTED_BYTES + UNVERIFIED_BYTES - self.0.iter().map(|pool| pool.free).sum::<usize>()
    }

    /// Whether grants may also go to clients that only send many small requests at once.
    fn is_ample(&self) -> bool {
        self.0[BudgetPart::Admitted as usize].free > ADMITTED_BYTES / 2
    }

    fn grant(&mut self, token: usize, conn: &mut Conn, part: BudgetPart, now: Time) {
        let pool = self.pool(part);
        let bytes = conn.wanted_bytes();
        pool.free -= bytes;
        pool.holders.insert(token);
        conn.set_allowance(Allowance::Granted { part, bytes, since: now });
    }

    /// Takes back the grant of a connection, if it has one.
    pub(super) fn take_back(&mut self, token: usize, conn: &Conn) {
        if let Allowance::Granted { part, bytes, .. } = conn.allowance {
            let pool = self.pool(part);
            pool.free += bytes;
            pool.holders.remove(&token);
        }
    }

    /// Takes back the grant of a connection, unless it needs more than the small buffer.
    pub(super) fn shrink(&mut self, token: usize, conn: &mut Conn) {
        if matches!(conn.allowance, Allowance::Granted { .. }) && conn.fits_small_buffer() {
            self.take_back(token, conn);
            conn.set_allowance(Allowance::Small);
        }
    }
}

/// Returns the most memory that the input of a connection with `role` can take.
fn largest_grant(role: ConnectionRole) -> usize {
    READ_BYTES
        + match role {
            ConnectionRole::Http => 2 * MAX_HEAD_BYTES + MAX_BODY_BYTES,
            ConnectionRole::Resp => MAX_REQUEST_BYTES,
            _ => CLIENT_FRAME_BYTES,
        }
}

impl Conn {
    pub(super) fn set_allowance(&mut self, allowance: Allowance) {
        self.allowance = allowance;
        let is_small = match allowance {
            Allowance::Unlimited => false,
            Allowance::Small | Allowance::Waiting { .. } => true,
            // A body of a known size passes through a small buffer.
            Allowance::Granted { bytes, .. } => bytes < largest_grant(self.role),
        };
        self.connection.limit_input(is_small.then_some(SMALL_BYTES));
    }

    fn wanted_bytes(&self) -> usize {
        self.http.total_bytes().unwrap_or_else(|| largest_grant(self.role))
    }

    /// Whether the server waits for the rest of a request that does not fit into a small buffer.
    fn has_large_request(&self) -> bool {
        self.awaits_bytes && self.connection.pending().len() + self.http.announced_bytes() >= SMALL_BYTES
    }

    pub(super) fn fits_small_buffer(&self) -> bool {
        self.connection.pending().len() <= SMALL_BYTES
            && self.http.announced_bytes() < SMALL_BYTES
            && !self.http.is_previous_kept
            && !self.has_large_request()
    }

    /// Whether a large request has taken longer than any request may.
    pub(super) fn is_input_overdue(&self, now: Time) -> bool {
        match self.allowance {
            Allowance::Waiting { since, .. } | Allowance::Granted { since, .. } => {
                self.has_large_request() && now.since(since) >= http::REQUEST_TIMEOUT
            }
            Allowance::Unlimited | Allowance::Small => false,
        }
    }
}

/// The result of one read of a connection.
pub(super) struct ReadSummary {
    pub bytes: u64,
    pub has_request: bool,
    /// Whether the input fitted the small buffer before the read.
    pub was_small: bool,
    /// Whether all bytes that had arrived were read.
    pub is_drained: bool,
}

impl Conns {
    /// Adapts the allowance of a connection that was just read, and refuses a large request that is
    /// overdue or needs a login.
    pub(super) fn account_input(
        &mut self,
        token: usize,
        summary: ReadSummary,
        received: &mut Vec<ReceivedItem>,
    ) {
        let now = self.now;
        let Some(conn) = self.conns.get_mut(&token) else { return };
        match conn.allowance {
            _ if conn.ended && !conn.http.is_previous_kept => self.end_input(token, |_| {}),
            Allowance::Unlimited | Allowance::Waiting { .. } => {}
            Allowance::Small if conn.has_large_request() => self.ask_for_grant(token, received),
            Allowance::Small => {
                let is_busy = summary.has_request && summary.bytes >= SMALL_BYTES as u64 / 2;
                if is_busy && conn.is_admitted && conn.role != ConnectionRole::Http && self.input.is_ample() {
                    self.input.grant(token, conn, BudgetPart::Admitted, now);
                }
            }
            Allowance::Granted { part, bytes, .. } => {
                if summary.has_request || summary.was_small {
                    conn.allowance = Allowance::Granted { part, bytes, since: now };
                }
                if summary.is_drained && conn.is_input_overdue(now) {
                    self.refuse_input(token, InputRefusal::Overdue, received);
                } else if !self.input.is_ample() {
                    self.input.shrink(token, conn);
                }
            }
        }
    }

    /// Records that the gateway has released the last HTTP request or RESP login of a connection.
    pub(crate) fn release_request(&mut self, token: usize) {
        if let Some(conn) = self.conns.get_mut(&token) {
            if std::mem::take(&mut conn.awaits_login) {
                self.ready.insert(token);
            }
            conn.http.is_previous_kept = false;
            self.input.shrink(token, conn);
        }
    }

    /// Queues a connection with a large request for a grant. If it may not send such a request, its
    /// input is refused, or waits for an earlier request that may be its login.
    fn ask_for_grant(&mut self, token: usize, received: &mut Vec<ReceivedItem>) {
        // A certificate logs the client in before its first request.
        let login = self.visitor(token).login;
        let Some(conn) = self.conns.get_mut(&token) else { return };
        let is_http = conn.role == ConnectionRole::Http;
        let part = match login {
            _ if conn.is_admitted => BudgetPart::Admitted,
            // An earlier, unanswered request may be the client's login.
            _ if conn.unanswered > 0 => {
                conn.resumes_below = Some(1);
                return;
            }
            Ok(_) if is_http && conn.http.awaits_body() => return http::ask_for_login(conn, token, received),
            Ok(_) if is_http => BudgetPart::Unverified,
            Err(why) if is_http => {
                return self.end_input(token, |conn| http::pass_on(conn, token, Err(why.into()), received));
            }
            _ => return self.refuse_input(token, InputRefusal::NoLogin, received),
        };
        conn.set_allowance(Allowance::Waiting { part, since: self.now });
        self.input.pool(part).waiting.push(token);
    }

    /// Gives grants to the waiting connections, and reclaims those of stalled connections if
    /// necessary.
    pub(super) fn grant_input(&mut self, received: &mut Vec<ReceivedItem>) {
        // These become ready only in the end, so that `ready` stays sorted meanwhile.
        let mut granted = Vec::new();
        for part in [BudgetPart::Admitted, BudgetPart::Unverified] {
            while let Some(&token) = self.input.pool(part).waiting.last() {
                let is_waiting = |conn: &&mut Conn| matches!(conn.allowance, Allowance::Waiting { .. });
                let Some(conn) = self.conns.get_mut(&token).filter(is_waiting) else {
                    self.input.pool(part).waiting.pop();
                    continue;
                };
                if conn.wanted_bytes() <= self.input.pool(part).free {
                    self.input.grant(token, conn, part, self.now);
                    granted.push(token);
                } else if !self.reclaim_grant(part, received) {
                    break;
                }
            }
        }
        self.ready.extend(granted);
    }

    /// Reclaims the grant of the connection that has gone longest without a complete request, if
    /// that connection has stalled. If it still needs the grant, its input is refused. Returns
    /// whether there was such a connection.
    fn reclaim_grant(&mut self, part: BudgetPart, received: &mut Vec<ReceivedItem>) -> bool {
        let ready = self.ready.sorted();
        let granted_since = |token: &usize| {
            let conn = self.conns.get(token)?;
            // A client has not stalled while the server has yet to read its bytes or check its
            // password.
            let is_ready = ready.binary_search(token).is_ok();
            let awaits_server = is_ready || conn.http.is_previous_kept || conn.awaits_login;
            match conn.allowance {
                Allowance::Granted { since, .. } if !awaits_server => Some((since, *token)),
                _ => None,
            }
        };
        let oldest = self.input.0[part as usize].holders.iter().filter_map(granted_since).min();
        let Some((_, token)) = oldest.filter(|(since, _)| self.now.since(*since) >= STALLED) else {
            return false;
        };
        let Some(conn) = self.conns.get_mut(&token) else { return false };
        self.input.shrink(token, conn);
        if conn.allowance != Allowance::Small {
            self.refuse_input(token, InputRefusal::NoRoom, received);
        }
        true
    }

    /// Refuses the requests that have waited too long for a grant, and removes closed connections
    /// from the queue.
    pub(super) fn expire_waiting_input(&mut self, received: &mut Vec<ReceivedItem>) {
        for part in [BudgetPart::Admitted, BudgetPart::Unverified] {
            for token in std::mem::take(&mut self.input.pool(part).waiting) {
                let Some(conn) = self.conns.get(&token) else { continue };
                if conn.is_input_overdue(self.now) {
                    self.refuse_input(token, InputRefusal::NoRoom, received);
                } else {
                    self.input.pool(part).waiting.push(token);
                }
            }
        }
    }

    /// Stops reading from a connection. A RESP client gets the reason after all earlier replies,
    /// and an HTTP client gets it unless an earlier request is unanswered. Other connections are
    /// closed at once.
    fn refuse_input(&mut self, token: usize, why: InputRefusal, received: &mut Vec<ReceivedItem>) {
        let Some(conn) = self.conns.get(&token) else { return };
        let error = match why {
            InputRefusal::NoRoom => ProtocolError::NoRoom,
            InputRefusal::Overdue => ProtocolError::Overdue,
            InputRefusal::NoLogin => ProtocolError::LargeBeforeLogin,
        };
        match conn.role {
            // The connection's last request has already been passed on.
            _ if conn.ended => self.end_input(token, |_| {}),
            ConnectionRole::Http if conn.unanswered == 0 => {
                let problem = match why {
                    InputRefusal::NoRoom => Problem::coded(Code::Busy, error),
                    InputRefusal::Overdue => http::overdue(),
                    InputRefusal::NoLogin => Problem::no_login(),
                };
                self.end_input(token, |conn| http::pass_on(conn, token, Err(problem), received));
            }
            // The request in progress gets its response, and the later ones are dropped.
            ConnectionRole::Http => self.end_input(token, |_| {}),
            ConnectionRole::Resp => {
                refusals::CONNECTIONS
                    .log(format_args!("closing the connection with {}: {error}", conn.name()));
                self.end_input(token, |conn| {
                    conn.unanswered += 1;
                    received.push(ReceivedItem {
                        token,
                        role: conn.role,
                        received: Received::Resp(Err(error)),
                    });
                });
            }
            _ => {
                refusals::CONNECTIONS
                    .log(format_args!("closing the connection with {}: {error}", conn.name()));
                self.close(token, &error.to_string(), received);
            }
        }
    }

    /// Ends the input of a connection, and frees its buffer. `report` may first pass an error on as
    /// the last request.
    fn end_input(&mut self, token: usize, report: impl FnOnce(&mut Conn)) {
        let Some(conn) = self.conns.get_mut(&token) else { return };
        report(conn);
        self.input.take_back(token, conn);
        conn.ended = true;
        conn.connection.drop_input();
        conn.set_allowance(Allowance::Small);
    }
}
