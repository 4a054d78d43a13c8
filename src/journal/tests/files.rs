//! Damage and gaps in the files, and their repair from peers (J1).

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::base::config::Timeouts;
use crate::journal::RecentEventsQuery;
use crate::journal::fetch::Fetcher;
use crate::journal::files::HEADER_BYTES;
use crate::journal::{FileSpan, Files, RecentEvents};

/// The pieces of a journal with five files. Journals of different names have equal lengths.
pub(super) fn pieces(name: &str) -> Vec<EventChunk> {
    let mut server = Server::new(2, limits());
    for key in 10..28 {
        server.done(&pay(&format!("{name}{key}"), &own(0), &own(1)));
    }
    server.pieces.into_values().collect()
}

pub(super) fn written<'a>(pieces: impl IntoIterator<Item = &'a EventChunk>) -> (MemDisk, Files<MemDisk>) {
    let disk = MemDisk::new();
    let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a directory");
    for piece in pieces {
        files.write(piece).expect("space");
    }
    (disk, files)
}

/// The files of a server that has started again at the end of these pieces.
pub(super) fn reopened(disk: &MemDisk, pieces: &[EventChunk]) -> Files<MemDisk> {
    let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a directory");
    files.write(&EventChunk::empty(pieces[pieces.len() - 1].end)).expect("space");
    files
}

/// The events of all files that are intact.
pub(super) fn check_all(files: &mut Files<MemDisk>) -> Vec<u8> {
    let spans: Vec<FileSpan> = files.spans().collect();
    spans.into_iter().flat_map(|span| files.check(span).expect("a disk").unwrap_or_default()).collect()
}

pub(super) fn bytes(pieces: &[EventChunk]) -> Vec<u8> {
    pieces.iter().flat_map(|piece| piece.bytes.0.iter().copied()).collect()
}

/// Lets a server fetch its missing events from `peers`, for a limited time.
pub(super) fn repair(files: &mut Files<MemDisk>, peers: &[Files<MemDisk>]) {
    fetch_in_chunks(files, peers, 50);
}

/// Like [`repair`]. Returns the numbers of round trips and of requests.
fn fetch_in_chunks(files: &mut Files<MemDisk>, peers: &[Files<MemDisk>], piece_bytes: u32) -> (u64, u64) {
    let limits = Limits { piece_bytes, ..limits() };
    let fetcher =
        |peers: usize| Fetcher::new((1..=peers as u16).map(NodeId).collect(), &Timeouts::default(), &limits);
    let mut asking = fetcher(peers.len());
    let mut serving = fetcher(1);
    let mut now = Time(0);
    let mut round_trips = 0;
    let mut requests = 0;
    for _ in 0..200 {
        while asking.fetch(now, &files.gaps(), files).expect("a disk") {}
        if asking.outbox.is_empty() {
            now = now.max(asking.due());
            continue;
        }
        now = now + Duration::from_millis(150);
        round_trips += 1;
        for (peer, want) in std::mem::take(&mut asking.outbox) {
            requests += 1;
            serving.handle_message(now, ME, want, &peers[peer.index()]).expect("a disk");
            asking.handle_message(now, peer, serving.outbox.remove(0).1, files).expect("a disk");
        }
    }
    (round_trips, requests)
}

/// A file has about as many chunks as a real one.
#[test]
fn a_far_disk_gets_a_window_of_chunks_in_each_round_trip_across_files() {
    let pieces = pieces("a");
    let (_, peer) = written(&pieces);
    let chunks: u64 = peer.spans().map(|span| span.bytes().div_ceil(12)).sum();
    let mut files = reopened(&MemDisk::new(), &pieces);
    let (round_trips, requests) = fetch_in_chunks(&mut files, &[peer], 12);
    assert!(check_all(&mut files) == bytes(&pieces));
    assert_eq!(requests, chunks, "Q7: each chunk is requested once");
    // The window opens within five round trips.
    assert!(round_trips <= 5 + chunks / 30, "Q7: {round_trips} round trips for {chunks} chunks");
}

