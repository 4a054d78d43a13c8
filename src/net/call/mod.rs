//! The operations that a program asks the gateway of a server to carry out, and their answers.

pub(crate) mod named;

use serde::{Deserialize, Serialize};

use crate::base::config::{Cut, Timeouts};
use crate::base::types::Reason;
use crate::two_phase::{Op, Outcome};

/// An operation for the gateway of a server. The program chooses `tag`, and the answer repeats it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call<O = Op> {
    pub tag: u64,
    pub op: O,
}

impl Call {
    /// Asks whether a gateway serves this program. One of release 0.2.0 answers *settled*, and
    /// later ones answer with [`CallResult::Version`]. Programs of that release never use this tag.
    pub(crate) const PING: Call = Call { tag: u64::MAX, op: Op::Settle };

    /// Asks whether the server leads its shard. One that takes no payments answers *settled*. So do
    /// earlier releases, whose programs never use this tag.
    pub(crate) const ROLE: Call = Call { tag: u64::MAX - 1, op: Op::Settle };
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CallAnswer {
    pub tag: u64,
    pub result: CallResult,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CallResult {
    /// With the reason why a shard cannot answer, if the outcome is unknown and the reason is
    /// known.
    Done(Outcome, Option<Reason>),
    /// The user has no right to do that. Nothing was done.
    Denied(String),
    /// The server has too much to do. Nothing was done.
    Busy,
    /// The newest wire version of the gateway, and its time-outs.
    Version(u32, Timeouts),
    /// The answer to [`Call::ROLE`], with the cuts that the gateway knows.
    Leads(bool, Vec<Cut>),
}
