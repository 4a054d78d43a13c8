//! What earlier releases stored opens, and goes on under the newest rules. `tests/stored/make.py`
//! makes the samples.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use shardpaxosbank::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};

use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{eventually, put, run};

/// The samples of one release, and what the bank said when they were made.
#[derive(Deserialize)]
struct Sample {
    #[serde(skip)]
    place: PathBuf,
    level: u32,
    cluster_id: String,
    clusters: u16,
    #[serde(default)]
    added_clusters: u16,
    servers: u16,
    accounts: u64,
    balance: u64,
    /// The numbered accounts that have moved to each cluster.
    #[serde(default)]
    moved: BTreeMap<String, Vec<u64>>,
    /// The fields of the lineup of each cluster whose servers have changed.
    #[serde(default)]
    lineups: BTreeMap<String, BTreeMap<String, serde_json::Value>>,
    balances: Vec<u64>,
    transactions: Vec<Told>,
    /// Retries and reads of named accounts, each with its reply. A `|` separates the parts of a
    /// reply, and an error has only its code.
    #[serde(default)]
    replies: BTreeMap<String, String>,
    /// Retries of HTTP requests, each with its status.
    #[serde(default)]
    http_statuses: BTreeMap<String, u16>,
    /// The text of a file with a header, whose rows an import has booked and recorded.
    imported_file: Option<String>,
}

#[derive(Deserialize)]
struct Told {
    id: String,
    transfer: Option<String>,
    outcome: String,
}

/// Runs a test with the samples of all releases at once, because it mostly waits for servers. The
/// thread of a failure has the name of the release.
fn with_each_sample(test: impl Fn(Sample) + Sync) {
    std::thread::scope(|scope| {
        for sample in samples() {
            let thread = std::thread::Builder::new().name(sample.place.display().to_string());
            thread.spawn_scoped(scope, || test(sample)).expect("a thread");
        }
    });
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
    /// The servers of this bank, which are not started and have no directories yet.
    fn servers(&self) -> Processes {
        let Sample { cluster_id, clusters, servers, accounts, balance, .. } = self;
        let mut text = format!(
            "cluster_id = \"{cluster_id}\"\nclusters = {clusters}\nservers_per_cluster = {servers}\n\
             accounts = {accounts}\ninitial_balance = {balance}\nallow_admin = true\n\
             [clients]\nrequire_id = false\n[servers]\n"
        );
        let ports = free_ports(usize::from((clusters + self.added_clusters) * servers));
        for (port, server) in ports.iter().zip(1..) {
            text += &format!("S{server} = \"127.0.0.1:{port}\"\n");
        }
        for (cluster, accounts) in &self.moved {
            text = format!("moved.{cluster} = {accounts:?}\n{text}");
        }
        for (cluster, lineup) in &self.lineups {
            text += &format!("[lineups.{cluster}]\n");
            text.extend(lineup.iter().map(|(field, value)| format!("{field} = {value}\n")));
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
            // The samples up to level 4 have a simple string as the answer.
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

    /// Checks that retries and reads get the replies that they got from the release. A
    /// refusal adds a line to a statement (L15), so only the last check sends refused requests.
    fn check_named_accounts(&self, all: &Processes, is_last: bool) {
        let mut guest = Guest::of(all, 1);
        for request in self.replies.keys() {
            guest.send(request);
        }
        for (request, expected) in &self.replies {
            // L16: a closed account refuses its opening.
            let has_risen =
                || (1..=all.running.len()).all(|server| all.status(server).is_some_and(|it| it.level > 9));
            let expected = if request == "OPEN closed/USD" && has_risen() { "-CLOSED" } else { expected };
            assert_eq!(whole_reply(&mut guest), expected, "{request}");
        }

        for (request, status) in self.http_statuses.iter().filter(|(_, status)| **status < 400 || is_last) {
            let mut guest = Guest::of(all, 1);
            guest.send(request);
            let line = guest.line();
            assert!(line.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {line}");
        }

        if let Some(text) = &self.imported_file {
            let file = put(all.dir.path(), "imported.csv", text);
            let undone = run(&["import", "--config", &all.path, &file, "--undo", "--dry-run"]).with_code(0);
            assert_eq!(undone.out.lines().count(), text.lines().count(), "L14: {undone:?}");
        }
    }
}

/// Reads a reply with all its elements, in the form of [`Sample::replies`].
fn whole_reply(guest: &mut Guest) -> String {
    let first = guest.reply();
    if let Some((code, _)) = first.split_once(' ')
        && code.starts_with('-')
    {
        return code.into();
    }

    let elements = first.strip_prefix('*').map_or(0, |count| count.parse().expect("a length"));
    let mut reply = first;
    for _ in 0..elements {
        reply += "|";
        reply += &whole_reply(guest);
    }
    reply
}

/// Tells the data directories where their cold directories are now.
fn mend_cold_paths(all: &Processes) {
    for server in 1..=all.running.len() {
        let cold = all.place(server).with_extension("cold");
        if cold.exists() {
            put(&all.place(server), "cold-dir", &format!("{}\n", cold.display()));
        }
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
    with_each_sample(|mut sample| {
        let mut all = sample.servers();
        let servers = 1..=all.running.len();
        sample.unpack("data.tar.gz", all.dir.path());
        mend_cold_paths(&all);
        let verified = run(&["wal", "verify", &all.dir.path().display().to_string()]).with_code(0);
        // Each server has a log, and a journal if the bank has named accounts.
        let parts = if sample.replies.is_empty() { 1 } else { 2 };
        assert_eq!(verified.out.matches("sound").count(), parts * all.running.len(), "{}", verified.out);

        // At the serving level, at the highest one, and from a log that contains both. The larger
        // banks of later releases take long to check, so `make test` starts them only once.
        let levels: &[u32] = match cfg!(feature = "full") || sample.replies.is_empty() {
            true => &[SERVING_LEVEL.max(sample.level), HIGHEST_LEVEL, HIGHEST_LEVEL],
            false => &[HIGHEST_LEVEL],
        };
        for (round, &level) in levels.iter().enumerate() {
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
            pay_by_name(&all);
            sample.check(&all);
            sample.check_named_accounts(&all, round + 1 == levels.len());
            for server in servers.clone() {
                all.kill(server);
            }
        }
    });
}

#[test]
fn backups_of_earlier_releases_are_restored() {
    with_each_sample(|mut sample| {
        let mut all = sample.servers();
        let copy = all.dir.path().join("copy");
        let restored = all.dir.path().join("restored");
        std::fs::create_dir(&copy).expect("a new directory");
        sample.unpack("backup.tar.gz", &copy);
        let [from, to] = [&copy, &restored].map(|path| path.display().to_string());
        if !sample.replies.is_empty() {
            run(&["audit", "--backup", &from]).with_code(0);
        }
        let mut restore = vec!["restore", &from, "--to", &to, "--cluster-id", &sample.cluster_id];
        // A follower of wire version 19 has not recorded whether the numbered accounts have
        // changed.
        if run(&["backup", "verify", &from]).with_code(0).out.contains("needs --numbered-from-image") {
            assert!(copy.join("followed").exists());
            run(&restore).with_code(2);
            restore.push("--numbered-from-image");
        }
        run(&restore).with_code(0);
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
        sample.check_named_accounts(&all, true);
    });
}
