//! Stamps and reads agree with real time, on uneven disks and on clocks that differ (L12).

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Stamp};

use crate::health::clocks::with_clock;
use crate::slow_disk::with_syncs_of;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, eventually, run, temp};

/// The amount of a transfer. A balance then shows the numbers of transfers and of deposits of 1.
const LARGE: i128 = 1_000_000;

/// Sends a request until the bank has stamped it.
fn book(guest: &mut Guest, request: &str) -> Stamp {
    eventually(request, || guest.ask(request).parse().ok())
}

/// Returns the output of `bank status` on one line.
fn status_of(all: &Processes) -> String {
    Vec::from_iter(run(&["status", "--config", &all.path]).out.split_whitespace()).join(" ")
}

fn verbose(mut command: Command) -> Command {
    command.env("RUST_LOG", "info");
    command
}

/// Opens an account without a limit in each of `shards`.
fn open<const N: usize>(all: &Processes, currency: &str, shards: [u16; N]) -> [Account; N] {
    shards.map(|shard| {
        let name = name_in(all, shard).replace("EUR", currency);
        book(&mut Guest::of(all, 1), &format!("OPEN {name} LIMIT NONE"));
        name.parse().expect("a name")
    })
}

/// Pays into the first shard and then into the second, again and again, while others read and keep
/// the third shard busy. Returns the stamps and the reads that contradict that order.
fn contradictions(all: &Processes, currency: &str, rounds: usize) -> Vec<String> {
    let accounts @ [first, second, busy] = &open(all, currency, [1, 2, 3]);
    let [payer, payee] = &open(all, &format!("{currency}2"), [1, 2]);
    let [gateway, others_gateway] = [4, 7].map(|server| all.client_address(server));
    let is_done = &AtomicBool::new(false);
    let rounds_until_done = || (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
    let bank = &Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);

    let keep_busy = || {
        let mut guest = Guest::at(&others_gateway);
        for n in rounds_until_done() {
            book(&mut guest, &format!("DEPOSIT {busy} 1 KEY {n}"));
        }
        Vec::new()
    };
    let read_several = || {
        let reads = rounds_until_done().map(|_| bank.balances(accounts, None).expect("balances"));
        reads.filter(|read| read.balances[0] < read.balances[1]).map(|read| format!("{read:?}")).collect()
    };
    let read_one = || {
        let reads = rounds_until_done().map(|_| bank.account(payee).expect("an account").balance);
        reads.filter(|sum| sum / LARGE < sum % LARGE).map(|sum| format!("{payee} has {sum}")).collect()
    };
    let pay = || {
        // A gateway that knows a stamp would pass it on to the next shard (O3).
        let mut guests = [&gateway, &others_gateway].map(|address| Guest::at(address));
        let requests = (0..rounds).flat_map(|n| {
            [
                format!("DEPOSIT {first} 1 KEY {n}"),
                format!("DEPOSIT {second} 1 KEY {n}"),
                format!("TRANSFER {payer} {payee} {LARGE} KEY {n}"),
                format!("DEPOSIT {payee} 1 KEY {n}"),
            ]
        });
        let stamps: Vec<Stamp> =
            requests.enumerate().map(|(n, request)| book(&mut guests[n % 2], &request)).collect();
        stamps.windows(2).filter(|pair| pair[0] >= pair[1]).map(|pair| format!("{pair:?}")).collect()
    };

    thread::scope(|scope| {
        let others = [scope.spawn(keep_busy), scope.spawn(read_several), scope.spawn(read_one)];
        let paid = scope.spawn(pay).join();
        is_done.store(true, Ordering::Relaxed);
        let results = others.into_iter().map(|other| other.join()).chain([paid]);
        results.flat_map(|result| -> Vec<String> { result.expect("a client ends") }).collect()
    })
}

