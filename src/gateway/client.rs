//! The state of one RESP or HTTP connection: its protocol version, its login, and its replies in
//! the order of its requests.
//!
//! In this file, a *statement* is the reply to `HISTORY`. For *ledger reads*, see
//! [`reads`](super::reads).

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::base::types::Time;
use crate::gateway::access::LoggingIn;
use crate::gateway::batches::Batch;
use crate::gateway::follow_ups::{HeldRequest, HeldRequests};
use crate::gateway::http::HttpState;
use crate::gateway::info::REDIS_ROLE;
use crate::gateway::reads::ReadQueue;
use crate::gateway::{GUARANTEED_REQUESTS, OutcomeRecipient, RequestId, Sockets};
use crate::net::memory::Charge;
use crate::net::security::Security;
use crate::protocols::resp::{self, Command, MultiState, Protocol, Reply};
use crate::transport::connections::login::{Login, LoginError};

/// Encoded replies are handed to the socket once they reach this size, before more are encoded.
const FLUSH_BYTES: usize = 128 * 1024;
/// The maximum number of statement lines that a connection may have requested and not received.
const MAX_STATEMENT_LINES: u32 = 65_536;
/// An empty reply queue frees its memory if its capacity exceeds this number of replies.
const MAX_IDLE_CAPACITY: usize = 256;

/// A reply that waits to be sent.
enum StoredReply {
    Single(Reply),
    /// A reply with several values. A tree of [`Reply`] values would take more memory.
    Encoded(Vec<u8>),
}

impl StoredReply {
    #[inline]
    fn new(reply: Reply, protocol: Protocol) -> StoredReply {
        if !matches!(reply, Reply::Array(_) | Reply::Map(_) | Reply::Shared(_)) {
            return StoredReply::Single(reply);
        }
        let mut bytes = Vec::new();
        reply.encode(protocol, &mut bytes);
        bytes.shrink_to_fit();
        StoredReply::Encoded(bytes)
    }

    #[inline]
    fn bytes(&self) -> usize {
        match self {
            StoredReply::Encoded(bytes) => bytes.len(),
            StoredReply::Single(reply) => reply.text_bytes(),
        }
    }
}

type ReplyEntry = (Protocol, Option<StoredReply>);

/// The memory for replies has no room for this one (Q4).
#[derive(Debug)]
pub(super) struct NoRoom;

#[derive(Default)]
pub(super) struct ClientState {
    protocol: Protocol,
    name: String,
    pub multi: MultiState,
    /// `None` if the client speaks RESP.
    pub http: Option<Box<HttpState>>,
    /// The address of the client, once it has sent a request.
    pub remote: Option<SocketAddr>,
    /// The login under which the latest request runs.
    pub login: Login,
    /// The user who last logged in with a password. `RESET` clears it, and so does an HTTP request
    /// with other credentials.
    pub password_login: Option<Login>,
    pub logging_in: Option<LoggingIn>,
    /// One entry for each unanswered request, oldest first. A reply uses the protocol version that
    /// was current when its request arrived.
    replies: VecDeque<ReplyEntry>,
    /// The size of the replies in `replies` and `parts`.
    reply_bytes: usize,
    /// Covers the replies, and the reads with what they have collected.
    charge: Charge,
    /// The number of requests whose replies have been sent, which is also the number of the first
    /// request in `replies`.
    answered: u64,
    /// The time at which the last reply was sent.
    pub last_reply: Time,
    /// The unanswered statement requests: the number of each request, and the maximum number of
    /// lines in its reply.
    statements: VecDeque<(u64, u32)>,
    /// The sum of the lines in `statements`.
    statement_lines: u32,
    /// The unanswered ledger reads.
    pub reads: ReadQueue,
    pub held: HeldRequests,
    /// The unsent parts of the oldest reply, if that reply is already encoded.
    parts: VecDeque<Vec<u8>>,
    /// Whether the oldest reply will get further parts.
    awaits_parts: bool,
    /// The number of requests that are held or that the coordinator is executing, without ledger
    /// reads.
    pub in_progress: usize,
    /// Whether the connection closes after its last reply.
    pub is_closing: bool,
}

impl ClientState {
    pub(crate) fn new(remote: Option<SocketAddr>, charge: Charge) -> ClientState {
        ClientState { remote, charge, ..ClientState::default() }
    }

