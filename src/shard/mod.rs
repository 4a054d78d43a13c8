//! The pure core of one server: its Paxos replica, the bank that applies the log, the waiting
//! client requests, and the recovery of transactions in doubt (T4).
//!
//! All input enters through [`Shard::step_all`] and [`Shard::step`], and all output leaves as
//! [`Output`]. [`crate::shard::drive`] defines the order in which a driver acts on the output. A
//! *turn* is one iteration of the driver's event loop, and ends with [`Input::TurnEnd`]. A step
//! cannot fail: stale or invalid input produces at most an event, and a broken invariant panics.
//!
//! [`Shard`] is composed of parts that keep their state private and receive their dependencies as
//! arguments. `Shard` only connects the parts: this file does so for a turn and for each request,
//! and `proposing`, `applying`, `leadership` and `recovery` do the rest. `named` has the work that
//! named accounts add.
//!
//! A *witness* is a server that remembers the progress of other servers, so that it can detect a
//! disk that was restored from an old copy (W4).
//!
//! Deliberately absent: sockets, files, clocks, threads and random numbers.

mod applying;
mod digests;
mod disk_reads;
pub mod drive;
pub(crate) mod founding;
pub mod history;
mod io;
mod jitter;
mod leadership;
pub(crate) mod named;
pub(crate) mod numbered;
mod proposing;
mod reads;
mod recovery;
pub(crate) mod snapshots;
#[cfg(test)]
mod tests;
pub mod witness;

use std::collections::BTreeSet;

use crate::bank::{Bank, SlotEffects};
use crate::base::config::{ClusterTimeouts, Limits, Lineups, Roster, Stagger, Timeouts, Topology, limits};
use crate::base::types::{
    AccountId, Ballot, Incidental, NodeId, Reason, ShardId, Slot, SnapshotInfo, Time, Value,
};
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::coordinator::{self, LinkEvent, Recoverer, RecoveryInput};
use crate::paxos::disk_space::record_bytes;
use crate::paxos::{self, Message, Replica, Standing};
use crate::shard::digests::DigestComparison;
use crate::shard::disk_reads::DiskReads;
use crate::shard::io::CoreSettings;
use crate::shard::jitter::Jitter;
use crate::shard::leadership::LeadershipHandover;
use crate::shard::leadership::lag::Lag;
use crate::shard::leadership::learners::Readmissions;
use crate::shard::leadership::lineup_change::LineupChange;
use crate::shard::leadership::peer_timeouts::SharedTimeouts;
use crate::shard::leadership::rule_upgrade::RuleChanges;
use crate::shard::leadership::slow_leader::SlowLeaderDetector;
use crate::shard::leadership::stalls::Stalls;
use crate::shard::named::turn::propose_split;
use crate::shard::numbered::growth::propose_growth;
use crate::shard::numbered::key_clock::KeyClock;
use crate::shard::numbered::key_limit::keys_in_use;
use crate::shard::proposing::admission::refuse_for_space;
use crate::shard::proposing::requests::{ProposalQueue, ResponseTarget};
use crate::shard::proposing::users::propose_users;
use crate::shard::reads::WaitingReads;
use crate::shard::reads::drain::{DrainConditions, ReadAccounts};
use crate::shard::recovery::session_expiry::SessionExpiry;
use crate::shard::recovery::timers::RecoveryTimers;
use crate::shard::snapshots::transfer::SnapshotTransfer;
use crate::shard::witness::rollback_detection::RollbackDetector;
use crate::shard::witness::{RollbackCondition, Witness, WitnessStart};
use named::NamedServices;

pub(crate) use crate::shard::history::commit_list::{CommitBatch, CommitList};
pub(crate) use crate::shard::named::books::JournalReadTask;
pub(crate) use crate::shard::named::journal::SearchedState;
pub use crate::shard::named::journal::{EventChunk, JournalProgress, Notice};
pub(crate) use crate::shard::named::journal::{ExcerptRequest, JournalTail};
pub use crate::shard::numbered::growth::UnlistedCluster;
pub(crate) use crate::shard::proposing::requests::KeySearch;
pub(crate) use crate::shard::snapshots::schedule::SnapshotSchedule;
pub(crate) use crate::shard::snapshots::transfer::ReadPiece;
pub(crate) use crate::shard::witness::rollback_detection::DetectedRollback;
pub use digests::{Digests, Divergence};
pub use io::{Event, Input, NamedMessage, Output, PeerMessage};
pub use leadership::lineup_change::WholeCopy;
pub(crate) use leadership::stalls::DiskSpeed;
pub(crate) use named::journal::ListedEvents;
pub(crate) use named::turn::STEP_DOWN_FOR_INDEX;

