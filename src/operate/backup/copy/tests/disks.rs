//! Disks that are damaged, stale, or in conflict with each other.

use super::*;
use crate::bank::begin_restored;
use crate::base::config::limits;
use crate::base::types::{Ballot, NodeId, Origin, Record};
use crate::shard::drive::VerifiedImage;
use crate::wal::{MemDisk, Wal, survey};

pub(super) const ONE_CLUSTER: Topology = Topology { clusters: 1, accounts: 4, ..TOPOLOGY };
const SEGMENT: &str = "wal-00000001.seg";

fn accept(slot: u64, round: u64, value: Value) -> Record {
    Record::Accept { slot: Slot(slot), ballot: Ballot { round, server: 1 }, value }
}

/// Votes of the first ballot for these values, of which the first `decided` are known as decided.
pub(super) fn votes(values: &[Value], decided: u64) -> Vec<Record> {
    let vote = |(slot, value): (u64, &Value)| {
        [accept(slot, 1, value.clone())]
            .into_iter()
            .chain((slot <= decided).then_some(Record::Decided(Slot(slot))))
    };
    (1..).zip(values).flat_map(vote).collect()
}

/// Six different values.
pub(super) fn six() -> Vec<Value> {
    [open()].into_iter().chain((2..=6).map(|number| mark(1, number))).collect()
}

/// The disk of a server, which begins with a snapshot of `start` if there is one.
pub(super) fn disk_from(
    topology: Topology,
    server: u16,
    start: Option<&Bank>,
    records: &[Record],
) -> MemDisk {
    let server = NodeId(server);
    let identity = DirectoryIdentity {
        cluster_id: 7,
        topology,
        server,
        shard: topology.roster().shard_of(server),
        incarnation: server.0.into(),
        origin: Origin::Founder,
    };
    disk_with(identity, start, records)
}

pub(super) fn disk_with(identity: DirectoryIdentity, start: Option<&Bank>, records: &[Record]) -> MemDisk {
    let disk = MemDisk::new();
    let mut wal = Wal::format(disk.clone(), identity, 1 << 16).expect("format");
    if let Some(bank) = start {
        let image = VerifiedImage::new(bank.image(limits::PIECE_BYTES), &identity.topology, identity.shard);
        wal.begin_snapshot(Box::new(image), true).expect("a snapshot");
        while wal.has_work() {
            wal.prepare_ahead().expect("a snapshot");
        }
    }
    for record in records {
        wal.append(record);
        wal.commit().expect("commit");
    }
    disk
}

pub(super) fn cluster(logs: [&[Record]; 3]) -> Vec<MemDisk> {
    (1..).zip(logs).map(|(server, records)| disk_from(ONE_CLUSTER, server, None, records)).collect()
}

/// The first byte of a record's header, and of its value.
const HEADER: usize = 0;
pub(super) const VALUE: usize = 56;

/// Overwrites four bytes of the vote for a slot.
pub(super) fn damage(disk: &MemDisk, slot: u64, part: usize) {
    let mut at = 0;
    let find = |seen: crate::wal::SurveyedRecord<'_>| {
        if seen.kind == "accept" && seen.slot == Slot(slot) {
            at = seen.offset as usize + part;
        }
    };
    survey(disk, find).expect("a log");
    let mut bytes = disk.contents(SEGMENT).expect("a segment");
    for byte in &mut bytes[at..at + 4] {
        *byte ^= 0x5a;
    }
    disk.overwrite(SEGMENT, bytes);
}

pub(super) fn sources(disks: &[MemDisk]) -> Vec<DiskSource<impl Fn() -> MemDisk>> {
    (1..).zip(disks).map(|(n, disk)| DiskSource { name: format!("S{n}"), open: || disk.copy() }).collect()
}

pub(super) fn copy_of(disks: &[MemDisk]) -> BackupStates {
    read(&sources(disks)).expect("a copy")
}

pub(super) fn state_after(values: &[Value]) -> Bank {
    let log = log_of(ONE_CLUSTER, 1, values);
    log.at(log.last()).expect("known rules").0
}

#[track_caller]
pub(super) fn assert_whole(copy: &BackupStates, values: &[Value]) {
    assert_eq!(copy.left_out, Vec::<String>::new());
    let expected = state_after(values);
    assert_eq!((copy.banks[0].applied(), copy.banks[0].digest()), (expected.applied(), expected.digest()));
}

/// No disk records what is decided, but values with a majority of votes must be in the copy: for
/// each slot the vote of the highest ballot. An older vote for a decided slot is ignored.
#[test]
fn votes_of_a_majority_are_taken_in_by_the_rule_of_phase_1() {
    let two = [open(), mark(1, 5)];
    assert_whole(&copy_of(&cluster([&votes(&two, 0), &votes(&two, 0), &[]])), &two);
    let older = [accept(1, 1, open()), accept(2, 1, mark(1, 4)), accept(3, 2, mark(1, 7))];
    let newer =
        [accept(1, 1, open()), accept(2, 2, mark(1, 5)), Record::Decided(Slot(2)), accept(3, 3, mark(1, 8))];
    assert_whole(&copy_of(&cluster([&older, &newer, &[]])), &[open(), mark(1, 5), mark(1, 8)]);
}

/// Each disk loses another record, whose slot is known as decided or is not.
#[test]
fn the_disks_together_have_what_each_has_lost() {
    for part in [HEADER, VALUE] {
        for decided in [6, 5, 3] {
            let log = votes(&six(), decided);
            let disks = cluster([&log, &log, &log]);
            for (disk, slot) in disks.iter().zip([2, 3, 4]) {
                damage(disk, slot, part);
            }
            let copy = copy_of(&disks);
            assert_whole(&copy, &six());
            assert_eq!(copy.faults.len(), 3, "{:?}", copy.faults);
        }
    }
}

