//! Phase 1 of Paxos, as the candidate sees it.
//!
//! The candidate sends `Prepare` with a new ballot, and collects promises. Once a majority has
//! promised, it leads: for each undecided slot, it proposes the value that was accepted in the
//! highest ballot (P2). `acceptor.rs` has the other side. A campaign follows a timeout
//! (`election_timer.rs`) and a successful pre-vote (`pre_vote.rs`).

use crate::base::config::limits::RECORD_BYTES;
use crate::base::types::{Ballot, Incidental, NodeId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::disk_space::record_bytes;
use crate::paxos::leader::{Leader, Progress};
use crate::paxos::message::{Fetch, Message, Prepare, Promise, Refuse};
use crate::paxos::output::{Event, Output};
use crate::paxos::repair::choose;
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Starts phase 1: picks a ballot above all that this server has seen, and sends `Prepare`.
    pub(crate) fn campaign(&mut self, now: Time, out: &mut Output) {
        assert!(self.may_lead(), "M1: only a member of the latest known epoch campaigns");
        if !self.can_promise(out) {
            out.events.push(Event::NoSpace { what: "a promise to itself" });
            return;
        }

        let ballot = Ballot::new(self.election.highest.max(self.promised).round + 1, self.me);
        self.election.hear_ballot(ballot);
        self.promise(now, ballot, out);
        self.role = Role::Candidate { promises: VecMap::new(), fetching: false };
        self.decided_before_campaign =
            self.reported_decided.max(self.repair.as_ref().map_or(Slot::ZERO, |_| self.known_decided()));
        out.events.push(Event::Campaigning { ballot });

        // P1: nobody receives the prepare before this server's own promise is durable, the server
        // itself included.
        for server in self.servers.clone() {
            let prepare = Prepare { ballot, decided: self.decided };
            out.after.push((server, Message::Prepare(prepare)));
        }
    }

    /// Collects a promise for this server's ballot.
    pub(super) fn on_promise(&mut self, now: Time, from: NodeId, m: Promise, out: &mut Output) {
        let ballot = self.promised;
        if m.ballot != ballot {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.progress_of(from).last_old_vote.0 = m.last_vote();
        }

        if !self.is_member(from) {
            return;
        }
        let Role::Candidate { promises, fetching } = &mut self.role else { return };
        if m.loss.is_some() {
            self.reported_decided = self.reported_decided.max(m.known_decided());
        }
        promises.insert(from, m);
        // W2: a server that answers late may have a value that all others have lost.
        *fetching &= promises.values().all(|promise| promise.loss.is_none());
        self.lead_if_prepared(now, out);
    }

    /// Takes over once a majority has promised and this server has every slot that they know as
    /// decided. Fetches those slots if it lacks them, and founds the bank if the promises show that
    /// there is none.
    fn lead_if_prepared(&mut self, now: Time, out: &mut Output) {
        let me = self.me;
        let majority = self.majority();
        let decided = self.decided;
        let Role::Candidate { promises, .. } = &self.role else { return };
        if self.awaits_voter(|voter| promises.contains_key(voter)) {
            return;
        }
        let Role::Candidate { promises, fetching } = &mut self.role else { return };
        if promises.len() < majority || !promises.contains_key(&me) {
            return;
        }

        let (ahead, known) = promises
            .iter()
            .map(|(server, promise)| (*server, promise.decided))
            .max_by_key(|(_, decided)| *decided)
            .expect("a majority is at least one");
        if known > decided {
            if !*fetching {
                *fetching = true;
                out.now.push((ahead, Message::Fetch(Fetch { from: decided.next() })));
            }
            return;
        }

        // W3: promises of replaced or provisional disks may be invalid.
        let valid = self.valid_promises(out);
        if valid.len() < majority || !valid.contains_key(&me) {
            // A decided value may replace the vote that makes a promise invalid.
            self.fetch_as_candidate(out);
        }
        if valid.len() < majority {
            return self.try_to_found_bank(now, out);
        }
        if !valid.contains_key(&me) {
            // Only another server can lead. Each prepare restarts their timers, and their timeouts
            // may be longer than this server's.
            self.election.back_off(now, self.timeouts.election());
            return;
        }

        let (votes, unvouched) = choose(&valid, decided, majority);
        if let Some(unvouched) = unvouched {
            if !self.learn_chosen(now, &votes, unvouched, out) {
                self.fetch_as_candidate(out);
            }
            return;
        }
        self.lead(now, &valid, votes, out);
    }

    /// Becomes leader, and proposes `votes` again, with no-ops in the gaps. Steps down instead if
    /// its log has no space for them.
    pub(super) fn lead(
        &mut self,
        now: Time,
        promises: &VecMap<NodeId, Promise>,
        mut votes: VecMap<Slot, (Ballot, Value)>,
        out: &mut Output,
    ) {
        let ballot = self.promised;
        let phase1_end = votes.keys().next_back().copied().unwrap_or(self.decided);
        let open = (self.decided.0 + 1..=phase1_end.0).map(Slot);
        let cost: u64 =
            open.map(|slot| votes.get(&slot).map_or(RECORD_BYTES, |(_, value)| record_bytes(value))).sum();
        if cost > self.space_to_accept(out) {
            out.events.push(Event::NoSpace { what: "the slots that phase 1 found" });
            return self.step_down(now, "its log has no space", out);
        }

        let mut progress: VecMap<_, _> =
            self.servers.iter().map(|s| (*s, Progress::new(now, None))).collect();
        for (server, promise) in promises {
            let last_old_vote = Incidental(promise.last_vote());
            progress.insert(*server, Progress { last_old_vote, ..Progress::new(now, Some(promise.decided)) });
        }
        // The leader's own acknowledgement follows as a message to itself, once it is durable.
        progress.insert(self.me, Progress::new(now, None));
        for (server, progress) in &mut progress {
            progress.is_member = self.is_member(*server);
        }

        self.epochs.last_switch = Slot::ZERO;
        self.position = self.decided;
        while self.position < phase1_end {
            let slot = self.position.next();
            let value = votes.remove(&slot).map_or_else(Value::noop, |(_, value)| value);
            self.accept_own(slot, value, out);
        }
        assert_eq!(self.log.last(), phase1_end, "P2: its own votes are among the promises");

        self.role = Role::Leader(Leader {
            phase1_end,
            progress,
            round: 0,
            heartbeat_due: now + self.heartbeat_interval,
            race: (Slot::ZERO, now),
            race_due: true,
            delayed: Default::default(),
        });
        self.election.leader = Some(self.me);
        self.election.end_search();
        out.events.push(Event::Leading { ballot, decided: self.decided, phase1_end });
        self.settle_forgotten_votes(phase1_end, out);
        self.begin_round(out);
    }

    /// Continues a campaign after this server has learned of more decided slots, which may have
    /// been all it lacked.
    pub(super) fn continue_campaign(&mut self, now: Time, out: &mut Output) {
        if let Role::Candidate { fetching, .. } = &mut self.role {
            *fetching = false;
        }
        self.restart_campaign_timeout(now);
        self.lead_if_prepared(now, out);
    }

    /// Gives up a ballot, because an acceptor has promised a higher one.
    pub(super) fn on_refuse(&mut self, now: Time, from: NodeId, m: Refuse, out: &mut Output) {
        self.hear_ballot(now, from, m.promised, out);
        // M3: the sender may have lost the switch, which the old members must then decide again.
        // This ballot ends when the switch arrives, or when no majority answers.
        if m.promised.epoch() > self.lineup().epoch {
            return;
        }
        if m.ballot != self.promised || m.promised <= m.ballot {
            return;
        }
        match self.role {
            // Some server promised a ballot whose candidate never became leader. This server
            // campaigns above it if the others agree.
            Role::Leader(_) => {
                self.step_down(now, "a server has promised a higher ballot", out);
                self.begin_pre_vote(now, out);
            }
            Role::Candidate { .. } => {
                self.role = Role::Follower;
                self.election.forget_leader();
                self.reset_deadline(now);
            }
            _ => {}
        }
    }

    /// Returns to the role of a follower.
    pub(super) fn step_down(&mut self, now: Time, why: &'static str, out: &mut Output) {
        if self.is_leader() {
            out.events.push(Event::LostLeadership { ballot: self.promised, why });
            self.salvage_again(now);
        }
        if !matches!(self.role, Role::Follower) {
            self.role = Role::Follower;
            self.election.forget_leader();
            self.reset_deadline(now);
        }
    }
}

/// Returns the vote of the highest ballot for each slot above `decided`. Slots that the candidate
/// has meanwhile learned to be decided are left out: later entries may have invalidated votes for
/// them.
pub(super) fn highest_votes<'a>(
    decided: Slot,
    promises: impl Iterator<Item = &'a Promise>,
) -> VecMap<Slot, (Ballot, &'a Value)> {
    let mut votes: VecMap<Slot, (Ballot, &Value)> = VecMap::new();
    for (slot, ballot, value) in
        promises.flat_map(Promise::remembered_votes).filter(|(slot, ..)| *slot > decided)
    {
        let vote = votes.entry(slot).or_insert((ballot, value));
        if vote.0 < ballot {
            *vote = (ballot, value);
        }
    }
    votes
}