#[cfg_attr(feature = "full", test)]
fn every_flipped_bit_is_found_and_repaired() {
    let pieces = pieces("a");
    let (disk, peer) = written(&pieces);
    let spans: Vec<FileSpan> = peer.spans().collect();
    for span in [spans[0], spans[2], spans[spans.len() - 1]] {
        for offset in 0..(HEADER_BYTES + span.bytes()) as usize {
            let disk = disk.copy();
            flip(&disk, &span.file_name(), offset);
            let mut files = reopened(&disk, &pieces);
            check_all(&mut files);
            let is_in_events = offset as u64 >= HEADER_BYTES;
            assert_eq!(
                (!files.gaps().is_empty(), !files.notices.is_empty()),
                (is_in_events, is_in_events),
                "{offset}"
            );
            repair(&mut files, std::slice::from_ref(&peer));
            assert!(check_all(&mut reopened(&disk, &pieces)) == bytes(&pieces), "{offset} in {span:?}");
        }
    }
}

#[test]
fn writing_goes_on_behind_gaps_which_peers_fill() {
    let pieces = pieces("a");
    for (gap, peer_gap) in [(0..20, 0..0), (3..4, 9..10), (5..17, 1..3), (0..9, 12..18)] {
        let without =
            |gap: &std::ops::Range<usize>| written(pieces[..gap.start].iter().chain(&pieces[gap.end..]));
        let (disk, _) = without(&gap);
        // Neither a restart nor the files of a peer with other boundaries are in the way.
        let mut files = reopened(&disk, &pieces);
        let lacking: Vec<_> = files.gaps().iter().map(|(start, end)| (*start, end.position)).collect();
        assert_eq!(lacking, [(pieces[gap.start].start.position, pieces[gap.end - 1].end.position)]);
        repair(&mut files, &[written([]).1, without(&peer_gap).1]);
        assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces), "{gap:?}");
    }
}

#[test]
fn two_damaged_copies_make_a_whole_one() {
    let pieces = pieces("a");
    let peers = [150, 400].map(|offset| {
        let (disk, files) = written(&pieces);
        flip(&disk, &files.sealed()[1].file_name(), offset);
        files
    });
    let mut files = reopened(&MemDisk::new(), &pieces);
    repair(&mut files, &peers);
    assert!(check_all(&mut files) == bytes(&pieces));
}

#[test]
fn a_foreign_copy_with_other_boundaries_does_not_block_the_true_one() {
    let foreign = pieces("abc");
    let pieces = pieces("a");
    let mut files = reopened(&MemDisk::new(), &pieces);
    repair(&mut files, &[written(&foreign).1, written(&pieces).1]);
    assert!(check_all(&mut files) == bytes(&pieces));
}

#[test]
fn a_file_that_can_be_read_again_is_whole_again() {
    let mut pieces = pieces("a");
    // The last piece would fill its file.
    pieces.pop();
    let (disk, files) = written(&pieces);
    let name = files.active().expect("a file").file_name();
    // A restart meanwhile must not write what it could not read.
    flip(&disk, &name, 150);
    let mut files = reopened(&disk, &pieces);
    assert_eq!(files.gaps().len(), 1);
    flip(&disk, &name, 150);
    assert!(check_all(&mut files) == bytes(&pieces) && files.gaps().is_empty());
}

/// A seal cannot be written into the bad sector, so an attempt would stop the server at each start.
#[test]
fn a_bad_sector_in_the_open_file_does_not_prevent_a_start() {
    let mut pieces = pieces("a");
    // The last piece would fill its file.
    pieces.pop();
    let (disk, files) = written(&pieces);
    disk.make_unreadable(&files.active().expect("a file").file_name(), 0);

    let mut files = reopened(&disk, &pieces);
    assert_eq!(files.gaps().len(), 1);
    repair(&mut files, &[written(&pieces).1]);
    assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces));
}

/// The new events are longer than those on the disk, so a file grows past the start of the next.
#[test]
fn a_file_that_is_written_again_never_overlaps_the_next() {
    let (disk, _) = written(&pieces("a"));
    let mut files = Files::open(disk, FILE_BYTES).expect("a directory");

    for piece in &pieces("abc") {
        files.write(piece).expect("space");
        assert!(files.spans().is_sorted_by(|earlier, later| earlier.end == later.start), "{:?}", piece.end);
    }
}

