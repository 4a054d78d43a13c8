//! One server's part in Multi-Paxos: its state, the leader's proposals, and the dispatch of
//! messages and timers.
//!
//! `acceptor.rs` has the answers to a leader, and `election.rs` has phase 1 and the start of a new
//! leader.

use std::time::Duration;

use crate::base::config::{Limits, Lineup, Timeouts};
use crate::base::types::{Ballot, Incidental, NodeId, Record, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::direction::Direction;
use crate::paxos::disk_space::FullDisk;
use crate::paxos::election_timer::Election;
use crate::paxos::epochs::Epochs;
use crate::paxos::fetching::LearnerFetch;
use crate::paxos::leader::Leader;
use crate::paxos::log::Log;
use crate::paxos::membership::{LOST_DISK_VOTED, Membership};
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output, Standing};
use crate::paxos::repair::Repair;
use crate::support::patience::Patience;

/// The longest delay before a `Decided` record is written for a decided slot. If the server crashes
/// first, it learns the decision from its peers again.
const SAVE_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Follower,
    /// `asked` has the start time of each attempt. `grants` has, for each server that granted one,
    /// the start time of that attempt and whether the server votes (W3).
    PreCandidate {
        asked: VecMap<u64, Time>,
        grants: VecMap<NodeId, (Time, bool)>,
    },
    Candidate {
        promises: VecMap<NodeId, Promise>,
        fetching: bool,
    },
    Leader(Leader),
}

/// Why a healthy leader steps down and campaigns again.
pub(crate) const STEP_DOWN_FOR_FORGOTTEN_VOTES: &str = "a server has forgotten votes of this ballot";
pub(crate) const STEP_DOWN_FOR_SPACE: &str = "its log has no space, and those of a majority have";
pub(crate) const STEP_DOWN_FOR_NO_QUORUM: &str = "a majority was not heard for an election timeout";

/// The state of a replica on its disk.
#[derive(Clone, Default, Debug)]
pub struct DurableState {
    pub promised: Ballot,
    /// Every slot up to this one is decided.
    pub decided: Slot,
    /// The votes for the slots above `decided`, in order and without a gap.
    pub votes: Vec<(Ballot, Value)>,
}

/// The part of a heartbeat's answer that an `Accepted` does not have.
struct Echo {
    round: u64,
    space: Option<u64>,
    forgotten_votes: ForgottenVotes,
}

/// The Paxos state of one server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Replica {
    pub(super) me: NodeId,
    /// The servers of the cluster, this one included. Only the members among them count (M1).
    pub(super) servers: Vec<NodeId>,
    pub(super) timeouts: Timeouts,
    /// The time between two heartbeats. It may be shorter than `timeouts` says, if another server
    /// has a shorter election timeout.
    pub(super) heartbeat_interval: Duration,
    /// See [`ElectionPace`](crate::paxos::ElectionPace) for this field and the next two.
    pub(super) quorum_timeout: Duration,
    pub(super) last_turn: Duration,
    pub(super) defers: bool,
    pub(super) limits: Limits,
    pub(super) promised: Ballot,
    /// Every slot up to this one is accepted in the promised ballot, or decided (P2).
    pub(super) position: Slot,
    pub(super) decided: Slot,
    pub(super) log: Log,
    pub(super) role: Role,
    pub(super) election: Election,
    /// When each peer last showed that it is up. Messages from a disk that does not vote are left
    /// out, unless this server may found a bank (W3).
    pub(super) heard: VecMap<NodeId, Time>,
    /// The decided slot according to the last record on disk.
    pub(super) saved: Slot,
    save_due: Option<Time>,
    /// Set while the disk is full.
    pub(super) full_disk: Option<FullDisk>,
    /// See [`Replica::set_paused`].
    pub(super) is_paused: bool,
    pub(super) membership: Membership,
    pub(super) epochs: Epochs,
    /// It only delays repeated requests, which has no effect where timeouts are zero, as in the
    /// model checker.
    pub(super) learner_fetch: Incidental<LearnerFetch>,
    /// The votes and values that this server lost through damage to its log, until all of it is
    /// repaired (W2).
    pub(super) repair: Option<Repair>,
    /// Whether a full disk has kept this server from writing its `Vouch` record (W2).
    pub(super) owes_vouch: bool,
    /// The highest slot that learners or servers with damaged disks reported as decided.
    pub(super) reported_decided: Slot,
    /// The highest slot that was known to be decided before this server's last campaign began (W2).
    pub(super) decided_before_campaign: Slot,
    /// A decided slot whose value the disk failed to return, and when this server asked the others
    /// for it (W2).
    pub(super) unreadable: Option<(Slot, Time)>,
    pub(super) unreadable_patience: Incidental<Patience>,
    /// Set while the owner of all servers directs their elections (P7).
    pub(super) direction: Option<Direction>,
}