/// The core of one server. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Shard {
    settings: CoreSettings,
    jitter: Jitter,

    replica: Replica,
    bank: Bank,
    /// Buffers for the effects of one slot, which are reused to save allocations.
    scratch: Incidental<SlotEffects>,
    /// [`Event::Applied`] leaves out the slots up to this one, which an earlier run has counted.
    pub(crate) counted: Slot,
    digest_comparison: DigestComparison,
    commit_list: CommitList,
    services: NamedServices,
    snapshot_schedule: SnapshotSchedule,
    snapshots: SnapshotTransfer,
    disk_reads: DiskReads,
    recoverer: Recoverer,
    rule_changes: RuleChanges,
    lineup_change: LineupChange,
    rollback: RollbackDetector,
    /// They only stretch timeouts, which has no effect where no time passes, as in the model
    /// checker.
    stalls: Incidental<Stalls>,
    /// Whether this server is about to stop.
    leaving: bool,
    handover: Option<LeadershipHandover>,
    /// The preferred leaders among the peers that offer to lead (Q9).
    volunteers: Vec<NodeId>,

    /// The ballot in which this server leads, if it does. The fields below hold the state of that
    /// leadership, which ends with the ballot.
    leading: Option<Ballot>,
    requests: ProposalQueue,
    reads: WaitingReads,
    recovery_timers: RecoveryTimers,
    key_clock: KeyClock,
    session_expiry: SessionExpiry,
    readmissions: Readmissions,
    lag: Incidental<Lag>,
    slow_leader: SlowLeaderDetector,
}

/// The parts of a server, other than the bank, that a restart computes by replaying the log.
pub(crate) struct ReplayedParts {
    pub snapshot_schedule: SnapshotSchedule,
    pub commit_list: CommitList,
    pub tail: JournalTail,
}

impl Shard {
    /// Creates a server from the state on its disk: a replica, and a bank that has applied all
    /// decided slots.
    pub fn new(
        me: NodeId,
        topology: Topology,
        timeouts: Timeouts,
        now: Time,
        replica: Replica,
        bank: Bank,
    ) -> Shard {
        let roster = topology.roster().with_clusters(bank.shard().0);
        Shard::in_roster(me, topology, roster, timeouts, now, replica, bank)
    }

    /// Like [`Shard::new`], for a server that may be none of the founders.
    fn in_roster(
        me: NodeId,
        topology: Topology,
        roster: Roster,
        timeouts: Timeouts,
        now: Time,
        replica: Replica,
        bank: Bank,
    ) -> Shard {
        assert_eq!(bank.applied(), replica.decided(), "P4: a restart applies everything decided");
        let shard = bank.shard();
        let recoverer = Recoverer::new(topology, timeouts, now);
        Shard {
            settings: CoreSettings {
                me,
                shard,
                topology,
                roster: roster.clone(),
                peers: Vec::new(),
                members: BTreeSet::new(),
                limits: Limits::default(),
                configured_timeouts: timeouts,
                cluster_timeouts: ClusterTimeouts::new(timeouts),
                timeouts,
                shared_timeouts: SharedTimeouts::new(&timeouts, &[]),
            },
            jitter: Jitter::new(u64::from(me.0)),
            replica,
            scratch: Incidental::default(),
            counted: Slot::ZERO,
            digest_comparison: DigestComparison::new(me, vec![me], &timeouts, limits::DIGEST_SLOTS),
            commit_list: CommitList::new(bank.applied(), limits::DIGEST_SLOTS),
            snapshot_schedule: SnapshotSchedule::new(&Limits::default(), &bank, Stagger::default()),
            services: NamedServices::default(),
            snapshots: SnapshotTransfer::default(),
            disk_reads: DiskReads::default(),
            bank,
            recoverer,
            rule_changes: RuleChanges::default(),
            lineup_change: LineupChange::default(),
            rollback: RollbackDetector::default(),
            stalls: Incidental::default(),
            leaving: false,
            handover: None,
            volunteers: Vec::new(),
            leading: None,
            requests: ProposalQueue::default(),
            reads: WaitingReads::default(),
            recovery_timers: RecoveryTimers::default(),
            key_clock: KeyClock::default(),
            session_expiry: SessionExpiry::default(),
            readmissions: Readmissions::default(),
            lag: Incidental::default(),
            slow_leader: SlowLeaderDetector::default(),
        }
        .with_roster(roster, now)
    }

