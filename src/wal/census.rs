//! The *census* checks about once a second that a restart would find all files of the log, and
//! replaces those that are lost while memory still has their content (W5).
//!
//! Writes to a removed file succeed, so nothing else would notice the loss before the restart. A
//! step reads the length and the header of one file (Q6).
//!
//! Small files are written again. A lost segment or snapshot is not: the log continues in an intact
//! segment, the undecided votes are stored there again, and a new snapshot makes everything before
//! that unnecessary.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::disk::Disk;
use super::format::{BlockContent, IDENTITY, segment_name};
use super::metadata_copies::{self, SPARE};
use super::recover::{check_segment, damaged_file};
use super::snapshot::{self, RecoveryStart};
use super::sync_point::{self, SYNC_POINT};
use super::writer::{Wal, io_error, is_full};
use super::{StorageError, held_level};
use crate::base::config::limits::RECORD_BYTES;
use crate::base::types::{Ballot, Record, Slot, Time, Value};
use crate::support::data_files::FileKind;

/// A round begins after this time, and [`INTERVAL_PER_FILE`] later for each file of the last one.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_FILE: Duration = Duration::from_millis(2);
/// The number of rounds that ask for no snapshot after one has found no space.
const ROUNDS_WITHOUT_SPACE: u32 = 10;

/// A file that a restart needs.
#[derive(Clone, Copy, Debug)]
enum NeededFile {
    Identity,
    SyncPoint,
    SecondCopies,
    Witness,
    HeldLevel,
    Snapshot(Slot),
    Segment(u32),
}

#[derive(Default, Debug)]
pub(super) struct Census {
    /// The files that this round has yet to check, the next one last.
    unchecked: Vec<NeededFile>,
    next_round: Time,
    /// The error that has ended the last round early.
    obstacle: Option<String>,
    /// Whether a segment or snapshot is lost, and no later snapshot has replaced it.
    pub needs_snapshot: bool,
    /// The number of the last lost segment that had records, or 0.
    pub last_lost_segment: u32,
    rounds_without_space: u32,
}

impl Census {
    pub(super) fn note_no_space_for_snapshot(&mut self) {
        self.rounds_without_space = ROUNDS_WITHOUT_SPACE;
    }
}

/// The state in memory, from which lost files are replaced.
#[derive(Clone, Copy)]
pub(crate) struct InMemory<'a> {
    /// The slot of which a snapshot would be taken now.
    pub applied: Slot,
    /// Returns the server's last vote for an undecided slot.
    pub vote: &'a dyn Fn(Slot) -> Option<(Ballot, Value)>,
}

/// The result of one step of the census.
pub(crate) enum CensusStep {
    Nothing,
    /// A file was lost, as the text describes. It is replaced, or the next snapshot will do that.
    Lost(String),
    /// A snapshot of the present state would replace what is lost.
    WantsSnapshot,
}

/// The reason why a restart would not find everything that it needs.
pub(crate) enum MissingFiles<'a> {
    UntilSnapshot,
    /// This error keeps the server from replacing a file.
    Unwritable(&'a str),
}

impl<D: Disk> Wal<D> {
    /// The time at which [`Wal::advance_census`] has something to do.
    pub(crate) fn census_due(&self) -> Time {
        if self.census.unchecked.is_empty() { self.census.next_round } else { Time::default() }
    }

    /// Makes the next round begin as soon as the present one has ended.
    pub(crate) fn hasten_census(&mut self) {
        self.census.next_round = Time::default();
    }

