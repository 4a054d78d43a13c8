//! The work that named accounts add to a server's turn.
//!
//! Paxos, two-phase commit and numbered accounts need nothing outside the log. Named accounts need
//! more: a wall clock, the files of their journal, and a copy of these files when a shard splits.

use super::journal::{ExcerptRequest, IndexReport, JournalProgress, JournalWork, needs_confirmation};
use super::short_holds;
use crate::bank::command::named::work::EXPIRY_WORK;
use crate::bank::command::{self, Command, MAX_COPY_BYTES, SplitStep, ValueStats};
use crate::bank::named::Anchor;
use crate::bank::{BlockResult, SlotEffects};
use crate::base::config::{Limits, Roster};
use crate::base::types::{ClientId, NodeId, Slot, Time, Value};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::shard::leadership::LeaderStatus;
use crate::shard::proposing::admission::space_for_own_blocks;
use crate::shard::proposing::requests::{KeySearch, ProposalQueue, QueuedRequest, ResponseTarget};
use crate::shard::{NamedMessage, Output, Shard};

/// The reason for stepping down when a leader cannot look up old idempotency keys or statements.
pub(crate) const STEP_DOWN_FOR_INDEX: &str =
    "its journal is incomplete, and it transfers leadership to another server";

/// The end of the journal, the number of cuts (splits of the shard) and the level of the rules,
/// before a slot is applied.
pub(in crate::shard) struct BeforeSlot {
    head: Anchor,
    cuts: usize,
    level: u32,
}

impl Shard {
    pub(in crate::shard) fn before_slot(&self) -> BeforeSlot {
        let ledger = self.bank.ledger();
        BeforeSlot { head: ledger.head(), cuts: ledger.map().cuts().len(), level: self.bank.rules().level }
    }

    /// Called after the bank has applied a slot.
    pub(in crate::shard) fn after_slot(&mut self, before: BeforeSlot, effects: &SlotEffects) {
        let BeforeSlot { head, cuts, level } = before;
        let slot = self.bank.applied();
        // G4: the child receives the cut only after a majority has confirmed it.
        let has_cut = self.bank.ledger().map().cuts().len() > cuts;
        let end = self.bank.ledger().head();
        if has_cut || needs_confirmation(head, &self.bank, &self.settings.limits) {
            self.digest_comparison.report(slot, self.bank.digest());
        }
        self.services.journal.0.applied(slot, head, end, &effects.events);

        // J3: a higher level looks for more uses of a key.
        if self.bank.rules().level > level {
            let mut requests = std::mem::take(&mut self.requests);
            requests.restart_searches(|queued| self.key_search(&queued.blocks, &queued.size));
            self.requests = requests;
        }
    }

    /// Called after a snapshot has replaced the bank. The replaced state was confirmed up to the
    /// slot `confirmed`.
    pub(in crate::shard) fn after_install(&mut self, confirmed: Slot) {
        self.services.journal.0.skip_to_snapshot(confirmed, self.bank.ledger().head());
    }

    /// Returns the journal position up to which a majority has synced the bank's
    /// [events](crate::bank::Bank::events_end). A snapshot waits until the events that it covers
    /// are synced (J2).
    pub(in crate::shard) fn synced_events(&self) -> u64 {
        self.services.journal.0.progress().synced
    }

    /// Tells the journal from whom it may fetch, and whose syncs count (M1).
    pub(in crate::shard) fn update_journal_peers(&mut self) {
        self.services.journal.0.set_servers(&self.settings.peers, &self.settings.members);
    }

    /// Has the journal synced as soon as it is written up to `position` (M4).
    pub(in crate::shard) fn sync_journal_up_to(&mut self, position: u64) {
        self.services.journal.0.sync_up_to(position);
    }

    /// Whether this server has every file of the journal, and has synced them up to `position`.
    pub(in crate::shard) fn has_synced_whole_journal(&self, position: u64) -> bool {
        self.services.journal.0.has_synced_all(position, self.bank.ledger())
    }