    /// Sets the list of all clusters that this server has addresses for. Must be called before the
    /// server becomes a witness.
    pub fn with_roster(self, mut roster: Roster, now: Time) -> Shard {
        if let Some(lineup) = self.bank.lineup() {
            roster.learn(&Lineups::of(self.settings.shard, lineup.clone()));
        }
        let mut recoverer = self.recoverer.with_roster(roster.clone(), now);
        recoverer.step(
            now,
            LinkEvent::Connected(self.settings.me).into(),
            &mut coordinator::Output::default(),
        );

        let mut shard = Shard { settings: CoreSettings { roster, ..self.settings }, recoverer, ..self };
        shard.update_peers(now);
        shard
    }

    /// Sets the newest snapshot on disk, and the state that was computed from the log after that
    /// snapshot.
    pub(crate) fn with_log(mut self, saved: Option<SnapshotInfo>, replayed: ReplayedParts) -> Shard {
        let ReplayedParts { snapshot_schedule, commit_list, tail } = replayed;
        self.services = NamedServices::new(tail);
        self.services.journal.0.set_servers(&self.settings.peers, &self.settings.members);
        Shard { snapshots: SnapshotTransfer::new(saved), snapshot_schedule, commit_list, ..self }
    }

    /// Replaces the default limits. The bank keeps its own limits.
    pub fn with_limits(self, limits: Limits) -> Shard {
        let replica = self.replica.with_limits(limits);
        let recoverer = self.recoverer.with_limits(limits);
        let digest_comparison = self.digest_comparison.with_slot_interval(limits.digest_slots);
        Shard {
            settings: CoreSettings { limits, ..self.settings },
            replica,
            recoverer,
            digest_comparison,
            ..self
        }
    }

    /// Sets the founding level: the highest level of rules that is supported by the release that
    /// formatted the directories of all servers.
    pub fn with_founding_level(mut self, level: u32) -> Shard {
        self.rule_changes.set_founding_level(level);
        self
    }

    /// Makes this server a witness. The server takes no part in its cluster until its own witnesses
    /// have answered.
    pub(crate) fn with_witness(self, start: WitnessStart) -> Shard {
        let CoreSettings { me, topology, ref roster, timeouts, .. } = self.settings;
        let witness = Witness::new(me, topology, roster, &timeouts, start);
        Shard { rollback: RollbackDetector::new(witness), ..self }
    }

    /// Returns, in order, the waiting requests whose idempotency keys have yet to be looked up in
    /// the journal's index (J3).
    pub(crate) fn key_searches(
        &mut self,
    ) -> (impl Iterator<Item = (&Value, &mut KeySearch)>, SearchedState<'_>) {
        let state =
            SearchedState { shard: self.settings.shard, bank: &self.bank, journal: &self.services.journal.0 };
        (self.requests.key_searches(), state)
    }

    pub(crate) fn witness_mut(&mut self) -> Option<&mut Witness> {
        self.rollback.witness_mut()
    }

    /// The last slot at which a majority is known to have had this server's digest (P4).
    fn confirmed_slot(&self) -> Slot {
        self.digest_comparison.confirmed().map_or(Slot::ZERO, |(slot, _)| slot)
    }

    /// Records the digest of the state after an agreed `slot`, which was applied before this server
    /// started. Must be called before the first step.
    pub(crate) fn remember_digest(&mut self, slot: Slot, digest: u64) {
        self.digest_comparison.report(slot, digest);
    }

