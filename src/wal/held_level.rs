//! The *held level*: a level of rules that an operator does not want the cluster to exceed, so that
//! its servers can go back to an earlier release.
//!
//! The level is stored in the name of an empty file, such as `hold-9`, which needs no new format of
//! the directory. A restart without the operator's flag therefore does not make an upgrade final.

use std::io;

use super::disk::Disk;
use super::retention::remove_if_present;
use super::writer::{Wal, fatal_error};
use crate::base::config::Rules;
use crate::base::config::rules::SERVING_LEVEL;

const PREFIX: &str = "hold-";

/// The error of a directory whose hold keeps its shard from serving.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory is held at level {0}, and this release serves only from level {SERVING_LEVEL} on; with `bank up` \
     or `bank node`, `--hold-level {SERVING_LEVEL}` raises it that far, after which no release before 0.9.0 can open it"
)]
pub(crate) struct HeldTooLow(u32);

/// Checks that a shard with `rules` serves, or that its hold lets it rise until it does (P8).
pub(crate) fn check_hold(held_level: Option<u32>, rules: Rules) -> Result<(), HeldTooLow> {
    match held_level {
        Some(held) if held < SERVING_LEVEL && !rules.can_serve() => Err(HeldTooLow(held)),
        _ => Ok(()),
    }
}

/// Returns the held level of a directory, without opening its log.
pub(crate) fn read_held_level(disk: &impl Disk) -> io::Result<Option<u32>> {
    Ok(among(&disk.list()?))
}

pub(super) fn file_name(level: u32) -> String {
    format!("{PREFIX}{level}")
}

/// Returns the held level of a directory with the files `names`.
pub(super) fn among(names: &[String]) -> Option<u32> {
    names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).min()
}

impl<D: Disk> Wal<D> {
    pub(crate) fn held_level(&self) -> Option<u32> {
        self.held_level
    }

    /// Stores the held level durably, or removes it.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be written.
    pub(crate) fn set_held_level(&mut self, level: Option<u32>) -> io::Result<()> {
        if let Some(level) = level
            && let Err(e) = self.disk.create(&file_name(level))
            && e.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(e);
        }
        if let Some(earlier) = self.held_level.filter(|earlier| Some(*earlier) != level) {
            remove_if_present(&self.disk, &file_name(earlier))?;
        }
        self.held_level = level;
        self.disk.sync_dir().map_err(fatal_error)
    }
}
