//! Queries the servers of a bank for their status, or only checks whether they are up.

use std::time::{Duration, Instant};

use crate::base::types::{NodeId, ShardId};
use crate::base::vec_map::VecMap;
use crate::node::health::text::BankHealth;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AdminConnection, AskError, STATUS_TIMEOUT};
use crate::transport::admin::growth::joined_clusters;
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;

/// The status of a server, or the reason why there is none.
pub(crate) type StatusResult = Result<Status, AskError>;

/// The time that a bank may take to become ready, for example after it was started.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// The time between two polls of a bank that is not ready yet.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A status that takes longer than this is compared with a new one of its leader.
const SLOW_ANSWER: Duration = Duration::from_millis(250);

/// A slow server needs a turn to end, and up to two more to accept a connection and answer it.
const STALLS_PER_ANSWER: u32 = 3;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Calls `look` and returns its result. While the bank [is settling](BankHealth::is_settling), for
/// example without a leader, it calls `look` again, for up to [`READY_TIMEOUT`]. The result may
/// therefore still be unhealthy.
pub(crate) fn poll_while_settling<T>(mut look: impl FnMut() -> (T, BankHealth)) -> (T, BankHealth) {
    let begun = Instant::now();
    loop {
        let (seen, health) = look();
        if !health.is_settling() || begun.elapsed() > READY_TIMEOUT {
            return (seen, health);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Queries all servers. Returns their statuses, and the health that follows from them.
pub(crate) fn look(context: &Context) -> (VecMap<NodeId, StatusResult>, BankHealth) {
    judge(context, ask_all(context))
}

/// Like [`look`], after `context` has [learned](learn_servers) the changes of servers.
pub(crate) fn learn_and_look(context: &mut Context) -> (VecMap<NodeId, StatusResult>, BankHealth) {
    let statuses = learn_servers(context);
    judge(context, statuses)
}

fn judge(
    context: &Context,
    statuses: VecMap<NodeId, StatusResult>,
) -> (VecMap<NodeId, StatusResult>, BankHealth) {
    let answers = statuses.iter().filter_map(|(server, status)| Some((*server, status.as_ref().ok()?)));
    let health = BankHealth::new(context.topology, context.roster(), &answers.collect());
    (statuses, health)
}

/// Queries all servers, and teaches `context` the changes of servers that any of them knows. It
/// then queries the new servers, too. Returns the statuses of all listed servers.
pub(crate) fn learn_servers(context: &mut Context) -> VecMap<NodeId, StatusResult> {
    loop {
        let statuses = ask_all(context);
        let mut has_learned = false;
        for status in statuses.values().flatten() {
            has_learned |= context.learn(&status.lineup.known);
        }
        if !has_learned {
            return statuses;
        }
    }
}

/// Returns the context without the added clusters that have not joined according to any server
/// (G2).
pub(crate) fn counted(context: &Context) -> Context {
    let mut counted = context.clone();
    let roster = context.roster();
    let founders = context.topology.clusters;
    if roster.clusters() > founders {
        let joined = founders.max(joined_clusters(ask_all(context).values().flatten()));
        let lineups = context.lineups.iter().filter(|(shard, _)| shard.0 <= joined);
        counted.lineups = lineups.map(|(shard, lineup)| (shard, lineup.clone())).collect();
        counted.addresses.retain(|server, _| roster.shard_of(*server).0 <= joined);
    }
    counted
}

/// Adds the number of accounts to a status. Servers report it only on a separate request; without
/// an answer, the number in the configuration is used.
fn with_accounts(context: &Context, status: Status) -> Status {
    let request = AdminCommand::Accounts { at_least: 0 };
    let accounts = match connection::ask(context, status.server, &request) {
        Ok(AdminReport::Accounts(accounts)) => accounts,
        _ => context.topology.accounts,
    };
    Status { accounts, ..status }
}

/// Queries the status of all servers. One that does not answer in time gets a second, longer wait
/// if its peers know it to be that slow (P6).
pub(crate) fn ask_all(context: &Context) -> VecMap<NodeId, StatusResult> {
    let mut statuses = ask_each(context, context.roster().servers().map(|server| (server, STATUS_TIMEOUT)));

    let mut slow = VecMap::new();
    for (peer, stall) in
        statuses.values().flatten().flat_map(|status| &status.pace).flat_map(|pace| &pace.stalls)
    {
        let timeout = *stall * STALLS_PER_ANSWER;
        if timeout > STATUS_TIMEOUT && matches!(statuses.get(peer), Some(Err(AskError::Unreachable(_)))) {
            slow.insert(*peer, timeout);
        }
    }
    for (server, status) in ask_each(context, slow.into_iter()) {
        statuses.insert(server, status);
    }
    statuses
}

/// Queries these servers with their timeouts. It does so concurrently, because it takes a while to
/// detect that a server is down.
fn ask_each(
    context: &Context,
    servers: impl Iterator<Item = (NodeId, Duration)>,
) -> VecMap<NodeId, StatusResult> {
    let ask =
        |server, timeout| ask_with_lag(context, server, timeout).map(|status| with_accounts(context, status));
    std::thread::scope(|scope| {
        let asked: Vec<_> =
            servers.map(|(server, timeout)| (server, scope.spawn(move || ask(server, timeout)))).collect();
        let gone = |_| Err(AskError::Unreachable("the request panicked".into()));
        asked.into_iter().map(|(server, asked)| (server, asked.join().unwrap_or_else(gone))).collect()
    })
}

fn ask_one(context: &Context, server: NodeId, timeout: Duration) -> StatusResult {
    match AdminConnection::open(context, server, timeout)?.ask(&AdminCommand::Status)? {
        AdminReport::Status(status) => Ok(*status),
        _ => Err(AskError::Refused(format!("{server} sent an unexpected answer"))),
    }
}

/// Queries one server. If a follower answers late, its leader has gone on since the other servers
/// answered, and is asked again for the follower's lag.
fn ask_with_lag(context: &Context, server: NodeId, timeout: Duration) -> StatusResult {
    let begun = Instant::now();
    let mut status = ask_one(context, server, timeout)?;

    let leader = status.leader.filter(|leader| {
        *leader != server && context.addresses.contains_key(leader) && begun.elapsed() > SLOW_ANSWER
    });
    if let Some(Ok(leader)) = leader.map(|leader| ask_one(context, leader, STATUS_TIMEOUT)) {
        status.lag = status.lag.max(leader.decided.0.saturating_sub(status.applied.0));
    }
    Ok(status)
}

/// Whether no server of the first cluster accepts a connection, as before the bank is started.
pub(crate) fn is_down(context: &Context) -> bool {
    !context.roster().servers_of(ShardId(1)).any(|server| listens(context, server))
}

/// Whether anything accepts connections at the client address of a server. This needs no login.
pub(crate) fn listens(context: &Context, server: NodeId) -> bool {
    context.addresses[&server].client.connect(CONNECT_TIMEOUT).is_ok()
}
