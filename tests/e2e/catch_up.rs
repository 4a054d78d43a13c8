//! A server was away for so long that nobody has the part of the log that it needs. It must install
//! the snapshot of another server, while the others continue their work.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use serde_json::Value;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::workload::{SetFileOptions, random_set_file};

use crate::support::processes::{Guest, Processes};
use crate::support::{Running, bank, eventually, numbered, put, run};

/// Runs transfers until `stop` is set, and counts the committed ones. The others lack money or meet
/// a cluster without a leader, which happens if the whole machine stalls for an election timeout.
fn load(dir: &Path, config: &str, topology: Topology, stop: &AtomicBool, committed: &AtomicU64) {
    let options = SetFileOptions { sets: 1, failures: false, invalid: false, ..SetFileOptions::default() };
    for seed in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let file = put(dir, "load.csv", &random_set_file(seed, &topology, 4_000, &options));
        let ran = Running::start(bank(&["run", &file, "--config", config, "--json", "--in-flight", "64"]))
            .finish()
            .with_code(0);
        // Checking every report against the schema would take longer than the load itself.
        let set: Value =
            if seed == 0 { ran.sets().remove(0) } else { serde_json::from_str(&ran.out).expect("JSON") };
        let performance = &set["performance"];
        let aborted = performance["aborted"].as_object().expect("counts by reason");
        let may_be = ["insufficient-balance", "no-quorum"];
        assert!(aborted.keys().all(|reason| may_be.contains(&reason.as_str())), "{aborted:?}");
        committed.fetch_add(performance["committed"].as_u64().expect("a number"), Ordering::Relaxed);
    }
}

/// The slots for which a server's log on disk contains a value, starting at `from`.
fn slots_with_values(place: &Path, from: u64) -> Vec<u64> {
    let range = format!("{from}..{}", u64::MAX);
    // The last group may be incomplete, because the server is running.
    let ran = run(&["wal", "dump", &place.display().to_string(), "--slot", &range, "--json"]);
    let records = ran.out.lines().map(|line| serde_json::from_str::<Value>(line).expect("a record"));
    let values = records.filter(|r| r["kind"] == "accept" || r["kind"] == "learn");
    values.map(|r| r["slot"].as_u64().expect("a slot")).collect()
}

#[cfg_attr(feature = "full", test)]
fn a_server_that_was_away_for_long_goes_on_from_a_snapshot() {
    // The state is large enough for several pieces, and servers keep as little log as that allows.
    let mut all =
        Processes::builder().accounts(40000).settings("[keep]\nsnapshot_mib = 1\naudit_mib = 0").start();
    let topology = all.topology();
    let stop = Arc::new(AtomicBool::new(false));
    let committed = Arc::new(AtomicU64::new(0));
    let client = {
        let dir = all.dir.path().to_path_buf();
        let config = all.path.clone();
        let stop = stop.clone();
        let committed = committed.clone();
        thread::spawn(move || load(&dir, &config, topology, &stop, &committed))
    };
    let applied = |all: &Processes, server| all.status(server).map_or(0, |status| status.applied.0);
    eventually("something to know", || (applied(&all, 3) > 100).then_some(()));
    all.kill(3);
    let known = *slots_with_values(&all.place(3), 1).last().expect("it was there for a while");
    let last = numbered(&all.place(3), "wal-", ".seg").pop().expect("a log");
    // A plain transfer takes only a few bytes of the log. This list is refused, and takes 24 KB.
    let filler = format!("TRANSACT 1 KEY filler{}", " TRANSFER 1 2 9999".repeat(1000));
    let words: Vec<String> = filler.split(' ').map(|word| format!("${}\r\n{word}", word.len())).collect();
    let filler = format!("*{}\r\n{}", words.len(), words.join("\r\n"));
    let mut guest = Guest::of(&all, 1);
    for other in [1, 2] {
        eventually("the log is gone that leads on from there", || {
            assert!(!client.is_finished(), "the load has ended");
            for _ in 0..10 {
                assert!(guest.ask(&filler).starts_with('-'));
            }
            let kept = numbered(&all.place(other), "wal-", ".seg");
            (kept[0] > last && slots_with_values(&all.place(other), 1)[0] > known + 1).then_some(())
        });
    }

    let before = applied(&all, 1).max(applied(&all, 2));
    let told = committed.load(Ordering::Relaxed);
    let mut command = all.command(3, "--format");
    command.env("RUST_LOG", "info");
    all.launch_as(3, command);
    all.listens(3);
    let running = all.running[2].as_mut().expect("it runs");
    running.complains_of("sends it the snapshot of slot");
    running.complains_of("S3 continues from the snapshot of slot");
    // The server gets everything that was decided before its return, and then the values decided
    // since.
    eventually("it has what the others had", || (applied(&all, 3) >= before).then_some(()));
    eventually("the load goes on", || (committed.load(Ordering::Relaxed) > told).then_some(()));
    let now = eventually("more is decided meanwhile", || {
        let now = applied(&all, 1).max(applied(&all, 2));
        (now > before).then_some(now)
    });
    eventually("it has what was decided meanwhile", || (applied(&all, 3) >= now).then_some(()));

    // The same holds on its disk, where the log has a gap that only the snapshot bridges.
    let newest = numbered(&all.place(3), "snapshot-", ".snap").pop();
    assert!(newest.is_some_and(|slot| slot > known + 1), "{newest:?} {known}");
    let log = slots_with_values(&all.place(3), 1);
    let behind = log.iter().find(|slot| **slot > known).expect("it votes again");
    assert!(*behind > known + 1, "slot {behind} follows {known}");
    all.kill(3);
    all.launch(3);
    all.listens(3);
    stop.store(true, Ordering::Relaxed);
    client.join().expect("every transfer is decided");
    all.agree();
    let damage = |server| all.status(server).expect("it runs").metrics.damage;
    assert_eq!([1, 2, 3].map(damage), [const { Vec::<String>::new() }; 3]);
}
