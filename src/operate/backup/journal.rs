//! Copies the journal of a shard from servers into a backup, and from a backup into new servers
//! (J5).
//!
//! A backup has one file for each fixed range of the journal, regardless of the servers' file
//! boundaries. A later backup of a bank therefore has all journal files of an earlier one
//! unchanged, except that the last one may have grown.
//!
//! A *part* is a range of consecutive events, and an *anchor* is a position with the hash of
//! everything before it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use indicatif::ProgressBar;

use super::logged_events::LoggedEvents;
use super::place::LayeredDir;
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::base::types::{ShardId, Value};
use crate::journal::{FileSpan, Files, JournalCopy, JournalPart, PartReader, cold, trace, trace_back};
use crate::operate::data_dirs::read_shard;
use crate::shard::{EventChunk, Shard};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print::progress;
use crate::wal::{Disk, FileDisk};

/// The directory of a shard's journal in a backup.
pub(crate) fn journal_dir(backup: &Path, shard: ShardId) -> PathBuf {
    backup.join(journal_name(shard))
}

/// Opens the directory of a shard's journal in a backup for reading.
pub(crate) fn journal_disk(backup: &Path, shard: ShardId) -> LayeredDir {
    LayeredDir::of(backup, &journal_name(shard))
}

fn journal_name(shard: ShardId) -> String {
    format!("shard-{}.journal", shard.0)
}

/// A journal whose hash chain has been verified up to `head`, the hash in a shard's state.
pub(crate) struct VerifiedJournal {
    copies: Vec<JournalCopy>,
    /// The indexes of the `copies` that are known to be the files of servers.
    of_servers: Range<usize>,
    parts: Vec<JournalPart>,
    head: Anchor,
}

/// A part of a journal that no copy has intact.
#[derive(Debug, thiserror::Error)]
#[error("the bytes {} to {} of the journal are missing, damaged or changed{locations}", .part.start.position, .part.end.position)]
pub(crate) struct Lost {
    part: JournalPart,
    /// The end of the message, which names the files that should contain the bytes.
    locations: String,
    /// Whether a copy has a file in a cold directory that cannot be read, so that the bytes may
    /// still exist.
    pub is_unavailable: bool,
}

impl Lost {
    fn new(part: JournalPart, copies: &[JournalCopy]) -> Lost {
        let locate = |copy: &JournalCopy| match (&copy.failure, copy.file_at(part.start.position)) {
            (Some(failure), _) => Some(format!("; {failure}")),
            (None, file) => Some(format!("; see {}/{}", copy.name, file?.name())),
        };
        let is_unavailable =
            copies.iter().any(|copy| copy.failure.as_ref().is_some_and(cold::is_unavailable));
        Lost { part, locations: copies.iter().filter_map(locate).collect(), is_unavailable }
    }
}

/// Returns the journal files in `dir` as one copy of the journal. Nothing is verified.
pub(super) fn files_in(dir: &Path) -> JournalCopy {
    JournalCopy::on_disk(dir.display().to_string(), FileDisk::open_read_only(dir))
}

pub(super) fn in_backup(backup: &Path, shard: ShardId) -> JournalCopy {
    JournalCopy::on_disk(journal_dir(backup, shard).display().to_string(), journal_disk(backup, shard))
}

fn bar(bytes: u64, what: &'static str) -> ProgressBar {
    let template = "{msg} {wide_bar} {decimal_bytes}/{decimal_total_bytes}";
    progress::bar(bytes > JOURNAL_FILE_BYTES, bytes, template).with_message(what)
}

impl VerifiedJournal {
    pub(super) fn new(mut copies: Vec<JournalCopy>, head: Anchor) -> Result<VerifiedJournal, Lost> {
        let bar = bar(head.position, "verifying a journal");
        let parts = trace(&mut copies, head, |bytes| bar.inc(bytes));
        bar.finish_and_clear();
        match parts.iter().find(|part| !part.is_intact) {
            Some(part) => Err(Lost::new(*part, &copies)),
            None => Ok(VerifiedJournal { copies, of_servers: 0..0, parts, head }),
        }
    }

    /// Returns a journal without events.
    pub(crate) fn empty() -> VerifiedJournal {
        VerifiedJournal { copies: Vec::new(), of_servers: 0..0, parts: Vec::new(), head: Anchor::default() }
    }

    /// Verifies the journal in the files of one directory.
    pub(super) fn in_directory(dir: &Path, head: Anchor) -> Result<VerifiedJournal, Lost> {
        VerifiedJournal::new(vec![files_in(dir)], head)
    }

