//! The files of a journal.
//!
//! A file has consecutive events, and is named after the position of the first one. Its header has
//! the *anchor* (position and running hash) of its start, so writing can continue after a gap. When
//! the events reach the end of a fixed range, the file is synced and *sealed*: its header gets the
//! anchor of its end.
//!
//! Verification runs backwards. The hash in the replicated state verifies the end of the last file,
//! and the start of each file verifies the end of the one before (J1).
//!
//! The core hands over new events in batches called *pieces*, and the *head* is the end of the last
//! piece. After a restart, the state may lag behind the files. The events ahead of the state stay
//! on the disk, because the server may continue from a snapshot and never compute them again (J2).

mod stubs;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::bank::named::{Anchor, JournalEvent};
use crate::base::codec;
use crate::base::hash::crc32c;
use crate::shard::{EventChunk, Notice};
use crate::wal::{Disk, DiskFile, fatal_error, is_full};

pub(super) const PREFIX: &str = "journal-";
/// The suffix of a file that was set aside.
pub(super) const REJECTED: &str = ".rejected";
const MAGIC: &[u8; 8] = b"SPBjour\n";
const STUB_MAGIC: &[u8; 8] = b"SPBcold\n";
/// The offsets of the two anchors in the header. Each is followed by its checksum.
const START: usize = MAGIC.len();
const SEAL: usize = 64;
const ANCHOR_BYTES: usize = 40;
pub(super) const HEADER_BYTES: u64 = 128;
/// The size of one read. A read that meets an unreadable sector loses at most this many bytes.
const READ_BYTES: usize = 64 * 1024;

/// About the size of the events between two snapshots, with the default settings.
const RECENT_BYTES: u64 = 128 * 1024 * 1024;

/// The range of the journal that one file holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileSpan {
    pub start: Anchor,
    pub end: Anchor,
    /// Whether some of the events are known to be unreadable.
    pub is_damaged: bool,
}

impl FileSpan {
    pub fn file_name(&self) -> String {
        file_name(self.start.position)
    }

    pub fn bytes(&self) -> u64 {
        self.end.position - self.start.position
    }
}

/// The intact parts of a file's header.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct JournalFileHeader {
    pub start: Option<Anchor>,
    pub end: Option<Anchor>,
    /// Kept only in memory, because the next check finds the damage again.
    is_damaged: bool,
    /// In a stub, the end of the file in the cold directory.
    cold_end: Option<Anchor>,
}

impl JournalFileHeader {
    pub(super) fn sealed(FileSpan { start, end, is_damaged }: FileSpan) -> JournalFileHeader {
        JournalFileHeader { start: Some(start), end: Some(end), is_damaged, cold_end: None }
    }

    fn span(&self) -> Option<FileSpan> {
        Some(FileSpan { start: self.start?, end: self.end?, is_damaged: self.is_damaged })
    }

    /// Returns the span of the file in the cold directory, if this header is its stub.
    pub(super) fn cold_file(&self) -> Option<FileSpan> {
        Some(FileSpan { start: self.start?, end: self.cold_end?, is_damaged: false })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = if self.cold_end.is_some() { STUB_MAGIC } else { MAGIC }.to_vec();
        for (anchor, end) in [(self.start, SEAL), (self.end, HEADER_BYTES as usize)] {
            if let Some(anchor) = anchor {
                codec::encode(&anchor, &mut bytes);
                bytes.extend_from_slice(&crc32c::crc32c(&bytes[bytes.len() - ANCHOR_BYTES..]).to_le_bytes());
            }
            bytes.resize(end, 0);
        }
        bytes
    }

    pub(super) fn read(disk: &impl Disk, position: u64) -> io::Result<JournalFileHeader> {
        Ok(open(disk, &file_name(position))?
            .map(|file| JournalFileHeader::of(&file, position))
            .unwrap_or_default())
    }

