//! What earlier releases stored opens, and goes on under the newest rules. `tests/stored/make.py`
//! makes the samples.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;

use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{eventually, run};

/// The samples of one release, and what the bank said when they were made.
#[derive(Deserialize)]
struct Sample {
    #[serde(skip)]
    place: PathBuf,
    cluster_id: String,
    clusters: u16,
    servers: u16,
    accounts: u64,
    balance: u64,
    balances: Vec<u64>,
    transactions: Vec<Told>,
}

#[derive(Deserialize)]
struct Told {
    id: String,
    transfer: Option<String>,
    outcome: String,
}

fn samples() -> Vec<Sample> {
    let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
    let releases = std::fs::read_dir(place).expect("the samples").map(|entry| entry.expect("one").path());
    let samples = releases.filter(|place| place.is_dir()).map(|place| {
        let text = std::fs::read(place.join("expected.json")).expect("what it must hold");
        Sample { place, ..serde_json::from_slice(&text).expect("JSON") }
    });
    samples.collect()
}

impl Sample {
    /// The highest level of its release.
    fn level(&self) -> u32 {
        match self.place.file_name().and_then(|release| release.to_str()) {
            Some("0.1.0") => 0,
            Some("0.2.0") => 4,
            other => panic!("add the level of release {other:?}"),
        }
    }

    /// The servers of this bank, which are not started and have no directories yet.
    fn servers(&self) -> Processes {
        let Sample { cluster_id, clusters, servers, accounts, balance, .. } = self;
        let mut text = format!(
            "cluster_id = \"{cluster_id}\"\nclusters = {clusters}\nservers_per_cluster = {servers}\n\
             accounts = {accounts}\ninitial_balance = {balance}\nallow_admin = true\n[servers]\n"
        );
        for (port, server) in free_ports(usize::from(clusters * servers)).iter().zip(1..) {
            text += &format!("S{server} = \"127.0.0.1:{port}\"\n");
        }
        Processes::builder().config(&text).prepare()
    }

    fn unpack(&self, archive: &str, to: &Path) {
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(self.place.join(archive)).args(["--strip-components", "1", "-C"]).arg(to);
        assert!(tar.status().expect("tar runs").success());
    }

    /// Moves one unit from the first account to the last one, which is in another shard.
    fn pay(&mut self, all: &Processes) {
        assert_eq!(Guest::of(all, 1).ask(&format!("TRANSFER 1 {} 1", self.accounts)), "+OK");
        self.balances[0] -= 1;
        *self.balances.last_mut().expect("accounts") += 1;
    }

    /// Checks all balances and outcomes. Repetitions of the transfers change nothing.
    fn check(&self, all: &Processes) {
        let mut guest = Guest::of(all, 1);
        for Told { id, transfer, outcome } in &self.transactions {
            // Releases up to 0.2.0 answered with a simple string.
            assert_eq!(guest.ask(&format!("TXN {id}")), outcome.trim_start_matches('+'), "{id}");
            if let Some(transfer) = transfer {
                let said = guest.ask(&format!("TRANSFER {transfer} ID {id}"));
                assert_eq!(said == "+OK", outcome.ends_with("committed"), "{id}: {said}");
            }
        }
        let stored: Vec<String> = (1..=self.accounts).map(|a| guest.ask(&format!("BALANCE {a}"))).collect();
        let expected: Vec<String> = self.balances.iter().map(|units| format!(":{units}")).collect();
        assert_eq!(stored, expected);
    }
}

/// Pays from one shard to the other with named accounts. Later calls are repetitions.
fn pay_by_name(all: &Processes) {
    let [payer, payee] = [1, 2].map(|shard| name_in(all, shard));
    let mut guest = Guest::of(all, 1);
    guest.stamp(&format!("OPEN {payer} LIMIT 100"));
    guest.stamp(&format!("OPEN {payee}"));
    guest.stamp(&format!("TRANSFER {payer} {payee} 7 KEY once"));
    assert_eq!([payer, payee].map(|name| guest.ask(&format!("BALANCE {name}"))), [":-7", ":7"]);
}

pub fn reach_level(all: &Processes, level: u32) {
    for server in 1..=all.running.len() {
        eventually("the newest rules", || (all.status(server)?.level == level).then_some(()));
    }
}

#[test]
fn directories_of_earlier_releases_open_and_reach_the_newest_level() {
    for mut sample in samples() {
        let mut all = sample.servers();
        let servers = 1..=all.running.len();
        sample.unpack("data.tar.gz", all.dir.path());
        let verified = run(&["wal", "verify", &all.dir.path().display().to_string()]).with_code(0);
        assert_eq!(verified.out.matches("sound").count(), all.running.len(), "{}", verified.out);

        // Under the old rules, under the newest ones, and from a log that contains both.
        for level in [sample.level(), HIGHEST_LEVEL, HIGHEST_LEVEL] {
            for server in servers.clone() {
                all.launch_with_level(server, level);
            }
            for server in servers.clone() {
                all.listens(server);
            }
            all.begins();
            reach_level(&all, level);
            sample.check(&all);
            sample.pay(&all);
            if level == HIGHEST_LEVEL {
                pay_by_name(&all);
            }
            sample.check(&all);
            for server in servers.clone() {
                all.kill(server);
            }
        }
    }
}

#[test]
fn backups_of_earlier_releases_are_restored() {
    for mut sample in samples() {
        let mut all = sample.servers();
        let copy = all.dir.path().join("copy");
        let restored = all.dir.path().join("restored");
        std::fs::create_dir(&copy).expect("a new directory");
        sample.unpack("backup.tar.gz", &copy);
        let [from, to] = [&copy, &restored].map(|path| path.display().to_string());
        run(&["restore", &from, "--to", &to, "--cluster-id", &sample.cluster_id]).with_code(0);
        for server in 1..=all.running.len() {
            std::fs::rename(restored.join(format!("S{server}")), all.place(server)).expect("a directory");
            all.launch(server);
        }
        for server in 1..=all.running.len() {
            all.listens(server);
        }
        all.begins();
        reach_level(&all, HIGHEST_LEVEL);
        sample.check(&all);
        sample.pay(&all);
        pay_by_name(&all);
        sample.check(&all);
    }
}
