//! The data that a backup fetches from servers, and the cases in which it continues from the
//! previous backup (J6).

use std::cell::{Cell, RefCell};

use super::disks::{
    ONE_CLUSTER, TWO_ALONE, VALUE, assert_whole, cluster, copy_of, damage, disk_from, six, sources,
    state_after, votes,
};
use super::*;
use crate::transport::admin::backup_log::{LogAnswer, LogRequest, OpenLog};
use crate::wal::MemDisk;

/// Reads the disks as those of servers. Also returns how many values and pieces they have sent.
fn fetch(disks: &[MemDisk], previous: Option<&BackupStates>) -> Result<(BackupStates, usize), CommandError> {
    let dir = tempfile::tempdir().expect("a directory");
    let sent = Rc::new(Cell::new(0));
    let mut options = ReadOptions { scratch: Some(dir.path().into()), ..ReadOptions::default() };
    for disk in disks {
        let (identity, _) = read_identity(disk).expect("an identity");
        let log = RefCell::new(OpenLog::open(disk.copy(), identity).expect("a log"));
        let sent = sent.clone();
        let ask = move |requests: &[LogRequest]| {
            log.borrow_mut().answer(requests[0]).inspect(|answer| match answer {
                LogAnswer::Values(Ok(values)) => sent.update(|sum| sum + values.len()),
                LogAnswer::Piece(_) => sent.update(|sum| sum + 1),
                _ => {}
            })
        };
        options.servers.insert(identity.server, Rc::new(ask));
    }
    if let Some(BackupStates { banks, lineages, decided, .. }) = previous {
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            let mut base = Base::new(bank.clone());
            base.lineage = lineages[shard.index()];
            base.decided = decided[shard.index()];
            options.previous.insert(shard, base.into());
        }
    }
    Ok((super::super::read(&sources(disks), options)?, sent.get()))
}

/// Three equal disks.
fn all_with(values: &[Value], decided: u64) -> Vec<MemDisk> {
    cluster([&votes(values, decided)[..]; 3])
}

/// A disk with six decided slots, of which some are in a snapshot.
fn with_snapshot(server: u16, slots: usize) -> MemDisk {
    disk_from(ONE_CLUSTER, server, Some(&state_after(&six()[..slots])), &votes(&six(), 6)[2 * slots..])
}

/// Returns the traffic of a backup, after comparing it with one that reads everything.
#[track_caller]
fn traffic(disks: &[MemDisk], previous: Option<&BackupStates>) -> usize {
    let (copy, sent) = fetch(disks, previous).expect("a copy");
    let whole = copy_of(disks);
    assert_eq!(copy.banks, whole.banks);
    assert_eq!((copy.decided, copy.left_out, copy.faults), (whole.decided, whole.left_out, whole.faults));
    sent
}

#[test]
fn each_decided_slot_is_fetched_once() {
    assert_eq!(traffic(&cluster([&votes(&six(), 4), &votes(&six(), 6), &votes(&six(), 5)]), None), 6);
    let disks = [1, 2, 3].map(|server| with_snapshot(server, 2));
    assert_eq!(traffic(&disks, None), 1 + 4);
    // Damage causes a second pass.
    damage(&disks[0], 4, VALUE);
    assert_eq!(traffic(&disks, None), 1 + 4);
}

#[test]
fn pieces_values_and_hashes_are_requested_ahead() {
    let topology = Topology { accounts: 70_000, ..ONE_CLUSTER };
    let mut start = Bank::new(topology, ShardId(1));
    start.apply(Slot(1), &Value::noop(), &mut Default::default());
    let log = votes(&vec![Value::noop(); 3000], 3000);
    let disks = [1, 2].map(|server| disk_from(topology, server, Some(&start), &log[2..]));
    let foreseen = Rc::new(Cell::new(0));
    let mut options = ReadOptions::default();
    for disk in &disks {
        let (identity, _) = read_identity(disk).expect("an identity");
        let log = RefCell::new(OpenLog::open(disk.copy(), identity).expect("a log"));
        let foreseen = foreseen.clone();
        let next = Cell::new(None);
        let ask = move |requests: &[LogRequest]| {
            if let Some(announced) = next.replace(requests.get(1).copied()) {
                assert_eq!(announced, requests[0]);
                foreseen.update(|count| count + 1);
            }
            log.borrow_mut().answer(requests[0])
        };
        options.servers.insert(identity.server, Rc::new(ask));
    }
    super::super::read(&sources(&disks), options).expect("a copy");
    // There are three of each kind. The first range of values shows how long the others can be.
    assert_eq!(foreseen.get(), 2 + 1 + 2, "Q7");
}

#[test]
fn the_next_backup_fetches_only_new_slots() {
    let first = copy_of(&all_with(&six()[..3], 2));
    assert_eq!(traffic(&all_with(&six()[..3], 2), Some(&first)), 0);
    let (second, sent) = fetch(&all_with(&six()[..5], 5), Some(&first)).expect("a copy");
    assert_eq!(sent, 2);
    let mut disks = all_with(&six(), 6);
    assert_eq!(traffic(&disks, Some(&second)), 1);
    for (server, slots) in [(1, 3), (2, 3), (3, 2)] {
        disks[usize::from(server) - 1] = with_snapshot(server, 4);
        assert_eq!(traffic(&disks, Some(&first)), 1 + slots);
    }
}

#[test]
fn a_vote_in_the_previous_backup_may_be_overruled() {
    let overruled = [open(), mark(1, 2), mark(1, 9)];
    let first = copy_of(&all_with(&overruled, 2));
    assert_whole(&fetch(&all_with(&six(), 6), Some(&first)).expect("a copy").0, &six());
    // S2 still has the vote, and S3 has the decided value in a snapshot.
    let mut disks = all_with(&overruled, 2);
    disks[2] = disk_from(ONE_CLUSTER, 3, Some(&state_after(&six()[..3])), &[]);
    assert_whole(&fetch(&disks[1..], Some(&first)).expect("a copy").0, &six()[..3]);
}

#[test]
fn the_previous_backup_hides_no_contradiction_between_disks() {
    let first = copy_of(&all_with(&six()[..5], 5));
    let disks = cluster([&votes(&six(), 6), &votes(&six(), 6), &votes(&[open(), mark(1, 9)], 2)]);
    let refused = fetch(&disks, Some(&first)).expect_err("two histories");
    assert!(refused.message.contains("different decided values for slot 2"), "{refused}");
}

#[test]
fn the_previous_backup_hides_no_shard_from_the_past() {
    let disk =
        |server, values: &[Value]| disk_from(TWO_ALONE, server, None, &votes(values, values.len() as u64));
    let paid = disk(1, &[open(), prepare(1), outcome(1, true)]);
    let first = copy_of(&[paid.copy(), disk(2, &[prepare(1)])]);
    let (copy, _) = fetch(&[paid, disk(2, &[Value::noop()])], Some(&first)).expect("a part");
    assert!(copy.left_out.concat().starts_with("D1: a copy lacks slot 3"), "{:?}", copy.left_out);
}
