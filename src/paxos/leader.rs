//! The state that a server has only while it leads: the progress of each server, and the heartbeat
//! rounds that were answered.
//!
//! A server counts towards the majority for a slot that it accepted in this leader's ballot, and
//! also for one that it knows as decided from a later ballot, for example from a snapshot (P2).
//! That is safe. A majority promised the later ballot. This server is not part of it, or it would
//! refuse this leader. So the majority that this leader counts shares another server with it. That
//! other server voted for this leader's value before its promise, and the later ballot kept the
//! value.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use smallvec::SmallVec;

use crate::base::types::Incidental;
use crate::base::types::{NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::paxos::entries::LearnerFeed;
use crate::paxos::in_flight::InFlight;
use crate::paxos::message::ForgottenVotes;

/// The progress of one server. A leader also keeps one for itself.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// Whether the server counts towards majorities. That stays the same throughout a ballot (M2).
    pub is_member: bool,
    /// Every slot up to this one is accepted in this ballot, or decided. `None` until the server
    /// has reported a position.
    pub acked: Option<Slot>,
    /// The last slot that was sent.
    pub sent: Slot,
    /// It only paces messages, which has no effect where no time passes, as in the model checker.
    pub in_flight: Incidental<InFlight>,
    /// Set once the server has answered as a learner (W3).
    pub feed: Incidental<Option<LearnerFeed>>,
    /// The decided slot in the last message to this server.
    pub sent_decided: Slot,
    /// The deadline for sending new decisions and proposals to this server. `None` if it has all of
    /// them.
    pub notify_due: Option<Time>,
    /// The last [race](Leader::race) whose proposals it accepted, and how long that took.
    pub raced: (Slot, Duration),
    /// The heartbeat round in which `sent` last grew. If the echo of a later round still reports an
    /// older position, a message was lost.
    pub sent_in_round: u64,
    /// The highest heartbeat round that it echoed.
    pub echoed: u64,
    /// When it last answered in this ballot.
    pub heard: Time,
    /// Whether entries for it are being read from disk.
    pub reading: bool,
    /// Whether the entries that it needs have been deleted, or cannot be read. Nothing is sent
    /// until it reports its position.
    pub needs_snapshot: bool,
    /// If its disk is full, how many bytes of records it would still accept.
    pub space: Option<u64>,
    /// Whether it has another disk than the one that the founding entry names (W3).
    pub replaced: bool,
    /// Whether it may have forgotten votes (W2). `None` until it has reported this in the current
    /// ballot.
    pub forgotten_votes: Option<ForgottenVotes>,
    /// The last slot for which it had voted when it promised this ballot, if that is known. Paxos
    /// itself does not need it.
    pub last_old_vote: Incidental<Option<Slot>>,
}

impl Progress {
    /// The initial view of a server: the position from its promise, if there is one.
    pub(crate) fn new(now: Time, acked: Option<Slot>) -> Progress {
        Progress {
            is_member: true,
            acked,
            sent: acked.unwrap_or(Slot::ZERO),
            in_flight: Incidental::default(),
            feed: Incidental(None),
            sent_decided: Slot::ZERO,
            notify_due: None,
            raced: Default::default(),
            sent_in_round: 0,
            echoed: 0,
            heard: now,
            reading: false,
            needs_snapshot: false,
            space: None,
            replaced: false,
            forgotten_votes: None,
            last_old_vote: Incidental(None),
        }
    }
}

/// A leader's state, which ends with its ballot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    /// The last slot that phase 1 found, which this leader proposes again.
    pub phase1_end: Slot,
    pub progress: VecMap<NodeId, Progress>,
    /// The latest heartbeat round.
    pub round: u64,
    pub heartbeat_due: Time,
    /// The last *race*: the slot whose proposal went to all followers at once, to find the fastest
    /// ones, and the time at which it was sent.
    pub race: (Slot, Time),
    /// Whether the next proposal goes to all followers at once.
    pub race_due: bool,
    /// Slots that may not be decided yet, in order, each with the end of its wait.
    pub delayed: VecDeque<(Slot, Time)>,
}

impl Leader {
    pub(crate) fn progress_of(&mut self, server: NodeId) -> &mut Progress {
        self.progress.get_mut(&server).expect("a leader tracks every server of its cluster")
    }

    /// The progress of the servers that count (M1).
    pub(super) fn members(&self) -> impl Iterator<Item = (&NodeId, &Progress)> {
        self.progress.iter().filter(|(_, progress)| progress.is_member)
    }

    /// Lets the followers wait longer for what they lack, because the leader advances without that.
    pub(crate) fn restart_notify_delays(&mut self) {
        for progress in self.progress.values_mut() {
            progress.notify_due = None;
        }
    }

