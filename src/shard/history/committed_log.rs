//! Lists the committed transactions of one server from its disk, in log order, for `log S` and
//! `bank log DIR`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bank::command::{self, Command, Intent};
use crate::bank::numbered::commit_list;
use crate::bank::{Committed, ImageError, ImageVerifier};
use crate::base::types::{Ballot, Slot, SnapshotInfo, Transfer, TxnId, Value};
use crate::ledger::NamedTransfer;
use crate::shard::Shard;
use crate::wal::{
    AuditEntry, Ballots, DecidedReader, DirectoryIdentity, Disk, StorageError, Wal, snapshot_pieces,
};

/// A part of the list of committed transactions.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listing {
    pub committed: Vec<Committed>,
    /// Ranges of slots whose transactions are no longer known, each as its first and last slot.
    pub gaps: Vec<(Slot, Slot)>,
    /// The idempotency keys of the transactions that begin in the listed slots. These transactions
    /// may commit in later slots.
    #[serde(skip)]
    pub keys: BTreeMap<TxnId, Vec<u8>>,
    /// The log entries of two-phase commits. Empty unless they were requested with
    /// `CommitLister::with_phases`.
    #[serde(skip)]
    pub phases: Vec<PhaseEntry>,
}

/// A log entry of a two-phase commit. Coordinators resend requests, so a log may contain the same
/// entry twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PhaseEntry {
    pub slot: Slot,
    pub id: TxnId,
    pub phase: Phase,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// The request for the shard's vote, with the transfers that concern the shard.
    Prepare(Vec<Transfer>),
    PrepareNamed(Vec<NamedTransfer>),
    Commit,
    Abort,
}

/// The state of one slot of the log on one server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlotState {
    pub is_decided: bool,
    pub is_applied: bool,
    /// The accepted ballot and value. `None` if the server has accepted nothing yet, or if a
    /// snapshot has replaced the slot.
    pub entry: Option<(Ballot, Value)>,
}

impl SlotState {
    pub(crate) fn read<D: Disk>(slot: Slot, shard: &Shard, wal: &Wal<D>) -> std::io::Result<SlotState> {
        let entry = match shard.replica().entry(slot) {
            Some(entry) => Some(entry.clone()),
            None => wal.read(slot, 0)?.into_iter().next().map(|(_, ballot, value)| (ballot, value)),
        };
        Ok(SlotState {
            is_decided: slot <= shard.replica().decided(),
            is_applied: slot <= shard.bank().applied(),
            entry,
        })
    }
}

