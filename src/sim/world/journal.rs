//! Runs the workers of each server's journal: the *keeper*, which writes its files, and the
//! *readers*, which answer queries. A real server gives each of them a thread. Here they work
//! between the server's turns, after random delays.

use std::io;

use crate::base::types::{NodeId, Time};
use crate::journal::{self, Journal, JournalReader, JournalReaders, Keeper};
use crate::shard::{JournalProgress, Shard};
use crate::sim::coverage::Seen;
use crate::sim::world::World;
use crate::sim::world::disk::SimDisk;
use crate::sim::world::network::Endpoint;
use crate::sim::world::outbox::Outbox;
use crate::sim::world::schedule::WorldEvent;

struct SimReader {
    reader: JournalReader<SimDisk>,
    /// The time at which the reader answers its next query.
    due: Option<Time>,
    /// The time at which the reader's last reads end.
    busy_until: Time,
}

/// The journal of a running server, with its threads.
pub struct SimJournal {
    journal: Journal<SimDisk>,
    keeper: Keeper<SimDisk>,
    /// The first one serves payments, and all others reports.
    readers: Vec<SimReader>,
    /// The time at which the keeper's next work is due, and the later time at which it does that
    /// work.
    keeper_due: Option<(Time, Time)>,
    /// The keeper does nothing before this time.
    stalled_until: Time,
    /// Whether the server reported its journal as complete after its last turn.
    was_complete: bool,
    /// The furthest position up to which a peer has reported its own index to the server.
    reported: Option<u64>,
}

impl SimJournal {
    pub(crate) fn open(disk: &SimDisk, shard: &Shard) -> io::Result<SimJournal> {
        let (journal, keeper, JournalReaders { keys, pages, books }) = journal::open(disk, shard)?;
        let readers = [keys].into_iter().chain(pages).chain([books]);
        Ok(SimJournal {
            journal,
            keeper,
            readers: readers.map(|reader| SimReader { reader, due: None, busy_until: Time(0) }).collect(),
            keeper_due: None,
            stalled_until: Time(0),
            was_complete: false,
            reported: None,
        })
    }

    /// Whether the server needs a turn for its journal.
    pub(crate) fn has_work(&self) -> bool {
        self.journal.has_work()
    }
}

impl World {
    /// Does the journal's work at the end of a turn, as the event loop does, and checks the result.
    pub(crate) fn tend_journal(&mut self, id: NodeId, outbox: &mut Outbox) -> io::Result<()> {
        let now = self.now;
        let server = self.server(id);
        let meter = server.disk.meter.clone();
        let Some(running) = &mut server.running else { return Ok(()) };
        let tended = running.journal.journal.poll(server.clock.local(now), &mut running.shard, outbox);
        let progress = running.shard.journal_progress();
        let has_gap = progress.missing_bytes > 0;
        let is_complete = running.shard.has_complete_journal();
        let is_behind = running.shard.replica().is_leader() && !is_complete;
        let was_complete = std::mem::replace(&mut running.journal.was_complete, is_complete);
        if is_complete && !was_complete {
            meter.exempt(|| self.check_complete_journal(id));
        }
        self.check_durable(id, progress);
        self.coverage.see_if(tended.is_err(), Seen::KeeperFailed);
        self.coverage.see_if(has_gap && !self.servers[&id].journal_faults.has_occurred, Seen::JournalGap);
        self.coverage.see_if(is_behind, Seen::LedWithIncompleteJournal);
        self.wake_threads(id);
        tended
    }

    /// Checks that a majority has written the events that the server considers synced, because a
    /// snapshot may rely on them (J2).
    fn check_durable(&mut self, id: NodeId, JournalProgress { written, synced, .. }: JournalProgress) {
        let server = self.server(id);
        server.journal_written = server.journal_written.max(written);

        // M1: members count only for the events up to the end of their epoch.
        let shard = self.machines().shard_of(id);
        let epochs = self.checker.epochs(shard);
        let first = epochs.iter().rposition(|epoch| self.checker.journal_end(shard, epoch.start) < synced);
        let has_copy = |member: &NodeId| self.servers[member].journal_written >= synced;
        assert!(
            epochs[first.unwrap_or(0)..].iter().any(|epoch| epoch.has_majority(has_copy)),
            "J2: {id} relies on a minority of copies of the events up to {synced}"
        );
    }

