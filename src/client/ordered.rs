//! Executes transactions of named accounts in the order in which the caller lists them (O1, O4,
//! O5).
//!
//! A call has one *sequence* in flight at a time: a batch of requests that a gateway executes in
//! order, as a pipeline. The pipeline stops at the first transaction without a definite result, and
//! the next sequence begins with that transaction.

use std::collections::VecDeque;
use std::time::Instant;

use crate::calls::failure::Failure;
use crate::calls::{EncodedRequest, Op, Outcome, WriteOutcome};
use crate::client::call::RETRY_BACKOFF;
use crate::client::ledger::{executed, with_random_key_if_missing};
use crate::client::relay::{MAX_IN_FLIGHT, RelayReply};
use crate::client::retry::{AttemptHistory, CallerKind};
use crate::client::turns::{RequestEffect, overtaken};
use crate::client::window::BatchWindow;
use crate::client::{Bank, Error};
use crate::ledger::{Request, Stamp};
use crate::net::call::named::encode_sequence;

/// The number of requests in the first sequence. It is small because each transaction may need a
/// round trip of its own, and the gateway answers the whole sequence at once.
const FIRST_WINDOW: usize = 256;

const OVERTAKEN_MESSAGE: &str = "its answer was lost, and it has probably been refused; it was not sent again, \
                           because a later request of its account has taken effect";

/// A transaction of an ordered call that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Executed {
    pub stamp: Stamp,
    /// Whether the transaction had already taken effect: in an earlier call, or in an attempt of
    /// this call whose answer was lost.
    pub is_repeated: bool,
    /// Whether the transaction took effect out of order: the answer to one of its attempts was
    /// lost, and a later request of the call that shares an account took effect first. In the
    /// intended order, the bank might have refused this transaction.
    pub is_late: bool,
}

impl Executed {
    pub(crate) fn new(stamp: Stamp, is_repeated: bool) -> Executed {
        Executed { stamp, is_repeated, is_late: false }
    }
}

/// A request of an ordered call, with the state of its attempts.
struct TrackedRequest {
    /// The position of the request in the call, from 0.
    number: usize,
    op: Op,
    attempts: AttemptHistory,
}

/// The point at which an ordered call stops.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    /// After the last request, whatever errors occur.
    End,
    /// At the first [`Error::Denied`].
    Denial,
    /// At the first error of any kind.
    FirstError,
}

struct OrderedCall<'a> {
    bank: &'a Bank,
    until: Until,
    /// The requests that have no result yet, in call order.
    pending: VecDeque<TrackedRequest>,
    /// The requests that have taken effect.
    done: Vec<(TrackedRequest, Stamp)>,
    /// Whether an answer was lost since the idempotency keys were last looked up.
    has_new_lost_answer: bool,
    results: Vec<Option<Result<Executed, Error>>>,
    /// The latest reason that a server gave for rejecting this client.
    rejection: Option<String>,
}