impl Listing {
    /// Adds the next entries of the log.
    ///
    /// # Errors
    ///
    /// Fails if the recorded transactions of some slots do not match the values of these slots.
    pub fn extend(&mut self, entries: Vec<AuditEntry>) -> Result<(), StorageError> {
        for entry in entries {
            match entry {
                AuditEntry::Gap { from, to } => self.add_gap(from, to),
                AuditEntry::History { from, values, bytes } => {
                    let decoded = commit_list::decode(from, &values, &bytes);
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
        self.phases.append(&mut part.phases);
        for (from, to) in part.gaps {
            self.add_gap(from, to);
        }
    }

    /// Removes all idempotency keys from this listing, and returns those of its committed
    /// transactions.
    pub(crate) fn take_keys(&mut self) -> BTreeMap<TxnId, Vec<u8>> {
        let mut keys = std::mem::take(&mut self.keys);
        self.committed.iter().filter_map(|committed| keys.remove_entry(&committed.id)).collect()
    }

    fn add_gap(&mut self, from: Slot, to: Slot) {
        match self.gaps.last_mut() {
            Some((_, last)) if last.next() == from => *last = to,
            _ => self.gaps.push((from, to)),
        }
    }
}

/// Returns the idempotency keys of the transactions that begin in a slot's value.
fn keys_in(value: &Value) -> impl Iterator<Item = (TxnId, Vec<u8>)> + '_ {
    command::blocks(&value.0).filter_map(|block| match block {
        Ok(Command::Transaction { id, transaction, .. }) => Some((id, transaction.key?.text.to_vec())),
        _ => None,
    })
}

/// Appends a slot's prepares of payments, and all of its outcomes, to `phases`.
fn phases_in(slot: Slot, value: &Value, phases: &mut Vec<PhaseEntry>) {
    let mut add = |id, phase| phases.push(PhaseEntry { slot, id, phase });
    for block in command::blocks(&value.0).flatten() {
        match block {
            Command::Prepare { range, records, .. } => {
                for (seq, transfer) in range.seqs().zip(records.iter()) {
                    add(range.id(seq), Phase::Prepare(vec![transfer]));
                }
            }
            Command::Transaction { id, transaction, .. }
                if !transaction.is_local()
                    && transaction.key.is_none_or(|key| matches!(key.intent, Intent::Pay | Intent::Post)) =>
            {
                add(id, Phase::Prepare(transaction.transfers().collect()));
            }
            Command::Ledger(block) if !block.is_local() => {
                for (seq, entry) in block.range.seqs().zip(block.entries()) {
                    if let Some(request) = entry.read_request()
                        && entry.kind.pays()
                    {
                        add(block.range.id(seq), Phase::PrepareNamed(request.transfers().to_vec()));
                    }
                }
            }
            // An early outcome does not show the decision, and an ordinary one follows it (O7).
            Command::Outcome { range, commits, is_early: false, .. } => {
                for (i, seq) in range.seqs().enumerate() {
                    add(range.id(seq), if command::bit(commits, i) { Phase::Commit } else { Phase::Abort });
                }
            }
            _ => {}
        }
    }
}

fn damaged(from: Slot, what: String) -> StorageError {
    let file = format!("the history of slot {from} and later ones");
    StorageError::Damaged { file, offset: None, what }
}

/// Recomputes the digest of a snapshot on disk.
///
/// # Errors
///
/// Fails if the snapshot cannot be read, or if its content does not match its digest (P4).
pub(crate) fn check_snapshot<D: Disk>(
    disk: &D,
    identity: &DirectoryIdentity,
    info: SnapshotInfo,
) -> Result<(), StorageError> {
    let file = || format!("the snapshot of slot {}", info.slot);
    let shard = identity.shard;
    let mut verifier = ImageVerifier::new(info, &identity.topology, shard);
    for piece in snapshot_pieces(disk, identity, info.slot)? {
        let io = |source| StorageError::Io { file: file(), doing: "read it", source };
        verifier.push(&piece.map_err(io)?).map_err(|e| match e {
            ImageError::NewerRules(_) => StorageError::Unusable(e.to_string()),
            _ => StorageError::Damaged { file: file(), offset: None, what: e.to_string() },
        })?;
    }
    Ok(())
}

/// Lists the committed transactions of a running server up to the slot `to`, one segment of its log
/// at a time.
pub struct CommitLister {
    log_cursor: DecidedReader,
    to: Slot,
    with_phases: bool,
}

impl CommitLister {
    pub fn new<D: Disk>(wal: &Wal<D>, to: Slot) -> CommitLister {
        CommitLister { log_cursor: wal.decided_reader(), to, with_phases: false }
    }

    /// Sets whether the list also contains the log entries of two-phase commits.
    pub(crate) fn with_phases(self, with_phases: bool) -> CommitLister {
        CommitLister { with_phases, ..self }
    }

    /// A description of the first damage found in the log so far. The damage may have caused a gap.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.log_cursor.damage()
    }

    /// The ballots of the slots that were listed so far.
    pub(crate) fn ballots(&self) -> &Ballots {
        self.log_cursor.ballots()
    }

    /// Returns the next part of the list, and whether it is the last one.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or the log contradicts itself. A damaged record only
    /// causes a gap in the list.
    pub fn advance<D: Disk>(&mut self, wal: &Wal<D>, shard: &Shard) -> Result<(Listing, bool), StorageError> {
        let mut listing = Listing::default();
        let on_disk =
            if self.log_cursor.covered() < self.to { wal.read_decided(&mut self.log_cursor)? } else { None };
        let is_last = on_disk.is_none();
        match on_disk {
            Some(entries) => self.extend(&mut listing, entries)?,
            // The remaining transactions are not in the log yet.
            None => self.add_unwritten(shard, &mut listing)?,
        }
        listing.committed.retain(|committed| committed.slot <= self.to);
        Ok((listing, is_last))
    }

    fn extend(&self, listing: &mut Listing, entries: Vec<AuditEntry>) -> Result<(), StorageError> {
        if self.with_phases {
            for entry in &entries {
                if let AuditEntry::History { from, values, .. } = entry {
                    for (slot, value) in (from.0..=self.to.0).map(Slot).zip(values) {
                        phases_in(slot, value, &mut listing.phases);
                    }
                }
            }
        }
        listing.extend(entries)
    }

    fn add_unwritten(&mut self, shard: &Shard, listing: &mut Listing) -> Result<(), StorageError> {
        for batch in shard.unwritten_commits() {
            let covered = self.log_cursor.covered();
            // Above the requested slot, values in memory may be newer than those read from the log.
            if batch.from <= covered || covered >= self.to {
                continue;
            }
            if covered.next() < batch.from {
                listing.add_gap(covered.next(), Slot(batch.from.0 - 1));
            }
            match self.log_cursor.take_values(batch.from, batch.to) {
                Some(values) => {
                    self.extend(
                        listing,
                        vec![AuditEntry::History { from: batch.from, values, bytes: batch.bytes }],
                    )?;
                }
                // The values were lost when another server's snapshot replaced the log.
                None => listing.add_gap(batch.from, batch.to),
            }
        }
        if self.log_cursor.covered() < self.to {
            listing.add_gap(self.log_cursor.covered().next(), self.to);
        }
        Ok(())
    }
}
