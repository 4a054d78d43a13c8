//! Faults of servers: power failures, restarts, unplugged network cables, stalls, broken disks and
//! wrong clocks.

use std::collections::BTreeSet;

use crate::base::config::Lineups;
use crate::base::config::limits::WITNESS_REACH;
use crate::base::types::{ClientId, NodeId, Origin, ShardId, Slot, Time};
use crate::journal;
use crate::shard::Input;
use crate::shard::drive::{self, ServerConfig};
use crate::sim::checks::acceptances::first_disk;
use crate::sim::checks::checker::Observed;
use crate::sim::checks::promises::SentPromises;
use crate::sim::coverage::Seen;
use crate::sim::world::disk::{FaultyLog, OverwriteFault, SimDisk, journal_position};
use crate::sim::world::journal::SimJournal;
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::world::schedule::WorldEvent;
use crate::sim::world::server::{DiskFault, Harm, RemovedDisk, RunningServer, SimServer};
use crate::sim::world::{Options, World};
use crate::trace::TraceEventKind;
use crate::wal::{DirectoryIdentity, ExpectedIdentity, Kept, StorageError, Unsynced, Wal, survey};

/// The way in which a server stops, which determines the fate of its unsynced writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopCause {
    /// The operating system keeps running, so no write is lost.
    ProcessDies,
    /// Each unsynced write is lost, kept, or torn.
    PowerFails,
    /// Each unsynced write is torn.
    PowerFailsMidWrite,
}

/// The observations made while a server started successfully.
struct StartReport {
    /// The log was damaged.
    damaged: bool,
    /// Some file, possibly only a snapshot, was reported as damaged.
    reported_damage: bool,
    /// The server misread a value of its log.
    misled: bool,
}

impl World {
    /// Stops a server by a power failure or the death of its process. After a power failure,
    /// unsynced data is lost completely, in part, or not at all.
    pub fn crash(&mut self, id: NodeId) {
        // A sync point that reverts to an older state would hide damage, for which W1 promises
        // nothing. A damaged server therefore keeps its power.
        let loses_power = self.rng.one_in(2) && self.servers[&id].disk_fault.is_none();
        self.stop(id, if loses_power { StopCause::PowerFails } else { StopCause::ProcessDies });
    }

    /// Asks a server to stop, which gives it time to transfer leadership.
    pub(crate) fn leave(&mut self, id: NodeId) {
        if self.servers[&id].is_up() && self.servers[&id].leaves_by.is_none() {
            self.note(|| format!("{id} is asked to stop"));
            let by = Time(self.now.0 + 2_000_000);
            self.server(id).leaves_by = Some(by);
            self.push(id, Input::Leave);
        }
    }

    /// Tells the servers of a random cluster to grow the bank to `total` numbered accounts.
    pub(crate) fn grow(&mut self, total: u64) {
        let clusters = u64::from(self.roster().clusters());
        let shard = ShardId(1 + self.rng.below(clusters) as u16);
        self.note(|| format!("{shard} is to have its share of {total} accounts"));
        for id in self.roster().servers_of(shard) {
            if self.servers[&id].is_up() {
                self.push(id, Input::Grow { total });
            }
        }
    }

    /// Stops the servers that were asked to stop and have transferred leadership or run out of
    /// time.
    pub(crate) fn stop_leaving(&mut self) {
        let now = self.now;
        let done = |server: &&SimServer| {
            let left = server.running.as_ref().is_some_and(|r| r.shard.may_stop(server.clock.local(now)));
            server.leaves_by.is_some_and(|by| left && server.inbox.is_empty() || by <= now)
        };
        let all: Vec<NodeId> = self.servers.values().filter(done).map(|s| s.id).collect();
        for id in all {
            self.stop(id, StopCause::ProcessDies);
        }
    }

    /// Cuts the power in the middle of a write, so that a part of it is kept.
    pub(crate) fn tear(&mut self, id: NodeId) {
        self.stop(id, StopCause::PowerFailsMidWrite);
    }