    /// The size of the entries that the oldest read has collected so far.
    pub(crate) fn collected_bytes(&self) -> usize {
        self.reads.collected_bytes()
            + self.http.as_ref().map_or(0, |http| http.exchange.bytes())
            + self.batch().map_or(0, Batch::bytes)
    }

    /// Charges the connection for everything that is kept for it.
    #[inline]
    pub(crate) fn update_charge(&mut self) {
        let queues = self.replies.capacity() * size_of::<ReplyEntry>() + self.reads.queued_bytes();
        let held = self.held.capacity() * size_of::<HeldRequest>();
        self.charge.set(self.reply_bytes + queues + held + self.collected_bytes());
    }

    /// Checks that there is room for `bytes` that are not charged yet.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<(), NoRoom> {
        if self.charge.has_room_for(bytes) { Ok(()) } else { Err(NoRoom) }
    }

    /// Returns the client's current login: that of its password, or else `certified`, the login of
    /// its certificate. Fails if the user has changed since that login.
    pub(crate) fn current_login(
        &self,
        security: Option<&Security>,
        certified: Result<Login, LoginError>,
    ) -> Result<Login, LoginError> {
        let Some(password_login) = &self.password_login else { return certified };
        let users = security.and_then(|security| security.users().ok());
        match users.is_some_and(|users| password_login.is_outdated(&users)) {
            true => Err(LoginError::Outdated),
            false => Ok(password_login.clone()),
        }
    }

    /// Whether the client has asked for an event stream, which may not have begun yet.
    pub(crate) fn wants_events(&self) -> bool {
        self.http.as_ref().is_some_and(|http| http.exchange.is_for_events())
    }

    /// Whether the client is receiving an event stream that has begun.
    pub(crate) fn is_streaming(&self) -> bool {
        self.http.as_ref().is_some_and(|http| http.exchange.is_streaming())
    }

    #[inline]
    pub(super) fn recipient(&self, from: RequestId) -> OutcomeRecipient {
        match &self.http {
            None => OutcomeRecipient::Resp(from),
            Some(http) if http.batch.is_some() => OutcomeRecipient::Batch(from),
            Some(_) => OutcomeRecipient::Http(from),
        }
    }

    pub(crate) fn replies_sent(&self) -> u64 {
        self.answered
    }

    /// The number of the next request.
    pub(crate) fn next_number(&self) -> u64 {
        self.answered + self.replies.len() as u64
    }

    /// Makes the reply to request `number` use the current protocol version, which `HELLO` may have
    /// changed.
    pub(crate) fn use_current_protocol(&mut self, number: u64) {
        let entry = number.checked_sub(self.answered).and_then(|n| self.replies.get_mut(n as usize));
        if let Some((protocol, _)) = entry {
            *protocol = self.protocol;
        }
    }

    /// Appends the entry for the latest request to the reply queue.
    pub(crate) fn queue(&mut self) {
        self.replies.push_back((self.protocol, None));
        self.update_charge();
    }

    /// Stores the reply to request `number`, if that request is in the reply queue.
    #[inline]
    pub(crate) fn answer(&mut self, number: u64, reply: Reply) -> Result<(), NoRoom> {
        let entry = number.checked_sub(self.answered).and_then(|n| self.replies.get_mut(n as usize));
        let Some((protocol, stored)) = entry else { return Ok(()) };
        let reply = StoredReply::new(reply, *protocol);
        if !self.charge.has_room_for(reply.bytes()) {
            return Err(NoRoom);
        }
        self.reply_bytes += reply.bytes();
        self.reply_bytes -= stored.replace(reply).map_or(0, |earlier| earlier.bytes());
        self.update_charge();
        Ok(())
    }

    /// Stores a short reply to request `number`, which is already encoded.
    pub(super) fn answer_encoded(&mut self, number: u64, reply: Vec<u8>) {
        let entry = number.checked_sub(self.answered).and_then(|n| self.replies.get_mut(n as usize));
        if let Some((_, stored @ None)) = entry {
            self.reply_bytes += reply.len();
            *stored = Some(StoredReply::Encoded(reply));
        }
    }

    /// Answers the oldest request with the parts that `encode` returns. They are sent one by one.
    pub(crate) fn answer_in_parts(&mut self, encode: impl FnOnce(Protocol) -> VecDeque<Vec<u8>>) {
        for part in self.replies.front().map(|(protocol, _)| encode(*protocol)).unwrap_or_default() {
            self.add_part(part, true);
        }
    }

    /// Adds an encoded part to the reply to the oldest request.
    pub(crate) fn add_part(&mut self, part: Vec<u8>, is_last: bool) {
        self.reply_bytes += part.len();
        self.parts.push_back(part);
        self.awaits_parts = !is_last;
        self.update_charge();
    }

    /// Stops accepting requests. The connection closes after its last reply.
    pub(crate) fn begin_closing(&mut self) {
        self.is_closing = true;
        if let Some(http) = &mut self.http {
            http.exchange.mark_last();
        }
    }

    /// Whether the oldest request is a ledger read that is ready for its next query.
    pub(crate) fn has_due_read(&self) -> bool {
        self.reads.is_due(self.answered) && self.parts.is_empty()
    }

    /// Admits the next request as one for a statement of up to `lines` lines, and returns whether
    /// it was admitted. The limit bounds the memory for a client that does not read its replies. If
    /// `is_gateway_busy`, only a connection with few statement requests gets another one.
    pub(crate) fn admit_statement(&mut self, lines: u32, is_gateway_busy: bool) -> bool {
        let is_admitted = self.statement_lines + lines <= MAX_STATEMENT_LINES
            && (!is_gateway_busy || self.statements.len() < GUARANTEED_REQUESTS);
        if is_admitted {
            self.statements.push_back((self.next_number(), lines));
            self.statement_lines += lines;
        }
        is_admitted
    }

    /// Whether the reply to the oldest request is ready.
    pub(crate) fn has_reply(&self) -> bool {
        !self.parts.is_empty() || matches!(self.replies.front(), Some((_, Some(_))))
    }

    /// Whether the next reply is ready, and the connection has space for it. Long replies stay here
    /// until the socket's queue is empty, so that the next read of a client waits until it has
    /// taken the previous one.
    pub(crate) fn may_send(&self, conns: &dyn Sockets, token: usize) -> bool {
        let is_long = !self.parts.is_empty() || self.statement_lines > 0;
        self.has_reply() && conns.takes_replies(token) && (!is_long || conns.unread_bytes(token) == 0)
    }

    /// Appends the ready replies at the front of the queue to `bytes`, until that reaches
    /// [`FLUSH_BYTES`]. Returns the number of completed replies.
    pub(crate) fn take_replies(&mut self, bytes: &mut Vec<u8>) -> usize {
        let mut count = 0;
        while let Some(part) = self.parts.pop_front_if(|_| bytes.len() < FLUSH_BYTES) {
            self.reply_bytes -= part.len();
            bytes.extend(part);
            if self.parts.is_empty() && !self.awaits_parts {
                self.replies.pop_front();
                count += 1;
            }
        }
        while let Some((protocol, Some(reply))) = self.replies.front()
            && bytes.len() < FLUSH_BYTES
        {
            match reply {
                StoredReply::Single(reply) => reply.encode(*protocol, bytes),
                StoredReply::Encoded(encoded) => bytes.extend_from_slice(encoded),
            }
            self.reply_bytes -= reply.bytes();
            self.replies.pop_front();
            count += 1;
        }
        self.answered += count as u64;
        while let Some((_, lines)) = self.statements.pop_front_if(|(number, _)| *number < self.answered) {
            self.statement_lines -= lines;
        }
        if self.replies.is_empty() && self.replies.capacity() > MAX_IDLE_CAPACITY {
            self.replies.shrink_to_fit();
            self.held.shrink_to_fit();
        }
        self.update_charge();
        count
    }

    /// Whether the connection is closing and all of its replies have been sent.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_closing && self.replies.is_empty() && self.logging_in.is_none()
    }

    /// Executes a command that needs neither the coordinator nor the gateway.
    pub(crate) fn answer_locally(&mut self, token: usize, command: Command) -> Reply {
        let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
        match command {
            Command::Ping(None) => Reply::Simple("PONG".into()),
            Command::Ping(Some(message)) | Command::Echo(message) => Reply::Bulk(message),
            Command::Select | Command::Unwatch | Command::Client(resp::ClientSubcommand::SetInfo) => {
                Reply::OK
            }
            Command::Quit => {
                self.is_closing = true;
                Reply::OK
            }
            Command::Reset => {
                self.protocol = Protocol::default();
                self.name = String::new();
                self.password_login = None;
                Reply::Simple("RESET".into())
            }
            Command::Hello { protocol, name, .. } => {
                self.protocol = protocol.unwrap_or(self.protocol);
                self.name = name.unwrap_or_else(|| std::mem::take(&mut self.name));
                let proto = if self.protocol == Protocol::Resp3 { 3 } else { 2 };
                Reply::Map(vec![
                    (bulk("server"), bulk("shardpaxosbank")),
                    (bulk("version"), bulk(env!("CARGO_PKG_VERSION"))),
                    (bulk("proto"), Reply::Integer(proto)),
                    (bulk("id"), Reply::Integer(token as i64)),
                    (bulk("mode"), bulk("standalone")),
                    (bulk("role"), bulk(REDIS_ROLE)),
                    (bulk("modules"), Reply::Array(Vec::new())),
                ])
            }
            Command::Client(resp::ClientSubcommand::Id) => Reply::Integer(token as i64),
            Command::Client(resp::ClientSubcommand::GetName) if self.name.is_empty() => Reply::Null,
            Command::Client(resp::ClientSubcommand::GetName) => bulk(&self.name),
            Command::Client(resp::ClientSubcommand::SetName(name)) => {
                self.name = name;
                Reply::OK
            }
            Command::Command(query) => resp::catalog::answer(&query),
            Command::Session
            | Command::Txn(_)
            | Command::Numbered(_)
            | Command::Ledger(_)
            | Command::Info(_)
            | Command::Auth(_)
            | Command::ConfigGet(_) => unreachable!("the gateway answers these"),
            Command::Multi | Command::Exec | Command::Discard => {
                unreachable!("the transaction answers these")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ClientState {
        fn queue_answered(&mut self, reply: Reply) {
            self.queue();
            self.answer(self.next_number() - 1, reply).expect("room");
        }
    }

    /// A client that reads late gets all of its replies, but the server limits how many it keeps.
    #[test]
    fn long_replies_leave_in_parts() {
        let mut client = ClientState::default();
        client.queue_answered(Reply::OK);
        for _ in 0..4 {
            assert!(client.admit_statement(MAX_STATEMENT_LINES / 4, false));
            client.queue_answered(Reply::Bulk(vec![b'-'; FLUSH_BYTES / 2]));
        }
        assert!(!client.admit_statement(1, false));
        let mut counts = Vec::new();
        while client.has_reply() {
            counts.push(client.take_replies(&mut Vec::new()));
        }
        assert_eq!((counts, client.admit_statement(MAX_STATEMENT_LINES, false)), (vec![3, 2], true));
    }

    #[test]
    fn a_reply_in_parts_counts_when_its_last_part_leaves() {
        let mut client = ClientState::default();
        client.queue();
        client.queue_answered(Reply::OK);
        client.answer_in_parts(|_| vec![vec![b'-'; FLUSH_BYTES / 2]; 3].into());
        let mut first = Vec::new();
        let mut second = Vec::new();
        assert_eq!((client.take_replies(&mut first), client.reply_bytes), (0, FLUSH_BYTES / 2));
        assert_eq!((client.has_reply(), client.take_replies(&mut second)), (true, 2));
        assert!(first.len() == FLUSH_BYTES && second.ends_with(b"-+OK\r\n") && !client.has_reply());
    }

    /// Requests for short statements take few lines, but as much time as any.
    #[test]
    fn one_client_leaves_places_for_the_statements_of_others() {
        let mut client = ClientState::default();
        assert!((0..GUARANTEED_REQUESTS).all(|_| client.admit_statement(1, true)));
        assert!(!client.admit_statement(1, true) && client.admit_statement(1, false));
    }

    /// Replies to requests before `HELLO 3` keep the old version, even if they are sent later.
    #[test]
    fn a_reply_has_the_form_that_was_agreed_when_it_was_asked_for() {
        let mut client = ClientState::default();
        client.queue();
        let hello = Command::Hello { protocol: Some(Protocol::Resp3), credentials: None, name: None };
        for command in [hello, Command::Client(resp::ClientSubcommand::GetName), Command::Reset] {
            let reply = client.answer_locally(7, command);
            client.queue_answered(reply);
        }
        client.queue_answered(Reply::Null);
        let mut bytes = Vec::new();
        assert_eq!(client.take_replies(&mut bytes), 0);
        assert!(client.answer(0, Reply::Null).is_ok() && client.answer(5, Reply::Null).is_ok());
        assert_eq!(client.take_replies(&mut bytes), 5);
        let text = String::from_utf8(bytes).expect("text");
        assert!(text.starts_with("$-1\r\n%7\r\n") && text.ends_with("_\r\n+RESET\r\n$-1\r\n"), "{text}");
        assert_eq!(client.next_number(), 5);
    }
}
