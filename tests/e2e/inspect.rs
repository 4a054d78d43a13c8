//! `bank wal` and `bank log` on directories that servers have left, with and without snapshots.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use shardpaxosbank::client::{AccountId, Bank, Transfer};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::workload::{SetFileOptions, random_set_file};

use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, audit, audit_set, data, eventually, put, run, set_text, temp, typed};

/// The committed transactions that `bank log` lists, and the ranges of slots that it reports as
/// missing.
pub fn listed(dir: &Path) -> (Vec<Value>, Vec<(u64, u64)>) {
    let ran = run(&["log", &dir.display().to_string(), "--json"]).with_code(0);
    let lines = ran.out.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    let (gaps, lines): (Vec<Value>, Vec<Value>) = lines.partition(|line| line.get("missing_from").is_some());
    let number = |gap: &Value, key: &str| gap[key].as_u64().expect("a slot");
    (lines, gaps.iter().map(|gap| (number(gap, "missing_from"), number(gap, "missing_to"))).collect())
}

pub fn transfer(row: &Value) -> (i64, i64, i64) {
    let number = |key: &str| row[key].as_i64().expect("a number");
    (number("from"), number("to"), number("amount"))
}

fn verify(dir: &Path, code: i32) -> String {
    run(&["wal", "verify", &dir.display().to_string()]).with_code(code).out
}

#[test]
fn the_logs_of_several_servers_are_told_apart() {
    let dir = temp();
    let kept = dir.path().join("bank");
    let file = put(dir.path(), "one.csv", "1,\"(1, 2, 3)\",\"[S1, S2, S3]\"\n");
    let place = kept.display().to_string();
    run(&["run", &file, "--clusters", "1", "--json", "--data-dir", &place]).with_code(0);
    let together = run(&["log", &place]).with_code(0).out;
    let names: Vec<&str> = together.lines().filter(|line| line.ends_with(':')).collect();
    assert_eq!(names, ["S1:", "S2:", "S3:"], "{together}");
    let (lines, _) = listed(&kept);
    assert_eq!(lines.iter().map(|line| &line["server"]).collect::<Vec<_>>(), ["S1", "S2", "S3"]);
    let (alone, _) = listed(&kept.join("S1"));
    assert!(alone.iter().all(|line| line.get("server").is_none()), "{alone:?}");
}

#[test]
fn a_server_that_stops_at_once_lists_its_last_transfer() {
    let mut all = Processes::builder().clusters(3).start();
    let leader = all.leader(1..=3);
    // With a key in use, a leaving leader logs the time, and that slot would tell what is decided.
    assert_eq!(Guest::of(&all, leader).ask("TRANSFER 1 2 3"), "+OK");
    all.stop(leader);
    assert_eq!(listed(&all.place(leader)).0.iter().map(transfer).collect::<Vec<_>>(), [(1, 2, 3)]);
}

#[test]
fn the_log_of_a_killed_server_lists_its_last_transfer_or_says_that_it_may_lack_it() {
    let mut all =
        Processes::builder().clusters(1).settings("[timeouts]\nelection_timeout_ms = 3600000").start();
    let leader = all.leader(1..=3);
    assert_eq!(Guest::of(&all, leader).ask("TRANSFER 1 2 3"), "+OK");
    all.kill(leader);
    let ran = run(&["log", &all.place(leader).display().to_string()]).with_code(0);
    assert!(ran.out.contains("(1, 2, 3)") != ran.err.contains("may be committed"), "{ran:?}");
}

