//! Opens a log after any crash or damage, by rules W1 and W2.
//!
//! The log is one gapless chain of records, group after group, from the first segment on. Recovery
//! follows the chain from the position that is stored in the newest snapshot. An intact chain ends
//! with zeros, or with the remains of the one group whose write a crash interrupted. Anything else
//! is damage. Recovery continues after the damage, and reports to the replica which votes may have
//! been lost, so that the replica does not vouch for these slots (see `scan.rs`).
//!
//! # Cases
//!
//! Recovery loses nothing in these cases:
//!
//! * Zeros follow the last whole group, which is at or above the sync point. They are written and
//!   synced again, because they may exist only in the page cache.
//! * A part of a group lies above the sync point, and no later group follows. It is zeroed, with a
//!   warning.
//! * One copy of the identity or of a slot of the sync point is missing. Both copies are rewritten.
//! * One slot of the sync point is lost in both copies, but the log has one group more than the
//!   other slot names. The server cannot have acknowledged anything newer.
//!
//! It reports damage and continues in these:
//!
//! * The chain ends below the sync point, or a record of a later group follows its end.
//! * Anything but zeros follows an *End* record.
//! * A segment is missing, short or foreign. It is recreated if the server has to write to it.
//! * The log ends in a segment that is partly or wholly gone. After a power failure, the sync point
//!   may be older than the lost records. Recovery therefore assumes that the missing part was full
//!   of votes, and continues in the next segment.
//! * A snapshot from a peer is lost, so the log does not reach the slot that the sync point names.
//!   The server waits for the decided slots up to that one.
//!
//! It refuses the directory in these:
//!
//! * The identity or the sync point has no readable copy, except as described above.
//! * The copies belong to different directories, or the sync point contradicts the log.
//! * More than 4 million slots are in doubt.
//! * Formatting was interrupted. It can be started again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use super::contents::LogContents;
use super::disk::{Disk, DiskFile};
use super::format::{
    BLOCK, BlockContent, FileBlockError, IDENTITY, IDENTITY_NEW, Position, segment_name, segment_number,
};
use super::founding_level::founding_level;
use super::metadata_copies::{
    FoundIdentity, SPARE, SPARE_NEW, find_identity, raise_version, restore_identity,
};
use super::retention::OldFiles;
use super::scan::Scan;
use super::snapshot::{self, RecoveryStart, Snapshot};
use super::sync_point::{Jump, SYNC_POINT, SyncPoint, SyncPointFiles, read_sync_point};
use super::writer::{OpenedLog, Wal, has_identity, io_error};
use super::{DirectoryIdentity, ExpectedIdentity, RecoveredLog, StorageError, held_level};
use crate::base::config::Topology;
use crate::base::types::{Ballot, Loss, Slot, Value, Vote};

pub(super) fn damaged_file(file: &str, offset: impl Into<Option<u64>>, what: impl ToString) -> StorageError {
    StorageError::Damaged { file: file.to_string(), offset: offset.into(), what: what.to_string() }
}

