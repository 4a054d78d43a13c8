//! The core's side of the journal (the history of named accounts): the newest events, and the
//! progress of the files.
//!
//! The core never waits for a file. The journal's *keeper* writes the files, and its *reader*
//! answers queries from them. The core retains the events of each slot until the keeper has written
//! them, and hands them over only when a majority has confirmed the digest of their slot (P4).
//! Otherwise a server with a wrong state would preserve its mistake forever.
//!
//! All state here follows from the log or is a hint, so it is ignored when the states of two cores
//! are compared.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use smallvec::SmallVec;

use crate::bank::named::{Anchor, EventBuffer, IndexRecord, JournalEvent, Ledger};
use crate::bank::{Bank, command};
use crate::base::config::{INDEXING_TIME, Limits, Stagger, Timeouts};
use crate::base::types::{ClientId, NodeId, ShardId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::Replica;
use crate::shard::io::CoreSettings;
use crate::shard::leadership::LeaderStatus;
use crate::shard::named::books::JournalReadTask;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::{NamedMessage, SnapshotSchedule};

/// The number of election timeouts for which a report about a peer's index stays valid.
const REPORT_LIFETIME_IN_ELECTIONS: u32 = 3;

/// A child in a split copies more of the journal only while its index lags by at most this number
/// of files.
const UNINDEXED_FILES: u64 = 3;

/// Servers also compare their digests whenever the journal has grown by this many bytes. Only
/// confirmed events are written, so full slots would otherwise reach the disk in bursts of tens of
/// megabytes.
const CONFIRMATION_BYTES: u64 = 512 * 1024;

/// Whether the last slot of `bank`, whose events begin at `start`, is an agreed slot because of
/// [`CONFIRMATION_BYTES`].
pub(crate) fn needs_confirmation(start: Anchor, bank: &Bank, limits: &Limits) -> bool {
    let interval = limits.journal_file_bytes.min(CONFIRMATION_BYTES);
    bank.events_end() / interval > start.position / interval
}

/// Consecutive events of the journal. An empty chunk only marks the position at which the journal
/// continues.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EventChunk {
    pub start: Anchor,
    pub end: Anchor,
    pub bytes: Value,
}

impl EventChunk {
    pub fn empty(at: Anchor) -> EventChunk {
        EventChunk { start: at, end: at, bytes: Value::noop() }
    }
}

/// The index records of all events between two positions of the journal, in the order of the
/// events.
#[derive(Clone, Default, Debug)]
pub(crate) struct ListedEvents {
    pub start: u64,
    pub end: u64,
    pub records: SmallVec<IndexRecord, 4>,
}

/// The positions of the journal that its files and its index have reached.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct JournalProgress {
    pub written: u64,
    /// Further events cannot be written for now, usually for lack of space.
    pub is_blocked: bool,
    /// A majority of the cluster, including this server, has synced its files up to this position.
    pub synced: u64,
    /// The index has every idempotency key before this position.
    pub indexed: u64,
    /// The number of bytes before `written` that are missing or damaged.
    pub missing_bytes: u64,
    /// The names and sizes of some files have not been compared yet (J10).
    pub is_uncompared: bool,
    /// Old files are in a cold directory that cannot be read. They do not count as missing (J9).
    pub lacks_cold_files: bool,
}

/// A message from the journal's keeper for the operator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Notice {
    /// A file of the journal is damaged. The text names it.
    Damaged(String),
    /// The bytes from `start` to `end` of the journal have been fetched from the peer `from`.
    Fetched { from: NodeId, start: u64, end: u64 },
    /// Writing has to wait, usually for space. The text says why.
    Blocked(String),
    /// A file of the journal's index is damaged. The text names it.
    IndexDamaged(String),
    /// A message from the keeper of the peer `from` could not be decoded, and was dropped.
    Undecodable { from: NodeId, why: String },
}

