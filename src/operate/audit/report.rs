//! The result of an audit, as text and as JSON.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use serde_json::{Value, json};

use super::proof::AuditProof;
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::journal::{JournalCopy, StoredFile};
use crate::ledger::Stamp;
use crate::terminal::print::layout::{count, joined};

/// The maximum number of differences that a report lists. Further ones are only counted.
const MAX_LISTED: usize = 100;

/// The location of an event in the journal of a shard.
#[derive(Clone, Copy)]
pub(super) struct EventLocation {
    pub shard: ShardId,
    pub position: u64,
    pub stamp: Stamp,
}

impl EventLocation {
    /// Returns a difference that is located at this event.
    pub(super) fn to_difference(self, problem: impl Display) -> AuditDifference {
        AuditDifference {
            stamp: Some(self.stamp),
            ..AuditDifference::new(self.shard, problem).at(self.position)
        }
    }
}

/// A discrepancy that the audit has found, with as much of its location as is known.
pub(super) struct AuditDifference {
    shard: ShardId,
    /// The server, or its directory.
    server: Option<String>,
    file: Option<String>,
    offset: Option<u64>,
    /// The position in the journal.
    position: Option<u64>,
    /// The journal position at which the file begins, if the difference is in the file's header.
    file_start: Option<u64>,
    stamp: Option<Stamp>,
    problem: String,
}

impl AuditDifference {
    pub(super) fn new(shard: ShardId, problem: impl Display) -> AuditDifference {
        AuditDifference {
            shard,
            server: None,
            file: None,
            offset: None,
            position: None,
            file_start: None,
            stamp: None,
            problem: problem.to_string(),
        }
    }

    pub(super) fn on_server(self, server: &str) -> AuditDifference {
        AuditDifference { server: Some(server.into()), ..self }
    }

    pub(super) fn at(self, position: u64) -> AuditDifference {
        AuditDifference { position: Some(position), ..self }
    }

    pub(super) fn in_file(self, file: String) -> AuditDifference {
        AuditDifference { file: Some(file), ..self }
    }

    pub(super) fn in_header_of(self, file: &StoredFile) -> AuditDifference {
        AuditDifference { file_start: Some(file.position), ..self.in_file(file.name()) }
    }

    fn to_json(&self) -> Value {
        json!({
            "shard": self.shard.to_string(),
            "server": self.server,
            "file": self.file,
            "offset": self.offset,
            "position": self.position,
            "stamp": self.stamp.map(|stamp| stamp.to_string()),
            "problem": self.problem,
        })
    }
}

impl Display for AuditDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shard)?;
        if let Some(server) = &self.server {
            write!(f, ", {server}")?;
        }
        if let Some(file) = &self.file {
            write!(f, "/{file}")?;
        }
        match (self.offset, self.position) {
            (Some(offset), _) => write!(f, " at offset {offset}")?,
            (None, Some(position)) => write!(f, " at byte {position}")?,
            (None, None) => {}
        }
        if let Some(stamp) = &self.stamp {
            write!(f, ", stamp {stamp}")?;
        }
        write!(f, ": {}", self.problem)
    }
}

#[derive(Default)]
pub(super) struct Differences {
    listed: Vec<AuditDifference>,
    count: u64,
    /// For each server or directory, the journal positions at which its files differ.
    damaged: VecMap<String, BTreeSet<u64>>,
}

