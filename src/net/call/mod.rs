//! *Calls*: the operations that a program sends to the gateway of a server, and their answers.
//!
//! A call has a tag that its answer repeats. Up to 8192 calls are in progress on a connection, and
//! their answers come in any order. An *ordered* call carries up to 256 KiB of entries of named
//! accounts. Its answer lists their outcomes, and marks the retries among them.
//!
//! The gateway answers `Op::AwaitIdle` (`Settle` on the wire) itself, so clients use it as a ping.
//! If the ping has the highest tag, the answer names the gateway's wire version and timeouts. A
//! server of version 11 answers it like any other ping, and the library then refuses the calls that
//! this server cannot decode. The answer to `Call::ROLE` includes the cuts that the gateway knows.

pub(crate) mod named;

use serde::{Deserialize, Serialize};

use crate::base::config::{Cut, Timeouts};
use crate::base::types::Reason;
use crate::gateway::failure::{Code, Failure};
use crate::ledger::Unread;
use crate::two_phase::{Op, Outcome};

/// An operation for the gateway of a server. The program chooses `tag`, and the answer repeats it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call<O = Op> {
    pub tag: u64,
    pub op: O,
}

impl Call {
    /// Checks whether a gateway serves this program. A gateway of release 0.2.0 answers *settled*,
    /// and later ones answer with [`CallResult::Version`]. Programs of that release never use this
    /// tag.
    pub(crate) const PING: Call = Call { tag: u64::MAX, op: Op::AwaitIdle };

    /// Checks whether the server leads its shard. A server that accepts no payments answers
    /// *settled*. So do servers of earlier releases, whose programs never use this tag.
    pub(crate) const ROLE: Call = Call { tag: u64::MAX - 1, op: Op::AwaitIdle };
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CallAnswer {
    pub tag: u64,
    pub result: CallResult,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CallResult {
    /// The outcome. If it is *unknown*, the second field has the reason why a shard cannot answer,
    /// when that reason is known.
    Done(Outcome, Option<Reason>),
    /// The user has no right to do that. Nothing was done.
    Denied(String),
    /// The server is overloaded. Nothing was done.
    Busy,
    /// The newest wire version of the gateway, and its timeouts.
    Version(u32, Timeouts),
    /// The answer to [`Call::ROLE`]: whether the server leads, and the cuts of the splits that its
    /// gateway knows.
    Leads(bool, Vec<Cut>),
}

impl CallResult {
    /// Returns the result for an outcome. A program below version 16 cannot decode
    /// [`Unread::Copied`], so that refusal travels as a denial that begins with its code, as in
    /// RESP.
    pub(crate) fn done(outcome: Outcome, obstacle: Option<Reason>) -> CallResult {
        match outcome {
            Outcome::Read(result) if *result == Err(Unread::Copied) => {
                CallResult::Denied(format!("{} {}", Code::Copied, Unread::Copied))
            }
            outcome => CallResult::Done(outcome, obstacle),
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
