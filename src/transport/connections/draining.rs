//! Closes connections without losing queued data: sends the data, then the end of the stream.
//!
//! If a connection lost its last replies, a client could believe that a committed transfer had
//! failed. So a connection is closed only once its buffer is empty, or the other end has accepted
//! nothing for too long. After that, incoming data is read and discarded for a short time, because
//! the system resets a connection that is closed with unread data, and a reset discards data that
//! is still in flight.

use std::io;
use std::time::Duration;

use crate::base::types::Time;
use crate::net::Connection;
use crate::transport::connections::output_budget::Blocked;
use crate::transport::connections::{CLIENT_DELIVERY_TIMEOUT, Conn, Conns, ReceivedItem};

/// The time for which a server or an operator may accept none of the queued data. Clients may pause
/// for longer.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which incoming data is discarded after all queued data is sent.
const LINGER: Duration = Duration::from_secs(1);
/// The maximum amount of data that is discarded. It may be a whole refused request.
const LINGER_BYTES: usize = 4 << 20;

pub(super) struct Draining {
    pub connection: Connection,
    pub blocked: Blocked,
    send_timeout: Duration,
    until: Time,
    /// The bytes discarded since all queued data was sent. `None` while data is still being sent.
    discarded: Option<usize>,
}

impl Conns {
    /// Closes a connection once its queued data is sent. The owner sees it as closed at once.
    pub(crate) fn drain(&mut self, token: usize, why: &str, received: &mut Vec<ReceivedItem>) {
        let Some(mut conn) = self.forget(token, why, received) else { return };
        conn.connection.drop_input();
        let send_timeout = if conn.role.is_client() { CLIENT_DELIVERY_TIMEOUT } else { SEND_TIMEOUT };
        let until = self.now + send_timeout;
        let Conn { connection, blocked, .. } = conn;
        self.draining.insert(token, Draining { connection, blocked, send_timeout, until, discarded: None });
        self.step_draining(token);
    }

    /// Advances a draining connection as far as its socket allows.
    pub(super) fn step_draining(&mut self, token: usize) {
        let Some(draining) = self.draining.get_mut(&token) else { return };
        let before = draining.connection.bytes_out();
        let now = self.now;
        let open = draining.step(now);
        self.bytes.1 += draining.connection.bytes_out() - before;
        if !open.unwrap_or(false) {
            self.draining.remove(&token);
            self.limit.remove(token);
        }
    }

    /// Whether no closed connection is still sending its queued data, or lingering after that.
    pub(crate) fn has_drained(&self) -> bool {
        self.draining.is_empty()
    }

    pub(super) fn expire_draining(&mut self, now: Time) {
        for (token, _) in self.draining.extract_if(.., |_, draining| draining.until <= now) {
            self.limit.remove(token);
        }
    }
}

impl Draining {
    /// Whether all data is sent, or the other end has taken none for `timeout`.
    pub(super) fn is_idle(&self, now: Time, timeout: Duration) -> bool {
        self.discarded.is_some() || self.blocked.is_longer_than(now, timeout)
    }

    /// Returns whether there is more to do.
    fn step(&mut self, now: Time) -> io::Result<bool> {
        let sent = self.connection.bytes_out();
        if !self.blocked.flush(now, &mut self.connection)? {
            if self.connection.bytes_out() > sent {
                self.until = now + self.send_timeout;
            }
            return Ok(true);
        }
        let discarded = match &mut self.discarded {
            Some(discarded) => discarded,
            None => {
                self.connection.end()?;
                self.until = now + LINGER;
                self.discarded.insert(0)
            }
        };
        self.connection.discard(discarded, LINGER_BYTES)
    }
}
