//! Reads the decided values of a log and the transactions that they committed, from the oldest
//! segment on. Each *history* record lists these transactions for a range of slots.
//!
//! Reading changes nothing, and verifies every checksum again. It proceeds one segment at a time,
//! so a server can do it between its turns. Memory holds only the values whose history record has
//! not been read yet.

use std::collections::BTreeMap;

use super::ballots::Ballots;
use super::disk::{Disk, DiskFile};
use super::format::{LAST, Position, RecordKind, first_nonzero, record_at, segment_name, segment_number};
use super::recover::{damaged_file, gapless, read_identity};
use super::scan::{UnreadableRange, read_sectors};
use super::writer::{Wal, io_error};
use super::{DirectoryIdentity, StorageError};
use crate::base::types::{Ballot, Slot, Value};

/// The content of the log for a range of slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuditEntry {
    /// The decided values of the slots from `from` on, and a list of their committed transactions
    /// in the form of [`crate::base::types::Record::History`].
    History { from: Slot, values: Vec<Value>, bytes: Vec<u8> },
    /// Nothing is known about these slots, because old segments were removed, records are damaged,
    /// or this server continued from another server's snapshot.
    Gap { from: Slot, to: Slot },
}

/// A cursor that reads the decided slots of a log in order.
#[derive(Debug)]
pub struct DecidedReader {
    segment_bytes: u64,
    at: Position,
    /// The latest value of each slot whose history record has not been read yet.
    values: BTreeMap<Slot, (Ballot, Value)>,
    /// The ballots of the values that were returned.
    ballots: Ballots,
    /// The last slot that was returned. All lower slots were returned, too.
    covered: Slot,
    /// The parts read so far of a history that continues in the next record.
    parts: Vec<u8>,
    /// The records of a group that is not complete yet.
    open: Vec<UncommittedRecord>,
    /// A description of the first damage that the reader has skipped.
    damage: Option<String>,
}

/// A record of a group that is not complete yet.
#[derive(Debug)]
struct UncommittedRecord {
    kind: RecordKind,
    slot: Slot,
    /// A history record stores its first slot in `round`, and the number of records that continue
    /// it in `server`.
    ballot: Ballot,
    payload: Value,
}

impl DecidedReader {
    fn new(segment_bytes: u64, oldest: u32) -> DecidedReader {
        DecidedReader {
            segment_bytes,
            at: Position::start_of(oldest),
            values: BTreeMap::new(),
            ballots: Ballots::default(),
            covered: Slot::ZERO,
            parts: Vec::new(),
            open: Vec::new(),
            damage: None,
        }
    }

    /// Opens a directory for reading, whether or not its server runs.
    ///
    /// # Errors
    ///
    /// Fails if the directory does not belong to a server, or cannot be read.
    pub fn open<D: Disk>(disk: &D) -> Result<(DecidedReader, DirectoryIdentity), StorageError> {
        let (identity, segment_bytes) = read_identity(disk)?;
        let names = disk.list().map_err(io_error(".", "list the directory"))?;
        let numbers = names.iter().filter_map(|name| segment_number(name)).collect();
        let Some(segments) = gapless(numbers) else {
            return Err(damaged_file(&segment_name(1), None, "missing"));
        };
        Ok((DecidedReader::new(segment_bytes, *segments.start()), identity))
    }

    /// The last slot that has been returned.
    pub fn covered(&self) -> Slot {
        self.covered
    }

    pub(crate) fn ballots(&self) -> &Ballots {
        &self.ballots
    }

    /// A description of the first damage that the reader has skipped (W2).
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Reads up to the end of the segment. Returns `None` at the end of the log.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or if the log is not intact from the current position on:
    /// either a crash interrupted a write, which the next start will discard, or there is damage.
    /// (A running server knows where its log ends, so [`Wal::read_decided`] continues after
    /// damage.)
    pub fn advance<D: Disk>(&mut self, disk: &D) -> Result<Option<Vec<AuditEntry>>, StorageError> {
        self.read(disk, None)
    }

