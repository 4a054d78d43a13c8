//! Tests witnesses that exchange testimonies directly.

use super::*;

const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const PAIR: Topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };

fn disk(incarnation: u128, synced: u64) -> DiskMilestone {
    DiskMilestone { incarnation: Incarnation(incarnation), is_founder: true, synced }
}

fn founded(digest: u64) -> Memory {
    Memory::default().with_founding(digest)
}

fn start(me: NodeId, process: u64, disk: DiskMilestone, memory: Memory) -> Witness {
    Witness::new(
        me,
        PAIR,
        &PAIR.roster(),
        &Timeouts::default(),
        WitnessStart { memory, disk, process, reach: 1 },
    )
}

/// Returns the testimony that a witness sends next to the only other witness.
fn say(witness: &mut Witness, led: Option<u64>) -> Testimony {
    say_with(witness, led, &PAIR.placement().founding_map())
}

/// Like [`say`], for a server whose state has the bucket map `map`.
fn say_with(witness: &mut Witness, led: Option<u64>, map: &BucketMap) -> Testimony {
    let mut out = Vec::new();
    witness.testify(witness.next_deadline(), RollbackCondition::Sound, led.map(Slot), map, &mut out);
    out.pop().expect("a testimony is due").1
}

fn sync(witness: &mut Witness, synced: u64) {
    witness.store_if_due(synced, |_| Ok::<_, ()>(true)).expect("a sound disk");
}

/// Lets both witnesses send requests, answers and testimonies. Returns whether the disk of `one`
/// turns out to be stale.
fn meet(one: &mut Witness, other: &mut Witness) -> bool {
    let mut is_behind = false;
    for _ in 0..2 {
        assert!(!other.on_testimony(Time(0), &say(one, None)));
        is_behind |= one.on_testimony(Time(0), &say(other, None));
    }
    is_behind
}

/// Returns the witness of S2, which has seen the first disk of S1 synced up to byte 500.
fn witness_of_500() -> Witness {
    let mut witness = start(S2, 20, disk(2, 0), Memory::default());
    assert!(!meet(&mut start(S1, 10, disk(1, 500), Memory::default()), &mut witness));
    witness
}

#[test]
fn only_a_disk_behind_its_milestone_is_stale() {
    let replacement = DiskMilestone { is_founder: false, ..disk(9, 0) };
    let cases = [(disk(1, 499), true), (disk(1, 500), false), (disk(9, 900), true), (replacement, false)];
    for (disk, is_behind) in cases {
        let mut restarted = start(S1, 11, disk, Memory::default());
        assert_eq!(meet(&mut restarted, &mut witness_of_500()), is_behind, "{disk:?}");
        assert_eq!(restarted.disk().incarnation != disk.incarnation, is_behind);
    }
}

#[test]
fn a_witness_that_was_away_exposes_a_disk_that_has_grown_since() {
    let mut old = start(S1, 11, disk(1, 100), Memory::default());
    while old.requires_suspension() {
        say(&mut old, None);
    }
    sync(&mut old, 9_000);
    assert!(meet(&mut old, &mut witness_of_500()));
}

/// The witness must ignore the milestone in a request, or it would answer with the progress of the
/// very process that asks.
#[test]
fn a_disk_that_has_grown_since_its_start_is_sound() {
    let mut sound = start(S1, 11, disk(1, 500), Memory::default());
    let mut witness = witness_of_500();
    sync(&mut sound, 9_000);
    assert!(!meet(&mut sound, &mut witness));
    assert_eq!(witness.memory.disks_of(S1), [disk(1, 9_000)]);
    assert!(!meet(&mut sound, &mut witness));
}

#[test]
fn an_answer_to_an_earlier_process_is_ignored() {
    let mut witness = start(S2, 20, disk(2, 0), Memory::default());
    witness.on_testimony(Time(0), &say(&mut start(S1, 10, disk(1, 0), Memory::default()), None));
    let mut restarted = start(S1, 11, disk(1, 0), Memory::default());
    restarted.on_testimony(Time(0), &say(&mut witness, None));
    assert!(restarted.requires_suspension());
}

