//! The queue in which operations wait until `admission.rs` finds that they can be sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::config::{BucketMap, Timeouts};
use crate::base::types::{AccountId, Reason, Session, ShardId, Time, Transfer};
use crate::two_phase::admission::batch::{Batch, Batches};
use crate::two_phase::admission::level_gate;
use crate::two_phase::admission::readiness::Readiness;
use crate::two_phase::kinds::Txn;
use crate::two_phase::links::Links;
use crate::two_phase::numbered::account_discovery::AccountCheck;
use crate::two_phase::op::Outcome;
use crate::two_phase::reads::Read;
use crate::two_phase::transaction::Transaction;

/// A valid operation on accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Work {
    Txn(Txn),
    Read(Read),
}

impl Work {
    pub(crate) fn txn(&self) -> Option<&Txn> {
        if let Work::Txn(txn) = self { Some(txn) } else { None }
    }

    /// The answer if the operation cannot be sent (T8).
    pub(crate) fn unsent(&self, why: Reason) -> Outcome {
        self.txn().map_or(Outcome::Aborted(why), |txn| txn.unsent(why))
    }
}

/// An operation that was not sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Unsent {
    pub tag: u64,
    pub work: Work,
    pub since: Time,
    /// The number of the next request when the wait began. A leader that answers a probe from then
    /// on tells the level that its shard has now.
    pub first_probe: u64,
    /// Set while it is not known whether one of the accounts exists.
    pub check: Option<AccountCheck>,
    /// Whether it only waits behind an earlier transaction, and so needs no turn of its own.
    pub is_held: bool,
}

impl Unsent {
    /// An operation that begins to wait now.
    pub(crate) fn new(now: Time, tag: u64, work: Work, links: &Links) -> Unsent {
        Unsent { tag, work, since: now, first_probe: links.next_request(), check: None, is_held: false }
    }

    /// The transaction, once its accounts are known.
    pub(crate) fn routed_txn(&self) -> Option<&Txn> {
        self.work.txn().filter(|_| self.check.is_none())
    }

    pub(crate) fn needs_session(&self) -> bool {
        self.routed_txn().is_some_and(|txn| txn.client_id().is_none())
    }
}

/// An event for which operations wait without being looked at in the meantime. Pauses come first
/// in the order, so the earliest one is easy to find.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Wait {
    /// The end of a pause before a retry.
    Pause(Time),
    /// The answer to a local read of this account, which all of its operations share.
    LocalRead(AccountId),
    /// The answer to the confirmed read for the operation with this tag.
    ConfirmedRead(u64),
    /// The answer of the shard that issued a client's session.
    Issuer(Session),
}

impl Wait {
    /// The wait for the answer to a [`Question::Exists`].
    pub(crate) fn for_existence(tag: u64, account: AccountId, local: bool) -> Wait {
        if local { Wait::LocalRead(account) } else { Wait::ConfirmedRead(tag) }
    }
}

/// The reason why an operation does not go on in this turn.
pub(crate) enum Stop {
    /// The next turn looks at it again.
    NotYet,
    /// It ends with this answer.
    Answer(Outcome),
    /// It is a transaction that a shard cannot execute at present.
    Refused(Reason),
    /// It has waited in vain for a shard to get newer rules.
    OlderRules,
}

/// All operations that were not sent yet.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AdmissionQueue {
    /// Operations that are looked at in every turn.
    queue: VecDeque<Unsent>,
    parked: BTreeMap<Wait, Vec<Unsent>>,
    /// Transactions that need only a sequence number.
    batches: Batches,
}

impl AdmissionQueue {
    pub(crate) fn push(&mut self, unsent: Unsent) {
        match &unsent.work {
            // A plain transfer needs neither a level nor a clock.
            Work::Txn(txn) if unsent.check.is_none() && txn.as_plain().is_some() => {
                self.batches.push(unsent.tag, txn.clone());
            }
            _ => self.queue.push_back(unsent),
        }
    }

