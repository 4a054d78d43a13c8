//! Queues and buffers at their limits, during failures.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use shardpaxosbank::internal::admin::findings::FindingKind;
use shardpaxosbank::internal::admin::status::Status;

use crate::support::load::flood::{Flood, largest, long_name};
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, eventually, peak_memory_kb};

/// Opens an account without a limit.
fn open(guest: &mut Guest, account: &str) {
    eventually("an account", || {
        guest.ask(&format!("OPEN {account} LIMIT none")).starts_with('1').then_some(())
    });
}

#[cfg_attr(feature = "full", test)]
fn the_largest_backlog_survives_a_change_of_leader() {
    let all = Processes::builder().start();
    let leader = all.leader(1..=3);
    let gateway = leader % 3 + 1;
    open(&mut Guest::of(&all, gateway), "first/EUR");
    all.process(leader).signal(libc::SIGSTOP);
    let stream = TcpStream::connect(all.client_address(gateway)).expect("a server");
    let flood = Flood::send(stream, &[1, 2].map(long_name)).expect("the gateway reads");
    let codes = flood.replies(LIMIT).expect("Q2: every request gets a reply");
    assert!(codes.iter().all(|code| code.starts_with("-UNKNOWN")), "{codes:?}");
    open(&mut Guest::of(&all, gateway), "second/EUR");
}

/// With these, a coordinator takes longer to find that a shard has no leader than its gateway
/// waits.
const LONG_ELECTIONS: &str =
    "[timeouts]\nelection_timeout_ms = 8000\nread_timeout_ms = 1000\nunreachable_timeout_ms = 500";

fn is_stalled(status: &Status) -> bool {
    status.findings.iter().any(|finding| finding.is(FindingKind::GatewayStalled) && finding.is_unready)
}