    /// Stops a server at once, and discards its memory.
    pub(crate) fn stop(&mut self, id: NodeId, cause: StopCause) {
        let loses_power = cause != StopCause::ProcessDies;
        let tears = cause == StopCause::PowerFailsMidWrite;
        self.note(|| format!("{id} crashes"));
        self.hash.add(&("crash", self.now, id));
        let mut crash_rng = self.rng.clone();
        self.rng.next_u64();
        let lines = self.options.lines;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        self.coverage.see_if(server.running.is_some(), Seen::Crashed);
        server.misreading.stopped();
        // The record of the admission of a new disk may be among the lost data.
        server.rejoining = server.disk_replacements > 0;
        server.is_repairing = server.was_damaged;
        server.power_lost = loses_power || server.power_lost && server.running.is_none();
        let writing = server.running.as_ref().is_some_and(|running| running.wal.has_work());
        self.coverage.see_if(writing, Seen::DiedWritingSnapshot);
        server.running = None;
        server.record(self.now, TraceEventKind::Down);
        server.leaves_by = None;
        server.announced = Lineups::default();
        server.is_unplugged = false;
        server.dies_before_release = false;
        server.overwriting = OverwriteFault::None;
        server.inbox.clear();
        server.busy_until = Time(0);
        server.disk.set_fuse(None);
        if loses_power {
            let coverage = &mut self.coverage;
            server.disk.inner.crash(|unsynced| {
                // The sync point fits into one sector and relies on sectors being atomic.
                let log = match unsynced {
                    Unsynced::Write { file, len, .. } if file.ends_with(".seg") => Some(len),
                    _ => None,
                };
                // 0: the write is lost, 1: it is kept, 2: it is torn.
                let fate = match (tears, lines) {
                    (true, _) => 2,
                    (false, true) => crash_rng.below(8).min(2),
                    (false, false) => crash_rng.below(3),
                };
                let (kept, situation) = match (fate, log) {
                    (0, _) => (Kept::Lost, Seen::UnsyncedWriteLost),
                    (1, _) => (Kept::Whole, Seen::UnsyncedWriteKept),
                    (_, Some(len)) if lines || tears => {
                        // Either the writes up to some point are kept, or a random subset.
                        let point = crash_rng.below((len as u64 / 64 + 1).min(64));
                        let in_order = crash_rng.one_in(4) != tears;
                        let mask = if in_order { (1 << point) - 1 } else { crash_rng.next_u64() };
                        (Kept::Lines(mask), Seen::UnsyncedLinesTorn)
                    }
                    _ => (Kept::Sectors(crash_rng.next_u64()), Seen::UnsyncedWriteTorn),
                };
                coverage.see_if(matches!(unsynced, Unsynced::Write { .. }), situation);
                let has_events =
                    matches!(unsynced, Unsynced::Write { file, .. } if journal_position(file).is_some());
                coverage.see_if(has_events && kept != Kept::Whole, Seen::JournalTorn);
                kept
            });
        } else {
            server.disk.inner.kill();
        }
        self.events.cancel_turn(Endpoint::Server(id));
        for all in self.recoverers.values_mut() {
            all.remove(&id);
        }
        self.drop_clients(id);
        self.drop_connections(Endpoint::Server(id));
        if self.refuses_connections && !loses_power {
            self.refuse_peers(id);
        }
    }

    /// Lets the peers that reach the host of `id` find that nothing listens there.
    pub(in crate::sim) fn refuse_peers(&mut self, id: NodeId) {
        for peer in self.roster().peers_of(id) {
            let is_up = self.servers.get(&peer).is_some_and(SimServer::is_up);
            if is_up && !self.network.drops(Endpoint::Server(id), Endpoint::Server(peer)) {
                self.coverage.see(Seen::PeerStopped);
                self.push(peer, Input::Stopped(id));
            }
        }
    }

    /// Draws the time at which the other end notices that a connection has ended. In a story, the
    /// packets that are under way arrive before that.
    fn draw_notice_time(&mut self) -> Time {
        let earliest_us = if self.stage.is_some() { 2 * self.network.weather.max_delay_us } else { 0 };
        Time(self.now.0 + earliest_us.max(1 + self.rng.below(20_000)))
    }

