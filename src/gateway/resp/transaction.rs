//! Collects the transfers between `MULTI` and `EXEC`, which take effect together or not at all.
//!
//! Libraries send `MULTI`, the requests and `EXEC` together, and expect the replies of Redis:
//! `QUEUED` for each transfer, then one array with the results. Any request other than a transfer
//! is refused instead of being queued, and `EXEC` then does nothing and returns `EXECABORT`. This
//! includes `BALANCE`, which would have to be read at the exact time at which the transfers take
//! effect.

use crate::base::types::{KeyText, Transfer, TxnId};
use crate::gateway::failure::{Code, Failure};
use crate::gateway::resp::codec::Reply;
use crate::gateway::resp::command::Command;
use crate::ledger::grammar;
use crate::ledger::grammar::numbered::Numbered;

const NOT_QUEUED: &str =
    "this request cannot stand between MULTI and EXEC; TRANSACT makes several transfers together";
const ONLY_TRANSFER: &str =
    "only TRANSFER can stand between MULTI and EXEC; send this request before or after them";
const ONE_KEY: &str =
    "the ID or KEY of the first transfer stands for the whole transaction; leave it out here";

/// The action that the gateway takes for a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Execute the request on its own, because it is not part of a transaction.
    Single,
    Answer(Result<Reply, Failure>),
    /// Execute these transfers as one transaction.
    Transaction {
        id: Option<TxnId>,
        key: Option<KeyText>,
        transfers: Vec<Transfer>,
    },
}

/// The state of `MULTI` on one connection.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Transaction {
    /// `None` outside of a transaction.
    queue: Option<Queue>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Queue {
    transfers: Vec<Transfer>,
    /// The id or the idempotency key of the first transfer, which identifies the whole transaction.
    id: Option<TxnId>,
    key: Option<KeyText>,
    /// Whether a request was refused, so that `EXEC` will do nothing.
    is_spoilt: bool,
}

fn refuse(code: Code, message: &str) -> Step {
    Step::Answer(Err(Failure::new(code, message)))
}

/// Returns the failure for a request that is not allowed after `MULTI`. The message has a hint,
/// because a library may send `MULTI` without the user's knowledge.
fn misplaced(why: &str) -> Failure {
    Failure::new(
        Code::Err,
        format_args!("{why}; for a plain pipeline in redis-py, use pipeline(transaction=False)"),
    )
}

/// Answers an `EXEC` or `DISCARD` whose transaction did not begin on this connection.
///
/// A library may have reconnected in the middle of the transaction, and resent the remaining
/// requests. An earlier `EXEC` may then have arrived, or some transfers may have been executed on
/// their own, so the reply must not claim that nothing was done.
fn stray(name: &str) -> Step {
    refuse(
        Code::Unknown,
        &format!(
            "{name} without MULTI; if the connection broke after MULTI, all or some of the transfers may have taken \
         effect: look at HISTORY before you send them again, and then keep their KEY or ID"
        ),
    )
}

impl Transaction {
    /// Decides how to handle a request. `request` is an error if it was malformed.
    pub(crate) fn step(&mut self, request: &Result<Command, Failure>) -> Step {
        let Some(queue) = &mut self.queue else {
            return match request {
                Ok(Command::Multi) => {
                    self.queue = Some(Queue::default());
                    Step::Answer(Ok(Reply::OK))
                }
                Ok(Command::Exec) => stray("EXEC"),
                Ok(Command::Discard) => stray("DISCARD"),
                _ => Step::Single,
            };
        };
        match request {
            Ok(Command::Quit) => Step::Single,
            Ok(Command::Reset) => {
                self.queue = None;
                Step::Single
            }
            // Redis continues the transaction after this error.
            Ok(Command::Multi) => refuse(Code::Err, "MULTI calls can not be nested"),
            Ok(Command::Discard) => {
                self.queue = None;
                Step::Answer(Ok(Reply::OK))
            }
            Ok(Command::Exec) => self.queue.take().map_or(Step::Single, Queue::finish),
            Ok(Command::Numbered(Numbered::Transfer { transfer, id, key })) => {
                Step::Answer(queue.add(*transfer, *id, key))
            }
            Ok(Command::Ledger(command)) if !matches!(command, grammar::Command::Read(_)) => {
                Step::Answer(queue.spoil(misplaced(NOT_QUEUED)))
            }
            Ok(_) => Step::Answer(queue.spoil(misplaced(ONLY_TRANSFER))),
            Err(failure) => Step::Answer(queue.spoil(failure.clone())),
        }
    }
}

impl Queue {
    fn add(
        &mut self,
        transfer: Transfer,
        id: Option<TxnId>,
        key: &Option<KeyText>,
    ) -> Result<Reply, Failure> {
        if (id.is_some() || key.is_some()) && !self.transfers.is_empty() {
            return self.spoil(misplaced(ONE_KEY));
        }
        if self.transfers.len() == Transfer::MAX_PER_TRANSACTION {
            return self.spoil(Failure::new(
                Code::Err,
                format_args!("a transaction has at most {} transfers", Transfer::MAX_PER_TRANSACTION),
            ));
        }
        if self.transfers.is_empty() {
            self.id = id;
            self.key = key.clone();
        }
        self.transfers.push(transfer);
        Ok(Reply::Simple("QUEUED".into()))
    }

    /// Marks the transaction as failed, and returns `failure` as the reply to the current request.
    fn spoil(&mut self, failure: Failure) -> Result<Reply, Failure> {
        self.is_spoilt = true;
        Err(failure)
    }

    fn finish(self) -> Step {
        let Queue { transfers, id, key, is_spoilt } = self;
        match is_spoilt {
            true => {
                refuse(Code::ExecAbort, "Transaction discarded because of previous errors; nothing was done")
            }
            false if transfers.is_empty() => Step::Answer(Ok(Reply::Array(Vec::new()))),
            false => Step::Transaction { id, key, transfers },
        }
    }
}