#[cfg_attr(feature = "full", test)]
fn a_log_lists_exactly_what_the_clients_were_told() {
    let dir = temp();
    let kept = dir.path().join("bank");
    let file = data("cross.csv").display().to_string();
    let run_it = || {
        let ran = run(&["run", &file, "--json", "--data-dir", &kept.display().to_string()]).with_code(0);
        let rows = ran.sets().into_iter().flat_map(|set| set["results"].as_array().expect("rows").clone());
        let committed = rows.filter(|row| row["outcome"] == "committed").map(|row| transfer(&row));
        committed.collect::<Vec<_>>()
    };
    let mut told = [run_it(), run_it()].concat();
    assert!(!told.is_empty());
    let topology = Topology::default();
    let mut all = BTreeMap::new();
    for shard in topology.roster().shards() {
        let mut logs: Vec<_> = topology
            .roster()
            .servers_of(shard)
            .map(|server| listed(&kept.join(server.to_string())))
            .collect();
        let shortest = logs.iter().map(|(lines, _)| lines.len()).min().expect("three servers");
        for (lines, gaps) in &mut logs {
            assert_eq!(*gaps, []);
            all.extend(lines.iter().map(|line| (line["id"].to_string(), transfer(line))));
            lines.truncate(shortest);
        }
        assert!(logs.iter().all(|log| *log == logs[0]), "{shard}");
    }
    let mut listed: Vec<_> = all.into_values().collect();
    listed.sort_unstable();
    told.sort_unstable();
    assert_eq!(listed, told);
    assert_eq!(verify(&kept, 0).lines().filter(|line| line.ends_with(": sound")).count(), 9);

    // One wrong byte is reported with its place, and the file stays unchanged.
    let segment = kept.join("S5/wal-00000001.seg");
    let mut bytes = std::fs::read(&segment).expect("a segment");
    bytes[4096 + 20] ^= 1;
    std::fs::write(&segment, &bytes).expect("a segment");
    let text = verify(&kept, 1);
    assert!(text.contains("S5/wal-00000001.seg at offset 4096: bad checksum of a record header"), "{text}");
    assert_eq!(std::fs::read(&segment).expect("a segment"), bytes);
    let dumped = run(&["wal", "dump", &kept.join("S5").display().to_string(), "--json"]).with_code(1);
    assert!(dumped.err.contains("at offset 4096") && dumped.out.lines().count() > 2);
    // A directory without an identity is not skipped either.
    std::fs::remove_file(kept.join("S8/identity")).expect("remove");
    for dir in [kept.clone(), kept.join("S8")] {
        let text = verify(&dir, 1);
        assert!(text.contains("S8/identity: missing, but there is a log"), "{text}");
    }
    let wrong = run(&["wal", "verify", &dir.path().join("nowhere").display().to_string()]).with_code(2);
    assert!(wrong.err.contains("nowhere: cannot be read"), "{}", wrong.err);
}

/// The lines that `bank wal dump` prints for a directory with these arguments.
fn dumped(dir: &Path, arguments: &[&str]) -> Vec<String> {
    let place = dir.display().to_string();
    let ran = run(&[&["wal", "dump", &place], arguments].concat()).with_code(0);
    assert_eq!(ran.err, "");
    ran.out.lines().map(String::from).collect()
}

#[cfg_attr(feature = "full", test)]
fn a_dump_of_some_slots_shows_those_and_no_others() {
    let dir = temp();
    let kept = dir.path().join("bank");
    let file = data("cross.csv").display().to_string();
    run(&["run", &file, "--json", "--data-dir", &kept.display().to_string()]).with_code(0);
    let slot = |line: &String| {
        let record: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
        record["slot"].as_u64().expect("a slot")
    };
    for dir in [kept.join("S1"), kept] {
        let text = dumped(&dir, &[]);
        let json = dumped(&dir, &["--json"]);
        let slots: Vec<u64> = json.iter().map(slot).collect();
        assert_eq!(text.len(), json.len(), "a line for each record");
        let last = *slots.iter().max().expect("a log");
        assert!(last > 7 && slots.contains(&0), "a promise is about no slot: {slots:?}");
        for (argument, from, to) in [
            ("3..5".to_string(), 3, 5),
            ("4".to_string(), 4, 4),
            (format!("1..{}", u64::MAX), 1, u64::MAX),
            (format!("{last}..{}", last + 1000), last, last + 1000),
            (format!("{}", last + 1), last + 1, last + 1),
        ] {
            let wanted = |lines: &[String]| -> Vec<String> {
                let some = lines.iter().zip(&slots).filter(|(_, slot)| (from..=to).contains(*slot));
                some.map(|(line, _)| line.clone()).collect()
            };
            let some_text = dumped(&dir, &["--slot", &argument]);
            let some_json = dumped(&dir, &["--json", "--slot", &argument]);
            assert_eq!((&some_text, &some_json), (&wanted(&text), &wanted(&json)), "{argument}");
            assert_eq!(some_json.is_empty(), from > last, "{argument}");
            assert!(some_json.iter().map(slot).all(|slot| (from..=to).contains(&slot)), "{argument}");
            // The readable output contains the slot as well.
            let told = |line: &String| line.split_once(" slot ")?.1.split(' ').next()?.parse::<u64>().ok();
            assert!(some_text.iter().filter_map(told).all(|slot| (from..=to).contains(&slot)), "{argument}");
        }
        let place = dir.display().to_string();
        for wrong in ["5..3", "x", "3..", "..3", "-1"] {
            let ran = run(&["wal", "dump", &place, &format!("--slot={wrong}")]).with_code(2);
            assert!(ran.out.is_empty() && ran.err.contains("5..9, or 5"), "{ran:?}");
        }
    }
}

