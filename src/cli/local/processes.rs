//! Starts the servers of a configuration as processes of this machine, and stops them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crossbeam::channel::RecvTimeoutError;

use crate::base::config::Roster;
use crate::base::os::{self, Process};
use crate::base::types::{NodeId, ShardId};
use crate::base::vec_map::VecMap;
use crate::cli::local::launch::{Launcher, Started, log_file, pid_file};
use crate::cli::local::{cut_off, directions, levels};
use crate::client::config_file::{self, ClusterConfig};
use crate::coordinator::{ControlOutcome, Op, Outcome, ShardReach};
use crate::node::bank_dir::server_dir;
use crate::operate::configuration;
use crate::runner::coordinator_thread::{self, CoordinatorThread, CoordinatorUpdate};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::joined;

/// How long to wait until every cluster has a leader, or until all servers have stopped.
/// A start with its election takes about 20 syncs, and each may take two seconds (P6).
const START_STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// After waiting this long, the command prints what it is waiting for.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);
/// The interval between checks of whether the started processes still run.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parent of the servers' directories: `given`, or else the directory of the configuration. The
/// result is absolute, so that it does not depend on the working directory.
pub(super) fn data_dir(config: &Path, given: Option<PathBuf>) -> Result<PathBuf, CommandError> {
    if let Some(dir) = given.as_ref().filter(|dir| !dir.is_dir()) {
        return Err(CommandError::usage(format!("--data-dir {}: no such directory", dir.display())));
    }
    let dir = given.unwrap_or_else(|| config.parent().map_or_else(PathBuf::new, Path::to_path_buf));
    let dir = if dir.as_os_str().is_empty() { PathBuf::from(".") } else { dir };
    fs::canonicalize(&dir).or_failure(dir.display())
}

// ---- up ----

/// The servers of a configuration while they start.
struct Starting {
    launcher: Launcher,
    roster: Roster,
    data: PathBuf,
    /// The server processes that were already running.
    already_running: VecMap<NodeId, Process>,
    started: Vec<Started>,
    /// The servers that listen, including those that were already running.
    running: BTreeSet<NodeId>,
    /// One message for each server that has failed.
    failures: Vec<String>,
    /// The clusters that had no leader at the last check. Initially all clusters.
    leaderless: Vec<ShardId>,
}

impl Starting {
    fn launch(&mut self, server: NodeId) {
        match self.launcher.launch(server) {
            Ok(started) => self.started.push(started),
            Err(e) => self.failures.push(e.message),
        }
    }

    /// Updates which servers listen and which have exited. If a process that was already running
    /// has ended, this starts its server again.
    fn poll(&mut self) {
        // A process that was killed just before this command may have been taken for running.
        let ended = |process: &Process| process.ends_within(Duration::ZERO);
        let gone: Vec<NodeId> = self
            .already_running
            .iter()
            .filter(|(_, process)| ended(process))
            .map(|(server, _)| *server)
            .collect();
        for server in gone {
            self.already_running.remove(&server);
            self.running.remove(&server);
            self.launch(server);
        }
        let ready = self.launcher.notify_socket.receive_pids();
        let data = &self.data;
        let failed = &mut self.failures;
        for started in &mut self.started {
            started.listens |= ready.contains(&started.child.id());
        }
        self.started.retain_mut(|started| match started.exit_message(data) {
            Some(end) => {
                self.running.remove(&started.server);
                failed.push(end);
                false
            }
            None => true,
        });
        self.running.extend(self.started.iter().filter(|s| s.listens).map(|s| s.server));
    }

    /// Kills the processes that this command started. Their data survives that as it does a power
    /// failure. If left running, they would wait for addresses that another bank uses, and take
    /// them when that bank stops.
    fn kill_started(&mut self) {
        for Started { server, child, .. } in &mut self.started {
            // The process may have exited by itself.
            let _ = child.kill().and_then(|()| child.wait());
            let _ = fs::remove_file(pid_file(&self.data, *server));
        }
    }

    /// Describes the next event to wait for, or returns `None` if there is none left.
    fn awaited(&self) -> Option<String> {
        if let Some(starting) = self.started.iter().find(|s| !s.listens) {
            return Some(format!("{} to listen: {}", starting.server, starting.last_log_line(&self.data)));
        }
        let cluster = self.leaderless.iter().find(|cluster| self.has_majority(**cluster))?;
        Some(format!("a leader of {cluster}"))
    }

    fn has_majority(&self, cluster: ShardId) -> bool {
        let servers = self.roster.members_of(cluster);
        servers.filter(|server| self.running.contains(server)).count() >= self.roster.majority_of(cluster)
    }

