//! The questions of the console to one server. Each blocks for a limited time, on a thread of its
//! own.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::time::Duration;

use crate::codec::Opener;
use crate::connections::Context;
use crate::connections::activity::{Activity, Sample};
use crate::connections::admin::{AdminConnection, AskError};
use crate::connections::admin_command::{AdminCommand, Report};
use crate::connections::status::Status;
use crate::net::Line;
use crate::types::{AccountId, NodeId, TxnId};

/// How long a connection, and each answer, may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// The same limit for a transaction. The gateway asks every shard, and waits for those that have no
/// leader.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(20);
/// The maximum size of a reply about a transaction.
const REPLY_BYTES: u64 = 4096;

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

/// Asks the first of these servers that answers what became of a transaction, as Redis clients do.
/// Returns the reply, or an error for people.
pub(super) fn look_up(context: &Context, servers: &[NodeId], id: TxnId) -> Result<String, AskError> {
    let mut why = "no server answers".to_string();
    for server in servers {
        match request(context, *server, &format!("TXN {id}\r\n")) {
            Ok(reply) => match reply.split_at_checked(1) {
                Some(("+" | "$", found)) => return Ok(found.to_string()),
                Some(("-", refusal)) => return Err(AskError::Refused(refusal.into())),
                _ => why = format!("{server} sent no reply that makes sense"),
            },
            Err(e) => why = format!("{server}: {e}"),
        }
    }
    Err(AskError::Unreachable(why))
}

/// Sends a request to the gateway of a server, and returns the type of the reply and its text.
fn request(context: &Context, server: NodeId, request: &str) -> io::Result<String> {
    let address = context.address(server, &Opener::Client).ok_or(io::ErrorKind::NotFound)?;
    let mut stream = Line::open(address, server, PATIENCE)?;
    stream.set_read_timeout(LOOKUP_PATIENCE)?;
    stream.write_all(request.as_bytes())?;
    let (mut reply, mut line) = (BufReader::new(stream.take(REPLY_BYTES)), String::new());
    reply.read_line(&mut line)?;
    if line.starts_with('$') {
        line.truncate(1);
        reply.read_line(&mut line)?;
    }
    match line.strip_suffix("\r\n") {
        Some(line) => Ok(line.to_string()),
        None => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
    }
}
