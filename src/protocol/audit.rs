//! Lists the committed transactions of one server from its disk, in log order, for `log S` and
//! `bank log DIR`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::protocol::bank::command::{self, Command};
use crate::protocol::bank::{Committed, ImageError, Verifier, history};
use crate::protocol::shard::Shard;
use crate::storage::{Audit, Disk, Entry, Identity, StorageError, Wal, snapshot_pieces};
use crate::types::{Slot, SnapshotInfo, TxnId, Value};

/// A part of the list.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listing {
    pub committed: Vec<Committed>,
    /// Runs of slots whose transactions are no longer known, each with its first and last slot.
    pub gaps: Vec<(Slot, Slot)>,
    /// The keys of transactions that begin in these slots. They may be committed in later ones.
    #[serde(skip)]
    pub keys: BTreeMap<TxnId, Vec<u8>>,
}

impl Listing {
    /// Adds the next entries of the log.
    ///
    /// # Errors
    ///
    /// The history of some slots does not match their values.
    pub fn extend(&mut self, entries: Vec<Entry>) -> Result<(), StorageError> {
        for entry in entries {
            match entry {
                Entry::Gap { from, to } => self.gap(from, to),
                Entry::History { from, values, bytes } => {
                    let decoded = history::decode(from, &values, &bytes);
                    self.committed.extend(decoded.map_err(|e| damaged(from, e.to_string()))?);
                    self.keys.extend(values.iter().flat_map(keys_in));
                }
            }
        }
        Ok(())
    }

    /// Adds the next part of the list.
    pub fn append(&mut self, mut part: Listing) {
        self.committed.append(&mut part.committed);
        self.keys.append(&mut part.keys);
        part.gaps.into_iter().for_each(|(from, to)| self.gap(from, to));
    }

    /// Takes out the keys of the committed transactions.
    pub(crate) fn take_keys(&mut self) -> BTreeMap<TxnId, Vec<u8>> {
        let mut keys = std::mem::take(&mut self.keys);
        self.committed.iter().filter_map(|committed| keys.remove_entry(&committed.id)).collect()
    }

    fn gap(&mut self, from: Slot, to: Slot) {
        match self.gaps.last_mut() {
            Some((_, last)) if last.next() == from => *last = to,
            _ => self.gaps.push((from, to)),
        }
    }
}

/// The keys of the transactions that begin in a slot.
fn keys_in(value: &Value) -> impl Iterator<Item = (TxnId, Vec<u8>)> + '_ {
    command::blocks(&value.0).filter_map(|block| match block {
        Ok(Command::Transaction { id, transaction, .. }) => Some((id, transaction.key?.text.to_vec())),
        _ => None,
    })
}

fn damaged(from: Slot, what: String) -> StorageError {
    let file = format!("the history of slot {from} and later ones");
    StorageError::Damaged { file, offset: None, what }
}

/// Recomputes the digest of a snapshot on disk.
///
/// # Errors
///
/// The snapshot cannot be read, or its content does not match its digest (P4).
pub(crate) fn check_snapshot<D: Disk>(
    disk: &D,
    identity: &Identity,
    info: SnapshotInfo,
) -> Result<(), StorageError> {
    let file = || format!("the snapshot of slot {}", info.slot);
    let shard = identity.topology.roster().shard_of(identity.server);
    let mut verifier = Verifier::new(info, &identity.topology, shard);
    for piece in snapshot_pieces(disk, identity, info.slot)? {
        let io = |source| StorageError::Io { file: file(), doing: "read it", source };
        verifier.push(&piece.map_err(io)?).map_err(|e| match e {
            ImageError::NewerRules(_) => StorageError::Unusable(e.to_string()),
            _ => StorageError::Damaged { file: file(), offset: None, what: e.to_string() },
        })?;
    }
    Ok(())
}

/// Lists the transactions of a running server up to a slot, one segment of its log at a time.
pub struct Replay {
    audit: Audit,
    to: Slot,
}

impl Replay {
    pub fn new<D: Disk>(wal: &Wal<D>, to: Slot) -> Replay {
        Replay { audit: wal.audit(), to }
    }

    /// Describes the first damage in the log so far. It may have caused a gap.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.audit.damage()
    }

    /// Returns the next part of the list, and whether it is the last one.
    ///
    /// # Errors
    ///
    /// The disk cannot be read, or is damaged.
    pub fn advance<D: Disk>(&mut self, wal: &Wal<D>, shard: &Shard) -> Result<(Listing, bool), StorageError> {
        let mut listing = Listing::default();
        let on_disk = if self.audit.covered() < self.to { wal.audit_on(&mut self.audit)? } else { None };
        let last = on_disk.is_none();
        match on_disk {
            Some(entries) => listing.extend(entries)?,
            // The remaining transactions are not in the log yet.
            None => self.unwritten(shard, &mut listing)?,
        }
        listing.committed.retain(|committed| committed.slot <= self.to);
        Ok((listing, last))
    }

    fn unwritten(&mut self, shard: &Shard, listing: &mut Listing) -> Result<(), StorageError> {
        for run in shard.unwritten_history() {
            let covered = self.audit.covered();
            // Above the requested slot, values in memory may be newer than those read from the log.
            if run.from <= covered || covered >= self.to {
                continue;
            }
            if covered.next() < run.from {
                listing.gap(covered.next(), Slot(run.from.0 - 1));
            }
            match self.audit.take_values(run.from, run.to) {
                Some(values) => {
                    listing.extend(vec![Entry::History { from: run.from, values, bytes: run.bytes }])?;
                }
                // The values went with the log that another server's snapshot replaced.
                None => listing.gap(run.from, run.to),
            }
        }
        if self.audit.covered() < self.to {
            listing.gap(self.audit.covered().next(), self.to);
        }
        Ok(())
    }
}
