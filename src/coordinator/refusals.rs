//! Makes refusals final (L15).
//!
//! The NO of a shard ends only one attempt. Before the client hears of it, the coordinator
//! therefore *records* it: it sends the shard of the key a cancellation that names the refusal. If
//! the key is still unused, no attempt can take effect from then on. Otherwise another request has
//! come first, perhaps an earlier attempt that has paid. The coordinator then sends the request
//! once more, and the state of the key answers it.

use crate::base::types::Reason;
use crate::calls::outcome::WriteOutcome;

/// The progress of a transaction with a key towards its final answer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) enum RefusalStage {
    #[default]
    Attempt,
    /// The transaction is sent as the cancellation that records its refusal.
    Recording,
    /// The cancellation has found the key used.
    Repetition,
}

/// The step that follows the outcome of an attempt.
pub(crate) enum Sequel {
    Answer(WriteOutcome),
    Send(RefusalStage),
}

impl RefusalStage {
    /// Returns the step that follows `outcome`. `refusal` is the final refusal that is being
    /// recorded, or that `outcome` is to become.
    pub(crate) fn sequel(self, outcome: WriteOutcome, refusal: Option<WriteOutcome>) -> Sequel {
        use WriteOutcome::*;
        match (self, outcome, refusal) {
            (RefusalStage::Attempt, _, Some(_)) => Sequel::Send(RefusalStage::Recording),
            (RefusalStage::Recording, Stamped(_) | Committed, Some(refusal)) => Sequel::Answer(refusal),
            (
                RefusalStage::Recording,
                Repeated(_) | Declined(_) | NotReserved | Aborted(Reason::IdReused),
                _,
            ) => Sequel::Send(RefusalStage::Repetition),
            // The key is used, and holds no reservation. It will never hold one again.
            (RefusalStage::Repetition, _, Some(refusal @ WriteOutcome::NO_RESERVATION)) => {
                Sequel::Answer(refusal)
            }
            _ => Sequel::Answer(outcome),
        }
    }
}
