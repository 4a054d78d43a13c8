//! Reacts to changes of leadership, and decides when a leader transfers its leadership to another
//! server.
//!
//! A follower campaigns when its leader falls silent, or when a client finds no leader. A leader
//! steps down when it loses its majority or runs out of disk space. It hands over when it shuts
//! down, is [too slow](slow_leader), lacks journal files that a peer has, or has a client address
//! that no follower reaches. An operator or a preferred server can also ask for the leadership.
//! Safety depends on none of this.

pub(super) mod direction;
pub(crate) mod lag;
pub(crate) mod learners;
pub(crate) mod lineup_change;
mod pace;
pub(crate) mod peer_timeouts;
pub(crate) mod rule_upgrade;
pub(crate) mod slow_leader;
pub(crate) mod stalls;

use crate::bank::command::TxnRange;
use crate::base::types::{NodeId, Time};
use crate::coordinator::RecoveryInput;
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::paxos::Standing;
use crate::paxos::leadership_transfer::{
    STEP_DOWN_FOR_SHUTDOWN, STEP_DOWN_FOR_SLOWNESS, STEP_DOWN_ON_REQUEST,
};
use crate::shard::leadership::learners::Readmissions;
use crate::shard::numbered::key_clock::KeyClock;
use crate::shard::recovery::session_expiry::SessionExpiry;
use crate::shard::{Event, Output, Shard};

/// A server's current leadership status, for the parts of the core that propose blocks of their
/// own.
#[derive(Clone, Copy)]
pub(crate) struct LeaderStatus {
    pub leads: bool,
    /// Whether the server leads, and [is established](rule_upgrade::is_established).
    pub is_established: bool,
    /// Whether the server refuses requests and, if it leads, is transferring its leadership.
    pub is_stepping_down: bool,
}

/// A transfer of leadership to a server that an operator or the driver has chosen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct LeadershipHandover {
    to: NodeId,
    /// If the peer is not able to lead by this time, the leader keeps its leadership and accepts
    /// requests again.
    pub until: Time,
}

impl Shard {
    /// Starts to transfer leadership to a peer, if this server leads.
    pub(crate) fn begin_handover(&mut self, now: Time, to: NodeId) {
        let is_peer = to != self.settings.me && self.replica.is_member(to);
        if self.leading.is_some() && is_peer {
            self.key_clock.request_tick_now(now, &self.bank, &self.settings.limits);
            self.handover =
                Some(LeadershipHandover { to, until: now + self.settings.timeouts.election() * 2 });
        }
    }

    /// Keeps this server from proposing rules above `level`.
    pub(crate) fn allow_level(&mut self, level: u32) {
        self.rule_changes.reported(self.settings.me, level);
    }

    /// The servers that keep this shard from serving, because they hold its level too low (P8).
    pub(crate) fn level_blockers(&self) -> Vec<NodeId> {
        if self.bank.rules().can_serve() { Vec::new() } else { self.rule_changes.blockers().collect() }
    }

