//! P4 from end to end: one of three servers has a different state from the beginning.

use std::assert_matches;
use std::collections::BTreeMap;

use super::world::{CLIENT, S1, S2, S3, TOPOLOGY, World, wal};
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::config::{Limits, Timeouts, Topology};
use shardpaxosbank::internal::bank::Bank;
use shardpaxosbank::internal::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use shardpaxosbank::internal::paxos::{DurableState, Replica};
use shardpaxosbank::internal::shard::{Input, Shard};
use shardpaxosbank::internal::wal::MemDisk;
use shardpaxosbank::types::{AccountId, NodeId, ShardId, Slot, Time};

/// Starts a world with these servers, one of which opened its accounts with one unit more. The
/// first slot changes the rules.
fn world(up: &[NodeId], wrong: NodeId) -> World {
    let now = Time(1_000_000);
    let mut servers = BTreeMap::new();
    for id in up {
        let balance = TOPOLOGY.initial_balance + u64::from(*id == wrong);
        let bank = Bank::new(Topology { initial_balance: balance, ..TOPOLOGY }, ShardId(1));
        let all = TOPOLOGY.roster().servers().collect();
        let timeouts = Timeouts::default();
        let replica = Replica::new(*id, all, timeouts, now, u64::from(id.0), DurableState::default());
        let limits = Limits { digest_slots: 4, ..Limits::default() };
        let shard = Shard::new(*id, TOPOLOGY, timeouts, now, replica, bank).with_limits(limits);
        servers.insert(*id, (shard.with_founding_level(HIGHEST_LEVEL), wal(&MemDisk::new(), *id)));
    }
    let mut world = World::new(now, servers);
    world.elect();
    world
}

#[test]
fn one_that_differs_from_two_stops_and_the_two_go_on() {
    let mut world = world(&[S1, S2, S3], S3);
    for slot in 2..=10 {
        assert_matches!(world.open()[..], [ShardResponse::Done { .. }], "slot {slot}");
        assert_eq!(world.stopped.contains_key(&S3), slot >= 4, "after slot {slot}");
    }
    assert_eq!(world.stopped.len(), 1);
    let text = world.stopped[&S3].to_string();
    let begin =
        "the state of S3 differs from that of S1 and S2 since one of the slots 1 to 4, and a majority";
    assert!(text.starts_with(begin), "{text}");
    assert!(world.divergence(S3).outvoted);
    for id in [S1, S2] {
        let confirmed = world.servers[&id].0.confirmed_digest();
        assert_eq!(confirmed.map(|(slot, _)| slot), Some(Slot(8)), "{id}");
    }
}

#[test]
fn two_that_differ_and_hear_no_third_tell_clients_nothing_more_and_stop() {
    let mut world = world(&[S1, S2], S2);
    for slot in 2..=4 {
        assert_matches!(world.open()[..], [ShardResponse::Done { .. }], "slot {slot}");
    }
    let busy = |replies: &[ShardResponse]| {
        matches!(replies, [ShardResponse::Refused { why: ServerRefusal::Busy, .. }])
    };
    assert!(busy(&world.open()));
    let read = ShardRequest::LocalRead { request: 99, account: AccountId(1) };
    world.turn(S2, Input::Request { client: CLIENT, request: read });
    assert!(busy(&world.replies), "{:?}", world.replies);
    assert!(world.stopped.is_empty(), "the third may still come");
    world.pass(Timeouts::default().election() * 4);
    assert_eq!(world.stopped.keys().collect::<Vec<_>>(), [&S1, &S2]);
    assert!(!world.divergence(S1).outvoted && !world.divergence(S2).outvoted);
    let text = world.stopped[&S1].to_string();
    assert!(text.contains("S1 differs from that of S2") && text.contains("start all servers"), "{text}");
}