    pub(super) fn of(file: &impl DiskFile, position: u64) -> JournalFileHeader {
        let mut bytes = [0; HEADER_BYTES as usize];
        if file.read_at(&mut bytes, 0).is_err() {
            return JournalFileHeader::default();
        }
        let anchor = |offset: usize| {
            let (anchor, rest) = bytes[offset..].split_at(ANCHOR_BYTES);
            codec::decode::<Anchor>(anchor)
                .ok()
                .filter(|_| rest.starts_with(&crc32c::crc32c(anchor).to_le_bytes()))
        };
        let start = anchor(START).filter(|start| start.position == position);
        let end = anchor(SEAL).filter(|end| end.position > position);
        let cold_end = end.filter(|_| start.is_some() && bytes.starts_with(STUB_MAGIC));
        JournalFileHeader { start, end, is_damaged: false, cold_end }
    }
}

pub(crate) fn file_name(position: u64) -> String {
    format!("{PREFIX}{position:016x}")
}

/// Returns the header of a file that begins at `start`, and is not sealed.
pub(crate) fn open_header(start: Anchor) -> Vec<u8> {
    JournalFileHeader { start: Some(start), ..JournalFileHeader::default() }.encode()
}

/// Returns the positions at which the journal files of a directory begin, in order.
pub(crate) fn positions(disk: &impl Disk) -> io::Result<Vec<u64>> {
    let position_of = |name: &String| {
        let position = u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()?;
        (*name == file_name(position)).then_some(position)
    };
    Ok(disk.list()?.iter().filter_map(position_of).collect())
}

/// Opens a file. Returns `None` if it is missing or broken. Running out of file descriptors or
/// memory is reported like a full disk.
pub(super) fn open<D: Disk>(disk: &D, name: &str) -> io::Result<Option<D::File>> {
    match disk.open(name) {
        Err(e) if is_full(&e) || e.kind() == io::ErrorKind::OutOfMemory => {
            Err(io::Error::new(io::ErrorKind::QuotaExceeded, e.to_string()))
        }
        opened => Ok(opened.ok()),
    }
}

/// Whether work that has failed with `error` begins again later, instead of stopping the server:
/// the disk is full, or somebody has removed a file between two steps (J10).
pub(super) fn may_retry(error: &io::Error) -> bool {
    is_full(error) || error.kind() == io::ErrorKind::NotFound
}

/// Removes the journal files whose writing was interrupted. The index removes its own.
pub(super) fn remove_unfinished(disk: &impl Disk) -> io::Result<()> {
    let names =
        disk.list()?.into_iter().filter(|name| name.starts_with(PREFIX) && name.ends_with(&unfinished("")));
    for name in names {
        remove(disk, &name)?;
    }
    Ok(())
}

/// Removes a file, unless it is missing.
pub(super) fn remove(disk: &impl Disk, name: &str) -> io::Result<()> {
    disk.remove(name).or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

/// Creates a file, replacing any other with that name.
pub(super) fn create<D: Disk>(disk: &D, name: &str) -> io::Result<D::File> {
    remove(disk, name)?;
    disk.create(name)
}

/// Makes a finished file durable, closes it (W8), and gives it its final name.
pub(super) fn publish<D: Disk>(disk: &D, mut file: D::File, name: &str) -> io::Result<()> {
    file.sync_data().map_err(fatal_error)?;
    drop(file);
    disk.rename(&unfinished(name), name)?;
    disk.sync_dir().map_err(fatal_error)
}

/// Replaces a file atomically and durably. It is written again whenever somebody removes it before
/// it has its name, because the caller may have the only copy of the bytes (J2).
pub(super) fn write_atomically<D: Disk>(disk: &D, name: &str, head: &[u8], rest: &[u8]) -> io::Result<()> {
    loop {
        let mut file = create(disk, &unfinished(name))?;
        if let Err(e) = file.write_at(head, 0).and_then(|()| file.write_bulk(rest, head.len() as u64)) {
            return remove(disk, &unfinished(name)).and(Err(e));
        }

        match publish(disk, file, name) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            published => return published,
        }
    }
}

