//! How a server becomes leader: pre-vote, phase 1 with state synchronisation, the takeover, and
//! stepping down.

use std::time::Duration;

use crate::base::config::limits::RECORD_BYTES;
use crate::base::types::{Ballot, Incidental, NodeId, Record, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::disk_space::record_bytes;
use crate::paxos::leader::{Leader, Progress};
use crate::paxos::message::*;
use crate::paxos::output::{Event, Output};
use crate::paxos::repair::choose;
use crate::paxos::replica::{Replica, Role};

/// The limit of a backoff in election timeouts, before jitter. The servers that it makes room for
/// may fail, and then this one must campaign again.
const MAX_BACKOFF: u32 = 32;

/// The timing of elections in a cluster that has slow servers (P6).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ElectionPace {
    /// The election timeout.
    pub timeout: Duration,
    /// The time without a majority after which a leader steps down, and any other server reports
    /// that there is none.
    pub quorum_timeout: Duration,
    /// The length of this server's last turn, during which its leader's messages had to wait.
    pub last_turn: Duration,
    /// Whether this server leaves the campaigns to quicker ones.
    pub defers: bool,
}

/// A server's view of who leads its cluster, and its election timer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Election {
    /// The server from which the last message as leader of the promised ballot came.
    leader: Option<NodeId>,
    leader_heard: Time,
    /// When this server acts if no message arrives. Unused while it leads.
    deadline: Time,
    /// When the deadline was set.
    waits_since: Time,
    /// Until this time, another server may be about to lead: one whose ballot this server promised,
    /// or the one to which it transferred leadership. This server does not campaign meanwhile.
    yields_until: Option<Time>,
    /// The time at which this server began to ask the others for a leader, if it knows none. Their
    /// silence shows a lost majority only from then on.
    search_since: Option<Time>,
    /// Whether an operator has reported that a majority is down, so that the current search cannot
    /// succeed.
    is_hopeless: bool,
    /// The number of the last pre-vote.
    attempt: u64,
    /// The highest ballot that this server has heard of. Its next campaign uses a higher one.
    highest: Ballot,
    /// The last random number from the driver, from which jitter is drawn.
    random: u64,
}

impl Election {
    pub(crate) fn new(now: Time, promised: Ballot, random: u64) -> Election {
        Election {
            leader: None,
            leader_heard: Time::default(),
            deadline: now,
            waits_since: now,
            yields_until: None,
            search_since: None,
            is_hopeless: false,
            attempt: 0,
            highest: promised,
            random,
        }
    }

    pub(crate) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Sets the deadline to between one and two times `delay` from now.
    pub(crate) fn wait(&mut self, now: Time, delay: Duration) {
        self.waits_since = now;
        self.deadline = now + delay + self.jitter(delay);
    }

    /// Makes the running timers `factor` times as long.
    fn scale(&mut self, factor: f64) {
        let scaled = |end: Time| self.waits_since + end.since(self.waits_since).mul_f64(factor);
        self.yields_until = self.yields_until.map(scaled);
        self.deadline = scaled(self.deadline);
    }

    /// Waits about as long as the search for a leader has lasted, so that the pauses of one search
    /// grow exponentially from `timeout`.
    fn back_off(&mut self, now: Time, timeout: Duration) {
        let searched = now.since(self.search_since.unwrap_or(now));
        self.wait(now, searched.clamp(timeout, timeout * MAX_BACKOFF));
    }

    pub(crate) fn postpone(&mut self, by: Duration) {
        self.deadline = self.deadline + by;
    }

    pub(crate) fn set_random(&mut self, random: u64) {
        self.random = random;
    }

    /// Returns a pseudo-random duration up to `max`, derived from the driver's last random number.
    fn jitter(&mut self, max: Duration) -> Duration {
        if max.is_zero() {
            // `random` stays unchanged, so that equal histories lead to equal states in the model
            // checker, where no time passes.
            return max;
        }
        self.random = self.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        max.mul_f64((self.random >> 40) as f64 / (1u64 << 24) as f64)
    }

    /// Notes a message from the leader of the promised ballot.
    pub(crate) fn hear_leader(&mut self, now: Time, leader: NodeId) {
        self.leader = Some(leader);
        self.leader_heard = now;
        self.end_search();
    }

    pub(crate) fn forget_leader(&mut self) {
        self.leader = None;
    }

    /// Stops waiting for a leader, or for a server that was about to lead.
    pub(crate) fn stop_waiting_for_leader(&mut self) {
        self.leader = None;
        self.yields_until = None;
    }

    /// Treats the search for a leader as timed out. The server still asks the others, at once.
    pub(crate) fn give_up_on_majority(&mut self, now: Time) {
        self.stop_waiting_for_leader();
        self.is_hopeless = true;
        self.deadline = now;
    }

    /// The number of the last pre-vote.
    pub(crate) fn attempt(&self) -> u64 {
        self.attempt
    }

    /// Starts to search for a leader, unless this server already does.
    pub(crate) fn search(&mut self, now: Time) {
        self.search_since.get_or_insert(now);
    }

