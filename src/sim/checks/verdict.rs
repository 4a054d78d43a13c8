//! Builds the *transcript* of a run, which is every operation of the clients with its answer, and
//! passes it to [`crate::sim::serializability`]. That checker knows nothing of logs and servers.

use std::collections::HashMap;

use crate::bank::command::Intent;
use crate::base::config::Topology;
use crate::base::types::{AccountId, KeyText, Reason, TxnId};
use crate::coordinator::{Op, Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::ledger::{Cause, Request};
use crate::sim::checks::reservations::ReservationAccounts;
use crate::sim::serializability::ledger::{self, AnsweredQuery, AnsweredRead, ReadAnswer, Transcript, Write};
use crate::sim::serializability::{self, Call, Failure, Operation, Reply};
use crate::sim::world::World;
use crate::sim::world::clients::{SubmittedOp, WithKey};

/// The number of steps that the search for a serial order may take in one run. Nearly all runs need
/// far fewer.
const BUDGET: u64 = 200_000_000;

/// Returns the reply for an abort. The search assumes that every account exists from the beginning,
/// although the bank may have added it later. `UnknownAccount` therefore becomes `NoQuorum`, which
/// claims only that nothing happened.
fn aborted(reason: Reason) -> Reply {
    Reply::Aborted(if reason == Reason::UnknownAccount { Reason::NoQuorum } else { reason })
}

/// Returns a request of numbered accounts as an operation of its own. Returns `None` if
/// [`joint_operation`] combines it with its retries, or if the search does not check its kind.
fn operation(
    client: u32,
    submitted: &SubmittedOp,
    all: &[(u32, &SubmittedOp)],
    reservations: &ReservationAccounts,
) -> Option<Operation> {
    let call = match &submitted.op {
        Op::Transfer(transfer) => Call::Transfer(*transfer),
        Op::Transaction { id: None, transfers } => Call::Transaction(transfers[..].into()),
        Op::Read(account, _) => Call::Read(*account),
        // A refused request with an idempotency key is an operation of its own. `joint_operation`
        // handles the other requests with keys.
        op if submitted.was_refused() => reservations.call(WithKey::of(op)?)?,
        // `joint_operation` handles the transactions with client-chosen ids or with keys.
        Op::WithClientId { .. } | Op::Transaction { .. } | Op::Keyed { .. } => {
            return None;
        }
        Op::Ledger { .. } | Op::Account(_) | Op::NamedBalance(_) | Op::Query(_) => return None,
        Op::Open
        | Op::Lookup(_)
        | Op::History(..)
        | Op::Confirm { .. }
        | Op::Sequence { .. }
        | Op::AwaitIdle => return None,
    };
    let mut invoked = submitted.invoked;
    let reply = match submitted.outcomes.last() {
        Some(Outcome::Write(WriteOutcome::Committed)) => Some(Reply::Committed),
        // L15: any attempt of the request may have met the cause.
        Some(Outcome::Write(WriteOutcome::Refused(decline))) => {
            let attempts = all.iter().filter(|(_, other)| other.op == submitted.op);
            invoked = attempts.fold(invoked, |first, (_, other)| first.min(other.invoked));
            let is_insufficient = decline.cause == Cause::Insufficient;
            Some(Reply::Aborted(if is_insufficient { Reason::InsufficientBalance } else { Reason::NoQuorum }))
        }
        Some(outcome) if let Some(reason) = outcome.reason() => Some(aborted(reason)),
        Some(Outcome::Write(WriteOutcome::KeysFull | WriteOutcome::NotReserved)) => {
            Some(Reply::Aborted(Reason::NoQuorum))
        }
        Some(Outcome::Read(ReadOutcome::Balance(balance) | ReadOutcome::FullBalance { balance, .. })) => {
            Some(Reply::Balance(*balance))
        }
        _ => None,
    };
    Some(Operation { client, call, invoked, replied: submitted.answered.zip(reply) })
}

/// The client-chosen id or the idempotency key that makes several requests one operation.
#[derive(PartialEq, Eq, Hash)]
enum OperationKey {
    Id(TxnId),
    Key(AccountId, KeyText, Intent),
}

/// Returns the id or key of a request, with its call. Returns `None` if the request has neither, or
/// if it has a key and was refused or moves no money.
fn joint_call(submitted: &SubmittedOp, reservations: &ReservationAccounts) -> Option<(OperationKey, Call)> {
    match &submitted.op {
        Op::WithClientId { id, transfer } => Some((OperationKey::Id(*id), Call::Transfer(*transfer))),
        Op::Transaction { id: Some(id), transfers } => {
            Some((OperationKey::Id(*id), Call::Transaction(transfers[..].into())))
        }
        op => {
            if submitted.was_refused() {
                return None;
            }
            let keyed @ WithKey { account, key, intent, .. } = WithKey::of(op)?;
            Some((OperationKey::Key(account, key.clone(), intent), reservations.call(keyed)?))
        }
    }
}

/// Combines all requests for one transaction with a client-chosen id or a key. However many clients
/// submitted it, and however often, it is one operation, which begins with the first request and
/// ends with the first final answer.
fn joint_operation(
    submitted: &[(u32, &SubmittedOp)],
    call: Call,
    reservations: &ReservationAccounts,
) -> Option<Operation> {
    let (client, first) = submitted.iter().min_by_key(|(_, submitted)| submitted.invoked)?;
    let final_reply = |submitted: &SubmittedOp| {
        let reply = match submitted.outcomes.last()? {
            Outcome::Write(WriteOutcome::Committed) => Reply::Committed,
            Outcome::Write(WriteOutcome::Aborted(reason)) => aborted(*reason),
            Outcome::Write(WriteOutcome::Closed | WriteOutcome::SessionFull) => {
                Reply::Aborted(Reason::NoQuorum)
            }
            _ => return None,
        };
        Some((submitted.answered?, reply))
    };
    let replied =
        submitted.iter().filter_map(|(_, submitted)| final_reply(submitted)).min_by_key(|(at, _)| *at);
    let invoked = reservations.released_since(&first.op).unwrap_or(first.invoked).min(first.invoked);
    Some(Operation { client: *client, call, invoked, replied })
}

/// A call, and all requests for it under one id or key, each with its client.
type Requests<'a> = (Call, Vec<(u32, &'a SubmittedOp)>);