    /// Serves or refuses a request that needs no leader. Returns `None` for any other request.
    pub(in crate::shard) fn serve_without_leader(
        &mut self,
        now: Time,
        from: ResponseTarget,
        request: &ShardRequest,
    ) -> Option<Result<(), ServerRefusal>> {
        let (&ShardRequest::Journal { request, event, position }, ResponseTarget::Client(client)) =
            (request, from)
        else {
            return None;
        };
        Some(self.serve_child(now, client, request, event, position))
    }

    /// Drops the queries of a client that has disconnected (Q10).
    pub(in crate::shard) fn forget_queries(&mut self, client: ClientId) {
        self.services.journal.0.forget(client);
    }

    /// Consumes an input from another cluster, or returns the input if it is meant for the
    /// recoverer.
    pub(in crate::shard) fn take_remote(&mut self, now: Time, input: LinkEvent) -> Option<LinkEvent> {
        self.services.copier.0.receive(now, input, &self.settings)
    }

    /// Returns the maximum number of bytes that `input`, from another cluster, can make a server
    /// write.
    pub(in crate::shard) fn remote_space_demand(input: &LinkEvent, limits: &Limits) -> u64 {
        let LinkEvent::Response { response: ShardResponse::Journal { bytes, .. }, .. } = input else {
            return 0;
        };
        space_for_own_blocks(bytes.len(), bytes.len().div_ceil(super::copying::chunk_bytes(limits)))
    }

