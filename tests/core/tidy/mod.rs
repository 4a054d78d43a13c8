//! The project's rules for its sources. `docs/internals/architecture.md` gives the reasons.
//!
//! Each check is a function from a source file to a list of complaints, with tests at the end that
//! show it complaining. Code under `#[cfg(test)]` may use all of the standard library.

mod configuration;
mod files;
mod interop;
mod levels;
mod manual;
mod releases;
mod seam;
mod size;
mod source;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use source::{Named, Source, code_of, paths, tokens, without_tests};

/// The folders of `src`, in four groups. A folder may use only those before it. The feature
/// `server` adds all groups but the first.
const LAYERS: [&[&str]; 4] = [
    &["base", "ledger", "calls", "net", "client"],
    &["support", "wal", "paxos", "bank", "two_phase", "coordinator", "shard"],
    &["journal", "trace", "protocols", "transport", "gateway", "terminal", "node"],
    &["set_file", "runner", "operate", "sim", "cli", "bench"],
];

/// The modules that know the world only through their inputs, so that three drivers can run them
/// and every run can be repeated. They may use only each other.
const PURE: &[&str] = &[
    "base",
    "ledger",
    "calls",
    "client::retry",
    "support",
    "paxos",
    "bank",
    "two_phase",
    "coordinator",
    "shard",
    "protocols::resp",
    "operate::reconcile",
    "sim::checks::bounds",
    "sim::serializability",
];
/// The exceptions within [`PURE`].
const IMPURE: &[&str] = &[
    "base::clock",
    "base::os",
    "base::tagged",
    "support::metrics",
    "support::usage",
    "support::worker",
    "shard::drive",
    "shard::history::committed_log",
    "shard::history::statement",
];
const NOT_IN_PURE: &[&str] = &[
    "std::fs",
    "std::net",
    "std::time",
    "std::thread",
    "mio",
    "crossbeam",
    "parking_lot",
    "log",
    "rand",
    "HashMap",
    "HashSet",
    "Instant",
    "SystemTime",
];
/// The only pure files with hash tables. Nothing depends on the order of their entries.
const WITHOUT_ORDER: [&str; 2] = ["src/base/hash/spread.rs", "src/bank/numbered/lock.rs"];
/// The simulator has one thread and its own time.
const NOT_IN_SIM: &[&str] = &["mio", "std::thread", "std::net", "Instant", "SystemTime"];
/// The executable parses arguments; what it starts lives in the library, where it can be tested.
const NOT_IN_BIN: &[&str] = &["mio", "crossbeam", "std::fs", "std::thread", "TcpStream", "TcpListener"];

const TOP_LEVEL: &[&str] = &[
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "Makefile",
    "README.md",
    "benches",
    "bin",
    "clients",
    "data",
    "docs",
    "examples",
    "src",
    "tests",
];

// ---- Checks -------------------------------------------------------------------------------------

/// Complains where the shipped code names one of `banned`: the beginning of a path, or a type
/// anywhere in it.
fn bans(source: &Source, banned: &[&str]) -> Vec<String> {
    let named = &source.paths;
    // A module of one's own may share its name with a crate, as paxos/log.rs does.
    let is_local = |path: &[String]| matches!(path[0].as_str(), "crate" | "self" | "super");
    let local: BTreeSet<&String> = named
        .iter()
        .filter(|n| n.in_use && is_local(&n.path))
        .filter_map(|n| n.path.last())
        .chain(named.windows(2).filter(|w| w[0].path == ["mod"]).map(|w| &w[1].path[0]))
        .collect();
    let mut complaints = Vec::new();
    for Named { line, path, in_use } in named {
        let is_crate = (*in_use || path.len() > 1) && !local.contains(&path[0]) && !is_local(path);
        let hit = banned.iter().find(|ban| {
            if ban.starts_with(char::is_uppercase) {
                return path.iter().any(|part| part == **ban);
            }
            let ban: Vec<&str> = ban.split("::").collect();
            let mut path: Vec<&str> = path.iter().map(String::as_str).collect();
            if matches!(path[0], "core" | "alloc") {
                path[0] = "std";
            }
            let is_glob = path == ["std", "*"] && ban[0] == "std";
            // A length of time is a number; only reading a clock is not repeatable.
            is_crate && (is_glob || path.starts_with(&ban)) && !path.starts_with(&["std", "time", "Duration"])
        });
        if hit.is_some() {
            complaints.push(format!("{}:{line}: may not name {}", source.path, path.join("::")));
        }
    }
    complaints
}

