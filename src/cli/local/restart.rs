//! `bank restart`: a rolling restart, which replaces the processes of `bank up` one by one while
//! the bank stays available.
//!
//! The command stops a server only while enough other servers of its cluster are ready to form a
//! majority. Once the process has ended, the command starts the server again, even after Ctrl-C.
//!
//! Deliberately absent: rollback. The earlier executable and configuration are gone.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;

use crate::base::vec_map::VecMap;
use crate::terminal::exit::{CommandError, Exit, ResultExt};

use crate::base::types::{NodeId, ShardId};
use crate::cli::local::launch::{Launcher, Started, log_file, pid_file};
use crate::cli::local::levels;
use crate::cli::local::processes::{data_dir, pids, running};
use crate::cli::local::readiness::{self, ServerReadiness};
use crate::cli::node;
use crate::client::config_file::ClusterConfig;
use crate::net::address::Address;
use crate::node::bank_dir::server_dir;
use crate::node::health::poll;
use crate::node::http::readyz::Cause;
use crate::operate::configuration;
use crate::terminal::print::layout::joined;
use crate::terminal::{print, signals};
use crate::transport::connections::Context;
use crate::wal::{ExpectedIdentity, FileDisk, expect_identity};

/// How long to wait until a cluster has enough ready servers to spare one. An election is over by
/// then, and any other cause needs an operator.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// After waiting this long, the command prints what it is waiting for.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const WITH_OUTAGE: &str = "`bank down` and `bank up` restart the bank with an outage";

/// Restarts all servers that `bank up` started, and returns a message for the user. Each server
/// gets up to `timeout` to stop, and as long again to become ready.
///
/// # Errors
///
/// A server would be unable to start with this configuration, a cluster cannot spare a server, a
/// server does not come back, or the user interrupts. The error says which servers have been
/// restarted.
pub fn restart(
    path: &Path,
    data: Option<PathBuf>,
    timeout: Duration,
    hold_level: Option<u32>,
) -> Result<String, CommandError> {
    let begun = Instant::now();
    let config = configuration::load(path)?;
    let data = data_dir(path, data)?;
    let _lock = lock(&data)?;
    let remaining: Vec<NodeId> = pids(&data, &config.context.roster()).into_keys().collect();
    if remaining.is_empty() {
        let shown = data.display();
        let bank = configuration::argument(path);
        return Err(CommandError::failure(format!(
            "no server of `bank up` runs in {shown}; start them with `bank up {bank}`"
        )));
    }
    configuration::check_servers(&config.context, path)?;
    let mut all = Restart {
        launcher: Launcher::new(path, &config.context, &data, hold_level)?,
        waiter: Waiter(signals::interrupt()?),
        context: config.context.clone(),
        data,
        timeout,
        remaining,
        done: Vec::new(),
    };
    let result =
        all.remaining.iter().try_for_each(|server| check_can_start(path, &config, &all.data, *server));
    let result = result.and_then(|()| configuration::check_clusters(&config.context, path));
    result
        .and_then(|()| levels::check_running(&config.context, path))
        .and_then(|()| all.run())
        .map_err(|e| CommandError::new(e.exit, format!("{e}\n{}", all.describe_progress())))?;
    let count = match all.done.len() {
        1 => "1 server has".to_string(),
        count => format!("{count} servers have"),
    };
    let summary = format!("{count} been restarted in {:.1} s", begun.elapsed().as_secs_f64());
    Ok([summary].into_iter().chain(all.absent()).collect::<Vec<_>>().join("\n"))
}

/// Locks the directory against a second `bank restart`, which could stop another server of the same
/// cluster.
fn lock(data: &Path) -> Result<File, CommandError> {
    let dir = File::open(data).or_usage(data.display())?;
    match dir.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(CommandError::usage("another `bank restart` is running; wait for it").about(data.display()))
        }
        locked => locked.map(|()| dir).or_usage(data.display()),
    }
}

