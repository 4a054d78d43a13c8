//! Damages files: flipped bits, unreadable sectors, truncated and missing files, and writes that
//! were lost or went to the wrong offset (W2, W3).
//!
//! The *sync point* is the file `mark`, which records how far the log is durable.

use crate::base::types::NodeId;
use crate::base::vec_map::VecMap;
use crate::sim::coverage::Seen;
use crate::sim::faults::power::StopCause;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::server::DiskFault;
use crate::wal::{Disk, MemDisk, SPARE, survey};

/// The size of the header of a record in a log segment.
pub(super) const RECORD_HEADER_BYTES: usize = 56;

/// The kinds of damage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileDamage {
    Bit,
    /// Some bytes are replaced.
    Noise,
    /// A sector cannot be read.
    Sector,
    /// The file is truncated.
    Cut,
    /// The file is missing.
    Gone,
    /// A group of records was never written, although the disk reported success.
    LostWrite,
    /// Like `LostWrite`, for the last group, which replaced earlier votes.
    LostOverwrite,
    /// A group of records was written to the wrong offset.
    Misdirected,
}

/// Damage to a log segment while its server runs.
const RUNNING: &[FileDamage] = &[FileDamage::Bit, FileDamage::Noise, FileDamage::Sector];
/// Damage to a log segment of a stopped server.
const LOG: &[FileDamage] = &[
    FileDamage::Bit,
    FileDamage::Noise,
    FileDamage::Sector,
    FileDamage::Cut,
    FileDamage::Gone,
    FileDamage::LostWrite,
    FileDamage::Misdirected,
];
/// Damage that a server can distinguish from a torn write even after a power failure, when the sync
/// point may be older than the log (W1).
const AFTER_POWER: &[FileDamage] = &[FileDamage::Cut, FileDamage::Gone];
/// Damage to a file other than a log segment.
pub(crate) const OTHER_FILE: &[FileDamage] =
    &[FileDamage::Bit, FileDamage::Noise, FileDamage::Sector, FileDamage::Cut, FileDamage::Gone];

impl FileDamage {
    /// The situation to count once a server has reported this damage.
    pub(crate) fn situation(self) -> Seen {
        match self {
            FileDamage::Bit => Seen::FoundBit,
            FileDamage::Noise => Seen::FoundNoise,
            FileDamage::Sector => Seen::FoundSector,
            FileDamage::Cut => Seen::FoundTruncated,
            FileDamage::Gone => Seen::FoundGone,
            FileDamage::LostWrite => Seen::FoundLostWrite,
            FileDamage::LostOverwrite => Seen::FoundLostOverwrite,
            FileDamage::Misdirected => Seen::FoundMisdirected,
        }
    }
}

