//! Files that somebody removes just before the keeper opens or renames them (J10).

use std::io;
use std::time::Duration;

use super::files::{bytes, check_all, pieces, repair, written};
use super::*;
use crate::bank::KeyAnswer;
use crate::journal::Files;
use crate::journal::files::{file_name, unfinished};
use crate::wal::is_full;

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
    call().or_else(|e| if is_full(&e) { call() } else { Err(e) }).expect("J10: the server goes on")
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
