//! Files that somebody removes just before the keeper opens or renames them (J10).

use std::io;
use std::time::Duration;

use super::files::{bytes, check_all, pieces, repair, written};
use super::*;
use crate::bank::KeyAnswer;
use crate::journal::Files;
use crate::journal::files::{HEADER_BYTES, file_name, may_retry, unfinished};

/// Runs `work` on a copy of `disk` once for each time that it opens or renames a file with
/// `prefix`, and removes the file just before. Passes each result to `check`.
fn for_each_removal<T>(disk: &MemDisk, prefix: &str, work: impl Fn(&MemDisk) -> T, check: impl Fn(T)) {
    for n in 1.. {
        let disk = disk.copy();
        disk.take_away_before_use(prefix, n);
        let result = work(&disk);
        if !disk.stop_taking_away() {
            assert!(n > 1, "no file begins with {prefix}");
            return;
        }
        check(result);
    }
}

/// Repeats `call` once if its error allows that, as the keeper does.
fn retried<T>(mut call: impl FnMut() -> io::Result<T>) -> T {
    call().or_else(|e| if may_retry(&e) { call() } else { Err(e) }).expect("J10: the server goes on")
}

/// The server restarts in the middle of a file. Its files are its own, or those of another journal.
#[test]
fn a_journal_file_may_vanish_at_any_step() {
    let own = pieces("a");
    let peers = [written(&own).1];

    for stored in [&own, &pieces("b")] {
        let restart = |disk: &MemDisk| {
            let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a directory");
            for piece in &own[10..] {
                retried(|| files.write(piece));
            }
            files
        };
        for_each_removal(&written(stored).0, "journal-", restart, |mut files| {
            check_all(&mut files);
            repair(&mut files, &peers);
            assert!(check_all(&mut files) == bytes(&own));
        });
    }
}

/// The server restarts in the middle of a file, and then continues from a snapshot. The events
/// between the two move to a file of their own.
#[test]
fn events_that_move_outlast_the_removal_of_their_unfinished_file() {
    let pieces = pieces("a");
    let restart = |disk: &MemDisk| {
        let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a directory");
        for anchor in [pieces[1].start, pieces[pieces.len() - 1].end] {
            retried(|| files.write(&EventChunk::empty(anchor)));
        }
        files
    };
    let moved = unfinished(&file_name(pieces[1].start.position));

    for_each_removal(&written(&pieces).0, &moved, restart, |mut files| {
        assert!(check_all(&mut files) == bytes(&pieces), "J2");
    });
}

/// The server builds its whole index again, with a merge.
#[test]
fn an_index_file_may_vanish_at_any_step() {
    let mut server = Server::new(2, limits());
    let request = pay("old", &own(0), &own(1));
    server.done(&request);
    server.fill(40);
    assert!(server.files("journal-").len() > 8);
    for name in server.files("index-") {
        server.disk.take_away(&name);
    }

    let rebuild = |disk: &MemDisk| {
        let mut server = Server::open(ME, disk.clone(), limits(), server.range, server.wall);
        for _ in 0..3 {
            server.now = server.now + Duration::from_millis(300);
            server.turn(Input::Timer { random: 1 });
        }
        server
    };
    for_each_removal(&server.disk, "index-", rebuild, |mut server| {
        assert_eq!(server.execute(&request).0, TxnStatus::Keyed(KeyAnswer::Done), "J3");
    });
}

/// An operator is copying a longer file into the directory while the server starts.
#[test]
fn a_repair_keeps_the_file_that_is_being_written() {
    let pieces = pieces("a");
    let (whole, peer) = written(&pieces);
    let [first, second] = [0, 1].map(|index| peer.sealed()[index]);
    let next = pieces.iter().find(|piece| piece.start.position > second.start.position).expect("a piece");
    assert!(next.end.position < second.end.position);

    let disk = MemDisk::new();
    let copied = whole.contents(&second.file_name()).expect("a file");
    disk.create(&second.file_name()).expect("space");
    disk.overwrite(&second.file_name(), copied[..HEADER_BYTES as usize + 1].to_vec());
    let mut files = Files::open(disk.clone(), FILE_BYTES).expect("a directory");
    files.write(next).expect("space");

    disk.overwrite(&second.file_name(), copied);
    let events = peer.read(0, 0, first.bytes()).expect("a file");
    files.insert(first.start, first.end, &events).expect("space");
    flip(&disk, &first.file_name(), HEADER_BYTES as usize);
    check_all(&mut files);
    assert_eq!(files.gaps(), [(0, first.end)]);
}

/// The fetched file begins inside the one before, which is then cut short.
#[test]
fn an_interrupted_repair_leaves_gaps_that_peers_can_fill() {
    let pieces = pieces("a");
    let peers = [written(&pieces).1];
    let mut overlaps = 0;

    for n in 1.. {
        let (disk, mut files) = written(pieces[..2].iter().chain(&pieces[3..4]));
        disk.fail_write(n);
        if files.insert(pieces[1].start, pieces[2].end, &bytes(&pieces[1..3])).is_ok() {
            break;
        }

        for piece in &pieces[4..] {
            files.write(piece).expect("space");
        }
        overlaps +=
            files.sealed().windows(2).filter(|pair| pair[0].end.position > pair[1].start.position).count();
        assert!(files.gaps().iter().all(|(start, end)| *start <= end.position), "{:?}", files.gaps());
        repair(&mut files, &peers);
        assert!(files.gaps().is_empty() && check_all(&mut files) == bytes(&pieces));
    }
    assert!(overlaps > 0);
}