impl<D: Disk> Wal<D> {
    /// Opens a formatted directory and returns the content of its log. All of that content is
    /// durable: recovery has either rewritten and synced, or discarded, whatever a crash left
    /// uncertain.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not formatted, has another format, belongs to another bank,
    /// topology or server, or cannot be read. Damage is an error only if the server's promise or
    /// identity cannot be proved (W3), or the extent of the loss cannot be bounded.
    /// [`RecoveredLog::damaged`] reports all other damage (W2).
    pub fn open(disk: D, expected: ExpectedIdentity) -> Result<(Wal<D>, RecoveredLog), StorageError> {
        let names = disk.list().map_err(io_error(".", "list the directory"))?;
        let (oldest, last_segment) = check_names(&names)?;
        let FoundIdentity { block, faults: identity_faults } = find_expected_identity(&disk, expected)?;
        let BlockContent { identity, segment_bytes, .. } = block;
        for name in names.iter().filter(|name| is_leftover(name)) {
            disk.remove(name).map_err(io_error(name, "remove"))?;
        }
        let (mut snapshots, mut damaged) = open_snapshots(&disk, &names, &identity);
        let newest = snapshots.last().copied();
        let found = read_sync_point(&disk, identity.incarnation)?;
        if found.lost && !damaged.is_empty() {
            let offset = found.faults.first().and_then(|fault| fault.offset);
            return Err(damaged_file(SYNC_POINT, offset, UNPROVED));
        }
        let mut jump = found.sync_point.jump;
        if let Some(newest) = newest.filter(|newest| newest.is_received && newest.info.slot > jump.slot) {
            // A power failure occurred before this snapshot was recorded in the sync point.
            jump = Jump { slot: newest.info.slot, lost_at_group: 0 };
            snapshots = vec![newest];
        }
        let (contents, start) = match newest {
            Some(Snapshot { info, start, .. }) => {
                (LogContents::after_snapshot(info.slot, start.high_water), start)
            }
            None => (
                LogContents::default(),
                RecoveryStart { group: 0, at: Position::start_of(1), high_water: Slot::ZERO },
            ),
        };
        // P1: the server has acknowledged the slots up to the jump.
        let lost =
            "missing or damaged; this snapshot came from another server, and cannot be rebuilt from the log";
        let contents = contents.with_jump(jump);
        let contents = contents.ok_or_else(|| damaged_file(&snapshot::name(jump.slot), None, lost))?;
        let mut scan = Scan::new(&disk, &block, last_segment, &found, contents, start);
        let torn = scan.run(start)?;
        let Scan { mut contents, group, end, boundaries, faults, last_segment, .. } = scan;
        if contents.finish() {
            damaged.push(damaged_file(&snapshot::name(jump.slot), None, lost).what());
            if jump.lost_at_group == 0 {
                jump.lost_at_group = group;
            }
        }
        contents.raise_promise(found.sync_point.promised);
        let faults = faults.iter().chain(&identity_faults).chain(&found.faults);
        damaged.extend(faults.map(|f| damaged_file(&f.file, f.offset, &*f.what).what()));
        let oldest = oldest.min(start.at.segment);
        // The snapshot's promise is applied only now, because it is newer than some of the groups
        // that were just read.
        contents.raise_promise(newest.map_or(Ballot::ZERO, |snapshot| snapshot.promised));

        // The sync point is written before any answer is sent, so that W1 also holds for the groups
        // of the previous process.
        let sync_point = SyncPoint { group, end, promised: contents.promised, jump };
        if identity_faults.iter().any(|fault| fault.file == IDENTITY) {
            restore_identity(&disk, &block)?;
        }
        raise_version(&disk, &block)?;
        let sync_points = SyncPointFiles::renew(&disk, &block, &sync_point, &found)
            .map_err(io_error(SYNC_POINT, "write"))?;
        disk.sync_dir().map_err(io_error(".", "sync the directory"))?;

        let mut ready = open_segments(&disk, end.segment..=last_segment)?;
        let active = ready.pop_front().expect("the log ends in one of its segments");
        let tail = OpenedLog { group, end, active, ready, sync_points, boundaries, snapshots, jump, oldest };
        let mut wal = Wal::new(disk, identity, segment_bytes, contents, tail);
        wal.old_files = OldFiles::among(&names, oldest);
        wal.held_level = held_level::among(&names);
        wal.load_memory();

        let recovered = recovered(&wal, &names, torn, damaged)?;
        Ok((wal, recovered))
    }

    /// Returns what [`Wal::open`] would return for a log that was just formatted, without the syncs
    /// of a recovery.
    pub(crate) fn open_formatted(mut self) -> Result<(Wal<D>, RecoveredLog), StorageError> {
        let names = self.disk.list().map_err(io_error(".", "list the directory"))?;
        self.old_files = OldFiles::among(&names, self.oldest);
        self.held_level = held_level::among(&names);
        let recovered = recovered(&self, &names, None, Vec::new())?;
        Ok((self, recovered))
    }
}

