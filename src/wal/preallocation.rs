//! Prepares space before it is needed: fills segments with zeros in advance, and measures what
//! still fits on a full disk.
//!
//! A file system could allocate the space instantly, and the zeros are half of everything that the
//! disk has to write. But the first write into allocated space changes the file's metadata. The
//! next sync must write the metadata too, usually through the file system's journal, which all
//! servers on the disk share. The log therefore allocates segments, instead of filling them, only
//! while its groups are so large that the zeros would cost more.

use std::collections::VecDeque;
use std::io;

use super::DirectoryIdentity;
use super::disk::{Disk, DiskFile};
use super::format::{BLOCK, BlockContent, HEADER, record_bytes, segment_name, segment_name_new};
use super::retention::remove_if_present;
use super::writer::{Wal, fatal_error, is_full, sync};
use crate::base::config::limits;

/// Number of zeros that one step writes.
const PIECE: u64 = 128 * 1024;
/// The average size of a group from which on segments are allocated instead of filled.
const LARGE_GROUP: u64 = 64 * 1024;
static ZEROS: [u8; PIECE as usize] = [0; PIECE as usize];

/// Creates the first segment of a directory that is being formatted. The caller syncs the
/// directory.
pub(super) fn create_first_segment<D: Disk>(disk: &D, identity: &BlockContent) -> io::Result<D::File> {
    let mut file = disk.create(&segment_name(1))?;
    let size = identity.segment_bytes;
    for offset in (0..size).step_by(ZEROS.len()) {
        file.write_at(&ZEROS[..PIECE.min(size - offset) as usize], offset)?;
    }
    file.write_at(&BlockContent { segment: 1, ..*identity }.encode(), 0)?;
    sync(&mut file)?;
    Ok(file)
}

/// A segment that is being allocated or filled with zeros under a temporary name. It gets its final
/// name only when it is complete and durable. A short segment or one without a header is therefore
/// damage, never the result of a crash.
#[derive(Debug)]
struct UnfinishedSegment<F> {
    number: u32,
    file: F,
    filled: u64,
}

impl<F: DiskFile> UnfinishedSegment<F> {
    pub(crate) fn create<D: Disk<File = F>>(disk: &D, number: u32) -> io::Result<UnfinishedSegment<F>> {
        Ok(UnfinishedSegment { number, file: disk.create(&segment_name_new(number))?, filled: 0 })
    }

    /// Writes the next zeros, if any are missing. Returns true when the segment has its `size`.
    fn write_zeros(&mut self, size: u64) -> io::Result<bool> {
        if self.filled < size {
            let piece = PIECE.min(size - self.filled);
            self.file.write_at(&ZEROS[..piece as usize], self.filled)?;
            self.file.begin_writeback(self.filled, piece);
            self.filled += piece;
        }
        Ok(self.filled == size)
    }

    /// Writes the header, and syncs the file.
    fn complete(&mut self, identity: DirectoryIdentity, size: u64) -> io::Result<()> {
        let header = BlockContent { identity, segment: self.number, segment_bytes: size };
        self.file.write_at(&header.encode(), 0)?;
        sync(&mut self.file)
    }
}

/// Gives a complete segment, which must be closed (W8), its final name, and opens it again. After
/// an error that is not fatal, the segment can be made anew.
fn publish_segment<D: Disk>(disk: &D, number: u32) -> io::Result<D::File> {
    if let Err(e) = disk.rename(&segment_name_new(number), &segment_name(number)) {
        return remove_if_present(disk, &segment_name_new(number)).and(Err(e));
    }
    disk.sync_dir().map_err(fatal_error)?;
    disk.open(&segment_name(number))
}

/// The prepared segments after the one in which the log ends.
#[derive(Debug)]
pub(super) struct SegmentsAhead<F> {
    /// The files of the next segments in order. They read as zeros and are synced.
    ready: VecDeque<F>,
    filling: Option<UnfinishedSegment<F>>,
    /// Whether the disk had no space for a segment, and none has been created since.
    full: bool,
    /// The size of the recent groups, as a moving average.
    group_bytes: u64,
}

impl<F: DiskFile> SegmentsAhead<F> {
    pub(crate) fn new(ready: VecDeque<F>) -> SegmentsAhead<F> {
        SegmentsAhead { ready, filling: None, full: false, group_bytes: 0 }
    }

    /// Notes the size of a group that was written.
    pub(crate) fn note_group(&mut self, bytes: u64) {
        self.group_bytes = (15 * self.group_bytes + bytes) / 16;
    }

    /// The files of the segments that are ready, in order.
    pub(super) fn files(&self) -> impl Iterator<Item = &F> {
        self.ready.iter()
    }

    /// The number of segments that are ready.
    pub(crate) fn count(&self) -> u32 {
        self.ready.len() as u32
    }

    pub(crate) fn take_next(&mut self) -> Option<F> {
        self.ready.pop_front()
    }

    /// The number of zeros that have been written to the segment that is not ready yet.
    fn zeros(&self) -> u64 {
        self.filling.as_ref().map_or(0, |filling| filling.filled)
    }

