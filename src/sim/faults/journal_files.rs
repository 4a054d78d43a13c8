//! Damages the files of journals and their indexes, and checks the contents of those files (J1,
//! J2). The *keeper* is the thread that writes a server's journal.
//!
//! A journal file is damaged only while other disks have its events. But one of those disks may be
//! lost, or stay down, before its peers have fetched the events that only it has. The peers cannot
//! complete their journals then, and all other rules must hold nevertheless.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::base::config::Stage;
use crate::base::hash::crc32c;
use crate::base::types::{NodeId, ShardId, Slot};
use crate::journal::Files;
use crate::shard::Notice;
use crate::sim::chaos::Simulation;
use crate::sim::checks::checker::lineups::DecidedStep;
use crate::sim::coverage::Seen;
use crate::sim::faults::damage::{self, FileDamage};
use crate::sim::world::World;
use crate::sim::world::disk::{JOURNAL_HEADER_BYTES, journal_position};
use crate::wal::{Disk, DiskFile, Kept, MemDisk};

/// The bytes of a file's header that hold the anchor (position and hash) at which the file starts.
/// The anchor's checksum follows them.
const START: Range<usize> = 8..48;
/// An upper bound for the size of an event in a simulated run.
const EVENT_BYTES: u64 = 1024;

/// The faults of one server's journal and index.
#[derive(Default)]
pub struct JournalFaults {
    /// Whether a file of the journal or of its index was ever damaged.
    pub(crate) has_occurred: bool,
    /// The start position and the damage of each damaged file that has not been fetched again.
    damaged: Vec<(u64, FileDamage)>,
    /// The ranges of positions that may be appended to a file after it has been damaged.
    doomed: Vec<Range<u64>>,
    /// The disks that the server had before.
    pub(crate) earlier_disks: Vec<MemDisk>,
}

fn names(disk: &MemDisk) -> Vec<String> {
    disk.list().expect("a memory disk lists its files")
}

fn sealed_files(disk: &MemDisk) -> Files<MemDisk> {
    Files::open(disk.clone(), u64::MAX).expect("a memory disk lists its files")
}

/// Returns, for each journal file on `disk`, the range of positions that it holds up to its first
/// byte that differs from `journal`.
fn intact_parts(disk: &MemDisk, journal: &[u8]) -> Vec<Range<u64>> {
    let files = sealed_files(disk);
    let part = |name: String| {
        let start = journal_position(&name)?;
        let file = disk.open(&name).ok()?;
        // A restart may have sealed the file before its end.
        let span = files.spans().find(|span| span.start.position == start);
        let sealed = span.map_or(u64::MAX, |span| JOURNAL_HEADER_BYTES + span.bytes());
        let mut bytes = vec![0; file.len().ok()?.min(sealed) as usize];
        file.read_at(&mut bytes, 0).ok()?;
        let (header, events) = bytes.split_at_checked(JOURNAL_HEADER_BYTES as usize)?;
        let has_start = header[START.end..].starts_with(&crc32c::crc32c(&header[START]).to_le_bytes());
        let same = events.iter().zip(journal.get(start as usize..)?).take_while(|(a, b)| a == b).count();
        has_start.then_some(start..start + same as u64)
    };
    names(disk).into_iter().filter_map(part).collect()
}

/// Like [`intact_parts`], after a power failure that loses all unsynced data.
fn durable_parts(disk: &MemDisk, journal: &[u8]) -> Vec<Range<u64>> {
    let copy = disk.copy();
    copy.crash(|_| Kept::Lost);
    intact_parts(&copy, journal)
}

/// Returns the first position in `range` that none of `parts` covers.
fn first_gap(mut parts: Vec<Range<u64>>, range: Range<u64>) -> Option<u64> {
    parts.sort_unstable_by_key(|part| part.start);
    let mut covered_to = range.start;
    for part in parts {
        if part.start <= covered_to {
            covered_to = covered_to.max(part.end);
        }
    }
    (covered_to < range.end).then_some(covered_to)
}

