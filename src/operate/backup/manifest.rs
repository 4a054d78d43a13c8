//! `backup.json`, the manifest that lists the other files of a backup and holds their checksums.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};

use super::copy::StateLineage;
use super::place::LayeredDir;
use super::receipts::SeriesPlace;
use super::{numbered, read_file, unusable};
use crate::bank::Bank;
use crate::bank::named::Anchor;
use crate::base::config::Topology;
use crate::base::hash::crc32c;
use crate::base::os::whole;
use crate::base::types::{ShardId, Slot};
use crate::ledger::Stamp;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::transport::admin::backup::StateDigests;
use crate::transport::admin::backup_log::LogHash;
use crate::wal::Disk;

pub(super) const MANIFEST: &str = "backup.json";
/// The format that this release writes. Format 3 has no added clusters, and format 2 no journal
/// either.
pub(super) const FORMAT: u32 = 4;
/// The oldest format that this release reads.
const OLDEST_FORMAT: u32 = 1;

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The CRC-32C of the content as compact JSON.
    crc32c: u32,
    pub content: ManifestContent,
    /// The checksum of `details`. Backups of formats 1 and 2 lack both fields.
    details_crc32c: Option<u32>,
    pub details: Option<ManifestDetails>,
    /// The checksum of `lineages`, which has one [`StateLineage`] for each shard. Backups of
    /// formats 1 to 3 lack both fields.
    lineages_crc32c: Option<u32>,
    lineages: Option<Vec<StoredLineage>>,
    /// The checksum of `facts`. Both fields are optional in format 4, and earlier formats lack
    /// them.
    facts_crc32c: Option<u32>,
    pub facts: Option<ManifestFacts>,
}

/// What a follower, the next backup and a restore need to know about the images.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ManifestFacts {
    /// Whether the bank required TLS and logins (J15).
    pub is_secured: bool,
    /// A backup from directories has left no receipts, and belongs to no series.
    pub place: Option<SeriesPlace>,
    /// In shard order.
    pub images: Vec<ImageFacts>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ImageFacts {
    pub digests: StateDigests,
    pub journal_bytes: u64,
    /// The time since which the numbered accounts are known to be unchanged, in nanoseconds (J14).
    pub numbered_since: u64,
    /// The disks that have the receipt of this backup (J6).
    pub disks: Vec<u64>,
}

impl ImageFacts {
    /// Returns the facts that the state alone shows.
    pub(super) fn of(bank: &Bank) -> ImageFacts {
        ImageFacts {
            digests: StateDigests::of(bank),
            journal_bytes: bank.ledger().head().position,
            numbered_since: numbered::assumed_since(bank),
            disks: Vec::new(),
        }
    }
}

#[derive(PartialEq, Serialize, Deserialize)]
struct StoredLineage {
    snapshot_slot: u64,
    log_hash: String,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct ManifestContent {
    pub format: u32,
    /// The id of the original bank.
    pub cluster_id: String,
    pub topology: Topology,
    pub shards: Vec<ShardFile>,
    /// The gaps in a salvaged backup. Releases that do not know this field report a bad checksum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct ShardFile {
    pub shard: u16,
    pub slot: u64,
    pub digest: String,
    pub bytes: u64,
    pub file: String,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct ManifestDetails {
    /// The time at which the backup began, in RFC 3339 format.
    pub made_at: String,
    /// The backup has every transaction of named accounts up to this stamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to: Option<String>,
    /// The CRC-32C of `cluster.toml` and `users.toml`, if the backup has them.
    pub files: BTreeMap<String, u32>,
    /// The history of each shard, in shard order.
    pub histories: Vec<BackupHistory>,
}

/// The facts that all later states of a shard share with the state in a backup. The next backup
/// checks them before it replaces this one.
///
/// The facts end at the last slot that a disk knew to be decided. The state may include later
/// votes, which a new leader can replace if they were acknowledged to no client.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct BackupHistory {
    /// The session number with which the shard began after the bank's last restore, or 0 if it was
    /// never restored.
    pub restoration: u64,
    pub decided_slot: u64,
    pub journal_bytes: u64,
    pub journal_hash: String,
}

impl BackupHistory {
    /// The last decided slot, and the end of the journal at that slot.
    pub(super) fn decided(&self) -> Option<(Slot, Anchor)> {
        let hash = parse_hash(&self.journal_hash)?;
        Some((Slot(self.decided_slot), Anchor { position: self.journal_bytes, hash }))
    }
}

fn parse_hash(hex: &str) -> Option<[u8; 32]> {
    HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()
}

pub(super) fn crc(part: &impl Serialize) -> u32 {
    crc32c::crc32c(&serde_json::to_vec(part).expect("a manifest has only numbers, texts and lists"))
}

/// Checks that `dir` has a manifest, which marks it as a backup.
pub(crate) fn find_manifest(dir: &Path) -> Result<(), CommandError> {
    let path = dir.join(MANIFEST);
    // The second attempt yields the operating system's own error message.
    let found = LayeredDir::of(dir, "").open(MANIFEST).map(drop).or_else(|_| File::open(&path).map(drop));
    found.or_usage(cannot_be("read", &path))
}

impl Manifest {
    pub(super) fn new(
        content: ManifestContent,
        details: ManifestDetails,
        lineages: &[StateLineage],
        facts: ManifestFacts,
    ) -> Manifest {
        let store = |lineage: &StateLineage| StoredLineage {
            snapshot_slot: lineage.snapshot.0,
            log_hash: HEXLOWER.encode(&lineage.hash.0),
        };
        let lineages: Vec<_> = lineages.iter().map(store).collect();
        Manifest {
            crc32c: crc(&content),
            content,
            details_crc32c: Some(crc(&details)),
            details: Some(details),
            lineages_crc32c: Some(crc(&lineages)),
            lineages: Some(lineages),
            facts_crc32c: Some(crc(&facts)),
            facts: Some(facts),
        }
    }