/// The core's requests to the keeper and to the reader of its journal.
#[derive(Clone, Default, Debug)]
pub(crate) struct JournalWork {
    pub chunks: Vec<EventChunk>,
    /// The index records of the chunks, except those that a restart has recomputed.
    pub listed: Vec<ListedEvents>,
    /// Whether the keeper has to sync everything that it has written.
    pub syncs: bool,
    /// The server's peers and the members of its cluster, if they may have changed (M1).
    pub servers: Option<(Vec<NodeId>, BTreeSet<NodeId>)>,
    pub messages: Vec<(NodeId, Value)>,
    pub tasks: Vec<JournalReadTask>,
    pub excerpts: Vec<ExcerptRequest>,
    /// The clients that have disconnected, so that nobody awaits their queries.
    pub gone: Vec<ClientId>,
}

/// A request from the child of a split for bytes of the journal, which is confirmed up to `end`
/// (G1).
#[derive(Clone, Debug)]
pub(crate) struct ExcerptRequest {
    pub client: ClientId,
    pub request: u64,
    /// The start of an event, at or before the first byte that the child needs.
    pub event: u64,
    pub position: u64,
    pub end: u64,
    pub tail: Vec<EventChunk>,
    /// The start of the event at which the previous excerpt has ended. Only the readers use it.
    pub bookmark: Arc<AtomicU64>,
}

/// The newest events of the journal, which are not known to be in a file yet.
#[derive(Clone, Default, Debug)]
pub(crate) struct JournalTail {
    /// The chunks of events, each with its slot.
    chunks: VecDeque<(Slot, EventChunk)>,
    /// The number of chunks, from the front, that have been handed to the keeper.
    handed: usize,
    /// The total size of the chunks that have been handed to the keeper.
    handed_bytes: u64,
    /// The number of chunks that begin after the end of the previous one. Every turn asks for gaps,
    /// and hundreds of chunks may be waiting.
    gaps: usize,
}

fn has_gap(previous: &EventChunk, next: &EventChunk) -> bool {
    next.start.position > previous.end.position
}

impl JournalTail {
    /// Continues at `head`, the end of the journal in a snapshot that a majority has confirmed. The
    /// snapshot's digest confirms nothing that this server computed before, so the events after the
    /// slot `confirmed` are dropped.
    pub(crate) fn skip_to_snapshot(&mut self, confirmed: Slot, head: Anchor) {
        self.chunks.retain(|(slot, _)| *slot <= confirmed);
        self.chunks.push_back((Slot::ZERO, EventChunk::empty(head)));
        let pairs = self.chunks.iter().zip(self.chunks.range(1..));
        self.gaps = pairs.filter(|((_, previous), (_, next))| has_gap(previous, next)).count();
    }

    /// Whether the chunks continue a journal that ends at `written`, without a gap.
    fn continues(&self, written: u64) -> bool {
        self.gaps == 0 && self.chunks.front().is_none_or(|(_, first)| first.start.position <= written)
    }

    /// Adds the events of a slot.
    pub(crate) fn applied(&mut self, slot: Slot, start: Anchor, end: Anchor, bytes: &[u8]) {
        if !bytes.is_empty() {
            let chunk = EventChunk { start, end, bytes: Value::from_slice(bytes) };
            self.gaps += usize::from(self.chunks.back().is_some_and(|(_, last)| has_gap(last, &chunk)));
            self.chunks.push_back((slot, chunk));
        }
    }

    /// Like [`JournalTail::applied`], but during a restart, on a disk that holds the journal up to
    /// the position `stored`.
    pub(crate) fn replayed(&mut self, slot: Slot, start: Anchor, end: Anchor, bytes: &[u8], stored: u64) {
        if bytes.is_empty() || start.position >= stored {
            return self.applied(slot, start, end, bytes);
        }
        let first = if end.position <= stored { end } else { start.follow(bytes, stored) };
        let bytes = Value::from_slice(&bytes[(first.position - start.position) as usize..]);
        self.chunks = [(slot, EventChunk { start: first, end, bytes })].into();
        self.gaps = 0;
    }

    fn hand_over(&mut self, confirmed: Slot) -> Vec<EventChunk> {
        let mut chunks = Vec::new();
        while let Some((_, chunk)) = self.chunks.get(self.handed).filter(|(slot, _)| *slot <= confirmed) {
            self.handed += 1;
            self.handed_bytes += chunk.bytes.len() as u64;
            chunks.push(chunk.clone());
        }
        chunks
    }