fn open_segments<D: Disk>(disk: &D, numbers: RangeInclusive<u32>) -> Result<VecDeque<D::File>, StorageError> {
    let names = numbers.map(segment_name);
    names.map(|name| disk.open(&name).map_err(io_error(&name, "open"))).collect()
}

/// Describes the content of an opened log.
fn recovered<D: Disk>(
    wal: &Wal<D>,
    names: &[String],
    torn: Option<String>,
    damaged: Vec<String>,
) -> Result<RecoveredLog, StorageError> {
    let (votes, loss) = votes(wal)?;
    let (incarnation, origin) = wal.incarnation_at_open();
    Ok(RecoveredLog {
        incarnation,
        origin,
        founding_level: founding_level(origin, names),
        promised: wal.promised(),
        decided: wal.decided(),
        commits_listed_to: wal.contents.commits_listed_to,
        snapshot: wal.snapshot(),
        votes,
        loss,
        torn,
        damaged,
    })
}

pub(super) const UNPROVED: &str =
    "one of the two records of the last sync is lost, so it cannot be proved that the log is complete";

/// Votes in order of slots, each with its ballot.
type CastVotes = Vec<(Slot, Ballot, Value)>;

/// Returns the votes for slots that are not known as decided, or what remains of them (W2).
fn votes<D: Disk>(wal: &Wal<D>) -> Result<(CastVotes, Option<Loss>), StorageError> {
    let contents = &wal.contents;
    let io = io_error("wal", "read the votes back");
    let mut cast = Vec::new();
    let mut lost = BTreeMap::new();
    // Unknown votes after the last known vote need no list, only an upper limit.
    let mut hidden = contents.last();
    while hidden > contents.known_decided && contents.is_vote_unknown(hidden) {
        hidden = Slot(hidden.0 - 1);
    }
    for slot in (contents.known_decided.0 + 1..=hidden.0).map(Slot) {
        if let Some(at) = contents.position_of_lost_value(slot) {
            lost.insert(slot, Vote::Lost(Some(wal.ballot_at(at).map_err(&io)?)));
        } else if contents.is_vote_unknown(slot) {
            lost.insert(slot, Vote::Lost(None));
        } else {
            // Reads one value at a time, because read() ends at a gap.
            cast.extend(wal.read(slot, 0).map_err(&io)?.into_iter().take(1));
        }
    }
    let hidden = if hidden < contents.last() { contents.last() } else { Slot::ZERO };
    if lost.is_empty() && hidden == Slot::ZERO && contents.known_decided == contents.decided {
        return Ok((cast, None));
    }
    lost.extend(cast.into_iter().map(|(slot, ballot, value)| (slot, Vote::Cast(ballot, value))));
    Ok((Vec::new(), Some(Loss { known: contents.known_decided, votes: lost, hidden, gaps: contents.gaps() })))
}

fn is_leftover(name: &str) -> bool {
    let segment = name.strip_suffix(".new").is_some_and(|name| segment_number(name).is_some());
    (segment && name != SPARE) || name == SPARE_NEW || snapshot::is_leftover(name)
}

/// Returns the two newest intact snapshots, the newest last, and descriptions of the damaged ones.
fn open_snapshots<D: Disk>(
    disk: &D,
    names: &[String],
    identity: &DirectoryIdentity,
) -> (Vec<Snapshot>, Vec<String>) {
    let mut slots: Vec<Slot> = names.iter().filter_map(|name| snapshot::slot_of(name)).collect();
    slots.sort_unstable();
    let mut good = Vec::new();
    let mut damaged = Vec::new();
    while good.len() < 2
        && let Some(slot) = slots.pop()
    {
        // The pieces of the older snapshot are verified only when it is needed.
        match snapshot::open(disk, slot, identity, good.is_empty()) {
            Ok(snapshot) => good.insert(0, snapshot),
            // Read errors count as damage, too: the older snapshot and the log give the same state.
            Err(e) => damaged.push(e.what()),
        }
    }
    (good, damaged)
}

