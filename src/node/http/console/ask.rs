//! The console's requests to servers. Each runs on its own thread, and blocks for a limited time.

use std::time::Duration;

use crossbeam::channel::unbounded;
use serde_json::Value;

use super::SearchTarget;
use super::books::Reader;
use crate::base::types::{AccountId, NodeId};
use crate::calls::failure::{Code, Failure};
use crate::calls::{ReadOutcome, results};
use crate::client::relay::Relay;
use crate::coordinator::Op;
use crate::ledger::{Query, Reading};
use crate::transport::admin::activity::Activity;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;

/// The timeout for connecting, and for each answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a lookup. It is longer, because the gateway may query every shard, and waits for
/// shards that have no leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the queries that find out whether a payment was reversed. They need every shard,
/// and must not hold back a statement whose own shard is up.
const REVERSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The answer to a lookup, or the reason why there is none.
pub(super) type ConsoleResult = Result<Value, Failure>;

/// The answers of one server to one poll.
pub(super) struct PollAnswers {
    pub status: Box<Status>,
    pub activity: Activity,
    /// For each requested account, its balance, or the reason why the server does not report one.
    pub balances: Vec<(AccountId, Result<u64, AskError>)>,
}

/// Requests the status of a server, the balances of `accounts` in its shard, and its activity since
/// the uptime `after`.
pub(super) fn poll_server(
    context: &Context,
    server: NodeId,
    accounts: &[AccountId],
    after: Option<Duration>,
) -> Result<PollAnswers, AskError> {
    let unexpected = || AskError::Refused(format!("{server} sent an unexpected answer"));
    let mut connection = AdminConnection::open(context, server, REQUEST_TIMEOUT)?;
    let AdminReport::Status(status) = connection.ask(&AdminCommand::Status)? else {
        return Err(unexpected());
    };
    let mut balances = Vec::new();
    if !accounts.is_empty() {
        let foreign = || AskError::Refused("does not hold this account".into());
        let stored = match connection.ask(&AdminCommand::Balances(accounts.to_vec()))? {
            AdminReport::Balances(stored) => {
                stored.into_iter().map(|stored| stored.ok_or_else(foreign)).collect()
            }
            AdminReport::Failed(why) => vec![Err(AskError::Refused(why)); accounts.len()],
            _ => return Err(unexpected()),
        };
        balances = accounts.iter().copied().zip(stored).collect();
    }
    // If the server has restarted, its uptime began again at zero, so request all samples.
    let after = after.filter(|after| *after <= status.uptime);
    let AdminReport::Activity(activity) = connection.ask(&AdminCommand::Activity { after })? else {
        return Err(unexpected());
    };
    Ok(PollAnswers { status, activity, balances })
}

/// Looks `target` up for the visitor with `login`, through the gateway of the first of `servers`
/// that answers.
pub(super) fn look_up(
    context: &Context,
    servers: &[NodeId],
    target: &SearchTarget,
    login: &Login,
) -> ConsoleResult {
    let relay = Relay::start_at(context, servers.to_vec()).map_err(|e| Failure::new(Code::Err, e))?;

    // U3: the gateway sees only the login of this server, so take its steps for that of the
    // visitor.
    let fetch = |mut op: Op| {
        login.attach_user(&mut op);
        let mut reply = relay.ask(op.clone(), LOOKUP_TIMEOUT).map_err(|_| Failure::ReadUnanswered)?;
        login.redact(&mut reply.outcome);
        reply.into_result(|outcome, _| results::of_read(&op, outcome))
    };

    if let SearchTarget::Ledger(lookup) = target {
        return lookup.fetch(Reader {
            as_visitor: &|query| fetch(Op::Query(query.into()))?.into_reading(),
            as_server: &|queries| read_together(&relay, queries),
        });
    }
    match fetch(target.op())? {
        ReadOutcome::Found(found) => Ok(found.to_string().into()),
        ReadOutcome::Account(info) => Ok(info.to_json()),
        _ => Err(results::mismatched_answer()),
    }
}

/// Sends all `queries` at once, and returns the answer to each, or `None` if it has failed. The
/// waiting ends when no answer has come for [`REVERSAL_TIMEOUT`].
fn read_together(relay: &Relay, queries: Vec<Query>) -> Vec<Option<Reading>> {
    let ops = Vec::from_iter(queries.into_iter().map(|query| Op::Query(query.into())));
    let mut readings = vec![None; ops.len()];
    let (to, replies) = unbounded();
    relay.submit(ops.iter().cloned().enumerate().collect(), &to);

    let arriving = std::iter::from_fn(|| replies.recv_timeout(REVERSAL_TIMEOUT).ok());
    for reply in arriving.flatten().take(ops.len()) {
        let at = reply.number;
        let outcome = reply.into_result(|outcome, _| results::of_read(&ops[at], outcome));
        readings[at] = outcome.and_then(ReadOutcome::into_reading).ok();
    }
    readings
}

/// Formats a failure for the page.
pub(super) fn describe_failure(failure: &Failure) -> String {
    format!("{} {failure}", failure.code())
}
