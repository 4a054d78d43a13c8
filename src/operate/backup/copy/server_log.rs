//! The log of one server, which is read either by this process or remotely by the server itself.

use std::io;
use std::rc::Rc;

use super::base::{Base, StateLineage};
use crate::bank::command;
use crate::base::types::{NodeId, Rejoined, Slot, SnapshotInfo, Value};
use crate::base::vec_map::VecMap;
use crate::net::admin::backup_log::{LogAnswer, LogHash, LogRequest, LogRequester, LogSummary, OpenLog};
use crate::operate::backup::remote::unexpected_answer;
use crate::paxos::message::Promise;
use crate::wal::{DirectoryIdentity, Disk};

pub(super) struct OpenedServerLog<'a, D: Disk> {
    pub name: &'a str,
    pub server: NodeId,
    pub snapshot: Option<SnapshotInfo>,
    /// The state of the previous backup, if it replaces the snapshot and the slots that lead to it.
    pub previous: Option<Rc<Base>>,
    pub promise: Promise,
    /// The server's encoded witness record of how far other servers have got (W4).
    pub memory: Vec<u8>,
    access: LogAccess<D>,
}

enum LogAccess<D: Disk> {
    Local(Box<OpenLog<D>>),
    Remote(LogRequester),
}

impl<D: Disk> LogAccess<D> {
    fn ask(&mut self, question: LogRequest) -> io::Result<LogAnswer> {
        match self {
            LogAccess::Local(log) => log.answer(question),
            LogAccess::Remote(ask) => ask(question),
        }
    }
}

impl<'a, D: Disk> OpenedServerLog<'a, D> {
    /// Opens the log on `disk`, or has the server open it if `remote` is given. Also returns
    /// descriptions of the log's damage.
    pub(super) fn open(
        name: &'a str,
        identity: DirectoryIdentity,
        disk: D,
        remote: Option<&LogRequester>,
    ) -> io::Result<(Self, Vec<String>)> {
        let mut access = match remote {
            // Check that freezing the log succeeded, because otherwise the server may answer from
            // an earlier frozen log.
            Some(ask) => {
                disk.list()?;
                LogAccess::Remote(ask.clone())
            }
            None => LogAccess::Local(OpenLog::open(disk, identity)?.into()),
        };
        let LogAnswer::Summary(summary) = access.ask(LogRequest::Summary)? else {
            return Err(unexpected_answer());
        };
        let LogSummary { snapshot, promise, memory, damaged } = *summary;
        Ok((
            OpenedServerLog {
                name,
                server: identity.server,
                snapshot,
                previous: None,
                promise,
                memory,
                access,
            },
            damaged,
        ))
    }

    pub(super) fn snapshot_slot(&self) -> Slot {
        self.snapshot.map_or(Slot::ZERO, |snapshot| snapshot.slot)
    }

    /// The slot of the state from which the log continues.
    pub(super) fn start(&self) -> Slot {
        self.previous.as_ref().map_or(self.snapshot_slot(), |previous| previous.applied())
    }

    /// Whether `state` was built from the same snapshot and values that this disk has.
    pub(super) fn leads_to(&mut self, state: &Base) -> bool {
        let own = StateLineage::of(self.snapshot_slot(), self.snapshot.map_or(0, |snapshot| snapshot.digest));
        own.snapshot == state.lineage.snapshot
            && self.hash(own.snapshot.next(), state.applied(), own.hash) == Some(state.lineage.hash)
    }

    /// Extends `hash` with the values of the slots `first..=last`. Returns `None` unless all of
    /// them can be read.
    pub(super) fn hash(&mut self, mut first: Slot, last: Slot, mut hash: LogHash) -> Option<LogHash> {
        while first <= last {
            (first, hash) = match self.access.ask(LogRequest::Hash { first, last, hash }) {
                Ok(LogAnswer::Hash { next, hash }) if next > first => (next, hash),
                _ => return None,
            };
        }
        Some(hash)
    }

    /// Returns the values of the first few slots of `first..=last`. An inner error concerns only
    /// the slot `first`.
    pub(super) fn values(&mut self, first: Slot, last: Slot) -> io::Result<Result<Vec<Value>, String>> {
        match self.access.ask(LogRequest::Values { first, last })? {
            LogAnswer::Values(values) => Ok(values),
            _ => Err(unexpected_answer()),
        }
    }

    pub(super) fn piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>> {
        match self.access.ask(LogRequest::Piece(slot, n))? {
            LogAnswer::Piece(piece) => Ok(piece.map(|piece| piece.0.to_vec())),
            _ => Err(unexpected_answer()),
        }
    }

    /// Returns the next slot worth requesting if `slot` has no value: the first slot after its gap
    /// (W2).
    pub(super) fn after_gap(&self, slot: Slot) -> Slot {
        let mut gaps = self.promise.loss.iter().flat_map(|loss| &loss.gaps);
        gaps.find(|(first, last)| (*first..=*last).contains(&slot)).map_or(slot, |(_, last)| *last).next()
    }

    /// Whether the disk may vote in a cluster with these `members` (W3). A disk that was never
    /// admitted may not, and neither may one that was replaced. For a disk that founds the bank,
    /// its own vote for slot 1 may be the only evidence.
    pub(super) fn may_vote(&self, members: &VecMap<NodeId, Rejoined>) -> bool {
        let is_mine = |known: &Rejoined| known.incarnation == self.promise.incarnation;
        let founds = || {
            let first = self.promise.remembered_votes().filter(|(slot, ..)| *slot == Slot(1));
            let mut admitted = first.flat_map(|(_, _, value)| command::rejoined(value));
            admitted.any(|(server, known)| server == self.server && is_mine(&known))
        };
        members.get(&self.server).map_or_else(|| self.promise.voter || founds(), is_mine)
    }
}