    /// Drops the chunks that the keeper has written.
    fn release(&mut self, written: u64) {
        while let Some((_, chunk)) =
            self.chunks.pop_front_if(|(_, chunk)| self.handed > 0 && chunk.end.position <= written)
        {
            self.gaps -= usize::from(self.chunks.front().is_some_and(|(_, next)| has_gap(&chunk, next)));
            self.handed -= 1;
            self.handed_bytes -= chunk.bytes.len() as u64;
        }
    }
}

/// A peer's report that its journal is complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexReport {
    pub at: Time,
    /// The position up to which the peer's index covers the journal.
    pub indexed: u64,
    pub has_cold_files: bool,
}

/// The parts of a leader's state that the search for idempotency keys needs (J3, L16).
#[derive(Clone, Copy)]
pub(crate) struct SearchedState<'a> {
    pub shard: ShardId,
    pub bank: &'a Bank,
    pub(in crate::shard) journal: &'a JournalState,
}

impl SearchedState<'_> {
    pub(crate) fn unwritten_events(&self) -> impl Iterator<Item = &EventChunk> {
        self.journal.unwritten_events()
    }
}

/// The state of a server's own journal, and the reports about the journals of its peers.
#[derive(Clone, Default, Debug)]
pub(crate) struct JournalState {
    tail: JournalTail,
    /// The index records of the slots whose events have not been handed to the keeper.
    listed: VecDeque<(Slot, ListedEvents)>,
    progress: JournalProgress,
    /// The written position when the keeper was last seen to advance or to keep up, and that time.
    advanced: (u64, Time),
    /// Whether the keeper is blocked, or has not advanced for so long that it may hang.
    is_stuck: bool,
    work: JournalWork,
    /// See [`ExcerptRequest::bookmark`].
    pub bookmark: Arc<AtomicU64>,
    /// The position up to which the keeper was asked to sync.
    sync_asked: u64,
    /// The position up to which a change of servers needs the journal synced (M4).
    sync_wanted: u64,
    /// The last report of each peer whose journal is complete.
    reports: VecMap<NodeId, IndexReport>,
    /// The time since which this server has led without being able to serve all history.
    behind_since: Option<Time>,
    /// The last position up to which this leader proposed to forget idempotency keys, and the time
    /// at which it may retry that proposal.
    last_forget_proposal: (u64, Time),
    /// Delays that proposal until the other servers should have indexed the keys, too.
    forget_delay: Option<Stagger>,
}

impl JournalState {
    pub(crate) fn new(tail: JournalTail) -> JournalState {
        JournalState { tail, ..JournalState::default() }
    }

    /// Tells the keeper from whom it may fetch, and whose syncs count.
    pub(crate) fn set_servers(&mut self, peers: &[NodeId], members: &BTreeSet<NodeId>) {
        self.work.servers = Some((peers.to_vec(), members.clone()));
    }

    /// Has the journal synced as soon as it is written up to `position`.
    pub(crate) fn sync_up_to(&mut self, position: u64) {
        self.sync_wanted = position;
    }

    pub(crate) fn has_synced_all(&self, position: u64, ledger: &Ledger) -> bool {
        self.can_serve_history(ledger) && !self.progress.is_uncompared && self.progress.synced >= position
    }

    /// Records a peer's report about its index.
    pub(crate) fn reported(&mut self, peer: NodeId, report: IndexReport) {
        self.reports.insert(peer, report);
    }

    /// Passes a peer's message on to the keeper.
    pub(crate) fn forward(&mut self, from: NodeId, message: Value) {
        self.work.messages.push((from, message));
    }

    /// Passes a query on to the reader.
    pub(crate) fn read(&mut self, task: JournalReadTask) {
        self.work.tasks.push(task);
    }

    pub(crate) fn forget(&mut self, client: ClientId) {
        self.work.gone.push(client);
    }

    /// Passes a child's request for bytes of the journal on to the reader.
    pub(crate) fn read_excerpt(&mut self, excerpt: ExcerptRequest) {
        self.work.excerpts.push(excerpt);
    }

    /// The position up to which a majority has confirmed the events (P4).
    pub(crate) fn confirmed_end(&self, ledger: &Ledger) -> u64 {
        self.tail.chunks.get(self.tail.handed).map_or(ledger.head(), |(_, chunk)| chunk.start).position
    }