impl Simulation {
    pub(crate) fn harm_journals(&mut self) {
        if self.plan.swarm.keeper_stall > 0 && self.chance(self.plan.swarm.keeper_stall) {
            let id = self.any_server();
            let length_us = self.below(3_000_000);
            let cluster = self.world.roster().cluster_of(id);
            let all = self.world.rng.one_in(3);
            for one in cluster.filter(|one| all || *one == id) {
                self.world.stall_keeper(one, length_us);
            }
        }
        if self.plan.swarm.journal_damage == 0 || !self.chance(self.plan.swarm.journal_damage) {
            return;
        }
        let id = if self.world.rng.one_in(2) { self.any_leader() } else { self.any_server() };
        let restarts = self.world.servers[&id].running.is_some() && self.world.rng.one_in(4);
        if restarts {
            self.world.crash(id);
        }
        match self.below(5) {
            0 | 1 if restarts => self.world.delete_index(id),
            0..3 => self.world.damage_index(id),
            _ => self.world.damage_journal(id),
        }
        if restarts {
            self.bring_back(id);
            let length_us = self.below(1_500_000);
            self.world.stall_keeper(id, length_us);
        }
    }
}

impl World {
    fn index_files(&self, id: NodeId) -> Vec<String> {
        let mut names = names(&self.servers[&id].disk.inner);
        names.retain(|name| name.starts_with("index-") && !name.contains('.'));
        names
    }

    fn delete_index(&mut self, id: NodeId) {
        let names = self.index_files(id);
        for name in &names {
            self.servers[&id].disk.inner.take_away(name);
        }
        self.coverage.see_if(!names.is_empty(), Seen::IndexDeleted);
        self.note(|| format!("the index of {id} is deleted"));
    }

    fn damage_index(&mut self, id: NodeId) {
        let names = self.index_files(id);
        if !names.is_empty() {
            let name = &names[self.rng.below(names.len() as u64) as usize];
            self.damage_file(id, name);
        }
    }

    /// Damages a file of a server's journal, if other servers have all events of that file durably.
    fn damage_journal(&mut self, id: NodeId) {
        let roster = self.roster();
        let disk = self.servers[&id].disk.inner.clone();
        let files: Vec<(u64, String)> =
            names(&disk).into_iter().filter_map(|name| Some((journal_position(&name)?, name))).collect();
        if files.is_empty() {
            return;
        }
        let (start, name) = &files[self.rng.below(files.len() as u64) as usize];
        let length = disk.contents(name).map_or(0, |content| content.len() as u64);
        let end = start + length.saturating_sub(JOURNAL_HEADER_BYTES);
        let journal = self.checker.journal(roster.shard_of(id));
        let peers = roster.peers_of(id).map(|peer| &self.servers[&peer]).filter(|peer| !peer.is_unreliable());
        let elsewhere = peers.flat_map(|peer| durable_parts(&peer.disk.inner, journal)).collect();
        if first_gap(elsewhere, *start..end).is_some() {
            return;
        }
        let Some(harm) = self.damage_file(id, name) else { return };
        let file_bytes = self.options.limits.journal_file_bytes;
        let limit = (start / file_bytes + 1) * file_bytes;
        let server = self.server(id);
        server.journal_faults.damaged.push((*start, harm));
        if server.running.is_some() && end < limit {
            server.journal_faults.doomed.push(end..limit + EVENT_BYTES);
        }
    }

    fn damage_file(&mut self, id: NodeId, name: &str) -> Option<FileDamage> {
        let harm = damage::pick(&mut self.rng, damage::OTHER_FILE);
        let at = damage::inflict(&mut self.rng, &self.servers[&id].disk.inner, name, harm)?;
        self.server(id).journal_faults.has_occurred = true;
        self.note(|| format!("{harm:?} in {name} of {id} at {at}"));
        Some(harm)
    }

