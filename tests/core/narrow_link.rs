//! A server with a new disk catches up over a link on which each answer takes many heartbeats (Q7).

use shardpaxosbank::config::{Limits, Topology};
use shardpaxosbank::internal::resp::{self, Command};
use shardpaxosbank::internal::sim::{MemoryBuilder, World};
use shardpaxosbank::internal::wal::Retention;
use shardpaxosbank::types::{NodeId, Time};

const REPLACED: NodeId = NodeId(3);
/// The size of an answer. It is a sixty-fourth of the real one, so that the log can be short.
const ANSWER_BYTES: u32 = 8192;

fn pass(world: &mut World, us: u64) {
    world.run_until(Time(world.now.0 + us));
}

/// Returns the bytes that a new disk receives until it is whole, if an answer takes `answer_ms`.
fn bytes_to_catch_up(has_snapshots: bool, answer_ms: u64) -> u64 {
    let topology = Topology { clusters: 1, servers_per_cluster: 3, accounts: 2_000, initial_balance: 1000 };
    let limits = Limits {
        catch_up_bytes: ANSWER_BYTES as usize,
        piece_bytes: ANSWER_BYTES,
        digest_slots: 32,
        journal_file_bytes: 32_768,
        tail_bytes: 4 * ANSWER_BYTES as usize,
        snapshot_bytes: if has_snapshots { 20_000 } else { u64::MAX },
        reserve_bytes: 8192,
        ..Limits::default()
    };
    let mut world = MemoryBuilder::new(topology)
        .limits(limits)
        .segment_bytes(16_384)
        .retention(Retention { audit_bytes: 0, audit_age: None })
        .simulate();
    for server in topology.roster().servers() {
        world.set_wall_clock(server, 0);
    }
    let client = world.add_client();
    let deposits = (0..1200).map(|key| format!("DEPOSIT a/EUR 1 KEY {key} MEMO {:x<200}", ""));
    for (number, request) in ["OPEN a/EUR".into()].into_iter().chain(deposits).enumerate() {
        let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let Ok(Command::Ledger(command)) = resp::parse(&words) else { panic!("{request}") };
        world.submit(client, command.into());
        pass(&mut world, if number == 0 { 2_000_000 } else { 3_000 });
    }
    world.network.bandwidth.narrow(REPLACED, u64::from(ANSWER_BYTES) * 1000 / answer_ms);
    world.exchange_disk(REPLACED);
    let is_whole = |world: &World| {
        let shard = &world.servers[&REPLACED].running.as_ref().expect("it runs").shard;
        world.unfinished_work().is_none() && shard.has_complete_journal()
    };
    let deadline = Time(world.now.0 + 5_000_000 + 300_000 * answer_ms);
    loop {
        pass(&mut world, 500_000);
        if is_whole(&world) {
            break;
        }
        assert!(world.now < deadline, "Q7: it has not caught up: {:?}", world.unfinished_work());
    }
    assert_eq!(world.servers[&REPLACED].was_sent_snapshot, has_snapshots);
    world.network.bandwidth.bytes_to(REPLACED)
}

#[cfg_attr(feature = "full", test)]
fn a_new_disk_gets_little_more_than_it_lacks() {
    for has_snapshots in [true, false] {
        let lacking = bytes_to_catch_up(has_snapshots, 1);
        assert!(lacking > 30 * u64::from(ANSWER_BYTES));
        for answer_ms in [200, 1000] {
            let received = bytes_to_catch_up(has_snapshots, answer_ms);
            assert!(2 * received <= 3 * lacking, "Q7: {received} bytes for {lacking}, at {answer_ms} ms");
        }
    }
}