#[test]
fn events_with_right_checksums_and_another_hash_are_neither_fetched_nor_kept() {
    let foreign = pieces("b");
    let pieces = pieces("a");
    let (disk, liar) = written(&foreign);
    let mut files = reopened(&disk.copy(), &pieces);
    assert_matches!(files.notices[..], [Notice::Damaged(_)], "{:?}", files.notices);
    let lacking = files.gaps();
    let peers = [liar, written(&pieces).1];
    repair(&mut files, &peers[..1]);
    assert!(!lacking.is_empty() && files.gaps() == lacking);
    repair(&mut files, &peers);
    assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces));

    // The events of one file are changed, and its header stays.
    let (own, mut files) = written(&pieces);
    let name = files.sealed()[2].file_name();
    let [true_bytes, forged] = [&own, &disk].map(|disk| disk.contents(&name).expect("a file"));
    own.overwrite(&name, [&true_bytes[..HEADER_BYTES as usize], &forged[HEADER_BYTES as usize..]].concat());
    check_all(&mut files);
    assert!(files.gaps().len() == 1 && own.contents(&format!("{name}.rejected")).is_some());
}

#[test]
fn the_header_of_the_open_file_is_checked_too() {
    let pieces = pieces("a");
    let (disk, mut files) = written(&pieces[..3]);
    flip(&disk, &files.active().expect("a file").file_name(), 20);
    check_all(&mut files);
    assert_matches!(files.notices[..], [Notice::Damaged(_)], "{:?}", files.notices);
    for piece in &pieces[3..] {
        files.write(piece).expect("space");
    }
    assert!(files.gaps().is_empty() && check_all(&mut reopened(&disk, &pieces)) == bytes(&pieces));
}

/// The server restarts, computes some events again, and then continues from a snapshot.
#[test]
fn events_ahead_of_a_restarted_state_are_kept() {
    let pieces = pieces("a");
    let (disk, _) = written(&pieces);
    for restart in 0..pieces.len() {
        for again in [0, 1, 6] {
            let mut files = Files::open(disk.copy(), FILE_BYTES).expect("a directory");
            let [first, last] = [pieces[restart].start, pieces[pieces.len() - 1].end].map(EventChunk::empty);
            let all = [&first].into_iter().chain(pieces[restart..].iter().take(again)).chain([&last]);
            for piece in all {
                files.write(piece).expect("space");
            }
            assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces), "{restart}, {again}");
        }
    }
}

/// One copy of a file is damaged at its third event. The other one ends after that event, and is
/// intact, or damaged at one of the first two.
#[test]
fn a_short_copy_mends_a_damaged_one() {
    let pieces = pieces("a");
    let offset = |n: usize| (HEADER_BYTES + pieces[n].start.position) as usize + 20;
    for damaged in [None, Some(0), Some(1)] {
        let (whole, long) = written(&pieces);
        let (short, _) = written(&pieces[..3]);
        let first = long.sealed()[0];
        assert!(first.end.position > pieces[2].end.position);
        flip(&whole, &first.file_name(), offset(2));
        if let Some(n) = damaged {
            flip(&short, &first.file_name(), offset(n));
        }
        let mut files = reopened(&MemDisk::new(), &pieces);
        repair(&mut files, &[long, reopened(&short, &pieces)]);
        assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces), "{damaged:?}");
    }
}

#[test]
fn recent_events_come_from_files_and_memory_and_end_at_damage() {
    let mut server = Server::new(2, limits());
    server.fill(20);
    server.runs_keeper = false;
    server.fill(2);
    let read = |end| RecentEventsQuery::new(&server.shard, end).read(&server.disk);
    let positions = |events: &RecentEvents| Vec::from_iter(events.iter().map(|(position, _)| position));
    let all = positions(&read(u64::MAX));
    assert!(all.len() >= 24 && all[0] == 0 && !read(u64::MAX).starts_after_gap(), "{all:?}");
    assert_eq!(positions(&read(all[5])), all[..5]);
    flip(&server.disk, &crate::journal::files::file_name(0), (HEADER_BYTES + all[1] + 9) as usize);
    assert_eq!((positions(&read(u64::MAX)), read(u64::MAX).starts_after_gap()), (all[2..].to_vec(), true));
}
