//! Reads whatever is left of each shard of a stopped bank, even from a single disk or a backup.
//!
//! Unlike the states in a backup, these states need not be consistent with each other: one shard
//! may have committed a transaction whose vote another shard has lost.

mod backups;

use std::collections::BTreeSet;

use super::cluster::{ClusterDisks, JournalEnd};
use super::voters::Voters;
use super::{AssembledLog, DiskSource, GroupedDirs, check_origins, group_by_shard, remembered};
use crate::bank::named::Anchor;
use crate::bank::numbered::commit_list;
use crate::bank::numbered::commit_list::WithFingerprint;
use crate::bank::{Bank, SlotEffects};
use crate::base::config::{Lineups, Topology};
use crate::base::types::{NodeId, ShardId, Slot, Value};
use crate::operate::backup::GivenBackup;
use crate::operate::reconcile::Survivor;
use crate::shard::EventChunk;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::joined;
use crate::wal::{AuditEntry, DecidedReader, DirectoryIdentity, Disk};

/// The longest log of one shard that can be assembled from its surviving disks and backups.
pub(crate) struct Remains {
    log: AssembledLog,
    /// The servers whose directories were found.
    servers: Vec<NodeId>,
    /// The members of a cluster that has changed, whose directories were not found (M5).
    pub absent_members: Vec<NodeId>,
    /// The name of the backup from whose state the log starts, if the directories do not lead to
    /// that state.
    backup: Option<String>,
    /// Whether the log is known to be complete: a majority of the disks vouches for every slot, and
    /// no witness remembers a later one.
    pub is_complete: bool,
    /// The last slot that a disk knows to be decided, or that a matching backup includes. Later
    /// slots are only votes.
    pub known: Slot,
    /// The last slot that any server remembers as decided (W4).
    pub remembered: Slot,
    /// The last slot up to which the log depends on no undecided vote, not even on one in a backup.
    certain: Slot,
    /// The end of the decided events of the backup from whose state the log starts.
    decided_in_backup: Anchor,
    /// The name of the backup whose followed events continue the log, if any.
    pub followed_in: Option<String>,
    /// The ends of the sources' journals that have yet to be compared with the journal of this log.
    journal_ends: Vec<JournalEnd>,
    /// The sources that differ from the log, but perhaps only by votes that were overruled.
    pub differing: BTreeSet<String>,
    /// If the log was truncated: its last slot before that, and the reason.
    pub truncation: Option<(Slot, String)>,
}

impl Remains {
    /// Returns the remains of a shard of which nothing is left.
    pub(crate) fn blank(topology: Topology, shard: ShardId) -> Remains {
        Remains {
            log: AssembledLog::of(shard, Bank::new(topology, shard), Slot::ZERO),
            servers: Vec::new(),
            absent_members: Vec::new(),
            backup: None,
            is_complete: false,
            known: Slot::ZERO,
            remembered: Slot::ZERO,
            certain: Slot::ZERO,
            decided_in_backup: Anchor::default(),
            followed_in: None,
            journal_ends: Vec::new(),
            differing: BTreeSet::new(),
            truncation: None,
        }
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.log.shard
    }

    pub(crate) fn last(&self) -> Slot {
        self.log.last()
    }

    /// Returns the last state, and the events since the state from which the log starts.
    pub(crate) fn state(&self) -> Result<(Survivor, Vec<EventChunk>), CommandError> {
        let (bank, trace) = self.log.at(self.last())?;
        let events = trace.events.tail;
        Ok((Survivor { bank, is_complete: self.is_complete }, events))
    }

    /// Sets [`Remains::absent_members`] by the later of the log's last lineup and the `known` one.
    fn find_absent_members(&mut self, topology: Topology, known: &Lineups) -> Result<(), CommandError> {
        let mut voters = Voters::after(&self.log.base, topology);
        for value in self.log.values.iter() {
            voters.apply(&value?);
        }

        let latest = voters.lineup.iter().chain(known.get(self.shard())).max_by_key(|lineup| lineup.version);
        let members = latest.filter(|lineup| lineup.epoch > 0).into_iter().flat_map(|lineup| &lineup.members);
        self.absent_members = members.copied().filter(|member| !self.servers.contains(member)).collect();
        Ok(())
    }