    pub(super) fn in_backup(backup: &Path, shard: ShardId, head: Anchor) -> Result<VerifiedJournal, Lost> {
        VerifiedJournal::new(vec![in_backup(backup, shard)], head)
    }

    /// Verifies the journal of the servers whose directories are `dirs`. `further` opens additional
    /// copies, and `logged` are the journal's last events.
    pub(super) fn of_servers(
        dirs: &[&Path],
        further: impl Fn() -> Vec<JournalCopy>,
        logged: &LoggedEvents,
        head: Anchor,
    ) -> Result<VerifiedJournal, Lost> {
        let verify = |copy_of: fn(&Path) -> JournalCopy| {
            let log = logged.to_copy();
            let copies = [log].into_iter().chain(dirs.iter().map(|dir| copy_of(dir))).chain(further());
            VerifiedJournal::new(copies.collect(), head)
                .map(|journal| VerifiedJournal { of_servers: 1..1 + dirs.len(), ..journal })
        };
        // The newest snapshot may have come from a server that has not written its events to files
        // yet. The second attempt recomputes them by replaying the log after an older snapshot.
        verify(files_in).or_else(|_| {
            verify(|dir| {
                let shard = read_shard(dir).ok();
                let mut copy = files_in(dir);
                copy.tail = shard.iter().flat_map(Shard::unwritten_events).cloned().collect();
                copy
            })
        })
    }

    fn events(&mut self, part: JournalPart) -> Result<Vec<u8>, CommandError> {
        let events = PartReader::new(&mut self.copies, part).verified();
        events.ok_or_else(|| Lost::new(part, &self.copies)).or_failure("a file changed while it was read")
    }

    /// Whether the journal that ends at `anchor` is a prefix of this one.
    pub(crate) fn continues(&mut self, anchor: Anchor) -> Result<bool, CommandError> {
        match self.parts.iter().copied().find(|part| anchor.position < part.end.position) {
            Some(part) => Ok(part.start.follow(&self.events(part)?, anchor.position) == anchor),
            None => Ok(anchor == self.head),
        }
    }

    pub(super) fn head(&self) -> Anchor {
        self.head
    }

    /// Drops the events after `anchor`, which must be one of this journal.
    pub(super) fn truncate(&mut self, anchor: Anchor) {
        self.parts.retain(|part| part.start.position < anchor.position);
        if let Some(last) = self.parts.last_mut() {
            last.end = anchor;
        }
        self.head = anchor;
    }

    /// Returns the name of a server whose files have an intact event that differs from this
    /// journal's event at the same position.
    pub(super) fn differing_server(&mut self) -> Result<Option<String>, CommandError> {
        for server in self.of_servers.clone() {
            for part in self.parts.clone() {
                let events = self.events(part)?;
                let mut reader = PartReader::new(&mut self.copies, part);
                let (copy, stored) = reader.stored(server);
                let name = copy.name.clone();
                let mut stored = stored.to_vec();
                // The server's event may be longer, and extend beyond the part.
                let end = Anchor { position: part.end.position + JournalEvent::MAX_BYTES as u64, ..part.end };
                let beyond = JournalPart { start: part.end, end, ..part };
                stored.extend_from_slice(PartReader::new(&mut self.copies, beyond).stored(server).1);
                let mut at = 0;
                while let Some(event) = JournalEvent::frame(&events[at..]) {
                    if JournalEvent::frame(&stored[at..]).is_some_and(|theirs| theirs != event) {
                        return Ok(Some(name));
                    }
                    at += event.len();
                }
            }
        }
        Ok(None)
    }

