//! The writer: appends groups of records to zero-filled segments, with one write and one sync per
//! group (W1).

use std::collections::VecDeque;
use std::io;

use zerocopy::IntoBytes;

use super::census::Census;
use super::contents::LogContents;
use super::disk::{Disk, DiskFile};
use super::format::{
    BLOCK, BlockContent, HEADER, IDENTITY, IDENTITY_NEW, LAST, Position, RecordHeader, RecordKind,
    record_bytes, segment_name, segment_number,
};
use super::metadata_copies::SPARE;
use super::preallocation::{SegmentsAhead, create_first_segment};
use super::retention::{KeptSnapshots, OldFiles, Retention};
use super::snapshot::{self, RecoveryStart, Snapshot, SnapshotWriter};
use super::sync_point::{Jump, SYNC_POINT, SyncPoint, SyncPointFiles};
use super::witness_files::WitnessFiles;
use super::{DirectoryIdentity, StorageError};
use crate::base::config::limits;
use crate::base::hash::crc32c;
use crate::base::types::{Ballot, Record, Slot, Value};
use crate::base::vec_map::VecMap;

/// The write-ahead log of one server. Reading needs `&self`; the writer owns the log.
#[derive(Debug)]
pub struct Wal<D: Disk> {
    pub(super) disk: D,
    pub(super) identity: DirectoryIdentity,
    pub(super) segment_bytes: u64,
    pub(super) contents: LogContents,
    /// The last group on disk. It ends at `end`, where the next one begins.
    pub(super) group: u64,
    pub(super) end: Position,
    /// The file of segment `end.segment`.
    pub(super) active: D::File,
    /// The segments after the active one.
    pub(super) ahead: SegmentsAhead<D::File>,
    pub(super) sync_points: SyncPointFiles<D::File>,
    /// The promise in the synced sync point, which survives a power failure.
    synced_promise: Ballot,
    /// For each segment, the first position in it where one group ends and the next begins.
    pub(super) boundaries: VecMap<u32, RecoveryStart>,
    /// The snapshots from which recovery can start.
    pub(super) snapshots: KeptSnapshots,
    /// See [`SyncPoint::jump`].
    pub(super) jump: Jump,
    /// The snapshot that is being written.
    pub(super) writing: Option<SnapshotWriter<D::File>>,
    /// The number of the oldest remaining segment.
    pub(super) oldest: u32,
    /// All segments before this one may be removed.
    pub(super) retired: u32,
    pub(super) retention: Retention,
    pub(super) old_files: OldFiles,
    next_group: NextGroup,
    pub(super) witness: WitnessFiles,
    pub(super) held_level: Option<u32>,
    pub(super) census: Census,
    /// The error that made the log unusable.
    pub(super) failed: Option<(io::ErrorKind, String)>,
}

/// Result of [`Wal::commit`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CommitStats {
    /// Bytes of the group in the log, or 0 if there was nothing to write.
    pub bytes: u64,
    /// The number of syncs for which the caller waited, except those of a segment that had to be
    /// prepared during the call.
    pub syncs: u32,
    /// Number of the group.
    pub group: u64,
}

/// Whether the directory was completely formatted. This says nothing about damage.
pub fn is_formatted<D: Disk>(disk: &D) -> io::Result<bool> {
    Ok(has_identity(&disk.list()?))
}

/// Whether `names` includes the identity or its second copy.
pub(super) fn has_identity(names: &[String]) -> bool {
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    has(IDENTITY) || (has(SPARE) && !has(IDENTITY_NEW))
}

/// Whether the directory holds any part of a log, even without its identity. The remains of an
/// interrupted [`Wal::format`] are ignored.
pub fn holds_log<D: Disk>(disk: &D) -> io::Result<bool> {
    let names = disk.list()?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    Ok(has(IDENTITY) || (!has(IDENTITY_NEW) && names.iter().any(|name| is_of_log(name))))
}

