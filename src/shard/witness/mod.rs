//! W4: servers remember how far the others have got, so that a disk or a shard that returns from
//! the past is found out.
//!
//! A disk cannot tell that it is an older copy of itself. Each server is therefore a *witness* for
//! the servers of its own cluster and of other ones, and sends each of them a [`Testimony`] at a
//! steady pace. It says how far the sender has got, and what the sender remembers of the receiver.
//! The receiver alone draws the conclusions, which [`super::rollback_detection`] carries out.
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
//! for two election time-outs. It compares each witness's first answer with the end that
//! its log had *at the start*. A witness that was away therefore exposes the disk later, however
//! far the log has grown meanwhile.
//!
//! An added cluster reports no progress to other clusters until it has buckets (G12). So it can be
//! founded again before its cut, and empty disks after its cut cannot displace the real ones.
//!
//! Deliberately absent: any repair of a shard that has lost decided slots.

mod marks;
pub(crate) mod rollback_detection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::config::{BucketMap, Roster, Timeouts, Topology};
use crate::base::types::{Incarnation, NodeId, ShardId, Slot, Time};

pub(crate) use marks::{Condition, DiskMark, Founding, ShardMark};
pub use marks::{Memory, Testimony};

/// Heartbeat intervals between two testimonies, and between two writes of the memory.
const PACE: u32 = 10;
/// Election time-outs for which a server that starts waits for its witnesses.
const START_WAIT_ELECTIONS: u32 = 2;
/// The condition of another server is outdated after so many testimonies have failed to arrive.
const MISSED: u32 = 4;

/// The servers that watch `me`, and that it watches: its peers, and those of the `reach` nearest
/// clusters on either side. Among those of the founding, the last one is next to the first.
pub(crate) fn witnesses(
    topology: &Topology,
    roster: Roster,
    me: NodeId,
    reach: u16,
) -> impl Iterator<Item = NodeId> {
    let home = topology.roster().shard_of(me);
    let is_near = move |shard: &ShardId| {
        let distance = shard.0.abs_diff(home.0);
        distance <= reach || shard.0.max(home.0) <= topology.clusters && topology.clusters - distance <= reach
    };
    let servers = roster.shards().filter(is_near).flat_map(move |shard| roster.servers_of(shard));
    servers.filter(move |server| *server != me)
}

/// What a server needs to start as a witness.
pub(crate) struct Start {
    pub memory: Memory,
    /// The disk as recovery found it.
    pub disk: DiskMark,
    /// A random number for this process.
    pub process: u64,
    /// See [`witnesses`].
    pub reach: u16,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct Other {
    /// Whether it has answered this process.
    answered: bool,
    /// Its last condition, and when it was reported.
    condition: Option<(Condition, Time)>,
    /// The question that it waits to have answered.
    asks: Option<u64>,
    /// What it last said about this server's shard.
    your_shard: ShardMark,
}

/// One server's part in W4. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Witness {
    me: NodeId,
    topology: Topology,
    /// The clusters whose progress it remembers. A later one may still be founded again (G2).
    counted: u16,
    heartbeat: Duration,
    /// The time between two testimonies, once this server has stopped waiting for answers.
    pause: Duration,
    process: u64,
    others: BTreeMap<NodeId, Other>,
    /// The disk at the start, under its present incarnation.
    disk: DiskMark,
    /// The present end of the synced log.
    synced: u64,
    memory: Memory,
    /// The memory that this process has synced. What it found at its start may exist in the page
    /// cache only.
    stored: Memory,
    /// Whether to write the memory after this turn if it has changed.
    may_store: bool,
    /// Follows from `others`, but every turn asks for it.
    is_foreign: bool,
    /// The founders whose last leader had another log than this server remembers.
    restored_founders: BTreeSet<ShardId>,
    /// The rounds of questions that are left before the server starts without some answers. A
    /// process that is suspended uses up none of them.
    rounds: u32,
    due: Time,
}

