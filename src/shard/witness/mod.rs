//! W4: servers remember each other's progress, so that a disk or a shard that was restored from an
//! old copy is detected.
//!
//! A disk cannot show that it is an older copy of itself. Each server is therefore a *witness* for
//! the servers of its own cluster and of nearby clusters, and sends each of them a [`Testimony`] at
//! a regular interval. A testimony has the sender's progress, and the progress that the sender
//! remembers of the receiver (its *milestones*). The receiver alone draws the conclusions, and
//! `rollback_detection` acts on them.
//!
//! ```text
//! S2 (starts, log ends at byte 900)          S4 (remembers 1500)
//!  ├─ asks ─────────────────────────────────►│  remembers nothing of this message
//!  │◄─ answers: your disk was at 1500 ───────┤
//!  │  takes a new incarnation, and is a learner
//!  ├─ my new disk is at 900 ────────────────►│  remembers both disks
//! ```
//!
//! A server that starts takes no part in its cluster until all of its witnesses have answered, or
//! two election timeouts have passed. It compares each witness's first answer with the end that its
//! log had *at the start*. A witness that was unreachable therefore still exposes a stale disk
//! later, however far the log has grown in the meantime.
//!
//! An added cluster reports no progress to other clusters until it owns buckets of named accounts
//! (G12). It can therefore be created again before its cut (the event that gives it the buckets),
//! and empty disks after its cut cannot displace the real ones.
//!
//! Deliberately absent: any repair of a shard that has lost decided slots.

mod milestones;
pub(crate) mod rollback_detection;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::{BucketMap, Roster, Timeouts, Topology};
use crate::base::types::{Incarnation, NodeId, ShardId, Slot, Time};
use crate::base::vec_map::VecMap;

pub(crate) use milestones::{DiskMilestone, Founding, RollbackCondition, ShardMilestone};
pub use milestones::{Memory, Testimony};

/// The number of heartbeat intervals between two testimonies, and between two writes of the
/// witness's memory.
const HEARTBEATS_PER_TESTIMONY: u32 = 10;
/// The least time between two writes of the memory, in stalls (P6).
const STALLS_PER_STORE: u32 = 2;
/// The number of election timeouts for which a starting server waits for its witnesses.
const START_WAIT_ELECTIONS: u32 = 2;
/// The reported condition of another server is outdated after this number of its testimonies have
/// failed to arrive.
const MAX_MISSED_TESTIMONIES: u32 = 4;

/// Returns the servers that are witnesses of `me`, and whose witness `me` is: its peers, and the
/// servers of the `reach` nearest clusters on either side. The founding clusters form a ring, in
/// which the last one is next to the first.
pub(crate) fn witnesses(
    topology: &Topology,
    roster: &Roster,
    me: NodeId,
    reach: u16,
) -> impl Iterator<Item = NodeId> {
    let home = roster.shard_of(me);
    let is_near = move |shard: &ShardId| {
        let distance = shard.0.abs_diff(home.0);
        let are_founding = shard.0.max(home.0) <= topology.clusters;
        distance <= reach || (are_founding && topology.clusters - distance <= reach)
    };
    let servers = roster.shards().filter(is_near).flat_map(move |shard| roster.servers_of(shard));
    servers.filter(move |server| *server != me)
}

/// The inputs of [`Witness::new`].
pub(crate) struct WitnessStart {
    pub memory: Memory,
    /// The milestone of this server's disk as the log's recovery found it.
    pub disk: DiskMilestone,
    /// A random number that identifies this process.
    pub process: u64,
    /// See [`witnesses`].
    pub reach: u16,
}

/// The state of the exchange with another witness.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct OtherWitness {
    /// Whether the other witness has answered this process.
    answered: bool,
    /// Whether it is known to be absent, so that a starting server need not wait for it.
    is_excused: bool,
    /// The condition that the other witness last reported, and the time of that report.
    condition: Option<(RollbackCondition, Time)>,
    /// The process number in the other witness's request, until this server has answered it.
    pending_request: Option<u64>,
    /// The milestone of this server's shard that the other witness last reported.
    our_shard_milestone: ShardMilestone,
}