/// Whether `name` is the name of one of a log's files, complete or unfinished.
fn is_of_log(name: &str) -> bool {
    let name = name.trim_end_matches(".new");
    name == SYNC_POINT || segment_number(name).is_some() || snapshot::slot_of(name).is_some()
}

/// Syncs a file. A failed sync has lost pages, even if the cause was a full disk, so the error must
/// not look temporary.
pub(super) fn sync<F: DiskFile>(file: &mut F) -> io::Result<()> {
    file.sync_data().map_err(fatal_error)
}

/// Converts an error that reports a full disk into one that is treated as fatal. Other errors are
/// returned unchanged.
pub(crate) fn fatal_error(e: io::Error) -> io::Error {
    if is_full(&e) { io::Error::other(e.to_string()) } else { e }
}

/// Whether the error only reports a full disk. Nothing is broken then, and the write may be
/// retried.
pub(crate) fn is_full(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl<D: Disk> Wal<D> {
    /// Formats a directory as an empty log. Formatting is always explicit, happens once per
    /// directory (W3), and is refused if any part of a log exists.
    ///
    /// The identity gets its final name last. Until then, [`IDENTITY_NEW`] shows that the other
    /// files belong to an interrupted formatting, which simply starts again. Segments in a
    /// directory that has neither the identity nor that file hold a server's votes, so they are
    /// never overwritten.
    pub fn format(disk: D, identity: DirectoryIdentity, segment_bytes: u64) -> Result<Wal<D>, StorageError> {
        if !segment_bytes.is_multiple_of(8) || !(BLOCK + 4 * HEADER..=1 << 31).contains(&segment_bytes) {
            return Err(StorageError::Unusable(format!(
                "segment size {segment_bytes}: must be a multiple of 8, {} to 2^31 bytes",
                BLOCK + 4 * HEADER
            )));
        }
        let names = disk.list().map_err(io_error(".", "list the directory"))?;
        let unfinished = names.iter().any(|name| name == IDENTITY_NEW);
        for name in &names {
            if name == IDENTITY || (!unfinished && is_of_log(name)) {
                return Err(StorageError::AlreadyFormatted { file: name.clone() });
            }
        }

        let mut file = if unfinished { disk.open(IDENTITY_NEW) } else { disk.create(IDENTITY_NEW) }
            .map_err(io_error(IDENTITY_NEW, "create"))?;
        let block = BlockContent { identity, segment: 0, segment_bytes };
        file.write_at(&block.encode(), 0)
            .and_then(|()| file.sync_data())
            .and_then(|()| disk.sync_dir())
            .map_err(io_error(IDENTITY_NEW, "write"))?;
        drop(file);
        for name in names.iter().filter(|name| is_of_log(name)) {
            disk.remove(name).map_err(io_error(name, "remove"))?;
        }

        // Until the identity has its name, a crash discards all other files. So they need no
        // temporary names, and share one sync of the directory.
        let active = create_first_segment(&disk, &block).map_err(io_error(&segment_name(1), "write"))?;
        let end = Position::start_of(1);
        let sync_point = SyncPoint { group: 0, end, promised: Ballot::ZERO, jump: Jump::default() };
        let sync_points =
            SyncPointFiles::create(&disk, &block, &sync_point).map_err(io_error(SYNC_POINT, "write"))?;
        disk.sync_dir()
            .and_then(|()| disk.rename(IDENTITY_NEW, IDENTITY))
            .and_then(|()| disk.sync_dir())
            .map_err(io_error(IDENTITY, "rename"))?;

        let boundaries = VecMap::from([(1, RecoveryStart { group: 0, at: end, high_water: Slot::ZERO })]);
        let ready = VecDeque::new();
        let snapshots = Vec::new();
        let jump = Jump::default();
        let tail =
            OpenedLog { group: 0, end, active, ready, sync_points, boundaries, snapshots, jump, oldest: 1 };
        Ok(Wal::new(disk, identity, segment_bytes, LogContents::default(), tail))
    }

    pub(super) fn new(
        disk: D,
        identity: DirectoryIdentity,
        segment_bytes: u64,
        contents: LogContents,
        tail: OpenedLog<D::File>,
    ) -> Wal<D> {
        let synced_promise = contents.promised;
        Wal {
            disk,
            identity,
            segment_bytes,
            contents,
            synced_promise,
            group: tail.group,
            end: tail.end,
            active: tail.active,
            ahead: SegmentsAhead::new(tail.ready),
            sync_points: tail.sync_points,
            boundaries: tail.boundaries,
            snapshots: KeptSnapshots::new(tail.snapshots),
            jump: tail.jump,
            writing: None,
            oldest: tail.oldest,
            retired: tail.oldest,
            retention: Retention::default(),
            old_files: OldFiles::default(),
            next_group: NextGroup::default(),
            witness: WitnessFiles::default(),
            held_level: None,
            census: Census::default(),
            failed: None,
        }
    }

    /// Sets the limits of the audit log, and removes the excess at once.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The log is then unusable.
    pub fn with_retention(self, retention: Retention) -> io::Result<Wal<D>> {
        let mut wal = Wal { retention, ..self };
        wal.trim_audit_log()?;
        while wal.remove_retired()? {}
        Ok(wal)
    }

    /// Returns the directory of the log.
    pub(crate) fn disk(&self) -> &D {
        &self.disk
    }

    pub fn identity(&self) -> &DirectoryIdentity {
        &self.identity
    }

    /// Returns the highest promise among all appended records.
    pub fn promised(&self) -> Ballot {
        self.contents.promised
    }

    /// Returns the decided slot for the header of the next record.
    pub fn decided(&self) -> Slot {
        self.contents.decided
    }

    /// Returns the highest slot with a value on disk or with a vote that damage may have destroyed,
    /// or else the snapshot's slot or 0.
    pub fn last_slot(&self) -> Slot {
        self.contents.last()
    }

    /// Records that every slot up to `slot` is decided, for the headers of later records. This
    /// causes no I/O, and survives a restart only if a later record follows. The decided slot never
    /// decreases, and never exceeds the values in the log.
    pub fn set_decided(&mut self, slot: Slot) {
        self.contents.raise_decided(slot);
    }

    /// Adds a record to the next group, without I/O.
    ///
    /// # Panics
    ///
    /// Panics if the value is larger than [`limits::VALUE_BYTES`] or a segment, if its slot is far
    /// above all earlier slots, or if the record is `Decided` and the log does not have the slot's
    /// value (P2).
    pub fn append(&mut self, record: &Record) {
        let (kind, slot, ballot, payload): (_, _, _, &[u8]) = match record {
            Record::Promise(ballot) => (RecordKind::Promise, Slot::ZERO, *ballot, &[]),
            Record::Accept { slot, ballot, value } => (RecordKind::Accept, *slot, *ballot, &value.0),
            Record::Learn { slot, ballot, value } => (RecordKind::Learn, *slot, *ballot, &value.0),
            Record::Decided(slot) => (RecordKind::Decided, *slot, Ballot::ZERO, &[]),
            Record::Vouch(slot) => (RecordKind::Vouch, *slot, Ballot::ZERO, &[]),
            Record::History { from, to, more, bytes } => {
                (RecordKind::History, *to, Ballot { round: from.0, server: *more }, &bytes.0)
            }
        };
        assert!(payload.len() <= limits::VALUE_BYTES, "a value of {} bytes", payload.len());
        let bytes = record_bytes(payload.len());
        // Every record leaves space for an End record, so that a segment can always be closed.
        assert!(BLOCK + bytes + HEADER <= self.segment_bytes, "a value larger than a segment");
        let mut at = self.tail();
        if at.offset + bytes + HEADER > self.segment_bytes {
            self.put(at, RecordKind::End, Slot::ZERO, Ballot::ZERO, &[]);
            at = Position::start_of(at.segment + 1);
        }
        if let Err(what) = self.contents.note(kind, slot, ballot, at) {
            panic!("P2: {what}");
        }
        self.put(at, kind, slot, ballot, payload);
    }

    /// Whether [`Wal::commit`] has anything to write.
    pub fn has_pending(&self) -> bool {
        self.next_group.end().is_some()
    }

    /// Returns the position of the next record.
    pub(super) fn tail(&self) -> Position {
        self.next_group.end().unwrap_or(self.end)
    }

    fn put(&mut self, at: Position, kind: RecordKind, slot: Slot, ballot: Ballot, payload: &[u8]) {
        let LogContents { promised, decided, .. } = self.contents;
        let header = RecordHeader {
            header_crc: 0.into(),
            payload_len: (payload.len() as u32).into(),
            kind: kind as u8,
            flags: 0,
            ballot_server: ballot.server.into(),
            segment: at.segment.into(),
            group: (self.group + 1).into(),
            slot: slot.0.into(),
            ballot_round: ballot.round.into(),
            promise_round: promised.round.into(),
            promise_server: promised.server.into(),
            decided_lag: RecordHeader::lag(slot, decided).into(),
            payload_crc: crc32c::crc32c(payload).into(),
        };
        self.next_group.push(at, header, payload);
    }

    /// Writes the group to disk, with one write and one sync for each segment that it touches,
    /// which is nearly always one. Then advances the sync point, and syncs that too if the promise
    /// has risen. After this returns, the server may acknowledge the records (P1). Does nothing if
    /// no records are pending.
    ///
    /// # Errors
    ///
    /// Fails with `StorageFull` or `QuotaExceeded` if a new segment is needed and there is no
    /// space. Nothing of the group was written then, all of it is still pending, and the call may
    /// be retried. Any other error is fatal.
    pub fn commit(&mut self) -> io::Result<CommitStats> {
        self.check()?;
        let Some(end) = self.next_group.end() else { return Ok(CommitStats::default()) };
        // Reserve space first. Then the whole group fits, and no write extends a file.
        while self.end.segment + self.ahead.count() < end.segment {
            self.fill()?;
        }
        let group = self.group + 1;
        let mut stats = CommitStats { group, ..CommitStats::default() };
        for chunk in self.next_group.take() {
            let end = chunk.end();
            let SegmentChunk { start, bytes } = chunk;
            if start.segment != self.end.segment {
                self.active = self.ahead.take_next().expect("secured above");
            }
            let written = self.active.append_at(&bytes, start.offset).and_then(|()| self.active.sync_data());
            if let Err(e) = written {
                return Err(self.poison(
                    format!("{} at offset {}: group {group}", segment_name(start.segment), start.offset),
                    e,
                ));
            }
            stats.bytes += bytes.len() as u64;
            stats.syncs += 1;
            self.end = end;
            self.next_group.reuse(bytes);
        }
        self.group = group;
        self.ahead.note_group(stats.bytes);
        self.boundaries.entry(self.end.segment).or_insert(RecoveryStart {
            group,
            at: self.end,
            high_water: self.contents.high_water,
        });
        // W1: the sync point advances before any answer is sent, so even a lost page of the log is
        // detected. The sync point needs no sync, because an older one only proves less. But a
        // promise must survive whatever happens to the log (W3). Promises change only in elections,
        // so their sync is rare.
        let has_new_promise = self.contents.promised > self.synced_promise;
        self.store_sync_point(has_new_promise)?;
        stats.syncs += u32::from(has_new_promise);
        self.synced_promise = self.contents.promised;
        self.contents.publish_staged();
        Ok(stats)
    }

    /// Writes both copies of the sync point, and syncs the first if it must be `durable`. No group
    /// may be pending. Every error is fatal.
    pub(crate) fn store_sync_point(&mut self, durable: bool) -> io::Result<()> {
        self.check()?;
        self.write_sync_point()
            .and_then(|()| if durable { self.sync_points.sync_primary() } else { Ok(()) })
            .map_err(|e| self.poison(format!("{SYNC_POINT}: group {}", self.group), e))
    }

    /// Writes the current end of the log to the sync point, without a sync.
    pub(super) fn write_sync_point(&mut self) -> io::Result<()> {
        self.sync_points.write(&self.sync_point(), self.identity.incarnation)
    }

    pub(super) fn sync_point(&self) -> SyncPoint {
        let Wal { group, end, jump, .. } = *self;
        SyncPoint { group, end, promised: self.contents.promised, jump }
    }

    /// Closes the active segment early, because its file is lost (W5). No group may be pending.
    pub(super) fn continue_in_next_segment(&mut self) -> io::Result<()> {
        while self.ahead.count() == 0 {
            self.fill()?;
        }
        self.put(self.end, RecordKind::End, Slot::ZERO, Ballot::ZERO, &[]);
        // The group has to end in the next segment, and repeating the promise changes nothing.
        let next = Position::start_of(self.end.segment + 1);
        self.put(next, RecordKind::Promise, Slot::ZERO, self.promised(), &[]);
        self.commit().map(drop)
    }

    /// Reads the values of consecutive slots from `from` on, each with the ballot of its latest
    /// record, and verifies their checksums. Returns at least one value if it exists. Ends before a
    /// gap, a damaged value, more than `max_bytes` of values, or more than [`limits::READ_SLOTS`].
    ///
    /// # Errors
    ///
    /// Fails if the log has failed before, or if the first value cannot be read or is damaged.
    pub fn read(&self, from: Slot, max_bytes: usize) -> io::Result<Vec<(Slot, Ballot, Value)>> {
        self.check()?;
        let mut out = Vec::new();
        let mut bytes = 0;
        let mut open: Option<(u32, D::File)> = None;
        let mut slot = from;
        while let Some(at) = self.contents.position(slot).filter(|_| out.len() < limits::READ_SLOTS) {
            let opened = match open.take() {
                Some((segment, file)) if segment == at.segment => Ok(file),
                _ => self.disk.open(&segment_name(at.segment)),
            };
            let read = opened.and_then(|file| Ok((read_value(&file, at, slot)?, file)));
            let ((ballot, value), file) = match read {
                Ok(read) => read,
                Err(_) if !out.is_empty() => break,
                Err(e) => return Err(e),
            };
            open = Some((at.segment, file));
            bytes += value.len();
            if !out.is_empty() && bytes > max_bytes {
                break;
            }
            out.push((slot, ballot, value));
            slot = slot.next();
        }
        Ok(out)
    }

    /// Returns the ballot of the record at `at`, whose header is known to be intact.
    pub(super) fn ballot_at(&self, at: Position) -> io::Result<Ballot> {
        let mut bytes = [0; HEADER as usize];
        self.disk.open(&segment_name(at.segment))?.read_at(&mut bytes, at.offset)?;
        let header = RecordHeader::decode(&bytes);
        let header = header.or_else(|bad| RecordHeader::decode_repaired(&bytes).ok_or(bad));
        header.map(|(header, _)| header.ballot()).map_err(|bad| io::Error::other(bad.text()))
    }

    /// Fails if an earlier error has made the log unusable.
    pub(super) fn check(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some((kind, message)) => Err(io::Error::new(*kind, message.clone())),
        }
    }

    /// Makes every later call fail with a message made of `what` and `e`, because the content of
    /// the disk is unknown. Returns that error.
    pub(super) fn poison(&mut self, what: String, e: io::Error) -> io::Error {
        let e = fatal_error(e);
        let message = format!("{what}: {e}; this server must stop (a failed write or sync is never retried)");
        self.failed = Some((e.kind(), message.clone()));
        io::Error::new(e.kind(), message)
    }
}