impl Witness {
    pub(crate) fn new(
        me: NodeId,
        (topology, roster): (Topology, Roster),
        timeouts: &Timeouts,
        start: Start,
    ) -> Witness {
        let Start { memory, disk, process, reach } = start;
        let heartbeat = timeouts.heartbeat();
        let rounds = (timeouts.election() * START_WAIT_ELECTIONS).as_micros() / heartbeat.as_micros().max(1);
        Witness {
            me,
            topology,
            counted: topology.clusters,
            heartbeat,
            pause: heartbeat * PACE,
            process,
            others: witnesses(&topology, roster, me, reach)
                .map(|server| (server, Other::default()))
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
        }
    }

    fn home(&self) -> ShardId {
        self.topology.roster().shard_of(self.me)
    }

    /// Notes how many clusters this server's shard counts.
    pub(crate) fn count(&mut self, clusters: u16) {
        self.counted = clusters;
    }

    fn is_counted(&self, server: NodeId) -> bool {
        let shard = self.topology.roster().shard_of(server);
        shard.0 <= self.counted || shard == self.home()
    }

    /// The disk as it was at the start, under its present incarnation.
    pub(crate) fn disk(&self) -> DiskMark {
        self.disk
    }

    /// The memory that is certain to survive a power failure.
    pub(crate) fn stored(&self) -> &Memory {
        &self.stored
    }

    /// How far this server's own shard is known to have got.
    pub(crate) fn mark(&self) -> ShardMark {
        self.memory.shard(self.home())
    }

    pub(crate) fn reincarnation(&self) -> Option<Incarnation> {
        self.memory.reincarnation
    }

    /// The last slot of this server's shard that any witness remembers, of whichever founding.
    pub(crate) fn remembered(&self) -> Slot {
        self.others.values().map(|other| other.your_shard.decided).fold(self.mark().decided, Slot::max)
    }

    /// Whether this server's log belongs to another founding than its shard: more of its witnesses
    /// name another one than its own, or the founders were restored without its cluster (G10).
    pub(crate) fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    fn weigh_foundings(&mut self) {
        if self.memory.founding.is_none() {
            return;
        }
        // A cluster that does not count may be left over from before a restore.
        let counted = self.others.iter().filter(|(server, _)| self.is_counted(**server));
        self.is_foreign = self.memory.is_contradicted(counted.map(|(_, other)| other.your_shard));
        // G10: founders that were restored without this added cluster own its accounts again.
        let is_added = self.home().0 > self.topology.clusters;
        self.is_foreign |= is_added && !self.restored_founders.is_empty();
    }

    /// The rounds for which this server still waits for answers, or 0 if it waits no more.
    pub(crate) fn rounds_left(&self) -> u32 {
        if self.rounds > 0 && self.others.values().any(|other| !other.answered) { self.rounds } else { 0 }
    }

    /// Whether this server must stay out of its cluster at present. A new incarnation counts only
    /// once a restart would find it.
    pub(crate) fn stands_aside(&self) -> bool {
        self.rounds_left() > 0 || self.memory.reincarnation != self.stored.reincarnation || self.is_foreign()
    }

    /// The peers that have reported this condition lately.
    pub(crate) fn peers_in(&self, now: Time, wanted: Condition) -> impl Iterator<Item = NodeId> {
        let is_so = move |(condition, at): (Condition, Time)| {
            condition == wanted && now.since(at) < self.heartbeat * PACE * MISSED
        };
        let peers = self.topology.roster().servers_of(self.home());
        peers.filter(move |peer| self.others.get(peer).and_then(|other| other.condition).is_some_and(is_so))
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.due
    }

    /// Notes the digest after the first slot, which this server has just applied.
    pub(crate) fn founded(&mut self, digest: u64) {
        self.memory.founding = Some(Founding(digest));
        self.weigh_foundings();
    }