    /// Returns the time at which the next [`Input::Timer`] is due. The driver calls this before
    /// each sleep. Timers are not outputs, so none has to be cancelled, and none is ever stale.
    pub fn next_deadline(&self) -> Time {
        let deadlines = [
            self.recovery_timers.next_deadline(),
            self.reads.next_deadline(),
            self.recoverer.next_deadline(),
            self.digest_comparison.next_deadline(),
            self.session_expiry.next_deadline(&self.replica),
            self.key_clock.next_deadline(&self.bank, &self.settings),
            self.services.wall_clocks.next_report(&self.settings),
            self.slow_leader.next_deadline(),
            self.handover.map(|handover| handover.until),
            self.services.copier.0.next_deadline(),
            self.rollback.next_deadline(),
        ];
        let replica =
            if self.rollback.is_suspended() { Time(u64::MAX) } else { self.replica.next_deadline() };
        deadlines.into_iter().flatten().fold(replica, Time::min)
    }

    /// Handles the inputs that have arrived for one turn, in their order.
    pub(crate) fn step_all(&mut self, now: Time, inputs: Vec<Input>, out: &mut Output) {
        if let Some(accounts) = self.reads.accounts_to_drain(&inputs, &self.bank) {
            self.drain(now, &accounts, out);
        }
        for input in inputs {
            self.step(now, input, out);
        }
    }

