//! The HTTP API: the gateway's second codec, besides [`resp`](crate::protocols::resp).
//!
//! * [`decoder`] splits the bytes of a connection into messages, each with a [`head`] and a body.
//! * [`guards`] refuses requests that a web page could make its visitor's browser send.
//! * [`routes`] turns a message into the command that a Redis client would have sent. It reads the
//!   [`fields`] of the query string or of the [`json`] in the body.
//! * [`exchange`] turns the results of the command into a [`response`], a page of a [`list`], a
//!   stream of [`events`], or a [`problem`] (an error response). [`posting`] distinguishes a retry
//!   from a second attempt to post a reservation.
//!
//! `openapi.json` describes the routes. Tests compare it with the table of routes, and with the
//! responses of a server.
//!
//! Deliberately absent: sockets, logins and permissions, which the gateway handles for all clients;
//! HTTP/2, compression and CORS; and concurrent requests. A connection has one request in progress,
//! and further ones wait in its buffer.

pub(crate) mod decoder;
mod events;
pub(crate) mod exchange;
mod fields;
pub(crate) mod guards;
pub(crate) mod head;
mod json;
mod keys;
mod list;
mod posting;
pub(crate) mod problem;
pub(crate) mod response;
mod routes;

pub(crate) use routes::MAX_REQUESTS as MAX_BATCH_REQUESTS;

/// The prefix of every path.
const PREFIX: &str = "/v1";
const OPENAPI_DESCRIPTION: &str = include_str!("openapi.json");

/// A decoded request, or the decoding error after which its connection cannot continue.
pub(crate) type HttpRequest = Result<Box<decoder::HttpMessage>, problem::Problem>;

#[cfg(test)]
mod tests;
