//! The questions of the console to one server. Each blocks for a limited time, on a thread of its
//! own.

use std::io::{self, BufReader, Read, Write};
use std::time::Duration;

use serde_json::Value;

use super::Sought;
use crate::base::codec::Opener;
use crate::base::types::{AccountId, NodeId};
use crate::gateway::resp::Reply;
use crate::gateway::resp::reply_reader::{malformed, read_reply};
use crate::net::Line;
use crate::net::admin::activity::{Activity, Sample};
use crate::net::admin::command::{AdminCommand, Report};
use crate::net::admin::connection::{AdminConnection, AskError};
use crate::net::admin::status::Status;
use crate::net::connections::Context;

/// How long a connection, and each answer, may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The same limit for a look-up. The gateway may ask every shard, and waits for those that have no
/// leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a reply. It suffices for a page of the largest transactions.
const REPLY_BYTES: u64 = 16 << 20;

/// A gateway's reply, made of texts and arrays, or what was derived from its replies.
pub(super) type Found = Result<Value, AskError>;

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

/// Asks the first of these servers that answers, as Redis clients do. An error is for people.
pub(super) fn look_up(context: &Context, servers: &[NodeId], sought: &Sought) -> Found {
    let mut found = Err(AskError::Unreachable("no server answers".into()));
    for server in servers {
        found = look_up_at(context, *server, sought);
        if !matches!(found, Err(AskError::Unreachable(_))) {
            break;
        }
    }
    found
}

fn look_up_at(context: &Context, server: NodeId, sought: &Sought) -> Found {
    let broken = |e: io::Error| AskError::Unreachable(format!("{server}: {e}"));
    let mut gateway = connect(context, server).map_err(broken)?;
    let mut request = |words: &[&str]| exchange(&mut gateway, words).map_err(broken)?;
    match sought {
        Sought::Txn(id) => request(&["TXN", &id.to_string()]),
        Sought::Named(account) => request(&["ACCOUNT", account.as_str()]),
        Sought::Past(question) => question.ask(request),
    }
}

fn connect(context: &Context, server: NodeId) -> io::Result<BufReader<Line>> {
    let address = context.address(server, &Opener::Client).ok_or(io::ErrorKind::NotFound)?;
    let stream = Line::open(address, server, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(LOOKUP_TIMEOUT)?;
    Ok(BufReader::new(stream))
}

/// Sends a request to a gateway, and reads its reply.
fn exchange(gateway: &mut BufReader<Line>, words: &[&str]) -> io::Result<Found> {
    let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    gateway.get_mut().write_all(format!("*{}\r\n{bulks}", words.len()).as_bytes())?;
    to_json(read_reply(&mut gateway.take(REPLY_BYTES))?)
}

fn to_json(reply: Reply) -> io::Result<Found> {
    match reply {
        Reply::Error(refusal) => Ok(Err(AskError::Refused(refusal))),
        Reply::Null => Ok(Ok(Value::Null)),
        Reply::Simple(text) => Ok(Ok(text.into())),
        Reply::Bulk(bytes) => Ok(Ok(String::from_utf8(bytes).map_err(|_| malformed())?.into())),
        Reply::Array(items) => items.into_iter().map(to_json).collect(),
        _ => Err(malformed()),
    }
}