    /// Handles one input. If the bank has a cluster that this server has no address for, drops the
    /// input and sets [`Output::unlisted`] instead.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        let joined_clusters = self.bank.joined_clusters();
        if joined_clusters > self.settings.roster.clusters() {
            out.unlisted = Some(UnlistedCluster(joined_clusters));
            return;
        }
        let is_turn_end = matches!(input, Input::TurnEnd);
        self.dispatch(now, input, out);
        if !out.paxos.gone.is_empty() {
            self.snapshots.offer(out);
        }
        self.handle_leadership_change(now, out);
        self.apply_decided(now, out);
        self.follow_own_lineup(now, out);
        if is_turn_end {
            self.confirm_for_journal(now);
            self.digest_comparison.turn_end(now, out);
            self.rollback.testify(now, &self.replica, self.bank.ledger().map(), out);
            self.begin_snapshot(now, out);
            self.snapshots.free_replaced();
            // Thousands of reads may be waiting, so they are checked only once per turn.
            self.answer_reads(now, out);
            if out.stop.is_some() || out.newer_rules.is_some() {
                out.replies.clear();
                out.remote.clear();
            }
        }
    }

    fn dispatch(&mut self, now: Time, input: Input, out: &mut Output) {
        match input {
            Input::Peer { from, message } => self.peer_message(now, from, message, out),
            Input::Request { client, request } => {
                let response = self.request(now, ResponseTarget::Client(client), request, out);
                out.replies.extend(response.map(|response| (client, response)));
            }
            Input::ClientGone(client) => {
                self.reads.forget(client);
                self.requests.forget(client);
                self.forget_queries(client);
            }
            Input::LogRead { purpose, first, entries } => {
                self.replica.log_read(now, purpose, first, entries, &mut out.paxos);
            }
            Input::LogUnreadable { purpose, slot } => {
                self.replica.log_unreadable(now, purpose, slot, &mut out.paxos);
            }
            Input::Remote(input) => self.remote_input(now, input, out),
            Input::Supports { server, level } => {
                self.rule_changes.reported(server, level);
                self.compare_digests();
            }
            Input::Timeouts(others) => self.adapt_to_peer_timeouts(now, &others),
            Input::Testimony(testimony) => self.on_testimony(now, &testimony, out),
            Input::WallTime(wall) => self.services.wall_clocks.record_own_reading(now, wall, &self.settings),
            Input::Timer { random } => {
                self.jitter = Jitter::new(random);
                self.check_own_speed(now, out);
                if self.replica.next_deadline() <= now && !self.rollback.is_suspended() {
                    self.replica.timer(now, random, &mut out.paxos);
                }
            }
            Input::FreeSpace(bytes) => {
                self.commit_list.note_space_reserved();
                let free = self.services.journal.0.limit_free_space(now, bytes, &self.settings);
                self.replica.set_paused(self.awaits_journal());
                self.replica.set_free_space(now, free, &mut out.paxos);
            }
            Input::Snapshot(info) => self.on_snapshot(now, info, out),
            Input::Users(records) => {
                if self.leads_up_to_date() {
                    propose_users(&records, &self.bank, &mut self.requests);
                }
            }
            Input::SnapshotLost => self.snapshots.on_lost(now),
            Input::PieceRead { read, bytes } => self.snapshots.send_piece(read, bytes, out),
            Input::Leave => {
                self.leaving = true;
                if let Some(witness) = self.witness_mut() {
                    witness.testify_now(now);
                }
                self.key_clock.request_tick_now(now, &self.bank, &self.settings.limits);
            }
            Input::HandOver(to) => self.begin_handover(now, to),
            Input::Campaign
                if self.rollback.is_suspended() || !self.replica.is_voter() || !self.replica.may_lead() =>
            {
                let what = "the campaign, because it may not vote yet";
                out.paxos.events.push(paxos::Event::Ignored { from: self.id(), what });
            }
            Input::Campaign => self.replica.campaign(now, &mut out.paxos),
            Input::Found => self.begin_founding(now, out),
            Input::Grow { .. } | Input::Split(_) if !self.is_established_leader() => {}
            Input::Grow { total } => propose_growth(total, &self.bank, &mut self.requests),
            Input::Split(step) => propose_split(step, &self.settings.roster, &mut self.requests),
            Input::Amend { version, amendment } => self.amend_lineup(now, version, &amendment),
            Input::Lineups(lineups) => self.learn_lineups(now, &lineups, out),
            Input::Stopped(peer) => self.note_stopped(now, peer),
            Input::Resume => {
                self.digest_comparison.resume();
                self.replica.restart_as_follower(now, &mut out.paxos);
            }
            Input::Absent(peers) => self.replica.note_absent(now, &peers, &mut out.paxos),
            Input::Direct(direction) => self.direct(now, direction, out),
            Input::TurnEnd => self.end_turn(now, out),
        }
    }

    fn peer_message(&mut self, now: Time, from: NodeId, message: PeerMessage, out: &mut Output) {
        match message {
            PeerMessage::Named(message) => return self.on_named_message(now, from, message),
            PeerMessage::WholeCopy(report) => return self.lineup_change.record(now, from, report),
            PeerMessage::Paxos(Message::Heartbeat(_)) => self.report_whole_copy(from, out),
            PeerMessage::Paxos(Message::Prepare(_)) => self.services.wall_clocks.report_at_once(),
            _ => {}
        }
        match self.rollback.pass_or_defer(from, message) {
            Some(PeerMessage::Paxos(message)) => self.on_paxos_message(now, from, message, out),
            Some(PeerMessage::Digests(digests)) => {
                self.digest_comparison.on_report(from, &digests, out);
                if self.digest_comparison.owes_report(digests.slot, self.bank.applied()) {
                    self.compare_digests();
                }
                self.replica.note_alive(now, from);
            }
            _ => {}
        }
    }

    fn on_paxos_message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Output) {
        if let Some(decided) = message.decided() {
            self.lag.0.record(now, self.replica.decided(), decided, &self.settings);
        }
        if let Message::Learner(learner) = &message {
            self.readmissions.on_learner(
                now,
                from,
                learner,
                &self.replica,
                &self.settings,
                &mut self.requests,
            );
        }
        let for_replica =
            self.snapshots.on_message(now, from, message, &mut self.replica, &self.settings, out);
        if let Some(message) = for_replica {
            self.replica.message(now, from, message, &mut out.paxos);
        }
    }

    /// Does the work that is needed once per turn, after all inputs. A leader proposes the waiting
    /// requests here.
    fn end_turn(&mut self, now: Time, out: &mut Output) {
        self.follow_witness(now, out);
        self.recover_in_doubt(now, out);
        self.expire_idle_sessions(now, out);
        self.recovery_step(now, RecoveryInput::TurnEnd, out);
        let role = self.leader_status(now);
        self.key_clock.propose_tick(now, role, &self.bank, &self.settings, &mut self.requests);
        self.before_proposing(now, role, out);
        self.advance_lineup(now);
        let reserve = self.settings.limits.reserve_bytes;
        for (requester, response) in refuse_for_space(now, &mut self.requests, &self.replica, reserve, out) {
            self.reply(now, requester, response, out);
        }
        self.rule_changes.propose(now, &self.bank, &self.replica, &self.settings, &mut self.requests, out);
        self.refuse_if_rolled_back(now, out);
        self.refuse_own_requests_if_stranded(now, out);
        self.propose_queue(now, out);
        self.transfer_leadership(now, out);
        self.reads.begin_round(&mut self.replica, out);
        self.replica.turn_end(now, &mut out.paxos);
        self.slow_leader.set_deadline(
            now,
            self.requests.has_open_slots(),
            &self.settings.configured_timeouts,
        );
        if self.is_installing() {
            // Postpone any campaign until the snapshot is written.
            self.replica.restart_campaign_timeout(now);
        }
        if !out.paxos.records.is_empty() || self.snapshot_schedule.has_waiting() {
            let confirmed = self.confirmed_slot();
            let space = self.replica.space_for_history(&out.paxos);
            self.commit_list.write(confirmed, space, &mut out.paxos.records);
        }
    }

    /// Adapts to the timeouts of the servers that are currently connected.
    fn adapt_to_peer_timeouts(&mut self, now: Time, others: &[Timeouts]) {
        let shared_timeouts = SharedTimeouts::new(&self.settings.configured_timeouts, others);
        let before = std::mem::replace(&mut self.settings.shared_timeouts, shared_timeouts);
        if shared_timeouts == before {
            return;
        }
        self.replica.set_heartbeat_interval(now, shared_timeouts.heartbeat);
        self.digest_comparison.set_resend_interval(shared_timeouts.heartbeat);
        if let Some(witness) = self.witness_mut() {
            witness.set_heartbeat_interval(now, shared_timeouts.heartbeat);
        }
        self.services.wall_clocks.report_at_once();
        if let Some(session_idle) = shared_timeouts.session_idle
            && shared_timeouts.session_idle < before.session_idle
        {
            // Clients sent their last keep-alives at the interval that suited the longer timeout.
            self.session_expiry.mark_all_as_used(now, session_idle);
        }
    }

    fn on_testimony(&mut self, now: Time, testimony: &witness::Testimony, out: &mut Output) {
        let joined_clusters = self.bank.joined_clusters();
        if let Some(witness) = self.witness_mut() {
            witness.set_joined_clusters(joined_clusters);
        }
        self.stalls.0.record_report(now, testimony.from, testimony.stall, &self.settings.configured_timeouts);
        self.adapt_to_stall(now, testimony.stall);
        self.rollback.on_testimony(now, testimony, &mut self.replica, out);
        self.suspend_if_required(now, out);
    }

    /// Suspends or resumes this server's part in its cluster, depending on the answers of its
    /// witnesses (W4).
    fn follow_witness(&mut self, now: Time, out: &mut Output) {
        if self.is_known_to_exist() {
            self.replica.forbid_founding();
        }
        let Some(deferred) = self.rollback.enter_cluster() else { return self.suspend_if_required(now, out) };
        self.compare_digests();
        for (from, message) in deferred {
            self.step(now, Input::Peer { from, message }, out);
        }
    }

    /// Asks the peers to compare their digests with the digest of this server's current state (P4).
    fn compare_digests(&mut self) {
        if self.may_report_digest() {
            self.digest_comparison.report(self.bank.applied(), self.bank.digest());
        }
    }

    /// Whether this server has witnesses, and they accept its disk (W4).
    fn may_report_digest(&self) -> bool {
        self.witness().is_some() && !self.rollback.is_suspended()
    }
}

