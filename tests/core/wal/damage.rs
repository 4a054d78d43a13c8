//! Files that differ from what was written: truncated, zeroed, flipped, missing or moved (W1, W2).

use std::assert_matches;
use std::collections::BTreeMap;

use super::*;
use shardpaxosbank::internal::wal::survey;

/// Reverts the sync point of the last group, `group`, as if only the pages of the log had reached
/// the disk.
pub fn older_sync_point(disk: &MemDisk, group: u64) {
    let mut mark = disk.contents("mark").expect("mark");
    let slot = (group % 2) as usize * 4096;
    mark[slot..slot + 68].fill(0);
    set_sync_points(disk, mark);
}

#[cfg_attr(feature = "full", test)]
fn a_short_file_is_damage_at_every_length() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    for name in disk.list().expect("list") {
        let bytes = disk.contents(&name).expect("file");
        for len in places(&bytes).into_iter().rev() {
            let copy = disk.copy();
            copy.overwrite(&name, bytes[..len].to_vec());
            let named = check_honest(&copy, &truth);
            assert!(named.iter().any(|text| text.starts_with(&name)), "{name} cut to {len}: {named:?}");
        }
    }
}

#[test]
fn a_missing_file_is_damage() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    for name in disk.list().expect("list").into_iter().filter(|name| name != SPARE) {
        let copy = disk.copy();
        copy.remove(&name).expect("remove");
        let named = check_honest(&copy, &truth);
        assert!(named.iter().any(|text| text.starts_with(&name) && text.contains("missing")), "{named:?}");
        assert_matches!(
            Wal::format(copy.copy(), identity(), SEGMENT),
            Err(StorageError::AlreadyFormatted { .. })
        );
        if !name.starts_with("wal-") {
            copy.remove(SPARE).expect("remove");
            let text = refusal(copy.copy());
            assert!(text.starts_with(&name) && text.contains("missing"), "{text}");
            assert_matches!(
                Wal::format(copy, identity(), SEGMENT),
                Err(StorageError::AlreadyFormatted { .. })
            );
        }
    }
}

/// W1 from both sides: a damaged last group is removed as torn if no sync point vouches for it, and
/// reported as missing if one does.
#[cfg_attr(feature = "full", test)]
fn a_tail_of_zeros_is_torn_above_the_mark_and_damage_below() {
    let disk = MemDisk::new();
    let after = sample(&disk);
    let files = log_files(&disk);
    let last = files.last().expect("a segment");
    let bytes = disk.contents(last).expect("segment");
    let truth = Truth::of(&disk);
    let mut last_group = None;
    survey(&disk, |seen| last_group = last_group.or((seen.group == 5).then_some(seen.offset as usize)))
        .expect("formatted");
    let last_group = last_group.expect("five groups");
    let before = {
        let copy = disk.copy();
        older_sync_point(&copy, 5);
        let mut cut = bytes.clone();
        cut[last_group..].fill(0);
        copy.overwrite(last, cut);
        drop(open(copy.clone()));
        Truth::of(&copy)
    };
    let mut torn = 0;
    let mut damaged = 0;
    let mut whole = 0;
    for from in 4096..bytes.len() {
        let mut cut = bytes.clone();
        cut[from..].fill(0);
        let copy = disk.copy();
        copy.overwrite(last, cut.clone());
        let changed = cut != bytes;
        assert_eq!(check_honest(&copy, &truth).is_empty(), !changed, "from {from}");
        older_sync_point(&copy, 5);
        match open(copy.copy()).1 {
            recovered if recovered.damaged.is_empty() => {
                let (mut wal, recovered) = open(copy.clone());
                let wanted = if changed { &after[4] } else { &after[5] };
                assert_eq!(&said(&wal), wanted, "from {from}");
                match recovered.torn {
                    Some(_) => torn += 1,
                    None => whole += 1,
                }
                // The number of the removed group is used again, and the old group must not return.
                commit(&mut wal, &[accept(5, 6, 9, 9)]);
                let now = said(&wal);
                drop(wal);
                copy.crash(|_| Kept::Lost);
                assert_eq!(said(&open(copy).0), now);
            }
            _ => {
                // Nothing is left of the last group.
                check_honest(&copy, &before);
                damaged += 1;
            }
        }
    }
    assert!(torn > 100 && damaged > 100 && whole > 10, "{torn} {damaged} {whole}");
}