    /// Whether a child may copy more of the journal. The copied idempotency keys stay in memory
    /// until the index has them (J3).
    pub(crate) fn index_keeps_up(&self, ledger: &Ledger, limits: &Limits) -> bool {
        let most = UNINDEXED_FILES * limits.journal_file_bytes + JournalEvent::MAX_BYTES as u64;
        self.confirmed_end(ledger).saturating_sub(self.progress.indexed) <= most
    }

    /// See [`JournalTail::applied`].
    pub(crate) fn applied(&mut self, slot: Slot, start: Anchor, end: Anchor, events: &EventBuffer) {
        self.tail.applied(slot, start, end, events.bytes());
        if end.position > start.position {
            let records = SmallVec::from(events.index_records());
            self.listed.push_back((slot, ListedEvents { start: start.position, end: end.position, records }));
        }
    }

    /// See [`JournalTail::skip_to_snapshot`].
    pub(crate) fn skip_to_snapshot(&mut self, confirmed: Slot, head: Anchor) {
        self.tail.skip_to_snapshot(confirmed, head);
        self.listed.retain(|(slot, _)| *slot <= confirmed);
    }

    /// The newest events, in order. All earlier events are in the files, unless the files have
    /// gaps.
    pub(crate) fn unwritten_events(&self) -> impl Iterator<Item = &EventChunk> {
        self.tail.chunks.iter().map(|(_, chunk)| chunk)
    }

    /// The positions up to which the journal is written and indexed.
    pub(crate) fn progress(&self) -> JournalProgress {
        self.progress
    }

    /// Whether this server has its complete journal, and its index has every idempotency key that
    /// the bank's state has forgotten.
    pub(crate) fn is_complete(&self, ledger: &Ledger) -> bool {
        let JournalState { tail, progress, .. } = self;
        // Installing a snapshot leaves a gap, which the keeper may not have reported yet.
        tail.continues(progress.written)
            && progress.missing_bytes == 0
            && progress.indexed >= ledger.forgotten()
    }

    /// Whether this server can look up all idempotency keys and all of the history, as a leader has
    /// to.
    fn can_serve_history(&self, ledger: &Ledger) -> bool {
        self.is_complete(ledger) && !self.progress.lacks_cold_files
    }

    /// Records the progress of the keeper, and returns the pending work for the keeper and the
    /// reader.
    pub(crate) fn take_work(
        &mut self,
        progress: JournalProgress,
        confirmed: Slot,
        schedule: &SnapshotSchedule,
    ) -> JournalWork {
        self.progress = progress;
        self.tail.release(progress.written);
        let mut work =
            JournalWork { chunks: self.tail.hand_over(confirmed), ..std::mem::take(&mut self.work) };
        while let Some((_, listed)) = self.listed.pop_front_if(|(slot, _)| *slot <= confirmed) {
            work.listed.push(listed);
        }
        // J2: a restart does not recompute the events before its snapshot, so they must be synced
        // first.
        for needed in schedule.needs_events(confirmed).into_iter().chain([self.sync_wanted]) {
            if self.sync_asked < needed && needed <= progress.written {
                self.sync_asked = needed;
                work.syncs = true;
            }
        }
        work
    }

    /// Whether too many events wait for a keeper that is writing them.
    pub(crate) fn is_catching_up(&self, limits: &Limits) -> bool {
        self.tail.handed_bytes > limits.unwritten_bytes && !self.is_stuck
    }

    /// Limits the free space that the log reports while too many events wait for a keeper that is
    /// stuck. Nothing else would keep these events from filling the memory. The log's reserve still
    /// accepts outcomes. The reserve is offered again in each turn, so at twice the limit only its
    /// part for promises is left.
    pub(crate) fn limit_free_space(
        &mut self,
        now: Time,
        free: Option<u64>,
        settings: &CoreSettings,
    ) -> Option<u64> {
        let Limits { unwritten_bytes, reserve_bytes, .. } = settings.limits;
        let JournalProgress { written, is_blocked, .. } = self.progress;
        if written != self.advanced.0 || self.tail.handed_bytes <= unwritten_bytes {
            self.advanced = (written, now);
        }
        self.is_stuck = is_blocked || now.since(self.advanced.1) > settings.timeouts.unreachable();

        let most = match self.tail.handed_bytes {
            waiting if waiting <= unwritten_bytes || !self.is_stuck => return free,
            waiting if waiting <= 2 * unwritten_bytes => reserve_bytes,
            _ => reserve_bytes / 4,
        };
        Some(free.unwrap_or(most).min(most))
    }

