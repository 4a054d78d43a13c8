//! Clients and servers share these types: operations, their outcomes and failures, and encoded
//! requests for named accounts. None of them depends on the server.

pub(crate) mod entry;
pub(crate) mod failure;
pub(crate) mod intent;
pub(crate) mod numbered;
pub(crate) mod op;
pub(crate) mod outcome;
pub(crate) mod remedy;
pub(crate) mod request;
pub(crate) mod results;
pub(crate) mod statement;

pub(crate) use entry::{LedgerEntry, StampRecord};
pub(crate) use intent::{Intent, Ttl};
pub(crate) use numbered::NumberedRequest;
pub(crate) use op::{Detail, Op, client_id_window};
pub(crate) use outcome::{ControlOutcome, Found, Outcome, ReadOutcome, ShardReach, Unserved, WriteOutcome};
pub(crate) use request::{EncodedRequest, RequestPacker};