/// Snapshots every MiB, and no log that is not needed. All money must be there after each restart,
/// the disk use must stay bounded, and all servers must list the same remaining transactions.
#[cfg_attr(feature = "full", test)]
fn a_bank_goes_on_from_its_snapshots() {
    let topology = Topology { clusters: 1, servers_per_cluster: 3, accounts: 400, initial_balance: 1000 };
    let flags = ["--clusters", "1", "--accounts", "400", "--balance", "1000", "--json"];
    let keep = ["--snapshot-mib", "1", "--audit-mib", "0"];
    let dir = temp();
    let kept = dir.path().join("bank");
    let kept_text = kept.display().to_string();
    let options = SetFileOptions { sets: 1, reads: false, failures: false, ..SetFileOptions::default() };
    let mut before = None;
    for round in 0..3 {
        let rows = random_set_file(round, &topology, 400_000, &options);
        let file = put(dir.path(), "random", &rows);
        run(&[&["run", &file, "--data-dir", &kept_text][..], &flags, &keep].concat()).with_code(0);
        let file = put(dir.path(), "audit", &(set_text(1, &topology, &[]) + &audit_set(2, &topology)));
        let ran = run(&[&["run", &file, "--data-dir", &kept_text][..], &flags, &keep].concat()).with_code(0);
        let balances = audit(ran.sets().last().expect("a set"), &topology);
        assert_eq!(balances.values().sum::<u64>(), 400 * 1000);
        assert_ne!(before.replace(balances.clone()), Some(balances), "something happened");

        let text = verify(&kept, 0);
        let expected = if round == 0 { "snapshot" } else { "snapshots of slots" };
        assert_eq!(
            text.lines().filter(|l| l.contains(expected) && !l.contains("no snap")).count(),
            3,
            "{text}"
        );
        let mut logs = Vec::new();
        for server in topology.roster().servers() {
            let place = kept.join(server.to_string());
            let segments = std::fs::read_dir(&place).expect("a directory").filter(|entry| {
                entry.as_ref().expect("an entry").file_name().to_string_lossy().starts_with("wal-")
            });
            assert!(segments.count() <= 4, "two times a MiB, and what is made ahead");
            logs.push(listed(&place));
        }
        let begins = logs.iter().filter_map(|(_, gaps)| Some(gaps.first()?.1)).max().unwrap_or(0);
        assert!(round < 2 || begins > 0, "the oldest segment is still there");
        let slot = |line: &Value| line["slot"].as_u64().expect("a slot");
        let ends = logs.iter().filter_map(|(lines, _)| lines.last().map(slot)).min().expect("three servers");
        for (lines, gaps) in &mut logs {
            assert!(gaps.iter().all(|gap| gap.0 == 1) && gaps.len() <= 1, "{gaps:?}");
            lines.retain(|line| (begins + 1..=ends).contains(&slot(line)));
        }
        assert!(logs[0].0.len() > 1000 && logs.iter().all(|log| log.0 == logs[0].0));
    }
}