pub(crate) fn pick<T: Copy>(rng: &mut SplitMix64, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

impl World {
    /// Damages a random file whose name ends with one of `kinds`. The server's process either dies
    /// first, or keeps running and may notice the damage when it reads. After a power failure the
    /// sync point may be older than the log, so W1 promises less.
    pub(crate) fn damage(&mut self, id: NodeId, kinds: &[&str]) {
        let keeps_running = kinds.contains(&".seg") && self.rng.one_in(3) && self.servers[&id].is_up();
        if self.servers[&id].running.is_some() && !keeps_running {
            self.stop(id, StopCause::ProcessDies);
        }
        let server = &self.servers[&id];
        let power_lost = server.power_lost && server.running.is_none();
        let disk = server.disk.inner.clone();
        if server.disk_fault.is_some() || power_lost && !kinds.contains(&".seg") {
            return;
        }
        let kinds = if keeps_running || power_lost { &[".seg"] } else { kinds };
        let names = disk.list().expect("a memory disk lists its files");
        let files: Vec<String> =
            names.into_iter().filter(|name| kinds.iter().any(|kind| name.ends_with(kind))).collect();
        if files.is_empty() {
            return;
        }
        let name = files[self.rng.below(files.len() as u64) as usize].clone();
        let harms = match (keeps_running, power_lost, name.ends_with(".seg")) {
            (true, ..) => RUNNING,
            (_, true, _) => AFTER_POWER,
            (.., true) => LOG,
            _ => OTHER_FILE,
        };
        let harm = pick(&mut self.rng, harms);
        let Some(offset) = inflict(&mut self.rng, &disk, &name, harm) else { return };
        // Half of the time, also delete the spare copy of the sync point. While that copy exists,
        // nothing is lost.
        if name == "mark" && self.rng.one_in(2) {
            disk.take_away(SPARE);
        }
        let server = self.server(id);
        server.disk_fault = Some(DiskFault::Damaged(harm));
        server.was_damaged = true;
        self.note(|| format!("{harm:?} in {name} of {id} at {offset}"));
    }

    /// Kills a server that has replaced votes and acknowledged the new ones, and undoes that write,
    /// as if its disk had never performed it. Does nothing if its cluster cannot spare it.
    pub(crate) fn lose_write(&mut self, id: NodeId) {
        if self.can_spare(id) {
            self.stop(id, StopCause::ProcessDies);
            self.damage_last_segment(id, FileDamage::LostOverwrite);
        }
    }

    /// Cuts the power of a server, and then truncates or deletes its last log segment. Does nothing
    /// if its cluster cannot spare it, or its disk has a fault already.
    pub(crate) fn lose_segment(&mut self, id: NodeId) {
        if self.can_spare(id) && self.servers[&id].disk_fault.is_none() {
            self.stop(id, StopCause::PowerFails);
            let harm = pick(&mut self.rng, AFTER_POWER);
            self.damage_last_segment(id, harm);
        }
    }

    /// Damages the last segment that contains records.
    fn damage_last_segment(&mut self, id: NodeId, harm: FileDamage) {
        let server = &self.servers[&id];
        let disk = server.disk.inner.clone();
        let names = disk.list().expect("a memory disk lists its files").into_iter();
        let used = |name: &String| name.ends_with(".seg") && groups(&disk, name).is_some();
        let Some(name) = names.filter(used).max() else { return };
        if server.disk_fault.is_some() || inflict(&mut self.rng, &disk, &name, harm).is_none() {
            return;
        }
        let server = self.server(id);
        server.disk_fault = Some(DiskFault::Damaged(harm));
        server.was_damaged = true;
        self.note(|| format!("{harm:?} in {name} of {id}, its last segment"));
    }

    /// Damages a decided value on the disk of a running server, just when a lagging peer is about
    /// to request that value. Does so only if another server has the value as well.
    pub(crate) fn damage_wanted_value(&mut self) {
        let roster = self.roster();
        let decided = |id: &NodeId| Some(self.servers[id].running.as_ref()?.shard.replica().decided());
        let wanted = self
            .servers
            .values()
            .filter(|server| server.is_up() && !server.is_unreliable())
            .find_map(|server| {
                let members: Vec<NodeId> = roster.members_of(roster.shard_of(server.id)).collect();
                let slot = members.iter().filter_map(decided).min()?.next();
                let having =
                    members.iter().filter(|id| decided(id).is_some_and(|decided| decided >= slot)).count();
                let replica = server.running.as_ref()?.shard.replica();
                let on_disk_only = slot <= replica.decided() && replica.entry(slot).is_none();
                (on_disk_only && having > 1 && !server.power_lost).then_some((server.id, slot))
            });
        let Some((id, slot)) = wanted.filter(|(id, _)| self.can_spare(*id)) else { return };
        let disk = self.servers[&id].disk.inner.clone();
        let mut location = None;
        let seen = survey(&disk, |seen| {
            if seen.slot == slot && matches!(seen.kind, "accept" | "learn") && !seen.payload.is_empty() {
                location = Some((
                    format!("wal-{:08}.seg", seen.segment),
                    seen.offset as usize + RECORD_HEADER_BYTES,
                ));
            }
        });
        if seen.is_err() {
            return;
        }
        let Some((name, at)) = location else { return };
        let Some(mut content) = disk.contents(&name) else { return };
        content[at] ^= 1;
        disk.overwrite(&name, content);
        let server = self.server(id);
        server.disk_fault = Some(DiskFault::Damaged(FileDamage::Bit));
        server.was_damaged = true;
        self.note(|| {
            format!("the value of slot {slot}, which another server needs, is damaged in {name} of {id}")
        });
    }
}

/// Damages a file, and returns the offset of the damage. Returns `None` if nothing was damaged, for
/// example because the file is empty.
pub(crate) fn inflict(rng: &mut SplitMix64, disk: &MemDisk, name: &str, harm: FileDamage) -> Option<u64> {
    let mut content = disk.contents(name)?;
    let written = content.iter().rposition(|byte| *byte != 0)? as u64 + 1;
    // Half of the damage hits the latest writes.
    let last = if rng.one_in(2) { written.min(600) } else { written };
    let at = written - 1 - rng.below(last);
    match harm {
        FileDamage::Bit => content[at as usize] ^= 1 << rng.below(8),
        FileDamage::Noise => {
            let end = (at + 1 + rng.below(64)).min(written);
            for byte in &mut content[at as usize..end as usize] {
                *byte ^= rng.below(255) as u8 + 1;
            }
        }
        FileDamage::Sector => {
            disk.make_unreadable(name, at);
            return Some(at);
        }
        FileDamage::Cut => content.truncate(at as usize),
        FileDamage::Gone => {
            disk.take_away(name);
            return Some(0);
        }
        FileDamage::LostWrite | FileDamage::LostOverwrite | FileDamage::Misdirected => {
            let groups = groups(disk, name)?;
            let last = match harm {
                FileDamage::LostOverwrite => 1,
                _ if rng.one_in(2) => groups.len().min(4),
                _ => groups.len(),
            };
            let (from, to) = groups[groups.len() - 1 - rng.below(last as u64) as usize];
            let group = content[from..to].to_vec();
            content[from..to].fill(0);
            if harm == FileDamage::Misdirected {
                let offsets = (content.len() - group.len()) as u64 / 8 + 1;
                let target = rng.below(offsets) as usize * 8;
                if target == from {
                    return None;
                }
                content[target..target + group.len()].copy_from_slice(&group);
            }
            disk.overwrite(name, content);
            return Some(from as u64);
        }
    }
    disk.overwrite(name, content);
    Some(at)
}

/// Returns the start and end offsets of each group of records in the segment `name`, limited to
/// that segment. Returns `None` if it has no groups.
fn groups(disk: &MemDisk, name: &str) -> Option<Vec<(usize, usize)>> {
    let mut groups: VecMap<u64, (usize, usize)> = VecMap::new();
    let length = disk.contents(name)?.len();
    survey(disk, |seen| {
        if name == format!("wal-{:08}.seg", seen.segment) {
            let from = seen.offset as usize;
            let to = from + RECORD_HEADER_BYTES + seen.payload.len().next_multiple_of(8);
            // The padding of the last record may be missing.
            let to = to.min(length);
            groups.entry(seen.group).or_insert((from, to)).1 = to;
        }
    })
    .ok()?;
    (!groups.is_empty()).then(|| groups.into_values().collect())
}
