//! Examines the directories of a bank's servers before a start: opens their logs, and excludes
//! damaged ones.

use std::path::{Path, PathBuf};

use super::{IfUnformatted, open_log, unusable};
use crate::base::config::Topology;
use crate::base::os::durable;
use crate::base::types::{NodeId, Origin};
use crate::base::vec_map::VecMap;
use crate::node::bank_dir::{OLD, server_dir};
use crate::runner::capacity::check_space;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::parallel::in_parallel;
use crate::wal::{
    DirectoryIdentity, ExpectedIdentity, FileDisk, RecoveredLog, StorageError, Wal, expect_identity,
    holds_log,
};

pub(super) type OpenedWal = (Wal<FileDisk>, RecoveredLog);

#[derive(Debug)]
pub(super) struct BankLogs {
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: u128,
    pub logs: VecMap<NodeId, OpenedWal>,
    /// The servers that are left out because their directories are damaged or empty, each with the
    /// reason.
    pub excluded: VecMap<NodeId, String>,
}

/// Opens the logs of all servers. If no directory holds a log, this creates a new bank.
///
/// # Errors
///
/// A directory is missing or belongs to another bank, or damage leaves a cluster without a
/// majority.
pub(super) fn open_logs(topology: Topology, data: &Path) -> Result<BankLogs, CommandError> {
    // Before anything is changed, this checks that all directories belong to the same bank. The
    // first one identifies the bank.
    let mut identities: Vec<(NodeId, DirectoryIdentity)> = Vec::new();
    let mut missing = None;
    let mut empty = Vec::new();
    let mut excluded = VecMap::new();
    for server in topology.roster().servers() {
        let dir = server_dir(data, server);
        if !dir.exists() {
            missing = missing.or(Some(server));
            continue;
        }
        let disk = FileDisk::open(&dir).map_err(CommandError::usage)?;
        if !holds_log(&disk).or_usage(dir.display())? {
            empty.push(server);
            continue;
        }
        let cluster_id = identities.first().map(|(_, identity)| identity.cluster_id);
        match expect_identity(&disk, ExpectedIdentity { cluster_id, topology, server }) {
            Ok((identity, _)) => identities.push((server, identity)),
            Err(StorageError::NotFormatted) => {
                excluded.insert(
                    server,
                    format!("{}: it has a log, but its identity file is missing", dir.display()),
                );
            }
            Err(e @ StorageError::Damaged { .. }) => _ = excluded.insert(server, damaged(&dir, &e)),
            Err(e) => return Err(unusable(&dir, e)),
        }
    }
    let Some((formatted, DirectoryIdentity { cluster_id, .. })) = identities.first() else {
        return match excluded.into_values().next() {
            Some(why) => Err(CommandError::usage(why)),
            None => create_bank(topology, data),
        };
    };
    if let Some(missing) = missing {
        return Err(CommandError::usage(format!(
            "{}: {formatted} is formatted but {missing} is not; restore {missing}'s directory, or start anew with --fresh",
            data.display()
        )));
    }
    for server in empty {
        excluded.insert(server, format!("{}: there is no log in it", server_dir(data, server).display()));
    }
    check_majorities(&topology, &excluded)?;

    let open = |server| {
        let dir = server_dir(data, server);
        let disk = FileDisk::open(&dir).map_err(CommandError::usage)?;
        match Wal::open(disk, ExpectedIdentity { cluster_id: Some(*cluster_id), topology, server }) {
            Ok(log) => Ok((server, Ok(log))),
            Err(e @ StorageError::Damaged { .. }) => Ok((server, Err(damaged(&dir, &e)))),
            Err(e) => Err(unusable(&dir, e)),
        }
    };
    let mut logs = VecMap::new();
    for (server, log) in in_parallel("opening", identities.iter().map(|(server, _)| *server), open)? {
        match log {
            Ok(log) => _ = logs.insert(server, log),
            Err(why) => _ = excluded.insert(server, why),
        }
    }
    check_majorities(&topology, &excluded)?;
    Ok(BankLogs { cluster_id: *cluster_id, logs, excluded })
}

fn create_bank(topology: Topology, data: &Path) -> Result<BankLogs, CommandError> {
    check_space(data, &topology)?;
    let cluster_id = rand::random();
    let blank = IfUnformatted::Format(cluster_id, Origin::Founder);
    let open = |server| {
        Ok((
            server,
            open_log(
                &server_dir(data, server),
                server,
                topology,
                topology.roster().shard_of(server),
                Some(cluster_id),
                blank,
            )?,
        ))
    };
    let logs = VecMap::from_iter(in_parallel("opening", topology.roster().servers(), open)?);
    Ok(BankLogs { cluster_id, logs, excluded: VecMap::new() })
}

fn damaged(dir: &Path, e: &StorageError) -> String {
    format!("{}/{}", dir.display(), e.what())
}

fn check_majorities(topology: &Topology, excluded: &VecMap<NodeId, String>) -> Result<(), CommandError> {
    for shard in topology.roster().shards() {
        let servers = topology.roster().servers_of(shard);
        let why: Vec<&str> = servers.filter_map(|server| Some(excluded.get(&server)?.as_str())).collect();
        if topology.roster().cluster_size() - why.len() < topology.roster().majority() {
            let what = format!(
                "{}; without that directory, {shard} has no majority; keep it for inspection",
                why.join("; ")
            );
            return Err(CommandError::usage(what));
        }
    }
    Ok(())
}

/// Moves a server's directory away if it holds a log. Returns the new path.
pub(super) fn set_aside(data: &Path, server: NodeId) -> Result<Option<PathBuf>, CommandError> {
    let dir = &server_dir(data, server);
    if !dir.exists() {
        return Ok(None);
    }
    // Taking the lock ensures that no server uses the directory.
    let disk = FileDisk::open(dir).map_err(CommandError::usage)?;
    if !holds_log(&disk).or_usage(dir.display())? {
        return Ok(None);
    }
    // W8: a directory with an open file may refuse its rename.
    drop(disk);

    let mut numbered = (1..).map(|n| data.join(OLD).join(format!("{server}-{n}")));
    let aside = numbered.find(|path| !path.exists()).expect("some number is free");
    let moved = durable::create_dirs(&data.join(OLD)).and_then(|()| durable::rename(dir, &aside));
    moved.or_usage(format_args!("{}: cannot be moved to {}", dir.display(), aside.display()))?;
    Ok(Some(aside))
}
