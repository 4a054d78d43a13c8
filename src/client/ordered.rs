//! Executes transactions of named accounts in their order (O1, O4).
//!
//! A call has one *sequence* under way at a time, which a gateway runs as a pipeline. That pipeline
//! stops when a transaction has no definite result, and the next sequence begins with it.

use std::collections::VecDeque;
use std::time::Instant;

use crate::client::call::PAUSE;
use crate::client::keyed::UNSUPPORTED;
use crate::client::ledger::{lasts, with_made_up_key};
use crate::client::relay::{MAX_IN_FLIGHT, Reply};
use crate::client::window::Window;
use crate::client::{Bank, Error};
use crate::ledger::{Request, Stamp};
use crate::net::call::named::encode_sequence;
use crate::two_phase::{Op, Outcome, StepOutcome};
use crate::types::Reason;

/// The length of the first sequence. Its transactions may take a round each, and have one answer.
const FIRST_WINDOW: usize = 256;

/// A transaction of an ordered call that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Executed {
    pub stamp: Stamp,
    /// Whether the bank had it already: from an earlier call, or from an attempt of this call whose
    /// answer was lost.
    pub is_repeated: bool,
}

/// A request without a result.
struct Open {
    number: usize,
    request: Request,
    /// Whether an attempt with an unknown outcome may still take effect.
    is_unsure: bool,
    is_contended: bool,
}

/// The errors with which a call ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    End,
    Denial,
    Refusal,
}

struct OrderedCall<'a> {
    bank: &'a Bank,
    until: Until,
    open: VecDeque<Open>,
    results: Vec<Option<Result<Executed, Error>>>,
    /// The last cause that a server gave for rejecting this client.
    refusal: Option<String>,
}

