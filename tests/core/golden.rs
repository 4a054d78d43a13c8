//! Readable conversations. Each file in `tests/golden/` is a story with all of its output, and
//! `docs/start/stories.md` describes their language.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --test core golden::` writes the output again. Read what
//! changed before you keep it.

use std::fs;
use std::path::{Path, PathBuf};

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::cli::story::Expectations;
use shardpaxosbank::internal::sim::World;

use crate::stories::{Played, play};

fn stories_in(folder: &str) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).expect("a folder of stories");
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("a readable folder").path()));
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// A cluster begins at level 0. A story that ends there would show rules that no new bank has.
fn assert_newest_rules(world: &World) {
    let roster = world.roster();
    for shard in roster.shards() {
        let running = roster.servers_of(shard).filter_map(|id| world.servers[&id].running.as_ref());
        let level = running.map(|server| server.shard.bank().rules().level).max();
        assert_eq!(level, Some(HIGHEST_LEVEL), "the level of {shard} at the end of the story");
    }
}

/// Plays the story in `source`, which must print the file `golden`.
fn check(source: &Path, golden: &Path) {
    let updates = std::env::var_os("UPDATE_GOLDENFILES").is_some();
    let expectations = if updates { Expectations::Ignore } else { Expectations::Check };
    let name = source.display().to_string();
    let text = fs::read_to_string(source).expect("a readable story");

    let Played { printed, warnings, player } =
        play(&name, &text, expectations).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(warnings, [""; 0], "{name}");
    assert_newest_rules(player.world());

    if updates {
        fs::write(golden, &printed).expect("a writable file");
    }
    let kept = fs::read_to_string(golden).expect("a readable file");
    assert!(printed == kept, "{} is not what {name} prints:\n{printed}", golden.display());
}

fn run_all(folder: &str) {
    for story in stories_in(&format!("tests/golden/{folder}")) {
        check(&story, &story);
    }
}

/// The lessons expect no output, so that students can change them.
#[test]
fn lessons() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/lessons");
    for lesson in stories_in("data/stories") {
        check(&lesson, &folder.join(lesson.file_name().expect("a file")));
    }
}

#[test]
fn paxos() {
    run_all("paxos");
}

#[test]
fn two_phase_commit() {
    run_all("commit");
}

#[test]
fn recovery() {
    run_all("recovery");
}

#[test]
fn keys_and_ids() {
    run_all("once");
}

#[test]
fn reservations() {
    run_all("reservations");
}

#[test]
fn named_accounts() {
    run_all("ledger");
}
