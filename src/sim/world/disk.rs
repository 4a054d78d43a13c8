//! An in-memory disk with a *fuse*: the power fails after a given number of writes and syncs.
//! Creating, removing and renaming a file count as writes.
//!
//! [`MemDisk`] already forgets unsynced data, and its injected failures are errors that a disk
//! reports. The fuse adds the other kind of failure: the machine stops *between* two operations.
//! Data that was written but not synced may then have reached the medium completely, in part, or
//! not at all.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::base::types::{Ballot, Record, Slot, SnapshotInfo, Value};
use crate::sim::world::read_meter::ReadMeter;
use crate::support::data_files::FileKind;
use crate::wal::{CommitStats, Disk, DiskFile, MemDisk, MemFile, Pieces, StableLog, Wal};

/// The fault that strikes a server when it overwrites one of its votes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum OverwriteFault {
    #[default]
    None,
    /// The power fails between the write and its sync, or soon after the server begins to write a
    /// snapshot that it received from a peer.
    PowerFails,
    /// The disk reports that the group of records is written, but it is not.
    WriteIsLost,
}

/// The log of a server, with the faults that strike between the server and its disk.
pub(crate) struct FaultyLog<'a> {
    wal: &'a mut Wal<SimDisk>,
    /// Strikes the next time that another value replaces a vote.
    fault: OverwriteFault,
    has_struck: bool,
    /// A decided value as faulty memory reads it, with one wrong bit. The disk is intact.
    misread: Option<(Slot, Value)>,
    is_starting: bool,
    /// The values that were appended, oldest first.
    pub appended: Vec<(Slot, Value)>,
}

impl<'a> FaultyLog<'a> {
    pub(crate) fn for_turn(wal: &'a mut Wal<SimDisk>, fault: OverwriteFault) -> FaultyLog<'a> {
        FaultyLog { wal, fault, has_struck: false, misread: None, is_starting: false, appended: Vec::new() }
    }

    /// Returns the log of a starting server, which misreads an amount or a memo in the last value
    /// up to slot `last` that contains one.
    pub(crate) fn for_start(wal: &'a mut Wal<SimDisk>, last: Slot) -> FaultyLog<'a> {
        let wrong = |slot| {
            let (_, _, value) = wal.read(slot, 0).ok()?.into_iter().next()?;
            Some((slot, with_other_amount(&value).or_else(|| with_other_memo(&value))?))
        };
        let misread = (1..=last.0).rev().find_map(|slot| wrong(Slot(slot)));
        FaultyLog { misread, is_starting: true, ..FaultyLog::for_turn(wal, OverwriteFault::None) }
    }

    pub(crate) fn has_struck(&self) -> bool {
        self.has_struck
    }

    pub(crate) fn misreads(&self) -> bool {
        self.misread.is_some()
    }

    fn writer(&mut self) -> &mut Wal<SimDisk> {
        assert!(!self.is_starting, "a starting server must not write anything");
        self.wal
    }
}

impl StableLog for FaultyLog<'_> {
    fn append(&mut self, record: &Record) {
        if let Record::Accept { slot, value, .. } | Record::Learn { slot, value, .. } = record
            && self.fault != OverwriteFault::None
            && *slot <= self.wal.last_slot()
            && self
                .wal
                .disk()
                .meter
                .exempt(|| self.wal.read(*slot, 0))
                .is_ok_and(|old| old.iter().any(|(_, _, old)| old != value))
        {
            if self.fault == OverwriteFault::PowerFails {
                self.wal.disk().set_fuse(Some(1));
            }
            self.has_struck = true;
        }
        if let Record::Accept { slot, value, .. } = record {
            self.appended.push((*slot, value.clone()));
        }
        self.writer().append(record);
    }

    fn set_decided(&mut self, slot: Slot) {
        self.wal.set_decided(slot);
    }

    fn reserve(&mut self, bytes: u64, again: bool) -> io::Result<Option<u64>> {
        self.writer().reserve(bytes, again)
    }

    fn commit(&mut self) -> io::Result<CommitStats> {
        self.writer().commit()
    }

    fn read(&self, from: Slot, max_bytes: usize) -> io::Result<Vec<(Slot, Ballot, Value)>> {
        let mut entries = self.wal.read(from, max_bytes)?;
        if let Some((wrong, misread)) = &self.misread {
            for (.., value) in entries.iter_mut().filter(|(slot, ..)| slot == wrong) {
                *value = misread.clone();
            }
        }
        Ok(entries)
    }

    fn writes_snapshot(&self) -> bool {
        self.wal.writes_snapshot()
    }

    fn begin_snapshot(&mut self, source: Box<dyn Pieces>, foreign: bool) -> io::Result<()> {
        if foreign && self.fault == OverwriteFault::PowerFails {
            // Some power failures strike while the snapshot is being written, and some just after
            // it has replaced the old one.
            self.wal.disk().set_fuse(Some(2 + source.info().slot.0 * 7 % 90));
        }
        self.writer().begin_snapshot(source, foreign)
    }

    fn snapshot(&self) -> Option<SnapshotInfo> {
        self.wal.snapshot()
    }

    fn read_piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>> {
        self.wal.read_piece(slot, n)
    }

    fn distrust_snapshot(&mut self, slot: Slot) {
        self.wal.distrust_snapshot(slot);
    }
}

/// Changes the memo of a request of named accounts, so that only its event in the journal is wrong.
fn with_other_memo(value: &Value) -> Option<Value> {
    let memo = command::blocks(&value.0).flatten().find_map(|block| match block {
        Command::Ledger(block) => block.entries().find_map(|entry| entry.memo.first()),
        _ => None,
    })?;
    Some(with_other_byte(value, memo))
}

fn with_other_amount(value: &Value) -> Option<Value> {
    let amount = command::blocks(&value.0).flatten().find_map(|block| match block {
        Command::Transfers { records, .. } | Command::Prepare { records, .. } => Some(records.first_amount()),
        _ => None,
    })?;
    Some(with_other_byte(value, amount))
}

/// Returns a copy of `value` in which the lowest bit of `byte` is flipped. `byte` must point into
/// `value`.
fn with_other_byte(value: &Value, byte: &u8) -> Value {
    let mut wrong = value.0.to_vec();
    wrong[std::ptr::from_ref(byte).addr() - value.0.as_ptr().addr()] ^= 1;
    Value::from_slice(&wrong)
}

/// The size of the header with which a file of a journal begins.
pub(crate) const JOURNAL_HEADER_BYTES: u64 = 128;

/// Returns the position of the first event in a file, if `name` is the name of a journal file.
pub(crate) fn journal_position(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix("journal-")?, 16).ok()
}