/// One server's part in W4. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Witness {
    me: NodeId,
    topology: Topology,
    roster: Roster,
    /// See [`witnesses`].
    reach: u16,
    /// The number of clusters that have joined the bank. The witness remembers the progress of
    /// these only, because a later cluster may still be created again (G2).
    joined_clusters: u16,
    heartbeat: Duration,
    /// The time between two testimonies, once this server has stopped waiting for answers.
    interval: Duration,
    process: u64,
    others: VecMap<NodeId, OtherWitness>,
    /// The milestone of this server's disk at the start, with its current incarnation.
    disk: DiskMilestone,
    /// The current end of the synced log, in bytes.
    synced: u64,
    memory: Memory,
    /// The memory that this process has synced. The memory that the process found at its start may
    /// exist only in the page cache.
    stored: Memory,
    /// Whether to write the memory after this turn if it has changed.
    may_store: bool,
    /// The cached result of [`Witness::is_foreign`]. It follows from `others`, but every turn needs
    /// it.
    is_foreign: bool,
    /// The founding shards whose last leader reported a different [`Founding`] than this server
    /// remembers, so they were restored.
    restored_founders: BTreeSet<ShardId>,
    /// The number of rounds of requests that are left before the server starts without the missing
    /// answers. A suspended process uses up no rounds.
    rounds: u32,
    /// The time of the next regular testimony.
    due: Time,
    /// The earliest time of the next regular write of the memory.
    store_due: Time,
    /// This server's stall (P6), and the stall in its last testimony to all witnesses.
    stall: Duration,
    reported_stall: Duration,
    /// Whether the stall has grown so much that the others must hear of it at once.
    is_stall_urgent: bool,
}

impl Witness {
    pub(crate) fn new(
        me: NodeId,
        topology: Topology,
        roster: &Roster,
        timeouts: &Timeouts,
        start: WitnessStart,
    ) -> Witness {
        let WitnessStart { memory, disk, process, reach } = start;
        let heartbeat = timeouts.heartbeat();
        let rounds = (timeouts.election() * START_WAIT_ELECTIONS).as_micros() / heartbeat.as_micros().max(1);
        Witness {
            me,
            topology,
            roster: roster.clone(),
            reach,
            joined_clusters: topology.clusters,
            heartbeat,
            interval: heartbeat * HEARTBEATS_PER_TESTIMONY,
            process,
            others: witnesses(&topology, roster, me, reach)
                .map(|server| (server, OtherWitness::default()))
                .collect(),
            disk,
            synced: disk.synced,
            stored: Memory::default(),
            memory,
            may_store: true,
            is_foreign: false,
            restored_founders: BTreeSet::new(),
            rounds: rounds as u32 + 1,
            due: Time::default(),
            store_due: Time::default(),
            stall: Duration::ZERO,
            reported_stall: Duration::ZERO,
            is_stall_urgent: false,
        }
    }

    /// Begins to testify to new servers, and stops testifying to retired ones.
    pub(crate) fn set_roster(&mut self, roster: &Roster) {
        self.roster.clone_from(roster);
        self.others.retain(|server, _| roster.has_server(*server));
        for server in witnesses(&self.topology, roster, self.me, self.reach) {
            self.others.entry(server).or_default();
        }
        self.update_is_foreign();
    }

    fn home(&self) -> ShardId {
        self.roster.shard_of(self.me)
    }

    /// Sets the number of clusters that have joined the bank, according to this server's shard.
    pub(crate) fn set_joined_clusters(&mut self, clusters: u16) {
        self.joined_clusters = clusters;
    }

    fn has_joined(&self, server: NodeId) -> bool {
        let shard = self.roster.shard_of(server);
        shard.0 <= self.joined_clusters || shard == self.home()
    }

    /// The milestone of this server's disk at the start, with its current incarnation.
    pub(crate) fn disk(&self) -> DiskMilestone {
        self.disk
    }

    /// The memory that is certain to survive a power failure.
    pub(crate) fn stored(&self) -> &Memory {
        &self.stored
    }

    /// The known progress of this server's own shard.
    pub(crate) fn milestone(&self) -> ShardMilestone {
        self.memory.shard(self.home())
    }

    pub(crate) fn reincarnation(&self) -> Option<Incarnation> {
        self.memory.reincarnation
    }

    /// The last decided slot of this server's shard that any witness remembers, regardless of the
    /// [`Founding`].
    pub(crate) fn last_remembered_slot(&self) -> Slot {
        self.others
            .values()
            .map(|other| other.our_shard_milestone.decided)
            .fold(self.milestone().decided, Slot::max)
    }

