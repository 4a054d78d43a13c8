//! Records that just fit or just do not, the cost of new segments for a turn, and the duties of the
//! real disk.

use super::*;
use shardpaxosbank::config::limits::{SEGMENT_BYTES, VALUE_BYTES};

const BLOCK: u64 = 4096;
const HEADER: u64 = 56;

/// The size of a value whose record has this size.
fn value_of(record: u64) -> usize {
    (record - HEADER) as usize
}

#[test]
fn segments_have_room_for_some_records_and_an_aligned_end() {
    let least = BLOCK + 4 * HEADER;
    for (bytes, usable) in
        [(least, true), (least - 8, false), (least + 4, false), (least + 8, true), ((1 << 31) + 8, false)]
    {
        let made = Wal::format(MemDisk::new(), identity(), bytes);
        assert_eq!(made.is_ok(), usable, "{bytes}");
        if let Err(e) = made {
            assert!(e.to_string().contains("segment size"), "{e}");
        }
    }
}

/// A segment is filled up to the place of its closing record, and the next one is not created
/// earlier than necessary.
#[test]
fn a_record_that_just_fits_stays_in_its_segment() {
    let room = SEGMENT - BLOCK - HEADER;
    for (record, segments) in [(room, 1), (room + 8, 2)] {
        let disk = MemDisk::new();
        let mut wal = Wal::format(disk.clone(), identity(), 2 * SEGMENT).expect("format");
        let first = 2 * SEGMENT - SEGMENT;
        commit(&mut wal, &[accept(1, 1, 1, value_of(first))]);
        wal.append(&accept(2, 1, 2, value_of(record)));
        let stats = wal.commit().expect("commit");
        assert_eq!((log_files(&disk).len(), stats.syncs), (segments, segments as u32), "{record}");
        assert_eq!(stats.bytes, record + if segments == 2 { HEADER } else { 0 });
        commit(&mut wal, &[accept(3, 1, 3, 8)]);
        assert_eq!(log_files(&disk).len(), 2);
        let before = said(&wal);
        drop(wal);
        assert_eq!(said(&open(disk).0), before);
    }
}

#[test]
fn room_is_what_can_be_written_without_new_space() {
    let blank = SEGMENT - BLOCK - HEADER;
    let used = |disk: &MemDisk| -> u64 {
        let names = disk.list().expect("list");
        names.iter().map(|name| disk.contents(name).expect("file").len() as u64).sum()
    };
    for ahead in [false, true] {
        let disk = MemDisk::new();
        let mut wal = format(disk.clone());
        assert_eq!(wal.prepared_space(), blank);
        commit(&mut wal, &[accept(1, 1, 1, value_of(600))]);
        assert_eq!(wal.prepared_space(), blank - 600);
        if ahead {
            while wal.prepare_ahead().expect("space") {}
            assert_eq!(wal.prepared_space(), 2 * blank - 600);
        }
        disk.set_capacity(Some(used(&disk)));
        // The rest of this segment, and the whole of the next one, which is ready.
        wal.append(&accept(2, 1, 2, value_of(blank - 600)));
        assert_eq!(wal.prepared_space(), if ahead { blank } else { 0 });
        if ahead {
            wal.append(&accept(3, 1, 3, value_of(80)));
            assert_eq!(wal.prepared_space(), blank - 80);
            wal.append(&accept(4, 1, 4, value_of(blank - 80)));
        }
        wal.commit().expect("there was room");
        assert_eq!(wal.prepared_space(), 0);
        wal.append(&Record::Promise(ballot(9)));
        assert_eq!(wal.commit().expect_err("full").kind(), std::io::ErrorKind::StorageFull);
    }
}