    pub(crate) fn missing_files(&self) -> Option<MissingFiles<'_>> {
        let unwritable = self.census.obstacle.as_deref().map(MissingFiles::Unwritable);
        unwritable.or(self.census.needs_snapshot.then_some(MissingFiles::UntilSnapshot))
    }

    /// Whether the snapshot that replaces lost files is being written.
    pub(crate) fn is_replacing_files(&self) -> bool {
        self.census.needs_snapshot && self.writing.is_some()
    }

    /// Checks the next file, if that is due. Call this between turns.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The log is then unusable.
    pub(crate) fn advance_census(&mut self, now: Time, memory: InMemory) -> io::Result<CensusStep> {
        self.check()?;
        if now < self.census_due() || self.has_pending() {
            return Ok(CensusStep::Nothing);
        }
        self.count_next_file(now, memory).or_else(|e| {
            let is_of_operator = matches!(
                e.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::ResourceBusy
            );
            self.check()?;
            if !is_of_operator && !is_full(&e) {
                return Err(self.poison("replacing a lost file".into(), e));
            }
            self.census.obstacle = Some(e.to_string());
            self.census.unchecked.clear();
            Ok(CensusStep::Nothing)
        })
    }

    fn count_next_file(&mut self, now: Time, memory: InMemory) -> io::Result<CensusStep> {
        if self.census.unchecked.is_empty() {
            let files = FileKind::ALL.into_iter().rev().flat_map(|kind| self.needed_files(kind));
            self.census.unchecked = files.collect();
            self.census.next_round =
                now + ROUND_INTERVAL + INTERVAL_PER_FILE * self.census.unchecked.len() as u32;
            self.census.rounds_without_space = self.census.rounds_without_space.saturating_sub(1);
            self.disk.keep_locked()?;
        }
        let file = self.census.unchecked.pop().expect("every round checks the identity");
        match self.verify(file) {
            Ok(()) => {}
            // The process is out of file descriptors, which says nothing about the file.
            Err(StorageError::Io { source, .. }) if is_full(&source) => {}
            Err(loss) => {
                // W5: the path may lead to the directory of another server by now.
                self.disk.keep_locked()?;
                self.replace(file)?;
                return Ok(CensusStep::Lost(loss.what()));
            }
        }
        if !self.census.unchecked.is_empty() {
            return Ok(CensusStep::Nothing);
        }
        self.census.obstacle = None;
        if !self.census.needs_snapshot {
            return Ok(CensusStep::Nothing);
        }
        self.store_votes_again(memory)?;
        let wants_snapshot = self.census.rounds_without_space == 0
            && self.writing.is_none()
            && self.replaces_losses(memory.applied, self.recovery_start(memory.applied));
        Ok(if wants_snapshot { CensusStep::WantsSnapshot } else { CensusStep::Nothing })
    }

    /// Appends the undecided votes again, if a restart would need a lost segment for one of them.
    /// No snapshot has them, and an idle cluster never overwrites those beyond its leader's last
    /// slot. A full disk postpones this to the next round.
    ///
    /// This casts no new vote (P1): each record repeats the last one of its slot, with its ballot,
    /// even if the promise has risen since. The intact votes are repeated too, because recovery
    /// drops the votes after a missing one when it reads a `Vouch` record (W2).
    fn store_votes_again(&mut self, memory: InMemory) -> io::Result<()> {
        let undecided = (self.contents.known_decided.0 + 1..).map(Slot);
        let votes: Vec<_> = undecided.map_while(|slot| Some((slot, (memory.vote)(slot)?))).collect();
        let first = votes.iter().filter_map(|(slot, _)| self.contents.position(*slot)).min();
        if first.is_none_or(|at| self.boundary_before(at).at.segment > self.census.last_lost_segment) {
            return Ok(());
        }

        let bytes = votes.iter().map(|(_, (_, value))| value.len() as u64 + RECORD_BYTES).sum();
        if self.reserve(bytes, false)?.is_some() {
            return Ok(());
        }

        for (slot, (ballot, value)) in votes {
            self.append(&Record::Accept { slot, ballot, value });
        }
        self.commit().map(drop)
    }

    /// Whether a restart from a snapshot of `slot`, whose log begins at `start`, needs no lost
    /// file.
    pub(super) fn replaces_losses(&self, slot: Slot, start: RecoveryStart) -> bool {
        start.at.segment > self.census.last_lost_segment && slot >= self.jump.slot
    }

    fn needed_files(&self, kind: FileKind) -> Vec<NeededFile> {
        match kind {
            FileKind::Identity => vec![NeededFile::Identity],
            FileKind::SyncPoint => vec![NeededFile::SyncPoint],
            FileKind::SecondCopies => vec![NeededFile::SecondCopies],
            FileKind::Witness => vec![NeededFile::Witness],
            FileKind::HeldLevel => vec![NeededFile::HeldLevel],
            FileKind::Snapshot => self.snapshots.slots().map(NeededFile::Snapshot).collect(),
            FileKind::Segment => self.needed_segments().map(NeededFile::Segment).collect(),
            // Each round begins with the lock.
            FileKind::Lock => Vec::new(),
            // The keeper of the journal checks these on its own thread (J9, J10).
            FileKind::Journal | FileKind::Index | FileKind::ColdPath | FileKind::ColdReserve => Vec::new(),
            // A restart does without these.
            FileKind::Unfinished | FileKind::Rejected | FileKind::FoundingLevel => Vec::new(),
            // Only backups need these.
            FileKind::LastBackup | FileKind::FollowedBackup | FileKind::Receipt | FileKind::Secured => {
                Vec::new()
            }
        }
    }

    /// The segments from the oldest snapshot on, including those that are prepared for later.
    fn needed_segments(&self) -> std::ops::RangeInclusive<u32> {
        let first = self.snapshots.first_segment().unwrap_or(self.retired);
        first.max(self.census.last_lost_segment + 1)..=self.end.segment + self.ahead.count()
    }

    fn identity_block(&self) -> BlockContent {
        BlockContent { identity: self.identity, segment: 0, segment_bytes: self.segment_bytes }
    }

    /// Fails if `file` is still needed, and is missing, has the wrong length, or lacks its header.
    fn verify(&self, file: NeededFile) -> Result<(), StorageError> {
        let disk = &self.disk;
        let check = |name: &str, is_intact: &dyn Fn(&D::File) -> bool| match is_intact(
            &disk.open(name).map_err(io_error(name, "open"))?,
        ) {
            true => Ok(()),
            false => Err(damaged_file(name, None, "it is not what this server has written")),
        };
        let has_identity = |file: &D::File| metadata_copies::has_current_block(file, &self.identity_block());
        let has_sync_point = |file: &D::File, name: &str| {
            sync_point::is_stored(file, name, &self.sync_point(), self.identity.incarnation)
        };
        match file {
            NeededFile::Identity => check(IDENTITY, &has_identity),
            NeededFile::SyncPoint => check(SYNC_POINT, &|file| has_sync_point(file, SYNC_POINT)),
            NeededFile::SecondCopies if self.sync_points.has_spare() => {
                check(SPARE, &|file| has_identity(file) && has_sync_point(file, SPARE))
            }
            NeededFile::Witness if let Some(name) = self.witness.newest_file() => {
                check(name, &|file| self.decode_memory(file).is_some())
            }
            NeededFile::HeldLevel if let Some(level) = self.held_level => {
                check(&held_level::file_name(level), &|_| true)
            }
            NeededFile::Snapshot(slot) if self.snapshots.contains(slot) => {
                let opened = snapshot::open(disk, slot, &self.identity, false)?;
                check(&snapshot::name(slot), &|file| opened.has_outer_pieces(file))
            }
            NeededFile::Segment(number) if self.needed_segments().contains(&number) => {
                check_segment(disk, number, self.identity, self.segment_bytes)?;
                let name = segment_name(number);
                let mut open = (self.end.segment..).zip([&self.active].into_iter().chain(self.ahead.files()));
                match open.any(|(of, file)| of == number && !disk.leads_to(&name, file)) {
                    true => Err(damaged_file(
                        &name,
                        None,
                        "it was replaced by a copy while the server had it open",
                    )),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn replace(&mut self, file: NeededFile) -> io::Result<()> {
        let block = self.identity_block();
        let sync_point = self.sync_point();
        match file {
            NeededFile::Identity => {
                drop(metadata_copies::write_atomically(&self.disk, IDENTITY, &block.encode())?)
            }
            NeededFile::SyncPoint => self.sync_points.replace_primary(&self.disk, &block, &sync_point)?,
            NeededFile::SecondCopies => self.sync_points.replace_spare(&self.disk, &block, &sync_point)?,
            NeededFile::Witness => self.store_memory_again()?,
            NeededFile::HeldLevel => self.set_held_level(self.held_level)?,
            NeededFile::Snapshot(slot) => self.distrust_snapshot(slot),
            NeededFile::Segment(number) if number > self.end.segment => self.discard_prepared_from(number)?,
            NeededFile::Segment(number) => {
                if number == self.end.segment {
                    self.continue_in_next_segment()?;
                }
                self.census.last_lost_segment = number;
                self.census.needs_snapshot = true;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::{NodeId, Origin, SnapshotInfo};
    use crate::wal::format::BLOCK;
    use crate::wal::memdisk::MemDisk;
    use crate::wal::snapshot::Pieces;
    use crate::wal::{DirectoryIdentity, ExpectedIdentity};

    const ME: NodeId = NodeId(1);

    #[derive(Debug)]
    struct StateAt(Slot);

    impl Pieces for StateAt {
        fn info(&self) -> SnapshotInfo {
            SnapshotInfo { slot: self.0, digest: 0, bytes: 8, piece_bytes: 8 }
        }

        fn piece(&mut self, _: u64) -> io::Result<Vec<u8>> {
            Ok(vec![1; 8])
        }
    }

    /// An acceptor whose segments hold a few votes each.
    struct Acceptor {
        wal: Wal<MemDisk>,
        now: Time,
        promised: Ballot,
        position: Slot,
        decided: Slot,
        votes: BTreeMap<Slot, (Ballot, Value)>,
        /// A restart must find the votes up to this slot. It may drop later ones after a `Vouch`.
        needed_to: Slot,
        /// Whether a majority confirms the state, without which no snapshot is written.
        is_confirmed: bool,
    }

    impl Acceptor {
        /// Creates an acceptor that has one decided slot.
        fn new() -> Acceptor {
            let topology = Topology::default();
            let origin = Origin::Founder;
            let identity = DirectoryIdentity {
                cluster_id: 1,
                topology,
                server: ME,
                shard: topology.roster().shard_of(ME),
                incarnation: 1,
                origin,
            };
            let mut acceptor = Acceptor {
                wal: Wal::format(MemDisk::new(), identity, BLOCK + 1024).expect("a sound disk"),
                now: Time::default(),
                promised: Ballot::ZERO,
                position: Slot::ZERO,
                decided: Slot::ZERO,
                votes: BTreeMap::new(),
                needed_to: Slot::ZERO,
                is_confirmed: true,
            };
            acceptor.run([Step::Promise, Step::Vote(1), Step::Decide]);
            acceptor
        }

        fn run(&mut self, steps: impl IntoIterator<Item = Step>) {
            for step in steps {
                match step {
                    Step::Promise => {
                        self.promised = Ballot::new(self.promised.round + 1, ME);
                        self.position = self.decided;
                        self.store(Record::Promise(self.promised));
                    }
                    Step::Vote(count) => (0..count).for_each(|_| self.vote()),
                    Step::Decide => {
                        self.decided = self.position.min(self.decided.next());
                        self.store(Record::Decided(self.decided));
                    }
                    Step::Vouch => {
                        self.needed_to = self.position;
                        self.store(Record::Vouch(self.position));
                    }
                    Step::Lose(age) => {
                        let number = self.wal.end.segment.saturating_sub(age).max(1);
                        self.wal.disk.take_away(&segment_name(number));
                    }
                    Step::Round => self.round(),
                }
            }
        }

        fn store(&mut self, record: Record) {
            self.wal.append(&record);
            self.wal.commit().expect("a sound disk");
        }

        fn vote(&mut self) {
            let slot = self.position.next();
            let ballot = self.promised;
            let value = Value::from_slice(&[slot.0 as u8, ballot.round as u8].repeat(100));
            self.votes.insert(slot, (ballot, value.clone()));
            self.position = slot;
            self.needed_to = self.needed_to.max(slot);
            self.store(Record::Accept { slot, ballot, value });
        }

        /// Runs a round of the census, and writes the snapshot that it asks for. A round whose last
        /// file is lost leaves that to the next one.
        fn round(&mut self) {
            self.now = self.now + Duration::from_secs(60);
            let vote = |slot| self.votes.get(&slot).cloned();
            let memory = InMemory { applied: self.decided, vote: &vote };
            while self.wal.census_due() <= self.now {
                let step = self.wal.advance_census(self.now, memory).expect("a sound disk");
                assert!(!self.wal.has_pending(), "W5: the next turn has no space for the census's records");
                if matches!(step, CensusStep::WantsSnapshot) && self.is_confirmed {
                    self.wal.begin_snapshot(Box::new(StateAt(self.decided)), false).expect("a sound disk");
                }
            }
            while self.wal.prepare_ahead().expect("a sound disk") {}
        }

        /// Checks that the log misses no file, and that a restart finds the votes.
        fn check_restart(&self) {
            assert!(self.wal.missing_files().is_none(), "W5: the lost files are not replaced");

            let expected = ExpectedIdentity { cluster_id: None, topology: Topology::default(), server: ME };
            let (_, log) = Wal::open(self.wal.disk.copy(), expected).expect("a log");
            assert_eq!((log.damaged, log.loss), (Vec::new(), None), "W5");
            assert_eq!((log.promised, log.decided), (self.promised, self.decided));

            let found_to = self.needed_to.max(Slot(log.decided.0 + log.votes.len() as u64));
            let cast = self.votes.iter().filter(|(slot, _)| log.decided < **slot && **slot <= found_to);
            let cast: Vec<_> = cast.map(|(slot, (ballot, value))| (*slot, *ballot, value.clone())).collect();
            assert_eq!(log.votes, cast, "P1");
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Promise,
        /// Votes for this many further slots.
        Vote(u32),
        Decide,
        Vouch,
        /// Removes the segment that lies this far before the active one.
        Lose(u32),
        Round,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => Just(Step::Promise),
            4 => (1u32..7).prop_map(Step::Vote),
            2 => Just(Step::Decide),
            1 => Just(Step::Vouch),
            2 => (0u32..3).prop_map(Step::Lose),
            1 => Just(Step::Round),
        ]
    }

    proptest! {
        #[test]
        fn lost_segments_are_replaced_whatever_votes_they_had(steps in prop::collection::vec(step(), 1..25)) {
            let mut acceptor = Acceptor::new();
            acceptor.run(steps);
            acceptor.run([Step::Round, Step::Round]);
            acceptor.check_restart();
        }
    }

    /// Each pair of ballots ends at other places of the segments.
    #[test]
    fn votes_that_are_stored_again_after_a_vouch_leave_no_gap() {
        for (first, second) in (1..9).flat_map(|first| (1..first).map(move |second| (first, second))) {
            for age in 0..3 {
                let mut acceptor = Acceptor::new();
                acceptor.run([Step::Vote(first), Step::Promise, Step::Vote(second), Step::Promise]);
                acceptor.run([Step::Vouch, Step::Lose(age), Step::Round, Step::Round]);
                acceptor.check_restart();
            }
        }
    }

    #[test]
    fn votes_are_stored_again_once_while_the_snapshot_waits() {
        let mut acceptor = Acceptor::new();
        acceptor.is_confirmed = false;
        acceptor.run([Step::Vote(2), Step::Lose(0), Step::Round, Step::Round]);

        let written = acceptor.wal.group;
        acceptor.run([Step::Round]);
        assert!(acceptor.wal.missing_files().is_some(), "W5");
        assert_eq!(acceptor.wal.group, written);
    }

    #[test]
    fn a_full_disk_postpones_the_votes() {
        let mut acceptor = Acceptor::new();
        acceptor.run([Step::Vote(12), Step::Promise, Step::Lose(1)]);
        acceptor.wal.disk.set_capacity(Some(acceptor.wal.disk.used()));

        acceptor.run([Step::Round, Step::Round]);
        assert!(acceptor.wal.missing_files().is_some(), "W5");

        acceptor.wal.disk.set_capacity(None);
        assert_eq!(acceptor.wal.reserve(0, true).expect("a sound disk"), None);
        acceptor.run([Step::Round]);
        acceptor.check_restart();
    }
}