#[cfg_attr(feature = "full", test)]
fn a_flipped_byte_is_refused_or_named_or_changes_nothing() {
    let disk = MemDisk::new();
    let after = sample(&disk);
    let truth = Truth::of(&disk);
    let flip_each = &|flip: u8| {
        let mut refused = 0;
        let mut named = 0;
        for name in disk.list().expect("list") {
            let bytes = disk.contents(&name).expect("file");
            for at in places(&bytes) {
                let copy = disk.copy();
                let mut bad = bytes.clone();
                bad[at] ^= flip;
                copy.overwrite(&name, bad);
                match Wal::open(copy.copy(), expected()) {
                    Ok((_, recovered)) if !recovered.damaged.is_empty() => {
                        let faults = check_honest(&copy, &truth);
                        assert!(
                            faults.iter().any(|text| text.starts_with(&name)),
                            "{name} at {at}: {faults:?}"
                        );
                        named += 1;
                    }
                    Ok((wal, _)) => {
                        assert_eq!(said(&wal), after[5], "{name} at {at}");
                        assert!(bytes[at] == 0, "{name} at {at} went unnoticed");
                    }
                    Err(e) => {
                        let text = e.to_string();
                        assert!(text.starts_with(&name), "{name} at {at}: {text}");
                        refused += 1;
                    }
                }
            }
        }
        (refused, named)
    };
    // Both run at the same time, because they take the longest.
    let found = std::thread::scope(|scope| {
        let flips = [0x01, 0xff].map(|flip| scope.spawn(move || flip_each(flip)));
        flips.map(|flip| flip.join().expect("no byte went unnoticed"))
    });
    let refused = found[0].0 + found[1].0;
    let named = found[0].1 + found[1].1;
    // Refused are only identities that seem to come from another release.
    assert!(refused == 4 && named > 7_000, "{refused} {named}");
}

/// Damage may cost only the last group, and only while the sync point does not vouch for it.
/// However old the sync point is, the records of later groups prove that a group was on disk.
#[cfg_attr(feature = "full", test)]
fn a_flipped_byte_under_an_older_sync_point_costs_no_group_but_the_last() {
    let first_sync_point = {
        let disk = MemDisk::new();
        drop(format(disk.clone()));
        disk.contents("mark").expect("mark")
    };
    for oldest in [false, true] {
        let disk = MemDisk::new();
        let after = sample(&disk);
        if oldest {
            set_sync_points(&disk, first_sync_point.clone());
        } else {
            older_sync_point(&disk, 5);
        }
        let truth = {
            let whole = MemDisk::new();
            sample(&whole);
            Truth::of(&whole)
        };
        let mut torn = 0;
        let mut named = 0;
        for name in log_files(&disk) {
            let bytes = disk.contents(&name).expect("file");
            for at in 4096..bytes.len() {
                let copy = disk.copy();
                let mut bad = bytes.clone();
                bad[at] ^= 0x10;
                copy.overwrite(&name, bad);
                let (wal, recovered) = open(copy.copy());
                if !recovered.damaged.is_empty() {
                    check_honest(&copy, &truth);
                    named += 1;
                    continue;
                }
                let said = said(&wal);
                assert!(said == after[4] || said == after[5], "{name} at {at}");
                torn += usize::from(recovered.torn.is_some() && said == after[4]);
            }
        }
        assert!(torn >= 56 + 56 + 24 && named > 1500, "{torn} {named}");
    }
}

/// Whole records in the wrong place have valid checksums, so only the group, the segment and the
/// sync point reveal them.
#[test]
fn records_out_of_place_are_not_taken_for_the_log() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    commit(&mut wal, &[accept(1, 1, 1, 200)]);
    let before = said(&wal);
    let first = "wal-00000001.seg";
    let start = 4096;
    let end = 4096 + 256;
    drop(wal);

    // A second copy of the first group follows it.
    let copy = disk.copy();
    let mut bytes = copy.contents(first).expect("segment");
    bytes.copy_within(start..end, end);
    copy.overwrite(first, bytes);
    let (wal, recovered) = open(copy);
    assert!(recovered.torn.is_some_and(|text| text.contains("another group")));
    assert_eq!(said(&wal), before);

    // A second group that belongs to the next segment. It was never confirmed, so it is removed.
    let other = disk.copy();
    commit(&mut open(other.clone()).0, &[accept(2, 1, 2, 700)]);
    let moved = other.contents("wal-00000002.seg").expect("segment");
    let copy = disk.copy();
    let mut bytes = copy.contents(first).expect("segment");
    let room = bytes.len() - end;
    bytes[end..].copy_from_slice(&moved[start..start + room]);
    copy.overwrite(first, bytes);
    let (wal, recovered) = open(copy);
    assert!(recovered.torn.is_some_and(|text| text.contains("another segment")));
    assert_eq!(said(&wal), before);

    // A sync point for the right group, but from a log that continued differently.
    let copy = disk.copy();
    commit(&mut open(copy.clone()).0, &[accept(2, 1, 2, 80)]);
    set_sync_points(&copy, other.contents("mark").expect("mark"));
    let text = refusal(copy);
    assert!(text.starts_with("mark at offset 0") && text.contains("how group 2 ends"), "{text}");
}

