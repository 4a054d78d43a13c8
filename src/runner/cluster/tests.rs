//! Refused starts, and a bank of one server.

use std::assert_matches;

use super::*;
use crate::client::relay::Relay;
use crate::coordinator::{ControlOutcome, Op, Outcome};

/// Creates the directories of three servers, each the only one of its cluster.
fn three_clusters() -> (TempDir, Topology) {
    let data = tempfile::tempdir().expect("a directory");
    let topology = Topology { clusters: 3, servers_per_cluster: 1, accounts: 12, initial_balance: 10 };
    drop(open_logs(topology, data.path()).expect("an empty directory is formatted"));
    (data, topology)
}

fn entries(dir: &Path) -> Vec<String> {
    let name = |entry: io::Result<std::fs::DirEntry>| entry.expect("an entry").file_name();
    let mut names: Vec<_> = std::fs::read_dir(dir).expect("a directory").map(name).collect();
    names.sort();
    names.into_iter().map(|name| name.display().to_string()).collect()
}

/// A server without `--format` must not create its missing directory, nor a lock file in it.
#[test]
fn a_directory_that_is_not_there_is_refused_and_not_made() {
    let data = tempfile::tempdir().expect("a directory");
    let dir = data.path().join("S1");
    let refused = open_log(&dir, NodeId(1), Topology::default(), ShardId(1), None, IfUnformatted::Refuse)
        .expect_err("it is refused");
    assert!(refused.message.contains("S1") && refused.message.contains("--format"), "{refused}");
    assert_eq!(entries(data.path()), Vec::<String>::new());
}

/// With `--clusters 4`, the directory of S4 is missing, but the real fault is that the bank has
/// three clusters. The error must name that, and nothing may be created on the way.
#[test]
fn another_number_of_clusters_is_named_and_nothing_is_made() {
    let (data, topology) = three_clusters();
    let four = Topology { clusters: 4, ..topology };
    let refused = open_logs(four, data.path()).expect_err("it is refused");
    assert!(refused.message.contains("topology") && !refused.message.contains("--fresh"), "{refused}");
    assert_eq!(entries(data.path()), ["S1", "S2", "S3"]);
    // A server that is really missing is still named.
    std::fs::remove_dir_all(data.path().join("S2")).expect("it is removed");
    let refused = open_logs(topology, data.path()).expect_err("it is refused");
    assert!(refused.message.contains("S2") && refused.message.contains("--fresh"), "{refused}");
    assert_eq!(entries(data.path()), ["S1", "S3"]);
}

/// The core's clock does not advance in a turn. A server without peers proposes and decides in the
/// same turn, and the reported latency must still include the time for the disk.
#[test]
fn a_server_without_peers_tells_how_long_its_slots_take() {
    let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 10 };
    let data = DataDir::temporary().expect("a directory");
    let mut cluster = ThreadFleet::start(topology, Settings::default(), data).expect("it starts");
    let relay = Relay::start(cluster.context()).expect("a thread");
    let reply = relay.ask(Op::Open, ADMIN_TIMEOUT).expect("an answer");
    assert_matches!(reply.outcome, Outcome::Control(ControlOutcome::Opened(_)));
    let Ok(AdminReport::Status(status)) = cluster.ask(NodeId(1), AdminCommand::Status) else {
        panic!("no status")
    };
    let metrics = status.metrics;
    assert!(metrics.led_durations.count() > 0);
    // Each slot was synced to disk in this time.
    assert!(metrics.led_durations.sum() > Duration::ZERO, "{metrics:?}");
}

/// A port stays reserved, or the system could give it to a server of another bank.
#[test]
fn a_server_that_is_down_keeps_its_port_and_refuses_connections() {
    use rustix::net::{AddressFamily, SocketType, bind, socket};

    let (data, topology) = three_clusters();
    let mut cluster =
        ThreadFleet::start(topology, Settings::default(), DataDir::Temporary(data)).expect("it starts");
    let address = cluster.servers[&NodeId(1)].port.address();
    let connect = || std::net::TcpStream::connect(address).map(drop).map_err(|e| e.kind());
    cluster.change(NodeId(1), ServerChange::Crash).expect("it crashes");
    assert_eq!(connect(), Err(io::ErrorKind::ConnectionRefused));
    let stranger = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    assert_eq!(bind(&stranger, &address), Err(rustix::io::Errno::ADDRINUSE));
    cluster.change(NodeId(1), ServerChange::Restart).expect("it starts again");
    assert_eq!(connect(), Ok(()));
}
