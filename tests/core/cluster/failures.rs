//! Fails the n-th write and the n-th sync of a server, or its power at that point, for every n of a
//! whole life, including starts and snapshots. The server must stop at once, the others must
//! continue, and it must return with everything that it promised (P1, W1).

use shardpaxosbank::config::{Limits, Topology};
use shardpaxosbank::internal::coordinator::Op;
use shardpaxosbank::internal::sim::{Harm, MemoryBuilder, World};
use shardpaxosbank::internal::wal::Retention;
use shardpaxosbank::types::{AccountId, NodeId, Time, Transfer};

const TOPOLOGY: Topology =
    Topology { clusters: 1, servers_per_cluster: 3, accounts: 6, initial_balance: 100 };

fn world(seed: u64) -> World {
    // The reserve is small, because all of it is secured in segments at the start.
    let limits = Limits {
        reserve_bytes: 2_000,
        snapshot_bytes: 300,
        digest_slots: 4,
        piece_bytes: 1024,
        tail_bytes: 0,
        ..Limits::default()
    };
    MemoryBuilder::new(TOPOLOGY)
        .limits(limits)
        .seed(seed)
        .segment_bytes(8192)
        .retention(Retention { audit_bytes: 0, audit_age: None })
        .simulate()
}

/// Submits thirty transfers one after the other, so that each gets its own slot.
fn work(world: &mut World, client: u32, round: u64) {
    for n in 0..30 {
        let from = AccountId(1 + n % 6);
        let to = AccountId(1 + (n + 1 + round) % 6);
        if from != to {
            world.submit(client, Op::Transfer(Transfer { from, to, amount: 1 + n as i64 }));
        }
        world.run_until(Time(world.now.0 + 6_000));
    }
}

/// Returns whether the server reached its n-th operation.
fn fails_at(victim: NodeId, harm: Harm) -> bool {
    let mut world = world(7);
    let client = world.add_client();
    world.arm(victim, harm);
    work(&mut world, client, 0);
    let struck = world.servers[&victim].running.is_none();
    if struck {
        // The checker compares the server's state with everything that it told others.
        while !world.start(victim) {}
    }
    world.disarm(victim);
    // A fault that was armed for later may still strike.
    let end = world.now.0 + 20_000_000;
    loop {
        world.run_until(Time(world.now.0 + 100_000));
        if world.servers[&victim].running.is_none() {
            world.start(victim);
            continue;
        }
        let Some(work) = world.unfinished_work() else { break };
        assert!(world.now.0 < end, "{victim} {harm:?}: not quiescent: {work}");
    }
    let digests: Vec<u64> =
        world.servers.values().filter_map(|s| Some(s.running.as_ref()?.shard.bank().digest())).collect();
    assert_eq!(digests, [digests[0]; 3], "{victim} {harm:?}");
    struck
}

fn sweep(harm: fn(u64) -> Harm, least: u64) {
    // S1 leads, and S2 follows.
    for victim in [NodeId(1), NodeId(2)] {
        let first = (1..).find(|n| !fails_at(victim, harm(*n))).expect("a life has an end");
        assert!(first > least, "only {first} operations of {victim}");
    }
}

#[cfg_attr(feature = "full", test)]
fn any_write_may_fail() {
    sweep(Harm::FailWrite, 40);
}

#[cfg_attr(feature = "full", test)]
fn any_sync_may_fail() {
    sweep(Harm::FailSync, 40);
}

#[cfg_attr(feature = "full", test)]
fn the_power_may_go_before_any_write_or_sync() {
    sweep(Harm::Fuse, 100);
}
