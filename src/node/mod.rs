//! One server: its event loop, and what it offers to clients and operators.
//!
//! [`event_loop`] runs on a thread of its own. [`listeners`] accepts connections, and
//! [`handshake`] finds out who is at the other end. [`gateway`] serves clients that speak Redis'
//! protocol, and [`http`] shows the server's state to monitoring and people. [`passwords`] checks
//! logins. [`health`] judges all servers of a bank.
//!
//! Deliberately absent: protocol decisions. What a message means is decided in [`crate::shard`].

pub mod event_loop;
pub(crate) mod handshake;
pub(crate) mod health;
pub mod http;
pub(crate) mod listeners;
pub(crate) mod turn_log;