/// After a restart, the server may rely on groups that it found above the sync point, so the sync
/// point must vouch for them from then on.
#[test]
fn recovery_brings_the_mark_up_to_the_log() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    commit(&mut wal, &[accept(1, 1, 1, 20)]);
    wal.append(&accept(2, 1, 2, 20));
    disk.fail_write(2);
    wal.commit().expect_err("the mark's write fails");
    drop(wal);
    disk.kill();
    assert_eq!(open(disk.clone()).0.last_slot(), Slot(2));
    disk.crash(|_| Kept::Lost);
    let mut bytes = disk.contents("wal-00000001.seg").expect("segment");
    bytes[4096 + 80..].fill(0);
    disk.overwrite("wal-00000001.seg", bytes);
    let (_, recovered) = open(disk);
    assert!(recovered.damaged[0].starts_with("wal-00000001.seg at offset 4176: damaged"), "{recovered:?}");
    assert!(recovered.loss.is_some_and(|loss| loss.hidden >= Slot(2)));
}

#[test]
fn a_read_notices_damage_that_came_later() {
    let disk = MemDisk::new();
    sample(&disk);
    let (wal, _) = open(disk.clone());
    let mut bytes = disk.contents("wal-00000001.seg").expect("segment");
    bytes[4096 + 56 + 56] ^= 1;
    disk.overwrite("wal-00000001.seg", bytes);
    let text = wal.read(Slot(1), LIMIT).expect_err("damaged").to_string();
    assert!(text.contains("wal-00000001.seg at offset 4152") && text.contains("slot 1"), "{text}");
}

/// Anything in a place that the log never writes comes from somewhere else.
#[test]
fn nothing_may_stand_where_nothing_is_written() {
    let disk = MemDisk::new();
    sample(&disk);
    let with_byte = |name: &str, at: usize| {
        let copy = disk.copy();
        let mut bytes = copy.contents(name).expect("file");
        if at == bytes.len() {
            bytes.push(0);
        }
        bytes[at] ^= 1;
        copy.overwrite(name, bytes);
        copy
    };
    let truth = Truth::of(&disk);
    for at in [66, 4095, 4096 + 66, 8191] {
        let copy = with_byte("mark", at);
        let named = check_honest(&copy, &truth);
        assert!(named[0].starts_with(&format!("mark at offset {at}: damaged")), "{named:?}");
        drop(open(copy.clone()));
        assert_eq!(open(copy).1.damaged, Vec::<String>::new(), "the first start mended it");
    }
    for (name, len) in [("mark", 8192), ("identity", 4096), (SPARE, 12288)] {
        let copy = with_byte(name, len);
        assert!(check_honest(&copy, &truth)[0].starts_with(name));
        drop(open(copy.clone()));
        assert_eq!(copy.contents(name).map(|bytes| bytes.len()), Some(len), "the first start mended it");
    }
    // The place after the record that closes a segment.
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    for slot in 1..=2 {
        commit(&mut wal, &[accept(slot, 1, 1, 504)]);
    }
    let truth = Truth::of(&disk);
    let end = 4096 + 56 + 504 + 56;
    let first = "wal-00000001.seg";
    for at in [end, end + 9] {
        let copy = disk.copy();
        let mut bytes = copy.contents(first).expect("segment");
        bytes[at] ^= 1;
        copy.overwrite(first, bytes);
        let named = check_honest(&copy, &truth);
        assert!(named[0].starts_with(&format!("{first} at offset {at}: ")), "{named:?}");
    }
}

