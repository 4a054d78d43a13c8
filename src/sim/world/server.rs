//! A simulated server: its disk, its core while it runs, and its faults.

use crate::base::config::Lineups;
use crate::base::types::{ClientId, NodeId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::shard::{Input, Shard};
use crate::sim::checks::promises::SentPromises;
use crate::sim::faults::damage::FileDamage;
use crate::sim::faults::images::{DiskImage, UndetectedRollback};
use crate::sim::faults::journal_files::JournalFaults;
use crate::sim::world::clock::SimClock;
use crate::sim::world::disk::{OverwriteFault, SimDisk};
use crate::sim::world::journal::SimJournal;
use crate::sim::world::network::Endpoint;
use crate::trace::{ServerTap, TraceEventKind};
use crate::wal::Wal;

/// Faults that are armed in advance, and stop a server in a later turn or during its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Harm {
    /// The power fails after the given number of further writes and syncs.
    Fuse(u64),
    /// The n-th write from now fails, and the server must stop.
    FailWrite(u64),
    /// The n-th sync from now fails, and the server must stop.
    FailSync(u64),
    /// The server dies after its sync, before it sends the messages that waited for it.
    BeforeRelease,
    /// The given fault strikes when the server next overwrites a vote.
    Overwriting(OverwriteFault),
}

impl RunningServer {
    /// Reads a decided value from the log on disk.
    pub fn value(&self, slot: Slot) -> Option<Value> {
        let entries = self.wal.read(slot, 0).ok()?;
        entries.into_iter().next().filter(|(first, ..)| *first == slot).map(|(_, _, value)| value)
    }
}

/// An undiscovered fault of a server's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    Wiped,
    Damaged(FileDamage),
}

/// A memory fault: a server misreads its log when it starts, which makes its state wrong (P4).
#[derive(Default)]
pub struct Misreading {
    is_due: bool,
    is_present: bool,
    /// A slot after which the state was wrong.
    wrong_at: Option<Slot>,
    has_occurred: bool,
}

impl Misreading {
    /// Makes the next start misread the log.
    pub fn request(&mut self) {
        self.is_due = true;
    }

    /// Returns whether the start that begins now misreads the log, and clears the request.
    pub(crate) fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    /// Records whether the server misread a value when it started.
    pub fn started(&mut self, misread: bool) {
        self.is_present = misread;
        self.has_occurred |= misread;
    }

    /// Records that the server has stopped, which discards its wrong state.
    pub(crate) fn stopped(&mut self) {
        self.is_present = false;
        self.wrong_at = None;
    }

    /// Whether the server is running, and misread its log when it started.
    pub(crate) fn is_present(&self) -> bool {
        self.is_present
    }

    pub(crate) fn has_occurred(&self) -> bool {
        self.has_occurred
    }

    /// Records that the state is wrong after `slot`.
    pub(crate) fn record_wrong_after(&mut self, slot: Slot) {
        self.wrong_at.get_or_insert(slot);
    }

    pub(crate) fn wrong_at(&self) -> Option<Slot> {
        self.wrong_at
    }
}

/// A disk that has been taken out of its server.
pub struct RemovedDisk {
    pub disk: SimDisk,
    /// The promises and acknowledgements that the server sent while it used this disk.
    pub sent_promises: SentPromises,
    /// Whether its files were ever damaged.
    pub was_damaged: bool,
}

/// A running server.
pub struct RunningServer {
    pub shard: Shard,
    pub wal: Wal<SimDisk>,
    pub journal: SimJournal,
}

