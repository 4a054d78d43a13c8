//! Reads the users from the servers of a bank, and sends changes to them.

use std::thread;
use std::time::{Duration, Instant};

use crate::base::config::Lineups;
use crate::base::types::NodeId;
use crate::base::types::records::Records;
use crate::base::vec_map::VecMap;
use crate::net::security::users::FILE;
use crate::node::health::poll::learn_servers;
use crate::node::health::{list, servers_are};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::users::{UsersAnswer, UsersConnection, UsersRequest};
use crate::transport::connections::Context;

/// The time that a server may take to answer, and that its cluster may take to store a change. A
/// server that has just started makes users wait for a few seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a server may report that its cluster has no majority. A server that has
/// stalled reports that briefly.
const NO_MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two polls of a cluster that is storing a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why a server has not stored a change durably.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum DeliveryFailure {
    Down,
    Refused(String),
    /// The server reads its users only from its users file.
    OnlyFile,
    /// The change is in effect, but only in the server's memory.
    Unstored,
}

impl From<AskError> for DeliveryFailure {
    fn from(error: AskError) -> DeliveryFailure {
        match error {
            AskError::Unreachable(_) => DeliveryFailure::Down,
            AskError::Refused(why) => DeliveryFailure::Refused(why),
        }
    }
}

/// The result of querying every server of a bank for its users.
#[derive(Default)]
pub(super) struct QueriedServers {
    /// The changes of servers, including those that the configuration lacks.
    lineups: Lineups,
    /// The connections to the servers that can store users.
    connections: VecMap<NodeId, UsersConnection>,
    /// The remaining servers, each with the reason why it cannot take a change.
    others: VecMap<NodeId, DeliveryFailure>,
    /// The user records of all servers, merged.
    pub records: Records,
    /// The running servers, by the serial numbers of their certificates.
    pub serials: VecMap<String, NodeId>,
}

/// Runs `work` on all items concurrently, because it takes a while to detect that a server is down.
fn concurrently<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a request does not panic")).collect()
    })
}

impl QueriedServers {
    pub(super) fn query(context: &Context) -> QueriedServers {
        let listed = QueriedServers::query_listed(context);
        if !listed.any_answered() || !listed.others.values().any(|failure| *failure == DeliveryFailure::Down)
        {
            return listed;
        }

        // A server that seems to be down may have retired.
        let mut current = context.clone();
        learn_servers(&mut current);
        if current.lineups == context.lineups { listed } else { QueriedServers::query_listed(&current) }
    }

    fn query_listed(context: &Context) -> QueriedServers {
        let read = |server| -> Result<_, AskError> {
            let mut connection = UsersConnection::open(context, server, ANSWER_TIMEOUT)?;
            Ok((connection.ask(&UsersRequest::Read)?, connection))
        };
        let mut servers = QueriedServers { lineups: context.lineups.clone(), ..QueriedServers::default() };
        for (server, answer) in concurrently(context.roster().servers(), |server| (server, read(server))) {
            match answer {
                Ok((UsersAnswer::Known { records, serial }, connection)) => {
                    servers.records.merge(&records);
                    servers.serials.extend(serial.map(|serial| (serial, server)));
                    servers.connections.insert(server, connection);
                }
                Ok(_) => _ = servers.others.insert(server, DeliveryFailure::OnlyFile),
                Err(e) => _ = servers.others.insert(server, e.into()),
            }
        }
        servers
    }

    /// Whether the bank can take the users over: some server can store them, and no server is known
    /// to depend on its users file.
    pub(super) fn can_take_over(&self) -> bool {
        !self.connections.is_empty()
            && !self.others.values().any(|failure| *failure == DeliveryFailure::OnlyFile)
    }

    /// Whether any server has answered with something other than a refusal.
    pub(super) fn any_answered(&self) -> bool {
        !self.connections.is_empty()
            || self.others.values().any(|failure| *failure == DeliveryFailure::OnlyFile)
    }

    /// The reason given by the first server that refused this command.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.others
            .values()
            .find_map(|failure| if let DeliveryFailure::Refused(why) = failure { Some(&**why) } else { None })
    }

    /// Sends the records to all servers, and waits until their shards have stored them.
    ///
    /// # Errors
    ///
    /// Some servers have not stored the records durably. The text names these servers, each with
    /// the cause.
    pub(super) fn send_records(self, context: &Context, records: &Records) -> Result<(), String> {
        let mut context = context.clone();
        context.learn(&self.lineups);

        let send = |(server, connection)| {
            // A server closes the connection of an operator whose own rights change, so reconnect
            // once.
            let stored = store(connection, records).or_else(|failure| match failure {
                DeliveryFailure::Down => {
                    store(UsersConnection::open(&context, server, ANSWER_TIMEOUT)?, records)
                }
                failure => Err(failure),
            });
            stored.err().map(|failure| (server, failure))
        };
        let mut failures = self.others;
        failures.extend(concurrently(self.connections, send).into_iter().flatten());
        if failures.is_empty() { Ok(()) } else { Err(describe(&failures)) }
    }
}

/// Sends the records to one server, and waits until its shard has stored them.
fn store(mut connection: UsersConnection, records: &Records) -> Result<(), DeliveryFailure> {
    let begun = Instant::now();
    let mut unsent = records.clone();
    let mut with_majority = begun;
    loop {
        match connection.ask(&UsersRequest::Write(std::mem::take(&mut unsent)))? {
            UsersAnswer::Stored => return Ok(()),
            UsersAnswer::InForce { has_majority } => {
                if has_majority {
                    with_majority = Instant::now();
                }
                if begun.elapsed() > ANSWER_TIMEOUT || with_majority.elapsed() > NO_MAJORITY_TIMEOUT {
                    return Err(DeliveryFailure::Unstored);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            _ => return Err(DeliveryFailure::OnlyFile),
        }
    }
}

/// Returns one line for each kind of failure, with the servers that it affects.
fn describe(failures: &VecMap<NodeId, DeliveryFailure>) -> String {
    let mut groups: Vec<(&DeliveryFailure, Vec<NodeId>)> = Vec::new();
    for (server, failure) in failures {
        match groups
            .iter_mut()
            .find(|(kind, _)| std::mem::discriminant(*kind) == std::mem::discriminant(failure))
        {
            Some((_, servers)) => servers.push(*server),
            None => groups.push((failure, vec![*server])),
        }
    }
    let line = |(failure, servers): &(&DeliveryFailure, Vec<NodeId>)| match failure {
        DeliveryFailure::Down => {
            format!("{}; a server that returns gets it from the others", servers_are(servers, "not reached"))
        }
        DeliveryFailure::Refused(why) => format!("{} refused it ({why})", list(servers)),
        DeliveryFailure::OnlyFile => {
            format!("{} on files, as before the upgrade; copy {FILE} there", servers_are(servers, "relying"))
        }
        DeliveryFailure::Unstored => format!(
            "it is in force at {}, but only in memory, until the cluster has a majority and space on its disks",
            list(servers)
        ),
    };
    groups.iter().map(|group| format!("\n  {}", line(group))).collect()
}