/// The end of an existing log, from which the writer continues.
pub(super) struct OpenedLog<F> {
    pub group: u64,
    pub end: Position,
    pub active: F,
    pub ready: VecDeque<F>,
    pub sync_points: SyncPointFiles<F>,
    pub boundaries: VecMap<u32, RecoveryStart>,
    pub snapshots: Vec<Snapshot>,
    pub jump: Jump,
    pub oldest: u32,
}

/// Reads and verifies the value at a position from the index.
fn read_value<F: DiskFile>(file: &F, at: Position, slot: Slot) -> io::Result<(Ballot, Value)> {
    let damaged = |what: &str| {
        let file = segment_name(at.segment);
        let text = format!("{file} at offset {}: damaged: {what} of slot {slot}", at.offset);
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    let io = |e: io::Error| {
        let text = format!("{} at offset {}: slot {slot}: {e}", segment_name(at.segment), at.offset);
        io::Error::new(e.kind(), text)
    };
    let mut bytes = [0; HEADER as usize];
    file.read_at(&mut bytes, at.offset).map_err(io)?;
    let (header, kind) = RecordHeader::decode(&bytes).map_err(|bad| damaged(bad.text()))?;
    let len = header.payload_len.get() as usize;
    if !kind.has_value() || header.slot.get() != slot.0 || header.segment.get() != at.segment {
        return Err(damaged("found a different record instead of the value"));
    }
    if len > limits::VALUE_BYTES {
        return Err(damaged("impossible length"));
    }
    let mut payload = vec![0; len];
    file.read_at(&mut payload, at.offset + HEADER).map_err(io)?;
    if header.payload_crc.get() != crc32c::crc32c(&payload) {
        return Err(damaged("bad payload"));
    }
    Ok((header.ballot(), Value(payload.into())))
}

pub(super) fn io_error<'a>(
    file: &'a str,
    doing: &'static str,
) -> impl Fn(io::Error) -> StorageError + use<'a> {
    move |source| StorageError::Io { file: file.to_string(), doing, source }
}

