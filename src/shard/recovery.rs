//! Recovery (T4): how a leader finishes transactions that stay in doubt. Its recoverer is the same
//! coordinator that clients use.

use std::collections::BTreeSet;

use crate::bank::command::{self, Range};
use crate::shard::{Event, Output, Requester, Shard};
use crate::two_phase;
use crate::types::{NodeId, Session, Slot, Time, Value};

impl Shard {
    /// Watches transactions that were prepared together. A single transaction gets a random time of
    /// its own. A group has one time, and those that are still undecided then get their own.
    pub(super) fn watch(&mut self, now: Time, range: Range) {
        let timeout = self.timeouts.in_doubt();
        match range.count {
            1 => self.arm(now, now + timeout, range),
            _ => self.in_doubt.add(now, range, now + timeout),
        }
    }

    fn arm(&mut self, now: Time, from: Time, range: Range) {
        // Jitter keeps the leaders of the participants apart. Two recoverers at once are safe, but
        // wasteful.
        self.random = self.random.wrapping_add(range.first);
        let share = self.random_share();
        self.in_doubt.add(now, range, from + self.timeouts.in_doubt().mul_f64(share));
    }

    /// A random number from 0 to 1.
    pub(super) fn random_share(&mut self) -> f64 {
        self.random = self.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        (self.random >> 40) as f64 / (1u64 << 24) as f64
    }

    /// While recovery is paused, a time-out only starts again. Set files use this, so that the rows
    /// behind a dead coordinator meet its locks however slow the machine is.
    pub(crate) fn pause_recovery(&mut self, is_paused: bool) {
        self.is_recovery_paused = is_paused;
    }

    pub(super) fn recover_in_doubt(&mut self, now: Time, out: &mut Output) {
        for range in self.in_doubt.due(now) {
            if self.is_recovery_paused {
                self.watch(now, range);
                continue;
            }
            let one = |seq| Range { first: seq, count: 1, ..range };
            if range.count > 1 {
                let is_locked = |seq: &u64| self.bank.locks().get(&range.id(*seq)).is_some();
                let locked: Vec<u64> = range.seqs().filter(is_locked).collect();
                locked.into_iter().for_each(|seq| self.arm(now, now, one(seq)));
                continue;
            }
            let id = range.id(range.first);
            let lock = self.bank.locks().get(&id).expect("T5: only undecided transactions are in doubt");
            let (participants, name) = (lock.participants().to_vec(), lock.name());
            out.events.push(Event::Recovering { id });
            self.watch(now, range);
            let home = self.shard;
            self.recovery_step(now, two_phase::Input::Recover { id, name, participants, home }, out);
        }
    }

    /// When this leader looks for idle sessions next. It waits until every slot that phase 1 of its
    /// election found is applied. Such a slot may forget sessions of which no other shard has heard
    /// (T7), and an expiry would tell the other shards about them.
    pub(super) fn next_idle_check(&self) -> Option<Time> {
        self.idle_sessions.next_check().filter(|_| self.replica.phase1_decided())
    }

    /// Starts the expiry of idle sessions (T7).
    pub(super) fn retire_sessions(&mut self, now: Time, out: &mut Output) {
        if self.next_idle_check().is_none_or(|at| at > now) {
            return;
        }
        let after = self.pace.session_idle;
        if self.idle_sessions.discount_pause(now, after) {
            return;
        }
        let mut idle = std::mem::take(&mut self.idle_sessions);
        let mentioned = |sessions: &BTreeSet<Session>| self.mentioned(sessions);
        let due = idle.due(now, after, &self.bank, mentioned);
        self.idle_sessions = idle;
        for (session, live) in due.retire {
            let expired =
                self.bank.sessions().issues_more().then(|| self.bank.sessions().expired_around(session));
            self.recovery_step(now, two_phase::Input::Retire { session, live, expired }, out);
        }
        for sessions in due.forget.chunks((self.limits.batch_bytes / 128).max(1)) {
            let mut blocks = Vec::new();
            for session in sessions {
                command::put_close(&mut blocks, *session);
                command::put_expire(&mut blocks, *session, &[]);
            }
            // If the queue is full, the next check tries again.
            let _ = self.enqueue(now, Requester::Nobody, 0, Value(blocks.into()));
        }
    }

    /// Those of the given sessions that are named by a queued request, or by a proposal that is not
    /// applied.
    fn mentioned(&self, sessions: &BTreeSet<Session>) -> BTreeSet<Session> {
        let slots = (self.bank.applied().next().0..).map(Slot);
        let proposed = slots.map_while(|slot| self.replica.entry(slot)).map(|(_, value)| value);
        let values = proposed.chain(self.requests.blocks());
        let named =
            values.flat_map(|value| command::blocks(&value.0)).filter_map(|block| block.ok()?.session());
        named.filter(|session| sessions.contains(session)).collect()
    }

    /// Steps the recoverer, and handles its requests to this server itself.
    pub(super) fn recovery_step(&mut self, now: Time, input: two_phase::Input, out: &mut Output) {
        let mut asked = two_phase::Output::default();
        self.recoverer.step(now, input, &mut asked);
        out.events.extend(asked.events.into_iter().map(Event::Recovery));
        // Its own server speaks for this shard. Peers expect no client at their connections.
        let is_peer = |server: &NodeId| self.topology.roster().shard_of(*server) == self.shard;
        out.connect.extend(asked.connect.into_iter().filter(|server| !is_peer(server)));
        let mut answers = Vec::new();
        for (to, request) in asked.send {
            if to == self.me {
                answers.extend(self.request(now, Requester::Recoverer, request, out));
            } else {
                out.remote.push((to, request));
            }
        }
        for response in answers {
            self.reply(now, Requester::Recoverer, response, out);
        }
    }
}