/// The writes that were appended to a journal, each with its position.
type Appended = Vec<(u64, Vec<u8>)>;

/// A handle to one server's disk; clones share it.
#[derive(Clone, Default, Debug)]
pub struct SimDisk {
    pub inner: MemDisk,
    /// The number of writes and syncs until the power fails.
    fuse: Rc<Cell<Option<u64>>>,
    pub(crate) meter: Rc<ReadMeter>,
    appended: Rc<RefCell<Appended>>,
}

#[derive(Debug)]
pub struct SimFile {
    inner: MemFile,
    fuse: Rc<Cell<Option<u64>>>,
    meter: Rc<ReadMeter>,
    /// Whether the file is a segment of the log or a snapshot.
    is_of_log: bool,
    /// The offset at which the last read ended.
    read_end: Cell<Option<u64>>,
    /// For a new journal file: its start position, and the list that records its appended bytes.
    journal: Option<(u64, Rc<RefCell<Appended>>)>,
}

/// Counts one operation against the fuse. Fails if the power has failed.
fn burn(fuse: &Cell<Option<u64>>) -> io::Result<()> {
    match fuse.get() {
        Some(0) => Err(io::Error::other("the power has failed")),
        Some(left) => {
            fuse.set(Some(left - 1));
            Ok(())
        }
        None => Ok(()),
    }
}

impl SimDisk {
    /// Lets `operations` more writes and syncs succeed and fails all later ones; `None` removes the
    /// limit.
    pub(crate) fn set_fuse(&self, operations: Option<u64>) {
        self.fuse.set(operations);
    }

    /// Whether the fuse is used up, so that the next write or sync fails.
    pub(crate) fn is_dead(&self) -> bool {
        self.fuse.get() == Some(0)
    }

    pub(crate) fn take_appended_events(&self) -> Appended {
        self.appended.take()
    }

    fn file(&self, name: &str, inner: MemFile) -> SimFile {
        SimFile {
            inner,
            fuse: self.fuse.clone(),
            meter: self.meter.clone(),
            is_of_log: name.contains(".seg") || name.contains(".snap"),
            read_end: Cell::new(None),
            journal: None,
        }
    }
}

fn assert_listed(name: &str) {
    assert!(FileKind::of(name).is_some(), "W5: the list of a directory's files has no kind for {name}");
}

impl Disk for SimDisk {
    type File = SimFile;

    fn create(&self, name: &str) -> io::Result<SimFile> {
        burn(&self.fuse)?;
        assert_listed(name);
        let journal = journal_position(name).map(|position| (position, self.appended.clone()));
        Ok(SimFile { journal, ..self.file(name, self.inner.create(name)?) })
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        Ok(self.file(name, self.inner.open(name)?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.meter.record(0, None, false);
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        burn(&self.fuse)?;
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        burn(&self.fuse)?;
        assert_listed(to);
        self.inner.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        burn(&self.fuse)?;
        self.meter.record_sync();
        self.inner.sync_dir()
    }

    fn age(&self, name: &str) -> io::Result<Duration> {
        self.inner.age(name)
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let length = buf.len() as u64;
        let skipped = self.read_end.replace(Some(offset + length)).and_then(|end| offset.checked_sub(end));
        self.meter.record(length, skipped, self.is_of_log);
        self.inner.read_at(buf, offset)
    }

    fn write_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        burn(&self.fuse)?;
        if let Some(((start, appended), skip)) =
            self.journal.as_ref().zip(offset.checked_sub(JOURNAL_HEADER_BYTES))
        {
            appended.borrow_mut().push((start + skip, buf.to_vec()));
        }
        self.inner.write_at(buf, offset)
    }

    fn append_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        burn(&self.fuse)?;
        self.inner.append_at(buf, offset)
    }

    fn allocate(&mut self, len: u64) -> bool {
        self.inner.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn sync_data(&mut self) -> io::Result<()> {
        burn(&self.fuse)?;
        self.meter.record_sync();
        self.inner.sync_data()
    }
}
