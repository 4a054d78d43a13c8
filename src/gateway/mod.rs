//! The door for applications. [`resp`] and [`api`] are the codecs of Redis' protocol and of HTTP.
//! [`server`] carries their requests out, with a coordinator of its own, inside a server's event
//! loop. [`results`] and [`failure`] are what clients get, whichever protocol encodes them.

pub(crate) mod api;
pub(crate) mod failure;
pub(crate) mod passwords;
pub(crate) mod resp;
pub(crate) mod results;
pub(crate) mod server;
