//! When a server seeks a new leader: its evidence of the present one, and the timer that runs out
//! without such evidence. Timing affects only how soon a cluster has a leader, never its safety.

use std::time::Duration;

use crate::base::types::{Ballot, NodeId, Time};
use crate::paxos::output::Output;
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
    pub(super) leader: Option<NodeId>,
    leader_heard: Time,
    /// When this server acts if no message arrives. Unused while it leads.
    deadline: Time,
    /// When the deadline was set.
    waits_since: Time,
    /// Until this time, another server may be about to lead: one whose ballot this server promised,
    /// or the one to which it transferred leadership. This server does not campaign meanwhile.
    pub(super) yields_until: Option<Time>,
    /// The time at which this server began to ask the others for a leader, if it knows none. Their
    /// silence shows a lost majority only from then on.
    search_since: Option<Time>,
    /// Whether an operator has reported that a majority is down, so that the current search cannot
    /// succeed.
    pub(super) is_hopeless: bool,
    /// The number of the last pre-vote.
    pub(super) attempt: u64,
    /// The highest ballot that this server has heard of. Its next campaign uses a higher one.
    pub(super) highest: Ballot,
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
    pub(super) fn back_off(&mut self, now: Time, timeout: Duration) {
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

impl Replica {
    /// Restarts the election timer, with one to two election timeouts.
    pub(super) fn reset_deadline(&mut self, now: Time) {
        self.election.wait(now, self.timeouts.election());
    }

    /// Restarts the timeout of a campaign, because the snapshot or entries that it waits for are
    /// arriving.
    pub(crate) fn restart_campaign_timeout(&mut self, now: Time) {
        if matches!(self.role, Role::Candidate { .. }) {
            self.reset_deadline(now);
        }
    }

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
}
