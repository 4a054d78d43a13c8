//! Collects the inputs of an audit: a state and a copy of the journal from each server, or from a
//! backup.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::AuditSubject;
use super::cuts::Cuts;
use super::memories::Memories;
use super::report::{AuditDifference, Differences};
use crate::bank::named::{Anchor, SplitStatus};
use crate::base::config::{Cut, Topology};
use crate::base::types::{NodeId, ShardId};
use crate::journal::cold::reported_error;
use crate::journal::{AuditAnswer, AuditRequest, AuditedState, JournalCopy};
use crate::ledger::Account;
use crate::node::health::poll::{learn_and_look, poll_while_settling};
use crate::operate::backup::{
    StoredBackup, find_manifest, journal_dir, journal_disk, members, read_for_audit,
};
use crate::operate::configuration::{self, advise_start};
use crate::operate::data_dirs::{read_shard_and_memory, servers};
use crate::operate::read_ahead::{ReadAhead, reads_of};
use crate::shard::EventChunk;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use crate::wal::{DirectoryIdentity, Disk, FileDisk, read_identity};

/// The time that a server may take for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of times that the states are collected, if a split happens while they are
/// read.
const ATTEMPTS: usize = 2;

/// The facts that one server's state claims, which the audit checks against the journal.
#[derive(Default)]
pub(super) struct ClaimedState {
    /// The length and the hash of the journal.
    pub head: Anchor,
    /// The settled time in nanoseconds: the journal has every event of the shard with a stamp up to
    /// this time.
    pub settled: u64,
    pub balances: Vec<(Account, i128)>,
    /// See [`AuditAnswer::Votes`].
    pub votes: BTreeSet<u128>,
    /// The length of the journal before the audit read any state. All participants had voted on the
    /// transactions up to that position. It is `None` for a backup, and if only one shard is
    /// audited from directories; all events then count as written before the audit.
    pub earlier_length: Option<u64>,
    /// See [`AuditAnswer::Growth`].
    pub growth: Option<Box<SplitStatus>>,
}

impl ClaimedState {
    pub(super) fn cuts(&self) -> &[Cut] {
        self.growth.as_ref().map_or(&[], |growth| growth.map.cuts())
    }

    /// Whether the shard is a child that is still copying its parent's journal up to its cut.
    pub(super) fn is_copying(&self) -> bool {
        self.growth.as_ref().and_then(|growth| growth.copy).is_some_and(|copy| copy.fault.is_none())
    }
}

pub(super) struct AuditSource {
    pub claim: ClaimedState,
    pub copy: JournalCopy,
}

impl AuditSource {
    fn add(&mut self, page: AuditAnswer) {
        let AuditSource { claim, copy } = self;
        match page {
            AuditAnswer::Head(head, settled) => {
                claim.head = head;
                claim.settled = settled;
            }
            AuditAnswer::Balances(balances) => claim.balances.extend(balances),
            AuditAnswer::Tail(pieces) => copy
                .tail
                .extend(pieces.into_iter().map(|(start, end, bytes)| EventChunk { start, end, bytes })),
            AuditAnswer::Files(files) => copy.inventory.files.extend(files),
            AuditAnswer::Rejected(names) => copy.inventory.rejected.extend(names),
            AuditAnswer::Votes(votes) => claim.votes.extend(votes),
            AuditAnswer::Growth(growth) => claim.growth = Some(growth),
            AuditAnswer::End | AuditAnswer::Bytes(_) => {}
        }
    }

    pub(super) fn on_disk(
        name: String,
        state: AuditedState,
        disk: impl Disk + 'static,
    ) -> io::Result<AuditSource> {
        let pages = state.pages(&disk)?;
        let copy = JournalCopy::new(name, move |extent| extent.read(&disk));
        let mut source = AuditSource { claim: ClaimedState::default(), copy };
        for page in pages {
            source.add(page);
        }
        Ok(source)
    }

    /// Queries a running server.
    fn of_server(context: &Context, server: NodeId, status: &Status) -> io::Result<AuditSource> {
        let mut connection = AdminConnection::open(context, server, ANSWER_TIMEOUT)
            .map(ReadAhead::new)
            .map_err(io::Error::other)?;
        let mut request = AuditRequest::BeginWithVotes;
        let mut pages = Vec::new();
        while !matches!(pages.last(), Some(AuditAnswer::End)) {
            pages.push(ask(&mut connection, &[AdminCommand::Audit(request)])?);
            request = AuditRequest::Continue;
        }
        let read = move |extent| match ask(&mut connection, &reads_of(extent))? {
            AuditAnswer::Bytes(bytes) => Ok(bytes.0.to_vec()),
            _ => Err(io::Error::other("the server sent an unexpected answer")),
        };
        let earlier_length = Some(status.ledger.as_ref().map_or(0, |ledger| ledger.journal.length));
        let claim = ClaimedState { earlier_length, ..ClaimedState::default() };
        let mut source = AuditSource { claim, copy: JournalCopy::new(server.to_string(), read) };
        for page in pages {
            source.add(page);
        }
        Ok(source)
    }
}