impl Replica {
    /// Creates a replica from the state on its disk.
    pub fn new(
        me: NodeId,
        servers: Vec<NodeId>,
        timeouts: Timeouts,
        now: Time,
        random: u64,
        restored: DurableState,
    ) -> Replica {
        assert!(servers.contains(&me), "{me} is not a server of its own cluster");
        let DurableState { promised, decided, votes } = restored;
        let mut log = Log::new(decided);
        let mut position = decided;
        for (ballot, value) in votes {
            assert!(ballot <= promised, "P1: a vote implies its promise");
            let slot = log.last().next();
            // Durable acceptances in the promised ballot, without a gap from the decided slot,
            // still count (P2).
            if ballot == promised && position.next() == slot {
                position = slot;
            }
            log.put(slot, ballot, value);
        }
        let mut replica = Replica {
            me,
            epochs: Epochs::new(Lineup::founding(servers.iter().copied())),
            servers,
            timeouts,
            heartbeat_interval: timeouts.heartbeat(),
            quorum_timeout: timeouts.election(),
            last_turn: Duration::ZERO,
            defers: false,
            limits: Limits::default(),
            promised,
            position,
            decided,
            log,
            role: Role::Follower,
            election: Election::new(now, promised, random),
            heard: VecMap::new(),
            saved: decided,
            save_due: None,
            full_disk: None,
            is_paused: false,
            membership: Membership::default(),
            learner_fetch: Incidental::default(),
            repair: None,
            owes_vouch: false,
            reported_decided: Slot::ZERO,
            decided_before_campaign: Slot::ZERO,
            unreadable: None,
            unreadable_patience: Incidental::default(),
            direction: None,
        };
        replica.reset_deadline(now);
        replica
    }

    /// Replaces the default limits.
    pub fn with_limits(self, limits: Limits) -> Replica {
        Replica { limits, ..self }
    }

    /// Sends heartbeats at this interval from now on, whenever this server leads.
    pub(crate) fn set_heartbeat_interval(&mut self, now: Time, interval: Duration) {
        self.heartbeat_interval = interval;
        if let Role::Leader(leader) = &mut self.role {
            leader.heartbeat_due = leader.heartbeat_due.min(now + interval);
        }
    }

    pub fn promised(&self) -> Ballot {
        self.promised
    }

    pub fn decided(&self) -> Slot {
        self.decided
    }

    /// Every slot up to this one is accepted in the promised ballot, or decided.
    pub fn position(&self) -> Slot {
        self.position
    }