#[cfg_attr(feature = "full", test)]
fn equal_clocks_need_no_offset_however_uneven_the_disks_are() {
    let all = Processes::builder()
        .clusters(3)
        .start_with(|server, command| with_syncs_of([0, 1, 0, 20, 2, 20, 9, 0, 14][server - 1], command));
    assert_eq!(contradictions(&all, "EUR", 25), [""; 0]);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_offset_that_the_status_proposes_puts_skewed_clocks_in_order() {
    let skewed = |server, command| verbose(if server <= 3 { with_clock("+0.020", command) } else { command });
    let mut all = Processes::builder().clusters(3).start_with(skewed);
    let mut currencies = (0..).map(|n| format!("C{n}X"));
    eventually("a contradiction", || contradictions(&all, &currencies.next()?, 5).pop());

    let advice = "set max_clock_offset_ms = 25 for all servers";
    eventually("the status to name the clocks", || {
        Some(status_of(&all))
            .filter(|status| status.contains("behind S1, S2 and S3") && status.contains(advice))
    });

    let text = fs::read_to_string(&all.path).expect("a configuration");
    fs::write(&all.path, format!("max_clock_offset_ms = 25\n{text}")).expect("space");
    for server in 1..=9 {
        all.running[server - 1].as_mut().expect("it runs").complains_of("has a max_clock_offset_ms of 25");
    }
    assert_eq!(contradictions(&all, "EUR", 25), [""; 0]);
    eventually("no warning", || (!status_of(&all).contains("max_clock_offset_ms")).then_some(()));

    // libfaketime removes its shared memory only in an orderly stop.
    for server in 1..=3 {
        all.stop(server);
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_hold_beside_a_slow_clock_lasts_its_time_or_is_not_booked() {
    let mut all = Processes::builder().start();
    let [ann] = open(&all, "EUR", [1]);
    let hold = format!("HOLD {ann} world/EUR 5 KEY card TTL 600");

    // After the restart, no server knows anything of the third clock.
    for server in 1..=3 {
        all.kill(server);
    }
    all.launch_as(2, with_clock("-15m", all.command(2, "--format")));
    all.listens(2);
    all.launch_all(&[1]);

    let mut guest = Guest::of(&all, 1);
    book(&mut guest, &format!("DEPOSIT {ann} 10 KEY wages"));
    let reply = guest.ask(&hold);
    assert!(reply.starts_with("-BUSY the clocks of this account's cluster disagree"), "{reply}");
    let typed = ["client", "--config", &all.path, "hold", &ann.to_string(), "world/EUR", "5", "ttl", "600"];
    let refused = run(&[&typed[..], &["key", "card"]].concat()).with_code(1);
    assert!(format!("{}{}", refused.out, refused.err).contains("cluster disagree"), "{refused:?}");
    book(&mut guest, &format!("HOLD {ann} world/EUR 5 KEY hotel TTL 604800"));
    let cause = "because the clocks of S1 and S2 disagree";
    let status = eventually(cause, || Some(status_of(&all)).filter(|status| status.contains(cause)));
    assert!(!status.contains("new stamps are"), "{status}");

    all.launch_all(&[3]);
    book(&mut guest, &hold);
    all.agree();
    guest.stamp(&format!("POST {ann} world/EUR 5 HOLD card KEY capture"));
    all.stop(2);
}

/// Follows the manual's steps for moving a server. 127.0.0.2 stands for another host.
#[cfg(target_os = "linux")]
#[test]
fn a_server_that_moves_to_another_host_gives_all_servers_an_offset() {
    let mut all = Processes::builder().clusters(2).servers(1).start_with(|_, command| verbose(command));
    let text = fs::read_to_string(&all.path).expect("a configuration");
    fs::write(&all.path, text.replace("S2 = \"127.0.0.1", "S2 = \"127.0.0.2")).expect("space");
    all.stop(2);
    all.launch_all(&[2]);
    all.running[0].as_mut().expect("it runs").complains_of("has a max_clock_offset_ms of 5");

    // A stamp is a time before the proposal, and the reply follows it by at least the offset.
    let mut guest = Guest::of(&all, 1);
    for account in open(&all, "EUR", [1, 2]) {
        for n in 0..20 {
            let stamp = book(&mut guest, &format!("DEPOSIT {account} 1 KEY {n}"));
            let age = std::time::UNIX_EPOCH.elapsed().expect("a date").saturating_sub(stamp.unix_time());
            assert!(age.as_millis() >= 5, "L12: {account} has its stamp after {age:?}");
        }
    }
    let status = status_of(&all);
    assert!(!status.contains("max_clock_offset_ms") && !status.contains("restart"), "{status}");
}

#[test]
fn init_writes_an_offset_only_for_several_hosts() {
    for (hosts, has_offset) in [(["localhost", "127.0.0.1"], false), (["a", "a"], false), (["a", "b"], true)]
    {
        let dir = temp();
        let path = dir.path().display().to_string();
        run(&["init", &path, "--host", hosts[0], "--host", hosts[1], "--config-only"]).with_code(0);
        let text = fs::read_to_string(dir.path().join("cluster.toml")).expect("a configuration");
        assert_eq!(text.contains("\nmax_clock_offset_ms = 5\n"), has_offset, "{hosts:?}");
    }
}