impl Bank {
    /// Like [`Bank::execute_all`], but transactions that share an account take effect in their
    /// order, so the results are those of one [`Bank::execute`] after the other.
    ///
    /// The whole call waits while undecided transactions are in the way or a shard is down, and its
    /// time-out counts from the last result. If an answer is lost, the call repeats that request,
    /// which may then take effect after later ones. A refusal of such a repetition is
    /// [`Error::UnknownKey`].
    ///
    /// If the rules of the bank are too old for the next request, that one and all later ones end
    /// with [`Error::KeyRefused`], including those that an earlier call has executed.
    pub fn execute_in_order(
        &self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Executed, Error>> {
        OrderedCall::new(self, requests, Until::End).run()
    }

    /// Like [`Bank::execute_in_order`], but each transaction takes effect only if all earlier ones
    /// have. The results end with the first error. After [`Error::UnknownKey`], the outcomes of the
    /// later requests are unknown, too.
    ///
    /// Consecutive transactions with a common shard share their rounds. Others take one each.
    pub fn execute_until_refused(
        &self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Executed, Error>> {
        OrderedCall::new(self, requests, Until::Refusal).run()
    }

    /// Like [`Bank::execute_in_order`], but the results end with the first [`Error::Denied`].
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
                    request: with_made_up_key(request),
                    is_unsure: false,
                    is_contended: false,
                });
            } else if until == Until::Refusal {
                break;
            }
        }
        OrderedCall { bank, until, open, results, refusal: None }
    }

    fn run(mut self) -> Vec<Result<Executed, Error>> {
        let mut deadline = self.bank.deadline();
        let mut window = Window::new(FIRST_WINDOW, MAX_IN_FLIGHT);
        while !self.open.is_empty() && Instant::now() < deadline && self.bank.check().is_ok() {
            let before = self.open.len();
            let sent = Instant::now();
            self.attempt(window.size(), deadline);
            let finished = before - self.open.len();
            window.adapt(finished, sent.elapsed());
            if finished > 0 {
                deadline = self.bank.deadline();
            } else {
                std::thread::park_timeout(PAUSE.min(deadline.saturating_duration_since(Instant::now())));
            }
        }
        while let Some(open) = self.open.pop_front() {
            let error = match self.bank.check() {
                _ if open.is_unsure => open.unknown(self.refusal.clone()),
                Err(broken) => broken,
                Ok(()) if open.is_contended => Error::Aborted { id: None, reason: Reason::LockContention },
                Ok(()) => open.unknown(self.refusal.clone()),
            };
            self.finish(open.number, Err(error));
        }
        self.results.into_iter().flatten().collect()
    }

    fn finish(&mut self, number: usize, result: Result<Executed, Error>) {
        if matches!((self.until, &result), (Until::Refusal, Err(_)) | (Until::Denial, Err(Error::Denied(_))))
        {
            self.open.clear();
            self.results.truncate(number + 1);
        }
        self.results[number] = Some(result);
    }

    /// Sends the first requests, at most `window`, and waits for the answer.
    fn attempt(&mut self, window: usize, deadline: Instant) {
        let (calls, count) = encode_sequence(self.open.iter().take(window).map(|open| &open.request));
        let op = Op::Sequence { calls, stops_at_refusal: self.until == Until::Refusal };
        match self.bank.shared.relay.ask(op, deadline.saturating_duration_since(Instant::now())) {
            Ok(Reply { denied: Some(why), .. }) => {
                let Some(open) = self.open.pop_front() else { return };
                let error = if open.is_unsure { open.unknown(Some(why)) } else { Error::Denied(why) };
                self.finish(open.number, Err(error));
            }
            // The later requests would each wait for newer rules, too.
            Ok(Reply { outcome: Outcome::Sequence(steps), .. })
                if steps
                    .iter()
                    .all(|step| matches!(step, StepOutcome::Unsupported | StepOutcome::Skipped)) =>
            {
                self.take(vec![StepOutcome::Unsupported; self.open.len()]);
            }
            Ok(Reply { outcome: Outcome::Sequence(steps), .. }) => self.take(steps),
            Ok(Reply { outcome: Outcome::Unsupported, .. }) => self.execute_first(),
            lost => {
                self.refusal = lost.ok().and_then(|reply| reply.refusal).or(self.refusal.take());
                self.take(vec![StepOutcome::Unknown; count]);
            }
        }
    }

    /// Takes the outcomes of the first requests. Those without a result stay in their order.
    fn take(&mut self, steps: Vec<StepOutcome>) {
        let mut again = Vec::new();
        for step in steps {
            let Some(mut open) = self.open.pop_front() else { break };
            match open.judge(step) {
                // A refusal counts only if the earlier requests have succeeded.
                Some(result) if result.is_ok() || again.is_empty() || self.until != Until::Refusal => {
                    self.finish(open.number, result)
                }
                _ => again.push(open),
            }
        }
        again.into_iter().rev().for_each(|open| self.open.push_front(open));
    }

    /// Executes one request at a gateway of a release without sequences.
    fn execute_first(&mut self) {
        let Some(mut open) = self.open.pop_front() else { return };
        let Request { account, key, .. } = &open.request;
        // Its answer does not tell a repetition.
        let earlier: Vec<Stamp> = match key {
            Some(key) => {
                self.bank.lookup_key(account, key).into_iter().flatten().map(|entry| entry.stamp).collect()
            }
            None => self.bank.account(account).into_iter().map(|info| info.opened).collect(),
        };
        let result = self
            .bank
            .execute(open.request.clone())
            .map(|stamp| Executed { stamp, is_repeated: earlier.contains(&stamp) });
        match result {
            Err(Error::Aborted { .. }) => {
                open.is_contended = true;
                self.open.push_front(open);
            }
            Err(Error::Declined { .. } | Error::Denied(_)) if open.is_unsure => {
                self.finish(open.number, Err(open.unknown(None)))
            }
            Ok(_) | Err(Error::Declined { .. } | Error::Denied(_)) => self.finish(open.number, result),
            // The others would each wait for the same error.
            Err(error) => {
                self.finish(open.number, Err(error));
                while let Some(open) = self.open.pop_front() {
                    self.finish(open.number, Err(open.unknown(None)));
                }
            }
        }
    }
}

impl Open {
    /// The result that an outcome stands for, or `None` if the request has to be sent again.
    fn judge(&mut self, step: StepOutcome) -> Option<Result<Executed, Error>> {
        self.is_unsure |= step == StepOutcome::Unknown;
        self.is_contended = step == StepOutcome::Aborted(Reason::LockContention);
        Some(match step {
            StepOutcome::Stamped { stamp, is_repeated } => Ok(Executed { stamp, is_repeated }),
            StepOutcome::Declined(decline) if !self.is_unsure || lasts(&self.request, decline) => {
                Err(Error::Declined {
                    cause: decline.cause,
                    account: self.request.account_at(decline.mention).clone(),
                })
            }
            StepOutcome::Declined(_) => {
                Err(self
                    .unknown(Some("the answer to an attempt was lost, and the next one was refused".into())))
            }
            StepOutcome::Unsupported if !self.is_unsure => Err(Error::KeyRefused(UNSUPPORTED.into())),
            _ => return None,
        })
    }

    fn unknown(&self, refusal: Option<String>) -> Error {
        Error::UnknownKey { key: self.request.key.as_deref().unwrap_or_default().into(), refusal }
    }
}