    pub(crate) fn end_search(&mut self) {
        self.search_since = None;
        self.is_hopeless = false;
    }

    /// Whether this server has searched for a leader for at least `timeout`, or knows that the
    /// search is hopeless.
    pub(crate) fn has_searched(&self, now: Time, timeout: Duration) -> bool {
        self.is_hopeless || self.search_since.is_some_and(|since| now.since(since) >= timeout)
    }

    /// Refrains from campaigning before `until`, to let another server finish.
    pub(crate) fn yield_until(&mut self, until: Time) {
        self.yields_until = self.yields_until.max(Some(until));
    }

    /// Notes a ballot that this server has heard of.
    pub(crate) fn hear_ballot(&mut self, ballot: Ballot) {
        self.highest = self.highest.max(ballot);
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

impl Replica {
    /// Changes the pace, also for the election timer that is running. A server learns that its
    /// disk is slow only after the promise that has started the timer (P6).
    pub(crate) fn set_pace(&mut self, pace: ElectionPace) {
        let before = self.timeouts.election();
        self.timeouts.election_timeout_ms = pace.timeout.as_millis() as u64;
        self.quorum_timeout = pace.quorum_timeout;
        self.last_turn = pace.last_turn;
        self.defers = pace.defers;

        // Pre-votes need no disk, and are repeated at the pace of heartbeats.
        if pace.timeout != before && !matches!(self.role, Role::PreCandidate { .. }) {
            self.election.scale(pace.timeout.div_duration_f64(before));
        }
    }

    /// The time for which this server has asked the others for a leader, or zero if it has one.
    pub(crate) fn searched_for(&self, now: Time) -> Duration {
        now.since(self.election.search_since.unwrap_or(now))
    }

    /// Seeks a new leader at once if this server follows `peer`, whose process has ended.
    pub(crate) fn note_stopped(&mut self, now: Time, peer: NodeId) {
        if matches!(self.role, Role::Follower) && self.election.leader == Some(peer) {
            self.election.stop_waiting_for_leader();
            self.election.wait(now, Duration::ZERO);
        }
    }

    /// Campaigns now instead of at the next timeout if no leader is known. The server that clients
    /// contact first calls this.
    ///
    /// It does nothing while another server may be about to lead. Otherwise two servers that hear
    /// from their clients after each other's prepare would depose each other forever.
    pub(crate) fn campaign_if_leaderless(&mut self, now: Time, out: &mut Output) {
        let yields = self.election.yields_until.is_some_and(|until| now < until);
        let free = matches!(self.role, Role::Follower) && (self.is_voter() || self.may_found());
        if free && self.live_leader(now).is_none() && !yields {
            self.begin_pre_vote(now, out);
        }
    }

    /// Starts afresh as a follower that knows no leader, as after a disconnection: steps down from
    /// any other role, and restarts the election timer.
    pub(crate) fn restart_as_follower(&mut self, now: Time, out: &mut Output) {
        self.step_down(now, "the server was disconnected", out);
        self.election.stop_waiting_for_leader();
        self.election.end_search();
        self.reset_deadline(now);
    }

    /// This server if it leads. For a follower, its leader, if it heard from that within an
    /// election timeout. Its own last turn does not count as silence (P6).
    pub(super) fn live_leader(&self, now: Time) -> Option<NodeId> {
        let timeout = self.timeouts.election() + self.last_turn;
        match self.role {
            Role::Leader(_) => Some(self.me),
            Role::Follower if now.since(self.election.leader_heard) < timeout => self.election.leader,
            _ => None,
        }
    }

    /// Returns the time until which this server can assume that its cluster has a leader:
    /// `timeout` after the latest evidence.
    ///
    /// A leader's evidence is that a majority confirms its ballot, provided that every slot which
    /// phase 1 found is decided. A follower's evidence is a message from its leader. Without
    /// evidence, this returns `None`.
    pub(crate) fn led_until(&self, now: Time, timeout: Duration) -> Option<Time> {
        let heard = match &self.role {
            Role::Leader(leader) if self.confirmed_round() > 0 && self.phase1_decided() => {
                leader.majority_heard(self.me, self.majority(), now)
            }
            Role::Follower if self.election.leader.is_some() => self.election.leader_heard,
            _ => return None,
        };
        Some(heard + timeout)
    }

    pub(super) fn begin_pre_vote(&mut self, now: Time, out: &mut Output) {
        self.report_loss(out);
        self.election.attempt += 1;
        self.election.search(now);
        // If a round trip takes longer than the interval between attempts, every answer belongs to
        // an earlier attempt, so recent attempts stay valid. Those older than an election timeout
        // do not: a leader may have been elected since.
        let timeout = self.timeouts.election();
        if !matches!(self.role, Role::PreCandidate { .. }) {
            self.role = Role::PreCandidate { asked: VecMap::new(), grants: VecMap::new() };
        }
        if let Role::PreCandidate { asked, .. } = &mut self.role {
            asked.retain(|_, at| now.since(*at) <= timeout);
            asked.insert(self.election.attempt(), now);
        }
        // A repeated pre-vote changes nothing anywhere, so it need not wait for a whole timeout. A
        // hopeless one does wait, or it would race with the server that clients contact first when
        // the majority returns.
        let delay = if self.election.is_hopeless { timeout } else { self.timeouts.heartbeat() * 2 };
        self.election.wait(now, delay);
        out.events.push(Event::PreVoteBegun);
        let ask =
            PreVote { attempt: self.election.attempt(), has_space: self.has_space(), voter: self.is_voter() };
        out.now.extend(self.peers().into_iter().map(|peer| (peer, Message::PreVote(ask.clone()))));
        self.campaign_if_granted(now, out);
    }

    pub(super) fn on_pre_vote(&mut self, now: Time, from: NodeId, m: PreVote, out: &mut Output) {
        let voter = self.is_voter();
        if !voter && !self.may_found() {
            return;
        }
        // A leader that was refused because of a higher ballot asks its own followers, and they
        // agree.
        let granted = self.live_leader(now).is_none_or(|leader| leader == from)
            && (m.has_space || !self.has_space())
            && (m.voter || self.log.last() == Slot::ZERO);
        let reply = PreVoteReply { attempt: m.attempt, granted, promised: self.promised, voter };
        out.now.push((from, Message::PreVoteReply(reply)));
    }

    pub(super) fn on_pre_vote_reply(&mut self, now: Time, from: NodeId, m: PreVoteReply, out: &mut Output) {
        self.election.hear_ballot(m.promised);
        let Role::PreCandidate { asked, grants } = &mut self.role else { return };
        let Some(at) = asked.get(&m.attempt) else { return };
        if m.granted {
            grants.insert(from, (*at, m.voter));
            self.campaign_if_granted(now, out);
        } else {
            grants.remove(&from);
            out.events.push(Event::PreVoteRefused { by: from });
        }
    }

    fn campaign_if_granted(&mut self, now: Time, out: &mut Output) {
        let Role::PreCandidate { grants, .. } = &self.role else { return };
        // P7: a lost pre-vote is repeated sooner than a lost prepare, so it tests the connections.
        if !self.may_campaign() || self.awaits_voter(|voter| grants.contains_key(voter)) {
            return;
        }
        let timeout = self.timeouts.election();
        let fresh = || grants.values().filter(|(at, _)| now.since(*at) <= timeout);
        // The grants of voters, the candidate's own included. A new bank needs every server instead
        // (W3).
        let voters = 1 + fresh().filter(|(_, voter)| *voter).count();
        // If the others can elect a leader, the campaigns of a provisional disk would only delay
        // them.
        let may_found = !self.membership.is_founded
            && voters <= self.majority()
            && 1 + fresh().count() == self.servers.len();
        if self.is_voter() && voters >= self.majority() || may_found {
            self.campaign(now, out);
        }
    }

    /// Starts phase 1.
    pub(super) fn campaign(&mut self, now: Time, out: &mut Output) {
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

    pub(super) fn on_promise(&mut self, now: Time, from: NodeId, m: Promise, out: &mut Output) {
        let ballot = self.promised;
        if m.ballot != ballot {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.progress_of(from).last_old_vote.0 = m.last_vote();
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

    pub(super) fn on_entries(&mut self, now: Time, from: NodeId, m: Entries, out: &mut Output) {
        self.restore_entry(now, &m, out);
        if !matches!(self.role, Role::Candidate { .. }) && self.is_voter() {
            return;
        }
        let before = self.decided;
        let mut slot = m.first;
        for (ballot, value) in m.entries {
            if slot == self.decided.next() {
                if !self.fits(&value, out) {
                    out.events.push(Event::NoSpace { what: "decided slots of other servers" });
                    break;
                }
                // The value is decided, so any vote of a higher ballot for this slot has the same
                // value.
                let ballot = ballot.min(self.promised);
                out.records.push(Record::Learn { slot, ballot, value: value.clone() });
                self.log.put(slot, ballot, value);
                self.set_decided(now, slot, out);
                self.position = self.position.max(slot);
            }
            slot = slot.next();
        }
        // Only an answer with new entries leads to another request. If repeated answers did as
        // well, a network that duplicates messages would double the requests again and again.
        if self.decided == before {
            out.events.push(Event::Ignored { from, what: "entries that add nothing" });
            return;
        }
        out.events.push(Event::CaughtUp { from, decided: self.decided });
        self.end_fetch(now);
        if !self.is_voter() && self.decided < self.membership.known {
            self.fetch_as_learner(now, Some(from), out);
        }
        self.continue_campaign(now, out);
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

    /// Restarts the timeout of a campaign, because the snapshot or entries that it waits for are
    /// arriving.
    pub(crate) fn restart_campaign_timeout(&mut self, now: Time) {
        if matches!(self.role, Role::Candidate { .. }) {
            self.reset_deadline(now);
        }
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

    pub(super) fn on_refuse(&mut self, now: Time, m: Refuse, out: &mut Output) {
        self.election.hear_ballot(m.promised);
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

    /// Restarts the election timer, with one to two election timeouts.
    pub(super) fn reset_deadline(&mut self, now: Time) {
        self.election.wait(now, self.timeouts.election());
    }
}
