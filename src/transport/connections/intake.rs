//! Divides the input of one turn among the connections, and ends it in time (Q6).
//!
//! Peers are read first, and wait for no client. Clients and operators then get one *visit* each,
//! in rotating order, until the turn's requests, bytes or time are used up. A visit has an equal
//! share of all three. The time bounds decoding and handling, whatever a request costs. The other
//! two bound the work that follows, such as proposing the transfers.
//!
//! The event loop decodes and handles the input in *slices* of a few dozen requests, and reads the
//! clock only between them. The rest stays in the receive buffers, where it is charged (Q5).

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use smallvec::SmallVec;

use crate::base::types::Time;
use crate::net::{Connection, ReadStatus};
use crate::transport::connections::{Conn, ConnectionRole, Conns, PIPELINE, ReceivedItem};

/// The requests and bytes that one turn reads from all clients together.
pub(super) const TURN_REQUESTS: usize = 4096;
const TURN_BYTES: usize = 4 * 1024 * 1024;
/// No slice begins after this time. It is ample for [`TURN_REQUESTS`] transfers, and shorter than
/// the delays for which a leader with the default timeouts counts as slow.
pub(super) const TURN_TIME: Duration = Duration::from_millis(20);
/// The maximum number of connections without a hello that are read in one turn. The TLS handshake
/// of each takes a fraction of a millisecond.
const TURN_STRANGERS: usize = 32;
/// The minimum quota of a visit.
pub(super) const MIN_QUOTA_REQUESTS: usize = 64;
const MIN_QUOTA_BYTES: usize = 16 * 1024;
/// A slice is full at this size, or with this many small messages.
const SLICE_BYTES: usize = 16 * 1024;
pub(super) const SLICE_MESSAGES: usize = 32;
const MIN_MESSAGE_BYTES: usize = SLICE_BYTES / SLICE_MESSAGES;

/// The amount that one turn may still read from one connection.
pub(super) struct ReadQuota {
    requests: usize,
    /// The bytes that may be decoded in the current slice.
    slice_bytes: usize,
    /// The bytes that may be read from the socket.
    pub bytes: usize,
    /// The maximum number of unanswered requests on the connection.
    pub pipeline: usize,
    /// The result of reading the socket, which happens once for all slices.
    pub status: Option<io::Result<ReadStatus>>,
}

impl ReadQuota {
    fn new(requests: usize, bytes: usize, pipeline: usize) -> ReadQuota {
        ReadQuota { requests, slice_bytes: usize::MAX, bytes, pipeline, status: None }
    }

    /// Records a decoded message of this size, which holds this many requests.
    pub(super) fn spend(&mut self, requests: usize, bytes: usize) {
        self.requests = self.requests.saturating_sub(requests);
        self.slice_bytes = self.slice_bytes.saturating_sub(bytes.max(MIN_MESSAGE_BYTES));
    }

    pub(super) fn end_slice(&mut self) {
        self.slice_bytes = 0;
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.requests == 0 || self.slice_bytes == 0
    }
}

struct Visit {
    token: usize,
    quota: ReadQuota,
    /// Set after the first slice, whose time includes the requests of other connections.
    deadline: Option<Time>,
}

/// The clients that a turn has yet to read, and the rest of its budget.
pub(crate) struct Intake {
    /// The number of clients that share the turn.
    clients: usize,
    waiting: VecDeque<usize>,
    /// The visit that the end of the last slice has interrupted.
    interrupted: Option<Visit>,
    /// The clients whose visits have ended before their input.
    unfinished: Vec<usize>,
    requests: usize,
    bytes: usize,
    /// Set when the first slice begins.
    deadline: Option<Time>,
}

impl Intake {
    fn next_visit(&mut self, now: Time, pipeline: usize) -> Option<Visit> {
        let requests = (TURN_REQUESTS / self.clients).max(MIN_QUOTA_REQUESTS);
        if let Some(mut visit) = self.interrupted.take() {
            let share = TURN_TIME * requests as u32 / TURN_REQUESTS as u32;
            if now < *visit.deadline.get_or_insert(now + share) {
                return Some(visit);
            }
            self.unfinished.push(visit.token);
        }
        let token = self.waiting.pop_front_if(|_| self.requests > 0 && self.bytes > 0)?;
        let bytes = (TURN_BYTES / self.clients).clamp(MIN_QUOTA_BYTES, Connection::READ_BUDGET);
        Some(Visit { token, quota: ReadQuota::new(requests, bytes, pipeline), deadline: None })
    }
}

