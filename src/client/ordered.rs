//! Executes transactions of named accounts in the order in which the caller lists them (O1, O4,
//! O5).
//!
//! A call has one *sequence* in flight at a time: a batch of requests that a gateway executes in
//! order, as a pipeline. The pipeline stops at the first transaction without a definite result, and
//! the next sequence begins with that transaction.

use std::collections::VecDeque;
use std::time::Instant;

use crate::client::call::PAUSE;
use crate::client::ledger::{executed, with_made_up_key};
use crate::client::relay::{MAX_IN_FLIGHT, Reply};
use crate::client::retry::{Attempts, Caller};
use crate::client::turns::{Effect, overtaken};
use crate::client::window::Window;
use crate::client::{Bank, Error};
use crate::gateway::failure::Failure;
use crate::ledger::{Request, Stamp};
use crate::net::call::named::encode_sequence;
use crate::two_phase::{Op, Outcome, StepOutcome};

/// The number of requests in the first sequence. It is small because each transaction may need a
/// round trip of its own, and the gateway answers the whole sequence at once.
const FIRST_WINDOW: usize = 256;

const MISSED_TURN: &str = "its answer was lost, and it has probably been refused; it was not sent again, \
                           because a later request of its account has taken effect";
const BEHIND_UNSUPPORTED: &str = "this call did not try the request, because one before it needs the rules of a \
                                  newer release; an earlier call may have executed it, so keep its key";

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
struct Open {
    /// The position of the request in the call, from 0.
    number: usize,
    op: Op,
    attempts: Attempts,
}

/// The point at which an ordered call stops.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    /// After the last request, whatever errors occur.
    End,
    /// At the first [`Error::Denied`].
    Denial,
    /// At the first error of any kind.
    Refusal,
}

struct OrderedCall<'a> {
    bank: &'a Bank,
    until: Until,
    /// The requests that have no result yet, in call order.
    open: VecDeque<Open>,
    /// The requests that have taken effect.
    done: Vec<(Open, Stamp)>,
    /// Whether an answer was lost since the idempotency keys were last looked up.
    has_new_doubts: bool,
    results: Vec<Option<Result<Executed, Error>>>,
    /// The latest reason that a server gave for rejecting this client.
    refusal: Option<String>,
}