/// Checks that a server will be able to start, as far as that is possible while its old process
/// still runs.
fn check_can_start(
    path: &Path,
    config: &ClusterConfig,
    data: &Path,
    server: NodeId,
) -> Result<(), CommandError> {
    node::configure(path, &server.to_string())?;
    let context = &config.context;
    let dir = server_dir(data, server);
    let expected =
        ExpectedIdentity { cluster_id: Some(context.cluster_id), topology: context.topology, server };
    expect_identity(&FileDisk::open_read_only(&dir), expected).or_usage(dir.display())?;
    let endpoints = &context.addresses[&server];
    if !config.allow_admin && endpoints.admin.is_none() {
        return Err(CommandError::usage(format!(
            "{server} would be unable to report when it is ready; set allow_admin in {}, or give it an admin address",
            path.display()
        )));
    }
    let binder = node::Binder::new(context, None, false);
    for address in endpoints.all() {
        let checked = address.try_each(|found| binder.check(found)).and_then(|()| is_free(address));
        checked.or_usage(format_args!("{server} would be unable to listen on {address}"))?;
    }
    Ok(())
}

/// Whether nobody listens on `address`. A running server holds those of its addresses that have not
/// changed. Fails if this machine cannot listen there at all.
fn is_free(address: &Address) -> io::Result<bool> {
    address.try_each(|found| match TcpListener::bind(found) {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == ErrorKind::AddrInUse => Ok(false),
        Err(e) => Err(e),
    })
}

/// The reason why an attempt has failed.
enum AttemptError {
    /// The cause may go away by itself, so the attempt is retried.
    Temporary(String),
    Permanent(CommandError),
}

/// The last reason for waiting that was printed, and how long the wait had lasted by then.
#[derive(Default)]
struct LastNotice {
    reason: String,
    waited: Duration,
}

impl LastNotice {
    /// Returns whether to print `reason` now, and records it if so. The same reason is never
    /// printed twice in a row. A reason may contain a number that changes constantly, so the
    /// interval between messages grows with the wait.
    fn update(&mut self, waited: Duration, reason: &str) -> bool {
        let is_due = reason != self.reason && waited > self.waited + PROGRESS_DELAY.max(self.waited / 4);
        if is_due {
            *self = LastNotice { reason: reason.into(), waited };
        }
        is_due
    }
}

/// Waits for conditions, and watches for Ctrl-C meanwhile.
struct Waiter(Receiver<()>);

impl Waiter {
    /// Sleeps for `duration`. Fails if the user has pressed Ctrl-C before or during the sleep.
    fn pause(&self, duration: Duration) -> Result<(), CommandError> {
        match self.0.recv_timeout(duration) {
            Ok(()) => Err(CommandError::new(Exit::Interrupted, "interrupted")),
            Err(_) => Ok(()),
        }
    }

    /// Retries `attempt` until it succeeds or fails permanently, for at most `timeout`.
    fn until<T>(
        &self,
        timeout: Duration,
        mut attempt: impl FnMut() -> Result<T, AttemptError>,
    ) -> Result<T, CommandError> {
        let begun = Instant::now();
        let mut last_notice = LastNotice::default();
        loop {
            let why = match attempt() {
                Ok(result) => return Ok(result),
                Err(AttemptError::Permanent(e)) => return Err(e),
                Err(AttemptError::Temporary(why)) => why,
            };
            if begun.elapsed() > timeout {
                return Err(CommandError::failure(format!("after {} s, {why}", timeout.as_secs())));
            }
            let reason = why.lines().next().unwrap_or_default();
            if last_notice.update(begun.elapsed(), reason) {
                print::note(format_args!("waiting, because {reason}"));
            }
            self.pause(POLL_INTERVAL)?;
        }
    }
}

/// A rolling restart in progress.
struct Restart {
    context: Context,
    data: PathBuf,
    launcher: Launcher,
    waiter: Waiter,
    timeout: Duration,
    /// The servers that have not been signalled to stop yet.
    remaining: Vec<NodeId>,
    /// Servers that have been started again.
    done: Vec<NodeId>,
}

impl Restart {
    fn run(&mut self) -> Result<(), CommandError> {
        // Checks the clusters first, so that no server is stopped if the restart clearly cannot
        // finish. A cluster that has not joined yet is skipped here, because it may become ready
        // only once the others know it.
        for cluster in poll::counted(&self.context).roster().shards() {
            self.await_next_to_stop(cluster)?;
        }
        for cluster in self.context.roster().shards() {
            while let Some(server) = self.await_next_to_stop(cluster)? {
                self.waiter.pause(Duration::ZERO)?;
                let begun = Instant::now();
                let started = self.replace(server)?;
                self.await_ready(started)?;
                let elapsed = begun.elapsed().as_secs_f64();
                print::remark(format_args!("{server} is ready again after {elapsed:.1} s"));
            }
        }
        Ok(())
    }