/// Checks that the indispensable files exist (W3). Returns the first and the last number of the
/// consecutive segments that end with the newest one.
pub(super) fn check_names(names: &[String]) -> Result<(u32, u32), StorageError> {
    let has = |name: &str| names.iter().any(|n| n == name);
    let numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
    if !has_identity(names) {
        // A directory whose formatting was interrupted holds no data yet, but a log without its
        // identity does.
        return Err(if has(IDENTITY_NEW) || (numbers.is_empty() && !has(SYNC_POINT)) {
            StorageError::NotFormatted
        } else {
            damaged_file(IDENTITY, None, "missing, but there is a log")
        });
    }
    if !has(SYNC_POINT) && !has(SPARE) {
        return Err(damaged_file(
            SYNC_POINT,
            None,
            "missing, so it cannot be proved that the log is complete",
        ));
    }
    Ok(gapless(numbers).unwrap_or(1..=1).into_inner())
}

/// Returns the longest range of consecutive `numbers` that ends with the highest one.
pub(super) fn gapless(mut numbers: Vec<u32>) -> Option<RangeInclusive<u32>> {
    numbers.sort_unstable();
    let last = *numbers.last()?;
    let consecutive =
        (1..=last).rev().zip(numbers.iter().rev()).take_while(|(wanted, n)| wanted == *n).count();
    Some(last + 1 - consecutive as u32..=last)
}

pub(super) fn read_block<F: DiskFile>(file: &F, name: &str) -> Result<BlockContent, StorageError> {
    let len = file.len().map_err(io_error(name, "read"))?;
    if len < BLOCK {
        return Err(damaged_file(name, len, "file is too short"));
    }
    let mut bytes = vec![0; BLOCK as usize];
    file.read_at(&mut bytes, 0).map_err(|e| damaged_file(name, 0, format!("cannot read: {e}")))?;
    BlockContent::decode(&bytes).map_err(|e| match e {
        FileBlockError::Version(found) => StorageError::WrongVersion { file: name.to_string(), found },
        other => damaged_file(name, 0, other),
    })
}

/// Returns the owner of a directory, and the size of its segments.
///
/// # Errors
///
/// Fails if the directory was never formatted or has another format, or if the copies of its
/// identity are both damaged or disagree.
pub fn read_identity<D: Disk>(disk: &D) -> Result<(DirectoryIdentity, u64), StorageError> {
    find_identity(disk).map(|found| (found.block.identity, found.block.segment_bytes))
}

/// Reads the identity like [`read_identity`], and checks that the directory belongs to this server.
/// Changes nothing.
///
/// # Errors
///
/// Fails like [`read_identity`], and if the directory belongs to another bank, topology or server.
pub(crate) fn expect_identity<D: Disk>(
    disk: &D,
    expected: ExpectedIdentity,
) -> Result<(DirectoryIdentity, u64), StorageError> {
    find_expected_identity(disk, expected).map(|found| (found.block.identity, found.block.segment_bytes))
}

