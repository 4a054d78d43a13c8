//! Executes a call that consists of independent operations. It passes them to the transport, and
//! retries them according to the [retry rule](super::retry) until all have a result or the call
//! times out.

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use crossbeam::channel::unbounded;
use smallvec::SmallVec;

use crate::base::types::{Reason, Transfer, TxnId};
use crate::calls::failure::Failure;
use crate::calls::{Op, Outcome, ReadOutcome, Unserved, WriteOutcome, results};
use crate::client::lanes::is_payment;
use crate::client::relay::{MAX_IN_FLIGHT, RelayReply};
use crate::client::retry::{AttemptHistory, CallerKind};
use crate::client::schedule::Scheduler;
use crate::client::{Bank, Error, Receipt};

/// The backoff before an operation is retried. A gateway probes for a majority at about the same
/// interval.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A large call is sent in parts of this many operations, each as soon as it is encoded.
const SENT_AT_ONCE: usize = 1024;

/// A transfer, or a transaction of several transfers, with a client-chosen id.
pub(super) struct ClientIdOp {
    pub id: TxnId,
    op: Op,
}

impl ClientIdOp {
    pub(crate) fn transfer(id: TxnId, transfer: Transfer) -> ClientIdOp {
        ClientIdOp { id, op: Op::WithClientId { id, transfer } }
    }

    /// # Errors
    ///
    /// [`Error::TransactionSize`].
    pub(crate) fn transaction(id: TxnId, transfers: &[Transfer]) -> Result<ClientIdOp, Error> {
        check_size(transfers)?;
        Ok(ClientIdOp { id, op: Op::Transaction { id: Some(id), transfers: transfers.into() } })
    }
}

/// Checks the number of transfers in a transaction.
pub(super) fn check_size(transfers: &[Transfer]) -> Result<(), Error> {
    match transfers.len() {
        1..=Transfer::MAX_PER_TRANSACTION => Ok(()),
        transfers => Err(Error::TransactionSize { transfers }),
    }
}

/// When a call stops sending.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    /// The end of the call's timeout, on the monotonic clock.
    pub deadline: Instant,
    /// No attempt begins after this wall-clock time. Unlike the monotonic clock, the wall clock
    /// also advances while the machine is suspended.
    pub last_attempt: Option<SystemTime>,
}

impl From<Instant> for Expiry {
    fn from(deadline: Instant) -> Expiry {
        Expiry { deadline, last_attempt: None }
    }
}

impl Bank {
    /// Executes a read or a lookup. Retries after temporary failures until `deadline`.
    pub(super) fn fetch(&self, op: Op, deadline: Instant) -> Result<ReadOutcome, Error> {
        self.call(&[op], deadline.into(), |op, outcome, _| results::of_read(op, outcome)).remove(0)
    }

    /// Executes transactions with client-chosen ids; see
    /// [`Session::submit_all`](super::Session::submit_all).
    pub(super) fn execute_with_ids(
        &self,
        orders: &[ClientIdOp],
        deadline: Instant,
    ) -> Vec<Result<Receipt, Error>> {
        let ops: Vec<&Op> = orders.iter().map(|order| &order.op).collect();
        self.call(&ops, deadline.into(), |op, outcome, obstacle| {
            results::of_write(op, &outcome, obstacle)?;
            Ok(Receipt { id: op.id().expect("these operations have ids") })
        })
    }

    /// Executes operations that are safe to retry. Operations on the same numbered account keep
    /// their order. `interpret` converts the outcome of one attempt, and the obstacle that the
    /// gateway reported with it, into a result.
    pub(super) fn call<T>(
        &self,
        ops: &[impl Borrow<Op>],
        expiry: Expiry,
        interpret: impl Fn(&Op, Outcome, Option<Reason>) -> Result<T, Failure>,
    ) -> Vec<Result<T, Error>> {
        let are_payments = ops.iter().all(|op| is_payment(op.borrow()));
        let payments = are_payments.then_some(ops.len());
        self.call_lazily(ops.iter().map(Borrow::borrow), payments, expiry, interpret)
    }