/// Returns the name that a file has while it is written. The next start removes such files.
pub(super) fn unfinished(name: &str) -> String {
    format!("{name}.new")
}

/// Reads the headers of all files, by position. A file that this user may not open is an error,
/// because it is most likely a good file that was copied in by hand.
pub(super) fn read_headers(disk: &impl Disk) -> io::Result<BTreeMap<u64, JournalFileHeader>> {
    let mut headers = BTreeMap::new();
    for position in positions(disk)? {
        let header = JournalFileHeader::read(disk, position)?;
        if header.start.is_none()
            && let Some(denied) =
                disk.open(&file_name(position)).err().filter(|e| e.kind() == io::ErrorKind::PermissionDenied)
        {
            return Err(denied);
        }
        headers.insert(position, header);
    }
    Ok(headers)
}

/// Returns the position up to which sealed files hold the journal of a directory without a gap. The
/// most recent files are included only if their events are intact, because the log can still
/// replace them.
///
/// # Errors
///
/// The directory cannot be read.
pub fn contiguous_end(disk: &impl Disk) -> io::Result<u64> {
    let headers = read_headers(disk)?;
    let mut spans = Vec::new();
    let mut end = Anchor::default();
    while let Some(span) =
        headers.get(&end.position).and_then(JournalFileHeader::span).filter(|span| span.start == end)
    {
        spans.push(span);
        end = span.end;
    }
    spans.retain(|span| headers[&span.start.position].cold_end.is_none());
    for span in spans.into_iter().filter(|span| end.position - span.end.position < RECENT_BYTES) {
        let bytes = read_events(disk, span.start.position, 0, span.bytes())?;
        let mut intact = 0;
        while let Some(event) = JournalEvent::frame(&bytes[intact..]) {
            intact += event.len();
        }
        if intact as u64 != span.bytes() {
            return Ok(span.start.position);
        }
    }
    Ok(end.position)
}

/// Whether `file` has the header of `span`, and the end of an event where `span` ends. An
/// interrupted copy may have the right length, and zeros in place of either (J10).
pub(super) fn has_both_ends(file: &impl DiskFile, span: FileSpan) -> bool {
    let trailer_bytes = JournalEvent::TRAILER_BYTES as u64;
    let is_trailer = |skip| {
        let trailer = read_from(file, skip, trailer_bytes);
        trailer.len() == JournalEvent::TRAILER_BYTES && JournalEvent::length(&trailer).is_some()
    };
    JournalFileHeader::of(file, span.start.position).start == Some(span.start)
        && span.bytes().checked_sub(trailer_bytes).is_none_or(is_trailer)
}

/// See [`Files::read`].
pub(super) fn read_events(disk: &impl Disk, position: u64, skip: u64, length: u64) -> io::Result<Vec<u8>> {
    Ok(open(disk, &file_name(position))?.map(|file| read_from(&file, skip, length)).unwrap_or_default())
}

/// Like [`Files::read`], for a file that is open already.
pub(super) fn read_from(file: &impl DiskFile, skip: u64, length: u64) -> Vec<u8> {
    let offset = HEADER_BYTES + skip;
    let mut bytes = vec![0; file.len().unwrap_or(0).saturating_sub(offset).min(length) as usize];
    for (n, part) in bytes.chunks_mut(READ_BYTES).enumerate() {
        if file.read_at(part, offset + (n * READ_BYTES) as u64).is_err() {
            part.fill(0);
        }
    }
    bytes
}

/// The files of one journal, and their only writer.
///
/// A call that failed because the disk is full, or because a file vanished, [may be
/// retried](may_retry). Any other error is fatal.
pub struct Files<D: Disk> {
    disk: D,
    file_bytes: u64,
    /// The headers of all files except the one that is being written, by position. Some files may
    /// lie after the head.
    headers: BTreeMap<u64, JournalFileHeader>,
    /// The sealed files before the head, in order.
    spans: Arc<Vec<FileSpan>>,
    active: Option<(D::File, FileSpan)>,
    /// The end of the last piece.
    head: Option<Anchor>,
    loads: stubs::Loads,
    /// The notices for the operator that the keeper has not collected yet.
    pub notices: Vec<Notice>,
}

