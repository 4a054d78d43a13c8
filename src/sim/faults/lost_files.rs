//! Removes, empties or zeroes files of the log under all running servers of a cluster, and checks
//! that each of them soon has all that a restart needs again (W5).
//!
//! A crash before that would lose decided slots for good, so this is the last phase of a run.

use crate::base::types::{NodeId, Slot, Time};
use crate::sim::chaos::Simulation;
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::faults::damage::FileDamage;
use crate::sim::world::server::{DiskFault, SimServer};
use crate::support::data_files::FileKind;
use crate::wal::{Disk, ExpectedIdentity, Wal};

const STEP_US: u64 = 100_000;

impl SimServer {
    /// Whether the server can get a snapshot confirmed.
    fn can_replace_files(&self) -> bool {
        self.is_up()
            && !self.was_damaged
            && !self.misreading.is_present()
            && self.running.as_ref().is_some_and(|running| {
                running.shard.witness().is_some()
                    && running.shard.has_complete_journal()
                    && running.shard.bank().applied() > Slot::ZERO
            })
    }

    /// Returns the damage that a restart would find now.
    fn damage_at_restart(&self, expected: ExpectedIdentity) -> Vec<String> {
        let disk = self.disk.inner.copy();
        // This disarms a failure that was meant for the running process.
        disk.kill();
        Wal::open(disk, expected).map_or_else(|e| vec![e.to_string()], |(_, log)| log.damaged)
    }
}

impl Simulation {
    pub(crate) fn lose_files(&mut self) {
        let any = self.any_server();
        let cluster: Vec<NodeId> = self.world.roster().cluster_of(any).collect();
        let is_changing = self.world.changing_cluster().is_some();
        if is_changing || !cluster.iter().all(|id| self.world.servers[id].can_replace_files()) {
            return;
        }
        let per_thousand = [200, 500, 1000][self.below(3) as usize];
        for id in &cluster {
            self.harm_files(*id, per_thousand);
        }
        let client = self.any_client().filter(|_| self.chance(500));
        let end = self.world.now + bounds::HEALING;
        let topology = self.world.options.topology;
        for step in 0.. {
            if let Some(client) = client.filter(|_| step < 30) {
                self.submit_random(client);
            }
            self.world.run_until(Time(self.world.now.0 + STEP_US));
            // A failure of a disk may still have been armed.
            if !cluster.iter().all(|id| self.world.servers[id].is_up()) {
                return;
            }
            if step % 10 < 9 {
                continue;
            }
            let damage_of = |&server: &NodeId| {
                let expected = ExpectedIdentity { cluster_id: None, topology, server };
                Some((server, self.world.servers[&server].damage_at_restart(expected).pop()?))
            };
            let Some((server, damage)) = cluster.iter().find_map(damage_of) else { break };
            assert!(self.world.now < end, "W5: {server} has not replaced its files: {damage}");
        }
        // A start compares the log with every promise and vote that the server has sent.
        for id in &cluster {
            self.world.crash(*id);
        }
        for id in &cluster {
            self.world.start(*id);
        }
        self.world.run_until(Time(self.world.now.0 + 10 * STEP_US));
        self.world.coverage.see(Seen::FilesReplaced);
    }

    /// Harms each file of the log with the given probability.
    fn harm_files(&mut self, id: NodeId, per_thousand: u64) {
        let server = self.world.server(id);
        server.disk_fault = Some(DiskFault::Damaged(FileDamage::Gone));
        server.was_damaged = true;
        let disk = server.disk.inner.clone();
        for name in disk.list().expect("a memory disk lists its files") {
            let kind = FileKind::of(name.trim_end_matches(".new"));
            if matches!(kind, Some(FileKind::Journal | FileKind::Index)) || !self.chance(per_thousand) {
                continue;
            }
            self.world.note(|| format!("{id} loses {name}"));
            match self.below(3) {
                0 => disk.take_away(&name),
                1 => disk.overwrite(&name, Vec::new()),
                _ => disk.overwrite(&name, vec![0; disk.contents(&name).map_or(0, |bytes| bytes.len())]),
            }
        }
    }
}