    /// Like [`Bank::call`], but sends the first operations while it takes the others from `later`,
    /// so that the servers need not wait for all. `payments` is their number, if all are payments.
    pub(super) fn call_lazily<T, O: Borrow<Op>>(
        &self,
        later: impl Iterator<Item = O>,
        payments: Option<usize>,
        Expiry { deadline, last_attempt }: Expiry,
        interpret: impl Fn(&Op, Outcome, Option<Reason>) -> Result<T, Failure>,
    ) -> Vec<Result<T, Error>> {
        if let Err(broken) = self.check_transport() {
            return later.map(|_| Err(broken.clone())).collect();
        }

        let transport = &self.shared.transport;
        let mut later = later.peekable();
        let mut ops: Vec<O> = Vec::with_capacity(payments.unwrap_or_default());
        let mut scheduler = Scheduler::new(MAX_IN_FLIGHT);
        // The replies of several shards come in no useful order, so small results save cache
        // misses.
        let mut results: Vec<Option<Result<T, Box<Failure>>>> = Vec::new();
        let mut attempts = Vec::new();
        let mut unfinished = 0;
        // The operations that await a retry, as (due time, index in `ops`). All backoffs have the
        // same length, so the queue is sorted by time.
        let mut backing_off: VecDeque<(Instant, usize)> = VecDeque::new();
        let mut rejection = None;
        let (to, replies) = unbounded();
        let payments = self.shared.lanes.as_ref().zip(payments).and_then(|(lanes, count)| lanes.begin(count));
        let began = transport.now();
        while (unfinished > 0 || later.peek().is_some())
            && last_attempt.is_none_or(|last| transport.wall_time() <= last)
        {
            for op in later.by_ref().take(SENT_AT_ONCE) {
                scheduler.push(&op.borrow().numbered_accounts().collect::<SmallVec<_, 2>>());
                ops.push(op);
                unfinished += 1;
            }
            results.resize_with(ops.len(), || None);
            attempts.resize(ops.len(), AttemptHistory::default());
            let has_later = later.peek().is_some();

            let now = transport.now();
            let op_with_index = |number: usize| (number, ops[number].borrow().clone());
            let ready: SmallVec<usize, 4> = std::iter::from_fn(|| scheduler.next()).collect();
            let mut due: Vec<_> = ready.into_iter().map(op_with_index).collect();
            if let Some(payments) = &payments {
                payments.divert(&mut due, &to);
            }
            let retries = std::iter::from_fn(|| backing_off.pop_front_if(|(until, _)| *until <= now));
            due.splice(..0, retries.map(|(_, number)| op_with_index(number)));
            let until = backing_off.front().map_or(deadline, |(until, _)| deadline.min(*until));
            if !due.is_empty() {
                transport.submit(due, &to, (unfinished == 1).then_some(until));
            }
            if has_later {
                continue;
            }

            let first = transport.receive(&replies, until);
            if first.is_none() && transport.now() >= deadline {
                break;
            }
            for mut reply in first.into_iter().chain(replies.try_iter()).flatten() {
                let number = reply.number;
                let op = ops[number].borrow();
                // A lane has returned the operation without sending it.
                if matches!(
                    reply.outcome,
                    Outcome::Write(WriteOutcome::Skipped) | Outcome::Unserved(Unserved::Skipped)
                ) {
                    backing_off.push_front((now, number));
                    continue;
                }
                if reply.refusal.is_some() {
                    rejection = reply.refusal.take();
                }
                if !self.may_have_met_own_lock(op, &reply, began, deadline) {
                    let result = reply.into_result(|outcome, obstacle| interpret(op, outcome, obstacle));
                    if let Some(result) = attempts[number].record(CallerKind::Independent, op, result) {
                        results[number] = Some(result.map_err(Box::new));
                        scheduler.finish(number);
                        unfinished -= 1;
                        continue;
                    }
                }
                backing_off.push_back((transport.now() + RETRY_BACKOFF, number));
            }
        }

        ops.extend(later);
        results.resize_with(ops.len(), || None);
        attempts.resize(ops.len(), AttemptHistory::default());
        let conclude = |(number, result): (usize, Option<Result<T, Box<Failure>>>)| {
            let op = ops[number].borrow();
            match result {
                Some(result) => result.map_err(|failure| Error::of(op, *failure)),
                None => Err(Error::of(
                    op,
                    attempts[number].give_up(CallerKind::Independent, op, rejection.clone()),
                )),
            }
        };
        results.into_iter().enumerate().map(conclude).collect()
    }

    /// Whether a payment failed on a lock that may belong to an earlier call of this program, which
    /// took another lane, and should therefore be retried. This is false from about halfway through
    /// the timeout, to leave time for a definite answer.
    #[inline]
    fn may_have_met_own_lock(&self, op: &Op, reply: &RelayReply, began: Instant, deadline: Instant) -> bool {
        matches!(reply.outcome, Outcome::Write(WriteOutcome::Aborted(Reason::LockContention)))
            && matches!(op, Op::Ledger { .. })
            && self.now() - began + RETRY_BACKOFF < (deadline - began) / 2
            && self.shared.lanes.as_ref().is_some_and(|lanes| lanes.may_have_overtaken(began))
    }

    /// Makes one attempt. Returns `None` if no reply has arrived by `deadline`.
    pub(super) fn attempt(&self, op: Op, deadline: Instant) -> Option<RelayReply> {
        let (to, replies) = unbounded();
        self.shared.transport.submit(vec![(0, op)], &to, None);
        drop(to);
        self.shared.transport.receive(&replies, deadline)?.pop()
    }

    pub(crate) fn sleep_until(&self, until: Instant) {
        self.shared.transport.receive(&crossbeam::channel::never(), until);
    }

    pub(super) fn check_transport(&self) -> Result<(), Error> {
        if self.shared.transport.has_ended() {
            return Err(Error::Broken("its thread has ended".into()));
        }
        Ok(())
    }
}