    /// The vote for a slot, if it is in memory. For a decided slot, this is the decided value.
    pub fn entry(&self, slot: Slot) -> Option<&(Ballot, Value)> {
        self.log.get(slot)
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub fn standing(&self, now: Time) -> Standing {
        if self.is_leader() {
            return if self.awaited_founders(now).is_empty() {
                Standing::Leading
            } else {
                Standing::NoQuorum
            };
        }
        let timeout = self.quorum_timeout.max(self.timeouts.election());
        if let Some(leader) = self.live_leader(now) {
            return Standing::Following(leader);
        }
        let peers = self.other_members().filter(|peer| self.is_heard(now, *peer, timeout)).count();
        // A learner does not count towards a majority, and a new bank needs every server (W3).
        let (own, needed) = match self.may_found() {
            true => (1, self.members().len()),
            false => (usize::from(self.is_voter() && self.is_member(self.me)), self.majority()),
        };
        let is_alone = peers + own < needed && self.election.has_searched(now, timeout);
        if is_alone { Standing::NoQuorum } else { Standing::Searching }
    }

    /// When the next turn is due, with calls of [`Replica::timer`] and [`Replica::turn_end`].
    pub fn next_deadline(&self) -> Time {
        let role = match &self.role {
            Role::Leader(leader) => {
                let delay = leader.delayed.front().map(|(_, until)| *until);
                self.notify_deadlines(leader).chain(delay).fold(leader.heartbeat_due, Time::min)
            }
            _ => self.election.deadline(),
        };
        let salvage_due = self.repair.as_ref().and_then(|repair| repair.due);
        [self.save_due, self.space_due(), salvage_due].into_iter().flatten().fold(role, Time::min)
    }

    /// Handles a message from another server of the cluster, or from this server to itself.
    pub fn message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Output) {
        if !self.servers.contains(&from) {
            out.events.push(Event::Ignored { from, what: "a message from outside the cluster" });
            return;
        }
        // A learner without a leader asks for slots that nobody knows yet. That is no sign of a
        // voting disk.
        let fetches_unknown_slot = matches!(&message, Message::Fetch(m) if m.from > self.known_decided());
        let shows_presence = !message.may_be_from_non_voter() || self.may_found();
        if from != self.me && shows_presence && !fetches_unknown_slot {
            self.heard.insert(from, now);
        }
        if let Some(incarnation) =
            message.voting_disk().filter(|disk| !self.membership.is_valid_disk(from, *disk))
        {
            out.events.push(Event::Ignored { from, what: LOST_DISK_VOTED });
            if from != self.me {
                let outdated = Outdated { incarnation, decided: self.decided };
                out.now.push((from, Message::Outdated(outdated)));
            }
            return;
        }
        if let Some(epoch) = message.epoch().filter(|epoch| *epoch > self.lineup().epoch) {
            return self.on_later_epoch(now, from, epoch, message, out);
        }
        // This is the only check of a sender's own ballot against this server's promise. It covers
        // every message that only a leader or a candidate may send.
        if let Some(ballot) = message.senders_ballot() {
            self.election.hear_ballot(ballot);
            if ballot.leader() != Some(from) {
                out.events.push(Event::Ignored { from, what: "a ballot of another server" });
                return;
            }
            if ballot < self.promised {
                let refuse = Refuse { ballot, promised: self.promised };
                out.after.push((from, Message::Refuse(refuse)));
                return;
            }
            if ballot > self.promised {
                if !self.can_promise(out) {
                    out.events.push(Event::NoSpace { what: "a promise" });
                    return;
                }
                self.promise(now, ballot, out);
                self.election.yield_until(now + self.timeouts.election());
            }
        }
        match message {
            Message::PreVote(m) => self.on_pre_vote(now, from, m, out),
            Message::PreVoteReply(m) => self.on_pre_vote_reply(now, from, m, out),
            Message::Prepare(m) => self.on_prepare(now, m, out),
            Message::Promise(m) => self.on_promise(now, from, m, out),
            Message::Refuse(m) => self.on_refuse(now, from, m, out),
            Message::Accept(m) => self.on_accept(now, from, m, out),
            Message::Accepted(m) => self.on_progress(now, from, m.ballot, m.position, None, out),
            Message::Heartbeat(m) => self.on_heartbeat(now, from, m, out),
            Message::HeartbeatReply(m) => {
                let echo = Echo { round: m.round, space: m.space, forgotten_votes: m.forgotten_votes };
                self.on_progress(now, from, m.ballot, m.position, Some(echo), out);
            }
            Message::Fetch(m) => self.on_fetch(now, from, m, out),
            Message::Entries(m) => self.on_entries(now, from, m, out),
            Message::Snapshot(_) | Message::GetPiece { .. } | Message::Piece { .. } => {
                out.events.push(Event::Ignored { from, what: "a snapshot where there is no state" });
            }
            Message::Resign { ballot } => self.on_resign(now, from, ballot, out),
            Message::Outdated(m) => self.on_outdated(now, m, out),
            Message::Learner(m) => {
                self.note_decided(&m);
                self.open_feed(from);
                self.on_learner(now, from, &m, out);
            }
        }
    }

    /// Notes a message from a peer that is no part of Paxos, and still shows that the peer is up.
    pub(crate) fn note_alive(&mut self, now: Time, from: NodeId) {
        if from != self.me {
            self.heard.insert(from, now);
        }
    }

    /// Returns the decided slot, if it is not on disk yet.
    pub(crate) fn unsaved_decided(&self) -> Option<Slot> {
        (self.saved < self.decided).then_some(self.decided)
    }

    /// Acts on deadlines that have passed. `random` seeds the jitter of the next ones.
    pub(crate) fn timer(&mut self, now: Time, random: u64, out: &mut Output) {
        self.election.set_random(random);
        if self.repair.as_ref().and_then(|repair| repair.due).is_some_and(|due| due <= now) {
            self.repair_log(out);
        }
        if self.save_due.is_some_and(|due| due <= now) {
            // Without space the record is skipped: after a restart, the peers report what is
            // decided.
            if self.fits(&Value::noop(), out) {
                out.records.push(Record::Decided(self.decided));
                self.saved = self.decided;
            }
            self.save_due = None;
        }
        self.end_delays(now, out);
        match &self.role {
            Role::Leader(leader) if leader.heartbeat_due <= now => self.heartbeat(now, out),
            Role::Leader(_) => {}
            _ if self.election.deadline() <= now => self.seek_leader(now, out),
            _ => {}
        }
    }

