//! The core's side of the journal: the newest events, and what it knows about the files.
//!
//! The core never waits for a file. It keeps the events of each slot until the journal's keeper has
//! written them, and hands them over only when a majority has confirmed the digest of their slot
//! (P4). Otherwise a server with a wrong state would preserve its mistake for ever. Everything
//! here follows from the log, or is a hint, so it is no part of the core's identity.

use std::collections::{BTreeMap, VecDeque};

use crate::bank::named::{Anchor, Event, Ledger};
use crate::bank::{Bank, command};
use crate::base::config::rules::Feature;
use crate::base::config::{Limits, Timeouts};
use crate::base::types::{ClientId, NodeId, Slot, Time, Value};
use crate::paxos::Replica;
use crate::shard::leadership::Role;
use crate::shard::named::books::Task;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::settings::Settings;
use crate::shard::{NamedMessage, SnapshotSchedule};

/// A report about a peer's index counts for so many election time-outs.
const REPORT_LIFETIME_IN_ELECTIONS: u32 = 3;

/// A child copies while its index lags by at most so many files.
const UNINDEXED_FILES: u64 = 3;

/// Consecutive events. A piece without any only tells where the journal continues.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    pub start: Anchor,
    pub end: Anchor,
    pub bytes: Value,
}

impl Piece {
    pub fn empty(at: Anchor) -> Piece {
        Piece { start: at, end: at, bytes: Value::noop() }
    }
}

/// The positions of the journal that its files and its index have reached.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Progress {
    pub written: u64,
    /// A majority of the cluster has synced its files up to here, this server included.
    pub synced: u64,
    /// The index has every key before this position.
    pub indexed: u64,
    /// The number of bytes before `written` that are missing or damaged.
    pub lacking: u64,
    /// The names and sizes of some files have not been compared yet (J10).
    pub is_uncompared: bool,
    /// Old files are in a cold directory that cannot be read. This is no gap (J9).
    pub lacks_cold_files: bool,
}

/// Something that the keeper of a journal tells the operator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Notice {
    /// A file of the journal is damaged. The text names it.
    Damaged(String),
    /// A peer has sent these positions of the journal.
    Fetched { from: NodeId, start: u64, end: u64 },
    /// Writing has to wait, usually for space. The text says why.
    Blocked(String),
    /// A file of the journal's index is damaged. The text names it.
    IndexDamaged(String),
}

/// The core's requests to the keeper and to the reader of its journal.
#[derive(Clone, Default, Debug)]
pub(crate) struct Orders {
    pub pieces: Vec<Piece>,
    /// Whether everything up to the last piece has to be synced.
    pub syncs: bool,
    pub messages: Vec<(NodeId, Value)>,
    pub tasks: Vec<Task>,
    pub excerpts: Vec<Excerpt>,
}

/// A child's request for bytes of the journal, which are confirmed up to `end` (G1).
#[derive(Clone, Debug)]
pub(crate) struct Excerpt {
    pub client: ClientId,
    pub request: u64,
    /// The start of an event, at or before the first byte that the child needs.
    pub event: u64,
    pub position: u64,
    pub end: u64,
    pub tail: Vec<Piece>,
}

/// The events that are not known to be in a file.
#[derive(Clone, Default, Debug)]
pub(crate) struct Tail {
    /// Each piece with its slot. The first `handed` ones are with the keeper.
    pieces: VecDeque<(Slot, Piece)>,
    handed: usize,
    /// The size of those.
    handed_bytes: u64,
}

impl Tail {
    /// Continues with the state of a snapshot, which a majority has confirmed. Its digest confirms
    /// nothing that this server computed before.
    pub(crate) fn jump(&mut self, confirmed: Slot, head: Anchor) {
        self.pieces.retain(|(slot, _)| *slot <= confirmed);
        self.pieces.push_back((Slot::ZERO, Piece::empty(head)));
    }

