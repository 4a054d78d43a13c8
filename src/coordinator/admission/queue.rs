//! The queue in which operations wait until [admission](super) finds that they can be sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::calls::outcome::{Outcome, Unserved, WriteOutcome};
use crate::base::config::Timeouts;
use crate::base::types::{AccountId, Reason, Session, ShardId, Time, Transfer};
use crate::coordinator::admission::batch::{Batches, TxnBatch};
use crate::coordinator::admission::level_gate;
use crate::coordinator::admission::readiness::TxnReadiness;
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::numbered::account_discovery::AccountCheck;
use crate::coordinator::reads::ReadOp;
use crate::coordinator::transaction::Transaction;

/// A validated operation on accounts: a transaction or a read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ValidOp {
    Txn(AnyTxn),
    Read(ReadOp),
}

impl ValidOp {
    pub(crate) fn txn(&self) -> Option<&AnyTxn> {
        if let ValidOp::Txn(txn) = self { Some(txn) } else { None }
    }

    /// The outcome to report if the operation cannot be sent (T8).
    pub(crate) fn outcome_if_unsent(&self, why: Reason) -> Outcome {
        self.txn().map_or(Unserved::Refused(why).into(), |txn| txn.outcome_if_unsent(why).into())
    }

    /// The outcome to report if no copy of the operation can succeed.
    pub(crate) fn refusal(&self, why: Reason) -> Outcome {
        match self {
            ValidOp::Txn(_) => WriteOutcome::Aborted(why).into(),
            ValidOp::Read(_) => Unserved::Refused(why).into(),
        }
    }
}

/// An operation that was not sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Unsent {
    pub tag: u64,
    pub work: ValidOp,
    pub since: Time,
    /// The number of the next request at the time when the wait began. The answer to a probe with
    /// this or a higher number reports a level that is current enough for this operation.
    pub first_probe: u64,
    /// Set while it is not known whether one of the accounts exists.
    pub check: Option<AccountCheck>,
    /// Whether the operation only waits for an earlier transaction in the queue, and so needs no
    /// deadline of its own.
    pub is_deferred: bool,
}

impl Unsent {
    /// Creates an operation that begins to wait at `now`.
    pub(crate) fn new(now: Time, tag: u64, work: ValidOp, links: &ShardLinks) -> Unsent {
        Unsent { tag, work, since: now, first_probe: links.next_request(), check: None, is_deferred: false }
    }

    /// The transaction, once its accounts are known to exist.
    pub(crate) fn txn_on_known_accounts(&self) -> Option<&AnyTxn> {
        self.work.txn().filter(|_| self.check.is_none())
    }

    pub(crate) fn needs_session(&self) -> bool {
        self.txn_on_known_accounts().is_some_and(|txn| txn.client_id().is_none())
    }
}

/// An event for which parked operations wait. They are not checked in the meantime. Backoffs sort
/// first, so the earliest one is easy to find.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Wait {
    /// The end of the backoff before a retry.
    Backoff(Time),
    /// The answer to a local, possibly stale read of this account. All operations on the account
    /// share that read.
    LocalRead(AccountId),
    /// The answer to the linearizable read for the operation with this tag.
    ConfirmedRead(u64),
    /// The answer of the shard that issued a client's session.
    Issuer(Session),
}

impl Wait {
    /// Returns the event for the answer to a [`ReadKind::Exists`].
    pub(crate) fn for_existence(tag: u64, account: AccountId, local: bool) -> Wait {
        if local { Wait::LocalRead(account) } else { Wait::ConfirmedRead(tag) }
    }
}

/// The reason why an operation is not admitted in this turn.
pub(crate) enum NotAdmitted {
    /// The operation stays queued, and the next turn checks it again.
    NotYet,
    /// The operation ends with this outcome.
    Answer(Outcome),
    /// The operation is a transaction that a shard cannot execute at present.
    Refused(Reason),
    /// The operation has timed out while waiting for a shard to reach a higher level.
    OlderRules,
}

/// The operations that wait for admission or for a sequence number. Those that wait for their
/// predecessors are in their pipelines instead.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AdmissionQueue {
    /// Operations that are checked in every turn.
    queue: VecDeque<Unsent>,
    parked: BTreeMap<Wait, Vec<Unsent>>,
    /// Transactions that need only a sequence number.
    batches: Batches,
}

impl AdmissionQueue {
    pub(crate) fn push(&mut self, unsent: Unsent) {
        match &unsent.work {
            // A plain transfer needs neither a level nor a clock.
            ValidOp::Txn(txn) if unsent.check.is_none() && txn.as_plain().is_some() => {
                self.batches.push(unsent.tag, txn.clone());
            }
            _ => self.queue.push_back(unsent),
        }
    }

