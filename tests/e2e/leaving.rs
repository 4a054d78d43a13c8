//! Servers that are asked to stop transfer their leadership, and no client's request fails because
//! of that.

use std::io::{BufRead, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::processes::{Guest, Processes};

/// Every server is stopped and started again, leaders first, while clients use the others. Their
/// transfers share accounts, so they may meet locks, but nothing else may go wrong.
#[cfg_attr(feature = "full", test)]
fn a_rolling_restart_fails_no_request() {
    let mut all = Processes::builder().clusters(3).start();
    let over = AtomicBool::new(false);
    let order: Vec<usize> = (0..3)
        .flat_map(|cluster| {
            let members = 3 * cluster + 1..=3 * cluster + 3;
            let leader = all.leader(members.clone());
            std::iter::once(leader).chain(members.filter(move |server| *server != leader))
        })
        .collect();
    // Each client alternates between servers of all clusters, and avoids the one that is being
    // stopped.
    let addresses: Vec<String> = (1..=9).map(|server| all.client_address(server)).collect();
    // With an unfair lock, the clients could keep the next stop waiting for minutes.
    let down = parking_lot::FairMutex::new(0);
    let failed = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..4_u64)
            .map(|client| {
                let addresses = &addresses;
                let over = &over;
                let down = &down;
                scope.spawn(move || {
                    let mut failed = Vec::new();
                    let mut done = 0;
                    let mut at = 0;
                    let mut guest = None;
                    let mut last_down = 0;
                    while !over.load(Ordering::Relaxed) {
                        // Locked during a request, so that no server is stopped while its client
                        // waits for an answer.
                        let down = down.lock();
                        // A slow client may have missed the whole restart of its server.
                        if std::mem::replace(&mut last_down, *down) != *down || at == 0 {
                            at = (1..=9)
                                .cycle()
                                .skip(2 * client as usize)
                                .find(|s| *s != *down)
                                .expect("another");
                            guest = Some(Guest::at(&addresses[at - 1]));
                        }
                        let from = 1 + (done + client) % 10;
                        let to = 11 + (done * 7 + client) % 20;
                        let reply =
                            guest.as_mut().expect("it was opened").ask(&format!("TRANSFER {from} {to} 1"));
                        drop(down);
                        done += 1;
                        if reply != "+OK"
                            && !reply.starts_with("-LOCKED ")
                            && !reply.starts_with("-INSUFFICIENT ")
                        {
                            failed.push(format!("by S{at}: {reply}"));
                        }
                    }
                    assert!(done > 0);
                    failed
                })
            })
            .collect();
        for server in order {
            *down.lock() = server;
            all.running[server - 1].as_ref().expect("it runs").interrupt();
            let ran = all.running[server - 1].take().expect("it runs").finish().with_code(0);
            assert!(!ran.err.contains("panicked"), "{}", ran.err);
            all.launch(server);
            all.listens(server);
        }
        over.store(true, Ordering::Relaxed);
        clients.into_iter().flat_map(|client| client.join().expect("a client")).collect::<Vec<_>>()
    });
    assert_eq!(failed, Vec::<String>::new());
    all.agree();
    all.audit();
}

/// A stopping server closes its clients' connections, but first sends the replies to everything
/// that it did for them.
#[test]
fn a_server_that_is_told_to_stop_owes_nobody_a_reply() {
    let mut all = Processes::builder().clusters(3).balance(1000000).start();
    let leader = all.leader(1..=3);
    let mut guest = Guest::of(&all, leader).0;
    let many = "TRANSFER 1 2 1\r\n".repeat(2000);
    let mut writer = guest.get_ref().try_clone().expect("a socket");
    // Writes until the server closes the connection.
    let flood = std::thread::spawn(move || while writer.write_all(many.as_bytes()).is_ok() {});
    let mut moved = 0;
    let mut line = String::new();
    while moved < 5000 && guest.read_line(&mut line).is_ok_and(|read| read > 0) {
        assert_eq!(line, "+OK\r\n");
        moved += 1;
        line.clear();
    }
    all.running[leader - 1].as_ref().expect("it runs").interrupt();
    while guest.read_line(&mut line).is_ok_and(|read| read > 0) {
        if !line.ends_with('\n') {
            break;
        }
        assert_eq!(line, "+OK\r\n");
        moved += 1;
        line.clear();
    }
    drop(guest);
    flood.join().expect("it ends");
    all.running[leader - 1].take().expect("it runs").finish().with_code(0);
    let other = (1..=3).find(|server| *server != leader).expect("another");
    assert_eq!(Guest::of(&all, other).ask("BALANCE 2"), format!(":{}", 1_000_000 + moved));
}

/// A server that is alone in its cluster refuses all requests for its shard while it stops, so its
/// gateway cannot finish a pipeline that needs them.
#[cfg(linux_calls)]
#[cfg_attr(feature = "full", test)]
fn a_server_that_stops_answers_what_it_cannot_finish() {
    use crate::slow_disk::with_syncs_of;
    use crate::support::eventually;
    use crate::support::processes::name_in;

    let mut all = Processes::builder().clusters(3).servers(1).start();
    let mut guest = Guest::of(&all, 3);
    let ring = [1, 2, 3].map(|shard| name_in(&all, shard));
    for name in &ring {
        guest.stamp(&format!("OPEN {name}"));
    }
    guest.stamp(&format!("DEPOSIT {} 1 KEY in", ring[0]));
    let own = &ring[2];
    let deposit = guest.stamp(&format!("DEPOSIT {own} 1 KEY in"));
    all.stop(1);
    all.launch_as(1, with_syncs_of(100, all.command(1, "--format")));
    eventually("the restarted shard", || (guest.ask(&format!("BALANCE {}", ring[0])) == ":1").then_some(()));

    let pay = |n: usize| format!("TRANSFER {} {} 1 KEY {n}", ring[n % 3], ring[(n + 1) % 3]);
    let others = (0..20).flat_map(|n| {
        [
            format!("STATEMENT {own} COUNT 1"),
            format!("REVERSE {deposit}"),
            format!("HOLD {own} {} 1 KEY hold{n} TTL 3600", ring[1]),
            format!("POST {own} {} 1 HOLD hold{n} KEY post{n}", ring[1]),
            format!("BALANCE {own}"),
        ]
    });
    let requests = Vec::from_iter((0..200).map(pay).chain(others));
    guest.stamp(&requests.join("\r\n"));
    all.process(3).signal(libc::SIGTERM);

    let replies = Vec::from_iter(requests[1..].iter().map(|_| guest.reply()));
    assert!(replies.iter().all(|reply| !reply.is_empty()), "Q2: {replies:?}");
    assert!(replies[198].contains("UNKNOWN") || replies[198].contains("UNAVAILABLE"), "{replies:?}");
}

#[test]
fn each_line_of_a_log_has_the_time_and_the_server() {
    let mut all = Processes::builder().start();
    all.kill(2);
    let mut command = all.command(2, "--format");
    command.env("RUST_LOG", "info");
    all.launch_as(2, command);
    all.listens(2);
    all.leader(1..=3);
    all.running[1].as_ref().expect("it runs").interrupt();
    let log = all.running[1].take().expect("it runs").finish().with_code(0).err;
    assert!(log.contains("is told to stop") && log.contains("S2 stops"), "{log}");
    for line in log.lines() {
        let head = line.split_once(']').map_or("", |(head, _)| head);
        assert!(head.starts_with("[20") && head.contains("Z ") && head.contains(" S2 "), "{line}");
    }
}
