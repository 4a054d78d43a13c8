//! The HTTP API: a second codec in front of the gateway, beside [`resp`](crate::gateway::resp).
//!
//! * [`decoder`] cuts the bytes of a connection into messages, each with a [`head`] and a body.
//! * [`guards`] refuses what a web page could make its visitor's browser send.
//! * [`routes`] turns a message into the command that a Redis client would have sent. It reads the
//!   [`fields`] of the query string or of the [`json`] in the body.
//! * [`exchange`] turns the results of the command into a [`response`], a page of a [`list`],
//!   [`events`], or a [`problem`]. [`posting`] tells a repeated post from a second one.
//!
//! `openapi.json` describes the routes. Tests compare it with their table, and with the responses
//! of a server.
//!
//! Deliberately absent: sockets, logins and rights, which the gateway has for all clients; HTTP/2,
//! compression and CORS; and overlapping requests. A connection has one request in progress, and
//! further ones wait in its buffer.

pub(crate) mod decoder;
mod events;
pub(crate) mod exchange;
mod fields;
pub(crate) mod guards;
pub(crate) mod head;
mod json;
mod list;
mod posting;
pub(crate) mod problem;
pub(crate) mod response;
mod routes;

/// The beginning of every path.
const PREFIX: &str = "/v1";
const DESCRIPTION: &str = include_str!("openapi.json");

/// A request as it has arrived, or the problem after which its connection cannot continue.
pub(crate) type Request = Result<Box<decoder::Message>, problem::Problem>;

#[cfg(test)]
mod tests;