/// Returns a write to named accounts as its client saw it.
fn named_write(submitted: &SubmittedOp) -> Option<Write> {
    let Op::Ledger { request, .. } = &submitted.op else { return None };
    let request = request.decode();
    let reply = match submitted.outcomes.last() {
        None | Some(Outcome::Write(WriteOutcome::Unknown)) => None,
        Some(Outcome::Write(WriteOutcome::Stamped(stamp))) => Some(ledger::WriteReply::Executed(*stamp)),
        Some(Outcome::Write(WriteOutcome::Repeated(stamp))) => Some(ledger::WriteReply::Stamped(*stamp)),
        Some(Outcome::Write(WriteOutcome::Declined(decline))) => Some(ledger::WriteReply::Declined(*decline)),
        Some(Outcome::Write(WriteOutcome::Refused(decline))) => Some(ledger::WriteReply::Refused(*decline)),
        Some(Outcome::Write(WriteOutcome::Differs(difference))) => {
            Some(ledger::WriteReply::Differs(*difference))
        }
        Some(Outcome::Write(WriteOutcome::Aborted(_))) => Some(ledger::WriteReply::Aborted),
        Some(Outcome::Write(WriteOutcome::Skipped | WriteOutcome::TimeInDoubt)) => {
            Some(ledger::WriteReply::Unsent)
        }
        Some(other) => panic!("T3: {other:?} is no answer to {request}"),
    };
    Some(Write { request, invoked: submitted.invoked, replied: submitted.answered.zip(reply) })
}

/// Returns a read of a named account, if the answer says something about the account.
fn named_read(submitted: &SubmittedOp) -> Option<AnsweredRead> {
    let (Op::Account(account) | Op::NamedBalance(account)) = &submitted.op else { return None };
    let info = match submitted.outcomes.last()? {
        Outcome::Read(ReadOutcome::Account(info)) => ReadAnswer::Account((**info).clone()),
        Outcome::Read(ReadOutcome::NamedBalance(balance)) => ReadAnswer::Balance((*balance).into()),
        Outcome::Unserved(Unserved::Refused(Reason::UnknownAccount)) => ReadAnswer::NoAccount,
        _ => return None,
    };
    Some(AnsweredRead {
        account: account.clone(),
        invoked: submitted.invoked,
        answered: submitted.answered?,
        info,
    })
}