    /// Closes the connections to server `id`, and lets their owners notice after a delay.
    fn drop_clients(&mut self, id: NodeId) {
        let mut gone: BTreeSet<(ClientId, Endpoint)> =
            std::mem::take(&mut self.server(id).clients).into_iter().collect();
        // This includes connections that are still being opened.
        gone.extend(self.connections.to(id));
        for (connection, owner) in gone {
            let at = self.draw_notice_time();
            // An unplugged cable transmits no reset, so a timeout of the operating system closes
            // the connection.
            if self.connections.mark_silent(owner, id, connection) {
                self.schedule(at, WorldEvent::ConnectTimeout { owner, server: id, connection });
            }
        }
    }

    /// Removes the connections that `owner` has opened. The servers at their ends notice after a
    /// delay.
    pub(crate) fn drop_connections(&mut self, owner: Endpoint) {
        for (server, connection) in self.connections.remove_all_of(owner) {
            let at = self.draw_notice_time();
            let packet = Packet::Close(connection);
            let to = Endpoint::Server(server);
            let packet = Box::new(packet);
            self.schedule(at, WorldEvent::Arrive { from: owner, to, packet });
        }
    }

    /// Starts a server from its disk. Returns false if an armed fault strikes during the start, or
    /// if the server refuses a wiped or damaged disk, which marks it as lost.
    pub fn start(&mut self, id: NodeId) -> bool {
        let Options { topology, timeouts, limits, retention, .. } = self.options;
        let now = self.now;
        let random = self.rng.next_u64();
        let limits = self.options.rollout.limits(id, limits);
        let allowed_level = self.options.rollout.allowed_level(id, now);
        let timeouts = self.options.rollout.timeouts(Some(id), now, timeouts);
        let roster = self.server_file(id);
        let is_witness = self.options.rollout.has_witnesses();
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        assert!(server.running.is_none(), "{id} is already running");
        let local = server.clock.local(now);
        server.disk.inner.set_time(now.0);
        let expected = ExpectedIdentity { cluster_id: Some(1), topology, server: id };
        let misreads = server.misreading.take_request();
        let mut damaged = false;
        let mut reported_damage = false;
        let mut misled = false;
        let started = Wal::open(server.disk.clone(), expected).and_then(|(mut wal, recovered)| {
            let is_snapshot = |text: &String| text.starts_with("snapshot-");
            damaged = !recovered.damaged.iter().all(is_snapshot);
            reported_damage = !recovered.damaged.is_empty();
            let coverage = &mut self.coverage;
            coverage.see_if(recovered.torn.is_some(), Seen::TornTailRemoved);
            coverage.see_if(recovered.snapshot.is_some(), Seen::StartedFromSnapshot);
            coverage.see_if(recovered.damaged.iter().any(is_snapshot), Seen::SnapshotDamaged);
            coverage.see_if(damaged, Seen::StartedFromDamagedLog);
            coverage.see_if(recovered.loss.is_some(), Seen::VotesLost);
            coverage.see_if(!recovered.votes.is_empty(), Seen::RestartedWithUndecidedVotes);
            let misread_up_to = if misreads { recovered.decided } else { Slot::ZERO };
            let mut log = FaultyLog::for_start(&mut wal, misread_up_to);
            let journal_stored =
                journal::contiguous_end(&server.disk).map_err(io("the journal", "read it"))?;
            let config = ServerConfig {
                server: id,
                topology,
                roster: roster.clone(),
                timeouts,
                limits,
                journal_stored,
            };
            let mut shard = drive::restore(config, local, random, &mut log, recovered)?;
            misled = log.misreads();
            shard.allow_level(allowed_level);
            // W3: the worst operator runs `bank found` after every start. Without that, a
            // provisional disk behaves like a replacement.
            shard.allow_founding();
            if is_witness {
                shard = drive::make_witness(shard, random, &wal, WITNESS_REACH);
            }
            let wal = wal.with_retention(retention).map_err(io("the log", "retire it"))?;
            let journal = SimJournal::open(&server.disk, &shard).map_err(io("the journal", "open it"))?;
            Ok(RunningServer { shard, wal, journal })
        });

        match (started, server.disk_fault) {
            (Ok(_), Some(DiskFault::Wiped)) => panic!("W3: {id} starts from a wiped disk"),
            (Ok(running), _) => {
                server.allowed_level = allowed_level;
                self.started(id, running, StartReport { damaged, reported_damage, misled });
                true
            }
            (Err(StorageError::NotFormatted), Some(DiskFault::Wiped)) => {
                self.coverage.see(Seen::RefusedWipedDisk);
                self.mark_lost(id, "its disk was wiped");
                false
            }
            (Err(e), Some(DiskFault::Damaged(harm))) if reports_damage(&e) => {
                self.coverage.see(Seen::RefusedDamagedDisk);
                self.coverage.see(harm.situation());
                self.mark_lost(id, &e.to_string());
                false
            }
            (Err(StorageError::Io { source, .. }), _) => {
                self.note(|| format!("{id} does not start: {source}"));
                self.coverage.see(Seen::DiedStarting);
                self.crash(id);
                false
            }
            (Err(e), disk_fault) => panic!("W1: {id} ({disk_fault:?}) finds its own log unusable: {e}"),
        }
    }