fn check_purity(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    let module = source.module();
    if is_pure(&module) {
        let banned = NOT_IN_PURE.iter().copied();
        let may_hash = WITHOUT_ORDER.iter().any(|file| source.is_in(file));
        let banned = banned.filter(|word| !(may_hash && word.starts_with("Hash")));
        complaints.extend(bans(source, &banned.collect::<Vec<_>>()));
    }
    // A program blocks on a thread of its own, and the library takes its times from there.
    let is_simulated = is_inside(&module, "sim") && !is_inside(&module, "sim::soak");
    if is_simulated && !source.is_in("src/sim/edge/program.rs") {
        complaints.extend(bans(source, NOT_IN_SIM));
    }
    if source.is_in("bin/") {
        complaints.extend(bans(source, NOT_IN_BIN));
    }
    if module != ["base", "codec"] {
        complaints.extend(bans(source, &["bincode"]));
    }
    complaints
}

/// Whether a path without `crate` leads into `module`.
fn is_inside(path: &[impl AsRef<str>], module: &str) -> bool {
    let mut names = path.iter().map(AsRef::as_ref);
    module.split("::").all(|name| names.next() == Some(name))
}

fn is_pure(path: &[impl AsRef<str>]) -> bool {
    let is_among = |modules: &[&str]| modules.iter().any(|module| is_inside(path, module));
    is_among(PURE) && !is_among(IMPURE)
}

fn check_imports(source: &Source) -> Vec<String> {
    let module = source.module();
    let Some(own) = module.first() else { return Vec::new() };
    let layers = LAYERS.concat();
    let Some(layer) = layers.iter().position(|folder| folder == own) else {
        return vec![format!("{}: it has no place in LAYERS of tests/core/tidy", source.path)];
    };
    let may_use = |target: &[String]| {
        layers[..=layer].iter().any(|folder| is_inside(target, folder))
            && (is_pure(target) || !is_pure(&module))
    };
    let mut complaints = Vec::new();
    // A visibility names a module without using it.
    for Named { line, path, .. } in &source.paths {
        let supers = path.iter().take_while(|part| *part == "super").count();
        let around: &[&str] = match path[0].as_str() {
            // One word alone is a visibility, such as `pub(crate)`.
            _ if path.len() == 1 => continue,
            "crate" => &[],
            "super" => &module[..module.len().saturating_sub(supers)],
            _ => continue,
        };
        let below = path.iter().skip(supers.max(1)).cloned();
        let target: Vec<String> = around.iter().map(|name| name.to_string()).chain(below).collect();
        // What `super` leads to in a module inside a file may be no layer.
        let is_part = path[0] == "crate" || layers.iter().any(|folder| is_inside(&target, folder));
        if is_part && !may_use(&target) {
            let target = target.join("::");
            complaints.push(format!("{}:{line}: {target} is in a later layer, or is not pure", source.path));
        }
    }
    complaints
}

/// Only `base::os` knows the system. Raw syncs are not durable on macOS, unlike those of `File`.
fn check_portability(source: &Source) -> Vec<String> {
    const WORDS: [&str; 7] =
        ["target_os", "linux_calls", "os::linux", "\"/proc", "set_nodelay", "fsync(", "fdatasync("];
    if !(source.is_in("src/") || source.is_in("bin/")) || source.is_in("src/base/os/") {
        return Vec::new();
    }
    let is_shipped = |code: &str| !code.trim().is_empty() && !code.contains("all(test,");
    let lines =
        (1..).zip(source.text.lines()).zip(source.shipped.lines()).filter(|(_, code)| is_shipped(code));
    let hits =
        lines.filter_map(|((line, text), _)| Some((line, WORDS.iter().find(|word| text.contains(**word))?)));
    hits.map(|(line, word)| format!("{}:{line}: {word} belongs in base::os", source.path)).collect()
}