impl Shard {
    /// Handles a request. Returns the response if it is known at once, and `None` if the request
    /// was accepted and is answered later.
    fn request(
        &mut self,
        now: Time,
        from: ResponseTarget,
        request: ShardRequest,
        out: &mut Output,
    ) -> Option<ShardResponse> {
        let number = request.number();
        let refuse = |why| Some(ShardResponse::Refused { request: number, why });
        // P4: a server reveals nothing about its state while other servers report different
        // digests. A probe only asks which server leads.
        if self.digest_comparison.is_silent() && !matches!(request, ShardRequest::Probe { .. }) {
            return refuse(ServerRefusal::Busy);
        }
        if let ShardRequest::LocalRead { account, .. } = request {
            let balance = self.bank.balance(account).ok_or(Reason::UnknownAccount);
            return Some(ShardResponse::Balance { request: number, balance, reserved: None });
        }
        if let Some(served) = self.serve_without_leader(now, from, &request) {
            return served.err().and_then(refuse);
        }
        let campaign = !matches!(request, ShardRequest::Probe { campaign: false, .. });
        if let Some(why) = self.refusal(now, campaign, out) {
            return refuse(why);
        }
        let query = match request {
            // G12: this shard may have replaced one whose disks were lost. If it voted NO or closed
            // a session, it could contradict the original disks.
            ShardRequest::Submit { .. } if self.bank.may_be_empty_replacement() => {
                return refuse(ServerRefusal::Busy);
            }
            ShardRequest::Submit { blocks, .. } => {
                let why = self.enqueue(now, from, number, blocks).err()?;
                if let (ServerRefusal::Malformed(what), ResponseTarget::Client(client)) = (&why, from) {
                    out.events.push(Event::Malformed { client, what: what.clone() });
                }
                return refuse(why);
            }
            read => match self.query_for(now, read) {
                Ok(query) => query,
                Err(why) => return refuse(why),
            },
        };
        let freshness = self.freshness_for(&query);
        self.reads
            .accept(now, from, number, query, freshness, self.bank.account_map(), &self.settings)
            .err()
            .and_then(refuse)
    }

