//! Every report of the prompt, after every event that restarts or replaces a server or a
//! coordinator.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Stdio;

use crate::support::{bank, put, temp};

/// C1 commits three transfers in the first set, and C2 one. The second set adds one in each.
const SETS: &str = "1,\"(1, 2, 1)\"\n,\"(2, 1, 1)\"\n,\"(1001, 1, 3)\"\n2,\"(5, 1005, 4)\"\n";
const REPORTS: [&str; 12] = [
    "performance",
    "views",
    "log",
    "balance 5",
    "db",
    "total",
    "history 5",
    "locks",
    "status",
    "slot 1",
    "wal S1",
    "reshard",
];
/// This command only prints [`SEPARATOR`] while no link is cut.
const SEPARATING: &str = "\nheal\n";
const SEPARATOR: &str = "no link is cut";

struct Event {
    flags: &'static [&'static str],
    commands: &'static str,
    /// The commits that the reports cover: in all, in C1 and in C2.
    commits: [u64; 3],
    /// The transfers in the logs of C1 and C2.
    logged: [u64; 2],
}

const fn harmless(commands: &'static str) -> Event {
    Event { flags: &[], commands, commits: [4, 4, 2], logged: [4, 2] }
}

const EVENTS: [Event; 11] = [
    harmless("fail S1\nrecover S1"),
    harmless("crash S1\nrestart S1"),
    harmless("crash all\nrestart all"),
    harmless("crash S2\nrestart S2 --rejoin"),
    harmless("fail S1\ncrash S2\nrecover all"),
    harmless("partition [S1]\nheal"),
    harmless("CF1 7 1007 1\nwait"),
    Event { commits: [5, 5, 3], logged: [5, 3], ..harmless("CF 7 1007 1\nwait") },
    Event { logged: [1, 1], ..harmless("reshard --apply") },
    Event { logged: [1, 1], ..harmless("crash S3\nreshard --apply\nreshard --undo\nrecover all") },
    Event { flags: &["--reset-each-set"], commands: "crash S1", commits: [1, 1, 1], logged: [1, 1] },
];

/// Returns the output of each report, after the event has happened between the two sets.
fn reports_after(event: &Event) -> [String; REPORTS.len()] {
    let dir = temp();
    let path = put(dir.path(), "sets.csv", SETS);
    let shape = ["run", &path, "--interactive", "--clusters", "2", "--accounts", "2000"];
    let mut command = bank(&[&shape[..], event.flags].concat());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("bank starts");
    let typed = format!("next\n{}\nnext{SEPARATING}{}\n", event.commands, REPORTS.join(SEPARATING));
    child.stdin.take().expect("it is piped").write_all(typed.as_bytes()).expect("it reads");
    let ran = child.wait_with_output().expect("it ends");
    let [said, logged] = [ran.stdout, ran.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    let all = format!("{}:\n{said}{logged}", event.commands);
    assert!(ran.status.success() && !all.to_lowercase().contains("error"), "{all}");
    Vec::from_iter(said.split(SEPARATOR).skip(1).map(str::to_string)).try_into().expect(&all)
}

/// Returns the words of the lines that begin with `start`, without the rules of tables.
fn rows<'a>(report: &'a str, start: &str) -> Vec<Vec<&'a str>> {
    let lines = report.lines().filter(|line| line.trim_start_matches([' ', '│']).starts_with(start));
    lines.map(|line| line.split([' ', '│', '┆']).filter(|word| !word.is_empty()).collect()).collect()
}

#[cfg_attr(feature = "full", test)]
fn every_report_agrees_with_what_was_run_after_every_event() {
    for event in &EVENTS {
        let [performance, views, log, balance, db, total, history, locks, status, slot, wal, reshard] =
            &reports_after(event);
        let check = |holds: bool, report: &str| assert!(holds, "after {:?}:\n{report}", event.commands);
        check(performance.contains(&format!("({} in ", event.commits[0])), performance);
        for server in 1..=6 {
            let cluster = (server - 1) / 3;
            let name = format!("S{server} in");
            check(rows(performance, &name)[0][4] == event.commits[1 + cluster].to_string(), performance);
            let has = |what: &str| log.contains(&format!("S{server} has {what}"));
            check(
                has(&format!("all {}", event.logged[cluster])) || event.logged[cluster] == 1 && has("it"),
                log,
            );
            check(rows(slot, &name)[0][3] == "applied", slot);
        }
        let banks = Vec::from_iter(views.split("A reshard restarted"));
        check(banks.len() == 1 + event.commands.matches("reshard").count(), views);
        for bank in banks {
            let ballots = Vec::from_iter(bank.split(' ').filter(|word| word.contains(".S")));
            check(ballots.len() >= 2 && BTreeSet::from_iter(&ballots).len() == ballots.len(), views);
        }
        check(rows(balance, "5 ") == [["5", "6", "6", "6"]], balance);
        check(rows(db, "5 ") == [["5", "6", "6", "6", "1005", "14", "14", "14"]], db);
        check(total.contains("Total: 20000 units, as when the bank began"), total);
        check(matches!(&rows(history, "-")[..], [row] if row[..3] == ["-4", "1005", "6"]), history);
        check(locks.contains("No account is locked"), locks);
        check(status.contains("all of their servers are up"), status);
        check(wal.contains("1005"), wal);
        check(reshard.contains("After 1 move, 0 %"), reshard);
    }
}
