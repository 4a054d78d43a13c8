//! Finds the data directories of servers, and reads their states without changing them.

use std::path::{Path, PathBuf};

use crate::base::types::Time;
use crate::node::bank_dir::{is_server_dir, refuse_interrupted};
use crate::shard::Shard;
use crate::shard::drive::{self, ServerConfig};
use crate::shard::witness::Memory;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::wal::{
    DirectoryIdentity, ExpectedIdentity, FileDisk, Overlay, StorageError, Wal, holds_log, read_held_level,
    read_identity,
};

/// Returns `dir` if it is a server's data directory, and otherwise the data directories in it,
/// sorted so that S2 comes before S10.
pub(crate) fn servers(dir: &Path) -> Result<Vec<PathBuf>, CommandError> {
    if holds_log(&FileDisk::open_read_only(dir)).unwrap_or(false) {
        return Ok(vec![dir.to_path_buf()]);
    }
    refuse_interrupted(dir)?;
    let entries = std::fs::read_dir(dir).or_usage(cannot_be("read", dir))?;
    // An unreadable directory with a server's name is included, so that the fault gets reported.
    let is_data_dir =
        |dir: &Path| holds_log(&FileDisk::open_read_only(dir)).unwrap_or_else(|_| is_server_dir(dir));
    let mut dirs: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|p| is_data_dir(p)).collect();
    dirs.sort_by_key(|dir| (dir.as_os_str().len(), dir.clone()));
    if dirs.is_empty() {
        let what = "neither a server's data directory nor a directory that contains data directories";
        return Err(CommandError::usage(what).about(dir.display()));
    }
    Ok(dirs)
}

/// Returns the lowest level that any of `dirs` holds. The disk of a lost server may be unreadable.
pub(crate) fn lowest_hold(dirs: &[PathBuf]) -> Option<u32> {
    dirs.iter().filter_map(|dir| read_held_level(&FileDisk::open_read_only(dir)).ok()?).min()
}

/// Returns the state with which a server would start from `dir`. Nothing is written.
pub(crate) fn read_shard(dir: &Path) -> Result<Shard, StorageError> {
    read_shard_and_memory(dir).map(|(shard, _)| shard)
}

/// Like [`read_shard`], but also returns the server's memory as a witness: its record of how far
/// other servers have got.
pub(crate) fn read_shard_and_memory(dir: &Path) -> Result<(Shard, Memory), StorageError> {
    let disk = Overlay::new(FileDisk::open_read_only(dir));
    let (DirectoryIdentity { cluster_id, topology, server, .. }, _) = read_identity(&disk)?;
    let (mut wal, recovered) =
        Wal::open(disk, ExpectedIdentity { cluster_id: Some(cluster_id), topology, server })?;
    let (reincarnation, bytes) = wal.witness_memory();
    let memory = Memory::decode(reincarnation, bytes);
    let config = ServerConfig::of_directory(wal.identity());
    let shard = drive::restore(config, Time::default(), 0, &mut wal, recovered)?;
    Ok((shard, memory))
}