    /// Succeeds if all servers run and all clusters have leaders. Otherwise, the error describes
    /// each failure.
    fn outcome(mut self) -> Result<(), CommandError> {
        for started in self.started.iter().filter(|s| !s.listens) {
            let server = started.server;
            let last_line = started.last_log_line(&self.data);
            self.failures.push(format!("{server} does not listen after {START_STOP_TIMEOUT:?}: {last_line}"));
        }
        for cluster in &self.leaderless {
            let shown = self.data.display();
            self.failures.push(match self.has_majority(*cluster) {
                true => format!(
                    "{cluster} has no leader after {START_STOP_TIMEOUT:?}; see `bank status`, and the logs in {shown}"
                ),
                false => format!("{cluster} has no leader: too few of its servers run"),
            });
        }
        if self.failures.is_empty() {
            return Ok(());
        }
        self.failures.push(match self.running.is_empty() {
            true => "no server runs".into(),
            false => format!("these servers run: {}", joined(&self.running)),
        });
        Err(CommandError::failure(self.failures.join("\n")))
    }
}

/// Starts all servers of a configuration that do not run yet, and waits until each cluster has a
/// leader and each server takes part in its cluster. Returns a message with the addresses, and with
/// commands to try next.
///
/// # Errors
///
/// The configuration cannot be used, some servers do not start or are cut off, or some clusters get
/// no leader in time. The other servers keep running, and the error describes each failure. If
/// another bank answers at one of the addresses, nothing that this command started keeps running.
pub fn up(path: &Path, data: Option<PathBuf>, hold_level: Option<u32>) -> Result<String, CommandError> {
    let config = configuration::load(path)?;
    let begun = Instant::now();
    let directions = directions::text(&config.context, path, data.as_deref());
    let data = data_dir(path, data)?;
    let roster = config.context.roster();
    let already_running = running(&data, &roster);
    for server in roster.servers().filter(|server| !already_running.contains_key(server)) {
        levels::check_hold(&server_dir(&data, server), hold_level).map_err(|e| e.about(server))?;
    }
    if !already_running.is_empty() {
        configuration::check_servers(&config.context, path)?;
        levels::check_running(&config.context, path)?;
    }

    let mut all = Starting {
        launcher: Launcher::new(path, &config.context, &data, hold_level)?,
        roster: roster.clone(),
        data,
        running: already_running.keys().copied().collect(),
        already_running,
        started: Vec::new(),
        failures: Vec::new(),
        leaderless: roster.shards().collect(),
    };
    for server in roster.servers() {
        if !all.already_running.contains_key(&server) {
            all.launch(server);
        }
    }
    wait_for_leaders(&config, &mut all, begun).inspect_err(|_| all.kill_started())?;
    let there = match all.already_running.len() {
        0 => String::new(),
        already_running => format!(" ({already_running} ran already)"),
    };
    if all.failures.is_empty() && all.awaited().is_none() {
        all.failures = cut_off::wait_for_all(&config.context);
        // A server may have ended meanwhile.
        all.poll();
    }
    all.outcome()?;
    let run = match roster.server_count() {
        1 => "1 server runs".to_string(),
        count => format!("{count} servers run"),
    };
    let elapsed = begun.elapsed().as_secs_f64();
    Ok(format!("{run}, and every cluster has a leader, after {elapsed:.1} s{there}\n\n{directions}"))
}

/// Waits until all started servers listen and all clusters with a majority have a leader, or for
/// `START_STOP_TIMEOUT`. A timeout is no error here: `all` records what is missing.
fn wait_for_leaders(config: &ClusterConfig, all: &mut Starting, begun: Instant) -> Result<(), CommandError> {
    let client = CoordinatorThread::start(config.context.clone())
        .map_err(|e| CommandError::failure(format!("no coordinator: {e}")))?;
    let ask = || client.send(coordinator_thread::CoordinatorCommand::Op(Op::Confirm { anew: true }));
    ask();
    let mut has_printed = false;
    loop {
        all.poll();
        let Some(awaited) = all.awaited() else { return Ok(()) };
        if begun.elapsed() > START_STOP_TIMEOUT {
            return Ok(());
        }
        if begun.elapsed() > PROGRESS_DELAY && !has_printed {
            has_printed = true;
            print::note(format_args!("waiting for {awaited}"));
        }
        match client.updates.recv_timeout(POLL_INTERVAL) {
            Ok(CoordinatorUpdate::Op(Outcome::Control(ControlOutcome::Confirmed(reaches)))) => {
                let led = |(_, reach): &(ShardId, ShardReach)| matches!(reach, ShardReach::Leader { .. });
                let asked = all.roster.shards().zip(reaches);
                all.leaderless = asked.filter(|shard| !led(shard)).map(|(shard, _)| shard).collect();
                if !all.leaderless.is_empty() {
                    ask();
                }
            }
            Ok(CoordinatorUpdate::TurnedAway(why)) => {
                return Err(CommandError::failure(format!(
                    "{why}; the servers started just now are stopped again. If another bank uses these addresses, stop it, \
                     or create this one with other ports (`bank init --base-port`)"
                )));
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                return Err(CommandError::failure("the coordinator has stopped"));
            }
        }
    }
}

