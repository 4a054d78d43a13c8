//! Backups of a bank that splits (G2, G10).

use super::disks::{TWO_ALONE, copy_of, disk_from, sources, votes};
use super::*;
use crate::bank::begin_restored;
use crate::bank::command::{Parent, SplitStep};
use crate::wal::MemDisk;

fn level() -> Value {
    value(|out| command::put_level(out, Rules { level: 6, locks: Locks::Shared }, ""))
}

fn step(step: SplitStep) -> Value {
    value(|out| {
        command::put_split(out, step);
        command::set_wall_time(out, 1_800_000_000_000_000_000);
    })
}

fn count(clusters: u16) -> Value {
    step(SplitStep::Count(clusters))
}

/// All shards record that D3 has joined. Then D1 pays an account of D2, and splits into D3.
fn split() -> [Vec<Value>; 3] {
    let cut = step(SplitStep::Cut { child: ShardId(3), token: 7 });
    let parent = vec![level(), count(3), open(), prepare(1), outcome(1, true), cut];
    let (_, trace) = log(1, &parent).at(Slot(6)).expect("known rules");
    let copy = value(|out| command::put_copy(out, 0, &trace.events.tail[0].bytes.0));
    let follow =
        Parent { shard: ShardId(1), first_bucket: 0, token: 7, position: 0, checksum: 0, restoration: 0 };
    [
        parent,
        vec![level(), count(3), prepare(1)],
        vec![level(), step(SplitStep::Follow(follow)), count(3), copy],
    ]
}

/// The number of slots of each log that remain in the copy.
fn kept(logs: &[&[Value]]) -> Vec<u64> {
    let logs: Vec<_> = (1..).zip(logs).map(|(shard, values)| log(shard, values)).collect();
    consistent(&TOPOLOGY, &logs).expect("whole logs").iter().map(|bank| bank.applied().0).collect()
}

fn disks(logs: &[&[Value]]) -> Vec<MemDisk> {
    let disk = |(server, values): (u16, &&[Value])| {
        disk_from(TWO_ALONE, server, None, &votes(values, values.len() as u64))
    };
    (1..).zip(logs).map(disk).collect()
}

#[test]
fn a_copy_has_both_sides_of_a_cut_or_neither() {
    let [parent, other, child] = split();
    assert_eq!(kept(&[&parent, &other, &child]), [6, 3, 4]);
    assert_eq!(kept(&[&parent, &other, &child[..3]]), [5, 3, 3], "the accounts would have no owner");
    assert_eq!(kept(&[&parent[..5], &other, &child]), [5, 3, 3], "they would have two");
    // D2 lacks its vote, so the parent loses the commit, and with it the cut.
    assert_eq!(kept(&[&parent, &other[..2], &child]), [4, 2, 3]);
}

#[test]
fn one_side_of_a_cut_in_a_snapshot_gives_no_copy() {
    let [parent, other, child] = split();
    let logs = [log(1, &parent[..5]), log(2, &other), compacted(&log(3, &child))];
    let refused = consistent(&TOPOLOGY, &logs).expect_err("two owners");
    assert!(refused.message.starts_with("D1 lacks the split by which D1 gave accounts to D3"), "{refused}");
}

#[test]
fn a_copy_has_the_steps_of_its_splits_in_order() {
    let [parent, other, child] = split();
    // D2 would expire its sessions without asking D3.
    assert_eq!(kept(&[&parent, &[level(), prepare(1)], &child]), [5, 2, 3]);
    // Only the newest cluster can get buckets, so D3 would never get any.
    let ahead = [other, vec![count(4)]].concat();
    assert_eq!(kept(&[&parent, &ahead, &child, &[]]), [6, 4, 4, 0]);
    assert_eq!(kept(&[&parent[..5], &ahead, &child[..3], &[]]), [5, 3, 3]);
}

#[test]
fn a_copy_has_exactly_the_clusters_that_any_state_counts() {
    let [parent, other, child] = split();
    let uncounted = disks(&[&parent[..1], &other[..1], &child[..2]]);
    assert_eq!(copy_of(&uncounted).banks.len(), 2);
    uncounted[2].remove("wal-00000001.seg").expect("a file");
    let copy = copy_of(&uncounted);
    assert_eq!((copy.banks.len(), copy.left_out, copy.faults), (2, vec![], vec![]));

    let counted = disks(&[&parent[..2], &other[..1], &child[..2]]);
    assert_eq!(copy_of(&counted).banks.len(), 3);
    let without_child = copy_of(&counted[..2]);
    assert_eq!((without_child.banks[2].applied(), without_child.left_out), (Slot::ZERO, vec![]), "G12");
    assert!(without_child.faults[0].starts_with("D3 cannot be read, but has no accounts yet"));
    let refused = read(&sources(&disks(&[&parent, &other]))).expect_err("G12: D3 has accounts");
    assert!(refused.message.starts_with("D3: this added cluster has joined the bank"), "{refused}");

    // The founders are from before the split.
    let left_out = copy_of(&disks(&[&parent[..1], &other[..1], &child])).left_out.concat();
    assert!(
        left_out.contains("D3: a copy lacks slot 4") && left_out.contains("D1 lacks the split"),
        "{left_out}"
    );
}

#[test]
fn a_running_child_gets_time_to_copy_its_cut() {
    let [parent, other, child] = split();
    let [early, late] = [3, 4].map(|slots| disks(&[&parent, &other, &child[..slots]]));
    assert!(copy_of(&early).left_out.concat().contains("let the servers finish it"));
    // Each disk is opened once for its identity, and twice for each pass.
    let opened = std::cell::Cell::new(0);
    let now = &|| if opened.replace(opened.get() + 1) < 3 * 7 { &early } else { &late };
    let sources =
        [0, 1, 2].map(|index: usize| DiskSource { name: "S".into(), open: move || now()[index].copy() });
    let options = ReadOptions { reread_interval: Duration::from_nanos(1), ..ReadOptions::default() };
    let copy = super::super::read(&sources, options).expect("a copy");
    assert!(copy.left_out.is_empty() && copy.banks[2].ledger().has_buckets(), "{:?}", copy.left_out);
}

#[test]
fn only_a_cluster_that_was_added_later_may_know_nothing_of_a_restore() {
    let [parent, other, child] = split();
    let with_child = |logs: &[AssembledLog]| {
        let mut banks = consistent(&TOPOLOGY, logs).expect("whole logs");
        begin_restored(&mut banks, 1_800_000_000).expect("numbers are left");
        let founders = BOTH.map(|shard| AssembledLog::of(shard, banks[shard.index()].clone(), Slot::ZERO));
        check_origins(founders.iter().chain([&log(3, &child)]))
    };
    assert_eq!(with_child(&[log(1, &[]), log(2, &[])]), Ok(()));
    assert!(with_child(&[log(1, &parent), log(2, &other), log(3, &child)]).is_err());
}
