//! Injects and repairs faults, step by step, with the probabilities in the plan's
//! [`Swarm`](crate::sim::plan::Swarm).
//!
//! * **Networks** lose up to 30 % of the messages, duplicate and reorder them, and delay them by up
//!   to 3 s. Connections break inside a frame, flap or clog. Links narrow. Partitions may be
//!   one-way.
//! * **Power** fails between any two writes or syncs, also during recovery. Unsynced writes survive
//!   in part.
//! * **Servers** crash with or without their page cache, pause, disconnect, or misread their log.
//! * **Disks** fail, fill up, slow down, and lose or misplace writes. They are wiped, or replaced
//!   by stale images.
//! * **Files** of the log, the journal and the index get flipped bits and unreadable sectors, or
//!   are truncated or deleted. The journal's threads lag or stall.
//! * **Timers** run at half to double speed, and jump by up to 2 s in either direction.
//! * **Wall clocks** are up to 3 s apart, drift by 10 %, and jump, also by up to 20 s together
//!   with their timers. One server may be wrong by years, or a whole cluster 20 years ahead.
//! * **Coordinators** crash or pause at any step, and their sessions expire early.
//! * **Members** of clusters change, and leaders die around the switch
//!   ([`resizing`](crate::sim::load::resizing)).
//! * **Queues**, windows and lock tables are small, and gateways abandon requests.
//!
//! In half of the runs, a minority of each cluster stays down after the faults have ended.

pub(crate) mod damage;
mod hearsay;
pub(crate) mod helix;
pub(crate) mod images;
pub(crate) mod journal_files;
mod lost_files;
pub(crate) mod partition;
pub(crate) mod power;
pub(crate) mod scenarios;
#[cfg(test)]
mod tests;
pub(crate) mod wall_clocks;

use crate::base::types::NodeId;
use crate::sim::chaos::{Clogged, Simulation};
use crate::sim::world::disk::OverwriteFault;
use crate::sim::world::network::Endpoint;
use crate::sim::world::server::Harm;

impl Simulation {
    pub(crate) fn inject_faults(&mut self) {
        self.harm_servers();
        self.harm_disks();
        self.harm_clocks();
        self.harm_wall_clocks();
        self.harm_network();
        self.harm_coordinators();
        self.inject_memory_fault();
        self.use_images();
        self.upgrade();
        self.harm_journals();
        self.harm_cut();
        self.spread_hearsay();
    }

    /// Sometimes restarts a server whose hold on the level has ended.
    fn upgrade(&mut self) {
        if self.plan.swarm.ledger == 0 || !self.chance(100) {
            return;
        }
        let id = self.any_server();
        let now = self.world.now;
        let server = &self.world.servers[&id];
        if server.running.is_some()
            && server.allowed_level < self.world.options.rollout.allowed_level(id, now)
        {
            self.world.crash(id);
            self.bring_back(id);
        }
    }

    fn harm_servers(&mut self) {
        if self.chance(self.plan.swarm.crash) {
            let id = self.any_server();
            if self.world.servers[&id].running.is_some() {
                self.world.crash(id);
            }
        }
        self.crash_snapshot_sender();
        if self.plan.swarm.leave > 0 && self.chance(self.plan.swarm.leave) {
            let id = if self.world.rng.one_in(2) { self.any_leader() } else { self.any_server() };
            self.world.leave(id);
        }
        self.world.stop_leaving();
        if self.chance(self.plan.swarm.fail) {
            let id = self.any_server();
            self.world.fail(id);
        }
        if self.chance(self.plan.swarm.stall) {
            let id = self.any_server();
            let length_us = 100_000 + self.world.rng.below(3_000_000);
            self.world.stall(id, length_us);
            // Clients still reach the server while its cluster continues without it, so its answers
            // after the stall may be stale (P5).
            if self.world.rng.one_in(2) {
                let peers: Vec<NodeId> = self.world.roster().peers_of(id).collect();
                self.cut_links(&[id], &peers);
            }
        }
    }

    /// Sometimes kills a server that is sending a snapshot.
    fn crash_snapshot_sender(&mut self) {
        let running = self.world.servers.values().filter_map(|server| server.running.as_ref());
        let Some(sender) = running.filter_map(|running| running.shard.receives_from()).next() else { return };
        if self.world.servers[&sender].running.is_some() && self.chance(100) {
            self.world.crash(sender);
        }
    }

