//! Tests a leader to which witnesses report the progress that its shard had made (W4).

use super::*;
use crate::paxos::{EntryCodec, Membership};
use crate::shard::Digests;
use crate::shard::founding::FoundingObstacle;
use crate::shard::witness::{
    DiskMilestone, Memory, RollbackCondition, ShardMilestone, Testimony, WitnessStart, witnesses,
};

use crate::base::types::Origin;

const PROCESS: u64 = 7;
const OWN: DiskMilestone = DiskMilestone { incarnation: DISK, is_founder: true, synced: 0 };

pub(super) fn testimony(from: NodeId, decided: u64) -> Testimony {
    Testimony {
        stall: Duration::ZERO,
        from,
        disk: OWN,
        condition: RollbackCondition::Sound,
        led: None,
        asks: None,
        answers: Some(PROCESS),
        your_disks: Vec::new(),
        your_shard: ShardMilestone { founding: None, decided: Slot(decided) },
    }
}

/// A testimony in which S4 remembers `decided` as the last decided slot of the first shard.
fn milestone(decided: u64) -> Input {
    Input::Testimony(Box::new(testimony(NodeId(4), decided)))
}

/// Makes a server a witness that all other witnesses have answered.
pub(super) fn watched((shard, now): (Shard, Time)) -> (Shard, Time) {
    let start = WitnessStart { memory: Memory::default(), disk: OWN, process: PROCESS, reach: 1 };
    let mut shard = shard.with_witness(start);
    let topology = shard.settings.topology;
    for from in witnesses(&topology, &topology.roster(), S1, 1) {
        shard.witness_mut().expect("a witness").on_testimony(now, &testimony(from, 0));
    }
    turn(&mut shard, now, Input::TurnEnd);
    (shard, now)
}

fn open() -> Input {
    let mut blocks = Vec::new();
    command::put_open(&mut blocks);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    Input::Request { client: ClientId(1), request }
}

#[test]
fn a_leader_behind_the_milestone_serves_nobody_and_reports_a_rollback_once_confirmed() {
    let (mut shard, now) = watched(leader_of_three());
    confirm(&mut shard, now, 1, 0);
    turn(&mut shard, now, milestone(3));
    let refused = ShardResponse::Refused { request: 1, why: ServerRefusal::NoQuorum };
    assert_eq!(turn(&mut shard, now, open()).replies, [(ClientId(1), refused)]);
    turn(&mut shard, now, Input::Grow { total: 100 });
    assert_eq!(shard.replica().position(), Slot::ZERO, "W4: new slots would hide the loss");
    assert_eq!(shard.detected_rollback(now), None, "W4: another leader may have decided these slots");
    confirm(&mut shard, now, 2, 0);
    assert_eq!(
        shard.detected_rollback(now),
        Some(DetectedRollback::Shard { shard: ShardId(1), decided: Slot(3) })
    );
}

#[test]
fn a_request_that_arrives_just_before_the_milestone_is_refused() {
    let (mut shard, now) = watched(leader_of_three());
    let inputs = vec![open(), milestone(3)];
    assert_eq!(turn_of_many(&mut shard, now, inputs).replies.len(), 1);
    assert_eq!(shard.replica().position(), Slot::ZERO);
}

#[test]
fn slots_that_an_election_has_found_count_towards_the_milestone() {
    let vote = (Ballot::new(1, NodeId(0)), Value::noop());
    let (mut shard, now) = watched(leader_with(vec![vote; 3]));
    turn(&mut shard, now, milestone(3));
    assert_eq!(turn(&mut shard, now, open()).replies, []);
    confirm(&mut shard, now, 1, 4);
    assert_eq!((shard.detected_rollback(now), shard.replica().decided()), (None, Slot(4)));
}

#[test]
fn digests_are_compared_between_agreed_slots() {
    let (mut shard, now) = watched(leader_of_three());
    turn(&mut shard, now, open());
    decide(&mut shard, now, 1);
    let report = |slot, digest| {
        let reports = [(S2, digest)].into();
        from_s2(PeerMessage::Digests(Digests { slot: Slot(slot), reports, asks: false }))
    };
    let digest = shard.bank().digest();
    turn(&mut shard, now, report(1, digest));
    assert_eq!(shard.confirmed_digest(), Some((Slot(1), digest)));
    // A peer that is ahead reports a slot that this server has yet to reach.
    turn(&mut shard, now, report(2, digest));
    turn(&mut shard, now, open());
    assert!(decide(&mut shard, now, 2).events.contains(&Event::DigestsDiffer { slot: Slot(2) }));
    assert!(shard.is_silent());
}

#[test]
fn an_empty_disk_founds_no_shard_that_a_witness_remembers() {
    let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 4, initial_balance: 10 };
    for (decided, founds) in [(0, true), (3, false)] {
        let codec = EntryCodec {
            read: command::rejoined,
            read_lineups: command::lineups,
            write: command::rejoin_value,
        };
        let replica = Replica::new(S1, vec![S1], Timeouts::default(), Time(0), 1, DurableState::default());
        let replica = replica.with_membership(Membership::new(S1, DISK, Origin::Provisional, codec), []);
        let now = replica.next_deadline();
        let bank = Bank::new(topology, ShardId(1));
        let (mut shard, _) =
            watched((Shard::new(S1, topology, Timeouts::default(), now, replica, bank), now));
        turn(&mut shard, now, Input::Testimony(Box::new(testimony(S2, decided))));
        assert_eq!(shard.founding_obstacle(), (!founds).then_some(FoundingObstacle::Remembered));
        shard.allow_founding();
        turn(&mut shard, now, Input::Timer { random: 1 });
        assert_eq!((shard.replica().is_leader(), shard.detected_rollback(now).is_none()), (founds, founds));
    }
}

/// C2 may still be starting, and be the only one that remembers D1.
#[test]
fn founding_waits_for_all_peers_and_a_majority_of_each_other_cluster() {
    let topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 4, initial_balance: 10 };
    let now = Time(0);
    let servers = topology.roster().cluster_of(S1).collect();
    let replica = Replica::new(S1, servers, Timeouts::default(), now, 1, DurableState::default());
    let bank = Bank::new(topology, ShardId(1));
    let start = WitnessStart { memory: Memory::default(), disk: OWN, process: PROCESS, reach: 1 };
    let mut shard = Shard::new(S1, topology, Timeouts::default(), now, replica, bank).with_witness(start);

    for (from, unheard) in [(2, &[3, 4, 5, 6][..]), (4, &[3, 5, 6]), (5, &[3]), (3, &[])] {
        turn(&mut shard, now, Input::Testimony(Box::new(testimony(NodeId(from), 0))));
        let unheard: Vec<NodeId> = unheard.iter().copied().map(NodeId).collect();
        let expected = (!unheard.is_empty()).then_some(FoundingObstacle::Unheard(unheard));
        assert_eq!(shard.founding_obstacle(), expected, "after S{from}");
    }
}