    /// Handles a testimony. Returns whether it shows that this disk is from the past, which then
    /// has a new incarnation.
    pub(crate) fn hear(&mut self, now: Time, m: &Testimony) -> bool {
        let Some(other) = self.others.get_mut(&m.from) else { return false };
        other.condition = Some((m.condition, now));
        other.asks = m.asks.or(other.asks);
        let is_first_answer =
            m.answers == Some(self.process) && !std::mem::replace(&mut other.answered, true);
        other.your_shard = m.your_shard;
        let sender = self.topology.roster().shard_of(m.from);
        if let Some(led) = m.led.filter(|led| sender.0 <= self.topology.clusters && led.founding.is_some()) {
            match self.memory.shard(sender).contradicts(led.founding) {
                true => self.restored_founders.insert(sender),
                false => self.restored_founders.remove(&sender),
            };
        }
        self.weigh_foundings();
        // Which of two foundings is the right one is left to `is_foreign`, and is never stored. A
        // single stale directory could otherwise stop a correct bank for good.
        if m.your_shard.contradicts(self.memory.founding) {
            return false;
        }
        if m.asks.is_none() && self.is_counted(m.from) {
            self.memory.raise_disk(m.from, m.disk);
            if let Some(led) = m.led {
                self.raise(sender, led);
            }
        }
        self.raise(self.home(), m.your_shard);
        let is_behind = is_first_answer && self.disk.is_behind(&m.your_disks);
        if is_behind {
            let incarnation = Incarnation(u128::from(self.process) << 64 | u128::from(self.disk.synced));
            self.disk = DiskMark { incarnation, is_founder: false, ..self.disk };
            self.memory.reincarnation = Some(incarnation);
            self.may_store = true;
        }
        is_behind
    }

    fn raise(&mut self, shard: ShardId, mark: ShardMark) {
        self.memory.shards.entry(shard).or_default().raise(mark);
    }

    /// Whether [`Witness::testify`] has anything to do.
    pub(crate) fn has_work(&self, now: Time) -> bool {
        self.due <= now || self.others.values().any(|other| other.asks.is_some())
    }

    /// Testifies often enough for a server with this heartbeat interval. The wait for answers at
    /// the start stays as long as it is.
    pub(crate) fn set_pace(&mut self, now: Time, heartbeat: Duration) {
        self.pause = heartbeat * PACE;
        if self.rounds == 0 {
            self.due = self.due.min(now + self.pause);
        }
    }

    /// Testifies and stores the memory after this turn, because the server is about to stop.
    pub(crate) fn hurry(&mut self, now: Time) {
        self.due = now;
    }

    /// Answers questions, and testifies to everybody if that is due. `led` is the decided slot of a
    /// leader that may answer reads, and `map` is that of this server's state.
    pub(crate) fn testify(
        &mut self,
        now: Time,
        condition: Condition,
        led: Option<Slot>,
        map: &BucketMap,
        out: &mut Vec<(NodeId, Testimony)>,
    ) {
        let founding = self.memory.founding.or(self.mark().founding);
        let led = led.map(|decided| ShardMark { founding, decided });
        let is_due = self.due <= now;
        if is_due {
            self.rounds = self.rounds_left().saturating_sub(1);
            self.due = now + if self.rounds > 0 { self.heartbeat } else { self.pause };
            self.may_store = true;
            if let Some(led) = led {
                self.raise(self.home(), led);
            }
        }
        let home = self.home();
        let has_buckets = !map.buckets(home).is_empty();
        let disk = DiskMark { synced: self.synced, ..self.disk };
        for (server, other) in self.others.iter_mut().filter(|(_, other)| is_due || other.asks.is_some()) {
            let shard = self.topology.roster().shard_of(*server);
            let reports_progress = has_buckets || shard == home;
            let mut your_shard = self.memory.shard(shard);
            if has_buckets && map.cut_for(shard).is_some() {
                // G12: a cut has the token that its child decided in a slot.
                your_shard.decided = your_shard.decided.max(Slot(1));
            }
            let testimony = Testimony {
                from: self.me,
                disk: if reports_progress { disk } else { disk.blank() },
                condition,
                led: led.filter(|_| reports_progress),
                asks: (!other.answered).then_some(self.process),
                answers: other.asks.take(),
                your_disks: self.memory.disks_of(*server).to_vec(),
                your_shard,
            };
            out.push((*server, testimony));
        }
    }

    /// Ends a turn after which the log is synced up to here. Lets `store` write the memory if that
    /// is due; it returns `false` if the disk is full.
    pub(crate) fn remember<E>(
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