fn check_docs(source: &Source) -> Vec<String> {
    if source.text.starts_with("//!") {
        return Vec::new();
    }
    vec![format!("{}:1: begins without //! docs that say what it is for", source.path)]
}

fn check_ignored(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut complain = |line, what| complaints.push(format!("{}:{line}: {what}", source.path));
    for (line, text) in source.code.lines().enumerate() {
        if text.replace(' ', "").contains("#[ignore") {
            complain(line + 1, "an ignored test; fix it or remove it");
        }
    }
    complaints
}

/// Complains about paths that exist on one developer's machine only. The check reads this file too,
/// so it must not contain them in one piece.
fn check_places(path: &str, text: &str) -> Vec<String> {
    let places = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/")];
    let lines = text.lines().enumerate();
    let hits = lines.filter_map(|(line, text)| Some((line, places.iter().find(|p| text.contains(**p))?)));
    hits.map(|(line, place)| format!("{path}:{}: a path under {place}", line + 1)).collect()
}

/// The layout shows the architecture, so the top level stays short. `tracked` has all files of the
/// repository.
fn check_top_level(tracked: &[String]) -> Vec<String> {
    let top: BTreeSet<&str> = tracked.iter().filter_map(|path| path.split('/').next()).collect();
    let unknown = top.into_iter().filter(|name| !name.starts_with('.') && !TOP_LEVEL.contains(name));
    unknown.map(|name| format!("{name}: does not belong to the top level of the repository")).collect()
}

// ---- This repository ----------------------------------------------------------------------------

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// All files below `place`, sorted. What does not exist has none, nor has what npm installs.
fn files(place: &Path) -> Vec<PathBuf> {
    if place.is_file() {
        return vec![place.into()];
    }
    let entries = fs::read_dir(place).ok().filter(|_| !place.ends_with("node_modules"));
    let Some(entries) = entries else { return Vec::new() };
    let mut found: Vec<PathBuf> =
        entries.flat_map(|entry| files(&entry.expect("a readable folder").path())).collect();
    found.sort();
    found
}

fn relative(path: &Path) -> String {
    let path = path.strip_prefix(root()).expect("below the repository");
    path.to_string_lossy().replace('\\', "/")
}

/// All Rust sources, read once for all tests.
pub static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(|| {
    let places = ["src", "bin", "tests", "benches", "examples"];
    let all = places.iter().flat_map(|place| files(&root().join(place)));
    all.filter(|path| path.extension().is_some_and(|e| e == "rs"))
        .map(|path| Source::new(&relative(&path), &fs::read_to_string(&path).expect("UTF-8")))
        .collect()
});

fn assert_clean(complaints: Vec<String>) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

fn assert_sources_pass(check: fn(&Source) -> Vec<String>) {
    assert!(SOURCES.iter().any(|s| s.path == "src/base/types/mod.rs"), "the sources were not found");
    assert_clean(SOURCES.iter().flat_map(check).collect());
}

#[test]
fn the_protocol_is_pure_and_every_crate_stays_in_its_layer() {
    assert_sources_pass(check_purity);
}

#[test]
fn only_one_module_knows_the_system() {
    assert_sources_pass(check_portability);
    for bad in ["fn f() { read(\"/proc/stat\") }", "#[cfg(linux_calls)]", "fn f() { fsync(file) }"] {
        assert_eq!(complaints(check_portability, "src/node/mod.rs", bad), 1, "{bad}");
    }
}

#[test]
fn imports_run_downhill() {
    assert_sources_pass(check_imports);
}

#[test]
fn the_folders_and_the_picture_of_the_manual_are_the_layers() {
    let folders: BTreeSet<&str> =
        SOURCES.iter().filter_map(|source| source.module().first().copied()).collect();
    assert_eq!(folders, LAYERS.concat().into_iter().collect());
    let page = fs::read_to_string(root().join("docs/internals/architecture.md")).expect("a page");
    let rows = page.lines().filter(|line| line.contains(" < ")).filter_map(|line| line.rsplit("  ").next());
    assert_eq!(Vec::from_iter(rows), LAYERS.map(|group| group.join(" < ")));
}