    /// Returns the reason to refuse a request that needs a leader: this server does not lead, is
    /// about to step down, or may have a disk from the past (W4). If `campaign` is set and no
    /// leader is known, the server may start a campaign first.
    fn refusal(&mut self, now: Time, campaign: bool, out: &mut Output) -> Option<ServerRefusal> {
        if let Some(why) = self.rollback.refusal(now, &self.replica) {
            return Some(why);
        }
        let mut standing = self.replica.standing(now);
        if self.step_down_reason(now).is_some() {
            let leader = if let Standing::Following(leader) = standing { Some(leader) } else { None };
            return Some(ServerRefusal::NotLeader(leader));
        }
        if campaign && matches!(standing, Standing::Searching) {
            self.replica.campaign_if_leaderless(now, &mut out.paxos);
            standing = self.replica.standing(now);
        }
        match standing {
            Standing::Leading => None,
            Standing::Following(leader) => Some(ServerRefusal::NotLeader(Some(leader))),
            Standing::Searching => Some(ServerRefusal::NotLeader(None)),
            Standing::NoQuorum => Some(ServerRefusal::NoQuorum),
        }
    }

    fn reply(&mut self, now: Time, to: ResponseTarget, response: ShardResponse, out: &mut Output) {
        match to {
            ResponseTarget::Client(client) => out.replies.push((client, response)),
            ResponseTarget::Recoverer => {
                let input = LinkEvent::Response { from: self.settings.me, response }.into();
                self.recovery_step(now, input, out);
            }
            ResponseTarget::Clock => self.key_clock.on_tick_response(now, &response),
            ResponseTarget::Upkeep | ResponseTarget::Rules | ResponseTarget::Nobody => {}
        }
    }

    /// Continues, ends or begins the drain of `accounts` (T6).
    fn drain(&mut self, now: Time, accounts: &ReadAccounts, out: &mut Output) {
        let conditions = DrainConditions {
            is_established: self.is_established_leader(),
            is_stepping_down: self.step_down_reason(now).is_some(),
            longest_in_doubt: self.recovery_timers.longest_recent(),
            shared_timeouts: self.settings.shared_timeouts,
        };
        let withheld =
            self.reads.advance_drain(now, accounts, &self.bank, &conditions, &mut self.jitter, out);
        self.send_withheld_votes(now, withheld, out);
    }

    /// Sends the votes that a drain has withheld.
    fn send_withheld_votes(
        &mut self,
        now: Time,
        withheld: Vec<(ResponseTarget, ShardResponse)>,
        out: &mut Output,
    ) {
        for (requester, response) in withheld {
            // P4: other servers may have reported different digests since the results were
            // computed.
            let response = match self.digest_comparison.is_silent() {
                true => ShardResponse::Unsure { request: response.number() },
                false => response,
            };
            self.reply(now, requester, response, out);
        }
    }
}

