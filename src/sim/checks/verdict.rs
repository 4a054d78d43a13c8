//! Builds the *transcript* of a run, which is every operation of the clients with its answer, and
//! passes it to [`crate::sim::serializability`]. That checker knows nothing of logs and servers.

use std::collections::HashMap;

use crate::bank::command::Intent;
use crate::base::config::Topology;
use crate::base::types::{AccountId, KeyText, Reason, TxnId};
use crate::ledger::Request;
use crate::sim::checks::reservations::Reservations;
use crate::sim::serializability::ledger::{self, Question, Read, Transcript, Write};
use crate::sim::serializability::{self, Call, Failure, Operation, Reply};
use crate::sim::world::World;
use crate::sim::world::clients::{Asked, WithKey};
use crate::two_phase::{Op, Outcome};

/// The number of steps that the search for a serial order may take in one run. Nearly all runs need
/// far fewer.
const BUDGET: u64 = 200_000_000;

/// Returns the reply for an abort. The search assumes that every account exists from the beginning,
/// although the bank may have added it later. `UnknownAccount` therefore becomes `NoQuorum`, which
/// claims only that nothing happened.
fn aborted(reason: Reason) -> Reply {
    Reply::Aborted(if reason == Reason::UnknownAccount { Reason::NoQuorum } else { reason })
}

/// Returns an operation as its client saw it, or `None` for requests that are not operations on the
/// bank.
fn operation(client: u32, asked: &Asked, reservations: &Reservations) -> Option<Operation> {
    let call = match &asked.op {
        Op::Transfer(transfer) => Call::Transfer(*transfer),
        Op::Transaction { id: None, transfers } => Call::Transaction(transfers[..].into()),
        Op::Read(account, _) => Call::Read(*account),
        // A refused request with an idempotency key is an operation of its own. `joint_operation`
        // handles the other requests with keys.
        Op::Keyed { key, transfers, intent, .. } if asked.was_refused() => {
            reservations.call(key, transfers, *intent)?
        }
        // `joint_operation` handles the transactions with client-chosen ids or with keys.
        Op::WithClientId { .. } | Op::Transaction { .. } | Op::Keyed { .. } => {
            return None;
        }
        Op::Ledger { .. } | Op::Account(_) | Op::Query(_) => return None,
        Op::Open
        | Op::Lookup(_)
        | Op::Statement(..)
        | Op::Confirm { .. }
        | Op::Sequence { .. }
        | Op::Settle => return None,
    };
    let reply = match asked.outcomes.last() {
        Some(Outcome::Committed) => Some(Reply::Committed),
        Some(Outcome::Aborted(reason)) => Some(aborted(*reason)),
        Some(Outcome::Unsupported | Outcome::KeysFull | Outcome::NotReserved) => {
            Some(Reply::Aborted(Reason::NoQuorum))
        }
        Some(Outcome::Balance(balance) | Outcome::FullBalance { balance, .. }) => {
            Some(Reply::Balance(*balance))
        }
        _ => None,
    };
    Some(Operation { client, call, invoked: asked.invoked, replied: asked.answered.zip(reply) })
}

/// The client-chosen id or the idempotency key that makes several requests one operation.
#[derive(PartialEq, Eq, Hash)]
enum Joint {
    Id(TxnId),
    Key(AccountId, KeyText, Intent),
}

/// Returns the id or key of a request, with its call. Returns `None` if the request has neither, or
/// has a key and was refused.
fn joint_call(asked: &Asked, reservations: &Reservations) -> Option<(Joint, Call)> {
    match &asked.op {
        Op::WithClientId { id, transfer } => Some((Joint::Id(*id), Call::Transfer(*transfer))),
        Op::Transaction { id: Some(id), transfers } => {
            Some((Joint::Id(*id), Call::Transaction(transfers[..].into())))
        }
        op => {
            if asked.was_refused() {
                return None;
            }
            let WithKey { account, key, transfers, intent } = WithKey::of(op)?;
            Some((Joint::Key(account, key.clone(), intent), reservations.call(key, transfers, intent)?))
        }
    }
}

/// Combines all requests for one transaction with a client-chosen id or a key. However many clients
/// submitted it, and however often, it is one operation, which begins with the first request and
/// ends with the first final answer.
fn joint_operation(asked: &[(u32, &Asked)], call: Call, reservations: &Reservations) -> Option<Operation> {
    let (client, first) = asked.iter().min_by_key(|(_, asked)| asked.invoked)?;
    let told = |asked: &Asked| {
        let reply = match asked.outcomes.last()? {
            Outcome::Committed => Reply::Committed,
            Outcome::Aborted(reason) => aborted(*reason),
            Outcome::Closed | Outcome::SessionFull => Reply::Aborted(Reason::NoQuorum),
            _ => return None,
        };
        Some((asked.answered?, reply))
    };
    let replied = asked.iter().filter_map(|(_, asked)| told(asked)).min_by_key(|(at, _)| *at);
    let invoked = reservations.released_since(&first.op).unwrap_or(first.invoked).min(first.invoked);
    Some(Operation { client: *client, call, invoked, replied })
}