    /// Exchanges the highest allowed level of rules between a server that has started and its
    /// running peers.
    fn exchange_levels(&mut self, id: NodeId) {
        let own = self.servers[&id].allowed_level;
        for peer in self.roster().peers_of(id) {
            // The first servers start before the others exist.
            let running = self.servers.get_mut(&peer).filter(|server| server.running.is_some());
            if let Some(server) = running {
                let level = server.allowed_level;
                server.inbox.push(Input::Supports { server: id, level: own });
                self.server(id).inbox.push(Input::Supports { server: peer, level });
                self.wake(Endpoint::Server(peer), self.now);
            }
        }
    }

    /// Sends the timeouts of all running servers to each of them, in a run in which timeouts may
    /// differ.
    fn exchange_timeouts(&mut self) {
        if self.options.rollout.new_timeouts().is_none() {
            return;
        }
        let of = |(id, server): (&NodeId, &SimServer)| {
            Some((*id, *server.running.as_ref()?.shard.configured_timeouts()))
        };
        let (ids, all): (Vec<NodeId>, Vec<_>) = self.servers.iter().filter_map(of).unzip();
        for id in ids {
            self.server(id).inbox.push(Input::Timeouts(all.clone()));
            self.wake(Endpoint::Server(id), self.now);
        }
    }

    /// Checks a server that has started, and lets it run.
    fn started(&mut self, id: NodeId, running: RunningServer, start: StartReport) {
        let StartReport { damaged, reported_damage, misled } = start;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let disk_fault = server.disk_fault.take();
        if reported_damage && let Some(DiskFault::Damaged(harm)) = disk_fault {
            self.coverage.see(harm.situation());
            // A server with undiscovered damage never loses its power, so this damage happened
            // after the power failure.
            self.coverage.see_if(server.power_lost, Seen::FoundAfterPower);
        }
        if damaged && let Some(slot) = lowest_vouch_slot(&server.disk) {
            server.sent_promises.excuse_lost_votes(running.shard.replica().promised(), slot);
            self.checker.acceptances.forget(id, slot);
        }
        server.sent_promises.check(&running.shard);
        let replica = running.shard.replica();
        server.is_repairing = replica.is_repairing();
        let promised = replica.promised();
        let decided = replica.decided();
        let last = running.wal.last_slot();
        let view = Observed { restored: true, durable: true, misled, disk_damaged: false };
        self.checker.observe(&running.shard, view, |slot| running.value(slot));
        self.checker.check_epoch(&running.shard, server.was_damaged);
        server.misreading.started(misled);
        self.coverage.see_if(misled, Seen::StartedWithWrongState);
        let copy = running.shard.bank().ledger().copy_status();
        self.coverage.see_if(copy.is_some_and(|copy| copy.next > 0), Seen::RestartedDuringCopy);
        if let Some(stage) = &mut self.stage {
            stage.watch_start(self.now, &running.shard);
        }
        server.running = Some(running);
        if let Some(tap) = &mut server.tap {
            tap.note_restart();
        }
        server.record(self.now, TraceEventKind::Up);
        self.follow_steps();
        self.exchange_levels(id);
        self.exchange_timeouts();
        self.note(|| format!("{id} starts: promised {promised}, decided {decided}, log up to {last}"));
        self.wake(Endpoint::Server(id), self.now);
    }

    /// Marks a server that refuses to start as lost. It stays down unless it gets a new disk.
    fn mark_lost(&mut self, id: NodeId, why: &str) {
        self.note(|| format!("{id} permanently refuses to start: {why}"));
        self.server(id).lost = true;
    }

