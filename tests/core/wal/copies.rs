//! The identity and the sync point file, which give the log its meaning. One of the two copies may
//! be damaged, but none may belong to another directory.

use super::*;

/// If both copies are damaged, nobody knows whose log it is or what it must contain (W3).
#[test]
fn what_is_damaged_in_both_copies_is_refused() {
    let disk = MemDisk::new();
    sample(&disk);
    let mut refused = 0;
    let mut healed = 0;
    for (name, len) in [("identity", 4096), ("mark", 8192)] {
        for at in (0..len).filter(|at| at % 4096 < 70 || at % 97 == 0) {
            for cut in [false, true].into_iter().filter(|cut| !cut || at < 70) {
                let copy = disk.copy();
                with_copy(&copy, name, |bytes| if cut { bytes.truncate(at) } else { bytes[at] ^= 0xff });
                match Wal::open(copy, expected()) {
                    Err(e) => {
                        assert!(e.to_string().starts_with(name), "{name} at {at}: {e}");
                        refused += 1;
                    }
                    // The older sync point is damaged, or an unused byte.
                    Ok((_, recovered)) => {
                        assert!(name == "mark" && !recovered.damaged.is_empty(), "{name} at {at}");
                        healed += 1;
                    }
                }
            }
        }
    }
    assert!(refused > 250 && healed > 50, "{refused} {healed}");
}

/// Directories of format 7 have no second copies. A start creates them, even if the power fails
/// meanwhile.
#[test]
fn second_copies_come_into_being_at_the_first_start() {
    let old = MemDisk::new();
    let after = sample(&old);
    let whole = old.contents(SPARE).expect("copies");
    old.remove(SPARE).expect("they are there");
    let mut interrupted = 0;
    for (sync, n) in [false, true].into_iter().flat_map(|sync| (1..40).map(move |n| (sync, n))) {
        let disk = old.copy();
        if sync {
            disk.fail_sync(n)
        } else {
            disk.fail_write(n)
        }
        interrupted += usize::from(Wal::open(disk.clone(), expected()).is_err());
        for mask in [None, Some(0), Some(1), Some(u64::MAX)] {
            let disk = disk.copy();
            match mask {
                Some(mask) => disk.crash(|_| Kept::Sectors(mask)),
                None => disk.kill(),
            }
            let (wal, recovered) = open(disk.clone());
            assert_eq!(
                (said(&wal), recovered.damaged),
                (after[5].clone(), Vec::new()),
                "{sync} {n} {mask:?}"
            );
            drop(wal);
            assert_eq!(disk.contents(SPARE).map(|bytes| bytes.len()), Some(whole.len()));
            with_copy(&disk, "identity", |_| ());
            disk.overwrite("identity", Vec::new());
            assert!(open(disk).1.damaged[0].starts_with("identity"));
        }
    }
    assert!(interrupted >= 6, "{interrupted}");
    // Without space, a start continues without the second copies.
    let disk = old.copy();
    disk.set_capacity(Some(disk.used()));
    assert_eq!(said(&open(disk.clone()).0), after[5]);
    assert!(disk.contents(SPARE).is_none());
}

/// A reader of format 7 continues with the log and with `mark` alone. Like every segment that is
/// still being prepared, it first removes the copies. Otherwise they would restore an old promise
/// after damage to `mark`.
#[test]
fn the_copies_have_a_name_that_earlier_releases_remove() {
    let number =
        SPARE.strip_prefix("wal-").and_then(|name| name.strip_suffix(".seg.new")).expect("a segment");
    assert_eq!(number.parse(), Ok(0u32));
    assert_eq!(number.len(), 8);
}

#[test]
fn a_copied_mark_or_segment_of_another_life_is_noticed() {
    let disk = MemDisk::new();
    let other = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    Wal::format(other.clone(), DirectoryIdentity { incarnation: 100, ..identity() }, SEGMENT)
        .expect("format");
    for name in ["identity", "mark", SPARE, "wal-00000001.seg"] {
        let copy = disk.copy();
        copy.overwrite(name, other.contents(name).expect("file"));
        match name {
            // Nobody can tell which of the two copies is right.
            "identity" | SPARE => {
                let text = refusal(copy);
                assert!(text.starts_with("identity: damaged") && text.contains(SPARE), "{text}");
            }
            "mark" => assert!(refusal(copy).starts_with(name)),
            _ => assert!(check_honest(&copy, &truth)[0].starts_with(name)),
        }
    }
}

/// Both files begin with a block of the same format, so only its content distinguishes them.
#[test]
fn a_segment_is_no_identity() {
    let disk = MemDisk::new();
    sample(&disk);
    let segment = disk.contents("wal-00000001.seg").expect("segment");
    for len in [4096, segment.len()] {
        let copy = disk.copy();
        copy.overwrite("identity", segment[..len].to_vec());
        let named = open(copy.copy()).1.damaged;
        assert!(
            named[0].starts_with("identity: damaged") && named[0].contains("not an identity"),
            "{named:?}"
        );
        copy.remove(SPARE).expect("copies");
        let text = refusal(copy);
        assert!(text.starts_with("identity: damaged") && text.contains("not an identity"), "{text}");
    }
}

/// A sync point contains the promise as well, because two logs of the same form may have promised
/// different ballots.
#[test]
fn a_mark_with_another_promise_is_refused() {
    let life = |groups: u64, round: u64| {
        let disk = MemDisk::new();
        let mut wal = format(disk.clone());
        for slot in 1..=groups {
            commit(&mut wal, &[accept(slot, round, 1, 80)]);
        }
        disk
    };
    for (group, offset) in [(2, 0), (3, 4096)] {
        let disk = life(group, 1);
        set_sync_points(&disk, life(group, 2).contents("mark").expect("mark"));
        let text = refusal(disk);
        assert!(text.starts_with(&format!("mark at offset {offset}: damaged")), "{text}");
        assert!(text.contains(&format!("how group {group} ends")), "{text}");
    }
}