// ---- running processes ----

/// Finds the processes that [`up`] started for servers in `data`.
pub(super) fn running(data: &Path, roster: &Roster) -> VecMap<NodeId, Process> {
    running_among(data, roster.servers())
}

pub(super) fn running_among(data: &Path, servers: impl Iterator<Item = NodeId>) -> VecMap<NodeId, Process> {
    let with_dir_id = |server| Some((file_id(&server_dir(data, server))?, server));
    let servers_by_dir: VecMap<(u64, u64), NodeId> = servers.filter_map(with_dir_id).collect();
    let server = |(process, dir): (Process, PathBuf)| {
        let dir = file_id(&os::path_in_process(process.id(), &dir)?)?;
        Some((*servers_by_dir.get(&dir)?, process))
    };
    open_servers(os::command_lines).into_iter().filter_map(server).collect()
}

/// Opens the server processes of all banks, and returns each with its data directory.
fn open_servers(mut command_lines: impl FnMut() -> Vec<(u32, Vec<OsString>)>) -> Vec<(Process, PathBuf)> {
    let candidates = command_lines().into_iter().filter(|(_, words)| data_dir_in(words).is_some());
    let mut opened: VecMap<u32, Process> =
        candidates.filter_map(|(pid, _)| Some((pid, Process::open(pid)?))).collect();
    // An id may have passed to another process before it was opened, so only a later reading
    // counts.
    let confirm =
        |(pid, words): (u32, Vec<OsString>)| Some((opened.remove(&pid)?, data_dir_in(&words)?.into()));
    command_lines().into_iter().filter_map(confirm).collect()
}

/// Returns the id of each process that [`running`] finds.
pub(crate) fn pids(data: &Path, roster: &Roster) -> VecMap<NodeId, u32> {
    running(data, roster).into_iter().map(|(server, process)| (server, process.id())).collect()
}

/// Returns the device and inode numbers, which identify a file under any name.
fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Returns the data directory in a command line that looks like those of [`up`]: `node` with
/// `--pid-file` and `--data-dir`.
fn data_dir_in(words: &[OsString]) -> Option<&Path> {
    let after = |word: &str| words.get(words.iter().position(|other| other == word)? + 1);
    after("node").and(after("--pid-file")).and(after("--data-dir")).map(Path::new)
}

// ---- down ----

/// The servers that have a directory in `data`.
fn servers_in(data: &Path) -> impl Iterator<Item = NodeId> {
    let entries = fs::read_dir(data).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix('S')?.parse().ok().map(NodeId))
}

/// Signals all servers that [`up`] started to stop, and waits until they have. It finds them by
/// their directories, so it also works if the configuration is broken.
///
/// # Errors
///
/// No server runs and the configuration cannot be used, or a server does not exit in time. In the
/// second case, the error names the server.
pub fn down(path: &Path, data: Option<PathBuf>) -> Result<String, CommandError> {
    let broken = config_file::load(path).err();
    let data = data_dir(path, data).map_err(|e| broken.clone().map_or(e, CommandError::usage))?;
    match broken {
        Some(why) if running_among(&data, servers_in(&data)).is_empty() => {
            return Err(CommandError::usage(why));
        }
        Some(why) => {
            print::note(format_args!("{why}; the servers cannot start again until that is corrected"))
        }
        None => {}
    }
    Ok(match stop(&data, servers_in(&data))? {
        1 => "1 server has stopped".to_string(),
        count => format!("{count} servers have stopped"),
    })
}

/// Stops those of `servers` that run, and returns their number.
pub(super) fn stop(data: &Path, servers: impl Iterator<Item = NodeId>) -> Result<usize, CommandError> {
    let ending = running_among(data, servers);
    for (server, process) in &ending {
        process.terminate().or_failure(format_args!("{server} cannot be told to stop"))?;
    }
    let count = ending.len();
    let begun = Instant::now();
    for (server, process) in ending {
        if !process.ends_within(START_STOP_TIMEOUT.saturating_sub(begun.elapsed())) {
            let log = log_file(data, server);
            let message =
                format!("{server} has not ended after {START_STOP_TIMEOUT:?}; see {}", log.display());
            return Err(CommandError::failure(message));
        }
        let _ = fs::remove_file(pid_file(data, server));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_inherits_an_id_is_not_taken_for_the_server() {
        let server = "bank node --pid-file S1.pid --data-dir ours/S1";
        let stranger = "bank node --pid-file S1.pid --data-dir theirs/S1";
        for (later, expected) in
            [(server, Some("ours/S1")), (stranger, Some("theirs/S1")), ("vi notes", None)]
        {
            let mut line = server;
            let found = open_servers(|| {
                let words = std::mem::replace(&mut line, later).split(' ');
                vec![(std::process::id(), words.map(Into::into).collect())]
            });
            assert_eq!(found.first().and_then(|(_, dir)| dir.to_str()), expected);
        }
    }
}
