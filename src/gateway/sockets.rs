//! The gateway's interface to the connections of its clients. A server implements it with real
//! sockets and the simulator with simulated ones, so both run the same gateway.

use zerocopy::IntoBytes;

use crate::base::codec::kind;
use crate::net::call::CallAnswer;
use crate::net::call::named::Stamped;
use crate::net::memory::Charge;
use crate::protocols::api::guards;
use crate::protocols::api::problem::Problem;
use crate::transport::connections::Conns;
use crate::transport::connections::login::{Login, LoginError, Visitor};

/// The connections of clients, each identified by a token.
pub(crate) trait Sockets {
    /// Describes the other end of a connection, for logs.
    fn name(&self, token: usize) -> String;

    /// Returns the identity that the other end has proved with its certificate.
    fn login(&mut self, token: usize) -> Result<Login, LoginError>;

    /// Whether the other end speaks only wire version 19, which lacks the newest answers.
    fn is_of_the_last_release(&self, token: usize) -> bool;

    /// Returns the address and the login of the other end.
    fn visitor(&mut self, token: usize) -> Visitor;

    /// Gives a place to a client that has logged in. Fails if there is none.
    fn admit(&mut self, token: usize) -> Result<(), LoginError>;

    /// Whether the connection belongs to a user, while this server does not know yet which users
    /// were removed (U2).
    fn is_user_unconfirmed(&mut self, token: usize) -> bool;

    /// Refuses an HTTP request for a host name that is not this server's (A2).
    fn check_host(&self, token: usize, host: Option<&str>) -> Result<(), Problem>;

    /// Reports that the gateway has dropped the bytes of the connection's last HTTP request, which
    /// frees their part of the input budget. After a RESP login, no request arrives until this
    /// call.
    fn release_request(&mut self, token: usize);

    /// Sets how many unanswered requests each Redis client may have.
    fn set_pipeline(&mut self, requests: usize);

    /// Whether the other end is gone, or has at least closed its side of the connection.
    fn has_hung_up(&self, token: usize) -> bool;

    /// Whether the send buffer of a connection has space for more replies.
    fn takes_replies(&self, token: usize) -> bool;

    /// Returns the number of bytes that are queued for a connection and not yet written to its
    /// socket.
    fn unread_bytes(&self, token: usize) -> usize;

    /// Returns a charge for what the gateway keeps for a connection (Q4).
    fn charge(&self, token: usize) -> Charge;

    /// Queues `count` replies in RESP or HTTP, encoded in `bytes`.
    fn reply(&mut self, token: usize, count: usize, bytes: &[u8]);

    /// Queues an answer for a program. If the buffer is full, closes the connection, so that the
    /// program notices that an answer is lost.
    fn answer_call(&mut self, token: usize, answer: CallAnswer);

    /// Like [`Sockets::answer_call`], for the stamps of many transactions that have taken effect.
    fn answer_stamps(&mut self, token: usize, stamps: &[Stamped]);
}

impl Sockets for Conns {
    fn name(&self, token: usize) -> String {
        Conns::name(self, token)
    }

    fn login(&mut self, token: usize) -> Result<Login, LoginError> {
        Conns::login(self, token).cloned()
    }

    fn is_of_the_last_release(&self, token: usize) -> bool {
        Conns::is_of_the_last_release(self, token)
    }

    fn visitor(&mut self, token: usize) -> Visitor {
        Conns::visitor(self, token)
    }

    fn admit(&mut self, token: usize) -> Result<(), LoginError> {
        Conns::admit(self, token)
    }

    fn is_user_unconfirmed(&mut self, token: usize) -> bool {
        Conns::is_user_unconfirmed(self, token)
    }

    fn check_host(&self, token: usize, host: Option<&str>) -> Result<(), Problem> {
        if self.is_encrypted(token) { Ok(()) } else { guards::check_host(host, self.context.host_names()) }
    }

    fn release_request(&mut self, token: usize) {
        Conns::release_request(self, token);
    }

    fn set_pipeline(&mut self, requests: usize) {
        Conns::set_pipeline(self, requests);
    }

    fn has_hung_up(&self, token: usize) -> bool {
        Conns::has_hung_up(self, token)
    }

    fn takes_replies(&self, token: usize) -> bool {
        Conns::takes_replies(self, token)
    }

    fn unread_bytes(&self, token: usize) -> usize {
        Conns::queued_bytes(self, token)
    }

    fn charge(&self, token: usize) -> Charge {
        Conns::charge(self, token)
    }

    fn reply(&mut self, token: usize, count: usize, bytes: &[u8]) {
        Conns::reply(self, token, count, bytes);
    }

    fn answer_call(&mut self, token: usize, answer: CallAnswer) {
        if !self.send(token, kind::CALL_ANSWER, &answer) {
            hang_up(self, token);
        }
    }

    fn answer_stamps(&mut self, token: usize, stamps: &[Stamped]) {
        if !self.send_with(token, kind::STAMPS, |out| out.extend_from_slice(stamps.as_bytes())) {
            hang_up(self, token);
        }
    }
}

fn hang_up(conns: &mut Conns, token: usize) {
    conns.close(token, "it does not read its answers", &mut Vec::new());
}
