//! `bank resize` and `bank replace`: change the servers of a cluster while it runs.
//!
//! The command only announces the change. The cluster's leaders take the other steps by themselves
//! (M4), so an interruption leaves nothing half done, and the same command picks up from any point.
//! The configuration file gets only lineups that are decided.

mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;

use crate::base::config::{Amendment, Lineup, Lineups, Stage};
use crate::base::types::{NodeId, Origin, ShardId};
use crate::base::vec_map::VecMap;
use crate::client::config_file::{server_in, server_number};
use crate::net::address::is_local;
use crate::net::context::{Context, Endpoints};
use crate::node::bank_dir::server_dir;
use crate::node::health::leadership::leader_among;
use crate::node::health::poll::learn_servers;
use crate::node::health::{StatusByServer, describe_change, describe_copies, list, servers_are};
use crate::node::http::readiness;
use crate::operate::access::certify_added;
use crate::operate::configuration::{self, advise_start, argument};
use crate::operate::init::format_servers;
use crate::operate::server_list::{EditedFile, new_servers};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::print::layout::{cluster, count, fold};
use crate::terminal::print::{self, progress};
use crate::terminal::signals;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AskError};
use crate::transport::admin::growth::outdated_file;
use crate::transport::admin::status::Status;
use crate::wal::{FileDisk, is_formatted};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that servers may take to elect a leader, to decide a step, or to hear of one.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which Ctrl-C waits for a step that has been sent, so that the file gets its result
/// and the new servers start.
const INTERRUPT_DELAY: Duration = Duration::from_secs(2);

/// The cluster and the change that a user has named.
pub enum Target {
    /// A cluster, and its new number of servers. A cancellation needs no number.
    Cluster(ShardId, Option<usize>),
    /// The name of the server to replace.
    Server(String),
}

/// Arguments of `bank resize` and `bank replace`.
pub struct ResizeArgs {
    pub config: PathBuf,
    pub target: Target,
    /// The hosts to which the new servers are assigned round-robin. Without any, they run on this
    /// machine.
    pub hosts: Vec<String>,
    pub base_port: Option<u16>,
    /// The parent of the servers' directories. The default is the directory of the configuration.
    pub data_dir: Option<PathBuf>,
    pub is_cancellation: bool,
    /// Whether the user has already confirmed a risky change, with `--yes`.
    pub is_confirmed: bool,
    /// The time after which the command fails if the change makes no progress.
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    /// This many members.
    Size(usize),
    Without(NodeId),
}

/// A change of one cluster, which has been announced or is complete.
pub(crate) struct Change<'a> {
    args: &'a ResizeArgs,
    /// The configuration, with all that the servers have told of their lineups.
    context: Context,
    /// The lineups in the file.
    written: Lineups,
    shard: ShardId,
    /// The last status of each server that answers.
    statuses: VecMap<NodeId, Status>,
    /// The servers that the cluster had according to the file, or has had since.
    involved: BTreeSet<NodeId>,
    interrupt: Receiver<()>,
    /// Keeps a second command from choosing the same numbers for another cluster.
    _lock: File,
}

