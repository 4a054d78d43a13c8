//! Executes one call: passes its operations to the relay, and repeats those with an unknown
//! outcome until all have an answer or the time-out has passed.

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crossbeam::channel::unbounded;

use crate::base::types::{Reason, Transfer, TxnId};
use crate::client::relay::{MAX_IN_FLIGHT, Reply};
use crate::client::schedule::Scheduler;
use crate::client::{Bank, Error, Receipt};
use crate::two_phase::{Op, Outcome};

/// Pause before an operation is repeated. A gateway looks for a majority at about the same pace.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A transfer under an id, or several that take effect together.
pub(super) struct ClientIdOp {
    pub id: TxnId,
    op: Op,
}

impl ClientIdOp {
    pub(crate) fn transfer((id, transfer): (TxnId, Transfer)) -> ClientIdOp {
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

/// Why an operation has no answer, as far as that is known.
#[derive(Default)]
pub(super) struct Unanswered {
    /// The last cause that a server gave for rejecting this client.
    pub refusal: Option<String>,
    pub trouble: Option<Reason>,
}

impl Bank {
    /// Executes an operation that is safe to repeat: a read, the opening of a session, or a
    /// look-up.
    pub(super) fn ask(&self, op: Op, deadline: Instant) -> Result<Outcome, Error> {
        let mut reason = None;
        let judge = |outcome| {
            reason = Some(match outcome {
                Outcome::Aborted(reason @ Reason::UnknownAccount) => {
                    return Some(Err(Error::Aborted { id: None, reason }));
                }
                Outcome::Aborted(why) => why,
                Outcome::NoAnswer => Reason::NoQuorum,
                outcome => return Some(Ok(outcome)),
            });
            None
        };
        let answer = self.ask_until(&op, deadline, || true, judge);
        answer.unwrap_or_else(|e| Err(e.refusal.map_or(Error::Unavailable { reason }, Error::Refused)))
    }

    /// Repeats an operation until `judge` takes an outcome for the result, the deadline has passed,
    /// or `may_send` forbids another attempt.
    pub(super) fn ask_until<T>(
        &self,
        op: &Op,
        deadline: Instant,
        may_send: impl Fn() -> bool,
        mut judge: impl FnMut(Outcome) -> Option<Result<T, Error>>,
    ) -> Result<Result<T, Error>, Unanswered> {
        if let Err(e) = self.check() {
            return Ok(Err(e));
        }
        let (to, replies) = unbounded();
        let mut last = Unanswered::default();
        let mut is_first = true;
        while may_send() {
            self.shared.relay.submit_and_help(vec![(0, op.clone())], &to, deadline);
            let Ok(reply) = replies.recv_deadline(deadline).map(|mut one| one.remove(0)) else { break };
            match reply.denied {
                Some(why) if is_first => return Ok(Err(Error::Denied(why))),
                // The rights have changed since the first attempt, which may have taken effect.
                Some(why) => return Err(Unanswered { refusal: Some(why), ..last }),
                None => is_first = false,
            }
            if let Some(answer) = judge(reply.outcome) {
                return Ok(answer);
            }
            last = Unanswered { refusal: reply.refusal.or(last.refusal), trouble: reply.trouble };
            let again = Instant::now() + PAUSE;
            if again >= deadline {
                break;
            }
            // Waits for `PAUSE`. No reply is outstanding.
            let _ = replies.recv_deadline(again);
        }
        Err(last)
    }

    /// Executes orders under their ids; see [`Session::submit_all`](super::Session::submit_all).
    pub(super) fn carry_out(&self, orders: &[ClientIdOp], deadline: Instant) -> Vec<Result<Receipt, Error>> {
        let ops: Vec<&Op> = orders.iter().map(|order| &order.op).collect();
        let id = |op: &Op| op.id().expect("these operations have ids");
        let judge = |op: &Op, reply: &Reply, _| result_of(id(op), &reply.outcome);
        self.carry_out_all(&ops, deadline, judge, |op, refusal| Error::Unknown { id: id(op), refusal })
    }

    /// Executes transactions that are safe to repeat. Those of one numbered account keep their
    /// order. `judge` turns a reply into a result, or returns `None` for another attempt. It also
    /// hears whether an earlier attempt may take effect. `unknown` makes the error if none has a
    /// result.
    pub(super) fn carry_out_all<T: Clone>(
        &self,
        orders: &[impl Borrow<Op>],
        deadline: Instant,
        judge: impl Fn(&Op, &Reply, bool) -> Option<Result<T, Error>>,
        unknown: impl Fn(&Op, Option<String>) -> Error,
    ) -> Vec<Result<T, Error>> {
        if let Err(e) = self.check() {
            return vec![Err(e); orders.len()];
        }
        let mut scheduler = Scheduler::new(MAX_IN_FLIGHT);
        let mut accounts = Vec::new();
        for order in orders {
            accounts.clear();
            accounts.extend(order.borrow().transfers().iter().flat_map(|t| [t.from, t.to]));
            scheduler.push(&accounts);
        }
        let op = |number: usize| (number, orders[number].borrow().clone());
        let mut results: Vec<Option<Result<T, Error>>> = vec![None; orders.len()];
        let mut is_unsure = vec![false; orders.len()];
        let mut left = orders.len();
        // All pauses have the same length, so the queue is sorted by time.
        let mut paused: VecDeque<(Instant, usize)> = VecDeque::new();
        let mut refusal = None;
        let (to, replies) = unbounded();
        let payments = self.shared.lanes.begin(orders.iter().map(Borrow::borrow));
        let began = Instant::now();
        // The second half of the time-out is left for a definite answer.
        let is_own_lock = |op: &Op, reply: &Reply| {
            matches!((op, &reply.outcome), (Op::Ledger { .. }, Outcome::Aborted(Reason::LockContention)))
                && began.elapsed() + PAUSE < (deadline - began) / 2
                && self.shared.lanes.may_have_overtaken(began)
        };
        while left > 0 {
            let now = Instant::now();
            let mut ops: Vec<_> = std::iter::from_fn(|| scheduler.next()).map(op).collect();
            payments.iter().for_each(|payments| payments.divert(&mut ops, &to));
            let retries = std::iter::from_fn(|| paused.pop_front_if(|(until, _)| *until <= now));
            ops.splice(..0, retries.map(|(_, number)| op(number)));
            let until = paused.front().map_or(deadline, |(until, _)| deadline.min(*until));
            match (ops.len(), left) {
                (0, _) => {}
                (_, 1) => self.shared.relay.submit_and_help(ops, &to, until),
                _ => self.shared.relay.submit(ops, &to),
            }
            let first = replies.recv_deadline(until);
            if first.is_err() && Instant::now() >= deadline {
                break;
            }
            for reply in first.into_iter().chain(replies.try_iter()).flatten() {
                let (number, op) = (reply.number, orders[reply.number].borrow());
                let denied = reply.denied.clone().map(|why| match is_unsure[number] {
                    // The rights have changed since an attempt that may have taken effect.
                    true => Err(unknown(op, Some(why))),
                    false => Err(Error::Denied(why)),
                });
                match denied
                    .or_else(|| judge(op, &reply, is_unsure[number]).filter(|_| !is_own_lock(op, &reply)))
                {
                    Some(result) => {
                        results[number] = Some(result);
                        scheduler.finish(number);
                        left -= 1;
                    }
                    // A lane has returned it unsent.
                    None if reply.outcome == Outcome::Skipped => paused.push_front((now, number)),
                    None => {
                        is_unsure[number] |= reply.outcome == Outcome::Unknown;
                        refusal = reply.refusal.or(refusal);
                        paused.push_back((Instant::now() + PAUSE, number));
                    }
                }
            }
        }
        let unknown = |number: usize| Err(unknown(orders[number].borrow(), refusal.clone()));
        results.into_iter().enumerate().map(|(n, result)| result.unwrap_or_else(|| unknown(n))).collect()
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        if self.shared.relay.has_ended() {
            return Err(Error::Broken("its thread has ended".into()));
        }
        Ok(())
    }
}

/// The result that an outcome stands for; `None` if the outcome is unknown.
fn result_of(id: TxnId, outcome: &Outcome) -> Option<Result<Receipt, Error>> {
    Some(match *outcome {
        Outcome::Committed => Ok(Receipt { id }),
        Outcome::Aborted(reason) => Err(Error::Aborted { id: Some(id), reason }),
        Outcome::Unknown => return None,
        Outcome::SessionFull => Err(Error::NoSuchId { id }),
        Outcome::Unsupported => Err(Error::Unsupported { id }),
        Outcome::Closed => Err(Error::SessionExpired { id, ruled_out: true }),
        Outcome::Forgotten => Err(Error::SessionExpired { id, ruled_out: false }),
        ref other => unreachable!("a gateway answers a transfer with {other:?}"),
    })
}