/// A single wrong bit can be located with the checksum, so it costs at most the value of its
/// record.
#[cfg_attr(feature = "full", test)]
fn one_wrong_bit_of_a_header_or_a_mark_costs_nothing() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    let mut places: Vec<(String, usize)> = Vec::new();
    survey(&disk, |seen| {
        let name = format!("wal-{:08}.seg", seen.segment);
        places.extend((0..56).map(|i| (name.clone(), seen.offset as usize + i)));
    })
    .expect("formatted");
    for segment in log_files(&disk) {
        places.extend((0..4096).step_by(61).map(|at| (segment.clone(), at)));
    }
    places.extend((0..58).chain(4096..4096 + 58).map(|at| ("mark".to_string(), at)));
    places.extend((0..120).map(|at| ("identity".to_string(), at)));
    places.extend((0..120).chain(4096..4096 + 58).map(|at| (SPARE.to_string(), at)));
    for (name, at) in places {
        for bit in 0..8 {
            let copy = disk.copy();
            let mut bytes = copy.contents(&name).expect("file");
            bytes[at] ^= 1 << bit;
            copy.overwrite(&name, bytes);
            let recovered = open(copy.copy()).1;
            assert!(recovered.damaged[0].starts_with(&name), "{name} at {at}: {:?}", recovered.damaged);
            let hidden = recovered.loss.as_ref().map_or(Slot::ZERO, |loss| loss.hidden);
            let unknown = recovered.loss.iter().flat_map(|loss| loss.votes.values());
            let unknown = unknown.filter(|vote| matches!(vote, Vote::Lost(None))).count();
            assert_eq!((hidden, unknown), (Slot::ZERO, 0), "{name} at {at}: {:?}", recovered.loss);
            if bit == 3 {
                check_honest(&copy, &truth);
            }
        }
    }
}

/// A missing sync point may have been the newer of the two. The log must then contain the group for
/// which it may have vouched. Otherwise nobody could distinguish a torn tail from damage, or know
/// what was promised in it.
#[test]
fn a_lost_mark_must_be_made_up_for_by_the_log() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    let last = log_files(&disk).pop().expect("a segment");
    let bytes = disk.contents("mark").expect("mark");
    let (newer, older) = if bytes[16] > bytes[4096 + 16] { (0, 4096) } else { (4096, 0) };
    let without = |at: usize, unreadable: bool| {
        let copy = disk.copy();
        if unreadable {
            copy.make_unreadable("mark", at as u64);
            copy.make_unreadable(SPARE, 4096 + at as u64);
        } else {
            with_copy(&copy, "mark", |bytes| bytes[at + 1] ^= 0xff);
        }
        copy
    };
    for unreadable in [false, true] {
        let whole_log = without(newer, unreadable);
        let named = check_honest(&whole_log, &truth);
        assert!(named[0].starts_with(&format!("mark at offset {newer}: damaged")), "{named:?}");
        let text = refusal(without(older, unreadable));
        assert!(text.contains("one of the two records of the last sync is lost"), "{text}");
        // The end of the log is damaged, was never written, or cannot be read.
        for harm in 0..3 {
            let copy = without(newer, unreadable);
            let mut log = copy.contents(&last).expect("segment");
            let end = log.iter().rposition(|byte| *byte != 0).expect("records");
            match harm {
                0 => log[end - 60] ^= 0xff,
                1 => log[end - 300..].fill(0),
                _ => {}
            }
            copy.overwrite(&last, log);
            if harm == 2 {
                copy.make_unreadable(&last, end as u64);
            }
            for _ in 0..2 {
                let text = refusal(copy.clone());
                assert!(text.contains("one of the two records of the last sync is lost"), "{text}");
            }
        }
    }
}