impl<'a> Change<'a> {
    /// Announces or cancels the change, unless that has been done, and updates the configuration.
    ///
    /// # Errors
    ///
    /// The bank is not ready for the change, or the user declines.
    pub(crate) fn begin(args: &'a ResizeArgs) -> Result<Change<'a>, CommandError> {
        let path = &args.config;
        let listed = configuration::load(path)?.context;
        let mut change = Change {
            args,
            written: listed.lineups.clone(),
            context: listed.clone(),
            shard: ShardId(1),
            statuses: VecMap::new(),
            involved: BTreeSet::new(),
            interrupt: signals::interrupt()?,
            _lock: lock(path)?,
        };
        change.look()?;
        if let Some(why) = outdated_file(&change.context.roster(), change.statuses.values()) {
            return Err(CommandError::usage(why).about(path.display()));
        }

        let (shard, goal) = change.goal()?;
        change.shard = shard;
        change.involved = &listed.roster().lineup(shard).listed() | &change.lineup().listed();
        // A file that cannot be written stops the command before the cluster decides anything.
        EditedFile::new(path, &change.context)?.write(path)?;

        match goal {
            None => change.cancel(&listed.roster().lineup(shard))?,
            Some(goal) if goal.is_served_by(&change.lineup()) => change.announce_addresses()?,
            Some(goal) => change.announce(goal)?,
        }
        change.format_new_servers()?;
        change.write_file()?;
        Ok(change)
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    pub(crate) fn lineup(&self) -> Lineup {
        self.context.roster().lineup(self.shard)
    }

    /// Whether this command creates, starts and stops the servers itself.
    pub(crate) fn is_local(&self) -> bool {
        let lineup = self.lineup();
        let is_here = |server: &NodeId| is_local(self.context.addresses[server].peer.host());
        let has_directory = |server: &NodeId| server_dir(self.data_dir(), *server).is_dir();

        self.args.hosts.is_empty()
            && lineup.listed().iter().all(is_here)
            && lineup.members.iter().any(has_directory)
    }

    fn data_dir(&self) -> &Path {
        self.args.data_dir.as_deref().or(self.args.config.parent()).unwrap_or(Path::new(""))
    }

    /// The servers that have retired in this change.
    pub(crate) fn retired(&self) -> Vec<NodeId> {
        Vec::from_iter(&self.involved & &self.lineup().retired)
    }

    /// Returns the cluster that the user has named, and what is to become of it. A cancellation has
    /// no goal.
    fn goal(&self) -> Result<(ShardId, Option<Goal>), CommandError> {
        let roster = self.context.roster();
        let (shard, goal) = match &self.args.target {
            Target::Cluster(shard, _) if !roster.has_shard(*shard) => {
                let why =
                    format!("the bank has no {}; accepted: C1 to C{}", cluster(*shard), roster.clusters());
                return Err(CommandError::usage(why));
            }
            Target::Cluster(shard, size) => (*shard, size.map(Goal::Size)),
            Target::Server(name) => {
                let server = match server_number(name).filter(|server| roster.is_retired(*server)) {
                    Some(retired) => retired,
                    None => server_in(&roster, name).map_err(CommandError::usage)?,
                };
                (roster.shard_of(server), Some(Goal::Without(server)))
            }
        };
        Ok((shard, goal.filter(|_| !self.args.is_cancellation)))
    }

    /// Asks all servers for their statuses and their lineups.
    fn look(&mut self) -> Result<(), CommandError> {
        let answers = learn_servers(&mut self.context);
        let refusal = answers.values().find_map(|answer| match answer {
            Err(AskError::Refused(why)) => Some(why.clone()),
            _ => None,
        });
        self.statuses =
            answers.into_iter().filter_map(|(server, answer)| Some((server, answer.ok()?))).collect();

        match refusal {
            _ if !self.statuses.is_empty() => Ok(()),
            Some(why) => Err(CommandError::usage(why)),
            None => Err(CommandError::failure(advise_start(&self.context, &self.args.config))),
        }
    }

    /// Waits a moment, and then looks again.
    fn poll(&mut self) -> Result<(), CommandError> {
        if self.interrupt.recv_timeout(POLL_INTERVAL).is_ok() {
            return Err(CommandError::new(Exit::Interrupted, format!("interrupted{}", self.how_to_go_on())));
        }
        self.look()
    }

    fn how_to_go_on(&self) -> String {
        let lineup = self.lineup();
        let command = plan::command_for(self.shard, &lineup, &argument(&self.args.config));
        match lineup.stage() {
            Stage::Settled => String::new(),
            Stage::Announced => {
                format!("; the change goes on: `{command}` waits for it, and --cancel ends it")
            }
            Stage::Switched => format!("; the change is decided, and `{command}` completes it"),
        }
    }

    fn answers(&self) -> StatusByServer<'_> {
        self.statuses.iter().map(|(server, status)| (*server, status)).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        leader_among(self.lineup().members.iter().filter_map(|server| self.statuses.get(server)))
    }

    /// Checks a new change, lets the user confirm it, and has the cluster decide its announcement.
    fn announce(&mut self, goal: Goal) -> Result<(), CommandError> {
        let ResizeArgs { config: path, hosts, base_port, .. } = self.args;
        let begun = Instant::now();
        while let Some(why) = plan::obstacle(&self.context, &self.answers(), &argument(path)) {
            // Servers that have just started need a moment for their elections and their level.
            let is_young = self.statuses.values().any(|status| status.uptime < SETTLE_TIMEOUT);
            let is_changing = self.context.lineups.iter().any(|(_, lineup)| lineup.stage() != Stage::Settled);
            if is_changing || begun.elapsed() > SETTLE_TIMEOUT / if is_young { 2 } else { 5 } {
                return Err(CommandError::failure(why));
            }
            self.poll()?;
        }

        let lineup = self.lineup();
        let (wanted, leaving) = goal.moves(&lineup, &self.context, &self.answers());
        let new = new_servers(&self.context, wanted, hosts, *base_port)?;
        let joining = BTreeSet::from_iter(new.keys().copied());
        self.check_new_servers(&new)?;

        let mut addresses = self.context.address_book(lineup.listed());
        addresses.extend(new.iter().map(|(server, at)| (*server, at.texts())));
        let amendment = Amendment::Announce { joining, leaving, addresses };
        let next = lineup.amended(&amendment).expect("the plan is for this lineup");
        let mut future = self.context.clone();
        future.learn(&Lineups::of(self.shard, next.clone()));
        let file = EditedFile::new(path, &future)?;
        self.confirm(plan::risk(self.shard, &next, &future))?;

        if future.security().is_some() && !next.joining.is_empty() {
            certify_added(path, file.config, &Vec::from_iter(next.joining.iter().copied()))?;
        }
        self.involved.extend(next.listed());
        self.amend(&amendment)?;
        if !next.joining.iter().all(|server| self.lineup().has_had(*server))
            || !goal.is_served_by(&self.lineup())
        {
            return Err(CommandError::failure(
                "another command has changed the cluster meanwhile; try again",
            ));
        }
        print::note(describe_change(self.shard, &next));
        Ok(())
    }

    fn check_new_servers(&self, new: &BTreeMap<NodeId, Endpoints>) -> Result<(), CommandError> {
        let is_here = |at: &Endpoints| is_local(at.peer.host());
        let is_cluster_here =
            self.lineup().members.iter().all(|member| is_here(&self.context.addresses[member]));
        if is_cluster_here && !new.values().all(is_here) {
            return Err(CommandError::usage(
                "--host: the servers of this cluster listen only on this machine; first give them addresses \
                 that other hosts can reach",
            ));
        }

        let mut dirs = new.keys().map(|server| server_dir(self.data_dir(), *server));
        match dirs.find(|dir| dir.exists()) {
            Some(dir) => Err(CommandError::usage("is there already; move it away").about(dir.display())),
            None => Ok(()),
        }
    }

    fn confirm(&self, risk: Option<String>) -> Result<(), CommandError> {
        let Some(risk) = risk else { return Ok(()) };
        print::note(fold(&risk));

        let question = format!("Type yes to change {}:", cluster(self.shard));
        if self.args.is_confirmed || print::is_interactive() && print::confirm(question) {
            return Ok(());
        }
        Err(CommandError::usage("not confirmed, so nothing was changed; --yes confirms the change"))
    }

    /// Tells the cluster if the file has another address for a joining server than it knows.
    fn announce_addresses(&mut self) -> Result<(), CommandError> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let lineup = self.lineup();
        let addresses = self.context.address_book(lineup.listed());

        let known = self.statuses[&leader].lineup.known.get(self.shard).map(|known| &known.addresses);
        let has_moved =
            |server: &NodeId| known.is_some_and(|known| known.get(server) != addresses.get(server));
        if lineup.joining.iter().any(has_moved) {
            self.amend(&Amendment::Announce { joining: lineup.joining, leaving: lineup.leaving, addresses })?;
        }
        Ok(())
    }