    /// Adds the events of a slot.
    pub(crate) fn applied(&mut self, slot: Slot, start: Anchor, end: Anchor, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.pieces.push_back((slot, Piece { start, end, bytes: Value::from_slice(bytes) }));
        }
    }

    /// Like [`Tail::applied`] during a restart, for a disk that holds the journal up to `held`.
    pub(crate) fn replayed(&mut self, slot: Slot, start: Anchor, end: Anchor, bytes: &[u8], held: u64) {
        if bytes.is_empty() || start.position >= held {
            return self.applied(slot, start, end, bytes);
        }
        let first = if end.position <= held { end } else { start.follow(bytes, held) };
        let bytes = Value::from_slice(&bytes[(first.position - start.position) as usize..]);
        self.pieces = [(slot, Piece { start: first, end, bytes })].into();
    }

    fn hand_over(&mut self, confirmed: Slot) -> Vec<Piece> {
        let waiting = self.pieces.range(self.handed..).take_while(|(slot, _)| *slot <= confirmed);
        let pieces: Vec<Piece> = waiting.map(|(_, piece)| piece.clone()).collect();
        self.handed += pieces.len();
        self.handed_bytes += pieces.iter().map(|piece| piece.bytes.len() as u64).sum::<u64>();
        pieces
    }

    fn release(&mut self, written: u64) {
        while let Some((_, piece)) =
            self.pieces.pop_front_if(|(_, piece)| self.handed > 0 && piece.end.position <= written)
        {
            self.handed -= 1;
            self.handed_bytes -= piece.bytes.len() as u64;
        }
    }
}

/// A peer's word that its journal is whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexReport {
    pub at: Time,
    /// How far its index reaches.
    pub indexed: u64,
    pub has_cold_files: bool,
}

/// A server's knowledge of its own journal and of those of its peers.
#[derive(Clone, Default, Debug)]
pub(crate) struct JournalState {
    tail: Tail,
    progress: Progress,
    orders: Orders,
    /// The position up to which the keeper was asked to sync.
    sync_asked: u64,
    /// The last report of each peer whose journal is whole.
    reports: BTreeMap<NodeId, IndexReport>,
    /// Since when this leader's own journal or index is insufficient.
    behind_since: Option<Time>,
    /// The last position up to which this leader proposed to forget keys, and when it may repeat
    /// that.
    forgetting: (u64, Time),
}

impl JournalState {
    pub(crate) fn new(tail: Tail) -> JournalState {
        JournalState { tail, ..JournalState::default() }
    }

    /// Notes how far a peer's index reaches.
    pub(crate) fn reported(&mut self, peer: NodeId, report: IndexReport) {
        self.reports.insert(peer, report);
    }

    /// Passes a peer's message on to the keeper.
    pub(crate) fn forward(&mut self, from: NodeId, message: Value) {
        self.orders.messages.push((from, message));
    }

    /// Passes a query on to the reader.
    pub(crate) fn read(&mut self, task: Task) {
        self.orders.tasks.push(task);
    }

    /// Passes a child's request on to the reader.
    pub(crate) fn read_excerpt(&mut self, excerpt: Excerpt) {
        self.orders.excerpts.push(excerpt);
    }

    /// The position up to which a majority has confirmed the events (P4).
    pub(crate) fn confirmed_end(&self, ledger: &Ledger) -> u64 {
        self.tail.pieces.get(self.tail.handed).map_or(ledger.head(), |(_, piece)| piece.start).position
    }

    /// Whether a child may copy more. Its keys stay in memory until the index has them (J3).
    pub(crate) fn index_keeps_up(&self, ledger: &Ledger, limits: &Limits) -> bool {
        let most = UNINDEXED_FILES * limits.journal_file_bytes + Event::MAX_BYTES as u64;
        self.confirmed_end(ledger).saturating_sub(self.progress.indexed) <= most
    }

    /// See [`Tail::applied`].
    pub(crate) fn applied(&mut self, slot: Slot, start: Anchor, end: Anchor, bytes: &[u8]) {
        self.tail.applied(slot, start, end, bytes);
    }

    /// See [`Tail::jump`].
    pub(crate) fn jump(&mut self, confirmed: Slot, head: Anchor) {
        self.tail.jump(confirmed, head);
    }

    /// The newest events, in order. The files have all earlier ones, unless they lack some.
    pub(crate) fn unwritten_events(&self) -> impl Iterator<Item = &Piece> {
        self.tail.pieces.iter().map(|(_, piece)| piece)
    }

    /// How far the journal is written and indexed.
    pub(crate) fn progress(&self) -> Progress {
        self.progress
    }

    /// Whether this server has its whole journal, and finds every key that the state has forgotten.
    pub(crate) fn is_whole(&self, ledger: &Ledger) -> bool {
        let JournalState { tail, progress, .. } = self;
        // The keeper may not have heard of a snapshot's gap yet.
        let follows = |end: u64, (_, piece): &(Slot, Piece)| {
            (piece.start.position <= end).then_some(piece.end.position)
        };
        tail.pieces.iter().try_fold(progress.written, follows).is_some()
            && progress.lacking == 0
            && progress.indexed >= ledger.forgotten()
    }

    /// Whether this server can answer for all keys and all of the past, as a leader has to.
    fn can_serve_history(&self, ledger: &Ledger) -> bool {
        self.is_whole(ledger) && !self.progress.lacks_cold_files
    }