impl Differences {
    pub(super) fn add(&mut self, difference: AuditDifference) {
        self.count += 1;
        if let Some(server) = &difference.server
            && let Some(position) = difference.position.or(difference.file_start)
        {
            self.damaged.entry(server.clone()).or_default().insert(position);
        }
        if self.listed.len() < MAX_LISTED {
            self.listed.push(difference);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn listed(&self) -> &[AuditDifference] {
        &self.listed
    }

    /// The journal positions at which the files of `server` differ.
    pub(super) fn damaged_at(&self, server: &str) -> Option<&BTreeSet<u64>> {
        self.damaged.get(server)
    }

    /// Fills in the file and offset of each difference of `shard` from its journal position. A
    /// difference that concerns all servers gets the file of the first server that has one.
    pub(super) fn locate(&mut self, shard: ShardId, copies: &[JournalCopy]) {
        for difference in self.listed.iter_mut().filter(|difference| difference.shard == shard) {
            let Some(position) = difference.position else { continue };
            let mut affected =
                copies.iter().filter(|copy| difference.server.as_ref().is_none_or(|name| *name == copy.name));
            if let Some((copy, file)) = affected.find_map(|copy| Some((copy, copy.file_at(position)?))) {
                difference.server = Some(copy.name.clone());
                difference.file = Some(file.name());
                difference.offset = Some(file.offset_of(position));
            }
        }
    }
}

pub(super) struct ShardSummary {
    pub proof: AuditProof,
    /// Whether the shard was added to the bank, and has no buckets yet.
    pub is_idle: bool,
    pub events: u64,
    pub accounts: u64,
    /// The servers or directories that were read.
    pub copies: Vec<String>,
}

pub(super) struct AuditReport {
    pub shards: Vec<ShardSummary>,
    /// The number of transactions that have not reached all of their shards yet.
    pub in_doubt: u64,
    /// Pairs of stamps: a partially recovered transaction, and the transaction that settles it
    /// (R4).
    pub settlements: Vec<(Stamp, Stamp)>,
    /// The sampling ratio: one in `key_sample` idempotency keys was checked for duplicates.
    pub key_sample: u64,
    /// The number of hashes from earlier audits that were checked.
    pub proofs: u64,
    pub differences: Differences,
}

impl AuditReport {
    /// The shards that get a hash: those that have buckets and at least one readable copy.
    fn audited(&self) -> impl Iterator<Item = &ShardSummary> {
        self.shards.iter().filter(|shard| !shard.copies.is_empty() && !shard.is_idle)
    }

    pub(super) fn to_text(&self) -> String {
        let Differences { listed, count: differences, .. } = &self.differences;
        let mut lines: Vec<String> = listed.iter().map(AuditDifference::to_string).collect();
        for ShardSummary { proof, events, accounts, copies, .. } in self.audited() {
            let events = count(*events, "event");
            let accounts = count(*accounts, "account");
            let shard = proof.shard;
            let bytes = count(proof.anchor.position, "byte");
            lines.push(format!("{shard}: {events} in {bytes}, {accounts}; read from {}", joined(copies)));
        }
        for idle in self.shards.iter().filter(|shard| shard.is_idle && !shard.copies.is_empty()) {
            lines.push(format!("{}: no accounts and no hash until its split has ended", idle.proof.shard));
        }
        if self.in_doubt > 0 {
            lines.push(format!("{} had not reached all shards yet", count(self.in_doubt, "transaction")));
        }
        for (partial, settling) in &self.settlements {
            lines.push(format!("{partial} was recovered in part, and {settling} settles it"));
        }
        if self.key_sample > 1 {
            lines.push(format!("a random one in {} of the keys was checked for duplicates", self.key_sample));
        }
        lines.push(match (*differences, self.proofs) {
            (0, 0) => "the books add up; keep these hashes for --since:".into(),
            (0, _) => {
                "the books add up, and their history is unchanged; keep these hashes for --since:".into()
            }
            (all, _) if all > listed.len() as u64 => {
                format!(
                    "the audit fails with {all} differences, of which {} are listed; the hashes are:",
                    listed.len()
                )
            }
            (all, _) => format!("the audit fails with {}; the hashes are:", count(all, "difference")),
        });
        lines.extend(self.audited().map(|shard| shard.proof.to_string()));
        lines.join("\n")
    }

    pub(super) fn to_json(&self) -> Value {
        let shard = |ShardSummary { proof, events, accounts, copies, .. }: &ShardSummary| {
            json!({
                "shard": proof.shard.to_string(),
                "bytes": proof.anchor.position,
                "hash": proof.to_string(),
                "events": events,
                "accounts": accounts,
                "copies": copies,
            })
        };
        let stamps = self.settlements.iter().map(|(partial, by)| (partial.to_string(), by.to_string()));
        let settlements: Vec<_> =
            stamps.map(|(partial, by)| json!({ "partial": partial, "settled_by": by })).collect();
        json!({
            "ok": self.differences.is_empty(),
            "shards": self.audited().map(shard).collect::<Vec<_>>(),
            "in_doubt": self.in_doubt,
            "settlements": settlements,
            "key_sample": self.key_sample,
            "earlier_hashes": self.proofs,
            "difference_count": self.differences.count,
            "differences": self.differences.listed.iter().map(AuditDifference::to_json).collect::<Vec<_>>(),
        })
    }
}