    /// Returns the report about this server's index, if its peers may rely on the index.
    pub(crate) fn index_report(&self, bank: &Bank) -> Option<NamedMessage> {
        let JournalProgress { indexed, is_uncompared, lacks_cold_files, .. } = self.progress;
        if bank.ledger().head().position == 0 || !self.is_complete(bank.ledger()) {
            None
        } else if lacks_cold_files {
            Some(NamedMessage::Indexed { position: indexed, has_cold_files: false })
        } else {
            (!is_uncompared).then_some(NamedMessage::Indexed { position: indexed, has_cold_files: true })
        }
    }

    /// Whether `peer` has recently reported a complete journal and a sufficient index. If this
    /// server is missing only its cold files, the peer must have them, or leadership would be
    /// passed around in a circle.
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
                && (report.has_cold_files || !self.progress.lacks_cold_files || !self.is_complete(ledger))
        })
    }

    /// Whether this leader's journal has been insufficient for an election timeout, and another
    /// server could do better. Without such a server the leader stays, because the outcomes of
    /// transactions need a leader, too.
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

    /// Lets a leader propose that the bank's state forget the idempotency keys that the leader's
    /// own index has (J3). Also tracks since when a leader has been unable to serve all history,
    /// for [`JournalState::should_step_down`].
    pub(crate) fn forget_indexed_keys(
        &mut self,
        now: Time,
        role: LeaderStatus,
        ledger: &Ledger,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
    ) {
        let is_behind = role.leads && !self.can_serve_history(ledger);
        let is_leading = role.leads && !role.is_stepping_down;
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        // The position is rounded down to the end of a full file, because a restart or a snapshot
        // ends one server's file early. The other servers index the same events only when their
        // file is full, and it never fills up while they cannot execute requests with keys.
        let indexed = self.progress.indexed.min(ledger.head().position);
        let position = indexed - indexed % settings.limits.journal_file_bytes;
        let (proposed, due) = self.last_forget_proposal;
        if is_leading && position > ledger.forgotten() && (position > proposed || due <= now) {
            let file_bytes = settings.limits.journal_file_bytes;
            let overdue_bytes = ledger.head().position.saturating_sub(ledger.forgotten() + file_bytes);
            let delay = self.forget_delay.get_or_insert(Stagger::after_all(&settings.roster, settings.shard));
            if !delay.may_begin(now, overdue_bytes, file_bytes, INDEXING_TIME) {
                return;
            }
            self.last_forget_proposal = (position, now + settings.timeouts.election());
            let mut block = Vec::new();
            command::put_forget(&mut block, position);
            queue.push_upkeep(block);
        }
        self.forget_delay = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_confirms_no_event_that_was_computed_before_it() {
        let at = |position| Anchor { position, ..Anchor::default() };
        let mut tail = JournalTail::default();
        for n in 1..=2 {
            tail.applied(Slot(n), at(n - 1), at(n), &[0]);
        }
        tail.skip_to_snapshot(Slot(1), at(9));
        assert!(tail.hand_over(Slot(9)).iter().map(|chunk| chunk.end.position).eq([1, 9]));
    }

    #[test]
    fn a_gap_lasts_until_the_keeper_has_written_past_it() {
        let at = |position| Anchor { position, ..Anchor::default() };
        let mut tail = JournalTail::default();
        tail.applied(Slot(1), at(0), at(1), &[0]);
        assert!(tail.continues(0));
        tail.skip_to_snapshot(Slot(1), at(5));
        tail.applied(Slot(6), at(5), at(6), &[0]);
        tail.applied(Slot(7), at(8), at(9), &[0]);
        tail.hand_over(Slot(7));
        for written in 0..10 {
            tail.release(written);
            assert_eq!(tail.continues(written), written >= 8, "{written}");
        }
    }
}