    pub(crate) fn record_peer_index(&mut self, id: NodeId, position: u64) {
        if let Some(running) = &mut self.server(id).running {
            running.journal.reported = running.journal.reported.max(Some(position));
        }
    }

    /// Checks that a leader that steps down because of its journal knows of a peer with a
    /// sufficient index. Otherwise leadership could pass around forever (J3).
    pub(crate) fn check_successor(&self, id: NodeId) {
        let Some(running) = &self.servers[&id].running else { return };
        let is_known = running.journal.reported >= Some(running.shard.bank().ledger().forgotten());
        assert!(is_known, "J3: {id} transfers leadership, although no peer has reported a sufficient index");
    }

    /// Stalls the keeper of a server for `length_us`, as a slow disk or a large merge does.
    pub(crate) fn stall_keeper(&mut self, id: NodeId, length_us: u64) {
        let until = Time(self.now.0 + length_us);
        let Some(running) = &mut self.server(id).running else { return };
        running.journal.stalled_until = until;
        running.journal.keeper_due = None;
        self.note(|| format!("the keeper of {id} stalls until {until:?}"));
        self.wake_threads(id);
    }

    /// Keeps a server's readers of reports busy for `length_us`, as very slow reads do.
    pub(crate) fn stall_reports(&mut self, id: NodeId, length_us: u64) {
        let until = Time(self.now.0 + length_us);
        let Some(running) = &mut self.server(id).running else { return };
        for thread in &mut running.journal.readers[1..] {
            thread.busy_until = until;
            thread.due = None;
        }
        self.note(|| format!("the reports of {id} stall until {until:?}"));
        self.wake_threads(id);
    }

    /// Schedules the pending work of the keeper and the reader.
    fn wake_threads(&mut self, id: NodeId) {
        let now = self.now;
        let most_us = self.thread_lag_us;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(running) = &mut server.running else { return };
        let threads = &mut running.journal;
        let clock = server.clock;
        let mut lagging = |at: Time| Time(at.0 + 1 + if most_us > 0 { self.rng.below(most_us) } else { 0 });
        // A keeper without events has nothing to do, and its reports would only cause turns.
        let has_events = running.shard.bank().ledger().head().position > 0;
        let due = if has_events { threads.keeper.next_deadline(clock.local(now)) } else { None };
        if let Some(due) = due.map(|due| clock.true_time_of(due, now).max(threads.stalled_until))
            && threads.keeper_due.is_none_or(|(earlier, _)| due < earlier)
        {
            let at = lagging(due);
            threads.keeper_due = Some((due, at));
            self.events.add(at, WorldEvent::Keeper(id));
        }
        for thread in
            threads.readers.iter_mut().filter(|thread| thread.due.is_none() && thread.reader.has_work())
        {
            let at = lagging(now.max(thread.busy_until));
            thread.due = Some(at);
            self.events.add(at, WorldEvent::Reader(id));
        }
    }

    pub(crate) fn keeper_turn(&mut self, id: NodeId) {
        let now = self.now;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(running) = &mut server.running else { return };
        if running.journal.keeper_due.take_if(|(_, at)| *at == now).is_none() || server.is_unplugged {
            return;
        }
        server.disk.inner.set_time(now.0);
        running.journal.keeper.work(server.clock.local(now));
        for (position, bytes) in server.disk.take_appended_events() {
            self.checker.check_appended(&running.shard, position, &bytes);
        }
        self.end_thread_turn(id);
    }

    pub(crate) fn reader_turn(&mut self, id: NodeId) {
        let now = self.now;
        let seek_us = self.seek_us;
        let server = self.server(id);
        let Some(running) = &mut server.running else { return };
        let Some(index) = running.journal.readers.iter().position(|thread| thread.due == Some(now)) else {
            return;
        };
        let is_report = index > 0;
        let thread = &mut running.journal.readers[index];
        thread.due = None;

        // Another reader of the pool may have taken the query.
        if thread.reader.has_work() {
            server.disk.meter.reset();
            thread.reader.work();
            let reads = server.disk.meter.reads();
            thread.busy_until = Time(now.0 + reads.duration_us(seek_us));
            self.executed_reports += usize::from(is_report && reads.calls > 0);
            self.end_thread_turn(id);
        }
    }

    fn end_thread_turn(&mut self, id: NodeId) {
        let server = &self.servers[&id];
        if server.running.as_ref().is_some_and(|running| running.journal.has_work()) {
            self.wake(Endpoint::Server(id), server.busy_until);
        }
        self.wake_threads(id);
    }
}