    /// Parks an operation until the event `wait`. Returns whether it is the first operation to wait
    /// for that event.
    pub(crate) fn park(&mut self, wait: Wait, unsent: Unsent) -> bool {
        let parked = self.parked.entry(wait).or_default();
        parked.push(unsent);
        parked.len() == 1
    }

    /// Removes and returns the operations that were parked until `wait`.
    pub(crate) fn release(&mut self, wait: Wait) -> Vec<Unsent> {
        self.parked.remove(&wait).unwrap_or_default()
    }

    /// Removes and returns the transactions whose tags are in `given_up`, and the others of their
    /// batches.
    pub(crate) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, AnyTxn)> {
        let mut overdue = self.batches.take_overdue(given_up);
        let mut stays = |unsent: &Unsent| {
            if let Some(txn) = unsent.work.txn()
                && given_up.contains(&unsent.tag)
            {
                overdue.push((unsent.tag, txn.clone()));
                return false;
            }
            true
        };
        self.queue.retain(&mut stays);
        for parked in self.parked.values_mut() {
            parked.retain(&mut stays);
        }
        overdue
    }

    /// The end of the earliest backoff.
    pub(crate) fn next_backoff_end(&self) -> Option<Time> {
        if let Some((Wait::Backoff(end), _)) = self.parked.first_key_value() { Some(*end) } else { None }
    }

    /// Whether `queue`, which is checked in every turn, has any operation.
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether any operation is queued or batched. Parked operations are not included: they wait
    /// for a task or a backoff.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue.is_empty() || !self.batches.is_empty()
    }

    /// Whether no operation waits, except parked ones that wait for the answer to a task.
    pub(crate) fn is_quiescent(&self) -> bool {
        !self.has_waiting() && self.next_backoff_end().is_none()
    }

    /// Whether a transaction waits that needs the coordinator's own session.
    pub(crate) fn wants_session(&self) -> bool {
        !self.batches.is_empty() || self.queue.iter().any(Unsent::needs_session)
    }

    /// Adds a transaction that needs only a sequence number.
    #[inline(always)]
    pub(crate) fn push_ready(&mut self, tag: u64, txn: AnyTxn) {
        self.batches.push(tag, txn);
    }

    /// Adds a plain transfer from an account of the shard `from` to one of the shard `to`.
    #[inline(always)]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, from: ShardId, to: ShardId) {
        self.batches.push_plain(tag, transfer, from, to);
    }

    /// See [`Batches::reroute`]. Other transactions get their new routes when they are next
    /// checked.
    pub(crate) fn reroute_batches(&mut self, now: Time, links: &ShardLinks) {
        for (tag, txn) in self.batches.reroute(links) {
            self.push(Unsent::new(now, tag, ValidOp::Txn(txn), links));
        }
    }

    /// See [`Batches::offer`].
    pub(crate) fn offer_batches(&mut self, form: impl FnMut(&[ShardId], bool, &mut dyn TxnBatch)) {
        self.batches.offer(form);
    }

    /// Removes and returns the next operation to check.
    pub(crate) fn pop(&mut self) -> Option<Unsent> {
        self.queue.pop_front()
    }

    /// Queues operations that are not ready yet again, so that the next turn checks them.
    pub(crate) fn put_back(&mut self, waiting: Vec<Unsent>) {
        self.queue.extend(waiting);
    }

    /// Queues the retries whose backoff is over.
    pub(crate) fn end_backoffs(&mut self, now: Time) {
        while let Some(end) = self.next_backoff_end().filter(|end| *end <= now) {
            for unsent in self.release(Wait::Backoff(end)) {
                self.push(unsent);
            }
        }
    }

    /// The next time at which a waiting operation needs a turn: a backoff ends, a leader is probed
    /// again, or a transaction times out.
    pub(crate) fn next_deadline(&self, links: &ShardLinks, timeouts: &Timeouts) -> Option<Time> {
        let due = |unsent: &Unsent| {
            let next_request = match level_gate::links_below_level(unsent, links).next() {
                Some(_) => level_gate::next_level_request(unsent, links),
                None => unsent.txn_on_known_accounts()?.next_request_at(links),
            }?;
            // A transaction may outlast its timeout at a live shard. The next request ends the wait
            // for any other.
            let is_live = |shard: &ShardId| links.are_reported_live(&[*shard]);
            let txn = unsent.txn_on_known_accounts().filter(|txn| !txn.participants().iter().any(is_live));
            let give_up = txn.map(|_| unsent.since + timeouts.read());
            Some(give_up.map_or(next_request, |give_up| next_request.min(give_up)))
        };
        self.queue
            .iter()
            .filter(|unsent| !unsent.is_deferred)
            .filter_map(due)
            .chain(self.next_backoff_end())
            .min()
    }
}
