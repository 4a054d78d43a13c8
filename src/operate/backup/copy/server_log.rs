//! The log of one server, which is read either by this process or remotely by the server itself.

use std::io;
use std::iter::once;
use std::ops::Range;
use std::rc::Rc;

use super::base::{Base, StateLineage};
use crate::bank::command;
use crate::base::config::limits::{CATCH_UP_BYTES, READ_SLOTS};
use crate::base::types::{NodeId, Rejoined, Slot, SnapshotInfo, Value};
use crate::base::vec_map::VecMap;
use crate::operate::backup::remote::unexpected_answer;
use crate::operate::read_ahead::MAX_LOG_REQUESTS;
use crate::paxos::message::Promise;
use crate::transport::admin::backup_log::{
    LogAnswer, LogHash, LogRequest, LogRequester, LogSummary, OpenLog,
};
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
    ranges: ValueRanges,
}

/// Divides a log into ranges that probably fit into one answer each, so that they can be requested
/// ahead (Q7). If one does not fit, its rest takes another request, and the later ones stay valid.
#[derive(Default)]
struct ValueRanges {
    /// The last slots of the next ranges.
    ends: Vec<Slot>,
    /// The length of a new range. It is unknown before the first answer.
    slots: Option<u64>,
}

impl ValueRanges {
    /// Returns the first few requests for the slots `first..=last`.
    fn requests(&mut self, mut first: Slot, last: Slot) -> Vec<LogRequest> {
        let Some(slots) = self.slots else { return vec![LogRequest::Values { first, last }] };
        self.ends.retain(|end| (first..=last).contains(end));
        let mut requests = Vec::new();
        while first <= last && requests.len() < MAX_LOG_REQUESTS {
            if requests.len() == self.ends.len() {
                self.ends.push(last.min(Slot(first.0 + slots - 1)));
            }
            let end = self.ends[requests.len()];
            requests.push(LogRequest::Values { first, last: end });
            first = end.next();
        }
        requests
    }

    /// Sizes the next ranges by `values`, and leaves a quarter of each answer for larger ones.
    fn adapt_to(&mut self, values: &[Value]) {
        let bytes: usize = values.iter().map(Value::len).sum();
        let slots = CATCH_UP_BYTES * 3 / 4 * values.len() / bytes.max(1);
        self.slots = Some(slots.clamp(1, READ_SLOTS) as u64);
    }
}

enum LogAccess<D: Disk> {
    Local(Box<OpenLog<D>>),
    Remote(LogRequester),
}

impl<D: Disk> LogAccess<D> {
    /// Returns the answer to the first request. The others are likely to follow.
    fn ask(&mut self, requests: &[LogRequest]) -> io::Result<LogAnswer> {
        match self {
            LogAccess::Local(log) => log.answer(requests[0]),
            LogAccess::Remote(ask) => ask(requests),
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
        let LogAnswer::Summary(summary) = access.ask(&[LogRequest::Summary])? else {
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
                ranges: ValueRanges::default(),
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
    fn hash(&mut self, mut first: Slot, last: Slot, mut hash: LogHash) -> Option<LogHash> {
        while first <= last {
            (first, hash) = match self.access.ask(&[LogRequest::Hash { first, last, hash }]) {
                Ok(LogAnswer::Hash { next, hash }) if next > first => (next, hash),
                _ => return None,
            };
        }
        Some(hash)
    }

    /// Whether the log has `values` from the slot `first` on. The `later` chunks are compared next.
    pub(super) fn has_values(
        &mut self,
        first: Slot,
        values: &[Value],
        later: impl Iterator<Item = Range<Slot>>,
    ) -> bool {
        let end = Slot(first.0 + values.len() as u64);
        let request = |slots: Range<Slot>| LogRequest::Hash {
            first: slots.start,
            last: Slot(slots.end.0 - 1),
            hash: LogHash::default(),
        };
        let requests: Vec<_> = once(first..end).chain(later).take(MAX_LOG_REQUESTS).map(request).collect();
        let expected = values.iter().fold(LogHash::default(), LogHash::after);
        matches!(self.access.ask(&requests), Ok(LogAnswer::Hash { next, hash }) if next == end && hash == expected)
    }

    /// Returns the values of the first few slots of `first..=last`. An inner error concerns only
    /// the slot `first`.
    pub(super) fn values(&mut self, first: Slot, last: Slot) -> io::Result<Result<Vec<Value>, String>> {
        match self.access.ask(&self.ranges.requests(first, last))? {
            LogAnswer::Values(values) => Ok(values.inspect(|values| self.ranges.adapt_to(values))),
            _ => Err(unexpected_answer()),
        }
    }

    pub(super) fn piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>> {
        let later = n + 1..self.snapshot.map_or(0, |snapshot| snapshot.pieces());
        let requests: Vec<_> =
            once(n).chain(later).take(MAX_LOG_REQUESTS).map(|n| LogRequest::Piece(slot, n)).collect();
        match self.access.ask(&requests)? {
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

    /// Whether the disk may vote in a cluster that has `admitted` these disks (W3). A disk that was
    /// never admitted may not, and neither may one that was replaced. For a disk that founds the
    /// bank, its own vote for slot 1 may be the only evidence.
    pub(super) fn may_vote(&self, admitted: &VecMap<NodeId, Rejoined>) -> bool {
        let is_mine = |known: &Rejoined| known.incarnation == self.promise.incarnation;
        let founds = || {
            let first = self.promise.remembered_votes().filter(|(slot, ..)| *slot == Slot(1));
            let mut founders = first.flat_map(|(_, _, value)| command::rejoined(value));
            founders.any(|(server, known)| server == self.server && is_mine(&known))
        };
        admitted.get(&self.server).map_or_else(|| self.promise.voter || founds(), is_mine)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_requests_for_values_are_known_ahead_and_none_in_vain() {
        let [small, large] = [2_000, 30_000].map(|bytes| Value(vec![0; bytes].into()));
        let value = |slot| if (5_000..5_100).contains(&slot) { large.clone() } else { small.clone() };
        let mut ranges = ValueRanges::default();
        let mut ahead = Vec::new();
        let mut unforeseen = 0;
        let mut next = Slot(1);
        while next <= Slot(20_000) {
            let mut requests = ranges.requests(next, Slot(20_000));
            assert!(ahead.iter().all(|request| requests.contains(request)), "Q7: values are sent twice");
            unforeseen += usize::from(!ahead.contains(&requests[0]));
            let LogRequest::Values { first, last } = requests.remove(0) else { panic!("another request") };
            assert_eq!(first, next);
            let mut bytes = 0;
            let fits = |value: &Value| {
                bytes += value.len();
                bytes <= CATCH_UP_BYTES
            };
            let values: Vec<Value> = (first.0..=last.0).map(value).take_while(fits).collect();
            ranges.adapt_to(&values);
            next.0 += values.len() as u64;
            ahead = requests;
        }
        assert!(unforeseen <= 10, "Q7: {unforeseen} requests cost a round trip each");
    }
}