    /// Whether the cluster of `id` can lose one more server, which means that the lost and damaged
    /// servers remain a minority.
    pub(crate) fn can_spare(&self, id: NodeId) -> bool {
        self.is_minority_with(id, |member| self.is_missing(member))
    }

    /// Whether one more server than those that are `faulty` is a minority of every set of members
    /// to which `id` belongs. Returns false for a server that is not listed.
    fn is_minority_with(&self, id: NodeId, faulty: impl Fn(NodeId) -> bool) -> bool {
        let electorates = self.electorates(self.machines().shard_of(id));
        let mut own = electorates.iter().filter(|members| members.contains(&id));
        self.checker.roster().has_server(id)
            && own.all(|members| members.iter().filter(|member| faulty(**member)).count() < members.len() / 2)
    }

    /// Whether the cluster of `id` needs all its servers to finish its founding (W3). This can
    /// outlast the decision, if a server has missed the entry and another one's disk has failed.
    pub(crate) fn needs_all_founders(&self, id: NodeId) -> bool {
        let roster = self.roster();
        let is_interrupted = roster.cluster_of(id).any(|member| self.lacks_founding(member));
        let missing = roster.cluster_of(id).filter(|member| self.is_missing(*member)).count();
        !self.is_founded(roster.shard_of(id)) || (is_interrupted && missing > roster.spare())
    }

    /// Whether a server cannot be relied on to vote.
    fn is_missing(&self, id: NodeId) -> bool {
        self.servers[&id].is_unreliable() || self.lacks_founding(id)
    }

    /// Whether a server has yet to accept the founding entry (the first entry of a new bank) that
    /// its peers have decided. Until then it votes on nothing, so its cluster needs all other
    /// servers (W3).
    pub(crate) fn lacks_founding(&self, id: NodeId) -> bool {
        let shard = self.machines().shard_of(id);
        self.needs_founding(shard)
            && self.is_founded(shard)
            && self.servers[&id].disk_replacements == 0
            && !self.checker.acceptances.has_accepted((id, first_disk(id)), Slot(1))
    }

    /// Whether `shard` has decided its founding entry, or needs none. Until then, all servers of
    /// its cluster are needed.
    pub(crate) fn is_founded(&self, shard: ShardId) -> bool {
        !self.needs_founding(shard) || self.checker.decided(shard) > Slot::ZERO
    }

    /// Whether the log of `shard` must begin with a founding entry, because the disks that were
    /// formatted together are no majority (W3).
    pub(crate) fn needs_founding(&self, shard: ShardId) -> bool {
        let topology = self.options.topology;
        let founders =
            topology.roster().servers_of(shard).filter(|id| !self.options.provisional.contains(id));
        founders.count() < topology.roster().majority()
    }

    /// Gives a lost server a new disk, and starts it as a learner, which does not vote until it is
    /// readmitted (W3).
    pub(crate) fn replace_disk(&mut self, id: NodeId) {
        let server = self.server(id);
        assert!(server.lost && server.running.is_none(), "only disks of servers that are lost are replaced");
        server.lost = false;
        server.disk_fault = None;
        server.was_damaged = false;
        self.insert_new_disk(id);
        self.start(id);
    }

    fn insert_new_disk(&mut self, id: NodeId) {
        // Half of the new disks are formatted by the server itself, when it starts with `--format`.
        // Before the founding entry is decided, all new disks are.
        let founded = self.is_founded(self.roster().shard_of(id));
        let replaces = founded && (self.options.seed + self.servers[&id].disk_replacements).is_multiple_of(2);
        self.insert_disk(id, if replaces { Origin::Replacement } else { Origin::Provisional });
    }

    pub(crate) fn insert_disk(&mut self, id: NodeId, origin: Origin) {
        let Options { topology, segment_bytes, .. } = self.options;
        let shard = self.machines().shard_of(id);
        let file = self.changes.latest_file();
        let server = self.server(id);
        server.swap_disk(SimDisk::default());
        // M5: only the file tells an empty disk that its cluster has changed.
        server.file = file;
        server.rejoining = true;
        server.disk_replacements += 1;
        // No promise has been sent with the new disk yet.
        server.sent_promises = SentPromises::default();
        let incarnation = first_disk(id).0 | u128::from(server.disk_replacements) << 16;
        let identity = DirectoryIdentity { cluster_id: 1, topology, server: id, shard, incarnation, origin };
        Wal::format(server.disk.clone(), identity, segment_bytes).expect("an empty disk");
        self.checker.acceptances.forget(id, Slot::ZERO);
        self.note(|| format!("{id} gets a new disk"));
    }