/// A key is any bytes. Programs get all of them, and a terminal none that it would obey.
#[test]
fn keys_are_listed_byte_for_byte() {
    let all = Processes::builder().start();
    let client = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let keys: [&[u8]; 3] = [b"a\xff\\", "b\u{202e}\u{1b}[31m\u{9b}é".as_bytes(), b"last"];
    for key in keys {
        let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
        client.transact(key, &[transfer]).expect("a transfer");
    }
    let place = all.place(all.leader(1..=3));
    let lines = eventually("two keys", || Some(listed(&place).0).filter(|lines| lines.len() >= 2));
    assert_eq!([&lines[0]["key"], &lines[0]["key_hex"]], [r"a\xff\\", "61ff5c"]);
    assert_eq!((lines[1]["key"].as_str().map(str::as_bytes), lines[1].get("key_hex")), (Some(keys[1]), None));
    let place = place.display().to_string();
    let history = ["client", "--config", &all.path, "history", "1"];
    for arguments in [&["log", &place][..], &history, &["log", &place, "--json"]] {
        let out = run(arguments).with_code(0).out;
        assert!(!out.contains(['\u{202e}', '\u{1b}', '\u{9b}', '\u{fffd}']), "{out:?}");
        assert!(arguments.contains(&"--json") || out.contains(r"b\xe2\x80\xae\x1b[31m\xc2\x9bé"), "{out}");
    }
}

#[test]
fn a_dump_shows_requests_of_named_accounts_and_the_lists_say_that_they_lack_them() {
    let all = Processes::builder().clusters(2).start();
    let [payer, payee] = [1, 2].map(|shard| name_in(&all, shard));
    let mut guest = Guest::of(&all, 1);
    guest.stamp(&format!("OPEN {payer} LIMIT 9"));
    guest.stamp(&format!("OPEN {payee}"));
    guest.stamp("OPEN {user0}\u{202e}/EUR");
    let stamp = guest.stamp(&format!("TRANSFER {payer} {payee} 7 KEY rent MEMO a\u{1b}[31m DATE 2026-11-30"));
    assert_eq!(guest.ask("TRANSFER 1 2 3"), "+OK");
    all.agree();

    let dump = run(&["wal", "dump", &all.dir.path().display().to_string()]).out;
    for part in [
        format!(" ms: open {payer} limit 9"),
        r"open {user0}\u202e/EUR".into(),
        format!(r#"transfer ({payer}, {payee}, 7) key "rent" memo "a\u{{1b}}[31m" date 2026-11-30"#),
    ] {
        assert!(dump.contains(&part), "{part}: {dump}");
    }
    let place = all.place(1).display().to_string();
    let has_outcome = || run(&["wal", "dump", &place]).out.contains(&format!(": commit at {stamp}"));
    eventually("the outcome", || has_outcome().then_some(()));
    let log = eventually("a transfer", || Some(run(&["log", &place])).filter(|log| !log.out.is_empty()));
    assert_eq!(log.out.lines().count(), 1, "{log:?}");
    assert!(log.with_code(0).err.contains("covers only numbered accounts"));

    let file = put(all.dir.path(), "none.csv", &set_text(1, &all.topology(), &["(1)".into()]));
    let said = typed(&["run", &file, "--config", &all.path], "log S1\nlog\ntotal\n");
    assert_eq!(said.matches("This covers only numbered accounts.").count(), 1, "{said}");
    assert!(
        said.contains("│ journal of named accounts") && said.contains("\njournal of named accounts"),
        "{said}"
    );
    assert!(said.contains("Total: 2000 units, as when the bank began"), "{said}");

    guest.send("INFO server");
    let mut lines = std::iter::repeat_with(|| guest.line()).take_while(|line| !line.is_empty());
    assert!(lines.any(|line| line == "shard_named_keys:1"));
}