    /// Cancels the announced change. `written` is the lineup in the file.
    fn cancel(&mut self, written: &Lineup) -> Result<(), CommandError> {
        let before = self.lineup();
        let is_cancelled = written.joining.first().is_some_and(|server| before.retired.contains(server));
        if before.stage() == Stage::Settled && !is_cancelled {
            self.write_file()?;
            let members = list(&Vec::from_iter(before.members));
            let why = format!(
                "nothing was cancelled: {} consists of {members}, and is not changing",
                cluster(self.shard)
            );
            return Err(CommandError::failure(why));
        }
        if before.stage() == Stage::Announced {
            self.amend(&Amendment::Cancel)?;
        }

        let after = self.lineup();
        if after.stage() == Stage::Switched || after.epoch > before.epoch {
            self.write_file()?;
            let why = format!("it is too late to cancel: {} has its new members", cluster(self.shard));
            return Err(CommandError::failure(why + &self.how_to_go_on()));
        }
        Ok(())
    }

    /// Sends a step to the leader until the cluster has decided that one, or another in its place.
    fn amend(&mut self, amendment: &Amendment) -> Result<(), CommandError> {
        let version = self.lineup().version;
        let command = AdminCommand::Amend { version, amendment: amendment.clone() };
        let name = cluster(self.shard);
        let undecided = format!(
            "{name} has not decided the step, but may still do so; see `bank status`, and repeat the command"
        );
        let begun = Instant::now();

        while self.lineup().version == version {
            if begun.elapsed() > SETTLE_TIMEOUT.max(self.args.timeout.min(6 * SETTLE_TIMEOUT)) {
                return Err(CommandError::failure(undecided));
            }
            match self.leader().map(|leader| connection::ask(&self.context, leader, &command)) {
                Some(Ok(AdminReport::Failed(why)) | Err(AskError::Refused(why))) => {
                    return Err(CommandError::usage(why));
                }
                _ if begun.elapsed() < INTERRUPT_DELAY => {
                    thread::sleep(POLL_INTERVAL);
                    self.look()?;
                }
                _ => self.poll().map_err(|e| CommandError::new(e.exit, format!("{e}; {undecided}")))?,
            }
        }
        Ok(())
    }

