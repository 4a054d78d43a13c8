//! A server's core and its write-ahead log, behind one mutex.
//!
//! The event loop takes the lock once for each turn, and never holds it while it polls. Other
//! threads of the process [read](StateReader) between two turns, using the same functions that
//! answer operators over TCP.
//!
//! A turn includes a sync, so the lock stays held while a disk hangs. The health pages therefore
//! read a published copy of the status instead.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::listing::ListingJob;
use crate::bank::Money;
use crate::shard::Shard;
use crate::shard::history::committed_log::SlotState;
use crate::transport::admin::command::{AdminCommand, AdminReport, refusal_if_disputed, wal_report};
use crate::transport::admin::held_locks::HeldLocks;
use crate::wal::{SharedDisk, Wal};

/// The replicated state of one server, and the log that makes it durable.
pub struct NodeState<D: SharedDisk> {
    pub(crate) shard: Shard,
    pub(super) wal: Wal<D>,
    /// Damage that readers of the log have found, and that the loop has not published yet.
    pub(super) damage: Vec<String>,
    /// Set during a turn. A turn that fails or panics leaves it set. Memory may then be ahead of
    /// the disk (P1), or differ from that of the other servers (P4), so nobody may read it.
    pub(super) is_in_turn: bool,
}

/// The progress of a command that only reads the state.
pub(super) enum ReadProgress {
    Done(AdminReport),
    /// A log is read one segment at a time, so that turns can run in between.
    Listing(Box<ListingJob>),
}

impl<D: SharedDisk> NodeState<D> {
    pub fn new_shared(shard: Shard, wal: Wal<D>) -> Arc<Mutex<NodeState<D>>> {
        Arc::new(Mutex::new(NodeState { shard, wal, damage: Vec::new(), is_in_turn: false }))
    }

    /// Begins to answer a command that [reads the state](AdminCommand::reads_state).
    pub(super) fn read(&self, command: AdminCommand) -> ReadProgress {
        let shard = &self.shard;
        ReadProgress::Done(match command {
            _ if let Some(refusal) = refusal_if_disputed(shard) => refusal,
            AdminCommand::Balances(accounts) => AdminReport::Balances(
                accounts.into_iter().map(|account| shard.bank().balance(account)).collect(),
            ),
            AdminCommand::Money { about } => AdminReport::Money(Money::count(shard.bank(), about)),
            AdminCommand::Slot(slot) => match SlotState::read(slot, shard, &self.wal) {
                Ok(state) => AdminReport::Slot(state),
                Err(e) => AdminReport::Failed(format!("{} cannot read slot {slot}: {e}", shard.id())),
            },
            AdminCommand::Locks => AdminReport::Locks(HeldLocks::of(shard.bank())),
            AdminCommand::Wal => wal_report(shard.id(), self.wal.disk()),
            AdminCommand::Log { with_phases, journal_end } => {
                return ReadProgress::Listing(Box::new(ListingJob::new(with_phases, journal_end, self)));
            }
            other => unreachable!("{other:?} needs the event loop"),
        })
    }
}

/// The reason why another thread could not read a server's state.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum StateReadError {
    /// The server has not finished its turn in time.
    TimedOut,
    /// The server has stopped, or its last turn has failed.
    Stopped,
}

/// Reads the state of a server from another thread. It holds a weak reference, so it does not keep
/// the files of a stopped server open.
pub(crate) struct StateReader<D: SharedDisk>(Weak<Mutex<NodeState<D>>>);

impl<D: SharedDisk> StateReader<D> {
    pub(crate) fn new(state: &Arc<Mutex<NodeState<D>>>) -> StateReader<D> {
        StateReader(Arc::downgrade(state))
    }

    /// Answers a command that [reads the state](AdminCommand::reads_state). `timeout` limits each
    /// wait for the lock.
    pub(crate) fn read(
        &self,
        command: AdminCommand,
        timeout: Duration,
    ) -> Result<AdminReport, StateReadError> {
        match self.between_turns(timeout, |state| state.read(command))? {
            ReadProgress::Done(report) => Ok(report),
            ReadProgress::Listing(mut job) => loop {
                let step = |state: &mut NodeState<D>| Some((job.advance(state)?, state.wal.disk().clone()));
                if let Some((listed, disk)) = self.between_turns(timeout, step)? {
                    return Ok(listed.finish(&disk));
                }
            },
        }
    }

    pub(crate) fn inspect(
        &self,
        timeout: Duration,
        look: &mut dyn FnMut(&Shard),
    ) -> Result<(), StateReadError> {
        self.between_turns(timeout, |state| look(&state.shard))
    }

    fn between_turns<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(&mut NodeState<D>) -> T,
    ) -> Result<T, StateReadError> {
        let shared_state = self.0.upgrade().ok_or(StateReadError::Stopped)?;
        let mut state = shared_state.try_lock_for(timeout).ok_or(StateReadError::TimedOut)?;
        if state.is_in_turn {
            return Err(StateReadError::Stopped);
        }
        let result = read(&mut state);
        // Hand the lock to a waiting event loop, so that a long listing cannot delay its
        // heartbeats.
        MutexGuard::unlock_fair(state);
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::ShardId;
    use crate::base::types::{AccountId, NodeId, Origin, Time};
    use crate::runner::cluster::{IfUnformatted, open_log};
    use crate::shard::drive::{self, ServerConfig};
    use crate::transport::admin::command::tests::disputed;

    #[test]
    fn another_thread_reads_only_a_sound_state_between_two_turns() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = ServerConfig::new(NodeId(1), Topology::default());
        let blank = IfUnformatted::Format(1, Origin::Founder);
        let (mut wal, recovered) =
            open_log(dir.path(), config.server, config.topology, ShardId(1), None, blank).expect("a log");
        let shard = drive::restore(config, Time::default(), 0, &mut wal, recovered).expect("a core");
        let state = NodeState::new_shared(shard, wal);
        let reader = StateReader::new(&state);
        let read = || reader.read(AdminCommand::Balances(vec![AccountId(1)]), Duration::from_millis(1));
        // No event loop runs, so these answers come through the lock.
        assert_matches!(read(), Ok(AdminReport::Balances(balances)) if balances == [Some(10)]);
        assert_matches!(
            reader.read(AdminCommand::Log { with_phases: false, journal_end: u64::MAX }, Duration::ZERO),
            Ok(AdminReport::Log(_))
        );
        state.lock().shard = disputed();
        assert_matches!(read(), Ok(AdminReport::Failed(_)), "P4: a disputed state is shown");
        let mut turn = state.lock();
        turn.is_in_turn = true;
        assert_eq!(read().err(), Some(StateReadError::TimedOut));
        drop(turn);
        assert_eq!(read().err(), Some(StateReadError::Stopped), "P1: the state of a failed turn is shown");
        drop(state);
        open_log(dir.path(), NodeId(1), Topology::default(), ShardId(1), None, IfUnformatted::Refuse)
            .expect("a free directory");
    }
}