/// See [`ReadAhead::ask`].
fn ask(connection: &mut ReadAhead, commands: &[AdminCommand]) -> io::Result<AuditAnswer> {
    match connection.ask(commands, ANSWER_TIMEOUT).map_err(io::Error::other)? {
        AdminReport::Audit(answer) => Ok(answer),
        AdminReport::Failed(why) => Err(reported_error(why)),
        _ => Err(io::Error::other("the server sent an unexpected answer")),
    }
}

/// Returns the error for a backup that was given in place of a bank.
fn backup_given_error(dir: &Path) -> CommandError {
    CommandError::usage(format!("{0} is a backup; audit it with --backup {0}", configuration::quoted(dir)))
}

/// Says that the audit leaves out a server that does not count (M5). One that joins has only a part
/// of the journal, and one that has left need not keep it.
fn note_no_member(name: &str) {
    print::note(format_args!("note: {name} is not audited, because it is no member of its cluster"));
}

/// Everything that an audit reads.
pub(super) struct AuditSources {
    pub topology: Topology,
    /// The sources of each shard that has joined the bank, in shard order.
    pub shards: Vec<Vec<AuditSource>>,
    /// The problems found while collecting the sources, such as servers that cannot be audited.
    pub differences: Differences,
}

impl AuditSources {
    pub(super) fn new(topology: Topology) -> AuditSources {
        let shards = topology.roster().shards().map(|_| Vec::new()).collect();
        AuditSources { topology, shards, differences: Differences::default() }
    }

    /// Calls `take` to collect the sources, and calls it again if a cut appears on one side only.
    /// That happens if a parent's states were read before its cut, and its child's states after it.
    pub(super) fn collect_with_retry(
        mut take: impl FnMut() -> Result<AuditSources, CommandError>,
    ) -> Result<AuditSources, CommandError> {
        for _ in 1..ATTEMPTS {
            let sources = take()?;
            if Cuts::of(&sources).one_sided(&sources).is_empty() {
                return Ok(sources);
            }
        }
        take()
    }

    pub(super) fn of(subject: &AuditSubject) -> Result<AuditSources, CommandError> {
        let sources = match subject {
            // The configuration in a backup points to the running bank, which is not what the user
            // wants to audit.
            AuditSubject::Servers(path)
                if let Some(dir) = path.parent()
                    && find_manifest(dir).is_ok() =>
            {
                Err(backup_given_error(dir))
            }
            AuditSubject::Directories(dirs)
                if let Some(dir) = dirs.iter().find(|dir| find_manifest(dir).is_ok()) =>
            {
                Err(backup_given_error(dir))
            }
            AuditSubject::Servers(config) => AuditSources::of_servers(config),
            AuditSubject::Directories(dirs) => AuditSources::of_directories(dirs),
            AuditSubject::Backup(dir) => AuditSources::of_backup(dir),
        }?;
        match sources.differences.listed().first() {
            Some(first) if sources.shards.iter().all(Vec::is_empty) => Err(CommandError::usage(first)),
            _ => Ok(sources),
        }
    }

    /// Groups the sources in `found` by shard, and leaves out the clusters that have not joined
    /// according to any state (G2). The string of each source is the name of its server or
    /// directory.
    pub(super) fn of_joined_clusters(
        topology: Topology,
        found: Vec<(ShardId, String, io::Result<AuditSource>)>,
    ) -> AuditSources {
        let counts = found
            .iter()
            .filter_map(|(.., source)| Some(source.as_ref().ok()?.claim.growth.as_ref()?.clusters));
        let roster = topology.roster().with_clusters(counts.max().unwrap_or_default());
        let mut sources = AuditSources::new(topology);
        sources.shards.resize_with(roster.clusters().into(), Vec::new);
        for (shard, name, source) in found.into_iter().filter(|(shard, ..)| roster.has_shard(*shard)) {
            match source {
                Ok(source) => sources.shards[shard.index()].push(source),
                Err(e) => sources
                    .differences
                    .add(AuditDifference::new(shard, format!("not audited: {e}")).on_server(&name)),
            }
        }
        sources
    }