    /// Waits until `cluster` can spare a server, and returns the one to stop next. Returns `None`
    /// if none is left.
    fn await_next_to_stop(&self, cluster: ShardId) -> Result<Option<NodeId>, CommandError> {
        let roster = self.context.roster();
        let left: Vec<NodeId> = roster.servers_of(cluster).filter(|s| self.remaining.contains(s)).collect();
        // No majority needs a server that has yet to join, or is leaving.
        if left.iter().any(|server| !roster.is_member(*server)) || left.is_empty() {
            return Ok(left.into_iter().find(|server| !roster.is_member(*server)));
        }
        self.waiter.until(self.timeout.min(SETTLE_TIMEOUT), || {
            let reports = roster.members_of(cluster).map(|server| (server, self.readiness(server))).collect();
            order(&reports, &left, roster.majority_of(cluster)).map(|order| order.first().copied())
        })
    }

    /// Returns the readiness of a server. One whose peer address has changed in the configuration
    /// is treated as not ready, because its peers are about to look for it at the new address.
    fn readiness(&self, server: NodeId) -> ServerReadiness {
        let peer = &self.context.addresses[&server].peer;
        match self.remaining.contains(&server) && is_free(peer).unwrap_or(false) {
            true => ServerReadiness::Unready(
                Cause::Other,
                format!("it does not listen on {peer}, its address from now on"),
            ),
            false => readiness::ask(&self.context, server),
        }
    }

    /// Stops the process of a server, and starts a new one.
    fn replace(&mut self, server: NodeId) -> Result<Started, CommandError> {
        self.remaining.retain(|other| *other != server);
        if let Some(process) = running(&self.data, &self.context.roster()).remove(&server) {
            // An error is ignored: either the process has just ended, or the wait below times out.
            let _ = process.terminate();
            // A signal interrupts a single wait, so this loops: Ctrl-C must not leave the server
            // stopped.
            let begun = Instant::now();
            while !process.ends_within(POLL_INTERVAL) {
                if begun.elapsed() > self.timeout {
                    return Err(CommandError::failure(format!(
                        "{server} was told to stop, and has not ended after {} s; see {}. Once it has ended, \
                         `bank up` starts it",
                        self.timeout.as_secs(),
                        log_file(&self.data, server).display()
                    )));
                }
            }
        }
        let _ = fs::remove_file(pid_file(&self.data, server));
        let started = self.launcher.launch(server)?;
        self.done.push(server);
        Ok(started)
    }

    fn await_ready(&mut self, mut started: Started) -> Result<(), CommandError> {
        let server = started.server;
        let log = log_file(&self.data, server);
        self.waiter.until(self.timeout, || {
            if let Some(end) = started.exit_message(&self.data) {
                self.done.retain(|other| *other != server);
                return Err(AttemptError::Permanent(CommandError::failure(end)));
            }
            // Until the new process reports that it listens, any answer from its address comes from
            // another process.
            started.listens |= self.launcher.notify_socket.receive_pids().contains(&started.child.id());
            let why = match started.listens.then(|| readiness::ask(&self.context, server)) {
                Some(ServerReadiness::Follows | ServerReadiness::Leads) => return Ok(()),
                Some(ServerReadiness::Unready(_, why) | ServerReadiness::Refuses(why)) => why,
                Some(ServerReadiness::Hidden) => HIDDEN.into(),
                None => "it does not listen yet".into(),
            };
            Err(AttemptError::Temporary(format!(
                "{server} runs, but is not ready ({why}); see {}",
                log.display()
            )))
        })
    }

    /// Returns a line that lists the servers without a process of `bank up`, if there are any.
    fn absent(&self) -> Option<String> {
        let pids = pids(&self.data, &self.context.roster());
        let is_absent = |server: &NodeId| !pids.contains_key(server) && !self.done.contains(server);
        let absent: Vec<NodeId> = self.context.roster().servers().filter(is_absent).collect();
        (!absent.is_empty())
            .then(|| format!("not running here: {}; `bank up` starts what is missing", joined(&absent)))
    }