impl Conns {
    /// Reads and decodes the input of a turn without a time limit, for a loop that has no clients.
    pub(crate) fn receive(&mut self, now: Time, received: &mut Vec<ReceivedItem>) {
        let mut intake = self.begin_intake(now, received);
        while self.read_slice(&mut intake, now, received) {}
        self.end_intake(intake, received);
    }

    /// Reads peers, dialled connections and a limited number of new ones.
    pub(crate) fn begin_intake(&mut self, now: Time, received: &mut Vec<ReceivedItem>) -> Intake {
        self.now = now;
        let is_client = |conn: &Conn| conn.role.is_client() || conn.role == ConnectionRole::Admin;
        let ready = self.ready.sorted();
        let mut clients = Vec::with_capacity(ready.len());
        let mut others: SmallVec<usize, 16> = SmallVec::new();
        for &token in ready {
            if self.conns.get(&token).is_some_and(is_client) {
                clients.push(token);
            } else {
                others.push(token);
            }
        }
        self.ready.clear();
        let mut strangers = 0;
        for &token in &others {
            let is_stranger = self.role(token) == Some(ConnectionRole::Stranger);
            strangers += usize::from(is_stranger);
            let must_wait = is_stranger && strangers > TURN_STRANGERS;
            let mut quota = ReadQuota::new(usize::MAX, Connection::READ_BUDGET, PIPELINE);
            if must_wait || self.receive_from(token, &mut quota, received) {
                self.ready.insert(token);
            }
        }
        let first = clients.partition_point(|token| *token < self.first_client);
        clients.rotate_left(first);
        Intake {
            clients: clients.len().max(1),
            waiting: clients.into(),
            interrupted: None,
            unfinished: Vec::new(),
            requests: TURN_REQUESTS,
            bytes: TURN_BYTES,
            deadline: None,
        }
    }

    /// Decodes the next slice, after the caller has handled the previous one. Returns `false`, and
    /// reads nothing, if the turn takes no more input.
    pub(crate) fn read_slice(
        &mut self,
        intake: &mut Intake,
        now: Time,
        received: &mut Vec<ReceivedItem>,
    ) -> bool {
        let is_done = intake.waiting.is_empty() && intake.interrupted.is_none();
        if is_done || now >= *intake.deadline.get_or_insert(now + TURN_TIME) {
            return false;
        }
        let mut size = 0;
        while size < SLICE_BYTES
            && let Some(mut visit) = intake.next_visit(now, self.pipeline)
        {
            let items_before = received.len();
            let bytes_before = self.bytes.0;
            visit.quota.slice_bytes = SLICE_BYTES;
            let has_more = self.receive_from(visit.token, &mut visit.quota, received);
            let requests = received[items_before..].iter().map(|item| item.received.requests()).sum();
            let bytes = (self.bytes.0 - bytes_before) as usize;
            intake.requests = intake.requests.saturating_sub(requests);
            intake.bytes = intake.bytes.saturating_sub(bytes);
            // A read that completes no message takes time too.
            size += (SLICE_BYTES - visit.quota.slice_bytes).max(bytes).max(MIN_MESSAGE_BYTES);
            self.first_client = visit.token + 1;
            if has_more && visit.quota.slice_bytes == 0 && visit.quota.requests > 0 {
                intake.interrupted = Some(visit);
            } else if has_more {
                intake.unfinished.push(visit.token);
            }
        }
        size > 0
    }

    /// Leaves the unread input to the next turn.
    pub(crate) fn end_intake(&mut self, intake: Intake, received: &mut Vec<ReceivedItem>) {
        if let Some(visit) = intake.interrupted {
            self.ready.insert(visit.token);
            // A visit that got only the rest of this turn begins the next one.
            let visits = intake.clients - intake.waiting.len();
            if visits > 1 {
                self.first_client = visit.token;
            }
        }
        self.ready.extend(intake.waiting);
        self.ready.extend(intake.unfinished);
        self.grant_input(received);
    }
}