    /// Whether a requested transfer of leadership is in progress: it has neither led to a new
    /// leader nor timed out.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handover.is_some()
    }

    /// Whether this server votes, but is too far behind its leader to stand in for another one
    /// (Q11).
    pub(crate) fn is_behind(&self) -> bool {
        self.leading.is_none() && !self.lag.0.keeps_up() && self.replica.is_voter()
    }

    pub(super) fn leader_status(&self, now: Time) -> LeaderStatus {
        LeaderStatus {
            leads: self.leading.is_some(),
            is_established: self.is_established_leader(),
            is_stepping_down: self.step_down_reason(now).is_some(),
        }
    }

    /// See [`LeaderStatus::is_established`].
    pub(crate) fn is_established_leader(&self) -> bool {
        self.leading.is_some() && rule_upgrade::is_established(&self.replica, &self.bank)
    }

    /// Whether a server that is shutting down may stop now: it follows another leader, is the only
    /// member and idle, is no member, or takes no part in its cluster (W4).
    pub(crate) fn may_stop(&self, now: Time) -> bool {
        let alone = self.settings.members.len() == 1;
        let follows_leader = matches!(self.replica.standing(now), Standing::Following(_));
        let is_idle = self.requests.is_empty() && !self.requests.has_open_slots();
        let is_unneeded = self.rollback.is_suspended() || !self.replica.is_member(self.settings.me);
        self.leaving && (follows_leader || (alone && is_idle) || is_unneeded)
    }

    /// Starts to transfer leadership if this leader is too slow, and a quicker server could take
    /// over.
    pub(super) fn check_own_speed(&mut self, now: Time, out: &mut Output) {
        let timeouts = &self.settings.configured_timeouts;
        let has_quicker_peer =
            |delay| self.replica.successor(now, |peer| self.stalls.0.is_quicker(now, peer, delay)).is_some();
        // P7: a busy processor must not change the leader of a directed cluster.
        if self.slow_leader.is_too_slow(now, timeouts, has_quicker_peer) && self.replica.direction().is_none()
        {
            self.slow_leader.begin_step_down(now, timeouts);
            self.key_clock.request_tick_now(now, &self.bank, &self.settings.limits);
            out.events.push(Event::TooSlow);
        }
    }

    /// Returns the reason why this server refuses requests and, if it leads, transfers its
    /// leadership. Returns `None` if it is not stepping down.
    pub(super) fn step_down_reason(&self, now: Time) -> Option<&'static str> {
        if self.leaving {
            Some(STEP_DOWN_FOR_SHUTDOWN)
        } else if self.handover.is_some() {
            Some(STEP_DOWN_ON_REQUEST)
        } else if let Some(why) = self.reason_to_step_down(now) {
            Some(why)
        } else {
            self.slow_leader.is_stepping_down(now).then_some(STEP_DOWN_FOR_SLOWNESS)
        }
    }

    /// Transfers leadership if this leader has a reason to step down, and no request waits for a
    /// slot. If no other server can take over, it resigns only to shut down: a slow leader is
    /// better than none.
    pub(super) fn transfer_leadership(&mut self, now: Time, out: &mut Output) {
        let is_following = matches!(self.replica.standing(now), Standing::Following(_));
        self.handover = self.handover.filter(|handover| now < handover.until && !is_following);
        let Some(why) = self.step_down_reason(now) else { return };
        if !self.requests.is_empty() {
            return;
        }
        let successor = match self.handover {
            Some(handover) if !self.leaving => self.replica.successor(now, |peer| peer == handover.to),
            _ => self.best_successor(now, why == STEP_DOWN_FOR_SLOWNESS),
        };
        if self.leaving || successor.is_some() {
            self.replica.resign(now, successor, why, &mut out.paxos);
        }
    }

    /// Chooses among the peers that are able to lead. A quick disk counts most, then a complete
    /// index, and then the configuration's preference.
    fn best_successor(&self, now: Time, must_be_quicker: bool) -> Option<NodeId> {
        let is_able = |peer: &NodeId| {
            self.replica.successor(now, |other| other == *peer).is_some()
                && (!must_be_quicker || self.stalls.0.is_quicker(now, *peer, self.slow_leader.last_delay()))
        };
        let rank = |peer| {
            (self.keeps_pace(now, peer), self.prefers_successor(now, peer), self.volunteers.contains(&peer))
        };

        let able = Vec::from_iter(self.settings.peers.iter().copied().filter(is_able));
        let best = able.iter().copied().map(rank).max()?;
        self.replica.successor(now, |peer| able.contains(&peer) && rank(peer) == best)
    }

    pub(crate) fn set_volunteers(&mut self, peers: Vec<NodeId>) {
        self.volunteers = peers;
    }

    /// Whether `peer` could take over from this leader, and no other server is preferable.
    pub(crate) fn is_fit_successor(&self, now: Time, peer: NodeId) -> bool {
        let is_preferred = |other| self.prefers_successor(now, other);
        self.replica.successor(now, |other| other == peer).is_some()
            && (is_preferred(peer) || self.replica.successor(now, is_preferred).is_none())
    }

    /// Whether this server knows of nothing that would make it step down if it led. The lag of its
    /// index is left to [`Shard::is_fit_successor`].
    pub(crate) fn could_keep_leadership(&self, now: Time) -> bool {
        !self.leaving
            && self.replica.has_space()
            && !self.journal_progress().lacks_cold_files
            && !self.slow_leader.is_backing_off(now)
    }

    /// Whether this leader is not stepping down, and `peer` is able to lead and not much slower.
    pub(crate) fn could_yield_to(&self, now: Time, peer: NodeId) -> bool {
        self.step_down_reason(now).is_none()
            && self.replica.successor(now, |other| other == peer).is_some()
            && self.keeps_pace(now, peer)
    }

    /// Whether `peer` is quick, or not much slower than this server has recently been. A stall
    /// changes with each sync, and the two servers have their slow syncs at different times.
    pub(crate) fn keeps_pace(&self, now: Time, peer: NodeId) -> bool {
        // A third of the election timeout is the longest stall that does not stretch it (P6).
        let tolerated = (self.settings.configured_timeouts.election() / 3).max(self.stalls.0.own_peak() * 2);
        self.stalls.0.is_quicker(now, peer, tolerated)
    }

    /// Handles a change of leadership, if there was one: answers all requests that waited for this
    /// server as the old leader, and sets up its state if it is the new leader.
    pub(super) fn handle_leadership_change(&mut self, now: Time, out: &mut Output) {
        let leading = self.replica.is_leader().then(|| self.replica.promised());
        if leading == self.leading {
            return;
        }
        let was_leading = std::mem::replace(&mut self.leading, leading).is_some();
        if was_leading {
            let why = match self.replica.standing(now) {
                Standing::NoQuorum => ServerRefusal::NoQuorum,
                Standing::Following(leader) => ServerRefusal::NotLeader(Some(leader)),
                _ => ServerRefusal::NotLeader(None),
            };
            self.answer_waiting(now, &why, out);
        }
        self.slow_leader.reset(now, &self.settings.configured_timeouts);
        self.rule_changes.on_leadership_change();
        self.readmissions = Readmissions::default();
        self.recovery_timers.clear();
        self.key_clock = KeyClock::default();
        let withheld = self.reads.reset_drain();
        self.send_withheld_votes(now, withheld, out);
        self.session_expiry = SessionExpiry::default();
        self.recovery_step(now, RecoveryInput::Abandon, out);
        if leading.is_some() {
            // L12: the last leader may have proposed the inherited slots a moment ago.
            self.begin_commit_wait(now, self.replica.decided().next());
            self.session_expiry =
                SessionExpiry::begin(now, self.settings.shared_timeouts.session_idle, &self.bank);
            for (id, _) in self.bank.locks().iter() {
                self.recovery_timers.watch(
                    now,
                    TxnRange::one(id),
                    &self.bank,
                    &self.settings,
                    &mut self.jitter,
                );
            }
        }
    }

    /// Suspends this server's part in its cluster, and ends any leadership, if the answers of its
    /// witnesses require that (W4).
    pub(super) fn suspend_if_required(&mut self, now: Time, out: &mut Output) {
        if self.rollback.suspend_if_required(now, &mut self.replica, out) {
            self.handle_leadership_change(now, out);
        }
    }

    /// Keeps a leader from proposing or answering anything if its log ends before the slot that
    /// witnesses remember as decided in its shard (W4).
    pub(super) fn refuse_if_rolled_back(&mut self, now: Time, out: &mut Output) {
        if self.rollback.leads_with_stale_log(&self.replica) {
            self.answer_waiting(now, &ServerRefusal::NoQuorum, out);
            self.rollback.verify_leadership(&mut self.replica, out);
        }
    }

    /// Answers all requests that wait at this server, because it cannot serve them as a leader.
    fn answer_waiting(&mut self, now: Time, why: &ServerRefusal, out: &mut Output) {
        let (queued, proposed) = std::mem::take(&mut self.requests).abandon();
        let queued = queued.map(|queued| (queued.requester, queued.request));
        for (requester, request) in queued.chain(self.reads.abandon()) {
            self.reply(now, requester, ShardResponse::Refused { request, why: why.clone() }, out);
        }
        // T8: these requests were proposed, so the next leader may still decide them.
        for request in proposed {
            self.reply(now, request.requester, ShardResponse::Unsure { request: request.request }, out);
        }
    }
}