    /// Reacts to an election timeout.
    fn seek_leader(&mut self, now: Time, out: &mut Output) {
        if self.needs_entries() {
            self.election.search(now);
            self.fetch_as_learner(now, None, out);
        }
        if self.is_eligible() {
            self.begin_pre_vote(now, out);
        } else {
            self.reset_deadline(now);
        }
    }

    /// Starts the next heartbeat round, unless this leader must step down.
    fn heartbeat(&mut self, now: Time, out: &mut Output) {
        let me = self.me;
        let majority = self.majority();
        let timeout = self.timeouts.election();
        let quorum_timeout = self.quorum_timeout.max(timeout);
        let interval = self.heartbeat_interval;
        let transfers_leadership = self.should_transfer_leadership(now);
        let remembers_votes = self.forgotten_votes() == ForgottenVotes::None;
        let leader = self.leading();
        // This timer is independent of the rounds for reads, which must not delay check-quorum.
        leader.heartbeat_due = now + interval;
        leader.race_due = true;
        let renews = remembers_votes && leader.should_renew_ballot(me, majority, now, timeout);
        let hears_majority = leader.hears_majority(me, majority, now, quorum_timeout);
        if transfers_leadership {
            self.step_down(now, STEP_DOWN_FOR_SPACE, out);
        } else if renews {
            self.step_down(now, STEP_DOWN_FOR_FORGOTTEN_VOTES, out);
            self.begin_pre_vote(now, out);
        } else if hears_majority || self.direction.is_some() {
            self.begin_round(out);
        } else {
            self.step_down(now, STEP_DOWN_FOR_NO_QUORUM, out);
        }
    }

    /// Ends a turn whose inputs have all been stepped: sends entries to the followers, and the
    /// leader's acknowledgement of its own appends to itself.
    pub(crate) fn turn_end(&mut self, now: Time, out: &mut Output) {
        self.resume_deferred(now, out);
        if self.owes_vouch {
            self.vouch(self.log.last(), out);
        }
        if self.is_leader() {
            self.replicate(now, out);
            let me = self.me;
            let ballot = self.promised;
            let position = self.position;
            let incarnation = self.membership.mine();
            let leader = self.leading();
            let own = leader.progress.get_mut(&me).expect("a leader keeps its own progress");
            if own.sent < position {
                own.sent = position;
                // P1: like any other vote, the leader's own vote counts only when it is durable.
                out.after.push((me, Message::Accepted(Accepted { ballot, position, incarnation })));
            }
        }
        if self.membership.promise_unsaved && self.can_promise(out) {
            self.membership.promise_unsaved = false;
            self.record_promise(out);
        }
        // The header of each record holds the decided slot from before its turn. A decision of this
        // turn needs a separate record.
        if self.saved < self.decided && self.save_due.is_none() {
            self.save_due = Some(now + SAVE_DELAY);
        }
    }

    /// Whether this server leads, its window has space for another slot, and it awaits no switch.
    pub(crate) fn can_propose(&self) -> bool {
        self.is_leader()
            && self.epochs.last_switch <= self.decided
            && self.log.last().0 - self.decided.0 < self.limits.window_slots
    }

    /// Proposes a value for the next free slot. Callers check [`Replica::can_propose`] first.
    pub(crate) fn propose(&mut self, value: Value, out: &mut Output) -> Slot {
        assert!(self.can_propose(), "P2: only a leader with room in its window proposes");
        let slot = self.log.last().next();
        self.accept_own(slot, value, out);
        slot
    }

    /// The highest heartbeat round that a majority has echoed, or 0 if this server does not lead.
    pub(crate) fn confirmed_round(&self) -> u64 {
        match &self.role {
            Role::Leader(leader) => leader.confirmed_round(self.me, self.majority()),
            _ => 0,
        }
    }

