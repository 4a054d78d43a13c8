//! The window of a session must not let a shard without a majority block the others.

use std::time::Duration;

use shardpaxosbank::config::Topology;
use shardpaxosbank::config::limits::SESSION_WINDOW;
use shardpaxosbank::internal::coordinator::{Op, Outcome, WriteOutcome};
use shardpaxosbank::internal::sim::{MemoryBuilder, World};
use shardpaxosbank::types::{AccountId, NodeId, Transfer};

fn transfer(from: u64, to: u64, amount: i64) -> Op {
    Op::Transfer(Transfer { from: AccountId(from), to: AccountId(to), amount })
}

/// D2 votes YES, the client gets its answer, and D2 is cut off before it confirms the outcome. The
/// client's mark at D1 must not pass that transaction, so the session's window is full after 65,536
/// more. The client then needs another session. Otherwise everything else at D1 would wait for D2.
#[cfg_attr(feature = "full", test)]
fn a_partner_without_a_majority_does_not_use_up_the_window() {
    let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 8, initial_balance: 1 << 40 };
    let mut world = MemoryBuilder::new(topology).segment_bytes(4 << 20).simulate();
    let client = world.add_client();
    let outcome = |world: &World, tag: u64| world.clients[&client].submissions[&tag].outcomes.last().cloned();
    let first = world.submit(client, transfer(1, 5, 1));
    while outcome(&world, first).is_none() {
        assert!(world.step(), "the first transfer is answered");
    }
    assert_eq!(outcome(&world, first), Some(Outcome::Write(WriteOutcome::Committed)));
    world.fail(NodeId(2));
    let soon = world.now + Duration::from_secs(3);
    world.run_until(soon);

    // The checker distinguishes transfers by their amounts.
    let amounts = 1..=SESSION_WINDOW as i64 + 1000;
    let more: Vec<u64> = amounts.map(|amount| world.submit(client, transfer(3, 4, amount))).collect();
    let later = world.now + Duration::from_secs(10);
    world.run_until(later);
    let open = more
        .iter()
        .filter(|tag| outcome(&world, **tag) != Some(Outcome::Write(WriteOutcome::Committed)))
        .count();
    assert_eq!(open, 0, "{open} of {} transfers inside D1 wait for D2", more.len());

    world.recover(NodeId(2));
    let end = world.now + Duration::from_secs(10);
    world.run_until(end);
    assert_eq!(world.unfinished_work(), None);
    assert_eq!(world.balance(NodeId(2), AccountId(5)), Some((1 << 40) + 1));
}
