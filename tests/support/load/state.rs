//! The state of a bank after the load, as its servers report it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use shardpaxosbank::config::Lineups;
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::admin::findings::FindingKind;
use shardpaxosbank::internal::admin::status::Status;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::ledger::{Account, Stamp};
use shardpaxosbank::types::{NodeId, ShardId, Slot, Transfer};

use super::connection::Connection;
use super::named::readers::{Streamed, whole_stream};
use super::record::{Identity, Record};
use super::{retry, verdict};

/// The number of each client's last ids that are looked up.
const LOOKUPS: usize = 375;
/// The number of requests that are sent before their replies are read.
const PIPELINE: usize = 100;

#[derive(Clone, Default, Debug)]
pub struct State {
    /// The money of each account, by a linearizable read.
    pub funds: BTreeMap<u64, Funds>,
    /// The available balance of each account on each server of its cluster.
    pub local: BTreeMap<(u64, NodeId), i64>,
    /// The named accounts that the clients have used, and `world` of their currencies.
    pub named: BTreeMap<Account, NamedFunds>,
    /// The stream of named accounts, read again from its beginning.
    pub stream: Vec<Streamed>,
    /// The clusters whose servers have changed.
    pub lineups: Lineups,
    pub replicas: Vec<Replica>,
    /// The replies to `TXN`, by id.
    pub found: BTreeMap<String, String>,
    /// The logs, if the servers keep all of them and somebody has read them.
    pub logs: Option<Logs>,
}

/// The committed transactions by id. Each has the different lists of its transfers that were found,
/// with the shard in whose log they were.
pub type Logs = BTreeMap<String, Vec<(ShardId, Vec<Transfer>)>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Funds {
    pub available: i64,
    pub reserved: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NamedFunds {
    /// It includes what is reserved.
    pub balance: i64,
    pub reserved: i64,
    pub opened: Stamp,
}

impl NamedFunds {
    /// Parses the reply to `ACCOUNT`.
    fn parse(reply: &str) -> Option<NamedFunds> {
        let field = |name| reply.split(' ').skip_while(|word| *word != name).nth(1);
        Some(NamedFunds {
            balance: field("balance")?.parse().ok()?,
            reserved: field("reserved")?.parse().ok()?,
            opened: field("opened")?.parse().ok()?,
        })
    }
}

/// The parts of a server's status that the verdict needs.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    pub server: NodeId,
    pub level: u32,
    pub applied: Slot,
    pub digest: u64,
    pub in_doubt: u64,
    pub has_journal: bool,
}

impl State {
    /// Asks the servers, which have `patience` to answer and to agree.
    pub fn read(context: &Context, records: &[Record], patience: Duration) -> Result<State, String> {
        let topology = context.topology;
        let ask =
            |server, requests: Vec<String>| retry(patience, || ask(context, server, &requests, patience));
        let founders = context.founding_clusters();
        let first = founders.servers().next().expect("a bank has servers");
        let mut state = State { lineups: context.lineups.clone(), ..State::default() };
        let accounts = 1..=topology.accounts;
        let requests = accounts.clone().map(|account| format!("BALANCE {account} FULL")).collect();
        for (account, reply) in accounts.zip(ask(first, requests)?) {
            let (available, reserved) = reply.split_once(' ').unwrap_or((&reply, ""));
            state
                .funds
                .insert(account, Funds { available: integer(available)?, reserved: integer(reserved)? });
        }
        let named = named_accounts(records);
        let replies = ask(first, named.iter().map(|account| format!("ACCOUNT {account}")).collect())?;
        for (account, reply) in named.into_iter().zip(replies) {
            let funds = NamedFunds::parse(&reply).ok_or_else(|| format!("{reply:?} describes no account"))?;
            state.named.insert(account, funds);
        }
        state.stream =
            whole_stream(context, patience).map_err(|e| format!("the stream cannot be read: {e}"))?;
        for shard in context.roster().shards() {
            // The verdict reports servers that still differ at the end.
            let mut replicas = Vec::new();
            let _ = retry(patience, || {
                replicas =
                    context.roster().servers_of(shard).map(|server| replica(context, server)).collect();
                verdict::check_agreement(&replicas.iter().cloned().collect::<Result<Vec<_>, _>>()?)
            });
            state.replicas.extend(replicas.into_iter().collect::<Result<Vec<_>, _>>()?);
        }
        for server in founders.servers() {
            let accounts = topology.placement().first_accounts(founders.shard_of(server));
            let requests = accounts.clone().map(|account| format!("BALANCE {account} LOCAL")).collect();
            for (account, reply) in accounts.zip(ask(server, requests)?) {
                state.local.insert((account, server), integer(&reply)?);
            }
        }
        let servers: Vec<NodeId> = founders.servers().collect();
        for (record, server) in records.iter().zip(servers.iter().cycle()) {
            let ids = record.entries.iter().rev().filter_map(|entry| match &entry.identity {
                Identity::Id(id) => Some(id.clone()),
                _ => None,
            });
            let ids: Vec<String> = ids.take(LOOKUPS).collect();
            let replies = ask(*server, ids.iter().map(|id| format!("TXN {id}")).collect())?;
            state.found.extend(ids.into_iter().zip(replies));
        }
        Ok(state)
    }
}

fn named_accounts(records: &[Record]) -> BTreeSet<Account> {
    let requests =
        records.iter().flat_map(|record| &record.entries).filter_map(|entry| entry.request.named());
    let owners: BTreeSet<&Account> = requests.map(|request| request.account()).collect();
    owners.into_iter().flat_map(|account| [account.clone(), account.world()]).collect()
}

pub fn replica(context: &Context, server: NodeId) -> Result<Replica, String> {
    match connection::ask(context, server, &AdminCommand::Status).map_err(|e| e.to_string())? {
        AdminReport::Status(status) => {
            let Status { level, applied, digest, in_doubt, .. } = *status;
            Ok(Replica { server, level, applied, digest, in_doubt, has_journal: has_journal(&status) })
        }
        other => Err(format!("{server} answers {other:?} instead of its status")),
    }
}

/// Whether a server knows that it has its whole journal, and an index that keeps up.
pub fn has_journal(status: &Status) -> bool {
    !status
        .findings
        .iter()
        .any(|finding| FindingKind::is_repair(&finding.kind) || finding.is(FindingKind::JournalUnchecked))
}

fn integer(reply: &str) -> Result<i64, String> {
    let number = reply.strip_prefix(':').and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| format!("{reply:?} is no balance"))
}

/// Sends requests to one server, and returns the replies. Fails if one of them is an error.
fn ask(
    context: &Context,
    server: NodeId,
    requests: &[String],
    timeout: Duration,
) -> Result<Vec<String>, String> {
    let named = |e: std::io::Error| format!("{server}: {e}");
    let mut connection = Connection::open(context, server, timeout).map_err(named)?;
    let mut replies = Vec::new();
    for some in requests.chunks(PIPELINE) {
        connection.send(&(some.join("\r\n") + "\r\n")).map_err(named)?;
        for request in some {
            let reply = connection.reply().map_err(named)?;
            if reply.starts_with('-') {
                return Err(format!("{server} answers {request} with {reply}"));
            }
            replies.push(reply);
        }
    }
    Ok(replies)
}