    /// Whether every slot that phase 1 found is decided (P5).
    pub(crate) fn phase1_decided(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.phase1_end <= self.decided)
    }

    /// Whether some server may hold a vote of an earlier ballot for a slot that is not decided yet.
    /// Phase 1 has not found that value, but the next leader may (P2). An earlier leader cannot
    /// have proposed more than a window beyond the slots that phase 1 has found.
    pub(crate) fn may_have_unseen_votes(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let window_end = Slot(leader.phase1_end.0 + self.limits.window_slots);
        let mut peers = leader.progress.iter().filter(|(server, _)| **server != self.me);
        let end = self.decided.max(leader.phase1_end);

        // Before the first decision of a bank, nothing but its founding is proposed.
        leader.phase1_end > Slot::ZERO
            && peers.any(|(_, peer)| peer.last_old_vote.0.unwrap_or(window_end) > end)
    }

    /// Drops decided entries from memory. They are on disk, and other servers are unlikely to need
    /// them soon.
    pub fn trim(&mut self) {
        self.log.trim(self.decided, self.limits.tail_bytes);
    }

    /// Moves this server forward to the slot of a snapshot. Its votes above that slot remain (P2),
    /// and so does its promise. `lineup` is the one in the snapshot.
    pub(crate) fn install(&mut self, now: Time, slot: Slot, lineup: Option<&Lineup>, out: &mut Output) {
        assert!(slot > self.decided && !self.is_leader(), "P2: a snapshot never takes a server back");
        self.log.jump(slot);
        self.decided = slot;
        self.position = self.position.max(slot);
        self.saved = slot;
        if let Some(lineup) = lineup {
            self.adopt(now, lineup.clone(), out);
        }
        self.repair_log(out);
        self.continue_campaign(now, out);
    }

    // ---- the leader ----

    /// Records the leader's acceptance of its own proposal.
    pub(super) fn accept_own(&mut self, slot: Slot, value: Value, out: &mut Output) {
        assert_eq!(slot, self.position.next(), "P2: a leader fills its slots in order");
        self.note_proposal(slot, &value);
        out.records.push(Record::Accept { slot, ballot: self.promised, value: value.clone() });
        self.log.put(slot, self.promised, value);
        self.position = slot;
    }

    /// Handles an `Accepted`, or the answer to a heartbeat, which has an `echo`.
    fn on_progress(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        position: Slot,
        echo: Option<Echo>,
        out: &mut Output,
    ) {
        if !self.is_leader() || ballot != self.promised {
            return;
        }
        if position > self.log.last() {
            // Nobody accepts a slot that this ballot never proposed. The sender has therefore
            // installed a snapshot whose last slots were decided in a later ballot, of which
            // neither server has heard yet.
            return self.step_down(now, "another server is ahead of all that it proposed", out);
        }
        let leader = self.leading();
        let (race, begun) = leader.race;
        let progress = leader.progress_of(from);
        progress.heard = now;
        progress.needs_snapshot = false;
        progress.acked = progress.acked.max(Some(position));
        progress.in_flight.0.confirm(now, position);
        if position >= race && progress.raced.0 < race {
            progress.raced = (race, now.since(begun));
        }
        // A follower that restarted may report a lower position than it once acknowledged. `acked`
        // never falls, and `sent` falls only if an echo shows that messages were lost.
        progress.sent = progress.sent.max(position);
        if let Some(Echo { round, space, forgotten_votes }) = echo {
            if round >= progress.echoed {
                progress.space = space;
                progress.forgotten_votes = Some(forgotten_votes);
            }
            progress.echoed = progress.echoed.max(round);
            // The follower answered this round after everything sent before it had arrived, or had
            // been lost.
            if round > progress.sent_in_round && position < progress.sent && !progress.reading {
                progress.sent = position;
                progress.in_flight = Incidental::default();
                out.events.push(Event::Resending { to: from, from: position.next() });
            }
        }
        self.decide_accepted(now, out);
    }

    /// The leader's state. Panics if this server does not lead.
    pub(super) fn leading(&mut self) -> &mut Leader {
        match &mut self.role {
            Role::Leader(leader) => leader,
            role => panic!("P2: {} acts as leader in the role {role:?}", self.me),
        }
    }

    // ---- common ----

    /// Whether this server may ask the others to elect it.
    pub(super) fn is_eligible(&self) -> bool {
        self.may_lead() && (self.is_voter() || self.may_found())
    }

    /// Whether this server may have to fetch decided slots without a campaign: no leader may come
    /// about until it has them.
    pub(super) fn needs_entries(&self) -> bool {
        !self.is_voter() || !self.is_member(self.me) || self.lacks_switch()
    }

    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> {
        self.members().iter().copied().filter(|member| *member != self.me)
    }

    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.servers.iter().copied().filter(|s| *s != self.me).collect()
    }
}
