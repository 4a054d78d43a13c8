//! `bank audit`: verifies from the journals that the ledger of named accounts adds up.
//!
//! A *side* is the event that one shard's journal has of a transaction. All sides of a transaction
//! have the same *stamp*, its time and number. A *cut* is the event at which a split moves half of
//! a parent shard's buckets to its child.
//!
//! | module | job |
//! |---|---|
//! | `sources` | takes a state and a copy of the journal from each server, or from a backup |
//! | `memories` | compares data directories with what their witnesses remember |
//! | `walk` | verifies the hashes of one shard, and compares its copies byte by byte |
//! | `balances` | recomputes every balance from the transfers |
//! | `matching` | matches the sides of each transaction |
//! | `cuts` | compares both sides of each split |
//! | `unique` | looks for duplicate stamps and idempotency keys |
//! | `proof`, `report` | the hashes that an auditor keeps, and the output |
//! | `repair` | reports damaged files to their servers |
//!
//! The audit reads all journals together, merged by time, so it never needs a whole journal in
//! memory. It keeps about one file of each shard, the balances, a bounded set of stamps and keys,
//! and the transactions of which it has not seen all sides yet.

mod balances;
mod cuts;
mod matching;
mod memories;
mod proof;
mod repair;
mod report;
mod sources;
#[cfg(test)]
pub(super) mod tests;
mod unique;
mod walk;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::path::PathBuf;

use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::base::types::ShardId;
use crate::terminal::exit::{CommandError, Exit, deliver};
use crate::terminal::print::progress;
use cuts::Cuts;
use matching::{Matching, Unmatched};
use proof::AuditProof;
use report::{AuditReport, Differences};
use sources::AuditSources;
use unique::KeyChecker;
use walk::JournalWalk;

/// The arguments of `bank audit`.
pub struct AuditArgs {
    pub subject: AuditSubject,
    /// The hashes of earlier audits, or the paths of files that contain them.
    pub since: Vec<String>,
    pub json: bool,
}

/// The source from which an audit reads the journals.
pub enum AuditSubject {
    /// The running servers of this configuration.
    Servers(PathBuf),
    /// The data directories of servers, or directories that contain them.
    Directories(Vec<PathBuf>),
    Backup(PathBuf),
}

/// Audits a bank, and prints the report. The exit code is [`Exit::Failure`] if the audit finds any
/// discrepancy, or cannot read something. Running servers are also asked to repair the files in
/// which it found damage.
///
/// # Errors
///
/// The audit cannot begin.
pub fn audit(args: &AuditArgs) -> Result<Exit, CommandError> {
    let proofs: Vec<_> = args.since.iter().map(|since| AuditProof::read(since)).collect::<Result<_, _>>()?;
    let proofs = proofs.concat();
    let sources = AuditSources::collect_with_retry(|| AuditSources::of(&args.subject))?;
    if let Some(proof) =
        proofs.iter().find(|proof| !(1..=sources.shards.len()).contains(&proof.shard.0.into()))
    {
        let shard = proof.shard;
        return Err(CommandError::usage(format!(
            "--since names {shard}, which this bank lacks; use the hashes of an audit of this bank"
        )));
    }
    let report = examine(sources, &proofs);
    let text = if args.json { format!("{:#}", report.to_json()) } else { report.to_text() };
    if report.differences.is_empty() {
        return Ok(deliver(text, Exit::Success));
    }
    let exit = deliver(text, Exit::Failure);
    if let AuditSubject::Servers(config) = &args.subject {
        repair::request(config, &report.differences)?;
    }
    Ok(exit)
}

/// Returns the differences that an audit finds in stopped shards with the states `banks` and the
/// complete `journals`.
#[cfg(test)]
pub(crate) fn differences_in(
    topology: crate::base::config::Topology,
    banks: &[crate::bank::Bank],
    journals: &[Vec<u8>],
) -> Vec<String> {
    examine(tests::stopped(topology, banks, journals), &[])
        .differences
        .listed()
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// The state of the checks that span all shards.
struct CrossShardChecks {
    cuts: Cuts,
    matching: Matching,
    keys: KeyChecker,
    differences: Differences,
    /// Whether some events of a shard are unreadable. Sides are not matched then, because those of
    /// the other shards would lack their counterparts.
    has_gap: bool,
}

/// Walks through all journals, runs every check, and returns the report. `proofs` are the hashes of
/// earlier audits.
fn examine(sources: AuditSources, proofs: &[AuditProof]) -> AuditReport {
    let cuts = Cuts::of(&sources);
    let one_sided = cuts.one_sided(&sources);
    let AuditSources { shards, mut differences, .. } = sources;
    for difference in one_sided {
        differences.add(difference);
    }
    let matching = Matching::new(cuts.map.clone());
    let keys = KeyChecker::default();
    let mut checks =
        CrossShardChecks { cuts, matching, keys, differences, has_gap: shards.iter().any(Vec::is_empty) };
    let walks = (1..)
        .map(ShardId)
        .zip(shards)
        .map(|(shard, sources)| JournalWalk::new(shard, sources, proofs, &checks.cuts));
    let mut walks: Vec<JournalWalk> = walks.collect();
    // Each journal is read twice: backwards, and then forwards.
    let bytes = 2 * walks.iter().map(|walk| walk.head().position).sum::<u64>();
    let bar = progress::bar(bytes > JOURNAL_FILE_BYTES, bytes, "auditing {wide_bar} {percent} %, {eta} left");
    for walk in &mut walks {
        walk.begin(&bar);
    }
    let mut by_time: BinaryHeap<_> = (0..walks.len()).map(|index| Reverse((0, index))).collect();
    while let Some(Reverse((_, index))) = by_time.pop() {
        if let Some(time) = walks[index].step(&mut checks, &bar) {
            by_time.push(Reverse((time, index)));
        }
    }
    bar.finish_and_clear();
    let CrossShardChecks { matching, keys, mut differences, has_gap, .. } = checks;
    let Unmatched { in_doubt, settlements } =
        if has_gap { Unmatched::default() } else { matching.finish(&walks, &mut differences) };
    let shards = walks.into_iter().map(|walk| walk.finish(&mut differences)).collect();
    AuditReport {
        shards,
        in_doubt,
        settlements,
        key_sample: keys.sampling_ratio(),
        proofs: proofs.len() as u64,
        differences,
    }
}
