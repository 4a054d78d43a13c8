//! Schedules of faults that random runs are unlikely to find.

use crate::base::config::{Limits, Topology};
use crate::base::types::{NodeId, Time};
use crate::paxos::Message;
use crate::shard::{Input, PeerMessage};
use crate::sim::plan::Plan;
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::{MemoryBuilder, World};

fn pass(world: &mut World, ms: u64) {
    world.run_until(Time(world.now.0 + 1000 * ms));
}

/// The only other voter gets the leader's heartbeats, but none of its proposals.
fn pass_without_decisions(world: &mut World, leader: NodeId, voter: NodeId, ms: u64) {
    for _ in 0..ms / 20 {
        world.pause_link(Endpoint::Server(leader), Endpoint::Server(voter));
        pass(world, 20);
        world.release_heartbeats();
        world.run_until(Time(world.now.0 + 1));
    }
}

#[test]
fn a_late_message_of_a_removed_disk_does_not_overtake_an_undecided_rejoin() {
    let topology = Topology { clusters: 1, servers_per_cluster: 3, accounts: 4, initial_balance: 10 };
    let drawn = Plan::draw(1).options;
    let mut world = MemoryBuilder::new(topology)
        .limits(Limits { reserve_bytes: 8192, ..Limits::default() })
        .seed(drawn.seed)
        .retention(drawn.retention)
        .lines(drawn.lines)
        .simulate();
    pass(&mut world, 3000);
    let mut servers = [1, 2, 3].map(NodeId);
    servers.sort_by_key(|id| world.servers[id].leads());
    let [replaced, voter, leader] = servers;

    world.pause_link(Endpoint::Server(replaced), Endpoint::Server(leader));
    world.exchange_disk(replaced);
    pass(&mut world, 2000);
    let late = world.network.release().into_iter().find_map(|(.., packet)| match packet {
        Packet::Peer(message @ PeerMessage::Paxos(Message::Learner(_))) => Some(message),
        _ => None,
    });

    world.server(replaced).removed_disk = None;
    world.exchange_disk(replaced);
    pass_without_decisions(&mut world, leader, voter, 2000);
    world.stall(replaced, 10_000_000);
    pass_without_decisions(&mut world, leader, voter, 1000);
    world.push(leader, Input::Peer { from: replaced, message: late.expect("the removed disk has asked") });
    pass(&mut world, 2000);

    let membership = |id| world.servers[&id].running.as_ref().expect("it runs").shard.replica().membership();
    assert!(!membership(leader).lacks_rejoin(replaced, membership(replaced).mine()), "W3");
}