    fn harm_disks(&mut self) {
        if self.chance(self.plan.swarm.harm) {
            let id = self.any_server();
            let n = 1 + self.world.rng.below(12);
            let harm = match self.world.rng.below(8) {
                0 => Harm::FailWrite(n),
                1 => Harm::FailSync(n),
                2 | 3 => Harm::BeforeRelease,
                _ => Harm::Fuse(n),
            };
            self.world.arm(id, harm);
        }
        if self.plan.swarm.overwrite > 0 && self.chance(self.plan.swarm.overwrite) {
            let id = self.any_server();
            self.world.arm(id, Harm::Overwriting(OverwriteFault::PowerFails));
        }
        if self.chance(self.plan.swarm.slow_disk) {
            let id = self.any_server();
            let slowness = 10 + self.world.rng.below(100);
            self.world.slow_disk(id, slowness);
        }
        if self.plan.swarm.full > 0 && self.chance(self.plan.swarm.full) {
            self.fill_disks();
        }
        // Damage a snapshot that was just installed, because the server's own log cannot rebuild
        // it.
        let fresh = self
            .world
            .servers
            .values_mut()
            .find_map(|s| std::mem::take(&mut s.has_just_installed).then_some(s.id));
        if let Some(id) = fresh
            && self.plan.swarm.damage > 0
            && self.world.can_spare(id)
        {
            self.world.damage(id, &[".snap"]);
        }
        if self.plan.swarm.damage > 0 && self.chance(500) {
            self.world.damage_wanted_value();
        }
        if self.plan.swarm.damage > 0 && self.chance(self.plan.swarm.damage.div_ceil(4)) {
            let server = self.any_server();
            self.world.helix(self.world.roster().shard_of(server));
        }
        let wipe = self.chance(self.plan.swarm.wipe);
        let damage = self.chance(self.plan.swarm.damage);
        if wipe || damage {
            let id = self.any_server();
            let server = &self.world.servers[&id];
            if !server.is_unreliable() && self.world.can_spare(id) {
                if !wipe {
                    let kinds: &[&str] =
                        if self.world.rng.one_in(4) { &["mark"] } else { &[".seg", ".snap"] };
                    self.world.damage(id, kinds);
                } else if server.running.is_none() {
                    self.world.wipe(id);
                }
            }
        }
    }

    fn inject_memory_fault(&mut self) {
        if self.plan.swarm.mislead > 0 && self.chance(self.plan.swarm.mislead) {
            let id = self.any_server();
            self.world.restart_with_memory_fault(id);
        }
    }

    /// Sometimes copies a disk, or restores a disk from its old copy.
    fn use_images(&mut self) {
        if self.plan.swarm.image == 0 || !self.chance(self.plan.swarm.image) {
            return;
        }
        let id = self.any_server();
        let server = &self.world.servers[&id];
        if server.image.is_none() {
            self.world.take_image(id);
        } else if !server.is_unreliable()
            && self.world.can_spare(id)
            && self.world.is_founded(self.world.roster().shard_of(id))
        {
            self.world.roll_back(id);
        }
    }

    /// Fills up one disk, or those of a whole cluster, leaving only a little space.
    fn fill_disks(&mut self) {
        let id = self.any_server();
        let all = self.world.rng.one_in(2);
        for server in self.world.roster().cluster_of(id).filter(|s| all || *s == id) {
            let spare = self.below(2 * self.world.options.segment_bytes);
            self.world.fill_disk(server, spare);
        }
    }

    fn harm_clocks(&mut self) {
        if self.chance(self.plan.swarm.skew) {
            let rate = [500_000, 900_000, 999_000, 1_001_000, 1_100_000, 2_000_000][self.below(6) as usize];
            match self.any_endpoint() {
                Endpoint::Server(id) => self.world.skew(id, rate),
                Endpoint::Client(id) => {
                    let now = self.world.now;
                    self.world.clients.entry(id).and_modify(|c| c.clock.run_at(now, rate));
                }
            }
        }
        if self.chance(self.plan.swarm.jump) {
            let id = self.any_server();
            let by = self.below(2_000_000) as i64;
            let by = if self.world.rng.one_in(2) { by } else { -by };
            self.world.jump(id, by);
        }
    }

