//! The protocol: what one server does, as a pure state machine.
//!
//! [`paxos`] agrees on the log of one shard, [`bank`] is the state machine that the log drives,
//! [`txn`] commits transfers across shards, and [`shard`] puts the three together into one server.
//! [`drive`] runs one turn of a server: it makes records durable before it releases the messages
//! that depend on them. [`audit`] reads committed transactions back from a log. `reconcile` makes
//! shards fit together again after some have lost decided slots.
//!
//! Everything but `drive` and `audit` is pure: no clock, socket, file, thread or random number. So
//! the server, the simulator and the model checker run the same functions.

pub mod audit;
pub mod bank;
pub mod drive;
pub mod paxos;
pub(crate) mod reconcile;
pub mod shard;
pub(crate) mod statement;
pub mod txn;
