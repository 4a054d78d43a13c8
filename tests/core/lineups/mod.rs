//! Schedules around a change of a cluster's servers that are too long for the model checker, or
//! that need damaged disks, full ones or snapshots (M1 to M4).

mod cluster;

use std::time::Duration;

use shardpaxosbank::config::{Amendment, Limits, Stage};
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::paxos::message::{Fetch, Message};
use shardpaxosbank::internal::shard::{Input, PeerMessage};
use shardpaxosbank::types::{NodeId, Slot};

use cluster::{A_WHILE, Cluster, lose_nothing};

const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const S3: NodeId = NodeId(3);
const S4: NodeId = NodeId(4);
const S5: NodeId = NodeId(5);
const S6: NodeId = NodeId(6);

/// Each joining server replays the earlier changes, and each leader that leaves names a successor.
#[test]
fn a_cluster_grows_and_shrinks_without_waiting_for_a_timeout() {
    let changes: [(&[NodeId], &[NodeId], &[NodeId]); 5] = [
        (&[S2, S3], &[], &[S1, S2, S3]),
        (&[S4, S5], &[], &[S1, S2, S3, S4, S5]),
        (&[S6], &[S1], &[S2, S3, S4, S5, S6]),
        (&[], &[S5, S6], &[S2, S3, S4]),
        (&[], &[S3, S4], &[S2]),
    ];
    let mut cluster = Cluster::new(1);
    for (epoch, (joining, leaving, members)) in (1..).zip(changes) {
        cluster.announce(joining, leaving);
        cluster.is_lost = lose_nothing;
        cluster.until(|cluster| cluster.lineup(S2).epoch == epoch);
        let switched_at = cluster.now;

        cluster.until(|cluster| cluster.leader().is_some_and(|leader| cluster.lineup(leader).epoch == epoch));
        assert!(cluster.now.since(switched_at) < Duration::from_millis(10), "epoch {epoch}");

        cluster.settle_on(members);
        for server in leaving {
            cluster.stop(*server);
        }
    }
    assert_eq!(cluster.elected.len(), 1 + changes.len(), "{:?}", cluster.elected);
}

#[test]
fn joining_servers_neither_decide_nor_elect() {
    let mut cluster = Cluster::new(3);
    cluster.announce(&[S4, S5], &[]);
    cluster.stop(S2);
    cluster.stop(S3);
    cluster.submit(S1);
    cluster.request(S1, ShardRequest::Probe { request: 2, campaign: false });
    cluster.pass(A_WHILE);
    assert!(!cluster.has_served());

    for server in [S4, S1] {
        cluster.turn(server, [Input::Campaign]);
        cluster.pass(A_WHILE);
    }
    assert_eq!(cluster.elected, [S1]);
}

#[test]
fn the_switch_waits_for_a_joining_server_that_has_lost_its_disk() {
    let mut cluster = Cluster::new(3);
    cluster.announce(&[S4], &[S3]);
    cluster.stop(S3);
    cluster.stop(S4);
    cluster.wipe(S4);
    cluster.is_lost = lose_nothing;
    cluster.pass(A_WHILE);
    assert_eq!(cluster.lineup(S1).stage(), Stage::Announced);

    cluster.start(S4);
    cluster.settle_on(&[S1, S2, S4]);
    cluster.stop(S1);
    cluster.write();
}

/// Whether a dead leader returns, and with which disk.
#[derive(Clone, Copy, Debug)]
enum Fate {
    StaysDown,
    Returns,
    LosesTheSwitch,
    LosesItsDisk,
}

/// S1 dies when S2 has voted for the switch, when only S1 knows that it is decided, or when S2
/// knows that too.
fn outlives_its_leader(joining: &[NodeId], leaving: &[NodeId], members: &[NodeId]) {
    let moments: [fn(&Cluster, Slot) -> bool; 3] = [
        |cluster, switch| cluster.replica(S2).position() == switch,
        |cluster, switch| cluster.replica(S1).decided() == switch,
        |cluster, switch| cluster.replica(S2).decided() == switch,
    ];
    for (moment, has_come) in moments.into_iter().enumerate() {
        for fate in [Fate::StaysDown, Fate::Returns, Fate::LosesTheSwitch, Fate::LosesItsDisk] {
            println!("moment {moment}: S1 {fate:?}");
            let mut cluster = Cluster::new(3);
            cluster.announce(joining, leaving);
            cluster.is_lost = lose_nothing;
            let switch = cluster.replica(S1).decided().next();
            cluster.until(|cluster| has_come(cluster, switch));

            cluster.stop(S1);
            match fate {
                Fate::StaysDown | Fate::Returns => {}
                Fate::LosesTheSwitch => cluster.damage(S1, switch),
                Fate::LosesItsDisk => cluster.wipe(S1),
            }
            if !matches!(fate, Fate::StaysDown) {
                cluster.start(S1);
            }
            cluster.settle_on(members);
        }
    }
}

#[test]
fn a_swap_completes_if_the_leader_dies_at_the_switch() {
    outlives_its_leader(&[S4], &[S3], &[S1, S2, S4]);
}

#[test]
fn a_change_of_all_members_completes_if_the_leader_dies_at_the_switch() {
    outlives_its_leader(&[S4, S5, S6], &[S1, S2, S3], &[S4, S5, S6]);
}

