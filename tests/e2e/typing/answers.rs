//! The answers of the prompt about logs, money and speed, from threads and from processes.

use std::sync::atomic::{AtomicBool, Ordering};

use shardpaxosbank::client::{AccountId, Bank};

use super::Screen;
use crate::support::processes::Processes;
use crate::support::{LIMIT, bank, eventually, put, temp};

/// A leader fails, and a transfer aborts. Four transfers commit in C1, one of them also in C2.
const SETS: &str = "1,\"(1, 2, 3)\",\"[S1, S2, S3, S4, S5, S6, S7, S8, S9]\",\"[S1, S4, S7]\"\n\
                    ,\"(1, 1001, 4)\"\n,\"(1, 2, 500)\"\n,(1)\n,LF\n,\"(3, 4, 1)\"\n,\"(5, 6, 1)\"\n";

/// The words of the first line that begins with `start`, behind that.
fn row<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    let line = text.lines().find_map(|line| line.strip_prefix(start));
    line.unwrap_or_else(|| panic!("no {start:?} in\n{text}")).split_whitespace().collect()
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

#[cfg_attr(feature = "full", test)]
fn performance_fits_a_screen_and_counts_neither_aborts_nor_idle_time() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["run", &put(dir.path(), "sets.csv", SETS)]), dir.path());
    screen.wait_for("(next: set 1)> ");
    assert_has(&screen.ask("next"), &["for 1 failover", "Failover in C1: the leader S"]);
    let said = screen.ask("performance");
    assert!(said.lines().count() <= 22 && said.lines().all(|line| line.chars().count() <= 80), "{said}");
    assert_has(&said, &["commits a second (4 in ", "Failover to a new leader: S"]);
    let commits = |n: u16| row(&said, &format!("S{n} in C{}", n.div_ceil(3)))[1];
    let mut first = [1, 2, 3].map(commits);
    first.sort_unstable();
    assert_eq!((first, [4, 5, 6].map(commits), commits(7)), (["2", "4", "4"], ["1"; 3], "0"), "{said}");
    let bars = said.lines().filter(|line| line.starts_with("latency ≤"));
    let counts = bars.map(|line| line.split_whitespace().last().and_then(|count| count.parse::<u64>().ok()));
    assert_eq!(counts.sum::<Option<u64>>(), Some(5), "the read is no transfer:\n{said}");

    // The leader of C1 has applied all commits, so its rate is that of the bank, however late one
    // asks.
    screen.ask("recover all");
    let later = screen.ask("performance");
    let rate = row(&said, "")[0];
    assert_eq!(row(&later, "")[0], rate);
    assert!((1..=3).any(|n| row(&later, &format!("S{n} in C1"))[1..3] == ["4", rate]), "{later}");
    let caught_up = [1, 2, 3].map(|n| row(&later, &format!("S{n} in C1"))[1]);
    assert_eq!(caught_up, ["4"; 3], "{later}");
    assert_has(&screen.ask("performance --all"), &["insufficient-balance", "p95", "msgs in"]);
}

#[cfg_attr(feature = "full", test)]
fn logs_and_money_are_right_while_servers_are_down_or_stale() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["demo"]), dir.path());
    screen.wait_for("(next: set 1)> ");
    screen.ask("transfer 1 2 3");
    assert_has(&screen.ask("fail s1, S4"), &["S1 and S4 have failed"]);
    screen.ask("transfer 1 1001 4");
    screen.ask("hold 2001 1 6 KEY table TTL 3600");
    screen.ask("crash S9");
    let right = "Total: 30000 units, as when the bank began.";
    let total = screen.ask("total");
    assert_has(&total, &[right, "S1: 10000*  S2: 9996  S3: 9996", "S4: 10000*  S5: 10004", "S9: —"]);
    assert_eq!(row(&total, "│ C3").iter().rev().nth(3), Some(&"6"), "it is reserved:\n{total}");
    let logs = screen.ask("PrintDatastore");
    for phase in ["prepare", "commit"] {
        assert_eq!(logs.matches(&format!("(1, 1001, 4) ↔ {phase}")).count(), 2, "{logs}");
    }
    assert_has(&logs, &["S1* has the first 1", "S2 has all 3", "S4* has none", "S9 has crashed"]);
    let balances = screen.ask("balance [1, 1001, 3001]");
    assert_eq!(row(&balances, "      1"), ["7*", "3", "3", "│", "1001", "10*", "14", "14"]);
    assert_has(&balances, &["there is no account 3001"]);

    assert!(screen.ask("recover all").starts_with("S1, S4 and S9 are back"));
    assert_has(&screen.ask("log C1"), &["S1 has all 2"]);
    screen.ask("crash C2");
    assert_has(&screen.ask("total"), &["The total is not known now: no server of C2"]);
    assert!(screen.ask("restart all").starts_with("S4, S5 and S6 have restarted"));
    assert_has(&screen.ask("total"), &[right]);
}

#[cfg_attr(feature = "full", test)]
fn under_load_logs_agree_and_servers_crash_together() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["demo", "--load"]), dir.path());
    screen.wait_for("(next: set 1)> ");
    screen.ask("transfer 1 2 1");
    let headline = "a second by all clients. Latencies are of your own transfers.";
    eventually("a rate", || screen.ask("performance").contains(headline).then_some(()));
    eventually("equal logs", || (screen.ask("log").matches(" has all ").count() == 9).then_some(()));
    let said = screen.ask("crash all");
    assert!(said.contains("C2 has no majority") && !said.contains("Failover"), "{said}");
    let said = screen.ask("performance");
    assert!(!said.contains("Failover"), "{said}");
    assert_eq!(row(&said, "S4 in C2 ")[1..], ["—"; 6], "{said}");
}

/// Ends the load when it is dropped, so that a failed assertion ends the test.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg_attr(feature = "full", test)]
fn the_prompt_of_a_busy_bank_shows_its_rates_and_no_wrong_total() {
    let mut all = Processes::builder().clusters(2).start();
    let mut screen = Screen::start(bank(&["client", "--config", &all.path]), all.dir.path());
    screen.wait_for("bank> ");
    let right = "Total: 2000 units, as when the bank began.";
    let is_over = AtomicBool::new(false);
    let library = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let other = library.session().expect("a session");
    std::thread::scope(|scope| {
        let _end = End(&is_over);
        scope.spawn(|| {
            let accounts = [(1, 11), (11, 1)].into_iter().cycle();
            for (from, to) in accounts.take_while(|_| !is_over.load(Ordering::Relaxed)) {
                other.transfer(AccountId(from), AccountId(to), 7).expect("it commits");
            }
        });
        let is_busy =
            |said: &String| said.contains("a second by all clients") && row(said, "S4 in C2")[2] != "0";
        eventually("a rate", || Some(screen.ask("performance")).filter(is_busy));
        for _ in 0..5 {
            let said = screen.ask("total");
            assert!(said.starts_with(right) || said.starts_with("The total is not known now"), "{said}");
        }
    });
    all.kill(6);
    // S6 may have been the leader, and then the others lack a transfer until they have elected one.
    let is_known = |said: &String| !said.starts_with("The total is not known now: without a leader");
    assert_has(&eventually("a total", || Some(screen.ask("total")).filter(is_known)), &[right, "S6: —"]);
    assert_has(&screen.ask("log"), &["(1, 11, 7) ↔", "S6 has crashed"]);
    screen.ask("fail S2");
    assert_has(
        &screen.ask("recover all"),
        &["S2 is back", "error: S6 is not running; start it where it runs"],
    );
}