/// A call, and all requests for it under one id or key, each with its client.
type Requests<'a> = (Call, Vec<(u32, &'a Asked)>);

/// Returns a write to named accounts as its client saw it.
fn write(asked: &Asked) -> Option<Write> {
    let Op::Ledger { request, .. } = &asked.op else { return None };
    let reply = match asked.outcomes.last() {
        None | Some(Outcome::Unknown) => None,
        Some(Outcome::Stamped(stamp) | Outcome::Repeated(stamp)) => Some(ledger::Reply::Stamped(*stamp)),
        Some(Outcome::Declined(decline)) => Some(ledger::Reply::Declined(*decline)),
        Some(Outcome::Aborted(_) | Outcome::Unsupported) => Some(ledger::Reply::Aborted),
        Some(Outcome::Skipped) => Some(ledger::Reply::Unsent),
        Some(other) => panic!("T3: {other:?} is no answer to {request}"),
    };
    Some(Write { request: (**request).clone(), invoked: asked.invoked, replied: asked.answered.zip(reply) })
}

/// Returns a read of a named account, if the answer says something about the account.
fn read(asked: &Asked) -> Option<Read> {
    let Op::Account(account) = &asked.op else { return None };
    let info = match asked.outcomes.last()? {
        Outcome::Account(info) => Some((**info).clone()),
        Outcome::Aborted(Reason::UnknownAccount) => None,
        _ => return None,
    };
    Some(Read { account: account.clone(), invoked: asked.invoked, answered: asked.answered?, info })
}

/// Returns a query about the past, if it was answered.
fn question(asked: &Asked) -> Option<Question> {
    let (Op::Query(query), Outcome::Read(answer)) = (&asked.op, asked.outcomes.last()?) else { return None };
    Some(Question { query: (**query).clone(), invoked: asked.invoked, answer: (**answer).clone() })
}

impl World {
    /// Returns the operations of all coordinators, running or dead, each with its coordinator's
    /// number.
    pub(crate) fn all_asked(&self) -> impl Iterator<Item = (u32, &Asked)> {
        let living = self.clients.iter().flat_map(|(id, client)| client.asked.values().map(|a| (*id, a)));
        living.chain(self.departed.iter().map(|(id, asked)| (*id, asked)))
    }

    /// The request of named accounts that was submitted with this memo.
    pub(crate) fn submitted(&self, memo: &str) -> Option<Request> {
        self.all_asked().find_map(|(_, asked)| match &asked.op {
            Op::Ledger { request, .. } if request.memo == memo => Some((**request).clone()),
            _ => None,
        })
    }

    /// Returns the clients' operations on named accounts, with the shards' events and final
    /// accounts.
    pub(crate) fn ledger_transcript(&self) -> Transcript {
        Transcript {
            map: self.checker.map().clone(),
            writes: self.all_asked().filter_map(|(_, asked)| write(asked)).collect(),
            reads: self.all_asked().filter_map(|(_, asked)| read(asked)).collect(),
            questions: self.all_asked().filter_map(|(_, asked)| question(asked)).collect(),
            events: self.checker.events.clone(),
            accounts: self.checker.named_accounts(),
        }
    }

    /// Returns the operations of all clients on numbered accounts, in the order of invocation. The
    /// topology includes the extra accounts that stand for reservations.
    pub fn history(&self) -> (Topology, Vec<Operation>) {
        let asked: Vec<(u32, &Asked)> = self.all_asked().collect();
        let reservations = Reservations::of(self.options.topology, asked.iter().map(|(_, asked)| *asked));
        let mut joint: HashMap<(Joint, _), Requests<'_>> = HashMap::new();
        for (client, asked) in &asked {
            if let Some((id, call)) = joint_call(asked, &reservations)
                && let Some(name) = asked.name()
            {
                joint.entry((id, name)).or_insert_with(|| (call, Vec::new())).1.push((*client, asked));
            }
        }
        let mut all: Vec<Operation> =
            asked.iter().filter_map(|(id, asked)| operation(*id, asked, &reservations)).collect();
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
    pub(crate) fn judge(&self) -> bool {
        if let Err(broken) = self.ledger_transcript().check() {
            panic!("{broken}");
        }
        let (topology, history) = self.history();
        match serializability::check_within(BUDGET, &topology, &history) {
            Ok(_) => true,
            Err(Failure::Undecided(_)) => false,
            Err(Failure::Violation(violation)) => panic!("H1: not strictly serializable: {violation}"),
        }
    }
}