#[test]
fn a_folder_is_wholly_the_clients_or_wholly_the_servers() {
    let is_divided = |source: &&Source| source.is_in("src/") && source.text.contains("feature = \"server\"");
    let divided: BTreeSet<&str> =
        SOURCES.iter().filter(is_divided).map(|source| source.path.as_str()).collect();
    assert_eq!(divided, ["src/lib.rs"].into());
}

#[test]
fn every_source_says_what_it_is_for() {
    assert_sources_pass(check_docs);
}

#[test]
fn no_test_is_ignored() {
    assert_sources_pass(check_ignored);
}

#[test]
fn nothing_refers_to_one_machine() {
    let places = [&[".ci"], TOP_LEVEL].concat();
    let all = places.iter().flat_map(|place| files(&root().join(place)));
    assert_clean(
        all.filter_map(|path| Some(check_places(&relative(&path), &fs::read_to_string(&path).ok()?)))
            .flatten()
            .collect(),
    );
}

/// Two pages of the manual name files and functions, which may move or get other names.
#[test]
fn the_manual_names_what_there_is() {
    let page = |name: &str| fs::read_to_string(root().join("docs/internals").join(name)).expect("a page");
    let pages = page("code-walk.md") + &page("architecture.md");
    let text: String = pages.split("```").step_by(2).collect();
    let code: String = SOURCES.iter().map(|source| source.shipped.as_str()).collect();
    let names: Vec<&str> = text.split('`').skip(1).step_by(2).collect();
    let is_there = |name: &&str| match name.rsplit_once("::") {
        Some((_, function)) => ["(", "<"].iter().any(|next| code.contains(&format!("fn {function}{next}"))),
        None => {
            !name.ends_with(".rs") || root().join("src").join(name).exists() || root().join(name).exists()
        }
    };
    assert!(names.iter().any(|name| name.contains("::")));
    assert_clean(names.into_iter().filter(|name| !is_there(name)).map(String::from).collect());
}

/// Only git knows which files belong to the repository.
#[cfg_attr(feature = "full", test)]
fn interop_the_top_level_is_short() {
    let git = Command::new("git").arg("ls-files").current_dir(root()).output().expect("git is installed");
    assert!(git.status.success(), "this test needs a clone of the repository: {git:?}");
    let tracked: Vec<String> = String::from_utf8_lossy(&git.stdout).lines().map(String::from).collect();
    assert_clean(check_top_level(&tracked));
}

// ---- The checks themselves ----------------------------------------------------------------------

fn complaints(check: fn(&Source) -> Vec<String>, path: &str, text: &str) -> usize {
    check(&Source::new(path, text)).len()
}

#[test]
fn code_is_told_from_comments_and_literals() {
    let text = "a /* b /* c */ d */ e // f\n\"g \\\" h\" 'i' '\\'' &'j str r#\"k\" l\"# br\"m\" var\"n\"";
    let words: Vec<String> = tokens(&code_of(text)).into_iter().map(|(_, t)| t).collect();
    assert_eq!(words, ["a", "e", "&", "'", "j", "str", "var"]);
    let tested = "fn a() {}\n#[cfg(test)]\nmod t {\n fn b() {}\n}\n#[cfg(test)]\nmod u;\nfn c() {}";
    let shipped = without_tests(tested);
    assert!(shipped.contains("a()") && shipped.contains("c()") && !shipped.contains('b'), "{shipped}");
    assert_eq!(shipped.lines().count(), tested.lines().count());
}

#[test]
fn use_trees_are_expanded() {
    let code =
        "use std::{fs::{self, File}, io as i, time::*}; x.log(); log::info!(a); fn f() -> impl A + use<> {}";
    let named: Vec<String> = paths(&tokens(code)).into_iter().map(|n| n.path.join("::")).collect();
    let expected = ["std::fs", "std::fs::File", "std::io", "std::time::*", "x", "log::info", "a", "fn", "f"];
    assert_eq!(named[..9], expected);
}

