//! *Freezes* the log of a running server: describes it as a crash at this instant would leave it,
//! so that a slow reader on another machine sees a single point in time.
//!
//! The log never changes before its sync point (the end of what is known to be durable), and the
//! server has acknowledged nothing after that point (W1). A snapshot never changes at all. Only the
//! small files therefore have to be read immediately.

use std::io;

use serde::{Deserialize, Serialize};

use super::disk::{Disk, DiskFile};
use super::format::{IDENTITY, segment_number};
use super::metadata_copies::find_identity;
use super::sync_point::{SYNC_POINT, read_sync_point};
use super::witness_files::WITNESS;
use super::writer::io_error;
use super::{StorageError, snapshot};

/// One file of a frozen log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrozenFile {
    pub name: String,
    pub length: u64,
    pub content: FrozenContent,
}

/// The beginning of a frozen file. The rest of the file reads as zeros.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FrozenContent {
    /// The bytes themselves.
    Given(Vec<u8>),
    /// The number of bytes, which stay on the server's disk.
    Stored(u64),
}

impl FrozenFile {
    fn given(name: &str, mut bytes: Vec<u8>) -> FrozenFile {
        let length = bytes.len() as u64;
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        FrozenFile { name: name.into(), length, content: FrozenContent::Given(bytes) }
    }
}

/// Lists the files that a restart would need.
///
/// # Errors
///
/// Fails if the directory, its identity or its sync point cannot be read.
pub(crate) fn freeze(disk: &impl Disk) -> Result<Vec<FrozenFile>, StorageError> {
    let list = || disk.list().map_err(io_error(".", "list the directory"));
    let block = find_identity(disk)?.block;
    // The order matters: the snapshots are listed before the sync point is read, so none is newer
    // than it, and the segments are listed afterwards, so its segment exists.
    let slots: Vec<_> = list()?.iter().filter_map(|name| snapshot::slot_of(name)).collect();
    let sync_point = read_sync_point(disk, block.identity.incarnation)?.sync_point;
    let end = sync_point.end;
    let both_slots = sync_point.whole_slot(block.identity.incarnation).repeat(2);
    let intact = slots.iter().filter_map(|slot| snapshot::open(disk, *slot, &block.identity, false).ok());
    let starts: Vec<u32> = intact.map(|snapshot| snapshot.start.at.segment).collect();
    let first = starts.iter().rev().nth(1).copied().unwrap_or(0);

    let mut files =
        vec![FrozenFile::given(IDENTITY, block.encode()), FrozenFile::given(SYNC_POINT, both_slots)];
    for name in list()? {
        let limit = match segment_number(&name) {
            Some(number) if number == end.segment => end.offset,
            Some(number) if (first..end.segment).contains(&number) => u64::MAX,
            None if snapshot::slot_of(&name).is_some_and(|slot| slots.contains(&slot)) => u64::MAX,
            None if WITNESS.contains(&name.as_str()) => {
                files.extend(read_whole(disk, &name).map(|bytes| FrozenFile::given(&name, bytes)));
                continue;
            }
            _ => continue,
        };
        match disk.open(&name).and_then(|file| file.len()) {
            Ok(length) => {
                files.push(FrozenFile { name, length, content: FrozenContent::Stored(length.min(limit)) })
            }
            // The server has just removed the file.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(io_error(&name, "open")(e)),
        }
    }
    Ok(files)
}

fn read_whole(disk: &impl Disk, name: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_at(&mut bytes, 0).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::{Ballot, NodeId, Origin, Record, Slot, Value};
    use crate::wal::{DirectoryIdentity, ExpectedIdentity, FrozenDisk, MemDisk, Overlay, Wal};

    #[test]
    fn a_frozen_log_has_the_votes_of_its_moment_however_late_it_is_read() {
        let disk = MemDisk::new();
        let topology = Topology::default();
        let server = NodeId(1);
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology,
            server,
            shard: topology.roster().shard_of(server),
            incarnation: 2,
            origin: Origin::Founder,
        };
        let mut wal = Wal::format(disk.clone(), identity, 8192).expect("a disk");
        let mut vote = |slot| {
            let ballot = Ballot::new(1, server);
            let value = Value::from_slice(&[7; 1000]);
            wal.append(&Record::Accept { slot: Slot(slot), ballot, value });
            wal.commit().and_then(|_| wal.prepare_ahead()).expect("space");
        };
        for slot in 1..=7 {
            vote(slot);
        }
        disk.overwrite("notes", vec![1]);
        let files = freeze(&disk).expect("a log");
        for slot in 8..=20 {
            vote(slot);
        }

        let copy = Overlay::new(FrozenDisk::on(disk.clone(), files));
        assert!(copy.open("notes").is_err());
        let (_, found) =
            Wal::open(copy, ExpectedIdentity { cluster_id: Some(1), topology, server }).expect("a log");
        assert_eq!((found.votes.len(), found.torn, found.damaged), (7, None, Vec::new()));
    }
}