/// The next segment is created in pieces while the active one fills up. A real disk begins to write
/// each piece at once, so the final sync has little left to write.
#[test]
fn a_segment_is_made_in_pieces_while_the_last_one_is_used() {
    let disk = MemDisk::new();
    let mut wal = Wal::format(disk.clone(), identity(), SEGMENT_BYTES).expect("format");
    let mut slot = 0;
    let mut fill_to = |wal: &mut Wal<MemDisk>, end: u64, mut at: u64| {
        while at < end {
            let record = (end - at).min(64 * 1024);
            slot += 1;
            commit(wal, &[accept(slot, 1, 1, value_of(record))]);
            at += record;
        }
    };
    let is_ready = || disk.list().expect("list").contains(&"wal-00000002.seg".into());
    assert!(!wal.prepare_ahead().expect("prepare"));
    fill_to(&mut wal, BLOCK + 64, BLOCK);
    let before = disk.counts();
    assert!(wal.prepare_ahead().expect("prepare") && !wal.prepare_ahead().expect("prepare"));
    assert_eq!((disk.counts().writes - before.writes, is_ready()), (1, false));
    let half = BLOCK + SEGMENT_BYTES / 2;
    let nearly = half - 64 * 1024;
    let enough = half;
    fill_to(&mut wal, nearly, BLOCK + 64);
    assert!(wal.prepare_ahead().expect("prepare") && !wal.prepare_ahead().expect("prepare"));
    assert!(!is_ready());
    fill_to(&mut wal, enough, nearly);
    let before = disk.counts();
    assert!(wal.prepare_ahead().expect("prepare") && !wal.prepare_ahead().expect("prepare"));
    let after = disk.counts();
    // The last piece and the header are written, and then the file, the directory and the sync
    // point are synced.
    assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (2, 3));
    assert!(is_ready());
    // Crossing the boundary costs at most one sync on each side.
    fill_to(&mut wal, SEGMENT_BYTES - HEADER, enough);
    let before = disk.counts();
    fill_to(&mut wal, 64, 0);
    assert_eq!(disk.counts().syncs - before.syncs, 2);
}

#[test]
fn the_largest_value_is_written_and_read_back() {
    let disk = MemDisk::new();
    let mut wal = Wal::format(disk.clone(), identity(), 1 << 20).expect("format");
    commit(&mut wal, &[accept(1, 1, 7, VALUE_BYTES), accept(2, 1, 8, 1)]);
    drop(wal);
    let (wal, _) = open(disk);
    assert_eq!(wal.read(Slot(1), 1).expect("read"), [(Slot(1), ballot(1), value(7, VALUE_BYTES))]);
    assert_eq!(wal.read(Slot(1), LIMIT).expect("read").len(), 2);
}

#[test]
fn a_real_disk_syncs_what_it_is_told_to_and_says_so() {
    let dir = tempfile::tempdir().expect("tempdir");
    let disk = FileDisk::open(dir.path()).expect("open");
    assert_eq!((disk.dir(), disk.syncs()), (dir.path(), 0));
    let mut file = disk.create("a").expect("create");
    assert!(file.is_empty().expect("len"));
    file.write_at(&[1, 2, 3], 2).expect("write");
    assert!(!file.is_empty().expect("len"));
    assert_eq!(file.len().expect("len"), 5);
    file.sync_data().expect("sync");
    assert_eq!(disk.syncs(), 1);
    disk.sync_dir().expect("sync");
    assert_eq!(disk.syncs(), 2);
    assert!(disk.create("a").is_err(), "it is there already");
    disk.rename("a", "b").expect("rename");
    assert_eq!(disk.list().expect("list"), ["b"]);
    let mut bytes = [9; 5];
    disk.open("b").and_then(|file| file.read_at(&mut bytes, 0)).expect("read");
    assert_eq!(bytes, [0, 0, 1, 2, 3]);
    disk.remove("b").expect("remove");
    assert!(disk.list().expect("list").is_empty());
    assert!(disk.remove("b").is_err() && disk.rename("b", "c").is_err() && disk.open("b").is_err());
    // A log on this disk needs one sync for each commit, and one more for the sync point if there
    // is a new promise.
    let mut wal = Wal::format(disk.clone(), identity(), SEGMENT).expect("format");
    let before = disk.syncs();
    assert_eq!(before, 2 + 7, "formatting syncs four files, and the directory three times");
    commit(&mut wal, &[accept(1, 1, 1, 8)]);
    assert_eq!(disk.syncs(), before + 2);
    commit(&mut wal, &[accept(2, 1, 1, 8)]);
    assert_eq!(disk.syncs(), before + 3);
}

#[test]
fn the_operating_systems_own_error_is_kept() {
    use std::error::Error;
    let disk = MemDisk::new();
    disk.fail_write(1);
    let e = Wal::format(disk, identity(), SEGMENT).expect_err("no write succeeds");
    let source = e.source().expect("what the disk said").to_string();
    assert!(e.to_string().contains(&source), "{e}");
    let e = Wal::open(MemDisk::new(), expected()).expect_err("nothing there");
    assert!(e.source().is_none());
}

/// The next segment must be ready in time under load. Otherwise the turn that needs it creates all
/// of it, which takes 10 ms.
#[test]
fn a_segment_is_ready_in_time_however_much_each_group_takes() {
    for (group, writes) in [(24 * 1024, 5), (64 * 1024, 5), (240 * 1024, 7)] {
        let disk = MemDisk::new();
        let mut wal = Wal::format(disk.clone(), identity(), SEGMENT_BYTES).expect("format");
        let mut slot = 0;
        let mut most = 0;
        while log_files(&disk).len() < 4 {
            slot += 1;
            let before = disk.counts();
            commit(&mut wal, &[accept(slot, 1, 1, value_of(group))]);
            wal.prepare_ahead().expect("space");
            most = most.max(disk.counts().writes - before.writes);
        }
        // Two groups with their sync points, then twice as many zeros or one allocation, and
        // finally a header.
        assert_eq!(most, writes, "in groups of {group}");
    }
}