    /// Reads and verifies the manifest of the backup in a directory.
    pub(super) fn read(dir: &Path) -> Result<Manifest, CommandError> {
        let path = dir.join(MANIFEST);
        let manifest: Manifest = serde_json::from_slice(&read_file(dir, MANIFEST, whole::MANIFEST)?)
            .map_err(|e| unusable(&path, format_args!("damaged, or not a backup of a bank: {e}")))?;
        let ManifestContent { format, topology, shards, .. } = &manifest.content;
        if !(OLDEST_FORMAT..=FORMAT).contains(format) {
            return Err(CommandError::failure(format!(
                "{}: written in format {format}, release {} reads formats {OLDEST_FORMAT} to {FORMAT}; use a release that \
                 reads format {format}",
                path.display(),
                env!("CARGO_PKG_VERSION")
            )));
        }
        let details = manifest.details.as_ref();
        if (crc(&manifest.content), details.map(crc)) != (manifest.crc32c, manifest.details_crc32c)
            || manifest.lineages.as_ref().map(crc) != manifest.lineages_crc32c
            || manifest.facts.as_ref().map(crc) != manifest.facts_crc32c
        {
            return Err(unusable(&path, "damaged: bad checksum"));
        }
        topology.validate().map_err(|e| unusable(&path, e))?;
        let roster = topology.roster().with_clusters(shards.len() as u16);
        if !shards.iter().map(|s| ShardId(s.shard)).eq(roster.shards())
            || details.is_some_and(|details| details.histories.len() != shards.len())
        {
            return Err(unusable(&path, "it does not list each shard exactly once"));
        }
        Ok(manifest)
    }

    /// Like [`Manifest::read`], but returns `None` if the directory certainly has no manifest.
    pub(super) fn read_if_any(dir: &Path) -> Result<Option<Manifest>, CommandError> {
        match LayeredDir::of(dir, "").open(MANIFEST) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            _ => Manifest::read(dir).map(Some),
        }
    }

    /// The facts about the image of `shard`, if the release that wrote the backup recorded them.
    pub(super) fn image(&self, shard: ShardId) -> Option<&ImageFacts> {
        self.facts.as_ref()?.images.get(shard.index())
    }

    /// The place of the backup in its series, if it has left receipts.
    pub(super) fn place(&self) -> Option<SeriesPlace> {
        self.facts.as_ref()?.place
    }

    /// The time at which the backup began, if the release that wrote it recorded that.
    pub(super) fn made_at(&self) -> Option<SystemTime> {
        self.details.as_ref()?.made_at.parse::<jiff::Timestamp>().ok()?.try_into().ok()
    }

    /// The last slot of `shard` that was known to be decided, and the end of the journal at that
    /// slot, if the release that wrote the backup recorded them.
    pub(super) fn decided(&self, shard: ShardId) -> Option<(Slot, Anchor)> {
        self.details.as_ref()?.histories.get(shard.index())?.decided()
    }

    /// The snapshot and log from which the state of `shard` was built, if the release that wrote
    /// the backup recorded them.
    pub(super) fn lineage(&self, shard: ShardId) -> Option<StateLineage> {
        let stored = self.lineages.as_ref()?.get(shard.index())?;
        Some(StateLineage {
            snapshot: Slot(stored.snapshot_slot),
            hash: LogHash(parse_hash(&stored.log_hash)?),
        })
    }

    /// Returns a line that says how recent the backup is, or an empty string if the release that
    /// wrote it did not record that. `reached` is the stamp up to which it has been followed or
    /// restored, and `has_numbered` whether the numbered accounts of the images fit that stamp.
    pub(super) fn describe(&self, reached: Option<Stamp>, has_numbered: bool) -> String {
        let Some(ManifestDetails { made_at, up_to, .. }) = &self.details else { return String::new() };
        let until = reached.map(Stamp::to_rfc3339).filter(|time| time > made_at);
        let until = until.map(|time| format!(" and followed until {time}"));
        let up_to = reached.map(|stamp| stamp.to_string()).or_else(|| up_to.clone());
        let up_to =
            up_to.map(|stamp| format!(", with {} up to the stamp {stamp}", transactions(has_numbered)));

        let line = format!("made at {made_at}{}{}\n", until.unwrap_or_default(), up_to.unwrap_or_default());
        crate::terminal::print::escape_hidden(&line)
    }
}

/// Names the transactions that a backup has up to some moment.
pub(super) fn transactions(has_numbered: bool) -> &'static str {
    if has_numbered { "every transaction" } else { "every transaction of named accounts" }
}
