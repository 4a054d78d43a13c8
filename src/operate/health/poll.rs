//! Asks the servers of a bank for their status, or only whether they are up.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::base::config::rules::Feature;
use crate::base::types::{NodeId, ShardId};
use crate::net::admin::command::{AdminCommand, Report};
use crate::net::admin::connection::{self, AskError};
use crate::net::admin::growth::counted_clusters;
use crate::net::admin::status::Status;
use crate::net::connections::Context;
use crate::operate::health::Health;

/// The status of a server, or the reason why there is none.
pub(crate) type StatusResult = Result<Status, AskError>;

/// How long a bank may take to settle, for example after it was started.
const SETTLING: Duration = Duration::from_secs(1);

/// The time between two looks at a bank that settles.
const SETTLING_PAUSE: Duration = Duration::from_millis(50);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks at a bank, and again for a moment while its servers answer but have no leader yet.
pub(crate) fn settled<T>(mut look: impl FnMut() -> (T, Health)) -> (T, Health) {
    let begun = Instant::now();
    loop {
        let (seen, health) = look();
        if !health.is_settling() || begun.elapsed() > SETTLING {
            return (seen, health);
        }
        let _ = crossbeam::channel::after(SETTLING_PAUSE).recv();
    }
}

/// Asks all servers, and judges their answers.
pub(crate) fn look(context: &Context) -> (BTreeMap<NodeId, StatusResult>, Health) {
    let statuses = ask_all(context);
    let answers = statuses.iter().filter_map(|(server, status)| Some((*server, status.as_ref().ok()?)));
    let health = Health::new(context.topology, context.roster(), &answers.collect());
    (statuses, health)
}

/// The context without the added clusters that no server is known to count (G2).
pub(crate) fn counted(context: &Context) -> Context {
    let mut counted = context.clone();
    let founders = context.topology.roster();
    if context.roster() != founders {
        let roster = founders.with_clusters(counted_clusters(ask_all(context).values().flatten()));
        counted.addresses.retain(|server, _| roster.has_server(*server));
    }
    counted
}

/// Adds the number of accounts, which servers tell only if they are asked for it.
fn with_accounts(context: &Context, status: Status) -> Status {
    let question = AdminCommand::Accounts { at_least: 0 };
    let accounts = match (Feature::Growth.is_in(status.level))
        .then(|| connection::ask(context, status.server, &question))
    {
        Some(Ok(Report::Accounts(accounts))) => accounts,
        _ => context.topology.accounts,
    };
    Status { accounts, ..status }
}

/// Asks all servers at the same time, because it takes a while to find that one is down.
pub(crate) fn ask_all(context: &Context) -> BTreeMap<NodeId, StatusResult> {
    std::thread::scope(|scope| {
        let ask = |server| match connection::ask(context, server, &AdminCommand::Status) {
            Ok(Report::Status(status)) => Ok(with_accounts(context, *status)),
            Ok(_) => Err(AskError::Refused(format!("{server} answered another question"))),
            Err(e) => Err(e),
        };
        let asked: Vec<_> =
            context.roster().servers().map(|server| (server, scope.spawn(move || ask(server)))).collect();
        let gone = |_| Err(AskError::Unreachable("the request panicked".into()));
        asked.into_iter().map(|(server, asked)| (server, asked.join().unwrap_or_else(gone))).collect()
    })
}

/// Whether no server of the first cluster accepts a connection, as before the bank is started.
pub(crate) fn is_down(context: &Context) -> bool {
    !context.roster().servers_of(ShardId(1)).any(|server| listens(context, server))
}

/// Whether anything accepts connections at the address of a server. This needs no login.
pub(crate) fn listens(context: &Context, server: NodeId) -> bool {
    let connect = |found| TcpStream::connect_timeout(&found, CONNECT_TIMEOUT).map(drop);
    context.addresses[&server].client.first(connect).is_ok()
}