    /// Passes the events of all shards to `take`, one part at a time, merged by time. `take`
    /// returns the time that the shard has reached, and the shard with the earliest time is read
    /// next.
    pub(crate) fn read_together(
        journals: &mut [VerifiedJournal],
        mut take: impl FnMut(ShardId, &[u8]) -> u64,
    ) -> Result<(), CommandError> {
        let bar = bar(journals.iter().map(|journal| journal.head.position).sum(), "comparing the journals");
        let mut next: BTreeSet<(u64, ShardId, usize)> =
            (1..).map(ShardId).take(journals.len()).map(|shard| (0, shard, 0)).collect();
        while let Some((_, shard, index)) = next.pop_first() {
            let journal = &mut journals[shard.index()];
            let Some(part) = journal.parts.get(index).copied() else { continue };
            next.insert((take(shard, &journal.events(part)?), shard, index + 1));
            bar.inc(part.bytes());
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Passes the events from the position `from` on to `take`, one part at a time. `what` labels
    /// the progress bar.
    pub(crate) fn read_after(
        &mut self,
        from: u64,
        what: &'static str,
        mut take: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.read_parts(from, what, |part, events| {
            take(&events[from.saturating_sub(part.start.position) as usize..])
        })
    }

    /// Passes each part that ends after the position `from` to `take`, with its events.
    fn read_parts(
        &mut self,
        from: u64,
        what: &'static str,
        mut take: impl FnMut(JournalPart, &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let bar = bar(self.head.position.saturating_sub(from), what);
        for part in self.parts.clone().into_iter().filter(|part| part.end.position > from) {
            take(part, &self.events(part)?)?;
            bar.inc(part.bytes());
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Writes the journal, and then the events in `following`, to the directories of servers.
    pub(super) fn write_to(&mut self, dirs: &[PathBuf], following: &[u8]) -> Result<(), CommandError> {
        let open = |dir: &PathBuf| {
            let files = FileDisk::open(dir).and_then(|disk| Files::open(disk, JOURNAL_FILE_BYTES));
            files.or_failure(cannot_be("written", dir))
        };
        self.write(&mut dirs.iter().map(open).collect::<Result<Vec<_>, _>>()?, following)
    }

    pub(super) fn write<D: Disk>(
        &mut self,
        targets: &mut [Files<D>],
        following: &[u8],
    ) -> Result<(), CommandError> {
        const FAILED: &str = "the journal cannot be written";
        let mut write = |start, end, bytes: &[u8]| {
            let piece = EventChunk { start, end, bytes: Value::from_slice(bytes) };
            targets.iter_mut().try_for_each(|files| files.write(&piece)).or_failure(FAILED)
        };
        self.read_parts(0, "copying a journal", |part, events| write(part.start, part.end, events))?;
        write(self.head, self.head.follow(following, u64::MAX), following)?;
        targets.iter_mut().try_for_each(Files::seal).or_failure(FAILED)
    }

    /// Adds the journal to a backup, unless it is empty.
    pub(super) fn store(&mut self, backup: &Path, shard: ShardId) -> Result<(), CommandError> {
        if self.head.position == 0 {
            return Ok(());
        }
        let dir = journal_dir(backup, shard);
        let files = FileDisk::open_backup(&dir).and_then(|disk| Files::open(disk, JOURNAL_FILE_BYTES));
        self.write(&mut [files.or_failure(cannot_be("written", &dir))?], &[])?;

        // Remove the lock file, so that nobody copies it into the directory of a server.
        let lock = dir.join(FileDisk::LOCK);
        fs::remove_file(&lock).or_failure(cannot_be("removed", &lock))
    }
}

#[derive(Debug)]
pub(super) enum FetchError {
    Lost(Box<Lost>),
    /// The journal does not continue the one in the previous backup.
    OtherHistory,
    Unwritable(io::Error),
}

/// Verifies a journal, and passes each of its backup files to `store`, the last one first. Unlike
/// [`VerifiedJournal`], this reads each event only once, from the first copy that has it. The
/// journal must pass the anchors `earlier`, which the backup has had before.
///
/// It stops at the first file that begins at or before the position `trusted`, which must precede
/// those anchors, and returns the start of that file.
pub(super) fn fetch(
    copies: &mut [JournalCopy],
    head: Anchor,
    earlier: &[Anchor],
    trusted: u64,
    file_bytes: u64,
    mut store: impl FnMut(FileSpan, &[u8]) -> io::Result<()>,
) -> Result<u64, FetchError> {
    if earlier.iter().any(|earlier| earlier.position > head.position) {
        return Err(FetchError::OtherHistory);
    }
    // The journal is read backwards. `end` is the end of the next file to store, and `later` holds
    // the events of that file that have been read already.
    let bar = bar(head.position, "fetching a journal");
    let mut end = head;
    let mut later = Vec::new();
    let mut lost = None;
    for (part, events) in trace_back(copies, head) {
        let Some(mut events) = events else {
            lost = Some(part);
            break;
        };
        let within = part.start.position + 1..=part.end.position;
        let is_missed = |earlier: &Anchor| {
            within.contains(&earlier.position) && *earlier != part.start.follow(&events, earlier.position)
        };
        if earlier.iter().any(is_missed) {
            return Err(FetchError::OtherHistory);
        }
        for start in file_starts(part, &events, file_bytes) {
            let mut bytes = events.split_off((start.position - part.start.position) as usize);
            bytes.append(&mut later);
            if start != end {
                store(FileSpan { start, end, is_damaged: false }, &bytes).map_err(FetchError::Unwritable)?;
            }
            end = start;
        }
        events.append(&mut later);
        later = events;
        bar.inc(part.bytes());
        if end.position <= trusted {
            break;
        }
    }
    bar.finish_and_clear();
    match lost {
        Some(part) => Err(FetchError::Lost(Lost::new(part, copies).into())),
        None => Ok(end.position),
    }
}

/// Returns the anchors within a part at which a backup file begins, the last one first. A file ends
/// with the first event that reaches a multiple of `file_bytes`.
fn file_starts(JournalPart { start, end, .. }: JournalPart, events: &[u8], file_bytes: u64) -> Vec<Anchor> {
    let last_event =
        JournalEvent::length(&events[events.len() - JournalEvent::TRAILER_BYTES..]).unwrap_or(0) as u64;
    // Nearly all parts are complete files, whose end anchor is known without hashing.
    let anchor_at = |limit| if end.position - limit < last_event { end } else { start.follow(events, limit) };
    let multiples = (start.position / file_bytes + 1..=end.position / file_bytes).rev();
    multiples.map(|n| anchor_at(n * file_bytes)).chain((start.position == 0).then_some(start)).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::journal::Inventory;
    use crate::wal::MemDisk;

    const EVENT_BYTES: u64 = 100;
    const FILE_BYTES: u64 = 450;
    const HEADER_BYTES: usize = 128;

    /// The frame of an event, filled with one byte.
    fn event(filling: u8) -> Vec<u8> {
        let length = (EVENT_BYTES as u32).to_le_bytes();
        let covered = [&length[..], &[filling; EVENT_BYTES as usize - 12], &length].concat();
        [&covered[..], &crc32c::crc32c(&covered).to_le_bytes()].concat()
    }

    /// The events with these numbers.
    fn piece(numbers: Range<u8>) -> EventChunk {
        let [start, end] = [numbers.start, numbers.end]
            .map(|count| (0..count).fold(Anchor::default(), |at, n| at.after(&event(n))));
        EventChunk { start, end, bytes: Value::from_slice(&numbers.flat_map(event).collect::<Vec<_>>()) }
    }

    /// The disk of a server that has begun a file at each of these events, up to the last.
    fn disk(restarts: &[u8]) -> MemDisk {
        let disk = MemDisk::new();
        let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a disk");
        for pair in restarts.windows(2) {
            files.write(&piece(pair[0]..pair[1])).and_then(|()| files.seal()).expect("space");
        }
        disk
    }

    fn name(first_event: u64) -> String {
        format!("journal-{:016x}", first_event * EVENT_BYTES)
    }

    /// Overwrites bytes after the header of the first file.
    fn overwrite(disk: &MemDisk, position: usize, new: &[u8]) {
        let mut bytes = disk.contents(&name(0)).expect("a file");
        bytes[HEADER_BYTES + position..][..new.len()].copy_from_slice(new);
        disk.overwrite(&name(0), bytes);
    }

    fn contents(disk: &MemDisk) -> Vec<(Option<Vec<u8>>, String)> {
        disk.list().expect("names").into_iter().map(|name| (disk.contents(&name), name)).collect()
    }

    /// A backup of the first twelve events. The log has the last two.
    fn backup(disks: &[&MemDisk]) -> Result<MemDisk, Lost> {
        let copy = |disk: &&MemDisk| JournalCopy::on_disk("S".into(), disk.copy());
        let mut copies: Vec<_> = disks.iter().map(copy).collect();
        let target = MemDisk::new();
        copies[0].tail.push(piece(10..12));
        let mut verified = VerifiedJournal::new(copies, piece(0..12).end)?;
        verified.write(&mut [Files::open(target.clone(), FILE_BYTES).expect("a disk")], &[]).expect("space");
        Ok(target)
    }

    #[test]
    fn a_backup_has_the_same_files_whatever_the_servers_have() {
        let expected = contents(&disk(&[0, 12]));
        let one = disk(&[0, 3, 7, 10]);
        let other = disk(&[0, 4, 6]);
        let ahead = disk(&[0, 20]);
        assert_eq!(contents(&backup(&[&ahead]).expect("it has more than enough")), expected);
        overwrite(&one, 150, b"damage");
        overwrite(&other, 250, b"damage");
        assert_eq!(contents(&backup(&[&one, &other]).expect("each event is intact somewhere")), expected);
    }

    #[test]
    fn a_server_differs_by_another_event_and_not_by_damage() {
        for (bytes, differs) in [(event(77), true), (b"damage".into(), false)] {
            let server = disk(&[0, 7]);
            overwrite(&server, 100, &bytes);
            let copies = [disk(&[0, 12]), server].map(|disk| JournalCopy::on_disk("S".into(), disk));
            let journal = VerifiedJournal::new(copies.into(), piece(0..12).end).expect("one is whole");
            let found =
                VerifiedJournal { of_servers: 1..2, ..journal }.differing_server().expect("no file changes");
            assert_eq!(found.is_some(), differs);
        }
    }

    /// Fetches the first twelve events after a backup of this history.
    fn fetched(disks: &[&MemDisk], earlier: Anchor) -> Result<MemDisk, FetchError> {
        let copy = |disk: &&MemDisk| JournalCopy::on_disk("S".into(), disk.copy());
        let mut copies: Vec<_> = disks.iter().map(copy).collect();
        let target = MemDisk::new();
        let mut files = Files::open(target.clone(), FILE_BYTES).expect("a disk");
        fetch(&mut copies, piece(0..12).end, &[earlier], 0, FILE_BYTES, |span, bytes| {
            files.store(span, bytes)
        })?;
        Ok(target)
    }

    #[test]
    fn a_fetched_journal_has_the_same_files_and_continues_the_earlier_one() {
        let expected = contents(&disk(&[0, 12]));
        let earlier = piece(0..7).end;
        for restarts in [&[0, 12][..], &[0, 1, 2, 7, 11, 20]] {
            let files = fetched(&[&disk(&[0, 7]), &disk(restarts)], earlier).expect("the same history");
            assert_eq!(contents(&files), expected);
        }
        // The earlier backup ends with a vote that was never decided.
        let overruled = disk(&[0, 7]);
        let start = piece(0..7).end;
        let bytes = Value::from_slice(&event(77));
        let mut files = Files::open(overruled.clone(), FILE_BYTES).expect("a disk");
        files
            .write(&EventChunk { start, end: start.after(&event(77)), bytes })
            .and_then(|()| files.seal())
            .expect("space");
        let server = disk(&[0, 12]);
        assert_eq!(contents(&fetched(&[&overruled, &server], earlier).expect("the same history")), expected);
        for other in [earlier.after(&event(77)), piece(0..13).end] {
            assert_matches!(fetched(&[&overruled, &server], other), Err(FetchError::OtherHistory));
        }
        assert_matches!(fetched(&[&disk(&[0, 7])], earlier), Err(FetchError::Lost(_)));
    }

    #[test]
    fn a_renewal_reads_nothing_before_the_files_that_it_trusts() {
        let server = disk(&[0, 20]);
        server.remove(&name(0)).expect("a file");
        let mut stored = Vec::new();
        let store = |span: FileSpan, _: &[u8]| {
            stored.push(span.file_name());
            Ok(())
        };

        let mut copies = [JournalCopy::on_disk("S".into(), server)];
        let kept = fetch(&mut copies, piece(0..20).end, &[piece(0..16).end], 1400, FILE_BYTES, store);
        assert_eq!((kept.ok(), stored), (Some(1400), vec![name(18), name(14)]));
    }

    #[test]
    fn a_backup_takes_no_event_that_does_not_lead_to_the_hash() {
        let forged = disk(&[0, 10]);
        let honest = disk(&[0, 10]);
        overwrite(&forged, 100, &event(77));
        assert_eq!(contents(&backup(&[&forged, &honest]).expect("one is honest")), contents(&disk(&[0, 12])));
        honest.remove(&name(0)).expect("a file");
        let Err(lost) = backup(&[&forged, &honest]) else { panic!("the copy has a forged event") };
        let expected =
            format!("the bytes 0 to 500 of the journal are missing, damaged or changed; see S/{}", name(0));
        assert_eq!(lost.to_string(), expected);
    }

    #[test]
    fn a_file_of_a_backup_fills_a_gap_between_the_smaller_files_of_a_server() {
        let server = disk(&[0, 1, 2, 3, 12]);
        let copy = disk(&[0, 7]);
        server.remove(&name(2)).expect("a file");
        server.overwrite(&name(0), copy.contents(&name(0)).expect("a file"));
        let mut files = Files::open(server.clone(), FILE_BYTES).expect("a disk");
        files.write(&piece(12..12)).expect("space");
        assert_eq!(files.gaps(), []);
        assert_eq!(Inventory::of(&server).expect("a disk").files.len(), 3);
    }
}
