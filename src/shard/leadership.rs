//! How a shard follows changes of leadership, and when its leader transfers leadership to another
//! server.

use crate::bank::command::Range;
use crate::paxos::Standing;
use crate::paxos::leadership_transfer::{
    STEP_DOWN_FOR_INDEX, STEP_DOWN_FOR_SHUTDOWN, STEP_DOWN_FOR_SLOWNESS,
};
use crate::shard::key_clock::ShardClock;
use crate::shard::session_expiry::IdleSessions;
use crate::shard::{Event, Output, Shard};
use crate::two_phase;
use crate::two_phase::message::Refusal;
use crate::types::{Time, TxnId};

impl Shard {
    /// Whether a server that is about to stop may do so now. As far as it knows, its cluster then
    /// still has a leader.
    pub(crate) fn has_left(&self, now: Time) -> bool {
        let alone = self.topology.roster().cluster_size() == 1;
        let followed = matches!(self.replica.standing(now), Standing::Following(_));
        let is_idle = self.requests.is_empty() && !self.requests.has_open_slots();
        self.leaving && (followed || alone && is_idle || self.stands_aside())
    }

    /// Starts to transfer leadership if this leader is too slow and another server could take over.
    pub(super) fn check_own_speed(&mut self, now: Time, out: &mut Output) {
        if self.slow_leader.is_too_slow(now, &self.timeouts)
            && self.replica.successor(now, |_| true).is_some()
        {
            self.slow_leader.leave(now, &self.timeouts);
            self.log_present_time(now);
            out.events.push(Event::TooSlow);
        }
    }

    /// Why this server accepts no requests and transfers any leadership, if it does.
    pub(super) fn leaves(&self, now: Time) -> Option<&'static str> {
        if self.leaving {
            Some(STEP_DOWN_FOR_SHUTDOWN)
        } else if self.leaves_for_journal(now) {
            Some(STEP_DOWN_FOR_INDEX)
        } else {
            self.slow_leader.leaves(now).then_some(STEP_DOWN_FOR_SLOWNESS)
        }
    }

    /// Transfers leadership if this leader should, and no request waits for a slot any more. A slow
    /// leader remains if no other server can take over: a slow leader is better than none.
    pub(super) fn transfer_leadership(&mut self, now: Time, out: &mut Output) {
        let Some(why) = self.leaves(now).filter(|_| self.requests.is_empty()) else { return };
        let with_index = self.replica.successor(now, |peer| self.has_reported_index(now, peer));
        let successor = with_index.or_else(|| self.replica.successor(now, |_| true));
        if self.leaving || successor.is_some() {
            self.replica.resign(now, successor, why, &mut out.paxos);
        }
    }

    /// After a change of leadership: answers everybody who waits for the leader that this server
    /// was, and sets up the state of the leader that it now is.
    pub(super) fn follow_leadership(&mut self, now: Time, out: &mut Output) {
        let leading = self.replica.is_leader().then(|| self.replica.promised());
        if leading == self.leading {
            return;
        }
        let led = std::mem::replace(&mut self.leading, leading).is_some();
        if led {
            let why = match self.replica.standing(now) {
                Standing::NoQuorum => Refusal::NoQuorum,
                Standing::Following(leader) => Refusal::NotLeader(Some(leader)),
                _ => Refusal::NotLeader(None),
            };
            self.answer_waiting(now, &why, out);
        }
        self.slow_leader.begin(now, &self.timeouts);
        self.readmissions.clear();
        self.in_doubt.clear();
        self.clock = ShardClock::default();
        let kept = std::mem::take(&mut self.drain).take_kept();
        self.send_kept(now, kept, out);
        self.idle_sessions = IdleSessions::default();
        self.recovery_step(now, two_phase::Input::Abandon, out);
        if leading.is_some() {
            self.idle_sessions = IdleSessions::begin(now, self.pace.session_idle, &self.bank);
            let locks: Vec<TxnId> = self.bank.locks().iter().map(|(id, _)| id).collect();
            locks.into_iter().for_each(|id| self.watch(now, Range::one(id)));
        }
    }
}