    /// Whether this server's log belongs to a different history than its shard: most of its
    /// witnesses report a different [`Founding`] than the log has, or the founding shards were
    /// restored without this server's cluster (G10).
    pub(crate) fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    fn update_is_foreign(&mut self) {
        if self.memory.founding.is_none() {
            return;
        }
        // A cluster that has not joined may be left over from before a restore.
        let joined = self.others.iter().filter(|(server, _)| self.has_joined(**server));
        self.is_foreign = self.memory.is_contradicted(joined.map(|(_, other)| other.our_shard_milestone));
        // G10: founding shards that were restored without this added cluster own its accounts
        // again.
        let is_added = self.home().0 > self.topology.clusters;
        self.is_foreign |= is_added && !self.restored_founders.is_empty();
    }

    /// The number of requests that this server still sends to silent witnesses before it starts
    /// without them, or 0 if it has stopped waiting.
    pub(crate) fn rounds_left(&self) -> u32 {
        let is_awaited = |other: &OtherWitness| !other.answered && !other.is_excused;
        if self.rounds > 0 && self.others.values().any(is_awaited) { self.rounds } else { 0 }
    }

    /// Returns the silent witnesses whose answers this server needs before it founds its shard: all
    /// of its peers, and a majority of each other cluster. Clusters that were added after its own
    /// need not run yet.
    pub(crate) fn unheard_before_founding(&self) -> Vec<NodeId> {
        let roster = &self.roster;
        let is_silent = |server: &NodeId| self.others.get(server).is_some_and(|other| !other.answered);

        let mut unheard = Vec::new();
        for shard in (1..=self.topology.clusters.max(self.home().0)).map(ShardId) {
            let silent: Vec<NodeId> = roster.members_of(shard).filter(is_silent).collect();
            if shard == self.home() || silent.len() > roster.spare_of(shard) {
                unheard.extend(silent);
            }
        }
        unheard
    }

    /// Stops waiting for the witnesses that `is_absent` selects, as if their time had run out.
    /// Their first answers still count.
    pub(crate) fn excuse(&mut self, is_absent: impl Fn(NodeId) -> bool) {
        for (server, other) in &mut self.others {
            other.is_excused |= is_absent(*server);
        }
    }

    /// Whether this server must currently stay out of its cluster. A new incarnation may be used
    /// only once it is stored, so that a restart would find it.
    pub(crate) fn requires_suspension(&self) -> bool {
        self.rounds_left() > 0 || self.memory.reincarnation != self.stored.reincarnation || self.is_foreign()
    }

    /// Returns the other members that have recently reported the condition `wanted`.
    pub(crate) fn peers_in(&self, now: Time, wanted: RollbackCondition) -> impl Iterator<Item = NodeId> {
        let is_recent_match = move |(condition, at): (RollbackCondition, Time)| {
            condition == wanted
                && now.since(at) < self.heartbeat * HEARTBEATS_PER_TESTIMONY * MAX_MISSED_TESTIMONIES
        };
        let peers = self.roster.members_of(self.home());
        peers.filter(move |peer| {
            self.others.get(peer).and_then(|other| other.condition).is_some_and(is_recent_match)
        })
    }

    pub(crate) fn next_deadline(&self) -> Time {
        if self.is_stall_urgent { Time::default() } else { self.due }
    }

    /// Sets the stall for the next testimonies. `is_slow` means that it stretches timeouts.
    pub(crate) fn set_stall(&mut self, stall: Duration, is_slow: bool) {
        self.stall = stall;
        self.is_stall_urgent = is_slow && stall > self.reported_stall * 3 / 2;
    }

    /// Records the digest after the first slot, which this server has just applied, as the
    /// [`Founding`] of its log.
    pub(crate) fn record_founding(&mut self, digest: u64) {
        self.memory.founding = Some(Founding(digest));
        self.update_is_foreign();
    }

    /// Handles a testimony. Returns `true` if it shows that this server's disk is stale. The disk
    /// then has a new incarnation.
    pub(crate) fn on_testimony(&mut self, now: Time, testimony: &Testimony) -> bool {
        let Some(other) = self.others.get_mut(&testimony.from) else { return false };
        other.condition = Some((testimony.condition, now));
        other.pending_request = testimony.asks.or(other.pending_request);
        let is_first_answer = testimony.answers == Some(self.process) && !other.answered;
        if is_first_answer {
            other.answered = true;
        }
        other.our_shard_milestone = testimony.your_shard;
        let sender = self.roster.shard_of(testimony.from);
        if let Some(led) =
            testimony.led.filter(|led| sender.0 <= self.topology.clusters && led.founding.is_some())
        {
            match self.memory.shard(sender).contradicts(led.founding) {
                true => self.restored_founders.insert(sender),
                false => self.restored_founders.remove(&sender),
            };
        }
        self.update_is_foreign();
        // `is_foreign` decides which of two foundings is the right one, and that decision is never
        // stored. Otherwise a single stale directory could stop a correct bank permanently.
        if testimony.your_shard.contradicts(self.memory.founding) {
            return false;
        }
        if testimony.asks.is_none() && self.has_joined(testimony.from) {
            self.memory.raise_disk(testimony.from, testimony.disk);
            if let Some(led) = testimony.led {
                self.raise(sender, led);
            }
        }
        self.raise(self.home(), testimony.your_shard);
        let is_behind = is_first_answer && self.disk.is_behind(&testimony.your_disks);
        if is_behind {
            let incarnation = Incarnation(u128::from(self.process) << 64 | u128::from(self.disk.synced));
            self.disk = DiskMilestone { incarnation, is_founder: false, ..self.disk };
            self.memory.reincarnation = Some(incarnation);
            self.may_store = true;
        }
        is_behind
    }

