//! Reads whatever is left of each shard of a stopped bank, even from a single disk or a backup.
//!
//! Unlike those of a copy, these states need not fit together: one shard may have committed a
//! transaction whose vote another one has lost.

use super::cluster::Cluster;
use super::{ShardLog, Sorted, Source, check_origins, remembered, sort};
use crate::bank::reconcile::Survivor;
use crate::bank::{Bank, Committed, Effects, commit_list};
use crate::config::Topology;
use crate::exit::CommandError;
use crate::operate::backup::GivenBackup;
use crate::shard::Piece;
use crate::types::{NodeId, ShardId, Slot, Value};
use crate::wal::{DecidedReader, Disk, Entry, Identity};

/// The remains of one shard.
pub(crate) struct Remains {
    log: ShardLog,
    /// The servers whose directories were found.
    pub servers: Vec<NodeId>,
    /// The backup from which the state comes, if that is newer than the directories.
    pub backup: Option<String>,
    /// Whether a majority of the disks vouches for every slot, and no witness remembers more.
    pub is_whole: bool,
    /// The last slot that a disk knows as decided. Later ones are votes.
    pub known: Slot,
    /// The last slot that any server remembers as decided (W4).
    pub remembered: Slot,
}

impl Remains {
    pub(crate) fn shard(&self) -> ShardId {
        self.log.shard
    }

    pub(crate) fn last(&self) -> Slot {
        self.log.last()
    }

    /// The last state, and the events since the snapshot.
    pub(crate) fn state(&self, identity: &Identity) -> Result<(Survivor, Vec<Piece>), CommandError> {
        let (bank, _) = self.log.at(&identity.topology, self.last())?;
        let (events, _) = self.log.events(&bank);
        let settled = match self.is_whole || self.known >= self.last() {
            true => bank.ledger().all_settled(),
            false => self.log.at(&identity.topology, self.known)?.0.ledger().all_settled(),
        };
        Ok((Survivor { bank, settled, is_whole: self.is_whole }, events))
    }

    /// Continues from the state in a backup, unless the log has that state or a later one.
    fn consider(&mut self, topology: &Topology, backup: &GivenBackup) -> Result<(), CommandError> {
        let (shard, name) = (self.shard(), backup.dir.display());
        let bank = &backup.banks[shard.index()];
        let slot = bank.applied();
        if self.last() > Slot::ZERO && bank.sessions().floor(shard) != self.log.base.sessions().floor(shard) {
            return Err(CommandError::usage(format!(
                "{name} and the directories of {shard} do not stem from the same `bank restore`; name a backup of this bank"
            )));
        }
        // Votes of a lone disk count for less than the backup, for which a majority has vouched.
        let has_state = slot <= self.last()
            && (self.is_whole
                || slot <= self.known
                || self.log.at(topology, slot)?.0.digest() == bank.digest());
        if !has_state {
            (self.log.base, self.log.values) = (bank.clone(), Vec::new());
            (self.backup, self.is_whole) = (Some(name.to_string()), false);
        }
        self.known = self.known.max(slot);
        Ok(())
    }

    /// Drops the votes for which no majority vouches, since other values may have been decided.
    /// Returns whether there were any.
    pub(crate) fn drop_votes(&mut self) -> bool {
        let decided = self.known.0.saturating_sub(self.log.base.applied().0) as usize;
        let has_votes = !self.is_whole && self.log.values.len() > decided;
        if has_votes {
            self.log.values.truncate(decided);
        }
        has_votes
    }

    /// Passes slots with their committed transactions of numbered accounts to `take`, as far as the
    /// logs reach back. Each disk passes them again. Returns the first slot.
    pub(crate) fn list<D: Disk, F: Fn() -> D>(
        &self,
        sources: &[Source<F>],
        mut take: impl FnMut(&[Value], &[Committed]),
    ) -> Slot {
        let mut first = self.log.base.applied().next();
        for disk in sources.iter().map(|source| (source.open)()) {
            let own = DecidedReader::open(&disk)
                .ok()
                .filter(|(_, identity)| self.servers.contains(&identity.server));
            let Some((mut audit, _)) = own else { continue };
            while let Ok(Some(entries)) = audit.advance(&disk) {
                for entry in entries {
                    let Entry::History { from, values, bytes } = entry else { continue };
                    // The sum of all balances shows if a damaged part is missed.
                    let mut committed = commit_list::decode(from, &values, &bytes).unwrap_or_default();
                    committed.retain(|committed| committed.slot <= self.log.base.applied());
                    first = first.min(from);
                    take(&values, &committed);
                }
            }
        }
        let (mut bank, mut effects) = (self.log.base.clone(), Effects::default());
        for (slot, value) in self.log.behind_base(self.log.last()) {
            bank.apply(slot, value, &mut effects);
            take(std::slice::from_ref(value), &effects.committed(slot, value));
        }
        first
    }
}

/// Returns the identity of any directory, the remains of all shards, and the faults of single
/// disks.
///
/// # Errors
///
/// The directories belong to different banks or contradict each other, or nothing is left of a
/// shard.
pub(crate) fn read<D: Disk, F: Fn() -> D>(
    sources: &[Source<F>],
    backups: &[GivenBackup],
) -> Result<(Identity, Vec<Remains>, Vec<String>), CommandError> {
    let Sorted { identity, shards, nameless: mut faults } = sort(sources)?;
    let topology = identity.topology;
    let is_foreign = |backup: &&GivenBackup| {
        backup.cluster_id != format!("{:032x}", identity.cluster_id)
            || backup.banks.len() != usize::from(topology.clusters)
    };
    if let Some(foreign) = backups.iter().find(is_foreign) {
        return Err(CommandError::usage("it is a backup of another bank than these directories")
            .about(foreign.dir.display()));
    }
    let (mut all, mut memories) = (Vec::new(), Vec::new());
    for shard in topology.roster().shards() {
        let dirs = shards.get(&shard).map_or(&[][..], Vec::as_slice);
        let mut cluster = Cluster::open(topology, shard, dirs);
        let whole = cluster.read(Slot(u64::MAX)).ok().filter(|log| log.lost.is_none());
        cluster.trusts_any = whole.is_none();
        cluster.compare(Slot(u64::MAX))?;
        let log = whole.or_else(|| cluster.read(Slot(u64::MAX)).ok());
        let log = log.unwrap_or_else(|| ShardLog::of(shard, Bank::new(topology, shard), Slot::ZERO));
        faults.append(&mut cluster.faults);
        faults.dedup();
        memories.extend(cluster.memories());
        let (servers, known) = (dirs.iter().map(|(own, _)| own.server).collect(), cluster.known());
        all.push(Remains {
            log,
            servers,
            backup: None,
            is_whole: !cluster.trusts_any,
            known,
            remembered: known,
        });
    }
    for remains in &mut all {
        remains.remembered = remains.remembered.max(remembered(remains.shard(), &memories));
        remains.is_whole &= remains.remembered <= remains.last();
        backups.iter().try_for_each(|backup| remains.consider(&topology, backup))?;
        if remains.last() == Slot::ZERO {
            return Err(nothing_left(remains.shard(), &faults));
        }
    }
    check_origins(all.iter().map(|remains| &remains.log))?;
    Ok((identity, all, faults))
}

fn nothing_left(shard: ShardId, faults: &[String]) -> CommandError {
    let why = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
    CommandError::failure(format!(
        "{shard}: none of these directories has a state of it{why}; name the directories of every cluster, and \
         a backup if none of {shard} is left"
    ))
}