    /// Creates the directories of the joining servers, if they run on this machine. That comes
    /// before the file lists them, so that `bank up` can start whatever it lists.
    fn format_new_servers(&self) -> Result<(), CommandError> {
        let needs_directory = |server: &NodeId| {
            let disk = FileDisk::open_read_only(server_dir(self.data_dir(), *server));
            !is_formatted(&disk).unwrap_or(false)
        };
        let new =
            self.lineup().joining.into_iter().filter(|server| self.is_local() && needs_directory(server));

        let Context { cluster_id, topology, .. } = self.context;
        format_servers(
            self.data_dir(),
            cluster_id,
            topology,
            &self.context.roster(),
            Origin::Replacement,
            new,
        )
    }

    fn write_file(&mut self) -> Result<(), CommandError> {
        if self.written != self.context.lineups {
            EditedFile::new(&self.args.config, &self.context)?.write(&self.args.config)?;
            self.written = self.context.lineups.clone();
        }
        Ok(())
    }

    /// Says what to start where, if some joining servers do not run yet.
    pub(crate) fn directions(&self) -> Option<String> {
        let mut lines = Vec::new();
        for server in self.lineup().joining.iter().filter(|server| !self.statuses.contains_key(server)) {
            let host = self.context.addresses[server].peer.host();
            lines.push(format!(
                "  on {host}: bank node --config cluster.toml --server {server} --data-dir {server} --format"
            ));
        }

        let secrets = self.context.security().map_or(String::new(), |security| {
            format!(
                ", with its own certificate and key, ca.crt and users.toml from {}",
                security.dir().display()
            )
        });
        let first =
            format!("Copy {} to each new server{secrets}. Then start them:", self.args.config.display());
        (!lines.is_empty()).then(|| format!("{}\n{}", fold(&first), lines.join("\n")))
    }

    /// Waits until the old servers can be switched off. `check` may end the wait with an error.
    ///
    /// # Errors
    ///
    /// The user interrupts, the change makes no progress, or somebody has cancelled it.
    pub(crate) fn complete(
        &mut self,
        mut check: impl FnMut() -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let wanted = self.lineup().future_members();
        let bar = progress::bar(true, 100, "{msg} {wide_bar} {pos} %").with_message(cluster(self.shard));
        let waited = self.await_release(&mut check, |percent| bar.set_position(percent));
        bar.finish_and_clear();
        waited?;

        if self.lineup().members != wanted {
            return Err(CommandError::failure("another command has cancelled the change"));
        }
        self.await_calm()
    }