#[test]
fn a_new_incarnation_is_used_once_it_is_stored() {
    let mut old = start(S1, 11, disk(1, 100), Memory::default());
    assert!(meet(&mut old, &mut witness_of_500()));
    old.store_if_due(100, |_| Ok::<_, ()>(false)).expect("the disk is merely full");
    assert!(old.requires_suspension());
    say(&mut old, None);
    sync(&mut old, 100);
    assert!(!old.requires_suspension());
    let mut restarted = start(S1, 12, old.disk(), old.stored().clone());
    assert!(restarted.reincarnation().is_some());
    assert!(!meet(&mut restarted, &mut witness_of_500()));
    assert!(restarted.requires_suspension(), "W4: what it found may exist in the page cache only");
}

#[test]
fn a_log_of_another_founding_stays_out_and_spoils_no_milestone() {
    let mut witness = start(S2, 20, disk(2, 0), Memory::default());
    let mut first = start(S1, 10, disk(1, 0), founded(77));
    meet(&mut first, &mut witness);
    witness.on_testimony(Time(0), &say(&mut first, Some(5)));
    let milestone = ShardMilestone { founding: Some(Founding(77)), decided: Slot(5) };

    for (founding, is_foreign) in [(Some(78), true), (Some(77), false), (None, false)] {
        let memory = founding.map(founded).unwrap_or_default();
        let mut later = start(S1, 11, disk(1, 0), memory);
        meet(&mut later, &mut witness);
        assert_eq!(
            (later.is_foreign(), later.requires_suspension()),
            (is_foreign, is_foreign),
            "{founding:?}"
        );
        witness.on_testimony(Time(0), &say(&mut later, Some(if is_foreign { 99 } else { 5 })));
        assert_eq!(witness.memory.shard(ShardId(1)), milestone);
    }
}

/// S1 starts on an empty disk, before it has ever run in the restored bank.
#[test]
fn a_restored_witness_knows_the_shards_that_have_decided_something() {
    for decided in [0, 5] {
        let memory = founded(78).with_restored(ShardId(1), Slot(decided), 77);
        let mut empty = start(S1, 10, disk(1, 0), Memory::default());
        meet(&mut empty, &mut start(S2, 20, disk(2, 0), memory));
        let founding = (decided > 0).then_some(Founding(77));
        assert_eq!(empty.milestone(), ShardMilestone { founding, decided: Slot(decided) }, "W4");
    }
}

/// The bank was restored under its old cluster id, and S2 starts once on its old volume.
#[test]
fn one_stale_witness_stops_no_correct_server() {
    let topology = Topology { clusters: 4, accounts: 4, ..PAIR };
    let start = WitnessStart { memory: founded(78), disk: disk(1, 0), process: 10, reach: 2 };
    let mut sound = Witness::new(S1, topology, &topology.roster(), &Timeouts::default(), start);
    let says = |from, founding: Option<u64>, decided| {
        let your_shard = ShardMilestone { founding: founding.map(Founding), decided: Slot(decided) };
        Testimony { from, answers: Some(10), your_shard, ..say(&mut witness_of_500(), None) }
    };
    let agrees = |from| Testimony { your_disks: Vec::new(), ..says(from, Some(78), 5) };
    assert!(!sound.on_testimony(Time(0), &says(S2, Some(77), 900)));
    assert!(sound.is_foreign(), "W4: nobody else has spoken yet");
    sound.on_testimony(Time(0), &agrees(NodeId(3)));
    sound.on_testimony(Time(0), &agrees(NodeId(4)));
    assert!(!sound.requires_suspension());
    sound.on_testimony(Time(0), &says(S2, None, 900));
    assert_eq!(sound.milestone(), agrees(S2).your_shard);
}

#[test]
fn servers_watch_each_other_mutually() {
    let topology = Topology { clusters: 12, servers_per_cluster: 3, accounts: 12, initial_balance: 1 };
    for server in topology.roster().servers() {
        assert_eq!(witnesses(&topology, &topology.roster(), server, 0).count(), 2);
        assert_eq!(witnesses(&topology, &topology.roster(), server, 4).count(), 9 * 3 - 1);
        for other in witnesses(&topology, &topology.roster(), server, 4) {
            assert!(witnesses(&topology, &topology.roster(), other, 4).any(|watched| watched == server));
        }
    }
}