#[test]
fn a_vote_of_the_new_epoch_beats_an_old_one_of_a_higher_round() {
    let mut cluster = Cluster::new(3);
    cluster.announce(&[S4], &[S3]);
    for _ in 0..8 {
        cluster.turn(S1, [Input::Campaign]);
        cluster.write();
    }

    // Only S1 votes for the next two slots.
    let switch = cluster.replica(S1).decided().next();
    let release = switch.next();
    cluster.submit(S1);
    cluster.submit(S1);
    let (old_ballot, _) = cluster.replica(S1).entry(release).expect("its own vote").clone();
    cluster.stop(S1);

    // Only S2 knows that the second is decided.
    cluster.is_lost = lose_nothing;
    cluster.turn(S2, [Input::Campaign]);
    cluster.until(|cluster| cluster.replica(S2).decided() == release);
    cluster.stop(S2);
    let (new_ballot, _) = cluster.replica(S4).entry(release).expect("S2 needed its vote").clone();
    assert_eq!(cluster.replica(S4).decided(), switch);
    assert!(new_ballot.epoch() == 1 && new_ballot.round_in_epoch() < old_ballot.round_in_epoch());

    cluster.start(S1);
    cluster.settle_on(&[S1, S2, S4]);
}

#[test]
fn a_retired_majority_serves_nobody_and_deposes_nobody() {
    let mut cluster = Cluster::new(3);
    cluster.announce(&[], &[S2, S3]);
    cluster.until(|cluster| cluster.lineup(S1).epoch == 1);
    cluster.stop(S2);
    cluster.stop(S3);
    cluster.settle_on(&[S1]);
    cluster.pass(A_WHILE);
    let ballot = cluster.replica(S1).promised();

    // Neither knows that the switch is decided, so they elect a leader of the old epoch.
    cluster.start(S2);
    cluster.start(S3);
    cluster.turn(S2, [Input::Campaign]);
    cluster.until(|cluster| cluster.replica(S2).is_leader());
    cluster.submit(S2);
    cluster.request(S2, ShardRequest::Probe { request: 2, campaign: true });
    cluster.pass(A_WHILE);

    assert!(!cluster.has_served());
    assert_eq!((cluster.write(), cluster.replica(S1).promised()), (S1, ballot));
}

/// S3 has the founding configuration, so it ignores its leader until S1 tells it of the change.
#[test]
fn a_member_that_has_missed_a_change_disturbs_nobody_and_catches_up() {
    let mut cluster = Cluster::new(3);
    cluster.stop(S3);
    cluster.announce(&[S4], &[S2]);
    cluster.settle_on(&[S1, S3, S4]);
    cluster.stop(S2);
    cluster.turn(S4, [Input::Campaign]);
    cluster.write();
    let ballot = cluster.replica(S4).promised();

    // It hears of the new epoch in the answers to its pre-votes, but gets no slots.
    cluster.is_lost = |_, to, message| to == S3 && matches!(message, PeerMessage::Paxos(Message::Entries(_)));
    cluster.start(S3);
    cluster.pass(A_WHILE);
    cluster.turn(S3, [Input::Campaign]);
    assert_eq!(cluster.replica(S3).promised().epoch(), 0);

    cluster.settle_on(&[S1, S3, S4]);
    assert_eq!(cluster.replica(S3).promised(), ballot);
}

#[test]
fn a_snapshot_takes_a_member_across_two_switches() {
    let limits = Limits { tail_bytes: 0, digest_slots: 4, snapshot_bytes: 1, ..Limits::default() };
    let mut cluster = Cluster::with_limits(3, limits);
    cluster.stop(S3);
    cluster.announce(&[S4], &[S2]);
    cluster.settle_on(&[S1, S3, S4]);
    cluster.announce(&[S5], &[S4]);
    cluster.settle_on(&[S1, S3, S5]);
    for _ in 0..150 {
        cluster.write();
        cluster.pass(Duration::from_millis(10));
    }

    cluster.start(S3);
    cluster.until(|cluster| cluster.installers.contains(&S3));
    assert_eq!(cluster.lineup(S3), cluster.lineup(S1));
    assert_eq!(cluster.replica(S3).promised().epoch(), 2);

    // It now decides with a server of which its configuration and its log know nothing.
    cluster.stop(S1);
    cluster.stop(S3);
    cluster.start(S3);
    cluster.settle_on(&[S1, S3, S5]);
}

#[test]
fn a_member_with_a_full_disk_enters_the_new_epoch_when_it_has_space() {
    let mut cluster = Cluster::with_limits(3, Limits { reserve_bytes: 4096, ..Limits::default() });
    cluster.set_full(S2, true);
    while cluster.replica(S2).position().0 + 20 > cluster.replica(S1).decided().0 {
        cluster.write();
    }
    cluster.announce(&[S4], &[S3]);
    cluster.is_lost = lose_nothing;
    cluster.until(|cluster| cluster.lineup(S4).stage() == Stage::Settled);

    cluster.stop(S1);
    cluster.pass(A_WHILE);
    assert_eq!((cluster.leader(), cluster.replica(S2).promised().epoch()), (None, 0));

    cluster.set_full(S2, false);
    cluster.settle_on(&[S1, S2, S4]);
}

#[test]
fn a_cancel_retires_a_server_whose_fetch_waits_for_the_disk() {
    let mut cluster = Cluster::new(1);
    cluster.announce(&[S2, S3], &[]);
    let fetch = Input::Peer { from: S2, message: Message::Fetch(Fetch { from: Slot(1) }).into() };
    cluster.turn(S1, [fetch, Input::Amend { version: 1, amendment: Amendment::Cancel }]);

    cluster.settle_on(&[S1]);
    assert!(cluster.lineup(S1).retired.iter().eq(&[S2, S3]));
}
