//! The seam between the core and the accounts. These checks keep the participant, the coordinator
//! and the rest of the core apart from both kinds of accounts.

use super::source::Source;
use super::{SOURCES, assert_sources_pass, complaints};

const CORE: [&str; 6] =
    ["src/paxos/", "src/two_phase/", "src/wal/", "src/coordinator/", "src/shard/", "src/bank/"];

/// The only files of the core, outside its folders `named`, that may import from those or from
/// `ledger`. Each joins both kinds of accounts in one type.
const JUNCTIONS: [&str; 15] = [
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
    "src/coordinator/front/intake.rs",
    "src/coordinator/kinds.rs",
    "src/coordinator/links/reads.rs",
    "src/coordinator/message.rs",
    "src/coordinator/reads/mod.rs",
];

/// The participant, and the coordinator's way to and from the commit machine. They know numbered
/// accounts no better than named ones.
const PROTOCOL: [&str; 6] = [
    "src/bank/participant/",
    "src/coordinator/driver/",
    "src/coordinator/front/answer.rs",
    "src/coordinator/payload.rs",
    "src/coordinator/retry.rs",
    "src/coordinator/transaction.rs",
];

/// Everything that the commit machine imports: ids, and the replies of participants.
const MACHINE_IMPORTS: [&str; 11] = [
    "BlockResult",
    "Fingerprint",
    "Reason",
    "Session",
    "SessionSpan",
    "ShardId",
    "Time",
    "TxnId",
    "TxnRange",
    "TxnStatus",
    "VoteNote",
];

/// The lines of shipped code with a path through this module, or with one of these methods.
fn reaches(source: &Source, module: &str, methods: &[&str]) -> Vec<usize> {
    let named = source.paths.iter().filter(|named| named.path.len() > 1);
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
    if PROTOCOL.iter().any(|place| source.is_in(place))
        && let Some(line) = reaches(source, "numbered", &numbered).first()
    {
        complaints
            .push(format!("{path}:{line}: knows numbered accounts; go through `Transaction` or `Block`"));
    }
    if source.is_in("src/two_phase/") {
        for named in &source.paths {
            if let [root, .., item] = &named.path[..]
                && root == "crate"
                && !MACHINE_IMPORTS.contains(&item.as_str())
            {
                complaints
                    .push(format!("{path}:{}: {item} belongs in front of the commit machine", named.line));
            }
        }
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
        SOURCES.iter().find(|source| source.is_in(path)).unwrap_or_else(|| panic!("{path} is gone"))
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
        ("src/coordinator/payload.rs", "use crate::coordinator::named::block::NamedTxns;", 1),
        ("src/coordinator/payload.rs", "use crate::coordinator::numbered::keyed;", 1),
        ("src/coordinator/payload.rs", "fn f() { txn.as_named() }", 1),
        ("src/two_phase/commit.rs", "use crate::bank::{KeyAnswer, TxnStatus};", 1),
        ("src/shard/applying.rs", "// The journal waits.\nfn f() {}", 0),
        ("src/shard/applying.rs", "fn f() { self.bank.ledger() }", 1),
        ("src/paxos/message.rs", "use crate::ledger::Stamp;", 1),
        ("src/shard/named/books.rs", "use crate::ledger::Stamp;", 0),
        ("src/coordinator/kinds.rs", "use crate::ledger::Stamp;", 0),
        ("src/coordinator/payload.rs", "use crate::coordinator::transaction::Block;", 0),
    ] {
        assert_eq!(complaints(check_seam, path, text), expected, "{path}: {text}");
    }
}