/// The records of the next group, as the log will contain them.
#[derive(Default, Debug)]
pub(super) struct NextGroup {
    /// One chunk for each segment that the group touches.
    chunks: Vec<SegmentChunk>,
    /// Offset of the last record in the last chunk.
    last_record: usize,
    /// A buffer that is reused for each group.
    spare: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct SegmentChunk {
    pub start: Position,
    pub bytes: Vec<u8>,
}

impl SegmentChunk {
    pub(crate) fn end(&self) -> Position {
        Position { segment: self.start.segment, offset: self.start.offset + self.bytes.len() as u64 }
    }
}

impl NextGroup {
    /// The position after the last record, if there is one.
    pub(crate) fn end(&self) -> Option<Position> {
        self.chunks.last().map(SegmentChunk::end)
    }

    /// Appends a record at `at`, which is the end of the previous record, the start of a segment,
    /// or the end of the log. This function computes the checksum of `header`.
    pub(crate) fn push(&mut self, at: Position, mut header: RecordHeader, payload: &[u8]) {
        if self.end() != Some(at) {
            self.chunks.push(SegmentChunk { start: at, bytes: std::mem::take(&mut self.spare) });
        }
        let Some(SegmentChunk { bytes, .. }) = self.chunks.last_mut() else { return };
        header.seal();
        self.last_record = bytes.len();
        bytes.extend_from_slice(header.as_bytes());
        bytes.extend_from_slice(payload);
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }

    /// Flags the last record as the end of the group, and then removes and returns all records.
    pub(crate) fn take(&mut self) -> Vec<SegmentChunk> {
        if let Some(chunk) = self.chunks.last_mut() {
            let bytes = &mut chunk.bytes[self.last_record..];
            let (mut header, _) = RecordHeader::decode(bytes).expect("push() wrote it");
            header.flags |= LAST;
            header.seal();
            bytes[..HEADER as usize].copy_from_slice(header.as_bytes());
        }
        std::mem::take(&mut self.chunks)
    }

    /// Keeps the buffer of a written chunk for the next group.
    pub(crate) fn reuse(&mut self, mut bytes: Vec<u8>) {
        bytes.clear();
        self.spare = bytes;
    }
}