    /// Whether the lineup is settled, and a majority of its members have it on disk (M4). A growth
    /// releases nobody, so only a leader of the new epoch proves the latter.
    fn is_complete(&self) -> bool {
        let lineup = self.lineup();
        let leader = self.leader().and_then(|leader| self.statuses.get(&leader));
        lineup.stage() == Stage::Settled && leader.is_some_and(|leader| leader.ballot.epoch() >= lineup.epoch)
    }

    fn await_release(
        &mut self,
        check: &mut impl FnMut() -> Result<(), CommandError>,
        show: impl Fn(u64),
    ) -> Result<(), CommandError> {
        let mut best = None;
        let mut progressed = Instant::now();
        while !self.is_complete() {
            let lineup = self.lineup();
            let copies = lineup.future_members().into_iter().filter_map(|server| self.statuses.get(&server));
            let copied = |server| self.statuses.get(server).map_or(0, Status::copied_percent);
            show(lineup.joining.iter().map(copied).min().unwrap_or(100));

            // A percent of a large copy may take longer than the timeout, so bytes count.
            let reached = Some((lineup.version, copies.map(Status::copied_bytes).sum::<u64>()));
            let is_copying = lineup.joining.iter().any(|server| (1..100).contains(&copied(server)));
            if best.is_none_or(|(version, _)| version < lineup.version) || is_copying && reached != best {
                best = reached;
                progressed = Instant::now();
            }
            if progressed.elapsed() > self.args.timeout {
                let state = describe_copies(&lineup, &self.answers());
                let why = format!("no progress for {} s: {state}", self.args.timeout.as_secs());
                return Err(CommandError::failure(why + &self.how_to_go_on()));
            }

            check().map_err(|e| CommandError::failure(e.message + &self.how_to_go_on()))?;
            self.poll()?;
            self.write_file()?;
        }
        Ok(())
    }

    /// Waits until the running members are ready, and all running servers have heard of the
    /// result. They refuse the certificates of retired servers from then on.
    fn await_calm(&mut self) -> Result<(), CommandError> {
        let lineup = self.lineup();
        let begun = Instant::now();
        loop {
            let is_late = |status: &&Status| {
                let version = status.lineup.known.get(self.shard).map_or(0, |known| known.version);
                let is_unready =
                    lineup.members.contains(&status.server) && readiness(status, status.uptime).is_err();
                version < lineup.version || is_unready
            };
            let late = Vec::from_iter(self.statuses.values().filter(is_late).map(|status| status.server));
            if late.is_empty() {
                return Ok(());
            }
            if begun.elapsed() > SETTLE_TIMEOUT {
                let late = servers_are(&late, "not ready, or not aware of the change yet");
                print::note(format_args!("warning: {late}; see `bank status`"));
                return Ok(());
            }
            self.poll()?;
        }
    }

    /// Describes the result.
    pub(crate) fn summary(&self) -> String {
        let members = Vec::from_iter(self.lineup().members);
        let size = count(members.len() as u64, "server");
        let mut lines = vec![format!("{} has {size}: {}.", cluster(self.shard), list(&members))];

        let retired = self.retired();
        if !retired.is_empty() {
            let state = if self.is_local() { "stopped" } else { "ready to be switched off" };
            let retired = servers_are(&retired, &format!("retired and {state}"));
            lines.push(format!("{retired}. The directory of a retired server is no longer needed."));
        }
        if !self.is_local() && !self.context.lineups.is_empty() {
            lines.push(format!(
                "Copy {} to all hosts and programs. Nothing has to restart.",
                self.args.config.display()
            ));
        }
        fold(&lines.join("\n"))
    }
}

/// Locks the directory of the configuration, because the file itself gets replaced.
fn lock(config: &Path) -> Result<File, CommandError> {
    let path = std::fs::canonicalize(config).or_usage(cannot_be("read", config))?;
    let dir = path.parent().unwrap_or(&path);
    let file = File::open(dir).or_usage(cannot_be("read", dir))?;

    let why = "another `bank resize` or `bank replace` is running; wait for it, or interrupt it";
    file.try_lock().map_err(|_| CommandError::failure(why).about(config.display()))?;
    Ok(file)
}
