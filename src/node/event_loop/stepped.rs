//! A server without threads. Its caller runs each turn, so a benchmark can repeat a schedule.

use std::io;
use std::time::Duration;

use mio::Poll;

use super::journal::JournalWorkers;
use super::{Node, Setup, TurnBuffers, wait};
use crate::base::types::{NodeId, Time};
use crate::journal::ReadTally;
use crate::wal::FileDisk;

pub(crate) struct SteppedServer {
    node: Node<FileDisk>,
    poll: Poll,
    workers: JournalWorkers<FileDisk>,
    buffers: TurnBuffers,
    /// The time at which the event loop would wake without an event.
    due: Time,
    /// The system calls and bytes of all reads from journal files.
    pub reads: ReadTally,
}

impl SteppedServer {
    pub(crate) fn new(setup: Setup<FileDisk>) -> io::Result<SteppedServer> {
        let state = setup.state.clone();
        let (mut node, poll, workers) = Node::new(setup)?;
        node.announce_level(&mut state.lock());
        Ok(SteppedServer {
            node,
            poll,
            workers,
            buffers: TurnBuffers::new(),
            due: Time::default(),
            reads: ReadTally::default(),
        })
    }

    pub(crate) fn id(&self) -> NodeId {
        self.node.me
    }

    pub(crate) fn leads(&self) -> bool {
        self.node.state.lock().shard.replica().is_leader()
    }

    /// Lets the event loop and each worker of the journal run once, if its thread would be awake.
    /// Callgrind finds this function by its name.
    #[inline(never)]
    pub(crate) fn step(&mut self) -> io::Result<()> {
        let now = self.node.clock.now();
        wait(&mut self.poll, &mut self.buffers.events, Duration::ZERO)?;
        if !self.buffers.events.is_empty() || self.due <= now || self.node.journal.has_work() {
            let state = self.node.state.clone();
            let timeout = self.node.take_turn(&mut state.lock(), &mut self.buffers)?;
            self.due = now + timeout.ok_or_else(|| io::Error::other("the server has stopped"))?;
        }
        if self.workers.keeper.next_deadline(now).is_some_and(|due| due <= now) {
            self.workers.keeper.work(now);
        }
        for reader in self.workers.readers.iter_mut().filter(|reader| reader.has_work()) {
            self.reads.add_reads_of(|| reader.work());
        }
        Ok(())
    }
}