    /// Stops a server, exchanges its disk, and restarts it. The first call inserts a new disk. Each
    /// later call inserts the previous disk, which was not lost after all.
    pub fn exchange_disk(&mut self, id: NodeId) {
        if self.servers[&id].running.is_some() {
            self.stop(id, StopCause::ProcessDies);
        }
        let server = self.server(id);
        assert!(!server.lost && server.disk_fault.is_none(), "the disk that is taken out is intact");
        let disk = server.disk.clone();
        let sent_promises = std::mem::take(&mut server.sent_promises);
        let taken = RemovedDisk { disk, sent_promises, was_damaged: std::mem::take(&mut server.was_damaged) };
        match server.removed_disk.replace(taken) {
            None => self.insert_new_disk(id),
            Some(RemovedDisk { disk, sent_promises, was_damaged }) => {
                server.swap_disk(disk);
                server.sent_promises = sent_promises;
                server.was_damaged = was_damaged;
                server.rejoining = true;
                self.checker.acceptances.forget(id, Slot::ZERO);
                self.note(|| format!("{id} gets its other disk back"));
            }
        }
        self.start(id);
    }

    /// Replaces the disk of a stopped server by an empty one.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.note(|| format!("the disk of {id} is wiped"));
        let server = self.server(id);
        assert!(server.running.is_none(), "only stopped servers are wiped");
        server.swap_disk(SimDisk::default());
        server.disk_fault = Some(DiskFault::Wiped);
        server.rollback = None;
    }

    /// Restarts a server with a memory fault, which makes its state wrong from some slot on (P4).
    /// This affects only a minority of a cluster, and never a leader, because a leader with a wrong
    /// state gives wrong answers.
    pub(crate) fn restart_with_memory_fault(&mut self, id: NodeId) {
        let is_wrong = |m: NodeId| {
            m != id && (self.servers[&m].misreading.has_occurred() || self.servers[&m].is_unreliable())
        };
        if !self.is_minority_with(id, is_wrong)
            || self.servers[&id].is_unreliable()
            || self.servers[&id].leads()
        {
            return;
        }
        if self.servers[&id].running.is_some() {
            self.crash(id);
        }
        self.server(id).misreading.request();
        self.start(id);
        self.note(|| format!("{id} has misread its log"));
    }

    /// Whether a server must stop by itself: its state was wrong at a slot whose digests are
    /// compared, and still is.
    pub(crate) fn must_stop(&self, id: NodeId) -> bool {
        let server = &self.servers[&id];
        let (Some(running), Some(wrong_at)) = (&server.running, server.misreading.wrong_at()) else {
            return false;
        };
        let every = self.options.limits.digest_slots;
        let agreed = running.shard.bank().applied().0 / every * every;
        self.checker.is_wrong(&running.shard) && wrong_at.0 <= agreed
    }

    /// Unplugs the network cable of a server and stops its timers. The server keeps its memory.
    pub fn fail(&mut self, id: NodeId) {
        if !self.servers[&id].is_up() {
            return;
        }
        self.note(|| format!("{id} fails"));
        self.drop_clients(id);
        self.drop_connections(Endpoint::Server(id));
        self.hash.add(&("fail", self.now, id));
        for all in self.recoverers.values_mut() {
            all.remove(&id);
        }
        let server = self.server(id);
        server.is_unplugged = true;
        // Pending input is dropped. The core is not told of each closed connection; it gets only
        // `Input::Resume`, when the cable is plugged in again.
        // Real peers repeat their levels and timeouts on each new connection.
        server.inbox.retain(|input| matches!(input, Input::Supports { .. } | Input::Timeouts(_)));
        server.inbox.insert(0, Input::Resume);
        self.servers[&id].record(self.now, TraceEventKind::Down);
        self.events.cancel_turn(Endpoint::Server(id));
    }

    /// Undoes [`World::fail`].
    pub fn recover(&mut self, id: NodeId) {
        if self.servers[&id].is_unplugged {
            self.note(|| format!("{id} recovers"));
            self.coverage.see(Seen::PluggedBackIn);
            self.server(id).is_unplugged = false;
            self.servers[&id].record(self.now, TraceEventKind::Up);
            self.wake(Endpoint::Server(id), self.now);
        }
    }

    /// Stalls a server, as if its process were suspended. Its input waits and is handled in one
    /// turn.
    pub(crate) fn stall(&mut self, id: NodeId, length_us: u64) {
        let until = Time(self.now.0 + length_us);
        let server = self.server(id);
        server.busy_until = server.busy_until.max(until);
        server.stalled = true;
        self.note(|| format!("{id} stalls until {until:?}"));
    }

    /// Slows down the syncs of a server's disk by the factor `slowness`. 1 restores the usual
    /// speed.
    pub(crate) fn slow_disk(&mut self, id: NodeId, slowness: u64) {
        self.server(id).disk_slowness = slowness;
    }

    /// Fills up a server's disk with other data until only `spare` bytes are left.
    pub fn fill_disk(&mut self, id: NodeId, spare: u64) {
        let disk = &self.server(id).disk.inner;
        disk.set_capacity(Some(disk.used() + spare));
        self.note(|| format!("the disk of {id} is full except for {spare} bytes"));
    }

    pub fn free_disk(&mut self, id: NodeId) {
        let server = self.server(id);
        if server.disk.inner.is_bounded() {
            server.disk.inner.set_capacity(None);
            self.note(|| format!("the disk of {id} has space again"));
        }
    }

    /// Sets the speed of a server's clock, in millionths of the true speed.
    pub(crate) fn skew(&mut self, id: NodeId, rate: u64) {
        let now = self.now;
        self.note(|| format!("the clock of {id} runs at {rate} millionths"));
        self.server(id).clock.run_at(now, rate);
        self.wake(Endpoint::Server(id), now);
    }

    /// Moves a server's clock by `by_us`, which is backwards if negative.
    pub(crate) fn jump(&mut self, id: NodeId, by_us: i64) {
        let now = self.now;
        self.note(|| format!("the clock of {id} jumps by {by_us} µs"));
        let server = self.server(id);
        server.clock.jump(now, by_us);
        server.jumped = Some(by_us > 0);
        self.wake(Endpoint::Server(id), now);
    }

    /// Arms a fault that stops a server later.
    pub fn arm(&mut self, id: NodeId, harm: Harm) {
        let server = self.server(id);
        match harm {
            Harm::Fuse(operations) => server.disk.set_fuse(Some(operations)),
            Harm::FailWrite(n) => server.disk.inner.fail_write(n),
            Harm::FailSync(n) => server.disk.inner.fail_sync(n),
            Harm::BeforeRelease => server.dies_before_release = true,
            Harm::Overwriting(fault) => server.overwriting = fault,
        }
    }

    /// Disarms a server's fuse and its fault on overwriting a vote. Other armed faults remain.
    pub fn disarm(&mut self, id: NodeId) {
        let server = self.server(id);
        server.overwriting = OverwriteFault::None;
        server.disk.set_fuse(None);
    }
}

fn io(file: &'static str, doing: &'static str) -> impl Fn(std::io::Error) -> StorageError {
    move |source| StorageError::Io { file: file.into(), doing, source }
}

/// Returns the lowest slot above which a `vouch` record in the log resolves doubts about lost votes
/// (W2).
fn lowest_vouch_slot(disk: &SimDisk) -> Option<Slot> {
    let mut lowest: Option<Slot> = None;
    let seen = survey(disk, |seen| {
        if seen.kind == "vouch" {
            lowest = Some(lowest.map_or(seen.slot, |slot| slot.min(seen.slot)));
        }
    });
    if seen.is_ok() { lowest } else { None }
}

/// Whether the error says that the files differ from what the server wrote. A flipped bit may hit
/// the version number.
fn reports_damage(e: &StorageError) -> bool {
    matches!(
        e,
        StorageError::Damaged { .. } | StorageError::WrongVersion { .. } | StorageError::WrongIdentity { .. }
    )
}
