//! The servers of C1 stay ready whatever happens to C2 (Q14).

use std::thread;

use super::*;
use crate::slow_disk::with_syncs_of;

/// A gateway counts as stalled after 2.25 s, and 16 waiting clients take all its connections.
const SETTINGS: &str = "[timeouts]\nread_timeout_ms = 500\nunreachable_timeout_ms = 300\n\
                        [limits]\nconnections = 16\n";

/// Slows the syncs of C2 to 1.2 s, and then sends it `signal`. S1 has to stay ready while more
/// clients than it admits pay into C2.
fn check_readiness(signal: Option<i32>) {
    let mut bank = Watched::new(2, SETTINGS);
    let switch = bank.all.dir.path().join("switch");
    for server in 1..=6 {
        let mut command =
            with_syncs_of(if server <= 3 { 0 } else { 1200 }, bank.all.command(server, "--format"));
        command.env("SYNC_SWITCH", &switch);
        bank.all.launch_as(server, command);
    }
    bank.all.found();
    bank.is_well();
    bank.answers(1, "TRANSFER 1 11 1 KEY quick", "+OK");

    fs::write(&switch, "").expect("a file");
    bank.answers(1, "TRANSFER 1 11 1 KEY slow", "+OK");
    for server in 4..=6 {
        signal.inspect(|signal| bank.all.process(server).signal(*signal));
    }

    let port = bank.port(1, CLIENT);
    let pay = |client: usize| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("S1");
        stream.set_read_timeout(Some(LIMIT)).expect("a socket");
        // Any end of the request will do, also that of its connection.
        let _ = stream.write_all(format!("TRANSFER 2 12 1 KEY k{client}\r\n").as_bytes());
        let _ = stream.read(&mut [0]);
    };
    thread::scope(|scope| {
        let clients = Vec::from_iter((0..24).map(|client| scope.spawn(move || pay(client))));
        eventually("all replies", || {
            // A busy machine may cause an election in C1, which is no fault of C2.
            let (_, page) = bank.page(1, "/readyz").expect("a page");
            let causes = ["gateway-stalled", "connections-full", "disk-slow"];
            assert!(!causes.iter().any(|cause| page.starts_with(cause)), "Q14: {page}");
            clients.iter().all(|client| client.is_finished()).then_some(())
        });
    });
    bank.answers(1, "TRANSFER 5 6 1", "+OK");
}

#[cfg_attr(feature = "full", test)]
fn a_server_stays_ready_beside_a_slow_cluster() {
    check_readiness(None);
}

#[cfg_attr(feature = "full", test)]
fn a_server_stays_ready_beside_a_slow_cluster_that_dies() {
    check_readiness(Some(libc::SIGKILL));
}

#[cfg_attr(feature = "full", test)]
fn a_server_stays_ready_beside_a_slow_cluster_that_freezes() {
    check_readiness(Some(libc::SIGSTOP));
}
