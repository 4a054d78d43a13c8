//! The gateway: the part of each server that serves applications.
//!
//! [`resp`] and [`api`] are the codecs of the Redis protocol and of HTTP. [`server`] executes the
//! decoded requests with its own coordinator, inside a server's event loop. [`results`] and
//! [`failure`] define the answers to clients, independently of the protocol. [`passwords`] checks
//! logins.

pub(crate) mod api;
pub(crate) mod passwords;
pub(crate) mod resp;
pub(crate) mod server;
