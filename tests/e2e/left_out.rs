//! `bank run --data-dir` with an unusable directory of one server. The bank runs without the
//! server, and gives it an empty directory on request.

use std::path::{Path, PathBuf};

use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::runner::report::{RowOutcome, ServerChange, ServerState};
use shardpaxosbank::internal::runner::{RunOptions, Runner};
use shardpaxosbank::internal::set_file::parse;
use shardpaxosbank::types::NodeId;
use tempfile::TempDir;

use crate::support::{Ran, agreed_balances, eventually, put, run, set_text, temp};

const SMALL: Topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 20, initial_balance: 100 };
const S4: NodeId = NodeId(4);
const COPIES: &str = "wal-00000000.seg.new";

fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).expect("a file");
    bytes[at] ^= 0x10;
    std::fs::write(path, bytes).expect("written");
}

fn names(kept: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(kept).expect("a directory").flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().display().to_string()).collect();
    names.sort();
    names
}

/// A bank of six servers whose directories are kept between runs, and a file with three transfers.
struct Kept {
    dir: TempDir,
    kept: PathBuf,
    text: String,
}

impl Kept {
    fn new() -> Kept {
        let dir = temp();
        let kept = dir.path().join("kept");
        let text = set_text(1, &SMALL, &["(1, 2, 5)".into(), "(11, 12, 5)".into(), "(3, 13, 5)".into()]);
        let bank = Kept { dir, kept, text };
        bank.run(0);
        bank
    }

    fn run(&self, code: i32) -> Ran {
        let file = put(self.dir.path(), "sets.csv", &self.text);
        let kept = self.kept.display().to_string();
        let size = ["--clusters", "2", "--accounts", "20", "--balance", "100"];
        run(&[&["run", &file, "--json", "--data-dir", &kept], &size[..]].concat()).with_code(code)
    }

    /// Damages both copies of the identity of S4, and returns how the program names the damage.
    fn damage_identity(&self) -> String {
        let place = self.kept.join("S4");
        flip(&place.join("identity"), 30);
        flip(&place.join(COPIES), 30);
        format!("{}/identity at offset 0: damaged", place.display())
    }

    fn runner(&self) -> Runner {
        let kept = self.kept.clone();
        let start = move || {
            let cluster = ThreadFleet::start(SMALL, Settings::default(), DataDir::Kept(kept.clone()))?;
            Ok(Box::new(cluster) as Box<dyn Fleet>)
        };
        let options = RunOptions { in_flight: 1, ..RunOptions::default() };
        Runner::new(Box::new(start), options, None).expect("it starts")
    }
}

#[test]
fn a_flipped_bit_in_each_of_two_files_is_repaired() {
    let bank = Kept::new();
    flip(&bank.kept.join("S4/identity"), 30);
    flip(&bank.kept.join("S4/mark"), 20);
    let said = bank.run(0).err;
    assert!(said.contains("identity at offset 0: damaged") && !said.contains("left out"), "{said}");
    assert!(!bank.run(0).err.contains("damaged"), "the first start repaired it");
}

#[cfg_attr(feature = "full", test)]
fn a_bank_runs_without_a_server_whose_directory_is_damaged() {
    let bank = Kept::new();
    let damage = bank.damage_identity();
    let ran = bank.run(0);
    assert!(ran.err.contains(&damage) && ran.err.contains("S4 is left out"), "{}", ran.err);
    assert_eq!(ran.out.matches("\"outcome\":\"committed\"").count(), 3, "{}", ran.out);

    // Without two of three servers there is no majority. The run is refused, and nothing is
    // changed.
    let aside = bank.dir.path().join("aside");
    std::fs::rename(bank.kept.join("S5"), &aside).expect("moved");
    std::fs::create_dir(bank.kept.join("S5")).expect("an empty directory");
    let refused = bank.run(2);
    assert!(refused.err.contains(&damage) && refused.err.contains("majority"), "{}", refused.err);
    std::fs::remove_dir_all(bank.kept.join("S5")).expect("removed");
    std::fs::rename(&aside, bank.kept.join("S5")).expect("moved back");
    bank.run(0);
}

#[cfg_attr(feature = "full", test)]
fn a_server_whose_directory_is_damaged_rejoins_with_an_empty_one() {
    let bank = Kept::new();
    bank.damage_identity();
    let mut runner = bank.runner();
    let state = |runner: &Runner| runner.servers.state(S4);
    let file = parse("sets.csv", bank.text.as_bytes(), &SMALL).expect("a sound file");
    let sets = &file.sets;
    assert_eq!(runner.servers.changes(&sets[0].live), [], "no set can bring S4 up");
    runner.run_set(&sets[0]).expect("it runs without S4");
    assert_eq!(state(&runner), ServerState::Crashed);
    assert!(runner.change(S4, ServerChange::Restart).is_err(), "its directory is as damaged as before");
    let old = runner.change(S4, ServerChange::Rejoin).expect("it starts on an empty directory");
    assert_eq!((old, state(&runner)), (Some(bank.kept.join("old/S4-1")), ServerState::Live));
    assert_eq!(names(&bank.kept), ["S1", "S2", "S3", "S4", "S5", "S6", "old"]);
    assert!(runner.change(S4, ServerChange::Rejoin).is_err(), "it runs");

    // S4 votes once the others have readmitted it, which takes both of them. After that, the
    // cluster can spare another server.
    let mut without_s5 = sets[0].clone();
    without_s5.live.retain(|server| *server != NodeId(5));
    eventually("S4 and S6 are a majority", || {
        runner.run_set(&sets[0]).expect("it runs with all");
        let report = runner.run_set(&without_s5).expect("it runs");
        report.results.iter().all(|row| row.outcome == RowOutcome::Committed).then_some(())
    });
    drop(runner);
    let ran = bank.run(0);
    assert!(!ran.err.contains("left out"), "{}", ran.err);
    assert!(agreed_balances(&ran.sets()[0])[&13] >= 100 + 5 * 4, "{}", ran.out);
}