    /// Whether a proposal may reach `follower` up to `delay` later than the others. This holds if
    /// enough followers to form a majority with the leader were faster than it in the last race,
    /// and none of them took longer than `delay`. Before the first race no follower can wait.
    pub(crate) fn can_wait(&self, follower: NodeId, me: NodeId, majority: usize, delay: Duration) -> bool {
        let rank = |id: NodeId| {
            let (race, took) = self.progress[&id].raced;
            (Reverse(race), took, id)
        };
        let (race, _) = self.race;
        let quick = |p: &Progress| race > Slot::ZERO && p.raced.0 == race && p.raced.1 <= delay;
        let others = self.members().filter(|(id, _)| **id != me);
        others.filter(|(id, p)| quick(p) && rank(**id) < rank(follower)).count() + 1 >= majority
    }

    /// The highest slot that a majority has accepted in this ballot.
    pub(crate) fn majority_position(&self, majority: usize) -> Slot {
        nth_highest(self.members().map(|(_, p)| p.acked.unwrap_or(Slot::ZERO)), majority)
    }

    /// The highest heartbeat round that a majority has echoed. The leader counts as having echoed
    /// all rounds.
    pub(crate) fn confirmed_round(&self, me: NodeId, majority: usize) -> u64 {
        let echoes = self.members().map(|(id, p)| if *id == me { self.round } else { p.echoed });
        nth_highest(echoes, majority)
    }

    /// Check-quorum: whether a majority, this server included, answered within `timeout`.
    pub(crate) fn hears_majority(&self, me: NodeId, majority: usize, now: Time, timeout: Duration) -> bool {
        let hears = |(id, p): (&NodeId, &Progress)| *id == me || now.since(p.heard) < timeout;
        self.members().filter(|entry| hears(*entry)).count() >= majority
    }

    /// The latest time since which this leader has heard from each server of some majority. The
    /// leader counts as heard `now`.
    pub(crate) fn majority_heard(&self, me: NodeId, majority: usize, now: Time) -> Time {
        nth_highest(self.members().map(|(id, p)| if *id == me { now } else { p.heard }), majority)
    }

    /// W2: whether some server may have forgotten votes of this ballot, while a majority that
    /// includes this leader has certainly forgotten none. Phase 1 of a new ballot resolves that.
    pub(crate) fn should_renew_ballot(
        &self,
        me: NodeId,
        majority: usize,
        now: Time,
        timeout: Duration,
    ) -> bool {
        let others = self.members().filter(|(id, p)| **id != me && now.since(p.heard) < timeout);
        let said: Vec<ForgottenVotes> = others.filter_map(|(_, p)| p.forgotten_votes).collect();
        let sure = said.iter().filter(|forgotten_votes| **forgotten_votes == ForgottenVotes::None).count();
        said.contains(&ForgottenVotes::OfThisBallot) && 1 + sure >= majority
    }
}

/// The highest value that at least `n` of the given ones reach.
fn nth_highest<T: Ord>(values: impl Iterator<Item = T>, n: usize) -> T {
    let mut all: SmallVec<T, 8> = values.collect();
    all.sort_unstable();
    let index = all.len() - n;
    all.swap_remove(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader S1 of five servers. Each other server has an acknowledged position, an echoed
    /// round, and the milliseconds since it was last heard.
    fn leader(others: [(u64, u64, u64); 4], now: Time) -> Leader {
        let mut progress = VecMap::new();
        for (id, (acked, echoed, ago)) in (1..).zip([(9, 0, 1000)].into_iter().chain(others)) {
            let heard = Time(now.0 - ago * 1000);
            let acked = (acked > 0).then_some(Slot(acked));
            progress.insert(NodeId(id), Progress { echoed, ..Progress::new(heard, acked) });
        }
        Leader {
            phase1_end: Slot::ZERO,
            progress,
            round: 7,
            heartbeat_due: now,
            race: Default::default(),
            race_due: false,
            delayed: VecDeque::new(),
        }
    }

    #[test]
    fn three_of_five_are_a_majority() {
        let now = Time(10_000_000);
        let me = NodeId(1);
        let majority = 3;
        let timeout = Duration::from_millis(300);
        let view = |others| {
            let leader = leader(others, now);
            let position = leader.majority_position(majority).0;
            let hears = leader.hears_majority(me, majority, now, timeout);
            let heard = leader.majority_heard(me, majority, now);
            assert_eq!(hears, now.since(heard) < timeout, "{heard:?}");
            (position, leader.confirmed_round(me, majority), hears)
        };
        // The leader's own position counts like the others'. Its own echo and voice are implied.
        assert_eq!(view([(4, 5, 0), (2, 3, 299), (0, 0, 999), (0, 0, 999)]), (2, 3, true));
        assert_eq!(view([(8, 7, 0), (7, 6, 0), (6, 5, 300), (5, 4, 300)]), (7, 6, true));
        assert_eq!(view([(8, 7, 0), (0, 0, 300), (0, 0, 300), (0, 0, 301)]), (0, 0, false));
        assert_eq!(view([(9, 7, 300), (9, 7, 999), (9, 7, 999), (9, 7, 999)]), (9, 7, false));
    }
}
