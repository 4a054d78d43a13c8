//! Chooses the replies for outcomes and balances.

use crate::bank::command::Intent;
use crate::bank::numbered::statement::{End, Movement, Statement};
use crate::base::types::{AccountId, Reason, Time};
use crate::gateway::resp::{self, Reply};
use crate::gateway::server::Form;
use crate::ledger::Cause;
use crate::shard::Shard;
use crate::two_phase::{Coordinator, Op, Outcome};

/// The reply that reports this outcome.
pub(super) fn to_outcome(
    coordinator: &Coordinator,
    now: Time,
    op: &Op,
    form: Form,
    outcome: Outcome,
) -> Reply {
    match outcome {
        Outcome::Committed => match op {
            Op::Transaction { transfers, .. } | Op::Keyed { transfers, .. } if form == Form::Each => {
                Reply::Array(vec![Reply::OK; transfers.len()])
            }
            _ => Reply::OK,
        },
        // Its connection has closed.
        Outcome::Skipped => resp::outcome::overloaded(op.id()),
        Outcome::Sequence(_) => unreachable!("only programs send sequences"),
        Outcome::Stamped(stamp) | Outcome::Repeated(stamp) => resp::outcome::stamped(stamp),
        Outcome::Declined(decline) => match op {
            Op::Ledger { request, .. } => {
                resp::outcome::declined(decline.cause, request.account_at(decline.mention))
            }
            _ => unreachable!("only transactions of named accounts are declined"),
        },
        Outcome::Account(info) if form == Form::Each => resp::outcome::account(&info),
        Outcome::Account(info) => resp::outcome::named_balance(info.balance),
        Outcome::Aborted(Reason::UnknownAccount) if let Op::Account(account) = op => {
            resp::outcome::declined(Cause::UnknownAccount, account)
        }
        Outcome::NotReserved if op.intent().is_some_and(Intent::takes_key) => resp::outcome::cancelled(),
        Outcome::NotReserved => resp::outcome::not_reserved(),
        Outcome::KeysFull => resp::outcome::keys_full(),
        Outcome::Unsupported => resp::outcome::unsupported(),
        Outcome::Confirmed(_) | Outcome::Settled => Reply::OK,
        Outcome::FullBalance { balance, reserved } => {
            Reply::Array([balance, reserved].map(resp::outcome::balance).to_vec())
        }
        Outcome::Balance(balance) => resp::outcome::balance(balance),
        Outcome::Statement(Statement { movements, end: End::TimeUp }) if movements.is_empty() => {
            resp::outcome::history_timed_out()
        }
        Outcome::Statement(statement) => listed(&statement),
        Outcome::Aborted(Reason::IdReused) if op.intent() == Some(Intent::Cancel) => {
            resp::outcome::cancel_too_late()
        }
        Outcome::Aborted(Reason::IdReused) if is_pending(op) => resp::outcome::key_spent(),
        Outcome::Aborted(reason) => resp::outcome::refused(reason),
        Outcome::Unknown => {
            let trouble = coordinator.trouble(now, op);
            match op {
                Op::Ledger { .. } if !op.has_key() => resp::outcome::unknown_change(trouble),
                _ => resp::outcome::unknown(op.id(), op.has_key(), trouble),
            }
        }
        Outcome::NoAnswer | Outcome::Read(_) => resp::outcome::no_answer(),
        Outcome::Opened(session) => resp::outcome::opened(session),
        Outcome::SessionFull => resp::outcome::session_full(coordinator.max_client_seq()),
        Outcome::Closed => resp::outcome::closed(),
        Outcome::Forgotten => resp::outcome::forgotten(),
        // Some libraries turn every simple string into `true`.
        Outcome::Found(found) => Reply::Bulk(found.to_string().into_bytes()),
    }
}

fn is_pending(op: &Op) -> bool {
    op.intent().is_some_and(|intent| !matches!(intent, Intent::Pay | Intent::Cancel))
}

/// Each transfer has its amount, which is positive for a credit and negative for a debit, the other
/// account, its key or id, and the balance afterwards. Null at the end stands for older transfers
/// that could not be read.
fn listed(statement: &Statement) -> Reply {
    let line = |movement: &Movement| {
        let name = movement.key.clone().unwrap_or_else(|| movement.id.to_string().into_bytes());
        let other = Reply::Integer(movement.other.0 as i64);
        let balance = resp::outcome::balance(movement.balance);
        Reply::Array(vec![Reply::Integer(movement.amount), other, Reply::Bulk(name), balance])
    };
    let older = statement.ends_early().then_some(Reply::Null);
    Reply::Array(statement.movements.iter().map(line).chain(older).collect())
}

/// The balance that this server has applied.
pub(super) fn local_balance(account: AccountId, shard: &Shard) -> Reply {
    if shard.is_silent() {
        return resp::outcome::disputed();
    }
    match shard.bank().balance(account) {
        Some(balance) => resp::outcome::balance(balance),
        None if account.0 > shard.bank().total_accounts() => resp::outcome::refused(Reason::UnknownAccount),
        None => match shard.topology().placement().home_of(account) {
            None => resp::outcome::refused(Reason::UnknownAccount),
            Some(other) => Reply::Error(format!(
                "ERR account {account} is not on this server but on those of cluster C{}; ask one of them, or leave LOCAL out",
                other.0
            )),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::admin::command::tests::disputed;

    #[test]
    fn a_history_that_runs_out_of_time_says_so() {
        let (topology, now) = (*disputed().topology(), Time::default());
        let coordinator = Coordinator::hosted(topology, Default::default(), now);
        let outcome = Outcome::Statement(Statement { movements: Vec::new(), end: End::TimeUp });
        let reply = to_outcome(&coordinator, now, &Op::Statement(AccountId(1), 10), Form::One, outcome);
        let Reply::Error(text) = reply else { panic!("{reply:?}") };
        assert!(text.starts_with("BUSY the time for reading the log ran out"), "{text}");
    }

    /// All other reads wait until a majority has settled whose state is right (P4).
    #[test]
    fn a_disputed_server_tells_no_balance_of_its_own() {
        let Reply::Error(text) = local_balance(AccountId(1), &disputed()) else { panic!("it tells") };
        assert!(text.starts_with("BUSY other servers have another state"), "{text}");
    }
}