fn find_expected_identity<D: Disk>(
    disk: &D,
    expected: ExpectedIdentity,
) -> Result<FoundIdentity, StorageError> {
    let identity = find_identity(disk)?;
    let DirectoryIdentity { cluster_id, topology: found, server, .. } = identity.block.identity;
    let wrong = |field, found: String, expected: String| {
        Err(StorageError::WrongIdentity { file: IDENTITY.to_string(), field, found, expected })
    };
    if let Some(expected) = expected.cluster_id.filter(|expected| *expected != cluster_id) {
        return wrong("cluster id", format!("{cluster_id:032x}"), format!("{expected:032x}"));
    }
    let numbers =
        |of: Topology| [of.clusters.into(), of.servers_per_cluster.into(), of.accounts, of.initial_balance];
    let fields = [
        "a topology with clusters",
        "a topology with servers per cluster",
        "a topology with accounts",
        "a topology with initial balance",
    ];
    for ((field, found), expected) in fields.into_iter().zip(numbers(found)).zip(numbers(expected.topology)) {
        if found != expected {
            return wrong(field, found.to_string(), expected.to_string());
        }
    }
    if server != expected.server {
        return wrong("server", server.to_string(), expected.server.to_string());
    }
    Ok(identity)
}

/// Checks that the file of segment `number` has the right header and length. Every error that does
/// not concern the length concerns the header.
pub(super) fn check_segment<D: Disk>(
    disk: &D,
    number: u32,
    identity: DirectoryIdentity,
    size: u64,
) -> Result<(), StorageError> {
    let name = segment_name(number);
    let file = disk.open(&name).map_err(io_error(&name, "open"))?;
    let block = read_block(&file, &name).map_err(|e| match e {
        // The identity shows that the directory has the current version.
        StorageError::WrongVersion { found, .. } => {
            damaged_file(&name, 8, format!("version {found} in its header"))
        }
        other => other,
    })?;
    if block != (BlockContent { identity, segment: number, segment_bytes: size }) {
        return Err(damaged_file(&name, 0, "header of another directory or segment"));
    }
    let len = file.len().map_err(io_error(&name, "read"))?;
    if len != size {
        return Err(damaged_file(&name, len.min(size), format!("{len} bytes long instead of {size}")));
    }
    Ok(())
}

/// Whether a single wrong bit is the only fault in a segment's header.
pub(super) fn is_one_bit_off<D: Disk>(disk: &D, number: u32, identity: DirectoryIdentity, size: u64) -> bool {
    let mut bytes = vec![0; BLOCK as usize];
    let read = disk.open(&segment_name(number)).and_then(|file| file.read_at(&mut bytes, 0));
    let expected = BlockContent { identity, segment: number, segment_bytes: size };
    read.is_ok()
        && BlockContent::decode(&bytes).is_err()
        && BlockContent::decode_repaired(&bytes) == Some(expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_formatting_never_finished_counts_as_unformatted() {
        let check = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|n| n.to_string()).collect();
            check_names(&names).map_err(|e| e.to_string())
        };
        assert!(check(&[]).unwrap_err().contains("never formatted"));
        assert!(check(&["identity.new", "wal-00000001.seg"]).unwrap_err().contains("never formatted"));
        assert!(check(&["mark"]).unwrap_err().starts_with("identity: damaged"));
        assert!(check(&["wal-1.seg", "notes"]).unwrap_err().contains("never formatted"));
        assert!(check(&["mark", "wal-00000001.seg"]).unwrap_err().starts_with("identity: damaged"));
        assert!(check(&["identity", "wal-00000001.seg"]).unwrap_err().starts_with("mark: damaged"));
        // Missing segments are reported when the log is read.
        assert_eq!(check(&["identity", "mark", "wal-00000002.seg"]), Ok((2, 2)));
        assert_eq!(check(&["identity", "mark"]), Ok((1, 1)));
        assert_eq!(check(&["identity", "mark", "notes", "wal-00000001.seg"]), Ok((1, 1)));
        let snapshot = "snapshot-0000000000000064.snap";
        assert_eq!(
            check(&["identity", "mark", snapshot, "wal-00000001.seg", "wal-00000003.seg"]),
            Ok((3, 3))
        );
    }

    #[test]
    fn zeros_are_never_a_record() {
        use crate::wal::format::record_at;
        assert_eq!(record_at(&[0; 64], 0).unwrap_err(), crate::wal::format::RecordDefect::Zeros);
    }
}
