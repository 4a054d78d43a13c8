//! Executes the calls of programs (clients that use the Rust library), and sends the answers.

use std::sync::Arc;

use crate::base::codec::VERSION;
use crate::base::types::{AccountId, MAX_HISTORY, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Time, Transfer};
use crate::coordinator::{ControlOutcome, Input, NumberedRequest, Op, Outcome, WriteOutcome};
use crate::gateway::{Gateway, OutcomeRecipient, ReplyShape, Sockets};
use crate::ledger::read::MAX_WAIT_MS;
use crate::ledger::{Query, grammar};
use crate::net::call::named::{MAX_STAMPS, NamedCall, Stamped};
use crate::net::call::{Call, CallAnswer, CallId, CallResult};
use crate::net::refusals;
use crate::transport::connections::login::{Login, LoginError};

/// A batch of stamps for one program, which is sent as a single frame. A stamp is the answer to a
/// successful transaction of named accounts.
#[derive(Default)]
pub(super) struct StampBatch {
    token: usize,
    stamps: Vec<Stamped>,
}

impl StampBatch {
    #[inline]
    fn push(&mut self, conns: &mut dyn Sockets, token: usize, stamped: Stamped) {
        if self.token != token || self.stamps.len() == MAX_STAMPS {
            self.send(conns);
            self.token = token;
        }
        self.stamps.push(stamped);
    }

    pub(super) fn send(&mut self, conns: &mut dyn Sockets) {
        if !self.stamps.is_empty() {
            conns.answer_stamps(self.token, &self.stamps);
        }
        self.stamps.clear();
    }
}

impl Gateway {
    /// Executes a call of the program on connection `token`.
    pub(crate) fn call(&mut self, now: Time, conns: &mut dyn Sockets, token: usize, call: Call) {
        let login = conns.login(token);
        match call {
            Call::Op { tag, op: Op::Sequence { calls, stops_at_refusal } } => {
                self.call_sequence(now, conns, token, tag, &calls.0, stops_at_refusal)
            }
            _ => self.call_as(now, conns, token, &login, call),
        }
    }

    /// Executes transactions of named accounts for the program on connection `token`.
    pub(crate) fn call_named(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        calls: Vec<NamedCall>,
    ) {
        let login = conns.login(token);
        for call in calls {
            self.call_as(now, conns, token, &login, call.into());
        }
    }

    #[inline(always)]
    fn call_as(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        login: &Result<Login, LoginError>,
        call: Call,
    ) {
        let id = call.id();
        let from = |tag| OutcomeRecipient::Program { token, tag };
        if let Some(result) = self.begin_call(now, conns, token, login, call, from) {
            conns.answer_call(token, CallAnswer { call: id, result });
        }
    }

    /// Passes a call to the coordinator, and returns `None`. Returns `Some` result instead if the
    /// call is refused or can be answered without the coordinator. `from` gets the call's tag.
    #[inline(always)]
    pub(super) fn begin_call(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        login: &Result<Login, LoginError>,
        call: Call,
        from: impl FnOnce(u64) -> OutcomeRecipient,
    ) -> Option<CallResult> {
        let login = match login {
            Ok(login) => login,
            Err(why) => return Some(CallResult::Denied(why.to_string())),
        };
        let right = match &call {
            // The coordinator relies on well-formed operations. The RESP parser and the library run
            // the same check themselves.
            Call::Op { op, .. } if is_well_formed(op) => login.check(op),
            Call::Op { .. } | Call::Invalid { .. } => {
                return Some(CallResult::Denied("no such operation exists".into()));
            }
            Call::Ping | Call::Role => login.check_known(),
        };
        if let Err(denied) = right {
            refusals::LOGINS.log(format_args!("refused {}: {denied}", conns.name(token)));
            return Some(CallResult::Denied(denied.to_string()));
        }
        let accepts_calls = !self.is_stopping() && !conns.is_user_unconfirmed(token);
        Some(match call {
            Call::Ping if self.is_disk_sick => CallResult::Sick(VERSION, self.coordinator.timeouts()),
            Call::Ping => CallResult::Version(VERSION, self.timeouts_for_programs),
            Call::Role if accepts_calls => {
                CallResult::Leads(self.leads, self.coordinator.map().cuts().to_vec())
            }
            // Programs send these two operations only to confirm that this server serves them.
            // Executing them would search for all leaders, and delay the transfers of other
            // clients.
            Call::Role | Call::Op { op: Op::Confirm { .. } | Op::AwaitIdle, .. } => {
                CallResult::done(ControlOutcome::Idle.into(), None)
            }
            Call::Op { tag, mut op } if accepts_calls && self.has_room(token, &op) => {
                shorten_wait(&mut op);
                self.programs.record_start(token, &op);
                login.attach_user(&mut op);
                self.begin(now, from(tag), op, ReplyShape::Single);
                return None;
            }
            _ => CallResult::Busy,
        })
    }

    fn has_room(&self, token: usize, op: &Op) -> bool {
        self.programs.may_begin(token, op, self.budget.allowance(self.pending.len()), self.statements)
            && self.has_room_for_names(op)
            && self.queries.have_room_for(op)
    }