    /// Returns the search of the journal that a request has to wait for, if any: for old
    /// idempotency keys (J3), or for the original of a retry (L16).
    pub(in crate::shard) fn key_search(&self, blocks: &Value, size: &ValueStats) -> Option<KeySearch> {
        let has_original = |block: Command<'_>| {
            let Command::Ledger(block) = block else { return false };
            let mut compared = block.entries().filter(|entry| entry.needs_comparison(self.bank.rules()));
            compared.any(|entry| self.bank.ledger().recent_original(&entry).is_some())
        };
        let has_index = self.services.journal.0.progress().indexed > 0;
        (size.entries > 0 && (has_index || command::blocks(&blocks.0).flatten().any(has_original)))
            .then(KeySearch::default)
    }

    /// The wall time for the slots of this turn, if this server leads and knows it (L4).
    pub(in crate::shard) fn wall_time(&self) -> Option<u64> {
        self.services.wall_clocks.agreed()
    }

    /// The work of ending the overdue reservations that the next slot may end (Q6).
    pub(in crate::shard) fn expiry_work(&self) -> usize {
        self.wall_time().map_or(0, |wall| self.bank.ledger().count_overdue(wall) * EXPIRY_WORK)
    }

    /// Whether this server takes no new slots until its journal has caught up (J2).
    pub(in crate::shard) fn awaits_journal(&self) -> bool {
        self.services.journal.0.is_catching_up(&self.settings.limits)
    }

    /// Called when a leader takes a request from its queue for the next slot.
    pub(in crate::shard) fn before_batching(&self, queued: &mut QueuedRequest) {
        let shortest = self.shortest_hold();
        if !shortest.is_zero() {
            short_holds::mark(queued, shortest);
        }
    }

    /// Called before a leader answers the requests in `value` with `results`, one for each block.
    pub(in crate::shard) fn before_answering(value: &Value, results: &mut [BlockResult]) {
        short_holds::explain(value, results);
    }

    /// Returns the reason why another server would be a better leader, if there is one.
    pub(in crate::shard) fn reason_to_step_down(&self, now: Time) -> Option<&'static str> {
        let is_behind = self.services.journal.0.should_step_down(
            now,
            &self.replica,
            self.bank.ledger(),
            &self.settings.timeouts,
        );
        is_behind.then_some(STEP_DOWN_FOR_INDEX)
    }

    /// Whether `peer` is a suitable successor to this leader.
    pub(in crate::shard) fn prefers_successor(&self, now: Time, peer: NodeId) -> bool {
        self.services.journal.0.has_reported_index(now, peer, self.bank.ledger(), &self.settings.timeouts)
    }

    /// Called on every server at the end of a turn, before a leader closes its batch. Sends reports
    /// to the peers, and queues a leader's own blocks.
    pub(in crate::shard) fn before_proposing(&mut self, now: Time, role: LeaderStatus, out: &mut Output) {
        self.report_to_peers(now, out);
        self.services.wall_clocks.end_turn(now, role, &self.bank, &self.settings, &mut self.requests);
        self.services.journal.0.forget_indexed_keys(
            now,
            role,
            self.bank.ledger(),
            &self.settings,
            &mut self.requests,
        );
        let ledger = self.bank.ledger();
        let copy = ledger.copy_status().filter(|_| role.is_established && !role.is_stepping_down);
        let keeps_up =
            copy.is_some() && self.services.journal.0.index_keeps_up(ledger, &self.settings.limits);
        self.services.copier.0.end_turn(now, copy, keeps_up, &self.settings, &mut self.requests, out);
    }

    /// Records the progress of the journal's keeper, which writes the files. Returns the pending
    /// work for the keeper and for the journal's reader.
    pub(crate) fn take_journal_work(&mut self, progress: JournalProgress) -> JournalWork {
        self.services.journal.0.take_work(progress, self.confirmed_slot(), &self.snapshot_schedule)
    }

    pub(in crate::shard) fn on_named_message(&mut self, now: Time, from: NodeId, message: NamedMessage) {
        match message {
            NamedMessage::WallTime(wall) => {
                self.services.wall_clocks.record_peer_reading(now, from, wall, &self.settings)
            }
            NamedMessage::Indexed { position, has_cold_files } => {
                self.services
                    .journal
                    .0
                    .reported(from, IndexReport { at: now, indexed: position, has_cold_files });
            }
            NamedMessage::Journal(bytes) => self.services.journal.0.forward(from, bytes),
        }
    }

    /// Sends this server's wall time and the progress of its index to the peers, if a report is
    /// due.
    fn report_to_peers(&mut self, now: Time, out: &mut Output) {
        let Some(clock) = self.services.wall_clocks.take_report(now, &self.settings) else {
            return;
        };
        for report in [clock].into_iter().chain(self.services.journal.0.index_report(&self.bank)) {
            out.peers.extend(self.settings.peers.iter().map(|peer| (*peer, report.clone().into())));
        }
    }

    /// Requests an early confirmation of the digest while the journal is incomplete (J2). The
    /// missing events may be waiting for a confirmation, here or at a peer, and an idle bank never
    /// reaches the next agreed slot.
    pub(in crate::shard) fn confirm_for_journal(&mut self, now: Time) {
        let applied = self.bank.applied();
        if self.confirmed_slot() < applied && !self.has_complete_journal() && self.may_report_digest() {
            self.digest_comparison.report_early(now, applied, self.bank.digest());
        }
    }

    /// Passes a child's request for confirmed bytes of the journal to the reader (G1). Only a
    /// leader can speed up the confirmation, so a follower that has no such bytes refuses, and the
    /// child tries another server.
    fn serve_child(
        &mut self,
        now: Time,
        client: ClientId,
        request: u64,
        event: u64,
        position: u64,
    ) -> Result<(), ServerRefusal> {
        let end = self.services.journal.0.confirmed_end(self.bank.ledger());
        if self.rollback.is_suspended() || (end <= position && self.leading.is_none()) {
            return Err(ServerRefusal::NotLeader(None));
        }
        let is_near = end.saturating_sub(position) <= MAX_COPY_BYTES as u64;
        if is_near && end < self.bank.ledger().head().position && self.leading.is_some() {
            self.digest_comparison.report_early(now, self.bank.applied(), self.bank.digest());
        }
        let tail = self.services.journal.0.unwritten_events().cloned().collect();
        let bookmark = self.services.journal.0.bookmark.clone();
        let excerpt = ExcerptRequest { client, request, event, position, end, tail, bookmark };
        self.services.journal.0.read_excerpt(excerpt);
        Ok(())
    }
}

/// Queues a step of a split, unless it counts a cluster that `roster` lacks. Operators resend the
/// step until it has taken effect.
pub(crate) fn propose_split(step: SplitStep, roster: &Roster, queue: &mut ProposalQueue) {
    let is_unknown = matches!(step, SplitStep::Count(clusters) if clusters > roster.clusters());
    if !is_unknown {
        let mut bytes = Vec::new();
        command::put_split(&mut bytes, step);
        queue.push_upkeep(bytes);
    }
}
