//! One server: its event loop, and its interfaces for clients and operators.
//!
//! [`event_loop`] runs on its own thread. [`listeners`] accepts connections, and [`handshake`]
//! identifies the other end of each. [`turn_log`] publishes the server's status, and [`http`]
//! serves it to monitoring systems and people. [`health`] derives one verdict from the status of
//! all servers of a bank. The event loop hosts the [`gateway`](crate::gateway), which serves
//! applications.
//!
//! Deliberately absent: protocol decisions. [`crate::shard`] decides what a message means.

pub(crate) mod bank_dir;
mod config_watch;
pub mod event_loop;
pub(crate) mod handshake;
pub(crate) mod health;
pub mod http;
pub(crate) mod listeners;
mod rejections;
pub(crate) mod turn_log;