/// Only S1 knows that slot 3 is decided, and has lost its value. The votes of the others show it.
#[test]
fn a_lost_decision_is_found_among_the_votes() {
    let behind = votes(&six()[..4], 1);
    let disks = cluster([&votes(&six(), 6), &behind, &behind]);
    damage(&disks[0], 3, VALUE);
    assert_whole(&copy_of(&disks), &six());
}

#[test]
fn slots_that_no_disk_has_are_named() {
    let log = votes(&six(), 6);
    let disks = cluster([&log, &log, &log]);
    for disk in &disks {
        for slot in [5, 3] {
            damage(disk, slot, VALUE);
        }
    }
    let copy = copy_of(&disks);
    let named =
        "D1: a copy lacks slots 3 to 6, because no disk has the decided value of slot 3, slot 5 intact";
    assert_eq!((copy.banks[0].applied(), copy.left_out), (Slot(2), vec![named.to_string()]));
}

/// S1 and S3 may have decided slot 6. With S1's vote lost, S2 alone cannot rule that out.
#[test]
fn a_lost_vote_is_not_taken_for_no_vote() {
    for part in [HEADER, VALUE] {
        let all = votes(&six(), 5);
        let short = votes(&six()[..5], 5);
        let disks = cluster([&all, &short, &all]);
        damage(&disks[0], 6, part);
        let copy = copy_of(&disks[..2]);
        assert!(copy.left_out.concat().starts_with("D1: a copy may lack slot 6 and"), "{:?}", copy.left_out);
        assert_whole(&copy_of(&disks), &six());
    }
}

#[track_caller]
fn assert_contradiction(disks: &[MemDisk], what: &str) {
    let refused = read(&sources(disks)).expect_err("no log");
    assert!(refused.message.contains("contradict each other") && refused.message.contains(what), "{refused}");
    assert_eq!(contradictions(&sources(disks)), [refused]);
}

/// S2 was restored from an older copy, and decided slots with S3 that S1 had decided before.
#[test]
fn disks_with_different_pasts_give_no_copy() {
    let other = [open(), mark(1, 2), mark(1, 9)];
    let first = votes(&six(), 6);
    let second = votes(&other, 3);
    assert_contradiction(&cluster([&first, &second, &second]), "different decided values for slot 3");
    assert_contradiction(&cluster([&votes(&six(), 2), &votes(&other, 2), &[]]), "slot 3 in ballot");
    let mut disks = cluster([&first, &first, &[]]);
    disks[2] = disk_from(ONE_CLUSTER, 3, Some(&state_after(&other)), &[]);
    assert_contradiction(&disks, "their states differ at slot 3");
    // A disk that only lags behind contradicts nobody.
    disks[1] = disk_from(ONE_CLUSTER, 2, None, &votes(&six()[..2], 1));
    disks[2] = disk_from(ONE_CLUSTER, 3, Some(&state_after(&six()[..3])), &[]);
    assert_whole(&copy_of(&disks), &six());
}

/// The restored disk may be ahead of the others, so that no slot can be compared.
#[test]
fn a_restored_disk_does_not_mix_with_those_of_the_copied_bank() {
    for slots in [2, 6] {
        let mut restored = [state_after(&six()[..slots])];
        begin_restored(&mut restored, 1_800_000_000).expect("numbers are left");
        let log = votes(&six()[..4], 4);
        let mut disks = cluster([&log, &log, &[]]);
        disks[2] = disk_from(ONE_CLUSTER, 3, Some(&restored[0]), &[]);
        assert_contradiction(&disks, "the same `bank restore`");
    }
}

pub(super) const TWO_ALONE: Topology = Topology { servers_per_cluster: 1, ..TOPOLOGY };

#[test]
fn a_restored_shard_does_not_mix_with_those_of_the_copied_bank() {
    let mut restored = BOTH.map(|shard| Bank::new(TWO_ALONE, shard));
    begin_restored(&mut restored, 1_800_000_000).expect("numbers are left");
    let disk = |server: u16| disk_from(TWO_ALONE, server, Some(&restored[usize::from(server) - 1]), &[]);
    assert_eq!(copy_of(&[disk(1), disk(2)]).left_out, Vec::<String>::new());
    let refused = read(&sources(&[disk_from(TWO_ALONE, 1, None, &[]), disk(2)])).expect_err("two banks");
    assert!(refused.message.starts_with("the directories of D2 stem from a `bank restore`"), "{refused}");
}

/// D2 has committed a transfer for which D1 has no vote. If D1 has it in the next pass, it was only
/// read too early. Otherwise its disk is stale.
#[test]
fn a_truncation_that_stays_is_a_loss() {
    let disk =
        |server, values: &[Value]| disk_from(TWO_ALONE, server, None, &votes(values, values.len() as u64));
    let early = disk(1, &[open()]);
    let late = disk(1, &[open(), prepare(1)]);
    let paid = disk(2, &[prepare(1), outcome(1, true)]);
    let copy = copy_of(&[early.copy(), paid.copy()]);
    assert!(copy.left_out.concat().starts_with("D2: a copy lacks slot 2, because"), "{:?}", copy.left_out);

    // A disk is opened for its identity, for its snapshots, and then for its log.
    let opened = std::cell::Cell::new(0);
    let running = || if opened.replace(opened.get() + 1) < 3 { early.copy() } else { late.copy() };
    let standing = || paid.copy();
    let opens: [&dyn Fn() -> MemDisk; 2] = [&running, &standing];
    let copy = read(&opens.map(|open| DiskSource { name: "S".into(), open })).expect("a copy");
    assert_eq!((copy.banks[1].applied(), copy.left_out, opened.get()), (Slot(2), vec![], 5));
}
