//! Restores disks from stale images, and checks that their servers detect this (W4). A *witness* is
//! a server that remembers how far another server's disk had got, and so can expose an old copy.
//!
//! W4 promises detection only if some witness remembers a later state of the disk, and answers
//! before the server stops waiting. To stay within that fault model, the simulator restarts the
//! server until the witness has answered. If the witness forgets or retires meanwhile, the disk is
//! wiped instead.

use crate::base::types::{NodeId, Slot};
use crate::shard::witness::{DiskMilestone, RollbackCondition, Witness};
use crate::sim::checks::promises::SentPromises;
use crate::sim::coverage::Seen;
use crate::sim::faults::power::StopCause;
use crate::sim::world::World;
use crate::sim::world::disk::SimDisk;
use crate::wal::MemDisk;

/// A copy of a server's disk.
pub struct DiskImage {
    disk: MemDisk,
    milestone: DiskMilestone,
    sent_promises: SentPromises,
    was_damaged: bool,
}

/// A disk that was restored from an old image, and that its server has not recognised as stale yet.
#[derive(Clone, Copy)]
pub struct UndetectedRollback {
    witness: NodeId,
    /// The number of times that the witness's disk had been replaced.
    disk_replacements: u64,
    /// The state of the disk that the witness remembers, which is later than the image.
    seen: DiskMilestone,
}

impl World {
    /// The part of server `id` that acts as a witness, if the server runs and has one.
    fn witness(&self, id: NodeId) -> Option<&Witness> {
        self.servers[&id].running.as_ref()?.shard.witness()
    }

    /// Copies the disk of a running server, with its unsynced writes. Does nothing unless the
    /// server is healthy and is a witness.
    pub(crate) fn take_image(&mut self, id: NodeId) {
        let server = &self.servers[&id];
        let Some(witness) = self.witness(id).filter(|witness| !witness.requires_suspension()) else { return };
        if server.is_unreliable() {
            return;
        }
        let Some(running) = &server.running else { return };
        let milestone = DiskMilestone { synced: running.wal.synced_bytes(), ..witness.disk() };
        let disk = server.disk.inner.copy();
        let sent_promises = server.sent_promises.clone();
        self.server(id).image =
            Some(DiskImage { disk, milestone, sent_promises, was_damaged: server.was_damaged });
        self.note(|| format!("an image of the disk of {id} is taken"));
    }

    /// Restarts a server from its image, if some witness has stored a later milestone of that disk.
    pub(crate) fn roll_back(&mut self, id: NodeId) {
        let Some(DiskImage { milestone, .. }) = &self.servers[&id].image else { return };
        let evidence = |witness: NodeId| {
            let mut disks = self.witness(witness)?.stored().disks_of(id).iter().copied();
            let seen = disks
                .find(|seen| seen.incarnation == milestone.incarnation && seen.synced > milestone.synced)?;
            Some(UndetectedRollback {
                witness,
                disk_replacements: self.servers[&witness].disk_replacements,
                seen,
            })
        };
        let all: Vec<UndetectedRollback> = self.roster().servers().filter_map(evidence).collect();
        if all.is_empty() {
            return;
        }
        let rollback = all[self.rng.below(all.len() as u64) as usize];
        if self.servers[&id].running.is_some() {
            self.stop(id, StopCause::ProcessDies);
        }
        let file = self.changes.latest_file();
        let server = self.server(id);
        let Some(DiskImage { disk, sent_promises, was_damaged, .. }) = server.image.take() else { return };
        disk.kill();
        disk.set_capacity(None);
        server.swap_disk(SimDisk::default());
        server.disk.inner = disk;
        server.sent_promises = sent_promises;
        server.was_damaged = was_damaged;
        server.disk_replacements += 1;
        server.rollback = Some(rollback);
        // The server must know its witness.
        server.file = file;
        self.checker.acceptances.forget(id, Slot::ZERO);
        self.note(|| format!("the disk of {id} is restored from its image"));
        self.start(id);
    }

    /// Returns whether a server may take its next turn. If it has a stale disk that it has not
    /// recognised yet, this may instead restart it or wipe its disk, to stay within the fault
    /// model, and then returns false.
    pub(crate) fn permit_turn(&mut self, id: NodeId) -> bool {
        let (Some(UndetectedRollback { witness, disk_replacements, seen }), Some(own)) =
            (self.servers[&id].rollback, self.witness(id))
        else {
            return true;
        };
        if own.disk().incarnation != seen.incarnation {
            return true;
        }
        let has_forgotten = self.servers[&witness].disk_replacements != disk_replacements;
        let has_retired = [id, witness].into_iter().any(|server| self.checker.roster().is_retired(server));
        if has_forgotten || has_retired || !own.disk().is_behind(&[seen]) {
            self.wipe_undetected_rollback(id);
        } else if own.rounds_left() == 1 {
            self.stop(id, StopCause::ProcessDies);
            self.start(id);
        } else {
            return true;
        }
        false
    }

    /// Wipes the server's disk if it is stale and has not been recognised as such yet. The server
    /// then refuses to start, and counts as lost.
    pub(crate) fn wipe_undetected_rollback(&mut self, id: NodeId) {
        if self.servers[&id].rollback.is_some() {
            if self.servers[&id].running.is_some() {
                self.stop(id, StopCause::ProcessDies);
            }
            self.wipe(id);
            self.start(id);
        }
    }

    /// Checks that a server whose disk `witness` has exposed as stale really has a stale disk.
    pub(crate) fn check_exposure(&mut self, id: NodeId, witness: NodeId) {
        assert!(self.servers[&id].rollback.is_some(), "W4: {witness} makes {id} give up an intact disk");
        let is_remote = !self.machines().same_cluster(id, witness);
        self.coverage.see_if(is_remote, Seen::ExposedByOtherCluster);
    }

    /// Checks that a server refuses to take part with a stale disk, and that it raises no false
    /// alarm. Once the server has recognised the stale disk, marks it as waiting for readmission.
    pub(crate) fn check_rollback_detection(&mut self, id: NodeId) {
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(shard) = server.running.as_ref().map(|running| &running.shard) else { return };
        let Some(witness) = shard.witness() else { return };
        assert!(!witness.is_foreign(), "W4: {id} takes its log for that of another founding");
        assert!(
            shard.rollback_condition() != RollbackCondition::LeadsBehind,
            "W4: {id} considers its shard stale"
        );
        let Some(UndetectedRollback { seen, .. }) = server.rollback else { return };
        if witness.stored().reincarnation().is_some_and(|stored| stored != seen.incarnation) {
            server.rollback = None;
            server.rejoining = true;
            self.coverage.see(Seen::RollbackDetected);
        } else {
            assert!(
                witness.requires_suspension(),
                "W4: {id} takes part with a disk that a witness knows to be old"
            );
        }
        // The disk's votes must not be counted twice, under two incarnations.
        self.checker.acceptances.forget(id, Slot::ZERO);
    }
}