impl Bank {
    /// Like [`Bank::execute_all`], but transactions that share an account take effect in the given
    /// order. The results are the same as if [`Bank::execute`] were called for one request after
    /// the other.
    ///
    /// The whole call waits while transactions in doubt block a request or a shard is down. The
    /// timeout restarts with each result.
    ///
    /// If an answer is lost, the call looks up the idempotency keys of the unanswered requests. If
    /// a request has not taken effect, but a later request for one of its accounts has, it is not
    /// sent again and fails with [`Error::UnknownKey`]. The other requests are retried, and a
    /// refused retry also fails with that error. A retry may still take effect after a later
    /// request, for example if the user may not look up keys. Its result then has
    /// [`Executed::is_late`] set.
    ///
    /// If the bank follows rules that are too old for the next request, that request and all later
    /// ones fail with [`Error::KeyRefused`]. An earlier call may have executed any of them.
    pub fn execute_in_order(
        &self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Executed, Error>> {
        OrderedCall::new(self, requests, Until::End).run()
    }

    /// Like [`Bank::execute_in_order`], but each transaction takes effect only if all earlier ones
    /// have. The results end with the first error. After [`Error::UnknownKey`], the outcomes of the
    /// later requests are unknown, too. After any other error, this call has executed none of them,
    /// but an earlier call may have.
    ///
    /// Consecutive transactions that have a shard in common share their round trips. Any other
    /// transaction takes a round trip of its own.
    pub fn execute_until_refused(
        &self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Executed, Error>> {
        OrderedCall::new(self, requests, Until::FirstError).run()
    }

    /// Like [`Bank::execute_in_order`], but sends nothing after an [`Error::Denied`]. The results
    /// end with the denied request, or with a later request that already has a result by then.
    pub(crate) fn execute_until_denied(
        &self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Executed, Error>> {
        OrderedCall::new(self, requests, Until::Denial).run()
    }
}

impl<'a> OrderedCall<'a> {
    fn new(bank: &'a Bank, requests: impl IntoIterator<Item = Request>, until: Until) -> Self {
        let mut pending = VecDeque::new();
        let mut results = Vec::new();
        for (number, request) in requests.into_iter().enumerate() {
            results.push(request.check().err().map(|invalid| Err(invalid.into())));
            if results[number].is_none() {
                pending.push_back(TrackedRequest {
                    number,
                    op: Op::ledger(with_random_key_if_missing(request, || bank.random())),
                    attempts: AttemptHistory::default(),
                });
            } else if until == Until::FirstError {
                break;
            }
        }
        OrderedCall {
            bank,
            until,
            pending,
            done: Vec::new(),
            has_new_lost_answer: false,
            results,
            rejection: None,
        }
    }

    fn run(mut self) -> Vec<Result<Executed, Error>> {
        let mut deadline = self.bank.deadline();
        let mut window = BatchWindow::new(FIRST_WINDOW, MAX_IN_FLIGHT);
        while !self.pending.is_empty() && self.bank.now() < deadline && self.bank.check_transport().is_ok() {
            let before = self.pending.len();
            let sent = self.bank.now();
            self.attempt(window.size(), deadline);
            window.adapt(before - self.pending.len(), self.bank.now() - sent);
            // In a call that stops at the first error, no request can overtake a refused one (O4).
            if std::mem::take(&mut self.has_new_lost_answer) && self.until != Until::FirstError {
                self.give_up_overtaken(deadline);
            }
            if self.pending.len() < before {
                deadline = self.bank.deadline();
            } else {
                self.bank.sleep_until(deadline.min(self.bank.now() + RETRY_BACKOFF));
            }
        }
        while let Some(tracked) = self.pending.pop_front() {
            let error = match self.bank.check_transport() {
                Err(broken) if !tracked.attempts.has_unknown_attempt() => broken,
                _ => Error::of(
                    &tracked.op,
                    tracked.attempts.give_up(CallerKind::Ordered, &tracked.op, self.rejection.clone()),
                ),
            };
            self.fail(&tracked, error);
        }
        self.mark_late();
        self.results.into_iter().flatten().collect()
    }

    /// Records `error` as the result of `failed`, and ends the call if `until` requires that.
    fn fail(&mut self, failed: &TrackedRequest, error: Error) {
        self.results[failed.number] = Some(Err(error.clone()));
        match (self.until, &error) {
            (Until::FirstError, _) => {
                self.pending.clear();
                self.results.truncate(failed.number + 1);
            }
            // Requests of other accounts may have taken effect already, and keep their results.
            (Until::Denial, Error::Denied(why)) => {
                let last_result = self.results.iter().rposition(Option::is_some);
                let last_unknown = self
                    .pending
                    .iter()
                    .rfind(|tracked| tracked.attempts.has_unknown_attempt())
                    .map(|tracked| tracked.number);
                let last = last_result.max(last_unknown).unwrap_or(failed.number);
                for tracked in self.pending.drain(..).filter(|tracked| tracked.number <= last) {
                    let error = if tracked.attempts.has_unknown_attempt() {
                        tracked.unknown(Some(why.clone()))
                    } else {
                        error.clone()
                    };
                    self.results[tracked.number] = Some(Err(error));
                }
            }
            _ => {}
        }
    }

    /// Fails the requests whose answer was lost, and which could only take effect out of order if
    /// they were retried (O5). The key lookups use at most half of the remaining time. The other
    /// half is left to retry the requests whose lookup fails.
    fn give_up_overtaken(&mut self, deadline: Instant) {
        let unsure: Vec<&TrackedRequest> =
            self.pending.iter().filter(|tracked| tracked.attempts.has_unknown_attempt()).collect();
        let Some(first) = unsure.first() else { return };
        let mut known: Vec<(&TrackedRequest, RequestEffect)> = Vec::new();
        for (tracked, stamp) in self.done.iter().filter(|(tracked, _)| tracked.number > first.number) {
            known.push((tracked, RequestEffect::At(*stamp)));
        }
        if unsure.len() == 1 && known.is_empty() {
            return;
        }
        let now = self.bank.now();
        let requests: Vec<Request> = unsure.iter().map(|tracked| tracked.request().decode()).collect();
        let effects = self.bank.effects_of(&requests, now + deadline.saturating_duration_since(now) / 2);
        known.extend(unsure.into_iter().zip(effects));
        for (tracked, effect) in find_overtaken(known) {
            if effect == RequestEffect::Absent {
                self.results[tracked.number] = Some(Err(tracked.unknown(Some(OVERTAKEN_MESSAGE.into()))));
            }
        }
        self.pending.retain(|tracked| self.results[tracked.number].is_none());
    }

    /// Sets [`Executed::is_late`] for the requests that took effect out of order despite the key
    /// lookups (O5).
    fn mark_late(&mut self) {
        if !self.done.iter().any(|(tracked, _)| tracked.attempts.has_unknown_attempt()) {
            return;
        }
        let known = self.done.iter().map(|(tracked, stamp)| (tracked, RequestEffect::At(*stamp))).collect();
        for (tracked, _) in find_overtaken(known) {
            if let Some(Some(Ok(executed))) = self.results.get_mut(tracked.number) {
                executed.is_late = tracked.attempts.has_unknown_attempt();
            }
        }
    }

    /// Sends up to `window` pending requests as one sequence, waits for the answer, and records the
    /// results.
    fn attempt(&mut self, window: usize, deadline: Instant) {
        let (calls, count) = encode_sequence(self.pending.iter().take(window).map(TrackedRequest::request));
        let op = Op::Sequence { calls, stops_at_refusal: self.until == Until::FirstError };
        match self.bank.attempt(op, deadline) {
            Some(RelayReply { denied: Some(why), .. }) => self.record_results([Err(Failure::Denied(why))]),
            Some(RelayReply { outcome: Outcome::Sequence(steps), .. }) => self.record_steps(&steps),
            lost => {
                self.rejection = lost.and_then(|reply| reply.refusal).or(self.rejection.take());
                self.record_steps(&vec![WriteOutcome::Unknown; count]);
            }
        }
    }

    /// Records the outcomes of a sequence.
    fn record_steps(&mut self, steps: &[WriteOutcome]) {
        self.has_new_lost_answer |= steps.contains(&WriteOutcome::Unknown);
        let results = self
            .pending
            .iter()
            .zip(steps)
            .map(|(tracked, step)| executed(&tracked.op, &(*step).into(), None));
        self.record_results(results.collect::<Vec<_>>());
    }

    /// Records `results`, which belong to the first pending requests. Requests that have to be
    /// retried stay pending, in their order.
    fn record_results(&mut self, results: impl IntoIterator<Item = Result<Executed, Failure>>) {
        let mut to_retry = Vec::new();
        for result in results {
            let Some(mut tracked) = self.pending.pop_front() else { break };
            match tracked.attempts.record(CallerKind::Ordered, &tracked.op, result) {
                Some(Ok(executed)) => {
                    self.results[tracked.number] = Some(Ok(executed));
                    self.done.push((tracked, executed.stamp));
                }
                // If the call stops at the first error, an error is final only once all earlier
                // requests have succeeded.
                Some(Err(failure)) if to_retry.is_empty() || self.until != Until::FirstError => {
                    self.fail(&tracked, Error::of(&tracked.op, failure))
                }
                _ => to_retry.push(tracked),
            }
        }
        for tracked in to_retry.into_iter().rev() {
            self.pending.push_front(tracked);
        }
    }
}

/// Returns the requests that were overtaken by a later request for one of their accounts.
fn find_overtaken(mut known: Vec<(&TrackedRequest, RequestEffect)>) -> Vec<(&TrackedRequest, RequestEffect)> {
    known.sort_unstable_by_key(|(tracked, _)| tracked.number);
    let decoded: Vec<Request> = known.iter().map(|(tracked, _)| tracked.request().decode()).collect();
    let requests: Vec<_> = decoded.iter().zip(known.iter().map(|(_, effect)| *effect)).collect();
    let flagged = known.into_iter().zip(overtaken(&requests));
    flagged.filter_map(|(request, is_overtaken)| is_overtaken.then_some(request)).collect()
}

impl TrackedRequest {
    fn request(&self) -> &EncodedRequest {
        let Op::Ledger { request, .. } = &self.op else {
            unreachable!("these operations were made from requests")
        };
        request
    }

    fn unknown(&self, detail: Option<String>) -> Error {
        Error::of(&self.op, self.attempts.unknown(&self.op, detail))
    }
}
