//! The *founding level*: the highest level (version) of rules that is supported by the release that
//! formatted the directories of all servers together.
//!
//! The level is stored in the name of an empty file, such as `level-10`, so it cannot be torn.
//! Without the file, the level is 0, and a leader waits for the reports of all servers before it
//! goes beyond the level at which its shard serves.

use std::io;

use super::StorageError;
use super::disk::Disk;
use super::writer::{Wal, io_error};
use crate::base::types::Origin;

const PREFIX: &str = "level-";

impl<D: Disk> Wal<D> {
    /// Records the founding level in a directory that was just formatted.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed.
    pub fn record_founding_level(&self, level: u32) -> Result<(), StorageError> {
        let name = format!("{PREFIX}{level}");
        match self.disk.create(&name) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(io_error(&name, "create")(e)),
            _ => self.disk.sync_dir().map_err(io_error(".", "sync the directory")),
        }
    }
}

/// Returns the founding level of a directory with the files `names`. Only a directory that was
/// formatted together with the rest of the bank has one: any other may have kept the file from an
/// earlier bank.
pub(super) fn founding_level(origin: Origin, names: &[String]) -> u32 {
    if origin != Origin::Founder {
        return 0;
    }
    let levels = names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok());
    levels.min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_founder_with_the_file_has_a_founding_level() {
        let names = ["identity", "level-4", "level-four"].map(String::from);
        assert_eq!(founding_level(Origin::Founder, &names), 4);
        assert_eq!(founding_level(Origin::Founder, &names[..1]), 0);
        assert_eq!(founding_level(Origin::Provisional, &names), 0);
        assert_eq!(founding_level(Origin::Replacement, &names), 0);
    }
}