#[derive(Default)]
pub struct SimServer {
    pub id: NodeId,
    pub disk: SimDisk,
    pub running: Option<RunningServer>,
    /// The network cable is unplugged and the timers are stopped; the memory is kept.
    pub is_unplugged: bool,
    pub inbox: Vec<Input>,
    /// The connections to this server, and the endpoints that opened them.
    pub clients: VecMap<ClientId, Endpoint>,
    /// The time at which the turn and its disk operations end.
    pub busy_until: Time,
    pub dies_before_release: bool,
    pub overwriting: OverwriteFault,
    pub clock: SimClock,
    /// The wall clock, which counts microseconds since 1970.
    pub wall_clock: Option<SimClock>,
    /// The factor by which syncs are slowed down.
    pub disk_slowness: u64,
    /// The server was stalled and has not taken a turn since.
    pub stalled: bool,
    /// The clock was moved, forward (`true`) or backward, and the server has not taken a turn
    /// since.
    pub jumped: Option<bool>,
    /// Whether the power failed since the server last ran. The sync point may then be older than
    /// the log.
    pub power_lost: bool,
    pub disk_fault: Option<DiskFault>,
    /// The disk was replaced, and the server has not been seen to be admitted since it last
    /// started.
    pub rejoining: bool,
    /// The log was damaged, and the server may not know all its votes yet (W2).
    pub is_repairing: bool,
    /// The highest level of rules that the server allows, or 0 until its first start.
    pub allowed_level: u32,
    /// The number of times that the disk was replaced by a new one or by an old image.
    pub disk_replacements: u64,
    /// The disk that was removed, although it was not lost.
    pub removed_disk: Option<RemovedDisk>,
    pub image: Option<DiskImage>,
    pub rollback: Option<UndetectedRollback>,
    /// Whether another server ever began to send a snapshot to this one.
    pub was_sent_snapshot: bool,
    /// The server has just installed a snapshot from another server.
    pub has_just_installed: bool,
    /// Whether the log, a snapshot or the sync point on the current disk was ever damaged.
    pub was_damaged: bool,
    pub journal_faults: JournalFaults,
    /// The furthest position of the journal that the server has ever written, across restarts.
    pub journal_written: u64,
    /// The server refused or dropped something for lack of space, and has not reported free space
    /// since.
    pub was_out_of_space: bool,
    /// The server has refused to start, and stays down until it gets a new disk.
    pub lost: bool,
    /// The promises and acknowledgements that the server has sent (P1).
    pub sent_promises: SentPromises,
    pub misreading: Misreading,
    /// If the server was asked to stop, the deadline for that. It stops earlier once it has
    /// transferred leadership.
    pub leaves_by: Option<Time>,
    /// The number of consecutive turns that had no other cause than an expired deadline.
    pub spinning: u32,
    /// The number of consecutive turns that have read the disk without any input.
    pub reading: u32,
    /// The version of its configuration file, as a number of steps in changes of servers.
    pub file: usize,
    /// The lineups that this process has passed on.
    pub announced: Lineups,
    pub tap: Option<ServerTap>,
}

impl SimServer {
    pub fn new(id: NodeId, clock: SimClock) -> SimServer {
        SimServer { id, clock, disk_slowness: 1, ..SimServer::default() }
    }

    /// Replaces the server's disk by `disk`.
    pub(crate) fn swap_disk(&mut self, disk: SimDisk) {
        self.journal_faults.earlier_disks.push(std::mem::replace(&mut self.disk, disk).inner);
    }

    /// Records an event of this server, if a recorder is attached.
    pub fn record(&self, now: Time, what: TraceEventKind) {
        if let Some(tap) = &self.tap {
            tap.record_up_or_down(now, what);
        }
    }

    /// Whether a majority cannot rely on this server: it is lost, may turn out to be lost, or waits
    /// for readmission or repair.
    pub(crate) fn is_unreliable(&self) -> bool {
        self.lost
            || self.disk_fault.is_some()
            || self.rejoining
            || self.is_repairing
            || self.rollback.is_some()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some() && !self.is_unplugged
    }

    /// The running state, unless the server is stopped or unplugged.
    pub(crate) fn running_if_up(&self) -> Option<&RunningServer> {
        if self.is_unplugged { None } else { self.running.as_ref() }
    }

    /// Whether the server considers itself the leader.
    pub fn leads(&self) -> bool {
        self.running.as_ref().is_some_and(|r| r.shard.replica().is_leader())
    }
}
