//! The questions of the console to one server. Each blocks for a limited time, on a thread of its
//! own.

use std::time::Duration;

use super::Sought;
use super::books::Answer;
use crate::base::types::{AccountId, NodeId};
use crate::client::relay::Relay;
use crate::gateway::failure::{Code, Failure};
use crate::gateway::results::{self, Fetched};
use crate::net::admin::activity::{Activity, Sample};
use crate::net::admin::command::{AdminCommand, Report};
use crate::net::admin::connection::{AdminConnection, AskError};
use crate::net::admin::status::Status;
use crate::net::connections::Context;
use crate::two_phase::Op;

/// How long a connection, and each answer, may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The same limit for a look-up. The gateway may ask every shard, and waits for those that have no
/// leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The answer to a look-up, or the reason why there is none.
pub(super) type Found = Result<Answer, Failure>;

/// The answers of one server.
pub(super) struct Answers {
    pub status: Box<Status>,
    pub activity: Activity,
    /// For each account that was asked for, its balance, or the reason why the server tells none.
    pub balances: Vec<(AccountId, Result<u64, AskError>)>,
}

/// Asks a server for its status, for balances of its shard, and for what happened after an uptime.
pub(super) fn ask(
    context: &Context,
    server: NodeId,
    accounts: &[AccountId],
    after: Option<Duration>,
) -> Result<Answers, AskError> {
    let odd = || AskError::Refused(format!("{server} answered another question"));
    let mut connection = AdminConnection::open(context, server, REQUEST_TIMEOUT)?;
    let Report::Status(status) = connection.ask(&AdminCommand::Status)? else { return Err(odd()) };
    let mut balances = Vec::new();
    if !accounts.is_empty() {
        let foreign = || AskError::Refused("does not hold this account".into());
        let held = match connection.ask(&AdminCommand::Balances(accounts.to_vec()))? {
            Report::Balances(held) => held.into_iter().map(|held| held.ok_or_else(foreign)).collect(),
            Report::Failed(why) => vec![Err(AskError::Refused(why)); accounts.len()],
            _ => return Err(odd()),
        };
        balances = accounts.iter().copied().zip(held).collect();
    }
    // The uptime of a server that was restarted begins again.
    let after = after.filter(|after| *after <= status.uptime);
    // An earlier release does not know this command, and closes the connection.
    let mut activity = match connection.ask(&AdminCommand::Activity { after }) {
        Ok(Report::Activity(activity)) => activity,
        _ => Activity::default(),
    };
    if activity.samples.last().is_none_or(|last| last.uptime < status.uptime) {
        // Release 0.2.0 sends no sample of the present.
        activity.samples.push(Sample::of(&status, None));
    }
    Ok(Answers { status, activity, balances })
}

/// Asks the gateway of the first of these servers that answers, as programs do.
pub(super) fn look_up(context: &Context, servers: &[NodeId], sought: &Sought) -> Found {
    let relay = Relay::start_at(context, servers.to_vec()).map_err(|e| Failure::new(Code::Err, e))?;
    let fetch = |op: Op| {
        let reply = relay.ask(op.clone(), LOOKUP_TIMEOUT).map_err(|_| Failure::Unreached)?;
        reply.into_result(|outcome, _| results::of_read(&op, outcome))
    };
    let op = match sought {
        Sought::Txn(id) => Op::Lookup(*id),
        Sought::Named(account) => Op::Account(account.clone()),
        Sought::Past(question) => {
            return question.ask(&|query| fetch(Op::Query(query.into()))?.into_reading());
        }
    };
    match fetch(op)? {
        Fetched::Found(found) => Ok(Answer::plain(found.to_string().into())),
        Fetched::Account(info) => Ok(Answer::plain(info.fields().into_iter().collect())),
        _ => Err(results::misplaced()),
    }
}

/// A failure as the page shows it.
pub(super) fn trouble(failure: &Failure) -> String {
    format!("{} {failure}", failure.code())
}