    /// Describes the progress of the restart.
    fn describe_progress(&self) -> String {
        let line = |label, servers: &[NodeId]| {
            (!servers.is_empty()).then(|| format!("{label}: {}", joined(servers)))
        };
        let lines =
            [line("restarted", &self.done), line("running as before", &self.remaining), self.absent()];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }
}

const HIDDEN: &str = "it runs without allow_admin and without an admin address, so it cannot be asked";

/// Returns the order in which the servers in `remaining` can be restarted, given the readiness of
/// all servers of their cluster in `reports`. Servers that are not ready come first, because the
/// cluster needs them least. The leader comes last, so that leadership changes only once.
///
/// Fails if one of these restarts would leave the cluster without a ready majority, or if a server
/// refuses the configuration.
fn order(
    reports: &VecMap<NodeId, ServerReadiness>,
    left: &[NodeId],
    majority: usize,
) -> Result<Vec<NodeId>, AttemptError> {
    if reports.len() == 1 {
        let why = format!("{} is the only server of its cluster; {WITH_OUTAGE}", joined(left));
        return Err(AttemptError::Permanent(CommandError::failure(why)));
    }
    let mut ready = Vec::new();
    let mut reasons = String::new();
    for (server, readiness) in reports {
        match readiness {
            ServerReadiness::Follows | ServerReadiness::Leads => ready.push(*server),
            ServerReadiness::Unready(_, why) => reasons += &format!("{server} is not ready: {why}\n"),
            ServerReadiness::Hidden => reasons += &format!("{server} may not be ready: {HIDDEN}\n"),
            ServerReadiness::Refuses(why) => {
                return Err(AttemptError::Permanent(CommandError::usage(format!(
                    "{server} refuses this configuration, so it would refuse restarted servers, too: {why}\n\
                     undo the change; {WITH_OUTAGE}"
                ))));
            }
        }
    }
    let mut order = left.to_vec();
    order.sort_by_key(|server| (ready.contains(server), reports[server] == ServerReadiness::Leads));
    for server in &order {
        ready.retain(|other| other != server);
        if ready.len() < majority {
            return Err(AttemptError::Temporary(format!(
                "the cluster of {server} would have no ready majority without it\n{reasons}\
                 `bank status` names the remedy; {WITH_OUTAGE}"
            )));
        }
        ready.push(*server);
    }
    Ok(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the order for a cluster given as one letter per server, which says that the server
    /// leads, follows, is not ready, hides its readiness, refuses, or is down.
    fn order_of(cluster: &str) -> Option<Vec<u16>> {
        let readiness = |letter| match letter {
            'L' => ServerReadiness::Leads,
            'F' => ServerReadiness::Follows,
            'H' => ServerReadiness::Hidden,
            'R' => ServerReadiness::Refuses("why".into()),
            _ => ServerReadiness::Unready(Cause::Other, "why".into()),
        };
        let servers = || (1..).map(NodeId).zip(cluster.chars());
        let reports = servers().map(|(server, letter)| (server, readiness(letter))).collect();
        let left: Vec<NodeId> = servers().filter(|(_, letter)| *letter != '-').map(|(s, _)| s).collect();
        let order = order(&reports, &left, cluster.len() / 2 + 1).ok()?;
        Some(order.into_iter().map(|server| server.0).collect())
    }

    #[test]
    fn unready_servers_come_first_and_the_leader_last() {
        assert_eq!(order_of("LFF"), Some(vec![2, 3, 1]));
        assert_eq!(order_of("FLN"), Some(vec![3, 1, 2]));
        assert_eq!(order_of("LF-NF"), Some(vec![4, 2, 5, 1]));
    }

    #[test]
    fn no_order_takes_a_majority_away() {
        for cluster in ["L", "LF-", "LNN", "HHH", "LFR", "LFF--", "LFNNN"] {
            assert_eq!(order_of(cluster), None, "{cluster}");
        }
    }

    #[test]
    fn a_new_reason_to_wait_is_told_after_a_pause() {
        let mut last_notice = LastNotice::default();
        let reasons = [(1, "a"), (3, "a"), (4, "b"), (6, "b"), (30, "b"), (40, "c"), (49, "d"), (51, "d")];
        let due = reasons
            .into_iter()
            .filter(|(seconds, reason)| last_notice.update(Duration::from_secs(*seconds), reason));
        assert_eq!(due.collect::<Vec<_>>(), [(3, "a"), (6, "b"), (40, "c"), (51, "d")]);
    }
}