    /// Checks and counts a notice that a keeper reports to the operator.
    pub(crate) fn see_notice(&mut self, id: NodeId, notice: &Notice) {
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        match notice {
            Notice::Damaged(text) | Notice::IndexDamaged(text) => {
                // A power failure may tear the events that precede a snapshot installed from a
                // peer.
                let is_caused = server.journal_faults.has_occurred || server.was_sent_snapshot;
                assert!(is_caused, "J1: {id} reports damage on an intact disk: {text}");
                self.coverage.see_if(matches!(notice, Notice::IndexDamaged(_)), Seen::IndexDamaged);
            }
            Notice::Fetched { start, end, .. } => {
                self.coverage.see(Seen::JournalFetched);
                let damaged = &mut server.journal_faults.damaged;
                for (_, harm) in damaged.extract_if(.., |(position, _)| (*start..*end).contains(position)) {
                    self.coverage.see(match harm {
                        FileDamage::Sector => Seen::RepairedSector,
                        FileDamage::Cut => Seen::RepairedTruncated,
                        FileDamage::Gone => Seen::RepairedGone,
                        _ => Seen::RepairedBytes,
                    });
                }
            }
            Notice::Undecodable { from, why } => panic!("J1: {id} cannot decode a message of {from}: {why}"),
            Notice::Blocked(_) => self.coverage.see(Seen::JournalBlocked),
        }
    }

    /// Checks that a server has synced all events up to a snapshot that it has just taken itself,
    /// so that no power failure can lose them (J2). Skips a server whose files were damaged, or
    /// that was ever sent a snapshot.
    pub(crate) fn check_synced(&self, id: NodeId, snapshot: Slot) {
        let server = &self.servers[&id];
        let shard = self.roster().shard_of(id);
        let end = self.checker.journal_end(shard, snapshot);
        if end > 0 && !server.was_sent_snapshot && !server.was_damaged && !server.journal_faults.has_occurred
        {
            let gap = first_gap(durable_parts(&server.disk.inner, self.checker.journal(shard)), 0..end);
            assert_eq!(
                gap, None,
                "J2: {id} has a snapshot of slot {snapshot}, but has not synced this event"
            );
        }
    }

    /// Checks the journals when a step of a change is decided (M4). A switch needs whole copies on
    /// all servers that join, and a switch or a release on a majority of the new members. They must
    /// reach up to the step before, and may have been lost to faults since.
    pub(crate) fn check_copies(&mut self, DecidedStep { shard, before, after, .. }: &DecidedStep) {
        if before.epoch == after.epoch && before.stage() != Stage::Switched {
            return;
        }

        let mut steps = self.checker.steps().iter();
        let last = steps.find(|step| step.shard == *shard && step.after == *before).expect("it is announced");
        let needed = 0..self.checker.journal_end(*shard, last.slot);
        let journal = self.checker.journal(*shard);
        let has_copy = |id: &&NodeId| {
            let server = &self.servers[*id];
            let mut disks = [&server.disk.inner].into_iter().chain(&server.journal_faults.earlier_disks);
            server.journal_faults.has_occurred
                || disks.any(|disk| first_gap(durable_parts(disk, journal), needed.clone()).is_none())
        };

        let whole = BTreeSet::from_iter(after.members.iter().filter(has_copy).copied());
        assert!(
            whole.is_superset(&before.joining) && whole.len() > after.members.len() / 2,
            "M4: {shard} gets the lineup {after}, but only {whole:?} have synced the events up to {}",
            needed.end
        );
        let has_skipped = before.joining.iter().any(|id| self.servers[id].was_sent_snapshot);
        self.coverage.see_if(has_skipped && !needed.is_empty(), Seen::CopiedBeforeSwitch);
    }

