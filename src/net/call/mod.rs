//! *Calls*: the operations that a program sends to the gateway of a server, and their answers.
//!
//! A call has a tag that its answer repeats. Up to 8192 calls are in progress on a connection, and
//! their answers come in any order. An *ordered* call carries up to 256 KiB of entries of named
//! accounts. Its answer lists their outcomes, and marks the retries among them.

mod labels;
pub(crate) mod layout;
pub(crate) mod named;
pub(crate) mod outcome;
pub(crate) mod sections;
mod subject;

use serde::{Deserialize, Serialize};

use crate::base::config::{Cut, Timeouts};
use crate::base::types::Reason;
use crate::calls::failure::{Code, Failure};
use crate::calls::{Op, Outcome, ReadOutcome};
use crate::ledger::Unread;
use crate::net::call::named::NamedCall;
use crate::net::call::outcome::FrozenOutcome;

/// A request to the gateway of a server.
#[derive(Clone, PartialEq, Debug)]
pub enum Call<O = Op> {
    /// The program chooses `tag`, and the answer repeats it.
    Op { tag: u64, op: O },
    /// A request of named accounts that has failed its check. The gateway refuses it.
    Invalid { tag: u64 },
    /// Checks whether a gateway serves this program. It answers with [`CallResult::Version`].
    Ping,
    /// Checks whether the server leads its shard. A server that accepts no payments answers *idle*.
    Role,
}

impl<O> Call<O> {
    #[inline]
    pub(crate) fn id(&self) -> CallId {
        match self {
            Call::Op { tag, .. } | Call::Invalid { tag } => CallId::Op(*tag),
            Call::Ping => CallId::Ping,
            Call::Role => CallId::Role,
        }
    }
}

impl From<NamedCall> for Call {
    #[inline(always)]
    fn from((tag, request): NamedCall) -> Call {
        match request {
            Some(request) => Call::Op { tag, op: request.into() },
            None => Call::Invalid { tag },
        }
    }
}

/// Identifies the call that an answer belongs to.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum CallId {
    Op(u64),
    Ping,
    Role,
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CallAnswer {
    pub call: CallId,
    pub result: CallResult,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CallResult {
    /// The outcome. If it is *unknown*, the second field has the reason why a shard cannot answer,
    /// when that reason is known.
    Done(FrozenOutcome, Option<Reason>),
    /// The user has no right to do that. Nothing was done.
    Denied(String),
    /// The server is overloaded. Nothing was done.
    Busy,
    /// The newest wire version of the gateway, and its timeouts.
    Version(u32, Timeouts),
    /// The answer to [`Call::Role`]: whether the server leads, and the cuts of the splits that its
    /// gateway knows.
    Leads(bool, Vec<Cut>),
    /// Like `Version`, from a gateway whose disk is sick (P6). It still serves a program that
    /// reaches no other gateway, and the timeouts allow for its disk.
    Sick(u32, Timeouts),
}

impl CallResult {
    /// Returns the result for an outcome. In wire version 19, [`Unread::Copied`] travels as a
    /// denial that begins with its code, as in RESP.
    pub(crate) fn done(outcome: Outcome, obstacle: Option<Reason>) -> CallResult {
        match outcome {
            Outcome::Read(ReadOutcome::Query(result)) if *result == Err(Unread::Copied) => {
                CallResult::Denied(format!("{} {}", Code::Copied, Unread::Copied))
            }
            outcome => CallResult::Done(FrozenOutcome::from(outcome).with_sections(), obstacle),
        }
    }

    /// Returns the failure that the text of a denial stands for.
    pub(crate) fn failure_of_denial(text: String) -> Failure {
        match text.split(' ').next().and_then(Code::from_name) {
            Some(Code::Copied) => Failure::QueryRefused(Unread::Copied),
            _ => Failure::Denied(text),
        }
    }
}