    /// Sets an operation aside until an event. Returns whether it is the first to wait for it.
    pub(crate) fn park(&mut self, wait: Wait, unsent: Unsent) -> bool {
        let parked = self.parked.entry(wait).or_default();
        parked.push(unsent);
        parked.len() == 1
    }

    /// Takes out the operations that waited for an event.
    pub(crate) fn release(&mut self, wait: Wait) -> Vec<Unsent> {
        self.parked.remove(&wait).unwrap_or_default()
    }

    /// Takes out the transactions with these tags.
    pub(crate) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, Txn)> {
        let mut overdue = self.batches.take_overdue(given_up);
        let mut stays = |unsent: &Unsent| {
            let txn = unsent.work.txn().filter(|_| given_up.contains(&unsent.tag));
            overdue.extend(txn.map(|txn| (unsent.tag, txn.clone())));
            txn.is_none()
        };
        self.queue.retain(&mut stays);
        for parked in self.parked.values_mut() {
            parked.retain(&mut stays);
        }
        overdue
    }

    /// The end of the earliest pause.
    pub(crate) fn next_pause_end(&self) -> Option<Time> {
        if let Some((Wait::Pause(end), _)) = self.parked.first_key_value() { Some(*end) } else { None }
    }

    /// Whether an operation is looked at in every turn.
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether an operation waits that neither a task nor a pause stands for.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue.is_empty() || !self.batches.is_empty()
    }

    /// Whether no operation waits, apart from those that a task stands for.
    pub(crate) fn is_at_rest(&self) -> bool {
        !self.has_waiting() && self.next_pause_end().is_none()
    }

    /// Whether a transaction waits that needs the coordinator's own session.
    pub(crate) fn wants_session(&self) -> bool {
        !self.batches.is_empty() || self.queue.iter().any(Unsent::needs_session)
    }

    /// Adds a transaction that needs only a sequence number.
    #[inline(always)]
    pub(crate) fn push_ready(&mut self, tag: u64, txn: Txn) {
        self.batches.push(tag, txn);
    }

    /// Adds a plain transfer between accounts of these shards.
    #[inline(always)]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, homes: (ShardId, ShardId)) {
        self.batches.push_plain(tag, transfer, homes);
    }

    /// See [`Batches::reroute`]. Other transactions get their new routes when they are next
    /// checked.
    pub(crate) fn reroute_batches(&mut self, map: &BucketMap) {
        self.batches.reroute(map);
    }

    /// See [`Batches::offer`].
    pub(crate) fn offer_batches(&mut self, form: impl FnMut(&[ShardId], bool, &mut dyn Batch)) {
        self.batches.offer(form);
    }

    /// Takes out the next operation to check.
    pub(crate) fn pop(&mut self) -> Option<Unsent> {
        self.queue.pop_front()
    }

    /// Keeps operations that are not ready for the next turn.
    pub(crate) fn put_back(&mut self, waiting: Vec<Unsent>) {
        self.queue.extend(waiting);
    }

    /// Queues the retries whose pause is over.
    pub(crate) fn end_pauses(&mut self, now: Time) {
        while let Some(end) = self.next_pause_end().filter(|end| *end <= now) {
            for unsent in self.release(Wait::Pause(end)) {
                self.push(unsent);
            }
        }
    }

    /// When a waiting operation needs a turn: a pause ends, a leader is asked again, or a
    /// transaction is given up.
    pub(crate) fn next_deadline(&self, links: &Links, timeouts: &Timeouts) -> Option<Time> {
        let due = |unsent: &Unsent| {
            let ask = match level_gate::links_below_level(unsent, links).next() {
                Some(_) => level_gate::next_level_request(unsent, links),
                None => unsent.routed_txn()?.next_question(links),
            }?;
            let give_up = unsent.routed_txn().map(|_| unsent.since + timeouts.read());
            Some(give_up.map_or(ask, |give_up| ask.min(give_up)))
        };
        self.queue.iter().filter(|unsent| !unsent.is_held).filter_map(due).chain(self.next_pause_end()).min()
    }
}