#[test]
fn impure_code_is_rejected() {
    for bad in [
        "use std::fs::File;",
        "use std::{collections::BTreeMap, thread};",
        "fn f() { std::net::TcpStream::connect(a); }",
        "use std::time::Instant;",
        "use std::time::*;",
        "use std::time;",
        "fn f() -> core::time::Something {}",
        "use mio::Poll;",
        "fn f() { log::info!(\"x\"); }",
        "use rand::Rng as R;",
        "use crossbeam::channel;",
        "use parking_lot::Mutex;",
        "use std::collections::{HashMap as M};",
        "struct S(std::collections::HashSet<u8>);",
        "use bincode::serde;",
    ] {
        assert_eq!(complaints(check_purity, "src/paxos/replica.rs", bad), 1, "{bad}");
    }
    for good in [
        "use std::time::Duration; use std::collections::BTreeMap;",
        "/// Never a HashMap, and no mio::Poll.\nfn f() { log.append(1); self.log.append(2); }",
        "mod log; use self::log::Log; fn f() { log::Log::new() }",
        "use super::log; fn f() { log::Log::new() }",
        "const S: &str = \"std::fs::File\";",
        "#[cfg(test)]\nmod tests { use std::collections::HashMap; use rand::Rng; }",
    ] {
        assert_eq!(complaints(check_purity, "src/paxos/replica.rs", good), 0, "{good}");
    }
    assert_eq!(complaints(check_purity, "src/wal/writer.rs", "use std::fs::File;"), 0);
    assert_eq!(complaints(check_purity, "src/wal/writer.rs", "use bincode::config;"), 1);
    assert_eq!(complaints(check_purity, "src/base/codec.rs", "use bincode::config;"), 0);
    assert_eq!(complaints(check_purity, "src/sim/world.rs", "use std::thread; use std::time::Instant;"), 2);
    assert_eq!(complaints(check_purity, "bin/bank.rs", "use std::net::{SocketAddr, TcpStream};"), 1);
}

#[test]
fn imports_uphill_are_rejected() {
    let bad = [
        ("src/base/types/mod.rs", "use crate::ledger::Stamp;"),
        ("src/base/types/mod.rs", "use super::clock::Clock;"),
        ("src/paxos/log.rs", "use crate::{base::types::Slot, bank::Bank};"),
        ("src/paxos/log.rs", "fn f() { super::super::bank::g() }"),
        ("src/net/mod.rs", "fn f() { crate::node::stop() }"),
        ("src/shard/mod.rs", "use crate::shard::drive;"),
        ("src/shard/mod.rs", "use crate::wal::Wal;"),
        ("src/novel/mod.rs", ""),
    ];
    for (path, text) in bad {
        assert_eq!(complaints(check_imports, path, text), 1, "{path}: {text}");
    }
    for (path, text) in [
        ("src/paxos/log.rs", "use crate::base::types::Slot; use super::message; use crate::paxos::log;"),
        ("src/shard/mod.rs", "use crate::{bank::Bank, paxos::{Replica}};"),
        (
            "src/base/types/mod.rs",
            "#[cfg(test)] mod tests { use super::*; use crate::base::config::Topology; }",
        ),
        ("src/lib.rs", "pub mod node; pub use crate::node::Node;"),
        ("tests/net.rs", "use crate::anything;"),
    ] {
        assert_eq!(complaints(check_imports, path, text), 0, "{path}: {text}");
    }
}

#[test]
fn bad_habits_are_rejected() {
    assert_eq!(complaints(check_ignored, "tests/a.rs", "#[test]\n#[ignore = \"slow\"]\nfn f() {}"), 1);
    assert_eq!(complaints(check_docs, "src/a.rs", "// What it is for.\nfn f() {}"), 1);
    assert_eq!(complaints(check_docs, "src/a.rs", "//! What it is for.\n"), 0);
    assert_eq!(check_places("README.md", concat!("a\ncd /ho", "me/me/bank\n")).len(), 1);
    assert_eq!(check_places("README.md", "cd homework/tmp\n").len(), 0);
    let tracked = ["src/lib.rs", ".ci/run", "notes.txt", "Makefile"].map(String::from);
    assert_eq!(check_top_level(&tracked).len(), 1);
}