/// Returns a query about the past, if it was answered.
fn answered_query(submitted: &SubmittedOp) -> Option<AnsweredQuery> {
    let (Op::Query(query), Outcome::Read(ReadOutcome::Query(answer))) =
        (&submitted.op, submitted.outcomes.last()?)
    else {
        return None;
    };
    Some(AnsweredQuery {
        query: (**query).clone(),
        invoked: submitted.invoked,
        answered: submitted.answered?,
        answer: (**answer).clone(),
    })
}

impl World {
    /// Returns the operations of all coordinators, running or dead, and of the clients of gateways,
    /// each with its client's number.
    pub(crate) fn all_submissions(&self) -> impl Iterator<Item = (u32, &SubmittedOp)> {
        let living =
            self.clients.iter().flat_map(|(id, client)| client.submissions.values().map(|a| (*id, a)));
        living.chain(self.departed.iter().map(|(id, submitted)| (*id, submitted)))
    }

    /// The request of named accounts that was submitted with this memo.
    pub(crate) fn request_with_memo(&self, memo: &str) -> Option<Request> {
        self.all_submissions().find_map(|(_, submitted)| match &submitted.op {
            Op::Ledger { request, .. } if request.entry().memo == memo.as_bytes() => Some(request.decode()),
            _ => None,
        })
    }

    /// Returns the clients' operations on named accounts, with the shards' events and final
    /// accounts.
    pub(crate) fn ledger_transcript(&self) -> Transcript {
        Transcript {
            map: self.checker.map().clone(),
            writes: self.all_submissions().filter_map(|(_, submitted)| named_write(submitted)).collect(),
            reads: self.all_submissions().filter_map(|(_, submitted)| named_read(submitted)).collect(),
            queries: self.all_submissions().filter_map(|(_, submitted)| answered_query(submitted)).collect(),
            events: self.checker.events.clone(),
            accounts: self.checker.named_accounts(),
            has_good_clocks: self.checker.has_good_clocks(),
        }
    }

    /// Returns the operations of all clients on numbered accounts, in the order of invocation. The
    /// topology includes the extra accounts that stand for reservations.
    pub fn history(&self) -> (Topology, Vec<Operation>) {
        let submitted: Vec<(u32, &SubmittedOp)> = self.all_submissions().collect();
        let reservations =
            ReservationAccounts::of(self.options.topology, submitted.iter().map(|(_, submitted)| *submitted));
        let mut joint: HashMap<(OperationKey, _), Requests<'_>> = HashMap::new();
        for (client, submitted) in &submitted {
            if let Some((id, call)) = joint_call(submitted, &reservations)
                && let Some(fingerprint) = submitted.fingerprint()
            {
                joint
                    .entry((id, fingerprint))
                    .or_insert_with(|| (call, Vec::new()))
                    .1
                    .push((*client, submitted));
            }
        }
        let mut all: Vec<Operation> =
            submitted.iter().filter_map(|(id, one)| operation(*id, one, &submitted, &reservations)).collect();
        all.extend(joint.into_values().filter_map(|(call, all)| joint_operation(&all, call, &reservations)));
        // Logical time 0 is reserved for the transfers that empty the extra accounts.
        for operation in &mut all {
            operation.invoked += 1;
            if let Some((at, _)) = &mut operation.replied {
                *at += 1;
            }
        }
        all.extend(reservations.operations());
        all.sort_by_key(|o| o.invoked);
        (reservations.topology(), all)
    }

    /// Checks the transcripts of named and of numbered accounts. Panics if no serial order explains
    /// them. Returns false if the search ran out of its budget.
    pub(crate) fn check_transcripts(&self) -> bool {
        if let Err(broken) = self.ledger_transcript().check() {
            panic!("{broken}");
        }
        self.check_numbered_transcript()
    }

    /// Like [`World::check_transcripts`], for numbered accounts alone. The other check needs a
    /// unique memo on each request.
    pub(crate) fn check_numbered_transcript(&self) -> bool {
        for (_, SubmittedOp { op, outcomes, .. }) in self.all_submissions() {
            if let (Some(keyed), Some(Outcome::Write(WriteOutcome::Refused(_)))) =
                (WithKey::of(op), outcomes.last())
            {
                assert!(!self.checker.has_ever_paid(keyed), "L15: {op:?} was finally refused, but has paid");
            }
        }

        let (topology, history) = self.history();
        match serializability::check_within(BUDGET, &topology, &history) {
            Ok(_) => true,
            Err(Failure::Inconclusive(_)) => false,
            Err(Failure::Violation(violation)) => panic!("H1: not strictly serializable: {violation}"),
        }
    }
}