    fn of_servers(config: &Path) -> Result<AuditSources, CommandError> {
        let mut context = configuration::load(config)?.context;
        let (answers, health) = poll_while_settling(|| learn_and_look(&mut context));
        let context = &context;
        if answers.values().all(|answer| matches!(answer, Err(AskError::Unreachable(_)))) {
            let advice = advise_start(context, config);
            return Err(CommandError::usage(format!("{advice}, or audit their directories with --dirs")));
        }
        let mut found = Vec::new();
        for (server, status) in answers {
            if !context.roster().is_member(server) {
                note_no_member(&server.to_string());
                continue;
            }
            let source = status
                .map_err(io::Error::other)
                .and_then(|status| AuditSource::of_server(context, server, &status));
            found.push((context.roster().shard_of(server), server.to_string(), source));
        }
        let mut sources = AuditSources::of_joined_clusters(context.topology, found);
        // W4: the ledger of an empty or stale shard may add up too, so report the health findings
        // about stale disks.
        for (server, finding) in health.findings() {
            if finding.is_about_stale_data() {
                let difference = AuditDifference::new(context.roster().shard_of(*server), &finding.text);
                sources.differences.add(difference.on_server(&server.to_string()));
            }
        }
        let counted = sources.shards.len();
        if counted > context.roster().clusters().into() {
            let problem = format!(
                "the bank has a cluster C{counted}, which this file lacks; use the file of the servers"
            );
            return Err(CommandError::usage(problem).about(config.display()));
        }
        Ok(sources)
    }

    fn of_directories(dirs: &[PathBuf]) -> Result<AuditSources, CommandError> {
        let dirs = dirs.iter().map(|dir| servers(dir)).collect::<Result<Vec<_>, _>>()?.concat();
        let identify =
            |dir: &PathBuf| read_identity(&FileDisk::open_read_only(dir)).map(|(identity, _)| identity);
        let identities = dirs.iter().map(|dir| identify(dir).map_err(|e| e.what()).or_failure(dir.display()));
        let identities: Vec<_> = identities.collect::<Result<_, _>>()?;
        let first = *identities.first().ok_or_else(|| CommandError::usage("name a directory to audit"))?;
        let has_several_shards = identities.iter().any(|other| other.shard != first.shard);
        let mut lineups = vec![members::beside(&dirs)];
        let mut read = Vec::new();
        let mut memories = Memories::default();
        let mut lengths = vec![None; dirs.len()];
        if has_several_shards {
            for (dir, length) in dirs.iter().zip(&mut lengths) {
                *length = Some(0);
                if let Ok((shard, memory)) = read_shard_and_memory(dir) {
                    *length = Some(shard.bank().ledger().head().position);
                    memories.add_witness(memory);
                }
            }
        }
        for ((dir, identity), earlier_length) in dirs.iter().zip(identities).zip(lengths) {
            let name = dir.display().to_string();
            if (identity.cluster_id, identity.topology) != (first.cluster_id, first.topology) {
                let other = dirs[0].display();
                return Err(CommandError::usage(format!("{name} and {other} belong to different banks")));
            }
            let state = read_shard_and_memory(dir).map_err(|e| io::Error::other(e.what()));
            let mut source = state.and_then(|(shard, memory)| {
                lineups.push(members::in_state(shard.bank()));
                memories.add_log(&name, &shard, &memory);
                AuditSource::on_disk(name.clone(), AuditedState::of(&shard), FileDisk::open_read_only(dir))
            });
            if let Ok(source) = &mut source {
                source.claim.earlier_length = earlier_length;
            }
            read.push((identity, name, source));
        }

        let lineups = members::newest(lineups);
        let mut found = Vec::new();
        for (DirectoryIdentity { server, shard, .. }, name, source) in read {
            match lineups.get(shard).is_none_or(|lineup| lineup.members.contains(&server)) {
                true => found.push((shard, name, source)),
                false => note_no_member(&name),
            }
        }
        let mut sources = AuditSources::of_joined_clusters(first.topology, found);
        for shard in (1..).map(ShardId).take(sources.shards.len()) {
            memories.compare(first.topology, shard, lineups.get(shard), &mut sources.differences);
        }
        Ok(sources)
    }

    fn of_backup(backup: &Path) -> Result<AuditSources, CommandError> {
        find_manifest(backup)?;
        let StoredBackup { topology, banks, .. } = read_for_audit(backup)?;
        let mut found = Vec::new();
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            let name = journal_dir(backup, shard).display().to_string();
            let source =
                AuditSource::on_disk(name.clone(), AuditedState::of_bank(&bank), journal_disk(backup, shard));
            found.push((shard, name, source));
        }
        Ok(AuditSources::of_joined_clusters(topology, found))
    }
}
