//! The seam between the core and the accounts. The layers keep the participant apart from both
//! kinds of accounts. These checks do the same for the coordinator and the rest of the core.

use super::source::{Source, paths};
use super::{SOURCES, assert_sources_pass, complaints, root};

const CORE: [&str; 5] = ["src/paxos/", "src/wal/", "src/two_phase/", "src/shard/", "src/bank/"];

/// The only files of the core, outside its folders `named`, that may import from those or from
/// `ledger`. Each joins both kinds of accounts in one type.
const JUNCTIONS: [&str; 14] = [
    "src/bank/apply/effects.rs",
    "src/bank/apply/kinds.rs",
    "src/bank/apply/parts.rs",
    "src/bank/apply/restored.rs",
    "src/bank/apply/stopped.rs",
    "src/bank/command/mod.rs",
    "src/shard/drive/restart.rs",
    "src/shard/history/committed_log.rs",
    "src/shard/mod.rs",
    "src/shard/reads/mod.rs",
    "src/two_phase/kinds.rs",
    "src/two_phase/message.rs",
    "src/two_phase/op.rs",
    "src/two_phase/reads/mod.rs",
];

/// The steps of two-phase commit in the coordinator. They know numbered accounts no better than
/// named ones.
const PROTOCOL: [&str; 8] = [
    "src/two_phase/commit.rs",
    "src/two_phase/group.rs",
    "src/two_phase/prepare.rs",
    "src/two_phase/recovery.rs",
    "src/two_phase/retry.rs",
    "src/two_phase/send.rs",
    "src/two_phase/transaction.rs",
    "src/two_phase/unavailable.rs",
];

/// The lines of shipped code with a path through this module, or with one of these methods.
fn reaches(source: &Source, module: &str, methods: &[&str]) -> Vec<usize> {
    let named = paths(&source.shipped).into_iter().filter(|named| named.path.len() > 1);
    let imports = named.filter(|named| named.path.iter().any(|part| part == module)).map(|named| named.line);
    let calls = source
        .shipped
        .lines()
        .enumerate()
        .filter(|(_, text)| methods.iter().any(|method| text.contains(method)));
    imports.chain(calls.map(|(line, _)| line + 1)).collect()
}

/// The lines that import the ledger or its journal, or reach into them.
fn ledger_lines(source: &Source) -> Vec<usize> {
    let mut lines = reaches(source, "named", &[".as_named(", "Txn::Named", "Contents::Named"]);
    lines.extend(reaches(source, "ledger", &[".ledger()"]));
    lines.extend(reaches(source, "journal", &[".services.journal"]));
    lines
}

fn check_seam(source: &Source) -> Vec<String> {
    let path = source.path.as_str();
    let mut complaints = Vec::new();
    let is_core = CORE.iter().any(|folder| source.is_in(folder)) && !path.contains("/named/");
    if is_core
        && !JUNCTIONS.contains(&path)
        && let Some(line) = ledger_lines(source).first()
    {
        complaints.push(format!("{path}:{line}: uses the ledger; go through a trait of the seam"));
    }
    let numbered = [".as_numbered(", "Txn::Numbered", "Contents::Numbered", "Contents::Plain"];
    if PROTOCOL.contains(&path)
        && let Some(line) = reaches(source, "numbered", &numbered).first()
    {
        complaints
            .push(format!("{path}:{line}: knows numbered accounts; go through `Transaction` or `Block`"));
    }
    complaints
}

#[test]
fn the_core_knows_accounts_only_through_the_seam() {
    assert_sources_pass(check_seam);
}

#[test]
fn the_lists_of_the_seam_name_only_what_there_is() {
    let source = |path: &str| {
        SOURCES.iter().find(|source| source.path == path).unwrap_or_else(|| panic!("{path} is gone"))
    };
    for path in JUNCTIONS {
        assert!(!ledger_lines(source(path)).is_empty(), "{path} needs no exception any more");
    }
    for path in PROTOCOL {
        source(path);
    }
}

#[test]
fn the_check_of_the_seam_complains() {
    for (path, text, expected) in [
        ("src/two_phase/commit.rs", "use crate::two_phase::named::block::NamedTxns;", 1),
        ("src/two_phase/commit.rs", "use crate::two_phase::numbered::keyed;", 1),
        ("src/two_phase/commit.rs", "fn f() { txn.as_named() }", 1),
        ("src/shard/applying.rs", "// The journal waits.\nfn f() {}", 0),
        ("src/shard/applying.rs", "fn f() { self.bank.ledger() }", 1),
        ("src/paxos/message.rs", "use crate::ledger::Stamp;", 1),
        ("src/shard/named/books.rs", "use crate::ledger::Stamp;", 0),
        ("src/two_phase/kinds.rs", "use crate::ledger::Stamp;", 0),
        ("src/two_phase/commit.rs", "use crate::two_phase::transaction::Block;", 0),
    ] {
        assert_eq!(complaints(check_seam, path, text), expected, "{path}: {text}");
    }
}

#[test]
fn src_has_at_most_18_entries() {
    let entries = std::fs::read_dir(root().join("src")).expect("the sources").count();
    assert!(entries <= 18, "src has {entries} entries; a new module belongs into one of them");
}
