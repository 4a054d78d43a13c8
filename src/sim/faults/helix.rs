//! Damages the logs of all servers of a cluster, but so that each slot stays intact on at least one
//! server (W2). The name alludes to the two strands of DNA, each of which holds a copy of the
//! other.

use crate::base::types::{NodeId, ShardId, Slot};
use crate::sim::coverage::Seen;
use crate::sim::faults::damage::FileDamage;
use crate::sim::faults::damage::RECORD_HEADER_BYTES;
use crate::sim::faults::power::StopCause;
use crate::sim::world::World;
use crate::sim::world::server::DiskFault;
use crate::wal::survey;

/// The maximum number of records of one log that are damaged at once.
const SPOTS: u64 = 3;

impl World {
    /// Kills every server of a cluster and damages some values in each log, but each slot on only
    /// one server. The servers then restart and must recover everything together. Does nothing
    /// unless the cluster has at least three servers, all of them healthy and without a full disk,
    /// and does not change.
    pub(crate) fn helix(&mut self, shard: ShardId) {
        let members: Vec<NodeId> = self.roster().servers_of(shard).collect();
        let is_healthy = |id: &NodeId| {
            let server = &self.servers[id];
            server.is_up() && !server.is_unreliable() && !server.disk.inner.is_bounded()
        };
        if members.len() < 3 || self.changing_cluster() == Some(shard) || !members.iter().all(is_healthy) {
            return;
        }
        self.note(|| {
            format!(
                "the values of {shard} are damaged on all of its servers, but those of each slot on only one"
            )
        });
        for (strand, id) in (0..).zip(&members) {
            self.stop(*id, StopCause::ProcessDies);
            self.damage_strand(*id, strand, members.len() as u64);
        }
        let mut repairing = 0;
        for id in &members {
            // A fault armed earlier may strike once more during the start.
            while !self.start(*id) {
                assert!(
                    !self.servers[id].lost,
                    "W2: {id} does not start although every value is intact somewhere"
                );
            }
            repairing += usize::from(self.servers[id].is_repairing);
        }
        self.coverage.see_if(repairing >= self.roster().majority_of(shard), Seen::AllLogsDamaged);
    }

    /// Damages some records whose slot modulo `strands` is `strand`. It damages the value, or
    /// sometimes the whole record if the server still knows all its votes without it.
    fn damage_strand(&mut self, id: NodeId, strand: u64, strands: u64) {
        let disk = self.servers[&id].disk.inner.clone();
        let mut spots = Vec::new();
        let mut decided = Slot::ZERO;
        let mut top = Slot::ZERO;
        let found = survey(&disk, |seen| {
            // A lost record may have replaced the votes before it, unless the log shows that their
            // slots were decided.
            let all_decided = top <= decided;
            decided = seen.decided.unwrap_or_default().max(decided);
            top = seen.slot.max(decided).max(top);
            if matches!(seen.kind, "accept" | "learn")
                && !seen.payload.is_empty()
                && seen.slot.0 % strands == strand
            {
                spots.push((
                    all_decided.then_some(top),
                    seen.segment,
                    seen.offset as usize,
                    seen.payload.len(),
                ));
            }
        });
        if found.is_err() || spots.is_empty() {
            return;
        }
        // After earlier damage, the server assumes a later position than the one that it had
        // reached.
        let bounded = !self.servers[&id].was_damaged;
        for _ in 0..1 + self.rng.below(SPOTS) {
            let (top, segment, at, len) = spots[self.rng.below(spots.len() as u64) as usize];
            // A lost record makes as many votes uncertain as its bytes could have stored, starting
            // at the position that the server had reached, unless all of those slots are known to
            // be decided.
            let votes = (RECORD_HEADER_BYTES + len).div_ceil(RECORD_HEADER_BYTES) as u64 * 2 * SPOTS;
            let hits_header =
                bounded && top.is_some_and(|top| top.0 + votes <= decided.0) && self.rng.one_in(2);
            let at = if hits_header { at + 8 } else { at + RECORD_HEADER_BYTES + len / 2 };
            let name = format!("wal-{segment:08}.seg");
            let Some(mut bytes) = disk.contents(&name) else { continue };
            bytes[at] ^= if hits_header { 0xff } else { 1 << self.rng.below(8) };
            disk.overwrite(&name, bytes);
            self.note(|| format!("{name} of {id} is damaged at offset {at}"));
        }
        let server = self.server(id);
        server.disk_fault = Some(DiskFault::Damaged(FileDamage::Bit));
        server.was_damaged = true;
    }
}