    /// Returns the first slot that the disks add after a backup, if the log starts from a backup
    /// that the disks' own log does not lead to.
    pub(crate) fn first_bridged(&self) -> Option<Slot> {
        (self.backup.is_some() && !self.log.values.is_empty()).then(|| self.log.base.applied().next())
    }

    /// Returns the state from which the log starts, and its later slots with their values.
    fn unpack(&self) -> (Bank, Vec<(Slot, Value)>) {
        let values = self.log.after_base(self.last()).collect::<Result<_, _>>();
        self.log
            .base
            .load()
            .and_then(|base| Ok((base, values?)))
            .expect("a recovery keeps its logs in memory")
    }

    /// Describes the sources of the log, for messages.
    pub(crate) fn source(&self) -> String {
        match &self.backup {
            None => joined(&self.servers),
            Some(backup) if self.log.values.is_empty() => backup.clone(),
            Some(backup) => format!("{backup} and then {}", joined(&self.servers)),
        }
    }

    /// Returns the time of the ledger and the end of its journal for each state: first for the
    /// state from which the log starts, and then for the state after each slot.
    pub(crate) fn ledger_ends(&self) -> Vec<(u64, Anchor)> {
        let (mut bank, values) = self.unpack();
        let mut effects = SlotEffects::default();
        let mut ends = vec![(bank.ledger().time(), bank.ledger().head())];
        for (slot, value) in values {
            bank.apply(slot, &value, &mut effects);
            ends.push((bank.ledger().time(), bank.ledger().head()));
        }
        ends
    }

    /// Truncates the log to the first `states` of the states that [`Remains::ledger_ends`] lists
    /// (R2). Returns `false`, and changes nothing, if that would drop no slot or `states` is 0.
    pub(crate) fn truncate(&mut self, states: usize, reason: String) -> bool {
        let is_possible = (1..=self.log.values.len()).contains(&states);
        if is_possible {
            self.truncation = Some((self.truncation.as_ref().map_or(self.last(), |(last, _)| *last), reason));
            self.log.values.truncate(states - 1);
            self.is_complete = false;
        }
        is_possible
    }

    /// Drops the votes for which no majority vouches, since other values may have been decided in
    /// those slots. Returns whether there were any.
    pub(crate) fn drop_votes(&mut self) -> bool {
        let decided = self.known.0.saturating_sub(self.log.base.applied().0) as usize;
        let has_votes = !self.is_complete && self.log.values.len() > decided;
        if has_votes {
            self.log.values.truncate(decided);
        }
        has_votes
    }

    /// Passes the values of slots, with their committed transactions of numbered accounts, to
    /// `take`, as far back as the logs reach. A slot is passed once for each disk that has it.
    /// Returns the first slot from which on no slot is missing.
    pub(crate) fn list_commits<D: Disk, F: Fn() -> D>(
        &self,
        sources: &[DiskSource<F>],
        mut take: impl FnMut(&[Value], &[WithFingerprint]),
    ) -> Slot {
        // The ranges of slots that were passed to `take`, as (first slot, slot after the last).
        let mut ranges: Vec<(Slot, Slot)> = Vec::new();
        for disk in sources.iter().map(|source| (source.open)()) {
            let Ok((mut reader, identity)) = DecidedReader::open(&disk) else { continue };
            if !self.servers.contains(&identity.server) {
                continue;
            }
            while let Ok(Some(entries)) = reader.advance(&disk) {
                for entry in entries {
                    let AuditEntry::History { from, values, bytes } = entry else { continue };
                    let Ok(mut committed) = commit_list::decode_with_fingerprints(from, &values, &bytes)
                    else {
                        take(&values, &[]);
                        continue;
                    };
                    committed.retain(|(committed, _)| committed.slot <= self.log.base.applied());
                    let start = ranges.pop_if(|(_, end)| *end == from).map_or(from, |(start, _)| start);
                    ranges.push((start, Slot(from.0 + values.len() as u64)));
                    take(&values, &committed);
                }
            }
        }
        let (mut bank, values) = self.unpack();
        let mut effects = SlotEffects::default();
        for &(slot, ref value) in &values {
            bank.apply(slot, value, &mut effects);
            take(std::slice::from_ref(value), &effects.committed_with_fingerprints(slot, value));
        }
        ranges.sort_unstable_by_key(|(_, end)| *end);
        let extend =
            |first: Slot, (start, end): (Slot, Slot)| if end >= first { first.min(start) } else { first };
        ranges.into_iter().rfold(self.log.base.applied().next(), extend)
    }
}