#[test]
fn an_added_cluster_is_remembered_once_it_has_joined() {
    let founded = Topology { clusters: 1, ..PAIR };
    let start = |me, process, disk| {
        let start = WitnessStart { memory: Memory::default(), disk, process, reach: 1 };
        Witness::new(me, founded, &PAIR.roster(), &Timeouts::default(), start)
    };
    for counted in [1, 2] {
        let mut parent = start(S1, 10, disk(1, 0));
        parent.set_joined_clusters(counted);
        assert!(!meet(&mut start(S2, 20, disk(2, 500)), &mut parent));
        assert_eq!(meet(&mut start(S2, 21, disk(2, 100)), &mut parent), counted == 2);
    }
    // A parent from before its child joined still receives the child's testimony.
    let mut child = start(S2, 20, disk(2, 0));
    assert!(!meet(&mut start(S1, 10, disk(1, 500)), &mut child));
    assert!(meet(&mut start(S1, 11, disk(1, 100)), &mut child));
}

#[test]
fn a_cluster_that_has_not_joined_cannot_stop_a_restored_bank() {
    let mut old = start(S1, 10, disk(1, 500), Memory::default());
    let mut left_over = start(S2, 20, disk(2, 0), Memory::default());
    old.record_founding(1);
    meet(&mut old, &mut left_over);
    left_over.on_testimony(Time(0), &say(&mut old, Some(9)));
    for counted in [1, 2] {
        let mut restored = start(S1, 11, disk(3, 0), Memory::default());
        restored.record_founding(2);
        restored.set_joined_clusters(counted);
        meet(&mut restored, &mut left_over);
        assert_eq!(restored.is_foreign(), counted == 2);
    }
}

#[test]
fn a_child_is_suspended_while_its_founders_run_another_bank() {
    let begun = WitnessStart { memory: Memory::default(), disk: disk(2, 0), process: 20, reach: 1 };
    let mut child =
        Witness::new(S2, Topology { clusters: 1, ..PAIR }, &PAIR.roster(), &Timeouts::default(), begun);
    child.record_founding(7);
    for founding in [1, 2, 1] {
        let mut parent = start(S1, 10, disk(1, 500), Memory::default());
        parent.record_founding(founding);
        meet(&mut parent, &mut child);
        child.on_testimony(Time(0), &say(&mut parent, Some(9)));
        assert_eq!(child.is_foreign(), founding == 2);
        child.on_testimony(Time(0), &say(&mut parent, None));
        assert_eq!(child.is_foreign(), founding == 2, "the loss of a leader changes nothing");
    }
}

/// Returns S1 of the only founding shard and S2 of an added cluster, after both have answered, and
/// the bucket maps before and after the cut.
fn parent_and_child() -> (Witness, Witness, [BucketMap; 2]) {
    let one = Topology { clusters: 1, ..PAIR };
    let [mut parent, mut child] = [S1, S2].map(|me| {
        let start =
            WitnessStart { memory: founded(me.0.into()), disk: disk(me.0.into(), 500), process: 7, reach: 1 };
        Witness::new(me, one, &PAIR.roster(), &Timeouts::default(), start)
    });
    parent.set_joined_clusters(2);
    let before = one.placement().founding_map();
    for _ in 0..2 {
        parent.on_testimony(Time(0), &say_with(&mut child, None, &before));
        child.on_testimony(Time(0), &say_with(&mut parent, None, &before));
    }
    let mut after = before.clone();
    let buckets = before.buckets(ShardId(1)).upper_half();
    after.learn(&[crate::base::config::Cut { nanos: 1, parent: ShardId(1), child: ShardId(2), buckets }]);
    (parent, child, [before, after])
}

#[test]
fn an_added_cluster_is_remembered_only_once_it_has_buckets() {
    let (mut parent, mut child, [before, after]) = parent_and_child();
    parent.on_testimony(Time(0), &say_with(&mut child, Some(9), &before));
    assert_eq!(parent.memory.disks_of(S2), [], "G12");
    assert_eq!(parent.memory.shard(ShardId(2)), ShardMilestone::default(), "G12");
    parent.on_testimony(Time(0), &say_with(&mut child, Some(9), &after));
    assert_eq!(parent.memory.disks_of(S2), [disk(2, 500)]);
    assert_eq!(parent.memory.shard(ShardId(2)).decided, Slot(9));
}

#[test]
fn a_cut_shows_that_its_child_was_founded() {
    let (mut parent, mut child, [before, after]) = parent_and_child();
    for (map, decided) in [(before, 0), (after, 1)] {
        child.on_testimony(Time(0), &say_with(&mut parent, None, &map));
        assert_eq!(child.milestone().decided, Slot(decided), "G12");
    }
}