impl<D: Disk> Files<D> {
    /// Reads the headers. Until the first piece shows the position of the state, only sealed files
    /// are used.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub fn open(disk: D, file_bytes: u64) -> io::Result<Files<D>> {
        let headers = read_headers(&disk)?;
        let spans = Arc::default();
        let notices = Vec::new();
        let mut files = Files {
            disk,
            file_bytes,
            headers,
            spans,
            active: None,
            head: None,
            loads: stubs::Loads::default(),
            notices,
        };
        files.list_spans(u64::MAX);
        Ok(files)
    }

    /// The sealed files, in order.
    pub fn sealed(&self) -> &Arc<Vec<FileSpan>> {
        &self.spans
    }

    /// The file that is being written.
    pub fn active(&self) -> Option<FileSpan> {
        self.active.as_ref().map(|(_, span)| *span)
    }

    /// All files in use, in order: the sealed files before the head, and the one that is being
    /// written.
    pub fn spans(&self) -> impl DoubleEndedIterator<Item = FileSpan> + '_ {
        self.spans.iter().copied().chain(self.active())
    }

    /// Returns the start of the last file that begins at or before `position`, whether it is in use
    /// or not.
    pub(super) fn start_before(&self, position: u64) -> Option<Anchor> {
        let closed = self.headers.range(..=position).next_back().and_then(|(_, header)| header.start);
        let active = self.active().map(|span| span.start).filter(|start| start.position <= position);
        closed.into_iter().chain(active).max_by_key(|start| start.position)
    }

    pub fn head(&self) -> Option<Anchor> {
        self.head
    }

    /// Returns the ranges that are missing or damaged, latest first, each as its start position and
    /// its end. No range ends before its start.
    pub fn gaps(&self) -> Vec<(u64, Anchor)> {
        let Some(mut limit) = self.head else { return Vec::new() };
        let mut gaps = Vec::new();
        for span in self.spans().rev() {
            // A repair that was interrupted may leave a file that reaches into the next one. No
            // hash verifies it then, so it is fetched again.
            if span.end.position > limit.position {
                gaps.push((span.start.position.min(limit.position), limit));
            } else {
                gaps.extend((span.end != limit).then_some((span.end.position, limit)));
                gaps.extend(span.is_damaged.then_some((span.start.position, span.end)));
            }
            limit = span.start;
        }
        if limit.position > 0 {
            gaps.push((0, limit));
        }
        gaps
    }

    /// Whether files that meet with equal hashes lead from `anchor` to the head, even if some are
    /// damaged. The hash in the state then confirms the one in `anchor`.
    pub(super) fn has_chain_from(&self, anchor: Anchor) -> bool {
        let mut limit = self.head;
        for span in self.spans().rev().take_while(|span| span.start.position >= anchor.position) {
            if limit != Some(span.end) {
                return false;
            }
            limit = Some(span.start);
        }
        limit == Some(anchor)
    }

    /// Appends `piece` without syncing it. If it does not follow the previous piece, as after a
    /// restart or a snapshot, the journal continues at the start of `piece`.
    ///
    /// # Errors
    ///
    /// The disk is full or has failed.
    pub fn write(&mut self, piece: &EventChunk) -> io::Result<()> {
        let positions = piece.start.position..=piece.end.position;
        let mut head = match self.head.filter(|head| positions.contains(&head.position)) {
            Some(head) => head,
            None => {
                self.seal()?;
                self.reconcile(piece.start)?;
                *self.head.insert(piece.start)
            }
        };
        while head != piece.end {
            if let Some(end) = self.pass_stub(head, piece)? {
                head = end;
                continue;
            }

            let start = self.active().map_or(head, |span| span.start).position;
            let next_file = self.headers.range(start + 1..).next().map_or(u64::MAX, |(next, _)| *next);
            let limit = next_file.min((start / self.file_bytes + 1) * self.file_bytes);
            let rest = &piece.bytes.0[(head.position - piece.start.position) as usize..];
            let end = if piece.end.position <= limit { piece.end } else { head.follow(rest, limit) };
            assert!(end.position > head.position, "J1: a piece has intact events up to its end");
            self.remove_within(start, end.position)?;
            let active = match self.active.take() {
                Some(active) => active,
                None => self.begin(head)?,
            };
            let (file, span) = self.active.insert(active);
            file.write_bulk(&rest[..(end.position - head.position) as usize], HEADER_BYTES + span.bytes())?;
            span.end = end;
            self.head = Some(end);
            head = end;
            if end.position >= limit {
                self.seal()?;
            }
        }
        Ok(())
    }

    /// Opens the file that begins at `start` for writing. The file keeps the intact events that it
    /// already has, and the same bytes are later written over them.
    fn begin(&mut self, start: Anchor) -> io::Result<(D::File, FileSpan)> {
        let header = JournalFileHeader { start: Some(start), ..JournalFileHeader::default() };
        let (_, ahead) = self.events_after(start.position, start)?;
        let file = if ahead.is_empty() {
            self.headers.remove(&start.position);
            let mut file = create(&self.disk, &file_name(start.position))?;
            file.write_at(&header.encode(), 0)?;
            file
        } else {
            self.replace(start.position, header, &ahead)?;
            let file = self.disk.open(&file_name(start.position))?;
            self.headers.remove(&start.position);
            file
        };
        Ok((file, FileSpan { start, end: start, is_damaged: false }))
    }

    /// Reads the intact events after `anchor` in the file at `position`. Returns their end and
    /// their bytes.
    fn events_after(&self, position: u64, anchor: Anchor) -> io::Result<(Anchor, Vec<u8>)> {
        let mut bytes = self.read(position, anchor.position - position, u64::MAX)?;
        let closed = self.headers.range(anchor.position + 1..).next().map(|(next, _)| *next);
        let active = self.active().map(|span| span.start.position).filter(|start| *start > anchor.position);
        let end = anchor.follow(&bytes, closed.into_iter().chain(active).min().unwrap_or(u64::MAX));
        bytes.truncate((end.position - anchor.position) as usize);
        Ok((end, bytes))
    }

    /// Moves the events after the end of `span` to a file of their own, before a seal hides them. A
    /// full disk must not keep a restarted server from reading its journal, so it is not an error.
    fn keep_rest(&mut self, span: FileSpan) -> io::Result<()> {
        // The file that is being written has no entry among the headers.
        let precedes_active = self.active().is_some_and(|active| active.start == span.end);
        if span.bytes() == 0 || precedes_active || self.headers.contains_key(&span.end.position) {
            return Ok(());
        }
        let kept = self.events_after(span.start.position, span.end).and_then(|(end, bytes)| {
            let rest = FileSpan { start: span.end, end, is_damaged: false };
            if bytes.is_empty() { Ok(()) } else { self.store(rest, &bytes) }
        });
        kept.or_else(|e| if may_retry(&e) { Ok(()) } else { Err(e) })
    }

    /// Makes all pieces durable.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub fn sync(&mut self) -> io::Result<()> {
        let Some((file, _)) = &mut self.active else { return Ok(()) };
        file.sync_data().and_then(|()| self.disk.sync_dir()).map_err(fatal_error)
    }

    /// Finishes the file that is being written. The next piece begins another one.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub fn seal(&mut self) -> io::Result<()> {
        let Some((mut file, span)) = self.active.take() else { return Ok(()) };
        if span.bytes() == 0 {
            // The file may have events of an earlier process, which are reconciled when the next
            // piece is written.
            self.headers.insert(
                span.start.position,
                JournalFileHeader { start: Some(span.start), ..JournalFileHeader::default() },
            );
            return Ok(());
        }
        self.store_seal(&mut file, span)?;
        self.list_spans(span.end.position);
        Ok(())
    }

    /// Syncs the events, and then writes and syncs the seal. A seal promises that the events before
    /// it are durable.
    fn store_seal(&mut self, file: &mut D::File, span: FileSpan) -> io::Result<()> {
        self.keep_rest(span)?;
        let header = JournalFileHeader::sealed(span);
        let synced = file.sync_data().and_then(|()| self.disk.sync_dir());
        let sealed = synced.and_then(|()| file.write_at(&header.encode(), 0)).and_then(|()| file.sync_data());
        self.headers.insert(span.start.position, header);
        sealed.map_err(fatal_error)
    }

    /// Rebuilds the list of sealed files from the headers before the position `limit`.
    fn list_spans(&mut self, limit: u64) {
        self.spans = Arc::new(self.headers.range(..limit).filter_map(|(_, header)| header.span()).collect());
    }

    /// Removes the files that begin inside the file from `start` to `end`, which has the same
    /// events.
    fn remove_within(&mut self, start: u64, end: u64) -> io::Result<()> {
        while let Some((&position, _)) = self.headers.range(start + 1..end).next() {
            remove(&self.disk, &file_name(position))?;
            self.headers.remove(&position);
        }
        Ok(())
    }

    /// Removes the files before `limit` whose events are also in an earlier file. An operator may
    /// have copied the earlier file from a backup to fill a gap between them, so it must not be cut
    /// short.
    fn remove_duplicates(&mut self, limit: u64) -> io::Result<()> {
        let spans: Vec<FileSpan> =
            self.headers.range(..limit).filter_map(|(_, header)| header.span()).collect();
        for (n, outer) in spans.iter().enumerate() {
            for inner in spans[n + 1..].iter().take_while(|inner| inner.end.position <= outer.end.position) {
                let bytes = self.read(outer.start.position, 0, outer.bytes())?;
                if outer.start.follow(&bytes, inner.end.position) == inner.end {
                    remove(&self.disk, &inner.file_name())?;
                    self.headers.remove(&inner.start.position);
                }
            }
        }
        Ok(())
    }

    /// Reconciles the files before the anchor `trusted`. Afterwards those in use are sealed, do not
    /// overlap, and have the same hash wherever they meet. The others are removed, set aside, or
    /// left for a fetched file to replace.
    fn reconcile(&mut self, trusted: Anchor) -> io::Result<()> {
        self.remove_duplicates(trusted.position)?;
        let mut limit = trusted;
        let mut below = trusted.position;
        while let Some((&position, _)) = self.headers.range(..below).next_back() {
            self.fit_stub(position, limit);
            let header = self.headers[&position];
            let fitting =
                header.span().filter(|span| span.end == limit || span.end.position < limit.position);
            let span = if fitting.is_some() { fitting } else { self.adopt(position, limit)? };
            limit = span.map_or(limit, |span| span.start);
            below = position;
        }
        self.list_spans(trusted.position);
        Ok(())
    }

    /// Seals the file at `position` after its last event before `limit`, and returns its span,
    /// which may be marked as damaged. Returns `None` if the file is unusable; it may then have
    /// been set aside or removed.
    fn adopt(&mut self, position: u64, limit: Anchor) -> io::Result<Option<FileSpan>> {
        if self.cold_file(position).is_some() {
            return self.reject(position).map(|()| None);
        }

        let earlier = self
            .headers
            .range(..position)
            .next_back()
            .map_or(Some(Anchor::default()), |(_, header)| header.end);
        let start = self.headers[&position].start.or(earlier.filter(|end| end.position == position));
        let wanted = limit.position - position;
        let bytes = self.read(position, 0, wanted)?;
        let reached = start.map(|start| (start, start.follow(&bytes, limit.position)));
        let span = match reached {
            Some((start, end)) if end == limit => FileSpan { start, end, is_damaged: false },
            Some((_, end)) if end.position >= limit.position => return self.reject(position).map(|()| None),
            Some((start, end)) if bytes.len() as u64 == wanted => {
                self.report_damage(position, end);
                FileSpan { start, end: limit, is_damaged: true }
            }
            Some((start, end)) if end != start => FileSpan { start, end, is_damaged: false },
            None if !bytes.is_empty() => return self.reject(position).map(|()| None),
            _ => return self.skip_unreadable(position, start).map(|()| None),
        };
        let mut file = match self.disk.open(&file_name(position)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                return self.skip_unreadable(position, start).map(|()| None);
            }
            opened => opened?,
        };
        if span.is_damaged {
            // The file stays as it is. A read error may be transient, and a write to a bad sector
            // would stop the server after every start.
            file.sync_data().and_then(|()| self.disk.sync_dir()).map_err(fatal_error)?;
            self.headers.insert(position, JournalFileHeader::sealed(span));
        } else {
            // The events are rewritten, because a failed sync may have left them only in the page
            // cache.
            file.write_bulk(&bytes[..span.bytes() as usize], HEADER_BYTES)?;
            self.store_seal(&mut file, span)?;
        }
        Ok(Some(span))
    }

    /// Handles a file without an intact first event. It is removed if it certainly has no other
    /// event. Otherwise it stays until a fetched file replaces it, because a read error may be
    /// transient.
    fn skip_unreadable(&mut self, position: u64, start: Option<Anchor>) -> io::Result<()> {
        let length = self.disk.open(&file_name(position)).and_then(|file| file.len());
        let has_no_events = match length {
            Ok(length) => length <= HEADER_BYTES,
            Err(e) => e.kind() == io::ErrorKind::NotFound,
        };
        if has_no_events {
            remove(&self.disk, &file_name(position))?;
            self.headers.remove(&position);
        } else {
            self.headers.insert(position, JournalFileHeader { start, ..JournalFileHeader::default() });
        }
        Ok(())
    }

    /// Whether a sealed file has exactly this `span` and these `bytes`.
    pub(crate) fn has(&self, span: FileSpan, bytes: &[u8]) -> bool {
        let position = span.start.position;
        self.headers.get(&position).and_then(JournalFileHeader::span) == Some(span)
            && self.read(position, 0, span.bytes()).is_ok_and(|stored| stored == bytes)
    }

    /// Writes a sealed file, replacing any other that begins at the same position.
    pub(crate) fn store(&mut self, span: FileSpan, bytes: &[u8]) -> io::Result<()> {
        self.replace(span.start.position, JournalFileHeader::sealed(span), bytes)
    }

    fn replace(&mut self, position: u64, header: JournalFileHeader, bytes: &[u8]) -> io::Result<()> {
        write_atomically(&self.disk, &file_name(position), &header.encode(), bytes)?;
        self.headers.insert(position, header);
        Ok(())
    }

    /// Renames a file whose events do not belong to this journal, and keeps it for inspection.
    fn reject(&mut self, position: u64) -> io::Result<()> {
        let name = file_name(position);
        let aside = file_name(position) + REJECTED;
        let fate = match self.disk.rename(&name, &aside) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => "it is missing now".into(),
            renamed => renamed.map(|()| format!("it is kept as {aside}"))?,
        };
        self.headers.remove(&position);

        let text = format!("{name}: damaged: its events do not lead to the hash that follows them; {fate}");
        self.notices.push(Notice::Damaged(text));
        Ok(())
    }

    fn report_damage(&mut self, position: u64, reached: Anchor) {
        let offset = HEADER_BYTES + reached.position - position;
        let text = format!("{} at offset {offset}: damaged: no intact event", file_name(position));
        self.notices.push(Notice::Damaged(text));
    }

    /// Reads at most `length` bytes of the events in the file that begins at `position`, after
    /// `skip` bytes. Unreadable bytes are returned as zeros. A stub has no events.
    ///
    /// # Errors
    ///
    /// The file cannot be opened at present.
    pub fn read(&self, position: u64, skip: u64, length: u64) -> io::Result<Vec<u8>> {
        read_events(&self.disk, position, skip, length)
    }

    /// Whether one of the [files](Files::spans) is missing from the data directory, or lacks its
    /// beginning or its end. A file that cannot be opened at present is assumed to be fine.
    pub(super) fn seems_lost(&self, span: FileSpan) -> bool {
        let is_stub = self.cold_file(span.start.position).is_some();
        let expected = if is_stub { FileSpan { end: span.start, ..span } } else { span };
        match open(&self.disk, &span.file_name()) {
            Ok(Some(file)) => !has_both_ends(&file, expected),
            Ok(None) => true,
            Err(_) => false,
        }
    }

    /// Verifies one of the [files](Files::spans), and returns its events if they are intact. A
    /// damaged header is repaired. If the events are damaged, the file becomes one of the
    /// [gaps](Files::gaps), and if they lead to another hash, it is also set aside.
    ///
    /// A cold file is queued for a worker and yields `None`, unless a worker has just verified it.
    ///
    /// # Errors
    ///
    /// The disk is full or has failed.
    pub fn check(&mut self, span: FileSpan) -> io::Result<Option<Vec<u8>>> {
        let position = span.start.position;
        let is_active = self.active() == Some(span);
        if let Some(file) = self.cold_file(position) {
            self.check_stub(file)?;
            return Ok(self.check_cold(span));
        }

        let bytes = self.read(position, 0, span.bytes())?;
        let reached = span.start.follow(&bytes, span.end.position);
        if reached == span.end {
            let header = JournalFileHeader::read(&self.disk, position)?;
            let intact = FileSpan { is_damaged: false, ..span };
            let has_bad_header =
                header.start != Some(span.start) || !is_active && header.end != Some(span.end);
            if has_bad_header && span.bytes() > 0 {
                self.notices.push(Notice::Damaged(format!("{}: damaged: its header", span.file_name())));
                self.store(intact, &bytes)?;
                if is_active {
                    self.active = None;
                }
            }
            if has_bad_header && span.bytes() > 0 || span.is_damaged {
                self.headers.insert(position, JournalFileHeader::sealed(intact));
                self.list_spans(self.head.map_or(u64::MAX, |head| head.position));
            }
            return Ok(Some(bytes));
        }
        if is_active {
            self.seal()?;
        }
        if reached.position >= span.end.position {
            self.reject(position)?;
        } else if !span.is_damaged {
            self.report_damage(position, reached);
            self.headers.insert(position, JournalFileHeader::sealed(FileSpan { is_damaged: true, ..span }));
        }
        self.list_spans(self.head.map_or(u64::MAX, |head| head.position));
        Ok(None)
    }

    /// Drops a sealed file from the page cache, which a check has filled with it.
    pub(super) fn evict(&self, span: FileSpan) {
        if self.active() != Some(span)
            && let Ok(file) = self.disk.open(&span.file_name())
        {
            file.evict();
        }
    }

    pub(super) fn load_into_cache(&self, span: FileSpan) {
        if let Ok(file) = self.disk.open(&span.file_name()) {
            file.load_into_cache();
        }
    }

    /// Stores events that lead to the end of one of the [gaps](Files::gaps).
    ///
    /// # Errors
    ///
    /// The disk is full or has failed.
    pub fn insert(&mut self, start: Anchor, end: Anchor, bytes: &[u8]) -> io::Result<()> {
        self.store(FileSpan { start, end, is_damaged: false }, bytes)?;
        self.remove_within(start.position, end.position)?;
        self.reconcile(self.active().map(|span| span.start).or(self.head).unwrap_or(end))
    }
}