    fn read<D: Disk>(
        &mut self,
        disk: &D,
        end: Option<Position>,
    ) -> Result<Option<Vec<AuditEntry>>, StorageError> {
        if end.is_some_and(|end| self.at >= end) {
            return Ok(None);
        }
        let name = segment_name(self.at.segment);
        let image = match self.image(disk, &name) {
            Ok((image, None)) => image,
            Ok((image, Some(_))) if end.is_some() => image,
            // W2: records that are known to have existed are lost, so the list has a gap.
            Err(StorageError::Damaged { .. }) if end.is_some() => vec![0; self.segment_bytes as usize],
            Ok((_, Some(lost))) => {
                return Err(damaged_file(&name, lost.from, format!("cannot read: {}", lost.why)));
            }
            Err(e) => return Err(e),
        };
        let mut entries = Vec::new();
        let begun = self.at;
        while end.is_none_or(|end| self.at < end) {
            let (header, kind) = match record_at(&image, self.at.offset) {
                Ok(record) if record.0.segment.get() == self.at.segment => record,
                _ if end.is_some() => {
                    let damage = damaged_file(&name, self.at.offset, "no intact record");
                    self.damage.get_or_insert_with(|| damage.what());
                    self.skip(&image);
                    if self.at.segment != begun.segment {
                        break;
                    }
                    continue;
                }
                _ if first_nonzero(&image[self.at.offset as usize..]).is_none() => {
                    return Ok((self.at != begun).then_some(entries));
                }
                Ok(_) => return Err(damaged_file(&name, self.at.offset, "record of another segment")),
                Err(bad) => return Err(damaged_file(&name, self.at.offset, bad.text())),
            };
            let payload = self.at.offset as usize + size_of_val(&header);
            let payload = &image[payload..payload + header.payload_len.get() as usize];
            let ballot = header.ballot();
            let slot = Slot(header.slot.get());
            let payload = Value::from_slice(payload);
            self.open.push(UncommittedRecord { kind, slot, ballot, payload });
            self.at.offset += header.record_bytes();
            if header.flags & LAST != 0 {
                for record in std::mem::take(&mut self.open) {
                    self.note(record, &name, &mut entries)?;
                }
            }
            if kind == RecordKind::End {
                self.at = Position::start_of(self.at.segment + 1);
                break;
            }
        }
        Ok(Some(entries))
    }