/// A full disk is asked for space only on request. Space that it granted in part is used when there
/// is more.
#[test]
fn a_full_disk_is_left_alone_until_it_is_asked_again() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    let blank = SEGMENT - BLOCK - HEADER;
    assert_eq!(wal.reserve(blank, false).expect("nothing is asked"), None);
    disk.set_capacity(Some(disk.used() + 100));
    assert_eq!(wal.reserve(blank + 1, false).expect("full is no failure"), Some(blank));
    let asked = disk.counts();
    commit(&mut wal, &[accept(1, 1, 1, value_of(blank - 400))]);
    assert!(!wal.prepare_ahead().expect("left alone"));
    assert_eq!(wal.reserve(blank, false).expect("left alone"), Some(400));
    assert_eq!(disk.counts().writes, asked.writes + 3, "the group, and its mark in both files");
    assert_eq!(wal.reserve(1, true).expect("still full"), Some(400));
    assert_eq!(disk.counts().writes, asked.writes + 4);
    // A restart finds the piece that was begun, and needs no space itself.
    let copy = disk.copy();
    copy.set_capacity(Some(copy.used()));
    copy.kill();
    let (again, recovered) = open(copy);
    assert_eq!((again.prepared_space(), recovered.votes.len()), (400, 1));
    disk.set_capacity(None);
    assert_eq!(wal.reserve(1, true).expect("space is back"), None);
    commit(&mut wal, &[accept(2, 1, 2, value_of(blank))]);
    let before = said(&wal);
    drop(wal);
    assert_eq!(said(&open(disk).0), before);
}

/// A failed sync has lost pages, whatever reason it gives, so it is final.
#[test]
fn a_sync_without_space_is_a_failed_sync() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    disk.set_capacity(Some(disk.used() + 2 * SEGMENT));
    disk.fail_sync(1);
    let e = wal.reserve(SEGMENT, false).expect_err("a failed sync");
    assert_ne!(e.kind(), std::io::ErrorKind::StorageFull);
    assert!(wal.reserve(0, true).is_err() && wal.commit().is_err(), "for good");
}

/// While groups are large, the next segment is allocated instead of filled. It has to read as zeros
/// all the same, also where the log ends in it.
#[cfg_attr(linux_calls, test)]
fn allocated_segments_keep_their_records_and_end_in_zeros() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = FileDisk::open(dir.path()).expect("an empty directory");
    let mut wal = Wal::format(disk.clone(), identity(), SEGMENT_BYTES).expect("space");
    for slot in 1..=34 {
        commit(&mut wal, &[accept(slot, 1, slot as u8, VALUE_BYTES - 3)]);
        wal.prepare_ahead().expect("space");
    }
    assert!(wal.prepared_space() > SEGMENT_BYTES, "zeros would still be on their way");
    let before = said(&wal);
    drop(wal);
    let (wal, recovered) = open(disk);
    assert!(said(&wal) == before && before.values.len() == 34);
    assert!(recovered.damaged.is_empty() && recovered.torn.is_none());
}

#[test]
fn a_disk_that_fills_up_during_an_allocation_loses_nothing() {
    let disk = MemDisk::new();
    let segment = 1024 * 1024;
    let value = 200 * 1024;
    let mut wal = Wal::format(disk.clone(), identity(), segment).expect("space");
    disk.set_capacity(Some(7 * segment / 2));
    let mut slots = 1..;
    while wal.reserve(value + HEADER, false).expect("not an error").is_none_or(|room| room > value + HEADER) {
        commit(&mut wal, &[accept(slots.next().expect("a slot"), 1, 1, value as usize)]);
        wal.prepare_ahead().expect("not an error");
    }
    assert!(slots.start > 10 && log_files(&disk).len() > 3, "the fourth segment was begun");
    disk.set_capacity(None);
    assert_eq!(wal.reserve(value, true).expect("space"), None);
    for slot in slots.take(6) {
        commit(&mut wal, &[accept(slot, 1, 2, value as usize)]);
    }
    let before = said(&wal);
    drop(wal);
    disk.crash(|_| Kept::Lost);
    let (wal, recovered) = open(disk);
    assert!(said(&wal) == before && recovered.damaged.is_empty());
}
