//! An added cluster while the founding one is down.

use shardpaxosbank::config::Topology;
use shardpaxosbank::ledger::Account;
use shardpaxosbank::types::ShardId;

use super::Growing;
use crate::support::processes::Processes;
use crate::support::{Running, bank, eventually};

#[cfg_attr(feature = "full", test)]
fn an_added_cluster_takes_writes_without_the_founding_one() {
    let grown = Growing::start(Processes::builder().servers(1));
    grown.says("add C2", 0, "Added C2");
    grown.stop_and_start();
    grown.says("split C1 C2 --yes", 0, "The split is complete");
    grown.run("down", &[]).with_code(0);
    // This server has never had a session.
    let mut child = Running::start(bank(&[
        "node",
        "--config",
        &grown.local.place,
        "--server",
        "S2",
        "--data-dir",
        &grown.file("S2"),
    ]));
    assert!(child.line().is_some_and(|line| line.contains("listens on")));
    eventually("C2 has a leader", || (grown.statuses()[1]["role"] == "leader").then_some(()));
    for request in
        ["open ACCOUNT", "deposit ACCOUNT 50 key in", "withdraw ACCOUNT 20 key out", "freeze ACCOUNT"]
    {
        grown.says(&format!("client {}", request.replace("ACCOUNT", &in_upper_half())), 0, "");
    }
    grown.says(&format!("client balance {}", in_upper_half()), 0, "30");
}

/// An account that the first split of one founding shard moves.
fn in_upper_half() -> String {
    let two = Topology { clusters: 2, ..Topology::default() }.placement();
    let mut names = (0..).map(|n| format!("{n}/EUR"));
    names
        .find(|name| name.parse::<Account>().expect("a name").home(&two) == Some(ShardId(2)))
        .expect("some name")
}
