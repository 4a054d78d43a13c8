//! The connections of a server, and the messages on them.
//!
//! [`connections`] keeps all connections of an event loop and decodes their messages, which
//! [`wire`] defines. [`listen`] accepts connections, [`rights`] checks what a user may request, and
//! [`authority`] issues the certificates. [`admin`] has the operators' commands, which tools send
//! over a [`blocking_connection`].

pub(crate) mod admin;
pub(crate) mod authority;
pub(crate) mod blocking_connection;
pub mod connections;
pub(crate) mod listen;
pub(crate) mod rights;
pub(crate) mod wire;

pub(crate) use listen::listen;