impl Bank {
    /// Like [`Bank::execute_all`], but transactions that share an account take effect in the given
    /// order. The results are the same as if [`Bank::execute`] were called for one request after
    /// the other.
    ///
    /// The whole call waits while undecided transactions block a request or a shard is down. The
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
        OrderedCall::new(self, requests, Until::Refusal).run()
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
        let mut open = VecDeque::new();
        let mut results = Vec::new();
        for (number, request) in requests.into_iter().enumerate() {
            results.push(request.check().err().map(|mistake| Err(mistake.into())));
            if results[number].is_none() {
                open.push_back(Open {
                    number,
                    op: Op::ledger(with_made_up_key(request, || bank.random())),
                    attempts: Attempts::default(),
                });
            } else if until == Until::Refusal {
                break;
            }
        }
        OrderedCall { bank, until, open, done: Vec::new(), has_new_doubts: false, results, refusal: None }
    }

    fn run(mut self) -> Vec<Result<Executed, Error>> {
        let mut deadline = self.bank.deadline();
        let mut window = Window::new(FIRST_WINDOW, MAX_IN_FLIGHT);
        while !self.open.is_empty() && self.bank.now() < deadline && self.bank.check().is_ok() {
            let before = self.open.len();
            let sent = self.bank.now();
            self.attempt(window.size(), deadline);
            window.adapt(before - self.open.len(), self.bank.now() - sent);
            // In a call that stops at a refusal, no request can overtake a refused one (O4).
            if std::mem::take(&mut self.has_new_doubts) && self.until != Until::Refusal {
                self.give_up_overtaken(deadline);
            }
            if self.open.len() < before {
                deadline = self.bank.deadline();
            } else {
                self.bank.sleep_until(deadline.min(self.bank.now() + PAUSE));
            }
        }
        while let Some(open) = self.open.pop_front() {
            let error = match self.bank.check() {
                Err(broken) if !open.attempts.is_unsure() => broken,
                _ => Error::of(
                    &open.op,
                    open.attempts.give_up(Caller::Ordered, &open.op, self.refusal.clone()),
                ),
            };
            self.fail(&open, error);
        }
        self.mark_late();
        self.results.into_iter().flatten().collect()
    }

    /// Records `error` as the result of `failed`, and ends the call if `until` requires that.
    fn fail(&mut self, failed: &Open, error: Error) {
        self.results[failed.number] = Some(Err(error.clone()));
        match (self.until, &error) {
            (Until::Refusal, _) => {
                self.open.clear();
                self.results.truncate(failed.number + 1);
            }
            // Requests of other accounts may have taken effect already, and keep their results.
            (Until::Denial, Error::Denied(why)) => {
                let last_result = self.results.iter().rposition(Option::is_some);
                let last_doubt =
                    self.open.iter().rfind(|open| open.attempts.is_unsure()).map(|open| open.number);
                let last = last_result.max(last_doubt).unwrap_or(failed.number);
                for open in self.open.drain(..).filter(|open| open.number <= last) {
                    let error = if open.attempts.is_unsure() {
                        open.unknown(Some(why.clone()))
                    } else {
                        error.clone()
                    };
                    self.results[open.number] = Some(Err(error));
                }
            }
            _ => {}
        }
    }

    /// Fails the requests whose answer was lost, and which could only take effect out of order if
    /// they were retried (O5). The key lookups use at most half of the remaining time. The other
    /// half is left to retry the requests whose lookup fails.
    fn give_up_overtaken(&mut self, deadline: Instant) {
        let unsure: Vec<&Open> = self.open.iter().filter(|open| open.attempts.is_unsure()).collect();
        let Some(first) = unsure.first() else { return };
        let mut known: Vec<(&Open, Effect)> = Vec::new();
        for (open, stamp) in self.done.iter().filter(|(open, _)| open.number > first.number) {
            known.push((open, Effect::At(*stamp)));
        }
        if unsure.len() == 1 && known.is_empty() {
            return;
        }
        let now = self.bank.now();
        let requests: Vec<&Request> = unsure.iter().map(|open| open.request()).collect();
        let effects = self.bank.effects_of(&requests, now + deadline.saturating_duration_since(now) / 2);
        known.extend(unsure.into_iter().zip(effects));
        for (open, effect) in find_overtaken(known) {
            if effect == Effect::Absent {
                self.results[open.number] = Some(Err(open.unknown(Some(MISSED_TURN.into()))));
            }
        }
        self.open.retain(|open| self.results[open.number].is_none());
    }

    /// Sets [`Executed::is_late`] for the requests that took effect out of order despite the key
    /// lookups (O5).
    fn mark_late(&mut self) {
        if !self.done.iter().any(|(open, _)| open.attempts.is_unsure()) {
            return;
        }
        let known = self.done.iter().map(|(open, stamp)| (open, Effect::At(*stamp))).collect();
        for (open, _) in find_overtaken(known) {
            if let Some(Some(Ok(executed))) = self.results.get_mut(open.number) {
                executed.is_late = open.attempts.is_unsure();
            }
        }
    }

    /// Sends up to `window` pending requests as one sequence, and waits for the answer.
    fn attempt(&mut self, window: usize, deadline: Instant) {
        let (calls, count) = encode_sequence(self.open.iter().take(window).map(Open::request));
        let op = Op::Sequence { calls, stops_at_refusal: self.until == Until::Refusal };
        match self.bank.attempt(op, deadline) {
            Some(Reply { denied: Some(why), .. }) => self.take([Err(Failure::Denied(why))]),
            Some(Reply { outcome: Outcome::Sequence(steps), .. }) => self.take_steps(&steps),
            Some(Reply { outcome: Outcome::Unsupported, .. }) => self.execute_first(),
            lost => {
                self.refusal = lost.and_then(|reply| reply.refusal).or(self.refusal.take());
                self.take_steps(&vec![StepOutcome::Unknown; count]);
            }
        }
    }

    /// Records the outcomes of a sequence.
    fn take_steps(&mut self, steps: &[StepOutcome]) {
        self.has_new_doubts |= steps.contains(&StepOutcome::Unknown);
        let needs_newer_rules = steps.first() == Some(&StepOutcome::Unsupported)
            && steps.iter().all(|step| matches!(step, StepOutcome::Unsupported | StepOutcome::Skipped));
        let is_first_sure = self.open.front().is_some_and(|first| !first.attempts.is_unsure());
        let results =
            self.open.iter().zip(steps).map(|(open, step)| executed(&open.op, &(*step).into(), None));
        self.take(results.collect::<Vec<_>>());
        if needs_newer_rules && is_first_sure {
            self.give_up_behind_unsupported();
        }
    }

    /// Fails all pending requests after one that needs newer rules, because each of them would wait
    /// for those rules too. The bank has not checked them, so an earlier call may have executed any
    /// of them.
    fn give_up_behind_unsupported(&mut self) {
        while let Some(open) = self.open.pop_front() {
            let error = if open.attempts.is_unsure() {
                open.unknown(Some(Failure::Unsupported.to_string()))
            } else {
                Error::KeyRefused(BEHIND_UNSUPPORTED.into())
            };
            self.fail(&open, error);
        }
    }

    /// Records `results`, which belong to the first pending requests. Requests that have to be
    /// retried stay pending, in their order.
    fn take(&mut self, results: impl IntoIterator<Item = Result<Executed, Failure>>) {
        let mut again = Vec::new();
        for result in results {
            let Some(mut open) = self.open.pop_front() else { break };
            match open.attempts.record(Caller::Ordered, &open.op, result) {
                Some(Ok(executed)) => {
                    self.results[open.number] = Some(Ok(executed));
                    self.done.push((open, executed.stamp));
                }
                // If the call stops at a refusal, a refusal is final only once all earlier requests
                // have succeeded.
                Some(Err(failure)) if again.is_empty() || self.until != Until::Refusal => {
                    self.fail(&open, Error::of(&open.op, failure))
                }
                _ => again.push(open),
            }
        }
        for open in again.into_iter().rev() {
            self.open.push_front(open);
        }
    }

    /// Executes the first pending request on its own, for a gateway whose release has no sequences.
    fn execute_first(&mut self) {
        let Some(open) = self.open.front() else { return };
        let Request { account, key, .. } = open.request();
        // Such a gateway does not report whether the request had already taken effect, so look up
        // the existing stamps first.
        let earlier: Vec<Stamp> = match key {
            Some(key) => {
                self.bank.lookup_key(account, key).into_iter().flatten().map(|entry| entry.stamp).collect()
            }
            None => self.bank.account(account).into_iter().map(|info| info.opened).collect(),
        };
        let interpret = |op: &Op, outcome, obstacle| {
            let Executed { stamp, .. } = executed(op, &outcome, obstacle)?;
            Ok(Executed::new(stamp, earlier.contains(&stamp)))
        };
        let results =
            self.bank.retry_all(&[&open.op], self.bank.deadline().into(), interpret, |_, failure| failure);
        let needs_newer_rules = results == [Err(Failure::Unsupported)] && !open.attempts.is_unsure();
        self.take(results);
        if needs_newer_rules {
            self.give_up_behind_unsupported();
        }
    }
}

/// Returns the requests that were overtaken by a later request for one of their accounts.
fn find_overtaken(mut known: Vec<(&Open, Effect)>) -> Vec<(&Open, Effect)> {
    known.sort_unstable_by_key(|(open, _)| open.number);
    let requests: Vec<_> = known.iter().map(|(open, effect)| (open.request(), *effect)).collect();
    let verdicts = known.into_iter().zip(overtaken(&requests));
    verdicts.filter_map(|(request, is_overtaken)| is_overtaken.then_some(request)).collect()
}

impl Open {
    fn request(&self) -> &Request {
        let Op::Ledger { request, .. } = &self.op else {
            unreachable!("these operations were made from requests")
        };
        request
    }

    fn unknown(&self, detail: Option<String>) -> Error {
        Error::of(&self.op, self.attempts.unknown(&self.op, detail))
    }
}