/// Returns the identity of any one directory, the remains of all shards, and the faults of
/// individual disks. A shard is complete only if it reaches the epoch of its lineup in `lineups`.
///
/// # Errors
///
/// The directories belong to different banks or contradict each other, or nothing is left of a
/// founding shard.
pub(crate) fn read<D: Disk, F: Fn() -> D>(
    sources: &[DiskSource<F>],
    backups: &[GivenBackup],
    lineups: &Lineups,
) -> Result<(DirectoryIdentity, Vec<Remains>, Vec<String>), CommandError> {
    let GroupedDirs { identity, shards, unidentified: mut faults } = group_by_shard(sources)?;
    let topology = identity.topology;
    let is_foreign = |backup: &&GivenBackup| {
        backup.cluster_id != format!("{:032x}", identity.cluster_id)
            || backup.banks.len() < usize::from(topology.clusters)
    };
    if let Some(foreign) = backups.iter().find(is_foreign) {
        return Err(CommandError::usage("it is a backup of another bank than these directories")
            .about(foreign.dir.display()));
    }
    let mut all = Vec::new();
    let mut clusters = Vec::new();
    let mut memories = Vec::new();
    let known =
        backups.iter().map(|backup| backup.banks.len() as u16).chain(shards.keys().map(|shard| shard.0));
    for shard in topology.roster().with_clusters(known.max().unwrap_or_default()).shards() {
        let dirs = shards.get(&shard).map_or(&[][..], Vec::as_slice);
        let mut cluster = ClusterDisks::open(topology, shard, dirs);
        cluster.expected = lineups.get(shard).cloned();
        let complete = cluster.read(Slot(u64::MAX)).ok().filter(|log| log.lost.is_none());
        cluster.trusts_any = complete.is_none();
        let journal_ends = cluster.compare(Slot(u64::MAX))?.lagging;
        let log = complete.or_else(|| cluster.read(Slot(u64::MAX)).ok());
        let log = log.unwrap_or_else(|| AssembledLog::of(shard, Bank::new(topology, shard), Slot::ZERO));
        faults.append(&mut cluster.faults);
        faults.dedup();
        memories.extend(cluster.memories());
        let servers = dirs.iter().map(|(identity, _)| identity.server).collect();
        let known = cluster.last_decided();
        all.push(Remains {
            certain: known.clamp(log.base.applied(), log.last()),
            log,
            servers,
            is_complete: !cluster.trusts_any,
            known,
            remembered: known,
            journal_ends,
            ..Remains::blank(topology, shard)
        });
        clusters.push(cluster);
    }
    for (remains, mut cluster) in all.iter_mut().zip(clusters) {
        remains.remembered = remains.remembered.max(remembered(remains.shard(), &memories));
        remains.is_complete &= remains.remembered <= remains.last();
        remains.add_backups(&mut cluster, backups)?;
        remains.find_absent_members(topology, lineups)?;
        // G10: only a founding shard must have a state. Before its cut, an added shard has nothing
        // that its parent's journal lacks.
        if remains.last() == Slot::ZERO && topology.roster().has_shard(remains.shard()) {
            return Err(nothing_left(remains.shard(), &faults));
        }
    }
    check_origins(all.iter().map(|remains| &remains.log).filter(|log| log.last() > Slot::ZERO))?;
    Ok((identity, all, faults))
}

fn nothing_left(shard: ShardId, faults: &[String]) -> CommandError {
    let why = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
    CommandError::failure(format!(
        "{shard}: none of these directories has a state of it{why}; name the directories of every cluster, and \
         a backup if none of {shard} is left"
    ))
}
