//! What a client and a server share: the operations that a client can ask for, their outcomes and
//! failures, and the encoding of a request for named accounts. Nothing here knows a server.

pub(crate) mod entry;
pub(crate) mod failure;
pub(crate) mod intent;
pub(crate) mod op;
pub(crate) mod outcome;
pub(crate) mod request;
pub(crate) mod results;
pub(crate) mod statement;

pub(crate) use entry::{LedgerEntry, StampRecord};
pub(crate) use intent::{Intent, Ttl};
pub(crate) use op::{Detail, Op, client_id_window};
pub(crate) use outcome::{ControlOutcome, Found, Outcome, ReadOutcome, ShardReach, Unserved, WriteOutcome};
pub(crate) use request::{EncodedRequest, RequestPacker};
