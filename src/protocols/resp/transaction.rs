//! Collects the transfers of numbered accounts between `MULTI` and `EXEC`, which take effect
//! together or not at all.
//!
//! Libraries send `MULTI`, the requests and `EXEC` together, and expect the replies of Redis:
//! `QUEUED` for each transfer, then one array with the results. `DISCARD`, `RESET` and `QUIT` drop
//! the transaction, and a second `MULTI` only gets an error. Any other request is refused instead
//! of being queued, even a transfer of named accounts, and `EXEC` then does nothing and returns
//! `EXECABORT`. This includes `BALANCE`, which would have to be read at the exact time at which the
//! transfers take effect.

use crate::base::types::{KeyText, Transfer, TxnId};
use crate::calls::failure::{Code, Failure};
use crate::ledger::grammar;
use crate::ledger::grammar::numbered::Numbered;
use crate::protocols::resp::codec::Reply;
use crate::protocols::resp::command::Command;

const NOT_QUEUED: &str =
    "this request is not allowed between MULTI and EXEC; TRANSACT makes several transfers together";
const ONLY_TRANSFER: &str =
    "only TRANSFER is allowed between MULTI and EXEC; send this request before or after them";
const ONE_KEY: &str =
    "the ID or KEY of the first transfer stands for the whole transaction; leave it out here";

/// The action that the gateway takes for a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MultiStep {
    /// Handle the request on its own: no `MULTI` is open, or the request is `QUIT` or `RESET`.
    Single,
    Answer(Result<Reply, Failure>),
    /// Execute these transfers as one transaction.
    Transaction {
        id: Option<TxnId>,
        key: Option<KeyText>,
        keeps_key: bool,
        transfers: Vec<Transfer>,
    },
}

/// The state of `MULTI` on one connection.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct MultiState {
    /// `None` outside of a transaction.
    queue: Option<MultiQueue>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct MultiQueue {
    transfers: Vec<Transfer>,
    /// The id or the idempotency key of the first transfer, which identifies the whole transaction.
    id: Option<TxnId>,
    key: Option<KeyText>,
    keeps_key: bool,
    /// Whether a request was refused, so that `EXEC` will do nothing.
    has_failed: bool,
}

fn refuse(code: Code, message: &str) -> MultiStep {
    MultiStep::Answer(Err(Failure::new(code, message)))
}

/// Returns the failure for a request that is not allowed after `MULTI`. The message has a hint,
/// because a library may send `MULTI` without the user's knowledge.
fn not_allowed_in_multi(why: &str) -> Failure {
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
fn without_multi(name: &str) -> MultiStep {
    refuse(
        Code::Unknown,
        &format!(
            "{name} without MULTI; if the connection broke after MULTI, all or some of the transfers may have taken \
         effect: look at HISTORY before you send them again, and then keep their KEY or ID"
        ),
    )
}

impl MultiState {
    /// Decides how to handle a request. `request` is an error if it was malformed.
    pub(crate) fn step(&mut self, request: &Result<Command, Failure>) -> MultiStep {
        let Some(queue) = &mut self.queue else {
            return match request {
                Ok(Command::Multi) => {
                    self.queue = Some(MultiQueue::default());
                    MultiStep::Answer(Ok(Reply::OK))
                }
                Ok(Command::Exec) => without_multi("EXEC"),
                Ok(Command::Discard) => without_multi("DISCARD"),
                _ => MultiStep::Single,
            };
        };
        match request {
            Ok(Command::Quit) => MultiStep::Single,
            Ok(Command::Reset) => {
                self.queue = None;
                MultiStep::Single
            }
            // Redis continues the transaction after this error.
            Ok(Command::Multi) => refuse(Code::Err, "MULTI calls can not be nested"),
            Ok(Command::Discard) => {
                self.queue = None;
                MultiStep::Answer(Ok(Reply::OK))
            }
            Ok(Command::Exec) => self.queue.take().map_or(MultiStep::Single, MultiQueue::finish),
            Ok(Command::Numbered(Numbered::Transfer { transfer, id, key })) => {
                MultiStep::Answer(queue.add(*transfer, *id, key))
            }
            Ok(Command::Numbered(Numbered::KeepingKey(request)))
                if let Numbered::Transfer { transfer, id, key } = &**request =>
            {
                queue.keeps_key = true;
                MultiStep::Answer(queue.add(*transfer, *id, key))
            }
            Ok(Command::Ledger(command)) if !matches!(command, grammar::Command::Read(_)) => {
                MultiStep::Answer(queue.fail(not_allowed_in_multi(NOT_QUEUED)))
            }
            Ok(_) => MultiStep::Answer(queue.fail(not_allowed_in_multi(ONLY_TRANSFER))),
            Err(failure) => MultiStep::Answer(queue.fail(failure.clone())),
        }
    }
}

impl MultiQueue {
    fn add(
        &mut self,
        transfer: Transfer,
        id: Option<TxnId>,
        key: &Option<KeyText>,
    ) -> Result<Reply, Failure> {
        if (id.is_some() || key.is_some()) && !self.transfers.is_empty() {
            return self.fail(not_allowed_in_multi(ONE_KEY));
        }
        if self.transfers.len() == Transfer::MAX_PER_TRANSACTION {
            return self.fail(Failure::new(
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
    fn fail(&mut self, failure: Failure) -> Result<Reply, Failure> {
        self.has_failed = true;
        Err(failure)
    }

    fn finish(self) -> MultiStep {
        let MultiQueue { transfers, id, key, keeps_key, has_failed } = self;
        match has_failed {
            true => {
                refuse(Code::ExecAbort, "Transaction discarded because of previous errors; nothing was done")
            }
            false if transfers.is_empty() => MultiStep::Answer(Ok(Reply::Array(Vec::new()))),
            false => MultiStep::Transaction { id, key, keeps_key, transfers },
        }
    }
}