impl Shard {
    pub fn id(&self) -> NodeId {
        self.settings.me
    }

    pub fn shard(&self) -> ShardId {
        self.settings.shard
    }

    pub fn topology(&self) -> &Topology {
        &self.settings.topology
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.settings.timeouts
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.settings.limits
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn bank(&self) -> &Bank {
        &self.bank
    }

    /// The last agreed slot at which a majority had the same digest as this server, and that digest
    /// (P4). An *agreed slot* is one at which the servers compare digests.
    pub fn confirmed_digest(&self) -> Option<(Slot, u64)> {
        self.digest_comparison.confirmed()
    }

    /// The parts of the list of committed transactions that are not written to the log yet.
    pub(crate) fn unwritten_commits(&self) -> impl Iterator<Item = CommitBatch> + '_ {
        self.commit_list.unwritten(self.bank.applied())
    }

    /// Whether this server withholds its state from clients, because other servers report different
    /// digests (P4).
    pub(crate) fn is_silent(&self) -> bool {
        self.digest_comparison.is_silent()
    }

    /// The number of idempotency keys that count towards [`Shard::key_limit`], including the keys
    /// of reservations.
    pub(crate) fn keys_in_use(&self) -> usize {
        keys_in_use(&self.bank)
    }

    /// The maximum number of idempotency keys that the shard may remember while this server leads.
    pub(crate) fn key_limit(&self) -> usize {
        self.settings.limits.keys
    }

    /// Whether this server leads, and its state includes everything that its shard has decided.
    pub(crate) fn leads_up_to_date(&self) -> bool {
        self.is_established_leader()
            && !self.rollback.leads_with_stale_log(&self.replica)
            && !self.is_silent()
    }

    /// Returns the maximum number of bytes that this server can write in a turn, not counting the
    /// turn's inputs. The reserve covers promises, records of the decided slot and the server's own
    /// recoveries, which are small.
    pub(crate) fn space_demand(&self) -> u64 {
        let queued: u64 = self.requests.blocks().map(record_bytes).sum();
        let sessions = self.recoverer.expiry_bytes() + self.session_expiry.space_demand();
        let own = sessions + self.commit_list.space_demand() + self.replica.space_demand();
        self.settings.limits.reserve_bytes + queued + own
    }

    /// The newest durable snapshot on this server's disk.
    pub(crate) fn snapshot_saved(&self) -> Option<SnapshotInfo> {
        self.snapshots.saved()
    }

    /// The server from which this server is receiving a snapshot, if any.
    pub(crate) fn receives_from(&self) -> Option<NodeId> {
        self.snapshots.receives_from()
    }

    /// The received and the total bytes of the snapshot that is arriving, if any.
    pub(crate) fn snapshot_progress(&self) -> Option<(u64, u64)> {
        self.snapshots.progress()
    }

    /// Whether a snapshot from another server has arrived completely and is not durable yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.snapshots.is_installing()
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.rollback.witness()
    }

    /// The state of this server's disk and shard, according to the witnesses (W4).
    pub(crate) fn rollback_condition(&self) -> RollbackCondition {
        self.rollback.condition(&self.replica)
    }

    /// The rollback that this server has detected, if any (W4).
    pub(crate) fn detected_rollback(&self, now: Time) -> Option<DetectedRollback> {
        self.rollback.detected(now, &self.replica, &self.settings)
    }

    /// The number of requests that wait for a slot, and the size of their blocks in bytes. Only a
    /// leader has waiting requests.
    pub fn queue(&self) -> (usize, usize) {
        (self.requests.len(), self.requests.bytes())
    }

    /// Whether a read of `account` waits at this server.
    pub(crate) fn has_waiting_read(&self, account: AccountId) -> bool {
        self.reads.has_read_of(account)
    }

    /// Whether the next turn has work to do without any input. The driver must not wait then.
    pub fn has_backlog(&self) -> bool {
        self.may_propose() || !self.disk_reads.is_empty()
    }

    /// Whether waiting requests could be proposed at once.
    fn may_propose(&self) -> bool {
        self.replica.can_propose()
            && self.next_request().is_some()
            && !self.requests.has_full_turn_open()
            && !self.awaits_journal()
    }
}