    /// Does one step of the work on segment `number`. Returns true when it is ready.
    fn fill<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        identity: DirectoryIdentity,
        number: u32,
        size: u64,
    ) -> io::Result<bool> {
        let filling = match &mut self.filling {
            Some(filling) => filling,
            None => self.filling.insert(UnfinishedSegment::create(disk, number)?),
        };
        assert_eq!(filling.number, number, "segments are made in order");
        if filling.filled == 0 && self.group_bytes >= LARGE_GROUP && filling.file.allocate(size) {
            filling.filled = size;
        }
        if !filling.write_zeros(size)? {
            return Ok(false);
        }

        filling.complete(identity, size)?;
        self.filling = None;
        match publish_segment(disk, number) {
            // W5: somebody has removed the file, so the next step begins another.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
            published => self.ready.push_back(published?),
        }
        self.full = false;
        Ok(true)
    }
}

impl<D: Disk> Wal<D> {
    /// Does background work, and returns `true` if there was any. Call this once per turn, and when
    /// the server is idle.
    ///
    /// This fills the next segment with zeros, twice as fast as the log grows, so hardly any turn
    /// waits for a new segment. It also writes the next piece of a snapshot, or else removes some
    /// old segments.
    ///
    /// While the disk is full, no segments are created until [`Wal::reserve`] has found space.
    ///
    /// # Errors
    ///
    /// Every error is fatal: the log is then unusable. A full disk is not an error.
    pub fn prepare_ahead(&mut self) -> io::Result<bool> {
        self.check()?;
        let wanted = 2 * (self.end.offset - BLOCK);
        let mut filled = false;
        while !self.ahead.full && self.ahead.count() == 0 && self.ahead.zeros() < wanted {
            match self.fill() {
                Ok(()) => filled = true,
                Err(e) if is_full(&e) => {}
                Err(e) => return Err(e),
            }
        }
        // This runs even after zeros were written, because under full load there are always zeros
        // to write.
        let worked = self.write_snapshot()?
            || self.remove_retired().map_err(|e| self.poison("removing old log".into(), e))?;
        self.disk.reclaim();
        Ok(filled || worked)
    }

    /// Whether [`Wal::prepare_ahead`] has work that an idle server should not postpone.
    pub fn has_work(&self) -> bool {
        self.writing.is_some() || self.oldest < self.retired
    }

    /// Reserves space for `bytes` bytes of records. Returns `None` if the disk is not full, and
    /// they fit. While it is full, returns the number of bytes that are certain to fit, however
    /// they are divided into records; that may be more than `bytes`. A disk that was full is tried
    /// again only if `retry` is set.
    ///
    /// # Errors
    ///
    /// Every error is fatal: the log is then unusable. A full disk is not an error.
    pub fn reserve(&mut self, bytes: u64, retry: bool) -> io::Result<Option<u64>> {
        self.check()?;
        let mut may_grow = retry || !self.ahead.full;
        while may_grow && (self.ahead.full || self.guaranteed_space() < bytes) {
            match self.fill() {
                Ok(()) => {}
                Err(e) if is_full(&e) => may_grow = false,
                Err(e) => return Err(e),
            }
        }
        Ok(self.ahead.full.then(|| self.guaranteed_space()))
    }

    /// Returns the number of bytes that are certain to fit. A segment may end early because its
    /// last record moves to the next segment.
    fn guaranteed_space(&self) -> u64 {
        let blank = self.segment_bytes - BLOCK - HEADER;
        let largest = record_bytes(limits::VALUE_BYTES).min(blank / 2);
        let tail = self.tail();
        match (self.end.segment + self.ahead.count()).saturating_sub(tail.segment) {
            0 => (self.segment_bytes - HEADER).saturating_sub(tail.offset),
            untouched => blank + u64::from(untouched - 1) * (blank - largest),
        }
    }

    /// Returns the number of bytes that can be appended without new space from the file system.
    pub fn prepared_space(&self) -> u64 {
        let blank = self.segment_bytes - BLOCK - HEADER;
        let tail = self.tail();
        let untouched = (self.end.segment + self.ahead.count()).saturating_sub(tail.segment);
        (self.segment_bytes - HEADER).saturating_sub(tail.offset) + u64::from(untouched) * blank
    }

    /// Removes the prepared segments from `lost` on, so that they are prepared again (W5).
    pub(super) fn discard_prepared_from(&mut self, lost: u32) -> io::Result<()> {
        if let Some(filling) = &self.ahead.filling {
            remove_if_present(&self.disk, &segment_name_new(filling.number))?;
            self.ahead.filling = None;
        }
        for number in (lost..=self.end.segment + self.ahead.count()).rev() {
            remove_if_present(&self.disk, &segment_name(number))?;
            self.ahead.ready.pop_back();
        }
        self.disk.sync_dir().map_err(fatal_error)
    }

    /// Does one step of preparing the next segment. If the disk is full, first cancels any snapshot
    /// that is being written.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        let number = self.end.segment + 1 + self.ahead.count();
        let failed = || format!("{}: zeros ahead", segment_name_new(number));
        match self.ahead.fill(&self.disk, self.identity, number, self.segment_bytes) {
            Ok(false) => Ok(()),
            // One sync per segment costs next to nothing, and keeps the durable sync point from
            // lagging far behind the log.
            Ok(true) => self.sync_points.sync_primary().map_err(|e| self.poison(failed(), e)),
            // The log has priority over the snapshot.
            Err(e) if is_full(&e) && self.writing.is_some() => {
                self.abandon_snapshot()?;
                self.fill()
            }
            Err(e) if is_full(&e) => {
                self.ahead.full = true;
                Err(e)
            }
            Err(e) => Err(self.poison(failed(), e)),
        }
    }
}
