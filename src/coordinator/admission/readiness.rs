//! The interface through which admission checks whether a transaction is ready to get an id. Most
//! transactions need nothing, and use the default methods.

use crate::base::config::{BucketMap, ClusterTimeouts, Limits};
use crate::base::types::{Reason, Time};
use crate::calls::outcome::{Outcome, WriteOutcome};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::refusals::RefusalStage;
use crate::coordinator::transaction::RetryReason;

/// Whether a transaction may use the disk space that a full log reserves for urgent transactions,
/// such as freezing an account.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum LogReserve {
    Never,
    /// The transaction is urgent. It may claim the space once one of its shards is known to be
    /// full.
    Allowed,
    /// The transaction has claimed the space, and is sent in a request of its own.
    Claimed,
}

/// A transaction on its way through admission and through its pipeline.
pub(crate) trait TxnReadiness {
    /// Called when the coordinator accepts the transaction from its client.
    fn accepted(&mut self, _links: &ShardLinks) {}

    /// Recomputes the participants if the owners of the transaction's accounts have changed (G6).
    fn reroute(&mut self, _map: &BucketMap) {}

    /// Requests anything else that the transaction needs from the shards, and returns `Ok` once it
    /// is ready. `since` is the time at which the transaction began to wait.
    fn await_ready(
        &mut self,
        _now: Time,
        _since: Time,
        _links: &mut ShardLinks,
        _timeouts: &ClusterTimeouts,
        _limits: &Limits,
        _out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        Ok(())
    }

    /// The time at which [`TxnReadiness::await_ready`] would send its next request.
    fn next_request_at(&self, _links: &ShardLinks) -> Option<Time> {
        None
    }

    /// Turns the transaction into the one that is sent in the `stage` after `outcome` (L15).
    fn enter(&mut self, stage: RefusalStage, outcome: WriteOutcome, map: &BucketMap);

    /// Called when an attempt was refused and a retry follows.
    fn retried(&mut self, reason: Option<RetryReason>);

    /// The buckets of the transaction's accounts, if it only has to follow earlier transactions in
    /// those buckets. With `None`, it follows the earlier transactions of its shards that have no
    /// buckets either, except plain transfers.
    fn buckets(&self) -> Option<&[u16]> {
        None
    }

    fn log_reserve(&self) -> LogReserve {
        LogReserve::Never
    }

    /// Claims the reserved space of a full log. Returns `false` unless that was
    /// [allowed](LogReserve::Allowed).
    fn claim_reserve(&mut self) -> bool {
        false
    }

    /// Called when the transaction has waited in its pipeline, and is about to pass admission
    /// again.
    fn resume(&mut self) {}

    /// Whether the transaction may be sent before its predecessors are answered (O2). `has_gate`
    /// means that it would be withheld from one participant until their votes are known (O3).
    fn may_send_ahead(&self, now: Time, has_gate: bool, links: &ShardLinks, limits: &Limits) -> bool;

    /// Called when the transaction is sent before its predecessors are answered.
    fn on_sent_ahead(&mut self, _now: Time, _links: &ShardLinks, _limits: &Limits) {}
}

/// The reason why an operation is not admitted in this turn.
pub(crate) enum NotAdmitted {
    /// The operation stays queued, and the next turn checks it again.
    NotYet,
    /// The operation ends with this outcome.
    Answer(Outcome),
    /// The operation is a transaction that a shard cannot execute at present.
    Refused(Reason),
}