#[cfg_attr(feature = "full", test)]
fn a_gateway_that_waits_for_a_frozen_cluster_stays_ready_and_answers_in_time() {
    let all = Processes::builder().clusters(2).servers(1).settings(LONG_ELECTIONS).start();
    let mut guest = Guest::of(&all, 1);
    all.process(2).signal(libc::SIGSTOP);

    guest.send("TRANSFER 11 12 1");
    eventually("the request", || all.status(1).filter(|status| status.metrics.served.under_way > 0));
    eventually("the end of the search", || {
        let status = all.status(1)?;
        assert!(!is_stalled(&status), "Q14");
        (status.metrics.served.under_way == 0).then_some(())
    });
    assert!(guest.reply().starts_with("-UNKNOWN"));

    all.process(2).signal(libc::SIGCONT);
    eventually("service", || (guest.ask("BALANCE 13") == ":100").then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn a_gateway_without_progress_in_its_own_cluster_is_not_ready_and_answers_in_time() {
    let all = Processes::builder().settings(LONG_ELECTIONS).start();
    let mut guest = Guest::of(&all, 1);
    eventually("service", || (guest.ask("TRANSFER 1 2 1") == "+OK").then_some(()));
    let is_reported = || all.status(1).as_ref().is_some_and(is_stalled);
    let signal_peers = |signal| [2, 3].map(|server| all.process(server).signal(signal));

    signal_peers(libc::SIGSTOP);
    guest.send("TRANSFER 1 2 1");
    eventually("Q2: the finding", || is_reported().then_some(()));
    assert!(guest.reply().starts_with("-UNKNOWN"));

    signal_peers(libc::SIGCONT);
    eventually("service", || (guest.ask("BALANCE 3") == ":100" && !is_reported()).then_some(()));
}

/// Each read waits for a lock until its timeout, and all of them take longer than one request may.
#[cfg_attr(feature = "full", test)]
fn a_slow_pipeline_is_not_given_up_while_it_moves() {
    let all = Processes::builder()
        .clusters(2)
        .servers(1)
        .settings("[timeouts]\nread_timeout_ms = 1000\nunreachable_timeout_ms = 1000")
        .start();
    let mut guest = Guest::of(&all, 1);
    eventually("both shards", || (guest.ask("TRANSFER 2 12 1") == "+OK").then_some(()));
    guest.ask("BALANCE 12");
    all.process(2).signal(libc::SIGSTOP);
    assert!(guest.ask("TRANSFER 1 11 1").starts_with("-UNKNOWN"));
    guest.send(&["BALANCE 1\r\nTRANSFER 1 3 1"; 16].join("\r\n"));
    for _ in 0..16 {
        assert!(guest.reply().starts_with("-LOCKED"));
        assert_eq!(guest.reply(), "+OK", "Q2");
    }
}

/// No wait ends by its timeout here, so a request that waits behind another one hangs.
#[test]
fn reads_that_wait_for_a_dead_shard_keep_no_others_waiting() {
    let all = Processes::builder()
        .clusters(2)
        .servers(1)
        .settings("[timeouts]\nread_timeout_ms = 3600000\nunreachable_timeout_ms = 3600000")
        .start();
    let [locked, far] = [1, 2].map(|shard| name_in(&all, shard));
    let untouched = locked.replace("EUR", "USD");
    let mut guest = Guest::of(&all, 1);
    for account in [&locked, &far, &untouched] {
        open(&mut guest, account);
    }
    all.process(2).signal(libc::SIGSTOP);
    Guest::of(&all, 1).send(&format!("TRANSFER {locked} {far} 1 KEY stuck\r\nTRANSFER 1 11 1"));
    eventually("two locks", || all.status(1).filter(|status| status.in_doubt == 2));
    for request in [format!("STATEMENT {locked}"), "HISTORY 1".into()] {
        for _ in 0..300 {
            Guest::of(&all, 1).send(&request);
        }
    }
    eventually("all wait", || all.status(1).filter(|status| status.metrics.served.under_way == 602));
    assert_eq!(Guest::of(&all, 1).ask(&format!("STATEMENT {untouched}")), "*1", "Q3");
    assert_eq!(guest.ask("HISTORY 2"), "*0", "Q3");
}

#[test]
fn an_empty_account_takes_no_room_from_a_merchant() {
    let all = Processes::builder()
        .clusters(2)
        .servers(1)
        .settings("[timeouts]\nunreachable_timeout_ms = 3600000")
        .start();
    let [shop, empty] = [1, 2].map(|shard| name_in(&all, shard));
    let mut honest = Guest::of(&all, 1);
    let mut greedy: Vec<Guest> = (0..63).map(|_| Guest::of(&all, 1)).collect();
    open(&mut honest, &shop);
    honest.stamp(&format!("OPEN {empty}"));
    // The refusals of the payer's shard come late.
    all.process(2).signal(libc::SIGSTOP);
    for power in (0..63).rev() {
        greedy[power].send(&format!("TRANSFER {empty} {shop} {} KEY {power}", 1u64 << power))
    }
    eventually("all are under way", || all.status(1).filter(|status| status.metrics.served.under_way == 63));
    honest.stamp(&format!("DEPOSIT {shop} 5 KEY honest"));
    all.process(2).signal(libc::SIGCONT);
    assert!(greedy.iter_mut().all(|guest| guest.reply().starts_with('-')));
    honest.stamp(&format!("TRANSFER {shop} {empty} {} KEY huge", i64::MAX));
    assert_eq!(honest.ask(&format!("BALANCE {empty}")), format!(":{}", i64::MAX));
}

#[cfg_attr(feature = "full", test)]
fn consumers_that_stall_stay_within_the_limit_of_memory() {
    let all = Processes::builder().servers(1).start();
    let [one, other] = [1, 2].map(long_name);
    let mut guest = Guest::of(&all, 1);
    for account in [&one, &other] {
        open(&mut guest, account);
    }
    for key in 0..40 {
        guest.0.get_mut().write_all(largest(&one, &other, key).as_bytes()).expect("room");
        guest.reply();
    }
    let before = peak_memory_kb(all.process(1).id());
    let mut stalled = Vec::new();
    while stalled.len() < 40 {
        let mut consumer = Guest::of(&all, 1);
        if consumer.ask("XRANGE journal - +").starts_with("-BUSY") {
            break;
        }
        stalled.push(consumer);
        let grown_mib = (peak_memory_kb(all.process(1).id()) - before) / 1024;
        assert!(grown_mib < 400, "Q4: {} consumers take {grown_mib} MiB", stalled.len());
    }
    assert_eq!(guest.ask("XRANGE journal - + COUNT 1"), "*1");
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_log_that_nobody_reads_stops_no_server() {
    let all = Processes::builder().servers(1).prepare();
    let mut command = all.command(1, "--format");
    command.env("RUST_LOG", "shardpaxosbank=debug").stdout(Stdio::null()).stderr(Stdio::piped());
    let mut server = Killed(command.spawn().expect("a process"));
    eventually("a start", || all.status(1));
    let address = all.client_address(1);
    // Each connection that ends causes a line.
    for _ in 0..200 {
        let mut guests = [(); 50].map(|()| Guest::at(&address));
        for guest in &mut guests {
            guest.send("QUIT");
        }
        for guest in &mut guests {
            assert_eq!(guest.line(), "+OK", "Q4");
        }
    }
    let mut lines = BufReader::new(server.0.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("lines of the log were dropped")));
}
