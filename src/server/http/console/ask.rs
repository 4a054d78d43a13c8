//! The questions of the console to one server. Each blocks for a limited time, on a thread of its
//! own.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::time::Duration;

use super::Sought;
use crate::codec::Opener;
use crate::connections::Context;
use crate::connections::activity::{Activity, Sample};
use crate::connections::admin::{AdminConnection, AskError};
use crate::connections::admin_command::{AdminCommand, Report};
use crate::connections::status::Status;
use crate::net::Line;
use crate::types::{AccountId, NodeId};

/// How long a connection, and each answer, may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// The same limit for a look-up. The gateway may ask every shard, and waits for those that have no
/// leader.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(20);
/// The maximum size of a reply to a look-up.
const REPLY_BYTES: u64 = 4096;

/// The texts of a gateway's reply.
pub(super) type Found = Result<Vec<String>, AskError>;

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
    let mut connection = AdminConnection::open(context, server, PATIENCE)?;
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

/// Asks the first of these servers that answers about a transaction or a named account, as Redis
/// clients do. Returns the texts of the reply, or an error for people.
pub(super) fn look_up(context: &Context, servers: &[NodeId], sought: &Sought) -> Found {
    let (verb, argument) = match sought {
        Sought::Txn(id) => ("TXN", id.to_string()),
        Sought::Named(account) => ("ACCOUNT", account.to_string()),
    };
    let bulk = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let mut why = "no server answers".to_string();
    for server in servers {
        match request(context, *server, &format!("*2\r\n{}{}", bulk(verb), bulk(&argument))) {
            Ok(found) => return found,
            Err(e) => why = format!("{server}: {e}"),
        }
    }
    Err(AskError::Unreachable(why))
}

/// Sends a request to the gateway of a server, and reads its reply.
fn request(context: &Context, server: NodeId, request: &str) -> io::Result<Found> {
    let address = context.address(server, &Opener::Client).ok_or(io::ErrorKind::NotFound)?;
    let mut stream = Line::open(address, server, PATIENCE)?;
    stream.set_read_timeout(LOOKUP_PATIENCE)?;
    stream.write_all(request.as_bytes())?;
    let mut reply = BufReader::new(stream.take(REPLY_BYTES));
    let (mut texts, mut missing) = (Vec::new(), 1);
    while texts.len() < missing {
        match read_line(&mut reply)?.split_at_checked(1) {
            Some(("-", refusal)) => return Ok(Err(AskError::Refused(refusal.into()))),
            Some(("+", text)) => texts.push(text.into()),
            Some(("$", _)) => texts.push(read_line(&mut reply)?),
            Some(("*", count)) if let Ok(count) = count.parse() => missing = count,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "its reply makes no sense")),
        }
    }
    Ok(Ok(texts))
}

fn read_line(reply: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    reply.read_line(&mut line)?;
    match line.strip_suffix("\r\n") {
        Some(line) => Ok(line.to_string()),
        None => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
    }
}