    fn harm_network(&mut self) {
        if self.chance(self.plan.swarm.partition) {
            self.world.partition();
        }
        if self.chance(self.plan.swarm.flap) {
            self.flapping = self.world.flapping_pair();
        }
        if self.chance(self.plan.swarm.rupture) {
            self.world.break_random_link();
        }
        if self.chance(self.plan.swarm.redeliver) {
            self.world.redeliver();
        }
        if self.plan.swarm.lag > 0 && self.chance(self.plan.swarm.lag) {
            let id = self.any_leader();
            if self.world.rng.one_in(2) {
                self.world.silence(id);
                // The server will have voted for values that the others never receive, and must
                // overwrite those votes.
                if self.world.rng.one_in(2) {
                    self.world.arm(id, Harm::Overwriting(OverwriteFault::PowerFails));
                }
            } else {
                let election_us = self.world.options.timeouts.election().as_micros() as u64;
                let step_us = 5_000 + self.below(15_000);
                let steps = election_us * (2 + self.below(4)) / step_us;
                self.clogged = Some(Clogged { server: id, step_us, steps: steps.max(1) });
            }
        }
        if self.chance(self.plan.swarm.slow_network) {
            let endpoint = self.any_endpoint();
            let by_us = 1_000 + self.below(400_000);
            self.world.network.slow_down(endpoint, by_us);
        }
        if self.plan.swarm.narrow > 0 {
            let learner = self.world.roster().servers().find(|id| self.world.servers[id].rejoining);
            if self.chance(if learner.is_some() { 500 } else { self.plan.swarm.narrow }) {
                let id = learner.unwrap_or_else(|| self.any_server());
                let bytes_per_second = 2_000 + self.below(20_000);
                self.world.network.bandwidth.narrow(id, bytes_per_second);
            }
        }
    }

    fn harm_coordinators(&mut self) {
        if self.chance(self.plan.swarm.death)
            && let Some(client) = self.any_client()
        {
            self.world.kill_client(client);
            self.world.add_client();
        }
        if self.chance(self.plan.swarm.pause)
            && let Some(client) = self.any_client()
        {
            self.world.pause_client(client, true);
        }
    }

    pub(crate) fn mend_network(&mut self) {
        self.world.network.mend();
        self.flapping.clear();
        self.clogged = None;
        self.abandon_scenario();
    }

    /// Repairs some faults at random, each with the probability `mend`.
    pub(crate) fn repair_faults(&mut self) {
        for id in self.world.roster().servers() {
            // A supervisor restarts servers that die again and again.
            let watched = self.plan.swarm.relapse > 100 && self.world.servers[&id].running.is_none();
            if self.chance(if watched { 100 } else { self.plan.swarm.mend }) {
                self.bring_back(id);
            }
            if self.chance(self.plan.swarm.mend) {
                self.world.slow_disk(id, 1);
            }
            if self.plan.swarm.full > 0 && self.chance(self.plan.swarm.mend) {
                self.world.free_disk(id);
            }
        }
        if self.chance(self.plan.swarm.mend) {
            self.mend_network();
        }
        let paused: Vec<u32> =
            self.world.clients.iter().filter(|(_, c)| c.paused).map(|(id, _)| *id).collect();
        for client in paused {
            if self.chance(self.plan.swarm.mend) {
                self.world.pause_client(client, false);
            }
        }
    }

    /// Restarts a stopped server, reconnects an unplugged one, or sometimes replaces the disk of a
    /// lost one.
    pub(crate) fn bring_back(&mut self, id: NodeId) {
        if self.world.servers[&id].lost {
            if self.chance(200) {
                self.world.replace_disk(id);
            }
            return;
        }
        if self.world.servers[&id].running.is_none() {
            let relapse = self.plan.swarm.relapse;
            if self.chance(relapse) {
                let often = relapse > 100;
                let n = self.below(if often { 16 } else { 6 });
                // The first sync after a start makes the truncation of the log durable.
                let harm = match often && self.world.rng.one_in(2) {
                    true => Harm::FailSync(1 + n / 8),
                    false => Harm::Fuse(n),
                };
                self.world.arm(id, harm);
            }
            self.world.start(id);
        } else {
            self.world.recover(id);
        }
    }
}
