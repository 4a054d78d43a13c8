//! The codecs of the protocols that applications speak: [`resp`] for Redis clients, and [`api`] for
//! HTTP. They have no sockets, and the [`gateway`](crate::gateway) executes their requests.

pub(crate) mod api;
pub(crate) mod resp;