    fn raise(&mut self, shard: ShardId, milestone: ShardMilestone) {
        self.memory.shards.entry(shard).or_default().raise(milestone);
    }

    /// Whether [`Witness::testify`] has anything to do.
    pub(crate) fn has_work(&self, now: Time) -> bool {
        self.next_deadline() <= now || self.others.values().any(|other| other.pending_request.is_some())
    }

    /// Adjusts the interval between testimonies to suit a server with the heartbeat interval
    /// `heartbeat`. The duration of the wait for answers at the start does not change.
    pub(crate) fn set_heartbeat_interval(&mut self, now: Time, heartbeat: Duration) {
        self.interval = heartbeat * HEARTBEATS_PER_TESTIMONY;
        if self.rounds == 0 {
            self.due = self.due.min(now + self.interval);
        }
    }

    /// Makes this turn testify and store the memory, because the server is about to stop.
    pub(crate) fn testify_now(&mut self, now: Time) {
        self.due = now;
        self.store_due = now;
    }

    /// Answers pending requests, and testifies to all other witnesses if that is due. `led` is the
    /// decided slot if this server is a leader that may answer reads. `map` is the bucket map in
    /// this server's state.
    pub(crate) fn testify(
        &mut self,
        now: Time,
        condition: RollbackCondition,
        led: Option<Slot>,
        map: &BucketMap,
        out: &mut Vec<(NodeId, Testimony)>,
    ) {
        let founding = self.memory.founding.or(self.milestone().founding);
        let led = led.map(|decided| ShardMilestone { founding, decided });
        let is_due = self.due <= now;
        if is_due {
            self.rounds = self.rounds_left().saturating_sub(1);
            self.due = now + if self.rounds > 0 { self.heartbeat } else { self.interval };
            // A slow disk would otherwise spend most of its time on the memory.
            if self.store_due <= now {
                self.store_due = now + self.stall * STALLS_PER_STORE;
                self.may_store = true;
            }
            if let Some(led) = led {
                self.raise(self.home(), led);
            }
        }
        let tells_all = std::mem::take(&mut self.is_stall_urgent) || is_due;
        if tells_all {
            self.reported_stall = self.stall;
        }
        let home = self.home();
        let has_buckets = !map.buckets(home).is_empty();
        let disk = DiskMilestone { synced: self.synced, ..self.disk };
        for (server, other) in
            self.others.iter_mut().filter(|(_, other)| tells_all || other.pending_request.is_some())
        {
            let shard = self.roster.shard_of(*server);
            let reports_progress = has_buckets || shard == home;
            let mut your_shard = self.memory.shard(shard);
            if has_buckets && map.cut_for(shard).is_some() {
                // G12: a cut contains a token that its child decided in a slot, so the child has at
                // least one decided slot.
                your_shard.decided = your_shard.decided.max(Slot(1));
            }
            let testimony = Testimony {
                from: self.me,
                disk: if reports_progress { disk } else { disk.blank() },
                condition,
                led: if reports_progress { led } else { None },
                asks: (!other.answered).then_some(self.process),
                answers: other.pending_request.take(),
                your_disks: self.memory.disks_of(*server).to_vec(),
                your_shard,
                stall: self.stall,
            };
            out.push((*server, testimony));
        }
    }

    /// Ends a turn after which the log is synced up to the byte `synced`. Calls `store` to write
    /// the memory if that is due; `store` returns `false` if the disk is full.
    pub(crate) fn store_if_due<E>(
        &mut self,
        synced: u64,
        store: impl FnOnce(&Memory) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.synced = synced;
        if std::mem::take(&mut self.may_store) && self.memory != self.stored && store(&self.memory)? {
            self.stored = self.memory.clone();
        }
        Ok(())
    }
}