/// An unreadable sector costs as much as any other damage, and everything around it remains.
#[test]
fn an_unreadable_sector_is_named_or_refused() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    let mut refused = 0;
    let mut named = 0;
    for name in disk.list().expect("list") {
        let len = disk.contents(&name).expect("file").len();
        for at in (0..len).step_by(512) {
            let copy = disk.copy();
            copy.make_unreadable(&name, at as u64);
            assert!(!survey(&copy, |_| {}).expect("formatted").faults.is_empty(), "{name} at {at}");
            match Wal::open(copy.copy(), expected()) {
                Ok((_, recovered)) => {
                    let text = format!("{name} at offset {at}: damaged: cannot read");
                    let header = format!("{name} at offset 0: damaged: cannot read");
                    let found = |text: &str| recovered.damaged.iter().any(|found| found.starts_with(text));
                    assert!(
                        found(&text) || at < 4096 && found(&header),
                        "{name} at {at}: {:?}",
                        recovered.damaged
                    );
                    check_honest(&copy, &truth);
                    named += 1;
                }
                Err(e) => {
                    assert!(e.to_string().starts_with(&name), "{name} at {at}: {e}");
                    assert_matches!(e, StorageError::Damaged { .. }, "{e}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused == 0 && named >= 70, "{refused} {named}");
}

/// A misdirected record replaces other data, and leaves its own place unchanged.
#[cfg_attr(feature = "full", test)]
fn a_misdirected_or_lost_write_is_noticed() {
    let disk = MemDisk::new();
    sample(&disk);
    let truth = Truth::of(&disk);
    let mut groups: BTreeMap<u64, (String, usize, usize)> = BTreeMap::new();
    survey(&disk, |seen| {
        let name = format!("wal-{:08}.seg", seen.segment);
        let at = seen.offset as usize;
        let end = at + 56 + seen.payload.len().next_multiple_of(8);
        let group = groups.entry(seen.group).or_insert((name.clone(), at, end));
        // Counts only the part of a group in its first segment, because each part is a separate
        // write.
        if group.0 == name {
            group.2 = end;
        }
    })
    .expect("formatted");
    let mut named = 0;
    let mut refused = 0;
    for (name, from, to) in groups.values() {
        let bytes = disk.contents(name).expect("segment");
        for target in (4096..bytes.len() - (to - from)).step_by(8).map(Some).chain([None]) {
            let mut bad = bytes.clone();
            bad[*from..*to].fill(0);
            if let Some(target) = target.filter(|target| target != from) {
                bad[target..target + to - from].copy_from_slice(&bytes[*from..*to]);
            } else if target.is_some() {
                continue;
            }
            let copy = disk.copy();
            copy.overwrite(name, bad);
            match Wal::open(copy.copy(), expected()) {
                // The last group is not where the sync point says.
                Err(StorageError::Damaged { .. }) => refused += 1,
                Err(e) => panic!("{e}"),
                Ok(_) => {
                    assert!(!check_honest(&copy, &truth).is_empty(), "{name}: {from} to {target:?}");
                    named += 1;
                }
            }
        }
    }
    assert!(named > 250 && refused < named / 4, "{named} {refused}");
}

/// The closing record of a segment was written over earlier records of the same group. The records
/// after it are lost, and the server had come further than the previous group.
#[test]
fn an_end_within_its_own_group_hides_the_votes_behind_it() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    commit(&mut wal, &[accept(1, 1, 1, 8)]);
    commit(&mut wal, &(2..=40).map(|slot| accept(slot, 1, slot as u8, 8)).collect::<Vec<_>>());
    commit(&mut wal, &[accept(41, 1, 41, 8)]);
    drop(wal);
    let truth = Truth::of(&disk);
    let mut places = Vec::new();
    survey(&disk, |seen| places.extend((seen.segment == 1).then_some(seen.offset as usize)))
        .expect("formatted");
    let bytes = disk.contents("wal-00000001.seg").expect("segment");
    let end = places.pop().expect("records");
    for target in places {
        let mut bad = bytes.clone();
        bad.copy_within(end..end + 56, target);
        let copy = disk.copy();
        copy.overwrite("wal-00000001.seg", bad);
        assert!(!check_honest(&copy, &truth).is_empty(), "{target}");
    }
}

/// A read checks everything: the record in the place of a value must belong to that slot and
/// segment, and must contain a value.
#[test]
fn a_read_takes_no_other_record_for_the_value() {
    let disk = MemDisk::new();
    let mut wal = format(disk.clone());
    // Each of the first three records takes 56 + 8 bytes, and `Decided` takes 56. Slot 1 appears
    // again in the second segment.
    commit(&mut wal, &[accept(1, 1, 1, 8), accept(2, 1, 2, 8), accept(3, 1, 3, 8), Record::Decided(Slot(2))]);
    commit(&mut wal, &[accept(4, 1, 4, 700), accept(5, 1, 5, 8), accept(1, 1, 6, 8)]);
    let one = "wal-00000001.seg";
    let two = "wal-00000002.seg";
    let bytes =
        |name: &str, at: usize, len: usize| disk.contents(name).expect("segment")[at..at + len].to_vec();
    let start = |slot: usize| 4096 + (slot - 1) * 64;
    let last = disk.contents(two).expect("segment").iter().rposition(|b| *b != 0).expect("not blank");
    let again = last + 1 - 64;
    assert_eq!(wal.read(Slot(1), 0).expect("read"), [(Slot(1), ballot(1), value(6, 8))]);
    for (what, slot, name, at, record) in [
        ("another slot's", 2, one, start(2), bytes(one, start(3), 64)),
        ("one without a value", 2, one, start(2), bytes(one, start(4), 56)),
        ("one of another segment", 1, two, again, bytes(one, start(1), 64)),
    ] {
        let good = disk.contents(name).expect("segment");
        let mut bad = good.clone();
        bad[at..at + record.len()].copy_from_slice(&record);
        disk.overwrite(name, bad);
        let text = wal.read(Slot(slot), 0).expect_err(what).to_string();
        assert!(
            text.contains("a different record instead of the value")
                && text.contains(&format!("slot {slot}")),
            "{text}"
        );
        disk.overwrite(name, good);
        assert_eq!(wal.read(Slot(slot), 0).expect("as before").len(), 1);
    }
}
