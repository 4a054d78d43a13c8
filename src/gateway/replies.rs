//! Encodes results as RESP replies.

use crate::base::config::AccountMap;
use crate::base::types::{AccountId, Reason};
use crate::calls::ReadOutcome;
use crate::calls::failure::{Code, Failure};
use crate::calls::results::{Success, WriteResult};
use crate::calls::statement::{End, Movement, Statement};
use crate::coordinator::Op;
use crate::gateway::{ReplyShape, own_failures};
use crate::protocols::resp::Reply;
use crate::shard::Shard;

/// Returns the reply for a successful operation.
#[inline]
pub(super) fn of_success(op: &Op, form: ReplyShape, success: Success) -> Result<Reply, Failure> {
    match success {
        Success::Write(WriteResult::Committed) if form == ReplyShape::Array => {
            Ok(Reply::Array(vec![Reply::OK; op.transfers().len()]))
        }
        Success::Write(WriteResult::Committed) => Ok(Reply::OK),
        Success::Write(WriteResult::Stamped { stamp, .. }) => Ok(bulk(stamp.to_text())),
        Success::Read(fetched) => of_read(form, fetched),
        Success::Opened(session) => Ok(bulk(session.to_string())),
    }
}

fn of_read(form: ReplyShape, fetched: ReadOutcome) -> Result<Reply, Failure> {
    Ok(match fetched {
        ReadOutcome::Account(info) if form == ReplyShape::Array => {
            let texts = info.fields().flat_map(|(name, value)| [name.into(), value]);
            Reply::Array(texts.map(bulk).collect())
        }
        // The balance of the account `world` may be too large for a RESP integer.
        ReadOutcome::Account(info) => {
            i64::try_from(info.balance).map_or_else(|_| bulk(info.balance.to_string()), Reply::Integer)
        }
        ReadOutcome::NamedBalance(balance) => Reply::Integer(balance),
        ReadOutcome::Balance(balance) => money(balance),
        ReadOutcome::FullBalance { balance, reserved } => Reply::Array(vec![money(balance), money(reserved)]),
        ReadOutcome::History(Statement { movements, end: End::TimeUp }) if movements.is_empty() => {
            return Err(own_failures::history_timed_out());
        }
        ReadOutcome::History(statement) => statement_reply(&statement),
        // A bulk string, because some libraries turn every simple string into `true`.
        ReadOutcome::Found(found) => bulk(found.to_string()),
        ReadOutcome::Query(_) => unreachable!("a read of the past encodes its own answers"),
    })
}

fn bulk(text: String) -> Reply {
    Reply::Bulk(text.into_bytes())
}

/// Encodes an amount of a numbered account. All the money of a bank fits into an `i64`.
fn money(units: u64) -> Reply {
    Reply::Integer(i64::try_from(units).unwrap_or(i64::MAX))
}

/// Encodes a statement. Each transfer is an array of its amount (positive for a credit, negative
/// for a debit), the other account, its idempotency key or id, and the balance afterwards. A final
/// null means that older transfers could not be read.
fn statement_reply(statement: &Statement) -> Reply {
    let line = |movement: &Movement| {
        let name = movement.key.clone().unwrap_or_else(|| movement.id.to_string().into_bytes());
        let other = Reply::Integer(movement.other.0 as i64);
        let balance = money(movement.balance);
        Reply::Array(vec![Reply::Integer(movement.amount), other, Reply::Bulk(name), balance])
    };
    let older = statement.ends_early().then_some(Reply::Null);
    Reply::Array(statement.movements.iter().map(line).chain(older).collect())
}

/// Returns the balance in this server's applied state, without asking the leader.
pub(super) fn local_balance(account: AccountId, shard: &Shard, map: &AccountMap) -> Result<Reply, Failure> {
    if shard.is_silent() {
        return Err(own_failures::disputed());
    }
    if let Some(balance) = shard.bank().balance(account) {
        return Ok(money(balance));
    }
    match map.home_of(account) {
        Some(other) if account.0 <= shard.bank().total_accounts() => Err(Failure::new(
            Code::Err,
            format_args!(
                "account {account} is not on this server but on those of cluster C{}; ask one of them, or leave LOCAL out",
                other.0
            ),
        )),
        _ => Err(Failure::Aborted(Reason::UnknownAccount)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::admin::command::tests::disputed;

    #[test]
    fn a_history_that_runs_out_of_time_says_so() {
        let statement = Statement { movements: Vec::new(), end: End::TimeUp };
        assert_eq!(
            of_read(ReplyShape::Single, ReadOutcome::History(statement)),
            Err(own_failures::history_timed_out())
        );
    }

    /// All other reads wait until a majority has settled whose state is right (P4).
    #[test]
    fn a_disputed_server_tells_no_balance_of_its_own() {
        assert_eq!(
            local_balance(AccountId(1), &disputed(), disputed().bank().account_map()),
            Err(own_failures::disputed())
        );
    }
}