    /// Returns the ranges of its journal that a running server has, in files and in memory.
    fn present_parts(&self, id: NodeId) -> Vec<Range<u64>> {
        let server = &self.servers[&id];
        let Some(running) = server.running_if_up() else { return Vec::new() };
        let mut parts = intact_parts(&server.disk.inner, self.checker.journal(running.shard.shard()));
        parts.extend(running.shard.unwritten_events().map(|piece| piece.start.position..piece.end.position));
        parts
    }

    /// Checks a server that has just begun to report its journal as complete, which makes the
    /// server ready (J2).
    pub(crate) fn check_complete_journal(&self, id: NodeId) {
        if !self.servers[&id].journal_faults.has_occurred {
            assert_eq!(self.unfinished_journal(id), None, "J2: {id} calls its journal whole");
        }
    }

    /// Whether the running servers of `shard` together have its complete journal. Panics if a part
    /// is missing that no fault has destroyed (J2).
    pub(crate) fn has_every_part(&self, shard: ShardId) -> bool {
        let journal = self.checker.journal(shard);
        let roster = self.roster();
        let applied = |id| Some(self.servers[&id].running.as_ref()?.shard.bank().ledger().head().position);
        let up = roster.servers_of(shard).filter(|id| self.servers[id].is_up());
        let complete = 0..up.filter_map(applied).max().unwrap_or_default();
        let mut parts: Vec<_> = roster.servers_of(shard).flat_map(|id| self.present_parts(id)).collect();
        if first_gap(parts.clone(), complete.clone()).is_none() {
            return true;
        }
        // M4: retired servers excuse nothing, unless damage that nobody had noticed is to blame.
        let is_damaged = roster.servers_of(shard).any(|id| self.servers[&id].journal_faults.has_occurred);
        let excusing = if is_damaged { self.machines() } else { &roster };
        for server in excusing.servers_of(shard).map(|id| &self.servers[&id]) {
            let disks = server.journal_faults.earlier_disks.iter().chain([&server.disk.inner]);
            parts.extend(disks.flat_map(|disk| intact_parts(disk, journal)));
            parts.extend(server.journal_faults.doomed.iter().cloned());
        }
        assert_eq!(first_gap(parts, complete), None, "J2: no disk of {shard} has the event at this position");
        false
    }

    /// Describes what is missing from the journal or the index of a running server, whether or not
    /// the server has noticed.
    pub(crate) fn unfinished_journal(&self, id: NodeId) -> Option<String> {
        let server = &self.servers[&id];
        let shard = &server.running_if_up()?.shard;
        let ledger = shard.bank().ledger();
        if !shard.has_complete_journal() {
            let progress = shard.journal_progress();
            let forgotten = ledger.forgotten();
            return Some(format!("J2: {id} has {progress:?}, and has forgotten the keys before {forgotten}"));
        }
        let gap = first_gap(self.present_parts(id), 0..ledger.head().position)?;
        Some(format!("J1: {id} does not notice that it lacks the event at {gap}"))
    }

    /// The number of files in the journal of a server.
    pub(crate) fn journal_file_count(&self, id: NodeId) -> u64 {
        names(&self.servers[&id].disk.inner).iter().filter_map(|name| journal_position(name)).count() as u64
    }

    /// Checks the hashes in the sealed files of a server whose journal is complete (J1).
    pub(crate) fn check_seals(&mut self, id: NodeId) {
        let disk = &self.servers[&id].disk.inner;
        let shard = self.roster().shard_of(id);
        let files = sealed_files(disk);
        for anchor in files.spans().flat_map(|span| [span.start, span.end]) {
            assert!(self.checker.has_anchor(shard, anchor), "J1: a file of {id} names {anchor:?}");
        }
        // Each file begins a sorted run of the index. If the second file has none any more, runs
        // were merged.
        let has_run =
            |start: u64| self.index_files(id).iter().any(|run| run.contains(&format!("{start:016x}")));
        let is_merged = files.spans().nth(1).is_some_and(|span| !has_run(span.start.position)) && has_run(0);
        self.coverage.see_if(is_merged, Seen::IndexMerged);
    }
}