    /// Returns the content of the segment `name`, and its first unreadable range, if any.
    fn image<D: Disk>(
        &self,
        disk: &D,
        name: &str,
    ) -> Result<(Vec<u8>, Option<UnreadableRange>), StorageError> {
        let file = match disk.open(name) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                return Err(damaged_file(name, None, "missing, or removed while it was read"));
            }
            other => other.map_err(io_error(name, "open"))?,
        };
        let size = self.segment_bytes;
        let len = file.len().map_err(io_error(name, "read"))?;
        if len != size {
            return Err(damaged_file(name, len.min(size), format!("{len} bytes long instead of {size}")));
        }
        let mut image = vec![0; size as usize];
        let unreadable = read_sectors(&file, &mut image).into_iter().next();
        Ok((image, unreadable))
    }

    /// W2: skips to the next intact record. The lost records may have been later votes for the
    /// slots whose history has not been read yet, so the values of these slots become unknown.
    fn skip(&mut self, image: &[u8]) {
        self.open.clear();
        self.parts.clear();
        self.values.clear();
        let Position { segment, offset } = self.at;
        let is_intact =
            |at: &u64| record_at(image, *at).is_ok_and(|(header, _)| header.segment.get() == segment);
        let next = (offset + 8..self.segment_bytes).step_by(8).find(is_intact);
        self.at = match next {
            Some(offset) => Position { segment, offset },
            None => Position::start_of(segment + 1),
        };
    }

    fn note(
        &mut self,
        record: UncommittedRecord,
        name: &str,
        entries: &mut Vec<AuditEntry>,
    ) -> Result<(), StorageError> {
        let UncommittedRecord { kind, slot, ballot, payload } = record;
        if kind.has_value() && slot > self.covered {
            self.values.insert(slot, (ballot, payload));
        } else if kind == RecordKind::History {
            let Ballot { round: first, server: more } = ballot;
            self.parts.extend_from_slice(&payload.0);
            if more > 0 {
                return Ok(());
            }
            let bytes = std::mem::take(&mut self.parts);
            if slot <= self.covered {
                return Ok(());
            }
            if first <= self.covered.0 {
                let what = format!("the history of slot {first} and later ones, which was there before");
                return Err(damaged_file(name, None, what));
            }
            let gap = self.covered.next();
            let values = self.take_values(Slot(first), slot);
            let missing = if values.is_some() { Slot(first - 1) } else { slot };
            if gap <= missing {
                entries.push(AuditEntry::Gap { from: gap, to: missing });
            }
            entries.extend(values.map(|values| AuditEntry::History { from: Slot(first), values, bytes }));
        }
        Ok(())
    }

    /// Returns the values of the slots `from..=to` if all are present. In either case, forgets all
    /// values up to `to`, and counts these slots as [covered](DecidedReader::covered).
    pub(crate) fn take_values(&mut self, from: Slot, to: Slot) -> Option<Vec<Value>> {
        let later = self.values.split_off(&to.next());
        let mut values = std::mem::replace(&mut self.values, later);
        self.covered = to;
        let mut taken = Vec::new();
        for (slot, (ballot, value)) in values.split_off(&from) {
            self.ballots.push(slot, ballot);
            taken.push(value);
        }
        (taken.len() as u64 == to.0 + 1 - from.0).then_some(taken)
    }
}

/// A view of a server's log at one point in time, for another thread. The server may remove old
/// segments while the view is in use.
#[derive(Debug)]
pub(crate) struct LogReader<D> {
    disk: D,
    segment_bytes: u64,
    oldest: u32,
    end: Position,
}

impl<D: Disk> LogReader<D> {
    /// The numbers of the oldest and the newest segment.
    pub(crate) fn segments(&self) -> (u32, u32) {
        (self.oldest, self.end.segment)
    }

    /// Reads from the beginning of `segment` until the committed transactions of the slot `to` are
    /// known, or the log ends.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read.
    pub(crate) fn read_from(
        &self,
        segment: u32,
        to: Slot,
    ) -> Result<(Vec<AuditEntry>, DecidedReader), StorageError> {
        let mut audit = DecidedReader::new(self.segment_bytes, segment);
        let mut entries = Vec::new();
        while audit.covered() < to
            && let Some(more) = audit.read(&self.disk, Some(self.end))?
        {
            entries.extend(more);
        }
        Ok((entries, audit))
    }
}

impl<D: Disk + Clone> Wal<D> {
    /// Creates a reader for the synced part of this log.
    pub(crate) fn reader(&self) -> LogReader<D> {
        let Wal { segment_bytes, oldest, end, .. } = *self;
        LogReader { disk: self.disk.clone(), segment_bytes, oldest, end }
    }
}

impl<D: Disk> Wal<D> {
    /// Creates a reader for this log that begins at the oldest segment.
    pub fn decided_reader(&self) -> DecidedReader {
        DecidedReader::new(self.segment_bytes, self.oldest)
    }

    /// Advances `decided_reader` to the end of its segment, or of the synced log. Returns `None` at
    /// the end of the synced log.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or the history records contradict each other. Unlike
    /// [`DecidedReader::advance`], this skips damaged records.
    pub fn read_decided(&self, audit: &mut DecidedReader) -> Result<Option<Vec<AuditEntry>>, StorageError> {
        audit.read(&self.disk, Some(self.end))
    }
}
