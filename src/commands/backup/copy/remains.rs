//! Reads whatever is left of each shard of a stopped bank, even from a single disk.
//!
//! Unlike those of a copy, these states need not fit together: one shard may have committed a
//! transaction whose vote another one has lost.

use super::cluster::Cluster;
use super::{ShardLog, Sorted, Source, check_origins, note_marks, sort};
use crate::commands::exit::CommandError;
use crate::protocol::audit::Listing;
use crate::protocol::bank::{Bank, Committed, Effects};
use crate::protocol::shard::Piece;
use crate::storage::{Audit, Disk, Identity};
use crate::types::{NodeId, ShardId, Slot};

/// The remains of one shard.
pub(in crate::commands) struct Remains {
    log: ShardLog,
    /// The servers whose directories were found.
    pub servers: Vec<NodeId>,
    /// Whether a majority of the disks vouches for every slot, and no witness remembers more.
    pub is_whole: bool,
    /// The last slot that a disk knows as decided. Later ones are votes.
    pub known: Slot,
    /// The last slot that any server remembers as decided (W4).
    pub remembered: Slot,
}

impl Remains {
    pub(in crate::commands) fn shard(&self) -> ShardId {
        self.log.shard
    }

    /// The last state, and the events since the snapshot.
    pub(in crate::commands) fn state(&self, identity: &Identity) -> Result<(Bank, Vec<Piece>), CommandError> {
        let (bank, _) = self.log.at(&identity.topology, self.log.last())?;
        let (events, _) = self.log.events(&bank);
        Ok((bank, events))
    }

    /// Drops the votes for which no majority vouches, since other values may have been decided.
    /// Returns whether there were any.
    pub(in crate::commands) fn drop_votes(&mut self) -> bool {
        let decided = self.known.0.saturating_sub(self.log.base.applied().0) as usize;
        let has_votes = !self.is_whole && self.log.values.len() > decided;
        if has_votes {
            self.log.values.truncate(decided);
        }
        has_votes
    }

    /// Passes the committed transactions of numbered accounts to `take`, as far as the logs reach
    /// back. Each disk passes them again.
    pub(in crate::commands) fn list<D: Disk, F: Fn() -> D>(
        &self,
        sources: &[Source<F>],
        mut take: impl FnMut(&[Committed]),
    ) {
        for disk in sources.iter().map(|source| (source.open)()) {
            let own = Audit::open(&disk).ok().filter(|(_, identity)| self.servers.contains(&identity.server));
            let Some((mut audit, _)) = own else { continue };
            while let Ok(Some(entries)) = audit.advance(&disk) {
                let mut part = Listing::default();
                // The sum of all balances shows if a damaged part is missed.
                let _ = part.extend(entries);
                part.committed.retain(|committed| committed.slot <= self.log.base.applied());
                take(&part.committed);
            }
        }
        let (mut bank, mut effects) = (self.log.base.clone(), Effects::default());
        for (slot, value) in self.log.behind_base(self.log.last()) {
            bank.apply(slot, value, &mut effects);
            take(&effects.committed(slot, value));
        }
    }
}

/// Returns the identity of any directory, the remains of all shards, and the faults of single
/// disks.
///
/// # Errors
///
/// The directories belong to different banks or contradict each other, or nothing is left of a
/// shard.
pub(in crate::commands) fn read<D: Disk, F: Fn() -> D>(
    sources: &[Source<F>],
) -> Result<(Identity, Vec<Remains>, Vec<String>), CommandError> {
    let Sorted { identity, shards, nameless: mut faults } = sort(sources)?;
    let (mut logs, mut facts, mut memories) = (Vec::new(), Vec::new(), Vec::new());
    for shard in identity.topology.roster().shards() {
        let dirs = shards.get(&shard).map_or(&[][..], Vec::as_slice);
        let mut cluster = Cluster::open(identity.topology, shard, dirs);
        let whole = cluster.read(Slot(u64::MAX)).ok().filter(|log| log.lost.is_none());
        cluster.trusts_any = whole.is_none();
        cluster.compare(Slot(u64::MAX))?;
        let log = whole.or_else(|| cluster.read(Slot(u64::MAX)).ok()).filter(|log| log.last() > Slot::ZERO);
        faults.append(&mut cluster.faults);
        faults.dedup();
        logs.push(log.ok_or_else(|| nothing_left(shard, &faults))?);
        memories.extend(cluster.memories());
        facts.push((dirs.iter().map(|(own, _)| own.server).collect(), !cluster.trusts_any, cluster.known()));
    }
    check_origins(&logs)?;
    note_marks(&mut logs, &memories);
    let remains = logs.into_iter().zip(facts).map(|(log, (servers, has_majority, known))| {
        let remembered = log.remembered.max(known);
        Remains { is_whole: has_majority && remembered <= log.last(), log, servers, known, remembered }
    });
    Ok((identity, remains.collect(), faults))
}

fn nothing_left(shard: ShardId, faults: &[String]) -> CommandError {
    let why = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
    CommandError::failure(format!(
        "{shard}: none of these directories has a state of it{why}; name the directories of every cluster, or \
         restore a backup if none of {shard} is left"
    ))
}