    /// Notes the progress of the keeper, and takes out the work for it and for the reader.
    pub(crate) fn take_orders(
        &mut self,
        progress: Progress,
        confirmed: Slot,
        schedule: &SnapshotSchedule,
    ) -> Orders {
        self.progress = progress;
        self.tail.release(progress.written);
        let mut orders =
            Orders { pieces: self.tail.hand_over(confirmed), ..std::mem::take(&mut self.orders) };
        // J2: a restart computes no event before its snapshot again.
        if let Some(needed) = schedule
            .needs_events(confirmed)
            .filter(|end| (self.sync_asked + 1..=progress.written).contains(end))
        {
            self.sync_asked = needed;
            orders.syncs = true;
        }
        orders
    }

    /// Limits the space that the log reports while too many events wait for their files. Nothing
    /// else would keep them from filling the memory.
    /// The reserve still takes outcomes. It is offered anew in each turn, so at twice the limit
    /// only the part for promises is left.
    pub(crate) fn limit_free_space(&self, free: Option<u64>, limits: &Limits) -> Option<u64> {
        let Limits { unwritten_bytes, reserve_bytes, .. } = *limits;
        let most = match self.tail.handed_bytes {
            waiting if waiting <= unwritten_bytes => return free,
            waiting if waiting <= 2 * unwritten_bytes => reserve_bytes,
            _ => reserve_bytes / 4,
        };
        Some(free.unwrap_or(most).min(most))
    }

    /// The report about this server's index, if its peers may rely on it.
    pub(crate) fn index_report(&self, bank: &Bank) -> Option<NamedMessage> {
        let Progress { indexed, is_uncompared, lacks_cold_files, .. } = self.progress;
        if bank.ledger().head().position == 0 || !self.is_whole(bank.ledger()) {
            None
        } else if lacks_cold_files {
            (bank.rules().has(Feature::ColdFileReports))
                .then_some(NamedMessage::Indexed { position: indexed, has_cold_files: false })
        } else {
            (!is_uncompared).then_some(NamedMessage::Indexed { position: indexed, has_cold_files: true })
        }
    }

    /// Whether a peer has lately reported a whole journal and a sufficient index. If this server
    /// lacks only its cold files, the peer must have them, or the leadership would go in a circle.
    pub(crate) fn has_reported_index(
        &self,
        now: Time,
        peer: NodeId,
        ledger: &Ledger,
        timeouts: &Timeouts,
    ) -> bool {
        self.reports.get(&peer).is_some_and(|report| {
            now.since(report.at) <= timeouts.election() * REPORT_LIFETIME_IN_ELECTIONS
                && report.indexed >= ledger.forgotten()
                && (report.has_cold_files || !self.progress.lacks_cold_files || !self.is_whole(ledger))
        })
    }

    /// Whether this leader's journal has been insufficient for a while, and another server could do
    /// better. Without such a server it leads on, because outcomes need a leader, too.
    pub(crate) fn should_step_down(
        &self,
        now: Time,
        replica: &Replica,
        ledger: &Ledger,
        timeouts: &Timeouts,
    ) -> bool {
        self.behind_since.is_some_and(|since| now.since(since) >= timeouts.election())
            && replica.successor(now, |peer| self.has_reported_index(now, peer, ledger, timeouts)).is_some()
    }

    /// Lets a leader drop the keys from the state that its own index has (J3).
    pub(crate) fn follow_index(
        &mut self,
        now: Time,
        role: Role,
        ledger: &Ledger,
        settings: &Settings,
        queue: &mut ProposalQueue,
    ) {
        let is_behind = role.leads && !self.can_serve_history(ledger);
        let is_leading = role.leads && !role.is_stepping_down;
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        // A restart or a snapshot ends one server's file early. The others index the same events
        // only when their file is full, which it never gets while they can execute no key.
        let indexed = self.progress.indexed.min(ledger.head().position);
        let position = indexed - indexed % settings.limits.journal_file_bytes;
        let (proposed, due) = self.forgetting;
        if is_leading && position > ledger.forgotten() && (position > proposed || due <= now) {
            self.forgetting = (position, now + settings.timeouts.election());
            let mut block = Vec::new();
            command::put_forget(&mut block, position);
            queue.push_upkeep(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_confirms_no_event_that_was_computed_before_it() {
        let at = |position| Anchor { position, ..Anchor::default() };
        let mut tail = Tail::default();
        for n in 1..=2 {
            tail.applied(Slot(n), at(n - 1), at(n), &[0]);
        }
        tail.jump(Slot(1), at(9));
        assert!(tail.hand_over(Slot(9)).iter().map(|piece| piece.end.position).eq([1, 9]));
    }
}