    /// Sends the outcome of an operation to the program that called it. A stamp is only added to
    /// the [`StampBatch`], which is sent by the end of the turn.
    #[inline(always)]
    pub(super) fn answer_call(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        tag: u64,
        op: &Op,
        mut outcome: Outcome,
    ) {
        self.programs.record_end(token, op);
        if let Outcome::Write(WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp)) = outcome {
            return self.stamps.push(conns, token, Stamped::new(tag, stamp));
        }
        if let Outcome::Control(ControlOutcome::Opened(session)) = outcome {
            self.coordinator.step(now, Input::Claim(session), &mut self.out);
        }
        // If there is no login, the connection has closed.
        if let Ok(login) = conns.login(token) {
            login.redact(&mut outcome);
        }
        if let Outcome::Write(outcome) = &mut outcome {
            *outcome = for_program(conns, token, op, *outcome);
        }
        let obstacle = self.obstacle(now, op, &outcome);
        let result = CallResult::done(outcome, obstacle);
        conns.answer_call(token, CallAnswer { call: CallId::Op(tag), result });
    }
}

/// Returns `outcome` in a form that the program on connection `token` can decode.
#[inline]
pub(super) fn for_program(conns: &dyn Sockets, token: usize, op: &Op, outcome: WriteOutcome) -> WriteOutcome {
    match outcome {
        WriteOutcome::Refused(_) | WriteOutcome::Differs(_) if conns.is_of_the_last_release(token) => {
            outcome.of_attempt(matches!(op, Op::Ledger { .. }))
        }
        _ => outcome,
    }
}

/// Caps the time for which a query blocks, so that it does not occupy its quota for long after its
/// program has disconnected.
fn shorten_wait(op: &mut Op) {
    if let Op::Query(query) = op
        && let Query::Stream { wait_ms, .. } = Arc::make_mut(query)
    {
        *wait_ms = MAX_WAIT_MS.min(*wait_ms);
    }
}

/// Whether an operation satisfies the limits that the coordinator assumes.
fn is_well_formed(op: &Op) -> bool {
    match op {
        Op::Transaction { transfers, .. } => (1..=Transfer::MAX_PER_TRANSACTION).contains(&transfers.len()),
        Op::Keyed { owner, key, request, .. } => {
            (1..=MAX_KEY_BYTES).contains(&key.len()) && is_well_formed_request(*owner, request)
        }
        // The decoder has checked the request.
        Op::Ledger { .. } => true,
        Op::Query(query) => query.is_valid(),
        Op::History(_, count) => *count <= MAX_HISTORY,
        _ => true,
    }
}

/// Only a payment or a post may name the owner of its key, and a post of several transfers must.
fn is_well_formed_request(owner: Option<AccountId>, request: &NumberedRequest) -> bool {
    match (owner, request) {
        (Some(owner), NumberedRequest::Transfer(_) | NumberedRequest::Transfers(_)) => {
            grammar::check_numbered(owner, request.transfers(), false).is_ok()
        }
        (Some(owner), NumberedRequest::Post(all)) => grammar::check_numbered(owner, all, true).is_ok(),
        (Some(_), _) => false,
        (None, NumberedRequest::Post(all)) => all.len() == 1,
        (None, NumberedRequest::Hold { ttl, .. }) => (1..=MAX_RESERVATION_SECONDS * 1000).contains(&ttl.0),
        (None, _) => request.has_valid_size(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::Ttl;

    /// A program that is not the library could send anything, and the coordinator would panic.
    #[test]
    fn operations_without_a_sound_form_are_told_apart() {
        let transfers =
            |count: usize| vec![Transfer { from: AccountId(1), to: AccountId(2), amount: 1 }; count];
        let transaction = |count| Op::Transaction { id: None, transfers: transfers(count).into() };
        let keyed = |bytes: usize, request| Op::keyed(&vec![b'k'; bytes], request);
        let pay = |count| NumberedRequest::pay(transfers(count).into());
        let hold = |ms| NumberedRequest::Hold { transfer: transfers(1)[0], ttl: Ttl(ms) };
        let void = NumberedRequest::Void(AccountId(1));
        for op in [transaction(1), transaction(1000), keyed(128, pay(1000)), keyed(1, hold(5))] {
            assert!(is_well_formed(&op), "{op:?}");
        }
        for op in [
            transaction(0),
            transaction(1001),
            keyed(0, pay(1)),
            keyed(129, pay(1)),
            keyed(1, pay(0)),
            keyed(1, pay(1001)),
            Op::Keyed {
                owner: Some(AccountId(1)),
                key: b"k"[..].into(),
                request: void.clone(),
                keeps_key: false,
            },
            keyed(0, void),
            keyed(1, NumberedRequest::Post(transfers(2).into())),
            keyed(1, hold(0)),
            keyed(1, hold(u64::MAX)),
            Op::History(AccountId(1), MAX_HISTORY + 1),
        ] {
            assert!(!is_well_formed(&op), "{op:?}");
        }
    }
}
